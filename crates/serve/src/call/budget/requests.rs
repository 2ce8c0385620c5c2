//! [`RequestMemory`]: the use of the budget by the messages of one call, in any protocol.
//!
//! | message | counts in | if memory is short |
//! |---|---|---|
//! | up to `UNCOUNTED_BYTES` | nothing | |
//! | the only one of its call, above `SMALL_REQUEST_BYTES` or decompressed to that | a *share* of the part for large requests | It waits, and its received bytes count in the backlog. |
//! | any other, while it is unfinished or waits in a queue | the [backlog](super::backlog) | The heaviest clients are rejected. |
//! | the growth of its lists by decoding (`growth.rs`) | the backlog | the same |
//!
//! Invariants:
//! - A call that waits for a share has none, so the wait cannot deadlock.
//! - A stream of requests never waits, because a renewal or a cancellation can follow a large message.
//! - A waiting request does not occupy the window of its connection.
//! - While others wait, a share lasts for `STALLED_CLIENT_TIMEOUT` to receive its request, and as long to execute it.

use super::backlog::Client;
use super::growth::growth;
use super::{Budget, SMALL_REQUEST_BYTES, STALLED_CLIENT_TIMEOUT, UNCOUNTED_BYTES, exhausted};
use crate::body::{Body, BoxError};
use crate::call::connection::Connection;
use crate::methods::Method;
use crate::overload::account::Account;
use crate::overload::effects::Action;
use crate::overload::pool::Ticket;
use bytes::Bytes;
use grpc::{Code, Status};
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use std::pin::Pin;
use std::sync::Arc;
use tokio::time::Instant;

/// The memory for the messages of one call, until it is dropped.
#[derive(Debug)]
pub(crate) struct RequestMemory {
    budget: Budget,
    account: Arc<Account>,
    /// The bytes in the backlog, with the client for which they count.
    counted: Option<(Client, u64)>,
    share: Option<Ticket>,
    /// The time of the next check whether other requests wait for the share. `None` unless the share was granted.
    check_at: Option<Instant>,
}

/// The result of a read from a body; `None` at its end.
type NextFrame = Option<Result<Frame<Bytes>, BoxError>>;

impl Budget {
    /// Returns the memory for the messages of a new call, which is empty at first.
    pub(crate) fn for_request(&self, connection: &Connection) -> RequestMemory {
        RequestMemory {
            budget: self.clone(),
            account: Arc::clone(&connection.account),
            counted: None,
            share: None,
            check_at: None,
        }
    }

    /// Takes the whole part for large requests, which must be free.
    #[cfg(test)]
    pub(crate) fn take_all_shares(&self) -> Ticket {
        let ticket = self.shared.requests.request(Account::default().demand(1 << 40, 0));
        ticket.filter(Ticket::is_granted).expect("no request has a share")
    }

    #[cfg(test)]
    pub(crate) fn backlog_bytes(&self) -> u64 {
        self.shared.backlog.lock().bytes()
    }
}

impl RequestMemory {
    /// Sets the bytes that the call has in the backlog. Never waits, and never fails for fewer bytes than before.
    pub(crate) fn count(&mut self, bytes: usize) -> Result<(), Status> {
        if bytes <= UNCOUNTED_BYTES {
            self.leave_backlog();
            return Ok(());
        }
        self.check_fits(bytes)?;

        let (client, counted) = self.counted.unwrap_or_else(|| (Client::of(&self.account), 0));
        let resized = self.budget.shared.backlog.lock().resize(client, counted, bytes as u64);
        let Some(counted) = resized else {
            self.budget.record(&self.account, Action::Rejected);
            return Err(exhausted());
        };
        self.counted = Some((client, counted));
        Ok(())
    }

    /// Counts the only request of a call when it is complete, and before it is decoded.
    pub(crate) async fn received(&mut self, method: Method, message: &[u8]) -> Result<(), Status> {
        self.reserve(message.len(), message.len()).await?;
        self.count(growth(method, message))
    }

    /// Reads from the body of a call with one request, when there is memory for its `len` bytes. A share that the
    /// call already has is kept if it is large enough.
    ///
    /// # Errors
    /// There is no memory, or the client is too slow while other requests wait.
    pub(crate) async fn next_frame(
        &mut self,
        body: &mut Body,
        len: usize,
    ) -> Result<NextFrame, Status> {
        if len <= SMALL_REQUEST_BYTES {
            self.count(len)?;
        } else if !self.has_share_of(len) {
            self.request_share(len, SMALL_REQUEST_BYTES)?;
            if self.must_wait() {
                body.leave_connection_window();
            }
            self.granted().await;
        }

        tokio::select! {
            biased;
            frame = body.frame() => Ok(frame),
            () = self.overdue() => Err(exhausted()),
        }
    }

    /// Waits until the call may use `bytes`, and releases all else. Its `received_bytes` count in the backlog during the wait.
    pub(crate) async fn reserve(
        &mut self,
        bytes: usize,
        received_bytes: usize,
    ) -> Result<(), Status> {
        if bytes <= SMALL_REQUEST_BYTES {
            self.release_share();
            self.leave_backlog();
            return Ok(());
        }

        self.request_share(bytes, received_bytes)?;
        self.granted().await;
        Ok(())
    }

    /// Starts [`Self::reserve`] for a large request. The caller must then wait for [`Self::granted`].
    pub(crate) fn request_share(
        &mut self,
        bytes: usize,
        received_bytes: usize,
    ) -> Result<(), Status> {
        self.check_fits(bytes)?;
        if !self.has_share_of(bytes) {
            self.release_share();
            let demand = self.account.demand(bytes as u64, 0);
            let share = self.budget.shared.requests.request(demand).ok_or_else(exhausted)?;
            if !share.is_granted() {
                self.count(received_bytes)?;
                self.budget.record(&self.account, Action::Delayed);
            }
            self.share = Some(share);
        } else if let Some(share) = &mut self.share {
            share.shrink_to(bytes as u64);
        }
        Ok(())
    }

    /// Returns true if the requested share is not granted yet.
    pub(crate) fn must_wait(&self) -> bool {
        self.share.as_ref().is_some_and(|share| !share.is_granted())
    }

    /// Waits for the requested share, and starts the time for which it lasts.
    pub(crate) async fn granted(&mut self) {
        if let Some(share) = &mut self.share {
            share.granted().await;
            self.leave_backlog();
            self.restart_timer();
        }
    }

    /// Waits until the call has had its share for too long, while other requests wait. Cancel safe.
    pub(crate) async fn overdue(&mut self) {
        while let Some(check_at) = self.check_at {
            tokio::time::sleep_until(check_at).await;
            if self.budget.shared.requests.has_waiters() {
                return;
            }
            self.restart_timer();
        }
        std::future::pending::<()>().await;
    }

    /// Limits an upper estimate to the budget, because a request must not be rejected for memory that it may not need.
    pub(crate) fn at_most_budget(&self, bytes: usize) -> usize {
        bytes.min(usize::try_from(16 * self.budget.shared.sixteenth).unwrap_or(usize::MAX))
    }

    fn check_fits(&self, bytes: usize) -> Result<(), Status> {
        if self.at_most_budget(bytes) == bytes {
            return Ok(());
        }

        self.budget.record(&self.account, Action::Rejected);
        let mebibytes = bytes.div_ceil(1 << 20);
        let text = format!(
            "the request needs {mebibytes} MiB of memory, more than --memory-budget: split it, or raise the budget"
        );
        Err(Status::new(Code::ResourceExhausted, text))
    }

    fn has_share_of(&self, bytes: usize) -> bool {
        self.share.as_ref().is_some_and(|share| share.is_granted() && share.cost() >= bytes as u64)
    }

    fn restart_timer(&mut self) {
        self.check_at = Some(Instant::now() + STALLED_CLIENT_TIMEOUT.get());
    }

    fn release_share(&mut self) {
        self.share = None;
        self.check_at = None;
    }

    fn leave_backlog(&mut self) {
        if let Some((client, counted)) = self.counted.take() {
            self.budget.shared.backlog.lock().resize(client, counted, 0);
        }
    }

    /// Returns memory in a budget of its own, which is large enough for any test.
    #[cfg(test)]
    pub(crate) fn plenty() -> Self {
        Budget::new(1 << 30, 0, Arc::default()).for_request(&Connection::default())
    }
}

impl Drop for RequestMemory {
    fn drop(&mut self) {
        self.leave_backlog();
    }
}

/// Keeps the memory of a request while `call` executes it. A call can last long, for example that for a lock, so its share
/// is released when it is overdue.
pub(crate) async fn hold_during<F: Future>(
    mut memory: Option<RequestMemory>,
    mut call: Pin<&mut F>,
) -> F::Output {
    if let Some(memory) = &mut memory
        && memory.share.is_some()
    {
        memory.restart_timer();
        tokio::select! {
            biased;
            output = &mut call => return output,
            () = memory.overdue() => {}
        }
        memory.release_share();
    }
    call.await
}

#[cfg(test)]
mod tests;
