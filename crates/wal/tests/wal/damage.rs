//! Tests a small log with each truncation and each flipped bit. A reader must never return wrong data.
//!
//! Valid results are the complete log, or a corruption error with file and offset. In the last segment, the log can
//! also end after any of its records, because such damage looks like a write that a power failure interrupted.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use bytes::Bytes;
use quorate_wal::{self as wal, Contents, Error, Options, Repair, Wal};
use raftpb::wal::Snapshot;
use raftpb::{ConfState, Entry, EntryType, HardState};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{Fs, MemFs, OpenMode};

const DIR: &str = "/wal";
const OPTIONS: Options = Options { segment_bytes: 3072, sync: true };

fn entry(kind: EntryType, term: u64, index: u64, data: Option<Vec<u8>>) -> Entry {
    Entry {
        r#type: Some(kind.into()),
        term: Some(term),
        index: Some(index),
        data: data.map(Bytes::from),
    }
}

/// Writes a small log, and calls `after` after each save.
fn write_log(wal: &mut Wal, mut after: impl FnMut(&Wal)) {
    use EntryType::{EntryConfChange, EntryConfChangeV2, EntryNormal};
    let state =
        |term, vote, commit| HardState { term: Some(term), vote: Some(vote), commit: Some(commit) };
    let change = entry(EntryConfChange, 1, 1, Some(vec![8, 1, 16, 0, 24, 1]));
    let mut steps = vec![(state(1, 1, 1), vec![change])];
    // The empty entry of a new leader, without and with the data field.
    steps.push((state(1, 1, 2), vec![entry(EntryNormal, 1, 2, None)]));
    steps.push((state(2, 2, 2), vec![entry(EntryNormal, 2, 3, Some(Vec::new()))]));
    steps.push((state(2, 2, 3), vec![entry(EntryConfChangeV2, 2, 4, None)]));
    for index in 5..=9_u64 {
        let payload = vec![u8::try_from(index).unwrap(); 97 * usize::try_from(index).unwrap()];
        let entries = vec![entry(EntryNormal, 2, index, Some(payload))];
        steps.push((state(2, 2, index - 1), entries));
    }
    // A hard state with only a new commit index, a leader of a later term that replaces the last
    // entry, and an entry with a sector of zeros.
    steps.push((state(2, 2, 8), Vec::new()));
    steps.push((state(5, 0, 8), vec![entry(EntryNormal, 5, 9, Some(b"other".to_vec()))]));
    steps.push((state(5, 3, 9), vec![entry(EntryNormal, 5, 10, Some(vec![0; 1100]))]));
    for (state, entries) in steps {
        wal.save(&state, &entries).unwrap();
        after(wal);
    }
    let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..Default::default() });
    wal.save_snapshot(&Snapshot { index: Some(6), term: Some(2), conf_state }).unwrap();
    // The last segment ends with records of several sectors, one of which contains a sector of
    // zeros, and with a vote without entries.
    let numbers = (0..1200_u32).map(|n| u8::try_from(n % 251 + 1).unwrap()).collect();
    for (index, data) in [(11, b"one".to_vec()), (12, numbers), (13, vec![0; 1600])] {
        wal.save(&state(5, 3, index - 1), &[entry(EntryNormal, 5, index, Some(data))]).unwrap();
        after(wal);
    }
    wal.save(&state(6, 1, 12), &[]).unwrap();
    wal.save(&state(6, 1, 13), &[entry(EntryNormal, 6, 14, Some(b"last".to_vec()))]).unwrap();
    after(wal);
}

struct IntactLog {
    image: MemFs,
    contents: Contents,
    /// The contents of the log if it ends after each record of the last segment.
    prefixes: Vec<Contents>,
    /// The snapshots from which a member could start in each of these cases.
    starts: Vec<Vec<Snapshot>>,
    segments: Vec<PathBuf>,
}

impl IntactLog {
    fn new() -> Self {
        let fs = Arc::new(MemFs::new());
        let fs_dyn: Arc<dyn Fs> = Arc::clone(&fs) as _;
        let mut wal = Wal::create(fs_dyn, Path::new(DIR), b"metadata", OPTIONS).unwrap();
        write_log(&mut wal, |_| ());
        drop(wal);
        let names = fs.read_dir(Path::new(DIR)).unwrap();
        let segments: Vec<_> = names.iter().map(|name| Path::new(DIR).join(name)).collect();
        let image = fs.duplicate();
        let contents =
            wal::internal::read_all(&image, Path::new(DIR), &Snapshot::default()).unwrap();
        let (prefixes, starts) = Self::prefixes(&image, segments.last().unwrap());
        assert_eq!(starts.last().map(Vec::len), Some(2));
        Self { image, contents, prefixes, starts, segments }
    }

    /// Truncates the last segment at each record boundary. Uses only the length fields to find the boundaries.
    fn prefixes(image: &MemFs, last: &Path) -> (Vec<Contents>, Vec<Vec<Snapshot>>) {
        let bytes = image.read(last).unwrap();
        let mut at = 0;
        let (mut prefixes, mut starts) = (Vec::new(), Vec::new());
        // `at` is the end of the first `records` records.
        for records in 0.. {
            let field = bytes.get(at..at + 8).map(|b| u64::from_le_bytes(b.try_into().unwrap()));
            let cut = image.duplicate();
            cut.open(last, OpenMode::Write).unwrap().set_len(at as u64).unwrap();
            // Without its first two records, which contain the CRC and the metadata, a segment is corrupt.
            if records >= 2 {
                let start = Snapshot::default();
                prefixes.push(wal::internal::read_all(&cut, Path::new(DIR), &start).unwrap());
                starts.push(wal::valid_snapshot_entries(&cut, Path::new(DIR)).unwrap());
            }
            match field {
                None | Some(0) => return (prefixes, starts),
                Some(field) => {
                    let len = usize::try_from(field & 0xff_ffff_ffff_ffff).unwrap();
                    at += 8 + len.next_multiple_of(8);
                }
            }
        }
        unreachable!("a file ends")
    }

    /// Opens a damaged copy in the same way as a member, and returns the kind of result.
    fn outcome(&self, damaged: MemFs, what: &str) -> &'static str {
        let start = Snapshot::default();
        self.check_readers(&damaged, what);
        let fs = Arc::new(damaged);
        let open = || Wal::open(Arc::clone(&fs) as Arc<dyn Fs>, Path::new(DIR), &start, OPTIONS);
        let (opened, repaired) = match open() {
            Err(Error::Torn { path, .. }) => {
                assert_eq!(Some(&path), self.segments.last(), "{what}");
                let repair = wal::repair(&*fs, Path::new(DIR)).unwrap();
                assert!(matches!(repair, Repair::Cut { .. }), "{what}");
                (open(), true)
            }
            opened => (opened, false),
        };
        let opened = opened.map(|(_, contents)| contents);
        // The next start must read the same data, or return the same error.
        let again = open().map(|(_, contents)| contents);
        match (&opened, &again) {
            (Ok(opened), Ok(again)) => assert_eq!(opened, again, "{what}"),
            (Err(opened), Err(again)) => {
                assert_eq!(opened.to_string(), again.to_string(), "{what}")
            }
            _ => panic!("{what}: {opened:?}, and then {again:?}"),
        }
        match opened {
            Err(Error::Corrupt { path, offset, .. }) => {
                let len = fs.open(&path, OpenMode::Read).unwrap().len().unwrap();
                assert!(self.segments.contains(&path) && offset <= len, "{what}");
                "reported"
            }
            Err(other) => panic!("{what}: {other}"),
            Ok(contents) if contents == self.contents => {
                if repaired {
                    "repaired, whole"
                } else {
                    "whole"
                }
            }
            Ok(contents) if self.prefixes.contains(&contents) => {
                if repaired {
                    "repaired to a prefix"
                } else {
                    "prefix"
                }
            }
            Ok(contents) => panic!("{what}: silently read as {contents:?}"),
        }
    }

    /// The read-only functions must be at least as strict as opening the log.
    fn check_readers(&self, damaged: &MemFs, what: &str) {
        match wal::internal::read_all(damaged, Path::new(DIR), &Snapshot::default()) {
            Ok(contents) => assert!(self.prefixes.contains(&contents), "{what}: {contents:?}"),
            Err(Error::Corrupt { .. }) => {}
            Err(other) => panic!("{what}: {other}"),
        }
        match wal::valid_snapshot_entries(damaged, Path::new(DIR)) {
            Ok(starts) => assert!(self.starts.contains(&starts), "{what}: {starts:?}"),
            Err(Error::Corrupt { .. }) => {}
            Err(other) => panic!("{what}: {other}"),
        }
    }
}

fn summary(counts: &BTreeMap<&str, usize>) -> String {
    let total: usize = counts.values().sum();
    let parts: Vec<_> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
    format!("{total} in all: {}", parts.join(", "))
}

#[test]
fn every_truncation_is_a_prefix_or_reported() {
    let intact = IntactLog::new();
    let mut counts = BTreeMap::new();
    assert!(intact.segments.len() >= 3);
    for path in &intact.segments {
        let last = Some(path) == intact.segments.last();
        let len = intact.image.open(path, OpenMode::Read).unwrap().len().unwrap();
        for cut in 0..len {
            let damaged = intact.image.duplicate();
            damaged.open(path, OpenMode::Write).unwrap().set_len(cut).unwrap();
            let what = format!("{} cut at {cut}", path.display());
            let outcome = intact.outcome(damaged, &what);
            assert!(last || outcome == "reported", "{what}: {outcome}");
            *counts.entry(outcome).or_insert(0) += 1;
        }
    }
    testkit::figures::note("wal-truncations", summary(&counts));
}

#[test]
fn every_flipped_bit_is_reported_or_harmless() {
    let intact = IntactLog::new();
    let mut counts = BTreeMap::new();
    for path in &intact.segments {
        let last = Some(path) == intact.segments.last();
        let bytes = intact.image.read(path).unwrap();
        // The end of the last record. Only zeros follow.
        let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() / 8 * 8 + 8;
        for bit in (0..bytes.len() * 8).step_by(testkit::scale::step()) {
            let at = bit / 8;
            let damaged = intact.image.duplicate();
            let file = damaged.open(path, OpenMode::Write).unwrap();
            file.write_at(&[bytes[at] ^ 1 << (bit % 8)], at as u64).unwrap();
            drop(file);
            let what = format!("{} bit {} of byte {at}", path.display(), bit % 8);
            let outcome = intact.outcome(damaged, &what);
            let is_after_end = at >= end;
            match outcome {
                "reported" => {}
                // The reader ignores all sectors after the one in which the log ends, because they can contain remains
                // of torn writes.
                "whole" => assert!(last && at >= end.next_multiple_of(512), "{what}"),
                // Directly after the last record, the flipped bit creates the length field of another record. This
                // record contains only zeros, so it counts as torn, and the repair removes it.
                "repaired, whole" => assert!(last && is_after_end, "{what}"),
                // The flipped bit is in a record. The log ends before this record.
                _ => assert!(last && !is_after_end, "{what}: {outcome}"),
            }
            *counts.entry(outcome).or_insert(0) += 1;
        }
    }
    testkit::figures::note("wal-bit-flips", summary(&counts));
}
