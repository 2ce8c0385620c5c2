//! Locks. Each client that wants a lock creates a key with the prefix `<name>/`, attached to its lease. These keys form
//! a queue (`queue.rs`), and the owner of the oldest key holds the lock.

use super::queue::{self, CancelReason, QueueEntry, enter, wait};
use super::session::EntryGuard;
use super::store::Store;
use super::{Error, Result, Session};
use crate::IntoBytes;
use crate::pb::Compare;
use api::etcdserverpb::{DeleteRangeRequest, ResponseHeader};
use bytes::Bytes;
use std::future::Future;
use std::pin::pin;

/// Waits for a lock. If the lease has a key in the queue already, this key is used. Returns the entry in the queue, and
/// the header of the last response.
///
/// `canceled` completes when the caller stops waiting. The caller's key is then deleted.
///
/// # Errors
/// - [`Error::SessionExpired`] if the caller's key was deleted during the wait.
/// - [`Error::Canceled`] if the caller has stopped waiting, that is, if `canceled` completes.
/// - [`Error::LostWatch`], and the errors of the store.
pub async fn lock<S: Store>(
    store: &S,
    prefix: &[u8],
    lease: i64,
    canceled: impl Future<Output = CancelReason> + Send,
) -> Result<(QueueEntry, Option<ResponseHeader>)> {
    let entered = enter(store, prefix, lease, Bytes::new()).await?;
    if entered.is_first {
        return Ok((entered.entry, entered.header));
    }
    wait_or_leave(store, prefix, entered.entry, canceled).await
}

/// Waits until no key with `prefix` is older than the key of `entry`. After an error, deletes the key of `entry`,
/// except after [`Error::SessionExpired`], which means that the key no longer exists.
pub(super) async fn wait_or_leave<S: Store>(
    store: &S,
    prefix: &[u8],
    entry: QueueEntry,
    canceled: impl Future<Output = CancelReason> + Send,
) -> Result<(QueueEntry, Option<ResponseHeader>)> {
    match wait(store, prefix, &entry, &mut pin!(canceled)).await {
        Ok(header) => Ok((entry, header)),
        Err(error) => {
            if !matches!(error, Error::SessionExpired) {
                // A second error is ignored, because the caller receives the first one.
                let key = entry.key;
                let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
                drop(store.delete_range(request).await);
            }
            Err(error)
        }
    }
}

impl Session {
    /// Waits for the lock with this name. Dropping the future ends the wait. The lock excludes only other sessions: a
    /// second call with the same session also succeeds, and releasing either result releases the lock for both.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the lease is lost during the wait, and the errors of the store.
    pub async fn lock(&self, name: impl IntoBytes) -> Result<Lock> {
        let prefix = queue::prefix(name.as_ref());
        // `run` spawns a task. If the caller drops this future, `canceled` completes, and the task deletes the key.
        let waiting = self.run(|session, canceled| async move {
            let (entry, _) = lock(&session.store(), &prefix, session.lease(), canceled).await?;
            Ok(EntryGuard::new(session, entry))
        });
        waiting.await.map(Lock)
    }

    /// Returns the lock with this name, or `None` if another session holds it. Does not wait for the holder.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn try_lock(&self, name: impl IntoBytes) -> Result<Option<Lock>> {
        let prefix = queue::prefix(name.as_ref());
        let attempt = self.run(|session, _| async move {
            let entered = enter(&session.store(), &prefix, session.lease(), Bytes::new()).await?;
            if entered.is_first {
                return Ok(Some(EntryGuard::new(session, entered.entry)));
            }
            // Another session holds the lock, so delete the key that `enter` has added to the queue.
            session.leave(&entered.entry).await;
            Ok(None)
        });
        // The session's store retries requests without a time limit, so apply the timeout of the client here.
        let guard = self.client().caller().with_timeout(async { Ok(attempt.await) }).await??;
        Ok(guard.map(Lock))
    }
}

/// An acquired lock. Dropping it releases the lock in the background; [`unlock`](Lock::unlock) waits for the result.
///
/// A lock alone does not protect a resource: a process that is suspended for longer than its lease loses the lock
/// without noticing. So send the [`revision`](Lock::revision) with each change of the resource. The resource should
/// reject a change with a lower revision than an earlier one. If the resource is in the same cluster, change it in a
/// transaction with the condition [`held_condition`](Lock::held_condition).
#[derive(Debug)]
#[must_use = "dropping this value releases the lock"]
pub struct Lock(pub(super) EntryGuard);

impl Lock {
    /// Returns the revision that created the lock's key. It is greater than the revisions of all earlier holders of the
    /// lock, so it can serve as a fencing token.
    ///
    /// This also holds for a lock from `Session::write_lock`. For a lock from `Session::read_lock`, the revision is
    /// only certain to be greater than those of earlier writers: readers do not wait for each other, so they can
    /// acquire the lock in any order.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.0.entry().revision
    }

    /// Returns the key that exists while the lock is held.
    #[must_use]
    pub fn key(&self) -> &Bytes {
        &self.0.entry().key
    }

    /// Returns a condition for a transaction that is true while the lock is held.
    #[must_use]
    pub fn held_condition(&self) -> Compare {
        self.0.held_condition()
    }

    /// Waits until the session's lease is lost, or may be lost. The caller must then stop any work that needs the lock.
    pub async fn lost(&self) -> crate::Error {
        self.0.session().lost().await
    }

    /// Releases the lock.
    ///
    /// # Errors
    /// [`Error::SessionExpired`] if the lock was lost, and the errors of the store.
    pub async fn unlock(self) -> Result<()> {
        // `leave` deletes the lock's key. `succeeded` is false if the key was deleted earlier.
        if self.0.leave().await?.succeeded { Ok(()) } else { Err(Error::SessionExpired) }
    }
}
