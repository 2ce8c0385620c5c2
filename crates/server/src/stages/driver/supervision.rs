//! The driver's work at each tick: it collects facts from raft and from the hints of its peers, passes them to the parts that
//! judge them, and carries out their decisions.

use super::hints::{LeaderHint, PauseHint, Standing};
use super::{Driver, Outbox, RaftState};
use raftpb::{Message, MessageType};

impl Driver {
    pub(super) fn tick(&mut self, out: &mut Outbox) {
        self.ticks += 1;
        let is_writing = self.commit_coalescing.outstanding() > 0;
        self.fast_election.tick_raft(&mut self.raw, &mut self.peer_activity, is_writing, out);
        self.fail_lost_proposals(out);
        self.check_disk_stall(out);
        self.check_placement(out);
        let RaftState { leads, committed, .. } = self.raft_state();
        if leads {
            self.service.had_contact(self.ticks);
        }
        self.service.saw_commit(committed);
        self.service.tick(self.ticks, self.applied);
        self.flush_commit();
        self.check_backlog(committed, out);
        self.drop_expired(out);
        if let Some(context) = self.read_index.tick() {
            out.read_index_retries += 1;
            self.raw.read_index(context);
        }
    }

    /// Returns true if ticks have no effect until the next input: this member is the leader, there are no other
    /// members, and nothing waits for a write or a timeout.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_single_member()
            && self.outstanding_appends() == 0
            && self.outstanding_applies() == 0
            && !self.commit_coalescing.has_unwritten_commit()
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
                    committed: self.raw.basic_status().hard_state.commit(),
                    pause: self.placement.pause_hint(self.now),
                    position: self.placement.position(message.to()),
                }
                .add_to_heartbeat(message),
                MessageType::MsgVote => LeaderHint::add_promise(message),
                MessageType::MsgHeartbeatResp => {
                    self.placement.own.add_to(message, self.raw.last_index())
                }
                MessageType::MsgTimeoutNow => self.placement.pause_hint(self.now).add_to(message),
                _ => {}
            }
        }
    }

    pub(super) fn read_hints(&mut self, message: &Message) {
        let sender = (message.from(), message.term());
        let is_current = || message.term() >= self.raw.basic_status().hard_state.term();
        match message.r#type() {
            MessageType::MsgHeartbeat if is_current() => match LeaderHint::of(message) {
                Some(LeaderHint { hears_receiver, committed, pause, position }) => {
                    self.late_sync.position = position;
                    self.placement.take_over(Some(pause), self.now);
                    self.checks_terms = sender;
                    self.service.saw_commit(committed);
                    if hears_receiver {
                        self.service.had_contact(self.ticks);
                    }
                }
                None => {
                    self.late_sync.position = 0;
                    self.service.had_contact(self.ticks);
                }
            },
            MessageType::MsgVote
                if message.term() > self.checks_terms.1 && LeaderHint::of(message).is_some() =>
            {
                self.checks_terms = sender;
            }
            MessageType::MsgHeartbeatResp => {
                if let Some(report) = Standing::of(message) {
                    self.placement.report_received(message.from(), report, self.now);
                }
            }
            MessageType::MsgTimeoutNow if is_current() => {
                self.placement.take_over(PauseHint::of(message), self.now)
            }
            _ => {}
        }
    }
}
