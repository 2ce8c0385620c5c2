//! Quorums of a joint configuration (raft section 6). While the voters change from the outgoing set to the incoming
//! one, a majority of each set must agree.

use super::{MajorityConfig, VoteResult};
use std::collections::BTreeSet;
use std::fmt;

/// Two sets of voters that must both agree. The outgoing set is empty unless the voters are changing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JointConfig {
    /// The new voters, or the current ones if the configuration is not joint.
    pub incoming: MajorityConfig,
    /// The previous voters; empty unless the configuration is joint.
    pub outgoing: MajorityConfig,
}

impl JointConfig {
    /// Returns true if `id` is a voter in either set.
    pub fn contains(&self, id: u64) -> bool {
        self.incoming.contains(id) || self.outgoing.contains(id)
    }

    /// Returns the voters of both sets, in ascending order.
    pub fn ids(&self) -> BTreeSet<u64> {
        self.incoming.iter().chain(self.outgoing.iter()).collect()
    }

    /// Returns the highest index that a majority of each set has acknowledged. `acked` returns the last acknowledged
    /// index of a voter, or `None` if it is unknown.
    pub fn committed_index(&self, acked: impl Fn(u64) -> Option<u64>) -> u64 {
        self.incoming.committed_index(&acked).min(self.outgoing.committed_index(&acked))
    }

    /// Returns the result of a vote: won if it is won in both sets, lost if it is lost in either, and otherwise
    /// pending. `vote` returns whether a voter has granted its vote, or `None` if the voter has not responded yet.
    pub fn vote_result(&self, vote: impl Fn(u64) -> Option<bool>) -> VoteResult {
        let (incoming, outgoing) =
            (self.incoming.vote_result(&vote), self.outgoing.vote_result(&vote));
        if incoming == outgoing {
            incoming
        } else if incoming == VoteResult::Lost || outgoing == VoteResult::Lost {
            VoteResult::Lost
        } else {
            VoteResult::Pending
        }
    }

    /// Draws the acknowledged index of each voter as a bar, for the test scripts of etcd-io/raft.
    pub fn describe(&self, acked: impl Fn(u64) -> Option<u64>) -> String {
        self.ids().into_iter().collect::<MajorityConfig>().describe(acked)
    }
}

impl fmt::Display for JointConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.outgoing.is_empty() {
            write!(f, "{}", self.incoming)
        } else {
            write!(f, "{}&&{}", self.incoming, self.outgoing)
        }
    }
}
