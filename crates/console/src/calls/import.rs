//! Reads the file of an import, as `quoratectl import` does.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::collections::HashSet;
use values::import::{Entry, read_entries};

/// The length of the shortest entry in a file.
const ENTRY_LEN_MIN: usize = r#"{"key":"a","value":""}"#.len();

/// The memory for an entry, beyond that which grows with its length in the file.
const ENTRY_BYTES: usize = 96;

/// The length of an item in the response with the longest lease, without its key and its value.
const ITEM_LEN_MAX: usize = 64;

/// Returns the bytes that [`read_file`] needs. Keys and values are in the file, in the entries, and as base64 in the response.
pub(super) fn memory_bytes(file: &[u8]) -> usize {
    let objects = file.iter().filter(|byte| **byte == b'{').count();
    file.len() * 10 / 3 + ENTRY_BYTES * objects.min(file.len() / ENTRY_LEN_MIN)
}

/// Returns the keys of a file in UTF-8 as JSON, in their order. Of several entries for a key, the last one counts.
///
/// The response is written as text, because a tree of JSON values would take thirty times the size of the file.
pub(super) fn read_file(file: &[u8]) -> Result<String, String> {
    let mut entries = read_entries(file)?;
    remove_overwritten(&mut entries);

    let item_len = |entry: &Entry| {
        ITEM_LEN_MAX + (entry.key.len() + entry.value.as_ref().map_or(0, Vec::len)) * 4 / 3
    };
    let mut text = String::with_capacity(entries.iter().map(item_len).sum());
    text.push_str(r#"{"items":["#);
    for (position, entry) in entries.into_iter().enumerate() {
        if position > 0 {
            text.push(',');
        }
        push_item(&mut text, &entry);
    }
    text.push_str("]}");
    Ok(text)
}

fn remove_overwritten(entries: &mut Vec<Entry>) {
    let mut later_keys = HashSet::with_capacity(entries.len());
    let mut is_last =
        Vec::from_iter(entries.iter().rev().map(|entry| later_keys.insert(&entry.key[..])));
    drop(later_keys);

    entries.retain(|_| is_last.pop() == Some(true));
}

fn push_item(text: &mut String, entry: &Entry) {
    text.push_str(r#"{"key":"#);
    push_base64(text, &entry.key);

    text.push_str(r#","value":"#);
    match &entry.value {
        Some(value) => push_base64(text, value),
        None => text.push_str("null"),
    }

    text.push_str(r#","lease":""#);
    text.push_str(&entry.lease.to_string());
    text.push_str(r#""}"#);
}

fn push_base64(text: &mut String, bytes: &[u8]) {
    text.push('"');
    BASE64_STANDARD.encode_string(bytes, text);
    text.push('"');
}
