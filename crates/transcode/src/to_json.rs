//! Converts encoded messages to JSON.

use crate::wire::{Fields, WireValue, read_varint};
use crate::{DEPTH_MAX, Malformed};
use api::schema::{Field, Kind, MESSAGES, Message};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::io::Write as _;

/// Appends the JSON of the encoded message `bytes` to `out`. `message` describes its type.
///
/// Fields have their names from the `.proto` file. Unknown fields are omitted. So are fields with their default value,
/// unless they belong to a `oneof`. The elements of a repeated field must be consecutive in `bytes`, as encoders write
/// them; otherwise, the field's name appears more than once.
///
/// # Errors
/// Returns [`Malformed`] if the bytes are not a message of this type. `out` then contains
/// incomplete JSON.
pub fn to_json(
    message: &'static Message,
    bytes: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Malformed> {
    write_object(message, bytes, out, DEPTH_MAX)
}

/// Appends a message as a JSON object. `depth` is the remaining number of nesting levels, including this one.
fn write_object(
    message: &'static Message,
    bytes: &[u8],
    out: &mut Vec<u8>,
    depth: usize,
) -> Result<(), Malformed> {
    let depth = depth.checked_sub(1).ok_or(Malformed)?;
    out.push(b'{');
    let mut is_first = true;
    // The field number of the repeated field whose array is open; 0 if no array is open.
    let mut open_array_field = 0;
    let mut fields = Fields::of(message, bytes);
    while let Some((field, value)) = fields.next()? {
        if is_default(field, value) {
            continue;
        }
        if open_array_field == field.number {
            out.push(b',');
        } else {
            if open_array_field > 0 {
                out.push(b']');
            }
            if !is_first {
                out.push(b',');
            }
            is_first = false;
            out.push(b'"');
            out.extend(field.name.as_bytes());
            out.extend(b"\":");
            open_array_field = if field.repeated { field.number } else { 0 };
            if field.repeated {
                out.push(b'[');
            }
        }
        match (field.kind, value) {
            (Kind::Message(index), WireValue::Bytes(bytes)) => {
                write_object(&MESSAGES[index], bytes, out, depth)?;
            }
            (Kind::String, WireValue::Bytes(text)) => {
                quote(std::str::from_utf8(text).map_err(|_| Malformed)?, out);
            }
            (Kind::Bytes, WireValue::Bytes(bytes)) => write_base64(bytes, out),
            // A packed list of numbers.
            (kind, WireValue::Bytes(mut packed)) => {
                let mut separator: &[u8] = b"";
                while !packed.is_empty() {
                    out.extend(separator);
                    write_number(kind, read_varint(&mut packed)?, out)?;
                    separator = b",";
                }
            }
            (kind, WireValue::Number(value)) => write_number(kind, value, out)?,
        }
    }
    if open_array_field > 0 {
        out.push(b']');
    }
    out.push(b'}');
    Ok(())
}

/// Returns true if the value is omitted, because it is the default of its field.
fn is_default(field: &Field, value: WireValue<'_>) -> bool {
    // In a singular field outside of a oneof, protobuf does not distinguish the default value from an unset field.
    let omits_default = !field.repeated && field.oneof.is_none();
    match value {
        WireValue::Number(value) => omits_default && value == 0,
        WireValue::Bytes(bytes) => {
            // In a repeated field of numbers, the bytes are the whole packed list, so an empty list is omitted. In a
            // repeated field of strings or bytes, they are one element, which is written even if it is empty. An empty
            // message is always written, as `{}`.
            let omits_empty_list =
                field.repeated && !matches!(field.kind, Kind::String | Kind::Bytes);
            bytes.is_empty()
                && (omits_default || omits_empty_list)
                && !matches!(field.kind, Kind::Message(_))
        }
    }
}

/// Returns the lower 32 bits, which contain the value of a 32-bit field.
pub(crate) fn low_32_bits(value: u64) -> i32 {
    let bytes = value.to_le_bytes();
    i32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
}

/// Appends a number, boolean or enum value. Compat: 64-bit integers are quoted, because JavaScript would round them.
fn write_number(kind: Kind, value: u64, out: &mut Vec<u8>) -> Result<(), Malformed> {
    let written = match kind {
        Kind::Bool => write!(out, "{}", value != 0),
        Kind::Int32 => write!(out, "{}", low_32_bits(value)),
        Kind::Uint32 => write!(out, "{}", low_32_bits(value).cast_unsigned()),
        Kind::Int64 => write!(out, "\"{}\"", value.cast_signed()),
        Kind::Uint64 => write!(out, "\"{value}\""),
        Kind::Double => match f64::from_bits(value) {
            number if number.is_finite() => write!(out, "{number}"),
            number if number.is_nan() => write!(out, "\"NaN\""),
            number => write!(out, "\"{}Infinity\"", if number < 0.0 { "-" } else { "" }),
        },
        Kind::Enum(values) => match values.iter().find(|(number, _)| *number == low_32_bits(value))
        {
            Some((_, name)) => write!(out, "\"{name}\""),
            None => write!(out, "{}", low_32_bits(value)),
        },
        Kind::String | Kind::Bytes | Kind::Message(_) => return Err(Malformed),
    };
    written.map_err(|_| Malformed)
}

fn write_base64(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    let begin = out.len();
    out.resize(begin + bytes.len().div_ceil(3) * 4, 0);
    let written = STANDARD.encode_slice(bytes, &mut out[begin..]);
    out.truncate(begin + written.expect("the output has space for it"));
    out.push(b'"');
}

/// Appends `text` as a JSON string.
pub(crate) fn quote(text: &str, out: &mut Vec<u8>) {
    go::push_json_string(out, text, |_| false);
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb as pb;
    use api::mvccpb::KeyValue;

    fn json(name: &str, message: &impl prost::Message) -> String {
        let mut out = Vec::new();
        let message_type = Message::by_name(name).unwrap();
        to_json(message_type, &message.encode_to_vec(), &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn responses_equal_those_of_etcds_gateway() {
        let header = pb::ResponseHeader { cluster_id: u64::MAX, revision: 5, ..Default::default() };
        let kv = |key: &'static [u8]| KeyValue {
            key: key.into(),
            mod_revision: 5,
            lease: -1,
            ..Default::default()
        };
        let response = pb::RangeResponse {
            header: Some(header),
            kvs: vec![kv(b"a"), kv(b"bcd\xff")],
            more: true,
            count: 0,
        };
        let want = r#"{"header":{"cluster_id":"18446744073709551615","revision":"5"},"kvs":[{"key":"YQ==","mod_revision":"5","lease":"-1"},{"key":"YmNk/w==","mod_revision":"5","lease":"-1"}],"more":true}"#;
        assert_eq!(json("etcdserverpb.RangeResponse", &response), want);
    }

    #[test]
    fn field_names_equal_etcds_and_oneofs_include_zero() {
        let alarm = pb::AlarmMember { member_id: 7, alarm: pb::AlarmType::Nospace.into() };
        let response = pb::AlarmResponse { alarms: vec![alarm], ..Default::default() };
        let want = r#"{"alarms":[{"memberID":"7","alarm":"NOSPACE"}]}"#;
        assert_eq!(json("etcdserverpb.AlarmResponse", &response), want);
        let compare = pb::Compare {
            target_union: Some(pb::compare::TargetUnion::Version(0)),
            ..Default::default()
        };
        assert_eq!(json("etcdserverpb.Compare", &compare), r#"{"version":"0"}"#);
        let filters = vec![0, 1];
        let create = pb::WatchCreateRequest { filters, ..Default::default() };
        let want = r#"{"filters":["NOPUT","NODELETE"]}"#;
        assert_eq!(json("etcdserverpb.WatchCreateRequest", &create), want);
    }

    #[test]
    fn invalid_messages_are_rejected() {
        let message = Message::by_name("etcdserverpb.RangeResponse").unwrap();
        // A truncated length, a nested message with an unsupported wire type, and a varint that is too long.
        for bytes in
            [&b"\x0a\xff"[..], b"\x12\x01\x0b", b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff"]
        {
            assert_eq!(to_json(message, bytes, &mut Vec::new()), Err(Malformed), "{bytes:?}");
        }
    }
}
