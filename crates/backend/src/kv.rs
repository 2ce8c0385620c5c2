//! Encodes and decodes an `mvccpb.KeyValue`, the value of each revision in the store. Decoding copies nothing, and
//! encoding needs one allocation.
//!
//! The encoding is protobuf. Each field starts with a tag, `field number << 3 | wire type`. The wire types are:
//! - 0: a varint;
//! - 2: bytes with a length;
//! - 1 (a 64-bit number) and 5 (a 32-bit number): a `KeyValue` has no such fields, so decoding skips them.
//!
//! Encoding produces a canonical form: fields in ascending order, without those that are zero or empty. Decoding
//! accepts any order and unknown fields, because values are also imported from database files of etcd.

use go::{push_varint, take_varint};

/// The fields of an `mvccpb.KeyValue`, borrowed from its encoded form.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyValue<'a> {
    /// The user's key.
    pub key: &'a [u8],
    /// The revision that created the key.
    pub create_revision: i64,
    /// The revision of this record, or 0 in a deletion.
    pub mod_revision: i64,
    /// Number of times that the key was put since its creation.
    pub version: i64,
    /// The user's value.
    pub value: &'a [u8],
    /// ID of the lease to which the key is attached, or 0 for none.
    pub lease: i64,
}

impl<'a> KeyValue<'a> {
    /// Decodes a value. Returns `None` if it is invalid. A known field with another wire type counts as unknown.
    #[must_use]
    #[inline]
    pub fn parse(mut bytes: &'a [u8]) -> Option<Self> {
        let mut parsed = Self::default();
        while !bytes.is_empty() {
            let tag = take_varint(&mut bytes)?;
            let (field, wire) = (tag >> 3, tag & 7);
            match wire {
                0 => {
                    let number = take_varint(&mut bytes)?.cast_signed();
                    match field {
                        2 => parsed.create_revision = number,
                        3 => parsed.mod_revision = number,
                        4 => parsed.version = number,
                        6 => parsed.lease = number,
                        _ => {}
                    }
                }
                2 => {
                    let len = usize::try_from(take_varint(&mut bytes)?).ok()?;
                    let data = bytes.get(..len)?;
                    bytes = &bytes[len..];
                    match field {
                        1 => parsed.key = data,
                        5 => parsed.value = data,
                        _ => {}
                    }
                }
                1 => bytes = bytes.get(8..)?,
                5 => bytes = bytes.get(4..)?,
                _ => return None,
            }
        }
        Some(parsed)
    }

    /// Returns the canonical encoding.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let numbers = self.numbers();
        let mut out = Vec::with_capacity(self.encoded_len());
        push_data(&mut out, 1 << 3 | 2, self.key);
        for (tag, number) in numbers {
            push_number(&mut out, tag, number);
        }
        push_data(&mut out, 5 << 3 | 2, self.value);
        push_number(&mut out, 6 << 3, self.lease);
        out
    }

    /// Returns the size of the canonical encoding.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        let number_len =
            |number: i64| if number == 0 { 0 } else { 1 + varint_len(number.cast_unsigned()) };
        let data_len = |data: &[u8]| {
            if data.is_empty() { 0 } else { 1 + varint_len(data.len() as u64) + data.len() }
        };
        data_len(self.key)
            + self.numbers().iter().map(|(_, number)| number_len(*number)).sum::<usize>()
            + data_len(self.value)
            + number_len(self.lease)
    }

    /// Returns the tags and values of the fields 2 to 4, which are encoded between the key and the value.
    fn numbers(&self) -> [(u8, i64); 3] {
        [(2 << 3, self.create_revision), (3 << 3, self.mod_revision), (4 << 3, self.version)]
    }
}

fn push_number(out: &mut Vec<u8>, tag: u8, number: i64) {
    if number != 0 {
        out.push(tag);
        push_varint(out, number.cast_unsigned());
    }
}

fn push_data(out: &mut Vec<u8>, tag: u8, data: &[u8]) {
    if !data.is_empty() {
        out.push(tag);
        push_varint(out, data.len() as u64);
        out.extend_from_slice(data);
    }
}

/// Returns the encoded size of a varint.
fn varint_len(value: u64) -> usize {
    let bits = 64 - (value | 1).leading_zeros();
    bits.div_ceil(7) as usize
}

/// Returns the length of the common prefix of two keys.
#[must_use]
#[inline]
pub fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    // A key can have a megabyte, and a block takes no longer to compare than a byte.
    const BLOCK_BYTES: usize = 16;
    let blocks = a.as_chunks::<BLOCK_BYTES>().0.iter().zip(b.as_chunks::<BLOCK_BYTES>().0);
    let start = BLOCK_BYTES * blocks.take_while(|(a, b)| a == b).count();
    start + a[start..].iter().zip(&b[start..]).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_etcds_format() {
        // The record for `foo=bar` at revision 2, as written by etcd.
        let bytes = b"\x0a\x03foo\x10\x02\x18\x02\x20\x01\x2a\x03bar";
        let original = KeyValue {
            key: b"foo",
            create_revision: 2,
            mod_revision: 2,
            version: 1,
            value: b"bar",
            lease: 0,
        };
        assert_eq!(KeyValue::parse(bytes), Some(original));
        assert_eq!(original.encode(), bytes);
        let with_lease = b"\x0a\x01k\x30\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
        assert_eq!(KeyValue::parse(with_lease).unwrap().lease, -1);
        // Incomplete bytes, a missing number, the unsupported wire type 3, and a varint of more than 10 bytes.
        for bad in
            [&b"\x0a\x09foo"[..], b"\x10", b"\x0b", b"\x80\x80\x80\x80\x80\x80\x80\x80\x80\x80"]
        {
            assert_eq!(KeyValue::parse(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn encoded_values_have_no_spare_capacity() {
        for number in [0, 1, 127, 128, 1 << 35, i64::MAX, -1] {
            for len in [0, 1, 127, 128, 70_000] {
                let value = vec![7; len];
                let original = KeyValue {
                    key: b"k",
                    create_revision: number,
                    mod_revision: number,
                    version: number,
                    value: &value,
                    lease: number,
                };
                let bytes = original.encode();
                assert_eq!(bytes.capacity(), bytes.len());
                assert_eq!(KeyValue::parse(&bytes), Some(original));
            }
        }
    }

    #[test]
    fn varints_round_trip() {
        for value in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
            let mut bytes = Vec::new();
            push_varint(&mut bytes, value);
            let mut rest = &*bytes;
            assert_eq!((take_varint(&mut rest), rest.len()), (Some(value), 0));
        }
    }

    #[test]
    fn a_common_prefix_ends_at_the_first_difference_or_at_the_shorter_key() {
        let key = [7; 50];
        for len in 0..key.len() {
            let mut other = key;
            other[len] = 8;
            assert_eq!(common_prefix_len(&key, &other), len);
            assert_eq!(common_prefix_len(&key[..len], &key), len);
            assert_eq!(common_prefix_len(&key, &key[..len]), len);
        }
    }
}
