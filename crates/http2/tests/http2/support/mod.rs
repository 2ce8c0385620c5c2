//! A client that can send any frames, and a handler with a few methods.

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt as _, Full};
use quorate_http2::{
    Body, BodyError, Buffer, Error, Handler, Head, Options, Parts, Reason, Responder, Route,
    Service, Status, serve,
};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::task::JoinHandle;

pub use testkit::http2::*;

/// The longest time for which a test waits for an event.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The client side of a connection. A task serves the other side.
pub struct Client {
    stream: DuplexStream,
    input: BytesMut,
    pub server_task: JoinHandle<Result<(), Error>>,
    pub events: Arc<HandlerEvents>,
    pub stop: Option<tokio::sync::oneshot::Sender<()>>,
}

impl Client {
    /// Opens a connection without sending anything.
    pub fn connect(options: Options) -> Self {
        Self::connect_to(options, service)
    }

    /// Same as [`Client::connect`], with another service.
    pub fn connect_to(options: Options, service: impl Service) -> Self {
        let (near, far) = tokio::io::duplex(1 << 16);
        let events = Arc::<HandlerEvents>::default();
        let handler = TestHandler { events: Arc::clone(&events) };
        let (stop, stopped) = tokio::sync::oneshot::channel();
        let shutdown = async move {
            if stopped.await.is_err() {
                std::future::pending().await
            }
        };
        let (already_read, options) = (Bytes::new(), Arc::new(options));
        let server_task =
            tokio::spawn(serve(far, already_read, options, handler, service, shutdown));
        Self { stream: near, input: BytesMut::new(), server_task, events, stop: Some(stop) }
    }

    /// Opens a connection and completes the handshake.
    pub async fn open(options: Options) -> Self {
        Self::connect(options).handshake().await
    }

    pub async fn handshake(mut self) -> Self {
        self.send(PREFACE).await;
        self.send(&frame(SETTINGS, 0, 0, b"")).await;
        self.wait_for(|frame| frame.kind == SETTINGS && frame.flags & ACK != 0).await;
        self.send(&frame(SETTINGS, ACK, 0, b"")).await;
        self
    }

    pub async fn send(&mut self, bytes: &[u8]) {
        // A server that has closed the connection does not read. The test reads its last output
        // later.
        let written = tokio::time::timeout(TEST_TIMEOUT, self.stream.write_all(bytes)).await;
        let _: Result<(), _> = written.expect("the server reads or hangs up");
    }

    /// Sends a whole request.
    pub async fn call(&mut self, id: u32, path: &str, body: &[u8]) {
        self.send(&frame(HEADERS, END_HEADERS, id, &call(path))).await;
        self.send(&frame(DATA, END_STREAM, id, body)).await;
    }

    /// Returns the next frame; none at the end of the connection.
    pub async fn next(&mut self) -> Option<Frame> {
        loop {
            if let Some(frame) = Frame::take(&mut self.input) {
                return Some(frame);
            }
            let read =
                tokio::time::timeout(TEST_TIMEOUT, self.stream.read_buf(&mut self.input)).await;
            if read.expect("the server says something in time").unwrap_or(0) == 0 {
                return None;
            }
        }
    }

    /// Returns the first frame that `is_expected` accepts, and drops the ones before it.
    pub async fn wait_for(&mut self, is_expected: impl Fn(&Frame) -> bool) -> Frame {
        loop {
            let frame = self.next().await.expect("the server does not hang up");
            if is_expected(&frame) {
                return frame;
            }
        }
    }

    /// Returns all frames of a stream up to its end.
    pub async fn response(&mut self, id: u32) -> Vec<Frame> {
        let mut frames = Vec::new();
        loop {
            let frame = self.wait_for(|frame| frame.id == id && frame.kind != WINDOW_UPDATE).await;
            let last = frame.ends() || frame.kind == RST_STREAM;
            frames.push(frame);
            if last {
                return frames;
            }
        }
    }

    /// Returns the code and the text of the GOAWAY that ends the connection.
    pub async fn goaway(&mut self) -> (Reason, String) {
        let frame = self.wait_for(|frame| frame.kind == GOAWAY).await;
        let text = String::from_utf8_lossy(&frame.payload[8..]).into_owned();
        (Reason(frame.number(4)), text)
    }

    /// Closes the connection, and returns the result of the server's task.
    pub async fn close(self) -> Result<(), Error> {
        drop(self.stream);
        let server_task = tokio::time::timeout(TEST_TIMEOUT, self.server_task).await;
        server_task.expect("the server ends in time").expect("it does not panic")
    }
}

/// Returns the content of all DATA frames.
pub fn data(frames: &[Frame]) -> Vec<u8> {
    let data = frames.iter().filter(|frame| frame.kind == DATA);
    data.flat_map(|frame| frame.payload.to_vec()).collect()
}

/// Returns true if a header block contains this field. The server's encoder writes literals without
/// Huffman codes.
pub fn has(frames: &[Frame], name: &str, value: &str) -> bool {
    let (name_len, value_len) = (name.len(), value.len());
    let len = |len: usize| u8::try_from(len).expect("a test's texts are short");
    let encoded = [&[len(name_len)], name.as_bytes(), &[len(value_len)], value.as_bytes()].concat();
    let blocks = frames.iter().filter(|frame| frame.kind == HEADERS);
    blocks.into_iter().any(|frame| frame.payload.windows(encoded.len()).any(|part| part == encoded))
}

/// The events that the handler has recorded.
#[derive(Debug, Default)]
pub struct HandlerEvents {
    pub opened: AtomicUsize,
    pub closed: AtomicUsize,
    /// The length of each response, and the status of each call.
    pub sent: Mutex<Vec<usize>>,
    pub codes: Mutex<Vec<quorate_http2::Code>>,
    /// The number of open messages in parts, and the number of their bytes that were produced.
    pub open_sequences: AtomicUsize,
    pub produced_bytes: AtomicUsize,
    /// The response handles of calls that have no response yet.
    pub responders: Mutex<Vec<Responder<Bytes>>>,
}

impl HandlerEvents {
    pub fn open_calls(&self) -> usize {
        self.opened.load(Ordering::SeqCst) - self.closed.load(Ordering::SeqCst)
    }
}

/// A message in parts with a repeating sequence of bytes. It fails in the part that reaches
/// `fails_at`.
#[derive(Debug)]
pub struct ByteSequence {
    events: Arc<HandlerEvents>,
    len: usize,
    part: usize,
    fails_at: usize,
    position: usize,
}

impl ByteSequence {
    /// Encodes the request for such a message.
    pub fn request(len: usize, part: usize, fails_at: usize) -> Vec<u8> {
        message(format!("{len} {part} {fails_at}").as_bytes())
    }

    fn from_request(events: &Arc<HandlerEvents>, message: &[u8]) -> Self {
        let text = std::str::from_utf8(message).expect("numbers");
        let mut numbers = text.split(' ').map(|number| number.parse().expect("a number"));
        let mut next = || numbers.next().expect("three numbers");
        events.open_sequences.fetch_add(1, Ordering::SeqCst);
        Self {
            events: Arc::clone(events),
            len: next(),
            part: next(),
            fails_at: next(),
            position: 0,
        }
    }

    /// Returns a range of its bytes.
    pub fn bytes(range: std::ops::Range<usize>) -> Vec<u8> {
        range.map(|position| (position % 251).to_le_bytes()[0]).collect()
    }
}

impl Parts for ByteSequence {
    fn next(&mut self, out: &mut Buffer) -> Result<(), Status> {
        let end = self.len.min(self.position + self.part);
        if end > self.fails_at {
            return Err(Status::new(quorate_http2::Code::DataLoss, "it broke"));
        }
        out.put_slice(&Self::bytes(self.position..end));
        self.events.produced_bytes.fetch_add(end - self.position, Ordering::SeqCst);
        self.position = end;
        Ok(())
    }
}

impl Drop for ByteSequence {
    fn drop(&mut self) {
        self.events.open_sequences.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Methods for tests: `/t.T/Echo` returns the message, `/t.T/Stream` returns each message,
/// `/t.T/Never` does not respond, and `/t.T/Parts` returns a message in parts. Other requests are
/// passed to the service.
pub struct TestHandler {
    pub events: Arc<HandlerEvents>,
}

pub struct Call {
    responder: Option<Responder<Bytes>>,
    streaming: bool,
    in_parts: bool,
}

impl Handler for TestHandler {
    type Response = Bytes;
    type Call = Call;

    fn open(&mut self, head: &Head<'_>, responder: &Responder<Bytes>) -> Route<Call> {
        let streaming = match head.path() {
            "/t.T/Echo" | "/t.T/Parts" => false,
            "/t.T/Stream" => true,
            "/t.T/Never" => {
                self.events.opened.fetch_add(1, Ordering::SeqCst);
                self.events.responders.lock().expect("no test fails in it").push(responder.clone());
                return Route::Streaming(Call {
                    responder: None,
                    streaming: true,
                    in_parts: false,
                });
            }
            "/t.T/Dropped" => {
                self.events.opened.fetch_add(1, Ordering::SeqCst);
                return Route::Unary(Call { responder: None, streaming: false, in_parts: false });
            }
            "/t.T/Refused" => {
                let code = quorate_http2::Code::PermissionDenied;
                return Route::Reject(Status::new(code, "not you"));
            }
            _ => return Route::Service,
        };
        self.events.opened.fetch_add(1, Ordering::SeqCst);
        let in_parts = head.path() == "/t.T/Parts";
        let call = Call { responder: Some(responder.clone()), streaming, in_parts };
        if streaming { Route::Streaming(call) } else { Route::Unary(call) }
    }

    fn message(&mut self, call: &mut Call, message: Bytes) {
        if call.streaming {
            if let Some(responder) = &call.responder {
                responder.send(message);
            }
        } else if let Some(responder) = call.responder.take() {
            if call.in_parts {
                let parts = ByteSequence::from_request(&self.events, &message);
                let len = parts.len;
                responder.send_in_parts(parts, len);
            } else {
                responder.send_last(message);
            }
        }
    }

    fn half_closed(&mut self, call: &mut Call) {
        if let Some(responder) = call.responder.take() {
            responder.finish(Status::OK);
        }
    }

    fn sent(&mut self, _: &mut Call, _: Option<&Bytes>, bytes: usize) {
        self.events.sent.lock().expect("no test fails in it").push(bytes);
    }

    fn closed(&mut self, _: Call, code: quorate_http2::Code) {
        self.events.closed.fetch_add(1, Ordering::SeqCst);
        self.events.codes.lock().expect("no test fails in it").push(code);
    }
}

/// Returns the body of the request with its trailers, while it is received. `/early` does not wait
/// for the body.
pub async fn service(
    request: http::Request<Body>,
) -> http::Response<http_body_util::combinators::UnsyncBoxBody<Bytes, BodyError>> {
    let response = http::Response::builder().header("x-path", request.uri().path());
    if request.uri().path() == "/early" {
        let body = Full::new(Bytes::from_static(b"early")).map_err(|never| match never {});
        return response.body(body.boxed_unsync()).expect("it is a legal response");
    }
    let response = if request.uri().path() == "/gone" { response.status(410) } else { response };
    response.body(request.into_body().boxed_unsync()).expect("it is a legal response")
}
