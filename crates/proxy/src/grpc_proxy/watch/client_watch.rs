//! The watch of a client of the proxy, and the messages that the client receives for it.
//!
//! Watches of the same range form a group (`group.rs`), which shares a single upstream watch on the cluster. A watch
//! that lags behind its group gets a separate upstream watch until it has caught up.
//!
//! A client's queue is *full* if it has no free slot, or no memory for events. Other responses need only a slot.

use super::super::memory::{MESSAGE_OVERHEAD_BYTES, Share};
use super::super::messages::frame;
use super::credit::Credit;
use bytes::Bytes;
use client::Error;
use client::pb::event::EventType;
use client::pb::{Event, ResponseHeader, WatchResponse};
use parking_lot::Mutex;
use prost::Message as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{OwnedPermit, Sender};

/// The watch id in the response to a progress request, and in the response for a watch that could not start. Compat:
/// the value of etcd.
const NO_WATCH: i64 = -1;

/// The bytes by which a response can be longer when a member sends its events again, because its header has changed.
const HEADER_GROWTH_BYTES_MAX: usize = 64;

/// The watch of a client.
#[derive(Debug)]
pub(super) struct ClientWatch {
    /// Identifies the watch in this proxy. An `id` is unique only in the stream of its client.
    pub(super) number: u64,
    /// The id that the client uses.
    pub(super) id: i64,
    /// The first revision that the client has not received. For a watch without a start revision, this is 0 until the
    /// current revision is known.
    pub(super) next_revision: i64,
    /// Whether the request filters out put events.
    pub(super) no_put: bool,
    /// Whether the request filters out delete events.
    pub(super) no_delete: bool,
    /// Whether the client has requested progress notifications (`progress_notify`).
    pub(super) wants_progress: bool,
    /// Whether the client was notified that the watch has started.
    pub(super) is_created: bool,
    /// Locked while a response is added to the queue, so that none follows the response to a cancel request.
    pub(super) phase: Arc<Mutex<Phase>>,
    pub(super) progress_generation: ProgressGeneration,
    /// The queue of messages to the client.
    pub(super) sender: Sender<Bytes>,
    /// The slot in the queue that `wait_for_space` has reserved for the next message. If a watch released the slot
    /// before sending, another waiting watch of the client would get it. Two watches could then pass the slot back and
    /// forth forever, and neither would send anything.
    pub(super) space: Option<OwnedPermit<Bytes>>,
    /// The memory for events.
    pub(super) credit: Credit,
    /// The memory for the events that did not fit into the queue. The watch is *paused* while this is not 0.
    pub(super) unsent_bytes: usize,
    /// The memory for the watch itself.
    pub(super) _share: Share,
}

/// The state of a watch, according to the responses in the queue of its client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    Requested,
    Created,
    /// The watch must send nothing more, because the client can use its id again.
    Canceled,
}

/// A generation counter for the stream of one client. It never decreases. It increases whenever the client starts a
/// watch, and whenever one of its watches falls behind its group. If it changes while a progress request is pending,
/// the client gets no response: the response could report a revision whose events the new or lagging watch has not sent
/// yet. Clones share the counter.
#[derive(Debug, Clone, Default)]
pub(super) struct ProgressGeneration(Arc<Mutex<StreamPosition>>);

#[derive(Debug, Default)]
struct StreamPosition {
    generation: u64,
    /// The highest revision that a watch has passed. After a lower progress, a client that reconnects would receive events
    /// again.
    passed: i64,
}

impl ProgressGeneration {
    /// Increases the counter for a watch that starts, or that falls behind its group.
    pub(super) fn increment(&self) {
        self.0.lock().generation += 1;
    }

    /// Records that a watch needs no more events up to `revision`.
    pub(super) fn pass(&self, revision: i64) {
        let mut position = self.0.lock();
        position.passed = position.passed.max(revision);
    }
}

/// A progress request of a client. All groups with a watch of the client share it. `drop` sends the response, when
/// the last group has released the request.
#[derive(Debug)]
pub(super) struct ProgressRequest {
    progress_generation: ProgressGeneration,
    /// The value of the counter `progress_generation` at the time of the request.
    generation_at_request: u64,
    /// The lowest revision that a group has reported, or `i64::MAX` before the first report. A group that cannot
    /// report a revision sets it to 0. The client then gets no response.
    pub(super) min_revision: AtomicI64,
    pub(super) sender: Sender<Bytes>,
    /// The memory for the request itself.
    _share: Share,
}

impl ProgressRequest {
    pub(super) fn new(
        progress_generation: ProgressGeneration,
        sender: Sender<Bytes>,
        share: Share,
    ) -> ProgressRequest {
        let (min_revision, generation_at_request) =
            (AtomicI64::new(i64::MAX), progress_generation.0.lock().generation);
        ProgressRequest {
            progress_generation,
            generation_at_request,
            min_revision,
            sender,
            _share: share,
        }
    }

    /// Prevents the response, because a group cannot report a revision. Those of the other groups could be too high.
    pub(super) fn suppress(&self) {
        self.min_revision.store(0, Ordering::Relaxed);
    }
}

impl Drop for ProgressRequest {
    fn drop(&mut self) {
        let revision = *self.min_revision.get_mut();
        // Keeps the lock, so that no watch starts before the response is in the queue.
        let position = self.progress_generation.0.lock();
        if (position.passed.max(1)..i64::MAX).contains(&revision)
            && position.generation == self.generation_at_request
        {
            let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
            let response = WatchResponse { header, watch_id: NO_WATCH, ..WatchResponse::default() };
            // If the queue is full, the response is dropped. The client has to repeat its request.
            drop(self.sender.try_send(frame(&response)));
        }
    }
}

impl ClientWatch {
    /// Sends a response with the id of this watch. `bytes` is the encoded `response`, whose `watch_id` must be 0.
    /// Returns false if the queue is full.
    pub(super) fn send(&mut self, response: &WatchResponse, bytes: &[u8]) -> bool {
        let message = self.message(response, bytes);
        self.enqueue(message)
    }

    /// Like `send`, but takes the memory for a response with events. Pauses the watch if the queue is full.
    fn send_or_pause(&mut self, response: &WatchResponse, bytes: &[u8]) -> bool {
        let needed_bytes = bytes.len() + MESSAGE_OVERHEAD_BYTES;
        let is_sent = self.credit.try_take(needed_bytes).is_some_and(|share| {
            let message = share.attach(self.message(response, bytes));
            self.enqueue(message)
        });
        self.unsent_bytes = if is_sent { 0 } else { needed_bytes + HEADER_GROWTH_BYTES_MAX };
        is_sent
    }

    fn message(&self, response: &WatchResponse, bytes: &[u8]) -> Bytes {
        debug_assert_eq!(response.watch_id, 0, "the caller must not set the watch id");
        // A decoder merges the fields of concatenated messages. So all clients can share `bytes`.
        let id = WatchResponse { watch_id: self.id, ..WatchResponse::default() }.encode_to_vec();
        grpc::frame(&[&id, bytes])
    }

    fn enqueue(&mut self, message: Bytes) -> bool {
        let (mut phase, space) = (self.phase.lock(), self.space.take());
        if *phase == Phase::Canceled {
            return true;
        }
        if let Some(space) = space {
            space.send(message);
        } else if let Err(error) = self.sender.try_send(message) {
            // If the client has disconnected, report success, because false would make the group start a separate watch.
            return matches!(error, TrySendError::Closed(_));
        }
        *phase = Phase::Created;
        true
    }

    /// Sends the `created` response, which notifies the client that the watch has started. Its header contains
    /// `revision`. Returns false if the queue is full. The caller must store the result in `is_created`.
    pub(super) fn confirm(&mut self, revision: i64) -> bool {
        let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
        let response = WatchResponse { header, created: true, ..WatchResponse::default() };
        self.send(&response, &response.encode_to_vec())
    }

    /// Notifies the client that the watch has ended, as soon as the queue has space.
    pub(super) async fn cancel(&mut self, error: &Error) {
        self.release_space();
        // This fails only if the client has disconnected.
        if let Ok(space) = self.sender.reserve().await {
            let mut phase = self.phase.lock();
            if std::mem::replace(&mut *phase, Phase::Canceled) != Phase::Canceled {
                space.send(self.canceled_response(error));
            }
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.unsent_bytes > 0
    }

    /// Waits until the queue has a free slot, and the memory for the events of a paused watch. Both stay reserved, so the
    /// caller must send a message afterwards, or call `release_space`.
    pub(super) async fn wait_for_space(&mut self) {
        // No watch has a slot while it waits for memory. The holder of that memory could be waiting for the slot.
        self.space = None;
        if self.is_paused() {
            self.credit.reserve(self.unsent_bytes).await;
            self.unsent_bytes = 0;
        }
        self.space = self.sender.clone().reserve_owned().await.ok();
    }

    pub(super) fn release_space(&mut self) {
        self.space = None;
        self.unsent_bytes = 0;
        self.credit.release();
    }

    /// Sends the events of `response` that pass the filters of the watch, and that the client has not received yet.
    /// `bytes` is the encoded `response`, if the caller has it; it saves the encoding if all events are sent. Returns
    /// false if the queue is full.
    pub(super) fn send_events(&mut self, response: &WatchResponse, bytes: Option<&[u8]>) -> bool {
        let is_new = |event: &Event| revision_of(event).is_some_and(|at| at >= self.next_revision);
        let is_wanted = |event: &Event| match event.r#type() {
            EventType::Put => !self.no_put,
            EventType::Delete => !self.no_delete,
        };
        let last = response.events.iter().filter_map(revision_of).max().unwrap_or_default();
        self.progress_generation.pass(last);
        let wants_all = response.events.iter().all(|event| is_new(event) && is_wanted(event));
        let sent = match bytes {
            Some(bytes) if wants_all => self.send_or_pause(response, bytes),
            _ => {
                let events = response.events.iter();
                let events = events.filter(|event| is_new(event) && is_wanted(event));
                let events: Vec<Event> = events.cloned().collect();
                events.is_empty() || {
                    let part = WatchResponse { events, ..response.clone() };
                    self.send_or_pause(&part, &part.encode_to_vec())
                }
            }
        };
        if sent {
            self.next_revision = self.next_revision.max(last + 1);
        }
        sent
    }

    /// Returns the last response of a watch, with the reason why it ends. If the client has not been notified of the
    /// start, this is also the response to its create request, and has both `created` and `canceled` set.
    fn canceled_response(&self, error: &Error) -> Bytes {
        let compact_revision = if let Error::Compacted(revision) = error { *revision } else { 0 };
        frame(&WatchResponse {
            header: Some(ResponseHeader::default()),
            watch_id: if self.is_created { self.id } else { NO_WATCH },
            created: !self.is_created,
            canceled: true,
            compact_revision,
            cancel_reason: go::error_text(&error),
            ..WatchResponse::default()
        })
    }
}

/// Returns the revision of an event.
pub(super) fn revision_of(event: &Event) -> Option<i64> {
    event.kv.as_ref().map(|kv| kv.mod_revision)
}
