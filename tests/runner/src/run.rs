//! The steps of a run: it installs programs, finishes all builds, runs the tests, and prints the verdict.

use crate::declarations::{Load, Workspace};
use crate::programs::{self, Program};
use crate::report::{Finished, Outcome};
use crate::schedule::{self, Queue};
use crate::selection::{Selection, Tier, USAGE, matches};
use crate::times::Times;
use crate::{peers, report, shell, time_limit};
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;
use std::{env, fs, thread};

/// The option of cargo with which all selections share one build (`tests/features`).
pub const SAME_FEATURES: &str = "--package=quorate-features";

/// Runs the tests that the arguments of `./test` select.
pub fn run(args: &[String]) -> Result<()> {
    if args == ["--help"] || args == ["-h"] {
        println!("{USAGE}");
        return Ok(());
    }
    let started = Instant::now();
    let (selection, workspace) = (Selection::parse(args)?, Workspace::read()?);
    let run = Run::new(&selection, &workspace)?;
    let programs = run.install_and_build()?;
    println!("built in {}", shell::minutes_and_seconds(started.elapsed()));
    if selection.no_run {
        return Ok(());
    }
    let figures = workspace.target.join("figures");
    if figures.exists() {
        fs::remove_dir_all(&figures).context("removing the figures of the previous run")?;
    }
    let mut tests = run.queue(&programs)?.run(|command| run.set_variables(command));
    tests.extend(run.doc_tests());
    report::write_files(&mut tests, &workspace.target)?;
    if selection.tier == Tier::Short {
        println!(
            "This was the short tier. `./test --all` installs etcd and other programs, and runs all tests."
        );
    }
    println!("{}", report::verdict(&tests, started.elapsed())?);
    Ok(())
}

struct Run<'a> {
    selection: &'a Selection,
    workspace: &'a Workspace,
    packages: Vec<&'a str>,
    /// The server that this run builds. Without it, tests use the caller's, or make a release build.
    server: Option<PathBuf>,
}

impl<'a> Run<'a> {
    fn new(selection: &'a Selection, workspace: &'a Workspace) -> Result<Self> {
        let packages = workspace.packages(selection);
        for pattern in &selection.packages {
            let exists = packages.iter().any(|name| matches(pattern, name));
            let all = || workspace.packages(&Selection::default()).join(", ");
            ensure!(exists, "-p {pattern} selects no tests; the packages with tests are {}", all());
        }
        let has_other_build =
            ["QUORATE_BIN", "QUORATE_SUBJECT"].iter().any(|name| env::var_os(name).is_some())
                || time_limit::is_long_test()
                || selection.options.iter().any(|option| option == "--release");
        let builds_server =
            workspace.needs(selection).server && (selection.server.is_some() || !has_other_build);
        let server = builds_server.then(|| workspace.target.join("debug/quorate"));
        Ok(Self { selection, workspace, packages, server })
    }

    /// Does both at once, because downloads leave the processors idle.
    fn install_and_build(&self) -> Result<Vec<Program>> {
        let needs = self.workspace.needs(self.selection);
        if !needs.tools.is_empty() {
            let mut install = shell::command("sh", &["scripts/prepare"]);
            install.args(&needs.tools);
            shell::run(install)?;
        }
        thread::scope(|scope| {
            let peers = scope.spawn(|| peers::install(|group| needs.peers.contains(group)));
            let built = self.build();
            peers.join().expect("the installation does not panic").and(built)
        })
    }

    fn build(&self) -> Result<Vec<Program>> {
        let Selection { targets, options, .. } = self.selection;
        let mut tests = Vec::new();
        if targets == &["--doc"] {
            return Ok(tests);
        }
        // The libraries of xtask have other features, and `cargo xtask` has built them.
        let (mut xtask, others): (Vec<&str>, Vec<&str>) =
            self.packages.iter().partition(|name| **name == "xtask");
        if !others.is_empty() && !targets.is_empty() {
            // Cargo rejects a target that none of the packages has.
            xtask.clear();
        }
        for (packages, features) in [(others, SAME_FEATURES), (xtask, "--features=tools")] {
            if !packages.is_empty() {
                tests.append(&mut programs::build(|cargo| {
                    cargo
                        .args(package_options(&packages))
                        .arg(features)
                        .args(targets)
                        .args(options);
                })?);
            }
        }
        if self.server.is_some() {
            // `cargo build` would ignore the features that tests enable, such as fail points.
            programs::build(|cargo| {
                cargo.args(["--package=quorate", "--test=quorate", SAME_FEATURES]);
            })?;
        }
        Ok(tests)
    }

    fn queue(&self, programs: &'a [Program]) -> Result<Queue<'a>> {
        let filters = &self.selection.filters;
        let mut queue = Queue::new(programs, self.workspace, filters)?;
        if self.selection.has_whole_packages() {
            queue.check_declarations(&self.packages)?;
        }
        queue.keep_tier(self.selection.tier);
        queue.plan(&Times::read()?, self.selection.tier);
        queue.server = self.selection.server.as_deref();
        ensure!(
            programs.is_empty() || !queue.is_empty(),
            "no test matches `{}`",
            filters.join(" ")
        );
        let variable = env::var("RUST_TEST_THREADS").ok().and_then(|text| text.parse().ok());
        queue.tests_at_once =
            self.selection.tests_at_once.or(variable).unwrap_or(usize::MAX).max(1);
        Ok(queue)
    }

    /// Compiles and runs the examples in the documentation, which count as one test.
    fn doc_tests(&self) -> Option<Finished> {
        let mut packages = self.packages.clone();
        packages.retain(|name| {
            let declared = &self.workspace.declarations[*name];
            let has_run = self.selection.tier == Tier::Rest && declared.has_tier(Tier::Short);
            declared.has_doc_tests && !has_run
        });
        let is_selected =
            self.selection.has_whole_packages() || self.selection.targets == ["--doc"];
        if packages.is_empty() || !is_selected {
            return None;
        }
        let mut cargo =
            shell::cargo(&["test", "--doc", "--quiet", "--no-fail-fast", SAME_FEATURES]);
        cargo
            .args(package_options(&packages))
            .args(&self.selection.options)
            .arg("--")
            .args(&self.selection.filters);
        self.set_variables(&mut cargo);
        let test = schedule::run_command("--doc".to_owned(), Load::Alone, cargo, false);
        if let Outcome::Failed(output) = &test.outcome {
            println!("{output}");
        }
        Some(test)
    }

    fn set_variables(&self, test: &mut Command) {
        test.envs(self.server.as_ref().map(|server| ("QUORATE_BIN", server)));
        if self.selection.tier != Tier::Full {
            test.env("QUORATE_SCALE", "0.1");
        }
        if self.selection.tier == Tier::Short {
            // A short test that looks for another program is in the wrong tier.
            test.env("QUORATE_REQUIRE_PROGRAMS", "1");
        }
    }
}

fn package_options(packages: &[&str]) -> Vec<String> {
    packages.iter().map(|name| format!("--package={name}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn all_selections_have_the_same_features() {
        let workspace = Workspace::read().unwrap();
        let features = |line: &str| {
            let mut packages = workspace.packages(&Selection::from_line(line).unwrap());
            packages.retain(|name| *name != "xtask");
            let mut tree =
                shell::cargo(&["tree", "--prefix=none", "--format={p} {f}", SAME_FEATURES]);
            tree.args(package_options(&packages));
            BTreeSet::from_iter(
                shell::read(tree).unwrap().lines().map(|line| line.replace(" (*)", "")),
            )
        };
        let all = features("--all");
        for line in ["", "--rest", "-p quorate-go", "-p quorate-process"] {
            let differing = &features(line) - &all;
            assert!(
                differing.is_empty(),
                "`./test {line}` compiles these again; add their other features to tests/features: {differing:#?}"
            );
        }
    }
}
