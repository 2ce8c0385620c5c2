//! Tests of messages that a node rejects, and of a membership change that is applied while a snapshot is being stored.
//!
//! `local(kind, from)` creates a message with only a type and a sender. The tests also use it for messages from peers.

use super::*;
use crate::MemoryStorage;
use raftpb::{Snapshot, SnapshotMetadata};

/// No peer has the id of a storage thread, and no entry could follow the index `u64::MAX`. Such messages must not
/// change the node's state, although their term (9) is higher than the node's.
#[test]
fn forged_senders_and_impossible_indexes_are_rejected() {
    let config = Config { id: 1, ..Config::default() };
    let mut node = RawNode::new(config, MemoryStorage::new()).expect("the configuration is valid");
    let before = node.basic_status().hard_state;
    let message =
        |kind, from, index| Message { term: Some(9), index: Some(index), ..local(kind, from) };
    let forged = [LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD].into_iter().flat_map(|from| {
        [MessageType::MsgApp, MessageType::MsgVote, MessageType::MsgVoteResp]
            .map(|kind| message(kind, from, 0))
    });
    let impossible = [MessageType::MsgApp, MessageType::MsgVote, MessageType::MsgAppResp]
        .map(|kind| message(kind, 2, u64::MAX));
    for message in forged.chain(impossible) {
        let kind = message.r#type();
        let result = node.step(message);
        assert!(matches!(result, Err(Error::Malformed { .. })), "{kind:?}: {result:?}");
    }
    assert_eq!(node.basic_status().hard_state, before);
    assert!(!node.has_ready());
}

/// `step` must reject an empty proposal before the follower handles it, so that it is never forwarded to a leader. This
/// follower knows no leader, so it would return `ProposalDropped` instead of `Malformed` without the check.
#[test]
fn a_follower_rejects_a_proposal_without_entries() {
    let config = Config { id: 1, ..Config::default() };
    let mut node = RawNode::new(config, MemoryStorage::new()).expect("the configuration is valid");
    let result = node.step(local(MessageType::MsgProp, 2));
    assert!(matches!(result, Err(Error::Malformed { .. })), "{result:?}");
}

#[test]
fn snapshots_with_invalid_terms_are_rejected() {
    let config = Config { id: 1, ..Config::default() };
    let mut node = RawNode::new(config, MemoryStorage::new()).expect("the configuration is valid");
    let snapshot = |term| {
        let conf_state = Some(ConfState { voters: vec![1, 2], ..ConfState::default() });
        let metadata = SnapshotMetadata { conf_state, index: Some(7), term: Some(term) };
        let snapshot = Some(Snapshot { data: None, metadata: Some(metadata) });
        Message { term: Some(3), snapshot, ..local(MessageType::MsgSnap, 2) }
    };
    // The term of a snapshot must be at least 1, and at most the term of its message (3).
    for term in [0, 4] {
        let result = node.step(snapshot(term));
        assert!(matches!(result, Err(Error::Malformed { .. })), "snapshot term {term}: {result:?}");
    }
    node.step(snapshot(3)).expect("a snapshot with the term of its message is accepted");
    assert!(node.has_unstable_snapshot());
}

#[test]
fn a_single_member_decides_alone_until_a_snapshot_adds_another() {
    let snapshot = |voters: &[u64], index| {
        let conf_state = Some(ConfState { voters: voters.to_vec(), ..ConfState::default() });
        let metadata = Some(SnapshotMetadata { conf_state, index: Some(index), term: Some(1) });
        Snapshot { data: None, metadata }
    };
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(snapshot(&[1], 1)).expect("the storage is empty");
    let config = Config { id: 1, applied: 1, ..Config::default() };
    let mut node = RawNode::new(config, storage).expect("the configuration is valid");
    let states = |node: &RawNode<_>| {
        (node.is_only_member(), node.is_single_voter_leader(), node.has_unstable_snapshot())
    };
    assert_eq!(states(&node), (true, false, false));
    node.campaign().expect("the node is a voter");
    while node.has_ready() {
        let ready = node.ready();
        node.storage_mut().append(&ready.entries);
        node.advance();
    }
    assert_eq!(states(&node), (true, true, false));
    let snapshot = Some(snapshot(&[1, 2], 9));
    let message = Message { term: Some(9), snapshot, ..local(MessageType::MsgSnap, 2) };
    node.step(message).expect("the snapshot of a newer leader is accepted");
    assert_eq!(states(&node), (false, false, true));
}

#[test]
fn an_old_membership_change_does_not_alter_a_snapshot_that_is_being_stored() {
    let config = Config { id: 1, ..Config::default() };
    let mut node = RawNode::new(config, MemoryStorage::new()).expect("the configuration is valid");
    let conf_state = Some(ConfState { voters: vec![1, 2], ..ConfState::default() });
    let metadata = Some(SnapshotMetadata { conf_state, index: Some(7), term: Some(3) });
    let snapshot = Some(Snapshot { data: None, metadata });
    let message = Message { term: Some(3), snapshot, ..local(MessageType::MsgSnap, 2) };
    node.step(message).expect("a valid snapshot");
    assert!(node.ready().snapshot.is_some());
    // The application is still applying entries from before the snapshot, and reaches the addition of member 3. A later
    // entry has removed that member again, so the voters of the snapshot must remain in effect.
    let kind = Some(ConfChangeType::ConfChangeAddNode.into());
    let changes = vec![raftpb::ConfChangeSingle { r#type: kind, node_id: Some(3) }];
    let addition = ConfChangeV2 { changes, ..ConfChangeV2::default() };
    assert_eq!(node.apply_conf_change(&addition).expect("a valid change").voters, [1, 2]);
}
