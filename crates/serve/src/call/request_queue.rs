//! The requests of a `Watch` or `LeaseKeepAlive` stream that wait for an earlier request of the same stream.
//!
//! As in etcd, a client may send as many requests as the flow-control window of its stream allows. If more than
//! `WAITING_REQUESTS_MAX` requests arrive before the earlier ones are taken, or if a large request waits, the server stops
//! opening the window. This bounds the memory of the queue.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;

limits::limit! {
    /// Number of requests of a stream that can wait without an effect on flow control. Each further request keeps the
    /// window of the stream closed until it leaves the queue.
    pub(crate) const WAITING_REQUESTS_MAX: usize = 1024, random_min 1;

    /// Maximum size in bytes of a request that can wait without an effect on flow control. Ordinary requests are much
    /// smaller. Without this limit, the waiting requests of one stream could use gigabytes.
    const WAITING_REQUEST_BYTES_MAX: usize = 1 << 10, random_min 1;
}

/// The sending half of the queue. `G` is a guard that keeps the window closed.
pub(crate) struct RequestQueue<T, G>(Arc<SharedQueue<T, G>>);

/// The receiving half of the queue.
pub(crate) struct RequestReceiver<T, G>(Arc<SharedQueue<T, G>>);

/// The state that the two halves share.
struct SharedQueue<T, G> {
    queue: Mutex<Queue<T, G>>,
    changed: Notify,
}

/// The part of the shared state that the mutex protects.
struct Queue<T, G> {
    requests: VecDeque<(T, Option<G>)>,
    /// The sender was dropped.
    is_closed: bool,
}

impl<T, G> RequestQueue<T, G> {
    pub(crate) fn new() -> (Self, RequestReceiver<T, G>) {
        let queue = Mutex::new(Queue { requests: VecDeque::new(), is_closed: false });
        let shared = Arc::new(SharedQueue { queue, changed: Notify::new() });
        (Self(Arc::clone(&shared)), RequestReceiver(shared))
    }

    /// Adds a request of `bytes` bytes. If it is large, or `WAITING_REQUESTS_MAX` or more requests wait already, this
    /// calls `pause` to close the window, and keeps the returned guard until the receiver takes the request.
    pub(crate) fn push(&self, request: T, bytes: usize, pause: impl FnOnce() -> G) {
        let mut queue = self.0.queue.lock();
        let is_full = queue.requests.len() >= WAITING_REQUESTS_MAX.get();
        let guard = (is_full || bytes > WAITING_REQUEST_BYTES_MAX.get()).then(pause);
        queue.requests.push_back((request, guard));
        drop(queue);
        self.0.changed.notify_one();
    }

    /// Returns the number of waiting requests that keep the window closed.
    #[cfg(test)]
    pub(crate) fn guards(&self) -> usize {
        self.0.queue.lock().requests.iter().filter(|(_, guard)| guard.is_some()).count()
    }
}

impl<T, G> Drop for RequestQueue<T, G> {
    fn drop(&mut self) {
        self.0.queue.lock().is_closed = true;
        self.0.changed.notify_one();
    }
}

impl<T, G> RequestReceiver<T, G> {
    /// Waits for a request, returns up to `count_max` of them, and drops their guards. Returns `None` if the queue is
    /// empty and the sender was dropped.
    pub(crate) async fn next(&mut self, count_max: usize) -> Option<Vec<T>> {
        loop {
            {
                let mut queue = self.0.queue.lock();
                let count = queue.requests.len().min(count_max);
                if count > 0 {
                    return Some(
                        queue.requests.drain(..count).map(|(request, _)| request).collect(),
                    );
                }
                if queue.is_closed {
                    return None;
                }
            }
            self.0.changed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn requests_beyond_the_queue_limit_keep_the_flow_control_window_closed() {
        let _limit = WAITING_REQUESTS_MAX.set(2);
        // Each guard is a clone of `window`, so the reference count shows how many guards exist.
        let window = Arc::new(());
        let guards = || Arc::strong_count(&window) - 1;
        let (queue, mut receiver) = RequestQueue::new();
        for (request, expected_guards) in [(1, 0), (2, 0), (3, 1), (4, 2)] {
            queue.push(request, 1, || Arc::clone(&window));
            assert_eq!(guards(), expected_guards, "request {request}");
        }
        for (request, expected_guards) in [(1, 2), (2, 2), (3, 1), (4, 0)] {
            assert_eq!(receiver.next(1).now_or_never(), Some(Some(vec![request])));
            assert_eq!(guards(), expected_guards, "request {request}");
        }
        assert_eq!(receiver.next(1).now_or_never(), None, "the queue is empty but still open");
        queue.push(5, 1, || Arc::clone(&window));
        queue.push(6, 1, || Arc::clone(&window));
        drop(queue);
        assert_eq!(receiver.next(9).now_or_never(), Some(Some(vec![5, 6])));
        assert_eq!(receiver.next(1).now_or_never(), Some(None));
    }

    #[test]
    fn a_large_request_keeps_the_flow_control_window_closed() {
        let _limit = WAITING_REQUEST_BYTES_MAX.set(10);
        let (queue, _receiver) = RequestQueue::new();
        for (bytes, expected_guards) in [(10, 0), (11, 1)] {
            queue.push("request", bytes, || ());
            assert_eq!(queue.guards(), expected_guards, "{bytes} bytes");
        }
    }
}
