//! Reads single fields of protobuf messages without decoding the whole messages.
//!
//! The benchmarks need only one or two numbers of a response. Scanning for them takes a tenth of the time of decoding,
//! which matters if the servers run on the same machine. The rest of the message is not validated.

use go::take_varint;

/// An iterator over the fields of a message, as pairs of field number and value. It stops at invalid bytes.
#[derive(Clone, Debug)]
pub(crate) struct Fields<'a>(&'a [u8]);

/// The value of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    /// A number with a fixed size, which etcd's API does not have.
    Other,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(message: &'a [u8]) -> Self {
        Self(message)
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = (u64, Value<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let tag = take_varint(&mut self.0)?;
        // The lowest three bits are the wire type: 0 is a varint, 2 is a length followed by that many bytes, 1 is a
        // number of 64 bits, and 5 is a number of 32 bits. The other bits are the field number.
        let value = match tag & 7 {
            0 => Value::Number(take_varint(&mut self.0)?),
            2 => {
                let length = usize::try_from(take_varint(&mut self.0)?).ok()?;
                Value::Bytes(take(&mut self.0, length)?)
            }
            1 => take(&mut self.0, 8).map(|_| Value::Other)?,
            5 => take(&mut self.0, 4).map(|_| Value::Other)?,
            _ => return None,
        };
        Some((tag >> 3, value))
    }
}

/// Returns the value of the first varint with the field number `field`. Returns 0 if there is none, because
/// protobuf omits a field whose value is 0.
pub(crate) fn number(message: &[u8], field: u64) -> i64 {
    let value = Fields::new(message).find_map(|(number, value)| match value {
        Value::Number(value) if number == field => Some(value),
        _ => None,
    });
    value.unwrap_or(0).cast_signed()
}

/// Returns the bytes of the first occurrence of a field.
pub(crate) fn bytes(message: &[u8], field: u64) -> Option<&[u8]> {
    all_bytes(message, field).next()
}

/// Returns the bytes of each occurrence of a field.
pub(crate) fn all_bytes(message: &[u8], field: u64) -> impl Iterator<Item = &[u8]> {
    Fields::new(message).filter_map(move |(number, value)| match value {
        Value::Bytes(bytes) if number == field => Some(bytes),
        _ => None,
    })
}

/// Returns the revision in the header of a response, or 0 if it is missing.
pub(crate) fn revision(response: &[u8]) -> i64 {
    bytes(response, HEADER).map_or(0, |header| number(header, HEADER_REVISION))
}

/// The field number of `header`, which is the same in all responses that have one.
const HEADER: u64 = 1;
/// The field number of `revision` in `ResponseHeader`.
const HEADER_REVISION: u64 = 3;

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(taken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::{RangeResponse, ResponseHeader};
    use api::mvccpb::KeyValue;
    use prost::Message as _;

    #[test]
    fn fields_of_responses_are_found() {
        let header = ResponseHeader { revision: 300, member_id: u64::MAX, ..Default::default() };
        let kv = |key: &'static [u8]| KeyValue { key: key.into(), ..Default::default() };
        let response = RangeResponse {
            header: Some(header),
            kvs: vec![kv(b"a"), kv(b"b")],
            count: -1,
            more: true,
        };
        let message = response.encode_to_vec();
        assert_eq!(revision(&message), 300);
        // The fields of `RangeResponse`: 2 is `kvs`, 3 is `more`, 4 is `count`, and 9 does not exist.
        assert_eq!((number(&message, 3), number(&message, 4), number(&message, 9)), (1, -1, 0));
        // Field 1 of `KeyValue` is `key`.
        let keys: Vec<_> = all_bytes(&message, 2).filter_map(|kv| bytes(kv, 1)).collect();
        assert_eq!(keys, [b"a", b"b"]);
        // A truncated message ends the iteration without a panic. The whole message has 5 fields (`kvs` twice).
        for end in 0..message.len() {
            assert!(Fields::new(&message[..end]).count() <= 5);
        }
    }
}
