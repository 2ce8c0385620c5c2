//! Errors of membership changes, of the stored state, and of flags.

use crate::version::{InvalidVersion, Version};
use bytes::Bytes;

/// The reason why a membership change in the log has no effect. Every member rejects the same changes, provided
/// that all have the same `--max-learners`. The caller replaces a rejected change with a change for node id 0, and
/// passes that to raft. Raft then treats the rejected change as completed. The texts are etcd's
/// (`server/etcdserver/api/membership/errors.go`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejected {
    /// The id belongs to a removed member.
    #[error("membership: ID removed")]
    IdRemoved,
    /// A member with this id already exists.
    #[error("membership: ID exists")]
    IdExists,
    /// There is no member with this id.
    #[error("membership: ID not found")]
    IdNotFound,
    /// Another member already has one of the peer URLs.
    #[error("membership: peerURL exists")]
    PeerUrlExists,
    /// Only a learner can be promoted.
    #[error("membership: can only promote a learner member")]
    NotLearner,
    /// The maximum number of learners is reached.
    #[error("membership: too many learner members in cluster")]
    TooManyLearners,
}

/// An error of a membership change, or of the stored members.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The change conflicts with the current membership, and has no effect.
    #[error(transparent)]
    Rejected(#[from] Rejected),

    /// The field `context` of a membership change does not contain a member as JSON. A member that runs etcd crashes
    /// when it applies such an entry, so the entry must never enter the log.
    #[error("context of a membership change is not a valid member: {reason}")]
    BadContext {
        /// The reason.
        reason: String,
    },

    /// The dump of the v2 store in a snapshot is invalid.
    #[error("dump of the v2 store: {reason}")]
    BadDump {
        /// The reason.
        reason: String,
    },

    /// The context of a membership change has a different member id than the change itself. As with
    /// [`Error::BadContext`], members that run etcd crash when they apply the change.
    #[error("membership change has member id {node_id:x}, but its context has {context_id:x}")]
    IdMismatch {
        /// The id in the change.
        node_id: u64,
        /// The id in its context.
        context_id: u64,
    },

    /// The type of a membership change is unknown. As with [`Error::BadContext`], members that run etcd crash when they
    /// apply the change.
    #[error("unknown type {0} of membership change")]
    UnknownType(i32),

    /// A name and client URLs were published for an id that never belonged to a member.
    #[error("cannot update the attributes of unknown member {0:x}")]
    UnknownMember(u64),

    /// The text is not a version.
    #[error(transparent)]
    BadVersion(#[from] InvalidVersion),

    /// The cluster version is higher than this server supports. The server must stop.
    #[error("cluster version {cluster} is higher than this server's {server}")]
    ClusterTooNew {
        /// The cluster version.
        cluster: Version,
        /// This server's version.
        server: Version,
    },

    /// Two initial members have the same id, because their peer URLs are equal.
    #[error("member exists with identical ID {0:x}")]
    DuplicateId(u64),

    /// The computed id of an initial member is 0, which is not a valid id in raft.
    #[error("cannot use 0 as member id")]
    ZeroId,

    /// A key or value in a bucket is invalid. The store is damaged, or was not written by etcd or Quorate.
    #[error("entry {key:?} of bucket {bucket}: {reason}")]
    Corrupt {
        /// The bucket's name.
        bucket: &'static str,
        /// The entry's key.
        key: Bytes,
        /// The reason.
        reason: String,
    },
}

/// An error in a list of URLs, in a flag or request. The texts are etcd's (`client/pkg/types/urls.go`).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    /// The list is empty.
    #[error("no valid URLs given")]
    None,
    /// The text is not a valid URL.
    #[error("parse {url:?}: {reason}")]
    Parse {
        /// The text.
        url: String,
        /// The reason.
        reason: &'static str,
    },
    /// The host or the port is missing.
    #[error("URL address does not have the form \"host:port\": {url}")]
    HostPort {
        /// The URL.
        url: String,
    },
    /// The URL has a path. Even a single `/` is a path.
    #[error("URL must not contain a path: {url}")]
    Path {
        /// The URL.
        url: String,
    },
    /// The scheme is not supported.
    #[error("URL scheme must be http, https, unix, or unixs: {url}")]
    Scheme {
        /// The URL.
        url: String,
    },
}

impl UrlError {
    /// Hides user names and passwords. `list` is the comma-separated text that contains the invalid URL. A password can
    /// contain commas. So if `list` has an `@`, the error shows the whole list, hidden up to its last `@`.
    pub(crate) fn without_credentials(mut self, list: &str) -> Self {
        if let Some((before, host)) = list.rsplit_once('@')
            && let Self::Parse { url, .. }
            | Self::HostPort { url }
            | Self::Path { url }
            | Self::Scheme { url } = &mut self
        {
            *url = match before.split_once("://") {
                // If a colon precedes `://`, then `://` can be a part of a password.
                Some((scheme, _)) if !scheme.contains(':') => format!("{scheme}://(hidden)@{host}"),
                _ => format!("(hidden)@{host}"),
            };
        }
        self
    }
}
