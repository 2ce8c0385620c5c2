//! Determines when a member without peers needs no raft ticks. Otherwise, an idle member would wake up for each tick,
//! by default ten times per second.

use super::Driver;

impl Driver {
    /// Returns true if ticks have no effect until the next input: this member is the leader, there are no other
    /// members, and nothing waits for a write or a timeout.
    pub(crate) fn is_idle(&self) -> bool {
        // `is_single_member` checks both that there are no other members and that this member is the leader.
        // `waiting_forwards` contains forwarded proposals that wait to be passed to raft.
        self.is_single_member()
            && self.outstanding_appends() == 0
            && self.outstanding_applies() == 0
            && !self.commit_coalescing.has_unwritten_commit()
            && !self.read_index.has_request()
            && !self.lost_proposals.has_unresolved()
            && self.waiting_conf_changes.is_empty()
            && self.waiting_proposals.is_empty()
            && self.waiting_forwards.is_empty()
    }
}
