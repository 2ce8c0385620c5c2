//! Adds the names of members to warnings, and keeps the latest warnings for a support bundle.

use crate::line::Line;
use crate::without_user_info;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, VecDeque};

const LINES_MAX: usize = 200;
const FIELD_CHARS_MAX: usize = 500;

/// The endings of the names of fields whose text never comes from a client.
const PUBLIC_FIELDS: [&str; 13] = [
    "timestamp",
    "caller",
    "msg",
    "-id",
    "-name",
    "-addr",
    "url",
    "path",
    "part",
    "took",
    "duration",
    "timeout",
    "setting",
];

/// Fields that can name keys. All other texts are dropped.
const FIELDS_WITH_KEYS: [&str; 5] = ["error", "reason", "finding", "request", "prefix"];

static NAMES: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
static RECENT: Mutex<VecDeque<Map<String, Value>>> = Mutex::new(VecDeque::new());

/// Makes warnings that have the id of one of these members name it too.
pub fn name_members(members: impl Iterator<Item = (u64, String)>) {
    NAMES.lock().extend(
        members.filter(|(_, name)| !name.is_empty()).map(|(id, name)| (format!("{id:x}"), name)),
    );
}

pub(super) fn complete_and_keep(line: &mut Line<'_>) {
    let name = |(field, value): &(String, Value)| {
        let field = format!("{}-name", field.trim_end_matches("-id"));
        let is_new = line.fields.iter().all(|(other, _)| *other != field);
        Some((field, NAMES.lock().get(value.as_str().filter(|_| is_new)?)?.clone().into()))
    };
    line.fields.extend(Vec::from_iter(
        line.fields.iter().filter(|(field, _)| !field.ends_with("-ids")).filter_map(name),
    ));

    let head = [
        ("timestamp", &*chrono::Utc::now().to_rfc3339()),
        ("caller", &line.caller),
        ("msg", line.message),
    ]
    .map(|(field, text)| (field.to_owned(), text.into()));
    let kept = head.iter().chain(&line.fields).filter_map(|(field, value)| {
        let is_listed = PUBLIC_FIELDS.iter().any(|ending| field.ends_with(ending))
            || FIELDS_WITH_KEYS.contains(&&**field);
        let value = match value {
            Value::String(text) if is_listed => {
                without_user_info(text).chars().take(FIELD_CHARS_MAX).collect::<String>().into()
            }
            Value::Number(_) | Value::Bool(_) => value.clone(),
            _ => return None,
        };
        Some((field.clone(), value))
    });
    let (kept, mut recent) = (kept.collect(), RECENT.lock());
    recent.truncate(LINES_MAX - 1);
    recent.push_front(kept);
}

/// Returns the latest warnings and errors as JSON, the oldest first.
#[must_use]
pub fn recent_warnings(with_key_names: bool) -> Vec<String> {
    let mut lines = RECENT.lock().clone();
    lines.iter_mut().for_each(|line| {
        line.retain(|field, _| with_key_names || !FIELDS_WITH_KEYS.contains(&&**field))
    });
    lines.into_iter().rev().map(|line| Value::Object(line).to_string()).collect()
}
