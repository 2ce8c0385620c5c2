//! The transport stream of a client connection, which `connection.rs` passes to the HTTP servers.
//! It records when the client reads responses, because the memory budget (`budget.rs`) closes connections whose clients
//! stop reading. It also limits the time in which the header fields of an HTTP/1 request must arrive, because hyper's
//! timeout would include idle time.
//!
//! As in Go's server, an HTTP/1 connection may be idle for any time. The time for a request's
//! header fields starts with its first byte.
//!
//! Scripts such as `printf 'GET /metrics HTTP/1.0\r\n\r\n' | nc -N localhost 2379` close their side of the connection
//! after the request. hyper would then drop the response. So this stream reports the end of the input (EOF) to hyper
//! only after the response to a GET was sent. For other methods, it reports EOF immediately: the client has probably
//! gone, and a call that waits, for example for a lock, must be cancelled.
//!
//! hyper stops reading if bytes follow the end of the request, for example a line feed that a script appends. It would
//! then not notice that the client disconnects. So in this case, the stream reads ahead whenever hyper flushes it. If
//! it finds EOF in this way, it aborts the request only after `HALF_CLOSED_TIMEOUT`, regardless of the method. Only
//! the wait for a lock or a leadership ends at once, because a client that has left would block all others.

use crate::body::{Body, BoxError, Response};
use crate::call::connection::Connection;
use bytes::{Bytes, BytesMut};
use futures_util::task::AtomicWaker;
use http::{Method, StatusCode};
use hyper::body::{Frame, SizeHint};
use net::Stream;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

limits::limit! {
    /// Time limit for receiving the header fields of an HTTP/1 request, from its first byte.
    const REQUEST_HEADER_TIMEOUT: Duration = Duration::from_secs(30), random_min Duration::from_secs(2);

    /// Time limit for sending the response to an HTTP/1 client that has closed its side of the connection. Most such
    /// clients have disconnected completely, and their connections must not stay open for long.
    pub(crate) const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(10), random_min Duration::from_secs(2);

    /// Maximum number of bytes after an HTTP/1 request that are read while it is processed, to detect that the client
    /// disconnects.
    const READ_AHEAD_BYTES_MAX: usize = 64 << 10, random_min 1 << 10;
}

/// A client's stream.
pub(crate) struct ClientStream {
    stream: Stream,
    connection: Arc<Connection>,
    /// Bytes that were read to detect the protocol or a disconnected client. They are returned by the next reads.
    buffered: BytesMut,
    /// Whether the HTTP server has attempted a read since the last flush, and waits for input. If so, this stream does
    /// not have to read ahead.
    is_read_pending: bool,
    /// Whether reading ahead has reached EOF.
    has_reached_eof: bool,
    /// Limits the time for header fields; only for HTTP/1.
    header_timeout: Option<HeaderTimeout>,
    /// Limits the time for a response after EOF; only for HTTP/1.
    half_closed_timer: Option<Pin<Box<Sleep>>>,
}

impl ClientStream {
    pub(crate) fn new(stream: Stream, connection: Arc<Connection>) -> Self {
        Self {
            stream,
            connection,
            buffered: BytesMut::new(),
            is_read_pending: false,
            has_reached_eof: false,
            header_timeout: None,
            half_closed_timer: None,
        }
    }

    /// Starts reading HTTP/1 requests. `first_bytes` contains the first bytes of the first request.
    pub(crate) fn start_http1(&mut self, first_bytes: Bytes) -> RequestCounter {
        let requests = RequestCounter::default();
        self.buffered = first_bytes.into();
        self.header_timeout = Some(HeaderTimeout { requests: requests.clone(), timer: None });
        requests
    }

    /// Returns `Ready` when EOF may be reported to the HTTP server. During an HTTP/1 GET, EOF is delayed until the
    /// response is sent or `HALF_CLOSED_TIMEOUT` expires. Otherwise, there is no delay.
    fn poll_eof(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(HeaderTimeout { requests, .. }) = &self.header_timeout else {
            return Poll::Ready(());
        };
        requests.0.eof_waker.register(context.waker());
        if !requests.is_response_expected() {
            return Poll::Ready(());
        }
        self.poll_half_closed_timer(context)
    }

    fn poll_half_closed_timer(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let new_timer = || Box::pin(tokio::time::sleep(HALF_CLOSED_TIMEOUT.get()));
        self.half_closed_timer.get_or_insert_with(new_timer).as_mut().poll(context)
    }

    /// Reads ahead while an HTTP/1 request is processed and the HTTP server does not read. Returns `Ready` if the
    /// client has disconnected: at once after a read error, or `HALF_CLOSED_TIMEOUT` after EOF.
    fn poll_disconnected(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let is_read_pending = std::mem::take(&mut self.is_read_pending);
        let requests = self.header_timeout.as_ref().map(|timeout| &timeout.requests);
        if is_read_pending || !requests.is_some_and(RequestCounter::is_in_progress) {
            return Poll::Pending;
        }
        while !self.has_reached_eof {
            if self.buffered.len() >= READ_AHEAD_BYTES_MAX.get() {
                return Poll::Pending;
            }
            let mut bytes = [0; 1 << 10];
            let mut buffer = ReadBuf::new(&mut bytes);
            if ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer)).is_err() {
                return Poll::Ready(());
            }
            self.buffered.extend_from_slice(buffer.filled());
            self.has_reached_eof = buffer.filled().is_empty();
            // The HTTP server may be waiting for this input.
            context.waker().wake_by_ref();
        }
        self.connection.half_closed.notify_one();
        self.poll_half_closed_timer(context)
    }

    fn record_write(&self, written: &Poll<io::Result<usize>>) {
        if let Poll::Ready(Ok(1..)) = written {
            self.connection.record_progress();
        }
    }
}

/// Counts each start and each end of an HTTP/1 request. A connection processes one request at a
/// time, so the count is odd while a request is processed.
#[derive(Debug, Default, Clone)]
pub(crate) struct RequestCounter(Arc<Requests>);

#[derive(Debug, Default)]
struct Requests {
    count: AtomicU64,
    /// Whether the last request is a GET without an upgrade. The response to such a request is sent even if the client
    /// has closed its side of the connection.
    is_get: AtomicBool,
    /// The connection was upgraded to a WebSocket, which reads all input.
    is_upgraded: AtomicBool,
    /// Wakes the HTTP server when the request ends, so that it receives a delayed EOF.
    eof_waker: AtomicWaker,
}

/// A guard for a request that is being processed. Dropping it ends the request.
#[derive(Debug)]
pub(crate) struct OpenRequest {
    requests: RequestCounter,
}

impl RequestCounter {
    /// Records that the header fields of a request were received.
    pub(crate) fn request_started(&self, method: &Method) -> OpenRequest {
        self.0.is_get.store(method == Method::GET, Ordering::Relaxed);
        self.0.count.fetch_add(1, Ordering::Relaxed);
        OpenRequest { requests: self.clone() }
    }

    fn count(&self) -> u64 {
        self.0.count.load(Ordering::Relaxed)
    }

    /// Returns true while an HTTP request is processed.
    fn is_in_progress(&self) -> bool {
        !self.count().is_multiple_of(2) && !self.0.is_upgraded.load(Ordering::Relaxed)
    }

    /// Returns true if a client that has closed its side of the connection still expects a response.
    fn is_response_expected(&self) -> bool {
        !self.count().is_multiple_of(2) && self.0.is_get.load(Ordering::Relaxed)
    }
}

impl OpenRequest {
    /// Keeps the request open until `response` was sent. Until then, received data belongs to the
    /// body of the request, and not to the next request.
    pub(crate) fn until_sent(self, response: Response) -> Response {
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            self.requests.0.is_get.store(false, Ordering::Relaxed);
            self.requests.0.is_upgraded.store(true, Ordering::Relaxed);
        }
        response.map(|body| Body::new(ResponseBody { body, _request: self }))
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        // After an upgrade, no HTTP request follows. The end of this one is not counted, so that the timeout for header
        // fields never starts.
        if !self.requests.0.is_upgraded.load(Ordering::Relaxed) {
            self.requests.0.count.fetch_add(1, Ordering::Relaxed);
        }
        self.requests.0.eof_waker.wake();
    }
}

/// The body of a response, with its open request.
struct ResponseBody {
    body: Body,
    _request: OpenRequest,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Limits the time for the header fields of a request.
struct HeaderTimeout {
    requests: RequestCounter,
    /// The pair `(start_count, timer)`. The timer starts with the first byte of the header fields, and `start_count` is
    /// the value of [`RequestCounter`] at that time. `None` while no header fields are being received.
    timer: Option<(u64, Pin<Box<Sleep>>)>,
}

impl HeaderTimeout {
    /// Updates the timer after a read. `has_data` is true if the read returned data. The result is
    /// ready when the time has expired.
    fn poll(&mut self, has_data: bool, context: &mut Context<'_>) -> Poll<()> {
        let count = self.requests.count();
        // A new count means that the header fields were received.
        self.timer.take_if(|(start_count, _)| *start_count != count);
        if has_data && count.is_multiple_of(2) && self.timer.is_none() {
            self.timer = Some((count, Box::pin(tokio::time::sleep(REQUEST_HEADER_TIMEOUT.get()))));
        }
        match &mut self.timer {
            Some((_, timer)) if !has_data => timer.as_mut().poll(context),
            _ => Poll::Pending,
        }
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.is_read_pending = true;
        let (before, has_space) = (buffer.filled().len(), buffer.remaining() > 0);
        let read = if self.buffered.is_empty() {
            Pin::new(&mut self.stream).poll_read(context, buffer)
        } else {
            let bytes = self.buffered.len().min(buffer.remaining());
            buffer.put_slice(&self.buffered.split_to(bytes));
            Poll::Ready(Ok(()))
        };
        if has_space && matches!(read, Poll::Ready(Ok(()))) && buffer.filled().len() == before {
            ready!(self.poll_eof(context));
            return read;
        }
        self.is_read_pending = read.is_pending();
        if let Some(header_timeout) = &mut self.header_timeout
            && header_timeout.poll(read.is_ready(), context).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.record_write(&written);
        written
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.record_write(&written);
        written
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper flushes the stream each time its task runs.
        if self.poll_disconnected(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::budget::{Budget, MemoryNeed};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::{Instant, sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn request_headers_have_a_timeout_and_idle_connections_have_none() {
        let _limit = REQUEST_HEADER_TIMEOUT.set(Duration::from_millis(1900));
        let (mut client, server) = duplex(100);
        let mut stream = ClientStream::new(server.into(), Arc::default());
        let requests = stream.start_http1(Bytes::from_static(b"GET"));
        let mut read = [0; 100];
        for rest in ["/first", "/later"] {
            let head = stream.read(&mut read).await.expect("the buffered bytes are returned");
            assert_eq!(&read[..head], b"GET");
            client.write_all(rest.as_bytes()).await.expect("the pipe has space");
            stream.read_exact(&mut read[..rest.len()]).await.expect("the rest of the head arrives");
            // The body of the request arrives, and the response takes long.
            let open_request = requests.request_started(&Method::POST);
            client.write_all(b"body").await.expect("the pipe has space");
            stream.read_exact(&mut read[..4]).await.expect("the body arrives");
            let next = timeout(Duration::from_secs(60), stream.read(&mut read)).await;
            assert!(next.is_err(), "no timeout while the request is processed");
            drop(open_request);
            let next = timeout(Duration::from_secs(3000), stream.read(&mut read)).await;
            assert!(next.is_err(), "no timeout for an idle connection");
            client.write_all(b"GET").await.expect("the pipe has space");
        }
        stream.read_exact(&mut read[..3]).await.expect("the next head starts");
        let start = Instant::now();
        let late = timeout(Duration::from_secs(60), stream.read(&mut read)).await;
        let late = late.expect("the stream has a timeout").expect_err("the head is incomplete");
        assert_eq!(late.kind(), io::ErrorKind::TimedOut);
        assert_eq!(start.elapsed(), Duration::from_millis(1900));
    }

    /// A slow client must not lose its connection while others wait for memory.
    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_slowly_does_not_count_as_stalled() {
        for is_vectored in [false, true] {
            let (budget, need) = (Budget::new(1 << 20), MemoryNeed::Whole(1 << 30));
            let connection = Arc::<Connection>::default();
            let share =
                budget.reserve(&connection, need).await.expect("the budget has free memory");
            share.mark_prepared();
            let (mut client, server) = duplex(1);
            let mut stream = ClientStream::new(server.into(), Arc::clone(&connection));
            let slow_response = async {
                for _ in 0..10 {
                    let written = match is_vectored {
                        true => stream.write_vectored(&[io::IoSlice::new(b"x")]).await,
                        false => stream.write(b"x").await,
                    };
                    assert_eq!(written.expect("the client reads"), 1);
                    sleep(Duration::from_secs(4)).await;
                    client.read_u8().await.expect("the byte was sent");
                }
            };
            let other = Arc::default();
            tokio::select! {
                _ = budget.reserve(&other, need) => panic!("there is no free memory"),
                () = connection.must_close() => panic!("the client reads every four seconds"),
                () = slow_response => {}
            }
        }
    }

    /// A client can send messages while it receives a response, and after an upgrade to a WebSocket.
    #[tokio::test(start_paused = true)]
    async fn messages_after_the_start_of_a_response_have_no_timeout() {
        let _limit = REQUEST_HEADER_TIMEOUT.set(Duration::from_millis(1900));
        for status in [StatusCode::OK, StatusCode::SWITCHING_PROTOCOLS] {
            let (mut client, server) = duplex(100);
            let mut stream = ClientStream::new(server.into(), Arc::default());
            let requests = stream.start_http1(Bytes::new());
            let mut response = Response::default();
            *response.status_mut() = status;
            let response = requests.request_started(&Method::GET).until_sent(response);
            // The response to an upgrade is complete, and the other one is still being sent.
            let _streamed = Some(response).filter(|response| response.status() == StatusCode::OK);
            client.write_all(b"message").await.expect("the pipe has space");
            let mut read = [0; 100];
            stream.read_exact(&mut read[..7]).await.expect("the message arrives");
            let next = timeout(Duration::from_secs(60), stream.read(&mut read)).await;
            assert!(next.is_err(), "{status}: the client may send nothing");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn eof_during_a_get_is_delayed_until_the_response_ends_or_a_timeout() {
        let _limit = HALF_CLOSED_TIMEOUT.set(Duration::from_secs(3));
        let upgraded = StatusCode::SWITCHING_PROTOCOLS;
        for (method, status, response_secs, expected_secs) in [
            (Method::GET, StatusCode::OK, 1, 1),
            (Method::GET, StatusCode::OK, 60, 3),
            (Method::GET, upgraded, 60, 0),
            (Method::POST, StatusCode::OK, 60, 0),
        ] {
            let (mut client, server) = duplex(100);
            let mut stream = ClientStream::new(server.into(), Arc::default());
            let requests = stream.start_http1(Bytes::new());
            let mut response = Response::default();
            *response.status_mut() = status;
            let response = requests.request_started(&method).until_sent(response);
            client.shutdown().await.expect("the pipe is open");
            let start = Instant::now();
            let respond = async {
                sleep(Duration::from_secs(response_secs)).await;
                drop(response);
                std::future::pending().await
            };
            let read = async {
                tokio::select! {
                    read = stream.read_u8() => read,
                    () = respond => unreachable!("`respond` never completes"),
                }
            };
            let error = read.await.expect_err("the client has closed its side");
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
            assert_eq!(start.elapsed(), Duration::from_secs(expected_secs), "{method}, {status}");
        }
    }

    /// Flushes the stream each time the task is woken, as hyper does, until this fails.
    async fn flush_until_error(stream: &mut ClientStream) -> Option<io::Error> {
        let flush = |context: &mut Context<'_>| match Pin::new(&mut *stream).poll_flush(context) {
            Poll::Ready(Err(error)) => Poll::Ready(error),
            _ => Poll::Pending,
        };
        timeout(Duration::from_secs(60), std::future::poll_fn(flush)).await.ok()
    }

    /// hyper stops reading after a line feed that follows the request, so the stream must detect the disconnection by
    /// reading ahead.
    #[tokio::test(start_paused = true)]
    async fn a_disconnected_client_is_detected_after_bytes_that_follow_its_request() {
        let _limit = HALF_CLOSED_TIMEOUT.set(Duration::from_secs(3));
        let (mut client, server) = duplex(100);
        let mut stream = ClientStream::new(server.into(), Arc::default());
        let requests = stream.start_http1(Bytes::new());
        let response = requests.request_started(&Method::POST).until_sent(Response::default());
        client.write_all(b"\n").await.expect("the pipe has space");
        assert!(flush_until_error(&mut stream).await.is_none(), "the client is connected");
        client.shutdown().await.expect("the pipe is open");
        let start = Instant::now();
        let error = flush_until_error(&mut stream).await.expect("the client has disconnected");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        assert_eq!(start.elapsed(), Duration::from_secs(3));
        drop(response);
        assert_eq!(stream.read_u8().await.expect("the line feed is kept"), b'\n');
    }

    /// hyper reads a line feed that arrives later than the request, and does not read again.
    #[tokio::test(start_paused = true)]
    async fn a_disconnected_client_is_detected_after_trailing_bytes_were_read() {
        let (mut client, server) = duplex(100);
        let mut stream = ClientStream::new(server.into(), Arc::default());
        let requests = stream.start_http1(Bytes::new());
        let _response = requests.request_started(&Method::POST).until_sent(Response::default());
        client.write_all(b"\n").await.expect("the pipe has space");
        assert_eq!(stream.read_u8().await.expect("the line feed arrives"), b'\n');
        client.shutdown().await.expect("the pipe is open");
        let error = flush_until_error(&mut stream).await.expect("the client has disconnected");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    }

    #[tokio::test(start_paused = true)]
    async fn read_ahead_after_a_request_is_limited() {
        let _limit = READ_AHEAD_BYTES_MAX.set(1 << 10);
        // The limit is checked before each read of up to 1 KiB. So one more read follows 1023 bytes, and none follows
        // 1024.
        for (first_len, expected) in [(1023, 2047), (1024, 1024)] {
            let (mut client, server) = duplex(10_000);
            let mut stream = ClientStream::new(server.into(), Arc::default());
            let requests = stream.start_http1(Bytes::new());
            let _response = requests.request_started(&Method::POST).until_sent(Response::default());
            for len in [first_len, 3000] {
                client.write_all(&vec![b'x'; len]).await.expect("the pipe has space");
                let error = flush_until_error(&mut stream).await;
                assert!(error.is_none(), "the client is connected");
            }
            assert_eq!(stream.buffered.len(), expected);
        }
    }

    /// The system resets a connection if the client has not read all data when it disconnects.
    #[tokio::test]
    async fn a_reset_connection_is_detected_immediately() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("a bound socket");
        let client = TcpStream::connect(address).await.expect("the listener is open");
        let (server, _) = listener.accept().await.expect("the client connects");
        let mut stream = ClientStream::new(server.into(), Arc::default());
        let requests = stream.start_http1(Bytes::new());
        let _response = requests.request_started(&Method::POST).until_sent(Response::default());
        stream.write_all(b"x").await.expect("an open connection");
        client.readable().await.expect("an open connection");
        drop(client);
        let start = Instant::now();
        let error = flush_until_error(&mut stream).await.expect("the client has disconnected");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
        assert!(start.elapsed() < HALF_CLOSED_TIMEOUT.get(), "{:?}", start.elapsed());
    }
}
