//! A strict reader of protobuf fields: they must be in ascending order, occur once, and have varints of the shortest
//! form.
//!
//! Ordinary decoders accept any order, repeated and unknown fields, and padded varints, so they would often accept a
//! log record with a flipped bit. The reader supports only the two wire types that the log uses. Callers map the field
//! numbers to the fields of a message.

use std::ops::Range;

/// The reason why a varint cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VarintError {
    /// The bytes end inside the varint.
    Short,
    /// The varint is longer than necessary, or exceeds 64 bits.
    Bad,
}

/// Decodes a varint. Returns the value and its size in bytes.
pub(crate) fn varint(bytes: &[u8]) -> Result<(u64, usize), VarintError> {
    let mut rest = bytes;
    let error = if bytes.len() < 10 { VarintError::Short } else { VarintError::Bad };
    let value = go::take_varint(&mut rest).ok_or(error)?;
    let size = bytes.len() - rest.len();
    match (size, bytes[size - 1]) {
        (2.., 0) | (10, 2..) => Err(VarintError::Bad),
        _ => Ok((value, size)),
    }
}

/// Encodes a varint. Returns a buffer and the number of used bytes.
pub(crate) fn encode_varint(mut value: u64) -> ([u8; 10], usize) {
    let mut bytes = [0; 10];
    let mut size = 0;
    loop {
        let low = (value & 0x7f) as u8;
        value >>= 7;
        bytes[size] = if value == 0 { low } else { low | 0x80 };
        size += 1;
        if value == 0 {
            return (bytes, size);
        }
    }
}

/// The value of a field: a number, or the range of its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Value {
    Varint(u64),
    Bytes(Range<usize>),
}

/// Iterates over the fields of a message.
#[derive(Debug)]
pub(crate) struct Fields<'a> {
    bytes: &'a [u8],
    /// Offset of the next field.
    at: usize,
    /// Number of the previous field; 0 before the first one.
    previous_number: u64,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, at: 0, previous_number: 0 }
    }

    /// Returns the number and the value of the next field, or `None` at the end.
    ///
    /// # Errors
    /// Describes the first invalid part.
    pub(crate) fn next_field(&mut self) -> Result<Option<(u64, Value)>, &'static str> {
        if self.at == self.bytes.len() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let number = tag >> 3;
        if number <= self.previous_number {
            return Err("field out of order");
        }
        self.previous_number = number;
        let value = match tag & 7 {
            0 => Value::Varint(self.varint()?),
            2 => {
                let len = usize::try_from(self.varint()?).map_err(|_| "field too long")?;
                let end = self.at.checked_add(len).filter(|end| *end <= self.bytes.len());
                let range = self.at..end.ok_or("field longer than its message")?;
                self.at = range.end;
                Value::Bytes(range)
            }
            _ => return Err("unknown wire type"),
        };
        Ok(Some((number, value)))
    }

    fn varint(&mut self) -> Result<u64, &'static str> {
        let (value, size) = varint(&self.bytes[self.at..]).map_err(|_| "malformed varint")?;
        self.at += size;
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_are_read_only_in_their_shortest_form() {
        let around = |bits: u32| [(1_u64 << bits) - 1, 1 << bits, (1 << bits) + 1];
        let numbers = (0..64).flat_map(around).chain([u64::MAX]);
        for number in numbers {
            let mut bytes = Vec::new();
            go::push_varint(&mut bytes, number);
            let size = bytes.len();
            assert_eq!(varint(&bytes), Ok((number, size)));
            assert_eq!(varint(&bytes[..size - 1]), Err(VarintError::Short), "{number}");
            // A longer form of the same number.
            bytes[size - 1] |= 0x80;
            bytes.push(0);
            assert_eq!(varint(&bytes), Err(VarintError::Bad), "{number}");
        }
        let too_large = [&[0xff; 9][..], &[2]].concat();
        assert_eq!(varint(&too_large), Err(VarintError::Bad));
    }
}
