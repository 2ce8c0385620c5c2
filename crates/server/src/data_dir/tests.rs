//! Cuts the power after each step of the operations that replace a store or a log.

use super::log::{self, StoreState, Tail};
use super::store::{self, OldStore};
use super::{Dirs, Layout};
use crate::config::Config;
use crate::error::Fatal;
use crate::simulated::testing::SingleMember;
use raftpb::wal::Metadata;
use raftpb::{Entry, HardState};
use std::path::Path;
use std::sync::Arc;
use vfs::{Fs as _, MemFs};

fn config() -> Config {
    Config { data_dir: "/data".into(), ..Config::default() }
}

fn dirs(fs: &MemFs) -> Dirs {
    let fs: Arc<dyn vfs::Fs> = Arc::new(fs.clone());
    Dirs {
        fs: fs.clone(),
        store_fs: fs.clone(),
        snap_fs: fs.clone(),
        history_fs: fs,
        ..Dirs::new(&config(), &Arc::default())
    }
}

/// Returns the disk of a stopped member, and its store as a stream.
fn stopped(puts: usize) -> (MemFs, Vec<u8>) {
    let (fs, mut stream) = (MemFs::new(), Vec::new());
    let mut single = SingleMember::start_on(Arc::new(fs.clone()), config());
    for number in 0..puts {
        single.put(&format!("key-{number}"), "value");
    }
    single.sync_store();
    apply::stream::write(
        &mut single.member.with_machine(|machine| machine.image()),
        0,
        &mut stream,
    )
    .unwrap();
    (fs.duplicate(), stream)
}

fn index_of(fs: &MemFs, store: &Path) -> u64 {
    let opened = backend::open(Arc::new(fs.duplicate()), store, backend::Options::default());
    opened.unwrap().store.consistent_index()
}

/// Calls `check` with the disk after a power failure at each step, and with whether `operation` had returned.
fn interrupt(
    intact: &MemFs,
    operation: impl Fn(&Dirs) -> Result<(), Fatal>,
    check: impl Fn(&MemFs, bool),
) {
    for step in 0.. {
        let fs = intact.duplicate();
        fs.fail_power_after(step);
        let is_done = operation(&dirs(&fs)).is_ok();
        (0..8).for_each(|seed| check(&fs.crash(step * 8 + seed), is_done));
        if is_done {
            return assert!(step > 2, "the operation has written nothing");
        }
    }
}

#[test]
fn a_received_store_is_durable_and_leaves_the_own_one_alone() {
    let ((fs, _), (peer, stream), layout) = (stopped(2), stopped(9), Layout::of(&config()));
    let (old, new) = (index_of(&fs, &layout.store), index_of(&peer, &layout.store));
    let receive = |dirs: &Dirs| {
        store::receive(dirs, &dirs.new_store(), &mut &stream[..], |_| Ok(()))
            .map_err(Fatal::ended("test"))
    };
    interrupt(&fs, receive, |fs, is_done| {
        assert_eq!(index_of(fs, &layout.store), old);
        assert!(!is_done || index_of(fs, &layout.new_store()) == new);
        receive(&dirs(fs)).unwrap();
        assert_eq!(index_of(fs, &layout.new_store()), new);
    });
}

#[test]
fn an_interrupted_replacement_of_the_store_can_be_repeated() {
    let ((fs, _), (_, stream), layout) = (stopped(2), stopped(9), Layout::of(&config()));
    store::receive(&dirs(&fs), &layout.new_store(), &mut &stream[..], |_| Ok(())).unwrap();
    let (old, new) = (index_of(&fs, &layout.store), index_of(&fs, &layout.new_store()));
    for fate in [OldStore::Delete, OldStore::Keep] {
        let replace = |dirs: &Dirs| store::replace(dirs, Some(&dirs.new_store()), fate);
        interrupt(&fs, replace, |fs, is_done| {
            // A start opens the store, which creates an empty one.
            let index = store::open(&dirs(fs)).unwrap().store.consistent_index();
            assert!(index == new || (!is_done && [0, old].contains(&index)), "{index}");
            if index != new {
                replace(&dirs(fs)).unwrap();
            }
            assert_eq!(index_of(fs, &layout.store), new);
            assert_eq!(
                index_of(fs, &layout.damaged_store()),
                if fate == OldStore::Keep { old } else { 0 }
            );
        });
    }
}

#[test]
fn a_restart_of_the_log_keeps_the_vote_and_the_last_entry() {
    let (fs, _) = stopped(5);
    let read =
        |fs: &MemFs| wal::internal::Remains::read(fs, &Layout::of(&config()).wal, None).unwrap();
    let restored = store::restore(&config(), store::open(&dirs(&fs.duplicate())).unwrap());
    let (store, old) = (StoreState::of(&restored.unwrap().machine), read(&fs));
    let entries =
        [Entry { index: Some(store.applied.index + 1), term: old.state.term, ..Entry::default() }];
    let state = HardState { vote: Some(7), ..old.state };
    let restart = |dirs: &Dirs| {
        let tail = Tail { entries: &entries, state, is_complete: true };
        log::restart(
            dirs,
            Metadata { node_id: Some(1), cluster_id: Some(2) },
            &store,
            tail,
            apply::Floor::Off,
        )
    };
    interrupt(&fs, restart, |fs, is_done| {
        let log = read(fs);
        let end = (log.last_index(), log.state.vote());
        let is_old = end == (old.last_index(), old.state.vote());
        assert!(
            log.has_end() && (end == (entries[0].index(), 7) || (is_old && !is_done)),
            "{end:?}"
        );
    });
}

#[test]
fn a_replacement_succeeds_although_old_stores_cannot_be_removed() {
    let (fs, _) = stopped(2);
    let dirs = dirs(&fs);
    fs.set_removals_fail(true);
    for puts in [5, 7, 9] {
        let (peer, stream) = stopped(puts);
        store::receive(&dirs, &dirs.new_store(), &mut &stream[..], |_| Ok(())).unwrap();
        store::replace(&dirs, Some(&dirs.new_store()), OldStore::Delete).unwrap();
        assert_eq!(index_of(&fs, &dirs.store), index_of(&peer, &dirs.store));
    }
    fs.set_removals_fail(false);
    fs.create_dir_all(&dirs.member.join("store.old-of-the-operator")).unwrap();
    store::remove_old(&dirs).unwrap();
    let mut names = fs.read_dir(&dirs.member).unwrap();
    names.retain(|name| name.starts_with("store"));
    assert_eq!(names, ["store", "store.old-of-the-operator"]);
}
