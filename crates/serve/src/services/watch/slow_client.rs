//! Tests a gRPC client that creates many watchers and reads the responses late.

use crate::config::Http2Limits;
use crate::testing::Member;
use crate::{Api, Client};
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use futures_util::stream;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use testkit::eventually;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

const TIMEOUT: Duration = Duration::from_secs(20);

/// The number of watchers of the slow client. It exceeds what the member's watch thread handles in one batch.
const WATCHERS: usize = 5000;

/// Serves the member on a new port, and returns a connection to it. The streams of the connection have a small
/// flow-control window, so that unread responses soon block the member's side.
async fn connect(member: &Member) -> Channel {
    let limits = Http2Limits {
        max_concurrent_streams: u32::MAX,
        keepalive_min_time: Duration::from_secs(5),
        keepalive_interval: Duration::from_secs(7200),
        keepalive_timeout: TIMEOUT,
    };
    let api = Api::grpc(&member.server, Arc::clone(&member.grpc.metrics), limits);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    tokio::spawn(async move {
        let (_running, stopping) = watch::channel(false);
        let (stream, _) = listener.accept().await.expect("a connection");
        api.serve(stream, Client::default(), stopping).await;
    });
    let endpoint = Endpoint::from_shared(format!("http://{address}")).expect("a valid address");
    let endpoint = endpoint.initial_stream_window_size(65_535);
    endpoint.connect().await.expect("the member listens")
}

/// Returns a request that creates a watcher. A `start_revision` of 0 watches only future changes.
fn create(key: &'static str, start_revision: i64) -> WatchRequest {
    let create = WatchCreateRequest { key: key.into(), start_revision, ..<_>::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Opens a watch stream with the request `first`. Returns the sender for further requests, and the responses.
async fn open(
    channel: &Channel,
    first: WatchRequest,
) -> (mpsc::Sender<WatchRequest>, Streaming<WatchResponse>) {
    let (sender, requests) = mpsc::channel(WATCHERS);
    // `client.watch` returns only after the first response, so the first request must be queued before.
    sender.try_send(first).expect("the queue has space");
    let requests =
        stream::unfold(requests, |mut requests| async { Some((requests.recv().await?, requests)) });
    let mut client = WatchClient::new(channel.clone());
    let responses = timeout(TIMEOUT, client.watch(requests)).await.expect("a response");
    (sender, responses.expect("the watch stream opens").into_inner())
}

async fn next(responses: &mut Streaming<WatchResponse>) -> WatchResponse {
    let response = timeout(TIMEOUT, responses.message()).await.expect("a response");
    response.expect("the watch does not fail").expect("the stream continues")
}

/// A client that does not read loses no responses or events, and does not delay other clients. As in etcd, its own
/// responses and events wait until it reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_reads_late_receives_all_responses_and_events() {
    let member = Member::start().await;
    let metrics = &member.server.metrics().watches;
    let (slow, other) = (connect(&member).await, connect(&member).await);
    let (_other_requests, mut other_responses) = open(&other, create("small", 0)).await;
    assert!(next(&mut other_responses).await.created);

    // The events of these puts (revisions 2 and 3) fill the slow client's stream, so the responses to all its later
    // requests must wait.
    for _ in 0..2 {
        member.put("large", 700_000).await;
    }
    let (requests, mut responses) = open(&slow, create("large", 2)).await;
    // The gauge `behind` counts lagging watchers. It is 0 once the member has queued both large events for the stream,
    // although the client has not read them.
    eventually("the member has processed the requests", async || {
        metrics.watchers.get() == 2 && metrics.behind.get() == 0
    })
    .await;
    for _ in 1..WATCHERS {
        requests.send(create("small", 0)).await.expect("the stream is open");
    }
    let slow_watchers = i64::try_from(WATCHERS).expect("a small number");
    eventually("the member has processed the requests", async || {
        metrics.watchers.get() == slow_watchers + 1
    })
    .await;
    // The histogram `control_sends` has one sample for each queued response about a created or canceled watcher.
    let confirmations = metrics.control_sends.read().count;
    assert_eq!(confirmations, 2, "only the first watcher of each client was confirmed");

    // The other client receives each change at once. These puts have the revisions 4 to 23.
    let changes = 4..24;
    for revision in changes.clone() {
        member.put("small", 1).await;
        let response = next(&mut other_responses).await;
        assert_eq!(response.events.len(), 1);
        assert_eq!(response.events[0].kv.as_ref().map(|kv| kv.mod_revision), Some(revision));
    }
    // The member does not queue these events for the slow client: its watchers of "small" read them from the store
    // later.
    eventually("the member has processed the requests", async || {
        metrics.behind.get() == slow_watchers - 1
    })
    .await;

    // The revisions of the received events, by watch id.
    let mut received = BTreeMap::<i64, Vec<i64>>::new();
    // The first watcher has the two large events, and each other watcher has all small ones.
    let expected = 2 + (WATCHERS - 1) * changes.clone().count();
    let mut events = 0;
    while events < expected {
        let response = next(&mut responses).await;
        assert!(!response.canceled, "{response:?}");
        if response.created {
            assert_eq!(response.watch_id, i64::try_from(received.len()).expect("a small number"));
            received.insert(response.watch_id, Vec::new());
        }
        let revisions = received
            .get_mut(&response.watch_id)
            .expect("the watcher is confirmed before its events");
        let kvs = response.events.iter().flat_map(|event| &event.kv);
        revisions.extend(kvs.map(|kv| kv.mod_revision));
        events += response.events.len();
    }
    assert_eq!(received.len(), WATCHERS);
    assert_eq!(received.remove(&0), Some(vec![2, 3]));
    let changes: Vec<i64> = changes.collect();
    assert!(received.values().all(|revisions| *revisions == changes));
    member.server.stop().await;
}
