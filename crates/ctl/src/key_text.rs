//! Escapes keys, names and error messages for a terminal. Control characters, invalid UTF-8 and marks for right-to-left
//! text could change the terminal's output, and a space at the end of a key would be invisible.

use go::quote;

/// The longest key that is shown completely, in bytes. A key can have 1.5 MiB.
const KEY_BYTES_MAX: usize = 200;

/// Returns a key on one line. Quotes with Go's escape sequences are added unless the key is unambiguous without them.
/// Different keys have different texts, except for keys that are too long to be shown completely.
pub(crate) fn key_text(key: &[u8]) -> String {
    if key.len() > KEY_BYTES_MAX {
        // The character at the end can be incomplete, and is then shown as bytes.
        return format!("{}...", quote(&key[..KEY_BYTES_MAX]));
    }
    let quoted = quote(key);
    let plain = &quoted[1..quoted.len() - 1];
    // A key with another first character could look like a label of the output, such as `-` or `(other)`.
    let is_plain = plain.as_bytes() == key
        && plain.starts_with(|first: char| first.is_alphanumeric() || "/_.".contains(first))
        && !plain.contains(' ');
    if is_plain { plain.to_owned() } else { quoted }
}

/// Returns a message on one line, with escape sequences for control characters and invisible ones. It does not change the
/// result of `go::shell_word`, so apply it after that function, and never before.
pub(crate) fn message_text(message: &str) -> String {
    let escaped = |letter: char| match go::is_printable(letter) {
        true => letter.to_string(),
        false => letter.escape_debug().to_string(),
    };
    message.chars().map(escaped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_quoted_if_necessary() {
        let check = |key: &[u8], want: &str| assert_eq!(key_text(key), want);
        check(b"/registry/pods/", "/registry/pods/");
        check("/k\u{f6}nig/\u{540d}".as_bytes(), "/k\u{f6}nig/\u{540d}");
        check(b"", "\"\"");
        check(b"-", "\"-\"");
        check(b"(other)", "\"(other)\"");
        check(b"a ", "\"a \"");
        check(b"\"a\"", r#""\"a\"""#);
        check(br"a\n", r#""a\\n""#);
        check(b"a\nb\x1b[2J\x7f", r#""a\nb\x1b[2J\x7f""#);
        check(b"a\xff", r#""a\xff""#);
        check("a\u{202e}b\u{200f}\u{9b}".as_bytes(), "\"a\\u202eb\\u200f\\u009b\"");
        check("\u{301}a".as_bytes(), "\"\u{301}a\"");
    }

    #[test]
    fn long_keys_are_truncated() {
        let text = key_text(&[b'a'; 1000]);
        assert_eq!(text, format!("\"{}\"...", "a".repeat(KEY_BYTES_MAX)));
    }

    /// Keys of random bytes, with more of the bytes that have a special meaning.
    #[test]
    fn texts_have_no_control_characters_and_can_be_read_back() {
        let special = b"\"\\\n\r\x1b\x9b\xc2\xe2\x80\xae /a-";
        let mut state = 7_u32;
        let mut random = |below: usize| {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            usize::try_from(state >> 16).expect("16 bits fit into usize") % below
        };
        for _ in 0..20_000 {
            let key: Vec<u8> = (0..random(12))
                .map(|_| match random(3) {
                    0 => u8::try_from(random(256)).expect("the number is below 256"),
                    _ => special[random(special.len())],
                })
                .collect();
            let text = key_text(&key);
            assert!(!text.contains(char::is_control), "{text:?}");
            let read = match text.starts_with('"') {
                true => go::unquote(text.as_bytes()).expect("the text is a valid quoted string").0,
                false => text.clone().into_bytes(),
            };
            assert_eq!(read, key, "{text}");
        }
    }

    #[test]
    fn messages_keep_combining_marks() {
        let name = "\u{e0a}\u{e37}\u{e48}\u{e2d} e\u{301}";
        assert_eq!(message_text(name), name);
    }

    #[test]
    fn messages_cannot_control_the_terminal() {
        let text = message_text("can't reach \"a\"\n\u{1b}]0;x\u{7}\u{202e}");
        assert_eq!(text, "can't reach \"a\"\\n\\u{1b}]0;x\\u{7}\\u{202e}");
    }
}
