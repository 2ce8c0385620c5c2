//! Delays the refusal of a watcher whose client requests it in a loop.
//!
//! Invariant: the responses to create requests keep their order, because clients match them by it. So the next create
//! request of the stream ends the delay, and no other watcher waits.

use parking_lot::Mutex;
use server::WatchHandle;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;

/// The refusal that a stream has not sent yet, if there is one.
#[derive(Default)]
pub(super) struct DelayedRefusal {
    reason_and_delay: Mutex<Option<(&'static str, Duration)>>,
    added: Notify,
}

impl DelayedRefusal {
    /// The caller must have sent the previous refusal.
    pub(super) fn add(&self, reason: &'static str, delay: Duration) {
        *self.reason_and_delay.lock() = Some((reason, delay));
        self.added.notify_one();
    }

    pub(super) fn send_now(&self, stream: &WatchHandle) {
        // The lock is kept, so that the next request cannot overtake the refusal.
        let mut pending = self.reason_and_delay.lock();
        if let Some((reason, _)) = pending.take() {
            stream.commands().refuse(reason);
        }
    }

    /// Sends each refusal after its delay.
    pub(super) async fn run(&self, stream: &WatchHandle) -> Infallible {
        loop {
            self.added.notified().await;
            let pending = *self.reason_and_delay.lock();
            if let Some((_, delay)) = pending {
                // Boxed, so that the other streams need no memory for the timer.
                net::boxed(tokio::time::sleep(delay)).await;
                self.send_now(stream);
            }
        }
    }
}
