//! A phase after the recovery in which no request may fail: many clients use all members at once, without faults.
//!
//! During faults, a timeout is a valid outcome. So only this phase notices a member that drops requests.

use super::clients::Client;
use super::coverage::Coverage;
use super::plan::Plan;
use super::world::{Event, Phase, World};
use crate::plan::Millis;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::world::Outcome;

const CLIENTS: usize = 24;
/// The time until the last faults have no effect. A pause postpones a member's next tick by up to 5 s, even if the
/// recovery ends the pause earlier. An election can follow.
const SETTLING: Millis = 7_000;
/// The time in which clients send requests.
const LOAD: Millis = 200;

/// A world whose run ends with this phase.
pub(crate) struct EndsCalm(World);

impl Simulated for EndsCalm {
    type Coverage = Coverage;
    const TEST: &'static str = "servers";
    // A queue for a single request rejects others even without faults.
    const DRAWS_LIMITS: bool = false;

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        // A follower has no results for the entries that it receives in a snapshot, so the log must cover this load.
        let plan = Plan { catch_up: 500, ..Plan::random(&mut rng) };
        Self(World::with_plan(plan, rng, traced))
    }

    fn run(&mut self) {
        let world = &mut self.0;
        world.run();
        world.run_for(SETTLING);
        (world.phase, world.plan.pause_max) = (Phase::Calm, 10);
        for _ in 0..CLIENTS {
            world.schedule(0, Event::ClientActs(world.clients.len()));
            world.clients.push(Client::default());
        }
        world.run_for(LOAD);
        world.phase = Phase::LastResponses;
        world.run_for(world.plan.client_timeout);
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.0.violated(property, text);
    }

    fn end(self) -> Outcome<Coverage> {
        self.0.end()
    }
}
