//! A proxy in front of a member's port that injects network faults and counts requests.
//!
//! ```text
//!   client --- connection ---> [ proxy: rules ] --- connection ---> target
//!            the head of its first request identifies the sender and the kind of request
//! ```
//!
//! The proxy never changes bytes. The first matching rule determines the fault of a connection. Rules can change at any
//! time, also for open connections. A black hole delays data and does not lose it: the data is forwarded when the fault
//! ends, like TCP retransmissions.
//!
//! To recognize requests and responses, the proxy assumes that each of them starts at the start of a read, which
//! contains its whole head.

use crate::relay::{Chunk, Direction, Pipe, Policy, Relay};
use std::collections::BTreeMap;
use std::io;
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsFd as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;

/// A fault of a connection. "Inbound" is the direction from the client of the connection to the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Each read is forwarded after this delay, which also limits the throughput.
    Delay(Duration),
    /// Open connections are closed, and new ones are closed immediately.
    Cut,
    /// The connection is closed when a request has more than this number of bytes. The last read is not forwarded.
    CutAfter(u64),
    /// No data is forwarded in either direction, but the connection stays open.
    BlackHole,
    /// Only data from the target is forwarded.
    BlockInbound,
    /// Only data to the target is forwarded.
    BlockOutbound,
    /// A direction stops at the first read that does not fit into a small packet, as after a wrong MTU.
    DropLargePackets,
}

/// The fault for a group of connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// Applies only to connections that this member opened; `None` for all.
    pub from: Option<u64>,
    /// Applies only to connections whose last request is of this kind; `None` for all.
    pub request: Option<RequestKind>,
    /// The fault.
    pub fault: Fault,
}

/// The kind of a request between members, as determined by its method and path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestKind {
    /// A stream of appends.
    AppendStream,
    /// A stream of other raft messages.
    MessageStream,
    /// A single raft message.
    Pipeline,
    /// A snapshot with its database.
    Snapshot,
    /// A health check.
    Probing,
    /// All other requests.
    Other,
}

/// The sender (if the request contained its id), the kind, and the response status of a request.
type RequestGroup = (Option<u64>, RequestKind, u16);

/// The proxy. All connections are closed when it is dropped.
#[derive(Debug)]
pub struct Proxy {
    relay: Relay,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    target: Mutex<String>,
    rules: watch::Sender<Vec<Rule>>,
    connections: Mutex<Vec<Weak<Connection>>>,
    requests: Mutex<BTreeMap<RequestGroup, u64>>,
    interrupted_requests: AtomicU64,
}

/// The maximum size of the first request's head.
const HEAD_BYTES_MAX: usize = 16 << 10;

impl Proxy {
    /// Starts a proxy on a free port, in front of `target` (host and port).
    ///
    /// # Panics
    /// If no port is free.
    pub async fn start(target: &str) -> Self {
        let shared =
            Arc::new(Shared { target: Mutex::new(target.to_owned()), ..Shared::default() });
        let state = Arc::clone(&shared);
        let relay = Relay::start(move |client, _| Connection::new(&state).forward(client)).await;
        Self { relay, shared }
    }

    /// Returns the URL of the proxy.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Returns the address of the proxy.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.relay.address()
    }

    /// Forwards new connections to another target.
    pub fn set_target(&self, target: &str) {
        target.clone_into(&mut lock(&self.shared.target));
    }

    /// Replaces the rules. Connections with the fault [`Fault::Cut`] are closed before this returns, so they stay
    /// closed even if the rules are removed immediately.
    pub fn set_rules(&self, rules: &[Rule]) {
        self.shared.rules.send_replace(rules.to_vec());
        for connection in lock(&self.shared.connections).iter().filter_map(Weak::upgrade) {
            if connection.fault(rules) == Some(Fault::Cut) {
                connection.close();
            }
        }
    }

    /// Applies one fault to all connections.
    pub fn set_fault(&self, fault: Fault) {
        self.set_rules(&[Rule { from: None, request: None, fault }]);
    }

    /// Removes all faults.
    pub fn clear_faults(&self) {
        self.set_rules(&[]);
    }

    /// Closes all open connections, and removes all faults.
    pub fn close_connections(&self) {
        self.set_fault(Fault::Cut);
        self.clear_faults();
    }

    /// Returns the number of requests from a member (`None`: without a sender's id) with this response status. A
    /// request counts once its response starts, so open streams are included.
    #[must_use]
    pub fn requests(&self, from: Option<u64>, kind: RequestKind, status: u16) -> u64 {
        lock(&self.shared.requests).get(&(from, kind, status)).copied().unwrap_or(0)
    }

    /// Returns the number of requests that [`Fault::CutAfter`] has interrupted.
    #[must_use]
    pub fn interrupted_requests(&self) -> u64 {
        self.shared.interrupted_requests.load(Ordering::Relaxed)
    }

    /// Returns the number of accepted connections.
    #[must_use]
    pub fn accepted_connections(&self) -> u64 {
        self.relay.accepted_connections()
    }
}

/// A connection from a client, and the proxy's connection to the target.
#[derive(Debug)]
struct Connection {
    shared: Arc<Shared>,
    /// Duplicates of both sockets, with which [`Connection::close`] can close them, or `None` after that.
    sockets: Mutex<Option<Vec<std::net::TcpStream>>>,
    /// The member that opened the connection. Health checks do not contain its id, so a later request may add it.
    from: Mutex<Option<u64>>,
    /// `None` before the first request.
    last_request: Mutex<Option<Request>>,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    kind: RequestKind,
    has_response: bool,
    /// The number of bytes received so far.
    bytes: u64,
}

/// Applies the rules to one direction of a connection.
struct RulePolicy {
    connection: Arc<Connection>,
    direction: Direction,
}

impl Policy for RulePolicy {
    async fn apply(&mut self, chunk: &mut Chunk) {
        if chunk.is_last {
            return;
        }
        if self.direction == Direction::ToServer {
            self.connection.track_request(&chunk.bytes);
        }
        if !self.connection.wait_until_allowed(self.direction, chunk.bytes.len()).await {
            chunk.bytes.clear();
            chunk.is_last = true;
        } else if self.direction == Direction::ToClient {
            // Count the response before the client can react to it.
            self.connection.count_response(&chunk.bytes);
        }
    }
}

impl Connection {
    /// Adds a connection to the proxy's list.
    fn new(shared: &Arc<Shared>) -> Arc<Self> {
        let connection = Arc::new(Self {
            shared: Arc::clone(shared),
            sockets: Mutex::new(Some(Vec::new())),
            from: Mutex::default(),
            last_request: Mutex::default(),
        });
        let mut connections = lock(&shared.connections);
        connections.retain(|connection| connection.strong_count() > 0);
        connections.push(Arc::downgrade(&connection));
        connection
    }

    /// Forwards data until one side closes the connection or a fault does.
    async fn forward(self: Arc<Self>, client: TcpStream) -> Option<()> {
        self.add_socket(&client).ok()?;
        // `Proxy::set_rules` closes only the connections in the list. It may have set these rules before this
        // connection was added.
        if self.fault(&self.shared.rules.borrow()) == Some(Fault::Cut) {
            return None;
        }
        let mut head = vec![0; HEAD_BYTES_MAX];
        let length = client.peek(&mut head).await.ok()?;
        self.track_request(&head[..length]);
        let target = lock(&self.shared.target).clone();
        if self.fault(&self.shared.rules.borrow()) == Some(Fault::Cut) {
            return None;
        }
        let mut pipes = Pipe::connect(client, target).await.ok()?;
        self.add_socket(pipes[0].receiver()).ok()?;
        let policies = Direction::BOTH
            .map(|direction| RulePolicy { connection: Arc::clone(&self), direction });
        Pipe::carry_both(&mut pipes, policies).await;
        None
    }

    /// Adds a socket that [`Connection::close`] closes.
    ///
    /// # Errors
    /// If the connection was closed before.
    fn add_socket(&self, socket: &TcpStream) -> io::Result<()> {
        let duplicate = socket.as_fd().try_clone_to_owned()?;
        let mut sockets = lock(&self.sockets);
        sockets.as_mut().ok_or(io::ErrorKind::NotConnected)?.push(duplicate.into());
        Ok(())
    }

    /// Closes the connection to the client and the one to the target. After this, no data is forwarded.
    fn close(&self) {
        for socket in lock(&self.sockets).take().into_iter().flatten() {
            // Ignore errors: the other side may have closed the connection already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }

    /// Returns the fault of the first rule that applies to this connection.
    fn fault(&self, rules: &[Rule]) -> Option<Fault> {
        let sender_id = *lock(&self.from);
        let last_kind = lock(&self.last_request).map(|request| request.kind);
        let applies = |rule: &&Rule| {
            rule.from.is_none_or(|from| sender_id == Some(from))
                && rule.request.is_none_or(|kind| last_kind == Some(kind))
        };
        rules.iter().find(applies).map(|rule| rule.fault)
    }

    /// Waits until data may be forwarded in this direction. Returns false if the connection must be closed.
    async fn wait_until_allowed(&self, direction: Direction, bytes: usize) -> bool {
        let mut rules = self.shared.rules.subscribe();
        loop {
            let fault = self.fault(&rules.borrow_and_update());
            let is_blocked = match fault {
                None => return true,
                Some(Fault::Delay(time)) => {
                    tokio::time::sleep(time).await;
                    return true;
                }
                Some(Fault::Cut) => return false,
                Some(Fault::CutAfter(bytes_max)) => {
                    let is_too_long = direction == Direction::ToServer
                        && lock(&self.last_request)
                            .is_some_and(|request| request.bytes > bytes_max);
                    let interrupted = &self.shared.interrupted_requests;
                    interrupted.fetch_add(u64::from(is_too_long), Ordering::Relaxed);
                    return !is_too_long;
                }
                Some(Fault::BlackHole) => true,
                Some(Fault::DropLargePackets) => bytes > 1400,
                Some(Fault::BlockInbound) => direction == Direction::ToServer,
                Some(Fault::BlockOutbound) => direction == Direction::ToClient,
            };
            if !is_blocked {
                return true;
            }
            if rules.changed().await.is_err() {
                return false;
            }
        }
    }

    /// Updates the last request with data from the client: the start of a request, or a further part.
    fn track_request(&self, bytes: &[u8]) {
        let mut last_request = lock(&self.last_request);
        if let Some(kind) = request_kind(bytes) {
            *last_request = Some(Request { kind, has_response: false, bytes: 0 });
            let mut from = lock(&self.from);
            *from = from.or_else(|| sender(&String::from_utf8_lossy(bytes)));
        }
        if let Some(request) = &mut *last_request {
            request.bytes += bytes.len() as u64;
        }
    }

    /// Counts the last request if the data from the target is the start of its response.
    fn count_response(&self, bytes: &[u8]) {
        let status = bytes.strip_prefix(b"HTTP/1.1 ").and_then(|rest| rest.get(..3));
        let status = status.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        let Some(status) = status else { return };
        if let Some(request) = &mut *lock(&self.last_request)
            && !std::mem::replace(&mut request.has_response, true)
        {
            let group = (*lock(&self.from), request.kind, status);
            *lock(&self.shared.requests).entry(group).or_default() += 1;
        }
    }
}

/// Returns the kind of a request if the data is its start.
fn request_kind(bytes: &[u8]) -> Option<RequestKind> {
    let starts_with = |start: &str| bytes.starts_with(start.as_bytes());
    Some(match () {
        () if starts_with("GET /raft/stream/msgapp/") => RequestKind::AppendStream,
        () if starts_with("GET /raft/stream/message/") => RequestKind::MessageStream,
        () if starts_with("POST /raft/snapshot ") => RequestKind::Snapshot,
        () if starts_with("POST /raft ") => RequestKind::Pipeline,
        () if starts_with("GET /raft/probing ") => RequestKind::Probing,
        () if starts_with("GET ") || starts_with("POST ") => RequestKind::Other,
        () => return None,
    })
}

/// Returns the id of the member that has sent a request with this head.
fn sender(head: &str) -> Option<u64> {
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    let (_, id) = fields.find(|(name, _)| name.eq_ignore_ascii_case("x-server-from"))?;
    u64::from_str_radix(id.trim(), 16).ok()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
