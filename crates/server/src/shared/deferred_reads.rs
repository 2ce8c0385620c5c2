//! Passes the reads of a transaction with a large response from the apply stage to its waiter.

use mvcc::DeferredRange;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The waiting requests that accept an outline as their reply.
#[derive(Debug, Default)]
pub(crate) struct DeferredReads {
    by_id: Mutex<FxHashMap<u64, Vec<DeferredRange>>>,
    /// The size of the map, so that ordinary entries need no lock.
    count: AtomicUsize,
}

impl DeferredReads {
    pub(crate) fn request(&self, id: u64) {
        self.by_id.lock().insert(id, Vec::new());
        self.count.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn is_requested(&self, entry: &raftpb::Entry) -> bool {
        self.count.load(Ordering::Relaxed) > 0
            && entry
                .data
                .as_ref()
                .map(apply::request_id)
                .is_some_and(|id| self.by_id.lock().contains_key(&id))
    }

    /// Does nothing if the request has timed out.
    pub(crate) fn supply(&self, id: u64, ranges: Vec<DeferredRange>) {
        self.by_id.lock().entry(id).and_modify(|empty| *empty = ranges);
    }

    pub(crate) fn take(&self, id: u64) -> Vec<DeferredRange> {
        let ranges = self.by_id.lock().remove(&id);
        self.count.fetch_sub(ranges.is_some().into(), Ordering::Relaxed);
        ranges.unwrap_or_default()
    }
}
