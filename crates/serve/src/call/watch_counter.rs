//! Counts the watchers and the events of a watch stream, for the statistics by client, key prefix and user (crate
//! `usage`).

use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::call::count::sender;
use crate::call::watched_ranges::WatchedRange;
use prost::encoding::decode_varint;
use server::{Identity, WatchEvent, WatchItem};
use std::sync::{Arc, OnceLock};
use usage::{Usage, prefix};

/// Counts the watchers and events of a stream. Clones belong to the same stream.
#[derive(Clone)]
pub(crate) struct WatchCounter {
    usage: Usage,
    connection: Arc<Connection>,
    /// The user of the first watcher. All requests of a stream have the same credentials.
    identity: Arc<OnceLock<Identity>>,
}

impl WatchCounter {
    pub(crate) fn new(usage: &Usage, caller: &Caller) -> Self {
        let (usage, connection) = (usage.clone(), Arc::clone(&caller.connection));
        Self { usage, connection, identity: Arc::default() }
    }

    /// Counts a watcher for its `sender`: the client and the user that have sent the watch request.
    pub(crate) fn created(&self, range: &WatchedRange) {
        let identity = self.identity.get_or_init(|| range.identity.clone());
        let prefix = prefix::of_range(&range.key, &range.range_end);
        self.usage.watch(sender(&self.connection, identity), prefix);
    }

    /// Counts the events of a response, by the prefix of their keys. They count for the client and the user that
    /// receive them. `created` has recorded that user, because it is called before a watcher can have events.
    pub(crate) fn sent(&self, item: &WatchItem) {
        let WatchItem::Events { events, .. } = item else { return };
        let identity = self.identity.get_or_init(Identity::default);
        let recipient = sender(&self.connection, identity);
        // Successive events usually have the same prefix, so they are counted together.
        for group in events.list().chunk_by(|a, b| event_prefix(a) == event_prefix(b)) {
            let event_bytes = |event: &WatchEvent| {
                event.record.len() + event.previous.as_ref().map_or(0, |previous| previous.len())
            };
            let bytes: usize = group.iter().map(event_bytes).sum();
            self.usage.events(recipient, event_prefix(&group[0]), group.len() as u64, bytes as u64);
        }
    }
}

fn event_prefix(event: &WatchEvent) -> &[u8] {
    prefix::of_key(key(&event.record))
}

/// Returns the key of an encoded `mvccpb.KeyValue`. It is the first field. An empty key is not encoded, so the result
/// is empty if the record starts with another field.
fn key(mut record: &[u8]) -> &[u8] {
    // The protobuf tag of the key: field 1, wire type 2 (length-delimited).
    const KEY: u8 = 1 << 3 | 2;
    if record.split_off_first() != Some(&KEY) {
        return &[];
    }
    let len = decode_varint(&mut record).ok().and_then(|len| usize::try_from(len).ok());
    len.and_then(|len| record.get(..len)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::mvccpb::KeyValue;
    use api::quoratepb::activity_request::Group;
    use bytes::Bytes;
    use prost::Message as _;
    use server::WatchEvents;

    #[test]
    fn events_count_for_the_prefix_of_their_keys() {
        let usage = Usage::default();
        let counter = WatchCounter::new(&usage, &Caller::default());
        let event = |key: &str| {
            let key = Bytes::copy_from_slice(key.as_bytes());
            let record = KeyValue { key, version: 1, ..KeyValue::default() }.encode_to_vec();
            WatchEvent { tombstone: false, record: record.into(), previous: None }
        };
        // The encoded length of this key needs two bytes.
        let long = format!("/c/{}", "x".repeat(300));
        let events = ["/a/1", "/a/2", "/b/1", "/a/3", &long, ""].map(event);
        let events = WatchEvents::new(events.into());
        counter.sent(&WatchItem::Events { watch_id: 1, revision: 1, events, fragment: false });
        counter.sent(&WatchItem::Progress { watch_id: 1, revision: 1 });
        let rows = usage.activity(Group::Prefix, false, 10).rows;
        let mut rows: Vec<_> = rows.iter().map(|row| (&row.prefix[..], row.events)).collect();
        rows.sort_unstable();
        assert_eq!(rows, [(&b""[..], 1), (b"/a/", 3), (b"/b/", 1), (b"/c/", 1)]);
    }
}
