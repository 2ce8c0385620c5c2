//! An in-memory server for unit tests of clients and proxies.
//!
//! It serves keys, leases, watches and logins as etcd does. With [`FakeServer::queue_outcome`], tests choose failures
//! that a real server cannot produce on request, such as a connection that closes after a request was applied and before
//! the response is sent. The server runs on the runtime of the test, so that it causes no delays if the test's clock is
//! paused.

mod calls;
mod messages;
mod store;
mod streams;

use api::{Code, Error};
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, RecvStream};
use http::Request;
use messages::{Body, Status};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use store::Store;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::sync::watch;
use tokio::time::Instant;

/// Bytes that are in transit in each direction of a connection.
const BUFFER: usize = 1 << 16;

/// A server. Clones share its state.
#[derive(Debug, Clone, Default)]
pub struct FakeServer(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Changes with each new revision.
    revision: watch::Sender<i64>,
    mode: watch::Sender<Mode>,
    /// Increases when all connections are closed.
    disconnects: watch::Sender<u64>,
}

impl Default for Shared {
    fn default() -> Self {
        let (revision, mode, disconnects) =
            (watch::Sender::new(1), watch::Sender::default(), watch::Sender::default());
        Self { state: Mutex::default(), revision, mode, disconnects }
    }
}

#[derive(Debug, Default)]
struct State {
    store: Store,
    requests: Vec<Received>,
    outcomes: VecDeque<(String, Outcome)>,
    /// The user with the password, if clients must log in.
    user: Option<(String, String)>,
    /// The number of the only valid token.
    token: u64,
    client_urls: Vec<String>,
    has_no_leader: bool,
}

/// A message of a client.
#[derive(Debug)]
struct Received {
    path: String,
    message: Bytes,
    time: Instant,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Running,
    /// Connections stay open, without reads and writes.
    Paused,
    /// New connections are closed.
    Stopped,
}

/// The server's reaction to a call.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// The server responds with an error, without applying the request.
    Fail(Error),
    /// The server responds with this status, without applying the request.
    FailWith(Code, &'static str),
    /// The connection closes before the request is applied.
    LoseRequest,
    /// The connection closes after the request is applied.
    LoseResponse,
    /// The server resets the HTTP/2 stream with `REFUSED_STREAM`, so that the client can repeat the request.
    RejectStream,
    /// The server responds after this time.
    Delay(Duration),
    /// The server reads the request, and never responds.
    Ignore,
    /// The server responds with these messages.
    Respond(Vec<Vec<u8>>),
}

impl Outcome {
    /// Returns a response with this message.
    #[must_use]
    pub fn message(message: &impl Message) -> Self {
        Self::Respond(vec![message.encode_to_vec()])
    }
}

impl FakeServer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Opens a connection, and returns the client's end.
    #[must_use]
    pub fn open(&self) -> DuplexStream {
        let (near, far) = tokio::io::duplex(BUFFER);
        if *self.0.mode.borrow() != Mode::Stopped {
            tokio::spawn(self.clone().serve(far));
        }
        near
    }

    /// Listens on a port of the loopback interface.
    pub async fn listen(&self) -> SocketAddr {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("a listener has an address");
        let server = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if *server.0.mode.borrow() != Mode::Stopped {
                    tokio::spawn(server.clone().serve(stream));
                }
            }
        });
        address
    }

    /// Sets the outcome of the next call whose path ends with `method`, such as `Put`. If it is called several times,
    /// each outcome applies to one call, in order. `Progress` selects the next progress request of a watch, which can
    /// only be ignored.
    pub fn queue_outcome(&self, method: &str, outcome: Outcome) {
        self.state().outcomes.push_back((method.to_owned(), outcome));
    }

    fn outcome(&self, path: &str) -> Option<Outcome> {
        let mut state = self.state();
        let next = state.outcomes.iter().position(|(method, _)| is_method(path, method))?;
        state.outcomes.remove(next).map(|(_, outcome)| outcome)
    }

    /// Returns the messages that clients have sent to the methods whose path ends with `method`.
    #[must_use]
    pub fn requests<M: Message + Default>(&self, method: &str) -> Vec<M> {
        let decode = |received: &Received| M::decode(received.message.clone());
        self.received(method, |received| decode(received).expect("clients send messages"))
    }

    /// Returns when these messages have arrived.
    #[must_use]
    pub fn times(&self, method: &str) -> Vec<Instant> {
        self.received(method, |received| received.time)
    }

    fn received<T>(&self, method: &str, convert: impl Fn(&Received) -> T) -> Vec<T> {
        let state = self.state();
        let received = state.requests.iter().filter(|received| is_method(&received.path, method));
        received.map(convert).collect()
    }

    fn record(&self, path: &str, message: &Bytes) {
        let (path, message, time) = (path.to_owned(), message.clone(), Instant::now());
        self.state().requests.push(Received { path, message, time });
    }

    /// Closes all connections. Clients can connect again.
    pub fn disconnect(&self) {
        self.0.disconnects.send_modify(|count| *count += 1);
    }

    /// Stops reading and writing, as a machine without power does. Connections stay open.
    pub fn pause(&self) {
        self.0.mode.send_replace(Mode::Paused);
    }

    /// Closes all connections. New connections are closed too.
    pub fn stop(&self) {
        self.0.mode.send_replace(Mode::Stopped);
        self.disconnect();
    }

    /// Continues after [`FakeServer::pause`] and [`FakeServer::stop`].
    pub fn resume(&self) {
        self.0.mode.send_replace(Mode::Running);
    }

    /// Makes clients log in with this name and password.
    pub fn require_login(&self, name: &str, password: &str) {
        self.state().user = Some((name.to_owned(), password.to_owned()));
    }

    /// Invalidates the tokens of all clients.
    pub fn expire_tokens(&self) {
        self.state().token += 1;
    }

    /// Rejects all further calls that require a leader.
    pub fn lose_leader(&self) {
        self.state().has_no_leader = true;
    }

    /// Sets the client URLs in the list of members.
    pub fn advertise(&self, urls: &[&str]) {
        self.state().client_urls = urls.iter().map(|url| (*url).to_owned()).collect();
    }

    /// Changes a key, as another client does, and returns the revision.
    pub fn put(&self, key: &str, value: &str) -> i64 {
        let put = api::etcdserverpb::PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..Default::default()
        };
        self.change(|store| store.put(put))
    }

    /// Deletes a key, as another client does, and returns the revision.
    pub fn delete(&self, key: &str) -> i64 {
        let key = key.to_owned().into();
        let delete = api::etcdserverpb::DeleteRangeRequest { key, ..Default::default() };
        self.change(|store| Ok(store.delete(&delete)))
    }

    /// Ends a lease, as if it had expired, and returns the revision.
    pub fn expire(&self, lease: i64) -> i64 {
        self.change(|store| store.revoke(lease))
    }

    /// Discards the history before a revision.
    pub fn compact(&self, revision: i64) {
        self.state().store.compacted = revision;
    }

    fn change<T>(&self, change: impl FnOnce(&mut Store) -> Result<T, Error>) -> i64 {
        self.state().store.change(change).expect("the test's change is valid");
        self.publish()
    }

    /// Wakes the watches.
    fn publish(&self) -> i64 {
        let revision = self.state().store.revision;
        self.0.revision.send_replace(revision);
        revision
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let (mut mode, mut disconnects) = (self.0.mode.subscribe(), self.0.disconnects.subscribe());
        // The test owns the server, so the channel is open.
        drop(mode.wait_for(|mode| *mode != Mode::Paused).await);
        // The client may disconnect at any time.
        let Ok(mut connection) = h2::server::handshake(stream).await else { return };
        let broken = Arc::new(tokio::sync::Notify::new());
        loop {
            let is_paused = *mode.borrow_and_update() == Mode::Paused;
            tokio::select! {
                accepted = connection.accept(), if !is_paused => {
                    let Some(Ok((request, response))) = accepted else { return };
                    let call = Call { server: self.clone(), broken: Arc::clone(&broken) };
                    tokio::spawn(call.run(request, response));
                }
                _ = mode.changed() => {}
                _ = disconnects.changed() => return,
                () = broken.notified() => return,
            }
        }
    }
}

/// A call, with the notification that closes its connection.
struct Call {
    server: FakeServer,
    broken: Arc<tokio::sync::Notify>,
}

impl Call {
    async fn run(self, request: Request<RecvStream>, mut response: SendResponse<Bytes>) {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let outcome = self.server.outcome(path);
        let mut body = Body::new(body);
        let status = match &outcome {
            Some(Outcome::Fail(error)) => Some(Status::from(*error)),
            Some(Outcome::FailWith(code, text)) => Some(Status::new(*code, *text)),
            _ => self.server.check_headers(path, &head.headers).err().map(Status::from),
        };
        match outcome {
            Some(Outcome::LoseRequest) => return self.broken.notify_one(),
            Some(Outcome::RejectStream) => return response.send_reset(Reason::REFUSED_STREAM),
            Some(Outcome::Ignore) => {
                while self.record(path, &mut body).await.is_some() {}
                return std::future::pending().await;
            }
            Some(Outcome::Delay(time)) => tokio::time::sleep(time).await,
            _ => {}
        }
        if let Some(status) = status {
            self.record(path, &mut body).await;
            return messages::reject(&mut response, &status);
        }
        match (path, &outcome) {
            (_, Some(Outcome::Respond(all))) => {
                self.record(path, &mut body).await;
                messages::respond(&mut response, all);
            }
            ("/etcdserverpb.Watch/Watch", _) => self.server.watch(body, response).await,
            ("/etcdserverpb.Lease/LeaseKeepAlive", _) => self.server.renew(body, response).await,
            (path, outcome) => {
                let Some(message) = self.record(path, &mut body).await else { return };
                let result = self.server.apply(path, message);
                self.server.publish();
                if matches!(outcome, Some(Outcome::LoseResponse)) {
                    return self.broken.notify_one();
                }
                match result {
                    Ok(message) => messages::respond(&mut response, &[message]),
                    Err(status) => messages::reject(&mut response, &status),
                }
            }
        }
    }

    /// Reads and records the message of a call. Returns `None` if it has none.
    async fn record(&self, path: &str, body: &mut Body) -> Option<Bytes> {
        let message = body.next().await?;
        self.server.record(path, &message);
        Some(message)
    }
}

fn is_method(path: &str, method: &str) -> bool {
    path.rsplit('/').next() == Some(method)
}
