//! The older revisions of the keys in one leaf of the index. The leaf itself stores only the newest few revisions of
//! each key.
//!
//! The leaf has a single pointer to the older revisions of all its keys, because a write copies the leaf if a reader
//! uses it. With a pointer for each key, each copy would have to load and change a reference count for each key.

use super::revision_chunks::RevisionChunks;
use std::sync::Arc;

/// A list with an entry for each key of a leaf, in the order of the keys. An entry is `None` if the key has no older
/// revisions. Such entries can be missing at the end of the list, and the whole list can be `None`.
#[derive(Clone, Debug, Default)]
pub(crate) struct OlderRevisions(Option<Arc<Vec<Option<Arc<RevisionChunks>>>>>);

impl OlderRevisions {
    pub(crate) fn get(&self, index: usize) -> Option<&RevisionChunks> {
        self.0.as_ref()?.get(index)?.as_deref()
    }

    /// Returns a mutable reference to the entry of the key at `index`, so that the caller can change it. Extends the
    /// list if it is too short, and copies it first if another copy of the leaf shares it.
    pub(crate) fn change(&mut self, index: usize) -> &mut Option<Arc<RevisionChunks>> {
        let all = Arc::make_mut(self.0.get_or_insert_default());
        if all.len() <= index {
            all.resize(index + 1, None);
        }
        &mut all[index]
    }

    /// Adds a key without older revisions.
    pub(crate) fn insert(&mut self, index: usize) {
        if let Some(all) = self.list_containing(index) {
            all.insert(index, None);
        }
    }

    /// Removes a key with its older revisions.
    pub(crate) fn remove(&mut self, index: usize) {
        if let Some(all) = self.list_containing(index) {
            all.remove(index);
        }
    }

    /// Removes the entries from `index` on, and returns them as the list for the right half of a split leaf.
    pub(crate) fn split_off(&mut self, index: usize) -> Self {
        let right = self.list_containing(index).map(|all| Arc::new(all.split_off(index)));
        self.release_if_empty();
        let mut right = Self(right);
        right.release_if_empty();
        right
    }

    /// Appends the list of the next leaf. The first key of that leaf is at `index` in the joined leaf.
    pub(crate) fn append(&mut self, index: usize, other: &Self) {
        if let Some(others) = &other.0 {
            let all = Arc::make_mut(self.0.get_or_insert_default());
            all.resize(index, None);
            all.extend(others.iter().cloned());
        }
    }

    /// Releases the memory if no key has older revisions.
    pub(crate) fn release_if_empty(&mut self) {
        if self.0.as_deref().is_some_and(|all| all.iter().all(Option::is_none)) {
            self.0 = None;
        }
    }

    /// Returns a mutable reference to the whole list, or `None` if the list ends before `index`.
    fn list_containing(&mut self, index: usize) -> Option<&mut Vec<Option<Arc<RevisionChunks>>>> {
        self.0.as_mut().filter(|all| index < all.len()).map(Arc::make_mut)
    }
}
