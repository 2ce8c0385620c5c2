//! Lets an election end on slow disks.
//!
//! An election needs two syncs in a row: of the candidate's own vote, and then of the votes of the others
//! (`docs/decisions/0003-*.md`). If the election timer expired during them, each election would be replaced by the next.
//!
//! - Without a leader, the timer stands still while this member waits for its own log. It could neither vote nor campaign
//!   in that time anyway.
//! - Each vote that arrives after its election has ended slows down the timer of the next candidacy. Silence does not, so
//!   lost messages delay no election.

use super::Driver;
use raft::{NONE, StateType};
use raftpb::{Message, MessageType};

/// A candidate waits for at most this many further election timeouts.
const LATE_VOTES_MAX: u64 = 9;

impl Driver {
    /// Returns true if raft's clock advances with the present tick.
    pub(super) fn should_tick_raft(&mut self) -> bool {
        let soft_state = self.raw.basic_status().soft_state;
        if soft_state.lead != NONE {
            self.late_votes = 0;
            return true;
        }
        self.commit_coalescing.outstanding() == 0
            && (soft_state.state != StateType::Candidate
                || self.ticks.is_multiple_of(self.late_votes + 1))
    }

    /// Inspects the message of a peer before raft receives it.
    pub(super) fn count_late_vote(&mut self, message: &Message) {
        if message.r#type() == MessageType::MsgVoteResp && !message.reject() {
            let basic = self.raw.basic_status();
            let is_in_time = basic.soft_state.state == StateType::Candidate
                && message.term() == basic.hard_state.term();
            if !is_in_time {
                self.late_votes = LATE_VOTES_MAX.min(self.late_votes + 1);
            }
        }
    }
}
