//! Reads the file of an import, as `quoratectl import` does.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use values::import::{Entry, Parser, Values};

/// Returns the keys of a file in UTF-8, in their order. Of several entries for a key, the last one counts.
pub(super) fn read_file(file: &[u8]) -> Result<Value, String> {
    let (mut parser, mut entries) = (Parser::default(), BTreeMap::new());
    for (line, value) in Values::new(file) {
        let at_line = |reason| format!("line {line}: {reason}");
        for pair in parser.pairs(value.map_err(at_line)?, false) {
            let Entry { key, value, lease, .. } = pair.map_err(at_line)?;
            entries.insert(key, (line, value, lease));
        }
    }
    parser.finish()?;
    let mut entries = Vec::from_iter(entries);
    entries.sort_by_key(|(_, (line, ..))| *line);
    let items = entries.into_iter().map(|(key, (_, value, lease))| {
        json!({
            "key": BASE64_STANDARD.encode(key),
            "value": value.map(|value| BASE64_STANDARD.encode(value)),
            "lease": lease.to_string(),
        })
    });
    Ok(json!({ "items": Vec::from_iter(items) }))
}
