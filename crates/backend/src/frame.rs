//! Encodes and reads frames. A frame contains the records of one commit, and is either complete or absent after a
//! crash. Only a very large commit has several frames. All but the last one are *parts*, which are valid only if the
//! last frame exists too.
//!
//! ```text
//!  0        4      5       8          12        16        20         24
//! +--------+------+-------+----------+---------+---------+----------+------+---------+
//! | "QFRM" | kind | three | body len | records | durable | head crc | body | trailer |
//! |        |  u8  | zeros |   u32    |   u32   |   u32   |   u32    |      |         |
//! +--------+------+-------+----------+---------+---------+----------+------+---------+
//!  trailer: consistent index u64, its term u64, crc u32
//! ```
//! The body contains the records, and `records` is their number. The consistent index is the raft index up to which the
//! store contains the applied entries.
//!
//! Each new segment is a file of its own. A *rewrite* reclaims space: it copies the records that are still in use from
//! one or more files to a new file, which can therefore contain several segments. In this module, a segment's number is
//! always that of the first segment in the file, and the offset of a frame counts from the start of the file.
//!
//! The head's CRC covers the 20 bytes before it. Its initial value is derived from the segment's number and the frame's
//! offset. This prevents two mistakes: reading a frame that was written at another position, and reading bytes of a
//! value that look like a frame.
//! The trailer's CRC covers, in this order, the CRC of each record, the head, the index and the term.
//!
//! `durable` is the number of bytes of this segment that were synced when the frame was created. Damage before that
//! offset cannot be a write that a power failure interrupted, so [`crate::open()`] reports it.

use crate::record::{self, Kind, RecordRef};
use crate::sectors::read_sectors;
use crate::segment::StoreFile;
use crate::{Location, Result};
use vfs::File;

const MAGIC: &[u8; 4] = b"QFRM";

// Offsets in the head of a frame.
const KIND: usize = MAGIC.len();
const BODY_LEN: usize = KIND + 4;
const RECORDS: usize = BODY_LEN + 4;
const DURABLE: usize = RECORDS + 4;
const HEAD_CRC: usize = DURABLE + 4;
/// Size of the head of a frame.
pub(crate) const HEAD_BYTES: usize = HEAD_CRC + 4;

// Offsets in the trailer of a frame.
const INDEX: usize = 0;
const TERM: usize = INDEX + 8;
const CRC: usize = TERM + 8;
/// Size of the trailer of a frame.
pub(crate) const TRAILER_BYTES: usize = CRC + 4;
const _: () = assert!(HEAD_BYTES == 24 && TRAILER_BYTES == 20, "the file format fixes these sizes");

/// The first bytes of a footer, which follows the last frame of a segment that has ended.
pub(crate) const FOOTER_MAGIC: &[u8; 4] = b"QFTR";

limits::limit! {
    /// Bytes of a segment that a scan reads at once, unless a frame is larger. They should fit into the processor's cache.
    const SCAN_READ_BYTES: usize = 256 << 10, random_min 1;
}

/// The type of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    /// A commit.
    Commit = 0,
    /// A copy of the small buckets, which are all buckets except the one with the revisions. It is the first frame of
    /// each new segment. A rewrite does not copy it.
    Checkpoint = 1,
    /// Revisions that a rewrite has copied.
    Copied = 2,
    /// A part of a commit that continues in the next segment.
    Part = 3,
}

/// The raft position in the trailer of a frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaftPosition {
    /// The consistent index.
    pub index: u64,
    /// Term of the entry at `index`.
    pub term: u64,
}

impl RaftPosition {
    /// The term in a rewritten file. The index there is the lowest one at which the store needs none of the records that
    /// rewrites have removed. A rewritten file with another term does not record that index.
    pub(crate) const REWRITE_TERM: u64 = u64::MAX;
}

/// The head of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Head {
    kind: FrameKind,
    body_bytes: u32,
    records: u32,
    durable: u32,
}

impl Head {
    /// Encodes the head of the frame at `offset` of the file whose first segment is `segment`.
    fn encode(&self, segment: u32, offset: u64) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[..KIND].copy_from_slice(MAGIC);
        bytes[KIND] = self.kind as u8;
        bytes[BODY_LEN..RECORDS].copy_from_slice(&self.body_bytes.to_le_bytes());
        bytes[RECORDS..DURABLE].copy_from_slice(&self.records.to_le_bytes());
        bytes[DURABLE..HEAD_CRC].copy_from_slice(&self.durable.to_le_bytes());
        let crc = head_crc(segment, offset, &bytes[..HEAD_CRC]);
        bytes[HEAD_CRC..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes the head of the frame at `offset` of the file whose first segment is `segment`.
    ///
    /// # Errors
    /// Describes the invalid part.
    fn decode(
        bytes: &[u8; HEAD_BYTES],
        segment: u32,
        offset: u64,
    ) -> std::result::Result<Self, &'static str> {
        let has_valid_crc =
            || u32_at(bytes, HEAD_CRC) == head_crc(segment, offset, &bytes[..HEAD_CRC]);
        if bytes[..KIND] != *MAGIC || !has_valid_crc() {
            return Err("an invalid frame header");
        }
        let kind = match bytes[KIND..BODY_LEN] {
            [0, 0, 0, 0] => FrameKind::Commit,
            [1, 0, 0, 0] => FrameKind::Checkpoint,
            [2, 0, 0, 0] => FrameKind::Copied,
            [3, 0, 0, 0] => FrameKind::Part,
            _ => return Err("a frame of an unknown kind"),
        };
        Ok(Self {
            kind,
            body_bytes: u32_at(bytes, BODY_LEN),
            records: u32_at(bytes, RECORDS),
            durable: u32_at(bytes, DURABLE),
        })
    }

    /// Checks the records and the trailer of the frame. `head_bytes` is the encoded head. Returns the position in the
    /// trailer.
    ///
    /// # Errors
    /// Describes the invalid part.
    fn check(
        &self,
        head_bytes: &[u8; HEAD_BYTES],
        body: &[u8],
        trailer: &[u8],
    ) -> std::result::Result<RaftPosition, &'static str> {
        let (mut crc, mut from, mut records) = (0, 0, 0);
        while from < body.len() {
            let record = record::decode(&body[from..])?;
            crc = crc32c::crc32c_append(crc, &record.crc.to_le_bytes());
            from += record.len;
            records += 1;
        }
        crc = crc32c::crc32c_append(crc, head_bytes);
        crc = crc32c::crc32c_append(crc, &trailer[..CRC]);
        if records != self.records || u32_at(trailer, CRC) != crc {
            return Err("a frame with a wrong CRC or number of records");
        }
        Ok(RaftPosition { index: u64_at(trailer, INDEX), term: u64_at(trailer, TERM) })
    }
}

/// Builds a frame.
#[derive(Debug)]
pub(crate) struct FrameBuilder {
    bytes: Vec<u8>,
    records: u32,
    /// The CRCs of the records, which the trailer's CRC covers. They are collected and hashed once in
    /// [`FrameBuilder::finish`], because hashing 4 bytes takes almost as long as hashing 400.
    crcs: Vec<u8>,
}

impl FrameBuilder {
    pub(crate) fn new() -> Self {
        Self { bytes: vec![0; HEAD_BYTES], records: 0, crcs: Vec::new() }
    }

    pub(crate) fn records(&self) -> u32 {
        self.records
    }

    /// Returns the current size without the trailer.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(crate) fn reserve(&mut self, record_bytes: usize) {
        self.bytes.reserve_exact(record_bytes + TRAILER_BYTES);
    }

    /// Appends a record. Returns its offset in the frame and its size.
    pub(crate) fn push(&mut self, kind: Kind, key: &[u8], value: &[u8]) -> (usize, usize) {
        let at = self.bytes.len();
        let crc = record::encode(&mut self.bytes, kind, key, value);
        self.crcs.extend_from_slice(&crc.to_le_bytes());
        self.records += 1;
        (at, self.bytes.len() - at)
    }

    /// Returns the bytes from offset `at` of the frame to its current end, or `None` if there are none.
    pub(crate) fn bytes_at(&self, at: usize) -> Option<&[u8]> {
        self.bytes.get(at..).filter(|bytes| !bytes.is_empty())
    }

    /// Finishes the frame and returns its bytes, which are valid only at `offset` of `segment`. `durable` is the number
    /// of synced bytes of that segment. The builder is then empty.
    pub(crate) fn finish(
        &mut self,
        kind: FrameKind,
        segment: u32,
        offset: u32,
        durable: u32,
        position: RaftPosition,
    ) -> Vec<u8> {
        let body_len = self.bytes.len() - HEAD_BYTES;
        let mut bytes = std::mem::replace(&mut self.bytes, vec![0; HEAD_BYTES]);
        let body_bytes = u32::try_from(body_len).expect("frames are smaller than 4 GiB");
        let head = Head { kind, body_bytes, records: self.records, durable };
        let head = head.encode(segment, u64::from(offset));
        bytes[..HEAD_BYTES].copy_from_slice(&head);
        let mut trailer = [0; TRAILER_BYTES];
        trailer[INDEX..TERM].copy_from_slice(&position.index.to_le_bytes());
        trailer[TERM..CRC].copy_from_slice(&position.term.to_le_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&self.crcs), &head);
        let crc = crc32c::crc32c_append(crc, &trailer[..CRC]);
        trailer[CRC..].copy_from_slice(&crc.to_le_bytes());
        bytes.extend_from_slice(&trailer);
        // A failed transaction does not use its reservation, and the limit of the overlay counts only lengths.
        if bytes.capacity() / 2 > bytes.len() {
            bytes.shrink_to_fit();
        }
        self.records = 0;
        self.crcs.clear();
        bytes
    }
}

/// A checked frame that borrows its data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameRef<'a> {
    pub kind: FrameKind,
    pub position: RaftPosition,
    /// Bytes of the segment that were synced when the frame was created; 0 in a frame from [`FrameRef::encoded`].
    pub durable: u32,
    /// Offset of the frame in the file.
    pub offset: u64,
    /// The records.
    body: &'a [u8],
}

impl<'a> FrameRef<'a> {
    /// Creates a reference to a frame that this process has encoded for `offset`, without checking it.
    pub(crate) fn encoded(
        bytes: &'a [u8],
        kind: FrameKind,
        position: RaftPosition,
        offset: u32,
    ) -> Self {
        let body = &bytes[HEAD_BYTES..bytes.len() - TRAILER_BYTES];
        Self { kind, position, durable: 0, offset: u64::from(offset), body }
    }

    /// Returns the records with their offsets in the file.
    pub(crate) fn records(&self) -> impl Iterator<Item = (u64, RecordRef<'a>)> + use<'a> {
        let (body, start) = (self.body, self.offset + HEAD_BYTES as u64);
        let mut at = 0;
        std::iter::from_fn(move || {
            if at == body.len() {
                return None;
            }
            let record = record::decode_trusted(&body[at..]).expect("checked with the frame");
            let offset = start + at as u64;
            at += record.len;
            Some((offset, record))
        })
    }

    /// Returns the revisions with their locations. `segment` is the number of the first segment in the frame's file.
    pub(crate) fn revisions(
        &self,
        segment: u32,
    ) -> impl Iterator<Item = (Location, RecordRef<'a>)> + use<'a> {
        let revisions = self.records().filter(|(_, record)| record.kind == Kind::Revision);
        revisions.map(move |(offset, record)| (location(segment, offset, record.len), record))
    }
}

pub(crate) fn location(segment: u32, offset: u64, len: usize) -> Location {
    let offset = u32::try_from(offset).expect("segments are smaller than 4 GiB");
    let len = u32::try_from(len).expect("records are smaller than segments");
    Location { segment, offset, len }
}

/// Result of reading the next frame.
#[derive(Debug)]
pub(crate) enum ScanResult<'a> {
    Frame(FrameRef<'a>),
    /// The end of the frames: the end of the file, or a footer.
    End,
    /// Bytes that are not a valid frame.
    Damage(&'static str),
}

/// Reads the frames of a file in order, for [`crate::open()`], for rewrites, and for pins. A pin reads the store as it
/// was at one moment, for example for a backup or a hash.
#[derive(Debug)]
pub(crate) struct FrameScan<'a> {
    file: &'a dyn File,
    segment: u32,
    /// Offset of the next frame.
    at: u64,
    end: u64,
    /// Starts with `window_len` bytes that were read in advance, from the offset `window_at`.
    window: Vec<u8>,
    window_len: usize,
    window_at: u64,
    /// The offset from which on nothing is read in advance.
    pause_at: u64,
}

impl<'a> FrameScan<'a> {
    /// Creates a scan of the bytes from `from` to `end`. `segment` is the first segment in the file.
    pub(crate) fn new(file: &'a dyn File, segment: u32, from: u64, end: u64) -> Self {
        Self {
            file,
            segment,
            at: from,
            end,
            window: Vec::new(),
            window_len: 0,
            window_at: 0,
            pause_at: end,
        }
    }

    /// Announces that the caller drops the scan after about `bytes`, so that later ones are not read in advance.
    pub(crate) fn for_step_of(self, bytes: u64) -> Self {
        Self { pause_at: self.end.min(self.at.saturating_add(bytes)), ..self }
    }

    /// Returns the offset of the next frame.
    pub(crate) fn offset(&self) -> u64 {
        self.at
    }

    /// Continues at the later position `offset`, to search for frames after damage.
    pub(crate) fn seek(&mut self, offset: u64) {
        debug_assert!(self.window_at <= offset, "cannot seek before the buffered bytes");
        self.at = offset;
    }

    /// Reads the next frame. The scan advances only if the frame is valid.
    ///
    /// # Errors
    /// Disk errors.
    pub(crate) fn next(&mut self) -> Result<ScanResult<'_>> {
        if self.at == self.end {
            return Ok(ScanResult::End);
        }
        let (at, segment) = (self.at, self.segment);
        let Some(head_bytes) = self.bytes(at, HEAD_BYTES)? else {
            return Ok(ScanResult::Damage("a truncated frame header"));
        };
        let head_bytes: [u8; HEAD_BYTES] =
            head_bytes.try_into().expect("it has the requested length");
        if head_bytes.starts_with(FOOTER_MAGIC) {
            return Ok(ScanResult::End);
        }
        let head = match Head::decode(&head_bytes, segment, at) {
            Ok(head) => head,
            Err(found) => return Ok(ScanResult::Damage(found)),
        };
        let body_len = usize::try_from(head.body_bytes).expect("`usize` has at least 32 bits");
        let len = HEAD_BYTES + body_len + TRAILER_BYTES;
        let Some(bytes) = self.bytes(at, len)? else {
            return Ok(ScanResult::Damage("a truncated frame"));
        };
        let (body, trailer) = bytes[HEAD_BYTES..].split_at(body_len);
        let position = match head.check(&head_bytes, body, trailer) {
            Ok(position) => position,
            Err(found) => return Ok(ScanResult::Damage(found)),
        };
        self.at = at + len as u64;
        // `body` is borrowed again, because `self.at` could not be assigned during the first borrow.
        let body = &self.window[usize_of(at - self.window_at) + HEAD_BYTES..][..body_len];
        let Head { kind, durable, .. } = head;
        Ok(ScanResult::Frame(FrameRef { kind, position, durable, offset: at, body }))
    }

    /// Like [`FrameScan::next`], but returns an error for damage, and for a footer before the end of the range. Use it
    /// for a range in which all frames were completely written. Returns `None` at the end of the range.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] if the frame is damaged or missing, and disk errors.
    pub(crate) fn next_written(&mut self, segment: &StoreFile) -> Result<Option<FrameRef<'_>>> {
        let (offset, is_end) = (self.at, self.at == self.end);
        match self.next()? {
            ScanResult::Frame(frame) => Ok(Some(frame)),
            ScanResult::End if is_end => Ok(None),
            ScanResult::End => Err(segment.corrupt(offset, "a frame", "a footer")),
            ScanResult::Damage(found) => Err(segment.corrupt(offset, "a frame", found)),
        }
    }

    /// Returns the bytes of the frame that the scan has just returned, which starts at `offset`.
    pub(crate) fn last_frame(&self, offset: u64) -> &[u8] {
        &self.window[usize_of(offset - self.window_at)..usize_of(self.at - self.window_at)]
    }

    /// Searches for the magic number of a frame, from the current offset on. Moves the scan to it and returns its
    /// offset, or returns `None` if there is none. The bytes after it need not be a valid frame.
    ///
    /// # Errors
    /// Disk errors.
    pub(crate) fn search(&mut self) -> Result<Option<u64>> {
        while self.at + HEAD_BYTES as u64 <= self.end {
            let (at, remaining) = (self.at, self.end - self.at);
            let read_bytes = SCAN_READ_BYTES.get().max(MAGIC.len());
            let len = usize::try_from(remaining)
                .map_or(read_bytes, |remaining| remaining.min(read_bytes));
            let Some(bytes) = self.bytes(at, len)? else { return Ok(None) };
            if let Some(distance) = bytes.windows(MAGIC.len()).position(|four| four == MAGIC) {
                self.at += distance as u64;
                return Ok(Some(self.at));
            }
            // The magic number can be split between two reads.
            self.at += (len - MAGIC.len() + 1) as u64;
        }
        Ok(None)
    }

    /// Returns `len` bytes at offset `at`, or `None` if they exceed the end of the scan or of the file.
    fn bytes(&mut self, at: u64, len: usize) -> Result<Option<&[u8]>> {
        if at + len as u64 > self.end {
            return Ok(None);
        }
        let window_end = self.window_at + self.window_len as u64;
        if at + len as u64 > window_end {
            let remaining = usize::try_from(self.pause_at.saturating_sub(at)).unwrap_or(usize::MAX);
            let passed = usize_of(at - self.window_at).min(self.window_len);
            self.window.copy_within(passed..self.window_len, 0);
            (self.window_at, self.window_len) = (at, self.window_len - passed);
            let wanted = len.max(SCAN_READ_BYTES.get().min(remaining));
            self.window.resize(self.window.len().max(wanted), 0);
            let unread = &mut self.window[self.window_len..wanted];
            self.window_len += read_sectors(self.file, unread, at + self.window_len as u64)?;
            if self.window_len < len {
                return Ok(None);
            }
        }
        let from = usize_of(at - self.window_at);
        Ok(Some(&self.window[from..from + len]))
    }
}

/// Returns the end of the frame at `offset` of a file, if it has the intact head of a checkpoint.
pub(crate) fn checkpoint_end(file: &[u8], segment: u32, offset: usize) -> Option<usize> {
    let head = Head::decode(file.get(offset..)?.first_chunk()?, segment, offset as u64).ok()?;
    (head.kind == FrameKind::Checkpoint)
        .then_some(offset + HEAD_BYTES + head.body_bytes as usize + TRAILER_BYTES)
}

fn head_crc(segment: u32, offset: u64, head: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(segment, &offset.to_le_bytes()), head)
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("callers pass the whole structure"))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("callers pass the whole structure"))
}

pub(crate) fn usize_of(offset: u64) -> usize {
    usize::try_from(offset).expect("offsets of segments fit into memory")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{FIRST_FRAME, TestStore};
    use std::path::Path;
    use vfs::{Fs as _, OpenMode, Operation};

    #[test]
    fn a_frame_does_not_keep_an_unused_reservation() {
        let mut frame = FrameBuilder::new();
        frame.reserve(1 << 20);
        let bytes = frame.finish(FrameKind::Commit, 0, 0, 0, RaftPosition::default());
        assert!(bytes.capacity() <= 2 * bytes.len());
    }

    #[test]
    fn a_scan_exceeds_the_read_size_only_for_a_larger_frame() {
        let _limit = SCAN_READ_BYTES.set(100);
        let mut store = TestStore::new(crate::Options::default());
        for bytes in [100, 90, 150, 80] {
            store.frame(bytes);
        }
        store.flush();
        let path = store.opened.flusher.tail().unwrap().path();
        let file = store.fs.open(&path, OpenMode::Read).unwrap();
        store.fs.record();
        // The scan starts after the 32 bytes of the segment's head. It finds a checkpoint, which ends at `FIRST_FRAME`,
        // and the four commits.
        let mut scan = FrameScan::new(&*file, 0, 32, file.len().unwrap());
        let mut ends = Vec::new();
        while let ScanResult::Frame(_) = scan.next().unwrap() {
            ends.push(scan.offset());
        }
        let first = FIRST_FRAME as u64;
        assert_eq!(ends, [first, first + 100, first + 190, first + 340, first + 420]);
        // Offset and length of each read. No byte is read twice, and the buffer holds the frame of 150 bytes as a whole.
        assert_eq!(
            store.accesses(Operation::Read),
            [(32, 100), (132, 44), (176, 100), (276, 90), (366, 50), (416, 80)]
        );
    }

    #[test]
    fn a_frame_of_an_unknown_kind_is_rejected() {
        let head = Head { kind: FrameKind::Part, body_bytes: 5, records: 1, durable: 9 };
        let mut bytes = head.encode(1, 32);
        assert_eq!(Head::decode(&bytes, 1, 32), Ok(head));
        bytes[KIND] = 4;
        let crc = head_crc(1, 32, &bytes[..HEAD_CRC]);
        bytes[HEAD_CRC..].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Head::decode(&bytes, 1, 32), Err("a frame of an unknown kind"));
    }

    #[test]
    fn a_scan_reports_damage_if_the_file_is_shorter_than_expected() {
        let mut store = TestStore::new(crate::Options::default());
        store.frame(100);
        store.flush();
        let path = store.opened.flusher.tail().unwrap().path();
        let file = store.fs.open(&path, OpenMode::Write).unwrap();
        let end = file.len().unwrap();
        for (len, expected) in
            [(end - 1, "a truncated frame"), (FIRST_FRAME as u64, "a truncated frame header")]
        {
            file.set_len(len).unwrap();
            let mut scan = FrameScan::new(&*file, 0, FIRST_FRAME as u64, end);
            let ScanResult::Damage(found) = scan.next().unwrap() else {
                panic!("the scan must report the truncated frame")
            };
            assert_eq!(found, expected);
            scan.seek(FIRST_FRAME as u64 + 1);
            assert_eq!(scan.search().unwrap(), None);
        }
    }

    #[test]
    fn a_search_finds_a_magic_number_that_is_split_between_reads() {
        let fs = vfs::MemFs::new();
        let file = fs.open(Path::new("/f"), OpenMode::CreateNew).unwrap();
        for at in 0..40 {
            file.set_len(0).unwrap();
            file.write_at(MAGIC, at).unwrap();
            file.set_len(100).unwrap();
            for read_bytes in 1..40 {
                let _limit = SCAN_READ_BYTES.set(read_bytes);
                let mut scan = FrameScan::new(&*file, 0, 0, 100);
                assert_eq!(scan.search().unwrap(), Some(at), "reads of {read_bytes} bytes");
                scan.seek(at + 1);
                assert_eq!(scan.search().unwrap(), None, "reads of {read_bytes} bytes");
            }
        }
    }
}
