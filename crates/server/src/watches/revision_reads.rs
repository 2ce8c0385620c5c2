//! Finds the watchers whose client is about to wait for the revision of a read.
//!
//! For a consistent read from its cache, Kubernetes' API server reads the store's revision, and then waits until its
//! watch has reached that revision. It requests the progress of the watch only every 100 ms. So the member sends the
//! progress without a request (`hub/progress.rs`).
//!
//! The watch is for a prefix such as `/registry/pods/`. The *revision read* is for the single key `/registry/pods`, on
//! the same connection.
//!
//! Source: k8s.io/apiserver pkg/storage/etcd3/store.go (`GetCurrentResourceVersion`), pkg/storage/cacher/progress.

use super::WatchOptions;
use super::ranges::WatcherKey;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The watchers of a connection, by the key of their revision read. The watch thread adds and removes them. The map is
/// never iterated, so its order has no effect.
#[derive(Debug, Clone, Default)]
pub(crate) struct PrefixWatchers(Arc<Mutex<HashMap<Bytes, BTreeSet<WatcherKey>>>>);

impl PrefixWatchers {
    /// Adds a watcher, if it has a revision read.
    pub(super) fn add(&self, watcher_key: WatcherKey, options: &WatchOptions) {
        if let Some(key) = options.revision_key() {
            self.0.lock().entry(key).or_default().insert(watcher_key);
        }
    }

    pub(super) fn remove(&self, watcher_key: WatcherKey, options: &WatchOptions) {
        let Some(key) = options.revision_key() else { return };
        let mut by_key = self.0.lock();
        let Some(watchers) = by_key.get_mut(&key) else { return };
        watchers.remove(&watcher_key);
        if watchers.is_empty() {
            by_key.remove(&key);
        }
    }

    pub(super) fn find(&self, key: &[u8]) -> Vec<WatcherKey> {
        self.0.lock().get(key).into_iter().flatten().copied().collect()
    }
}

impl WatchOptions {
    /// Returns the key of the watcher's revision read: its first key without the last slash. Returns `None` unless the
    /// watcher is for a range that starts with such a key, and has `progress_notify`.
    pub(super) fn revision_key(&self) -> Option<Bytes> {
        let is_prefix = !self.range_end.is_empty() && self.key.ends_with(b"/");
        (self.progress_notify && is_prefix).then(|| self.key.slice(..self.key.len() - 1))
    }
}
