//! Passes responses from any thread to a connection's task.
//!
//! A [`Responder`] adds a response to the connection's [`Outbox`], and wakes the task. The task
//! encodes and writes all entries together. While the task runs, it needs no wake-up, because it
//! checks the outbox again before it sleeps.
//!
//! - The lock of the outbox is held only to add an entry or to take the list, never to encode.
//! - Other threads read the state of a stream from its [`CallState`] without a lock: whether it is
//!   closed, and how many bytes are queued.
//! - If the last [`Responder`] of a call is dropped without a status, the connection ends the call
//!   with an error: the status `Unavailable`, or a reset of the stream. So no client waits forever.
//!
//! Both kinds of calls use the outbox: the gRPC calls that the connection's `Handler` processes, and all other
//! requests. *The service* handles the latter: it is the connection's `Service`, which receives an `http::Request` and
//! returns an `http::Response` (`driver/service.rs`).

use crate::body::Window;
use crate::error::Reason;
use crate::response_message::{Parts, ResponseMessage};
use crate::streams::{Key, PendingParts};
use crate::sync::{AtomicBool, AtomicU32, AtomicUsize, Mutex, MutexGuard};
use bytes::Bytes;
use grpc::{PREFIX_LEN, Status};
use http::HeaderMap;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::task::Waker;

/// A handle to respond to one call. It is cheap to clone and can be used on any thread.
///
/// Responses after the end of the call are dropped; see [`Responder::is_closed`].
pub struct Responder<M: ResponseMessage> {
    state: Arc<CallState<M>>,
    /// This handle has ended the call with a status, or `mark_status_handled` was called.
    status_handled: bool,
}

impl<M> AsRef<AtomicBool> for CallState<M> {
    fn as_ref(&self) -> &AtomicBool {
        &self.closed
    }
}

impl<M: ResponseMessage> Responder<M> {
    pub(crate) fn new(state: Arc<CallState<M>>) -> Self {
        state.handles.fetch_add(1, Ordering::Relaxed);
        Self { state, status_handled: false }
    }

    /// Sends a message.
    pub fn send(&self, message: M) {
        let len = message.encoded_len();
        self.state.add_queued(PREFIX_LEN + len);
        self.state.add_entry(OutboxEntry::Message { message, len });
    }

    /// Sends a message and ends the call with success.
    pub fn send_last(mut self, message: M) {
        self.status_handled = true;
        let len = message.encoded_len();
        self.state.add_queued(PREFIX_LEN + len);
        self.state.add_entry(OutboxEntry::LastMessage { message, len });
    }

    /// Sends a message of `len` bytes, which is produced in parts, and ends the call with success.
    pub fn send_in_parts(mut self, parts: impl Parts, len: usize) {
        self.status_handled = true;
        self.state.add_entry(OutboxEntry::Parts(PendingParts::new(Box::new(parts), len)));
    }

    /// Ends the call with a status.
    pub fn finish(mut self, status: Status) {
        self.status_handled = true;
        self.state.add_entry(OutboxEntry::Finish(status));
    }

    /// Returns true if the call has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.state.closed.load(Ordering::Acquire)
    }

    /// Returns the flag behind [`Responder::is_closed`]. Unlike a responder, it does not keep the call open.
    #[must_use]
    pub fn closed_flag(&self) -> Arc<dyn AsRef<AtomicBool> + Send + Sync> {
        Arc::clone(&self.state) as _
    }

    /// Returns the number of bytes of this call's responses that wait in memory to be sent. The number grows if the
    /// client does not read.
    #[must_use]
    pub fn queued_bytes(&self) -> usize {
        self.state.queued.load(Ordering::Relaxed)
    }

    /// Wakes `waker` when at most `limit` bytes are queued, or when the call has ended. Returns true if the caller must
    /// wait for that. If one of the two conditions already holds, returns false and does not store the waker. The waker
    /// replaces one that this method has stored earlier for the same call.
    pub fn wake_when_drained(&self, limit: usize, waker: &Waker) -> bool {
        self.state.store_waker(Some(limit), waker)
    }

    /// Wakes `waker` when the call has ended. Returns true if the caller must wait for that, and false if the call has
    /// already ended.
    pub fn wake_when_closed(&self, waker: &Waker) -> bool {
        self.state.store_waker(None, waker)
    }

    /// Stops reopening the flow-control window of the request until the returned guard is dropped. The
    /// client can use up the current window, and must then wait.
    #[must_use]
    pub fn pause(&self) -> PauseGuard<M> {
        self.state.pauses.fetch_add(1, Ordering::Relaxed);
        PauseGuard(Arc::clone(&self.state))
    }

    pub(crate) fn state(&self) -> &Arc<CallState<M>> {
        &self.state
    }

    /// Records that the call needs no status from any of its handles: the connection rejects the call or passes it to
    /// the service, or the service has sent its response. Dropping the last handle then does not end the call with an
    /// error.
    pub(crate) fn mark_status_handled(&mut self) {
        self.status_handled = true;
    }
}

impl<M: ResponseMessage> Clone for Responder<M> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.state))
    }
}

impl<M: ResponseMessage> Drop for Responder<M> {
    fn drop(&mut self) {
        if self.status_handled {
            self.state.status_handled.store(true, Ordering::Relaxed);
        }
        let last = self.state.handles.fetch_sub(1, Ordering::AcqRel) == 1;
        if last && !self.state.status_handled.load(Ordering::Relaxed) {
            self.state.add_entry(OutboxEntry::Dropped);
        }
    }
}

impl<M: ResponseMessage> fmt::Debug for Responder<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Responder").field(&self.state.key).finish()
    }
}

/// A guard that prevents the flow-control window of a request from being reopened until the guard is dropped.
pub struct PauseGuard<M: ResponseMessage>(Arc<CallState<M>>);

impl<M: ResponseMessage> Drop for PauseGuard<M> {
    fn drop(&mut self) {
        if self.0.pauses.fetch_sub(1, Ordering::Relaxed) == 1 {
            // The entry wakes the connection's task, which reopens the window.
            self.0.add_entry(OutboxEntry::Consumed(0));
        }
    }
}

impl<M: ResponseMessage> fmt::Debug for PauseGuard<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PauseGuard").field(&self.0.key).finish()
    }
}

/// The state of a stream that the connection's task shares with the stream's [`Responder`]s.
pub(crate) struct CallState<M> {
    outbox: Arc<Outbox<M>>,
    key: Key,
    /// The number of `Responder`s.
    handles: AtomicU32,
    /// A `Responder` with `status_handled` was dropped, so dropping the last one adds no `OutboxEntry::Dropped`.
    status_handled: AtomicBool,
    /// The call has ended, so new entries are dropped.
    closed: AtomicBool,
    /// Bytes of responses that were added to the outbox and are not in the connection's output yet.
    queued: AtomicUsize,
    /// The number of [`PauseGuard`]s. While one exists, the receive window of the stream is not reopened.
    pauses: AtomicU32,
    /// `waiters` may contain a waker. While this is false, `remove_queued` and `close` do not take the lock.
    has_waker: AtomicBool,
    waiters: Mutex<Waiters>,
}

#[derive(Default)]
struct Waiters {
    /// The waker of `wake_when_drained`, and the number of queued bytes at or below which it is woken.
    drained: Option<(usize, Waker)>,
    /// The waker of `wake_when_closed`.
    closed: Option<Waker>,
}

impl<M> CallState<M> {
    pub(crate) fn new(outbox: Arc<Outbox<M>>, key: Key) -> Self {
        Self {
            outbox,
            key,
            handles: AtomicU32::new(0),
            status_handled: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            queued: AtomicUsize::new(0),
            pauses: AtomicU32::new(0),
            has_waker: AtomicBool::new(false),
            waiters: Mutex::default(),
        }
    }

    /// Resets the state so that another stream can reuse it. No [`Responder`] or [`PauseGuard`] of the old stream may
    /// exist.
    pub(crate) fn reset(&mut self, key: Key) {
        self.key = key;
        *self.status_handled.get_mut() = false;
        *self.closed.get_mut() = false;
        *self.queued.get_mut() = 0;
        *self.has_waker.get_mut() = false;
        *self.waiters.get_mut().unwrap_or_else(PoisonError::into_inner) = Waiters::default();
    }

    /// Adds an entry to the outbox, unless the call has ended. After the end of the call, the connection's task may
    /// have stopped, and would then never remove the entry.
    pub(crate) fn add_entry(&self, entry: OutboxEntry<M>) {
        if !self.closed.load(Ordering::Acquire) {
            self.outbox.push(self.key, entry);
        }
    }

    /// Returns the number of queued bytes.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued.load(Ordering::Relaxed)
    }

    /// Returns true if the receive window of the stream must not be reopened: the client does not read its responses,
    /// or a [`PauseGuard`] exists.
    pub(crate) fn is_paused(&self) -> bool {
        self.queued_bytes() > UNREAD_RESPONSE_BYTES_MAX.get()
            || self.pauses.load(Ordering::Relaxed) > 0
    }

    /// Records that `bytes` bytes were queued.
    pub(crate) fn add_queued(&self, bytes: usize) {
        self.queued.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records that `bytes` queued bytes were sent or dropped.
    pub(crate) fn remove_queued(&self, bytes: usize) {
        let remaining = self.queued.fetch_sub(bytes, Ordering::SeqCst) - bytes;
        if self.has_waker.load(Ordering::SeqCst) {
            let mut waiters = self.lock_waiters();
            let drained = waiters.drained.take_if(|(limit, _)| remaining <= *limit);
            drop(waiters);
            if let Some((_, waker)) = drained {
                waker.wake();
            }
        }
    }

    /// Records that the call has ended.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
        if self.has_waker.load(Ordering::SeqCst) {
            let waiters = std::mem::take(&mut *self.lock_waiters());
            let wakers = [waiters.drained.map(|(_, waker)| waker), waiters.closed];
            wakers.into_iter().flatten().for_each(Waker::wake);
        }
    }

    /// Stores a waker that is woken when the call ends or, with a `limit`, as soon as at most that many bytes are
    /// queued. Returns false, and keeps no waker, if this condition is already true.
    fn store_waker(&self, limit: Option<usize>, waker: &Waker) -> bool {
        let mut waiters = self.lock_waiters();
        match limit {
            Some(limit) => waiters.drained = Some((limit, waker.clone())),
            None => waiters.closed = Some(waker.clone()),
        }
        // No wake-up can be lost: this thread sets `has_waker` and then loads `queued` and `closed`, while
        // `remove_queued` and `close` change those fields and then load `has_waker`. With `SeqCst`, at least one of
        // the two threads sees the other's change.
        self.has_waker.store(true, Ordering::SeqCst);
        let drained = limit.is_some_and(|limit| self.queued.load(Ordering::SeqCst) <= limit);
        let reached = drained || self.closed.load(Ordering::SeqCst);
        if reached {
            match limit {
                Some(_) => waiters.drained = None,
                None => waiters.closed = None,
            }
        }
        !reached
    }

    fn lock_waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M: Send> Window for CallState<M> {
    fn reopen(&self, bytes: usize) {
        if bytes > 0 {
            self.add_entry(OutboxEntry::Consumed(bytes));
        }
    }

    fn leave_connection_window(&self) {
        self.add_entry(OutboxEntry::LeaveConnectionWindow);
    }
}

/// An entry of the outbox.
pub(crate) enum OutboxEntry<M> {
    /// A message of `len` bytes, which [`CallState::queued_bytes`] includes.
    Message { message: M, len: usize },
    /// The last message, followed by a successful end of the call.
    LastMessage { message: M, len: usize },
    /// A message in parts, followed by a successful end of the call.
    Parts(PendingParts),
    /// The end of a call.
    Finish(Status),
    /// The last [`Responder`] of the call was dropped without a status.
    Dropped,
    /// The encoded header block of a response from the service. `end` is true if no body follows.
    Headers { block: Bytes, end: bool },
    /// A part of the body of a response from the service. [`CallState::queued_bytes`] includes it.
    Data(Bytes),
    /// The end of the body of a response from the service, with its trailers.
    End(Option<HeaderMap>),
    /// The service failed to produce the body of its response.
    Reset(Reason),
    /// The service has consumed this number of bytes from the body of a request, so the receive window can be reopened
    /// by that much. A [`PauseGuard`] sends 0, only to wake the connection's task.
    Consumed(usize),
    /// See [`crate::Body::leave_connection_window`].
    LeaveConnectionWindow,
}

/// The responses of all calls of a connection that its task has not handled yet.
pub(crate) struct Outbox<M> {
    inner: Mutex<Inner<M>>,
}

struct Inner<M> {
    entries: Vec<(Key, OutboxEntry<M>)>,
    /// The connection's task is running or was already woken, so a new entry needs no wake-up.
    awake: bool,
    waker: Waker,
}

impl<M> Outbox<M> {
    pub(crate) fn new() -> Self {
        let inner = Inner { entries: Vec::new(), awake: true, waker: Waker::noop().clone() };
        Self { inner: Mutex::new(inner) }
    }

    fn push(&self, key: Key, entry: OutboxEntry<M>) {
        let mut inner = self.lock();
        inner.entries.push((key, entry));
        if inner.awake {
            return;
        }
        inner.awake = true;
        let waker = inner.waker.clone();
        drop(inner);
        waker.wake();
    }

    /// Records that the task runs, and stores its waker for the next time that it sleeps.
    pub(crate) fn task_started(&self, waker: &Waker) {
        let mut inner = self.lock();
        inner.awake = true;
        if !inner.waker.will_wake(waker) {
            inner.waker = waker.clone();
        }
    }

    /// Moves all entries to `entries`, which must be empty.
    pub(crate) fn take_entries(&self, entries: &mut Vec<(Key, OutboxEntry<M>)>) {
        debug_assert!(entries.is_empty(), "the caller has handled the previous entries");
        std::mem::swap(&mut self.lock().entries, entries);
    }

    /// Records that the task will sleep. Returns false if there are entries, which the task must
    /// handle first.
    pub(crate) fn try_sleep(&self) -> bool {
        let mut inner = self.lock();
        inner.awake = !inner.entries.is_empty();
        !inner.awake
    }

    fn lock(&self) -> MutexGuard<'_, Inner<M>> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

limits::limit! {
    /// Maximum number of bytes of responses to one call that wait for the client. Above this, the receive window of the
    /// call stays closed, so that a client that does not read its responses cannot send more requests.
    pub(crate) const UNREAD_RESPONSE_BYTES_MAX: usize = 256 << 10, random_min 1;
}

#[cfg(test)]
mod interleavings;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_of_handles_contains_the_stream_key() {
        let state = CallState::<Bytes>::new(Arc::new(Outbox::new()), Key { slot: 2, id: 7 });
        let responder = Responder::new(Arc::new(state));
        let names = (format!("{responder:?}"), format!("{:?}", responder.pause()));
        let key = "(Key { slot: 2, id: 7 })";
        assert_eq!(names, (format!("Responder{key}"), format!("PauseGuard{key}")));
    }
}
