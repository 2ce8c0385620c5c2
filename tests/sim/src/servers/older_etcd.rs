//! Makes a member look like etcd before 3.7 to its peers. It sends and reads no hints. As the leader, it confirms the reads
//! of followers with heartbeats that have the context of the read, and ignores a request whose context is pending.

use super::member::PendingRead;
use super::world::World;
use bytes::Bytes;
use raftpb::{Message, MessageType};

/// Precedes the contexts in these heartbeats, so that the member's own raft ignores the responses.
const PREFIX: &[u8] = b"etcd";

pub(crate) fn remove_hints(message: &mut Message) {
    match message.r#type() {
        MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResp | MessageType::MsgTimeoutNow => {
            (message.reject_hint, message.index) = (None, None);
        }
        MessageType::MsgVote => message.reject_hint = None,
        _ => {}
    }
}

impl World {
    /// Inspects a message for such a member. Returns true if the member itself must not receive it.
    pub(crate) fn handle_as_older_etcd(&mut self, n: u64, message: &Message) -> bool {
        let Some(host) = self.hosts.get_mut(&n) else { return false };
        let (Some(member), pending) = (&host.process, &mut host.pending_reads) else {
            return false;
        };
        let (raft, id) = (member.raft(), member.id());
        pending.retain(|read| raft.leads && read.response.term() == raft.term);
        let voters = member.configuration().map(|(_, state)| state.voters).unwrap_or_default();
        let to = |to, kind: MessageType| Message {
            r#type: Some(kind.into()),
            from: Some(id),
            to: Some(to),
            term: Some(raft.term),
            ..Message::default()
        };
        let can_confirm =
            raft.leads && voters.len() > 1 && member.log_term(raft.committed) == Some(raft.term);
        let is_read =
            message.r#type() == MessageType::MsgReadIndex && message.from() != id && can_confirm;
        let mut messages = Vec::new();
        if is_read {
            let context = Bytes::from([PREFIX, message.entries[0].data()].concat());
            messages.extend(voters.iter().filter(|voter| **voter != id).map(|voter| Message {
                context: Some(context.clone()),
                ..to(*voter, MessageType::MsgHeartbeat)
            }));
            if pending.iter().all(|read| read.context != context) {
                let (index, entries) = (Some(raft.committed), message.entries.clone());
                let response =
                    Message { index, entries, ..to(message.from(), MessageType::MsgReadIndexResp) };
                pending.push(PendingRead { context, response, confirmed_by: [id].into() });
            }
        } else if (message.r#type(), message.term()) == (MessageType::MsgHeartbeatResp, raft.term)
            && let Some(position) =
                pending.iter().position(|read| read.context == message.context())
        {
            let confirmed_by = &mut pending[position].confirmed_by;
            confirmed_by.insert(message.from());
            if voters.iter().filter(|voter| confirmed_by.contains(voter)).count() > voters.len() / 2
            {
                messages.extend(pending.drain(..=position).map(|read| read.response));
            }
        }
        messages.into_iter().for_each(|message| self.send(n, message));
        is_read || message.r#type() == MessageType::MsgForgetLeader
    }
}
