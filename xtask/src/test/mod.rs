//! `test`: installs the programs that tests need, runs all tests, and prints the figures that the tests have noted,
//! even if some tests have failed.
//!
//! A figure is a file in `target/figures`, which `testkit::figures::note` writes.

mod needs;
pub mod programs;
pub mod time_limit;

use crate::{peers, root, shell};
use anyhow::{Context, Result, anyhow};
use needs::{Needs, selected_packages};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{self, ScopedJoinHandle};
use std::time::Instant;
use std::{env, fs};

/// The packages that are tested together. The comparison with LMDB contains only benchmarks and is expensive to build.
pub const PACKAGES: [&str; 5] =
    ["--workspace", "--exclude", "quorate-beside-lmdb", "--exclude", env!("CARGO_PKG_NAME")];

/// The test that counts instructions, in a release build. That build takes minutes, so the test has its own command
/// (`budget`).
const INSTRUCTION_COUNTS: [&str; 2] = ["--test", "counts"];
/// The name of this test.
pub const COUNTS_TEST: &str = "instruction_counts_match_the_budget";

/// This program, whose dependencies are already built.
const XTASK: [&str; 3] = ["--package", env!("CARGO_PKG_NAME"), "--features=tools"];

/// Runs `cargo test` with `args`, or all tests of the workspace without them.
pub fn run(args: &[String]) -> Result<()> {
    let started = Instant::now();
    let target = target_directory()?;
    let figures = target.join("figures");
    if figures.exists() {
        fs::remove_dir_all(&figures).context("removing the figures of the previous run")?;
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let needs = Needs::of(&args);
    let mut install = shell::command("sh", &["scripts/prepare"]);
    install.args(&needs.tools);
    shell::run(install)?;
    let tests = if args.is_empty() {
        run_all(&target, started)
    } else {
        run_selected(&args, &needs, &target)
    };
    for line in read_figures(&figures)? {
        println!("{line}");
    }
    println!("elapsed: {} s", started.elapsed().as_secs());
    tests
}

/// Compares the instruction counts with the committed numbers. With `write`, replaces the numbers.
pub fn count_instructions(write: bool) -> Result<()> {
    let mut command = shell::cargo(&["test"]);
    command.args(PACKAGES).args(INSTRUCTION_COUNTS);
    if write {
        command.env("QUORATE_REWRITE", "1");
    }
    shell::run(command)
}

/// Runs a few process tests on the server that [`count_instructions`] has built in release mode.
pub fn run_on_release_build() -> Result<()> {
    let tests = ["--test", "process", "--", "released::", "cluster::", "restore::", "tls::client_"];
    test(&[&PACKAGES[..], &tests].concat(), Some(&target_directory()?.join("budget/quorate")))
}

/// This test runs alone. It saturates three unoptimised members and expects them to meet the default timeouts, which they
/// cannot with a fraction of a processor.
const OVERLOAD_TEST: &str = "greedy_clients_cause_no_election_and_cost_no_lease";

/// Runs all tests, with parallel steps to use all processors: etcd is installed during the build, and the tests of this
/// program and of the documentation are built while the others run, which mostly wait for servers.
fn run_all(target: &Path, started: Instant) -> Result<()> {
    let packages = PACKAGES;
    let programs = thread::scope(|scope| {
        let peers = scope.spawn(peers::run);
        let built = programs::build(&packages);
        join(peers).and(built)
    })?;
    println!("built: {} s", started.elapsed().as_secs());
    // This is the debug build from the tests. The long tests use the release build.
    let server = target.join("debug/quorate");
    let server = Some(&*server).filter(|server| server.exists());
    let prepare_overload = |command: &mut Command| prepare(command.arg(OVERLOAD_TEST), server);
    let process_tests = programs.iter().filter(|program| program.package() == "process");
    let overload = programs::run(&Vec::from_iter(process_tests.cloned()), prepare_overload);
    let prepare = |command: &mut Command| {
        command.args(["--skip", COUNTS_TEST, "--skip", OVERLOAD_TEST]);
        prepare(command, server);
    };
    thread::scope(|scope| {
        let others = scope.spawn(|| {
            let xtask = programs::build(&XTASK).and_then(|built| programs::run(&built, prepare));
            xtask.and(test(&[&["--doc", "--quiet"], &packages[..]].concat(), server))
        });
        // The other tests run even if one program has failed, so that their figures are printed too.
        programs::run(&programs, prepare).and(join(others)).and(overload)
    })
}

/// Runs `cargo test` with `args`, after it has installed and built the programs that these tests need.
fn run_selected(args: &[&str], needs: &Needs, target: &Path) -> Result<()> {
    peers::install(|group| needs.peers.contains(group))?;
    // Otherwise, the tests use the server that the caller has selected, or make a release build.
    let builds_server = needs.server
        && !has_selected_server()
        && !time_limit::is_long_test()
        && !args.contains(&"--release");
    if builds_server {
        shell::run(shell::cargo(&["build", "--package=quorate", "--features=failpoints"]))?;
    }
    let mut options = vec!["--no-fail-fast"];
    let packages = selected_packages(args);
    if packages.is_empty() || packages.contains(&"xtask") {
        options.push("--features=xtask/tools");
    }
    test(&[&options, args].concat(), builds_server.then(|| target.join("debug/quorate")).as_deref())
}

fn has_selected_server() -> bool {
    ["QUORATE_BIN", "QUORATE_SUBJECT"].iter().any(|name| env::var_os(name).is_some())
}

fn join(thread: ScopedJoinHandle<'_, Result<()>>) -> Result<()> {
    thread.join().unwrap_or_else(|_| Err(anyhow!("a thread panicked")))
}

/// Runs `cargo test`.
fn test(args: &[&str], server: Option<&Path>) -> Result<()> {
    let mut command = shell::cargo(&["test"]);
    // A build of xtask can replace the running file, so this path is not read from `current_exe`.
    let this_program = std::path::absolute(env::args_os().next().unwrap_or_default())?;
    let runner = serde_json::json!([this_program, "test-runner", "--"]);
    command.arg(format!("--config=target.'cfg(unix)'.runner={runner}")).args(args);
    prepare(&mut command, server);
    shell::run(command)
}

/// Sets the environment variables of tests. They start `server`, unless the caller has selected another program.
pub fn prepare(command: &mut Command, server: Option<&Path>) {
    if env::var_os("QUORATE_RAFT_SCRIPTS").is_none()
        && let Some(scripts) = shared_scripts()
    {
        command.env("QUORATE_RAFT_SCRIPTS", scripts);
    }
    if let Some(server) = server
        && !has_selected_server()
    {
        command.env("QUORATE_BIN", server);
    }
    // Most tests wait for servers, so the number of parallel tests exceeds the number of processors.
    if env::var_os("RUST_TEST_THREADS").is_none() {
        command.env("RUST_TEST_THREADS", (2 * processors() + 1).to_string());
    }
}

fn processors() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Returns etcd's raft scripts, if they are next to the checkout.
fn shared_scripts() -> Option<PathBuf> {
    let scripts = root().join("../shared/conformance/raft");
    scripts.is_dir().then_some(scripts)
}

/// Returns cargo's target directory, which depends on the settings of the user.
fn target_directory() -> Result<PathBuf> {
    let text = shell::read(shell::cargo(&["metadata", "--format-version", "1", "--no-deps"]))?;
    let metadata: serde_json::Value = serde_json::from_str(&text)?;
    let folder = metadata["target_directory"]
        .as_str()
        .context("the output of cargo has no target directory")?;
    Ok(PathBuf::from(folder))
}

/// Returns the figures in `folder`, one per line and sorted by file name. The folder is missing if no test has noted a
/// figure.
fn read_figures(folder: &Path) -> Result<Vec<String>> {
    if !folder.exists() {
        return Ok(Vec::new());
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        files.push(entry?.path());
    }
    files.sort();
    files.iter().map(|file| Ok(fs::read_to_string(file)?.trim_end().replace('\n', "; "))).collect()
}

#[cfg(test)]
mod tests {
    use super::read_figures;
    use std::fs;

    #[test]
    fn figures_are_sorted_with_one_line_each() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("b"), "b: 2\nmore\n").unwrap();
        fs::write(folder.path().join("a"), "a: 1\n").unwrap();
        assert_eq!(read_figures(folder.path()).unwrap(), ["a: 1", "b: 2; more"]);
        assert!(read_figures(&folder.path().join("none")).unwrap().is_empty());
    }
}
