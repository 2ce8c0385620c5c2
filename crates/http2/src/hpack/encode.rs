//! Encodes header blocks with literals and the static table. The encoder uses neither the dynamic table nor Huffman
//! coding.

use super::{integer, table};

/// Appends a field: as an index if the static table contains it (RFC 7541, section 6.1), otherwise as a literal without
/// indexing (section 6.2.2). These sections define the bit patterns and the lengths of the prefixes.
pub(crate) fn field(block: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    let (name_index, field_index) = table::find_static(name, value);
    if let Some(index) = field_index {
        integer::encode(0x80, 7, index, block);
        return;
    }
    integer::encode(0, 4, name_index.unwrap_or(0), block);
    if name_index.is_none() {
        encode_string(block, name);
    }
    encode_string(block, value);
}

fn encode_string(block: &mut Vec<u8>, text: &[u8]) {
    integer::encode(0, 7, text.len(), block);
    block.extend_from_slice(text);
}

/// The encoded instruction that sets the size of the dynamic table to 0. The encoder must send such a size update after
/// the peer has reduced the maximum size of the table (RFC 7541, section 4.2).
pub(crate) const TABLE_UNUSED: u8 = 0x20;

/// The encoded fields `:status: 200` and `content-type: application/grpc`, which start a gRPC response.
pub(crate) const GRPC_HEAD: &[u8] = b"\x88\x0f\x10\x10application/grpc";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constants_equal_the_encoders_output() {
        let mut block = Vec::new();
        field(&mut block, b":status", b"200");
        field(&mut block, b"content-type", b"application/grpc");
        assert_eq!(block, GRPC_HEAD);
        block.clear();
        field(&mut block, b"grpc-status", b"0");
        assert_eq!(block, crate::status::OK_BLOCK);
    }
}
