//! Sessions: a lease that is renewed in the background, and the locks and leaderships that are attached to it.
//!
//! Invariant: when a caller stops waiting for a lock or an election, the key that it has created is deleted before the
//! next request of the same session starts. Otherwise, a request for the same lock would find the old key and use it,
//! because the name of the key contains only the lock and the lease. There are two exceptions: the lease may be lost,
//! or the store rejects the deletion, for example because the user has lost the permission.

use super::queue::{self, CancelReason, QueueEntry};
use super::retrying_store::RetryingStore;
use super::{Error, Result};
use crate::{Client, EtcdError, KeepAlive};
use api::etcdserverpb::{Compare, TxnResponse};
use net::boxed;
use parking_lot::Mutex;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

/// A client that holds locks and leaderships. If its process crashes, they end after at most the time to live of the
/// session's lease. Clones share the session.
#[derive(Debug, Clone)]
#[must_use = "the lease is renewed only until the last clone of the session is dropped"]
pub struct Session(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    client: Client,
    keep_alive: KeepAlive,
    cleanups: Mutex<Vec<Cleanup>>,
}

/// The deletion of the key of an abandoned lock or candidacy. The channel transfers no value, and closes when the key
/// is deleted.
type Cleanup = watch::Receiver<()>;

impl Session {
    /// Starts a session with a new lease. If this process crashes, its locks are released after `seconds`.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn new(client: &Client, seconds: i64) -> Result<Session> {
        let lease = client.grant(seconds).await?;
        Ok(Session::of_lease(client, lease.id))
    }

    /// Starts a session with an existing lease, and renews the lease from now on.
    pub fn of_lease(client: &Client, lease: i64) -> Session {
        let (client, keep_alive) = (client.clone(), client.keep_alive(lease));
        Session(Arc::new(Inner { client, keep_alive, cleanups: Mutex::default() }))
    }

    pub(crate) fn client(&self) -> &Client {
        &self.0.client
    }

    /// Returns a store that repeats requests after temporary errors, without a time limit.
    pub(super) fn store(&self) -> RetryingStore {
        RetryingStore(self.0.client.clone())
    }

    /// Returns the lease of the session.
    #[must_use]
    pub fn lease(&self) -> i64 {
        self.0.keep_alive.lease()
    }

    /// Waits until the lease is lost, or may be lost.
    pub async fn lost(&self) -> crate::Error {
        self.0.keep_alive.lost().await
    }

    /// Revokes the lease, which ends all locks and leaderships of the session. This succeeds even if the lease has
    /// expired.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn close(self) -> Result<()> {
        match self.client().revoke(self.lease()).await {
            // The lease does not exist if the first response was lost and the request was repeated.
            Ok(_) | Err(crate::Error::Refused(EtcdError::LeaseNotFound)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Runs `request`, which waits for a lock or an election, in a task of its own. If this future is dropped,
    /// [`Canceled`] completes, and the task continues until it has deleted its key. If the result `T` contains an
    /// [`EntryGuard`] that the caller no longer receives, the task deletes the key of that guard.
    pub(super) async fn run<T, F>(&self, request: impl FnOnce(Session, Canceled) -> F) -> Result<T>
    where
        T: Into<Option<EntryGuard>> + Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let (_cancel_on_drop, canceled) = oneshot::channel();
        let (running_guard, cleanup) = watch::channel(());
        // Copy the list of cleanups before the task starts. If the caller stops waiting, the list contains the cleanup
        // of this task, and the task would wait for itself.
        let cleanups = self.active_cleanups();
        let (session, request) = (self.clone(), request(self.clone(), Canceled(canceled)));
        // If the receiver is dropped with a result in it, the result is dropped too, which releases the lock.
        let (sender, result) = oneshot::channel();
        tokio::spawn(boxed(async move {
            for mut cleanup in cleanups {
                // The channel transfers no value, so this waits until it closes.
                drop(cleanup.changed().await);
            }
            let result = tokio::select! {
                result = request => result,
                _ = session.lost() => Err(Error::SessionExpired),
            };
            // `send` fails if the caller has stopped waiting. Later requests wait only for `running_guard`, so delete
            // the key in this task, and not in the task that dropping the `EntryGuard` would start.
            if let Err(Ok(unused)) = sender.send(result)
                && let Some(mut guard) = unused.into()
                && let Some(entry) = guard.entry.take()
            {
                session.leave(&entry).await;
            }
            drop(running_guard);
        }));
        let mut pending = PendingRequest { session: self, cleanup: Some(cleanup) };
        tokio::select! {
            result = result => {
                pending.cleanup = None;
                // Without a result, the task has panicked, or the runtime is shutting down.
                result.unwrap_or(Err(Error::Canceled(CancelReason::Canceled)))
            }
            _ = self.lost() => Err(Error::SessionExpired),
        }
    }

    fn active_cleanups(&self) -> Vec<Cleanup> {
        let mut cleanups = self.0.cleanups.lock();
        // `has_changed` fails if the channel is closed, which means that the cleanup is complete.
        cleanups.retain(|cleanup| cleanup.has_changed().is_ok());
        cleanups.clone()
    }

    fn add_cleanup(&self, cleanup: Cleanup) {
        self.0.cleanups.lock().push(cleanup);
    }

    /// Deletes a key, with retries until the lease may be lost. If the store rejects the deletion, the key remains
    /// until the session ends.
    pub(super) async fn leave(&self, entry: &QueueEntry) {
        let store = self.store();
        tokio::select! {
            result = queue::leave(&store, entry) => if let Err(error) = result {
                tracing::debug!(
                    error = go::error_text(&error),
                    "cannot delete the key of a lock or an election before the session ends"
                );
            },
            _ = self.lost() => {}
        }
    }
}

/// The entry of a session in a queue. Dropping it deletes the entry's key in the background.
#[derive(Debug)]
pub(super) struct EntryGuard {
    session: Session,
    /// `None` when the key does not exist any more, or another function deletes it.
    entry: Option<QueueEntry>,
    /// The runtime that created the guard. It deletes the key if the guard is dropped outside a runtime.
    runtime: Option<Handle>,
}

impl EntryGuard {
    pub(super) fn new(session: Session, entry: QueueEntry) -> EntryGuard {
        EntryGuard { session, entry: Some(entry), runtime: Handle::try_current().ok() }
    }

    pub(super) fn session(&self) -> &Session {
        &self.session
    }

    pub(super) fn entry(&self) -> &QueueEntry {
        self.entry.as_ref().expect("only methods that consume the guard remove it")
    }

    /// Returns a condition for a transaction that is true while the key exists.
    pub(super) fn held_condition(&self) -> Compare {
        queue::created_at(self.entry().key.clone(), self.entry().revision)
    }

    /// Deletes the key. If it did not exist, `succeeded` in the response is false. After an error, the key is deleted
    /// in the background.
    pub(super) async fn leave(mut self) -> Result<TxnResponse> {
        let response = queue::leave(self.session.client(), self.entry()).await?;
        self.entry = None;
        Ok(response)
    }
}

impl Drop for EntryGuard {
    fn drop(&mut self) {
        let Some(entry) = self.entry.take() else { return };
        // If the runtime has shut down, the task never runs, and the key remains until the lease ends.
        let Some(runtime) = Handle::try_current().ok().or(self.runtime.take()) else { return };
        let session = self.session.clone();
        let (running_guard, cleanup) = watch::channel(());
        session.add_cleanup(cleanup);
        runtime.spawn(boxed(async move {
            session.leave(&entry).await;
            drop(running_guard);
        }));
    }
}

/// Exists while a caller waits for the result of [`Session::run`]. If it is dropped with a `cleanup`, the caller has
/// stopped waiting, and later requests of the session wait until the key is deleted.
struct PendingRequest<'a> {
    session: &'a Session,
    cleanup: Option<Cleanup>,
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        if let Some(cleanup) = self.cleanup.take() {
            self.session.add_cleanup(cleanup);
        }
    }
}

/// Completes when the caller stops waiting, which drops the sender.
pub(super) struct Canceled(oneshot::Receiver<()>);

impl Future for Canceled {
    type Output = CancelReason;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<CancelReason> {
        // The channel transfers no value.
        Pin::new(&mut self.0).poll(cx).map(|_| CancelReason::Canceled)
    }
}

#[cfg(test)]
mod tests;
