//! Tests a log that is shortened by snapshots and purges: each start finds exactly the entries after the last snapshot.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use bytes::Bytes;
use quorate_wal::{self as wal, Contents, Options, Wal};
use raftpb::wal::Snapshot;
use raftpb::{ConfState, Entry, HardState};
use std::path::Path;
use std::sync::Arc;
use testkit::Rng;
use vfs::{Fs, MemFs};

const DIR: &str = "/member/wal";

/// The expected contents of the log.
#[derive(Debug, Default)]
struct Model {
    /// The last snapshot, which the member created or received from a leader.
    snapshot: Snapshot,
    /// Index before the first entry.
    start: u64,
    entries: Vec<Entry>,
    state: HardState,
}

impl Model {
    fn last(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    fn after(&self, index: u64) -> &[Entry] {
        &self.entries[usize::try_from(index - self.start).unwrap()..]
    }

    /// Saves a few entries. They can replace uncommitted entries if the term is new.
    fn save(&mut self, wal: &mut Wal, random: &mut Rng) {
        let mut state = self.state;
        let is_new = random.one_in(5) || state.term() == 0;
        state.term = Some(state.term() + u64::from(is_new));
        state.vote = Some(state.term() % 3);
        let replaced = if is_new { random.below(self.last() - state.commit() + 1) } else { 0 };
        let first = self.last() - replaced + 1;
        let count = random.below(4_u64).max(u64::from(replaced > 0));
        let mut entries = Vec::new();
        for index in first..first + count {
            let data =
                vec![u8::try_from(random.below(256)).unwrap(); random.pick(&[0, 9, 300, 3000])];
            let (term, index) = (state.term, Some(index));
            entries.push(Entry { r#type: Some(0), term, index, data: Some(Bytes::from(data)) });
        }
        if count > 0 {
            self.entries.truncate(usize::try_from(first - 1 - self.start).unwrap());
            self.entries.extend(entries.iter().cloned());
        }
        state.commit = Some(state.commit() + random.below(self.last() - state.commit() + 1));
        self.state = state;
        wal.save(&state, &entries).unwrap();
    }

    /// Records a snapshot that the member created of its applied entries.
    fn take_snapshot(&mut self, wal: &mut Wal, random: &mut Rng) {
        let first = self.snapshot.index().max(self.start) + 1;
        if first <= self.state.commit() {
            let index = first + random.below(self.state.commit() - first + 1);
            self.record(wal, index, self.after(index - 1)[0].term());
        }
    }

    /// Records a snapshot from a leader, which replaces the log.
    fn receive_snapshot(&mut self, wal: &mut Wal, random: &mut Rng) {
        let (index, term) = (self.last() + 1 + random.below(5_u64), self.state.term().max(1));
        self.record(wal, index, term);
        (self.start, self.entries) = (index, Vec::new());
        (self.state.term, self.state.commit) = (Some(term), Some(index));
        wal.save(&self.state, &[]).unwrap();
    }

    fn record(&mut self, wal: &mut Wal, index: u64, term: u64) {
        let conf_state = Some(ConfState { voters: vec![1, 2], ..ConfState::default() });
        self.snapshot = Snapshot { index: Some(index), term: Some(term), conf_state };
        wal.save_snapshot(&self.snapshot).unwrap();
    }

    /// Starts from the last snapshot. The store has already applied some later entries.
    fn restart(&self, fs: &Arc<MemFs>, options: Options, random: &mut Rng) -> Wal {
        let snapshots = wal::valid_snapshot_entries(&**fs, Path::new(DIR)).unwrap();
        let last = snapshots.last().unwrap();
        assert_eq!((last.index(), last.term()), (self.snapshot.index(), self.snapshot.term()));
        let applied = last.index() + random.below(self.state.commit() - last.index() + 1);
        let locked = Wal::lock(Arc::clone(fs) as Arc<dyn Fs>, Path::new(DIR), last).unwrap();
        let (log, contents, data_missing_to) = locked.read(options, applied).unwrap();
        let expected = self.after(last.index());
        assert!((last.index()..=applied).contains(&data_missing_to));
        assert_eq!(contents.entries.len(), expected.len());
        for (found, entry) in contents.entries.iter().zip(expected) {
            let has_no_data = entry.index() <= data_missing_to && found.data.is_none();
            let entry =
                if has_no_data { Entry { data: None, ..entry.clone() } } else { entry.clone() };
            assert_eq!(*found, entry);
        }
        let whole = Contents {
            metadata: Bytes::from_static(b"m"),
            hard_state: self.state,
            entries: expected.to_vec(),
        };
        assert_eq!(wal::internal::read_all(&**fs, Path::new(DIR), last).unwrap(), whole);
        assert_eq!(wal::internal::verify(&**fs, Path::new(DIR), last).unwrap(), self.state);
        assert_eq!((log.last_index(), log.hard_state()), (self.last(), &self.state));
        log
    }
}

#[test]
fn each_start_reads_the_entries_after_the_last_snapshot() {
    let (mut purged, mut restarts) = (0, 0);
    for seed in 0..500 {
        let _limits = limits::draw(seed);
        let mut random = Rng::new(seed);
        let options = Options { segment_bytes: random.pick(&[300, 1000, 5000]), sync: true };
        let fs = Arc::new(MemFs::new());
        let mut wal = Wal::create(fs.clone(), Path::new(DIR), b"m", options).unwrap();
        let mut model = Model::default();
        model.save(&mut wal, &mut random);
        for _ in 0..60 {
            match random.below(13) {
                0..6 => model.save(&mut wal, &mut random),
                6 | 7 => model.take_snapshot(&mut wal, &mut random),
                8 => model.receive_snapshot(&mut wal, &mut random),
                9 => wal.prepare_segment().unwrap(),
                10 => wal.cut().unwrap(),
                11 => {
                    wal.release_lock_to(model.snapshot.index());
                    let keep = 1 + random.below(3_usize);
                    purged += wal::purge(&*fs, Path::new(DIR), keep).unwrap().len();
                }
                _ => {
                    if random.one_in(2) {
                        wal.close().unwrap()
                    } else {
                        drop(wal)
                    }
                    wal = model.restart(&fs, options, &mut random);
                    restarts += 1;
                }
            }
        }
        drop(wal);
        model.restart(&fs, options, &mut random);
    }
    assert!(purged > 500 && restarts > 500, "{purged} {restarts}");
}
