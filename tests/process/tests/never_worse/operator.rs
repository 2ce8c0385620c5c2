//! The requests with which a scenario prepares, changes and inspects its cluster.

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use futures_util::StreamExt as _;
use quorate_process::{Rng, users};
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Request, Result};

/// An operator's connection to one member.
#[derive(Debug, Clone)]
pub struct Operator {
    pub channel: Channel,
    pub token: String,
}

impl Operator {
    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = users::with_token(&self.token, message);
        request.set_timeout(Duration::from_secs(10));
        request
    }

    fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    /// Returns the member's header, and the id of its leader.
    pub async fn status(&self) -> Result<(pb::ResponseHeader, u64)> {
        let status =
            self.maintenance().status(self.request(pb::StatusRequest {})).await?.into_inner();
        Ok((status.header.unwrap_or_default(), status.leader))
    }

    /// Returns the compacted revision, and the hash from there to `revision`.
    pub async fn hash(&self, revision: i64) -> Result<(i64, u32)> {
        let hash = self
            .maintenance()
            .hash_kv(self.request(pb::HashKvRequest { revision }))
            .await?
            .into_inner();
        Ok((hash.compact_revision, hash.hash))
    }

    /// Writes keys with random values.
    pub async fn fill(&self, keys: u64, bytes: u64) -> Result<()> {
        let put = |number| async move {
            let mut rng = Rng::new(number);
            let value = Vec::from_iter((0..bytes / 8).map(|_| rng.next_u64().to_le_bytes()))
                .into_flattened()
                .into();
            let put =
                pb::PutRequest { key: format!("{bytes}/{number}").into(), value, ..<_>::default() };
            KvClient::new(self.channel.clone()).put(self.request(put)).await.map(drop)
        };
        let results: Vec<_> =
            futures_util::stream::iter(0..keys).map(put).buffer_unordered(128).collect().await;
        results.into_iter().collect()
    }

    pub async fn add_learner(&self, url: String) -> Result<u64> {
        let add = pb::MemberAddRequest { peer_urls: vec![url], is_learner: true };
        Ok(self
            .cluster()
            .member_add(self.request(add))
            .await?
            .into_inner()
            .member
            .unwrap_or_default()
            .id)
    }

    pub async fn promote(&self, id: u64) -> Result<()> {
        self.cluster().member_promote(self.request(pb::MemberPromoteRequest { id })).await.map(drop)
    }

    pub async fn remove(&self, id: u64) -> Result<()> {
        self.cluster().member_remove(self.request(pb::MemberRemoveRequest { id })).await.map(drop)
    }

    pub async fn move_leader(&self, target_id: u64) -> Result<()> {
        self.maintenance()
            .move_leader(self.request(pb::MoveLeaderRequest { target_id }))
            .await
            .map(drop)
    }

    pub async fn compact(&self) -> Result<()> {
        let compact =
            pb::CompactionRequest { revision: self.status().await?.0.revision, physical: false };
        KvClient::new(self.channel.clone()).compact(self.request(compact)).await.map(drop)
    }

    pub async fn take_snapshot(&self) -> Result<()> {
        let mut parts =
            self.maintenance().snapshot(self.request(pb::SnapshotRequest {})).await?.into_inner();
        while parts.message().await?.is_some() {}
        Ok(())
    }
}
