//! Requests the state of a running cluster from one of its members.

use crate::membership::decisions::{ClusterIdentity, KnownCluster};
use crate::membership::join::{MEMBERS_REPLY_BYTES_MAX, request_members, request_version};
use crate::peer_messages::Path;
use net::Dialer;
use peer::PeerUrl;
use peer::internal::GetError;
use prost::Message as _;
use std::time::Duration;

/// Lets a member make a linearizable read. Its id of the leader would be no proof, because it can be outdated.
pub(crate) async fn confirm_quorum(dialer: &Dialer, url: &str, timeout: Duration) -> Option<()> {
    let (url, path) = (PeerUrl::parse(url).ok()?, Path::DowngradeEnabled.to_string());
    let read = || peer::internal::get(dialer, &url, &path, timeout, MEMBERS_REPLY_BYTES_MAX.get());
    let reply = match read().await {
        // A read fails if the leader changes.
        Err(GetError::Status(500)) => read().await,
        reply => reply,
    };
    reply.ok()?.cluster_id.map(drop)
}

/// Requests the members, the version and the identity of the cluster to which the member at `url` belongs.
pub(crate) async fn request_cluster(
    dialer: &Dialer,
    url: &str,
    timeout: Duration,
) -> Result<KnownCluster, String> {
    let (id, members) = request_members(dialer, url, timeout).await?;
    let version = request_version(dialer, url, timeout).await;
    let identity = async {
        let (url, path) = (PeerUrl::parse(url).ok()?, Path::Identity.to_string());
        let reply =
            peer::internal::get(dialer, &url, &path, timeout, MEMBERS_REPLY_BYTES_MAX.get())
                .await
                .ok()?;
        ClusterIdentity::decode(reply.body).ok().filter(|_| reply.cluster_id == Some(id))
    };
    Ok(KnownCluster { url: url.to_owned(), id, members, version, identity: identity.await })
}
