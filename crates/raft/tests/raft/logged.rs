//! Tests of events that only the log shows: ignored messages and requests, and a storage that cannot be read.

use bytes::Bytes;
use prost::Message as _;
use quorate_raft::{
    Config, Error, MemoryStorage, RawNode, ReadOnlyOption, Ready, StateType, Storage, StorageError,
};
use raftpb::{
    ConfChange, ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState,
    Entry, EntryType, HardState, Message, MessageType, Snapshot, SnapshotMetadata,
};
use std::cell::Cell;
use testkit::Logs;
use tracing::Level;

/// Runs `action` and asserts that it writes exactly this line with `level`.
fn expect_line<T>(level: Level, line: &str, action: impl FnOnce() -> T) -> T {
    let logs = Logs::record("quorate_raft");
    let result = action();
    assert_eq!(logs.take(level), [line]);
    result
}

/// Errors of the log storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Another thread has compacted the entries.
    Compacted,
    /// Same as `Compacted`, and the snapshot is still being created.
    SnapshotNotReady,
    /// The entries cannot be read.
    Entries,
    /// The entries are compacted, and the snapshot cannot be read.
    Snapshot,
}

#[derive(Debug, Default)]
struct FaultyStorage {
    log: MemoryStorage,
    fault: Cell<Option<Fault>>,
}

fn failed<T>() -> Result<T, StorageError> {
    Err(StorageError::Failed("no such file".into()))
}

impl Storage for FaultyStorage {
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError> {
        self.log.initial_state()
    }

    fn entries(&self, low: u64, high: u64, size_max: u64) -> Result<Vec<Entry>, StorageError> {
        match self.fault.get() {
            None => self.log.entries(low, high, size_max),
            Some(Fault::Entries) => failed(),
            Some(_) => Err(StorageError::Compacted),
        }
    }

    fn term(&self, index: u64) -> Result<u64, StorageError> {
        self.log.term(index)
    }

    fn last_index(&self) -> Result<u64, StorageError> {
        self.log.last_index()
    }

    fn first_index(&self) -> Result<u64, StorageError> {
        self.log.first_index()
    }

    fn snapshot(&self) -> Result<Snapshot, StorageError> {
        match self.fault.get() {
            Some(Fault::SnapshotNotReady) => Err(StorageError::SnapshotTemporarilyUnavailable),
            Some(Fault::Snapshot) => failed(),
            _ => self.log.snapshot(),
        }
    }
}

type Node = RawNode<FaultyStorage>;

/// Returns node 1 of the voters 1, 2 and 3 and the learner 4. Its log contains entry 1 of term 1.
fn follower(change: impl FnOnce(&mut Config)) -> Node {
    let mut storage = FaultyStorage::default();
    storage.log.apply_snapshot(snapshot(1, &[1, 2, 3])).expect("the storage is empty");
    storage.log.set_hard_state(HardState { term: Some(1), vote: Some(0), commit: Some(1) });
    let mut config = Config { id: 1, applied: 1, pre_vote: false, ..Config::default() };
    change(&mut config);
    RawNode::new(config, storage).expect("a valid configuration")
}

fn snapshot(index: u64, voters: &[u64]) -> Snapshot {
    let conf_state = ConfState { voters: voters.to_vec(), learners: vec![4], ..<_>::default() };
    let conf_state = Some(conf_state);
    let metadata = Some(SnapshotMetadata { conf_state, index: Some(index), term: Some(1) });
    Snapshot { data: None, metadata }
}

/// Returns the leader of term 2. Its log ends with entry 2, which is not committed yet.
fn leader(change: impl FnOnce(&mut Config)) -> Node {
    let mut node = follower(change);
    node.campaign().expect("it is a voter");
    run(&mut node);
    node.step(message(MessageType::MsgVoteResp, 2, 0)).expect("a vote");
    run(&mut node);
    assert_eq!(node.basic_status().soft_state.state, StateType::Leader);
    node
}

fn message(kind: MessageType, from: u64, index: u64) -> Message {
    Message {
        r#type: Some(kind.into()),
        from: Some(from),
        to: Some(1),
        term: Some(2),
        index: Some(index),
        ..Message::default()
    }
}

/// Processes all work of the node, and returns the messages that it sent.
fn run(node: &mut Node) -> Vec<Message> {
    let mut sent = Vec::new();
    while node.has_ready() {
        let Ready { entries, messages, committed_entries, .. } = node.ready();
        node.storage_mut().log.append(&entries);
        sent.extend(messages);
        for entry in committed_entries {
            if entry.r#type() == EntryType::EntryConfChangeV2 {
                let change = ConfChangeV2::decode(entry.data()).expect("a membership change");
                node.apply_conf_change(&change).expect("a valid change");
            }
        }
        node.advance();
    }
    sent
}

/// Returns the types of all messages to a member.
fn sent_to(id: u64, sent: &[Message]) -> Vec<MessageType> {
    sent.iter().filter(|sent| sent.to() == id).map(Message::r#type).collect()
}

#[test]
fn a_leader_logs_ignored_requests() {
    let mut node = leader(|config| config.max_uncommitted_entries_size = 100);
    let before = node.status();
    let line = "ignored a call to campaign: already leader id=1";
    expect_line(Level::DEBUG, line, || node.campaign()).expect("it is ignored");
    for (level, line, ignored) in [
        (
            Level::DEBUG,
            "ignored a message from a non-member id=1 from=9 kind=MsgTransferLeader",
            message(MessageType::MsgTransferLeader, 9, 0),
        ),
        (
            Level::WARN,
            "ignored an acknowledgement of entries never sent id=1 from=2 index=1000",
            message(MessageType::MsgAppResp, 2, 1000),
        ),
        (
            Level::DEBUG,
            "ignored a message with a lower term id=1 from=2 kind=MsgAppResp",
            Message { term: Some(1), ..message(MessageType::MsgAppResp, 2, 2) },
        ),
        (
            Level::DEBUG,
            "ignored a transfer to a learner id=1 transferee=4",
            message(MessageType::MsgTransferLeader, 4, 0),
        ),
        (
            Level::DEBUG,
            "transferee is already leader; aborted any pending transfer id=1 given_up=0",
            message(MessageType::MsgTransferLeader, 1, 0),
        ),
    ] {
        expect_line(level, line, || node.step(ignored)).expect("it is ignored");
    }
    let recent_active = |status: &quorate_raft::Status| status.progress[&2].recent_active;
    assert!(!recent_active(&before) && recent_active(&node.status()), "it has responded");
    assert_eq!(node.status().basic, before.basic);
    assert!(!node.has_ready());
    node.propose(vec![b'x'; 60].into()).expect("the first");
    let line = "uncommitted entries would exceed the limit id=1 size=41 limit=100";
    let rejected = expect_line(Level::DEBUG, line, || node.propose(vec![b'x'; 41].into()));
    assert_eq!(rejected, Err(Error::ProposalDropped));
}

#[test]
fn a_follower_logs_ignored_messages() {
    let lease_based = |config: &mut Config| config.read_only_option = ReadOnlyOption::LeaseBased;
    let mut node = follower(lease_based);
    node.step(message(MessageType::MsgHeartbeat, 2, 0)).expect("a leader");
    run(&mut node);
    let line = "ignored a call to forget the leader: reads are lease-based id=1";
    expect_line(Level::WARN, line, || node.forget_leader());
    let line = "ignored a read index response: it must contain one request id=1 from=2";
    expect_line(Level::WARN, line, || node.step(message(MessageType::MsgReadIndexResp, 2, 1)))
        .expect("it is ignored");
    assert!(!node.has_ready());
    for (snapshot, line) in [
        (
            snapshot(7, &[2, 3]),
            "ignored a snapshot of a cluster without this node id=1 members=2 3",
        ),
        (snapshot(7, &[1, 4]), "ignored a snapshot: no valid membership id=1 members=1 4 error="),
    ] {
        let install = Message { snapshot: Some(snapshot), ..message(MessageType::MsgSnap, 2, 0) };
        let logs = Logs::record("quorate_raft");
        node.step(install).expect("it is ignored");
        let lines = logs.take(Level::WARN);
        assert!(lines.len() == 1 && lines[0].starts_with(line), "{lines:?}");
        // The response shows the leader that the follower still needs the entries after 1.
        let sent = run(&mut node);
        assert_eq!(sent_to(2, &sent), [MessageType::MsgAppResp]);
        assert_eq!((sent[0].index(), node.last_index()), (1, 1));
    }
    assert_eq!(node.status().config.voters.ids().len(), 3);
}

#[test]
fn a_learner_does_not_campaign() {
    let mut node = follower(|config| config.id = 4);
    let line =
        "cannot start an election: this node is not a voter, or is restoring a snapshot id=4";
    expect_line(Level::WARN, line, || node.campaign()).expect("it is ignored");
    assert!(!node.has_ready());
}

#[test]
fn a_second_membership_change_is_replaced_by_an_empty_entry() {
    let mut node = leader(|_| {});
    node.step(message(MessageType::MsgAppResp, 2, 2)).expect("an acknowledgement");
    run(&mut node);
    let add = |id| ConfChange {
        r#type: Some(ConfChangeType::ConfChangeAddNode.into()),
        node_id: Some(id),
        ..ConfChange::default()
    };
    node.propose_conf_change(&add(5)).expect("the first");
    let line = "rejected a membership change: replaced it with an empty entry id=1 members=1f \
                reason=\"another change may be in progress\"";
    expect_line(Level::INFO, line, || node.propose_conf_change(&add(31))).expect("it is accepted");
    let entries = node.all_entries();
    let kinds: Vec<_> = entries.iter().map(Entry::r#type).collect();
    let normal = EntryType::EntryNormal;
    assert_eq!(kinds, [normal, EntryType::EntryConfChange, normal]);
}

#[test]
fn a_joint_configuration_is_left_after_a_leadership_transfer() {
    let mut node = leader(|_| {});
    let change = |kind: ConfChangeType, id| ConfChangeSingle {
        r#type: Some(kind.into()),
        node_id: Some(id),
    };
    let replace = ConfChangeV2 {
        transition: Some(ConfChangeTransition::JointImplicit.into()),
        changes: vec![
            change(ConfChangeType::ConfChangeAddNode, 5),
            change(ConfChangeType::ConfChangeRemoveNode, 3),
        ],
        context: None,
    };
    node.step(message(MessageType::MsgAppResp, 2, 2)).expect("an acknowledgement");
    run(&mut node);
    node.propose_conf_change(&replace).expect("a valid change");
    run(&mut node);
    node.step(message(MessageType::MsgAppResp, 2, 3)).expect("an acknowledgement");
    // Proposals are rejected during the transfer.
    node.transfer_leader(3);
    let line = "cannot leave the joint configuration yet id=1 error=\"raft proposal dropped\"";
    expect_line(Level::DEBUG, line, || run(&mut node));
    assert!(node.status().config.is_joint());
    node.transfer_leader(1);
    node.propose(Bytes::new()).expect("the transfer is aborted");
    run(&mut node);
    for id in [2, 5] {
        node.step(message(MessageType::MsgAppResp, id, 4)).expect("an acknowledgement");
    }
    expect_line(Level::INFO, "leaving the joint configuration id=1", || run(&mut node));
    for id in [2, 5] {
        node.step(message(MessageType::MsgAppResp, id, 5)).expect("an acknowledgement");
    }
    run(&mut node);
    assert!(!node.status().config.is_joint());
}

/// Returns the messages that the leader sends to node 3 after a heartbeat response. Node 3 has not acknowledged entry
/// 2.
fn messages_with(fault: Option<Fault>, node: &mut Node) -> Vec<MessageType> {
    node.storage_mut().fault.set(fault);
    node.step(message(MessageType::MsgHeartbeatResp, 3, 0)).expect("a response");
    sent_to(3, &run(node))
}

#[test]
fn a_snapshot_replaces_entries_that_are_compacted_while_they_are_read() {
    let mut node = leader(|_| {});
    assert_eq!(messages_with(None, &mut node), [MessageType::MsgApp]);
    let line = "the snapshot is not ready yet id=1 to=3";
    let sent =
        expect_line(Level::DEBUG, line, || messages_with(Some(Fault::SnapshotNotReady), &mut node));
    assert_eq!(sent, []);
    assert_eq!(messages_with(Some(Fault::Compacted), &mut node), [MessageType::MsgSnap]);
}

#[test]
fn an_inactive_member_receives_no_snapshot() {
    let mut node = leader(|_| {});
    node.step(message(MessageType::MsgAppResp, 2, 2)).expect("an acknowledgement");
    run(&mut node);
    assert_eq!(messages_with(Some(Fault::SnapshotNotReady), &mut node), []);
    // After an election timeout, the leader forgets which members have responded.
    (0..node.election_ticks()).for_each(|_| node.tick());
    run(&mut node);
    node.storage_mut().fault.set(Some(Fault::Compacted));
    let line = "not sending a snapshot: the member is not recently active id=1 to=3";
    expect_line(Level::DEBUG, line, || node.propose("data".into())).expect("it is the leader");
    assert_eq!(sent_to(3, &run(&mut node)), []);
    assert_eq!(messages_with(Some(Fault::Compacted), &mut node), [MessageType::MsgSnap]);
}

#[test]
#[should_panic = "raft cannot continue without its log: log storage failed"]
fn a_node_stops_if_it_cannot_read_entries() {
    messages_with(Some(Fault::Entries), &mut leader(|_| {}));
}

#[test]
#[should_panic = "raft cannot continue without its log: log storage failed"]
fn a_node_stops_if_it_cannot_read_the_snapshot() {
    messages_with(Some(Fault::Snapshot), &mut leader(|_| {}));
}
