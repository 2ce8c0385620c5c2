//! A priority queue with keys of the form `<name>/<priority>/<number>`, which are removed in ascending order. The
//! number orders the items of one priority. Both parts are padded with zeros, so that the keys sort numerically.

use super::{revision_of, take_first, wait_for_first};
use crate::pb::range_request::{SortOrder, SortTarget};
use crate::{Compare, IntoBytes, Kv, Put, Result};
use bytes::Bytes;

/// A queue that returns the item with the lowest priority number first. Items of equal priority are returned in the
/// order in which they were added.
#[derive(Debug, Clone)]
pub struct PriorityQueue<K> {
    store: K,
    prefix: Vec<u8>,
}

impl<K: Kv> PriorityQueue<K> {
    /// Returns the queue with this name. The queue treats all keys that start with `<name>/` as its items, so the queue
    /// `a` also removes the items of a queue `a/b`.
    pub fn new(store: K, name: impl IntoBytes) -> PriorityQueue<K> {
        PriorityQueue { store, prefix: [name.as_ref(), b"/"].concat() }
    }

    /// Adds an item.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn push(&self, value: impl IntoBytes, priority: u16) -> Result<()> {
        let priority_prefix = [&self.prefix, format!("{priority:05}").as_bytes()].concat();
        let items_prefix = [&priority_prefix[..], b"/"].concat();
        loop {
            let last = self.store.get(&*items_prefix).prefix();
            let last = last.sort(SortTarget::Key, SortOrder::Descend).limit(1).await?;
            let number = last.kvs.first().map_or(0, |kv| item_number(&kv.key) + 1);
            // Each push also writes the marker key `__<name>/<priority>`, which is outside the queue's prefix. If the
            // marker has changed since the read above, a concurrent push may have taken the number. The transaction
            // then fails, and the loop retries.
            let marker = [b"__", &priority_prefix[..]].concat();
            let unchanged = Compare::mod_revision(&*marker).less(revision_of(&last) + 1);
            let key = [&items_prefix, format!("{number:016}").as_bytes()].concat();
            let txn = self.store.txn().when(unchanged).then(Put::new(marker, ""));
            if txn.then(Put::new(key, value.as_ref())).await?.succeeded {
                return Ok(());
            }
        }
    }

    /// Removes and returns the first item, or returns `None` if the queue is empty.
    ///
    /// # Errors
    /// The errors of [`Queue::try_pop`](super::Queue::try_pop).
    pub async fn try_pop(&self) -> Result<Option<Bytes>> {
        Ok(take_first(&self.store, &self.prefix, SortTarget::Key).await?.0)
    }

    /// Removes and returns the first item. Waits if the queue is empty. If the future is dropped while it removes an
    /// item, that item can be lost.
    ///
    /// # Errors
    /// The errors of [`Queue::try_pop`](super::Queue::try_pop).
    pub async fn pop(&self) -> Result<Bytes> {
        wait_for_first(&self.store, &self.prefix, SortTarget::Key).await
    }
}

/// Returns the number after the last slash of a key, or 0 if there is no valid number.
fn item_number(key: &[u8]) -> u64 {
    let digits = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok()).unwrap_or_default()
}
