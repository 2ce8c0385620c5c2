//! One round of `--initial-cluster-state auto`: a member without data requests the state of the other initial members
//! (those in `--initial-cluster`). The replies decide whether it joins a cluster, creates one, or waits.

use super::admission::{self, Refusal};
use super::search::{KnownCluster, Search};
use crate::boot::join::{JoinedCluster, request_members, request_version};
use crate::join_all_small::join_all_small;
use crate::peer_api::Path;
use peer::{GetError, PeerUrl};
use std::time::Duration;

limits::limit! {
    /// Time limit for each request of a member without data to another initial member. A URL that does not reply in
    /// time is tried again in the next round.
    pub(super) const AUTO_JOIN_REPLY_TIMEOUT: Duration = Duration::from_secs(3), random_min Duration::from_millis(500);
}

/// Maximum size in bytes of a reply with the id of a cluster.
const ID_BYTES_MAX: usize = 64;

/// The state of another initial member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reply {
    /// The member has no data. Contains the id of the cluster that the member would create, or `None` if its
    /// `--initial-cluster` does not list the member itself.
    Empty(Option<u64>),
    /// The member runs, and belongs to this cluster.
    Cluster(KnownCluster),
    /// No URL of the member has sent a valid reply. Contains the errors.
    Failed(String),
}

/// The reason why a member without data has to wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The cluster with this id exists, but the requests for admission have found no leader. Either an election is in
    /// progress, or no majority of the voters runs.
    NoLeader { cluster: u64 },
    /// Another reason. The details can differ from round to round.
    Other { reason: String, details: String },
}

impl Obstacle {
    fn new(reason: impl Into<String>) -> Self {
        Self::Other { reason: reason.into(), details: String::new() }
    }
}

impl Search<'_> {
    /// Runs one round: requests the state of each other initial member, and requests admission if a cluster exists.
    /// Returns the joined cluster, or `None` if this member must start as a member of a new cluster, from its flags.
    pub(super) async fn run(&self) -> Result<Option<JoinedCluster>, Obstacle> {
        let others = self.config.initial_cluster.urls.iter().filter(|(name, urls)| {
            // Skip this member. DNS discovery can list it under another name, so also compare the URLs.
            **name != self.config.name
                && !urls.iter().any(|url| self.config.advertise_peer_urls.contains(url))
        });
        let requests =
            others.map(|(name, urls)| async move { (&**name, self.request_state(urls).await) });
        let replies = join_all_small(requests).await;
        let clusters: Vec<&KnownCluster> =
            replies.iter().filter_map(|(_, reply)| reported_cluster(reply)).collect();
        let Some(first) = clusters.first() else {
            return self.check_all_empty(&replies).map(|()| None);
        };
        if let Some(other) = clusters.iter().find(|other| other.id != first.id) {
            return Err(Obstacle::new(format!(
                "{} and {} belong to different clusters: remove one of them from --initial-cluster, or delete its data",
                first.url, other.url
            )));
        }
        let never_started = self.never_started(&replies);
        match admission::request(self, &clusters, never_started).await {
            Ok(joined) => Ok(Some(joined)),
            // The other members have just created the cluster, and may need this member's vote to elect their first
            // leader. So this member starts as an initial member too.
            Err(Refusal::NoLeader) if never_started => Ok(None),
            Err(Refusal::NoLeader) => Err(Obstacle::NoLeader { cluster: first.id }),
            Err(Refusal::Other(details)) => {
                let reason = "the cluster does not accept this member yet".to_owned();
                Err(Obstacle::Other { reason, details })
            }
        }
    }

    /// Tries the URLs of a member in order, and returns the first valid reply.
    async fn request_state(&self, urls: &[String]) -> Reply {
        let mut failures = Vec::new();
        for url in urls {
            match self.request_state_at(url).await {
                Ok(reply) => return reply,
                Err(reason) => failures.push(format!("{url}: {reason}")),
            }
        }
        Reply::Failed(failures.join("; "))
    }

    async fn request_state_at(&self, url: &str) -> Result<Reply, String> {
        let peer = PeerUrl::parse(url).map_err(|error| go::error_text(&error))?;
        let (path, timeout) = (Path::NewCluster.to_string(), AUTO_JOIN_REPLY_TIMEOUT.get());
        match peer::get(self.dialer, &peer, &path, timeout, ID_BYTES_MAX).await {
            Ok(reply) => {
                let id = std::str::from_utf8(&reply.body).ok().and_then(member::parse_id);
                Ok(Reply::Empty(id))
            }
            // Only a member without data serves this path, so 404 means that the member runs in a cluster.
            Err(GetError::Status(404)) => {
                let (id, members) = request_members(self.dialer, url, timeout).await?;
                let version = request_version(self.dialer, url, timeout).await;
                Ok(Reply::Cluster(KnownCluster { url: url.to_owned(), id, members, version }))
            }
            Err(error) => Err(go::error_text(&error)),
        }
    }

    /// Checks that this member may create a cluster: `--initial-cluster` lists it, and all other members have no data
    /// and would create the same cluster.
    fn check_all_empty(&self, replies: &[(&str, Reply)]) -> Result<(), Obstacle> {
        let without_reply = replies.iter().filter_map(|(name, reply)| match reply {
            Reply::Failed(reason) => Some((*name, &**reason)),
            _ => None,
        });
        let (names, details): (Vec<_>, Vec<_>) = without_reply.unzip();
        if !names.is_empty() {
            let reason = format!("no reply from {}, which may have data", names.join(", "));
            return Err(Obstacle::Other { reason, details: details.join("; ") });
        }
        if self.new_cluster_id.is_none() {
            return Err(Obstacle::new(format!(
                "no other member has data, and --initial-cluster does not list {}, so it cannot create the cluster",
                self.config.name
            )));
        }
        let same = Reply::Empty(self.new_cluster_id);
        let different = replies.iter().filter(|(_, reply)| *reply != same);
        let different: Vec<&str> = different.map(|(name, _)| *name).collect();
        if different.is_empty() {
            return Ok(());
        }
        Err(Obstacle::new(format!(
            "--initial-cluster or --initial-cluster-token of {} differ: start all members with the same values",
            different.join(", ")
        )))
    }

    /// Returns true if this member is an initial member that has never started. Each other initial member must have
    /// sent one of two replies:
    ///
    /// - It has no data, and would create the same cluster as this member.
    /// - It already belongs to that cluster. Its member list must have the initial number of members, and must show
    ///   this member as never active.
    fn never_started(&self, replies: &[(&str, Reply)]) -> bool {
        let Some(new_cluster_id) = self.new_cluster_id else { return false };
        replies.iter().all(|(_, reply)| match reply {
            Reply::Empty(id) => *id == Some(new_cluster_id),
            Reply::Cluster(cluster) => {
                let own = cluster.members.iter().find(|member| self.is_own(member));
                cluster.id == new_cluster_id
                    && cluster.members.len() == self.config.initial_cluster.urls.len()
                    && own.is_some_and(|own| !self.was_active(own, cluster.version))
            }
            Reply::Failed(_) => false,
        })
    }
}

fn reported_cluster(reply: &Reply) -> Option<&KnownCluster> {
    match reply {
        Reply::Cluster(cluster) => Some(cluster),
        _ => None,
    }
}
