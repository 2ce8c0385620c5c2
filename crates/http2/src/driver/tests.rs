//! Tests the limits of a connection's task with exact values.
//!
//! The test handler (`tests/http2/support`) has these methods: `Echo` returns the first request message, `Stream`
//! returns each message, `Parts` responds with a message that is produced in parts, and `Never` does not respond.
//! `ByteSequence::request(len, part, fails_at)` is the request for `Parts`: the response has `len` bytes in parts of
//! `part` bytes, and fails if `fails_at` is less than `len`. A gRPC message has a prefix of 5 bytes, and a frame has a
//! header of 9 bytes. `Frame::number(0)` is the error code of `RST_STREAM`, or the increment of `WINDOW_UPDATE`.
//!
//! `setting(4, 0)` sets the client's `SETTINGS_INITIAL_WINDOW_SIZE` to 0, so that responses stay queued in the server.
//! Frames of type `0x77` are unknown, and the server ignores them.

mod extremes;
mod transport;

use super::idle_states::IDLE_CALL_STATES_MAX;
use super::outbox::{IDLE_OUTBOX_ENTRIES_MAX, RESPONSE_BYTES_PER_SECOND_MIN};
use super::transport::{
    HANG_UP_TIMEOUT, READ_BUFFER_BYTES_MAX, READ_BUFFER_BYTES_MIN, READ_SPACE_BYTES_MIN,
    WRITE_PIECES_MAX,
};
use super::{CONNECTION_ROUNDS_MAX, Driver, Service};
use crate::buffer::SHARED_BYTES_MIN;
use crate::error::{Error, Reason};
use crate::handler::Handler;
use crate::options::Options;
use crate::responder::UNREAD_RESPONSE_BYTES_MAX;
use crate::support::*;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt as _;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

/// A transport with prepared input. It records the written bytes, and the buffers of reads and writes.
#[derive(Default)]
struct RecordingTransport {
    /// The pieces that reads return. An empty piece is the end of the input. Without pieces, a read is pending.
    input: VecDeque<Vec<u8>>,
    /// The time that passes on the paused clock in the next read, as if the thread were suspended.
    read_delay: Option<Duration>,
    /// The number of bytes that can be written. Unlimited if `None`.
    space: Option<usize>,
    written: Vec<u8>,
    /// The free space of the buffer in each read.
    reads: Vec<usize>,
    /// The number of slices in each write.
    writes: Vec<usize>,
    /// If true, `poll_flush` returns `Pending` although writes succeed, as with TLS if the socket is full.
    is_blocked: bool,
    /// Whether all written bytes have left the buffer of the transport.
    is_flushed: bool,
}

impl AsyncRead for RecordingTransport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.reads.push(buffer.remaining());
        self.read_delay.take().and_then(|delay| tokio::time::advance(delay).now_or_never());
        let Some(mut piece) = self.input.pop_front() else { return Poll::Pending };
        let rest = piece.split_off(piece.len().min(buffer.remaining()));
        buffer.put_slice(&piece);
        if !rest.is_empty() {
            self.input.push_front(rest);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for RecordingTransport {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut bytes = Vec::new();
        pieces.iter().for_each(|piece| bytes.extend_from_slice(piece));
        bytes.truncate(self.space.unwrap_or(usize::MAX));
        if bytes.is_empty() {
            return Poll::Pending;
        }
        self.writes.push(pieces.len());
        self.space = self.space.map(|space| space - bytes.len());
        self.written.extend_from_slice(&bytes);
        self.is_flushed = false;
        Poll::Ready(Ok(bytes.len()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_blocked {
            return Poll::Pending;
        }
        self.is_flushed = true;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// Creates the driver of a connection. Each read returns one piece of `input`.
fn driver(
    input: impl IntoIterator<Item = Vec<u8>>,
) -> Driver<RecordingTransport, TestHandler, impl Service> {
    driver_with(input, BytesMut::new(), Options::default())
}

/// Same as [`driver`], with the bytes that were read before the task started.
fn driver_with(
    input: impl IntoIterator<Item = Vec<u8>>,
    already_read: BytesMut,
    options: Options,
) -> Driver<RecordingTransport, TestHandler, impl Service> {
    let stream =
        RecordingTransport { input: input.into_iter().collect(), ..RecordingTransport::default() };
    let handler = TestHandler { events: Arc::default() };
    Driver::new(stream, already_read, Arc::new(options), handler, service)
}

/// Polls the task once.
async fn poll_once<H: Handler, F: Service>(driver: &mut Driver<RecordingTransport, H, F>) {
    let polled = poll_fn(|cx| Poll::Ready(driver.poll(cx))).await;
    assert!(polled.is_pending(), "the connection stays open");
}

/// Returns the first 33 bytes that a client sends: the connection preface and an empty SETTINGS frame.
fn preface() -> Vec<u8> {
    [PREFACE, &frame(SETTINGS, 0, 0, b"")].concat()
}

#[tokio::test]
async fn a_busy_connection_yields_to_other_tasks() {
    let _limit = CONNECTION_ROUNDS_MAX.set(3);
    let mut driver = driver(preface().chunks(5).map(<[u8]>::to_vec));
    poll_once(&mut driver).await;
    assert_eq!(driver.stream.reads.len(), 3);
    poll_once(&mut driver).await;
    assert_eq!(driver.stream.reads.len(), 6);
}

/// The process can be suspended for longer than any timeout, for example with its virtual machine. A client whose reply
/// has arrived during that time must not be disconnected.
#[tokio::test(start_paused = true)]
async fn pending_input_is_read_before_a_client_times_out() {
    let options = Options::default();
    for input in [Some(frame(SETTINGS, ACK, 0, b"")), None] {
        let is_open = input.is_some();
        let mut driver = driver([preface()]);
        poll_once(&mut driver).await;
        driver.stream.input.extend(input);
        tokio::time::advance(options.handshake_timeout * 2).await;
        let polled = poll_fn(|cx| Poll::Ready(driver.poll(cx))).await;
        assert_eq!(polled.is_pending(), is_open);
    }
}

/// The driver is first polled with another waker. Its timer must wake the task that polled it last.
#[tokio::test(start_paused = true)]
async fn timeouts_wake_the_current_task() {
    let mut driver = driver([preface()]);
    assert!(driver.poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let start = Instant::now();
    let result = poll_fn(|cx| driver.poll(cx)).await;
    assert!(matches!(result, Err(Error::TimedOut { .. })));
    assert_eq!(start.elapsed(), Options::default().handshake_timeout);
}

#[tokio::test]
async fn the_read_buffer_grows_when_full_and_shrinks_when_idle() {
    let _limits = [READ_BUFFER_BYTES_MIN.set(100), READ_BUFFER_BYTES_MAX.set(350)];
    let unknown_frames = frame(0x77, 0, 0, &[0; 91]).repeat(10);
    let mut driver = driver([[preface(), unknown_frames].concat()]);
    poll_once(&mut driver).await;
    assert_eq!(driver.stream.reads[..3], [100, 200, 350]);
    assert!(driver.input.is_empty());
    driver.stream.reads.clear();
    driver.stream.input.push_back(frame(PING, 0, 0, &[0; 8]));
    poll_once(&mut driver).await;
    assert_eq!(driver.stream.reads[0], 100, "the buffer shrank while the connection was idle");
}

#[tokio::test]
async fn the_read_buffer_is_extended_if_little_space_remains() {
    let _limits = [READ_BUFFER_BYTES_MIN.set(100), READ_SPACE_BYTES_MIN.set(30)];
    // The input has 33 + 9 + `payload_len` bytes. So after the first read, the buffer has 30 free bytes in the first
    // case, and 29 in the second. `next_space` is the free space that the next read receives.
    for (payload_len, next_space) in [(28, 30), (29, 100)] {
        let mut driver = driver([[preface(), frame(0x77, 0, 0, &vec![0; payload_len])].concat()]);
        poll_once(&mut driver).await;
        assert_eq!(driver.stream.reads, [100, next_space]);
    }
}

#[tokio::test]
async fn a_vectored_write_has_a_limited_number_of_slices() {
    let _limits = [WRITE_PIECES_MAX.set(2), SHARED_BYTES_MIN.set(1)];
    let mut driver = driver([]);
    for piece in [&b"one"[..], b"two", b"three", b"four"] {
        driver.connection.out.put(Bytes::from_static(piece));
    }
    poll_once(&mut driver).await;
    assert_eq!(
        driver.stream.writes,
        [2, 2, 1],
        "the settings and the four pieces make five slices"
    );
}

#[tokio::test]
async fn memory_is_freed_after_a_burst() {
    let _limits =
        [IDLE_CALL_STATES_MAX.set(2), IDLE_OUTBOX_ENTRIES_MAX.set(3), CONNECTION_ROUNDS_MAX.set(1)];
    let calls = (1..20).step_by(2).map(|id| {
        let end = frame(DATA, END_STREAM, id, &message(b"x"));
        [frame(HEADERS, END_HEADERS, id, &call("/t.T/Echo")), end].concat()
    });
    let mut driver = driver([[preface()].into_iter().chain(calls).collect::<Vec<_>>().concat()]);
    poll_once(&mut driver).await;
    assert_eq!(driver.handler.events.closed.load(Ordering::SeqCst), 10, "all calls have ended");
    // The driver keeps `IDLE_CALL_STATES_MAX` call states, and capacity for `IDLE_OUTBOX_ENTRIES_MAX` entries.
    assert_eq!((driver.idle_states.0.len(), driver.entries.capacity()), (2, 3));
}

/// Sends a message on stream 1, followed by a ping. Returns true if the server reopens the receive window of the stream
/// before it replies to the ping.
async fn window_is_reopened(client: &mut Client, text: &[u8]) -> bool {
    client.send(&frame(DATA, 0, 1, &message(text))).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    let opened = |frame: &Frame| (frame.kind, frame.id) == (WINDOW_UPDATE, 1);
    let next = client.wait_for(|frame| opened(frame) || frame.kind == PING).await;
    if opened(&next) {
        client.wait_for(|frame| frame.kind == PING).await;
    }
    opened(&next)
}

#[tokio::test]
async fn unread_responses_keep_the_window_closed() {
    let _limit = UNREAD_RESPONSE_BYTES_MAX.set(20);
    let options = Options { stream_window: 40, ..Options::default() };
    // With its prefix, the response has 20 bytes, which is the limit, or 21.
    for (len, reopens) in [(15, true), (16, false)] {
        let mut client = Client::open(options.clone()).await;
        client.send(&frame(SETTINGS, 0, 0, &setting(4, 0))).await;
        client.send(&frame(HEADERS, END_HEADERS, 1, &call("/t.T/Stream"))).await;
        assert_eq!(window_is_reopened(&mut client, &vec![b'x'; len]).await, reopens, "{len} bytes");
        if !reopens {
            // Let the server send one byte, so that 20 remain queued.
            client.send(&frame(WINDOW_UPDATE, 0, 1, &[0, 0, 0, 1])).await;
            let update = client.wait_for(|frame| frame.kind == WINDOW_UPDATE).await;
            assert_eq!(
                (update.id, update.number(0)),
                (1, 21),
                "the update covers all withheld bytes"
            );
        }
    }
}

/// `Responder::pause` returns a guard. The receive window of the stream stays closed while any guard exists.
#[tokio::test]
async fn a_paused_stream_keeps_its_window_closed() {
    let mut client = Client::open(Options { stream_window: 40, ..Options::default() }).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call("/t.T/Never"))).await;
    assert!(window_is_reopened(&mut client, &[b'x'; 15]).await);
    let responder = client
        .events
        .responders
        .lock()
        .expect("the mutex is not poisoned")
        .pop()
        .expect("a call is open");
    let pauses = [responder.pause(), responder.pause()];
    assert!(!window_is_reopened(&mut client, &[b'x'; 15]).await);
    let [first, second] = pauses;
    drop(first);
    assert!(
        !window_is_reopened(&mut client, &[b'x'; 5]).await,
        "the second guard still pauses the stream"
    );
    drop(second);
    let update = client.wait_for(|frame| frame.kind == WINDOW_UPDATE).await;
    // The update covers the two messages that were sent during the pause: 20 and 10 bytes with their prefixes.
    assert_eq!((update.id, update.number(0)), (1, 30));
}

#[tokio::test]
async fn a_blocked_flush_starts_the_stall_timeout() {
    let handler = TestHandler { events: Arc::default() };
    let input = [preface()].into();
    let stream = RecordingTransport { input, is_blocked: true, ..RecordingTransport::default() };
    let mut driver = Driver::new(stream, BytesMut::new(), Arc::default(), handler, service);
    poll_once(&mut driver).await;
    assert!(driver.blocked_since.is_some());
    driver.stream.is_blocked = false;
    poll_once(&mut driver).await;
    assert!(driver.blocked_since.is_none());
}

/// A stream is added to `paused_streams` by the first bytes that arrive during its pause. Empty DATA frames before
/// these bytes must not add it, because it would then be listed more than once.
#[tokio::test]
async fn a_paused_stream_is_listed_once_after_empty_frames() {
    let events: Arc<HandlerEvents> = Arc::default();
    let handler = TestHandler { events: Arc::clone(&events) };
    let input = [
        preface(),
        frame(HEADERS, END_HEADERS, 1, &call("/t.T/Never")),
        frame(DATA, 0, 1, &message(b"x")),
    ];
    let stream = RecordingTransport { input: input.into(), ..RecordingTransport::default() };
    let mut driver = Driver::new(stream, BytesMut::new(), Arc::default(), handler, service);
    poll_once(&mut driver).await;
    let responder =
        events.responders.lock().expect("the mutex is not poisoned").pop().expect("a call is open");
    let _pause = responder.pause();
    driver.stream.input.extend([frame(DATA, 0, 1, b"").repeat(3), frame(DATA, 0, 1, b"x")]);
    poll_once(&mut driver).await;
    assert_eq!(driver.paused_streams.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_deadline_of_a_message_in_parts_depends_on_its_size() {
    let _limit = RESPONSE_BYTES_PER_SECOND_MIN.set(2);
    let options = Options { stall_timeout: Duration::from_secs(10), ..Options::default() };
    let mut client = Client::open(options).await;
    client.send(&frame(SETTINGS, 0, 0, &setting(4, 0))).await;
    let start = Instant::now();
    // The message has 6 bytes. Its deadline is the stall timeout plus 3 seconds, for 6 bytes at 2 bytes per second.
    client.call(1, "/t.T/Parts", &ByteSequence::request(6, 6, 6)).await;
    let end = client.wait_for(|frame| frame.kind == RST_STREAM).await;
    assert_eq!((Reason(end.number(0)), start.elapsed().as_secs()), (Reason::INTERNAL_ERROR, 13));
}

/// After its GOAWAY, the server waits for the client to close the connection. This client never does.
#[tokio::test(start_paused = true)]
async fn a_failed_connection_is_closed_after_the_hang_up_timeout() {
    let mut client = Client::open(Options::default()).await;
    let start = Instant::now();
    client.send(&frame(PING, 0, 0, b"too short")).await;
    assert!((&mut client.server_task).await.expect("the server task does not panic").is_err());
    assert_eq!(start.elapsed(), HANG_UP_TIMEOUT);
    assert_eq!(
        client.goaway().await.0,
        Reason::FRAME_SIZE_ERROR,
        "GOAWAY was sent before the close"
    );
}

/// Returns `len` varying bytes, without the prefix of a gRPC message.
fn text(len: usize) -> Vec<u8> {
    ByteSequence::bytes(0..len)
}

#[tokio::test(start_paused = true)]
async fn calls_succeed_with_random_limits() {
    for seed in 0..60_u8 {
        // Set all limits to pseudo-random values.
        let _limits = limits::draw(seed.into());
        let mut client = Client::open(Options::default()).await;
        let len = 100 * (usize::from(seed) % 50);
        for (path, id) in [("/t.T/Echo", 1), ("/t.T/Stream", 3), ("/t.T/Echo", 5)] {
            let body = [message(&text(len)), message(&text(len / 3))].concat();
            client.call(id, path, &body).await;
            let response = client.response(id).await;
            let messages = if path == "/t.T/Stream" { body } else { message(&text(len)) };
            assert_eq!(data(&response), messages, "{path} with seed {seed}");
            assert!(has(&response, "grpc-status", "0"), "{path} with seed {seed}");
        }
        client.call(7, "/t.T/Parts", &ByteSequence::request(len + 1, 70, len + 1)).await;
        assert_eq!(data(&client.response(7).await), message(&text(len + 1)), "seed {seed}");
        // This request is not gRPC, so it goes to the test service, which returns the request's body.
        let request = block(&[(":method", "POST"), (":scheme", "http"), (":path", "/upload")]);
        client.send(&frame(HEADERS, END_HEADERS, 9, &request)).await;
        for part in text(len).chunks(1 + len / 5) {
            client.send(&frame(DATA, 0, 9, part)).await;
        }
        client.send(&frame(DATA, END_STREAM, 9, b"")).await;
        assert_eq!(data(&client.response(9).await), text(len), "seed {seed}");
        let events = Arc::clone(&client.events);
        client.close().await.expect("the connection closes gracefully");
        assert_eq!(events.open_calls(), 0, "seed {seed}");
    }
}

/// The server closes a connection whose queued responses exceed `queued_bytes_max`. With its prefix, the response has
/// 20 bytes, which is the limit, or 21.
#[tokio::test]
async fn a_connection_is_closed_when_its_queued_responses_exceed_the_limit() {
    for (len, is_served) in [(15, true), (16, false)] {
        let options = Options { queued_bytes_max: 20, ..Options::default() };
        let mut client = Client::open(options).await;
        client.send(&frame(SETTINGS, 0, 0, &setting(4, 0))).await;
        client.call(1, "/t.T/Echo", &message(&text(len))).await;
        client.send(&frame(PING, 0, 0, &[0; 8])).await;
        let first_reply = client.wait_for(|frame| matches!(frame.kind, PING | GOAWAY)).await;
        // The reply to the first ping can be sent before the response is queued, so a second ping is needed.
        client.send(&frame(PING, 0, 0, &[0; 8])).await;
        let second_reply = client.wait_for(|frame| matches!(frame.kind, PING | GOAWAY)).await;
        let is_open = first_reply.kind == PING && second_reply.kind == PING;
        assert_eq!(is_open, is_served, "{len} bytes");
    }
}
