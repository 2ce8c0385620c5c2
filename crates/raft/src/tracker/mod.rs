//! The members from the view of one `Raft` node: the configuration, the replication progress of each member, which only
//! a leader updates, and the votes of the current election.

mod inflights;
mod progress;

pub use inflights::Inflights;
pub use progress::{Progress, ProgressMap, ProgressState};

use crate::quorum::{JointConfig, MajorityConfig, VoteResult};
use raftpb::ConfState;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The members of a cluster and their roles.
///
/// Invariants, which `confchange` checks after every change: no id is both voter and learner; `learners_next` is a
/// subset of the outgoing voters; unless the configuration is joint, `learners_next` and the outgoing voters are empty
/// and `auto_leave` is false.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// The voters. A joint configuration has two sets that must both agree: the new voters (`incoming`) and the
    /// previous ones (`outgoing`). Otherwise, all voters are in `incoming`.
    pub voters: JointConfig,
    /// Whether the leader leaves a joint configuration automatically after it has been applied.
    pub auto_leave: bool,
    /// Members that receive the log and have no vote.
    pub learners: BTreeSet<u64>,
    /// Outgoing voters that become learners when the joint configuration is left. Until then, they still vote.
    pub learners_next: BTreeSet<u64>,
}

impl Config {
    /// Returns true if the configuration is joint: a change of voters is in progress.
    pub fn is_joint(&self) -> bool {
        !self.voters.outgoing.is_empty()
    }
}

impl fmt::Display for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let set = |ids: &BTreeSet<u64>| ids.iter().copied().collect::<MajorityConfig>();
        write!(f, "voters={}", self.voters)?;
        if !self.learners.is_empty() {
            write!(f, " learners={}", set(&self.learners))?;
        }
        if !self.learners_next.is_empty() {
            write!(f, " learners_next={}", set(&self.learners_next))?;
        }
        if self.auto_leave {
            f.write_str(" autoleave")?;
        }
        Ok(())
    }
}

/// The members with their progress and votes.
#[derive(Debug, Clone)]
pub struct ProgressTracker {
    /// The current configuration.
    pub config: Config,
    /// The progress of each member.
    pub progress: ProgressMap,
    /// The votes in the current election: true if granted.
    pub votes: BTreeMap<u64, bool>,
    /// Maximum number of in-flight appends per member.
    pub inflight_count_max: usize,
    /// Maximum in-flight bytes per member; 0 means no limit.
    pub inflight_bytes_max: u64,
}

impl ProgressTracker {
    /// Creates a tracker without members.
    pub fn new(inflight_count_max: usize, inflight_bytes_max: u64) -> ProgressTracker {
        ProgressTracker {
            config: Config::default(),
            progress: ProgressMap::new(),
            votes: BTreeMap::new(),
            inflight_count_max,
            inflight_bytes_max,
        }
    }

    /// Returns an empty in-flight window of the configured size.
    pub fn new_inflights(&self) -> Inflights {
        Inflights::new(self.inflight_count_max, self.inflight_bytes_max)
    }

    /// Returns the configuration as a protobuf message, with ids in ascending order.
    pub fn conf_state(&self) -> ConfState {
        ConfState {
            voters: self.config.voters.incoming.iter().collect(),
            learners: self.config.learners.iter().copied().collect(),
            voters_outgoing: self.config.voters.outgoing.iter().collect(),
            learners_next: self.config.learners_next.iter().copied().collect(),
            auto_leave: Some(self.config.auto_leave),
        }
    }

    /// Returns true if there is only one voter.
    pub fn is_singleton(&self) -> bool {
        self.config.voters.incoming.len() == 1 && !self.config.is_joint()
    }

    /// Returns the highest index that a quorum has stored.
    pub fn committed(&self) -> u64 {
        self.config.voters.committed_index(|id| self.progress.get(&id).map(|pr| pr.matched))
    }

    /// Returns the progress of a member.
    ///
    /// # Panics
    /// If `id` is not a member.
    pub(crate) fn member_mut(&mut self, id: u64) -> &mut Progress {
        self.progress.get_mut(&id).expect("the caller has found this member")
    }

    /// Returns the first member with an id higher than `id`. Iterating with this method does not borrow the tracker
    /// between steps. Ids start at 1, so iteration starts with 0.
    pub(crate) fn member_after(&self, id: u64) -> Option<u64> {
        use std::ops::Bound::{Excluded, Unbounded};
        self.progress.range((Excluded(id), Unbounded)).next().map(|(id, _)| *id)
    }

    /// Returns true if the leader has heard from a quorum since the last quorum check, which resets `recent_active`.
    pub fn is_quorum_active(&self) -> bool {
        let active =
            |id| self.progress.get(&id).filter(|pr| !pr.is_learner).map(|pr| pr.recent_active);
        self.config.voters.vote_result(active) == VoteResult::Won
    }

    /// Removes all votes.
    pub fn reset_votes(&mut self) {
        self.votes.clear();
    }

    /// Records a vote. Later votes of the same member are ignored.
    pub fn record_vote(&mut self, id: u64, granted: bool) {
        self.votes.entry(id).or_insert(granted);
    }

    /// Returns the current result of the election.
    pub fn vote_result(&self) -> VoteResult {
        self.config.voters.vote_result(|id| self.votes.get(&id).copied())
    }
}
