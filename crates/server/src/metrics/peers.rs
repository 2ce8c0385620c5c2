//! Metrics about the traffic with each other member.
//!
//! Invariant: at most [`PEER_METRICS_MAX`] members have metrics, so that requests with invented ids cannot fill the
//! memory.

use super::{Counter, Gauge, Histogram, lock};
use peer::Traffic;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

limits::limit! {
    /// Maximum number of other members with metrics of their own. A request to the peer port can contain any id, and
    /// the metrics of each id take memory.
    const PEER_METRICS_MAX: usize = 256, random_min 1;
}

/// The metrics of the other members, by their ids.
#[derive(Debug, Default)]
pub struct Peers(Mutex<BTreeMap<u64, Arc<PeerMetrics>>>);

/// The metrics of one other member.
#[derive(Debug)]
#[allow(missing_docs, reason = "each is named as what it counts")]
pub struct PeerMetrics {
    pub sent_bytes: Counter,
    pub received_bytes: Counter,
    pub send_failures: Counter,
    pub receive_failures: Counter,
    /// Number of disconnections from the member: a stream from it failed, or sending it a message or a snapshot
    /// failed. Further failures count only after the contact was restored.
    pub lost: Counter,
    /// Round-trip times to the member.
    pub round_trips: Histogram,
    /// Number of snapshots that were sent successfully.
    pub snapshots_sent: Counter,
    pub snapshot_send_failures: Counter,
    pub snapshots_being_sent: Gauge,
    /// Durations of the successful transfers of snapshots to the member.
    pub snapshot_sends: Histogram,
    /// Number of snapshots that were received successfully.
    pub snapshots_received: Counter,
    pub snapshot_receive_failures: Counter,
    pub snapshots_being_received: Gauge,
    /// Durations of the successful transfers of snapshots from the member.
    pub snapshot_receives: Histogram,
}

impl Default for PeerMetrics {
    fn default() -> Self {
        // The arguments are the upper bound of the first bucket, and the number of buckets. The bounds double.
        let snapshots = || Histogram::seconds(Duration::from_millis(100), 10);
        Self {
            sent_bytes: Counter::default(),
            received_bytes: Counter::default(),
            send_failures: Counter::default(),
            receive_failures: Counter::default(),
            lost: Counter::default(),
            round_trips: Histogram::seconds(Duration::from_micros(100), 16),
            snapshots_sent: Counter::default(),
            snapshot_send_failures: Counter::default(),
            snapshots_being_sent: Gauge::default(),
            snapshot_sends: snapshots(),
            snapshots_received: Counter::default(),
            snapshot_receive_failures: Counter::default(),
            snapshots_being_received: Gauge::default(),
            snapshot_receives: snapshots(),
        }
    }
}

impl Peers {
    /// Returns the metrics of all other members, in ascending order of their ids.
    #[must_use]
    pub fn all(&self) -> Vec<(u64, Arc<PeerMetrics>)> {
        lock(&self.0).iter().map(|(id, metrics)| (*id, Arc::clone(metrics))).collect()
    }

    /// Records an event that the transport reports for the member `id`. Ignores the event if `PEER_METRICS_MAX` other
    /// ids already have metrics.
    pub(crate) fn record(&self, id: u64, traffic: Traffic) {
        let Some(metrics) = self.get_or_create(id) else { return };
        match traffic {
            Traffic::Sent { bytes } => metrics.sent_bytes.add(bytes),
            Traffic::Received { bytes } => metrics.received_bytes.add(bytes),
            Traffic::SendFailed { messages } => metrics.send_failures.add(messages),
            Traffic::ReceiveFailed => metrics.receive_failures.inc(),
            Traffic::Lost => metrics.lost.inc(),
            Traffic::RoundTrip { took } => metrics.round_trips.record(took),
            Traffic::SnapshotSending => metrics.snapshots_being_sent.add(1),
            Traffic::SnapshotSent { took, good: succeeded } => {
                metrics.snapshots_being_sent.add(-1);
                if succeeded {
                    metrics.snapshots_sent.inc();
                    metrics.snapshot_sends.record(took);
                } else {
                    metrics.snapshot_send_failures.inc();
                }
            }
            Traffic::SnapshotReceiving => metrics.snapshots_being_received.add(1),
            Traffic::SnapshotReceived { took, good: succeeded } => {
                metrics.snapshots_being_received.add(-1);
                if succeeded {
                    metrics.snapshots_received.inc();
                    metrics.snapshot_receives.record(took);
                } else {
                    metrics.snapshot_receive_failures.inc();
                }
            }
        }
    }

    /// Returns the metrics of a member, or `None` if its id is new and `PEER_METRICS_MAX` is reached.
    fn get_or_create(&self, id: u64) -> Option<Arc<PeerMetrics>> {
        let mut all = lock(&self.0);
        if let Some(metrics) = all.get(&id) {
            return Some(Arc::clone(metrics));
        }
        (all.len() < PEER_METRICS_MAX.get()).then(|| Arc::clone(all.entry(id).or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_members_with_metrics_is_limited() {
        let _limit = PEER_METRICS_MAX.set(2);
        let peers = Peers::default();
        for (id, bytes) in [(7, 1), (5, 10), (6, 100), (7, 1000), (6, 10_000)] {
            peers.record(id, Traffic::Sent { bytes });
        }
        let sent = peers.all().into_iter().map(|(id, metrics)| (id, metrics.sent_bytes.get()));
        assert_eq!(sent.collect::<Vec<_>>(), [(5, 10), (7, 1001)]);
    }

    #[test]
    fn each_event_of_the_transport_is_counted() {
        let (peers, took) = (Peers::default(), Duration::from_millis(1));
        for traffic in [
            Traffic::Received { bytes: 3 },
            Traffic::SendFailed { messages: 4 },
            Traffic::ReceiveFailed,
            Traffic::Lost,
            Traffic::Lost,
            Traffic::SnapshotSending,
            Traffic::SnapshotSending,
            Traffic::SnapshotSending,
            Traffic::SnapshotSent { took, good: true },
            Traffic::SnapshotSent { took, good: false },
            Traffic::SnapshotReceiving,
            Traffic::SnapshotReceived { took, good: false },
        ] {
            peers.record(7, traffic);
        }
        let metrics = &peers.all()[0].1;
        let counters = [
            &metrics.received_bytes,
            &metrics.send_failures,
            &metrics.receive_failures,
            &metrics.lost,
            &metrics.snapshots_sent,
            &metrics.snapshot_send_failures,
            &metrics.snapshots_received,
            &metrics.snapshot_receive_failures,
        ];
        assert_eq!(counters.map(Counter::get), [3, 4, 1, 2, 1, 1, 0, 1]);
        let in_progress = [&metrics.snapshots_being_sent, &metrics.snapshots_being_received];
        assert_eq!(in_progress.map(Gauge::get), [1, 0]);
    }
}
