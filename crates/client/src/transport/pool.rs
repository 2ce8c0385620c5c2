//! The endpoints of a cluster, with a connection to each reachable one.
//!
//! Calls use the connected endpoints in turn. The pool connects when the first call arrives. A failed endpoint is
//! retried after increasing pauses, and the other endpoints receive its calls until it is back. Only calls start these
//! attempts, so an idle pool does not reconnect. A member that has sent a call on receives no calls for some seconds, unless
//! no other one is connected.

use super::{Connection, PingSettings};
use net::{Address, Dialer, boxed};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

limits::limit! {
    /// Pause after the first failed attempt to connect to an endpoint; each further failure doubles it. It is short,
    /// because a member that restarts can be back after milliseconds.
    const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(25), random_min Duration::from_millis(1);

    /// Longest pause between two attempts to connect to an endpoint. A client that makes calls notices within about
    /// this time that the endpoint is back.
    const CONNECT_RETRY_DELAY_MAX: Duration = Duration::from_secs(2), random_min Duration::from_millis(1);

    /// Time for which calls avoid a member that is cut off. It lets each call wait for at least 100 ms, so a client that
    /// waits for each response loses a few percent of its time.
    const AVOIDANCE_TIME: Duration = Duration::from_secs(3), random_min Duration::from_millis(1);
}

/// A connection pool for the endpoints of a cluster. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Pool(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    dialer: Dialer,
    connect_timeout: Duration,
    pings: PingSettings,
    allows_old: bool,
    endpoints: RwLock<Arc<[Arc<Endpoint>]>>,
    /// The index of the endpoint for the next call, modulo the number of endpoints.
    next: AtomicUsize,
    /// Notifies waiting calls that an attempt to connect has succeeded or failed, or that the endpoints have changed.
    changed: watch::Sender<()>,
}

/// The address of a member, and the state of the connection to it.
#[derive(Debug)]
struct Endpoint {
    url: Arc<str>,
    address: Address,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    connection: Option<Connection>,
    /// Increases with each connection of this endpoint. The task of a closed connection compares it, so that it does
    /// not remove a newer connection.
    serial: u64,
    connecting: bool,
    /// Number of failed attempts to connect since the last connection.
    failures: u32,
    /// The error of the latest attempt to connect; `None` if that attempt has succeeded.
    last_error: Option<Arc<str>>,
    /// The time before which no further attempt starts.
    retry_at: Option<Instant>,
    /// The time before which calls prefer any other connection.
    avoided_until: Option<Instant>,
}

impl Endpoint {
    fn new(address: Address) -> Arc<Endpoint> {
        let url = address.to_string().into();
        Arc::new(Endpoint { url, address, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Pool {
    pub(crate) fn new(
        addresses: Vec<Address>,
        dialer: Dialer,
        connect_timeout: Duration,
        pings: PingSettings,
        allows_old: bool,
    ) -> Pool {
        let endpoints = RwLock::new(addresses.into_iter().map(Endpoint::new).collect());
        let (changed, _) = watch::channel(());
        let next = AtomicUsize::new(0);
        Pool(Arc::new(Shared {
            dialer,
            connect_timeout,
            pings,
            allows_old,
            endpoints,
            next,
            changed,
        }))
    }

    /// Returns a pool with the same settings and other endpoints.
    pub(crate) fn with_endpoints(&self, addresses: Vec<Address>) -> Pool {
        let Shared { dialer, connect_timeout, pings, allows_old, .. } = &*self.0;
        Pool::new(addresses, dialer.clone(), *connect_timeout, *pings, *allows_old)
    }

    fn endpoints(&self) -> Arc<[Arc<Endpoint>]> {
        Arc::clone(&self.0.endpoints.read())
    }

    /// Returns the URLs of the endpoints.
    pub(crate) fn urls(&self) -> Vec<Arc<str>> {
        self.endpoints().iter().map(|endpoint| Arc::clone(&endpoint.url)).collect()
    }

    /// Replaces the endpoints. An endpoint that is in both the old and the new list keeps its connection. Active calls
    /// at removed endpoints continue.
    pub(crate) fn set_endpoints(&self, addresses: Vec<Address>) {
        let current = self.endpoints();
        let reuse_or_create =
            |address| match current.iter().find(|endpoint| endpoint.address == address) {
                Some(endpoint) => Arc::clone(endpoint),
                None => Endpoint::new(address),
            };
        let endpoints = addresses.into_iter().map(reuse_or_create).collect();
        *self.0.endpoints.write() = endpoints;
        self.0.changed.send_replace(());
    }

    /// Returns the next connection (round robin). Waits if no endpoint is connected.
    pub(crate) async fn connection(&self) -> Connection {
        if let Some(connection) = self.next_ready().0 {
            return connection;
        }
        let mut changed = self.0.changed.subscribe();
        loop {
            // A change during `next_ready` must end the wait below.
            changed.mark_unchanged();
            let retry_at = match self.next_ready() {
                (Some(connection), _) => return connection,
                (None, retry_at) => retry_at,
            };
            tokio::select! {
                result = changed.changed() => result.expect("`self` owns the sender"),
                () = sleep_until_retry(retry_at) => {}
            }
        }
    }

    /// Searches the endpoints for a connection (round robin), and skips those without one. Returns the first
    /// connection, if any, and the earliest `retry_at` of the skipped endpoints that are pausing after a failure.
    /// Starts to connect to each skipped endpoint that is neither connecting nor pausing. An avoided connection is the
    /// last choice.
    fn next_ready(&self) -> (Option<Connection>, Option<Instant>) {
        let endpoints = self.endpoints();
        let next = self.0.next.fetch_add(1, Ordering::Relaxed);
        let (mut avoided, mut retry_at) = (None, None);
        for nth in 0..endpoints.len() {
            let endpoint = &endpoints[(next.wrapping_add(nth)) % endpoints.len()];
            let mut state = endpoint.state();
            if let Some(connection) = &state.connection {
                if state.avoided_until.is_none_or(|time| time <= Instant::now()) {
                    return (Some(connection.clone()), retry_at);
                }
                avoided.get_or_insert_with(|| connection.clone());
                continue;
            }
            if state.connecting {
                continue;
            }
            match state.retry_at {
                Some(time) if time > Instant::now() => {
                    retry_at = Some(retry_at.map_or(time, |earliest: Instant| earliest.min(time)));
                }
                _ => {
                    state.connecting = true;
                    drop(state);
                    tokio::spawn(boxed(connect(Attempt {
                        shared: Arc::clone(&self.0),
                        endpoint: Arc::clone(endpoint),
                        error: Some("the Tokio runtime has stopped".into()),
                    })));
                }
            }
        }
        (avoided, retry_at)
    }

    /// Removes a failed connection, so that no further calls use it.
    pub(crate) fn discard(&self, failed: &Connection) {
        self.update(failed, |state| state.connection = None);
    }

    /// Makes calls prefer the other connections for some time.
    pub(crate) fn avoid(&self, connection: &Connection) {
        let end = Instant::now() + AVOIDANCE_TIME.get();
        self.update(connection, |state| state.avoided_until = Some(end));
    }

    /// Makes the next call start its search at the endpoint of this connection.
    pub(crate) fn repeat_turn(&self, connection: &Connection) {
        let is_its = |endpoint: &Arc<Endpoint>| endpoint.url == *connection.endpoint();
        if let Some(index) = self.endpoints().iter().position(is_its) {
            self.0.next.store(index, Ordering::Relaxed);
        }
    }

    /// Changes the state of the endpoint that has this connection.
    fn update(&self, connection: &Connection, change: impl Fn(&mut State)) {
        for endpoint in self.endpoints().iter() {
            let mut state = endpoint.state();
            if state.connection.as_ref().is_some_and(|own| own.is_same(connection)) {
                change(&mut state);
            }
        }
    }

    /// Returns one text with the error of each endpoint whose latest attempt to connect has failed, or `None` if there
    /// is no such endpoint.
    pub(crate) fn last_errors(&self) -> Option<Arc<str>> {
        let describe = |endpoint: &Arc<Endpoint>| {
            endpoint.state().last_error.as_ref().map(|error| format!("{}: {error}", endpoint.url))
        };
        let errors: Vec<String> = self.endpoints().iter().filter_map(describe).collect();
        if errors.is_empty() { None } else { Some(errors.join("; ").into()) }
    }
}

/// Sleeps until `retry_at`, or forever if it is `None`.
async fn sleep_until_retry(retry_at: Option<Instant>) {
    match retry_at {
        Some(retry_at) => sleep_until(retry_at).await,
        None => std::future::pending().await,
    }
}

/// Connects to an endpoint, and runs the connection until it ends.
async fn connect(mut attempt: Attempt) {
    let (shared, endpoint) = (&attempt.shared, &attempt.endpoint);
    let opening = async {
        let stream = shared.dialer.connect(&endpoint.address, shared.connect_timeout).await;
        let stream = stream.map_err(|error| error.to_string())?;
        let handshake = Connection::open(
            stream,
            &endpoint.address,
            &endpoint.url,
            shared.pings,
            shared.allows_old,
        );
        let handshake = tokio::time::timeout(shared.connect_timeout, handshake).await;
        handshake.map_err(|_| "no answer".to_owned())?.map_err(|error| error.to_string())
    };
    let opened = opening.await;
    match opened {
        Ok((connection, run_connection)) => {
            let _guard = attempt.succeed(connection);
            run_connection.await;
        }
        Err(error) => attempt.set_error(error),
    }
}

/// An attempt to connect to an endpoint. Dropping it records the result, so the endpoint does not remain `connecting`
/// if a runtime stops and drops the task.
struct Attempt {
    shared: Arc<Shared>,
    endpoint: Arc<Endpoint>,
    /// The error to record; `None` if the attempt has succeeded.
    error: Option<Arc<str>>,
}

impl Attempt {
    fn set_error(&mut self, error: String) {
        self.error = Some(error.into());
    }

    /// Adds the connection to the endpoint until the returned guard is dropped.
    fn succeed(mut self, connection: Connection) -> ConnectionGuard {
        self.error = None;
        let mut state = self.endpoint.state();
        let serial = state.serial + 1;
        *state = State { connection: Some(connection), serial, ..State::default() };
        drop(state);
        ConnectionGuard { endpoint: Arc::downgrade(&self.endpoint), serial }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(error) = self.error.take() {
            let mut state = self.endpoint.state();
            // The exponent is limited so that the shift cannot overflow.
            let pause = CONNECT_RETRY_DELAY.get().saturating_mul(1 << state.failures.min(10));
            let pause = pause.min(CONNECT_RETRY_DELAY_MAX.get());
            *state = State {
                failures: state.failures + 1,
                last_error: Some(error),
                retry_at: Some(Instant::now() + pause),
                serial: state.serial,
                ..State::default()
            };
        }
        self.shared.changed.send_replace(());
    }
}

/// A guard that removes a connection from its endpoint when the task of the connection ends or is dropped.
struct ConnectionGuard {
    /// The connection closes when its last `Connection` handle is dropped, and the endpoint has one. If the task kept
    /// the endpoint or the pool alive, the connection would stay open after the client is dropped.
    endpoint: Weak<Endpoint>,
    serial: u64,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let Some(endpoint) = self.endpoint.upgrade() else { return };
        let mut state = endpoint.state();
        if state.serial == self.serial {
            state.connection = None;
        }
    }
}

#[cfg(test)]
mod tests;
