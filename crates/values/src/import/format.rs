//! [`Parser`]: turns JSON objects into keys, and finds out whether their texts are in base64.
//!
//! | format | recognized by | key | value |
//! |---|---|---|---|
//! | `export` | | text, or `key64` | text, or `value64` |
//! | `etcdctl` | `mod_revision` or `create_revision` | base64 | base64 |
//! | `consul` | `flags` | text | base64 |
//!
//! An edit can remove these fields, or decode the texts. So only lines as `export` writes them are certain. Any other
//! format is a guess, which all objects of the input must confirm.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};

/// The state of one input.
#[derive(Debug, Default)]
pub struct Parser {
    /// The format of `--format`, or else that of the first object.
    format: Option<Format>,
    is_chosen: bool,
    /// Whether an object differs from the lines of `export`.
    is_guessed: bool,
    /// Whether a text shows that the format is right.
    is_confirmed: bool,
    /// Whether a text suggests another format.
    is_doubtful: bool,
}

impl Parser {
    /// Returns a parser for the format with this name, or `None` if there is no such format. The default parser finds out
    /// the format itself.
    #[must_use]
    pub fn for_format(name: &str) -> Option<Self> {
        let format = match name {
            "export" => Format::Export,
            "etcdctl" => Format::Etcdctl,
            "consul" => Format::Consul,
            _ => return None,
        };
        Some(Self { format: Some(format), is_chosen: true, ..Self::default() })
    }

    /// Returns true if the keys so far may be written before the input ends.
    #[must_use]
    pub fn is_certain(&self) -> bool {
        self.is_chosen || (self.is_confirmed && !self.is_guessed)
    }

    /// Ends the input.
    ///
    /// # Errors
    /// If the complete input could also have another format.
    pub fn finish(&self) -> Result<(), String> {
        if self.is_confirmed || !self.is_doubtful {
            return Ok(());
        }
        Err(format!("it is unclear whether the texts are in base64: {CHOOSE}"))
    }

    /// Returns the keys and values of an object, of a list of objects, or of the whole response to `get -w json`.
    pub fn pairs(&mut self, value: Value, is_in_list: bool) -> Vec<Pair> {
        match value {
            Value::Array(items) => {
                // `--keys-only` omits all values. So if one key of a list has a value, the omitted values are empty.
                let omitted = items.iter().any(|item| item["value"].is_string()).then(Vec::new);
                let complete = |pair: Pair| {
                    pair.map(|entry| Entry {
                        value: entry.value.or_else(|| omitted.clone()),
                        ..entry
                    })
                };
                items.into_iter().flat_map(|item| self.pairs(item, true)).map(complete).collect()
            }
            // If no key matches, the response has no field `kvs`.
            Value::Object(mut response) if response.contains_key("header") => {
                response.remove("kvs").map(|kvs| self.pairs(kvs, true)).unwrap_or_default()
            }
            Value::Object(object) => vec![self.pair(&object, is_in_list)],
            _ => vec![Err(
                "expected an object with the fields key and value, as in the output of `export`"
                    .to_owned(),
            )],
        }
    }

    fn pair(&mut self, object: &Object, is_in_list: bool) -> Pair {
        let own = Format::of(object);
        let format = *self.format.get_or_insert(own);
        if own != format && !self.is_chosen {
            return Err(format!(
                "the object has other fields than the earlier ones, so it is unclear whether its texts are in base64: {CHOOSE}"
            ));
        }
        let lease = format.lease(object)?;
        if !self.is_chosen {
            self.weigh(format, object, is_in_list);
        }
        format.read(object, lease).map_err(|reason| {
            if self.is_chosen || format == Format::Export {
                reason
            } else {
                format!("{reason}; {CHOOSE}")
            }
        })
    }

    /// Notes whether the texts of an object speak for its format, or against it.
    fn weigh(&mut self, format: Format, object: &Object, is_in_list: bool) {
        let is_plain_line = format == Format::Export
            && !is_in_list
            && object.keys().all(|name| EXPORT_FIELDS.contains(&name.as_str()));
        self.is_guessed |= !is_plain_line;
        if self.is_confirmed {
            return;
        }
        let [key, value] = ["key", "value"].map(|name| object.get(name).and_then(Value::as_str));
        let is_base64 = |text: Option<&str>| text.is_some_and(|text| STANDARD.decode(text).is_ok());
        match format {
            Format::Consul => self.is_confirmed = true,
            // A decoded key such as `app/port` is still valid base64.
            Format::Etcdctl => {
                self.is_confirmed = key.is_some_and(looks_encoded);
                self.is_doubtful = true;
            }
            // An export can have values in base64. It resembles the lines of etcdctl only if its keys are too.
            Format::Export if is_plain_line => {
                self.is_doubtful |= key.is_some_and(looks_encoded);
                self.is_confirmed = !(self.is_doubtful && is_base64(key) && is_base64(value));
            }
            Format::Export => {
                self.is_doubtful |= [key, value].into_iter().flatten().any(looks_encoded);
                self.is_confirmed = !is_base64(value);
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Format {
    Export,
    Etcdctl,
    Consul,
}

impl Format {
    fn of(object: &Object) -> Self {
        if object.contains_key("mod_revision") || object.contains_key("create_revision") {
            Self::Etcdctl
        } else if object.contains_key("flags") {
            Self::Consul
        } else {
            Self::Export
        }
    }

    fn read(self, object: &Object, lease: i64) -> Pair {
        let (key, value) = match self {
            Self::Export => (field_bytes(object, "key")?, Some(field_bytes(object, "value")?)),
            // etcdctl omits an empty value. `get --keys-only` omits all values.
            Self::Etcdctl => (
                decoded(object, "key")?.ok_or("the object needs the field key")?,
                decoded(object, "value")?,
            ),
            Self::Consul if object.get("value") == Some(&Value::Null) => {
                (field_bytes(object, "key")?, Some(Vec::new()))
            }
            Self::Consul => (
                field_bytes(object, "key")?,
                Some(decoded(object, "value")?.ok_or("the object needs the field value")?),
            ),
        };
        Ok(Entry { key, value, lease, is_of_consul: self == Self::Consul })
    }

    /// Rejects an invalid id, because its key would become permanent.
    fn lease(self, object: &Object) -> Result<i64, String> {
        let Some(lease) = object.get("lease").filter(|lease| !lease.is_null()) else {
            return Ok(0);
        };
        let id = match lease.as_str() {
            None => lease.as_i64(),
            Some("") => Some(0),
            // The JSON API writes a decimal string, and `export` a hexadecimal one.
            Some(id) if self == Self::Etcdctl => id.parse().ok(),
            Some(id) => u64::from_str_radix(id, 16).ok().map(u64::cast_signed),
        };
        id.ok_or_else(|| format!("the field lease has no valid id: {lease}"))
    }
}

/// A key of the input.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name.
    pub key: Vec<u8>,
    /// `None` if the value is either empty or was omitted by `get --keys-only`. The key is then set to the empty value,
    /// unless that would erase another value.
    pub value: Option<Vec<u8>>,
    /// 0 if the key had no lease.
    pub lease: i64,
    /// Whether the key is from `consul kv export`.
    pub is_of_consul: bool,
}

/// A key and its value, or the reason why they cannot be read.
pub type Pair = Result<Entry, String>;

type Object = Map<String, Value>;

const EXPORT_FIELDS: [&str; 5] = ["key", "key64", "value", "value64", "lease"];

const CHOOSE: &str = "add --format export for plain text, --format etcdctl for keys and values in base64, or \
    --format consul for values in base64";

/// Returns true if a text is unlikely to be valid base64 by chance: it has padding, or it encodes readable text.
fn looks_encoded(text: &str) -> bool {
    let Ok(bytes) = STANDARD.decode(text) else { return false };
    let is_readable = |text: &str| !text.chars().any(|c| c.is_control() && !c.is_whitespace());
    text.ends_with('=') || (!text.is_empty() && str::from_utf8(&bytes).is_ok_and(is_readable))
}

/// Returns the bytes of a field in the format of `export`: either text in the field `name`, such as `key`, or base64 in
/// the field with the suffix `64`, such as `key64`.
fn field_bytes(object: &Object, name: &str) -> Result<Vec<u8>, String> {
    let encoded_name = format!("{name}64");
    let (text, encoded) = (object.get(name), object.get(&encoded_name));
    match (text.and_then(Value::as_str), encoded.and_then(Value::as_str)) {
        (Some(text), None) => Ok(text.as_bytes().to_vec()),
        (None, Some(encoded)) => decode(&encoded_name, encoded),
        _ => Err(format!("the object needs one string field, {name} or {encoded_name}")),
    }
}

/// Returns the bytes of a field in base64, or `None` if it is missing. jq writes `null` for a missing field.
fn decoded(object: &Object, name: &str) -> Result<Option<Vec<u8>>, String> {
    match object.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => decode(name, text).map(Some),
        Some(_) => Err(format!("the field {name} is not a string")),
    }
}

fn decode(name: &str, text: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(text).map_err(|why| format!("the field {name} is not valid base64: {why}"))
}
