//! Reads everything that is intact in a damaged log. Unlike `scan`, it continues after the damage.
//!
//! The CRC of a record continues that of the previous one. So after damage, the first record with a valid header only
//! supplies its CRC, and the records after it can be checked again.

use crate::record::{self, FrameSize, Header, Kind, LENGTH_BYTES};
use crate::scan::{FrameCheck, check_frame};
use crate::{Result, segment};
use bytes::Bytes;
use raftpb::{Entry, HardState, wal::Snapshot};
use std::path::{Path, PathBuf};
use vfs::{Fs, OpenMode, SECTOR_BYTES};

/// The offset of a segment's second record, which follows the CRC record.
const METADATA_OFFSET: usize = 16;

/// An intact record, or the place of lost ones.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Piece {
    /// The start of a segment, with the log's last index at that time.
    Segment(u64),
    /// The metadata of the log.
    Metadata(Bytes),
    /// An entry. It replaces earlier ones from its index on.
    Entry(Entry),
    /// A hard state.
    State(HardState),
    /// The record of a snapshot.
    Snapshot(Snapshot),
    /// Damage, or a write that a crash has interrupted.
    Gap(Gap),
}

/// Bytes that are not intact records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The segment.
    pub path: PathBuf,
    /// The offset of the first lost record.
    pub offset: u64,
    /// Whether a crash can have caused the gap.
    pub may_be_torn: bool,
    /// Whether the disk has failed to read a part of the segment.
    pub has_read_error: bool,
    /// Whether the segment has no intact record after the gap.
    pub(crate) is_at_end: bool,
    /// The type of the lost record, if there is exactly one.
    pub(crate) only_record: Option<Kind>,
}

impl Gap {
    /// Returns false if the gap is known to contain no entry.
    #[must_use]
    pub fn may_hide_entries(&self) -> bool {
        !matches!(self.only_record, Some(Kind::State | Kind::Metadata | Kind::Snapshot))
    }
}

/// Passes all pieces of the log in `dir` to `take`, oldest first. Takes no lock, and changes nothing.
///
/// # Errors
/// [`crate::Error::Disk`], except for unreadable sectors.
pub fn read_pieces(fs: &dyn Fs, dir: &Path, take: &mut dyn FnMut(Piece)) -> Result<()> {
    let names = segment::list(fs, dir)?;
    // The sequence number and the CRC with which the next segment must start.
    let mut expected = None;
    for name in &names {
        let content = Content::read(fs, name.path(dir), names.last() == Some(name))?;
        let head = content.frame(0).filter(|frame| frame.header.kind == Kind::Crc);
        let crc = head.map(|frame| frame.header.crc);
        if expected.is_some_and(|expected| expected != (name.seq, crc)) {
            take(Piece::Gap(content.gap(0)));
        }
        take(Piece::Segment(name.index.saturating_sub(1)));
        expected = Some((name.seq.wrapping_add(1), content.read_records(crc, take)));
    }
    Ok(())
}

/// The content of a segment.
struct Content {
    path: PathBuf,
    bytes: Vec<u8>,
    /// The offset after which a record is not expected: the end of the file, or of the data in the last segment.
    end: usize,
    is_last: bool,
    has_read_error: bool,
}

/// A record whose data is not checked yet.
struct Frame<'a> {
    header: Header,
    data: &'a [u8],
    next: usize,
}

impl Frame<'_> {
    fn crc_after(&self, previous: u32) -> u32 {
        crc32c::crc32c_append(previous, self.data)
    }
}

impl Content {
    fn read(fs: &dyn Fs, path: PathBuf, is_last: bool) -> Result<Self> {
        let (bytes, has_read_error) = match fs.read(&path) {
            Err(error) if error.is_unreadable() => (read_sectors(fs, &path)?, true),
            bytes => (bytes?, false),
        };
        let data_end = || bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let end = if is_last { data_end() } else { bytes.len() };
        Ok(Self { path, bytes, end, is_last, has_read_error })
    }

    /// Reads the records after the CRC record. Returns the last CRC, unless the segment ends with a gap.
    fn read_records(&self, mut crc: Option<u32>, take: &mut dyn FnMut(Piece)) -> Option<u32> {
        let mut at = METADATA_OFFSET;
        while at < self.end || at == METADATA_OFFSET {
            if let Some((piece, frame)) = crc.and_then(|crc| self.record(at, crc)) {
                take(piece);
                (at, crc) = (frame.next, Some(frame.header.crc));
                continue;
            }
            let may_be_torn = self.may_be_torn(at, crc);
            let single = crc.and_then(|crc| self.skip_record(at, crc, may_be_torn));
            let next = single.map(|(next, crc, _)| (next, crc)).or_else(|| self.search(at));
            let only_record = single.and_then(|(_, _, kind)| kind);
            take(Piece::Gap(Gap {
                may_be_torn,
                is_at_end: next.is_none(),
                only_record,
                ..self.gap(at)
            }));
            (at, crc) = next.map(|(next, crc)| (next, Some(crc)))?;
        }
        crc
    }

    /// If only the record at `at` is damaged, returns the offset and the CRC after it, and its type if that is certain.
    fn skip_record(
        &self,
        at: usize,
        crc: u32,
        may_be_torn: bool,
    ) -> Option<(usize, u32, Option<Kind>)> {
        let frame = self.frame(at)?;
        let (stored, computed) = (frame.header.crc, frame.crc_after(crc));
        let is_end = frame.next >= self.end && !may_be_torn;
        let crc = [stored, computed]
            .into_iter()
            .find(|crc| is_end || self.record(frame.next, *crc).is_some())?;
        // If the data is intact, the damage is in the type.
        Some((frame.next, crc, (stored != computed).then_some(frame.header.kind)))
    }

    /// Returns the offset of the next intact record, and the CRC before it.
    fn search(&self, from: usize) -> Option<(usize, u32)> {
        let frames = (from..self.end).step_by(LENGTH_BYTES).filter_map(|at| self.frame(at));
        frames
            .map(|frame| (frame.next, frame.header.crc))
            .find(|(at, crc)| self.record(*at, *crc).is_some())
    }

    fn frame(&self, at: usize) -> Option<Frame<'_>> {
        let (field, rest) = self.bytes.get(at..)?.split_first_chunk()?;
        let size = FrameSize::decode(u64::from_le_bytes(*field))?;
        let padded = rest.get(..usize::try_from(size.record + size.padding).ok()?)?;
        let header = record::read_header(padded, size.record).ok()?;
        let data = header.data.clone().map_or(&[][..], |range| &padded[range]);
        Some(Frame { header, data, next: at + LENGTH_BYTES + padded.len() })
    }

    fn record(&self, at: usize, crc: u32) -> Option<(Piece, Frame<'_>)> {
        let frame = self.frame(at).filter(|frame| frame.crc_after(crc) == frame.header.crc)?;
        let data = Bytes::copy_from_slice(frame.data);
        let piece = match (frame.header.kind, at == METADATA_OFFSET) {
            (Kind::Metadata, true) => Piece::Metadata(data),
            (Kind::Entry, false) => Piece::Entry(record::read_entry(&data).ok()?),
            (Kind::State, false) => Piece::State(record::read_state(&data).ok()?),
            (Kind::Snapshot, false) => Piece::Snapshot(prost::Message::decode(data).ok()?),
            _ => return None,
        };
        Some((piece, frame))
    }

    /// Returns true if `scan` takes the bytes at `at` for the end of the log.
    fn may_be_torn(&self, at: usize, crc: Option<u32>) -> bool {
        if !self.is_last || at <= METADATA_OFFSET {
            return false;
        }
        let bytes = &self.bytes[at..];
        let Some((field, rest)) = bytes.split_first_chunk() else { return true };
        match FrameSize::decode(u64::from_le_bytes(*field)) {
            Some(FrameSize { record: 0, .. }) => {
                bytes.iter().take(SECTOR_BYTES - at % SECTOR_BYTES).all(|byte| *byte == 0)
            }
            Some(size) => {
                let len = usize::try_from(size.record + size.padding)
                    .unwrap_or(usize::MAX)
                    .min(rest.len());
                matches!(check_frame(&rest[..len], at as u64, size, crc), FrameCheck::Incomplete(_))
            }
            None => false,
        }
    }

    fn gap(&self, at: usize) -> Gap {
        Gap {
            path: self.path.clone(),
            offset: at as u64,
            may_be_torn: false,
            has_read_error: self.has_read_error,
            is_at_end: false,
            only_record: None,
        }
    }
}

/// Reads a file, and fills its unreadable sectors with bytes that are neither a record nor the end of the log.
fn read_sectors(fs: &dyn Fs, path: &Path) -> Result<Vec<u8>> {
    let file = fs.open(path, OpenMode::Read)?;
    let mut bytes =
        vec![0; usize::try_from(file.len()?).expect("files are smaller than the address space")];
    for (number, sector) in bytes.chunks_mut(SECTOR_BYTES).enumerate() {
        match file.read_at(sector, (number * SECTOR_BYTES) as u64) {
            Err(error) if error.is_unreadable() => sector.fill(u8::MAX),
            read => _ = read?,
        }
    }
    Ok(bytes)
}
