//! The data directory of a member: its names, and the operations that replace a store or a log.
//!
//! This module makes no decision. Starts, repairs, snapshots from a leader and the commands for stopped members call it.
//!
//! Invariant: after a power failure at any step of an operation, either the old or the new data is complete.

pub(crate) mod clean_stop;
pub(crate) mod failpoint_fs;
pub(crate) mod history_file;
pub(crate) mod install;
pub(crate) mod layout;
pub(crate) mod log;
pub(crate) mod new_path;
pub(crate) mod received_stores;
pub(crate) mod removed_data;
pub(crate) mod store;
pub(crate) mod vacancies;

pub use layout::Layout;

use crate::config::Config;
use crate::error::Fatal;
use crate::metrics::{Metrics, Part, measured_disk};
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;
use vfs::{Fs, OpenMode, OsFs};

/// A [`Layout`] on a disk. The four file systems can each access any path, and differ only in the metrics that they
/// record.
#[derive(Debug, Clone)]
pub(crate) struct Dirs {
    pub layout: Layout,
    /// File access for the log, and for operations on whole directories.
    pub fs: Arc<dyn Fs>,
    /// File access for the store.
    pub store_fs: Arc<dyn Fs>,
    /// File access for snapshots and received databases.
    pub snap_fs: Arc<dyn Fs>,
    /// File access without metrics, for `history` and the other small files.
    pub history_fs: Arc<dyn Fs>,
    pub wal_options: wal::Options,
    pub store_options: backend::Options,
}

impl Deref for Dirs {
    type Target = Layout;

    fn deref(&self) -> &Layout {
        &self.layout
    }
}

impl Dirs {
    /// Returns the directories of a member on the machine's disk.
    pub(crate) fn new(config: &Config, metrics: &Arc<Metrics>) -> Self {
        Self {
            layout: Layout::of(config),
            fs: measured_disk(failpoint_fs::disk(), metrics, Part::Log),
            store_fs: measured_disk(failpoint_fs::disk(), metrics, Part::Store),
            snap_fs: measured_disk(failpoint_fs::disk(), metrics, Part::Snapshots),
            history_fs: Arc::new(OsFs),
            wal_options: wal::Options {
                sync: !config.raft.unsafe_no_fsync,
                ..wal::Options::default()
            },
            store_options: backend::Options::default(),
        }
    }

    pub(crate) fn has_log(&self) -> Result<bool, Fatal> {
        Ok(wal::exists(&*self.fs, &self.wal)?)
    }

    /// Returns false if the store is certain to have no segment file.
    pub(crate) fn has_store(&self) -> bool {
        match self.fs.read_dir(&self.store) {
            Ok(names) => names.iter().any(|name| name.contains(".seg")),
            Err(error) => !error.is_not_found(),
        }
    }

    pub(crate) fn exists(&self, path: &Path) -> Result<bool, Fatal> {
        self.fs.exists(path).map_err(Fatal::disk(path))
    }

    pub(crate) fn snapshotter(&self) -> wal::snap::Snapshotter {
        wal::snap::Snapshotter::new(Arc::clone(&self.snap_fs), &self.snap)
    }
}

/// Replaces a small file. A crash leaves the old or the new content.
pub(crate) fn replace_file(fs: &dyn Fs, path: &Path, content: &[u8]) -> Result<(), Fatal> {
    let temporary = path.with_added_extension("tmp");
    let write = || {
        let file = fs.open(&temporary, OpenMode::Truncate)?;
        file.write_at(content, 0)?;
        file.sync_data()?;
        fs.rename(&temporary, path)
    };
    write().map_err(Fatal::disk(path))
}

/// Removes a directory, if it exists.
pub(crate) fn remove_dir(fs: &dyn Fs, dir: &Path) -> Result<(), Fatal> {
    match fs.remove_dir_all(dir) {
        Err(error) if !error.is_not_found() => Err(Fatal::disk(dir)(error)),
        _ => Ok(()),
    }
}

/// Unused files only take space, so a failure to remove them stops nothing.
pub(crate) fn log_failed_cleanup(removed: Result<(), Fatal>) {
    if let Err(error) = removed {
        tracing::warn!(error = go::error_text(&error), "failed to remove unused files");
    }
}

#[cfg(test)]
mod tests;
