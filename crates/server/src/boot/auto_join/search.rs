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
    /// The id of the cluster that this member would create, if its flags list it.
    pub new_cluster_id: Option<u64>,
}

/// A cluster, as one of its members reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KnownCluster {
    /// The URL of the member that has replied.
    pub url: String,
    pub id: u64,
    pub members: Vec<Member>,
    pub version: Option<Version>,
}

impl Search<'_> {
    /// Returns true if `member` is the entry of this member in a list of members.
    pub(super) fn is_own(&self, member: &Member) -> bool {
        shares_url(member, &self.config.advertise_peer_urls)
    }

    /// Returns true if this member has run before, and has lost its data. `own` is its entry in the list of members.
    pub(super) fn was_active(&self, own: &Member, version: Option<Version>) -> bool {
        // A member with client URLs publishes them at its first start. So its entry shows whether it has started, and
        // the cluster's version, which `join::was_active` otherwise uses as a sign of a start, is not considered.
        was_active(own, version.filter(|_| self.config.advertise_client_urls.is_empty()))
    }
}
