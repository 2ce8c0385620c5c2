//! Records that are located once and then read in parts, for responses that clients receive slowly
//! (`mvcc::LocatedRange`).
//!
//! A rewrite copies the live records of old segments to a new file, and deletes the old files. Located records stay
//! readable afterwards, because [`Records`] keeps the old files open. Such a file has no name, but occupies disk space
//! until the [`Records`] are dropped. Writers and rewrites never wait for [`Records`].
//!
//! - Until a record is read, it needs memory only for its location.
//! - A frame (the data of one commit) is in the overlay, which is in memory, until the flusher writes it. A record from
//!   the overlay is read from its file if the frame has been written by then, and from the overlay otherwise. So
//!   [`Records`] need not keep the frame in memory. It keeps a frame only if the frame's segment had no file when the
//!   record was located. This is rare, because the flusher creates the file with the first write.

use crate::frame::usize_of;
use crate::read_group::first_group;
use crate::record::{checked, decode_trusted};
use crate::revision::PUT_KEY_BYTES;
use crate::sectors::read_sectors;
use crate::segment::StoreFile;
use crate::shared::{RecordSource, Shared, State, UnwrittenFrame};
use crate::store::ENCODED_HERE;
use crate::{Error, Location, Result};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Size of a located record in memory before it is read.
pub const LOCATED_RECORD_BYTES: usize = size_of::<Location>();

/// Located records of puts, in the order in which the caller has passed their locations.
#[derive(Debug)]
pub struct Records {
    shared: Arc<Shared>,
    sources: Vec<Source>,
    /// The position of each record in its source. This reuses the type `Location`, but is not a location in the store:
    /// `segment` is an index in `sources`, and `offset` is relative to the start of that source.
    locations: Vec<Location>,
}

/// The file or frame that contains a record.
#[derive(Debug)]
enum Source {
    /// An open file. It can contain several segments after a rewrite.
    File(Arc<StoreFile>),
    Frame(Arc<UnwrittenFrame>),
}

/// Locates the records that the store had at one moment, even after a later compaction.
#[derive(Debug)]
pub struct Locator {
    pub(crate) shared: Arc<Shared>,
    pub(crate) state: State,
}

impl Locator {
    /// See [`Reader::find`](crate::Reader::find).
    ///
    /// # Errors
    /// [`Error::Compacted`] if an earlier compaction has removed a record.
    pub fn find(&self, locations: Vec<Location>) -> Result<Records> {
        Records::find(self, locations)
    }
}

impl Records {
    /// Locates records, each of which must be a put.
    ///
    /// # Errors
    /// [`Error::Compacted`] if a compaction has removed a record, and [`Error::Corrupt`] for known damage.
    fn find(Locator { shared, state }: &Locator, mut locations: Vec<Location>) -> Result<Self> {
        let mut sources = Sources::default();
        for location in &mut locations {
            *location = sources.find(state, *location)?;
        }
        locations.shrink_to_fit();
        let records = Self { shared: Arc::clone(shared), sources: sources.list, locations };
        records.check_known_damage()?;
        Ok(records)
    }

    /// Reads the records that were reported as damaged. Once a response has started, it cannot end with an error text.
    fn check_known_damage(&self) -> Result<()> {
        for (number, source) in (0..).zip(&self.sources) {
            let Source::File(file) = source else { continue };
            let offsets = file.damage.lock().offsets.clone();
            if offsets.is_empty() {
                continue;
            }
            for (index, at) in self.locations.iter().enumerate() {
                if at.segment == number && offsets.contains(&at.offset.into()) {
                    self.read(index..index + 1, |_| {})?;
                }
            }
        }
        Ok(())
    }

    /// Returns the number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        self.locations.len()
    }

    /// Returns true if there are no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.locations.is_empty()
    }

    /// Returns the size of the record's value, which is an encoded `mvccpb.KeyValue`.
    #[must_use]
    pub fn value_len(&self, index: usize) -> usize {
        self.locations[index].value_len()
    }

    /// Reads the records in the range `indexes`, and passes the value of each to `take` in order.
    ///
    /// # Errors
    /// [`Error::Corrupt`] and disk errors. Some values can already have been passed to `take`.
    pub fn read(&self, indexes: Range<usize>, mut take: impl FnMut(&[u8])) -> Result<()> {
        self.prefetch_from(indexes.start);
        let mut scratch = SCRATCH.take();
        let result = self.read_with(&mut scratch, indexes, &mut take);
        if scratch.capacity() > KEPT_SCRATCH_BYTES_MAX.get() {
            scratch = Vec::new();
        }
        SCRATCH.set(scratch);
        result
    }

    /// Requests the next records from the disk at once, if the first one is not cached. Records with consecutive keys
    /// are scattered over the files, so each of them would wait for the disk in turn.
    fn prefetch_from(&self, first: usize) {
        let in_file = |at: &Location| match &self.sources[at.segment as usize] {
            Source::File(segment) => Some((&segment.file, u64::from(at.offset), u64::from(at.len))),
            Source::Frame(_) => None,
        };
        let next = self.locations[first..].iter().take(PREFETCHED_RECORDS_MAX.get());
        let mut next = next.filter_map(in_file).peekable();
        if next.peek().is_some_and(|(file, offset, _)| !file.is_cached(*offset)) {
            let mut bytes = 0;
            while let Some((file, offset, len)) =
                next.next_if(|_| bytes < PREFETCHED_BYTES_MAX.get())
            {
                file.prefetch(offset, len);
                bytes += len;
            }
        }
    }

    fn read_with(
        &self,
        scratch: &mut Vec<u8>,
        indexes: Range<usize>,
        take: &mut impl FnMut(&[u8]),
    ) -> Result<()> {
        let wanted = &self.locations[indexes];
        // Read the records in the order of their locations. Most lists already have this order.
        let mut order: Vec<usize> = (0..wanted.len()).collect();
        let at = |index: &usize| (wanted[*index].segment, wanted[*index].offset);
        if !order.is_sorted_by_key(at) {
            order.sort_unstable_by_key(at);
        }
        // `used` is the filled length of `scratch`. `ranges[i]` is the range of `scratch` that contains `wanted[i]`.
        let (mut used, mut ranges) = (0, vec![0..0; wanted.len()]);
        let mut remaining = &order[..];
        while let Some(first) = remaining.first() {
            let (count, len) = self.next_group(wanted, remaining);
            let from = wanted[*first].offset;
            if scratch.len() < used + len {
                scratch.resize(used + len, 0);
            }
            let read = self.fill(wanted[*first], &mut scratch[used..used + len])?;
            for index in &remaining[..count] {
                // After a short read, the range is cut off, so that the check of the record reports the error.
                let start = usize_of(u64::from(wanted[*index].offset - from)).min(read);
                let end = (start + wanted[*index].len as usize).min(read);
                ranges[*index] = used + start..used + end;
            }
            used += len;
            remaining = &remaining[count..];
        }
        for (index, range) in ranges.into_iter().enumerate() {
            match self.value(wanted[index], &scratch[range]) {
                Ok(value) => take(value),
                Err(error) => take(checked(&self.recover(wanted[index], error)?).value),
            }
        }
        Ok(())
    }

    /// Fills `out` with the bytes from the record `first` on. Returns the number of bytes read, which is lower than the
    /// length of `out` if the source ends earlier. `first` is a position in a source, as in `locations`.
    fn fill(&self, first: Location, out: &mut [u8]) -> Result<usize> {
        let (offset, end) = (first.offset, u64::from(first.offset) + out.len() as u64);
        match &self.sources[first.segment as usize] {
            Source::Frame(frame) => copy(frame, usize_of(u64::from(offset)), out),
            Source::File(segment) => {
                if end > segment.frames_end() {
                    // The frame is not yet completely written. Only completely written files are rewritten, so this
                    // file has a single segment, and the offset in the file equals the offset in that segment.
                    let in_store = Location { segment: segment.name.first, ..first };
                    if let Ok(RecordSource::Overlay(frame, from)) = self.shared.find(in_store) {
                        return copy(&frame, from, out);
                    }
                    // The frame was written after `frames_end` was read, so it is in its file.
                }
                Ok(read_sectors(&*segment.file, out, u64::from(offset))?)
            }
        }
    }

    /// Returns how many of the first records in `order` are read together, and the size of that read.
    fn next_group(&self, wanted: &[Location], order: &[usize]) -> (usize, usize) {
        let first = wanted[order[0]];
        // Only records in the written part of a file are read together. Records in memory are copied one by one,
        // because they need no system call, and their frames are separate buffers.
        let written = match &self.sources[first.segment as usize] {
            Source::File(segment) => segment.frames_end(),
            Source::Frame(_) => 0,
        };
        let others = order[1..].iter().map(|index| wanted[*index]).take_while(|next| {
            let end = u64::from(next.offset) + u64::from(next.len);
            next.segment == first.segment && end <= written
        });
        first_group(std::iter::once(first).chain(others).map(|at| (at.offset, at.len)))
    }

    fn recover(&self, at: Location, error: Error) -> Result<Vec<u8>> {
        match &self.sources[at.segment as usize] {
            Source::File(file) => self.shared.recover(file, at.offset, error),
            Source::Frame(_) => Err(error),
        }
    }

    /// Checks a record and returns its value.
    fn value<'a>(&self, at: Location, bytes: &'a [u8]) -> Result<&'a [u8]> {
        let value = match &self.sources[at.segment as usize] {
            Source::Frame(_) => decode_trusted(bytes).expect(ENCODED_HERE).value,
            Source::File(segment) => {
                let record = segment.check_record(at.offset, bytes, at.len as usize)?;
                // The key of a put is an encoded revision of `PUT_KEY_BYTES`. The key of a deletion has one more byte.
                if record.key.len() != PUT_KEY_BYTES {
                    let found = "a deletion or another kind of record";
                    return Err(segment.corrupt(u64::from(at.offset), "a put", found));
                }
                record.value
            }
        };
        Ok(value)
    }
}

/// Copies the available bytes from a frame in memory.
fn copy(frame: &UnwrittenFrame, from: usize, out: &mut [u8]) -> Result<usize> {
    let len = out.len().min(frame.bytes.len().saturating_sub(from));
    out[..len].copy_from_slice(&frame.bytes[from..from + len]);
    Ok(len)
}

/// Collects the sources of records, each of them once.
#[derive(Default)]
struct Sources {
    list: Vec<Source>,
    /// The index in `list` of each source. The key of a frame is its segment and its offset. The key of a file is the
    /// number of the first of the segments that it contains, and [`IS_FILE`].
    source_indexes: BTreeMap<(u32, u32), u32>,
}

impl Sources {
    /// Converts a location in the store to the form in [`Records::locations`]. Adds the record's source if it is new.
    fn find(&mut self, state: &State, location: Location) -> Result<Location> {
        if let Some(slot) = state.slots.get(&location.segment) {
            let offset = slot.offset_of(location)?;
            let file = (slot.segment.name.first, IS_FILE);
            let source = self.source_index(file, || Source::File(Arc::clone(&slot.segment)));
            return Ok(Location { segment: source, offset, len: location.len });
        }
        let found = state.find_unwritten(location);
        let (frame, from) = found.ok_or_else(|| Error::compacted(location))?;
        let key = (frame.segment, frame.offset);
        let source = self.source_index(key, || Source::Frame(frame));
        let offset = u32::try_from(from).expect("frames are smaller than segments");
        Ok(Location { segment: source, offset, len: location.len })
    }

    fn source_index(&mut self, key: (u32, u32), source: impl FnOnce() -> Source) -> u32 {
        *self.source_indexes.entry(key).or_insert_with(|| {
            self.list.push(source());
            u32::try_from(self.list.len() - 1).expect("there are fewer sources than records")
        })
    }
}

/// Replaces the offset of a frame in the keys of [`Sources::source_indexes`] if the source is a file. No frame has this
/// offset.
const IS_FILE: u32 = u32::MAX;

thread_local! {
    /// Buffer for reads on this thread. [`Records`] have no buffer of their own, because many of them can wait for slow
    /// clients.
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

limits::limit! {
    /// Maximum number of bytes of memory that a thread keeps between two reads of records. The limit applies to each
    /// reading thread, so the total grows with their number.
    const KEPT_SCRATCH_BYTES_MAX: usize = 512 << 10, random_min 1;
    /// Maximum number of records that a list requests from the disk at once. The writes of the log share its queue.
    const PREFETCHED_RECORDS_MAX: usize = 128, random_min 1;
    /// Like `PREFETCHED_RECORDS_MAX`, in bytes.
    const PREFETCHED_BYTES_MAX: u64 = 2 << 20, random_min 1;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestStore;
    use crate::{KeyValue, Options, Revision};
    use std::time::Duration;

    #[test]
    fn nearby_records_are_read_together() {
        let disk = Arc::new(vfs::MemFs::new());
        let mut opened = crate::open(disk, "/store".as_ref(), Options::default()).unwrap();
        let (mut main, store) = (1, &mut opened.store);
        let mut put = |bytes: usize| {
            main += 1;
            let value = vec![0; bytes];
            let record = KeyValue { key: b"key", value: &value, ..KeyValue::default() }.encode();
            store.put(Revision { main, sub: 0 }, false, &record)
        };
        let wanted = [put(10), put(100), put(10), put(10_000), put(10)];
        opened.store.commit(1, 1);
        opened.flusher.step(Duration::ZERO, u64::MAX).unwrap();
        opened.flusher.sync().unwrap();
        let records = opened.reader.find(wanted.to_vec()).unwrap();
        let next_group = |order: &[usize]| records.next_group(&records.locations, order);
        let len = |index: usize| wanted[index].len as usize;
        assert_eq!(next_group(&[0, 2]), (2, len(0) + len(1) + len(2)));
        assert_eq!(next_group(&[2, 4]), (1, len(2)), "the large record in the gap is not read");
        assert_eq!(next_group(&[2, 3, 4]), (3, len(2) + len(3) + len(4)));
    }

    #[test]
    fn the_next_records_are_requested_only_if_the_first_is_not_cached() {
        let _limits = (PREFETCHED_RECORDS_MAX.set(4), PREFETCHED_BYTES_MAX.set(250));
        let mut store = TestStore::new(Options::default());
        let wanted = [50, 50, 50, 50, 100, 200, 300].map(|bytes| store.put(bytes));
        store.flush();
        let records = store.opened.reader.find(wanted.to_vec()).unwrap();
        let requested_bytes = |index: usize| {
            store.fs.record();
            records.read(index..index + 1, |_| {}).unwrap();
            Vec::from_iter(store.fs.recorded().iter().map(|access| access.bytes))
        };
        assert_eq!(requested_bytes(0), [50]);
        store.fs.disable_cache();
        assert_eq!(requested_bytes(0), [50, 50, 50, 50, 50]);
        assert_eq!(requested_bytes(4), [100, 200, 100]);
    }

    #[test]
    fn records_in_a_file_and_in_memory_are_read_separately() {
        let mut store = TestStore::new(Options::default());
        let mut wanted = vec![store.put(100), store.put(110)];
        store.flush();
        wanted.extend([store.put(120), store.put(130)]);
        let records = store.opened.reader.find(wanted).unwrap();
        for is_flushed in [false, true] {
            if is_flushed {
                store.flush();
            }
            let mut read = Vec::new();
            // `value` is an encoded `KeyValue`, which is 29 bytes shorter than its record. `TestStore::put` takes the
            // size of the record. It fills the field `KeyValue::value`, which starts at byte 5, with the revision.
            records.read(0..4, |value| read.push((value.len() + 29, value[5]))).unwrap();
            assert_eq!(read, [(100, 1), (110, 2), (120, 3), (130, 4)], "{is_flushed}");
        }
    }

    #[test]
    fn a_frame_that_has_just_been_written_is_read_from_its_file() {
        let mut store = TestStore::new(Options::default());
        let location = store.put(100);
        store.flush();
        let records = store.opened.reader.find(vec![location]).unwrap();
        // Simulates a race: the reader sees an old `frames_end`, but the frame has already left the overlay.
        records.shared.snapshot().files().for_each(|segment| segment.set_frames_end(0));
        let mut read = 0;
        records.read(0..1, |value| read = value.len()).unwrap();
        // The head and the key of a record have 29 bytes.
        assert_eq!(read, 100 - 29);
    }

    #[test]
    fn wrong_locations_return_errors() {
        let mut store = TestStore::new(Options::default());
        let location = store.put(100);
        let key = KeyValue { key: b"k", ..KeyValue::default() }.encode();
        let deletion = store.opened.store.put(Revision { main: 2, sub: 0 }, true, &key);
        store.opened.store.commit(2, 1);
        store.flush();
        let reader = &store.opened.reader;
        let unknown = Location { segment: 9, ..location };
        assert!(reader.get(unknown).unwrap_err().is_compacted());
        assert!(reader.find(vec![unknown]).unwrap_err().is_compacted());
        let longer = Location { len: location.len + 1, ..location };
        let error = reader.get(longer).unwrap_err();
        assert!(!error.is_compacted(), "{error}");
        assert!(error.to_string().ends_with("found a record with an unexpected length"), "{error}");
        let records = reader.find(vec![deletion]).unwrap();
        let error = records.read(0..1, |_| {}).unwrap_err().to_string();
        assert!(
            error.ends_with("expected a put, found a deletion or another kind of record"),
            "{error}"
        );
    }

    #[test]
    fn a_thread_keeps_a_read_buffer_of_limited_size() {
        let _limit = KEPT_SCRATCH_BYTES_MAX.set(1000);
        let mut store = TestStore::new(Options::default());
        for (bytes, kept_capacity) in [(1000, 1000), (1001, 0), (900, 900)] {
            let location = store.put(bytes);
            let records = store.opened.reader.find(vec![location]).unwrap();
            SCRATCH.set(Vec::new());
            let mut read = 0;
            records.read(0..1, |value| read = value.len()).unwrap();
            assert_eq!((read, SCRATCH.take().capacity()), (bytes - 29, kept_capacity), "{bytes}");
        }
    }
}
