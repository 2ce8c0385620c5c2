//! HTTP requests between members, in addition to the peer protocol, which carries raft messages. With them, members
//! exchange the list of members, versions, hashes of the keys and the state of a downgrade, and forward requests of
//! clients to the leader.
//!
//! This module defines the requests for both sides, so that they always match: [`Path`] has the paths, and `bodies.rs`
//! writes and reads the JSON bodies. `peer_api` has the handlers.

pub(crate) mod bodies;
pub(crate) mod join_all_small;
pub(crate) mod request_body;

pub(crate) use bodies::{HashKvRequest, HashKvResponse, Versions};

use bytes::Bytes;
use std::fmt;

/// The path for renewals of many leases at once. Only members that run Quorate support it. The request goes to
/// the leader.
pub const RENEWALS_PATH: &str = "/quorate/leases";

/// The path on which a member without data requests to join the cluster (`--initial-cluster-state auto`). Only members
/// that run Quorate support it, and only the leader accepts the request.
const JOIN_PATH: &str = "/quorate/join";

/// The path that a member serves while it has no data. The response is the id of the cluster that this member would
/// create. Only members that run Quorate support it.
const NEW_CLUSTER_PATH: &str = "/quorate/new-cluster";

/// The relayed call to which only members respond that can apply a raise of the revision.
pub const CAN_RAISE_CALL: &str = "can-raise";

const PROMOTE_PREFIX: &str = "/members/promote/";
const PROMOTING_PREFIX: &str = "/quorate/promoting/";
const TICKET_PREFIX: &str = "/quorate/ticket/";
const TIMES_PREFIX: &str = "/quorate/times/";
const REACHES_PREFIX: &str = "/quorate/reaches/";

/// The paths of all requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Path {
    /// The versions of the member and the cluster.
    Version,
    /// All members.
    Members,
    /// The hash of all keys at a revision.
    HashKv,
    /// Whether the cluster is being downgraded.
    DowngradeEnabled,
    /// Renews a lease.
    Renew,
    /// Returns the remaining and the granted time to live of a lease.
    LeaseTimes,
    /// Promotes the learner with this id. Compat: as in etcd, the id is decimal here, and not hexadecimal as usual.
    Promote(String),
    /// Whether the member is forwarding the promotion of this learner. Only Quorate supports this request.
    Promoting(u64),
    /// The id of the member. Only Quorate supports this request.
    MemberId,
    /// The same, from a member that accepts a store stream as a snapshot.
    AcceptsStream,
    /// The same, from a member that also accepts a compressed stream.
    AcceptsLz4,
    /// Whether the member reaches the one with this id at a stored URL. Only Quorate supports this request.
    Reaches(u64),
    /// Whether the member has sent a request for data with this ticket. Only Quorate supports this request.
    Ticket(u64),
    /// Renews many leases. Only members that run Quorate support this request.
    RenewMany,
    /// The digest of the member's state. Only members that run the same release of Quorate support this request.
    Digest,
    /// Adds a member that starts without data. Only members that run Quorate support this request.
    Join,
    /// Returns the id of the cluster that a member without data would create.
    NewCluster,
    /// The whole store, for a damaged member. Only Quorate supports this request.
    Image,
    /// The id of a member that waits for a new one. Only such a member supports this request.
    LostId,
    /// The token and the history of the cluster. Only members that run Quorate support this request.
    Identity,
    /// Records of the store, for a member whose copies are damaged. Only Quorate supports this request.
    Records,
    /// The times of the revisions after this one. Only Quorate supports this request.
    Times(i64),
    /// The progress of the continuous backup. Only Quorate supports this request.
    Backup,
    /// Whether the member holds its clients for a raise of the revision. Only Quorate supports this request.
    AwaitsRaise,
}

impl Path {
    /// The paths without parameters.
    const FIXED: [(&str, Path); 19] = [
        ("/version", Path::Version),
        ("/members", Path::Members),
        ("/members/hashkv", Path::HashKv),
        ("/downgrade/enabled", Path::DowngradeEnabled),
        ("/leases", Path::Renew),
        ("/leases/internal", Path::LeaseTimes),
        ("/quorate/digest", Path::Digest),
        ("/quorate/member-id", Path::MemberId),
        ("/quorate/accepts-stream", Path::AcceptsStream),
        ("/quorate/accepts-lz4", Path::AcceptsLz4),
        (RENEWALS_PATH, Path::RenewMany),
        (JOIN_PATH, Path::Join),
        (NEW_CLUSTER_PATH, Path::NewCluster),
        ("/quorate/image", Path::Image),
        ("/quorate/lost-id", Path::LostId),
        ("/quorate/identity", Path::Identity),
        ("/quorate/records", Path::Records),
        ("/quorate/backup", Path::Backup),
        ("/quorate/awaits-raise", Path::AwaitsRaise),
    ];

    /// Parses the path of a request. Returns `None` if it is not one of these paths.
    pub(crate) fn parse(path: &str) -> Option<Path> {
        let fixed = Self::FIXED.into_iter().find(|(text, _)| *text == path);
        let promote = || path.strip_prefix(PROMOTE_PREFIX).map(|id| Path::Promote(id.to_owned()));
        let id_after = |prefix| path.strip_prefix(prefix).and_then(member::parse_id);
        fixed
            .map(|(_, fixed)| fixed)
            .or_else(promote)
            .or_else(|| path.strip_prefix(TIMES_PREFIX)?.parse().ok().map(Path::Times))
            .or_else(|| id_after(PROMOTING_PREFIX).map(Path::Promoting))
            .or_else(|| id_after(TICKET_PREFIX).map(Path::Ticket))
            .or_else(|| id_after(REACHES_PREFIX).map(Path::Reaches))
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Path::Promote(id) => write!(f, "{PROMOTE_PREFIX}{id}"),
            Path::Promoting(id) => write!(f, "{PROMOTING_PREFIX}{id:x}"),
            Path::Ticket(ticket) => write!(f, "{TICKET_PREFIX}{ticket:x}"),
            Path::Times(after) => write!(f, "{TIMES_PREFIX}{after}"),
            Path::Reaches(id) => write!(f, "{REACHES_PREFIX}{id:x}"),
            fixed => {
                let text = Self::FIXED.iter().find(|(_, path)| path == fixed);
                f.write_str(text.map_or("", |(text, _)| text))
            }
        }
    }
}

/// Returns true if the cluster's version is based on the versions of all members. Until all have reported theirs, a new
/// cluster has the version `member::MIN_VERSION`.
pub(crate) fn is_decided(cluster_version: &member::Version) -> bool {
    *cluster_version > member::MIN_VERSION
}

/// The times and the keys of a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseTimes {
    /// The granted time to live, in seconds.
    pub granted_ttl: i64,
    /// The remaining time in seconds, rounded down.
    pub ttl: i64,
    /// The attached keys in ascending order, if requested.
    pub keys: Vec<Bytes>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_round_trip() {
        let more = [Path::Reaches(0xa7), Path::Promoting(0xa7), Path::Promote("7".to_owned())];
        for path in Path::FIXED.into_iter().map(|(_, path)| path).chain(more) {
            assert_eq!(Path::parse(&path.to_string()), Some(path));
        }
        assert_eq!(Path::parse("/members/"), None);
        assert_eq!(Path::parse("/"), None);
    }
}
