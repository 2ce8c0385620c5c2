//! `--initial-cluster-state auto`: a member without data joins the cluster of the other initial members, and creates it
//! only if none of them has data either.
//!
//! ```text
//! no data --> request to all others --+-- one has a cluster ---> admission by the leader --> learner --> promotion
//!                    ^                +-- all have no data ----> create the cluster
//!                    +----- wait -----+-- one does not reply
//! ```
//! [`find_cluster`] runs before the member starts. During this time, [`EmptyMember`] reports to the other members that
//! this member has no data. `admission.rs` sends the request for admission, and handles it on the leader.
//! `promotion.rs` makes the learner a voter.
//!
//! Invariants:
//! - a member that does not reply may have data. So a member creates a cluster only after every other initial member
//!   has replied that it would create the same one, or that it has created it and this member was never active in it.
//!   The ids of a new cluster are computed from the flags, so members that create it at the same time create only one;
//! - a member that has lost its data joins as a learner with a new id if it was active, which means that it may have
//!   voted or acknowledged entries. A removed member also joins in this way if it is started again, because its data is
//!   set aside when it stops (`removed_data.rs`).

mod admission;
mod client_api;
mod empty_member;
mod promotion;
mod replies;
mod search;
mod waiting;

pub use empty_member::EmptyMember;
#[cfg(any(test, feature = "stages"))]
pub(crate) use empty_member::findings_on_disk;
pub(crate) use empty_member::serve_one_request;
pub(crate) use promotion::promote_itself;

use crate::Config;
use crate::boot::decisions::{Findings, KnownCluster, Start};
use crate::boot::join::JoinedCluster;
use net::Dialer;
use search::Search;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waiting::WaitingLog;

/// Time between two rounds of requests to the other members.
const PAUSE: Duration = Duration::from_millis(200);

/// Waits until a member without data can join its cluster or create it.
///
/// Returns `None` if the caller must start the member as an initial member of a new cluster, which other initial members
/// may have created already.
pub(crate) async fn find_cluster(
    config: &Config,
    dialer: &Dialer,
    empty: &EmptyMember,
    is_port_served: bool,
) -> Option<JoinedCluster> {
    let ticket = is_port_served.then_some(empty.ticket);
    let (search, started) = (Search { start: Start { config }, dialer, ticket }, Instant::now());
    let mut log = WaitingLog::default();
    loop {
        let findings = Findings { listened: started.elapsed(), ..empty.findings() };
        match search.run(findings, &empty.callers.recent()).await {
            Ok(joined) => return joined,
            Err(obstacle) => log.record(&obstacle),
        }
        sleep(PAUSE).await;
    }
}

/// Has the leader replace this member by a learner. Returns the new id and the new members.
pub(crate) async fn request_admission(
    config: &Config,
    dialer: &Dialer,
    reports: &[KnownCluster],
    ticket: Option<u64>,
) -> Result<(u64, KnownCluster), String> {
    let search = Search { start: Start { config }, dialer, ticket };
    let never_started = false;
    match admission::request(&search, &Vec::from_iter(reports), never_started).await {
        Ok(joined) => {
            Ok((joined.id, KnownCluster { members: joined.members, ..reports[0].clone() }))
        }
        Err(admission::Refusal::NoLeader) => Err("the cluster has no leader".to_owned()),
        Err(admission::Refusal::Other(reason)) => Err(reason),
    }
}

#[cfg(test)]
mod tests;
