//! Converts the data directory of a stopped member into a new data directory that etcd can use.
//!
//! The new log starts with a snapshot at the last entry that the store has applied, and has all later entries, the term
//! and the vote. So the etcd process that replaces this member keeps the entries and the vote on which the other
//! members rely. If the store lags behind the log, etcd applies the remaining entries.

use super::directory::{NewMember, check_new};
use super::{ProgressCallback, Version, entries};
use crate::config::Config;
use crate::data_dir::log::{self, log_behind_store_error, only_member};
use crate::data_dir::{Dirs, store};
use crate::error::Fatal;
use crate::metrics::Metrics;
use apply::StateMachine;
use prost::Message as _;
use raftpb::wal::Metadata;
use raftpb::{Entry, HardState, Snapshot, SnapshotMetadata};
use std::path::Path;
use std::sync::Arc;
use vfs::{Fs, OsFs, OverlayFs};
use wal::Wal;

/// The source and the destination of an export.
#[derive(Debug, Clone, Copy)]
pub struct Export<'a> {
    /// Data directory of a stopped member.
    pub data_dir: &'a Path,
    /// The directory of the member's log; `None` for `member/wal` in `data_dir`.
    pub wal_dir: Option<&'a Path>,
    /// The new data directory. If it exists, it must be empty.
    pub into: &'a Path,
    /// The release of etcd that will use the directory. `None` selects the cluster's version, or the newest supported
    /// release if the cluster has no version yet.
    pub release: Option<Version>,
}

/// The result of an export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exported {
    /// The release of etcd that can use the directory.
    pub release: Version,
    /// The cluster's version before the export, if it was higher than `release`. In that case, the export has lowered
    /// the version, and all other members must be downgraded too.
    pub lowered_from: Option<Version>,
    /// Revision of the keys.
    pub revision: i64,
    /// Index of the last entry that is applied to the exported database.
    pub index: u64,
    /// Number of entries after `index`, which are in the exported log.
    pub entries: usize,
    /// Number of members in the cluster.
    pub members: usize,
}

/// The oldest release for which a directory can be written.
const OLDEST_RELEASE: Version = Version { major: 3, minor: 4, patch: 0 };

/// Creates a data directory for etcd from one of Quorate. The source is not changed.
///
/// # Errors
/// [`Fatal`] if a member uses the source, if the source is damaged or is not a data directory, if the release does not
/// support its content, or if the destination contains files.
pub fn export(
    export: &Export<'_>,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<Exported, Fatal> {
    check_new(&OsFs, export.into, None)?;
    let config = Config {
        data_dir: export.data_dir.to_owned(),
        wal_dir: export.wal_dir.map(Path::to_owned),
        ..Config::default()
    };
    let dirs = source_dirs(&config);
    check_source(&dirs, export)?;
    // Open the store before the log, because the store's lock shows whether a member is running. Keep all of
    // `restored` until the end, because its fields `flusher` and `compactor` own that lock.
    let mut restored = store::restore(&config, store::open(&dirs)?)?;
    let machine = &mut restored.machine;
    let index = machine.consistent_index();
    let log = read_log(&config, &dirs, machine)?;
    let cluster_version = machine.cluster().version();
    let newest = member::SERVER_VERSION.major_minor();
    let release = export.release.or(cluster_version).unwrap_or(newest).major_minor();
    if !(OLDEST_RELEASE..=newest).contains(&release) {
        let reason = format!("to-version {release} is not one of 3.4, 3.5, 3.6 or 3.7");
        return Err(Fatal::Setting { field: "to-version", reason });
    }
    check_entries(release, &log.entries, export.data_dir)?;
    let lowered_from = cluster_version.filter(|version| *version > release);
    if lowered_from.is_some() {
        let lowered = machine.set_cluster_version(release);
        lowered.map_err(|error| Fatal::Entry { index, reason: go::error_text(&error) })?;
    }
    let cluster = machine.cluster();
    let metadata = SnapshotMetadata {
        conf_state: Some(cluster.conf_state()),
        index: Some(index),
        term: Some(log.term),
    };
    // The data of etcd's snapshots is the JSON of its v2 store, which contains the members and the cluster version.
    let data = Some(member::v2_store_json(cluster).into());
    let new = NewMember {
        data_dir: export.into,
        wal_dir: None,
        metadata: &log.metadata,
        snapshot: Snapshot { data, metadata: Some(metadata) },
        hard_state: log.hard_state,
        entries: &log.entries,
    };
    let mut image = machine.image();
    new.write(&mut image, machine.size_bytes(), report_progress)?;
    Ok(Exported {
        release,
        lowered_from,
        revision: machine.mvcc().revision(),
        index,
        entries: log.entries.len(),
        members: cluster.members().len(),
    })
}

/// Rejects entries that etcd's `release` cannot apply.
fn check_entries(release: Version, entries: &[Entry], data_dir: &Path) -> Result<(), Fatal> {
    for entry in entries {
        if let Some(reason) = entries::incompatibility_with(release, entry) {
            let reason = format!(
                "etcd {}.{} cannot apply entry {} of the log: {reason}. Start quorate on {} once \
                 more and stop it with SIGTERM, so that the entry is applied, or specify a later \
                 release",
                release.major,
                release.minor,
                entry.index(),
                data_dir.display()
            );
            return Err(Fatal::Setting { field: "to-version", reason });
        }
    }
    Ok(())
}

/// Returns the directories of a stopped member, with a file system that keeps all changes in memory. So the repairs
/// that happen when the store and the log are opened do not change the files on the disk.
pub(super) fn source_dirs(config: &Config) -> Dirs {
    let overlay: Arc<dyn Fs> = Arc::new(OverlayFs::new(Arc::new(OsFs)));
    Dirs {
        fs: Arc::clone(&overlay),
        store_fs: Arc::clone(&overlay),
        snap_fs: overlay,
        ..Dirs::new(config, &Arc::<Metrics>::default())
    }
}

/// Rejects a source that lacks a Quorate store or a log.
fn check_source(dirs: &Dirs, export: &Export<'_>) -> Result<(), Fatal> {
    let data_dir = export.data_dir.display();
    if !dirs.exists(&dirs.store)? {
        let reason = if dirs.exists(&dirs.database())? {
            format!("{data_dir} is already in etcd's format: no export is needed")
        } else {
            format!(
                "{data_dir} is not a quorate data directory: {} does not exist",
                dirs.store.display()
            )
        };
        return Err(Fatal::Refused { field: "data-dir", reason });
    }
    if !dirs.has_log()? {
        let reason =
            format!("there is no log in {}: name its directory with --wal-dir", dirs.wal.display());
        return Err(Fatal::Refused { field: "wal-dir", reason });
    }
    Ok(())
}

/// The part of the log after the last entry that the store has applied.
struct LogTail {
    /// Keeps the log locked.
    _wal: Wal,
    /// The encoded `Metadata` of the log, with the ids of the member and the cluster.
    metadata: Vec<u8>,
    /// The term of the last entry that the store has applied.
    term: u64,
    hard_state: HardState,
    entries: Vec<Entry>,
}

/// Reads the log, and locks it. A log that ends before the store's last entry is accepted only if this member is the
/// only member of its cluster. In a larger cluster, a member with such a log might vote for a candidate that lacks
/// committed entries (see `boot/recover.rs`).
///
/// # Errors
/// `Fatal::Lost` if a part of the member's data is missing: the entries between the store and the start of the log,
/// or valid ids in the log's metadata. Also fails if the log cannot be read, or is not accepted.
fn read_log(config: &Config, dirs: &Dirs, machine: &StateMachine) -> Result<LogTail, Fatal> {
    let index = machine.consistent_index();
    let snapshots = wal::valid_snapshot_entries(&*dirs.fs, &dirs.wal)?;
    let start = snapshots.into_iter().rfind(|snapshot| snapshot.index() <= index);
    let start = start.ok_or_else(|| {
        let reason = format!(
            "the store ends at entry {index}, but the log begins later: start quorate once more \
             so that it installs the missing snapshot, then stop it"
        );
        Fatal::Lost { path: dirs.store.clone(), reason }
    })?;
    let (wal, contents) = log::open(dirs, &start, index)?;
    let log_end = contents.entries.last().map_or(start.index(), Entry::index);
    let id = Metadata::decode(contents.metadata.clone()).map(|metadata| metadata.node_id());
    let id = id.map_err(Fatal::lost(&dirs.wal))?;
    if index > log_end && only_member(machine.cluster()) != Some(id) {
        return Err(log_behind_store_error(config, dirs, machine, id, log_end));
    }
    let mut entries = contents.entries;
    let applied_count = entries.partition_point(|entry| entry.index() <= index);
    // Find the term of the store's last entry.
    let term = match applied_count.checked_sub(1) {
        // The log ends before that entry, so only the store has the term. `applied_count` is irrelevant in this case.
        _ if index > log_end => machine.term(),
        // The log starts with a snapshot at that entry.
        None => start.term(),
        Some(last) => entries[last].term(),
    };
    entries.drain(..applied_count);
    let last_state = contents.hard_state;
    let hard_state = HardState {
        term: Some(last_state.term().max(term).max(1)),
        // A vote is valid only in its term, so drop it if the store has a later term than the log.
        vote: last_state.vote.filter(|_| last_state.term() >= term),
        // Applied entries are committed, even if the log has not recorded that. The commit index must not exceed the
        // last entry of the exported log.
        commit: Some(last_state.commit().max(index).min(log_end.max(index))),
    };
    let metadata = contents.metadata.to_vec();
    Ok(LogTail { _wal: wal, metadata, term, hard_state, entries })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RaftConfig;
    use crate::simulated::Change;
    use crate::simulated::testing::{SingleMember, put};
    use api::etcdserverpb::{AuthStatusRequest, InternalRaftRequest};
    use std::fs;

    /// The data directory of a stopped member, with an older copy of the log and of the store.
    struct Source {
        dir: tempfile::TempDir,
    }

    impl Source {
        /// Starts a member, puts one key, and copies the log and the store. Then `later` makes further changes, which
        /// the copies lack.
        fn new(config: Config, later: impl FnOnce(&mut SingleMember)) -> Self {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let config = Config { data_dir: dir.path().join("data"), ..config };
            let mut single = SingleMember::start_on(Arc::new(OsFs), config);
            single.put("old", "value");
            single.sync_store();
            let source = Self { dir };
            for part in ["wal", "store"] {
                copy_files(&source.part(part), &source.dir.path().join(part));
            }
            later(&mut single);
            source
        }

        fn part(&self, part: &str) -> std::path::PathBuf {
            self.dir.path().join("data/member").join(part)
        }

        /// Replaces `part` of the data directory, "wal" or "store", with its older copy.
        fn revert_to_copy(&self, part: &str) {
            fs::remove_dir_all(self.part(part)).expect("the directory exists");
            copy_files(&self.dir.path().join(part), &self.part(part));
        }

        /// Exports the data directory for etcd 3.`minor`.
        fn export(&self, wal_dir: Option<&Path>, minor: u64) -> Result<Exported, String> {
            let into = tempfile::tempdir().expect("a temporary directory");
            let export_options = Export {
                data_dir: &self.dir.path().join("data"),
                wal_dir,
                into: into.path(),
                release: Some(Version { major: 3, minor, patch: 0 }),
            };
            export(&export_options, &mut |_| ()).map_err(|error| error.to_string())
        }
    }

    fn copy_files(from: &Path, to: &Path) {
        fs::create_dir_all(to).expect("the directory is writable");
        for entry in fs::read_dir(from).expect("the directory exists") {
            let entry = entry.expect("the directory is readable");
            fs::copy(entry.path(), to.join(entry.file_name())).expect("the directory is writable");
        }
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "the test needs no durable files")]
    fn a_log_in_another_directory_needs_wal_dir() {
        let source = Source::new(Config::default(), |_| ());
        let log = source.dir.path().join("log");
        fs::rename(source.part("wal"), &log).expect("the directory exists");
        let error = source.export(None, 7).expect_err("there is no log");
        assert!(error.contains("data/member/wal: name its directory with --wal-dir"), "{error}");
        assert_eq!(source.export(Some(&log), 7).expect("the log is complete").revision, 2);
    }

    /// Reads the log of a data directory. Returns the index of its last snapshot, its hard state, and the entries after
    /// the snapshot.
    fn read_wal(data_dir: &Path) -> (u64, HardState, Vec<Entry>) {
        let (fs, dir): (Arc<dyn Fs>, _) = (Arc::new(OsFs), data_dir.join("member/wal"));
        let start = wal::valid_snapshot_entries(&*fs, &dir).expect("the log is valid");
        let start = start.last().expect("a log has an initial snapshot record");
        let (_, contents) =
            Wal::open(fs, &dir, start, wal::Options::default()).expect("the log is complete");
        (start.index(), contents.hard_state, contents.entries)
    }

    #[test]
    fn an_exported_log_has_the_term_of_a_store_that_is_newer() {
        let source = Source::new(Config::default(), |_| ());
        let (data_dir, into) = (&source.dir.path().join("data"), source.dir.path().join("into"));
        // Each start begins a new term.
        let config = Config { data_dir: data_dir.clone(), ..Config::default() };
        let mut single = SingleMember::start_on(Arc::new(OsFs), config);
        single.put("new", "value");
        single.sync_store();
        drop(single);
        let (_, latest, _) = read_wal(data_dir);
        source.revert_to_copy("wal");
        assert!(read_wal(data_dir).1.term() < latest.term());
        let options = Export { data_dir, wal_dir: None, into: &into, release: None };
        export(&options, &mut |_| ()).expect("no other member has more entries");
        assert_eq!(read_wal(&into).1.term(), latest.term());
    }

    #[test]
    fn an_exported_log_has_the_term_the_vote_and_the_later_entries() {
        let source = Source::new(Config::default(), |single| {
            single.put("new", "value");
            single.put("new", "other value");
        });
        // The store lacks the last two entries.
        source.revert_to_copy("store");
        let into = source.dir.path().join("into");
        let data_dir = &source.dir.path().join("data");
        let options = Export { data_dir, wal_dir: None, into: &into, release: None };
        let exported = export(&options, &mut |_| ()).expect("the log has all entries");
        assert_eq!((exported.revision, exported.entries), (2, 2));
        let ((_, before, source_entries), (start, after, entries)) =
            (read_wal(data_dir), read_wal(&into));
        assert_eq!(start, exported.index);
        assert_eq!((after.term(), after.vote()), (before.term(), before.vote()));
        assert!(after.vote() > 0 && after.commit() >= start, "{after:?}");
        assert_eq!(entries, source_entries[source_entries.len() - 2..]);
    }

    #[test]
    fn entries_that_the_release_cannot_apply_are_rejected() {
        let source = Source::new(Config::default(), |single| {
            let auth_status = Some(AuthStatusRequest {});
            let request = InternalRaftRequest { auth_status, ..InternalRaftRequest::default() };
            single.propose(request).expect("the request is valid");
        });
        // The store lacks the last entry.
        source.revert_to_copy("store");
        let error = source.export(None, 4).expect_err("the log has an entry of etcd 3.5");
        assert!(error.starts_with("etcd 3.4 cannot apply entry "), "{error}");
        assert!(error.contains("the field auth_status, added in etcd 3.5"), "{error}");
        assert_eq!(source.export(None, 5).expect("etcd 3.5 can apply the entry").entries, 1);
    }

    #[test]
    fn a_log_that_ends_before_the_store_is_only_accepted_from_a_single_member() {
        let single = Source::new(Config::default(), |single| {
            single.put("new", "value");
            single.sync_store();
        });
        single.revert_to_copy("wal");
        let exported = single.export(None, 7).expect("no other member has more entries");
        assert_eq!((exported.revision, exported.entries), (3, 0));
        let with_learner = Source::new(Config::default(), |single| {
            let learner = member::Member::new("b", vec!["http://localhost:1".to_owned()], "", None);
            let learner = member::Member { is_learner: true, ..learner };
            single.member.propose_change(&Change::Add(learner), Box::new(drop));
            single.settle();
            single.sync_store();
        });
        with_learner.revert_to_copy("wal");
        let error =
            with_learner.export(None, 7).expect_err("the other member may have more entries");
        assert!(error.contains("the store has applied up to"), "{error}");
    }

    #[test]
    fn a_log_that_starts_after_the_store_is_rejected() {
        let config = Config {
            raft: RaftConfig {
                snapshot_count: 5,
                snapshot_catch_up_entries: 1,
                max_wals: 1,
                ..<_>::default()
            },
            ..Config::default()
        };
        let source = Source::new(config, |single| {
            // A segment of the test's log has 64 KiB, so these values fill many segments. With `max_wals: 1`, the old
            // segments are purged.
            for _ in 0..20 {
                single.propose(put("new", &"v".repeat(40 << 10))).expect("the request is valid");
            }
            single.sync_store();
        });
        source.revert_to_copy("store");
        let error = source.export(None, 7).expect_err("entries are missing");
        assert!(error.contains("the log begins later"), "{error}");
    }

    #[test]
    fn a_log_without_the_ids_of_its_member_is_rejected() {
        let source = Source::new(Config::default(), |_| ());
        let log = source.part("wal");
        fs::remove_dir_all(&log).expect("the directory exists");
        let new = Wal::create(Arc::new(OsFs), &log, b"no message", wal::Options::default());
        new.and_then(Wal::close).expect("the directory is writable");
        let error = source.export(None, 7).expect_err("the log has no ids");
        assert!(error.starts_with(&format!("{}: ", log.display())), "{error}");
    }
}
