//! The start of a simulated member, and the operations on its disk before it.

use super::Member;
use super::members::{JoinResponse, Mailbox};
use crate::assemble::assemble;
use crate::boot::auto_join::findings_on_disk;
use crate::boot::bootstrap::Booted;
use crate::boot::checked::boot;
use crate::boot::decisions::{Findings, KnownCluster, Start};
use crate::boot::initial_members::InitialMembers;
use crate::boot::join::{JoinedCluster, check_never_active};
use crate::boot::quorum_check::FormerCluster;
use crate::data_dir::Dirs;
use crate::metrics::Metrics;
use crate::offline::{Restore, write_member};
use crate::shared::Clock;
use crate::{Config, Fatal};
use lineage::Record;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use vfs::Fs;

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
    /// The number that identifies the process.
    pub random: u64,
}

impl Member {
    /// Opens the files of a member, or creates them. `millis` is the member's clock in milliseconds. `join_response` is
    /// the response of an existing member to a member that joins its cluster.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn start(
        config: Config,
        disk: &Disk,
        millis: Arc<AtomicU64>,
        join_response: Option<JoinResponse>,
    ) -> Result<Self, Fatal> {
        let joined =
            Self::joining(&config, &Self::dirs(&config, disk, &Arc::default()), join_response)?;
        let unix_millis = millis.load(Ordering::Relaxed);
        Self::launch(
            config,
            disk,
            joined,
            Launch { clock: millis, unix_millis, random: unix_millis },
        )
    }

    fn launch(
        config: Config,
        disk: &Disk,
        joined: Option<JoinedCluster>,
        launch: Launch,
    ) -> Result<Self, Fatal> {
        let metrics = Arc::default();
        let booted = boot(&config, Self::dirs(&config, disk, &metrics), joined, launch.random)?;
        Ok(Self::assembled(config, booted, metrics, launch))
    }

    pub(super) fn assembled(
        config: Config,
        booted: (Booted, Record),
        metrics: Arc<Metrics>,
        launch: Launch,
    ) -> Self {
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
        let clock = (Clock::Simulated(launch.clock), launch.unix_millis);
        Self::from_parts(assemble(config, booted, metrics, clock, |_shared| mailbox))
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

    /// Like [`Member::start`]. `admitted` has the id that a cluster has assigned to a member without data.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn start_with(
        config: Config,
        disk: &Disk,
        admitted: Option<(u64, KnownCluster)>,
        launch: Launch,
    ) -> Result<Self, Fatal> {
        let joined = admitted.map(|(id, cluster)| {
            JoinedCluster::new(id, cluster.id, cluster.version, cluster.members)
        });
        Self::launch(config, disk, joined.transpose()?, launch)
    }

    /// Checks that no report shows an earlier start of a member that founds a cluster without `auto_join`.
    ///
    /// # Errors
    /// [`Fatal::Forgotten`].
    pub fn check_new(config: &Config, reports: &[KnownCluster]) -> Result<(), Fatal> {
        let id = InitialMembers::of_config(config)?.own_member().id;
        reports
            .iter()
            .try_for_each(|report| check_never_active(config, id, &report.members, report.version))
    }
}

impl Disk {
    /// Returns the findings of a member without data before any request, or `None` if the member has data.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn findings(&self, config: &Config) -> Result<Option<Findings>, Fatal> {
        findings_on_disk(config, &Member::dirs(config, self, &Arc::default()))
    }

    /// Checks `--force-new-cluster`. `with_quorum` returns the report of the member at a URL, if it has a quorum.
    ///
    /// # Errors
    /// Those of [`Start::check_force`].
    pub fn check_force(
        &self,
        config: &Config,
        random: u64,
        with_quorum: impl FnMut(&String) -> Option<KnownCluster>,
    ) -> Result<(), Fatal> {
        let dirs = Member::dirs(config, self, &Arc::default());
        let Some(former) = FormerCluster::read(config, dirs, random)? else { return Ok(()) };
        let reports: Vec<_> = former.urls.iter().filter_map(with_quorum).collect();
        Start { config }.check_force(former.id, &former.history, &reports)
    }

    /// Creates the data directory from a backup on this disk.
    ///
    /// # Errors
    /// [`Fatal`].
    pub fn restore(&self, config: &Config, snapshot: &Path) -> Result<(), Fatal> {
        let restore = Restore {
            snapshot,
            data_dir: config.data_dir.clone(),
            wal_dir: None,
            name: config.name.clone(),
            initial_cluster: &config.initial_cluster.to_string(),
            initial_cluster_token: config.initial_cluster_token.clone(),
            initial_advertise_peer_urls: &config.advertise_peer_urls.join(","),
            skip_hash_check: true,
            bump_revision: 0,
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
}
