//! Finds the connection to the peer port that has been idle for the longest time, so that it can be closed in favour of
//! a new one.
//!
//! A connection is idle while no request is being received or processed, including before the first request. The port
//! serves HTTP/1, so a connection has at most one request at a time.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Notify;

/// The idle connections of a port.
#[derive(Debug, Default)]
pub(crate) struct IdleConnections(Mutex<IdleOrder>);

#[derive(Debug, Default)]
struct IdleOrder {
    /// The key in `idle` for the next connection that becomes idle. Keys are never reused.
    next_key: u64,
    /// The signal that closes each idle connection. The lowest key belongs to the connection that became idle first.
    idle: BTreeMap<u64, Arc<Notify>>,
}

/// The state of one connection, idle or busy. Dropping it removes the connection from [`IdleConnections`].
#[derive(Debug)]
pub(crate) struct ConnectionState {
    all: Arc<IdleConnections>,
    close: Arc<Notify>,
    /// The key that the connection received when it last became idle. [`IdleOrder::idle`] no longer contains this key
    /// once the connection is busy or was selected for closing.
    key: AtomicU64,
    is_busy: AtomicBool,
}

/// Marks a connection as busy until this guard is dropped. The body of the response owns the guard.
#[derive(Debug)]
pub(crate) struct BusyGuard(Arc<ConnectionState>);

impl IdleConnections {
    /// Signals the connection that has been idle for the longest time to close. Returns false if none is idle.
    pub(crate) fn close_oldest(&self) -> bool {
        let oldest = self.0.lock().idle.pop_first();
        oldest.is_some_and(|(_, close)| {
            close.notify_one();
            true
        })
    }
}

impl ConnectionState {
    /// Adds a new connection, which is idle.
    pub(crate) fn new(all: &Arc<IdleConnections>) -> Arc<ConnectionState> {
        let state = ConnectionState {
            all: Arc::clone(all),
            close: Arc::default(),
            key: AtomicU64::new(0),
            is_busy: AtomicBool::new(false),
        };
        state.set_idle();
        Arc::new(state)
    }

    /// Marks the connection as busy, because a request has arrived.
    pub(crate) fn start_request(self: &Arc<Self>) -> BusyGuard {
        self.set_busy();
        BusyGuard(Arc::clone(self))
    }

    /// Waits until `close_oldest` selects this connection.
    pub(crate) async fn wait_for_close(&self) {
        self.close.notified().await;
    }

    /// Returns true while a request is received or processed.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy.load(Ordering::Relaxed)
    }

    fn set_idle(&self) {
        self.is_busy.store(false, Ordering::Relaxed);
        let mut order = self.all.0.lock();
        let key = order.next_key;
        order.next_key += 1;
        order.idle.insert(key, Arc::clone(&self.close));
        self.key.store(key, Ordering::Relaxed);
    }

    fn set_busy(&self) {
        self.is_busy.store(true, Ordering::Relaxed);
        self.all.0.lock().idle.remove(&self.key.load(Ordering::Relaxed));
    }
}

impl Drop for ConnectionState {
    fn drop(&mut self) {
        // This removes the connection from the idle ones.
        self.set_busy();
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.set_idle();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn the_longest_idle_connection_is_closed() {
        let all = Arc::<IdleConnections>::default();
        let connections: Vec<_> = (0..3).map(|_| ConnectionState::new(&all)).collect();
        // Returns, for each connection, whether it was signaled to close since the previous call.
        let closed = || -> Vec<bool> {
            connections
                .iter()
                .map(|state| state.wait_for_close().now_or_never().is_some())
                .collect()
        };
        // The first connection is the oldest, but is skipped while it is busy. Afterwards, it counts as the newest.
        let busy = connections[0].start_request();
        assert!(all.close_oldest());
        assert_eq!(closed(), [false, true, false]);
        drop(busy);
        assert!(all.close_oldest());
        assert_eq!(closed(), [false, false, true]);
        let _busy = connections[0].start_request();
        assert!(!all.close_oldest());
        // A connection that has ended is no longer a candidate.
        drop(ConnectionState::new(&all));
        assert!(!all.close_oldest());
    }
}
