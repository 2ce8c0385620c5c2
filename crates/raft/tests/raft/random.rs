//! Simulates clusters with random faults. Messages are lost, duplicated and delayed, connections are cut, nodes crash
//! and restart from their durable state, members and leaders change, and logs are compacted. A single seed determines
//! the whole run.
//!
//! The test checks after every step that each term has at most one leader (election safety), that all nodes apply the
//! same entry at each index (state machine safety), and that a new leader has all applied entries (leader
//! completeness). It checks occasionally that two logs with a common entry are equal up to that entry (log matching).
//! Finally, the faults stop and the cluster must make progress.

use bytes::Bytes;
use prost::Message as _;
use quorate_raft::{
    Config, Error, LOCAL_APPEND_THREAD, LOCAL_APPLY_THREAD, MemoryStorage, RawNode, Ready,
    SnapshotStatus, StateType, Storage,
};
use raftpb::{
    ConfChange, ConfChangeTransition, ConfChangeV2, ConfState, Entry, EntryType, HardState,
    MembershipChange, Message, MessageType, Snapshot, SnapshotMetadata,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use testkit::Rng;

const NODES: u64 = 5;
const SEEDS: u64 = 100;
const STEPS: u64 = 2500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Plain,
    Async,
    ApplyUnstable,
}

#[test]
fn plain_ready() {
    run_seeds(Mode::Plain);
}

#[test]
fn asynchronous_storage_writes() {
    run_seeds(Mode::Async);
}

#[test]
fn applied_before_durable() {
    run_seeds(Mode::ApplyUnstable);
}

fn run_seeds(mode: Mode) {
    let seeds = testkit::seeds(SEEDS);
    let count = seeds.end - seeds.start;
    let mut coverage = Coverage::default();
    for seed in seeds {
        let run = std::panic::AssertUnwindSafe(|| Cluster::run(mode, seed));
        match std::panic::catch_unwind(run) {
            Ok(run) => coverage.add(&run),
            Err(panic) => {
                eprintln!("{mode:?}: replay with QUORATE_SEED={seed}");
                std::panic::resume_unwind(panic);
            }
        }
    }
    testkit::figures::note(
        &format!("raft-random-{mode:?}"),
        format!("{count} seeds, {coverage:?}"),
    );
    let all = [
        coverage.elections,
        coverage.truncations,
        coverage.snapshots,
        coverage.changes,
        coverage.crashes,
        coverage.applied,
        coverage.reads,
    ];
    assert!(count < SEEDS || all.iter().all(|count| *count > 0), "not all was tried: {coverage:?}");
}

/// Counts events, to verify that the test covered them.
#[derive(Debug, Default)]
struct Coverage {
    elections: u64,
    truncations: u64,
    snapshots: u64,
    changes: u64,
    crashes: u64,
    applied: u64,
    /// Batches of entries that were applied before they were durable.
    ahead_of_disk: u64,
    /// Runs that ended with the deadlock that `check_progress_without_faults` describes.
    deadlocked_removals: u64,
    reads: u64,
}

impl Coverage {
    fn add(&mut self, other: &Coverage) {
        self.elections += other.elections;
        self.truncations += other.truncations;
        self.snapshots += other.snapshots;
        self.changes += other.changes;
        self.crashes += other.crashes;
        self.applied += other.applied;
        self.ahead_of_disk += other.ahead_of_disk;
        self.deadlocked_removals += other.deadlocked_removals;
        self.reads += other.reads;
    }
}

struct Node {
    raw: RawNode<MemoryStorage>,
    /// The log that is found after a crash.
    durable: MemoryStorage,
    append_work: VecDeque<Message>,
    apply_work: VecDeque<Message>,
    applied: u64,
    conf_state: ConfState,
    /// The last term in which this node was seen as the leader.
    was_leader_in: u64,
    /// The last hard state that was written, durable or not.
    written: HardState,
}

struct Cluster {
    mode: Mode,
    rand: Rng,
    nodes: BTreeMap<u64, Node>,
    in_transit: Vec<Message>,
    /// Nodes without connections.
    isolated: BTreeSet<u64>,
    faults: bool,
    check_quorum: bool,
    pre_vote: bool,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    /// The applied entries, by index.
    applied: BTreeMap<u64, Entry>,
    proposals: u64,
    coverage: Coverage,
}

impl Cluster {
    fn run(mode: Mode, seed: u64) -> Coverage {
        let mut rand = Rng::new(seed);
        let mut cluster = Cluster {
            mode,
            check_quorum: rand.below(2) == 0,
            pre_vote: rand.below(2) == 0,
            rand,
            nodes: BTreeMap::new(),
            in_transit: Vec::new(),
            isolated: BTreeSet::new(),
            faults: true,
            leaders: BTreeMap::new(),
            applied: BTreeMap::new(),
            proposals: 0,
            coverage: Coverage::default(),
        };
        for id in 1..=NODES {
            let mut storage = MemoryStorage::new();
            // Nodes 4 and 5 are not members yet, and their logs are empty.
            if id <= 3 {
                let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
                let metadata = SnapshotMetadata { conf_state, index: Some(1), term: Some(1) };
                let snapshot = Snapshot { data: None, metadata: Some(metadata) };
                storage.apply_snapshot(snapshot).expect("the storage is empty");
            }
            let node = cluster.start(id, storage);
            cluster.nodes.insert(id, node);
        }
        for _ in 0..STEPS {
            cluster.step();
        }
        cluster.check_progress_without_faults();
        cluster.coverage
    }

    fn start(&mut self, id: u64, storage: MemoryStorage) -> Node {
        let (storage_hard_state, conf_state) = storage.initial_state().expect("memory");
        let applied = storage.snapshot().expect("memory").index();
        let config = Config {
            id,
            applied,
            election_tick: 10,
            heartbeat_tick: 2,
            async_storage_writes: self.mode != Mode::Plain,
            apply_unstable: self.mode == Mode::ApplyUnstable,
            max_size_per_msg: [0, 40, 1 << 20][self.rand.below(3)],
            max_inflight_msgs: 1 + self.rand.below(4),
            // Must be the same on all nodes: a node that has neither `check_quorum` nor `pre_vote` does not inform an
            // old leader of the new term.
            check_quorum: self.check_quorum,
            pre_vote: self.pre_vote,
            step_down_on_removal: true,
            seed: self.rand.next_u64(),
            ..Config::default()
        };
        Node {
            raw: RawNode::new(config, storage.clone()).expect("a log it wrote itself"),
            durable: storage,
            append_work: VecDeque::new(),
            apply_work: VecDeque::new(),
            applied,
            conf_state,
            was_leader_in: 0,
            written: storage_hard_state,
        }
    }

    fn step(&mut self) {
        let id = 1 + self.rand.below(5);
        match self.rand.below(100) {
            0..30 => self.node(id).raw.tick(),
            30..70 => self.deliver(),
            70..78 => self.work(id),
            78..90 => self.propose(id),
            90..92 => self.change_membership(id),
            92 => self.compact(id),
            98..100 => self.read(id),
            93 => {
                let to = 1 + self.rand.below(5);
                self.node(id).raw.transfer_leader(to);
            }
            94 if self.rand.below(3) == 0 => self.crash(id),
            95 if self.rand.below(4) == 0 => {
                self.isolated = (1..=NODES).filter(|_| self.rand.below(4) == 0).collect();
            }
            96 => self.isolated.clear(),
            _ => {}
        }
        for id in 1..=NODES {
            // With asynchronous storage writes, the application may call `ready` at any time.
            if self.mode == Mode::Plain || self.rand.below(2) == 0 || !self.faults {
                self.take_ready(id);
            }
            self.check_leader(id);
        }
        if self.rand.below(200) == 0 {
            self.check_log_matching();
        }
    }

    fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("there are five")
    }

    fn propose(&mut self, id: u64) {
        self.proposals += 1;
        let data = Bytes::from(format!("proposal {}", self.proposals));
        // The proposal is dropped if there is no leader.
        let _ = self.node(id).raw.propose(data);
    }

    /// Requests a read index. It must not be lower than any index that is already applied.
    fn read(&mut self, id: u64) {
        let applied = self.applied.last_key_value().map_or(0, |(index, _)| *index);
        self.node(id).raw.read_index(Bytes::copy_from_slice(&applied.to_le_bytes()));
    }

    fn check_reads(&mut self, id: u64, ready: &Ready) {
        for read in &ready.read_states {
            let applied =
                <[u8; 8]>::try_from(&read.request_ctx[..]).expect("the context has 8 bytes");
            let applied = u64::from_le_bytes(applied);
            assert!(read.index >= applied, "node {id} would read at {} of {applied}", read.index);
            self.coverage.reads += 1;
        }
    }

    fn change_membership(&mut self, id: u64) {
        let count = 1 + self.rand.below(2);
        let changes: Vec<String> = (0..count)
            .map(|_| {
                format!("{}{}", ["v", "v", "l", "r"][self.rand.below(4)], 1 + self.rand.below(5))
            })
            .collect();
        let changes = raftpb::parse_changes(&changes.join(" ")).expect("good changes");
        let transition = [ConfChangeTransition::Auto, ConfChangeTransition::JointImplicit];
        let transition = Some(transition[self.rand.below(2)].into());
        let change = ConfChangeV2 { transition, changes, context: None };
        let _ = self.node(id).raw.propose_conf_change(&change);
    }

    /// Delivers, loses or duplicates a random message.
    fn deliver(&mut self) {
        if self.in_transit.is_empty() {
            return;
        }
        let at = self.rand.below(self.in_transit.len());
        let message = self.in_transit.swap_remove(at);
        let (from, to) = (message.from(), message.to());
        let lost = self.isolated.contains(&from) || self.isolated.contains(&to);
        let lost = lost || (self.faults && self.rand.below(20) == 0);
        if message.r#type() == MessageType::MsgSnap {
            let status = if lost { SnapshotStatus::Failure } else { SnapshotStatus::Finish };
            self.node(from).raw.report_snapshot(to, status);
        } else if lost && self.rand.below(4) == 0 {
            self.node(from).raw.report_unreachable(to);
        }
        if lost {
            return;
        }
        if self.faults && self.rand.below(20) == 0 {
            self.in_transit.push(message.clone());
        }
        // A proposal can be dropped, and a response can come from a removed member. But a node
        // never sends a message that is malformed.
        let result = self.node(to).raw.step(message);
        assert!(!matches!(result, Err(Error::Malformed { .. })), "{from} to {to}: {result:?}");
    }

    fn take_ready(&mut self, id: u64) {
        while self.node(id).raw.has_ready() {
            let ready = self.node(id).raw.ready();
            self.check_reads(id, &ready);
            if self.mode == Mode::Plain {
                self.process_ready(id, ready);
            } else {
                self.queue_storage_work(id, ready);
            }
        }
    }

    /// Sends a message. A snapshot is replaced with one of the current state, as an application does: the snapshot that
    /// raft returns can be older than the receiver's membership.
    fn send(&mut self, mut message: Message) {
        let from = message.from();
        if let Some(snapshot) = &mut message.snapshot {
            let node = &self.nodes[&from];
            if let Some(last) = self.applied.get(&node.applied) {
                let conf_state = Some(node.conf_state.clone());
                let (index, term) = (last.index, last.term);
                snapshot.metadata = Some(SnapshotMetadata { conf_state, index, term });
            }
        }
        self.in_transit.push(message);
    }

    fn process_ready(&mut self, id: u64, ready: Ready) {
        // A new commit index alone need not be durable, so it is sometimes lost.
        let sync = ready.must_sync || ready.snapshot.is_some() || self.rand.below(2) == 0;
        if let Some(hard_state) = ready.hard_state {
            self.node(id).written = hard_state;
        }
        let hard_state = ready.hard_state.filter(|_| sync);
        self.store(id, hard_state, &ready.entries, ready.snapshot);
        ready.messages.into_iter().for_each(|message| self.send(message));
        self.apply(id, &ready.committed_entries);
        self.node(id).raw.advance();
    }

    fn queue_storage_work(&mut self, id: u64, ready: Ready) {
        for message in ready.messages {
            match message.to() {
                LOCAL_APPEND_THREAD => self.node(id).append_work.push_back(message),
                LOCAL_APPLY_THREAD => self.node(id).apply_work.push_back(message),
                _ => self.send(message),
            }
        }
        if !self.faults {
            while !self.node(id).append_work.is_empty() || !self.node(id).apply_work.is_empty() {
                self.work(id);
            }
        }
    }

    /// Processes one message for either the append thread or the apply thread.
    fn work(&mut self, id: u64) {
        let append_first = self.rand.below(2) == 0;
        let node = self.node(id);
        let append = node.append_work.front().is_some();
        let take_append = append && (append_first || node.apply_work.is_empty());
        let work =
            if take_append { node.append_work.pop_front() } else { node.apply_work.pop_front() };
        let Some(mut work) = work else { return };
        let responses = std::mem::take(&mut work.responses);
        if take_append {
            let hard_state = work.term.map(|term| HardState {
                term: Some(term),
                vote: work.vote,
                commit: work.commit,
            });
            self.store(id, hard_state, &work.entries, work.snapshot);
        } else {
            let durable = self.node(id).durable.last_index().expect("memory");
            if work.entries.last().is_some_and(|last| last.index() > durable) {
                assert_eq!(self.mode, Mode::ApplyUnstable, "applied before it is durable");
                self.coverage.ahead_of_disk += 1;
            }
            self.apply(id, &work.entries);
        }
        for response in responses {
            if response.to() == id {
                // A removed member rejects its own vote or acknowledgement.
                let result = self.node(id).raw.step(response);
                assert!(!matches!(result, Err(Error::Malformed { .. })), "{id}: {result:?}");
            } else {
                self.in_transit.push(response);
            }
        }
    }

    fn store(
        &mut self,
        id: u64,
        hard_state: Option<HardState>,
        entries: &[Entry],
        snapshot: Option<Snapshot>,
    ) {
        let first = entries.first().map(Entry::index);
        let node = self.node(id);
        let replaced =
            first.is_some_and(|first| first <= node.durable.last_index().expect("memory"));
        for storage in [&mut node.durable, node.raw.storage_mut()] {
            if let Some(snapshot) = &snapshot {
                storage.apply_snapshot(snapshot.clone()).expect("newer than what was there");
            }
            storage.append(entries);
            if let Some(hard_state) = hard_state {
                storage.set_hard_state(hard_state);
                node.written = hard_state;
            }
        }
        self.coverage.truncations += u64::from(replaced);
        if let Some(snapshot) = snapshot {
            self.coverage.snapshots += 1;
            let node = self.node(id);
            node.applied = snapshot.index();
            node.conf_state = snapshot.metadata.and_then(|m| m.conf_state).unwrap_or_default();
        }
    }

    fn apply(&mut self, id: u64, entries: &[Entry]) {
        for entry in entries {
            let node = self.nodes.get_mut(&id).expect("there are five");
            // Entries that were returned before a snapshot was received must not be applied after
            // it.
            if self.mode != Mode::Plain && entry.index() <= node.applied {
                continue;
            }
            assert_eq!(entry.index(), node.applied + 1, "node {id} applies out of order");
            node.applied = entry.index();
            let change = match entry.r#type() {
                EntryType::EntryNormal => None,
                EntryType::EntryConfChange => {
                    Some(ConfChange::decode(entry.data()).expect("a change").to_v2())
                }
                EntryType::EntryConfChangeV2 => {
                    Some(ConfChangeV2::decode(entry.data()).expect("a change"))
                }
            };
            if let Some(change) = change {
                let applied = node.raw.apply_conf_change(&change);
                node.conf_state = applied.expect("a change that a leader let through");
                self.coverage.changes += 1;
            }
            let first = self.applied.entry(entry.index()).or_insert_with(|| entry.clone());
            assert_eq!(first, entry, "node {id} applies another entry than a node before it");
            self.coverage.applied += 1;
        }
    }

    fn compact(&mut self, id: u64) {
        let node = self.node(id);
        let last = node.durable.last_index().expect("memory");
        let index = node.applied.min(last);
        // The configuration is only valid for the applied index. Also, the snapshot must not be
        // ahead of the durable log and hard state.
        if index != node.applied
            || index > node.written.commit()
            || index <= node.durable.snapshot().expect("memory").index()
        {
            return;
        }
        let conf_state = Some(node.conf_state.clone());
        // Syncing the snapshot's record also syncs everything that was written before it.
        node.durable.set_hard_state(node.written);
        for storage in [&mut node.durable, node.raw.storage_mut()] {
            storage.create_snapshot(index, conf_state.clone(), Bytes::new()).expect("newer");
            let keep = index.saturating_sub(2);
            if keep >= storage.first_index().expect("memory") {
                storage.compact(keep).expect("in the log");
            }
        }
    }

    /// Restarts a node, which loses all state that was not durable.
    fn crash(&mut self, id: u64) {
        let durable = self.node(id).durable.clone();
        let node = self.start(id, durable);
        self.nodes.insert(id, node);
        self.coverage.crashes += 1;
    }

    fn check_leader(&mut self, id: u64) {
        let node = &self.nodes[&id];
        let status = node.raw.basic_status();
        let term = status.hard_state.term();
        if status.soft_state.state != StateType::Leader || node.was_leader_in == term {
            return;
        }
        assert_eq!(*self.leaders.entry(term).or_insert(id), id, "two leaders in term {term}");
        self.coverage.elections += 1;
        let log = node.raw.all_entries();
        let compacted = node.raw.storage().first_index().expect("memory") - 1;
        for (index, entry) in self.applied.iter().filter(|(index, _)| **index > compacted) {
            let found = log.iter().find(|found| found.index() == *index);
            assert_eq!(found, Some(entry), "leader {id} of term {term} lacks an applied entry");
        }
        self.node(id).was_leader_in = term;
    }

    fn check_log_matching(&self) {
        let logs: Vec<Vec<Entry>> =
            self.nodes.values().map(|node| node.raw.all_entries()).collect();
        for (i, one) in logs.iter().enumerate() {
            for other in &logs[i + 1..] {
                let other: BTreeMap<u64, &Entry> = other.iter().map(|e| (e.index(), e)).collect();
                let mut same = false;
                for entry in one.iter().rev() {
                    let Some(theirs) = other.get(&entry.index()) else { continue };
                    same |= theirs.term() == entry.term();
                    assert!(!same || *theirs == entry, "logs differ before an entry they share");
                }
            }
        }
    }

    /// Checks that without faults, every member applies new proposals.
    fn check_progress_without_faults(&mut self) {
        self.faults = false;
        self.isolated.clear();
        let before = self.nodes.values().map(|node| node.applied).max().expect("five");
        for _ in 0..400 {
            // Removed nodes are stopped, because they could start elections forever.
            let newest = self.nodes.values().max_by_key(|node| node.applied).expect("five");
            let mut members = members_of(&newest.conf_state);
            for id in members.clone() {
                members.extend(members_of(&self.nodes[&id].conf_state));
            }
            for id in 1..=NODES {
                if members.contains(&id) {
                    self.node(id).raw.tick();
                }
                self.take_ready(id);
            }
            let mut delivered = 0;
            while !self.in_transit.is_empty() {
                self.deliver();
                delivered += 1;
                assert!(delivered < 5000, "messages go round and round: {:?}", self.in_transit);
                (1..=NODES).for_each(|id| self.take_ready(id));
            }
            (1..=NODES).for_each(|id| self.check_leader(id));
            for id in 1..=NODES {
                self.propose(id);
                self.take_ready(id);
            }
            self.check_log_matching();
        }
        let newest = self.nodes.values().max_by_key(|node| node.applied).expect("five");
        let (top, conf_state) = (newest.applied, newest.conf_state.clone());
        // A leader can apply its own removal before the other nodes learn that it is committed.
        // They still need its vote, but it rejects their requests if its log is more up-to-date,
        // and cannot become leader itself. Etcd has the same problem. In thesis section 4.2.2, the
        // leader remains until the other nodes know of the removal.
        let top_id = self.nodes.iter().find(|(_, node)| node.applied == top).map(|(id, _)| *id);
        if top_id.is_some_and(|id| !members_of(&conf_state).contains(&id)) && top < before + 100 {
            self.coverage.deadlocked_removals += 1;
            return;
        }
        assert!(conf_state.voters_outgoing.is_empty(), "stuck in a joint configuration");
        for id in conf_state.voters.iter().chain(&conf_state.learners) {
            let node = &self.nodes[id];
            assert!(node.applied + 20 >= top, "node {id} applied {} of {top}", node.applied);
            assert!(node.applied > before + 100, "node {id} made no progress after {before}");
        }
    }
}

fn members_of(state: &ConfState) -> BTreeSet<u64> {
    let sets = [&state.voters, &state.learners, &state.voters_outgoing];
    sets.into_iter().flatten().copied().collect()
}
