//! Replaces a member that has lost votes or entries by a learner with a new id.
//!
//! The cluster makes the change first. Only then is the data set aside, so a refusal leaves it as it is.

use super::journal;
use crate::config::Config;
use crate::damage::repairs::{Plan, Repairs, Replacement};
use crate::data_dir::{Dirs, removed_data};
use crate::error::Fatal;
use crate::membership::decisions::{KnownCluster, Start};
use crate::membership::intent::Intent;
use crate::membership::join::JoinedCluster;
use crate::membership::neighbours::{Neighbours, Refusal};
use member::Member;

/// The reason why a repair cannot proceed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error(
        "this member needs the other members, and they have no quorum: start them. If they are damaged too, restart an \
         intact one with --force-new-cluster, restore a backup, or use `quorateutl salvage`"
    )]
    NoQuorum,
    /// Another reason that can end without an operator.
    #[error("{0}")]
    Temporary(String),
    /// An operator must decide.
    #[error("{}", go::error_text(.0))]
    Final(Fatal),
}

impl From<Fatal> for Obstacle {
    fn from(error: Fatal) -> Self {
        Self::Final(error)
    }
}

/// Checks that the member `id` may be replaced. `cluster` is the report of a member that has a quorum.
pub(super) fn check(
    config: &Config,
    intent: Intent,
    plan: Plan,
    id: u64,
    cluster: &KnownCluster,
    neighbours: &mut dyn Neighbours,
) -> Result<Replacement, Obstacle> {
    let start = Start { config };
    let started = plan.replacement.filter(|started| started.old_id == id);
    let old = cluster.members.iter().find(|member| member.id == id);
    let refusal = |reason: &str| {
        let reason = format!("the data of member {id:x} is damaged or outdated, and {reason}");
        Err(Fatal::Lost { path: config.data_dir.clone(), reason }.into())
    };
    match old {
        Some(old) if !start.is_own(old) => {
            return refusal(
                "the cluster has other peer URLs for it than --initial-advertise-peer-urls",
            );
        }
        None if started.is_none() && !intent.rejoins => {
            return refusal("the member was removed from its cluster");
        }
        None if started.is_none()
            && intent.stays_removed
            && start.check_return(id, std::slice::from_ref(cluster)).is_err() =>
        {
            return refusal(&format!(
                "the member was removed from its cluster. To let it join again, {}",
                start.replacement_commands(id)
            ));
        }
        _ => {}
    }
    if config.advertise_peer_urls.iter().any(|url| neighbours.report(url).is_some()) {
        return refusal("another process runs at its peer URL");
    }
    let others: Vec<&Member> =
        cluster.members.iter().filter(|member| !start.is_own(member)).collect();
    if others.iter().filter(|member| member.is_learner).count() >= config.raft.max_learners {
        let reason =
            "the cluster has as many learners as --max-learners permits: promote or remove one";
        return Err(Obstacle::Temporary(reason.to_owned()));
    }
    // Once the old id is removed, the cluster needs the new member more than before. A learner from an
    // unfinished repair takes the place that another damaged member needs.
    if old.is_some_and(|old| !(old.is_learner && plan.must_promote)) && !intent.rejoins {
        for voter in others.iter().filter(|member| !member.is_learner) {
            // Two damaged members of five must not wait for each other.
            let is_known = |url: &String| {
                neighbours.has_quorum(url) || neighbours.lost_id(url) == Some(voter.id)
            };
            if !voter.peer_urls.iter().any(is_known) {
                return Err(Obstacle::Temporary(format!(
                    "the member {:?} ({:x}) is not healthy: start it",
                    voter.name, voter.id
                )));
            }
        }
    }
    Ok(started.unwrap_or_else(|| Replacement {
        old_id: id,
        cluster_id: cluster.id,
        peer_urls: others.iter().flat_map(|member| member.peer_urls.clone()).collect(),
        is_voter: plan.must_promote || old.is_none_or(|old| !old.is_learner),
        is_admitted: false,
    }))
}

/// Requests the new id, and empties the member's directories.
pub(super) fn join(
    config: &Config,
    dirs: &Dirs,
    repairs: &Repairs,
    mut replacement: Replacement,
    reports: &[KnownCluster],
    neighbours: &mut dyn Neighbours,
) -> Result<JoinedCluster, Obstacle> {
    let save = |replacement: &Replacement| {
        repairs.requests_new_id(replacement.clone());
        dirs.fs.create_dir_all(&dirs.member).map_err(Fatal::disk(&dirs.member))?;
        journal::save(dirs, repairs)
    };
    // Without this record, the next start would take the removal for the decision of an operator.
    save(&replacement)?;
    let never_started = false;
    let joined = neighbours.admit(reports, never_started).map_err(|refusal| match refusal {
        Refusal::NoLeader => Obstacle::Temporary("the cluster has no leader".to_owned()),
        Refusal::Other(reason) => Obstacle::Temporary(reason),
    })?;
    // The leader keeps the entry of a member of which it knows no activity. That is no proof for a voter.
    if joined.id == replacement.old_id
        && joined.members.iter().any(|own| own.id == joined.id && !own.is_learner)
    {
        return Err(Obstacle::Temporary(
            "the leader does not know that this member has run before".to_owned(),
        ));
    }
    replacement.is_admitted = true;
    save(&replacement)?;
    if config.wal_dir.is_some() {
        wal::internal::set_aside(&*dirs.fs, &dirs.wal).map_err(Fatal::from)?;
    }
    if dirs.exists(&dirs.snap)? || dirs.has_store() || dirs.has_log()? {
        let config = Config { wal_dir: None, ..config.clone() };
        removed_data::try_set_aside(&*dirs.fs, &config).map_err(Fatal::disk(&dirs.member))?;
    }
    journal::carry_over(dirs)?;
    Ok(joined)
}
