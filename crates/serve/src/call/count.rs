//! Adds KV requests to the usage statistics by client, prefix and user (crate `usage`), for all transports. A
//! *prefix* is the start of a key, up to and including a slash.
//!
//! A write is counted when it is proposed, and a read when it is executed, even if the result is an error. When a
//! transaction is proposed, the branch that will be executed is unknown. So the changes in `success` are counted, or
//! those in `failure` if `success` changes nothing.

use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::call::resources::Resources;
use crate::methods::{Load, Method};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RequestOp,
    ResponseOp, TxnRequest, TxnResponse,
};
use server::Identity;
use usage::{Sender, prefix};

/// Returns the sender of a request: the client and the user for which the request is counted.
pub(crate) fn sender<'a>(connection: &'a Connection, identity: &'a Identity) -> Sender<'a> {
    Sender { client: connection.usage.as_ref(), user: identity.info().username }
}

/// The changes in a request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Changes<'a> {
    /// The common prefix of the changed keys; `None` if no key is changed.
    pub prefix: Option<&'a [u8]>,
    /// Bytes of the keys and values of all puts; `None` if there is no put.
    pub put_bytes: Option<usize>,
}

/// A request that changes keys.
pub(crate) trait CountedWrite: Sized {
    type Response;

    fn changes(&self) -> Changes<'_>;

    /// Returns the number of deleted keys.
    fn deleted(response: &Self::Response) -> u64;
}

impl Resources {
    /// Counts a call according to the [`Load`] of its method.
    pub(crate) fn count_call(&self, method: Method, caller: &Caller) {
        if matches!(method.load(), Load::CountedLater | Load::Ignored) {
            return;
        }
        let identity =
            self.server.identify_now(&caller.credentials).and_then(Result::ok).unwrap_or_default();
        let sender = sender(&caller.connection, &identity);
        let name = format!("({})", method.short_name()).into_bytes();
        match method.load() {
            Load::Write => self.usage.write(sender, &name, 0),
            Load::Store => self.usage.read(sender, &name, 0, self.server.status().in_use_bytes),
            _ => self.usage.read(sender, &name, 0, 0),
        }
    }

    /// Counts a request that is proposed: as a deletion if it only deletes, and otherwise as a write, even if it
    /// changes nothing.
    ///
    /// `response_bytes` is the estimated size of the response, and is counted as bytes read. The caller passes the
    /// estimate for which it has reserved memory (`budget.rs`). A response of up to `SMALL_RESPONSE_BYTES` needs no
    /// reservation, so the value is `None`, and its bytes are not counted.
    pub(crate) fn count_write(
        &self,
        changes: Changes<'_>,
        sender: Sender<'_>,
        response_bytes: Option<u64>,
    ) {
        let prefix = changes.prefix.unwrap_or_default();
        match changes {
            Changes { prefix: Some(_), put_bytes: None } => self.usage.delete(sender, prefix),
            Changes { put_bytes, .. } => {
                self.usage.write(sender, prefix, put_bytes.unwrap_or_default() as u64);
            }
        }
        if let Some(bytes) = response_bytes {
            // A write can also return data, such as previous values. `read_more` adds these bytes and 0 keys, without
            // counting a second request.
            self.usage.read_more(sender, prefix, 0, bytes);
        }
    }
}

impl<'a> Changes<'a> {
    fn add_put(&mut self, put: &'a PutRequest) {
        self.add_prefix(prefix::of_key(&put.key));
        let bytes = put.key.len() + put.value.len();
        self.put_bytes = Some(self.put_bytes.unwrap_or_default() + bytes);
    }

    fn add_prefix(&mut self, other: &'a [u8]) {
        self.prefix = Some(self.prefix.map_or(other, |prefix| prefix::common(other, prefix)));
    }

    /// Adds the changes in `ops`. Returns true if there are any.
    fn add_all(&mut self, ops: &'a [RequestOp]) -> bool {
        let mut has_changes = false;
        for op in ops {
            has_changes |= match &op.request {
                Some(Request::RequestPut(put)) => {
                    self.add_put(put);
                    true
                }
                Some(Request::RequestDeleteRange(delete)) => {
                    self.add_prefix(prefix::of_range(&delete.key, &delete.range_end));
                    true
                }
                Some(Request::RequestTxn(txn)) => self.add_txn(txn),
                Some(Request::RequestRange(_)) | None => false,
            };
        }
        has_changes
    }

    /// Adds the changes in `success`, or those in `failure` if `success` has none. Returns true if there are any.
    fn add_txn(&mut self, txn: &'a TxnRequest) -> bool {
        self.add_all(&txn.success) || self.add_all(&txn.failure)
    }
}

impl CountedWrite for PutRequest {
    type Response = PutResponse;

    fn changes(&self) -> Changes<'_> {
        let mut changes = Changes::default();
        changes.add_put(self);
        changes
    }

    fn deleted(_: &PutResponse) -> u64 {
        0
    }
}

impl CountedWrite for DeleteRangeRequest {
    type Response = DeleteRangeResponse;

    fn changes(&self) -> Changes<'_> {
        let prefix = prefix::of_range(&self.key, &self.range_end);
        Changes { prefix: Some(prefix), put_bytes: None }
    }

    fn deleted(response: &DeleteRangeResponse) -> u64 {
        unsigned(response.deleted)
    }
}

impl CountedWrite for TxnRequest {
    type Response = TxnResponse;

    fn changes(&self) -> Changes<'_> {
        let mut changes = Changes::default();
        changes.add_txn(self);
        changes
    }

    fn deleted(response: &TxnResponse) -> u64 {
        let deleted = |op: &ResponseOp| match &op.response {
            Some(Response::ResponseDeleteRange(response)) => unsigned(response.deleted),
            Some(Response::ResponseTxn(response)) => Self::deleted(response),
            _ => 0,
        };
        response.responses.iter().map(deleted).sum()
    }
}

/// Returns the common prefix of all keys that a read-only transaction compares, or reads in either branch. Such a
/// transaction contains only ranges: one with a nested transaction is treated as a write (`apply::is_read_only`).
pub(crate) fn read_prefix(txn: &TxnRequest) -> &[u8] {
    let ranges = txn.success.iter().chain(&txn.failure).filter_map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Some(range_prefix(range)),
        _ => None,
    });
    let compared =
        txn.compare.iter().map(|compare| prefix::of_range(&compare.key, &compare.range_end));
    ranges.chain(compared).reduce(|a, b| prefix::common(a, b)).unwrap_or_default()
}

pub(crate) fn range_prefix(range: &RangeRequest) -> &[u8] {
    prefix::of_range(&range.key, &range.range_end)
}

/// Returns the number of keys that a range request has visited in the store's index, as a measure of its cost.
/// `returned` is the number of keys in the response, and `count` is the number of all keys in the range.
pub(crate) fn visited_keys(range: &RangeRequest, returned: usize, count: i64) -> u64 {
    let count = unsigned(count);
    if range.count_only {
        // The index stores the number of keys below each of its nodes, so it visits no keys.
        0
    } else if returned as u64 == count || !apply::range_query(range).visits_all_keys() {
        // The response has all keys, or the read has stopped at the limit of the request.
        returned as u64
    } else {
        // To sort or filter, the read has also visited the keys that it did not return.
        count
    }
}

/// Returns the number of keys, and the bytes of all keys and values, in the response to a read-only transaction.
pub(crate) fn read_size(response: &TxnResponse) -> (u64, u64) {
    let (mut keys, mut bytes) = (0, 0);
    for op in &response.responses {
        if let Some(Response::ResponseRange(range)) = &op.response {
            keys += range.kvs.len() as u64;
            bytes += range.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum::<usize>() as u64;
        }
    }
    (keys, bytes)
}

fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or_default()
}

#[cfg(test)]
mod tests;
