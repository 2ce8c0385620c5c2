//! The configuration of a member. `crates/config` creates it from flags, environment variables and the
//! configuration file. That crate also validates the values, and this crate assumes that they are valid.

use crate::container::{MEMORY_BUDGET, WATCH_BYTES_MIN};
use crate::credentials::auth_token::AuthToken;
use apply::Floor;
use member::InitialCluster;
use net::TlsOptions;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The configuration of a member. [`Config::default`] has etcd's values, for a cluster with one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The member's name, which is also its name in [`BootstrapConfig::initial_cluster`].
    pub name: String,
    /// The directory with all files of the member.
    pub data_dir: PathBuf,
    /// The directory of the log; `None` for `member/wal` in `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// The URLs that other members use to reach this member when it enters the cluster. A membership change can replace
    /// them later.
    pub advertise_peer_urls: Vec<String>,
    /// The URLs that clients use to reach this member.
    pub advertise_client_urls: Vec<String>,
    /// The URLs on which the member listens for peers and clients.
    pub listen_urls: Vec<String>,
    /// The repairs that the member makes by itself.
    pub repair: RepairMode,
    /// The settings of the continuous backup, if there is one.
    pub backup: Option<backup::Settings>,
    /// How a member without data creates or joins its cluster, and how one with data leaves it.
    pub bootstrap: BootstrapConfig,
    /// The choices for a move from etcd.
    pub migration: MigrationConfig,
    /// The connections to other members.
    pub peers: PeerConfig,
    /// Elections, membership changes and the log.
    pub raft: RaftConfig,
    /// The size, the history and the syncs of the store.
    pub store: StoreConfig,
    /// The comparisons of keys between members.
    pub corruption: CorruptionConfig,
    /// Users, their tokens and certificates.
    pub auth: AuthConfig,
    /// The limits and the records of clients' requests.
    pub requests: RequestConfig,
    /// The configuration file, for the doctor.
    pub file: FileConfig,
}

impl Config {
    /// Returns the timeout of a request inside the member: 5 s for queues, processor and disk, plus two election
    /// timeouts for a possible change of the leader.
    #[must_use]
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout()
    }

    /// Returns the peer URLs that the operator has set. A restart can omit the flag.
    pub(crate) fn explicit_peer_urls(&self) -> Option<&[String]> {
        let is_default = self.advertise_peer_urls == [DEFAULT_PEER_URL];
        (!is_default || self.bootstrap.names_default_peer_url).then_some(&self.advertise_peer_urls)
    }

    /// Returns the election timeout.
    #[must_use]
    pub fn election_timeout(&self) -> Duration {
        self.raft.heartbeat_interval * self.raft.election_ticks
    }

    /// Returns the floor of the revision for a recovery at this Unix time in milliseconds.
    pub(crate) fn revision_floor(&self, unix_millis: i64) -> Floor {
        if self.bootstrap.has_revision_floor { Floor::At(unix_millis) } else { Floor::Off }
    }

    /// Returns the minimum TTL of a lease in seconds: one and a half election timeouts, rounded up.
    #[must_use]
    pub fn min_lease_ttl(&self) -> i64 {
        lease::min_ttl(self.raft.election_ticks, self.raft.heartbeat_interval)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            name: "default".to_owned(),
            data_dir: "default.etcd".into(),
            wal_dir: None,
            advertise_peer_urls: vec![DEFAULT_PEER_URL.to_owned()],
            advertise_client_urls: vec!["http://localhost:2379".to_owned()],
            listen_urls: vec![
                "http://localhost:2380".to_owned(),
                "http://localhost:2379".to_owned(),
            ],
            repair: RepairMode::All,
            backup: None,
            bootstrap: BootstrapConfig::default(),
            migration: MigrationConfig::default(),
            peers: PeerConfig::default(),
            raft: RaftConfig::default(),
            store: StoreConfig::default(),
            corruption: CorruptionConfig::default(),
            auth: AuthConfig::default(),
            requests: RequestConfig::default(),
            file: FileConfig::default(),
        }
    }
}

/// The type of [`Config::bootstrap`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BootstrapConfig {
    /// Name and peer URLs of each member of a new cluster.
    pub initial_cluster: InitialCluster,
    /// Distinguishes clusters that have the same URLs.
    pub initial_cluster_token: String,
    /// True to create a new cluster, false to join an existing one. Has no effect if the member already has a log.
    pub new_cluster: bool,
    /// True for `--initial-cluster-state=auto`. In this mode:
    /// - If `new_cluster` is true, the member first queries the other initial members. If the cluster already exists,
    ///   the member adds itself and joins.
    /// - If the member is removed from the cluster, it renames its directories when it stops, so that it can join again
    ///   without data.
    pub auto_join: bool,
    /// Whether a member with data continues without the other members, in a cluster that has lost its quorum permanently.
    pub force_new_cluster: bool,
    /// The snapshot from which members without data create their cluster.
    pub initial_snapshot: Option<PathBuf>,
    /// Whether this member neither creates a cluster nor starts its backup beside a backup with other data.
    pub waits_for_restore: bool,
    /// Whether a recovery raises the revision to a floor from the clock.
    pub has_revision_floor: bool,
    /// Whether this member stays outside after an operator has removed it, instead of joining again.
    pub stays_removed: bool,
    /// Whether the system chooses the port of each peer URL, so that no former peer can call this member.
    pub has_random_peer_port: bool,
    /// Whether `--initial-advertise-peer-urls` is set, although to its default.
    pub names_default_peer_url: bool,
    /// The time for which a learner that would promote itself leaves that to the program that has added it.
    pub promotion_delay: Duration,
    /// The name of a recovery whose replacement of the data directory is undone, or nothing.
    pub discarded_recovery: String,
}

impl Default for BootstrapConfig {
    fn default() -> Self {
        Self {
            initial_cluster: InitialCluster {
                urls: [("default".to_owned(), vec![DEFAULT_PEER_URL.to_owned()])].into(),
            },
            initial_cluster_token: "etcd-cluster".to_owned(),
            new_cluster: true,
            auto_join: false,
            force_new_cluster: false,
            initial_snapshot: None,
            waits_for_restore: true,
            has_revision_floor: true,
            stays_removed: true,
            has_random_peer_port: false,
            names_default_peer_url: false,
            promotion_delay: Duration::ZERO,
            discarded_recovery: String::new(),
        }
    }
}

/// The type of [`Config::migration`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MigrationConfig {
    /// Whether the cluster version is kept from rising while this member runs.
    pub holds_cluster_version: bool,
    /// Whether the settings enable etcd's v2 API, which shows that its keys are in use.
    pub enables_v2: bool,
    /// Whether the operator has agreed that such keys are no longer served.
    pub drops_v2_keys: bool,
}

/// The type of [`Config::peers`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    /// The address from which connections to other members are opened; `None` if the system selects it.
    pub local_address: Option<IpAddr>,
    /// TLS for connections to members with `https` URLs.
    pub tls: TlsOptions,
    /// TLS for connections to the client ports of other members, if it differs from `tls`.
    pub client_tls: Option<TlsOptions>,
    /// Time without data after which a stream from another member is closed.
    pub read_timeout: Duration,
    /// Time after which a write to another member fails.
    pub write_timeout: Duration,
}

impl Default for PeerConfig {
    fn default() -> Self {
        Self {
            local_address: None,
            tls: TlsOptions::default(),
            client_tls: None,
            read_timeout: peer::internal::TIMEOUT_MIN,
            write_timeout: peer::internal::TIMEOUT_MIN,
        }
    }
}

/// The type of [`Config::raft`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftConfig {
    /// Time between two heartbeats of a leader, which is the length of a tick of raft.
    pub heartbeat_interval: Duration,
    /// Ticks in an election timeout.
    pub election_ticks: u32,
    /// Whether the member shortens its first election timeout, once it is connected to at least two other members.
    pub initial_election_tick_advance: bool,
    /// Whether the member starts an election only after a pre-vote, which shows that it could win.
    pub pre_vote: bool,
    /// Whether this member passes its leadership to one that can lead better.
    pub places_leader: bool,
    /// Among members that are fit and equally well connected, the one with the highest priority leads.
    pub leader_priority: u16,
    /// Maximum number of learners.
    pub max_learners: usize,
    /// Whether to reject membership changes that could cost the cluster its quorum.
    pub strict_reconfig_check: bool,
    /// Number of applied entries between two snapshots.
    pub snapshot_count: u64,
    /// Number of entries before a snapshot that are kept for slow followers.
    pub snapshot_catch_up_entries: u64,
    /// Number of snapshot files to keep; `usize::MAX` keeps all.
    pub max_snapshots: usize,
    /// Number of log files to keep; `usize::MAX` keeps all. Files that the log still needs are always kept.
    pub max_wals: usize,
    /// Whether to skip the syncs of the log. A crash of the machine then loses acknowledged writes.
    pub unsafe_no_fsync: bool,
}

impl Default for RaftConfig {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_ticks: 10,
            initial_election_tick_advance: true,
            pre_vote: true,
            places_leader: true,
            leader_priority: 0,
            max_learners: 1,
            strict_reconfig_check: true,
            snapshot_count: 10_000,
            snapshot_catch_up_entries: 5_000,
            max_snapshots: 5,
            max_wals: 5,
            unsafe_no_fsync: false,
        }
    }
}

/// The type of [`Config::store`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// Maximum size of the store in bytes; `None` for no limit.
    pub quota_bytes: Option<u64>,
    /// Whether the member compacts the older half of the history when its store is nearly full.
    pub compact_near_quota: bool,
    /// Like `compact_near_quota`, but only while the cluster has tenants. Set both to false to turn it off.
    pub compact_near_quota_with_tenants: bool,
    /// Number of revisions that a compaction processes in one step.
    pub compaction_batch: usize,
    /// Interval at which a compaction runs its next steps.
    pub compaction_pause: Duration,
    /// The history to keep when the leader compacts automatically; `None` for no automatic compaction.
    pub auto_compaction: Option<AutoCompaction>,
    /// Maximum time until applied entries are synced to the store's files. Durability does not depend on it, because
    /// the log has all entries.
    pub sync_period: Duration,
    /// Number of unsynced records at which the store's files are synced before `sync_period` has passed.
    pub sync_records: u64,
    /// A threshold in bytes, or `None` if it is not set. etcd defragments at startup if that frees at least this much
    /// space. Quorate only logs that it skips the defragmentation, because its store reclaims space continuously.
    pub defragment_at_start: Option<u64>,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            quota_bytes: Some(2 << 30),
            compact_near_quota: false,
            compact_near_quota_with_tenants: true,
            compaction_batch: 1000,
            compaction_pause: Duration::from_millis(10),
            auto_compaction: None,
            sync_period: Duration::from_millis(100),
            sync_records: 10_000,
            defragment_at_start: None,
        }
    }
}

/// The type of [`Config::corruption`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorruptionConfig {
    /// Whether a restarted member checks for corruption before it serves clients (etcd's `InitialCorruptCheck`). The
    /// check compares its keys with those of the other members.
    pub check_at_start: bool,
    /// Time between two comparisons of all members' keys by the leader; `None` for no comparison.
    pub check_period: Option<Duration>,
    /// Whether the leader compares the hashes that all members compute during compactions.
    pub check_compactions: bool,
    /// Time between two comparisons of these hashes.
    pub compaction_check_period: Duration,
}

impl Default for CorruptionConfig {
    fn default() -> Self {
        Self {
            check_at_start: false,
            check_period: None,
            check_compactions: false,
            compaction_check_period: Duration::from_secs(60),
        }
    }
}

/// The type of [`Config::auth`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthConfig {
    /// Whether a watch is cancelled if its user loses the permission to read the keys. This crate does not check it:
    /// the crate `serve` does, with [`crate::Server::may_still_read`].
    pub recheck_watches: bool,
    /// Whether the name in a client's certificate identifies the user.
    pub client_cert_auth: bool,
    /// Whether clients on other machines need a certificate.
    pub requires_client_certificates: bool,
    /// The key file of the cluster, and the hosts for this member's certificates.
    pub cluster_key: Option<(PathBuf, Vec<String>)>,
    /// A file with the password for the user `root`. If it is set and authentication is disabled at the start, the member
    /// enables authentication before it serves clients.
    pub root_password_file: Option<PathBuf>,
    /// The bcrypt cost of password hashes, from 4 to 31.
    pub bcrypt_cost: u32,
    /// The kind of token that a login returns.
    pub token: AuthToken,
    /// Time after which a simple token (`AuthToken::Simple`, as opposed to a JWT) expires if it is not used.
    pub token_ttl: Duration,
}

impl Default for AuthConfig {
    fn default() -> Self {
        Self {
            recheck_watches: true,
            client_cert_auth: false,
            requires_client_certificates: false,
            cluster_key: None,
            root_password_file: None,
            bcrypt_cost: 10,
            token: AuthToken::Simple,
            token_ttl: Duration::from_secs(300),
        }
    }
}

/// The type of [`Config::requests`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestConfig {
    /// Bytes of memory for the requests, responses and watches of all clients.
    pub memory_budget: u64,
    /// Bytes of memory that watchers and their streams may use, if that is more than their part of the budget.
    pub watch_bytes_min: u64,
    /// Maximum size of a request in bytes.
    pub max_request_bytes: usize,
    /// Maximum number of operations in a transaction.
    pub max_txn_ops: usize,
    /// Whether this member closes the connections of clients while it is cut off.
    pub closes_when_cut_off: bool,
    /// Whether the remaining time of long leases is recorded in the log from time to time. Without it, a new leader
    /// gives them their full time again.
    pub lease_checkpoints: bool,
    /// Whether the member records the creator of each lease, and the keys that its revocation deletes, for an audit log
    /// ([`crate::Server::observe_expired_leases`]).
    pub audit_leases: bool,
    /// Time between progress notifications for the watchers that requested them.
    pub watch_progress_interval: Duration,
    /// Duration above which the member logs a warning for a read, or for applying an entry.
    pub warning_apply: Duration,
    /// Duration above which the member logs a warning for a request, measured from its arrival to its response.
    pub warning_request: Duration,
}

impl Default for RequestConfig {
    fn default() -> Self {
        Self {
            memory_budget: *MEMORY_BUDGET,
            watch_bytes_min: *WATCH_BYTES_MIN,
            max_request_bytes: 1536 << 10,
            max_txn_ops: 128,
            closes_when_cut_off: true,
            lease_checkpoints: false,
            audit_leases: false,
            watch_progress_interval: Duration::from_secs(600),
            warning_apply: Duration::from_millis(100),
            warning_request: Duration::from_millis(300),
        }
    }
}

/// The type of [`Config::file`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileConfig {
    /// The path of the file, if there is one.
    pub path: Option<String>,
    /// The keys in that file that name no setting.
    pub unknown_keys: Vec<String>,
}

/// The values of `--repair`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RepairMode {
    /// All repairs. A member that has lost votes or entries replaces itself by one with a new id.
    All,
    /// Only repairs that do not change the list of members.
    KeepId,
    /// Damage is only reported.
    Off,
}

/// The history that a member keeps when it compacts automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// All revisions of the most recent period of this length.
    Periodic(Duration),
    /// This number of the most recent revisions.
    Revision(i64),
}
