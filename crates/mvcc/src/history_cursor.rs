//! Reads a long history in batches, without a visit of all keys for each batch.
//!
//! The index is ordered by key, so finding the next changes of a range visits all its keys that have changed since. A cursor
//! uses one such visit to plan many batches, and then looks up only the planned keys. A plan has keys and revisions, but no
//! locations, so it stays valid after a compaction, and if a snapshot replaces the store.

use crate::index::KeyRange;
use crate::past_changes::{PastChange, PastChanges};
use crate::read::Read as _;
use crate::{Result, View};
use bytes::Bytes;
use std::collections::VecDeque;

/// The plans of all cursors have about one change for this many visited keys. So their memory is a small part of the index,
/// and the cost of a change does not depend on the length of the history.
const VISITED_KEYS_PER_CHANGE: usize = 8;

/// Up to this number of cursors, each keeps at least one batch as its plan, because its reader may use only a part of it.
const FEW_CURSORS: usize = 64;

/// The size after which a batch gets no further transaction. A transaction is never divided, so a batch can exceed it.
#[derive(Clone, Copy, Debug)]
struct BatchSize {
    changes: usize,
    bytes: u64,
}

impl BatchSize {
    /// Returns the first revision that does not fit, given the revision and the bytes of each change.
    fn next_revision(self, changes: impl Iterator<Item = (i64, u64)>) -> Option<i64> {
        let (mut total_bytes, mut last) = (0, None);
        for (count, (main, bytes)) in changes.enumerate() {
            if (count >= self.changes || total_bytes > self.bytes) && last != Some(main) {
                return Some(main);
            }
            total_bytes += bytes;
            last = Some(main);
        }
        None
    }

    fn truncate(self, mut past: PastChanges) -> PastChanges {
        let sizes = past.changes.iter().map(|change| (change.revision.main, record_bytes(change)));
        if let Some(next) = self.next_revision(sizes) {
            past.changes.retain(|change| change.revision.main < next);
            past.next = Some(next);
        }
        past
    }
}

fn record_bytes(change: &PastChange) -> u64 {
    u64::from(change.location.len) + change.previous.map_or(0, |previous| u64::from(previous.len))
}

#[derive(Debug)]
struct PlannedChange {
    main: i64,
    key: Bytes,
    bytes: u64,
}

/// The progress of one reader. It must always request the same range, and its revisions must not decrease.
#[derive(Debug, Default)]
pub struct HistoryCursor {
    /// In the order of the revisions.
    planned: VecDeque<PlannedChange>,
    /// The revision up to which the plan is complete.
    planned_to: i64,
    /// The number of keys in the last visit.
    visited_keys: usize,
}

impl HistoryCursor {
    /// Returns true if the cursor has planned changes in memory.
    #[must_use]
    pub fn has_plan(&self) -> bool {
        !self.planned.is_empty()
    }

    /// Like [`View::history`], with a `limit` above 0, but a batch can be shorter. `cursors` is the number of cursors that
    /// have or need a plan.
    ///
    /// # Errors
    /// As [`View::history`].
    pub fn read(
        &mut self,
        view: &View,
        range: KeyRange<'_>,
        (from, to): (i64, i64),
        limit: usize,
        cursors: usize,
    ) -> Result<PastChanges> {
        self.read_within(view, range, (from, to), limit, u64::MAX, cursors)
    }

    /// Like [`Self::read`]. A batch also ends with the transaction whose records, including the previous ones, make it exceed
    /// `bytes_max`.
    ///
    /// # Errors
    /// As [`View::history`].
    pub fn read_within(
        &mut self,
        view: &View,
        range: KeyRange<'_>,
        (from, to): (i64, i64),
        limit: usize,
        bytes_max: u64,
        cursors: usize,
    ) -> Result<PastChanges> {
        let size = BatchSize { changes: limit, bytes: bytes_max };
        while self.planned.pop_front_if(|change| change.main < from).is_some() {}
        if self.planned.is_empty() {
            let planned_max = self.visited_keys / VISITED_KEYS_PER_CHANGE / cursors.max(1);
            let past;
            (past, self.visited_keys) =
                view.visit_history(range, from, to, planned_max.max(limit))?;
            if (planned_max <= limit && cursors > FEW_CURSORS) || past.changes.is_empty() {
                self.planned = VecDeque::new();
                return Ok(size.truncate(past));
            }
            self.planned_to = past.next.map_or(to.min(view.revision()), |next| next - 1);
            self.planned = past
                .changes
                .iter()
                .map(|change| PlannedChange {
                    main: change.revision.main,
                    key: change.key.clone(),
                    bytes: record_bytes(change),
                })
                .collect();
            if planned_max <= limit {
                return Ok(size.truncate(past));
            }
        }
        // Only a few large values fit into a batch. Lookups for `limit` changes would cost more than reading these values.
        let sizes = self.planned.iter().map(|change| (change.main, change.bytes));
        let last = size.next_revision(sizes).map_or(self.planned_to, |next| next - 1);
        let batch = self.planned.iter().take_while(|change| change.main <= last);
        let mut keys: Vec<&[u8]> = batch.map(|change| &change.key[..]).collect();
        keys.sort_unstable();
        keys.dedup();
        let changes = view.history_of_keys(&keys, from, last)?;
        Ok(PastChanges { changes, next: (last < to.min(view.revision())).then_some(last + 1) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Error;
    use crate::testing::Member;
    use std::sync::Arc;

    #[test]
    fn a_batch_ends_when_it_exceeds_its_bytes() {
        let mut member = Member::new();
        for number in 0..600 {
            member.put(&format!("key{}", number % 400), &"v".repeat(number * 37 % 1000));
        }
        let (view, range) = (member.mvcc.views().latest(), KeyRange::ALL);
        let (to, bytes_max) = (view.revision(), 3000);
        let bytes = |changes: &[PastChange]| changes.iter().map(record_bytes).sum::<u64>();
        // A plan has several batches of the full `limit`, only one, or none.
        for (limit, cursors) in [(30, 1), (100, 1), (100, FEW_CURSORS + 1)] {
            let (mut cursor, mut next, mut all) = (HistoryCursor::default(), Some(2), Vec::new());
            while let Some(from) = next {
                let past = cursor
                    .read_within(&view, range, (from, to), limit, bytes_max, cursors)
                    .unwrap();
                let (_, before_last) = past.changes.split_last().unwrap();
                assert!(
                    bytes(before_last) <= bytes_max,
                    "{} changes from {from}",
                    past.changes.len()
                );
                let ends_plan = past.next.is_none_or(|next| next == cursor.planned_to + 1);
                assert!(bytes(&past.changes) > bytes_max || ends_plan, "a short batch from {from}");
                next = past.next;
                all.extend(past.changes);
            }
            assert_eq!(all, view.history(range, 2, to, 0).unwrap().changes);
        }
    }

    #[test]
    fn batches_equal_the_whole_history_and_need_few_visits() {
        let opened = backend::open(Arc::new(vfs::MemFs::new()), "/store".as_ref(), <_>::default());
        let backend::Opened { mut store, reader, restored, .. } = opened.unwrap();
        let crate::RestoredMvcc { mut mvcc, views, .. } =
            crate::restore(restored, reader, store.buckets()).unwrap();
        let mut rng = testkit::Rng::new(1);
        for _ in 0..5000 {
            let mut txn = mvcc.begin(&mut store);
            for prefix in &["a", "b", "c"][rng.below(3)..] {
                let key = Bytes::from(format!("{prefix}{}", rng.below(3000)));
                match rng.one_in(5) {
                    true => txn.delete_range(&key, b""),
                    false => txn.put(key, b"value", 0),
                };
            }
            txn.end();
        }
        store.commit(1, 1);
        mvcc.publish();
        let (view, range) = (views.latest(), KeyRange::From(b"b"));
        let to = view.revision() - 10;
        let (mut cursor, mut next, mut changes, mut visits) =
            (HistoryCursor::default(), Some(20), Vec::new(), 0);
        while let Some(from) = next {
            visits += u32::from(cursor.planned.back().is_none_or(|change| change.main < from));
            let past = cursor.read(&view, range, (from, to), 10, 1).unwrap();
            assert!(past.changes.len() <= 11 && cursor.planned.len() <= 6000 / 8);
            // A reader can use only a part of a batch, or nothing.
            next = if rng.one_in(3) { Some(from + rng.below(2)) } else { past.next };
            changes.extend(
                past.changes
                    .into_iter()
                    .filter(|change| change.revision.main < next.unwrap_or(i64::MAX)),
            );
        }
        assert_eq!(changes, view.history(range, 20, to, 0).unwrap().changes);
        assert!(visits < 50, "{visits} visits for {} changes", changes.len());

        let mut cursor = HistoryCursor::default();
        for from in [20, 21] {
            cursor.read(&view, range, (from, to), 10, 1).unwrap();
        }
        mvcc.compact(&mut store, 30).unwrap();
        store.commit(2, 1);
        mvcc.publish();
        assert!(matches!(
            cursor.read(&views.latest(), range, (22, to), 10, 1),
            Err(Error::Compacted)
        ));
    }
}
