//! `test`: installs the programs that tests need, runs all tests, and prints the figures that the tests have noted,
//! even if some tests have failed.
//!
//! A figure is a file in `target/figures`, which `testkit::figures::note` writes.

mod declarations;
mod durations;
pub mod programs;
mod schedule;
pub mod time_limit;

use crate::{peers, root, shell};
use anyhow::{Context, Result, anyhow, bail};
pub use declarations::Workspace;
use declarations::selected_packages;
use schedule::Selection;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{self, ScopedJoinHandle};
use std::time::Instant;
use std::{env, fs};

/// The packages that are tested together. The comparison with LMDB contains only benchmarks and is expensive to build.
pub const PACKAGES: [&str; 5] =
    ["--workspace", "--exclude", "quorate-beside-lmdb", "--exclude", env!("CARGO_PKG_NAME")];

/// This program, whose dependencies are already built.
const XTASK: [&str; 3] = ["--package", env!("CARGO_PKG_NAME"), "--features=tools"];

/// Runs `cargo test` with `args`. Runs all tests of the workspace without them, and the short ones with `--quick`.
pub fn run(args: &[String]) -> Result<()> {
    let started = Instant::now();
    let workspace = Workspace::read()?;
    let figures = workspace.target.join("figures");
    if figures.exists() {
        fs::remove_dir_all(&figures).context("removing the figures of the previous run")?;
    }
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let tests = match args[..] {
        [] => run_workspace(&workspace, Selection::All),
        ["--quick"] => run_workspace(&workspace, Selection::Quick),
        _ if args.contains(&"--quick") => {
            bail!("--quick takes no other arguments; remove it to select packages or tests")
        }
        _ => run_selected(&args, &workspace),
    };
    for line in read_figures(&figures)? {
        println!("{line}");
    }
    println!("elapsed: {} s", started.elapsed().as_secs());
    tests
}

/// Finishes all builds, and then runs the tests. Both selections use the same build of [`PACKAGES`], because with other
/// packages, cargo would select other features, and compile libraries again.
fn run_workspace(workspace: &Workspace, selection: Selection) -> Result<()> {
    let started = Instant::now();
    let programs = match selection {
        Selection::Quick => programs::build(&PACKAGES)?,
        Selection::All => {
            install_tools(workspace, &[])?;
            thread::scope(|scope| {
                let peers = scope.spawn(peers::run);
                let built = programs::build(&PACKAGES);
                join(peers)
                    .and(built)
                    .and_then(|built| Ok([programs::build(&XTASK)?, built].concat()))
            })?
        }
    };
    let build_time = started.elapsed().as_secs();
    println!("built: {build_time} s");
    let server = workspace.target.join("debug/quorate");
    // Examples are compiled when they run.
    let examples = test(&[&["--doc", "--quiet"], &PACKAGES[..]].concat(), Some(&server));
    let examples_time = started.elapsed().as_secs() - build_time;
    let tests = schedule::run(&programs, workspace, selection, |command| {
        prepare(command, Some(&server));
        match selection {
            Selection::Quick => command.env("QUORATE_QUICK", "1"),
            Selection::All => command.env_remove("QUORATE_QUICK"),
        };
    });
    println!("before them: builds {build_time} s, examples in the documentation {examples_time} s");
    tests.and(examples)
}

fn install_tools(workspace: &Workspace, args: &[&str]) -> Result<()> {
    let mut install = shell::command("sh", &["scripts/prepare"]);
    install.args(workspace.needs(args).tools);
    shell::run(install)
}

/// Runs `cargo test` with `args`, after it has installed and built the programs that these tests need.
fn run_selected(args: &[&str], workspace: &Workspace) -> Result<()> {
    install_tools(workspace, args)?;
    let (needs, target) = (workspace.needs(args), &workspace.target);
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
pub fn test(args: &[&str], server: Option<&Path>) -> Result<()> {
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
    command.env("RUST_TEST_THREADS", test_threads().to_string());
}

/// Returns the number of tests that a program runs at a time. Many tests wait, so it exceeds the number of processors.
fn test_threads() -> usize {
    let selected = env::var("RUST_TEST_THREADS").ok().and_then(|text| text.parse().ok());
    selected.unwrap_or(2 * processors())
}

pub fn processors() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Returns etcd's raft scripts, if they are next to the checkout.
fn shared_scripts() -> Option<PathBuf> {
    let scripts = root().join("../shared/conformance/raft");
    scripts.is_dir().then_some(scripts)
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
