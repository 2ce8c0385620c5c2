//! Tests of a single node: proposals beyond the limit of uncommitted bytes, appends beyond the in-flight window, invalid
//! messages, and messages that are repeated or late.

use bytes::Bytes;
use quorate_raft::tracker::ProgressState;
use quorate_raft::{
    Config, Error, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, MemoryStorage, Peer, RawNode, Ready,
    StateType,
};
use raftpb::{
    ConfChangeV2, ConfState, Entry, HardState, Message, MessageType, Snapshot, SnapshotMetadata,
};

/// Returns node 1 of three, elected in term 2. Its log contains entry 1 of term 1.
fn leader(change: impl FnOnce(&mut Config)) -> RawNode<MemoryStorage> {
    let mut node = follower(change);
    node.campaign().expect("a follower may start an election");
    run(&mut node);
    node.step(from(2, MessageType::MsgVoteResp, 0)).expect("a vote");
    run(&mut node);
    assert_eq!(node.basic_status().soft_state.state, StateType::Leader);
    node
}

/// Returns node 1 of three. Its log contains entry 1 of term 1.
fn follower(change: impl FnOnce(&mut Config)) -> RawNode<MemoryStorage> {
    let mut config = Config { id: 1, applied: 1, pre_vote: false, ..Config::default() };
    change(&mut config);
    RawNode::new(config, storage(1)).expect("a good configuration")
}

/// Returns a log that contains only entry 1 of term 1, with the given commit index.
fn storage(commit: u64) -> MemoryStorage {
    let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
    let metadata = Some(SnapshotMetadata { conf_state, index: Some(1), term: Some(1) });
    let mut storage = MemoryStorage::new();
    storage.apply_snapshot(Snapshot { data: None, metadata }).expect("the storage is empty");
    storage.set_hard_state(HardState { term: Some(1), vote: Some(0), commit: Some(commit) });
    storage
}

/// Processes all work of the node, and returns the messages that it sent.
fn run(node: &mut RawNode<MemoryStorage>) -> Vec<Message> {
    let mut sent = Vec::new();
    while node.has_ready() {
        let Ready { entries, messages, .. } = node.ready();
        node.storage_mut().append(&entries);
        sent.extend(messages);
        node.advance();
    }
    sent
}

fn from(id: u64, kind: MessageType, index: u64) -> Message {
    Message {
        r#type: Some(kind.into()),
        from: Some(id),
        to: Some(1),
        term: Some(2),
        index: Some(index),
        ..Message::default()
    }
}

/// Returns a membership change, for example `r3` to remove node 3.
fn change(changes: &str) -> ConfChangeV2 {
    let changes = raftpb::parse_changes(changes).expect("valid changes");
    ConfChangeV2 { changes, ..ConfChangeV2::default() }
}

fn appends_to(id: u64, sent: &[Message]) -> usize {
    let append = |m: &&Message| m.to() == id && m.r#type() == MessageType::MsgApp;
    sent.iter().filter(append).filter(|m| !m.entries.is_empty()).count()
}

#[test]
fn proposals_above_the_uncommitted_limit_are_dropped() {
    let mut node = leader(|config| config.max_uncommitted_entries_size = 100);
    let data = Bytes::from(vec![b'x'; 60]);
    node.propose(data.clone()).expect("the first goes, whatever its size");
    assert_eq!(node.propose(data.clone()), Err(Error::ProposalDropped));
    node.propose(Bytes::new()).expect("an empty one always goes");
    run(&mut node);
    node.step(from(2, MessageType::MsgAppResp, node.last_index())).expect("an acknowledgement");
    run(&mut node);
    node.propose(data).expect("the first is applied");
}

#[test]
fn bytes_in_flight_are_limited_until_acknowledged() {
    let mut node = leader(|config| {
        config.max_size_per_msg = 100;
        config.max_inflight_bytes = 200;
    });
    node.step(from(2, MessageType::MsgAppResp, 2)).expect("an acknowledgement");
    run(&mut node);
    for _ in 0..10 {
        node.propose(Bytes::from(vec![b'x'; 90])).expect("it leads");
    }
    // Three appends of 90 bytes: the last one may exceed the limit.
    assert_eq!(appends_to(2, &run(&mut node)), 3);
    node.step(from(2, MessageType::MsgAppResp, 4)).expect("an acknowledgement");
    assert_eq!(appends_to(2, &run(&mut node)), 2);
}

#[test]
fn acknowledgements_of_unsent_entries_are_ignored() {
    let mut node = leader(|_| {});
    let before = node.status();
    node.step(from(2, MessageType::MsgAppResp, 1000)).expect("ignored, not refused");
    let after = node.status();
    assert_eq!(after.progress[&2].matched, before.progress[&2].matched);
    assert_eq!(after.basic.hard_state, before.basic.hard_state);
}

#[test]
fn an_acknowledged_snapshot_needs_no_report() {
    let mut node = leader(|_| {});
    // The log of node 3 is empty, so it needs entry 1, which is compacted.
    let rejection = Message { reject: Some(true), ..from(3, MessageType::MsgAppResp, 1) };
    node.step(rejection).expect("a rejection");
    assert_eq!(node.status().progress[&3].state, ProgressState::Snapshot);
    run(&mut node);
    node.step(from(3, MessageType::MsgAppResp, 1)).expect("an acknowledgement");
    assert_eq!(node.status().progress[&3].state, ProgressState::Replicate);
}

#[test]
fn malformed_messages_are_rejected() {
    let mut node = leader(|_| {});
    let entry = |index, term| Entry { index: Some(index), term: Some(term), ..Entry::default() };
    let append = |entries| Message {
        entries,
        term: Some(9),
        log_term: Some(2),
        ..from(2, MessageType::MsgApp, 5)
    };
    let malformed = [
        // The entries must follow index 5 and term 2. These have gaps, a lower term, and a term above the leader's.
        append(vec![entry(7, 2)]),
        append(vec![entry(6, 2), entry(8, 2)]),
        append(vec![entry(6, 1)]),
        append(vec![entry(6, 10)]),
        // A missing snapshot, an unknown type, a missing sender and a missing term.
        Message { term: Some(9), ..from(2, MessageType::MsgSnap, 0) },
        Message { r#type: Some(77), ..from(2, MessageType::MsgApp, 0) },
        Message { from: None, ..from(2, MessageType::MsgHeartbeat, 0) },
        Message { term: None, ..from(2, MessageType::MsgVote, 0) },
        // Requests without the entry that contains the context of the read, or the proposal.
        from(2, MessageType::MsgReadIndex, 0),
        from(2, MessageType::MsgProp, 0),
    ];
    let before = node.status();
    for message in malformed {
        let refused = node.step(message.clone());
        assert!(matches!(refused, Err(Error::Malformed { .. })), "{message:?}: {refused:?}");
    }
    assert_eq!(node.step(from(2, MessageType::MsgHup, 0)), Err(Error::StepLocalMsg));
    assert_eq!(node.step(from(9, MessageType::MsgAppResp, 0)), Err(Error::StepPeerNotFound));
    assert_eq!(node.status(), before);
}

#[test]
fn a_vote_in_the_current_term_is_synced() {
    let mut node = follower(|_| {});
    // The first candidate raises the node's term to 2, but receives no vote, because its log is outdated. So the second
    // candidate changes only the vote, and not the term.
    node.step(from(3, MessageType::MsgVote, 0)).expect("a candidate");
    run(&mut node);
    let better = Message { log_term: Some(1), ..from(2, MessageType::MsgVote, 1) };
    node.step(better).expect("a candidate");
    let ready = node.ready();
    assert_eq!(ready.hard_state.map(|state| (state.term(), state.vote())), Some((2, 2)));
    assert!(ready.must_sync, "after a crash, the node could vote again in this term");
}

#[test]
fn a_log_that_lacks_committed_or_applied_entries_is_rejected() {
    for (commit, applied, expected) in [
        (1, 1, None),
        (2, 1, Some("commit index 2 is out of range [1, 1] of the stored log")),
        (1, 2, Some("applied index 2 is out of range [1, 1] of the stored log")),
    ] {
        let config = Config { id: 1, applied, ..Config::default() };
        let error = RawNode::new(config, storage(commit)).err().map(|error| error.to_string());
        assert_eq!(error.as_deref(), expected);
    }
}

#[test]
fn a_cluster_is_created_once_and_with_members() {
    let config = Config { id: 1, ..Config::default() };
    let mut node = RawNode::new(config, MemoryStorage::new()).expect("an empty log");
    let rejected = |reason| Err(Error::Malformed { what: reason });
    assert_eq!(node.bootstrap(&[]), rejected("a bootstrap without peers"));
    let peers = [Peer { id: 1, context: None }];
    assert_eq!(node.bootstrap(&peers), Ok(()));
    assert_eq!(node.bootstrap(&peers), rejected("a bootstrap of a log that is not empty"));
    assert_eq!(node.last_index(), 1);
}

#[test]
fn a_rejected_bootstrap_leaves_the_node_unchanged() {
    let config = Config { id: 1, ..Config::default() };
    let mut node = RawNode::new(config, MemoryStorage::new()).expect("an empty log");
    let peers = |ids: [u64; 2]| ids.map(|id| Peer { id, context: None });
    let before = node.basic_status();
    assert!(matches!(node.bootstrap(&peers([0, 1])), Err(Error::Change(_))));
    assert_eq!((node.basic_status(), node.last_index()), (before, 0));
    // After the first peer, the id 0 only adds an entry without effect.
    assert_eq!(node.bootstrap(&peers([1, 0])), Ok(()));
    assert_eq!(node.last_index(), 2);
}

#[test]
fn an_apply_response_without_entries_changes_nothing() {
    let mut node = leader(|config| config.max_uncommitted_entries_size = 10);
    node.propose("12345678".into()).expect("the first");
    let before = node.status();
    let response = Message {
        r#type: Some(MessageType::MsgStorageApplyResp.into()),
        from: Some(LOCAL_APPLY_THREAD),
        to: Some(1),
        ..Message::default()
    };
    node.step(response).expect("a response of a storage thread");
    assert_eq!(node.status(), before);
    assert_eq!(node.propose("123".into()), Err(Error::ProposalDropped));
}

#[test]
fn late_pre_votes_are_no_votes() {
    let mut node = follower(|config| config.pre_vote = true);
    node.campaign().expect("it is a voter");
    run(&mut node);
    node.step(from(2, MessageType::MsgPreVoteResp, 0)).expect("it would vote for this node");
    run(&mut node);
    node.step(from(3, MessageType::MsgPreVoteResp, 0)).expect("it is late");
    run(&mut node);
    let status = node.basic_status();
    assert_eq!((status.soft_state.state, status.hard_state.term()), (StateType::Candidate, 2));
    node.step(from(3, MessageType::MsgVoteResp, 0)).expect("a vote");
    assert_eq!(node.basic_status().soft_state.state, StateType::Leader);
}

#[test]
fn a_repeated_vote_request_has_the_same_response() {
    let mut node = follower(|_| {});
    for (candidate, granted) in [(2, true), (3, false), (2, true), (3, false)] {
        let request = Message { log_term: Some(1), ..from(candidate, MessageType::MsgVote, 1) };
        node.step(request).expect("a candidate");
        let sent = run(&mut node);
        assert_eq!((sent.len(), sent[0].to(), sent[0].reject()), (1, candidate, !granted));
    }
}

#[test]
fn a_follower_campaigns_only_if_its_leader_is_silent() {
    for kind in [MessageType::MsgHeartbeat, MessageType::MsgApp] {
        let mut node = follower(|_| {});
        let is_follower =
            |node: &RawNode<_>| node.basic_status().soft_state.state == StateType::Follower;
        for _ in 0..20 {
            let append = Message { log_term: Some(1), commit: Some(1), ..from(2, kind, 1) };
            node.step(append).expect("a message of the leader");
            run(&mut node);
            (1..node.election_ticks()).for_each(|_| node.tick());
            assert!(is_follower(&node), "{kind:?}");
        }
        (0..=node.election_ticks()).for_each(|_| node.tick());
        assert!(!is_follower(&node), "an election starts after at most twice the minimum");
    }
}

#[test]
fn a_dropped_membership_change_does_not_prevent_the_next_one() {
    let mut node = leader(|config| config.max_uncommitted_entries_size = 100);
    node.step(from(2, MessageType::MsgAppResp, 2)).expect("an acknowledgement");
    run(&mut node);
    node.propose(vec![b'x'; 100].into()).expect("the first");
    let change = change("l4");
    assert_eq!(node.propose_conf_change(&change), Err(Error::ProposalDropped));
    run(&mut node);
    node.step(from(2, MessageType::MsgAppResp, 3)).expect("an acknowledgement");
    run(&mut node);
    node.propose_conf_change(&change).expect("the first is applied");
    let last = node.all_entries().pop().map(|entry| entry.r#type());
    assert_eq!(last, Some(raftpb::EntryType::EntryConfChangeV2), "it is no empty entry");
}

#[test]
fn unapplied_proposals_of_an_earlier_term_do_not_count() {
    let mut node = leader(|config| config.max_uncommitted_entries_size = 100);
    node.propose(vec![b'x'; 60].into()).expect("the first");
    run(&mut node);
    // Node 2 leads term 3 and replaces the proposal.
    let entry = Entry { index: Some(2), term: Some(3), ..Entry::default() };
    let append =
        Message { log_term: Some(1), entries: vec![entry], ..from(2, MessageType::MsgApp, 1) };
    node.step(Message { term: Some(3), ..append }).expect("another leader");
    run(&mut node);
    node.campaign().expect("it is a voter");
    run(&mut node);
    node.step(Message { term: Some(4), ..from(2, MessageType::MsgVoteResp, 0) }).expect("a vote");
    node.propose(vec![b'x'; 60].into()).expect("it is the first in this term");
    assert_eq!(node.propose(vec![b'x'; 60].into()), Err(Error::ProposalDropped));
}

#[test]
fn a_new_voter_counts_as_active_until_the_second_quorum_check() {
    let mut node = leader(|_| {});
    node.step(from(2, MessageType::MsgHeartbeatResp, 0)).expect("a response");
    // Three of four voters are needed: the leader, node 2 and the new one.
    node.apply_conf_change(&change("v4")).expect("a valid change");
    let mut state_after_check = || {
        (0..node.election_ticks()).for_each(|_| node.tick());
        node.basic_status().soft_state.state
    };
    assert_eq!(state_after_check(), StateType::Leader);
    assert_eq!(state_after_check(), StateType::Follower);
}

#[test]
fn a_leader_without_writes_leads_while_a_quorum_responds() {
    let mut node = leader(|_| {});
    // Node 3 is down.
    let states = [true, true, true, true, false].map(|responds| {
        if responds {
            node.step(from(2, MessageType::MsgHeartbeatResp, 0)).expect("a response");
        }
        run(&mut node);
        (0..node.election_ticks()).for_each(|_| node.tick());
        node.basic_status().soft_state.state
    });
    use StateType::{Follower, Leader};
    assert_eq!(states, [Leader, Leader, Leader, Leader, Follower]);
}

#[test]
fn a_write_and_a_read_do_not_wait_for_a_removed_voter() {
    let mut node = leader(|_| {});
    node.apply_conf_change(&change("l3")).expect("a learner");
    node.propose("write".into()).expect("it leads");
    node.read_index("read".into());
    run(&mut node);
    node.step(from(3, MessageType::MsgAppResp, 3)).expect("an acknowledgement");
    run(&mut node);
    assert_eq!(node.basic_status().hard_state.commit(), 1, "a learner does not count");
    node.apply_conf_change(&change("r2")).expect("one voter remains");
    let Ready { committed_entries, read_states, messages, .. } = node.ready();
    assert!(committed_entries.iter().map(Entry::index).eq(2..=3));
    assert!(read_states.iter().map(|read| &read.request_ctx[..]).eq([b"read"]));
    let has_commit = |message: &Message| (message.to(), message.commit()) == (3, 3);
    assert!(messages.iter().any(has_commit), "{messages:?}");
}

/// Writes the entries and the snapshot of a message to the append thread, and returns the responses to the node itself.
fn append_thread(node: &mut RawNode<MemoryStorage>) -> (Vec<Message>, Vec<Entry>) {
    let ready = node.ready();
    let (mut responses, mut applied) = (Vec::new(), Vec::new());
    for message in ready.messages {
        if message.to() == LOCAL_APPEND_THREAD {
            if let Some(snapshot) = message.snapshot {
                node.storage_mut().apply_snapshot(snapshot).expect("it is newer");
            }
            node.storage_mut().append(&message.entries);
        } else if message.to() == LOCAL_APPLY_THREAD {
            applied.extend(message.entries);
        }
        responses.extend(message.responses.into_iter().filter(|response| response.to() == 1));
    }
    (responses, applied)
}

#[test]
fn a_snapshot_that_is_stored_in_a_later_term_is_finished() {
    let mut node = follower(|config| config.async_storage_writes = true);
    let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
    let metadata = Some(SnapshotMetadata { conf_state, index: Some(7), term: Some(1) });
    let snapshot = Some(Snapshot { data: None, metadata });
    node.step(Message { snapshot, ..from(2, MessageType::MsgSnap, 0) }).expect("a snapshot");
    let (responses, _) = append_thread(&mut node);
    // Another node leads before the append thread has finished.
    let heartbeat = Message { term: Some(3), ..from(3, MessageType::MsgHeartbeat, 0) };
    node.step(heartbeat).expect("another leader");
    responses.into_iter().for_each(|response| node.step(response).expect("a response"));
    assert!(!node.has_unstable_snapshot());
    let entry = Entry { index: Some(8), term: Some(3), ..Entry::default() };
    let append = Message {
        term: Some(3),
        log_term: Some(1),
        commit: Some(8),
        entries: vec![entry.clone()],
        ..from(3, MessageType::MsgApp, 7)
    };
    node.step(append).expect("an append");
    let (responses, applied) = append_thread(&mut node);
    assert_eq!(applied, [], "the entry is not durable");
    responses.into_iter().for_each(|response| node.step(response).expect("a response"));
    assert_eq!(append_thread(&mut node).1, [entry]);
}

#[test]
fn an_outdated_pre_vote_request_is_rejected_with_the_current_term() {
    let mut node = follower(|_| {});
    node.step(from(2, MessageType::MsgHeartbeat, 0)).expect("a leader");
    run(&mut node);
    let request = Message { term: Some(1), ..from(3, MessageType::MsgPreVote, 9) };
    node.step(request).expect("it is outdated");
    let sent = run(&mut node);
    assert_eq!((sent.len(), sent[0].term(), sent[0].reject()), (1, 2, true));
}

#[test]
fn a_new_leader_first_applies_the_change_of_its_predecessor() {
    let mut node = follower(|_| {});
    let (kind, data) = raftpb::MembershipChange::to_entry(&change("v4"));
    let (index, term) = (Some(2), Some(2));
    let entry = Entry { r#type: Some(kind.into()), data: Some(data), index, term };
    let append =
        Message { log_term: Some(1), entries: vec![entry], ..from(2, MessageType::MsgApp, 1) };
    node.step(append).expect("a leader");
    run(&mut node);
    node.campaign().expect("it is a voter");
    run(&mut node);
    node.step(Message { term: Some(3), ..from(3, MessageType::MsgVoteResp, 0) }).expect("a vote");
    run(&mut node);
    node.propose_conf_change(&change("v5")).expect("it is the leader");
    let last = node.all_entries().pop().map(|entry| entry.r#type());
    assert_eq!(last, Some(raftpb::EntryType::EntryNormal), "an empty entry replaces the change");
}

#[test]
fn a_snapshot_of_known_entries_only_commits_them() {
    let mut node = follower(|_| {});
    let entries =
        (2..=4).map(|index| Entry { index: Some(index), term: Some(2), ..Entry::default() });
    let append = from(2, MessageType::MsgApp, 1);
    node.step(Message { log_term: Some(1), entries: entries.collect(), ..append })
        .expect("a leader");
    run(&mut node);
    let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
    let metadata = Some(SnapshotMetadata { conf_state, index: Some(3), term: Some(2) });
    let snapshot = Some(Snapshot { data: None, metadata });
    node.step(Message { snapshot, ..from(2, MessageType::MsgSnap, 0) }).expect("a snapshot");
    assert!(!node.has_unstable_snapshot());
    assert_eq!((node.basic_status().hard_state.commit(), node.last_index()), (3, 4));
    assert_eq!(run(&mut node)[0].index(), 3, "the leader continues after the committed entries");
}

#[test]
fn a_transfer_has_a_whole_election_timeout() {
    let mut node = leader(|config| config.check_quorum = false);
    node.step(from(2, MessageType::MsgAppResp, 2)).expect("an acknowledgement");
    (1..node.election_ticks()).for_each(|_| node.tick());
    node.transfer_leader(2);
    (1..node.election_ticks()).for_each(|_| node.tick());
    assert_eq!(node.propose(Bytes::new()), Err(Error::ProposalDropped));
    // Another target replaces the first one, and has its own timeout.
    node.transfer_leader(3);
    assert_eq!(node.basic_status().lead_transferee, Some(3));
    (1..node.election_ticks()).for_each(|_| node.tick());
    assert_eq!(node.propose(Bytes::new()), Err(Error::ProposalDropped));
    node.tick();
    assert_eq!(node.propose(Bytes::new()), Ok(()));
}

#[test]
fn only_a_single_voter_with_a_committed_entry_needs_no_confirmation() {
    let mut node = RawNode::new(Config { id: 1, ..Config::default() }, MemoryStorage::new())
        .expect("an empty log");
    node.bootstrap(&[Peer { id: 1, context: None }]).expect("an empty log");
    run(&mut node);
    node.campaign().expect("it is a voter");
    let mut was_leader = false;
    while node.has_ready() {
        let is_leader = node.basic_status().soft_state.state == StateType::Leader;
        let has_committed = node.basic_status().hard_state.commit() == 2;
        assert_eq!(node.is_single_voter_leader(), is_leader && has_committed);
        was_leader |= is_leader && !has_committed;
        let entries = node.ready().entries;
        node.storage_mut().append(&entries);
        node.advance();
    }
    assert!(was_leader, "it leads before it has committed an entry");
    for (changes, is_single_voter, is_only_member) in
        [("", true, true), ("l2", true, false), ("v2", false, false), ("r1", false, false)]
    {
        let change = change(changes);
        if !change.changes.is_empty() {
            node.apply_conf_change(&change).expect("a valid change");
        }
        let found = (node.is_single_voter_leader(), node.is_only_member());
        assert_eq!(found, (is_single_voter, is_only_member), "{change:?}");
    }
}
