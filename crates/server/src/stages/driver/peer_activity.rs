//! Notices peers that have been silent for an election timeout. They are no successors. They still receive entries, up to
//! raft's limits, because their watchers may need them.

use rustc_hash::FxHashMap;

/// The tick of the last message from each member.
#[derive(Debug)]
pub(super) struct PeerActivity {
    /// The tick, by member id. Has no entry for a member that has never sent a message, or was reported as inactive.
    last_message: FxHashMap<u64, u64>,
    /// Ticks without a message after which a member counts as unreachable, at least one.
    timeout_ticks: u64,
}

impl PeerActivity {
    pub(super) fn new(election_ticks: u32) -> Self {
        Self { last_message: FxHashMap::default(), timeout_ticks: u64::from(election_ticks.max(1)) }
    }

    /// Records a message from the member with the id `from`. `now` is the current tick.
    pub(super) fn message_received(&mut self, from: u64, now: u64) {
        self.last_message.insert(from, now);
    }

    /// Gives each active member the whole timeout again.
    pub(super) fn restart(&mut self, now: u64) {
        self.last_message.values_mut().for_each(|last| *last = now);
    }

    pub(super) fn is_active(&self, id: u64) -> bool {
        self.last_message.contains_key(&id)
    }

    /// Returns the members that have been silent for too long. Each is returned once, until it sends another message.
    pub(super) fn take_inactive(&mut self, now: u64) -> impl Iterator<Item = u64> {
        let timeout_ticks = self.timeout_ticks;
        self.last_message.extract_if(move |_, last| now - *last >= timeout_ticks).map(|(id, _)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::PeerActivity;

    #[test]
    fn an_inactive_member_is_reported_once() {
        // The timeout is 10 ticks. Member 2 sends messages at the ticks 0 and 12, and member 3 at tick 5.
        let mut activity = PeerActivity::new(10);
        activity.message_received(2, 0);
        activity.message_received(3, 5);
        assert_eq!(activity.take_inactive(9).count(), 0);
        assert!(activity.take_inactive(10).eq([2]));
        assert_eq!(
            activity.take_inactive(11).count(),
            0,
            "an inactive member is returned only once"
        );
        activity.message_received(2, 12);
        assert!(activity.take_inactive(15).eq([3]));
        assert!(
            activity.take_inactive(22).eq([2]),
            "member 2 became active and then inactive again"
        );
    }
}
