//! Creates a data directory from a snapshot file, for a member of a new cluster, like `etcdutl snapshot restore`.
//!
//! Keys with their history, leases, users and alarms are kept. The members are replaced by those in
//! `--initial-cluster`. Every member of the new cluster is restored from the same file and with the same flags, except
//! for its own name and URLs, so that all of them start with the same log.
//!
//! Source: etcd `etcdutl/snapshot/v3_snapshot.go`.

use super::directory::{NewMember, check_new};
use super::{Progress, ProgressCallback, not_a_database};
use crate::boot::initial_members::InitialMembers;
use crate::boot::install::open_database;
use crate::{Config, Fatal};
use aws_lc_rs::digest::{Context, SHA256};
use backend::{Bucket, Revision, RevisionKey};
use bolt::{ItemCallback, ReadAt, Reader, Source};
use member::{Cluster, InitialCluster, format_id, parse_urls, v2_store_json};
use prost::Message as _;
use raftpb::{HardState, Snapshot, SnapshotMetadata};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{File, Fs, OpenMode, OsFs};

/// The options of a restore. Each string has the format of the `etcdutl snapshot restore` flag with the same name.
#[derive(Debug, Clone)]
pub struct Restore<'a> {
    /// The file that `etcdctl snapshot save` wrote, or a copy of a database.
    pub snapshot: &'a Path,
    /// The new data directory. If it exists, it must be empty.
    pub data_dir: PathBuf,
    /// The directory of the log; `None` for `member/wal` in `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// The member's name.
    pub name: String,
    /// The names and peer URLs of all members of the new cluster, as in `a=http://h1:2380,b=http://h2:2380`.
    pub initial_cluster: &'a str,
    /// Distinguishes clusters that have the same URLs.
    pub initial_cluster_token: String,
    /// The peer URLs of this member.
    pub initial_advertise_peer_urls: &'a str,
    /// Whether to accept a file without a hash, or with a wrong one.
    pub skip_hash_check: bool,
    /// Number that is added to the revision of the snapshot's last record, or to 0 if it has no records. The history
    /// before the new revision is then compacted, so that clients with watches read all keys again. With 0, the
    /// revision and the history stay unchanged.
    pub bump_revision: u64,
}

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredMember {
    /// The member's id, in hexadecimal.
    pub member_id: String,
    /// The revision of the restored store, including [`Restore::bump_revision`]. It is computed from the last record.
    /// The member can start at a higher revision if an older etcd has compacted the last tombstones.
    pub revision: i64,
    /// Number of members in the new cluster.
    pub members: usize,
}

/// The highest revision that [`Restore::bump_revision`] may lead to. It leaves half of all revisions for later changes.
const REVISION_MAX: i64 = i64::MAX / 2;

/// The first term of a new cluster.
const FIRST_TERM: u64 = 1;

/// Size in bytes of the SHA-256 hash that follows the database in a snapshot file.
const HASH_BYTES: usize = 32;
/// The size of a database is a multiple of this number of bytes. So the size of a file shows whether it ends with a
/// hash.
const DATABASE_SIZE_UNIT: u64 = 512;

limits::limit! {
    /// Bytes of a snapshot file that are read and hashed at once, with a report of the progress after each.
    const HASH_CHUNK_BYTES: usize = 1 << 20, random_min 1;
}

/// Creates a member's data directory from a snapshot file.
///
/// # Errors
/// [`Fatal`] if the flags do not match each other, if the file is damaged, or if the destination contains files.
pub fn restore(
    restore: &Restore<'_>,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<RestoredMember, Fatal> {
    let initial = InitialMembers::of_config(&config(restore)?)?;
    check_new(&OsFs, &restore.data_dir, restore.wal_dir.as_deref())?;
    check_file(restore, report_progress)?;
    write_member(Arc::new(OsFs), wal::Options::default(), restore, &initial, report_progress)
}

/// Writes the data directory, after the flags and the file have been checked.
pub(crate) fn write_member(
    fs: Arc<dyn Fs>,
    log_options: wal::Options,
    restore: &Restore<'_>,
    initial: &InitialMembers,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<RestoredMember, Fatal> {
    let reader = open_database(&*fs, restore.snapshot)?;
    // Every database of etcd has the bucket `key`. `Fatal::image` converts an error from reading the database.
    if reader.bucket(KEY_BUCKET).map_err(Fatal::image(restore.snapshot))?.is_none() {
        let reason = format!("{} is not an etcd database", restore.snapshot.display());
        return Err(Fatal::Config { field: "snapshot", reason });
    }
    let bytes = reader.used_bytes();
    let cluster = Cluster::with_members(initial.members.clone());
    let members = initial.members.len();
    // The log of a new cluster normally starts with one entry for each member. The snapshot stands for these entries,
    // so it has the index of the last one.
    let index = members as u64;
    let metadata = SnapshotMetadata {
        conf_state: Some(cluster.conf_state()),
        index: Some(index),
        term: Some(FIRST_TERM),
    };
    let new = NewMember {
        data_dir: &restore.data_dir,
        wal_dir: restore.wal_dir.as_deref(),
        metadata: &initial.log_metadata().encode_to_vec(),
        snapshot: Snapshot { data: Some(v2_store_json(&cluster).into()), metadata: Some(metadata) },
        hard_state: HardState { term: Some(FIRST_TERM), vote: None, commit: Some(index) },
        entries: &[],
    };
    let mut database = RestoredDatabase {
        reader,
        cluster: &cluster,
        index,
        bump: i64::try_from(restore.bump_revision).unwrap_or(i64::MAX),
        last: Revision::default(),
    };
    new.write_on(fs, log_options, &mut database, bytes, report_progress)?;
    // A store without keys has revision 1.
    let (member_id, revision) = (format_id(initial.own_member().id), database.last.main.max(1));
    Ok(RestoredMember { member_id, revision, members })
}

/// Converts the options to the configuration from which the members of the new cluster are computed.
fn config(restore: &Restore<'_>) -> Result<Config, Fatal> {
    let invalid = |field: &'static str| {
        move |error: member::UrlError| Fatal::Config {
            field,
            reason: format!("--{field}: {error}"),
        }
    };
    let initial_cluster = InitialCluster::parse(restore.initial_cluster);
    let peer_urls = parse_urls(restore.initial_advertise_peer_urls.split(','));
    Ok(Config {
        name: restore.name.clone(),
        initial_cluster: initial_cluster.map_err(invalid("initial-cluster"))?,
        initial_cluster_token: restore.initial_cluster_token.clone(),
        advertise_peer_urls: peer_urls.map_err(invalid("initial-advertise-peer-urls"))?,
        ..Config::default()
    })
}

/// Rejects a snapshot file that is obviously not a database, such as an archive. Unless `skip_hash_check` is set, also
/// checks that the file ends with a matching hash.
fn check_file(
    restore: &Restore<'_>,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<(), Fatal> {
    let path = restore.snapshot;
    let invalid = |reason: String| Err(Fatal::Config { field: "snapshot", reason });
    // `not_a_database` returns the reason why the file cannot be a database, if it finds one. If the file cannot be
    // read, the next step reports the error.
    if let Ok(Some(reason)) = not_a_database(path) {
        return invalid(reason);
    }
    if restore.skip_hash_check {
        return Ok(());
    }
    if !has_hash(path)? {
        if let Err(error) = open_database(&OsFs, path) {
            let cause = std::error::Error::source(&error).map(go::error_text);
            return invalid(format!(
                "{} is not a complete snapshot: use another copy ({})",
                path.display(),
                cause.unwrap_or_default()
            ));
        }
        // Compat: the text starts like etcdutl's.
        return invalid(format!(
            "snapshot missing hash but --skip-hash-check=false: {} ends before its hash, or is a copy of \
             a database; --skip-hash-check restores it without this check",
            path.display()
        ));
    }
    // `hash_error` hashes the whole file. It returns a text only if the hash is wrong.
    hash_error(path, report_progress)?.map_or(Ok(()), invalid)
}

/// Returns true if the size of a snapshot file shows that it ends with a hash. A copy of a database has none.
///
/// # Errors
/// [`Fatal::Disk`].
pub fn has_hash(path: &Path) -> Result<bool, Fatal> {
    let file = OsFs.open(path, OpenMode::Read).map_err(Fatal::disk(path))?;
    Ok(file.len().map_err(Fatal::disk(path))? % DATABASE_SIZE_UNIT == HASH_BYTES as u64)
}

/// Verifies a snapshot file: hashes the whole database, and compares the result with the hash at the end of the file.
/// Returns `None` if they are equal, and an error text otherwise.
///
/// # Errors
/// [`Fatal::Disk`].
pub fn hash_error(
    path: &Path,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<Option<String>, Fatal> {
    let file = OsFs.open(path, OpenMode::Read).map_err(Fatal::disk(path))?;
    let end = file.len().map_err(Fatal::disk(path))?.saturating_sub(HASH_BYTES as u64);
    let (mut hash, mut at, mut chunk) = (Context::new(&SHA256), 0, vec![0; HASH_CHUNK_BYTES.get()]);
    while at < end {
        report_progress(Progress { step: "checking the hash", done: at, total: end });
        let bytes = usize::try_from(end - at).map_or(chunk.len(), |left| left.min(chunk.len()));
        read_available(&*file, &mut chunk[..bytes], at).map_err(Fatal::disk(path))?;
        hash.update(&chunk[..bytes]);
        at += bytes as u64;
    }
    report_progress(Progress { step: "checking the hash", done: end, total: end });
    let mut expected = [0; HASH_BYTES];
    read_available(&*file, &mut expected, end).map_err(Fatal::disk(path))?;
    let actual = hash.finish();
    if actual.as_ref() == expected {
        return Ok(None);
    }
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    Ok(Some(format!(
        "expected sha256 {}, got {}: {} is corrupt; use another copy",
        hex(&expected),
        hex(actual.as_ref()),
        path.display()
    )))
}

fn read_available(file: &dyn File, buffer: &mut [u8], offset: u64) -> vfs::Result<()> {
    // If the file has become shorter, only a part of the buffer is read. The caller then reports a wrong hash.
    file.read_at(buffer, offset).map(drop)
}

/// The database of the snapshot, with the members of a new cluster.
struct RestoredDatabase<'a, R> {
    reader: Reader<R>,
    cluster: &'a Cluster,
    /// The index of the snapshot with which the new log starts.
    index: u64,
    /// See [`Restore::bump_revision`].
    bump: i64,
    /// The last revision, including the bump. `visit_keys` sets it.
    last: Revision,
}

const KEY_BUCKET: &[u8] = b"key";

impl<R: ReadAt> RestoredDatabase<'_, R> {
    /// Emits all revisions of the bucket `key`, and sets `self.last`. With a bump, appends a record with the raised
    /// revision.
    ///
    /// # Errors
    /// The errors of the reader and of `emit`. `bolt::Error::Source` if a key is invalid, or if the bump is too large.
    fn visit_keys(&mut self, emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        let mut last = Revision::default();
        self.reader.visit(KEY_BUCKET, &mut |key, value| {
            let parsed = RevisionKey::parse(key);
            let (revision, _) = parsed.ok_or_else(|| {
                bolt::Error::source(format!(
                    "key {} is not a valid revision key",
                    key.escape_ascii()
                ))
            })?;
            last = revision;
            emit(key, value)
        })?;
        if self.bump > 0 {
            // Compat: like etcdutl, start from the last record, and ignore the compact revision.
            // `REVISION_MAX` leaves enough revisions for the changes of the new cluster.
            let main = last.main.checked_add(self.bump).filter(|main| *main <= REVISION_MAX);
            let main = main.ok_or_else(|| {
                let reason = "--bump-revision is too large: no revisions would be left";
                bolt::Error::source(reason)
            })?;
            last = Revision { main, sub: 0 };
            // An empty record makes the new revision the last one in the database. `false` means that it is not a
            // tombstone.
            emit(RevisionKey::new(last, false).as_bytes(), b"")?;
        }
        self.last = last;
        Ok(())
    }

    /// Returns the items of a bucket other than `key` that the new cluster adds or replaces.
    fn new_items(&self, bucket: Bucket) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut new_items = BTreeMap::new();
        if bucket == Bucket::Members {
            let item = |member: &member::Member| {
                (format_id(member.id).into_bytes(), member.to_json().into_bytes())
            };
            new_items.extend(self.cluster.members().map(item));
        }
        if bucket == Bucket::Meta {
            new_items.insert(b"consistent_index".to_vec(), self.index.to_be_bytes().to_vec());
            new_items.insert(b"term".to_vec(), FIRST_TERM.to_be_bytes().to_vec());
            // Compat: like etcdutl, keep the old cluster's `confState` until the membership changes. Otherwise, members
            // that were restored with different tools would report different hashes. The outdated value is harmless:
            // Quorate never reads it, and the snapshot at the start of the new log has the new configuration.
            if self.bump > 0 {
                // The member compacts up to this revision when it starts.
                let last = RevisionKey::new(self.last, false).as_bytes().to_vec();
                new_items.insert(b"scheduledCompactRev".to_vec(), last);
            }
        }
        new_items
    }
}

impl<R: ReadAt> Source for RestoredDatabase<'_, R> {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        let known = Bucket::ALL.iter().map(|bucket| bucket.name().as_bytes()).chain([KEY_BUCKET]);
        let mut names: BTreeSet<Vec<u8>> = known.map(<[u8]>::to_vec).collect();
        names.extend(Source::buckets(&mut self.reader)?);
        Ok(names.into_iter().collect())
    }

    /// The caller visits the buckets in the order of their names. So it visits `key` before `meta`, whose content
    /// depends on the last revision.
    fn visit(&mut self, name: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        if name == KEY_BUCKET {
            return self.visit_keys(emit);
        }
        let known = Bucket::ALL.into_iter().find(|bucket| bucket.name().as_bytes() == name);
        // Other tools may have added buckets, which are copied.
        let Some(bucket) = known else { return self.reader.visit(name, emit) };
        // The old cluster's members and its list of removed members are dropped. The other known buckets keep their
        // items, except for those that `new_items` replaces.
        let is_kept = !matches!(bucket, Bucket::Members | Bucket::MembersRemoved)
            && self.reader.bucket(name)?.is_some();
        let mut items = BTreeMap::new();
        if is_kept {
            self.reader.visit(name, &mut |key, value| {
                items.insert(key.to_vec(), value.to_vec());
                Ok(())
            })?;
        }
        items.extend(self.new_items(bucket));
        items.iter().try_for_each(|(key, value)| emit(key, value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::Change;
    use crate::simulated::testing::SingleMember;
    use api::etcdserverpb::{AuthRoleAddRequest, InternalRaftRequest, LeaseGrantRequest};
    use mvcc::{RangeQuery, Read as _};
    use std::sync::Arc;

    /// A database with one item in each bucket, as pairs of bucket name and key.
    struct Items(Vec<(&'static str, &'static str)>);

    impl Source for Items {
        fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
            Ok(self.0.iter().map(|(bucket, _)| bucket.as_bytes().to_vec()).collect())
        }

        fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
            let items = self.0.iter().filter(|(name, _)| name.as_bytes() == bucket);
            items.map(|(_, key)| key.as_bytes()).try_for_each(|key| emit(key, b"value"))
        }
    }

    /// Writes a database without a hash, and restores it into `dir`. `options` can change the options of the restore.
    fn restore_database(
        dir: &Path,
        database: &mut impl Source,
        options: impl FnOnce(&mut Restore<'_>),
    ) -> Result<RestoredMember, String> {
        let path = dir.join("backup.db");
        let mut bytes = Vec::new();
        bolt::write_image(database, bolt::PageBytes::default(), &mut bytes)
            .expect("the image is valid");
        std::fs::write(&path, bytes).expect("the directory is writable");
        let mut options_of_restore = Restore {
            snapshot: &path,
            data_dir: dir.join("data"),
            wal_dir: Some(dir.join("log")),
            name: "default".to_owned(),
            initial_cluster: "default=http://localhost:2380",
            initial_cluster_token: "etcd-cluster".to_owned(),
            initial_advertise_peer_urls: "http://localhost:2380",
            skip_hash_check: true,
            bump_revision: 0,
        };
        options(&mut options_of_restore);
        restore(&options_of_restore, &mut |_| ()).map_err(|error| go::error_text(&error))
    }

    #[test]
    fn bumping_the_revision_compacts_earlier_revisions() {
        let mut single = SingleMember::start(Config::default());
        single.put("key", "old");
        single.put("key", "new");
        let image = || single.member.with_machine(|machine| machine.image());
        for (bump, revision) in [(0, 3), (100, 103)] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let set = |restore: &mut Restore<'_>| restore.bump_revision = bump;
            let restored =
                restore_database(dir.path(), &mut image(), set).expect("the database is valid");
            assert_eq!(restored.revision, revision);
            let (data_dir, wal_dir) = (dir.path().join("data"), Some(dir.path().join("log")));
            let config = Config { data_dir, wal_dir, ..Config::default() };
            let mut member = SingleMember::start_on(Arc::new(OsFs), config);
            let read = |member: &SingleMember, revision| {
                let query = RangeQuery { key: "key".into(), revision, ..RangeQuery::default() };
                let range = member.member.view().range(&query);
                range.map(|range| apply::decode_record(range.records[0].clone()).value)
            };
            assert_eq!(read(&member, 0).expect("the current revision is readable"), "new");
            let past = read(&member, 2);
            assert_eq!(matches!(past, Err(mvcc::Error::Compacted)), bump > 0, "{past:?}");
            member.put("key", "next");
            assert_eq!(member.member.view().revision(), revision + 1);
        }
    }

    #[test]
    fn a_revision_bump_near_the_maximum_is_rejected() {
        let single = SingleMember::start(Config::default());
        for bump in [u64::MAX, i64::MAX as u64, i64::MAX as u64 - 1] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let mut image = single.member.with_machine(|machine| machine.image());
            let set = |restore: &mut Restore<'_>| restore.bump_revision = bump;
            let error =
                restore_database(dir.path(), &mut image, set).expect_err("the bump is too large");
            assert!(error.contains("--bump-revision is too large"), "{error}");
        }
    }

    #[test]
    fn a_member_that_was_removed_before_the_backup_can_be_restored() {
        let empty = InternalRaftRequest::default;
        let mut single = SingleMember::start(Config::default());
        // An id is computed from the peer URLs and the cluster token. Both equal those of the member that is restored
        // below, so the backup lists the restored member's id as removed.
        let urls = vec!["http://localhost:1".to_owned()];
        let removed = member::Member::new("", urls, "etcd-cluster", None);
        let removed = member::Member { is_learner: true, ..removed };
        for change in [Change::Add(removed.clone()), Change::Remove(removed.id)] {
            single.member.propose_change(&change, Box::new(drop));
            single.settle();
        }
        let auth_role_add = Some(AuthRoleAddRequest { name: "role".to_owned() });
        let lease_grant = Some(LeaseGrantRequest { id: 7, ttl: 600 });
        for request in [
            InternalRaftRequest { auth_role_add, ..empty() },
            InternalRaftRequest { lease_grant, ..empty() },
        ] {
            single.propose(request).expect("the request is valid");
        }
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut image = single.member.with_machine(|machine| machine.image());
        let restored = restore_database(dir.path(), &mut image, |restore| {
            restore.initial_cluster = "default=http://localhost:1";
            restore.initial_advertise_peer_urls = "http://localhost:1";
        });
        assert_eq!(restored.expect("the database is valid").member_id, format_id(removed.id));
        let (data_dir, wal_dir) = (dir.path().join("data"), Some(dir.path().join("log")));
        let config = Config { data_dir, wal_dir, ..Config::default() };
        let mut member = SingleMember::start_on(Arc::new(OsFs), config);
        assert!(!member.member.is_leaving() && member.member.raft().leads);
        member.put("key", "value");
        let shared = member.member.shared();
        let ids: Vec<u64> = shared.cluster().members().map(|member| member.id).collect();
        assert_eq!(ids, [removed.id]);
        // The role and the lease of the backup were kept.
        assert_eq!(shared.auth().roles().collect::<Vec<_>>(), ["role"]);
        assert_eq!(shared.expiry().ids_by_deadline(), [7]);
    }

    #[test]
    fn the_log_of_a_restored_member_can_be_in_its_data_directory() {
        let single = SingleMember::start(Config::default());
        for name in [None, Some("data/member/wal"), Some("data/member/other"), Some("data/log")] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let mut image = single.member.with_machine(|machine| machine.image());
            let wal_dir = name.map(|name| dir.path().join(name));
            let set = |restore: &mut Restore<'_>| restore.wal_dir.clone_from(&wal_dir);
            restore_database(dir.path(), &mut image, set).expect("the directory is new");
            let data_dir = dir.path().join("data");
            let mut names = OsFs.read_dir(&data_dir).expect("the directory exists");
            names.retain(|name| name != "log");
            assert_eq!(names, ["member"], "{wal_dir:?}");
            let config = Config { data_dir, wal_dir, ..Config::default() };
            SingleMember::start_on(Arc::new(OsFs), config).put("key", "value");
        }
    }

    #[test]
    fn a_restore_names_the_invalid_flag_or_file() {
        let mut invalid_key = Items(vec![("key", "no revision")]);
        let mut no_key_bucket = Items(vec![("other", "key")]);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let error = restore_database(dir.path(), &mut no_key_bucket, |_| ())
            .expect_err("the key bucket is missing");
        assert!(error.contains("backup.db is not an etcd database"), "{error}");
        let error = restore_database(dir.path(), &mut invalid_key, |_| ())
            .expect_err("the key is not a revision");
        assert!(error.contains("key no revision is not a valid revision key"), "{error}");
        let error = restore_database(dir.path(), &mut invalid_key, |restore| {
            restore.initial_cluster = "default=localhost:2380";
        });
        let error = error.expect_err("the URL is invalid");
        assert!(error.starts_with("--initial-cluster: "), "{error}");
        let error = restore_database(dir.path(), &mut invalid_key, |restore| {
            restore.initial_advertise_peer_urls = "localhost:2380";
        });
        let error = error.expect_err("the URL is invalid");
        assert!(error.starts_with("--initial-advertise-peer-urls: "), "{error}");
        for part in ["data", "log"] {
            let files = std::fs::read_dir(dir.path().join(part)).map_or(0, Iterator::count);
            assert_eq!(files, 0, "{part}");
        }
    }

    #[test]
    fn the_hash_check_reports_progress_per_chunk_and_detects_a_mismatch() {
        let _limit = HASH_CHUNK_BYTES.set(4);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("backup.db");
        // Checks a file with `content` and the hash of `hashed`. Returns whether the check fails, and `(done, total)`
        // of each progress report.
        let check = |content: &[u8], hashed: &[u8]| {
            let hash = aws_lc_rs::digest::digest(&SHA256, hashed);
            std::fs::write(&path, [content, hash.as_ref()].concat())
                .expect("the directory is writable");
            let mut reported = Vec::new();
            let error =
                hash_error(&path, &mut |progress| reported.push((progress.done, progress.total)));
            (error.expect("the file is readable").is_some(), reported)
        };
        assert_eq!(
            check(b"ten bytes.", b"ten bytes."),
            (false, vec![(0, 10), (4, 10), (8, 10), (10, 10)])
        );
        assert_eq!(check(b"8 bytes.", b"8 bytes."), (false, vec![(0, 8), (4, 8), (8, 8)]));
        assert!(check(b"ten bytes.", b"ten bytes!").0);
    }

    #[test]
    fn buckets_of_other_tools_are_restored() {
        // The key of revision 2: the main revision in 8 bytes, `_`, and the sub revision in 8 bytes.
        let first_revision = "\0\0\0\0\0\0\0\u{2}_\0\0\0\0\0\0\0\0";
        let mut database = Items(vec![("key", first_revision), ("other", "item")]);
        let dir = tempfile::tempdir().expect("a temporary directory");
        restore_database(dir.path(), &mut database, |_| ()).expect("the database is valid");
        let path = dir.path().join("data/member/snap/db");
        let restored = open_database(&OsFs, &path).expect("the database is valid");
        let other = restored
            .bucket(b"other")
            .expect("the database is valid")
            .expect("the bucket was restored");
        let mut items = other.cursor().expect("the database is valid");
        assert_eq!(
            items.next_item().expect("the database is valid"),
            Some((&b"item"[..], &b"value"[..]))
        );
        assert_eq!(items.next_item().expect("the database is valid"), None);
    }
}
