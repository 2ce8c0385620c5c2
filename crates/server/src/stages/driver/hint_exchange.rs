//! Adds hints to the driver's messages, and passes those of its peers to the parts that use them.

use super::hints::{LeaderHint, PauseHint, Standing};
use super::{Driver, Outbox};
use raftpb::{Message, MessageType};

impl Driver {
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
