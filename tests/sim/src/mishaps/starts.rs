//! Starts and stops processes, as a service manager does. The server's own loop decides and carries out each start.

use super::coverage::Point;
use super::host::Process;
use super::neighbours::Surroundings;
use super::world::{TICK_MILLIS, World};
use crate::seeds::Simulated as _;
use lineage::Exit;
use server::Fatal;
use server::simulated::{Launch, Starting, Time};
use std::sync::Arc;
use std::time::Duration;

impl World {
    /// Does the next step of a host without a running member.
    pub(super) fn start_or_search(&mut self, n: usize) {
        let host = &self.hosts[n];
        if host.process.is_some() || host.start_at > self.now {
            return;
        }
        let Err(error) = self.advance_start(n) else { return };
        self.note(format_args!("{n} does not start: {error:.200}", error = error.with_remedy()));
        self.hosts[n].start_at = self.now + 10;
        match error {
            Fatal::Refused { field: "force-new-cluster", .. } => {
                self.coverage.hit(Point::ForceRejected);
                self.hosts[n].config.bootstrap.force_new_cluster = false;
            }
            Fatal::Refused { field: "data-dir", .. } | Fatal::Forgotten { .. } => self.refused(n),
            error if self.has_damage && error.with_remedy().contains("member remove") => {
                self.refused(n)
            }
            // The disk is full, or the power has failed.
            _ if self.has_damage => self.crash(n, 3),
            error => self.violated("a member starts, or names a remedy", format!("{n}: {error:?}")),
        }
    }

    fn advance_start(&mut self, n: usize) -> Result<(), Fatal> {
        let unix_millis = self.wall_clock(n);
        let (host, now) = (&mut self.hosts[n], self.now);
        let (mut starting, random, since) = match host.starting.take() {
            Some(waiting) => waiting,
            None => {
                let random = self.rng.next();
                (Starting::new(host.config.clone(), &host.volume.disk(), random)?, random, now)
            }
        };
        let (clock, before) = (Arc::default(), starting.repair_status());
        let launch =
            Launch { clock: Arc::clone(&clock), unix_millis: now * TICK_MILLIS + n as u64 };
        let time = Time { unix_millis, waited: Duration::from_millis((now - since) * TICK_MILLIS) };
        let mut surroundings = Surroundings { world: self, from: n, admitted: None };
        let member = starting.advance(&mut surroundings, time, launch)?;
        let (admitted, status) = (surroundings.admitted, starting.repair_status());
        if status != before {
            self.note(format_args!(
                "{n} has {:?}, repaired {:?}, waits: {:.90}",
                status.damage,
                status.repaired,
                status.waits_for.unwrap_or_default()
            ));
        }
        let host = &mut self.hosts[n];
        let Some(member) = member else {
            (host.starting, host.is_refused) = (Some((starting, random, since)), false);
            return Ok(());
        };
        let members = admitted.iter().flat_map(|cluster| &cluster.members);
        let remotes = members.map(|member| (member.id, member.peer_urls[0].clone())).collect();
        let is_joining = admitted.is_some();
        let (id, greeting) = (member.id(), member.greeting(0));
        if is_joining && !self.forks.is_empty() {
            // A restored cluster has the first ids again, with no promises.
            host.volume.damage.promised = <_>::default();
        }
        if is_joining && !self.damaged.contains(&id) {
            host.volume.loss = None;
        }
        if let Some(own) = host.unmounted.as_mut().filter(|own| own.id == id) {
            // The member has joined from another volume, so its own one is now an old copy.
            own.loss = Some(Point::LostByRollback);
            self.damaged.insert(id);
        }
        let was_expelled = std::mem::take(&mut host.volume.is_expelled) && host.volume.id == id;
        (host.volume.id, host.is_refused, host.callers) = (id, false, <_>::default());
        host.volume.processes.insert(random);
        host.process = Some(Process {
            member,
            random,
            started: self.now,
            clock,
            streams: <_>::default(),
            attached: <_>::default(),
            remotes,
            writes: Vec::new(),
            writes_at_start: Vec::new(),
            revision: 0,
            is_published: false,
            has_met_witness: false,
        });
        let has_flag = host.config.bootstrap.force_new_cluster;
        let is_forced = has_flag && !std::mem::replace(&mut host.volume.had_force_flag, has_flag);
        host.volume.had_force_flag = has_flag;
        self.coverage.add(Point::ForceIgnored, u64::from(has_flag && !is_forced));
        let voters = host.volume.voters.clone();
        self.note(format_args!("{n} starts as {id:x} at {:?}", greeting.at_start));
        self.observe(n);
        self.process(n)
            .into_iter()
            .for_each(|process| process.writes_at_start = process.writes.clone());
        if is_forced && greeting.history.forced_at > 0 {
            self.coverage.hit(Point::Forced);
            self.read_floor(n);
            self.damaged.extend(voters.iter().filter(|voter| **voter != id));
            (self.hosts[n].volume.loss, self.hosts[n].volume.damage.promised) =
                (None, <_>::default());
            self.fork(n, Point::LostByForce);
        } else if was_expelled && greeting.at_start.term > 1 {
            // A log that has lost all its elections equals one that an operator has just restored.
            self.violated("an expelled member does not start again", format!("{n} starts"));
        }
        Ok(())
    }

    /// Stops a member that was removed, or whose guard has decided so.
    pub(super) fn stop(&mut self, n: usize, exit: Option<Exit>) {
        if self.has_damage && exit == Some(Exit::RolledBack) {
            return self.restart(n, None);
        }
        let Some(process) = self.hosts[n].process.take() else { return };
        self.note(format_args!("{n} stops: {exit:x?}"));
        match exit {
            Some(exit) => {
                self.coverage.hit(match exit {
                    Exit::Emptied => Point::EmptiedStopped,
                    Exit::RolledBack => Point::RolledBackStopped,
                    Exit::OtherHistory(_) => Point::OtherHistoryStopped,
                    Exit::Duplicate(_) => Point::DuplicatesStopped,
                });
                self.refused(n);
                self.hosts[n].volume.is_expelled = self.has_learned_expulsion(&process, exit);
                self.coverage.add(Point::ExpelledStopped, self.hosts[n].volume.is_expelled.into());
                let others_lead =
                    (0..self.size).filter_map(|n| self.member(n)).any(|other| other.raft().leads);
                if matches!(exit, Exit::OtherHistory(_))
                    && (others_lead
                        || self.forks.last().is_none_or(|fork| fork.kind != Point::LostByForce))
                {
                    // The others have continued without its data.
                    self.damaged.insert(process.member.id());
                }
            }
            None => self.check_removal(n, process.member.id()),
        }
        process.member.close_directory();
        if !self.has_damage {
            self.check_set_aside(n, process.writes);
        }
        let pause = self.rng.between(2, 12);
        self.crash(n, pause);
    }

    pub(super) fn fail(&mut self, n: usize, error: &Fatal) {
        assert!(self.has_damage, "the disk works: {error:?}");
        self.restart(n, Some(error));
    }

    /// Stops a member, so that its next start repairs it.
    pub(super) fn restart(&mut self, n: usize, failure: Option<&Fatal>) {
        let Some(Process { mut member, .. }) = self.hosts[n].process.take() else { return };
        member.stop_for_repair(failure);
        self.note(format_args!(
            "{n} restarts: {:?}, {:?}",
            failure.map(|failure| go::error_text(failure)),
            member.repair_status().damage
        ));
        member.close_directory();
        self.crash(n, 1);
    }

    /// Cuts the power of a host for a time.
    pub(super) fn crash(&mut self, n: usize, ticks: u64) {
        let host = &mut self.hosts[n];
        host.volume = host.volume.copy(self.rng.next());
        (host.process, host.starting, host.callers, host.start_at) =
            (None, None, <_>::default(), self.now + ticks);
        host.volume.damage.log_while_waiting = None;
        self.close_broken_streams();
    }
}
