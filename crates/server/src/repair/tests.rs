//! A single member gets back everything that its files still have, and never starts silently with less.

use crate::config::{BootstrapConfig, Config};
use crate::damage::finding::{Cause, Finding, Part};
use crate::data_dir::history_file;
use crate::error::Fatal;
use crate::simulated::testing::SingleMember;
use crate::simulated::{Change, Disk, Isolated, Launch, Member, Starting, Time};
use mvcc::{RangeQuery, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{Fs as _, MemFs, OpenMode};

const KEYS: usize = 20;

fn config() -> Config {
    Config { data_dir: "/data".into(), ..Config::default() }
}

fn disk(fs: &MemFs) -> Disk {
    Disk {
        fs: Arc::new(fs.clone()),
        wal: wal::Options { segment_bytes: 64 << 10, sync: true },
        store: backend::Options::default(),
    }
}

fn filled(fs: &MemFs) -> SingleMember {
    let mut single = SingleMember::start_on(Arc::new(fs.clone()), config());
    for number in 0..KEYS {
        single.put(&format!("key-{number}"), &"v".repeat(100));
        single.sync_store();
    }
    single.member.poll_guard().expect("the disk works");
    single
}

fn first_file(fs: &MemFs, dir: &str) -> PathBuf {
    let dir = Path::new("/data/member").join(dir);
    dir.join(&fs.read_dir(&dir).expect("the member has run")[0])
}

fn start(fs: &MemFs, config: Config) -> Result<Option<Member>, Fatal> {
    let (time, launch) = (
        Time { unix_millis: 0, waited: <_>::default() },
        Launch { clock: Arc::default(), unix_millis: 1 },
    );
    Starting::new(config, &disk(fs), 2)?.advance(&mut Isolated(None), time, launch)
}

fn keys_after_start(fs: &MemFs) -> Result<usize, Fatal> {
    let member = start(fs, config())?;
    assert!(member.expect("a single member does not wait").repair_status().damage.is_empty());
    let single = SingleMember::start_on(Arc::new(fs.duplicate()), config());
    let all = RangeQuery { key: "key".into(), range_end: "kez".into(), ..<_>::default() };
    Ok(single.member.view().range(&all)?.records.len())
}

#[test]
fn either_the_log_or_the_store_is_enough_and_a_crash_during_the_repair_changes_nothing() {
    let intact = MemFs::new();
    drop(filled(&intact));
    for path in ["wal", "store"].map(|dir| first_file(&intact, dir)) {
        for (step, offset) in (0..).zip((0..4000).step_by(61)) {
            let fs = intact.duplicate();
            match step % 4 {
                0 => fs.damage(&path, offset, b"?"),
                1 => fs.damage(&path, offset / 512 * 512, &[0; 512]),
                2 => fs.make_unreadable(&path, offset.clamp(512, 2048)),
                _ => fs.open(&path, OpenMode::Write).unwrap().set_len(offset).unwrap(),
            }
            fs.fail_power_after(step % 37);
            drop(keys_after_start(&fs));
            let keys = keys_after_start(&fs.crash(step));
            assert!(matches!(keys, Ok(KEYS)), "{keys:?} after step {step} in {}", path.display());
        }
    }
}

#[test]
fn a_write_that_both_files_have_lost_needs_the_operator() {
    let fs = MemFs::new();
    drop(filled(&fs));
    fs.remove(&first_file(&fs, "store")).unwrap();
    fs.damage(&first_file(&fs, "wal"), 1024, &[0; 512]);
    for _ in 0..2 {
        assert!(keys_after_start(&fs).unwrap_err().with_remedy().contains("quorateutl salvage"));
    }
}

#[test]
fn the_log_of_a_restored_member_does_not_replace_its_store() {
    let (fs, mut database) = (MemFs::new(), Vec::new());
    let mut image = filled(&MemFs::new()).member.with_machine(|machine| machine.image());
    bolt::write_image(&mut image, bolt::PageBytes::default(), &mut database).unwrap();
    fs.open(Path::new("/backup"), OpenMode::CreateNew).unwrap().write_at(&database, 0).unwrap();
    disk(&fs).restore(&config(), Path::new("/backup"), 0).unwrap();
    assert_eq!(keys_after_start(&fs).unwrap(), KEYS);
    fs.remove_dir_all(Path::new("/data/member/store")).unwrap();
    let snap = Path::new("/data/member/snap");
    for name in fs.read_dir(snap).unwrap().iter().filter(|name| name.starts_with("db")) {
        fs.remove(&snap.join(name)).unwrap();
    }
    assert!(keys_after_start(&fs).unwrap_err().with_remedy().contains("backup"));
}

#[test]
fn a_process_with_the_last_copy_does_not_restart() {
    let fs = MemFs::new();
    let single = filled(&fs);
    let shared = single.member.shared();
    shared.repairs.report(Finding::new(Part::Store, Cause::Missing, "a file is missing"));
    assert!(shared.survives_restart());
    fs.damage(&first_file(&fs, "wal"), 1024, &[0; 512]);
    assert!(!shared.survives_restart());
}

#[test]
fn a_finding_is_withdrawn_only_if_the_store_verifies() {
    for is_damaged in [false, true] {
        let fs = MemFs::new();
        let single = filled(&fs);
        let failure = backend::Error::MissingSegment { dir: "/data".into(), expected: 0, found: 1 };
        single.member.shared().prepare_repair(Some(&failure.into()));
        drop(single);
        let segment = first_file(&fs, "store");
        if is_damaged {
            fs.damage(&segment, 1024, b"?");
        }
        assert_eq!(keys_after_start(&fs).unwrap(), KEYS);
        let kept = [segment.with_added_extension("broken"), "/data/member/store.damaged".into()];
        assert_eq!(kept.iter().any(|path| fs.exists(path).unwrap()), is_damaged);
    }
}

/// Returns the disk of a member with a peer, whose last start had `--force-new-cluster`.
fn with_leftover_flag() -> MemFs {
    let fs = MemFs::new();
    let mut single = filled(&fs);
    let peer = member::Member::new("", vec!["http://h:1".to_owned()], "", None);
    single
        .member
        .propose_change(&Change::Add(member::Member { is_learner: true, ..peer }), Box::new(drop));
    single.settle();
    single.sync_store();
    let dirs = single.member.shared().dirs.clone();
    drop(single);
    let record = history_file::read(&fs, &dirs.history).unwrap().unwrap();
    history_file::write(&dirs, &lineage::Record { had_force_flag: true, ..record }).unwrap();
    fs
}

#[test]
fn a_leftover_force_flag_does_not_excuse_a_lost_log() {
    for is_missing in [false, true] {
        let fs = with_leftover_flag();
        if is_missing {
            fs.remove_dir_all(Path::new("/data/member/wal")).unwrap();
        } else {
            fs.open(&first_file(&fs, "wal"), OpenMode::Write).unwrap().set_len(1024).unwrap();
        }
        let starts = |force_new_cluster| {
            matches!(
                start(
                    &fs,
                    Config {
                        bootstrap: BootstrapConfig { force_new_cluster, ..config().bootstrap },
                        ..config()
                    }
                ),
                Ok(Some(_))
            )
        };
        // A start without the flag arms it again, although that start waits or fails.
        assert_eq!(
            [true, true, false, true].map(starts),
            [false, false, false, true],
            "{is_missing}"
        );
    }
}

#[test]
fn a_damaged_history_does_not_arm_a_leftover_force_flag() {
    let (fs, history) = (with_leftover_flag(), Path::new("/data/member/history"));
    let is_forced = || {
        let member = start(
            &fs,
            Config {
                bootstrap: BootstrapConfig { force_new_cluster: true, ..config().bootstrap },
                ..config()
            },
        )
        .unwrap()
        .unwrap();
        member.greeting(0).history.forced_at > 0
    };
    fs.damage(history, 3, b"?");
    assert!(!is_forced() && !is_forced());
    fs.remove(history).unwrap();
    assert!(is_forced());
}

#[test]
fn reads_that_fail_for_a_while_change_nothing() {
    let fs = MemFs::new();
    drop(filled(&fs));
    fs.fail_next_reads(100);
    let member = start(&fs, config()).unwrap().unwrap();
    assert_eq!(member.repair_status(), <_>::default());
}

#[test]
fn two_damaged_files_are_remembered_across_a_restart() {
    let fs = MemFs::new();
    let (single, repairs) = (filled(&fs), crate::damage::repairs::Repairs::default());
    let shared = single.member.shared();
    for (name, offset) in [("a.seg", 1), ("b.seg", 2), ("a.seg", 3)] {
        shared.repairs.report(
            Finding::new(Part::Records, Cause::Corrupt, name).at(Path::new(name), Some(offset)),
        );
    }
    shared.save_findings();
    super::journal::load(&shared.dirs, &repairs);
    assert_eq!(repairs.status(), shared.repairs.status());
    assert_eq!(Vec::from_iter(repairs.status().files(Part::Records)), ["a.seg", "b.seg"]);
    assert_eq!(repairs.status().damage[&Part::Records], "a.seg");
}
