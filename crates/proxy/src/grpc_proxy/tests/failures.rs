//! Tests of clients and members that disconnect or send invalid data. The last tests cover the health check with
//! authentication, requests that a leasing proxy rejects, and the log of connection errors.

use super::*;
use crate::grpc_proxy::accept::accept;
use crate::grpc_proxy::members::{KeepAlive, Members};
use crate::grpc_proxy::proxy::Proxy;
use api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderRequest, LeaderResponse, ResignRequest, ResignResponse,
};
use client::pb::watch_request::RequestUnion;
use client::pb::{LeaseKeepAliveRequest, RangeResponse, WatchCreateRequest, WatchRequest};
use grpc::Status;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::Response;
use net::{Address, Dialer, Endpoint, Listener, Security, SocketOptions};
use prost::Message as _;
use testkit::Logs;
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tracing::Level;

/// The paths of two calls that the proxy parses if it has a namespace, and otherwise forwards without parsing.
const LOCK: &str = "/v3lockpb.Lock/Lock";
const OBSERVE: &str = "/v3electionpb.Election/Observe";

/// A client's HTTP/2 connection to a proxy, which closes when this is dropped.
pub(super) struct Connection {
    sender: SendRequest<Bytes>,
    _task: JoinSet<()>,
}

impl Connection {
    /// Connects to the proxy. `window` is the client's flow-control window for each stream, in bytes.
    pub(super) async fn open(proxy: &Arc<Proxy>, window: u32) -> Connection {
        let mut builder = h2::client::Builder::new();
        let stream = open(proxy, Port::Clients);
        let handshake = builder.initial_window_size(window).handshake(stream).await;
        let (sender, connection) = handshake.expect("the HTTP/2 handshake succeeds");
        let mut task = JoinSet::new();
        task.spawn(async move { drop(connection.await) });
        Connection { sender, _task: task }
    }

    /// Starts a gRPC call with `data` as its body. If `is_end` is false, the request stays open for further data.
    pub(super) fn call(
        &mut self,
        path: &str,
        data: Bytes,
        is_end: bool,
    ) -> (ResponseFuture, SendStream<Bytes>) {
        let request = Request::post(format!("http://local.test{path}"));
        let request = request.header("content-type", "application/grpc").body(());
        let sent = self.sender.send_request(request.expect("the request is valid"), false);
        let (response, mut body) = sent.expect("the stream is open");
        body.send_data(data, is_end).expect("the stream is open");
        (response, body)
    }
}

/// Returns the data and the status of a response.
pub(super) async fn read(response: ResponseFuture) -> (Bytes, Status) {
    let response = timeout(100 * SECOND, response).await.expect("the proxy responds");
    let (head, mut body) = response.expect("the stream is open").into_parts();
    let mut all = Vec::new();
    while let Some(data) = body.data().await {
        let data = data.expect("the stream is open");
        body.flow_control().release_capacity(data.len()).expect("the data was received");
        all.extend_from_slice(&data);
    }
    let trailers = body.trailers().await.expect("the stream is open").unwrap_or(head.headers);
    (all.into(), Status::read(&trailers).expect("the response has a status"))
}

/// Makes a gRPC call with `data` as its whole body, on a new connection. Returns the data and the status of the
/// response.
pub(super) async fn call(proxy: &Arc<Proxy>, path: &str, data: &[u8]) -> (Bytes, Status) {
    let mut connection = Connection::open(proxy, 1 << 16).await;
    let (response, _body) = connection.call(path, Bytes::copy_from_slice(data), true);
    read(response).await
}

/// Returns a proxy in front of `server` whose namespace setting is `namespace`. Tests pass `""` to get a proxy without
/// a namespace.
pub(super) fn with_namespace(server: &FakeServer, namespace: &str) -> Arc<Proxy> {
    proxy(dial(server), |proxy| proxy.keys.namespace = namespace.to_owned())
}

#[tokio::test(start_paused = true)]
async fn a_namespace_rejects_the_calls_that_reveal_all_keys() {
    for namespace in ["", "ns/"] {
        let proxy = with_namespace(&FakeServer::default(), namespace);
        for method in ["Maintenance/Snapshot", "Cluster/MemberAdd", "Cluster/MemberUpdate"] {
            let (_, status) = call(&proxy, &format!("/etcdserverpb.{method}"), &[0; 5]).await;
            let is_rejected = status.code == Code::PermissionDenied;
            assert_eq!(is_rejected, !namespace.is_empty(), "{method}: {status:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn malformed_requests_are_rejected() {
    let proxy = with_namespace(&FakeServer::default(), "ns/");
    let watch = "/etcdserverpb.Watch/Watch";
    let time_to_live = "/etcdserverpb.Lease/LeaseTimeToLive";
    let [range, stream, txn] =
        ["Range", "RangeStream", "Txn"].map(|name| format!("/etcdserverpb.KV/{name}"));
    for path in [&*range, &stream, &txn, time_to_live, LOCK, watch] {
        // Each message has a prefix of five bytes that ends with its length. The rows are a message that is not valid
        // protobuf, a message that is shorter than its prefix announces, and no message.
        for (data, code, text) in [
            (&b"\0\0\0\0\x01\xff"[..], Code::Internal, "failed to decode"),
            (b"\0\0\0\0\x05a", Code::Internal, "unexpected EOF"),
            (b"", Code::Unknown, "EOF"),
        ] {
            let (_, status) = call(&proxy, path, data).await;
            if path == watch && data.is_empty() {
                // A watch stream that ends without any request is valid.
                assert_eq!(status.code, Code::Ok, "a client may request no watch");
                continue;
            }
            assert_eq!(status.code, code, "{path}: {status:?}");
            assert!(status.message.contains(text), "{path}: {status:?}");
        }
    }
    let (data, status) = call(&proxy, watch, &frame(&WatchRequest::default())).await;
    assert_eq!((data.len(), status.code), (0, Code::Ok), "an unknown request is ignored");
    let (_, status) = call(&proxy, "/v3lockpb.Lock/Another", b"").await;
    assert_eq!(status.code, Code::Unimplemented);
}

#[tokio::test(start_paused = true)]
async fn clients_with_a_namespace_receive_the_errors_of_the_members() {
    let server = FakeServer::default();
    let proxy = with_namespace(&server, "ns/");
    let client = connect(&proxy);
    let denied = || Outcome::Fail(EtcdError::PermissionDenied);
    for method in ["Range", "Txn", "LeaseTimeToLive", "Campaign"] {
        server.queue_outcome(method, denied());
    }
    let mut stream =
        client.range_stream(RangeRequest::default()).await.expect("the proxy responds");
    let campaign = "/v3electionpb.Election/Campaign";
    let candidate = CampaignRequest { name: "a".into(), ..CampaignRequest::default() };
    let errors = [
        client.get("a").await.err(),
        client.txn().then(Put::new("a", "")).await.err(),
        client.time_to_live(1, true).await.err(),
        client.call::<_, CampaignResponse>(campaign, &candidate).await.err(),
    ];
    for error in errors {
        assert!(matches!(error, Some(Error::Refused(EtcdError::PermissionDenied))), "{error:?}");
    }
    let error = stream.next().await.expect_err("the request has an empty key");
    assert!(matches!(error, Error::Refused(EtcdError::EmptyKey)), "{error}");
    // In a `CampaignResponse` and a `ResignRequest`, the namespace applies only to the field `leader`. If that field is
    // missing, the proxy forwards the message unchanged.
    let empty = CampaignResponse::default();
    server.queue_outcome("Campaign", Outcome::message(&empty));
    let response: CampaignResponse =
        client.call(campaign, &candidate).await.expect("the proxy responds");
    assert_eq!(response, empty);
    server.queue_outcome("Resign", Outcome::message(&ResignResponse::default()));
    let resign = "/v3electionpb.Election/Resign";
    let response: ResignResponse =
        client.call(resign, &ResignRequest::default()).await.expect("the proxy responds");
    assert_eq!(response, ResignResponse::default());
}

#[tokio::test(start_paused = true)]
async fn a_response_can_be_larger_than_the_window_of_its_client() {
    let server = FakeServer::default();
    server.put("ns/a", &"x".repeat(10_000));
    let proxy = with_namespace(&server, "ns/");
    let mut connection = Connection::open(&proxy, 1000).await;
    let range = frame(&RangeRequest { key: "a".into(), ..RangeRequest::default() });
    let (response, _body) = connection.call("/etcdserverpb.KV/Range", range, true);
    let (data, status) = read(response).await;
    assert_eq!(status.code, Code::Ok, "{status:?}");
    let found =
        RangeResponse::decode(data.slice(grpc::PREFIX_LEN..)).expect("the response is complete");
    assert_eq!(found.kvs[0].value.len(), 10_000);
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_path_is_rejected() {
    let proxy = with_namespace(&FakeServer::default(), "");
    let mut connection = Connection::open(&proxy, 1 << 16).await;
    let request = Request::builder().method(Method::CONNECT).uri("local.test:1").body(());
    let sent = connection.sender.send_request(request.expect("the request is valid"), true);
    let (_, status) = read(sent.expect("the stream is open").0).await;
    assert_eq!(status.message, "the request has no path");
}

#[tokio::test(start_paused = true)]
async fn a_unix_socket_path_need_not_be_a_valid_host_name() {
    let proxy = with_namespace(&FakeServer::default(), "");
    proxy.members.set(vec![Address::parse("unix:///run/my etcd.sock").expect("the URL is valid")]);
    connect(&proxy).put("a", "1").await.expect("the member responds");
}

/// Acts as a member that responds to one call with `part`, and sends no status. If `disconnects` is true, the response
/// is still open when the connection closes a second later. Otherwise, the response ends after `part`.
async fn incomplete_member(stream: DuplexStream, part: Bytes, disconnects: bool) {
    let mut member = h2::server::handshake(stream).await.expect("the HTTP/2 handshake succeeds");
    let (_request, mut respond) =
        member.accept().await.expect("the proxy sends a call").expect("the call is valid");
    let mut response = respond.send_response(Response::new(()), false).expect("the stream is open");
    response.send_data(part, !disconnects).expect("the stream is open");
    // The connection must be polled to send the data.
    drop(timeout(SECOND, member.accept()).await);
}

/// The status must be `Unavailable`, because clients retry a call with this status at another endpoint.
#[tokio::test(start_paused = true)]
async fn calls_are_unavailable_after_their_member_has_disconnected() {
    let request = frame(&LeaderRequest { name: "a".into() });
    let is_member_gone = |status: &Status| {
        status.code == Code::Unavailable && status.message == "member disconnected"
    };
    for namespace in ["", "ns/"] {
        let server = FakeServer::default();
        let proxy_to_fake = with_namespace(&server, namespace);
        // The member closes the connection when it receives the call.
        server.queue_outcome("Lock", Outcome::LoseRequest);
        let (_, status) = call(&proxy_to_fake, LOCK, &frame(&LockRequest::default())).await;
        assert!(is_member_gone(&status), "{namespace:?}: {status:?}");
        server.stop();
        let (_, status) = call(&proxy_to_fake, LOCK, &frame(&LockRequest::default())).await;
        assert_eq!(status.code, Code::Unavailable, "{namespace:?}: {status:?}");
        for disconnects in [true, false] {
            let part = frame(&LeaderResponse::default());
            let (sent, expected) = (part.clone(), part);
            let dial = move || {
                let (near, far) = duplex(1 << 16);
                tokio::spawn(incomplete_member(far, sent.clone(), disconnects));
                near
            };
            // The member behind this proxy is `incomplete_member`, not `server`.
            let proxy = proxy(dial, |proxy| proxy.keys.namespace = namespace.to_owned());
            if namespace.is_empty() && !disconnects {
                // The proxy forwards the response as it is, and the client notices that the status is missing.
                continue;
            }
            let (data, status) = call(&proxy, OBSERVE, &request).await;
            assert_eq!(data, expected);
            assert!(is_member_gone(&status), "{namespace:?}, {disconnects}: {status:?}");
        }
    }
    let dial = || {
        let (near, far) = duplex(1 << 16);
        tokio::spawn(incomplete_member(far, Bytes::from_static(b"\0\0\0\0\x01\xff"), true));
        near
    };
    let proxy = proxy(dial, |proxy| proxy.keys.namespace = "ns/".to_owned());
    let (_, status) = call(&proxy, OBSERVE, &request).await;
    assert_eq!(status.code, Code::Internal, "the member's message is invalid: {status:?}");
}

/// When a client cancels a stream, the proxy must reset its own stream to the member. Otherwise, the member would
/// observe the election forever.
#[tokio::test(start_paused = true)]
async fn a_canceled_stream_ends_at_the_member() {
    for namespace in ["", "ns/"] {
        let (sender, mut reasons) = mpsc::channel(1);
        let dial = move || {
            let (near, far) = duplex(1 << 16);
            let sender = sender.clone();
            tokio::spawn(async move {
                let mut member =
                    h2::server::handshake(far).await.expect("the HTTP/2 handshake succeeds");
                let (_, mut respond) = member
                    .accept()
                    .await
                    .expect("the proxy sends a call")
                    .expect("the call is valid");
                let stream = respond.send_response(Response::new(()), false);
                let mut stream = stream.expect("the stream is open");
                let message = frame(&LeaderResponse::default());
                stream.send_data(message, false).expect("the stream is open");
                tokio::select! {
                    _ = member.accept() => panic!("the proxy has closed the connection"),
                    reason = poll_fn(|context| stream.poll_reset(context)) => {
                        sender.send(reason.expect("the stream is reset")).await.expect("the test holds the receiver");
                    }
                }
            });
            near
        };
        let proxy = proxy(dial, |proxy| proxy.keys.namespace = namespace.to_owned());
        let mut connection = Connection::open(&proxy, 1 << 16).await;
        let request = frame(&LeaderRequest { name: "a".into() });
        let (response, body) = connection.call(OBSERVE, request, true);
        let mut response = response.await.expect("the proxy responds").into_body();
        response.data().await.expect("there is a message").expect("the stream is open");
        drop((response, body));
        let reason = timeout(5 * SECOND, reasons.recv()).await.expect("the member is notified");
        assert_eq!(reason, Some(Reason::CANCEL), "{namespace:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_fail_when_the_member_does_not_acknowledge_a_ping() {
    let server = FakeServer::default();
    let proxy = with_namespace(&server, "");
    connect(&proxy).put("a", "1").await.expect("the member responds");
    server.pause();
    let start = Instant::now();
    let (_, status) = call(&proxy, LOCK, &frame(&LockRequest::default())).await;
    assert_eq!(status.message, "member disconnected");
    // The proxy sends a ping every ten seconds, and waits ten seconds for the acknowledgement.
    assert!((10..=20).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
}

/// Returns the paths and bodies of the calls during which the clients of the next test disconnect.
fn calls() -> Vec<(&'static str, Bytes)> {
    let create = WatchCreateRequest { key: "a".into(), start_revision: 1, ..<_>::default() };
    let request_union = Some(RequestUnion::CreateRequest(create));
    let range = RangeRequest { key: "a".into(), ..RangeRequest::default() };
    vec![
        ("/etcdserverpb.KV/Range", frame(&range)),
        ("/etcdserverpb.Watch/Watch", frame(&WatchRequest { request_union })),
        ("/etcdserverpb.Lease/LeaseKeepAlive", frame(&LeaseKeepAliveRequest { id: 1 })),
        (OBSERVE, frame(&LeaderRequest { name: "a".into() })),
        ("/proxy/metrics", Bytes::new()),
    ]
}

/// The proxy must end all tasks and watches of a client that has disconnected. Otherwise, it would leak their memory,
/// and their calls at the members would stay open.
#[tokio::test(start_paused = true)]
async fn a_disconnect_at_any_point_of_a_call_leaks_no_task_or_watch() {
    for namespace in ["", "ns/"] {
        let server = FakeServer::default();
        server.put(&format!("{namespace}a"), &"x".repeat(10_000));
        let leader = frame(&LeaderResponse { kv: None, ..LeaderResponse::default() });
        let proxy = with_namespace(&server, namespace);
        // The more often the client yields, the further the proxy gets with a call before the client disconnects.
        for yield_count in 0..50 {
            for (path, data) in calls() {
                if path == OBSERVE {
                    let messages = vec![leader[grpc::PREFIX_LEN..].to_vec(); 100];
                    server.queue_outcome("Observe", Outcome::Respond(messages));
                }
                for is_end in [true, false] {
                    // With a window of 100 bytes, the client accepts only a part of a large response.
                    let mut connection = Connection::open(&proxy, 100).await;
                    let call = connection.call(path, data.clone(), is_end);
                    for _ in 0..yield_count {
                        tokio::task::yield_now().await;
                    }
                    if yield_count % 2 == 0 {
                        // The client cancels the call before it disconnects.
                        drop(call);
                        tokio::task::yield_now().await;
                    }
                }
            }
        }
        sleep(SECOND).await;
        assert_eq!(Arc::strong_count(&proxy), 1, "a task of a client still runs");
        let watches = proxy.watches.lock();
        assert!(watches.values().all(|watches| watches.strong_count() == 0));
    }
}

/// Sends an HTTP/1 request, and returns the first line of the response.
async fn http1(proxy: &Arc<Proxy>, method_and_path: &str) -> String {
    let mut stream = open(proxy, Port::Clients);
    let request = format!("{method_and_path} HTTP/1.1\r\nHost: local.test\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("the proxy reads the request");
    let head = timeout(100 * SECOND, read_head(&mut stream)).await.expect("the proxy responds");
    let head = head.expect("the proxy responds");
    head.lines().next().unwrap_or_default().to_owned()
}

#[tokio::test(start_paused = true)]
async fn http1_requests_fail_if_the_member_closes_the_connection() {
    // One member closes the connection at once. The other one reads the request, and then closes the connection.
    let dial_closing = || duplex(1).0;
    let dial_reading = || {
        let (near, mut far) = duplex(1 << 16);
        tokio::spawn(async move { read_head(&mut far).await });
        near
    };
    for proxy in [proxy(dial_closing, |_| {}), proxy(dial_reading, |_| {})] {
        assert_eq!(http1(&proxy, "GET /v3/page").await, "HTTP/1.1 502 Bad Gateway");
        assert_eq!(http1(&proxy, "GET /metrics").await, "HTTP/1.1 500 Internal Server Error");
        // The proxy rejects these requests without contacting a member.
        for path in ["/health", "/proxy/health"] {
            let status = http1(&proxy, &format!("POST {path}")).await;
            assert_eq!(status, "HTTP/1.1 405 Method Not Allowed");
        }
    }
}

#[tokio::test]
async fn http1_requests_get_status_502_while_no_member_is_reachable() {
    // The port is bound but does not listen, so it refuses connections, and no other program can use it.
    let socket = TcpSocket::new_v4().expect("a socket can be created");
    socket.bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
    let url = format!("http://{}", socket.local_addr().expect("the socket is bound"));
    let server = FakeServer::default();
    let proxy = proxy(dial(&server), |proxy| {
        let address = Address::parse(&url).expect("the URL is valid");
        let keep_alive = KeepAlive { interval: SECOND, timeout: SECOND, without_calls: false };
        let (grpc_dialer, http1_dialer) = (Dialer::in_process(dial(&server)), Dialer::plain());
        proxy.members = Members::new(vec![address], grpc_dialer, http1_dialer, keep_alive);
    });
    assert_eq!(http1(&proxy, "GET /v3/page").await, "HTTP/1.1 502 Bad Gateway");
}

/// The member responds with `101 Switching Protocols` to an ordinary request. The proxy must close the connection to
/// the member, and not forward data in both directions.
#[tokio::test(start_paused = true)]
async fn a_member_can_only_change_the_protocol_if_the_client_has_requested_it() {
    let (task_sender, mut tasks) = mpsc::channel(8);
    let dial_http1_member = move || {
        let (near, mut far) = duplex(1 << 16);
        let task = tokio::spawn(async move {
            read_head(&mut far).await.expect("the proxy sends a request");
            let head = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\n\r\n";
            far.write_all(head).await.expect("the proxy reads the response");
            assert_eq!(far.read(&mut [0; 8]).await.expect("the connection ends"), 0);
        });
        task_sender.try_send(task).expect("the proxy opens few connections");
        near
    };
    // Only HTTP/1 connections reach `dial_http1_member`, so its first task is the one that receives the request.
    let server = FakeServer::default();
    let proxy = proxy(dial(&server), |proxy| {
        let address = Address::parse("http://member.test:1").expect("the URL is valid");
        let keep_alive = KeepAlive { interval: SECOND, timeout: SECOND, without_calls: false };
        let (grpc_dialer, http1_dialer) =
            (Dialer::in_process(dial(&server)), Dialer::in_process(dial_http1_member));
        proxy.members = Members::new(vec![address], grpc_dialer, http1_dialer, keep_alive);
    });
    http1(&proxy, "GET /v3/page").await;
    let member = tasks.try_recv().expect("the proxy connects to the member");
    let joined = timeout(100 * SECOND, member).await.expect("the proxy closes the connection");
    joined.expect("the member receives no further data");
    sleep(SECOND).await;
    assert_eq!(Arc::strong_count(&proxy), 1, "a task of the connection still runs");
}

/// The cluster requires a login, so the proxy cannot check its health by reading a key, and requests the member's
/// health page. Each row has the member's response, and the reason that the proxy reports (empty if healthy).
#[tokio::test(start_paused = true)]
async fn with_authentication_the_health_check_uses_the_members_health_page() {
    for (response, expected) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n", ""),
        ("HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\n\r\n", "the member is not healthy"),
        ("no HTTP\r\n\r\n", "invalid HTTP version parsed"),
        ("", "context deadline exceeded"),
    ] {
        let server = FakeServer::default();
        server.require_login("ann", "secret");
        let dial_http1_member = move || {
            let (near, mut far) = duplex(1 << 16);
            tokio::spawn(async move {
                read_head(&mut far).await.expect("the proxy sends a request");
                far.write_all(response.as_bytes()).await.expect("the proxy reads the response");
                if response.is_empty() {
                    sleep(100 * SECOND).await;
                }
            });
            near
        };
        let proxy = proxy(dial(&server), |proxy| {
            let address = Address::parse("http://member.test:1").expect("the URL is valid");
            let keep_alive = KeepAlive { interval: SECOND, timeout: SECOND, without_calls: false };
            let (grpc_dialer, http1_dialer) =
                (Dialer::in_process(dial(&server)), Dialer::in_process(dial_http1_member));
            proxy.members = Members::new(vec![address], grpc_dialer, http1_dialer, keep_alive);
        });
        let page = proxy.page(&Method::GET, "/health").await;
        let text = String::from_utf8_lossy(page.body()).into_owned();
        assert_eq!(page.status() == StatusCode::OK, expected.is_empty(), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}

/// A proxy that caches keys (`Leasing`) rejects calls with a token, because the cache cannot check permissions.
#[tokio::test(start_paused = true)]
async fn a_leasing_proxy_rejects_calls_with_a_token() {
    let server = FakeServer::default();
    let direct = client::Config::in_process(dial(&server)).connect().expect("valid settings");
    let leasing = Leasing::new(&direct, "owners/", 60).await.expect("the server responds");
    let proxy = proxy(dial(&server), |proxy| proxy.keys.leasing = Some(leasing));
    connect(&proxy).put("a", "1").await.expect("the server responds");
    let client = connect(&proxy);
    let range = RangeRequest { key: "a".into(), ..RangeRequest::default() };
    let mut stream = client.range_stream(range).await.expect("the server responds");
    let part = stream.next().await.expect("the server responds").expect("there is a part");
    assert_eq!(part.kvs[0].value, "1");
    let ann = client.with_token("1").expect("a valid token");
    let error = ann.get("a").await.expect_err("the cache does not know the user's permissions");
    assert_eq!(error.code(), Code::FailedPrecondition, "{error}");
}

/// Requests to a member's JSON gateway would bypass the cache. The proxy would not notice their changes, and would
/// return old values.
#[tokio::test(start_paused = true)]
async fn a_leasing_proxy_has_no_json_gateway() {
    let server = FakeServer::default();
    let direct = client::Config::in_process(dial(&server)).connect().expect("valid settings");
    let leasing = Leasing::new(&direct, "owners/", 60).await.expect("the server responds");
    let proxy = proxy(dial(&server), |proxy| proxy.keys.leasing = Some(leasing));
    assert_eq!(http1(&proxy, "POST /v3/kv/put").await, "HTTP/1.1 404 Not Found");
}

#[tokio::test]
async fn the_log_contains_the_errors_of_connections() {
    let logs = Logs::record("quorate_proxy");
    let endpoint = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let listener = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let listener = listener.expect("a port is free");
    let address = listener.local_address().expect("the socket is bound");
    let proxy = with_namespace(&FakeServer::default(), "");
    tokio::spawn(accept(listener, proxy, Port::Clients));
    let mut client = TcpStream::connect(address).await.expect("the proxy listens");
    let data = [&grpc::PREFACE[..], &[0xff; 20]].concat();
    client.write_all(&data).await.expect("the proxy reads");
    let logged = timeout(10 * SECOND, async {
        while !logs.take(Level::DEBUG).iter().any(|line| line.contains("a client's connection")) {
            sleep(Duration::from_millis(1)).await;
        }
    });
    logged.await.expect("the proxy logs the invalid HTTP/2 frame");
}

/// A web page can send any bytes as `text/plain`. The proxy must not convert them to a gRPC call of its own.
#[tokio::test(start_paused = true)]
async fn only_a_member_executes_a_request_that_is_not_grpc() {
    let (mut member, far) = duplex(1 << 16);
    let (server, far) = (FakeServer::default(), Arc::new(parking_lot::Mutex::new(Some(far))));
    let proxy = proxy(dial(&server), |proxy| {
        proxy.keys.ordered = Some(Ordered::new(proxy.keys.call_client.clone()));
        let address = Address::parse("http://member.test:1").expect("the URL is valid");
        let dialer = Dialer::in_process(move || far.lock().take().unwrap_or_else(|| duplex(1).0));
        let keep_alive = KeepAlive { interval: SECOND, timeout: SECOND, without_calls: false };
        proxy.members = Members::new(vec![address], dialer.clone(), dialer, keep_alive);
    });
    let mut connection = Connection::open(&proxy, 1 << 16).await;
    let request = Request::post("http://local.test/etcdserverpb.KV/Put")
        .header("content-type", "text/plain")
        .header("origin", "https://site.example");
    let sent = connection.sender.send_request(request.body(()).expect("a valid request"), false);
    let (_response, mut body) = sent.expect("the stream is open");
    let put = PutRequest { key: "a".into(), ..PutRequest::default() };
    body.send_data(frame(&put), true).expect("the stream is open");
    let receiving = async {
        let mut member = h2::server::handshake(&mut member).await.expect("the proxy connects");
        let (request, _) = member.accept().await.expect("a request").expect("a valid request");
        request.into_parts().0.headers
    };
    let headers = timeout(100 * SECOND, receiving).await.expect("the proxy forwards the request");
    assert_eq!(headers["content-type"], "text/plain");
    assert_eq!(headers["origin"], "https://site.example");
}
