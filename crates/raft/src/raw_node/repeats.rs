//! Lets an application find out which proposals are lost. etcd-io/raft has no such functions.

use super::{RawNode, local};
use crate::{Error, Storage};
use bytes::Bytes;
use raftpb::{Entry, Message, MessageType};

impl<S: Storage> RawNode<S> {
    /// Like [`Self::propose_all`], but a forwarded proposal names the present term, so that raft ignores it in a later one.
    ///
    /// # Errors
    /// Same as [`Self::propose`].
    pub fn propose_in_term(&mut self, data: impl IntoIterator<Item = Bytes>) -> Result<(), Error> {
        let entries = data.into_iter().map(|data| Entry { data: Some(data), ..Entry::default() });
        let proposal = local(MessageType::MsgProp, self.raft.id);
        self.raft.step(Message {
            term: Some(self.raft.term),
            entries: entries.collect(),
            ..proposal
        })
    }

    /// Returns the entries from an index on, up to a total size, and at least one.
    pub fn entries_from(&self, index: u64, bytes_max: u64) -> Vec<Entry> {
        self.raft.log.entries(index, bytes_max).unwrap_or_default()
    }
}
