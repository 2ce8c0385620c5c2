//! [`PastCounts`]: the numbers of keys that a subtree had at earlier revisions.
//!
//! Each page of a long list reports the number of all remaining keys, at the revision of the first page. Without these
//! numbers, each page would visit all leaves that have changed since then.

use parking_lot::Mutex;

/// The number of lists at different revisions that can be in progress without displacing each other's counts.
const REVISIONS: usize = 4;

/// Pairs of a revision and a count, the latest first. Readers fill them, and the writer clears them with each change.
#[derive(Debug, Default)]
pub(crate) struct PastCounts(Mutex<[Option<(i64, i64)>; REVISIONS]>);

impl Clone for PastCounts {
    /// Returns no counts, because a node is only copied in order to change it.
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PastCounts {
    /// Returns the count at revision `main`. Calls `count` if it is unknown.
    pub(crate) fn at(&self, main: i64, count: impl FnOnce() -> i64) -> i64 {
        let known = self.0.lock().into_iter().flatten().find(|(revision, _)| *revision == main);
        if let Some((_, keys)) = known {
            return keys;
        }
        let keys = count();
        let mut counts = self.0.lock();
        counts.rotate_right(1);
        counts[0] = Some((main, keys));
        keys
    }

    pub(crate) fn clear(&mut self) {
        let counts = self.0.get_mut();
        if counts[0].is_some() {
            *counts = [None; REVISIONS];
        }
    }
}
