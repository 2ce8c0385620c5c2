//! Reads past events from the store, for watchers that lag.

use super::backlog::Backlog;
use super::{DiskWaits, EventFilter, Watcher, read_previous};
use crate::watches::{WatchEvent, WatchEvents};
use bytes::Bytes;
use mvcc::{
    BatchSize, HistoryCursor, HistoryPlans, KeyRange, PastChange, Read as _, Selection, View,
};
use std::sync::Arc;

limits::limit! {
    /// Number of changes after which a lagging watcher receives no further transaction in the same turn. A transaction
    /// is never divided, so a turn can exceed this number.
    pub(super) const WATCH_CATCH_UP_CHANGES: usize = 1000, random_min 1;
    /// Bytes of changes after which a lagging watcher receives no further transaction in the same turn.
    pub(super) const WATCH_CATCH_UP_BYTES: u64 = 1 << 20, random_min 1;
}

/// The changes whose records are read together.
const GROUP_CHANGES: usize = 16;
/// The changes whose records are requested from the disk at once. The writes of the log share its queue.
const PREFETCHED_CHANGES: usize = 128;

/// A batch of the events that a watcher has missed. The hub caches the last batch. Other watchers often need the same
/// one, because many clients resume their watches at the same revision when they connect again.
pub(super) struct PastEvents {
    key: Bytes,
    range_end: Bytes,
    filter: EventFilter,
    /// The first and the last requested revision.
    from: i64,
    to: i64,
    /// The compact revision: it determines which previous values exist.
    compacted: i64,
    pub events: Arc<WatchEvents>,
    /// Whether the events lack their previous values, because these are too large for one part (`parts.rs`).
    pub needs_parts: bool,
    /// The revision at which the next batch starts, if there is one.
    pub next: Option<i64>,
}

impl PastEvents {
    /// Reads the next batch of the events that a watcher has missed, up to the revision `to`.
    pub(super) fn read(
        watcher: &mut Watcher,
        filter: EventFilter,
        view: &View,
        compacted: i64,
        to: i64,
        plans: &mut HistoryPlans,
        waits: &mut DiskWaits,
    ) -> mvcc::Result<Self> {
        let (options, from) = (&watcher.options, watcher.next);
        if from < compacted {
            return Err(mvcc::Error::Compacted);
        }
        // Read only up to the hub's revision `to`: once the watcher is synced, `Hub::changed` sends it the later
        // changes.
        let cursor = watcher.cursor.get_or_insert_with(|| {
            let (key, range_end) = (options.key.clone(), options.range_end.clone());
            Box::new(HistoryCursor::new(Selection { key, range_end, kinds: filter.kinds }))
        });
        let size =
            BatchSize { changes: WATCH_CATCH_UP_CHANGES.get(), bytes: WATCH_CATCH_UP_BYTES.get() };
        let past = cursor.read(view, (from, to), size, plans)?;
        let wanted = past.changes;
        let needs_parts = filter.needs_parts(wanted.iter().map(|change| change.previous));
        let events = read_events(&wanted, filter.prev_kv && !needs_parts, view, waits)?;
        let next = wanted.get(events.len()).map(|unread| unread.revision.main).or(past.next);
        Ok(Self {
            key: options.key.clone(),
            range_end: options.range_end.clone(),
            filter,
            from,
            to,
            compacted,
            events: WatchEvents::new(events),
            needs_parts,
            next,
        })
    }

    /// Like [`PastEvents::read`], for events that a compaction has removed from the store. Returns `None` unless the
    /// backlog has them.
    pub(super) fn of_backlog(
        watcher: &Watcher,
        filter: EventFilter,
        backlog: &Backlog,
        compacted: i64,
        to: i64,
    ) -> Option<Self> {
        let (key, range_end) = (watcher.options.key.clone(), watcher.options.range_end.clone());
        let (from, keys) = (watcher.next, KeyRange::new(&key, &range_end));
        let bytes_max = usize::try_from(WATCH_CATCH_UP_BYTES.get()).unwrap_or(usize::MAX);
        // A compaction can also have started during the read of the store, so the batch has at least one revision.
        let revisions = (from, compacted.max(from + 1));
        let (events, next) = backlog.events(keys, filter, revisions, bytes_max)?;
        let events = WatchEvents::new(events);
        Some(Self { key, range_end, filter, from, to, compacted, events, needs_parts: false, next })
    }

    /// Returns true if [`PastEvents::read`] would return the same for these arguments. `to` is the hub's revision,
    /// which never decreases.
    pub(super) fn is_for(
        &self,
        watcher: &Watcher,
        filter: EventFilter,
        compacted: i64,
        to: i64,
    ) -> bool {
        let options = &watcher.options;
        // A batch that has reached a limit stays the same if `to` increases.
        (self.to == to || self.next.is_some())
            && (self.from, self.compacted) == (watcher.next, compacted)
            && self.filter == filter
            && (&self.key, &self.range_end) == (&options.key, &options.range_end)
    }
}

/// Returns the events of all changes, or of the first transactions if the disk takes too long.
fn read_events(
    changes: &[PastChange],
    with_previous: bool,
    view: &View,
    waits: &mut DiskWaits,
) -> mvcc::Result<Vec<WatchEvent>> {
    let previous = |change: &PastChange| change.previous.filter(|_| with_previous);
    let mut events = Vec::with_capacity(changes.len());
    let mut prefetched = 0;
    for group in changes.chunks(GROUP_CHANGES) {
        let locations = Vec::from_iter(group.iter().map(|change| change.location));
        for (change, record) in group.iter().zip(waits.measure(|| view.gather(&locations))?) {
            let PastChange { ref key, revision, tombstone, .. } = *change;
            let (done, rest) = changes.split_at(events.len());
            if waits.are_too_long()
                && done.last().is_some_and(|last| last.revision.main < revision.main)
            {
                return Ok(events);
            }
            if waits.have_begun() && prefetched <= done.len() {
                let next = rest.iter().take(PREFETCHED_CHANGES);
                let locations =
                    next.flat_map(|next| previous(next).into_iter().chain([next.location]));
                locations.for_each(|location| view.reader().prefetch(location));
                prefetched = done.len() + PREFETCHED_CHANGES;
            }
            events.push(WatchEvent {
                tombstone,
                record: if tombstone { deletion(key, revision.main) } else { record },
                previous: read_previous(previous(change), view, waits)?,
            });
        }
    }
    Ok(events)
}

/// Encodes a deletion for watchers: the key and the revision.
fn deletion(key: &Bytes, mod_revision: i64) -> Bytes {
    use prost::Message as _;
    let kv = api::mvccpb::KeyValue { key: key.clone(), mod_revision, ..Default::default() };
    kv.encode_to_vec().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::simulated::testing::{SingleMember, put};
    use api::etcdserverpb::{InternalRaftRequest, RequestOp, TxnRequest, request_op};
    use std::time::Duration;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the sleep is a slow read")]
    fn a_slow_disk_ends_a_turn_after_a_whole_transaction() {
        let mut single = SingleMember::start(Config::default());
        let operation =
            |key| RequestOp { request: put(key, "1").put.map(request_op::Request::RequestPut) };
        let txn =
            Some(TxnRequest { success: ["a", "b", "c"].map(operation).into(), ..<_>::default() });
        single.propose(InternalRaftRequest { txn, ..<_>::default() }).unwrap();
        single.put("d", "2");
        let view = single.member.view();
        let changes = view.history(KeyRange::From(b""), 2, view.revision(), 9).unwrap().changes;
        assert_eq!(changes.len(), 4);

        let mut waits = DiskWaits::start();
        while !waits.are_too_long() {
            waits.measure(|| std::thread::sleep(Duration::from_millis(3)));
        }
        assert_eq!(read_events(&changes, false, &view, &mut waits).unwrap().len(), 3);
    }
}
