//! Automatic compaction: which revision to compact, and when.
//!
//! The task `compact` in `tasks/mod.rs` calls [`Compactor::step`] with the time and the current revision, and proposes the
//! compaction that it returns. Only the leader compacts, but all members record revisions, so that a new leader can
//! continue at once. A [`Compactor`] has no clock and no task.
//!
//! Source: etcd `server/etcdserver/api/v3compactor`.

use crate::config::AutoCompaction;
use mvcc::Gaps;
use std::collections::VecDeque;
use std::time::Duration;

/// After the first periodic compaction, the next ones are due at least once an hour, even if the period is longer.
const HOUR: Duration = Duration::from_secs(3600);

/// Number of times that the current revision is recorded in a period, or in an hour if the period is longer.
const RECORDS_PER_PERIOD: u32 = 10;

/// Minimum time between two records. The configured period can be 0, and the task must still pause between steps.
const RECORD_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// Time between two checks with [`AutoCompaction::Revision`].
const REVISION_CHECK_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// Selects the revisions to compact.
#[derive(Debug)]
pub(crate) struct Compactor {
    keep: AutoCompaction,
    /// The recorded revisions, the oldest first; empty with [`AutoCompaction::Revision`]. Once a period has passed, the
    /// first one was current about a period ago.
    revisions: VecDeque<i64>,
    wake_at: Duration,
    /// The last revision that this member has compacted automatically, or 0.
    last_compacted: i64,
    /// The time of the last successful compaction, or of the start.
    last_compacted_at: Duration,
    /// Whether this member has attempted a compaction. The first attempt waits for a whole period.
    has_attempted: bool,
    /// The time before the start that `revisions` covered.
    recalled: Duration,
}

impl Compactor {
    pub(crate) fn new(keep: AutoCompaction, now: Duration, revision: i64) -> Self {
        let mut compactor = Self {
            keep,
            revisions: VecDeque::new(),
            wake_at: Duration::ZERO,
            last_compacted: 0,
            last_compacted_at: now,
            has_attempted: false,
            recalled: Duration::ZERO,
        };
        compactor.record(now, revision);
        compactor
    }

    /// Adds the records from before the start, so that a member that restarts often still compacts. `older_than` returns
    /// the last revision of at least this age.
    pub(crate) fn recall(&mut self, older_than: impl Fn(Duration) -> Option<i64>) {
        let AutoCompaction::Periodic(period) = self.keep else { return };
        while self.recalled + self.step_interval() <= period
            && let Some(revision) = older_than(self.recalled + self.step_interval())
        {
            self.revisions.push_front(revision);
            self.recalled += self.step_interval();
        }
    }

    /// Returns the time at which [`Compactor::step`] is due.
    pub(crate) fn wake_at(&self) -> Duration {
        self.wake_at
    }

    /// Returns the interval between two steps, which is also the time until a failed compaction is repeated. It is not
    /// the retention period. Each step records the current revision in periodic mode, and nothing in revision mode.
    pub(crate) fn step_interval(&self) -> Duration {
        match self.keep {
            AutoCompaction::Periodic(period) => {
                (period.min(HOUR) / RECORDS_PER_PERIOD).max(RECORD_INTERVAL_MIN)
            }
            AutoCompaction::Revision(_) => REVISION_CHECK_INTERVAL,
        }
    }

    /// Returns the revision to compact now, if any. `revision` is the current revision. If a revision is returned, the
    /// caller must report the result with [`Compactor::compacted`] before it calls this function again.
    pub(crate) fn step(
        &mut self,
        now: Duration,
        revision: i64,
        gaps: &Gaps,
        is_leader: bool,
    ) -> Option<i64> {
        if now < self.wake_at {
            return None;
        }
        let due = if is_leader { self.due_revision(now, revision, gaps) } else { None };
        if due.is_none() {
            self.record(now, revision);
        }
        due
    }

    /// Returns the revision to compact, if it is time for a compaction.
    fn due_revision(&self, now: Duration, revision: i64, gaps: &Gaps) -> Option<i64> {
        match self.keep {
            AutoCompaction::Periodic(period) => {
                // Compat: if the period is longer than an hour, only the first compaction waits for the whole period.
                // Later compactions run every hour.
                let wait =
                    if self.has_attempted { period.min(HOUR) } else { period - self.recalled };
                let oldest = *self.revisions.front()?;
                let is_due = now.saturating_sub(self.last_compacted_at) >= wait
                    && oldest != self.last_compacted;
                is_due.then_some(oldest)
            }
            AutoCompaction::Revision(keep) => {
                let oldest = gaps.before(revision, keep);
                (oldest > 0 && oldest != self.last_compacted).then_some(oldest)
            }
        }
    }

    /// Handles the result of a compaction: the compacted revision, or `None` after a failure. `revision` is the current
    /// one.
    pub(crate) fn compacted(&mut self, compacted: Option<i64>, now: Duration, revision: i64) {
        // Compat: even after a failed first attempt, later attempts no longer wait for the whole period.
        self.has_attempted = true;
        if let Some(compacted) = compacted {
            self.last_compacted = compacted;
            self.last_compacted_at = now;
        }
        self.record(now, revision);
    }

    /// Records the current revision, drops a record that is no longer needed, and schedules the next step.
    fn record(&mut self, now: Duration, revision: i64) {
        if let AutoCompaction::Periodic(period) = self.keep {
            self.revisions.push_back(revision);
            // One record more than there are intervals in a period, so that the oldest record is a period old.
            let records_max = period.as_nanos() / self.step_interval().as_nanos() + 1;
            if self.revisions.len() as u128 > records_max {
                self.revisions.pop_front();
            }
        }
        self.wake_at = now + self.step_interval();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Runs a compactor for `minutes` minutes. Minutes are counted from 1, and the current revision equals the minute.
    /// Returns the minute and the compacted revision of each compaction.
    fn run(keep: AutoCompaction, minutes: u32, is_leader: impl Fn(i64) -> bool) -> Vec<(i64, i64)> {
        let minute = |now: Duration| {
            i64::try_from(now.as_secs() / 60).expect("the minutes fit in an i64") + 1
        };
        let mut compactor = Compactor::new(keep, Duration::ZERO, 1);
        let mut compactions = Vec::new();
        while compactor.wake_at() <= MINUTE * minutes {
            let now = compactor.wake_at();
            if let Some(revision) =
                compactor.step(now, minute(now), Gaps::NONE, is_leader(minute(now)))
            {
                compactions.push((minute(now), revision));
                compactor.compacted(Some(revision), now, minute(now));
            }
        }
        compactions
    }

    #[test]
    fn a_retention_below_an_hour_compacts_once_per_retention_period() {
        let compactions = run(AutoCompaction::Periodic(10 * MINUTE), 40, |_| true);
        // There is no compaction in the first period. Each compaction uses the revision that was recorded about a
        // period earlier.
        assert_eq!(compactions, [(11, 1), (21, 10), (31, 20), (41, 30)]);
    }

    #[test]
    fn a_retention_above_an_hour_compacts_hourly() {
        let compactions = run(AutoCompaction::Periodic(120 * MINUTE), 250, |_| true);
        // The first compaction waits for the whole period, and later ones for an hour. The revision is recorded every 6
        // minutes, so up to 6 minutes more than the period are kept.
        assert_eq!(compactions, [(121, 1), (181, 55), (241, 115)]);
    }

    #[test]
    fn the_time_before_a_restart_counts_towards_the_retention() {
        let mut compactor =
            Compactor::new(AutoCompaction::Periodic(10 * MINUTE), Duration::ZERO, 100);
        compactor.recall(|age| (age <= 7 * MINUTE).then(|| 100 - age.as_secs().cast_signed() / 60));
        assert_eq!(
            [1, 2, 3].map(|minute| compactor.step(MINUTE * minute, 100, Gaps::NONE, true)),
            [None, None, Some(93)]
        );
    }

    #[test]
    fn only_the_leader_compacts() {
        let keep = AutoCompaction::Periodic(10 * MINUTE);
        assert_eq!(run(keep, 60, |_| false), []);
        // A new leader has recorded the revision that was current a period ago.
        assert_eq!(run(keep, 40, |minute| minute > 25)[0], (26, 15));
    }

    #[test]
    fn a_failed_compaction_is_retried_at_the_next_check() {
        let mut compactor =
            Compactor::new(AutoCompaction::Periodic(10 * MINUTE), Duration::ZERO, 1);
        for minute in 1..10 {
            assert_eq!(compactor.step(MINUTE * minute, 5, Gaps::NONE, true), None);
        }
        assert_eq!(compactor.step(MINUTE * 10, 6, Gaps::NONE, true), Some(1));
        compactor.compacted(None, MINUTE * 10, 6);
        assert_eq!(compactor.step(MINUTE * 11, 7, Gaps::NONE, true), Some(1));
        compactor.compacted(None, MINUTE * 11, 7);
        // Revision 1 has been dropped from the records by now, so the next attempt uses a later one.
        assert_eq!(compactor.step(MINUTE * 12, 8, Gaps::NONE, true), Some(5));
    }

    #[test]
    fn the_same_revision_is_not_compacted_twice() {
        let mut compactor = Compactor::new(AutoCompaction::Revision(10), Duration::ZERO, 1);
        assert_eq!(compactor.step(MINUTE, 100, Gaps::NONE, true), None, "no check is due");
        assert_eq!(
            compactor.step(MINUTE * 5, 10, Gaps::NONE, true),
            None,
            "all revisions are kept"
        );
        assert_eq!(compactor.step(MINUTE * 10, 25, Gaps::NONE, true), Some(15));
        compactor.compacted(Some(15), MINUTE * 10, 25);
        assert_eq!(compactor.step(MINUTE * 15, 25, Gaps::NONE, true), None);
        assert_eq!(compactor.step(MINUTE * 20, 26, Gaps::NONE, true), Some(16));
    }
}
