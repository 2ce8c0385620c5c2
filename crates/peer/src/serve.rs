//! Serves the peer port: the peer protocol (`handler.rs`), and all other paths with a [`FallbackHandler`].

use crate::idle_connections::{BusyGuard, ConnectionState, IdleConnections};
use crate::raft::BoxFuture;
use crate::response::{ResponseBody, body};
use crate::transport::Transport;
use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use net::{Boxed, boxed};
use nix::sys::resource::{Resource, getrlimit};
use std::convert::Infallible;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tracing::{debug, warn};

/// The upper bound for the number of connections to the peer port. [`connections_max`] returns the limit that applies
/// to a process, which is lower if the process can open only few files.
// The code reads this value through the private `PEER_CONNECTIONS_MAX`, which tests can change.
pub const CONNECTIONS_MAX: usize = 16_384;

limits::limit! {
    /// Maximum number of connections to the peer port. At the limit, idle ones are closed. A member of etcd opens a
    /// connection for each lease renewal that it forwards, so there can be one for each simultaneous renewal.
    const PEER_CONNECTIONS_MAX: usize = CONNECTIONS_MAX, random_min 64;
    /// Time after which a connection to the peer port is closed if it is idle, or if the header of a request is
    /// incomplete. It is well above the few seconds after which members reuse a connection. etcd waits five
    /// minutes, which lets slow senders occupy connections for that long.
    const PEER_IDLE_TIMEOUT: Duration = Duration::from_secs(43), random_min Duration::from_secs(1);
}

/// Maximum wait for the peer to read the rest of the last response, after an idle connection was selected for closing.
/// A connection is already idle while the end of a response is in hyper's buffer.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the number of files that this process can open.
#[must_use]
pub fn open_files_max() -> u64 {
    // Without a limit, `getrlimit` returns a huge number, `RLIM_INFINITY`. An error counts as no limit.
    getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(current, _)| current)
}

/// Returns the maximum number of connections to the peer port: a quarter of `open_files`, and at most
/// [`CONNECTIONS_MAX`]. At the maximum, idle connections are closed in favour of new ones; if none is idle, new ones
/// are rejected. A new connection does not wait until the idle one is closed, so the maximum can be exceeded.
#[must_use]
pub fn connections_max(open_files: u64) -> usize {
    usize::try_from(open_files / 4).unwrap_or(usize::MAX).min(PEER_CONNECTIONS_MAX.get())
}

/// A listener for connections from peers.
pub trait Accept {
    /// Returns the next connection, or `None` if the listener is closed. An error ends [`Transport::serve`] with all
    /// its connections, so an implementation should retry after temporary errors.
    fn accept(&mut self) -> impl Future<Output = io::Result<Option<net::Incoming>>> + Send;
}

/// A handler for requests whose paths are not part of the peer protocol.
pub trait FallbackHandler: Clone + Send + Sync + 'static {
    /// Responds to a request. Returns `None` if the path does not exist, which results in a 404. If the sender has a
    /// verified certificate, the request has the extension [`net::ClientCertificate`].
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>>;
}

/// A handler without any paths.
#[derive(Debug, Clone, Copy)]
pub struct NoFallback;

impl FallbackHandler for NoFallback {
    fn answer(&self, _: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
        Box::pin(std::future::ready(None))
    }
}

/// Runs a handler on the runtime on which this value was created, independent of the runtime of the connections.
#[derive(Debug, Clone)]
pub struct OnRuntime<O> {
    handler: O,
    runtime: Handle,
}

impl<O: FallbackHandler> OnRuntime<O> {
    /// Creates a wrapper that runs `handler` on the current runtime.
    ///
    /// # Panics
    /// If called outside of a tokio runtime.
    #[must_use]
    pub fn new(handler: O) -> Self {
        Self { handler, runtime: Handle::current() }
    }
}

impl<O: FallbackHandler> FallbackHandler for OnRuntime<O> {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
        let handler = self.handler.clone();
        let task = self.runtime.spawn(async move { handler.answer(request).await });
        // If the task panicked or its runtime has stopped, the result is `None`, and the peer receives a 404.
        Box::pin(async { task.await.ok().flatten() })
    }
}

impl Transport {
    /// Serves connections until the listener is closed, and then closes all connections.
    ///
    /// # Errors
    /// If accepting a connection fails.
    pub async fn serve(
        &self,
        mut listener: impl Accept,
        handler: impl FallbackHandler,
    ) -> io::Result<()> {
        let mut connections = JoinSet::new();
        let handler: HandlerFn = Arc::new(move |request| {
            let handler = handler.clone();
            Box::pin(async move { handler.answer(request).await })
        });
        let idle = Arc::<IdleConnections>::default();
        let connections_max = connections_max(open_files_max());
        while let Some(incoming) = listener.accept().await? {
            while connections.try_join_next().is_some() {}
            if connections.len() >= connections_max && !idle.close_oldest() {
                warn!(
                    connections_max,
                    "closed a connection to the peer port: too many connections"
                );
                continue;
            }
            let state = ConnectionState::new(&idle);
            connections.spawn(serve_connection_boxed(
                self.clone(),
                handler.clone(),
                incoming,
                state,
            ));
        }
        connections.shutdown().await;
        Ok(())
    }
}

/// A response body. The connection counts as busy until hyper has taken the last part of the body and drops it.
struct BusyBody {
    body: ResponseBody,
    _busy: BusyGuard,
}

impl Body for BusyBody {
    type Data = Bytes;
    type Error = <ResponseBody as Body>::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    /// Forwards the size of the body. With the default method, hyper would omit the `Content-Length` header.
    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A type-erased [`FallbackHandler`], so that `serve_connection` need not be generic.
type HandlerFn = Arc<
    dyn Fn(Request<Incoming>) -> BoxFuture<'static, Option<Response<ResponseBody>>> + Send + Sync,
>;

/// Boxes the future of `serve_connection`, so that it is compiled once in this crate, and not again in each crate that
/// calls the generic [`Transport::serve`].
fn serve_connection_boxed(
    transport: Transport,
    handler: HandlerFn,
    incoming: net::Incoming,
    state: Arc<ConnectionState>,
) -> Boxed<'static, ()> {
    boxed(serve_connection(transport, handler, incoming, state))
}

async fn serve_connection(
    transport: Transport,
    handler: HandlerFn,
    incoming: net::Incoming,
    state: Arc<ConnectionState>,
) {
    // `open` performs the TLS handshake, if the port uses TLS.
    let opened = tokio::select! {
        opened = incoming.open() => opened,
        () = state.wait_for_close() => return,
    };
    let Ok(stream) = opened else { return };
    let has_received_request = AtomicBool::new(false);
    let certificate = stream.client_certificate().cloned();
    let service = service_fn(|mut request: Request<Incoming>| {
        if let Some(certificate) = &certificate {
            request.extensions_mut().insert(certificate.clone());
        }
        has_received_request.store(true, Ordering::Relaxed);
        let (transport, handler) = (transport.clone(), handler.clone());
        let busy = state.start_request();
        async move {
            if let Some(response) = go::http_invalid_host(&request) {
                return Ok(response.map(|text| BusyBody { body: body(text), _busy: busy }));
            }
            let response = match transport.handle(request).await {
                Ok(response) => response,
                // This is not a failure: `handle` returns the request if its path is not part of the peer protocol.
                Err(request) => {
                    let sender = transport.shared.local.sender(request.headers());
                    let response = handler(*request).await;
                    transport.with_headers(
                        response.unwrap_or_else(|| go::http_not_found().map(body)),
                        sender,
                    )
                }
            };
            Ok::<_, Infallible>(response.map(|body| BusyBody { body, _busy: busy }))
        }
    });
    let serving = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(PEER_IDLE_TIMEOUT.get())
        // Compat: scripts expect the capitalization of header names that Go uses.
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service);
    let mut serving = pin!(serving);
    let result = tokio::select! {
        // A request that has arrived is served before the connection is closed.
        biased;
        result = &mut serving => result,
        () = state.wait_for_close() => {
            // After `graceful_shutdown`, hyper would still wait for the rest of an incomplete first header.
            if !has_received_request.load(Ordering::Relaxed) {
                return;
            }
            serving.as_mut().graceful_shutdown();
            loop {
                let was_busy = state.is_busy();
                match tokio::time::timeout(CLOSE_TIMEOUT, &mut serving).await {
                    Ok(result) => break result,
                    // The connection was busy at the start or the end of this wait, because a request arrived just
                    // as it was selected for closing. Wait again, so that the peer has time to read the response.
                    Err(_) if was_busy || state.is_busy() => {}
                    // The peer does not read the last response.
                    Err(_) => return,
                }
            }
        }
    };
    if let Err(error) = result {
        debug!(error = go::error_text(&error), "a peer's connection ended");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http_response;
    use crate::testing::transport;
    use futures_util::{StreamExt as _, stream};
    use http_body_util::{BodyExt, StreamBody};
    use hyper::StatusCode;
    use net::{Acceptor, Endpoint, Listener, PortKind, Security, SocketOptions};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream, UnixStream};
    use tokio::sync::Notify;

    struct TcpPort(TcpListener);

    impl Accept for TcpPort {
        async fn accept(&mut self) -> io::Result<Option<net::Incoming>> {
            Ok(Some(self.0.accept().await?.0.into()))
        }
    }

    /// Sends a health probe on a connection. Returns true if the response has status 200.
    async fn is_served(stream: &mut TcpStream) -> bool {
        let mut reply = Vec::new();
        // If the connection is closed, either the write or the read fails.
        let _ = stream.write_all(b"GET /raft/probing HTTP/1.1\r\nHost: h\r\n\r\n").await;
        while !reply.ends_with(b"}\n") {
            if !stream.read_buf(&mut reply).await.is_ok_and(|count| count > 0) {
                return false;
            }
        }
        reply.starts_with(b"HTTP/1.1 200 OK")
    }

    #[tokio::test]
    async fn the_oldest_idle_connection_is_closed_at_the_connection_limit() {
        let _limit = PEER_CONNECTIONS_MAX.set(2);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let transport = transport();
        let serving =
            tokio::spawn(async move { transport.serve(TcpPort(listener), NoFallback).await });
        let mut streams = Vec::new();
        for _ in 0..3 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            assert!(is_served(&mut stream).await);
            streams.push(stream);
        }
        let mut served = Vec::new();
        for stream in &mut streams {
            served.push(is_served(stream).await);
        }
        assert_eq!(served, [false, true, true]);
        serving.abort();
    }

    #[tokio::test]
    async fn closed_connections_do_not_count_toward_the_limit() {
        let _limit = PEER_CONNECTIONS_MAX.set(3);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let transport = transport();
        let serving =
            tokio::spawn(async move { transport.serve(TcpPort(listener), NoFallback).await });
        let mut idle = TcpStream::connect(address).await.unwrap();
        assert!(is_served(&mut idle).await);
        for _ in 0..5 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            assert!(is_served(&mut stream).await);
            stream.shutdown().await.unwrap();
            assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "the server closes its side too");
        }
        assert!(is_served(&mut idle).await, "the idle connection stays open below the limit");
        serving.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn connections_without_a_complete_request_are_closed_after_the_idle_timeout() {
        let limit = Duration::from_millis(4300);
        let _limit = PEER_IDLE_TIMEOUT.set(limit);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let transport = transport();
        let serving =
            tokio::spawn(async move { transport.serve(TcpPort(listener), NoFallback).await });
        for incomplete in ["", "GET /version HTTP/1.1\r\n"] {
            let start = tokio::time::Instant::now();
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(incomplete.as_bytes()).await.unwrap();
            let _ = stream.read_to_end(&mut Vec::new()).await;
            assert_eq!(start.elapsed(), limit, "{incomplete:?}");
        }
        serving.abort();
    }

    /// Never responds.
    #[derive(Clone, Default)]
    struct Unresponsive {
        request_received: Arc<Notify>,
    }

    impl FallbackHandler for Unresponsive {
        fn answer(&self, _: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
            self.request_received.notify_one();
            Box::pin(std::future::pending())
        }
    }

    #[tokio::test]
    async fn new_connections_are_closed_if_none_is_idle() {
        let _limit = PEER_CONNECTIONS_MAX.set(1);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (transport, handler) = (transport(), Unresponsive::default());
        let request_received = Arc::clone(&handler.request_received);
        let serving =
            tokio::spawn(async move { transport.serve(TcpPort(listener), handler).await });
        let mut busy = TcpStream::connect(address).await.unwrap();
        busy.write_all(b"GET /version HTTP/1.1\r\nHost: h\r\n\r\n").await.unwrap();
        request_received.notified().await;
        let mut rejected = TcpStream::connect(address).await.unwrap();
        assert!(!is_served(&mut rejected).await);
        serving.abort();
    }

    /// Responds with a body that does not end, like a stream of messages.
    #[derive(Clone, Copy)]
    struct Endless;

    impl FallbackHandler for Endless {
        fn answer(&self, _: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
            let first = stream::iter([Ok(Frame::data(Bytes::from_static(b"first part")))]);
            let body = BodyExt::boxed(StreamBody::new(first.chain(stream::pending())));
            Box::pin(std::future::ready(Some(Response::new(body))))
        }
    }

    #[tokio::test]
    async fn a_connection_is_not_idle_while_a_response_is_sent() {
        let _limit = PEER_CONNECTIONS_MAX.set(1);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let transport = transport();
        let serving =
            tokio::spawn(async move { transport.serve(TcpPort(listener), Endless).await });
        let mut busy = TcpStream::connect(address).await.unwrap();
        busy.write_all(b"GET /version HTTP/1.1\r\nHost: h\r\n\r\n").await.unwrap();
        let mut received = Vec::new();
        while !received.ends_with(b"first part\r\n") {
            assert_ne!(busy.read_buf(&mut received).await.unwrap(), 0);
        }
        let mut rejected = TcpStream::connect(address).await.unwrap();
        assert!(!is_served(&mut rejected).await);
        let error = busy.try_read(&mut [0]).expect_err("the connection is open");
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        serving.abort();
    }

    struct TlsPort(Listener);

    impl Accept for TlsPort {
        async fn accept(&mut self) -> io::Result<Option<net::Incoming>> {
            Ok(Some(self.0.accept().await?))
        }
    }

    #[tokio::test]
    async fn connections_without_a_tls_handshake_are_closed_for_new_ones() {
        let _limit = PEER_CONNECTIONS_MAX.set(1);
        let folder = tempfile::tempdir().unwrap();
        let options = net::self_signed(folder.path(), &["h:1".to_owned()], 1).unwrap();
        let acceptor = Acceptor::new(&options, PortKind::Peer).unwrap();
        let (endpoint, options) = (Endpoint::Tcp("127.0.0.1:0".into()), SocketOptions::default());
        let security = Security::Tls(Arc::new(acceptor));
        let listener = Listener::bind(&endpoint, options, security).await.unwrap();
        let address = listener.local_address().unwrap();
        let transport = transport();
        let serving =
            tokio::spawn(async move { transport.serve(TlsPort(listener), NoFallback).await });
        let mut silent = TcpStream::connect(&address).await.unwrap();
        let _other = TcpStream::connect(&address).await.unwrap();
        assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
        serving.abort();
    }

    /// Yields once before it responds, so that the task of the connection can handle the signal to close first.
    #[derive(Clone, Copy)]
    struct Slow;

    impl FallbackHandler for Slow {
        fn answer(&self, _: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
            Box::pin(async {
                tokio::task::yield_now().await;
                Some(http_response(StatusCode::OK, "text/plain", "complete"))
            })
        }
    }

    #[tokio::test]
    async fn a_request_that_arrives_before_its_connection_is_closed_is_served() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // Several rounds, because a `select!` without `biased` would pass a single one by chance.
        for _ in 0..10 {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let incoming = listener.accept().await.unwrap().0.into();
            let idle = Arc::<IdleConnections>::default();
            let handler: HandlerFn =
                Arc::new(|request| Box::pin(async move { Slow.answer(request).await }));
            let state = ConnectionState::new(&idle);
            let serving =
                tokio::spawn(serve_connection_boxed(transport(), handler, incoming, state));
            assert!(is_served(&mut stream).await);
            // The request must arrive before `close_oldest`, but the task `serving` must not have read it yet. So this
            // task waits for a byte on a Unix socket, which it sends just before the request. The system reports both
            // sockets as readable at once, in this order, so this task runs first.
            let (mut sender, mut receiver) = UnixStream::pair().unwrap();
            sender.write_all(b"1").await.unwrap();
            stream.write_all(b"GET /version HTTP/1.1\r\nHost: h\r\n\r\n").await.unwrap();
            receiver.read_u8().await.unwrap();
            assert!(idle.close_oldest());
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            assert!(response.ends_with("\r\n\r\ncomplete"), "{response}");
            serving.await.unwrap();
            assert!(!idle.close_oldest(), "the connection is closed");
        }
    }

    /// Sends `text` on a new connection, and never reads. Selects the connection for closing, and returns the time
    /// until it is closed. The response to a request is larger than the buffers of the sockets. Needs a paused clock.
    async fn time_to_close(text: &str) -> Duration {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accepted = listener.accept().await.unwrap().0;
        stream.write_all(text.as_bytes()).await.unwrap();
        accepted.readable().await.unwrap();
        let handler: HandlerFn = Arc::new(|_| {
            Box::pin(async { Some(Response::new(body(Bytes::from(vec![0_u8; 64 << 20])))) })
        });
        let idle = Arc::<IdleConnections>::default();
        let state = ConnectionState::new(&idle);
        let serving =
            tokio::spawn(serve_connection_boxed(transport(), handler, accepted.into(), state));
        // The paused clock advances only after the task `serving` has processed the text.
        tokio::time::sleep(Duration::from_millis(1)).await;
        assert!(idle.close_oldest());
        let start = tokio::time::Instant::now();
        tokio::time::timeout(Duration::from_secs(60), serving).await.unwrap().unwrap();
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_with_an_incomplete_header_is_closed_at_once() {
        let _limit = PEER_IDLE_TIMEOUT.set(Duration::from_secs(43));
        assert_eq!(time_to_close("GET /version HTTP/1.1\r\n").await, Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_with_an_unread_response_is_closed() {
        let _limit = PEER_IDLE_TIMEOUT.set(Duration::from_secs(43));
        let time = time_to_close("GET /version HTTP/1.1\r\nHost: h\r\n\r\n").await;
        assert!(time <= 2 * CLOSE_TIMEOUT, "{time:?}");
    }

    #[test]
    fn the_connection_limit_is_at_most_a_quarter_of_the_open_file_limit() {
        let _limit = PEER_CONNECTIONS_MAX.set(100);
        let files = [0, 3, 4, 399, 400, 404, u64::MAX];
        assert_eq!(files.map(connections_max), [0, 0, 1, 99, 100, 100, 100]);
    }
}
