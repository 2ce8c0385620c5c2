//! The simulated world: a clock, a queue of events, nodes, and links between them. Each event is a step. `driver.rs`
//! does the work that a node requests after a step.

use crate::client::Client;
use crate::coverage::{Coverage, Point};
use crate::faults::{CrashKind, Fault};
use crate::invariants::View;
use crate::network::Network;
use crate::node::{Node, NodeState, Process, Start, StartError};
use crate::oracle::{Oracle, Violation};
use crate::plan::{FAULT_PHASE, Millis, Plan, TICK};
use crate::rng::{Rng, mix};
use crate::seeds::Simulated;
use crate::trace::Trace;
use raftpb::Message;
use std::collections::BTreeMap;

/// The result of a run.
#[derive(Debug)]
pub struct Outcome<C = Coverage> {
    /// The number of processed events.
    pub steps: u64,
    /// How often each coverage point was reached.
    pub coverage: C,
    /// A hash of the sequence of events, to compare two runs.
    pub digest: u64,
    /// The first violation of a property.
    pub violation: Option<Violation>,
    /// The end of the trace, if it was enabled.
    pub trace: Vec<String>,
}

pub(crate) enum Event {
    /// A clock tick of a node. Like some other events, it contains the number of the node's process (its incarnation),
    /// and is ignored if this process has stopped.
    Tick(u64, u64),
    Deliver(Box<Message>),
    /// A write to the log is complete.
    DiskDone(u64, u64),
    /// Entries can be applied.
    ApplyDone(u64, u64),
    /// The single thread has completed a round.
    PlainDone(u64, u64),
    Start(u64),
    /// A removed node stops permanently, unless the others still need it.
    Leave(u64, u64),
    Inject(Fault),
    /// The power of a node with a frozen disk fails.
    PowerFailure(u64, u64),
    ClientActs(usize),
    ClientGivesUp(usize, u64),
    /// Stopped nodes are restarted, and a write is proposed.
    RecoveryStep,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) rng: Rng,
    pub(crate) now: Millis,
    events: BTreeMap<(Millis, u64), Event>,
    /// The number of events so far, which orders events at the same time.
    scheduled: u64,
    steps: u64,
    digest: u64,
    pub(crate) nodes: BTreeMap<u64, Node>,
    pub(crate) next_id: u64,
    /// The nodes whose removal was proposed. It can be committed at any later time.
    pub(crate) proposed_removals: Vec<u64>,
    /// The index of the last applied entry that has changed the voters, apart from the initial ones.
    pub(crate) last_voter_change: u64,
    pub(crate) network: Network,
    pub(crate) clients: Vec<Client>,
    pub(crate) oracle: Oracle,
    pub(crate) coverage: Coverage,
    pub(crate) trace: Trace,
    /// Whether all faults have stopped.
    pub(crate) recovering: bool,
    /// The index of the write that was acknowledged after all faults had stopped.
    pub(crate) last_write: Option<u64>,
    /// The number of the last write that was proposed after all faults had stopped.
    pub(crate) last_seq: u64,
}

impl Simulated for World {
    type Coverage = Coverage;
    const TEST: &'static str = "seeds";

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let plan = Plan::random(&mut rng);
        let clients = (0..plan.clients).map(Client::new).collect();
        let mut world = Self {
            oracle: Oracle::new(plan.voters),
            next_id: plan.voters + 1,
            proposed_removals: Vec::new(),
            last_voter_change: 0,
            plan,
            rng,
            now: 0,
            events: BTreeMap::new(),
            scheduled: 0,
            steps: 0,
            digest: 0,
            nodes: BTreeMap::new(),
            network: Network::default(),
            clients,
            coverage: Coverage::default(),
            trace: Trace::new(traced),
            recovering: false,
            last_write: None,
            last_seq: 0,
        };
        world.trace.note(0, format_args!("{:?}", world.plan));
        for id in 1..=world.plan.voters {
            world.nodes.insert(id, Node::new(world.plan.voters));
            world.start(id);
        }
        for client in 0..world.clients.len() {
            world.schedule(100, Event::ClientActs(client));
        }
        for (time, fault) in world.plan.faults.clone() {
            world.schedule(time, Event::Inject(fault));
        }
        world
    }

    fn run(&mut self) {
        while self.now < FAULT_PHASE && self.step() {}
        if self.oracle.violation.is_none() {
            self.recover();
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.oracle.check(property, Err(text));
    }

    fn end(self) -> Outcome {
        Outcome {
            steps: self.steps,
            coverage: self.coverage,
            digest: self.digest,
            violation: self.oracle.violation,
            trace: self.trace.into_lines(),
        }
    }
}

impl World {
    /// Schedules an event after a delay.
    pub(crate) fn schedule(&mut self, delay: Millis, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), event);
    }

    /// Processes the next event. Returns false if the run must stop.
    pub(crate) fn step(&mut self) -> bool {
        let Some(((time, order), event)) = self.events.pop_first() else { return false };
        self.now = time;
        self.steps += 1;
        self.digest = mix(self.digest ^ mix(time) ^ order);
        match event {
            Event::Tick(id, incarnation) if self.is_current(id, incarnation) => {
                self.tick(id, incarnation)
            }
            Event::Deliver(message) => self.deliver(*message),
            Event::DiskDone(id, incarnation) if self.is_current(id, incarnation) => {
                self.disk_done(id)
            }
            Event::ApplyDone(id, incarnation) if self.is_current(id, incarnation) => {
                self.apply_done(id)
            }
            Event::PlainDone(id, incarnation) if self.is_current(id, incarnation) => {
                self.plain_done(id)
            }
            Event::Start(id) => self.start(id),
            Event::Leave(id, incarnation) if self.is_current(id, incarnation) => self.leave(id),
            Event::Inject(fault) => self.inject(fault),
            Event::PowerFailure(id, incarnation) if self.is_current(id, incarnation) => {
                self.crash(id, CrashKind::PowerCut)
            }
            Event::ClientActs(client) => self.client_acts(client),
            Event::ClientGivesUp(client, seq) => self.client_gives_up(client, seq),
            Event::RecoveryStep => self.recovery_step(),
            Event::Tick(..)
            | Event::DiskDone(..)
            | Event::ApplyDone(..)
            | Event::PlainDone(..)
            | Event::Leave(..)
            | Event::PowerFailure(..) => {}
        }
        self.oracle.violation.is_none()
    }

    fn is_current(&self, id: u64, incarnation: u64) -> bool {
        self.nodes
            .get(&id)
            .is_some_and(|node| node.incarnation == incarnation && node.process().is_some())
    }

    pub(crate) fn process(&mut self, id: u64) -> Option<&mut Process> {
        match &mut self.nodes.get_mut(&id)?.state {
            NodeState::Up(process) => Some(process),
            NodeState::Down | NodeState::Removed | NodeState::Corrupt => None,
        }
    }

    pub(crate) fn incarnation(&self, id: u64) -> u64 {
        self.nodes.get(&id).map_or(0, |node| node.incarnation)
    }

    /// Returns the nodes with a running process.
    pub(crate) fn running(&self) -> Vec<u64> {
        let running = self.nodes.iter().filter(|(_, node)| node.process().is_some());
        running.map(|(id, _)| *id).collect()
    }

    /// Returns the nodes that consider themselves leaders, in ascending order of their terms.
    pub(crate) fn leaders(&self) -> Vec<u64> {
        let leads = |id: &u64, node: &Node| {
            let status = node.process()?.raw.basic_status();
            let leads = status.soft_state.state == raft::StateType::Leader;
            leads.then_some((status.hard_state.term(), *id))
        };
        let mut leaders: Vec<_> =
            self.nodes.iter().filter_map(|(id, node)| leads(id, node)).collect();
        leaders.sort_unstable();
        leaders.into_iter().map(|(_, id)| id).collect()
    }

    /// Returns the leader with the highest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        self.leaders().pop()
    }

    /// Starts a node from its disk.
    pub(crate) fn start(&mut self, id: u64) {
        let seed = self.rng.next();
        let is_interrupted = !self.recovering && self.now > 0 && self.rng.per_mille(60);
        let completed_operations = is_interrupted.then(|| self.rng.below(13));
        let Some(node) = self.nodes.get_mut(&id) else { return };
        if !matches!(node.state, NodeState::Down) {
            return;
        }
        if let Some(operations) = completed_operations {
            node.fs.fail_power_after(operations);
        }
        match Process::start(id, (&node.fs, &node.store_fs), node.founders, &self.plan, seed) {
            Ok(start) => self.started(id, start),
            Err(error) => self.start_failed(id, &error),
        }
    }

    fn started(&mut self, id: u64, start: Start) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let Start { process, durable, entries, torn, contents, commit } = start;
        node.incarnation += 1;
        let incarnation = node.incarnation;
        self.trace.note(self.now, format_args!("{id} starts, torn {torn}: {durable:?}"));
        let is_corrupted = std::mem::take(&mut node.flipped);
        if is_corrupted && torn {
            // A flipped bit in a length can look like a torn tail. The log reports that it removed the tail, but this
            // may include acknowledged entries, so the member is replaced.
            node.state = NodeState::Corrupt;
            return self.coverage.hit(Point::FlippedBitsReported);
        }
        if is_corrupted {
            self.coverage.hit(Point::FlippedBitsHarmless);
        }
        if torn {
            self.coverage.hit(Point::TornWrites);
        }
        let unfinished = std::mem::take(&mut node.unfinished);
        self.oracle.restarted(id, &unfinished, durable, &entries, is_corrupted);
        let (base, index) = (contents.base, contents.index);
        self.trace.note(
            self.now,
            format_args!("{id} has a store of the entries after {base} up to {index}"),
        );
        if !is_corrupted {
            self.oracle.store_opened(id, commit, &contents);
        }
        if contents.index < commit {
            self.coverage.hit(Point::StoresBehind);
        }
        if contents.index < process.snapshot_index {
            // The store was older than the snapshot, and was replaced by an empty one that is not synced yet.
            self.oracle.store_synced(id, 0);
            self.coverage.hit(Point::StoresReplaced);
        }
        self.oracle.restored(id, &process.kv);
        node.state = NodeState::Up(Box::new(process));
        if std::mem::take(&mut node.has_unwritten_cache) && !self.recovering {
            let delay = self.rng.below(400);
            self.schedule(delay, Event::PowerFailure(id, incarnation));
            self.coverage.hit(Point::RestartsAfterFailedSyncs);
        }
        let phase = self.rng.below(TICK);
        self.schedule(phase, Event::Tick(id, incarnation));
        self.drive(id);
    }

    fn start_failed(&mut self, id: u64, error: &StartError) {
        self.trace.note(self.now, format_args!("{id} does not start: {error}"));
        let seed = self.rng.next();
        let Some(node) = self.nodes.get_mut(&id) else { return };
        match error {
            StartError::Disk(error) if error.is_failure() => {
                node.fs = node.fs.crash(seed);
                self.coverage.hit(Point::InterruptedStarts);
                self.schedule(50, Event::Start(id));
            }
            _ if node.flipped => {
                node.state = NodeState::Corrupt;
                self.coverage.hit(Point::FlippedBitsReported);
            }
            error => {
                let text = format!("{id}: {error}");
                self.violated("a disk without faults is readable", text);
            }
        }
    }

    fn tick(&mut self, id: u64, incarnation: u64) {
        // Clocks run at slightly different speeds.
        let next = if self.rng.per_mille(30) { TICK + 1 } else { TICK };
        self.schedule(next, Event::Tick(id, incarnation));
        let Some(process) = self.process(id) else { return };
        // A thread that waits for its disk misses ticks.
        if process.pending.is_none() {
            process.raw.tick();
            self.drive(id);
        }
        self.step_store(id);
    }

    /// Runs a step of the store's thread, unless its disk is stalled.
    fn step_store(&mut self, id: u64) {
        let (now, durable) = (self.now, self.oracle.durable_commit(id));
        if self.nodes.get(&id).is_none_or(|node| node.stalled_until > now) {
            return;
        }
        let Some(process) = self.process(id) else { return };
        let synced_before = process.store.synced();
        match process.store.step(now, durable) {
            Ok(flushed) => {
                self.oracle.store_synced(id, flushed.synced);
                if flushed.synced > synced_before {
                    let index = flushed.synced;
                    self.trace.note(now, format_args!("{id} has synced its store up to {index}"));
                }
                self.coverage.add(Point::StoreSyncs, u64::from(flushed.synced > synced_before));
                self.coverage.add(Point::StoreRewrites, u64::from(flushed.has_rewritten));
            }
            Err(error) => self.violated("the store can write its files", error.to_string()),
        }
    }

    /// Checks the invariants for a node.
    pub(crate) fn observe(&mut self, id: u64) {
        let Some(NodeState::Up(process)) = self.nodes.get_mut(&id).map(|node| &mut node.state)
        else {
            return;
        };
        // The first members use the initial configuration before they apply its entries.
        let has_initial_configuration = process.kv.applied < self.plan.voters;
        let status = process.raw.basic_status();
        let view = View {
            id,
            term: status.hard_state.term(),
            commit: status.hard_state.commit(),
            last: process.raw.last_index(),
            state: status.soft_state.state,
            raw: &process.raw,
            conf_state: &process.conf_state,
            is_restoring: process.is_restoring() || has_initial_configuration,
        };
        let (term, commit) = (view.term, view.commit);
        if self.oracle.observe(&view, process.seen_commit) {
            self.coverage.hit(Point::Elections);
            self.trace.note(self.now, format_args!("{id} leads in term {term}"));
        }
        process.seen_commit = commit;
    }
}
