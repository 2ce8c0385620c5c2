//! Derives facts from `/metrics`, for members of etcd and of earlier releases.

use api::quoratepb::{FactsResponse, Link};

pub(crate) struct Page(pub String);

impl Page {
    fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        let samples = self.0.lines().filter_map(move |line| {
            line.strip_prefix(name).filter(|rest| rest.starts_with([' ', '{']))?.rsplit_once(' ')
        });
        samples.filter_map(|(labels, value)| Some((labels, value.parse().ok()?)))
    }

    pub(crate) fn value(&self, name: &str) -> Option<f64> {
        self.samples(name).next().map(|(_, value)| value)
    }

    /// Returns the ids of the other members for which a metric is not 0.
    fn peers(&self, name: &str) -> Vec<u64> {
        let id = |labels: &str, label| {
            u64::from_str_radix(labels.split_once(label)?.1.split('"').next()?, 16).ok()
        };
        let set = self.samples(name).filter(|(_, value)| *value > 0.0);
        set.filter_map(|(labels, _)| {
            id(labels, "Remote=\"").filter(|remote| Some(*remote) != id(labels, "Local=\""))
        })
        .collect()
    }

    /// Returns the ids of the members to which this one has no connection.
    pub(crate) fn missing_peers(&self) -> Vec<u64> {
        let active = self.peers("etcd_network_active_peers");
        self.peers("etcd_network_known_peers")
            .into_iter()
            .filter(|id| !active.contains(id))
            .collect()
    }

    /// Estimates the median since the member's start. A single pause of the peer would dominate the mean.
    fn usual_round_trip(&self, peer: u64) -> Option<f64> {
        let label = format!("\"{peer:x}\"");
        let buckets = Vec::from_iter(
            self.samples("etcd_network_peer_round_trip_time_seconds_bucket")
                .filter(|(labels, _)| labels.contains(&label)),
        );
        let total = buckets.last()?.1;
        let (labels, _) = buckets.iter().find(|(_, count)| *count >= total / 2.0)?;
        // Each bound is twice the previous one.
        labels.split_once("le=\"")?.1.split('"').next()?.parse().ok().map(|bound: f64| 0.75 * bound)
    }

    pub(crate) fn is_of_quorate(&self) -> bool {
        self.0.contains("\nquorate_")
    }

    /// `now` is in seconds since 1970.
    pub(crate) fn facts_since(&self, earlier: &Self, now: f64) -> FactsResponse {
        let value = |name| self.value(name).unwrap_or_default();
        let increase = |name| value(name) - earlier.value(name).unwrap_or_default();
        let links = self.peers("etcd_network_active_peers").into_iter();
        let links = links.map(|member| Link {
            member,
            round_trip_seconds: self.usual_round_trip(member).unwrap_or_default(),
        });
        let (start, revision) =
            (value("process_start_time_seconds"), value("etcd_debugging_mvcc_current_revision"));
        let compacted = value("etcd_debugging_mvcc_compact_revision");
        let keys = value("etcd_debugging_mvcc_keys_total");
        let old_revisions = (revision - compacted - keys).max(0.0);
        FactsResponse {
            links: links.collect(),
            syncs: increase("etcd_disk_wal_fsync_duration_seconds_count"),
            sync_seconds: increase("etcd_disk_wal_fsync_duration_seconds_sum"),
            elections: (value("etcd_server_leader_changes_seen_total") - 1.0)
                * (900.0 / (now - start)).min(1.0),
            quota_bytes: value("etcd_server_quota_backend_bytes").max(0.0),
            free_disk_bytes: -1.0,
            seconds_since_compaction: now
                - start.max(value("etcd_debugging_mvcc_db_compaction_last")),
            old_revisions,
            // The sizes are unknown, so a compaction must seem clearly useful.
            history_share: old_revisions / (old_revisions + keys).max(1.0) / 4.0,
            ..FactsResponse::default()
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn one_slow_probe_makes_no_slow_link() {
        let buckets = [("0.001", 0), ("0.002", 9), ("+Inf", 10)].map(|(bound, count)| {
            format!("etcd_network_peer_round_trip_time_seconds_bucket{{To=\"a7\",le=\"{bound}\"}} {count}\n")
        });
        assert!(
            (0.001..0.002).contains(&super::Page(buckets.concat()).usual_round_trip(0xa7).unwrap())
        );
    }
}
