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
pub(crate) use promotion::promote_itself;

use crate::boot::join::JoinedCluster;
use crate::{Config, Fatal};
use member::Member;
use net::Dialer;
use search::Search;
use std::time::Duration;
use tokio::time::sleep;
use waiting::WaitingLog;

/// Time between two rounds of requests to the other members.
const PAUSE: Duration = Duration::from_millis(200);

/// Waits until a member without data can join its cluster or create it.
///
/// Returns `None` without a search if the member has data, or if the configuration disables the search. Also returns
/// `None` if the caller must start the member as an initial member of a new cluster, which other initial members may
/// have created already.
///
/// # Errors
/// The errors of [`EmptyMember::of`].
pub(crate) async fn find_cluster(
    config: &Config,
    dialer: &Dialer,
) -> Result<Option<JoinedCluster>, Fatal> {
    let Some(empty) = EmptyMember::of(config).await? else { return Ok(None) };
    let search = Search { config, dialer, new_cluster_id: empty.new_cluster_id() };
    let mut log = WaitingLog::default();
    loop {
        match search.run().await {
            Ok(joined) => return Ok(joined),
            Err(obstacle) => log.record(&obstacle),
        }
        sleep(PAUSE).await;
    }
}

/// Returns true if two members have a peer URL in common. A cluster accepts only one of them. Host names are not looked
/// up, because the names of several members can resolve to the address of one proxy.
fn shares_url(member: &Member, peer_urls: &[String]) -> bool {
    member.peer_urls.iter().any(|url| peer_urls.contains(url))
}

#[cfg(test)]
mod tests;
