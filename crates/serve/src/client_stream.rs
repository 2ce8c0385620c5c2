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

/// Time limit for receiving the header fields of an HTTP/1 request, from its first byte.
const REQUEST_HEADER_TIMEOUT: Duration = Duration::from_secs(30);

limits::limit! {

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
            self.timer = Some((count, Box::pin(tokio::time::sleep(REQUEST_HEADER_TIMEOUT))));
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
mod tests;
