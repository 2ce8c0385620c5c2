//! Tests the limits of a client's queue. With the smallest budget, a client has 2 MiB for events, and as much for its watchers.

use super::*;
use crate::grpc_proxy::budget::Budget;

const CLIENT_BYTES: usize = 2 << 20;

/// Returns two clients of one proxy, whose queues have enough slots.
fn clients(server: &FakeServer) -> [TestClient; 2] {
    let budget = Arc::new(Budget::new(16 << 20));
    let history = budget.history.clone();
    let watches = Arc::new(Watches::new(connect(server), "", Arc::default(), history));
    [(); 2].map(|()| {
        let (sender, frames) = channel(10_000);
        let stream = StreamWatches::new(Arc::clone(&watches), sender, &Account::new(&budget));
        TestClient { stream, frames }
    })
}

fn revisions(response: WatchResponse) -> Vec<i64> {
    response.events.into_iter().filter_map(|event| Some(event.kv?.mod_revision)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_stalled_client_has_limited_memory_delays_no_other_and_misses_no_event() {
    // A burst, and revisions that are larger than the client's memory.
    for (count, value_bytes) in [(50, 50_000), (2, 3_000_000)] {
        let server = FakeServer::default();
        let [mut stalled, mut reader] = clients(&server);
        for id in 1..=4 {
            stalled.watch(id, 0).await;
            assert!(stalled.next().await.created);
        }
        reader.watch(1, 0).await;
        assert!(reader.next().await.created);

        let start = Instant::now();
        let mut written = Vec::new();
        for _ in 0..count {
            let revision = server.put("a", &"x".repeat(value_bytes));
            assert_eq!(revisions(reader.next().await), [revision]);
            written.push(revision);
        }
        assert_eq!(start.elapsed(), Duration::ZERO);

        sleep(Duration::from_secs(1)).await;
        let queued = Vec::from_iter(std::iter::from_fn(|| stalled.frames.try_recv().ok()));
        let queued_bytes: usize = queued.iter().map(Bytes::len).sum();
        assert!(queued_bytes <= CLIENT_BYTES.max(value_bytes + 1000), "{queued_bytes}");
        assert_eq!(creations(&server), 1, "a paused watcher has no watch at the member");

        let mut received: HashMap<i64, Vec<i64>> = HashMap::new();
        for frame in queued {
            let response = WatchResponse::decode(frame.slice(5..)).unwrap();
            received.entry(response.watch_id).or_default().extend(revisions(response));
        }
        while received.values().map(Vec::len).sum::<usize>() < 4 * written.len() {
            let response = stalled.next().await;
            received.entry(response.watch_id).or_default().extend(revisions(response));
        }
        assert!(received.values().all(|revisions| *revisions == written), "{received:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn watchers_above_the_memory_of_their_client_are_rejected() {
    let [mut full, mut other] = clients(&FakeServer::default());
    let create = |watch_id| {
        let key = vec![b'a'; CLIENT_BYTES / 4].into();
        Some(RequestUnion::CreateRequest(WatchCreateRequest { key, watch_id, ..<_>::default() }))
    };
    full.stream.handle(create(1));
    assert!(!full.next().await.canceled);

    full.stream.handle(create(2));
    assert!(full.next().await.cancel_reason.contains("--memory-budget"));
    other.stream.handle(create(1));
    assert!(!other.next().await.canceled);

    full.stream.handle(Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 1 })));
    assert!(full.next().await.canceled);
    sleep(Duration::from_millis(1)).await;
    full.stream.handle(create(2));
    assert!(!full.next().await.canceled);
}

#[tokio::test(start_paused = true)]
async fn a_client_is_paused_when_its_queue_is_full() {
    let _limit = PROXY_WATCH_QUEUE_MAX.set(3);
    let server = FakeServer::default();
    let member = server.clone();
    let proxy = proxy(move || member.open(), |_| {});
    // With a window of 0, the client reads nothing. So the proxy cannot send the first message, which confirms the
    // watch, and all later messages stay in the queue.
    let mut builder = h2::client::Builder::new();
    let handshake = builder.initial_window_size(0).handshake(open(&proxy, Port::Clients)).await;
    let (mut client, connection) = handshake.expect("the HTTP/2 handshake succeeds");
    tokio::spawn(connection);
    let request = Request::post("http://local.test/etcdserverpb.Watch/Watch")
        .header("content-type", "application/grpc")
        .body(());
    let sent = client.send_request(request.expect("the request is valid"), false);
    let (_response, mut body) = sent.expect("the stream is open");
    let create = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
    let request_union = Some(RequestUnion::CreateRequest(create));
    body.send_data(frame(&WatchRequest { request_union }), false).expect("the stream is open");
    let _reader = crate::grpc_proxy::testing::connect(&proxy).watch("a").await.expect("it starts");
    sleep(Duration::from_millis(10)).await;
    // The number of watchers that share the reader's watch. The fourth event does not fit into the queue.
    for expected in [1, 1, 1, 0] {
        server.put("a", "");
        sleep(Duration::from_millis(10)).await;
        assert!(proxy.counters.page().contains(&format!("watchers_coalescing_total {expected}\n")));
        assert_eq!(creations(&server), 1, "a paused watcher has no watch at the member");
    }
}
