//! Tests of the memory budget. With the smallest one, a client has 2 MiB for requests, and 1.5 MiB for responses.

use super::failures::{Connection, call, read};
use super::*;
use crate::grpc_proxy::budget::{Account, Budget, PROXY_STALL_TIMEOUT};
use crate::grpc_proxy::monitored::Monitored;
use crate::grpc_proxy::proxy::Proxy;
use client::internal::admit_responses;
use futures_util::future::join_all;
use h2::client::ResponseFuture;

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

fn small_budget() -> Arc<Budget> {
    Arc::new(Budget::new(16 << 20))
}

fn small_proxy(server: &FakeServer, namespace: &str) -> Arc<Proxy> {
    proxy(dial(server), |proxy| {
        proxy.keys.namespace = namespace.to_owned();
        proxy.budget = small_budget();
    })
}

fn range() -> Bytes {
    frame(&RangeRequest { key: "a".into(), ..RangeRequest::default() })
}

fn put(value_bytes: usize) -> Bytes {
    let value = vec![0; value_bytes].into();
    frame(&PutRequest { key: "a".into(), value, prev_kv: true, ..PutRequest::default() })
}

fn renewal() -> Bytes {
    frame(&pb::LeaseKeepAliveRequest { id: 1 })
}

/// Returns the code of a response that has only headers.
async fn rejection(response: ResponseFuture) -> Option<Code> {
    let response = timeout(SECOND, response).await.expect("the proxy responds at once").unwrap();
    grpc::Status::read(response.headers()).map(|status| status.code)
}

#[tokio::test(start_paused = true)]
async fn a_response_is_rejected_before_it_has_arrived() {
    let server = FakeServer::default();
    server.put("a", &"x".repeat(1_000_000));
    let direct = client::Config::in_process(dial(&server)).connect().unwrap();
    for (max, code) in [(1_000_000, Some(Code::ResourceExhausted)), (1_001_000, None)] {
        let found = admit_responses(move |bytes| bytes <= max, direct.get("a").into_future()).await;
        assert_eq!(found.err().map(|error| error.code()), code);
    }
}

#[tokio::test(start_paused = true)]
async fn reads_wait_until_their_client_has_read_the_earlier_responses() {
    // The second response is larger than the client's memory.
    for value_bytes in [1_000_000, 2_000_000] {
        let server = FakeServer::default();
        server.put("ns/a", &"x".repeat(value_bytes));
        let proxy = small_proxy(&server, "ns/");
        let mut connection = Connection::open(&proxy, 1 << 16).await;
        let responses = [(); 4].map(|()| connection.call(RANGE, range(), true).0);
        sleep(SECOND).await;
        assert_eq!(server.times("Range").len(), 4);

        let (_, status) = call(&proxy, RANGE, &range()).await;
        assert_eq!(status.code, Code::Ok, "another client is served: {status:?}");

        for (data, status) in join_all(responses.map(read)).await {
            assert_eq!(status.code, Code::Ok, "{status:?}");
            assert!(data.len() > value_bytes);
        }
        assert_eq!(server.times("Range").len(), 4 + 1 + 3, "only one response was kept");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_is_not_repeated_if_its_response_does_not_fit() {
    let server = FakeServer::default();
    let proxy = small_proxy(&server, "ns/");
    let mut connection = Connection::open(&proxy, 1 << 16).await;
    let mut responses = Vec::new();
    for _ in 0..4 {
        server.put("ns/a", &"x".repeat(1_000_000));
        responses.push(connection.call(PUT, put(1), true).0);
        sleep(SECOND / 10).await;
    }

    let results = join_all(responses.into_iter().map(read)).await;
    let codes = Vec::from_iter(results.iter().map(|(_, status)| status.code));
    assert_eq!(codes, [Code::Ok, Code::Ok, Code::Ok, Code::ResourceExhausted]);
    assert_eq!(server.times("Put").len(), 4);
}

#[tokio::test(start_paused = true)]
async fn requests_count_from_their_first_byte_and_at_their_decoded_size() {
    let server = FakeServer::default();
    let proxy = small_proxy(&server, "ns/");
    let mut connection = Connection::open(&proxy, 1 << 16).await;
    let start = put(900_000).slice(..1000);
    let _unfinished = [(); 2].map(|()| connection.call(PUT, start.clone(), false));
    sleep(SECOND).await;

    let (response, _body) = connection.call(PUT, start, false);
    assert_eq!(rejection(response).await, Some(Code::ResourceExhausted));
    assert_eq!(call(&proxy, PUT, &put(900_000)).await.1.code, Code::Ok, "another client");

    let success = vec![pb::RequestOp::default(); 50_000];
    let txn = frame(&pb::TxnRequest { success, ..<_>::default() });
    assert_eq!(call(&proxy, "/etcdserverpb.KV/Txn", &txn).await.1.code, Code::ResourceExhausted);
    assert!(server.times("Txn").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_client_with_too_many_calls_can_still_renew_its_leases() {
    let proxy = small_proxy(&FakeServer::default(), "");
    let mut connection = Connection::open(&proxy, 1 << 16).await;
    // The query makes each call large.
    let query = "x".repeat(50_000);
    let watch = format!("/etcdserverpb.Watch/Watch?{query}");
    let request = frame(&pb::WatchRequest::default());
    let _open = [(); 45].map(|()| connection.call(&watch, request.clone(), false));
    sleep(SECOND).await;

    let (response, _body) = connection.call(&watch, request, true);
    assert_eq!(rejection(response).await, Some(Code::ResourceExhausted));
    let (response, _body) = connection.call(&format!("{KEEP_ALIVE}?{query}"), renewal(), true);
    assert_eq!(read(response).await.1.code, Code::Ok);
}

/// The responses fill the window of the connection to the member, which all clients share.
#[tokio::test(start_paused = true)]
async fn unread_responses_never_delay_renewals_and_end_if_they_block_other_calls() {
    let server = FakeServer::default();
    server.put("a", &"x".repeat(1_200_000));
    let proxy = small_proxy(&server, "");
    let mut connection = Connection::open(&proxy, 0).await;
    let _unread = [(); 20].map(|()| connection.call(RANGE, range(), true));
    sleep(SECOND).await;

    let start = Instant::now();
    assert_eq!(call(&proxy, KEEP_ALIVE, &renewal()).await.1.code, Code::Ok);
    assert!(start.elapsed() < SECOND);

    let other = timeout(3 * PROXY_STALL_TIMEOUT.get(), call(&proxy, RANGE, &range())).await;
    assert_eq!(other.expect("the window is free again").1.code, Code::Ok);
}

#[tokio::test(start_paused = true)]
async fn a_paused_download_continues_if_it_harms_no_other_client() {
    let server = FakeServer::default();
    server.put("a", &"x".repeat(3_000_000));
    let proxy = small_proxy(&server, "");
    let mut connection = Connection::open(&proxy, 1 << 16).await;
    let (response, _body) = connection.call(RANGE, range(), true);
    sleep(100 * PROXY_STALL_TIMEOUT.get()).await;
    assert_eq!(read(response).await.1.code, Code::Ok);
}

#[tokio::test(start_paused = true)]
async fn a_socket_that_is_not_read_fails_only_while_memory_is_scarce() {
    let budget = small_budget();
    let (_client, socket) = duplex(16);
    let mut socket = Monitored::new(socket, Arc::new(Account::new(&budget)));
    assert!(timeout(100 * SECOND, socket.write_all(&[0; 100])).await.is_err());

    let _shares = [(); 2].map(|()| Account::new(&budget).requests.try_take(2 << 20).unwrap());
    let written = timeout(100 * SECOND, socket.write_all(&[0; 100])).await;
    assert!(written.expect("the write ends").is_err());
}
