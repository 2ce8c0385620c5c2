//! The replies to applied requests. Their headers contain only the revision; the server adds the other fields.

use api::etcdserverpb::{
    AlarmResponse, CompactionResponse, DeleteRangeResponse, LeaseGrantResponse,
    LeaseRevokeResponse, PutResponse, RangeResponse, ResponseHeader, TxnResponse,
};

/// The reply to one request.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, reason = "each is named as its request")]
pub enum Reply {
    Range(RangeResponse),
    Put(PutResponse),
    DeleteRange(DeleteRangeResponse),
    Txn(TxnResponse),
    Compaction(CompactionResponse),
    LeaseGrant(LeaseGrantResponse),
    LeaseRevoke(LeaseRevokeResponse),
    Alarm(AlarmResponse),
    Raised {
        from: i64,
        to: i64,
    },
    /// Success without a response message. This is the reply to:
    ///
    /// - lease checkpoints, logins, and all requests about users and roles;
    /// - changes of the members, their attributes, the cluster version and the downgrade state;
    /// - a range that is skipped because no client of this member waits for it.
    Done,
}

pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}
