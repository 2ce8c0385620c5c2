//! [`Members`]: finds the URLs at which the cluster's members respond, so that the console outlives its endpoints.
//!
//! Invariant: a URL is used only after it has responded for this cluster. Behind a tunnel, a member's URL can lead to another one.

use api::etcdserverpb::{ResponseHeader, StatusResponse};
use client::{Client, Code, Error};
use futures_util::future::{join_all, select_ok};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::timeout;

/// The page waits a little longer for a member.
const RESPONSE_TIME: Duration = Duration::from_millis(1800);

pub(super) struct Members {
    client: Client,
    cluster_id: u64,
    /// By URL.
    routes: Mutex<BTreeMap<String, Route>>,
}

#[derive(Clone)]
struct Route {
    client: Client,
    /// The last response at this URL, if it was of this cluster.
    header: Option<ResponseHeader>,
}

impl Members {
    pub(super) fn new(client: Client, cluster_id: u64) -> Self {
        Self { client, cluster_id, routes: Mutex::default() }
    }

    fn routes(&self) -> MutexGuard<'_, BTreeMap<String, Route>> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the client's endpoints, and the other URLs that have led to a member.
    pub(super) fn urls(&self) -> Vec<String> {
        let mut urls = Vec::from_iter(self.client.endpoints().iter().map(ToString::to_string));
        urls.extend(
            self.routes()
                .iter()
                .filter(|(_, route)| route.header.is_some())
                .map(|(url, _)| url.clone()),
        );
        urls.sort();
        urls.dedup();
        urls
    }

    /// Gives the client the URLs of the voters that respond. It prefers those with a leader.
    pub(super) async fn follow(&self) {
        let list = timeout(RESPONSE_TIME, self.client.member_list(false)).await;
        let members = list.into_iter().flatten().flat_map(|list| list.members);
        for url in self.urls().into_iter().chain(members.flat_map(|member| member.client_urls)) {
            if let Ok(client) = self.client.at(&url) {
                self.routes().entry(url).or_insert(Route { client, header: None });
            }
        }
        let routes = self.routes().clone();
        let statuses =
            join_all(routes.iter().map(|(url, route)| self.status(url, &route.client))).await;
        let voters = routes.keys().zip(statuses).filter_map(|(url, status)| {
            Some((url, status.ok().filter(|status| !status.is_learner)?.leader))
        });
        let (serving, others): (Vec<_>, Vec<_>) = voters.partition(|(_, leader)| *leader != 0);
        let urls = Vec::from_iter(
            if serving.is_empty() { others } else { serving }.into_iter().map(|(url, _)| &**url),
        );
        if !urls.is_empty()
            && !self.client.endpoints().iter().map(|url| &**url).eq(urls.iter().copied())
        {
            self.client.set_endpoints(urls).expect("each URL has a client");
        }
    }

    async fn status(&self, url: &str, client: &Client) -> client::Result<StatusResponse> {
        let status = timeout(RESPONSE_TIME, client.status()).await.map_err(|_| no_response())??;
        let header = status.header.filter(|header| header.cluster_id == self.cluster_id);
        self.routes().entry(url.to_owned()).and_modify(|route| route.header = header);
        header.map(|_| status).ok_or_else(no_response)
    }

    /// Returns a client of one member.
    pub(super) async fn client_of(&self, id: u64) -> client::Result<Client> {
        let is_of_member = |header: ResponseHeader| header.member_id == id;
        let mut routes = self.routes().clone();
        if routes.values().any(|route| route.header.is_some_and(is_of_member)) {
            routes.retain(|_, route| route.header.is_some_and(is_of_member));
        }
        let attempts = routes.into_iter().map(|(url, Route { client, .. })| {
            Box::pin(async move {
                let status = self.status(&url, &client).await?;
                if status.header.is_some_and(is_of_member) {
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
