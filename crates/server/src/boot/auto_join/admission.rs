//! Admission: the request with which a member without data gets an entry in the list of members. This file has both the
//! sender (`request`) and the handler (`Server::admit_member`). The leader decides, because it has the newest list,
//! and knows which members have acknowledged log entries.
//!
//! A member "has been active" if it may have voted or acknowledged log entries. Such a member must not reuse its id
//! after it has lost its data.
//!
//! ```text
//! POST /quorate/join?ticket=<hex> {"id":0,"peerURLs":[...],"clientURLs":[...]}
//!   200  all members, one of which has at least one of these peer URLs and has never been active
//!   421  the receiver is not the leader: the id of the leader, or an empty body if it knows none
//! ```

use super::client_api;
use super::search::Search;
use crate::boot::decisions::{KnownCluster, shares_url};
use crate::boot::join::{JoinedCluster, MEMBERS_REPLY_BYTES_MAX, was_active};
use crate::peer_api::Path;
use crate::shared::Shared;
use crate::stages::driver::Input;
use crate::{AutomaticChange, Error, Server};
use member::{Cluster, Member};
use peer::{PeerRequest, PeerUrl};
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::sync::oneshot;

/// Time limit of one request for admission. The leader makes up to two membership changes (it removes the old entry and
/// adds a learner). With the default election timeout, each can take twelve seconds: five to wait for enough healthy
/// voters, and seven for the proposal (`Config::request_timeout`).
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(40);

/// The reason why this member was not admitted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// No leader was reached, and there was no error. Each receiver replied that it does not lead, or it runs etcd and
    /// was skipped because of `never_started`.
    NoLeader,
    /// The error of the last failed request.
    Other(String),
}

/// The reply to a request for admission.
enum Reply {
    /// The leader has admitted this member. Contains all members.
    Members(Vec<Member>),
    /// The receiver is not the leader. Contains the id of the leader, if the receiver knows one.
    NotLeader(Option<u64>),
    /// The receiver runs etcd, which has no such request.
    Unsupported,
}

/// Requests the admission from the leader. `clusters` contains the reports of several members about the same cluster,
/// and must not be empty. The first requests go to these members. A member that does not lead replies with the id of
/// the leader, which is tried next. `never_started` is true if this member is one of the cluster's initial members
/// (those that the cluster was created with), and has never started.
pub(super) async fn request(
    search: &Search<'_>,
    clusters: &[&KnownCluster],
    never_started: bool,
) -> Result<JoinedCluster, Refusal> {
    let mut urls: VecDeque<&str> = clusters.iter().map(|cluster| &*cluster.url).collect();
    let (mut tried_urls, mut refusal) = (BTreeSet::new(), Refusal::NoLeader);
    while let Some(url) = urls.pop_front() {
        if !tried_urls.insert(url) {
            continue;
        }
        match request_at(search, url, clusters[0].id).await {
            Ok(Reply::Members(members)) => {
                return own_identity(search, clusters, members).map_err(Refusal::Other);
            }
            Ok(Reply::NotLeader(leader_id)) => {
                let members = clusters.iter().flat_map(|cluster| &cluster.members);
                let leader = members.filter(|member| Some(member.id) == leader_id);
                leader.flat_map(|leader| &leader.peer_urls).for_each(|url| urls.push_front(url));
            }
            Ok(Reply::Unsupported)
                if clusters
                    .iter()
                    .any(|cluster| cluster.url == url && cluster.identity.is_some()) =>
            {
                refusal =
                    Refusal::Other(format!("{url}: a proxy has responded with the status 404"));
            }
            // An initial member that has never started needs no admission, so skip this receiver. For such a member,
            // the caller does not treat `NoLeader` as a failure: it starts the member with the initial configuration.
            Ok(Reply::Unsupported) if never_started => {}
            Ok(Reply::Unsupported) => match client_api::admission(search, clusters).await {
                Ok(members) => {
                    return own_identity(search, clusters, members).map_err(Refusal::Other);
                }
                Err(reason) => refusal = Refusal::Other(reason),
            },
            Err(reason) => refusal = Refusal::Other(format!("{url}: {reason}")),
        }
    }
    Err(refusal)
}

/// Returns this member's identity from the list of members after the admission. Fails if the list lacks this member, or
/// if the cluster's version is too new.
fn own_identity(
    search: &Search<'_>,
    clusters: &[&KnownCluster],
    members: Vec<Member>,
) -> Result<JoinedCluster, String> {
    let own = members.iter().find(|member| search.start.is_own(member));
    let id = own.ok_or("the member list does not contain this member")?.id;
    let version = clusters.iter().find_map(|cluster| cluster.version);
    JoinedCluster::new(id, clusters[0].id, version, members).map_err(|error| go::error_text(&error))
}

async fn request_at(search: &Search<'_>, url: &str, cluster_id: u64) -> Result<Reply, String> {
    let (peer, config) =
        (PeerUrl::parse(url).map_err(|error| go::error_text(&error))?, search.start.config);
    let own = Member {
        peer_urls: config.advertise_peer_urls.clone(),
        client_urls: config.advertise_client_urls.clone(),
        ..Member::default()
    };
    let query = search.ticket.map(|ticket| format!("?ticket={ticket:x}")).unwrap_or_default();
    // The body is JSON, so replace the content type that `post_protobuf` sets.
    let request = PeerRequest {
        content_type: Some("application/json"),
        ..PeerRequest::post_protobuf(
            &format!("{}{query}", Path::Join),
            own.to_json().into(),
            MEMBERS_REPLY_BYTES_MAX.get(),
        )
    };
    let reply =
        peer::request_once(search.dialer, &peer, cluster_id, &request, ADMISSION_TIMEOUT).await;
    let reply = reply.map_err(|error| go::error_text(&error))?;
    let text = String::from_utf8_lossy(&reply.body);
    match reply.status {
        200 => {
            let members = member::parse_members(&reply.body);
            members.map(Reply::Members).map_err(|error| go::error_text(&error))
        }
        404 => Ok(Reply::Unsupported),
        421 if reply.quorate => Ok(Reply::NotLeader(member::parse_id(text.trim()))),
        status => Err(format!("{status} {}", text.trim())),
    }
}

impl Server {
    /// Admits the member `new`, which has no data, and returns all members. This member must be the leader.
    ///
    /// If an existing member has one of the peer URLs of `new` and has never been active, nothing changes. Otherwise,
    /// `new` is added as a learner with a new id, after the removal of the existing member, if there is one.
    ///
    /// # Errors
    /// [`api::Error::NotLeader`], `TooManyLearners`, and those of [`Server::add_member`] and [`Server::remove_member`].
    /// `Error::Other` if the existing member still runs, or if the process at its URL does not confirm `ticket`.
    /// Compat: earlier releases send no ticket.
    pub(crate) async fn admit_member(
        &self,
        new: &Member,
        ticket: Option<u64>,
    ) -> Result<Arc<Cluster>, Error> {
        if !self.leads() {
            return Err(api::Error::NotLeader.into());
        }
        // Wait until this member has applied all committed membership changes.
        self.linearizable().await?;
        let cluster = self.cluster();
        let old = cluster.members().find(|member| shares_url(member, &new.peer_urls));
        if let Some(old) = old {
            if !self.has_been_active(old, new).await? {
                return Ok(cluster);
            }
            let id = member::format_id(old.id);
            // The old member still runs if it is this leader, or if this leader has a working connection to it.
            if old.id == self.id() || self.transport.active_since(old.id).is_some() {
                return Err(Error::Other(format!(
                    "member {id} has one of these peer URLs, and still runs: use another URL, or stop that member"
                )));
            }
            let learners = cluster.members().filter(|other| other.is_learner && other.id != old.id);
            if learners.count() >= self.config().max_learners {
                return Err(api::Error::TooManyLearners.into());
            }
            // Silence at the URL is no proof: the member may be restarting, and the sender may be an old copy elsewhere.
            if let Some(ticket) = ticket
                && !self.is_ticket_of(old.id, ticket).await
            {
                return Err(Error::Other(format!(
                    "the leader does not reach this process at the peer URL of member {id}: if that member has moved \
                     to another machine, stop this process. Otherwise, make the URL lead here"
                )));
            }
            tracing::warn!(
                member_id = id,
                name = old.name,
                "a member is rejoining without its data: removing it and adding it as a learner"
            );
            self.make_automatic_change(AutomaticChange::Remove(old.id)).await?;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // The id is derived from the URLs and the time, so it differs from the old id. The member publishes its name
        // at its first start.
        let learner = Member::new("", new.peer_urls.clone(), "", Some(now.as_secs()));
        let learner = Member { is_learner: true, ..learner };
        self.make_automatic_change(AutomaticChange::Add(&learner)).await?;
        self.shared.promotions.record_admission(learner.id);
        Ok(self.cluster())
    }

    /// Calls [`Shared::has_been_active`] with the progress that raft has recorded.
    async fn has_been_active(&self, old: &Member, new: &Member) -> Result<bool, Error> {
        let (reply, positions) = oneshot::channel();
        self.send_to_driver(Input::LogPositions { id: old.id, reply })?;
        let (matched, _) =
            positions.await.map_err(|_| api::Error::Stopped)?.ok_or(api::Error::NotLeader)?;
        Ok(self.shared.has_been_active(old, new, matched))
    }
}

impl Shared {
    /// Returns true if `old` may have acknowledged entries or voted. `new` is the same member without its data, and
    /// `matched` is the last index that `old` has acknowledged to this leader.
    pub(crate) fn has_been_active(&self, old: &Member, new: &Member, matched: Option<u64>) -> bool {
        // `was_active` has two checks for an earlier start:
        // - `old` has client URLs, which a member publishes at its first start.
        // - `old` has a name, and the cluster's version has risen, which happens only after all initial members have
        //   started. Passing `None` as the version disables this check.
        //
        // The second check can be wrong after a restore from a backup (see `Start::was_active`). So it is used only if
        // `new` has no client URLs, because the first check cannot detect the start of such a member.
        let version = self.cluster().version().filter(|_| new.client_urls.is_empty());
        // A member publishes its name and URLs only after it has connected and acknowledged its first log entries.
        was_active(old, version)
            || matched.is_some_and(|matched| matched > 0)
            || self.guard().has_met(old.id)
    }
}
