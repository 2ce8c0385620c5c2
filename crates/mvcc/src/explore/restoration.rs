//! The changes that restore a range of keys as they were at a revision.
//!
//! Invariants:
//! - The changes are computed from a single [`View`]; "present" and "now" refer to that view. Other clients can change
//!   keys while the caller writes the changes. So each change contains the present revision of its key, and the caller
//!   must write the change only if the key still has this revision.
//! - Deletions come first, so that they make room. Puts follow in the order in which their keys were created, because an
//!   object of Kubernetes is deleted again if its owner is still missing.
//! - The old values stay readable until the [`Restoration`] is dropped, even if a compaction removes them. Otherwise, a
//!   compaction could stop a restoration halfway, and the rest of the old state would be lost.

use crate::index::{Item, KeyRange};
use crate::read::Read as _;
use crate::view::View;
use crate::{Error, Result};
use backend::{KeyValue, Location, Records};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Estimated overhead in bytes of one change in the caller's transaction, beyond the record and the compared key.
const CHANGE_BYTES: u64 = 64;

/// The puts and deletions that restore a range of keys to an earlier revision. `next_part` returns them in parts.
#[derive(Debug)]
pub struct Restoration {
    view: View,
    key: Bytes,
    range_end: Bytes,
    is_selected: KeyFilter,
    /// The revision to restore.
    revision: i64,
    /// The key at which the search for deletions continues, or `None` after the last one.
    next_deletion: Option<Bytes>,
    /// The records that the changed keys had at `revision`, in the order of their creation. This includes keys whose
    /// value is the same now, although they need no change.
    old_records: Records,
    /// Whether the key of each of these records is deleted now. That saves a search in the index for each.
    is_deleted: Vec<bool>,
    /// Index in `old_records` of the first record of the next part.
    next_record: usize,
}

/// Returns false for the keys of a range that a restoration leaves as they are.
pub type KeyFilter = fn(&[u8]) -> bool;

/// A key to be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredKey {
    /// The key.
    pub key: Bytes,
    /// The revision of the last put of the key, or 0 if it does not exist.
    pub present_revision: i64,
    /// The encoded `mvccpb.KeyValue` to put, or `None` to delete the key.
    pub record: Option<Bytes>,
}

/// The size of a part so far, and its limits.
struct PartSize {
    keys: usize,
    bytes: u64,
    keys_max: usize,
    bytes_max: u64,
}

impl PartSize {
    /// Counts a change, unless it does not fit.
    fn try_add(&mut self, change_bytes: usize) -> bool {
        let bytes = self.bytes + change_bytes as u64 + CHANGE_BYTES;
        let fits = self.keys == 0 || (self.keys < self.keys_max && bytes <= self.bytes_max);
        if fits {
            (self.keys, self.bytes) = (self.keys + 1, bytes);
        }
        fits
    }
}

impl View {
    /// Returns the changes that restore the keys in a range as they were at `revision`. `key` and `range_end` are those
    /// of a range request.
    ///
    /// # Errors
    /// [`Error::Compacted`] and [`Error::FutureRev`].
    pub fn restoration(
        &self,
        key: &Bytes,
        range_end: &Bytes,
        revision: i64,
        is_selected: KeyFilter,
    ) -> Result<Restoration> {
        let range = KeyRange::new(key, range_end);
        let revision = self.scope().resolve_for(revision, Some(range))?;
        let mut old_items = Vec::new();
        self.visit_changed(range, revision, is_selected, |_, old, present| {
            let is_deleted = present.is_none();
            old_items.extend(old.map(|old| (old.create_revision(), old.location(), is_deleted)));
            ControlFlow::Continue(())
        });
        old_items.sort_by_key(|(created, ..)| *created);
        let (old_locations, is_deleted) =
            old_items.into_iter().map(|(_, location, is_deleted)| (location, is_deleted)).unzip();
        // `find` does not read the records, but keeps them readable during compactions.
        let old_records =
            self.reader().find(old_locations).map_err(|error| self.read_error(error.into()))?;
        Ok(Restoration {
            view: self.clone(),
            key: key.clone(),
            next_deletion: Some(key.clone()),
            is_deleted,
            range_end: range_end.clone(),
            is_selected,
            revision,
            old_records,
            next_record: 0,
        })
    }

    /// Returns the first selected key in the range that was put or deleted after `revision`, if there is one.
    #[must_use]
    pub fn changed_after(
        &self,
        range: KeyRange<'_>,
        revision: i64,
        is_selected: KeyFilter,
    ) -> Option<Bytes> {
        let mut changed = None;
        // `visit` skips the subtrees without a change at `revision + 1` or later, but can still pass unchanged keys.
        let _ = self.scope().index.visit(range, revision + 1, |key, history| {
            if history.newest().main() <= revision || !is_selected(key) {
                return ControlFlow::Continue(());
            }
            changed = Some(Bytes::copy_from_slice(key));
            ControlFlow::Break(())
        });
        changed
    }

    /// Calls `take` for each selected key that has changed after `revision`, and exists now or existed then. The arguments
    /// are the key, its index item at `revision`, and its present index item. An item is `None` if the key is absent.
    fn visit_changed(
        &self,
        range: KeyRange<'_>,
        revision: i64,
        is_selected: KeyFilter,
        mut take: impl FnMut(&[u8], Option<&Item>, Option<&Item>) -> ControlFlow<()>,
    ) {
        let scope = self.scope();
        // `visit` skips the subtrees without a change at `revision + 1` or later, but can still pass unchanged keys.
        let _ = scope.index.visit(range, revision + 1, |key, history| {
            let (old, present) = (history.at(revision), history.at(scope.revision));
            match old == present || !is_selected(key) {
                true => ControlFlow::Continue(()),
                false => take(key, old, present),
            }
        });
    }
}

impl Restoration {
    /// Passes each key that can change to `take`, with the size of its present record and of its restored one.
    pub fn visit_sizes(&self, mut take: impl FnMut(&[u8], Option<i64>, Option<i64>)) {
        let range = KeyRange::new(&self.key, &self.range_end);
        self.view.visit_changed(range, self.revision, self.is_selected, |key, old, present| {
            take(key, present.map(Item::bytes), old.map(Item::bytes));
            ControlFlow::Continue(())
        });
    }

    /// Returns the former leases of the remaining keys that existed at the revision to restore and are now deleted. The
    /// caller attaches these keys to their leases again when it writes the changes.
    ///
    /// # Errors
    /// Errors of the store.
    pub fn leases_of_deleted_keys(&self) -> Result<BTreeSet<i64>> {
        let mut leases = BTreeSet::new();
        for index in (self.next_record..self.old_records.len()).filter(|at| self.is_deleted[*at]) {
            self.old_records.read(index..index + 1, |record| {
                leases.extend(KeyValue::parse(record).map(|old| old.lease).filter(|id| *id != 0));
            })?;
        }
        Ok(leases)
    }

    /// Returns the next changes, or `None` after the last ones. A part has at most `keys_max` keys, which must be at
    /// least 1. A part can be empty, because keys whose value is the same as at the revision are omitted.
    ///
    /// `bytes_max` limits the size of a transaction with these changes and a comparison for each key. It also limits
    /// the size of the old and present records that are read for the part. A part with a single key can be larger.
    ///
    /// # Errors
    /// Errors of the store.
    pub fn next_part(
        &mut self,
        keys_max: usize,
        bytes_max: u64,
    ) -> Result<Option<Vec<RestoredKey>>> {
        let (mut part, mut size) =
            (Vec::new(), PartSize { keys: 0, bytes: 0, keys_max, bytes_max });
        if let Some(first) = self.next_deletion.take() {
            let range = KeyRange::new(&first, &self.range_end);
            self.view.visit_changed(range, self.revision, self.is_selected, |key, old, present| {
                let Some(present) = present.filter(|_| old.is_none()) else {
                    return ControlFlow::Continue(());
                };
                let key = Bytes::copy_from_slice(key);
                if !size.try_add(2 * key.len()) {
                    self.next_deletion = Some(key);
                    return ControlFlow::Break(());
                }
                part.push(RestoredKey { key, present_revision: present.main(), record: None });
                ControlFlow::Continue(())
            });
            // A limit does not count the deletions in the same transaction as a put.
            if !part.is_empty() {
                return Ok(Some(part));
            }
        }
        for record in self.read_next_records(keys_max, bytes_max)? {
            // The caller reports a record that it cannot decode.
            let key =
                KeyValue::parse(&record).map(|old| record.slice_ref(old.key)).unwrap_or_default();
            let present =
                (!self.is_deleted[self.next_record]).then(|| self.view.meta(&key)).flatten();
            if !size.try_add(
                key.len() + record.len() + present.map_or(0, |meta| meta.location.value_len()),
            ) {
                break;
            }
            self.next_record += 1;
            if !present.map_or(Ok(false), |meta| self.has_value_of(meta.location, &record))? {
                let present_revision = present.map_or(0, |meta| meta.mod_revision);
                part.push(RestoredKey { key, present_revision, record: Some(record) });
            }
        }
        Ok((size.keys > 0).then_some(part))
    }

    /// Reads the old records that can fit into the next part, but at least one if any remains. Neighbors in a file need
    /// only one system call.
    fn read_next_records(&self, keys_max: usize, bytes_max: u64) -> Result<Vec<Bytes>> {
        let mut size = PartSize { keys: 0, bytes: 0, keys_max, bytes_max };
        let count = (self.next_record..self.old_records.len())
            .take_while(|index| size.try_add(self.old_records.value_len(*index)))
            .count();
        let mut records = Vec::with_capacity(count);
        let copy = |record: &[u8]| records.push(Bytes::copy_from_slice(record));
        self.old_records.read(self.next_record..self.next_record + count, copy)?;
        Ok(records)
    }

    /// Reads the record at `present`, and returns true if its value equals that of the encoded record `old`.
    fn has_value_of(&self, present: Location, old: &[u8]) -> Result<bool> {
        let present = match self.view.gather(&[present]) {
            Ok(records) => records,
            // Another client has changed the key after the view was created, and a compaction has removed this record.
            // Treat the values as different: the caller's comparison of the key's revision will then fail.
            Err(Error::Compacted) => return Ok(false),
            Err(error) => return Err(error),
        };
        let value = |record| KeyValue::parse(record).map(|record| record.value);
        Ok(present.first().is_some_and(|present| value(present) == value(old)))
    }
}
