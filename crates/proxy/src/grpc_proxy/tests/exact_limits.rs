//! Tests that the proxy's timeouts, HTTP/2 flow-control windows and maximum message size take effect at exactly their
//! values. Each test overrides a limit with `set`, which lasts until the returned guard is dropped.

use super::failures::{call, with_namespace};
use super::*;
use crate::grpc_proxy::accept::{PROXY_ACCEPT_RETRY_DELAY, PROXY_OPENING_TIMEOUT, accept};
use crate::grpc_proxy::members::PROXY_CONNECTION_WINDOW_BYTES;
use crate::grpc_proxy::messages::PROXY_MESSAGE_BYTES;
use crate::grpc_proxy::pages::{PROXY_HEALTH_TIMEOUT, PROXY_METRICS_TIMEOUT};
use crate::testing::{active_times, failing_listener};
use http::Response;

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The opening timeout limits the wait for the first bytes of a new connection.
#[tokio::test(start_paused = true)]
async fn a_client_that_sends_nothing_is_disconnected_at_the_opening_timeout() {
    let proxy = with_namespace(&FakeServer::default(), "");
    let (mut stream, start) = (open(&proxy, Port::Clients), Instant::now());
    assert_eq!(stream.read(&mut [0; 8]).await.expect("the connection ends"), 0);
    assert_eq!(start.elapsed(), PROXY_OPENING_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn the_proxy_pauses_after_each_failure_to_accept_a_connection() {
    let proxy = with_namespace(&FakeServer::default(), "");
    let accepting = accept(failing_listener().await, proxy, Port::Clients);
    // The times, in milliseconds, at which the accept loop runs during the first 230 ms.
    assert_eq!(
        active_times(accepting, millis(230)).await,
        [0, 1, 2].map(|nth| nth * PROXY_ACCEPT_RETRY_DELAY.as_millis())
    );
}

#[tokio::test(start_paused = true)]
async fn health_and_metrics_requests_fail_at_their_timeouts() {
    let server = FakeServer::default();
    let proxy = with_namespace(&server, "");
    server.pause();
    for (path, limit) in [("/health", PROXY_HEALTH_TIMEOUT), ("/metrics", PROXY_METRICS_TIMEOUT)] {
        let start = Instant::now();
        // `page` returns the proxy's response to an HTTP request.
        assert!(proxy.page(&Method::GET, path).await.status().is_server_error());
        assert_eq!(start.elapsed(), limit, "{path}");
    }
}

/// Returns how many bytes flow control lets each side send to the proxy at the start of a call: `[client, member]`.
async fn windows() -> [usize; 2] {
    let (sender, mut capacities) = mpsc::channel(1);
    let dial = move || {
        let ((near, far), sender) = (duplex(1 << 20), sender.clone());
        tokio::spawn(async move {
            let mut member =
                h2::server::handshake(far).await.expect("the HTTP/2 handshake succeeds");
            let (_request, mut respond) =
                member.accept().await.expect("the proxy sends a call").expect("the call is valid");
            let response = respond.send_response(Response::new(()), false);
            let mut body = response.expect("the stream is open");
            body.reserve_capacity(1 << 20);
            // The connection must be polled to receive the size of the window.
            drop(timeout(millis(10), member.accept()).await);
            sender.send(body.capacity()).await.expect("the test holds the receiver");
        });
        near
    };
    let proxy = proxy(dial, |_| {});
    let handshake = h2::client::handshake(open(&proxy, Port::Clients)).await;
    let (mut client, connection) = handshake.expect("the HTTP/2 handshake succeeds");
    tokio::spawn(connection);
    let request = Request::post("http://local.test/v3lockpb.Lock/Lock").body(());
    let sent = client.send_request(request.expect("the request is valid"), false);
    let (_response, mut body) = sent.expect("the stream is open");
    body.reserve_capacity(1 << 20);
    sleep(millis(10)).await;
    [body.capacity(), capacities.recv().await.expect("the member gets the call")]
}

#[tokio::test(start_paused = true)]
async fn clients_and_members_may_send_as_much_as_the_windows_permit() {
    let _stream = PROXY_STREAM_WINDOW_BYTES.set(1000);
    assert_eq!(windows().await, [1000; 2]);
    // The window of the connection is the limit if it is smaller than the window of the stream.
    let _stream = PROXY_STREAM_WINDOW_BYTES.set(300_000);
    let _connection = PROXY_CONNECTION_WINDOW_BYTES.set(200_000);
    assert_eq!(windows().await, [200_000; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_message_can_have_exactly_the_maximum_length() {
    let _limit = PROXY_MESSAGE_BYTES.set(100);
    let proxy = with_namespace(&FakeServer::default(), "ns/");
    for (len, code) in [(100, Code::Ok), (101, Code::ResourceExhausted)] {
        // In the encoded message, the tag and the length of the field `key` take two bytes.
        let message = frame(&RangeRequest { key: vec![b'a'; len - 2].into(), ..<_>::default() });
        assert_eq!(message.len(), grpc::PREFIX_LEN + len);
        let (_, status) = call(&proxy, "/etcdserverpb.KV/Range", &message).await;
        assert_eq!(status.code, code, "{status:?}");
    }
}
