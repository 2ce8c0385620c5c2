//! Formats a log line as zap (etcd's logging library) does, and collects the fields of a `tracing` event.

use super::{Format, Severity};
use crate::user_info::without_user_info;
use chrono::{DateTime, FixedOffset, Local, TimeDelta, Utc};
use go::error_text;
use serde_json::Value;
use std::error::Error;
use std::fmt::{self, Write as _};
use std::time::{SystemTime, UNIX_EPOCH};
use tracing::field::{Field, Visit};

/// The content of a log line.
pub(super) struct Line<'a> {
    pub level: Severity,
    /// The position in the source code, such as `server/start.rs:9`.
    pub caller: String,
    pub message: &'a str,
    /// The fields, in the order in which they were added.
    pub fields: Vec<(String, Value)>,
    /// The `tracing` target of an event; empty for other lines.
    pub target: &'a str,
}

impl Line<'_> {
    /// Returns true if a terminal shows this line even if the user has not set a log level. These are warnings and
    /// above, except the warnings about default settings, such as an unset `--name`. The reason why a member
    /// waits at its first start is shown too, because it names the missing members.
    pub(super) fn is_notable(&self) -> bool {
        (self.level >= Severity::Warn && self.target != super::DEFAULT_SETTINGS_TARGET)
            || self.message == "this member has no data and waits for the others"
    }

    /// Returns the formatted line with its timestamp and a final line break. Hides user names and passwords in URLs.
    pub(super) fn text(&self, format: Format, time: &DateTime<FixedOffset>) -> String {
        self.text_with_timestamp(format, &timestamp(time))
    }

    fn text_with_timestamp(&self, format: Format, ts: &str) -> String {
        let Self { level, caller, message, fields, .. } = self;
        let message = without_user_info(message);
        match format {
            Format::Json | Format::Auto => {
                let head =
                    [("level", level.name()), ("ts", ts), ("caller", caller), ("msg", &*message)];
                let mut text = String::from("{");
                for (index, (key, value)) in head.into_iter().enumerate() {
                    let comma = if index == 0 { "" } else { "," };
                    // Writing to a string cannot fail, here and below.
                    let _ = write!(text, "{comma}{}:{}", quoted(key), quoted(value));
                }
                for (key, value) in fields {
                    let _ = write!(text, ",{}:{}", quoted(key), redacted(value));
                }
                text.push_str("}\n");
                text
            }
            Format::Console => {
                let mut text = format!("{ts}\t{}\t{caller}\t{message}", level.name());
                for (index, (key, value)) in fields.iter().enumerate() {
                    let before = if index == 0 { "\t{" } else { ", " };
                    let _ = write!(text, "{before}{}: ", quoted(key));
                    write_spaced(&mut text, &redacted(value));
                }
                text.push_str(if fields.is_empty() { "\n" } else { "}\n" });
                text
            }
        }
    }
}

/// Returns the value of a field with the user names and passwords in its URLs hidden. Each string is processed
/// separately: in a formatted line, a URL could not be distinguished from the fields after it.
pub(super) fn redacted(value: &Value) -> Value {
    match value {
        Value::String(text) => Value::String(without_user_info(text).into_owned()),
        Value::Array(items) => Value::Array(items.iter().map(redacted).collect()),
        Value::Object(fields) => Value::Object(
            fields.iter().map(|(key, value)| (key.clone(), redacted(value))).collect(),
        ),
        other => other.clone(),
    }
}

/// Writes a value in zap's console format, with spaces between the items of a list.
fn write_spaced(text: &mut String, value: &Value) {
    let Value::Array(items) = value else {
        let _ = write!(text, "{value}");
        return;
    };
    text.push('[');
    for (index, item) in items.iter().enumerate() {
        text.push_str(if index == 0 { "" } else { ", " });
        write_spaced(text, item);
    }
    text.push(']');
}

/// Returns a value that is displayed as a JSON string, with quotes and escapes.
fn quoted(text: &str) -> Value {
    text.into()
}

/// Returns a position in the source code, starting at the crate's folder and without `src`, as in `server/start.rs:9`.
pub(super) fn caller(file: &str, line: u32) -> String {
    match file.rsplit_once("/src/") {
        Some((before, file)) => {
            let folder = before.rsplit('/').next().unwrap_or(before);
            format!("{folder}/{file}:{line}")
        }
        None => format!("{file}:{line}"),
    }
}

/// Formats a time as etcd does. Formats the current time instead if `time` is outside the range of `chrono`.
pub fn timestamp_of(time: SystemTime) -> String {
    let utc = to_utc(time).unwrap_or_else(Utc::now);
    timestamp(&utc.with_timezone(&Local).fixed_offset())
}

fn to_utc(time: SystemTime) -> Option<DateTime<Utc>> {
    let epoch = DateTime::UNIX_EPOCH;
    match time.duration_since(UNIX_EPOCH) {
        Ok(since) => epoch.checked_add_signed(TimeDelta::from_std(since).ok()?),
        Err(before) => epoch.checked_sub_signed(TimeDelta::from_std(before.duration()).ok()?),
    }
}

/// Formats a time with microseconds and its offset from UTC, such as `+0100`. An offset of zero is written as `Z`.
fn timestamp(time: &DateTime<FixedOffset>) -> String {
    let zone = if time.offset().local_minus_utc() == 0 { "Z" } else { "%z" };
    time.format(&format!("%Y-%m-%dT%H:%M:%S%.6f{zone}")).to_string()
}

/// The message and the fields of an event.
#[derive(Default)]
pub(super) struct Fields {
    pub message: String,
    pub fields: Vec<(String, Value)>,
}

impl Fields {
    fn add(&mut self, field: &Field, value: Value) {
        self.fields.push((field.name().replace('_', "-"), value));
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        if field.name() == "message" {
            self.message = text;
            return;
        }
        // `tracing` does not support lists as values, so callers log them in their debug format (`?list`).
        // For lists of numbers and strings, this format is also valid JSON.
        let list = text.starts_with('[').then(|| serde_json::from_str::<Vec<Value>>(&text).ok());
        let value = list.flatten().map_or_else(|| text.into(), Value::Array);
        self.add(field, value);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        self.add(field, error_text(value).into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn line(fields: Vec<(String, Value)>) -> Line<'static> {
        let caller = caller("/x/crates/server/src/start.rs", 9);
        Line { level: Severity::Info, caller, message: "a \"b\"\n", fields, target: "" }
    }

    #[test]
    fn lines_have_the_format_of_zap() {
        let fields = vec![
            ("zone".to_owned(), json!(["http://a", "b"])),
            ("count".to_owned(), json!(3)),
            ("empty".to_owned(), json!([])),
        ];
        let ts = "2026-01-02T15:04:05.000000Z";
        assert_eq!(
            line(fields.clone()).text_with_timestamp(Format::Json, ts),
            "{\"level\":\"info\",\"ts\":\"2026-01-02T15:04:05.000000Z\",\
             \"caller\":\"server/start.rs:9\",\"msg\":\"a \\\"b\\\"\\n\",\
             \"zone\":[\"http://a\",\"b\"],\"count\":3,\"empty\":[]}\n"
        );
        assert_eq!(
            line(fields).text_with_timestamp(Format::Console, ts),
            "2026-01-02T15:04:05.000000Z\tinfo\tserver/start.rs:9\ta \"b\"\n\t\
             {\"zone\": [\"http://a\", \"b\"], \"count\": 3, \"empty\": []}\n"
        );
        assert!(line(Vec::new()).text_with_timestamp(Format::Console, ts).ends_with("a \"b\"\n\n"));
    }

    #[test]
    fn a_password_is_hidden_without_an_effect_on_other_fields() {
        let fields = vec![
            ("urls".to_owned(), json!(["http://u:secret ://secret@h:1", "http://h:2"])),
            ("user".to_owned(), json!("a@b")),
        ];
        let line = Line { message: "dial http://u:secret secret@h:3", ..line(fields) };
        for text in [
            line.text_with_timestamp(Format::Json, ""),
            line.text_with_timestamp(Format::Console, ""),
            crate::readable::format(&line, ""),
        ] {
            assert!(!text.contains("secret"), "{text}");
            for kept in ["http://(hidden)@h:1", "http://h:2", "http://(hidden)@h:3", "a@b"] {
                assert!(text.contains(kept), "{text}");
            }
        }
    }

    #[test]
    fn a_terminal_shows_warnings_except_those_about_defaults() {
        for (level, target, expected) in [
            (Severity::Info, "", false),
            (Severity::Warn, "", true),
            (Severity::Error, "", true),
            (Severity::Warn, crate::DEFAULT_SETTINGS_TARGET, false),
        ] {
            let line = Line { level, target, ..line(Vec::new()) };
            assert_eq!(line.is_notable(), expected, "{level:?} {target}");
        }
    }

    #[test]
    fn timestamps_show_the_utc_offset_and_can_precede_1970() {
        let check = |text: &str, want| {
            let time = DateTime::parse_from_rfc3339(text).expect("the timestamp is valid");
            assert_eq!(timestamp(&time), want);
        };
        check("1970-01-01T00:00:00.001234Z", "1970-01-01T00:00:00.001234Z");
        check("2026-01-02T15:04:05+01:00", "2026-01-02T15:04:05.000000+0100");
        check("2026-01-02T15:04:05-09:30", "2026-01-02T15:04:05.000000-0930");
        let day = std::time::Duration::from_secs(24 * 60 * 60);
        for (time, want) in [(UNIX_EPOCH + day, "1970-01-02"), (UNIX_EPOCH - day, "1969-12-31")] {
            assert_eq!(
                to_utc(time).expect("the time can be converted to a date").date_naive().to_string(),
                want
            );
        }
    }
}
