//! Tests with several members, which stop, do not respond, or are replaced.

use super::*;
use crate::pb::{PutRequest, RangeRequest, SnapshotResponse};
use crate::testing::millis;
use crate::transport::encode;
use crate::{Client, Config};
use fake_server::{FakeServer, Outcome};
use std::future::IntoFuture as _;
use std::sync::atomic::AtomicBool;
use testkit::Logs;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::io::{DuplexStream, copy_bidirectional, duplex, split};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tracing::Level;

/// The times at which a client has opened connections.
type Dials = Arc<Mutex<Vec<Instant>>>;

/// Returns a client with one endpoint for each server. Its first connection leads to the first server, its second one
/// to the second server, and so on. All further connections lead to the first server. `change` adjusts the settings.
fn client_of(servers: &[FakeServer], change: impl FnOnce(Config) -> Config) -> (Client, Dials) {
    let (dials, all) = (Dials::default(), servers.to_vec());
    let opened = Arc::clone(&dials);
    let config = Config::in_process(move || {
        let mut opened = opened.lock();
        opened.push(Instant::now());
        all.get(opened.len() - 1).unwrap_or(&all[0]).open()
    });
    let endpoints = (0..servers.len()).map(|nth| format!("http://member-{nth}:1")).collect();
    let client = change(Config { endpoints, ..config }).connect().expect("valid settings");
    (client, dials)
}

fn count(dials: &Dials) -> usize {
    dials.lock().len()
}

/// Sends reads, and returns how many of them each server has received.
async fn read(client: &Client, servers: &[FakeServer; 3], reads: usize) -> [usize; 3] {
    let received = || servers.each_ref().map(|server| server.requests::<RangeRequest>("Range"));
    let before = received();
    for _ in 0..reads {
        client.get("a").await.expect("a member responds");
    }
    let after = received();
    std::array::from_fn(|nth| after[nth].len() - before[nth].len())
}

#[tokio::test(start_paused = true)]
async fn calls_are_sent_round_robin_to_the_reachable_members() {
    let servers = [(); 3].map(|()| FakeServer::default());
    let (client, _) = client_of(&servers, |config| config);
    read(&client, &servers, 1).await;
    // The paused clock advances only when all tasks are idle. So after this sleep, all members are connected.
    sleep(millis(1)).await;
    assert_eq!(read(&client, &servers, 6).await, [2, 2, 2]);
    servers[0].stop();
    assert_eq!(read(&client, &servers, 6).await[0], 0);
    servers[0].resume();
    sleep(CONNECT_RETRY_DELAY_MAX.get()).await;
    // The call that would use member 0 starts to connect to it again, but is sent to another member without waiting.
    assert_eq!(read(&client, &servers, 3).await[0], 0);
    sleep(millis(1)).await;
    assert_eq!(read(&client, &servers, 6).await, [2, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_client_reconnects_with_exponential_backoff() {
    let _delay = CONNECT_RETRY_DELAY.set(millis(10));
    let _max = CONNECT_RETRY_DELAY_MAX.set(millis(50));
    let server = FakeServer::default();
    let (client, dials) =
        client_of(std::slice::from_ref(&server), |config| config.timeout(millis(200)));
    // The second round shows that a successful connection resets the backoff delay.
    for _ in 0..2 {
        dials.lock().clear();
        server.stop();
        // The client notices that its connection is closed.
        sleep(millis(1)).await;
        let start = Instant::now();
        let error = client.get("a").await.expect_err("the member is stopped").to_string();
        assert!(error.starts_with("no answer within 200ms: http://member-0:1: "), "{error}");
        let times = dials.lock().clone();
        let times: Vec<u128> = times.iter().map(|time| (*time - start).as_millis()).collect();
        // The backoff delay doubles from 10 ms, up to the limit of 50 ms.
        assert_eq!(times, [0, 10, 30, 70, 120, 170]);
        server.resume();
        client.get("a").await.expect("the member responds again");
        assert!(client.caller().pool().last_errors().is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn each_endpoint_has_its_own_backoff() {
    let _delay = CONNECT_RETRY_DELAY.set(millis(10));
    let server = FakeServer::default();
    server.stop();
    let (client, dials) =
        client_of(std::slice::from_ref(&server), |config| config.timeout(millis(200)));
    let start = Instant::now();
    let add_endpoint = async {
        sleep(millis(100)).await;
        let endpoints = ["http://member-0:1", "http://member-1:1"];
        client.set_endpoints(endpoints).expect("valid endpoints");
    };
    let (result, ()) = tokio::join!(client.get("a").into_future(), add_endpoint);
    result.expect_err("the members are stopped");
    let times = dials.lock().clone();
    let times: Vec<u128> = times.iter().map(|time| (*time - start).as_millis()).collect();
    // The first endpoint is tried at 0, 10, 30, 70 and 150 ms, and the new one at 100, 110, 130 and 170 ms.
    assert_eq!(times, [0, 10, 30, 70, 100, 110, 130, 150, 170]);
}

#[tokio::test(start_paused = true)]
async fn pings_detect_an_unresponsive_member_only_during_calls() {
    let servers = [(); 2].map(|()| FakeServer::default());
    let (client, dials) =
        client_of(&servers, |config| config.keep_alive(millis(1000), millis(500)));
    let start = Instant::now();
    client.get("a").await.expect("a member responds");
    sleep(millis(1)).await;
    servers[0].pause();
    // Until 60.1 s, there are no calls and so no pings. The client keeps its connection to the paused member.
    sleep(millis(60_099)).await;
    assert_eq!(count(&dials), 2);
    let (one, two) = tokio::join!(client.get("a").into_future(), client.get("a").into_future());
    assert!(one.is_ok() && two.is_ok(), "the other member responds: {one:?}, {two:?}");
    // The ping interval is 1 s, so the next ping is sent at 61 s. It times out 500 ms later, and the call that waits
    // for the paused member is then sent to the other member.
    assert_eq!(start.elapsed(), millis(61_500));
}

#[tokio::test(start_paused = true)]
async fn set_endpoints_keeps_the_connections_of_unchanged_endpoints_and_open_streams() {
    let servers = [(); 2].map(|()| FakeServer::default());
    let (client, dials) = client_of(&servers, |config| config);
    client.set_endpoints(["http://a.test:1"]).expect("a valid endpoint");
    let mut watcher = client.watch("a").await.expect("the server responds");
    client.set_endpoints(["http://b.test:1", "http://a.test:1"]).expect("valid endpoints");
    for _ in 0..4 {
        client.get("a").await.expect("a server responds");
        sleep(millis(1)).await;
    }
    assert_eq!(count(&dials), 2);
    client.set_endpoints(["http://b.test:1"]).expect("a valid endpoint");
    client.put("b", "1").await.expect("the server responds");
    assert_eq!((count(&dials), servers[1].requests::<PutRequest>("Put").len()), (2, 1));
    // The stream of an endpoint that was removed continues.
    servers[0].put("a", "1");
    let response = timeout(millis(1000), watcher.next()).await.expect("there is an event");
    assert_eq!(response.expect("the watch continues").events.len(), 1);
}

/// Copies data at a rate of 1000 bytes per millisecond.
async fn copy_slowly(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let mut buffer = [0; 1000];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        sleep(millis(1)).await;
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}

/// The reply to a ping is queued after the data that the member has sent before, so on a slow connection it misses the
/// timeout. The client must accept any data as a sign of life. If it closed the connection instead, a watch would
/// receive the start of the same large event again and again.
#[tokio::test(start_paused = true)]
async fn a_slow_connection_stays_open_while_data_arrives() {
    let server = FakeServer::default();
    let (dials, member) = (Arc::new(AtomicUsize::new(0)), server.clone());
    let dial_count = Arc::clone(&dials);
    let config = Config::in_process(move || {
        dial_count.fetch_add(1, Ordering::Relaxed);
        let (near, far) = duplex(1 << 16);
        let ((from_client, to_client), (from_member, to_member)) =
            (split(far), split(member.open()));
        tokio::spawn(async move {
            tokio::select! {
                () = copy_slowly(from_client, to_member) => {}
                () = copy_slowly(from_member, to_client) => {}
            }
        });
        near
    });
    let client = config.keep_alive(millis(10), millis(20)).connect().expect("valid settings");
    let mut watcher = client.watch("a").await.expect("the server responds");
    server.put("a", &"x".repeat(500_000));
    let next = timeout(millis(10_000), watcher.next()).await.expect("the event arrives");
    let event = next.expect("the watch continues").events.remove(0);
    assert_eq!(event.kv.expect("an event has a key").value.len(), 500_000);
    assert_eq!(dials.load(Ordering::Relaxed), 1);
    // Without further data, the client notices that the member does not respond.
    server.pause();
    sleep(millis(200)).await;
    server.resume();
    server.put("a", "2");
    let next = timeout(millis(10_000), watcher.next()).await.expect("the event arrives");
    assert_eq!(next.expect("the watch continues").events.len(), 1);
    assert!(dials.load(Ordering::Relaxed) > 1);
}

/// Accepts a call, sends GOAWAY, and responds to the call when `respond_rx` receives a signal.
async fn serve_with_goaway(stream: DuplexStream, respond_rx: oneshot::Receiver<()>) {
    let mut connection =
        h2::server::handshake(stream).await.expect("the HTTP/2 handshake succeeds");
    let (_, mut respond) = connection
        .accept()
        .await
        .expect("the client sends a request")
        .expect("the request is valid");
    connection.graceful_shutdown();
    let responding = async {
        respond_rx.await.expect("the test continues");
        let mut stream =
            respond.send_response(http::Response::new(()), false).expect("the stream is open");
        let part =
            encode(&SnapshotResponse::default()).expect("the message fits its length prefix");
        stream.send_data(part, false).expect("the client reads");
        let status = [(http::HeaderName::from_static("grpc-status"), 0.into())];
        stream.send_trailers(status.into_iter().collect()).expect("the client reads");
    };
    tokio::join!(responding, async { while connection.accept().await.is_some() {} });
}

/// Load balancers and members announce that they will close a connection, and let its calls finish.
#[tokio::test(start_paused = true)]
async fn after_goaway_active_calls_finish_and_new_calls_use_a_new_connection() {
    let server = FakeServer::default();
    let (dials, member) = (Arc::new(AtomicUsize::new(0)), server.clone());
    let (dial_count, (respond_tx, respond_rx)) = (Arc::clone(&dials), oneshot::channel());
    // Only the first connection takes this receiver, and leads to `serve_with_goaway`. Later ones lead to `server`.
    let first = Mutex::new(Some(respond_rx));
    let config = Config::in_process(move || {
        dial_count.fetch_add(1, Ordering::Relaxed);
        let Some(respond_rx) = first.lock().take() else {
            return member.open();
        };
        let (near, far) = duplex(1 << 16);
        tokio::spawn(serve_with_goaway(far, respond_rx));
        near
    });
    let client = config.connect().expect("valid settings");
    let mut active = client.snapshot().await.expect("the member accepts the call");
    sleep(millis(1)).await;
    let part = SnapshotResponse { blob: "data".into(), ..SnapshotResponse::default() };
    server.queue_outcome("Snapshot", Outcome::message(&part));
    let mut snapshot = client.snapshot().await.expect("another connection is open");
    assert_eq!(snapshot.next().await.expect("the member responds"), Some(part));
    respond_tx.send(()).expect("the member waits");
    let empty = Some(SnapshotResponse::default());
    assert_eq!(active.next().await.expect("the call continues"), empty);
    assert_eq!(active.next().await.expect("the call finishes"), None);
    // The first connection is closed now, and the second one remains.
    sleep(millis(1)).await;
    client.put("a", "1").await.expect("the member responds");
    assert_eq!(dials.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn the_log_contains_the_endpoints_of_failed_connections() {
    let logs = Logs::record("quorate_client");
    let server = FakeServer::default();
    let (member, is_first) = (server.clone(), AtomicBool::new(true));
    let config = Config::in_process(move || {
        if !is_first.swap(false, Ordering::Relaxed) {
            return member.open();
        }
        // The first connection ends with an error as soon as a call arrives.
        let (near, far) = duplex(1 << 16);
        tokio::spawn(async move {
            let mut connection =
                h2::server::handshake(far).await.expect("the HTTP/2 handshake succeeds");
            let _call = connection.accept().await;
            connection.abrupt_shutdown(h2::Reason::ENHANCE_YOUR_CALM);
            while connection.accept().await.is_some() {}
        });
        near
    });
    let config = config.keep_alive(millis(100), millis(100)).timeout(millis(1000));
    let client = config.connect().expect("valid settings");
    client.get("a").await.expect("the second connection works");
    server.pause();
    client.get("a").await.expect_err("the member does not respond");
    let lines = logs.take(Level::DEBUG);
    for text in ["a connection ended", "retrying a call", "a member stopped responding"] {
        let has_endpoint = |line: &String| line.contains("endpoint=http://in-process:0");
        let line = lines.iter().find(|line| line.starts_with(text));
        assert!(line.is_some_and(has_endpoint), "{text}: {lines:?}");
    }
}

/// If the connections stayed open, a program that creates many clients would run out of file descriptors.
#[tokio::test(start_paused = true)]
async fn the_connections_of_a_dropped_client_are_closed() {
    let server = FakeServer::default();
    let (guard, mut guards) = mpsc::channel::<()>(1);
    let config = Config::in_process(move || {
        let ((near, mut far), mut member) = (duplex(1 << 16), server.open());
        let guard = guard.clone();
        tokio::spawn(async move {
            drop(copy_bidirectional(&mut far, &mut member).await);
            drop(guard);
        });
        near
    });
    let client = config.connect().expect("valid settings");
    client.get("a").await.expect("the member responds");
    drop(client);
    // The channel closes when the last guard is dropped.
    let end = timeout(millis(1000), guards.recv()).await;
    assert_eq!(end.expect("the connection is closed"), None);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_has_sent_a_call_on_is_avoided_while_another_one_is_connected() {
    let servers = [(); 3].map(|()| FakeServer::default());
    let (client, _) = client_of(&servers, |config| config);
    read(&client, &servers, 1).await;
    sleep(millis(1)).await;
    let send_on = async || {
        let outcome = Outcome::FailWith(crate::Code::DeadlineExceeded, api::NOT_EXECUTED);
        servers[1].queue_outcome("Range", outcome);
        assert_eq!(read(&client, &servers, 9).await[1], 1);
    };
    send_on().await;
    sleep(AVOIDANCE_TIME.get()).await;
    assert_eq!(read(&client, &servers, 6).await, [2, 2, 2]);

    send_on().await;
    servers[0].stop();
    servers[2].stop();
    let start = Instant::now();
    client.get("a").await.expect("the avoided member responds");
    assert!(start.elapsed() < AVOIDANCE_TIME.get() / 10);
}

#[tokio::test(start_paused = true)]
async fn the_first_call_after_a_login_goes_to_the_same_member() {
    let servers = [(); 3].map(|()| FakeServer::default());
    servers.iter().for_each(|server| server.require_login("ann", "secret"));
    let (client, _) = client_of(&servers, |config| config.user("ann", "secret"));
    client.log_in().await.expect("the password is right");
    sleep(millis(1)).await;
    let logins = servers.each_ref().map(|server| server.times("Authenticate").len());
    assert_eq!(read(&client, &servers, 1).await, logins);
}
