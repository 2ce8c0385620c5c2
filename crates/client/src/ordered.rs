//! Serializable reads that never return older data than an earlier response.

use crate::pb;
use crate::pb::request_op::Request;
use crate::{Get, Kv, Result, Watcher};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// A view of a store in which serializable reads never return older data than an earlier response. If a response has a
/// lower revision, because the member lags behind, the read is repeated, normally at the next member. After a few
/// attempts, it is sent as a linearizable read. The revisions of watch responses are not recorded.
///
/// ```no_run
/// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
/// use quorate_client::{Kv as _, Ordered};
///
/// let store = Ordered::new(client);
/// store.put("color", "red").await?;
/// // The value is `red`, even if the contacted member lags behind.
/// store.get("color").serializable().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Ordered<K> {
    store: K,
    /// The highest revision in a response so far.
    max_revision: Arc<AtomicI64>,
}

limits::limit! {
    /// Maximum number of attempts of a serializable read. If each returns a lower revision than an earlier response,
    /// the client sends a linearizable read, which takes one more round trip.
    const STALE_READS_MAX: usize = 3, random_min 1;
}

impl<K: Kv> Ordered<K> {
    /// Returns a view of `store` that has not recorded a revision yet.
    pub fn new(store: K) -> Ordered<K> {
        Ordered { store, max_revision: Arc::default() }
    }

    /// Returns a second view, of `store`, that shares the highest recorded revision with this view. `store` must have
    /// the same data as this view's store; for example, it can be a client of another user.
    pub fn of<L: Kv>(&self, store: L) -> Ordered<L> {
        Ordered { store, max_revision: Arc::clone(&self.max_revision) }
    }

    /// Records the revision of a response. Returns true if no earlier response had a higher one.
    fn record(&self, header: Option<pb::ResponseHeader>) -> bool {
        let revision = header.unwrap_or_default().revision;
        self.max_revision.fetch_max(revision, Ordering::AcqRel) <= revision
    }
}

impl<K: Kv> Kv for Ordered<K> {
    async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        if request.serializable {
            for _ in 0..STALE_READS_MAX.get() {
                let response = self.store.range(request.clone()).await?;
                if self.record(response.header) {
                    return Ok(response);
                }
            }
        }
        let response =
            self.store.range(pb::RangeRequest { serializable: false, ..request }).await?;
        self.record(response.header);
        Ok(response)
    }

    async fn put_request(&self, request: pb::PutRequest) -> Result<pb::PutResponse> {
        let response = self.store.put_request(request).await?;
        self.record(response.header);
        Ok(response)
    }

    async fn delete_range(
        &self,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse> {
        let response = self.store.delete_range(request).await?;
        self.record(response.header);
        Ok(response)
    }

    async fn txn_request(&self, request: pb::TxnRequest) -> Result<pb::TxnResponse> {
        let Some(linearizable) = linearizable(&request) else {
            let response = self.store.txn_request(request).await?;
            self.record(response.header);
            return Ok(response);
        };
        for _ in 0..STALE_READS_MAX.get() {
            let response = self.store.txn_request(request.clone()).await?;
            if self.record(response.header) {
                return Ok(response);
            }
        }
        let mut response = self.store.txn_request(linearizable).await?;
        self.record(response.header);
        if request.success.is_empty() && request.failure.is_empty() {
            // The caller's transaction had no operations. Remove the response to the read that `linearizable` has
            // added.
            response.responses.clear();
        }
        Ok(response)
    }

    async fn watch_request(&self, request: pb::WatchCreateRequest) -> Result<Watcher> {
        self.store.watch_request(request).await
    }
}

/// Returns a linearizable copy of a serializable transaction. A transaction is serializable if all its operations are
/// serializable reads, or if it has no operations. A member executes such a transaction without the leader. If there
/// are no operations, the copy gets a read of the first compared key, which makes it linearizable.
///
/// Returns `None` if the transaction is linearizable already, or has neither operations nor comparisons.
fn linearizable(txn: &pb::TxnRequest) -> Option<pb::TxnRequest> {
    let mut txn = txn.clone();
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Request::RequestRange(range)) if range.serializable => range.serializable = false,
            _ => return None,
        }
    }
    if txn.success.is_empty() && txn.failure.is_empty() {
        let read = Get::new(&*txn.compare.first()?.key);
        (txn.success, txn.failure) = (vec![read.clone().into()], vec![read.into()]);
    }
    Some(txn)
}

#[cfg(test)]
mod tests;
