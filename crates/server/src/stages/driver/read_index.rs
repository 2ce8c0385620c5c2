//! Linearizable reads. Waiting reads share a request for the read index, and requests overlap, so that a read does not first
//! wait for the round trip of another one. Their times affect only the speed.
//!
//! Invariants:
//! - A request is created after its reads, and those of all earlier requests, have arrived. So its response completes all of
//!   these, and no later read: that index could miss a write that the read must see.
//! - No two messages have the same context. A leader that runs etcd before 3.7 matches responses to heartbeats by this
//!   context. It would take a late response for one to the repeated request, and serve all earlier reads without a quorum
//!   (etcd#20418).

use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::time::Duration;

limits::limit! {
    /// Time without a reply after which a request for the read index is repeated, as in etcd (`readIndexRetryTime`).
    pub(super) const READ_RETRY: Duration = Duration::from_millis(500), random_min Duration::from_millis(1);
}

/// Beyond this number, only repetitions are sent. The timeout of the reads limits those.
const REQUESTS_MAX: usize = 16;
const REQUESTS_PER_ROUND_TRIP: u32 = 8;
const REQUEST_PERIOD_MIN: Duration = Duration::from_micros(500);

#[derive(Debug, Default)]
pub(super) struct ReadIndex {
    /// The ids of the reads that wait for the next request.
    waiting: Vec<u64>,
    requests: VecDeque<Request>,
    repetitions: u32,
    /// The ticks for which requests have had neither a response nor a repetition.
    silent_ticks: u32,
    /// A moving average.
    response_time: Duration,
    /// The ids of confirmed reads, by the index that must be applied before they complete.
    confirmed: BTreeMap<u64, Vec<u64>>,
    /// The timeout of the clients' requests.
    timeout_ticks: u32,
    retry_ticks: u32,
}

#[derive(Debug)]
struct Request {
    /// The id of a read, and a counter if this is a repetition. Compat: a leader that runs etcd before 3.7 needs contexts that
    /// are unique in the cluster. The ids of reads are, because they include a part of the member's id (`shared/ids.rs`).
    context: Bytes,
    sent_at: Duration,
    ticks: u32,
    reads: Vec<u64>,
}

impl ReadIndex {
    pub(super) fn new(timeout_ticks: u32, retry_ticks: u32) -> Self {
        Self { timeout_ticks, retry_ticks, ..Self::default() }
    }

    pub(super) fn add(&mut self, read: u64) {
        self.waiting.push(read);
    }

    /// Returns the time of the next request.
    pub(super) fn due(&self) -> Option<Duration> {
        // Tests for etcd delay its raft loop with a failpoint, and expect that no read is served during the delay.
        if self.waiting.is_empty()
            || self.requests.len() >= REQUESTS_MAX
            || failpoint::is_raft_delayed()
        {
            return None;
        }
        let period = REQUEST_PERIOD_MIN.max(self.response_time / REQUESTS_PER_ROUND_TRIP);
        Some(self.requests.back().map_or(Duration::ZERO, |last| last.sent_at + period))
    }

    /// Returns the context of a request for all waiting reads, if one is due.
    pub(super) fn next_request(&mut self, now: Duration) -> Option<Bytes> {
        (self.due()? <= now).then(|| self.start(read_context(self.waiting[0]), now))
    }

    fn start(&mut self, context: Bytes, sent_at: Duration) -> Bytes {
        let reads =
            if failpoint::is_raft_delayed() { Vec::new() } else { mem::take(&mut self.waiting) };
        self.requests.push_back(Request { context: context.clone(), sent_at, ticks: 0, reads });
        context
    }

    pub(super) fn has_request(&self) -> bool {
        !self.requests.is_empty() || !self.waiting.is_empty()
    }

    /// Returns the context of a new request that covers those in progress.
    pub(super) fn repeat(&mut self, now: Duration) -> Option<Bytes> {
        let id = &self.requests.back()?.context[..size_of::<u64>()];
        (self.repetitions, self.silent_ticks) = (self.repetitions.wrapping_add(1), 0);
        let context = [id, &self.repetitions.to_be_bytes()].concat();
        Some(self.start(context.into(), now))
    }

    /// Returns the context of a repetition, if the network may have lost the requests.
    pub(super) fn tick(&mut self, now: Duration) -> Option<Bytes> {
        self.drop_needless();
        self.requests.iter_mut().for_each(|request| request.ticks += 1);
        self.silent_ticks = if self.requests.is_empty() { 0 } else { self.silent_ticks + 1 };
        if self.silent_ticks >= self.retry_ticks { self.repeat(now) } else { None }
    }

    /// Drops the oldest requests, as far as no client waits for them.
    fn drop_needless(&mut self) {
        let is_needless =
            |request: &mut Request| request.reads.is_empty() || request.ticks >= self.timeout_ticks;
        while self.requests.pop_front_if(is_needless).is_some() {}
    }

    /// Returns the reads that a response confirms.
    pub(super) fn complete(&mut self, context: &Bytes, now: Duration) -> Option<Vec<u64>> {
        let position = self.requests.iter().position(|request| request.context == context)?;
        let took = now.saturating_sub(self.requests[position].sent_at);
        (self.response_time, self.silent_ticks) = ((3 * self.response_time + took) / 4, 0);
        let mut reads = mem::take(&mut self.requests[0].reads);
        reads.extend(self.requests.drain(..=position).flat_map(|request| request.reads));
        self.drop_needless();
        Some(reads)
    }

    pub(super) fn wait_for(&mut self, index: u64, reads: Vec<u64>) {
        self.confirmed.entry(index).or_default().extend(reads);
    }

    pub(super) fn take_applied(&mut self, applied: u64) -> impl Iterator<Item = u64> {
        self.confirmed.extract_if(..=applied, |_, _| true).flat_map(|(_, reads)| reads)
    }
}

/// Returns the context of a request that is no repetition.
pub(super) fn read_context(request_id: u64) -> Bytes {
    Bytes::copy_from_slice(&request_id.to_be_bytes())
}
