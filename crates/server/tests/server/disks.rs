//! Starts on directories after a crash, a full disk, or a mistake of an operator.

use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use mvcc::{RangeQuery, Read as _};
use quorate_server::config::{BootstrapConfig, RaftConfig};
use quorate_server::simulated::{Change, Disk, Member, Stage};
use quorate_server::{Config, Fatal};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use vfs::{Fs, MemFs, OpenMode};

const LOG: &str = "/data/member/wal";
const STORE: &str = "/data/member/store";

type MakeDirectory = fn(Config) -> TestDirectory;

/// A disk, and the configuration of the member that uses it.
struct TestDirectory {
    fs: MemFs,
    config: Config,
    millis: Arc<AtomicU64>,
}

impl TestDirectory {
    fn new(config: Config) -> Self {
        let config = Config { data_dir: "/data".into(), ..config };
        Self { fs: MemFs::new(), config, millis: Arc::new(AtomicU64::new(1)) }
    }

    /// One of the three members that create a cluster.
    fn of_three() -> Self {
        let urls = "default=http://localhost:2380,b=http://localhost:1,c=http://localhost:2";
        let initial_cluster = member::InitialCluster::parse(urls).expect("three members");
        Self::new(Config {
            bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
            ..Config::default()
        })
    }

    fn start(&self) -> Result<Member, Fatal> {
        let disk = Disk {
            fs: Arc::new(self.fs.clone()),
            wal: wal::Options { segment_bytes: 4096, sync: true },
            store: backend::Options::default(),
        };
        Member::start(self.config.clone(), &disk, Arc::clone(&self.millis), None)
    }

    /// Starts a member, and runs it until it has no work left.
    fn run(&self) -> Result<Member, Fatal> {
        let mut member = self.start()?;
        settle(&mut member)?;
        Ok(member)
    }

    /// Stops a member as a signal does: its store then contains all applied entries.
    fn stop(&self, mut member: Member) {
        while member.store_synced() < member.applied() {
            self.millis.fetch_add(100, Ordering::Relaxed);
            member.run(Stage::Store).expect("a disk that works");
        }
    }

    fn files(&self, dir: &str) -> Vec<(PathBuf, Vec<u8>)> {
        let names = self.fs.read_dir(Path::new(dir)).expect("it is there");
        let paths = names.into_iter().map(|name| Path::new(dir).join(name));
        paths.map(|path| (path.clone(), self.fs.read(&path).expect("a file"))).collect()
    }

    /// Replaces a directory with a copy.
    fn replace_files(&self, dir: &str, files: &[(PathBuf, Vec<u8>)]) {
        self.fs.remove_dir_all(Path::new(dir)).expect("it is there");
        self.fs.create_dir_all(Path::new(dir)).expect("it is gone");
        for (path, bytes) in files {
            let file = self.fs.open(path, OpenMode::CreateNew).expect("a new file");
            file.write_at(bytes, 0).expect("there is room");
        }
    }

    /// Makes all frames of the store's segments unreadable.
    fn damage_store(&self) {
        for (path, bytes) in self.files(STORE) {
            if bytes.len() > 32 {
                let file = self.fs.open(&path, OpenMode::Write).expect("it is there");
                file.write_at(&vec![0xa5; bytes.len() - 32], 32).expect("a disk that works");
            }
        }
    }
}

/// Runs all stages until none has work left.
fn settle(member: &mut Member) -> Result<(), Fatal> {
    while let Some(stage) = Stage::WOKEN.into_iter().find(|stage| member.has_work(*stage)) {
        if stage == Stage::Snapshot {
            // This stage waits for the store, which is written periodically.
            member.run(Stage::Store)?;
        }
        member.run(stage)?;
    }
    Ok(())
}

fn put(member: &mut Member, key: &str) {
    let (key, value) = (key.to_owned().into(), "value".into());
    let put = Some(PutRequest { key, value, ..PutRequest::default() });
    let (sender, result) = sync_channel(1);
    let request = InternalRaftRequest { put, ..InternalRaftRequest::default() };
    member.submit(request, Box::new(move |its| sender.send(its.answer).expect("this test waits")));
    settle(member).expect("a disk that works");
    result.try_recv().expect("it was applied").expect("it is in order");
}

fn has(member: &Member, key: &str) -> bool {
    let query = RangeQuery { key: key.to_owned().into(), ..RangeQuery::default() };
    !member.view().range(&query).expect("the present can be read").records.is_empty()
}

#[test]
fn an_interrupted_first_start_is_repeated() {
    let clusters: [(MakeDirectory, usize); 2] =
        [(TestDirectory::new, 1), (|_| TestDirectory::of_three(), 3)];
    for (make_directory, voters) in clusters {
        let whole = make_directory(Config::default());
        whole.run().expect("a disk that works");
        let operations = whole.fs.operations();
        assert!(operations > 10, "{operations}");
        for at in 0..operations {
            for seed in 0..20 {
                let mut directory = make_directory(Config::default());
                directory.fs.fail_power_after(at);
                // The start may or may not have been completed.
                drop(directory.run());
                // A killed process loses none of its writes. A power failure may lose those that
                // were not synced.
                directory.fs = match seed {
                    0 => directory.fs.duplicate(),
                    seed => directory.fs.crash(seed),
                };
                let case = format!("ended after {at} operations, seed {seed}");
                let member = directory.run().unwrap_or_else(|error| panic!("{case}: {error:?}"));
                let (_, conf_state) = member.configuration().expect("no snapshot came");
                assert_eq!(conf_state.voters.len(), voters, "{case}");
                assert!(voters > 1 || member.raft().leads, "{case}");
            }
        }
    }
}

#[test]
fn a_single_member_continues_from_its_store_without_its_log() {
    let directory = TestDirectory::new(Config::default());
    let mut member = directory.run().expect("a new directory");
    put(&mut member, "old");
    directory.stop(member);
    let older = directory.files(LOG);
    let mut member = directory.run().expect("it was stopped");
    for n in 0..50 {
        put(&mut member, &format!("lost-{n}"));
    }
    directory.stop(member);
    for start in 0..4 {
        match start {
            0 => directory.replace_files(LOG, &older),
            1 => directory.fs.remove_dir_all(Path::new(LOG)).expect("it is there"),
            // Later starts continue with the same files.
            _ => {}
        }
        let mut member = directory.run().unwrap_or_else(|error| panic!("start {start}: {error}"));
        assert!(member.raft().leads, "start {start}");
        assert!(has(&member, "old") && has(&member, "lost-49"), "start {start}");
        assert!((0..start).all(|before| has(&member, &format!("life-{before}"))), "start {start}");
        put(&mut member, &format!("life-{start}"));
        assert!(has(&member, &format!("life-{start}")));
        directory.stop(member);
    }
}

#[test]
fn a_member_of_a_larger_cluster_does_not_start_without_its_log() {
    let directory = TestDirectory::new(Config::default());
    let mut member = directory.run().expect("a new directory");
    put(&mut member, "old");
    directory.stop(member);
    let older = directory.files(LOG);
    let mut member = directory.run().expect("it was stopped");
    let other = member::Member::new("b", vec!["http://localhost:1".to_owned()], "", None);
    let other = member::Member { is_learner: true, ..other };
    member.propose_change(&Change::Add(other), Box::new(drop));
    settle(&mut member).expect("a disk that works");
    let applied = member.applied();
    directory.stop(member);
    directory.replace_files(LOG, &older);
    for is_removed in [false, true] {
        if is_removed {
            directory.fs.remove_dir_all(Path::new(LOG)).expect("it is there");
        }
        let error = directory.start().expect_err("it may have promised more");
        let Fatal::LogBehindStore { log_end, store_end, .. } = error else {
            panic!("{error}");
        };
        assert_eq!((log_end == 0, store_end), (is_removed, applied));
        assert!(error.to_string().contains("etcdctl member remove"), "{error}");
    }
}

#[test]
fn a_damaged_store_is_kept_and_restored_from_the_log() {
    let directory = TestDirectory::new(Config::default());
    let mut member = directory.run().expect("a new directory");
    put(&mut member, "key");
    directory.stop(member);
    directory.damage_store();
    let member = directory.run().expect("the log has all of it");
    assert!(has(&member, "key"));
    let broken = |(path, _): &(PathBuf, Vec<u8>)| path.to_string_lossy().ends_with(".seg.broken");
    assert_eq!(directory.files(STORE).iter().filter(|file| broken(file)).count(), 1);
}

#[test]
fn a_store_that_is_older_than_the_last_snapshot_is_completed_from_the_log() {
    let directory = TestDirectory::new(Config {
        raft: RaftConfig { snapshot_count: 20, max_wals: 100, ..<_>::default() },
        ..Config::default()
    });
    let mut member = directory.run().expect("a new directory");
    put(&mut member, "old");
    directory.stop(member);
    let older = directory.files(STORE);
    let mut member = directory.run().expect("it was stopped");
    for n in 0..50 {
        put(&mut member, &format!("new-{n}"));
    }
    directory.stop(member);
    directory.replace_files(STORE, &older);
    let member = directory.run().expect("the log has all entries");
    assert!(["old", "new-0", "new-49"].iter().all(|key| has(&member, key)));
}

#[test]
fn a_damaged_store_that_the_log_cannot_restore_is_kept() {
    let config = Config {
        raft: RaftConfig {
            snapshot_count: 20,
            snapshot_catch_up_entries: 1,
            max_wals: 1,
            ..<_>::default()
        },
        ..Config::default()
    };
    let directory = TestDirectory::new(config);
    let mut member = directory.run().expect("a new directory");
    for n in 0..200 {
        put(&mut member, &format!("key-{n}"));
    }
    directory.stop(member);
    directory.damage_store();
    for _ in 0..2 {
        let error = directory.start().expect_err("some of it is nowhere else");
        assert!(matches!(error, Fatal::Lost { .. }), "{error}");
        assert!(error.to_string().contains(".seg.broken"), "{error}");
    }
    directory.replace_files(STORE, &[]);
    let error = directory.start().expect_err("all of it is lost").to_string();
    let reason = format!("{STORE}: it ends at entry 0 and the log begins after entry ");
    assert!(error.starts_with(&reason) && !error.contains(".broken"), "{error}");
}
