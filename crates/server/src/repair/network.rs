//! Connects the repairs of a start to the network: sends their requests, and serves the peer port meanwhile.

use super::at_start::Opening;
use super::findings::Repairs;
use super::neighbours::{ImageRefusal, ImageRequest, Neighbours};
use crate::boot::auto_join::{request_admission, serve_one_request};
use crate::boot::bootstrap::Booted;
use crate::boot::decisions::KnownCluster;
use crate::boot::quorum_check::{confirm_quorum, request_cluster};
use crate::peer_api::Path;
use crate::{Config, Fatal};
use bytes::{Buf as _, Bytes};
use futures_util::StreamExt as _;
use hyper::StatusCode;
use lineage::Record;
use net::{Boxed, Dialer, boxed};
use peer::{PeerRequest, PeerUrl, SnapshotBody, http_response};
use prost::Message as _;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use vfs::ReadRetries;

/// The first and the longest pause between two attempts. Each pause is a quarter longer than the previous one.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Time without data after which a download fails. Before the first byte, the peer reads its store to compute the size.
const IMAGE_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum size in bytes of a response with an id or an error.
const TEXT_BYTES_MAX: u16 = 1024;

/// The state of a member's ports during its start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ports {
    /// The caller responds to peers and probes, so the start can wait for a repair.
    Served,
    Closed,
}

/// Opens the data directory, and waits for its repair if that is possible.
pub(crate) async fn open(
    mut opening: Opening,
    mut retries: ReadRetries,
    config: &Config,
    dialer: &Dialer,
    ports: Ports,
) -> Result<(Booted, Record), Fatal> {
    let (_start, start) = watch::channel(());
    let runtime = Runtime { handle: Handle::current(), start };
    let ticket = (ports == Ports::Served).then(|| opening.ticket());
    let network =
        Network { config: Arc::new(config.clone()), dialer: dialer.clone(), runtime, ticket };
    let mut pause = PAUSE_MIN;
    loop {
        let mut network = network.clone();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let attempt = tokio::task::spawn_blocking(move || {
            if retries.has_given_up() {
                opening.read_again();
            }
            (retries.run(|| opening.advance(&mut network, now)), opening, retries)
        });
        let opened;
        (opened, opening, retries) = attempt.await.map_err(Fatal::ended("start"))?;
        match opened? {
            Some(opened) => return Ok(opened),
            None if ports == Ports::Closed => return Err(opening.into_error()),
            None => tokio::time::sleep(pause).await,
        }
        pause = (pause * 5 / 4).min(PAUSE_MAX);
    }
}

impl Repairs {
    /// Responds to a request on the peer port of a member whose start repairs it.
    pub fn respond(self: Arc<Self>, incoming: net::Incoming) -> Boxed<'static, ()> {
        boxed(async move {
            serve_one_request(incoming, |request| {
                self.callers.record(request.headers());
                let body = match Path::parse(request.uri().path())? {
                    Path::Ticket(ticket) => (ticket == self.ticket).to_string(),
                    Path::LostId => member::format_id(self.status().lost_id?),
                    _ => return None,
                };
                Some(http_response(StatusCode::OK, "text/plain", body))
            })
            .await;
        })
    }
}

/// Runs futures for a thread that blocks.
#[derive(Clone)]
struct Runtime {
    handle: Handle,
    /// Closes when the start is canceled.
    start: watch::Receiver<()>,
}

impl Runtime {
    /// Returns `None` if the start is canceled. `Handle::block_on` would panic when the runtime shuts down.
    fn run<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let ((sender, result), mut start) = (oneshot::channel(), self.start.clone());
        self.handle.spawn(boxed(async move {
            tokio::select! {
                biased;
                _ = start.changed() => {}
                output = future => drop(sender.send(output)),
            }
        }));
        result.blocking_recv().ok()
    }
}

const CANCELED: &str = "the start was canceled";

#[derive(Clone)]
struct Network {
    config: Arc<Config>,
    dialer: Dialer,
    runtime: Runtime,
    /// `None` if the peer port is not served, so that the ticket cannot be confirmed.
    ticket: Option<u64>,
}

impl Network {
    /// Returns the arguments of a short request. Its time limit leaves room for an election.
    fn target(&self, url: &str) -> (Dialer, String, Duration) {
        (
            self.dialer.clone(),
            url.to_owned(),
            self.config.election_timeout().max(Duration::from_secs(1)) * 3,
        )
    }
}

impl Neighbours for Network {
    fn report(&mut self, url: &str) -> Option<KnownCluster> {
        let (dialer, url, timeout) = self.target(url);
        self.runtime.run(async move { request_cluster(&dialer, &url, timeout).await.ok() })?
    }

    fn has_quorum(&mut self, url: &str) -> bool {
        let (dialer, url, timeout) = self.target(url);
        self.runtime
            .run(async move { confirm_quorum(&dialer, &url, timeout).await })
            .flatten()
            .is_some()
    }

    fn lost_id(&mut self, url: &str) -> Option<u64> {
        let (dialer, url, timeout) = self.target(url);
        let (url, path) = (PeerUrl::parse(&url).ok()?, Path::LostId.to_string());
        let reply = self.runtime.run(async move {
            peer::get(&dialer, &url, &path, timeout, TEXT_BYTES_MAX.into()).await
        });
        member::parse_id(std::str::from_utf8(&reply?.ok()?.body).ok()?)
    }

    fn image(
        &mut self,
        url: &str,
        request: &ImageRequest,
    ) -> Result<Box<dyn io::Read>, ImageRefusal> {
        let failed = |error: &dyn std::error::Error| ImageRefusal::Other(go::error_text(error));
        let (dialer, url) =
            (self.dialer.clone(), PeerUrl::parse(url).map_err(|error| failed(&error))?);
        let request = PeerRequest::post_protobuf(
            &Path::Image.to_string(),
            request.encode_to_vec().into(),
            usize::MAX,
        );
        let response = self
            .runtime
            .run(async move { peer::download(&dialer, &url, &request, IMAGE_IDLE_TIMEOUT).await });
        let (status, body) = response
            .ok_or(ImageRefusal::Other(CANCELED.to_owned()))?
            .map_err(|error| failed(&error))?;
        let body = Download { runtime: self.runtime.clone(), body: Some(body), part: Bytes::new() };
        match status {
            StatusCode::OK => Ok(Box::new(body)),
            StatusCode::NOT_FOUND => Err(ImageRefusal::Unsupported),
            _ => match io::read_to_string(body.take(TEXT_BYTES_MAX.into()))
                .unwrap_or_default()
                .trim()
            {
                ImageRefusal::HAS_FORGOTTEN => Err(ImageRefusal::HasForgotten),
                text => Err(ImageRefusal::Other(format!("{} {text}", status.as_u16()))),
            },
        }
    }

    fn admit(&mut self, reports: &[KnownCluster]) -> Result<(u64, KnownCluster), String> {
        let (Self { config, dialer, ticket, .. }, reports) = (self.clone(), reports.to_vec());
        self.runtime
            .run(async move { request_admission(&config, &dialer, &reports, ticket).await })
            .ok_or(CANCELED)?
    }
}

/// The body of a response, for a thread that blocks.
struct Download {
    runtime: Runtime,
    /// `None` after the end.
    body: Option<SnapshotBody>,
    part: Bytes,
}

impl io::Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.part.is_empty()
            && let Some(body) = self.body.take()
        {
            if let (Some(part), rest) =
                self.runtime.run(body.into_future()).ok_or_else(|| io::Error::other(CANCELED))?
            {
                (self.part, self.body) = (part?, Some(rest));
            }
        }
        (&mut self.part).reader().read(buffer)
    }
}
