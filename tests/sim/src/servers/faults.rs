//! Injects faults: processes that stop or pause, disks that stall or fail, and broken links.

use super::coverage::Point;
use super::member::Host;
use super::plan::Fault;
use super::world::{Event, World};
use crate::plan::Millis;
use server::Fatal;
use server::simulated::Stage;

/// The way in which a process stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CrashKind {
    /// Power failure: data that was not synced is lost or torn.
    PowerCut,
    /// Killed: the data that it wrote remains.
    Kill,
    /// Stopped by itself after a disk error. Usually it restarts with the unwritten data still in the page cache.
    Failure,
}

impl World {
    /// Starts a member from its disk.
    pub(crate) fn start(&mut self, n: u64) {
        let is_interrupted = self.has_faults() && self.now > 0 && self.rng.per_mille(100);
        let (completed_operations, seed) = (self.rng.below(18), self.rng.next());
        let is_startable = |host: &Host| host.process.is_none() && !host.stays_down;
        if !self.hosts.get(&n).is_some_and(is_startable) || !self.can_start(n) {
            return;
        }
        // A member that has run before has the list of members on its disk.
        let joins = self.hosts[&n].incarnation == 0 && !self.hosts[&n].config.bootstrap.new_cluster;
        let join_info = if joins { self.join_info(n) } else { None };
        let Some(host) = self.hosts.get_mut(&n) else { return };
        if is_interrupted {
            host.fs.fail_power_after(completed_operations);
        }
        match host.boot(&self.plan, &self.clock, join_info) {
            Ok(_) if is_interrupted => {
                // The power fails right after a successful start.
                host.fs = host.fs.crash(seed);
                self.coverage.hit(Point::InterruptedWork);
                self.schedule(30, Event::Start(n));
            }
            // The flags may not match the members that the contacted member knows.
            Err(error @ (Fatal::Setting { .. } | Fatal::Refused { .. }))
                if joins && !is_interrupted =>
            {
                self.trace.note(self.now, format_args!("{n} cannot join: {error}"));
                self.coverage.hit(Point::JoinsRejected);
                if self.has_faults() {
                    self.schedule(100, Event::Start(n));
                }
            }
            Ok(member) => self.started(n, member),
            Err(error) if is_interrupted || host.will_fail => {
                host.will_fail = false;
                host.after_disk_error(seed);
                self.trace.note(
                    self.now,
                    format_args!("{n} is interrupted at its start: {}", go::error_text(&error)),
                );
                self.coverage.hit(Point::InterruptedWork);
                self.schedule(30, Event::Start(n));
            }
            Err(error) => {
                let files = vfs::Fs::read_dir(&host.fs, std::path::Path::new("/data/member/snap"));
                let text =
                    format!("{n}: {}, {:?}", go::error_text(&error), files.unwrap_or_default());
                self.check("a disk without faults is readable", Err(text));
            }
        }
    }

    fn started(&mut self, n: u64, member: server::simulated::Member) {
        let index = member.with_machine(apply::StateMachine::consistent_index);
        let raft = member.raft();
        let Some(host) = self.hosts.get_mut(&n) else { return };
        self.coverage.add(Point::StoresBehind, u64::from(index < host.seen_applied));
        host.incarnation += 1;
        host.process = Some(Box::new(member));
        host.woken.clear();
        // All entries in the log and the state of the new process are compared.
        (host.compared, host.seen_applied, host.was_leader) = (0, u64::MAX, false);
        host.seen_configured = u64::MAX;
        let incarnation = host.incarnation;
        if std::mem::take(&mut host.has_unwritten_cache) && self.has_faults() {
            let delay = self.rng.below(1000);
            self.schedule(delay, Event::PowerFailure(n, incarnation));
            self.coverage.hit(Point::RestartsAfterFailedSyncs);
        }
        self.trace.note(self.now, format_args!("{n} starts with a store at {index}: {raft:?}"));
        let phase = self.rng.below(self.plan.tick);
        self.schedule(phase, Event::Tick(n, incarnation));
        self.schedule(phase, Event::Publish(n, incarnation));
        for stage in [Stage::Store, Stage::Waiters] {
            let phase = self.rng.below(100);
            self.schedule(phase, Event::Step(n, incarnation, stage));
        }
        self.handle_step(n);
    }

    pub(crate) fn inject(&mut self, fault: Fault) {
        if !self.has_faults() {
            return;
        }
        self.trace.note(self.now, format_args!("fault: {fault:?}"));
        let running = self.running();
        if running.is_empty() {
            return;
        }
        let n = self.rng.pick(&running);
        let leader = self.leader();
        let all: Vec<u64> = self.hosts.keys().copied().collect();
        match fault {
            Fault::PowerCut => self.crash(n, CrashKind::PowerCut),
            Fault::Kill => self.crash(n, CrashKind::Kill),
            Fault::Stall => {
                self.stall(n);
            }
            Fault::Freeze => {
                let Some(leader) = leader else { return };
                let (stall, incarnation) = (self.stall(leader), self.incarnation(leader));
                self.coverage.hit(Point::FrozenLeaders);
                self.schedule(stall.saturating_sub(1), Event::PowerFailure(leader, incarnation));
            }
            Fault::Pause => {
                let max = self.rng.pick(&[800, 4000]);
                let length = self.rng.between(100, max);
                self.pause(n, length);
            }
            Fault::PauseLeader => {
                let Some(leader) = leader else { return };
                // Usually this is long enough for the election of another leader, which some clients do not notice.
                let length = self.rng.between(500, 5000);
                self.pause(leader, length);
                self.schedule(length - 20, Event::RenewAtFormerLeader(leader));
            }
            Fault::FailDisk => {
                let nth = self.rng.between(1, 5);
                if let Some(host) = self.hosts.get_mut(&n) {
                    host.fs.fail_nth_sync(nth);
                    host.will_fail = true;
                }
            }
            Fault::Partition => {
                self.network.partition(&all, &mut self.rng);
                self.coverage.hit(Point::Partitions);
                self.reconnect_later(1500);
            }
            Fault::IsolateLeader => {
                let Some(leader) = leader else { return };
                self.network.isolate(leader, &all, &mut self.rng);
                self.coverage.hit(Point::IsolatedLeaders);
                self.reconnect_later(2500);
            }
            Fault::LeaveBehind => {
                self.network.cut_off(n, &all);
                self.coverage.hit(Point::IsolatedMembers);
                self.reconnect_later(4000);
            }
            Fault::Reconnect => self.network.reconnect(),
            Fault::Transfer => {
                let Some(leader) = leader else { return };
                let to = self.rng.pick(&all);
                let id = self.numbers.iter().find(|(_, number)| **number == to);
                let Some(id) = id.map(|(id, _)| *id) else { return };
                self.coverage.hit(Point::Transfers);
                if let Some(member) = self.process(leader) {
                    member.transfer_lead(id);
                }
                self.wake(leader);
            }
            Fault::FalseReport => {
                let Some(leader) = leader else { return };
                self.coverage.hit(Point::FalseExitReports);
                self.report_stopped(leader, 1);
            }
        }
    }

    /// Notifies some of the other members that the port of a member is closed.
    fn report_stopped(&mut self, stopped: u64, delay_max: Millis) {
        let Some(id) = self.numbers.iter().find(|(_, n)| **n == stopped).map(|(id, _)| *id) else {
            return;
        };
        for n in self.running().into_iter().filter(|n| *n != stopped) {
            if self.rng.per_mille(700) {
                let delay = self.rng.below(delay_max);
                self.schedule(delay, Event::PortClosed(n, id));
            }
        }
    }

    fn reconnect_later(&mut self, delay_max: Millis) {
        let delay = self.rng.between(200, delay_max);
        self.schedule(delay, Event::Inject(Fault::Reconnect));
    }

    fn pause(&mut self, n: u64, length: Millis) {
        self.coverage.hit(Point::Pauses);
        if let Some(host) = self.hosts.get_mut(&n) {
            host.paused_until = self.now + length;
        }
    }

    /// Stalls the disk of a member, and returns the duration.
    fn stall(&mut self, n: u64) -> Millis {
        let until = self.now + self.rng.between(100, 2000);
        self.coverage.hit(Point::Stalls);
        if let Some(host) = self.hosts.get_mut(&n) {
            host.stalled_until = until;
        }
        until - self.now
    }

    /// Handles a member that stopped with an error.
    pub(crate) fn member_failed(&mut self, n: u64, error: &Fatal) {
        self.trace.note(self.now, format_args!("{n} stops: {}", go::error_text(error)));
        if self.hosts.get(&n).is_some_and(|host| host.will_fail) {
            return self.crash(n, CrashKind::Failure);
        }
        let text = format!("{n}: {}", go::error_text(error));
        self.check("a member stops by itself only after a disk error", Err(text));
    }

    /// Stops the process of a member, usually in the middle of some work.
    pub(crate) fn crash(&mut self, n: u64, kind: CrashKind) {
        let (is_midway, completed_operations, seed) =
            (self.rng.per_mille(700), self.rng.below(6), self.rng.next());
        let downtime = self.rng.between(30, 1200);
        let stages = [Stage::Log, Stage::Apply, Stage::Snapshot, Stage::Store, Stage::Compaction];
        let Some(host) = self.hosts.get_mut(&n) else { return };
        let Some(mut member) = host.process.take() else { return };
        let busy_stages: Vec<Stage> =
            stages.into_iter().filter(|stage| member.has_work(*stage)).collect();
        if is_midway && kind != CrashKind::Failure {
            let is_installing = member.is_installing() && member.has_work(Stage::Apply);
            let stage = if is_installing { Stage::Apply } else { self.rng.pick(&busy_stages) };
            if kind == CrashKind::PowerCut {
                let factor = if is_installing { 4 } else { 1 };
                host.fs.fail_power_after(completed_operations * factor);
            }
            // The process stops before it sees the result.
            if member.run(stage).is_err() {
                self.coverage.hit(Point::InterruptedWork);
                self.coverage.add(Point::InstallationsInterrupted, u64::from(is_installing));
            }
        }
        drop(member);
        self.close_files(n);
        let Some(host) = self.hosts.get_mut(&n) else { return };
        match kind {
            CrashKind::PowerCut => host.fs = host.fs.crash(seed),
            CrashKind::Kill => {}
            CrashKind::Failure => host.after_disk_error(seed),
        }
        (host.stalled_until, host.paused_until) = (0, 0);
        // If the process was only killed, the scheduled fault of the disk remains.
        host.will_fail &= kind == CrashKind::Kill;
        self.trace.note(self.now, format_args!("{n} crashes: {kind:?}"));
        self.coverage.hit(match kind {
            CrashKind::PowerCut => Point::PowerCuts,
            CrashKind::Kill => Point::Kills,
            CrashKind::Failure => Point::FailedDisks,
        });
        if kind != CrashKind::PowerCut && !self.running().is_empty() {
            self.coverage.hit(Point::ExitsReported);
            self.report_stopped(n, 100);
        }
        // Results that were not delivered yet are lost.
        self.results.lock().clear();
        self.schedule(downtime, Event::Start(n));
    }
}
