//! Collects the facts of all members within [`LIST_TIMEOUT`] and [`MEMBER_TIMEOUT`], on two paths at the same time: from
//! each member's client URLs, and from one member that requests them from its peers.
//!
//! Invariant: a member that responds at a given endpoint is examined there. Its advertised URLs can lead to another store
//! with the same ids, as behind a tunnel.

use crate::freezes::{self, FrozenPrefix};
use crate::metrics::Page;
use crate::texts::reason;
use api::etcdserverpb::{self as pb, StatusResponse};
use api::quoratepb::{
    ActivityRequest, ActivityResponse, CollectResponse, FactsRequest, FactsResponse, RulesRequest,
    RulesResponse,
};
use bytes::Bytes;
use client::{Client, Error, EtcdError};
use futures_util::FutureExt as _;
use futures_util::StreamExt as _;
use futures_util::future::{join_all, maybe_done, select_ok};
use futures_util::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::{Request, Response};
use net::{Address, Dialer};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::pin::pin;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Instant, sleep, timeout, timeout_at};

const LIST_TIMEOUT: Duration = Duration::from_millis(1800);
const MEMBER_TIMEOUT: Duration = Duration::from_millis(2600);
const OBSERVED_MILLIS: u16 = 1000;
const PAGE_BYTES_MAX: usize = 32 << 20;

/// The settings with which the doctor reaches members.
pub struct Access {
    config: client::Config,
    /// For pages other than gRPC.
    dialer: Dialer,
    endpoints: Vec<String>,
}

/// The result of an examination.
#[derive(Debug, Default)]
pub struct Cluster {
    /// Empty if no member has sent the list.
    pub members: Vec<Member>,
    /// The result of the comparison with a prepared folder, if the caller has one.
    pub folder_differences: Vec<crate::folder::Difference>,
    /// The id that came with the list of members.
    pub(crate) id: u64,
    /// The ids of the members whose client URL serves another cluster, each with the response there.
    pub(crate) strays: BTreeMap<u64, Observation>,
    /// The endpoints that have not sent the list, with the reasons.
    pub(crate) failures: Vec<String>,
    /// The endpoints whose metrics show no leader, with the ids of the members to which they have no connection.
    pub(crate) without_leader: Vec<(String, Vec<u64>)>,
    /// The endpoints whose metrics show lost votes or entries. They have left their cluster, which may still serve.
    pub(crate) withdrawn: Vec<String>,
}

/// One member of an examined cluster.
#[derive(Debug)]
pub struct Member {
    /// Its entry in the list of members.
    pub info: pb::Member,
    /// Its responses, or the reason why there are none.
    pub observation: Result<Observation, String>,
    /// The first error at one of its client URLs.
    pub(crate) client_error: Option<String>,
    /// The error with which it has failed to send its facts to a peer.
    pub(crate) relay_error: Option<String>,
}

/// The responses of a member.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The client URL that has responded; empty if a peer has relayed the facts.
    pub url: String,
    /// The response to `Maintenance.Status`.
    pub status: StatusResponse,
    /// Without a `release`, they are derived from the metrics.
    pub facts: Option<FactsResponse>,
    pub(crate) activity: ActivityResponse,
    /// The member's own list, if it is current and has not changed during the examination.
    pub(crate) members: Vec<pb::Member>,
    /// Empty unless the member serves, and the user is root.
    pub(crate) freezes: Vec<FrozenPrefix>,
    pub(crate) is_quorate: bool,
    /// Whether a linearizable read has succeeded.
    pub(crate) is_serving: bool,
    /// Bounds of the seconds by which the member's clock is ahead of ours.
    pub(crate) clock: Option<RangeInclusive<f64>>,
}

fn seconds(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

fn clock(facts: &FactsResponse, sent: f64) -> RangeInclusive<f64> {
    facts.end_time as f64 / 1e3 - seconds(SystemTime::now())..=facts.start_time as f64 / 1e3 - sent
}

/// Returns true if the operator must specify another user, whatever the state of the cluster is.
fn is_about_user(error: &Error) -> bool {
    use EtcdError::{AuthFailed, InvalidAuthToken, PermissionDenied, UserEmpty};
    matches!(error, Error::Refused(AuthFailed | UserEmpty | PermissionDenied | InvalidAuthToken))
}

impl Observation {
    fn of_facts(mut facts: FactsResponse, sent: f64) -> Self {
        Self {
            url: String::new(),
            status: facts.status.clone().unwrap_or_default(),
            activity: facts.activity.take().unwrap_or_default(),
            members: Vec::new(),
            freezes: Vec::new(),
            is_quorate: true,
            is_serving: facts.is_serving,
            clock: Some(clock(&facts, sent)),
            facts: Some(facts),
        }
    }

    pub(crate) fn header(&self) -> pb::ResponseHeader {
        self.status.header.unwrap_or_default()
    }

    /// Returns the facts, if they have everything that the verdict "well" needs.
    pub(crate) fn complete_facts(&self) -> Option<&FactsResponse> {
        self.facts.as_ref().filter(|facts| facts.status.is_some())
    }
}

impl Access {
    /// Uses the endpoints, the TLS settings and the user of a client.
    pub fn new(config: client::Config) -> client::Result<Self> {
        let dialer = client::internal::http1_dialer(&config)
            .map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(Self {
            endpoints: config
                .clone()
                .connect()?
                .endpoints()
                .iter()
                .map(ToString::to_string)
                .collect(),
            config: config.requires_leader(false).allow_old(),
            dialer,
        })
    }

    /// Returns the URLs of the endpoints.
    #[must_use]
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Returns a client that also logs in at this member only.
    fn client(&self, url: &str, limit: Duration) -> client::Result<Client> {
        self.config.clone().only(url).timeout(limit).connect()
    }

    /// Returns a page of a member's client port. The caller must limit the time.
    pub async fn get(&self, url: &str, path: &str) -> Option<Response<Bytes>> {
        let address = Address::parse(url).ok()?;
        let stream = self.dialer.connect(&address, MEMBER_TIMEOUT).await.ok()?;
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(hyper_util::rt::TokioIo::new(stream))
                .await
                .ok()?;
        tokio::spawn(connection);
        let request = Request::get(path)
            .header("host", address.host_header())
            .body(Empty::<Bytes>::new())
            .ok()?;
        let (head, body) = sender.send_request(request).await.ok()?.into_parts();
        let body = Limited::new(body, PAGE_BYTES_MAX).collect().await.ok()?.to_bytes();
        head.status.is_success().then(|| Response::from_parts(head, body))
    }

    async fn metrics(&self, url: &str) -> Option<(Page, Option<RangeInclusive<f64>>)> {
        let sent = seconds(SystemTime::now());
        let response = self.get(url, "/metrics").await?;
        let date = response
            .headers()
            .get("date")
            .and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok())
            .map(seconds);
        // The header has whole seconds, and servers cache it for one.
        let clock = date.map(|date| date - seconds(SystemTime::now())..=date + 2.0 - sent);
        Some((Page(String::from_utf8_lossy(response.body()).into_owned()), clock))
    }

    async fn facts(
        &self,
        client: &Client,
        url: &str,
        request: FactsRequest,
    ) -> Option<Observation> {
        let sent = seconds(SystemTime::now());
        if let Ok(facts) =
            client.call::<_, FactsResponse>("/quoratepb.Doctor/Facts", &request).await
        {
            return Some(Observation::of_facts(facts, sent));
        }
        let (earlier, _) = self.metrics(url).await?;
        sleep(Duration::from_millis(OBSERVED_MILLIS.into())).await;
        let (page, clock) = self.metrics(url).await?;
        // A user other than root still sees its own limits.
        let rules: client::Result<RulesResponse> =
            client.call("/quoratepb.Rules/List", &RulesRequest {}).await;
        let facts = Some(FactsResponse {
            rules: rules.unwrap_or_default().rules,
            ..page.facts_since(&earlier, sent)
        });
        Some(Observation { facts, clock, is_quorate: page.is_of_quorate(), ..<_>::default() })
    }

    /// Returns a client for one member, and its status.
    async fn connect(&self, url: &str) -> client::Result<(Client, StatusResponse)> {
        let client = self.client(url, MEMBER_TIMEOUT)?;
        match client.status().await {
            // A learner checks no password, but accepts the token of a voter.
            Err(Error::Refused(EtcdError::NotSupportedForLearner)) => {
                let voters = self.config.clone().timeout(MEMBER_TIMEOUT).connect()?;
                voters.log_in().await?;
                let client = voters.at(url)?;
                client.status().await.map(|status| (client, status))
            }
            status => status.map(|status| (client, status)),
        }
    }

    async fn observe(
        &self,
        url: &str,
        connection: impl Future<Output = client::Result<(Client, StatusResponse)>>,
        request: FactsRequest,
    ) -> client::Result<Observation> {
        let deadline = Instant::now() + MEMBER_TIMEOUT;
        let (client, status) = connection.await?;
        let activity = ActivityRequest {
            period: OBSERVED_MILLIS.into(),
            limit: 1000,
            ..ActivityRequest::default()
        };
        let read = async {
            // This call passes through the log. A member of etcd serves the next read only after it has synced that entry.
            drop(client.alarms().await);
            client.get("health").count_only().await
        };
        let list = async || {
            Some(timeout_at(deadline, client.member_list(false)).await.ok()?.ok()?.members)
        };
        let (earlier_list, read, found, activity) = tokio::join!(
            list(),
            timeout_at(deadline, read),
            timeout_at(deadline, self.facts(&client, url, request)),
            timeout_at(deadline, client.call("/quoratepb.Usage/Activity", &activity)),
        );
        let is_serving = matches!(
            read,
            Ok(Ok(_) | Err(Error::Refused(EtcdError::PermissionDenied | EtcdError::UserEmpty)))
        );
        let is_current = is_serving && list().await == earlier_list;

        // Only root receives the complete facts, so no member denies this read.
        let mut found = found.ok().flatten().unwrap_or_default();
        if is_serving
            && found.complete_facts().is_some()
            && let Ok(Ok(freezes)) = timeout_at(deadline, freezes::read(&client)).await
        {
            found.freezes = freezes;
        }
        Ok(Observation {
            members: earlier_list.filter(|_| is_current).unwrap_or_default(),
            url: url.to_owned(),
            status,
            activity: activity.ok().and_then(Result::ok).unwrap_or_default(),
            is_serving,
            ..found
        })
    }

    /// Examines the endpoints, and the client URLs of the members that have responded at none of them by `deadline`. The
    /// results have this order.
    async fn observe_all(
        &self,
        (cluster_id, members): (u64, &[pb::Member]),
        deadline: Instant,
        request: FactsRequest,
    ) -> Vec<(String, client::Result<Observation>)> {
        let connect = |url: String| async move { self.connect(&url).await }.shared();
        let observe = |url: String, connection| async move {
            let found = self.observe(&url, connection, request).await;
            (url, found)
        };
        let connections = Vec::from_iter(self.endpoints.iter().cloned().map(connect));
        let given = self.endpoints.iter().cloned().zip(connections.clone());
        let given = join_all(given.map(|(url, connection)| observe(url, connection)));
        let statuses =
            join_all(connections.into_iter().map(|connection| timeout_at(deadline, connection)));
        let advertised = async {
            let mut responders = BTreeSet::new();
            for (_, status) in statuses.await.into_iter().flatten().flatten() {
                responders
                    .extend(status.header.map(|header| (header.cluster_id, header.member_id)));
            }
            let others =
                members.iter().filter(|member| !responders.contains(&(cluster_id, member.id)));
            let mut urls =
                BTreeSet::from_iter(others.flat_map(|member| member.client_urls.clone()));
            urls.retain(|url| !self.endpoints.contains(url));
            join_all(urls.into_iter().map(|url| observe(url.clone(), connect(url)))).await
        };
        let (given, advertised) = tokio::join!(given, advertised);
        [given, advertised].concat()
    }

    /// Lets the first endpoint that responds collect the facts of all members.
    async fn collect(&self, request: FactsRequest) -> Option<CollectResponse> {
        let clients = self.endpoints.iter().map(|url| {
            Box::pin(async {
                let client = self.client(url, LIST_TIMEOUT + MEMBER_TIMEOUT)?;
                client.status().await.map(|_| client)
            })
        });
        let collected = async {
            let (client, _) = select_ok(clients).await?;
            client.call("/quoratepb.Examination/Collect", &request).await
        };
        timeout(LIST_TIMEOUT + MEMBER_TIMEOUT, collected).await.ok()?.ok()
    }

    /// Returns the id of a cluster and its members, or the last error of each endpoint.
    async fn members(&self) -> Result<(u64, Vec<pb::Member>), BTreeMap<&str, Error>> {
        let list = async |url, linearizable| {
            // A member that is cut off can have an old list, so the others get a head start.
            sleep(if linearizable { Duration::ZERO } else { LIST_TIMEOUT / 6 }).await;
            let list = async { self.client(url, LIST_TIMEOUT)?.member_list(linearizable).await };
            (url, list.await)
        };
        let lists = self.endpoints.iter().flat_map(|url| [list(&**url, true), list(&**url, false)]);
        let (mut lists, mut errors) = (FuturesUnordered::from_iter(lists), BTreeMap::new());
        while let Some((url, list)) = lists.next().await {
            match list {
                Ok(list) => return Ok((list.header.unwrap_or_default().cluster_id, list.members)),
                Err(error) => drop(errors.insert(url, error)),
            }
        }
        Err(errors)
    }

    /// Describes a cluster that has sent no list. A login needs a quorum, but the metrics do not.
    async fn without_members(&self, failures: Vec<String>) -> Cluster {
        let mut cluster = Cluster { failures, ..Cluster::default() };
        let pages = self.endpoints.iter().map(async |url| {
            let (page, _) = timeout(MEMBER_TIMEOUT, self.metrics(url)).await.ok()??;
            Some((url.clone(), page))
        });
        let pages = Vec::from_iter(join_all(pages).await.into_iter().flatten());
        // One member without a leader does not prove that the others have none.
        let has_leader =
            pages.iter().any(|(_, page)| page.value("etcd_server_has_leader") == Some(1.0));
        for (url, page) in pages {
            if page.value(r#"quorate_damage{part="promises"}"#) == Some(1.0) {
                cluster.withdrawn.push(url);
            } else if !has_leader && page.value("etcd_server_has_leader") == Some(0.0) {
                cluster.without_leader.push((url, page.missing_peers()));
            }
        }
        cluster
    }

    /// Examines the members at their client URLs.
    async fn examine(&self, request: FactsRequest) -> client::Result<Cluster> {
        let deadline = Instant::now() + LIST_TIMEOUT;
        let (mut id, mut members) = match self.members().await {
            // Compat: a gRPC proxy lists itself as the only member, without an id.
            Ok((_, members)) if members.iter().any(|member| member.id == 0) => {
                let endpoints = self.endpoints.join(", ");
                let failure = format!("{endpoints}: this is a gRPC proxy, which hides the members");
                return Ok(self.without_members(vec![failure]).await);
            }
            Ok(list) => list,
            Err(errors) => {
                if let Some(error) = errors.values().find(|error| is_about_user(error)) {
                    return Err(error.clone());
                }
                let failures =
                    errors.into_iter().map(|(url, error)| format!("{url}: {}", reason(error)));
                return Ok(self.without_members(failures.collect()).await);
            }
        };
        let observed = self.observe_all((id, &members), deadline, request).await;
        require_accepted_user(&observed)?;
        let observed =
            Vec::from_iter(observed.into_iter().map(|(url, found)| (url, found.map_err(reason))));
        let at =
            |url: &String| observed.iter().find(|(other, _)| other == url).map(|(_, found)| found);
        let at_endpoints =
            Vec::from_iter(self.endpoints.iter().filter_map(|url| at(url)?.as_ref().ok()));
        if at_endpoints.iter().any(|found| found.header().cluster_id != id) {
            let witness = with_all_endpoints(&at_endpoints)?;
            (id, members) = (witness.header().cluster_id, witness.members.clone());
        }
        let mut strays = BTreeMap::new();
        let members = members.into_iter().map(|info| {
            // An emptied member that creates a cluster of its own can get its old id again.
            let own = observed.iter().flat_map(|(_, found)| found).find(|found| {
                found.header().member_id == info.id && found.header().cluster_id == id
            });
            let observation = own.cloned().ok_or_else(|| {
                let Some(url) = info.client_urls.first() else {
                    return "it has never started".to_owned();
                };
                match at(url) {
                    None => format!("{url} is not in --endpoints"),
                    Some(Ok(found)) if found.header().cluster_id != id => {
                        strays.insert(info.id, found.clone());
                        format!("{url} leads to another cluster")
                    }
                    Some(Ok(_)) => format!("{url} leads to another member"),
                    Some(Err(reason)) if reason.starts_with(url) => reason.clone(),
                    Some(Err(reason)) => format!("{url}: {reason}"),
                }
            });
            let client_error = info.client_urls.iter().find_map(|url| at(url)?.clone().err());
            Member { info, observation, client_error, relay_error: None }
        });
        let members = members.collect();
        Ok(Cluster { members, id, strays, ..Cluster::default() })
    }
}

/// Fails if a member rejects the user, and no other one serves. The members that reject the user may then be a working quorum,
/// while only one that is cut off responds, because it has missed a change of the authentication.
fn require_accepted_user(observed: &[(String, client::Result<Observation>)]) -> client::Result<()> {
    let results = || observed.iter().map(|(_, found)| found);
    let is_serving = results().flatten().any(|found| found.is_serving);
    match results().filter_map(|found| found.as_ref().err()).find(|error| is_about_user(error)) {
        Some(error) if !is_serving => Err(error.clone()),
        _ => Ok(()),
    }
}

/// Among the endpoints of several clusters, returns one whose cluster lists all others as its client URLs. The endpoints are
/// then right, and some members serve the wrong cluster.
fn with_all_endpoints<'a>(endpoints: &[&'a Observation]) -> client::Result<&'a Observation> {
    let covers = |witness: &Observation, other: &Observation| {
        other.header().cluster_id == witness.header().cluster_id
            || witness.members.iter().any(|member| member.client_urls.contains(&other.url))
    };
    let mut witnesses = endpoints.iter().copied().filter(|found| !found.members.is_empty());
    witnesses.find(|witness| endpoints.iter().all(|other| covers(witness, other))).ok_or_else(|| {
        let urls = endpoints.iter().map(|found| (found.header().cluster_id, &*found.url));
        let urls = Vec::from_iter(BTreeMap::from_iter(urls).into_values()).join(" and ");
        Error::Invalid(format!(
            "{urls} belong to different clusters: correct --endpoints. If they should be one cluster, examine each endpoint alone"
        ))
    })
}

/// Fails if the members reject the user.
pub async fn examine(access: &Access, request: FactsRequest) -> client::Result<Cluster> {
    examine_with(access, request, access.collect(request)).await
}

/// Like [`examine`], for a member that collects the facts of its peers itself.
pub async fn examine_with(
    access: &Access,
    request: FactsRequest,
    collected: impl Future<Output = Option<CollectResponse>>,
) -> client::Result<Cluster> {
    let (sent, mut collected) = (seconds(SystemTime::now()), pin!(maybe_done(collected)));
    let mut cluster = tokio::select! {
        cluster = access.examine(request) => cluster?,
        never = async { collected.as_mut().await; std::future::pending().await } => never,
    };
    if cluster.members.is_empty() || !cluster.members.iter().all(Member::is_fully_examined) {
        collected.as_mut().await;
        if let Some(Some(collected)) = collected.take_output() {
            cluster.add(collected, sent);
        }
    }
    cluster.members.sort_by_key(Member::name);
    Ok(cluster)
}

impl Cluster {
    /// Fills the gaps with the facts that a member has collected.
    fn add(&mut self, collected: CollectResponse, sent: f64) {
        if self.members.is_empty() {
            let error = self.failures.join("; ");
            let members = collected.members.iter().filter_map(|entry| entry.member.clone());
            let members = members.map(|info| Member {
                info,
                observation: Err(error.clone()),
                client_error: Some(error.clone()),
                relay_error: None,
            });
            *self = Self { members: members.collect(), ..Self::default() };
        }
        // The member that has collected them can belong to another cluster.
        let cluster_id = self.id;
        let is_own = |facts: &FactsResponse| {
            let header = facts.status.as_ref().and_then(|status| status.header);
            cluster_id == 0 || header.is_none_or(|header| header.cluster_id == cluster_id)
        };
        for entry in collected.members {
            let id = entry.member.unwrap_or_default().id;
            let lacking = self
                .members
                .iter_mut()
                .find(|member| member.info.id == id && !member.is_fully_examined());
            match (lacking, entry.facts.filter(is_own)) {
                (Some(member), Some(facts)) => {
                    let url = member
                        .observation
                        .as_ref()
                        .map(|found| found.url.clone())
                        .unwrap_or_default();
                    let found = Observation { url, ..Observation::of_facts(facts, sent) };
                    member.observation = Ok(found);
                }
                (Some(member), None) => {
                    member.relay_error = Some(entry.error).filter(|error| !error.is_empty())
                }
                (None, _) => {}
            }
        }
    }
}

impl Member {
    pub(crate) fn is_fully_examined(&self) -> bool {
        self.observation.as_ref().is_ok_and(|found| found.complete_facts().is_some())
    }

    /// Returns the name for reports.
    #[must_use]
    pub fn name(&self) -> String {
        if self.info.name.is_empty() {
            format!("{:x}", self.info.id)
        } else {
            self.info.name.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_user_ends_the_examination_only_if_no_member_serves() {
        for is_serving in [false, true] {
            let found = Observation { is_serving, ..Observation::default() };
            let results = [Ok(found), Err(Error::Refused(EtcdError::AuthFailed))];
            let observed = results.map(|result| (String::new(), result));
            assert_eq!(require_accepted_user(&observed).is_ok(), is_serving);
        }
    }
}
