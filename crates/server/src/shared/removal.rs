//! [`Removal`]: the progress of a member's own removal. `tasks/own_removal.rs` explains it.

use crate::sync::{Mutex, lock};
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::watch;

/// The progress of a member's own removal.
#[derive(Default)]
pub(crate) struct Removal {
    is_leaving: watch::Sender<bool>,
    confirmed_at: OnceLock<Duration>,
    /// The ids of the requests to remove this member, which wait for the confirmation.
    requests: Mutex<Vec<u64>>,
}

impl Removal {
    pub(crate) fn requested(&self, id: u64) {
        lock(&self.requests).push(id);
    }

    pub(super) fn take_requests(&self) -> Vec<u64> {
        lock(&self.requests).split_off(0)
    }

    pub(super) fn leave(&self) {
        self.is_leaving.send_replace(true);
    }

    /// Returns true if the member knows that it was removed.
    #[cfg(any(test, feature = "stages"))]
    pub(crate) fn is_leaving(&self) -> bool {
        *self.is_leaving.borrow()
    }

    /// Waits until the member learns that it was removed.
    pub(crate) async fn leaving(&self) {
        // This cannot fail, because `self` has the sender.
        let _ = self.is_leaving.subscribe().wait_for(|is_leaving| *is_leaving).await;
    }

    pub(super) fn confirm(&self, now: Duration) {
        self.confirmed_at.get_or_init(|| now);
    }

    /// Returns the time at which a voter has first confirmed the removal.
    pub(crate) fn confirmed_at(&self) -> Option<Duration> {
        self.confirmed_at.get().copied()
    }
}
