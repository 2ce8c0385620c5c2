//! Metrics of etcd for which a Quorate member has nothing to measure: those of the v2 store, of the gRPC proxy, and
//! of bbolt (its defragmentation, and two steps of its commits). They are exported with etcd's names and help texts,
//! and always stay at 0, even when Quorate defragments its own store.

use crate::metrics::text::Page;
use server::metrics::Histogram;

/// Writes the metrics with constant values.
pub(super) fn constant_metrics(page: &mut Page) {
    let gauges = [
        ("etcd_debugging_store_watchers", "Count of currently active watchers.", 0.0),
        (
            "etcd_disk_defrag_inflight",
            "Whether or not defrag is active on the member. 1 means active, 0 means not.",
            0.0,
        ),
        ("etcd_grpc_proxy_cache_hits_total", "Total number of cache hits", 0.0),
        ("etcd_grpc_proxy_cache_keys_total", "Total number of keys/ranges cached", 0.0),
        ("etcd_grpc_proxy_cache_misses_total", "Total number of cache misses", 0.0),
        (
            "etcd_grpc_proxy_watchers_coalescing_total",
            "Total number of current watchers coalescing",
            0.0,
        ),
    ];
    for (name, help, number) in gauges {
        page.gauge(name, help, number);
    }
    let counters = [
        ("etcd_debugging_store_expires_total", "Total number of expired keys."),
        (
            "etcd_debugging_store_watch_requests_total",
            "Total number of incoming watch requests (new or reestablished).",
        ),
        ("etcd_grpc_proxy_events_coalescing_total", "Total number of events coalescing"),
    ];
    for (name, help) in counters {
        page.counter(name, help, 0);
    }
    // The arguments of `Histogram::seconds` are the upper bound of the first bucket and the number of buckets.
    let millis = std::time::Duration::from_millis;
    let histograms = [
        (
            "etcd_debugging_disk_backend_commit_rebalance_duration_seconds",
            "The latency distributions of commit.rebalance called by bboltdb backend.",
            Histogram::seconds(millis(1), 14),
        ),
        (
            "etcd_debugging_disk_backend_commit_spill_duration_seconds",
            "The latency distributions of commit.spill called by bboltdb backend.",
            Histogram::seconds(millis(1), 14),
        ),
        (
            "etcd_disk_backend_defrag_duration_seconds",
            "The latency distribution of backend defragmentation.",
            Histogram::seconds(millis(100), 13),
        ),
    ];
    for (name, help, histogram) in &histograms {
        page.histogram(name, help, histogram);
    }
}
