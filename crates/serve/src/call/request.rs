//! The request of a call, as the checks and the records see it.

use api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};
use bytes::Bytes;

/// The request of a call.
#[derive(Clone, Copy)]
pub(crate) enum Request<'a> {
    Put(&'a PutRequest),
    Range(&'a RangeRequest),
    Txn(&'a TxnRequest),
    DeleteRange(&'a DeleteRangeRequest),
    /// The encoded request of another method.
    Other(&'a Bytes),
    /// The requests of a stream arrive later, or the request could not be read.
    Stream,
}
