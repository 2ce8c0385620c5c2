//! Requests that set keys.

use super::Kv;
use crate::IntoBytes;
use crate::Result;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{PutRequest, PutResponse, RequestOp};
use std::future::{Future, IntoFuture};
use std::pin::Pin;

/// A request that sets a key. It is sent when it is awaited. For a [`Txn`](super::Txn), create it with [`Put::new`].
#[derive(Debug, Clone)]
#[must_use = "the request is not sent until it is awaited"]
pub struct Put<K = ()> {
    /// The `Kv` that executes the request, such as a `Client` or a `Namespace`. `()` for a put in a transaction.
    store: K,
    request: PutRequest,
}

impl Put {
    /// Returns a put for a transaction.
    pub fn new(key: impl IntoBytes, value: impl IntoBytes) -> Put {
        Put::of((), key, value)
    }
}

impl<K> Put<K> {
    /// Returns a put that `store` executes when the put is awaited.
    pub(super) fn of(store: K, key: impl IntoBytes, value: impl IntoBytes) -> Put<K> {
        let (key, value) = (key.into_bytes().into(), value.into_bytes().into());
        Put { store, request: PutRequest { key, value, ..PutRequest::default() } }
    }

    /// Attaches the key to a lease. When the lease expires or is revoked, the key is deleted. 0 means no lease.
    pub fn lease(mut self, lease: i64) -> Self {
        self.request.lease = lease;
        self
    }

    /// Requests that the response include the key's previous value and metadata, if the key existed.
    pub fn prev_kv(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }

    /// Keeps the current value of the key. The key must exist, and the value of this request must be empty.
    pub fn ignore_value(mut self) -> Self {
        self.request.ignore_value = true;
        self
    }

    /// Keeps the current lease of the key. The key must exist, and this request must not specify a lease.
    pub fn ignore_lease(mut self) -> Self {
        self.request.ignore_lease = true;
        self
    }

    /// Returns the message without sending it.
    #[must_use]
    pub fn into_request(self) -> PutRequest {
        self.request
    }
}

impl<K: Kv> IntoFuture for Put<K> {
    type Output = Result<PutResponse>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.store.put_request(self.request).await })
    }
}

impl<K> From<Put<K>> for RequestOp {
    fn from(put: Put<K>) -> RequestOp {
        RequestOp { request: Some(Request::RequestPut(put.request)) }
    }
}
