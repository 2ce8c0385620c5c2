//! Tests the start of a member with a backlog of entries, or with files that it cannot remove.

use super::*;
use crate::boot::bootstrap::Files;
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
