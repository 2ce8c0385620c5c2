//! `fix`: makes all changes that need no decision. `check` makes none.

use crate::{chart, codegen, shell};
use anyhow::Result;

/// Generates files, applies clippy's suggestions, and formats last, as the earlier steps can change the format.
pub fn run() -> Result<()> {
    codegen::run()?;
    chart::run()?;
    let clippy = [
        "clippy",
        "--workspace",
        "--all-targets",
        "--features=xtask/tools",
        "--fix",
        "--allow-dirty",
    ];
    shell::run(shell::cargo(&clippy))?;
    shell::run(shell::cargo(&["fmt", "--all"]))
}
