//! [`Founding`]: the last conditions under which a member without data creates a cluster, and the data of that cluster.
//!
//! Invariant: an empty cluster never takes the place of data that this member can know of. Running members and the backup
//! both show such data, and a backup that cannot be listed may have some.

use super::auto_join::joining_file;
use super::auto_join::search::Obstacle;
use super::backup_listing::BackupListing;
use crate::config::Config;
use crate::data_dir::layout::INITIAL_SNAPSHOT;
use crate::data_dir::{Dirs, Layout, log_failed_cleanup, remove_dir};
use crate::error::Fatal;
use crate::membership::decisions::{Reply, Start};
use crate::membership::neighbours::Neighbours;
use crate::offline::{self, ProgressFilter, Restore};
use backup::Target;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The time for which a member that lists only itself listens for former peers. They call it every 100 ms.
const LISTENING_TIME: Duration = Duration::from_millis(500);

/// The conditions under which a member without data founds its cluster.
pub(crate) struct Founding {
    pub snapshot: Option<PathBuf>,
    /// Whether only a call can show that this member has had peers.
    listens: bool,
    backup: Option<BackupListing>,
}

impl Founding {
    pub(crate) fn new(config: &Config, target: Option<Arc<dyn Target>>) -> Self {
        // Tests and tools start such members often, and other machines cannot reach them.
        let is_local = config.advertise_peer_urls == Config::default().advertise_peer_urls
            || config.bootstrap.has_random_peer_port;
        Self {
            snapshot: config.bootstrap.initial_snapshot.clone(),
            listens: !is_local && (Start { config }).other_members().next().is_none(),
            backup: target.filter(|_| config.bootstrap.waits_for_restore).map(BackupListing::new),
        }
    }

    /// Rejects `--initial-cluster-state new` if a member of a cluster has called this one. The caller is saved, because
    /// it can be down at the next start. `waited` is the time since the first attempt.
    pub(super) fn check_no_caller(
        &self,
        dirs: &Dirs,
        neighbours: &mut dyn Neighbours,
        waited: Duration,
    ) -> Result<(), Fatal> {
        joining_file::check_absent(dirs)?;
        if self.listens
            && let Some(caller) = neighbours.stream_caller(LISTENING_TIME.saturating_sub(waited))?
        {
            joining_file::write(dirs, &caller)?;
            return Err(joining_file::refusal(dirs, &caller));
        }
        Ok(())
    }

    /// Returns the reason to wait if the file of `--initial-snapshot` does not exist.
    pub(super) fn missing_snapshot(&self) -> Option<Obstacle> {
        let path = self.snapshot.as_ref().filter(|path| !path.exists())?;
        Some(Obstacle::NeedsRestore(format!(
            "no member has data, and {} is missing: copy it to this host. With a folder of `prepare`, run `quorateutl \
             recover <folder>`, and `quoratectl deploy <folder>`",
            path.display()
        )))
    }

    /// Returns the reason to wait if the backup has, or may have, data that the new cluster would lack.
    pub(super) fn backup_obstacle(&mut self) -> Result<Option<Obstacle>, Fatal> {
        let revision = match self.backup.as_mut().map(BackupListing::highest_revision) {
            None | Some(Ok(None)) => return Ok(None),
            Some(Ok(Some(revision))) => revision,
            Some(Err(error)) => return Ok(Some(Obstacle::UnlistedBackup { error })),
        };
        let finding = match &self.snapshot {
            None => "the target of --backup-to has a backup".to_owned(),
            Some(path) if offline::covers_revision(path, revision).map_err(unusable)? => {
                return Ok(None);
            }
            Some(path) => format!("the backup has later changes than {}", path.display()),
        };
        Ok(Some(Obstacle::NeedsRestore(format!(
            "no member has data, but {finding}, up to revision {revision}. If the data is on a disk that is not mounted, \
             mount it, and restart the member. To restore the backup, stop the members, and use `quorate restore --from \
             <target>`; with a folder of `prepare`, run `quorateutl recover <folder>`. To start without that data, restart \
             the members with another --backup-to, or with --wait-for-restore=false"
        ))))
    }

    /// Creates the member's files from the snapshot, if there is one. An interrupted attempt leaves the member without data.
    pub(super) fn restore(&self, config: &Config, dirs: &Dirs) -> Result<(), Fatal> {
        let Some(snapshot) = &self.snapshot else { return Ok(()) };
        let unfinished = config.data_dir.join(INITIAL_SNAPSHOT);
        remove_dir(&*dirs.fs, &unfinished)?;
        let restore = Restore {
            snapshot,
            data_dir: unfinished.clone(),
            wal_dir: config.wal_dir.clone(),
            name: config.name.clone(),
            initial_cluster: &config.bootstrap.initial_cluster.to_string(),
            initial_cluster_token: config.bootstrap.initial_cluster_token.clone(),
            initial_advertise_peer_urls: &config.advertise_peer_urls.join(","),
            skip_hash_check: false,
            bump_revision: offline::default_bump(snapshot),
            keeps_revision: false,
        };
        let mut filter = ProgressFilter::default();
        let restored = offline::restore(&restore, &mut |progress| {
            if filter.is_due(&progress) {
                tracing::info!(
                    step = progress.step,
                    done = progress.done,
                    total = progress.total,
                    "restoring the initial snapshot"
                );
            }
        })
        .map_err(unusable)?;
        dirs.fs
            .rename(&Layout::new(&unfinished, None).member, &dirs.member)
            .map_err(Fatal::disk(&dirs.member))?;
        tracing::info!(path = %snapshot.display(), revision = restored.revision, "restored the initial snapshot");
        log_failed_cleanup(remove_dir(&*dirs.fs, &unfinished));
        Ok(())
    }
}

/// Returns the reason to wait beside a backup if a listed member runs another cluster, as after its restore.
pub(super) fn other_cluster(replies: &[Reply]) -> Option<Obstacle> {
    replies.iter().find_map(|reply| match reply {
        Reply::Cluster(cluster) => Some(Obstacle::NeedsRestore(format!(
            "this member has no data, and {} runs a cluster that was restored, or was created with other flags. Restore \
             this member from the same state, or start it with --initial-cluster-state=auto, so that it joins that cluster",
            cluster.url
        ))),
        _ => None,
    })
}

/// The usual remedies are for a member's own files.
fn unusable(error: Fatal) -> Fatal {
    let reason = format!(
        "cannot restore --initial-snapshot; if its copy was interrupted, repeat that: {}",
        error.finding()
    );
    Fatal::Setting { field: "initial-snapshot", reason }
}
