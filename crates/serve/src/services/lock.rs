//! The services Lock and Election, for clients without a library that implements locks. The
//! algorithms are in `concurrency`.
//!
//! `Lock` and `Campaign` put a key for the client, and then wait until the client holds the lock or is the leader.
//! They run in their own task, which outlives the call: if the client disconnects while it waits, the task must still
//! delete that key.

use crate::call::gate::Call;
use crate::concurrency;
use crate::services::direct::InProcessStore;
use api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use client::concurrency::CancelReason;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use grpc::Status;
use net::boxed;
use std::future::{Future, ready};
use tokio::sync::oneshot;

pub(crate) async fn lock(call: Call<'_>, request: LockRequest) -> Result<LockResponse, Status> {
    run_detached(call, |store, client_gone| async move {
        concurrency::lock(&store, request, cancelled(client_gone)).await
    })
    .await
}

pub(crate) async fn unlock(
    call: Call<'_>,
    request: UnlockRequest,
) -> Result<UnlockResponse, Status> {
    let store = InProcessStore::new(call);
    convert_error(&store, concurrency::unlock(&store, request).await)
}

pub(crate) async fn campaign(
    call: Call<'_>,
    request: CampaignRequest,
) -> Result<CampaignResponse, Status> {
    run_detached(call, |store, client_gone| async move {
        concurrency::campaign(&store, request, cancelled(client_gone)).await
    })
    .await
}

pub(crate) async fn proclaim(
    call: Call<'_>,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let store = InProcessStore::new(call);
    convert_error(&store, concurrency::proclaim(&store, request).await)
}

pub(crate) async fn leader(
    call: Call<'_>,
    request: LeaderRequest,
) -> Result<LeaderResponse, Status> {
    let store = InProcessStore::new(call);
    convert_error(&store, concurrency::leader(&store, request).await)
}

pub(crate) async fn resign(
    call: Call<'_>,
    request: ResignRequest,
) -> Result<ResignResponse, Status> {
    let store = InProcessStore::new(call);
    convert_error(&store, concurrency::resign(&store, request).await)
}

/// Returns a stream with the current leader of an election, and with later leaders. The stream ends with the error
/// `Stopped` if the member is stopping, and without an error after any other failure.
pub(crate) async fn observe(
    call: Call<'_>,
    request: LeaderRequest,
) -> Result<BoxStream<'static, Result<LeaderResponse, Status>>, Status> {
    let store = InProcessStore::new(call);
    let leaders = concurrency::observe(store.clone(), request).map(Ok);
    let end = stream::once(async move { store.error_if_stopping() });
    let end = end.filter_map(|stopped| ready(stopped.map(Err)));
    Ok(leaders.chain(end).boxed())
}

/// Spawns the future of `run` as a task, and waits for its result. If the client disconnects, the future of this
/// function is dropped, but the task continues. That also drops the sender of a channel whose receiver was passed to
/// `run`, so the receiver notifies the task of the disconnect.
async fn run_detached<T, F>(
    call: Call<'_>,
    run: impl FnOnce(InProcessStore, oneshot::Receiver<()>) -> F,
) -> Result<T, Status>
where
    T: Send + 'static,
    F: Future<Output = Result<T, client::concurrency::Error>> + Send + 'static,
{
    let store = InProcessStore::new(call);
    let (cancel_on_drop, client_gone) = oneshot::channel();
    let mut running = tokio::spawn(boxed(run(store.clone(), client_gone)));
    let result = tokio::select! {
        result = &mut running => result,
        () = call.caller().connection.half_closed.notified() => {
            drop(cancel_on_drop);
            running.await
        }
    };
    let result = result.map_err(|_| api::Error::Stopped)?;
    convert_error(&store, result)
}

/// Converts the error of a call to a gRPC status. While the member stops, every error is reported as `Stopped`, so that
/// clients switch to another member.
fn convert_error<T>(
    store: &InProcessStore,
    result: Result<T, client::concurrency::Error>,
) -> Result<T, Status> {
    result.map_err(|error| {
        store.error_if_stopping().unwrap_or_else(|| concurrency::to_status(&error))
    })
}

/// Completes when the client has disconnected.
async fn cancelled(client_gone: oneshot::Receiver<()>) -> CancelReason {
    // The sender is never used, only dropped.
    let _ = client_gone.await;
    CancelReason::Canceled
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::caller::Caller;
    use crate::methods::Method;
    use crate::testing::Member;

    /// The key of a client that disconnects while it waits must be deleted. Otherwise, all later clients would wait
    /// until the lease of that key expires. Here, `select!` drops the second call, as a disconnect does.
    #[tokio::test]
    async fn a_cancelled_lock_or_campaign_deletes_its_key() {
        let (member, caller) = (Member::start().await, Caller::default());
        let call = member.call(&caller, Method::Lock).await;
        let request = || LockRequest { name: "l".into(), lease: 0 };
        lock(call, request()).await.expect("the lock is free");
        tokio::select! {
            _ = lock(call, request()) => panic!("a second client acquired the held lock"),
            () = member.wait_for_keys("l/", 2) => {}
        }
        member.wait_for_keys("l/", 1).await;

        let call = member.call(&caller, Method::Campaign).await;
        let request = || CampaignRequest { name: "e".into(), ..CampaignRequest::default() };
        let leader = campaign(call, request()).await.expect("the first candidate wins").leader;
        tokio::select! {
            _ = campaign(call, request()) => panic!("a second candidate won the election"),
            () = member.wait_for_keys("e/", 2) => {}
        }
        member.wait_for_keys("e/", 1).await;
        resign(call, ResignRequest { leader }).await.expect("the leader may resign");
        member.wait_for_keys("e/", 0).await;
        member.server.stop().await;
    }
}
