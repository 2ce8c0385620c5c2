//! Converts the bytes of files and of standard input to text.
//!
//! Text is UTF-8, unless a byte-order mark selects UTF-16, as editors and shells on Windows write it. `encoding_rs`
//! decides this. The encoding is never guessed, because a wrong guess would silently change names and paths.

use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;
use std::io::{self, BufRead, Cursor, Read as _};

/// Decodes a file to text, without its byte-order mark.
///
/// # Errors
/// If the file has a malformed byte or a zero character. The message names the line and the remedy.
pub fn decode_text(bytes: &[u8]) -> Result<String, String> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    // A zero is valid in Unicode, but it would silently end a YAML document, or become part of a password.
    if !is_malformed && !text.contains('\0') {
        return Ok(text.into_owned());
    }
    let valid_start = text.split([char::REPLACEMENT_CHARACTER, '\0']).next().unwrap_or_default();
    let line = valid_start.split('\n').count();
    Err(format!("line {line}: the text is not valid {}; save the file as UTF-8", encoding.name()))
}

/// Same as [`decode_text`], but replaces malformed bytes with U+FFFD.
///
/// Use it only for files whose data is ASCII, such as PEM. Their comments can be in any encoding, and a replacement
/// within their data makes that data invalid.
#[must_use]
pub fn decode_text_lossy(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// Waits for the first line of `input`, and returns the input without its byte-order mark. Input in UTF-16 is read to
/// its end, and converted to UTF-8. Other bytes are unchanged, because keys and values can be binary.
///
/// `encoding_rs_io` does not fit: it replaces malformed UTF-16 silently, and it waits for three bytes, which an empty
/// line on a terminal does not have.
///
/// # Errors
/// If the input cannot be read, or is invalid UTF-16.
pub fn decode_stream(mut input: Box<dyn BufRead + Send>) -> io::Result<Box<dyn BufRead + Send>> {
    let mut start = Vec::new();
    input.read_until(b'\n', &mut start)?;
    if !start.ends_with(b"\n") {
        // The input has ended. After Ctrl-D, the next read from a terminal would wait for another line.
        input = Box::new(io::empty());
    }
    let (encoding, mark_len) = Encoding::for_bom(&start).unwrap_or((UTF_8, 0));
    if encoding == UTF_8 {
        return Ok(Box::new(Cursor::new(start.split_off(mark_len)).chain(input)));
    }
    input.read_to_end(&mut start)?;
    Ok(Box::new(Cursor::new(decode_text(&start).map_err(io::Error::other)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes a stream that delivers one byte at a time.
    fn read_stream(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let input = io::BufReader::with_capacity(1, Cursor::new(bytes.to_vec()));
        let mut decoded = Vec::new();
        decode_stream(Box::new(input))?.read_to_end(&mut decoded)?;
        Ok(decoded)
    }

    #[test]
    fn byte_order_marks_select_the_encoding() {
        let text = "# Z\u{fc}rich \u{1f511}\r\nsecond line";
        let units = || text.encode_utf16();
        let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
        for (mark, rest) in [
            (&b"\xff\xfe"[..], &little[..]),
            (b"\xfe\xff", &big),
            (b"\xef\xbb\xbf", text.as_bytes()),
            (b"", text.as_bytes()),
        ] {
            let file = [mark, rest].concat();
            assert_eq!(decode_text(&file), Ok(text.to_owned()), "{mark:?}");
            assert_eq!(decode_text_lossy(&file), text, "{mark:?}");
            assert_eq!(read_stream(&file).unwrap(), text.as_bytes(), "{mark:?}");
        }
        assert_eq!(decode_text(b""), Ok(String::new()));
    }

    #[test]
    fn errors_report_the_line_and_the_remedy() {
        let check = |bytes: &[u8], want: &str| {
            assert_eq!(decode_text(bytes), Err(format!("{want}; save the file as UTF-8")));
        };
        check(b"name: a\ndata-dir: Z\xfcrich\n", "line 2: the text is not valid UTF-8");
        check(b"\xff\xfea", "line 1: the text is not valid UTF-16LE");
        check(b"\xff\xfe\n\0\x00\xd8", "line 2: the text is not valid UTF-16LE");
        // UTF-16 without a mark, and UTF-32.
        check(b"n\0a\0", "line 1: the text is not valid UTF-8");
        check(b"\xff\xfe\0\0a\0\0\0", "line 1: the text is not valid UTF-16LE");
    }

    #[test]
    fn malformed_utf16_in_a_stream_is_an_error() {
        let error = read_stream(b"\xff\xfea\0\n\0\x00\xd8").unwrap_err();
        assert!(error.to_string().starts_with("line 2: "), "{error}");
    }
}
