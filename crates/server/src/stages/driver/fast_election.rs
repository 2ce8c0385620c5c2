//! Fast election of a new leader after the process of the leader has exited.
//!
//! Normally, a follower starts an election after one to two seconds without a message, because a leader may be slow or
//! distant. But if the peer port of the leader refuses connections, or a proxy in front of it closes them, its process
//! has exited. The followers then forget the leader, so that they can vote for another member (`ForgetLeader` in etcd's
//! raft), and campaign in turn, one tick apart, so that they do not split the votes.
//!
//! This is safe even if the report is wrong: followers receive the next heartbeat of a live leader, and a candidate
//! that does not win a majority of the pre-votes disturbs no member (raft thesis 9.6). After a wrong report, further
//! reports about the same leader are ignored until the end of its term, because its connections are refused for another
//! reason.

use raft::{BasicStatus, NONE, StateType, Status};

/// The state after the leader's process has exited, until the next leader is known.
#[derive(Debug, Default)]
pub(super) struct FastElection {
    /// The id of the previous leader, and the tick at which its exit was reported.
    failed_leader: Option<(u64, u64)>,
    /// A leader that was reported by mistake, and its term.
    false_report: (u64, u64),
}

impl FastElection {
    /// Returns true if the process of the previous leader is known to have exited.
    pub(super) fn leader_has_exited(&self) -> bool {
        self.failed_leader.is_some()
    }

    /// Records that the peer port of member `id` is closed. Returns true if this member follows `id`, and no earlier
    /// report about `id` in this term was wrong.
    pub(super) fn peer_exited(&mut self, id: u64, basic: &BasicStatus, now: u64) -> bool {
        let (state, term) = (basic.soft_state, basic.hard_state.term());
        let follows = state.lead == id && state.state == StateType::Follower;
        if !follows || self.false_report == (id, term) {
            return false;
        }
        self.failed_leader = Some((id, now));
        true
    }

    /// Returns true if it is the turn of member `id` to campaign. Each voter has two turns. If none of them wins, the
    /// usual election follows.
    pub(super) fn is_turn(&mut self, id: u64, now: u64, status: impl FnOnce() -> Status) -> bool {
        let Some((failed_leader, since)) = self.failed_leader else { return false };
        let status = status();
        let (state, term) = (status.basic.soft_state, status.basic.hard_state.term());
        if state.lead == failed_leader {
            self.false_report = (failed_leader, term);
        }
        let ids = status.config.voters.ids().into_iter();
        let voters: Vec<u64> = ids.filter(|id| *id != failed_leader).collect();
        let turn = usize::try_from(now - since).unwrap_or(usize::MAX);
        let can_campaign = matches!(state.state, StateType::Follower | StateType::PreCandidate);
        if state.lead != NONE || !can_campaign || turn >= 2 * voters.len() {
            self.failed_leader = None;
            return false;
        }
        voters[turn % voters.len()] == id
    }
}
