//! `check`: all checks for a change, fastest first. It changes no files; `fix` does.

use crate::{api, shell, test, tidy};
use anyhow::Result;

/// Runs the checks, and the tests if `tests` is set. Stops at the first failure.
pub fn run(tests: bool) -> Result<()> {
    shell::run(shell::cargo(&["fmt", "--all", "--check"]))?;
    tidy::run()?;
    api::run(false, None)?;
    clippy(&["--workspace", "--all-targets", "--features=xtask/tools"])?;
    // Only the crates that these features change are compiled again.
    clippy(&["--workspace", "--features", "quorate-sim/planted-bugs", "--test", "planted"])?;
    clippy(&["--workspace", "--features", "quorate/heap-profiles", "--bin", "quorate"])?;
    let mut doc = shell::cargo(&["doc", "--workspace", "--no-deps"]);
    doc.env("RUSTDOCFLAGS", "-D warnings");
    shell::run(doc)?;
    if tests { test::run(&[]) } else { Ok(()) }
}

fn clippy(arguments: &[&str]) -> Result<()> {
    let mut clippy = shell::cargo(&["clippy"]);
    clippy.args(arguments).args(["--", "-D", "warnings"]);
    shell::run(clippy)
}
