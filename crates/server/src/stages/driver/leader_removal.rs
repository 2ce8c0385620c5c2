//! Transfers the leadership before the leader is removed.
//!
//! A leader that commits its own removal may be the only member that knows of the commit, and the others must then wait
//! for an election. So the removal waits until another member leads. A leader chooses the best voter (`ranking.rs`). A
//! follower requests the leadership for itself, which also works if the leader runs etcd.
//!
//! If the transfer fails, the removal is proposed anyway. The removed leader then runs until the others know the commit
//! (`crate::tasks::own_removal`).

use super::Driver;
use super::waiting_request::Transfer;
use raftpb::ConfChangeType;

impl Driver {
    /// Returns true if the first waiting membership change is a removal that must wait longer. Requests a leadership
    /// transfer if it removes the leader.
    pub(super) fn delay_removal(&mut self) -> bool {
        let first = self.waiting_conf_changes.front().map(|change| &change.content);
        let removal =
            first.filter(|change| change.r#type() == ConfChangeType::ConfChangeRemoveNode);
        let Some(removed) = removal.map(|change| change.node_id()) else { return false };
        let basic = self.raw.basic_status();
        let lead = basic.soft_state.lead;
        lead == raft::NONE
            || (lead == removed && self.request_transfer(lead))
            || basic.lead_transferee.is_some()
    }

    /// Requests a transfer away from `lead`. Returns false if there is no successor, or the transfer has timed out.
    fn request_transfer(&mut self, lead: u64) -> bool {
        let Some(successor) = self.successor(lead) else { return false };
        let (now, timeout) = (self.ticks, u64::from(self.raw.election_ticks()));
        let transfer =
            self.removal_transfer.get_or_insert(Transfer { started_at: now, next_request_at: now });
        // The request is repeated, because a successor ignores it while it has unapplied membership changes.
        let last_request_at = transfer.started_at + timeout / 2;
        if (transfer.next_request_at..=last_request_at).contains(&now) {
            transfer.next_request_at = now + 1;
            self.hand_over(successor);
        }
        // The leader drops proposals until it aborts the transfer, an election timeout after the request.
        now <= last_request_at + timeout
    }

    /// Returns the voter that should lead instead of `lead`. A learner returns `None`, and leaves this to the leader.
    fn successor(&self, lead: u64) -> Option<u64> {
        if lead == self.id {
            return self.leadership.successor(&self.raw, &self.peer_activity, self.now);
        }
        self.raw.status().config.voters.ids().contains(&self.id).then_some(self.id)
    }
}
