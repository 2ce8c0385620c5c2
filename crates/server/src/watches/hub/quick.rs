//! Decides which changes are so little work that the apply stage may send their events itself (`inbox.rs`).

use super::{Hub, WatchOutbox};
use mvcc::{Changes, View};
use std::sync::Arc;

limits::limit! {
    /// Maximum number of changes, and of their events, that the apply stage sends itself. Each takes about a microsecond.
    const QUICK_EVENTS_MAX: usize = 16, random_min 0;
}

/// The bytes of records up to which encoding the events takes a few microseconds.
const QUICK_BYTES_MAX: usize = 64 << 10;

impl<O: WatchOutbox> Hub<O> {
    /// Returns true if a batch has few and small events, which need nothing from the disk.
    pub(crate) fn is_quick(&self, batch: &[Arc<Changes>], view: &View) -> bool {
        if batch.iter().map(|changes| changes.list.len()).sum::<usize>() > QUICK_EVENTS_MAX.get() {
            return false;
        }
        let (mut events, mut bytes) = (0, 0);
        batch.iter().flat_map(|changes| &changes.list).all(|change| {
            self.synced.of_key(&change.key).flatten().all(|(id, watch_id)| {
                let watcher = self.streams.get(id).and_then(|stream| stream.watchers.get(watch_id));
                let wants_previous = watcher.is_some_and(|watcher| watcher.options.prev_kv);
                let previous = change.previous.filter(|_| wants_previous);
                events += 1;
                bytes += change.record.len() + previous.map_or(0, |location| location.value_len());
                events <= QUICK_EVENTS_MAX.get()
                    && bytes <= QUICK_BYTES_MAX
                    && previous.is_none_or(|location| view.reader().is_cached(location))
            })
        })
    }
}
