//! Time in which the leader did not run does not count against leases.
//!
//! Renewals wait in the sockets of a process that is stopped, swapped out or migrated. If the member still leads
//! afterwards, it must not revoke their leases before it has read them. The member recognizes such a pause because its
//! periodic check is overdue.

use super::Expiry;
use std::time::Duration;

/// The delay of a check that a busy machine explains.
const TOLERANCE: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug)]
pub(super) struct NextCheck {
    overdue_at: Duration,
    /// The last time at which the process is assumed to have run.
    ran_at: Duration,
}

impl Expiry {
    /// Records that the caller will check the leases again at `next`, unless its process is paused.
    pub fn expect_check(&mut self, now: Duration, next: Duration) {
        let overdue_at = next.saturating_add(TOLERANCE);
        // The start of a pause is unknown. If each pause began right after a check, a process that never reaches its next
        // check in time would let no lease expire.
        let ran_at = next.min(now.saturating_add(TOLERANCE));
        self.next_check = self.primary.then_some(NextCheck { overdue_at, ran_at });
    }

    /// Extends leases if the process was paused since the last call, and then returns the length of the pause. The
    /// caller must call this before it renews or checks leases at `now`.
    ///
    /// A lease gains at most the length of the pause. A lease with more time left than that needs no extension. One that
    /// had expired before stays expired, because its revocation may be in the log.
    #[inline]
    pub fn skip_pause(&mut self, now: Duration) -> Option<Duration> {
        let check = self.next_check.as_mut()?;
        if now <= check.overdue_at {
            check.ran_at = check.ran_at.max(now);
            return None;
        }
        let ran_at = self.next_check.take()?.ran_at;
        let pause = now - ran_at;
        for state in self.leases.values_mut().filter(|state| state.deadline > ran_at) {
            state.deadline = state.deadline.max(state.deadline.min(now) + pause);
        }
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use crate::Lease;
    use crate::expiry::{Expiry, Options};
    use std::time::Duration;

    /// The process runs only once in each period, and never reaches its next check in time.
    #[test]
    fn only_renewed_leases_outlive_repeated_pauses() {
        for period in [800, 1100, 10_000].map(Duration::from_millis) {
            let mut expiry = Expiry::new(Options::default());
            expiry.promote(Duration::ZERO, Duration::ZERO);
            for id in [1, 2] {
                expiry.grant(Lease { id, ttl: 3, remaining_ttl: 0 }, Duration::ZERO);
            }
            let mut expired = Vec::new();
            for now in (0..=12).map(|turn| turn * period) {
                expiry.skip_pause(now);
                expired.extend(expiry.due(now, 9));
                expiry.renew(1, now).unwrap();
                expiry.expect_check(now, now + Duration::from_millis(500));
            }
            expired.dedup();
            assert_eq!(expired, [2], "{period:?}");
        }
    }
}
