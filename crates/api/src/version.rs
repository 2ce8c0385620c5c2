//! Versions in the protocol, which are those of the compatible etcd release, and the version of Quorate.

/// The etcd version that the server reports.
pub const VERSION: &str = "3.7.5";
/// Major and minor version of the API, which client and server exchange.
pub const API_VERSION: &str = "3.7";
/// The lowest cluster version that this server supports.
pub const MIN_CLUSTER_VERSION: &str = "3.0.0";
/// The release of Quorate. It is reported in addition to the etcd version.
///
/// Each release needs its own value, because members compare their whole states only if they have the same one.
pub const QUORATE_VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns true if this release of etcd can respond to a progress request before it has sent earlier events.
#[must_use]
pub fn has_early_progress(version: &str) -> bool {
    matches!(numbers(version)[..], [3, 0..4, ..] | [3, 4, 0..31, ..] | [3, 5, 0..13, ..])
}

/// Returns true if a compaction in this release of etcd also removes a deletion at the compacted revision itself. A watch
/// from that revision then misses the deletion without an error.
#[must_use]
pub fn drops_compacted_deletion(version: &str) -> bool {
    matches!(numbers(version)[..], [3, 0..4, ..] | [3, 4, 0..34, ..] | [3, 5, 0..16, ..])
}

fn numbers(version: &str) -> Vec<u32> {
    version.split('.').map(|number| number.parse().unwrap_or(0)).collect()
}
