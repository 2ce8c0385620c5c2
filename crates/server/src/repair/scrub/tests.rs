//! Tests of the scrubber on a member with small files in memory.

use super::*;
use crate::config::{Config, RaftConfig};
use crate::damage::finding::{Cause, Finding};
use crate::simulated::testing::SingleMember;
use crate::simulated::{Disk, Stage};
use std::path::Path;
use vfs::{File, Fs, MemFs};

/// Returns a member with several files of each kind, among them a rewritten segment.
fn member(fs: impl Fs + 'static) -> SingleMember {
    let config = Config {
        data_dir: "/data".into(),
        raft: RaftConfig {
            snapshot_count: 5,
            snapshot_catch_up_entries: 1,
            max_wals: 3,
            max_snapshots: 2,
            ..<_>::default()
        },
        ..Config::default()
    };
    let wal = wal::Options { segment_bytes: 400, sync: true };
    let store = backend::Options { segment_bytes: 400, ..<_>::default() };
    let mut single = SingleMember::start_with(&Disk { fs: Arc::new(fs), wal, store }, config);
    (0..2).for_each(|_| work(&mut single));
    single.put("last", "value");
    single.sync_store();
    single
}

fn work(single: &mut SingleMember) {
    (0..6).for_each(|key| single.put(&key.to_string(), "value"));
    single.compact();
    single.sync_store();
    (0..4).for_each(|_| _ = single.run(Stage::Store));
}

fn pass(shared: &Shared) -> Vec<PathBuf> {
    super::pass(shared, "", false, &mut |_| ControlFlow::Continue(()))
}

/// Returns the files with their content, without the space that the log has reserved.
fn files(fs: &MemFs, shared: &Shared) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    for (dir, suffix) in
        [(&shared.dirs.snap, ".snap"), (&shared.dirs.store, ".seg"), (&shared.dirs.wal, ".wal")]
    {
        let mut names = fs.read_dir(dir).unwrap();
        names.retain(|name| name.ends_with(suffix));
        assert!(names.len() > 1, "{names:?}");
        files.extend(names.iter().map(|name| (dir.join(name), fs.read(&dir.join(name)).unwrap())));
    }
    let (_, tail) = files.last_mut().unwrap();
    tail.truncate((tail.iter().rposition(|byte| *byte != 0).unwrap() + 1).next_multiple_of(8));
    files
}

#[test]
fn one_pass_finds_every_flipped_bit() {
    let fs = MemFs::new();
    let single = member(fs.clone());
    let shared = single.member.shared();
    let targets = Target::all(shared).unwrap();
    for (path, content) in files(&fs, shared) {
        let target = targets.iter().find(|target| target.path() == path).unwrap();
        let file = fs.open_uncached(&path).unwrap();
        for (at, byte) in (0..).zip(content) {
            for bit in 0..8 {
                fs.damage(&path, at, &[byte ^ 1 << bit]);
                let found = target.find_damage(&fs, &*file, &mut |_| ControlFlow::Continue(()));
                assert!(found.unwrap().is_some_and(|found| found <= at), "{path:?} {at} {bit}");
            }
            // A whole pass for each bit would mostly read the other files.
            assert!(at % 13 != 0 || pass(shared) == [path.clone()], "{path:?} {at}");
            fs.damage(&path, at, &[byte]);
        }
    }
    assert!(pass(shared).is_empty());
}

#[test]
fn shortened_zeroed_and_unreadable_files_are_found() {
    let fs = MemFs::new();
    let single = member(fs.clone());
    let shared = single.member.shared();
    for (path, content) in files(&fs, shared) {
        let (file, len) = (fs.open(&path, OpenMode::Write).unwrap(), content.len() as u64);
        for at in (8..len - 8).step_by(8) {
            for len in [at, len] {
                file.set_len(len).unwrap();
                assert_eq!(pass(shared), [&*path], "{at} {len}");
            }
            file.write_at(&content, 0).unwrap();
        }
        fs.make_unreadable(&path, len - 1);
        assert_eq!(pass(shared), [&*path]);
        file.write_at(&content, 0).unwrap();
    }
}

#[test]
fn missing_files_are_reported_unless_they_are_obsolete() {
    let fs = MemFs::new();
    let single = member(fs.clone());
    let (shared, mut previous) = (single.member.shared(), PathBuf::new());
    let (repairs, away) = (&shared.repairs, Path::new("/away"));
    for (path, _) in files(&fs, shared) {
        fs.rename(&path, away).unwrap();
        pass(shared);
        let expected =
            match (path.starts_with(&shared.dirs.store), previous.parent() == path.parent()) {
                (true, _) => Some(Part::Store),
                (false, has_older) => has_older.then_some(Part::Log),
            };
        assert_eq!(repairs.status().damage.into_keys().next(), expected, "{path:?}");
        Part::ALL.iter().for_each(|part| repairs.repaired(*part, "the test"));
        fs.rename(away, &path).unwrap();
        previous = path;
    }
}

#[test]
fn concurrent_work_and_a_full_disk_are_no_damage() {
    let fs = MemFs::new();
    let mut single = member(fs.clone());
    let shared = Arc::clone(single.member.shared());
    let before = files(&fs, &shared);
    for busy_step in 1..40 {
        let mut step = 0;
        let damaged = super::pass(&shared, "", false, &mut |_| {
            step += 1;
            if step == busy_step {
                (0..=step % 3).for_each(|_| work(&mut single));
            }
            ControlFlow::Continue(())
        });
        assert!(damaged.is_empty(), "{damaged:?}");
    }
    assert!(before.iter().all(|(path, _)| !fs.exists(path).unwrap()));
    fs.set_full(true);
    assert!(pass(&shared).is_empty());
}

#[test]
fn the_store_of_a_snapshot_is_not_compared_with_the_previous_one() {
    let mut single = SingleMember::start(Config::default());
    single.put("key", "value");
    single.sync_store();
    let shared = Arc::clone(single.member.shared());
    let (targets, mut image) =
        (Target::all(&shared).unwrap(), single.member.with_machine(apply::StateMachine::image));
    let mut database = Vec::new();
    bolt::write_image(&mut image, bolt::PageBytes::default(), &mut database).unwrap();
    single.install(
        &database,
        raftpb::SnapshotMetadata { index: Some(100), term: Some(2), conf_state: None },
    );
    for target in targets {
        assert!(target.check(&shared, &mut |_| ControlFlow::Continue(())).unwrap());
    }
}

#[test]
fn interrupted_passes_reach_all_files() {
    let single = member(MemFs::new());
    let (shared, mut starts) = (single.member.shared(), 0);
    while shared.metrics.scrub.last_pass.get() == 0 {
        let after = load_scrub_progress(shared);
        super::pass(shared, &after, false, &mut |_| match load_scrub_progress(shared) == after {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        });
        starts += 1;
        assert!(starts < 20);
    }
    assert_eq!(starts, Target::all(shared).unwrap().len());
    assert_eq!(load_scrub_progress(shared), "");
}

#[tokio::test]
async fn a_saved_finding_starts_a_pass_at_once_and_ends_if_the_store_is_intact() {
    let single = member(MemFs::new());
    let shared = single.member.shared();
    shared.repairs.report(Finding::new(Part::Records, Cause::Missing, "saved"));
    tokio::select! {
        () = run(Arc::clone(shared)) => unreachable!(),
        () = shared.repairs.wait_for(|status| status.damage.is_empty()) => {}
    }
}

#[test]
fn a_pass_is_slow_and_ends_with_its_task() {
    let ((running, stopped), start) = (sync_channel(0), Instant::now());
    let mut pace = throttle(STEP_BYTES * 100, stopped);
    assert!((0..6).all(|_| pace(STEP_BYTES / 2).is_continue()));
    assert!(start.elapsed() >= Duration::from_millis(30));
    drop(running);
    assert!(pace(STEP_BYTES << 20).is_break());
}

/// A file system in which uncached reads of one file return those of `/disk`, until the file is written.
#[derive(Debug)]
struct HiddenDamage(MemFs, Arc<parking_lot::Mutex<PathBuf>>);

impl Fs for HiddenDamage {
    fn open_uncached(&self, path: &Path) -> vfs::Result<Box<dyn File>> {
        let mut damaged = self.1.lock();
        if self
            .0
            .recorded()
            .iter()
            .any(|access| access.path == *damaged && access.operation == vfs::Operation::Write)
        {
            damaged.clear();
        }
        self.0.open_uncached(if path == *damaged { Path::new("/disk") } else { path })
    }
    fn open(&self, path: &Path, mode: OpenMode) -> vfs::Result<Box<dyn File>> {
        self.0.open(path, mode)
    }
    fn create_dir_all(&self, path: &Path) -> vfs::Result<()> {
        self.0.create_dir_all(path)
    }
    fn read_dir(&self, path: &Path) -> vfs::Result<Vec<String>> {
        self.0.read_dir(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> vfs::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &Path) -> vfs::Result<()> {
        self.0.remove(path)
    }
    fn remove_dir_all(&self, path: &Path) -> vfs::Result<()> {
        self.0.remove_dir_all(path)
    }
    fn sync_dir(&self, path: &Path) -> vfs::Result<()> {
        self.0.sync_dir(path)
    }
    fn exists(&self, path: &Path) -> vfs::Result<bool> {
        self.0.exists(path)
    }
}

#[test]
fn damage_below_an_intact_page_cache_is_overwritten() {
    let (fs, damaged) = (MemFs::new(), Arc::default());
    let single = member(HiddenDamage(fs.clone(), Arc::clone(&damaged)));
    let shared = single.member.shared();
    let before = files(&fs, shared);
    fs.open(Path::new("/disk"), OpenMode::Create).unwrap().append(b"damage").unwrap();
    fs.record();
    for (path, _) in &before {
        damaged.lock().clone_from(path);
        assert!(pass(shared).is_empty());
        assert_ne!(*damaged.lock(), *path);
    }
    assert_eq!(files(&fs, shared), before);
}

#[test]
fn only_a_whole_pass_without_damage_verifies_a_repair() {
    let fs = MemFs::new();
    let single = member(fs.clone());
    let shared = single.member.shared();
    let unverified = || shared.repairs.status().unverified_repairs();
    shared.repairs.report(Finding::new(Part::Records, Cause::Missing, "a record"));
    shared.repairs.repaired(Part::Records, "the test");

    super::pass(shared, "~", false, &mut |_| ControlFlow::Continue(()));
    super::pass(shared, "", false, &mut |_| ControlFlow::Break(()));
    assert_eq!(unverified(), 1);
    let (path, content) = files(&fs, shared).remove(0);
    fs.damage(&path, 0, &[content[0] ^ 1]);
    assert_eq!((pass(shared).len(), unverified()), (1, 1));
    fs.damage(&path, 0, &content[..1]);
    assert_eq!((pass(shared).len(), unverified()), (0, 0));
    assert_eq!(shared.repairs.status().repaired[&Part::Records], 1);
}
