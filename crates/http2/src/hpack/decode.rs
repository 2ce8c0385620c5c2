//! Decoding of header blocks (RFC 7541, section 6).

use super::fields::Fields;
use super::name::{Name, is_legal_value};
use super::table::{STATIC_LEN, Table};
use super::{Undecodable, huffman, integer};

/// The decoder of a connection.
#[derive(Debug)]
pub(crate) struct Decoder {
    table: Table,
    /// The names in [`crate::Options::names`].
    listed: &'static [&'static str],
    /// The name and the value of the current literal.
    literal: Vec<u8>,
}

impl Decoder {
    pub(crate) fn new(listed: &'static [&'static str]) -> Self {
        Self { table: Table::new(), listed, literal: Vec::new() }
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
                // An index of a table.
                0x80.. => {
                    let index = integer::decode(first, 7, &mut block)?;
                    let row = self.table.get(index)?;
                    // The static table is constant, so it has `Name::OTHER` even for a name in `listed`.
                    let is_static = index <= STATIC_LEN;
                    let name = if is_static {
                        self.resolve_listed(row.name, row.name_text)
                    } else {
                        row.name
                    };
                    fields.push(name, row.legal, row.name_text, row.value);
                }
                // A literal that is added to the dynamic table.
                0x40.. => self.literal(first, 6, &mut block, fields)?,
                // A new size of the dynamic table, which is valid only at the start of a block.
                0x20.. if has_field => return Err(Undecodable),
                0x20.. => {
                    self.table.resize(integer::decode(first, 5, &mut block)?)?;
                    continue;
                }
                _ => self.literal(first, 4, &mut block, fields)?,
            }
            has_field = true;
        }
        Ok(())
    }

    /// Decodes a literal field. `bits` is the length of the prefix with the name's index: 6 if the
    /// field must be added to the dynamic table, or else 4.
    fn literal(
        &mut self,
        first: u8,
        bits: u32,
        block: &mut &[u8],
        fields: &mut Fields,
    ) -> Result<(), Undecodable> {
        let index = integer::decode(first, bits, block)?;
        let name = if index == 0 {
            decode_string(block, &mut self.literal)?;
            Name::of(&self.literal, self.listed)
        } else {
            let row = self.table.get(index)?;
            self.literal.extend_from_slice(row.name_text);
            self.resolve_listed(row.name, row.name_text)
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

    /// Returns the identifier of a name that [`crate::Options::names`] contains; `name` for others.
    fn resolve_listed(&self, name: Name, text: &[u8]) -> Name {
        let listed = if name == Name::OTHER { self.listed } else { &[] };
        let position = listed.iter().position(|listed| listed.as_bytes() == text);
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
    if first & 0x80 == 0 {
        out.extend_from_slice(encoded);
        return Ok(());
    }
    huffman::decode(encoded, out)
}

limits::limit! {
    /// Maximum capacity in bytes for the text of one header field that an idle connection keeps. Usual fields are
    /// shorter.
    const IDLE_LITERAL_BYTES_MAX: usize = 4 << 10, least 1;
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
            let head = [0, 1, b'a', u8::try_from(len).expect("a short value")];
            decoder.decode(&[&head[..], &value].concat(), &mut fields).expect("a valid block");
            assert_eq!(decoder.literal.capacity(), 20, "after {len} bytes");
            assert_eq!(fields.iter().map(|(_, _, value)| value).collect::<Vec<_>>(), [value]);
        }
    }
}
