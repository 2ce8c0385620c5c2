//! HPACK's integers (RFC 7541, section 5.1).
//!
//! An integer starts in the lowest bits of a byte, called the prefix. If it does not fit, all bits of the prefix are
//! set, and the rest of the value follows in groups of 7 bits, lowest group first.

use super::Undecodable;

/// Decodes an integer whose prefix consists of the lowest `bits` bits of `first`. `input` starts after the byte
/// `first`. Removes the further bytes of the integer from `input`.
pub(super) fn decode(first: u8, bits: u32, input: &mut &[u8]) -> Result<usize, Undecodable> {
    let mask = u8::MAX >> (8 - bits);
    let mut value = usize::from(first & mask);
    if value < usize::from(mask) {
        return Ok(value);
    }
    // Valid lengths and indexes need at most four more bytes.
    for group in 0..4 {
        let (&byte, remaining) = input.split_first().ok_or(Undecodable)?;
        *input = remaining;
        value += usize::from(byte & 0x7f) << (7 * group);
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(Undecodable)
}

/// Appends `value` with a prefix of `bits` bits. `pattern` contains the higher bits of the first byte.
pub(super) fn encode(pattern: u8, bits: u32, value: usize, out: &mut Vec<u8>) {
    let mask = u8::MAX >> (8 - bits);
    let small = u8::try_from(value).ok().filter(|value| *value < mask);
    if let Some(value) = small {
        out.push(pattern | value);
        return;
    }
    out.push(pattern | mask);
    let mut remaining = value - usize::from(mask);
    while remaining >= 0x80 {
        out.push(remaining.to_le_bytes()[0] | 0x80);
        remaining >>= 7;
    }
    out.push(remaining.to_le_bytes()[0]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_of_the_rfc_are_decoded() {
        for (value, bits, bytes) in
            [(10, 5, &[10][..]), (1337, 5, &[31, 154, 10]), (42, 8, &[42]), (31, 5, &[31, 0])]
        {
            let mut out = Vec::new();
            encode(0, bits, value, &mut out);
            assert_eq!(out, bytes);
            let mut remaining = &out[1..];
            assert_eq!(decode(out[0], bits, &mut remaining), Ok(value));
            assert!(remaining.is_empty());
        }
    }

    #[test]
    fn small_and_large_integers_are_decoded_as_encoded() {
        let mut out = Vec::new();
        let large = [1 << 14, 1 << 21].into_iter();
        for value in (0..20_000).chain(large.flat_map(|value| value - 1..value + 130)) {
            for (bits, pattern) in [(4, 0), (5, 0x20), (6, 0x40), (7, 0x80)] {
                out.clear();
                encode(pattern, bits, value, &mut out);
                let mut remaining = &out[1..];
                assert_eq!(decode(out[0], bits, &mut remaining), Ok(value), "{bits} bits");
                assert!(remaining.is_empty() && out[0] & pattern == pattern, "{value}");
            }
        }
    }

    #[test]
    fn invalid_integers_are_rejected() {
        // The first integer has too many bytes, and the second one is incomplete.
        assert_eq!(decode(0xff, 7, &mut &[0xff; 9][..]), Err(Undecodable));
        assert_eq!(decode(0xff, 7, &mut &[0x80][..]), Err(Undecodable));
    }
}
