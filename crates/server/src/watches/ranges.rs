//! An index of the watchers of key ranges, so that a changed key is compared with few ranges. It contains only the
//! *synced* watchers, which have received all past events.
//!
//! Clients often watch all keys with some prefix. So ranges are grouped by the common prefix of their two ends, which
//! is also a prefix of all keys in the range. A key is only compared with the ranges in the groups of its own prefixes.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The ids of a stream and of one of its watchers.
pub(super) type WatcherKey = (u64, i64);

/// The watchers of ranges, by range.
#[derive(Debug, Default)]
pub(super) struct WatchedRanges {
    /// By the length of the common prefix, and then by the prefix. The inner map is never iterated, so its random order
    /// does not affect the order of responses.
    by_prefix: BTreeMap<usize, HashMap<Bytes, WatchersByRange>>,
}

/// The first key of a range, and the first key after the range. An end of `\0` means that the range has no end.
type Range = (Bytes, Bytes);
type WatchersByRange = BTreeMap<Range, BTreeSet<WatcherKey>>;

impl WatchedRanges {
    /// Adds a watcher. `range` is the `key` and the `range_end` of its [`super::WatchOptions`].
    pub(super) fn add(&mut self, range: Range, watcher: WatcherKey) {
        let prefix = common_prefix(&range);
        let prefixes = self.by_prefix.entry(prefix.len()).or_default();
        prefixes.entry(prefix).or_default().entry(range).or_default().insert(watcher);
    }

    /// Removes a watcher.
    pub(super) fn remove(&mut self, range: &Range, watcher: WatcherKey) {
        let prefix = common_prefix(range);
        let Some(prefixes) = self.by_prefix.get_mut(&prefix.len()) else { return };
        let Some(ranges) = prefixes.get_mut(&prefix) else { return };
        let Some(watchers) = ranges.get_mut(range) else { return };
        watchers.remove(&watcher);
        if watchers.is_empty() {
            ranges.remove(range);
        }
        if ranges.is_empty() {
            prefixes.remove(&prefix);
        }
        if prefixes.is_empty() {
            self.by_prefix.remove(&prefix.len());
        }
    }

    /// Returns the watchers of each range that contains `key`.
    pub(super) fn matching(&self, key: &[u8]) -> impl Iterator<Item = &BTreeSet<WatcherKey>> {
        let contains = move |(_, end): &Range| end[..] == [0] || *key < **end;
        let matching = self.candidates(key).filter(move |(range, _)| contains(range));
        matching.map(|(_, watchers)| watchers)
    }

    /// Returns the ranges whose common prefix is a prefix of the key, and that do not start after it.
    fn candidates(&self, key: &[u8]) -> impl Iterator<Item = (&Range, &BTreeSet<WatcherKey>)> {
        let ranges =
            self.by_prefix.iter().filter_map(move |(len, prefixes)| prefixes.get(key.get(..*len)?));
        ranges.flat_map(move |ranges| ranges.iter().take_while(move |((from, _), _)| *from <= *key))
    }
}

/// Returns the longest prefix that both ends of a range have. It is empty if the range has no end.
fn common_prefix((from, end): &Range) -> Bytes {
    if end[..] == [0] {
        return Bytes::new();
    }
    from.slice(..from.iter().zip(end).take_while(|(from, end)| from == end).count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use testkit::Rng;

    fn range(from: &'static str, end: &'static str) -> Range {
        (from.into(), end.into())
    }

    #[test]
    fn a_key_is_compared_with_the_ranges_of_its_prefixes() {
        let mut ranges = WatchedRanges::default();
        // The byte after `/` is `0`, so each of these ranges has all keys with the prefix `user/<id>/`.
        for id in 0..100 {
            ranges.add((format!("user/{id:02}/").into(), format!("user/{id:02}0").into()), (id, 0));
        }
        ranges.add(range("user/", "user0"), (100, 0));
        ranges.add(range("user/42/b", "\0"), (101, 0));
        let stream_ids = |key: &str| {
            ranges.matching(key.as_bytes()).flatten().map(|(id, _)| *id).collect::<Vec<_>>()
        };
        assert_eq!(stream_ids("user/42/a"), [100, 42]);
        assert_eq!(stream_ids("user/42/b"), [101, 100, 42]);
        assert_eq!(stream_ids("user/420"), [101, 100]);
        assert_eq!(stream_ids("user"), [0; 0]);
        // Of the 102 ranges, only those with the common prefixes "", "user" and "user/42" are compared.
        assert_eq!(ranges.candidates(b"user/42/b").count(), 3);
        assert_eq!(ranges.candidates(b"user/42/a").count(), 2, "one starts after this key");
    }

    #[test]
    fn a_key_matches_the_watchers_of_all_ranges_that_contain_it() {
        let texts = ["\0", "a", "ab", "aba", "abb", "ac", "b", "ba"];
        let (mut random, mut ranges) = (Rng::new(1), WatchedRanges::default());
        // The simple model: all watchers, with their ranges.
        let mut all = BTreeSet::new();
        for _ in 0..3000 {
            let (from, end) = (random.pick(&texts), random.pick(&texts));
            let watcher = (random.below(4), 0);
            if from >= end && end != "\0" {
                continue;
            }
            if random.one_in(2) {
                ranges.add(range(from, end), watcher);
                all.insert((from, end, watcher));
            } else {
                ranges.remove(&range(from, end), watcher);
                all.remove(&(from, end, watcher));
            }
            let key = random.pick(&texts);
            let contains = |(from, end, _): &&(&str, &str, WatcherKey)| {
                *from <= key && (*end == "\0" || key < *end)
            };
            let mut expected: Vec<_> =
                all.iter().filter(contains).map(|(_, _, watcher)| *watcher).collect();
            let mut found: Vec<_> = ranges.matching(key.as_bytes()).flatten().copied().collect();
            expected.sort_unstable();
            found.sort_unstable();
            assert_eq!(found, expected, "{key:?} in {all:?}");
        }
    }

    #[test]
    fn removed_watchers_leave_no_ranges() {
        let mut ranges = WatchedRanges::default();
        let all = [range("a", "b"), range("ab", "ac"), range("ab", "abc"), range("ab", "\0")];
        for (id, range) in (0..).zip(&all) {
            ranges.add(range.clone(), (id, 0));
            ranges.add(range.clone(), (id, 1));
        }
        for (id, range) in (0..).zip(&all) {
            ranges.remove(range, (id, 0));
            assert_eq!(
                ranges.matching(b"abb").flatten().filter(|watcher| watcher.0 == id).count(),
                1
            );
            ranges.remove(range, (id, 1));
            // A second removal has no effect.
            ranges.remove(range, (id, 1));
        }
        assert!(ranges.by_prefix.is_empty());
    }
}
