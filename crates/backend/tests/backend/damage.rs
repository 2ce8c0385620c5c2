//! Tests a small store with each truncation and each flipped bit. A reader must never return wrong data. Valid results
//! are all data, the state of an earlier commit if the damage looks like a write that a power failure interrupted, or
//! an error with file and offset.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use crate::common::{DIR, Model, StoreWithModel, matches_model, read_all, reopen};
use quorate_backend::Error;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use testkit::Rng;
use vfs::{Fs, MemFs, OpenMode};

/// Creates a store with a rewritten segment, two sealed ones, which have a footer, and the last one, which has none.
fn build() -> (MemFs, Model, Vec<PathBuf>) {
    for seed in 0.. {
        let _limits = limits::draw(seed);
        let fs = MemFs::new();
        let mut store = StoreWithModel::new(reopen(&fs).unwrap());
        let mut random = Rng::new(seed);
        for _ in 0..140 {
            store.step(&mut random).unwrap();
        }
        store.flush();
        let names = fs.read_dir(Path::new(DIR)).unwrap();
        let files: Vec<_> = names.iter().filter(|name| name.ends_with(".seg")).collect();
        let compacted = files.iter().filter(|name| !name.ends_with("-00000000.seg")).count();
        if compacted >= 1 && files.len() >= compacted + 3 {
            let paths = files.iter().map(|name| Path::new(DIR).join(name)).collect();
            return (fs.duplicate(), store.model, paths);
        }
    }
    unreachable!("some seed creates such files")
}

/// Opens and reads a damaged copy twice. Both results must be the same.
fn outcome(damaged: &MemFs, model: &Model, paths: &[PathBuf], what: &str) -> &'static str {
    let read_once = || reopen(damaged).and_then(|mut opened| read_all(&mut opened));
    let (read, again) = (read_once(), read_once());
    match (&read, &again) {
        (Ok(read), Ok(again)) => assert_eq!(read, again, "{what}"),
        (Err(read), Err(again)) => assert_eq!(read.to_string(), again.to_string(), "{what}"),
        _ => panic!("{what}: {read:?}, and then {again:?}"),
    }
    match read {
        Ok(found) => match matches_model(model, &found) {
            Some(position) if position + 1 == model.states.len() => "whole",
            Some(_) => "an earlier commit",
            None => panic!("{what}: silently read as {found:?}"),
        },
        Err(Error::Corrupt { path, offset, .. }) => {
            let len = damaged.open(&path, OpenMode::Read).unwrap().len().unwrap();
            assert!(paths.contains(&path) && offset <= len, "{what}: {path:?} {offset}");
            "reported"
        }
        Err(other) => panic!("{what}: {other}"),
    }
}

fn summary(counts: &BTreeMap<&str, usize>) -> String {
    let total: usize = counts.values().sum();
    let parts: Vec<_> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
    format!("{total} in all: {}", parts.join(", "))
}

#[test]
fn every_flipped_bit_is_reported_or_harmless() {
    let (image, model, paths) = build();
    let mut counts = BTreeMap::new();
    for (position, path) in paths.iter().enumerate() {
        let bytes = image.read(path).unwrap();
        for bit in (0..bytes.len() * 8).step_by(testkit::scale::step()) {
            let damaged = image.duplicate();
            let file = damaged.open(path, OpenMode::Write).unwrap();
            let at = bit / 8;
            file.write_at(&[bytes[at] ^ 1 << (bit % 8)], at as u64).unwrap();
            drop(file);
            let what = format!("{} bit {} of byte {at}", path.display(), bit % 8);
            let outcome = outcome(&damaged, &model, &paths, &what);
            let last = position + 1 == paths.len();
            assert!(last || outcome != "an earlier commit", "{what}: only a last file is torn");
            *counts.entry(outcome).or_insert(0) += 1;
        }
    }
    testkit::figures::note("backend-bit-flips", summary(&counts));
}

#[test]
fn every_truncation_is_reported_or_harmless() {
    let (image, model, paths) = build();
    let mut counts = BTreeMap::new();
    for (position, path) in paths.iter().enumerate() {
        for len in (0..image.read(path).unwrap().len() as u64).step_by(testkit::scale::step()) {
            let damaged = image.duplicate();
            damaged.open(path, OpenMode::Write).unwrap().set_len(len).unwrap();
            let what = format!("{} cut at {len}", path.display());
            let outcome = outcome(&damaged, &model, &paths, &what);
            let last = position + 1 == paths.len();
            assert!(last || outcome == "reported" || outcome == "whole", "{what}: {outcome}");
            *counts.entry(outcome).or_insert(0) += 1;
        }
    }
    testkit::figures::note("backend-truncations", summary(&counts));
}

#[test]
fn a_last_segment_with_only_a_damaged_footer_is_reported_at_each_start() {
    let (fs, _, paths) = build();
    // Create a segment like that of a rewrite that keeps no records, but with a damaged footer. It is the last segment
    // if all later ones are lost.
    let last = paths.last().unwrap().file_name().unwrap().to_str().unwrap();
    let next = 1 + u32::from_str_radix(&last[9..17], 16).unwrap();
    let mut bytes = b"quorseg2".to_vec();
    for number in [next, next, 1, 0, 0] {
        bytes.extend_from_slice(&number.to_le_bytes());
    }
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    bytes.extend_from_slice(b"QFTR");
    bytes.extend_from_slice(&[0x55; 100]);
    let path = Path::new(DIR).join(format!("{next:08x}-{next:08x}-00000001.seg"));
    fs.open(&path, OpenMode::CreateNew).unwrap().write_at(&bytes, 0).unwrap();
    for start in 1..=2 {
        let error = reopen(&fs).unwrap_err();
        assert!(
            matches!(&error, Error::Corrupt { path: at, .. } if *at == path),
            "{start}: {error}"
        );
        assert_eq!(fs.read(&path).unwrap(), bytes, "nothing is cut");
    }
}

#[test]
fn a_copy_of_the_truncated_end_survives_power_failures() {
    let (image, _, paths) = build();
    let last = paths.last().unwrap();
    let mut bytes = image.read(last).unwrap();
    let end = bytes.len() - 8;
    bytes[end] ^= 1;
    image.open(last, OpenMode::Write).unwrap().write_at(&bytes, 0).unwrap();
    let image = image.duplicate();
    let is_kept = |fs: &MemFs| {
        let names = fs.read_dir(Path::new(DIR)).unwrap();
        let mut paths = names.iter().map(|name| Path::new(DIR).join(name));
        paths.any(|path| fs.read(&path).unwrap().ends_with(&bytes[end - 8..]))
    };
    let mut is_whole = false;
    for operations in 0.. {
        let fs = image.duplicate();
        fs.fail_power_after(operations);
        is_whole = reopen(&fs).is_ok();
        for seed in 0..50 {
            let fs = fs.crash(seed);
            assert!(is_kept(&fs), "after {operations} operations, seed {seed}");
            reopen(&fs).unwrap();
            assert!(is_kept(&fs), "after the next start, {operations} operations, seed {seed}");
        }
        if is_whole {
            break;
        }
    }
    assert!(is_whole);
}
