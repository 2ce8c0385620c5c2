//! Requests for linearizable reads.

use super::{RawNode, local};
use crate::Storage;
use bytes::Bytes;
use raftpb::{Entry, MessageType};

impl<S: Storage> RawNode<S> {
    /// Requests an index at which a read is linearizable. The result is a [`crate::ReadState`] with this `request_ctx`.
    /// A request can be lost, so the caller must retry after a timeout.
    pub fn read_index(&mut self, request_ctx: Bytes) {
        let mut request = local(MessageType::MsgReadIndex, crate::NONE);
        request.entries = vec![Entry { data: Some(request_ctx), ..Entry::default() }];
        self.step_local(request);
    }

    /// Returns the index for a read that has started before `follower` had the term `term`, or `None` if the read needs
    /// [`RawNode::read_index`]. Requires [`Config::senders_confirm_reads`](crate::Config::senders_confirm_reads).
    #[must_use]
    pub fn read_index_with(&self, follower: u64, term: u64) -> Option<u64> {
        self.raft.read_index_with(follower, term)
    }
}
