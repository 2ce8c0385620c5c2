//! Proposes requests: appends them to the log, and returns the result once this member has applied them.
//!
//! A request is rejected before it enters the log if the apply stage lags (`apply_lag.rs`), if it is too large or
//! denied (`denied.rs`), if a queue is full, or if the member stops. Once a request is in the log, it can be applied even
//! if its client receives an error, such as a timeout.
//!
//! The *driver* (`stages/driver`) is the stage that runs raft. A *waiter* (`waiters.rs`) is the callback that receives
//! the `Outcome` of a request. The field `Outcome::answer` is the request's *result*: a `Reply` or an error.

mod denied;
mod older_members;

use crate::error::Error;
use crate::queues::driver::Input;
use crate::queues::inputs::Priority;
use crate::server::Server;
use crate::shared::Shared;
use crate::shared::waiters::{
    CancelOnDrop, Cancellation, Outcome, RequestKind, RequestResult, Waiter,
};
use api::etcdserverpb::{InternalRaftRequest, RequestHeader, RevisionRaise};
use apply::{Op, Reply};
use bytes::Bytes;
use crossbeam_channel::TrySendError;
use mvcc::DeferredRange;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

impl Server {
    /// Appends a request to the log, and waits until this member has applied it.
    ///
    /// # Errors
    /// The error that applying the request has caused. Otherwise [`api::Error::TooManyRequests`], `RequestTooLarge`,
    /// `Timeout`, `TimeoutDueToLeaderFail` or `Stopped`, or `DeadlineExceeded` if no leader has taken the request, which then
    /// has no effect.
    pub async fn propose(&self, request: InternalRaftRequest) -> Result<Reply, Error> {
        let ((waiter, result), client) = (waiter(), CancelOnDrop::default());
        self.submit_until(request, waiter, Some(client.cancellation()));
        result_of(result).await
    }

    /// Like [`Server::propose`], but does not wait. The waiter is called with the result, possibly before this function
    /// returns.
    pub fn submit(&self, request: InternalRaftRequest, waiter: Waiter) {
        self.submit_until(request, waiter, None);
    }

    /// Like [`Server::submit`]. After the cancellation, the request is no longer passed to a leader.
    pub fn submit_until(
        &self,
        request: InternalRaftRequest,
        waiter: Waiter,
        cancellation: Option<Cancellation>,
    ) {
        // Members with a version before etcd 3.7 may accept a request that this member rejects, or the reverse.
        if self.older_members_may_differ(&request) {
            return self.submit_with_older_members(request, waiter, cancellation);
        }
        if self.seems_denied(&request) {
            return self.submit_unless_denied(request, waiter, cancellation);
        }
        self.shared.submit_until(request, waiter, cancellation);
    }

    /// Like [`Server::submit`], for a request with a large response. The waiter receives an outline
    /// (`apply::PLACEHOLDER`) and the reads that complete it. With older members, the reply is complete.
    pub fn submit_with_deferred_reads(
        &self,
        request: InternalRaftRequest,
        waiter: Box<dyn FnOnce(Outcome, Vec<DeferredRange>) + Send>,
        cancellation: Option<Cancellation>,
    ) {
        let reads = Arc::clone(&self.shared.requests.deferred_reads);
        let waiter = Box::new(move |outcome: Outcome| {
            let mut ranges = reads.take(apply::request_id(&outcome.data));
            // The apply stage calls this after its commit, and before the next step of a compaction.
            DeferredRange::pin(&mut ranges);
            waiter(outcome, ranges);
        });
        if self.older_members_may_differ(&request) {
            return self.submit_with_older_members(request, waiter, cancellation);
        }
        self.shared.submit_with(request, (waiter, cancellation), |id, data| {
            self.shared.requests.deferred_reads.request(id);
            Input::Propose { id, data }
        });
    }

    /// Raises the revision, if this member leads, and the cluster has no other members than those in `raise`.
    ///
    /// # Errors
    /// Those of [`Server::propose`], and `NotLeader`.
    pub async fn raise_revision(&self, raise: RevisionRaise) -> Result<Reply, Error> {
        let (waiter, result) = waiter();
        let request = InternalRaftRequest { revision_raise: Some(raise), ..<_>::default() };
        self.shared.submit_as_leader(request, waiter);
        result_of(result).await
    }

    /// Passes an input to the driver without waiting.
    pub(crate) fn send_to_driver(&self, input: Input) -> Result<(), Error> {
        self.shared.send_to_driver(input, Priority::Upkeep)
    }

    /// Registers a waiter for the request `id`, passes `input` to the driver, and waits for the request's result.
    pub(crate) async fn send_and_wait(
        &self,
        id: u64,
        kind: RequestKind,
        input: Input,
    ) -> Result<Reply, Error> {
        let (waiter, result) = waiter();
        self.shared.register(id, kind, input, waiter);
        result_of(result).await
    }
}

impl Shared {
    /// Like [`Server::submit`], but without the checks in `older_members.rs`. Returns the id of the request, or 0 if
    /// it was rejected because the apply stage lags or the request is too large.
    pub(crate) fn submit(&self, request: InternalRaftRequest, waiter: Waiter) -> u64 {
        self.submit_until(request, waiter, None)
    }

    fn submit_until(
        &self,
        request: InternalRaftRequest,
        waiter: Waiter,
        cancellation: Option<Cancellation>,
    ) -> u64 {
        self.submit_with(request, (waiter, cancellation), |id, data| Input::Propose { id, data })
    }

    /// Like `submit`, for requests that only a leader may propose. If this member is not the leader, it rejects the
    /// request instead of forwarding it. If authentication is enabled, the request has the permissions of root.
    pub(crate) fn submit_as_leader(&self, mut request: InternalRaftRequest, waiter: Waiter) -> u64 {
        let auth = self.auth();
        if auth.is_enabled() {
            let (username, auth_revision) = (auth::ROOT.to_owned(), auth.revision());
            request.header = Some(RequestHeader { id: 0, username, auth_revision });
        }
        self.submit_with(request, (waiter, None), |id, data| Input::ProposeAsLeader { id, data })
    }

    /// Assigns an id to the request, encodes it, and sends it to the driver. `input` wraps the id and the encoded
    /// request.
    fn submit_with(
        &self,
        mut request: InternalRaftRequest,
        (waiter, cancellation): (Waiter, Option<Cancellation>),
        input: impl FnOnce(u64, Bytes) -> Input,
    ) -> u64 {
        let op = Op::of(&request);
        if Priority::of(op) == Priority::Ordinary
            && self
                .requests
                .apply_lag
                .is_too_long(self.committed(), self.applied_index(), || self.now())
        {
            let data = apply::encode_request(&request);
            let result = Err(api::Error::TooManyRequests.into());
            waiter(Outcome { data, ..Outcome::at_once(result) });
            return 0;
        }
        let id = self.requests.ids.next();
        request.header.get_or_insert_default().id = id;
        let data = apply::encode_request(&request);
        if data.len() > self.config.requests.max_request_bytes {
            // Compat: etcd's request metric counts this rejection as a success (`true`), like a request that entered
            // the log.
            self.metrics.requests.of(op).record(true, Duration::ZERO);
            let result = Err(api::Error::RequestTooLarge.into());
            waiter(Outcome { data, ..Outcome::at_once(result) });
            return 0;
        }
        self.register_until(
            id,
            RequestKind::Entry(op, data.clone()),
            input(id, data),
            (waiter, cancellation),
        );
        id
    }

    /// Registers a waiter for the request `id`, and then passes `input` to the driver. If either step fails, the waiter
    /// receives the error at once.
    pub(crate) fn register(&self, id: u64, kind: RequestKind, input: Input, waiter: Waiter) {
        self.register_until(id, kind, input, (waiter, None));
    }

    /// Proposes the requests again that an entry of `applied_term` has shown to be lost.
    pub(crate) fn repeat_lost_proposals(&self, applied_term: u64) {
        for (id, data) in self.waiters.take_lost(self.now(), applied_term) {
            if let Err(error) = self.send_to_driver(Input::Propose { id, data }, Priority::Upkeep) {
                self.waiters.complete(|| self.now(), [(id, Err(error))]);
            }
        }
    }

    fn register_until(
        &self,
        id: u64,
        kind: RequestKind,
        input: Input,
        waiter: (Waiter, Option<Cancellation>),
    ) {
        let priority = match kind {
            RequestKind::Entry(op, _) => Priority::of(op),
            RequestKind::Read => Priority::Read,
            RequestKind::Change => Priority::Upkeep,
        };
        if self.waiters.register(id, kind, self.now(), self.config.request_timeout(), waiter)
            && let Err(error) = self.send_to_driver(input, priority)
        {
            self.waiters.complete(|| self.now(), [(id, Err(error))]);
        }
    }

    fn send_to_driver(&self, input: Input, priority: Priority) -> Result<(), Error> {
        self.queues.driver.try_request(input, priority).map_err(|error| match error {
            TrySendError::Full(_) => api::Error::TooManyRequests.into(),
            TrySendError::Disconnected(_) => api::Error::Stopped.into(),
        })
    }
}

/// Returns a waiter that sends the result of a request to a task, and the receiver for this task.
pub(crate) fn waiter() -> (Waiter, oneshot::Receiver<RequestResult>) {
    let (sender, result) = oneshot::channel();
    // Sending fails only if the task was dropped, and so needs no result.
    (Box::new(move |outcome| drop(sender.send(outcome.answer))), result)
}

/// Waits for a result that the waiter from [`waiter`] sends.
pub(crate) async fn result_of(result: oneshot::Receiver<RequestResult>) -> RequestResult {
    result.await.unwrap_or(Err(api::Error::Stopped.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, RequestConfig};
    use crate::shared::apply_lag::{APPLY_DELAY_MAX, APPLY_LAG_MAX};
    use crate::simulated::testing::{SingleMember, put};
    use std::sync::atomic::Ordering;

    #[test]
    fn a_request_is_rejected_only_above_the_maximum_size() {
        // Returns the size of the request and its error.
        let submit = |max_request_bytes| {
            let config = Config {
                requests: RequestConfig { max_request_bytes, ..<_>::default() },
                ..Config::default()
            };
            let mut single = SingleMember::start(config);
            let (sender, receiver) = std::sync::mpsc::sync_channel(1);
            let waiter = move |outcome: Outcome| {
                sender
                    .send((outcome.data.len(), outcome.answer.err()))
                    .expect("the receiver is open");
            };
            single.member.submit(put("key", "value"), Box::new(waiter));
            single.settle();
            receiver.try_recv().expect("the request was applied or rejected")
        };
        let (bytes, _) = submit(1000);
        assert_eq!(submit(bytes), (bytes, None));
        assert_eq!(submit(bytes - 1), (bytes, Some(api::Error::RequestTooLarge.into())));
    }

    #[test]
    fn requests_are_rejected_while_too_many_entries_are_not_applied() {
        let _limit = APPLY_LAG_MAX.set(3);
        let mut single = SingleMember::start(Config::default());
        // Simulates `lag` committed entries that are not applied, submits two requests, and returns the error of the
        // second. The first one is always accepted, because a lag only counts after it has lasted `APPLY_DELAY_MAX`.
        let mut submit = |lag| {
            let shared = single.member.shared();
            shared.raft.committed.store(shared.applied_index() + lag, Ordering::Release);
            let first = single.submit(put("key", "value"));
            single.advance_clock(APPLY_DELAY_MAX.get() * 2);
            let result = single.submit(put("key", "value"));
            single.settle();
            first
                .try_recv()
                .expect("the first request has a result")
                .expect("the first request is accepted");
            result.try_recv().expect("the request was applied or rejected").err()
        };
        assert_eq!(submit(3), None);
        assert_eq!(submit(4), Some(api::Error::TooManyRequests.into()));
        assert_eq!(submit(0), None);
    }
}
