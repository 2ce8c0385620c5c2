//! Proposals and membership changes (raft section 6, thesis chapter 4).
//!
//! A change takes effect when it is applied. Only one change can be in progress: until it is applied, the leader
//! replaces further proposed changes with empty entries.

use super::Raft;
use crate::Error;
use crate::confchange::{ChangeError, Changer, ConfigAndProgress};
use crate::hex::{Hex, hex_list};
use crate::ready::StateType;
use crate::storage::Storage;
use prost::Message as _;
use raftpb::{
    ConfChange, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType,
    MembershipChange,
};
use tracing::{debug, info};

impl<S: Storage> Raft<S> {
    /// Appends proposed entries to this leader's log, and sends them to the followers.
    pub(super) fn propose(&mut self, mut entries: Vec<Entry>) -> Result<(), Error> {
        if entries.is_empty() {
            return Err(Error::Malformed { what: "a proposal without entries" });
        }
        // A leader that was removed, or is transferring its leadership, accepts no proposals.
        if !self.tracker.progress.contains_key(&self.id) || self.lead_transferee.is_some() {
            return Err(Error::ProposalDropped);
        }
        // All entries are decoded first, so that a rejected proposal changes nothing.
        let changes = entries.iter().map(decode_change).collect::<Result<Vec<_>, _>>()?;
        let pending_before = self.pending_conf_index;
        let first = self.log.last_index() + 1;
        for ((entry, change), index) in entries.iter_mut().zip(changes).zip(first..) {
            let Some(change) = change else { continue };
            match self.rejection_reason(&change) {
                Some(reason) if !self.config.disable_conf_change_validation => {
                    let members: Vec<_> = change.changes.iter().map(|one| one.node_id()).collect();
                    info!(
                        id = %Hex(self.id), members = %hex_list(&members), reason,
                        "rejected a membership change: replaced it with an empty entry"
                    );
                    let normal = Some(EntryType::EntryNormal.into());
                    *entry = Entry { r#type: normal, ..Entry::default() };
                }
                _ => self.pending_conf_index = index,
            }
        }
        // The append fails if it would exceed `max_uncommitted_entries_size`.
        if !self.append_entries(entries) {
            // Changes that were not appended must not block later ones.
            self.pending_conf_index = pending_before;
            return Err(Error::ProposalDropped);
        }
        self.broadcast_append();
        Ok(())
    }

    pub(crate) fn is_applying_change(&self) -> bool {
        (self.log.applied + 1..=self.log.committed).contains(&self.pending_conf_index)
    }

    pub(crate) fn may_have_unapplied_change(&self) -> bool {
        self.pending_conf_index > self.log.applied
    }

    /// Returns the reason why a change cannot be proposed now, if any. `pending_conf_index` is the highest index that
    /// can contain an earlier change, so the log must first be applied up to that index.
    fn rejection_reason(&self, change: &ConfChangeV2) -> Option<&'static str> {
        let is_joint = self.tracker.config.is_joint();
        let leaves_joint = change.changes.is_empty();
        if self.pending_conf_index > self.log.applied {
            Some("another change may be in progress")
        } else if is_joint && !leaves_joint {
            Some("the joint configuration must be left first")
        } else if !is_joint && leaves_joint {
            Some("there is no joint configuration to leave")
        } else if self.config_after(change).is_err() {
            // etcd's raft appends such a change to the log, and all nodes then fail when they apply it.
            Some("it cannot be applied")
        } else {
            None
        }
    }

    /// Returns the configuration that results from applying a change to the current one.
    pub(crate) fn config_after(
        &self,
        change: &ConfChangeV2,
    ) -> Result<ConfigAndProgress, ChangeError> {
        let builder = Changer { tracker: &self.tracker, last_index: self.log.last_index() };
        // `change.leave_joint()` and `change.enter_joint()` only test the kind of the change. The builder's methods of
        // the same names compute the new configuration.
        if change.leave_joint() {
            builder.leave_joint()
        } else if let Some(auto_leave) = change.enter_joint() {
            builder.enter_joint(auto_leave, &change.changes)
        } else {
            builder.simple(&change.changes)
        }
    }

    /// Proposes to leave the current joint configuration.
    pub(super) fn propose_auto_leave(&mut self) {
        // An entry without data decodes to an empty list of changes, which means "leave the joint configuration".
        let leave = Entry { r#type: Some(EntryType::EntryConfChangeV2.into()), ..Entry::default() };
        match self.propose(vec![leave]) {
            Ok(()) => info!(id = %Hex(self.id), "leaving the joint configuration"),
            // The leader retries when it has applied further entries.
            Err(error) => {
                debug!(
                    id = %Hex(self.id), error = go::error_text(&error),
                    "cannot leave the joint configuration yet"
                )
            }
        }
    }

    /// Applies a committed membership change, and returns the resulting voters and learners.
    pub(crate) fn apply_conf_change(
        &mut self,
        change: &ConfChangeV2,
    ) -> Result<ConfState, ChangeError> {
        // A snapshot was received while the application was still applying older entries, such as this change. The
        // snapshot's configuration is already in effect, and includes the change.
        if self.log.unstable.snapshot.is_some() {
            return Ok(self.tracker.conf_state());
        }
        let changed = self.config_after(change)?;
        Ok(self.switch_to_config(changed))
    }

    /// Replaces the current configuration, and returns the new voters and learners. A leader that is still a voter also
    /// rechecks everything that depends on the quorum: the commit index, waiting reads, and a leadership transfer.
    pub(super) fn switch_to_config(&mut self, (config, progress): ConfigAndProgress) -> ConfState {
        self.tracker.config = config;
        self.tracker.progress = progress;
        info!(id = %Hex(self.id), config = %self.tracker.config, "switched to configuration");
        let conf_state = self.tracker.conf_state();
        let own = self.tracker.progress.get(&self.id);
        self.is_learner = own.is_some_and(|own| own.is_learner);
        if self.state != StateType::Leader {
            return conf_state;
        }
        if own.is_none() || self.is_learner {
            // This leader was removed, or has become a learner. Without `step_down_on_removal`, it remains leader until
            // another one is elected (thesis section 4.2.2), but does not count itself in any quorum.
            if self.config.step_down_on_removal {
                self.become_follower(self.term, crate::NONE);
            }
            return conf_state;
        }
        // More entries can be committed if the quorum became smaller.
        if self.maybe_commit() {
            // Reads wait until the leader has committed its first entry in this term.
            self.release_pending_reads();
            // Send the new commit index, in an empty append if a follower needs no entries.
            self.broadcast_append();
        } else {
            // Send missing entries to new members without waiting for a heartbeat. This sends no empty appends.
            self.broadcast_entries();
        }
        // The heartbeat responses that were already received may be a quorum of the new configuration, and so confirm
        // waiting reads. Check now instead of at the next response: if this node is the only voter, none will arrive.
        self.serve_confirmed_reads();
        if self.lead_transferee.is_some_and(|id| !self.tracker.config.voters.contains(id)) {
            self.lead_transferee = None;
        }
        conf_state
    }
}

/// Returns the membership change that an entry contains, if any. Rejects a change that cannot be decoded or is of an
/// unknown kind: no node could apply it, so it must not be appended to the log.
fn decode_change(entry: &Entry) -> Result<Option<ConfChangeV2>, Error> {
    let malformed = Error::Malformed { what: "an undecodable membership change" };
    let change = match EntryType::try_from(entry.r#type.unwrap_or_default()) {
        Ok(EntryType::EntryNormal) => return Ok(None),
        Ok(EntryType::EntryConfChange) => match ConfChange::decode(entry.data()) {
            Ok(change) => change.to_v2(),
            Err(_) => return Err(malformed),
        },
        Ok(EntryType::EntryConfChangeV2) => match ConfChangeV2::decode(entry.data()) {
            Ok(change) => change,
            Err(_) => return Err(malformed),
        },
        Err(_) => return Err(Error::Malformed { what: "an entry of an unknown type" }),
    };
    let mut kinds = change.changes.iter().map(|change| change.r#type.unwrap_or_default());
    let transition = change.transition.unwrap_or_default();
    if !kinds.all(ConfChangeType::is_valid) || !ConfChangeTransition::is_valid(transition) {
        return Err(Error::Malformed { what: "a membership change of an unknown kind" });
    }
    Ok(Some(change))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, MemoryStorage, NONE, RawNode};
    use raftpb::{ConfChangeSingle, Snapshot, SnapshotMetadata};

    /// Returns the leader of a cluster with one member.
    fn leader() -> RawNode<MemoryStorage> {
        let conf_state = Some(ConfState { voters: vec![1], ..ConfState::default() });
        let metadata = Some(SnapshotMetadata { conf_state, index: Some(2), term: Some(1) });
        let mut storage = MemoryStorage::new();
        storage.apply_snapshot(Snapshot { data: None, metadata }).expect("the storage is empty");
        let mut node = RawNode::new(Config { id: 1, ..Config::default() }, storage)
            .expect("the configuration is valid");
        node.campaign().expect("the only voter may campaign");
        while node.has_ready() {
            let ready = node.ready();
            node.storage_mut().append(&ready.entries);
            node.advance();
        }
        assert_ne!(node.basic_status().soft_state.lead, NONE);
        node
    }

    #[test]
    fn malformed_proposals_are_not_appended() {
        let mut node = leader();
        let last = node.last_index();
        // Type 0 adds a voter. The types 4 and 77 and the transition 3 are not defined.
        let change = |number| ConfChangeSingle { r#type: Some(number), node_id: Some(2) };
        let unknown_type = ConfChange { r#type: Some(4), node_id: Some(2), ..Default::default() };
        let unknown_second_type =
            ConfChangeV2 { changes: vec![change(0), change(77)], ..Default::default() };
        let unknown_transition =
            ConfChangeV2 { transition: Some(3), changes: vec![change(0)], ..Default::default() };
        let rejected = Err(Error::Malformed { what: "a membership change of an unknown kind" });
        assert_eq!(node.propose_conf_change(&unknown_type), rejected);
        assert_eq!(node.propose_conf_change(&unknown_second_type), rejected);
        assert_eq!(node.propose_conf_change(&unknown_transition), rejected);
        // A valid change in the same proposal is not appended either, and does not block later changes.
        let entry = |change: &ConfChangeV2| {
            let (kind, data) = change.to_entry();
            Entry { r#type: Some(kind.into()), data: Some(data), ..Entry::default() }
        };
        let known = ConfChangeV2 { changes: vec![change(0)], ..Default::default() };
        let proposal = raftpb::Message {
            r#type: Some(raftpb::MessageType::MsgProp.into()),
            from: Some(1),
            entries: vec![entry(&known), entry(&unknown_second_type)],
            ..Default::default()
        };
        assert_eq!(node.step(proposal), rejected);
        // The same applies to entries that cannot be decoded.
        for (kind, reason) in [
            (EntryType::EntryConfChange as i32, "an undecodable membership change"),
            (EntryType::EntryConfChangeV2 as i32, "an undecodable membership change"),
            (9, "an entry of an unknown type"),
        ] {
            let (r#type, data) = (Some(kind), Some(vec![0xff].into()));
            let invalid = Entry { r#type, data, ..Entry::default() };
            let proposal = raftpb::Message {
                r#type: Some(raftpb::MessageType::MsgProp.into()),
                from: Some(1),
                entries: vec![entry(&known), invalid],
                ..Default::default()
            };
            assert_eq!(node.step(proposal), Err(Error::Malformed { what: reason }));
        }
        let empty = Err(Error::Malformed { what: "a proposal without entries" });
        assert_eq!(node.propose_all([]), empty);
        assert_eq!(node.last_index(), last);
        node.propose_conf_change(&known).expect("a valid change is accepted");
        assert_eq!(node.last_index(), last + 1);
        let kind = node.all_entries().last().map(Entry::r#type);
        assert_eq!(
            kind,
            Some(EntryType::EntryConfChangeV2),
            "the change is not replaced by an empty entry"
        );
    }

    #[test]
    fn a_transfer_to_a_removed_member_is_aborted() {
        let mut node = leader();
        let change = |kind: ConfChangeType| {
            let (kind, node_id) = (Some(kind.into()), Some(2));
            ConfChange { r#type: kind, node_id, ..ConfChange::default() }.to_v2()
        };
        node.apply_conf_change(&change(ConfChangeType::ConfChangeAddNode))
            .expect("voter 2 can be added");
        node.transfer_leader(2);
        assert_eq!(node.propose("a".into()), Err(Error::ProposalDropped));
        node.apply_conf_change(&change(ConfChangeType::ConfChangeRemoveNode))
            .expect("voter 1 remains");
        assert_eq!(node.propose("a".into()), Ok(()));
    }
}
