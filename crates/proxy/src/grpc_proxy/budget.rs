//! The memory budget (`--memory-budget`), and the part of it that one client's connection may use.
//!
//! | use | sixteenths of the budget | MiB of a client | above it |
//! |---|---|---|---|
//! | open calls and watchers; requests that are read whole | 4; 4 | 25 together | rejected |
//! | responses of calls that the proxy executes | 3 | 8 | see `reservation.rs` |
//! | events that clients have not read | 4 | 12 | the watcher is paused |
//! | the history of shared watches | 1 | | the oldest events are dropped |
//! | further renewals, revocations and health checks | | 1 | rejected |
//! | data that waits for the socket | | 2 | the stream waits |
//! | the receive window of HTTP/2 | | 16 | the client waits |
//!
//! Invariants:
//! - A client has at most half of each part of the budget, so it cannot delay the others on its own.
//! - No request waits for memory. It would keep its bytes in the window of the connection, which the requests that have
//!   a share need to complete.
//! - A client that reads nothing is only paused, until its memory is needed ([`Account::stalled`]).

use super::members::PROXY_CONNECTION_WINDOW_BYTES;
use super::memory::{Memory, Share};
use bytes::Bytes;
use grpc::{Code, Status};
use h2::{FlowControl, Reason, SendStream};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::sleep;

limits::limit! {
    /// Time for which a client of the gRPC proxy may read nothing, if other clients need its memory.
    pub(super) const PROXY_STALL_TIMEOUT: Duration = Duration::from_secs(5), random_min Duration::from_secs(2);
}

/// The memory for all clients.
#[derive(Debug)]
pub(super) struct Budget {
    calls: Memory,
    requests: Memory,
    responses: Memory,
    events: Memory,
    pub(super) history: Memory,
    /// The part of the members' windows that unread responses may block. All clients share these windows.
    member_windows: Memory,
}

impl Budget {
    pub(super) fn new(bytes: u64) -> Budget {
        let sixteenth = usize::try_from(bytes).unwrap_or(usize::MAX) / 16;
        Budget {
            calls: Memory::shared(4 * sixteenth),
            requests: Memory::shared(4 * sixteenth),
            responses: Memory::shared(3 * sixteenth),
            events: Memory::shared(4 * sixteenth),
            history: Memory::shared(sixteenth),
            member_windows: Memory::new(PROXY_CONNECTION_WINDOW_BYTES.get() as usize / 2),
        }
    }

    /// Returns true if a part is nearly full that stalled clients can occupy.
    pub(super) fn is_scarce(&self) -> bool {
        self.requests.is_scarce() || self.responses.is_scarce() || self.events.is_scarce()
    }
}

/// The memory of one client's connection.
#[derive(Debug)]
pub(super) struct Account {
    pub(super) budget: Arc<Budget>,
    pub(super) calls: Memory,
    pub(super) requests: Memory,
    pub(super) responses: Memory,
    events: Memory,
    upkeep_calls: Memory,
    send_buffer: Memory,
    /// The bytes that the socket has accepted. The count wraps around.
    sent_bytes: AtomicUsize,
}

impl Account {
    pub(super) fn new(budget: &Arc<Budget>) -> Account {
        let part_of = |all: &Memory, bytes: usize| Memory::new(bytes.min(all.limit() / 2));
        let input = part_of(&budget.requests, 25 << 20);
        Account {
            budget: Arc::clone(budget),
            calls: input.within(&budget.calls),
            requests: input.within(&budget.requests),
            responses: part_of(&budget.responses, 8 << 20).within(&budget.responses),
            events: part_of(&budget.events, 12 << 20).within(&budget.events),
            upkeep_calls: Memory::new(1 << 20),
            send_buffer: Memory::new(2 << 20),
            sent_bytes: AtomicUsize::new(0),
        }
    }

    /// Returns the share of a renewal, a revocation or a health check. Other calls cannot use up their memory.
    pub(super) fn try_take_for_upkeep(&self, bytes: usize) -> Option<Share> {
        self.calls.try_take(bytes).or_else(|| self.upkeep_calls.try_take(bytes))
    }

    /// Returns the memory for the events of a new watch stream. It leaves a third to the client's other streams.
    pub(super) fn memory_for_watch_stream(&self) -> Memory {
        Memory::new(self.events.limit() / 3 * 2).within(&self.events)
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Sends data as fast as the client reads it. `source` is the member's stream from which the data is forwarded, if
    /// any. Returns false if the client has disconnected, or has stalled.
    pub(super) async fn send(
        &self,
        stream: &mut SendStream<Bytes>,
        mut data: Bytes,
        source: Option<&FlowControl>,
    ) -> bool {
        while !data.is_empty() {
            let share = tokio::select! {
                biased;
                share = self.wait_for_space(stream, data.len()) => share,
                () = self.stalled(source) => None,
            };
            let Some(share) = share else {
                // Compat: after this code, etcd's clients resume their watches at the last revision that they have read.
                stream.send_reset(Reason::INTERNAL_ERROR);
                return false;
            };

            let part = data.split_to(share.bytes());
            if stream.send_data(share.attach(part), false).is_err() {
                return false;
            }
        }
        true
    }

    /// Returns a share for as many of `bytes` as the client's window permits, or `None` if the stream is closed.
    async fn wait_for_space(&self, stream: &mut SendStream<Bytes>, bytes: usize) -> Option<Share> {
        stream.reserve_capacity(bytes);
        let capacity = poll_fn(|context| stream.poll_capacity(context)).await?.ok()?;
        // A client can open large windows and not read its socket. `h2` would then buffer data for each stream.
        Some(self.send_buffer.take(capacity.min(bytes)).await)
    }

    /// Completes when a stream that makes no progress must end, because its memory or its part of the window of `source`
    /// is needed. A client that reads other streams gets much more time, because they may have had their turn first.
    pub(super) async fn stalled(&self, source: Option<&FlowControl>) {
        let mut blocked_window: Option<Share> = None;
        let mut periods: u64 = 0;
        loop {
            let sent_before = self.sent_bytes.load(Ordering::Relaxed);
            sleep(PROXY_STALL_TIMEOUT.get()).await;
            let sent = self.sent_bytes.load(Ordering::Relaxed).wrapping_sub(sent_before);
            periods += 1;

            drop(blocked_window.take());
            let unread_bytes = source.map_or(0, FlowControl::used_capacity);
            blocked_window = self.budget.member_windows.try_take(unread_bytes);

            let blocks_others = blocked_window.is_none() || self.budget.is_scarce();
            let is_overdue = periods >= STALL_PERIODS_MAX;
            if blocks_others && (sent < READING_BYTES_MIN || is_overdue) {
                return;
            }
            if is_overdue && (self.responses.is_scarce() || self.events.is_scarce()) {
                return;
            }
        }
    }
}

/// Returns the status of a request for which there is no memory.
pub(super) fn exhausted() -> Status {
    let text = "the proxy has no more memory for this client: use fewer calls and watchers at once, or smaller \
                requests, or raise the proxy's --memory-budget";
    Status::new(Code::ResourceExhausted, text)
}

/// The estimated memory of an open call, without its headers. It includes a message of [`SMALL_MESSAGE_BYTES`].
pub(super) const CALL_BYTES: usize = 2 << 10;

/// The size up to which a message needs no share of its own, so that cancellations and the like always pass.
pub(super) const SMALL_MESSAGE_BYTES: usize = 1 << 10;

/// The bytes that a reading client accepts in `PROXY_STALL_TIMEOUT`. Replies to pings and renewals are fewer.
const READING_BYTES_MIN: usize = 64 << 10;

/// The time of a stalled stream whose client reads other streams, as a multiple of `PROXY_STALL_TIMEOUT`.
const STALL_PERIODS_MAX: u64 = 12;
