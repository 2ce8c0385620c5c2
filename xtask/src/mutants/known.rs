//! `mutants --known`: shows that each bug in `tests/planted` is found by the test that `found-by.txt` names.

use super::listing::Mutant;
use super::planted;
use super::program::{Program, RunResult, wait};
use super::results::{Outcome, Results};
use super::tree::Tree;
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

const PACKAGES: [&str; 5] =
    ["quorate-sim", "quorate-backend", "quorate-auth", "quorate-apply", "quorate-server"];

/// The seeds that are tried if the saved one no longer shows a bug.
const SEEDS: &str = "0..10000";

/// Ends the search for a bug that causes an endless loop.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Tests of the simulator that use other seeds than the requested ones, or other limits.
const SKIPPED: [&str; 4] = [
    "--skip=a_seed_determines",
    "--skip=no_request_fails",
    "--skip=late_ticks",
    "--skip=rare_orders",
];

/// Tries all bugs. Saves each new seed at once, so that an interrupted search continues with the next bug.
pub fn run(home: &Path) -> Result<()> {
    let folder = crate::root().join("tests/planted");
    let planted = planted::read(std::slice::from_ref(&folder))?;
    ensure!(planted.rejected.is_empty(), "{}", planted.rejected.join("\n"));
    let programs = build(home, &planted.mutants)?;
    let list = folder.join("found-by.txt");
    let mut lines: Vec<String> = fs::read_to_string(&list)?.lines().map(str::to_owned).collect();
    let mut errors = Vec::new();
    for index in 0..lines.len() {
        let line = lines[index].clone();
        let [name, test, seed @ ..] = &line.split(' ').collect::<Vec<_>>()[..] else {
            bail!("{}: `{line}` needs a bug and a test program", list.display());
        };
        let bug = planted.by_name.get(*name).with_context(|| format!("there is no bug {name}"))?;
        let program = programs.iter().find(|program| program.name == *test);
        let program = program.with_context(|| format!("there is no test program {test}"))?;
        match find(program, bug, seed.first().copied()) {
            Ok(seed) => {
                lines[index] =
                    format!("{name} {test} {}", seed.unwrap_or_default()).trim_end().to_owned();
                fs::write(&list, lines.join("\n") + "\n")?;
                println!("{}/{}: {}", index + 1, lines.len(), lines[index]);
            }
            Err(error) => errors.push(format!("{name}: {test}: {error:#}")),
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    println!("all {} planted bugs are found", planted.by_name.len());
    Ok(())
}

fn build(home: &Path, mutants: &[Mutant]) -> Result<Vec<Program>> {
    let scratch = tempfile::NamedTempFile::new()?;
    let mut results = Results::open(scratch.path())?;
    let mutants: Vec<&Mutant> = mutants.iter().collect();
    println!("compiling the tests with {} mistakes", mutants.len());
    let programs = Tree::copy(home)?.build(&PACKAGES.map(str::to_owned), &mutants, &mut results)?;
    for mutant in mutants {
        let compiles = results.outcome(mutant) != Some(Outcome::Unviable);
        ensure!(compiles, "{}: {}", mutant.name, results.details(mutant));
    }
    Ok(programs.tests)
}

/// Checks that a program fails with the bug, and passes without it. Returns the seed, if the program takes one.
fn find(program: &Program, bug: &[u64], saved_seed: Option<&str>) -> Result<Option<String>> {
    let report = tempfile::NamedTempFile::new()?;
    let passes = |enabled: &[u64], variable: &str, value: Option<&str>| -> Result<bool> {
        let mut command = program.command(enabled);
        command.args(SKIPPED).envs(value.map(|value| (variable, value))).process_group(0);
        command.stdout(fs::File::create(report.path())?).stderr(Stdio::null());
        let result = wait(command.spawn()?, TIMEOUT)?;
        ensure!(result != RunResult::TimedOut, "no result within {TIMEOUT:?}");
        Ok(result == RunResult::Passed)
    };
    let mut seed = saved_seed.map(str::to_owned);
    if passes(bug, "QUORATE_SEED", saved_seed)? {
        passes(bug, "QUORATE_SEEDS", Some(SEEDS))?;
        let report = fs::read_to_string(report.path())?;
        let (_, rest) =
            report.split_once("QUORATE_SEED=").context("the test passes with the bug")?;
        seed = rest.split(' ').next().map(str::to_owned);
    }
    let passes = passes(&[], "QUORATE_SEED", seed.as_deref())?;
    ensure!(passes, "the test also fails without the bug, with the seed {seed:?}");
    Ok(seed)
}
