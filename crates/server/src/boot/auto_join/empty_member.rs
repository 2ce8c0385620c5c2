//! Serves the peer port of a member without data until the member starts (`--initial-cluster-state auto`).
//!
//! From the response to `GET /quorate/new-cluster`, the other members learn that this member has no data. The body is the
//! id of the cluster that this member would create, or empty if it may create none. The member also confirms its ticket,
//! and records the senders of all other requests.

use super::search::own_findings;
use crate::boot::without_log;
use crate::config::Config;
use crate::damage::repairs::Repairs;
use crate::data_dir::Dirs;
use crate::error::Fatal;
use crate::membership::callers::Callers;
use crate::membership::decisions::Findings;
use crate::membership::intent::FirstStart;
use crate::peer_messages::Path;
use crate::repair::journal;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use net::{Boxed, boxed};
use peer::internal::{ResponseBody, http_response};
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Time limit for a request to a member that has no data yet. The response is short, and needs no computation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A member that has no data yet, and has not decided whether to create a cluster or to join one.
#[derive(Debug, Clone)]
pub(crate) struct EmptyMember {
    /// The id of the cluster that the member would create, if `--initial-cluster` lists the member.
    new_cluster_id: Option<u64>,
    has_set_aside_data: bool,
    pub(crate) callers: Arc<Callers>,
    /// The secret with which this member proves that it responds at its peer URL.
    pub(crate) ticket: u64,
}

impl EmptyMember {
    /// Reads the data directory on a blocking thread, and returns an `EmptyMember` if the member has no data.
    ///
    /// Returns `None` if the member has data, or if the configuration leaves no choice between a new and an existing
    /// cluster: `auto_join` or `new_cluster` is off.
    ///
    /// # Errors
    /// [`Fatal::Setting`] if the flags do not describe a cluster; errors of the data directory.
    pub(crate) async fn of(config: &Config) -> Result<Option<Self>, Fatal> {
        if FirstStart::of(config) != FirstStart::Search {
            return Ok(None);
        }
        let config = config.clone();
        let state =
            spawn_blocking(move || findings_on_disk(&config, &Dirs::new(&config, &Arc::default())))
                .await;
        // The outer error means that the blocking task has panicked or was canceled. "start" is its name in the error.
        let state = state.map_err(Fatal::ended("start"))??;
        Ok(state.map(|Findings { new_cluster_id, has_set_aside_data, .. }| Self {
            new_cluster_id,
            has_set_aside_data,
            callers: Arc::default(),
            ticket: getrandom::u64().expect("the system has a source of random numbers"),
        }))
    }

    /// Returns the findings before any request.
    pub(super) fn findings(&self) -> Findings {
        let &Self { new_cluster_id, has_set_aside_data, .. } = self;
        Findings { new_cluster_id, has_set_aside_data, ..Findings::default() }
    }

    /// Responds to the request on a connection to the peer port, and closes the connection. Requests for other paths
    /// receive no response, as from a member that does not run. The caller limits the number of connections.
    pub(crate) fn respond(self, incoming: net::Incoming) -> Boxed<'static, ()> {
        boxed(async move {
            serve_one_request(incoming, |request| self.response(request)).await;
        })
    }

    fn response(&self, request: &Request<Incoming>) -> Option<Response<ResponseBody>> {
        let body =
            match Path::parse(request.uri().path()).filter(|_| request.method() == Method::GET) {
                Some(Path::NewCluster) => {
                    self.findings().offer().map(member::format_id).unwrap_or_default()
                }
                Some(Path::Ticket(ticket)) => (ticket == self.ticket).to_string(),
                _ => {
                    self.callers.record(request);
                    return None;
                }
            };
        Some(http_response(StatusCode::OK, "text/plain", body))
    }
}

/// Serves a connection to the peer port of a member that has not started. Without a response, only closes it.
pub(crate) async fn serve_one_request(
    incoming: net::Incoming,
    respond: impl Fn(&Request<Incoming>) -> Option<Response<ResponseBody>>,
) {
    let served = async {
        let stream = incoming.open().await?;
        let service = service_fn(|request| {
            let is_browser = peer::internal::reject_browser(&request).is_some();
            let response = if is_browser { None } else { respond(&request) };
            ready(response.ok_or_else(|| io::Error::from(io::ErrorKind::ConnectionRefused)))
        });
        let mut connection = http1::Builder::new();
        let connection = connection.keep_alive(false).title_case_headers(true);
        connection.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
    };
    // Errors are normal: running members also connect to send raft messages, and those requests fail.
    let _ = timeout(REQUEST_TIMEOUT, served).await;
}

/// Returns the findings that need no request, or `None` unless the member will search for its cluster.
pub(crate) fn findings_on_disk(config: &Config, dirs: &Dirs) -> Result<Option<Findings>, Fatal> {
    let repairs = Repairs::default();
    journal::load(dirs, &repairs);
    let has_data = repairs.status().plan.is_admitted()
        || dirs.has_log()?
        || without_log::has_data(config, dirs)?;
    (!has_data).then(|| own_findings(config, dirs)).transpose()
}
