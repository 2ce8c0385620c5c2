//! The history of a single key.

use super::{KeyEntry, Page, PageLimits};
use crate::read::Read as _;
use crate::view::View;
use backend::Location;
use bytes::Bytes;

/// A revision of a key, whose value is not read yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastRevision {
    /// The data in the index.
    pub entry: KeyEntry,
    /// Location of the record, for [`crate::Read::gather`]. The record of a deletion contains only the key.
    pub location: Location,
}

impl View {
    /// Returns the revision before which a compaction or a move hides the history of a key, or 0.
    #[must_use]
    pub fn history_start(&self, key: &[u8]) -> i64 {
        self.scope().history_start(key)
    }

    /// Returns the revisions of a key that no compaction or move hides, the newest first. Includes only those before
    /// revision `before`; 0 means all. If a transaction has changed the key several times, includes only the last
    /// change.
    ///
    /// Values count towards the size of the page only if `with_values` is true, for a caller that reads them.
    #[must_use]
    pub fn revisions(
        &self,
        key: &[u8],
        before: i64,
        with_values: bool,
        limits: PageLimits,
    ) -> Page<PastRevision> {
        let (scope, mut page) = (self.scope(), Page::new());
        let Some(history) = scope.index.get(key) else { return page };
        // A compaction can be in progress. The result must not depend on whether it has already processed this key.
        // Of the revisions up to `start`, a compaction retains at most `kept`.
        let start = scope.history_start(key);
        let kept = history.kept(start);
        let items =
            history.back_from(if before == 0 { i64::MAX } else { before.saturating_sub(1) });
        let items = items.filter(|item| item.main() > start || Some(*item) == kept);
        let (key, mut previous_revision) = (Bytes::copy_from_slice(key), 0);
        for item in items {
            if item.main() == previous_revision {
                continue;
            }
            previous_revision = item.main();
            let entry = KeyEntry::new(key.clone(), item);
            let value_bytes = if with_values { entry.value_bytes } else { 0 };
            let page_item = || PastRevision { entry, location: item.location() };
            if page.push(limits, key.len() as u64 + value_bytes, page_item).is_break() {
                break;
            }
        }
        page
    }
}
