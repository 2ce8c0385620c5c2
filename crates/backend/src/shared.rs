//! The state that [`Store`](crate::Store), [`Reader`](crate::Reader), [`Flusher`](crate::Flusher) and
//! [`Compactor`](crate::Compactor) share: the file of each segment, and the frames that are not yet written to a file
//! (the overlay).
//!
//! A single lock protects [`State`]. It is never held during a disk operation. Reads of many records use a copy of the
//! state ([`Shared::snapshot`]). A copy is cheap, because copies share the map of files, and the overlay is short.
//!
//! Invariants:
//! - The frames of the overlay follow those in the files, in order and without gaps.
//! - A frame leaves the overlay in the same critical section in which its file gets its new `frames_end`. So readers
//!   always find it in one of the two.

use crate::frame::{FrameKind, FrameRef, RaftPosition, usize_of};
use crate::segment::{HEAD_BYTES, StoreFile};
use crate::value_cache::ValueCache;
use crate::{DamageListener, Error, Location, Result};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The value of [`Shared::unfinished_commit`] if all commits are complete.
const NO_SEGMENT: u32 = u32::MAX;

#[derive(Debug)]
pub(crate) struct Shared {
    state: RwLock<State>,
    /// The size of the records in a checkpoint of the present small buckets.
    bucket_bytes: AtomicU64,
    /// The segment to which the flusher appends (upper 32 bits), and its synced length in bytes (lower 32 bits).
    durable: AtomicU64,
    /// A large commit can span several segments. Until its last frame is synced, this is the segment in which the
    /// commit starts; otherwise it is [`NO_SEGMENT`]. After a crash, the store continues from this segment.
    unfinished_commit: AtomicU32,
    /// The raft index up to which the files are synced.
    synced_index: AtomicU64,
    /// Bytes of the frames in the overlay.
    overlay_bytes: AtomicU64,
    /// Size of the files without their footers. Each write request reads it to check the quota.
    file_bytes: AtomicU64,
    pub value_cache: ValueCache,
    pub listener: OnceLock<Arc<dyn DamageListener>>,
    /// Increases when a damaged record becomes readable, so that the compactor tries its file again.
    pub repair_progress: AtomicU64,
}

#[derive(Clone, Debug)]
pub(crate) struct State {
    /// The file for each segment number that occurs in a [`Location`], once the flusher has created that file. Copies
    /// of the state share this map, because it changes only when a segment starts or a rewrite finishes.
    pub slots: Arc<BTreeMap<u32, Slot>>,
    pub overlay: VecDeque<Arc<UnwrittenFrame>>,
    /// By segment: the size of the records that became unused before the flusher created the segment's file.
    pub early_unused: BTreeMap<u32, u64>,
}

/// The file and the offsets at which the records of one segment number are stored.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    /// The open file. A rewrite can merge several segments into one file, and their slots then share this value.
    pub segment: Arc<StoreFile>,
    /// The offset to which a rewrite has moved each record, or `None` if the records have their original offsets.
    pub moved: Option<Arc<MovedOffsets>>,
}

impl Slot {
    /// Returns the current offset of a record.
    ///
    /// # Errors
    /// [`Error::Compacted`] if a rewrite has removed the record.
    pub(crate) fn offset_of(&self, location: Location) -> Result<u32> {
        match &self.moved {
            None => Ok(location.offset),
            Some(moved) => moved.look_up(location.offset).ok_or_else(|| Error::compacted(location)),
        }
    }
}

/// The offsets of records before and after rewrites. The record from offset `from[i]` is at `to[i]`. Both lists are
/// ascending.
#[derive(Debug, Default)]
pub(crate) struct MovedOffsets {
    pub from: Vec<u32>,
    pub to: Vec<u32>,
}

impl MovedOffsets {
    pub(crate) fn look_up(&self, offset: u32) -> Option<u32> {
        self.from.binary_search(&offset).ok().map(|index| self.to[index])
    }
}

/// A frame that is not yet written to its file.
#[derive(Debug)]
pub(crate) struct UnwrittenFrame {
    pub segment: u32,
    /// The offset in bytes at which the frame will start in the segment's file.
    pub offset: u32,
    pub kind: FrameKind,
    pub position: RaftPosition,
    /// The number of records in the frame.
    pub records: u32,
    pub bytes: Vec<u8>,
}

impl UnwrittenFrame {
    pub(crate) fn frame_ref(&self) -> FrameRef<'_> {
        FrameRef::encoded(&self.bytes, self.kind, self.position, self.offset)
    }
}

/// The current position of a record, in memory or in a file.
#[derive(Debug)]
pub(crate) enum RecordSource {
    /// A frame in the overlay, and the position of the record in its bytes.
    Overlay(Arc<UnwrittenFrame>, usize),
    /// A file, and the offset of the record in it.
    File(Arc<StoreFile>, u32),
}

/// Disk and memory usage of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Number of segment files.
    pub files: u64,
    /// Size of the files in bytes, without their footers.
    pub file_bytes: u64,
    /// Size of the revision records that are still needed in sealed segments, which are those with a footer. These are
    /// the live revisions, and the compacted deletions that a rewrite kept because an older file may still have the
    /// deleted value.
    pub live_bytes: u64,
    /// Size of the frames that are only in memory.
    pub overlay_bytes: u64,
    /// Size of the segments that have no footer yet or contain no revisions, without the records known to be unused.
    pub unsealed_bytes: u64,
}

impl Usage {
    /// Returns the number of bytes that are not known to be unused.
    #[must_use]
    pub fn in_use_bytes(&self) -> u64 {
        self.live_bytes + self.unsealed_bytes + self.overlay_bytes
    }
}

impl Shared {
    /// Creates the state for the files in `slots`, which are synced up to the raft index `index`.
    pub(crate) fn new(slots: BTreeMap<u32, Slot>, index: u64) -> Self {
        let state = State {
            slots: Arc::new(slots),
            overlay: VecDeque::new(),
            early_unused: BTreeMap::new(),
        };
        Self {
            bucket_bytes: AtomicU64::new(0),
            file_bytes: AtomicU64::new(state.file_bytes()),
            state: RwLock::new(state),
            durable: AtomicU64::new(0),
            unfinished_commit: AtomicU32::new(NO_SEGMENT),
            synced_index: AtomicU64::new(index),
            overlay_bytes: AtomicU64::new(0),
            value_cache: ValueCache::default(),
            listener: OnceLock::new(),
            repair_progress: AtomicU64::new(0),
        }
    }

    #[inline]
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().expect("no thread panics while it has the lock")
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().expect("no thread panics while it has the lock")
    }

    /// Makes a frame visible to readers.
    pub(crate) fn push(&self, frame: UnwrittenFrame) {
        self.overlay_bytes.fetch_add(frame.bytes.len() as u64, Ordering::Relaxed);
        self.write().overlay.push_back(Arc::new(frame));
    }

    /// Returns the next frames to write: those at the start of the overlay that belong to one segment and have a raft
    /// index of at most `index_max`. No further frame is added once their total size has reached `bytes_max`.
    pub(crate) fn writable(&self, index_max: u64, bytes_max: usize) -> Vec<Arc<UnwrittenFrame>> {
        let state = self.read();
        let Some(first) = state.overlay.front() else { return Vec::new() };
        let mut bytes = 0;
        let is_writable = |frame: &&Arc<UnwrittenFrame>| {
            let is_writable = frame.segment == first.segment
                && frame.position.index <= index_max
                && bytes < bytes_max;
            bytes += frame.bytes.len();
            is_writable
        };
        state.overlay.iter().take_while(is_writable).cloned().collect()
    }

    /// Removes the first `frames` frames from the overlay, after they were written to `segment`. `end` is the end of
    /// the last written frame in the file.
    pub(crate) fn remove_written_frames(&self, frames: usize, segment: &StoreFile, end: u64) {
        let mut state = self.write();
        segment.set_frames_end(end);
        let bytes: usize = state.overlay.drain(..frames).map(|frame| frame.bytes.len()).sum();
        self.overlay_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
        self.file_bytes.store(state.file_bytes(), Ordering::Relaxed);
    }

    /// Makes readers use the file of `segment` for its records.
    pub(crate) fn add_segment(&self, segment: Arc<StoreFile>) {
        let (number, slot) = (segment.name.first, Slot { segment, moved: None });
        let mut state = self.write();
        slot.segment.add_unused(state.early_unused.remove(&number).unwrap_or_default());
        Arc::make_mut(&mut state.slots).insert(number, slot);
        self.file_bytes.store(state.file_bytes(), Ordering::Relaxed);
    }

    /// Makes readers use these slots for the records of their segments.
    pub(crate) fn replace_slots(&self, slots: impl IntoIterator<Item = (u32, Slot)>) {
        let mut state = self.write();
        let all = Arc::make_mut(&mut state.slots);
        for (number, slot) in slots {
            // Each write visits all slots, so their number must not grow with the age of the process.
            let has_records = slot.moved.as_ref().is_none_or(|moved| !moved.from.is_empty());
            if has_records || number == slot.segment.name.first {
                all.insert(number, slot);
            } else {
                all.remove(&number);
            }
        }
        self.file_bytes.store(state.file_bytes(), Ordering::Relaxed);
    }

    /// Adds the sizes of these records to the unused bytes of their files.
    ///
    /// The caller must report every record that becomes unused. A rewrite assumes that a file with 0 unused bytes has
    /// no deleted values ([`StoreFile::cleaned_to`]). If that were wrong, the rewrite of a later file could remove a
    /// deletion while the deleted value is still on disk.
    pub(crate) fn add_unused(&self, locations: impl IntoIterator<Item = Location>) {
        // Returns false if the segment has no file yet.
        let count_in_file = |state: &State, segment: u32, bytes: u64| {
            let slot = state.slots.get(&segment);
            slot.map(|slot| slot.segment.add_unused(bytes)).is_some()
        };
        let mut early = BTreeMap::<u32, u64>::new();
        let state = self.read();
        for Location { segment, len, .. } in locations {
            if !count_in_file(&state, segment, u64::from(len)) {
                *early.entry(segment).or_default() += u64::from(len);
            }
        }
        drop(state);
        if early.is_empty() {
            return;
        }
        let mut state = self.write();
        // A file may have been added since the first lookup.
        early.retain(|segment, bytes| !count_in_file(&state, *segment, *bytes));
        for (segment, bytes) in early {
            *state.early_unused.entry(segment).or_default() += bytes;
        }
    }

    /// Returns the size of the unused records in a segment. If a rewrite has merged the segment with others, the result
    /// covers their whole file.
    pub(crate) fn unused_in(&self, segment: u32) -> u64 {
        let state = self.read();
        match state.slots.get(&segment) {
            Some(slot) => slot.segment.unused_bytes() + self.outdated_bytes(&slot.segment),
            None => state.early_unused.get(&segment).copied().unwrap_or_default(),
        }
    }

    pub(crate) fn set_durable(&self, segment: u32, bytes: u64) {
        let bytes = u32::try_from(bytes).expect("segments are smaller than 4 GiB");
        self.durable.store(u64::from(segment) << 32 | u64::from(bytes), Ordering::Release);
    }

    /// Records that a part of a commit is written to `segment`, and the rest of the commit to later segments.
    pub(crate) fn begin_unfinished_commit(&self, segment: u32) {
        self.unfinished_commit.fetch_min(segment, Ordering::Release);
    }

    /// Records that all written commits are complete and synced.
    pub(crate) fn finish_commits(&self) {
        self.unfinished_commit.store(NO_SEGMENT, Ordering::Release);
    }

    pub(crate) fn overlay_bytes(&self) -> u64 {
        self.overlay_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_synced_index(&self, index: u64) {
        self.synced_index.store(index, Ordering::Release);
    }

    pub(crate) fn synced_index(&self) -> u64 {
        self.synced_index.load(Ordering::Acquire)
    }

    /// Returns the synced length of `segment` in bytes, or 0 if it is not the segment to which the flusher appends.
    pub(crate) fn durable_in(&self, segment: u32) -> u32 {
        let packed = self.durable.load(Ordering::Acquire);
        let bytes = u32::try_from(packed & u64::from(u32::MAX)).expect("the mask leaves 32 bits");
        if packed >> 32 == u64::from(segment) { bytes } else { 0 }
    }

    /// Returns the last segment whose checkpoint is certain to survive a crash. A checkpoint is a copy of all data
    /// except the revisions, such as leases and users. Earlier segments are not needed to restore that data.
    ///
    /// The result is never after the segment in which an unfinished commit starts, because the next start after a crash
    /// would remove the later segments.
    pub(crate) fn last_checkpoint_segment(&self) -> u32 {
        let packed = self.durable.load(Ordering::Acquire);
        // The first frame of a segment is its checkpoint. While only the head is synced, the checkpoint of the previous
        // segment is the last synced one.
        let has_frames = packed & u64::from(u32::MAX) > HEAD_BYTES as u64;
        let segment = u32::try_from(packed >> 32).expect("the shift leaves 32 bits");
        let checkpointed = if has_frames { segment } else { segment.saturating_sub(1) };
        checkpointed.min(self.unfinished_commit.load(Ordering::Acquire))
    }

    pub(crate) fn find(&self, location: Location) -> Result<RecordSource> {
        self.read().find(location)
    }

    /// Returns a copy of the state, for many lookups.
    pub(crate) fn snapshot(&self) -> State {
        self.read().clone()
    }

    /// Returns the value of [`Usage::file_bytes`] from a counter. This is cheaper than [`Shared::usage`], which visits
    /// all files.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_bucket_bytes(&self, buckets: &crate::Buckets) {
        self.bucket_bytes
            .store(buckets.bytes_with_heads(crate::record::HEAD_BYTES), Ordering::Relaxed);
    }

    /// Returns the bytes that a rewrite frees without a compaction: revoked leases, earlier states of users, and the heads of
    /// commits. Less than a page counts as nothing, because a new segment has heads too.
    pub(crate) fn outdated_bytes(&self, file: &StoreFile) -> u64 {
        file.bytes_beside_revisions()
            .saturating_sub(self.bucket_bytes.load(Ordering::Relaxed) + 4096)
    }

    pub(crate) fn usage(&self) -> Usage {
        let state = self.snapshot();
        let mut usage = Usage { overlay_bytes: self.overlay_bytes(), ..Usage::default() };
        for segment in state.files() {
            usage.files += 1;
            usage.file_bytes += segment.frames_end();
            usage.live_bytes += segment.live_bytes();
            if !segment.has_sealed_revisions() {
                usage.unsealed_bytes += segment
                    .frames_end()
                    .saturating_sub(segment.unused_bytes() + self.outdated_bytes(segment));
            }
        }
        usage
    }
}

impl State {
    /// Returns each file once, in the order of the records. A file with several segments can have several slots.
    pub(crate) fn files(&self) -> impl Iterator<Item = &Arc<StoreFile>> {
        let firsts = self.slots.iter().filter(|(number, slot)| **number == slot.segment.name.first);
        firsts.map(|(_, slot)| &slot.segment)
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.files().map(|segment| segment.frames_end()).sum()
    }

    pub(crate) fn find(&self, location: Location) -> Result<RecordSource> {
        if let Some((frame, from)) = self.find_unwritten(location) {
            return Ok(RecordSource::Overlay(frame, from));
        }
        let slot = self.slots.get(&location.segment);
        let slot = slot.ok_or_else(|| Error::compacted(location))?;
        Ok(RecordSource::File(Arc::clone(&slot.segment), slot.offset_of(location)?))
    }

    /// Returns the frame in the overlay that contains a record, and the position of the record in it.
    pub(crate) fn find_unwritten(
        &self,
        location: Location,
    ) -> Option<(Arc<UnwrittenFrame>, usize)> {
        let at = (location.segment, location.offset);
        // The overlay continues the files without gaps, so it has the record unless the record precedes its first
        // frame.
        self.overlay.front().filter(|first| (first.segment, first.offset) <= at)?;
        let after = self.overlay.partition_point(|frame| (frame.segment, frame.offset) <= at);
        let frame = &self.overlay[after - 1];
        Some((Arc::clone(frame), usize_of(u64::from(location.offset - frame.offset))))
    }
}
