//! Reads segments one after the other, and checks frames, checksums and the order of records. Here, a frame is one
//! record with its length field and its padding (`record.rs`).
//!
//! Reading, verifying and repairing a log all use [`Scan`], so they treat the same bytes in the same way. It guarantees
//! that:
//! - the CRC chain is intact from the start of the first segment;
//! - each segment starts with a CRC record and a metadata record, and the metadata is the same in all segments;
//! - the term of hard states never decreases.
//!
//! The end of the data is classified as follows (`docs/formats/wal.md` has the reasons):
//! ```text
//! length field 0, rest of its sector 0, last segment       clean end
//! file ends on a record boundary                           clean end
//! last segment: the file ends inside a record, or an
//!   invalid record contains a sector of zeros              torn
//! anything else                                            corrupt
//! ```
//! A record is corrupt instead of torn if its padding is not zero, or if its bytes before the first sector of zeros
//! cannot be the start of a valid record. A segment that lacks a part of its first two records is always corrupt.
//!
//! The scan returns all entries as they were written. `replay` decides which of them replace earlier ones.

use crate::record::{self, FrameSize, Header, HeaderError, Kind, LENGTH_BYTES};
use crate::{Error, Result};
use bytes::Bytes;
use raftpb::{Entry, HardState};
use std::path::PathBuf;
use vfs::{File, SECTOR_BYTES};

/// A segment open for reading.
#[derive(Debug)]
pub(crate) struct Source<'a> {
    pub path: PathBuf,
    /// Position of the segment in the whole log, from its name.
    pub seq: u64,
    pub file: &'a dyn File,
}

/// The content of a record. CRC records are handled by the scan itself.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Record {
    Metadata(Bytes),
    Entry(Entry),
    State(HardState),
    Snapshot(raftpb::wal::Snapshot),
}

/// Iterator over the records of consecutive segments.
#[derive(Debug)]
pub(crate) struct Scan<'a> {
    sources: Vec<Source<'a>>,
    /// Index in `sources` of the segment that is being read. It stays at the last segment when the log ends.
    current: usize,
    buffer: ReadBuffer,
    /// Offset of the next frame, which is also the end of the last valid record.
    offset: u64,
    /// Offset of the record that was returned last.
    record_offset: u64,
    /// Number of records read from the current segment.
    records_read: u64,
    /// The running CRC. It is unknown before the first record, unless the log is read from its start.
    crc: Option<u32>,
    /// The content of the first metadata record, which all later segments must repeat.
    metadata: Option<Bytes>,
    /// The term of the last hard state, or 0 before the first one.
    term: u64,
    /// If the caller sets this, the scan appends the bytes of each frame that it has checked.
    pub checked_bytes: Option<Vec<u8>>,
}

impl<'a> Scan<'a> {
    /// Creates a scan of `sources`. The last of them must be the last segment of the log.
    pub(crate) fn new(sources: Vec<Source<'a>>) -> Result<Self> {
        let first = sources.first().expect("a log has a segment");
        let buffer = ReadBuffer::new(first.file)?;
        let crc = (first.seq == 0).then_some(0);
        Ok(Self {
            sources,
            current: 0,
            buffer,
            offset: 0,
            record_offset: 0,
            records_read: 0,
            crc,
            metadata: None,
            term: 0,
            checked_bytes: None,
        })
    }

    /// Continues where an earlier scan of the first segment has stopped.
    pub(crate) fn skip_to(&mut self, offset: u64, crc: u32) -> Result<()> {
        (self.offset, self.crc, self.records_read) = (offset, Some(crc), 2);
        match offset <= self.buffer.file_len {
            true => Ok(()),
            false => Err(self.corrupt_next_frame("a record", "a shorter file")),
        }
    }

    /// Returns the content of the next record, or `None` at a clean end of the log.
    pub(crate) fn next_record(&mut self) -> Result<Option<Record>> {
        loop {
            let Some((header, data, frame_bytes)) = self.next_frame()? else {
                if self.records_read < 2 {
                    return Err(
                        self.corrupt_next_frame("a crc and a metadata record", "end of segment")
                    );
                }
                if self.is_last() {
                    return Ok(None);
                }
                self.current += 1;
                self.buffer = ReadBuffer::new(self.source().file)?;
                self.offset = 0;
                self.records_read = 0;
                continue;
            };
            self.records_read += 1;
            self.record_offset = self.offset;
            let record = self.decode_record(&header, data)?;
            self.offset += frame_bytes;
            if let Some(record) = record {
                return Ok(Some(record));
            }
        }
    }

    /// Returns the end of the last valid record in the current segment.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the running CRC. At least one record must have been read.
    pub(crate) fn crc(&self) -> u32 {
        self.crc.expect("a record was read")
    }

    /// Returns a corruption error at the record that was returned last.
    pub(crate) fn corrupt_record(
        &self,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> Error {
        let path = self.source().path.clone();
        let (expected, found) = (expected.into(), found.into());
        Error::Corrupt { path, offset: self.record_offset, expected, found }
    }

    /// Returns a corruption error at the start of the next frame.
    pub(crate) fn corrupt_next_frame(
        &self,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> Error {
        let path = self.source().path.clone();
        let (expected, found) = (expected.into(), found.into());
        Error::Corrupt { path, offset: self.offset, expected, found }
    }

    fn torn(&self, found: &str) -> Error {
        let path = self.source().path.clone();
        Error::Torn { path, offset: self.offset, found: found.to_owned() }
    }

    fn source(&self) -> &Source<'a> {
        &self.sources[self.current]
    }

    fn is_last(&self) -> bool {
        self.current + 1 == self.sources.len()
    }

    /// Returns true if a crash can explain an incomplete record at the current offset. This is not the case in the
    /// first two records of a segment, which are synced before the segment gets its name, nor in any segment except the
    /// last, because a segment is synced completely before the next one starts.
    fn may_be_torn(&self) -> bool {
        self.is_last() && self.records_read >= 2
    }

    /// Returns the header and data of the frame at `offset`, and the size of the frame, or `None` at the end of the
    /// segment.
    fn next_frame(&mut self) -> Result<Option<(Header, Bytes, u64)>> {
        let remaining = self.buffer.file_len - self.offset;
        if remaining == 0 {
            return Ok(None);
        }
        let file = self.sources[self.current].file;
        if remaining < LENGTH_BYTES as u64 {
            return Err(if self.may_be_torn() {
                self.torn("file ends inside a length field")
            } else {
                self.corrupt_next_frame("a length field", "end of file inside it")
            });
        }
        let field = self.buffer.read(file, self.offset, LENGTH_BYTES as u64)?;
        let field = u64::from_le_bytes(field.try_into().expect("eight bytes were read"));
        if field == 0 {
            return self.check_end_of_records(remaining).map(|()| None);
        }
        let Some(size) = FrameSize::decode(field) else {
            let found = format!("length field {field:#018x}");
            return Err(self.corrupt_next_frame("padding that matches the length", found));
        };
        let padded_bytes = size.record + size.padding;
        let available = padded_bytes.min(remaining - LENGTH_BYTES as u64);
        let (may_be_torn, running_crc, offset) = (self.may_be_torn(), self.crc, self.offset);
        let bytes = self.buffer.read(file, offset + LENGTH_BYTES as u64, available)?;
        match check_frame(bytes, offset, size, running_crc) {
            FrameCheck::Valid(header, data) => {
                if let Some(checked) = &mut self.checked_bytes {
                    checked.extend_from_slice(&field.to_le_bytes());
                    checked.extend_from_slice(bytes);
                }
                Ok(Some((header, data, LENGTH_BYTES as u64 + padded_bytes)))
            }
            FrameCheck::Incomplete(what) if may_be_torn => Err(self.torn(what)),
            FrameCheck::Incomplete(what) => Err(self.corrupt_next_frame("a whole record", what)),
            FrameCheck::Corrupt { expected, found } => {
                Err(self.corrupt_next_frame(expected, found))
            }
        }
    }

    /// Checks that the log can end at the current offset, where the length field is 0. `remaining` is the number of
    /// bytes from there to the end of the file.
    fn check_end_of_records(&mut self, remaining: u64) -> Result<()> {
        if !self.is_last() {
            return Err(self.corrupt_next_frame(
                "a record or the end of a finished segment",
                "a zero length field",
            ));
        }
        let file = self.sources[self.current].file;
        let sector = SECTOR_BYTES as u64;
        let rest_of_sector = (sector - self.offset % sector).min(remaining);
        let bytes = self.buffer.read(file, self.offset, rest_of_sector)?;
        if bytes.iter().any(|byte| *byte != 0) {
            let found = "non-zero bytes in the same sector";
            return Err(self.corrupt_next_frame("nothing after a zero length field", found));
        }
        Ok(())
    }

    /// Checks that the type of a record is valid at its position in the segment, and decodes its content. Returns
    /// `None` for a CRC record. `self.records_read` already includes this record, so it is 1 for the first one.
    fn decode_record(&mut self, header: &Header, data: Bytes) -> Result<Option<Record>> {
        let found = || format!("{:?} record", header.kind);
        match (self.records_read, header.kind) {
            (1, Kind::Crc) => {
                if header.data.is_some() {
                    return Err(self.corrupt_record("a crc record without data", "data"));
                }
                if let Some(crc) = self.crc.filter(|crc| *crc != header.crc) {
                    let found = format!("crc {:08x}", header.crc);
                    return Err(self.corrupt_record(format!("crc {crc:08x}"), found));
                }
                self.crc = Some(header.crc);
                return Ok(None);
            }
            (1, _) => return Err(self.corrupt_record("a crc record", found())),
            (2, Kind::Metadata) => {}
            (2, _) => return Err(self.corrupt_record("a metadata record", found())),
            (_, Kind::Metadata | Kind::Crc) => {
                return Err(self.corrupt_record("an entry, state or snapshot record", found()));
            }
            (_, Kind::Entry | Kind::State | Kind::Snapshot) => {}
        }
        // `check_frame` has compared the header's CRC with that of the data.
        self.crc = Some(header.crc);
        self.decode_content(header, data).map(Some)
    }

    fn decode_content(&mut self, header: &Header, data: Bytes) -> Result<Record> {
        match header.kind {
            Kind::Metadata => {
                if self.metadata.as_ref().is_some_and(|metadata| *metadata != data) {
                    return Err(self.corrupt_record(
                        "the metadata of the previous segment",
                        "different metadata",
                    ));
                }
                self.metadata = Some(data.clone());
                Ok(Record::Metadata(data))
            }
            Kind::Entry => record::read_entry(&data)
                .map(Record::Entry)
                .map_err(|what| self.corrupt_record("an entry", what)),
            Kind::State => {
                let state = record::read_state(&data)
                    .map_err(|what| self.corrupt_record("a hard state", what))?;
                if state.term() < self.term {
                    let found = format!("term {}", state.term());
                    return Err(self.corrupt_record(format!("term {} or later", self.term), found));
                }
                self.term = state.term();
                Ok(Record::State(state))
            }
            Kind::Snapshot => {
                if header.data.is_none() {
                    return Err(self.corrupt_record("a snapshot", "no data"));
                }
                prost::Message::decode(data)
                    .map(Record::Snapshot)
                    .map_err(|e| self.corrupt_record("a snapshot", go::error_text(&e)))
            }
            Kind::Crc => unreachable!("`decode_record` handles crc records"),
        }
    }
}

/// Result of checking a frame.
pub(crate) enum FrameCheck {
    Valid(Header, Bytes),
    /// Part of a record. The remainder is missing or was never written.
    Incomplete(&'static str),
    /// The bytes cannot be part of any record.
    Corrupt {
        expected: String,
        found: String,
    },
}

/// Checks the bytes of a frame after its length field. `bytes` is shorter than the frame if the file ends early.
/// `offset` is the position of the length field in the file.
pub(crate) fn check_frame(
    bytes: &[u8],
    offset: u64,
    size: FrameSize,
    running_crc: Option<u32>,
) -> FrameCheck {
    let corrupt_frame = |expected: &str, found: &str| FrameCheck::Corrupt {
        expected: expected.to_owned(),
        found: found.to_owned(),
    };
    let is_complete = bytes.len() as u64 == size.record + size.padding;
    let zero_sector_at = find_zero_sector(bytes, offset);
    let reason = match record::read_header(bytes, size.record) {
        Err(HeaderError::Incomplete) => "part of a record",
        Err(HeaderError::Bad(what)) => what,
        Ok(_) if !is_complete => "record longer than the rest of the file",
        Ok(header) => {
            let padding_at = bytes.len() - usize::try_from(size.padding).expect("at most seven");
            if bytes[padding_at..].iter().any(|byte| *byte != 0) {
                return corrupt_frame("padding of zeros", "other bytes");
            }
            let data = header.data.clone().map_or(&[][..], |range| &bytes[range]);
            let crc = crc32c::crc32c_append(running_crc.unwrap_or_default(), data);
            // A CRC record can be the first of the scan, with no running CRC yet. `decode_record` checks it.
            if header.kind == Kind::Crc || crc == header.crc {
                return FrameCheck::Valid(header, Bytes::copy_from_slice(data));
            }
            if zero_sector_at.is_some() {
                return FrameCheck::Incomplete("checksum mismatch and an empty sector");
            }
            return corrupt_frame(&format!("crc {crc:08x}"), &format!("crc {:08x}", header.crc));
        }
    };
    // The header is invalid, or the frame is incomplete. A crash can leave sectors of zeros or a short file, but the
    // bytes before the first sector of zeros were written. If no record of this length can start with those bytes, the
    // cause is corruption and not a crash.
    //
    // For a complete frame, `read_header` never returns `Incomplete`, so the error above was `Bad`. If the frame has no
    // sector of zeros, the call below returns `Bad` again, and the frame is corrupt.
    let written = &bytes[..zero_sector_at.unwrap_or(bytes.len())];
    match record::read_header(written, size.record) {
        Err(HeaderError::Bad(what)) => corrupt_frame("a record", what),
        _ => FrameCheck::Incomplete(reason),
    }
}

/// Returns the position in `bytes` of the first sector of zeros. `bytes` is a frame without its length field. A frame
/// can start or end in the middle of a disk sector. Such a sector counts as a sector of zeros if the part that belongs
/// to `bytes` is zero (etcd `decoder.go: isTornEntry`).
fn find_zero_sector(bytes: &[u8], frame_offset: u64) -> Option<usize> {
    let offset_in_sector = (frame_offset + LENGTH_BYTES as u64) % SECTOR_BYTES as u64;
    let rest_of_sector =
        SECTOR_BYTES - usize::try_from(offset_in_sector).expect("less than a sector");
    let mut at = 0;
    let mut step = rest_of_sector.min(bytes.len());
    while at < bytes.len() {
        if bytes[at..at + step].iter().all(|byte| *byte == 0) {
            return Some(at);
        }
        at += step;
        step = SECTOR_BYTES.min(bytes.len() - at);
    }
    None
}

/// A read buffer, so that small records do not need a system call each.
#[derive(Debug)]
struct ReadBuffer {
    /// Length of the file when the scan reached it.
    file_len: u64,
    /// Offset of `bytes` in the file.
    start: u64,
    bytes: Vec<u8>,
}

limits::limit! {
    /// Bytes that a scan reads from a segment at once, unless a record is larger or the file ends earlier. A lower
    /// value would need more system calls.
    pub(crate) const LOG_READ_BYTES: u64 = 256 << 10, random_min 1;
}

impl ReadBuffer {
    fn new(file: &dyn File) -> Result<Self> {
        Ok(Self { file_len: file.len()?, start: 0, bytes: Vec::new() })
    }

    /// Returns the `len` bytes at `offset`, which must be within the file.
    fn read(&mut self, file: &dyn File, offset: u64, len: u64) -> Result<&[u8]> {
        assert!(offset + len <= self.file_len, "the caller stays within the file");
        if offset < self.start || offset + len > self.start + self.bytes.len() as u64 {
            let fetch = len.max(LOG_READ_BYTES.get()).min(self.file_len - offset);
            self.bytes.resize(
                usize::try_from(fetch).expect("files are smaller than the address space"),
                0,
            );
            let read = file.read_at(&mut self.bytes, offset)?;
            // If the file was truncated since its length was read, the missing bytes read as zeros. The scan treats
            // them like zeros on disk: as a damaged record, or as a clean end if they start on a record boundary of the
            // last segment.
            self.bytes[read..].fill(0);
            self.start = offset;
        }
        let from = usize::try_from(offset - self.start).expect("the range is in the buffer");
        let to = from + usize::try_from(len).expect("the range is in the buffer");
        Ok(&self.bytes[from..to])
    }
}
