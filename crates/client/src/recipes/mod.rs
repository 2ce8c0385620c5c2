//! Queues and barriers. They use the same keys as the recipes of etcd's Go client, so a Go program and a Rust program
//! can share a queue or a barrier.

mod barrier;
mod double_barrier;
mod priority_queue;
mod queue;

pub use barrier::Barrier;
pub use double_barrier::DoubleBarrier;
pub use priority_queue::PriorityQueue;
pub use queue::Queue;

use crate::pb::event::EventType;
use crate::pb::range_request::{SortOrder, SortTarget};
use crate::pb::{KeyValue, RangeResponse, WatchCreateRequest};
use crate::{Compare, Delete, Kv, Put, Result, prefix_end};
use bytes::Bytes;
use std::time::{SystemTime, UNIX_EPOCH};

limits::limit! {
    /// Number of items at the front of a queue that a client reads at once. The client tries to remove the first item.
    /// If another client has already removed that item, it tries the next one without another read.
    const QUEUE_CANDIDATES: i64 = 8, random_min 1;
}

fn revision_of(response: &RangeResponse) -> i64 {
    response.header.unwrap_or_default().revision
}

/// Creates a key, attached to `lease` (0 for no lease). Returns the revision of the put, or `None` if the key exists.
async fn create<K: Kv>(store: &K, key: &[u8], value: &[u8], lease: i64) -> Result<Option<i64>> {
    let absent = Compare::version(key).equal(0);
    let response = store.txn().when(absent).then(Put::new(key, value).lease(lease)).await?;
    Ok(response.succeeded.then(|| response.header.unwrap_or_default().revision))
}

/// Returns `prefix` followed by the current time in nanoseconds. Such a key very probably does not exist yet.
fn unique_key(prefix: &[u8]) -> Vec<u8> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    [prefix, now.as_nanos().to_string().as_bytes()].concat()
}

/// Creates a key with a prefix and a unique name. Returns the key and its revision.
async fn create_unique<K: Kv>(
    store: &K,
    prefix: &[u8],
    value: &[u8],
    lease: i64,
) -> Result<(Vec<u8>, i64)> {
    loop {
        let key = unique_key(prefix);
        if let Some(revision) = create(store, &key, value, lease).await? {
            return Ok((key, revision));
        }
    }
}

/// Deletes the first of these keys that no other client has changed or deleted since they were read. Returns its value,
/// or `None` if all of them were changed or deleted. If the response to a successful deletion is lost, no client
/// receives that value.
async fn claim<K: Kv>(store: &K, found: &[KeyValue]) -> Result<Option<Bytes>> {
    for kv in found {
        let unchanged = Compare::mod_revision(&*kv.key).equal(kv.mod_revision);
        if store.txn().when(unchanged).then(Delete::new(&*kv.key)).await?.succeeded {
            return Ok(Some(kv.value.clone()));
        }
    }
    Ok(None)
}

/// Removes the first item with a prefix, in ascending order of `target`. Reads the queue again if other clients remove
/// all the items that were read. Returns the item's value, and the revision of the final read. The value is `None` if
/// the queue was empty at that revision.
async fn take_first<K: Kv>(
    store: &K,
    prefix: &[u8],
    target: SortTarget,
) -> Result<(Option<Bytes>, i64)> {
    loop {
        let sorted = store.get(prefix).prefix().sort(target, SortOrder::Ascend);
        let found = sorted.limit(QUEUE_CANDIDATES.get()).await?;
        let item = claim(store, &found.kvs).await?;
        // If other clients have removed all items in `found`, the loop reads the next items.
        if item.is_some() || found.kvs.is_empty() {
            return Ok((item, revision_of(&found)));
        }
    }
}

/// Removes the first item with a prefix, as [`take_first`] does. Waits for one if there is none.
async fn wait_for_first<K: Kv>(store: &K, prefix: &[u8], target: SortTarget) -> Result<Bytes> {
    loop {
        let (item, revision) = take_first(store, prefix, target).await?;
        if let Some(value) = item {
            return Ok(value);
        }
        wait_for_event(store, prefix, prefix_end(prefix), revision + 1, EventType::Put).await?;
    }
}

/// Waits for an event of this kind at `start_revision` or later. `key` and `range_end` are those of a range
/// request. Returns true after the event, and false if the events were compacted.
async fn wait_for_event<K: Kv>(
    store: &K,
    key: &[u8],
    range_end: Bytes,
    start_revision: i64,
    kind: EventType,
) -> Result<bool> {
    let key = Bytes::copy_from_slice(key);
    let request =
        WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() };
    let mut watcher = store.watch_request(request).await?;
    loop {
        match watcher.next().await {
            Ok(response) if response.events.iter().any(|event| event.r#type() == kind) => {
                return Ok(true);
            }
            Ok(_) => {}
            // It is unknown whether the event has occurred, so the caller reads the keys again.
            Err(error) if error.is_compacted() => return Ok(false),
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests;
