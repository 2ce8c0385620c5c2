//! `budget`: compares the instruction counts of frequent operations with the committed numbers (`tests/budget`).
//! Also runs a few process tests on the server of that build, because release builds have other code for their limits.

use crate::test;
use anyhow::Result;

/// Compares the counts. With `write`, replaces the committed numbers.
pub fn run(write: bool) -> Result<()> {
    test::count_instructions(write)?;
    test::run_on_release_build()
}
