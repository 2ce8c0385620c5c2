//! Judges the disk of this member's log. A member whose disk is stalled should not lead.
//!
//! The other members can commit entries without the leader's disk, so clients do not notice the stall. But entries that
//! the disk has not written stay in memory, and the leader does not count towards the quorum: in a cluster of three,
//! nothing can be committed if another member fails.
//!
//! A transfer stops all writes for an election, so it needs proof that other disks are better: the other members have
//! committed all entries that this disk is writing, and one sync here takes much longer than their whole commit. The times of
//! the two completions prove nothing, because an entry can wait for an earlier sync on one disk only.

use super::recent_times::RecentTimes;
use std::time::Duration;

/// The number of writes whose median counts.
const SYNC_SAMPLES: usize = 9;

/// Counts the ticks by which the local log is slower than the quorum, while it completes none of its writes (appends).
#[derive(Debug, Default)]
pub(super) struct LogDisk {
    /// The log has completed no append since this time, although it has some.
    pub waits_since: Option<Duration>,
    pub sync_times: RecentTimes<SYNC_SAMPLES>,
    last: Commit,
    /// The value of `last` at the first tick without a completed append.
    awaited: Option<Commit>,
    /// The ticks for which the log has completed no append.
    ticks: u32,
    /// Number of ticks that count as one for `DISK_STALL_TICKS`. It is 1 unless the time between two ticks is shorter
    /// than `NORMAL_TICK`. With such short ticks, a sync of normal length would otherwise count as a stall.
    divisor: u32,
}

/// An entry, and the ticks that its commit has taken so far.
#[derive(Debug, Default, Clone, Copy)]
struct Commit {
    index: u64,
    ticks: u32,
}

/// The default time between two ticks.
const NORMAL_TICK: Duration = Duration::from_millis(100);

limits::limit! {
    /// Number of ticks without a completed append after which a leader tries to transfer the leadership. It retries at
    /// the same interval. The value equals the default election timeout. If ticks are shorter than `NORMAL_TICK`,
    /// several of them count as one (`LogDisk::divisor`).
    pub(super) const DISK_STALL_TICKS: u32 = 10, random_min 1;
}

impl LogDisk {
    /// `tick` is the time between two ticks.
    pub(super) fn new(tick: Duration) -> Self {
        let divisor = NORMAL_TICK.as_millis().div_ceil(tick.as_millis().max(1));
        let divisor = u32::try_from(divisor).unwrap_or(u32::MAX);
        Self { divisor, ..Self::default() }
    }

    pub(super) fn stepped(&mut self, has_appends: bool, now: Duration) {
        self.waits_since = has_appends.then(|| self.waits_since.unwrap_or(now));
    }

    pub(super) fn append_completed(&mut self, now: Duration) {
        (self.awaited, self.ticks) = (None, 0);
        if let Some(since) = self.waits_since.take() {
            self.sync_times.push(now.saturating_sub(since));
        }
    }

    /// Returns true if the disk has been stalled for [`DISK_STALL_TICKS`]. A leader then starts to count again.
    pub(super) fn tick(&mut self, leads: bool, last_index: u64, committed: u64) -> bool {
        let waits = self.waits_since.is_some();
        if self.last.index != last_index {
            self.last = Commit { index: last_index, ticks: 0 };
        }
        self.awaited = (leads && waits).then(|| self.awaited.unwrap_or(self.last));
        for commit in self.awaited.iter_mut().chain([&mut self.last]) {
            commit.ticks = commit.ticks.saturating_add((commit.index > committed).into());
        }
        self.ticks = if waits { self.ticks + 1 } else { 0 };
        let commit_ticks = self.awaited.map_or(0, |commit| commit.ticks);
        let is_stalled =
            self.ticks.saturating_sub(commit_ticks) / self.divisor >= DISK_STALL_TICKS.get();
        if is_stalled && leads {
            self.ticks = commit_ticks;
        }
        is_stalled
    }
}
