//! Parses elements of DER that `x509-parser` does not expose.

/// Returns the content of the first DER element, and the bytes after it. The tag is not checked. Returns `None` if the
/// element is incomplete, or its length has an unsupported form.
///
/// The tag must have one byte. Unlike strict DER, a length may have more bytes than it needs.
pub(crate) fn element(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&[_, first], rest) = input.split_first_chunk::<2>()?;
    // `first` is the byte after the tag: either the length itself, or 0x80 plus the number of length bytes that follow.
    let (length, rest) = match first {
        0..=0x7f => (usize::from(first), rest),
        0x81..=0x84 => {
            let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
            (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length)
}

/// Returns a big-endian integer without its leading zero bytes.
pub(crate) fn without_leading_zeros(number: &[u8]) -> &[u8] {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    &number[zeros..]
}
