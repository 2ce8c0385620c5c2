//! A world in which etcd would always serve again: minorities fail and return, snapshots take many seconds, and a store hangs.
//! Clusters can be idle, and can have members that send no hints. No automatic rule may prevent the writes of a healthy member.

use super::coverage::Coverage;
use super::faults::CrashKind;
use super::plan::Plan;
use super::world::{Phase, World};
use crate::network::NetworkFaults;
use crate::plan::Millis;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::world::Outcome;
use api::etcdserverpb::{InternalRaftRequest, PutRequest};

const PERIODS: usize = 3;
/// The time for elections and for writes that fail with their timeout.
const RECOVERY: Millis = 25_000;
/// The writes of a busy period are several times the limit of a backlog.
const WRITES: usize = 40;
const VALUE_BYTES: usize = 2000;

pub(crate) struct WithOutages(World);

impl Simulated for WithOutages {
    type Coverage = Coverage;
    const TEST: &'static str = "outages";
    const DRAWS_LIMITS: bool = false;

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let members = rng.pick(&[3, 5]);
        let plan = Plan {
            members,
            older_etcd: (2..=rng.pick(&[0, 0, 2, members])).collect(),
            transfer: rng.pick(&[0, 2000, 8000, 15_000]),
            tick: 100,
            pre_vote: true,
            faults: Vec::new(),
            network_faults: NetworkFaults { lost: 0, duplicated: 0, delayed: 0 },
            change_pause: 0,
            clients: 1,
            watchers: 0,
            pause_max: rng.pick(&[3000, 100_000]),
            snapshot_count: 20,
            catch_up: 10,
            log_bytes: 50_000,
            segment_bytes: 50_000,
            ..Plan::random(&mut rng)
        };
        let mut world = World::with_plan(plan, rng, traced);
        world.phase = Phase::Surroundings;
        Self(world)
    }

    fn run(&mut self) {
        #[cfg(debug_assertions)]
        let _limit = server::simulated::limit_backlog((WRITES * VALUE_BYTES / 4) as u64);
        self.write();
        for _ in 0..PERIODS {
            let idle = self.0.rng.pick(&[0, 2000, 5000]);
            self.0.run_for(idle);
            self.change_faults();
            (0..self.0.rng.pick(&[1, WRITES, WRITES])).for_each(|_| self.write());
        }
        self.end_faults();
        self.0.run_for(self.0.plan.transfer);
        if self.0.violation.is_none() {
            self.0.recover();
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.0.violated(property, text);
    }

    fn end(self) -> Outcome<Coverage> {
        self.0.end()
    }
}

impl WithOutages {
    fn end_faults(&mut self) {
        for n in 1..=self.0.plan.members {
            self.0
                .hosts
                .entry(n)
                .and_modify(|host| (host.stays_down, host.store_hangs_until) = (false, 0));
            self.0.start(n);
        }
    }

    fn change_faults(&mut self) {
        self.end_faults();
        let world = &mut self.0;
        let draw_member = |world: &mut World| {
            let running = world.running();
            world.leader().filter(|_| world.rng.coin()).unwrap_or_else(|| world.rng.pick(&running))
        };
        for _ in 0..world.rng.below(world.plan.members / 2 + 1) {
            let n = draw_member(world);
            world.hosts.entry(n).and_modify(|host| host.stays_down = true);
            world.crash(n, CrashKind::Kill);
        }
        let n = draw_member(world);
        if world.rng.coin() {
            world.trace.note(world.now, format_args!("the store of {n} hangs"));
            world.hosts.entry(n).and_modify(|host| host.store_hangs_until = Millis::MAX);
        }
    }

    /// Repeats a write at one healthy member until it succeeds.
    fn write(&mut self) {
        let world = &mut self.0;
        let healthy = Vec::from_iter(
            world.running().into_iter().filter(|n| world.hosts[n].store_hangs_until == 0),
        );
        let (n, began) = (world.rng.pick(&healthy), world.now);
        let put = Some(PutRequest {
            key: "large".into(),
            value: vec![b'v'; VALUE_BYTES].into(),
            ..<_>::default()
        });
        let request = InternalRaftRequest { put, ..<_>::default() };
        let mut response = world.submit_write(n, &request);
        while world.violation.is_none() {
            world.run_for(world.plan.tick);
            match response.try_recv() {
                Ok(true) => return,
                // One change of the leader may interrupt a transfer.
                _ if world.now > began + RECOVERY + 2 * world.plan.transfer => {
                    world.violated(
                        "a healthy member of a majority serves again",
                        format!("no write at {n} since {began}"),
                    );
                }
                Ok(false) => response = world.submit_write(n, &request),
                Err(_) => {}
            }
        }
    }
}
