//! Puts, deletions and ranges within a transaction of the store.
//!
//! The parameter `operations` counts the operations for etcd's metrics. `has_waiting_client` is true if a client of
//! this member waits for the response.

use crate::convert::{decode_record, range_query, range_response};
use crate::op::Operations;
use crate::reply::header;
use api::Error;
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use api::mvccpb::KeyValue;
use lease::Lessor;
use mvcc::{RangeQuery, Read, Txn};

/// The reason why a request failed. The client receives the error in `Rejected` or `Response`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Rejected(#[from] Error),
    #[error(transparent)]
    Store(mvcc::Error),
    /// The request is applied, but a record for its response is damaged.
    #[error(transparent)]
    Response(mvcc::Error),
    /// The request contains no known operation.
    #[error("unknown operation")]
    Unknown,
    /// The request contains an invalid version, or sets a cluster version that is too new for this server. The entry is
    /// committed, so the member cannot skip it.
    #[error(transparent)]
    Cluster(#[from] member::Error),
}

impl From<mvcc::Error> for Failure {
    fn from(error: mvcc::Error) -> Self {
        match error {
            mvcc::Error::Compacted => Self::Rejected(Error::Compacted),
            mvcc::Error::FutureRev => Self::Rejected(Error::FutureRev),
            error => Self::Store(error),
        }
    }
}

pub(crate) fn range(txn: &Txn<'_>, request: &RangeRequest) -> Result<RangeResponse, Failure> {
    Ok(range_response(txn.range(&range_query(request))?))
}

/// Checks that the lease of a put exists (0 means no lease). If the put keeps the previous value (`ignore_value`) or
/// lease (`ignore_lease`), also checks that the key exists.
pub(crate) fn check_put(
    txn: &Txn<'_>,
    lessor: &Lessor,
    put: &PutRequest,
    operations: &mut Operations,
) -> Result<(), Failure> {
    if put.lease != 0 && !lessor.contains(put.lease) {
        return Err(Error::LeaseNotFound.into());
    }
    operations.ranges += u64::from(reads_previous_value(put));
    if (put.ignore_value || put.ignore_lease) && previous(txn, put)?.is_none() {
        return Err(Error::KeyNotFound.into());
    }
    Ok(())
}

/// Returns true if etcd reads the previous value of the key for this put. The metrics count such a read as a range.
pub(crate) fn reads_previous_value(put: &PutRequest) -> bool {
    put.ignore_value || put.ignore_lease || put.prev_kv
}

/// Executes a put that was checked with [`check_put`]. Without `has_waiting_client`, the response lacks the previous
/// value.
pub(crate) fn put(
    txn: &mut Txn<'_>,
    request: &PutRequest,
    has_waiting_client: bool,
    operations: &mut Operations,
) -> Result<PutResponse, Failure> {
    let returns_previous = request.prev_kv && has_waiting_client;
    let needs_previous = request.ignore_value || request.ignore_lease || returns_previous;
    let previous_kv = if needs_previous { previous(txn, request)? } else { None };
    let (mut value, mut lease) = (&request.value, request.lease);
    // Compat: etcd's members panic if a put has `ignore_value` or `ignore_lease`, and an earlier operation of the same
    // transaction has deleted the key. Quorate's API therefore rejects such a transaction (`written_keys.rs` in the
    // crate `serve`), but an etcd member of the same cluster can still propose one. `previous_kv` is then `None`, and
    // the put uses the value and lease of the request.
    if let Some(previous_kv) = &previous_kv {
        value = if request.ignore_value { &previous_kv.value } else { value };
        lease = if request.ignore_lease { previous_kv.lease } else { lease };
    }
    operations.count_put(request, value.len());
    let revision = txn.put(request.key.clone(), value, lease);
    let prev_kv = previous_kv.filter(|_| returns_previous);
    Ok(PutResponse { header: header(revision), prev_kv })
}

fn previous(txn: &Txn<'_>, put: &PutRequest) -> Result<Option<KeyValue>, Failure> {
    Ok(txn.get(&put.key)?.map(decode_record))
}

/// Deletes keys. Without `has_waiting_client`, the previous values are not read, because they can need much memory.
pub(crate) fn delete_range(
    txn: &mut Txn<'_>,
    request: &DeleteRangeRequest,
    has_waiting_client: bool,
    operations: &mut Operations,
) -> Result<DeleteRangeResponse, Failure> {
    let mut prev_kvs = Vec::new();
    operations.ranges += u64::from(request.prev_kv);
    operations.deletes += 1;
    if request.prev_kv && has_waiting_client {
        let (key, range_end) = (request.key.clone(), request.range_end.clone());
        let previous = txn.range(&RangeQuery { key, range_end, ..RangeQuery::default() })?;
        prev_kvs = previous.records.into_iter().map(decode_record).collect();
    }
    let deleted = txn.delete_range(&request.key, &request.range_end);
    // `txn.revision()` is the new revision only if the transaction has changed a key, here or in an earlier operation.
    Ok(DeleteRangeResponse { header: header(txn.revision()), deleted, prev_kvs })
}
