//! `quoratectl`: a command line with all commands of etcdctl 3.7 and some more, built on the client in `crates/client`.
//! It does not depend on the server's code.
//!
//! Under the name `etcdctl`, its output equals that of etcdctl byte for byte, apart from a few differences. For
//! example, the help pages have their own text, and lines that start with `Note:` replace the log lines of Go's client.
//! The tests in `tests/commands` run both programs, and list the differences with their reasons.
//!
//! [`table`] lists the commands and flags, `crates/cli` parses the command line and creates the client, `commands` does
//! the work, and `output` formats the response.

pub mod backups;
mod commands;
mod key_text;
mod lines;
mod old_state;
mod one_tenant;
pub mod output;
mod progress;
mod screen;
mod subprocess;
pub mod table;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod values;

pub use cli::{
    Call, Command, CommandLine, Exit, Flag, Io, Kind, Program, block_on, discover, path, size,
};

use cli::{command, connect, exit, flag, help, io, parse, stop, typography};
use std::process::ExitCode;
use table::ROOT;

/// The program `quoratectl`, which replaces `etcdctl`.
pub const QUORATECTL: Program = Program { name: "quoratectl", etcd_name: "etcdctl", root: &ROOT };

/// Runs `quoratectl` with the arguments, variables and standard streams of this process.
#[must_use]
pub fn program() -> ExitCode {
    QUORATECTL.main()
}
