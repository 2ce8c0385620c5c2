//! [`Layout`]: the name of everything in a data directory. `docs/formats/directory.md` says what writes and deletes each.

use crate::config::Config;
use std::path::{Path, PathBuf};

/// The directory of a restore or an export, until it is complete. A separate log has a subdirectory with this name.
pub(crate) const PARTIAL: &str = "member.partial";

/// The directory in which a start restores `--initial-snapshot`, until that is complete.
pub(crate) const INITIAL_SNAPSHOT: &str = "initial-snapshot.tmp";

/// The start of the names of the stores that a leader has sent.
pub(crate) const RECEIVED: &str = "store.received.";

/// The name of etcd's database after its import. If it is in use, a number is appended, as in `db.imported-2`.
pub(crate) const IMPORTED: &str = "db.imported";

/// The paths of a member's files.
#[derive(Debug, Clone)]
pub struct Layout {
    /// The directory that contains all other paths, except for a separate log.
    pub member: PathBuf,
    /// The directory of the log.
    pub wal: PathBuf,
    /// The directory of raft's snapshot files, and of databases in etcd's format.
    pub snap: PathBuf,
    /// The directory of the store.
    pub store: PathBuf,
    /// The file with the member's `lineage::Record`.
    pub(crate) history: PathBuf,
}

impl Layout {
    /// Returns the paths for `--data-dir` and `--wal-dir`.
    #[must_use]
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let layout = Self::inside(data_dir.join("member"));
        Self { wal: wal_dir.map_or(layout.wal, Path::to_owned), ..layout }
    }

    /// Returns the paths of a configured member.
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self::new(&config.data_dir, config.wal_dir.as_deref())
    }

    /// Returns the paths in a directory `member`, which can have another name.
    pub(crate) fn inside(member: impl Into<PathBuf>) -> Self {
        let member = member.into();
        Self {
            wal: member.join("wal"),
            snap: member.join("snap"),
            store: member.join("store"),
            history: member.join("history"),
            member,
        }
    }

    /// Returns etcd's database.
    #[must_use]
    pub fn database(&self) -> PathBuf {
        self.snap.join("db")
    }

    /// Returns the complete store that a leader has sent with the snapshot at `index`.
    #[must_use]
    pub fn received_store(&self, index: u64) -> PathBuf {
        self.member.join(format!("{RECEIVED}{index:016x}"))
    }

    /// Returns the file that a process locks while it uses the store.
    pub(crate) fn store_lock(&self) -> PathBuf {
        self.store.join("lock")
    }

    /// Returns a new store, until it replaces the current one.
    pub(crate) fn new_store(&self) -> PathBuf {
        self.member.join("store.new")
    }

    /// Returns the replaced store, until it is deleted.
    pub(crate) fn old_store(&self) -> PathBuf {
        self.member.join("store.old")
    }

    /// Returns the store that the last repair has replaced.
    pub(crate) fn damaged_store(&self) -> PathBuf {
        self.member.join("store.damaged")
    }

    /// Returns the name that the file with spilled entries has for a moment.
    pub(crate) fn spilled_log(&self) -> PathBuf {
        self.member.join("log.spilled")
    }

    /// Returns the file with the end of the log at a clean stop.
    pub(crate) fn clean_stop(&self) -> PathBuf {
        self.member.join("clean-stop")
    }

    /// Returns the empty file with which a restore asks for no raise of the revision.
    pub(crate) fn keep_revision(&self) -> PathBuf {
        self.member.join("keep-revision")
    }

    /// Returns the file with the folders that have had the continuous backup.
    pub(crate) fn backup_folders(&self) -> PathBuf {
        self.member.join("backup-folders")
    }

    /// Returns the file with the findings of damage.
    pub(crate) fn journal(&self) -> PathBuf {
        self.member.join("repair")
    }

    /// Returns the file with the `--wal-dir` of the last start. It exists only if the log is not in its default place.
    pub(crate) fn log_note(&self) -> PathBuf {
        self.member.join("wal-dir")
    }

    /// Returns the file with the peer URLs of members whose replacement is unfinished.
    pub(crate) fn vacancies(&self) -> PathBuf {
        self.member.join("vacancies")
    }

    /// Returns the file with the times of revisions.
    pub(crate) fn times(&self) -> PathBuf {
        self.member.join("times")
    }

    /// Returns the file with the progress of the scrubber.
    pub(crate) fn scrub_progress(&self) -> PathBuf {
        self.member.join("scrub")
    }

    /// Returns the file that marks a NOSPACE alarm as raised by this member.
    pub(crate) fn alarm_note(&self) -> PathBuf {
        self.member.join("no-space")
    }

    /// Returns the file with the keys of etcd's v2 API, for the operator.
    pub(crate) fn v2_keys(&self) -> PathBuf {
        self.member.join("v2-keys.json")
    }

    /// Returns the file from which the member keeps those keys up to date.
    pub(crate) fn v2_store(&self) -> PathBuf {
        self.member.join("v2-store")
    }

    /// Returns the file that names the cluster to which a member without data belongs.
    pub(crate) fn joining(&self) -> PathBuf {
        self.member.with_added_extension("joining")
    }

    /// Returns the paths of the data that was set aside last.
    pub(crate) fn set_aside(&self) -> Self {
        Self::inside(set_aside_path(&self.member))
    }

    /// Returns the copies of the data that imports, repairs and removals have left.
    pub(crate) fn old_copies(&self, fs: &dyn vfs::Fs) -> Vec<PathBuf> {
        let places = [
            (&*self.snap, IMPORTED),
            (&self.member, "store.damaged"),
            (&self.store, ".foreign"),
            (&self.wal, ".broken"),
            (self.member.parent().unwrap_or(&self.member), "member.removed"),
        ];
        let copies = places.into_iter().flat_map(|(dir, mark)| {
            let names = fs.read_dir(dir).unwrap_or_default().into_iter();
            names.filter(move |name| name.contains(mark)).map(|name| dir.join(name))
        });
        copies.collect()
    }
}

/// Returns the path beside `path` with the suffix `.removed`. A slash at the end of `path` has no effect. A path
/// without a name at its end, such as `.` or `..`, is returned unchanged.
pub(super) fn set_aside_path(path: &Path) -> PathBuf {
    path.with_added_extension("removed")
}

/// Returns the path of a directory that an earlier removal has set aside.
pub(super) fn numbered_path(path: &Path, number: u32) -> PathBuf {
    path.with_added_extension(format!("removed-{number}"))
}

/// Returns the number in the name of a directory `member` that has a [`numbered_path`].
pub(super) fn number_in(name: &str) -> Option<u32> {
    name.strip_prefix("member.removed-")?.parse().ok()
}

/// Returns the path that a separate log has while the rest of the data is set aside.
pub(super) fn removing_path(log: &Path) -> PathBuf {
    log.with_added_extension("removing")
}
