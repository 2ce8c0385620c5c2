//! The order in which lagging watchers get their turns: the streams take turns, and so do the watchers of each stream.
//!
//! A client that has stopped reading therefore costs the same with any number of watchers.

use super::WatcherKey;
use std::collections::BTreeMap;

/// A queue from which any item can be removed quickly.
#[derive(Debug, Default)]
struct Queue<T> {
    by_position: BTreeMap<u64, T>,
    positions: BTreeMap<T, u64>,
}

impl<T: Copy + Ord> Queue<T> {
    /// Adds an item at the end, or moves it there. Returns true if it is new.
    fn push(&mut self, item: T) -> bool {
        let is_new = !self.remove(item);
        let position = self.by_position.last_key_value().map_or(0, |(last, _)| last + 1);
        self.by_position.insert(position, item);
        self.positions.insert(item, position);
        is_new
    }

    fn remove(&mut self, item: T) -> bool {
        self.positions.remove(&item).and_then(|at| self.by_position.remove(&at)).is_some()
    }

    fn first(&self) -> Option<T> {
        self.by_position.first_key_value().map(|(_, item)| *item)
    }
}

/// The lagging watchers. Invariant: `streams` and `watchers` have the same streams, each with at least one watcher.
#[derive(Debug, Default)]
pub(super) struct Lagging {
    streams: Queue<u64>,
    watchers: BTreeMap<u64, Queue<i64>>,
    count: usize,
}

impl Lagging {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub(super) fn stream_count(&self) -> usize {
        self.watchers.len()
    }

    /// Lets a watcher wait behind the others of its stream.
    pub(super) fn push(&mut self, (id, watch_id): WatcherKey) {
        let watchers = self.watchers.entry(id).or_insert_with(|| {
            self.streams.push(id);
            Queue::default()
        });
        self.count += usize::from(watchers.push(watch_id));
    }

    pub(super) fn remove(&mut self, (id, watch_id): WatcherKey) {
        let Some(watchers) = self.watchers.get_mut(&id) else { return };
        self.count -= usize::from(watchers.remove(watch_id));
        if watchers.positions.is_empty() {
            self.watchers.remove(&id);
            self.streams.remove(id);
        }
    }

    /// Returns the stream that has waited longest with the number of its lagging watchers, and moves it to the end.
    pub(super) fn next_stream(&mut self) -> Option<(u64, usize)> {
        let id = self.streams.first()?;
        self.streams.push(id);
        Some((id, self.watchers[&id].positions.len()))
    }

    /// Returns the watcher of a stream that has waited longest.
    pub(super) fn first_watcher(&self, id: u64) -> Option<i64> {
        self.watchers.get(&id)?.first()
    }
}
