//! Flags of etcd 3.4 to 3.6 that 3.7 does not have.
//!
//! etcd 3.7 exits with an error if one is set. Quorate accepts them, so that it can replace a member of these versions
//! with the same command line.
//!
//! A flag with a successor is read as the successor. The same holds for its environment variable and its key in a
//! configuration file.
//!
//! For a flag without a successor, the behavior depends on the source:
//! - Command line: the flag is ignored, with a line in the log unless it has the default listed in `OLD_FLAGS`. For
//!   `--discovery` and `--proxy`, other values than the default are rejected, because ignoring them would change how
//!   the member starts.
//! - Configuration file: the key is ignored. Unless it is null or has the listed default, it is logged as unknown.
//! - Environment: the variable is ignored, and is logged as unrecognized regardless of its value.

use super::table::Flag;

/// The successor of an old flag (`Renamed`, `Gate`), or how to treat a flag that has none (`Ignored`, `Rejected`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Successor {
    /// The flag has another name.
    Renamed(Flag),
    /// A feature gate replaces the flag.
    Gate(&'static str),
    /// The flag has no effect. Contains its default, and the reason that is logged for any other value.
    Ignored(&'static str, &'static str),
    /// The feature was removed. Contains the default, which is still accepted, and the error text for any other value.
    Rejected(&'static str, &'static str),
}

use Successor::{Gate, Ignored, Rejected, Renamed};

const V2_DISCOVERY: &str = "v2 discovery was removed; list the members with --initial-cluster";
const V2_PROXY: &str = "the v2 proxy was removed";
const V2: &str = "the v2 API was removed in etcd 3.6; clients have to use v3";

/// All flags of earlier versions, sorted by name. `experimental-snapshot-catch-up-entries` is a key of configuration
/// files, spelled differently from its flag. `experimental-max-learners` comes from OpenShift's build of etcd.
pub(super) const OLD_FLAGS: &[(&str, Successor)] = &[
    ("debug", Ignored("false", "use --log-level=debug")),
    ("discovery", Rejected("", V2_DISCOVERY)),
    ("discovery-proxy", Ignored("", V2_DISCOVERY)),
    ("enable-v2", Ignored("false", V2)),
    ("experimental-backend-bbolt-freelist-type", Renamed(Flag::BackendBboltFreelistType)),
    (
        "experimental-bootstrap-defrag-threshold-megabytes",
        Renamed(Flag::BootstrapDefragThresholdMegabytes),
    ),
    ("experimental-compact-hash-check-enabled", Gate("CompactHashCheck")),
    ("experimental-compact-hash-check-time", Renamed(Flag::CompactHashCheckTime)),
    ("experimental-compaction-batch-limit", Renamed(Flag::CompactionBatchLimit)),
    ("experimental-compaction-sleep-interval", Renamed(Flag::CompactionSleepInterval)),
    ("experimental-corrupt-check-time", Renamed(Flag::CorruptCheckTime)),
    ("experimental-distributed-tracing-address", Renamed(Flag::DistributedTracingAddress)),
    ("experimental-distributed-tracing-instance-id", Renamed(Flag::DistributedTracingInstanceId)),
    (
        "experimental-distributed-tracing-sampling-rate",
        Renamed(Flag::DistributedTracingSamplingRate),
    ),
    ("experimental-distributed-tracing-service-name", Renamed(Flag::DistributedTracingServiceName)),
    ("experimental-downgrade-check-time", Renamed(Flag::DowngradeCheckTime)),
    ("experimental-enable-distributed-tracing", Renamed(Flag::EnableDistributedTracing)),
    ("experimental-enable-lease-checkpoint", Gate("LeaseCheckpoint")),
    ("experimental-enable-lease-checkpoint-persist", Gate("LeaseCheckpointPersist")),
    ("experimental-enable-v2v3", Ignored("", V2)),
    ("experimental-initial-corrupt-check", Gate("InitialCorruptCheck")),
    ("experimental-max-learners", Renamed(Flag::MaxLearners)),
    ("experimental-memory-mlock", Renamed(Flag::MemoryMlock)),
    (
        "experimental-peer-skip-client-san-verification",
        Renamed(Flag::PeerSkipClientSanVerification),
    ),
    ("experimental-snapshot-catch-up-entries", Renamed(Flag::SnapshotCatchupEntries)),
    ("experimental-snapshot-catchup-entries", Renamed(Flag::SnapshotCatchupEntries)),
    ("experimental-stop-grpc-service-on-defrag", Gate("StopGRPCServiceOnDefrag")),
    ("experimental-txn-mode-write-with-shared-buffer", Gate("TxnModeWriteWithSharedBuffer")),
    ("experimental-warning-apply-duration", Renamed(Flag::WarningApplyDuration)),
    ("experimental-warning-unary-request-duration", Renamed(Flag::WarningUnaryRequestDuration)),
    ("experimental-watch-progress-notify-interval", Renamed(Flag::WatchProgressNotifyInterval)),
    ("log-output", Renamed(Flag::LogOutputs)),
    ("log-package-levels", Ignored("", "use --log-level")),
    ("next-cluster-version-compatible", Ignored("false", "it let etcd 3.4 run in a 3.5 cluster")),
    ("proxy", Rejected("off", V2_PROXY)),
    ("proxy-dial-timeout", Ignored("", V2_PROXY)),
    ("proxy-failure-wait", Ignored("", V2_PROXY)),
    ("proxy-read-timeout", Ignored("", V2_PROXY)),
    ("proxy-refresh-interval", Ignored("", V2_PROXY)),
    ("proxy-write-timeout", Ignored("", V2_PROXY)),
];

/// Values that were defaults in 3.4 or 3.5 and that 3.7 rejects, each with the reason why it has no effect. They are
/// replaced with the present default.
pub(super) const OLD_VALUES: &[(Flag, &str, &str)] = &[
    (Flag::DiscoveryFallback, "proxy", V2_PROXY),
    (Flag::Logger, "capnslog", "--log-format selects the format"),
    (Flag::V2Deprecation, "not-yet", V2),
];

impl Successor {
    /// Returns the row of `OLD_FLAGS` with this name.
    pub(super) fn find(name: &str) -> Option<(&'static str, Self)> {
        OLD_FLAGS.iter().find(|(old_name, _)| *old_name == name).copied()
    }

    /// Returns true if the flag was removed without a successor, and false if a flag or a feature gate replaces it.
    pub(super) fn is_removed(self) -> bool {
        matches!(self, Ignored(..) | Rejected(..))
    }
}
