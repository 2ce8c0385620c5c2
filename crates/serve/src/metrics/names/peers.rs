//! Metrics of the communication between members.

use super::{bool_value, float, sample, signed};
use crate::metrics::text::Page;
use server::Server;
use server::metrics::{Metrics, PeerMetrics};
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
    // This metric does not exist in etcd. It has no sample until the leader has found a member whose latest changes
    // differ from its own (`server/src/corruption/history.rs`).
    page.family(
        "quorate_history_differences_total",
        "counter",
        "Number of times that another member's latest changes differed from this leader's.",
        |family| {
            let differences = metrics.histories_differ.get();
            if differences > 0 {
                family.sample(&[], float(differences));
            }
        },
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
    declared(page, &all);
    peer_snapshots(page, &all);
}

/// The id and the metrics of each peer.
type Peers = [(u64, Arc<PeerMetrics>)];

/// Writes the declared metrics. Compat: a peer has no sample before its first event.
fn declared(page: &mut Page, all: &Peers) {
    let all: Vec<_> =
        all.iter().map(|(id, peer)| (member::format_id(*id), peer.exported())).collect();
    let Some((_, first)) = all.first() else { return };
    for (index, metric) in first.iter().enumerate() {
        page.family(metric.name, metric.instrument.kind(), metric.help, |family| {
            for (id, peer) in all.iter().filter(|(_, peer)| !peer[index].instrument.is_zero()) {
                sample(family, &[(metric.label, id)], peer[index].instrument);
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
