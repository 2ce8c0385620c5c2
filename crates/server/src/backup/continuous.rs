//! Runs the writer of the continuous backup (`crates/backup`) on a thread, and connects it to the peers.

use crate::background::{self, Priority};
use crate::config::Config;
use crate::data_dir::Dirs;
use crate::error::Fatal;
use crate::peer_messages::Path;
use crate::queues::inputs::ApplyRequest;
use crate::server::Server;
use crate::server::backup_thread::BackupThread;
use crate::shared::Shared;
use backup::{Feed, FolderRecord, POLL_PERIOD, Report, Source, Step, Target, Writer};
use peer::internal::PeerRequest;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

const REPORT_BYTES_MAX: usize = 4 << 10;

/// A peer is silent if its report takes longer.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The time between two steps while the writer waits for the member.
const RESPONSE_PAUSE: Duration = Duration::from_millis(50);

/// The number of log files that a member keeps for a backup that lags, if the disk has `FREE_BYTES_MIN`.
const LOG_FILES_MAX: usize = 16;
const FREE_BYTES_MIN: u64 = 1 << 30;

pub(crate) fn open_target(config: &Config) -> Result<Option<Arc<dyn Target>>, Fatal> {
    // Manual (recovery): A variable `AWS_*` or a profile is [not supported](continuous-backup.md#buckets).
    // Remedy: Remove it, or use another source of credentials.
    let warn = |warning: &str| tracing::warn!(warning, "a setting for the bucket is not used");
    let target =
        config.backup.as_ref().map(|settings| backup::open(&settings.location, warn)).transpose();
    target.map_err(|error| Fatal::Setting {
        field: "backup-to",
        reason: format!("--backup-to: {error}"),
    })
}

/// Returns the reason why a member with data would upload nothing to its folder.
pub(crate) fn missing_folder(config: &Config, dirs: &Dirs) -> Option<String> {
    // The start reports a location that is not valid.
    let target = backup::open(&config.backup.as_ref()?.location, |_| ()).ok()?;
    folder_record(dirs)
        .missing_backup(&*target)
        .unwrap_or_else(|error| Some(go::error_text(&error)))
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
        let stopped = background::start_with_priority(Priority::Normal, "backup", move || {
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
    let mut replies = Replies::default();
    loop {
        let started = server.shared.now();
        let reports = replies.request(&server).await;
        let is_confirmed =
            matches!(timeout(2 * POLL_PERIOD, server.linearizable()).await, Ok(Ok(_)));
        describe_cluster(&server.shared, &feed);
        feed.polled(started, reports, is_confirmed);
        let rest = (started + POLL_PERIOD).saturating_sub(server.shared.now());
        let _ = timeout(rest, needs_poll.notified()).await;
    }
}

/// Passes the facts to the feed by which the backup recognizes its own cluster.
fn describe_cluster(shared: &Shared, feed: &Feed) {
    feed.set_history(shared.history.guard().record().history.clone());
    let cluster = shared.cluster();
    let urls = |member: &member::Member| {
        [member.peer_urls.join(","), member.client_urls.join(",")].join(" ")
    };
    feed.set_member_urls(cluster.members().map(urls));
}

/// Returns the latest writes after `revision` that this cluster has made to its backup. Fails for a folder whose
/// disk is missing. Blocks.
pub(crate) fn own_writes_after(
    shared: &Shared,
    target: &dyn Target,
    revision: i64,
) -> backup::Result<Option<backup::LaterWrites>> {
    let Some(feed) = &shared.backup else { return Ok(None) };
    if let Some(reason) = folder_record(&shared.dirs).missing_backup(target)? {
        return Err(backup::Error::Other(reason));
    }
    describe_cluster(shared, feed);
    backup::own_writes_after(target, feed, shared.cluster_id, revision)
}

fn folder_record(dirs: &Dirs) -> FolderRecord {
    FolderRecord { fs: Arc::clone(&dirs.history_fs), path: dirs.backup_folders() }
}

/// The reports of the peers. A slow peer neither delays a poll, nor counts as one that has stopped writing.
#[derive(Default)]
struct Replies {
    requests: JoinSet<(u64, Option<Report>)>,
    /// The members whose request is in progress.
    pending: BTreeSet<u64>,
    last: BTreeMap<u64, Option<Report>>,
}

impl Replies {
    /// Returns the last reply of each other member, or `None` if its last request has failed.
    async fn request(&mut self, server: &Server) -> Vec<Option<Report>> {
        let others = server.cluster().members().map(|member| member.id).collect::<Vec<_>>();
        let others = Vec::from_iter(others.into_iter().filter(|id| *id != server.shared.id));
        while let Some(Ok((id, report))) = self.requests.try_join_next() {
            self.receive(id, report.as_ref());
        }
        let mut asked = BTreeSet::new();
        for &id in others.iter().filter(|id| self.pending.insert(**id)) {
            asked.insert(id);
            let server = server.clone_for_task();
            self.requests.spawn(net::boxed(async move { (id, report_of(&server, id).await) }));
        }
        let (deadline, mut fresh) = (Instant::now() + POLL_PERIOD / 2, BTreeMap::new());
        while let Ok(Some(Ok((id, report)))) = timeout_at(deadline, self.requests.join_next()).await
        {
            self.receive(id, report.as_ref());
            fresh.extend(report.filter(|_| asked.contains(&id)).map(|report| (id, report)));
        }
        others.iter().map(|id| fresh.remove(id).or_else(|| self.last.get(id)?.clone())).collect()
    }

    fn receive(&mut self, id: u64, report: Option<&Report>) {
        self.pending.remove(&id);
        self.last.insert(id, report.map(Report::for_later_poll));
    }
}

async fn report_of(server: &Server, id: u64) -> Option<Report> {
    // A member with another history is never active.
    server.transport.active_since(id)?;
    let request = PeerRequest::get(&Path::Backup.to_string(), REPORT_BYTES_MAX);
    let reply = timeout(REPLY_TIMEOUT, server.transport.request(id, &request)).await.ok()?.ok()?;
    match reply.status {
        200 => Report::decode(&reply.body[..]).ok(),
        // etcd, and releases without continuous backups.
        404 => Some(Report::default()),
        _ => None,
    }
}

pub(crate) fn backup_writer(
    shared: &Shared,
    target: Arc<dyn Target>,
    random: u64,
) -> Option<(Arc<Feed>, Writer)> {
    let feed = shared.backup.clone()?;
    let source = Source {
        fs: Arc::clone(&shared.dirs.history_fs),
        log_dir: shared.dirs.wal.clone(),
        folder_record: shared.dirs.backup_folders(),
        cluster_id: shared.cluster_id,
        owner: match shared.config.auth.cluster_key {
            Some(_) => backup::owner(&shared.config.bootstrap.initial_cluster_token),
            None => String::new(),
        },
        name: shared.config.name.clone(),
        min_lease_ttl: shared.config.min_lease_ttl(),
        waits_for_restore: shared.config.bootstrap.waits_for_restore,
    };
    Some((Arc::clone(&feed), Writer::new(feed, target, source, random)))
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
    let count = wal::internal::Tail::new(Arc::clone(fs), dir.clone(), feed.status().saved_index)
        .and_then(|tail| tail.segment_count());
    // The last saved request can be in the file before.
    count.map_or(LOG_FILES_MAX, |count| LOG_FILES_MAX.min(count + 1))
}

impl Server {
    /// Returns the state of the continuous backup, if this member has one.
    #[must_use]
    pub fn backup_status(&self) -> Option<backup::Status> {
        self.shared.backup.as_ref().map(|feed| feed.status())
    }
}
