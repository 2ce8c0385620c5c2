//! Delays a follower's acknowledgements (`MsgAppResp`) that contain no new information.
//!
//! A leader announces a new commit index with an empty append. The follower's acknowledgement of this append repeats
//! the index that it has already acknowledged. Such repeated acknowledgements are half of all messages from followers,
//! and each wakes the leader. So each of them waits for the next tick, and is dropped if the follower sends a newer
//! acknowledgement first.
//!
//! Rejections, and the first acknowledgement of an index, are still sent at once. The leader needs a repeated
//! acknowledgement only if it does not know which entries the follower has (raft's state `Probe`). In that case, the
//! leader waits for at most one more tick.
//!
//! A follower whose memory is full also delays first acknowledgements (`backlog.rs`).
//!
//! Compat: a leader that runs etcd repeats a large probe after each response to a heartbeat. These copies would fill a thin
//! link. So it gets few responses while the probe is on its way, and none while the disk writes it, as from its own followers.
//! While a snapshot is received and installed, it gets all of them, because its reads and its quorum cannot wait so long.

use super::message_filters::PROBE_BYTES_MAX;
use raftpb::{Message, MessageType};

/// The last acknowledgements that this member has sent as a follower.
#[derive(Debug, Default)]
pub(super) struct AckCoalescing {
    /// Leader, term and index of the last acknowledgement that was sent at once.
    last_ack: Option<(u64, u64, u64)>,
    /// The only index whose acknowledgement may be delayed: the `index` of the last received append. `None` unless that
    /// append had no entries and raised the commit index.
    delayable_index: Option<u64>,
    /// The acknowledgement that waits for the next tick.
    delayed: Option<Message>,
    /// The term of the last append or heartbeat, if it came from etcd.
    etcd_term: Option<u64>,
    /// While that leader probes: the ticks until the next response to a heartbeat.
    silent_ticks: Option<u32>,
    election_ticks: u32,
}

impl AckCoalescing {
    pub(super) fn new(election_ticks: u32) -> Self {
        // A leader probes a member that starts.
        Self { election_ticks, silent_ticks: Some(0), ..Self::default() }
    }

    /// Records a received message. `committed` is the commit index before the message.
    pub(super) fn message_received(
        &mut self,
        message: &Message,
        committed: u64,
        may_be_probed_by_etcd: bool,
    ) {
        if matches!(message.r#type(), MessageType::MsgApp | MessageType::MsgHeartbeat) {
            self.etcd_term = message.term.filter(|_| may_be_probed_by_etcd);
        }
        if message.r#type() == MessageType::MsgApp {
            let has_new_commit = message.entries.is_empty() && message.commit() > committed;
            self.delayable_index = has_new_commit.then(|| message.index());
            let bytes: usize = message.entries.iter().map(|entry| entry.data().len()).sum();
            let catches_up = message.index() < message.commit() && bytes > PROBE_BYTES_MAX;
            self.silent_ticks = catches_up.then_some(u32::MAX).or(self.silent_ticks);
        }
    }

    /// Returns an outgoing message if it must be sent now. A repeated acknowledgement is kept for `tick` instead, and
    /// so is the highest one of a member that `is_full` (`backlog.rs`).
    pub(super) fn filter(&mut self, message: Message, is_full: bool) -> Option<Message> {
        let (kind, pause) = (message.r#type(), self.election_ticks / 2);
        match (kind, self.silent_ticks.filter(|_| self.etcd_term == message.term)) {
            (MessageType::MsgHeartbeatResp, Some(0)) => self.silent_ticks = Some(pause),
            (MessageType::MsgHeartbeatResp, Some(_)) => return None,
            (MessageType::MsgAppResp, _) => self.silent_ticks = message.reject().then_some(pause),
            _ => {}
        }
        if kind != MessageType::MsgAppResp || message.reject() {
            return Some(message);
        }
        if is_full {
            let position = |ack: &Message| (ack.term(), ack.index());
            self.delayed = self.delayed.take().into_iter().chain([message]).max_by_key(position);
            return None;
        }
        let ack = (message.to(), message.term(), message.index());
        if self.last_ack == Some(ack) && self.delayable_index == Some(message.index()) {
            self.delayed = Some(message);
            return None;
        }
        (self.last_ack, self.delayed) = (Some(ack), None);
        Some(message)
    }

    /// Returns the delayed acknowledgement, unless a newer one has been sent.
    pub(super) fn tick(&mut self, is_full: bool) -> Option<Message> {
        self.silent_ticks = self.silent_ticks.map(|ticks| ticks.saturating_sub(1));
        self.delayed.take_if(|_| !is_full)
    }
}
