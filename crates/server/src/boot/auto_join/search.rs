//! One round of `--initial-cluster-state auto`: a member without data collects the states of the other members, and lets
//! `decisions.rs` evaluate them.

use super::joining_file;
use crate::config::Config;
use crate::data_dir::{Dirs, Layout, history_file, removed_data};
use crate::error::Fatal;
use crate::membership::callers::Caller;
use crate::membership::decisions::{Decision, Findings, Reply, Start};
use crate::membership::initial_members::InitialMembers;
use crate::membership::join::JoinedCluster;
use crate::membership::neighbours::{Neighbours, Refusal};

/// The reason why a member without data has to wait.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The cluster with this id exists, but the requests for admission have found no leader. Either an election is in
    /// progress, or no majority of the voters runs.
    NoLeader { cluster: u64 },
    /// The members could found their cluster, but it would lack the data of its backup.
    NeedsRestore(String),
    /// The members could found their cluster, but no listing of its backup has succeeded yet.
    UnlistedBackup { error: Option<String> },
    /// Another reason. The details can differ from round to round.
    Other { reason: String, details: String },
}

impl Obstacle {
    /// Returns the text for an obstacle that concerns a restore, and can last until an operator acts.
    pub(crate) fn restore_reason(&self) -> Option<String> {
        match self {
            Self::NeedsRestore(reason) => Some(reason.clone()),
            Self::UnlistedBackup { error } => Some(format!(
                "this member has no data, and the target of --backup-to may have a backup, but it cannot be listed: {}. \
                 Check the target and its credentials. To start empty in any case, restart the members with \
                 --wait-for-restore=false",
                error.as_deref().unwrap_or("it has not responded yet")
            )),
            Self::NoLeader { .. } | Self::Other { .. } => None,
        }
    }
}

/// Returns the findings that need no request.
pub(crate) fn own_findings(config: &Config, dirs: &Dirs) -> Result<Findings, Fatal> {
    let has_set_aside_data =
        removed_data::exists(&*dirs.fs, config).map_err(Fatal::disk(&config.data_dir))?;
    let mut findings = Findings { has_set_aside_data, ..Findings::default() };
    if config.bootstrap.initial_cluster.urls.contains_key(&config.name) {
        findings.new_cluster_id = InitialMembers::of_config(config)?.log_metadata().cluster_id;
    }
    Ok(findings)
}

/// Returns the id of the data that was last set aside, unless the reason for that was a loss of votes or entries.
pub(crate) fn removed_id(config: &Config, dirs: &Dirs) -> Result<Option<u64>, Fatal> {
    let record = history_file::read(&*dirs.history_fs, &Layout::of(config).set_aside().history)?;
    Ok(record.filter(|record| !record.has_forgotten).map(|record| record.id))
}

/// Puts the replies of the other members into `findings`, and requests admission if a cluster exists. Returns the joined
/// cluster, or `None` if this member must start as an initial member, from its flags. Fails for a member that stays removed.
pub(crate) fn round(
    start: Start<'_>,
    dirs: &Dirs,
    findings: &mut Findings,
    neighbours: &mut dyn Neighbours,
) -> Result<Result<Option<JoinedCluster>, Obstacle>, Fatal> {
    let (names, listed): (Vec<_>, Vec<_>) =
        start.other_members().map(|(name, urls)| (name.clone(), urls.clone())).unzip();
    findings.listed = names.into_iter().zip(neighbours.states(&listed)).collect();
    let callers = neighbours
        .callers()
        .into_iter()
        .chain(findings.joining.clone())
        .filter(|caller| !listed.contains(&caller.urls));
    let (ids, urls): (Vec<_>, Vec<_>) =
        callers.map(|caller| (caller.cluster_id, caller.urls)).unzip();
    let replies = urls.iter().map(|urls| urls.join(",")).zip(neighbours.states(&urls));
    // A member of another cluster can have an outdated address of one of its peers. But the flags of a member that lists only
    // itself do not show the id of a cluster that it has joined.
    let matters = |(id, (_, reply)): &(u64, (String, Reply))| {
        Some(*id) == findings.new_cluster_id
            || listed.is_empty()
            || !matches!(reply, Reply::Failed(_))
    };
    findings.callers =
        ids.into_iter().zip(replies).filter(matters).map(|(_, reply)| reply).collect();
    let (reports, never_started): (Vec<_>, _) = match start.without_data(findings) {
        Decision::Found => return Ok(Ok(None)),
        Decision::Wait { reason, details } => return Ok(Err(Obstacle::Other { reason, details })),
        Decision::Join { reports, may_found } => {
            (reports.into_iter().cloned().collect(), may_found)
        }
    };
    // Only the first reports count, because an admission itself can remove this member's entry.
    if let Some(id) = findings.removed_id.take() {
        start.check_return(id, &reports)?;
    }
    if listed.is_empty() && findings.joining.is_none() {
        let others = reports[0].members.iter().filter(|member| !start.is_own(member));
        let urls = others.flat_map(|member| member.peer_urls.clone()).collect();
        let cluster = Caller { cluster_id: reports[0].id, urls };
        joining_file::write(dirs, &cluster)?;
        findings.joining = Some(cluster);
    }
    Ok(match neighbours.admit(&reports, never_started) {
        Ok(joined) => Ok(Some(joined)),
        Err(Refusal::NoLeader) if never_started => Ok(None),
        Err(Refusal::NoLeader) => Err(Obstacle::NoLeader { cluster: reports[0].id }),
        Err(Refusal::Other(details)) => {
            let reason = "the cluster does not accept this member yet".to_owned();
            Err(Obstacle::Other { reason, details })
        }
    })
}
