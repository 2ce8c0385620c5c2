//! The log of a `Raft` node: a stable part in storage, an unstable end in memory, and the commit and applied indexes.
//!
//! ```text
//!   compacted | stable (storage)        | unstable
//!             ^ first_index             ^ unstable.offset        ^ last_index
//!   applied <= applying <= committed <= last_index
//! ```
//!
//! `applying` is the index of the last entry that raft has passed to the application, and `applied` is that of the last
//! entry that the application has reported as applied. Committed entries never change: an append that would replace one
//! means that the cluster is inconsistent, and causes a panic.

mod unstable;

use crate::storage::{Storage, StorageError};
pub(crate) use unstable::Unstable;

use prost::Message;
use raftpb::{Entry, Snapshot};
use tracing::debug;

/// The id of an entry. If two logs contain an entry with the same id, they are equal up to that entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct EntryId {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl EntryId {
    pub(crate) fn of(entry: &Entry) -> EntryId {
        EntryId { term: entry.term(), index: entry.index() }
    }
}

#[derive(Debug)]
pub(crate) struct RaftLog<S> {
    pub(crate) storage: S,
    pub(crate) unstable: Unstable,
    pub(crate) committed: u64,
    pub(crate) applying: u64,
    pub(crate) applied: u64,
    /// Limit of `applying_size`. A single larger entry can exceed it.
    pub(crate) applying_size_max: u64,
    /// Encoded bytes of the entries that were passed to the application and are not yet applied.
    applying_size: u64,
    /// Whether the size limit is reached, or the next entry would exceed it. The application then receives no further
    /// entries until it has applied some.
    applying_paused: bool,
    /// The value of [`RaftLog::stable_index`] when the unstable snapshot arrived. Unused without such a snapshot.
    stable_before_snapshot: u64,
}

impl<S: Storage> RaftLog<S> {
    pub(crate) fn new(storage: S, applying_size_max: u64) -> Result<RaftLog<S>, StorageError> {
        let before_first = storage.first_index()? - 1;
        let unstable = Unstable::new(storage.last_index()? + 1);
        Ok(RaftLog {
            storage,
            unstable,
            committed: before_first,
            applying: before_first,
            applied: before_first,
            applying_size_max,
            applying_size: 0,
            applying_paused: false,
            stable_before_snapshot: 0,
        })
    }

    pub(crate) fn first_index(&self) -> u64 {
        self.unstable.first_index().unwrap_or_else(|| expect_available(self.storage.first_index()))
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.unstable.last_index().unwrap_or_else(|| expect_available(self.storage.last_index()))
    }

    /// Returns the index up to which the entries in the storage equal those of this log. The storage can have further
    /// entries, which a leader has overwritten in this log. They stay in the storage until the new entries are written.
    pub(crate) fn stable_index(&self) -> u64 {
        if self.unstable.snapshot.is_some() {
            // `unstable.offset` now follows the snapshot, which is not stored yet. So the offset no longer shows where
            // the overwritten entries in the storage start. Use the index from before the snapshot arrived.
            return self.stable_before_snapshot;
        }
        expect_available(self.storage.last_index()).min(self.unstable.offset - 1)
    }

    pub(crate) fn last_entry_id(&self) -> EntryId {
        let index = self.last_index();
        let term = self.term(index).expect("the term of the last entry is always known");
        EntryId { term, index }
    }

    /// Returns the term of the entry at `index`. Returns `None` if `index` is after the end of the log or compacted.
    /// The term of the last compacted entry is still known.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        if let Some(term) = self.unstable.term(index) {
            return Some(term);
        }
        if index + 1 < self.first_index() || index > self.last_index() {
            return None;
        }
        available(self.storage.term(index))
    }

    pub(crate) fn matches(&self, id: EntryId) -> bool {
        self.term(id.index) == Some(id.term)
    }

    /// Returns true if a log that ends with the entry `other` is at least as up-to-date as this one. A node votes only
    /// for a candidate with such a log, so that a leader has all committed entries (raft section 5.4.1).
    pub(crate) fn is_up_to_date(&self, other: EntryId) -> bool {
        let own = self.last_entry_id();
        (other.term, other.index) >= (own.term, own.index)
    }

    /// Appends a leader's entries if the log contains `prev`, the entry before them. Also advances the commit index to
    /// the leader's (`committed`), but not beyond these entries. Returns the last index up to which the log now matches
    /// the leader's, or `None` if `prev` is missing.
    pub(crate) fn maybe_append(
        &mut self,
        prev: EntryId,
        entries: Vec<Entry>,
        committed: u64,
    ) -> Option<u64> {
        if !self.matches(prev) {
            return None;
        }
        let last_new = prev.index + entries.len() as u64;
        // An entry is missing if the log ends before its index, or has another term there.
        let is_missing = |entry: &Entry| !self.matches(EntryId::of(entry));
        if let Some(at) = entries.iter().position(is_missing) {
            let first_missing = entries[at].index();
            assert!(
                first_missing > self.committed,
                "entry {first_missing} conflicts with a committed entry (committed {})",
                self.committed
            );
            self.append(entries.into_iter().skip(at));
        }
        self.commit_to(committed.min(last_new));
        Some(last_new)
    }

    /// Appends contiguous entries. Existing entries from the first new index on are replaced.
    pub(crate) fn append(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let mut entries = entries.into_iter().peekable();
        let Some(first) = entries.peek().map(Entry::index) else { return };
        assert!(
            first > self.committed,
            "entry {first} would replace a committed one (committed {})",
            self.committed
        );
        self.unstable.truncate_and_append(first, entries);
    }

    /// Returns index and term of the last entry up to `index` whose term is at most `term`. Another log with `term` at
    /// `index` can match this log only up to the returned index, because terms never decrease within a log. If the
    /// backward search reaches an index whose term is unknown, for example a compacted one, returns that index with the
    /// term 0.
    pub(crate) fn find_conflict_by_term(&self, index: u64, term: u64) -> (u64, u64) {
        for index in (1..=index).rev() {
            match self.term(index) {
                None => return (index, 0),
                Some(ours) if ours <= term => return (index, ours),
                Some(_) => {}
            }
        }
        (0, 0)
    }

    pub(crate) fn commit_to(&mut self, index: u64) {
        if index <= self.committed {
            return;
        }
        assert!(
            index <= self.last_index(),
            "commit index {index} is beyond the last entry {}: \
             was the raft log corrupted, truncated, or lost?",
            self.last_index()
        );
        self.committed = index;
    }

    /// Advances the commit index to `at`, if the log contains that entry, and returns true if the index has increased.
    /// The leader passes its own term in `at`, because it must not commit entries of earlier terms by counting their
    /// copies (raft section 5.4.2).
    pub(crate) fn maybe_commit(&mut self, at: EntryId) -> bool {
        let advances = at.term != 0 && at.index > self.committed && self.matches(at);
        if advances {
            self.commit_to(at.index);
        }
        advances
    }

    /// Returns the next committed entries to apply, within the size limit. If `allow_unstable` is false, returns only
    /// entries that are durable on this node.
    pub(crate) fn next_committed_entries(&self, allow_unstable: bool) -> Vec<Entry> {
        if !self.has_next_committed_entries(allow_unstable) {
            return Vec::new();
        }
        let high = self.appliable_index_max(allow_unstable) + 1;
        let size_max = self.applying_size_max - self.applying_size;
        self.unapplied(self.applying + 1, high, size_max)
    }

    /// Returns no entries if the storage cannot read them.
    fn unapplied(&self, low: u64, high: u64, size_max: u64) -> Vec<Entry> {
        self.slice(low, high, size_max)
            .or_else(|| self.storage.has_read_failure().then(Vec::new))
            .expect("entries that are not applied are not compacted")
    }

    pub(crate) fn has_next_committed_entries(&self, allow_unstable: bool) -> bool {
        // An unstable snapshot must be applied before any entry after it.
        !self.applying_paused
            && self.unstable.snapshot.is_none()
            && self.applying < self.appliable_index_max(allow_unstable)
            && !self.storage.has_read_failure()
    }

    fn appliable_index_max(&self, allow_unstable: bool) -> u64 {
        let limit = if allow_unstable { u64::MAX } else { self.unstable.offset - 1 };
        self.committed.min(limit)
    }

    /// Records that the entries up to `index`, with a total of `size` encoded bytes, were returned for applying.
    pub(crate) fn accept_applying(&mut self, index: u64, size: u64, allow_unstable: bool) {
        assert!(
            index <= self.committed,
            "cannot apply {index}: commit index is {}",
            self.committed
        );
        self.applying = index;
        self.applying_size += size;
        // If more entries could be applied, the size limit has cut them off. Pause in that case too: `slice` always
        // returns at least one entry, so the next `next_committed_entries` would exceed the limit.
        self.applying_paused = self.applying_size >= self.applying_size_max
            || index < self.appliable_index_max(allow_unstable);
    }

    /// Records that the entries up to `index` are applied. `size` is the encoded size of those that were applied since
    /// the last call.
    pub(crate) fn applied_to(&mut self, index: u64, size: u64) {
        assert!(
            self.applied <= index && index <= self.committed,
            "applied {index} is out of range [{}, {}]",
            self.applied,
            self.committed
        );
        self.applied = index;
        self.applying = self.applying.max(index);
        self.applying_size = self.applying_size.saturating_sub(size);
        self.applying_paused = self.applying_size >= self.applying_size_max;
    }

    /// Replaces the whole log with a received snapshot, which is committed but not yet durable.
    pub(crate) fn restore(&mut self, snapshot: Snapshot) {
        debug!(
            index = snapshot.index(),
            term = snapshot.term(),
            "restoring the log from a snapshot"
        );
        self.committed = snapshot.index();
        self.stable_before_snapshot = self.stable_index();
        self.unstable.restore(snapshot);
    }

    /// Returns the entries from `index` to the end of the log, up to `size_max` encoded bytes but at least one entry.
    /// Returns no entries if `index` is after the end of the log, and `None` if it is compacted.
    pub(crate) fn entries(&self, index: u64, size_max: u64) -> Option<Vec<Entry>> {
        let last = self.last_index();
        if index > last { Some(Vec::new()) } else { self.slice(index, last + 1, size_max) }
    }

    /// Returns the entries in `[low, high)`, up to `size_max` encoded bytes but at least one entry. `None` if `low` is
    /// compacted.
    pub(crate) fn slice(&self, low: u64, high: u64, size_max: u64) -> Option<Vec<Entry>> {
        assert!(
            low <= high && high <= self.last_index() + 1,
            "log entries [{low}, {high}) out of bounds, last is {}",
            self.last_index()
        );
        if low < self.first_index() {
            return None;
        }
        let offset = self.unstable.offset;
        if low >= offset {
            return Some(limit_size(self.unstable.range(low, high), size_max));
        }
        let stable_end = high.min(offset);
        let mut entries = available(self.storage.entries(low, stable_end, size_max))?;
        // If the storage returned fewer entries than requested, the size limit is reached.
        if high <= offset || (entries.len() as u64) < stable_end - low {
            return Some(entries);
        }
        let mut size = encoded_size(&entries);
        for entry in self.unstable.range(offset, high) {
            size += entry.encoded_len() as u64;
            if size > size_max {
                break;
            }
            entries.push(entry.clone());
        }
        Some(entries)
    }

    /// Returns true if any committed entry that is not yet applied matches `predicate`, which must reject normal entries.
    ///
    /// # Panics
    /// If such an entry is compacted, which is the case while a received snapshot is not yet applied.
    pub(crate) fn any_unapplied(&self, predicate: impl Fn(&Entry) -> bool) -> bool {
        let mut low = self.storage.skip_normal_entries(self.applied + 1);
        while low <= self.committed {
            let page = self.unapplied(low, self.committed + 1, self.applying_size_max);
            if page.is_empty() || page.iter().any(&predicate) {
                return true;
            }
            low = self.storage.skip_normal_entries(low + page.len() as u64);
        }
        false
    }
}

/// Returns the first entries whose total size is at most `size_max` encoded bytes, but at least one.
pub(crate) fn limit_size<'a>(
    entries: impl Iterator<Item = &'a Entry>,
    size_max: u64,
) -> Vec<Entry> {
    let mut size = 0u64;
    let fits = |entry: &&Entry| {
        let first = size == 0;
        size = size.saturating_add(entry.encoded_len() as u64);
        first || size <= size_max
    };
    entries.take_while(fits).cloned().collect()
}

/// Returns the total encoded size of the entries. The size limits for messages and for entries to apply use this size.
pub(crate) fn encoded_size(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.encoded_len() as u64).sum()
}

/// Returns the total payload size of the entries. `max_uncommitted_entries_size` and `max_inflight_bytes` use this
/// size.
pub(crate) fn payload_size(entries: &[Entry]) -> u64 {
    entries.iter().map(|entry| entry.data().len() as u64).sum()
}

/// Returns the storage's result, or `None` if the entry is not available. Panics if the storage failed, because raft
/// cannot continue without its log.
#[inline]
fn available<T>(result: Result<T, StorageError>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(StorageError::Compacted | StorageError::Unavailable) => None,
        Err(error) => storage_failed(&error),
    }
}

#[cold]
fn storage_failed(error: &StorageError) -> ! {
    panic!("raft cannot continue without its log: {}", go::error_text(error))
}

fn expect_available<T>(result: Result<T, StorageError>) -> T {
    available(result).expect("the first and last index of a storage are always available")
}

#[cfg(test)]
mod tests;
