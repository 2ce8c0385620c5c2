//! Requests and responses on watch streams, before they are encoded.

use bytes::Bytes;
use std::sync::{Arc, OnceLock};

/// The options of a watcher.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchOptions {
    /// The id of the watcher, or 0 for the next free id.
    pub watch_id: i64,
    /// The key, or the first key of the range.
    pub key: Bytes,
    /// The end of the range as in range requests: empty for a single key, a zero byte for all keys from `key` on, or
    /// the first key after the range.
    pub range_end: Bytes,
    /// The first revision to watch, or 0 for new events only.
    pub start_revision: i64,
    /// Whether to omit puts.
    pub no_put: bool,
    /// Whether to omit deletions.
    pub no_delete: bool,
    /// Whether events contain the previous value of the key.
    pub prev_kv: bool,
    /// Whether the watcher receives periodic progress notifications while it has no events.
    pub progress_notify: bool,
    /// Whether a large response may be split into several messages (fragments).
    pub fragment: bool,
}

/// A change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchEvent {
    /// Whether the key was deleted.
    pub tombstone: bool,
    /// The encoded `mvccpb.KeyValue`, as it is stored. For a deletion, it contains only the key and the revision.
    pub record: Bytes,
    /// The previous `mvccpb.KeyValue`, if it was requested, exists, and is not compacted.
    pub previous: Option<Bytes>,
}

/// The events of one response, shared by all watchers that receive the same events.
#[derive(Debug, Default)]
pub struct WatchEvents {
    list: Vec<WatchEvent>,
    encoded: OnceLock<Bytes>,
    is_continued: bool,
}

impl WatchEvents {
    /// Creates the shared list.
    #[must_use]
    pub fn new(list: Vec<WatchEvent>) -> Arc<Self> {
        Self::part(list, false)
    }

    pub(crate) fn part(list: Vec<WatchEvent>, is_continued: bool) -> Arc<Self> {
        Arc::new(Self { list, encoded: OnceLock::new(), is_continued })
    }

    /// Returns true if the next item continues this response. See [`WatchOutbox::accepts_parts`].
    #[must_use]
    pub fn is_continued(&self) -> bool {
        self.is_continued
    }

    /// Returns the events. A response has at least one.
    #[must_use]
    pub fn list(&self) -> &[WatchEvent] {
        &self.list
    }

    /// Returns the encoded events. Only the first call runs `encode`; the other watchers reuse its result.
    pub fn encoded(&self, encode: impl FnOnce(&[WatchEvent]) -> Bytes) -> Bytes {
        self.encoded.get_or_init(|| encode(&self.list)).clone()
    }

    /// Returns the total size in bytes of the events' records, including the previous ones.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let bytes = self.list.iter().map(|event| {
            event.record.len() + event.previous.as_ref().map_or(0, |previous| previous.len())
        });
        bytes.sum()
    }
}

/// An item in the outbox of a watch stream: one response to the client.
#[derive(Debug, Clone)]
pub enum WatchItem {
    /// A watcher was created.
    Created {
        /// The id of the watcher.
        watch_id: i64,
        /// The current revision.
        revision: i64,
    },
    /// A watcher was not created.
    Refused {
        /// The current revision.
        revision: i64,
        /// The reason that is reported to the client.
        reason: &'static str,
    },
    /// Events of a watcher.
    Events {
        /// The id of the watcher.
        watch_id: i64,
        /// The revision of the events. For a watcher that catches up on past events, it is the current revision.
        revision: i64,
        /// The events.
        events: Arc<WatchEvents>,
        /// Whether the response may be split into several messages (fragments).
        fragment: bool,
    },
    /// A watcher was canceled.
    Canceled {
        /// The id of the watcher.
        watch_id: i64,
        /// The current revision if the client canceled the watcher; 0 if its next events are compacted or unreadable.
        revision: i64,
        /// The compact revision if the next events are compacted, and 0 otherwise.
        compact_revision: i64,
    },
    /// A progress notification: all events up to `revision` have been sent.
    Progress {
        /// The id of the watcher, or -1 for all watchers of the stream.
        watch_id: i64,
        /// The current revision.
        revision: i64,
    },
}

impl WatchItem {
    /// Returns the number of events in this response, which is 0 for all variants except `Events`.
    #[must_use]
    pub fn events(&self) -> usize {
        if let Self::Events { events, .. } = self { events.list().len() } else { 0 }
    }

    /// Returns the total size in bytes of the events' records, including the previous ones.
    #[must_use]
    pub fn bytes(&self) -> usize {
        if let Self::Events { events, .. } = self { events.bytes() } else { 0 }
    }
}

/// Receives the responses of a watch stream.
///
/// While the outbox has no space, events are not kept in memory: they are read from the store later. But responses to
/// requests, such as `Created`, wait in memory. So the code that serves the stream must stop reading requests from a
/// client that does not read its responses, as etcd does. With gRPC, that code keeps the flow-control window of the
/// stream closed.
pub trait WatchOutbox: Send {
    /// Returns true if the outbox has space for another response.
    fn has_room(&self) -> bool;

    /// Accepts a response, or returns it if there is no space. Never blocks.
    ///
    /// # Errors
    /// The response that was not accepted.
    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem>;

    /// Returns true if a large response for a watcher with [`WatchOptions::fragment`] may consist of several items.
    fn accepts_parts(&self) -> bool {
        false
    }
}

impl WatchOutbox for Box<dyn WatchOutbox> {
    fn has_room(&self) -> bool {
        (**self).has_room()
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        (**self).try_send(item)
    }

    fn accepts_parts(&self) -> bool {
        (**self).accepts_parts()
    }
}
