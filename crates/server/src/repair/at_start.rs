//! [`Opening`]: opens a data directory, and repairs it on the way.
//!
//! ```text
//! open --damage--> own files ---> store of a peer ---> new id ---> wait, and change nothing
//!   ^------------------'------------------'--------------'
//! ```
//! Each step is tried only if the earlier ones cannot help. This file has no clock and no network of its own, so the
//! simulator runs it too.

use super::findings::{Part, Replacement};
use super::neighbours::{ImageRefusal, ImageRequest, Neighbours};
use super::new_id::{self, Obstacle};
use super::own_files::{OwnFiles, store_verifies};
use super::{journal, whole_store};
use crate::boot::bootstrap::Booted;
use crate::boot::checked::{boot, is_forced, saved_record};
use crate::boot::decisions::{KnownCluster, Start};
use crate::boot::join::JoinedCluster;
use crate::data_dir::Dirs;
use crate::data_dir::history_file;
use crate::{Config, Fatal, RepairMode};
use lineage::{Exit, Record, Relation};
use std::collections::BTreeSet;

/// A start that is in progress.
pub(crate) struct Opening {
    config: Config,
    dirs: Dirs,
    joined: Option<JoinedCluster>,
    random: u64,
    need: Option<Need>,
    /// The parts that this start has tried to repair from the member's own files.
    tried: BTreeSet<Part>,
    /// Whether the member starts with the damage that its previous process has found.
    tolerates_findings: bool,
}

/// Damage that only other members can repair.
struct Need {
    part: Part,
    files: OwnFiles,
    error: Fatal,
    /// Whether the member can run with the damage.
    is_tolerable: bool,
}

impl Opening {
    /// The journal must be loaded. The arguments are those of [`boot`].
    pub(crate) fn new(
        config: Config,
        dirs: Dirs,
        joined: Option<JoinedCluster>,
        random: u64,
    ) -> Self {
        Self {
            config,
            dirs,
            joined,
            random,
            need: None,
            tried: BTreeSet::new(),
            tolerates_findings: false,
        }
    }

    /// Returns the opened member, or `None` if it waits for other members. `now` is the Unix time in seconds.
    pub(crate) fn advance(
        &mut self,
        neighbours: &mut dyn Neighbours,
        now: u64,
    ) -> Result<Option<(Booted, Record)>, Fatal> {
        let plan = self.dirs.repairs.status().plan;
        let repaired =
            if let Some(admitted) = plan.replacement.filter(|started| started.is_admitted) {
                let reports = admitted.peer_urls.iter().filter_map(|url| neighbours.report(url));
                let reports: Vec<_> =
                    reports.filter(|report| report.id == admitted.cluster_id).collect();
                self.join(admitted, &reports, neighbours, now)
            } else {
                if let Some(opened) = self.open()? {
                    return Ok(Some(opened));
                }
                let mut need = self.need.take().expect("otherwise, the directory is open");
                let mut repaired = self.repair_from_peers(&mut need, neighbours, now);
                self.tolerates_findings = need.is_tolerable;
                if let (Err(Obstacle::Final(error)), true) = (&repaired, need.is_tolerable) {
                    repaired = Err(Obstacle::Temporary(go::error_text(error)));
                }
                self.need = (repaired.is_err() && !need.is_tolerable).then_some(need);
                repaired
            };
        match repaired {
            Ok(()) => self.open(),
            Err(Obstacle::Final(error)) => Err(error),
            Err(Obstacle::Temporary(reason)) => {
                self.dirs.repairs.waits(&reason);
                if self.tolerates_findings { self.open() } else { Ok(None) }
            }
        }
    }

    pub(crate) fn ticket(&self) -> u64 {
        self.dirs.repairs.ticket
    }

    /// Makes the next attempt read the files again, and not rely on the damage that an earlier one has found.
    pub(crate) fn read_again(&mut self) {
        self.need = None;
    }

    /// Returns the error for a caller that cannot wait.
    pub(crate) fn into_error(self) -> Fatal {
        let reason = self.dirs.repairs.status().waits_for.unwrap_or_default();
        self.need.map_or(Fatal::Lost { path: self.config.data_dir, reason }, |need| need.error)
    }

    /// Opens the directory with the repairs that need no peer. Sets `need` if these are not enough.
    fn open(&mut self) -> Result<Option<(Booted, Record)>, Fatal> {
        if self.need.is_none() && !self.tolerates_findings {
            self.withdraw_disproved_finding();
        }
        while self.need.is_none() {
            if let Some((part, error)) = self.earlier_finding()? {
                self.repair_from_own_files(Some(part), error)?;
                continue;
            }
            let is_forced = is_forced(&self.config, &self.dirs)?;
            match boot(&self.config, self.dirs.clone(), self.joined.take(), self.random) {
                Ok(opened) => return self.finish(opened, is_forced).map(Some),
                Err(error) if error.is_damage() => self.repair_from_own_files(None, error)?,
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Withdraws a finding about the store if all of it can be read now. Its cause was an error that has passed.
    fn withdraw_disproved_finding(&self) {
        let repairs = &self.dirs.repairs;
        if repairs.has(Part::Store) && store_verifies(&self.config, &self.dirs) {
            repairs.update(|status| status.plan.is_store_unusable = false);
            for part in [Part::Records, Part::Store] {
                repairs.repaired(part, "the store, which is readable again");
            }
        }
    }

    fn finish(&self, opened: (Booted, Record), is_forced: bool) -> Result<(Booted, Record), Fatal> {
        if is_forced {
            self.dirs.repairs.repaired(Part::State, "--force-new-cluster");
            self.dirs.repairs.update(|status| status.plan.replacement = None);
        }
        if self.dirs.repairs.status().plan.is_admitted() {
            // Otherwise, only the new log would have the new id.
            history_file::write(&self.dirs, &opened.1)?;
        }
        self.dirs.repairs.update(|status| {
            (status.lost_id, status.plan.is_store_unusable, status.plan.lost_index) =
                (None, false, 0);
            if let Some(admitted) = status.plan.replacement.take_if(|started| started.is_admitted) {
                status.plan.must_promote = admitted.is_voter;
            }
        });
        journal::save(&self.dirs).map(|()| opened)
    }

    /// Returns the damage that the previous process has found, and that opening the files need not reveal.
    fn earlier_finding(&self) -> Result<Option<(Part, Fatal)>, Fatal> {
        let (damage, start) = (self.dirs.repairs.status().damage, Start { config: &self.config });
        if damage.is_empty() || self.tolerates_findings || self.joined.is_some() {
            return Ok(None);
        }
        let lost = |reason| Fatal::Lost { path: self.config.data_dir.clone(), reason };
        let plan = self.dirs.repairs.status().plan;
        if !self.dirs.has_log()? {
            // The flags would give the member its first id again.
            let error = plan
                .must_promote
                .then(|| lost("the log of the member's new id is missing".to_owned()));
            return Ok(error.map(|error| (Part::Promises, error)));
        }
        let record = saved_record(&self.dirs)?;
        if start.forces(record.as_ref()) {
            return Ok(None);
        }
        // Once the member has requested a new id, the old one may be removed at any time.
        let is_replaced = plan
            .replacement
            .zip(record.as_ref())
            .is_some_and(|(started, record)| started.old_id == record.id);
        let lacks_entry = plan.lost_index > 0
            && wal::Remains::read(&*self.dirs.fs, &self.dirs.wal, Some(plan.lost_index))?
                .last_index()
                < plan.lost_index;
        if let Some(reason) = damage.get(&Part::Promises).filter(|_| is_replaced || lacks_entry) {
            return Ok(Some((Part::Promises, lost(reason.clone()))));
        }
        if let Some(record) =
            record.filter(|record| record.has_forgotten && damage.contains_key(&Part::Promises))
        {
            return Ok(Some((Part::Promises, start.refusal(record.id, Exit::RolledBack))));
        }
        let matters = |part: &Part| {
            *part == Part::State
                || (self.config.repair != RepairMode::Off && !self.tried.contains(part))
        };
        let mut parts = [Part::State, Part::Store, Part::Log].into_iter().filter(matters);
        Ok(parts.find_map(|part| Some((part, lost(damage.get(&part)?.clone())))))
    }

    /// Makes one repair, or sets `need`. `earlier` is the part of an earlier finding. Returns `error` if no repair applies.
    fn repair_from_own_files(&mut self, earlier: Option<Part>, error: Fatal) -> Result<(), Fatal> {
        let (config, dirs) = (&self.config, &self.dirs);
        // A missing log may be a wrong mount, and an intact but short one a wrong --wal-dir.
        let may_be_elsewhere = !dirs.has_log()?
            || (config.wal_dir.is_some() && matches!(error, Fatal::LogBehindStore { .. }));
        if config.repair == RepairMode::Off || (may_be_elsewhere && !config.auto_join) {
            return Err(error);
        }
        let Some(files) = OwnFiles::read(config, dirs)? else { return Err(error) };
        if let Some(record) =
            files.record.clone().filter(|record| record.had_force_flag && !config.force_new_cluster)
        {
            // A start without the flag arms it again, also if the member cannot start.
            history_file::write(dirs, &Record { had_force_flag: false, ..record })?;
        }
        let part = files.damaged_part().max(earlier.unwrap_or(Part::Log));
        dirs.repairs.report(part, &error.finding());
        if part == Part::Promises && !files.is_alone {
            dirs.repairs.update(|status| {
                status.plan.lost_index = status.plan.lost_index.max(files.lost_index())
            });
        }
        journal::save(dirs)?;
        if self.tried.insert(part) {
            if part == Part::Log {
                files.repair_log(dirs)?;
                dirs.repairs.repaired(part, "the member's store");
                return Ok(());
            }
            if part == Part::Store && files.repair_store(dirs)? {
                dirs.repairs.repaired(part, "the member's log");
                return Ok(());
            }
        }
        let is_tolerable = earlier == Some(Part::Store)
            && files.damaged_part() == Part::Log
            && !dirs.repairs.status().plan.is_store_unusable;
        if !files.is_alone {
            self.need = Some(Need { part: part.max(Part::Store), files, error, is_tolerable });
        } else if !is_tolerable {
            return Err(error);
        }
        Ok(())
    }

    fn repair_from_peers(
        &mut self,
        need: &mut Need,
        neighbours: &mut dyn Neighbours,
        now: u64,
    ) -> Result<(), Obstacle> {
        let id = need.files.id;
        let commands = Start { config: &self.config }.replacement_commands(id);
        let waits =
            |reason: &str| Obstacle::Temporary(format!("{reason}. Without waiting, {commands}"));
        if !self.dirs.repairs.may_replace_data(now) {
            return Err(waits(
                "this member has replaced its data three times in a day, and waits until that day is over: check its disk",
            ));
        }
        let reports = self.reports(&need.files, neighbours);
        let start = Start { config: &self.config };
        if reports.is_empty()
            && need.files.peers.is_empty()
            && start.other_members().next().is_none()
        {
            return Err(Obstacle::Temporary(NO_ADDRESS.to_owned()));
        }
        if need.part != Part::Promises && self.fetch_store(need, &reports, neighbours, now)? {
            return Ok(());
        }
        if self.config.repair != RepairMode::All {
            let reason = format!(
                "{}. --repair does not permit a new id, so {commands}",
                need.error.finding()
            );
            return Err(Fatal::Config { field: "repair", reason }.into());
        }
        self.dirs.repairs.update(|status| status.lost_id = Some(id));
        // After a linearizable read, the list of members is current.
        let current = reports.iter().find_map(|old| {
            neighbours
                .has_quorum(&old.url)
                .then(|| neighbours.report(&old.url))?
                .filter(|new| new.id == old.id)
        });
        let Some(current) = current else {
            // A member on an old copy of its disk has an intact log, which the others may need (`lineage`).
            need.is_tolerable |=
                !need.error.is_damage() && self.dirs.repairs.status().plan.replacement.is_none();
            return Err(Obstacle::Temporary(NO_QUORUM.to_owned()));
        };
        let replacement = new_id::check(&self.config, &self.dirs, id, &current, neighbours);
        let joined =
            replacement.and_then(|replacement| self.join(replacement, &reports, neighbours, now));
        // A cluster of etcd needs several rounds, and the old id must not start after the first.
        need.is_tolerable &=
            neighbours.report(&current.url).is_some_and(|report| report.has_member(id));
        joined.map_err(|obstacle| match obstacle {
            Obstacle::Temporary(reason) => waits(&reason),
            Obstacle::Final(_) => obstacle,
        })
    }

    /// Returns the reports of the running members of this member's cluster.
    fn reports(&self, files: &OwnFiles, neighbours: &mut dyn Neighbours) -> Vec<KnownCluster> {
        let start = Start { config: &self.config };
        let started = self.dirs.repairs.status().plan.replacement;
        let cluster_id = files.cluster_id.or(started.map(|started| started.cluster_id));
        let is_own = |report: &KnownCluster| {
            let histories = files.record.as_ref().zip(report.identity.as_ref());
            let has_same_history = histories
                .is_some_and(|(own, other)| own.history.relation(&other.history) == Relation::Same);
            cluster_id.map_or(has_same_history || report.has_member(files.id), |id| id == report.id)
                && files
                    .record
                    .as_ref()
                    .is_none_or(|record| !report.has_other_history_than(&record.history))
                && report
                    .identity
                    .as_ref()
                    .is_none_or(|identity| !identity.history.has_expelled(files.id))
        };
        let mut urls: BTreeSet<String> = files
            .peers
            .values()
            .chain(start.other_members().map(|(_, urls)| urls))
            .flatten()
            .cloned()
            .collect();
        let mut asked: BTreeSet<String> = self.config.advertise_peer_urls.iter().cloned().collect();
        let mut reports = Vec::new();
        // The founder of a cluster that has grown lists no other member in its flags.
        let mut callers =
            self.dirs.repairs.callers.recent().into_iter().flat_map(|caller| caller.urls);
        while let Some(url) =
            urls.pop_first().or_else(|| callers.next().filter(|_| reports.is_empty()))
        {
            if asked.insert(url.clone())
                && let Some(report) = neighbours.report(&url).filter(is_own)
            {
                urls.extend(report.members.iter().flat_map(|member| member.peer_urls.clone()));
                reports.push(report);
            }
        }
        reports
    }

    /// Replaces the store by that of a peer. Returns false if only a new id can help.
    fn fetch_store(
        &self,
        need: &mut Need,
        reports: &[KnownCluster],
        neighbours: &mut dyn Neighbours,
        now: u64,
    ) -> Result<bool, Obstacle> {
        let (files, repairs) = (&need.files, &self.dirs.repairs);
        let request = ImageRequest {
            id: files.id,
            ticket: repairs.ticket,
            index_min: files.log.data_start(),
            progress: files.progress(),
        };
        let majority = repairs.status().majority;
        let mut failures = Vec::new();
        for report in reports.iter().filter(|report| report.has_member(files.id)) {
            let url = &report.url;
            let mut witnesses =
                report.members.iter().filter(|member| majority.contains(&member.id)).peekable();
            if need.part == Part::State
                && witnesses.peek().is_some()
                && !witnesses.any(|member| member.peer_urls.contains(url))
            {
                failures.push(format!("{url}: it was not a part of the majority"));
                continue;
            }
            let reason = match neighbours
                .image(url, &request)
                .map(|mut response| whole_store::receive(&self.config, &self.dirs, &mut response))
            {
                Ok(Ok(new)) if new.applied.index >= request.index_min => {
                    whole_store::install(&self.dirs, files, &new)?;
                    repairs.replaced_data(url, now);
                    return Ok(journal::save(&self.dirs).map(|()| true)?);
                }
                Ok(Ok(_)) => "its store is too old".to_owned(),
                Ok(Err(error)) => go::error_text(&error),
                Err(ImageRefusal::Other(reason)) => reason,
                Err(ImageRefusal::Unsupported) => continue,
                Err(ImageRefusal::HasForgotten) => {
                    (need.part, need.is_tolerable) = (Part::Promises, false);
                    return Ok(false);
                }
            };
            failures.push(format!("{url}: {reason}"));
        }
        match (reports, &failures[..]) {
            ([], _) => Err(Obstacle::Temporary(NO_QUORUM.to_owned())),
            (_, []) => Ok(false),
            _ => Err(Obstacle::Temporary(format!(
                "no member has supplied its store: {}. Start all other members",
                failures.join("; ")
            ))),
        }
    }

    fn join(
        &mut self,
        replacement: Replacement,
        reports: &[KnownCluster],
        neighbours: &mut dyn Neighbours,
        now: u64,
    ) -> Result<(), Obstacle> {
        if reports.is_empty() {
            return Err(Obstacle::Temporary(NO_QUORUM.to_owned()));
        }
        let finding = format!("member {:x} cannot be repaired with its id", replacement.old_id);
        self.joined =
            Some(new_id::join(&self.config, &self.dirs, replacement, reports, neighbours)?);
        // This finding ends when the new member has caught up.
        self.dirs.repairs.report(Part::Promises, &finding);
        self.dirs.repairs.replaced_data("a new id", now);
        Ok(())
    }
}

const NO_ADDRESS: &str = "this member needs the other members, and neither its files nor its flags name them: start \
    them, so that they connect. If they are lost, restore a backup, or use `quorateutl salvage`";

const NO_QUORUM: &str = "this member needs the other members, and they have no quorum: start them. If they are damaged \
    too, restart an intact one with --force-new-cluster, restore a backup, or use `quorateutl salvage`";
