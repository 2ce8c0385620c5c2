//! Reads a configuration file in YAML, which includes JSON. With such a file, the settings from flags and environment
//! variables are ignored.
//!
//! The table of flags (`table.rs`) contains the key of each flag. Unknown keys are ignored, as in etcd, but Quorate
//! also logs them. A duration is a number of nanoseconds, unless it has a unit.
//!
//! etcd requires the exact type for each value. Quorate also accepts a value of another type if its meaning is certain:
//! see [`convert`].
//!
//! Compat: scalars have their YAML 1.1 types (`yes` is a boolean, `017` is 15), keys are case-insensitive, and errors
//! have the text of Go's decoder.
//!
//! Source: etcd `server/embed/config.go`. The behavior of its YAML and JSON decoders was determined by experiment.

use super::error::FlagError;
use super::ignored::{IgnoredSetting, meant_flag};
use super::kind::Kind;
use super::normalize;
use super::note::Note;
use super::old_flags::Successor;
use super::raw_settings::{AnyFlag, CollectedSettings, FileSettings, RawSettings};
use super::similar::nearest;
use super::table::FLAGS;
use saphyr::{ScalarStyle, Tag, Yaml, YamlLoader};
use std::collections::BTreeMap;
use std::path::Path;

/// Keys whose value is a map, with the names of the Go types into which etcd decodes them.
const MAPS: &[(&str, &str)] = &[
    ("client-transport-security", "embed.securityConfig"),
    ("peer-transport-security", "embed.securityConfig"),
    ("socket-options", "transport.SocketOpts"),
    ("discovery-config", "v3discovery.DiscoveryConfig"),
    ("discovery-config.client", "clientv3.ConfigSpec"),
    ("discovery-config.client.secure", "clientv3.SecureConfig"),
    ("discovery-config.client.auth", "clientv3.AuthConfig"),
];

/// The key with the permitted common names of client certificates. It has no flag.
const CLIENT_CNS: &str = "client-transport-security.allowed-cn";

/// A key without a flag. Compat: it is accepted but has no effect, as in etcd. It would disable the check of a
/// certificate's subject alternative names, which etcd performs only for peers, and never for clients.
const CLIENT_SKIP_SAN: &str = "client-transport-security.skip-client-san-verification";

/// The endings of the keys that list the permitted common names or host names of certificates.
const ALLOWED_NAME_SUFFIXES: [&str; 2] = [".allowed-cn", ".allowed-hostname"];

/// Keys whose values etcd first decodes into an intermediate structure. Error messages about these keys contain the
/// name of this structure, `configJSON`.
const CONFIG_JSON_KEYS: &[&str] = &[
    "listen-peer-urls",
    "listen-client-urls",
    "listen-client-http-urls",
    "initial-advertise-peer-urls",
    "advertise-client-urls",
    "cors",
    "host-whitelist",
    "client-transport-security",
    "peer-transport-security",
    "feature-gates",
];

/// Keys of the kind [`Kind::Text`] whose value has items that are separated by commas.
const COMMA_SEPARATED_KEYS: [&str; 3] = ["cors", "host-whitelist", "initial-cluster"];

/// A positive duration below this number is accepted with a warning, because it was probably meant as seconds or
/// milliseconds.
const DURATION_WARNING_NANOS: i64 = 1_000_000;

/// Reads a configuration file.
///
/// # Errors
/// [`FlagError::File`], [`FlagError::FileUrls`].
pub(super) fn read_file(path: &Path) -> Result<RawSettings, FlagError> {
    let bytes = std::fs::read(path).map_err(|error| {
        let is_directory = error.kind() == std::io::ErrorKind::IsADirectory;
        // Compat: in Go, opening a directory succeeds, and reading it fails.
        let operation = if is_directory { "read" } else { "open" };
        FlagError::File(go::path_error_text(operation, path, &error))
    })?;
    // The file is UTF-8, unless a byte order mark selects another encoding.
    let text = net::decode_text(&bytes);
    let text = text.map_err(|reason| {
        FlagError::File(format!(
            "error converting YAML to JSON: yaml: {}: {reason}",
            path.display()
        ))
    })?;
    parse(&text, &path.display().to_string())
}

/// Parses the text of a configuration file. `path` is the path of the file, for messages.
pub fn parse(text: &str, path: &str) -> Result<RawSettings, FlagError> {
    if is_file_of_variables(text) {
        return Err(FlagError::File(format!(
            "{path} has environment variables, but a configuration file is in YAML, with lines such as `name: m1`. To \
             use the variables, remove --config-file, and load them with EnvironmentFile= in systemd, or --env-file in Docker"
        )));
    }
    let syntax_error = |reason: &dyn std::fmt::Display| {
        // Text copied from web pages may contain no-break spaces, which look like ordinary spaces.
        let line = text.lines().position(|line| line.contains(":\u{a0}"));
        let cause =
            line.map(|line| format!("; line {} has a no-break space after the colon", line + 1));
        let cause = cause.unwrap_or_default();
        FlagError::File(format!("error converting YAML to JSON: yaml: {path}: {reason}{cause}"))
    };
    net::check_yaml_limits(text).map_err(|reason| syntax_error(&reason))?;
    let mut loader = YamlLoader::<Yaml<'_>>::default();
    // Keep scalars as text, so that `scalar` can assign their YAML 1.1 types.
    loader.early_parse(false);
    // Compat: the last of several equal keys takes precedence.
    loader.allow_duplicate_keys(true);
    let mut parser = saphyr_parser::Parser::new_from_str(text);
    parser.load(&mut loader, true).map_err(|error| syntax_error(&error))?;
    if let Some(error) = loader.error() {
        return Err(syntax_error(error));
    }
    let mut collected = CollectedSettings::default();
    let mut file = FileSettings { path: path.to_owned(), ..FileSettings::default() };
    // Compat: only the first document is used.
    let mut documents = loader.into_documents().into_iter().map(value);
    match documents.next().transpose()? {
        None | Some(Value::Null) => {}
        Some(Value::Map(map)) => read_map(map, "", &mut collected, &mut file)?,
        Some(other) => {
            return Err(FlagError::File(format!(
                "{DECODING}: json: cannot unmarshal {} into Go value of type embed.configYAML",
                other.json_type()
            )));
        }
    }
    for unused in documents.flatten() {
        collected.ignored.extend(misplaced_protection("", &unused, " after the line `---`"));
    }
    RawSettings::from_file(collected, file)
}

/// Returns true if the first setting of a file is like `ETCD_NAME=m1`.
fn is_file_of_variables(text: &str) -> bool {
    let first = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'));
    let assignment = first.and_then(|line| line.trim_start_matches("export ").split_once('='));
    assignment.is_some_and(|(name, _)| name.starts_with("ETCD") && !name.contains(':'))
}

/// The start of the messages about wrong types. They mention JSON, because etcd first converts YAML to JSON.
const DECODING: &str = "error unmarshaling JSON: while decoding JSON";

/// A value with a YAML 1.1 type.
#[derive(Debug, Clone, PartialEq)]
enum Value {
    Null,
    /// `written` is the spelling in the file, such as `off`.
    Bool {
        is_on: bool,
        written: String,
    },
    /// `json` is the number in the format of JSON, and `written` is its spelling in the file, such as `007`.
    Number {
        json: String,
        written: String,
    },
    Text(String),
    List(Vec<Value>),
    Map(BTreeMap<String, Value>),
}

impl Value {
    /// Returns the name of the type in the error messages of Go's decoder.
    fn json_type(&self) -> &'static str {
        match self {
            Self::Null => unreachable!("null selects the default"),
            Self::Bool { .. } => "bool",
            Self::Number { .. } => "number",
            Self::Text(_) => "string",
            Self::List(_) => "array",
            Self::Map(_) => "object",
        }
    }
}

/// Converts a YAML node to a [`Value`]. Merges the maps under a key `<<` into the map that contains the key.
fn value(yaml: Yaml<'_>) -> Result<Value, FlagError> {
    match yaml {
        Yaml::Representation(text, style, tag) => scalar(&text, style, tag.as_deref()),
        Yaml::Sequence(items) => {
            items.into_iter().map(value).collect::<Result<_, _>>().map(Value::List)
        }
        Yaml::Tagged(_, inner) => value(*inner),
        Yaml::Mapping(entries) => {
            let mut map = BTreeMap::new();
            for (key, entry) in entries {
                if is_merge(&key) {
                    merge(value(entry)?, &mut map)?;
                    continue;
                }
                let key = match value(key)? {
                    Value::Text(key) | Value::Number { json: key, .. } => key,
                    Value::Bool { is_on, .. } => is_on.to_string(),
                    Value::Null => "null".to_owned(),
                    Value::List(_) | Value::Map(_) => {
                        let reason = "error converting YAML to JSON: yaml: invalid map key";
                        return Err(FlagError::File(reason.to_owned()));
                    }
                };
                map.insert(key, value(entry)?);
            }
            Ok(Value::Map(map))
        }
        Yaml::Value(_) | Yaml::Alias(_) | Yaml::BadValue => {
            Err(FlagError::File("error converting YAML to JSON: yaml: no value".to_owned()))
        }
    }
}

/// Returns true for the key `<<`. In quotes, it is an ordinary key.
fn is_merge(key: &Yaml<'_>) -> bool {
    matches!(key, Yaml::Representation(text, ScalarStyle::Plain, None) if text == "<<")
}

/// Adds the keys of a map, or of a list of maps, to `map`. The first map of a list takes precedence.
///
/// Compat: as in etcd, a merged key replaces an equal key that precedes `<<` in the file, and is replaced by an equal
/// key that follows `<<`.
fn merge(added: Value, map: &mut BTreeMap<String, Value>) -> Result<(), FlagError> {
    let maps = match added {
        Value::List(maps) => maps,
        other => vec![other],
    };
    for added in maps.into_iter().rev() {
        let Value::Map(added) = added else {
            let reason = "map merge requires map or sequence of maps as the value";
            return Err(FlagError::File(format!("error converting YAML to JSON: yaml: {reason}")));
        };
        map.extend(added);
    }
    Ok(())
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, FlagError> {
    let core_tag = tag.filter(|tag| tag.is_yaml_core_schema());
    if style != ScalarStyle::Plain || core_tag.is_some_and(|tag| tag.suffix == "str") {
        return Ok(Value::Text(text.to_owned()));
    }
    let written = text.to_owned();
    Ok(match text {
        "" | "~" | "null" | "Null" | "NULL" => Value::Null,
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => {
            Value::Bool { is_on: true, written }
        }
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            Value::Bool { is_on: false, written }
        }
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => {
            return Err(unsupported_value("+Inf"));
        }
        "-.inf" | "-.Inf" | "-.INF" => return Err(unsupported_value("-Inf")),
        ".nan" | ".NaN" | ".NAN" => return Err(unsupported_value("NaN")),
        text => match number(text) {
            Some(json) => Value::Number { json, written },
            None => Value::Text(written),
        },
    })
}

fn unsupported_value(value: &str) -> FlagError {
    FlagError::File(format!("error converting YAML to JSON: json: unsupported value: {value}"))
}

/// Returns the decimal form of a number, or `None` if the text is not a number.
fn number(text: &str) -> Option<String> {
    let plain = text.replace('_', "");
    if !plain.trim_start_matches(['+', '-', '.']).starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    // With base 0, a prefix such as `0x` or `0` selects the base.
    if let Ok(number) = go::parse_int::<i64>(&plain, 0) {
        return Some(number.to_string());
    }
    if let Ok(number) = go::parse_uint::<u64>(&plain, 0) {
        return Some(number.to_string());
    }
    let float: f64 = plain.parse().ok()?;
    // Errors contain the number as Go's encoder writes it: with an exponent only if it is very small or very large.
    Some(match float.abs() {
        1e21.. => format!("{float:e}").replace('e', "e+"),
        size if size > 0.0 && size < 1e-6 => format!("{float:e}"),
        _ => float.to_string(),
    })
}

/// Reads the settings in a map. `prefix` contains the keys of the outer maps, each with a dot after it.
///
/// A `key_path` is the full key in lower case, such as `socket-options.reuse-port`.
fn read_map(
    map: BTreeMap<String, Value>,
    prefix: &str,
    collected: &mut CollectedSettings,
    file: &mut FileSettings,
) -> Result<(), FlagError> {
    if prefix.is_empty() && map.get("peer-transport-security") == Some(&Value::Null) {
        // Compat: etcd rejects null for this key, and accepts it for all others.
        return Err(FlagError::File("invalid peer-transport-security".to_owned()));
    }
    for (key, value) in map {
        let key_path = format!("{prefix}{}", key.to_ascii_lowercase());
        let is_name_list = ALLOWED_NAME_SUFFIXES.iter().any(|suffix| key_path.ends_with(suffix));
        let value = match value {
            // Compat: etcd 3.5.14 expects a single name, and other versions expect a list. Both forms are accepted.
            Value::Text(name) if is_name_list && name.is_empty() => Value::Null,
            Value::Text(name) | Value::Number { written: name, .. } if is_name_list => {
                Value::List(vec![Value::Text(name)])
            }
            value => value,
        };
        if let Some((_, go_type)) = MAPS.iter().find(|(name, _)| *name == key_path) {
            match value {
                Value::Null => {}
                Value::Map(inner) => read_map(inner, &format!("{key_path}."), collected, file)?,
                other => return Err(type_error(&key_path, &other, go_type)),
            }
        } else if let Some(flag) = flag_of_key(&key_path) {
            // `read_value` joins a list with commas. Keep the items as well, because an item can contain a comma.
            if let (AnyFlag::Flag(flag), Value::List(items)) = (flag, &value)
                && flag.row().kind == Kind::List
            {
                file.lists.insert(flag, text_list(&key_path, items.clone())?);
            }
            if let Some(value) = read_value(flag, &key_path, value, &mut collected.notes)? {
                collected.insert(flag, value);
            }
        } else if key_path == CLIENT_CNS {
            file.client_allowed_cns = match value {
                Value::Null => Vec::new(),
                Value::List(items) => text_list(&key_path, items)?,
                other => return Err(type_error(&key_path, &other, "[]string")),
            };
        } else if key_path == CLIENT_SKIP_SAN {
            if !matches!(
                convert(Kind::Switch, &key_path, value.clone())?,
                Value::Null | Value::Bool { .. }
            ) {
                return Err(type_error(&key_path, &value, "bool"));
            }
        } else if !is_removed_flag_with_default(&key_path, &value) {
            collected.ignored.extend(misplaced_protection(&key_path, &value, ""));
            let keys = FLAGS.iter().map(|flag| flag.row().key).filter(|key| !key.is_empty());
            collected.enables_v2 |= key_path == "enable-v2";
            let misplaced =
                FLAGS.iter().map(|flag| flag.row()).find(|row| row.name.eq_ignore_ascii_case(&key));
            let reason = match (Successor::find(&key_path), nearest(&key_path, keys)) {
                (Some((_, Successor::Ignored(_, why) | Successor::Rejected(_, why))), _) => {
                    why.to_owned()
                }
                _ if let Some(flag) = misplaced => match flag.key.rsplit_once('.') {
                    Some((map, key)) => format!("write it as {key}, indented below {map}"),
                    None if flag.key.is_empty() => "it exists only as a flag".to_owned(),
                    None => format!("write it as {}, without indentation", flag.key),
                },
                (_, Some(key)) => format!("did you mean {key}?"),
                _ => "no setting has this name".to_owned(),
            };
            collected.notes.push(Note { message: Note::UNKNOWN_KEY, setting: key_path, reason });
        }
    }
    Ok(())
}

/// Returns the protective settings in a value that is not read. `place` follows the name of a key in errors.
fn misplaced_protection(key_path: &str, value: &Value, place: &str) -> Vec<IgnoredSetting> {
    let text = match value {
        Value::Null => String::new(),
        Value::Bool { is_on, .. } => is_on.to_string(),
        Value::Text(text) | Value::Number { json: text, .. } => text.clone(),
        Value::List(items) => text_list(key_path, items.clone()).unwrap_or_default().join(","),
        Value::Map(map) => {
            let nested = map.iter().flat_map(|(key, value)| {
                let key_path = format!("{key_path}.{key}");
                misplaced_protection(key_path.trim_start_matches('.'), value, place)
            });
            return nested.collect();
        }
    };
    let source = format!("the key {key_path}{place}");
    Vec::from_iter(meant_flag(key_path).and_then(|flag| IgnoredSetting::new(flag, &text, source)))
}

fn text_list(key_path: &str, items: Vec<Value>) -> Result<Vec<String>, FlagError> {
    let text = |item| match item {
        Value::Text(text) | Value::Number { written: text, .. } => Ok(text),
        Value::Null => Ok(String::new()),
        other => Err(type_error(key_path, &other, "string")),
    };
    items.into_iter().map(text).collect()
}

/// Returns the flag that a key sets, which can be a flag of an earlier etcd release that has a successor. Returns
/// `None` for an unknown key, and for a flag that was removed without a successor.
fn flag_of_key(key_path: &str) -> Option<AnyFlag> {
    let flag = FLAGS.iter().find(|flag| flag.row().key == key_path).copied().map(AnyFlag::Flag);
    let old = || Successor::find(key_path).filter(|(_, successor)| !successor.is_removed());
    flag.or_else(|| old().map(|(name, successor)| AnyFlag::Old(name, successor)))
}

/// Returns true if `key_path` is the key of a removed flag and `value` is null or that flag's default. Such a key is
/// ignored without a warning. A number never counts as the default, because `old_flags.rs` lists no numeric defaults.
fn is_removed_flag_with_default(key_path: &str, value: &Value) -> bool {
    // `Ignored` and `Rejected` are the variants for flags that were removed without a successor.
    match (Successor::find(key_path), value) {
        (Some(_), Value::Null) => true,
        (Some((_, Successor::Ignored(default, _) | Successor::Rejected(default, _))), value) => {
            match value {
                Value::Text(text) => text == default,
                Value::Bool { is_on, .. } => is_on.to_string() == default,
                _ => false,
            }
        }
        _ => false,
    }
}

/// Converts a value to the type that etcd requires for `kind`, if its meaning is certain. Returns other values unchanged.
///
/// A boolean does not become an arbitrary text, because `backup-to: false` does not name a folder.
fn convert(kind: Kind, key_path: &str, value: Value) -> Result<Value, FlagError> {
    let has_items = matches!(kind, Kind::Urls | Kind::Gates | Kind::Choices(_))
        || COMMA_SEPARATED_KEYS.contains(&key_path);
    let unquoted = |text: &str| {
        // Without quotes, `0150` is octal. With them, that is uncertain.
        let may_be_octal = matches!(text.trim().as_bytes(), [b'0', b'0'..=b'9', ..]);
        scalar(text.trim(), ScalarStyle::Plain, None).ok().filter(|_| !may_be_octal)
    };
    let converted = match (kind, &value) {
        (_, Value::List(items)) if has_items => {
            Some(Value::Text(text_list(key_path, items.clone())?.join(",")))
        }
        (_, Value::List(rules)) if key_path == "audit-log-rules" => {
            Some(Value::Text(text_list(key_path, rules.clone())?.join("; ")))
        }
        (Kind::Gates, Value::Map(gates)) => {
            let gate = |(name, value): (&String, &Value)| match value {
                Value::Bool { is_on, .. } => Some(format!("{name}={is_on}")),
                Value::Text(text) => Some(format!("{name}={text}")),
                _ => None,
            };
            let gates: Option<Vec<_>> = gates.iter().map(gate).collect();
            gates.map(|gates| Value::Text(gates.join(",")))
        }
        (Kind::List, Value::Text(text)) if text.is_empty() => Some(Value::Null),
        (Kind::List, Value::Text(text)) => Some(Value::List(
            normalize::items(text).map(|item| Value::Text(item.to_owned())).collect(),
        )),
        (Kind::Text | Kind::Exact | Kind::Path, Value::Number { written, .. })
        | (Kind::Choice(_), Value::Bool { written, .. }) => Some(Value::Text(written.clone())),
        (Kind::Switch, Value::Text(written) | Value::Number { written, .. }) => {
            match go::parse_bool(written) {
                Ok(is_on) => Some(Value::Bool { is_on, written: written.clone() }),
                Err(_) => unquoted(written).filter(|value| matches!(value, Value::Bool { .. })),
            }
        }
        // A small number was probably not meant as nanoseconds.
        (Kind::Duration, Value::Text(text)) => unquoted(text).filter(|value| {
            let is_plausible = |nanos: i64| nanos == 0 || nanos >= DURATION_WARNING_NANOS;
            matches!(value, Value::Number { json, .. } if json.parse().is_ok_and(is_plausible))
        }),
        (Kind::Uint | Kind::Uint64 | Kind::Uint32 | Kind::Int | Kind::Int64, Value::Text(text)) => {
            unquoted(text).filter(|value| matches!(value, Value::Number { .. }))
        }
        _ => None,
    };
    Ok(converted.unwrap_or(value))
}

/// Converts a value to the text that the flag would have on the command line. Returns `None` if the value selects the
/// default. Warnings for the log are added to `notes`.
fn read_value(
    flag: AnyFlag,
    key_path: &str,
    value: Value,
    notes: &mut Vec<Note>,
) -> Result<Option<String>, FlagError> {
    let (kind, default) = flag.kind();
    if let Value::Text(text) = &value
        && let Some(parsed) = kind.parse_with_unit(flag.name(), text)
    {
        return Ok(Some(parsed));
    }
    let wrong = |value: &Value| type_error(key_path, value, go_type(kind));
    let text = match (kind, convert(kind, key_path, value)?) {
        (_, Value::Null) => return Ok(None),
        (Kind::Switch, Value::Bool { is_on, .. }) => is_on.to_string(),
        (Kind::List, Value::List(items)) => text_list(key_path, items)?.join(","),
        (
            Kind::Text
            | Kind::Exact
            | Kind::Path
            | Kind::Urls
            | Kind::Gates
            | Kind::Choice(_)
            | Kind::Choices(_),
            Value::Text(text),
        ) => text,
        (
            Kind::Uint | Kind::Uint64 | Kind::Uint32 | Kind::Int | Kind::Int64 | Kind::Duration,
            Value::Number { json, .. },
        ) => json,
        (_, value) => return Err(wrong(&value)),
    };
    match kind {
        Kind::Duration => match text.parse() {
            Ok(nanos) => {
                let duration = go::format_nanos(nanos);
                if (1..DURATION_WARNING_NANOS).contains(&nanos) {
                    let reason = format!("{nanos} means {duration}; add a unit, as in 5s");
                    let message = Note::NANOSECONDS;
                    notes.push(Note { message, setting: key_path.to_owned(), reason });
                }
                Ok(Some(duration))
            }
            Err(_) => Err(number_error(key_path, &text, kind)),
        },
        Kind::Urls if text.is_empty() => Ok(None),
        Kind::Urls => kind.parse(default, &text).map(Some).map_err(|reason| {
            // Compat: etcd's error for `advertise-client-urls` names `advertise-peer-urls` instead.
            let key = match flag.name() {
                "advertise-client-urls" => "advertise-peer-urls",
                name => name,
            };
            FlagError::FileUrls { key, reason }
        }),
        // Compat: an invalid choice is accepted here. The code that uses the value checks it.
        Kind::Choice(_) | Kind::Choices(_) => Ok(Some(text)),
        Kind::Gates => kind.parse(default, &text).map(Some).map_err(FlagError::File),
        Kind::Path => {
            let normalized = normalize::path(&text).into_owned();
            notes.extend(normalize::note_path(flag.name(), &text, &normalized));
            Ok(Some(normalized))
        }
        // `Text` and `Exact` differ only outside of a file, where `Text` loses its surrounding spaces and quotes.
        Kind::Text | Kind::Exact | Kind::List | Kind::Switch => Ok(Some(text)),
        _ => kind.parse(default, &text).map(Some).map_err(|_| number_error(key_path, &text, kind)),
    }
}

fn go_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Switch => "bool",
        Kind::Uint => "uint",
        Kind::Uint64 => "uint64",
        Kind::Uint32 => "uint32",
        Kind::Int => "int",
        Kind::Int64 => "int64",
        Kind::Duration => "time.Duration",
        Kind::List => "[]string",
        Kind::Text
        | Kind::Exact
        | Kind::Path
        | Kind::Urls
        | Kind::Gates
        | Kind::Choice(_)
        | Kind::Choices(_) => "string",
    }
}

fn number_error(key_path: &str, number: &str, kind: Kind) -> FlagError {
    field_error(key_path, &format!("number {number}"), go_type(kind))
}

fn type_error(key_path: &str, value: &Value, go_type: &str) -> FlagError {
    field_error(key_path, value.json_type(), go_type)
}

/// Returns the error of Go's decoder for a key whose value cannot be decoded into `go_type`. `found` describes the
/// value, as in `string` or `number -1`.
fn field_error(key_path: &str, found: &str, go_type: &str) -> FlagError {
    let outer = key_path.split('.').next().unwrap_or(key_path);
    let embedded = if CONFIG_JSON_KEYS.contains(&outer) { "configJSON" } else { "Config" };
    // Compat: for a key within a map, the field name in the message starts with the Go type of the innermost map.
    let structure = match key_path.rsplit_once('.').map(|(map, _)| map) {
        None => "configYAML",
        Some(map) => {
            let entry = MAPS.iter().find(|(name, _)| *name == map);
            entry.and_then(|(_, name)| name.split('.').nth(1)).unwrap_or("configYAML")
        }
    };
    FlagError::File(format!(
        "{DECODING}: json: cannot unmarshal {found} into Go struct field {structure}.{embedded}.{key_path} \
         of type {go_type}"
    ))
}

#[cfg(test)]
mod tests;
