//! [`Values`]: reads the top-level JSON values of an input, each with its line.
//!
//! The library parses a slice many times faster than a reader. So this collects lines until they contain a whole value.

use serde_json::{Deserializer, Value};
use std::io::BufRead;

/// The size up to which an incomplete value is parsed again after each line. A larger one must first double.
const SMALL_VALUE_BYTES: usize = 1 << 10;

/// An iterator over the top-level JSON values of an input.
#[derive(Debug)]
pub struct Values<R> {
    input: R,
    /// Whole lines. Only the last line of the input can lack its end.
    text: Vec<u8>,
    /// The position in `text` after the last value.
    start: usize,
    /// The number of the line at `start`.
    line: usize,
    has_ended: bool,
}

impl<R: BufRead> Values<R> {
    /// Starts at the first line of `input`.
    pub fn new(input: R) -> Self {
        Self { input, text: Vec::new(), start: 0, line: 1, has_ended: false }
    }

    fn read_more(&mut self) -> std::io::Result<()> {
        self.text.drain(..std::mem::take(&mut self.start));
        let known = self.text.len();
        let wanted = if known < SMALL_VALUE_BYTES { known + 1 } else { 2 * known };
        while self.text.len() < wanted && !self.has_ended {
            let read = self.input.read_until(b'\n', &mut self.text)?;
            self.has_ended = read == 0 || !self.text.ends_with(b"\n");
        }
        Ok(())
    }

    fn advance(&mut self, bytes: usize) {
        let end = self.start + bytes;
        self.line += memchr::memchr_iter(b'\n', &self.text[self.start..end]).count();
        self.start = end;
    }

    /// Ends the values with an error.
    fn fail(&mut self, line: usize, reason: String) -> (usize, Result<Value, String>) {
        (self.start, self.has_ended) = (self.text.len(), true);
        (line, Err(reason))
    }
}

impl<R: BufRead> Iterator for Values<R> {
    /// The number of the line on which a value ends, and the value.
    type Item = (usize, Result<Value, String>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let mut values = Deserializer::from_slice(&self.text[self.start..]).into_iter();
            match (values.next(), values.byte_offset()) {
                (Some(Ok(value)), bytes) => {
                    self.advance(bytes);
                    return Some((self.line, Ok(value)));
                }
                (Some(Err(error)), _) if self.has_ended || !error.is_eof() => {
                    return Some(self.fail(self.line + error.line() - 1, without_position(&error)));
                }
                (Some(Err(_)), _) => {}
                (None, _) if self.has_ended => return None,
                (None, spaces) => self.advance(spaces),
            }
            if let Err(error) = self.read_more() {
                let reason = format!("cannot read the input: {}", go::io_error_text(&error));
                return Some(self.fail(self.line, reason));
            }
        }
    }
}

/// Returns the message for a syntax error without its line and column, because the caller adds the line.
#[must_use]
pub fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let text = text.rsplit_once(" at line ").map_or(&*text, |(text, _)| text);
    match text {
        "invalid unicode code point" => {
            "the text is not valid UTF-8: save the file as UTF-8".to_owned()
        }
        text => format!("the text is not valid JSON: {text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_lines_are_those_of_the_whole_text() {
        let mut rng = testkit::Rng::new(1);
        let large = format!("[{}0]", "1,\n".repeat(2000));
        let parts = ["{}", "\n", "\r\n", " ", "12", "{\"a\":\n\"b\"}", &large, "[", "\"", "x"];
        for round in 0..2000 {
            let valid = &parts[..if round % 2 == 0 { 7 } else { 10 }];
            let text = String::from_iter((0..rng.below(8_usize)).map(|_| rng.pick(valid)));
            let mut whole = Deserializer::from_str(&text).into_iter::<Value>();
            let mut values = Values::new(text.as_bytes());
            while let Some(value) = whole.next() {
                let line = 1 + text[..whole.byte_offset()].matches('\n').count();
                let is_error = value.is_err();
                let expected = match value {
                    Ok(value) => (line, Ok(value)),
                    Err(error) => (error.line(), Err(without_position(&error))),
                };
                assert_eq!(values.next(), Some(expected), "{text:.99?}");
                if is_error {
                    break;
                }
            }
            assert_eq!(values.next(), None);
        }
    }
}
