//! `verify` runs the steps that check a release, and prints one table. `long` runs one of them at its long size.
//!
//! A step has passed only if each of its commands has a saved pass for the present inputs. So a run continues after an
//! interruption, and an edit during a run cannot go unnoticed.

mod inputs;
mod run;
mod steps;
#[cfg(test)]
mod tests;

use crate::{root, shell};
use anyhow::{Result, ensure};
use run::{Outcome, Run};
use std::fmt::Write as _;
use std::time::Instant;
use steps::Step;

/// The scale of the long sizes in `testkit::scale`.
const LONG_SCALE: f64 = 100.0;

/// Variables with which tests check another program, or less of it.
const OVERRIDES: [&str; 8] = [
    "QUORATE_BIN",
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
    /// Run only these steps; `cargo xtask long` lists them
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
    run_selected(options, steps::of_release(options.scale)?)
}

/// Runs one step at its long size, or lists all. Returns an error if there are uncommitted changes, unless `dirty` is set.
pub fn run_long(name: Option<&str>, dirty: bool) -> Result<()> {
    let scale = std::env::var("QUORATE_SCALE").map_or(Ok(LONG_SCALE), |text| parse_scale(&text))?;
    let mut all = steps::of_release(scale)?;
    all.push(steps::clean_clone());
    let Some(name) = name else {
        all.iter().for_each(|step| println!("{:<23} {}", step.name, step.shows));
        println!("\n`cargo xtask long <name>` runs one of them at its long size.");
        return Ok(());
    };
    ensure!(
        dirty || !shell::has_changes()?,
        "there are uncommitted changes: commit them, or pass --dirty"
    );
    run_selected(&Options { steps: vec![name.to_owned()], without: Vec::new(), scale }, all)
}

fn parse_scale(text: &str) -> Result<f64> {
    let scale: f64 = text.parse().unwrap_or(f64::NAN);
    ensure!((0.1..=10_000.0).contains(&scale), "the scale must be a number from 0.1 to 10000");
    Ok(scale)
}

fn run_selected(options: &Options, all: Vec<Step>) -> Result<()> {
    for name in options.steps.iter().chain(&options.without) {
        ensure!(
            all.iter().any(|step| step.name == *name),
            "unknown step {name}; `cargo xtask long` lists the steps"
        );
    }
    let (selected, left_out): (Vec<Step>, Vec<Step>) = all.into_iter().partition(|step| {
        (options.steps.is_empty() || options.steps.contains(&step.name))
            && !options.without.contains(&step.name)
    });
    ensure!(!selected.is_empty(), "--without leaves no step");
    let started = Instant::now();
    let mut run = Run::new(root(), options.scale)?;
    println!("{}\nscale: {}", shell::heading()?, options.scale);
    let outcomes = run.all(&selected)?;
    println!("\n{}", table(&selected, &outcomes));
    let end = format!(
        "{} left out, at the scale {} in {}",
        left_out.len(),
        options.scale,
        shell::minutes_and_seconds(started.elapsed())
    );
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
            Outcome::Unfinished => ("UNFINISHED", "its inputs changed during the run".to_owned()),
        };
        writeln!(table, "{name:<23} {result:<11} {details}").expect("a string grows");
    }
    table
}

/// Returns the last line of a run. It is an error unless all steps have passed.
fn verdict(outcomes: &[Outcome], end: &str) -> Result<String> {
    let count = |is_counted: fn(&&Outcome) -> bool| outcomes.iter().filter(is_counted).count();
    let passed = count(|outcome| matches!(outcome, Outcome::Passed { .. }));
    let line = format!(
        "{passed} passed, {} failed, {} skipped, {} unfinished, {end}",
        count(|outcome| matches!(outcome, Outcome::Failed(_))),
        count(|outcome| matches!(outcome, Outcome::Skipped(_))),
        count(|outcome| matches!(outcome, Outcome::Unfinished)),
    );
    ensure!(passed == outcomes.len(), line);
    Ok(format!("ok: {line}"))
}
