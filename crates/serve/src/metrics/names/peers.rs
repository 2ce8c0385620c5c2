//! Metrics of the communication between members.

use super::{bool_value, float, signed};
use crate::metrics::text::{Family, Page};
use server::Server;
use server::metrics::{Counter, Histogram, Metrics, PeerMetrics};
use std::sync::Arc;

pub(super) fn peers(page: &mut Page, server: &Server, metrics: &Metrics) {
    let local = member::format_id(server.id());
    page.family(
        "etcd_network_known_peers",
        "gauge",
        "The current number of known peers.",
        |family| {
            for member in server.cluster().members() {
                let remote = member::format_id(member.id);
                family.sample(&[("Local", &local), ("Remote", &remote)], 1.0);
            }
        },
    );
    page.family(
        "etcd_network_active_peers",
        "gauge",
        "The current number of active peer connections.",
        |family| {
            for (id, active) in server.peers() {
                let remote = member::format_id(id);
                family.sample(&[("Local", &local), ("Remote", &remote)], bool_value(active));
            }
        },
    );
    // This metric does not exist in etcd. It has no sample until this member has found a difference that no member
    // repairs (`server/src/corruption/states.rs`).
    page.family(
        "quorate_history_differences_total",
        "counter",
        "Number of times that another member's state differed from this member's, and no repair was possible.",
        |family| {
            let differences = metrics.histories_differ.get();
            if differences > 0 {
                family.sample(&[], float(differences));
            }
        },
    );
    page.gauge(
        "quorate_differing_members",
        "Number of members whose state has differed from this member's, and has not been found equal since.",
        float(server.differing_members() as u64),
    );
    let all = metrics.peers.all();
    page.family(
        "etcd_network_disconnected_peers_total",
        "counter",
        "The total number of disconnected peers.",
        |family| {
            for (id, peer_metrics) in &all {
                // `lost` counts disconnections, not lost messages.
                let (remote, disconnects) = (member::format_id(*id), peer_metrics.lost.get());
                if disconnects > 0 {
                    family.sample(&[("Local", &local), ("Remote", &remote)], float(disconnects));
                }
            }
        },
    );
    peer_counters(page, &all);
    peer_snapshots(page, &all);
    page.family(
        "etcd_network_peer_round_trip_time_seconds",
        "histogram",
        "Round-Trip-Time histogram between peers",
        |family| peer_histogram(family, "To", &all, |peer_metrics| &peer_metrics.round_trips),
    );
}

/// The id and the metrics of each peer.
type Peers = [(u64, Arc<PeerMetrics>)];

fn peer_counters(page: &mut Page, all: &Peers) {
    type Count = fn(&PeerMetrics) -> &Counter;
    let counters: [(_, _, _, Count); 8] = [
        (
            "etcd_network_peer_sent_bytes_total",
            "The total number of bytes sent to peers.",
            "To",
            |peer_metrics| &peer_metrics.sent_bytes,
        ),
        (
            "etcd_network_peer_received_bytes_total",
            "The total number of bytes received from peers.",
            "From",
            |peer_metrics| &peer_metrics.received_bytes,
        ),
        (
            "etcd_network_peer_sent_failures_total",
            "The total number of send failures from peers.",
            "To",
            |peer_metrics| &peer_metrics.send_failures,
        ),
        (
            "etcd_network_peer_received_failures_total",
            "The total number of receive failures from peers.",
            "From",
            |peer_metrics| &peer_metrics.receive_failures,
        ),
        (
            "etcd_network_snapshot_send_success",
            "Total number of successful snapshot sends",
            "To",
            |peer_metrics| &peer_metrics.snapshots_sent,
        ),
        (
            "etcd_network_snapshot_send_failures",
            "Total number of snapshot send failures",
            "To",
            |peer_metrics| &peer_metrics.snapshot_send_failures,
        ),
        (
            "etcd_network_snapshot_receive_success",
            "Total number of successful snapshot receives",
            "From",
            |peer_metrics| &peer_metrics.snapshots_received,
        ),
        (
            "etcd_network_snapshot_receive_failures",
            "Total number of snapshot receive failures",
            "From",
            |peer_metrics| &peer_metrics.snapshot_receive_failures,
        ),
    ];
    for (name, help, label, count) in counters {
        page.family(name, "counter", help, |family| {
            for (id, peer_metrics) in all {
                let count = count(peer_metrics).get();
                if count > 0 {
                    family.sample(&[(label, &member::format_id(*id))], float(count));
                }
            }
        });
    }
}

fn peer_snapshots(page: &mut Page, all: &Peers) {
    // Compat: as in etcd, a peer has samples of these metrics only after a snapshot to or from it has started.
    let finished_sends = |peer_metrics: &PeerMetrics| {
        peer_metrics.snapshots_sent.get() + peer_metrics.snapshot_send_failures.get()
    };
    let finished_receives = |peer_metrics: &PeerMetrics| {
        peer_metrics.snapshots_received.get() + peer_metrics.snapshot_receive_failures.get()
    };
    page.family(
        "etcd_network_snapshot_send_inflights_total",
        "gauge",
        "Total number of inflight snapshot sends",
        |family| {
            for (id, peer_metrics) in all {
                let in_flight = peer_metrics.snapshots_being_sent.get();
                if in_flight > 0 || finished_sends(peer_metrics) > 0 {
                    family.sample(&[("To", &member::format_id(*id))], signed(in_flight));
                }
            }
        },
    );
    page.family(
        "etcd_network_snapshot_receive_inflights_total",
        "gauge",
        "Total number of inflight snapshot receives",
        |family| {
            for (id, peer_metrics) in all {
                let in_flight = peer_metrics.snapshots_being_received.get();
                if in_flight > 0 || finished_receives(peer_metrics) > 0 {
                    family.sample(&[("From", &member::format_id(*id))], signed(in_flight));
                }
            }
        },
    );
    // `snapshot_sends` and `snapshot_receives` are histograms of the durations of successful transfers.
    // `snapshots_sent` and `snapshots_received` only count these transfers.
    page.family(
        "etcd_network_snapshot_send_total_duration_seconds",
        "histogram",
        "Total latency distributions of v3 snapshot sends",
        |family| peer_histogram(family, "To", all, |peer_metrics| &peer_metrics.snapshot_sends),
    );
    page.family(
        "etcd_network_snapshot_receive_total_duration_seconds",
        "histogram",
        "Total latency distributions of v3 snapshot receives",
        |family| {
            peer_histogram(family, "From", all, |peer_metrics| &peer_metrics.snapshot_receives)
        },
    );
}

/// Adds a histogram for each peer with at least one observation. `label` is the name of the label with the peer's id.
fn peer_histogram(
    family: &mut Family,
    label: &str,
    all: &Peers,
    histogram: impl Fn(&PeerMetrics) -> &Histogram,
) {
    for (id, peer_metrics) in all {
        let histogram = histogram(peer_metrics);
        if histogram.read().count > 0 {
            family.histogram(&[(label, &member::format_id(*id))], histogram);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Member;

    #[test]
    fn snapshot_metrics_list_only_peers_with_snapshot_transfers() {
        let all = [1, 2, 3, 4].map(|id| (id, Arc::<PeerMetrics>::default()));
        // Peer 1 (`all[0]`) has no transfer.
        all[1].1.snapshots_being_sent.add(5);
        all[2].1.snapshots_received.inc();
        all[3].1.snapshots_being_received.add(6);
        let mut page = Page::default();
        peer_snapshots(&mut page, &all);
        let text = page.finish();
        let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            r#"etcd_network_snapshot_receive_inflights_total{From="3"} 0"#,
            r#"etcd_network_snapshot_receive_inflights_total{From="4"} 6"#,
            r#"etcd_network_snapshot_send_inflights_total{To="2"} 5"#,
        ];
        assert_eq!(samples, expected);
    }

    #[tokio::test]
    async fn the_history_differences_metric_is_omitted_while_it_is_zero() {
        let member = Member::start().await;
        let metrics = member.server.metrics();
        for expected in [None, Some("quorate_history_differences_total 1")] {
            let mut page = Page::default();
            peers(&mut page, &member.server, metrics);
            let text = page.finish();
            let found = text.lines().find(|line| line.starts_with("quorate_history_differences"));
            assert_eq!(found, expected);
            metrics.histories_differ.inc();
        }
        member.server.stop().await;
    }
}
