//! Sends a response with many previous values in parts, so that only one part is in memory.
//!
//! A single deletion can have the whole store as its previous values. Its events are small without them. Each part looks
//! them up in the latest state, so a client that stops reading keeps no old state or file in use.

use super::EventFilter;
use crate::watches::{WatchEvent, WatchEvents, WatchItem, WatchOutbox};
use backend::Location;
use bytes::Bytes;
use mvcc::{RangeQuery, Read as _, View};
use std::sync::Arc;

limits::limit! {
    /// Bytes of previous values above which a response is sent in parts of about this size.
    pub(super) const WATCH_PART_BYTES: u64 = 2 << 20, random_min 1;
}

impl EventFilter {
    /// Returns true if the events with these previous values are sent in parts.
    pub(super) fn needs_parts(self, previous: impl Iterator<Item = Option<Location>>) -> bool {
        let bytes = previous.flatten().map(|location| u64::from(location.len));
        self.parts && bytes.sum::<u64>() > WATCH_PART_BYTES.get()
    }
}

pub(super) struct UnfinishedResponse {
    pub watch_id: i64,
    revision: i64,
    /// All events, without their previous values.
    events: Arc<WatchEvents>,
    /// The number of events that were sent.
    sent: usize,
}

impl UnfinishedResponse {
    pub(super) fn new(watch_id: i64, revision: i64, events: Arc<WatchEvents>) -> Self {
        Self { watch_id, revision, events, sent: 0 }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.sent == self.events.list().len()
    }

    /// Returns false if the outbox has rejected the part.
    pub(super) fn send_part(
        &mut self,
        outbox: &mut impl WatchOutbox,
        view: &View,
    ) -> mvcc::Result<bool> {
        let (mut part, mut bytes) = (Vec::new(), 0);
        let mut unsent = self.events.list()[self.sent..].iter();
        while bytes < WATCH_PART_BYTES.get()
            && let Some(event) = unsent.next()
        {
            let previous = previous_record(event, view)?;
            bytes += (event.record.len() + previous.as_ref().map_or(0, Bytes::len)) as u64;
            part.push(WatchEvent { previous, ..event.clone() });
        }
        let Self { watch_id, revision, .. } = *self;
        let (count, events) = (part.len(), WatchEvents::part(part, unsent.len() > 0));
        let is_sent = outbox
            .try_send(WatchItem::Events { watch_id, revision, events, fragment: true })
            .is_ok();
        if is_sent {
            self.sent += count;
        }
        Ok(is_sent)
    }
}

fn previous_record(event: &WatchEvent, view: &View) -> mvcc::Result<Option<Bytes>> {
    let kv = apply::decode_record(event.record.clone());
    match view.range(&RangeQuery {
        key: kv.key,
        revision: kv.mod_revision - 1,
        ..RangeQuery::default()
    }) {
        Ok(mut result) => Ok(result.records.pop()),
        // Compat: a previous value that was compacted is omitted.
        Err(mvcc::Error::Compacted) => Ok(None),
        Err(error) => Err(error),
    }
}
