//! Tests of a whole proxy, whose members and clients are in the same process.

use super::members::{PROXY_CONNECT_RETRY_DELAY, PROXY_STREAM_WINDOW_BYTES};
use super::messages::frame;
use super::proxy::Port;
use super::registry::Registry;
use super::testing::{config, connect, open, proxy};
use api::v3lockpb::LockRequest;
use bytes::Bytes;
use client::pb::{self, PutRequest, RangeRequest};
use client::{Client, Code, Error, EtcdError, Leasing, Ordered, Put};
use fake_server::{FakeServer, Outcome};
use h2::Reason;
use http::{Method, Request, StatusCode};
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

mod exact_limits;
mod failures;
mod leases;
mod memory;

const SECOND: Duration = Duration::from_secs(1);

/// Returns a function that connects to a server.
fn dial(server: &FakeServer) -> impl Fn() -> DuplexStream + Clone + Send + Sync + 'static {
    let server = server.clone();
    move || server.open()
}

/// An authenticated user must get the same results with and without a namespace, and with and without `Ordered`, which
/// prevents serializable reads from returning older data than earlier responses.
#[tokio::test(start_paused = true)]
async fn authenticated_calls_work_with_and_without_a_namespace_and_ordering() {
    for (namespace, is_ordered) in [("", false), ("", true), ("ns/", false), ("ns/", true)] {
        let server = FakeServer::default();
        server.require_login("ann", "secret");
        let proxy = proxy(dial(&server), |proxy| {
            proxy.keys.namespace = namespace.to_owned();
            let ordered = Ordered::new(proxy.keys.call_client.clone());
            proxy.keys.ordered = is_ordered.then_some(ordered);
        });
        // The fake server accepts the token "0" without a login.
        let ann = config(&proxy).token("0").connect().expect("the settings are valid");
        let mut watcher = ann.watch("a").await.expect("the user may watch the key");
        let lease = ann.grant(60).await.expect("the server responds").id;
        ann.put("a", "1").lease(lease).await.expect("the user may change the key");
        let found = ann.get("a").serializable().await.expect("the user may read the key");
        assert_eq!((found.count, &*found.kvs[0].key), (1, &b"a"[..]));
        let key = format!("{namespace}a");
        let events = watcher.next().await.expect("the watch continues").events;
        assert_eq!(events[0].kv.as_ref().map(|kv| &*kv.key), Some(&b"a"[..]));
        let txn = ann.txn().then(Put::new("b", "")).await.expect("the user may change the key");
        assert!(txn.succeeded);
        assert_eq!(ann.delete("b").await.expect("the user may change the key").deleted, 1);
        // Another client has attached a key to the same lease.
        let direct = client::Config::in_process(dial(&server)).token("0").connect();
        let direct = direct.expect("the settings are valid");
        direct.put("other", "").lease(lease).await.expect("the user may change the key");
        assert_eq!(direct.get(key).await.expect("the user may read the key").count, 1);
        let keys = ann.time_to_live(lease, true).await.expect("the lease exists").keys;
        let expected = if namespace.is_empty() { &["a", "other"][..] } else { &["a"] };
        assert_eq!(keys, expected, "keys outside of the namespace are hidden");
        // Clients without a valid token do not share the user's watch.
        let others = [connect(&proxy), ann.with_token("1").expect("a valid token")];
        for client in others {
            client.get("a").await.expect_err("the token is missing or unknown");
            client.watch("a").await.expect_err("the token is missing or unknown");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watches_are_shared_per_token_and_dropped_when_unused() {
    let proxy = proxy(dial(&FakeServer::default()), |_| {});
    let watches = |token| proxy.watches(token).expect("a valid token");
    let ann = watches(Some("ann"));
    drop(watches(Some("bob")));
    let without_token = watches(None);
    assert!(Arc::ptr_eq(&ann, &watches(Some("ann"))), "connections with one token share watches");
    assert!(Arc::ptr_eq(&without_token, &watches(None)));
    // Bob's entry was removed, because no client uses it.
    assert_eq!(proxy.watches.lock().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn messages_can_be_longer_than_the_flow_control_windows() {
    let _window = PROXY_STREAM_WINDOW_BYTES.set(1000);
    for namespace in ["", "ns/"] {
        let server = FakeServer::default();
        let proxy = proxy(dial(&server), |proxy| proxy.keys.namespace = namespace.to_owned());
        let client = connect(&proxy);
        let test = async {
            let mut watchers = Vec::new();
            for number in 0..50 {
                // All watches use the same stream. With keys of over 100 bytes, their requests exceed its window.
                let key = format!("{number}-{:100}", "");
                watchers.push(client.watch(key).await.expect("the watch starts"));
            }
            let (key, value) = (format!("49-{:100}", ""), "x".repeat(20_000));
            client.put(&*key, &*value).await.expect("the server responds");
            let found = client.get(key).await.expect("the server responds").kvs;
            assert_eq!(found[0].value, value);
            let events = watchers[49].next().await.expect("the watch continues").events;
            assert_eq!(events[0].kv.as_ref().map(|kv| kv.value.len()), Some(20_000));
        };
        timeout(10 * SECOND, test).await.expect("all data is forwarded");
    }
}

/// A member that never responds. It sends `None` to `events` when it accepts a call, and `Some(reason)` when the proxy
/// resets that call.
async fn silent_member(stream: DuplexStream, events: mpsc::Sender<Option<Reason>>) {
    let mut member = h2::server::handshake(stream).await.expect("the HTTP/2 handshake succeeds");
    while let Some(Ok((_request, mut response))) = member.accept().await {
        let events = events.clone();
        tokio::spawn(async move {
            events.send(None).await.expect("the test holds the receiver");
            let reason = poll_fn(|context| response.poll_reset(context)).await;
            events
                .send(Some(reason.expect("the stream is reset")))
                .await
                .expect("the test holds the receiver");
        });
    }
}

/// If the proxy did not pass on a cancellation, the member would grant a lock to a client that no longer waits for it.
#[tokio::test(start_paused = true)]
async fn calls_that_clients_cancel_are_canceled_at_the_member() {
    let lock = frame(&LockRequest { name: "a".into(), lease: 0 });
    let range = frame(&RangeRequest { key: "a".into(), ..RangeRequest::default() });
    for (namespace, path, message) in [
        ("", "/v3lockpb.Lock/Lock", &lock),
        ("ns/", "/v3lockpb.Lock/Lock", &lock),
        ("", "/etcdserverpb.KV/Range", &range),
        ("ns/", "/etcdserverpb.KV/Range", &range),
    ] {
        let (sender, mut events) = mpsc::channel(8);
        let dial = move || {
            let (near, far) = duplex(1 << 16);
            tokio::spawn(silent_member(far, sender.clone()));
            near
        };
        let proxy = proxy(dial, |proxy| proxy.keys.namespace = namespace.to_owned());
        let handshake = h2::client::handshake(open(&proxy, Port::Clients)).await;
        let (mut client, connection) = handshake.expect("the HTTP/2 handshake succeeds");
        tokio::spawn(connection);
        let request = Request::post(format!("http://local.test{path}"));
        let request = request.header("content-type", "application/grpc").body(());
        let sent = client.send_request(request.expect("the request is valid"), false);
        let (response, mut body) = sent.expect("the stream is open");
        body.send_data(message.clone(), true).expect("the stream is open");
        let event = timeout(5 * SECOND, events.recv()).await.expect("the member gets the call");
        // The inner `None` means that the member has accepted the call.
        assert_eq!(event, Some(None));
        sleep(20 * SECOND).await;
        assert!(events.try_recv().is_err(), "the call continues while its client waits");
        drop((response, body));
        let event = timeout(5 * SECOND, events.recv()).await.expect("the member is notified");
        assert_eq!(event, Some(Some(Reason::CANCEL)), "{namespace}{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn calls_fail_at_once_while_no_member_is_reachable() {
    let server = FakeServer::default();
    let proxy = proxy(dial(&server), |_| {});
    let client = connect(&proxy);
    client.put("a", "1").await.expect("the server responds");
    server.stop();
    let start = Instant::now();
    for _ in 0..3 {
        let put = timeout(SECOND, async { client.put("a", "2").await }).await;
        let error = put.expect("the proxy responds").expect_err("there is no member");
        assert_eq!(error.code(), Code::Unavailable, "{error}");
    }
    assert!(start.elapsed() < SECOND);
    server.resume();
    sleep(PROXY_CONNECT_RETRY_DELAY.get()).await;
    client.put("a", "3").await.expect("the member is back");
}

/// Calls a method that the client does not know, and returns the error.
async fn unknown_method(client: &Client) -> Error {
    let request = PutRequest::default();
    let called = client.call::<_, pb::PutResponse>("/unknown.Service/Method", &request).await;
    called.expect_err("no server has this method")
}

/// A plain proxy forwards methods that it does not know, and a proxy with a namespace or leasing rejects them. A proxy
/// with its own address lists itself instead of the members, and the metrics port forwards no calls.
#[tokio::test(start_paused = true)]
async fn only_permitted_calls_reach_the_members() {
    let server = FakeServer::default();
    server.advertise(&["http://member.test:1"]);
    // The number of calls of `unknown_method` that have reached the member.
    let unknown_calls = || server.requests::<PutRequest>("Method").len();
    let urls = async |client: Client| {
        let members = client.members().await.expect("the server responds").members;
        members.into_iter().flat_map(|member| member.client_urls).collect::<Vec<_>>()
    };
    let plain = proxy(dial(&server), |_| {});
    assert_eq!(unknown_method(&connect(&plain)).await.code(), Code::Unimplemented);
    assert_eq!(unknown_calls(), 1, "a newer member could have this method");
    assert_eq!(urls(connect(&plain)).await, ["http://member.test:1"]);
    let leasing =
        Leasing::new(&plain.keys.client, "owners/", 60).await.expect("the server responds");
    let restricted = [
        proxy(dial(&server), |proxy| proxy.keys.namespace = "ns/".to_owned()),
        proxy(dial(&server), |proxy| proxy.keys.leasing = Some(leasing)),
    ];
    for proxy in restricted {
        let error = unknown_method(&connect(&proxy)).await;
        assert_eq!(error.code(), Code::Unimplemented);
        assert!(error.to_string().ends_with("for this proxy"), "{error}");
        connect(&proxy).leases().await.expect("calls about leases are served");
    }
    let with_address = proxy(dial(&server), |proxy| {
        proxy.registry = Arc::new(Registry::new("http://local.test:1"));
    });
    assert_eq!(urls(connect(&with_address)).await, ["http://local.test:1"]);
    // The metrics port serves only HTTP endpoints such as `/health`, and no gRPC calls.
    let metrics = client::Config::in_process(move || open(&plain, Port::Metrics)).connect();
    let put = metrics.expect("the settings are valid").put("a", "1").await;
    assert!(put.is_err_and(|error| error.code() == Code::Unimplemented));
    // Only the plain proxy has forwarded the unknown method, and the put has not reached the member.
    assert_eq!((unknown_calls(), server.requests::<PutRequest>("Put").len()), (1, 0));
}

/// `/health` reads the key `a` in the namespace. A permission error counts as healthy, because the cluster has
/// responded. A corrupt cluster and a timeout of one second do not.
#[tokio::test(start_paused = true)]
async fn the_health_check_ignores_permission_errors_but_not_corruption_or_timeouts() {
    let server = FakeServer::default();
    let proxy = proxy(dial(&server), |proxy| proxy.keys.namespace = "ns/".to_owned());
    let health = async || {
        let page = proxy.page(&Method::GET, "/health").await;
        (page.status(), String::from_utf8_lossy(page.body()).into_owned())
    };
    let healthy = (StatusCode::OK, r#"{"health":"true","reason":""}"#.to_owned());
    assert_eq!(health().await, healthy);
    server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
    assert_eq!(health().await, healthy);
    server.queue_outcome("Range", Outcome::Fail(EtcdError::Corrupt));
    let (status, text) = health().await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
    assert!(text.contains("GET ERROR:etcdserver: corrupt cluster"), "{text}");
    server.pause();
    let start = Instant::now();
    assert!(health().await.1.contains("GET ERROR:context deadline exceeded"));
    assert_eq!(start.elapsed(), SECOND);
    let reads = server.requests::<RangeRequest>("Range");
    assert!(reads.iter().all(|read| read.key == "ns/a"), "{reads:?}");
}

#[tokio::test(start_paused = true)]
async fn silent_clients_are_disconnected() {
    let proxy = proxy(dial(&FakeServer::default()), |_| {});
    for first_bytes in [&b""[..], b"PRI"] {
        let (mut stream, start) = (open(&proxy, Port::Clients), Instant::now());
        stream.write_all(first_bytes).await.expect("the proxy reads");
        assert_eq!(stream.read(&mut [0; 8]).await.expect("the connection ends"), 0);
        // This is `PROXY_OPENING_TIMEOUT`. `PRI` is only the start of the HTTP/2 preface.
        assert_eq!(start.elapsed(), 10 * SECOND);
    }
}

/// Reads the head of an HTTP/1 message, or returns `None` if the other side has closed the connection.
async fn read_head(stream: &mut DuplexStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    Some(String::from_utf8_lossy(&head).into_owned())
}

const GET: &[u8] = b"GET /v3/page HTTP/1.1\r\nHost: local.test\r\n\r\n";

/// Responds to HTTP/1 requests with `ok`, and closes the connection after `requests` requests.
async fn http1_member(mut stream: DuplexStream, requests: usize) {
    for _ in 0..requests {
        if read_head(&mut stream).await.is_none() {
            return;
        }
        let response = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";
        stream.write_all(response).await.expect("the proxy reads the response");
    }
}

#[tokio::test(start_paused = true)]
async fn http1_requests_use_another_connection_if_the_member_has_closed_the_last_one() {
    // The number of requests after which the member closes a connection, and the connections needed for four requests.
    for (requests, connections) in [(1, 4), (2, 2), (9, 1)] {
        let opened = Arc::new(std::sync::Mutex::new(0));
        let count = Arc::clone(&opened);
        let proxy = proxy(
            move || {
                *count.lock().expect("the mutex is not poisoned") += 1;
                let (near, far) = duplex(1 << 16);
                tokio::spawn(http1_member(far, requests));
                near
            },
            |_| {},
        );
        let mut stream = open(&proxy, Port::Clients);
        for _ in 0..4 {
            stream.write_all(GET).await.expect("the proxy reads the request");
            let head = read_head(&mut stream).await.expect("the proxy responds");
            assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
            let mut body = [0; 2];
            stream.read_exact(&mut body).await.expect("the proxy responds");
            assert_eq!(&body, b"ok");
            sleep(SECOND).await;
        }
        assert_eq!(*opened.lock().expect("the mutex is not poisoned"), connections);
    }
}

#[tokio::test(start_paused = true)]
async fn websockets_pass_through_the_proxy() {
    const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let dial = || {
        let (near, mut far) = duplex(1 << 16);
        tokio::spawn(async move {
            let request = read_head(&mut far).await.expect("the proxy sends a request");
            assert!(request.to_ascii_lowercase().contains("upgrade: websocket"), "{request}");
            let head = format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}");
            far.write_all(head.as_bytes()).await.expect("the proxy reads the response");
            let (mut reader, mut writer) = tokio::io::split(far);
            drop(tokio::io::copy(&mut reader, &mut writer).await);
        });
        near
    };
    let mut stream = open(&proxy(dial, |_| {}), Port::Clients);
    let request = format!("GET /v3/watch HTTP/1.1\r\nHost: local.test\r\n{UPGRADE}");
    stream.write_all(request.as_bytes()).await.expect("the proxy reads the request");
    let head = read_head(&mut stream).await.expect("the proxy responds");
    assert!(head.starts_with("HTTP/1.1 101 "), "{head}");
    for part in [&b"first"[..], b"other"] {
        stream.write_all(part).await.expect("the connection is open");
        let mut received = [0; 5];
        let read = timeout(SECOND, stream.read_exact(&mut received)).await;
        read.expect("the member responds").expect("the connection is open");
        assert_eq!(Bytes::copy_from_slice(&received), part);
    }
    // The member closes its side after the client has closed the other one.
    stream.shutdown().await.expect("the connection is open");
    let end = timeout(SECOND, stream.read(&mut [0; 8])).await.expect("the member responds");
    assert_eq!(end.expect("the connection is open"), 0);
}
