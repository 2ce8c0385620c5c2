//! The changes of a write transaction ([`Txn::end`](crate::Txn::end) returns them), for leases and watchers.
//!
//! Invariants:
//! - All changes of a transaction have its main revision. Their sub revisions start at 0.
//! - A transaction without changes has no `Changes`, and does not increase the revision.

use backend::{Location, Revision};
use bytes::Bytes;

/// All changes of a transaction, in order. They are shared as `Arc<Changes>` and never copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Changes {
    /// The transaction's main revision.
    pub revision: i64,
    /// The changes, at least one.
    pub list: Vec<Change>,
}

/// A put or deletion of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The key.
    pub key: Bytes,
    /// Main and sub revision.
    pub revision: Revision,
    /// True if the key was deleted.
    pub tombstone: bool,
    /// The encoded `mvccpb.KeyValue` for watchers. For a put, it is the stored record. For a deletion, it contains only
    /// the key and `mod_revision`.
    pub record: Bytes,
    /// Number of times that the key was put since its creation, including this put, or 0 for a deletion.
    pub version: i64,
    /// The lease of a put. It is 0 for a put without a lease, and for a deletion.
    pub lease: i64,
    /// Location of the previous record, if the key was live before the transaction. Only watchers with `prev_kv` need
    /// to read it.
    pub previous: Option<Location>,
}
