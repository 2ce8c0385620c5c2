//! The write-ahead log and snapshot files, in etcd's format.
//!
//! The crate owns the directory `member/wal`, and everything in `member/snap` except etcd's database `db`. A member
//! appends to its log in `crates/server/src/stages/log.rs`. The crate uses raft's messages, but not the
//! raft algorithm. etcd can open the files written here, and the reverse. `docs/formats/wal.md` and
//! `docs/formats/snap.md` describe both formats and list the checks that are stricter than etcd's. Start reading at
//! [`Wal`].
//!
//! A member starts as follows: it calls [`valid_snapshot_entries`], selects the newest of these snapshots that it can
//! use, and passes it to [`Wal::open`]. If a crash has left the end of the log incomplete ([`Error::Torn`]), the member
//! calls [`repair`] and opens the log again.

mod error;
#[cfg(feature = "planted-bugs")]
pub mod planted;
#[cfg(not(feature = "planted-bugs"))]
mod planted;
mod read;
mod record;
mod repair;
mod replay;
mod scan;
mod segment;
pub mod snap;
pub mod stage;
mod wal;
mod wire;

pub use error::{Error, Result};
pub use read::{exists, purge, read_all, read_from, valid_snapshot_entries, verify};
pub use repair::{Repair, repair};
pub use replay::Contents;
pub use wal::{Locked, Options, SEGMENT_BYTES, Wal};
