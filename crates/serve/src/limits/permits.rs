//! The permits for the connections of clients. If a new connection finds none, others are closed for it (`eviction.rs`).
//!
//! A connection is closed in the same way as at a stop of the member: its client receives a GOAWAY, its streams end with
//! an error that clients retry, and its other calls have `CLIENT_STOP_TIMEOUT` to finish.

use super::eviction::{self, IDLE_WAIT, Newcomer, Observed};
use super::{CLIENT_STOP_TIMEOUT, FullPortWarning, connections_max};
use crate::overload::account::Account;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout};

/// The time between two inspections of all connections, while a new one waits.
const INSPECTION_PERIOD: Duration = Duration::from_millis(250);

/// Permits for the connections on several ports, which must stop together. Clones share them.
#[derive(Debug, Clone)]
pub struct ConnectionPermits(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    permits: Arc<Semaphore>,
    /// By [`Slot::id`]. A dropped connection takes this lock, so no connection may be dropped under it.
    slots: Mutex<HashMap<usize, Arc<Slot>>>,
    inspection: Mutex<Inspection>,
}

#[derive(Debug, Default)]
struct Inspection {
    last_at: Option<Instant>,
    /// Whether the last one has found no connection to close, although a new one had waited.
    was_blocked: bool,
    warning: FullPortWarning,
}

impl ConnectionPermits {
    /// Creates the permits for clients. Their number is the limit of open files, minus the descriptors for the member's
    /// own files, its peers and its `metrics_ports` metrics ports (counted as one if there are none). However, clients
    /// get at least half of the limit, and at least `CLIENT_CONNECTIONS_MIN` permits.
    #[must_use]
    pub fn for_open_files_limit(metrics_ports: usize) -> Self {
        let connections_max = connections_max(peer::internal::open_files_max(), metrics_ports);
        Self::with_limit(usize::try_from(connections_max).unwrap_or(usize::MAX))
    }

    /// Creates the permits for a port that has [`NewestConnections`](super::NewestConnections) instead.
    pub(crate) fn unlimited() -> Self {
        Self::with_limit(usize::MAX)
    }

    pub(crate) fn with_limit(connections_max: usize) -> Self {
        let permits = Arc::new(Semaphore::new(connections_max.min(Semaphore::MAX_PERMITS)));
        Self(Arc::new(Shared { permits, slots: Mutex::default(), inspection: Mutex::default() }))
    }

    /// Returns the number of available permits.
    pub(crate) fn available(&self) -> usize {
        self.0.permits.available_permits()
    }

    /// Returns true while a new connection waits, and no other can be closed for it.
    pub(crate) fn is_blocked(&self) -> bool {
        let inspection = self.0.inspection.lock();
        let is_recent = inspection.last_at.is_some_and(|at| at.elapsed() < 4 * INSPECTION_PERIOD);
        inspection.was_blocked && is_recent && self.available() == 0
    }

    /// Waits for the permit for a connection from `address`.
    pub(crate) async fn acquire(&self, address: Option<SocketAddr>) -> ConnectionPermit {
        let holder = Account::new(address.map(|address| address.ip()), "").identity();
        let started = Instant::now();
        let mut acquired = pin!(Arc::clone(&self.0.permits).acquire_owned());
        let permit = loop {
            if self.available() == 0 {
                self.close_connections_for(Newcomer { holder, waited: started.elapsed() });
            }
            if let Ok(permit) = timeout(INSPECTION_PERIOD, &mut acquired).await {
                break permit.expect("the semaphore is never closed");
            }
        };

        let opened_at = Instant::now();
        let slot = Arc::new(Slot {
            address,
            holder_by_address: holder,
            opened_at,
            connection: OnceLock::new(),
            times: Mutex::new(Times { used_at: opened_at, closed_at: None }),
            stop: watch::Sender::new(false),
        });
        self.0.slots.lock().insert(slot.id(), Arc::clone(&slot));
        ConnectionPermit { slot, shared: Arc::clone(&self.0), _permit: permit }
    }

    /// Closes all connections, because the member stops.
    pub(crate) fn stop_all(&self) {
        for slot in self.0.slots.lock().values() {
            slot.stop.send_replace(true);
        }
    }

    #[cold]
    fn close_connections_for(&self, newcomer: Newcomer) {
        let mut inspection = self.0.inspection.lock();
        let now = Instant::now();
        if inspection.last_at.is_some_and(|last_at| now < last_at + INSPECTION_PERIOD) {
            return;
        }
        inspection.last_at = Some(now);

        let slots = Vec::from_iter(self.0.slots.lock().values().cloned());
        let observed = Vec::from_iter(slots.iter().map(|slot| slot.inspect(now)));
        let selected = eviction::select(&observed, newcomer);
        for index in &selected {
            slots[*index].times.lock().closed_at = Some(now);
            slots[*index].stop.send_replace(true);
        }

        let expects_permit =
            !selected.is_empty() || observed.iter().any(|connection| connection.is_closing);
        inspection.was_blocked = !expects_permit && newcomer.waited >= IDLE_WAIT;
        if let Some(index) = selected.first() {
            let remote =
                slots[*index].address.map_or("@".to_owned(), |address| address.to_string());
            inspection
                .warning
                .log(&format!("some of the client with the most are closed, such as {remote}"));
        } else if inspection.was_blocked {
            inspection.warning.log("new ones wait");
        }
    }
}

/// A connection after its handshake, as a full port sees it.
pub(crate) trait PermittedConnection: Send + Sync {
    /// Returns the identity of its client.
    fn holder(&self) -> u64;

    /// Returns true if a call is in progress, or has started since the last call of this function.
    fn take_use(&self) -> bool;

    /// Ends the connection without waiting for its calls.
    fn abort(&self);
}

/// Counts a connection towards the limit until it is dropped.
#[derive(Debug)]
pub(crate) struct ConnectionPermit {
    slot: Arc<Slot>,
    shared: Arc<Shared>,
    _permit: OwnedSemaphorePermit,
}

impl ConnectionPermit {
    /// Returns a signal that becomes true when the connection must close.
    pub(crate) fn stopping(&self) -> watch::Receiver<bool> {
        self.slot.stop.subscribe()
    }

    /// Makes the holder and the calls of the connection known, after its handshake.
    pub(crate) fn attach(&self, connection: Weak<dyn PermittedConnection>) {
        self.slot.connection.get_or_init(|| connection);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.shared.slots.lock().remove(&self.slot.id());
    }
}

/// An open connection.
#[derive(Debug)]
struct Slot {
    /// `None` for a unix socket.
    address: Option<SocketAddr>,
    holder_by_address: u64,
    opened_at: Instant,
    connection: OnceLock<Weak<dyn PermittedConnection>>,
    times: Mutex<Times>,
    stop: watch::Sender<bool>,
}

#[derive(Debug)]
struct Times {
    /// The last inspection that has found a new or running call. So a call need not read the clock.
    used_at: Instant,
    closed_at: Option<Instant>,
}

impl Slot {
    fn id(&self) -> usize {
        std::ptr::from_ref(self).addr()
    }

    /// Also aborts a WebSocket that has not ended in time, because its task has no timeout for a stop.
    fn inspect(&self, now: Instant) -> Observed {
        let connection = self.connection.get().and_then(Weak::upgrade);
        let mut times = self.times.lock();
        let mut holder = self.holder_by_address;

        if let Some(connection) = &connection {
            holder = connection.holder();
            if connection.take_use() {
                times.used_at = now;
            }
            let deadline = |closed_at: Instant| closed_at + CLIENT_STOP_TIMEOUT.get() + IDLE_WAIT;
            if times.closed_at.is_some_and(|closed_at| now > deadline(closed_at)) {
                connection.abort();
            }
        }

        Observed {
            holder,
            age: now - self.opened_at,
            unused_for: now - times.used_at,
            is_closing: times.closed_at.is_some(),
        }
    }
}
