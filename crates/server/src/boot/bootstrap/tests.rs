//! Tests the start of a member on data directories that lack parts or are damaged. Most cases start twice, and both
//! starts must have the same result: a failed start must not make the next one open an older or empty state.
//!
//! A directory of Quorate has a log (`wal`), raft snapshots (`snap`) and a store (`store`). A directory of etcd has a
//! *database* (`snap/db`) instead of the store, which the first start imports. A *young* member has not taken a
//! snapshot yet, so its log still has all entries.

use crate::boot::etcd_directory::{database_with_data, find_newer};
use crate::config::{BootstrapConfig, Config, RaftConfig};
use crate::data_dir::Dirs;
use crate::error::Fatal;
use crate::simulated::testing::SingleMember;
use crate::simulated::{Disk, JoinResponse, Member, Stage};
use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use go::error_text;
use mvcc::{RangeQuery, Read as _};
use raftpb::{Snapshot, SnapshotMetadata};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::sync_channel;
use testkit::Logs;
use tracing::Level;
use vfs::{Fs, MemFs, OpenMode};

mod after_a_fault;
mod copied_database;
mod removed_members;
mod returned_log;

const MEMBER: &str = "/data/member";
const DATABASE: &str = "/data/member/snap/db";
const KEYS: usize = 30;

/// A data directory in memory, and the flags of its member.
struct Directory {
    fs: MemFs,
    config: Config,
}

impl Directory {
    fn new(config: Config) -> Self {
        Self { fs: MemFs::new(), config: Config { data_dir: "/data".into(), ..config } }
    }

    /// The directory of a stopped member with [`KEYS`] keys.
    fn filled(config: Config) -> Self {
        let directory = Self::new(config);
        let mut member = directory.start().expect("the directory is empty");
        for number in 0..KEYS {
            put(&mut member, &format!("key-{number}"));
        }
        stop(member);
        directory
    }

    /// The directory of an etcd with [`KEYS`] keys: a log and a database.
    fn of_etcd(config: Config) -> Self {
        Self::filled(config).into_etcd()
    }

    /// Replaces the store of a stopped member with a database.
    fn into_etcd(self) -> Self {
        let member = self.start().expect("the member is stopped");
        let mut database = Vec::new();
        let mut image = member.with_machine(|machine| machine.image());
        bolt::write_image(&mut image, bolt::PageBytes::default(), &mut database)
            .expect("the image is valid");
        stop(member);
        self.fs.remove_dir_all(Path::new("/data/member/store")).expect("the store exists");
        self.write(DATABASE, &database);
        self
    }

    fn copy(&self) -> Self {
        Self { fs: self.fs.duplicate(), config: self.config.clone() }
    }

    fn start(&self) -> Result<Member, Fatal> {
        self.start_with(&self.config, None)
    }

    /// Starts a new member of an existing cluster. The member has the id 7, and the cluster the id `0xc1`.
    fn join(&self) -> Result<Member, Fatal> {
        let urls = vec!["http://localhost:2380".to_owned()];
        let own = member::Member { id: 7, ..member::Member::new("", urls, "", None) };
        let config = Config {
            bootstrap: BootstrapConfig { new_cluster: false, ..self.config.clone().bootstrap },
            ..self.config.clone()
        };
        self.start_with(&config, Some((0xc1, vec![own])))
    }

    fn start_with(
        &self,
        config: &Config,
        join_response: Option<JoinResponse>,
    ) -> Result<Member, Fatal> {
        let mut member = self.open(config, join_response)?;
        member.settle()?;
        Ok(member)
    }

    /// Starts a member without running its stages.
    fn open(&self, config: &Config, join_response: Option<JoinResponse>) -> Result<Member, Fatal> {
        let disk = Disk {
            fs: Arc::new(self.fs.clone()),
            wal: wal::Options { segment_bytes: 4096, sync: true },
            store: backend::Options::default(),
        };
        let millis = Arc::new(AtomicU64::new(1));
        Member::start(config.clone(), &disk, millis, join_response)
    }

    /// Starts and stops the member twice, and asserts that both starts succeed with the same keys, or both fail.
    /// Returns `Ok(true)` if the member has all keys, `Ok(false)` if it has none, and the first error if it does not
    /// start.
    fn start_twice(&self, case: &str) -> Result<bool, String> {
        let starts = [1, 2].map(|_| {
            let member = self.start().map_err(|error| error_text(&error))?;
            let has_all = (0..KEYS).all(|number| has(&member, &format!("key-{number}")));
            let has_any = (0..KEYS).any(|number| has(&member, &format!("key-{number}")));
            assert_eq!(has_all, has_any, "{case}: some keys are lost without an error");
            stop(member);
            Ok::<_, String>(has_all)
        });
        let [first, second] = starts;
        assert_eq!(first.as_ref().ok(), second.as_ref().ok(), "{case}: {first:?}, then {second:?}");
        first
    }

    fn write(&self, path: &str, bytes: &[u8]) {
        let path = Path::new(path);
        self.fs
            .create_dir_all(path.parent().expect("the path has a parent"))
            .expect("the disk works");
        let file = self.fs.open(path, OpenMode::Truncate).expect("the disk works");
        file.write_at(bytes, 0).expect("the disk works");
    }

    fn remove(&self, part: &str) {
        let path = Path::new(MEMBER).join(part);
        let removed = match part {
            "snap/db" => self.fs.remove(&path),
            _ => self.fs.remove_dir_all(&path),
        };
        removed.expect("the part exists");
    }

    fn names(&self, part: &str) -> Vec<String> {
        self.fs.read_dir(&Path::new(MEMBER).join(part)).unwrap_or_default()
    }

    /// All files except locks.
    fn files(&self) -> Vec<PathBuf> {
        let parts = ["wal", "snap", "store"].into_iter();
        let paths = parts.flat_map(|part| {
            let dir = Path::new(MEMBER).join(part);
            self.names(part).into_iter().map(move |name| dir.join(name))
        });
        paths.filter(|path| !path.ends_with("lock")).collect()
    }
}

/// Stops a member as a signal does: its store then contains all applied entries.
fn stop(mut member: Member) {
    let shared = Arc::clone(member.shared());
    while member.store_synced() < member.applied() {
        shared.advance_clock(100);
        member.run(Stage::Store).expect("the disk works");
    }
}

fn put(member: &mut Member, key: &str) {
    let (key, value) = (key.to_owned().into(), "value".into());
    let put = Some(PutRequest { key, value, ..PutRequest::default() });
    let (sender, result) = sync_channel(1);
    let request = InternalRaftRequest { put, ..InternalRaftRequest::default() };
    member
        .submit(request, Box::new(move |reply| sender.send(reply.answer).expect("the test waits")));
    member.settle().expect("the disk works");
    result.try_recv().expect("the put was applied").expect("the put is valid");
}

fn has(member: &Member, key: &str) -> bool {
    let query = RangeQuery { key: key.to_owned().into(), ..RangeQuery::default() };
    !member.view().range(&query).expect("the range is valid").records.is_empty()
}

/// Settings with which a member takes a snapshot after a few entries and removes earlier ones from the log.
fn with_snapshots() -> Config {
    Config {
        raft: RaftConfig {
            snapshot_count: 5,
            snapshot_catch_up_entries: 1,
            max_wals: 1,
            ..<_>::default()
        },
        ..Config::default()
    }
}

/// The log records a new commit index only together with the next entry, so its commit index is below the last put.
/// The start must raise the commit index to the last entry in the store.
#[test]
fn all_entries_in_the_store_are_committed_after_a_restart() {
    let member = Directory::filled(Config::default()).start().expect("the directory is complete");
    let stored = member.with_machine(apply::StateMachine::consistent_index);
    assert_eq!((member.raft().committed, member.raft().last_index), (stored, stored));
}

/// Removes each combination of the parts of a directory. If any data remains, the member must start with all keys or
/// fail.
#[test]
fn a_member_with_partial_data_never_starts_empty() {
    let native = ["wal", "snap", "store"];
    let of_etcd = ["wal", "snap/db"];
    let directories: [(&str, Directory, &[&str]); 4] = [
        ("young", Directory::filled(Config::default()), &native),
        ("with snapshots", Directory::filled(with_snapshots()), &native),
        ("of a young etcd", Directory::of_etcd(Config::default()), &of_etcd),
        ("of an etcd with snapshots", Directory::of_etcd(with_snapshots()), &of_etcd),
    ];
    let mut outcomes = Vec::new();
    for (name, directory, parts) in &directories {
        // `kept` is a bit mask of the parts that remain.
        for kept in 0..1_u32 << parts.len() {
            let copy = directory.copy();
            let is_kept = |at: usize| kept & 1 << at != 0;
            let (mut present, mut has_data) = (Vec::new(), false);
            for (at, part) in parts.iter().enumerate() {
                if is_kept(at) {
                    present.push(*part);
                    // Each remaining part counts as data, except for a `snap` directory without snapshots.
                    has_data |= *part != "snap" || copy.names(part).iter().any(|name| name != "db");
                } else {
                    copy.remove(part);
                }
            }
            // In etcd's directories, `snap` is not among the parts, so its snapshots always remain.
            has_data |= copy.names("snap").iter().any(|name| name.ends_with(".snap"));
            let case = format!("{name}, only {present:?}");
            let started = copy.start_twice(&case);
            // With data, the member must not start empty. Without data, it cannot have the keys.
            assert_ne!(started, Ok(!has_data), "{case}");
            outcomes.push(format!("{case}: {started:?}"));
        }
    }
    let with_all = outcomes.iter().filter(|outcome| outcome.ends_with("Ok(true)")).count();
    // A complete log, a store, or a database is enough to recover the keys, so most of the 24 cases must succeed.
    assert!(with_all >= 13, "{outcomes:#?}");
}

#[test]
fn a_member_with_a_damaged_file_starts_with_all_keys_or_fails() {
    let directories = [
        ("young", Directory::filled(Config::default())),
        ("with snapshots", Directory::filled(with_snapshots())),
        ("of etcd", Directory::of_etcd(with_snapshots())),
    ];
    for (name, directory) in &directories {
        for path in directory.files() {
            let len = directory.fs.read(&path).expect("the file exists").len();
            for damage in
                ["empty", "half", "without its end", "zeros", "other bytes", "unreadable", "gone"]
            {
                let copy = directory.copy();
                let file = copy.fs.open(&path, OpenMode::Write).expect("the file exists");
                let done = match damage {
                    "empty" => file.set_len(0),
                    "half" => file.set_len(len as u64 / 2),
                    "without its end" => file.set_len(len.saturating_sub(100) as u64),
                    "zeros" => file.write_at(&vec![0; len.min(512)], 0),
                    "other bytes" => file.write_at(&vec![0xa5; len / 2], len as u64 / 2),
                    "unreadable" => {
                        copy.fs.fail_reads(&path);
                        Ok(())
                    }
                    _ => copy.fs.remove(&path),
                };
                done.expect("the disk works");
                drop(file);
                let case = format!("{name}, {}: {damage}", path.display());
                let started = copy.start_twice(&case);
                assert_ne!(started, Ok(false), "{case}: the member started without keys");
            }
        }
    }
}

/// Interrupts the import of etcd's database after each file operation. The next start must have all keys.
#[test]
fn an_import_recovers_from_a_crash_at_any_step() {
    let with_log = Directory::of_etcd(with_snapshots());
    let without_log = with_log.copy();
    without_log.remove("wal");
    for (name, directory) in [("with its log", with_log), ("without its log", without_log)] {
        let uninterrupted = directory.copy();
        stop(uninterrupted.start().expect("the disk works"));
        let operations = uninterrupted.fs.operations();
        assert!(operations > 20, "{operations}");
        for crash_after in 0..operations {
            for seed in [0, crash_after + 1] {
                let mut copy = directory.copy();
                copy.fs.fail_power_after(crash_after);
                drop(copy.start());
                // Seed 0 simulates a killed process, which loses none of its writes. Other seeds simulate a power
                // failure, which may lose the writes that were not synced.
                copy.fs = if seed == 0 { copy.fs.duplicate() } else { copy.fs.crash(seed) };
                let case = format!("{name}, ended after {crash_after} operations, seed {seed}");
                assert_eq!(copy.start_twice(&case), Ok(true), "{case}");
            }
        }
    }
}

#[test]
fn an_imported_database_is_renamed_and_can_rebuild_the_store() {
    let directory = Directory::of_etcd(with_snapshots());
    let database = directory.fs.read(Path::new(DATABASE)).expect("the file exists");
    let databases = || {
        let names = directory.names("snap").into_iter();
        names.filter(|name| name.starts_with("db")).collect::<Vec<_>>()
    };
    assert_eq!(directory.start_twice("the import"), Ok(true));
    assert_eq!(databases(), ["db.imported"]);
    // Earlier releases of Quorate left the database in place, and a user may put it back. The start then renames it
    // too, and must not overwrite the first `db.imported`.
    directory.write(DATABASE, &database);
    assert_eq!(directory.start_twice("an earlier import"), Ok(true));
    assert_eq!(databases(), ["db.imported", "db.imported-2"]);
    assert_eq!(directory.fs.read(Path::new("/data/member/snap/db.imported-2")).unwrap(), database);
    // The log has all entries after the imported database, so the store can be rebuilt from the two.
    directory.remove("store");
    assert_eq!(directory.start_twice("without the store"), Ok(true));
}

#[test]
fn a_database_ahead_of_the_store_is_neither_imported_nor_renamed() {
    let database = Directory::of_etcd(Config::default()).fs.read(Path::new(DATABASE)).unwrap();
    let directory = Directory::new(Config::default());
    stop(directory.start().expect("a new directory"));
    directory.write(DATABASE, &database);
    let logs = Logs::record("quorate_server");
    assert_eq!(directory.start_twice("beside a new member"), Ok(false));
    let warnings = logs.take(Level::WARN);
    let text = "a database file in the data directory is not used";
    assert!(
        warnings.iter().all(|line| line.starts_with(text) && line.contains(DATABASE)),
        "{warnings:?}"
    );
    // Each of the two starts logs the warning.
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert_eq!(directory.names("snap"), ["db"]);
}

#[test]
fn a_database_with_several_members_needs_its_log_or_force_new_cluster() {
    let urls = "default=http://localhost:2380,b=http://localhost:1";
    let initial_cluster = member::InitialCluster::parse(urls).expect("the URLs are valid");
    let of_two = Config {
        bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
        ..Config::default()
    };
    let mut directory = Directory::new(of_two.clone());
    let single = Directory::of_etcd(Config::default());
    directory.write(DATABASE, &with_another_member(&single));
    let before = directory.fs.read(Path::new(DATABASE)).unwrap();
    for _ in 0..2 {
        let error = error_text(&directory.start().expect_err("the other member may be ahead"));
        for text in ["--wal-dir", "--force-new-cluster", DATABASE] {
            assert!(error.contains(text), "{error}");
        }
        assert_eq!(directory.fs.read(Path::new(DATABASE)).unwrap(), before);
        assert!(directory.names("wal").is_empty());
    }
    directory.config.bootstrap.force_new_cluster = true;
    assert_eq!(directory.start_twice("alone"), Ok(true));
    directory.config.bootstrap.force_new_cluster = false;
    let member = directory.start().expect("the other member was removed");
    assert!(member.raft().leads);
}

/// Adds a second member to the cluster of `single`, and returns the resulting database.
fn with_another_member(single: &Directory) -> Vec<u8> {
    let mut member = single.start().expect("the directory is intact");
    let other = member::Member::new("b", vec!["http://localhost:1".to_owned()], "", None);
    member.propose_change(&crate::simulated::Change::Add(other), Box::new(drop));
    member.settle().expect("the disk works");
    let mut database = Vec::new();
    let mut image = member.with_machine(|machine| machine.image());
    bolt::write_image(&mut image, bolt::PageBytes::default(), &mut database).unwrap();
    stop(member);
    database
}

#[test]
fn a_damaged_copy_of_an_imported_database_is_ignored_if_the_log_is_complete() {
    let directory = Directory::of_etcd(Config::default());
    assert_eq!(directory.start_twice("the import"), Ok(true));
    directory.write("/data/member/snap/db.imported", b"");
    directory.remove("store");
    let logs = Logs::record("quorate_server");
    assert_eq!(directory.start_twice("without the store"), Ok(true));
    let (warnings, text) = (logs.take(Level::WARN), "cannot read an imported database of etcd");
    assert!(warnings.iter().any(|line| line.starts_with(text)), "{warnings:?}");
}

#[test]
fn a_damaged_database_beside_a_complete_member_has_no_effect() {
    let directory = Directory::filled(Config::default());
    directory.write(DATABASE, b"damaged");
    let logs = Logs::record("quorate_server");
    assert_eq!(directory.start_twice("with a damaged database"), Ok(true));
    let warnings = logs.take(Level::WARN);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    let text = "cannot rename the old database of etcd: move it away";
    assert!(
        warnings.iter().all(|line| line.starts_with(text) && line.contains(DATABASE)),
        "{warnings:?}"
    );
}

#[test]
fn the_error_for_a_misplaced_directory_explains_the_fix() {
    let directory = Directory::filled(Config::default());
    let rejected = |config: Config, texts: [&str; 2]| {
        let fs = directory.fs.duplicate();
        let before = fs.read_dir(Path::new("/")).unwrap();
        let changed = Directory { fs: fs.clone(), config };
        let error =
            error_text(&changed.start().expect_err("the member would start an empty cluster"));
        assert!(texts.iter().all(|text| error.contains(text)), "{error}");
        assert_eq!(fs.read_dir(Path::new("/")).unwrap(), before, "nothing is created");
    };
    let config = &directory.config;
    let with_wal_dir = Config { wal_dir: Some("/log".into()), ..config.clone() };
    rejected(with_wal_dir, ["--wal-dir", "/data/member/wal"]);
    let too_deep = Config { data_dir: MEMBER.into(), ..config.clone() };
    rejected(too_deep, ["--data-dir", "its parent directory, /data"]);
    directory
        .fs
        .rename(Path::new(MEMBER), Path::new("/backup"))
        .expect("the member directory exists");
    let backup = Config { data_dir: "/backup".into(), ..config.clone() };
    rejected(backup, ["--data-dir", "move its content into /backup/member"]);
    directory.write("/new/member.partial/snap/db", b"");
    let unfinished = Config { data_dir: "/new".into(), ..config.clone() };
    rejected(unfinished, ["/new/member.partial", "run it again"]);
}

#[test]
fn a_new_member_does_not_join_with_the_data_of_an_earlier_one() {
    let native = Directory::filled(with_snapshots());
    native.remove("wal");
    let without_store = native.copy();
    without_store.remove("store");
    let of_etcd = Directory::of_etcd(Config::default());
    of_etcd.remove("wal");
    for (directory, text) in [
        (native, "/data/member/store has the data of an earlier member"),
        (without_store, ".snap is from an earlier member"),
        (of_etcd, "/data/member/snap/db is from an earlier member"),
    ] {
        let error = error_text(&directory.join().expect_err("the data is of an earlier member"));
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn a_new_member_without_entries_waits_for_the_leader_after_a_restart() {
    let directory = Directory::new(Config::default());
    for start in [Directory::join, Directory::start, Directory::start] {
        let member = start(&directory).expect("the disk works");
        let raft = member.raft();
        assert_eq!((member.id(), raft.lead, raft.last_index), (7, 0, 0));
    }
}

#[test]
fn the_installation_of_a_snapshot_is_completed_after_a_crash() {
    check_interrupted_installation(|image, out| {
        bolt::write_image(image, bolt::PageBytes::default(), out).unwrap();
    });
    check_interrupted_installation(|image, out| apply::stream::write(image, 0, out).unwrap());
}

fn check_interrupted_installation(write: fn(&mut apply::Image, &mut Vec<u8>)) {
    let directory = Directory::filled(Config::default());
    let older = directory.copy();
    let mut member = directory.start().expect("the disk works");
    put(&mut member, "new");
    let (snapshot, database) = member.with_machine(|machine| {
        let (cluster, mut database) = (machine.cluster(), Vec::new());
        write(&mut machine.image(), &mut database);
        let metadata = SnapshotMetadata {
            conf_state: Some(cluster.conf_state()),
            index: Some(machine.consistent_index()),
            term: Some(machine.term()),
        };
        let data = Some(member::v2_store_json(cluster).into());
        (Snapshot { data, metadata: Some(metadata) }, database)
    });
    let mut single = SingleMember::start_on(Arc::new(older.fs.clone()), older.config.clone());
    single.log_snapshot(&database, snapshot);
    drop(single);
    // A start without interruption completes the installation, and shows how many file operations it needs.
    let uninterrupted = older.copy();
    assert!(has(&uninterrupted.start().expect("the disk works"), "new"));
    for crash_after in 0..uninterrupted.fs.operations() {
        let mut copy = older.copy();
        copy.fs.fail_power_after(crash_after);
        drop(copy.start());
        // Every third case simulates a killed process, which loses none of its writes, and the others a power failure.
        copy.fs =
            if crash_after % 3 == 0 { copy.fs.duplicate() } else { copy.fs.crash(crash_after) };
        let case = format!("ended after {crash_after} operations");
        assert_eq!(copy.start_twice(&case), Ok(true), "{case}");
        assert!(has(&copy.start().expect("the disk works"), "new"), "{case}");
    }
}

#[test]
fn a_database_is_only_imported_if_the_log_continues_it() {
    let directory = Directory::new(Config::default());
    stop(directory.start().expect("the directory is empty"));
    let directory = directory.into_etcd();
    let fs = Arc::new(directory.fs.clone());
    let dirs = Dirs { fs, ..Dirs::new(&directory.config, &Arc::default()) };
    let database = database_with_data(&dirs).expect("the database is readable");
    let index = database.expect("the database has members, although no keys").index;
    // The log starts after the entry `log_start`. If the database ends before that entry, there is a gap. The argument
    // 0 means that the store is empty.
    for (log_start, is_usable) in [(index, true), (index + 1, false)] {
        let newer = find_newer(&dirs, 0, log_start).expect("the database is readable");
        assert_eq!(newer.is_some(), is_usable, "{log_start}");
    }
}
