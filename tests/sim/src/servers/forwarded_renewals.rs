//! Followers forward renewals with their terms, while the faults of the world replace leaders (decision 0015).
//!
//! The leader's check must not depend on the follower's choice of a receiver, nor on the time that a request takes. So some
//! requests go to a former leader, and each response counts, even if a real follower would have stopped waiting for it.

use super::coverage::{Coverage, Point};
use super::plan::{FAULT_PHASE, Fault, Plan};
use super::world::World;
use crate::plan::Millis;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::world::Outcome;
use server::simulated::RenewalRequest;
use std::sync::mpsc::{Receiver, TryRecvError};

/// The longest time between two renewals.
const PAUSE_MAX: Millis = 60;

pub(crate) struct WithForwardedRenewals {
    world: World,
    renewals: Vec<Renewal>,
}

struct Renewal {
    lease: i64,
    /// The number of the member that receives the request.
    leader: u64,
    requested_at: Millis,
    /// The highest index that was acknowledged to any client before this renewal.
    acknowledged: u64,
    progress: Progress,
}

enum Progress {
    InTransit { request: RenewalRequest, arrival: Millis },
    AtLeader(Receiver<Option<i64>>),
}

impl Simulated for WithForwardedRenewals {
    type Coverage = Coverage;
    const TEST: &'static str = "leases";

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        // A single member forwards nothing.
        let mut plans = std::iter::repeat_with(|| Plan::random(&mut rng));
        let mut plan = plans.find(|plan| plan.members > 1).expect("the plans have no end");
        // After a false report, the other members elect a leader before the isolated one steps down.
        for _ in 0..3 {
            let time = rng.between(FAULT_PHASE / 4, FAULT_PHASE);
            plan.faults.extend([(time, Fault::IsolateLeader), (time + 10, Fault::FalseReport)]);
        }
        Self { world: World::with_plan(plan, rng, traced), renewals: Vec::new() }
    }

    fn run(&mut self) {
        let Self { world, renewals } = self;
        let mut next_at = 0;
        while world.now < FAULT_PHASE && world.violation.is_none() && world.step() {
            if world.now >= next_at {
                next_at = world.now + world.rng.between(1, PAUSE_MAX);
                renewals.extend(Renewal::forward(world));
            }
            renewals.retain_mut(|renewal| renewal.advance(world));
        }
        if world.violation.is_none() {
            world.recover();
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.world.violated(property, text);
    }

    fn end(self) -> Outcome<Coverage> {
        self.world.end()
    }
}

impl Renewal {
    /// Starts a renewal at a random member. Returns `None` if that member sends no request, or the network loses it.
    fn forward(world: &mut World) -> Option<Self> {
        let lease = world.random_renewal(false)?;
        let n = world.rng.pick(&Vec::from_iter(world.hosts.keys().copied()));
        let known_id = world.process(n)?.raft().lead;
        let leader = if world.rng.coin() {
            *world.numbers.get(&known_id)?
        } else {
            let (former_leader, _) = world.elected.values().nth_back(1)?;
            *former_leader
        };
        if leader == n || world.hosts[&n].paused_until > world.now {
            return None;
        }
        let leader_id = world.id_of(leader);
        let request = world.process(n)?.forward_renewal(leader_id, lease);
        let delays = world.network.delays((n, leader), &world.plan.network_faults, &mut world.rng);
        let arrival = world.now + delays.first()?;
        world.trace.note(world.now, format_args!("{n} forwards to {leader}: {request:?}"));
        Some(Self {
            lease,
            leader,
            requested_at: world.now,
            acknowledged: world.history.acknowledged,
            progress: Progress::InTransit { request, arrival },
        })
    }

    /// Delivers the request or checks its response, if that is due. Returns false if the renewal has ended.
    fn advance(&mut self, world: &mut World) -> bool {
        match &self.progress {
            Progress::InTransit { request, arrival } => {
                if world.now < world.hosts[&self.leader].paused_until.max(*arrival) {
                    return true;
                }
                let Some(leader) = world.process(self.leader) else { return false };
                self.progress = Progress::AtLeader(leader.renew_forwarded(request.clone()));
                world.wake(self.leader);
                true
            }
            Progress::AtLeader(response) => match response.try_recv() {
                Ok(Some(ttl)) => {
                    self.check(world, ttl);
                    false
                }
                Ok(None) | Err(TryRecvError::Disconnected) => false,
                Err(TryRecvError::Empty) => true,
            },
        }
    }

    fn check(&self, world: &mut World, ttl: i64) {
        let Self { lease, leader, requested_at, acknowledged, .. } = *self;
        world.trace.note(world.now, format_args!("{leader} renews {lease:x} for a follower"));
        world.coverage.hit(Point::LeasesRenewed);
        let term = world.process(leader).map_or(0, |member| member.raft().term);
        let result = world.check_leadership(leader, term, requested_at);
        world.check("a replaced leader confirms no renewal", result);
        let result = world.leases.renewed(lease, ttl, (requested_at, acknowledged));
        world.check("only existing leases are renewed", result);
    }
}
