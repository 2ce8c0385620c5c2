//! Linearizable reads: all waiting reads share one request for the read index. Reads that arrive while this request is
//! in progress wait for the next one. They must not join it, because the leader may have determined the index before
//! they arrived, and that index could miss a write that they must see.
//!
//! Invariant: no two messages have the same context. A leader that runs etcd before 3.7 matches responses to heartbeats by
//! this context. It would take a late response for one to the repeated request, and serve all earlier reads without a
//! quorum (etcd#20418).

use bytes::Bytes;
use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

limits::limit! {
    /// Time without a reply after which a request for the read index is repeated, as in etcd (`readIndexRetryTime`).
    pub(super) const READ_RETRY: Duration = Duration::from_millis(500), random_min Duration::from_millis(1);
}

/// The waiting reads, and the request for the read index that is in progress.
#[derive(Debug)]
pub(super) struct ReadIndex {
    /// The ids of the reads that wait for the next request.
    waiting: Vec<u64>,
    request: Option<Request>,
    /// The ids of confirmed reads, by the index that must be applied before they complete.
    confirmed: BTreeMap<u64, Vec<u64>>,
    /// The timeout of the clients' requests, in ticks.
    timeout_ticks: u32,
    /// Ticks without a response after which a request is repeated, at least one.
    retry_ticks: u32,
}

#[derive(Debug)]
struct Request {
    /// The id of the first read, with which each context of this request starts. Compat: a leader that runs etcd
    /// before 3.7 drops a request while it processes one with the same context, even from another member. So each
    /// context must be unique in the cluster. The ids of reads are, because they include a part of the member's id
    /// (`requests/ids.rs`).
    id: u64,
    /// Ticks since the request was first sent.
    ticks: u32,
    repetitions: u32,
    /// The ids of the reads that share this request.
    reads: Vec<u64>,
}

impl ReadIndex {
    pub(super) fn new(timeout_ticks: u32, retry_ticks: u32) -> Self {
        Self {
            waiting: Vec::new(),
            request: None,
            confirmed: BTreeMap::new(),
            timeout_ticks,
            retry_ticks,
        }
    }

    /// Adds a read, by its id.
    pub(super) fn add(&mut self, read: u64) {
        self.waiting.push(read);
    }

    /// Starts a request for all waiting reads, unless one is in progress. Returns its context.
    pub(super) fn next_request(&mut self) -> Option<Bytes> {
        // Tests for etcd delay its raft loop with a failpoint, and expect that no read is served during the delay.
        if self.waiting.is_empty() || self.request.is_some() || failpoint::is_raft_delayed() {
            return None;
        }
        let reads = mem::take(&mut self.waiting);
        let request =
            self.request.insert(Request { id: reads[0], ticks: 0, repetitions: 0, reads });
        Some(read_context(request.id))
    }

    /// Returns true if any read is pending: in the request in progress, or waiting for the next request.
    pub(super) fn has_request(&self) -> bool {
        self.request.is_some() || !self.waiting.is_empty()
    }

    /// Returns a new context with which to repeat the request that is in progress.
    pub(super) fn repeat(&mut self) -> Option<Bytes> {
        let request = self.request.as_mut()?;
        request.repetitions += 1;
        Some([&request.id.to_be_bytes()[..], &request.repetitions.to_be_bytes()].concat().into())
    }

    /// Counts a tick. Returns a context for the request in progress if it is time to send that request again, because
    /// the network may have lost it.
    pub(super) fn tick(&mut self) -> Option<Bytes> {
        let (timeout_ticks, retry_ticks) = (self.timeout_ticks, self.retry_ticks);
        // After this time, the clients of these reads have received a timeout. Drop the request, so that later reads
        // can start the next one.
        self.request.take_if(|request| request.ticks >= timeout_ticks);
        let request = self.request.as_mut()?;
        request.ticks += 1;
        if request.ticks % retry_ticks == 0 { self.repeat() } else { None }
    }

    /// Ends the request in progress and returns its reads. Returns `None` and changes nothing if `context` belongs to
    /// another request, as in a late response. The response to any repetition counts, because a round trip can take longer
    /// than [`READ_RETRY`].
    pub(super) fn complete(&mut self, context: &Bytes) -> Option<Vec<u64>> {
        let request =
            self.request.take_if(|request| context.starts_with(&request.id.to_be_bytes()));
        request.map(|request| request.reads)
    }

    pub(super) fn wait_for(&mut self, index: u64, reads: Vec<u64>) {
        self.confirmed.entry(index).or_default().extend(reads);
    }

    pub(super) fn take_applied(&mut self, applied: u64) -> impl Iterator<Item = u64> {
        self.confirmed.extract_if(..=applied, |_, _| true).flat_map(|(_, reads)| reads)
    }
}

/// Returns the first context of a request.
pub(super) fn read_context(request_id: u64) -> Bytes {
    Bytes::copy_from_slice(&request_id.to_be_bytes())
}
