//! The proxy's own metrics, with etcd's names.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

#[derive(Debug, Default)]
pub(super) struct Counters {
    watchers: AtomicI64,
    events: AtomicU64,
}

impl Counters {
    /// Changes the number of watches that share the watch of another client.
    pub(super) fn add_shared_watchers(&self, change: i64) {
        self.watchers.fetch_add(change, Ordering::Relaxed);
    }

    /// Counts a watch response that a member sent once and that several watches share. `others` is the number of these
    /// watches minus one. The number of events in the response does not matter.
    pub(super) fn add_shared_events(&self, others: usize) {
        self.events.fetch_add(others as u64, Ordering::Relaxed);
    }

    /// Returns the metrics in the format of Prometheus. Compat: this proxy has no cache, so the metrics of etcd's cache
    /// are 0.
    pub(super) fn page(&self) -> String {
        let (watchers, events) =
            (self.watchers.load(Ordering::Relaxed), self.events.load(Ordering::Relaxed));
        let rows = [
            (
                "watchers_coalescing_total",
                "gauge",
                "Total number of current watchers coalescing",
                watchers.max(0).cast_unsigned(),
            ),
            ("events_coalescing_total", "counter", "Total number of events coalescing", events),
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
