//! Leadership transfer away from a leader whose disk is stalled.
//!
//! The other members can commit entries without the leader's disk, so clients do not notice the stall. But entries that
//! the disk has not written stay in memory, and the disk counts as a failed member: in a cluster of three, nothing can
//! be committed if another member fails. So the leader transfers the leadership, as for an operator's request, which
//! etcd members support too.

use raft::Status;
use raft::tracker::ProgressState;
use std::time::Duration;

/// Counts the ticks in which appends are outstanding and the log completes none.
#[derive(Debug)]
pub(super) struct DiskStall {
    ticks: u32,
    /// Number of ticks in `NORMAL_TICK`, rounded up. The limit is multiplied by it, so that a sync of normal length is
    /// no stall if ticks are short.
    divisor: u32,
}

/// The default time between two ticks.
const NORMAL_TICK: Duration = Duration::from_millis(100);

limits::limit! {
    /// Ticks without a reply of the log after which a leader transfers the leadership, and repeats the attempt. By
    /// default, followers wait as long for a silent leader.
    pub(super) const DISK_STALL_TICKS: u32 = 10, least 1;
}

impl DiskStall {
    /// `tick` is the time between two ticks.
    pub(super) fn new(tick: Duration) -> Self {
        let divisor = NORMAL_TICK.as_millis().div_ceil(tick.as_millis().max(1));
        Self { ticks: 0, divisor: u32::try_from(divisor).unwrap_or(u32::MAX) }
    }

    /// Records that the log has completed an append.
    pub(super) fn append_completed(&mut self) {
        self.ticks = 0;
    }

    /// Counts a tick; `has_outstanding` is true if appends are outstanding. Returns true if the disk has been stalled
    /// for [`DISK_STALL_TICKS`], and then starts to count again.
    pub(super) fn tick(&mut self, has_outstanding: bool) -> bool {
        self.ticks = if has_outstanding { self.ticks + 1 } else { 0 };
        let is_stalled = self.ticks / self.divisor >= DISK_STALL_TICKS.get();
        if is_stalled {
            self.ticks = 0;
        }
        is_stalled
    }
}

/// Returns the voter that should lead instead of this member: the one with the longest log. Returns `None` unless a
/// quorum has entries that this member's disk has not written, because otherwise the other disks are no faster. Members
/// that do not respond are in state `Probe`, and are not eligible.
pub(super) fn transfer_target(status: &Status) -> Option<u64> {
    let own = status.basic.id;
    let committed = status.basic.hard_state.commit();
    if status.progress.get(&own)?.matched >= committed {
        return None;
    }
    let others = status.progress.iter().filter(|(id, progress)| {
        **id != own
            && !progress.is_learner
            && progress.state == ProgressState::Replicate
            && progress.matched >= committed
    });
    others.max_by_key(|(_, progress)| progress.matched).map(|(id, _)| *id)
}
