//! The entries that raft reads. They are in memory, except for those that a leader keeps for a follower during a long transfer of
//! its store, and those that wait for a slow store. These are *spilled* to a temporary file.
//!
//! Invariants:
//! - The spilled entries directly precede those in memory. They are committed, so they never change.
//! - The file is only a cache. If it cannot be read, the leader sends the follower another snapshot. A member that has not
//!   applied the entries, or has no snapshot, exits, and its next start reads them from the log.

use crate::error::Fatal;
use bytes::Bytes;
use prost::Message as _;
use raft::{MemoryStorage, RawNode, Storage, StorageError};
use raftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{File, Fs, OpenMode};

limits::limit! {
    /// Bytes of spilled entries that are written and read at once. Raft waits for each read.
    const SPILLED_CHUNK_BYTES: u64 = 256 << 10, random_min 1;
    /// Bytes of spilled entries after which a step of the driver reads no more, because all requests wait for the step.
    pub(crate) const STEP_READ_BYTES_MAX: usize = 1 << 20, random_min 1;
    /// Free bytes that a disk keeps, in addition to the size of the file with the spilled entries.
    const SPILL_FREE_BYTES_MIN: u64 = 1 << 30, random_min 1;
}

/// Bytes that a tick spills at most for a slow store, because raft waits for the writes.
const TICK_SPILL_BYTES_MAX: u64 = 16 << 20;
/// Each of those chunks becomes one batch for the apply stage.
const BATCH_BYTES: u64 = 512 << 10;

/// Raft's storage. It dereferences to the entries in memory.
#[derive(Debug, Default)]
pub(crate) struct LogStorage {
    memory: MemoryStorage,
    /// The disk and the path for the file. Without them, nothing is spilled.
    place: Option<(Arc<dyn Fs>, PathBuf)>,
    /// The directory of the log, if it has its own disk. Entries that wait for the store go there, because its disk may hang.
    pub log_directory: Option<PathBuf>,
    /// For each follower, whether its last response has shown that it can apply a raise of the revision.
    pub applies_raises: BTreeMap<u64, bool>,
    spilled: Option<Spilled>,
    /// The last snapshot of this member's own store. Its entry may have left the memory before.
    own_snapshot: Option<Snapshot>,
    /// The last index of a chunk that could not be read, and the error.
    read_failure: RefCell<Option<(u64, vfs::Error)>>,
    /// The bytes that were read from the file in this step of the driver.
    step_read_bytes: Cell<usize>,
}

#[derive(Debug)]
struct Spilled {
    /// The file has no name, so the end of the process frees its space.
    file: Box<dyn File>,
    path: PathBuf,
    file_bytes: u64,
    /// The index and the term of the entry before the first chunk.
    start: (u64, u64),
    chunks: VecDeque<Chunk>,
}

/// Consecutive entries of one term.
#[derive(Debug)]
struct Chunk {
    last_index: u64,
    term: u64,
    offset: u64,
    bytes: usize,
    crc: u32,
    has_changes: bool,
}

impl LogStorage {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn allow_spilling(&mut self, fs: Arc<dyn Fs>, path: PathBuf) {
        self.place = Some((fs, path));
    }

    pub(crate) fn start_step(&self) {
        self.step_read_bytes.set(0);
    }

    /// Replaces the whole log with a snapshot, unless the existing one is as new.
    pub(crate) fn apply_snapshot(&mut self, snapshot: Snapshot) -> Result<(), StorageError> {
        self.memory
            .apply_snapshot(snapshot)
            .inspect(|()| (self.spilled, self.own_snapshot) = (None, None))
    }

    /// Records a snapshot of this member's store. Returns false if the existing one is as new.
    pub(crate) fn record_snapshot(&mut self, mut snapshot: Snapshot) -> bool {
        let index = snapshot.index();
        let is_newer = self.snapshot().map_or(0, |last| last.index()) < index;
        if is_newer {
            snapshot.metadata.get_or_insert_default().term =
                Some(self.term(index).expect("the store has applied this entry"));
            self.own_snapshot = Some(snapshot);
        }
        is_newer
    }

    pub(crate) fn check_readable_after(&self, applied: u64) -> Result<(), Fatal> {
        match self.read_failure.take() {
            Some((last, source))
                if last > applied || self.snapshot().is_ok_and(|snapshot| snapshot.is_empty()) =>
            {
                Err(Fatal::Disk { path: source.path.clone(), source })
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn spilled_bytes_after(&self, index: u64) -> u64 {
        self.spilled_chunk(index + 1)
            .map_or(0, |(spilled, chunk)| spilled.file_bytes - chunk.offset)
    }

    /// Moves some of the durable committed entries up to `index` to the file.
    pub(crate) fn spill_committed(&mut self, index: u64) {
        if let (Ok(first), Ok(last)) = (self.memory.first_index(), self.memory.last_index())
            && first <= index.min(last)
            && let Ok([.., last]) =
                self.memory.entries(first, index.min(last) + 1, TICK_SPILL_BYTES_MAX).as_deref()
            && let Err(error) = self.spill_to(self.log_directory.clone(), last.index(), BATCH_BYTES)
        {
            // The member then takes no further entries, and has logged its slow store.
            tracing::debug!(error = go::error_text(&error), "cannot keep waiting entries on disk");
        }
    }

    /// Removes the entries up to `index`, except for those in a chunk with later ones.
    pub(crate) fn compact(&mut self, index: u64) {
        if let Some(spilled) = &mut self.spilled {
            while let Some(chunk) = spilled.chunks.pop_front_if(|chunk| chunk.last_index <= index) {
                spilled.start = (chunk.last_index, chunk.term);
            }
        }
        self.spilled.take_if(|spilled| spilled.chunks.is_empty());
        // Fails if the entries have already left the memory.
        let _ = self.memory.compact(index);
    }

    /// Moves the applied entries up to `index` to the file. After an error, unwritten entries stay in memory.
    pub(crate) fn spill(&mut self, index: u64) -> io::Result<()> {
        self.spill_to(None, index, SPILLED_CHUNK_BYTES.get())
    }

    /// `directory` replaces the usual one for a new file.
    fn spill_to(
        &mut self,
        directory: Option<PathBuf>,
        index: u64,
        chunk_bytes: u64,
    ) -> io::Result<()> {
        while let Ok(first) = self.memory.first_index()
            && first <= index
            && self.place.is_some()
        {
            let start = (first - 1, self.memory.term(first - 1).map_err(io::Error::other)?);
            let entries =
                self.memory.entries(first, index + 1, chunk_bytes).map_err(io::Error::other)?;
            let last_index = self.file_with_room(directory.as_deref(), start)?.push(&entries)?;
            self.memory.compact(last_index).map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// `directory` and `start` apply only to a new file.
    fn file_with_room(
        &mut self,
        directory: Option<&Path>,
        start: (u64, u64),
    ) -> io::Result<&mut Spilled> {
        let (fs, usual) = self.place.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        let path = match (&self.spilled, directory.zip(usual.file_name())) {
            (Some(spilled), _) => spilled.path.clone(),
            (None, Some((directory, name))) => directory.join(name),
            (None, None) => usual.clone(),
        };
        let file_bytes = self.spilled.as_ref().map_or(0, |spilled| spilled.file_bytes);
        let free_bytes = path.parent().and_then(|folder| fs.free_bytes(folder));
        if free_bytes.is_some_and(|free| free < file_bytes + SPILL_FREE_BYTES_MIN.get()) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        match &mut self.spilled {
            Some(spilled) => Ok(spilled),
            none => {
                let file = fs.open(&path, OpenMode::Truncate).map_err(io::Error::other)?;
                fs.remove(&path).map_err(io::Error::other)?;
                Ok(none.insert(Spilled { file, path, file_bytes, start, chunks: VecDeque::new() }))
            }
        }
    }

    /// The [`wal::internal::Spill`] of a start. The storage is valid again after [`LogStorage::end_replay`].
    pub(crate) fn spill_replayed(&mut self, entries: &[Entry]) -> bool {
        let previous = entries[0].index() - 1;
        self.truncate_spilled(previous);
        let directory = self.log_directory.clone();
        self.file_with_room(directory.as_deref(), (previous, 0))
            .and_then(|file| file.push(entries))
            .is_ok()
    }

    /// Replaces the entries in memory up to `last`, which can lack their data, with the spilled ones.
    pub(crate) fn end_replay(&mut self, last: u64) {
        self.truncate_spilled(last);
        if let Some(Spilled { start: (index, term), .. }) = &mut self.spilled {
            *term = self.memory.term(*index).expect("the memory has all entries after the store");
        }
        // Fails if no entry lacks its data.
        let _ = self.memory.compact(last);
    }

    fn truncate_spilled(&mut self, last: u64) {
        self.spilled.take_if(|spilled| last <= spilled.start.0);
        if let Some(Spilled { chunks, .. }) = &mut self.spilled {
            chunks.truncate(chunks.partition_point(|chunk| chunk.last_index < last) + 1);
            if let Some(chunk) = chunks.back_mut() {
                chunk.last_index = chunk.last_index.min(last);
            }
        }
    }

    fn spilled_chunk(&self, index: u64) -> Option<(&Spilled, &Chunk)> {
        let spilled = self.spilled.as_ref().filter(|spilled| index > spilled.start.0)?;
        let position = spilled.chunks.partition_point(|chunk| chunk.last_index < index);
        Some((spilled, spilled.chunks.get(position)?))
    }
}

/// Returns the whole log in parts, so that the spilled entries are never in memory together.
pub(crate) fn batches(raw: &RawNode<LogStorage>) -> impl Iterator<Item = Vec<Entry>> {
    std::iter::successors(Some(raw.all_entries()), |batch| {
        Some(raw.entries_from(batch.last()?.index() + 1, u64::MAX))
    })
}

/// Returns the membership changes in the log.
pub(crate) fn changes(raw: &RawNode<LogStorage>) -> Vec<Entry> {
    batches(raw).flatten().filter(|entry| entry.r#type() != EntryType::EntryNormal).collect()
}

impl Spilled {
    /// Writes the entries with the term of the first one as a chunk. Returns its last index.
    fn push(&mut self, entries: &[Entry]) -> io::Result<u64> {
        let (term, mut bytes, mut last_index) = (entries[0].term(), Vec::new(), 0);
        for entry in entries.iter().take_while(|entry| entry.term() == term) {
            entry.encode_length_delimited(&mut bytes)?;
            last_index = entry.index();
        }
        self.file.write_at(&bytes, self.file_bytes).map_err(io::Error::other)?;
        let (offset, crc) = (self.file_bytes, crc32c::crc32c(&bytes));
        let has_changes = entries.iter().any(|entry| entry.r#type() != EntryType::EntryNormal);
        self.chunks.push_back(Chunk {
            last_index,
            term,
            offset,
            bytes: bytes.len(),
            crc,
            has_changes,
        });
        self.file_bytes += bytes.len() as u64;
        Ok(last_index)
    }

    fn read(&self, chunk: &Chunk) -> io::Result<Vec<Entry>> {
        let mut bytes = vec![0; chunk.bytes];
        self.file.read_at(&mut bytes, chunk.offset).map_err(io::Error::other)?;
        if crc32c::crc32c(&bytes) != chunk.crc {
            return Err(io::Error::other("wrong checksum"));
        }
        let (mut rest, mut entries) = (Bytes::from(bytes), Vec::new());
        while !rest.is_empty() {
            entries.push(Entry::decode_length_delimited(&mut rest)?);
        }
        Ok(entries)
    }
}

impl Drop for Spilled {
    fn drop(&mut self) {
        self.file.free();
    }
}

impl Deref for LogStorage {
    type Target = MemoryStorage;

    fn deref(&self) -> &MemoryStorage {
        &self.memory
    }
}

impl DerefMut for LogStorage {
    fn deref_mut(&mut self) -> &mut MemoryStorage {
        &mut self.memory
    }
}

impl Storage for LogStorage {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        self.memory.initial_state()
    }

    /// Spilled entries are returned only up to the end of their chunk.
    fn entries(&self, low: u64, high: u64, size_max: u64) -> Result<Vec<Entry>, StorageError> {
        let Some((spilled, chunk)) = self.spilled_chunk(low) else {
            return self.memory.entries(low, high, size_max);
        };
        self.step_read_bytes.update(|bytes| bytes + chunk.bytes);
        let mut entries = spilled.read(chunk).map_err(|error| {
            // Manual (peers): The leader's disk is nearly full, or fails. The member that receives the store may need it again.
            // Remedy: Free space at the leader, or check its disk.
            tracing::warn!(
                error = go::error_text(&error),
                "cannot keep the log for a slow follower on disk"
            );
            let error = vfs::Error::new(vfs::Operation::Read, &spilled.path, error);
            self.read_failure.replace(Some((chunk.last_index, error)));
            StorageError::Compacted
        })?;
        let mut size = 0;
        entries.retain(|entry| {
            let is_requested = (low..high.min(chunk.last_index + 1)).contains(&entry.index());
            size += if is_requested { entry.encoded_len() as u64 } else { 0 };
            is_requested && (size <= size_max || entry.index() == low)
        });
        Ok(entries)
    }

    fn defers_entries(&self, low: u64) -> bool {
        self.spilled_chunk(low).is_some() && self.step_read_bytes.get() >= STEP_READ_BYTES_MAX.get()
    }

    fn withholds(&self, entry: &Entry, member: u64) -> bool {
        apply::raise_in(entry.data()).is_some_and(|raise| {
            let has_arrived =
                raise.missing.contains(&member) && self.applies_raises.get(&member) == Some(&true);
            !raise.members.contains(&member) && !has_arrived
        })
    }

    fn has_read_failure(&self) -> bool {
        self.read_failure.borrow().is_some()
    }

    fn skip_normal_entries(&self, mut low: u64) -> u64 {
        while let Some((_, chunk)) = self.spilled_chunk(low).filter(|(_, chunk)| !chunk.has_changes)
        {
            low = chunk.last_index + 1;
        }
        low
    }

    #[inline]
    fn term(&self, index: u64) -> Result<u64, StorageError> {
        match &self.spilled {
            None => self.memory.term(index),
            Some(Spilled { start: (start, term), .. }) if *start == index => Ok(*term),
            Some(_) => self
                .spilled_chunk(index)
                .map_or_else(|| self.memory.term(index), |(_, chunk)| Ok(chunk.term)),
        }
    }

    fn last_index(&self) -> Result<u64, StorageError> {
        self.memory.last_index()
    }

    fn first_index(&self) -> Result<u64, StorageError> {
        self.spilled
            .as_ref()
            .map_or_else(|| self.memory.first_index(), |spilled| Ok(spilled.start.0 + 1))
    }

    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        let snapshot = self.own_snapshot.clone().map_or_else(|| self.memory.snapshot(), Ok)?;
        // Entries can be spilled, and become unreadable, before the first snapshot.
        if snapshot.is_empty() && self.has_read_failure() {
            Err(StorageError::SnapshotTemporarilyUnavailable)
        } else {
            Ok(snapshot)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftpb::SnapshotMetadata;
    use testkit::Rng;
    use vfs::MemFs;

    const LAST: u64 = 60;

    /// Returns a log of several terms, and the same entries in memory.
    fn example(disk: &MemFs, rng: &mut Rng) -> (LogStorage, MemoryStorage) {
        let entry = |index: u64| Entry {
            index: Some(index),
            term: Some(1 + index / 7),
            r#type: None,
            data: Some(vec![rng.below(u8::MAX); rng.below(300)].into()),
        };
        let mut log = LogStorage::new();
        log.append(&(1..=LAST).map(entry).collect::<Vec<_>>());
        log.allow_spilling(Arc::new(disk.clone()), "/spilled".into());
        let model = log.memory.clone();
        (log, model)
    }

    #[test]
    fn spilled_entries_leave_the_memory_and_stay_readable() {
        for seed in 0..100 {
            let (disk, mut rng) = (MemFs::new(), Rng::new(seed));
            let (mut log, model) = example(&disk, &mut rng);
            let _limit = SPILLED_CHUNK_BYTES.set(1 + rng.below(1000));
            let mut compacted = 0;
            for end in (5..LAST).step_by(9) {
                log.spill(end).unwrap();
                assert_eq!(log.entries_bytes(0, end), 0);
                compacted += rng.below(end - compacted + 1);
                log.compact(compacted);
                let first = log.first_index().unwrap();
                assert!(first <= compacted + 1, "seed {seed}");
                assert!(matches!(log.entries(first - 1, first, 0), Err(StorageError::Compacted)));
                for index in first..=LAST {
                    assert_eq!(
                        log.term(index - 1).unwrap(),
                        model.term(index - 1).unwrap(),
                        "seed {seed}"
                    );
                    let (high, size_max) =
                        (index + 1 + rng.below(LAST + 1 - index), rng.below(900));
                    let found = log.entries(index, high, size_max).unwrap();
                    let expected = model.entries(index, high, size_max).unwrap();
                    assert!(!found.is_empty() && expected.starts_with(&found), "seed {seed}");
                }
            }
            assert_eq!(disk.read_dir("/".as_ref()).unwrap(), [""; 0]);
        }
    }

    #[test]
    fn a_replay_can_repeat_entries_and_end_within_a_chunk() {
        let (mut log, model) = example(&MemFs::new(), &mut Rng::new(1));
        for (low, high) in [(8, 14), (14, 21), (10, 14), (14, 21)] {
            assert!(log.spill_replayed(&model.entries(low, high, u64::MAX).unwrap()));
        }
        log.end_replay(17);
        assert_eq!((log.first_index().unwrap(), log.term(7).unwrap()), (8, 2));
        for (low, high) in [(8, 10), (10, 14), (14, 18), (18, 30)] {
            assert_eq!(
                log.entries(low, 30, u64::MAX).unwrap(),
                model.entries(low, high, u64::MAX).unwrap()
            );
        }
    }

    #[test]
    fn membership_changes_are_found_in_each_chunk_and_in_memory() {
        let change_indexes = [2, 25, LAST - 1];
        let entry = |index: u64| Entry {
            index: Some(index),
            term: Some(1),
            r#type: change_indexes.contains(&index).then_some(EntryType::EntryConfChange.into()),
            data: Some(vec![0; 100].into()),
        };
        let mut log = LogStorage::new();
        log.append(&Vec::from_iter((1..=LAST).map(entry)));
        log.allow_spilling(Arc::new(MemFs::new()), "/spilled".into());
        let _limit = SPILLED_CHUNK_BYTES.set(1000);
        log.spill(40).unwrap();
        let raw = RawNode::new(raft::Config { id: 1, ..raft::Config::default() }, log).unwrap();
        assert_eq!(Vec::from_iter(changes(&raw).iter().map(Entry::index)), change_indexes);
    }

    #[test]
    fn a_snapshot_replaces_the_spilled_entries() {
        let (mut log, _) = example(&MemFs::new(), &mut Rng::new(1));
        log.spill(30).unwrap();
        let metadata = Some(SnapshotMetadata { index: Some(90), term: Some(20), conf_state: None });
        log.apply_snapshot(Snapshot { data: None, metadata }).unwrap();
        assert_eq!((log.first_index().unwrap(), log.term(20).is_err()), (91, true));
    }

    #[test]
    fn damaged_entries_count_as_compacted() {
        let (mut log, _) = example(&MemFs::new(), &mut Rng::new(1));
        log.spill(30).unwrap();
        log.spilled.as_ref().unwrap().file.write_at(b"damage", 20).unwrap();
        assert!(matches!(log.entries(1, 5, u64::MAX), Err(StorageError::Compacted)));
    }
}
