//! Estimates the size of requests for the quota, and selects the requests that an active alarm rejects.
//!
//! Compat: the sizes are etcd's estimates (`storage/quota.go`). A put counts as its key, its value and 256 bytes, a
//! transaction as the larger of its branches, a lease grant as 64 bytes, and all other requests as 0. So a NOSPACE
//! alarm rejects a transaction if *either* branch contains a put, even the branch that would not be executed.

use api::etcdserverpb::{
    InternalRaftRequest, PutRequest, RequestOp, TxnRequest, request_op::Request,
};

/// Estimated size of a lease in bytes.
pub const GRANT_COST: i64 = 64;

/// Estimated size of a key's index entry and record in bytes, without key and value.
const KEY_OVERHEAD: usize = 256;

/// Returns the estimated size of a put in bytes.
#[must_use]
pub fn put_cost(put: &PutRequest) -> i64 {
    i64::try_from(KEY_OVERHEAD + put.key.len() + put.value.len()).unwrap_or(i64::MAX)
}

/// Returns the estimated size of a transaction in bytes. Compat: puts in nested transactions count, as in etcd 3.6.17
/// and 3.7.4. Releases without etcd's pull request 22134 ignore them.
#[must_use]
pub fn txn_cost(txn: &TxnRequest) -> i64 {
    let branch = |ops: &[RequestOp]| {
        ops.iter().fold(0i64, |sum, op| match &op.request {
            Some(Request::RequestPut(put)) => sum.saturating_add(put_cost(put)),
            Some(Request::RequestTxn(txn)) => sum.saturating_add(txn_cost(txn)),
            _ => sum,
        })
    };
    branch(&txn.success).max(branch(&txn.failure))
}

/// Returns true if a NOSPACE alarm rejects the request.
pub(crate) fn needs_space(request: &InternalRaftRequest) -> bool {
    request.put.is_some()
        || request.lease_grant.is_some()
        || request.txn.as_ref().is_some_and(|txn| txn_cost(txn) > 0)
}

/// Returns true if a CORRUPT alarm rejects the request.
#[must_use]
pub fn is_rejected_if_corrupt(request: &InternalRaftRequest) -> bool {
    request.put.is_some()
        || request.range.is_some()
        || request.delete_range.is_some()
        || request.txn.is_some()
        || request.compaction.is_some()
        || request.lease_grant.is_some()
        || request.lease_revoke.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_cost_of_a_transaction_is_that_of_its_larger_branch() {
        let put = |value: &'static [u8]| RequestOp {
            request: Some(Request::RequestPut(PutRequest {
                key: "k".into(),
                value: value.into(),
                ..PutRequest::default()
            })),
        };
        let nested = RequestOp {
            request: Some(Request::RequestTxn(TxnRequest {
                failure: vec![put(b"12")],
                ..TxnRequest::default()
            })),
        };
        let txn = TxnRequest {
            success: vec![put(b"1")],
            failure: vec![nested, put(b"")],
            ..TxnRequest::default()
        };
        // The failure branch is the larger one. Its puts cost 256 + 1 + 2 and 256 + 1 + 0 bytes.
        assert_eq!(txn_cost(&txn), 259 + 257);
        assert_eq!(txn_cost(&TxnRequest::default()), 0);
    }
}
