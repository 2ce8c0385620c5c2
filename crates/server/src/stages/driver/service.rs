//! Notices that this member cannot serve its clients, although it runs.

use super::recent_times::RecentTimes;
use crate::Config;
use std::time::Duration;

/// A member is cut off after this many election timeouts. A lower limit would move clients in an ordinary election.
const CUT_OFF_TIMEOUTS: u64 = 3;

/// A member that has never had a leader is not cut off before this time, because its cluster may still be starting.
const START_TIME: Duration = Duration::from_secs(60);

/// The number of writes to the log whose median counts.
const SYNC_SAMPLES: usize = 9;

/// The times are ticks, unless they are durations.
#[derive(Debug)]
pub(super) struct Service {
    limit: u64,
    /// The tick after which the member is cut off, unless it has contact with a leader before.
    contact_due: u64,
    /// The highest commit index that a leader has reported.
    committed: u64,
    /// The last tick at which the member had applied all that was committed, or applied anything.
    applied_at: u64,
    disk_waits_since: Option<Duration>,
    entries_wait_since: Option<Duration>,
    pub sync_times: RecentTimes<SYNC_SAMPLES>,
}

impl Service {
    pub(super) fn new(config: &Config, election_ticks: u32) -> Self {
        let limit = CUT_OFF_TIMEOUTS * u64::from(election_ticks);
        let start_ticks = START_TIME.as_millis() / config.heartbeat_interval.as_millis().max(1);
        Self {
            limit,
            contact_due: u64::try_from(start_ticks).unwrap_or(u64::MAX).max(limit),
            committed: 0,
            applied_at: 0,
            disk_waits_since: None,
            entries_wait_since: None,
            sync_times: RecentTimes::default(),
        }
    }

    /// Records that this member leads, or that it hears a leader that hears it too.
    pub(super) fn had_contact(&mut self, tick: u64) {
        self.contact_due = tick + self.limit;
    }

    pub(super) fn saw_commit(&mut self, index: u64) {
        self.committed = self.committed.max(index);
    }

    pub(super) fn applied_entries(&mut self, tick: u64) {
        (self.applied_at, self.entries_wait_since) = (tick, None);
    }

    pub(super) fn append_completed(&mut self, now: Duration) {
        if let Some(since) = self.disk_waits_since.take() {
            self.sync_times.push(now.saturating_sub(since));
        }
    }

    pub(super) fn tick(&mut self, tick: u64, applied: u64) {
        if applied >= self.committed {
            self.applied_at = tick;
        }
    }

    /// Records at the end of a step what the member waits for. `last_index` is `None` without a leader.
    pub(super) fn stepped(
        &mut self,
        has_appends: bool,
        applied: u64,
        last_index: Option<u64>,
        now: Duration,
    ) {
        let lacks_entries = last_index.is_some_and(|last| applied < last.max(self.committed));
        self.disk_waits_since = has_appends.then(|| self.disk_waits_since.unwrap_or(now));
        self.entries_wait_since = lacks_entries.then(|| self.entries_wait_since.unwrap_or(now));
    }

    pub(super) fn is_cut_off(&self, tick: u64) -> bool {
        tick > self.contact_due.min(self.applied_at + self.limit)
    }

    pub(super) fn disk_wait(&self, now: Duration) -> Duration {
        self.disk_waits_since.map_or(Duration::ZERO, |since| now.saturating_sub(since))
    }

    /// Returns the time since which the disk has completed no write, or no entry was applied although some wait.
    pub(super) fn waits_since(&self) -> Option<Duration> {
        self.disk_waits_since.into_iter().chain(self.entries_wait_since).min()
    }
}
