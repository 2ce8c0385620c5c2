//! Writes the metrics of streams that are computed from several instruments.

use super::float;
use crate::metrics::text::Page;
use server::metrics::Metrics;

pub(super) fn watches(page: &mut Page, metrics: &Metrics) {
    let watches = &metrics.watches;
    page.gauge(
        "etcd_debugging_mvcc_pending_events_total",
        "Total number of pending events to be sent.",
        float(watches.pending()),
    );
    page.family(
        "etcd_network_server_stream_failures_total",
        "counter",
        "The total number of stream failures from the local server.",
        |family| {
            for (api, failures) in [
                ("lease-keepalive", metrics.leases.receive_failures.get()),
                ("watch", watches.receive_failures.get()),
            ] {
                if failures > 0 {
                    family.sample(&[("API", api), ("Type", "receive")], float(failures));
                }
            }
        },
    );
}
