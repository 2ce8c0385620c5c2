//! `budget`: compares the instruction counts of frequent operations with the committed numbers (`tests/budget`).
//! Also runs a few process tests on the server of that build, because release builds have other code for their limits.

use crate::shell;
use anyhow::Result;
use runner::Workspace;

/// Compares the counts. With `write`, replaces the committed numbers.
pub fn run(write: bool) -> Result<()> {
    let mut count = shell::command("sh", &["test", "-p", "quorate-budget", "--test", "counts"]);
    // The test includes a build in release mode.
    count.env("QUORATE_LONG_TEST", "1").envs(write.then_some(("QUORATE_REWRITE", "1")));
    shell::run(count)?;
    let mut tests = shell::command("sh", &["test", "-p", "quorate-process", "--test", "process"]);
    tests.args(["released::", "cluster::", "restore::", "tls::client_"]);
    tests.env("QUORATE_BIN", Workspace::read()?.target.join("budget/quorate"));
    shell::run(tests)
}
