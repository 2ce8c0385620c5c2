//! Reads the logs of etcd and Quorate members, and compares them.

use raftpb::Entry;
use std::collections::BTreeMap;
use std::path::Path;
use vfs::OsFs;

/// The entries of a log after its first snapshot.
#[derive(Clone, Debug, Default)]
pub struct Log {
    /// The index of the snapshot before the first entry, or 0.
    pub start: u64,
    /// The last known commit index.
    pub commit: u64,
    /// The entries by index.
    pub entries: BTreeMap<u64, Entry>,
}

/// Reads a member's log, from its start if possible. If the member received a snapshot from a leader, the log is read
/// from there. The member may be running.
///
/// # Panics
/// If the log cannot be read.
#[must_use]
pub fn read_log(data_dir: &Path) -> Log {
    let dir = data_dir.join("member/wal");
    let records = wal::valid_snapshot_entries(&OsFs, &dir).expect("the log can be read");
    let mut log = None;
    for record in &records {
        // A snapshot from a leader leaves a gap in the log, so it cannot be read from earlier snapshots.
        if let Ok(contents) = wal::internal::read_all(&OsFs, &dir, record) {
            log = Some((record.index(), contents));
            break;
        }
    }
    let (start, contents) = log.expect("the log can be read from one of its snapshots");
    let commit = contents.hard_state.commit();
    let entries = contents.entries.into_iter().map(|entry| (entry.index(), entry)).collect();
    Log { start, commit, entries }
}

impl Log {
    /// Asserts that the committed entries that exist in both logs have the same term, type and data. Returns the number
    /// of these entries.
    ///
    /// # Panics
    /// If an entry differs.
    pub fn assert_agrees(&self, other: &Log) -> u64 {
        let commit = self.commit.min(other.commit);
        let mut compared = 0;
        for (index, entry) in self.entries.range(..=commit) {
            let Some(other_entry) = other.entries.get(index) else { continue };
            let parts = |entry: &Entry| (entry.term(), entry.r#type(), entry.data().to_vec());
            assert_eq!(parts(entry), parts(other_entry), "entry {index}");
            compared += 1;
        }
        compared
    }
}
