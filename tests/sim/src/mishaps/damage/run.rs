//! One run: the damage, the ordinary faults around it, and the properties of repairs.

use super::clients::Clients;
use super::coverage::{Coverage, Point};
use super::harm::{self, Files, HARMS, LOG, SNAPSHOTS, STORE};
use crate::mishaps::coverage::Point as WorldPoint;
use crate::mishaps::faults::Mishap;
use crate::mishaps::host::{DamageFacts, Ticks, Volume};
use crate::mishaps::world::{FAULT_PHASE, World, value_of};
use crate::seeds::Simulated;
use crate::world::Outcome;
use lineage::{Position, Progress, Relation};
use server::DamagedPart;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use vfs::Fs as _;

const KEEPS_PROMISES: &str = "a member that keeps its id has its votes and entries";
const NO_FALSE_REPAIR: &str = "a member without damage repairs nothing";
const HEALS: &str = "damage heals without a command";
const PASSES: &str = "faults that pass change no id, and set no data aside";
const DELETES_NOTHING: &str = "a member that waits keeps its log";

/// The first tick. Repairs need less time than the mishaps for which the world is made.
const START: Ticks = FAULT_PHASE - 120;

/// The reads that fail in each tick. A start repeats them, so that they stand for a wait.
const FAILING_READS: u64 = 5;

/// The time within which the cluster must heal. It includes a simulated day, for members that reach their limit.
const HEALING_MAX: Ticks = 600;

pub(super) struct Run<const IS_MIXED: bool> {
    world: World,
    /// One of the points that count runs.
    kind: Point,
    disks: Vec<DiskFaults>,
    mishaps: BTreeMap<Ticks, Mishap>,
    clients: Clients,
    coverage: Coverage,
    /// Whether a member has started without writes whose loss looked like a power failure.
    has_hidden_loss: bool,
    /// Whether members often move to machines that have a copy from before the first damage. A repair can have given
    /// them another store since then.
    returns_to_old_machines: bool,
    /// These copies, by host.
    old_machines: Vec<Volume>,
}

/// The passing faults of a host's disk.
#[derive(Default, Clone)]
struct DiskFaults {
    full_until: Ticks,
    unreadable_until: Ticks,
    /// The number of operations on the disk after which the host crashes.
    power_fails_after: Option<u64>,
}

impl<const IS_MIXED: bool> Simulated for Run<IS_MIXED> {
    type Coverage = Coverage;
    const TEST: &'static str = if IS_MIXED { "mixed" } else { "damage" };

    fn new(seed: u64, traced: bool) -> Self {
        let mut world = World::with_damage(seed, traced);
        world.now = START;
        let kind = match seed % 10 {
            0 => Point::RunsWithoutDamage,
            1 => Point::MajorityRuns,
            2 | 3 => Point::RecordRuns,
            _ => Point::MinorityRuns,
        };
        let disks = vec![DiskFaults::default(); world.size];
        let mut mishaps = if IS_MIXED && kind != Point::RunsWithoutDamage {
            world.draw_mishaps()
        } else {
            BTreeMap::new()
        };
        mishaps =
            mishaps.into_iter().map(|(time, mishap)| (START + 30 + time / 3, mishap)).collect();
        if mishaps.is_empty() {
            // No address leads to the other cluster.
            world.hosts[world.size].start_at = Ticks::MAX;
        }
        let clients = Clients::new(&mut world, mishaps.is_empty() && seed % 3 == 1);
        Self {
            world,
            kind,
            disks,
            mishaps,
            clients,
            coverage: Coverage::default(),
            has_hidden_loss: false,
            returns_to_old_machines: IS_MIXED && seed % 10 == 8,
            old_machines: Vec::new(),
        }
    }

    fn run(&mut self) {
        self.coverage.hit(self.kind);
        let count = self.world.rng.between(1, 4);
        let times: Vec<Ticks> =
            (0..count).map(|_| self.world.rng.between(START + 40, FAULT_PHASE)).collect();
        let mut is_founded = false;
        while self.world.now < FAULT_PHASE && self.world.is_sound() {
            is_founded |= (0..self.world.size).all(|n| {
                !self.facts(n).stored.1.is_empty()
                    && self
                        .world
                        .member(n)
                        .is_some_and(|member| member.cluster().voters().count() == self.world.size)
            });
            if is_founded {
                if self.returns_to_old_machines && times.iter().min() == Some(&self.world.now) {
                    let (hosts, seed) =
                        (&self.world.hosts[..self.world.size], self.world.rng.next());
                    self.old_machines =
                        Vec::from_iter(hosts.iter().map(|host| host.volume.copy(seed)));
                }
                self.inject_faults();
                self.inject_damage(&times);
            }
            self.tick();
        }
        self.world.end_faults();
        let (mut index, deadline) = (
            None,
            FAULT_PHASE + if self.mishaps.is_empty() { HEALING_MAX } else { HEALING_MAX / 2 },
        );
        while self.world.is_sound() && !self.world.has_lost_write {
            if index.is_none() && self.is_healed() {
                index = self.world.member(0).map(|member| member.applied());
            }
            if index.is_some_and(|index| self.clients.has_saved(index)) {
                return self.check_healed_cluster();
            }
            if self.world.now == deadline {
                return self.check_stalled_cluster();
            }
            self.replace_refused_members();
            self.tick();
        }
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.world.violated(property, text);
    }

    fn end(mut self) -> Outcome<Coverage> {
        for status in (0..self.world.size).filter_map(|n| self.world.repair_status(n)) {
            for (part, count) in status.repaired {
                let point = match part {
                    DamagedPart::Records => Point::RepairedRecords,
                    DamagedPart::Log => Point::RepairedLogs,
                    DamagedPart::Promises => Point::NewIds,
                    _ => Point::RepairedStores,
                };
                self.coverage.add(point, count);
            }
        }
        let risk =
            if self.has_hidden_loss { Point::LostByLastWrite } else { Point::LostByRollback };
        self.coverage.add(risk, self.world.has_lost_write.into());
        let Outcome { steps, coverage, digest, violation, trace } = self.world.end();
        self.coverage.add(Point::Writes, coverage.count(WorldPoint::Writes));
        Outcome { steps, coverage: self.coverage, digest, violation, trace }
    }
}

impl<const IS_MIXED: bool> Run<IS_MIXED> {
    fn facts(&mut self, n: usize) -> &mut DamageFacts {
        &mut self.world.hosts[n].volume.damage
    }

    fn tick(&mut self) {
        for n in 0..self.world.size {
            let (fs, now) = (&self.world.hosts[n].volume.fs, self.world.now);
            fs.set_full(self.disks[n].full_until > now);
            fs.fail_next_reads(if self.disks[n].unreadable_until > now {
                FAILING_READS
            } else {
                0
            });
            if self.world.hosts[n].volume.fs.operations()
                > self.disks[n].power_fails_after.unwrap_or(u64::MAX)
            {
                self.disks[n].power_fails_after = None;
                self.world.crash(n, 1);
            }
            self.clients.disconnect(&self.world);
            self.world.start_or_search(n);
            self.observe(n);
        }
        for n in self.world.size..self.world.hosts.len() {
            self.world.start_or_search(n);
        }
        self.world.tick();
        self.clients.step(&mut self.world, &mut self.coverage);
        for n in 0..self.world.size {
            self.observe(n);
            self.world.run_repair_tasks(n);
        }
    }

    fn inject_faults(&mut self) {
        let world = &mut self.world;
        if !self.mishaps.is_empty() {
            world.inject_faults(self.mishaps.get(&world.now).copied());
        }
        let (n, ticks) = (world.random_below(world.size), world.rng.between(1, 30));
        match world.rng.below(200) {
            0..=2 => {
                world.note(format_args!("{n} crashes for {ticks} ticks"));
                world.crash(n, ticks);
            }
            3 | 4 => {
                world.note(format_args!("{n} is isolated for {ticks} ticks"));
                world.hosts[n].isolated_until = world.now + ticks;
            }
            5 => {
                world.note(format_args!("the disk of {n} is full for {ticks} ticks"));
                self.coverage.hit(Point::FullDisks);
                self.disks[n].full_until = world.now + ticks;
            }
            6..=15 if world.hosts[n].unmounted.is_none() => {
                world.hosts[n].copies = vec![world.hosts[n].volume.copy(world.rng.next())]
            }
            16..=25 => world.compact(n),
            26..=80 => world.overwrite(n),
            81 | 82 => {
                world.note(format_args!("the reads of {n} fail for {ticks} ticks"));
                self.coverage.hit(Point::PassingReadErrors);
                (self.disks[n].unreadable_until, world.hosts[n].volume.damage.had_read_errors) =
                    (world.now + ticks, true);
            }
            83 | 84 if self.kind != Point::RunsWithoutDamage => {
                let old = world.hosts[n].copies.first().cloned();
                self.copy_into_used_directory(n, old);
            }
            85..=100 => self.copy_into_used_directory(n, self.old_machines.get(n).cloned()),
            _ => {}
        }
    }

    /// Moves a stopped member to a machine that still has an earlier copy of its store.
    fn copy_into_used_directory(&mut self, n: usize, old: Option<Volume>) {
        let Some(old) = old.filter(|old| !old.damage.is_damaged) else { return };
        self.world.crash(n, 1);
        let count = harm::add_leftovers(&self.world.hosts[n].volume.fs, &old.fs, STORE.0);
        self.world.note(format_args!("{n} has {count} leftover files"));
        self.coverage.add(Point::LeftoverFiles, count);
    }

    fn inject_damage(&mut self, times: &[Ticks]) {
        let (size, now) = (self.world.size, self.world.now);
        match self.kind {
            Point::MinorityRuns => (0..size / 2).for_each(|n| {
                let is_repairing =
                    self.world.repair_status(n).is_some_and(|status| !status.damage.is_empty());
                if times.contains(&now) || (is_repairing && self.world.rng.per_mille(30)) {
                    self.coverage.add(Point::DamageDuringRepairs, is_repairing.into());
                    match self.world.rng.below(12) {
                        0 => self.roll_back(n),
                        1 => self.damage(n, SNAPSHOTS),
                        2..=6 => self.damage(n, LOG),
                        _ => self.damage(n, STORE),
                    }
                }
            }),
            Point::MajorityRuns if times[0] == now => {
                (0..=size / 2).for_each(|n| self.damage(n, LOG))
            }
            Point::RecordRuns if times[0] == now => self.damage_records(),
            _ => {}
        }
    }

    /// Damages one file of a member that runs or has just crashed.
    fn damage(&mut self, n: usize, files: Files) {
        self.maybe_crash(n);
        let fs = self.world.hosts[n].volume.fs.clone();
        let paths = harm::paths(&fs, files);
        let Some(path) = paths.get(self.world.random_below(paths.len() + 1)).or(paths.last())
        else {
            return;
        };
        let harm = self.world.rng.pick(HARMS);
        let at = harm::apply(harm, &fs, path, &mut self.world.rng);
        self.world.note(format_args!("{n} has damage: {harm:?} in {} at {at:?}", path.display()));
        self.coverage.add(harm, at.is_some().into());
        let looks_torn =
            !matches!(harm, Point::FlippedBits | Point::ReadErrors) && paths.last() == Some(path);
        let disk = self.facts(n);
        disk.has_torn_log |= files == LOG && looks_torn;
        disk.had_no_log |= harm::paths(&fs, LOG).is_empty();
        disk.has_damaged_store |= files == STORE;
        (disk.is_damaged, disk.log_while_waiting) = (true, None);
        self.maybe_interrupt(n);
    }

    /// Damages another applied write on each member, either in all stores or in all logs.
    fn damage_records(&mut self) {
        let files = self.world.rng.pick(&[LOG, STORE]);
        let stored =
            self.world.hosts[..self.world.size].iter().map(|host| &host.volume.damage.stored.1);
        let mut writes = stored.min_by_key(|writes| writes.len()).cloned().unwrap_or_default();
        for n in 0..self.world.size.min(writes.len()) {
            let write = writes.swap_remove(self.world.random_below(writes.len()));
            self.maybe_crash(n);
            let copies = harm::flip_value(&self.world.hosts[n].volume.fs, files, &value_of(write));
            self.world
                .note(format_args!("{n} has damage in {copies} copies of {write} in {}", files.0));
            self.coverage.add(Point::FlippedBits, copies);
            self.facts(n).is_damaged = true;
            self.maybe_interrupt(n);
        }
    }

    fn roll_back(&mut self, n: usize) {
        self.world.note(format_args!("{n} gets an old copy of its disk"));
        self.coverage.add(Point::OldCopies, self.world.hosts[n].copies.len() as u64);
        self.world.roll_back(n);
    }

    fn maybe_crash(&mut self, n: usize) {
        if self.world.rng.coin() {
            let ticks = self.world.rng.between(1, 10);
            self.world.note(format_args!("{n} crashes for {ticks} ticks"));
            self.world.crash(n, ticks);
        }
    }

    fn maybe_interrupt(&mut self, n: usize) {
        if self.world.member(n).is_none() && self.world.rng.per_mille(400) {
            self.coverage.hit(Point::InterruptedRepairs);
            let (fs, operations) = (&self.world.hosts[n].volume.fs, self.world.rng.below(50));
            fs.fail_power_after(operations);
            self.disks[n].power_fails_after = Some(fs.operations() + operations);
        }
    }

    fn observe(&mut self, n: usize) {
        let status = self.world.repair_status(n).unwrap_or_default();
        let is_explained = self.facts(n).is_damaged
            || self.facts(n).had_read_errors
            || !self.mishaps.is_empty()
            || !self.world.forks.is_empty();
        if !is_explained && status != <_>::default() {
            self.violated(NO_FALSE_REPAIR, format!("{n}: {status:?}"));
        }
        if self.facts(n).is_damaged {
            self.check_waiting(n);
        }
        self.check_start(n);
        let host = &mut self.world.hosts[n];
        let (Some(process), disk) = (&host.process, &mut host.volume.damage) else {
            return;
        };
        let (member, raft) = (&process.member, process.member.raft());
        if member.is_log_stored() && member.log_durable() == raft.last_index {
            let entry = Position {
                term: member.log_term(raft.last_index).unwrap_or_default(),
                index: raft.last_index,
            };
            disk.promised = Progress { term: member.greeting(0).durable.term, entry };
        }
        disk.stored.0 = member.store_synced();
        if member.store_synced() >= member.applied() && process.writes.len() > disk.stored.1.len() {
            disk.stored.1.clone_from(&process.writes);
        }
    }

    /// Compares the log of a new process with that of the previous one.
    fn check_start(&mut self, n: usize) {
        let host = &mut self.world.hosts[n];
        let disk = &mut host.volume.damage;
        let Some(process) =
            host.process.as_ref().filter(|process| process.random != disk.process.1)
        else {
            return;
        };
        let (previous_id, _) =
            std::mem::replace(&mut disk.process, (process.member.id(), process.random));
        let start = process.member.greeting(0).at_start;
        let promised = std::mem::replace(&mut disk.promised, start);
        let has_promises = start.term >= promised.term && start.entry >= promised.entry;
        if previous_id != process.member.id() || has_promises || host.volume.loss.is_some() {
            return;
        }
        // A single member continues with all that it can read.
        let is_alone = disk.is_damaged && process.member.cluster().members().len() == 1;
        if is_alone
            || (disk.has_torn_log && (start.entry.index >= disk.stored.0 || disk.has_damaged_store))
        {
            self.coverage.hit(Point::HiddenLastWrites);
            (host.volume.loss, self.has_hidden_loss) = (Some(WorldPoint::LostByRollback), true);
        } else {
            self.violated(
                KEEPS_PROMISES,
                format!("{n} had {promised:?}, and starts with {start:?}"),
            );
        }
    }

    fn check_waiting(&mut self, n: usize) {
        let host = &self.world.hosts[n];
        let is_waiting =
            host.starting.as_ref().is_some_and(|(starting, ..)| starting.lost_id().is_some());
        if self.disks[n].unreadable_until >= self.world.now {
            return self.facts(n).log_while_waiting = None;
        }
        let with_content = |path: PathBuf| (path.clone(), host.volume.fs.read(&path).ok());
        let log = is_waiting
            .then(|| harm::paths(&host.volume.fs, LOG).into_iter().map(with_content).collect());
        let before = std::mem::replace(&mut self.facts(n).log_while_waiting, log.clone());
        if before.zip(log).is_some_and(|(before, now)| before != now) {
            self.violated(DELETES_NOTHING, format!("the log of {n} has changed"));
        }
    }

    /// The operator follows the error of a member that does not start. Only two causes may need that.
    fn replace_refused_members(&mut self) {
        let refused: Vec<_> =
            (0..self.world.size).filter(|n| self.world.hosts[*n].is_refused).collect();
        for &n in &refused {
            let volume = &self.world.hosts[n].volume;
            let is_removed = volume.damage.is_old_copy && self.world.removed.contains(&volume.id);
            if !is_removed
                && !volume.damage.had_no_log
                && self.world.forks.is_empty()
                && self.mishaps.is_empty()
            {
                self.violated(HEALS, format!("{n} needs an operator"));
            }
        }
        self.world.replace_refused_members();
        let replaced = refused.iter().filter(|n| !self.world.hosts[**n].is_refused);
        self.coverage.add(Point::Replaced, replaced.count() as u64);
    }

    fn is_healed(&mut self) -> bool {
        self.world.serving.len() == self.world.size
            && self.world.now.is_multiple_of(5)
            && (0..self.world.size).all(|n| self.world.is_intact_voter(n))
    }

    fn check_healed_cluster(&mut self) {
        if self.world.forks.is_empty() {
            self.clients.check_backup(&mut self.world, &mut self.coverage);
        }
        let has_set_aside = |n: &usize| {
            ["/data/member.removed", "/data/member/store.damaged"].iter().any(|path| {
                matches!(self.world.hosts[*n].volume.fs.exists(Path::new(path)), Ok(true))
            })
        };
        let changed: Vec<_> = (0..self.world.size).filter(has_set_aside).collect();
        if self.kind == Point::RunsWithoutDamage
            && !(changed.is_empty() && self.world.removed.is_empty())
        {
            self.violated(
                PASSES,
                format!("{changed:?} have, and {:x?} were removed", self.world.removed),
            );
        }
    }

    fn check_stalled_cluster(&mut self) {
        if !self.mishaps.is_empty() {
            let damaged = self.world.hosts[..self.world.size]
                .iter()
                .filter(|host| host.volume.damage.is_damaged);
            self.world.damaged.extend(damaged.map(|host| host.volume.id));
            let histories = Vec::from_iter(
                (0..self.world.size)
                    .filter_map(|n| Some(self.world.member(n)?.greeting(0).history)),
            );
            let has_split = histories.iter().any(|one| {
                histories.iter().any(|other| one.relation(other) == Relation::Different)
            });
            if !has_split || self.world.forks.is_empty() {
                self.world.check_stalled_cluster();
            }
            return;
        }
        if self.kind == Point::MajorityRuns
            && (0..self.world.size).all(|n| self.world.leader_of(n).is_none())
        {
            return self.coverage.hit(Point::WaitingRuns);
        }
        let state =
            |n| (self.world.member(n).map(|member| member.raft()), self.world.repair_status(n));
        let states: Vec<_> =
            (0..self.world.size).map(|n| format!("\n{n}: {:x?}", state(n))).collect();
        self.violated(HEALS, states.concat());
    }
}
