//! Converts encoded messages to the text format of Go's protobuf library: `put:{key:"a" value:"1"}`. That library
//! separates fields with one or two spaces, depending on the build. This module always writes one space.

use crate::to_json::low_32_bits;
use crate::wire::{Fields, WireValue, read_varint};
use crate::{DEPTH_MAX, Malformed};
use api::schema::{Field, Kind, MESSAGES, Message};
use std::fmt::Write as _;

/// Returns the text of a message, with the fields in the order of its `.proto` file.
///
/// # Errors
/// Returns [`Malformed`] if the bytes are not a message of this type.
pub fn to_text(message: &'static Message, bytes: &[u8]) -> Result<String, Malformed> {
    let mut text = String::new();
    write_message(message, bytes, &mut text, DEPTH_MAX)?;
    Ok(text)
}

/// Appends the fields of a message. `depth` is the number of levels of nesting that remain, including this message.
fn write_message(
    message: &'static Message,
    bytes: &[u8],
    text: &mut String,
    depth: usize,
) -> Result<(), Malformed> {
    let depth = depth.checked_sub(1).ok_or(Malformed)?;
    let mut values: Vec<(&Field, WireValue<'_>)> = Vec::new();
    let mut fields = Fields::of(message, bytes);
    while let Some(next) = fields.next()? {
        values.push(next);
    }
    let schema_index =
        |field: &Field| message.fields.iter().position(|other| other.number == field.number);
    values.sort_by_key(|(field, _)| schema_index(field));
    let message_start = text.len();
    for (field, value) in values {
        let mut write_value = |value: WireValue<'_>| {
            if text.len() > message_start {
                text.push(' ');
            }
            text.push_str(field.name);
            text.push(':');
            match (field.kind, value) {
                (Kind::Message(index), WireValue::Bytes(bytes)) => {
                    text.push('{');
                    write_message(&MESSAGES[index], bytes, text, depth)?;
                    text.push('}');
                }
                (_, WireValue::Bytes(bytes)) => quote(bytes, text),
                (kind, WireValue::Number(value)) => text.push_str(&format_number(kind, value)),
            }
            Ok(())
        };
        match value {
            // Bytes in a numeric field are a packed list. Each item is written with the name of the field.
            WireValue::Bytes(mut packed)
                if !matches!(field.kind, Kind::Message(_) | Kind::String | Kind::Bytes) =>
            {
                while !packed.is_empty() {
                    write_value(WireValue::Number(read_varint(&mut packed)?))?;
                }
            }
            value => write_value(value)?,
        }
    }
    Ok(())
}

fn format_number(kind: Kind, value: u64) -> String {
    match kind {
        Kind::Bool => (value != 0).to_string(),
        Kind::Int32 => low_32_bits(value).to_string(),
        Kind::Int64 => value.cast_signed().to_string(),
        // Go writes `nan`, and Rust `NaN`.
        Kind::Double => f64::from_bits(value).to_string().to_ascii_lowercase(),
        Kind::Enum(values) => {
            let name = values.iter().find(|(number, _)| *number == low_32_bits(value));
            name.map_or_else(|| low_32_bits(value).to_string(), |(_, name)| (*name).to_owned())
        }
        _ => value.to_string(),
    }
}

/// Appends `bytes` to `text`, escaped and in double quotes. Unlike `go::quote`, it has short escapes for only three
/// control characters (`\n`, `\r` and `\t`), and it does not escape invisible characters other than control characters.
fn quote(bytes: &[u8], text: &mut String) {
    text.push('"');
    let write_hex = |text: &mut String, byte: u32| {
        write!(text, "\\x{byte:02x}").expect("the output is in memory");
    };
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' => text.extend(['\\', character]),
                '\n' => text.push_str("\\n"),
                '\r' => text.push_str("\\r"),
                '\t' => text.push_str("\\t"),
                '\0'..' ' | '\x7f' => write_hex(text, character.into()),
                // Terminals interpret these control characters.
                '\u{80}'..='\u{9f}' => write!(text, "\\u{:04x}", u32::from(character))
                    .expect("the output is in memory"),
                character => text.push(character),
            }
        }
        for byte in chunk.invalid() {
            write_hex(text, u32::from(*byte));
        }
    }
    text.push('"');
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::{InternalRaftRequest, PutRequest, RequestHeader};
    use prost::Message as _;

    #[test]
    fn control_characters_are_escaped() {
        let mut text = String::new();
        quote("\0\x1f \x7f\u{80}\u{9b}\u{9f}\u{a0}".as_bytes(), &mut text);
        assert_eq!(text, "\"\\x00\\x1f \\x7f\\u0080\\u009b\\u009f\u{a0}\"");
    }

    #[test]
    fn the_text_format_matches_that_of_go() {
        let put =
            PutRequest { key: "a\"\n".into(), value: b"\xff1"[..].into(), ..Default::default() };
        let header = RequestHeader { id: 7, ..Default::default() };
        let request =
            InternalRaftRequest { header: Some(header), put: Some(put), ..Default::default() };
        let message = Message::by_name("etcdserverpb.InternalRaftRequest").unwrap();
        let text = to_text(message, &request.encode_to_vec());
        assert_eq!(text.as_deref(), Ok(r#"header:{ID:7} put:{key:"a\"\n" value:"\xff1"}"#));
    }
}
