//! The world with faults, on other storage: small quotas with their alarms, stores that hang while their logs work, and logs
//! in a separate directory. It also draws rare settings and members of older etcd, and checks
//! the state with which a restarted member begins to serve.

use super::coverage::Coverage;
use super::faults::CrashKind;
use super::plan::{FAULT_PHASE, Plan};
use super::world::World;
use crate::plan::Millis;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::world::Outcome;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{AlarmRequest, AlarmType, InternalRaftRequest};
use server::config::{AuthConfig, RequestConfig, StoreConfig};
use server::{Config, Fatal};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::Receiver;
use vfs::{Fs as _, OpenMode};

/// The time between two looks at the members. It is shorter than their shortest downtime.
const PERIOD: Millis = 20;

pub(crate) struct OnOtherStorage {
    world: World,
    /// The starts, by the numbers of the member and of its process.
    starts: BTreeMap<(u64, u64), Start>,
}

struct Start {
    /// The highest index that was acknowledged before.
    acknowledged: u64,
    /// The result of the member's catch-up.
    serves: Receiver<u64>,
}

impl Simulated for OnOtherStorage {
    type Coverage = Coverage;
    const TEST: &'static str = "storage";

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let usual = Config::default();
        let settings = Config {
            wal_dir: rng.coin().then(|| "/log".into()),
            store: StoreConfig {
                quota_bytes: rng.pick(&[None, Some(500), Some(5000)]),
                sync_records: rng.pick(&[usual.store.sync_records, 1]),
                ..usual.store
            },
            requests: RequestConfig {
                memory_budget: rng.pick(&[usual.requests.memory_budget, 4000]),
                lease_checkpoints: rng.coin(),
                audit_leases: rng.coin(),
                ..usual.requests
            },
            auth: AuthConfig { recheck_watches: rng.coin(), ..usual.auth },
            ..usual
        };
        let older_etcd = Vec::from_iter(1..=rng.pick(&[0, 0, 1, 2]));
        // etcd never gives way by itself. Without hints, two members with slow stores would take turns forever.
        let without_placement = older_etcd.clone();
        let plan = Plan { settings, older_etcd, without_placement, ..Plan::random(&mut rng) };
        Self { world: World::with_plan(plan, rng, traced), starts: BTreeMap::new() }
    }

    fn run(&mut self) {
        while self.world.now < FAULT_PHASE && self.world.violation.is_none() {
            self.follow_starts();
            if self.world.rng.per_mille(200) {
                self.world.disarm_alarms();
            }
            if self.world.rng.per_mille(8) {
                self.hang_a_store();
            }
            self.world.run_for(PERIOD);
        }
        for step in [World::lift_quota, World::recover, World::restore_beside_old_log] {
            if self.world.violation.is_none() {
                step(&mut self.world);
            }
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.world.violated(property, text);
    }

    fn end(self) -> Outcome<Coverage> {
        self.world.end()
    }
}

impl OnOtherStorage {
    fn follow_starts(&mut self) {
        let world = &mut self.world;
        for n in world.running() {
            let Start { acknowledged, serves } =
                self.starts.entry((n, world.incarnation(n))).or_insert_with(|| {
                    let member = world.process(n).expect("the member runs");
                    member.raise_space_alarms();
                    let serves = member.catch_up();
                    world.wake(n);
                    Start { acknowledged: world.history.acknowledged, serves }
                });
            if let Ok(applied) = serves.try_recv()
                && applied < *acknowledged
            {
                let text = format!(
                    "{n} serves at {applied}, but {acknowledged} was acknowledged before its start"
                );
                world.violated("a restarted member that hears a leader catches up first", text);
            }
        }
    }

    fn hang_a_store(&mut self) {
        let world = &mut self.world;
        let (n, until) = (
            world.rng.between(1, world.plan.members + 1),
            world.now + world.rng.between(500, 5000),
        );
        world.trace.note(world.now, format_args!("the store of {n} hangs until {until}"));
        world.hosts.entry(n).and_modify(|host| host.store_hangs_until = until.min(FAULT_PHASE));
    }
}

impl World {
    /// Deactivates all alarms, as an operator does.
    pub(crate) fn disarm_alarms(&mut self) {
        for member_id in self.history.alarms.clone() {
            let Some(n) = self.leader() else { return };
            let (action, alarm) = (AlarmAction::Deactivate.into(), AlarmType::Nospace.into());
            let request = InternalRaftRequest {
                alarm: Some(AlarmRequest { action, member_id, alarm }),
                ..<_>::default()
            };
            self.process(n).expect("the leader runs").submit(request, Box::new(drop));
            self.wake(n);
        }
    }

    /// Restarts the members without a quota, so that the recovery can write.
    fn lift_quota(&mut self) {
        if self.plan.settings.store.quota_bytes.take().is_some() {
            self.hosts.values_mut().for_each(|host| host.config.store.quota_bytes = None);
            self.running().into_iter().for_each(|n| self.crash(n, CrashKind::Kill));
        }
    }

    /// Restores a backup of the first member into a new data directory, and forgets to empty the directory of its log.
    fn restore_beside_old_log(&mut self) {
        let Some(host) =
            self.hosts.get_mut(&1).filter(|host| host.config.wal_dir.is_some() && !host.will_fail)
        else {
            return;
        };
        let Some(member) = host.process.take() else { return };
        let (mut image, mut backup) = (member.with_machine(apply::StateMachine::image), Vec::new());
        bolt::write_image(&mut image, <_>::default(), &mut backup).expect("the store is intact");
        drop((image, member));
        let path = Path::new("/backup");
        host.fs
            .open(path, OpenMode::CreateNew)
            .and_then(|file| file.write_at(&backup, 0))
            .expect("the disk works");
        host.config.data_dir = "/restored".into();
        host.disk(&self.plan).restore(&host.config, path, 0).expect("the backup is intact");
        let started = host.boot(&self.plan, &self.clock, None);
        if !matches!(started, Err(Fatal::Refused { field: "wal-dir", .. })) {
            self.violated("an old log beside restored data is refused", format!("{started:?}"));
        }
    }
}
