//! `coverage`: runs tests like `./test`, and lets `cargo llvm-cov` report the lines that they and their servers execute.

use crate::installed::Installed;
use crate::{root, shell};
use anyhow::{Context as _, Result};
use std::collections::HashMap;
use std::process::Command;

/// The execution count of each line, in the format of LCOV.
pub const LINE_COUNTS: &str = "target/coverage/lcov.info";

/// The variable with the flags for the workspace's crates. `RUSTFLAGS` would replace those of `.cargo/config.toml`.
const FLAGS: &str = "__CARGO_LLVM_COV_RUSTC_WRAPPER_RUSTFLAGS";

/// Runs the tests that the arguments of `./test` select. Writes the reports even if a test fails.
pub fn run(args: &[String]) -> Result<()> {
    let tools = Installed::prepare("coverage")?;
    let target = root().join("target/coverage");
    let llvm_cov = |args: &[&str]| {
        let mut command = tools.command("cargo-llvm-cov", &["llvm-cov"]);
        command.args(args).env("CARGO_TARGET_DIR", &target);
        command.env("CARGO_LLVM_COV_TARGET_DIR", &target);
        command.env("LLVM_COV", "llvm-cov").env("LLVM_PROFDATA", "llvm-profdata");
        command
    };
    let mut tests = Command::new(std::env::current_exe()?);
    tests.args(["test", "--"]).args(args);
    tests.envs(variables(&shell::read(llvm_cov(&["show-env"]))?)?);
    tests.env("CARGO_TARGET_DIR", &target).env_remove("QUORATE_BIN").env_remove("QUORATE_SUBJECT");
    // %m: all processes of a program share one file. %c: they map it into memory, so that counts survive SIGKILL.
    tests.env("LLVM_PROFILE_FILE", target.join("%m%c.profraw"));

    // The report would include the programs of earlier runs, with outdated lines.
    shell::run(llvm_cov(&["clean", "--workspace"]))?;
    let result = shell::run(tests);
    for format in [&["--lcov", "--output-path", LINE_COUNTS][..], &[], &["--html"]] {
        // A process that is killed at its start can leave an incomplete file.
        let mut report = llvm_cov(&["report", "--failure-mode=all"]);
        report.args(format);
        if let Err(error) = shell::run(report) {
            return result.and(Err(error));
        }
    }
    result
}

/// Parses the output of `show-env`, and adds the flag that memory-mapped counters need on Linux.
fn variables(text: &str) -> Result<HashMap<&str, String>> {
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    let mut variables: HashMap<_, _> =
        pairs.map(|(name, value)| (name, value.trim_matches('\'').to_owned())).collect();
    let flags = variables
        .get_mut(FLAGS)
        .context("this cargo-llvm-cov is not supported; scripts/prepare names the version")?;
    flags.push_str("\x1f-Cllvm-args=-runtime-counter-relocation");
    Ok(variables)
}
