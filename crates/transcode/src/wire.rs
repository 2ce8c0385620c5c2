//! Reads encoded messages (protocol buffers) field by field, for the conversion to JSON and text.

use api::schema::{Field, Kind, Message};

/// The bytes are not a message of the expected type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the bytes are not a message of the expected type")]
pub struct Malformed;

/// The encoded value of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WireValue<'a> {
    /// A varint, or the bits of the `f64` in a field of [`Kind::Double`].
    Number(u64),
    /// A string, bytes, a nested message, or a packed list of numbers, without the length before it.
    Bytes(&'a [u8]),
}

/// A reader for the fields of an encoded message, in their encoded order. It skips fields that are not in the schema.
pub(crate) struct Fields<'a> {
    message: &'static Message,
    remaining: &'a [u8],
    /// The index in the schema at which the search for the next field starts. Encoders write fields
    /// in ascending order, so the next field is probably the same or a later one.
    hint: usize,
}

impl<'a> Fields<'a> {
    pub(crate) fn of(message: &'static Message, bytes: &'a [u8]) -> Self {
        Self { message, remaining: bytes, hint: 0 }
    }

    /// Returns the next field that the schema knows, with its value, or `None` at the end of the message.
    pub(crate) fn next(&mut self) -> Result<Option<(&'static Field, WireValue<'a>)>, Malformed> {
        while !self.remaining.is_empty() {
            let tag = read_varint(&mut self.remaining)?;
            let number = u32::try_from(tag >> 3).map_err(|_| Malformed)?;
            // The lowest three bits are the wire type: 0 is a varint, and 2 is a length followed by that many bytes.
            let value = match tag & 7 {
                0 => WireValue::Number(read_varint(&mut self.remaining)?),
                // Types 1 and 5 are numbers of 8 and 4 bytes. The schema uses type 1 only for `Double`, and never uses
                // type 5. This is not checked: another known field with one of these types is returned as bytes.
                1 => WireValue::Bytes(self.take(8)?),
                2 => {
                    let len = usize::try_from(read_varint(&mut self.remaining)?)
                        .map_err(|_| Malformed)?;
                    WireValue::Bytes(self.take(len)?)
                }
                5 => WireValue::Bytes(self.take(4)?),
                _ => return Err(Malformed),
            };
            let Some(field) = self.find(number) else { continue };
            let value = match (field.kind, value) {
                (Kind::Double, WireValue::Bytes(bytes)) => {
                    let bits = bytes.try_into().map_err(|_| Malformed)?;
                    WireValue::Number(u64::from_le_bytes(bits))
                }
                (Kind::Double, WireValue::Number(_)) => return Err(Malformed),
                (_, value) => value,
            };
            return Ok(Some((field, value)));
        }
        Ok(None)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], Malformed> {
        let (taken, remaining) = self.remaining.split_at_checked(len).ok_or(Malformed)?;
        self.remaining = remaining;
        Ok(taken)
    }

    /// Returns the field of the schema that has this field number.
    fn find(&mut self, number: u32) -> Option<&'static Field> {
        let fields = self.message.fields;
        let matches = |field: &Field| field.number == number;
        let from_hint = fields[self.hint..].iter().position(matches).map(|index| self.hint + index);
        let index = from_hint.or_else(|| fields.iter().position(matches))?;
        self.hint = index;
        Some(&fields[index])
    }
}

/// Reads a varint, and advances `bytes` past it.
pub(crate) fn read_varint(bytes: &mut &[u8]) -> Result<u64, Malformed> {
    go::take_varint(bytes).ok_or(Malformed)
}
