//! Tests a connection's task with a transport that accepts or returns only a part of the data at a time.
//!
//! The arguments of `frame` are the type, the flags, the stream id and the payload.
//!
//! `driver.stream` is the transport, not an HTTP/2 stream. Its field `space` is the number of bytes that it still
//! accepts: `Some(0)` is a client that does not read, and `None` is no limit.

use super::*;

/// Returns the frames that were written since the last call.
pub(super) fn written(transport: &mut RecordingTransport) -> Vec<Frame> {
    let mut bytes = BytesMut::from(&std::mem::take(&mut transport.written)[..]);
    let frames = std::iter::from_fn(|| Frame::take(&mut bytes)).collect();
    assert!(bytes.is_empty(), "the output ends within a frame");
    frames
}

/// Opens a connection with large flow-control windows, and starts a call on stream 1 to which the handler does not
/// respond. Returns the handle with which the test sends the responses.
async fn start_call<F: Service>(
    driver: &mut Driver<RecordingTransport, TestHandler, F>,
) -> crate::Responder<Bytes> {
    let window = frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 24).to_be_bytes());
    let call = frame(HEADERS, END_HEADERS, 1, &call("/t.T/Never"));
    // Setting 4 is `SETTINGS_INITIAL_WINDOW_SIZE`.
    let settings = frame(SETTINGS, 0, 0, &setting(4, 1 << 24));
    driver.stream.input.push_back([preface(), settings, window, call].concat());
    poll_once(driver).await;
    written(&mut driver.stream);
    driver
        .handler
        .events
        .responders
        .lock()
        .expect("the mutex is not poisoned")
        .pop()
        .expect("a call is open")
}

#[tokio::test]
async fn input_that_was_read_before_the_start_is_processed() {
    let head = frame(HEADERS, END_HEADERS, 1, &call("/t.T/Echo"));
    let body = frame(DATA, END_STREAM, 1, &message(b"x"));
    let already_read = BytesMut::from(&[preface(), head, body].concat()[..]);
    let mut driver = driver_with([], already_read, Options::default());
    poll_once(&mut driver).await;
    let frames = written(&mut driver.stream);
    assert_eq!(data(&frames), message(b"x"));
    assert!(has(&frames, "grpc-status", "0"));
}

#[tokio::test]
async fn an_incomplete_frame_is_kept_while_the_connection_is_idle() {
    let _limits = [READ_BUFFER_BYTES_MIN.set(100), READ_BUFFER_BYTES_MAX.set(350)];
    // Ten frames of an unknown type, with 100 bytes each, make the read buffer grow. An idle connection frees a grown
    // buffer, but must not do so while the buffer contains the first part of the ping.
    let ignored = frame(0x77, 0, 0, &[0; 91]).repeat(10);
    let ping = frame(PING, 0, 0, b"8 bytes.");
    let (first, second) = ping.split_at(12);
    let mut driver = driver([[&preface(), &ignored, first].concat()]);
    poll_once(&mut driver).await;
    // `read_bytes` is the space that the task reserves in its buffer for a read.
    assert!(driver.read_bytes > 100, "the buffer has grown");
    written(&mut driver.stream);
    driver.stream.input.push_back(second.to_vec());
    poll_once(&mut driver).await;
    let frames = written(&mut driver.stream);
    assert_eq!(frames.iter().map(|frame| &frame.payload[..]).collect::<Vec<_>>(), [b"8 bytes."]);
}

#[tokio::test]
async fn end_of_input_within_a_frame_is_an_error() {
    let ping = frame(PING, 0, 0, &[0; 8]);
    // The whole ping has 17 bytes. The empty piece of input is the end of the connection.
    for (len, is_graceful) in [(17, true), (16, false), (1, false)] {
        let mut driver = driver([[&preface(), &ping[..len]].concat(), Vec::new()]);
        let result = poll_fn(|cx| driver.poll(cx)).await;
        assert_eq!(result.is_ok(), is_graceful, "{len} bytes of 17: {result:?}");
    }
}

#[tokio::test]
async fn a_blocked_flush_is_retried_after_the_response_has_ended() {
    let mut driver = driver([]);
    let responder = start_call(&mut driver).await;
    // `is_blocked` blocks only flushes. Writes still succeed.
    driver.stream.is_blocked = true;
    responder.send_last(b"x"[..].into());
    poll_once(&mut driver).await;
    assert!(has(&written(&mut driver.stream), "grpc-status", "0"));
    assert!(!driver.stream.is_flushed);
    driver.stream.is_blocked = false;
    poll_once(&mut driver).await;
    assert!(driver.stream.is_flushed);
}

/// While the output is full, the task reads nothing. If the transport then accepts all output at once, no further event
/// wakes the task. So the task must read the waiting input in the same poll.
#[tokio::test]
async fn reading_resumes_in_the_poll_that_drains_a_full_output() {
    let mut driver = driver([]);
    let responder = start_call(&mut driver).await;
    driver.stream.space = Some(0);
    while !driver.connection.is_output_full() {
        responder.send(vec![7; 16_000].into());
        poll_once(&mut driver).await;
    }
    driver.stream.input.push_back(frame(PING, 0, 0, b"8 bytes."));
    poll_once(&mut driver).await;
    assert_eq!(driver.stream.input.len(), 1, "no input is read while the output is full");
    driver.stream.space = None;
    poll_once(&mut driver).await;
    let last = written(&mut driver.stream).pop().expect("the server has written frames");
    assert_eq!((last.kind, &last.payload[..]), (PING, &b"8 bytes."[..]));
}

/// The response is larger than the output buffer, so its end is added to the output while the task writes. The task
/// must notice in the same poll that the last call has ended, and finish the shutdown.
#[tokio::test]
async fn a_shutdown_ends_with_the_last_byte_of_a_large_response() {
    let mut driver = driver([]);
    let responder = start_call(&mut driver).await;
    driver.start_shutdown();
    poll_once(&mut driver).await;
    let ping = written(&mut driver.stream).pop().expect("a ping after the GOAWAY");
    driver.stream.input.push_back(frame(PING, ACK, 0, &ping.payload));
    poll_once(&mut driver).await;
    responder.send_last(vec![7; 300_000].into());
    let polled = poll_fn(|cx| Poll::Ready(driver.poll(cx))).await;
    assert!(matches!(polled, Poll::Ready(Ok(()))), "{polled:?}");
    assert!(has(&written(&mut driver.stream), "grpc-status", "0"));
}

/// The receive window of a stream stays closed while too many of its responses are unread. The update of 30 bytes is
/// for the request: a message of 25 bytes with gRPC's prefix of 5 bytes.
#[tokio::test]
async fn a_window_is_reopened_in_the_poll_that_sends_all_unread_responses() {
    let options = Options { stream_window: 40, ..Options::default() };
    let mut driver = driver_with([], BytesMut::new(), options);
    let responder = start_call(&mut driver).await;
    driver.stream.space = Some(0);
    responder.send(vec![7; UNREAD_RESPONSE_BYTES_MAX.get() * 2].into());
    poll_once(&mut driver).await;
    driver.stream.input.push_back(frame(DATA, 0, 1, &message(&[0; 25])));
    poll_once(&mut driver).await;
    driver.stream.space = None;
    poll_once(&mut driver).await;
    let frames = written(&mut driver.stream);
    let update = frames.iter().find(|frame| (frame.kind, frame.id) == (WINDOW_UPDATE, 1));
    // `number(0)` is the `u32` at offset 0 of the payload: the increment of the window.
    assert_eq!(update.map(|frame| frame.number(0)), Some(30));
}

#[tokio::test(start_paused = true)]
async fn only_a_client_that_reads_nothing_is_disconnected() {
    let options = Options { stall_timeout: Duration::from_secs(60), ..Options::default() };
    let mut driver = driver_with([], BytesMut::new(), options);
    let responder = start_call(&mut driver).await;
    driver.stream.input.push_back(frame(SETTINGS, ACK, 0, b""));
    driver.stream.space = Some(0);
    responder.send(vec![7; 1000].into());
    poll_once(&mut driver).await;
    // The client reads one byte shortly before each timeout, which keeps the connection open. Then it stops reading.
    for _ in 0..5 {
        tokio::time::advance(Duration::from_secs(59)).await;
        driver.stream.space = Some(1);
        poll_once(&mut driver).await;
    }
    let start = Instant::now();
    let result = poll_fn(|cx| driver.poll(cx)).await;
    assert!(matches!(result, Err(Error::TimedOut { .. })), "{result:?}");
    assert_eq!(start.elapsed(), Duration::from_secs(60));
}

/// A pause guard keeps the receive window of a stream closed. Three of four guards are dropped before the task runs
/// again, and nothing wakes the task later. So a single poll must reopen all three windows.
#[tokio::test]
async fn all_streams_whose_pause_has_ended_are_reopened_at_once() {
    let ids = [1, 3, 5, 7];
    for (index, paused_id) in ids.into_iter().enumerate() {
        let options = Options { stream_window: 40, ..Options::default() };
        let mut driver = driver_with([preface()], BytesMut::new(), options);
        for id in ids {
            driver.stream.input.push_back(frame(HEADERS, END_HEADERS, id, &call("/t.T/Never")));
        }
        poll_once(&mut driver).await;
        let responders = std::mem::take(
            &mut *driver.handler.events.responders.lock().expect("the mutex is not poisoned"),
        );
        let mut pauses: Vec<_> = responders.iter().map(crate::Responder::pause).collect();
        for id in ids {
            driver.stream.input.push_back(frame(DATA, 0, id, &message(&[0; 25])));
        }
        poll_once(&mut driver).await;
        written(&mut driver.stream);
        let still_paused = pauses.remove(index);
        drop(pauses);
        poll_once(&mut driver).await;
        let frames = written(&mut driver.stream);
        let mut reopened: Vec<u32> = frames.iter().map(|frame| frame.id).collect();
        reopened.sort_unstable();
        let expected: Vec<u32> = ids.into_iter().filter(|id| *id != paused_id).collect();
        assert_eq!(reopened, expected);
        drop(still_paused);
        poll_once(&mut driver).await;
        let frames = written(&mut driver.stream);
        assert_eq!(frames.iter().map(|frame| frame.id).collect::<Vec<_>>(), [paused_id]);
    }
}

/// The request may have arrived at the end of the delay, and the client's clock may be slower by 0.1 %.
#[tokio::test(start_paused = true)]
async fn a_call_does_not_expire_before_the_deadline_of_its_client() {
    let call = call_with("/t.T/Never", &[("grpc-timeout", "5S")]);
    let mut driver = driver([[preface(), frame(HEADERS, END_HEADERS, 1, &call)].concat()]);
    driver.stream.read_delay = Some(Duration::from_secs(1));
    poll_once(&mut driver).await;
    for (millis, open_calls) in [(5004, 1), (10, 0)] {
        tokio::time::advance(Duration::from_millis(millis)).await;
        poll_once(&mut driver).await;
        assert_eq!(driver.handler.events.open_calls(), open_calls);
    }
}
