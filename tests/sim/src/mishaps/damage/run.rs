//! One run: the damage, the ordinary faults around it, and the properties of repairs.

use super::coverage::{Coverage, Point};
use super::harm::{self, Files, HARMS, LOG, SNAPSHOTS, STORE};
use crate::mishaps::coverage::Point as Mishap;
use crate::mishaps::host::{Ticks, Writes};
use crate::mishaps::world::{FAULT_PHASE, World, value_of};
use crate::seeds::Simulated;
use crate::world::Outcome;
use lineage::{Position, Progress};
use server::DamagedPart;
use std::path::PathBuf;
use vfs::Fs as _;

const KEEPS_PROMISES: &str = "a member that keeps its id has its votes and entries";
const NO_FALSE_REPAIR: &str = "a member without damage repairs nothing";
const HEALS: &str = "damage heals without a command";
const DELETES_NOTHING: &str = "a member that waits keeps its log";

/// The first tick. Repairs need less time than the mishaps for which the world is made.
const START: Ticks = FAULT_PHASE - 120;

/// The time within which the cluster must heal. It includes a simulated day, for members that reach their limit.
const HEALING_MAX: Ticks = 600;

pub(super) struct Run {
    world: World,
    /// One of the points that count runs.
    kind: Point,
    disks: Vec<DiskFacts>,
    coverage: Coverage,
    /// Whether a member has started without writes whose loss looked like a power failure.
    has_hidden_loss: bool,
}

/// What the checks know about a host.
#[derive(Default, Clone)]
struct DiskFacts {
    is_damaged: bool,
    /// Whether the end of the log has damage that a power failure could have caused.
    has_torn_log: bool,
    has_damaged_store: bool,
    is_old_copy: bool,
    full_until: Ticks,
    /// The number of operations on the disk after which the host crashes.
    power_fails_after: Option<u64>,
    /// The id and the random number of the last process.
    process: (u64, u64),
    /// The term and the last entry in the log's files.
    promised: Progress,
    /// The last entry and the writes in the store's files.
    stored: (u64, Writes),
    /// The files of the log since the member waits for a new id.
    log_while_waiting: Option<Vec<(PathBuf, Option<Vec<u8>>)>>,
}

impl Simulated for Run {
    type Coverage = Coverage;
    const TEST: &'static str = "damage";

    fn new(seed: u64, traced: bool) -> Self {
        let mut world = World::with_damage(seed, traced);
        world.now = START;
        let kind = match seed % 10 {
            0 => Point::RunsWithoutDamage,
            1 => Point::MajorityRuns,
            2 | 3 => Point::RecordRuns,
            _ => Point::MinorityRuns,
        };
        let disks = vec![DiskFacts::default(); world.size];
        Self { world, kind, disks, coverage: Coverage::default(), has_hidden_loss: false }
    }

    fn run(&mut self) {
        self.coverage.hit(self.kind);
        let count = self.world.rng.between(1, 4);
        let times: Vec<Ticks> =
            (0..count).map(|_| self.world.rng.between(START + 40, FAULT_PHASE)).collect();
        let mut is_founded = false;
        while self.world.now < FAULT_PHASE && self.world.is_sound() {
            is_founded |= self.disks.iter().all(|disk| !disk.stored.1.is_empty());
            if is_founded {
                self.inject_faults();
                self.inject_damage(&times);
            }
            self.tick();
        }
        self.world.end_faults();
        while self.world.is_sound() && !self.world.has_lost_write && !self.is_healed() {
            if self.world.now == FAULT_PHASE + HEALING_MAX {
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
        self.coverage.add(Point::Writes, coverage.count(Mishap::Writes));
        Outcome { steps, coverage: self.coverage, digest, violation, trace }
    }
}

impl Run {
    fn tick(&mut self) {
        for n in 0..self.world.size {
            self.world.hosts[n].volume.fs.set_full(self.disks[n].full_until > self.world.now);
            if self.world.hosts[n].volume.fs.operations()
                > self.disks[n].power_fails_after.unwrap_or(u64::MAX)
            {
                self.disks[n].power_fails_after = None;
                self.world.crash(n, 1);
            }
            self.world.start_or_search(n);
            self.observe(n);
        }
        self.world.tick();
        for n in 0..self.world.size {
            self.observe(n);
            self.world.run_repair_tasks(n);
        }
    }

    fn inject_faults(&mut self) {
        let world = &mut self.world;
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
            6..=15 => world.hosts[n].copies = vec![world.hosts[n].volume.copy(world.rng.next())],
            16..=25 => world.compact(n),
            26..=80 => world.overwrite(n),
            _ => {}
        }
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
        let (fs, disk) = (self.world.hosts[n].volume.fs.clone(), &mut self.disks[n]);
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
        disk.has_torn_log |= files == LOG && looks_torn;
        disk.has_damaged_store |= files == STORE;
        (disk.is_damaged, disk.log_while_waiting) = (true, None);
        self.maybe_interrupt(n);
    }

    /// Damages another applied write on each member, either in all stores or in all logs.
    fn damage_records(&mut self) {
        let files = self.world.rng.pick(&[LOG, STORE]);
        let stored = self.disks.iter().map(|disk| &disk.stored.1);
        let mut writes = stored.min_by_key(|writes| writes.len()).cloned().unwrap_or_default();
        for n in 0..self.world.size.min(writes.len()) {
            let write = writes.swap_remove(self.world.random_below(writes.len()));
            self.maybe_crash(n);
            let copies = harm::flip_value(&self.world.hosts[n].volume.fs, files, &value_of(write));
            self.world
                .note(format_args!("{n} has damage in {copies} copies of {write} in {}", files.0));
            self.coverage.add(Point::FlippedBits, copies);
            self.disks[n].is_damaged = true;
            self.maybe_interrupt(n);
        }
    }

    fn roll_back(&mut self, n: usize) {
        self.world.note(format_args!("{n} gets an old copy of its disk"));
        self.coverage.add(Point::OldCopies, self.world.hosts[n].copies.len() as u64);
        self.world.roll_back(n);
        self.disks[n] = DiskFacts {
            is_damaged: true,
            is_old_copy: true,
            log_while_waiting: None,
            ..self.disks[n].clone()
        };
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
        if !self.disks[n].is_damaged && status != <_>::default() && self.world.excuse.is_none() {
            self.violated(NO_FALSE_REPAIR, format!("{n}: {status:?}"));
        }
        if self.disks[n].is_damaged {
            self.check_waiting(n);
        }
        self.check_start(n);
        let (Some(process), disk) = (&self.world.hosts[n].process, &mut self.disks[n]) else {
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
        let (host, disk) = (&mut self.world.hosts[n], &mut self.disks[n]);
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
        if disk.has_torn_log && (start.entry.index >= disk.stored.0 || disk.has_damaged_store) {
            self.coverage.hit(Point::HiddenLastWrites);
            (host.volume.loss, self.has_hidden_loss) = (Some(Mishap::LostByRollback), true);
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
            host.starting.as_ref().is_some_and(|(starting, _)| starting.lost_id().is_some());
        let with_content = |path: PathBuf| (path.clone(), host.volume.fs.read(&path).ok());
        let log = is_waiting
            .then(|| harm::paths(&host.volume.fs, LOG).into_iter().map(with_content).collect());
        let before = std::mem::replace(&mut self.disks[n].log_while_waiting, log.clone());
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
            let is_removed = self.disks[n].is_old_copy && self.world.removed.contains(&volume.id);
            if !is_removed
                && !harm::paths(&volume.fs, LOG).is_empty()
                && self.world.excuse.is_none()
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

    fn check_stalled_cluster(&mut self) {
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
