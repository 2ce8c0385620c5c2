//! Access to the state of elections, for a caller that replaces a lost leader sooner than raft would.

use super::RawNode;
use crate::{NONE, StateType, Storage};

impl<S: Storage> RawNode<S> {
    /// Returns [`Config::pre_vote`](crate::Config::pre_vote).
    #[must_use]
    pub fn has_pre_vote(&self) -> bool {
        self.raft.config.pre_vote
    }

    /// Returns the ticks since a follower has heard its leader.
    #[must_use]
    pub fn ticks_without_leader(&self) -> u32 {
        self.raft.election_elapsed
    }

    /// Makes a leader a follower of the same term. Has no effect on other nodes.
    pub fn step_down(&mut self) {
        if self.raft.state == StateType::Leader {
            tracing::warn!(term = self.raft.term, "stepped down: a quorum is not active");
            self.raft.become_follower(self.raft.term, NONE);
        }
    }
}
