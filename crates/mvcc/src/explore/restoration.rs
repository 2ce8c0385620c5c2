//! The changes that restore a range of keys as they were at a revision.
//!
//! Invariants:
//! - The changes are computed from a single [`View`]; "present" and "now" refer to that view. Other clients can change
//!   keys while the caller writes the changes. So each change contains the present revision of its key, and the caller
//!   must write the change only if the key still has this revision.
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
    /// The key at which the next part starts, or `None` after the last part.
    next_key: Option<Bytes>,
    range_end: Bytes,
    /// The revision to restore.
    revision: i64,
    /// The records that the changed keys had at `revision`, in the order of the keys. This includes keys whose value
    /// is the same now, although they need no change.
    old_records: Records,
    /// Index in `old_records` of the first record of the next part.
    next_record: usize,
}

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

/// A key that has changed since the revision to restore, as the index describes it. Its values are not compared yet.
struct Difference {
    key: Bytes,
    /// The index item of the key's last put, or `None` if the key does not exist now.
    present: Option<Item>,
    /// Index of the old record in [`Restoration::old_records`], or `None` if the key did not exist at the revision.
    old_record: Option<usize>,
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
    ) -> Result<Restoration> {
        let revision = self.scope().resolve(revision)?;
        let mut old_locations = Vec::new();
        self.visit_changed(KeyRange::new(key, range_end), revision, |_, old, _| {
            old_locations.extend(old.map(Item::location));
            ControlFlow::Continue(())
        });
        // `find` does not read the records, but keeps them readable during compactions.
        let old_records =
            self.reader().find(old_locations).map_err(|error| self.read_error(error.into()))?;
        Ok(Restoration {
            view: self.clone(),
            next_key: Some(key.clone()),
            range_end: range_end.clone(),
            revision,
            old_records,
            next_record: 0,
        })
    }

    /// Returns the first key in the range that was put or deleted after `revision`, if there is one.
    #[must_use]
    pub fn changed_after(&self, range: KeyRange<'_>, revision: i64) -> Option<Bytes> {
        let mut changed = None;
        // `visit` skips the subtrees without a change at `revision + 1` or later, but can still pass unchanged keys.
        let _ = self.scope().index.visit(range, revision + 1, |key, history| {
            if history.newest().main() <= revision {
                return ControlFlow::Continue(());
            }
            changed = Some(Bytes::copy_from_slice(key));
            ControlFlow::Break(())
        });
        changed
    }

    /// Calls `take` for each key that has changed after `revision`, and exists now or existed then. The arguments are
    /// the key, its index item at `revision`, and its present index item. An item is `None` if the key is absent.
    fn visit_changed(
        &self,
        range: KeyRange<'_>,
        revision: i64,
        mut take: impl FnMut(&[u8], Option<&Item>, Option<&Item>) -> ControlFlow<()>,
    ) {
        let scope = self.scope();
        // `visit` skips the subtrees without a change at `revision + 1` or later, but can still pass unchanged keys.
        let _ = scope.index.visit(range, revision + 1, |key, history| {
            let (old, present) = (history.at(revision), history.at(scope.revision));
            match old == present {
                true => ControlFlow::Continue(()),
                false => take(key, old, present),
            }
        });
    }
}

impl Restoration {
    /// Returns the former leases of the keys that existed at the revision to restore and are now deleted. The caller
    /// attaches these keys to their leases again when it writes the changes. Must be called before the first call of
    /// [`Restoration::next_part`].
    ///
    /// # Errors
    /// Errors of the store.
    pub fn leases_of_deleted_keys(&self) -> Result<BTreeSet<i64>> {
        let Some(first) = &self.next_key else { return Ok(BTreeSet::new()) };
        let (mut records_of_deleted, mut next_record) = (Vec::new(), 0);
        let range = KeyRange::new(first, &self.range_end);
        self.view.visit_changed(range, self.revision, |_, old, present| {
            if old.is_some() {
                records_of_deleted.extend(present.is_none().then_some(next_record));
                next_record += 1;
            }
            ControlFlow::Continue(())
        });
        let mut leases = BTreeSet::new();
        for index in records_of_deleted {
            self.old_records.read(index..index + 1, |record| {
                leases.extend(KeyValue::parse(record).map(|record| record.lease));
            })?;
        }
        // 0 means that a key had no lease.
        leases.remove(&0);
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
        let Some(first) = self.next_key.take() else { return Ok(None) };
        let (mut differences, mut bytes): (Vec<Difference>, u64) = (Vec::new(), 0);
        let (mut next_key, mut next_record) = (None, self.next_record);
        let range = KeyRange::new(&first, &self.range_end);
        self.view.visit_changed(range, self.revision, |key, old, present| {
            let record_bytes = |item: &Item| item.location().value_len() as u64;
            let change_bytes = old.map_or(0, record_bytes)
                + present.map_or(0, record_bytes)
                + key.len() as u64
                + CHANGE_BYTES;
            if differences.len() >= keys_max
                || (bytes + change_bytes > bytes_max && !differences.is_empty())
            {
                next_key = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            bytes += change_bytes;
            let old_record = old.map(|_| next_record);
            next_record += usize::from(old.is_some());
            let key = Bytes::copy_from_slice(key);
            differences.push(Difference { key, present: present.copied(), old_record });
            ControlFlow::Continue(())
        });
        (self.next_key, self.next_record) = (next_key, next_record);
        let restored = differences
            .into_iter()
            .filter_map(|difference| self.restored_key(difference).transpose());
        restored.collect::<Result<_>>().map(Some)
    }

    /// Reads the records of a key, and returns the change that restores it, or `None` if its value would not change.
    fn restored_key(&self, difference: Difference) -> Result<Option<RestoredKey>> {
        let mut record = None;
        if let Some(index) = difference.old_record {
            let copy = |old: &[u8]| record = Some(Bytes::copy_from_slice(old));
            self.old_records.read(index..index + 1, copy)?;
        }
        if let (Some(old), Some(present)) = (&record, difference.present)
            && self.has_value_of(present.location(), old)?
        {
            return Ok(None);
        }
        let present_revision = difference.present.map_or(0, |item| item.main());
        Ok(Some(RestoredKey { key: difference.key, present_revision, record }))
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
