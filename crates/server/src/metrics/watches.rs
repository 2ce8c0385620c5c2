//! Metrics of watches, and of the events for their clients.
//!
//! The number of pending events is computed from three counters: queued, sent and discarded events. With a single
//! gauge, the thread that queues events and the thread that sends them would contend for the same memory.

use super::{Counter, Gauge, Histogram, Metrics, from_millis};
use std::sync::Arc;
use std::time::Duration;

/// Metrics of watches.
#[derive(Debug)]
pub struct WatchMetrics {
    /// Number of streams.
    pub streams: Gauge,
    /// Number of watchers.
    pub watchers: Gauge,
    /// Number of watchers that lag: not all of their events are queued for the client yet.
    pub behind: Gauge,
    /// Events that were queued for their client.
    queued: Counter,
    /// Number of events that were sent to their client: the sum of `StreamEvents::sent` over all streams.
    pub events: Counter,
    /// Events that were discarded because their client disconnected.
    discarded: Counter,
    /// Time to create and queue a response with events. This and the next three histograms are etcd's durations of the
    /// "send loop", but exclude the write to the connection. The first bucket of each ends at 1 ms.
    pub event_sends: Histogram,
    /// Time to create and queue a response with events, divided by the number of events.
    pub event_sends_each: Histogram,
    /// Time to create and queue a response about a created or cancelled watcher.
    pub control_sends: Histogram,
    /// Time to create and queue a progress notification.
    pub progress_sends: Histogram,
    /// Streams that ended because a request could not be read.
    pub receive_failures: Counter,
}

impl Default for WatchMetrics {
    fn default() -> Self {
        Self {
            streams: Gauge::default(),
            watchers: Gauge::default(),
            behind: Gauge::default(),
            queued: Counter::default(),
            events: Counter::default(),
            discarded: Counter::default(),
            event_sends: from_millis(1),
            event_sends_each: from_millis(1),
            control_sends: from_millis(1),
            progress_sends: from_millis(1),
            receive_failures: Counter::default(),
        }
    }
}

impl WatchMetrics {
    /// Returns the number of events that wait for their client.
    #[must_use]
    pub fn pending(&self) -> u64 {
        // Read `queued` last. Otherwise, events that are queued and sent between the reads could make `finished` exceed
        // it.
        let finished = self.events.get() + self.discarded.get();
        self.queued.get().saturating_sub(finished)
    }

    /// Records the time `took` to create and queue a response that has `events` events. A response without events
    /// counts as a progress notification if `progress` is true, and otherwise as one about a created or cancelled
    /// watcher.
    pub fn record_response(&self, took: Duration, events: usize, progress: bool) {
        match u32::try_from(events) {
            Ok(0) if progress => self.progress_sends.record(took),
            Ok(0) => self.control_sends.record(took),
            events => {
                self.event_sends.record(took);
                self.event_sends_each.record(took / events.unwrap_or(u32::MAX));
            }
        }
    }
}

/// Counts the events of one stream. The code that queues events shares it with the code that sends them. Once both have
/// dropped it, the unsent events count as discarded.
#[derive(Debug)]
pub struct StreamEvents {
    metrics: Arc<Metrics>,
    queued: Counter,
    sent: Counter,
}

impl StreamEvents {
    pub(crate) fn new(metrics: &Arc<Metrics>) -> Self {
        let metrics = Arc::clone(metrics);
        Self { metrics, queued: Counter::default(), sent: Counter::default() }
    }

    /// Returns the metrics of all watches.
    #[must_use]
    pub fn watches(&self) -> &WatchMetrics {
        &self.metrics.watches
    }

    /// Adds `events` to the number of queued events.
    pub fn queued(&self, events: usize) {
        if events > 0 {
            self.queued.add(events as u64);
            self.metrics.watches.queued.add(events as u64);
        }
    }

    /// Adds `events` to the number of events that were sent to the client.
    pub fn sent(&self, events: usize) {
        if events > 0 {
            self.sent.add(events as u64);
            self.metrics.watches.events.add(events as u64);
        }
    }
}

impl Drop for StreamEvents {
    fn drop(&mut self) {
        let discarded = self.queued.get().saturating_sub(self.sent.get());
        self.metrics.watches.discarded.add(discarded);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_events_exclude_sent_and_discarded_ones() {
        let metrics = Arc::<Metrics>::default();
        let (one, other) = (StreamEvents::new(&metrics), StreamEvents::new(&metrics));
        one.queued(5);
        other.queued(2);
        one.sent(3);
        assert_eq!((metrics.watches.pending(), metrics.watches.events.get()), (4, 3));
        drop(one);
        assert_eq!((metrics.watches.pending(), metrics.watches.events.get()), (2, 3));
        other.sent(2);
        assert_eq!((metrics.watches.pending(), metrics.watches.events.get()), (0, 5));
    }
}
