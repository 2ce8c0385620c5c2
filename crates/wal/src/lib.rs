//! The write-ahead log and snapshot files, in etcd's format.
//!
//! The crate owns the directory `member/wal`, and everything in `member/snap` except etcd's database `db`. It uses
//! raft's messages, but not the raft algorithm. etcd can open the files written here, and the reverse.
//! `docs/formats/wal.md` and `docs/formats/snap.md` describe both formats and list the checks that are stricter than
//! etcd's. Start reading at [`Wal`].
//!
//! The module `stage` implements group commit: it combines waiting appends into one write and one sync. A member
//! appends to its log through this module, in `crates/server/src/stages/log.rs`.
//!
//! When a member starts, it calls [`valid_snapshot_entries`], which lists the snapshots that the log records. The
//! member selects the newest one that it can use, and passes it to [`Wal::open`]. If a crash has left the end of the
//! log incomplete ([`Error::Torn`]), the member calls [`repair`] and opens the log again. After other
//! damage, `remains.rs` finds out which part of the log is still certain.

mod error;
mod pieces;
mod read;
mod record;
mod remains;
mod repair;
mod replay;
mod scan;
mod segment;
pub mod snap;
pub mod stage;
mod tail;
mod wal;
mod wire;

pub use error::{Error, Result};
#[doc(hidden)]
pub use pieces::{Gap, Piece, read_pieces};
#[doc(hidden)]
pub use read::read_sparingly;
pub use read::{
    exists, purge, read_all, read_from, valid_snapshot_entries, valid_snapshot_entries_from, verify,
};
#[doc(hidden)]
pub use remains::{Remains, is_from_restore, replace, set_aside};
pub use repair::{Repair, repair};
pub use replay::Contents;
#[doc(hidden)]
pub use replay::Spill;
#[doc(hidden)]
pub use tail::Tail;
#[doc(hidden)]
pub use wal::scrub::{WrittenEnd, WrittenSegment};
pub use wal::{Locked, Options, SEGMENT_BYTES, Wal};
