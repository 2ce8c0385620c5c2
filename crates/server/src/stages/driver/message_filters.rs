//! Removes messages and entries from the input and output of raft.

use crate::queues::driver::Node;
use raft::tracker::ProgressState;
use raftpb::{Message, MessageType};

pub(super) const PROBE_BYTES_MAX: usize = 4 << 10;

/// Raft repeats a probe after each heartbeat, and each read causes one. Large copies would fill a thin link for many seconds. The
/// other entries follow the response.
pub(super) fn shorten_probe(message: &mut Message, raw: &Node) {
    let mut bytes = 0;
    let excess = message.entries.iter().position(|entry| {
        bytes += entry.data().len();
        bytes > PROBE_BYTES_MAX
    });
    let Some(excess) = excess.filter(|_| message.r#type() == MessageType::MsgApp) else { return };
    raw.with_progress(|id, progress| {
        if id == message.to() && progress.state == ProgressState::Probe {
            message.entries.truncate(excess);
        }
    });
}

/// Returns true for a late acknowledgement of a compacted entry, while the leader probes at a later one. Raft would send a
/// snapshot, although the follower may just have received one. The response to the probe decides that.
pub(super) fn is_outdated_ack(message: &Message, raw: &Node) -> bool {
    let mut is_outdated = false;
    if message.r#type() == MessageType::MsgAppResp && !message.reject() {
        raw.with_progress(|id, progress| {
            is_outdated |= id == message.from()
                && progress.state == ProgressState::Probe
                && message.index() < progress.next.saturating_sub(1)
                && message.term() == raw.basic_status().hard_state.term()
                && raw.term(message.index()).is_none();
        });
    }
    is_outdated
}

/// Removes each `MsgApp` without entries that is followed by another `MsgApp` to the same member. Such a message only
/// announces a commit index or probes the member's log. The later message also probes the log, and contains the same
/// or a higher commit index.
pub(super) fn without_outdated_commits(mut messages: Vec<Message>) -> Vec<Message> {
    let is_append = |message: &Message| message.r#type() == MessageType::MsgApp;
    let mut later_receivers = Vec::new();
    for index in (0..messages.len()).rev() {
        let message = &messages[index];
        if !is_append(message) {
            continue;
        }
        if message.entries.is_empty() && later_receivers.contains(&message.to()) {
            messages.remove(index);
        } else {
            later_receivers.push(message.to());
        }
    }
    messages
}

/// Removes and returns this member's responses, including rejections, to the vote and pre-vote requests of other
/// members. The driver sends them even while it installs a snapshot and defers all other responses, because the cluster
/// could otherwise have no leader during that time.
///
/// The iterator removes a response only when it yields it, so the caller must consume it completely.
pub(super) fn take_votes(
    responses: &mut Vec<Message>,
    own_id: u64,
) -> impl Iterator<Item = Message> {
    responses.extract_if(.., move |response| {
        let kind = response.r#type();
        response.to() != own_id
            && matches!(kind, MessageType::MsgVoteResp | MessageType::MsgPreVoteResp)
    })
}
