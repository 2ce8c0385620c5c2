//! The keys that the client owns, and the cache of their values.
//!
//! A client owns a key while it holds the corresponding "owner key" in the store. Another client that wants to change
//! the key first requests its release. `mod.rs` describes the protocol. In this file, a "change" is a write of the key
//! by this client. When this client releases a key, the deletion of the owner key also counts as a change of that key.
//!
//! Invariants:
//! - A value is cached only while no change of its key is in progress. Otherwise, a read could return the old value
//!   after another client has read the new one.
//! - The value of a key with a lease is not cached, because the lease can delete the key at any time.

use crate::kv::is_within;
use crate::pb::{KeyValue, RangeRequest, RangeResponse, ResponseHeader};
use bytes::Bytes;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

limits::limit! {
    /// Time for which this client does not become the owner of a key again after another client has requested the key.
    /// The value is that of etcd's clients. Without the pause, two clients would keep taking a key from each other.
    pub(super) const RELEASED_KEY_PAUSE: Duration = Duration::from_secs(2), random_min Duration::from_millis(1);

    /// `OwnedKeys::released` is cleaned up when its length exceeds twice its length after the previous cleanup, plus
    /// this number. So the cleanups cost constant time per release on average.
    const RELEASED_KEYS_SPARE: usize = 16, random_min 1;
}

/// A key range as in requests: the first key, and the end. An empty end stands for a single key.
pub(super) type KeyRange = (Bytes, Bytes);

/// The response to a read of a single key. `kv` is `None` if the key does not exist.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Value {
    pub(super) header: Option<ResponseHeader>,
    pub(super) kv: Option<KeyValue>,
}

#[derive(Debug, Default)]
struct Entry {
    /// The revision that created the owner key; 0 if this client does not own the key.
    owner_revision: i64,
    value: Option<Value>,
    /// The value of `OwnedKeys::last_generation` when a change of the key last started or ended, or the key was
    /// released; 0 if none of this has happened. The response to a read is obsolete if this differs from its value at
    /// the start of the read.
    generation: u64,
    /// Number of active reads.
    active_reads: usize,
    /// Whether a task watches for requests of other clients to release the key.
    is_watched: bool,
}

#[derive(Debug, Default)]
pub(super) struct OwnedKeys {
    entries: HashMap<Bytes, Entry>,
    /// A counter that increases at the start and the end of each change, and when a key is released.
    last_generation: u64,
    /// The ranges with a change in progress.
    changing: Vec<KeyRange>,
    /// The times at which keys were released for other clients. This client does not own them again for a while.
    released: HashMap<Bytes, Instant>,
    /// The length of `released` above which the items whose pause is over are removed.
    released_max: usize,
}

/// An active read, with the entry's generation at its start.
#[derive(Debug)]
pub(super) struct ActiveRead(u64);

/// A change in progress.
#[derive(Debug)]
pub(super) struct ActiveChange {
    /// The value before the change, if it was cached. The caller computes the new value from it if the change has a
    /// single key. For other changes, this is the value of the first key of the first range, and has no effect.
    pub(super) previous: Option<Value>,
    /// The generation that the start of this change gave to its keys. A key that has another generation at the end of
    /// the change was released, or changed concurrently.
    generation: u64,
}

impl OwnedKeys {
    /// Returns the response to a read of one key, if the key is cached. As in etcd, `count` ignores the revision
    /// filters of the request, and a maximum revision of 0 means no limit.
    ///
    /// Ignores `range_end` and `revision`, so the caller must send requests with these options to the server.
    pub(super) fn cached_response(&self, request: &RangeRequest) -> Option<RangeResponse> {
        let Value { header, kv } = self.entries.get(&request.key)?.value.as_ref()?;
        let between = |low: i64, high: i64, at: i64| low <= at && (high == 0 || at <= high);
        let is_selected = |kv: &&KeyValue| {
            !request.count_only
                && between(request.min_mod_revision, request.max_mod_revision, kv.mod_revision)
                && between(
                    request.min_create_revision,
                    request.max_create_revision,
                    kv.create_revision,
                )
        };
        let mut kvs: Vec<KeyValue> = kv.iter().filter(is_selected).cloned().collect();
        if request.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        Some(RangeResponse { header: *header, kvs, more: false, count: kv.is_some().into() })
    }

    /// Returns true if this client can become the owner of the key, because no other client has requested it recently.
    pub(super) fn can_acquire(&self, key: &Bytes) -> bool {
        self.released.get(key).is_none_or(|at| at.elapsed() > RELEASED_KEY_PAUSE.get())
    }

    /// Returns the revision that created the owner key, or 0 if this client does not own the key.
    pub(super) fn owner_revision(&self, key: &Bytes) -> i64 {
        self.entries.get(key).map_or(0, |entry| entry.owner_revision)
    }

    pub(super) fn start_read(&mut self, key: &Bytes) -> ActiveRead {
        let entry = self.entries.entry(key.clone()).or_default();
        entry.active_reads += 1;
        ActiveRead(entry.generation)
    }

    /// Ends a read. `owner_revision` is the revision that created the owner key; 0 if this client does not own the key.
    ///
    /// Records the ownership, unless the response is obsolete (see `Entry::generation`). With the ownership, it caches
    /// `value` if no change of the key is in progress and the key has no lease. If `value` is `None`, only the
    /// ownership is known.
    pub(super) fn finish_read(
        &mut self,
        key: &Bytes,
        read: &ActiveRead,
        owner_revision: i64,
        value: Option<Value>,
    ) {
        let is_changing = self.changing.iter().any(|range| is_within(key, range));
        let entry = self.entries.get_mut(key).expect("an entry with active reads is not removed");
        entry.active_reads -= 1;
        if entry.generation == read.0 && owner_revision > 0 {
            entry.owner_revision = owner_revision;
            entry.value = value.filter(|value| !is_changing && has_no_lease(value));
        }
        self.remove_if_unused(key);
    }

    /// Marks the key as watched for release requests of other clients. Returns true if it was not watched before. The
    /// caller must then start the task that watches it.
    pub(super) fn mark_watched(&mut self, key: &Bytes) -> bool {
        let entry = self.entries.entry(key.clone()).or_default();
        !std::mem::replace(&mut entry.is_watched, true)
    }

    /// Returns the keys in these ranges that a task watches. They include all owned keys in the ranges.
    pub(super) fn watched_keys(&self, ranges: &[KeyRange]) -> Vec<Bytes> {
        let is_in_range = |key: &Bytes| ranges.iter().any(|range| is_within(key, range));
        let watched =
            self.entries.iter().filter(|(key, entry)| entry.is_watched && is_in_range(key));
        watched.map(|(key, _)| key.clone()).collect()
    }

    /// Ends the ownership of a key in memory; the owner key may still exist in the store. `is_requested` is true if
    /// another client has requested the key, which starts `RELEASED_KEY_PAUSE`.
    pub(super) fn release(&mut self, key: &Bytes, is_requested: bool) {
        if let Some(entry) = self.entries.get_mut(key) {
            (entry.owner_revision, entry.value, entry.is_watched) = (0, None, false);
            self.last_generation += 1;
            entry.generation = self.last_generation;
        }
        self.remove_if_unused(key);
        if is_requested {
            self.released.insert(key.clone(), Instant::now());
            if self.released.len() > self.released_max {
                self.released.retain(|_, at| at.elapsed() <= RELEASED_KEY_PAUSE.get());
                self.released_max = 2 * self.released.len() + RELEASED_KEYS_SPARE.get();
            }
        }
    }

    /// Ends the ownership of all keys.
    pub(super) fn clear(&mut self) {
        let all: Vec<Bytes> = self.entries.keys().cloned().collect();
        for key in all {
            self.release(&key, false);
        }
    }

    /// Starts a change of these ranges. Until it ends, reads of these keys go to the server.
    pub(super) fn start_change(&mut self, ranges: &[KeyRange]) -> ActiveChange {
        let previous = ranges.first().and_then(|range| self.entries.get(&range.0)?.value.clone());
        self.changing.extend_from_slice(ranges);
        self.invalidate(ranges);
        ActiveChange { previous, generation: self.last_generation }
    }

    /// Ends a change, whether it succeeded or failed. `new_value` is the new value of the key if a single key was
    /// changed and its value is known. It is cached only if no other change of the key ran at the same time. Otherwise,
    /// it is unknown which change the store has applied last.
    pub(super) fn finish_change(
        &mut self,
        ranges: &[KeyRange],
        change: &ActiveChange,
        new_value: Option<Value>,
    ) {
        for range in ranges {
            let index = self.changing.iter().position(|other| other == range);
            self.changing.swap_remove(index.expect("`start_change` has added the range"));
        }
        let first_entry = ranges.first().and_then(|(key, _)| self.entries.get(key));
        let is_latest = first_entry.is_some_and(|entry| entry.generation == change.generation);
        self.invalidate(ranges);
        let Some((new_value, (key, _))) = new_value.zip(ranges.first()) else { return };
        let is_changing = self.changing.iter().any(|range| is_within(key, range));
        if let Some(entry) = self.entries.get_mut(key)
            && entry.owner_revision > 0
            && has_no_lease(&new_value)
            && is_latest
            && !is_changing
        {
            entry.value = Some(new_value);
        }
    }

    /// Discards the cached values of these ranges, and makes the responses to their active reads obsolete.
    fn invalidate(&mut self, ranges: &[KeyRange]) {
        self.last_generation += 1;
        let generation = self.last_generation;
        let invalidate = |entry: &mut Entry| (entry.value, entry.generation) = (None, generation);
        let (single_keys, multi_key_ranges): (Vec<&KeyRange>, Vec<&KeyRange>) =
            ranges.iter().partition(|range| range.1.is_empty());
        for (key, _) in single_keys {
            self.entries.get_mut(key).map(invalidate);
        }
        if !multi_key_ranges.is_empty() {
            let is_in_range =
                |key: &Bytes| multi_key_ranges.iter().any(|range| is_within(key, range));
            self.entries
                .iter_mut()
                .filter(|(key, _)| is_in_range(key))
                .for_each(|(_, entry)| invalidate(entry));
        }
    }

    fn remove_if_unused(&mut self, key: &Bytes) {
        let is_used =
            |entry: &Entry| entry.owner_revision > 0 || entry.active_reads > 0 || entry.is_watched;
        if self.entries.get(key).is_some_and(|entry| !is_used(entry)) {
            self.entries.remove(key);
        }
    }
}

fn has_no_lease(value: &Value) -> bool {
    value.kv.as_ref().is_none_or(|kv| kv.lease == 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::millis;
    use tokio::time::advance;

    fn value(text: &'static str) -> Option<Value> {
        let kv = KeyValue { key: "a".into(), value: text.into(), ..KeyValue::default() };
        Some(Value { header: None, kv: Some(kv) })
    }

    fn cached(keys: &OwnedKeys) -> Option<Bytes> {
        let request = RangeRequest { key: "a".into(), ..RangeRequest::default() };
        keys.cached_response(&request).map(|response| response.kvs[0].value.clone())
    }

    #[test]
    fn values_that_race_with_a_change_are_not_cached() {
        let (mut keys, key) = (OwnedKeys::default(), Bytes::from("a"));
        let single_key = [(key.clone(), Bytes::new())];
        let all_keys = [(Bytes::from_static(b"\0"), Bytes::from_static(b"\0"))];
        // Here and below, 7 is the revision of the owner key. Any positive number means that this client owns the key.
        let read = keys.start_read(&key);
        keys.finish_read(&key, &read, 7, value("1"));
        assert_eq!(cached(&keys).as_deref(), Some(&b"1"[..]));
        for ranges in [&single_key, &all_keys] {
            // These reads start before the change, and end during or after it.
            let (early, late) = (keys.start_read(&key), keys.start_read(&key));
            let change = keys.start_change(ranges);
            assert_eq!(cached(&keys), None);
            keys.finish_read(&key, &early, 7, value("1"));
            assert_eq!(cached(&keys), None);
            let during = keys.start_read(&key);
            keys.finish_change(ranges, &change, None);
            keys.finish_read(&key, &late, 7, value("1"));
            keys.finish_read(&key, &during, 7, value("1"));
            assert_eq!(cached(&keys), None);
            let read = keys.start_read(&key);
            keys.finish_read(&key, &read, 7, value("2"));
            assert_eq!(cached(&keys).as_deref(), Some(&b"2"[..]));
        }
        let change = keys.start_change(&single_key);
        keys.finish_change(&single_key, &change, value("3"));
        assert_eq!(cached(&keys).as_deref(), Some(&b"3"[..]));
        // With two concurrent changes, it is unknown which one was applied last.
        for first_finished in [0, 1] {
            let mut changes = [keys.start_change(&single_key), keys.start_change(&single_key)];
            changes.rotate_left(first_finished);
            for change in changes {
                keys.finish_change(&single_key, &change, value("4"));
                assert_eq!(cached(&keys), None);
            }
        }
        keys.release(&key, true);
        assert!(cached(&keys).is_none() && !keys.can_acquire(&key) && keys.entries.is_empty());
    }

    #[test]
    fn keys_with_a_lease_are_not_cached() {
        let (mut keys, key) = (OwnedKeys::default(), Bytes::from("a"));
        let read = keys.start_read(&key);
        let mut leased = value("1");
        leased.as_mut().unwrap().kv.as_mut().unwrap().lease = 5;
        keys.finish_read(&key, &read, 7, leased.clone());
        assert!(cached(&keys).is_none() && keys.owner_revision(&key) == 7);
        let ranges = [(key, Bytes::new())];
        let change = keys.start_change(&ranges);
        keys.finish_change(&ranges, &change, leased);
        assert_eq!(cached(&keys), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_released_key_is_not_owned_again_during_a_pause() {
        let _pause = RELEASED_KEY_PAUSE.set(millis(100));
        let (mut keys, key) = (OwnedKeys::default(), Bytes::from("a"));
        keys.release(&key, false);
        assert!(keys.can_acquire(&key), "no other client has requested the key");
        keys.release(&key, true);
        advance(millis(100)).await;
        assert!(!keys.can_acquire(&key));
        advance(millis(1)).await;
        assert!(keys.can_acquire(&key));
    }

    #[tokio::test(start_paused = true)]
    async fn released_keys_are_pruned_after_their_pause() {
        let _spare = RELEASED_KEYS_SPARE.set(3);
        let mut keys = OwnedKeys::default();
        let mut release = |name: &str| {
            keys.release(&Bytes::from(name.to_owned()), true);
            keys.released.len()
        };
        // The cleanup after "a" keeps one key, so the next one runs above 2 * 1 + 3 keys, at "f". It removes "a" to
        // "d", whose pause is over by then.
        assert_eq!(["a", "b", "c", "d"].map(&mut release), [1, 2, 3, 4]);
        advance(millis(60_000)).await;
        assert_eq!(["e", "f", "g"].map(&mut release), [5, 2, 3]);
    }
}
