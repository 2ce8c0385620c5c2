//! Read-write locks. A reader waits for older keys with the prefix `<name>/write/`, a writer for all older keys with
//! the prefix `<name>/`. Programs with etcd's recipe `RWMutex` can use the same locks.

use super::lock::wait_or_leave;
use super::queue::{CancelReason, QueueEntry, enter, prefix};
use super::session::EntryGuard;
use super::{Lock, Result, Session, Store};
use bytes::Bytes;
use std::future::Future;

/// Creates a key for a reader or a writer, and waits until all older keys with conflicting access are deleted.
pub(super) async fn lock_as<S: Store>(
    store: &S,
    name: &[u8],
    writes: bool,
    lease: i64,
    canceled: impl Future<Output = CancelReason> + Send,
) -> Result<QueueEntry> {
    let all = prefix(name);
    let [reading, writing] = [&b"read/"[..], b"write/"].map(|kind| [&*all, kind].concat());
    let (own, conflicting) =
        if writes { (&writing[..], &*all) } else { (&reading[..], &writing[..]) };
    let entry = enter(store, own, lease, Bytes::new()).await?.entry;
    let (entry, _) = wait_or_leave(store, conflicting, entry, canceled).await?;
    Ok(entry)
}

impl Session {
    /// Waits for shared access to the read-write lock with this name. Writers that have waited for longer go first. Do
    /// not use the same name with [`lock`](Session::lock): both kinds of locks create keys with the prefix `<name>/`.
    ///
    /// # Errors
    /// The errors of [`lock`](Session::lock).
    pub async fn read_lock(&self, name: impl AsRef<[u8]>) -> Result<Lock> {
        self.read_or_write(name.as_ref(), false).await
    }

    /// Waits for exclusive access to the read-write lock with this name. If the same session has shared access, this is
    /// a deadlock.
    ///
    /// # Errors
    /// The errors of [`lock`](Session::lock).
    pub async fn write_lock(&self, name: impl AsRef<[u8]>) -> Result<Lock> {
        self.read_or_write(name.as_ref(), true).await
    }

    async fn read_or_write(&self, name: &[u8], writes: bool) -> Result<Lock> {
        let name = name.to_vec();
        let waiting = self.run(move |session, canceled| async move {
            let (store, lease) = (session.store(), session.lease());
            let entry = lock_as(&store, &name, writes, lease, canceled).await?;
            Ok(EntryGuard::new(session, entry))
        });
        waiting.await.map(Lock)
    }
}
