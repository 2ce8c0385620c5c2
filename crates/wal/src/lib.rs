//! The write-ahead log and snapshot files, in etcd's format.
//!
//! The crate owns the directory `member/wal`, and everything in `member/snap` except etcd's database `db`. It uses
//! raft's messages, but not the raft algorithm. etcd can open the files written here, and the reverse.
//! `docs/formats/wal.md` and `docs/formats/snap.md` describe both formats and list the checks that are stricter than
//! etcd's. Start reading at [`Wal`]. `examples/raftexample` shows its use.
//!
//! The module `stage` implements group commit: it combines waiting appends into one write and one sync. A member
//! appends to its log through this module, in `crates/server/src/stages/log.rs`.
//!
//! When a member starts, it calls [`valid_snapshot_entries`], which lists the snapshots that the log records. The
//! member selects the newest one that it can use, and passes it to [`Wal::open`]. If a crash has left the end of the
//! log incomplete ([`Error::Torn`]), the member calls [`repair`] and opens the log again. After other
//! damage, `remains.rs` finds out which part of the log is still certain.

mod error;
pub mod internal;
mod pieces;
mod read;
mod record;
mod remains;
mod repair;
mod replay;
mod scan;
mod segment;
pub mod snap;
mod stage;
mod tail;
mod wal;
mod wire;

pub use error::{Error, Result};
/// The entries, states and snapshots that the files contain.
pub use raftpb as pb;
pub use read::{exists, purge, valid_snapshot_entries};
pub use repair::{Repair, repair};
pub use replay::Contents;
pub use vfs::{Fs, OsFs};
pub use wal::{Options, SEGMENT_BYTES, Wal};
