//! [`WatchStream`]: a watch stream whose responses wait in a bounded queue until an async task reads them.

use crate::metrics::StreamEvents;
use crate::server::Server;
use crate::watches::{WatchHandle, WatchItem, WatchOutbox};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::mpsc;

// `random_min` is the lowest value that randomized tests choose for a limit.
limits::limit! {
    /// Maximum number of responses that wait for the client of a watch stream. While the queue is full, the watchers of
    /// the stream lag: they receive no new events, and read them from the store later.
    const WATCH_ITEMS_MAX: usize = 128, random_min 1;
    /// Bytes of waiting events at which the queue of a watch stream is full, so that its watchers lag. The last
    /// accepted response can exceed this limit.
    const WATCH_BYTES_MAX: usize = 1 << 20, random_min 1;
}

/// A watch stream whose responses wait in a queue until the owner calls [`WatchStream::next`].
pub struct WatchStream {
    handle: WatchHandle,
    items: mpsc::Receiver<WatchItem>,
    /// The bytes of the events in `items`.
    bytes: Arc<AtomicUsize>,
    event_counts: Arc<StreamEvents>,
}

/// The sending end of the queue of a [`WatchStream`]. While the queue is full, `try_send` returns the response to the
/// caller.
struct StreamOutbox {
    items: mpsc::Sender<WatchItem>,
    bytes: Arc<AtomicUsize>,
    bytes_max: usize,
    event_counts: Arc<StreamEvents>,
}

impl std::fmt::Debug for WatchStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WatchStream").field("handle", &self.handle).finish_non_exhaustive()
    }
}

impl Server {
    /// Opens a watch stream without watchers.
    #[must_use]
    pub fn watch_stream(&self) -> WatchStream {
        let event_counts = self.stream_events();
        let (outbox, items) = StreamOutbox::channel(&event_counts);
        let bytes = Arc::clone(&outbox.bytes);
        WatchStream { handle: self.open_watch_stream(Box::new(outbox)), items, bytes, event_counts }
    }

    /// Creates the event counters for one stream. They count the events that its outbox has accepted, and those that
    /// were sent to the client.
    #[must_use]
    pub fn stream_events(&self) -> Arc<StreamEvents> {
        Arc::new(StreamEvents::new(&self.shared.metrics))
    }

    /// Opens a watch stream without watchers, whose responses are sent to `outbox`. The outbox is dropped if the member
    /// stops or ends the stream.
    #[must_use]
    pub fn open_watch_stream(&self, outbox: Box<dyn WatchOutbox>) -> WatchHandle {
        self.watches.open(outbox)
    }

    /// Returns the waker with which a full outbox reports that it has room again.
    #[must_use]
    pub fn watch_waker(&self) -> std::task::Waker {
        Arc::new(self.watches.clone()).into()
    }
}

impl WatchStream {
    /// Returns the handle of the stream.
    #[must_use]
    pub fn handle(&self) -> &WatchHandle {
        &self.handle
    }

    /// Returns the next response, or `None` if the member has stopped or has ended the stream.
    pub async fn next(&mut self) -> Option<WatchItem> {
        let item = self.items.recv().await?;
        self.bytes.fetch_sub(item.bytes(), Ordering::Relaxed);
        self.event_counts.sent(item.events());
        Some(item)
    }
}

impl StreamOutbox {
    fn channel(event_counts: &Arc<StreamEvents>) -> (Self, mpsc::Receiver<WatchItem>) {
        let (items, received) = mpsc::channel(WATCH_ITEMS_MAX.get());
        let (bytes, bytes_max) = (Arc::default(), WATCH_BYTES_MAX.get());
        (Self { items, bytes, bytes_max, event_counts: Arc::clone(event_counts) }, received)
    }
}

impl WatchOutbox for StreamOutbox {
    fn has_room(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) < self.bytes_max && self.items.capacity() > 0
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        if !self.has_room() {
            return Err(item);
        }
        let (bytes, events) = (item.bytes(), item.events());
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Err(unsent) = self.items.try_send(item) {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            return Err(unsent.into_inner());
        }
        self.event_counts.queued(events);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watches::{WatchEvent, WatchEvents};

    /// Returns a response with one event, whose record has `bytes` bytes.
    fn events(bytes: usize) -> WatchItem {
        let record = vec![b'r'; bytes].into();
        let events =
            WatchEvents::new(vec![WatchEvent { tombstone: false, record, previous: None }]);
        WatchItem::Events { watch_id: 0, revision: 2, events, fragment: false }
    }

    fn outbox() -> (StreamOutbox, mpsc::Receiver<WatchItem>) {
        StreamOutbox::channel(&Arc::new(StreamEvents::new(&Arc::default())))
    }

    #[test]
    fn the_queue_is_full_at_its_limit_of_responses() {
        let _limit = WATCH_ITEMS_MAX.set(3);
        let (mut outbox, mut items) = outbox();
        let accepted = [0, 7, 1, 0].map(|bytes| outbox.try_send(events(bytes)).is_ok());
        assert_eq!((accepted, outbox.has_room()), ([true, true, true, false], false));
        assert_eq!(items.try_recv().map(|item| item.bytes()), Ok(0));
        assert!(outbox.has_room() && outbox.try_send(events(5)).is_ok());
        let rest =
            [(); 3].map(|()| items.try_recv().expect("the response is in the queue").bytes());
        assert_eq!(rest, [7, 1, 5]);
    }

    #[test]
    fn events_for_a_disconnected_client_do_not_count_as_queued_bytes() {
        let (mut outbox, items) = outbox();
        drop(items);
        assert_eq!(outbox.try_send(events(5)).expect_err("the receiver is dropped").bytes(), 5);
        assert_eq!(outbox.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn the_queue_is_full_at_its_limit_of_bytes() {
        let _limit = WATCH_BYTES_MAX.set(10);
        let (mut outbox, _items) = outbox();
        assert!(outbox.try_send(events(4)).is_ok() && outbox.try_send(events(5)).is_ok());
        assert!(outbox.has_room(), "9 of 10 bytes are queued");
        outbox.try_send(events(1)).expect("the queue is below its byte limit");
        assert!(!outbox.has_room(), "10 of 10 bytes are queued");
        assert_eq!(
            outbox.try_send(events(0)).expect_err("the queue has reached its byte limit").events(),
            1
        );
        // An empty queue accepts a response that is larger than the limit. Otherwise, it could never be sent.
        let (mut outbox, mut items) = self::outbox();
        for _ in 0..2 {
            outbox.try_send(events(99)).expect("an empty queue accepts a response of any size");
            assert!(!outbox.has_room());
            let item = items.try_recv().expect("the response is in the queue");
            outbox.bytes.fetch_sub(item.bytes(), Ordering::Relaxed);
        }
    }

    #[test]
    fn previous_values_count_as_waiting_bytes() {
        let _limit = WATCH_BYTES_MAX.set(10);
        let (mut outbox, _items) = outbox();
        let (record, previous) = (vec![b'r'; 4].into(), Some(vec![b'p'; 6].into()));
        let event = WatchEvent { tombstone: false, record, previous };
        let (watch_id, revision, fragment) = (0, 2, false);
        let events = WatchEvents::new(vec![event]);
        let item = WatchItem::Events { watch_id, revision, events, fragment };
        outbox.try_send(item).expect("the queue is below its byte limit");
        assert!(!outbox.has_room(), "10 of 10 bytes are queued");
    }
}
