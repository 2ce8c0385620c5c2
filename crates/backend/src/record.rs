//! Encodes and decodes records. There are two types of record:
//! - A *revision* is one version of a key, or its tombstone: an entry of etcd's bucket `key`.
//! - A *change* sets or deletes an entry in a small bucket. The small buckets are all other buckets of etcd.
//!
//! ```text
//!  0         4          8       10     11   12
//! +---------+----------+-------+------+----+-----+-------+
//! | crc u32 | value    | key   | kind | 0  | key | value |
//! |         | len u32  |len u16|  u8  | u8 |     |       |
//! +---------+----------+-------+------+----+-----+-------+
//!            '------------------ crc covers ------------'
//! ```
//! Numbers are little-endian. `kind` is 0 for a revision, 0x10 + n to set an entry of small bucket n, and 0x20 + n to
//! delete one. Key and value of a revision are those of etcd's bucket `key`. Byte 11 is reserved for flags,
//! and must be 0.

use crate::revision::PUT_KEY_BYTES;
use crate::{Bucket, KeyValue, Revision, RevisionKey};

/// Position of a record. It is valid until the store is opened again or the record is removed. It stays valid if
/// a rewrite of the segment moves the record: the fields still describe the original position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Location {
    /// Number of the segment to which the record was appended. For a record that existed when the store was opened, it
    /// is the number of the first segment in the record's file.
    pub segment: u32,
    /// Offset of the record in its file when it was appended, or when the store was opened.
    pub offset: u32,
    /// Size of the record in bytes, with its header.
    pub len: u32,
}

impl Location {
    /// Returns the size of the record's value, which is an encoded `mvccpb.KeyValue`. The record must be a revision
    /// that is not a tombstone. Only then is the record's key, an encoded revision number, `PUT_KEY_BYTES` long: a
    /// tombstone's key has an additional marker byte.
    #[must_use]
    pub fn value_len(self) -> usize {
        (self.len as usize).saturating_sub(HEAD_BYTES + PUT_KEY_BYTES)
    }
}

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Revision,
    Set(Bucket),
    Delete(Bucket),
}

/// A decoded record that borrows its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordRef<'a> {
    pub kind: Kind,
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub crc: u32,
    /// Size of the record in bytes, with its header.
    pub len: usize,
}

impl<'a> RecordRef<'a> {
    /// Parses the record of a revision. Returns `(revision, is_tombstone, value)`.
    ///
    /// # Errors
    /// Describes the invalid part. The record's CRC is valid, so an error means a bug in the writer, not damage on
    /// disk.
    pub(crate) fn revision(&self) -> Result<(Revision, bool, KeyValue<'a>), &'static str> {
        let key = RevisionKey::parse(self.key);
        let (revision, tombstone) = key.ok_or("a record with an invalid revision key")?;
        let value = KeyValue::parse(self.value).ok_or("a record with an invalid key-value pair")?;
        Ok((revision, tombstone, value))
    }
}

/// Size of a record's header: all fields before the key.
pub(crate) const HEAD_BYTES: usize = 12;
const SET: u8 = 0x10;
const DELETE: u8 = 0x20;

/// Appends a record and returns its CRC.
///
/// # Panics
/// If the key is longer than 65,535 bytes, or the value than 4 GiB. The limits for requests are much lower.
pub(crate) fn encode(out: &mut Vec<u8>, kind: Kind, key: &[u8], value: &[u8]) -> u32 {
    let kind = match kind {
        Kind::Revision => 0,
        Kind::Set(bucket) => SET + bucket as u8,
        Kind::Delete(bucket) => DELETE + bucket as u8,
    };
    let key_len = u16::try_from(key.len()).expect("keys of records are short");
    let value_len =
        u32::try_from(value.len()).expect("requests, which contain the values, are smaller");
    let at = out.len();
    out.reserve(HEAD_BYTES + key.len() + value.len());
    let mut head = [0; HEAD_BYTES];
    head[4..8].copy_from_slice(&value_len.to_le_bytes());
    head[8..10].copy_from_slice(&key_len.to_le_bytes());
    head[10] = kind;
    out.extend_from_slice(&head);
    out.extend_from_slice(key);
    out.extend_from_slice(value);
    let crc = crc32c::crc32c(&out[at + 4..]);
    out[at..at + 4].copy_from_slice(&crc.to_le_bytes());
    crc
}

/// Decodes the record at the start of `bytes` and checks its CRC. No other function checks a record against its CRC.
///
/// # Errors
/// Describes the first invalid part.
pub(crate) fn decode(bytes: &[u8]) -> Result<RecordRef<'_>, &'static str> {
    let record = decode_trusted(bytes)?;
    if crc32c::crc32c(&bytes[4..record.len]) != record.crc {
        return Err("a record with a wrong CRC");
    }
    Ok(record)
}

/// Decodes a record that this process has encoded or checked.
pub(crate) fn checked(bytes: &[u8]) -> RecordRef<'_> {
    decode_trusted(bytes).expect("the record was checked")
}

/// Like [`decode`], but without checking the CRC, for bytes that this process has just encoded or checked.
///
/// # Errors
/// Describes the first invalid part.
#[inline]
pub(crate) fn decode_trusted(bytes: &[u8]) -> Result<RecordRef<'_>, &'static str> {
    let head = bytes.first_chunk::<HEAD_BYTES>().ok_or("a truncated record header")?;
    let crc = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    let value_len = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
    let key_len = usize::from(u16::from_le_bytes([head[8], head[9]]));
    let value_len =
        usize::try_from(value_len).map_err(|_| "a value too large for this platform")?;
    let len = HEAD_BYTES + key_len + value_len;
    let record = bytes.get(..len).ok_or("a truncated record")?;
    let bucket = |number| Bucket::from_number(number).ok_or("a record of an unknown bucket");
    let kind = match head[10] {
        0 => Kind::Revision,
        kind @ SET..DELETE => Kind::Set(bucket(kind - SET)?),
        kind @ DELETE.. => Kind::Delete(bucket(kind - DELETE)?),
        _ => return Err("a record of an unknown kind"),
    };
    if head[11] != 0 {
        return Err("a record with an unknown flag");
    }
    let (key, value) = record[HEAD_BYTES..].split_at(key_len);
    Ok(RecordRef { kind, key, value, crc, len })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_flipped_bits_are_detected() {
        let kinds = [Kind::Revision, Kind::Set(Bucket::Meta), Kind::Delete(Bucket::Lease)];
        for kind in kinds {
            // Unrelated bytes before and after the record must not affect it.
            let mut bytes = vec![9; 3];
            let crc = encode(&mut bytes, kind, b"key", b"value");
            bytes.extend_from_slice(b"trailing");
            let bytes = &bytes[3..];
            let record = decode(bytes).unwrap();
            let expected = RecordRef { kind, key: b"key", value: b"value", crc, len: 20 };
            assert_eq!(record, expected);
            for bit in 0..record.len * 8 {
                let mut flipped = bytes.to_vec();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(decode(&flipped).is_err(), "bit {bit}");
            }
            assert!((0..record.len).all(|len| decode(&bytes[..len]).is_err()));
        }
    }

    #[test]
    fn revisions_with_an_invalid_key_or_value_are_rejected() {
        let revision = Revision { main: 3, sub: 1 };
        let (key, value) = (RevisionKey::new(revision, true), b"\x0a\x01k");
        let parse = |key: &[u8], value: &[u8]| {
            let mut bytes = Vec::new();
            encode(&mut bytes, Kind::Revision, key, value);
            decode(&bytes)
                .unwrap()
                .revision()
                .map(|(revision, tombstone, value)| (revision, tombstone, value.key.to_vec()))
        };
        assert_eq!(parse(key.as_bytes(), value), Ok((revision, true, b"k".to_vec())));
        assert_eq!(parse(b"key", value), Err("a record with an invalid revision key"));
        assert_eq!(parse(key.as_bytes(), b"\xff"), Err("a record with an invalid key-value pair"));
    }
}
