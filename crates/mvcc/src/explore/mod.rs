//! Reads for people who explore a store: a tree of keys (`list.rs`), a search in their names (`search.rs`), the history
//! of a key (`revisions.rs`), and the changes that restore an earlier revision (`restoration.rs`).
//!
//! Everything except values comes from the index in memory. All reads return pages of limited size, so a caller can
//! stop after each of them.

mod list;
mod ranges;
mod restoration;
mod revisions;
mod search;

pub use list::{ListEntry, ListQuery};
pub use ranges::KeyRanges;
pub use restoration::{KeyFilter, Restoration, RestoredKey};
pub use revisions::PastRevision;
pub use search::{SearchQuery, SearchStep, SearchText};

use crate::index::Item;
use crate::range::{Scope, key_value};
use crate::read::Read as _;
use crate::view::View;
use crate::{Error, Result};
use bytes::Bytes;
use std::ops::ControlFlow;

/// A key, and the data in the index about one of its revisions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyEntry {
    /// The key.
    pub key: Bytes,
    /// The revision that created the key, or 0 for a deletion.
    pub create_revision: i64,
    /// The revision of the put or of the deletion.
    pub mod_revision: i64,
    /// Number of times that the key was put since its creation, or 0 for a deletion.
    pub version: i64,
    /// Size of the value in bytes, or 0 for a deletion. It is derived from the length of the record, which includes the
    /// lease id. So for a key with a lease, it is up to 11 bytes too high.
    pub value_bytes: u64,
    /// True for a deletion.
    pub is_deleted: bool,
}

/// A part of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The entries of this page.
    pub entries: Vec<T>,
    /// True if further entries did not fit into this page.
    pub more: bool,
    /// Approximate memory that the entries need, in bytes.
    pub bytes: u64,
}

/// The limits of a page. The first entry is included even if it exceeds `bytes`, so `bytes` never makes a page empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageLimits {
    /// Maximum number of entries.
    pub entries: usize,
    /// Approximate maximum memory of the entries in bytes.
    pub bytes: u64,
}

/// Estimated memory of an entry in bytes, in addition to its key and its value.
const ENTRY_BYTES: u64 = 128;

impl<T> Page<T> {
    fn new() -> Self {
        Self { entries: Vec::new(), more: false, bytes: 0 }
    }

    /// Adds an entry whose key and value together have `data_bytes` bytes. If the page has no space for the entry, sets
    /// [`Page::more`] and returns `Break`.
    fn push(
        &mut self,
        limits: PageLimits,
        data_bytes: u64,
        entry: impl FnOnce() -> T,
    ) -> ControlFlow<()> {
        let bytes = self.bytes + data_bytes + ENTRY_BYTES;
        let is_too_large = bytes > limits.bytes && !self.entries.is_empty();
        if is_too_large || self.entries.len() >= limits.entries {
            self.more = true;
            return ControlFlow::Break(());
        }
        self.entries.push(entry());
        self.bytes = bytes;
        ControlFlow::Continue(())
    }
}

impl KeyEntry {
    fn new(key: Bytes, item: &Item) -> Self {
        let value_bytes = if item.is_tombstone() { 0 } else { value_bytes(&key, item) };
        Self {
            create_revision: item.create_revision(),
            // The main revision is the revision of the transaction.
            mod_revision: item.main(),
            version: item.version(),
            value_bytes,
            is_deleted: item.is_tombstone(),
            key,
        }
    }
}

/// Computes the size of a value from the size of its record, without reading the record. The result is too high for a
/// key with a lease.
fn value_bytes(key: &[u8], item: &Item) -> u64 {
    // The record is a protobuf `KeyValue`. The index contains all its fields except the value and the lease.
    let known_bytes = key_value(key, item).encoded_len();
    // The remaining bytes are the field of the value (a tag of 1 byte, the length as a varint, and the value itself),
    // and the field of the lease, if there is one. `Location::value_len` is the size of the whole `KeyValue`.
    let remaining = item.location().value_len().saturating_sub(known_bytes) as u64;
    let varint_bytes = |number: u64| u64::from((64 - (number | 1).leading_zeros()).div_ceil(7));
    // The varint encodes the length that is being computed. `remaining - 2` estimates it, as if the varint had 1 byte.
    // So the result is 1 too low for a few lengths just below those that need a longer varint, such as 16,383.
    remaining.saturating_sub(1 + varint_bytes(remaining.saturating_sub(2)))
}

/// The keys that a request includes: those that are in `ranges` and exist at revision `at`.
struct Selection<'a> {
    scope: Scope<'a>,
    ranges: &'a KeyRanges,
    /// The revision to read.
    at: i64,
    /// Whether to also include keys that were deleted between the start of their history and `at`, both inclusive.
    with_deleted: bool,
}

impl<'a> Selection<'a> {
    /// Selects keys at `revision`; 0 or less means the current one. The caller visits only keys with `prefix`.
    fn new(
        view: &'a View,
        ranges: &'a KeyRanges,
        prefix: &[u8],
        revision: i64,
        with_deleted: bool,
    ) -> Result<Self> {
        let scope = view.scope();
        let at = scope.resolve(revision)?;
        let end = prefix_end(prefix);
        if ranges.within(prefix, end.as_deref()).any(|keys| scope.gaps.hide(at, Some(keys))) {
            return Err(Error::Compacted);
        }
        Ok(Self { scope, ranges, at, with_deleted })
    }

    /// Passes the selected keys from `from` to `end` (exclusive; `None` for no end) to `take` in order, until `take`
    /// returns `Break`.
    fn visit(
        &self,
        from: &[u8],
        end: Option<&[u8]>,
        take: impl FnMut(&[u8], &Item) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.visit_unless(from, end, |_, _| false, take)
    }

    /// Like [`Selection::visit`], but `skip` can return true to skip a whole leaf of the index. [`crate::index::Index::visit_live`]
    /// describes its arguments. `skip` is not called if deleted keys are included.
    fn visit_unless(
        &self,
        from: &[u8],
        end: Option<&[u8]>,
        mut skip: impl FnMut(&[u8], i64) -> bool,
        mut take: impl FnMut(&[u8], &Item) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        // A restore raises the revision with a record of the empty key, which no client can read.
        self.ranges.within(from.max(b"\0"), end).try_for_each(|range| {
            if !self.with_deleted {
                return self.scope.index.visit_live(range, self.at, &mut skip, &mut take);
            }
            // The second argument lets the index skip keys that have not changed since a revision. 0 visits all keys.
            self.scope.index.visit(range, 0, |key, history| {
                // A compaction removes the deletions before its revision, one key after another. Hide all of them, so
                // that the result does not depend on how far a running compaction has progressed.
                let is_retained = |item: &&Item| {
                    !item.is_tombstone() || item.main() >= self.scope.history_start(key)
                };
                match history.floor(self.at).filter(is_retained) {
                    Some(item) => take(key, item),
                    None => ControlFlow::Continue(()),
                }
            })
        })
    }

    /// Returns the number of live keys from `from` to `end` (exclusive).
    fn count(&self, from: &[u8], end: &[u8]) -> i64 {
        let ranges = self.ranges.within(from, Some(end));
        ranges.map(|range| self.scope.index.count(range, self.at)).sum()
    }
}

/// Returns the lowest possible key after all keys with `prefix`, or `None` if there is no such key.
fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

/// Returns the lowest possible key after `key`.
fn next_key(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
