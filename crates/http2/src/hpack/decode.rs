//! Decoding of header blocks (RFC 7541, section 6).

use super::fields::Fields;
use super::name::{Name, is_legal_value};
use super::table::{STATIC_LEN, Table};
use super::{Undecodable, huffman, integer};

/// The decoder of a connection.
#[derive(Debug)]
pub(crate) struct Decoder {
    table: Table,
    /// The additional header names that the application reads ([`crate::Options::names`]). Each has its own [`Name`].
    extra_names: &'static [&'static str],
    /// Buffer for the literal field that is being decoded: its name, followed by its value. Empty between fields.
    literal: Vec<u8>,
}

impl Decoder {
    pub(crate) fn new(extra_names: &'static [&'static str]) -> Self {
        Self { table: Table::new(), extra_names, literal: Vec::new() }
    }

    /// Decodes a complete header block. Replaces the content of `fields`.
    pub(crate) fn decode(
        &mut self,
        mut block: &[u8],
        fields: &mut Fields,
    ) -> Result<(), Undecodable> {
        fields.clear();
        let mut has_field = false;
        while let Some((&first, rest)) = block.split_first() {
            block = rest;
            // The first bits determine the representation of a field (sections 6.1 to 6.3).
            match first {
                // An index into the static or the dynamic table, in a prefix of 7 bits.
                0x80.. => {
                    let index = integer::decode(first, 7, &mut block)?;
                    let entry = self.table.get(index)?;
                    // `Name::OTHER` marks a name without an identifier of its own. The static table is constant, so it
                    // uses `Name::OTHER` for `extra_names` too, and their identifiers must be looked up here. Names in
                    // the dynamic table were resolved when they were inserted.
                    let is_static = index <= STATIC_LEN;
                    let name = if is_static {
                        self.resolve_extra_name(entry.name, entry.name_text)
                    } else {
                        entry.name
                    };
                    // `legal` is true if the value has only valid characters.
                    fields.push(name, entry.legal, entry.name_text, entry.value);
                }
                // A literal that is added to the dynamic table.
                0x40.. => self.literal(first, 6, &mut block, fields)?,
                // A new size of the dynamic table, which is valid only at the start of a block.
                0x20.. if has_field => return Err(Undecodable),
                0x20.. => {
                    self.table.resize(integer::decode(first, 5, &mut block)?)?;
                    continue;
                }
                // A literal that is not added to the dynamic table.
                _ => self.literal(first, 4, &mut block, fields)?,
            }
            has_field = true;
        }
        Ok(())
    }

    /// Decodes a literal field. `first` is its first byte, whose lowest `bits` bits start the table index of the name.
    /// `bits` is 6 if the field must be added to the dynamic table, and 4 otherwise.
    fn literal(
        &mut self,
        first: u8,
        bits: u32,
        block: &mut &[u8],
        fields: &mut Fields,
    ) -> Result<(), Undecodable> {
        let index = integer::decode(first, bits, block)?;
        // The index 0 means that the name follows as a string.
        let name = if index == 0 {
            decode_string(block, &mut self.literal)?;
            Name::of(&self.literal, self.extra_names)
        } else {
            let entry = self.table.get(index)?;
            self.literal.extend_from_slice(entry.name_text);
            self.resolve_extra_name(entry.name, entry.name_text)
        };
        let name_len = self.literal.len();
        decode_string(block, &mut self.literal)?;
        let (name_text, value) = self.literal.split_at(name_len);
        fields.push(name, is_legal_value(value), name_text, value);
        if bits == 6 {
            self.table.insert(name, name_text, value);
        }
        // Frees the memory that a large field needed.
        self.literal.clear();
        self.literal.shrink_to(IDLE_LITERAL_BYTES_MAX.get());
        Ok(())
    }

    /// If `name` is [`Name::OTHER`] and `extra_names` contains `text`, returns the identifier of that extra name.
    /// Otherwise, returns `name` unchanged.
    fn resolve_extra_name(&self, name: Name, text: &[u8]) -> Name {
        let candidates = if name == Name::OTHER { self.extra_names } else { &[] };
        let position = candidates.iter().position(|candidate| candidate.as_bytes() == text);
        position.map_or(name, Name::listed)
    }

    #[cfg(test)]
    pub(super) fn table(&mut self) -> &mut Table {
        &mut self.table
    }
}

/// Decodes a string (section 5.2) and appends it to `out`.
fn decode_string(block: &mut &[u8], out: &mut Vec<u8>) -> Result<(), Undecodable> {
    let (&first, rest) = block.split_first().ok_or(Undecodable)?;
    *block = rest;
    let len = integer::decode(first, 7, block)?;
    let (encoded, rest) = block.split_at_checked(len).ok_or(Undecodable)?;
    *block = rest;
    // The highest bit is set if the string is Huffman-coded.
    if first & 0x80 == 0 {
        out.extend_from_slice(encoded);
        return Ok(());
    }
    huffman::decode(encoded, out)
}

limits::limit! {
    /// Maximum capacity in bytes that the decoder's buffer keeps after a literal field. Usual fields are shorter, so
    /// they need no new allocation.
    const IDLE_LITERAL_BYTES_MAX: usize = 4 << 10, random_min 1;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_a_large_field_is_freed() {
        let _limit = IDLE_LITERAL_BYTES_MAX.set(20);
        let (mut decoder, mut fields) = (Decoder::new(&[]), Fields::new(1 << 16));
        for len in [19, 100] {
            let value = vec![b'v'; len];
            // A literal field with a name as a string (0), the name `a` of 1 byte, and the length of the value.
            let head = [0, 1, b'a', u8::try_from(len).expect("a short value")];
            decoder.decode(&[&head[..], &value].concat(), &mut fields).expect("a valid block");
            assert_eq!(decoder.literal.capacity(), 20, "after {len} bytes");
            assert_eq!(fields.iter().map(|(_, _, value)| value).collect::<Vec<_>>(), [value]);
        }
    }
}
