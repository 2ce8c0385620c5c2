//! The operations that locks and elections need from a store.

use crate::{Error, Kv, Result, Watcher};
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
    WatchCreateRequest, WatchResponse,
};
use bytes::Bytes;
use std::future::Future;

/// The key-value operations on which locks and elections are built. Every [`Kv`] implements this trait. A server
/// implements it too, to run locks and elections without a connection.
pub trait Store: Sync {
    /// The type of an open watch, which `watch` returns.
    type Events: Events;

    /// Executes a transaction.
    fn txn(&self, request: TxnRequest) -> impl Future<Output = Result<TxnResponse>> + Send;

    /// Reads a key or a range. The read must be linearizable.
    fn range(&self, request: RangeRequest) -> impl Future<Output = Result<RangeResponse>> + Send;

    /// Deletes a key or a range.
    fn delete_range(
        &self,
        request: DeleteRangeRequest,
    ) -> impl Future<Output = Result<DeleteRangeResponse>> + Send;

    /// Watches a key, or a range if `range_end` is not empty, from `start_revision` on.
    fn watch(
        &self,
        key: Bytes,
        range_end: Bytes,
        start_revision: i64,
    ) -> impl Future<Output = Result<Self::Events>> + Send;
}

/// An open watch. Dropping it cancels the watch.
pub trait Events: Send {
    /// Returns the next response with events, or `None` if the watch has ended. Must be cancel safe: if the future is
    /// dropped, no response is lost.
    fn next(&mut self) -> impl Future<Output = Result<Option<WatchResponse>>> + Send;
}

impl<K: Kv> Store for K {
    type Events = Watcher;

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        self.txn_request(request).await
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        Kv::range(self, request).await
    }

    async fn delete_range(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        Kv::delete_range(self, request).await
    }

    async fn watch(&self, key: Bytes, range_end: Bytes, start_revision: i64) -> Result<Watcher> {
        let request =
            WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() };
        self.watch_request(request).await
    }
}

impl Events for Watcher {
    async fn next(&mut self) -> Result<Option<WatchResponse>, Error> {
        loop {
            let response = Watcher::next(self).await?;
            if !response.events.is_empty() {
                return Ok(Some(response));
            }
        }
    }
}
