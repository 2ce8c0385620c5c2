//! Notes on standard error about keys that a command has left out, or whose lease is not the expected one.

use crate::io::Io;
use crate::key_text::key_text;
use api::quoratepb::SkippedKeys;

/// Maximum number of keys that a note names.
const NAMES_MAX: usize = 20;

/// The keys that a note concerns.
#[derive(Debug, Default)]
pub(super) struct KeyNote {
    names: Vec<String>,
    /// The number of keys that are not in `names`.
    others: i64,
}

impl KeyNote {
    pub(super) fn add(&mut self, key: &[u8]) {
        if self.names.len() < NAMES_MAX {
            self.names.push(key_text(key));
        } else {
            self.others += 1;
        }
    }

    pub(super) fn count(&self) -> i64 {
        self.others.saturating_add_unsigned(self.names.len() as u64)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Prints `text` and the keys, unless there are none.
    pub(super) fn print(&self, io: &mut Io, text: &str) {
        if !self.names.is_empty() {
            io.print_error(&format!("Note: {text}:\n  {}", self.names.join("\n  ")));
        }
        if self.others > 0 {
            io.print_error(&format!("  ... and {} more keys", self.others));
        }
    }
}

impl From<SkippedKeys> for KeyNote {
    fn from(SkippedKeys { keys, count }: SkippedKeys) -> Self {
        let others = count.saturating_sub_unsigned(keys.len() as u64);
        let mut note = Self { names: Vec::new(), others };
        keys.iter().for_each(|key| note.add(key));
        note
    }
}

/// The note for a single key that is restored without its lease.
pub(super) const LEASE_ENDED: &str = "Note: the lease of the key has ended, so the restored key is permanent; `put --lease` attaches it to another lease";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_without_a_name_in_the_note_are_counted() {
        let note = KeyNote::from(SkippedKeys { keys: vec!["a".into(); 30], count: 500 });
        assert_eq!((note.names.len(), note.others), (20, 480));
    }
}
