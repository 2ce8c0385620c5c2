//! [`Store`], which appends records to segments. The apply stage owns it.
//!
//! A commit turns the changes since the previous commit into a frame, which also contains the commit's raft index. Only
//! a very large commit has several frames. After a crash, a frame is either complete or absent. No function here
//! accesses the disk: frames stay in memory (the overlay), where readers see them, until the
//! [`Flusher`](crate::Flusher) has written them. `Store` assigns the segment and the offset of each record itself, so
//! `put` can return the record's location before the record is written.
//!
//! A segment ends when it has reached [`Options::segment_bytes`](crate::Options::segment_bytes), or earlier if
//! [`Store::end_segment`] finds that enough of its records are unused, so that the [`Compactor`](crate::Compactor) can
//! remove them. The first frame of the next segment is a checkpoint, a copy of the *small buckets*, which are all
//! buckets except the one with the revisions. A segment with a large checkpoint is longer ([`full_bytes`]).
//!
//! A commit has no maximum size, because a single request can delete all keys. If it is larger than
//! [`Options::commit_part_bytes`](crate::Options::commit_part_bytes), it continues in the next segment. Its frames
//! before the last one are called *parts*. They have the raft position of the previous commit, because only the last
//! frame completes the commit. If the last frame is missing at the next start, [`crate::open()`] removes the parts. It
//! also removes the segments that start within the commit, because their checkpoints can contain uncommitted changes.

use crate::frame::{self, FrameBuilder, FrameKind, RaftPosition, location, usize_of};
use crate::record::{self, Kind};
use crate::segment;
use crate::shared::{Shared, UnwrittenFrame};
use crate::{Bucket, Buckets, Location, Options, Revision, RevisionKey};
use std::sync::Arc;

/// The message of `expect` when a record in memory is decoded, which cannot fail.
pub(crate) const ENCODED_HERE: &str = "a record that this process encoded is valid";

/// The appending side of the store.
#[derive(Debug)]
pub struct Store {
    shared: Arc<Shared>,
    /// [`Options::segment_bytes`](crate::Options::segment_bytes).
    segment_bytes: u32,
    /// [`Options::commit_part_bytes`](crate::Options::commit_part_bytes).
    commit_part_bytes: usize,
    /// Size in bytes at which the current segment is full: `segment_bytes`, or more after a large checkpoint. For the
    /// segment that is continued after a restart, it is always `segment_bytes`.
    full_bytes: u32,
    /// Number of the current segment.
    segment: u32,
    /// Offset of the current frame in the segment, or 0 if the segment has no frames yet.
    offset: u32,
    /// True if the segment has ended before it was full, so that the next frame starts a new one.
    ended: bool,
    /// The raft index of the last checkpoint.
    checkpoint_index: u64,
    /// The changes since the last commit, or since the last part of a very large commit.
    frame: FrameBuilder,
    /// The small buckets, including uncommitted changes.
    buckets: Buckets,
    /// The raft index and term of the last commit.
    position: RaftPosition,
    last_revision: Revision,
}

/// The state from which a store continues after [`crate::open()`].
#[derive(Debug)]
pub(crate) struct Resume {
    pub segment: u32,
    /// Offset of the next frame, or 0 if the segment has no frames yet.
    pub offset: u32,
    pub checkpoint_index: u64,
    pub buckets: Buckets,
    pub position: RaftPosition,
    pub last_revision: Revision,
}

impl Store {
    pub(crate) fn new(shared: Arc<Shared>, options: Options, resume: Resume) -> Self {
        let segment_bytes = options.segment_bytes;
        shared.set_bucket_bytes(&resume.buckets);
        Self {
            shared,
            segment_bytes,
            commit_part_bytes: usize_of(u64::from(options.commit_part_bytes)),
            full_bytes: segment_bytes,
            segment: resume.segment,
            offset: resume.offset,
            ended: false,
            checkpoint_index: resume.checkpoint_index,
            frame: FrameBuilder::new(),
            buckets: resume.buckets,
            position: resume.position,
            last_revision: resume.last_revision,
        }
    }

    /// Reserves memory for the next records, so that their frame is not copied as it grows.
    pub fn reserve(&mut self, bytes: usize) {
        self.frame.reserve(bytes);
    }

    /// Appends a revision. `value` is the encoded `mvccpb.KeyValue`. For a deletion, it contains only the key.
    ///
    /// # Panics
    /// If the revision is not greater than the previous one.
    pub fn put(&mut self, revision: Revision, tombstone: bool, value: &[u8]) -> Location {
        let last = std::mem::replace(&mut self.last_revision, revision);
        assert!(last < revision, "revision {revision} must be greater than {last}");
        let key = RevisionKey::new(revision, tombstone);
        self.begin_record(key.as_bytes(), value);
        let (at, len) = self.frame.push(Kind::Revision, key.as_bytes(), value);
        location(self.segment, u64::from(self.offset) + at as u64, len)
    }

    /// Adds the record of a put, as [`Store::put`] does.
    #[inline]
    pub fn put_value(&mut self, revision: Revision, value: &[u8]) -> Location {
        self.put(revision, false, value)
    }

    /// Adds the record of a deletion, as [`Store::put`] does.
    #[inline]
    pub fn put_tombstone(&mut self, revision: Revision, value: &[u8]) -> Location {
        self.put(revision, true, value)
    }

    /// Sets an entry of a small bucket.
    ///
    /// # Panics
    /// If the key is longer than 65,535 bytes. Compat: etcd allows only 32,768 bytes.
    pub fn set(&mut self, bucket: Bucket, key: &[u8], value: &[u8]) {
        self.begin_record(key, value);
        self.frame.push(Kind::Set(bucket), key, value);
        self.buckets.set(bucket, key, value);
        self.shared.set_bucket_bytes(&self.buckets);
    }

    /// Deletes an entry of a small bucket if it exists.
    pub fn delete(&mut self, bucket: Bucket, key: &[u8]) {
        self.begin_record(key, b"");
        self.frame.push(Kind::Delete(bucket), key, b"");
        self.buckets.delete(bucket, key);
        self.shared.set_bucket_bytes(&self.buckets);
    }

    /// Returns the small buckets, including uncommitted changes.
    #[must_use]
    pub fn buckets(&self) -> &Buckets {
        &self.buckets
    }

    /// Returns the value at `location` if it is in the unfinished frame. Returns `None` for committed records and for
    /// those in earlier parts of a very large commit; the caller reads these with a [`Reader`](crate::Reader).
    #[must_use]
    pub fn uncommitted(&self, location: Location) -> Option<&[u8]> {
        if location.segment != self.segment {
            return None;
        }
        let at = usize::try_from(location.offset.checked_sub(self.offset)?).ok()?;
        let bytes = self.frame.bytes_at(at)?;
        Some(record::decode_trusted(bytes).expect(ENCODED_HERE).value)
    }

    /// Finishes the frame and makes it visible to readers. The store now contains the effects of all entries up to
    /// `index`.
    ///
    /// # Panics
    /// If `index` is lower than that of the previous commit.
    pub fn commit(&mut self, index: u64, term: u64) {
        assert!(index >= self.position.index, "index {index} is less than {}", self.position.index);
        self.begin_segment_if_needed();
        self.position = RaftPosition { index, term };
        self.finish_frame(FrameKind::Commit);
    }

    /// Ends the current segment if its unused records have at least `unused_min` bytes and are at least `percent`
    /// percent of it. The `Compactor` can then remove them. Otherwise, they would take up space until the segment is
    /// full, because the `Compactor` only processes segments that have ended. Returns true if the segment ends. The
    /// next commit then starts a new one.
    ///
    /// Call this between a commit and the next change. While there are uncommitted changes, the call has no effect.
    pub fn end_segment(&mut self, unused_min: u64, percent: u64) -> bool {
        let unused = self.shared.unused_in(self.segment);
        let is_enough =
            unused >= unused_min.max(1) && unused * 100 >= u64::from(self.offset) * percent;
        self.ended |= is_enough && self.frame.len() == frame::HEAD_BYTES;
        self.ended
    }

    /// Like [`Store::end_segment`], but ends the segment if it started before the raft index `index`, or if its file
    /// waits for a rewrite because of damage.
    ///
    /// A store opens despite damaged records in sealed segments. Damage in the last segment needs [`crate::rewind()`].
    /// So the caller passes the index before which a replay is impossible.
    pub fn end_segment_before(&mut self, index: u64) -> bool {
        let last = self.shared.read().files().last().cloned();
        let last = last.filter(|file| file.name.last == self.segment || self.offset == 0);
        let is_due = self.checkpoint_index < index.min(self.position.index)
            || last.is_some_and(|file| file.damage.lock().is_rewrite_due);
        self.ended |= is_due && self.frame.len() == frame::HEAD_BYTES;
        self.ended
    }

    /// Returns the raft index of the last commit, up to which applied entries are included in the store.
    #[must_use]
    pub fn consistent_index(&self) -> u64 {
        self.position.index
    }

    /// Returns the term of the entry at the consistent index.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.position.term
    }

    /// Returns the highest revision in the store, even if it is not committed yet.
    #[must_use]
    pub fn last_revision(&self) -> Revision {
        self.last_revision
    }

    /// Prepares the frame for a record: if the record would make the frame too large, finishes the frame as a part of
    /// the current commit. Starts a new segment if necessary.
    fn begin_record(&mut self, key: &[u8], value: &[u8]) {
        let bytes = self.frame.len() + record::HEAD_BYTES + key.len() + value.len();
        if bytes > self.commit_part_bytes && self.frame.records() > 0 {
            self.finish_frame(FrameKind::Part);
            self.ended = true;
        }
        self.begin_segment_if_needed();
    }

    /// Starts a new segment with a checkpoint, if the current segment is full, has ended, or has no frames yet. Does
    /// nothing if the frame already has records, because a frame is in a single segment.
    fn begin_segment_if_needed(&mut self) {
        let is_frame_empty = self.frame.len() == frame::HEAD_BYTES;
        let has_space = self.offset > 0 && self.offset < self.full_bytes && !self.ended;
        if !is_frame_empty || has_space {
            return;
        }
        self.ended = false;
        self.checkpoint_index = self.position.index;
        // A segment without frames (`offset` is 0) keeps its number, and only needs the checkpoint.
        if self.offset > 0 {
            self.segment += 1;
        }
        self.offset = segment::HEAD_BYTES.try_into().expect("a head is small");
        let mut frame = FrameBuilder::new();
        for (bucket, key, value) in self.buckets.iter() {
            frame.push(Kind::Set(bucket), key, value);
        }
        let records = frame.records();
        // The checkpoint is the first frame of its segment, so there are no synced frames before it.
        let synced_bytes = 0;
        let bytes = frame.finish(
            FrameKind::Checkpoint,
            self.segment,
            self.offset,
            synced_bytes,
            self.position,
        );
        self.push(FrameKind::Checkpoint, records, bytes);
        self.full_bytes = full_bytes(self.segment_bytes, self.offset);
    }

    /// Finishes the frame and makes it visible to readers.
    fn finish_frame(&mut self, kind: FrameKind) {
        let records = self.frame.records();
        // The frame records the synced length of its segment. With it, `open` distinguishes damage to synced data from
        // a write that a power failure has interrupted.
        let synced_bytes = self.shared.durable_in(self.segment);
        let bytes = self.frame.finish(kind, self.segment, self.offset, synced_bytes, self.position);
        self.push(kind, records, bytes);
    }

    /// Adds a finished frame with `records` records to the overlay, and advances `offset` past it.
    fn push(&mut self, kind: FrameKind, records: u32, bytes: Vec<u8>) {
        let (segment, offset) = (self.segment, self.offset);
        let len = u32::try_from(bytes.len()).expect("larger commits have several frames");
        self.offset = offset.checked_add(len).expect("segments stay below 4 GiB");
        self.shared.push(UnwrittenFrame {
            segment,
            offset,
            kind,
            position: self.position,
            records,
            bytes,
        });
    }
}

/// Returns the size at which a segment is full if its checkpoint ends at `checkpoint_end`. After a large checkpoint,
/// there is space for commits of three times its size, or of 1 GiB if that is less. Otherwise, a store with millions of
/// leases would write more checkpoints than commits.
fn full_bytes(segment_bytes: u32, checkpoint_end: u32) -> u32 {
    let commit_bytes = checkpoint_end.saturating_mul(3).min(1 << 30);
    segment_bytes.max(checkpoint_end.saturating_add(commit_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::STORE_COMMIT_PART_BYTES;
    use crate::testing::{FIRST_FRAME, FRAME, TestStore};

    #[test]
    fn a_segment_with_a_large_checkpoint_contains_many_commits() {
        let mut store = TestStore::new(Options { segment_bytes: 1000, ..Options::default() });
        // A record of 33 bytes for each lease.
        for id in 0..100_u64 {
            store.opened.store.set(Bucket::Lease, &id.to_be_bytes(), &[7; 13]);
        }
        assert_eq!(store.put(100).segment, 0);
        // The checkpoint of segment 1 contains the leases. Three times its size remains for frames of 100 bytes.
        let checkpoint_end = FIRST_FRAME + 3300;
        let commits = (3 * checkpoint_end).div_ceil(100);
        for number in 0..2 * commits {
            let expected = if number < commits { 1 } else { 2 };
            assert_eq!(store.frame(100).segment, expected, "commit {number}");
        }
    }

    #[test]
    fn the_space_for_commits_grows_with_the_checkpoint_up_to_1_gib() {
        const GIB: u32 = 1 << 30;
        assert_eq!(full_bytes(64 << 20, 16 << 20), 64 << 20);
        assert_eq!(full_bytes(64 << 20, 17 << 20), 68 << 20);
        assert_eq!(full_bytes(64 << 20, 2 * GIB), 3 * GIB);
    }

    #[test]
    fn a_segment_ends_early_if_enough_of_it_is_unused() {
        let end = |unused: usize, unused_min, percent| {
            let mut store = TestStore::new(Options::default());
            // The segment has 1000 bytes in total. The record of revision 1 has `unused` bytes and becomes unused.
            store.put(unused);
            store.frame(1000 - FIRST_FRAME - FRAME - unused);
            store.mark_unused(1);
            store.opened.store.end_segment(unused_min, percent)
        };
        // `unused`, `unused_min` and `percent`.
        let cases = [(500, 500, 50), (500, 501, 50), (500, 500, 51), (499, 1, 50)];
        assert_eq!(
            cases.map(|(unused, min, percent)| end(unused, min, percent)),
            [true, false, false, false]
        );
        let mut store = TestStore::new(Options::default());
        store.put(100);
        assert!(!store.opened.store.end_segment(0, 0), "the segment has no unused records");
    }

    #[test]
    fn the_commits_after_an_ended_segment_share_the_next_one() {
        let mut store = TestStore::new(Options::default());
        let segments = [0; 6].map(|_| {
            let location = store.put(100);
            if location.segment == 0 {
                store.mark_unused(store.opened.store.last_revision().main);
                assert!(store.opened.store.end_segment(1, 1));
            }
            location.segment
        });
        assert_eq!(segments, [0, 1, 1, 1, 1, 1]);
    }

    #[test]
    fn a_commit_continues_in_the_next_segment_when_its_part_is_full() {
        // A value of 71 bytes makes a record of 100 bytes. A frame head of 24 bytes and two such records need 224
        // bytes.
        for (part_bytes, second_segment) in [(224, 0), (223, 1)] {
            let _limit = STORE_COMMIT_PART_BYTES.set(part_bytes);
            let mut store = TestStore::new(Options::default());
            let locations = [0, 1]
                .map(|sub| store.opened.store.put(Revision { main: 1, sub }, false, &[7; 71]));
            let found = locations.map(|location| (location.segment, location.len));
            assert_eq!(found, [(0, 100), (second_segment, 100)], "{part_bytes}");
        }
    }
}
