//! The output of `ls` and `search`, which list keys and folders, and of `undo`. A folder stands for all keys with a
//! common prefix.

use super::{Json, Printable, Rows, TextOutput, Value, align};
use crate::key_text::key_text;
use api::etcdserverpb::ResponseHeader;
use api::quoratepb::{KeyEntry, UndoResponse};
use cli::size;

/// The response of `ls` and `search`.
#[derive(Debug)]
pub(crate) struct EntryList {
    pub(crate) header: Option<ResponseHeader>,
    pub(crate) entries: Vec<KeyEntry>,
    /// Whether the request's limit has cut off further entries.
    pub(crate) more: bool,
}

const COLUMNS: [&str; 4] = ["keys", "size", "revision", "name"];

impl EntryList {
    /// Returns one row for each entry, with the columns of `COLUMNS`. Only a folder has a number of keys.
    fn cells(&self) -> Vec<Vec<String>> {
        let cells = |entry: &KeyEntry| {
            let name = key_text(&entry.key);
            let [keys, size, revision] = match (entry.folder, entry.deleted) {
                (true, _) => [entry.keys.to_string(), String::new(), String::new()],
                (false, true) => {
                    [String::new(), "deleted".to_owned(), entry.mod_revision.to_string()]
                }
                (false, false) => {
                    [String::new(), size(entry.bytes), entry.mod_revision.to_string()]
                }
            };
            vec![keys, size, revision, name]
        };
        self.entries.iter().map(cells).collect()
    }
}

impl Printable for EntryList {
    fn simple(&self, out: &mut TextOutput) {
        if self.entries.is_empty() {
            return;
        }
        let head = COLUMNS.iter().map(|name| name.to_uppercase()).collect();
        let rows: Vec<Vec<String>> = std::iter::once(head).chain(self.cells()).collect();
        // All columns except the name are aligned to the right.
        align(&rows, COLUMNS.len() - 1).iter().for_each(|line| out.line(format_args!("{line}")));
    }

    fn json(&self, json: &mut Json) {
        json.object(|object| {
            object.omit_empty("header", &self.header);
            object.omit_empty("entries", &self.entries);
            object.omit_empty("more", &self.more);
        });
    }

    fn rows(&self) -> Option<Rows> {
        Some(Rows { head: &COLUMNS, rows: self.cells() })
    }
}

/// The response of `undo`.
#[derive(Debug)]
pub(crate) struct UndoneChanges {
    pub(crate) response: UndoResponse,
    /// The revision to restore: `undo` resets the keys to their state at this revision.
    pub(crate) revision: i64,
    /// Whether the changes were only computed, and not applied.
    pub(crate) dry_run: bool,
    /// False if the command has printed the differences already.
    pub(crate) lists_keys: bool,
}

impl Printable for UndoneChanges {
    fn simple(&self, out: &mut TextOutput) {
        let UndoResponse { changes, puts, deletes, busy, locks, .. } = &self.response;
        for change in changes.iter().filter(|_| self.lists_keys) {
            let action = if change.deleted { "DELETE" } else { "PUT" };
            out.line(format_args!("{action:<7} {}", key_text(&change.key)));
        }
        // The server limits the list of changes, but `puts` and `deletes` count all of them.
        let unlisted = puts + deletes - i64::try_from(changes.len()).unwrap_or(i64::MAX);
        if unlisted > 0 && self.lists_keys {
            out.line(format_args!("... and {unlisted} more keys"));
        }
        let revision = self.revision;
        let summary = match (puts + deletes, self.dry_run) {
            (0, _) if busy.is_some() || locks.is_some() => {
                format!("The keys are the same as at revision {revision}, except those left out")
            }
            (0, _) => format!("The keys are the same as at revision {revision}"),
            (_, true) => format!("Would put {puts} and delete {deletes} keys"),
            (_, false) => {
                format!("Restored revision {revision}: {puts} keys put, {deletes} deleted")
            }
        };
        out.line(format_args!("{summary}"));
    }

    fn json(&self, json: &mut Json) {
        self.response.write(json);
    }
}
