//! A cluster that loses a few messages, and no more. It must continue by itself: no request is repeated, and no further
//! write follows that would reveal the loss.
//!
//! All messages of the same scenario are lost in turn.

use bytes::Bytes;
use prost::Message as _;
use quorate_raft::{Config, Error, MemoryStorage, RawNode, Ready, SnapshotStatus, StateType};
use raftpb::{
    ConfChangeV2, ConfState, Entry, EntryType, Message, MessageType, Snapshot, SnapshotMetadata,
};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

type RaftNode = RawNode<MemoryStorage>;

/// The time in which the cluster must recover: two elections that fail, and one that succeeds.
const DEADLINE_TICKS: u32 = 60;

struct Node {
    raft: RaftNode,
    applied: u64,
    conf_state: ConfState,
}

struct Cluster {
    /// The nodes that run.
    nodes: BTreeMap<u64, Node>,
    in_transit: VecDeque<Message>,
    /// Number of messages sent so far.
    sent: u64,
    /// The messages that are lost, by their number.
    lost: Range<u64>,
    /// A node without connections, or 0.
    isolated: u64,
    /// The applied entries, by index.
    applied: BTreeMap<u64, Entry>,
    /// The contexts of all reads that were served.
    reads: Vec<Bytes>,
}

impl Cluster {
    /// Starts nodes 1 and 2, and two nodes that are not members yet.
    fn new(lost: Range<u64>) -> Self {
        let start = |id: u64| {
            let mut storage = MemoryStorage::new();
            let mut conf_state = ConfState::default();
            if id <= 2 {
                conf_state.voters = vec![1, 2];
                storage
                    .apply_snapshot(snapshot_of(1, 1, &conf_state))
                    .expect("the storage is empty");
            }
            let config = Config {
                id,
                applied: u64::from(id <= 2),
                // In every second run, each append has one entry, and waits for the previous one.
                max_size_per_msg: lost.start % 2 * 1000,
                max_inflight_msgs: if lost.start.is_multiple_of(2) { 1 } else { 100 },
                seed: lost.start,
                ..Config::default()
            };
            let raft = RawNode::new(config, storage).expect("a valid start");
            (id, Node { raft, applied: u64::from(id <= 2), conf_state })
        };
        Cluster {
            nodes: (1..=4).map(start).collect(),
            in_transit: VecDeque::new(),
            sent: 0,
            lost,
            isolated: 0,
            applied: BTreeMap::new(),
            reads: Vec::new(),
        }
    }

    fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("it runs")
    }

    /// Stores, applies and sends everything that a node returns.
    fn process(&mut self, id: u64) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        while node.raft.has_ready() {
            let Ready { snapshot, entries, committed_entries, messages, read_states, .. } =
                node.raft.ready();
            if let Some(snapshot) = snapshot {
                node.applied = snapshot.index();
                let metadata = snapshot.metadata.clone().unwrap_or_default();
                node.conf_state = metadata.conf_state.unwrap_or_default();
                node.raft.storage_mut().apply_snapshot(snapshot).expect("it is newer");
            }
            node.raft.storage_mut().append(&entries);
            for entry in committed_entries {
                assert_eq!(entry.index(), node.applied + 1, "node {id}");
                node.applied = entry.index();
                if entry.r#type() == EntryType::EntryConfChangeV2 {
                    let change = ConfChangeV2::decode(entry.data()).expect("a change");
                    node.conf_state = node.raft.apply_conf_change(&change).expect("a valid change");
                }
                let first = self.applied.entry(entry.index()).or_insert_with(|| entry.clone());
                assert_eq!(*first, entry, "node {id} applies another entry");
            }
            for mut message in messages {
                // An application sends a snapshot of its current state.
                if message.snapshot.is_some() {
                    let term = node.raft.term(node.applied).expect("the last applied entry");
                    message.snapshot = Some(snapshot_of(node.applied, term, &node.conf_state));
                }
                self.in_transit.push_back(message);
            }
            self.reads.extend(read_states.into_iter().map(|read| read.request_ctx));
            node.raft.advance();
        }
    }

    fn deliver_all(&mut self) {
        while let Some(message) = self.in_transit.pop_front() {
            let (from, to, kind) = (message.from(), message.to(), message.r#type());
            let is_lost = self.lost.contains(&self.sent)
                || [from, to].contains(&self.isolated)
                || !self.nodes.contains_key(&to);
            self.sent += 1;
            if !is_lost {
                let result = self.node(to).raft.step(message);
                assert!(
                    !matches!(result, Err(Error::Malformed { .. })),
                    "{from} to {to}: {result:?}"
                );
                self.process(to);
            }
            if kind == MessageType::MsgSnap && self.nodes.contains_key(&from) {
                let status = if is_lost { SnapshotStatus::Failure } else { SnapshotStatus::Finish };
                self.node(from).raft.report_snapshot(to, status);
                self.process(from);
            }
        }
    }

    fn tick(&mut self) {
        let ids: Vec<u64> = self.nodes.keys().copied().collect();
        for id in ids {
            self.node(id).raft.tick();
            self.process(id);
        }
        self.deliver_all();
    }

    /// Advances the time until `result` returns a value.
    fn wait<T>(&mut self, event: &str, mut result: impl FnMut(&mut Self) -> Option<T>) -> T {
        self.deliver_all();
        for _ in 0..DEADLINE_TICKS {
            if let Some(value) = result(self) {
                return value;
            }
            self.tick();
        }
        panic!("messages {:?} were lost, and there is no progress: {event}", self.lost);
    }

    fn leader(&self) -> Option<u64> {
        let leads = |node: &&Node| node.raft.basic_status().soft_state.state == StateType::Leader;
        let leaders = self.nodes.values().filter(leads);
        let newest = leaders.max_by_key(|node| node.raft.basic_status().hard_state.term());
        newest.map(|node| node.raft.basic_status().id)
    }

    /// Proposes an entry, and waits until all connected members have applied it.
    fn propose(&mut self, propose: impl Fn(&mut RaftNode) -> Result<(), Error>) {
        let (leader, index) = self.wait("a leader accepts a proposal", |cluster| {
            let leader = cluster.leader()?;
            let raft = &mut cluster.node(leader).raft;
            propose(raft).ok().map(|()| (leader, raft.last_index()))
        });
        self.process(leader);
        self.wait("all members apply an entry", |cluster| {
            let members = cluster.nodes[&cluster.leader()?].conf_state.clone();
            let members = members
                .voters
                .iter()
                .chain(&members.learners)
                .filter(|id| **id != cluster.isolated);
            members.copied().all(|id| cluster.nodes[&id].applied >= index).then_some(())
        });
    }

    fn write(&mut self) {
        self.propose(|raft| raft.propose("data".into()));
    }

    /// Changes the members, and waits until the configuration is the expected one, and no longer joint.
    fn change(&mut self, changes: &str, voters: &[u64], learners: &[u64]) {
        let changes = raftpb::parse_changes(changes).expect("valid changes");
        let change = ConfChangeV2 { changes, ..ConfChangeV2::default() };
        self.propose(|raft| raft.propose_conf_change(&change));
        self.wait("a change of members", |cluster| {
            let conf_state = &cluster.nodes[&cluster.leader()?].conf_state;
            let is_joint = !conf_state.voters_outgoing.is_empty();
            (!is_joint && conf_state.voters == voters && conf_state.learners == learners)
                .then_some(())
        });
    }

    /// Requests a read once, and waits for the result.
    fn read(&mut self) {
        let context = Bytes::from(format!("read {}", self.reads.len()));
        let leader = self.wait("a leader", |cluster| cluster.leader());
        self.node(leader).raft.read_index(context.clone());
        self.process(leader);
        self.wait("a read", |cluster| cluster.reads.contains(&context).then_some(()));
    }

    /// Transfers the leadership. An attempt can fail, but then the leader continues.
    fn transfer_leadership(&mut self, to: u64) {
        for _ in 0..3 {
            let leader = self.wait("a leader", |cluster| cluster.leader());
            if leader == to {
                return;
            }
            self.node(leader).raft.transfer_leader(to);
            self.process(leader);
            self.write();
        }
        assert_eq!(self.leader(), Some(to), "messages {:?} were lost", self.lost);
    }

    /// Removes all applied entries from the logs of the connected nodes.
    fn compact(&mut self) {
        let isolated = self.isolated;
        for (_, node) in self.nodes.iter_mut().filter(|(id, _)| **id != isolated) {
            let conf_state = Some(node.conf_state.clone());
            let storage = node.raft.storage_mut();
            if storage.create_snapshot(node.applied, conf_state, Bytes::new()).is_ok() {
                storage.compact(node.applied).expect("it is in the log");
            }
        }
    }
}

fn snapshot_of(index: u64, term: u64, conf_state: &ConfState) -> Snapshot {
    let (conf_state, index, term) = (Some(conf_state.clone()), Some(index), Some(term));
    Snapshot { data: None, metadata: Some(SnapshotMetadata { conf_state, index, term }) }
}

/// Runs the scenario, and returns the number of messages.
fn run(lost: Range<u64>) -> u64 {
    let mut cluster = Cluster::new(lost);
    // Both voters must acknowledge each entry.
    cluster.write();
    cluster.read();
    cluster.compact();
    cluster.change("l3", &[1, 2], &[3]);
    cluster.change("v3", &[1, 2, 3], &[]);
    cluster.transfer_leadership(3);
    // Node 2 still has old entries when it receives a snapshot.
    cluster.isolated = 2;
    cluster.write();
    cluster.read();
    cluster.read();
    cluster.compact();
    cluster.isolated = 0;
    cluster.write();
    // Node 4 replaces node 1 in a joint configuration.
    cluster.change("v4 r1", &[2, 3, 4], &[]);
    cluster.nodes.remove(&1);
    cluster.write();
    cluster.transfer_leadership(4);
    cluster.read();
    cluster.sent
}

#[test]
fn a_cluster_continues_after_the_loss_of_any_messages() {
    for count in [1, 2, 3] {
        let mut first = 0;
        while run(first..first + count) > first {
            first += 1;
        }
        assert!(first > 100, "only {first} messages");
    }
}
