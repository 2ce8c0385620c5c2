//! The proxy's own metrics, with etcd's names.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(super) struct Counters {
    watchers: AtomicI64,
    /// Reported as `events_coalescing_total`.
    responses: AtomicU64,
}

impl Counters {
    /// Adds `change` to the number of client watches that need no watch of their own at a member. If N watches of
    /// clients share one watch at a member, they count as N - 1.
    pub(super) fn add_shared_watchers(&self, change: i64) {
        self.watchers.fetch_add(change, Ordering::Relaxed);
    }

    /// Counts the responses that members need not send because watches are shared. If N watches of clients receive one
    /// response of a member, `saved` is N - 1, regardless of the number of events in the response.
    pub(super) fn add_saved_responses(&self, saved: usize) {
        self.responses.fetch_add(saved as u64, Ordering::Relaxed);
    }

    /// Returns the metrics in the format of Prometheus. Compat: the `cache_*` metrics describe the response cache of
    /// etcd's proxy. This proxy has no such cache, so they are always 0.
    pub(super) fn page(&self) -> String {
        let (watchers, responses) =
            (self.watchers.load(Ordering::Relaxed), self.responses.load(Ordering::Relaxed));
        let rows = [
            (
                "watchers_coalescing_total",
                "gauge",
                "Total number of current watchers coalescing",
                watchers.max(0).cast_unsigned(),
            ),
            ("events_coalescing_total", "counter", "Total number of events coalescing", responses),
            ("cache_keys_total", "gauge", "Total number of keys/ranges cached", 0),
            ("cache_hits_total", "gauge", "Total number of cache hits", 0),
            ("cache_misses_total", "gauge", "Total number of cache misses", 0),
        ];
        let row = |(name, kind, help, value): (&str, &str, &str, u64)| {
            let name = format!("etcd_grpc_proxy_{name}");
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n")
        };
        rows.map(row).concat()
    }
}
