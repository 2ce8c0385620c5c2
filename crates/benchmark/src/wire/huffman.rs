//! Decodes the Huffman code of header strings (RFC 7541, appendix B).
//!
//! The code is canonical: the code words are ordered by length, and those of the same length by symbol. So their
//! lengths determine all code words.

use std::sync::LazyLock;

/// For each byte value (symbol), the length of its code word in bits, as a letter: `a` is [`SHORTEST`], `b` is one bit
/// more, and so on.
const LENGTHS: &[u8; 256] = b"isxxxxxxxtzxxzxxxxxxxxzxxxxxxxxxbffhibdgffdgdbbbaaabbbbbbbcdkbhf\
ibccccccccccccccccccccccdcdioijbkabababbbaccbbbabcbaabccccckgjix\
prpprrrsrssssststtrstssssqrsrsstrqprrssqsrrtqrssqqrqsrssprrrsrrs\
vvporsruvvvwwvtuoqvwwvwtqqvvxwwwptpqrqqsrruuttvsvwvvwwwwwxwwwwwv";

const SHORTEST: usize = 5;
const LONGEST: usize = 30;

struct Code {
    /// `first[bits]` is the pair `(first_code, start)`: the lowest code word with a length of `bits`, and the position
    /// of its symbol in `symbols`. The symbols of that length end at the `start` of the next element, so the array has
    /// one more element after that for [`LONGEST`].
    first: [(u32, usize); LONGEST + 2],
    /// The symbols in the order of their code words.
    symbols: Vec<u8>,
}

static CODE: LazyLock<Code> = LazyLock::new(|| {
    let length = |symbol: u8| SHORTEST + usize::from(LENGTHS[usize::from(symbol)] - b'a');
    let mut symbols: Vec<u8> = (0..=u8::MAX).collect();
    symbols.sort_by_key(|symbol| length(*symbol));
    let mut first = [(0, 0); LONGEST + 2];
    let (mut code, mut position) = (0_u32, 0);
    for (bits, entry) in first.iter_mut().enumerate().skip(1) {
        code <<= 1;
        *entry = (code, position);
        let count = symbols.iter().filter(|symbol| length(**symbol) == bits).count();
        position += count;
        code += u32::try_from(count).expect("there are 256 symbols");
    }
    Code { first, symbols }
});

/// Returns the decoded text, or `None` if the input is invalid.
pub(super) fn decode(encoded: &[u8]) -> Option<Vec<u8>> {
    let table = &*CODE;
    let mut text = Vec::with_capacity(encoded.len() * 8 / SHORTEST);
    let (mut code, mut bits) = (0_u32, 0_usize);
    for byte in encoded {
        for shift in (0..8).rev() {
            code = (code << 1) | u32::from((byte >> shift) & 1);
            bits += 1;
            if bits > LONGEST {
                return None;
            }
            // The code words of this length are consecutive from `first_code`, and stand for `symbols[start..end]`.
            let ((first_code, start), (_, end)) = (table.first[bits], table.first[bits + 1]);
            let offset = code.checked_sub(first_code).map(|offset| offset as usize);
            if let Some(offset) = offset.filter(|offset| start + offset < end) {
                text.push(table.symbols[start + offset]);
                (code, bits) = (0, 0);
            }
        }
    }
    // The remaining bits are padding. It must be shorter than a byte, and be a prefix of the end-of-string symbol,
    // which consists of 30 ones.
    (bits < 8 && code == (1 << bits) - 1).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn example_strings_of_the_rfc_are_decoded() {
        // RFC 7541, C.4.
        let encoded = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        assert_eq!(decode(&encoded).unwrap(), b"www.example.com");
        assert_eq!(decode(&[0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf]).unwrap(), b"no-cache");
    }

    #[test]
    fn padding_must_be_ones_and_shorter_than_a_byte() {
        // The code word of `0` is five zeros, so the last three bits of the first byte are padding.
        assert_eq!(decode(&[0x07]).unwrap(), b"0");
        assert_eq!(decode(&[0x00]), None);
        assert_eq!(decode(&[0x07, 0xff]), None);
    }
}
