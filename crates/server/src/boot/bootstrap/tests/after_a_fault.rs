//! Tests the start of a member with a backlog of entries, or with files that it cannot remove.

use super::*;
use crate::boot::bootstrap::Files;
use crate::config::RaftConfig;
use crate::simulated::testing;
use raftpb::{Entry, HardState};

#[test]
fn a_backlog_is_not_loaded_into_memory() {
    let directory = Directory::filled(Config::default());
    let fs: Arc<dyn Fs> = Arc::new(directory.fs.clone());
    let dirs = Dirs::new(&directory.config, &Arc::default());
    let dirs =
        Dirs { fs: fs.clone(), store_fs: fs.clone(), snap_fs: fs.clone(), history_fs: fs, ..dirs };
    let read = || Files::read(&directory.config, &dirs).unwrap();
    let mut files = read();
    for (index, number) in (files.log_end() + 1..).zip(0..100) {
        let data =
            apply::encode_request(&testing::put(&format!("late-{number}"), &"v".repeat(1_000_000)));
        let state = HardState { commit: Some(index), ..*files.wal.hard_state() };
        let entry = Entry { index: Some(index), term: state.term, data: Some(data), r#type: None };
        files.wal.stage(&state, &[entry]).unwrap();
    }
    files.wal.sync().unwrap();
    drop(files);

    let bytes =
        read().load_raft(&directory.config, &dirs).unwrap().raw.storage().entries_bytes(0, 1000);
    assert!(bytes < 70_000_000, "{bytes}");
    let member = directory.start().unwrap();
    assert!((0..100).all(|number| has(&member, &format!("late-{number}"))));
}

#[test]
fn leftovers_that_cannot_be_removed_stay() {
    let directory = Directory::filled(with_snapshots());
    for name in ["snap/tmp1", "store/1.tmp", "store.old/a", "store.new/a", "store.received.tmp.0/a"]
    {
        directory.write(&format!("{MEMBER}/{name}"), b"unused");
    }
    directory.fs.set_removals_fail(true);
    assert_eq!(directory.start_twice("leftovers"), Ok(true));
}

/// Each operation of a first start fails once, and the member starts again without a power failure in between.
#[test]
fn writes_after_a_failed_first_start_survive_a_power_failure() {
    let whole = Directory::new(Config::default());
    whole.start().unwrap();
    // The first two operations create the data directory, whose parent does not belong to the member.
    for nth in 3..=whole.fs.operations() {
        let directory = Directory::new(Config::default());
        directory.fs.fail_nth(nth);
        // A simulated write fails within a sector, which the log reports as damage.
        if directory.start().is_err_and(|error| error_text(&error).contains("cannot write")) {
            continue;
        }
        directory.fs.fail_nth_sync(0);
        put(&mut directory.start().unwrap(), "key");
        for seed in 0..10 {
            let crashed =
                Directory { fs: directory.fs.crash(seed), config: directory.config.clone() };
            assert!(has(&crashed.start().unwrap(), "key"), "operation {nth}, seed {seed}");
        }
    }
}

/// Without its store, a member with snapshots opens its log twice.
#[test]
fn a_failed_write_of_a_start_is_no_damage() {
    let directory = Directory::filled(Config {
        raft: RaftConfig { max_wals: 100, max_snapshots: 100, ..with_snapshots().raft },
        ..with_snapshots()
    });
    directory.remove("store");
    let whole = directory.copy();
    whole.open(&whole.config, None).unwrap();
    for nth in 1..=whole.fs.operations() {
        let copy = directory.copy();
        copy.fs.fail_nth(nth);
        let opened = copy.open(&copy.config, None);
        assert!(!opened.is_err_and(|error| error.is_damage()), "operation {nth}");
        assert!(!copy.names("").iter().any(|name| name == "repair"), "operation {nth}");
    }
}
