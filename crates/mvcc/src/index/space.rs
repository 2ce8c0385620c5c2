//! [`Space`]: the counters of a subtree, with which the size of any range takes O(log n).

use super::history::History;
use super::item::Item;
use std::ops::{Add, AddAssign, Sub};

/// The space that some keys need, or a change of it. Bytes are those of records, which have the key, the value and the
/// revisions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// The number of keys whose newest revision is not a deletion.
    pub keys: i64,
    /// The bytes of the newest records of these keys.
    pub bytes: i64,
    /// The bytes of all records, including the history.
    pub all_bytes: i64,
}

impl Space {
    /// Returns the space of a key whose only revision is `item`.
    pub(crate) fn of_item(item: &Item) -> Self {
        let keys = i64::from(!item.is_tombstone());
        Self { keys, bytes: keys * item.bytes(), all_bytes: item.bytes() }
    }

    /// Returns what a revision loses when a later one replaces it.
    pub(crate) fn of_present(item: &Item) -> Self {
        Self { all_bytes: 0, ..Self::of_item(item) }
    }

    pub(crate) fn of_history(history: History<'_>) -> Self {
        Self { all_bytes: history.bytes(), ..Self::of_item(history.newest()) }
    }
}

impl Add for Space {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            keys: self.keys + other.keys,
            bytes: self.bytes + other.bytes,
            all_bytes: self.all_bytes + other.all_bytes,
        }
    }
}

impl Sub for Space {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            keys: self.keys - other.keys,
            bytes: self.bytes - other.bytes,
            all_bytes: self.all_bytes - other.all_bytes,
        }
    }
}

impl AddAssign for Space {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl std::iter::Sum for Space {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), Add::add)
    }
}
