//! [`FromPeers`]: the repairs of a start that need other members. It gets their store, or a new id.

use super::new_id::{self, Obstacle};
use super::own_files::OwnFiles;
use super::{journal, whole_store};
use crate::config::Config;
use crate::damage::finding::{Cause, Finding, Part};
use crate::damage::repairs::{Repairs, Replacement};
use crate::data_dir::Dirs;
use crate::membership::decisions::{KnownCluster, Start};
use crate::membership::intent::Intent;
use crate::membership::join::JoinedCluster;
use crate::membership::neighbours::{ImageRefusal, ImageRequest, Neighbours};
use lineage::Relation;
use std::collections::BTreeSet;

const NO_ADDRESS: &str = "this member needs the other members, and neither its files nor its flags name them: start \
    them, so that they connect. If they are lost, restore a backup, or use `quorateutl salvage`";

/// One attempt to repair a member with the help of its peers.
pub(crate) struct FromPeers<'a> {
    pub config: &'a Config,
    pub intent: Intent,
    pub dirs: &'a Dirs,
    pub repairs: &'a Repairs,
    pub neighbours: &'a mut dyn Neighbours,
    /// The Unix time in seconds.
    pub now: u64,
}

/// The result of a request for a store.
pub(crate) enum Fetched {
    Store,
    /// No running member can ever send one.
    Nothing,
    /// A peer remembers votes or entries that the log lacks.
    ProofOfLoss,
}

impl FromPeers<'_> {
    /// Replaces the store by that of a peer. If it `is_diverged`, only the members that have contradicted it qualify.
    pub(crate) fn fetch_store(
        &mut self,
        files: &OwnFiles,
        is_diverged: bool,
    ) -> Result<Fetched, Obstacle> {
        let (reports, repairs) = (self.find_peers(files)?, self.repairs);
        let request = ImageRequest {
            id: files.id,
            ticket: repairs.ticket,
            index_min: files.log.data_start(),
            progress: files.progress(),
            accepts_lz4: true,
        };
        let (majority, mut failures) = (repairs.status().majority, Vec::new());
        for report in reports.iter().filter(|report| report.has_member(files.id)) {
            let url = &report.url;
            let mut witnesses =
                report.members.iter().filter(|member| majority.contains(&member.id)).peekable();
            if is_diverged
                && witnesses.peek().is_some()
                && !witnesses.any(|member| member.peer_urls.contains(url))
            {
                failures.push(format!("{url}: it was not a part of the majority"));
                continue;
            }
            let response = self.neighbours.image(url, &request);
            let reason = match response
                .map(|mut response| whole_store::receive(self.config, self.dirs, &mut response))
            {
                Ok(Ok(new)) if new.applied.index >= request.index_min => {
                    whole_store::install(self.dirs, files, &new)?;
                    repairs.replaced_data(url, self.now);
                    journal::save(self.dirs, repairs)?;
                    return Ok(Fetched::Store);
                }
                Ok(Ok(_)) => "its store is too old".to_owned(),
                Ok(Err(error)) => go::error_text(&error),
                Err(ImageRefusal::Other(reason)) => reason,
                Err(ImageRefusal::Unsupported) => continue,
                Err(ImageRefusal::HasForgotten) => return Ok(Fetched::ProofOfLoss),
            };
            failures.push(format!("{url}: {reason}"));
        }
        match (&reports[..], &failures[..]) {
            ([], _) => Err(Obstacle::NoQuorum),
            (_, []) => Ok(Fetched::Nothing),
            _ => Err(Obstacle::Temporary(format!(
                "no member has supplied its store: {}. Start all other members",
                failures.join("; ")
            ))),
        }
    }

    /// Has the cluster replace the member by a learner. Sets `is_removed` unless the cluster still has the old id after
    /// a request.
    pub(crate) fn take_new_id(
        &mut self,
        files: &OwnFiles,
        is_removed: &mut bool,
    ) -> Result<JoinedCluster, Obstacle> {
        let (reports, id) = (self.find_peers(files)?, files.id);
        self.repairs.needs_new_id(id);
        // After a linearizable read, the list of members is current.
        let current = reports.iter().find_map(|old| {
            let new =
                self.neighbours.has_quorum(&old.url).then(|| self.neighbours.report(&old.url))?;
            new.filter(|new| new.id == old.id)
        });
        let current = current.ok_or(Obstacle::NoQuorum)?;
        let plan = self.repairs.status().plan;
        let replacement =
            new_id::check(self.config, self.intent, plan, id, &current, self.neighbours);
        let joined = replacement.and_then(|replacement| self.join(replacement, &reports));
        *is_removed =
            !self.neighbours.report(&current.url).is_some_and(|report| report.has_member(id));
        joined.map_err(|obstacle| match obstacle {
            Obstacle::Temporary(reason) => self.waits(id, &reason),
            _ => obstacle,
        })
    }

    /// Continues after an earlier attempt that the cluster has admitted.
    pub(crate) fn continue_new_id(&mut self) -> Result<JoinedCluster, Obstacle> {
        let admitted = self.repairs.status().plan.replacement.expect("the member is admitted");
        let reports = admitted.peer_urls.iter().filter_map(|url| self.neighbours.report(url));
        let reports: Vec<_> = reports.filter(|report| report.id == admitted.cluster_id).collect();
        self.join(admitted, &reports)
    }

    fn join(
        &mut self,
        replacement: Replacement,
        reports: &[KnownCluster],
    ) -> Result<JoinedCluster, Obstacle> {
        if reports.is_empty() {
            return Err(Obstacle::NoQuorum);
        }
        let finding = format!("member {:x} cannot be repaired with its id", replacement.old_id);
        let joined = new_id::join(
            self.config,
            self.dirs,
            self.repairs,
            replacement,
            reports,
            self.neighbours,
        )?;
        // This finding ends when the new member has caught up.
        self.repairs.report(Finding::new(Part::Promises, Cause::Mismatch, finding));
        self.repairs.replaced_data("a new id", self.now);
        Ok(joined)
    }

    fn waits(&self, id: u64, reason: &str) -> Obstacle {
        let commands = Start { config: self.config }.replacement_commands(id);
        Obstacle::Temporary(format!("{reason}. Without waiting, {commands}"))
    }

    /// Returns the reports of the running members of this member's cluster, if it may replace its data today.
    fn find_peers(&mut self, files: &OwnFiles) -> Result<Vec<KnownCluster>, Obstacle> {
        if !self.repairs.may_replace_data(self.now) {
            let reason = "this member has replaced its data three times in a day, and waits until that day is over: check its disk";
            return Err(self.waits(files.id, reason));
        }
        let mut urls = files.peer_urls();
        urls.extend(
            Start { config: self.config }.other_members().flat_map(|(_, urls)| urls.clone()),
        );
        let (has_address, mut reports) = (!urls.is_empty(), Vec::new());
        let mut asked: BTreeSet<String> = self.config.advertise_peer_urls.iter().cloned().collect();
        // The founder of a cluster that has grown lists no other member in its flags.
        let mut callers = self.neighbours.callers().into_iter().flat_map(|caller| caller.urls);
        while let Some(url) =
            urls.pop_first().or_else(|| callers.next().filter(|_| reports.is_empty()))
        {
            if asked.insert(url.clone())
                && let Some(report) =
                    self.neighbours.report(&url).filter(|report| self.is_own(files, report))
            {
                urls.extend(report.members.iter().flat_map(|member| member.peer_urls.clone()));
                reports.push(report);
            }
        }
        if has_address || !reports.is_empty() {
            Ok(reports)
        } else {
            Err(Obstacle::Temporary(NO_ADDRESS.to_owned()))
        }
    }

    /// Returns true if a report is about the cluster of these files, and that cluster has not expelled the member.
    fn is_own(&self, files: &OwnFiles, report: &KnownCluster) -> bool {
        let started = self.repairs.status().plan.replacement;
        let theirs = report.identity.as_ref().map(|identity| &identity.history);
        let relation =
            files.record.as_ref().zip(theirs).map(|(own, theirs)| theirs.relation(&own.history));
        let is_same_cluster = match files.cluster_id.or(started.map(|started| started.cluster_id)) {
            Some(id) => id == report.id,
            None => relation == Some(Relation::Same) || report.has_member(files.id),
        };
        is_same_cluster
            && relation != Some(Relation::Different)
            && !theirs.is_some_and(|history| history.has_expelled(files.id))
    }
}
