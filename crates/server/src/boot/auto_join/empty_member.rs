//! Serves the peer port of a member without data until the member starts (`--initial-cluster-state auto`).
//!
//! The only supported request is `GET /quorate/new-cluster`. From the response, the other members learn that this
//! member has no data. The body is the id of the cluster that this member would create, or empty if `--initial-cluster`
//! does not list this member.

use crate::boot::bootstrap::is_empty;
use crate::boot::dirs::Dirs;
use crate::boot::initial_members::InitialMembers;
use crate::peer_api::Path;
use crate::{Config, Fatal};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use net::{Boxed, boxed};
use peer::{ResponseBody, http_response};
use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Time limit for a request to a member that has no data yet. The response is short, and needs no computation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of connections that a member without data serves at the same time.
const CONNECTIONS_MAX: usize = 256;

/// A member that has no data yet, and has not decided whether to create a cluster or to join one.
#[derive(Debug, Clone)]
pub struct EmptyMember {
    /// The id of the cluster that the member would create, if `--initial-cluster` lists the member.
    new_cluster_id: Option<u64>,
    /// Limits the number of concurrent connections to `CONNECTIONS_MAX`.
    pub(super) connections: Arc<Semaphore>,
}

impl EmptyMember {
    /// Reads the data directory on a blocking thread, and returns an `EmptyMember` if the member has no data.
    ///
    /// Returns `None` if the member has data, or if the configuration leaves no choice between a new and an existing
    /// cluster: [`Config::auto_join`] or [`Config::new_cluster`] is off, or [`Config::force_new_cluster`] is on.
    ///
    /// # Errors
    /// [`Fatal::Config`] if the flags do not describe a cluster; errors of the data directory.
    pub async fn of(config: &Config) -> Result<Option<Self>, Fatal> {
        if !(config.auto_join && config.new_cluster) || config.force_new_cluster {
            return Ok(None);
        }
        let config = config.clone();
        let state = spawn_blocking(move || check_empty(&config)).await;
        // The outer error means that the blocking task has panicked or was canceled. "start" is its name in the error.
        let state = state.map_err(Fatal::ended("start"))??;
        let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        Ok(state.map(|Empty { new_cluster_id }| Self { new_cluster_id, connections }))
    }

    /// Returns the id of the cluster that the member would create. It is the same on all members with the same
    /// `--initial-cluster` and `--initial-cluster-token`. `None` if `--initial-cluster` does not list the member.
    pub(super) fn new_cluster_id(&self) -> Option<u64> {
        self.new_cluster_id
    }

    /// Responds to the request on a connection to the peer port, and closes the connection. Requests for other paths
    /// receive no response, as from a member that does not run.
    pub fn respond(self, incoming: net::Incoming) -> Boxed<'static, ()> {
        boxed(async move {
            // If there are too many connections, close this one.
            let Ok(_permit) = self.connections.try_acquire() else { return };
            let served = async {
                let stream = incoming.open().await?;
                let service = service_fn(|request| ready(self.response(&request)));
                let mut connection = http1::Builder::new();
                let connection = connection.keep_alive(false).title_case_headers(true);
                connection
                    .serve_connection(TokioIo::new(stream), service)
                    .await
                    .map_err(io::Error::other)
            };
            // Errors are normal: running members also connect to send raft messages, and those requests fail.
            let _ = timeout(REQUEST_TIMEOUT, served).await;
        })
    }

    fn response(&self, request: &Request<Incoming>) -> Result<Response<ResponseBody>, io::Error> {
        if request.method() != Method::GET
            || Path::parse(request.uri().path()) != Some(Path::NewCluster)
        {
            // After an error of the service, hyper closes the connection without a response.
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let id = self.new_cluster_id.map(member::format_id).unwrap_or_default();
        Ok(http_response(StatusCode::OK, "text/plain", id))
    }
}

/// The state of a member without data.
struct Empty {
    new_cluster_id: Option<u64>,
}

/// Returns `None` if the member has data.
fn check_empty(config: &Config) -> Result<Option<Empty>, Fatal> {
    if !is_empty(config, &Dirs::new(config, &Arc::default()))? {
        return Ok(None);
    }
    if !config.initial_cluster.urls.contains_key(&config.name) {
        return Ok(Some(Empty { new_cluster_id: None }));
    }
    let new_cluster_id = InitialMembers::of_config(config)?.log_metadata().cluster_id;
    Ok(Some(Empty { new_cluster_id }))
}
