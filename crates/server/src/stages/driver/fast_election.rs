//! Replaces a lost leader without raft's random wait (`docs/decisions/0007-*.md`).
//!
//! A follower has lost its leader if that is silent for an election timeout, has a closed peer port, or reports that it
//! has stepped down. The follower then requests pre-votes once a tick. It grants them only to members that rank higher,
//! by a longer log and then by a lower id, and yields to these. So the votes are not split. After one more election
//! timeout, only raft's rules apply.
//!
//! All of this is safe even if the leader is alive, because a pre-vote without a majority disturbs no member (raft thesis
//! 9.6). Without `--pre-vote`, there is no fast election.
//!
//! An election needs two syncs in a row: of the candidate's own vote, and then of the votes of the others
//! (`docs/decisions/0003-*.md`). If the election timer expired during them, each election would be replaced by the next.
//!
//! - Without a leader, the timer stands still while this member waits for its own log. It could neither vote nor campaign
//!   in that time anyway.
//! - Each vote that arrives after its election has ended slows down the timer of the next candidacy. Silence does not, so
//!   lost messages delay no election.

use super::peer_activity::PeerActivity;
use crate::queues::driver::{Node, Outbox};
use raft::{NONE, StateType};
use raftpb::{Message, MessageType};
use std::cmp::Reverse;

/// Ticks for which a member yields after a request of a higher one, which repeats it once a tick.
const YIELD_TICKS: u64 = 2;

/// A candidate waits for at most this many further election timeouts.
const LATE_VOTES_MAX: u64 = 9;

#[derive(Debug, Default)]
pub(super) struct FastElection {
    id: u64,
    ticks: u64,
    /// The votes for this member that have arrived too late since it last knew a leader.
    late_votes: u64,
    /// Set until a leader is known.
    loss: Option<Loss>,
    /// The last term whose leader has returned. Its port may be closed by a firewall, so this no longer counts.
    false_alarm_term: u64,
    /// The peers that became inactive within half an election timeout, each with its tick.
    lost_peers: Vec<(u64, u64)>,
}

#[derive(Debug, Clone, Copy)]
struct Loss {
    leader: u64,
    term: u64,
    /// The tick at which the fast election ends.
    end: u64,
    yields_until: u64,
}

impl FastElection {
    pub(super) fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// A voter is silent from its vote until the first heartbeat, which takes long if another one has a slow disk.
    pub(super) fn won(&mut self, peers: &mut PeerActivity) {
        peers.restart(self.ticks);
        self.lost_peers.clear();
    }

    /// Advances raft's clock, and acts on the silence of the leader or of its followers.
    pub(super) fn tick_raft(
        &mut self,
        raw: &mut Node,
        peers: &mut PeerActivity,
        is_writing: bool,
        out: &mut Outbox,
    ) {
        self.ticks += 1;
        let leader = raw.basic_status().soft_state.lead;
        if self.should_tick_raft(raw, is_writing) {
            raw.tick();
        }
        let earliest = self.ticks.saturating_sub(u64::from(raw.election_ticks()) / 2);
        self.lost_peers.retain(|(id, tick)| *tick >= earliest && !peers.is_active(*id));
        // The first tick can follow a message at once, so a full timeout needs one more tick.
        let is_lost = match raw.basic_status().soft_state.lead {
            NONE => leader != NONE,
            _ if leader == self.id => {
                !self.lost_peers.is_empty() && self.has_lost_majority_at_once(raw)
            }
            _ => raw.ticks_without_leader() > raw.election_ticks(),
        };
        self.lost_peers.extend(peers.take_inactive(self.ticks).map(|id| (id, self.ticks)));
        if is_lost {
            self.give_up(raw, leader);
        }
        match self.running_election(raw) {
            Some(loss) if loss.leader == self.id => self.report_resignation(raw, loss.term, out),
            _ => self.request_pre_votes(raw),
        }
    }

    /// Peers that fall silent together indicate a fault of this leader, and can elect another one. Otherwise, an early
    /// resignation would only lengthen the outage, so raft's own check decides.
    fn has_lost_majority_at_once(&self, raw: &Node) -> bool {
        let voters = raw.status().config.voters.ids();
        self.lost_peers.iter().filter(|(id, _)| voters.contains(id)).count() > voters.len() / 2
    }

    /// Members of etcd before 3.6 ignore the message. Later ones forget the leader, and so can vote.
    fn report_resignation(&self, raw: &Node, term: u64, out: &mut Outbox) {
        let (r#type, from, term) =
            (Some(MessageType::MsgForgetLeader.into()), Some(self.id), Some(term));
        let others = raw.status().config.voters.ids().into_iter().filter(|id| *id != self.id);
        out.to_peers.extend(others.map(|id| Message {
            r#type,
            from,
            to: Some(id),
            term,
            ..Message::default()
        }));
    }

    /// Handles the report that the peer port of a member is closed.
    pub(super) fn peer_exited(&mut self, raw: &mut Node, id: u64) {
        let basic = raw.basic_status();
        // Without pre-votes, a wrong report would end the term of a working leader.
        if raw.has_pre_vote()
            && basic.soft_state.lead == id
            && id != self.id
            && basic.hard_state.term() != self.false_alarm_term
        {
            tracing::info!(
                leader = format_args!("{id:x}"),
                "the leader's peer port is closed; electing a new leader"
            );
            self.give_up(raw, id);
            self.request_pre_votes(raw);
        }
    }

    /// Inspects the message of a peer. Returns false if raft must not receive it.
    pub(super) fn order_election(&mut self, raw: &mut Node, message: &Message) -> bool {
        self.count_late_vote(raw, message);
        match message.r#type() {
            MessageType::MsgForgetLeader => {
                let basic = raw.basic_status();
                if message.from() != NONE
                    && (message.from(), message.term())
                        == (basic.soft_state.lead, basic.hard_state.term())
                {
                    self.give_up(raw, message.from());
                    self.request_pre_votes(raw);
                }
                true
            }
            MessageType::MsgPreVote => self.can_grant(raw, message),
            MessageType::MsgPreVoteResp => {
                message.reject()
                    || self.running_election(raw).is_none_or(|loss| loss.yields_until <= self.ticks)
            }
            _ => true,
        }
    }

    fn can_grant(&mut self, raw: &mut Node, request: &Message) -> bool {
        // The lost leader may be unable to receive votes.
        let is_rival =
            |loss: &Loss| request.term() == loss.term + 1 && request.from() != loss.leader;
        let Some(loss) = self.running_election(raw).filter(is_rival) else { return true };
        let last = raw.last_index();
        if (Some(request.log_term()), request.index(), Reverse(request.from()))
            > (raw.term(last), last, Reverse(self.id))
        {
            self.loss = Some(Loss { yields_until: self.ticks + YIELD_TICKS, ..loss });
            return true;
        }
        // The sender has ignored earlier requests, while it still had a leader.
        self.request_pre_votes(raw);
        raw.basic_status().soft_state.state != StateType::PreCandidate
    }

    pub(super) fn give_up(&mut self, raw: &mut Node, leader: u64) {
        if raw.has_pre_vote() {
            raw.step_down();
            raw.forget_leader();
            let (term, end) = (
                raw.basic_status().hard_state.term(),
                self.ticks + u64::from(raw.election_ticks()),
            );
            self.loss = Some(Loss { leader, term, end, yields_until: 0 });
        }
    }

    fn running_election(&self, raw: &Node) -> Option<Loss> {
        let (loss, basic) = (self.loss?, raw.basic_status());
        (self.ticks < loss.end
            && (basic.soft_state.lead, basic.hard_state.term()) == (NONE, loss.term))
            .then_some(loss)
    }

    fn request_pre_votes(&mut self, raw: &mut Node) {
        let is_due = self
            .running_election(raw)
            .is_some_and(|loss| loss.leader != self.id && loss.yields_until <= self.ticks);
        if is_due
            && !raw.has_unstable_snapshot()
            && raw.status().config.voters.ids().contains(&self.id)
        {
            // A member that cannot campaign grants the requests of the others.
            let _ = raw.campaign();
        }
    }

    /// Returns true if raft's clock advances with the present tick.
    fn should_tick_raft(&mut self, raw: &Node, is_writing: bool) -> bool {
        let soft_state = raw.basic_status().soft_state;
        if soft_state.lead != NONE {
            self.late_votes = 0;
            return true;
        }
        !is_writing
            && (soft_state.state != StateType::Candidate
                || self.ticks.is_multiple_of(self.late_votes + 1))
    }

    fn count_late_vote(&mut self, raw: &Node, message: &Message) {
        if message.r#type() == MessageType::MsgVoteResp && !message.reject() {
            let basic = raw.basic_status();
            let is_in_time = basic.soft_state.state == StateType::Candidate
                && message.term() == basic.hard_state.term();
            if !is_in_time {
                self.late_votes = LATE_VOTES_MAX.min(self.late_votes + 1);
            }
        }
    }

    /// Records that `term` has a leader. Returns true if it replaces a lost one.
    pub(super) fn leader_found(&mut self, term: u64) -> bool {
        if self.loss.take_if(|loss| loss.term == term).is_some() {
            self.false_alarm_term = term;
        }
        self.loss.take().is_some()
    }
}
