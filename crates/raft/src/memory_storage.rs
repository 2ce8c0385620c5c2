//! A copy in memory of the stable (durable) part of the raft log. It is for applications that, like Quorate's members,
//! store entries in a write-ahead log which they read only at startup.
//!
//! Invariant: the entries are contiguous, and the first one follows `compacted_index`.

use crate::log::limit_size;
use crate::storage::{Storage, StorageError};
use raftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use std::collections::VecDeque;

/// A [`Storage`] in memory.
#[derive(Debug, Clone, Default)]
pub struct MemoryStorage {
    hard_state: HardState,
    snapshot: Snapshot,
    /// Index and term of the last compacted entry.
    compacted_index: u64,
    compacted_term: u64,
    entries: VecDeque<Entry>,
}

impl MemoryStorage {
    /// Creates an empty log.
    pub fn new() -> MemoryStorage {
        MemoryStorage::default()
    }

    /// Sets the initial hard state.
    pub fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Sets the initial configuration. This overwrites the configuration in the metadata of the stored snapshot, but
    /// keeps the snapshot's index and term.
    ///
    /// It is for an application whose state is newer than the snapshot: `conf_state` is the configuration of that
    /// state. The application must not reapply the changes that `conf_state` already includes.
    pub fn set_conf_state(&mut self, conf_state: ConfState) {
        self.snapshot.metadata.get_or_insert_default().conf_state = Some(conf_state);
    }

    /// Appends entries. Entries that are already compacted are skipped. If an entry's index already exists, that entry
    /// and all later ones are replaced.
    ///
    /// # Panics
    /// If the entries would leave a gap in the log. Raft never requests such an append.
    pub fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first().map(Entry::index) else { return };
        let skip = self.first_entry_index().saturating_sub(first);
        let Some(entries) = usize::try_from(skip).ok().and_then(|skip| entries.get(skip..)) else {
            return;
        };
        let Some(first) = entries.first().map(Entry::index) else { return };
        assert!(
            first <= self.last_entry_index() + 1,
            "entry {first} would leave a gap in the log after entry {}",
            self.last_entry_index()
        );
        self.entries.truncate(self.position(first));
        self.entries.extend(entries.iter().cloned());
    }

    /// Replaces the whole log with a snapshot.
    ///
    /// # Errors
    /// [`StorageError::SnapshotOutOfDate`] if the existing snapshot has the same or a higher index.
    pub fn apply_snapshot(&mut self, snapshot: Snapshot) -> Result<(), StorageError> {
        if self.snapshot.index() >= snapshot.index() {
            return Err(StorageError::SnapshotOutOfDate);
        }
        (self.compacted_index, self.compacted_term) = (snapshot.index(), snapshot.term());
        self.entries.clear();
        self.snapshot = snapshot;
        Ok(())
    }

    /// Creates and returns a snapshot of the state after the entry at `index`. `conf_state` is the configuration at
    /// that index; `None` means that it has not changed since the last snapshot.
    ///
    /// # Errors
    /// [`StorageError::SnapshotOutOfDate`] if the existing snapshot has the same or a higher index.
    ///
    /// # Panics
    /// If `index` is not in the log.
    pub fn create_snapshot(
        &mut self,
        index: u64,
        conf_state: Option<ConfState>,
        data: bytes::Bytes,
    ) -> Result<Snapshot, StorageError> {
        if index <= self.snapshot.index() {
            return Err(StorageError::SnapshotOutOfDate);
        }
        let term = self.term(index).expect("the caller passes an index in the log");
        let previous_conf_state =
            self.snapshot.metadata.take().and_then(|metadata| metadata.conf_state);
        let metadata = SnapshotMetadata {
            conf_state: conf_state.or(previous_conf_state),
            index: Some(index),
            term: Some(term),
        };
        self.snapshot = Snapshot { data: Some(data), metadata: Some(metadata) };
        Ok(self.snapshot.clone())
    }

    /// Removes all entries up to and including `index`. The caller must make sure that they are applied.
    ///
    /// # Errors
    /// [`StorageError::Compacted`] if they are already removed.
    ///
    /// # Panics
    /// If `index` is not in the log.
    pub fn compact(&mut self, index: u64) -> Result<(), StorageError> {
        if index <= self.compacted_index {
            return Err(StorageError::Compacted);
        }
        let term = self.term(index).expect("the caller passes an index in the log");
        self.entries.drain(..self.position(index + 1));
        (self.compacted_index, self.compacted_term) = (index, term);
        Ok(())
    }

    /// Returns the index up to which to compact the log, so that the remaining entries up to the index `last` take at
    /// most `bytes` of memory.
    ///
    /// `last` is the highest index that the caller may compact, such as that of a snapshot; later entries are ignored.
    /// Going backwards from `last`, entries are kept while they fit, and the result is the first index that does not
    /// fit. If all entries fit, the result is the index of the last compacted entry.
    pub fn compact_index_for_bytes(&self, last: u64, bytes: u64) -> u64 {
        let end = self.position(last.max(self.compacted_index) + 1).min(self.entries.len());
        let mut left = bytes;
        let fits = |entry: &&Entry| {
            let rest = left.checked_sub(entry_bytes(entry));
            left = rest.unwrap_or_default();
            rest.is_some()
        };
        let count = self.entries.range(..end).rev().take_while(fits).count();
        self.compacted_index + (end - count) as u64
    }

    /// Returns the memory, in bytes, of the entries with an index in `after + 1..=last`. Indexes that are not in the
    /// log count as 0 bytes.
    pub fn entries_bytes(&self, after: u64, last: u64) -> u64 {
        let from = self.position(after.max(self.compacted_index) + 1).min(self.entries.len());
        let to = self.position(last.max(self.compacted_index) + 1).min(self.entries.len());
        self.entries.range(from..to.max(from)).map(entry_bytes).sum()
    }

    fn first_entry_index(&self) -> u64 {
        self.compacted_index + 1
    }

    fn last_entry_index(&self) -> u64 {
        self.compacted_index + self.entries.len() as u64
    }

    /// Returns the position in `entries` of the entry at `index`, which must not be compacted. The entry need not exist
    /// yet.
    #[inline]
    fn position(&self, index: u64) -> usize {
        usize::try_from(index - self.first_entry_index())
            .expect("the number of items in memory fits")
    }
}

fn entry_bytes(entry: &Entry) -> u64 {
    (size_of::<Entry>() + entry.data().len()) as u64
}

impl Storage for MemoryStorage {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        let metadata = self.snapshot.metadata.clone().unwrap_or_default();
        Ok((self.hard_state, metadata.conf_state.unwrap_or_default()))
    }

    fn entries(&self, low: u64, high: u64, size_max: u64) -> Result<Vec<Entry>, StorageError> {
        if low < self.first_entry_index() {
            return Err(StorageError::Compacted);
        }
        if high > self.last_entry_index() + 1 {
            return Err(StorageError::Unavailable);
        }
        let range = self.entries.range(self.position(low)..self.position(high));
        Ok(limit_size(range, size_max))
    }

    #[inline]
    fn term(&self, index: u64) -> Result<u64, StorageError> {
        if index == self.compacted_index {
            return Ok(self.compacted_term);
        }
        if index < self.compacted_index {
            return Err(StorageError::Compacted);
        }
        self.entries.get(self.position(index)).map(Entry::term).ok_or(StorageError::Unavailable)
    }

    #[inline]
    fn last_index(&self) -> Result<u64, StorageError> {
        Ok(self.last_entry_index())
    }

    #[inline]
    fn first_index(&self) -> Result<u64, StorageError> {
        Ok(self.first_entry_index())
    }

    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        Ok(self.snapshot.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns entries without data, one for each pair of index and term.
    fn entries(ids: &[(u64, u64)]) -> Vec<Entry> {
        let entry =
            |&(index, term)| Entry { index: Some(index), term: Some(term), ..Entry::default() };
        ids.iter().map(entry).collect()
    }

    #[test]
    fn the_compact_index_keeps_the_newest_entries_within_the_byte_limit() {
        let mut storage = storage((4, 1), &[(5, 1), (6, 1), (7, 2), (8, 2)]);
        // Entry 7 takes `one + 1000` bytes, and each other entry takes `one`.
        storage.entries[2].data = Some(vec![0; 1000].into());
        let one = size_of::<Entry>() as u64;
        let compact_index = |last, bytes| storage.compact_index_for_bytes(last, bytes);
        assert_eq!(
            [compact_index(8, 0), compact_index(8, one), compact_index(8, 2 * one)],
            [8, 7, 7]
        );
        assert_eq!([compact_index(8, 2 * one + 1000), compact_index(8, 4 * one + 1000)], [6, 4]);
        assert_eq!(
            [
                compact_index(6, one),
                compact_index(6, u64::MAX),
                compact_index(4, 0),
                compact_index(2, 0)
            ],
            [5, 4, 4, 4]
        );
    }

    /// Returns a log. The pairs are index and term: of the last compacted entry, and of each remaining entry.
    fn storage(compacted: (u64, u64), ids: &[(u64, u64)]) -> MemoryStorage {
        MemoryStorage {
            compacted_index: compacted.0,
            compacted_term: compacted.1,
            entries: entries(ids).into(),
            ..MemoryStorage::default()
        }
    }

    #[test]
    fn append_skips_replaces_and_extends() {
        // `new` is appended, and `want` is the resulting log. Each pair is an index and a term.
        let check = |new: &[(u64, u64)], want: &[(u64, u64)]| {
            let mut storage = storage((3, 3), &[(4, 4), (5, 5)]);
            storage.append(&entries(new));
            assert_eq!(storage.entries, entries(want), "appended {new:?}");
        };
        check(&[(1, 1), (2, 2)], &[(4, 4), (5, 5)]);
        check(&[(2, 2), (3, 3)], &[(4, 4), (5, 5)]);
        check(&[(3, 3), (4, 4), (5, 5)], &[(4, 4), (5, 5)]);
        check(&[(4, 6), (5, 6)], &[(4, 6), (5, 6)]);
        check(&[(4, 4), (5, 5), (6, 5)], &[(4, 4), (5, 5), (6, 5)]);
        check(&[(2, 3), (3, 3), (4, 5)], &[(4, 5)]);
        check(&[(4, 5)], &[(4, 5)]);
        check(&[(6, 5)], &[(4, 4), (5, 5), (6, 5)]);
    }

    #[test]
    fn entries_are_limited_by_size_but_at_least_one_is_returned() {
        let storage = storage((3, 3), &[(4, 4), (5, 5), (6, 6)]);
        // Each entry has 4 encoded bytes.
        let count =
            |size_max| storage.entries(4, 7, size_max).expect("the index is in the log").len();
        assert_eq!([count(0), count(4), count(8), count(11), count(12)], [1, 1, 2, 2, 3]);
        assert!(matches!(storage.entries(3, 4, 0), Err(StorageError::Compacted)));
        assert!(matches!(storage.entries(4, 8, 0), Err(StorageError::Unavailable)));
    }

    #[test]
    fn compaction_keeps_the_term_before_the_first_entry() {
        let mut storage = storage((3, 3), &[(4, 4), (5, 5), (6, 6)]);
        storage.compact(5).expect("the index is in the log");
        assert_eq!(storage.first_index().expect("`MemoryStorage` does not fail"), 6);
        assert_eq!(storage.term(5).expect("the term before the first entry is kept"), 5);
        assert!(matches!(storage.term(4), Err(StorageError::Compacted)));
        assert!(matches!(storage.term(7), Err(StorageError::Unavailable)));
        assert!(matches!(storage.compact(5), Err(StorageError::Compacted)));
    }

    #[test]
    fn entries_bytes_counts_only_stored_entries() {
        let mut storage = storage((3, 3), &[(4, 4), (5, 5), (6, 6)]);
        storage.entries[1].data = Some("data".into());
        let one = size_of::<Entry>() as u64;
        let bytes = |after, last| storage.entries_bytes(after, last);
        assert_eq!([bytes(4, 5), bytes(0, 4), bytes(5, 99)], [one + 4, one, one]);
        assert_eq!([bytes(0, 2), bytes(6, 6), bytes(7, 9), bytes(5, 4)], [0; 4]);
    }

    #[test]
    fn a_snapshot_that_is_not_newer_is_rejected() {
        let mut storage = storage((3, 3), &[(4, 4), (5, 5)]);
        let created =
            storage.create_snapshot(4, None, "data".into()).expect("the snapshot is newer");
        assert_eq!((created.index(), created.term()), (4, 4));
        assert!(storage.apply_snapshot(created).is_err());
        assert_eq!(storage.last_index().expect("`MemoryStorage` does not fail"), 5);
    }

    #[test]
    fn a_received_snapshot_replaces_all_entries() {
        let mut storage = storage((3, 3), &[(4, 4), (5, 5), (6, 6)]);
        let metadata = SnapshotMetadata { index: Some(5), term: Some(7), conf_state: None };
        let snapshot = Snapshot { metadata: Some(metadata), data: None };
        storage.apply_snapshot(snapshot).expect("the snapshot is newer");
        assert_eq!(storage.entries, []);
        assert_eq!(
            (
                storage.term(5).expect("the term before the first entry is kept"),
                storage.first_index().expect("`MemoryStorage` does not fail")
            ),
            (7, 6)
        );
        storage.append(&entries(&[(6, 7)]));
        assert_eq!(storage.entries(6, 7, 0).expect("the index is in the log"), entries(&[(6, 7)]));
    }

    #[test]
    fn a_snapshot_keeps_the_configuration_unless_there_is_a_new_one() {
        let mut storage = storage((3, 3), &[(4, 4), (5, 5), (6, 6)]);
        let voters = |id| ConfState { voters: vec![id], ..ConfState::default() };
        storage.set_conf_state(voters(1));
        for (index, new, expected) in [(4, None, 1), (5, Some(voters(2)), 2), (6, None, 2)] {
            storage.create_snapshot(index, new, "data".into()).expect("the snapshot is newer");
            assert_eq!(
                storage.initial_state().expect("`MemoryStorage` does not fail").1,
                voters(expected)
            );
        }
    }
}
