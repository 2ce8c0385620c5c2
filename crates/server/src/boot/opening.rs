//! [`Opening`]: the loop of a start. It carries out the step that [`next_step`] chooses, until the member is open, must
//! wait, or refuses.
//!
//! This file has no clock and no network of its own, so the simulator runs it too.

use super::auto_join::joining_file;
use super::auto_join::search::{self, Obstacle as SearchObstacle};
use super::bootstrap;
use super::bootstrap::Files;
use super::disk::Disk;
use super::founding::{self, Founding};
use super::table::{Cause, Log, Peers, Plan, Step, Store, next_step};
use super::{etcd_directory, history_record, replaced, short_log, without_log};
use crate::booted::Booted;
use crate::config::Config;
use crate::damage::finding::Wait;
use crate::damage::repairs::Repairs;
use crate::data_dir::{Dirs, history_file};
use crate::error::Fatal;
use crate::membership::decisions::{Findings, Reply, Start};
use crate::membership::initial_members::InitialMembers;
use crate::membership::intent::FirstStart;
use crate::membership::join;
use crate::membership::join::JoinedCluster;
use crate::membership::neighbours::Neighbours;
use crate::repair::from_peers::{Fetched, FromPeers};
use crate::repair::journal;
use crate::repair::new_id::Obstacle;
use crate::v2_keys::V3_6;
use apply::Floor;
use lineage::Record;
use member::Version;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use vfs::ReadRetries;

/// A start that is in progress.
pub(crate) struct Opening {
    disk: Disk,
    peers: Peers,
    /// The details of [`Peers::NoQuorum`], [`Peers::NotYet`] and [`Peers::Refuse`].
    obstacle: Option<Obstacle>,
    /// The details of [`Peers::HaveAdmitted`].
    joined: Option<JoinedCluster>,
    search: Option<Findings>,
    founding: Founding,
    /// The URLs at which a forced start has found no quorum.
    without_quorum: BTreeSet<String>,
    /// Whether a forced start has found a quorum, and may run beside it.
    is_copy: bool,
    is_restart: bool,
    random: u64,
    retries: ReadRetries,
}

/// The time of an attempt.
#[derive(Debug, Clone, Copy)]
pub struct Time {
    /// The Unix time in milliseconds.
    pub unix_millis: i64,
    /// The time since the first attempt.
    pub waited: Duration,
}

/// The result of an attempt.
pub(crate) enum Progress {
    Opened(Box<Opened>),
    /// A member without data has neither joined nor founded its cluster yet.
    Searching(SearchObstacle),
    /// A repair needs other members. [`Repairs`] has the reason.
    Waiting,
}

/// A member that is ready to run.
pub(crate) struct Opened {
    pub booted: Booted,
    pub record: Record,
    pub repairs: Arc<Repairs>,
    /// Whether the member had a log.
    pub is_restart: bool,
    /// The version of the cluster, if this member has just joined it and the version is known.
    pub joined_version: Option<Version>,
}

impl Opened {
    /// Returns true for a new member of a cluster that can have the v2 API. A voter with a new id is not new.
    pub(crate) fn may_join_older_etcd(&self) -> bool {
        let Booted { id, raw, restored, .. } = &self.booted;
        let cluster = restored.machine.cluster();
        self.joined_version.or(cluster.version()) < Some(V3_6)
            && cluster.member(*id).is_none()
            && !raw.status().config.voters.ids().contains(id)
            && !self.repairs.status().plan.must_promote
    }
}

impl Opening {
    /// Reads the first facts. `backup` is the target of the continuous backup, and `random` identifies this process.
    pub(crate) fn new(
        config: Config,
        dirs: Dirs,
        repairs: Arc<Repairs>,
        backup: Option<Arc<dyn backup::Target>>,
        random: u64,
        mut retries: ReadRetries,
    ) -> Result<Self, Fatal> {
        let disk = retries.run(|| Disk::read(config, dirs, repairs))?;
        Ok(Self {
            is_restart: disk.facts.log != Log::Missing,
            founding: Founding::new(&disk.config, backup),
            disk,
            peers: Peers::Unasked,
            obstacle: None,
            joined: None,
            search: None,
            without_quorum: BTreeSet::new(),
            is_copy: false,
            random,
            retries,
        })
    }

    /// Makes an attempt to open the member.
    pub(crate) fn advance(
        &mut self,
        neighbours: &mut dyn Neighbours,
        time: Time,
    ) -> Result<Progress, Fatal> {
        let mut retries = self.retries;
        let progress = retries.run(|| {
            // The disk may work again.
            if self.retries.has_given_up() {
                self.disk.refresh()?;
            }
            self.peers = Peers::Unasked;
            loop {
                let step = next_step(self.disk.intent, self.disk.facts, self.peers);
                match self.carry_out(step, neighbours, time) {
                    Ok(Some(progress)) => return Ok(progress),
                    Ok(None) => {}
                    Err(error)
                        if error.is_damage()
                            && matches!(step, Step::Import | Step::Open | Step::Force) =>
                    {
                        self.disk.suspect(error)
                    }
                    // These errors can name `--force-new-cluster` as a remedy.
                    Err(error @ Fatal::Refused { field: "wal-dir" | "data-dir", .. })
                        if matches!(step, Step::Import | Step::Open) =>
                    {
                        self.disk.arm_force_flag()?;
                        return Err(error);
                    }
                    Err(error) => return Err(error),
                }
            }
        });
        self.retries = retries;
        progress
    }

    /// Returns the error for a caller that cannot wait for a repair.
    #[cfg(any(test, feature = "stages"))]
    pub(crate) fn into_error(self) -> Fatal {
        let Disk { config, repairs, damage, .. } = self.disk;
        let reason = repairs.status().waits_for.unwrap_or_default();
        damage.unwrap_or(Fatal::Lost { path: config.data_dir, reason })
    }

    /// Returns `None` if the step has only changed the facts.
    fn carry_out(
        &mut self,
        step: Step,
        neighbours: &mut dyn Neighbours,
        time: Time,
    ) -> Result<Option<Progress>, Fatal> {
        let floor = self.disk.config.revision_floor(time.unix_millis);
        match step {
            Step::Found => return self.found(neighbours, time).map(Some),
            Step::Join => return self.join(neighbours).map(Some),
            Step::Open => return self.open(floor).map(Some),
            Step::Force => return self.force(neighbours, floor).map(Some),
            Step::Search => return self.search(neighbours, time),
            Step::Import => {
                self.check_first_start(neighbours)?;
                bootstrap::import(&self.disk.config, self.disk.intent, &self.disk.dirs, floor)?;
                self.disk.refresh()?;
            }
            Step::Examine => {
                if let Some(files) = self.disk.examine()? {
                    let (cluster_id, urls) = (files.cluster_id, files.peer_urls());
                    self.check_force(cluster_id, urls, neighbours)?;
                }
            }
            Step::RestartLog => self.disk.restart_log(floor)?,
            Step::RewindStore => self.disk.rewind_store()?,
            Step::FetchStore => self.fetch_store(neighbours, time)?,
            Step::NewId => self.take_new_id(neighbours, time)?,
            Step::Postpone => {
                self.report_obstacle();
                self.peers = Peers::Unasked;
                self.disk.postpone(true)?;
            }
            Step::Wait => {
                self.report_obstacle();
                return Ok(Some(Progress::Waiting));
            }
            Step::Refuse(cause) => return Err(self.refusal(cause)),
        }
        Ok(None)
    }

    fn found(&mut self, neighbours: &mut dyn Neighbours, time: Time) -> Result<Progress, Fatal> {
        if self.peers != Peers::WillFound {
            self.check_first_start(neighbours)?;
            let obstacle = self.founding.backup_obstacle()?;
            // A cluster that still runs needs no restore.
            self.founding.check_no_caller(&self.disk.dirs, neighbours, time.waited)?;
            if let Some(obstacle) = obstacle {
                let start = Start { config: &self.disk.config };
                let others = Vec::from_iter(start.other_members().map(|(_, urls)| urls.clone()));
                let replies = neighbours.states(&others);
                if !start.is_founded(&replies)? {
                    let obstacle = founding::other_cluster(&replies).unwrap_or(obstacle);
                    return Ok(Progress::Searching(obstacle));
                }
            }
        }
        let booted = bootstrap::found(&self.disk.config, &self.disk.dirs)?;
        self.finish(booted, None)
    }

    fn join(&mut self, neighbours: &mut dyn Neighbours) -> Result<Progress, Fatal> {
        let joined = self.joined.take().map_or_else(|| neighbours.own_entry(), Ok)?;
        let booted = bootstrap::join(&self.disk.config, &self.disk.dirs, &joined)?;
        joining_file::remove(&self.disk.dirs)?;
        self.finish(booted, joined.version)
    }

    fn read_files(&self) -> Result<Files, Fatal> {
        let Disk { config, dirs, .. } = &self.disk;
        etcd_directory::with_first_import(dirs, &config.migration, || Files::read(config, dirs))
    }

    fn open(&mut self, floor: Floor) -> Result<Progress, Fatal> {
        let Disk { config, dirs, intent, .. } = &self.disk;
        short_log::check_not_overwritten(dirs)?;
        let booted = self.read_files()?.boot(config, *intent, dirs, floor)?;
        self.finish(booted, None)
    }

    fn force(&mut self, neighbours: &mut dyn Neighbours, floor: Floor) -> Result<Progress, Fatal> {
        let files = self.read_files()?;
        if self.disk.saved.is_none() {
            // The forced entries would hide that the store was just restored.
            self.disk.saved = history_record::of_restored(&files, &self.disk.dirs, self.random)?;
        }
        let start = Start { config: &self.disk.config };
        let others =
            files.restored.machine.cluster().members().filter(|member| !start.is_own(member));
        let urls = others.flat_map(|member| member.peer_urls.clone()).collect();
        self.check_force(files.metadata.cluster_id, urls, neighbours)?;
        let booted = files.boot(&self.disk.config, self.disk.intent, &self.disk.dirs, floor)?;
        self.finish(booted, None)
    }

    fn search(
        &mut self,
        neighbours: &mut dyn Neighbours,
        time: Time,
    ) -> Result<Option<Progress>, Fatal> {
        let Disk { config, dirs, intent, .. } = &self.disk;
        let findings = match &mut self.search {
            Some(findings) => findings,
            none => none.insert(Findings {
                has_snapshot: self.founding.snapshot.is_some(),
                joining: if (Start { config }).other_members().next().is_none() {
                    joining_file::read(dirs)?
                } else {
                    None
                },
                removed_id: if intent.stays_removed {
                    search::removed_id(config, dirs)?
                } else {
                    None
                },
                ..search::own_findings(config, dirs)?
            }),
        };
        findings.listened = time.waited;
        match search::round(Start { config }, dirs, findings, neighbours)? {
            Ok(None) => {
                // The backup of a cluster that the others have just created is no obstacle.
                let is_founded =
                    findings.listed.iter().any(|(_, reply)| matches!(reply, Reply::Cluster(_)));
                let obstacle = match self.founding.missing_snapshot() {
                    None if !is_founded => self.founding.backup_obstacle()?,
                    missing => missing,
                };
                if let Some(obstacle) = obstacle {
                    return Ok(Some(Progress::Searching(obstacle)));
                }
                self.founding.restore(config, dirs)?;
                if findings.has_snapshot {
                    self.disk.refresh()?;
                } else {
                    self.peers = Peers::WillFound;
                }
            }
            Ok(joined) => (self.peers, self.joined) = (Peers::HaveAdmitted, joined),
            Err(obstacle) => return Ok(Some(Progress::Searching(obstacle))),
        }
        Ok(None)
    }

    /// Rejects a start without a log if the members in the flags contradict it.
    fn check_first_start(&mut self, neighbours: &mut dyn Neighbours) -> Result<(), Fatal> {
        if self.disk.intent.first_start == FirstStart::Found {
            let config = &self.disk.config;
            let initial = InitialMembers::of_config(config)?;
            let lists = neighbours.founders(&initial.other_urls())?;
            join::check_new(config, &initial, &lists)?;
            // A member with data has its id from there, and can be forced to continue alone.
            if self.disk.facts.store == Store::Missing {
                join::check_not_added(config, &initial, &lists)?;
            }
        }
        self.check_force(None, BTreeSet::new(), neighbours)
    }

    /// Rejects an effective `--force-new-cluster` if a member in the flags or at one of `urls` has a quorum, unless this
    /// is a copy with URLs of its own.
    fn check_force(
        &mut self,
        cluster_id: Option<u64>,
        mut urls: BTreeSet<String>,
        neighbours: &mut dyn Neighbours,
    ) -> Result<(), Fatal> {
        let Disk { config, intent, saved, .. } = &self.disk;
        if !intent.is_forced() {
            return Ok(());
        }
        let in_flags = || InitialMembers::of_config(config).ok()?.log_metadata().cluster_id;
        let (start, Some(cluster_id)) = (Start { config }, cluster_id.or_else(in_flags)) else {
            return Ok(());
        };
        urls.extend(start.other_members().flat_map(|(_, urls)| urls.clone()));
        let urls: Vec<_> =
            urls.into_iter().filter(|url| self.without_quorum.insert(url.clone())).collect();
        let history = saved.as_ref().map(|record| record.history.clone()).unwrap_or_default();
        let reports = neighbours.reports_with_quorum(&urls)?;
        start.check_force(cluster_id, &history, &reports).or_else(|refusal| {
            self.is_copy = start.is_apart_from(&reports, &self.disk.config.listen_urls);
            if self.is_copy { Ok(()) } else { Err(refusal) }
        })
    }

    fn helpers<'a>(&'a self, neighbours: &'a mut dyn Neighbours, time: Time) -> FromPeers<'a> {
        let Disk { config, dirs, repairs, intent, .. } = &self.disk;
        let now = u64::try_from(time.unix_millis / 1000).unwrap_or_default();
        FromPeers { config, intent: *intent, dirs, repairs, neighbours, now }
    }

    fn fetch_store(&mut self, neighbours: &mut dyn Neighbours, time: Time) -> Result<(), Fatal> {
        let is_diverged = self.disk.facts.store == Store::Diverged;
        match self.helpers(neighbours, time).fetch_store(self.disk.files(), is_diverged) {
            Ok(Fetched::Store) => self.disk.postpone(false)?,
            Ok(Fetched::Nothing) => self.peers = Peers::NoStore,
            Ok(Fetched::ProofOfLoss) => self.disk.facts.log = Log::Lost,
            Err(obstacle) => self.obstructed(obstacle),
        }
        Ok(())
    }

    fn take_new_id(&mut self, neighbours: &mut dyn Neighbours, time: Time) -> Result<(), Fatal> {
        let (mut peers, mut is_removed) = (self.helpers(neighbours, time), false);
        let joined = match self.disk.facts.plan {
            Plan::Admitted => peers.continue_new_id(),
            _ => peers.take_new_id(self.disk.files(), &mut is_removed),
        };
        let plan = self.disk.repairs.status().plan;
        if is_removed || (self.disk.facts.log == Log::OldCopy && plan.replacement.is_some()) {
            // A cluster of etcd needs several rounds, and the old id must not start after the first.
            self.disk.facts.log = Log::Lost;
        }
        match joined {
            Ok(joined) => (self.peers, self.joined) = (Peers::HaveAdmitted, Some(joined)),
            Err(obstacle) => self.obstructed(obstacle),
        }
        if plan.is_admitted() { self.disk.refresh() } else { Ok(()) }
    }

    fn obstructed(&mut self, obstacle: Obstacle) {
        self.peers = match obstacle {
            Obstacle::NoQuorum => Peers::NoQuorum,
            Obstacle::Temporary(_) => Peers::NotYet,
            Obstacle::Final(_) => Peers::Refuse,
        };
        self.obstacle = Some(obstacle);
    }

    fn report_obstacle(&mut self) {
        let reason = match self.obstacle.take() {
            Some(obstacle) => obstacle.to_string(),
            None if self.peers == Peers::NoStore => {
                go::error_text(&self.refusal(Cause::RepairFlag))
            }
            None => return,
        };
        self.disk.repairs.waits(Wait::Other(reason));
    }

    fn refusal(&mut self, cause: Cause) -> Fatal {
        match (cause, self.obstacle.take(), self.disk.damage.take()) {
            (Cause::Peers, Some(Obstacle::Final(error)), _) => error,
            (Cause::RepairFlag, _, Some(damage)) => {
                let commands =
                    Start { config: &self.disk.config }.replacement_commands(self.disk.files().id);
                let reason = format!(
                    "{}. --repair does not permit a new id, so {commands}",
                    damage.finding()
                );
                Fatal::Refused { field: "repair", reason }
            }
            (Cause::Damage, _, Some(damage)) => self.disk.arm_force_flag().err().unwrap_or(damage),
            _ => without_log::check_no_data(&self.disk.dirs)
                .err()
                .unwrap_or(Fatal::Ended { stage: "start" }),
        }
    }

    fn finish(
        &mut self,
        booted: Booted,
        joined_version: Option<Version>,
    ) -> Result<Progress, Fatal> {
        let Disk { config, dirs, repairs, intent, saved, facts, .. } = &self.disk;
        let record = history_record::for_start(
            config,
            *intent,
            &booted,
            saved.clone(),
            self.is_copy,
            self.random,
        )?;
        if facts.plan == Plan::Admitted {
            // Otherwise, only the new log would have the new id.
            history_file::write(dirs, &record)?;
        }
        if self.disk.config.bootstrap.initial_snapshot.is_some() {
            replaced::mark_others(&*dirs.history_fs, &config.data_dir);
        }
        if let Err(error) = short_log::note_place(config, dirs) {
            // A member must be able to start on a full disk, so that it can free space.
            // Manual (recovery): The member cannot write `member/wal-dir`, so a later start may not notice a forgotten
            // `--wal-dir`.
            // Remedy: Free space, or correct the permissions.
            tracing::warn!(error = go::error_text(&error), "failed to save the place of the log");
        }
        repairs.opened(intent.is_forced());
        journal::save(dirs, repairs)?;
        let (repairs, is_restart) = (Arc::clone(repairs), self.is_restart);
        Ok(Progress::Opened(Box::new(Opened {
            booted,
            record,
            repairs,
            is_restart,
            joined_version,
        })))
    }
}
