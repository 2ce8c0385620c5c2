//! A world in which each client of a healthy member has a deadline (`promise.rs`). Faults come in pairs (`scenario.rs`), and
//! snapshots fill the uplink of their sender. Clusters can be idle, and can have members that send no hints.

mod calls;
mod promise;
mod scenario;

use self::calls::{CALLS, Call, Request};
use self::promise::Promise;
use self::scenario::{Change, Fault, Order, Role};
use super::coverage::Coverage;
use super::plan::{ELECTION_TICKS, Plan};
use super::uplinks::Uplinks;
use super::world::{Phase, World};
use crate::plan::Millis;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::world::Outcome;
use std::collections::{BTreeMap, BTreeSet};

const TICK: Millis = 100;
const ELECTION_TIMEOUT: Millis = TICK * ELECTION_TICKS as Millis;
/// The writes of a busy period are several times the limit of a backlog. A member that misses them needs a snapshot.
const WRITES: usize = 40;

/// `PLACEMENT` is the value of `--leader-placement`.
pub(crate) struct WithOutages<const PLACEMENT: bool> {
    world: World,
    changes: Vec<Change>,
    faults: BTreeMap<u64, Fault>,
    /// The members that have had a fault since they last served.
    returning: BTreeSet<u64>,
    /// The members whose stores have hung in this run.
    hung_stores: BTreeSet<u64>,
}

impl<const PLACEMENT: bool> Simulated for WithOutages<PLACEMENT> {
    type Coverage = Coverage;
    const TEST: &'static str = "outages";
    const DRAWS_LIMITS: bool = false;

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let members = rng.pick(&[3, 3, 5]);
        let plan = Plan {
            members,
            older_etcd: (2..=rng.pick(&[0, 0, 2, members])).collect(),
            // The longest transfer outlasts the probes and the wait that precede a handover to a better member.
            transfer: rng.pick(&[0, 2000, 2000, 8000, 25_000]),
            tick: TICK,
            pre_vote: true,
            faults: Vec::new(),
            change_pause: 0,
            clients: 1,
            watchers: 0,
            pause_max: rng.pick(&[3000, 100_000]),
            snapshot_count: 20,
            catch_up: 20,
            log_bytes: 50_000,
            segment_bytes: 50_000,
            ..Plan::random(&mut rng)
        };
        let changes = scenario::changes(seed, &mut rng);
        let uplinks = Uplinks::random(members, &mut rng);
        let mut world = World::with_plan(plan, rng, traced);
        world.phase = Phase::Surroundings;
        world.uplinks = Some(uplinks);
        let Plan { older_etcd, transfer, .. } = &world.plan;
        let plan =
            format_args!("older_etcd: {older_etcd:?}, transfer: {transfer}, members: {members}");
        world.trace.note(0, format_args!("{plan}, {changes:?}"));
        Self {
            world,
            changes,
            faults: BTreeMap::new(),
            returning: BTreeSet::new(),
            hung_stores: BTreeSet::new(),
        }
    }

    fn run(&mut self) {
        #[cfg(debug_assertions)]
        let _limit =
            server::simulated::limit_backlog((WRITES * calls::LARGE_VALUE_BYTES / 4) as u64);
        self.end_faults();
        self.call(&[Request::Grant, Request::Put]);
        for change in std::mem::take(&mut self.changes) {
            self.change_faults(change);
            let writes = self.world.rng.pick(&[0, WRITES, WRITES]);
            self.run_period(writes);
        }
        self.end_faults();
        let writes = self.world.rng.pick(&[0, 0, WRITES]);
        self.run_period(writes);
        self.call(&[Request::Revoke]);
        if self.world.violation.is_none() {
            self.world.recover();
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.world.violated(property, text);
    }

    fn end(self) -> Outcome<Coverage> {
        self.world.end()
    }
}

impl<const PLACEMENT: bool> WithOutages<PLACEMENT> {
    fn end_faults(&mut self) {
        let world = &mut self.world;
        if world.violation.is_some() {
            return;
        }
        self.faults.clear();
        scenario::repair(world);
        for n in 1..=world.plan.members {
            let restarts = world.process(n).is_none();
            world.start(n);
            let Some(member) = world.process(n) else { continue };
            if restarts {
                drop(member.catch_up());
            }
            if !PLACEMENT {
                member.keep_leadership();
            }
        }
    }

    fn change_faults(&mut self, change: Change) {
        let idle = self.world.rng.pick(&[0, 0, 2000, 5000]);
        self.world.run_for(idle);
        if change.order != Order::Adds {
            self.end_faults();
        }
        let world = &mut self.world;
        if change.order == Order::Follows {
            let pause = world.rng.below(world.plan.transfer + ELECTION_TIMEOUT);
            world.run_for(pause);
        }
        // Among five members, a further follower can have the same fault.
        let has_second = world.plan.members == 5 && world.rng.coin();
        for role in [change.role].into_iter().chain(has_second.then_some(Role::Follower)) {
            let leader = world.leader().filter(|n| !self.faults.contains_key(n));
            let mut members = world.running();
            members.retain(|n| {
                let has_role = leader.is_none_or(|leader| (*n == leader) == (role == Role::Leader));
                has_role && !self.faults.contains_key(n)
            });
            // Unlike etcd, a simulated member without hints gives way by itself. Two hanging stores would take turns forever.
            let is_unrealistic = change.fault == Fault::StoreHangs
                && !world.plan.older_etcd.is_empty()
                && self.faults.values().any(|fault| *fault == Fault::StoreHangs);
            if !members.is_empty() && !is_unrealistic && world.violation.is_none() {
                let n = world.rng.pick(&members);
                change.fault.start(n, world);
                self.faults.insert(n, change.fault);
                self.hung_stores.extend((change.fault == Fault::StoreHangs).then_some(n));
                self.returning.extend((change.fault != Fault::Distant).then_some(n));
            }
        }
    }

    /// Runs one call in a cluster without faults.
    fn call(&mut self, requests: &'static [Request]) {
        let world = &mut self.world;
        let mut promise = Promise::new(&self.faults, BTreeSet::new(), world);
        let mut calls = vec![Call::new(1, requests, world.now)];
        while !calls.is_empty() && world.violation.is_none() {
            run_tick(&mut calls, &mut promise, world);
        }
    }

    /// Runs each call at each healthy member, first soon after the change, and then at random until all deadlines have passed.
    fn run_period(&mut self, mut writes: usize) {
        let world = &mut self.world;
        let mut promise = Promise::new(&self.faults, self.returning.clone(), world);
        let healthy = promise.healthy.clone();
        if healthy.is_empty() {
            return world.run_for(5 * ELECTION_TIMEOUT);
        }
        let new_call = |n, requests: &'static [Request], world: &mut World| {
            let delay = world.rng.pick(&[0, 0, 500, 1500]);
            let mut call = Call::new(n, requests, world.now + delay);
            if requests.contains(&Request::Lock) {
                call.holder = world.rng.pick(&healthy);
            }
            call
        };
        let mut calls = Vec::new();
        for n in &healthy {
            calls.extend(CALLS.map(|requests| new_call(*n, requests, world)));
        }
        // The load continues while a returning member catches up.
        let writers =
            Vec::from_iter(healthy.iter().copied().filter(|n| !self.returning.contains(n)));
        let writer = world.rng.pick(if writers.is_empty() { &healthy } else { &writers });
        // An exception: renewals wait for the store of the leader. It stays if a handover for a slow store has not helped, or
        // if each successor has had a backlog recently.
        let may_lack_successor = self.hung_stores.len() > 1 || writers.is_empty();
        while world.violation.is_none() {
            let leader_fault = world.leader().and_then(|leader| self.faults.get(&leader));
            if may_lack_successor && leader_fault == Some(&Fault::StoreHangs) {
                calls.retain(|call| call.requests != [Request::Renew]);
            }
            if writes > 0 && calls.iter().all(|call| call.requests != [Request::LargePut]) {
                writes -= 1;
                calls.push(Call::new(writer, &[Request::LargePut], world.now));
            }
            let is_early = healthy.iter().any(|n| world.now <= promise.deadline(*n));
            if !is_early && calls.is_empty() {
                break;
            }
            if (is_early || writes > 0) && world.rng.per_mille(200) {
                let n = world.rng.pick(&healthy);
                let requests = world.rng.pick(&CALLS);
                if calls.iter().all(|call| call.member != n || call.requests != requests) {
                    calls.push(new_call(n, requests, world));
                }
            }
            run_tick(&mut calls, &mut promise, world);
        }
        self.returning.retain(|n| !healthy.contains(n));
    }
}

fn run_tick(calls: &mut Vec<Call>, promise: &mut Promise, world: &mut World) {
    calls.iter_mut().for_each(|call| call.send_next(world));
    world.run_for(TICK);
    calls.retain_mut(|call| !call.receive(world.now));
    for (n, host) in &mut world.hosts {
        if std::mem::take(&mut host.installed) {
            calls.iter_mut().for_each(|call| call.snapshot_installed(*n));
        }
    }
    promise.check(calls, world);
}
