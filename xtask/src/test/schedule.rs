//! Runs built tests in three groups, one after the other, so that tests with deadlines get enough processor time:
//!
//! 1. *ordinary* tests, which mostly compute;
//! 2. *cluster* tests, which start servers, and often wait for them;
//! 3. tests that run *alone*, because they saturate servers, measure time, or start a compiler.
//!
//! A failure stops no other test, so that all figures are printed.

use super::declarations::{Declaration, Group, Workspace};
use super::durations::{self, Finished};
use super::programs::{self, Program};
use anyhow::{Result, ensure};
use std::process::Command;
use std::sync::Mutex;
use std::time::Instant;

/// The tests of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    All,
    /// The tests of `./test --quick`.
    Quick,
}

/// The runs of test programs, by group.
#[derive(Debug, Default)]
struct Plan {
    ordinary: Vec<Program>,
    cluster: Vec<Program>,
    alone: Vec<Program>,
    /// The tests that manifests name, each with its package.
    named: Vec<(String, String)>,
}

/// Runs the selected tests of `programs`, and prints the slowest. `prepare` can change the commands.
pub fn run(
    programs: &[Program],
    workspace: &Workspace,
    selection: Selection,
    prepare: impl Fn(&mut Command) + Sync,
) -> Result<()> {
    let plan = Plan::new(programs, workspace, selection);
    let finished = Mutex::new(Vec::new());
    let record = |program: &Program, tests: Vec<Finished>| {
        let tests = tests.into_iter().map(|test| (program.package_name.clone(), test));
        finished.lock().expect("the lock is not poisoned").extend(tests);
        Ok(())
    };
    let (mut errors, mut times) = (Vec::new(), Vec::new());
    for (group, programs, at_once) in [
        ("ordinary", &plan.ordinary, super::processors()),
        ("cluster", &plan.cluster, super::processors()),
        ("alone", &plan.alone, 1),
    ] {
        let started = Instant::now();
        let result = programs::run(programs, at_once, &prepare, record);
        errors.extend(result.err().map(|error| format!("{error:#}")));
        times.push(format!("{group} {} s", started.elapsed().as_secs()));
    }
    let finished = finished.into_inner().expect("the lock is not poisoned");
    for (package, name) in &plan.named {
        if !finished.iter().any(|(owner, test)| owner == package && test.name == *name) {
            errors.push(format!("the manifest of {package} names {name}, which has not run"));
        }
    }
    durations::print_slowest(finished);
    println!("groups: {}", times.join(", "));
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

impl Plan {
    fn new(programs: &[Program], workspace: &Workspace, selection: Selection) -> Self {
        let mut plan = Self::default();
        for program in programs {
            plan.add(program, workspace.declaration(&program.package_name), selection);
        }
        plan.named.sort();
        plan.named.dedup();
        plan
    }

    fn add(&mut self, program: &Program, declared: &Declaration, selection: Selection) {
        // `None` selects all tests.
        let selected = match (selection, &declared.quick, declared.group) {
            (Selection::All, ..) | (Selection::Quick, None, Group::Ordinary) => None,
            (Selection::Quick, names, _) => Some(names.as_deref().unwrap_or_default()),
        };
        if selected.is_some_and(<[String]>::is_empty) {
            return;
        }
        let alone = declared.alone.iter();
        let alone: Vec<&String> =
            alone.filter(|name| selected.is_none_or(|names| names.contains(name))).collect();
        let with = |arguments: Vec<&str>| {
            let arguments = ["--exact"].into_iter().chain(arguments).map(str::to_owned).collect();
            program.with_arguments(arguments)
        };
        let names = selected.unwrap_or_default();
        let skipped = alone.iter().flat_map(|name| ["--skip", name.as_str()]);
        let together = with(names.iter().map(String::as_str).chain(skipped).collect());
        match declared.group {
            Group::Ordinary => self.ordinary.push(together),
            Group::Cluster => self.cluster.push(together),
        }
        self.alone.extend(alone.iter().map(|name| with(vec![name.as_str()])));
        let named = names.iter().chain(alone);
        self.named.extend(named.map(|name| (program.package_name.clone(), name.clone())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn workspace() -> Workspace {
        let package = |name: &str, tests| json!({"name": name, "metadata": {"tests": tests}});
        let packages = [
            json!({"name": "plain", "metadata": null}),
            package("slow", json!({"quick": []})),
            package("mixed", json!({"group": "cluster"})),
            package(
                "servers",
                json!({"group": "cluster", "alone": ["a", "b"], "quick": ["b", "c"]}),
            ),
        ];
        Workspace::parse(&json!({"target_directory": "", "packages": packages}).to_string())
            .unwrap()
    }

    fn plan(selection: Selection) -> [String; 3] {
        let programs = ["plain", "slow", "mixed", "servers"].map(Program::stub);
        let Plan { ordinary, cluster, alone, .. } = Plan::new(&programs, &workspace(), selection);
        let text = |run: &Program| {
            [std::slice::from_ref(&run.package_name), &run.arguments[1..]].concat().join(" ")
        };
        [ordinary, cluster, alone].map(|runs| Vec::from_iter(runs.iter().map(text)).join(", "))
    }

    #[test]
    fn every_test_is_in_one_group() {
        assert_eq!(
            plan(Selection::All),
            ["plain, slow", "mixed, servers --skip a --skip b", "servers a, servers b"]
        );
    }

    #[test]
    fn a_quick_run_starts_only_the_clusters_that_manifests_name() {
        assert_eq!(plan(Selection::Quick), ["plain", "servers b c --skip b", "servers b"]);
    }

    #[test]
    fn a_name_without_a_test_is_an_error() {
        let programs = [Program::stub("servers")];
        let error = run(&programs, &workspace(), Selection::All, |_| {}).unwrap_err().to_string();
        assert!(error.contains("the manifest of servers names a, which has not run"), "{error}");
    }
}
