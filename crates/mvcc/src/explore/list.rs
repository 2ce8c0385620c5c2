//! Lists the keys and folders directly below a prefix, like a directory. A folder stands for all keys that are equal up
//! to the first slash after the prefix: below `a/`, the keys `a/b/1` and `a/b/2` form the folder `a/b/`.
//!
//! Only the first key of a folder is visited. The list then skips to the end of the folder, and the number of its keys
//! is read from counters in the index. So a page takes about the same time for folders with ten keys and with a
//! million. At an old revision, the parts of the index that have changed since then are counted key by key.

use super::{KeyEntry, KeyRanges, Page, PageLimits, Selection, next_key, prefix_end};
use crate::Result;
use crate::view::View;
use bytes::Bytes;
use std::ops::ControlFlow;

/// The byte after the slash. If it replaces the final slash of a folder's name, the result sorts after all keys of the
/// folder.
const AFTER_SLASH: u8 = b'/' + 1;

/// A request for a page of the tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListQuery {
    /// The prefix, which need not end with a slash.
    pub prefix: Bytes,
    /// The last key or folder of the previous page, including the prefix. Empty for the first page.
    pub after: Bytes,
    /// The revision to read. 0 or less means the current one.
    pub revision: i64,
    /// Include deleted keys that no compaction has removed.
    pub with_deleted: bool,
}

/// A key or a folder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListEntry {
    /// A key without a slash after the prefix.
    Key(KeyEntry),
    /// A folder.
    Folder {
        /// The common prefix of its keys, which ends with a slash.
        prefix: Bytes,
        /// The number of its live keys in the `ranges` of `View::list`. With `ListQuery::with_deleted`, a folder that
        /// has only deleted keys is listed too, and this number is 0.
        keys: i64,
    },
}

impl View {
    /// Returns the keys and folders directly below a prefix. Includes only keys in `ranges`.
    ///
    /// # Errors
    /// [`crate::Error::Compacted`] and [`crate::Error::FutureRev`].
    pub fn list(
        &self,
        query: &ListQuery,
        ranges: &KeyRanges,
        limits: PageLimits,
    ) -> Result<Page<ListEntry>> {
        let selection =
            Selection::new(self, ranges, &query.prefix, query.revision, query.with_deleted)?;
        let prefix = &query.prefix;
        let (mut page, mut from, end) = (Page::new(), query.first_key(), prefix_end(prefix));
        loop {
            // Adds keys until the page is full, the range ends, or a key belongs to a folder.
            let mut folder = None;
            let _ = selection.visit(&from, end.as_deref(), |key, item| {
                match find_slash(&key[prefix.len()..]) {
                    Some(slash) => {
                        folder = Some(key[..=prefix.len() + slash].to_vec());
                        ControlFlow::Break(())
                    }
                    None => {
                        let entry = || KeyEntry::new(Bytes::copy_from_slice(key), item);
                        page.push(limits, key.len() as u64, || ListEntry::Key(entry()))
                    }
                }
            });
            let Some(folder) = folder else { return Ok(page) };
            from = after_folder(&folder);
            let pushed = page.push(limits, folder.len() as u64, || ListEntry::Folder {
                keys: selection.count(&folder, &from),
                prefix: folder.into(),
            });
            if pushed.is_break() {
                return Ok(page);
            }
        }
    }
}

impl ListQuery {
    /// Returns the lowest key that can be on the page.
    fn first_key(&self) -> Vec<u8> {
        match self.after.strip_prefix(&self.prefix[..]) {
            _ if self.after.is_empty() => self.prefix.to_vec(),
            Some(name) => match find_slash(name) {
                Some(slash) => after_folder(&self.after[..=self.prefix.len() + slash]),
                None => next_key(&self.after),
            },
            // `after` does not start with the prefix. If it sorts before the prefix, start at the prefix. Otherwise, it
            // sorts after all keys with the prefix, and the page is empty.
            None => (&self.after).max(&self.prefix).to_vec(),
        }
    }
}

/// Returns the position of the first slash.
fn find_slash(name: &[u8]) -> Option<usize> {
    name.iter().position(|byte| *byte == b'/')
}

/// Returns the lowest key after all keys of a folder.
fn after_folder(folder: &[u8]) -> Vec<u8> {
    [&folder[..folder.len() - 1], &[AFTER_SLASH]].concat()
}
