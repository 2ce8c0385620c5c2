//! Tests of `accept.rs`.

mod admission;
mod full_port;

use super::*;
use crate::client_stream::HALF_CLOSED_TIMEOUT;
use crate::config::Http2Limits;
use crate::http::{Access, Http};
use crate::limits::CLIENT_STOP_TIMEOUT;
use crate::metrics::Metrics;
use crate::testing::Member;
use futures_util::{SinkExt as _, StreamExt as _};
use net::{Acceptor, Endpoint, PortKind, Security, SocketOptions, self_signed};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use testkit::Logs;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_tungstenite::client_async;
use tokio_tungstenite::tungstenite::Message;
use tracing::Level;

const TIMEOUT: Duration = Duration::from_secs(20);

const LIMITS: Http2Limits = Http2Limits {
    max_concurrent_streams: u32::MAX,
    keepalive_min_time: Duration::ZERO,
    keepalive_interval: Duration::from_secs(7200),
    keepalive_timeout: Duration::from_secs(20),
};

/// An open port.
struct Port {
    permits: ConnectionPermits,
    stop: watch::Sender<bool>,
    accepting: JoinHandle<()>,
}

impl Port {
    /// Opens a port for one client.
    fn open(listener: Listener, api: Api) -> Port {
        Port::with_limit(listener, api, 1)
    }

    fn with_limit(listener: Listener, api: Api, connections_max: usize) -> Port {
        let permits = ConnectionPermits::with_limit(connections_max);
        let (stop, stopping) = watch::channel(false);
        let accepting = tokio::spawn(run(listener, permits.clone(), api, stopping));
        Port { permits, stop, accepting }
    }

    /// Waits until the port has accepted a client.
    async fn client_accepted(&self) {
        while self.permits.available() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns true once the connection of the client has ended, or false after a timeout.
    async fn client_disconnected(&self) -> bool {
        let released = async {
            while self.permits.available() == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TIMEOUT, released).await.is_ok()
    }

    async fn close(self) {
        self.stop.send(true).expect("the port is open");
        self.accepting.await.expect("the accept task does not panic");
    }
}

/// Binds a port on loopback, and returns its address.
async fn bind(security: Security) -> (Listener, String) {
    let endpoint = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let listener = Listener::bind(&endpoint, SocketOptions::default(), security).await;
    let listener = listener.expect("a free port");
    let address = listener.local_address().expect("a bound port");
    (listener, address)
}

/// Returns an API that serves gRPC and JSON for a member.
fn with_json(member: &Member) -> Api {
    let metrics = Arc::new(Metrics::new(false));
    let grpc = Api::grpc(&member.server, Arc::clone(&metrics.requests), LIMITS);
    let http = Http::new(member.server.clone(), metrics, Access::default());
    let calls = grpc.grpc_service().expect("the API has a gRPC service");
    grpc.with_http(http.with_gateway(calls))
}

#[tokio::test]
async fn a_web_socket_keeps_its_connection_permit() {
    let (member, (listener, address)) = (Member::start().await, bind(Security::Plain).await);
    let port = Port::open(listener, with_json(&member));
    let stream = TcpStream::connect(&address).await.expect("the server listens");
    let url = format!("ws://{address}/v3/watch");
    let (mut socket, _) =
        client_async(url, stream).await.expect("the WebSocket handshake succeeds");
    let create = "{\"create_request\":{\"key\":\"YQ==\"}}";
    socket.send(Message::text(create)).await.expect("an open connection");
    socket.next().await.expect("the server responds").expect("a valid message");
    assert_eq!(port.permits.available(), 0, "the web socket uses a permit");
    drop(socket);
    assert!(port.client_disconnected().await);
    port.close().await;
    member.server.stop().await;
}

/// An idle watch writes nothing, so the server cannot detect the disconnection by a failed write.
#[tokio::test]
async fn an_idle_watch_ends_when_its_client_disconnects() {
    let _limit = HALF_CLOSED_TIMEOUT.set(Duration::from_millis(100));
    let (member, (listener, address)) = (Member::start().await, bind(Security::Plain).await);
    let port = Port::open(listener, with_json(&member));
    let body = r#"{"create_request":{"key":"YQ=="}}"#;
    let whole = format!("Content-Length: {}\r\n\r\n{body}", body.len());
    let chunk = format!("Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n", body.len());
    // The third request is followed by a line feed, and the last one is incomplete.
    for rest in [whole.clone(), format!("{chunk}0\r\n\r\n"), format!("{whole}\n"), chunk] {
        let mut stream = TcpStream::connect(&address).await.expect("the server listens");
        let request = format!("POST /v3/watch HTTP/1.1\r\nHost: localhost\r\n{rest}");
        stream.write_all(request.as_bytes()).await.expect("an open connection");
        let mut response = Vec::new();
        while !response.ends_with(b"}\n\r\n") {
            response.push(stream.read_u8().await.expect("the watch is created"));
        }
        assert_eq!(port.permits.available(), 0, "the watch continues");
        drop(stream);
        assert!(port.client_disconnected().await, "the watch continues without client: {rest:?}");
    }
    port.close().await;
    member.server.stop().await;
}

/// If the server waited for handshakes, a client that only opens connections could delay the stop.
#[tokio::test]
async fn a_stopping_server_does_not_wait_for_handshakes() {
    let (member, folder) =
        (Member::start().await, tempfile::tempdir().expect("a temporary folder can be created"));
    let certificate = self_signed(folder.path(), &["127.0.0.1:0".to_owned()], 1);
    let acceptor =
        Acceptor::new(&certificate.expect("a certificate can be generated"), PortKind::Client);
    let security = Security::Tls(Arc::new(acceptor.expect("a valid certificate")));
    let (listener, address) = bind(security).await;
    let api = Api::grpc(&member.server, Arc::clone(&member.grpc.metrics), LIMITS);
    let port = Port::open(listener, api);
    let _client = TcpStream::connect(&address).await.expect("the server listens");
    timeout(TIMEOUT, port.client_accepted()).await.expect("the server accepts the client");
    tokio::time::pause();
    let stopped = timeout(Duration::from_secs(5), port.close()).await;
    tokio::time::resume();
    stopped.expect("the server stops without waiting for the handshake");
    member.server.stop().await;
}

#[tokio::test]
async fn a_stopping_server_closes_its_port_before_it_waits_for_open_requests() {
    let _limit = CLIENT_STOP_TIMEOUT.set(TIMEOUT);
    let (member, folder) =
        (Member::start().await, tempfile::tempdir().expect("a temporary folder can be created"));
    let path = folder.path().join("socket");
    let endpoint = Endpoint::Unix(path.clone());
    let listener = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let port = Port::open(listener.expect("the socket can be bound"), with_json(&member));
    let mut stream = UnixStream::connect(&path).await.expect("the server listens");
    let head =
        "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("an open connection");
    stream.read_u8().await.expect("the server requests the body");
    port.stop.send(true).expect("the port is open");
    // A listener removes the file of its socket when it is closed.
    while path.exists() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(!port.accepting.is_finished(), "the request is still open");
    port.accepting.abort();
    member.server.stop().await;
}

/// This variable is set in the process without free file descriptors.
const CHILD: &str = "QUORATE_TEST_ACCEPT";

/// The limit of open files applies to all tests of a process, so this test runs itself in a child process.
#[tokio::test]
async fn a_port_accepts_connections_after_an_error() {
    if std::env::var_os(CHILD).is_none() {
        let mut child = Command::new(std::env::current_exe().expect("the test binary has a path"));
        let name = "accept::tests::a_port_accepts_connections_after_an_error";
        child.args(["--exact", name, "--nocapture"]).env(CHILD, "1");
        let output = child.output().expect("the child process starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        // The child also succeeds if no test has this name.
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains(" 1 passed"), "{report}");
        return;
    }
    let (member, logs) = (Member::start().await, Logs::record("quorate_serve"));
    let (listener, address) = bind(Security::Plain).await;
    let _client = std::net::TcpStream::connect(address).expect("the server listens");
    let api = Api::grpc(&member.server, Arc::clone(&member.grpc.metrics), LIMITS);
    let files = Resource::RLIMIT_NOFILE;
    let (current, most) = getrlimit(files).expect("a process has limits");
    setrlimit(files, 0, most).expect("a process may lower its limit");
    let port = Port::open(listener, api);
    let accepted = async {
        while logs.take(Level::WARN).is_empty() {
            tokio::task::yield_now().await;
        }
        setrlimit(files, current, most).expect("a process may raise its limit");
        port.client_accepted().await;
    };
    timeout(TIMEOUT, accepted).await.expect("the server accepts the client");
    port.close().await;
    member.server.stop().await;
}
