//! A test in which other threads use a `Responder` while the connection's task runs. The crate `schedules`
//! (`tests/schedules`) runs the threads in many interleavings. Each message must reach the client once, and no thread
//! may wait forever.
//!
//! From `support`, `call` encodes the header block of a gRPC call, and `message` adds the gRPC prefix to a text.

use super::{PauseGuard, Responder};
use crate::support::{
    ACK, DATA, END_HEADERS, END_STREAM, Frame, HEADERS, PING, PREFACE, RST_STREAM, SETTINGS, call,
    frame, message, service,
};
use crate::{Code, Handler, Head, Options, Route, Status, serve};
use bytes::{Bytes, BytesMut};
use schedules::{Builder, JoinHandle, block_on};
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::oneshot;

/// The number of thread interleavings that the test tries.
const INTERLEAVINGS: u64 = 1000;

/// Responds to each message on a thread of its own.
#[derive(Clone, Default)]
struct ThreadedHandler {
    threads: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

impl Handler for ThreadedHandler {
    type Response = Bytes;
    type Call = Option<Responder<Bytes>>;

    fn open(&mut self, _: &Head<'_>, responder: &Responder<Bytes>) -> Route<Self::Call> {
        Route::Streaming(Some(responder.clone()))
    }

    fn message(&mut self, call: &mut Self::Call, message: Bytes) {
        let responder = call.take().expect("each call has one message");
        let pause = responder.pause();
        let thread = Builder::new().spawn(move || respond(responder, pause, &message));
        let thread = thread.expect("the thread starts");
        self.threads.lock().expect("the mutex is not poisoned").push(thread);
    }

    fn half_closed(&mut self, _: &mut Self::Call) {}

    fn closed(&mut self, _: Self::Call, _: Code) {}
}

/// Sends `message` back twice, and then ends the call. The text of the message selects the variant:
/// - `finish`: finishes the call with a status, and waits until the call is closed;
/// - `wait`: like `finish`, but also waits after each send until the response queue is empty;
/// - `drop`: drops the last two responders concurrently, without finishing the call.
fn respond(responder: Responder<Bytes>, pause: PauseGuard<Bytes>, message: &Bytes) {
    for _ in 0..2 {
        responder.send(message.clone());
        if message == "wait" {
            // `wake_when_drained` returns true if the caller must still wait.
            block_on(poll_fn(|cx| match responder.wake_when_drained(0, cx.waker()) {
                true => Poll::Pending,
                false => Poll::Ready(()),
            }));
        }
    }
    drop(pause);
    let second_handle = responder.clone();
    if message == "drop" {
        let thread = Builder::new().spawn(move || drop(second_handle));
        drop(responder);
        return thread.expect("the thread starts").join().expect("the thread does not panic");
    }
    responder.finish(Status::OK);
    // `wake_when_closed` returns true while the call is still open.
    block_on(poll_fn(|cx| match second_handle.wake_when_closed(cx.waker()) {
        true => Poll::Pending,
        false => Poll::Ready(()),
    }));
}

/// Returns the next frame, or `None` at the end of the connection.
async fn next_frame(stream: &mut DuplexStream, input: &mut BytesMut) -> Option<Frame> {
    loop {
        if let Some(frame) = Frame::take(input) {
            return Some(frame);
        }
        if stream.read_buf(input).await.expect("the server does not fail") == 0 {
            return None;
        }
    }
}

/// Sends a request with each of the texts, and returns the content of the responses after all of them are complete.
async fn call_all(stream: &mut DuplexStream, texts: &[&str]) -> Vec<Vec<u8>> {
    let mut requests =
        [PREFACE, &frame(SETTINGS, 0, 0, b""), &frame(SETTINGS, ACK, 0, b"")].concat();
    for (id, text) in (1..).step_by(2).zip(texts) {
        requests.extend(frame(HEADERS, END_HEADERS, id, &call("/t.T/Any")));
        requests.extend(frame(DATA, END_STREAM, id, &message(text.as_bytes())));
    }
    stream.write_all(&requests).await.expect("the server reads");
    let mut received = vec![Vec::new(); texts.len()];
    let (mut input, mut open) = (BytesMut::new(), texts.len());
    while open > 0 {
        let frame = next_frame(stream, &mut input).await.expect("the calls are open");
        if frame.kind == DATA {
            // The streams have the ids 1, 3, 5 and so on.
            received[frame.id as usize / 2].extend_from_slice(&frame.payload);
        }
        assert_ne!(frame.kind, RST_STREAM);
        open -= usize::from(frame.ends());
    }
    received
}

/// Acknowledges the PING that the server sends during a graceful shutdown, and reads until the connection is closed.
async fn acknowledge_shutdown(mut stream: DuplexStream) {
    let mut input = BytesMut::new();
    while let Some(received) = next_frame(&mut stream, &mut input).await {
        if received.kind == PING {
            let ack = frame(PING, ACK, 0, &received.payload);
            stream.write_all(&ack).await.expect("the server reads");
        }
    }
}

#[test]
fn responses_of_other_threads_reach_the_client() {
    schedules::check(INTERLEAVINGS, || {
        let (mut client_end, server_end) = duplex(1 << 12);
        let handler = ThreadedHandler::default();
        let threads = Arc::clone(&handler.threads);
        let (stop, stopped) = oneshot::channel::<()>();
        let server = Builder::new().spawn(move || {
            let stopped = async { _ = stopped.await };
            block_on(serve(
                server_end,
                Bytes::new(),
                Arc::new(Options::default()),
                handler,
                service,
                stopped,
            ))
        });
        let texts = ["wait", "finish", "drop"];
        let received = block_on(call_all(&mut client_end, &texts));
        for (text, received) in texts.iter().zip(received) {
            assert_eq!(received, message(text.as_bytes()).repeat(2), "{text}");
        }
        // Dropping the sender starts the server's graceful shutdown.
        drop(stop);
        block_on(acknowledge_shutdown(client_end));
        let server = server.expect("the thread starts").join();
        server.expect("the thread does not panic").expect("the connection ends gracefully");
        let threads = std::mem::take(&mut *threads.lock().expect("the mutex is not poisoned"));
        threads.into_iter().for_each(|thread| thread.join().expect("the thread does not panic"));
    });
}
