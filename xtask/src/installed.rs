//! The programs that `scripts/prepare` installs in `target/tools`.

use crate::{root, shell};
use anyhow::Result;
use std::env;
use std::ffi::OsString;
use std::process::Command;

/// A group of programs, such as `linters`.
pub struct Installed {
    search_path: OsString,
}

impl Installed {
    /// Installs the group, unless it is present.
    pub fn prepare(group: &str) -> Result<Self> {
        shell::run(shell::command("sh", &["scripts/prepare", group]))?;
        let mut folders = vec![root().join("target/tools").join(group).join("bin")];
        folders.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
        Ok(Self { search_path: env::join_paths(folders)? })
    }

    /// Returns a command that prefers the programs of the group to those in `PATH`.
    pub fn command(&self, program: &str, args: &[&str]) -> Command {
        let mut command = shell::command(program, args);
        command.env("PATH", &self.search_path);
        command
    }
}
