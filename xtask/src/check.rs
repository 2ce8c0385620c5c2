//! `check`: all checks for a change, fastest first. It changes no files; `fix` does.

use crate::{api, root, shell, tidy};
use anyhow::{Context as _, Result};
use std::fs;
use std::process::Command;

/// Runs the checks, and the tests if `tests` is set. Stops at the first failure.
pub fn run(tests: bool) -> Result<()> {
    shell::run(shell::cargo(&["fmt", "--all", "--check"]))?;
    tidy::run()?;
    console_scripts()?;
    api::run(false, None)?;
    clippy(&["--workspace", "--all-targets", "--features=xtask/tools"])?;
    // Only the crates that these features change are compiled again.
    clippy(&["--workspace", "--features", "quorate/heap-profiles", "--bin", "quorate"])?;
    // A program of another project does not have the features that our tests enable.
    shell::run(shell::cargo(&["check", "--package=embedding"]))?;
    let mut doc = shell::cargo(&["doc", "--workspace", "--no-deps"]);
    doc.env("RUSTDOCFLAGS", "-D warnings");
    shell::run(doc)?;
    if tests { runner::run(&["--all".to_owned()]) } else { Ok(()) }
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

fn clippy(arguments: &[&str]) -> Result<()> {
    let mut clippy = shell::cargo(&["clippy"]);
    clippy.args(arguments).args(["--", "-D", "warnings"]);
    shell::run(clippy)
}
