//! The index of the synced watchers, which finds those of changed keys.

use super::{WatchOptions, WatcherKey};
use crate::watches::ranges::WatchedRanges;
use bytes::Bytes;
use mvcc::Changes;
use std::collections::{BTreeMap, BTreeSet, HashMap};

#[derive(Default)]
pub(super) struct Synced {
    /// The watchers of single keys. The map is never iterated, so its order has no effect.
    keys: HashMap<Bytes, BTreeSet<WatcherKey>>,
    ranges: WatchedRanges,
}

/// The synced watchers of changed keys. The watchers of a range share one list of changes, because a list for each
/// watcher would exhaust the memory if a transaction deletes many keys that many clients watch.
#[derive(Default)]
pub(super) struct Matches {
    /// Lists of indexes into `Changes::list`: one for each watched key or range that has changed.
    pub lists: Vec<Vec<usize>>,
    /// The sorted watchers, each with the index of its list in `lists`.
    pub watchers: Vec<(WatcherKey, usize)>,
}

impl Synced {
    pub(super) fn add(&mut self, watcher_key: WatcherKey, options: &WatchOptions) {
        if options.range_end.is_empty() {
            self.keys.entry(options.key.clone()).or_default().insert(watcher_key);
        } else {
            self.ranges.add((options.key.clone(), options.range_end.clone()), watcher_key);
        }
    }

    pub(super) fn remove(&mut self, watcher_key: WatcherKey, options: &WatchOptions) {
        if options.range_end.is_empty() {
            if let Some(watchers) = self.keys.get_mut(&options.key) {
                watchers.remove(&watcher_key);
                if watchers.is_empty() {
                    self.keys.remove(&options.key);
                }
            }
        } else {
            self.ranges.remove(&(options.key.clone(), options.range_end.clone()), watcher_key);
        }
    }

    /// Returns the watchers of the key itself, and those of each range that contains it.
    pub(super) fn of_key(&self, key: &[u8]) -> impl Iterator<Item = &BTreeSet<WatcherKey>> {
        self.keys.get(key).into_iter().chain(self.ranges.matching(key))
    }

    /// Finds the watchers of the changed keys.
    pub(super) fn matches(&self, changes: &Changes) -> Matches {
        let mut matches = Matches::default();
        // For each set of watchers, the index of its list in `matches.lists`. The address of a set identifies it.
        let mut indexes = BTreeMap::new();
        for (at, change) in changes.list.iter().enumerate() {
            for watchers in self.of_key(&change.key) {
                let index = *indexes.entry(std::ptr::from_ref(watchers)).or_insert_with(|| {
                    let index = matches.lists.len();
                    matches.lists.push(Vec::new());
                    matches.watchers.extend(watchers.iter().map(|watcher| (*watcher, index)));
                    index
                });
                matches.lists[index].push(at);
            }
        }
        // Equal lists get the same index, so that their watchers share the events.
        let mut first_equal = BTreeMap::new();
        let lists = matches.lists.iter().enumerate();
        let new_indexes: Vec<usize> =
            lists.map(|(index, list)| *first_equal.entry(list).or_insert(index)).collect();
        matches.watchers.iter_mut().for_each(|(_, index)| *index = new_indexes[*index]);
        matches.watchers.sort_unstable();
        matches
    }
}
