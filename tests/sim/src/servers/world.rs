//! The simulated world of whole servers: a clock, a queue of events, members, clients and watchers. Each event is a
//! step. The other files handle the results of a step. Variables with the name `n` are numbers of members.

use super::clients::{Client, Op};
use super::coverage::{Coverage, Point};
use super::history::History;
use super::leases::LeaseBook;
use super::member::Host;
use super::plan::{FAULT_PHASE, Fault, Plan};
use super::surroundings::Surroundings;
use super::uplinks::Uplinks;
use super::watchers::Watcher;
use crate::network::Network;
use crate::oracle::Violation;
use crate::plan::Millis;
use crate::rng::{Rng, mix};
use crate::seeds::Simulated;
use crate::trace::Trace;
use crate::world::Outcome;
use mvcc::View;
use parking_lot::Mutex;
use raftpb::Message;
use server::RequestResult;
use server::simulated::{Member, Stage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) enum Event {
    /// A clock tick of a member. Like some other events, it contains the number of the member and the number of its
    /// process (its incarnation), and is ignored if this process has stopped.
    Tick(u64, u64),
    /// A stage of a member runs a step.
    Step(u64, u64, Stage),
    Deliver(Box<Message>),
    /// The pinned state for a snapshot is written as a database.
    WriteImage(u64, u64, Box<(Message, apply::Image)>),
    /// A database arrives, or only its first part if the connection is interrupted.
    DatabaseArrives(Box<Message>, Arc<Vec<u8>>, bool),
    /// A member receives the response to a probe, from the peer with this id and after this time.
    ProbeReturns(u64, u64, Millis),
    Start(u64),
    Inject(Fault),
    /// A member cannot connect to another one, because its port is closed.
    PortClosed(u64, u64),
    /// The power of a member fails, usually while its disk is frozen.
    PowerFailure(u64, u64),
    ClientActs(usize),
    /// A request reaches a member.
    RequestArrives(usize, u64, u64, u64),
    /// A client reads from a member, or from a view that the client has received before.
    Read(usize, u64, u64, u64, Option<Box<View>>),
    ClientGivesUp(usize, u64),
    /// Clients renew leases at a member that they consider the leader.
    RenewAtFormerLeader(u64),
    WatcherActs(usize),
    /// A member publishes its name and client URLs.
    Publish(u64, u64),
    /// A member is notified of its removal.
    Removed(u64, u64),
    /// Stopped members are restarted, and a write is sent.
    RecoveryStep,
}

/// The results that the stages of members have reported, with the client and the number of the operation.
pub(crate) type Results = Arc<Mutex<Vec<(usize, u64, RequestResult)>>>;

/// The phases of a run, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Faults,
    /// Instead of the faults: see `progress.rs`.
    Surroundings,
    /// See `recovery.rs`.
    Recovery,
    /// See `calm.rs`.
    Calm,
    /// Clients wait for the responses to their requests of the calm phase.
    LastResponses,
}

pub(crate) struct World {
    pub(crate) plan: Plan,
    pub(crate) rng: Rng,
    pub(crate) now: Millis,
    /// `now` in the form that members read.
    pub(crate) clock: Arc<AtomicU64>,
    events: BTreeMap<(Millis, u64), Event>,
    /// The number of events so far, which orders events at the same time.
    scheduled: u64,
    pub(crate) steps: u64,
    /// A hash of the sequence of events, to compare two runs.
    pub(crate) digest: u64,
    /// The members, by their numbers.
    pub(crate) hosts: BTreeMap<u64, Host>,
    /// The numbers of the members, by their raft ids.
    pub(crate) numbers: BTreeMap<u64, u64>,
    pub(crate) network: Network,
    /// If set, it determines the times of all messages and syncs.
    pub(crate) surroundings: Option<Surroundings>,
    /// If set, all messages, probes and snapshots pass through their queues.
    pub(crate) uplinks: Option<Uplinks>,
    pub(crate) clients: Vec<Client>,
    pub(crate) watchers: Vec<Watcher>,
    pub(crate) results: Results,
    pub(crate) history: History,
    pub(crate) leases: LeaseBook,
    /// The first leader of each term, and the time at which it was first seen.
    pub(crate) elected: BTreeMap<u64, (u64, Millis)>,
    pub(crate) coverage: Coverage,
    pub(crate) trace: Trace,
    pub(crate) phase: Phase,
    /// Members that accepted a write after all faults had stopped.
    pub(crate) written_members: BTreeSet<u64>,
    /// The requests that a member has received for its own removal: the number of the member, by request id.
    pub(crate) own_removals: BTreeMap<u64, u64>,
    /// The contexts of all requests for the read index, with the numbers of their members.
    pub(crate) read_contexts: BTreeSet<(u64, Vec<u8>)>,
    /// Those that have returned to their member.
    pub(crate) returned_reads: BTreeSet<Vec<u8>>,
    pub(crate) violation: Option<Violation>,
}

impl Simulated for World {
    type Coverage = Coverage;
    const TEST: &'static str = "servers";

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let mut plan = Plan::random(&mut rng);
        if seed % 16 == 9 {
            // The leader then commits further entries while a follower's reads wait for their index.
            (plan.has_read_bursts, plan.distance) = (true, 15);
        }
        plan.has_prefix_watchers = seed % 16 == 10;
        if seed % 16 == 13 {
            // Both numbers outgrow 32 bits during the run.
            plan.age = Some((
                (1 << 32) - rng.between(1, 60),
                (1 << 32) - rng.between(1, 30).cast_signed(),
            ));
        }
        Self::with_plan(plan, rng, traced)
    }

    fn run(&mut self) {
        self.run_for(FAULT_PHASE);
        if self.violation.is_none() {
            self.recover();
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.violation.get_or_insert(Violation { property, text });
    }

    fn end(self) -> Outcome<Coverage> {
        Outcome {
            steps: self.steps,
            coverage: self.coverage,
            digest: self.digest,
            violation: self.violation,
            trace: self.trace.into_lines(),
        }
    }
}

impl World {
    pub(crate) fn with_plan(plan: Plan, rng: Rng, traced: bool) -> Self {
        let hosts: BTreeMap<u64, Host> =
            (1..=plan.members).map(|n| (n, Host::new(plan.config(n)))).collect();
        let config = &hosts[&1].config;
        let founders =
            config.bootstrap.initial_cluster.members(&config.bootstrap.initial_cluster_token);
        let founders = founders.expect("the members have different names and URLs");
        let number = |name: &str| name[1..].parse().expect("the name contains the number");
        let mut history = History::new(config.min_lease_ttl(), config.raft.max_learners);
        if let Some((index, revision)) = plan.age {
            history.start_at(index, revision, &founders);
            for host in hosts.values() {
                host.disk(&plan).create_at(&host.config, index, revision).expect("the disk works");
            }
        }
        let mut world = Self {
            numbers: founders.iter().map(|member| (member.id, number(&member.name))).collect(),
            rng,
            now: 0,
            clock: Arc::default(),
            events: BTreeMap::new(),
            scheduled: 0,
            steps: 0,
            digest: 0,
            hosts,
            network: Network::default(),
            surroundings: None,
            uplinks: None,
            // The last client is the operator, which changes the members.
            clients: (0..=plan.clients).map(|_| Client::default()).collect(),
            watchers: Vec::new(),
            results: Results::default(),
            history,
            leases: LeaseBook::default(),
            elected: BTreeMap::new(),
            coverage: Coverage::default(),
            trace: Trace::new(traced),
            phase: Phase::Faults,
            written_members: BTreeSet::new(),
            own_removals: BTreeMap::new(),
            read_contexts: BTreeSet::new(),
            returned_reads: BTreeSet::new(),
            violation: None,
            plan,
        };
        world.trace.note(0, format_args!("{:?}", world.plan));
        for n in 1..=world.plan.members {
            world.start(n);
        }
        for client in 0..world.plan.clients {
            world.schedule(600, Event::ClientActs(client));
        }
        if world.plan.change_pause > 0 {
            world.schedule(800, Event::ClientActs(world.operator()));
        }
        for index in 0..world.plan.watchers {
            let watcher = Watcher::random(&world.plan, &mut world.rng);
            world.watchers.push(watcher);
            world.schedule(700, Event::WatcherActs(index));
        }
        for (time, fault) in world.plan.faults.clone() {
            world.schedule(time, Event::Inject(fault));
        }
        world
    }

    /// Processes events until this time has passed, or a property is violated.
    pub(crate) fn run_for(&mut self, time: Millis) {
        let end = self.now + time;
        while self.violation.is_none() && self.now < end && self.step() {}
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.phase == Phase::Faults
    }

    /// Schedules an event after a delay.
    pub(crate) fn schedule(&mut self, delay: Millis, event: Event) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), event);
    }

    /// Drops the views and images of a stopped process. They have open files, which the end of a real process closes.
    /// Otherwise, dropping them later would free the space of files that the next process still reads.
    pub(crate) fn close_files(&mut self, n: u64) {
        self.events.retain(|_, event| match event {
            Event::WriteImage(owner, ..) => *owner != n,
            Event::Read(_, _, owner, _, view) if *owner == n => {
                *view = None;
                true
            }
            _ => true,
        });
    }

    /// Processes the next event. Returns false if the run must stop.
    pub(crate) fn step(&mut self) -> bool {
        let Some(((time, order), event)) = self.events.pop_first() else { return false };
        self.now = time;
        self.clock.store(time, Ordering::Relaxed);
        self.steps += 1;
        self.digest = mix(self.digest ^ mix(time) ^ order);
        if let Some(pause_end) = self.pause_end(&event) {
            // After a pause, a request may reach the process before its stages continue.
            let is_request = matches!(event, Event::RequestArrives(..) | Event::Read(..));
            let delay = if is_request { 0 } else { self.rng.below(10) };
            self.schedule(pause_end - time + delay, event);
            return true;
        }
        match event {
            Event::Tick(n, incarnation) if self.is_current(n, incarnation) => {
                self.tick(n, incarnation)
            }
            Event::Step(n, incarnation, stage) if self.is_current(n, incarnation) => {
                self.run_stage(n, incarnation, stage)
            }
            Event::Deliver(message) => self.deliver(*message),
            Event::WriteImage(n, incarnation, image) => self.write_image(n, incarnation, *image),
            Event::DatabaseArrives(message, bytes, is_interrupted) => {
                self.database_arrives(*message, &bytes, is_interrupted);
            }
            Event::ProbeReturns(n, id, took) => {
                if let Some(member) = self.process(n) {
                    member.report_round_trip(id, std::time::Duration::from_millis(took));
                }
                self.wake(n);
            }
            Event::Start(n) => self.start(n),
            Event::Inject(fault) => self.inject(fault),
            Event::PowerFailure(n, incarnation) if self.is_current(n, incarnation) => {
                self.crash(n, super::faults::CrashKind::PowerCut)
            }
            Event::PortClosed(n, id) => {
                if let Some(member) = self.process(n) {
                    member.peer_exited(id);
                }
                self.wake(n);
            }
            Event::ClientActs(client) => self.client_acts(client),
            Event::RequestArrives(client, seq, n, incarnation) => {
                self.request_arrives(client, seq, n, incarnation)
            }
            Event::Read(client, seq, n, incarnation, view) => {
                self.read_for_client(client, seq, (n, incarnation), view)
            }
            Event::ClientGivesUp(client, seq) => self.client_gives_up(client, seq),
            Event::RenewAtFormerLeader(n) => self.renew_at_former_leader(n),
            Event::WatcherActs(watcher) => self.watcher_acts(watcher),
            Event::Publish(n, incarnation) if self.is_current(n, incarnation) => {
                self.publish(n, incarnation)
            }
            Event::Removed(n, incarnation) if self.is_current(n, incarnation) => {
                if let Some(member) = self.process(n) {
                    member.own_removal_confirmed();
                }
                self.handle_step(n);
            }
            Event::RecoveryStep => self.recovery_step(),
            Event::Tick(..) | Event::Step(..) | Event::PowerFailure(..) => {}
            Event::Publish(..) | Event::Removed(..) => {}
        }
        self.violation.is_none()
    }

    /// Returns the time until which an event is delayed, because its process is paused.
    fn pause_end(&self, event: &Event) -> Option<Millis> {
        let n = match event {
            Event::Tick(n, _) | Event::Step(n, ..) | Event::WriteImage(n, ..) => *n,
            Event::Publish(n, _) | Event::Removed(n, _) | Event::PortClosed(n, _) => *n,
            Event::RequestArrives(_, _, n, _) | Event::Read(_, _, n, ..) => *n,
            Event::Deliver(message) | Event::DatabaseArrives(message, ..) => {
                *self.numbers.get(&message.to())?
            }
            _ => return None,
        };
        let pause_end = self.hosts.get(&n)?.paused_until;
        (pause_end > self.now).then_some(pause_end)
    }

    pub(crate) fn is_current(&self, n: u64, incarnation: u64) -> bool {
        self.hosts
            .get(&n)
            .is_some_and(|host| host.incarnation == incarnation && host.process.is_some())
    }

    pub(crate) fn incarnation(&self, n: u64) -> u64 {
        self.hosts.get(&n).map_or(0, |host| host.incarnation)
    }

    pub(crate) fn process(&mut self, n: u64) -> Option<&mut Member> {
        self.hosts.get_mut(&n)?.process.as_deref_mut()
    }

    /// Returns the members whose processes run.
    pub(crate) fn running(&self) -> Vec<u64> {
        let running = self.hosts.iter().filter(|(_, host)| host.process.is_some());
        running.map(|(n, _)| *n).collect()
    }

    /// Returns the member that considers itself the leader, of the highest term.
    pub(crate) fn leader(&self) -> Option<u64> {
        let leads = |(n, host): (&u64, &Host)| {
            let raft = host.process.as_ref()?.raft();
            raft.leads.then_some((raft.term, *n))
        };
        self.hosts.iter().filter_map(leads).max().map(|(_, n)| n)
    }

    /// Records a violation of a property if the result is an error.
    pub(crate) fn check(&mut self, property: &'static str, result: Result<(), String>) {
        if let Err(text) = result {
            self.violated(property, text);
        }
    }

    fn tick(&mut self, n: u64, incarnation: u64) {
        // Clocks run at slightly different speeds.
        let mut next = self.plan.tick + Millis::from(self.rng.per_mille(30));
        if self.plan.tick_delay_max > 0 {
            next += self.rng.below(self.plan.tick_delay_max);
        }
        self.schedule(next, Event::Tick(n, incarnation));
        self.probe_peers(n);
        self.tick_uplink(n);
        if let Some(member) = self.process(n) {
            member.tick();
        }
        self.wake(n);
    }

    /// Schedules the next step of each stage that has work.
    pub(crate) fn wake(&mut self, n: u64) {
        let (incarnation, recovering) = (self.incarnation(n), !self.has_faults());
        let Some(host) = self.hosts.get(&n) else { return };
        let Some(member) = &host.process else { return };
        let is_installing = member.is_installing();
        let has_work = |stage: &Stage| !host.woken.contains(stage) && member.has_work(*stage);
        let stages: BTreeSet<Stage> = Stage::WOKEN.into_iter().filter(has_work).collect();
        for stage in stages {
            let (sync_max, apply_max) = (self.plan.sync_millis_max, self.plan.apply_millis_max);
            let delay = match stage {
                Stage::Log if let Some(sync) = self.draw_sync(n) => {
                    if self.process(n).is_some_and(Member::begin_sync) { sync } else { 1 }
                }
                Stage::Snapshot if let Some(sync) = self.draw_sync(n) => sync,
                Stage::Driver => self.rng.below(2),
                Stage::Compaction => self.plan.compaction_pause,
                Stage::Watch if self.rng.per_mille(100) => self.rng.between(10, 80),
                Stage::CatchUp => self.rng.between(1, 10),
                Stage::Leases if self.rng.per_mille(100) => self.rng.between(10, 80),
                _ if recovering => 1,
                Stage::Log | Stage::Snapshot => self.rng.between(0, sync_max) + 1,
                // Installing a whole database takes longer, and the log continues during this time.
                Stage::Apply if is_installing => self.rng.between(1, 250),
                Stage::Apply | Stage::ApplyRequests => self.rng.below(apply_max),
                _ => self.rng.below(4),
            };
            self.schedule(delay, Event::Step(n, incarnation, stage));
            if let Some(host) = self.hosts.get_mut(&n) {
                host.woken.insert(stage);
            }
        }
    }

    fn run_stage(&mut self, n: u64, incarnation: u64, stage: Stage) {
        let Some(host) = self.hosts.get_mut(&n) else { return };
        let stalled_until = match stage {
            Stage::Log => host.stalled_until,
            Stage::Snapshot | Stage::Store => host.stalled_until.max(host.store_hangs_until),
            _ => 0,
        };
        if stalled_until > self.now {
            // The fault can end earlier.
            let period = if self.uplinks.is_some() { self.plan.tick } else { 5000 };
            let delay = (stalled_until - self.now).min(period);
            return self.schedule(delay, Event::Step(n, incarnation, stage));
        }
        host.woken.remove(&stage);
        match stage {
            Stage::Store => {
                let pause = if self.uplinks.is_some() { self.plan.tick } else { 500 };
                let slow = self.draw_sync(n).map(|sync| sync + pause);
                let delay = slow.unwrap_or_else(|| self.rng.pick(&[5, 5, 20, 50]));
                self.schedule(delay, Event::Step(n, incarnation, stage));
            }
            Stage::Waiters => {
                self.schedule(200, Event::Step(n, incarnation, stage));
                self.connect_removed(n);
            }
            _ => {}
        }
        let Some(member) = self.process(n) else { return };
        match member.run(stage) {
            Ok(report) => {
                self.coverage.add(Point::LogSnapshots, u64::from(report.snapshot_made));
                self.coverage.add(Point::SegmentsRewritten, u64::from(report.rewrote_segment));
                self.coverage.add(Point::GroupCommits, u64::from(report.appends > 1));
                let has_received_snapshot = report.snapshot_logged || report.snapshot_installed;
                if has_received_snapshot && self.has_faults() && self.rng.per_mille(200) {
                    let delay = self.rng.below(if report.snapshot_logged { 300 } else { 40 });
                    self.schedule(delay, Event::PowerFailure(n, incarnation));
                }
                if report.snapshot_installed {
                    if let Some(host) = self.hosts.get_mut(&n) {
                        host.installed = true;
                    }
                    self.coverage.hit(Point::ImagesInstalled);
                    self.trace.note(self.now, format_args!("{n} has installed a snapshot"));
                }
                self.handle_step(n);
            }
            Err(error) => self.member_failed(n, &error),
        }
    }

    /// Handles the results of a member's step: sends its messages, checks its state, delivers its responses, and
    /// schedules its stages.
    pub(crate) fn handle_step(&mut self, n: u64) {
        let Some(member) = self.process(n) else { return };
        let (messages, images) = (member.take_messages(), member.take_images());
        for message in messages {
            self.send(n, message);
        }
        let incarnation = self.incarnation(n);
        for image in images {
            let delay = self.rng.between(1, 60);
            self.schedule(delay, Event::WriteImage(n, incarnation, Box::new(image)));
        }
        self.observe(n);
        self.take_results();
        self.stop_removed(n);
        self.wake(n);
    }

    /// Checks the state of a member.
    fn observe(&mut self, n: u64) {
        let Some(host) = self.hosts.get_mut(&n) else { return };
        let Some(member) = &host.process else { return };
        let raft = member.raft();
        let was_leader = std::mem::replace(&mut host.was_leader, raft.leads);
        if raft.leads && !was_leader {
            self.coverage.hit(Point::Elections);
            self.trace.note(self.now, format_args!("{n} leads in term {}", raft.term));
            let is_voter = member.cluster().member(member.id()).is_none_or(|info| !info.is_learner);
            if !is_voter {
                return self.violated(
                    "learners never become the leader",
                    format!("{n} in term {}", raft.term),
                );
            }
            let (first, _) = *self.elected.entry(raft.term).or_insert((n, self.now));
            if first != n {
                let text = format!("{first} and {n} lead in term {}", raft.term);
                return self.violated("one leader per term", text);
            }
        }
        if raft.committed > host.compared {
            let entries = member.committed_entries(host.compared);
            host.compared = raft.committed;
            for entry in &entries {
                self.committed(n, entry);
            }
        }
        self.check_state(n);
        self.check_configuration(n);
        self.check_candidate(n);
    }

    fn committed(&mut self, n: u64, entry: &raftpb::Entry) {
        if entry.index() > self.history.last() {
            self.check_quorum(entry);
        }
        match self.history.committed(entry) {
            Ok(Some(committed)) => self.entry_committed(&committed),
            Ok(None) => {}
            Err(text) => self.violated("all members have the same log", format!("{n}: {text}")),
        }
    }

    /// Compares a member's state with the model at the same index.
    fn check_state(&mut self, n: u64) {
        let Some(host) = self.hosts.get_mut(&n) else { return };
        let Some(member) = &host.process else { return };
        let index = member.with_machine(apply::StateMachine::consistent_index);
        if index == host.seen_applied {
            return;
        }
        host.seen_applied = index;
        let is_before_durable = index > member.log_durable();
        let result = self.history.compare_state(index, member);
        if !host.has_joined && member.cluster().member(member.id()).is_some() {
            host.has_joined = true;
            let point = if host.installed { Point::JoinedBySnapshot } else { Point::JoinedByLog };
            self.coverage.add(point, u64::from(!host.config.bootstrap.new_cluster));
        }
        self.coverage.add(Point::AppliedBeforeDurable, u64::from(is_before_durable));
        self.check(
            "members have equal states at equal indexes",
            result.map_err(|text| format!("{n}: {text}")),
        );
    }

    /// Delivers the responses of the members to their clients.
    pub(crate) fn take_results(&mut self) {
        let results = std::mem::take(&mut *self.results.lock());
        for (client, seq, result) in results {
            self.response_received(client, seq, result);
        }
        for client in 0..self.clients.len() {
            self.take_renewal(client);
        }
    }

    /// Returns the callback for the result of a client's request.
    pub(crate) fn waiter(&self, client: usize, seq: u64) -> server::Waiter {
        let results = Arc::clone(&self.results);
        Box::new(move |outcome| {
            let result = (client, seq, outcome.answer);
            results.lock().push(result);
        })
    }

    /// Returns the client's current operation, if it still has this number.
    pub(crate) fn current_op(&self, client: usize, seq: u64) -> Option<&Op> {
        let client = self.clients.get(client)?;
        client.pending.as_ref().filter(|_| client.seq == seq)
    }
}
