//! Batching of a leader's proposals. The proposals of a group share the messages to the followers, and the syncs of all
//! members.
//!
//! The leader delays proposals in two cases:
//! - Earlier entries are not committed yet. Sending the proposals at once would not complete them much earlier, because
//!   the disks of the members are still busy with the earlier entries.
//! - The rate of proposals is high. Groups then start [`GROUP_INTERVAL`] apart, which makes them larger. This saves
//!   work, because the cost of a group depends little on its size.
//!
//! All points in time are durations on the driver's clock.

use std::time::Duration;

limits::limit! {
    /// The longest time for which a leader delays proposals while earlier entries are not committed. A higher limit
    /// would let a slow disk or a failed member delay proposals for longer.
    pub(super) const PROPOSAL_DELAY_MAX: Duration = Duration::from_millis(2), random_min Duration::from_micros(1);
    /// Maximum number of waiting proposals that are delayed. If more proposals wait, they become a group at once,
    /// because so many share its messages and syncs that the cost for each is small. 0 disables all delays.
    pub(super) const DELAYED_PROPOSALS_MAX: usize = 64, random_min 0;
    /// Time between the starts of two groups at a high rate. A longer interval would save little.
    pub(super) const GROUP_INTERVAL: Duration = Duration::from_millis(2), random_min Duration::from_micros(1);
    /// The rate is high if the previous [`Window`] had on average at least this number of proposals per
    /// [`GROUP_INTERVAL`]. At a lower rate, the delay would cost more than the larger groups save.
    pub(super) const EXPECTED_PROPOSALS_MIN: u32 = 4, random_min 1;
}

/// Length of the window in which the rate of proposals is measured, as a number of [`GROUP_INTERVAL`]s.
const WINDOW_INTERVALS: u32 = 25;

/// Decides when the waiting proposals of a leader become a group.
#[derive(Debug, Default)]
pub(super) struct ProposalGroups {
    /// Set while proposals wait: the time since which they wait, and the time at which they become a group.
    delay: Option<(Duration, Duration)>,
    /// Start of the last group.
    last_start: Duration,
    /// The window to which new groups are added.
    current: Window,
    /// The window from which the next proposals are predicted. It is empty after a long pause.
    previous: Window,
}

/// Statistics of the groups that started in a period of [`WINDOW_INTERVALS`] intervals.
#[derive(Debug, Default)]
struct Window {
    start: Duration,
    /// The number of proposals in all groups.
    proposals: u32,
    /// The number of proposals in the largest group.
    largest_group: u32,
}

impl ProposalGroups {
    /// Returns the time at which the delayed proposals become a group, or `None` if no proposals are delayed.
    pub(super) fn due(&self) -> Option<Duration> {
        self.delay.map(|(_, due)| due)
    }

    /// Ends the delay without recording a group, for example because this member no longer leads.
    pub(super) fn reset(&mut self) {
        self.delay = None;
    }

    /// Updates the delay: starts, continues or ends it. Returns true if the proposals must still wait. `waiting` is
    /// their number. `is_committed` is true if all earlier entries are committed.
    pub(super) fn delays(&mut self, waiting: usize, is_committed: bool, now: Duration) -> bool {
        let since = self.delay.map_or(now, |(since, _)| since);
        let due = if !(1..=DELAYED_PROPOSALS_MAX.get()).contains(&waiting) {
            now
        } else if is_committed {
            self.next_start(waiting, now)
        } else {
            since + PROPOSAL_DELAY_MAX.get()
        };
        self.delay = (now < due).then_some((since, due));
        self.delay.is_some()
    }

    /// Returns the time at which the next group starts, if earlier entries are committed.
    fn next_start(&self, waiting: usize, now: Duration) -> Duration {
        // `EXPECTED_PROPOSALS_MIN` is the threshold of a high rate, in proposals per interval.
        let is_rate_high = self.previous.proposals
            >= EXPECTED_PROPOSALS_MIN.get().saturating_mul(WINDOW_INTERVALS);
        // Clients usually wait for a response before they send their next proposal. So the size of the largest recent
        // group is an estimate of the number of clients. If `waiting` reaches it, a delay would add no proposals.
        let has_all_clients = waiting >= self.previous.largest_group as usize;
        if is_rate_high && !has_all_clients { self.last_start + GROUP_INTERVAL.get() } else { now }
    }

    /// Records that a group with this number of `proposals` starts, and ends the delay.
    pub(super) fn start(&mut self, proposals: usize, now: Duration) {
        let window = GROUP_INTERVAL.get() * WINDOW_INTERVALS;
        let elapsed = now.saturating_sub(self.current.start);
        if elapsed >= window {
            self.previous =
                std::mem::replace(&mut self.current, Window { start: now, ..Window::default() });
            if elapsed >= window * 2 {
                // No group has started for a whole window, so the measured rate is out of date.
                self.previous = Window::default();
            }
        }
        let proposals = u32::try_from(proposals).unwrap_or(u32::MAX);
        self.current.proposals = self.current.proposals.saturating_add(proposals);
        self.current.largest_group = self.current.largest_group.max(proposals);
        (self.last_start, self.delay) = (now, None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn millis(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    /// Returns the state at 1050 ms, just after a group has started. The previous window (1000 to 1050 ms) had one
    /// group of one proposal, and `groups` groups of two proposals.
    fn state_after_groups(groups: usize) -> ProposalGroups {
        let mut state = ProposalGroups::default();
        state.start(1, millis(1000));
        (0..groups).for_each(|_| state.start(2, millis(1040)));
        state.start(1, millis(1050));
        state
    }

    #[test]
    fn groups_start_at_intervals_at_a_high_rate() {
        let _limits = (
            GROUP_INTERVAL.set(millis(2)),
            EXPECTED_PROPOSALS_MIN.set(4),
            DELAYED_PROPOSALS_MAX.set(64),
        );
        // A high rate needs 4 * 25 = 100 proposals in the previous window. 49 groups result in 99 proposals, and 50
        // groups in 101.
        for (groups, due) in [(49, None), (50, Some(millis(1052)))] {
            let mut state = state_after_groups(groups);
            assert_eq!(state.delays(1, true, millis(1051)), due.is_some());
            assert_eq!(state.due(), due);
            assert!(!state.delays(1, true, millis(1052)));
        }
    }

    #[test]
    fn a_group_with_the_requests_of_all_clients_starts_at_once() {
        let mut state = state_after_groups(1000);
        // The largest group of the previous window had two proposals, which suggests two clients.
        assert!(state.delays(1, true, millis(1051)));
        assert!(!state.delays(2, true, millis(1051)));
    }

    #[test]
    fn a_high_rate_is_forgotten_after_a_pause() {
        let mut state = state_after_groups(1000);
        state.start(1, millis(1150));
        assert!(!state.delays(1, true, millis(1151)));
    }
}
