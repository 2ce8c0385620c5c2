//! Tests the output of all commands for data directories of etcd and Quorate with all kinds of data and damage.
//! `output.txt` contains the commands and their output. `QUORATE_REWRITE=1` writes the current output to this file, for
//! manual review.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use api::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, CompactionRequest, DeleteRangeRequest,
    DowngradeVersionTestRequest, InternalAuthenticateRequest, InternalRaftRequest,
    LeaseCheckpointRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
    TxnRequest,
};
use api::membershippb::ClusterVersionSetRequest;
use api::{authpb, leasepb};
use backend::{Flusher, KeyValue, Revision, RevisionKey};
use bolt::{ItemCallback, PageBytes, Source, write_image};
use bytes::Bytes;
use prost::Message;
use raftpb::wal::Metadata;
use raftpb::{ConfChange, ConfChangeSingle, ConfChangeV2, ConfState, Entry, EntryType, HardState};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use vfs::OsFs;
use wal::Wal;
use wal::snap::Snapshotter;

/// Buckets and their items.
#[derive(Default)]
struct Database(BTreeMap<&'static str, BTreeMap<Vec<u8>, Vec<u8>>>);

impl Source for Database {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        Ok(self.0.keys().map(|name| name.as_bytes().to_vec()).collect())
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        let bucket = &self.0[std::str::from_utf8(bucket).unwrap()];
        bucket.iter().try_for_each(|(key, value)| emit(key, value))
    }
}

impl Database {
    fn set(&mut self, bucket: &'static str, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let items = self.0.entry(bucket).or_default();
        items.insert(key.as_ref().to_vec(), value.as_ref().to_vec());
    }

    /// Puts a key, or deletes it if there is no value.
    fn change(&mut self, (main, sub): (i64, i64), key: &str, version: i64, value: Option<&str>) {
        let revision = RevisionKey::new(Revision { main, sub }, value.is_none());
        let mut record = KeyValue { key: key.as_bytes(), ..KeyValue::default() };
        if let Some(value) = value {
            record.value = value.as_bytes();
            (record.create_revision, record.mod_revision) = (main - version + 1, main);
            record.version = version;
        }
        self.set("key", revision.as_bytes(), record.encode());
    }
}

fn revision(main: i64) -> Vec<u8> {
    RevisionKey::new(Revision { main, sub: 0 }, false).as_bytes().to_vec()
}

fn database() -> Database {
    let mut database = Database::default();
    for bucket in
        ["alarm", "auth", "authRoles", "authUsers", "cluster", "key", "lease", "members", "meta"]
    {
        database.0.entry(bucket).or_default();
    }
    // Revisions up to 5 were compacted, but `a` at 3 is not yet removed.
    database.change((3, 0), "a", 2, Some("old"));
    database.change((5, 0), "a", 4, Some("kept"));
    database.change((5, 1), "gone", 0, None);
    database.change((6, 0), "b", 1, Some("one\n"));
    database.change((7, 0), "b", 0, None);
    database.change((7, 1), "c", 1, Some(""));
    database.set("meta", "scheduledCompactRev", revision(5));
    database.set("meta", "finishedCompactRev", revision(5));
    database.set("meta", "consistent_index", 9_u64.to_be_bytes());
    database.set("meta", "term", 2_u64.to_be_bytes());
    database.set("meta", "storageVersion", "3.6.0");
    let lease = leasepb::Lease { id: 0x1234, ttl: 60, remaining_ttl: 7 };
    database.set("lease", 0x1234_i64.to_be_bytes(), lease.encode_to_vec());
    database.set("auth", "authEnabled", [1]);
    database.set("auth", "authRevision", 4_u64.to_be_bytes());
    let permission = authpb::Permission { perm_type: 2, key: "k".into(), range_end: "l".into() };
    let role =
        authpb::Role { name: "r".into(), key_permission: vec![permission.clone(), permission] };
    database.set("authRoles", "r", role.encode_to_vec());
    for (name, options) in
        [("ann", None), ("bob", Some(authpb::UserAddOptions { no_password: true }))]
    {
        let roles = vec!["r".to_owned(), "root".to_owned()];
        let user = authpb::User { name: name.into(), password: "hash".into(), roles, options };
        database.set("authUsers", name, user.encode_to_vec());
    }
    database
}

/// Returns a request of each kind that `--entry-type` distinguishes, and those with passwords.
fn requests() -> Vec<InternalRaftRequest> {
    let request = InternalRaftRequest::default;
    let put = |key: &'static str| PutRequest {
        key: key.into(),
        value: "v".into(),
        ..PutRequest::default()
    };
    vec![
        InternalRaftRequest { put: Some(put("a")), ..request() },
        InternalRaftRequest {
            range: Some(RangeRequest { key: "a".into(), ..RangeRequest::default() }),
            ..request()
        },
        InternalRaftRequest {
            delete_range: Some(DeleteRangeRequest {
                key: "a".into(),
                ..DeleteRangeRequest::default()
            }),
            ..request()
        },
        InternalRaftRequest { txn: Some(TxnRequest::default()), ..request() },
        InternalRaftRequest {
            compaction: Some(CompactionRequest { revision: 5, physical: true }),
            ..request()
        },
        InternalRaftRequest {
            lease_grant: Some(LeaseGrantRequest { ttl: 60, id: 7 }),
            ..request()
        },
        InternalRaftRequest { lease_revoke: Some(LeaseRevokeRequest { id: 7 }), ..request() },
        InternalRaftRequest {
            lease_checkpoint: Some(LeaseCheckpointRequest::default()),
            ..request()
        },
        InternalRaftRequest {
            auth_user_add: Some(AuthUserAddRequest {
                name: "ann".to_owned(),
                password: "secret".to_owned(),
                ..AuthUserAddRequest::default()
            }),
            ..request()
        },
        InternalRaftRequest {
            auth_user_change_password: Some(AuthUserChangePasswordRequest {
                name: "ann".to_owned(),
                password: "secret".to_owned(),
                ..AuthUserChangePasswordRequest::default()
            }),
            ..request()
        },
        InternalRaftRequest {
            authenticate: Some(InternalAuthenticateRequest {
                name: "ann".to_owned(),
                password: "secret".to_owned(),
                simple_token: "token".to_owned(),
            }),
            ..request()
        },
    ]
}

fn entries() -> Vec<Entry> {
    let change = ConfChange { r#type: Some(0), node_id: Some(0xabc), ..ConfChange::default() };
    let single = |kind, id| ConfChangeSingle { r#type: Some(kind), node_id: Some(id) };
    let changes = ConfChangeV2 {
        changes: vec![single(1, 0xabc), single(3, 0xdef)],
        ..ConfChangeV2::default()
    };
    let mut all = vec![(EntryType::EntryConfChange, change.encode_to_vec())];
    all.extend(requests().iter().map(|request| (EntryType::EntryNormal, request.encode_to_vec())));
    all.push((EntryType::EntryConfChangeV2, changes.encode_to_vec()));
    // Entries that are not requests: the first cannot be decoded, and the second is the empty entry of a new leader.
    all.push((EntryType::EntryNormal, vec![0xff; 5]));
    all.push((EntryType::EntryNormal, Vec::new()));
    all.push((EntryType::EntryConfChange, vec![0xff; 5]));
    all.push((EntryType::EntryConfChangeV2, vec![0xff; 5]));
    let entry = |(index, (kind, data)): (u64, (EntryType, Vec<u8>))| Entry {
        r#type: Some(kind.into()),
        term: Some(if index < 5 { 1 } else { 2 }),
        index: Some(index),
        data: Some(Bytes::from(data)),
    };
    (1..).zip(all).map(entry).collect()
}

/// Returns the database after the entry at `index`.
fn database_at(index: u64) -> Database {
    let mut database = database();
    database.set("meta", "consistent_index", index.to_be_bytes());
    database
}

/// Returns a database in which the only key is deleted at the compact revision.
fn deleted() -> Database {
    let mut database = Database::default();
    database.change((4, 0), "a", 1, Some("old"));
    database.change((5, 0), "a", 0, None);
    database.set("meta", "finishedCompactRev", revision(5));
    database
}

/// Returns a database with items that cannot be decoded.
fn invalid_items() -> Database {
    let mut database = database();
    database.set("auth", "authRevision", [4]);
    database.set("key", "key", "value");
    database.set("lease", "lease", [0xff]);
    database.set("meta", "finishedCompactRev", "five");
    database
}

fn invalid_record() -> Database {
    let mut database = Database::default();
    database.set("key", revision(2), [0xff]);
    database
}

fn image(mut database: Database) -> Vec<u8> {
    let mut image = Vec::new();
    write_image(&mut database, PageBytes::default(), &mut image).unwrap();
    image
}

/// Writes the database of a data directory of etcd.
fn write_database(data_dir: &Path, database: Database) {
    let dir = data_dir.join("member/snap");
    fs::create_dir_all(&dir).unwrap();
    fs::write(dir.join("db"), image(database)).unwrap();
}

/// Writes the log of a data directory of etcd, with snapshots of the entries 3 and 6. If `is_purged` is true, the
/// segment with the entries is missing.
fn write_log(data_dir: &Path, is_purged: bool) -> Wal {
    let member = data_dir.join("member");
    let metadata = Metadata { node_id: Some(0xabc), cluster_id: Some(0x123) }.encode_to_vec();
    let options = wal::Options { segment_bytes: 4096, sync: false };
    let mut log = Wal::create(Arc::new(OsFs), &member.join("wal"), &metadata, options).unwrap();
    let entries = entries();
    let state = HardState { term: Some(2), vote: Some(0xabc), commit: Some(entries.len() as u64) };
    log.save(&state, &entries).unwrap();
    if is_purged {
        let (first, _) = log.position();
        log.cut().unwrap();
        fs::remove_file(first).unwrap();
    }
    let snapshots = Snapshotter::new(Arc::new(OsFs), &member.join("snap"));
    for (index, term) in [(3, 1), (6, 2)] {
        let conf_state = Some(ConfState { voters: vec![0xabc, 0xdef], ..ConfState::default() });
        let metadata = raftpb::SnapshotMetadata {
            conf_state: conf_state.clone(),
            index: Some(index),
            term: Some(term),
        };
        let snapshot = raftpb::Snapshot { data: Some("{}".into()), metadata: Some(metadata) };
        snapshots.save_snap(&snapshot).unwrap();
        let record = raftpb::wal::Snapshot { index: Some(index), term: Some(term), conf_state };
        log.save_snapshot(&record).unwrap();
    }
    log
}

/// Ends a log with a snapshot from a leader, which has replaced all entries. The file of the snapshot is missing.
fn end_with_snapshot(log: &mut Wal) {
    let (index, term, conf_state) = (Some(30), Some(2), Some(ConfState::default()));
    log.save_snapshot(&raftpb::wal::Snapshot { index, term, conf_state }).unwrap();
    log.save(&HardState { term, vote: None, commit: index }, &[]).unwrap();
}

/// Continues a log after a snapshot from a leader, which leaves a gap before the next entry.
fn continue_after_gap(log: &mut Wal) {
    let (index, term, conf_state) = (Some(30), Some(2), Some(ConfState::default()));
    log.save_snapshot(&raftpb::wal::Snapshot { index, term, conf_state }).unwrap();
    let entry = Entry { index: Some(31), term, ..Entry::default() };
    let state = HardState { term, vote: None, commit: Some(31) };
    log.save(&state, &[entry]).unwrap();
}

/// Continues a log with an entry that requires etcd 3.6, one that requires etcd 3.5, and a user without a password.
fn continue_with_new_requests(log: &mut Wal) {
    let ver = "3.6.0".to_owned();
    let requests = [
        InternalRaftRequest {
            downgrade_version_test: Some(DowngradeVersionTestRequest { ver: ver.clone() }),
            ..InternalRaftRequest::default()
        },
        InternalRaftRequest {
            cluster_version_set: Some(ClusterVersionSetRequest { ver }),
            ..InternalRaftRequest::default()
        },
        InternalRaftRequest {
            auth_user_add: Some(AuthUserAddRequest {
                name: "bob".to_owned(),
                options: Some(authpb::UserAddOptions { no_password: true }),
                ..AuthUserAddRequest::default()
            }),
            ..InternalRaftRequest::default()
        },
    ];
    let entries = (18..).zip(requests).map(|(index, request)| Entry {
        term: Some(2),
        index: Some(index),
        data: Some(request.encode_to_vec().into()),
        ..Entry::default()
    });
    let state = HardState { term: Some(2), vote: None, commit: Some(20) };
    log.save(&state, &entries.collect::<Vec<_>>()).unwrap();
}

/// Writes a data directory of Quorate with two revisions of a key. The store is in use until the returned value is
/// dropped.
fn write_store(data_dir: &Path) -> Flusher {
    let dir = data_dir.join("member/store");
    let opened = backend::open(Arc::new(OsFs), &dir, backend::Options::default()).unwrap();
    let (mut store, mut flusher) = (opened.store, opened.flusher);
    for version in [1, 2] {
        let main = version + 1;
        let record = KeyValue {
            key: b"a",
            create_revision: 2,
            mod_revision: main,
            version,
            value: b"value",
            lease: 0,
        };
        store.put(Revision { main, sub: 0 }, false, &record.encode());
        store.commit(main.unsigned_abs(), 1);
    }
    flusher.step(Duration::ZERO, u64::MAX).unwrap();
    flusher.sync().unwrap();
    flusher
}

/// Writes the files that the commands read. Databases without a data directory have names in capital letters.
fn write(folder: &Path) {
    let databases = [
        ("data", database()),
        ("behind", database_at(4)),
        ("received", database_at(4)),
        ("ahead", database_at(99)),
        ("purged", database_at(1)),
        ("snapshot-missing", database_at(4)),
        ("replaced", database_at(4)),
        ("at-snapshot", database_at(6)),
        ("at-end", database_at(17)),
        ("damaged", database()),
        ("damaged-snapshot", database()),
        ("newer", database()),
    ];
    for (name, database) in databases {
        write_database(&folder.join(name), database);
        let mut log = write_log(&folder.join(name), name == "purged");
        match name {
            "snapshot-missing" => continue_after_gap(&mut log),
            "replaced" => end_with_snapshot(&mut log),
            "newer" => continue_with_new_requests(&mut log),
            _ => {}
        }
        log.close().unwrap();
    }
    fs::write(folder.join("damaged/member/snap/db"), vec![7; 9000]).unwrap();
    let snapshot = "damaged-snapshot/member/snap/0000000000000002-0000000000000006.snap";
    fs::write(folder.join(snapshot), "x").unwrap();
    // A leader has sent the database of the last snapshot.
    let received = folder.join("received/member/snap/0000000000000006.snap.db");
    fs::write(received, image(database_at(6))).unwrap();
    // This one was replaced by a later snapshot.
    fs::write(folder.join("behind/member/snap/0000000000000003.snap.db"), "").unwrap();
    write_database(&folder.join("without-log"), database());
    write_database(&folder.join("without-term"), deleted());
    drop(write_store(&folder.join("quorate")));
    drop(write_store(&folder.join("damaged-quorate")));
    let store = fs::read_dir(folder.join("damaged-quorate/member/store")).unwrap();
    for segment in store.map(|file| file.unwrap()).filter(|file| file.metadata().unwrap().len() > 0)
    {
        fs::write(segment.path(), vec![7; 9000]).unwrap();
    }
    let hash = [0; 32];
    for (name, content) in [
        ("DB", image(database())),
        ("DELETED", image(deleted())),
        ("INVALID-ITEMS", image(invalid_items())),
        ("INVALID-RECORD", image(invalid_record())),
        ("WRONG-HASH", [&image(database())[..], &hash].concat()),
    ] {
        fs::write(folder.join(name), content).unwrap();
    }
}

/// Returns the output of a command, including errors.
fn run(folder: &Path, line: &str) -> String {
    let mut words = Vec::new();
    // Words in quotes can contain spaces.
    for (place, part) in line.split('"').enumerate() {
        match place % 2 {
            0 => words.extend(part.split_whitespace()),
            _ => words.push(part),
        }
    }
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    let ended = program.current_dir(folder).args(words).output().unwrap();
    let errors = String::from_utf8(ended.stderr).unwrap();
    // Lines of the log start with the time.
    let errors =
        errors.lines().filter(|line| !line.starts_with("20")).map(|line| format!("{line}\n"));
    let code =
        ended.status.code().filter(|code| *code != 0).map(|code| format!("exit code {code}\n"));
    String::from_utf8(ended.stdout).unwrap()
        + &errors.collect::<String>()
        + &code.unwrap_or_default()
}

#[test]
fn commands_print_the_expected_output() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path());
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/output.txt");
    let expected = fs::read_to_string(&path).unwrap();
    let commands = expected.lines().filter_map(|line| line.strip_prefix("$ "));
    let found: String =
        commands.map(|line| format!("$ {line}\n{}\n", run(folder.path(), line))).collect();
    if std::env::var_os("QUORATE_REWRITE").is_some() {
        fs::write(&path, found).unwrap();
        return;
    }
    for (found, expected) in found.split("\n$ ").zip(expected.split("\n$ ")) {
        assert_eq!(found, expected);
    }
    assert_eq!(found, expected);
}

/// Only the bucket `meta` has items that differ between members with the same state.
#[test]
fn the_hash_includes_users_with_the_names_of_excluded_items() {
    let folder = tempfile::tempdir().unwrap();
    let hash = |bucket, value| {
        let mut database = database();
        database.set(bucket, "term", value);
        fs::write(folder.path().join("DB"), image(database)).unwrap();
        run(folder.path(), "dump-db hash DB")
    };
    for (bucket, is_included) in [("authUsers", true), ("meta", false)] {
        assert_eq!(hash(bucket, "1") != hash(bucket, "2"), is_included, "{bucket}");
    }
}

#[test]
fn a_downgrade_ignores_entries_before_the_last_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let data_dir = folder.path().join("data");
    write_database(&data_dir, database());
    let mut log = write_log(&data_dir, false);
    continue_with_new_requests(&mut log);
    let (index, term, conf_state) = (Some(20), Some(2), Some(ConfState::default()));
    log.save_snapshot(&raftpb::wal::Snapshot { index, term, conf_state }).unwrap();
    log.close().unwrap();
    assert_eq!(run(folder.path(), "migrate --data-dir data --target-version 3.5"), "");
}

/// The log is missing, so both migrations must be forced.
#[test]
fn the_log_contains_the_result_of_a_forced_migration() {
    let folder = tempfile::tempdir().unwrap();
    write_database(&folder.path().join("data"), database());
    for (version, result) in [
        ("3.5", "forcefully cleared storage version\t{}"),
        ("3.6", "forcefully set storage version\t{\"storage-version\": \"3.6\"}"),
    ] {
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
        program.args(["migrate", "--force", "--data-dir=data", "--target-version", version]);
        let ended = program.current_dir(folder.path()).output().unwrap();
        let log = String::from_utf8(ended.stderr).unwrap();
        assert!(log.ends_with(&format!("\twarn\t{result}\n")), "{log}");
    }
}

/// Returns all files in a folder with their content.
fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(self::files(&path));
        } else {
            files.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    files
}

#[test]
fn commands_that_read_change_no_file() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path());
    let before = files(folder.path());
    for name in ["DB", "data", "damaged-snapshot", "quorate"] {
        for command in ["snapshot status", "verify", "hashkv", "dump-db hash", "dump-logs"] {
            run(folder.path(), &format!("{command} {name}"));
        }
    }
    let after = files(folder.path());
    assert!(before.keys().eq(after.keys()), "{:?}", after.keys());
    assert!(before == after, "the content of a file differs");
}

#[test]
fn verify_checks_a_received_database_only_if_the_next_start_imports_it() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path());
    for content in [Vec::new(), vec![7; 9000]] {
        for (name, is_imported) in [("received", true), ("at-snapshot", false)] {
            let file = folder.path().join(name).join("member/snap/0000000000000006.snap.db");
            fs::write(file, &content).unwrap();
            let output = run(folder.path(), &format!("verify {name}"));
            assert_eq!(
                output.contains("Error: damaged: received database"),
                is_imported,
                "{output}"
            );
        }
    }
}

#[test]
fn verify_checks_a_received_store() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path());
    let member = folder.path().join("received/member");
    fs::remove_file(member.join("snap/0000000000000006.snap.db")).unwrap();
    let store = member.join("store.received.0000000000000006");
    fs::create_dir_all(&store).unwrap();
    vfs::Fs::rename(&OsFs, &folder.path().join("quorate/member/store"), &store).unwrap();
    let output = run(folder.path(), "verify received");
    assert!(output.contains("received database: ") && !output.contains("damaged"), "{output}");
    for file in fs::read_dir(store).unwrap() {
        fs::write(file.unwrap().path(), [7; 9000]).unwrap();
    }
    let output = run(folder.path(), "verify received");
    assert!(output.contains("Error: damaged: received database"), "{output}");
}

#[test]
fn a_store_in_use_is_not_reported_as_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let _store = write_store(&folder.path().join("quorate"));
    for command in
        ["snapshot status", "verify", "hashkv", "dump-db list-bucket", "defrag --data-dir"]
    {
        let output = run(folder.path(), &format!("{command} quorate --timeout 10ms"));
        assert!(output.contains("is another server using this directory?"), "{command}: {output}");
        assert!(!output.contains("damaged") && !output.contains("invalid"), "{command}: {output}");
    }
}

#[test]
fn a_store_in_use_is_read_once_its_server_stops() {
    let folder = tempfile::tempdir().unwrap();
    let store = write_store(&folder.path().join("quorate"));
    let start = |arguments: &[&str]| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
        program.current_dir(folder.path()).args(arguments);
        program.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let mut reader = start(&["hashkv", "quorate", "--timeout=0"]);
    let mut writer = start(&["defrag", "--data-dir=quorate", "--timeout=60s"]);
    let limited = start(&["hashkv", "quorate", "--timeout=100ms"]).wait_with_output().unwrap();
    assert!(!limited.status.success(), "{limited:?}");
    for program in [&mut reader, &mut writer] {
        assert_eq!(program.try_wait().unwrap(), None, "the program does not wait");
    }
    drop(store);
    for program in [reader, writer] {
        let output = program.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}
