//! [`Comparison`]: the reasons to compare a member's data with that of its peers (`corruption/`).

use parking_lot::Mutex;
use std::collections::BTreeMap;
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
}

impl Comparison {
    pub(super) fn new(is_unchecked: bool) -> Self {
        Self {
            unchecked: watch::Sender::new(is_unchecked),
            suspected_from: watch::Sender::new(0),
            equal_keys: Mutex::default(),
        }
    }

    pub(crate) fn is_unchecked(&self) -> bool {
        *self.unchecked.borrow()
    }
}
