//! The Huffman code of RFC 7541, appendix B.
//!
//! The code is canonical: symbols have consecutive codes, ordered by length, then by value. So the
//! lengths define the code, and the tables are computed at compile time.

use super::Undecodable;

/// Decodes `encoded` and appends the result to `text`.
pub(super) fn decode(encoded: &[u8], text: &mut Vec<u8>) -> Result<(), Undecodable> {
    let mut remaining = encoded.iter();
    // `bits` contains the bits that are not decoded yet, aligned to its most significant bit. `count` is the number of
    // these bits.
    let (mut bits, mut count) = (0_u64, 0_u32);
    loop {
        // Refill `bits` while it has space for a whole byte.
        while count <= 56 {
            let Some(&byte) = remaining.next() else { break };
            bits |= u64::from(byte) << (56 - count);
            count += 8;
        }
        if count == 0 {
            return Ok(());
        }
        // `window` is `bits`, filled up with ones, as if the input continued with padding.
        let window = if count < 64 { bits | u64::MAX >> count } else { bits };
        let entry = SHORT_CODES[(window >> (64 - SHORT_BITS)) as usize];
        let (symbol, len) =
            if entry == 0 { find_long_code(window) } else { (entry >> 4, u32::from(entry & 15)) };
        if len > count {
            // The input ends within a code, so the remaining bits must be padding: fewer than 8 bits, all ones.
            let is_padding = window == u64::MAX && count < 8;
            return if is_padding { Ok(()) } else { Err(Undecodable) };
        }
        // The end-of-string symbol (256) is not allowed in a string, and does not fit into a byte.
        text.push(u8::try_from(symbol).map_err(|_| Undecodable)?);
        bits <<= len;
        count -= len;
    }
}

/// Returns the symbol and the length of the code at the start of `window`, if the code is too long for `SHORT_CODES`.
fn find_long_code(window: u64) -> (u16, u32) {
    for len in SHORT_BITS + 1..=BITS_MAX {
        let index = len as usize;
        let code = u32::try_from(window >> (64 - len)).expect("a code has at most thirty bits");
        let offset = code.wrapping_sub(CODE.first[index]);
        if offset < CODE.count[index] {
            return (CODE.sorted[(CODE.shorter_codes[index] + offset) as usize], len);
        }
    }
    unreachable!("the code is complete: every window begins with a symbol");
}

/// Encodes `text` and appends the result to `encoded`.
#[cfg(test)]
pub(super) fn encode(text: &[u8], encoded: &mut Vec<u8>) {
    let (mut bits, mut count) = (0_u64, 0_u32);
    for &byte in text {
        let len = u32::from(LENGTHS[usize::from(byte)]);
        let offset = CODE.sorted.iter().position(|symbol| *symbol == u16::from(byte)).unwrap();
        let offset = u32::try_from(offset).unwrap() - CODE.shorter_codes[len as usize];
        bits |= u64::from(CODE.first[len as usize] + offset) << (64 - count - len);
        count += len;
        while count >= 8 {
            encoded.push((bits >> 56) as u8);
            bits <<= 8;
            count -= 8;
        }
    }
    if count > 0 {
        encoded.push((bits >> 56) as u8 | 0xff >> count);
    }
}

/// Number of symbols: the 256 byte values, and the end-of-string symbol.
const SYMBOLS: usize = 257;
/// Length of the longest code in bits.
const BITS_MAX: u32 = 30;

/// Codes up to this length are found with one table lookup. Most header fields have no longer ones.
const SHORT_BITS: u32 = 10;

/// The codes of all symbols, grouped by length. The index of the first three arrays is a length in bits.
struct Canonical {
    /// The first code of each length.
    first: [u32; BITS_MAX as usize + 1],
    /// The number of codes of each length.
    count: [u32; BITS_MAX as usize + 1],
    /// For each length, the number of shorter codes. This is the position in `sorted` of the first
    /// symbol whose code has that length.
    shorter_codes: [u32; BITS_MAX as usize + 1],
    /// The symbols, ordered by code.
    sorted: [u16; SYMBOLS],
}

static CODE: Canonical = canonical_code();

#[expect(clippy::cast_possible_truncation, reason = "a symbol has nine bits")]
const fn canonical_code() -> Canonical {
    let mut code = Canonical {
        first: [0; BITS_MAX as usize + 1],
        count: [0; BITS_MAX as usize + 1],
        shorter_codes: [0; BITS_MAX as usize + 1],
        sorted: [0; SYMBOLS],
    };
    let (mut next, mut sorted_len, mut len) = (0, 0, 1);
    while len <= BITS_MAX as usize {
        next <<= 1;
        code.first[len] = next;
        code.shorter_codes[len] = sorted_len;
        let mut symbol = 0;
        while symbol < SYMBOLS {
            if LENGTHS[symbol] as usize == len {
                code.sorted[sorted_len as usize] = symbol as u16;
                sorted_len += 1;
                code.count[len] += 1;
                next += 1;
            }
            symbol += 1;
        }
        len += 1;
    }
    code
}

/// A table whose index is the next [`SHORT_BITS`] bits of the input. An entry is `symbol << 4 | length` for the code
/// with which these bits start, or 0 if that code has more than [`SHORT_BITS`] bits.
static SHORT_CODES: [u16; 1 << SHORT_BITS] = short_code_table();

#[expect(clippy::cast_possible_truncation, reason = "a length has four bits here")]
const fn short_code_table() -> [u16; 1 << SHORT_BITS] {
    let mut short = [0; 1 << SHORT_BITS];
    let code = canonical_code();
    let mut len = 1;
    while len <= SHORT_BITS {
        let mut offset = 0;
        while offset < code.count[len as usize] {
            let symbol = code.sorted[(code.shorter_codes[len as usize] + offset) as usize];
            // Any bits can follow this symbol's code in the input, so fill all entries whose index starts with it.
            let following_bits = SHORT_BITS - len;
            let mut index = (code.first[len as usize] + offset) << following_bits;
            let end = index + (1 << following_bits);
            while index < end {
                short[index as usize] = symbol << 4 | len as u16;
                index += 1;
            }
            offset += 1;
        }
        len += 1;
    }
    short
}

/// The length of each symbol's code in bits: 256 bytes, then the end of the string.
const LENGTHS: [u8; SYMBOLS] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5,
    5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6,
    6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22,
    23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22,
    21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20,
    22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19,
    21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22,
    22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
];

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decoded(encoded: &[u8]) -> Result<Vec<u8>, Undecodable> {
        let mut text = Vec::new();
        decode(encoded, &mut text).map(|()| text)
    }

    #[test]
    fn single_symbols_are_decoded_and_invalid_endings_are_rejected() {
        // Codes: '0' is 00000, 'a' is 00011, NUL is ten ones and 000, and the end-of-string symbol is thirty ones.
        assert_eq!(
            decoded(&[0b0000_0111, 0b1111_1111]),
            Err(Undecodable),
            "padding must be shorter than a byte"
        );
        assert_eq!(decoded(&[0b0000_0111]), Ok(b"0".to_vec()));
        assert_eq!(decoded(&[0b0001_1111]), Ok(b"a".to_vec()));
        assert_eq!(decoded(&[0xff, 0b1100_0111]), Ok(vec![0]));
        assert_eq!(decoded(&[0xff; 4]), Err(Undecodable), "the EOS symbol is not permitted");
        assert_eq!(decoded(&[0b0001_1110]), Err(Undecodable), "padding must consist of ones");
        assert_eq!(decoded(&[]), Ok(vec![]));
    }

    proptest! {
        #[test]
        fn decoding_reverses_encoding(text in prop::collection::vec(any::<u8>(), 0..200)) {
            let mut encoded = Vec::new();
            encode(&text, &mut encoded);
            prop_assert_eq!(decoded(&encoded), Ok(text));
        }

        #[test]
        fn each_text_has_only_one_valid_encoding(encoded in prop::collection::vec(any::<u8>(), 0..64)) {
            if let Ok(text) = decoded(&encoded) {
                let mut again = Vec::new();
                encode(&text, &mut again);
                prop_assert_eq!(again, encoded);
            }
        }
    }
}
