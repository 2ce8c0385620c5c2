//! The power fails in the three kinds of writes that contain several membership changes: the first entries of a cluster,
//! a catch-up, and a forced start. Random faults rarely hit them.

use super::coverage::Coverage;
use super::member::Host;
use super::members::change_id;
use super::plan::Plan;
use super::world::World;
use crate::plan::Millis;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::world::Outcome;
use prost::Message as _;
use raftpb::{ConfChange, ConfChangeType};
use server::config::BootstrapConfig;
use server::simulated::Member;
use server::{Config, Fatal};
use vfs::MemFs;

/// The longest wait for a situation that a run tries to reach.
const WAIT_MAX: Millis = 3_000;
/// The time in which most crashed members restart and campaign.
const RESTART: Millis = 1_800;

pub(crate) struct WithTornWrites(World);

impl Simulated for WithTornWrites {
    type Coverage = Coverage;
    const TEST: &'static str = "torn";
    // Small batches would divide the writes.
    const DRAWS_LIMITS: bool = false;

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let plan = Plan {
            members: rng.pick(&[3, 5]),
            faults: Vec::new(),
            change_pause: 150,
            clients: 1,
            watchers: 0,
            client_timeout: 300,
            pause_max: 300,
            snapshot_count: 1000,
            log_bytes: 20_000,
            segment_bytes: 20_000,
            ..Plan::random(&mut rng)
        };
        Self(World::with_plan(plan, rng, traced))
    }

    fn run(&mut self) {
        let world = &mut self.0;
        let founder = world.rng.pick(&world.running());
        world.tear_next_write(founder);
        world.run_until(|world| world.leader().is_some() && world.incarnation(founder) > 1);
        world.tear_catch_up();
        if world.violation.is_none() {
            world.recover();
        }
        if world.violation.is_none() {
            let result = world.tear_forced_start();
            world.check("a forced start removes all other members or none", result);
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.0.violated(property, text);
    }

    fn end(self) -> Outcome<Coverage> {
        self.0.end()
    }
}

impl World {
    /// Returns false if the situation was not reached in time.
    fn run_until(&mut self, is_reached: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + WAIT_MAX;
        while !is_reached(self) {
            if self.violation.is_some() || self.now >= end || !self.step() {
                return false;
            }
        }
        true
    }

    fn tear_next_write(&mut self, n: u64) {
        let host = self.hosts.get_mut(&n).expect("the member has a host");
        host.fs.fail_power_after(self.rng.below(2));
        host.will_fail = true;
    }

    /// Lets a member miss several changes, crash while it writes them, and restart without a leader.
    fn tear_catch_up(&mut self) {
        let running = self.running();
        if running.is_empty() {
            return;
        }
        let n = self.rng.pick(&running);
        self.isolate(n);
        let missed_after = self.history.last();
        let count = self.rng.pick(&[2, 3, 4]);
        self.run_until(|world| world.changes_after(missed_after) >= count);
        self.network.reconnect();
        let last = self.history.last();
        let is_writing =
            |member: &Member| member.raft().last_index >= last && !member.is_log_stored();
        if self.run_until(|world| world.hosts[&n].process.as_deref().is_some_and(is_writing)) {
            self.tear_next_write(n);
            self.isolate(n);
            self.run_for(RESTART);
        }
    }

    fn isolate(&mut self, n: u64) {
        self.network.cut_off(n, &Vec::from_iter(self.hosts.keys().copied()));
    }

    /// Returns the number of committed changes after an index.
    fn changes_after(&self, index: u64) -> usize {
        let requests = self.clients[self.operator()].requests.values();
        let committed = requests.filter_map(|id| self.history.outcomes.get(id));
        committed.filter(|(position, _)| *position > index).count()
    }

    /// Interrupts a forced start on a copy of a member's disk, and starts again without the flag, and with it.
    fn tear_forced_start(&mut self) -> Result<(), String> {
        let n = self.rng.pick(&self.members());
        let describe = |error: Fatal| format!("{n}: {}", go::error_text(&error));
        let complete = self.hosts[&n].fs.duplicate();
        let all = self.forced_changes(n, &complete, true).map_err(describe)?;

        let interrupted = self.hosts[&n].fs.duplicate();
        interrupted.fail_power_after(self.rng.below(complete.operations()));
        drop(self.forced_changes(n, &interrupted, true));
        let torn = interrupted.crash(self.rng.next());

        let without_flag = self.forced_changes(n, &torn.duplicate(), false).map_err(describe)?;
        let with_flag = self.forced_changes(n, &torn, true).map_err(describe)?;
        if ![0, all].contains(&without_flag) || with_flag != all {
            return Err(format!(
                "{n} commits {without_flag} of {all} changes, and {with_flag} with the flag"
            ));
        }
        Ok(())
    }

    /// Starts the member `n` on another disk, and returns the number of forced changes that it considers committed.
    fn forced_changes(&self, n: u64, fs: &MemFs, force_new_cluster: bool) -> Result<usize, Fatal> {
        let config = Config {
            bootstrap: BootstrapConfig {
                force_new_cluster,
                ..self.hosts[&n].config.clone().bootstrap
            },
            ..self.hosts[&n].config.clone()
        };
        let host = Host { fs: fs.clone(), ..Host::new(config) };
        let entries =
            host.boot(&self.plan, &self.clock, None)?.committed_entries(self.plan.members);

        // A change of the member's own URLs follows in another write, and affects no quorum.
        let forced = entries.iter().filter(|entry| change_id(entry) == Some(0));
        let changes = forced.filter_map(|entry| ConfChange::decode(entry.data()).ok());
        Ok(changes.filter(|change| change.r#type() != ConfChangeType::ConfChangeUpdateNode).count())
    }
}
