//! Merges the footers of all segments (files) of the store. A footer lists the revisions in its segment, sorted by key.
//! `mvcc::restore` builds the index from the result, without reading any record.

use crate::footer::Cursor;
use crate::{Location, Result, Revision};
use std::cmp::Ordering;
use std::path::PathBuf;

/// An iterator that merges the revisions of all segments, sorted by key and revision. The order allows building the
/// index one key after the other.
#[derive(Debug)]
pub struct Restored {
    /// A binary heap of the segments' cursors, with their paths for errors. The cursor with the lowest entry is first.
    /// Finished cursors are removed.
    heap: Vec<(PathBuf, Cursor)>,
    /// [`Restored::next`] has already returned the entry of the first cursor, so this cursor must advance before the
    /// next result.
    must_advance: bool,
    count: usize,
}

/// The data about a revision that is available without reading its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoredRevision<'a> {
    /// The user's key.
    pub key: &'a [u8],
    /// The revision.
    pub revision: Revision,
    /// True if the revision is a deletion.
    pub tombstone: bool,
    /// The revision that created the key, or 0 for a deletion.
    pub create_revision: i64,
    /// Number of puts of the key, starting at 1 with the put that created it, or 0 for a deletion.
    pub version: i64,
    /// ID of the lease to which the key is attached, or 0 for a key without a lease and for a deletion.
    pub lease: i64,
    /// Position of the record.
    pub location: Location,
}

impl Restored {
    pub(crate) fn new(cursors: Vec<(PathBuf, Cursor)>) -> Result<Self> {
        let count = cursors.iter().map(|(_, cursor)| cursor.count()).sum();
        let mut heap = Vec::with_capacity(cursors.len());
        for (path, mut cursor) in cursors {
            if cursor.advance(&path)? {
                heap.push((path, cursor));
            }
        }
        let mut restored = Self { heap, must_advance: false, count };
        for index in (0..restored.heap.len() / 2).rev() {
            restored.sift_down(index);
        }
        Ok(restored)
    }

    /// Returns the total number of revisions.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count
    }

    /// Returns the next revision.
    ///
    /// # Errors
    /// [`crate::Error::Corrupt`] if a footer is invalid. The caller must then stop iterating.
    #[expect(clippy::should_implement_trait, reason = "the result borrows from `self`")]
    pub fn next(&mut self) -> Result<Option<RestoredRevision<'_>>> {
        if self.must_advance {
            let (path, cursor) = &mut self.heap[0];
            if !cursor.advance(path)? {
                self.heap.swap_remove(0);
            }
            self.sift_down(0);
        }
        self.must_advance = !self.heap.is_empty();
        Ok(self.heap.first().map(|(_, cursor)| RestoredRevision {
            key: &cursor.key,
            revision: cursor.revision,
            tombstone: cursor.tombstone,
            create_revision: cursor.create_revision,
            version: cursor.version,
            lease: cursor.lease,
            location: cursor.location,
        }))
    }

    /// Moves the cursor at `index` down the heap until no child has a lower entry.
    fn sift_down(&mut self, mut index: usize) {
        loop {
            let children = [2 * index + 1, 2 * index + 2];
            let existing = children.into_iter().filter(|child| *child < self.heap.len());
            let Some(least) = existing.min_by(|a, b| self.compare(*a, *b)) else { return };
            if self.compare(index, least) != Ordering::Greater {
                return;
            }
            self.heap.swap(index, least);
            index = least;
        }
    }

    fn compare(&self, a: usize, b: usize) -> Ordering {
        let (a, b) = (&self.heap[a].1, &self.heap[b].1);
        a.key.cmp(&b.key).then_with(|| a.revision.cmp(&b.revision))
    }
}
