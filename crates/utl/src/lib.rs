//! `quorateutl`: the commands of etcdutl 3.7 and of etcd's dump tools, for files that no server is using: snapshots,
//! and data directories of etcd and Quorate.
//!
//! If the program is started as `etcdutl`, its output equals that of etcdutl. The program `quorate` also runs these
//! commands, if it is started as `quorateutl` or `etcdutl`. The crate `ctl` provides flags, help and output formats.
//! This crate contains the commands:
//! - `database.rs` opens all kinds of databases in the same way;
//! - `status.rs`, `hashkv.rs` and `verify.rs` check them, and `dump_db.rs` and `dump_logs.rs` print their content;
//! - `restore.rs`, `salvage.rs`, `defrag.rs` and `migrate.rs` write new databases;
//! - `prepare.rs` and `cluster_key.rs` write the files of a secure cluster.
//!
//! `server::offline` does most of the work. Start reading at [`QUORATEUTL`].

mod cluster_key;
mod database;
mod defrag;
mod dump_db;
mod dump_logs;
mod hashkv;
mod log;
mod migrate;
mod names;
mod prepare;
mod restore;
mod salvage;
mod status;
mod table;
mod verify;

pub use ctl::table::RESTORE_FLAGS;
pub use restore::{chosen_bump, keeps_revision, revision_warning, skipped_restore_warning};

use cli::{Call, Exit, Program};

/// The names and the command table of `quorateutl`.
pub const QUORATEUTL: Program =
    Program { name: "quorateutl", etcd_name: "etcdutl", root: &table::ROOT };

/// Runs a command of `quoratectl` that works on files: `snapshot status`, `snapshot restore` or `defrag --data-dir`.
///
/// Compat: as in etcdctl 3.5, these commands read no environment variables, and ignore the flags for connections.
///
/// # Errors
/// The error of the command.
pub fn run_for_ctl(call: &mut Call) -> Result<(), Exit> {
    call.flags.add(&table::TIMEOUT);
    match call.path.last().map_or("", |command| command.name) {
        "status" => status::old_status(call),
        "restore" => restore::restore(call),
        "defrag" => defrag::defrag(call),
        name => unreachable!("{name} is not an offline command"),
    }
}
