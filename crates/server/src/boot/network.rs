//! Runs a start with the real clock and the real network, and serves the peer port of a member that has not started.

use super::auto_join::applicant::Applicant;
use super::auto_join::replies::request_state;
use super::auto_join::search::Obstacle;
use super::auto_join::waiting::WaitingLog;
use super::auto_join::{EmptyMember, admission, serve_one_request};
use super::opening::{Opened, Opening, Progress, Time};
use crate::config::Config;
use crate::damage::repairs::Repairs;
use crate::data_dir::Dirs;
use crate::error::Fatal;
use crate::membership::callers::{Caller, Callers};
use crate::membership::cluster_requests::{confirm_quorum, request_cluster};
use crate::membership::decisions::{KnownCluster, Reply, Start};
use crate::membership::join::{JoinedCluster, MemberList, request_founders};
use crate::membership::neighbours::{ImageRefusal, ImageRequest, Neighbours, Refusal};
use crate::peer_messages::Path;
use crate::peer_messages::join_all_small::join_all_small;
use bytes::{Buf as _, Bytes};
use futures_util::StreamExt as _;
use hyper::StatusCode;
use net::{Boxed, Dialer, boxed};
use peer::internal::{PeerRequest, http_response};
use peer::{PeerUrl, SnapshotBody};
use prost::Message as _;
use std::io::{self, Read as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use vfs::ReadRetries;

/// Time for which a start repeats reads that fail, so that its decisions rest only on errors that last. A network volume
/// can fail for a while. A longer time would delay the repair of a bad sector.
const READ_RETRY_TIME: Duration = Duration::from_secs(60);

/// Time between two rounds of a member without data that looks for its cluster.
const SEARCH_PAUSE: Duration = Duration::from_millis(200);

/// Time after which a failed listing of the backup is repeated.
const LISTING_PAUSE: Duration = Duration::from_secs(1);

/// The first and the longest pause between two attempts of a repair. Each pause is a quarter longer than the previous one.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Time without data after which a download fails. Before the first byte, the peer reads its store to compute the size.
const IMAGE_IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum size in bytes of a response with an id or an error.
const TEXT_BYTES_MAX: u16 = 1024;

/// Opens the data directory, and waits for other members where that is needed. `empty` serves the peer port
/// of a member without data.
pub(crate) async fn open(
    config: &Config,
    backup: Option<Arc<dyn backup::Target>>,
    dirs: Dirs,
    repairs: Arc<Repairs>,
    dialer: &Dialer,
    client_dialer: Dialer,
    empty: Option<&EmptyMember>,
) -> Result<Opened, Fatal> {
    let (ticket, callers) =
        empty.map_or((repairs.ticket, &repairs.callers), |empty| (empty.ticket, &empty.callers));
    let (_start, network) = Network::new(config, dialer, ticket, Arc::clone(callers));
    let network = Network { client_dialer, ..network };
    let random = getrandom::u64().expect("the system has a source of random numbers");
    let retries = ReadRetries::new(READ_RETRY_TIME, |error| {
        // Manual (damage): The start waits for a disk that reports errors.
        // Remedy: Check the disk.
        tracing::warn!(
            error = go::error_text(error),
            "a read has failed: repeating it for up to a minute"
        );
    });
    let opening = spawn_blocking({
        let config = config.clone();
        let repairs = Arc::clone(&repairs);
        move || {
            super::replaced::check(
                &*dirs.history_fs,
                &config.data_dir,
                &config.bootstrap.discarded_recovery,
            )?;
            Opening::new(config, dirs, repairs, backup, random, retries)
        }
    });
    // `Fatal::ended` converts the `JoinError` of a task that has panicked or was canceled.
    let mut opening = opening.await.map_err(Fatal::ended("start"))??;
    let (started, mut pause, mut log) = (Instant::now(), PAUSE_MIN, WaitingLog::default());
    loop {
        let mut network = network.clone();
        let time = Time { unix_millis: crate::times::unix_millis(), waited: started.elapsed() };
        let attempt = spawn_blocking(move || (opening.advance(&mut network, time), opening));
        let progress;
        (progress, opening) = attempt.await.map_err(Fatal::ended("start"))?;
        match progress? {
            Progress::Opened(opened) => return Ok(*opened),
            Progress::Searching(obstacle) => {
                log.record(&obstacle);
                // The reason stays after another obstacle, because the open ports report it to the operator's tools.
                if let Some(reason) = obstacle.restore_reason() {
                    repairs.waits_for_restore(reason);
                }
                let has_failed = matches!(obstacle, Obstacle::UnlistedBackup { error: Some(_) });
                sleep(if has_failed { LISTING_PAUSE } else { SEARCH_PAUSE }).await;
            }
            Progress::Waiting => {
                sleep(pause).await;
                pause = (pause * 5 / 4).min(PAUSE_MAX);
            }
        }
    }
}

impl Repairs {
    /// Responds to a request on the peer port of a member that starts, and records its sender.
    pub(crate) fn respond(self: Arc<Self>, incoming: net::Incoming) -> Boxed<'static, ()> {
        boxed(async move {
            serve_one_request(incoming, |request| {
                self.callers.record(request);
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

/// The other members, for a thread that blocks.
#[derive(Clone)]
pub(super) struct Network {
    config: Arc<Config>,
    dialer: Dialer,
    client_dialer: Dialer,
    runtime: Runtime,
    /// The secret that this process confirms at its peer port.
    ticket: u64,
    callers: Arc<Callers>,
}

impl Network {
    /// Dropping the sender cancels all requests.
    pub(super) fn new(
        config: &Config,
        dialer: &Dialer,
        ticket: u64,
        callers: Arc<Callers>,
    ) -> (watch::Sender<()>, Self) {
        let (sender, start) = watch::channel(());
        let runtime = Runtime { handle: Handle::current(), start };
        (
            sender,
            Self {
                config: Arc::new(config.clone()),
                dialer: dialer.clone(),
                client_dialer: dialer.clone(),
                runtime,
                ticket,
                callers,
            },
        )
    }

    /// Returns the time limit of a short request, which leaves room for an election.
    fn timeout(&self) -> Duration {
        self.config.election_timeout().max(Duration::from_secs(1)) * 3
    }

    fn target(&self, url: &str) -> (Dialer, String, Duration) {
        (self.dialer.clone(), url.to_owned(), self.timeout())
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
            peer::internal::get(&dialer, &url, &path, timeout, TEXT_BYTES_MAX.into()).await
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
        let response = self.runtime.run(async move {
            peer::internal::download(&dialer, &url, &request, IMAGE_IDLE_TIMEOUT).await
        });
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

    fn admit(
        &mut self,
        reports: &[KnownCluster],
        never_started: bool,
    ) -> Result<JoinedCluster, Refusal> {
        let (Self { config, dialer, client_dialer, ticket, .. }, reports) =
            (self.clone(), reports.to_vec());
        let admitted = self.runtime.run(async move {
            let applicant = Applicant {
                start: Start { config: &config },
                dialer: &dialer,
                client_dialer: &client_dialer,
                ticket,
            };
            admission::request(&applicant, &Vec::from_iter(&reports), never_started).await
        });
        admitted.ok_or(Refusal::Other(CANCELED.to_owned()))?
    }

    fn own_entry(&mut self) -> Result<JoinedCluster, Fatal> {
        let Self { config, dialer, .. } = self.clone();
        let joined =
            self.runtime.run(async move { JoinedCluster::request(&config, &dialer).await });
        joined.ok_or(Fatal::Ended { stage: "start" })?
    }

    fn states(&mut self, members: &[Vec<String>]) -> Vec<Reply> {
        let (dialer, all) = (self.dialer.clone(), members.to_vec());
        let replies = self.runtime.run(async move {
            join_all_small(all.iter().map(|urls| request_state(&dialer, urls))).await
        });
        replies.unwrap_or_else(|| vec![Reply::Failed(CANCELED.to_owned()); members.len()])
    }

    fn callers(&mut self) -> Vec<Caller> {
        self.callers.recent()
    }

    fn stream_caller(&mut self, time: Duration) -> Result<Option<Caller>, Fatal> {
        let callers = Arc::clone(&self.callers);
        self.runtime
            .run(async move { callers.stream_caller(time).await })
            .ok_or(Fatal::Ended { stage: "start" })
    }

    fn founders(&mut self, urls: &[String]) -> Result<Vec<MemberList>, Fatal> {
        let (dialer, urls) = (self.dialer.clone(), urls.to_vec());
        self.runtime
            .run(async move { request_founders(&dialer, &urls).await })
            .ok_or(Fatal::Ended { stage: "start" })
    }

    fn reports_with_quorum(&mut self, urls: &[String]) -> Result<Vec<KnownCluster>, Fatal> {
        let (dialer, urls, timeout) = (self.dialer.clone(), urls.to_vec(), self.timeout());
        let reports = self.runtime.run(async move {
            let dialer = &dialer;
            let reports = urls.iter().map(|url| async move {
                confirm_quorum(dialer, url, timeout).await?;
                request_cluster(dialer, url, timeout).await.ok()
            });
            join_all_small(reports).await.into_iter().flatten().collect()
        });
        reports.ok_or(Fatal::Ended { stage: "start" })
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
