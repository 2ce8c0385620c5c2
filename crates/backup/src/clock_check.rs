//! Keeps the times of one wrong clock out of the backup.
//!
//! The *origin* of a reading is the time of day minus the monotonic time. It changes only if the clock jumps.

use crate::millis;
use crate::peers::Peers;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Clocks that differ by at most this time agree.
pub(crate) const TOLERANCE_MILLIS: i64 = 3_000;

/// Times never decrease within a timeline. So it ends if it is further ahead of the clock.
pub(crate) const SET_BACK_MAX_MILLIS: i64 = 60_000;

/// The readings of a member's clocks.
#[derive(Debug, Clone, Copy)]
pub struct Now {
    /// The time since the start of the member.
    pub monotonic: Duration,
    /// The time of day, which can jump.
    pub unix_millis: i64,
}

pub(crate) fn origin(unix_millis: i64, monotonic: Duration) -> i64 {
    unix_millis.saturating_sub(millis(monotonic))
}

/// The knowledge about a member's clock.
#[derive(Clone, Copy, Default)]
pub(crate) struct ClockCheck {
    /// The origin at the last poll at which the peers have not contradicted the clock.
    confirmed: i64,
    /// Whether most members had another time at the last poll.
    pub is_outvoted: bool,
}

impl ClockCheck {
    pub(crate) fn new(now: Now) -> Self {
        Self { confirmed: origin(now.unix_millis, now.monotonic), is_outvoted: false }
    }

    /// Returns false from a jump of the clock until the next poll, and while the clock is outvoted.
    pub(crate) fn trusts(self, now: Now) -> bool {
        let jump = origin(now.unix_millis, now.monotonic).abs_diff(self.confirmed);
        !self.is_outvoted && jump <= TOLERANCE_MILLIS.unsigned_abs()
    }

    /// Compares the clock with those of a poll that began at `started`. Unless it is outvoted, returns the origins of
    /// the readings that were right since the last confirmation.
    pub(crate) fn compare(
        &mut self,
        now: Now,
        started: Duration,
        peers: &Peers,
    ) -> Option<RangeInclusive<i64>> {
        let present = origin(now.unix_millis, now.monotonic);
        let earliest = present.saturating_add(millis(started)) - TOLERANCE_MILLIS;
        let latest = now.unix_millis.saturating_add(TOLERANCE_MILLIS);
        let times = || peers.reports.iter().map(|peer| peer.time).filter(|time| *time != 0);
        let behind = times().filter(|time| *time < earliest).count();
        let ahead = times().filter(|time| *time > latest).count();
        self.is_outvoted = 2 * behind.max(ahead) > times().count() + 1;
        if self.is_outvoted {
            return None;
        }
        let previous = std::mem::replace(&mut self.confirmed, present);
        Some(
            previous.min(present) - TOLERANCE_MILLIS
                ..=previous.max(present).saturating_add(TOLERANCE_MILLIS),
        )
    }
}
