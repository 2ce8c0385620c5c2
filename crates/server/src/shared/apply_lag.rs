//! Decides whether the apply stage lags so far behind that new requests must be rejected.
//!
//! etcd rejects requests while more than 5,000 committed entries are not applied. In Quorate, one sync of the log can
//! commit more entries than that if there are many clients, and these are applied within milliseconds. Rejected clients
//! would retry at once, and take processor time from the other clients. So requests are rejected only if such a backlog
//! is also not applied within `APPLY_DELAY_MAX`.

use parking_lot::Mutex;
use std::time::Duration;

limits::limit! {
    /// Number of committed entries that may wait for the apply stage for any length of time, as in etcd. If the backlog
    /// is longer, requests are rejected after `APPLY_DELAY_MAX`, because clients would wait beyond their timeout.
    pub(crate) const APPLY_LAG_MAX: u64 = 5000, random_min 1;
    /// Time for which requests are still accepted while more than `APPLY_LAG_MAX` entries wait for the apply stage. It
    /// is enough to apply the puts of 50,000 clients. A higher limit lets more requests accumulate on a member whose
    /// apply stage is slow.
    pub(crate) const APPLY_DELAY_MAX: Duration = Duration::from_millis(500), random_min Duration::from_millis(1);
}

/// Measures how long the apply stage takes for a backlog of more than `APPLY_LAG_MAX` entries.
#[derive(Debug, Default)]
pub(crate) struct ApplyLag(Mutex<Backlog>);

#[derive(Debug, Default)]
struct Backlog {
    /// The last entry of the backlog: the commit index at the time `since`.
    last_index: u64,
    /// The time at which the backlog was found to be too long.
    since: Duration,
}

impl ApplyLag {
    /// Returns true if a new request must be rejected. Without a long backlog, this needs no lock and no clock.
    pub(crate) fn is_too_long(
        &self,
        committed: u64,
        applied: u64,
        now: impl FnOnce() -> Duration,
    ) -> bool {
        if committed <= applied + APPLY_LAG_MAX.get() {
            return false;
        }
        let now = now();
        let mut backlog = self.0.lock();
        // The measured backlog has been applied, so start to measure the current one.
        if applied >= backlog.last_index {
            *backlog = Backlog { last_index: committed, since: now };
        }
        now.saturating_sub(backlog.since) > APPLY_DELAY_MAX.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_too_long(lag: &ApplyLag, committed: u64, applied: u64, millis: u64) -> bool {
        lag.is_too_long(committed, applied, || Duration::from_millis(millis))
    }

    #[test]
    fn a_long_backlog_is_accepted_for_a_limited_time() {
        let _limits = (APPLY_LAG_MAX.set(3), APPLY_DELAY_MAX.set(Duration::from_millis(10)));
        let lag = ApplyLag::default();
        // The backlog up to index 10 is found at 100 ms, and is still not applied at 111 ms.
        assert!(!is_too_long(&lag, 10, 0, 100));
        assert!(!is_too_long(&lag, 20, 5, 110));
        assert!(is_too_long(&lag, 20, 9, 111));
        assert!(is_too_long(&lag, 13, 9, 111));
        assert!(!is_too_long(&lag, 12, 9, 111), "a short backlog has no time limit");
    }

    /// The apply stage is always 100 entries behind, but applies each of these backlogs within the time limit.
    #[test]
    fn a_constant_long_backlog_is_accepted_if_entries_are_applied_in_time() {
        let _limits = (APPLY_LAG_MAX.set(3), APPLY_DELAY_MAX.set(Duration::from_millis(10)));
        let lag = ApplyLag::default();
        for round in 0..10 {
            assert!(!is_too_long(&lag, (round + 1) * 100, round * 100, round * 10), "{round}");
        }
    }
}
