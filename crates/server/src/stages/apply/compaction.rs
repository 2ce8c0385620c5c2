//! Compactions, which run in steps between the batches of entries. After a compaction, the unused space of the store is
//! reclaimed.
//!
//! The failpoints have etcd's names, so that etcd's tests can enable them.

use super::{ApplyStage, EventHandler};
use crate::error::Fatal;
use crate::queues::inputs::Defragmentation;
use crate::shared::Shared;
use backend::THOROUGH_PERCENT;
use mvcc::{KeyHash, Progress};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

limits::limit! {
    /// Maximum number of compaction steps that run in a row before entries are applied again. Together they take about
    /// a millisecond, during which requests wait. They are enough to compact a small store.
    pub(super) const COMPACTION_STEPS_MAX: usize = 4, random_min 1;
    /// Minimum number of unused bytes in the store's current file (segment) for which a compaction ends this file
    /// early. Space is only reclaimed in files that have ended. Most files end when they are full.
    pub(super) const UNUSED_BYTES_MIN: u64 = 1 << 20, random_min 1;
}

/// Minimum unused part of the current segment, in percent, for which a compaction seals the segment early.
const UNUSED_PERCENT_MIN: u64 = 50;

/// The rate of writes above which the interval between two steps shrinks in proportion. With the default interval, a compaction
/// then reads the history at least five times as fast as clients write it.
const UNHURRIED_BYTES_PER_SECOND: f64 = 20e6;

/// Entries wait for about a millisecond in each turn.
const TURNS_MAX: u128 = 16;

/// The times at which the steps of compactions start.
pub(super) struct Pace {
    pub next_step: Instant,
    measured_from: Instant,
    /// The bytes of all applied entries at that time.
    applied_bytes: u64,
}

impl Pace {
    pub(super) fn new(shared: &Shared) -> Self {
        let measured_from = Instant::now();
        let applied_bytes = shared.snapshots.applied_bytes.load(Ordering::Relaxed);
        Self {
            next_step: measured_from + shared.config.store.compaction_pause,
            measured_from,
            applied_bytes,
        }
    }

    /// Returns the number of turns that are due. Above the unhurried rate, it includes those that a long batch has displaced.
    pub(super) fn take_turns(&mut self, shared: &Shared) -> u128 {
        let now = Instant::now();
        // Entries arrive in batches, so a single interval does not show their rate.
        let seconds = (now - self.measured_from).as_secs_f64().max(0.1);
        let bytes = shared.snapshots.applied_bytes.load(Ordering::Relaxed) - self.applied_bytes;
        let speedup = bytes as f64 / seconds / UNHURRIED_BYTES_PER_SECOND;
        let interval = shared.config.store.compaction_pause.div_f64(speedup.max(1.0));
        let missed = (now - self.next_step).as_micros().checked_div(interval.as_micros());
        if seconds > 1.0 {
            *self = Self::new(shared);
        }
        self.next_step = now + interval;
        missed.filter(|_| speedup > 1.0).map_or(1, |missed| missed.clamp(1, TURNS_MAX))
    }
}

impl<O: EventHandler> ApplyStage<O> {
    /// Ends (seals) the segment to which the store appends, and starts a new one, if the unused part reaches both
    /// minimums. The store reclaims space only in sealed segments.
    pub(super) fn end_segment(&mut self, unused_bytes_min: u64, unused_percent_min: u64) {
        let (_, store) = self.machine.mvcc_and_store();
        if store.end_segment(unused_bytes_min, unused_percent_min) {
            self.machine.commit_local_changes();
        }
    }

    /// See [`ApplyRequest::EndSegment`].
    pub(super) fn end_segment_before(&mut self, index: u64) {
        if self.machine.mvcc_and_store().1.end_segment_before(index) {
            self.machine.commit_local_changes();
        }
        self.notify_store();
    }

    /// Runs a part of the current compaction, if there is one, and wakes the store's thread. Sets the flag
    /// `compacting` if more steps remain.
    pub(crate) fn continue_compaction(&mut self) -> Result<(), Fatal> {
        self.compacting = self.is_stalled() || self.compact()?;
        self.notify_store();
        Ok(())
    }

    /// Runs up to `COMPACTION_STEPS_MAX` steps of the current compaction. Returns true if more steps remain.
    fn compact(&mut self) -> Result<bool, Fatal> {
        if !self.machine.mvcc().is_compacting() {
            return Ok(false);
        }
        // `self.compaction` has the start time and the longest pause of the compaction. It is `None` before the first
        // step.
        if self.compaction.is_none() {
            failpoint::hit("compactBeforeCommitScheduledCompact");
            failpoint::hit("compactAfterCommitScheduledCompact");
        } else if self.shared.is_space_short() {
            // The hash reads the whole history before any of it is freed. That of a small store is complete by now.
            self.machine.mvcc_and_store().0.skip_compaction_hash();
        }
        failpoint::hit("compactAfterAcquiredBatchTxLock");
        let started = Instant::now();
        let (compaction_started, longest) = self.compaction.unwrap_or((started, Duration::ZERO));
        let mut finished = false;
        for _ in 0..COMPACTION_STEPS_MAX.get() {
            finished = self.compaction_step()?;
            if finished {
                break;
            }
        }
        // In the metrics, a pause is the time for which these steps have blocked the applying of entries.
        let (metrics, pause) = (&self.shared.metrics.compactions, started.elapsed());
        metrics.pauses.record(pause);
        metrics.revisions.set_total(self.machine.mvcc().pruned_count());
        let longest = longest.max(pause);
        self.compaction = Some((compaction_started, longest));
        if finished {
            metrics.pauses_max.record(longest);
            metrics.totals.record(compaction_started.elapsed());
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            metrics.last.set(i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
            self.compaction = None;
        }
        // A client may have requested another compaction while this one was running.
        Ok(!finished || self.machine.mvcc().is_compacting())
    }

    /// Runs a step of the current compaction. Returns true if it was the last one.
    fn compaction_step(&mut self) -> Result<bool, Fatal> {
        let revisions = self.shared.config.store.compaction_batch;
        let budget = mvcc::Budget { revisions, ..mvcc::Budget::default() };
        let (mvcc, store) = self.machine.mvcc_and_store();
        match mvcc.compaction_step(store, budget)? {
            Progress::Idle | Progress::Working => {
                failpoint::hit("compactBeforeCommitBatch");
                mvcc.publish();
                failpoint::hit("compactAfterCommitBatch");
                Ok(false)
            }
            Progress::Finished { revision, hash } => {
                // No entry of the log records the end of a compaction, so it needs its own commit.
                failpoint::hit("compactBeforeSetFinishedCompact");
                self.machine.commit_local_changes();
                failpoint::hit("compactAfterSetFinishedCompact");
                tracing::info!(
                    compact_revision = revision,
                    hash = hash.map(|hash| hash.hash),
                    "finished scheduled compaction"
                );
                // Compat: etcd logs this line. `mvcc.compaction_step` has already stored the hash.
                if let Some(KeyHash { hash, compact_revision, hash_revision: revision }) = hash {
                    tracing::info!(hash, revision, compact_revision, "storing new hash");
                }
                self.shared.compacted.send_replace(revision);
                self.end_segment(UNUSED_BYTES_MIN.get(), UNUSED_PERCENT_MIN);
                self.defragment_after_compaction();
                Ok(true)
            }
        }
    }

    /// Processes the defragmentation requests that waited for the end of a compaction. They wait again if another
    /// compaction is pending.
    pub(super) fn defragment_after_compaction(&mut self) {
        for request in std::mem::take(&mut self.waiting_defragmentations) {
            self.defragment(request);
        }
    }

    pub(super) fn defragment(&mut self, request: Defragmentation) {
        if self.machine.mvcc().is_compacting() {
            return self.waiting_defragmentations.push(request);
        }
        self.end_segment(1, if request.removes_all { 0 } else { THOROUGH_PERCENT });
        self.store.defragment(request);
    }
}
