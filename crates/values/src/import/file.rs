//! Reads the entries of a file that is in memory.
//!
//! A tree of JSON values takes up to a hundred times the memory of its text. So a long list is read one element at a time,
//! also in a response of `get -w json`.

use super::{Entry, Parser, without_position};
use serde_json::{Deserializer, Value};

/// The number of values up to which a text is parsed as a whole. An entry has about ten.
const FEW_VALUES: usize = 1000;

/// The number of lists and responses that may contain a long list.
const DEPTH_MAX: usize = 16;

/// Returns the entries of a file in their order.
///
/// # Errors
/// The file is invalid, or its format is unclear. The text starts with the line, if one is the cause.
pub fn read_entries(file: &[u8]) -> Result<Vec<Entry>, String> {
    let mut reader = Reader { file, position: 0, parser: Parser::default(), entries: Vec::new() };
    while reader.peek().is_some() {
        reader.read(0)?;
    }
    reader.parser.finish()?;
    Ok(reader.entries)
}

/// Returns true if the JSON value at the start of `text` contains so few values that its tree takes little memory.
#[must_use]
pub fn has_few_values(text: &[u8]) -> bool {
    let mut depth = 0_usize;
    let mut values = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;

    for byte in text.trim_ascii_start() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' if is_in_string => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'{' | b'[' => {
                depth += 1;
                values += 1;
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => values += 1,
            _ => {}
        }
        if depth == 0 || values > FEW_VALUES {
            break;
        }
    }
    values <= FEW_VALUES
}

struct Reader<'a> {
    file: &'a [u8],
    position: usize,
    parser: Parser,
    entries: Vec<Entry>,
}

impl Reader<'_> {
    /// Adds the entries of the next value, which `depth` lists and responses contain. Returns true if it is an object with
    /// a string in its field `value`.
    fn read(&mut self, depth: usize) -> Result<bool, String> {
        if depth < DEPTH_MAX && !has_few_values(&self.file[self.position..]) {
            if self.accept(b'[') {
                self.read_list(depth + 1)?;
            } else {
                self.read_response(depth + 1)?;
            }
            return Ok(false);
        }

        let value = self.parse()?;
        let has_value = value["value"].is_string();
        for pair in self.parser.pairs(value, depth > 0) {
            let entry = pair.map_err(|reason| self.error(&reason))?;
            self.entries.push(entry);
        }
        Ok(has_value)
    }

    /// Reads a long list after its bracket, as [`Parser::pairs`] does.
    fn read_list(&mut self, depth: usize) -> Result<(), String> {
        let start = self.entries.len();
        let mut has_values = self.read(depth)?;
        while self.accept(b',') {
            has_values |= self.read(depth)?;
        }
        self.expect(b']')?;

        if has_values {
            for entry in &mut self.entries[start..] {
                entry.value.get_or_insert_default();
            }
        }
        Ok(())
    }

    /// Reads an object with many values, which only the response to `get -w json` has.
    fn read_response(&mut self, depth: usize) -> Result<(), String> {
        self.expect(b'{')?;
        let mut has_header = false;
        loop {
            let name = self.parse()?;
            self.expect(b':')?;
            has_header |= name == "header";
            if name == "kvs" {
                self.read(depth)?;
            } else {
                self.parse()?;
            }
            if !self.accept(b',') {
                break;
            }
        }
        self.expect(b'}')?;

        if has_header { Ok(()) } else { Err(self.error(TOO_MANY_FIELDS)) }
    }

    /// Parses the next value as a whole.
    fn parse(&mut self) -> Result<Value, String> {
        let text = &self.file[self.position..];
        if !has_few_values(text) {
            return Err(self.error(TOO_MANY_FIELDS));
        }

        let mut values = Deserializer::from_slice(text).into_iter::<Value>();
        match values.next() {
            Some(Ok(value)) => {
                self.position += values.byte_offset();
                Ok(value)
            }
            Some(Err(error)) => {
                let line = self.line() + error.line().saturating_sub(1);
                Err(format!("line {line}: {}", without_position(&error)))
            }
            None => Err(self.error("the text is not valid JSON: EOF while parsing a value")),
        }
    }

    /// Skips white space, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        while matches!(self.file.get(self.position), Some(b' ' | b'\t' | b'\r' | b'\n')) {
            self.position += 1;
        }
        self.file.get(self.position).copied()
    }

    /// Skips the next byte and returns true if it is `byte`.
    fn accept(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.position += usize::from(is_next);
        is_next
    }

    fn expect(&mut self, byte: u8) -> Result<(), String> {
        if self.accept(byte) {
            return Ok(());
        }
        Err(self.error(&format!("the text is not valid JSON: expected `{}`", char::from(byte))))
    }

    fn line(&self) -> usize {
        1 + memchr::memchr_iter(b'\n', &self.file[..self.position]).count()
    }

    fn error(&self, reason: &str) -> String {
        format!("line {}: {reason}", self.line())
    }
}

const TOO_MANY_FIELDS: &str = "the object has too many fields: use quoratectl import";

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Returns a list as etcdctl writes it. Only the last key can have a value.
    fn list(count: usize, has_value: bool) -> Value {
        let mut list = vec![json!({"key": "L2E=", "mod_revision": 2, "note": "\"],{"}); count];
        if has_value {
            list[count - 1]["value"] = "b24=".into();
        }
        list.into()
    }

    #[test]
    fn long_lists_have_the_same_entries_as_their_trees() {
        for (count, has_value) in [(3, true), (2000, true), (2000, false)] {
            let list = list(count, has_value);
            let response = json!({"count": count, "header": {"revision": 2}, "kvs": list});
            for value in [json!([response, response]), response, list] {
                let texts = [value.to_string(), format!("{value:#}\n")];
                let expected: Result<Vec<_>, _> =
                    Parser::default().pairs(value, false).into_iter().collect();
                for text in texts {
                    assert_eq!(has_few_values(text.as_bytes()), count == 3);
                    assert!(read_entries(text.as_bytes()) == expected, "{text:.99}");
                }
            }
        }
    }

    #[test]
    fn errors_in_long_lists_have_their_lines() {
        let start = format!("[{}", "{\"key\":\"/a\",\"value\":\"1\"},\n".repeat(2000));
        let fields = format!("{{\"a\":[{}0]}}]", "0,".repeat(2000));
        for (end, reason) in [
            ("", "not valid JSON"),
            ("]", "not valid JSON"),
            ("{\"key\":\"/a\",\"value\":\"1\"}", "expected `]`"),
            ("{}]", "needs one string field"),
            (&fields[..], "too many fields"),
        ] {
            let error = read_entries(format!("{start}{end}").as_bytes()).unwrap_err();
            assert!(error.starts_with("line 200") && error.contains(reason), "{end:.9}: {error}");
        }
        assert!(read_entries("[".repeat(100_000).as_bytes()).is_err());
    }
}
