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

/// A counter that only one task writes.
#[derive(Debug, Default)]
struct SingleWriterCounter(AtomicU64);

impl SingleWriterCounter {
    fn add(&self, more: u64) {
        self.0.store(self.get() + more, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The counts of a connection.
#[derive(Debug, Default)]
pub(super) struct ConnectionCounts {
    methods: [MethodCounters; FAST_METHODS],
    received_bytes: SingleWriterCounter,
    sent_bytes: SingleWriterCounter,
    /// The index of the client's API version plus one; 0 before the first call.
    version: AtomicU64,
    /// Unary calls with this version.
    unary: SingleWriterCounter,
    /// Streaming calls with this version.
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
        let version_number = version.0 as u64 + 1;
        match self.version.load(Ordering::Relaxed) {
            0 => self.version.store(version_number, Ordering::Relaxed),
            number if number == version_number => {}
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

/// The sum of a method's counts of several connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct MethodTotals {
    pub started: u64,
    /// Received messages.
    pub received: u64,
    /// Sent messages.
    pub sent: u64,
    /// Successful calls. Always 0 if the duration of calls is measured, because `RequestMetrics` then counts them.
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
        let version = usize::try_from(counts.version.load(Ordering::Relaxed)).unwrap_or_default();
        let Some(index) = version.checked_sub(1) else { return };
        if self.versions.len() <= index {
            self.versions.resize(index + 1, [0; 2]);
        }
        self.versions[index][0] += counts.unary.get();
        self.versions[index][1] += counts.stream.get();
    }

    /// Returns the number of unary calls and streams of clients with this API version.
    pub(super) fn by_version(&self, version: VersionId) -> [u64; 2] {
        self.versions.get(version.0).copied().unwrap_or_default()
    }
}
