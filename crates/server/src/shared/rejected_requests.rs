//! The queue of requests that were rejected because the store is full. `requests/no_space.rs` activates the NOSPACE alarm, and
//! then sends the responses to these requests. So a client that receives the error normally finds the alarm active.

use parking_lot::{Mutex, MutexGuard};
use std::mem;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// Responds to a rejected request. Must not block.
pub(crate) type Responder = Box<dyn FnOnce() + Send>;

/// Rejected requests that wait for the alarm.
#[derive(Default)]
pub(crate) struct RejectedRequests {
    state: Mutex<State>,
    added: Notify,
    /// The size of the store when it last rejected a request.
    file_bytes: AtomicU64,
}

#[derive(Default)]
struct State {
    waiting: Vec<Responder>,
    /// Whether the member is stopping. Requests then do not wait for the alarm.
    closed: bool,
}

impl RejectedRequests {
    /// Records the size of the store that has caused a rejection.
    pub(crate) fn set_file_bytes(&self, bytes: u64) {
        self.file_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    /// Calls `respond` once the alarm is active, or after an attempt to activate it has failed. If the member is
    /// stopping, calls `respond` at once.
    pub(crate) fn add(&self, respond: Responder) {
        let mut state = self.lock();
        if state.closed {
            drop(state);
            return respond();
        }
        state.waiting.push(respond);
        drop(state);
        self.added.notify_one();
    }

    /// Responds to all waiting requests, and makes `add` respond at once from now on. Called when the member stops.
    pub(crate) fn close(&self) {
        self.lock().closed = true;
        self.respond_to_all();
    }

    /// Waits until a request is added.
    pub(crate) async fn added(&self) {
        self.added.notified().await;
    }

    /// Responds to the requests that have been added so far.
    pub(crate) fn respond_to_all(&self) {
        let waiting = mem::take(&mut self.lock().waiting);
        waiting.into_iter().for_each(|respond| respond());
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[test]
    fn closing_responds_to_queued_requests_and_to_later_ones_immediately() {
        let (requests, count) = (RejectedRequests::default(), Arc::new(AtomicUsize::new(0)));
        let add = || {
            let count = Arc::clone(&count);
            requests.add(Box::new(move || _ = count.fetch_add(1, Ordering::Relaxed)));
        };
        let responded = || count.load(Ordering::Relaxed);
        add();
        add();
        assert_eq!(responded(), 0);
        requests.close();
        assert_eq!(responded(), 2);
        add();
        assert_eq!(responded(), 3);
    }
}
