//! Encodes and decodes a single log record: frame, header, data and padding.
//!
//! ```text
//! offset  size  frame, always on an 8-byte boundary of the file
//!      0     8  length field, little endian: low 56 bits n = bytes of the record;
//!               top byte 0x80 | p if p > 0 bytes of padding follow, else 0
//!      8     n  record: 08 <type> 10 <crc> [1a <length> <data>]
//!    8+n     p  zeros, so that n + p is a multiple of 8
//! ```
//! The record is a protobuf message: the hex bytes 08, 10 and 1a are the tags of its fields. Its *header* is everything
//! before `<data>`.
//!
//! `crc` is a running CRC-32C: it covers the data of this record and of all earlier records of the log. It does not
//! cover the rest of the frame, so the reader checks that part strictly: fields are in ascending order, each occurs
//! once, none is unknown, varints have their shortest form, the header agrees with the length field, and the padding is
//! zero. Every etcd from 3.4 to 3.7 writes exactly this form, and a flipped bit breaks it.
//!
//! The order of records is checked in `scan`.

use crate::wire::{self, Fields};
use raftpb::{Entry, EntryType, HardState};
use std::ops::Range;

/// Bytes of the length field.
pub(crate) const LENGTH_BYTES: usize = 8;

/// The type of a record. The numbers are part of the file format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Metadata = 1,
    Entry = 2,
    State = 3,
    Crc = 4,
    Snapshot = 5,
}

impl Kind {
    fn from_number(number: u64) -> Option<Self> {
        Some(match number {
            1 => Self::Metadata,
            2 => Self::Entry,
            3 => Self::State,
            4 => Self::Crc,
            5 => Self::Snapshot,
            _ => return None,
        })
    }
}

/// Sizes of a frame's parts, from its length field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameSize {
    /// Bytes of the record.
    pub record: u64,
    /// Bytes of padding, 0..=7.
    pub padding: u64,
}

impl FrameSize {
    pub(crate) fn of_record(record: u64) -> Self {
        Self { record, padding: record.wrapping_neg() % 8 }
    }

    /// Decodes a length field. Returns `None` if its top byte does not match the length.
    pub(crate) fn decode(field: u64) -> Option<Self> {
        let size = Self::of_record(field & (u64::MAX >> 8));
        (size.encode() == field).then_some(size)
    }

    fn encode(self) -> u64 {
        let top = if self.padding == 0 { 0 } else { 0x80 | self.padding };
        self.record | top << 56
    }
}

/// The header of a record, with the range of its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub kind: Kind,
    pub crc: u32,
    /// Position of the data in the record. `None` if the field is absent, which differs from an empty field: a CRC
    /// record must not have the field, and a snapshot record must have it.
    pub data: Option<Range<usize>>,
}

/// The reason why a header cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    /// The bytes end inside the header, and are valid up to there.
    Incomplete,
    /// The bytes cannot be part of any record.
    Bad(&'static str),
}

/// Decodes the header of a record with `record_bytes` bytes. `bytes` can be shorter if the file ends early.
pub(crate) fn read_header(bytes: &[u8], record_bytes: u64) -> Result<Header, HeaderError> {
    use HeaderError::{Bad, Incomplete};
    let is_complete = bytes.len() as u64 >= record_bytes;
    let bytes = &bytes[..bytes.len().min(usize::try_from(record_bytes).unwrap_or(usize::MAX))];
    let end_error = if is_complete { Bad("record shorter than its header") } else { Incomplete };
    let mut at = 0;
    let expect_tag = |at: &mut usize, tag: u8, reason| match bytes.get(*at) {
        None => Err(end_error),
        Some(byte) if *byte == tag => {
            *at += 1;
            Ok(())
        }
        Some(_) => Err(Bad(reason)),
    };
    let varint = |at: &mut usize, reason| match wire::varint(&bytes[*at..]) {
        Ok((value, size)) => {
            *at += size;
            Ok(value)
        }
        Err(wire::VarintError::Short) => Err(end_error),
        Err(wire::VarintError::Bad) => Err(Bad(reason)),
    };

    expect_tag(&mut at, 0x08, "no type field")?;
    let kind = Kind::from_number(varint(&mut at, "malformed type")?).ok_or(Bad("unknown type"))?;
    expect_tag(&mut at, 0x10, "no crc field")?;
    let crc = u32::try_from(varint(&mut at, "malformed crc")?).map_err(|_| Bad("crc too long"))?;
    if at as u64 == record_bytes {
        return Ok(Header { kind, crc, data: None });
    }
    expect_tag(&mut at, 0x1a, "no data field")?;
    let len = varint(&mut at, "malformed data length")?;
    if len.checked_add(at as u64) != Some(record_bytes) {
        return Err(Bad("data length does not match the record length"));
    }
    // The range can exceed the available bytes. Callers use it only for complete records.
    Ok(Header { kind, crc, data: Some(at..at + usize::try_from(len).unwrap_or(usize::MAX - at)) })
}

/// Encodes records into a reused buffer, and computes the running CRC.
#[derive(Debug)]
pub(crate) struct Encoder {
    /// Complete frames that are not yet written.
    pub buffer: Vec<u8>,
    /// CRC-32C of the data fields of all records since the log was created.
    pub crc: u32,
}

impl Encoder {
    pub(crate) fn new(crc: u32) -> Self {
        Self { buffer: Vec::new(), crc }
    }

    /// Appends the record that starts a segment and contains the running CRC. It has no data.
    pub(crate) fn push_crc(&mut self) {
        self.push_frame(Kind::Crc, None::<(usize, fn(&mut Vec<u8>))>);
    }

    pub(crate) fn push_metadata(&mut self, metadata: &[u8]) {
        self.push_frame(
            Kind::Metadata,
            Some((metadata.len(), |buffer: &mut Vec<u8>| buffer.extend_from_slice(metadata))),
        );
    }

    pub(crate) fn push_entry(&mut self, entry: &Entry) {
        // The CRC does not cover the record's type, and one flipped bit turns `Kind::State` into `Kind::Entry`.
        // Protobuf field 1 is the term in a hard state, but the type in an entry. A hard state of term 2 would thus be
        // read as an `EntryConfChangeV2` (entry type 2) without a payload, so `read_entry` rejects such an entry. A
        // real `EntryConfChangeV2` without a payload is therefore written with an empty one (field 4, length 0), which
        // raft treats like an absent one.
        let needs_payload = entry.data.is_none() && entry.r#type() == EntryType::EntryConfChangeV2;
        let empty_payload: &[u8] = if needs_payload { &[0x22, 0x00] } else { &[] };
        let size = prost::Message::encoded_len(entry) + empty_payload.len();
        self.push_frame(
            Kind::Entry,
            Some((size, |buffer: &mut Vec<u8>| {
                prost::Message::encode(entry, buffer).expect("a vector grows as needed");
                buffer.extend_from_slice(empty_payload);
            })),
        );
    }

    pub(crate) fn push_state(&mut self, state: &HardState) {
        let all_fields = HardState {
            term: Some(state.term()),
            vote: Some(state.vote()),
            commit: Some(state.commit()),
        };
        self.push_message(Kind::State, &all_fields);
    }

    pub(crate) fn push_snapshot(&mut self, snapshot: &raftpb::wal::Snapshot) {
        let all_fields = raftpb::wal::Snapshot {
            index: Some(snapshot.index()),
            term: Some(snapshot.term()),
            conf_state: snapshot.conf_state.clone(),
        };
        self.push_message(Kind::Snapshot, &all_fields);
    }

    fn push_message(&mut self, kind: Kind, message: &impl prost::Message) {
        self.push_frame(
            kind,
            Some((message.encoded_len(), |buffer: &mut Vec<u8>| {
                message.encode(buffer).expect("a vector grows as needed");
            })),
        );
    }

    /// Appends a frame. `data` is the size of the data, and a function that appends the data. With `None`, the record
    /// has no data field.
    ///
    /// The CRC is a varint that precedes the data it covers, so its length is unknown while the data is encoded. This
    /// function leaves five bytes for the CRC, which 15 of 16 CRCs need, and moves the data if the CRC is shorter.
    fn push_frame(&mut self, kind: Kind, data: Option<(usize, impl FnOnce(&mut Vec<u8>))>) {
        const CRC_BYTES_MAX: usize = 5;
        let frame_at = self.buffer.len();
        assert!(frame_at.is_multiple_of(8), "frames are padded to eight bytes");
        let record_at = frame_at + LENGTH_BYTES;
        self.buffer.resize(record_at, 0);
        self.buffer.extend_from_slice(&[0x08, kind as u8, 0x10]);
        let crc_at = self.buffer.len();
        if let Some((size, encode)) = data {
            let after_crc = crc_at + CRC_BYTES_MAX;
            self.buffer.resize(after_crc, 0);
            self.buffer.push(0x1a);
            go::push_varint(&mut self.buffer, size as u64);
            let data_at = self.buffer.len();
            encode(&mut self.buffer);
            assert_eq!(self.buffer.len() - data_at, size, "the data has the given size");
            self.crc = crc32c::crc32c_append(self.crc, &self.buffer[data_at..]);
            let (crc, crc_bytes) = wire::encode_varint(u64::from(self.crc));
            self.buffer[crc_at..crc_at + crc_bytes].copy_from_slice(&crc[..crc_bytes]);
            if crc_bytes < CRC_BYTES_MAX {
                self.buffer.copy_within(after_crc.., crc_at + crc_bytes);
                self.buffer.truncate(self.buffer.len() - (CRC_BYTES_MAX - crc_bytes));
            }
        } else {
            go::push_varint(&mut self.buffer, u64::from(self.crc));
        }
        let size = FrameSize::of_record((self.buffer.len() - record_at) as u64);
        self.buffer[frame_at..record_at].copy_from_slice(&size.encode().to_le_bytes());
        self.buffer.resize(self.buffer.len().next_multiple_of(8), 0);
    }
}

/// Decodes an entry, as strictly as the frame.
///
/// # Errors
/// Describes the first invalid part.
pub(crate) fn read_entry(data: &bytes::Bytes) -> Result<Entry, &'static str> {
    let mut entry = Entry::default();
    let mut fields = Fields::new(data);
    while let Some((number, value)) = fields.next_field()? {
        match (number, value) {
            (1, wire::Value::Varint(kind @ 0..=2)) => entry.r#type = i32::try_from(kind).ok(),
            (1, _) => return Err("unknown entry type"),
            (2, wire::Value::Varint(term)) => entry.term = Some(term),
            (3, wire::Value::Varint(index)) => entry.index = Some(index),
            (4, wire::Value::Bytes(range)) => {
                entry.data = Some(data.slice(range));
            }
            _ => return Err("unknown field in entry"),
        }
    }
    check_entry(&entry)?;
    if entry.r#type() == EntryType::EntryConfChangeV2 && entry.data.is_none() {
        return Err("configuration change without payload");
    }
    Ok(entry)
}

/// Checks the rules that every entry of a log must satisfy, when it is read and when it is written.
///
/// # Errors
/// Describes the violated rule.
pub(crate) fn check_entry(entry: &Entry) -> Result<(), &'static str> {
    if !matches!(entry.r#type.unwrap_or_default(), 0..=2) {
        return Err("unknown entry type");
    }
    if entry.term() == 0 || entry.index() == 0 {
        return Err("entry without term or index");
    }
    if entry.r#type() == EntryType::EntryConfChange && entry.data().is_empty() {
        return Err("configuration change without payload");
    }
    Ok(())
}

/// Decodes a hard state strictly.
///
/// # Errors
/// Describes the first invalid part.
pub(crate) fn read_state(data: &[u8]) -> Result<HardState, &'static str> {
    let mut state = HardState::default();
    let mut fields = Fields::new(data);
    while let Some((number, value)) = fields.next_field()? {
        match (number, value) {
            (1, wire::Value::Varint(term)) => state.term = Some(term),
            (2, wire::Value::Varint(vote)) => state.vote = Some(vote),
            (3, wire::Value::Varint(commit)) => state.commit = Some(commit),
            _ => return Err("unknown field in hard state"),
        }
    }
    if state.term() == 0 {
        return Err("hard state without term");
    }
    Ok(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_entries_are_rejected_with_the_reason() {
        let read = |bytes: &'static [u8]| read_entry(&bytes::Bytes::from_static(bytes));
        // The protobuf tags are 0x08 for the type, 0x10 for the term, 0x18 for the index, and 0x22 for the data.
        let change = read(&[0x08, 1, 0x10, 2, 0x18, 3, 0x22, 1, b'x']).expect("the entry is valid");
        assert_eq!(change.r#type(), EntryType::EntryConfChange);
        assert_eq!((change.term(), change.index(), change.data()), (2, 3, &b"x"[..]));
        let without_payload = "configuration change without payload";
        for (bytes, reason) in [
            (&[0x08, 3, 0x10, 2, 0x18, 3][..], "unknown entry type"),
            (&[0x10, 2, 0x18, 3, 0x28, 1][..], "unknown field in entry"),
            (&[0x10, 2][..], "entry without term or index"),
            (&[0x08, 1, 0x10, 2, 0x18, 3][..], without_payload),
            (&[0x08, 2, 0x10, 2, 0x18, 3][..], without_payload),
        ] {
            assert_eq!(read(bytes), Err(reason), "{bytes:?}");
        }
    }
}
