//! Strings in JSON. Source: Go's `encoding/json`.
//!
//! The output must equal Go's byte for byte, so that the log and the store contain the same JSON as with etcd.

use std::fmt::Write as _;

/// Returns the text as a JSON string, with quotes. Characters that are unsafe in HTML are escaped.
#[must_use]
pub fn quote_json(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for character in text.chars() {
        match character {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x08' => quoted.push_str("\\b"),
            '\x0c' => quoted.push_str("\\f"),
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' | '\0'..='\x1f' => {
                write!(quoted, "\\u{:04x}", u32::from(character)).expect("a string takes any text");
            }
            _ => quoted.push(character),
        }
    }
    quoted.push('"');
    quoted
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
