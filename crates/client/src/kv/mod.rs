//! The trait [`Kv`] for stores of keys, and its requests.
//!
//! Each request is a builder whose methods set its options. Awaiting the builder sends the request. Except for a watch,
//! a request can instead be added to a transaction.

mod compare;
mod delete;
mod get;
mod into_bytes;
mod keys;
mod put;
mod txn;
mod watch;

pub use compare::{Compare, KeyProperty};
pub use delete::Delete;
pub use get::Get;
pub use keys::prefix_end;
pub use put::Put;
pub use txn::Txn;
pub use watch::Watch;

pub use into_bytes::IntoBytes;
pub(crate) use keys::{from_key, is_within, range_options, with_prefix};

use crate::method::Method;
use crate::{Client, Result, Watcher};
use api::etcdserverpb as pb;
use std::future::Future;

/// A store of keys: a [`Client`], or a view of one, such as a [`Namespace`](crate::Namespace).
///
/// Programs usually call [`get`](Kv::get), [`put`](Kv::put), [`delete`](Kv::delete), [`txn`](Kv::txn) and
/// [`watch`](Kv::watch), which return builders. The other methods send a request message of etcd's API.
pub trait Kv: Clone + Send + Sync + 'static {
    /// Reads a key, or a range of keys.
    fn get(&self, key: impl IntoBytes) -> Get<Self> {
        Get::of(self.clone(), key)
    }

    /// Sets a key.
    fn put(&self, key: impl IntoBytes, value: impl IntoBytes) -> Put<Self> {
        Put::of(self.clone(), key, value)
    }

    /// Deletes a key, or a range of keys.
    fn delete(&self, key: impl IntoBytes) -> Delete<Self> {
        Delete::of(self.clone(), key)
    }

    /// Executes several requests in one transaction, depending on conditions.
    fn txn(&self) -> Txn<Self> {
        Txn::of(self.clone())
    }

    /// Watches a key, or a range of keys.
    fn watch(&self, key: impl IntoBytes) -> Watch<Self> {
        Watch::of(self.clone(), key)
    }

    /// Sends a range request.
    fn range(
        &self,
        request: pb::RangeRequest,
    ) -> impl Future<Output = Result<pb::RangeResponse>> + Send;

    /// Sends a put request.
    fn put_request(
        &self,
        request: pb::PutRequest,
    ) -> impl Future<Output = Result<pb::PutResponse>> + Send;

    /// Sends a deletion.
    fn delete_range(
        &self,
        request: pb::DeleteRangeRequest,
    ) -> impl Future<Output = Result<pb::DeleteRangeResponse>> + Send;

    /// Sends a transaction.
    fn txn_request(
        &self,
        request: pb::TxnRequest,
    ) -> impl Future<Output = Result<pb::TxnResponse>> + Send;

    /// Starts a watch.
    fn watch_request(
        &self,
        request: pb::WatchCreateRequest,
    ) -> impl Future<Output = Result<Watcher>> + Send;
}

// The client retries a repeatable method even if a member may already have processed the request.
const RANGE: Method = Method::repeatable("/etcdserverpb.KV/Range");
const PUT: Method = Method::not_repeatable("/etcdserverpb.KV/Put");
const DELETE_RANGE: Method = Method::not_repeatable("/etcdserverpb.KV/DeleteRange");
const TXN: Method = Method::not_repeatable("/etcdserverpb.KV/Txn");
/// A transaction that changes nothing.
const TXN_READ: Method = Method::repeatable("/etcdserverpb.KV/Txn");
const COMPACT: Method = Method::not_repeatable("/etcdserverpb.KV/Compact");

impl Kv for Client {
    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        self.caller().unary(RANGE, &request).await
    }

    async fn put_request(&self, request: pb::PutRequest) -> Result<pb::PutResponse> {
        self.caller().unary(PUT, &request).await
    }

    async fn delete_range(
        &self,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse> {
        self.caller().unary(DELETE_RANGE, &request).await
    }

    async fn txn_request(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse> {
        let method = if txn::only_reads(&request) { TXN_READ } else { TXN };
        self.caller().unary(method, &request).await
    }

    async fn watch_request(&self, request: pb::WatchCreateRequest) -> Result<Watcher> {
        self.watches().watch(request).await
    }
}

/// The builder methods of [`Kv`] as inherent methods, so that a program need not import the trait.
impl Client {
    /// Reads a key, or a range of keys.
    pub fn get(&self, key: impl IntoBytes) -> Get<Client> {
        Kv::get(self, key)
    }

    /// Sets a key.
    pub fn put(&self, key: impl IntoBytes, value: impl IntoBytes) -> Put<Client> {
        Kv::put(self, key, value)
    }

    /// Deletes a key, or a range of keys.
    pub fn delete(&self, key: impl IntoBytes) -> Delete<Client> {
        Kv::delete(self, key)
    }

    /// Executes several requests in one transaction, depending on conditions.
    pub fn txn(&self) -> Txn<Client> {
        Kv::txn(self)
    }

    /// Watches a key, or a range of keys.
    pub fn watch(&self, key: impl IntoBytes) -> Watch<Client> {
        Kv::watch(self, key)
    }
}

impl Client {
    /// Removes the history of the keys before `revision`. Reads and watches of older revisions then fail.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if the revision was compacted already or does not exist yet.
    pub async fn compact(&self, revision: i64) -> Result<pb::CompactionResponse> {
        let request = pb::CompactionRequest { revision, physical: false };
        self.compact_request(request).await
    }

    /// Sends a compaction. With `physical`, the response arrives after the data was removed from the store.
    ///
    /// # Errors
    /// The errors of [`compact`](Client::compact).
    pub async fn compact_request(
        &self,
        request: pb::CompactionRequest,
    ) -> Result<pb::CompactionResponse> {
        self.caller().unary(COMPACT, &request).await
    }
}

#[cfg(test)]
mod tests;
