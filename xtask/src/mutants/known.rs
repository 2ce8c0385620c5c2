//! `mutants --known`: shows that each bug in `tests/planted` is found by the test that `found-by.txt` names.

use super::listing::Mutant;
use super::planted;
use super::program::{Program, Programs, RunResult, wait};
use super::results::{Outcome, Results};
use super::tree::Tree;
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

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

/// A line of `found-by.txt`.
struct Entry<'a> {
    bug: &'a str,
    /// The folder of a package, and a test program of it. For the simulator, a module replaces the program.
    program: &'a str,
    /// A seed, or the name of a test. Without it, the whole program runs.
    selection: Option<&'a str>,
}

impl<'a> Entry<'a> {
    /// Returns `None` for a comment.
    fn parse(line: &'a str) -> Result<Option<Self>> {
        match Vec::from_iter(line.split(' '))[..] {
            ["#", ..] => Ok(None),
            [bug, program] => Ok(Some(Self { bug, program, selection: None })),
            [bug, program, selection] => {
                Ok(Some(Self { bug, program, selection: Some(selection) }))
            }
            _ => bail!(
                "found-by.txt: `{line}` needs a bug, a test program, and at most one seed or test"
            ),
        }
    }

    /// Returns the name of the test program, and the start of the names of the entry's tests.
    fn program_and_prefix(&self) -> (&'a str, String) {
        match self.program.strip_prefix("sim/") {
            Some(module) => ("sim/sim", format!("{module}::")),
            None => (self.program, String::new()),
        }
    }

    fn package(&self) -> String {
        format!("quorate-{}", self.program.split('/').next().unwrap_or_default())
    }
}

/// Tries the bugs with these names, or all. Saves each new seed at once, so that an interrupted search continues with
/// the next bug.
pub fn run(home: &Path, names: &[String]) -> Result<()> {
    let folder = crate::root().join("tests/planted");
    let planted = planted::read(std::slice::from_ref(&folder))?;
    ensure!(planted.rejected.is_empty(), "{}", planted.rejected.join("\n"));
    let mistakes =
        |name: &str| planted.by_name.get(name).with_context(|| format!("there is no bug {name}"));
    names.iter().try_for_each(|name| mistakes(name).map(drop))?;
    let list = folder.join("found-by.txt");
    let text = fs::read_to_string(&list)?;
    let entries = text.lines().map(Entry::parse).collect::<Result<Vec<_>>>()?;
    let mut packages = BTreeSet::from_iter(entries.iter().flatten().map(Entry::package));
    // Tests with processes start its program.
    packages.insert("quorate".to_owned());
    let programs = build(home, &Vec::from_iter(packages), &planted.mutants)?;

    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let (mut found, mut errors) = (BTreeSet::new(), Vec::new());
    for (index, entry) in entries.iter().enumerate() {
        let Some(entry) = entry else { continue };
        let Entry { bug, program: name, selection } = *entry;
        if !names.is_empty() && !names.iter().any(|name| name == bug) {
            continue;
        }
        let (program_name, prefix) = entry.program_and_prefix();
        let program = programs.tests.iter().find(|program| program.name == program_name);
        let program = program.with_context(|| format!("there is no test program {name}"))?;
        match find(program, &programs.server, mistakes(bug)?, &prefix, selection) {
            Ok(new_seed) => {
                if let Some(seed) = new_seed {
                    lines[index] = format!("{bug} {name} {seed}");
                    fs::write(&list, lines.join("\n") + "\n")?;
                }
                println!("{}/{}: {}", index + 1, lines.len(), lines[index]);
                found.insert(bug);
            }
            Err(error) => errors.push(format!("{bug}: {name}: {error:#}")),
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    println!(
        "{} of {} planted bugs were tried, and all are found",
        found.len(),
        planted.by_name.len()
    );
    Ok(())
}

fn build(home: &Path, packages: &[String], mutants: &[Mutant]) -> Result<Programs> {
    let scratch = tempfile::NamedTempFile::new()?;
    let mut results = Results::open(scratch.path())?;
    let mutants: Vec<&Mutant> = mutants.iter().collect();
    println!("compiling the tests with {} mistakes", mutants.len());
    let programs = Tree::copy(home)?.build(packages, &mutants, &mut results)?;
    for mutant in mutants {
        let compiles = results.outcome(mutant) != Some(Outcome::Unviable);
        ensure!(compiles, "{}: {}", mutant.name, results.details(mutant));
    }
    Ok(programs)
}

/// Checks that the tests of a program whose names start with `prefix` fail with the bug, and pass without it. Returns a
/// new seed, if the saved one no longer shows the bug.
fn find(
    program: &Program,
    server: &Path,
    bug: &[u64],
    prefix: &str,
    selection: Option<&str>,
) -> Result<Option<String>> {
    let is_seed = |text: &&str| text.parse::<u64>().is_ok();
    let (saved_seed, test) = (selection.filter(is_seed), selection.filter(|text| !is_seed(text)));
    let report = tempfile::NamedTempFile::new()?;
    let passes = |enabled: &[u64], variable: &str, value: Option<&str>| -> Result<bool> {
        let mut command = program.command(enabled);
        command.args(SKIPPED).args(test.map(|_| "--exact"));
        command.arg(format!("{prefix}{}", test.unwrap_or_default()));
        command.env("QUORATE_BIN", server).env_remove("QUORATE_SUBJECT");
        command.envs(value.map(|value| (variable, value))).process_group(0);
        command.stdin(Stdio::null()).stdout(fs::File::create(report.path())?).stderr(Stdio::null());
        let result = wait(command.spawn()?, TIMEOUT)?;
        ensure!(result != RunResult::TimedOut, "no result within {TIMEOUT:?}");
        Ok(result == RunResult::Passed)
    };
    let mut new_seed = None;
    if passes(bug, "QUORATE_SEED", saved_seed)? {
        ensure!(
            !fs::read_to_string(report.path())?.contains("running 0 tests"),
            "it has no such test: correct the name in found-by.txt"
        );
        ensure!(saved_seed.is_some(), "the test passes with the bug");
        passes(bug, "QUORATE_SEEDS", Some(SEEDS))?;
        let report = fs::read_to_string(report.path())?;
        let (_, rest) =
            report.split_once("QUORATE_SEED=").context("the test passes with the bug")?;
        new_seed = rest.split(' ').next().map(str::to_owned);
    }
    let seed = new_seed.as_deref().or(saved_seed);
    ensure!(
        passes(&[], "QUORATE_SEED", seed)?,
        "the test also fails without the bug, with the seed {seed:?}"
    );
    Ok(new_seed)
}
