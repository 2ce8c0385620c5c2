//! Requests that delete keys.

use super::{Kv, range_options};
use crate::IntoBytes;
use crate::Result;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse, RequestOp};
use std::future::{Future, IntoFuture};
use std::pin::Pin;

/// A request that deletes a key or a range. It is sent when it is awaited. For a [`Txn`](super::Txn), create it with
/// [`Delete::new`].
#[derive(Debug, Clone)]
#[must_use = "the request is not sent until it is awaited"]
pub struct Delete<K = ()> {
    /// The [`Kv`] that sends the request, such as a client; `()` for a deletion within a transaction.
    store: K,
    request: DeleteRangeRequest,
}

impl Delete {
    /// Returns a deletion for a transaction.
    pub fn new(key: impl IntoBytes) -> Delete {
        Delete::of((), key)
    }
}

impl<K> Delete<K> {
    pub(super) fn of(store: K, key: impl IntoBytes) -> Delete<K> {
        let request =
            DeleteRangeRequest { key: key.into_bytes().into(), ..DeleteRangeRequest::default() };
        Delete { store, request }
    }

    range_options!();

    /// Includes the deleted keys and their values in the response.
    pub fn prev_kv(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }

    /// Returns the protobuf request without sending it.
    #[must_use]
    pub fn into_request(self) -> DeleteRangeRequest {
        self.request
    }
}

impl<K: Kv> IntoFuture for Delete<K> {
    type Output = Result<DeleteRangeResponse>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.store.delete_range(self.request).await })
    }
}

impl<K> From<Delete<K>> for RequestOp {
    fn from(delete: Delete<K>) -> RequestOp {
        RequestOp { request: Some(Request::RequestDeleteRange(delete.request)) }
    }
}
