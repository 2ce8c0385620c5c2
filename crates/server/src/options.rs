//! The settings beside [`Config`](crate::Config), whose fields are fixed, because programs may list all of them.

use net::{MemberKey, TlsOptions};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Further settings of a member.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Options {
    /// Keeps this member from passing its leadership to one that can lead better.
    pub keeps_leadership: bool,
    /// Keeps this member from closing the connections of clients while it is cut off.
    pub keeps_connections: bool,
    /// Among members that are fit and equally well connected, the one with the highest priority leads.
    pub leader_priority: u16,
    /// Keeps the cluster version from rising while this member runs.
    pub holds_cluster_version: bool,
    /// Whether the settings enable etcd's v2 API, which shows that its keys are in use.
    pub enables_v2: bool,
    /// Whether the operator has agreed that such keys are no longer served.
    pub drops_v2_keys: bool,
    /// The snapshot from which members without data create their cluster.
    pub initial_snapshot: Option<PathBuf>,
    /// Lets this member create a cluster, and start its backup, beside a backup with other data.
    pub ignores_backup: bool,
    /// Lets this member join again by itself after an operator has removed it.
    pub rejoins_after_removal: bool,
    /// Whether clients on other machines need a certificate.
    pub requires_client_certificates: bool,
    /// Whether the system chooses the port of each peer URL, so that no former peer can call this member.
    pub has_random_peer_port: bool,
    /// The time for which a learner that would promote itself leaves that to the program that has added it.
    pub promotion_delay: Duration,
    /// The name of a recovery whose replacement of the data directory is undone, or nothing.
    pub discarded_recovery: String,
    /// The URLs on which the member listens for peers and clients.
    pub listen_urls: Vec<String>,
    /// The path of the configuration file, for the doctor.
    pub config_file: Option<String>,
    /// The keys in that file that name no setting.
    pub unknown_keys: Vec<String>,
    /// The key file of the cluster, and the hosts for this member's certificates.
    pub cluster_key: Option<(PathBuf, Vec<String>)>,
    /// The certificates from that file, and the resulting settings for connections to client ports. Set with the ports.
    pub member_key: Option<(Arc<MemberKey>, TlsOptions)>,
}
