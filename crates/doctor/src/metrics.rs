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

    /// `now` is in seconds since 1970.
    pub(crate) fn facts_since(&self, earlier: &Self, now: f64) -> FactsResponse {
        let value = |name| self.value(name).unwrap_or_default();
        let increase = |name| value(name) - earlier.value(name).unwrap_or_default();
        let round_trips = self
            .samples("etcd_network_peer_round_trip_time_seconds_sum")
            .zip(self.samples("etcd_network_peer_round_trip_time_seconds_count"));
        let links = round_trips.filter_map(|((labels, sum), (_, count))| {
            let id = labels.split('"').nth(1)?;
            self.samples("etcd_network_active_peers")
                .find(|(labels, active)| labels.contains(id) && *active > 0.0)?;
            Some(Link {
                member: u64::from_str_radix(id, 16).ok()?,
                round_trip_seconds: sum / count,
            })
        });
        let (start, revision) =
            (value("process_start_time_seconds"), value("etcd_debugging_mvcc_current_revision"));
        let compacted = value("etcd_debugging_mvcc_compact_revision");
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
            old_revisions: revision - compacted - value("etcd_debugging_mvcc_keys_total"),
            ..FactsResponse::default()
        }
    }
}
