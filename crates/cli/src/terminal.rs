//! Escapes the output for a terminal. Keys, values and names come from other users, and their control sequences could
//! hide text, change the window or fill the clipboard.
//!
//! All output of a command passes through this module, so no command or format needs to escape for safety. A view that
//! controls the terminal writes to it directly, and must escape its own text.

use std::io::{IsTerminal, Write};

/// Returns a stream that escapes control characters if it is a terminal, and otherwise keeps all bytes.
pub(crate) fn escape_if_terminal(
    stream: impl Write + IsTerminal + Send + 'static,
) -> Box<dyn Write + Send> {
    if stream.is_terminal() { Box::new(Escaping(stream)) } else { Box::new(stream) }
}

/// A stream that escapes each write separately. The parts of a split character are escaped as invalid UTF-8, so two
/// writes cannot form a control character.
struct Escaping<W>(W);

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.write_all(&escape(bytes)?)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.0.flush()
    }
}

/// Escapes invalid UTF-8, overrides of the text direction, and all control characters except tabs and line endings.
fn escape(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut text = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let mut characters = chunk.valid().chars().peekable();
        while let Some(character) = characters.next() {
            let code = u32::from(character);
            match character {
                '\t' | '\n' => write!(text, "{character}")?,
                '\r' if characters.peek() == Some(&'\n') => text.push(b'\r'),
                '\0'..' ' => write!(text, "\\x{code:02x}")?,
                // A string of JSON can contain these characters, and remains valid with this form.
                '\x7f'..='\u{9f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => {
                    write!(text, "\\u{code:04x}")?;
                }
                _ => text.extend(character.encode_utf8(&mut [0; 4]).bytes()),
            }
        }
        write!(text, "{}", chunk.invalid().escape_ascii())?;
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(writes: &[&[u8]]) -> String {
        let mut stream = Escaping(Vec::new());
        for bytes in writes {
            stream.write_all(bytes).expect("a vector accepts everything");
        }
        String::from_utf8(stream.0).expect("the output is UTF-8")
    }

    #[test]
    fn ordinary_text_is_unchanged() {
        let text = "a\tb\r\n\"k\u{f6}nig\" \\ \u{540d} \u{2502}\n";
        assert_eq!(shown(&[text.as_bytes()]), text);
    }

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(shown(&[b"\x1b]0;a\x07\0\x08\rb"]), r"\x1b]0;a\x07\x00\x08\x0db");
        assert_eq!(shown(&["\x7f\u{9b}\u{202e}\u{2066}".as_bytes()]), r"\u007f\u009b\u202e\u2066");
        assert_eq!(shown(&[b"\x9ba\xc2", b"\x9b"]), r"\x9ba\xc2\x9b");
    }
}
