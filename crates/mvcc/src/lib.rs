//! Keys with history: revisions, transactions, compaction, hashes, and past changes for watches. `crates/apply` writes;
//! `crates/server` and `crates/serve` read.
//!
//! The crate keeps an index of all revisions in memory, and their records in `backend`. It does not know leases and
//! users; the caller passes the [`Changes`] of a transaction to the parts of the server that need them.
//!
//! The index is a copy-on-write tree. The writer has a private root, so readers do not see its changes. It publishes
//! them by replacing the root that new readers receive. For each revision, the index has the *location* of the record:
//! its position in `backend`. Start reading at [`Mvcc`], which writes, and [`View`], which reads. [`restore`] creates
//! both from the records in `backend`:
//!
//! ```text
//!   apply --> Mvcc --begin--> Txn --- records ---> backend::Store
//!              |  index (private root)                  |
//!              | publish: one swap of a root            | commit
//!              v                                        v
//!            Views --latest--> View --- locations -> backend::Reader
//! ```
//! Invariants:
//! - The same log entries lead to the same state on every member. The state does not depend on a clock, random numbers,
//!   or the order of a hash map.
//! - Readers see the changes of complete batches of log entries, in order. They never wait for the writer, except while
//!   it replaces the pointer to the latest state.
//! - A record is kept as long as a read at the compact revision or later needs it.
//!
//! `Restoration` and `RestoredKey` describe the changes that return keys to an earlier
//! revision. The module `parts` reads a large range in parts (`LocatedRange`).

mod changes;
mod compact;
mod error;
mod explore;
mod gaps;
mod hash;
mod history_cursor;
pub mod index;
mod parts;
mod past_changes;
mod range;
mod read;
mod restore;
mod sizes;
mod slice_hash;
mod store;
mod stream;
#[cfg(test)]
mod testing;
mod txn;
mod view;

pub use changes::{Change, Changes};
pub use compact::{Budget, Progress};
pub use error::{Error, Result};
pub use explore::{
    KeyEntry, KeyFilter, KeyRanges, ListEntry, ListQuery, Page, PageLimits, PastRevision,
    Restoration, RestoredKey, SearchQuery, SearchStep, SearchText,
};
pub use gaps::{Gap, Gaps, Raise};
pub use hash::KeyHash;
pub use history_cursor::{BatchSize, HistoryCursor, HistoryPlans, Selection};
pub use index::{KeyRange, Space};
pub use parts::DeferredRange;
pub use parts::LocatedRange;
pub use past_changes::{ChangeKinds, PastChange, PastChanges, PastHash};
pub use range::{RangeMemory, RangeOutcome, RangeQuery, RangeResult, Scope, SortOrder, SortTarget};
pub use read::{Meta, Read};
pub use restore::{RestoredMvcc, restore};
pub use sizes::{KeySizes, SizeQuery};
pub use store::Mvcc;
pub use stream::{Chunk, ChunkEnd, RangeStream};
pub use txn::Txn;
pub use view::{LiveRevisions, View, Views};
