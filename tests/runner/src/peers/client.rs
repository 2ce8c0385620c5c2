//! Builds the Rust client `etcd-client` as a program for the tests in `tests/tour`.
//!
//! The build script of `etcd-client` requires protobuf's compiler, which is not needed otherwise. So the program has
//! its own workspace, which only `cargo xtask peers` builds, and `cargo xtask protoc` replaces the compiler.

use crate::{Workspace, shell};
use anyhow::{Context, Result, ensure};
use std::fs;
use std::process::Command;

/// Builds the program, if its sources have changed.
pub(super) fn run() -> Result<()> {
    let home = crate::root().join("target/peers/etcd-client");
    fs::create_dir_all(&home).with_context(|| format!("creating {}", home.display()))?;
    let protoc_script = home.join("protoc");
    shell::run(shell::cargo(&["build", "--quiet", "--package=xtask"]))?;
    let program = Workspace::read()?.target.join("debug/xtask");
    // The build script expects the path of a program, without arguments.
    fs::write(
        &protoc_script,
        format!("#!/bin/sh\nexec '{}' protoc -- \"$@\"\n", program.display()),
    )?;
    super::make_executable(&protoc_script)?;
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", "--quiet", "--locked"]).arg("--target-dir").arg(home.join("target"));
    cargo.current_dir(crate::root().join("tests/tour/client")).env("PROTOC", &protoc_script);
    ensure!(cargo.status().context("running cargo")?.success(), "building etcd-client failed");
    fs::copy(home.join("target/debug/walk"), home.join("walk")).context("copying the program")?;
    println!("etcd-client is in {}", home.display());
    Ok(())
}
