//! Collects the facts of all members at the same time, within [`LIST_TIMEOUT`] and [`MEMBER_TIMEOUT`].

use crate::metrics::Page;
use api::etcdserverpb::{self as pb, StatusResponse};
use api::quoratepb::{ActivityRequest, ActivityResponse, FactsRequest, FactsResponse};
use bytes::Bytes;
use client::{Client, Error, EtcdError};
use futures_util::future::{join_all, select_ok};
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::{Request, Response};
use net::{Address, Dialer};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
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
    /// The endpoints that have not sent it, with the reasons.
    pub(crate) failures: Vec<String>,
    pub(crate) has_member_without_leader: bool,
}

/// One member of an examined cluster.
#[derive(Debug)]
pub struct Member {
    /// Its entry in the list of members.
    pub info: pb::Member,
    /// Its responses, or the reason why there are none.
    pub observation: Result<Observation, String>,
}

/// The responses of a member.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The client URL that has responded.
    pub url: String,
    /// The response to `Maintenance.Status`.
    pub status: StatusResponse,
    /// Without a `release`, they are derived from the metrics.
    pub facts: Option<FactsResponse>,
    pub(crate) activity: ActivityResponse,
    /// Whether a linearizable read has succeeded.
    pub(crate) is_serving: bool,
    /// Bounds of the seconds by which the member's clock is ahead of ours.
    pub(crate) clock: Option<RangeInclusive<f64>>,
}

fn seconds(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

fn reason(error: Error) -> String {
    match error {
        Error::TimedOut { cause, .. } => cause.as_deref().unwrap_or("no response").to_owned(),
        error => error.to_string(),
    }
}

impl Access {
    /// Uses the endpoints, the TLS settings and the user of a client.
    pub fn new(config: client::Config) -> client::Result<Self> {
        let dialer = Dialer::new(&config.tls_options())
            .map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(Self {
            endpoints: config
                .clone()
                .connect()?
                .endpoints()
                .iter()
                .map(ToString::to_string)
                .collect(),
            config: config.requires_leader(false),
            dialer,
        })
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
    ) -> Option<(FactsResponse, Option<RangeInclusive<f64>>)> {
        let sent = seconds(SystemTime::now());
        if let Ok(facts) =
            client.call::<_, FactsResponse>("/quoratepb.Doctor/Facts", &request).await
        {
            let clock = facts.end_time as f64 / 1e3 - seconds(SystemTime::now())
                ..=facts.start_time as f64 / 1e3 - sent;
            return Some((facts, Some(clock)));
        }
        let (earlier, _) = self.metrics(url).await?;
        sleep(Duration::from_millis(OBSERVED_MILLIS.into())).await;
        let (page, clock) = self.metrics(url).await?;
        Some((page.facts_since(&earlier, sent), clock))
    }

    async fn observe(&self, url: &str, request: FactsRequest) -> Result<Observation, String> {
        let (deadline, client) =
            (Instant::now() + MEMBER_TIMEOUT, self.client(url, MEMBER_TIMEOUT).map_err(reason)?);
        let status = client.status().await.map_err(reason)?;
        let activity = ActivityRequest {
            period: OBSERVED_MILLIS.into(),
            limit: 1000,
            ..ActivityRequest::default()
        };
        let (read, facts, activity) = tokio::join!(
            timeout_at(deadline, client.get("health").count_only()),
            timeout_at(deadline, self.facts(&client, url, request)),
            timeout_at(deadline, client.call("/quoratepb.Usage/Activity", &activity)),
        );
        let (facts, clock) = facts.ok().flatten().unzip();
        Ok(Observation {
            url: url.to_owned(),
            status,
            facts,
            activity: activity.ok().and_then(Result::ok).unwrap_or_default(),
            is_serving: matches!(
                read,
                Ok(Ok(_) | Err(Error::Refused(EtcdError::PermissionDenied | EtcdError::UserEmpty)))
            ),
            clock: clock.flatten(),
        })
    }
}

/// Fails if the members reject the user.
pub async fn examine(access: &Access, request: FactsRequest) -> client::Result<Cluster> {
    let list = |url: &str, linearizable| {
        let client = access.client(url, LIST_TIMEOUT);
        Box::pin(async move {
            // A member that is cut off can have an old list, so the others get a head start.
            sleep(if linearizable { Duration::ZERO } else { LIST_TIMEOUT / 6 }).await;
            client?.member_list(linearizable).await
        })
    };
    let members = match select_ok(
        access.endpoints.iter().flat_map(|url| [list(url, true), list(url, false)]),
    )
    .await
    {
        Ok((list, _)) => list.members,
        Err(
            error @ Error::Refused(
                EtcdError::AuthFailed
                | EtcdError::UserEmpty
                | EtcdError::PermissionDenied
                | EtcdError::InvalidAuthToken,
            ),
        ) => return Err(error),
        Err(error) => {
            // A login needs a quorum, but the metrics do not.
            let pages = join_all(
                access.endpoints.iter().map(|url| timeout(LIST_TIMEOUT, access.metrics(url))),
            )
            .await;
            let has_member_without_leader = pages
                .into_iter()
                .flatten()
                .flatten()
                .any(|(page, _)| page.value("etcd_server_has_leader") == Some(0.0));
            return Ok(Cluster {
                members: Vec::new(),
                failures: vec![format!("{}: {}", access.endpoints.join(", "), reason(error))],
                has_member_without_leader,
            });
        }
    };
    let mut urls = Vec::from_iter(
        access
            .endpoints
            .iter()
            .chain(members.iter().flat_map(|member| &member.client_urls))
            .cloned(),
    );
    urls.sort();
    urls.dedup();
    let observed: BTreeMap<_, _> = urls
        .iter()
        .zip(join_all(urls.iter().map(|url| access.observe(url, request))).await)
        .collect();
    let members = members.into_iter().map(|info| {
        let own = observed
            .values()
            .flatten()
            .find(|found| found.status.header.is_some_and(|header| header.member_id == info.id));
        let observation = own.cloned().ok_or_else(|| {
            match info.client_urls.first().map(|url| (url, &observed[url])) {
                None => "it has never started".to_owned(),
                Some((url, Ok(_))) => format!("{url} leads to another member"),
                Some((url, Err(reason))) if reason.starts_with(url) => reason.clone(),
                Some((url, Err(reason))) => format!("{url}: {reason}"),
            }
        });
        Member { info, observation }
    });
    let mut members = Vec::from_iter(members);
    members.sort_by_key(Member::name);
    Ok(Cluster { members, ..Cluster::default() })
}

impl Member {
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
