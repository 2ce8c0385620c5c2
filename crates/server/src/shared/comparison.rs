//! [`Comparison`]: the reasons to compare a member's data with that of its peers (`corruption/`).

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use tokio::sync::watch;

/// The doubts about a member's data.
pub(crate) struct Comparison {
    /// True while the store may contain writes that were applied without a permission check. The first version of
    /// Quorate applied such writes, while the other members rejected them. The member serves no clients until it has
    /// compared its keys with theirs (`corruption/unchecked.rs`).
    pub unchecked: watch::Sender<bool>,
    /// Requests a comparison from this revision on (`corruption/states.rs`).
    pub suspected_from: watch::Sender<i64>,
    /// By member, the revision of the last equal hash of all keys.
    pub equal_keys: Mutex<BTreeMap<u64, i64>>,
    /// By member, the reported differences that no later comparison has ended.
    differences: Mutex<BTreeMap<u64, Difference>>,
}

/// The part of another member's state that may still differ.
struct Difference {
    revisions: RangeInclusive<i64>,
    /// False if users or leases differ. etcd's hash covers neither.
    is_only_keys: bool,
}

impl Comparison {
    pub(super) fn new(is_unchecked: bool) -> Self {
        Self {
            unchecked: watch::Sender::new(is_unchecked),
            suspected_from: watch::Sender::new(0),
            equal_keys: Mutex::default(),
            differences: Mutex::default(),
        }
    }

    pub(crate) fn is_unchecked(&self) -> bool {
        *self.unchecked.borrow()
    }

    /// Records that the member `id` has another state in a slice of revisions.
    pub(crate) fn record_difference(
        &self,
        id: u64,
        slice: RangeInclusive<i64>,
        is_only_keys: bool,
    ) {
        let mut differences = self.differences.lock();
        let known =
            differences.entry(id).or_insert(Difference { revisions: slice.clone(), is_only_keys });
        known.revisions =
            *known.revisions.start().min(slice.start())..=*known.revisions.end().max(slice.end());
        known.is_only_keys &= is_only_keys;
    }

    /// Records that the member `id` has an equal digest for a slice. Its difference ends once such slices cover it.
    pub(crate) fn record_equal_slice(&self, id: u64, slice: RangeInclusive<i64>) {
        let mut differences = self.differences.lock();
        let Some(Difference { revisions, .. }) = differences.get_mut(&id) else { return };
        if slice.start() <= revisions.start() {
            *revisions = (slice.end() + 1).max(*revisions.start())..=*revisions.end();
            if slice.end() >= revisions.end() {
                differences.remove(&id);
            }
        }
    }

    /// Records that the member `id` has an equal hash of all keys up to `revision`.
    pub(crate) fn record_equal_keys(&self, id: u64, revision: i64) {
        self.equal_keys.lock().insert(id, revision);
        self.differences.lock().retain(|other, known| *other != id || !known.is_only_keys);
    }

    /// Returns the members that differ, each with the first revision that must be compared again.
    pub(crate) fn differences(&self) -> Vec<(u64, i64)> {
        let differences = self.differences.lock();
        differences.iter().map(|(id, known)| (*id, *known.revisions.start())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_ends_only_when_equal_slices_cover_it() {
        let comparison = Comparison::new(false);
        comparison.record_difference(7, 10..=30, true);
        for (id, slice, remaining) in [
            (8, 0..=99, Some(10)),
            (7, 11..=99, Some(10)),
            (7, 0..=5, Some(10)),
            (7, 6..=20, Some(21)),
            (7, 21..=30, None),
        ] {
            comparison.record_equal_slice(id, slice);
            assert_eq!(comparison.differences(), Vec::from_iter(remaining.map(|from| (7, from))));
        }
    }

    #[test]
    fn equal_keys_do_not_end_a_difference_of_users() {
        let comparison = Comparison::new(false);
        comparison.record_difference(7, 5..=9, false);
        for id in [7, 8, 9] {
            comparison.record_difference(id, 0..=3, true);
        }
        comparison.record_equal_keys(7, 9);
        comparison.record_equal_keys(8, 9);
        assert_eq!(comparison.differences(), [(7, 0), (9, 0)]);
    }
}
