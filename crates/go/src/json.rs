//! Strings in JSON. Source: Go's `encoding/json`.
//!
//! The output must equal Go's byte for byte, so that the log and the store contain the same JSON as with etcd.

use std::io::Write as _;

/// Returns the text as a JSON string, with quotes. Characters that are unsafe in HTML are escaped.
#[must_use]
pub fn quote_json(text: &str) -> String {
    let mut quoted = Vec::with_capacity(text.len() + 2);
    push_json_string(&mut quoted, text, |character| {
        matches!(character, '<' | '>' | '&' | '\u{2028}' | '\u{2029}')
    });
    String::from_utf8(quoted).expect("only whole characters are replaced")
}

/// Appends the text as a JSON string, with quotes. `is_escaped` selects characters below U+10000 that are escaped
/// although JSON does not require it.
pub fn push_json_string(out: &mut Vec<u8>, text: &str, is_escaped: impl Fn(char) -> bool) {
    out.push(b'"');
    for character in text.chars() {
        match character {
            '"' => out.extend(b"\\\""),
            '\\' => out.extend(b"\\\\"),
            '\n' => out.extend(b"\\n"),
            '\r' => out.extend(b"\\r"),
            '\t' => out.extend(b"\\t"),
            '\x08' => out.extend(b"\\b"),
            '\x0c' => out.extend(b"\\f"),
            _ if character < ' ' || is_escaped(character) => {
                write!(out, "\\u{:04x}", u32::from(character)).expect("the output is in memory");
            }
            _ => out.extend(character.encode_utf8(&mut [0; 4]).bytes()),
        }
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_are_escaped_like_in_go() {
        let text = "a<b>&\"\\\n\r\t\u{8}\u{c}\0\u{1f}\u{7f}\u{2028}\u{2029}\u{e9}/'";
        let expected = concat!(
            r#""a\u003cb\u003e\u0026\"\\\n\r\t\b\f\u0000\u001f"#,
            "\u{7f}",
            r"\u2028\u2029",
            "\u{e9}/'\""
        );
        assert_eq!(quote_json(text), expected);
    }
}
