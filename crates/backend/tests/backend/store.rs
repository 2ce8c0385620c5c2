//! Compares the store with a model after random operations, while it is open and after it is opened again.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use crate::common::{DIR, OPTIONS, StoreWithModel, fs_dyn, matches_model, read_all, reopen};
use quorate_backend::{Bucket, Error, Opened, Options, Revision, RevisionKey, Step, open};
use std::path::Path;
use std::time::Duration;
use testkit::Rng;
use vfs::{Fs, MemFs, OpenMode, Operation};

#[test]
fn random_operations_equal_a_model() {
    let mut rewrites = 0;
    for seed in 0..300 {
        let _limits = limits::draw(seed);
        let fs = MemFs::new();
        let mut random = Rng::new(seed);
        let mut store = StoreWithModel::new(reopen(&fs).unwrap());
        for step in 0..150 {
            store.step(&mut random).unwrap_or_else(|error| panic!("seed {seed} {step}: {error}"));
            if step % 25 == 0 {
                store.check_open();
            }
        }
        store.check_open();
        let StoreWithModel { mut opened, model, now, .. } = store;
        opened.flusher.step(now, u64::MAX).unwrap();
        opened.flusher.sync().unwrap();
        assert_eq!(opened.flusher.synced_index(), opened.store.consistent_index());
        rewrites += store.rewrites;
        let names = fs.read_dir(Path::new(DIR)).unwrap();
        let files = names.iter().filter(|name| name.ends_with(".seg")).count();
        assert_eq!(files as u64, opened.reader.usage().files, "old files are removed: {names:?}");
        drop(opened);
        let mut again = reopen(&fs).unwrap();
        let found = read_all(&mut again).unwrap();
        let position = matches_model(&model, &found);
        assert_eq!(position, Some(model.states.len() - 1), "seed {seed}");
    }
    assert!(rewrites > 300, "compactions happen: {rewrites}");
}

#[test]
fn frames_are_written_after_the_log() {
    let fs = MemFs::new();
    let mut opened = reopen(&fs).unwrap();
    opened.store.put(Revision { main: 2, sub: 0 }, false, b"\x0a\x01k");
    opened.store.set(Bucket::Meta, b"k", b"v");
    opened.store.commit(5, 1);
    // The log was durable up to this index, until a leader replaced its end.
    opened.flusher.step(Duration::ZERO, 5).unwrap();
    opened.flusher.step(Duration::ZERO, 4).unwrap();
    opened.flusher.sync().unwrap();
    assert_eq!(opened.flusher.synced_index(), 0);
    assert!(opened.reader.usage().overlay_bytes > 0);
    let at = Duration::from_millis;
    opened.flusher.step(at(1), 5).unwrap();
    assert_eq!(opened.flusher.wake_at(), Some(at(51)), "waits for others");
    assert!(opened.reader.usage().overlay_bytes > 0);
    opened.flusher.step(at(51), 5).unwrap();
    assert_eq!(opened.flusher.synced_index(), 0, "written, not yet synced");
    assert_eq!(opened.reader.usage().overlay_bytes, 0);
    assert_eq!(opened.flusher.wake_at(), Some(at(151)));
    opened.flusher.step(at(151), 5).unwrap();
    assert_eq!(opened.flusher.synced_index(), 5);
    assert_eq!(opened.flusher.wake_at(), None);
}

#[test]
fn unsynced_data_of_a_killed_process_is_synced_at_start() {
    let fs = MemFs::new();
    let mut store = StoreWithModel::new(reopen(&fs).unwrap());
    store.commit(&mut Rng::new(1));
    store.opened.flusher.step(Duration::ZERO, u64::MAX).unwrap();
    store.opened.flusher.step(Duration::from_millis(50), u64::MAX).unwrap();
    let index = store.opened.store.consistent_index();
    assert_eq!((store.opened.flusher.synced_index(), index > 0), (0, true), "written only");
    drop(store);
    let again = reopen(&fs).unwrap();
    assert_eq!(again.flusher.synced_index(), index);
    for seed in 0..50 {
        let after = reopen(&fs.crash(seed)).unwrap();
        assert_eq!(after.store.consistent_index(), index, "power cut {seed} behind a kill");
    }
}

#[test]
fn a_store_is_locked_while_it_can_be_written() {
    let fs = MemFs::new();
    let Opened { reader, flusher, compactor, .. } = reopen(&fs).unwrap();
    drop(flusher);
    assert!(matches!(reopen(&fs), Err(Error::Locked { .. })));
    drop(compactor);
    let again = reopen(&fs).unwrap();
    drop(reader);
    assert!(matches!(reopen(&fs), Err(Error::Locked { .. })));
    drop(again);
}

#[test]
fn a_missing_segment_is_reported() {
    let fs = MemFs::new();
    let mut store = StoreWithModel::new(reopen(&fs).unwrap());
    let mut random = Rng::new(1);
    while store.opened.reader.usage().files < 4 {
        store.commit(&mut random);
        store.flush();
    }
    drop(store);
    // The first segment, and one between two others.
    for missing in 0..2 {
        let fs = fs.duplicate();
        let name = format!("{missing:08x}-{missing:08x}-00000000.seg");
        fs.remove(&Path::new(DIR).join(name)).unwrap();
        let error = reopen(&fs).unwrap_err();
        let is_named = matches!(
            error,
            Error::MissingSegment { expected, found, .. } if (expected, found) == (missing, missing + 1)
        );
        assert!(is_named, "{error}");
    }
}

/// Changes the format in the head of each file. Returns the names of the files.
fn set_format(fs: &MemFs, format: u8) -> Vec<String> {
    let mut names = fs.read_dir(Path::new(DIR)).unwrap();
    names.retain(|name| name.ends_with(".seg"));
    for name in &names {
        let file = fs.open(&Path::new(DIR).join(name), OpenMode::Write).unwrap();
        let mut head = [0; 32];
        file.read_at(&mut head, 0).unwrap();
        head[7] = format;
        let crc = crc32c::crc32c(&head[..28]);
        head[28..].copy_from_slice(&crc.to_le_bytes());
        file.write_at(&head, 0).unwrap();
    }
    names
}

#[test]
fn earlier_formats_are_read_and_later_ones_rejected() {
    for seed in 0..20 {
        let _limits = limits::draw(seed);
        let fs = MemFs::new();
        let mut random = Rng::new(seed);
        let mut store = StoreWithModel::new(reopen(&fs).unwrap());
        for _ in 0..=seed {
            store.commit(&mut random);
            store.flush();
        }
        let StoreWithModel { opened, model, .. } = store;
        drop(opened);
        let before = set_format(&fs, b'1');

        let mut store = StoreWithModel::new(reopen(&fs).unwrap());
        let found = read_all(&mut store.opened).unwrap();
        assert_eq!(matches_model(&model, &found), Some(model.states.len() - 1), "seed {seed}");
        store.model = model;
        store.commit(&mut random);
        store.flush();
        let StoreWithModel { opened, model, .. } = store;
        drop(opened);
        let found = read_all(&mut reopen(&fs).unwrap()).unwrap();
        assert_eq!(matches_model(&model, &found), Some(model.states.len() - 1), "seed {seed}");

        // Versions for the earlier format reject the new file, which is the last one.
        let after = set_format(&fs, b'4');
        assert!(after.len() > before.len(), "seed {seed}");
        let refused = reopen(&fs).unwrap_err();
        assert!(matches!(refused, Error::NewerFormat { .. }), "{refused}");
    }
}

#[test]
fn a_failed_write_is_final() {
    let fs = MemFs::new();
    let mut store = StoreWithModel::new(open(fs_dyn(&fs), Path::new(DIR), OPTIONS).unwrap());
    store.commit(&mut Rng::new(3));
    store.opened.flusher.step(Duration::ZERO, u64::MAX).unwrap();
    fs.fail_nth(1);
    let first = store.opened.flusher.sync().unwrap_err();
    let second = store.opened.flusher.sync().unwrap_err();
    assert_eq!(first.to_string(), second.to_string());
}

#[test]
fn a_compaction_is_repeated_if_its_file_cannot_be_written() {
    // The new file cannot be created, written, synced or renamed.
    for nth in 1.. {
        let fs = MemFs::new();
        let mut store = StoreWithModel::new(reopen(&fs).unwrap());
        let mut random = Rng::new(5);
        while store.opened.reader.usage().files < 6 {
            store.commit(&mut random);
            store.flush();
        }
        store.compact();
        let bytes = store.opened.reader.usage().file_bytes;
        fs.fail_nth(nth);
        let mut step = || store.opened.compactor.step(&&store.model, 100);
        let result = loop {
            match step() {
                Ok(Step::Working) => {}
                result => break result,
            }
        };
        match result {
            Ok(step) => assert_eq!(step, Step::Waiting, "operation {nth}"),
            Err(error) => {
                // The new file has its name, but the name may not be durable.
                let Error::Disk(error) = &error else { panic!("{error}") };
                assert!(
                    error.operation == Operation::SyncDir && nth > 5,
                    "operation {nth}: {error}"
                );
                return;
            }
        }
        let names = fs.read_dir(Path::new(DIR)).unwrap();
        assert!(!names.iter().any(|name| name.ends_with(".tmp")), "{names:?}");
        while step().unwrap() != Step::Idle {}
        assert!(store.opened.reader.usage().file_bytes < bytes);
        store.check_open();
    }
}

#[test]
fn old_files_that_a_compaction_cannot_remove_are_removed_at_the_next_start() {
    let fs = MemFs::new();
    let mut store = StoreWithModel::new(reopen(&fs).unwrap());
    let mut random = Rng::new(5);
    while store.opened.reader.usage().files < 6 {
        store.commit(&mut random);
        store.flush();
    }
    store.compact();
    fs.set_removals_fail(true);
    while store.opened.compactor.step(&&store.model, 100).unwrap() == Step::Working {}
    // Readers already use the new file.
    store.check_open();
    let StoreWithModel { opened, model, .. } = store;
    drop(opened);
    for removals_fail in [true, false] {
        fs.set_removals_fail(removals_fail);
        let mut again = reopen(&fs).unwrap();
        let found = read_all(&mut again).unwrap();
        assert_eq!(matches_model(&model, &found), Some(model.states.len() - 1));
        let names = fs.read_dir(Path::new(DIR)).unwrap();
        let files = names.iter().filter(|name| name.ends_with(".seg")).count();
        assert_eq!(files as u64 > again.reader.usage().files, removals_fail);
    }
}

#[test]
fn a_compaction_stops_if_an_old_file_cannot_be_read() {
    let fs = MemFs::new();
    let mut store = StoreWithModel::new(reopen(&fs).unwrap());
    let mut random = Rng::new(5);
    let mut grow = |store: &mut StoreWithModel| {
        let files = store.opened.reader.usage().files + 6;
        while store.opened.reader.usage().files < files {
            store.commit(&mut random);
            store.flush();
        }
        store.compact();
    };
    grow(&mut store);
    while store.opened.compactor.step(&&store.model, 100).unwrap() != Step::Idle {}
    let names = fs.read_dir(Path::new(DIR)).unwrap();
    let is_compacted = |name: &&String| name.ends_with(".seg") && !name.ends_with("-00000000.seg");
    let compacted: Vec<_> =
        names.iter().filter(is_compacted).map(|name| Path::new(DIR).join(name)).collect();
    assert!(!compacted.is_empty(), "{names:?}");
    for path in &compacted {
        fs.fail_reads(path);
    }
    grow(&mut store);
    let mut step = || store.opened.compactor.step(&&store.model, 100);
    let failed = loop {
        match step() {
            Ok(Step::Idle | Step::Waiting) => panic!("the compaction left the unreadable file out"),
            Ok(Step::Working | Step::Done { .. }) => {}
            Err(error) => break error,
        }
    };
    let Error::Disk(error) = &failed else { panic!("{failed}") };
    assert!(compacted.contains(&error.path), "{error}");
    assert_eq!(step().unwrap_err().to_string(), failed.to_string(), "it is final");
}

#[test]
fn deletions_are_removed_after_the_deleted_records() {
    let options = Options { segment_bytes: 4000, rewrite_percent: 50, ..Options::default() };
    let mut store =
        StoreWithModel::new(open(fs_dyn(&MemFs::new()), Path::new(DIR), options).unwrap());
    // The oldest file has only one unused record, so it is not worth a rewrite.
    let kept = (0..30).map(|n| (format!("kept-{n}"), Some(120)));
    let first = std::iter::once(("gone".to_owned(), Some(0))).chain(kept).collect();
    let short = (0..100).flat_map(|n| [Some(0), None].map(|len| (format!("short-{n}"), len)));
    let second = std::iter::once(("gone".to_owned(), None)).chain(short).collect();
    let others = [1, 2].map(|n| vec![(format!("later-{n}"), Some(0))]);
    let commits: [Vec<(String, Option<usize>)>; 2] = [first, second];
    let mut deletions = Vec::new();
    for (main, commit) in (2..).zip(commits.into_iter().chain(others)) {
        for (sub, (key, len)) in (0..).zip(commit) {
            store.put(Revision { main, sub }, &key, len);
        }
        store.opened.store.commit(main.unsigned_abs(), 1);
        if main < 4 {
            continue;
        }
        store.flush();
        store.compact();
        let mut step = || store.opened.compactor.step(&&store.model, 10_000).unwrap();
        assert!((0..100).any(|_| step() == Step::Idle), "there is an end to it");
        let mut left = 0;
        let count = |key: &[u8], _: &[u8]| {
            left += usize::from(RevisionKey::parse(key).is_some_and(|(_, tombstone)| tombstone));
            Ok::<_, Error>(())
        };
        store.opened.reader.pin().for_each(count).unwrap();
        deletions.push(left);
    }
    assert_eq!(deletions, [101, 0], "the first compaction cleans the oldest file");
}

#[test]
fn a_commit_larger_than_the_read_buffer_is_restored() {
    let fs = MemFs::new();
    let reopen = || open(fs_dyn(&fs), Path::new(DIR), Options::default()).unwrap();
    let mut store = StoreWithModel::new(reopen());
    let count = 10_000;
    for sub in 0..count {
        store.put(Revision { main: 2, sub }, "key", Some(120));
    }
    store.opened.store.commit(7, 1);
    store.flush();
    assert!(store.opened.reader.usage().file_bytes > 1 << 20);
    drop(store);
    let again = reopen();
    assert_eq!(again.store.consistent_index(), 7);
    assert_eq!(again.store.last_revision(), Revision { main: 2, sub: count - 1 });
}

#[test]
fn a_small_bucket_takes_the_longest_keys_of_etcd() {
    let fs = MemFs::new();
    let mut opened = reopen(&fs).unwrap();
    let longest = vec![b'k'; 32_768];
    opened.store.set(Bucket::AuthUsers, &longest, b"user");
    opened.store.commit(1, 1);
    opened.flusher.step(Duration::ZERO, u64::MAX).unwrap();
    opened.flusher.sync().unwrap();
    drop(opened);
    let mut opened = reopen(&fs).unwrap();
    assert_eq!(opened.store.buckets().get(Bucket::AuthUsers, &longest).unwrap(), "user");
    opened.store.delete(Bucket::AuthUsers, &longest);
    assert_eq!(opened.store.buckets().get(Bucket::AuthUsers, &longest), None);
}

#[test]
fn a_pin_stays_readable_during_compactions() {
    let fs = MemFs::new();
    let mut store = StoreWithModel::new(reopen(&fs).unwrap());
    let mut random = Rng::new(5);
    while store.opened.reader.usage().files < 6 {
        store.commit(&mut random);
        store.flush();
    }
    let pin = store.opened.reader.pin();
    let count = |pin: &quorate_backend::Pin| {
        let mut count = 0;
        pin.for_each(|_, _| {
            count += 1;
            Ok::<_, Error>(())
        })
        .unwrap();
        count
    };
    let before = count(&pin);
    assert_eq!(before, store.model.puts.len());
    store.opened.flusher.sync().unwrap();
    store.compact();
    let bytes = store.opened.reader.usage().file_bytes;
    while store.opened.compactor.step(&&store.model, 100).unwrap() != Step::Idle {}
    assert!(store.opened.reader.usage().file_bytes < bytes);
    assert_eq!(count(&pin), before);
    assert!(count(&store.opened.reader.pin()) < before);
    store.check_open();
}

#[test]
fn unused_space_in_the_last_segment_is_reclaimed_after_it_ends() {
    let mut store = StoreWithModel::new(reopen(&MemFs::new()).unwrap());
    let mut random = Rng::new(7);
    // Stop before the next commit fills the segment.
    while store.opened.reader.usage().file_bytes < 400 {
        store.commit(&mut random);
        store.flush();
    }
    assert_eq!(store.opened.reader.usage().files, 1);
    assert!(!store.opened.store.end_segment(1, 5), "nothing is dead");
    store.compact();
    let before = store.opened.reader.usage();
    store.opened.compactor.set_thorough(true);
    assert_eq!(store.opened.compactor.step(&&store.model, 1000).unwrap(), Step::Idle);
    assert!(store.opened.store.end_segment(1, 5));
    store.commit(&mut random);
    store.flush();
    while store.opened.compactor.step(&&store.model, 1000).unwrap() != Step::Idle {}
    let after = store.opened.reader.usage();
    let rewritten = after.file_bytes - after.unsealed_bytes;
    assert!(rewritten < before.file_bytes * 3 / 4, "{before:?} {after:?}");
    store.check_open();
}

#[test]
fn used_bytes_are_counted_once() {
    let mut store = StoreWithModel::new(reopen(&MemFs::new()).unwrap());
    let mut random = Rng::new(5);
    while store.opened.reader.usage().files < 6 {
        store.commit(&mut random);
        for flushed in [false, true] {
            if flushed {
                store.flush();
            }
            let usage = store.opened.reader.usage();
            let values: usize = store.model.puts.iter().map(|put| put.value.len()).sum();
            let all = usage.file_bytes + usage.overlay_bytes;
            assert!((values as u64..=all).contains(&usage.in_use_bytes()), "{values} {usage:?}");
        }
    }
}

/// Locates all readable puts, in any order. Returns them with their expected values.
fn find_some(store: &StoreWithModel, random: &mut Rng) -> (quorate_backend::Records, Vec<Vec<u8>>) {
    let mut live: Vec<usize> = (0..store.model.puts.len())
        .filter(|position| {
            let put = &store.model.puts[*position];
            !put.tombstone && !store.model.dead.contains_key(&put.revision)
        })
        .collect();
    if random.below(2) == 0 {
        live.sort_by_cached_key(|position| (random.below(8), *position));
    }
    let locations = live.iter().map(|position| store.locations[*position]).collect();
    let values = live.iter().map(|position| store.model.puts[*position].value.clone()).collect();
    (store.opened.reader.find(locations).unwrap(), values)
}

#[test]
fn located_records_stay_readable() {
    let mut read_late = 0;
    for seed in 0..200 {
        let _limits = limits::draw(seed);
        let mut store = StoreWithModel::new(reopen(&MemFs::new()).unwrap());
        let mut random = Rng::new(seed);
        let mut found = Vec::new();
        for _ in 0..300 {
            store.step(&mut random).unwrap();
            if random.below(20) == 0 {
                found.push((find_some(&store, &mut random), 0, store.rewrites));
            }
            // Read some of the records now, and others only at the end.
            for ((records, values), next, rewrites) in &mut found {
                if random.below(10) > 0 || *next == values.len() {
                    continue;
                }
                let count = usize::try_from(1 + random.below(9)).unwrap();
                let end = values.len().min(*next + count);
                let mut position = *next;
                let take = |value: &[u8]| {
                    assert_eq!(value, values[position]);
                    assert_eq!(value.len(), records.value_len(position));
                    position += 1;
                };
                records.read(*next..end, take).unwrap();
                assert_eq!(position, end);
                *next = end;
                read_late += u64::from(store.rewrites > *rewrites + 1);
            }
        }
        for ((records, values), ..) in found {
            let mut all = Vec::new();
            records.read(0..records.len(), |value| all.push(value.to_vec())).unwrap();
            assert_eq!(records.is_empty(), all.is_empty());
            assert_eq!(all, values);
        }
    }
    assert!(read_late > 100, "files were replaced meanwhile: {read_late}");
}

#[test]
fn removed_and_damaged_records_return_errors() {
    let fs = MemFs::new();
    let mut store = StoreWithModel::new(reopen(&fs).unwrap());
    let mut random = Rng::new(7);
    while store.opened.reader.usage().files < 6 {
        store.commit(&mut random);
        store.flush();
    }
    let (records, values) = find_some(&store, &mut random);
    let first = store.locations[0];
    store.compact();
    while store.opened.compactor.step(&&store.model, 100).unwrap() != Step::Idle {}
    assert!(store.opened.reader.find(vec![first]).is_err_and(|error| error.is_compacted()));
    records.read(0..values.len(), |_| {}).unwrap();
    // Damage the oldest remaining file after its head.
    let (records, values) = find_some(&store, &mut random);
    let name = fs_dyn(&fs).read_dir(Path::new(DIR)).unwrap();
    let name = name.into_iter().find(|name| name.ends_with(".seg")).unwrap();
    let file = fs_dyn(&fs).open(&Path::new(DIR).join(name), OpenMode::Write).unwrap();
    file.write_at(&[0xff; 400], 60).unwrap();
    let error = records.read(0..values.len(), |_| {}).unwrap_err();
    assert!(matches!(error, Error::Corrupt { .. }), "{error}");
}
