//! One round of `--initial-cluster-state auto`: a member without data requests the state of the other initial members
//! (those in `--initial-cluster`). `decisions.rs` evaluates the replies.

use super::admission::{self, Refusal};
use super::search::Search;
use crate::boot::callers::Caller;
use crate::boot::decisions::{Decision, Findings, Reply};
use crate::boot::join::JoinedCluster;
use crate::boot::quorum_check::request_cluster;
use crate::peer_api::Path;
use crate::peers::join_all_small::join_all_small;
use peer::{GetError, PeerUrl};
use std::time::Duration;

limits::limit! {
    /// Time limit for each request of a member without data to another initial member. A URL that does not reply in
    /// time is tried again in the next round.
    pub(super) const AUTO_JOIN_REPLY_TIMEOUT: Duration = Duration::from_secs(3), random_min Duration::from_millis(500);
}

/// Maximum size in bytes of a reply with the id of a cluster.
const ID_BYTES_MAX: usize = 64;

/// The reason why a member without data has to wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The cluster with this id exists, but the requests for admission have found no leader. Either an election is in
    /// progress, or no majority of the voters runs.
    NoLeader { cluster: u64 },
    /// Another reason. The details can differ from round to round.
    Other { reason: String, details: String },
}

impl Search<'_> {
    /// Runs one round: adds the replies of the other members to `findings`, and requests admission if a cluster exists.
    /// Returns the joined cluster, or `None` if this member must start as a member of a new cluster, from its flags.
    pub(super) async fn run(
        &self,
        mut findings: Findings,
        callers: &[Caller],
    ) -> Result<Option<JoinedCluster>, Obstacle> {
        let others = self.start.other_members();
        let requests = others
            .map(|(name, urls)| async move { (name.clone(), self.request_state(urls).await) });
        findings.listed = join_all_small(requests).await;
        let is_unlisted =
            |caller: &&Caller| self.start.other_members().all(|(_, urls)| *urls != caller.urls);
        let requests = callers.iter().filter(is_unlisted).map(|caller| async move {
            let reply = self.request_state(&caller.urls).await;
            // A member of another cluster can have an outdated address of one of its peers.
            let matters = Some(caller.cluster_id) == findings.new_cluster_id
                || !matches!(reply, Reply::Failed(_));
            matters.then(|| (caller.urls.join(","), reply))
        });
        findings.callers = join_all_small(requests).await.into_iter().flatten().collect();
        let (clusters, never_started) = match self.start.without_data(&findings) {
            Decision::Found => return Ok(None),
            Decision::Wait { reason, details } => return Err(Obstacle::Other { reason, details }),
            Decision::Join { reports, may_found } => (reports, may_found),
        };
        match admission::request(self, &clusters, never_started).await {
            Ok(joined) => Ok(Some(joined)),
            Err(Refusal::NoLeader) if never_started => Ok(None),
            Err(Refusal::NoLeader) => Err(Obstacle::NoLeader { cluster: clusters[0].id }),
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
                request_cluster(self.dialer, url, timeout).await.map(Reply::Cluster)
            }
            Err(error) => Err(go::error_text(&error)),
        }
    }
}
