//! Tests of rewrites, which copy the live records of segments to a new file: when a rewrite starts, how it handles
//! errors, and what it writes.
//!
//! `store.put(n)` commits a record of `n` bytes with the next revision, starting at 1. `store.mark_unused(r)` marks the
//! record of revision `r` as unused. The last segment is never rewritten, so most tests end their puts with a record
//! that starts a new segment.

use super::*;
use crate::frame::FrameKind;
use crate::options::REWRITE_PERCENT;
use crate::record::Kind;
use crate::shared::RecordSource;
use crate::testing::{FIRST_FRAME, TestStore, UnusedRevisions};
use crate::{Bucket, KeyValue, Location, RevisionKey};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const OPTIONS: Options =
    Options { segment_bytes: 1000, commit_part_bytes: 1 << 20, rewrite_percent: 50 };

/// Runs one step of the compactor. `bytes` limits the work of the step.
fn step(store: &mut TestStore, bytes: u64) -> Step {
    store.opened.compactor.step(&UnusedRevisions(&store.unused), bytes).unwrap()
}

/// Returns true if the compactor starts to rewrite a full segment of which `waste_percent` percent is unused.
/// `thorough` selects the mode of a defragmentation, which has a lower threshold (`THOROUGH_REWRITE_PERCENT`).
fn is_rewritten(options: Options, thorough: bool, waste_percent: u64) -> bool {
    let mut store = TestStore::new(options);
    // A single large record uses almost all of its segment.
    let first = store.put(200_000);
    store.put(100);
    store.flush();
    let usage = store.opened.reader.usage();
    let file_bytes = store.opened.compactor.shared.snapshot().files().next().unwrap().frames_end();
    assert!(usage.files == 2 && usage.live_bytes * 1000 > file_bytes * 999, "{usage:?}");
    // `mark_unused` uses the size in the location, so a changed location simulates any amount of
    // unused space.
    let live_bytes = file_bytes - (file_bytes * waste_percent).div_ceil(100);
    let unused = Location { len: u32::try_from(usage.live_bytes - live_bytes).unwrap(), ..first };
    store.opened.reader.mark_unused([unused]);
    store.opened.compactor.set_thorough(thorough);
    step(&mut store, 1) != Step::Idle
}

#[test]
fn a_segment_is_rewritten_if_enough_of_it_is_unused() {
    let _limits = (REWRITE_PERCENT.set(40), THOROUGH_REWRITE_PERCENT.set(7));
    let options = Options { segment_bytes: 1000, ..Options::default() };
    let cases = [(false, 40), (false, 39), (true, 7), (true, 6)];
    let rewritten = cases.map(|(thorough, percent)| is_rewritten(options, thorough, percent));
    assert_eq!(rewritten, [true, false, true, false]);
    // In thorough mode, a lower percentage in the options still applies.
    assert!(is_rewritten(Options { rewrite_percent: 3, ..options }, true, 3));
}

/// A program can restart its embedded member while it still has a reader of the old store, for example inside an
/// `mvcc::View` or a watch.
#[test]
fn a_reader_of_a_closed_store_does_not_free_files_that_the_next_store_reads() {
    let mut store = TestStore::new(OPTIONS);
    let locations = vec![store.put(900), store.put(100)];
    store.flush();
    let (fs, old_reader) = (Arc::clone(&store.fs), store.opened.reader.clone());
    drop(store);
    let mut store = TestStore { locations, ..TestStore::reopen(fs, OPTIONS) };
    store.put(1000);
    store.put(100);
    store.flush();
    let pin = store.opened.reader.pin();
    store.mark_unused(1);
    assert!(matches!(step(&mut store, u64::MAX), Step::Done { .. }));
    // The rewrite has removed the first file. The old reader also has it open, and the pin still needs it.
    drop(old_reader);
    let mut records = 0;
    let count = |_: &[u8], _: &[u8]| {
        records += 1;
        Ok::<_, Error>(())
    };
    pin.for_each(count).unwrap();
    assert_eq!(records, 4);
}

#[test]
fn rewritten_and_discarded_files_are_freed_after_their_last_reader() {
    for by_rewrite in [true, false] {
        let mut store = TestStore::new(OPTIONS);
        store.put(900);
        store.put(100);
        store.flush();
        let path = Name::new(0).path(Path::new("/store"));
        let file = store.fs.open(&path, OpenMode::Read).unwrap();
        let pin = store.opened.reader.pin();
        if by_rewrite {
            store.mark_unused(1);
            assert!(matches!(step(&mut store, u64::MAX), Step::Done { .. }));
        } else {
            store.opened.compactor.discard_files();
            store.fs.remove(&path).unwrap();
        }
        drop(store);
        assert!(file.len().unwrap() > 900);
        drop(pin);
        assert_eq!(file.len().unwrap(), 0, "rewritten: {by_rewrite}");
    }
}

#[test]
fn the_compactor_backs_off_after_a_failed_rewrite() {
    // The number of steps for which the compactor pauses after a failure.
    let _limit = COMPACTION_REST_STEPS.set(3);
    let mut store = TestStore::new(OPTIONS);
    store.put(900);
    store.put(100);
    store.flush();
    store.mark_unused(1);
    // The first step cannot write the new file, and the next three steps are skipped.
    store.fs.fail_nth(1);
    let steps = [0; 5].map(|_| step(&mut store, 1) == Step::Waiting);
    assert_eq!(steps, [true, true, true, true, false]);
}

#[test]
fn damage_in_an_old_file_is_reported() {
    // The start of the first commit is overwritten with the magic number of a footer, or with arbitrary bytes.
    for (bytes, found) in [(b"QFTR", "a footer"), (b"lost", "an invalid frame header")] {
        let mut store = TestStore::new(OPTIONS);
        store.put(900);
        store.put(100);
        store.flush();
        store.mark_unused(1);
        let path = Name::new(0).path(Path::new("/store"));
        let file = store.fs.open(&path, OpenMode::Write).unwrap();
        file.write_at(bytes, FIRST_FRAME as u64).unwrap();
        let compactor = &mut store.opened.compactor;
        let mut step = || compactor.step(&UnusedRevisions(&store.unused), 10_000).unwrap_err();
        let pin = store.opened.reader.pin();
        let pin_error = pin.for_each(|_, _| Ok::<_, Error>(())).unwrap_err();
        // The compactor returns the same error in every later step.
        for error in [step(), step(), pin_error] {
            let expected = format!(
                "corrupt segment {} at {FIRST_FRAME}: expected a frame, found {found}",
                path.display()
            );
            assert_eq!(error.to_string(), expected);
        }
    }
}

/// Only a bug can write such a record. A rewrite must not drop it.
#[test]
fn a_record_whose_key_is_not_a_revision_is_reported() {
    let mut store = TestStore::new(OPTIONS);
    store.put(900);
    store.put(100);
    store.flush();
    // The record only counts as unused, because a file without live records is not read.
    store.opened.reader.mark_unused([store.locations[0]]);
    let mut frame = FrameBuilder::new();
    // This record replaces the first one and has the same size: a header of 12 bytes, the key and the value.
    let (_, record_bytes) = frame.push(Kind::Revision, b"key", &[0; 885]);
    assert_eq!(record_bytes, 900);
    let start = u32::try_from(FIRST_FRAME).unwrap();
    let frame = frame.finish(FrameKind::Commit, 0, start, 0, RaftPosition::default());
    let file = store.fs.open(&Name::new(0).path(Path::new("/store")), OpenMode::Write).unwrap();
    file.write_at(&frame, FIRST_FRAME as u64).unwrap();
    let result = store.opened.compactor.step(&UnusedRevisions(&store.unused), 10_000);
    let error = result.unwrap_err().to_string();
    let expected = "expected a frame, found a record with an invalid revision key";
    assert!(error.ends_with(expected), "{error}");
}

#[test]
fn a_thorough_rewrite_is_finished_after_the_mode_has_changed() {
    let _limit = THOROUGH_REWRITE_PERCENT.set(5);
    let mut store = TestStore::new(OPTIONS);
    for bytes in [100, 400, 400, 100] {
        store.put(bytes);
    }
    store.flush();
    store.mark_unused(1);
    assert_eq!(step(&mut store, 1), Step::Idle);
    store.opened.compactor.set_thorough(true);
    assert_eq!(step(&mut store, 1), Step::Working);
    store.opened.compactor.set_thorough(false);
    assert!((0..10).any(|_| matches!(step(&mut store, 1), Step::Done { .. })));
}

/// A rewrite keeps an unused deletion while an older file can contain the deleted value. A sweep removes these
/// deletions by rewriting the files from the oldest on. It is due if they use `SWEEP_PERCENT` of the store.
#[test]
fn kept_tombstones_are_swept_when_they_reach_the_sweep_percentage() {
    let _limit = SWEEP_PERCENT.set(10);
    for (kept_bytes, is_due) in [(99, false), (100, true)] {
        let mut store = TestStore::new(OPTIONS);
        store.put(900);
        store.put(100);
        store.flush();
        let state = store.opened.compactor.shared.snapshot();
        let files: Vec<_> = state.files().collect();
        // The store has 1000 bytes.
        files[0].set_frames_end(600);
        files[1].set_frames_end(400);
        // Simulates a rewrite of the second file at the compact revision 5, which kept `kept_bytes` of deletions.
        files[1].set_cleaned(5, kept_bytes);
        let compactor = &mut store.opened.compactor;
        // `next_of_sweep` starts a sweep for the given compact revision if one is due, and returns the index of the
        // next file to rewrite. If the running sweep has no more files, the call ends it and returns `None`.
        assert_eq!(compactor.next_of_sweep(&files, 6), is_due.then_some(1), "{kept_bytes}");
        if is_due {
            // Simulates the rewrite by the sweep for revision 6. The next call only ends this sweep.
            files[1].set_cleaned(6, kept_bytes);
            assert_eq!(compactor.next_of_sweep(&files, 7), None, "the sweep ends");
            assert_eq!(
                compactor.next_of_sweep(&files, 6),
                None,
                "the sweep is not repeated for the same revision"
            );
            // No sweep is running now, so a later compact revision starts a new one.
            assert_eq!(compactor.next_of_sweep(&files, 7), Some(1));
        }
    }
}

#[test]
fn copied_records_are_written_in_frames_of_limited_size() {
    // The frame's header of 24 bytes, and two records of 100 bytes.
    let _limit = COPIED_FRAME_BYTES.set(224);
    let mut store = TestStore::new(Options { segment_bytes: 1200, rewrite_percent: 1, ..OPTIONS });
    for bytes in [100, 100, 100, 99, 80, 90, 224, 50, 300] {
        store.put(bytes);
    }
    store.flush();
    store.mark_unused(5);
    store.fs.record();
    assert!(matches!(step(&mut store, 10_000), Step::Done { .. }));
    let writes = store.accesses(Operation::Write);
    // The writes are the file's header, the frames, and the file's footer. Besides its records, each frame has 44 bytes
    // for its own header and trailer.
    let frames: Vec<_> = writes[1..writes.len() - 1].iter().map(|(_, bytes)| bytes - 44).collect();
    // A frame is written once it reaches the limit. The second one has 100 + 99 + 90 bytes, as record 5 is unused.
    assert_eq!(frames, [200, 289, 224, 50][..]);
    let mut remaining = Vec::new();
    let pin = store.opened.reader.pin();
    pin.for_each(|key, _| {
        remaining.extend(RevisionKey::parse(key).map(|(revision, _)| revision.main));
        Ok::<_, Error>(())
    })
    .unwrap();
    assert_eq!(remaining, [1, 2, 3, 4, 6, 7, 8, 9]);
}

#[test]
fn files_are_joined_while_their_live_records_fit_into_a_segment() {
    let mut store = TestStore::new(OPTIONS);
    // Each segment has a live record of 300 bytes, and a record of 600 bytes that becomes unused.
    for number in 0..6 {
        assert_eq!([300, 600].map(|bytes| store.put(bytes).segment), [number; 2]);
    }
    store.put(100);
    store.flush();
    (1..=6).for_each(|number| store.mark_unused(2 * number));
    while step(&mut store, 1000) != Step::Idle {}
    let state = store.opened.compactor.shared.snapshot();
    let files: Vec<_> = state.files().map(|file| (file.name.first, file.name.last)).collect();
    assert_eq!(files, [(0, 2), (3, 5), (6, 6)]);
}

/// Returns the size of the unused records in each file, by the first segment of the file.
fn unused_bytes(store: &TestStore) -> BTreeMap<u32, u64> {
    let shared = &store.opened.compactor.shared;
    let mut unused: BTreeMap<u32, u64> =
        shared.snapshot().files().map(|file| (file.name.first, 0)).collect();
    for main in &store.unused {
        let location = store.locations[usize::try_from(*main - 1).unwrap()];
        // Records that a rewrite has removed are not found.
        if let Ok(RecordSource::File(file, _)) = shared.find(location) {
            *unused.get_mut(&file.name.first).unwrap() += u64::from(location.len);
        }
    }
    unused
}

#[test]
fn unused_bytes_are_counted_exactly_under_random_puts_and_rewrites() {
    let mut rewrites = 0;
    for seed in 0..200 {
        // Sets all limits to random values.
        let _limits = limits::draw(seed);
        let (mut store, mut random) = (TestStore::new(OPTIONS), testkit::Rng::new(seed));
        let mut live = Vec::new();
        for _ in 0..200 {
            match random.below(8) {
                0..4 => {
                    store.put(40 + random.below(100));
                    live.push(store.opened.store.last_revision().main);
                }
                4 if !live.is_empty() => {
                    store.mark_unused(live.swap_remove(random.below(live.len())));
                }
                5 => store.flush(),
                _ => {
                    let result = step(&mut store, 1 + random.below(300));
                    rewrites += u32::from(matches!(result, Step::Done { .. }));
                }
            }
        }
        store.flush();
        while step(&mut store, 1000) != Step::Idle {}
        let state = store.opened.compactor.shared.snapshot();
        let counted: BTreeMap<_, _> =
            state.files().map(|file| (file.name.first, file.unused_bytes())).collect();
        assert_eq!(counted, unused_bytes(&store), "seed {seed}");
    }
    assert!(rewrites > 200, "{rewrites}");
}

#[test]
fn replaced_files_are_closed_after_their_last_reader() {
    let mut store = TestStore::new(OPTIONS);
    let locations = [100, 900, 100].map(|bytes| store.put(bytes));
    store.flush();
    store.mark_unused(2);
    let old = Arc::downgrade(store.opened.compactor.shared.snapshot().files().next().unwrap());
    let records = store.opened.reader.find(vec![locations[0]]).unwrap();
    while step(&mut store, 1000) != Step::Idle {}
    let mut read = 0;
    records.read(0..1, |value| read = value.len()).unwrap();
    // The value is the record without its header and key, which have 29 bytes.
    assert_eq!((read, old.strong_count()), (100 - 29, 1), "the records use the old file");
    drop(records);
    assert_eq!(old.strong_count(), 0);
}

#[test]
fn an_unused_record_does_not_count_as_used_space() {
    let mut store = TestStore::new(OPTIONS);
    // The first two records are in a sealed segment, and the others in the last one.
    let segments = [100, 900, 200, 300].map(|bytes| store.put(bytes).segment);
    assert_eq!(segments, [0, 0, 1, 1]);
    store.flush();
    let mut used = store.opened.reader.usage().in_use_bytes();
    for (main, bytes) in [(1, 100), (4, 300), (3, 200)] {
        store.mark_unused(main);
        used -= bytes;
        assert_eq!(store.opened.reader.usage().in_use_bytes(), used, "record {main}");
    }
}

#[test]
fn a_joined_file_replaces_all_its_inputs() {
    let mut store = TestStore::new(OPTIONS);
    let segments = [900, 100, 800, 100].map(|bytes| store.put(bytes).segment);
    assert_eq!(segments, [0, 1, 1, 2]);
    store.flush();
    let mut names = vec![Name::new(0), Name::new(1)];
    // The second segment is rewritten first, and then again together with the first one.
    for unused in [3, 1] {
        store.mark_unused(unused);
        while step(&mut store, 1000) != Step::Idle {}
        let state = store.opened.compactor.shared.snapshot();
        names.extend(state.files().map(|file| file.name).filter(|name| name.generation > 0));
    }
    let [first, second, rewritten, joined] = names[..] else { panic!("{names:?}") };
    assert!(rewritten.replaces(second) && !rewritten.replaces(first));
    assert!([first, second, rewritten].iter().all(|name| joined.replaces(*name)), "{names:?}");
}

#[test]
fn live_records_are_found_after_repeated_rewrites() {
    let mut store = TestStore::new(Options { segment_bytes: 1500, rewrite_percent: 1, ..OPTIONS });
    let segments = [0; 11].map(|_| store.put(100).segment);
    assert_eq!(segments, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);
    store.flush();
    for unused in [3, 1, 8, 6] {
        store.mark_unused(unused);
        assert!(matches!(step(&mut store, 10_000), Step::Done { .. }), "{unused}");
        for (main, location) in (1..).zip(&store.locations) {
            let found = store.opened.reader.get(*location);
            if store.unused.contains(&main) {
                assert!(found.is_err_and(|error| error.is_compacted()), "{main} after {unused}");
            } else {
                let record = found.unwrap();
                let value = KeyValue::parse(record.value()).unwrap().value;
                // `put` fills the value with the revision.
                assert_eq!(i64::from(value[0]), main, "after {unused}");
            }
        }
    }
}

/// A checkpoint is a copy of all data except the revisions, such as the leases. After a crash, this data is restored
/// from the last synced checkpoint and the changes after it. A rewrite keeps only revisions, so the compactor must not
/// rewrite a segment until the checkpoint of a later segment is synced.
#[test]
fn a_segment_is_rewritten_after_the_next_checkpoint_is_synced() {
    let mut store = TestStore::new(OPTIONS);
    store.opened.store.set(Bucket::Lease, b"id", b"lease");
    assert_eq!([900, 900, 100].map(|bytes| store.put(bytes).segment), [0, 1, 2]);
    // After 50 ms, all frames are written, but those of the last segment are not yet synced.
    for now in [0, 50].map(Duration::from_millis) {
        store.opened.flusher.step(now, u64::MAX).unwrap();
    }
    // `overlay_bytes` is the size of the frames that are only in memory.
    assert_eq!(store.opened.reader.usage().overlay_bytes, 0);
    (1..=2).for_each(|main| store.mark_unused(main));
    // Returns the first segment, the last segment and the generation of each file. Generation 0 was never rewritten.
    let rewrite_all = |store: &mut TestStore| {
        while step(store, 10_000) != Step::Idle {}
        let state = store.opened.compactor.shared.snapshot();
        let names = state.files().map(|file| file.name);
        names.map(|name| (name.first, name.last, name.generation)).collect::<Vec<_>>()
    };
    assert_eq!(rewrite_all(&mut store), [(0, 0, 1), (1, 1, 0), (2, 2, 0)]);
    for seed in 0..20 {
        let restored = TestStore::reopen(Arc::new(store.fs.crash(seed)), OPTIONS);
        let lease = restored.opened.store.buckets().get(Bucket::Lease, b"id");
        assert_eq!(lease.map(|lease| &lease[..]), Some(&b"lease"[..]), "seed {seed}");
    }
    store.flush();
    assert_eq!(rewrite_all(&mut store), [(0, 1, 2), (2, 2, 0)]);
}

/// If a rewrite dropped the deletion (revision 4) while an older file has the deleted value (revision 1), the key would
/// exist again after a restart.
#[test]
fn a_deletion_is_kept_while_any_older_file_has_the_value() {
    struct Compacted;
    impl Liveness for Compacted {
        fn index(&self) -> u64 {
            0
        }

        fn compacted_to(&self) -> i64 {
            6
        }

        fn is_live(&self, _: &[u8], revision: Revision) -> bool {
            ![1, 4, 5].contains(&revision.main)
        }
    }
    let mut store = TestStore::new(OPTIONS);
    // Segment 0 has the deleted value, but too little waste for a rewrite. Segment 1 has no unused records. Only
    // segment 2, which has the deletion, is rewritten.
    assert_eq!([100, 900, 900].map(|bytes| store.put(bytes).segment), [0, 0, 1]);
    let key = KeyValue { key: b"k", ..KeyValue::default() }.encode();
    let deletion = store.opened.store.put(Revision { main: 4, sub: 0 }, true, &key);
    store.opened.store.commit(4, 1);
    store.locations.push(deletion);
    assert_eq!([deletion.segment, store.put(900).segment, store.put(100).segment], [2, 2, 3]);
    store.flush();
    for main in [1, 4, 5] {
        store.mark_unused(main);
    }
    let result = store.opened.compactor.step(&Compacted, 10_000).unwrap();
    assert!(matches!(result, Step::Done { .. }), "{result:?}");

    let restarted = TestStore::reopen(Arc::new(store.fs.crash(0)), OPTIONS);
    let mut records = Vec::new();
    let pin = restarted.opened.reader.pin();
    pin.for_each(|key, _| {
        records.extend(RevisionKey::parse(key).map(|(at, is_deletion)| (at.main, is_deletion)));
        Ok::<_, Error>(())
    })
    .unwrap();
    assert_eq!(records, [(1, false), (2, false), (3, false), (4, true), (6, false)]);
}

/// Returns a store with 20 full segments, in which only the first record is live.
fn mostly_unused_store() -> TestStore {
    let mut store = TestStore::new(Options { segment_bytes: 100_000, ..OPTIONS });
    (0..=200).for_each(|_| _ = store.put(10_000));
    store.flush();
    (2..=200).for_each(|revision| store.mark_unused(revision));
    store
}

#[test]
fn unused_values_are_freed_in_several_rewrites_without_being_read() {
    let mut store = mostly_unused_store();
    store.fs.record();
    let rewrites = (0..).take_while(|_| step(&mut store, u64::MAX) != Step::Idle).count();
    let read: usize = store.accesses(Operation::Read).iter().map(|(_, bytes)| bytes).sum();
    assert!(rewrites >= 4 && read < 100_000, "{rewrites} rewrites have read {read} bytes");
    assert!(store.opened.reader.file_bytes() < 30_000);
    assert!(store.opened.reader.get(store.locations[0]).is_ok());
    assert!(matches!(store.opened.reader.get(store.locations[99]), Err(Error::Compacted { .. })));
    assert!(
        store.opened.compactor.shared.snapshot().slots.len() < 10,
        "empty segments are forgotten"
    );
}

#[test]
fn unused_values_may_exceed_the_quota_by_a_limited_share() {
    let mut store = mostly_unused_store();
    let reader = store.opened.reader.clone();
    assert!(reader.has_space(1000, 1_900_000) && reader.is_making_room(1_900_000));
    assert!(reader.has_space(1000, 1_000_000), "one burst of writes can double a small store");
    let doubled =
        crate::read::Excess { bytes: 1 << 30, unused_bytes: 2 << 30, file_bytes: 2 << 30 };
    assert!(!doubled.is_temporary(1 << 30));
    while step(&mut store, u64::MAX) != Step::Idle {}
    assert!(reader.has_space(1000, 1_000_000) && !reader.is_making_room(1_000_000));
    assert!(!reader.has_space(0, 19_000), "the live records count");
}

/// Returns a store with a pending sweep. Its first file has one small unused record, and its third file is unused.
fn store_with_sweep() -> TestStore {
    let mut store = TestStore::new(Options { segment_bytes: 10_000, ..OPTIONS });
    for bytes in [100, 10_000, 10_000, 10_000, 10_100, 100] {
        store.put(bytes);
    }
    store.flush();
    store.mark_unused(1);
    store.mark_unused(4);
    store.opened.compactor.sweep_to(0);
    store
}

/// Runs a whole rewrite, and returns true if it has freed the unused file of `store_with_sweep`.
fn frees_unused_file(store: &mut TestStore) -> bool {
    match step(store, u64::MAX) {
        Step::Done { before, after } => before - after > 5000,
        step => panic!("{step:?}"),
    }
}

#[test]
fn a_sweep_comes_first_unless_space_is_short() {
    for is_short in [false, true] {
        let mut store = store_with_sweep();
        store.opened.compactor.set_space_short(is_short);
        assert_eq!([(); 2].map(|()| frees_unused_file(&mut store)), [is_short, !is_short]);
    }
}

#[test]
fn a_sweep_waits_until_its_copy_fits_and_blocks_no_other_rewrite() {
    let mut store = store_with_sweep();
    store.fs.set_free_bytes(Some(9000));
    assert!(frees_unused_file(&mut store));
    assert_eq!(step(&mut store, u64::MAX), Step::Idle);
    assert!(store.opened.compactor.lacks_space());
    store.fs.set_free_bytes(Some(20_000));
    assert!(!frees_unused_file(&mut store));
    assert!(!store.opened.compactor.lacks_space());
}

#[test]
fn a_sweep_that_has_filled_the_disk_is_repeated_after_space_was_freed() {
    let _limit = COMPACTION_REST_STEPS.set(0);
    let mut store = store_with_sweep();
    store.fs.fail_nth_with(2, std::io::ErrorKind::StorageFull);
    assert_eq!(step(&mut store, u64::MAX), Step::Waiting);
    assert!(store.opened.compactor.lacks_space());
    assert_eq!([(); 2].map(|()| frees_unused_file(&mut store)), [true, false]);
}

#[test]
fn without_reported_space_only_a_file_with_much_waste_is_rewritten() {
    for (unused, is_rewritten) in [(1, false), (2, true)] {
        let mut store = TestStore::new(Options { segment_bytes: 10_000, ..OPTIONS });
        for bytes in [2000, 8000, 100] {
            store.put(bytes);
        }
        store.flush();
        store.mark_unused(unused);
        store.fs.set_free_bytes(Some(0));
        store.opened.compactor.set_thorough(true);
        assert_eq!(step(&mut store, u64::MAX) != Step::Idle, is_rewritten);
        assert_eq!(store.opened.compactor.lacks_space(), !is_rewritten);
    }
}
