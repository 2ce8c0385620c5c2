//! The latest responses of a shared watch, for watchers that start at an earlier revision, or that were paused. A
//! watcher that needs older events gets them from a separate watch first.

use super::super::memory::{MESSAGE_OVERHEAD_BYTES, Memory};
use super::client_watch::ClientWatch;
use bytes::Bytes;
use client::pb::WatchResponse;
use prost::Message as _;
use std::collections::VecDeque;

limits::limit! {
    /// Number of the latest responses of a shared watch that the proxy keeps.
    pub(super) const SHARED_WATCH_HISTORY: usize = 256, random_min 1;
}

/// The size of these responses together.
const HISTORY_BYTES_MAX: usize = 4 << 20;

/// Their size while the memory is scarce. Idle groups keep their histories, and would leave nothing to new ones.
const SCARCE_HISTORY_BYTES_MAX: usize = 64 << 10;

/// The history of a group.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The first revision from which the history contains all events; 0 while it is unknown.
    pub(super) start: i64,
    /// Each response with the revision of its last event. They are encoded, because a decoded one would keep the read
    /// buffer of the member's connection in memory.
    responses: VecDeque<(i64, Bytes)>,
    /// The sum of their lengths.
    bytes: usize,
}

impl History {
    /// Adds a response whose last event has the revision `last`. Drops the oldest ones until it fits, or else this one too.
    pub(super) fn push(&mut self, last: i64, response: Bytes, memory: &Memory) {
        let bytes_max =
            if memory.is_scarce() { SCARCE_HISTORY_BYTES_MAX } else { HISTORY_BYTES_MAX };
        loop {
            if self.responses.len() < SHARED_WATCH_HISTORY.get()
                && self.bytes + response.len() <= bytes_max
                && let Some(share) = memory.try_take(response.len() + MESSAGE_OVERHEAD_BYTES)
            {
                self.bytes += response.len();
                return self.responses.push_back((last, share.attach(response)));
            }

            let Some((revision, oldest)) = self.responses.pop_front() else {
                self.start = self.start.max(last + 1);
                return;
            };
            self.bytes -= oldest.len();
            self.start = self.start.max(revision + 1);
        }
    }

    /// Sends a watcher the events that it lacks. Returns false if they are too old, or if the client's queue is full.
    pub(super) fn replay(&self, watch: &mut ClientWatch) -> bool {
        if watch.next_revision < self.start {
            return false;
        }

        let first = self.responses.partition_point(|(last, _)| *last < watch.next_revision);
        self.responses.range(first..).all(|(_, bytes)| {
            let response = WatchResponse::decode(bytes.clone()).expect("the proxy has encoded it");
            watch.send_events(&response, Some(&bytes[..]))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_is_limited_in_bytes_and_starts_after_what_it_has_dropped() {
        let memory = Memory::shared(32 << 20);
        let mut history = History::default();
        for revision in 1..=10 {
            history.push(revision, vec![0; 1 << 20].into(), &memory);
        }
        assert_eq!((history.start, history.responses.len()), (7, 4));

        history.push(11, vec![0; HISTORY_BYTES_MAX + 1].into(), &memory);
        assert_eq!((history.start, history.bytes), (12, 0));
    }

    #[test]
    fn all_histories_together_stay_within_their_memory() {
        let memory = Memory::shared(1 << 20);
        let mut histories = Vec::from_iter((0..100).map(|_| History::default()));
        for history in &mut histories {
            history.push(1, vec![0; 50_000].into(), &memory);
        }
        assert_eq!(histories.iter().map(|history| history.responses.len()).sum::<usize>(), 20);
        assert_eq!(histories[99].start, 2);
    }
}
