//! Linearizable reads (thesis section 6.4). The leader responds to a read request with its commit index at the time of
//! the request, after a quorum has confirmed that there was no newer leader.

use super::{Raft, StateType, message_to};
use crate::NONE;
use crate::quorum::VoteResult;
use crate::ready::ReadState;
use crate::storage::Storage;
use raftpb::{Message, MessageType};

impl<S: Storage> Raft<S> {
    /// Processes a read request from this node or from a follower.
    pub(super) fn read_index(&mut self, request: Message) {
        if self.has_committed_in_term() {
            self.start_read(request);
        } else {
            // A new leader does not know yet which entries its predecessors committed, so the read waits. etcd serves
            // it immediately if the leader is the only voter. That is unsafe: a new commit index alone is not synced to
            // disk, so after a crash the commit index can be lower than the index of an earlier read.
            self.pending_reads.push(request);
        }
    }

    /// Returns true if this node is the leader and the only voter, and has committed an entry in its term. All
    /// committed entries are then at or below its commit index.
    pub(crate) fn is_single_voter_leader(&self) -> bool {
        self.state == StateType::Leader
            && self.tracker.is_singleton()
            && self.tracker.config.voters.contains(self.id)
            && self.has_committed_in_term()
    }

    fn start_read(&mut self, request: Message) {
        let commit = self.log.committed;
        // A leader that is the only voter needs no confirmation. A leader that was removed from the voters needs one,
        // even if only one voter remains: that voter may already be the new leader, without this node knowing it.
        // etcd serves the read immediately in this case too. Lease-based reads never wait for a confirmation.
        let is_voter = self.tracker.config.voters.contains(self.id);
        let is_only_voter = self.tracker.is_singleton() && is_voter;
        if self.lease_based_reads() || is_only_voter {
            self.respond_to_read(request, commit);
            return;
        }
        if self.is_quorum_with(request.from()) {
            // This confirms no other read, because only its sender checks the term.
            return self.respond_to_read(request, commit);
        }
        self.read_only.add_request(self.id, request, commit);
        self.broadcast_heartbeat();
    }

    /// The sender accepts the response only if it has not voted in a later term. That check replaces its response to a
    /// heartbeat (`docs/decisions/0015-*.md`).
    fn is_quorum_with(&self, sender: u64) -> bool {
        let in_pair = |id| Some(id == self.id || id == sender);
        self.config.senders_confirm_reads
            && self.tracker.config.voters.vote_result(in_pair) == VoteResult::Won
    }

    /// See [`crate::RawNode::read_index_with`].
    pub(crate) fn read_index_with(&self, follower: u64, term: u64) -> Option<u64> {
        let leads_in_term = self.state == StateType::Leader && self.term == term;
        (leads_in_term && self.is_quorum_with(follower) && self.has_committed_in_term())
            .then_some(self.log.committed)
    }

    /// Starts the reads that waited for the first commit in this term.
    pub(super) fn release_pending_reads(&mut self) {
        if self.pending_reads.is_empty() || !self.has_committed_in_term() {
            return;
        }
        for request in std::mem::take(&mut self.pending_reads) {
            self.start_read(request);
        }
    }

    /// Records a follower's response to a heartbeat, and serves the reads that a quorum has confirmed. `context` is the
    /// number of the latest read that the heartbeat covered (`read_only.rs`), or empty if no read was waiting.
    pub(super) fn confirm_reads(&mut self, from: u64, context: &[u8]) {
        if self.lease_based_reads() || context.is_empty() {
            return;
        }
        self.read_only.receive_ack(from, context);
        self.serve_confirmed_reads();
    }

    /// Serves the waiting reads that a quorum has confirmed.
    pub(super) fn serve_confirmed_reads(&mut self) {
        for (request, commit) in self.read_only.take_confirmed(&self.tracker.config.voters) {
            self.respond_to_read(request, commit);
        }
    }

    fn respond_to_read(&mut self, mut request: Message, index: u64) {
        let from = request.from();
        if from == NONE || from == self.id {
            let request_ctx =
                request.entries.first_mut().and_then(|entry| entry.data.take()).unwrap_or_default();
            self.read_states.push(ReadState { index, request_ctx });
            return;
        }
        let mut response = message_to(from, MessageType::MsgReadIndexResp);
        response.index = Some(index);
        response.entries = request.entries;
        self.send(response);
    }

    fn has_committed_in_term(&self) -> bool {
        self.log.term(self.log.committed) == Some(self.term)
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, MemoryStorage, RawNode};
    use raftpb::{
        ConfChange, ConfChangeType, ConfState, Entry, HardState, MembershipChange, Message,
        MessageType, Snapshot, SnapshotMetadata,
    };

    /// Before a crash, entry 3 was committed and read, but the durable commit index is still 2. So a read must wait for
    /// the first entry of the new term, which has the index 4.
    #[test]
    fn a_restarted_single_voter_serves_no_stale_read() {
        let conf_state = Some(ConfState { voters: vec![1], ..ConfState::default() });
        let metadata = Some(SnapshotMetadata { conf_state, index: Some(2), term: Some(1) });
        let mut storage = MemoryStorage::new();
        storage
            .apply_snapshot(Snapshot { metadata, ..Snapshot::default() })
            .expect("the storage is empty");
        storage.append(&[Entry { index: Some(3), term: Some(1), ..Entry::default() }]);
        storage.set_hard_state(HardState { term: Some(1), vote: Some(1), commit: Some(2) });
        let config = Config { id: 1, pre_vote: false, ..Config::default() };
        let mut node = RawNode::new(config, storage).expect("the configuration is valid");
        node.campaign().expect("a voter may campaign");
        let mut requested = false;
        let mut reads = Vec::new();
        while node.has_ready() {
            let ready = node.ready();
            node.storage_mut().append(&ready.entries);
            reads.extend(ready.read_states.iter().map(|state| state.index));
            node.advance();
            if !requested && node.basic_status().soft_state.state == crate::StateType::Leader {
                requested = true;
                assert_eq!(node.basic_status().hard_state.commit(), 2);
                node.read_index("read".into());
            }
        }
        assert_eq!(reads, [4]);
    }

    /// Returns node 1, which was elected by node 2, the only other member. The first entry of its term has the index 3,
    /// and is not committed yet.
    fn leader_of_two() -> RawNode<MemoryStorage> {
        let conf_state = Some(ConfState { voters: vec![1, 2], ..ConfState::default() });
        let metadata = Some(SnapshotMetadata { conf_state, index: Some(2), term: Some(1) });
        let mut storage = MemoryStorage::new();
        storage
            .apply_snapshot(Snapshot { metadata, ..Snapshot::default() })
            .expect("the storage is empty");
        storage.set_hard_state(HardState { term: Some(1), vote: None, commit: Some(2) });
        let config = Config { id: 1, pre_vote: false, ..Config::default() };
        let mut node = RawNode::new(config, storage).expect("the configuration is valid");
        // This starts term 2, which is later than that of the snapshot.
        node.campaign().expect("a voter may campaign");
        process_and_count_reads(&mut node);
        node.step(response(MessageType::MsgVoteResp, 0)).expect("the vote is accepted");
        process_and_count_reads(&mut node);
        node
    }

    fn response(kind: MessageType, index: u64) -> Message {
        Message {
            r#type: Some(kind.into()),
            from: Some(2),
            to: Some(1),
            term: Some(2),
            index: Some(index),
            ..Message::default()
        }
    }

    fn remove(node: &mut RawNode<MemoryStorage>, id: u64) {
        let kind = Some(ConfChangeType::ConfChangeRemoveNode.into());
        let removal = ConfChange { r#type: kind, node_id: Some(id), ..ConfChange::default() };
        node.apply_conf_change(&removal.to_v2()).expect("a valid change");
    }

    /// Processes all work of the node, and returns the number of reads that it served.
    fn process_and_count_reads(node: &mut RawNode<MemoryStorage>) -> usize {
        let mut reads = 0;
        while node.has_ready() {
            let ready = node.ready();
            node.storage_mut().append(&ready.entries);
            reads += ready.read_states.len();
            node.advance();
        }
        reads
    }

    #[test]
    fn a_removed_leader_confirms_reads_with_the_remaining_voter() {
        let mut node = leader_of_two();
        node.step(response(MessageType::MsgAppResp, 3)).expect("the append response is accepted");
        remove(&mut node, 1);
        node.read_index("read".into());
        assert_eq!(process_and_count_reads(&mut node), 0);
        let context = Some(bytes::Bytes::copy_from_slice(&1u64.to_le_bytes()));
        let heartbeat = Message { context, ..response(MessageType::MsgHeartbeatResp, 0) };
        node.step(heartbeat).expect("the heartbeat response is accepted");
        assert_eq!(process_and_count_reads(&mut node), 1);
    }

    /// Reads are numbered from 1, and a heartbeat response contains the number in 8 bytes.
    #[test]
    fn a_heartbeat_response_confirms_a_read_only_with_a_context_that_was_sent() {
        let mut node = leader_of_two();
        node.step(response(MessageType::MsgAppResp, 3)).expect("the append response is accepted");
        node.read_index("read".into());
        // This leader has sent none of the first three contexts.
        let contexts =
            [&[1][..], &2u64.to_le_bytes(), &u64::MAX.to_le_bytes(), &1u64.to_le_bytes()];
        let served = contexts.map(|context| {
            let context = Some(bytes::Bytes::copy_from_slice(context));
            let heartbeat = Message { context, ..response(MessageType::MsgHeartbeatResp, 0) };
            node.step(heartbeat).expect("the heartbeat response is accepted");
            process_and_count_reads(&mut node)
        });
        assert_eq!(served, [0, 0, 0, 1]);
    }

    #[test]
    fn waiting_reads_are_served_when_the_only_other_voter_is_removed() {
        let mut node = leader_of_two();
        node.step(response(MessageType::MsgAppResp, 3)).expect("the append response is accepted");
        node.read_index("read".into());
        assert_eq!(process_and_count_reads(&mut node), 0);
        remove(&mut node, 2);
        assert_eq!(process_and_count_reads(&mut node), 1);
    }

    #[test]
    fn reads_before_the_first_commit_are_served_when_a_smaller_quorum_commits() {
        let mut node = leader_of_two();
        for context in ["one", "two", "three"] {
            node.read_index(context.into());
        }
        assert_eq!(process_and_count_reads(&mut node), 0);
        remove(&mut node, 2);
        assert_eq!(node.basic_status().hard_state.commit(), 3);
        assert_eq!(process_and_count_reads(&mut node), 3);
    }
}
