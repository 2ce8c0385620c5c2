//! The requests of a `Watch` or `LeaseKeepAlive` stream that wait for an earlier request of the same stream.
//!
//! As in etcd, a client may send as many requests as the flow-control window of its stream allows. If more than
//! `WAITING_REQUESTS_MAX` requests arrive before the earlier ones are taken, or if a large request waits, the server stops
//! opening the window. The requests also count in the memory budget, because compressed ones can fill much more memory than
//! the window, and a client can have many streams.

use crate::call::budget::RequestMemory;
use grpc::Status;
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

/// The queue counts in the budget in multiples of this size, so a short one does not count.
const COUNTED_STEP_BYTES: usize = 16 << 10;

/// The largest growth of a request by decoding: each byte can be a filter of a watcher.
const DECODED_FACTOR: usize = size_of::<i32>();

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
    /// Each request with its decoded size in bytes.
    requests: VecDeque<(T, usize, Option<G>)>,
    /// The decoded size of `requests`, plus `taken_bytes`.
    bytes: usize,
    /// The decoded size of the requests that the receiver still handles.
    taken_bytes: usize,
    memory: Option<Box<RequestMemory>>,
    /// The sender was dropped.
    is_closed: bool,
}

impl<T, G> Queue<T, G> {
    /// Sets `bytes`, unless the budget rejects them.
    fn resize(&mut self, bytes: usize) -> Result<(), Status> {
        if let Some(memory) = &mut self.memory
            && bytes / COUNTED_STEP_BYTES != self.bytes / COUNTED_STEP_BYTES
        {
            memory.count(bytes - bytes % COUNTED_STEP_BYTES)?;
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl<T, G> RequestQueue<T, G> {
    pub(crate) fn new(memory: Option<Box<RequestMemory>>) -> (Self, RequestReceiver<T, G>) {
        let requests = VecDeque::new();
        let queue =
            Mutex::new(Queue { requests, bytes: 0, taken_bytes: 0, memory, is_closed: false });
        let shared = Arc::new(SharedQueue { queue, changed: Notify::new() });
        (Self(Arc::clone(&shared)), RequestReceiver(shared))
    }

    /// Adds a request of `bytes` bytes. If it is large, or `WAITING_REQUESTS_MAX` or more requests wait already, this
    /// calls `pause` to close the window, and keeps the returned guard until the receiver takes the request.
    ///
    /// # Errors
    /// The memory budget has no space for the request.
    pub(crate) fn push(
        &self,
        request: T,
        bytes: usize,
        pause: impl FnOnce() -> G,
    ) -> Result<(), Status> {
        let mut queue = self.0.queue.lock();
        let decoded_bytes = size_of::<T>() + DECODED_FACTOR * bytes;
        let total = queue.bytes + decoded_bytes;
        queue.resize(total)?;

        let is_full = queue.requests.len() >= WAITING_REQUESTS_MAX.get();
        let guard = (is_full || bytes > WAITING_REQUEST_BYTES_MAX.get()).then(pause);
        queue.requests.push_back((request, decoded_bytes, guard));
        drop(queue);
        self.0.changed.notify_one();
        Ok(())
    }

    /// Returns the number of waiting requests that keep the window closed.
    #[cfg(test)]
    pub(crate) fn guards(&self) -> usize {
        self.0.queue.lock().requests.iter().filter(|(_, _, guard)| guard.is_some()).count()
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
    /// empty and the sender was dropped. The requests count in the budget until the next call.
    pub(crate) async fn next(&mut self, count_max: usize) -> Option<Vec<T>> {
        loop {
            {
                let mut queue = self.0.queue.lock();
                let remaining = queue.bytes - queue.taken_bytes;
                queue.resize(remaining).expect("the budget accepts fewer bytes");

                let count = queue.requests.len().min(count_max);
                let taken_bytes = queue.requests.range(..count).map(|(_, bytes, _)| bytes).sum();
                queue.taken_bytes = taken_bytes;
                if count > 0 {
                    return Some(
                        queue.requests.drain(..count).map(|(request, ..)| request).collect(),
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
    use crate::call::budget::Budget;
    use crate::call::connection::Connection;
    use futures_util::FutureExt as _;

    #[test]
    fn requests_beyond_the_queue_limit_keep_the_flow_control_window_closed() {
        let _limit = WAITING_REQUESTS_MAX.set(2);
        // Each guard is a clone of `window`, so the reference count shows how many guards exist.
        let window = Arc::new(());
        let guards = || Arc::strong_count(&window) - 1;
        let (queue, mut receiver) = RequestQueue::new(None);
        for (request, expected_guards) in [(1, 0), (2, 0), (3, 1), (4, 2)] {
            queue.push(request, 1, || Arc::clone(&window)).unwrap();
            assert_eq!(guards(), expected_guards, "request {request}");
        }
        for (request, expected_guards) in [(1, 2), (2, 2), (3, 1), (4, 0)] {
            assert_eq!(receiver.next(1).now_or_never(), Some(Some(vec![request])));
            assert_eq!(guards(), expected_guards, "request {request}");
        }
        assert_eq!(receiver.next(1).now_or_never(), None, "the queue is empty but still open");
        queue.push(5, 1, || Arc::clone(&window)).unwrap();
        queue.push(6, 1, || Arc::clone(&window)).unwrap();
        drop(queue);
        assert_eq!(receiver.next(9).now_or_never(), Some(Some(vec![5, 6])));
        assert_eq!(receiver.next(1).now_or_never(), Some(None));
    }

    #[test]
    fn a_large_request_keeps_the_flow_control_window_closed() {
        let _limit = WAITING_REQUEST_BYTES_MAX.set(10);
        let (queue, _receiver) = RequestQueue::new(None);
        for (bytes, expected_guards) in [(10, 0), (11, 1)] {
            queue.push("request", bytes, || ()).unwrap();
            assert_eq!(queue.guards(), expected_guards, "{bytes} bytes");
        }
    }

    #[test]
    fn requests_count_in_the_budget_until_they_are_handled() {
        // One client may have 21 MiB of this budget in its queues.
        let budget = Budget::new(128 << 20, 0, Arc::default());
        let memory = Box::new(budget.for_request(&Connection::default()));
        let (queue, mut receiver) = RequestQueue::new(Some(memory));
        let (other, _other_receiver) =
            RequestQueue::new(Some(Box::new(budget.for_request(&Connection::default()))));
        other.push((), 1 << 20, || ()).unwrap();

        let accepted = (0..100).take_while(|_| queue.push((), 1 << 20, || ()).is_ok()).count();
        assert_eq!((accepted, budget.backlog_bytes()), (4, 20 << 20));

        assert_eq!(receiver.next(9).now_or_never(), Some(Some(vec![(); 4])));
        assert_eq!(budget.backlog_bytes(), 20 << 20);
        assert_eq!(receiver.next(9).now_or_never(), None);
        assert_eq!(budget.backlog_bytes(), 4 << 20);
    }
}
