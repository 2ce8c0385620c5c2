//! Connections to a port with gRPC and HTTP, over a pipe.

use crate::transports::LIMITS;
use quorate_serve::http::{Access, Http};
use quorate_serve::metrics::Metrics;
use quorate_serve::{Api, Client};
use server::{Config, Server};
use std::sync::Arc;
use std::time::Duration;
use testkit::http2::{ACK, Frame, PING, frame, opening};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::watch;
use tokio::time::timeout;

/// Sends pings until the server closes the connection, at most `pings_max`. Returns the number of
/// replies.
async fn count_pings(mut stream: DuplexStream, pings_max: usize) -> usize {
    stream.write_all(&opening()).await.expect("it is taken");
    for before in 0..pings_max {
        if stream.write_all(&frame(PING, 0, 0, b"anybody?")).await.is_err() {
            return before;
        }
        loop {
            match Frame::read(&mut stream).await {
                Some(Frame { kind: PING, flags: ACK, .. }) => break,
                Some(_) => {}
                None => return before,
            }
        }
    }
    pings_max
}

/// As in etcd, pings are limited unless a port with TLS serves both gRPC and HTTP.
#[tokio::test]
async fn only_the_grpc_server_limits_pings() {
    let folder = tempfile::tempdir().expect("a place for files");
    let config = Config { data_dir: folder.path().join("data"), ..Config::default() };
    let server = Server::start(config).await.expect("it starts");
    let metrics = Arc::new(Metrics::new(false));
    let calls = Api::grpc(&server, Arc::clone(&metrics.requests), LIMITS);
    let both = calls.with_http(Http::new(server.clone(), metrics, Access::default()));
    let (_stop, stopping) = watch::channel(false);
    for (api, secure, expected) in [(&both, true, 20), (&both, false, 3), (&calls, true, 3)] {
        let (near, far) = duplex(1 << 16);
        let (api, stopping) = (api.clone(), stopping.clone());
        let client = Client { secure, ..Client::default() };
        let server_task = tokio::spawn(async move { api.serve(far, client, stopping).await });
        let answered = count_pings(near, 20).await;
        assert!(answered.abs_diff(expected) <= 1, "{answered} pings, secure: {secure}");
        server_task.await.expect("it does not panic");
    }
    server.stop().await;
}

/// `nc -N` and `socat` close their side of the connection after the request.
#[tokio::test]
async fn http1_clients_can_close_their_side_before_the_response() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let config = Config { data_dir: folder.path().join("data"), ..Config::default() };
    let server = Server::start(config).await.expect("the member starts");
    assert!(server.ready().await);
    let metrics = Arc::new(Metrics::new(false));
    let api = Api::http(Http::new(server.clone(), metrics, Access::default()), LIMITS);
    let (_stop, stopping) = watch::channel(false);
    for path in ["/metrics", "/debug/vars", "/health"] {
        let (mut near, far) = duplex(1 << 16);
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        near.write_all(request.as_bytes()).await.expect("an open pipe");
        near.shutdown().await.expect("an open pipe");
        let (api, stopping) = (api.clone(), stopping.clone());
        let serving =
            tokio::spawn(async move { api.serve(far, Client::default(), stopping).await });
        let mut response = String::new();
        let read = timeout(Duration::from_secs(8), near.read_to_string(&mut response)).await;
        read.expect("the connection ends after the response").expect("text");
        assert!(response.starts_with("HTTP/1.1 200 OK"), "{path}: {response:?}");
        serving.await.expect("no panic");
    }
    server.stop().await;
}
