//! A store that repeats requests with an unknown result, for clients that wait for a lock or an election.

use super::store::Store;
use crate::call::jittered;
use crate::{Client, Kv, Result, Watcher};
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
    WatchCreateRequest,
};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::sleep;

limits::limit! {
    /// Pause before a request is repeated. It can be short, because the transport has its own, longer pauses between
    /// attempts to connect.
    pub(super) const REPEAT_PAUSE: Duration = Duration::from_millis(50), random_min Duration::from_millis(1);
}

/// Repeats requests until their result is known. Otherwise, the client could own a key without knowing it: if the
/// response to the creation of a lock's key was lost, other clients would wait for this key until the session ends.
///
/// Repeating is safe, because the second execution of a request of a lock or an election has no further effect.
///
/// The retries have no time limit. `Session` cancels them when its lease may be lost.
#[derive(Debug, Clone)]
pub(super) struct RetryingStore(pub(super) Client);

/// Repeats a call while its result is unknown, or the cluster rejects it temporarily, for example without a leader.
macro_rules! retry {
    ($call:expr) => {
        loop {
            match $call.await {
                Err(error) if error.is_temporary() => {
                    tracing::debug!(
                        error = go::error_text(&error),
                        "retrying a lock or election request"
                    );
                    sleep(jittered(REPEAT_PAUSE.get())).await;
                }
                result => break result,
            }
        }
    };
}

impl Store for RetryingStore {
    type Events = Watcher;

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        retry!(self.0.txn_request(request.clone()))
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        retry!(Kv::range(&self.0, request.clone()))
    }

    async fn delete_range(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        retry!(Kv::delete_range(&self.0, request.clone()))
    }

    async fn watch(&self, key: Bytes, range_end: Bytes, start_revision: i64) -> Result<Watcher> {
        let request =
            WatchCreateRequest { key, range_end, start_revision, ..WatchCreateRequest::default() };
        retry!(self.0.watch_request(request.clone()))
    }
}
