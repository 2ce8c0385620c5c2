//! [`Founding`]: the data with which members create a cluster after all of them have replied that they have none.

use crate::data_dir::{Dirs, Layout, log_failed_cleanup, remove_dir};
use crate::offline::{self, ProgressFilter, Restore};
use crate::{Config, Fatal, Options};
use backup::{Catalog, REVISION_MARGIN, Target};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

/// A target counts as unreadable after this time. A network file system can block forever.
const LISTING_TIMEOUT: Duration = Duration::from_secs(30);

/// The default founds an empty cluster without a condition.
#[derive(Default)]
pub(crate) struct Founding {
    pub snapshot: Option<PathBuf>,
    /// It is listed only once, so that a later outage does not end the wait.
    unlisted_target: Option<Arc<dyn Target>>,
    backup_revision: Option<i64>,
}

impl Founding {
    pub(crate) fn new(options: &Options, target: Option<Arc<dyn Target>>) -> Self {
        Self {
            snapshot: options.initial_snapshot.clone(),
            unlisted_target: target.filter(|_| options.waits_for_restore),
            backup_revision: None,
        }
    }

    /// Returns the reason why the cluster must not be founded.
    pub(super) fn obstacle(&mut self) -> Result<Option<String>, Fatal> {
        if let Some(target) = self.unlisted_target.take() {
            self.backup_revision = highest_revision(target);
        }
        let reason = match (&self.snapshot, self.backup_revision) {
            (None, None) => return Ok(None),
            (None, Some(_)) => return Ok(Some(
                "no member has data, but the target of backup-to has a backup. To restore it, run `quorateutl recover <folder>` \
                 on the folder of `prepare`. Without such a folder, create a snapshot file with `quorate restore --from <target> \
                 --to-file <file>`, stop the members, and restore it. To start empty, give backup-to another target, and restart the members".to_owned())),
            (Some(path), _) if !path.exists() => format!("{} is missing", path.display()),
            (Some(path), Some(revision)) if revision > offline::compact_revision(path).map_err(unusable)? - REVISION_MARGIN => {
                format!("the backup has later changes than {}", path.display())
            }
            (Some(_), _) => return Ok(None),
        };
        Ok(Some(format!(
            "no member has data, and {reason}: run `quorateutl recover <folder>`, and copy the files again. To start empty, \
             run `quorateutl prepare` with a new folder and another --backup-to"
        )))
    }

    /// Creates the member's files from the snapshot, if there is one. An interrupted attempt leaves the member without data.
    pub(super) fn restore(&self, config: &Config, dirs: &Dirs) -> Result<(), Fatal> {
        let Some(snapshot) = &self.snapshot else { return Ok(()) };
        let unfinished = config.data_dir.join("initial-snapshot.tmp");
        remove_dir(&*dirs.fs, &unfinished)?;
        let restore = Restore {
            snapshot,
            data_dir: unfinished.clone(),
            wal_dir: config.wal_dir.clone(),
            name: config.name.clone(),
            initial_cluster: &config.initial_cluster.to_string(),
            initial_cluster_token: config.initial_cluster_token.clone(),
            initial_advertise_peer_urls: &config.advertise_peer_urls.join(","),
            skip_hash_check: false,
            bump_revision: 0,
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

/// The usual remedies are for a member's own files.
fn unusable(error: Fatal) -> Fatal {
    let reason = format!(
        "cannot restore --initial-snapshot; if its copy was interrupted, repeat that: {}",
        error.finding()
    );
    Fatal::Config { field: "initial-snapshot", reason }
}

/// Returns `None` if the target has nothing to restore, or is unreadable. The backup's writer reports that.
fn highest_revision(target: Arc<dyn Target>) -> Option<i64> {
    let (sender, listing) = sync_channel(1);
    std::thread::spawn(move || drop(sender.send(Catalog::read(&*target))));
    let timelines = listing.recv_timeout(LISTING_TIMEOUT).ok()?.ok()?.timelines();
    timelines.iter().filter_map(|timeline| Some(timeline.spans().last()?.end.revision)).max()
}
