//! Reads past events from the store, for watchers that lag.

use super::{EventFilter, Watcher};
use crate::watches::{WatchEvent, WatchEvents};
use bytes::Bytes;
use mvcc::{KeyRange, PastChanges, Read as _, View};
use std::sync::Arc;

limits::limit! {
    /// Number of changes after which a lagging watcher receives no further transaction in the same turn. A transaction
    /// is never divided, so a turn can exceed this number.
    pub(super) const WATCH_CATCH_UP_CHANGES: usize = 1000, random_min 1;
    /// Bytes of changes after which a lagging watcher receives no further transaction in the same turn.
    pub(super) const WATCH_CATCH_UP_BYTES: u64 = 1 << 20, random_min 1;
}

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
    /// Reads the next batch of the events that a watcher has missed, up to the revision `to`. `lagging` is the number of
    /// lagging watchers.
    pub(super) fn read(
        watcher: &mut Watcher,
        filter: EventFilter,
        view: &View,
        compacted: i64,
        to: i64,
        lagging: usize,
    ) -> mvcc::Result<Self> {
        let (options, from) = (&watcher.options, watcher.next);
        if from < compacted {
            return Err(mvcc::Error::Compacted);
        }
        let range = KeyRange::new(&options.key, &options.range_end);
        // Read only up to the hub's revision `to`: once the watcher is synced, `Hub::changed` sends it the later
        // changes.
        let cursor = watcher.cursor.get_or_insert_default();
        let mut past =
            cursor.read(view, range, (from, to), WATCH_CATCH_UP_CHANGES.get(), lagging)?;
        truncate_to_bytes(&mut past, WATCH_CATCH_UP_BYTES.get());
        let wanted: Vec<_> =
            past.changes.into_iter().filter(|change| filter.accepts(change.tombstone)).collect();
        let needs_parts = filter.needs_parts(wanted.iter().map(|change| change.previous));
        let locations: Vec<_> = wanted.iter().map(|change| change.location).collect();
        let records = view.gather(&locations)?;
        let mut events = Vec::with_capacity(wanted.len());
        for (change, record) in wanted.iter().zip(records) {
            events.push(WatchEvent {
                tombstone: change.tombstone,
                record: if change.tombstone {
                    deletion(&change.key, change.revision.main)
                } else {
                    record
                },
                previous: filter.previous(change.previous.filter(|_| !needs_parts), view)?,
            });
        }
        Ok(Self {
            key: options.key.clone(),
            range_end: options.range_end.clone(),
            filter,
            from,
            to,
            compacted,
            events: WatchEvents::new(events),
            needs_parts,
            next: past.next,
        })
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

/// Keeps whole transactions until their total size exceeds `bytes_max`, and removes the rest.
fn truncate_to_bytes(past: &mut PastChanges, bytes_max: u64) {
    let (mut bytes, mut last) = (0, None);
    let first_removed = past.changes.iter().position(|change| {
        let main = change.revision.main;
        if bytes > bytes_max && last.is_some_and(|last| last != main) {
            return true;
        }
        last = Some(main);
        let previous = change.previous.map_or(0, |location| u64::from(location.len));
        bytes += u64::from(change.location.len) + previous;
        false
    });
    if let Some(first_removed) = first_removed {
        past.next = Some(past.changes[first_removed].revision.main);
        past.changes.truncate(first_removed);
    }
}

/// Encodes a deletion for watchers: the key and the revision.
fn deletion(key: &Bytes, mod_revision: i64) -> Bytes {
    use prost::Message as _;
    let kv = api::mvccpb::KeyValue { key: key.clone(), mod_revision, ..Default::default() };
    kv.encode_to_vec().into()
}
