//! Members with late ticks find a leader at about the time at which their waiting writes expire.
//!
//! The driver withdraws a write by ticks, but its client's timeout follows the clock. A client repeats a write after
//! `DeadlineExceeded`, so such a write must never enter the log (`history.rs`).

use super::coverage::Coverage;
use super::plan::Plan;
use super::world::World;
use crate::plan::Millis;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::world::Outcome;

/// The time in which the members elect their first leader.
const START: Millis = 2_000;
/// The time after the outage in which the clients receive their results.
const RESULTS: Millis = 4_000;

pub(crate) struct WithLateTicks(World);

impl Simulated for WithLateTicks {
    type Coverage = Coverage;
    const TEST: &'static str = "servers";
    // A queue for a single request lets no write wait.
    const DRAWS_LIMITS: bool = false;

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let plan = Plan {
            members: 3,
            tick_delay_max: rng.pick(&[2, 20, 60]),
            faults: Vec::new(),
            change_pause: 0,
            clients: 12,
            pause_max: 3_000,
            client_timeout: 20_000,
            ..Plan::random(&mut rng)
        };
        Self(World::with_plan(plan, rng, traced))
    }

    fn run(&mut self) {
        let world = &mut self.0;
        world.run_for(START);
        let members = world.running();
        members.iter().for_each(|n| world.network.cut_off(*n, &members));
        let outage = world.rng.between(6_000, 9_000);
        world.run_for(outage);
        world.network.reconnect();
        world.run_for(RESULTS);
        if world.violation.is_none() {
            world.recover();
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.0.violated(property, text);
    }

    fn end(self) -> Outcome<Coverage> {
        self.0.end()
    }
}
