//! Read-write locks. Each reader creates a key with the prefix `<name>/read/`, and each writer a key with the prefix
//! `<name>/write/`. A reader waits until the older keys of writers are deleted, and a writer until all older keys are
//! deleted. Programs with etcd's recipe `RWMutex` can use the same locks.
//!
//! The keys of a lock `a/b` also have the prefix `a/`, so a writer of the lock `a` waits for them too.

use super::lock::wait_or_leave;
use super::queue::{CancelReason, QueueEntry, enter, prefix};
use super::session::EntryGuard;
use super::store::Store;
use super::{Lock, Result, Session};
use crate::IntoBytes;
use bytes::Bytes;
use std::future::Future;

/// Creates a key with `lease` for a writer if `is_writer` is true, and otherwise for a reader. Then waits until all
/// older keys with conflicting access are deleted, or until `canceled` completes.
pub(super) async fn lock_as<S: Store>(
    store: &S,
    name: &[u8],
    is_writer: bool,
    lease: i64,
    canceled: impl Future<Output = CancelReason> + Send,
) -> Result<QueueEntry> {
    let lock_prefix = prefix(name);
    let [read_prefix, write_prefix] =
        [&b"read/"[..], b"write/"].map(|kind| [&*lock_prefix, kind].concat());
    let (own_prefix, conflicting_prefix) = if is_writer {
        (&write_prefix[..], &*lock_prefix)
    } else {
        (&read_prefix[..], &write_prefix[..])
    };
    // `enter` creates the key. If the wait fails or is canceled, `wait_or_leave` deletes it.
    let entry = enter(store, own_prefix, lease, Bytes::new()).await?.entry;
    let (entry, _) = wait_or_leave(store, conflicting_prefix, entry, canceled).await?;
    Ok(entry)
}

impl Session {
    /// Waits for shared access to the read-write lock with this name. Writers that requested the lock earlier get it
    /// first. Do not use the same name with [`lock`](Session::lock): both kinds of locks create keys with the prefix
    /// `<name>/`.
    ///
    /// # Errors
    /// The errors of [`lock`](Session::lock).
    pub async fn read_lock(&self, name: impl IntoBytes) -> Result<Lock> {
        self.acquire_read_write_lock(name.as_ref(), false).await
    }

    /// Waits for exclusive access to the read-write lock with this name. A read lock cannot be upgraded: if the same
    /// session holds one, this call waits until that read lock is released, which can be a deadlock.
    ///
    /// # Errors
    /// The errors of [`lock`](Session::lock).
    pub async fn write_lock(&self, name: impl IntoBytes) -> Result<Lock> {
        self.acquire_read_write_lock(name.as_ref(), true).await
    }

    async fn acquire_read_write_lock(&self, name: &[u8], is_writer: bool) -> Result<Lock> {
        let name = name.to_vec();
        // `run` spawns a task. If the caller drops this future, `canceled` completes, and the task deletes the key.
        let waiting = self.run(move |session, canceled| async move {
            let (store, lease) = (session.store(), session.lease());
            let entry = lock_as(&store, &name, is_writer, lease, canceled).await?;
            Ok(EntryGuard::new(session, entry))
        });
        waiting.await.map(Lock)
    }
}
