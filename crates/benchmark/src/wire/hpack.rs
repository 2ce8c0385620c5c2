//! Encodes and decodes header blocks (RFC 7541), as far as a gRPC client needs it.
//!
//! [`Encoder`] writes the seven headers of a request. Two are in the static table, and the first request adds the other
//! five to the server's dynamic table. So the header block of later requests has a byte for each header, as with other clients.
//! [`Decoder`] maintains the client's dynamic table, and returns only the three headers in [`Head`].

use super::huffman;
use std::collections::VecDeque;
use std::sync::LazyLock;

/// The status fields of one header block, which contains either the headers or the trailers of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Head {
    /// The HTTP status code (`:status`).
    pub(crate) http: Option<u32>,
    /// The gRPC status code (`grpc-status`).
    pub(crate) grpc: Option<u32>,
    /// `grpc-message`, still percent-encoded.
    pub(crate) message: String,
}

/// Encodes the request headers of one connection.
#[derive(Debug)]
pub(crate) struct Encoder {
    authority: String,
    is_secure: bool,
    /// The token of a user. It must not change once it is sent.
    pub(super) auth_token: Option<String>,
    /// The headers in the server's table, oldest first, by their ids (see [`Encoder::header`]). The encoder assumes
    /// that the server never evicts them, because the few headers fit into a table of the default size.
    indexed: Vec<usize>,
    /// Whether headers are added to the server's table.
    uses_table: bool,
    /// Whether the next block must start with the new table size.
    sends_table_size: bool,
}

impl Encoder {
    pub(crate) fn new(authority: String, is_secure: bool) -> Self {
        Self {
            authority,
            is_secure,
            auth_token: None,
            indexed: Vec::new(),
            uses_table: true,
            sends_table_size: false,
        }
    }

    /// Handles the table size that the server announces in its settings. If it is below the default size, the encoder
    /// stops using the table for the rest of the connection.
    pub(crate) fn set_table_size(&mut self, bytes: u32) {
        if bytes < TABLE_BYTES && self.uses_table {
            self.uses_table = false;
            self.sends_table_size = true;
            self.indexed.clear();
        }
    }

    /// Encodes the header block of a request, and appends it to `out`. `path_id` identifies `path`: the caller always
    /// passes the same id for the same path, and different ids for different paths.
    pub(crate) fn block(&mut self, path_id: usize, path: &str, out: &mut Vec<u8>) {
        if std::mem::take(&mut self.sends_table_size) {
            // A dynamic table size update to 0 (section 6.3).
            out.push(0x20);
        }
        // `:method: POST` and `:scheme` from the static table.
        out.extend([0x83, 0x86 + u8::from(self.is_secure)]);
        self.header(FIXED.len() + 2 + path_id, STATIC_PATH, "", path, out);
        let authority = std::mem::take(&mut self.authority);
        self.header(FIXED.len(), STATIC_AUTHORITY, "", &authority, out);
        self.authority = authority;
        for (id, (name_index, name, value)) in FIXED.iter().enumerate() {
            self.header(id, *name_index, name, value, out);
        }
        if let Some(token) = self.auth_token.take() {
            self.header(FIXED.len() + 1, 0, "token", &token, out);
            self.auth_token = Some(token);
        }
    }

    /// Writes a header. `id` identifies the header within this encoder, and is never sent. It is the position in
    /// [`FIXED`] for a constant header, `FIXED.len()` for the authority, and higher for the rest. `name_index` is the
    /// index of the name in the static table. If it is 0, `name` is written instead.
    fn header(&mut self, id: usize, name_index: u8, name: &str, value: &str, out: &mut Vec<u8>) {
        if let Some(age) = self.indexed.iter().rev().position(|indexed| *indexed == id) {
            out.push(0x80 | seven_bits(STATIC_ENTRIES + 1 + age));
            return;
        }
        // A literal (section 6.2). The index of the name has a prefix of 6 bits if the header is added to the table.
        // Otherwise, the prefix has 4 bits, and an index from 15 on needs a second byte.
        if self.uses_table {
            out.push(0x40 | name_index);
            self.indexed.push(id);
        } else if name_index < 15 {
            out.push(name_index);
        } else {
            out.extend([15, name_index - 15]);
        }
        if name_index == 0 {
            encode_string(name, out);
        }
        encode_string(value, out);
    }
}

/// Constant headers: the index of the name in the static table (31 is `content-type`, 58 is `user-agent`, 0 is none),
/// the name if it has no index, and the value.
static FIXED: LazyLock<[(u8, &str, String); 3]> = LazyLock::new(|| {
    [
        (31, "", "application/grpc".to_owned()),
        (58, "", format!("quorate-benchmark/{}", api::version::QUORATE_VERSION)),
        (0, "te", "trailers".to_owned()),
    ]
});

const STATIC_PATH: u8 = 4;
const STATIC_AUTHORITY: u8 = 1;

/// Writes a string without Huffman coding.
fn encode_string(text: &str, out: &mut Vec<u8>) {
    if let Some(excess) = text.len().checked_sub(0x7f) {
        out.push(0x7f);
        go::push_varint(out, excess as u64);
    } else {
        out.push(seven_bits(text.len()));
    }
    out.extend_from_slice(text.as_bytes());
}

/// Encodes an integer that fits into a prefix of 7 bits.
fn seven_bits(number: usize) -> u8 {
    u8::try_from(number).ok().filter(|number| *number < 0x7f).expect("the number is below 127")
}

/// Decodes the header blocks of one connection.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    /// The dynamic table, newest entry first.
    table: VecDeque<Field>,
    /// The sum of the sizes of the entries.
    bytes: usize,
    /// The maximum of `bytes` that the server has set; `None` for the default, `TABLE_BYTES`.
    limit: Option<usize>,
}

/// Why a header block is invalid. The connection cannot be used any more, as the server's table is unknown.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Malformed(pub(crate) &'static str);

#[derive(Clone, Debug)]
struct Field {
    name: Name,
    name_bytes: usize,
    value_bytes: usize,
    /// Empty if `name` is `Name::Other`, because only the length of such a value is needed.
    value: Box<[u8]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Name {
    Status,
    GrpcStatus,
    GrpcMessage,
    Other,
}

impl Decoder {
    /// Decodes a complete header block.
    pub(crate) fn block(&mut self, block: &[u8]) -> Result<Head, Malformed> {
        let mut head = Head::default();
        let mut rest = block;
        while let Some(&first) = rest.first() {
            // The first bits select the representation (section 6): 1 is an indexed field, 01 a literal that is added
            // to the table, 001 an update of the table size, and 000 a literal that is not added.
            if first & 0x80 != 0 {
                let index = integer(&mut rest, 7)?;
                self.indexed(index, &mut head)?;
            } else if first & 0xc0 == 0x40 {
                let field = self.literal(&mut rest, 6)?;
                head.set(field.name, &field.value);
                self.insert(field);
            } else if first & 0xe0 == 0x20 {
                self.limit = Some(integer(&mut rest, 5)?);
                self.evict(0);
            } else {
                let field = self.literal(&mut rest, 4)?;
                head.set(field.name, &field.value);
            }
        }
        Ok(head)
    }

    fn indexed(&self, index: usize, head: &mut Head) -> Result<(), Malformed> {
        match index {
            0 => return Err(Malformed("an indexed header with index 0")),
            8..=14 => head.http = Some(STATIC_STATUS[index - 8]),
            1..=STATIC_ENTRIES => {}
            _ => {
                let field = self.entry(index)?;
                head.set(field.name, &field.value);
            }
        }
        Ok(())
    }

    fn entry(&self, index: usize) -> Result<&Field, Malformed> {
        let age = index - STATIC_ENTRIES - 1;
        self.table.get(age).ok_or(Malformed("an index beyond the table"))
    }

    fn literal(&self, rest: &mut &[u8], bits: u32) -> Result<Field, Malformed> {
        let index = integer(rest, bits)?;
        let (name, name_bytes) = match index {
            0 => {
                let text = decode_string(rest)?;
                let name = match &*text {
                    b":status" => Name::Status,
                    b"grpc-status" => Name::GrpcStatus,
                    b"grpc-message" => Name::GrpcMessage,
                    _ => Name::Other,
                };
                (name, text.len())
            }
            8..=14 => (Name::Status, STATIC_NAME_BYTES[index - 1].into()),
            1..=STATIC_ENTRIES => (Name::Other, STATIC_NAME_BYTES[index - 1].into()),
            _ => self.entry(index).map(|field| (field.name, field.name_bytes))?,
        };
        let value = decode_string(rest)?;
        let value_bytes = value.len();
        let value = if name == Name::Other { Box::default() } else { value.into() };
        Ok(Field { name, name_bytes, value_bytes, value })
    }

    fn insert(&mut self, field: Field) {
        self.evict(field.size());
        if field.size() <= self.limit() {
            self.bytes += field.size();
            self.table.push_front(field);
        }
    }

    /// Removes the oldest entries until `wanted` bytes fit into the table.
    fn evict(&mut self, wanted: usize) {
        while self.bytes + wanted > self.limit() {
            let Some(oldest) = self.table.pop_back() else { return };
            self.bytes -= oldest.size();
        }
    }

    fn limit(&self) -> usize {
        self.limit.unwrap_or(TABLE_BYTES as usize)
    }
}

impl Field {
    /// Returns the size of an entry as defined in the RFC.
    fn size(&self) -> usize {
        self.name_bytes + self.value_bytes + 32
    }
}

impl Head {
    fn set(&mut self, name: Name, value: &[u8]) {
        let number = || std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
        match name {
            Name::Status => self.http = number(),
            Name::GrpcStatus => self.grpc = number(),
            Name::GrpcMessage => self.message = String::from_utf8_lossy(value).into_owned(),
            Name::Other => {}
        }
    }
}

/// Decodes an integer whose prefix has `bits` bits.
fn integer(rest: &mut &[u8], bits: u32) -> Result<usize, Malformed> {
    let mask = (1_usize << bits) - 1;
    let (first, mut after) = rest.split_first().ok_or(Malformed("a truncated header block"))?;
    let mut value = usize::from(*first) & mask;
    if value == mask {
        for shift in (0..).step_by(7) {
            let (byte, next) = after.split_first().ok_or(Malformed("a truncated header block"))?;
            if shift > 28 {
                return Err(Malformed("an integer that is too large"));
            }
            after = next;
            value += usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                break;
            }
        }
    }
    *rest = after;
    Ok(value)
}

/// Decodes a string literal, with or without Huffman coding.
fn decode_string(rest: &mut &[u8]) -> Result<Vec<u8>, Malformed> {
    let is_huffman = rest.first().is_some_and(|first| first & 0x80 != 0);
    let length = integer(rest, 7)?;
    let (text, after) = rest.split_at_checked(length).ok_or(Malformed("a truncated string"))?;
    *rest = after;
    if is_huffman {
        return huffman::decode(text).ok_or(Malformed("an invalid Huffman code"));
    }
    Ok(text.to_vec())
}

/// The default size of the tables of the client and of the server.
const TABLE_BYTES: u32 = 4096;

/// The number of entries in the static table (RFC 7541, appendix A).
const STATIC_ENTRIES: usize = 61;
/// The values of the static entries 8 to 14, whose name is `:status`.
const STATIC_STATUS: [u32; 7] = [200, 204, 206, 304, 400, 404, 500];
/// The length of each name, starting with entry 1.
const STATIC_NAME_BYTES: [u8; STATIC_ENTRIES] = [
    10, 7, 7, 5, 5, 7, 7, 7, 7, 7, 7, 7, 7, 7, 14, 15, 15, 13, 6, 27, 3, 5, 13, 13, 19, 16, 16, 14,
    16, 13, 12, 6, 4, 4, 6, 7, 4, 4, 8, 17, 13, 8, 19, 13, 4, 8, 12, 18, 19, 5, 7, 7, 11, 6, 10,
    25, 17, 10, 4, 3, 16,
];

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_hex(hex: &str) -> Vec<u8> {
        let digits: Vec<u8> = hex.bytes().filter(|byte| *byte != b' ').collect();
        let pair = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16);
        digits.chunks(2).map(|two| pair(two).unwrap()).collect()
    }

    /// RFC 7541, C.6: three responses with Huffman coding, and evictions from a table of 256 bytes.
    #[test]
    fn example_responses_of_the_rfc_are_decoded() {
        let mut decoder = Decoder { limit: Some(256), ..Decoder::default() };
        let first = "4882 6402 5885 aec3 771a 4b61 96d0 7abe 9410 54d4 44a8 2005 9504 0b81 66e0
                     82a6 2d1b ff6e 919d 29ad 1718 63c7 8f0b 97c8 e9ae 82ae 43d3"
            .replace(['\n'], "");
        assert_eq!(decoder.block(&parse_hex(&first)).unwrap().http, Some(302));
        assert_eq!((decoder.table.len(), decoder.bytes), (4, 222));
        let second = parse_hex("4883 640e ffc1 c0bf");
        assert_eq!(decoder.block(&second).unwrap().http, Some(307));
        assert_eq!((decoder.table.len(), decoder.bytes), (4, 222));
        let third = "88c1 6196 d07a be94 1054 d444 a820 0595 040b 8166 e084 a62d 1bff c05a 839b
                     d9ab 77ad 94e7 821d d7f2 e6c7 b335 dfdf cd5b 3960 d5af 2708 7f36 72c1 ab27
                     0fb5 291f 9587 3160 65c0 03ed 4ee5 b106 3d50 07"
            .replace(['\n'], "");
        assert_eq!(decoder.block(&parse_hex(&third)).unwrap().http, Some(200));
        assert_eq!((decoder.table.len(), decoder.bytes), (3, 215));
    }

    #[test]
    fn literal_and_indexed_trailers_are_decoded() {
        let mut decoder = Decoder::default();
        let mut block = vec![0x40, 11];
        block.extend(b"grpc-status\x01");
        block.extend(b"0");
        block.extend([0x40, 12]);
        block.extend(b"grpc-message\x04a%20");
        let head = Head { http: None, grpc: Some(0), message: "a%20".into() };
        assert_eq!(decoder.block(&block), Ok(head.clone()));
        // 0x80 plus an index. The two new entries have the indexes 63 and 62. The indexes 64 and 0 do not exist.
        assert_eq!(decoder.block(&[0xbf, 0xbe]), Ok(head));
        assert!(decoder.block(&[0xc0]).is_err());
        assert!(decoder.block(&[0x80]).is_err());
        assert!(decoder.block(&[0x40, 5, b'a']).is_err());
    }

    /// The decoder accepts the output of the encoder, and the second block has a byte for each header.
    #[test]
    fn repeated_request_headers_are_encoded_as_indexes() {
        let mut encoder = Encoder::new("127.0.0.1:2379".into(), true);
        encoder.auth_token = Some("t".repeat(700));
        let mut decoder = Decoder::default();
        for _ in 0..2 {
            for (path_id, path) in ["/a/Put", "/a/Range"].into_iter().enumerate() {
                let mut block = Vec::new();
                encoder.block(path_id, path, &mut block);
                decoder.block(&block).unwrap();
            }
        }
        assert_eq!(decoder.table.len(), 7);
        let mut block = Vec::new();
        encoder.block(0, "/a/Put", &mut block);
        assert_eq!(block.len(), 8);
        encoder.set_table_size(0);
        let mut block = Vec::new();
        encoder.block(0, "/a/Put", &mut block);
        decoder.block(&block).unwrap();
        assert_eq!((block[0], decoder.table.len()), (0x20, 0));
    }
}
