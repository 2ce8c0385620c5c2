//! Runs clippy and rustdoc. Together they compile each crate twice: with the features of the tests, and with those that
//! users get.

use crate::shell;
use anyhow::{Context as _, Result};
use serde_json::Value;

/// All packages, with the features that no test enables.
const WORKSPACE: [&str; 2] = ["--workspace", "--features=xtask/tools,quorate/heap-profiles"];

/// Lints all targets.
pub fn clippy_with_tests() -> Result<()> {
    clippy(&WORKSPACE, "--all-targets")
}

/// Lints the server without the features that our tests enable.
pub fn clippy_with_default_features() -> Result<()> {
    clippy(&["--package=quorate"], "--bins")
}

fn clippy(packages: &[&str], targets: &str) -> Result<()> {
    let mut clippy = shell::cargo(&["clippy", targets]);
    clippy.args(packages).args(["--", "-Dwarnings"]);
    shell::run(clippy)
}

/// Checks the documentation, with the libraries that [`clippy_with_tests`] has compiled.
pub fn rustdoc() -> Result<()> {
    // With `--examples`, cargo enables the features of the tests.
    let mut doc = shell::cargo(&["doc", "--no-deps", "--lib", "--examples"]);
    doc.args(WORKSPACE).args(documented_programs()?).env("RUSTDOCFLAGS", "-D warnings");
    // `cargo clippy` sets these variables. With other values, cargo would compile all our crates again.
    let sysroot = shell::read(shell::command("rustc", &["--print=sysroot"]))?;
    let driver = std::path::Path::new(&sysroot).join("bin/clippy-driver");
    doc.envs(driver.exists().then_some(("RUSTC_WORKSPACE_WRAPPER", driver)));
    doc.env("CLIPPY_ARGS", "-Dwarnings__CLIPPY_HACKERY__");
    shell::run(doc)
}

/// Returns `--bin` for each program. `--bins` would include those whose page replaces that of a library.
fn documented_programs() -> Result<Vec<String>> {
    let text = shell::read(shell::cargo(&["metadata", "--format-version=1", "--no-deps"]))?;
    let metadata: Value = serde_json::from_str(&text)?;
    let packages = metadata["packages"].as_array().context("cargo lists no packages")?;
    let names = |kind: &'static str| {
        let targets = packages.iter().filter_map(|package| package["targets"].as_array()).flatten();
        let targets = targets.filter(move |target| target["kind"][0] == kind);
        let targets = targets.filter(|target| target["required-features"].is_null());
        targets.filter_map(|target| target["name"].as_str())
    };
    let has_own_page = |name: &&str| names("lib").all(|library| library != name.replace('-', "_"));
    Ok(names("bin").filter(has_own_page).map(|name| format!("--bin={name}")).collect())
}
