//! Runs the writer of the continuous backup (`crates/backup`) on a thread, and connects it to the peers.

use super::thread::BackupThread;
use crate::background::{self, Priority};
use crate::peer_api::Path;
use crate::peers::join_all_small::join_all_small;
use crate::shared::Shared;
use crate::stages::inputs::ApplyRequest;
use crate::{Config, Fatal, Server};
use backup::{Feed, POLL_PERIOD, Report, Step, Target, Writer};
use peer::PeerRequest;
use prost::Message as _;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

const REPORT_BYTES_MAX: usize = 4 << 10;

/// The time between two steps while the writer waits for the member.
const RESPONSE_PAUSE: Duration = Duration::from_millis(50);

/// The number of log files that a member keeps for a backup that lags, if the disk has `FREE_BYTES_MIN`.
const LOG_FILES_MAX: usize = 16;
const FREE_BYTES_MIN: u64 = 1 << 30;

pub(crate) fn open_target(config: &Config) -> Result<Option<Arc<dyn Target>>, Fatal> {
    let target =
        config.backup.as_ref().map(|settings| backup::open(&settings.location)).transpose();
    target.map_err(|error| Fatal::Config {
        field: "backup-to",
        reason: format!("--backup-to: {error}"),
    })
}

impl BackupThread {
    pub(crate) fn start(
        server: Server,
        target: Arc<dyn Target>,
        tasks: &mut JoinSet<()>,
    ) -> Option<Self> {
        let random = getrandom::u64().expect("the system has a source of random numbers");
        let (feed, mut writer) = backup_writer(&server.shared, target, random)?;
        let (apply, needs_poll) = (server.shared.queues.apply.clone(), Arc::new(Notify::new()));
        tasks.spawn(net::boxed(poll(server, feed, Arc::clone(&needs_poll))));
        let (stop, stopping) = sync_channel(0);
        let stopped = background::start_with_priority(Priority::Nice(0), "backup", move || {
            let mut pause = Duration::ZERO;
            while stopping.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                pause = RESPONSE_PAUSE;
                match writer.step() {
                    Step::Wait(time) => pause = time,
                    Step::NeedsPoll => needs_poll.notify_one(),
                    Step::NeedsImage => drop(apply.try_send(ApplyRequest::BackupImage)),
                    Step::Start(job) => drop(background::start("backup-job", || job.run())),
                }
            }
            writer.finish();
        });
        Some(Self { stop, stopped })
    }
}

async fn poll(server: Server, feed: Arc<Feed>, needs_poll: Arc<Notify>) {
    server.ready().await;
    let request = PeerRequest::get(&Path::Backup.to_string(), REPORT_BYTES_MAX);
    loop {
        let (started, cluster) = (server.shared.now(), server.cluster());
        let reports = join_all_small(cluster.members().map(|member| async {
            // A member with another history is never active.
            server.transport.active_since(member.id)?;
            let reply = timeout(POLL_PERIOD / 2, server.transport.request(member.id, &request))
                .await
                .ok()?
                .ok()?;
            Report::decode(&reply.body[..]).ok()
        }));
        let reports = reports.await.into_iter().flatten().collect();
        feed.polled(
            started,
            reports,
            matches!(timeout(2 * POLL_PERIOD, server.linearizable()).await, Ok(Ok(_))),
        );
        let _ = timeout(
            (started + POLL_PERIOD).saturating_sub(server.shared.now()),
            needs_poll.notified(),
        )
        .await;
    }
}

pub(crate) fn backup_writer(
    shared: &Shared,
    target: Arc<dyn Target>,
    random: u64,
) -> Option<(Arc<Feed>, Writer)> {
    let (feed, log) =
        (shared.backup.clone()?, (Arc::clone(&shared.dirs.history_fs), shared.dirs.wal.clone()));
    Some((Arc::clone(&feed), Writer::new(feed, target, log, shared.config.min_lease_ttl(), random)))
}

/// Returns the number of log files with which this member could continue the backup.
pub(crate) fn log_files_for_backup(shared: &Shared) -> usize {
    let (fs, dir) = (&shared.dirs.history_fs, &shared.dirs.wal);
    let Some(feed) = shared
        .backup
        .as_ref()
        .filter(|_| fs.free_bytes(dir).is_none_or(|free| free >= FREE_BYTES_MIN))
    else {
        return 0;
    };
    let count = wal::Tail::new(Arc::clone(fs), dir.clone(), feed.status().saved_index)
        .and_then(|tail| tail.segment_count());
    // The last saved request can be in the file before.
    count.map_or(LOG_FILES_MAX, |count| LOG_FILES_MAX.min(count + 1))
}

impl Server {
    /// Returns the state of the continuous backup, if this member has one.
    #[doc(hidden)]
    #[must_use]
    pub fn backup_status(&self) -> Option<backup::Status> {
        self.shared.backup.as_ref().map(|feed| feed.status())
    }
}
