//! The clients of a member that has not caught up (`call/admission.rs`).

use super::{TIMEOUT, with_json};
use crate::call::admission::Audience;
use crate::connection::{Api, Client};
use crate::testing::Member;
use bytes::Bytes;
use grpc::PREFACE;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The time for which a test expects no response.
const SILENCE: Duration = Duration::from_millis(100);

/// A port of a member that serves only tools.
#[derive(Clone)]
struct Port {
    api: Api,
    stop: watch::Sender<bool>,
}

impl Port {
    fn new(member: &Member) -> (Self, watch::Sender<Audience>) {
        let (sender, audience) = watch::channel(Audience::Tools);
        let api = with_json(member).with_audience(audience);
        (Self { api, stop: watch::Sender::new(false) }, sender)
    }

    /// Returns the client's end of a new connection, and the task that serves it.
    fn connect(&self, secure: bool) -> (DuplexStream, JoinHandle<()>) {
        let (stream, server) = duplex(64 << 10);
        let (api, stopping) = (self.api.clone(), self.stop.subscribe());
        let client = Client { secure, ..Client::default() };
        (stream, tokio::spawn(async move { api.serve(server, client, stopping).await }))
    }

    async fn send(&self, secure: bool, bytes: &[u8]) -> (DuplexStream, JoinHandle<()>) {
        let (mut stream, serving) = self.connect(secure);
        stream.write_all(bytes).await.expect("the server reads");
        (stream, serving)
    }
}

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let len = u16::try_from(payload.len()).expect("a short frame").to_be_bytes();
    [&[0, len[0], len[1], kind, flags, 0, 0, 0, stream], payload].concat()
}

/// Returns the preface, and an ordinary value of `SETTINGS_MAX_CONCURRENT_STREAMS`.
fn handshake() -> Vec<u8> {
    [&PREFACE[..], &frame(4, 0, 0, &[0, 3, 0, 0, 0, 100])].concat()
}

/// Returns a put of the key "a" by a client that does not wait for the server's settings.
fn grpc_put() -> Vec<u8> {
    // In HPACK: `:method` POST, `:scheme` http, `:path`, and `content-type`.
    let fields = b"\x83\x86\x04\x14/etcdserverpb.KV/Put\x0f\x10\x10application/grpc";
    [handshake(), frame(1, 4, 1, fields), frame(0, 1, 1, b"\0\0\0\0\x03\x0a\x01a")].concat()
}

fn json_put(value_len: usize) -> Vec<u8> {
    let body = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "A".repeat(value_len));
    format!("POST /v3/kv/put HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        .into()
}

/// Returns requests that wait, each with whether it uses TLS.
fn waiting_puts() -> Vec<(bool, Vec<u8>)> {
    // Frames of an unknown type are ignored.
    let talkative = [grpc_put(), frame(99, 0, 0, &[0; 16_000]).repeat(20)].concat();
    let web_socket = b"GET /v3/kv/put HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\n\
        upgrade: websocket\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n\
        \x81\x8e\0\0\0\0{\"key\":\"YQ==\"}";
    vec![
        (false, grpc_put()),
        (true, grpc_put()),
        (false, talkative),
        (false, json_put(4)),
        (false, json_put(400_000)),
        (false, web_socket.to_vec()),
    ]
}

#[tokio::test]
async fn ordinary_clients_receive_nothing_until_the_member_has_caught_up() {
    let member = Member::start().await;
    for (secure, request) in
        [(false, handshake()), (true, handshake()), (false, grpc_put()), (false, json_put(4))]
    {
        let (port, audience) = Port::new(&member);
        let (mut stream, _) = port.send(secure, &request).await;
        timeout(SILENCE, stream.read_u8()).await.expect_err("the client waits");
        audience.send_replace(Audience::All);
        timeout(TIMEOUT, stream.read_u8())
            .await
            .expect("the wait ends")
            .expect("the connection is open");
    }
    member.server.stop().await;
}

#[tokio::test]
async fn waiting_calls_run_once_the_member_has_caught_up() {
    let member = Member::start().await;
    for (secure, request) in waiting_puts() {
        let ((port, audience), before) = (Port::new(&member), member.server.revision());
        let _connection = port.send(secure, &request).await;
        sleep(SILENCE).await;
        assert_eq!(member.server.revision(), before, "{} bytes, TLS: {secure}", request.len());
        audience.send_replace(Audience::All);
        testkit::eventually("the put is applied", async || member.server.revision() > before).await;
    }
    member.server.stop().await;
}

#[tokio::test]
async fn a_waiting_call_ends_with_its_client() {
    let member = Member::start().await;
    let ((port, audience), before) = (Port::new(&member), member.server.revision());
    for (secure, request) in waiting_puts() {
        let (stream, serving) = port.send(secure, &request).await;
        sleep(SILENCE).await;
        drop(stream);
        timeout(TIMEOUT, serving).await.expect("the connection ends").expect("no panic");
    }
    // Each connection has a receiver, and so has the port.
    testkit::eventually("no connection remains", async || audience.receiver_count() == 1).await;
    audience.send_replace(Audience::All);
    sleep(SILENCE).await;
    assert_eq!(member.server.revision(), before);
    member.server.stop().await;
}

#[tokio::test]
async fn tools_are_served_and_other_clients_of_quorate_wait() {
    let member = Member::start().await;
    for secure in [false, true] {
        let (port, _audience) = Port::new(&member);
        let config = client::Config::in_process(move || port.connect(secure).0);
        let tool = config.clone().allow_old().connect().expect("valid settings");
        tool.status().await.expect("a tool is served");
        tool.get("a").serializable().await.expect("also its frequent calls");
        let ordinary = config.timeout(SILENCE).connect().expect("valid settings");
        ordinary.get("a").serializable().await.expect_err("it waits");
    }
    member.server.stop().await;
}

#[tokio::test]
async fn probes_and_metrics_are_served_with_both_versions_of_http() {
    let member = Member::start().await;
    let (port, _audience) = Port::new(&member);
    for path in ["/livez", "/health?serializable=true", "/metrics", "/version"] {
        let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n");
        let (mut stream, _) = port.send(false, request.as_bytes()).await;
        let mut status = [0; 12];
        timeout(TIMEOUT, stream.read_exact(&mut status))
            .await
            .expect("no wait")
            .expect("a response");
        assert_eq!(&status, b"HTTP/1.1 200", "{path}");

        let handshake = h2::client::Builder::new().handshake::<_, Bytes>(port.connect(true).0);
        let (mut sender, connection) = handshake.await.expect("the pipe has space");
        let request = http::Request::get(format!("https://a{path}")).body(()).expect("a valid URL");
        let (response, _) = sender.send_request(request, true).expect("a new stream");
        tokio::spawn(connection);
        let response = timeout(TIMEOUT, response).await.expect("no wait").expect("a response");
        assert_eq!(response.status(), 200, "{path}");
    }
    member.server.stop().await;
}
