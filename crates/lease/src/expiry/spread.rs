//! Keeps many leases from expiring at once after an election.

use super::{EXPIRING_PER_SECOND_MAX, Expiry};
use std::time::Duration;

impl Expiry {
    /// Spreads the deadlines of leases after a change of leader. `order` is sorted by deadline.
    pub(super) fn spread(&mut self, order: &[(Duration, i64)], extend: Duration, now: Duration) {
        // Leases are counted in time windows, from `begin` to `end`, and those beyond the limit are delayed. A deadline
        // after `end` starts a new window of one second. Compat: as in etcd, each delayed lease sets `end` from its
        // delay, so a window can grow or shrink, and the rate is only approximate.
        let (mut begin, _) = order[0];
        let mut end = begin + Duration::from_secs(1);
        // The number of leases in the window so far.
        let mut expiring = 0;
        for (deadline, id) in order {
            if *deadline > end {
                begin = *deadline;
                end = begin + Duration::from_secs(1);
                expiring = 1;
                continue;
            }
            expiring += 1;
            if expiring <= EXPIRING_PER_SECOND_MAX.get() {
                continue;
            }
            // The lease should expire at `begin + offset`. Subtract the time by which it already expires after `begin`.
            let offset = Duration::from_secs(1)
                .mul_f64(f64::from(expiring) / f64::from(EXPIRING_PER_SECOND_MAX.get()));
            let delay = offset.saturating_sub(*deadline - begin);
            end = begin + delay;
            let state = self.leases.get_mut(id).expect("`order` contains only existing leases");
            state.extension = delay + extend;
            state.deadline = now + state.extension + state.time_for_new_leader(self.terms.previous);
        }
    }
}
