//! [`History`]: the guard of a member, and the right to write the small files of its directory.

use crate::sync::{Mutex, MutexGuard, lock};
use lineage::Guard;
use tokio::sync::Notify;

/// The guard, which decides with which peers the member exchanges raft messages.
pub(crate) struct History {
    guard: Mutex<Guard>,
    has_work: Notify,
    /// Whether the member has made its last change to the data directory.
    is_closed: Mutex<bool>,
}

impl History {
    pub(super) fn new(guard: Guard) -> Self {
        Self { guard: Mutex::new(guard), has_work: Notify::new(), is_closed: Mutex::new(false) }
    }

    /// Locks the guard. The driver waits for this lock, so do no I/O while it is held.
    pub(crate) fn guard(&self) -> MutexGuard<'_, Guard> {
        lock(&self.guard)
    }

    /// Changes the guard, and wakes its task if there is urgent work.
    pub(crate) fn update<T>(&self, update: impl FnOnce(&mut Guard) -> T) -> T {
        let mut guard = self.guard();
        let result = update(&mut guard);
        if guard.is_urgent() {
            self.has_work.notify_one();
        }
        result
    }

    /// Waits until the guard has urgent work.
    pub(crate) async fn has_work(&self) {
        self.has_work.notified().await;
    }

    /// Runs `write`, unless the member has stopped: the directory may then belong to its next start.
    pub(crate) fn while_open<T>(&self, write: impl FnOnce() -> T) -> Option<T> {
        let is_closed = lock(&self.is_closed);
        (!*is_closed).then(write)
    }

    /// Waits for running writes, and prevents further ones.
    pub(crate) fn close(&self) {
        *lock(&self.is_closed) = true;
    }
}
