//! The connections to the servers, with an HTTP/2 and gRPC client that uses little CPU time.
//!
//! The load generator often shares a machine with the servers, where any CPU time it uses slows them down. A call costs
//! a few hundred nanoseconds in addition to the system calls. No code is shared with `crates/http2`, the server side,
//! because an error in common code would remain unnoticed. Nothing here uses threads. During a run, only [`Pool::wait`]
//! blocks.
//!
//! The caller starts each call with a *token*, a number of its choice. The events of the call contain this token.

mod conn;
mod event;
mod hpack;
mod huffman;
mod method;
mod socket;
mod stream;

pub(crate) use event::{EventKind, Events, Failure};
pub(crate) use method::Method;

use crate::credentials::Credentials;
use anyhow::{Context as _, Result, bail, ensure};
use api::Code;
use api::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use conn::Conn;
use net::Dialer;
use prost::Message as _;
use rustix::event::{Timespec, epoll};
use socket::Socket;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

/// A pool of connections, over which calls are distributed.
pub(crate) struct Pool {
    epoll: OwnedFd,
    conns: Vec<Conn>,
    ready: Vec<epoll::Event>,
    buffer: Box<[u8]>,
    /// Connections with data to write, as a list and as a flag for each connection.
    to_flush: Vec<usize>,
    needs_flush: Vec<bool>,
    /// For each connection: whether its socket buffer was full at the last write.
    full: Vec<bool>,
    /// Tokens and errors of calls that failed outside of `receive`. The next call of `receive` reports them.
    failed: Vec<(u32, Failure)>,
}

/// A handle of a streaming call, which `Pool::open` has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StreamRef {
    conn: usize,
    id: u32,
}

/// The size of the buffer for one read from a connection.
const BUFFER_BYTES: usize = 256 << 10;

/// The largest number of ready connections that one wait returns.
const READY_MAX: usize = 1024;

/// The token of the calls of [`Pool::call`], which are not part of a *load* (a measured workload, such as `put`).
const PREPARATION_TOKEN: u32 = u32::MAX;

impl Pool {
    /// Opens `count` connections, distributed over the endpoints, waits for the servers' HTTP/2 settings, and logs in.
    pub(crate) fn connect(
        endpoints: &[String],
        credentials: &Credentials,
        count: usize,
        timeout: Duration,
    ) -> Result<Self> {
        ensure!(!endpoints.is_empty() && count > 0, "there are no endpoints");
        // Set the timer slack to 1 ns. By default, Linux can fire a timer 50 us late, which would distort the latencies
        // of loads that send requests on a schedule, without waiting for responses.
        rustix::thread::set_current_timer_slack(NonZeroU64::new(1))
            .context("setting the timer slack")?;
        let mut pool = Self {
            epoll: epoll::create(epoll::CreateFlags::CLOEXEC)
                .context("creating an epoll instance")?,
            conns: Vec::with_capacity(count),
            ready: Vec::with_capacity(READY_MAX),
            buffer: vec![0; BUFFER_BYTES].into(),
            to_flush: Vec::new(),
            needs_flush: vec![false; count],
            full: vec![false; count],
            failed: Vec::new(),
        };
        let addresses = endpoints
            .iter()
            .map(|endpoint| credentials.address(endpoint))
            .collect::<Result<Vec<_>>>()?;
        let is_secure = addresses.iter().any(|address| address.secure);
        let dialer = if is_secure { credentials.dialer()? } else { Dialer::plain() };
        let deadline = Instant::now() + timeout;
        for number in 0..count {
            let address = &addresses[number % addresses.len()];
            let left = deadline.saturating_duration_since(Instant::now());
            let socket = Socket::connect(address, &dialer, left.max(Duration::from_millis(1)));
            pool.add(socket.with_context(|| format!("connecting to {address}"))?)?;
        }
        pool.flush();
        let mut events = Events::default();
        while let Some(waiting) = pool.conns.iter().position(|conn| !conn.has_settings) {
            let address = &addresses[waiting % addresses.len()];
            let left = deadline.saturating_duration_since(Instant::now());
            ensure!(!left.is_zero(), "{address} does not respond within --dial-timeout");
            if let Some(Failure { text, .. }) = &pool.conns[waiting].lost {
                bail!(
                    "{address}: {text}: check its scheme and port, and --cacert, --cert and --key"
                );
            }
            let ready = pool.wait(Some(left))?;
            for nth in 0..ready {
                pool.receive(nth, &mut events);
            }
            pool.flush();
        }
        if let Some((name, password)) = credentials.name_and_password() {
            pool.log_in(name, password)?;
        }
        Ok(pool)
    }

    /// All connections share one token. Compat: it is no error if authentication is disabled.
    fn log_in(&mut self, name: &str, password: &str) -> Result<()> {
        let request = AuthenticateRequest { name: name.into(), password: password.into() };
        let token = match self.call(0, Method::Authenticate, &request.encode_to_vec()) {
            Ok(response) => AuthenticateResponse::decode(&response[..])?.token,
            Err(error) if error.text.ends_with("authentication is not enabled") => return Ok(()),
            Err(error) => bail!("--user {name}: {}", error.text),
        };
        self.conns.iter_mut().for_each(|conn| conn.encoder.auth_token = Some(token.clone()));
        Ok(())
    }

    pub(crate) fn auth_token(&self) -> Option<&str> {
        self.conns[0].encoder.auth_token.as_deref()
    }

    fn add(&mut self, socket: Socket) -> Result<()> {
        let address = socket.tcp.peer_addr()?;
        let number = self.conns.len();
        let data = epoll::EventData::new_u64(number as u64);
        epoll::add(&self.epoll, &socket.tcp, data, epoll::EventFlags::IN)?;
        self.conns.push(Conn::new(socket, address.to_string()));
        self.mark_for_flush(number);
        Ok(())
    }

    /// Returns the number of connections.
    pub(crate) fn len(&self) -> usize {
        self.conns.len()
    }

    /// Returns true if a connection accepts new calls.
    pub(crate) fn accepts_calls(&self, conn: usize) -> bool {
        self.conns[conn].lost.is_none()
    }

    /// Returns the error of the first lost connection.
    pub(crate) fn connection_error(&self) -> Option<&Failure> {
        self.conns.iter().find_map(|conn| conn.lost.as_ref())
    }

    /// Starts a call with one request message. With `lengths_only`, the response messages are only counted and not kept.
    pub(crate) fn start(
        &mut self,
        conn: usize,
        token: u32,
        method: Method,
        message: &[u8],
        lengths_only: bool,
    ) {
        if let Some(lost) = &self.conns[conn].lost {
            self.failed.push((token, lost.clone()));
            return;
        }
        self.conns[conn].start(token, method, message, lengths_only);
        self.mark_for_flush(conn);
    }

    /// Starts a streaming call, which can send more messages. Returns `None` if the connection is lost, or the server's
    /// limit of concurrent streams is reached. In both cases, the next `receive` reports the failure as an event of the
    /// call.
    pub(crate) fn open(
        &mut self,
        conn: usize,
        token: u32,
        method: Method,
        message: &[u8],
    ) -> Option<StreamRef> {
        let opened = match self.conns[conn].lost.clone() {
            Some(lost) => Err(lost),
            None => self.conns[conn].open(token, method, message).ok_or_else(|| {
                let text = "the server's limit of concurrent streams is reached: increase --conns";
                Failure::new(Code::ResourceExhausted, text)
            }),
        };
        self.mark_for_flush(conn);
        opened
            .map(|id| StreamRef { conn, id })
            .map_err(|error| self.failed.push((token, error)))
            .ok()
    }

    /// Sends another message of a streaming call.
    pub(crate) fn send(&mut self, stream: StreamRef, message: &[u8]) {
        self.conns[stream.conn].send(stream.id, message);
        self.mark_for_flush(stream.conn);
    }

    /// Cancels a streaming call. Its end is not reported.
    pub(crate) fn cancel(&mut self, stream: StreamRef) {
        self.conns[stream.conn].cancel(stream.id);
        self.mark_for_flush(stream.conn);
    }

    /// Waits until a connection is ready, for at most `timeout` (`None`: no limit). Returns the number of ready
    /// connections. The caller must then call `receive` with each `nth` below this number.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) -> Result<usize> {
        let timeout = if self.failed.is_empty() { timeout } else { Some(Duration::ZERO) };
        let timeout = timeout.map(|timeout| Timespec {
            tv_sec: timeout.as_secs().try_into().unwrap_or(i64::MAX),
            tv_nsec: timeout.subsec_nanos().into(),
        });
        self.ready.clear();
        let spare = rustix::buffer::spare_capacity(&mut self.ready);
        match epoll::wait(&self.epoll, spare, timeout.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(self.ready.len().max(self.ready_min())),
            Err(error) => Err(error).context("waiting for connections"),
        }
    }

    /// Returns 1 if `failed` has failures to report, otherwise 0. `wait` returns at least this number, so that its
    /// caller calls `receive` even if no connection is ready.
    fn ready_min(&self) -> usize {
        usize::from(!self.failed.is_empty())
    }

    /// Receives data from the nth ready connection, and replaces `events` with the result.
    pub(crate) fn receive(&mut self, nth: usize, events: &mut Events) {
        events.clear();
        for (token, error) in self.failed.drain(..) {
            events.push(token, Instant::now(), EventKind::Ended(Err(error)));
        }
        let Some(ready) = self.ready.get(nth).copied() else { return };
        let (data, flags) = (ready.data, ready.flags);
        let number = usize::try_from(data.u64()).expect("the number was a usize");
        if flags.contains(epoll::EventFlags::OUT) {
            self.mark_for_flush(number);
        }
        let conn = &mut self.conns[number];
        conn.receive(&mut self.buffer, events);
        if conn.closed {
            // Otherwise the socket would always be ready. Removing it twice does no harm.
            epoll::delete(&self.epoll, &conn.socket.tcp).ok();
        }
        self.mark_for_flush(number);
    }

    /// Writes as much pending data as the sockets accept. For a full socket, `wait` reports when it has space again.
    pub(crate) fn flush(&mut self) {
        while let Some(number) = self.to_flush.pop() {
            self.needs_flush[number] = false;
            let conn = &mut self.conns[number];
            let flushed = conn.flush();
            let full = flushed.as_ref().is_err_and(conn::is_transient);
            if full != self.full[number] {
                self.full[number] = full;
                let mut flags = epoll::EventFlags::IN;
                flags.set(epoll::EventFlags::OUT, full);
                let data = epoll::EventData::new_u64(number as u64);
                // This fails for lost connections, which need no events.
                epoll::modify(&self.epoll, &conn.socket.tcp, data, flags).ok();
            }
            if !full && let Err(error) = flushed {
                let mut events = Events::default();
                conn.close(&error.to_string(), &mut events);
                self.failed.extend(events.list().iter().filter_map(|event| match &event.kind {
                    EventKind::Ended(Err(error)) => Some((event.token, error.clone())),
                    _ => None,
                }));
            }
        }
    }

    /// Makes one call for the preparation of a load, and returns the last response message. Other calls must not be in
    /// flight, because their events are ignored.
    pub(crate) fn call(
        &mut self,
        conn: usize,
        method: Method,
        message: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        self.call_until(Instant::now() + CALL_TIMEOUT, conn, method, message)
    }

    /// Like [`Pool::call`], with another time limit.
    pub(crate) fn call_until(
        &mut self,
        deadline: Instant,
        conn: usize,
        method: Method,
        message: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        self.start(conn, PREPARATION_TOKEN, method, message, false);
        let (mut events, mut response) = (Events::default(), Vec::new());
        loop {
            self.flush();
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(Failure::new(
                    Code::DeadlineExceeded,
                    "the server does not respond to a request before the measurement",
                ));
            }
            let ready = self.wait(Some(left));
            let ready = ready.map_err(|e| Failure::new(Code::Internal, e.to_string()))?;
            for nth in 0..ready {
                self.receive(nth, &mut events);
                for event in events.list().iter().filter(|event| event.token == PREPARATION_TOKEN) {
                    match &event.kind {
                        EventKind::Message(start, end) => {
                            response = events.message(*start, *end).to_vec()
                        }
                        EventKind::Counted(_) => {}
                        EventKind::Ended(Ok(())) => return Ok(response),
                        EventKind::Ended(Err(error)) => return Err(error.clone()),
                    }
                }
            }
        }
    }

    fn mark_for_flush(&mut self, conn: usize) {
        if !self.needs_flush[conn] {
            self.needs_flush[conn] = true;
            self.to_flush.push(conn);
        }
    }
}

/// The time limit of [`Pool::call`]. It is long because such a call can list all keys from a slow disk.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
