//! Adds and removes quotes and escape sequences.
//!
//! Source: Go's `strconv/quote.go`.

use std::fmt::Write as _;

/// Returns text in double quotes (`strconv.Quote`, `%q`). The text can be invalid UTF-8.
#[must_use]
pub fn quote(text: impl AsRef<[u8]>) -> String {
    let mut quoted = String::from("\"");
    for chunk in text.as_ref().utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' => quoted.push_str("\\\""),
                character => push_escaped(&mut quoted, character),
            }
        }
        for byte in chunk.invalid() {
            push(&mut quoted, format_args!("\\x{byte:02x}"));
        }
    }
    quoted.push('"');
    quoted
}

/// Returns a character in single quotes (`strconv.QuoteRune`, `%q`).
#[must_use]
pub fn quote_char(character: char) -> String {
    let mut quoted = String::from("'");
    match character {
        '\'' => quoted.push_str("\\'"),
        character => push_escaped(&mut quoted, character),
    }
    quoted.push('\'');
    quoted
}

/// Returns true for letters, marks, numbers, punctuation, symbols and the space of ASCII (`strconv.IsPrint`).
#[must_use]
pub fn is_printable(character: char) -> bool {
    if character.is_ascii() {
        return !character.is_ascii_control();
    }
    // `escape_debug` escapes invisible characters as Go does. It would also escape a combining accent at the start of a text,
    // so an `a` is put before the character.
    !format!("a{character}").escape_debug().any(|letter| letter == '\\')
}

fn push(text: &mut String, part: std::fmt::Arguments<'_>) {
    text.write_fmt(part).expect("writing to a string does not fail");
}

/// Appends a character, as an escape sequence if necessary. Does not escape quotation marks, as each caller needs a
/// different one escaped.
fn push_escaped(text: &mut String, character: char) {
    match character {
        '\\' => text.push_str("\\\\"),
        '\x07' => text.push_str("\\a"),
        '\x08' => text.push_str("\\b"),
        '\x0c' => text.push_str("\\f"),
        '\n' => text.push_str("\\n"),
        '\r' => text.push_str("\\r"),
        '\t' => text.push_str("\\t"),
        '\x0b' => text.push_str("\\v"),
        '\0'..' ' | '\x7f' => push(text, format_args!("\\x{:02x}", u32::from(character))),
        _ if is_printable(character) => text.push(character),
        '\u{80}'..='\u{ffff}' => push(text, format_args!("\\u{:04x}", u32::from(character))),
        _ => push(text, format_args!("\\U{:08x}", u32::from(character))),
    }
}

/// Parses a quoted string at the start of `text`, in double quotes or backquotes
/// (`strconv.Unquote`). Returns its content and the rest of `text`, or `None` if `text` does not start with a valid
/// quoted string. Unlike Go, this does not replace invalid UTF-8, and does not remove carriage returns from text in
/// backquotes.
#[must_use]
pub fn unquote(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let (&opening_quote, mut rest) = text.split_first()?;
    if opening_quote == b'`' {
        let end = rest.iter().position(|byte| *byte == b'`')?;
        return Some((rest[..end].to_vec(), &rest[end + 1..]));
    }
    if opening_quote != b'"' {
        return None;
    }
    let mut unquoted = Vec::new();
    loop {
        let (&byte, after) = rest.split_first()?;
        rest = match byte {
            b'"' => return Some((unquoted, after)),
            b'\n' => return None,
            b'\\' => unescape(after, &mut unquoted)?,
            _ => {
                unquoted.push(byte);
                after
            }
        };
    }
}

/// Decodes an escape sequence, and appends its character or byte to `unquoted`. `text` starts after the backslash.
/// Returns the text after the sequence, or `None` if the sequence is invalid.
fn unescape<'a>(text: &'a [u8], unquoted: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (&escape, after) = text.split_first()?;
    let parse_number = |digits: &[u8], base| {
        // `from_str_radix` would accept a sign.
        let digits = std::str::from_utf8(digits).ok().filter(|digits| !digits.starts_with('+'))?;
        u32::from_str_radix(digits, base).ok()
    };
    let hex_digit_count = match escape {
        b'0'..=b'7' => {
            let (octal, after) = text.split_at_checked(3)?;
            unquoted.push(u8::try_from(parse_number(octal, 8)?).ok()?);
            return Some(after);
        }
        b'x' => 2,
        b'u' => 4,
        b'U' => 8,
        _ => {
            // The second list has the byte for each escape letter in the first list.
            let index = b"abfnrtv\\\"".iter().position(|letter| *letter == escape)?;
            unquoted.push(b"\x07\x08\x0c\n\r\t\x0b\\\""[index]);
            return Some(after);
        }
    };
    let (code, after) = after.split_at_checked(hex_digit_count)?;
    let code = parse_number(code, 16)?;
    match escape {
        b'x' => unquoted.push(u8::try_from(code).ok()?),
        _ => unquoted.extend(char::from_u32(code)?.to_string().as_bytes()),
    }
    Some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_quoted_as_in_go() {
        let check = |text: &[u8], want: &str| assert_eq!(quote(text), want);
        check(b"a\"b'\\c\n\x01\x7f", r#""a\"b'\\c\n\x01\x7f""#);
        check(b"\x07\x08\t\x0b\x0c\r", r#""\a\b\t\v\f\r""#);
        check(b"a\xffb", r#""a\xffb""#);
        check(
            "k\u{f6}nig e\u{301}\u{a0}\u{200b}\u{e0001}".as_bytes(),
            "\"k\u{f6}nig e\u{301}\\u00a0\\u200b\\U000e0001\"",
        );
    }

    #[test]
    fn characters_are_quoted_as_in_go() {
        let check = |character: char, want: &str| assert_eq!(quote_char(character), want);
        check('x', "'x'");
        check('"', "'\"'");
        check('\'', r"'\''");
        check('\\', r"'\\'");
        check('\x07', r"'\a'");
        check('\x1f', r"'\x1f'");
        check('\u{a0}', r"'\u00a0'");
        check('\u{ad}', r"'\u00ad'");
        check('\u{ff}', "'\u{ff}'");
    }

    #[test]
    fn quoted_text_is_unquoted() {
        let check = |text: &[u8], want: &[u8]| {
            let with_rest = [text, b"rest"].concat();
            assert_eq!(unquote(&with_rest), Some((want.to_vec(), &b"rest"[..])), "{text:?}");
        };
        for text in [&b"a\"b\\c\n\x01\x7f\xff"[..], "k\u{f6}nig".as_bytes(), b""] {
            check(quote(text).as_bytes(), text);
        }
        check(br#""\101\377\u00e4""#, b"A\xff\xc3\xa4");
        check(br#""\U0001f600""#, "\u{1f600}".as_bytes());
        check(b"`a\\n\"`", b"a\\n\"");
        for wrong in [
            &b"\"a"[..],
            b"\"a\nb\"",
            b"`a",
            b"a",
            b"",
            br#""\q""#,
            br#""\'""#,
            br#""\x1""#,
            br#""\x+1""#,
            br#""\9""#,
            br#""\400""#,
            br#""\ud800""#,
        ] {
            assert_eq!(unquote(wrong), None, "{wrong:?}");
        }
    }
}
