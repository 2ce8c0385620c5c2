//! Starts and stops processes. The server's `Start` decides; this file collects the replies, and carries out the results.

use super::coverage::Point;
use super::host::{Process, Search};
use super::neighbours::Surroundings;
use super::world::{TICK_MILLIS, World};
use crate::seeds::Simulated as _;
use lineage::Exit;
use server::Fatal;
use server::simulated::{
    Change, Decision, Findings, KnownCluster, Launch, Member, Start, StartReply, Starting,
};
use std::sync::Arc;
use std::time::Duration;

/// The length of a tick for the limit of repairs, so that a run has several days.
const TICK_SECONDS: u64 = 600;

impl World {
    /// Does the next step of a host without a running member.
    pub(super) fn start_or_search(&mut self, n: usize) {
        let host = &self.hosts[n];
        if host.process.is_some() || host.start_at > self.now {
            return;
        }
        let result = if host.starting.is_some() {
            self.advance_start(n, None)
        } else if host.search.is_some() {
            self.search(n)
        } else {
            self.start(n)
        };
        let Err(error) = result else { return };
        self.note(format_args!("{n} does not start: {error:.200}", error = error.with_remedy()));
        self.hosts[n].start_at = self.now + 10;
        match error {
            Fatal::Config { field: "force-new-cluster", .. } => {
                self.coverage.hit(Point::ForceRejected);
                self.hosts[n].config.force_new_cluster = false;
            }
            Fatal::Config { field: "data-dir", .. } | Fatal::Forgotten { .. } => self.refused(n),
            error if self.has_damage && error.with_remedy().contains("member remove") => {
                self.refused(n)
            }
            // The disk is full, or the power has failed.
            _ if self.has_damage => self.crash(n, 3),
            error => self.violated("a member starts, or names a remedy", format!("{n}: {error:?}")),
        }
    }

    fn start(&mut self, n: usize) -> Result<(), Fatal> {
        let (config, disk) = (self.hosts[n].config.clone(), self.hosts[n].volume.disk());
        match disk.findings(&config)? {
            Some(findings) if config.auto_join => {
                self.hosts[n].search =
                    Some(Search { findings, started: self.now, callers: <_>::default() });
                return Ok(());
            }
            Some(_) => {
                let urls = config.initial_cluster.urls.values().flatten();
                let reports: Vec<_> = urls
                    .filter_map(|url| self.member(self.resolve(n, url)?)?.report(url))
                    .collect();
                Member::check_new(&config, &reports)?;
            }
            None => disk.check_force(&config, self.rng.next(), |url| {
                let host = self.resolve(n, url)?;
                self.leader_of(host).and(self.member(host)?.report(url))
            })?,
        }
        self.launch(n, None)
    }

    fn search(&mut self, n: usize) -> Result<(), Fatal> {
        let config = self.hosts[n].config.clone();
        let (start, Some(search)) = (Start { config: &config }, &self.hosts[n].search) else {
            return Ok(());
        };
        let findings = Findings {
            listed: start
                .other_members()
                .map(|(name, urls)| (name.clone(), self.reply(n, &urls[0])))
                .collect(),
            callers: search.callers.iter().map(|url| (url.clone(), self.reply(n, url))).collect(),
            listened: Duration::from_millis((self.now - search.started) * TICK_MILLIS),
            ..search.findings
        };
        let is_misled =
            start.other_members().any(|(_, urls)| self.resolve(n, &urls[0]) == Some(self.size));
        self.coverage.add(Point::ForeignReplies, u64::from(is_misled));
        match start.without_data(&findings) {
            Decision::Found => self.launch(n, None),
            Decision::Join { reports, may_found } => {
                match reports
                    .iter()
                    .find_map(|report| self.leader_of(self.resolve(n, &report.url)?))
                {
                    Some(leader) => self
                        .request_admission(n, leader)
                        .map_or(Ok(()), |admitted| self.launch(n, Some(admitted))),
                    None if may_found => self.launch(n, None),
                    None => Ok(()),
                }
            }
            Decision::Wait { .. } => Ok(()),
        }
    }

    fn reply(&self, from: usize, url: &str) -> StartReply {
        let reply = self.resolve(from, url).and_then(|to| match &self.hosts[to].search {
            Some(search) => Some(StartReply::Empty(search.findings.offer())),
            None => self.member(to)?.report(url).map(StartReply::Cluster),
        });
        reply.unwrap_or(StartReply::Failed(String::new()))
    }

    /// Makes the next membership change for host `n`, or returns its id and its cluster if none is needed.
    pub(super) fn request_admission(
        &mut self,
        n: usize,
        leader: usize,
    ) -> Option<(u64, KnownCluster)> {
        if leader == self.size {
            self.violated(
                "members join only their own cluster",
                format!("{n} joins the other one"),
            );
        }
        let Process { member, streams, .. } = self.hosts[leader].process.as_ref()?;
        let (cluster, urls) = (member.cluster(), &self.hosts[n].config.advertise_peer_urls);
        let change = match cluster.members().find(|old| old.peer_urls == *urls) {
            Some(old) if old.id == member.id() || streams.contains_key(&old.id) => return None,
            Some(old) if member.has_been_active(old) => Change::Remove(old.id),
            Some(own) => {
                self.coverage.hit(Point::Joins);
                return member.report("").map(|report| (own.id, report));
            }
            None => Change::Add(member::Member {
                is_learner: true,
                ..member::Member::new("", urls.clone(), "", Some(self.now))
            }),
        };
        let other_learners =
            cluster.members().filter(|other| other.is_learner && other.peer_urls != *urls);
        if other_learners.count() == 0 {
            self.change_members(leader, &change);
        }
        self.hosts[n].start_at = self.now + 2;
        None
    }

    fn launch(&mut self, n: usize, admitted: Option<(u64, KnownCluster)>) -> Result<(), Fatal> {
        let (random, host) = (self.rng.next(), &mut self.hosts[n]);
        let starting =
            Starting::new(host.config.clone(), &host.volume.disk(), admitted.clone(), random)?;
        (host.search, host.starting) = (None, Some((starting, random)));
        self.advance_start(n, admitted.map(|(_, cluster)| cluster))
    }

    fn advance_start(&mut self, n: usize, admitted: Option<KnownCluster>) -> Result<(), Fatal> {
        let Some((mut starting, random)) = self.hosts[n].starting.take() else { return Ok(()) };
        let (clock, now, before) = (Arc::default(), self.now, starting.repair_status());
        let launch =
            Launch { clock: Arc::clone(&clock), unix_millis: now * TICK_MILLIS + n as u64, random };
        let mut surroundings = Surroundings { world: self, from: n, admitted };
        let member = starting.advance(&mut surroundings, now * TICK_SECONDS, launch)?;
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
            (host.starting, host.is_refused) = (Some((starting, random)), false);
            return Ok(());
        };
        let members = admitted.iter().flat_map(|cluster| &cluster.members);
        let remotes = members.map(|member| (member.id, member.peer_urls[0].clone())).collect();
        let is_joining = admitted.is_some();
        let (id, greeting) = (member.id(), member.greeting(0));
        if is_joining && !self.damaged.contains(&id) {
            host.volume.loss = None;
        }
        if let Some(own) = host.unmounted.as_mut().filter(|own| own.id == id) {
            // The member has joined from another volume, so its own one is now an old copy.
            own.loss = Some(Point::LostByRollback);
            self.damaged.insert(id);
        }
        (host.volume.id, host.is_refused) = (id, false);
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
            revision: 0,
            is_published: false,
            has_met_witness: false,
        });
        let had_flag =
            std::mem::replace(&mut host.volume.had_force_flag, host.config.force_new_cluster);
        if host.config.force_new_cluster && had_flag {
            self.coverage.hit(Point::ForceIgnored);
        } else if host.config.force_new_cluster && greeting.history.forced_at > 0 {
            self.coverage.hit(Point::Forced);
            (self.excuse, host.volume.loss) = (Some(Point::LostByForce), None);
            self.damaged.extend(host.volume.voters.iter().filter(|voter| **voter != id));
        }
        self.note(format_args!("{n} starts as {id:x} at {:?}", greeting.at_start));
        self.observe(n);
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
                let others_lead =
                    (0..self.size).filter_map(|n| self.member(n)).any(|other| other.raft().leads);
                if matches!(exit, Exit::OtherHistory(_))
                    && (others_lead || self.excuse != Some(Point::LostByForce))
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
        (host.process, host.search, host.starting, host.start_at) =
            (None, None, None, self.now + ticks);
        self.close_broken_streams();
    }
}
