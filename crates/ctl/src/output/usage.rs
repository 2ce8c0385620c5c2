//! The output of the command `usage`: the stored keys and bytes by prefix.

use super::{Json, Printable, Rows, TextOutput, align};
use crate::key_text::key_text;
use api::quoratepb::{Storage, StorageResponse};
use cli::size;

/// The response of `usage`.
#[derive(Debug)]
pub(crate) struct StorageList(pub(crate) StorageResponse);

/// `old-size` and `old-revisions` count the older revisions and deletions that no compaction has removed yet.
const HEADINGS: [&str; 5] = ["size", "keys", "old-size", "old-revisions", "prefix"];

fn row_cells(row: &Storage, label: String) -> Vec<String> {
    let Storage { keys, bytes, old_revisions, old_bytes, .. } = row;
    vec![size(*bytes), keys.to_string(), size(*old_bytes), old_revisions.to_string(), label]
}

impl StorageList {
    /// Returns the cells of all rows. The last row, "(total)", is the sum of all prefixes. If the server has omitted
    /// prefixes because of the request's limit, the row before it, "(other)", is their sum.
    fn cells(&self) -> Vec<Vec<String>> {
        let rows = self.0.rows.iter().map(|row| row_cells(row, key_text(&row.prefix)));
        let mut all: Vec<Vec<String>> = rows.collect();
        if let Some(total) = &self.0.total {
            let other = self.0.rows.iter().fold(total.clone(), |mut other, row| {
                other.keys = other.keys.saturating_sub(row.keys);
                other.bytes = other.bytes.saturating_sub(row.bytes);
                other.old_revisions = other.old_revisions.saturating_sub(row.old_revisions);
                other.old_bytes = other.old_bytes.saturating_sub(row.old_bytes);
                other
            });
            if other.keys > 0 || other.old_revisions > 0 {
                all.push(row_cells(&other, "(other)".to_owned()));
            }
            all.push(row_cells(total, "(total)".to_owned()));
        }
        all
    }
}

impl Printable for StorageList {
    fn simple(&self, out: &mut TextOutput) {
        let head = HEADINGS.iter().map(|name| name.to_uppercase()).collect();
        let rows: Vec<Vec<String>> = std::iter::once(head).chain(self.cells()).collect();
        // All columns except the last one are numbers, which are aligned to the right.
        align(&rows, HEADINGS.len() - 1).iter().for_each(|line| out.line(format_args!("{line}")));
    }

    fn json(&self, json: &mut Json) {
        super::Value::write(&self.0, json);
    }

    fn rows(&self) -> Option<Rows> {
        Some(Rows { head: &HEADINGS, rows: self.cells() })
    }
}
