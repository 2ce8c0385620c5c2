//! The memory budget (`--memory-budget`). Each use has its own part, so none can wait for memory that it holds itself:
//!
//! | use | sixteenths |
//! |---|---|
//! | large requests in progress | 1 |
//! | the backlog of received messages, and writes that wait for their turn | 3 and 2 |
//! | watchers, large responses, and wide windows | 9: at most 8, 8 and 4 |
//! | events that clients have not read | 1 |
//!
//! `budget/requests.rs` has the rules for all messages from clients.
//!
//! A large response waits for a share of the budget, and keeps the share until its last byte is sent. The share covers
//! the whole response, or, for a response that is read and sent in parts, only the parts that are in memory at the same
//! time.
//!
//! A client that never reads its response would keep its share, and block all other clients. So
//! while a response waits for its share, the budget closes connections that have a share and read
//! nothing.

mod backlog;
mod growth;
mod requests;

pub(crate) use growth::growth;
pub(crate) use requests::{RequestMemory, hold_during};

use crate::blocking::block_in_place;
use crate::body::{Body, BoxError, Response};
use crate::call::connection::Connection;
use crate::overload::account::Account;
use crate::overload::effects::{Action, Effects, MEMORY_BUDGET};
use crate::overload::pool::{Pool, Ticket};
use crate::overload::watch_memory::WatchMemory;
use backlog::Backlog;
use bytes::Bytes;
use grpc::{Code, Status};
use hyper::body::Frame;

use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

// A *part* of a range response is a group of records that are read from the store and encoded together. A *piece* is a
// slice of an HTTP body that is already encoded (`BudgetedBody`).
/// Time for which a response waits for memory before the call is rejected.
const BUDGET_TIMEOUT: Duration = Duration::from_secs(60);

limits::limit! {
    /// Size in bytes from which the response to a transaction or a deletion is read while it is sent.
    pub(crate) const DEFERRED_RESPONSE_BYTES: u64 = 1 << 20, random_min 1;

    /// Size in bytes up to which a response needs no share of the budget. Most responses are smaller, and should not
    /// wait.
    pub(crate) const SMALL_RESPONSE_BYTES: u64 = 64 << 10, random_min 1;

    /// Time for which a client may read nothing before its connection is closed, if other responses wait for the
    /// memory.
    pub(crate) const STALLED_CLIENT_TIMEOUT: Duration = Duration::from_secs(5), random_min Duration::from_secs(2);


    /// The budget lists the connections that have a share. When the list reaches this length, the connections that have
    /// released their shares are removed from it.
    const BUDGET_HOLDERS_MAX: usize = 256, random_min 1;

    /// Bytes of a large response body that are passed to the transport at once. The server notices that a client reads
    /// only when the transport requests the next piece. So with larger pieces, a slow client would look like one that
    /// reads nothing.
    const RESPONSE_PIECE_BYTES: usize = 256 << 10, random_min 1 << 10;

    /// Maximum size in bytes of a part of a large range response, unless the part is a single larger record. A part of
    /// this size stays in the processor's cache until it is sent. Parts of 64 KiB need more system calls, and a sixth
    /// more of the server's time.
    pub(crate) const RANGE_PART_BYTES: usize = 256 << 10, random_min 1;
}

/// Bytes of a request that a client may send before it has a share of the budget.
pub(crate) const REQUEST_WINDOW_BYTES: u32 = 128 << 10;

/// Size in bytes up to which a request needs no share.
pub(crate) const SMALL_REQUEST_BYTES: usize = REQUEST_WINDOW_BYTES as usize;

/// Size in bytes up to which a message is a part of the memory that each call has. Renewals, cancellations of watchers and
/// health checks are smaller, so the budget never delays or rejects them.
pub(crate) const UNCOUNTED_BYTES: usize = 1 << 10;

/// The range of a wide window, in which a connection may send large requests before they have their shares.
const WIDE_WINDOW_BYTES_MIN: u32 = 4 << 20;
const WIDE_WINDOW_BYTES_MAX: u32 = 32 << 20;

/// The unit in which responses reserve memory.
const UNIT_BYTES: u64 = 1 << 10;

/// While a response is encoded, it is in memory twice: as the records from the store, and as the encoded message.
const COPIES: u64 = 2;

/// Parts of a response that are in memory at once: the current one, and the previous one while the
/// transport still sends it.
const PARTS: u64 = 2;

/// The memory that a response needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryNeed {
    /// A response of this length in bytes, which is encoded as a whole before it is sent.
    Whole(u64),
    /// A response that is read and sent in parts.
    Parts {
        /// Bytes of the response.
        bytes: u64,
        /// Bytes of the list with the locations of the records, which stays in memory while the parts are read.
        index_bytes: u64,
    },
}

impl MemoryNeed {
    /// Returns the number of bytes to reserve.
    pub(crate) fn bytes(self) -> u64 {
        match self {
            Self::Whole(bytes) => bytes.saturating_mul(COPIES),
            Self::Parts { bytes, index_bytes } => {
                index_bytes.saturating_add(bytes.min(PARTS * RANGE_PART_BYTES.get() as u64))
            }
        }
    }
}

/// The memory budget. Clones share it.
#[derive(Debug, Clone)]
pub struct Budget {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    sixteenth: u64,
    /// Counts in [`UNIT_BYTES`].
    responses: Pool,
    requests: Pool,
    backlog: Mutex<Backlog>,
    /// Counts in [`UNIT_BYTES`].
    wide_windows: Arc<Semaphore>,
    watches: Arc<WatchMemory>,
    effects: Arc<Effects>,
    /// The connections that have a share of the budget. A connection that has released its shares stays in the list
    /// until the next call of `retain_holders`.
    holders: Mutex<Vec<Weak<Connection>>>,
}

impl Connection {
    /// Records that the client has read bytes of a response.
    pub(crate) fn record_progress(&self) {
        if self.budget.large_responses.load(Ordering::Relaxed) > 0 {
            self.budget
                .last_progress
                .store(millis(self.budget.opened_at.elapsed()), Ordering::Relaxed);
        }
    }

    /// Returns true if a large response is ready to be sent, and the client has read nothing for
    /// `STALLED_CLIENT_TIMEOUT`.
    fn is_stalled(&self) -> bool {
        let large_responses = self.budget.large_responses.load(Ordering::Relaxed);
        large_responses > self.budget.in_preparation.load(Ordering::Relaxed)
            && self.time_without_progress() >= STALLED_CLIENT_TIMEOUT.get()
    }

    /// Returns the time for which the client has read nothing.
    fn time_without_progress(&self) -> Duration {
        let last_progress =
            Duration::from_millis(self.budget.last_progress.load(Ordering::Relaxed));
        self.budget.opened_at.elapsed().saturating_sub(last_progress)
    }

    /// Waits until the connection must be closed, because its client reads nothing while other responses wait for
    /// memory.
    pub async fn must_close(&self) {
        self.budget.must_close.notified().await;
    }
}

/// A share of the budget for one response.
#[derive(Debug, Clone)]
pub struct MemoryShare(Arc<ShareState>);

impl MemoryShare {
    /// Records that the response is ready to be sent. From this time on, its client must read it.
    pub(crate) fn mark_prepared(&self) {
        self.0.mark_prepared();
    }

    /// Releases half of the share after the records were encoded, because only the encoded message remains in memory
    /// (see [`COPIES`]). Also marks the response as ready to be sent.
    pub(crate) fn release_records(&self) {
        self.0.release_records();
    }

    /// Returns the size of the response, estimated from the share. Only valid for `MemoryNeed::Whole`, and before
    /// `release_records`.
    pub(crate) fn response_bytes(&self) -> u64 {
        self.0.permit.lock().cost() * UNIT_BYTES / COPIES
    }

    /// Wraps `bytes` in a `Bytes` that keeps the share until it is dropped. A transport drops the bytes after it has
    /// sent them.
    pub(crate) fn attach_to(self, bytes: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(BudgetedBytes { bytes, _share: self })
    }
}

/// Bytes with their share of the budget.
struct BudgetedBytes<T> {
    bytes: T,
    _share: MemoryShare,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for BudgetedBytes<T> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref()
    }
}

#[derive(Debug)]
struct ShareState {
    permit: Mutex<Ticket>,
    is_prepared: AtomicBool,
    connection: Arc<Connection>,
}

impl Drop for ShareState {
    fn drop(&mut self) {
        // A response that is dropped during its preparation must no longer count in `in_preparation`.
        self.mark_prepared();
        self.connection.budget.large_responses.fetch_sub(1, Ordering::Relaxed);
    }
}

impl ShareState {
    fn mark_prepared(&self) {
        if !self.is_prepared.swap(true, Ordering::Relaxed) {
            // Restart `STALLED_CLIENT_TIMEOUT`, because the client could not read this response before.
            self.connection.record_progress();
            self.connection.budget.in_preparation.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// See [`MemoryShare::release_records`].
    fn release_records(&self) {
        self.mark_prepared();
        let mut permit = self.permit.lock();
        let remaining = permit.cost() / COPIES;
        permit.shrink_to(remaining);
    }
}

impl Budget {
    /// Divides `bytes` among the uses. Watchers get at least `watch_bytes_min`.
    pub(crate) fn new(bytes: u64, watch_bytes_min: u64, effects: Arc<Effects>) -> Self {
        let sixteenth = bytes / 16;
        let shared = Shared {
            sixteenth,
            responses: Pool::new(8 * sixteenth / UNIT_BYTES, u64::MAX),
            // The backlog limits the requests that wait.
            requests: Pool::new(sixteenth, u64::MAX),
            backlog: Mutex::new(Backlog::new(3 * sixteenth)),
            wide_windows: Arc::new(Semaphore::new(
                usize::try_from(4 * sixteenth / UNIT_BYTES).unwrap_or_default(),
            )),
            watches: WatchMemory::new(watch_bytes_min.max(8 * sixteenth), sixteenth),
            effects,
            holders: Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    #[cfg(test)]
    pub(crate) fn for_responses(bytes: u64) -> Self {
        Self::new(2 * bytes, 0, Arc::default())
    }

    pub(crate) fn waiting_writes_bytes(&self) -> u64 {
        2 * self.shared.sixteenth
    }

    pub(crate) fn watches(&self) -> &Arc<WatchMemory> {
        &self.shared.watches
    }

    pub(crate) fn wide_window_bytes(&self) -> u32 {
        u32::try_from(self.shared.sixteenth / 4)
            .unwrap_or(u32::MAX)
            .clamp(WIDE_WINDOW_BYTES_MIN, WIDE_WINDOW_BYTES_MAX)
    }

    pub(crate) fn reserve_wide_window(&self) -> Option<OwnedSemaphorePermit> {
        let units = u32::try_from(u64::from(self.wide_window_bytes()) / UNIT_BYTES).ok()?;
        Arc::clone(&self.shared.wide_windows).try_acquire_many_owned(units).ok()
    }

    fn record(&self, account: &Arc<Account>, action: Action) {
        self.shared.effects.record(MEMORY_BUDGET, account.sender(""), action);
    }

    /// Waits for a share of the budget for a response on `connection`. A response that exceeds the
    /// budget gets the whole budget.
    ///
    /// # Errors
    /// Returns `ResourceExhausted` if the memory is not available within `BUDGET_TIMEOUT`.
    pub async fn reserve(
        &self,
        connection: &Arc<Connection>,
        need: MemoryNeed,
    ) -> Result<MemoryShare, Status> {
        let Shared { sixteenth, responses, watches, wide_windows, .. } = &*self.shared;
        let bytes = (5 * sixteenth + wide_windows.available_permits() as u64 * UNIT_BYTES)
            .saturating_sub(watches.watcher_bytes())
            .clamp(*sixteenth, 8 * sixteenth);
        let capacity = (bytes / UNIT_BYTES).max(1);
        responses.set_capacity(capacity);
        let cost = (need.bytes() / UNIT_BYTES).clamp(1, capacity);
        let mut permit =
            responses.request(connection.account.demand(cost, 0)).ok_or_else(exhausted)?;
        if !permit.is_granted() {
            self.record(&connection.account, Action::Delayed);
        }
        let deadline = Instant::now() + BUDGET_TIMEOUT;
        loop {
            let next_check = (Instant::now() + STALLED_CLIENT_TIMEOUT.get()).min(deadline);
            match tokio::time::timeout_at(next_check, permit.granted()).await {
                Ok(()) => break,
                Err(_) if Instant::now() >= deadline => return Err(exhausted()),
                Err(_) => self.close_stalled_connections(),
            }
        }
        connection.budget.in_preparation.fetch_add(1, Ordering::Relaxed);
        connection.budget.large_responses.fetch_add(1, Ordering::Relaxed);
        self.add_holder(connection);
        let state = ShareState {
            permit: Mutex::new(permit),
            is_prepared: AtomicBool::new(false),
            connection: Arc::clone(connection),
        };
        Ok(MemoryShare(Arc::new(state)))
    }

    /// Returns the number of free bytes.
    #[cfg(test)]
    pub(crate) fn free(&self) -> u64 {
        self.shared.responses.free() * UNIT_BYTES
    }

    /// Adds a connection to the list, unless the list contains it.
    fn add_holder(&self, connection: &Arc<Connection>) {
        let mut holders = self.shared.holders.lock();
        if connection.budget.is_listed.swap(true, Ordering::Relaxed) {
            return;
        }
        if holders.len() >= BUDGET_HOLDERS_MAX.get() {
            retain_holders(&mut holders, |connection| {
                connection.budget.large_responses.load(Ordering::Relaxed) > 0
            });
        }
        holders.push(Arc::downgrade(connection));
    }

    fn close_stalled_connections(&self) {
        let mut holders = self.shared.holders.lock();
        retain_holders(&mut holders, |connection| {
            let is_stalled = connection.is_stalled();
            if is_stalled {
                connection.budget.must_close.notify_one();
            }
            !is_stalled && connection.budget.large_responses.load(Ordering::Relaxed) > 0
        });
    }
}

/// Removes connections from [`Shared::holders`], unless `is_kept` returns true for them.
///
/// The caller has locked the list. So a connection that gets a share during this call is either
/// kept, or added again when the lock is released.
fn retain_holders(holders: &mut Vec<Weak<Connection>>, is_kept: impl Fn(&Connection) -> bool) {
    holders.retain(|holder| {
        let Some(connection) = holder.upgrade() else { return false };
        let is_listed = is_kept(&connection);
        connection.budget.is_listed.store(is_listed, Ordering::Relaxed);
        is_listed
    });
}

fn exhausted() -> Status {
    Status::new(Code::ResourceExhausted, "etcdserver: too many requests")
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Keeps the share of the budget until the body of the response is sent.
pub(crate) fn keep_share_until_sent(response: Response, share: Option<MemoryShare>) -> Response {
    match share {
        None => response,
        Some(share) => {
            let unsent = Bytes::new();
            response.map(|body| Body::new(BudgetedBody { body, unsent, share }))
        }
    }
}

/// A body that is sent in pieces of limited size, and keeps its share of the budget.
struct BudgetedBody {
    body: Body,
    /// The bytes of the current data frame that were not passed to the transport yet.
    unsent: Bytes,
    share: MemoryShare,
}

impl hyper::body::Body for BudgetedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        self.share.0.connection.record_progress();
        if self.unsent.is_empty() {
            // Polling the inner body can take long, because it encodes and compresses a large message.
            let polled = block_in_place(|| Pin::new(&mut self.body).poll_frame(context));
            let frame = match std::task::ready!(polled) {
                Some(Ok(frame)) => frame,
                end => return Poll::Ready(end),
            };
            match frame.into_data() {
                Ok(data) => {
                    self.share.release_records();
                    // Attach the share to the data, because the transport can still buffer the last pieces after it has
                    // dropped the body.
                    self.unsent = self.share.clone().attach_to(data);
                }
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        let len = self.unsent.len().min(RESPONSE_PIECE_BYTES.get());
        Poll::Ready(Some(Ok(Frame::data(self.unsent.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests;
