//! The hosts of a run, and the work that they do in each tick.

use super::coverage::{Coverage, Point};
use super::host::{Host, Process, Ticks, Writes};
use super::recoveries::Recoveries;
use super::watchers::Watchers;
use crate::oracle::Violation;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::trace::Trace;
use crate::world::Outcome;
use api::etcdserverpb::{InternalRaftRequest, PutRequest};
use server::config::{BootstrapConfig, RaftConfig, StoreConfig};
use server::simulated::{Change, Member, Stage};
use server::{Config, Waiter};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) const TICK_MILLIS: u64 = 100;
pub(super) const ELECTION_TICKS: u32 = 5;
/// The time during which faults happen.
pub(super) const FAULT_PHASE: Ticks = 220;
/// The time within which the cluster must recover afterwards.
const RECOVERY_MAX: Ticks = 300;

pub(super) struct World {
    pub rng: Rng,
    pub now: Ticks,
    /// The members, then the only member of an unrelated cluster, then clones.
    pub hosts: Vec<Host>,
    /// The number of members.
    pub size: usize,
    /// The revision and the file of each backup.
    pub backups: Vec<(i64, Vec<u8>)>,
    pub acknowledged: Writes,
    /// The hosts that have applied each write.
    pub applied_by: BTreeMap<u64, BTreeSet<usize>>,
    /// The hosts that have acknowledged a write since the faults have ended.
    pub serving: BTreeSet<usize>,
    /// The ids whose data was lost, rolled back or given up.
    pub damaged: BTreeSet<u64>,
    /// The ids whose removal any member has applied.
    pub removed: BTreeSet<u64>,
    /// The events after which a history has continued without some acknowledged writes.
    pub forks: Vec<Fork>,
    /// The forks from which the history of each acknowledged write descends.
    pub forks_of: BTreeMap<u64, BTreeSet<usize>>,
    /// The last time at which a member had a leader, by the `forced_at` of its history.
    pub led_at: BTreeMap<u64, Ticks>,
    /// Whether a rolled-back member has voted again, after the reports of all voters.
    pub has_recovered: bool,
    pub has_lost_write: bool,
    /// Whether disks can fail (`damage/`).
    pub has_damage: bool,
    /// The requests that have succeeded, with their hosts.
    results: Arc<Mutex<Vec<(usize, Request)>>>,
    pub watchers: Watchers,
    pub recoveries: Recoveries,
    pub coverage: Coverage,
    violation: Option<Violation>,
    trace: Trace,
}

/// A restore, a forced start, or the return of a member whose loss no peer has noticed.
pub(super) struct Fork {
    /// The counter for a write that is lost as a result.
    pub kind: Point,
    /// The writes that it cannot have lost.
    pub kept: Writes,
}

enum Request {
    Publish,
    /// A write with its number, and the number of writes that were acknowledged before it was sent.
    Write(u64, usize),
}

impl Simulated for World {
    type Coverage = Coverage;
    const TEST: &'static str = "mishaps";

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let size = rng.pick(&[2, 3, 3, 3, 3, 5]);
        let has_grown = rng.per_mille(300);
        Self {
            watchers: Watchers::new(seed),
            recoveries: Recoveries::new(seed, size),
            ..Self::of_size(size, has_grown, rng, traced)
        }
    }

    fn run(&mut self) {
        let mishaps = self.draw_mishaps();
        while self.now < FAULT_PHASE && self.violation.is_none() {
            self.inject_faults(mishaps.get(&self.now).copied());
            self.tick();
            self.raise_and_watch();
        }
        self.end_faults();
        while self.serving.len() < self.size && self.violation.is_none() {
            if self.now == FAULT_PHASE + RECOVERY_MAX {
                return self.check_stalled_cluster();
            }
            self.give_up_forgotten_learners();
            self.replace_refused_members();
            self.tick();
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.violation.get_or_insert(Violation { property, text });
    }

    fn end(mut self) -> Outcome<Coverage> {
        Outcome {
            steps: self.now,
            coverage: self.coverage,
            digest: self.rng.next(),
            violation: self.violation,
            trace: self.trace.into_lines(),
        }
    }
}

/// Returns the value of a write, which can be found in files.
pub(super) fn value_of(write: u64) -> Vec<u8> {
    format!("<{write:.<100}>").into()
}

impl World {
    /// If the cluster `has_grown`, its first member has founded it alone.
    fn of_size(size: usize, has_grown: bool, mut rng: Rng, traced: bool) -> Self {
        let common = Config {
            data_dir: "/data".into(),
            bootstrap: BootstrapConfig { auto_join: rng.per_mille(650), ..<_>::default() },
            raft: RaftConfig {
                heartbeat_interval: Duration::from_millis(TICK_MILLIS),
                election_ticks: ELECTION_TICKS,
                pre_vote: rng.per_mille(850),
                snapshot_count: rng.pick(&[10, 1000]),
                snapshot_catch_up_entries: 3,
                ..<_>::default()
            },
            store: StoreConfig { quota_bytes: None, ..<_>::default() },
            ..Config::default()
        };
        let entry = |n: usize| (format!("m{n}"), vec![format!("http://m{n}:2380")]);
        let host = |n: usize| {
            let listed = if n == size { n..n + 1 } else { 0..if has_grown { n + 1 } else { size } };
            let initial_cluster = member::InitialCluster { urls: listed.map(entry).collect() };
            let (name, advertise_peer_urls) = entry(n);
            let auto_join = n < size && (common.bootstrap.auto_join || (has_grown && n > 0));
            Host::new(
                Config {
                    name,
                    advertise_peer_urls,
                    bootstrap: BootstrapConfig {
                        initial_cluster,
                        auto_join,
                        ..common.clone().bootstrap
                    },
                    ..common.clone()
                },
                rng.below(5),
            )
        };
        Self {
            hosts: (0..=size).map(host).collect(),
            rng,
            now: 0,
            size,
            backups: Vec::new(),
            acknowledged: Vec::new(),
            applied_by: BTreeMap::new(),
            serving: BTreeSet::new(),
            damaged: BTreeSet::new(),
            removed: BTreeSet::new(),
            forks: Vec::new(),
            forks_of: BTreeMap::new(),
            led_at: BTreeMap::new(),
            has_recovered: false,
            has_lost_write: false,
            has_damage: false,
            results: Arc::default(),
            watchers: Watchers::new(0),
            recoveries: Recoveries::default(),
            coverage: Coverage::default(),
            violation: None,
            trace: Trace::new(traced),
        }
    }

    /// Creates a cluster with small files, whose log is shortened often. It may have grown from one member, which may
    /// still have the flag of a forced start.
    pub(super) fn with_damage(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let (size, has_grown) = (rng.pick(&[3, 3, 3, 5]), rng.per_mille(300));
        let mut world = Self::of_size(size, has_grown, rng, traced);
        let (auto_join, max_wals) = (world.rng.per_mille(200), world.rng.pick(&[1, 5]));
        for (n, host) in world.hosts[..size].iter_mut().enumerate() {
            (host.config.bootstrap.auto_join, host.config.raft.max_wals) =
                (auto_join || (has_grown && n > 0), max_wals);
        }
        world.hosts[0].config.bootstrap.force_new_cluster = has_grown && world.rng.coin();
        Self { has_damage: true, ..world }
    }

    pub(super) fn is_sound(&self) -> bool {
        self.violation.is_none()
    }

    pub(super) fn note(&mut self, line: Arguments<'_>) {
        self.trace.note(self.now * TICK_MILLIS, line);
    }

    pub(super) fn process(&mut self, n: usize) -> Option<&mut Process> {
        self.hosts[n].process.as_mut()
    }

    pub(super) fn member(&self, n: usize) -> Option<&Member> {
        self.hosts[n].process.as_ref().map(|process| &process.member)
    }

    pub(super) fn random_below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).expect("the bound is a usize")
    }

    pub(super) fn tick(&mut self) {
        self.now += 1;
        let (now, count) = (self.now, self.hosts.len());
        self.close_broken_streams();
        let first = self.random_below(count);
        let order = (0..count).map(|n| (first + n) % count);
        for n in order.clone() {
            // With damage, the run checks each start before the member works.
            if !self.has_damage {
                self.start_or_search(n);
            }
            let is_unrelated = n == self.size;
            let Some(process) = self.process(n) else { continue };
            process.clock.store((now - process.started) * TICK_MILLIS, Ordering::Relaxed);
            process.member.tick();
            if process.member.raft().lead != 0 && !is_unrelated {
                let forced_at = process.member.greeting(0).history.forced_at;
                self.led_at.insert(forced_at, now);
            }
            self.open_streams(n);
            self.run_tasks(n);
        }
        if now > FAULT_PHASE || self.rng.per_mille(300) {
            self.write(first);
        }
        // The number of rounds varies, so that faults also hit unfinished work.
        for round in 0..self.rng.between(1, 5) {
            for n in order.clone() {
                self.run_stages(n);
                self.run_guard(n, round == 0 && now % 2 == 0);
            }
        }
    }

    fn waiter(&self, n: usize, request: Request) -> Waiter {
        let results = Arc::clone(&self.results);
        Box::new(move |outcome| {
            let result = outcome.answer.is_ok().then_some((n, request));
            results.lock().expect("the lock is not poisoned").extend(result);
        })
    }

    fn write(&mut self, n: usize) {
        let Some(process) =
            self.hosts[n].process.as_ref().filter(|process| process.is_published && n != self.size)
        else {
            return;
        };
        let value = if self.has_damage { value_of(self.now).into() } else { <_>::default() };
        let put =
            Some(PutRequest { key: self.now.to_string().into(), value, ..PutRequest::default() });
        let waiter = self.waiter(n, Request::Write(self.now, self.acknowledged.len()));
        process.member.submit(InternalRaftRequest { put, ..<_>::default() }, waiter);
    }

    /// Does the work of the server's background tasks.
    fn run_tasks(&mut self, n: usize) {
        self.raise_if_due(n);
        let is_held = self.holds_clients(n);

        let (now, waiter) = (self.now, self.waiter(n, Request::Publish));
        let Some(process) = self.process(n) else { return };
        if !(now - process.started).is_multiple_of(4) {
            return;
        }
        for stage in [Stage::Store, Stage::Waiters] {
            if let Err(error) = process.member.run(stage) {
                return self.fail(n, &error);
            }
        }
        let (id, has_leader) = (process.member.id(), process.member.raft().lead != 0);
        if process.member.can_exit(|id| process.streams.contains_key(&id)) {
            self.stop(n, None);
        } else if !process.is_published && has_leader && !is_held {
            process.member.publish(waiter);
        } else if process.member.is_learner()
            && let Some(leader) = self.leader_of(n)
        {
            self.change_members(leader, &Change::Promote(id));
        }
    }

    fn run_stages(&mut self, n: usize) {
        let Some(process) = self.process(n) else { return };
        let (member, mut has_run) = (&mut process.member, false);
        let led = member.raft().leads;
        for stage in Stage::WOKEN.into_iter().chain([Stage::Driver]) {
            // The seed can limit a turn of the driver to a single input.
            for _ in 0..if stage == Stage::Driver { 50 } else { 1 } {
                if !member.has_work(stage) {
                    break;
                }
                if let Err(error) = member.run(stage) {
                    return self.fail(n, &error);
                }
                has_run = true;
            }
        }
        if !has_run {
            return;
        }
        let (messages, images, raft) =
            (member.take_messages(), member.take_images(), member.raft());
        if raft.leads && !led {
            self.note(format_args!("{n} leads term {} from index {}", raft.term, raft.last_index));
            self.votes(n);
            // A single voter elects itself in any case. It must not acknowledge a write.
            if self.hosts[n].volume.voters.len() > 1
                || self.process(n).is_some_and(|process| !process.has_met_witness)
            {
                self.takes_part(n);
            }
        }
        self.observe(n);
        let results = std::mem::take(&mut *self.results.lock().expect("the lock is not poisoned"));
        for (host, request) in results {
            match request {
                Request::Publish => {
                    self.process(host).into_iter().for_each(|process| process.is_published = true)
                }
                Request::Write(number, earlier) => self.write_acknowledged(host, number, earlier),
            }
        }
        messages.into_iter().for_each(|message| self.send(n, message));
        images.into_iter().for_each(|(message, image)| self.send_snapshot(n, message, image));
    }

    fn run_guard(&mut self, n: usize, is_due: bool) {
        let Some(member) = self.member(n).filter(|member| is_due || member.is_guard_urgent())
        else {
            return;
        };
        let (work, cluster) = match member.poll_guard() {
            Ok(work) => (work, member.cluster()),
            Err(error) => return self.fail(n, &error),
        };
        for peer in work.greet.into_iter().filter(|peer| cluster.member(*peer).is_some()) {
            self.request(n, peer);
        }
        if work.exit.is_some() {
            self.stop(n, work.exit);
        }
    }

    /// Returns the leader of the member on host `n`, if both are connected and the leader has a quorum.
    pub(super) fn leader_of(&self, n: usize) -> Option<usize> {
        let process = self.hosts[n].process.as_ref()?;
        let raft = process.member.raft();
        let leader = if raft.leads { n } else { process.streams.get(&raft.lead)?.0 };
        let member = self.member(leader)?;
        let is_current =
            member.raft().leads && member.log_term(member.applied()) == Some(member.raft().term);
        (is_current && self.connected_voters(leader) * 2 > member.cluster().voters().count())
            .then_some(leader)
    }

    fn connected_voters(&self, n: usize) -> usize {
        let Some(Process { member, streams, .. }) = &self.hosts[n].process else { return 0 };
        let follows = |(host, _): &(usize, Ticks)| {
            self.member(*host).is_some_and(|peer| peer.raft().lead == member.id())
        };
        let is_connected = |id| id == member.id() || streams.get(&id).is_some_and(follows);
        member.cluster().voters().filter(|voter| is_connected(voter.id)).count()
    }

    /// Proposes a change on the leader, if it passes the leader's checks.
    pub(super) fn change_members(&mut self, leader: usize, change: &Change) {
        let Some(Process { member, streams, .. }) = &self.hosts[leader].process else { return };
        // `check` assumes that the member to remove is one of the connected ones.
        let is_down =
            matches!(change, Change::Remove(id) if *id != member.id() && !streams.contains_key(id));
        if member.check(change, self.connected_voters(leader) + usize::from(is_down)).is_ok() {
            member.propose_change(change, Box::new(drop));
            self.note(format_args!("{leader} proposes {change:x?}"));
        }
    }
}
