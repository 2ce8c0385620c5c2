//! Tests the client's flow-control windows as a server sees them, responses that are not gRPC, and closed connections.

use super::{CLIENT_CONNECTION_WINDOW_BYTES, CLIENT_STREAM_WINDOW_BYTES, Connection, PingSettings};
use crate::testing::{download, millis};
use crate::{Code, Config};
use bytes::Bytes;
use fake_server::FakeServer;
use http::HeaderMap;
use net::{Address, Dialer};
use tokio::io::DuplexStream;
use tokio::time::sleep;

/// Returns the number of bytes that a server can send before the client reads them.
async fn window() -> usize {
    // The client starts to download a snapshot, but never reads it. `stream` is the server's end of the response.
    let (_unread, mut stream, _connection) = download().await;
    // Request more than any window in the test, so that the smaller one of the two windows determines the capacity.
    stream.reserve_capacity(200_000);
    // The test clock is paused, so all messages have arrived after this pause.
    sleep(millis(1)).await;
    stream.capacity()
}

#[tokio::test(start_paused = true)]
async fn servers_can_send_as_much_as_the_windows_permit() {
    let _stream_limit = CLIENT_STREAM_WINDOW_BYTES.set(1000);
    let _connection_limit = CLIENT_CONNECTION_WINDOW_BYTES.set(100_000);
    assert_eq!(window().await, 1000);
    let _stream_limit = CLIENT_STREAM_WINDOW_BYTES.set(150_000);
    assert_eq!(window().await, 100_000);
}

/// Responds to all calls with this HTTP status, like a load balancer that cannot reach any member.
async fn serve_status(stream: DuplexStream, status: u16) {
    let mut connection =
        h2::server::handshake(stream).await.expect("the HTTP/2 handshake succeeds");
    while let Some(Ok((_, mut respond))) = connection.accept().await {
        let response = http::Response::builder().status(status).body(()).expect("a valid status");
        respond.send_response(response, true).expect("the client waits for the response");
    }
}

#[tokio::test(start_paused = true)]
async fn http_errors_have_a_grpc_code() {
    for (status, code) in [
        (401, Code::Unauthenticated),
        (403, Code::PermissionDenied),
        (404, Code::Unimplemented),
        (429, Code::Unavailable),
        (503, Code::Unavailable),
        (500, Code::Unknown),
    ] {
        let client = Config::in_process(move || {
            let (near, far) = tokio::io::duplex(1 << 16);
            tokio::spawn(serve_status(far, status));
            near
        });
        let client = client.connect().expect("valid settings");
        let error = client.put("a", "1").await.expect_err("the HTTP status is an error");
        assert_eq!(error.code(), code, "{status}: {error}");
    }
}

/// A request that fails because its connection was already closed is marked as `unprocessed`. The client can then
/// retry the request, even if it is not idempotent.
#[tokio::test]
async fn a_request_on_a_closed_connection_is_unprocessed() {
    let server = FakeServer::default();
    let member = server.clone();
    let dialer = Dialer::in_process(move || member.open());
    let address = Address::parse("http://a.test:1").expect("the URL is valid");
    let stream =
        dialer.connect(&address, millis(10_000)).await.expect("the server accepts the connection");
    let pings = PingSettings { interval: millis(10_000), timeout: millis(10_000) };
    let opened = Connection::open(stream, &address, &"http://a.test:1".into(), pings, false).await;
    let (connection, run_connection) = opened.expect("the server responds");
    server.disconnect();
    run_connection.await;
    let result = connection.unary("/a.B/C", HeaderMap::new(), Bytes::new()).await;
    assert!(result.is_err_and(|failure| failure.unprocessed));
}

/// On an overloaded machine, the client can stall for longer than the time limit of a ping.
#[tokio::test(start_paused = true)]
async fn a_stall_of_the_client_does_not_close_a_working_connection() {
    let server = FakeServer::default();
    let dialer = Dialer::in_process(move || server.open());
    let address = Address::parse("http://a.test:1").expect("the URL is valid");
    let stream =
        dialer.connect(&address, millis(10_000)).await.expect("the server accepts the connection");
    let pings = PingSettings { interval: millis(50), timeout: millis(100) };
    let opened = Connection::open(stream, &address, &"http://a.test:1".into(), pings, false).await;
    let (connection, run_connection) = opened.expect("the server responds");
    let _call = connection.shared.calls.start();
    let mut run_connection = Box::pin(run_connection);
    // The second poll starts a ping, and the third one follows its time limit.
    for stall in [0, 60, 1000] {
        sleep(millis(stall)).await;
        assert_eq!(futures_util::FutureExt::now_or_never(&mut run_connection), None);
    }
    assert!(tokio::time::timeout(millis(1000), run_connection).await.is_err());
}
