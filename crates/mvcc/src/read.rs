//! The trait [`Read`], with the reads that views and transactions have in common.

use crate::index::{Direction, KeyRange};
use crate::range::{self, RangeOutcome, RangeQuery, RangeResult, Scope};
use crate::{Error, Result};
use backend::{KeyValue, Location};
use bytes::Bytes;
use std::ops::ControlFlow;

limits::limit! {
    /// Bytes of records that are read at once for a `Compare` of a transaction. A range can contain the whole store,
    /// which may not fit into memory.
    const COMPARED_RECORDS_BYTES: u64 = 1 << 20, random_min 1;
}

/// The data about a live key that the index contains, so that no record must be read for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meta {
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of its last put.
    pub mod_revision: i64,
    /// Number of times that the key was put since its creation.
    pub version: i64,
    /// Location of the record, for [`Read::gather`].
    pub location: Location,
}

/// A readable state of all keys: a [`crate::View`], or a [`crate::Txn`] with its own changes.
pub trait Read {
    /// Returns the index, the current revision and the compact revision.
    fn scope(&self) -> Scope<'_>;

    /// Returns the records at `locations` in the same order, as encoded `mvccpb.KeyValue` messages.
    ///
    /// # Errors
    /// [`Error::Compacted`] if a compaction has removed a record, and errors of the store.
    fn gather(&self, locations: &[Location]) -> Result<Vec<Bytes>>;

    /// Returns the current revision of this state.
    fn revision(&self) -> i64 {
        self.scope().revision
    }

    /// Returns the compact revision, which is the oldest readable one, or -1 if there was no compaction.
    fn compact_revision(&self) -> i64 {
        self.scope().compact_revision
    }

    /// Returns the result of a range request.
    ///
    /// # Errors
    /// [`Error::Compacted`], [`Error::FutureRev`], and errors of the store.
    fn range(&self, query: &RangeQuery) -> Result<RangeResult> {
        match self.range_within(query, u64::MAX)? {
            RangeOutcome::Complete(result) => Ok(result),
            RangeOutcome::NeedsMemory(_) => {
                unreachable!("the memory is not limited")
            }
        }
    }

    /// Returns the result of a range request if it needs at most `memory_max` bytes of memory.
    ///
    /// # Errors
    /// The same as [`Read::range`].
    fn range_within(&self, query: &RangeQuery, memory_max: u64) -> Result<RangeOutcome> {
        range::range(self.scope(), query, memory_max, |locations| self.gather(locations))
    }

    /// Returns the encoded `mvccpb.KeyValue` of `key` if it is live.
    ///
    /// # Errors
    /// The same as [`Read::gather`].
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let Some(meta) = self.meta(key) else { return Ok(None) };
        Ok(self.gather(&[meta.location])?.pop())
    }

    /// Returns the data in the index about `key` if it is live. This is sufficient to compare revisions.
    fn meta(&self, key: &[u8]) -> Option<Meta> {
        let scope = self.scope();
        let item = scope.index.get(key)?.at(scope.revision)?;
        Some(Meta::of(item))
    }

    /// Returns true if `holds` returns true for all live keys in `range`, or `None` if there are none. Stops at the
    /// first key for which it returns false. The argument of `holds` contains the value and the lease only if
    /// `needs_records` is true; its other fields are from the index.
    ///
    /// # Errors
    /// The same as [`Read::gather`].
    fn all(
        &self,
        range: KeyRange<'_>,
        needs_records: bool,
        holds: impl Fn(&KeyValue<'_>) -> bool,
    ) -> Result<Option<bool>> {
        let scope = self.scope();
        let (mut result, mut locations, mut bytes) = (Ok(None), Vec::new(), 0);
        // Revision 0 includes all keys, regardless of when they last changed.
        let _ =
            scope.index.visit_at(range, (0, scope.revision), Direction::Ascending, |key, item| {
                if needs_records {
                    locations.push(item.location());
                    bytes += u64::from(item.location().len);
                    if bytes < COMPARED_RECORDS_BYTES.get() {
                        return ControlFlow::Continue(());
                    }
                    result = self.all_records(&locations, &holds).map(Some);
                    (locations, bytes) = (Vec::new(), 0);
                } else {
                    result = Ok(Some(holds(&range::key_value(key, item))));
                }
                match result {
                    Ok(Some(true)) => ControlFlow::Continue(()),
                    _ => ControlFlow::Break(()),
                }
            });
        if locations.is_empty() { result } else { self.all_records(&locations, &holds).map(Some) }
    }

    /// Returns true if a live key in `range` was put at `revision` or later. Visits only the parts of the index that have
    /// changed since.
    fn has_put_since(&self, range: KeyRange<'_>, revision: i64) -> bool {
        let scope = self.scope();
        let visit =
            scope.index.visit(range, revision, |_, history| match history.at(scope.revision) {
                Some(item) if item.main() >= revision => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            });
        visit.is_break()
    }

    /// Returns true if `holds` returns true for all of these records.
    ///
    /// # Errors
    /// The same as [`Read::gather`].
    fn all_records(
        &self,
        locations: &[Location],
        holds: impl Fn(&KeyValue<'_>) -> bool,
    ) -> Result<bool> {
        for (record, location) in self.gather(locations)?.iter().zip(locations) {
            let kv = KeyValue::parse(record).ok_or(Error::BadRecord { location: *location })?;
            if !holds(&kv) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the number of live keys in `range`.
    fn count(&self, range: KeyRange<'_>) -> i64 {
        let scope = self.scope();
        scope.index.count(range, scope.revision)
    }
}

impl Meta {
    fn of(item: &crate::index::Item) -> Self {
        Self {
            create_revision: item.create_revision(),
            mod_revision: item.main(),
            version: item.version(),
            location: item.location(),
        }
    }
}

/// Returns the values at `locations` in the same order.
pub(crate) fn gather(reader: &backend::Reader, locations: &[Location]) -> Result<Vec<Bytes>> {
    if let [location] = locations {
        return Ok(vec![reader.value(*location).map_err(Error::from)?]);
    }
    let mut records = vec![Bytes::new(); locations.len()];
    reader.gather(locations, |index, value| records[index] = Bytes::copy_from_slice(value))?;
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::View;
    use crate::testing::Member;
    use std::cell::RefCell;

    /// Records how many records are read at once.
    struct Recorded(View, RefCell<Vec<usize>>);

    impl Read for Recorded {
        fn scope(&self) -> Scope<'_> {
            self.0.scope()
        }

        fn gather(&self, locations: &[Location]) -> Result<Vec<Bytes>> {
            self.1.borrow_mut().push(locations.len());
            self.0.gather(locations)
        }
    }

    /// The range of a compare can contain more than fits into memory.
    #[test]
    fn a_compare_reads_its_range_in_batches_and_stops_at_a_mismatch() {
        let mut member = Member::new();
        ["a", "b", "c", "d", "e"].iter().for_each(|key| member.put(key, "value"));
        let record = member.mvcc.views().latest().meta(b"a").expect("the key exists").location;
        let two_records = 2 * u64::from(record.len);
        let _limit = COMPARED_RECORDS_BYTES.set(two_records);
        let view = Recorded(member.mvcc.views().latest(), RefCell::default());
        let check = |range, needs_records, last: &[u8], expected, reads: &[usize]| {
            let all = view.all(range, needs_records, |kv| {
                assert!(kv.version == 1 && (kv.value == b"value") == needs_records, "{kv:?}");
                kv.key <= last
            });
            assert_eq!(all.expect("the records exist"), expected, "{range:?} up to {last:?}");
            assert_eq!(view.1.take(), reads, "{range:?} up to {last:?}");
        };
        check(KeyRange::ALL, true, b"e", Some(true), &[2, 2, 1]);
        check(KeyRange::ALL, true, b"d", Some(false), &[2, 2, 1]);
        check(KeyRange::ALL, true, b"b", Some(false), &[2, 2]);
        check(KeyRange::Between(b"a", b"e"), true, b"e", Some(true), &[2, 2]);
        check(KeyRange::Between(b"a", b"e"), true, b"a", Some(false), &[2]);
        check(KeyRange::One(b"c"), true, b"c", Some(true), &[1]);
        check(KeyRange::From(b"f"), true, b"f", None, &[]);
        check(KeyRange::ALL, false, b"e", Some(true), &[]);
        check(KeyRange::ALL, false, b"d", Some(false), &[]);
        check(KeyRange::One(b"x"), false, b"x", None, &[]);
        let _limit = COMPARED_RECORDS_BYTES.set(two_records + 1);
        check(KeyRange::ALL, true, b"e", Some(true), &[3, 2]);
    }
}
