//! Tests of `restore.rs`.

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
        keeps_revision: false,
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
    let other =
        restored.bucket(b"other").expect("the database is valid").expect("the bucket was restored");
    let mut items = other.cursor().expect("the database is valid");
    assert_eq!(
        items.next_item().expect("the database is valid"),
        Some((&b"item"[..], &b"value"[..]))
    );
    assert_eq!(items.next_item().expect("the database is valid"), None);
}
