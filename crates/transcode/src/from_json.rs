//! Converts JSON to encoded protobuf messages.
//!
//! Source: `google.golang.org/protobuf/encoding/protojson`, and as in that library, most errors contain the
//! position in the JSON text.
//!
//! A misspelled name must not change the meaning of a request. So unknown names of values are errors, as in etcd 3.5,
//! and so are unknown fields in Quorate's own messages.

use crate::DEPTH_MAX;
use crate::json_values::{StringError, decode_base64, parse_double, parse_integer, unquote};
use crate::scan::{SyntaxError, is_space, value_end};
use api::schema::{Field, Kind, MESSAGES, Message};
use go::push_varint;

/// Converts the JSON value at the start of `text` to a protobuf message of the type `schema`. Returns the encoded
/// bytes, and the position in `text` after the value. A field with the value `null` counts as absent.
///
/// # Errors
/// Returns the error text of Go's library. For a text without a value, this is `EOF`
/// ([`SyntaxError::Empty`]).
pub fn from_json(schema: &'static Message, text: &[u8]) -> Result<(Vec<u8>, usize), String> {
    let end = value_end(text).map_err(|error: SyntaxError| error.to_string())?;
    let start = text.iter().position(|byte| !is_space(*byte)).unwrap_or(end);
    let mut out = Vec::new();
    // Compat: etcd ignores unknown fields, and its clients send those of other releases.
    let ignores_unknown_fields = !schema.name.starts_with("quoratepb.");
    // Compat: the positions in errors are counted from the start of the value.
    let mut reader = Reader { text: &text[start..end], position: 0, ignores_unknown_fields };
    // Compat: etcd 3.4 and 3.5 accept `null` for an empty message.
    if reader.text != b"null" {
        reader.read_message(schema, &mut out, DEPTH_MAX)?;
    }
    Ok((out, end))
}

/// Reads JSON whose syntax was checked by [`value_end`]. So the reader skips commas and colons without checking them,
/// and relies on every string, object and array being closed.
struct Reader<'a> {
    text: &'a [u8],
    position: usize,
    ignores_unknown_fields: bool,
}

/// A piece of JSON syntax, such as a string with its quotes, and the position of its first byte.
#[derive(Clone, Copy)]
struct Token<'a> {
    raw: &'a [u8],
    position: usize,
}

impl Token<'_> {
    fn text(&self) -> String {
        String::from_utf8_lossy(self.raw).into_owned()
    }
}

impl<'a> Reader<'a> {
    /// Skips white space and commas, and returns the next byte without consuming it; 0 at the end of the text.
    fn peek(&mut self) -> u8 {
        while self.text.get(self.position).is_some_and(|byte| is_space(*byte) || *byte == b',') {
            self.position += 1;
        }
        self.text.get(self.position).copied().unwrap_or_default()
    }

    /// Returns the next token: a brace, a bracket, a string, a number, `true`, `false` or `null`.
    fn next(&mut self) -> Token<'a> {
        let first = self.peek();
        let rest = &self.text[self.position..];
        let len = match first {
            b'{' | b'}' | b'[' | b']' => 1,
            b'"' => {
                let mut len = 1;
                while rest[len] != b'"' {
                    len += if rest[len] == b'\\' { 2 } else { 1 };
                }
                len + 1
            }
            _ => {
                let ends = |byte: &u8| is_space(*byte) || b",:]}".contains(byte);
                rest.iter().position(ends).unwrap_or(rest.len())
            }
        };
        let token = Token { raw: &rest[..len], position: self.position };
        self.position += len;
        token
    }

    /// Skips the colon after a name, and the white space before the colon.
    fn skip_colon(&mut self) {
        self.peek();
        self.position += 1;
    }

    fn skip_value(&mut self) {
        let mut unclosed = 0_usize;
        loop {
            match self.next().raw[0] {
                b'{' | b'[' => unclosed += 1,
                b'}' | b']' => unclosed -= 1,
                _ => {}
            }
            if unclosed == 0 {
                return;
            }
            if self.peek() == b':' {
                self.position += 1;
            }
        }
    }

    /// Formats a position as `(line <line>:<column>)`. Both numbers start at 1, and the column counts characters.
    fn format_position(&self, position: usize) -> String {
        let before = &self.text[..position];
        let line = before.iter().filter(|byte| **byte == b'\n').count() + 1;
        let last_line = before.rsplit(|byte| *byte == b'\n').next().unwrap_or_default();
        format!("(line {line}:{})", String::from_utf8_lossy(last_line).chars().count() + 1)
    }

    fn error_at<T>(&self, token: Token<'_>, detail: impl std::fmt::Display) -> Result<T, String> {
        Err(format!("proto: {}: {detail}", self.format_position(token.position)))
    }

    fn unexpected_token<T>(&self, token: Token<'_>) -> Result<T, String> {
        let position = self.format_position(token.position);
        Err(format!("proto: syntax error {position}: unexpected token {}", token.text()))
    }

    /// Returns the content of a string token, without its quotes and with its escapes decoded.
    fn string(&self, token: Token<'_>) -> Result<Vec<u8>, String> {
        unquote(token.raw).map_err(|error| {
            let reason = match error {
                StringError::Utf8 => "invalid UTF-8".to_owned(),
                // Compat: after an unpaired UTF-16 surrogate, Go reports the next six bytes (the length of a `\uXXXX`
                // escape), even if the string ends before them.
                StringError::Surrogate { end } => {
                    match self.text[token.position + end..].get(..6) {
                        Some(next) => format!("invalid escape code {}", go::quote(next)),
                        None => return "proto: unexpected EOF".to_owned(),
                    }
                }
            };
            format!(
                "proto: syntax error {}: {reason} in string",
                self.format_position(token.position)
            )
        })
    }

    /// Converts a JSON object, and appends its encoded fields to `out`. `depth` is the number of levels of nested
    /// messages that are still allowed, including this message.
    fn read_message(
        &mut self,
        schema: &'static Message,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        let depth = depth.checked_sub(1).ok_or("proto: exceeded max recursion depth")?;
        let token = self.next();
        if token.raw != b"{" {
            return self.unexpected_token(token);
        }
        let mut seen_fields: Vec<&'static Field> = Vec::new();
        let mut used_oneofs: Vec<&'static str> = Vec::new();
        loop {
            let token = self.next();
            if token.raw == b"}" {
                return Ok(());
            }
            let name = self.string(token)?;
            self.skip_colon();
            let named = |field: &&Field| {
                field.json_name.as_bytes() == name || field.name.as_bytes() == name
            };
            let Some(field) = schema.fields.iter().find(named) else {
                if !self.ignores_unknown_fields {
                    let known = expected(schema.fields.iter().map(|field| field.name));
                    let detail = format!("unknown field {}: {known}", token.text());
                    return self.error_at(token, detail);
                }
                self.skip_value();
                continue;
            };
            if seen_fields.iter().any(|seen| seen.number == field.number) {
                return self.error_at(token, format_args!("duplicate field {}", token.text()));
            }
            seen_fields.push(field);
            if self.text[self.position..].trim_ascii_start().starts_with(b"null") {
                self.skip_value();
                continue;
            }
            if field.repeated {
                self.read_list(field, out, depth)?;
                continue;
            }
            if let Some(oneof) = field.oneof {
                if used_oneofs.contains(&oneof) {
                    let (text, name) = (token.text(), schema.name);
                    let detail =
                        format!("error parsing {text}, oneof {name}.{oneof} is already set");
                    return self.error_at(token, detail);
                }
                used_oneofs.push(oneof);
            }
            self.read_value(field, out, depth)?;
        }
    }

    fn read_list(
        &mut self,
        field: &'static Field,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        let token = self.next();
        if token.raw != b"[" {
            return self.unexpected_token(token);
        }
        while self.peek() != b']' {
            self.read_value(field, out, depth)?;
        }
        self.next();
        Ok(())
    }

    /// Converts a value, and appends it to `out` with the tag of its field. Protobuf encoders usually omit a zero, but
    /// this function does not: in a oneof, a field with the value zero differs from an absent field.
    fn read_value(
        &mut self,
        field: &'static Field,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<(), String> {
        // The wire types of protobuf are 0 for a varint, 1 for 8 bytes, 2 for bytes with a length.
        let tag = |wire_type: u64| u64::from(field.number) << 3 | wire_type;
        if let Kind::Message(index) = field.kind {
            let mut inner = Vec::new();
            self.read_message(&MESSAGES[index], &mut inner, depth)?;
            put_bytes(out, tag(2), &inner);
            return Ok(());
        }
        let token = self.next();
        let unquoted = if token.raw[0] == b'"' { Some(self.string(token)?) } else { None };
        let integer = || match &unquoted {
            Some(text) => parse_integer(text),
            None => parse_integer(token.raw),
        };
        let fits = |number: Option<i128>, range: std::ops::RangeInclusive<i128>| {
            number.filter(|number| range.contains(number))
        };
        let (type_name, number) = match field.kind {
            Kind::Bool => {
                let number = match token.raw {
                    b"false" => Some(0),
                    b"true" => Some(1),
                    _ => None,
                };
                ("bool", number)
            }
            Kind::Int32 => ("int32", fits(integer(), i32::MIN.into()..=i32::MAX.into())),
            Kind::Int64 => ("int64", fits(integer(), i64::MIN.into()..=i64::MAX.into())),
            Kind::Uint32 => ("uint32", fits(integer(), 0..=u32::MAX.into())),
            Kind::Uint64 => ("uint64", fits(integer(), 0..=u64::MAX.into())),
            Kind::Double => {
                let number = match unquoted.as_deref() {
                    Some(b"NaN") => Some(f64::NAN),
                    Some(b"Infinity") => Some(f64::INFINITY),
                    Some(b"-Infinity") => Some(f64::NEG_INFINITY),
                    text => parse_double(text.unwrap_or(token.raw)),
                };
                let Some(number) = number else {
                    return self.invalid_value(token, "double", field);
                };
                push_varint(out, tag(1));
                out.extend(number.to_le_bytes());
                return Ok(());
            }
            Kind::Enum(values) => {
                let number = match &unquoted {
                    Some(name) => {
                        let found = values.iter().find(|(_, known)| known.as_bytes() == name);
                        let Some((number, _)) = found else {
                            let known = expected(values.iter().map(|(_, name)| *name));
                            let invalid = self.invalid_value(token, "enum", field);
                            return invalid.map_err(|error| format!("{error}: {known}"));
                        };
                        Some(i128::from(*number))
                    }
                    None => fits(integer(), i32::MIN.into()..=i32::MAX.into()),
                };
                ("enum", number)
            }
            Kind::String | Kind::Bytes => {
                let (type_name, bytes) = match field.kind {
                    Kind::String => ("string", unquoted),
                    _ if token.raw == b"[" => ("bytes", self.read_byte_list()),
                    _ => ("bytes", unquoted.and_then(|text| decode_base64(&text))),
                };
                let Some(bytes) = bytes else { return self.invalid_value(token, type_name, field) };
                put_bytes(out, tag(2), &bytes);
                return Ok(());
            }
            Kind::Message(_) => unreachable!("messages were handled above"),
        };
        let Some(number) = number else { return self.invalid_value(token, type_name, field) };
        push_varint(out, tag(0));
        // Encode the low 64 bits of the `i128`. As protobuf requires, a negative number is then in two's complement.
        let bytes = number.to_le_bytes();
        push_varint(out, u64::from_le_bytes(std::array::from_fn(|index| bytes[index])));
        Ok(())
    }

    /// Reads the rest of a list after its `[`. Returns `None` if an element is not a number from 0 to 255.
    ///
    /// Compat: etcd 3.4 and 3.5 accept such a list instead of base64.
    fn read_byte_list(&mut self) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        while self.peek() != b']' {
            bytes.push(u8::try_from(parse_integer(self.next().raw)?).ok()?);
        }
        self.next();
        Some(bytes)
    }

    fn invalid_value<T>(&self, token: Token<'_>, kind: &str, field: &Field) -> Result<T, String> {
        let (name, text) = (field.json_name, token.text());
        self.error_at(token, format_args!("invalid value for {kind} field {name}: {text}"))
    }
}

/// Returns the end of an error message, which lists the valid names.
fn expected(names: impl Iterator<Item = &'static str>) -> String {
    match &Vec::from_iter(names)[..] {
        [] => "expected none".to_owned(),
        names => format!("expected one of {}", names.join(", ")),
    }
}

/// Appends a field: its tag, the length of `bytes`, and `bytes`.
fn put_bytes(out: &mut Vec<u8>, tag: u64, bytes: &[u8]) {
    push_varint(out, tag);
    push_varint(out, bytes.len() as u64);
    out.extend(bytes);
}

#[cfg(test)]
mod tests;
