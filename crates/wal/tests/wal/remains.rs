//! The part of a damaged log that is certain, and its replacement.

use quorate_wal::internal::{Remains, read_all, replace};
use quorate_wal::{Options, Wal};
use raftpb::{ConfState, Entry, HardState, wal::Snapshot};
use std::path::Path;
use std::sync::Arc;
use vfs::{Fs as _, MemFs};

const DIR: &str = "/wal";
const STATE: HardState = HardState { term: Some(3), vote: Some(7), commit: Some(9) };

fn entry(term: u64, index: u64) -> Entry {
    Entry {
        term: Some(term),
        index: Some(index),
        data: Some(vec![b'x'; 60].into()),
        ..Entry::default()
    }
}

/// Writes 11 entries. A second leader has replaced those from 8 on.
fn log() -> MemFs {
    let (fs, options) = (MemFs::new(), Options { segment_bytes: 1024, sync: true });
    let mut wal =
        Wal::create(Arc::new(fs.clone()), Path::new(DIR), b"ids", options).expect("the disk works");
    for (term, indexes, commit_max) in [(2, 1..=10, 7), (3, 8..=11, 9)] {
        for index in indexes {
            let state =
                HardState { term: Some(term), commit: Some(commit_max.min(index - 1)), ..STATE };
            wal.save(&state, &[entry(term, index)]).expect("the disk works");
        }
    }
    fs
}

#[test]
fn after_any_flipped_bit_the_end_is_right_or_known_to_be_uncertain() {
    let (fs, dir) = (log(), Path::new(DIR));
    let names = fs.read_dir(dir).unwrap();
    assert_eq!(names.len(), 2);
    for name in &names {
        let (path, is_applied) = (dir.join(name), *name == names[0]);
        let bytes = fs.read(&path).unwrap();
        for (at, bit) in (0..bytes.len()).flat_map(|at| (0..8).map(move |bit| (at, bit))) {
            fs.damage(&path, at as u64, &[bytes[at] ^ 1 << bit]);
            let remains = Remains::read(&fs, dir, Some(9)).unwrap();
            if remains.has_end() && remains.start <= 9 {
                assert_eq!((remains.state.term, remains.state.vote), (STATE.term, STATE.vote));
                assert_eq!(
                    remains.entries_after(9, 3),
                    [entry(3, 10), entry(3, 11)],
                    "{name} at {at}, bit {bit}"
                );
            } else {
                assert!(!is_applied, "{name} at {at}, bit {bit}");
            }
            fs.damage(&path, at as u64, &bytes[at..=at]);
        }
    }
}

#[test]
fn a_replacement_keeps_the_vote_and_the_last_entries_through_every_crash() {
    let (dir, entries) = (Path::new(DIR), [entry(3, 10), entry(3, 11)]);
    let snapshot =
        Snapshot { index: Some(9), term: Some(3), conf_state: Some(ConfState::default()) };
    for operations in 0.. {
        let fs = log();
        fs.fail_power_after(operations);
        let result = replace(&fs, dir, b"ids", &snapshot, &entries, &STATE);
        for fs in (0..10).map(|seed| fs.crash(seed)) {
            let remains = Remains::read(&fs, dir, Some(9)).unwrap();
            assert_eq!(
                (remains.has_end(), remains.state, remains.entries_after(9, 3)),
                (true, STATE, &entries[..])
            );
        }
        if result.is_ok() {
            return assert_eq!(read_all(&fs, dir, &snapshot).unwrap().entries, entries);
        }
    }
}
