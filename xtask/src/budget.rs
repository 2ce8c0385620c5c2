//! `budget`: compares the instruction counts of frequent operations with the committed numbers (`tests/budget`).
//! Also runs a few process tests on the server of that build, because release builds have other code for their limits.

use crate::shell;
use crate::test::{self, PACKAGES, Workspace};
use anyhow::Result;

/// Compares the counts. With `write`, replaces the committed numbers.
pub fn run(write: bool) -> Result<()> {
    let mut count = shell::cargo(&["test"]);
    count.args(PACKAGES).args(["--test", "counts"]);
    if write {
        count.env("QUORATE_REWRITE", "1");
    }
    shell::run(count)?;
    let server = Workspace::read()?.target.join("budget/quorate");
    let tests = ["--test", "process", "--", "released::", "cluster::", "restore::", "tls::client_"];
    test::test(&[&PACKAGES[..], &tests].concat(), Some(&server))
}
