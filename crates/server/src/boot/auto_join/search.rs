//! [`Search`], the state of a member without data that looks for its cluster, and [`KnownCluster`], a cluster that it
//! has found. `replies.rs` sends the requests.

use super::shares_url;
use crate::Config;
use crate::boot::join::was_active;
use member::{Member, Version};
use net::Dialer;

/// A member without data that looks for its cluster.
pub(super) struct Search<'a> {
    pub config: &'a Config,
    pub dialer: &'a Dialer,
    /// The id of the cluster that this member would create. `None` if `--initial-cluster` does not list this member.
    pub new_cluster_id: Option<u64>,
}

/// A cluster, as one of its members reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KnownCluster {
    /// The URL of the member that has replied.
    pub url: String,
    pub id: u64,
    pub members: Vec<Member>,
    /// The cluster version; `None` if the cluster has none yet, or the request for it has failed.
    pub version: Option<Version>,
}

impl Search<'_> {
    /// Returns true if `member` is the entry of this member in a list of members.
    pub(super) fn is_own(&self, member: &Member) -> bool {
        shares_url(member, &self.config.advertise_peer_urls)
    }

    /// Returns true if this member has run before, which means that it has lost its data. `own` is its entry in the
    /// cluster's list of members, and `version` is the cluster version.
    pub(super) fn was_active(&self, own: &Member, version: Option<Version>) -> bool {
        // `join::was_active` has two signs of an earlier start: client URLs in the entry, or a name in the entry
        // together with a decided cluster version. The second sign can be wrong: if only the other members were
        // restored from a backup, the cluster has a version although this member has never started.
        //
        // So pass the version only if this member is configured without client URLs, and cannot have the first sign.
        // As a result, the check misses an earlier start without client URLs if the flags now have some.
        was_active(own, version.filter(|_| self.config.advertise_client_urls.is_empty()))
    }
}
