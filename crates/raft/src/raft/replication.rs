//! Replication: sends appends, snapshots and heartbeats, and commits entries that a quorum has stored.

use super::{Raft, message_to};
use crate::hex::Hex;
use crate::log::{EntryId, payload_size};
use crate::storage::{Storage, StorageError};
use crate::tracker::ProgressState;
use raftpb::{Entry, MessageType};
use tracing::debug;

/// What to do with an append that has no entries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfEmpty {
    /// Send it, for its commit index.
    Send,
    Skip,
}

impl<S: Storage> Raft<S> {
    /// Appends entries to this leader's log, in its term. Returns false and appends nothing if `unapplied_size` would
    /// exceed `max_uncommitted_entries_size`. This limit counts an entry until it is applied.
    pub(super) fn append_entries(&mut self, mut entries: Vec<Entry>) -> bool {
        let last = self.log.last_index();
        for (entry, index) in entries.iter_mut().zip(last + 1..) {
            entry.term = Some(self.term);
            entry.index = Some(index);
        }
        if !self.increase_unapplied_size(&entries) {
            return false;
        }
        let last = last + entries.len() as u64;
        self.log.append(entries);
        // The leader acknowledges the entries with a message to itself, which it receives once they are durable.
        let mut own = message_to(self.id, MessageType::MsgAppResp);
        own.index = Some(last);
        self.send(own);
        true
    }

    /// Adds the size of `entries` to `unapplied_size`, or returns false if the limit would be exceeded. While
    /// `unapplied_size` is 0, a proposal of any size is accepted. Empty entries are always accepted, because a new
    /// leader must be able to append the empty entry that starts its term.
    fn increase_unapplied_size(&mut self, entries: &[Entry]) -> bool {
        let size = payload_size(entries);
        let total = self.unapplied_size.saturating_add(size);
        let limit = self.config.max_uncommitted_entries_size;
        if self.unapplied_size > 0 && size > 0 && total > limit {
            debug!(id = %Hex(self.id), size, limit, "uncommitted entries would exceed the limit");
            return false;
        }
        self.unapplied_size = total;
        true
    }

    /// Advances the commit index to the highest index that a quorum has stored, if that entry is from the current term.
    /// Returns true if the commit index has increased.
    pub(super) fn maybe_commit(&mut self) -> bool {
        let index = self.tracker.committed();
        self.log.maybe_commit(EntryId { term: self.term, index })
    }

    /// Sends an append to each follower that is not paused. If there are no entries to send, the append is empty, and
    /// only transfers the commit index.
    pub(super) fn broadcast_append(&mut self) {
        let mut previous_id = 0;
        while let Some(id) = self.tracker.member_after(previous_id) {
            previous_id = id;
            if id != self.id {
                self.send_append(id);
            }
        }
    }

    /// Like `broadcast_append`, but sends no empty appends.
    pub(super) fn broadcast_entries(&mut self) {
        let mut previous_id = 0;
        while let Some(id) = self.tracker.member_after(previous_id) {
            previous_id = id;
            if id != self.id {
                self.maybe_send_append(id, IfEmpty::Skip);
            }
        }
    }

    pub(super) fn send_append(&mut self, id: u64) {
        self.maybe_send_append(id, IfEmpty::Send);
    }

    /// Sends one append with the follower's next entries. If the entries are compacted, sends a snapshot instead.
    /// Returns true if a message was sent.
    ///
    /// Sends nothing while the follower is paused, which means that the leader waits for the result of a snapshot or of
    /// earlier appends. An append without entries, which only transfers the commit index or probes the follower's log,
    /// is sent only if `if_empty` says so.
    pub(super) fn maybe_send_append(&mut self, id: u64, if_empty: IfEmpty) -> bool {
        let member = &self.tracker.progress[&id];
        if member.is_paused() {
            return false;
        }
        let prev_index = member.next - 1;
        let Some(prev_term) = self.log.term(prev_index) else {
            return self.maybe_send_snapshot(id);
        };
        // The window limits the appends in flight. A full window pauses the follower, but each heartbeat response ends
        // the pause for one append. That append has no entries, and still transfers the commit index.
        let window_open = member.state != ProgressState::Replicate || !member.inflights.is_full();
        let mut entries = if window_open && !self.log.storage.defers_entries(member.next) {
            match self.log.entries(member.next, self.config.max_size_per_msg) {
                Some(entries) => entries,
                None => return self.maybe_send_snapshot(id),
            }
        } else {
            Vec::new()
        };
        if let Some(count) = entries.iter().position(|entry| self.log.storage.withholds(entry, id))
        {
            let snapshot = self.log.storage.snapshot();
            if snapshot.is_ok_and(|snapshot| snapshot.index() >= entries[count].index()) {
                return self.maybe_send_snapshot(id);
            }
            entries.truncate(count);
        }
        if entries.is_empty() && if_empty == IfEmpty::Skip {
            return false;
        }
        let commit = self.log.committed;
        let (count, size) = (entries.len(), payload_size(&entries));
        let mut append = message_to(id, MessageType::MsgApp);
        append.index = Some(prev_index);
        append.log_term = Some(prev_term);
        append.entries = entries;
        append.commit = Some(commit);
        self.send(append);
        let member = self.tracker.member_mut(id);
        member.sent_entries(count, size);
        member.sent_commit = commit;
        true
    }

    fn maybe_send_snapshot(&mut self, id: u64) -> bool {
        let member = self.tracker.member_mut(id);
        // A snapshot is expensive, so the leader sends none to a member that has not responded recently.
        if !member.recent_active {
            debug!(
                id = %Hex(self.id), to = %Hex(id),
                "not sending a snapshot: the member is not recently active"
            );
            return false;
        }
        let snapshot = match self.log.storage.snapshot() {
            Ok(snapshot) => snapshot,
            Err(StorageError::SnapshotTemporarilyUnavailable) => {
                debug!(id = %Hex(self.id), to = %Hex(id), "the snapshot is not ready yet");
                return false;
            }
            Err(error) => {
                panic!("raft cannot continue without its log: {}", go::error_text(&error))
            }
        };
        assert!(!snapshot.is_empty(), "entries were compacted, but no snapshot replaces them");
        debug!(id = %Hex(self.id), to = %Hex(id), index = snapshot.index(), "sending a snapshot");
        member.become_snapshot(snapshot.index());
        let mut message = message_to(id, MessageType::MsgSnap);
        message.snapshot = Some(snapshot);
        self.send(message);
        true
    }

    /// Sends a heartbeat to each follower. If linearizable reads are waiting, the followers' responses confirm for
    /// these reads that this node is still the leader.
    pub(super) fn broadcast_heartbeat(&mut self) {
        let context = self.read_only.heartbeat_context();
        let mut previous_id = 0;
        while let Some(id) = self.tracker.member_after(previous_id) {
            previous_id = id;
            if id == self.id {
                continue;
            }
            let member = self.tracker.member_mut(id);
            // The commit index must not exceed the entries that the follower is known to have,
            // because its later entries could differ from the leader's.
            let commit = member.matched.min(self.log.committed);
            member.sent_commit = commit;
            let mut heartbeat = message_to(id, MessageType::MsgHeartbeat);
            heartbeat.commit = Some(commit);
            heartbeat.context = context.clone();
            self.send(heartbeat);
        }
    }
}
