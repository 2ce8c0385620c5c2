//! A world with slow links and disks (`surroundings.rs`), and with the default timeouts of a server. It has all checks of
//! the world with faults, and also deadlines, which follow from the times of its links and disks.
//!
//! A run has several *periods*. At the start of each, the surroundings can change, and a minority can fail or return.

use super::coverage::Coverage;
use super::faults::CrashKind;
use super::history::Proposal;
use super::plan::{ELECTION_TICKS, Plan};
use super::surroundings::Surroundings;
use super::world::{Phase, World};
use crate::plan::Millis;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::world::Outcome;
use api::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, PutRequest};
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};

const COMMITS: &str = "a connected majority commits in time";
const LEADER_STAYS: &str = "a leader stays unless other disks or links are much faster";
const LEASE_SURVIVES: &str = "a lease that is renewed in time survives";
const LEASE_EXPIRES: &str = "a lease that is not renewed expires in time";

const PERIODS: usize = 3;
const TICK: Millis = 100;
const ELECTION_TIMEOUT: Millis = TICK * ELECTION_TICKS as Millis;
/// The number of elections within which one must succeed. Votes are often split if a sync takes longer than the timeout.
const ELECTIONS_MAX: Millis = 6;
/// The number of writes in a row that must meet their deadline in each period.
const WRITES: usize = 5;

/// The id of the lease that is renewed, and its TTL in seconds.
const KEPT: (i64, i64) = (7, 10);
/// The TTL of the lease that each period grants and never renews.
const ABANDONED_TTL: i64 = 4;

pub(crate) struct InSurroundings {
    world: World,
    /// The time of the last successful renewal, once the lease exists.
    renewed_at: Option<Millis>,
    renewals: Vec<Receiver<Option<i64>>>,
}

/// The limits of a period.
#[derive(Debug, Clone, Copy)]
struct Deadlines {
    /// The time for a write at any member while the leader stays.
    write: Millis,
    /// The time until a write succeeds if a leader must be elected first.
    election: Millis,
    /// Whether a leader can have reason to transfer its leadership.
    may_move: bool,
}

impl Deadlines {
    /// Work that began in the previous surroundings has their times.
    fn new(surroundings: &[(Millis, Millis, Millis)]) -> Self {
        let (round_trip, sync_min, sync) =
            surroundings.iter().fold((0, Millis::MAX, 0), |all, one| {
                (all.0.max(one.0), all.1.min(one.1), all.2.max(one.2))
            });
        // A follower forwards the write, and its entry waits for the sync that is in progress.
        let write = 2 * round_trip + 2 * sync + 3 * TICK;
        // The random timeout, a round of pre-votes, and a write each for the candidate's vote and the others.
        let election =
            ELECTIONS_MAX * (2 * ELECTION_TIMEOUT + 2 * round_trip + 2 * sync) + 3 * write;
        Self { write, election, may_move: sync - sync_min >= ELECTION_TIMEOUT - 2 * TICK }
    }
}

impl Simulated for InSurroundings {
    type Coverage = Coverage;
    const TEST: &'static str = "surroundings";
    // A queue for a single request misses any deadline.
    const DRAWS_LIMITS: bool = false;

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let plan = Plan {
            members: rng.pick(&[3, 3, 5]),
            tick: TICK,
            pre_vote: true,
            faults: Vec::new(),
            change_pause: 0,
            watchers: 1,
            client_timeout: 7000,
            pause_max: rng.pick(&[1000, 5000, 30_000]),
            // A follower has no results for the entries that it receives in a snapshot.
            catch_up: 500,
            snapshot_count: 60,
            ..Plan::random(&mut rng)
        };
        let mut surroundings = Surroundings::default();
        surroundings.change(plan.members, &mut rng);
        let mut world = World::with_plan(plan, rng, traced);
        (world.phase, world.surroundings) = (Phase::Surroundings, Some(surroundings));
        Self { world, renewed_at: None, renewals: Vec::new() }
    }

    fn run(&mut self) {
        for period in 0..PERIODS {
            if let Err((property, text)) = self.run_period(period) {
                return self.violated(property, text);
            }
        }
        self.world.surroundings = None;
        self.world.hosts.values_mut().for_each(|host| host.stays_down = false);
        self.world.recover();
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.world.violated(property, text);
    }

    fn end(self) -> Outcome<Coverage> {
        self.world.end()
    }
}

type Checked<T = ()> = Result<T, (&'static str, String)>;

impl InSurroundings {
    fn run_period(&mut self, period: usize) -> Checked {
        let deadlines = self.begin_period(period);
        self.write_within(deadlines.election, &put())?;
        // The lease is granted after the first election, and each of the other leases in its own period.
        let abandoned = KEPT.0 + 1 + period as i64;
        for (id, ttl) in
            [KEPT, (abandoned, ABANDONED_TTL)].into_iter().skip(usize::from(period > 0))
        {
            let lease_grant = Some(LeaseGrantRequest { id, ttl });
            self.write_within(
                deadlines.election,
                &InternalRaftRequest { lease_grant, ..<_>::default() },
            )?;
            self.renewed_at.get_or_insert(self.world.now);
        }
        let (granted_at, terms) = (self.world.now, self.world.elected.len());
        let write_max = if deadlines.may_move { deadlines.election } else { deadlines.write };
        let mut writes = 0;
        while writes < WRITES || self.world.history.model.leases.contains_key(&abandoned) {
            let written = self.write_within(write_max, &put());
            if self.world.elected.len() > terms && !deadlines.may_move {
                return Err((LEADER_STAYS, format!("{:?}", self.world.elected)));
            }
            written?;
            writes += 1;
            // A new leader starts the time again, and adds an election timeout. It checks twice a second.
            let since =
                self.world.elected.values().map(|(_, time)| *time).fold(granted_at, Millis::max);
            let due = since + ABANDONED_TTL.cast_unsigned() * 1000 + ELECTION_TIMEOUT + 500;
            if self.world.now > due + 2 * write_max
                && self.world.history.model.leases.contains_key(&abandoned)
            {
                return Err((LEASE_EXPIRES, format!("lease {abandoned} was due at {due}")));
            }
            for _ in 0..self.world.rng.below(12) {
                self.run_tick()?;
            }
        }
        Ok(())
    }

    fn begin_period(&mut self, period: usize) -> Deadlines {
        let world = &mut self.world;
        let surroundings =
            world.surroundings.as_mut().expect("they are removed after the last period");
        let times = |of: &Surroundings| (of.round_trip_max(), of.sync_min(), of.sync_max());
        let (before, had_distant_member) = (times(surroundings), surroundings.has_distant_member());
        if period > 0 && world.rng.coin() {
            surroundings.change(world.plan.members, &mut world.rng);
        }
        let mut deadlines = Deadlines::new(&[before, times(surroundings)]);
        deadlines.may_move |= had_distant_member || surroundings.has_distant_member();
        world.trace.note(world.now, format_args!("{:?}, {deadlines:?}", surroundings.machines));
        if period > 0 && world.rng.per_mille(750) {
            self.replace_failed_members();
        }
        deadlines
    }

    /// Restarts the members that are down, and stops a minority, usually with the leader.
    fn replace_failed_members(&mut self) {
        let world = &mut self.world;
        let running = world.running();
        for n in 1..=world.plan.members {
            world.hosts.entry(n).and_modify(|host| host.stays_down = false);
            world.start(n);
        }
        for _ in 0..world.plan.members / 2 {
            let leader = world.leader().filter(|_| world.rng.per_mille(750));
            let n = leader.unwrap_or_else(|| world.rng.pick(&running));
            let kind = world.rng.pick(&[CrashKind::Kill, CrashKind::PowerCut]);
            world.hosts.entry(n).and_modify(|host| host.stays_down = true);
            world.crash(n, kind);
        }
    }

    /// Sends a write to any member, and again after each failure, until it succeeds.
    fn write_within(&mut self, time: Millis, request: &InternalRaftRequest) -> Checked {
        let began = self.world.now;
        let mut response = self.submit(request);
        loop {
            self.run_tick()?;
            match response.try_recv() {
                Ok(true) => return Ok(()),
                _ if self.world.now > began + time => {
                    return Err((COMMITS, format!("no write from {began} to {}", self.world.now)));
                }
                Err(TryRecvError::Empty) => {}
                Ok(false) | Err(TryRecvError::Disconnected) => response = self.submit(request),
            }
        }
    }

    fn submit(&mut self, request: &InternalRaftRequest) -> Receiver<bool> {
        let world = &mut self.world;
        let running = world.running();
        let n = world.rng.pick(&running);
        world.submit_write(n, request)
    }

    /// Runs the world for a tick. Renews the lease after a third of its time, as etcd's client does, until that succeeds.
    fn run_tick(&mut self) -> Checked {
        let (world, (id, ttl)) = (&mut self.world, KEPT);
        world.run_for(TICK);
        if let Some(violation) = &world.violation {
            return Err((violation.property, violation.text.clone()));
        }
        let Some(renewed_at) = &mut self.renewed_at else { return Ok(()) };
        if !world.history.model.leases.contains_key(&id) {
            return Err((LEASE_SURVIVES, format!("the last renewal was at {renewed_at}")));
        }
        self.renewals.retain(|renewal| match renewal.try_recv() {
            Ok(result) => {
                *renewed_at = result.map_or(*renewed_at, |_| world.now);
                false
            }
            Err(error) => error == TryRecvError::Empty,
        });
        let is_due = world.now >= *renewed_at + ttl.cast_unsigned() * 1000 / 3;
        if let Some(leader) = world.leader().filter(|_| is_due && self.renewals.is_empty()) {
            self.renewals.extend(world.process(leader).map(|member| member.renew(id)));
            world.wake(leader);
        }
        Ok(())
    }
}

impl World {
    /// The result is true if the write was applied.
    pub(crate) fn submit_write(&mut self, n: u64, request: &InternalRaftRequest) -> Receiver<bool> {
        let (sender, response) = sync_channel(1);
        let waiter: server::Waiter = Box::new(move |outcome| {
            let is_applied =
                matches!(outcome.answer, Ok(_) | Err(server::Error::Api(api::Error::LeaseExist)));
            // The run may be over.
            let _ = sender.send(is_applied);
        });
        let id = self.process(n).expect("the member runs").submit(request.clone(), waiter);
        self.trace.note(self.now, format_args!("a write with a deadline is sent to {n}"));
        self.history.submitted(id, Proposal::Request(Box::new(request.clone())));
        self.wake(n);
        response
    }
}

fn put() -> InternalRaftRequest {
    let put = Some(PutRequest { key: "deadline".into(), ..<_>::default() });
    InternalRaftRequest { put, ..<_>::default() }
}
