//! Combines the records of a log into its contents: the last hard state, and the valid entries after a snapshot.
//!
//! The rules are those of etcd's `wal.go: ReadAll`. Entries up to the snapshot are skipped. An entry replaces an
//! earlier one with the same index, and removes all entries after it. Each hard state replaces the previous one. The
//! log must contain a record of the snapshot. Unlike etcd, this code also rejects records that contradict each other,
//! such as entries with decreasing terms.
//!
//! The result differs from etcd's in three cases:
//! - A snapshot cannot be used if a later, committed snapshot has replaced the log. If the file of the later snapshot
//!   is unreadable, etcd starts from the older one, and treats entries as committed that never were.
//! - An entry at or before the snapshot's index is skipped, but still removes all entries that were collected so far.
//! - A snapshot from a leader replaces the whole log, including the entries after its index.
//!
//! In the last two cases, etcd returns replaced entries of an earlier term after the snapshot. The last term of the log
//! is then lower than that of the snapshot, so the member can vote for a leader that lacks committed entries.

use crate::scan::{Record, Scan};
use crate::{Error, Result};
use bytes::Bytes;
use raftpb::{Entry, EntryType, HardState, wal::Snapshot};

/// The contents of a log after a snapshot.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Contents {
    /// The metadata that was passed to [`crate::Wal::create`].
    pub metadata: Bytes,
    /// The last hard state, or all zeros if there is none.
    pub hard_state: HardState,
    /// The entries after the snapshot, with consecutive indexes.
    pub entries: Vec<Entry>,
}

limits::limit! {
    /// Maximum number of bytes of entry data that a starting member keeps in memory, for followers that lack these
    /// entries. Above the limit, the data of the oldest applied entries is dropped, and a follower that needs them
    /// receives a snapshot. Entries that are not applied keep their data, unless the caller takes it over.
    pub(crate) const REPLAYED_BYTES_MAX: u64 = 64 << 20, random_min 1;
    /// Entries with up to this number of bytes keep their data regardless of `REPLAYED_BYTES_MAX`. Entries that set a
    /// member's attributes or the cluster version are smaller, and the import of an etcd directory reads them.
    /// Configuration changes keep their data at any size.
    pub(crate) const REPLAYED_SMALL_BYTES: usize = 4096, random_min 2048;
}

/// Approximate size of the entries for one call of a [`Spill`].
const SPILL_BYTES: usize = 512 << 10;

/// Takes over committed entries of one term, in place of any earlier ones from their index on. Returns false if it cannot.
pub type Spill<'a> = dyn FnMut(&[Entry]) -> bool + 'a;

/// Collects the contents of a log from a [`Scan`].
#[derive(Debug)]
pub(crate) struct Replay {
    /// The snapshot after which the contents begin.
    start: Snapshot,
    contents: Contents,
    /// Whether the log contains a record of `start`.
    found_start: bool,
    /// Term of the entry at the snapshot's index, if the log contains that entry.
    start_entry_term: Option<u64>,
    /// Index and term of later snapshot records.
    later_snapshots: Vec<(u64, u64)>,
    /// True if the log is read with [`Replay::read`], and false with [`Replay::read_without_entries`].
    keeps_entries: bool,
    /// The caller has already applied the entries up to this index.
    applied: u64,
    /// Selects further data that is never dropped.
    pub is_needed: fn(&[u8]) -> bool,
    /// Large entries up to this index may have lost their data to save memory. Small entries keep their data.
    data_missing_to: u64,
    /// Bytes of data in the entries after `data_missing_to`.
    data_bytes: u64,
    /// Index of the last entry or snapshot record. The name of the next segment depends on it.
    /// `read_without_entries` does not update it for entries.
    pub last_index: u64,
}

impl Replay {
    pub(crate) fn new(start: &Snapshot) -> Self {
        let last_index = start.index();
        Self {
            start: start.clone(),
            contents: Contents::default(),
            found_start: false,
            start_entry_term: None,
            later_snapshots: Vec::new(),
            keeps_entries: false,
            applied: 0,
            is_needed: |_| false,
            data_missing_to: last_index,
            data_bytes: 0,
            last_index,
        }
    }

    /// Sets the index up to which the caller has applied all entries. The oldest applied entries then lose their data
    /// while the log is read. Otherwise, a log of large entries would need as much memory as it has bytes.
    pub(crate) fn applied(self, applied: u64) -> Self {
        Self { applied, ..self }
    }

    /// Returns the index up to which entries can have lost their data.
    pub(crate) fn data_missing_to(&self) -> u64 {
        self.data_missing_to
    }

    /// Reads the remaining records of a scan.
    ///
    /// # Errors
    /// Errors of the scan, and corruption that is visible only across records. After an error, [`Replay::finish`]
    /// returns the contents that were read before the error.
    pub(crate) fn read(&mut self, scan: &mut Scan<'_>) -> Result<()> {
        self.read_and_spill(scan, &mut |_| false)
    }

    /// Like [`Replay::read`]. Above `REPLAYED_BYTES_MAX`, unapplied entries go to `spill`, and normal ones lose their data.
    pub(crate) fn read_and_spill(
        &mut self,
        scan: &mut Scan<'_>,
        spill: &mut Spill<'_>,
    ) -> Result<()> {
        self.keeps_entries = true;
        let mut can_spill = true;
        self.read_with(scan, |replay, entry, scan| {
            replay.add_entry(entry, scan)?;
            can_spill = can_spill && replay.spill_oldest(spill);
            Ok(())
        })
    }

    /// Returns false if `spill` has failed.
    fn spill_oldest(&mut self, spill: &mut Spill<'_>) -> bool {
        let commit = self.contents.hard_state.commit();
        while self.data_bytes > REPLAYED_BYTES_MAX.get() && self.data_missing_to < commit {
            let first = self.count_maybe_without_data();
            let entries = &mut self.contents.entries[first..];
            let mut bytes = 0;
            let fits = |entry: &&Entry| {
                let has_room = bytes < SPILL_BYTES;
                bytes += entry.data().len();
                has_room && entry.index() <= commit && entry.term() == entries[0].term()
            };
            let count = entries.iter().take_while(fits).count();
            if !spill(&entries[..count]) {
                return false;
            }
            for entry in &mut entries[..count] {
                self.data_missing_to = entry.index();
                self.data_bytes -= entry.data().len() as u64;
                if entry.r#type() == EntryType::EntryNormal {
                    entry.data = None;
                }
            }
        }
        true
    }

    /// Like [`Replay::read`], but neither keeps entries nor checks their order.
    pub(crate) fn read_without_entries(&mut self, scan: &mut Scan<'_>) -> Result<()> {
        self.read_with(scan, |_, _, _| Ok(()))
    }

    fn read_with(
        &mut self,
        scan: &mut Scan<'_>,
        mut add_entry: impl FnMut(&mut Self, Entry, &Scan<'_>) -> Result<()>,
    ) -> Result<()> {
        while let Some(record) = scan.next_record()? {
            match record {
                Record::Metadata(metadata) => self.contents.metadata = metadata,
                Record::Entry(entry) => add_entry(self, entry, scan)?,
                Record::State(state) => self.contents.hard_state = state,
                Record::Snapshot(snapshot) => self.add_snapshot(&snapshot)?,
            }
        }
        Ok(())
    }

    /// Returns the contents.
    ///
    /// # Errors
    /// [`Error::Superseded`] if a later snapshot has replaced the log, and [`Error::SnapshotNotFound`] if the log has
    /// no record of `start`. Unlike this function, etcd accepts a log without that record if it opens the log for
    /// writing: its `ReadAll` detects the error, but then overwrites the variable that contains it.
    pub(crate) fn finish(self) -> Result<Contents> {
        if !self.found_start {
            let (index, term) = (self.start.index(), self.start.term());
            return Err(Error::SnapshotNotFound { index, term });
        }
        match self.superseded_by() {
            None => Ok(self.contents),
            Some(snapshot) => Err(Error::Superseded { start: self.start.index(), snapshot }),
        }
    }

    /// Returns the index of a later, committed snapshot that replaced the log, if any. If the log lacks the last
    /// entry of a snapshot, that snapshot came from a leader and replaced the log. The entries that the log has before
    /// that index may never have been committed.
    fn superseded_by(&self) -> Option<u64> {
        if !self.keeps_entries {
            return None;
        }
        let term_at = |index: u64| {
            let at = usize::try_from(index - self.start.index() - 1).ok()?;
            self.contents.entries.get(at).map(Entry::term)
        };
        let commit = self.contents.hard_state.commit();
        let mut later_snapshots = self.later_snapshots.iter().filter(|(index, _)| *index <= commit);
        later_snapshots
            .find(|(index, term)| term_at(*index) != Some(*term))
            .map(|(index, _)| *index)
    }

    fn add_entry(&mut self, entry: Entry, scan: &Scan<'_>) -> Result<()> {
        self.last_index = entry.index();
        if entry.index() <= self.start.index() {
            let at_start = entry.index() == self.start.index();
            self.start_entry_term = at_start.then(|| entry.term());
            self.truncate(0);
            return Ok(());
        }
        let entries = &self.contents.entries;
        let next = self.start.index() + 1 + entries.len() as u64;
        if entry.index() > next {
            // After a snapshot from a leader, the log continues with the entry that follows the snapshot.
            if let Some(snapshot) = self.superseded_by() {
                return Err(Error::Superseded { start: self.start.index(), snapshot });
            }
            let found = format!("entry {}", entry.index());
            return Err(scan.corrupt_record(format!("entry {next} or earlier"), found));
        }
        let at = usize::try_from(entry.index() - self.start.index() - 1)
            .expect("no more than the entries in memory");
        if let Some(old) = entries.get(at) {
            let commit = self.contents.hard_state.commit();
            let data_missing = old.index() <= self.data_missing_to && old.data().is_empty();
            check_replacement(old, &entry, commit, data_missing).map_err(|expected| {
                scan.corrupt_record(expected, "a different entry at the same index")
            })?;
        }
        // The terms in a log never decrease. The first entry is not compared with `start`, whose term comes from the
        // caller and not from the log. `add_snapshot` checks that term against the snapshot's record.
        let before = at.checked_sub(1).map_or(0, |at| entries[at].term());
        if entry.term() < before {
            let found = format!("term {}", entry.term());
            return Err(scan.corrupt_record(format!("entry of term {before} or later"), found));
        }
        self.truncate(at);
        self.data_bytes += entry.data().len() as u64;
        self.contents.entries.push(entry);
        self.drop_oldest_data();
        Ok(())
    }

    /// Returns the number of entries up to `data_missing_to`, including the small ones that still have their data.
    fn count_maybe_without_data(&self) -> usize {
        let count = self.data_missing_to - self.start.index();
        usize::try_from(count).expect("no more than the entries in memory")
    }

    /// Keeps the first `len` entries, and updates `data_bytes` and `data_missing_to`.
    fn truncate(&mut self, len: usize) {
        let maybe_without_data = self.count_maybe_without_data();
        let entries = &mut self.contents.entries;
        let removed = entries.get(len.max(maybe_without_data)..).unwrap_or_default();
        self.data_bytes -= removed.iter().map(|entry| entry.data().len() as u64).sum::<u64>();
        entries.truncate(len);
        self.data_missing_to = self.data_missing_to.min(self.start.index() + len as u64);
    }

    /// Advances `data_missing_to` over applied entries and drops their data, until `data_bytes` is within
    /// `REPLAYED_BYTES_MAX`.
    ///
    /// Two kinds of entries keep their data, because the import of an etcd directory rebuilds the members from them:
    /// configuration changes of any size, and normal entries of up to `REPLAYED_SMALL_BYTES`. The second kind includes
    /// the requests that set a member's attributes or the cluster version.
    fn drop_oldest_data(&mut self) {
        let maybe_without_data = self.count_maybe_without_data();
        for oldest in self.contents.entries.iter_mut().skip(maybe_without_data) {
            if self.data_bytes <= REPLAYED_BYTES_MAX.get() || self.data_missing_to >= self.applied {
                return;
            }
            self.data_missing_to = oldest.index();
            self.data_bytes -= oldest.data().len() as u64;
            if oldest.data().len() > REPLAYED_SMALL_BYTES.get()
                && oldest.r#type() == EntryType::EntryNormal
                && !(self.is_needed)(oldest.data())
            {
                oldest.data = None;
            }
        }
    }

    fn add_snapshot(&mut self, snapshot: &Snapshot) -> Result<()> {
        self.last_index = self.last_index.max(snapshot.index());
        if snapshot.index() != self.start.index() {
            if snapshot.index() > self.start.index() {
                self.later_snapshots.push((snapshot.index(), snapshot.term()));
            }
            return Ok(());
        }
        if snapshot.term() != self.start.term() {
            return Err(Error::SnapshotMismatch {
                index: snapshot.index(),
                expected: self.start.term(),
                found: snapshot.term(),
            });
        }
        // A member receives a leader's snapshot only once. So a second record with the same index
        // is for a snapshot that the member created itself, and that did not replace the log.
        // The server now avoids such snapshots, but an older log can contain one.
        let is_repeated = std::mem::replace(&mut self.found_start, true);
        // A member creates a snapshot only of entries in its log. If the log lacks the last entry
        // of this snapshot, the snapshot came from a leader and replaced the log.
        let is_received = self.start_entry_term != Some(snapshot.term()) && !is_repeated;
        if is_received {
            self.truncate(0);
        }
        Ok(())
    }
}

/// Checks that `new` can replace `old`, which has the same index. There are two rules: a committed entry is final, and
/// a term has only one entry for an index. `--force-new-cluster` deliberately breaks the second rule by replacing
/// uncommitted entries with configuration changes of the current term, so these are accepted. If the old entry has lost
/// its data (`data_missing`), the data is not compared. The error names the entry that was expected instead of `new`;
/// the caller puts this text after the word "expected" in its message.
fn check_replacement(
    old: &Entry,
    new: &Entry,
    commit: u64,
    data_missing: bool,
) -> std::result::Result<(), &'static str> {
    let same_data = data_missing || old.data() == new.data();
    let same_content = old.r#type() == new.r#type() && same_data;
    if same_content && old.term() == new.term() {
        return Ok(());
    }
    if new.index() <= commit {
        return Err("the committed entry");
    }
    if old.term() == new.term() && new.r#type() != EntryType::EntryConfChange {
        return Err("the entry already written in this term");
    }
    Ok(())
}
