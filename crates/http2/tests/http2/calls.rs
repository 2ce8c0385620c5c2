//! Fast calls, frame by frame: messages, statuses, deadlines, and the timeouts of a connection.
//!
//! The time in these tests is that of the tokio runtime, which skips to the next timer when all
//! tasks are idle.

use crate::support::*;
use bytes::Bytes;
use quorate_http2::{Code, Error, Options, Reason, Status};
use std::sync::atomic::Ordering;
use std::time::Duration;

const ECHO_PATH: &str = "/t.T/Echo";
const STREAM_PATH: &str = "/t.T/Stream";
const NEVER_PATH: &str = "/t.T/Never";

#[tokio::test]
async fn a_unary_call_has_a_response() {
    let mut client = Client::open(Options::default()).await;
    client.call(1, ECHO_PATH, &message(b"hello")).await;
    let response = client.response(1).await;
    assert_eq!(response.len(), 3, "head, message, trailers");
    assert!(
        has(&response[..1], "content-type", "application/grpc") || response[0].payload[0] == 0x88
    );
    assert_eq!(data(&response), message(b"hello"));
    assert!(has(&response[2..], "grpc-status", "0"));
    let events = std::sync::Arc::clone(&client.events);
    client.close().await.expect("a graceful end");
    assert_eq!((events.opened.load(Ordering::SeqCst), events.open_calls()), (1, 0));
}

#[tokio::test]
async fn a_message_can_arrive_in_pieces() {
    let mut client = Client::open(Options::default()).await;
    let whole = message(b"in pieces");
    for (cut, id) in (1..whole.len()).zip((1..).step_by(2)) {
        client.send(&frame(HEADERS, END_HEADERS, id, &call(ECHO_PATH))).await;
        client.send(&frame(DATA, 0, id, &whole[..cut])).await;
        client.send(&frame(DATA, PADDED, id, &[&[3], &whole[cut..], &[0; 3]].concat())).await;
        client.send(&frame(DATA, END_STREAM, id, b"")).await;
        // The response is sent as soon as the message is complete. The rest of the request is
        // ignored then.
        assert_eq!(data(&client.response(id).await), whole, "cut at {cut}");
    }
}

#[tokio::test]
async fn a_stream_transfers_messages_in_both_directions() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call(STREAM_PATH))).await;
    client.send(&frame(DATA, 0, 1, &[message(b"one"), message(b"two")].concat())).await;
    let first = client.wait_for(|frame| frame.kind == DATA).await;
    let second = client.wait_for(|frame| frame.kind == DATA).await;
    assert_eq!(
        (&first.payload[..], &second.payload[..]),
        (&message(b"one")[..], &message(b"two")[..])
    );
    client.send(&frame(DATA, END_STREAM, 1, &message(b"three"))).await;
    let rest = client.response(1).await;
    assert_eq!(data(&rest), message(b"three"));
    assert!(has(&rest, "grpc-status", "0"));
    // Trailers also end a request.
    client.send(&frame(HEADERS, END_HEADERS, 3, &call(STREAM_PATH))).await;
    client.send(&frame(HEADERS, END_HEADERS | END_STREAM, 3, &block(&[("a", "b")]))).await;
    assert!(has(&client.response(3).await, "grpc-status", "0"));
}

/// Sends one request and returns the frames of its response.
async fn response_frames(head: &[u8], body: &[u8]) -> Vec<Frame> {
    let options = Options { message_bytes_max: 8, ..Options::default() };
    let mut client = Client::open(options).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, head)).await;
    client.send(&frame(DATA, END_STREAM, 1, body)).await;
    client.response(1).await
}

#[tokio::test]
async fn errors_equal_those_of_grpc_go() {
    let unexpected = "grpc: received unexpected payload format 7";
    let compressed = "grpc: compressed flag set with identity or empty encoding";
    let large = "grpc: received message larger than max (9 vs. 8)";
    let dropped = "the server dropped the call";
    for (case, path, body, code, text) in [
        ("no message", ECHO_PATH, vec![], "2", "EOF"),
        ("a part of a message", ECHO_PATH, message(b"abc")[..6].to_vec(), "2", "unexpected EOF"),
        ("a part in a stream", STREAM_PATH, message(b"abc")[..6].to_vec(), "13", "unexpected EOF"),
        ("a message too large", ECHO_PATH, message(b"123456789"), "8", large),
        ("a large one in a stream", STREAM_PATH, message(b"123456789"), "8", large),
        ("a compressed message", ECHO_PATH, vec![1, 0, 0, 0, 0], "13", compressed),
        ("a strange flag", ECHO_PATH, vec![7, 0, 0, 0, 0], "13", unexpected),
        ("a refused call", "/t.T/Refused", vec![], "7", "not you"),
        ("a call that nobody ends", "/t.T/Dropped", message(b""), "14", dropped),
    ] {
        let frames = response_frames(&call(path), &body).await;
        assert_eq!(frames.len(), 1, "{case}: trailers alone");
        assert!(frames[0].payload[0] == 0x88, "{case}: the status of HTTP is 200");
        assert!(has(&frames, "grpc-status", code), "{case}: {frames:?}");
        assert!(has(&frames, "grpc-message", text), "{case}: {frames:?}");
    }
    let more = [message(b"one"), message(b"two")].concat();
    assert_eq!(
        data(&response_frames(&call(ECHO_PATH), &more).await),
        message(b"one"),
        "one is enough"
    );
}

#[tokio::test]
async fn invalid_header_fields_are_rejected_like_in_grpc_go() {
    let call_header = |more: &[(&str, &str)]| call_with(ECHO_PATH, more);
    let malformed = "malformed grpc-timeout: transport: timeout unit is not recognized: \"5x\"";
    let encoding = "grpc: Decompressor is not installed for grpc-encoding \"snappy\"";
    let frames = response_frames(&call_header(&[("grpc-timeout", "5x")]), b"").await;
    assert_eq!(frames[0].payload[0], 0x8c, "400");
    assert!(has(&frames, "grpc-status", "13") && has(&frames, "grpc-message", malformed));
    let frames = response_frames(&call_header(&[("grpc-encoding", "snappy")]), b"").await;
    assert!(has(&frames, "grpc-status", "12") && has(&frames, "grpc-message", encoding));
    let frames = response_frames(&call_header(&[("grpc-timeout", "0n")]), b"").await;
    assert!(has(&frames, "grpc-status", "4"));
    let get = [
        (":method", "GET"),
        (":scheme", "http"),
        (":path", ECHO_PATH),
        ("content-type", "application/grpc+proto"),
    ];
    let frames = response_frames(&block(&get), b"").await;
    assert!(frames[0].payload.windows(3).any(|part| part == b"405"));
    assert!(frames[0].payload.windows(22).any(|part| part == b"application/grpc+proto"));
}

#[tokio::test]
async fn the_response_has_the_content_type_of_the_request() {
    let head = [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", ECHO_PATH),
        ("content-type", "application/grpc+proto"),
    ];
    let frames = response_frames(&block(&head), &message(b"x")).await;
    assert!(frames[0].payload.windows(22).any(|part| part == b"application/grpc+proto"));
    assert_eq!(data(&frames), message(b"x"));
}

#[tokio::test(start_paused = true)]
async fn calls_end_at_their_deadlines() {
    let mut client = Client::open(Options::default()).await;
    let started = tokio::time::Instant::now();
    for (id, timeout) in [(1, "3S"), (3, "1S"), (5, "2S")] {
        let head = call_with(NEVER_PATH, &[("grpc-timeout", timeout)]);
        client.send(&frame(HEADERS, END_HEADERS, id, &head)).await;
    }
    for (id, seconds) in [(3, 1), (5, 2), (1, 3)] {
        let frames = client.response(id).await;
        assert!(has(&frames, "grpc-status", "4"));
        assert!(has(&frames, "grpc-message", "context deadline exceeded"));
        assert_eq!(started.elapsed().as_secs(), seconds);
    }
    assert_eq!(client.events.open_calls(), 0);
    let responder =
        client.events.responders.lock().expect("no test fails in it").pop().expect("three");
    assert!(responder.is_closed());
    responder.finish(Status::OK);
    // A request to the service is reset, because its response may have started.
    let head = call_with("/other.T/Slow", &[("grpc-timeout", "1S")]);
    client.send(&frame(HEADERS, END_HEADERS, 7, &head)).await;
    let frames = client.response(7).await;
    assert_eq!(frames.last().map(|frame| frame.number(0)), Some(Reason::CANCEL.0));
    client.close().await.expect("a graceful end");
}

/// Within a message, trailers would look like a broken response.
#[tokio::test(start_paused = true)]
async fn a_deadline_within_a_message_resets_the_stream() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(SETTINGS, 0, 0, &setting(4, 10))).await;
    for (id, path) in [(1, ECHO_PATH), (3, STREAM_PATH)] {
        let head = call_with(path, &[("grpc-timeout", "1S")]);
        client.send(&frame(HEADERS, END_HEADERS, id, &head)).await;
        client.send(&frame(DATA, 0, id, &message(b"more than ten bytes"))).await;
        let frames = client.response(id).await;
        assert_eq!(data(&frames), message(b"more than ten bytes")[..10]);
        let last = frames.last().expect("a head at least");
        assert_eq!((last.kind, last.number(0)), (RST_STREAM, Reason::CANCEL.0));
    }
    let codes = client.events.codes.lock().expect("no test fails in it").clone();
    assert_eq!(codes, [Code::DeadlineExceeded; 2]);
}

#[tokio::test]
async fn an_invalid_message_ends_the_call_after_queued_responses() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(SETTINGS, 0, 0, &setting(4, 10))).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call(STREAM_PATH))).await;
    let broken = [7, 0, 0, 0, 0];
    let body = [&message(b"more than ten bytes")[..], &broken, &message(b"unheard")].concat();
    client.send(&frame(DATA, 0, 1, &body)).await;
    client.send(&frame(DATA, 0, 1, &message(b"unheard"))).await;
    client.wait_for(|frame| frame.kind == DATA).await;
    client.send(&frame(WINDOW_UPDATE, 0, 1, &1000_u32.to_be_bytes())).await;
    let frames = client.response(1).await;
    assert_eq!(data(&frames), message(b"more than ten bytes")[10..]);
    assert!(has(&frames, "grpc-status", "13"));
}

#[tokio::test]
async fn a_cancelled_call_is_closed() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call(NEVER_PATH))).await;
    client.send(&frame(RST_STREAM, 0, 1, &Reason::CANCEL.0.to_be_bytes())).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    assert_eq!(client.events.open_calls(), 0);
    let responder =
        client.events.responders.lock().expect("no test fails in it").pop().expect("one");
    assert!(responder.is_closed());
}

#[tokio::test(start_paused = true)]
async fn the_handler_receives_lengths_and_statuses() {
    let mut client = Client::open(Options::default()).await;
    client.call(1, ECHO_PATH, &message(b"hello")).await;
    client.response(1).await;
    let head = call_with(NEVER_PATH, &[("grpc-timeout", "1S")]);
    client.send(&frame(HEADERS, END_HEADERS, 3, &head)).await;
    client.response(3).await;
    client.send(&frame(HEADERS, END_HEADERS, 5, &call(NEVER_PATH))).await;
    client.send(&frame(RST_STREAM, 0, 5, &Reason::CANCEL.0.to_be_bytes())).await;
    client.send(&frame(HEADERS, END_HEADERS, 7, &call("/t.T/Dropped"))).await;
    client.send(&frame(DATA, END_STREAM, 7, &message(b"x"))).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    let events = &client.events;
    assert_eq!(*events.sent.lock().expect("no test fails in it"), [5]);
    let codes = events.codes.lock().expect("no test fails in it").clone();
    assert_eq!(codes[..3], [Code::Ok, Code::DeadlineExceeded, Code::Cancelled]);
}

#[tokio::test]
async fn another_thread_can_respond() {
    let mut client = Client::open(Options::default()).await;
    let ids: Vec<u32> = (0..20).map(|index| 2 * index + 1).collect();
    for id in &ids {
        client.send(&frame(HEADERS, END_HEADERS | END_STREAM, *id, &call(NEVER_PATH))).await;
    }
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    let responders =
        std::mem::take(&mut *client.events.responders.lock().expect("no test fails in it"));
    assert_eq!(responders.len(), ids.len());
    let thread = std::thread::spawn(move || {
        for responder in responders {
            responder.send(Bytes::from_static(b"a"));
            responder.clone().send(Bytes::from_static(b"b"));
            responder.finish(Status::new(Code::Aborted, "100% done"));
        }
    });
    for id in ids {
        let frames = client.response(id).await;
        assert_eq!(data(&frames), [message(b"a"), message(b"b")].concat());
        assert!(has(&frames, "grpc-status", "10") && has(&frames, "grpc-message", "100%25 done"));
    }
    thread.join().expect("it does not panic");
}

#[tokio::test]
async fn a_producer_waits_for_a_slow_client() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(SETTINGS, 0, 0, &setting(4, 100))).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call(NEVER_PATH))).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    let responder =
        client.events.responders.lock().expect("no test fails in it").pop().expect("one");
    let produced = tokio::spawn(async move {
        for index in 0..50_u8 {
            responder.send(Bytes::from(vec![index; 95]));
            let drained = |cx: &mut std::task::Context<'_>| {
                if responder.wake_when_drained(200, cx.waker()) {
                    std::task::Poll::Pending
                } else {
                    std::task::Poll::Ready(())
                }
            };
            std::future::poll_fn(drained).await;
            assert!(responder.queued_bytes() <= 200);
        }
        responder.finish(Status::OK);
    });
    let mut received_bytes = 0;
    while received_bytes < 5000 {
        let part = client.wait_for(|frame| frame.kind == DATA).await;
        received_bytes += part.payload.len();
        let by = u32::try_from(part.payload.len()).expect("a frame is short").to_be_bytes();
        client.send(&frame(WINDOW_UPDATE, 0, 1, &by)).await;
    }
    assert!(has(&client.response(1).await, "grpc-status", "0"));
    produced.await.expect("it does not panic");
}

#[tokio::test(start_paused = true)]
async fn a_silent_client_is_pinged_and_disconnected() {
    let options = Options {
        keepalive_interval: Duration::from_secs(10),
        keepalive_timeout: Duration::from_secs(5),
        ..Options::default()
    };
    let mut client = Client::open(options).await;
    let started = tokio::time::Instant::now();
    let ping = client.wait_for(|frame| frame.kind == PING).await;
    assert_eq!((ping.flags, started.elapsed().as_secs()), (0, 10));
    client.send(&frame(PING, ACK, 0, &ping.payload)).await;
    client.wait_for(|frame| frame.kind == PING).await;
    assert_eq!(started.elapsed().as_secs(), 20);
    assert_eq!(client.next().await, None, "nothing more is said");
    assert_eq!(started.elapsed().as_secs(), 25);
    assert!(matches!(client.close().await, Err(Error::TimedOut { .. })));
}

#[tokio::test(start_paused = true)]
async fn the_handshake_has_a_timeout() {
    let options = || Options { handshake_timeout: Duration::from_secs(7), ..Options::default() };
    let mut client = Client::connect(options());
    while client.next().await.is_some() {}
    assert!(matches!(client.close().await, Err(Error::TimedOut { .. })));
    let mut client = Client::connect(options());
    client.send(PREFACE).await;
    client.send(&frame(SETTINGS, 0, 0, b"")).await;
    while client.next().await.is_some() {}
    assert!(matches!(client.close().await, Err(Error::TimedOut { .. })));
}

/// Sends a ping. Returns an error if the server closes the connection.
async fn ping(client: &mut Client) -> Result<(), (Reason, String)> {
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    let response = client.wait_for(|frame| matches!(frame.kind, PING | GOAWAY)).await;
    if response.kind == PING {
        // After too many early pings, the GOAWAY follows the reply.
        client.send(&frame(SETTINGS, 0, 0, b"")).await;
        let next = client.wait_for(|frame| matches!(frame.kind, SETTINGS | GOAWAY)).await;
        if next.kind == SETTINGS {
            return Ok(());
        }
        return Err((Reason(next.number(4)), String::from_utf8_lossy(&next.payload[8..]).into()));
    }
    Err((Reason(response.number(4)), String::from_utf8_lossy(&response.payload[8..]).into()))
}

#[tokio::test(start_paused = true)]
async fn clients_that_ping_too_often_are_disconnected() {
    let options = Options { ping_interval_min: Duration::from_secs(5), ..Options::default() };
    let too_many = Err((Reason::ENHANCE_YOUR_CALM, "too_many_pings".to_owned()));
    // With an open call, a ping is allowed every five seconds.
    let mut client = Client::open(options.clone()).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call(NEVER_PATH))).await;
    for _ in 0..5 {
        assert_eq!(ping(&mut client).await, Ok(()));
        tokio::time::advance(Duration::from_secs(5)).await;
    }
    assert_eq!(ping(&mut client).await, Ok(()));
    assert_eq!(ping(&mut client).await, Ok(()), "a strike");
    assert_eq!(ping(&mut client).await, Ok(()), "another");
    assert_eq!(ping(&mut client).await, too_many);
    // Without an open call, a ping is allowed every two hours.
    let mut client = Client::open(options).await;
    for _ in 0..3 {
        assert_eq!(ping(&mut client).await, Ok(()));
        tokio::time::advance(Duration::from_secs(60)).await;
    }
    // A response resets the count of early pings.
    client.call(1, ECHO_PATH, &message(b"x")).await;
    client.response(1).await;
    for _ in 0..3 {
        assert_eq!(ping(&mut client).await, Ok(()));
    }
    assert_eq!(ping(&mut client).await, too_many);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_open_calls() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call(NEVER_PATH))).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    client.stop.take().expect("once").send(()).expect("it listens");
    let first = client.wait_for(|frame| frame.kind == GOAWAY).await;
    assert_eq!((first.number(0), first.number(4)), (u32::MAX >> 1, 0));
    let ping = client.wait_for(|frame| frame.kind == PING).await;
    // A request that was in flight is accepted. A request after the second GOAWAY is not.
    client.call(3, ECHO_PATH, &message(b"last")).await;
    assert_eq!(data(&client.response(3).await), message(b"last"));
    client.send(&frame(PING, ACK, 0, &ping.payload)).await;
    let second = client.wait_for(|frame| frame.kind == GOAWAY).await;
    assert_eq!((second.number(0), second.number(4)), (3, 0));
    client.call(5, ECHO_PATH, &message(b"too late")).await;
    let responder =
        client.events.responders.lock().expect("no test fails in it").pop().expect("one");
    responder.send_last(Bytes::from_static(b"done"));
    assert_eq!(data(&client.response(1).await), message(b"done"));
    while let Some(frame) = client.next().await {
        assert_ne!(frame.id, 5, "it is not answered");
    }
    client.close().await.expect("a graceful end");
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_is_closed_gracefully() {
    let options = Options { idle_max: Some(Duration::from_secs(9)), ..Options::default() };
    let mut client = Client::open(options).await;
    client.call(1, ECHO_PATH, &message(b"x")).await;
    client.response(1).await;
    let started = tokio::time::Instant::now();
    client.wait_for(|frame| frame.kind == GOAWAY).await;
    assert_eq!(started.elapsed().as_secs(), 9);
    // The client does not acknowledge the ping that follows the first GOAWAY, so the second GOAWAY
    // follows after a timeout.
    client.wait_for(|frame| frame.kind == GOAWAY).await;
    assert_eq!(started.elapsed().as_secs(), 10);
    assert_eq!(client.next().await, None);
    client.close().await.expect("a graceful end");
}

#[tokio::test]
async fn open_calls_are_finished_after_a_goaway_of_the_client() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call(NEVER_PATH))).await;
    client.send(&frame(GOAWAY, 0, 0, &[0; 8])).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    let responder =
        client.events.responders.lock().expect("no test fails in it").pop().expect("one");
    responder.send_last(Bytes::from_static(b"done"));
    assert_eq!(data(&client.response(1).await), message(b"done"));
    assert_eq!(client.next().await, None);
    client.close().await.expect("a graceful end");
}

#[tokio::test]
async fn a_cancelled_connection_task_closes_all_calls() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call(NEVER_PATH))).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    client.server_task.abort();
    let result = (&mut client.server_task).await;
    assert!(result.expect_err("the task was cancelled").is_cancelled());
    assert_eq!(client.events.open_calls(), 0);
    let responder =
        client.events.responders.lock().expect("no test fails in it").pop().expect("one");
    assert!(responder.is_closed());
}

#[tokio::test]
async fn a_lost_connection_closes_all_calls() {
    let mut client = Client::open(Options::default()).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &call(NEVER_PATH))).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    let events = std::sync::Arc::clone(&client.events);
    assert!(client.close().await.is_err());
    assert_eq!(events.open_calls(), 0);
    let responder = events.responders.lock().expect("no test fails in it").pop().expect("one");
    assert!(responder.is_closed());
    responder.send(Bytes::from_static(b"to nobody"));
}
