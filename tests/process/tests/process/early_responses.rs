//! Responses that the server sends before it has read the whole request: the client receives them, and its connection
//! stays usable.

use prost::Message as _;
use quorate_process::{Options, Server, TIMEOUT, subject};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use testkit::http2::*;
use tokio::io::AsyncWriteExt as _;

fn connect(server: &Server) -> TcpStream {
    let stream =
        TcpStream::connect(server.client_address()).expect("the server accepts the connection");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout can be set");
    stream
}

/// Returns the status line and the body of the next response on a connection.
fn response(stream: &mut BufReader<TcpStream>) -> (String, String) {
    let mut lines = Vec::new();
    while lines.last().is_none_or(|line: &String| !line.trim().is_empty()) {
        let mut line = String::new();
        assert_ne!(
            stream.read_line(&mut line).expect("the line is readable"),
            0,
            "the response ends after {lines:?}"
        );
        lines.push(line);
    }
    let length = lines.iter().find_map(|line| line.strip_prefix("Content-Length: "));
    let length =
        length.expect("the body has a length").trim().parse().expect("the length is a number");
    let mut body = vec![0; length];
    stream.read_exact(&mut body).expect("the body is complete");
    (lines[0].trim().to_owned(), String::from_utf8(body).expect("the body is text"))
}

#[test]
fn an_http_1_connection_stays_usable_after_an_unread_body() {
    let server = Server::start(&subject(), Options::without_sync());
    let mut stream = BufReader::new(connect(&server));
    // More than fits into the buffers of a connection.
    let body = "x".repeat(12 << 20);
    for (request, expected) in [
        ("POST /nope", "404"),
        ("POST /version", "405"),
        ("POST /v3/nope", "404"),
        ("OPTIONS /v3/kv/range", "200"),
        ("GET /version", "200"),
        // The body exceeds the limit for JSON requests, and is not JSON.
        ("POST /v3/kv/put", "429"),
    ] {
        let head =
            format!("{request} HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n", body.len());
        let sent = stream.get_mut().write_all((head + &body).as_bytes());
        sent.unwrap_or_else(|error| panic!("{request}: {error}"));
        let (status, text) = response(&mut stream);
        assert!(status.contains(expected), "{request}: {status} {text}");
    }
    // A client that waits for permission to send its body gets a response instead, and no "100".
    // The server cannot know whether the body follows, and closes the connection.
    let head =
        "POST /nope HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 5\r\n\r\n";
    stream.get_mut().write_all(head.as_bytes()).expect("the connection is open");
    assert!(response(&mut stream).0.contains("404"));
    assert_eq!(
        stream.read(&mut [0]).expect("the connection is closed without a reset"),
        0,
        "the server must close the connection"
    );
}

async fn next_frame(stream: &mut tokio::net::TcpStream) -> Frame {
    tokio::time::timeout(TIMEOUT, Frame::read(stream))
        .await
        .ok()
        .flatten()
        .expect("the server sends a frame")
}

#[tokio::test]
async fn a_rejected_call_is_not_reset_before_its_message_arrives() {
    let server = Server::start(&subject(), Options::without_sync());
    let mut stream =
        tokio::net::TcpStream::connect(server.client_address()).await.expect("an open port");
    stream.write_all(&opening()).await.expect("the connection is open");
    let paths = ["/etcdserverpb.KV/Nope", "/etcdserverpb.Nope/Put", "/nope"];
    let ids = || (0..).map(|number| 2 * number + 1).zip(paths);
    for (id, path) in ids() {
        stream
            .write_all(&frame(HEADERS, END_HEADERS, id, &call(path)))
            .await
            .expect("the connection is open");
        loop {
            let Frame { kind, flags, id: stream_id, .. } = next_frame(&mut stream).await;
            assert_ne!(kind, RST_STREAM, "{path}");
            if kind == HEADERS && stream_id == id && flags & END_STREAM != 0 {
                break;
            }
        }
    }
    for (id, path) in ids() {
        stream
            .write_all(&frame(DATA, END_STREAM, id, &message(path.as_bytes())))
            .await
            .expect("the connection is open");
    }
    let range = api::etcdserverpb::RangeRequest { key: "a".into(), ..Default::default() };
    stream
        .write_all(&frame(HEADERS, END_HEADERS, 99, &call("/etcdserverpb.KV/Range")))
        .await
        .expect("the connection is open");
    stream
        .write_all(&frame(DATA, END_STREAM, 99, &message(&range.encode_to_vec())))
        .await
        .expect("the connection is open");
    loop {
        let Frame { kind, flags, id, payload } = next_frame(&mut stream).await;
        assert!(kind != RST_STREAM, "stream {id} is reset: {payload:?}");
        if id == 99 && kind == HEADERS && flags & END_STREAM != 0 {
            break;
        }
        if kind == SETTINGS || kind == PING {
            assert_eq!(id, 0);
        }
    }
}
