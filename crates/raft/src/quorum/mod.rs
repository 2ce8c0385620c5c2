//! Quorums: decide whether an index is committed and whether an election is won.
//!
//! A [`MajorityConfig`] needs more than half of its voters; a [`JointConfig`] (section 6 of the raft paper) needs a
//! majority of both of its sets. This module has no access to logs and elections: callers pass functions that return
//! acknowledged indexes and votes.

mod joint;
mod majority;

pub use joint::JointConfig;
pub use majority::MajorityConfig;

use std::fmt;

/// The result of a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoteResult {
    /// Neither a majority for nor against the candidate, because votes are missing.
    Pending,
    /// The candidate cannot win, even with all missing votes.
    Lost,
    /// A quorum voted for the candidate.
    Won,
}

impl fmt::Display for VoteResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            VoteResult::Pending => "VotePending",
            VoteResult::Lost => "VoteLost",
            VoteResult::Won => "VoteWon",
        })
    }
}
