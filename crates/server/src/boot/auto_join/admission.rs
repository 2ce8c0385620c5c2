//! Admission: the request with which a member without data gets an entry in the list of members. The leader decides
//! (`requests/admission.rs`), because it has the newest list,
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

use super::applicant::Applicant;
use super::client_api;
use crate::membership::decisions::KnownCluster;
use crate::membership::join::{JoinedCluster, MEMBERS_REPLY_BYTES_MAX};
use crate::membership::neighbours::Refusal;
use crate::peer_messages::Path;
use member::Member;
use peer::PeerUrl;
use peer::internal::PeerRequest;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// Time limit of one request for admission. The leader makes up to two membership changes (it removes the old entry and
/// adds a learner). With the default election timeout, each can take twelve seconds: five to wait for enough healthy
/// voters, and seven for the proposal (`Config::request_timeout`).
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(40);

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
pub(crate) async fn request(
    applicant: &Applicant<'_>,
    clusters: &[&KnownCluster],
    never_started: bool,
) -> Result<JoinedCluster, Refusal> {
    let mut urls: VecDeque<&str> = clusters.iter().map(|cluster| &*cluster.url).collect();
    let (mut tried_urls, mut refusal) = (BTreeSet::new(), Refusal::NoLeader);
    while let Some(url) = urls.pop_front() {
        if !tried_urls.insert(url) {
            continue;
        }
        match request_at(applicant, url, clusters[0].id).await {
            Ok(Reply::Members(members)) => {
                return own_identity(applicant, clusters, members).map_err(Refusal::Other);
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
            Ok(Reply::Unsupported) => match client_api::admission(applicant, clusters).await {
                Ok(members) => {
                    return own_identity(applicant, clusters, members).map_err(Refusal::Other);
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
    applicant: &Applicant<'_>,
    clusters: &[&KnownCluster],
    members: Vec<Member>,
) -> Result<JoinedCluster, String> {
    let own = members.iter().find(|member| applicant.start.is_own(member));
    let id = own.ok_or("the member list does not contain this member")?.id;
    let version = clusters.iter().find_map(|cluster| cluster.version);
    JoinedCluster::new(id, clusters[0].id, version, members).map_err(|error| go::error_text(&error))
}

async fn request_at(
    applicant: &Applicant<'_>,
    url: &str,
    cluster_id: u64,
) -> Result<Reply, String> {
    let (peer, config) =
        (PeerUrl::parse(url).map_err(|error| go::error_text(&error))?, applicant.start.config);
    let own = Member {
        peer_urls: config.advertise_peer_urls.clone(),
        client_urls: config.advertise_client_urls.clone(),
        ..Member::default()
    };
    let query = format!("?ticket={:x}", applicant.ticket);
    // The body is JSON, so replace the content type that `post_protobuf` sets.
    let request = PeerRequest {
        content_type: Some("application/json"),
        ..PeerRequest::post_protobuf(
            &format!("{}{query}", Path::Join),
            own.to_json().into(),
            MEMBERS_REPLY_BYTES_MAX.get(),
        )
    };
    let reply = peer::internal::request_once(
        applicant.dialer,
        &peer,
        cluster_id,
        &request,
        ADMISSION_TIMEOUT,
    )
    .await;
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
