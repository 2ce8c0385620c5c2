//! Requests the state of a running cluster, and finds out before `--force-new-cluster` whether it still has a quorum.

use crate::boot::checked::{boot, saved_record};
use crate::boot::decisions::{ClusterIdentity, KnownCluster, Start};
use crate::boot::initial_members::InitialMembers;
use crate::boot::join::{MEMBERS_REPLY_BYTES_MAX, request_members, request_version};
use crate::boot::read_retries::read_retries;
use crate::data_dir::Dirs;
use crate::peer_api::Path;
use crate::peers::join_all_small::join_all_small;
use crate::{Config, Fatal};
use lineage::History;
use net::Dialer;
use peer::{GetError, PeerUrl};
use prost::Message as _;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::spawn_blocking;

/// The cluster that `--force-new-cluster` would leave.
pub(crate) struct FormerCluster {
    pub id: u64,
    pub history: History,
    /// The peer URLs of the other members.
    pub urls: BTreeSet<String>,
}

impl FormerCluster {
    /// Reads the data directory. Returns `None` if the flag has no effect, or nothing identifies the cluster.
    pub(crate) fn read(config: &Config, dirs: Dirs, random: u64) -> Result<Option<Self>, Fatal> {
        let (start, saved) = (Start { config }, saved_record(&dirs)?);
        if !start.forces(saved.as_ref()) {
            return Ok(None);
        }
        let mut urls: BTreeSet<_> =
            start.other_members().flat_map(|(_, urls)| urls.clone()).collect();
        let unforced = Config { force_new_cluster: false, ..config.clone() };
        // A directory that has lost a part of its log opens only with the flag. The flags then describe the cluster.
        let opened = dirs.has_log()?.then(|| boot(&unforced, dirs, None, random).ok()).flatten();
        let Some((booted, record)) = opened else {
            let id = InitialMembers::of_config(config)
                .ok()
                .and_then(|initial| initial.log_metadata().cluster_id);
            return Ok(id.map(|id| Self { id, history: saved.unwrap_or_default().history, urls }));
        };
        let others =
            booted.restored.machine.cluster().members().filter(|member| !start.is_own(member));
        urls.extend(others.flat_map(|member| member.peer_urls.clone()));
        Ok(Some(Self { id: booted.cluster_id, history: record.history, urls }))
    }
}

/// Rejects `--force-new-cluster` if the other members have a quorum.
pub(crate) async fn check_force(
    config: &Config,
    dirs: &Dirs,
    dialer: &Dialer,
    random: u64,
) -> Result<(), Fatal> {
    let former = spawn_blocking({
        let (config, dirs) = (config.clone(), dirs.clone());
        move || read_retries().run(|| FormerCluster::read(&config, dirs, random))
    });
    let Some(former) = former.await.map_err(Fatal::ended("start"))?? else { return Ok(()) };
    // This member may have been the leader a moment ago, so leave time for an election.
    let timeout = config.election_timeout() * 3;
    let reports = former.urls.iter().map(|url| async move {
        confirm_quorum(dialer, url, timeout).await?;
        request_cluster(dialer, url, timeout).await.ok()
    });
    let with_quorum: Vec<_> = join_all_small(reports).await.into_iter().flatten().collect();
    Start { config }.check_force(former.id, &former.history, &with_quorum)
}

/// Lets a member make a linearizable read. Its id of the leader would be no proof, because it can be outdated.
pub(crate) async fn confirm_quorum(dialer: &Dialer, url: &str, timeout: Duration) -> Option<()> {
    let (url, path) = (PeerUrl::parse(url).ok()?, Path::DowngradeEnabled.to_string());
    let read = || peer::get(dialer, &url, &path, timeout, MEMBERS_REPLY_BYTES_MAX.get());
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
            peer::get(dialer, &url, &path, timeout, MEMBERS_REPLY_BYTES_MAX.get()).await.ok()?;
        ClusterIdentity::decode(reply.body).ok().filter(|_| reply.cluster_id == Some(id))
    };
    Ok(KnownCluster { url: url.to_owned(), id, members, version, identity: identity.await })
}
