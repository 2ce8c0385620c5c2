//! The changes that a request can make, in any branch, and their estimated cost.

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};
use bytes::Bytes;
use mvcc::{KeyRange, Read as _};
use server::Server;

/// Written bytes and changed keys that cost as much as a put of a small value, as in the load of `quoratectl top`.
const BYTES_PER_PUT: u64 = 5000;
const KEYS_PER_PUT: u64 = 4;

/// The memory for a call that waits, without its request.
pub(crate) const WAITING_TASK_BYTES: u64 = 1024;

/// Keys above which a deletion costs no more. It then needs a narrow window for itself anyway.
const COUNTED_KEYS_MAX: u64 = 1000;

#[derive(Clone, Copy)]
pub(crate) enum Change<'a> {
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
}

impl<'a> Change<'a> {
    /// Returns the key and the end of the range, as in a request.
    pub(crate) fn range(self) -> (&'a Bytes, &'a Bytes) {
        static NO_END: Bytes = Bytes::new();
        match self {
            Self::Put(put) => (&put.key, &NO_END),
            Self::Delete(delete) => (&delete.key, &delete.range_end),
        }
    }
}

/// A request that changes keys.
pub(crate) trait PossibleChanges: prost::Message {
    fn visit<'a>(&'a self, visit: &mut impl FnMut(Change<'a>));

    fn has_put(&self) -> bool {
        let mut has_put = false;
        self.visit(&mut |change| has_put |= matches!(change, Change::Put(_)));
        has_put
    }

    /// Returns the cost in puts of a small value, and the memory for the request and a task that waits with it.
    fn cost_and_bytes(&self, server: &Server) -> (u64, u64) {
        let (mut keys, bytes) = (0, self.encoded_len() as u64);
        self.visit(&mut |change| {
            keys += match change {
                Change::Delete(delete) if !delete.range_end.is_empty() => server
                    .view()
                    .count(KeyRange::new(&delete.key, &delete.range_end))
                    .cast_unsigned(),
                _ => 1,
            }
        });
        (
            1 + keys.min(COUNTED_KEYS_MAX) / KEYS_PER_PUT + bytes / BYTES_PER_PUT,
            bytes + WAITING_TASK_BYTES,
        )
    }
}

impl PossibleChanges for PutRequest {
    fn visit<'a>(&'a self, visit: &mut impl FnMut(Change<'a>)) {
        visit(Change::Put(self));
    }
}

impl PossibleChanges for DeleteRangeRequest {
    fn visit<'a>(&'a self, visit: &mut impl FnMut(Change<'a>)) {
        visit(Change::Delete(self));
    }
}

impl PossibleChanges for TxnRequest {
    fn visit<'a>(&'a self, visit: &mut impl FnMut(Change<'a>)) {
        for op in self.success.iter().chain(&self.failure) {
            match &op.request {
                Some(Request::RequestPut(put)) => put.visit(visit),
                Some(Request::RequestDeleteRange(delete)) => delete.visit(visit),
                Some(Request::RequestTxn(nested)) => nested.visit(visit),
                Some(Request::RequestRange(_)) | None => {}
            }
        }
    }
}
