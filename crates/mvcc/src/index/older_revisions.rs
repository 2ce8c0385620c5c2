//! The older revisions of all keys of a leaf, by the index of the key: those for which the leaf has no space.
//!
//! The leaf has a single pointer to all of them. The reason is that a leaf is copied for each write while a reader uses
//! it. With a pointer for each key, each copy would have to change a reference count for each key, and load the memory
//! that contains it.

use super::revision_chunks::RevisionChunks;
use std::sync::Arc;

/// The list is shorter than the leaf if its last keys have no older revisions.
#[derive(Clone, Debug, Default)]
pub(crate) struct OlderRevisions(Option<Arc<Vec<Option<Arc<RevisionChunks>>>>>);

impl OlderRevisions {
    pub(crate) fn get(&self, index: usize) -> Option<&RevisionChunks> {
        self.0.as_ref()?.get(index)?.as_deref()
    }

    /// Returns the entry of a key for changing it, after copying the list if another copy of the leaf uses it.
    pub(crate) fn change(&mut self, index: usize) -> &mut Option<Arc<RevisionChunks>> {
        let all = Arc::make_mut(self.0.get_or_insert_default());
        if all.len() <= index {
            all.resize(index + 1, None);
        }
        &mut all[index]
    }

    /// Adds a key without older revisions.
    pub(crate) fn insert(&mut self, index: usize) {
        if let Some(all) = self.list_from(index) {
            all.insert(index, None);
        }
    }

    /// Removes a key with its older revisions.
    pub(crate) fn remove(&mut self, index: usize) {
        if let Some(all) = self.list_from(index) {
            all.remove(index);
        }
    }

    /// Removes the keys from `index` on, and returns them.
    pub(crate) fn split_off(&mut self, index: usize) -> Self {
        let right = self.list_from(index).map(|all| Arc::new(all.split_off(index)));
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

    /// Returns the list for changing it, or `None` if it ends before `index`.
    fn list_from(&mut self, index: usize) -> Option<&mut Vec<Option<Arc<RevisionChunks>>>> {
        self.0.as_mut().filter(|all| index < all.len()).map(Arc::make_mut)
    }
}
