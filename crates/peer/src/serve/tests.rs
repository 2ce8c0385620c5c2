//! Tests of the connections of the peer port.

use super::*;
use crate::response::http_response;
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
    let serving = tokio::spawn(async move { transport.serve(TcpPort(listener), NoFallback).await });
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
    let serving = tokio::spawn(async move { transport.serve(TcpPort(listener), NoFallback).await });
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
    let serving = tokio::spawn(async move { transport.serve(TcpPort(listener), NoFallback).await });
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
    let serving = tokio::spawn(async move { transport.serve(TcpPort(listener), handler).await });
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
    let serving = tokio::spawn(async move { transport.serve(TcpPort(listener), Endless).await });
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
    let serving = tokio::spawn(async move { transport.serve(TlsPort(listener), NoFallback).await });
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
        let serving = tokio::spawn(serve_connection_boxed(transport(), handler, incoming, state));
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

#[tokio::test]
async fn a_grpc_client_is_logged() {
    for (request, expected) in [("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 1), ("nonsense\r\n\r\n", 0)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let accepted = listener.accept().await.unwrap().0;
        stream.write_all(request.as_bytes()).await.unwrap();
        let handler: HandlerFn = Arc::new(|_| Box::pin(async { None }));
        let state = ConnectionState::new(&Arc::default());
        let logs = testkit::Logs::record("quorate_peer");
        serve_connection_boxed(transport(), handler, accepted.into(), state).await;
        let warnings = logs.take(tracing::Level::WARN);
        assert_eq!(
            warnings.iter().filter(|line| line.contains("client port")).count(),
            expected,
            "{warnings:?}"
        );
    }
}
