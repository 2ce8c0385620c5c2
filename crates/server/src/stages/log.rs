//! The log stage: writes entries and snapshots to the log, and reports to the driver which appends are durable. It has
//! its own thread ([`run`]), but if the member has no peers, the driver's thread runs it.

use crate::damage::finding::Part as DamagedPart;
use crate::damage::repairs::Repairs;
use crate::error::Fatal;
use crate::metrics::Metrics;
use crate::queues::driver::Input;
use crate::queues::inputs::{Results, WalSnapshot};
use crate::queues::wakeup::WakingSender;
use crate::shared::log_file::LogFile;
use crate::stages::driver::must_sync;
use crate::stages::group_commit::GroupCommitDelay;
use crate::stages::snapshot::save_snap;
use crate::stages::stage::Stage;
use crate::sync::{Mutex, Parker, Receiver, lock};
use crossbeam_channel::TryRecvError;
use raftpb::{HardState, Message, Snapshot};
use std::sync::Arc;
use std::time::Instant;
use wal::internal::stage::{Append, WalStage};
use wal::snap::Snapshotter;

/// The log stage with its channels, and the files of snapshots.
pub(crate) struct LogStage {
    pub stage: WalStage,
    /// Writes the files of snapshots from peers.
    pub snapshotter: Snapshotter,
    pub metrics: Arc<Metrics>,
    pub results: Results,
    pub file: Arc<LogFile>,
    /// Wakes the log's thread to preallocate the next segment, which it does in [`WalStage::idle`].
    pub nudge: WakingSender<()>,
    /// The index of the last snapshot that [`LogStage::record`] has recorded, or 0. An append that was already waiting
    /// can have a lower commit index. The log must not save that one: a restart would ignore the snapshot.
    pub recorded_index: u64,
    /// Whether an append has failed in a deleted log. No later one may be acknowledged.
    pub has_failed: bool,
}

impl Stage for LogStage {
    fn run(&mut self, messages: Vec<Message>) -> Result<(), Fatal> {
        let written = self.write(messages);
        self.has_failed |= written.is_err();
        self.file.unless_deleted(written)
    }
}

impl LogStage {
    fn write(&mut self, messages: Vec<Message>) -> Result<(), Fatal> {
        if self.has_failed {
            return Ok(());
        }
        let (mut group, mut finished) = (Vec::with_capacity(messages.len()), Vec::new());
        for message in messages {
            if let Some(snapshot) = &message.snapshot {
                // First write the entries that precede the snapshot.
                self.stage.step(&mut group, &mut finished)?;
                let state =
                    HardState { term: message.term, vote: message.vote, commit: message.commit };
                save_received(&mut self.stage, &self.snapshotter, &self.metrics, snapshot, state)?;
            }
            group.push(to_append(message, self.recorded_index));
        }
        failpoint::hit("raftBeforeSave");
        let busy_before = self.metrics.log.busy_nanos();
        self.stage.step(&mut group, &mut finished)?;
        if let Some(last) = finished.iter().rev().find_map(|message| message.entries.last()) {
            let took = self.metrics.log.busy_nanos() - busy_before;
            self.metrics.stages.logged(last.index(), took);
        }
        failpoint::hit("raftAfterSave");
        self.publish_end();
        for message in finished {
            self.results.send(Input::Appended(Box::new(message)));
        }
        if self.stage.wal_mut().wants_segment() {
            // If the channel is full, the thread has already been notified.
            let _ = self.nudge.try_send(());
        }
        Ok(())
    }

    /// Starts a new segment if the log is damaged. It repeats the vote and the last index, which the damage may hide.
    pub(crate) fn end_damaged_segment(&mut self, repairs: &Repairs) -> Result<(), Fatal> {
        if !self.file.is_deleted() && repairs.has(DamagedPart::Log) {
            self.stage.wal_mut().cut()?;
        }
        Ok(())
    }

    /// Lets the scrubber check the records that are written so far.
    pub(crate) fn publish_end(&mut self) {
        *self.metrics.scrub.log_end.lock() = Some(self.stage.wal_mut().written_end());
        self.file.set(self.stage.wal_mut().current_file());
    }

    /// Records a snapshot that this member has made.
    pub(crate) fn record(&mut self, snapshot: WalSnapshot) -> Result<(), Fatal> {
        let WalSnapshot { record, lock_to, done } = snapshot;
        let wal = self.stage.wal_mut();
        // Increase the log's commit index first: a restart ignores the records of snapshots above that index.
        let state = *wal.hard_state();
        if state.commit() < record.index() {
            wal.save(&HardState { commit: record.index, ..state }, &[])?;
        }
        wal.save_snapshot(&record)?;
        self.recorded_index = record.index();
        self.publish_end();
        self.stage.wal_mut().release_lock_to(lock_to);
        // The receiver may have been dropped.
        let _ = done.send(());
        Ok(())
    }
}

/// Runs the log stage on its own thread until the driver exits.
pub(crate) fn run(
    log: &Mutex<LogStage>,
    appends: &Receiver<Message>,
    snapshots: &Receiver<WalSnapshot>,
    nudges: &Receiver<()>,
    parker: &Parker,
) -> Result<(), Fatal> {
    let mut group_commit = GroupCommitDelay::default();
    let count_entries = |append: &Message| append.entries.len();
    let mut messages: Vec<Message> = Vec::new();
    let file = Arc::clone(&lock(log).file);
    loop {
        match appends.try_recv() {
            Ok(append) => messages.push(append),
            Err(TryRecvError::Disconnected) if messages.is_empty() => return Ok(()),
            Err(_) => {}
        }
        if let Ok(snapshot) = snapshots.try_recv() {
            file.unless_deleted(lock(log).record(snapshot))?;
        } else if messages.is_empty() {
            // Waiting appends have priority over the preallocation of a segment.
            if nudges.try_recv().is_ok() {
                file.unless_deleted(lock(log).stage.idle().map_err(Fatal::from))?;
            } else {
                parker.park();
            }
            continue;
        }
        messages.extend(appends.try_iter());
        group_commit.gather(&mut messages, appends, count_entries);
        let (started, entries) = (Instant::now(), messages.iter().map(count_entries).sum());
        if !messages.is_empty() {
            lock(log).run(std::mem::take(&mut messages))?;
        }
        // These appends arrived during the sync.
        messages.extend(appends.try_iter());
        if entries > 0 {
            group_commit.record_sync(started, entries, messages.iter().map(count_entries).sum());
        }
    }
}

/// Makes a received snapshot durable: its file, its record in the log, and then the hard state that makes the record
/// valid. The snapshot's database was durable before raft received the snapshot.
///
/// The hard state is synced separately, before any entry after the snapshot is written, and before the leader receives
/// the acknowledgement. If a crash could lose its commit index, the next start would ignore the snapshot's record, and
/// the later entries would follow a gap. See etcd's `raft.go` at "Force WAL to fsync its hard state".
fn save_received(
    stage: &mut WalStage,
    snapshotter: &Snapshotter,
    metrics: &Metrics,
    snapshot: &Snapshot,
    state: HardState,
) -> Result<(), Fatal> {
    failpoint::hit("raftBeforeSaveSnap");
    save_snap(metrics, snapshotter, snapshot)?;
    let metadata = snapshot.metadata.clone().unwrap_or_default();
    let record = raftpb::wal::Snapshot {
        index: metadata.index,
        term: metadata.term,
        conf_state: metadata.conf_state,
    };
    stage.wal_mut().save_snapshot(&record)?;
    failpoint::hit("raftAfterSaveSnap");
    let hard_state = HardState { commit: Some(snapshot.index()), ..state };
    let commit = Append { hard_state, entries: Vec::new(), must_sync: true, token: () };
    failpoint::hit("raftBeforeApplySnap");
    stage.step(&mut vec![commit], &mut Vec::new())?;
    failpoint::hit("raftAfterApplySnap");
    stage.wal_mut().release_lock_to(snapshot.index());
    failpoint::hit("raftAfterWALRelease");
    Ok(())
}

/// Converts an append of raft. If it has a hard state, the commit index is at least `commit_min`. The stage returns the
/// message once the entries are durable.
fn to_append(message: Message, commit_min: u64) -> Append<Message> {
    let mut hard_state =
        HardState { term: message.term, vote: message.vote, commit: message.commit };
    if hard_state.term() > 0 && hard_state.commit() < commit_min {
        hard_state.commit = Some(commit_min);
    }
    let entries = message.entries.clone();
    // The log always syncs entries, and a new term or vote. `must_sync` forces a sync in other cases.
    Append { hard_state, entries, must_sync: must_sync(&message), token: message }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::bounded;
    use raftpb::{ConfState, Entry, SnapshotMetadata};
    use std::path::Path;
    use vfs::{Fs, MemFs};

    const WAL_DIR: &str = "/wal";

    /// Returns the stage with an empty log, and the receiver of its results.
    fn log_stage(disk: &MemFs) -> (LogStage, Receiver<Input>) {
        let fs: Arc<dyn Fs> = Arc::new(disk.clone());
        let snap_dir = Path::new("/snap");
        fs.create_dir_all(snap_dir).unwrap();
        let options = wal::Options { segment_bytes: 4096, sync: true };
        let wal = wal::Wal::create(Arc::clone(&fs), WAL_DIR.as_ref(), b"m", options).unwrap();
        let (results_tx, results) = Results::channel(Arc::default());
        let log = LogStage {
            file: Arc::default(),
            has_failed: false,
            stage: WalStage::new(wal),
            snapshotter: Snapshotter::new(fs, snap_dir),
            metrics: Arc::default(),
            results: results_tx,
            nudge: WakingSender::new(bounded(1).0, &Parker::new()),
            recorded_index: 0,
        };
        (log, results)
    }

    /// Checks that a member which starts after a crash finds the snapshot at `index`.
    fn assert_found_after_a_crash(disk: &MemFs, index: u64) {
        for seed in 0..50 {
            let crashed = disk.crash(seed);
            let records = wal::valid_snapshot_entries(&crashed, WAL_DIR.as_ref()).unwrap();
            assert_eq!(records.last().map(|record| record.index()), Some(index), "seed {seed}");
        }
    }

    #[test]
    fn the_record_of_a_local_snapshot_survives_a_crash() {
        let disk = MemFs::new();
        let (mut log, results) = log_stage(&disk);
        let entries = (1..=5).map(|index| {
            let (index, term, data) = (Some(index), Some(1), Some("entry".into()));
            Entry { index, term, data, ..Entry::default() }
        });
        // The member has applied more entries than the log knows to be committed.
        let (term, vote, commit) = (Some(1), Some(0), Some(2));
        let entries = entries.collect();
        log.run(vec![Message { entries, term, vote, commit, ..Message::default() }]).unwrap();
        let (done, mut recorded) = tokio::sync::oneshot::channel();
        let record =
            raftpb::wal::Snapshot { index: Some(4), term, conf_state: Some(ConfState::default()) };
        log.record(WalSnapshot { record, lock_to: 0, done }).unwrap();
        assert_eq!((results.len(), recorded.try_recv()), (1, Ok(())));
        assert_found_after_a_crash(&disk, 4);
    }

    #[test]
    fn an_append_with_an_older_commit_index_does_not_invalidate_a_snapshot() {
        let disk = MemFs::new();
        let (mut log, _results) = log_stage(&disk);
        let (term, vote) = (Some(1), Some(0));
        let entry = |index: u64| Entry { index: Some(index), term, ..Entry::default() };
        let append = |entries: Vec<Entry>, commit: u64| {
            vec![Message { entries, term, vote, commit: Some(commit), ..Message::default() }]
        };
        log.run(append((1..=5).map(entry).collect(), 1)).unwrap();
        let (done, _recorded) = tokio::sync::oneshot::channel();
        let record =
            raftpb::wal::Snapshot { index: Some(4), term, conf_state: Some(ConfState::default()) };
        log.record(WalSnapshot { record, lock_to: 0, done }).unwrap();
        // Raft created this append before entry 4 was committed.
        log.run(append(vec![entry(6)], 2)).unwrap();
        assert_found_after_a_crash(&disk, 4);
    }

    #[test]
    fn an_acknowledged_snapshot_survives_a_crash() {
        let disk = MemFs::new();
        let (mut log, results) = log_stage(&disk);
        let conf_state = Some(ConfState { voters: vec![1, 2], ..ConfState::default() });
        let metadata = SnapshotMetadata { conf_state, index: Some(10), term: Some(2) };
        let snapshot = Snapshot { data: Some("state".into()), metadata: Some(metadata) };
        let (term, vote, commit) = (Some(2), Some(0), Some(10));
        let message =
            Message { snapshot: Some(snapshot), term, vote, commit, ..Message::default() };
        log.run(vec![message]).unwrap();
        assert_eq!(results.len(), 1);
        assert_found_after_a_crash(&disk, 10);
    }
}
