//! Reads the committed entries of a log while its member appends to it.

use crate::scan::{Record, Scan, Source};
use crate::segment::{self, Name};
use crate::{Error, Result};
use raftpb::Entry;
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use vfs::{Fs, OpenMode};

/// A position in a log. It takes no lock, so a purge can overtake it.
#[derive(Debug)]
pub struct Tail {
    fs: Arc<dyn Fs>,
    dir: PathBuf,
    segment: Name,
    /// The offset and the running CRC after the last record that was read from `segment`.
    position: Option<(u64, u32)>,
    /// The index of the next entry to return, with which `entries` starts.
    next: u64,
    entries: VecDeque<Entry>,
    /// No later record replaces the entries up to this index.
    committed: u64,
}

impl Tail {
    /// Starts before the entry `index`.
    ///
    /// # Errors
    /// [`Error::NoSegment`] if the entry was purged.
    pub fn new(fs: Arc<dyn Fs>, dir: PathBuf, index: u64) -> Result<Self> {
        let segment = segment::from_index(&*fs, &dir, index)?[0];
        Ok(Self {
            fs,
            dir,
            segment,
            position: None,
            next: index,
            entries: VecDeque::new(),
            committed: 0,
        })
    }

    /// Returns the number of segments that a purge must keep.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub fn segment_count(&self) -> Result<usize> {
        Ok(segment::list(&*self.fs, &self.dir)?
            .iter()
            .filter(|name| **name >= self.segment)
            .count())
    }

    /// Passes committed entries to `visit` until it returns false, or the written records end. The log records its commit
    /// index late, so the caller supplies the index and the term of an entry that it has `applied`.
    ///
    /// Damage in the last segment looks like a write in progress, and is no error.
    ///
    /// # Errors
    /// If the next entry is purged, damaged, or replaced by a snapshot.
    pub fn read(
        &mut self,
        applied: (u64, u64),
        visit: &mut dyn FnMut(&Entry) -> bool,
    ) -> Result<()> {
        loop {
            // A segment is complete if its successor existed before the read.
            let successor = segment::list(&*self.fs, &self.dir)?
                .into_iter()
                .find(|name| name.seq == self.segment.seq + 1);
            let path = self.segment.path(&self.dir);
            let file = self.fs.open(&path, OpenMode::Read)?;
            let mut scan = Scan::new(vec![Source { path, seq: self.segment.seq, file: &*file }])?;
            if let Some((offset, crc)) = self.position {
                scan.skip_to(offset, crc)?;
            }
            while self.visit_committed(applied, visit) {
                match (scan.next_record(), successor) {
                    (Ok(Some(record)), _) => {
                        self.add(record, &scan)?;
                        self.position = Some((scan.offset(), scan.crc()));
                    }
                    (Ok(None), Some(successor)) => {
                        // A purge truncates the file after it has removed the name.
                        self.fs.open(&self.segment.path(&self.dir), OpenMode::Read)?;
                        (self.segment, self.position) = (successor, None);
                        break;
                    }
                    (Err(error), Some(_)) => return Err(error),
                    (_, None) => break,
                }
            }
            if successor != Some(self.segment) {
                return Ok(());
            }
        }
    }

    fn visit_committed(
        &mut self,
        (index, term): (u64, u64),
        visit: &mut dyn FnMut(&Entry) -> bool,
    ) -> bool {
        // Earlier entries of the same leader precede the applied entry in every log.
        let index = index.min(self.last_index());
        if self.term_of(index) == Some(term) {
            self.committed = self.committed.max(index);
        }
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.index() <= self.committed) {
            self.next += 1;
            if !visit(&entry) {
                return false;
            }
        }
        true
    }

    fn add(&mut self, record: Record, scan: &Scan<'_>) -> Result<()> {
        match record {
            Record::Entry(entry) => {
                if entry.index() > self.last_index() + 1 {
                    return Err(scan.corrupt_record("the next entry", "a gap"));
                }
                while self.entries.pop_back_if(|last| last.index() >= entry.index()).is_some() {}
                self.entries.extend((entry.index() >= self.next).then_some(entry));
            }
            Record::State(state) => {
                self.committed = self.committed.max(state.commit().min(self.last_index()))
            }
            Record::Snapshot(snapshot)
                if snapshot.index() >= self.next
                    && self.term_of(snapshot.index()) != snapshot.term =>
            {
                return Err(Error::Superseded { start: self.next, snapshot: snapshot.index() });
            }
            Record::Snapshot(_) | Record::Metadata(_) => {}
        }
        Ok(())
    }

    fn last_index(&self) -> u64 {
        (self.next + self.entries.len() as u64).saturating_sub(1)
    }

    fn term_of(&self, index: u64) -> Option<u64> {
        self.entries.get(usize::try_from(index.checked_sub(self.next)?).ok()?).map(Entry::term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Wal};
    use raftpb::HardState;
    use std::ops::RangeInclusive;

    fn open() -> (Wal, Tail) {
        let fs = Arc::new(vfs::MemFs::new());
        let wal = Wal::create(
            fs.clone(),
            "/wal".as_ref(),
            b"m",
            Options { segment_bytes: 1024, sync: true },
        );
        (wal.unwrap(), Tail::new(fs, "/wal".into(), 1).unwrap())
    }

    fn save(wal: &mut Wal, term: u64, indexes: RangeInclusive<u64>, commit: u64) {
        let (term, data) = (Some(term), Some(vec![1; 400].into()));
        let entries = indexes.map(|index| Entry {
            index: Some(index),
            term,
            data: data.clone(),
            ..Entry::default()
        });
        wal.save(&HardState { term, vote: None, commit: Some(commit) }, &Vec::from_iter(entries))
            .unwrap();
    }

    fn terms(tail: &mut Tail, applied: (u64, u64)) -> Result<Vec<u64>> {
        let mut terms = Vec::new();
        tail.read(applied, &mut |entry| {
            terms.push(entry.term());
            true
        })?;
        Ok(terms)
    }

    #[test]
    fn replaced_entries_are_never_returned() {
        let (mut wal, mut tail) = open();
        save(&mut wal, 1, 1..=5, 1);
        assert_eq!(
            terms(&mut tail, (4, 2)).unwrap(),
            [1],
            "the member applies entries before it writes them"
        );
        save(&mut wal, 2, 3..=5, 1);
        assert_eq!(terms(&mut tail, (4, 2)).unwrap(), [1, 2, 2]);
        assert_eq!(terms(&mut tail, (5, 2)).unwrap(), [2]);
    }

    #[test]
    fn a_received_snapshot_does_not_commit_the_entries_before_it() {
        let (mut wal, mut tail) = open();
        save(&mut wal, 1, 1..=5, 1);
        let conf_state = Some(raftpb::ConfState::default());
        wal.save_snapshot(&raftpb::wal::Snapshot { index: Some(4), term: Some(2), conf_state })
            .unwrap();
        save(&mut wal, 2, 5..=5, 5);
        assert!(matches!(terms(&mut tail, (5, 2)), Err(Error::Superseded { start: 2, .. })));
    }
}
