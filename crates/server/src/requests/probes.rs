//! Measurements of a member's surroundings, for `quoratectl doctor`.

use crate::membership::cluster_requests::confirm_quorum;
use crate::membership::decisions::{Start, shares_url};
use crate::membership::join::request_members;
use crate::peer_messages::join_all_small::join_all_small;
use crate::server::Server;
use api::etcdserverpb::AlarmType;
use api::etcdserverpb::alarm_request::AlarmAction;
use member::{Cluster, Member};
use peer::PeerUrl;
use peer::internal::PeerRequest;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};

/// The first request may have to open a connection.
const PROBES: usize = 3;
const PROBE_PATH: &str = "/raft/probing";
const PROBE_BYTES_MAX: usize = 4 << 10;
/// With this, a request does not fit into one packet.
const PADDING_BYTES: usize = 2000;
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// Returns false if the deadline passes first.
async fn becomes_true(deadline: Instant, condition: impl Fn() -> bool) -> bool {
    while !condition() && Instant::now() < deadline {
        sleep(POLL_PERIOD).await;
    }
    condition()
}

impl Server {
    /// Describes the members of other clusters that keep connecting to this one.
    pub fn foreign_peers(&self) -> Vec<String> {
        self.transport.foreign_peers()
    }

    /// Returns the other members in `--initial-cluster` as `name=URLs`, if this member has always been alone. It has
    /// then created its cluster before the flag was set.
    pub fn ignored_members(&self) -> Vec<String> {
        let cluster = self.cluster();
        let has_had_peers = cluster.members().len() > 1 || cluster.removed().next().is_some();
        let Some(own) = cluster.member(self.id()).filter(|_| !has_had_peers) else {
            return Vec::new();
        };
        let start = Start { config: self.config() };
        // The flag can also describe this member as it was at its first start.
        let others = start.other_members().filter(|(_, urls)| !shares_url(own, urls));
        others.map(|(name, urls)| format!("{name}={}", urls.join(","))).collect()
    }

    /// Returns the shortest round trip to each peer that exchanges raft messages with this member, and responds within `limit`.
    pub async fn round_trips(&self, limit: Duration) -> Vec<(u64, Duration)> {
        let (deadline, request) =
            (Instant::now() + limit, &PeerRequest::get(PROBE_PATH, PROBE_BYTES_MAX));
        let probes = self.peers().into_iter().map(|(id, _)| async move {
            becomes_true(deadline, || self.peers().contains(&(id, true))).await.then_some(())?;
            let mut times = Vec::new();
            for _ in 0..PROBES {
                let sent = Instant::now();
                if let Ok(Ok(_)) = timeout_at(deadline, self.transport.request(id, request)).await {
                    times.push(sent.elapsed());
                }
            }
            Some((id, times.into_iter().min()?))
        });
        join_all_small(probes).await.into_iter().flatten().collect()
    }

    /// Returns the peers to which this member cannot send a large request on a new connection, with the errors. Open
    /// connections outlive their certificates, so they prove nothing about the time after a restart.
    pub async fn failed_connections(&self, limit: Duration) -> Vec<(u64, String)> {
        let (cluster, path) =
            (self.cluster(), &format!("{PROBE_PATH}?{}", "0".repeat(PADDING_BYTES)));
        let probes =
            cluster.members().filter(|member| member.id != self.id()).map(|member| async move {
                let urls = Vec::from_iter(
                    member.peer_urls.iter().filter_map(|url| PeerUrl::parse(url).ok()),
                );
                let attempts = urls.iter().map(|url| {
                    peer::internal::get(&self.dialer, url, path, limit, PROBE_BYTES_MAX)
                });
                let errors: Option<Vec<_>> = join_all_small(attempts)
                    .await
                    .into_iter()
                    .map(|result| Some(result.err()?.to_string()))
                    .collect();
                Some((member.id, errors?.join("; ")))
            });
        join_all_small(probes).await.into_iter().flatten().collect()
    }

    /// Returns the peers whose members differ from `own` in their ids, roles or peer URLs, each with its list. A peer that
    /// only lags behind is left out.
    pub async fn differing_lists(&self, own: &Cluster, limit: Duration) -> Vec<(u64, Vec<Member>)> {
        let is_known = |member: &Member| {
            own.member(member.id).is_some_and(|known| {
                known.is_learner == member.is_learner && known.peer_urls == member.peer_urls
            })
        };
        let differing = |url| async move {
            let (id, members) = request_members(&self.dialer, url, limit).await.ok()?;
            let is_same = members.len() == own.members().len() && members.iter().all(is_known);
            (id == self.shared.cluster_id && !is_same).then_some(members)
        };
        let probes = own.members().filter(|peer| peer.id != self.id()).map(|peer| {
            tokio::time::timeout(limit, async move {
                let url = peer.peer_urls.first()?.as_str();
                differing(url).await?;
                confirm_quorum(&self.dialer, url, limit).await?;
                Some((peer.id, differing(url).await?))
            })
        });
        join_all_small(probes).await.into_iter().flatten().flatten().collect()
    }

    /// Returns the number of keys of etcd's v2 API that this member has saved, and their file. Blocks.
    #[must_use]
    pub fn saved_v2_keys(&self) -> Option<(usize, PathBuf)> {
        let path = self.shared.dirs.v2_keys();
        self.shared.dirs.exists(&path).ok()?.then(|| (self.shared.v2_keys.count(), path))
    }

    /// Returns the copies of the data in the directory that no compaction changes. Waits for the disk.
    #[must_use]
    pub fn old_copies(&self) -> Vec<PathBuf> {
        self.shared.dirs.old_copies(&*self.shared.dirs.history_fs)
    }

    /// Sends an entry without an effect through the log, and waits until this member has applied it and synced its log.
    pub async fn probe_write(&self, limit: Duration) -> Result<(), &'static str> {
        let (deadline, syncs) = (Instant::now() + limit, || self.metrics().log.syncs.read().count);
        let earlier_syncs = syncs();
        let applied =
            timeout_at(deadline, self.change_alarm(AlarmAction::Get, AlarmType::None, 0)).await;
        // A follower can apply an entry that only the others have stored.
        let is_synced = || self.config().raft.unsafe_no_fsync || syncs() > earlier_syncs;
        match applied {
            Ok(Ok(())) if becomes_true(deadline, is_synced).await => Ok(()),
            Ok(Ok(())) => Err("its disk has not synced a new entry"),
            _ => Err(self.known_cause().unwrap_or("it has not applied a new entry")),
        }
    }

    /// Returns the free bytes on the fuller one of the disks of the log and the store. Blocks.
    #[must_use]
    pub fn free_disk_bytes(&self) -> Option<u64> {
        let dirs = &self.shared.dirs;
        [&dirs.wal, &dirs.store].into_iter().filter_map(|dir| dirs.fs.free_bytes(dir)).min()
    }
}
