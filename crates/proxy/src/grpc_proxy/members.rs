//! The connections to the members. A [`Members`] has one HTTP/2 connection to each member, which the gRPC calls of all
//! clients share. HTTP/1 requests use separate connections.

use bytes::Bytes;
use client::internal::http2::{self, ActiveCall, ActiveCalls, Windows};
use h2::Reason;
use h2::client::SendRequest;
use net::{Address, Dialer, Stream, boxed};
use parking_lot::{Mutex, MutexGuard, RwLock};
use std::io;
use std::io::ErrorKind::TimedOut;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

limits::limit! {
    /// HTTP/2 window of a call through the gRPC proxy: the bytes that either side may send before the other has read
    /// them.
    pub(super) const PROXY_STREAM_WINDOW_BYTES: u32 = 1 << 20, random_min 1_000;

    /// HTTP/2 window of a connection of the gRPC proxy, for all its calls together. HTTP/2 starts with 65,535 bytes,
    /// and this window can only be raised.
    pub(super) const PROXY_CONNECTION_WINDOW_BYTES: u32 = 16 << 20, random_min 65_535;

    /// Time limit of the gRPC proxy for connecting to a member, and again for the HTTP/2 handshake. If the limit were
    /// higher, clients would give up before the proxy reports an error.
    const PROXY_CONNECT_TIMEOUT: Duration = Duration::from_secs(5), random_min Duration::from_secs(2);

    /// Time after a failed attempt to connect to a member during which the gRPC proxy skips this member. Without this
    /// delay, each call would start another attempt and wait for it while no member is connected. It is also the
    /// minimum age at which `Members::ready` replaces a connection that accepts no calls.
    pub(super) const PROXY_CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1), random_min Duration::from_millis(1);
}

/// The members of the cluster, over which the calls are distributed (round robin).
#[derive(Debug)]
pub(super) struct Members {
    all: RwLock<Arc<[Arc<Member>]>>,
    /// The number of times that `round_robin` has run. It selects the member to try first.
    next: AtomicUsize,
    /// Connects to members for gRPC calls.
    dialer: Dialer,
    /// Connects to members for HTTP/1 requests.
    http1_dialer: Dialer,
    keep_alive: KeepAlive,
    /// Wakes the calls that wait in `ready` when the list of members or the state of a member changes.
    changed: watch::Sender<()>,
}

/// Settings of the pings that detect unresponsive members.
#[derive(Debug, Clone, Copy)]
pub(super) struct KeepAlive {
    /// Initial time between two pings. `PingState::ping_less_often` raises it for a single member.
    pub(super) interval: Duration,
    /// Time limit for the reply to a ping.
    pub(super) timeout: Duration,
    /// Whether to send pings on a connection without calls too. By default, members close a connection on which they
    /// receive such pings.
    pub(super) without_calls: bool,
}

#[derive(Debug)]
struct Member {
    address: Address,
    state: Mutex<State>,
    ping_state: Arc<PingState>,
}

#[derive(Debug, Clone)]
enum State {
    Disconnected,
    /// A task (`Member::run`) is connecting.
    Connecting,
    /// The latest connection, and the time when it was opened. Each connection has its own `Arc`, so
    /// `Member::discard` uses the address of the `Arc` as the id of the connection.
    Connected(SendRequest<Bytes>, Arc<Instant>),
    /// The latest attempt to connect failed at this time.
    Failed(Instant),
}

/// The state that determines when to ping a member.
#[derive(Debug)]
struct PingState {
    calls: ActiveCalls,
    ping_interval: Mutex<Duration>,
}

/// A member that is ready for a call.
#[derive(Debug)]
pub(super) struct Ready {
    pub(super) connection: SendRequest<Bytes>,
    pub(super) address: Address,
    /// Counts a call as active until it is dropped.
    pub(super) call: ActiveCall,
}

impl Members {
    pub(super) fn new(
        addresses: Vec<Address>,
        dialer: Dialer,
        http1_dialer: Dialer,
        keep_alive: KeepAlive,
    ) -> Members {
        let (all, next) = (RwLock::new(Arc::default()), AtomicUsize::new(0));
        let changed = watch::Sender::default();
        let members = Members { all, next, dialer, http1_dialer, keep_alive, changed };
        members.set(addresses);
        members
    }

    fn all(&self) -> Arc<[Arc<Member>]> {
        Arc::clone(&self.all.read())
    }

    /// Replaces the list of members. Members that are in both lists keep their connections.
    pub(super) fn set(&self, addresses: Vec<Address>) {
        let previous = self.all();
        let member = |address| match previous.iter().find(|member| member.address == address) {
            Some(member) => Arc::clone(member),
            None => Arc::new(Member::new(address, self.keep_alive.interval)),
        };
        let all = addresses.into_iter().map(member).collect();
        *self.all.write() = all;
        // A call may be waiting for a member that was just removed, while an added member could serve it.
        self.changed.send_replace(());
    }

    /// Returns all members. Each iteration starts one position later in the list than the previous one.
    fn round_robin(&self) -> impl Iterator<Item = Arc<Member>> {
        let (start, all) = (self.next.fetch_add(1, Ordering::Relaxed), self.all());
        (0..all.len()).map(move |nth| Arc::clone(&all[start.wrapping_add(nth) % all.len()]))
    }

    /// Returns the next member whose connection accepts calls. If there is none, waits while the proxy connects or
    /// reconnects to a member, and returns `None` after all attempts have failed. Attempts can overlap without end, so
    /// it also gives up after the time for one retry delay, one connect and one handshake.
    pub(super) async fn ready(&self) -> Option<Ready> {
        let (mut changed, mut deadline) = (self.changed.subscribe(), None);
        loop {
            let (mut is_connecting, mut closing) = (false, None);
            for member in self.round_robin() {
                match self.connect_if_needed(&member) {
                    State::Connected(connection, opened) => {
                        if let Ok(connection) = connection.ready().await {
                            let call = member.ping_state.calls.start();
                            let address = member.address.clone();
                            return Some(Ready { connection, address, call });
                        }
                        closing = Some((member, opened));
                    }
                    State::Connecting => is_connecting = true,
                    State::Disconnected | State::Failed(_) => {}
                }
            }
            let limit = PROXY_CONNECT_RETRY_DELAY.get() + 2 * PROXY_CONNECT_TIMEOUT.get();
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + limit);
            if Instant::now() >= deadline || (closing.is_none() && !is_connecting) {
                return None;
            }
            if let Some((member, opened)) = closing {
                // The connection accepts no calls: it is lost, or the member has sent GOAWAY. After a GOAWAY, the
                // connection can remain open for hours, until its last call ends, so discard it and connect again. But
                // first wait until it is as old as the retry delay. This prevents a busy loop if a member sends GOAWAY
                // on each new connection.
                tokio::select! {
                    _ = changed.changed() => {}
                    () = sleep_until(*opened + PROXY_CONNECT_RETRY_DELAY.get()) => member.discard(&opened),
                }
            } else {
                let _ = timeout_at(deadline, changed.changed()).await;
            }
        }
    }

    /// Starts to connect to a member that has no connection, unless the latest attempt failed less than
    /// `PROXY_CONNECT_RETRY_DELAY` ago. Returns the resulting state, without waiting for the connection.
    fn connect_if_needed(&self, member: &Arc<Member>) -> State {
        let mut state = member.state();
        let must_connect = match &*state {
            State::Disconnected => true,
            State::Failed(since) => since.elapsed() >= PROXY_CONNECT_RETRY_DELAY.get(),
            State::Connecting | State::Connected(..) => false,
        };
        if must_connect {
            *state = State::Connecting;
            let (member, dialer) = (Arc::clone(member), self.dialer.clone());
            let (keep_alive, changed) = (self.keep_alive, self.changed.clone());
            tokio::spawn(boxed(member.run(dialer, keep_alive, changed)));
        }
        state.clone()
    }

    /// Connects to the next reachable member, for HTTP/1.
    pub(super) async fn connect_http1(&self) -> Option<(Stream, Address)> {
        for member in self.round_robin() {
            if let Ok(stream) =
                self.http1_dialer.connect(&member.address, PROXY_CONNECT_TIMEOUT.get()).await
            {
                return Some((stream, member.address.clone()));
            }
        }
        None
    }
}

impl Member {
    fn new(address: Address, ping_interval: Duration) -> Member {
        let ping_state =
            PingState { calls: ActiveCalls::default(), ping_interval: Mutex::new(ping_interval) };
        let state = Mutex::new(State::Disconnected);
        Member { address, state, ping_state: Arc::new(ping_state) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Removes a connection, so that no further calls use it. `id` is the `Arc` from its `State::Connected`. Does
    /// nothing if the member has another connection already.
    fn discard(&self, id: &Arc<Instant>) {
        let mut state = self.state();
        if matches!(&*state, State::Connected(_, opened) if Arc::ptr_eq(opened, id)) {
            *state = State::Disconnected;
        }
    }

    /// Connects, and runs the connection until it ends.
    async fn run(
        self: Arc<Self>,
        dialer: Dialer,
        keep_alive: KeepAlive,
        changed: watch::Sender<()>,
    ) {
        match self.connect(&dialer, keep_alive).await {
            Ok((connection, driver)) => {
                let opened = Arc::new(Instant::now());
                *self.state() = State::Connected(connection, Arc::clone(&opened));
                changed.send_replace(());
                // The member's state owns a handle of the connection. Keep only a weak reference, so that a member
                // that is removed from the list is dropped, and its connection ends after its last call.
                let member = Arc::downgrade(&self);
                drop(self);
                driver.await;
                if let Some(member) = member.upgrade() {
                    member.discard(&opened);
                }
            }
            Err(error) => {
                // Manual: like "deactivated endpoint".
                tracing::warn!(
                    address = %self.address, error = go::error_text(&error),
                    "cannot connect to a member"
                );
                *self.state() = State::Failed(Instant::now());
            }
        }
        changed.send_replace(());
    }

    /// Connects to a member. The returned future runs the connection.
    async fn connect(
        &self,
        dialer: &Dialer,
        keep_alive: KeepAlive,
    ) -> io::Result<(SendRequest<Bytes>, impl Future<Output = ()> + Send + 'static)> {
        let stream = dialer.connect(&self.address, PROXY_CONNECT_TIMEOUT.get()).await?;
        let windows = Windows {
            stream: PROXY_STREAM_WINDOW_BYTES.get(),
            connection: PROXY_CONNECTION_WINDOW_BYTES.get(),
        };
        // The clients of the proxy share this connection, so it never allows old data.
        let connected =
            timeout(PROXY_CONNECT_TIMEOUT.get(), http2::connect(stream, windows, false));
        let (connection, pings, driver) = connected.await.map_err(|_| TimedOut)??;
        let (ping_state, address) = (Arc::clone(&self.ping_state), self.address.clone());
        let driver = async move {
            let needs_ping = || keep_alive.without_calls || !ping_state.calls.is_empty();
            let interval = || *ping_state.interval();
            // Sends the pings, and completes when the member has not replied to one in time.
            let unresponsive = http2::unresponsive(pings, keep_alive.timeout, interval, needs_ping);
            tokio::select! {
                // An error is not logged here, because the calls on this connection report it. A member closes the
                // connection with `ENHANCE_YOUR_CALM` if it receives too many pings.
                ended = driver => if ended.is_err_and(|error| error.reason() == Some(Reason::ENHANCE_YOUR_CALM)) {
                    ping_state.ping_less_often();
                },
                () = unresponsive => {
                    // Manual: like "deactivated endpoint".
                    tracing::warn!(%address, "a member does not respond");
                }
            }
        };
        Ok((connection, driver))
    }
}

impl PingState {
    fn interval(&self) -> MutexGuard<'_, Duration> {
        self.ping_interval.lock()
    }

    /// Doubles the time between pings after a member closed a connection because of too many pings. Compat:
    /// Go's clients do the same, because members can require any interval.
    fn ping_less_often(&self) {
        let mut interval = self.interval();
        *interval = interval.saturating_mul(2);
    }
}

#[cfg(test)]
mod tests;
