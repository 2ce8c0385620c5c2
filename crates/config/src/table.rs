//! The table of the server's flags. Parsing, environment variables, configuration files, help and the notes in the log
//! are derived from its rows. Code refers to a flag by its [`Flag`], so that the compiler finds misspelled names.
//!
//! ```text
//! Variant: Kind, "flag-name" = "default", "help", key "key.in.a.file", effect Ignored("value", "reason");
//! ```
//! Names, defaults and groups are etcd's, except for flags that etcd lacks. `key` and `effect` are optional: by
//! default, the key in a configuration file equals the name of the flag, and the setting is applied. `key ""` means
//! that a configuration file cannot set the flag.
//!
//! `kind.rs` describes all kinds. `Text` removes surrounding spaces and quotes from a value, while `Exact` keeps the
//! value unchanged, for example a password. `Choice` accepts one of the listed texts, and `Choices` accepts several,
//! separated by commas.
//!
//! Invariant: each value is applied, rejected with an error that names the flag, or accepted with a line in the log
//! that explains why it has no effect. These exceptions are accepted silently:
//! - a value that describes what the server does anyway;
//! - `--socket-reuse-address`, because the socket option is always set;
//! - the flags in `IGNORED`.

use super::kind::Kind::{
    self, Choice, Choices, Duration, Exact, Gates, Int, Int64, List, Path, Switch, Text, Uint,
    Uint32, Uint64, Urls,
};

use std::fmt;

/// A row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Row {
    /// The name without the leading `--`. For `data-dir`, the environment variable is `ETCD_DATA_DIR`.
    pub name: &'static str,
    /// The type of the value.
    pub kind: Kind,
    /// The value if the flag is not set.
    pub default: &'static str,
    /// The heading in the help text.
    pub group: &'static str,
    /// The description in the help text.
    pub help: &'static str,
    /// The key in a configuration file; empty if it has none.
    pub key: &'static str,
    /// The effect of a value.
    pub effect: Effect,
}

/// The effect of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// The setting is applied.
    Applied,
    /// The setting has no effect. The first field is the value that describes what the server does anyway, or "" if no
    /// value does. The second field is the reason that is logged if the flag is set to any other value.
    Ignored(&'static str, &'static str),
}

use Effect::Ignored;

impl Row {
    const fn new(
        group: &'static str,
        name: &'static str,
        kind: Kind,
        default: &'static str,
        help: &'static str,
    ) -> Self {
        Self { name, kind, default, group, help, key: name, effect: Effect::Applied }
    }
}

macro_rules! flags {
    ($($group:literal {
        $($flag:ident: $kind:expr, $name:literal = $default:literal, $help:literal
            $(, key $key:literal)? $(, effect $effect:expr)?;)*
    })*) => {
        /// A flag of the server.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Flag {
            $($(#[doc = $help] $flag,)*)*
        }

        /// All flags, in the order of the help text.
        pub const FLAGS: &[Flag] = &[$($(Flag::$flag,)*)*];

        const ROWS: &[Row] = &[$($(Row {
            $(key: $key,)?
            $(effect: $effect,)?
            ..Row::new($group, $name, $kind, $default, $help)
        },)*)*];
    };
}

impl Flag {
    /// Returns the name without the leading `--`.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.row().name
    }

    pub(super) fn row(self) -> &'static Row {
        // The macro generates the rows in the order of the variants.
        &ROWS[self as usize]
    }

    /// Returns the flag with this name.
    pub(super) fn find(name: &str) -> Option<Self> {
        FLAGS.iter().find(|flag| flag.name() == name).copied()
    }
}

impl fmt::Display for Flag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The stages of etcd's deprecation of the v2 store, which is complete.
const V2_STAGES: &[&str] =
    &["not-yet", "write-only", "write-only-skip-check", "write-only-drop-data", "gone"];

flags! {
"Member" {
    Name: Text, "name" = "default", "Name of this member, unique in its cluster";
    DataDir: Path, "data-dir" = "", "Data directory; NAME.etcd if not set";
    WalDir: Path, "wal-dir" = "", "Directory of the write-ahead log, if not in the data directory";
    SnapshotCount: Uint64, "snapshot-count" = "10000", "Committed entries between two raft snapshots";
    HeartbeatInterval: Uint, "heartbeat-interval" = "100", "Time between heartbeats, in milliseconds";
    ElectionTimeout: Uint, "election-timeout" = "1000",
        "Time without a leader before an election, in ms";
    InitialElectionTickAdvance: Switch, "initial-election-tick-advance" = "true",
        "Shorten the first election timeout at startup";
    ListenPeerUrls: Urls, "listen-peer-urls" = "http://localhost:2380",
        "URLs to listen on for other members";
    ListenClientUrls: Urls, "listen-client-urls" = "http://localhost:2379",
        "URLs to listen on for clients";
    ListenClientHttpUrls: Urls, "listen-client-http-urls" = "",
        "URLs for HTTP only; --listen-client-urls is then for gRPC only";
    MaxSnapshots: Uint, "max-snapshots" = "5", "Snapshot files to keep; 0 keeps all. Deprecated";
    MaxWals: Uint, "max-wals" = "5", "Write-ahead log files to keep; 0 keeps all";
    MemoryMlock: Switch, "memory-mlock" = "false", "Lock the memory of the process in RAM";
    QuotaBackendBytes: Int64, "quota-backend-bytes" = "0",
        "Database size limit in bytes; 0 is 2 GiB, -1 is none";
    CompactNearQuota: Switch, "compact-near-quota" = "false",
        "Compact a full store; on with tenants (not in etcd)";
    MemoryBudget: Exact, "memory-budget" = "auto",
        "Memory for clients, such as 1GiB (not in etcd)";
    BackendBboltFreelistType: Text, "backend-bbolt-freelist-type" = "map",
        "Type of bbolt's free list",
        effect Ignored("", "Quorate's database does not use bbolt");
    BackendBatchInterval: Duration, "backend-batch-interval" = "0s",
        "Time between writes to the database files; 0s is 100ms";
    BackendBatchLimit: Int, "backend-batch-limit" = "0",
        "Changes that trigger an earlier write; 0 is 10000";
    MaxTxnOps: Uint, "max-txn-ops" = "128", "Maximum number of operations in a transaction";
    MaxRequestBytes: Uint, "max-request-bytes" = "1572864", "Maximum size of a client request, in bytes";
    MaxConcurrentStreams: Uint32, "max-concurrent-streams" = "4294967295",
        "Concurrent requests on one client connection";
    GrpcKeepaliveMinTime: Duration, "grpc-keepalive-min-time" = "5s",
        "Minimum interval between a client's keepalive pings";
    GrpcKeepaliveInterval: Duration, "grpc-keepalive-interval" = "2h0m0s",
        "Idle time after which the server pings a client";
    GrpcKeepaliveTimeout: Duration, "grpc-keepalive-timeout" = "20s",
        "Timeout for a client's response to a keepalive ping";
    SocketReusePort: Switch, "socket-reuse-port" = "false",
        "Set SO_REUSEPORT: share the port with other processes", key "socket-options.reuse-port";
    SocketReuseAddress: Switch, "socket-reuse-address" = "false",
        "Set SO_REUSEADDR; Quorate always sets it", key "socket-options.reuse-address";
    EnableGrpcGateway: Switch, "enable-grpc-gateway" = "true", "Serve the JSON API (/v3/...) over HTTP";
    RaftReadTimeout: Duration, "raft-read-timeout" = "5s",
        "Read timeout of connections between members; at least 5s", key "";
    RaftWriteTimeout: Duration, "raft-write-timeout" = "5s",
        "Write timeout of connections between members; at least 5s", key "";
    // `--help` appends the list of gates after the colon.
    FeatureGates: Gates, "feature-gates" = "", "Features to switch on or off, as A=true,B=false:";
}
"Clustering" {
    InitialAdvertisePeerUrls: Urls, "initial-advertise-peer-urls" = "http://localhost:2380",
        "Peer URLs to advertise to members";
    InitialCluster: Text, "initial-cluster" = "",
        "Members to start the cluster with, as name=url,name=url";
    InitialClusterState: Choice(&["new", "existing", "auto"]), "initial-cluster-state" = "new",
        "'new', 'existing', or 'auto' to detect which applies";
    InitialSnapshot: Path, "initial-snapshot" = "",
        "With 'auto', the data of a new cluster";
    WaitForRestore: Switch, "wait-for-restore" = "true",
        "Create no cluster beside the data in --backup-to";
    RevisionFloor: Switch, "revision-floor" = "true",
        "After a recovery, raise the revision by the clock";
    StayRemoved: Switch, "stay-removed" = "true",
        "With 'auto', do not rejoin after `member remove`";
    PromotionDelay: Duration, "promotion-delay" = "0s",
        "With 'auto', time before a learner promotes itself";
    DiscardedRecovery: Exact, "discarded-recovery" = "",
        "Serve the data that this recovery has replaced";
    InitialClusterToken: Exact, "initial-cluster-token" = "etcd-cluster",
        "Unique token of the new cluster";
    AdvertiseClientUrls: Urls, "advertise-client-urls" = "http://localhost:2379",
        "Client URLs to advertise to clients";
    DiscoveryToken: Exact, "discovery-token" = "", "Discovery: token of the new cluster",
        key "discovery-config.token";
    DiscoveryEndpoints: List, "discovery-endpoints" = "", "Discovery: endpoints of the service",
        key "discovery-config.client.endpoints";
    DiscoveryDialTimeout: Duration, "discovery-dial-timeout" = "2s", "Discovery: connect timeout",
        key "discovery-config.client.dial-timeout";
    DiscoveryRequestTimeout: Duration, "discovery-request-timeout" = "5s",
        "Discovery: timeout of a request",
        key "discovery-config.client.request-timeout";
    DiscoveryKeepaliveTime: Duration, "discovery-keepalive-time" = "2s", "Discovery: time between pings",
        key "discovery-config.client.keepalive-time";
    DiscoveryKeepaliveTimeout: Duration, "discovery-keepalive-timeout" = "6s",
        "Discovery: timeout of a ping",
        key "discovery-config.client.keepalive-timeout";
    DiscoveryInsecureTransport: Switch, "discovery-insecure-transport" = "true",
        "Discovery: connect without TLS",
        key "discovery-config.client.secure.insecure-transport";
    DiscoveryInsecureSkipTlsVerify: Switch, "discovery-insecure-skip-tls-verify" = "false",
        "Discovery: accept any certificate",
        key "discovery-config.client.secure.insecure-skip-tls-verify";
    DiscoveryCert: Path, "discovery-cert" = "", "Discovery: client certificate file",
        key "discovery-config.client.secure.cert";
    DiscoveryKey: Path, "discovery-key" = "", "Discovery: key file of the client certificate",
        key "discovery-config.client.secure.key";
    DiscoveryCacert: Path, "discovery-cacert" = "", "Discovery: CA certificate file",
        key "discovery-config.client.secure.cacert";
    DiscoveryUser: Exact, "discovery-user" = "", "Discovery: user name",
        key "discovery-config.client.auth.username";
    DiscoveryPassword: Exact, "discovery-password" = "", "Discovery: password",
        key "discovery-config.client.auth.password";
    DiscoveryFallback: Choice(&["exit", "proxy"]), "discovery-fallback" = "exit",
        "Action if discovery fails; 'proxy' acts as 'exit'", key "";
    DiscoverySrv: Text, "discovery-srv" = "", "DNS domain with SRV records of the members";
    DiscoverySrvName: Text, "discovery-srv-name" = "", "Suffix of the name of the SRV records";
    StrictReconfigCheck: Switch, "strict-reconfig-check" = "true",
        "Reject member changes that would lose the quorum";
    LeaderPriority: Int, "leader-priority" = "0",
        "Preference for this member as leader (not in etcd)";
    LeaderPlacement: Switch, "leader-placement" = "true",
        "Pass the leadership to a better member (not in etcd)";
    CloseWhenCutOff: Switch, "close-when-cut-off" = "true",
        "Close client connections while cut off (not in etcd)";
    HoldClusterVersion: Switch, "hold-cluster-version" = "false",
        "Keep the cluster version from rising (not in etcd)";
    PreVote: Switch, "pre-vote" = "true",
        "Use the Pre-Vote algorithm of raft";
    AutoCompactionRetention: Text, "auto-compaction-retention" = "0",
        "Hours, duration or revisions to keep; 0 keeps all";
    AutoCompactionMode: Text, "auto-compaction-mode" = "periodic",
        "Retain by age ('periodic') or count ('revision')";
    V2Deprecation: Choices(V2_STAGES), "v2-deprecation" = "write-only",
        "write-only-drop-data gives up used v2 keys";
}
"Security" {
    ClusterKeyFile: Path, "cluster-key-file" = "",
        "Key with which the member signs its certificates (not in etcd)";
    TlsExtraNames: List, "tls-extra-names" = "",
        "Further host names and addresses for those certificates";
    CertFile: Path, "cert-file" = "", "Certificate file of the client port (PEM)",
        key "client-transport-security.cert-file";
    KeyFile: Path, "key-file" = "", "Key file of that certificate",
        key "client-transport-security.key-file";
    ClientCertAuth: Switch, "client-cert-auth" = "false", "Require certificates from clients",
        key "client-transport-security.client-cert-auth";
    ClientCertFile: Path, "client-cert-file" = "",
        "Certificate for the console's calls to members",
        key "client-transport-security.client-cert-file";
    ClientKeyFile: Path, "client-key-file" = "", "Key file of that certificate",
        key "client-transport-security.client-key-file";
    ClientCrlFile: Path, "client-crl-file" = "", "Revocation list of client certificates", key "";
    ClientCertAllowedHostname: List, "client-cert-allowed-hostname" = "",
        "Allowed host names in client certificates",
        key "client-transport-security.allowed-hostname";
    TrustedCaFile: Path, "trusted-ca-file" = "", "CA file; clients must present a certificate signed by it",
        key "client-transport-security.trusted-ca-file";
    AutoTls: Switch, "auto-tls" = "false", "Generate a certificate for the client port",
        key "client-transport-security.auto-tls";
    PeerCertFile: Path, "peer-cert-file" = "", "Certificate file for other members (PEM)",
        key "peer-transport-security.cert-file";
    PeerKeyFile: Path, "peer-key-file" = "", "Key file of that certificate",
        key "peer-transport-security.key-file";
    PeerClientCertAuth: Switch, "peer-client-cert-auth" = "false", "Require certificates from members",
        key "peer-transport-security.client-cert-auth";
    PeerClientCertFile: Path, "peer-client-cert-file" = "",
        "Certificate for calls to members; --peer-cert-file if not set",
        key "peer-transport-security.client-cert-file";
    PeerClientKeyFile: Path, "peer-client-key-file" = "", "Key file of that certificate",
        key "peer-transport-security.client-key-file";
    PeerTrustedCaFile: Path, "peer-trusted-ca-file" = "",
        "CA file; members must present a certificate signed by it",
        key "peer-transport-security.trusted-ca-file";
    PeerCertAllowedCn: List, "peer-cert-allowed-cn" = "", "Allowed common names in member certificates",
        key "peer-transport-security.allowed-cn";
    PeerCertAllowedHostname: List, "peer-cert-allowed-hostname" = "",
        "Allowed host names in member certificates",
        key "peer-transport-security.allowed-hostname";
    PeerAutoTls: Switch, "peer-auto-tls" = "false", "Generate a certificate for the peer port",
        key "peer-transport-security.auto-tls";
    SelfSignedCertValidity: Uint, "self-signed-cert-validity" = "1",
        "Validity of generated certificates, in years";
    PeerCrlFile: Path, "peer-crl-file" = "", "Revocation list of member certificates", key "";
    CipherSuites: List, "cipher-suites" = "", "TLS 1.2 cipher suites (Go's names); secure defaults if not set";
    Cors: Text, "cors" = "", "Origins of web pages that may send requests, or * for all";
    HostWhitelist: Text, "host-whitelist" = "", "Allowed host names in HTTP requests without TLS (empty: all)";
    TlsMinVersion: Text, "tls-min-version" = "TLS1.2", "Lowest version of TLS: TLS1.2 or TLS1.3";
    TlsMaxVersion: Text, "tls-max-version" = "", "Highest version of TLS; the newest if not set";
}
"Auth" {
    AuthToken: Text, "auth-token" = "simple",
        "Authentication tokens: 'simple', or 'jwt' with its options";
    BcryptCost: Uint, "bcrypt-cost" = "10", "Cost of hashing passwords with bcrypt, 4 to 31";
    AuthTokenTtl: Uint, "auth-token-ttl" = "300", "Idle time after which a token expires, in seconds";
    RootPasswordFile: Path, "root-password-file" = "",
        "Enable authentication with this password for root (not in etcd)";
    AuthRecheckWatches: Switch, "auth-recheck-watches" = "true",
        "Cancel watches whose user loses read permission (not in etcd)";
}
"Console" {
    ListenConsoleUrls: Urls, "listen-console-urls" = "",
        "URLs of the console for browsers (not in etcd)";
    ConsoleHosts: List, "console-hosts" = "",
        "Allowed host names in requests to the console";
    ConsoleAllowWithoutAuth: Switch, "console-allow-without-auth" = "false",
        "Allow remote access, or without certificates, with no login";
}
"Profiling and Monitoring" {
    EnablePprof: Switch, "enable-pprof" = "false", "Serve profiling data at /debug/pprof/";
    Metrics: Text, "metrics" = "basic", "'basic', or 'extensive' to time every request";
    ListenMetricsUrls: Urls, "listen-metrics-urls" = "",
        "More URLs to serve /metrics and /health on";
}
"Logging" {
    Logger: Text, "logger" = "zap", "Only 'zap'";
    LogOutputs: List, "log-outputs" = "default",
        "'stderr', 'stdout', 'systemd/journal' or files";
    LogLevel: Text, "log-level" = "info", "debug, info, warn, error, panic or fatal";
    LogFormat: Text, "log-format" = "json",
        "'json' or 'console'; if unset, terminals get plain text";
    EnableLogRotation: Switch, "enable-log-rotation" = "false", "Rotate the log file when it is full";
    LogRotationConfigJson: Text, "log-rotation-config-json" =
        "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \"compress\": false}",
        "{\"maxsize\": MB, \"maxage\": days, \"maxbackups\": files, ...}";
    WarningUnaryRequestDuration: Duration, "warning-unary-request-duration" = "300ms",
        "Warn if a unary request takes longer than this";
}
"Continuous backup" {
    BackupTo: Path, "backup-to" = "", "Folder or s3://bucket/prefix that receives all changes (not in etcd)";
    BackupInterval: Duration, "backup-interval" = "1s", "Time between two uploads";
    BackupRetention: Duration, "backup-retention" = "168h0m0s",
        "Period in which every moment can be restored";
    BackupPublicKeyFile: Path, "backup-public-key-file" = "", "Encrypt the backup for the keys in this file";
}
"Audit log" {
    AuditLog: Path, "audit-log" = "", "Audit log file, one line per change; off if not set (not in etcd)";
    AuditLogRules: Exact, "audit-log-rules" = "",
        "Requests to log, as in 'log method=Range; skip user=backup'";
    AuditLogOnError: Choice(&["continue", "reject"]), "audit-log-on-error" = "continue",
        "If the file cannot be written: 'continue', or 'reject' changes";
}
"Distributed tracing" {
    EnableDistributedTracing: Switch, "enable-distributed-tracing" = "false", "Export OpenTelemetry spans of gRPC calls";
    DistributedTracingAddress: Text, "distributed-tracing-address" = "localhost:4317",
        "Address of the collector";
    DistributedTracingServiceName: Exact, "distributed-tracing-service-name" = "etcd",
        "Service name in spans";
    DistributedTracingInstanceId: Exact, "distributed-tracing-instance-id" = "",
        "Unique name of this member in spans";
    DistributedTracingSamplingRate: Int, "distributed-tracing-sampling-rate" = "0",
        "Calls traced per million, unless a traceparent decides";
}
"Features" {
    Repair: Choice(&["all", "keep-id", "off"]), "repair" = "all",
        "What to repair: all, keep-id or off (not in etcd)";
    CorruptCheckTime: Duration, "corrupt-check-time" = "0s",
        "Time between corruption checks; 0s for none";
    CompactHashCheckTime: Duration, "compact-hash-check-time" = "1m0s",
        "Time between checks of compaction hashes";
    CompactionBatchLimit: Int, "compaction-batch-limit" = "0",
        "Revisions per compaction batch; 0 is 1000";
    PeerSkipClientSanVerification: Switch, "peer-skip-client-san-verification" = "false",
        "Skip the SAN check of peer client certificates",
        key "peer-transport-security.skip-client-san-verification";
    WatchProgressNotifyInterval: Duration, "watch-progress-notify-interval" = "0s",
        "Time between progress notifications; 0s is 10m";
    WarningApplyDuration: Duration, "warning-apply-duration" = "100ms",
        "Warn if applying an entry takes longer than this";
    BootstrapDefragThresholdMegabytes: Uint, "bootstrap-defrag-threshold-megabytes" = "0",
        "Unused: Quorate never defragments at startup";
    MaxLearners: Int, "max-learners" = "1", "Maximum number of learners in the cluster";
    CompactionSleepInterval: Duration, "compaction-sleep-interval" = "0s",
        "Pause between compaction batches; 0s is 10ms";
    DowngradeCheckTime: Duration, "downgrade-check-time" = "5s",
        "Time between downgrade status checks",
        effect Ignored("5s", "the leader always checks every 5s");
    SnapshotCatchupEntries: Uint64, "snapshot-catchup-entries" = "5000",
        "Entries to keep for slow followers";
}
"Unsafe" {
    ForceNewCluster: Switch, "force-new-cluster" = "false",
        "Force a one-member cluster if the other members are permanently lost";
    UnsafeNoFsync: Switch, "unsafe-no-fsync" = "false",
        "Do not sync the write-ahead log; a machine crash then loses data";
}
"Other" {
    ConfigFile: Path, "config-file" = "",
        "YAML or JSON file of all settings; flags and variables are then ignored", key "";
    Version: Switch, "version" = "false", "Print the version and exit", key "";
}
}

/// Flags that have no row and no effect, but are accepted as in etcd. Any value is valid in the form `--name=value`;
/// the next argument is never read as the value.
pub(super) const IGNORED: [&str; 15] = [
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-heartbeat-interval",
    "peer-election-timeout",
    "retry-interval",
    "snapshot",
    "v",
    "vv",
    "test.coverprofile",
    "test.outputdir",
];
