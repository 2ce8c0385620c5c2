//! Transactions, which execute several requests atomically.

use super::Kv;
use crate::Result;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{Compare, RequestOp, TxnRequest, TxnResponse};
use std::future::{Future, IntoFuture};
use std::pin::Pin;

/// A transaction. If all conditions are true, it executes the requests from [`then`](Txn::then), otherwise those from
/// [`or_else`](Txn::or_else). All changes have the same revision. If a request fails, there are no changes.
///
/// `K` is the client that sends the transaction when it is awaited, or `()` for a nested transaction.
///
/// ```no_run
/// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
/// use quorate_client::{Compare, Get, Put};
///
/// let taken = client
///     .txn()
///     .when(Compare::version("owner").equal(0))
///     .then(Put::new("owner", "me"))
///     .or_else(Get::new("owner"))
///     .await?;
/// println!("the owner is {}", if taken.succeeded { "this client" } else { "another client" });
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "the request is not sent until it is awaited"]
pub struct Txn<K = ()> {
    client: K,
    request: TxnRequest,
}

impl Txn {
    /// Returns an empty transaction for nesting: pass it to [`then`](Txn::then) or [`or_else`](Txn::or_else) of another
    /// transaction. It has no client, so it cannot be awaited.
    pub fn new() -> Txn {
        Txn::of(())
    }
}

impl Default for Txn {
    fn default() -> Txn {
        Txn::new()
    }
}

impl<K> Txn<K> {
    /// Creates an empty transaction that `client` sends when the transaction is awaited.
    pub(super) fn of(client: K) -> Txn<K> {
        Txn { client, request: TxnRequest::default() }
    }

    /// Adds a condition.
    pub fn when(mut self, condition: Compare) -> Self {
        self.request.compare.push(condition);
        self
    }

    /// Adds a request that is executed if all conditions are true: a [`Get`](super::Get), [`Put`](super::Put),
    /// [`Delete`](super::Delete) or `Txn`.
    pub fn then(mut self, request: impl Into<RequestOp>) -> Self {
        self.request.success.push(request.into());
        self
    }

    /// Adds a request that is executed if a condition is false.
    pub fn or_else(mut self, request: impl Into<RequestOp>) -> Self {
        self.request.failure.push(request.into());
        self
    }

    /// Returns the protobuf request without sending it.
    #[must_use]
    pub fn into_request(self) -> TxnRequest {
        self.request
    }
}

impl<K: Kv> IntoFuture for Txn<K> {
    type Output = Result<TxnResponse>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.client.txn_request(self.request).await })
    }
}

impl<K> From<Txn<K>> for RequestOp {
    fn from(txn: Txn<K>) -> RequestOp {
        RequestOp { request: Some(Request::RequestTxn(txn.request)) }
    }
}

/// Returns true if neither branch of the transaction changes keys.
pub(super) fn only_reads(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
        Some(Request::RequestRange(_)) | None => true,
        Some(Request::RequestTxn(txn)) => only_reads(txn),
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Get, Put};

    #[test]
    fn a_transaction_is_read_only_unless_a_nested_branch_writes() {
        let reads = Txn::new().then(Get::new("a")).or_else(Txn::new().then(Get::new("b")));
        assert!(only_reads(&reads.clone().into_request()));
        let writes = reads.or_else(Txn::new().or_else(Put::new("b", "c")));
        assert!(!only_reads(&writes.into_request()));
    }
}
