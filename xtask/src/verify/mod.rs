//! `verify` runs a batch of the steps that check a release, and prints one table. `long` runs one step at its long size.
//!
//! Neither builds a release. They judge the files of `cargo xtask release`, so that users get the files that were tested.
//!
//! A step has passed only if each of its commands has a saved pass for the present inputs. So a run continues after an
//! interruption, and an edit during a run cannot go unnoticed.

mod inputs;
mod release;
mod run;
mod step;
mod steps;
#[cfg(test)]
mod tests;

use crate::{root, shell};
use anyhow::{Result, ensure};
use run::{Outcome, Run};
use std::fmt::Write as _;
use std::time::Instant;
use step::{Batch, Step};

/// The scale of the long sizes in `testkit::scale`.
const LONG_SCALE: f64 = 100.0;

/// Variables with which tests check another program, or less of it.
const OVERRIDES: [&str; 9] = [
    "QUORATE_BIN",
    "QUORATE_EARLIER_BIN",
    "QUORATE_SUBJECT",
    "QUORATE_PROGRAM",
    "QUORATE_SEED",
    "QUORATE_SEEDS",
    "QUORATE_DIFF_REPLAY",
    "QUORATE_REWRITE",
    "QUORATE_SCALE",
];

#[derive(clap::Args)]
pub struct Options {
    /// Run these batches or steps instead of the batch `core`; `cargo xtask long` lists them
    steps: Vec<String>,
    /// Leave out these steps, such as those that this machine cannot run
    #[arg(long, value_name = "STEPS", value_delimiter = ',')]
    without: Vec<String>,
    /// The size of the long tests in percent; below 1, the other tests shrink too
    #[arg(long, default_value = "5", value_parser = parse_scale)]
    scale: f64,
}

/// Runs the selected steps. Returns an error unless all of them have passed.
pub fn run(options: &Options) -> Result<()> {
    for name in OVERRIDES {
        ensure!(
            std::env::var_os(name).is_none(),
            "{name} changes the tests: unset it, or use `cargo xtask long`"
        );
    }
    let core = [Batch::Core.name()];
    let names = if options.steps.is_empty() { &core[..] } else { &options.steps };
    let mut steps = select(steps::all(options.scale)?, names)?;
    let excluded = select(steps::all(options.scale)?, &options.without)?;
    let count = steps.len();
    steps.retain(|step| excluded.iter().all(|other| other.name != step.name));
    ensure!(!steps.is_empty(), "--without leaves no step");
    run_steps(&steps, count - steps.len(), options.scale)
}

/// Runs one step at its long size, or lists all. Returns an error if there are uncommitted changes, unless `dirty` is set.
pub fn run_long(name: Option<&str>, dirty: bool) -> Result<()> {
    let scale = std::env::var("QUORATE_SCALE").map_or(Ok(LONG_SCALE), |text| parse_scale(&text))?;
    let all = steps::all(scale)?;
    let Some(name) = name else {
        println!("{}`cargo xtask long <name>` runs one step at its long size.", list(&all));
        return Ok(());
    };
    ensure!(
        dirty || !shell::has_changes()?,
        "there are uncommitted changes: commit them, or pass --dirty"
    );
    let mut steps = select(all, &[name.to_owned()])?;
    steps = steps.into_iter().map(Step::with_build_of_checkout).collect();
    if std::env::var_os("QUORATE_EARLIER_BIN").is_some() {
        // The user's program takes the place of the previous release.
        for step in steps.iter_mut().filter(|step| !step.reads_files) {
            step.requirements.retain(|requirement| *requirement != steps::PREVIOUS_RELEASE);
        }
    }
    run_steps(&steps, 0, scale)
}

/// Returns the names of the steps by their batches, with what each shows.
fn list(all: &[Step]) -> String {
    let mut list = String::new();
    for batch in Batch::ALL.map(Some).into_iter().chain([None]) {
        let heading =
            batch.map_or("in no batch".to_owned(), |batch| format!("batch {}", batch.name()));
        writeln!(list, "{heading}").expect("a string grows");
        for Step { name, shows, .. } in all.iter().filter(|step| step.batch == batch) {
            writeln!(list, "  {name:<23} {shows}").expect("a string grows");
        }
        list.push('\n');
    }
    list
}

fn parse_scale(text: &str) -> Result<f64> {
    let scale: f64 = text.parse().unwrap_or(f64::NAN);
    ensure!((0.1..=10_000.0).contains(&scale), "the scale must be a number from 0.1 to 10000");
    Ok(scale)
}

/// Returns the steps of the named batches without their repetitions, and the named steps with them.
fn select(all: Vec<Step>, names: &[String]) -> Result<Vec<Step>> {
    let is_in_batch =
        |step: &Step, name: &String| step.batch.is_some_and(|batch| batch.name() == *name);
    for name in names {
        ensure!(
            all.iter().any(|step| step.name == *name || is_in_batch(step, name)),
            "unknown step {name}; `cargo xtask long` lists the steps and the batches"
        );
    }
    let selected = all.into_iter().filter_map(|step| {
        if names.contains(&step.name) {
            return Some(step.complete());
        }
        names.iter().any(|name| is_in_batch(&step, name)).then_some(step)
    });
    Ok(selected.collect())
}

fn run_steps(steps: &[Step], left_out: usize, scale: f64) -> Result<()> {
    let started = Instant::now();
    let mut run = Run::new(root(), scale)?;
    println!("{}\nscale: {scale}", shell::heading()?);
    if steps.iter().any(Step::needs_release) {
        run.open_release(release::usual_clone()?)?;
    }
    let outcomes = run.all(steps)?;
    println!("\n{}", table(steps, &outcomes));
    if let Some(release) = &run.release {
        println!("{}", release.description()?);
    }
    let duration = shell::minutes_and_seconds(started.elapsed());
    let end = format!("{left_out} left out, at the scale {scale} in {duration}");
    println!("{}", verdict(&outcomes, &end)?);
    Ok(())
}

fn table(steps: &[Step], outcomes: &[Outcome]) -> String {
    let mut table = String::new();
    for (Step { name, .. }, outcome) in steps.iter().zip(outcomes) {
        let (result, details) = match outcome {
            Outcome::Passed { duration, skipped_tests } => {
                let skipped = skipped_tests.iter().map(|line| format!("\n    {line}"));
                ("passed", shell::minutes_and_seconds(*duration) + &String::from_iter(skipped))
            }
            Outcome::Failed(error) => ("FAILED", error.clone()),
            Outcome::Skipped(requirement) => {
                ("SKIPPED", format!("it needs {requirement}; or pass --without {name}"))
            }
            Outcome::NotJudged(reason) => ("not judged", reason.clone()),
            Outcome::Unfinished => ("UNFINISHED", "its inputs changed during the run".to_owned()),
        };
        writeln!(table, "{name:<23} {result:<11} {details}").expect("a string grows");
    }
    table
}

/// Returns the last line of a run. It is an error unless a step has passed, and all others have passed or were not
/// judged.
fn verdict(outcomes: &[Outcome], end: &str) -> Result<String> {
    let count = |is_counted: fn(&&Outcome) -> bool| outcomes.iter().filter(is_counted).count();
    let passed = count(|outcome| matches!(outcome, Outcome::Passed { .. }));
    let not_judged = count(|outcome| matches!(outcome, Outcome::NotJudged(_)));
    let line = format!(
        "{passed} passed, {} failed, {} skipped, {} unfinished, {not_judged} not judged, {end}",
        count(|outcome| matches!(outcome, Outcome::Failed(_))),
        count(|outcome| matches!(outcome, Outcome::Skipped(_))),
        count(|outcome| matches!(outcome, Outcome::Unfinished)),
    );
    ensure!(passed > 0 && passed + not_judged == outcomes.len(), line);
    Ok(format!("ok: {line}"))
}
