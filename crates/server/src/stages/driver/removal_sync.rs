//! Makes the commit of a removal durable before it has any effect.
//!
//! The log does not usually sync a commit index, because a member learns it again after a restart. But a member that
//! forgets the commit of a removal counts the removed member as a voter again. In a cluster of two, it would wait for
//! that vote forever.
//!
//! Invariant: until the commit index of a removal is synced, this member
//! - does not apply the removal. So it confirms the removal neither to a client nor to the removed member;
//! - does not send that commit index. A removed member that runs etcd exits as soon as it has applied its removal.

use super::append_queue::AppendQueue;
use crate::log_storage::LogStorage;
use crate::queues::driver::Outbox;
use bytes::Bytes;
use prost::Message as _;
use raft::RawNode;
use raftpb::{ConfChange, ConfChangeType, Entry, EntryType, Message};
use std::collections::{BTreeMap, BTreeSet};

/// The removals in the log whose commit is not durable.
#[derive(Debug, Default)]
pub(super) struct RemovalSync {
    /// Their indexes. If a new leader replaces an entry, its index stays, and costs one needless sync.
    indexes: BTreeSet<u64>,
    is_syncing: bool,
    /// The last message to each peer that was sent with a lowered commit index. It is sent again after the sync, so
    /// that the peer need not wait for a heartbeat.
    repeated: BTreeMap<u64, Message>,
}

impl RemovalSync {
    /// `entries` has the changes in the log at the start. Its commit index may be unsynced if the previous process was killed.
    pub(super) fn new(entries: &[Entry], applied: u64) -> Self {
        let mut removals = Self::default();
        removals.add_entries(&entries[entries.partition_point(|entry| entry.index() <= applied)..]);
        removals
    }

    /// Records the removals among new entries of the log.
    pub(super) fn add_entries(&mut self, entries: &[Entry]) {
        let removals = entries.iter().filter(|entry| is_removal(entry));
        self.indexes.extend(removals.map(Entry::index));
    }

    /// Returns false if a batch of committed entries must wait for a sync.
    pub(super) fn can_apply(&self, batch: &Message) -> bool {
        let last = batch.entries.last().map_or(0, Entry::index);
        self.indexes.first().is_none_or(|first| last < *first)
    }

    /// Records that the log has completed an append.
    pub(super) fn append_completed(&mut self, append: &Message, out: &mut Outbox) {
        if must_sync(append) {
            self.is_syncing = false;
            self.indexes.retain(|index| *index > append.commit());
            out.to_peers.extend(std::mem::take(&mut self.repeated).into_values());
        }
    }

    /// Hides the commit of a removal from the peers, and queues the append that syncs it, if one is due. Raft must have
    /// no pending `Ready`, so that this append follows those with the committed entries.
    pub(super) fn step(
        &mut self,
        raw: &RawNode<LogStorage>,
        log: &mut AppendQueue,
        out: &mut Outbox,
    ) {
        let Some(&first) = self.indexes.first() else { return };
        for message in out.to_peers.iter_mut().filter(|message| message.commit() >= first) {
            self.repeated.insert(message.to(), message.clone());
            message.commit = Some(first - 1);
        }
        let state = raw.basic_status().hard_state;
        if state.commit() >= first && !self.is_syncing {
            self.is_syncing = true;
            log.push_state(state, Some(Bytes::from_static(SYNC_CONTEXT)));
        }
    }
}

/// Returns true if the log must sync an append, even if only its commit index is new.
pub(crate) fn must_sync(append: &Message) -> bool {
    append.context() == SYNC_CONTEXT
}

/// Returns the membership change in an entry.
pub(super) fn decode_change(entry: &Entry) -> Option<ConfChange> {
    if entry.r#type() != EntryType::EntryConfChange {
        return None;
    }
    ConfChange::decode(entry.data()).ok()
}

fn is_removal(entry: &Entry) -> bool {
    decode_change(entry)
        .is_some_and(|change| change.r#type() == ConfChangeType::ConfChangeRemoveNode)
}

/// Marks an append for [`must_sync`]. Raft's own appends have no context.
const SYNC_CONTEXT: &[u8] = b"sync";
