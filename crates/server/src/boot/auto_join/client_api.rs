//! Lets a member without data join a cluster whose leader runs etcd. Such a leader does not support Quorate's request
//! for admission. So this member changes its own entry in the list of members, as `etcdctl member remove` and
//! `member add` would. It sends these requests in the JSON form of the client API to the client URLs of the other
//! members.
//!
//! The requests use the TLS settings for peers, or those for clients with `--cluster-key-file`. They have no password or
//! token, so they fail if authentication is enabled.

use super::applicant::Applicant;
use crate::membership::decisions::KnownCluster;
use hyper::Method;
use member::Member;
use peer::PeerUrl;
use peer::internal::PeerRequest;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time limit of one request for a membership change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum size of a response in bytes. A response lists all members.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Makes one attempt to join the cluster, which can change its membership. `clusters` has the list of members that each
/// responding member has reported, and must not be empty.
///
/// Returns the list of members if all reports contain this member with the same id, and none shows that it has run
/// before. Otherwise, makes at most one membership change, and returns an error even if that change succeeds, so that
/// the caller tries again with new reports:
/// - if a report shows that this member has run before, removes its old entry;
/// - if no report contains this member, adds it as a learner.
pub(super) async fn admission(
    applicant: &Applicant<'_>,
    clusters: &[&KnownCluster],
) -> Result<Vec<Member>, String> {
    let own_entry = |cluster: &&KnownCluster| {
        let own = cluster.members.iter().find(|member| applicant.start.is_own(member));
        own.map(|own| (own.id, applicant.start.was_active(own, cluster.version)))
    };
    // Each element is the (id, was active) of this member in a report, or `None` if a report lacks this member. So the
    // set has a single element if all reports agree.
    let entries: BTreeSet<Option<(u64, bool)>> = clusters.iter().map(own_entry).collect();
    if let Some((id, _)) = entries.iter().flatten().find(|(_, was_active)| *was_active) {
        change(applicant, clusters, "remove", &json!({ "ID": id.to_string() })).await?;
        return Err("removed this member's old id from the cluster".to_owned());
    }
    if entries.len() > 1 {
        return Err("some members do not know the newest list of members yet".to_owned());
    }
    if entries.contains(&None) {
        let urls = &applicant.start.config.advertise_peer_urls;
        change(applicant, clusters, "add", &json!({ "peerURLs": urls, "isLearner": true })).await?;
        return Err("added this member as a learner".to_owned());
    }
    Ok(clusters[0].members.clone())
}

/// Sends a membership change to the client URLs of the other members, until one of them accepts it. `kind` is `add` or
/// `remove`.
async fn change(
    applicant: &Applicant<'_>,
    clusters: &[&KnownCluster],
    kind: &str,
    body: &Value,
) -> Result<(), String> {
    let others = clusters[0].members.iter().filter(|member| !applicant.start.is_own(member));
    let mut failures = Vec::new();
    for url in others.flat_map(|member| &member.client_urls) {
        match send(applicant, clusters[0].id, url, kind, body).await {
            Ok(()) => return Ok(()),
            Err(reason) => failures.push(format!("{url}: {reason}")),
        }
    }
    Err(format!(
        "this member needs `etcdctl member {kind}`, but the request failed on all client URLs: {}",
        failures.join("; ")
    ))
}

async fn send(
    applicant: &Applicant<'_>,
    cluster_id: u64,
    url: &str,
    kind: &str,
    body: &Value,
) -> Result<(), String> {
    let url = PeerUrl::parse(url).map_err(|error| go::error_text(&error))?;
    let request = PeerRequest {
        method: Method::POST,
        path: format!("/v3/cluster/member/{kind}"),
        content_type: Some("application/json"),
        body: body.to_string().into(),
        answer_bytes_max: RESPONSE_BYTES_MAX,
    };
    let response = peer::internal::request_once(
        applicant.client_dialer,
        &url,
        cluster_id,
        &request,
        CHANGE_TIMEOUT,
    )
    .await;
    let response = response.map_err(|error| go::error_text(&error))?;
    if response.status == 200 {
        return Ok(());
    }
    Err(format!("{} {}", response.status, String::from_utf8_lossy(&response.body).trim()))
}
