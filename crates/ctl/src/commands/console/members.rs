//! [`Members`]: finds the URLs at which the cluster's members respond, so that the console outlives its endpoints.
//!
//! A URL is *given* if it is one of the command's endpoints. Any other one comes from the member list, and can lead to
//! another store: behind a tunnel, `localhost:2379` is on this computer, and all default members have equal ids.
//!
//! Invariants:
//! - Calls that name no member use the given URLs while one of them serves.
//! - A member that has responded at a given URL is never called at another one.
//! - A change is sent only to a given URL, or to one that the operator has confirmed.

use api::etcdserverpb::{Member, StatusResponse};
use client::{Client, Code, Error};
use futures_util::future::{join_all, select_ok};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The page waits a little longer for a member.
const RESPONSE_TIME: Duration = Duration::from_millis(1800);

pub(super) struct Members {
    /// Its endpoints are the best URLs, which `follow` selects.
    reader: Client,
    /// Its endpoints are always given or confirmed.
    writer: Client,
    cluster_id: u64,
    /// Whether the endpoints of `reader` are given.
    uses_given: watch::Sender<bool>,
    routes: Mutex<Routes>,
}

/// The routes by their URLs.
type Routes = BTreeMap<String, Route>;

#[derive(Clone)]
struct Route {
    client: Client,
    is_given: bool,
    accepts_changes: bool,
    /// The member of the last response at this URL, if it was of this cluster.
    member: Option<u64>,
    /// The current members that have responded at this URL. A proxy or a load balancer has several.
    responders: BTreeSet<u64>,
}

/// The reason why a call is not sent.
pub(super) enum Failure {
    Error(Error),
    /// A change would be sent to these URLs, which the operator has not confirmed.
    Unconfirmed(Vec<String>),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl Route {
    fn new(client: Client, is_given: bool) -> Self {
        Self {
            client,
            is_given,
            accepts_changes: is_given,
            member: None,
            responders: BTreeSet::new(),
        }
    }

    /// Returns true if all calls at this URL have reached this member.
    fn leads_only_to(&self, id: u64) -> bool {
        self.responders.iter().eq([&id])
    }
}

fn has_given_url(routes: &Routes, id: u64) -> bool {
    routes.values().any(|route| route.is_given && route.leads_only_to(id))
}

impl Members {
    pub(super) fn new(client: Client, cluster_id: u64) -> client::Result<Self> {
        let given = client.endpoints();
        let route = |url: &str| Ok((url.to_owned(), Route::new(client.at(url)?, true)));
        let routes = given.iter().map(|url| route(url)).collect::<client::Result<Routes>>()?;
        let writer = client.at(&given[0])?;
        writer.set_endpoints(&given)?;
        let uses_given = watch::Sender::new(true);
        Ok(Self { reader: client, writer, cluster_id, uses_given, routes: Mutex::new(routes) })
    }

    fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the given URLs, and the other URLs that have led to a member.
    pub(super) fn urls(&self) -> Vec<String> {
        let routes = self.routes();
        let used = routes.iter().filter(|(_, route)| route.is_given || route.member.is_some());
        used.map(|(url, _)| url.clone()).collect()
    }

    /// Selects the URLs for calls that name no member, and reads the member list.
    pub(super) async fn follow(&self) {
        let routes = self.routes().clone();
        let statuses =
            join_all(routes.iter().map(|(url, route)| self.status(url, &route.client))).await;
        // Voters with a leader are best, and the given ones among them.
        let mut ranks = BTreeMap::<_, Vec<_>>::new();
        for ((url, route), status) in routes.iter().zip(statuses) {
            if let Ok(StatusResponse { is_learner: false, leader, .. }) = status {
                ranks.entry((leader != 0, route.is_given)).or_default().push(url);
            }
        }
        if let Some(((_, is_given), urls)) = ranks.pop_last() {
            self.reader.set_endpoints(urls).expect("each URL has a client");
            self.uses_given.send_replace(is_given);
        }
        if let Ok(Ok(list)) = timeout(RESPONSE_TIME, self.reader.member_list(false)).await {
            self.update_routes(&list.members);
        }
    }

    /// Adds the URLs of the members that have no given one, and removes all other URLs from earlier lists.
    fn update_routes(&self, members: &[Member]) {
        let mut routes = self.routes();
        for route in routes.values_mut().filter(|route| route.responders.len() > 1) {
            route.responders.retain(|id| members.iter().any(|member| member.id == *id));
        }
        let others = members.iter().filter(|member| !has_given_url(&routes, member.id));
        let clients =
            others.flat_map(|member| &member.client_urls).flat_map(|url| self.reader.at(url));
        let listed =
            BTreeMap::from_iter(clients.map(|client| (client.endpoints()[0].to_string(), client)));
        routes.retain(|url, route| route.is_given || listed.contains_key(url));
        for (url, client) in listed {
            routes.entry(url).or_insert_with(|| Route::new(client, false));
        }
    }

    /// Fails unless a member responds that may be called at this URL.
    async fn status(&self, url: &str, client: &Client) -> client::Result<StatusResponse> {
        let status = timeout(RESPONSE_TIME, client.status()).await.map_err(|_| no_response())??;
        let header = status.header.filter(|header| header.cluster_id == self.cluster_id);
        let member = header.map(|header| header.member_id);
        let mut routes = self.routes();
        let has_given_url = member.is_some_and(|id| has_given_url(&routes, id));
        let route = routes.get_mut(url).ok_or_else(no_response)?;
        route.member = member.filter(|_| route.is_given || !has_given_url);
        route.responders.extend(route.member);
        route.member.map(|_| status).ok_or_else(no_response)
    }

    /// Permits changes at a URL.
    pub(super) fn confirm(&self, url: &str) {
        if let Some(route) = self.routes().get_mut(url) {
            route.accepts_changes = true;
        }
    }

    /// Returns the client for a call, which can name a member.
    pub(super) async fn client(
        &self,
        member: Option<u64>,
        is_change: bool,
    ) -> Result<Client, Failure> {
        let client = match member {
            Some(id) => self.client_of(id).await?,
            None => self.reader.clone(),
        };
        if !is_change {
            return Ok(client);
        }
        let routes = self.routes();
        let urls = client.endpoints().into_iter().map(|url| url.to_string());
        let (permitted, others): (Vec<_>, _) =
            urls.partition(|url| routes.get(url).is_some_and(|route| route.accepts_changes));
        if permitted.is_empty() {
            return Err(Failure::Unconfirmed(others));
        }
        if member.is_some() {
            return Ok(client);
        }
        // The endpoints of `reader` could change before the call is sent.
        self.writer.set_endpoints(permitted)?;
        Ok(self.writer.clone())
    }

    /// Returns a future that completes when calls return from other URLs to the given ones. If they use the given
    /// ones now, it never completes.
    pub(super) fn return_to_given(&self) -> impl Future<Output = ()> + use<> {
        let mut uses_given = self.uses_given.subscribe();
        let is_elsewhere = !*uses_given.borrow();
        async move {
            if !is_elsewhere || uses_given.wait_for(|uses_given| *uses_given).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn client_of(&self, id: u64) -> client::Result<Client> {
        let mut routes = self.routes().clone();
        let is_of_member = |route: &Route| route.member == Some(id) && route.leads_only_to(id);
        if routes.values().any(is_of_member) {
            routes.retain(|_, route| is_of_member(route));
        }
        let attempts = routes.into_iter().map(|(url, Route { client, .. })| {
            Box::pin(async move {
                let header = self.status(&url, &client).await?.header;
                if header.is_some_and(|header| header.member_id == id) {
                    Ok(client)
                } else {
                    Err(no_response())
                }
            })
        });
        Ok(select_ok(Vec::from_iter(attempts)).await?.0)
    }
}

fn no_response() -> Error {
    Error::Other {
        code: Code::Unavailable,
        message: "The member does not respond at a URL that this computer reaches.".to_owned(),
    }
}
