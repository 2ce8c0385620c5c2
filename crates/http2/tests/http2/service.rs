//! Requests to the service: the end of their responses, and of the service's future.

use crate::support::*;
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::{Body as _, Frame as BodyFrame};
use http_body_util::{BodyExt as _, Full, StreamBody};
use quorate_http2::{Body, Options, Reason, Service};
use std::io;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

async fn open(service: impl Service) -> Client {
    Client::connect_to(Options::default(), service).handshake().await
}

/// Encodes the header block of a request for the service.
fn request(method: &str) -> Vec<u8> {
    block(&[(":method", method), (":scheme", "http"), (":path", "/")])
}

#[tokio::test]
async fn a_response_to_head_has_the_length_but_no_body() {
    let service = |_: Request<Body>| async { Response::new(Full::new(Bytes::from("text"))) };
    let mut client = open(service).await;
    for (id, method, body) in [(1, "HEAD", ""), (3, "GET", "text")] {
        client.send(&frame(HEADERS, END_HEADERS | END_STREAM, id, &request(method))).await;
        let frames = client.response(id).await;
        // `content-length`, by its index in the static table.
        let length = frames[0].payload.windows(4).any(|bytes| bytes == b"\x0f\x0d\x014");
        assert!(length, "{method}: {frames:?}");
        assert_eq!(frames[0].ends(), body.is_empty());
        assert_eq!(data(&frames), body.as_bytes());
    }
}

#[tokio::test]
async fn the_trailers_of_a_response_follow_its_body() {
    let service = |_: Request<Body>| async {
        let trailers = [(HeaderName::from_static("x-sum"), HeaderValue::from_static("7"))];
        let trailers = HeaderMap::from_iter(trailers);
        let frames = [BodyFrame::data(Bytes::from("text")), BodyFrame::trailers(trailers)];
        Response::new(StreamBody::new(stream::iter(frames.map(io::Result::Ok))))
    };
    let mut client = open(service).await;
    // The second response waits for its window.
    for (id, window) in [(1, 100), (3, 2)] {
        client.send(&frame(SETTINGS, 0, 0, &setting(4, window))).await;
        client.send(&frame(HEADERS, END_HEADERS | END_STREAM, id, &request("GET"))).await;
        client.send(&frame(WINDOW_UPDATE, 0, id, &100_u32.to_be_bytes())).await;
        let frames = client.response(id).await;
        assert_eq!(data(&frames), b"text");
        let last = frames.last().expect("trailers");
        assert!(last.ends() && has(std::slice::from_ref(last), "x-sum", "7"), "{frames:?}");
    }
}

/// A request for a lock can wait for hours.
#[tokio::test]
async fn a_service_that_keeps_a_part_of_a_body_does_not_keep_the_read_buffer() {
    let service = |mut request: Request<Body>| async move {
        let part = request.body_mut().frame().await.expect("a part").expect("no error");
        let part = part.into_data().expect("no trailers");
        let is_alone = part.is_unique();
        Response::new(Full::new(Bytes::from(format!("{part:?} {is_alone}"))))
    };
    let mut client = open(service).await;
    client.send(&frame(HEADERS, END_HEADERS, 1, &request("POST"))).await;
    client.send(&frame(DATA, END_STREAM, 1, b"name")).await;
    assert_eq!(data(&client.response(1).await), b"b\"name\" true");
}

#[tokio::test]
async fn unread_bodies_that_have_left_the_connection_window_do_not_block_other_calls() {
    let (sender, mut bodies) = mpsc::channel(1);
    let service = move |request: Request<Body>| {
        sender.try_send(request.into_body()).expect("the test has taken the previous body");
        std::future::pending::<Response<Full<Bytes>>>()
    };
    let options = Options { stream_window: 65_535, connection_window: 100_000, ..<_>::default() };
    let mut client = Client::connect_to(options, service).handshake().await;
    let part = [0; 16_000];

    // The bodies have twice the size of the window. The server would end the connection if they exceeded it.
    let mut unread = Vec::new();
    for id in [1, 5, 9, 13, 17, 21] {
        client.send(&frame(HEADERS, END_HEADERS, id, &request("POST"))).await;
        client.send(&frame(DATA, 0, id, &part)).await;
        let body = bodies.recv().await.expect("the service has the request");
        body.leave_connection_window();
        unread.push(body);

        client.call(id + 2, "/t.T/Echo", &message(b"small")).await;
        assert_eq!(data(&client.response(id + 2).await), message(b"small"));
        client.send(&frame(DATA, 0, id, &part)).await;
    }

    // The window of a stream reopens only when the service reads.
    client.send(&frame(DATA, 0, 1, &part)).await;
    for _ in 0..3 {
        unread[0].frame().await.expect("a part").expect("no error");
    }
    let update = client.wait_for(|frame| frame.kind == WINDOW_UPDATE && frame.id != 0).await;
    assert_eq!((update.id, update.number(0)), (1, 48_000));
}

#[tokio::test]
async fn the_service_receives_the_length_and_the_trailers_of_a_request() {
    let service = |request: Request<Body>| async move {
        let body = request.into_body();
        let text = format!("{:?} {body:?}", body.size_hint().exact());
        let trailers = body.collect().await.expect("a complete body").trailers().cloned();
        Response::new(Full::new(Bytes::from(format!("{text} {trailers:?}"))))
    };
    let mut client = open(service).await;
    let head = [request("POST"), block(&[("content-length", "4")])].concat();
    client.send(&frame(HEADERS, END_HEADERS, 1, &head)).await;
    client.send(&frame(DATA, 0, 1, b"text")).await;
    client.send(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &block(&[("x-sum", "7")]))).await;
    let text = String::from_utf8(data(&client.response(1).await)).expect("text");
    assert_eq!(text, "Some(4) Body { ended: false, .. } Some({\"x-sum\": \"7\"})");
    client.send(&frame(HEADERS, END_HEADERS | END_STREAM, 3, &request("GET"))).await;
    let text = String::from_utf8(data(&client.response(3).await)).expect("text");
    assert_eq!(text, "Some(0) Body { ended: true, .. } None");
}

/// The service can be written for HTTP/1 as well.
#[tokio::test]
async fn fields_and_frames_without_a_use_in_http2_are_omitted() {
    let service = |_: Request<Body>| async {
        let frames = ["", "te", "", "xt"].map(|part| BodyFrame::data(Bytes::from(part)));
        let response = Response::builder().header("date", "today").header("connection", "close");
        let response = response.header("transfer-encoding", "chunked");
        response.body(StreamBody::new(stream::iter(frames.map(io::Result::Ok)))).expect("valid")
    };
    let mut client = open(service).await;
    client.send(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &request("GET"))).await;
    let frames = client.response(1).await;
    // `:status` and `date`, by their indexes in the static table.
    assert_eq!(frames[0].payload[..], b"\x88\x0f\x12\x05today"[..]);
    let parts: Vec<_> = frames[1..].iter().map(|frame| &frame.payload[..]).collect();
    assert_eq!(parts, [&b"te"[..], b"xt", b""]);
}

#[tokio::test]
async fn a_failed_response_resets_only_its_stream() {
    let service = |request: Request<Body>| async move {
        assert_ne!(request.method(), "PUT", "the service panics, as this test intends");
        let mut frames = vec![Ok(BodyFrame::data(Bytes::from("text")))];
        if request.method() == "POST" {
            frames.push(Err(io::Error::other("the disk failed")));
        }
        Response::new(StreamBody::new(stream::iter(frames)))
    };
    let mut client = open(service).await;
    for (id, method, received) in [(1, "POST", "text"), (3, "PUT", "")] {
        client.send(&frame(HEADERS, END_HEADERS | END_STREAM, id, &request(method))).await;
        let frames = client.response(id).await;
        let last = frames.last().expect("a reset");
        assert_eq!((last.kind, last.number(0)), (RST_STREAM, Reason::INTERNAL_ERROR.0), "{method}");
        assert_eq!(data(&frames), received.as_bytes());
    }
    client.send(&frame(HEADERS, END_HEADERS | END_STREAM, 5, &request("GET"))).await;
    assert_eq!(data(&client.response(5).await), b"text");
}

#[tokio::test]
async fn the_future_of_a_cancelled_request_is_dropped() {
    let (dropped, mut is_dropped) = mpsc::channel::<()>(1);
    let service = move |_: Request<Body>| {
        let dropped = dropped.clone();
        async move {
            dropped.closed().await;
            Response::new(Full::new(Bytes::new()))
        }
    };
    let mut client = open(service).await;
    client.send(&frame(HEADERS, END_HEADERS | END_STREAM, 1, &request("GET"))).await;
    client.send(&frame(PING, 0, 0, &[0; 8])).await;
    client.wait_for(|frame| frame.kind == PING).await;
    client.send(&frame(RST_STREAM, 0, 1, &Reason::CANCEL.0.to_be_bytes())).await;
    // One sender remains in the service, until the connection ends.
    let remaining = async {
        while is_dropped.sender_strong_count() > 1 {
            tokio::task::yield_now().await;
        }
    };
    timeout(TEST_TIMEOUT, remaining).await.expect("the future is dropped");
    client.close().await.expect("a graceful end");
    assert_eq!(is_dropped.recv().await, None);
}

#[tokio::test]
async fn the_body_of_an_aborted_request_ends_with_the_reason() {
    for reason in [Reason::CANCEL, Reason::INTERNAL_ERROR] {
        let (sender, result) = oneshot::channel();
        let mut sender = Some(sender);
        let service = move |request: Request<Body>| {
            let sender = sender.take().expect("one request");
            async move {
                let body = request.into_body().collect().await;
                sender.send(body.map(|body| body.to_bytes())).expect("the test waits for it");
                Response::new(Full::new(Bytes::new()))
            }
        };
        let mut client = open(service).await;
        client.send(&frame(HEADERS, END_HEADERS, 1, &request("POST"))).await;
        client.send(&frame(DATA, 0, 1, b"a part")).await;
        client.send(&frame(PING, 0, 0, &[0; 8])).await;
        client.wait_for(|frame| frame.kind == PING).await;
        client.send(&frame(RST_STREAM, 0, 1, &reason.0.to_be_bytes())).await;
        let body = timeout(TEST_TIMEOUT, result).await.expect("in time").expect("a result");
        assert_eq!(body.expect_err("the body is incomplete").reason, reason);
    }
}

#[tokio::test]
async fn an_authority_that_is_a_url_is_accepted_as_in_go() {
    let service = |request: Request<Body>| async move {
        let host = request.headers().get("host").map(|host| host.to_str().unwrap_or("").to_owned());
        Response::new(Full::new(Bytes::from(format!("{} {host:?}", request.uri()))))
    };
    let mut client = open(service).await;
    for (id, authority, expected) in [
        (1, "127.0.0.1:2379", "http://127.0.0.1:2379/ None"),
        (3, "http://127.0.0.1:2379", "/ Some(\"http://127.0.0.1:2379\")"),
        (5, "", "/ None"),
    ] {
        let head = [request("GET"), block(&[(":authority", authority)])].concat();
        client.send(&frame(HEADERS, END_HEADERS | END_STREAM, id, &head)).await;
        assert_eq!(data(&client.response(id).await), expected.as_bytes(), "{authority}");
    }
}
