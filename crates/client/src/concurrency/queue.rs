//! A queue of keys with a common prefix, for locks and elections. Each waiting client creates a key that is attached to
//! its lease, and waits until all older keys are deleted.
//!
//! All state is in the store, so a client that crashes loses its position when its lease expires.
//!
//! Invariant: if a wait is canceled, the lock or election function that called `wait` deletes the client's key before
//! it returns. That function's future must therefore run to completion instead of being dropped. To cancel the wait,
//! complete the future in the argument `canceled`.

use super::store::{Events, Store};
use super::{Error, Result};
use crate::prefix_end;
use api::Code;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
    TxnResponse, compare, range_request, response_op,
};
use api::mvccpb::{Event, KeyValue, event::EventType};
use bytes::Bytes;
use std::fmt::Write as _;
use std::future::Future;

/// The reason why a client stopped waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelReason {
    /// The client canceled its request, or has disconnected.
    Canceled,
    /// The client's time limit has passed.
    DeadlineExceeded,
}

/// The position of a client in a queue. The entry exists as long as its key does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueEntry {
    /// The key, attached to the lease.
    pub key: Bytes,
    /// The revision that created the key. Later entries have greater revisions.
    pub revision: i64,
    /// The lease to which the key is attached.
    pub lease: i64,
}

/// Returns the prefix of all keys of a queue.
#[must_use]
pub fn prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

/// Returns the key of a queue entry: the prefix, followed by the lease id in hexadecimal. Compat: as in Go, a negative
/// id has a minus sign, and is not written in two's complement.
#[must_use]
pub fn entry_key(prefix: &[u8], lease: i64) -> Bytes {
    let mut id = String::from(if lease < 0 { "-" } else { "" });
    write!(id, "{:x}", lease.unsigned_abs()).expect("writing to a string succeeds");
    [prefix, id.as_bytes()].concat().into()
}

/// The result of [`enter`].
pub(super) struct EnterResult {
    pub(super) entry: QueueEntry,
    pub(super) header: Option<ResponseHeader>,
    /// The present value of the key, if the key existed before.
    pub(super) existing_value: Option<Bytes>,
    /// Whether the key is the oldest one of the queue.
    pub(super) is_first: bool,
}

/// Adds an entry for `lease` to the queue, with `value` as the value of its key. If the lease already has an entry,
/// returns that entry, and does not change its value.
pub(super) async fn enter<S: Store>(
    store: &S,
    prefix: &[u8],
    lease: i64,
    value: Bytes,
) -> Result<EnterResult> {
    let key = entry_key(prefix, lease);
    let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
    // The transaction also reads the oldest key, so that a free lock needs only one round trip.
    let read_oldest = op(Request::RequestRange(oldest(prefix)));
    let request = TxnRequest {
        compare: vec![created_at(key.clone(), 0)],
        success: vec![op(Request::RequestPut(put)), read_oldest.clone()],
        failure: vec![op(Request::RequestRange(get(key.clone()))), read_oldest],
    };
    let response = store.txn(request).await?;
    let (revision, existing_value) = if response.succeeded {
        (revision(response.header), None)
    } else {
        let existing = range_result(&response, 0)?.first().ok_or_else(unexpected_response)?;
        (existing.create_revision, Some(existing.value.clone()))
    };
    let oldest_kv = range_result(&response, 1)?.first();
    let is_first = oldest_kv.is_none_or(|kv| kv.create_revision == revision);
    let entry = QueueEntry { key, revision, lease };
    Ok(EnterResult { entry, header: response.header, existing_value, is_first })
}

/// Waits until the queue has no key that is older than `entry`. Returns the header of that state.
/// Watches only the youngest of the older keys, because its deletion usually ends the wait. So the deletion of
/// a key does not wake all waiting clients.
///
/// Fails with `Error::Canceled`, which means that the caller has stopped waiting, if `canceled` completes first. Fails with
/// `Error::SessionExpired` if `entry` does not exist in that state.
pub(super) async fn wait<S: Store>(
    store: &S,
    prefix: &[u8],
    entry: &QueueEntry,
    canceled: &mut (impl Future<Output = CancelReason> + Send + Unpin),
) -> Result<Option<ResponseHeader>> {
    loop {
        // The read is linearizable. A member that lags could otherwise grant a lock whose lease has expired.
        let ranges = [youngest(prefix, entry.revision - 1), get(entry.key.clone())];
        let success = ranges.map(|range| op(Request::RequestRange(range))).into();
        let response = store.txn(TxnRequest { success, ..TxnRequest::default() }).await?;
        let Some(previous) = range_result(&response, 0)?.first() else {
            let own = range_result(&response, 1)?.first();
            // Another call of the same session can delete the key, and create it again at the end of the queue.
            let has_entry = own.is_some_and(|kv| kv.create_revision == entry.revision);
            return if has_entry { Ok(response.header) } else { Err(Error::SessionExpired) };
        };
        let deletion = wait_for_deletion(store, previous.key.clone(), revision(response.header));
        tokio::select! {
            biased;
            result = deletion => match result {
                // The event of the deletion may have been compacted, so read the queue again.
                // Compat: this retry happens only in a client. In the lock and election services of a server, the
                // `Store` reports a compaction as `Refused(EtcdError::Compacted)`. The call then fails with that error,
                // as in etcd.
                Err(Error::Store(crate::Error::Compacted(_))) => {}
                result => result?,
            },
            reason = &mut *canceled => return Err(Error::Canceled(reason)),
        }
    }
}

/// Waits until a key is deleted, at `revision` or later.
async fn wait_for_deletion<S: Store>(store: &S, key: Bytes, revision: i64) -> Result<()> {
    let mut events = store.watch(key, Bytes::new(), revision).await?;
    while let Some(response) = events.next().await? {
        if response.events.iter().any(is_delete) {
            return Ok(());
        }
    }
    Err(Error::LostWatch)
}

/// Deletes the key of an entry. If the key no longer exists, or was deleted and created again, changes nothing, and
/// `succeeded` in the response is false.
pub(super) async fn leave<S: Store>(store: &S, entry: &QueueEntry) -> Result<TxnResponse> {
    let delete = DeleteRangeRequest { key: entry.key.clone(), ..DeleteRangeRequest::default() };
    Ok(store.txn(if_exists(entry, Request::RequestDeleteRange(delete))).await?)
}

/// Returns a transaction that executes a request if the key of an entry still exists with the same create revision.
pub(super) fn if_exists(entry: &QueueEntry, request: Request) -> TxnRequest {
    TxnRequest {
        compare: vec![created_at(entry.key.clone(), entry.revision)],
        success: vec![op(request)],
        failure: Vec::new(),
    }
}

pub(super) fn get(key: Bytes) -> RangeRequest {
    RangeRequest { key, ..RangeRequest::default() }
}

/// Returns a request for the oldest key with a prefix.
pub(super) fn oldest(prefix: &[u8]) -> RangeRequest {
    RangeRequest {
        key: Bytes::copy_from_slice(prefix),
        range_end: prefix_end(prefix),
        limit: 1,
        sort_order: range_request::SortOrder::Ascend.into(),
        sort_target: range_request::SortTarget::Create.into(),
        ..RangeRequest::default()
    }
}

/// Returns a request for the youngest key with a prefix that was created at or before a revision.
fn youngest(prefix: &[u8], max_create_revision: i64) -> RangeRequest {
    let sort_order = range_request::SortOrder::Descend.into();
    RangeRequest { sort_order, max_create_revision, ..oldest(prefix) }
}

/// Returns a condition that is true if the key was created at this revision; 0 means that the key does not exist.
pub(super) fn created_at(key: Bytes, revision: i64) -> Compare {
    Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Create.into(),
        key,
        range_end: Bytes::new(),
        target_union: Some(compare::TargetUnion::CreateRevision(revision)),
    }
}

pub(super) fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// Returns the keys that the range request at `index` of a transaction has found.
pub(super) fn range_result(response: &TxnResponse, index: usize) -> crate::Result<&[KeyValue]> {
    let op = response.responses.get(index).and_then(|op| op.response.as_ref());
    let Some(response_op::Response::ResponseRange(range)) = op else {
        return Err(unexpected_response());
    };
    Ok(&range.kvs)
}

/// Returns the error for a response that does not match its request. The cause is a faulty server and not a bug in the
/// client, so this is an error instead of a panic.
pub(super) fn unexpected_response() -> crate::Error {
    let message = "the store's response does not match the request".to_owned();
    crate::Error::InvalidResponse { code: Code::Internal, message }
}

pub(super) fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap_or_default().revision
}

pub(super) fn is_delete(event: &Event) -> bool {
    event.r#type() == EventType::Delete
}
