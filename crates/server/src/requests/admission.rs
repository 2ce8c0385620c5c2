//! The leader's half of an admission: it gives a member without data an entry in the list of members.
//! `boot/auto_join/admission.rs` sends the request.

use crate::membership::decisions::shares_url;
use crate::membership::join::was_active;
use crate::queues::driver::Input;
use crate::shared::Shared;
use crate::{AutomaticChange, Error, Server};
use member::{Cluster, Member};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::sync::oneshot;

/// The knowledge of a leader about the member whose peer URL an applicant has.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Predecessor {
    pub id: u64,
    /// Whether it may have voted or acknowledged entries.
    pub has_been_active: bool,
    /// Whether it is the leader, or has a working connection to it.
    pub runs: bool,
    /// Whether the applicant is the process at this member's URL. Silence there is no proof: the member may be
    /// restarting, and the applicant may be an old copy elsewhere.
    pub is_applicant_at_url: bool,
}

/// The change that admits an applicant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The applicant uses the entry with this id.
    Use(u64),
    /// A learner is added.
    Add,
    /// The member with this id is removed, and a learner is added.
    Replace(u64),
}

pub(crate) fn predecessor_of<'a>(cluster: &'a Cluster, applicant: &Member) -> Option<&'a Member> {
    cluster.members().find(|member| shares_url(member, &applicant.peer_urls))
}

pub(crate) fn decide(
    cluster: &Cluster,
    old: Option<Predecessor>,
    max_learners: usize,
) -> Result<Admission, Error> {
    let Some(old) = old else { return Ok(Admission::Add) };
    let id = member::format_id(old.id);
    let other_learners = cluster.members().filter(|other| other.is_learner && other.id != old.id);
    if !old.has_been_active {
        Ok(Admission::Use(old.id))
    } else if old.runs {
        Err(Error::Other(format!(
            "member {id} has one of these peer URLs, and still runs: use another URL, or stop that member"
        )))
    } else if other_learners.count() >= max_learners {
        Err(api::Error::TooManyLearners.into())
    } else if !old.is_applicant_at_url {
        Err(Error::Other(format!(
            "the leader does not reach this process at the peer URL of member {id}: if that member has moved \
             to another machine, stop this process. Otherwise, make the URL lead here"
        )))
    } else {
        Ok(Admission::Replace(old.id))
    }
}

/// Returns true if `old` may have acknowledged entries or voted. `new` is the same member without its data, and
/// `matched` is the last index that `old` has acknowledged to this leader.
pub(crate) fn has_been_active(
    shared: &Shared,
    old: &Member,
    new: &Member,
    matched: Option<u64>,
) -> bool {
    // The cluster's version can mislead after a restore (`Start::was_active`). So it counts only if `new` has no client
    // URLs, whose publication would show an earlier start.
    let version = shared.cluster().version().filter(|_| new.client_urls.is_empty());
    // A member publishes its name and URLs only after it has connected and acknowledged its first log entries.
    was_active(old, version)
        || matched.is_some_and(|matched| matched > 0)
        || shared.history.guard().has_met(old.id)
}

impl Server {
    /// Admits the member `new`, which has no data, and returns all members. This member must be the leader.
    ///
    /// # Errors
    /// [`api::Error::NotLeader`], and those of [`decide`], [`Server::add_member`] and [`Server::remove_member`].
    pub(crate) async fn admit_member(
        &self,
        new: &Member,
        ticket: Option<u64>,
    ) -> Result<Arc<Cluster>, Error> {
        if !self.leads() {
            return Err(api::Error::NotLeader.into());
        }
        // Wait until this member has applied all committed membership changes.
        self.linearizable().await?;
        let cluster = self.cluster();
        let old = match predecessor_of(&cluster, new) {
            Some(old) => Some(self.examine_predecessor(old, new, ticket).await?),
            None => None,
        };
        match decide(&cluster, old, self.config().max_learners)? {
            Admission::Use(_) => return Ok(cluster),
            Admission::Add => {}
            Admission::Replace(id) => {
                tracing::warn!(
                    member_id = member::format_id(id),
                    name = cluster.member(id).map(|old| &*old.name),
                    "a member is rejoining without its data: removing it and adding it as a learner"
                );
                self.make_automatic_change(AutomaticChange::Remove(id)).await?;
            }
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // The id is derived from the URLs and the time, so it differs from the old id. The member publishes its name
        // at its first start.
        let learner = Member::new("", new.peer_urls.clone(), "", Some(now.as_secs()));
        let learner = Member { is_learner: true, ..learner };
        self.make_automatic_change(AutomaticChange::Add(&learner)).await?;
        self.shared.changes.promotions.record_admission(learner.id);
        Ok(self.cluster())
    }

    async fn examine_predecessor(
        &self,
        old: &Member,
        new: &Member,
        ticket: Option<u64>,
    ) -> Result<Predecessor, Error> {
        let (reply, positions) = oneshot::channel();
        self.send_to_driver(Input::LogPositions { id: old.id, reply })?;
        let (matched, _) =
            positions.await.map_err(|_| api::Error::Stopped)?.ok_or(api::Error::NotLeader)?;
        let has_been_active = has_been_active(&self.shared, old, new, matched);
        let runs = old.id == self.id() || self.transport.active_since(old.id).is_some();
        let is_applicant_at_url = match ticket {
            Some(ticket) => has_been_active && !runs && self.is_ticket_of(old.id, ticket).await,
            // Compat: earlier releases send no ticket.
            None => true,
        };
        Ok(Predecessor { id: old.id, has_been_active, runs, is_applicant_at_url })
    }
}
