//! Decodes text files according to their byte-order mark.
//!
//! Some editors and shells on Windows save UTF-16, or UTF-8 with a byte-order mark. Text without a mark must be UTF-8,
//! and is otherwise rejected with the line of the first invalid byte. The encoding is not guessed, because a wrong
//! guess would silently change non-ASCII names in the file, such as paths.

use std::borrow::Cow;
use std::path::Path;

/// Decodes a file to text, without its byte-order mark.
///
/// # Errors
/// A message that explains how to correct the file:
/// - if the file is UTF-32 or invalid UTF-16;
/// - if the file is invalid UTF-8 or contains a zero character. This message includes the invalid byte and its line.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let bytes = decode_bom(bytes)?;
    let invalid_at = match std::str::from_utf8(&bytes) {
        // UTF-16 without a mark can be valid UTF-8 by accident. It is recognized by its zero bytes, which real text
        // does not contain.
        Ok(text) => match text.find('\0') {
            None => return Ok(text.to_owned()),
            Some(at) => at,
        },
        Err(error) => error.valid_up_to(),
    };
    let line = 1 + bytes.iter().take(invalid_at).filter(|byte| **byte == b'\n').count();
    let byte = bytes.get(invalid_at).copied().unwrap_or_default();
    Err(format!("line {line}: byte 0x{byte:02x} is not valid UTF-8; {ADVICE}"))
}

const ADVICE: &str = "save the file as UTF-8";

/// Returns the content of a file without its byte-order mark, converted to UTF-8 if the mark indicates UTF-16. Does not
/// check that other files are valid UTF-8, because a certificate file can contain text in any encoding around its PEM
/// blocks.
///
/// # Errors
/// If the file is UTF-32 or invalid UTF-16. The message says how to correct the file.
pub fn decode_bom(bytes: &[u8]) -> Result<Cow<'_, [u8]>, String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd_byte) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        let text = String::from_utf16(&units).ok().filter(|_| odd_byte.is_empty());
        text.map(|text| text.into_bytes().into()).ok_or_else(|| format!("invalid UTF-16; {ADVICE}"))
    };
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            Err(format!("the text is UTF-32; {ADVICE}"))
        }
        [0xff, 0xfe, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xfe, 0xff, text @ ..] => utf16(text, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, text @ ..] => Ok(text.into()),
        text => Ok(text.into()),
    }
}

/// Reads a file of the system's resolver, such as `/etc/hosts`. A missing or unreadable file counts as empty.
///
/// Unlike [`decode`], this replaces bytes that are not UTF-8. Such a file has no defined encoding, and a comment in
/// Latin-1 must not invalidate the other lines.
pub(crate) fn read_system_file(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_select_the_encoding() {
        let text = "# Z\u{fc}rich \u{1f511}\r\n";
        let units = || text.encode_utf16();
        let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
        for (mark, rest) in [
            (&b"\xff\xfe"[..], &little[..]),
            (b"\xfe\xff", &big),
            (b"\xef\xbb\xbf", text.as_bytes()),
            (b"", text.as_bytes()),
        ] {
            assert_eq!(decode(&[mark, rest].concat()), Ok(text.to_owned()), "{mark:?}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn errors_report_the_invalid_byte_or_the_encoding() {
        let check = |bytes: &[u8], want: &str| {
            let error = decode(bytes).expect_err("the bytes are not valid text");
            assert!(error.starts_with(want) && error.ends_with("as UTF-8"), "{error}");
        };
        check(b"name: a\ndata-dir: Z\xfcrich\n", "line 2: byte 0xfc");
        check(b"n\0a\0", "line 1: byte 0x00");
        check(b"\xff\xfea", "invalid UTF-16");
        check(b"\xff\xfe\x00\xd8", "invalid UTF-16");
        check(b"\xff\xfe\0\0a\0\0\0", "the text is UTF-32");
    }

    #[test]
    fn an_invalid_byte_does_not_discard_a_system_file() {
        let folder = tempfile::tempdir().expect("a temporary folder can be created");
        let path = folder.path().join("resolv.conf");
        assert_eq!(read_system_file(&path), "");
        std::fs::write(&path, b"# Z\xfcrich\nnameserver ::1\n").expect("the file can be written");
        assert_eq!(read_system_file(&path), "# Z\u{fffd}rich\nnameserver ::1\n");
    }
}
