//! Keeps the latest changes while a watcher waits for previous values.
//!
//! Such a watcher lags although its client reads at once, and etcd's would not. So a compaction must not cancel it. It gets
//! the compacted events from here, without their previous values, as in etcd.

use super::EventFilter;
use crate::watches::WatchEvent;
use mvcc::{Change, Changes, KeyRange};
use std::collections::VecDeque;
use std::sync::Arc;

limits::limit! {
    /// Bytes of changes that are kept for watchers that wait for previous values. A compaction can cancel a watcher that
    /// is further behind.
    pub(super) const WATCH_BACKLOG_BYTES: usize = 64 << 20, random_min 1;
}

/// The backlog is kept as long as one of these exists.
#[derive(Clone, Debug, Default)]
pub(super) struct Claim(Arc<()>);

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// All transactions from the first of them up to the hub's revision.
    transactions: VecDeque<Changes>,
    bytes: usize,
    claim: Claim,
}

fn bytes(changes: &Changes) -> usize {
    changes.list.iter().map(|change| size_of::<Change>() + change.record.len()).sum()
}

impl Backlog {
    pub(super) fn claim(&self) -> Claim {
        self.claim.clone()
    }

    /// Frees the backlog if no watcher claims it. Returns true if it is kept.
    pub(super) fn keep_if_claimed(&mut self) -> bool {
        let is_claimed = Arc::strong_count(&self.claim.0) > 1;
        if !is_claimed && self.bytes > 0 {
            self.clear();
        }
        is_claimed
    }

    pub(super) fn clear(&mut self) {
        (self.transactions, self.bytes) = (VecDeque::new(), 0);
    }

    /// Adds the hub's next transaction.
    pub(super) fn push(&mut self, changes: &Changes) {
        if !self.keep_if_claimed() {
            return;
        }
        self.bytes += bytes(changes);
        self.transactions.push_back(changes.clone());
        while self.bytes > WATCH_BACKLOG_BYTES.get()
            && let Some(oldest) = self.transactions.pop_front()
        {
            self.bytes -= bytes(&oldest);
        }
    }

    /// Returns a batch of the events from revision `from` on and before `end`, and the revision of the next transaction, if
    /// there is one. Returns `None` if the backlog starts later.
    pub(super) fn events(
        &self,
        keys: KeyRange<'_>,
        filter: EventFilter,
        (from, end): (i64, i64),
        bytes_max: usize,
    ) -> Option<(Vec<WatchEvent>, Option<i64>)> {
        self.transactions.front().filter(|first| first.revision <= from)?;
        let start = self.transactions.partition_point(|changes| changes.revision < from);
        let (mut events, mut total_bytes) = (Vec::new(), 0);
        for changes in self.transactions.range(start..) {
            if changes.revision >= end || total_bytes > bytes_max {
                return Some((events, Some(changes.revision)));
            }
            total_bytes += bytes(changes);
            let wanted = changes.list.iter().filter(|change| {
                keys.contains(&change.key) && filter.kinds.include(change.tombstone)
            });
            events.extend(wanted.map(|change| WatchEvent {
                tombstone: change.tombstone,
                record: change.record.clone(),
                previous: None,
            }));
        }
        Some((events, None))
    }
}
