//! The entries at the end of a `RaftLog` that are not known to be durable, and possibly a received snapshot.
//!
//! Raft does not write to the disk itself. It returns new entries to its caller, which writes them. These entries are
//! *returned for writing*, and become *stable* when the caller reports that they are durable.
//!
//! ```text
//!   stable | returned for writing (in progress) | not yet returned for writing
//!          ^ offset                             ^ offset_in_progress
//! ```
//!
//! Invariants: entries are contiguous from `offset`; `offset <= offset_in_progress <= offset + entries.len()`; the
//! index of `snapshot` is `offset - 1`, or lower once entries after the snapshot are durable.

use super::EntryId;
use raftpb::{Entry, Snapshot};
use std::collections::VecDeque;
use tracing::debug;

/// Entries, and possibly a snapshot, that raft keeps in memory until they are durable.
#[derive(Debug, Clone)]
pub(crate) struct Unstable {
    /// A received snapshot. The log continues after it.
    pub(crate) snapshot: Option<Snapshot>,
    entries: VecDeque<Entry>,
    /// The index of the first unstable entry.
    pub(crate) offset: u64,
    /// The index of the first entry that was not yet returned for writing.
    pub(crate) offset_in_progress: u64,
    /// Whether the snapshot was returned for writing.
    pub(crate) snapshot_in_progress: bool,
}

impl Unstable {
    /// Creates an empty instance for a stable log that ends before `offset`.
    pub(crate) fn new(offset: u64) -> Unstable {
        Unstable {
            snapshot: None,
            entries: VecDeque::new(),
            offset,
            offset_in_progress: offset,
            snapshot_in_progress: false,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the first index of the log if there is an unstable snapshot.
    pub(crate) fn first_index(&self) -> Option<u64> {
        self.snapshot.as_ref().map(|snapshot| snapshot.index() + 1)
    }

    /// Returns the last index of the log if there is an unstable entry or snapshot.
    #[inline]
    pub(crate) fn last_index(&self) -> Option<u64> {
        if self.entries.is_empty() {
            return self.snapshot.as_ref().map(Snapshot::index);
        }
        Some(self.end() - 1)
    }

    /// Returns the term at `index` if it is the index of an unstable entry or of the unstable snapshot.
    #[inline]
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        if index < self.offset {
            let snapshot = self.snapshot.as_ref()?;
            return (snapshot.index() == index).then(|| snapshot.term());
        }
        let position = usize::try_from(index - self.offset).ok()?;
        self.entries.get(position).map(Entry::term)
    }

    /// Returns the entries to write next.
    pub(crate) fn next_entries(&self) -> Vec<Entry> {
        self.range(self.offset_in_progress, self.end()).cloned().collect()
    }

    pub(crate) fn has_next_entries(&self) -> bool {
        self.offset_in_progress < self.end()
    }

    /// Returns the snapshot to write next.
    pub(crate) fn next_snapshot(&self) -> Option<&Snapshot> {
        self.snapshot.as_ref().filter(|_| !self.snapshot_in_progress)
    }

    /// Records that all entries and the snapshot were returned for writing.
    pub(crate) fn accept_in_progress(&mut self) {
        self.offset_in_progress = self.end();
        self.snapshot_in_progress = self.snapshot.is_some();
    }

    /// Removes the entries up to and including `id`, which are now durable. Does nothing if no unstable entry has this
    /// index and term. That happens if a snapshot or entries of a later term replaced the entries during the write.
    pub(crate) fn stable_to(&mut self, id: EntryId) {
        if id.index < self.offset || self.term(id.index) != Some(id.term) {
            debug!(index = id.index, term = id.term, "ignored a write: its entries were replaced");
            return;
        }
        let count = usize::try_from(id.index + 1 - self.offset)
            .expect("the number of items in memory fits");
        self.entries.drain(..count);
        self.offset = id.index + 1;
        self.offset_in_progress = self.offset_in_progress.max(self.offset);
        // Releases the memory that a burst of entries needed.
        if self.entries.len() < self.entries.capacity() / 8 {
            self.entries.shrink_to(self.entries.len() * 2);
        }
    }

    /// Removes the snapshot at `index`, which is now durable.
    pub(crate) fn stable_snapshot_to(&mut self, index: u64) {
        if self.snapshot.as_ref().is_some_and(|snapshot| snapshot.index() == index) {
            self.snapshot = None;
            self.snapshot_in_progress = false;
        }
    }

    /// Replaces all entries with a snapshot.
    pub(crate) fn restore(&mut self, snapshot: Snapshot) {
        *self =
            Unstable { snapshot: Some(snapshot.clone()), ..Unstable::new(snapshot.index() + 1) };
    }

    /// Appends contiguous entries, the first of which has the index `from`. Existing entries from `from` on are
    /// replaced.
    pub(crate) fn truncate_and_append(
        &mut self,
        from: u64,
        entries: impl IntoIterator<Item = Entry>,
    ) {
        if from <= self.offset {
            // All unstable entries are replaced, and stable ones too if `from < offset`. Writing restarts at `from`.
            self.entries.clear();
            (self.offset, self.offset_in_progress) = (from, from);
        } else {
            assert!(from <= self.end(), "entry {from} would leave a gap after {}", self.end() - 1);
            let keep =
                usize::try_from(from - self.offset).expect("the number of items in memory fits");
            self.entries.truncate(keep);
            self.offset_in_progress = self.offset_in_progress.min(from);
        }
        self.entries.extend(entries);
    }

    /// Returns the entries in `[low, high)`, which must all be unstable.
    pub(crate) fn range(&self, low: u64, high: u64) -> impl ExactSizeIterator<Item = &Entry> {
        assert!(
            self.offset <= low && low <= high && high <= self.end(),
            "unstable entries [{low}, {high}) out of bounds [{}, {})",
            self.offset,
            self.end()
        );
        let position = |index| {
            usize::try_from(index - self.offset).expect("the number of items in memory fits")
        };
        self.entries.range(position(low)..position(high))
    }

    /// Returns the index after the last unstable entry.
    fn end(&self) -> u64 {
        self.offset + self.entries.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buffer_shrinks_when_most_entries_become_stable() {
        let mut unstable = Unstable::new(1);
        let entry = |index| Entry { index: Some(index), term: Some(1), ..Entry::default() };
        unstable.truncate_and_append(1, (1..=1000).map(entry));
        unstable.stable_to(EntryId { term: 1, index: 990 });
        assert_eq!(unstable.len(), 10);
        assert!(unstable.entries.capacity() < 100);
    }
}
