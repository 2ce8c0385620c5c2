//! [`DueRaise`]: the raise of the revision that a member awaits after a restore, or on an old copy of its disk.
//! `tasks/raise.rs` causes it.

use crate::sync::{Mutex, lock};
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::sync::watch;

/// The state of the raise after a recovery.
pub(crate) struct DueRaise {
    loss: Mutex<Option<Loss>>,
    /// Whether clients wait for the raise, or for the decision whether one is due.
    holds_clients: watch::Sender<bool>,
    /// See [`DueRaise::rejected_clock`].
    rejected_clock: AtomicI64,
}

/// The revisions at which a store has gone back.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Loss {
    /// The revision of the remaining data. The raise is due while the store has it.
    pub kept: i64,
    /// The highest lost revision that is known, or 0.
    pub highest: i64,
}

impl DueRaise {
    /// `restored_revision` is that of [`lineage::Record`].
    pub(super) fn new(restored_revision: i64) -> Self {
        let loss = (restored_revision > 0).then_some(Loss { kept: restored_revision, highest: 0 });
        Self {
            loss: Mutex::new(loss),
            holds_clients: watch::Sender::new(false),
            rejected_clock: AtomicI64::new(0),
        }
    }

    pub(crate) fn loss(&self) -> Option<Loss> {
        *lock(&self.loss)
    }

    pub(crate) fn set_loss(&self, loss: Loss) {
        *lock(&self.loss) = Some(loss);
    }

    pub(crate) fn holds_clients(&self) -> bool {
        *self.holds_clients.borrow()
    }

    pub(crate) fn hold_clients(&self) {
        self.holds_clients.send_replace(true);
    }

    /// Returns true if the clients were held.
    pub(crate) fn release_clients(&self) -> bool {
        self.holds_clients.send_replace(false)
    }

    /// Waits until the member may serve clients.
    pub(crate) async fn released(&self) {
        // This cannot fail, because `self` keeps the sender.
        drop(self.holds_clients.subscribe().wait_for(|holds| !holds).await);
    }

    /// Returns the Unix time in milliseconds that gave no floor for the last raise of this process, or 0.
    pub(crate) fn rejected_clock(&self) -> i64 {
        self.rejected_clock.load(Ordering::Relaxed)
    }

    /// Records the field `rejected_clock` of an applied raise.
    pub(crate) fn note_clock(&self, unix_millis: i64) {
        self.rejected_clock.store(unix_millis, Ordering::Relaxed);
        if unix_millis != 0 {
            // Manual (recovery): The clock was wrong at a recovery, or the revision is ahead of it.
            // Remedy: See [Revisions never go back](guarantees.md#revisions-never-go-back).
            tracing::warn!(
                unix_millis,
                "the clock gave no floor for the revision: added a billion instead, which may not pass an earlier recovery"
            );
        }
    }
}
