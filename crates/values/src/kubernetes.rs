//! Decodes the objects that Kubernetes stores. The header of `kubernetes-fields.txt` describes the table of their fields.

use super::stored_form::{ENCRYPTED, PROTOBUF, decompress};
use super::yaml::to_yaml;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use chrono::{DateTime, SecondsFormat};
use go::quote;
use prost::encoding::{WireType, decode_key, decode_varint};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

/// Messages of Kubernetes have fewer than 20 levels; damaged ones could exhaust the stack.
const DEPTH_MAX: usize = 50;
/// The members of a secret that stay visible.
const PUBLIC: [&str; 5] = ["apiVersion", "kind", "metadata", "type", "immutable"];
/// The JSON pointer to the copy of an object that `kubectl apply` keeps in its metadata.
const APPLIED_COPY: &str = "/annotations/kubectl.kubernetes.io~1last-applied-configuration";

static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let (_, lines) =
        include_str!("kubernetes-fields.txt").split_once("\nKINDS\n").unwrap_or_default();
    let (kinds, messages) = lines.split_once("\nMESSAGES\n").unwrap_or_default();
    Table { kinds: kinds.lines().collect(), messages: messages.lines().collect() }
});

/// The lines of both parts of the table.
struct Table {
    kinds: Vec<&'static str>,
    messages: Vec<&'static str>,
}

/// Returns an object in protobuf, or one in JSON, as custom resources are stored. Both can be compressed.
#[must_use]
pub fn parse(value: &[u8]) -> Option<Value> {
    let plain = decompress(value);
    let value = plain.as_deref().unwrap_or(value);
    match value.strip_prefix(PROTOBUF) {
        Some(envelope) => object(Wire::Bytes(envelope)),
        None => serde_json::from_slice(value)
            .ok()
            .filter(|json: &Value| json["apiVersion"].is_string() && json["kind"].is_string()),
    }
}

/// Returns true for an object that is marked for deletion.
#[must_use]
pub fn is_terminating(value: &[u8]) -> bool {
    parse(value).is_some_and(|object| !object["metadata"]["deletionTimestamp"].is_null())
}

/// Returns true if [`Decoder`] hides the values of this result of [`parse`].
#[must_use]
pub fn is_secret(object: &Value) -> bool {
    object["kind"] == "Secret"
}

/// Returns the name of the key with which the API server has encrypted a value.
#[must_use]
pub fn encryption_key(value: &[u8]) -> Option<String> {
    let mut parts = value.strip_prefix(ENCRYPTED)?.splitn(4, |byte| *byte == b':');
    let [provider, version, name, data] = [(); 4].map(|()| parts.next().unwrap_or_default());
    Some(match (provider, version, kms_key_id(data)) {
        (b"kms", b"v2", Some(id)) => format!("{} of the KMS {}", quote(id), quote(name)),
        _ => format!("{} of {}", quote(name), provider.escape_ascii()),
    })
}

/// Returns true if the API server can decrypt a value only under the key at which it has written it. These providers
/// authenticate the name of the key.
#[must_use]
pub fn is_bound_to_its_key(value: &[u8]) -> bool {
    let rest = value.strip_prefix(ENCRYPTED).unwrap_or_default();
    rest.starts_with(b"aesgcm:") || rest.starts_with(b"kms:")
}

/// Returns the field `keyID` of the message `EncryptedObject`, in which version 2 of the KMS provider stores an object.
fn kms_key_id(message: &[u8]) -> Option<&[u8]> {
    Wire::Bytes(message).field(2)?.bytes()
}

/// Converts objects to YAML.
#[derive(Debug)]
pub struct Decoder {
    show_secrets: bool,
    /// Equal hidden values have the same number, so that changes remain visible.
    hidden: HashMap<String, usize>,
}

impl Decoder {
    /// Creates a decoder, which hides the values in secrets unless `show_secrets` is set.
    #[must_use]
    pub fn new(show_secrets: bool) -> Decoder {
        Decoder { show_secrets, hidden: HashMap::new() }
    }

    /// Returns `None` unless the value is an object.
    pub fn decode(&mut self, value: &[u8]) -> Option<String> {
        let mut object = parse(value)?;
        // kubectl omits these too.
        if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
            metadata.remove("managedFields");
        }
        if is_secret(&object) && !self.show_secrets {
            for (name, value) in object.as_object_mut()? {
                if name == "metadata" {
                    self.hide_in_metadata(value);
                } else if !PUBLIC.contains(&name.as_str()) {
                    self.hide(value);
                }
            }
        }
        Some(to_yaml(&object, "") + "\n")
    }

    fn hide_in_metadata(&mut self, metadata: &mut Value) {
        if let Some(copy) = metadata.pointer_mut(APPLIED_COPY) {
            self.hide(copy);
        }
        // The copy could also be among damaged or unknown fields.
        let Value::Object(members) = metadata else { return self.hide(metadata) };
        let unknown = members.iter_mut().filter(|(name, _)| name.starts_with(char::is_numeric));
        unknown.for_each(|(_, value)| self.hide(value));
    }

    fn hide(&mut self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.hide(item)),
            Value::Object(members) => members.values_mut().for_each(|member| self.hide(member)),
            Value::String(text) if text.is_empty() => {}
            _ => {
                let next = self.hidden.len() + 1;
                let number = self.hidden.entry(value.to_string()).or_insert(next);
                *value = format!("(hidden value {number})").into();
            }
        }
    }
}

/// A value in protobuf's encoding. Its conversions return `None` if it has another type.
#[derive(Clone, Copy)]
enum Wire<'a> {
    Absent,
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Wire<'a> {
    fn integer(self) -> Option<i64> {
        match self {
            Wire::Absent => Some(0),
            Wire::Number(number) => Some(number.cast_signed()),
            Wire::Bytes(_) => None,
        }
    }

    fn bytes(self) -> Option<&'a [u8]> {
        match self {
            Wire::Absent => Some(&[]),
            Wire::Number(_) => None,
            Wire::Bytes(bytes) => Some(bytes),
        }
    }

    fn text(self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    fn fields(self) -> Option<BTreeMap<u32, Vec<Wire<'a>>>> {
        let (mut rest, mut fields) = (self.bytes()?, BTreeMap::<_, Vec<_>>::new());
        while !rest.is_empty() {
            let (number, wire_type) = decode_key(&mut rest).ok()?;
            fields.entry(number).or_default().push(match wire_type {
                WireType::Varint => Wire::Number(decode_varint(&mut rest).ok()?),
                WireType::SixtyFourBit => Wire::Number(bytes::Buf::try_get_u64_le(&mut rest).ok()?),
                WireType::LengthDelimited => {
                    let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                    Wire::Bytes(rest.split_off(..length)?)
                }
                _ => return None,
            });
        }
        Some(fields)
    }

    fn field(self, number: u32) -> Option<Wire<'a>> {
        Some(self.fields()?.get_mut(&number).and_then(Vec::pop).unwrap_or(Wire::Absent))
    }
}

/// Decodes the message `runtime.Unknown`. Of an unknown kind, only the metadata has names.
fn object(envelope: Wire<'_>) -> Option<Value> {
    let (type_meta, raw) = (envelope.field(1)?, envelope.field(2)?);
    let (version, kind) = (type_meta.field(1)?.text()?, type_meta.field(2)?.text()?);
    let schema = schema_of(version, kind).or_else(|| schema_of("v1", "Pod")?.split(' ').next())?;
    let mut object = message(raw, schema, 0).unwrap_or_else(|| json!({"raw": guess(raw, 0)}));
    object["apiVersion"] = version.into();
    object["kind"] = kind.into();
    Some(object)
}

/// Returns the line of the table with the fields of a kind.
fn schema_of(version: &str, kind: &str) -> Option<&'static str> {
    let kinds =
        TABLE.kinds.iter().find_map(|line| line.strip_prefix(version)?.strip_prefix(' '))?;
    schema_at(kinds.split(' ').find_map(|word| word.strip_prefix(kind)?.strip_prefix(':'))?)
}

fn schema_at(line: &str) -> Option<&'static str> {
    TABLE.messages.get(line.parse::<usize>().ok()?).copied()
}

/// Decodes a message. Fields that are not in `schema` have their number as the name.
fn message(value: Wire<'_>, schema: &str, depth: usize) -> Option<Value> {
    let mut stored = value.fields().filter(|_| depth < DEPTH_MAX)?;
    let (mut members, mut number) = (Map::new(), 0);
    for word in schema.split_whitespace() {
        let (head, kind) = word.split_once(':').unwrap_or((word, ""));
        let flagged = head.trim_start_matches(char::is_numeric);
        let name = flagged.trim_end_matches(['!', '?']);
        number = head.strip_suffix(flagged)?.parse().unwrap_or(number + 1);
        let values = stored.remove(&number).unwrap_or_default();
        if values.is_empty() && !flagged.ends_with('!') && !name.is_empty() {
            continue;
        }
        match field(&values, kind, schema, depth + 1) {
            Value::Object(inline) if name.is_empty() => members.extend(inline),
            value if name == flagged && is_empty(&value) => {}
            value => drop(members.insert(name.to_owned(), value)),
        }
    }
    for (number, values) in stored {
        let value = match values[..] {
            [value] => guess(value, depth + 1),
            _ => values.iter().map(|value| guess(*value, depth + 1)).collect(),
        };
        members.insert(number.to_string(), value);
    }
    Some(members.into())
}

fn is_empty(value: &Value) -> bool {
    [json!(null), json!(""), json!(0), json!(false)].contains(value)
}

/// Decodes all values of a field of the message `schema`.
fn field(values: &[Wire<'_>], kind: &str, schema: &str, depth: usize) -> Value {
    let last = values.last().copied().unwrap_or(Wire::Absent);
    let inner = |values: &[Wire<'_>], kind| field(values, kind, schema, depth);
    let decoded = match kind.split_at_checked(1) {
        Some(("*" | "%" | "b", _)) if values.is_empty() => Some(Value::Null),
        Some(("*", kind)) => Some(values.iter().map(|item| inner(&[*item], kind)).collect()),
        Some(("@", kind)) => {
            last.fields().map(|mut list| inner(&list.remove(&1).unwrap_or_default(), kind))
        }
        Some(("%", kind)) => {
            let entry = |entry: &Wire<'_>| {
                Some((entry.field(1)?.text()?.to_owned(), inner(&[entry.field(2)?], kind)))
            };
            Some(values.iter().filter_map(entry).collect())
        }
        Some(("s", _)) => message(last, schema, depth),
        _ => single(last, kind, depth),
    };
    decoded.unwrap_or_else(|| guess(last, depth))
}

/// Decodes a value that is neither a list nor a map.
fn single(value: Wire<'_>, kind: &str, depth: usize) -> Option<Value> {
    Some(match kind {
        "" => value.text()?.into(),
        "i" => value.integer()?.into(),
        "o" => (value.integer()? != 0).into(),
        "f" => f64::from_bits(value.integer()?.cast_unsigned()).into(),
        "b" => BASE64_STANDARD.encode(value.bytes()?).into(),
        "t" | "u" | "j" if value.bytes()?.is_empty() => Value::Null,
        "t" | "u" => {
            let nanos = value.field(2)?.integer()?.try_into().ok()?;
            let time = DateTime::from_timestamp(value.field(1)?.integer()?, nanos)?;
            let format = if kind == "t" { SecondsFormat::Secs } else { SecondsFormat::Micros };
            time.to_rfc3339_opts(format, true).into()
        }
        "q" if value.bytes()?.is_empty() => "0".into(),
        "q" => value.field(1)?.text()?.into(),
        "n" if value.field(1)?.integer()? == 0 => value.field(2)?.integer()?.into(),
        "n" => value.field(3)?.text()?.into(),
        "j" => serde_json::from_slice(value.field(1)?.bytes()?).ok()?,
        line => message(value, schema_at(line)?, depth)?,
    })
}

/// Decodes a value without a known type: as a number, a text, a message or bytes, whichever fits first.
fn guess(value: Wire<'_>, depth: usize) -> Value {
    let Wire::Bytes(bytes) = value else { return value.integer().into() };
    let text =
        value.text().filter(|text| !text.contains(|c: char| c.is_control() && !c.is_whitespace()));
    text.map(Value::from)
        .or_else(|| message(value, "", depth))
        .unwrap_or_else(|| BASE64_STANDARD.encode(bytes).into())
}
