//! The start of a simulated member, and the operations on its disk before it.

use super::Member;
use super::members::{JoinResponse, Mailbox};
use crate::assemble::assemble;
use crate::boot::auto_join::findings_on_disk;
use crate::boot::opening::{Opened, Opening, Progress, Time};
use crate::config::{Config, RepairMode};
use crate::damage::repairs::{RepairStatus, Repairs};
use crate::data_dir::log::{self, StoreState, Tail};
use crate::data_dir::{Dirs, store};
use crate::error::Fatal;
use crate::membership::callers::Caller;
use crate::membership::decisions::{KnownCluster, Reply};
use crate::membership::initial_members::InitialMembers;
use crate::membership::intent::FirstStart;
use crate::membership::join::JoinedCluster;
use crate::membership::neighbours::{ImageRefusal, ImageRequest, Neighbours, Refusal};
use crate::metrics::Metrics;
use crate::offline::{Restore, write_member};
use crate::shared::{Clock, Process};
use apply::{Floor, HistoryEnd};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use vfs::{Fs, ReadRetries};

/// The number of failed reads that a start repeats. A server makes as many attempts in its minute.
const READ_RETRIES: u32 = 240;

/// The location of a member's files, and their options.
#[derive(Debug, Clone)]
pub struct Disk {
    /// The file system.
    pub fs: Arc<dyn Fs>,
    /// Options of the log.
    pub wal: wal::Options,
    /// Options of the store.
    pub store: backend::Options,
}

/// The values that a real process gets from the operating system.
#[derive(Debug)]
pub struct Launch {
    /// The member's clock in milliseconds.
    pub clock: Arc<AtomicU64>,
    /// The time of the start.
    pub unix_millis: u64,
}

/// A process whose member has not started yet.
pub struct Starting {
    config: Config,
    opening: Opening,
    metrics: Arc<Metrics>,
    repairs: Arc<Repairs>,
    /// The reply to other members that search for their cluster, if this one does so too.
    pub reply: Option<Reply>,
}

impl std::fmt::Debug for Starting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Starting").field("status", &self.repairs.status()).finish_non_exhaustive()
    }
}

impl Starting {
    /// `random` identifies the process.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn new(config: Config, disk: &Disk, random: u64) -> Result<Self, Fatal> {
        let (metrics, repairs) = (Arc::default(), Arc::default());
        let dirs = Member::dirs(&config, disk, &metrics);
        let findings = match FirstStart::of(&config) {
            FirstStart::Search => findings_on_disk(&config, &dirs)?,
            _ => None,
        };
        let opening = Opening::new(
            for_opening(&config),
            dirs,
            Arc::clone(&repairs),
            None,
            random,
            ReadRetries::counted(READ_RETRIES),
        )?;
        Ok(Self {
            config,
            opening,
            metrics,
            repairs,
            reply: findings.map(|findings| Reply::Empty(findings.offer())),
        })
    }

    /// Returns the member, or `None` if it waits for others.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn advance(
        &mut self,
        neighbours: &mut dyn Neighbours,
        time: Time,
        launch: Launch,
    ) -> Result<Option<Member>, Fatal> {
        let Progress::Opened(opened) = self.opening.advance(neighbours, time)? else {
            return Ok(None);
        };
        Ok(Some(Member::assembled(self.config.clone(), *opened, Arc::clone(&self.metrics), launch)))
    }

    /// Returns the member's id if it waits for a new one.
    #[must_use]
    pub fn lost_id(&self) -> Option<u64> {
        self.repairs.status().lost_id
    }

    /// Returns the damage for which the start waits.
    #[must_use]
    pub fn repair_status(&self) -> RepairStatus {
        self.repairs.status()
    }
}

/// The surroundings of a member that reaches no other one. It can have the response to a request to join.
pub(crate) struct Isolated(pub Option<(Config, JoinResponse)>);

impl Neighbours for Isolated {
    fn report(&mut self, _: &str) -> Option<KnownCluster> {
        None
    }

    fn has_quorum(&mut self, _: &str) -> bool {
        false
    }

    fn lost_id(&mut self, _: &str) -> Option<u64> {
        None
    }

    fn image(&mut self, _: &str, _: &ImageRequest) -> Result<Box<dyn std::io::Read>, ImageRefusal> {
        Err(ImageRefusal::Unsupported)
    }

    fn admit(&mut self, _: &[KnownCluster], _: bool) -> Result<JoinedCluster, Refusal> {
        Err(Refusal::NoLeader)
    }

    fn own_entry(&mut self) -> Result<JoinedCluster, Fatal> {
        let reason = "a member that joins needs the member list of the cluster".to_owned();
        let (config, (cluster_id, members)) =
            self.0.take().ok_or(Fatal::Setting { field: "initial-cluster", reason })?;
        JoinedCluster::from_members(&config, cluster_id, members, None)
    }

    fn states(&mut self, members: &[Vec<String>]) -> Vec<Reply> {
        vec![Reply::Failed(String::new()); members.len()]
    }

    fn callers(&mut self) -> Vec<Caller> {
        Vec::new()
    }
}

/// Returns the configuration of a start that does not listen for former peers, and joins again after a removal.
fn for_opening(config: &Config) -> Config {
    let mut config = config.clone();
    config.bootstrap.has_random_peer_port = true;
    config.bootstrap.stays_removed = false;
    config
}

/// Opens an intact member in one attempt. Damage is an error.
pub(super) fn open_intact(
    config: &Config,
    dirs: Dirs,
    join_response: Option<JoinResponse>,
    random: u64,
) -> Result<Opened, Fatal> {
    let mut neighbours = Isolated(join_response.map(|response| (config.clone(), response)));
    let config = Config { repair: RepairMode::Off, ..for_opening(config) };
    let mut opening =
        Opening::new(config, dirs, Arc::default(), None, random, ReadRetries::counted(0))?;
    match opening.advance(&mut neighbours, Time { unix_millis: 0, waited: Duration::MAX })? {
        Progress::Opened(opened) => Ok(*opened),
        Progress::Searching(_) | Progress::Waiting => Err(opening.into_error()),
    }
}

impl Member {
    /// Opens the files of an intact member, or creates them. `millis` is the member's clock in milliseconds.
    /// `join_response` is the response of an existing member to a member that joins its cluster.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn start(
        config: Config,
        disk: &Disk,
        millis: Arc<AtomicU64>,
        join_response: Option<JoinResponse>,
    ) -> Result<Self, Fatal> {
        let (metrics, unix_millis) = (Arc::default(), millis.load(Ordering::Relaxed));
        let opened =
            open_intact(&config, Self::dirs(&config, disk, &metrics), join_response, unix_millis)?;
        Ok(Self::assembled(config, opened, metrics, Launch { clock: millis, unix_millis }))
    }

    fn assembled(config: Config, opened: Opened, metrics: Arc<Metrics>, launch: Launch) -> Self {
        let mailbox = Mailbox::default();
        // All stages run on one thread, which cannot wait for space in a queue. So the queues get more capacity than a
        // simulation can fill. This requires debug assertions: without them, limits are constants.
        #[cfg(debug_assertions)]
        let _watch_inputs = crate::watches::inbox::WATCH_INPUTS_MAX.set(1 << 16);
        // Unit tests set the next two limits themselves.
        #[cfg(all(debug_assertions, not(test)))]
        let _queues = (
            crate::stages::channels::APPLY_REQUESTS_MAX.set(1 << 16),
            crate::stages::channels::STORE_REQUESTS_MAX.set(1 << 16),
        );
        let (clock, started_unix_millis) = (Clock::Simulated(launch.clock), launch.unix_millis);
        let process = Process { config, metrics, clock, started_unix_millis };
        Self::from_parts(assemble(process, opened, |_shared| mailbox))
    }

    pub(super) fn dirs(config: &Config, disk: &Disk, metrics: &Arc<Metrics>) -> Dirs {
        Dirs {
            fs: Arc::clone(&disk.fs),
            store_fs: Arc::clone(&disk.fs),
            snap_fs: Arc::clone(&disk.fs),
            history_fs: Arc::clone(&disk.fs),
            wal_options: disk.wal,
            store_options: disk.store,
            ..Dirs::new(config, metrics)
        }
    }
}

impl Disk {
    /// Creates the data directory from a backup on this disk, and adds `bump_revision` to its revision.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn restore(
        &self,
        config: &Config,
        snapshot: &Path,
        bump_revision: u64,
    ) -> Result<(), Fatal> {
        let restore = Restore {
            snapshot,
            data_dir: config.data_dir.clone(),
            wal_dir: None,
            name: config.name.clone(),
            initial_cluster: &config.bootstrap.initial_cluster.to_string(),
            initial_cluster_token: config.bootstrap.initial_cluster_token.clone(),
            initial_advertise_peer_urls: &config.advertise_peer_urls.join(","),
            skip_hash_check: true,
            bump_revision,
            keeps_revision: false,
        };
        write_member(
            Arc::clone(&self.fs),
            self.wal,
            &restore,
            &InitialMembers::of_config(config)?,
            &mut |_| {},
        )
        .map(drop)
    }

    /// Creates the data directory of an initial member without keys, whose cluster has reached `index` and `revision`.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn create_at(&self, config: &Config, index: u64, revision: i64) -> Result<(), Fatal> {
        let dirs = Member::dirs(config, self, &Arc::default());
        for dir in [&dirs.snap, &dirs.store] {
            dirs.fs.create_dir_all(dir).map_err(Fatal::disk(dir))?;
        }
        let initial = InitialMembers::of_config(config)?;
        let cluster = member::Cluster::with_members(initial.members.clone());
        let applied = lineage::Position { term: 1, index };
        let mut restored = store::restore(config, store::open(&dirs)?)?;
        restored.machine.into_new_cluster(&cluster, revision, (index, applied.term));
        restored.flusher.step(Duration::ZERO, u64::MAX)?;
        restored.flusher.sync()?;
        let tail = Tail { is_complete: true, ..Tail::default() };
        let store = StoreState { applied, cluster, end: HistoryEnd::new(revision, revision) };
        log::restart(&dirs, initial.log_metadata(), &store, tail, Floor::Off)
    }
}
