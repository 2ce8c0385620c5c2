//! The gRPC methods that the benchmark's workloads call.

/// A method of the client API. The discriminant only identifies the path for header compression, so the order of the
/// variants does not matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Method {
    Put,
    Range,
    RangeStream,
    Txn,
    Compact,
    LeaseGrant,
    LeaseKeepAlive,
    LeaseLeases,
    Watch,
    Status,
    HashKv,
    Authenticate,
}

impl Method {
    /// Returns the path of the HTTP request.
    pub(super) fn path(self) -> &'static str {
        match self {
            Self::Put => "/etcdserverpb.KV/Put",
            Self::Range => "/etcdserverpb.KV/Range",
            Self::RangeStream => "/etcdserverpb.KV/RangeStream",
            Self::Txn => "/etcdserverpb.KV/Txn",
            Self::Compact => "/etcdserverpb.KV/Compact",
            Self::LeaseGrant => "/etcdserverpb.Lease/LeaseGrant",
            Self::LeaseKeepAlive => "/etcdserverpb.Lease/LeaseKeepAlive",
            Self::LeaseLeases => "/etcdserverpb.Lease/LeaseLeases",
            Self::Watch => "/etcdserverpb.Watch/Watch",
            Self::Status => "/etcdserverpb.Maintenance/Status",
            Self::HashKv => "/etcdserverpb.Maintenance/HashKV",
            Self::Authenticate => "/etcdserverpb.Auth/Authenticate",
        }
    }
}
