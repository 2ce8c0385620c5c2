//! Tries mutants with the tests that reach them.
//!
//! Each test first runs without a mutant. It must pass, and records which mutants it reaches. Then it runs with all
//! these mutants enabled at once. If it passes, it notices none of them. If it fails, it runs with halves of them,
//! until the mutants that it notices are found. So a mutant that no test notices costs little time, although all tests
//! that reach it run.
//!
//! A mutant can prevent that the test reaches another one. Therefore, at most one mutant of each function is enabled,
//! and mutants that a test did not reach together with others are tried again.

use super::listing::Mutant;
use super::program::{Kind, Program, Programs, RunResult};
use super::records::{Baseline, Records};
use super::results::{Outcome, Results};
use anyhow::{Context, Result};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

/// The number of attempts to pass without a mutant. On a busy machine, a test can exceed its own time limits.
const ATTEMPTS: usize = 2;

/// Returns the time limit of a test without a mutant. Tests that take longer are skipped. Tests of crates have a higher
/// limit, because their long tests with random input may be the only ones for rare cases.
const fn time_limit(kind: Kind) -> Duration {
    Duration::from_secs(match kind {
        Kind::Crate | Kind::Simulation => 60,
        Kind::Process => 30,
    })
}

/// The time limit for a run with mutants is five times the duration without mutants, plus this time.
const EXTRA_TIME: Duration = Duration::from_secs(10);

/// A test that passes without a mutant.
struct Test<'a> {
    program: &'a Program,
    stamp: u64,
    name: String,
    /// The duration of the run without mutants.
    duration: Duration,
    /// Mutants that the test reaches and that no earlier run has tried.
    untried: HashSet<u64>,
}

/// The state of a trial.
struct Trial<'a> {
    programs: &'a Programs,
    /// Mutants that no test has noticed yet.
    untried: Mutex<HashMap<u64, &'a Mutant>>,
    /// The number of tests that reach each mutant.
    reaching: Mutex<HashMap<u64, usize>>,
    records: Mutex<Records>,
    results: Mutex<&'a mut Results>,
}

/// Tries each of `mutants`, and saves the results.
pub fn run(
    programs: &Programs,
    mutants: &[&Mutant],
    results: &mut Results,
    records: &Path,
) -> Result<()> {
    let mut untried: HashMap<u64, &Mutant> = HashMap::new();
    for mutant in mutants {
        if !matches!(
            results.outcome(mutant),
            Some(Outcome::Unviable | Outcome::Caught | Outcome::TimedOut)
        ) {
            untried.insert(mutant.number, mutant);
        }
    }
    let stamps = programs.tests.iter().map(|program| programs.stamp(program));
    let stamps: Vec<u64> = stamps.collect::<Result<_>>()?;
    let trial = Trial {
        programs,
        untried: Mutex::new(untried),
        reaching: Mutex::default(),
        records: Mutex::new(Records::open(records, &stamps.iter().copied().collect())?),
        results: Mutex::new(results),
    };
    for kind in [Kind::Crate, Kind::Simulation, Kind::Process] {
        let mut tests = Vec::new();
        for (program, stamp) in
            programs.tests.iter().zip(&stamps).filter(|(program, _)| program.kind == kind)
        {
            tests.extend(program.tests()?.into_iter().map(|name| (program, *stamp, name)));
        }
        trial.run_kind(kind, &tests)?;
    }
    trial.finish()
}

impl<'a> Trial<'a> {
    /// Runs the tests of one kind, first without mutants.
    fn run_kind(&self, kind: Kind, names: &[(&'a Program, u64, String)]) -> Result<()> {
        let started = Instant::now();
        let tests = Mutex::new(Vec::new());
        in_parallel(names, kind, |(program, stamp, name)| {
            let test = self.without_mutants(program, *stamp, name)?;
            lock(&tests).extend(test);
            Ok(())
        })?;
        let mut tests = tests.into_inner().expect("the lock is not poisoned");
        tests.sort_by_key(|test| test.duration);
        println!(
            "{kind:?}: {} tests, {} pass and reach a mutant: {} s",
            names.len(),
            tests.len(),
            started.elapsed().as_secs()
        );
        in_parallel(&tests, kind, |test| self.with_mutants(test))?;
        let untried = lock(&self.untried).len();
        println!("{kind:?}: {untried} mutants are not noticed: {} s", started.elapsed().as_secs());
        Ok(())
    }

    /// Returns a test if it passes without a mutant and reaches one.
    fn without_mutants(
        &self,
        program: &'a Program,
        stamp: u64,
        name: &str,
    ) -> Result<Option<Test<'a>>> {
        let record = lock(&self.records).get(stamp, name);
        let baseline = match record.baseline {
            Some(baseline) => baseline,
            None => {
                let baseline = self.run_baseline(program, name)?;
                lock(&self.records).record_baseline(stamp, name, baseline.as_ref())?;
                baseline
            }
        };
        let Some(Baseline { duration, mut reached }) = baseline else {
            println!(
                "skipped, because it fails or takes too long without a mutant: {}: {name}",
                program.name
            );
            return Ok(None);
        };
        let untried = lock(&self.untried);
        reached.retain(|number| untried.contains_key(number));
        let mut reaching = lock(&self.reaching);
        for number in &reached {
            *reaching.entry(*number).or_default() += 1;
        }
        let untried = &reached - &record.passed;
        let test = Test { program, stamp, name: name.to_owned(), duration, untried };
        Ok((!test.untried.is_empty()).then_some(test))
    }

    /// Runs a test without mutants. Returns `None` if the test fails or takes too long.
    fn run_baseline(&self, program: &Program, name: &str) -> Result<Option<Baseline>> {
        for _ in 0..ATTEMPTS {
            let started = Instant::now();
            let (result, reached) = self.run(program, name, &[], time_limit(program.kind))?;
            match result {
                RunResult::Passed => {
                    return Ok(Some(Baseline { duration: started.elapsed(), reached }));
                }
                RunResult::Failed => {}
                RunResult::TimedOut => return Ok(None),
            }
        }
        Ok(None)
    }

    /// Runs a test, and returns its result and the mutants that it reaches.
    fn run(
        &self,
        program: &Program,
        name: &str,
        enabled: &[u64],
        timeout: Duration,
    ) -> Result<(RunResult, HashSet<u64>)> {
        let folder = tempfile::tempdir()?;
        let reached = folder.path().join("reached");
        let result = self.programs.run(program, name, enabled, &reached, timeout)?;
        // The file is missing if the test has reached no mutant.
        let text = std::fs::read_to_string(&reached).unwrap_or_default();
        // A killed server can leave an incomplete line.
        Ok((result, text.lines().filter_map(|line| line.parse().ok()).collect()))
    }

    /// Finds the mutants that a test notices.
    fn with_mutants(&self, test: &Test<'_>) -> Result<()> {
        // The first group has the first mutant of each function, the second group the second one, and so on.
        let mut groups: Vec<Vec<u64>> = Vec::new();
        let mut functions: BTreeMap<(&str, usize), usize> = BTreeMap::new();
        for (number, mutant) in lock(&self.untried).iter() {
            if !test.untried.contains(number) {
                continue;
            }
            let index = functions.entry((&mutant.file, mutant.function)).or_default();
            if groups.len() == *index {
                groups.push(Vec::new());
            }
            groups[*index].push(*number);
            *index += 1;
        }
        groups.into_iter().try_for_each(|group| self.search(test, group))
    }

    /// Finds the mutants in a group that a test notices.
    fn search(&self, test: &Test<'_>, mut group: Vec<u64>) -> Result<()> {
        // Another test may have noticed some of them.
        group.retain(|number| lock(&self.untried).contains_key(number));
        if group.is_empty() {
            return Ok(());
        }
        let timeout = EXTRA_TIME + test.duration * 5;
        let (result, reached) = self.run(test.program, &test.name, &group, timeout)?;
        let (reached, hidden): (Vec<u64>, Vec<u64>) =
            group.iter().partition(|number| reached.contains(number));
        if result == RunResult::Passed {
            lock(&self.records).record_passed(
                test.stamp,
                &test.name,
                &reached.iter().copied().collect(),
            )?;
            // If the test reached none of them, it does not reach them in every run.
            return if reached.is_empty() { Ok(()) } else { self.search(test, hidden) };
        }
        if group.len() == 1 {
            // A test can also fail because the machine is busy. So it must fail again, after it reached the mutant.
            let (result, reached) = self.run(test.program, &test.name, &group, timeout)?;
            if result == RunResult::Passed || !reached.contains(&group[0]) {
                return Ok(());
            }
            return self.record_caught(test, group[0], result);
        }
        // Only a reached mutant can be the cause.
        let (first, second) = match (reached.len(), hidden.len()) {
            (0, _) | (_, 0) => group.split_at(group.len() / 2),
            _ => (&reached[..], &hidden[..]),
        };
        self.search(test, first.to_vec())?;
        self.search(test, second.to_vec())
    }

    fn record_caught(&self, test: &Test<'_>, number: u64, result: RunResult) -> Result<()> {
        let Some(mutant) = lock(&self.untried).remove(&number) else { return Ok(()) };
        let outcome =
            if result == RunResult::TimedOut { Outcome::TimedOut } else { Outcome::Caught };
        let test_name = format!("{}: {}", test.program.name, test.name);
        lock(&self.results).record(mutant, outcome, &test_name)
    }

    /// Saves the result for all mutants that no test noticed.
    fn finish(self) -> Result<()> {
        let results = self.results.into_inner().expect("the lock is not poisoned");
        let reaching = self.reaching.into_inner().expect("the lock is not poisoned");
        for (number, mutant) in self.untried.into_inner().expect("the lock is not poisoned") {
            let tests = reaching.get(&number).copied().unwrap_or(0);
            results.record(mutant, Outcome::Missed, &format!("{tests} tests reach it"))?;
        }
        Ok(())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("the lock is not poisoned")
}

/// Calls `act` for each of `items`, several at a time.
fn in_parallel<T: Sync>(
    items: &[T],
    kind: Kind,
    act: impl Fn(&T) -> Result<()> + Sync,
) -> Result<()> {
    let next = AtomicUsize::new(0);
    let work = || {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            act(item)?;
        }
        Ok(())
    };
    let processors =
        std::thread::available_parallelism().context("reading the number of processors")?.get();
    // Tests with processes spend most of their time waiting.
    let threads = if kind == Kind::Process { 2 * processors } else { processors };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("the thread does not panic"))
    })
}

#[cfg(test)]
mod tests {
    use super::super::listing::Genre;
    use super::*;
    use serde_json::json;

    /// Tries the mutants 1 to `count`, each in its own function, with a shell script as the only test. Returns their
    /// outcomes.
    fn outcomes(count: u64, script: &str) -> Vec<Option<Outcome>> {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let functions = r#"#!/bin/sh
            [ "$1" = --list ] && echo "a: test" && exit
            reach() { echo "$1" >>"$QUORATE_MUTANTS_REACHED"; }
            reaches() { reach "$1"; case ",$QUORATE_MUTANT," in *",$1,"*) ;; *) false ;; esac; }
        "#;
        std::fs::write(path("text"), format!("{functions}{script}")).unwrap();
        crate::shell::install_program(&path("text"), &path("test")).unwrap();
        let program = |name: &str, kind: &str, test: bool| {
            json!({
                "executable": path("test"),
                "manifest_path": path("Cargo.toml"),
                "target": {"name": name, "kind": [kind]},
                "profile": {"test": test},
            })
        };
        let programs = [program("quorate", "bin", false), program("t", "test", true)];
        let programs = Programs::from_messages(&programs);
        let mutant = |number: u64| Mutant {
            number,
            name: number.to_string(),
            key: number.to_string(),
            krate: "wal".into(),
            file: "file".into(),
            genre: Genre::FnValue,
            start: (1, 1),
            end: (1, 1),
            replacement: String::new(),
            function: number.try_into().unwrap(),
            effect: String::new(),
        };
        let mutants: Vec<Mutant> = (1..=count).map(mutant).collect();
        let mut results = Results::open(&path("results")).unwrap();
        run(&programs, &mutants.iter().collect::<Vec<_>>(), &mut results, &path("records"))
            .unwrap();
        mutants.iter().map(|mutant| results.outcome(mutant)).collect()
    }

    #[test]
    fn each_noticed_mutant_is_found_although_others_hide_it() {
        // Mutant 2 hides all later ones, and mutant 4 hides mutant 5.
        let script = r#"
            reach 1
            reaches 2 && exit 1
            reach 3
            reaches 4 && exit 0
            reaches 5 && exit 1
            exit 0
        "#;
        let [caught, missed] = [Some(Outcome::Caught), Some(Outcome::Missed)];
        assert_eq!(outcomes(5, script), [missed, caught, missed, missed, caught]);
    }

    #[test]
    fn a_single_failure_without_the_mutant_does_not_count() {
        // The first run with the mutant fails before it reaches the mutant.
        let script = r#"
            [ -n "$QUORATE_MUTANT" ] && mkdir "$(dirname "$0")/failed" 2>/dev/null && exit 1
            reach 1
            exit 0
        "#;
        assert_eq!(outcomes(1, script), [Some(Outcome::Missed)]);
    }
}
