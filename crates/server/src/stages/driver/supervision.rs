//! The driver's work at each tick: it collects facts from raft and from the hints of its peers, passes them to the parts that
//! judge them, and carries out their decisions.

use super::Driver;
use super::hints::LeaderHint;
use super::leadership::{Decision, Facts};
use crate::queues::driver::Outbox;
use raftpb::{Message, MessageType};

impl Driver {
    pub(super) fn tick(&mut self, out: &mut Outbox) {
        self.ticks += 1;
        let is_writing = self.appends.incomplete() > 0;
        self.fast_election.tick_raft(&mut self.raw, &mut self.peer_activity, is_writing, out);
        out.lost_up_to = out.lost_up_to.max(self.lost_proposals.take_lost(self.ticks));
        let (state, unwritten_bytes) = (self.raft_state(), self.condition.unwritten_bytes);
        self.backlog.tick(&mut self.raw, state, self.applied, unwritten_bytes, self.now);
        out.to_peers.extend(self.ack_coalescing.tick(self.backlog.is_full));
        self.check_leadership(out);
        self.service.tick(self.ticks, state, self.applied);
        self.service.watch_store(self.ticks, &self.condition);
        self.service.count_leaderless(&self.raw, self.ticks);
        self.appends.flush_commit();
        self.drop_expired(out);
        if let Some(context) = self.read_index.tick(self.now) {
            out.read_index_retries += 1;
            self.raw.read_index(context);
        }
    }

    fn check_leadership(&mut self, out: &mut Outbox) {
        let state = self.raft_state();
        let facts = Facts {
            raw: &self.raw,
            peers: &self.peer_activity,
            state,
            now: self.now,
            is_impaired: self.condition.is_impaired,
            is_store_slow: self.now < self.backlog.slow_until,
            pauses_applies: self.backlog.pauses_applies,
            is_log_stalled: self.log_disk.tick(state.leads, state.last_index, state.committed),
            sync_time: self.log_disk.sync_times.median(),
        };
        out.successor = self.leadership.successor(&self.raw, &self.peer_activity, self.now);
        out.transfers += self.leadership.take_transfers();
        match self.leadership.tick(&facts) {
            Decision::Stay => {}
            Decision::Transfer { to, reason } => {
                out.gave_way = Some(reason);
                self.hand_over(to);
            }
            Decision::StepDown { reason } => {
                out.gave_way = Some(reason);
                self.fast_election.give_up(&mut self.raw, self.id);
            }
        }
    }

    /// A follower passes the request to its leader.
    pub(super) fn hand_over(&mut self, to: u64) {
        if self.raw.basic_status().lead_transferee == Some(to) {
            // Aborts the previous attempt. Raft would ignore a second request for the same successor.
            self.raw.transfer_leader(self.id);
        }
        self.raw.transfer_leader(to);
    }

    /// Returns true if ticks have no effect until the next input: this member is the leader, there are no other
    /// members, and nothing waits for a write or a timeout.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_single_member()
            && !self.backlog.exists
            && self.outstanding_appends() == 0
            && self.outstanding_applies() == 0
            && !self.appends.has_unwritten_commit()
            && !self.read_index.has_request()
            && !self.lost_proposals.has_unresolved()
            && self.waiting_conf_changes.is_empty()
            && self.waiting_proposals.is_empty()
            && self.waiting_forwards.is_empty()
    }

    pub(super) fn add_hints(&self, out: &mut Outbox) {
        for message in &mut out.to_peers {
            match message.r#type() {
                MessageType::MsgHeartbeat => LeaderHint {
                    hears_receiver: self.peer_activity.is_active(message.to()),
                    serves: self.service.applies(self.ticks),
                    committed: self.raw.basic_status().hard_state.commit(),
                    replicated: super::log_compaction::replicated_index(&self.raw),
                    pause: self.leadership.pause_hint(self.now),
                    position: self.leadership.position(message.to()),
                }
                .add_to_heartbeat(message),
                MessageType::MsgVote => LeaderHint::add_promise(message),
                MessageType::MsgHeartbeatResp => {
                    self.leadership.standing().add_to(message, self.raw.last_index())
                }
                MessageType::MsgTimeoutNow => self.leadership.pause_hint(self.now).add_to(message),
                _ => {}
            }
        }
    }

    pub(super) fn read_hints(&mut self, message: &Message) {
        if message.term() < self.raw.basic_status().hard_state.term() {
            return;
        }
        self.leadership.message_received(message, self.now);
        let (sender, hint) = ((message.from(), message.term()), LeaderHint::of(message));
        let checks_terms = &mut self.lost_proposals.checks_terms;
        match message.r#type() {
            MessageType::MsgHeartbeat => {
                self.late_sync.position = hint.map_or(0, |hint| hint.position);
                self.log_retention.replicated = hint.map_or(0, |hint| hint.replicated);
                self.service.heartbeat_received(hint, self.ticks);
                *checks_terms = hint.map_or(*checks_terms, |_| sender);
            }
            MessageType::MsgVote if message.term() > checks_terms.1 && hint.is_some() => {
                *checks_terms = sender
            }
            MessageType::MsgHeartbeatResp => {
                let applies_raises = super::hints::applies_raises(message);
                self.raw.storage_mut().applies_raises.insert(message.from(), applies_raises);
            }
            _ => {}
        }
    }
}
