//! The counters of one connection for its fast calls: the frequent gRPC methods, which `fast_calls/` handles in the
//! connection's task. These methods have the indexes below `FAST_METHODS`.
//!
//! Invariant: only the connection's task writes the counters. So an increment is a load and a store, without contention
//! between processors. A request for the metrics page reads the counts of all open connections. When a connection is
//! closed, its counts are added to a total ([`Totals`]).

use crate::methods::{FAST_METHODS, Method};
use std::sync::atomic::{AtomicU64, Ordering};

/// The API version of a client, as an index into the versions in `RequestMetrics`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VersionId(pub(super) usize);

impl VersionId {
    /// The version of clients that send none.
    pub(crate) const UNKNOWN: Self = Self(0);
}

/// A counter that only one task writes.
#[derive(Debug, Default)]
struct SingleWriterCounter(AtomicU64);

impl SingleWriterCounter {
    fn add(&self, amount: u64) {
        self.0.store(self.get() + amount, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counts of a connection. The functions that count calls or messages panic if `method` is not a fast method.
#[derive(Debug, Default)]
pub(super) struct ConnectionCounts {
    methods: [MethodCounters; FAST_METHODS],
    received_bytes: SingleWriterCounter,
    sent_bytes: SingleWriterCounter,
    /// The `VersionId` of the connection's first request, plus one; 0 before that request.
    version_plus_one: AtomicU64,
    /// Unary calls with the API version of the first request.
    unary: SingleWriterCounter,
    /// Streaming calls with the API version of the first request.
    stream: SingleWriterCounter,
}

#[derive(Debug, Default)]
struct MethodCounters {
    started: SingleWriterCounter,
    received: SingleWriterCounter,
    sent: SingleWriterCounter,
    ok: SingleWriterCounter,
}

impl ConnectionCounts {
    /// Counts a request of a client with this API version. If the first request of the connection had another version,
    /// returns false and does not count the request; the caller then uses the counters that all connections share.
    pub(super) fn count_request(&self, method: Method, version: VersionId) -> bool {
        let version_plus_one = version.0 as u64 + 1;
        match self.version_plus_one.load(Ordering::Relaxed) {
            0 => self.version_plus_one.store(version_plus_one, Ordering::Relaxed),
            first if first == version_plus_one => {}
            _ => return false,
        }
        if method.is_unary() {
            self.unary.add(1)
        } else {
            self.stream.add(1)
        }
        true
    }

    pub(super) fn call_started(&self, method: Method) {
        self.methods[method.index()].started.add(1);
    }

    pub(super) fn call_succeeded(&self, method: Method) {
        self.methods[method.index()].ok.add(1);
    }

    pub(super) fn received(&self, method: Method, messages: u64, bytes: u64) {
        self.methods[method.index()].received.add(messages);
        self.received_bytes.add(bytes);
    }

    pub(super) fn sent(&self, method: Method, messages: u64, bytes: u64) {
        self.methods[method.index()].sent.add(messages);
        self.sent_bytes.add(bytes);
    }
}

/// The counts of one method, summed over several connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct MethodTotals {
    pub started: u64,
    /// Received messages. The page uses this number only for streaming methods.
    pub received: u64,
    /// Sent messages. The page uses this number only for streaming methods.
    pub sent: u64,
    /// Successful calls. Always 0 if the duration of calls is measured: `RequestMetrics::finished` then records both
    /// the duration and the success of each call, in the metrics that all connections share.
    pub ok: u64,
}

/// The sum of the counts of several connections.
#[derive(Debug, Clone, Default)]
pub(super) struct Totals {
    pub methods: [MethodTotals; FAST_METHODS],
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// The numbers of `[unary calls, streaming calls]`, indexed by the [`VersionId`] of their clients.
    versions: Vec<[u64; 2]>,
}

impl Totals {
    pub(super) fn add(&mut self, counts: &ConnectionCounts) {
        for (sum, counters) in self.methods.iter_mut().zip(&counts.methods) {
            sum.started += counters.started.get();
            sum.received += counters.received.get();
            sum.sent += counters.sent.get();
            sum.ok += counters.ok.get();
        }
        self.received_bytes += counts.received_bytes.get();
        self.sent_bytes += counts.sent_bytes.get();
        let version_plus_one =
            usize::try_from(counts.version_plus_one.load(Ordering::Relaxed)).unwrap_or_default();
        let Some(index) = version_plus_one.checked_sub(1) else { return };
        if self.versions.len() <= index {
            self.versions.resize(index + 1, [0; 2]);
        }
        self.versions[index][0] += counts.unary.get();
        self.versions[index][1] += counts.stream.get();
    }

    /// Returns the numbers of `[unary calls, streaming calls]` of clients with this API version.
    pub(super) fn by_version(&self, version: VersionId) -> [u64; 2] {
        self.versions.get(version.0).copied().unwrap_or_default()
    }
}
