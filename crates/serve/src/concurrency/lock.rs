//! The Lock service, for clients without a library that implements locks.

use super::LeaseStore;
use super::store::lease_or_new;
use api::etcdserverpb::DeleteRangeRequest;
use api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use client::concurrency::{CancelReason, Result};
use client::internal::steps;
use std::future::Future;

/// Waits for the lock. Returns the lock's key: the client has the lock while this key exists. A
/// lease that already has the lock, or waits for it, gets the same key again.
///
/// When `canceled` completes, because the client has disconnected, the key is deleted.
///
/// # Errors
/// The errors of [`steps::lock`]: the lease has expired, the wait was canceled, the watch was lost, or the store
/// failed.
pub(crate) async fn lock(
    store: &impl LeaseStore,
    request: LockRequest,
    canceled: impl Future<Output = CancelReason> + Send,
) -> Result<LockResponse> {
    let lease = lease_or_new(store, request.lease).await?;
    let (entry, header) =
        steps::lock(store, &steps::prefix(&request.name), lease, canceled).await?;
    Ok(LockResponse { header, key: entry.key })
}

/// Releases the lock by deleting the key that [`lock`] has returned.
pub(crate) async fn unlock(
    store: &impl LeaseStore,
    request: UnlockRequest,
) -> Result<UnlockResponse> {
    let request = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
    Ok(UnlockResponse { header: store.delete_range(request).await?.header })
}

#[cfg(test)]
mod tests;
