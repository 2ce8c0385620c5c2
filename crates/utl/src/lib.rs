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
mod new_files;
mod prepare;
mod restore;
mod salvage;
mod status;
mod table;
mod verify;

pub use restore::{NO_BUMP_WARNING, skipped_restore_warning};
pub use table::RESTORE_FLAGS;

use cli::Program;

/// The names and the command table of `quorateutl`.
pub const QUORATEUTL: Program =
    Program { name: "quorateutl", etcd_name: "etcdutl", root: &table::ROOT };
