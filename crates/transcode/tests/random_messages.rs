//! Converts random messages of every type, and compares the results with a simple model: a tree of values, which is
//! written directly in each format.

use api::schema::{Field, Kind, MESSAGES, Message};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE, URL_SAFE_NO_PAD};
use prost::encoding::encode_varint;
use quorate_transcode::{from_json, to_json, to_text};
use testkit::Rng;

/// The fields of a message, with one value each, or several in a repeated field.
type Fields = Vec<(&'static Field, Vec<Value>)>;

enum Value {
    Number(u64),
    /// The parts of a string or of bytes.
    Text(Vec<Part>),
    Message(Fields),
}

/// A part of a string or of bytes, in each format.
#[derive(Clone, Copy)]
struct Part {
    bytes: &'static [u8],
    /// In Go's text format.
    text: &'static str,
    /// In the JSON of responses.
    json: &'static str,
    /// Another form that JSON requests can contain.
    other_json: &'static str,
}

const fn part(
    bytes: &'static [u8],
    text: &'static str,
    json: &'static str,
    other_json: &'static str,
) -> Part {
    Part { bytes, text, json, other_json }
}

const PARTS: [Part; 11] = [
    part(b"a", "a", "a", r"\u0061"),
    part(b"/", "/", "/", r"\/"),
    part(b"\"", r#"\""#, r#"\""#, r"\u0022"),
    part(b"\\", r"\\", r"\\", r"\u005C"),
    part(b"\r\n\t", r"\r\n\t", r"\r\n\t", r"\u000d\u000a\u0009"),
    part(b"\x08\x0c\0", r"\x08\x0c\x00", r"\b\f\u0000", r"\u0008\f\u0000"),
    part(b"\xc3\xa9", "\u{e9}", "\u{e9}", r"\u00e9"),
    part(b"\xc2\x9b", r"\u009b", "\u{9b}", r"\u009b"),
    part(b"\xf0\x9f\x98\x80", "\u{1f600}", "\u{1f600}", r"\ud83d\uDE00"),
    // Invalid and incomplete characters, which only a field with bytes can contain.
    part(b"\xff", r"\xff", "", ""),
    part(b"\xe2\x82", r"\xe2\x82", "", ""),
];

/// The number of `PARTS` that a string can contain.
const STRING_PARTS: usize = 9;

fn random_fields(rng: &mut Rng, message: &'static Message, depth: usize) -> Fields {
    let (mut fields, mut oneofs) = (Fields::new(), Vec::new());
    for field in message.fields {
        let is_message = matches!(field.kind, Kind::Message(_));
        let is_excluded = field.oneof.is_some_and(|oneof| oneofs.contains(&oneof));
        if is_excluded || (is_message && depth == 0) || rng.one_in(2) {
            continue;
        }
        oneofs.extend(field.oneof);
        let count = if field.repeated { 1 + rng.below(3) } else { 1 };
        let values = (0..count).map(|_| random_value(rng, field.kind, depth)).collect();
        fields.push((field, values));
    }
    if rng.one_in(3) {
        // Encoders can write fields in any order.
        fields.reverse();
    }
    fields
}

fn random_value(rng: &mut Rng, kind: Kind, depth: usize) -> Value {
    let parts = match kind {
        Kind::Message(index) => {
            return Value::Message(random_fields(rng, &MESSAGES[index], depth - 1));
        }
        Kind::String => &PARTS[..STRING_PARTS],
        Kind::Bytes => &PARTS,
        _ => return Value::Number(random_number(rng, kind)),
    };
    let mut text: Vec<Part> = (0..rng.below(5)).map(|_| rng.pick(parts)).collect();
    if rng.one_in(6) {
        // From this length on, the length is encoded in two bytes.
        let missing = 128 - text.iter().map(|part| part.bytes.len()).sum::<usize>();
        text.extend([PARTS[0]].repeat(missing));
    }
    Value::Text(text)
}

/// Returns a number as it is encoded: negative ones in 64 bits.
#[allow(clippy::cast_precision_loss, reason = "any number is random")]
fn random_number(rng: &mut Rng, kind: Kind) -> u64 {
    let numbers =
        [0, 1, 127, 128, 300, (1 << 31) - 1, 1 << 31, (1 << 32) - 1, (1 << 63) - 1, 1 << 63];
    let number = rng.pick(&numbers);
    let low = u32::try_from(number % (1 << 32)).expect("32 bits");
    match kind {
        Kind::Bool => number % 2,
        Kind::Double => (number.cast_signed() as f64 / 8.0).to_bits(),
        Kind::Uint32 => low.into(),
        Kind::Int32 => i64::from(low.cast_signed()).cast_unsigned(),
        Kind::Enum(_) if rng.one_in(4) => i64::from(rng.pick(&[-1, 77])).cast_unsigned(),
        Kind::Enum(values) => i64::from(rng.pick(values).0).cast_unsigned(),
        _ => number,
    }
}

/// Encodes a message. With `packs`, lists of numbers are packed.
fn encode(fields: &Fields, packs: bool) -> Vec<u8> {
    let mut out = Vec::new();
    for (field, values) in fields {
        let tag = u64::from(field.number) << 3;
        let put_bytes = |out: &mut Vec<u8>, bytes: &[u8]| {
            encode_varint(tag | 2, out);
            encode_varint(bytes.len() as u64, out);
            out.extend(bytes);
        };
        let mut packed = Vec::new();
        for value in values {
            match value {
                Value::Number(number) if packs && field.repeated => {
                    encode_varint(*number, &mut packed);
                }
                Value::Number(number) if matches!(field.kind, Kind::Double) => {
                    encode_varint(tag | 1, &mut out);
                    out.extend(number.to_le_bytes());
                }
                Value::Number(number) => {
                    encode_varint(tag, &mut out);
                    encode_varint(*number, &mut out);
                }
                Value::Text(parts) => put_bytes(&mut out, &content(parts)),
                Value::Message(fields) => put_bytes(&mut out, &encode(fields, packs)),
            }
        }
        if !packed.is_empty() {
            put_bytes(&mut out, &packed);
        }
    }
    out
}

fn content(parts: &[Part]) -> Vec<u8> {
    parts.iter().flat_map(|part| part.bytes).copied().collect()
}

fn quoted(parts: &[Part], form: impl Fn(&Part) -> &'static str) -> String {
    format!("\"{}\"", parts.iter().map(form).collect::<String>())
}

/// Formats a number without quotes, or returns the name of an enumeration's value.
fn number_text(kind: Kind, number: u64) -> String {
    match kind {
        Kind::Bool => (number == 1).to_string(),
        Kind::Int32 | Kind::Int64 => number.cast_signed().to_string(),
        Kind::Double => f64::from_bits(number).to_string(),
        Kind::Enum(values) => {
            let name = values.iter().find(|(value, _)| i64::from(*value) == number.cast_signed());
            name.map_or_else(|| number.cast_signed().to_string(), |(_, name)| (*name).to_owned())
        }
        _ => number.to_string(),
    }
}

/// Returns the JSON of a response.
fn json(fields: &Fields) -> String {
    let is_shown = |field: &Field, value: &Value| {
        let is_default = match value {
            Value::Number(number) => *number == 0,
            Value::Text(parts) => parts.is_empty(),
            Value::Message(_) => false,
        };
        !is_default || field.repeated || field.oneof.is_some()
    };
    let shown = fields.iter().filter(|(field, values)| is_shown(field, &values[0]));
    let members = shown.map(|(field, values)| {
        let values: Vec<_> = values.iter().map(|value| json_value(field.kind, value)).collect();
        let values = values.join(",");
        let value = if field.repeated { format!("[{values}]") } else { values };
        format!("\"{}\":{value}", field.name)
    });
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

fn json_value(kind: Kind, value: &Value) -> String {
    match value {
        Value::Number(number) => {
            let text = number_text(kind, *number);
            let is_name = matches!(kind, Kind::Enum(_)) && text.parse::<i64>().is_err();
            let is_long = matches!(kind, Kind::Int64 | Kind::Uint64);
            if is_name || is_long { format!("\"{text}\"") } else { text }
        }
        Value::Text(parts) if matches!(kind, Kind::String) => quoted(parts, |part| part.json),
        Value::Text(parts) => format!("\"{}\"", STANDARD.encode(content(parts))),
        Value::Message(fields) => json(fields),
    }
}

/// Returns a message in Go's text format.
fn text(message: &Message, fields: &Fields) -> String {
    let in_order = message
        .fields
        .iter()
        .filter_map(|field| fields.iter().find(|(present, _)| present.number == field.number));
    let values = in_order.flat_map(|(field, values)| {
        values.iter().map(|value| {
            let value = match (value, field.kind) {
                (Value::Number(number), kind) => number_text(kind, *number),
                (Value::Text(parts), _) => quoted(parts, |part| part.text),
                (Value::Message(fields), Kind::Message(index)) => {
                    format!("{{{}}}", text(&MESSAGES[index], fields))
                }
                (Value::Message(_), _) => unreachable!("only fields of this kind have messages"),
            };
            format!("{}:{value}", field.name)
        })
    });
    values.collect::<Vec<_>>().join(" ")
}

/// Returns JSON as clients can write it: with white space, other forms of names and values, and optionally unknown fields.
fn request(rng: &mut Rng, message: &Message, fields: &Fields, adds_unknown: bool) -> String {
    let mut members = Vec::new();
    for (field, values) in fields {
        let name = if rng.one_in(2) { field.name } else { field.json_name };
        let values: Vec<String> = values
            .iter()
            .map(|value| request_value(rng, field.kind, value, adds_unknown))
            .collect();
        let value = if field.repeated { list(rng, '[', values, ']') } else { values.concat() };
        members.push(format!("\"{name}\"{}:{}{value}", space(rng), space(rng)));
    }
    for field in message.fields {
        let is_missing = fields.iter().all(|(present, _)| present.number != field.number);
        if is_missing && rng.one_in(4) {
            let null = format!("\"{}\"{}:{}null", field.name, space(rng), space(rng));
            members.insert(rng.below(members.len() + 1), null);
        }
    }
    if adds_unknown && rng.one_in(3) {
        let unknown = r#""unknown":{"key":[1,"}\\"],"value":{ }}"#.to_owned();
        members.insert(rng.below(members.len() + 1), unknown);
    }
    list(rng, '{', members, '}')
}

fn space(rng: &mut Rng) -> &'static str {
    rng.pick(&["", "", " ", "\r\n", "\t"])
}

fn list(rng: &mut Rng, start: char, items: Vec<String>, end: char) -> String {
    let separator = format!("{},{}", space(rng), space(rng));
    format!("{start}{}{}{}{end}", space(rng), items.join(&separator), space(rng))
}

fn request_value(rng: &mut Rng, kind: Kind, value: &Value, adds_unknown: bool) -> String {
    match (value, kind) {
        (Value::Number(_), Kind::Bool) => json_value(kind, value),
        (Value::Number(number), Kind::Enum(_)) => match rng.one_in(2) {
            true => json_value(kind, value),
            false => number.cast_signed().to_string(),
        },
        (Value::Number(_), Kind::Double) => json_value(kind, value),
        (Value::Number(number), _) => {
            let text = number_text(kind, *number);
            match rng.below(4) {
                0 => format!("\"{text}\""),
                1 => format!("{text}.0"),
                2 if *number > 0 => format!("{text}0E-1"),
                _ => text,
            }
        }
        (Value::Text(parts), Kind::String) => {
            let is_other = rng.one_in(2);
            quoted(parts, |part| if is_other { part.other_json } else { part.json })
        }
        (Value::Text(parts), _) => {
            let encoding = rng.pick(&[&STANDARD, &STANDARD_NO_PAD, &URL_SAFE, &URL_SAFE_NO_PAD]);
            let text = encoding.encode(content(parts));
            format!("\"{}\"", if rng.one_in(2) { text.replace('/', r"\/") } else { text })
        }
        (Value::Message(fields), Kind::Message(index)) => {
            request(rng, &MESSAGES[index], fields, adds_unknown)
        }
        (Value::Message(_), _) => unreachable!("only fields of this kind have messages"),
    }
}

#[test]
fn random_messages_are_converted_like_in_a_simple_model() {
    for message in MESSAGES {
        for seed in 0..40 {
            let mut rng = Rng::new(seed);
            let fields = random_fields(&mut rng, message, 2);
            let bytes = encode(&fields, false);
            let context = format!("{} with seed {seed}", message.name);
            for encoded in [&bytes, &encode(&fields, true)] {
                let mut converted = Vec::new();
                to_json(message, encoded, &mut converted).expect(&context);
                assert_eq!(String::from_utf8_lossy(&converted), json(&fields), "{context}");
                assert_eq!(to_text(message, encoded).expect(&context), text(message, &fields));
            }
            let adds_unknown = !message.name.starts_with("quoratepb.");
            let request = request(&mut rng, message, &fields, adds_unknown);
            let converted = from_json(message, format!("{request} {{}}").as_bytes());
            assert_eq!(converted, Ok((bytes, request.len())), "{context}: {request}");
        }
    }
}

/// No message of etcd has a field of this type yet.
#[test]
fn signed_numbers_of_32_bits_are_converted() {
    static FIELDS: [Field; 1] = [Field {
        number: 1,
        name: "n",
        json_name: "n",
        kind: Kind::Int32,
        repeated: false,
        oneof: None,
    }];
    static MESSAGE: Message = Message { name: "Test", fields: &FIELDS };
    let (least, greatest) = (i64::from(i32::MIN), i64::from(i32::MAX));
    for number in [least, -1, 1, greatest] {
        let json = format!("{{\"n\":{number}}}");
        let (bytes, _) = from_json(&MESSAGE, json.as_bytes()).expect(&json);
        let mut converted = Vec::new();
        to_json(&MESSAGE, &bytes, &mut converted).expect(&json);
        assert_eq!(String::from_utf8_lossy(&converted), json);
        assert_eq!(to_text(&MESSAGE, &bytes), Ok(format!("n:{number}")));
    }
    for number in [least - 1, greatest + 1] {
        let error = from_json(&MESSAGE, format!("{{\"n\":{number}}}").as_bytes());
        assert!(error.is_err_and(|text| text.contains("invalid value for int32 field n")));
    }
}
