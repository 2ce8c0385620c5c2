//! The settings beside [`Config`](crate::Config), whose fields are fixed, because programs may list all of them.

use net::{MemberKey, TlsOptions};
use std::path::PathBuf;
use std::sync::Arc;

/// Further settings of a member.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Options {
    /// Keeps this member from passing its leadership to one that can lead better.
    pub keeps_leadership: bool,
    /// Among members that are fit and equally well connected, the one with the highest priority leads.
    pub leader_priority: u16,
    /// Keeps the cluster version from rising while this member runs.
    pub holds_cluster_version: bool,
    /// The key file of the cluster, and the hosts for this member's certificates.
    pub cluster_key: Option<(PathBuf, Vec<String>)>,
    /// The certificates from that file, and the resulting settings for connections to client ports. Set with the ports.
    pub member_key: Option<(Arc<MemberKey>, TlsOptions)>,
}
