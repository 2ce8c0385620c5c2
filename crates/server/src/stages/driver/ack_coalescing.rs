//! Delays a follower's acknowledgements (`MsgAppResp`) that contain no new information, or that invite more entries than
//! its memory should hold.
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
//! A follower that catches up can write its log faster than it applies the entries, which stay in memory until then.
//! While too many of them wait, it acknowledges nothing, so the leader stops at its limit of entries in flight. Only
//! committed entries count, because the follower can apply them without any acknowledgement.

use raftpb::{Message, MessageType};

limits::limit! {
    /// Bytes of committed entries that wait for the apply stage, above which a follower acknowledges no entries.
    pub(super) const UNAPPLIED_BYTES_MAX: u64 = 128 << 20, random_min 1;
}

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
    /// Whether more than [`UNAPPLIED_BYTES_MAX`] waited at the last tick.
    has_backlog: bool,
}

impl AckCoalescing {
    /// Records a received message. `committed` is the commit index before the message.
    pub(super) fn message_received(&mut self, message: &Message, committed: u64) {
        if message.r#type() == MessageType::MsgApp {
            let has_new_commit = message.entries.is_empty() && message.commit() > committed;
            self.delayable_index = has_new_commit.then(|| message.index());
        }
    }

    /// Returns an outgoing message if it must be sent now. A repeated acknowledgement is kept for `tick` instead.
    pub(super) fn filter(&mut self, message: Message) -> Option<Message> {
        if message.r#type() != MessageType::MsgAppResp || message.reject() {
            return Some(message);
        }
        if self.has_backlog {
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

    /// Returns the delayed acknowledgement, unless a newer one has been sent or too many entries wait.
    pub(super) fn tick(&mut self, unapplied_bytes: u64) -> Option<Message> {
        self.has_backlog = unapplied_bytes > UNAPPLIED_BYTES_MAX.get();
        self.delayed.take_if(|_| !self.has_backlog)
    }
}
