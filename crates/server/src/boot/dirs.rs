//! The directories of a member.

use crate::metrics::{Metrics, Part, measured};
use crate::{Config, Repairs};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{Fs, OsFs};

/// The name of the file with a member's history, in the directory `member`.
pub(crate) const HISTORY: &str = "history";

/// The directories of a member, and the options of their files. `fs`, `store_fs` and `snap_fs` can each access any
/// path, and differ only in the metrics that they record.
#[derive(Debug, Clone)]
pub(crate) struct Dirs {
    /// File access for the log, and for operations on whole directories.
    pub fs: Arc<dyn Fs>,
    /// File access for the store.
    pub store_fs: Arc<dyn Fs>,
    /// File access for snapshots and received databases.
    pub snap_fs: Arc<dyn Fs>,
    /// File access for `history`, which has no metrics.
    pub history_fs: Arc<dyn Fs>,
    /// The file with the member's `lineage::Record`.
    pub history: PathBuf,
    pub wal: PathBuf,
    /// Contains raft's snapshot files, the databases that a leader has sent with snapshots, and etcd's own database if
    /// etcd has used the data directory.
    pub snap: PathBuf,
    pub store: PathBuf,
    /// A new store, until it replaces the current one.
    pub new_store: PathBuf,
    /// The replaced store, until it is removed.
    pub old_store: PathBuf,
    /// Receives the damage that is found in these directories.
    pub repairs: Arc<Repairs>,
    pub wal_options: wal::Options,
    pub store_options: backend::Options,
}

impl Dirs {
    /// Returns true if the store has a segment file.
    pub(crate) fn has_store(&self) -> bool {
        self.fs.read_dir(&self.store).unwrap_or_default().iter().any(|name| name.contains(".seg"))
    }

    /// Returns the directory `member`.
    pub(crate) fn member(&self) -> &Path {
        self.history.parent().expect("the file is in a directory")
    }

    /// Returns the directories of a member on the machine's disk.
    pub(crate) fn new(config: &Config, metrics: &Arc<Metrics>) -> Self {
        let member = config.data_dir.join("member");
        Self {
            fs: measured(metrics, Part::Log),
            store_fs: measured(metrics, Part::Store),
            snap_fs: measured(metrics, Part::Snapshots),
            history_fs: Arc::new(OsFs),
            history: member.join(HISTORY),
            wal: config.wal_dir.clone().unwrap_or_else(|| member.join("wal")),
            snap: member.join("snap"),
            store: member.join("store"),
            new_store: member.join("store.new"),
            old_store: member.join("store.old"),
            repairs: Arc::default(),
            wal_options: wal::Options { sync: !config.unsafe_no_fsync, ..wal::Options::default() },
            store_options: backend::Options::default(),
        }
    }
}
