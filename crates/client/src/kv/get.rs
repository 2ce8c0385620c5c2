//! Requests that read keys.

use super::{Kv, range_options};
use crate::IntoBytes;
use crate::Result;
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{RangeRequest, RangeResponse, RequestOp};
use std::future::{Future, IntoFuture};
use std::pin::Pin;

/// A request that reads a key or a range. It is sent when it is awaited. For a [`Txn`](super::Txn), create it with
/// [`Get::new`].
///
/// `K` is the client that sends the request, or `()` for a request in a transaction.
#[derive(Debug, Clone)]
#[must_use = "the request is not sent until it is awaited"]
pub struct Get<K = ()> {
    /// The client, or a view of it such as a `Namespace`. It is `()` for a request in a transaction.
    store: K,
    request: RangeRequest,
}

impl Get {
    /// Returns a read to add to a transaction. It has no client, so it cannot be awaited.
    pub fn new(key: impl IntoBytes) -> Get {
        Get::of((), key)
    }
}

impl<K> Get<K> {
    pub(super) fn of(store: K, key: impl IntoBytes) -> Get<K> {
        let request = RangeRequest { key: key.into_bytes().into(), ..RangeRequest::default() };
        Get { store, request }
    }

    range_options!();

    /// Limits the number of keys in the response; 0 means no limit. The field `more` of the response is true if there
    /// are further keys, and `count` is the total number.
    pub fn limit(mut self, limit: i64) -> Self {
        self.request.limit = limit;
        self
    }

    /// Reads the keys as of a revision; 0 means the latest revision.
    pub fn revision(mut self, revision: i64) -> Self {
        self.request.revision = revision;
        self
    }

    /// Sorts the keys. The default order is by key.
    pub fn sort(mut self, target: SortTarget, order: SortOrder) -> Self {
        // With `SortOrder::None`, the server already returns the keys in ascending order by key. Requesting this order
        // explicitly would make the server sort them again.
        let is_default_order = target == SortTarget::Key && order == SortOrder::Ascend;
        let order = if is_default_order { SortOrder::None } else { order };
        (self.request.sort_target, self.request.sort_order) = (target.into(), order.into());
        self
    }

    /// Reads the data of the contacted member without contacting the leader. Such a read is faster and works without a
    /// quorum, but its result can be out of date.
    pub fn serializable(mut self) -> Self {
        self.request.serializable = true;
        self
    }

    /// Omits the values.
    pub fn keys_only(mut self) -> Self {
        self.request.keys_only = true;
        self
    }

    /// Returns only the number of keys.
    pub fn count_only(mut self) -> Self {
        self.request.count_only = true;
        self
    }

    /// Returns only keys whose last change is between these two revisions, inclusive. 0 means no bound.
    pub fn modified_between(mut self, first: i64, last: i64) -> Self {
        (self.request.min_mod_revision, self.request.max_mod_revision) = (first, last);
        self
    }

    /// Returns only keys that were created between these two revisions, inclusive. 0 means no bound.
    pub fn created_between(mut self, first: i64, last: i64) -> Self {
        (self.request.min_create_revision, self.request.max_create_revision) = (first, last);
        self
    }

    /// Returns the protobuf request without sending it.
    #[must_use]
    pub fn into_request(self) -> RangeRequest {
        self.request
    }
}

impl<K: Kv> IntoFuture for Get<K> {
    type Output = Result<RangeResponse>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.store.range(self.request).await })
    }
}

impl<K> From<Get<K>> for RequestOp {
    fn from(get: Get<K>) -> RequestOp {
        RequestOp { request: Some(Request::RequestRange(get.request)) }
    }
}
