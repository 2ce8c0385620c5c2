//! Replaces a lost leader without raft's random wait (`docs/decisions/0007-*.md`).
//!
//! A follower has lost its leader if that is silent for an election timeout, has a closed peer port, or reports that it
//! has stepped down. The follower then requests pre-votes once a tick. It grants them only to members that rank higher,
//! by a longer log and then by a lower id, and yields to these. So the votes are not split. After one more election
//! timeout, only raft's rules apply.
//!
//! All of this is safe even if the leader is alive, because a pre-vote without a majority disturbs no member (raft thesis
//! 9.6). Without `--pre-vote`, there is no fast election.

use super::lost_leader::Loss;
use super::{Driver, Outbox};
use raft::{NONE, StateType};
use raftpb::{Message, MessageType};
use std::cmp::Reverse;

/// Ticks for which a member yields after a request of a higher one, which repeats it once a tick.
const YIELD_TICKS: u64 = 2;

impl Driver {
    /// Advances raft's clock, and acts on the silence of the leader or of its followers.
    pub(super) fn tick_raft(&mut self, out: &mut Outbox) {
        let leader = self.raw.basic_status().soft_state.lead;
        if self.should_tick_raft() {
            self.raw.tick();
        }
        // The first tick can follow a message at once, so a full timeout needs one more tick.
        let had_lost_peer = std::mem::take(&mut self.fast_election.has_lost_peer);
        let is_lost = match self.raw.basic_status().soft_state.lead {
            NONE => leader != NONE,
            _ if leader == self.id => had_lost_peer && !self.hears_majority(),
            _ => self.raw.ticks_without_leader() > self.raw.election_ticks(),
        };
        for inactive in self.peer_activity.take_inactive(self.ticks) {
            // Raft ignores this unless the member leads.
            self.raw.report_unreachable(inactive);
            self.fast_election.has_lost_peer = true;
        }
        if is_lost {
            self.give_up(leader);
        }
        match self.running_election() {
            Some(loss) if loss.leader == self.id => self.report_resignation(loss.term, out),
            _ => self.request_pre_votes(),
        }
    }

    fn hears_majority(&self) -> bool {
        let voters = self.raw.status().config.voters.ids();
        voters.iter().filter(|id| **id == self.id || self.peer_activity.is_active(**id)).count()
            > voters.len() / 2
    }

    /// Members of etcd before 3.6 ignore the message. Later ones forget the leader, and so can vote.
    fn report_resignation(&self, term: u64, out: &mut Outbox) {
        let (r#type, from, term) =
            (Some(MessageType::MsgForgetLeader.into()), Some(self.id), Some(term));
        let others = self.raw.status().config.voters.ids().into_iter().filter(|id| *id != self.id);
        out.to_peers.extend(others.map(|id| Message {
            r#type,
            from,
            to: Some(id),
            term,
            ..Message::default()
        }));
    }

    /// Handles the report that the peer port of a member is closed.
    pub(super) fn peer_exited(&mut self, id: u64) {
        let basic = self.raw.basic_status();
        if basic.soft_state.lead == id
            && id != self.id
            && basic.hard_state.term() != self.fast_election.false_alarm_term
        {
            tracing::info!(
                leader = format_args!("{id:x}"),
                "the leader's peer port is closed; electing a new leader"
            );
            self.give_up(id);
            self.request_pre_votes();
        }
    }

    /// Inspects the message of a peer. Returns false if raft must not receive it.
    pub(super) fn order_election(&mut self, message: &Message) -> bool {
        match message.r#type() {
            MessageType::MsgForgetLeader => {
                let basic = self.raw.basic_status();
                if message.from() != NONE
                    && (message.from(), message.term())
                        == (basic.soft_state.lead, basic.hard_state.term())
                {
                    self.give_up(message.from());
                    self.request_pre_votes();
                }
                true
            }
            MessageType::MsgPreVote => self.can_grant(message),
            MessageType::MsgPreVoteResp => {
                message.reject()
                    || self.running_election().is_none_or(|loss| loss.yields_until <= self.ticks)
            }
            _ => true,
        }
    }

    fn can_grant(&mut self, request: &Message) -> bool {
        // The lost leader may be unable to receive votes.
        let is_rival =
            |loss: &Loss| request.term() == loss.term + 1 && request.from() != loss.leader;
        let Some(loss) = self.running_election().filter(is_rival) else { return true };
        let last = self.raw.last_index();
        if (Some(request.log_term()), request.index(), Reverse(request.from()))
            > (self.raw.term(last), last, Reverse(self.id))
        {
            self.fast_election.loss = Some(Loss { yields_until: self.ticks + YIELD_TICKS, ..loss });
            return true;
        }
        // The sender has ignored earlier requests, while it still had a leader.
        self.request_pre_votes();
        self.raw.basic_status().soft_state.state != StateType::PreCandidate
    }

    pub(super) fn give_up(&mut self, leader: u64) {
        if self.raw.has_pre_vote() {
            self.raw.step_down();
            self.raw.forget_leader();
            let (term, end) = (
                self.raw.basic_status().hard_state.term(),
                self.ticks + u64::from(self.raw.election_ticks()),
            );
            self.fast_election.loss = Some(Loss { leader, term, end, yields_until: 0 });
        }
    }

    fn running_election(&self) -> Option<Loss> {
        let (loss, basic) = (self.fast_election.loss?, self.raw.basic_status());
        (self.ticks < loss.end
            && (basic.soft_state.lead, basic.hard_state.term()) == (NONE, loss.term))
            .then_some(loss)
    }

    fn request_pre_votes(&mut self) {
        let is_due = self
            .running_election()
            .is_some_and(|loss| loss.leader != self.id && loss.yields_until <= self.ticks);
        if is_due
            && !self.raw.has_unstable_snapshot()
            && self.raw.status().config.voters.ids().contains(&self.id)
        {
            // A member that cannot campaign grants the requests of the others.
            let _ = self.raw.campaign();
        }
    }
}
