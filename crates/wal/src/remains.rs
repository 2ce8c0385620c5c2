//! [`Remains`]: the part of a damaged log that is certain, and the new log that replaces the damaged one.
//!
//! A gap can hide entries and hard states. A later entry replaces all entries from its index on, and a later hard state
//! replaces the previous one. So once both have followed, the gap hides only entries before that index.

use crate::Result;
use crate::pieces::{Gap, Piece, read_pieces};
use crate::record::{Encoder, Kind};
use crate::segment::{self, Name, create_locked_file};
use bytes::Bytes;
use raftpb::{Entry, HardState, wal::Snapshot};
use std::path::Path;
use vfs::{Fs, unused_name};

/// The end of a log, after its last loss.
#[derive(Clone, Debug, Default)]
pub struct Remains {
    /// The metadata, if any segment still has it.
    pub metadata: Option<Bytes>,
    /// The last intact hard state.
    pub state: HardState,
    /// The index after which the log has all entries.
    pub start: u64,
    /// The entries after `start`. Applied entries lack their data.
    pub entries: Vec<Entry>,
    /// The last gap that is not taken for an interrupted write.
    pub gap: Option<Gap>,
    /// The last entry whose data was left out.
    without_data_to: u64,
    may_lack_state: bool,
    may_lack_entries: bool,
    /// The highest commit index in all hard states.
    commit: u64,
    /// A snapshot that is not known to be committed yet.
    snapshot: Option<Snapshot>,
}

impl Remains {
    /// Reads the log in `dir`. `applied` is the last entry in the store, if that is intact. The log was synced up to it.
    ///
    /// # Errors
    /// [`crate::Error::Disk`].
    pub fn read(fs: &dyn Fs, dir: &Path, applied: Option<u64>) -> Result<Self> {
        let mut remains = Self { may_lack_entries: true, ..Self::default() };
        let mut has_ended = false;
        read_pieces(fs, dir, &mut |piece| {
            has_ended |= matches!(&piece, Piece::Gap(gap) if remains.ends_at(gap, applied));
            if !has_ended {
                remains.add(piece, applied.unwrap_or_default());
            }
        })?;
        remains.state.commit = Some(remains.commit);
        Ok(remains)
    }

    /// Returns true if no gap can hide the last hard state or the last entries.
    #[must_use]
    pub fn has_end(&self) -> bool {
        !self.may_lack_state && !self.may_lack_entries
    }

    /// Returns the index after which all entries are present with their data.
    #[must_use]
    pub fn data_start(&self) -> u64 {
        self.start.max(self.without_data_to)
    }

    /// Returns the index of the last entry.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.start.saturating_add(self.entries.len() as u64)
    }

    /// Returns the entries that follow the committed entry with this index and term.
    #[must_use]
    pub fn entries_after(&self, index: u64, term: u64) -> &[Entry] {
        let follows = index == self.start || self.term_at(index) == Some(term);
        let count = self.entries.partition_point(|entry| entry.index() <= index);
        if follows { &self.entries[count..] } else { &[] }
    }

    /// Returns the term of an entry, if the log has it.
    #[must_use]
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let at = self.entries.binary_search_by_key(&index, Entry::index).ok()?;
        Some(self.entries[at].term())
    }

    fn ends_at(&self, gap: &Gap, applied: Option<u64>) -> bool {
        let has_applied = applied.is_some_and(|applied| self.last_index() >= applied);
        gap.may_be_torn && self.has_end() && (gap.is_at_end || has_applied)
    }

    fn add(&mut self, piece: Piece, applied: u64) {
        match piece {
            Piece::Metadata(metadata) => self.metadata = Some(metadata),
            Piece::Segment(last_index) if self.may_lack_entries => self.restart_after(last_index),
            Piece::Segment(_) => {}
            Piece::Entry(entry) => self.add_entry(entry, applied),
            // A misdirected write can put older records after newer ones.
            Piece::State(state) if self.is_outdated(&state) => self.may_lack_state = true,
            Piece::State(state) => {
                (self.state, self.may_lack_state) = (state, false);
                self.commit = self.commit.max(state.commit());
            }
            Piece::Snapshot(snapshot) => self.snapshot = Some(snapshot),
            Piece::Gap(gap) => {
                match gap.only_record {
                    Some(Kind::Entry) if !self.may_lack_entries && self.last_index() < applied => {
                        self.restart_after(self.last_index() + 1);
                    }
                    Some(Kind::Entry | Kind::Snapshot) => self.may_lack_entries = true,
                    Some(Kind::State) => self.may_lack_state = true,
                    Some(Kind::Metadata) => {}
                    Some(Kind::Crc) | None => {
                        (self.may_lack_entries, self.may_lack_state) = (true, true)
                    }
                }
                self.gap = Some(gap);
            }
        }
        // If the log lacks the last entry of a snapshot, the snapshot came from a leader and has replaced the log.
        if let Some(snapshot) = self.snapshot.take_if(|snapshot| snapshot.index() <= self.commit)
            && snapshot.index() > self.start
            && (self.term_at(snapshot.index()) != Some(snapshot.term())
                || is_from_restore(&snapshot))
        {
            let later = self.entries_after(snapshot.index(), snapshot.term()).to_vec();
            (self.start, self.entries) = (snapshot.index(), later);
        }
    }

    fn is_outdated(&self, state: &HardState) -> bool {
        let progress = |state: &HardState| (state.term(), state.vote() != 0);
        progress(state) < progress(&self.state)
    }

    fn add_entry(&mut self, mut entry: Entry, applied: u64) {
        let previous = entry.index() - 1;
        let last_term = self.entries.last().map_or(0, Entry::term);
        if self.may_lack_entries && previous < self.last_index() && entry.term() <= last_term {
            // This may be a misdirected copy of an older entry.
            return;
        }
        // An entry of the same term shows that no lost record has replaced its predecessors.
        let is_continued = !self.may_lack_entries || self.term_at(previous) == Some(entry.term());
        if is_continued && (self.start..=self.last_index()).contains(&previous) {
            self.entries.truncate(self.entries.partition_point(|old| old.index() <= previous));
            self.may_lack_entries = false;
        } else {
            self.restart_after(previous);
        }
        if entry.index() <= applied {
            (entry.data, self.without_data_to) = (None, entry.index());
        }
        self.entries.push(entry);
    }

    fn restart_after(&mut self, index: u64) {
        (self.start, self.entries, self.may_lack_entries) = (index, Vec::new(), false);
    }
}

/// Returns true if a snapshot may have data that the entries before it lack. A restore writes its snapshot in term 1,
/// before the first election.
#[must_use]
pub fn is_from_restore(snapshot: &Snapshot) -> bool {
    snapshot.term() == 1
}

/// Replaces the log in `dir` by one that starts at `snapshot`. The old segments get the suffix `.broken`.
///
/// The new segment skips a sequence number. So after a crash in which old segments remain, the log does not open, and
/// [`Remains`] has the new content.
///
/// # Errors
/// [`crate::Error::Disk`].
pub fn replace(
    fs: &dyn Fs,
    dir: &Path,
    metadata: &[u8],
    snapshot: &Snapshot,
    entries: &[Entry],
    state: &HardState,
) -> Result<()> {
    let mut encoder = Encoder::new(0);
    encoder.push_crc();
    encoder.push_metadata(metadata);
    encoder.push_snapshot(snapshot);
    if state.term() > 0 {
        encoder.push_state(&HardState { commit: snapshot.index, ..*state });
        entries.iter().for_each(|entry| encoder.push_entry(entry));
        encoder.push_state(state);
    }
    let (old, temporary) = (segment::list(fs, dir)?, dir.join("0.tmp"));
    let file = create_locked_file(fs, &temporary)?;
    file.write_at(&encoder.buffer, 0)?;
    file.sync_all()?;
    let name = Name { seq: old.last().map_or(0, |last| last.seq + 2), index: snapshot.index() };
    fs.rename(&temporary, &name.path(dir))?;
    rename_to_broken(fs, dir, &old)
}

/// Gives all segments in `dir` the suffix `.broken`. Unlike a new name for `dir`, this works for a mount point.
///
/// # Errors
/// [`crate::Error::Disk`].
pub fn set_aside(fs: &dyn Fs, dir: &Path) -> Result<()> {
    rename_to_broken(fs, dir, &segment::list(fs, dir)?)
}

fn rename_to_broken(fs: &dyn Fs, dir: &Path, names: &[Name]) -> Result<()> {
    for path in names.iter().map(|name| name.path(dir)) {
        fs.rename(&path, &unused_name(fs, &path.with_added_extension("broken"))?)?;
    }
    Ok(())
}
