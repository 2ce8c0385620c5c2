//! `check`: all checks for a change, fastest first. It changes no files; `fix` does.

mod linters;
mod rust;

use crate::installed::Installed;
use crate::{root, shell, tidy};
use anyhow::{Context as _, Result};
use std::fs;
use std::process::Command;
use std::time::Instant;

/// The database that cargo-deny downloads.
const ADVISORIES: &str = "https://github.com/RustSec/advisory-db";

/// The selection of checks. Each includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Extent {
    /// The static checks that compile each crate only once.
    Quick,
    /// All static checks.
    Static,
    WithTests,
}

/// Runs the checks. Stops at the first failure.
pub fn run(extent: Extent) -> Result<()> {
    let tools = step("installation of linters", || Installed::prepare("linters"))?;
    let deny = |args: &[&str]| shell::run(tools.command("cargo-deny", args));
    step("shell", || linters::shell_scripts(&tools))?;
    step("Python", || linters::python(&tools))?;
    step("Go", linters::go)?;
    step("licences and sources", || deny(&["check", "licenses", "sources"]))?;
    if are_advisories_reachable()? {
        step("advisories", || deny(&["check", "advisories"]))?;
    } else {
        println!("skipped: advisories: {ADVISORIES} is unreachable");
    }
    step("rustfmt", || shell::run(shell::cargo(&["fmt", "--all", "--check"])))?;
    step("rules of the repository", tidy::run)?;
    step("JavaScript", console_scripts)?;
    step("clippy with tests", rust::clippy_with_tests)?;
    if extent >= Extent::Static {
        step("clippy with default features", rust::clippy_with_default_features)?;
        step("rustdoc", rust::rustdoc)?;
    }
    if extent == Extent::WithTests {
        step("tests", || runner::run(&["--all".to_owned()]))?;
    }
    Ok(())
}

/// Runs a step, and prints its result and duration.
fn step<T>(name: &str, run: impl FnOnce() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    let result = run();
    let verdict = if result.is_ok() { "passed" } else { "FAILED" };
    println!("check: {name}: {verdict} in {:.1} s", started.elapsed().as_secs_f64());
    result
}

/// Tests the connection separately, because cargo-deny has the same exit status for a failed download and a finding.
fn are_advisories_reachable() -> Result<bool> {
    let curl = Installed::prepare("curl")?;
    let request = curl.command("curl", &["--head", "--fail", "--max-time", "5", ADVISORIES]);
    Ok(shell::read(request).is_ok())
}

/// Runs ESLint and TypeScript's checker on the scripts of the console. First installs the versions of the lock file in
/// `target/`, unless they are there.
fn console_scripts() -> Result<()> {
    let (console, tools) = (root().join("crates/console"), root().join("target/console-lint"));
    fs::create_dir_all(&tools)?;
    // ESLint looks for the imports of its configuration next to that file.
    for name in ["package.json", "package-lock.json", "eslint.config.js"] {
        fs::copy(console.join("lint").join(name), tools.join(name))?;
    }
    let (lock, installed) =
        (fs::read(tools.join("package-lock.json"))?, tools.join("node_modules/.installed"));
    if fs::read(&installed).ok().as_ref() != Some(&lock) {
        let mut npm = shell::command("npm", &["ci", "--ignore-scripts", "--no-audit", "--no-fund"]);
        npm.current_dir(&tools);
        shell::run(npm)
            .context("cannot install ESLint and TypeScript; `scripts/prepare npm` installs npm")?;
        fs::write(installed, lock)?;
    }
    let tool = |name: &str| {
        let mut command = Command::new(tools.join("node_modules/.bin").join(name));
        command.current_dir(&console);
        command
    };
    let mut eslint = tool("eslint");
    eslint.arg("--config").arg(tools.join("eslint.config.js")).arg("static");
    shell::run(eslint)?;
    shell::run(tool("tsc"))
}
