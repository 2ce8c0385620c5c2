//! The service Election, for clients without a library that implements elections.
//!
//! Each candidate creates a key with the prefix `<name>/`, attached to its lease. The candidate with the oldest key is
//! the leader. This is unrelated to the leader of raft.

use super::LeaseStore;
use super::store::lease_or_new;
use api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use client::concurrency::{CancelReason, Observer, Result};
use client::internal::{QueueEntry, steps};
use futures_util::stream::{self, Stream};
use std::future::Future;

/// Creates the key of a candidate, and waits until all older keys of the election are deleted. The candidate is then
/// the leader. Unlike in etcd, the call fails if its own key was deleted during the wait. If the lease already
/// has a key in this election, that key is used, and gets the value of the request. If the lease is 0, a new one is
/// granted.
///
/// When `canceled` completes, because the client has disconnected, the wait ends, and the candidate resigns.
pub(crate) async fn campaign(
    store: &impl LeaseStore,
    request: CampaignRequest,
    canceled: impl Future<Output = CancelReason> + Send,
) -> Result<CampaignResponse> {
    let CampaignRequest { name, value, lease } = request;
    let lease = lease_or_new(store, lease).await?;
    let (entry, header) =
        steps::campaign(store, &steps::prefix(&name), lease, value, canceled).await?;
    let QueueEntry { key, revision: rev, .. } = entry;
    Ok(CampaignResponse { header, leader: Some(LeaderKey { name, key, rev, lease }) })
}

/// Changes the value of the key that the request names. Fails with `NotLeader` if that key was deleted, but does not
/// check that it is the oldest one.
pub(crate) async fn proclaim(
    store: &impl LeaseStore,
    request: ProclaimRequest,
) -> Result<ProclaimResponse> {
    let entry = leader_entry(store, request.leader).await?;
    Ok(ProclaimResponse { header: steps::proclaim(store, &entry, request.value).await? })
}

/// Deletes the leader's key that the request names. This succeeds even if the key no longer exists.
pub(crate) async fn resign(
    store: &impl LeaseStore,
    request: ResignRequest,
) -> Result<ResignResponse> {
    let entry = leader_entry(store, request.leader).await?;
    Ok(ResignResponse { header: steps::resign(store, &entry).await? })
}

/// Returns the key and the value of the leader. Fails with `NoLeader` if there is no candidate.
pub(crate) async fn leader(
    store: &impl LeaseStore,
    request: LeaderRequest,
) -> Result<LeaderResponse> {
    let (header, kv) = steps::leader(store, &steps::prefix(&request.name)).await?;
    Ok(LeaderResponse { header, kv: Some(kv) })
}

/// Returns a stream with a response for each new leader and each new value. Intermediate values can
/// be skipped, but never the latest one.
///
/// Compat: as in etcd, after an error of the store, the stream ends without an error.
pub(crate) fn observe(
    store: impl LeaseStore,
    request: LeaderRequest,
) -> impl Stream<Item = LeaderResponse> {
    stream::unfold(Observer::new(store, &request.name), |mut observer| async {
        let (header, kv) = observer.next().await.ok()?;
        Some((LeaderResponse { header, kv: Some(kv) }, observer))
    })
}

/// Converts the field `leader` of a request to an entry of the queue of candidates. Fails if the field is missing.
/// Compat: as in etcd, a new lease is granted if `leader.lease` is 0, even for a request to resign.
async fn leader_entry(store: &impl LeaseStore, leader: Option<LeaderKey>) -> Result<QueueEntry> {
    let LeaderKey { key, rev, lease, .. } = leader.ok_or_else(|| {
        let message = "\"leader\" field must be provided".to_owned();
        client::Error::Other { code: client::Code::Unknown, message }
    })?;
    Ok(QueueEntry { key, revision: rev, lease: lease_or_new(store, lease).await? })
}

#[cfg(test)]
mod tests;
