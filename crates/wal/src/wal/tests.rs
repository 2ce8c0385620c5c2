//! Tests of the size of segments, of damaged logs, and of the memory limit for entries that are read at a start.
//!
//! A sector has 512 bytes. `fs.fail_nth(n)` makes the `n`-th of the following file operations fail once; it counts
//! syncs and changes, but not reads. `Wal::cut` starts a new segment, whereas `Repair::Cut` reports a truncation.

use super::*;
use crate::read::read_all;
use crate::repair;
use crate::replay::{REPLAYED_BYTES_MAX, REPLAYED_SMALL_BYTES};
use crate::scan::{LOG_READ_BYTES, Scan, Source};
use testkit::Logs;
use tracing::Level;
use vfs::{MemFs, Operation};

const DIR: &str = "/wal";
const SMALL: Options = Options { segment_bytes: 4096, sync: true };
/// A segment that is written again in several parts.
const LARGE: Options = Options { segment_bytes: 1 << 20, sync: true };

fn create(fs: &Arc<MemFs>, options: Options) -> Wal {
    Wal::create(fs.clone(), Path::new(DIR), b"m", options).unwrap()
}

/// Opens the log for a member that has applied the entries up to `applied`. The third value is the index up to which
/// entries can lack their data.
fn open(fs: &Arc<MemFs>, applied: u64) -> (Wal, Contents, u64) {
    let locked = Wal::lock(fs.clone(), Path::new(DIR), &Snapshot::default()).unwrap();
    locked.read(SMALL, applied).unwrap()
}

/// Returns an entry of term 1 with `data_bytes` bytes of data.
fn entry_with(index: u64, data_bytes: usize) -> Entry {
    let data = Some(Bytes::from(vec![b'v'; data_bytes]));
    Entry { r#type: Some(0), term: Some(1), index: Some(index), data }
}

/// Returns an entry whose record takes `bytes` in the file, with length field and padding. `bytes` is a multiple of 8.
fn entry_of_size(index: u64, bytes: u64) -> Entry {
    let mut fits =
        (0..usize::try_from(bytes).unwrap()).map(|data| entry_with(index, data)).filter(|entry| {
            let mut encoder = Encoder::new(0);
            encoder.push_entry(entry);
            encoder.buffer.len() as u64 == bytes
        });
    // Because of padding, several lengths of data result in a record of this size. The record's CRC is a varint whose
    // length depends on earlier records. So take a length from the middle, which tolerates small differences.
    fits.nth(2).unwrap()
}

/// Appends an entry whose record ends at `offset` of the current segment.
fn fill_to(wal: &mut Wal, offset: u64) {
    let entry = entry_of_size(wal.last_index() + 1, offset - wal.position().1);
    wal.save(&HardState::default(), &[entry]).unwrap();
}

fn names(fs: &MemFs) -> Vec<String> {
    fs.read_dir(Path::new(DIR)).unwrap()
}

#[test]
fn a_save_that_fills_the_segment_starts_the_next_one() {
    let _limit = LOG_SEGMENT_BYTES.set(1024);
    for (offset, segments) in [(1016, 1), (1024, 2), (1032, 2)] {
        let fs = Arc::new(MemFs::new());
        let mut wal = create(&fs, Options::default());
        let first = wal.position().0;
        assert_eq!(fs.read(&first).unwrap().len(), 1024);
        fill_to(&mut wal, offset);
        assert_eq!(names(&fs).len(), segments, "{offset}");
        assert_eq!(wal.position().0 == first, segments == 1, "{offset}");
    }
}

#[test]
fn a_failed_preparation_of_a_segment_is_repeated_later() {
    let _limit = SEGMENT_RETRY_PARTS.set(4);
    // The preparation fails at offset 832. It is repeated after the segment size divided by `SEGMENT_RETRY_PARTS`, so
    // beyond 832 + 1600 / 4 = 1232. The log is filled to `offset + 24`, which is 1232 and 1240.
    for (offset, wants) in [(1208, false), (1216, true)] {
        let fs = Arc::new(MemFs::new());
        let mut wal = create(&fs, Options { segment_bytes: 1600, sync: true });
        fill_to(&mut wal, 800);
        assert!(!wal.wants_segment(), "a segment that is exactly half full needs no successor yet");
        fill_to(&mut wal, 832);
        assert!(wal.wants_segment());
        fs.fail_nth(1);
        wal.prepare_segment().unwrap();
        fill_to(&mut wal, offset + 24);
        assert_eq!(wal.wants_segment(), wants, "{offset}");
    }
}

#[test]
fn a_full_segment_is_synced_if_the_next_one_cannot_be_created() {
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, SMALL);
    // The entry is written, and creating the next file fails.
    fs.fail_nth(2);
    fill_to(&mut wal, SMALL.segment_bytes);
    assert_eq!((names(&fs).len(), wal.position().1), (1, SMALL.segment_bytes));
    for seed in 0..20 {
        let (_, contents, _) = open(&Arc::new(fs.crash(seed)), 0);
        assert_eq!(contents.entries.len(), 1, "seed {seed}");
    }
}

/// Opening the log erases any data after the last valid record. If that data is within `LOG_REMAINS_BYTES` of the end
/// of the log, a warning is logged first, and a copy of the segment is kept as a `.broken` file.
#[test]
fn a_segment_is_copied_before_trailing_data_near_the_end_of_the_log_is_erased() {
    let _limit = LOG_REMAINS_BYTES.set(600);
    for (distance, is_kept) in [(599, true), (600, false)] {
        let fs = Arc::new(MemFs::new());
        let mut wal = create(&fs, SMALL);
        // The log ends at 1024. The test adds one byte `distance` bytes further on. This simulates a write whose first
        // sector was lost, but whose second sector reached the disk.
        fill_to(&mut wal, 1024);
        let path = wal.position().0;
        drop(wal);
        fs.open(&path, OpenMode::Write).unwrap().write_at(b"x", 1024 + distance).unwrap();
        let before = fs.read(&path).unwrap();
        let logs = Logs::record("quorate_wal");
        drop(open(&fs, 0));
        let line =
            format!("found data after the end of the log path={} offset=1024", path.display());
        assert_eq!(logs.take(Level::WARN), is_kept.then_some(line).as_slice(), "{distance}");
        let kept: Vec<_> =
            names(&fs).into_iter().filter(|name| name.ends_with(".broken")).collect();
        assert_eq!(kept.len(), usize::from(is_kept), "{distance}");
        for name in kept {
            assert_eq!(fs.read(&Path::new(DIR).join(name)).unwrap(), before);
        }
        assert!(fs.read(&path).unwrap()[1024..].iter().all(|byte| *byte == 0));
    }
}

#[test]
fn each_start_that_truncates_a_segment_keeps_its_own_copy() {
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, SMALL);
    let path = wal.position().0;
    let mut copies = Vec::new();
    // The first two rounds shorten the file, which needs `repair`. The third round overwrites a sector with zeros,
    // which is handled when the log is opened.
    for needs_repair in [true, true, false] {
        let end = (wal.position().1 + 40).next_multiple_of(512);
        fill_to(&mut wal, end);
        fill_to(&mut wal, end + 600);
        drop(wal);
        let file = fs.open(&path, OpenMode::Write).unwrap();
        if needs_repair {
            // The file ends within the last record.
            file.set_len(end + 592).unwrap();
            copies.push(fs.read(&path).unwrap());
            assert_eq!(
                repair(&*fs, Path::new(DIR)).unwrap(),
                crate::Repair::Cut { path: path.clone(), len: end }
            );
        } else {
            // The first sector of the last record is missing.
            file.write_at(&[0; 512], end).unwrap();
            copies.push(fs.read(&path).unwrap());
        }
        wal = open(&fs, 0).0;
        assert_eq!(wal.position().1, end);
    }
    let kept = ["broken", "broken-2", "broken-3"].map(|suffix| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{suffix}"));
        fs.read(Path::new(&name)).unwrap()
    });
    assert!(kept[..] == copies[..]);
}

#[test]
fn a_repair_continues_after_a_failed_copy_only_if_the_disk_is_full() {
    let image = MemFs::new();
    let mut wal = create(&Arc::new(image.clone()), SMALL);
    fill_to(&mut wal, 512);
    fill_to(&mut wal, 1024);
    let path = wal.position().0;
    drop(wal);
    image.open(&path, OpenMode::Write).unwrap().set_len(1000).unwrap();
    let repair_with = |nth: u64, kind| {
        let fs = image.duplicate();
        fs.fail_nth_with(nth, kind);
        (repair(&fs, Path::new(DIR)), fs)
    };
    // The copy takes five operations: it is created, written, extended and synced, and its directory is synced. Each
    // fails once with a full disk, which the repair tolerates, and once with another error, which stops the repair.
    for nth in 1..=5 {
        let (repaired, fs) = repair_with(nth, std::io::ErrorKind::StorageFull);
        assert_eq!(repaired.unwrap(), crate::Repair::Cut { path: path.clone(), len: 512 }, "{nth}");
        assert_eq!(fs.read(&path).unwrap().len(), 512, "{nth}");
        let (failed, fs) = repair_with(nth, std::io::ErrorKind::Other);
        assert!(matches!(failed, Err(Error::Disk(_))), "{nth}");
        assert_eq!(fs.read(&path).unwrap().len(), 1000, "{nth}: nothing is cut without a copy");
    }
}

#[test]
fn a_repair_changes_only_torn_logs() {
    let fs = Arc::new(MemFs::new());
    let repair_error = || repair(&*fs, Path::new(DIR)).unwrap_err();
    assert!(matches!(repair_error(), Error::NoSegment { .. }));
    let mut wal = create(&fs, SMALL);
    assert!(matches!(repair_error(), Error::Locked { .. }));
    fill_to(&mut wal, 512);
    fill_to(&mut wal, 1024);
    let path = wal.position().0;
    drop(wal);
    fs.open(&path, OpenMode::Write).unwrap().write_at(b"x", 400).unwrap();
    let damaged = fs.read(&path).unwrap();
    assert!(matches!(repair_error(), Error::Corrupt { .. }));
    assert!(fs.read(&path).unwrap() == damaged && names(&fs).len() == 1);
}

#[test]
fn a_failed_lock_call_is_reported_as_a_disk_error() {
    let (fs, dir) = (Arc::new(MemFs::new()), Path::new(DIR));
    drop(create(&fs, SMALL));
    fs.fail_locks();
    for error in [
        Wal::lock(fs.clone(), dir, &Snapshot::default()).unwrap_err(),
        repair(&*fs, dir).unwrap_err(),
        crate::purge(&*fs, dir, 0).unwrap_err(),
    ] {
        let is_lock = matches!(&error, Error::Disk(error) if error.operation == Operation::Lock);
        assert!(is_lock, "{error}");
    }
}

#[test]
fn a_prepared_segment_that_cannot_be_removed_is_used_again() {
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, SMALL);
    wal.prepare_segment().unwrap();
    // `close` first syncs the log. Its second operation, the removal of the prepared file, fails.
    fs.fail_nth(2);
    wal.close().unwrap();
    assert_eq!(names(&fs).len(), 2);
    let mut wal = open(&fs, 0).0;
    assert_eq!(wal.metadata()[..], *b"m");
    wal.cut().unwrap();
    wal.cut().unwrap();
    wal.close().unwrap();
    let names = names(&fs);
    assert!(names.len() == 3 && names.iter().all(|name| name.ends_with(".wal")), "{names:?}");
}

#[test]
fn a_log_that_is_truncated_while_it_is_read_is_torn() {
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, SMALL);
    fill_to(&mut wal, 512);
    fill_to(&mut wal, 1536);
    let path = wal.position().0;
    drop(wal);
    let file = fs.open(&path, OpenMode::Write).unwrap();
    let mut scan = Scan::new(vec![Source { path, seq: 0, file: &*file }]).unwrap();
    file.set_len(1024).unwrap();
    let error = loop {
        match scan.next_record() {
            Ok(record) => assert!(record.is_some(), "the last record is incomplete"),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, Error::Torn { offset: 512, .. }), "{error}");
}

/// Appends `record` in etcd's framing: a length field of 8 bytes, the record, and padding to a multiple of 8 bytes. If
/// there is padding, the highest byte of the length field is `0x80` plus the length of the padding.
fn push_record(encoder: &mut Encoder, record: &[u8]) {
    let padding = record.len().next_multiple_of(8) - record.len();
    let top = if padding == 0 { 0 } else { 0x80 | padding as u64 };
    encoder.buffer.extend((record.len() as u64 | top << 56).to_le_bytes());
    encoder.buffer.extend(record);
    encoder.buffer.resize(encoder.buffer.len() + padding, 0);
}

#[test]
fn records_that_contradict_each_other_are_reported() {
    let entry = |term, index| Entry { term: Some(term), ..entry_with(index, 9) };
    let state = |term| HardState { term: Some(term), vote: Some(1), commit: Some(2) };
    // The log has the entries 1 to 3 with the terms 1, 3 and 3. Its hard state has term 3 and commit index 2.
    let check = |push: &dyn Fn(&mut Encoder), expected: &str| {
        let fs = Arc::new(MemFs::new());
        let mut wal = create(&fs, SMALL);
        wal.save(&state(3), &[entry(1, 1), entry(3, 2), entry(3, 3)]).unwrap();
        // `Wal::save` would reject these records.
        push(&mut wal.encoder);
        wal.sync().unwrap();
        let error = read_all(&*fs, Path::new(DIR), &Snapshot::default()).unwrap_err().to_string();
        assert!(error.ends_with(expected), "{error}");
    };
    check(
        &|encoder| encoder.push_entry(&entry(4, 2)),
        "expected the committed entry, found a different entry at the same index",
    );
    check(
        &|encoder| encoder.push_entry(&Entry { data: None, ..entry(3, 3) }),
        "expected the entry already written in this term, found a different entry at the same index",
    );
    check(
        &|encoder| encoder.push_entry(&entry(2, 3)),
        "expected entry of term 3 or later, found term 2",
    );
    check(
        &|encoder| encoder.push_entry(&entry(3, 5)),
        "expected entry 4 or earlier, found entry 5",
    );
    check(&|encoder| encoder.push_state(&state(2)), "expected term 3 or later, found term 2");
    let push_empty_snapshot = |encoder: &mut Encoder| {
        // A record in protobuf: type 5 (snapshot), and the tag of the CRC. It has no data field.
        let mut record = vec![0x08, 5, 0x10];
        go::push_varint(&mut record, u64::from(encoder.crc));
        push_record(encoder, &record);
    };
    check(&push_empty_snapshot, "expected a snapshot, found no data");
}

#[test]
fn a_crc_record_with_data_is_reported() {
    let (fs, dir) = (MemFs::new(), Path::new(DIR));
    fs.create_dir_all(dir).unwrap();
    let mut encoder = Encoder::new(0);
    // A record in protobuf: type 4 (CRC), the CRC 0, and the data "x".
    push_record(&mut encoder, &[0x08, 4, 0x10, 0, 0x1a, 1, b'x']);
    let file = fs.open(&Name { seq: 0, index: 0 }.path(dir), OpenMode::CreateNew).unwrap();
    file.write_at(&encoder.buffer, 0).unwrap();
    let error = read_all(&fs, dir, &Snapshot::default()).unwrap_err().to_string();
    assert!(error.ends_with("expected a crc record without data, found data"), "{error}");
}

#[test]
fn replay_drops_the_data_of_applied_entries_above_the_memory_limit() {
    let _limits = (REPLAYED_BYTES_MAX.set(100), REPLAYED_SMALL_BYTES.set(5));
    // Each row has the data sizes of the entries 1 to 5, the applied index, the index up to which data can be missing,
    // and the data sizes after the start. Entries of up to 5 bytes, and entries that are not applied, keep their data.
    //
    // The index advances until the entries after it have at most 100 bytes. In the first row, the entries 2 to 5 have
    // exactly 100 bytes. In the second row they have 101, so the index includes entry 2, which keeps its 5 bytes.
    for (sizes, applied, data_missing_to, kept) in [
        ([30, 5, 6, 40, 49], 5, 1, [0, 5, 6, 40, 49]),
        ([30, 5, 6, 40, 50], 5, 2, [0, 5, 6, 40, 50]),
        ([30, 5, 6, 40, 95], 5, 4, [0, 5, 0, 0, 95]),
        ([30, 5, 6, 40, 95], 3, 3, [0, 5, 0, 40, 95]),
        ([30, 5, 6, 40, 95], 0, 0, [30, 5, 6, 40, 95]),
        ([9, 9, 9, 9, 101], 5, 5, [0, 0, 0, 0, 0]),
    ] {
        let fs = Arc::new(MemFs::new());
        let mut wal = create(&fs, SMALL);
        let entries: Vec<_> =
            (1..).zip(sizes).map(|(index, data)| entry_with(index, data)).collect();
        wal.save(&HardState::default(), &entries).unwrap();
        drop(wal);
        let (_, contents, found) = open(&fs, applied);
        let data: Vec<usize> = contents.entries.iter().map(|entry| entry.data().len()).collect();
        assert_eq!((found, &data[..]), (data_missing_to, &kept[..]), "{sizes:?} {applied}");
        assert!(contents.entries.iter().map(Entry::index).eq(1..=5));
    }
}

#[test]
fn replay_spills_only_committed_entries_and_one_term_at_a_time() {
    let _limit = REPLAYED_BYTES_MAX.set(1);
    let fs = Arc::new(MemFs::new());
    let terms = (1..).zip([1, 1, 2, 3, 3, 3]);
    let entries = Vec::from_iter(
        terms.map(|(index, term)| Entry { term: Some(term), ..entry_with(index, 100) }),
    );
    let mut wal = create(&fs, SMALL);
    wal.save(&HardState { term: Some(3), vote: None, commit: Some(5) }, &entries[..5]).unwrap();
    wal.save(&HardState::default(), &entries[5..]).unwrap();
    drop(wal);

    let mut spilled = Vec::new();
    let mut spill = |entries: &[Entry]| {
        spilled.push(entries.to_vec());
        true
    };
    let locked = Wal::lock(fs, Path::new(DIR), &Snapshot::default()).unwrap();
    locked.read_and_spill(SMALL, 0, &mut spill).unwrap();
    assert_eq!(spilled, [&entries[..2], &entries[2..3], &entries[3..5]]);
}

#[test]
fn a_log_is_read_in_parts_unless_a_record_is_larger() {
    let _limit = LOG_READ_BYTES.set(64);
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, SMALL);
    assert_eq!(wal.position().1, 64);
    fill_to(&mut wal, 128);
    fill_to(&mut wal, 328);
    drop(wal);
    fs.record();
    read_all(&*fs, Path::new(DIR), &Snapshot::default()).unwrap();
    let reads = fs.recorded().into_iter().filter(|access| access.operation == Operation::Read);
    let reads: Vec<_> = reads.map(|access| (access.offset, access.bytes)).collect();
    // Pairs of offset and length. The record at 128 has 192 bytes after its length field, which are read at once. The
    // last two reads examine the zeros after the end of the log.
    assert_eq!(reads, [(0, 64), (64, 64), (128, 64), (136, 192), (328, 64), (328, 184)]);
}

/// Writes a last record from the offset `record_at` to 2600. Simulates the loss of each of its sectors in turn, by
/// overwriting that part with zeros, and checks that the log then ends before the record.
fn check_lost_sectors(record_at: u64) {
    let image = MemFs::new();
    let mut wal = create(&Arc::new(image.clone()), SMALL);
    fill_to(&mut wal, record_at);
    fill_to(&mut wal, 2600);
    let path = wal.position().0;
    drop(wal);
    // The parts of the record in each sector.
    let parts = [(record_at, 1024), (1024, 1536), (1536, 2048), (2048, 2560), (2560, 2600)];
    for (start, end) in parts {
        let fs = Arc::new(image.duplicate());
        let zeros = vec![0; usize::try_from(end - start).unwrap()];
        fs.open(&path, OpenMode::Write).unwrap().write_at(&zeros, start).unwrap();
        let dir = Path::new(DIR);
        // The read-only functions treat the damaged record as the end of the log.
        assert_eq!(read_all(&*fs, dir, &Snapshot::default()).unwrap().entries.len(), 1);
        assert_eq!(crate::read::read_from(&*fs, dir, 1).unwrap().entries.len(), 1);
        crate::read::verify(&*fs, dir, &Snapshot::default()).unwrap();
        // If the first part is lost, the length field is zero, which looks like the regular end of the log. If a later
        // part is lost, the record is torn, and opening the log requires a repair.
        if start > record_at {
            let locked = Wal::lock(fs.clone(), dir, &Snapshot::default()).unwrap();
            let error = locked.read(SMALL, 0).unwrap_err();
            let is_torn = matches!(error, Error::Torn { offset, .. } if offset == record_at);
            assert!(is_torn, "{start}: {error}");
            repair(&*fs, dir).unwrap();
        }
        assert_eq!(open(&fs, 0).0.position(), (path.clone(), record_at), "{start}");
    }
}

#[test]
fn the_log_ends_before_a_last_record_with_a_lost_sector() {
    check_lost_sectors(600);
    // The first sector contains only the length field, and the second one starts with the header.
    check_lost_sectors(1016);
}

#[test]
fn terms_and_votes_of_64_bits_survive_a_restart() {
    let fs = Arc::new(MemFs::new());
    for vote in [1 << 63, u64::MAX] {
        let state = HardState { term: Some(vote), vote: Some(vote), commit: Some(0) };
        let mut wal = if vote == u64::MAX { open(&fs, 0).0 } else { create(&fs, SMALL) };
        wal.save(&state, &[]).unwrap();
        drop(wal);
        assert_eq!(open(&fs, 0).1.hard_state, state);
    }
}

#[test]
fn entries_of_an_earlier_term_are_rejected_after_snapshots_and_restarts() {
    let entry = |term, index| Entry { term: Some(term), ..entry_with(index, 1) };
    let snapshot = |index, term| {
        let conf_state = Some(raftpb::ConfState::default());
        Snapshot { index: Some(index), term: Some(term), conf_state }
    };
    let assert_rejected = |wal: &mut Wal, entry| {
        let error = wal.save(&HardState::default(), &[entry]).unwrap_err().to_string();
        assert!(error.ends_with("entry of an earlier term than the last one"), "{error}");
    };
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, SMALL);
    wal.save(&HardState::default(), &[entry(1, 1), entry(2, 2), entry(3, 3)]).unwrap();
    // A snapshot of earlier entries does not change the end of the log.
    wal.save_snapshot(&snapshot(2, 2)).unwrap();
    assert_eq!(wal.last_index(), 3);
    assert_rejected(&mut wal, entry(2, 4));
    drop(wal);
    let mut wal = open(&fs, 0).0;
    assert_rejected(&mut wal, entry(2, 4));
    wal.save(&HardState::default(), &[entry(3, 4)]).unwrap();
    // A snapshot from a leader is beyond the last entry, and becomes the end of the log.
    wal.save_snapshot(&snapshot(9, 5)).unwrap();
    assert_eq!(wal.last_index(), 9);
    assert_rejected(&mut wal, entry(4, 10));
    wal.save(&HardState::default(), &[entry(5, 10)]).unwrap();
}

/// If the next segment cannot be created, the current one grows beyond its size until the next attempt. Here, that is
/// after half a segment, at 4096 + 2048 = 6144 bytes.
#[test]
fn a_segment_exceeds_its_size_only_until_the_next_one_can_be_created() {
    let _limit = SEGMENT_RETRY_PARTS.set(2);
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, SMALL);
    // The entry is written, and creating the next file fails.
    fs.fail_nth(2);
    fill_to(&mut wal, 4096);
    fill_to(&mut wal, 6136);
    assert_eq!(names(&fs).len(), 1);
    fill_to(&mut wal, 6200);
    assert_eq!(names(&fs).len(), 2);
    fill_to(&mut wal, 4096);
    assert_eq!(names(&fs).len(), 3, "the next segment has the usual size");
}

#[test]
fn syncs_can_be_disabled() {
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, Options { sync: false, ..SMALL });
    fs.record();
    fill_to(&mut wal, 1024);
    wal.cut().unwrap();
    wal.close().unwrap();
    assert!(fs.recorded().iter().all(|access| access.operation != Operation::Sync));
}

/// Returns a log whose second entry has had a failed sync, and the text of its end before that entry.
fn after_a_failed_sync() -> (Arc<MemFs>, String) {
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, LARGE);
    wal.save(&HardState::default(), &[entry_with(1, 600_000)]).unwrap();
    let end = wal.written_end().to_string();
    fs.fail_nth_sync(1);
    wal.save(&HardState::default(), &[entry_with(2, 2000)]).unwrap_err();
    (fs, end)
}

fn open_closed_at(fs: &Arc<MemFs>, end: String) -> Result<Wal> {
    let locked = Wal::lock(fs.clone(), Path::new(DIR), &Snapshot::default())?;
    Ok(locked.closed_at(end).read(LARGE, 0)?.0)
}

#[test]
fn entries_after_a_failed_sync_and_a_restart_survive_a_power_failure() {
    for was_closed_earlier in [false, true] {
        let (fs, end) = after_a_failed_sync();
        let end = if was_closed_earlier { end } else { String::new() };
        let mut wal = open_closed_at(&fs, end).unwrap();
        wal.save(&HardState::default(), &[entry_with(3, 10)]).unwrap();
        for seed in 0..10 {
            let contents = read_all(&fs.crash(seed), Path::new(DIR), &Snapshot::default());
            assert_eq!(contents.unwrap().entries.len(), 3, "seed {seed}");
        }
    }
}

#[test]
fn a_segment_whose_name_was_not_synced_survives_a_restart_and_a_power_failure() {
    for nth in 1..10 {
        let fs = Arc::new(MemFs::new());
        let mut wal = create(&fs, SMALL);
        fs.fail_nth(nth);
        drop(wal.cut());
        drop(wal);
        fs.fail_nth_sync(0);
        open(&fs, 0).0.save(&HardState::default(), &[entry_with(1, 10)]).unwrap();
        for seed in 0..10 {
            let contents = read_all(&fs.crash(seed), Path::new(DIR), &Snapshot::default());
            assert_eq!(contents.unwrap().entries.len(), 1, "operation {nth}, seed {seed}");
        }
    }
}

#[test]
fn a_closed_log_is_not_written_again() {
    let fs = Arc::new(MemFs::new());
    let mut wal = create(&fs, LARGE);
    fill_to(&mut wal, 512);
    let end = wal.written_end().to_string();
    wal.close().unwrap();
    fs.record();
    open_closed_at(&fs, end).unwrap();
    assert!(fs.recorded().iter().all(|access| access.operation != Operation::Write));
}

/// Zeros take the place of evicted pages: at the start of the last record, and within it.
#[test]
fn records_that_change_before_they_are_written_again_are_a_disk_error() {
    for zeros in [512..1536, 1024..1536] {
        let fs = Arc::new(MemFs::new());
        let mut wal = create(&fs, SMALL);
        fill_to(&mut wal, 512);
        fill_to(&mut wal, 1536);
        fs.damage(&wal.position().0, zeros.start as u64, &vec![0; zeros.len()]);
        let error = rewrite::rewrite(&wal.dir, wal.tail(), 1536, wal.encoder.crc).unwrap_err();
        assert!(error.to_string().contains("a second read has another result"), "{error}");
        fs.fail_next_reads(1);
        let error = rewrite::rewrite(&wal.dir, wal.tail(), 1536, wal.encoder.crc).unwrap_err();
        assert!(!error.is_unreadable(), "{error}");
    }
}
