//! [`Waiters`]: the callbacks of requests that wait for their result. A proposal waits until it is applied, and a
//! linearizable read until it is confirmed.
//!
//! A waiter is registered before its request is sent, and called exactly once: with the result, with a timeout, or
//! because the member stops. A waiter must never block: it runs on the thread that has produced the result, such as
//! the one that applies entries, and other requests wait for that thread.
//!
//! Parameters named `now`, and deadlines, are times on the member's clock, as a `Duration` since the clock's start.

use crate::error::Error;
use crate::metrics::{Metrics, StageTimes};
use apply::{Op, Reply};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The result of a request.
pub type RequestResult = Result<Reply, Error>;

/// The value that a [`Waiter`] is called with.
#[derive(Debug)]
pub struct Outcome {
    /// The result of the request.
    pub answer: RequestResult,
    /// The time since the request was registered.
    pub took: Duration,
    /// The encoded `InternalRaftRequest`. Empty for reads and membership changes.
    pub data: Bytes,
    /// The time in each stage, if the request was applied and took longer than [`crate::config::RequestConfig::warning_request`].
    pub stages: Option<Box<StageTimes>>,
}

impl Outcome {
    /// Creates the outcome of a request that never had to wait, with no duration and no data.
    pub(crate) fn at_once(answer: RequestResult) -> Self {
        Self { answer, took: Duration::ZERO, data: Bytes::new(), stages: None }
    }
}

/// A callback that receives the result of a request.
pub type Waiter = Box<dyn FnOnce(Outcome) + Send>;

/// A flag that becomes true when the client of a request no longer waits for it.
pub type Cancellation = Arc<dyn AsRef<AtomicBool> + Send + Sync>;

/// Cancels a request when it is dropped.
#[derive(Debug, Default)]
pub struct CancelOnDrop(Arc<Flag>);

#[derive(Debug, Default)]
struct Flag(AtomicBool);

impl AsRef<AtomicBool> for Flag {
    fn as_ref(&self) -> &AtomicBool {
        &self.0
    }
}

impl CancelOnDrop {
    /// Returns the flag for the request.
    #[must_use]
    pub fn cancellation(&self) -> Cancellation {
        Arc::clone(&self.0) as _
    }
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.0.store(true, Ordering::Release);
    }
}

/// The kind of a request.
#[derive(Debug, Clone)]
pub(crate) enum RequestKind {
    /// An encoded request for the log.
    Entry(Op, Bytes),
    /// A membership change.
    Change,
    /// A linearizable read.
    Read,
}

impl RequestKind {
    /// Returns the encoded request; empty if there is none.
    fn into_data(self) -> Bytes {
        match self {
            Self::Entry(_, data) => data,
            Self::Change | Self::Read => Bytes::new(),
        }
    }
}

/// The waiting requests.
pub(crate) struct Waiters {
    state: Mutex<State>,
    metrics: Arc<Metrics>,
}

struct PendingRequest {
    kind: RequestKind,
    /// The time of registration on the member's clock.
    began: Duration,
    waiter: Waiter,
    cancellation: Option<Cancellation>,
    attempt: Attempt,
}

impl PendingRequest {
    fn is_canceled(&self) -> bool {
        self.cancellation.as_deref().is_some_and(|flag| flag.as_ref().load(Ordering::Acquire))
    }
}

/// When the present attempt of a proposal can enter the log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    AnyTime,
    OnlyInTerm(u64),
    /// The last attempt is lost, and raft has not accepted the next one.
    Lost,
    /// The proposal is applied, and its result is held back.
    Applied,
}

#[derive(Default)]
struct State {
    /// The waiting requests. The iteration order of the map has no effect: requests are looked up by id, or sorted, or
    /// all receive the same error.
    by_id: FxHashMap<u64, PendingRequest>,
    /// The deadline and the id of each request. All requests have the same timeout, so the order is ascending, except
    /// for small differences between threads that register at the same time. The deadline of a completed request stays
    /// until [`Waiters::expire`] reaches it, or the queue is full.
    deadlines: VecDeque<(Duration, u64)>,
    /// Whether new requests are rejected.
    closed: bool,
}

impl State {
    /// Removes the deadlines of completed requests if the queue is full. Then reserves space for as many new deadlines
    /// as remain in the queue, so that the amortized cost for each request is small.
    fn remove_completed(&mut self) {
        let Self { by_id, deadlines, .. } = self;
        if deadlines.len() == deadlines.capacity() {
            deadlines.retain(|(_, id)| by_id.contains_key(id));
            deadlines.reserve(deadlines.len().max(1));
        }
    }
}

impl std::fmt::Debug for Waiters {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiters").field("waiting", &self.lock().by_id.len()).finish()
    }
}

impl Waiters {
    pub(crate) fn new(metrics: Arc<Metrics>) -> Self {
        Self { state: Mutex::default(), metrics }
    }

    /// Registers a waiter, which receives a timeout error if there is no result by `now + timeout`. If the member is
    /// already stopping, the waiter receives an error at once, and the method returns false.
    pub(crate) fn register(
        &self,
        id: u64,
        kind: RequestKind,
        now: Duration,
        timeout: Duration,
        (waiter, cancellation): (Waiter, Option<Cancellation>),
    ) -> bool {
        let mut state = self.lock();
        if state.closed {
            drop(state);
            let stopped = Outcome::at_once(Err(api::Error::Stopped.into()));
            waiter(Outcome { data: kind.into_data(), ..stopped });
            return false;
        }
        state.by_id.insert(
            id,
            PendingRequest { kind, began: now, waiter, cancellation, attempt: Attempt::AnyTime },
        );
        state.remove_completed();
        state.deadlines.push_back((now + timeout, id));
        true
    }

    /// Returns the number of proposals that wait for a result, without membership changes.
    pub(crate) fn pending(&self) -> usize {
        let state = self.lock();
        state
            .by_id
            .values()
            .filter(|request| matches!(request.kind, RequestKind::Entry(..)))
            .count()
    }

    /// Returns true if a client of this member waits for the request `id`. If none does, the caller need not build a
    /// reply.
    pub(crate) fn has_waiter(&self, id: u64) -> bool {
        self.lock().by_id.contains_key(&id)
    }

    /// Sends results to their waiters, and drops results without a waiter. Reads the clock once for all results, and
    /// not at all if there are none.
    pub(crate) fn complete(
        &self,
        now: impl FnOnce() -> Duration,
        results: impl IntoIterator<Item = (u64, RequestResult)>,
    ) {
        let mut results = results.into_iter().peekable();
        if results.peek().is_none() {
            return;
        }
        let mut state = self.lock();
        let completed: Vec<(PendingRequest, RequestResult)> =
            results.filter_map(|(id, answer)| Some((state.by_id.remove(&id)?, answer))).collect();
        drop(state);
        let now = now();
        completed.into_iter().for_each(|(request, answer)| self.complete_one(request, now, answer));
    }

    /// Sends a timeout to each waiter whose deadline has passed. Returns true if one of the requests was a read.
    pub(crate) fn expire(&self, now: Duration) -> bool {
        let mut state = self.lock();
        let mut late = Vec::new();
        while let Some(&(deadline, id)) = state.deadlines.front() {
            if deadline > now && state.by_id.contains_key(&id) {
                break;
            }
            // The request is late, or was completed before.
            state.deadlines.pop_front();
            late.extend(state.by_id.remove(&id));
        }
        drop(state);
        let has_read = late.iter().any(|request| matches!(request.kind, RequestKind::Read));
        let timeout = || Err(api::Error::Timeout.into());
        late.into_iter().for_each(|request| self.complete_one(request, now, timeout()));
        has_read
    }

    /// Returns the first deadline in the queue, which can belong to a completed request. `expire` sends no timeout
    /// before this time, even to requests that are registered later.
    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        self.lock().deadlines.front().map(|(deadline, _)| *deadline)
    }

    /// Returns true if the client of a request has had its result, or has canceled it.
    pub(crate) fn is_abandoned(&self, id: u64) -> bool {
        self.lock().by_id.get(&id).is_none_or(PendingRequest::is_canceled)
    }

    /// Records that raft has accepted proposals, each for one term or for any.
    pub(crate) fn accepted(&self, proposals: impl Iterator<Item = (u64, Option<u64>)>) {
        let mut state = self.lock();
        for (id, term) in proposals {
            if let Some(request) = state.by_id.get_mut(&id) {
                request.attempt = term.map_or(Attempt::AnyTime, Attempt::OnlyInTerm);
            }
        }
    }

    /// Records that proposals are applied, although they get their results later. Without a result, they would count as
    /// lost after a change of the leader, and be applied again.
    pub(crate) fn applied(&self, ids: impl Iterator<Item = u64>) {
        let mut state = self.lock();
        for id in ids {
            state.by_id.entry(id).and_modify(|request| request.attempt = Attempt::Applied);
        }
    }

    /// Records that a snapshot may contain the accepted proposals, so that none is repeated. Those of terms before
    /// `present_term` fail with an unknown outcome. The others can still get a result.
    pub(crate) fn snapshot_installed(&self, now: Duration, present_term: u64) {
        self.fail_as_unknown(now, |_, request| matches!(request.attempt, Attempt::OnlyInTerm(term) if term < present_term));
        for request in self
            .lock()
            .by_id
            .values_mut()
            .filter(|request| matches!(request.attempt, Attempt::OnlyInTerm(_)))
        {
            request.attempt = Attempt::AnyTime;
        }
    }

    /// Returns the proposals to repeat, in their order, after an entry of `applied_term` and all results before it.
    pub(crate) fn take_lost(&self, now: Duration, applied_term: u64) -> BTreeMap<u64, Bytes> {
        let is_lost = |request: &PendingRequest| matches!(request.attempt, Attempt::OnlyInTerm(term) if term < applied_term);
        self.fail_as_unknown(now, |_, request| is_lost(request) && request.is_canceled());
        let mut state = self.lock();
        let lost = state.by_id.iter_mut().filter(|(_, request)| is_lost(request));
        lost.map(|(id, request)| {
            request.attempt = Attempt::Lost;
            (*id, request.kind.clone().into_data())
        })
        .collect()
    }

    /// Fails the membership changes with ids up to `last`, and such proposals that cannot be repeated. The leader to which
    /// they were proposed has failed, so it is unknown whether they will be applied. Reads keep waiting, because the
    /// driver repeats the request for their read index.
    pub(crate) fn fail_lost(&self, now: Duration, last: u64) {
        self.fail_as_unknown(now, |id, request| {
            id <= last
                && request.attempt == Attempt::AnyTime
                && !matches!(request.kind, RequestKind::Read)
        });
    }

    fn fail_as_unknown(&self, now: Duration, is_lost: impl Fn(u64, &PendingRequest) -> bool) {
        let mut state = self.lock();
        let requests = state.by_id.iter().filter(|(id, request)| is_lost(**id, request));
        let ids: BTreeSet<u64> = requests.map(|(id, _)| *id).collect();
        let lost: Vec<PendingRequest> =
            ids.iter().filter_map(|id| state.by_id.remove(id)).collect();
        drop(state);
        let unknown = || Err(api::Error::TimeoutDueToLeaderFail.into());
        lost.into_iter().for_each(|request| self.complete_one(request, now, unknown()));
    }

    /// Rejects new requests, because the member stops. Requests that already wait can still receive their results.
    pub(crate) fn reject_new(&self) {
        self.lock().closed = true;
    }

    /// Fails all requests and rejects new ones, because the member stops.
    pub(crate) fn close(&self, now: Duration) {
        let mut state = self.lock();
        state.closed = true;
        state.deadlines.clear();
        let requests = std::mem::take(&mut state.by_id);
        drop(state);
        let stopped = || Err(api::Error::Stopped.into());
        requests.into_values().for_each(|request| self.complete_one(request, now, stopped()));
    }

    /// Records the metrics of a request, and calls its waiter. The caller must not hold the lock.
    fn complete_one(&self, request: PendingRequest, now: Duration, answer: RequestResult) {
        let PendingRequest { kind, began, waiter, .. } = request;
        let took = now.saturating_sub(began);
        let mut stages = None;
        let data = match kind {
            RequestKind::Entry(op, data) => {
                // A queue was full, or raft has dropped the proposal (`Other`), so the request never entered the log.
                let was_dropped = matches!(
                    answer,
                    Err(Error::Api(api::Error::TooManyRequests) | Error::Other(_))
                );
                let timed_out = matches!(
                    answer,
                    Err(Error::Api(
                        api::Error::Timeout
                            | api::Error::TimeoutDueToLeaderFail
                            | api::Error::DeadlineExceeded
                    ))
                );
                if was_dropped || timed_out {
                    self.metrics.proposals_failed.inc();
                }
                // Compat: `metrics.requests` counts every request that was not dropped as successful, even if its
                // result is an error.
                self.metrics.requests.of(op).record(!was_dropped, took);
                if self.metrics.stages.is_slow(took) && answer.is_ok() {
                    let id = apply::request_id(&data);
                    stages = Some(Box::new(self.metrics.stages.times(id, began, took)));
                }
                data
            }
            RequestKind::Change | RequestKind::Read => Bytes::new(),
        };
        waiter(Outcome { answer, took, data, stages });
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No operation leaves the state incomplete, so it can be used after a panic.
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Receiver, sync_channel};

    /// Registers a put at time 0, with a timeout of `timeout` seconds. Returns the receiver of its result.
    fn register(waiters: &Waiters, id: u64, timeout: u64) -> Receiver<RequestResult> {
        register_kind(waiters, id, RequestKind::Entry(Op::Put, Bytes::new()), timeout)
    }

    fn register_kind(
        waiters: &Waiters,
        id: u64,
        kind: RequestKind,
        timeout: u64,
    ) -> Receiver<RequestResult> {
        let (sender, result) = sync_channel(1);
        let waiter = Box::new(move |outcome: Outcome| {
            sender.send(outcome.answer).expect("the receiver is open");
        });
        waiters.register(id, kind, Duration::ZERO, Duration::from_secs(timeout), (waiter, None));
        result
    }

    #[test]
    fn only_proposals_up_to_the_last_lost_one_fail_with_their_leader() {
        let waiters = Waiters::new(Arc::default());
        let entry = || RequestKind::Entry(Op::Put, Bytes::new());
        let kinds =
            [entry(), RequestKind::Change, RequestKind::Read, entry(), entry(), RequestKind::Read];
        let results: Vec<_> =
            (1..).zip(kinds).map(|(id, kind)| register_kind(&waiters, id, kind, 9)).collect();
        // Takes the results that have arrived since the last call, for the ids 1 to 6.
        let responses = || results.iter().map(|result| result.try_recv().ok()).collect::<Vec<_>>();
        let error = |error: api::Error| Some(Err(error.into()));
        let lost = || error(api::Error::TimeoutDueToLeaderFail);
        waiters.fail_lost(Duration::from_secs(1), 4);
        assert_eq!(responses(), [lost(), lost(), None, lost(), None, None]);
        waiters.complete(|| Duration::from_secs(2), [(5, Ok(Reply::Done)), (3, Ok(Reply::Done))]);
        assert_eq!(
            responses(),
            [None, None, Some(Ok(Reply::Done)), None, Some(Ok(Reply::Done)), None]
        );
        let read_expired = [(); 2].map(|()| waiters.expire(Duration::from_secs(9)));
        assert_eq!(read_expired, [true, false], "only the first call expires a read");
        assert_eq!(responses()[5], error(api::Error::Timeout));
    }

    #[test]
    fn only_proposals_that_are_certainly_lost_and_still_wanted_are_repeated() {
        let (waiters, now) = (Waiters::new(Arc::default()), Duration::ZERO);
        let results = Vec::from_iter((1..=5).map(|id| register(&waiters, id, 9)));
        let (client, kind) = (CancelOnDrop::default(), RequestKind::Entry(Op::Put, Bytes::new()));
        waiters.register(
            6,
            kind,
            now,
            Duration::from_secs(9),
            (Box::new(drop), Some(client.cancellation())),
        );
        drop(client);
        waiters.accepted(
            [(1, Some(2)), (2, Some(2)), (3, None), (4, Some(3)), (6, Some(2))].into_iter(),
        );
        waiters.complete(|| now, [(2, Ok(Reply::Done))]);
        let lost = |term| Vec::from_iter(waiters.take_lost(now, term).into_keys());
        assert_eq!((lost(2), lost(3), lost(3)), (vec![], vec![1], vec![]));

        waiters.accepted([(1, Some(3)), (5, Some(4))].into_iter());
        waiters.snapshot_installed(now, 4);
        assert_eq!(lost(9), [0; 0], "the snapshot may contain them");
        let has_failed =
            results.iter().map(|result| result.try_recv().is_ok_and(|answer| answer.is_err()));
        assert_eq!(Vec::from_iter(has_failed), [true, false, false, true, false]);
    }

    /// A request that keeps waiting at the front of the deadline queue must not make the queue grow with the deadlines
    /// of the requests that complete after it.
    #[test]
    fn completed_requests_do_not_grow_the_deadline_queue() {
        let waiters = Waiters::new(Arc::default());
        let waiting = register(&waiters, 0, 9);
        for id in 1..1000 {
            let result = register(&waiters, id, 9);
            waiters.complete(|| Duration::ZERO, [(id, Ok(Reply::Done))]);
            assert!(result.try_recv().is_ok());
        }
        assert!(waiters.lock().deadlines.capacity() < 10);
        assert_eq!(waiters.next_deadline(), Some(Duration::from_secs(9)));
        waiters.expire(Duration::from_secs(9));
        assert_eq!(waiting.try_recv(), Ok(Err(api::Error::Timeout.into())));
    }

    #[test]
    fn each_waiter_is_called_once() {
        let metrics = Arc::<Metrics>::default();
        let waiters = Waiters::new(Arc::clone(&metrics));
        let (first, second) = (register(&waiters, 1, 7), register(&waiters, 2, 8));
        let third = register(&waiters, 3, 9);
        assert!(waiters.has_waiter(1));
        let at = |seconds| move || Duration::from_secs(seconds);
        assert_eq!(waiters.pending(), 3);
        waiters.complete(at(1), [(1, Ok(Reply::Done)), (77, Ok(Reply::Done))]);
        assert_eq!(
            first.try_recv().expect("the waiter was called").expect("the request succeeded"),
            Reply::Done
        );
        assert!(!waiters.has_waiter(1));
        waiters.expire(Duration::from_secs(7));
        assert!(second.try_recv().is_err(), "the second request's deadline has not passed");
        waiters.expire(Duration::from_secs(8));
        let late =
            second.try_recv().expect("the waiter was called").expect_err("the request timed out");
        assert!(matches!(late, Error::Api(api::Error::Timeout)));
        waiters.complete(at(8), [(2, Ok(Reply::Done))]);
        waiters.close(Duration::from_secs(8));
        let stopped =
            third.try_recv().expect("the waiter was called").expect_err("the waiters are closed");
        assert!(matches!(stopped, Error::Api(api::Error::Stopped)));
        let fourth = register(&waiters, 4, 9);
        let stopped =
            fourth.try_recv().expect("the waiter was called").expect_err("the waiters are closed");
        assert!(matches!(stopped, Error::Api(api::Error::Stopped)));
        // Compat: only a request that was dropped before it entered the log counts as `bad`. The three registered
        // requests took 1, 8 and 8 seconds. `proposals_failed` counts the timeout.
        let requests = metrics.requests.of(Op::Put);
        let (good, bad) = (requests.good.read(), requests.bad.read());
        assert_eq!((good.count, good.sum, bad.count), (3, 1.0 + 8.0 + 8.0, 0));
        assert_eq!(metrics.proposals_failed.get(), 1);
    }
}
