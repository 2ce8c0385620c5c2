//! Fast election of a new leader after the process of the leader has exited.
//!
//! By default, a follower starts an election after one to two seconds without a message, as a leader may be slow or
//! distant. But if the peer port of the leader refuses connections, or a proxy in front of it closes them, its process
//! has exited. The followers then forget the leader, so that they can vote for another member (`ForgetLeader` in etcd's
//! raft), and campaign in turn, one tick apart, so that they do not split the votes.
//!
//! The transport reports the closed port. Acting on the report is safe even if the leader is alive: followers receive
//! its next heartbeat, and a candidate that does not win a majority of the pre-votes disturbs no member (raft thesis
//! 9.6). After such a wrong report, further reports about the same leader are ignored until the end of its term,
//! because its connections are evidently refused for another reason. If pre-vote is disabled, the driver receives no
//! reports (`peers/transport_handler.rs`).

use raft::{BasicStatus, NONE, StateType, Status};

/// The state of the current fast election, if one is running, and the last wrong report.
#[derive(Debug, Default)]
pub(super) struct FastElection {
    /// During a fast election, the id of the previous leader, and the tick at which its exit was reported.
    failed_leader: Option<(u64, u64)>,
    /// The id and the term of the last leader that was alive although its exit was reported; `(0, 0)` if there is none.
    false_report: (u64, u64),
}

impl FastElection {
    /// Returns true from the report of the leader's exit until `poll_campaign_turn` ends the fast election. After that,
    /// it returns false even if there is still no leader.
    pub(super) fn leader_has_exited(&self) -> bool {
        self.failed_leader.is_some()
    }

    /// Handles the report that the peer port of member `id` is closed, at the tick `now`. Starts a fast election and
    /// returns true if this member follows `id`, and no earlier report about `id` in this term was wrong. The caller
    /// must then make raft forget the leader.
    pub(super) fn peer_exited(&mut self, id: u64, basic: &BasicStatus, now: u64) -> bool {
        let (state, term) = (basic.soft_state, basic.hard_state.term());
        let follows = state.lead == id && state.state == StateType::Follower;
        if !follows || self.false_report == (id, term) {
            return false;
        }
        self.failed_leader = Some((id, now));
        true
    }

    /// Returns true if this member, whose id is `id`, should campaign at the tick `now`. The remaining voters take
    /// turns in the order of their ids, and each has two turns of one tick. If none wins, the usual election follows.
    ///
    /// Ends the fast election if a leader is known, this member has become a candidate, or all turns have passed.
    pub(super) fn poll_campaign_turn(
        &mut self,
        id: u64,
        now: u64,
        status: impl FnOnce() -> Status,
    ) -> bool {
        let Some((failed_leader, reported_at)) = self.failed_leader else { return false };
        let status = status();
        let (state, term) = (status.basic.soft_state, status.basic.hard_state.term());
        // Raft forgot the leader at the report. If raft knows it again, the leader has sent a message, and is alive.
        if state.lead == failed_leader {
            self.false_report = (failed_leader, term);
        }
        let ids = status.config.voters.ids().into_iter();
        let voters: Vec<u64> = ids.filter(|id| *id != failed_leader).collect();
        let turn = usize::try_from(now - reported_at).unwrap_or(usize::MAX);
        let can_campaign = matches!(state.state, StateType::Follower | StateType::PreCandidate);
        if state.lead != NONE || !can_campaign || turn >= 2 * voters.len() {
            self.failed_leader = None;
            return false;
        }
        voters[turn % voters.len()] == id
    }
}
