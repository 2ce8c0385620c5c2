//! Tests that the log has etcd's format and rules: creating, saving, cutting, reading and purging.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use bytes::Bytes;
use prost::Message;
use quorate_wal::{self as wal, Contents, Error, Options, Repair, Wal};
use raftpb::wal::{Metadata, Snapshot};
use raftpb::{ConfState, Entry, EntryType, HardState};
use std::path::Path;
use std::sync::Arc;
use vfs::{Fs, MemFs, OpenMode, OsFs};

const DIR: &str = "/wal";

fn small() -> Options {
    Options { segment_bytes: 1024, sync: true }
}

fn entry(term: u64, index: u64, data: &'static [u8]) -> Entry {
    Entry {
        r#type: Some(EntryType::EntryNormal.into()),
        term: Some(term),
        index: Some(index),
        data: Some(Bytes::from_static(data)),
    }
}

fn state(term: u64, vote: u64, commit: u64) -> HardState {
    HardState { term: Some(term), vote: Some(vote), commit: Some(commit) }
}

fn snapshot(index: u64, term: u64) -> Snapshot {
    let conf_state = Some(ConfState { voters: vec![1], ..Default::default() });
    Snapshot { index: Some(index), term: Some(term), conf_state }
}

fn mem() -> Arc<MemFs> {
    Arc::new(MemFs::new())
}

fn create(fs: &Arc<MemFs>) -> Wal {
    Wal::create(Arc::clone(fs) as Arc<dyn Fs>, Path::new(DIR), b"metadata", small()).unwrap()
}

fn open(fs: &Arc<MemFs>, start: &Snapshot) -> wal::Result<(Wal, Contents)> {
    Wal::open(Arc::clone(fs) as Arc<dyn Fs>, Path::new(DIR), start, small())
}

fn hex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(u8::is_ascii_hexdigit).collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.chunks(2).map(byte).collect()
}

#[test]
fn a_new_log_has_the_same_bytes_as_that_of_etcd() {
    let fs = mem();
    let metadata =
        Metadata { node_id: Some(0xbdae_9bbc_11dd_390d), cluster_id: Some(0xd1cf_af99_9eb9_7a2a) };
    let metadata = metadata.encode_to_vec();
    let fs_dyn: Arc<dyn Fs> = Arc::clone(&fs) as _;
    Wal::create(fs_dyn, Path::new(DIR), &metadata, Options::default()).unwrap();
    let bytes = fs.read(Path::new("/wal/0000000000000000-0000000000000000.wal")).unwrap();
    let expected = hex("0400000000000084 08041000 00000000
        1f00000000000081 080110c0eee05a1a16 088df2f48ec1f7a6d7bd01
        10aaf4e5f599f3ebe7d101 00
        0d00000000000083 080510b6f7e4581a04 08001000 000000");
    if metadata == hex("088df2f48ec1f7a6d7bd01 10aaf4e5f599f3ebe7d101") {
        assert_eq!(&bytes[..80], expected);
    } else {
        panic!("metadata bytes {metadata:02x?}");
    }
    assert_eq!(bytes.len(), 64_000_000, "the size is visible");
    assert!(bytes[80..].iter().all(|byte| *byte == 0));
    assert_eq!(fs.read_dir(Path::new("/")).unwrap(), ["wal"]);
}

#[test]
fn entries_are_read_after_reopening() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join("member/wal");
    let fs: Arc<dyn Fs> = Arc::new(OsFs);
    let mut wal = Wal::create(Arc::clone(&fs), &dir, b"m", small()).unwrap();
    let start = Snapshot::default();
    let locked = Wal::open(Arc::clone(&fs), &dir, &start, small()).unwrap_err();
    assert!(matches!(locked, Error::Locked { .. }), "{locked}");
    let mut entries = Vec::new();
    for index in 1..=100 {
        entries.push(entry(1, index, b"some payload of a proposal"));
        wal.save(&state(1, 7, index - 1), &entries[entries.len() - 1..]).unwrap();
    }
    wal.close().unwrap();
    let contents = wal::internal::read_all(&*fs, &dir, &start).unwrap();
    assert_eq!(contents.entries, entries);
    assert_eq!(contents.hard_state, state(1, 7, 99));
    let (mut wal, reopened) = Wal::open(Arc::clone(&fs), &dir, &start, small()).unwrap();
    assert_eq!(reopened, contents);
    wal.save(&HardState::default(), &[entry(2, 101, b"")]).unwrap();
    drop(wal);
    assert_eq!(wal::internal::verify(&*fs, &dir, &start).unwrap(), state(1, 7, 99));
    assert_eq!(wal::internal::read_all(&*fs, &dir, &start).unwrap().entries.len(), 101);
    assert!(fs.read_dir(&dir).unwrap().len() > 4, "several segments");
}

#[test]
fn later_entries_replace_earlier_ones_and_reading_starts_at_a_snapshot() {
    let fs = mem();
    let mut wal = create(&fs);
    let first: Vec<_> = (1..=5).map(|index| entry(1, index, b"old")).collect();
    wal.save(&state(1, 1, 2), &first).unwrap();
    wal.save(&state(2, 1, 2), &[entry(2, 4, b"new")]).unwrap();
    wal.save_snapshot(&snapshot(2, 1)).unwrap();
    wal.save_snapshot(&snapshot(4, 2)).unwrap();
    drop(wal);

    let contents = wal::internal::read_all(&*fs, Path::new(DIR), &Snapshot::default()).unwrap();
    let mut expected = first[..3].to_vec();
    expected.push(entry(2, 4, b"new"));
    assert_eq!(contents.entries, expected);
    let from_two = wal::internal::read_all(&*fs, Path::new(DIR), &snapshot(2, 1)).unwrap();
    assert_eq!(from_two.entries, expected[2..]);

    let valid = wal::valid_snapshot_entries(&*fs, Path::new(DIR)).unwrap();
    let indexes: Vec<_> = valid.iter().map(Snapshot::index).collect();
    assert_eq!(indexes, [0, 2], "a snapshot ahead of the commit index does not count");
    let other_term = open(&fs, &snapshot(2, 9)).unwrap_err();
    assert!(matches!(other_term, Error::SnapshotMismatch { index: 2, expected: 9, found: 1 }));
    let unknown = open(&fs, &snapshot(3, 1)).unwrap_err();
    assert!(matches!(unknown, Error::SnapshotNotFound { index: 3, term: 1 }));

    // A snapshot from a leader leaves a gap in the log. Only a start from that snapshot skips it.
    let mut wal = open(&fs, &snapshot(2, 1)).unwrap().0;
    wal.save_snapshot(&snapshot(20, 2)).unwrap();
    wal.save(&state(2, 1, 20), &[entry(2, 21, b"on")]).unwrap();
    drop(wal);
    assert_eq!(open(&fs, &snapshot(20, 2)).unwrap().1.entries, [entry(2, 21, b"on")]);
    assert_eq!(
        wal::internal::verify(&*fs, Path::new(DIR), &snapshot(2, 1)).unwrap(),
        state(2, 1, 20)
    );
    assert!(matches!(open(&fs, &snapshot(2, 1)), Err(Error::Corrupt { .. })));
}

#[test]
fn invalid_entries_are_not_written() {
    let fs = mem();
    let mut wal = create(&fs);
    let change = Entry { r#type: Some(EntryType::EntryConfChange.into()), ..entry(1, 1, b"") };
    let refused = [entry(0, 1, b""), entry(1, 0, b""), change];
    for entry in refused {
        let error = wal.save(&HardState::default(), &[entry]).unwrap_err();
        assert!(matches!(error, Error::Invalid { .. }));
    }
    wal.save(&state(3, 0, 0), &[]).unwrap();
    assert!(matches!(wal.save(&state(2, 0, 0), &[]), Err(Error::Invalid { .. })));
    let bare = Snapshot { conf_state: None, ..snapshot(1, 1) };
    assert!(matches!(wal.save_snapshot(&bare), Err(Error::Invalid { .. })));
    drop(wal);
    assert_eq!(open(&fs, &Snapshot::default()).unwrap().1.hard_state, state(3, 0, 0));
}

#[test]
fn entries_that_contradict_the_log_are_not_written() {
    let mut wal = create(&mem());
    let entries = [entry(2, 1, b"x"), entry(3, 2, b"x"), entry(3, 3, b"x")];
    wal.save(&state(3, 0, 2), &entries).unwrap();
    for (entries, expected) in [
        (vec![entry(3, 5, b"")], "entry with a gap before it"),
        (vec![entry(4, 2, b"")], "entry would overwrite a committed entry"),
        (vec![entry(3, 4, b""), entry(3, 6, b"")], "entries that are not consecutive"),
        (
            vec![entry(4, 4, b""), entry(3, 5, b"")],
            "entry of an earlier term than the one before it",
        ),
        (vec![entry(2, 4, b"")], "entry of an earlier term than the last one"),
        (vec![Entry { r#type: Some(3), ..entry(3, 4, b"") }], "unknown entry type"),
    ] {
        let error = wal.save(&HardState::default(), &entries).unwrap_err();
        assert!(matches!(error, Error::Invalid { reason } if reason == expected), "{error}");
    }
    assert_eq!((wal.last_index(), &wal.metadata()[..]), (3, &b"metadata"[..]));
}

#[test]
fn entries_of_an_earlier_term_can_replace_uncommitted_ones() {
    let fs = mem();
    let mut wal = create(&fs);
    let first = entry(1, 1, b"a");
    wal.save(&state(3, 1, 1), &[first.clone(), entry(3, 2, b"b"), entry(3, 3, b"c")]).unwrap();
    // The leader of term 4 has an entry of term 2, which the others had not received.
    wal.save(&state(4, 2, 1), &[entry(2, 2, b"d")]).unwrap();
    let error = wal.save(&HardState::default(), &[entry(1, 3, b"")]).unwrap_err().to_string();
    assert!(error.ends_with("entry of an earlier term than the last one"), "{error}");
    wal.save(&HardState::default(), &[entry(2, 3, b"e"), entry(4, 4, b"f")]).unwrap();
    drop(wal);
    let contents = open(&fs, &Snapshot::default()).unwrap().1;
    let expected = [first, entry(2, 2, b"d"), entry(2, 3, b"e"), entry(4, 4, b"f")];
    assert_eq!((contents.hard_state, &contents.entries[..]), (state(4, 2, 1), &expected[..]));
}

#[test]
fn segments_before_a_snapshot_are_not_read() {
    let (fs, dir) = (mem(), Path::new(DIR));
    let mut wal = create(&fs);
    for index in 1..=100 {
        wal.save(&state(1, 1, index), &[entry(1, index, &[7; 200])]).unwrap();
    }
    wal.save_snapshot(&snapshot(90, 1)).unwrap();
    drop(wal);
    let first = dir.join("0000000000000000-0000000000000000.wal");
    fs.open(&first, OpenMode::Write).unwrap().write_at(&[9; 16], 100).unwrap();
    wal::valid_snapshot_entries(&*fs, dir).unwrap_err();
    assert_eq!(
        wal::internal::valid_snapshot_entries_from(&*fs, dir, 90).unwrap(),
        [snapshot(90, 1)]
    );
}

#[test]
fn a_missing_log_differs_from_an_unreadable_directory() {
    let (fs, dir) = (mem(), Path::new(DIR));
    assert!(!wal::exists(&*fs, dir).unwrap());
    let missing = wal::valid_snapshot_entries(&*fs, dir).unwrap_err();
    assert!(matches!(missing, Error::NoSegment { index: 0, .. }), "{missing}");
    fs.open(dir, OpenMode::CreateNew).unwrap();
    assert!(matches!(wal::exists(&*fs, dir), Err(Error::Disk(_))));
}

#[test]
fn forced_configuration_changes_may_replace_entries_of_their_own_term() {
    let fs = mem();
    let mut wal = create(&fs);
    wal.save(&state(1, 1, 1), &[entry(1, 1, b"a"), entry(1, 2, b"b")]).unwrap();
    let kind = Some(EntryType::EntryConfChange.into());
    let forced = Entry { r#type: kind, ..entry(1, 2, b"\x08\x01") };
    wal.save(&HardState::default(), std::slice::from_ref(&forced)).unwrap();
    drop(wal);
    let (mut wal, contents) = open(&fs, &Snapshot::default()).unwrap();
    assert_eq!(contents.entries[1], forced);
    wal.save(&HardState::default(), &[entry(1, 2, b"c")]).unwrap();
    drop(wal);
    assert!(matches!(open(&fs, &Snapshot::default()), Err(Error::Corrupt { .. })));
}

#[test]
fn segments_are_purged_up_to_the_first_locked_one() {
    let fs = mem();
    let mut wal = create(&fs);
    for index in 1..=6 {
        wal.save(&state(1, 1, index), &[entry(1, index, b"x")]).unwrap();
        wal.cut().unwrap();
    }
    assert_eq!(wal::purge(&*fs, Path::new(DIR), 2).unwrap(), Vec::<std::path::PathBuf>::new());
    // The segments start at 0, 2, 3, 4, 5, 6 and 7. Reading from 4 needs the one that starts at 3.
    wal.release_lock_to(4);
    let logs = testkit::Logs::record("quorate_wal");
    let purged = wal::purge(&*fs, Path::new(DIR), 2).unwrap();
    assert_eq!(purged.len(), 2, "{purged:?}");
    let lines = purged.iter().map(|path| format!("purged log segment path={}", path.display()));
    assert!(lines.eq(logs.take(tracing::Level::INFO)));
    let left = fs.read_dir(Path::new(DIR)).unwrap();
    assert_eq!(left[0], "0000000000000002-0000000000000003.wal");
    let gone = open(&fs, &Snapshot::default()).unwrap_err();
    assert!(matches!(gone, Error::NoSegment { index: 0, .. }));
    drop(wal);
    fs.remove(&Path::new(DIR).join(&left[1])).unwrap();
    let missing = wal::valid_snapshot_entries(&*fs, Path::new(DIR)).unwrap_err();
    assert!(matches!(missing, Error::MissingSegment { expected: 3, found: 4, .. }));
}

#[test]
fn a_log_is_purged_after_a_snapshot_below_its_last_entry() {
    let fs = mem();
    let mut wal = create(&fs);
    let entries = |term: u64, indexes: std::ops::RangeInclusive<u64>| -> Vec<Entry> {
        indexes.map(|index| entry(term, index, b"some data of an entry")).collect()
    };
    wal.save(&state(1, 1, 10), &entries(1, 1..=50)).unwrap();
    // A snapshot from a leader replaces the uncommitted entries. So the next segment starts at a
    // lower index than the one before it.
    wal.save_snapshot(&snapshot(20, 2)).unwrap();
    wal.save(&state(2, 0, 20), &[]).unwrap();
    wal.save(&state(2, 0, 30), &entries(2, 21..=30)).unwrap();
    wal.cut().unwrap();
    wal.save(&state(2, 0, 60), &entries(2, 31..=60)).unwrap();
    let starts: Vec<String> = fs.read_dir(Path::new(DIR)).unwrap();
    let starts: Vec<&str> = starts.iter().map(|name| &name[31..33]).collect();
    assert_eq!(starts, ["00", "33", "1f", "3d"], "segments start at 0, 51, 31 and 61");

    wal.save_snapshot(&snapshot(60, 2)).unwrap();
    wal.release_lock_to(60);
    assert_eq!(wal::purge(&*fs, Path::new(DIR), 1).unwrap().len(), 2);
    wal.save(&state(2, 0, 61), &entries(2, 61..=61)).unwrap();
    wal.close().unwrap();
    assert_eq!(open(&fs, &snapshot(60, 2)).unwrap().1.entries, entries(2, 61..=61));
}

#[test]
fn entries_are_read_from_any_index() {
    let fs = mem();
    let mut wal = create(&fs);
    let entries: Vec<_> = (1..=5).map(|index| entry(1, index, b"x")).collect();
    wal.save(&state(1, 1, 2), &entries).unwrap();
    wal.save(&state(2, 1, 2), &[entry(2, 4, b"x")]).unwrap();
    wal.save_snapshot(&snapshot(3, 1)).unwrap();
    wal.cut().unwrap();
    wal.save(&state(2, 1, 4), &[entry(2, 5, b"x")]).unwrap();
    // A snapshot from a leader leaves a gap.
    wal.save_snapshot(&snapshot(20, 2)).unwrap();
    wal.save(&state(2, 1, 20), &[entry(2, 21, b"x")]).unwrap();
    wal.close().unwrap();
    let read = |index| wal::internal::read_from(&*fs, Path::new(DIR), index);
    let all = [(1, 1), (1, 2), (1, 3), (2, 4), (2, 5), (2, 21)];
    for (index, skipped) in [(0, 0), (1, 0), (3, 2), (4, 3), (5, 4), (6, 5), (21, 5), (22, 6)] {
        let Contents { metadata, hard_state, entries } = read(index).unwrap();
        assert_eq!((&metadata[..], hard_state), (&b"metadata"[..], state(2, 1, 20)));
        let found: Vec<_> = entries.iter().map(|entry| (entry.term(), entry.index())).collect();
        assert_eq!(found, all[skipped..], "from {index}");
    }
    fs.remove(&Path::new(DIR).join("0000000000000000-0000000000000000.wal")).unwrap();
    assert!(matches!(read(4), Err(Error::NoSegment { index: 4, .. })));
    assert_eq!(read(5).unwrap().entries.len(), 2);
}

#[test]
fn creating_a_log_never_replaces_another_one() {
    let fs = mem();
    fs.create_dir_all(Path::new("/wal.tmp")).unwrap();
    fs.open(Path::new("/wal.tmp/junk"), OpenMode::CreateNew).unwrap();
    fs.create_dir_all(Path::new(DIR)).unwrap();
    drop(create(&fs));
    assert_eq!(fs.read_dir(Path::new("/")).unwrap(), ["wal"]);
    let again = Wal::create(Arc::clone(&fs) as Arc<dyn Fs>, Path::new(DIR), b"m", small());
    assert!(matches!(again, Err(Error::Exists { .. })));
    assert_eq!(wal::repair(&*fs, Path::new(DIR)).unwrap(), Repair::Clean);
}

#[test]
fn a_failed_write_or_sync_is_final() {
    for nth in 1..=2 {
        let fs = mem();
        let mut wal = create(&fs);
        fs.fail_nth(nth);
        let first = wal.save(&state(1, 1, 0), &[entry(1, 1, b"x")]).unwrap_err();
        let operations = fs.operations();
        let later = [
            wal.save(&state(1, 1, 0), &[entry(1, 1, b"x")]).unwrap_err(),
            wal.save_snapshot(&snapshot(1, 1)).unwrap_err(),
            wal.sync().unwrap_err(),
            wal.cut().unwrap_err(),
        ];
        assert!(later.iter().all(|error| error.to_string() == first.to_string()));
        assert_eq!(fs.operations(), operations, "the disk is left alone");
    }
}

#[test]
fn only_received_snapshots_remove_later_entries() {
    let check = |term: u64, want: &[u64]| {
        let fs = mem();
        let mut wal = create(&fs);
        let entries: Vec<_> = (1..=5).map(|index| entry(1, index, b"x")).collect();
        wal.save(&state(1, 1, 2), &entries).unwrap();
        wal.save_snapshot(&snapshot(3, term)).unwrap();
        wal.save(&state(term, 0, 3), &[]).unwrap();
        wal.close().unwrap();
        let (_, contents) = open(&fs, &snapshot(3, term)).unwrap();
        let indexes: Vec<u64> = contents.entries.iter().map(Entry::index).collect();
        assert_eq!(indexes, want, "snapshot of term {term}");
    };
    check(1, &[4, 5]);
    check(2, &[]);
}

#[test]
fn an_entry_up_to_the_snapshot_removes_later_entries() {
    let fs = mem();
    let mut wal = create(&fs);
    let entries: Vec<_> = (1..=5).map(|index| entry(1, index, b"x")).collect();
    wal.save(&state(1, 1, 2), &entries).unwrap();
    wal.save(&state(2, 0, 3), &[entry(2, 3, b"y")]).unwrap();
    wal.save_snapshot(&snapshot(3, 2)).unwrap();
    wal.close().unwrap();
    let (_, contents) = open(&fs, &snapshot(3, 2)).unwrap();
    assert_eq!(contents.entries, []);
}

#[test]
fn a_log_cannot_be_read_from_before_a_received_snapshot() {
    let fs = mem();
    let mut wal = create(&fs);
    let entries: Vec<_> = (1..=5).map(|index| entry(1, index, b"x")).collect();
    wal.save(&state(1, 1, 2), &entries).unwrap();
    wal.save_snapshot(&snapshot(3, 2)).unwrap();
    // An uncommitted snapshot does not replace the log.
    let read = wal::internal::read_all(&*fs, Path::new(DIR), &Snapshot::default()).unwrap();
    assert_eq!(read.entries.len(), 5);
    wal.save(&state(2, 0, 3), &[]).unwrap();
    wal.save(&state(2, 0, 4), &[entry(2, 4, b"y")]).unwrap();
    wal.close().unwrap();
    let error = open(&fs, &Snapshot::default()).unwrap_err();
    assert!(matches!(error, Error::Superseded { start: 0, snapshot: 3 }), "{error}");
    let (_, contents) = open(&fs, &snapshot(3, 2)).unwrap();
    assert_eq!(contents.entries, [entry(2, 4, b"y")]);
}

#[test]
fn the_gap_before_a_received_snapshot_is_no_corruption() {
    let fs = mem();
    let mut wal = create(&fs);
    wal.save(&state(1, 1, 1), &[entry(1, 1, b"x")]).unwrap();
    wal.save_snapshot(&snapshot(100, 2)).unwrap();
    wal.save(&state(2, 0, 100), &[]).unwrap();
    wal.save(&state(2, 0, 100), &[entry(2, 101, b"y")]).unwrap();
    wal.close().unwrap();
    let error = wal::internal::read_all(&*fs, Path::new(DIR), &Snapshot::default()).unwrap_err();
    assert!(matches!(error, Error::Superseded { start: 0, snapshot: 100 }), "{error}");
}

#[test]
fn a_log_can_be_read_from_an_older_snapshot() {
    let fs = mem();
    let mut wal = create(&fs);
    // Each entry has its own term, so that none can be mistaken for another.
    let entries: Vec<_> = (1..=9).map(|index| entry(index, index, b"x")).collect();
    wal.save(&state(9, 1, 8), &entries).unwrap();
    wal.save_snapshot(&snapshot(3, 3)).unwrap();
    wal.save_snapshot(&snapshot(6, 6)).unwrap();
    wal.close().unwrap();
    let (_, contents) = open(&fs, &snapshot(3, 3)).unwrap();
    assert_eq!(contents.entries, entries[3..]);
}

#[test]
fn terms_and_votes_are_synced_but_commit_indexes_are_not() {
    let mut wal = create(&mem());
    for (next, must_sync) in [
        (state(2, 0, 0), true),
        // If this vote were lost, the member could vote for another candidate in the same term.
        (state(2, 3, 0), true),
        (state(2, 3, 1), false),
        (state(3, 3, 1), true),
    ] {
        assert_eq!(wal.stage(&next, &[]).unwrap(), must_sync, "{next:?}");
    }
}

#[test]
fn a_repeated_snapshot_record_keeps_later_entries() {
    let fs = mem();
    let mut wal = create(&fs);
    wal.save(&state(1, 1, 1), &[entry(1, 1, b"x")]).unwrap();
    wal.save_snapshot(&snapshot(3, 2)).unwrap();
    wal.save(&state(2, 0, 3), &[]).unwrap();
    wal.save(&state(2, 0, 4), &[entry(2, 4, b"y")]).unwrap();
    wal.save_snapshot(&snapshot(3, 2)).unwrap();
    wal.close().unwrap();
    let (_, contents) = open(&fs, &snapshot(3, 2)).unwrap();
    assert_eq!(contents.entries, [entry(2, 4, b"y")]);
}

#[test]
fn a_failed_preallocation_is_not_an_error() {
    let fs = mem();
    // Fails the allocation of the first segment.
    fs.fail_nth(4);
    let mut wal = create(&fs);
    let mut last = 0;
    let mut save = |wal: &mut Wal| {
        last += 1;
        wal.save(&state(1, 1, last), &[entry(1, last, b"x")]).unwrap();
        last
    };
    save(&mut wal);
    wal.close().unwrap();
    // Fails the allocation of the remaining segment when the log is opened again. It follows the write of the records, the
    // sync of the directory, and the truncation.
    fs.fail_nth(4);
    let (mut wal, _) = open(&fs, &Snapshot::default()).unwrap();
    while !wal.wants_segment() {
        save(&mut wal);
    }
    // The next segment cannot be created, or has no space.
    for nth in [1, 2] {
        fs.fail_nth(nth);
        wal.prepare_segment().unwrap();
        assert!(!wal.wants_segment(), "not at once again");
        while !wal.wants_segment() {
            save(&mut wal);
        }
    }
    while fs.read_dir(Path::new(DIR)).unwrap().len() < 3 {
        save(&mut wal);
    }
    let last = save(&mut wal);
    wal.close().unwrap();
    let (_, contents) = open(&fs, &Snapshot::default()).unwrap();
    assert_eq!(contents.entries.len() as u64, last);
}

#[test]
fn remains_after_the_end_are_copied() {
    let fs = mem();
    let mut wal = create(&fs);
    wal.save(&state(1, 1, 1), &[entry(1, 1, b"x")]).unwrap();
    let (path, end) = wal.position();
    drop(wal);
    let broken = Path::new(DIR).join("0000000000000000-0000000000000000.wal.broken");
    drop(open(&fs, &Snapshot::default()).unwrap());
    assert!(!fs.exists(&broken).unwrap(), "there is nothing to keep");
    fs.open(&path, OpenMode::Write).unwrap().write_at(b"lost", end + 520).unwrap();
    let whole = fs.read(&path).unwrap();
    drop(open(&fs, &Snapshot::default()).unwrap());
    assert_eq!(fs.read(&broken).unwrap(), whole);
    assert!(fs.read(&path).unwrap()[usize::try_from(end).unwrap()..].iter().all(|b| *b == 0));
}

#[test]
fn large_entries_that_are_applied_are_read_without_their_data() {
    const MIB: usize = 1 << 20;
    let fs = mem();
    let mut wal = create(&fs);
    let large: &'static [u8] = vec![b'v'; MIB].leak();
    let mut entries: Vec<Entry> = (1..=80).map(|index| entry(1, index, large)).collect();
    entries[1].data = Some(Bytes::from_static(b"small"));
    for entry in &entries {
        wal.save(&HardState::default(), std::slice::from_ref(entry)).unwrap();
    }
    wal.close().unwrap();
    let read = |applied| {
        let locked = Wal::lock(fs.clone(), Path::new(DIR), &Snapshot::default()).unwrap();
        locked.read(small(), applied).unwrap()
    };
    let (_, whole, data_missing_to) = read(0);
    assert!(whole.entries == entries && data_missing_to == 0);
    let (_, few, data_missing_to) = read(10);
    assert!(data_missing_to == 10 && few.entries[10..] == entries[10..]);
    let (mut wal, kept, data_missing_to) = read(80);
    let size: usize = kept.entries.iter().map(|entry| entry.data().len()).sum();
    assert!((60 * MIB..65 * MIB).contains(&size), "{size}");
    assert!((16..20).contains(&data_missing_to), "{data_missing_to}");
    let whole = usize::try_from(data_missing_to).unwrap()..;
    assert!(kept.entries[whole.clone()] == entries[whole]);
    assert_eq!(kept.entries[1], entries[1]);
    assert!(kept.entries.iter().map(Entry::index).eq(1..=80));
    // Writing an entry again removes the entries after it, even if it has lost its data.
    wal.save(&state(1, 1, 5), &entries[4..6]).unwrap();
    wal.close().unwrap();
    let (_, again, data_missing_to) = read(80);
    assert!(again.entries.len() == 6 && data_missing_to <= 6 && again.entries[5] == entries[5]);
}
