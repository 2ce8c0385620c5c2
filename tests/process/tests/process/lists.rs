//! Clients that together request more data than the server may keep in memory: many large lists, and watchers that do
//! not read their events. Each list must be complete or rejected, the server must serve other clients, and its memory
//! must be bounded.

use api::etcdserverpb as pb;
use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use prost::Message as _;
use quorate_process::raw_client::{Call, RawClient};
use quorate_process::{LatencyProbe, Options, Program, Server, TIMEOUT, fill, subject};
use std::collections::HashSet;
use std::time::{Duration, Instant};
use testkit::{figures, scale};

/// The number of keys, and the size of each value.
const KEYS: usize = 100_000;
const VALUE_BYTES: usize = 1024;

/// The maximum memory of the server, in MiB.
const MEMORY_MAX_MIB: u64 = 1024;

/// The time limit for all lists together.
const LISTS_TIMEOUT: Duration = Duration::from_secs(300);

/// The number of concurrent lists with which etcd is measured. It needs several hundred MiB for each.
const ETCD_LISTS: usize = 4;

/// The result of a list.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Listed {
    /// The complete response, with this number of bytes.
    Complete(usize),
    /// The status `ResourceExhausted`.
    Rejected,
}

fn range() -> pb::RangeRequest {
    let (key, range_end) = (Bytes::from_static(b"fill/"), Bytes::from_static(b"fill0"));
    pb::RangeRequest { key, range_end, ..Default::default() }
}

/// Requests a list on a new connection, and counts the bytes of the response.
async fn list(server: &Server) -> Listed {
    let mut raw_client = RawClient::connect_with(server.client_address(), 4 << 20).await;
    let call = Call::new("/etcdserverpb.KV/Range", &range().encode_to_vec());
    let response = raw_client.start(call).await.expect("the list has a response");
    let mut code = response.headers().get("grpc-status").cloned();
    let mut body: Incoming = response.into_body();
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.expect("the connection stays open");
        match frame.into_data() {
            Ok(data) => bytes += data.len(),
            Err(rest) => {
                let trailers = rest.into_trailers().expect("a frame without data has trailers");
                code = trailers.get("grpc-status").cloned().or(code);
            }
        }
    }
    match code.as_ref().map(|code| code.as_bytes()) {
        Some(b"0") => Listed::Complete(bytes),
        Some(b"8") => Listed::Rejected,
        other => panic!("a list ended with {other:?} after {bytes} bytes: {}", server.log()),
    }
}

async fn list_concurrently(server: &Server, lists: usize) -> Vec<Listed> {
    let listing = join_all((0..lists).map(|_| list(server)));
    tokio::time::timeout(LISTS_TIMEOUT, listing).await.expect("all lists end")
}

#[test]
fn concurrent_large_lists_are_complete_or_rejected() {
    let lists = scale::size(12, 30, 100);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = Server::start(&subject(), Options::without_sync());
    runtime.block_on(async {
        fill(&server, KEYS, VALUE_BYTES).await;
        let single = list(&server).await;
        let Listed::Complete(bytes) = single else { panic!("a single list is rejected") };
        assert!(bytes > KEYS * VALUE_BYTES);
        let probe = LatencyProbe::start(&server);
        let started = Instant::now();
        let listed = list_concurrently(&server, lists).await;
        let took = started.elapsed();
        let latencies = probe.end().await;
        let complete = listed.iter().filter(|listed| **listed == single).count();
        let rejected = listed.iter().filter(|listed| **listed == Listed::Rejected).count();
        assert_eq!(complete + rejected, lists, "an incomplete list: {listed:?}");
        assert!(complete > 0, "the server rejects all lists");
        // The other lists have released their memory.
        assert_eq!(list(&server).await, single);
        let peak = server.memory_peak_mib();
        assert!(peak < MEMORY_MAX_MIB, "{peak} MiB");
        figures::note(
            "lists",
            format!(
                "{lists} concurrent lists of {KEYS} keys of {VALUE_BYTES} B: {complete} complete, \
                 {rejected} rejected, {} s, peak {peak} MiB, {latencies}",
                took.as_secs()
            ),
        );
    });
    drop(server);
    let Some(etcd) = Program::current_etcd() else { return };
    let etcd = Server::start(&etcd, Options::without_sync());
    runtime.block_on(async {
        fill(&etcd, KEYS, VALUE_BYTES).await;
        list_concurrently(&etcd, ETCD_LISTS).await;
        let peak = etcd.memory_peak_mib();
        let name = &etcd.program().name;
        figures::note("lists-beside", format!("{name}: {ETCD_LISTS} such lists, peak {peak} MiB"));
    });
}

/// Creates a watcher of all keys. Its events stay unread until the test reads the returned body.
async fn start_watcher(server: &Server) -> Incoming {
    let create = pb::WatchCreateRequest {
        key: range().key,
        range_end: range().range_end,
        ..Default::default()
    };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let message = pb::WatchRequest { request_union }.encode_to_vec();
    let mut raw_client = RawClient::connect(server.client_address()).await;
    let call = Call::new("/etcdserverpb.Watch/Watch", &message);
    let mut body = raw_client.start(call).await.expect("the watch starts").into_body();
    // The first response confirms the watch, which includes only later events.
    body.frame().await.expect("the stream is open").expect("the connection is open");
    body
}

/// Reads this number of events. Returns true if they are in order, and each has a different key.
async fn read_events(mut body: Incoming, events: usize) -> bool {
    let (mut buffer, mut received, mut last, mut in_order) = (Vec::new(), 0, 0, true);
    let mut keys = HashSet::new();
    while received < events {
        let frame =
            tokio::time::timeout(TIMEOUT, body.frame()).await.expect("the events arrive in time");
        let frame = frame.expect("the stream is open").expect("the connection is open");
        buffer.extend_from_slice(&frame.into_data().expect("the frame has data"));
        while let Some(head) = buffer.get(1..5) {
            let length =
                u32::from_be_bytes(head.try_into().expect("the length has four bytes")) as usize;
            let Some(message) = buffer.get(5..5 + length) else { break };
            let response = pb::WatchResponse::decode(message).expect("the response is valid");
            assert!(!response.canceled, "{response:?}");
            for kv in response.events.into_iter().filter_map(|event| event.kv) {
                // The events of a transaction have the same revision.
                in_order &= kv.mod_revision >= last;
                last = kv.mod_revision;
                received += 1;
                keys.insert(kv.key);
            }
            buffer.drain(..5 + length);
        }
    }
    in_order && keys.len() == events && received == events
}

#[test]
fn watchers_that_do_not_read_need_little_memory_and_miss_no_event() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let memory = |watchers: usize| {
        let server = Server::start(&subject(), Options::without_sync());
        runtime.block_on(async {
            let mut unread = Vec::new();
            for _ in 0..watchers {
                unread.push(start_watcher(&server).await);
            }
            let reading = tokio::spawn(read_events(start_watcher(&server).await, KEYS));
            let probe = LatencyProbe::start(&server);
            fill(&server, KEYS, VALUE_BYTES).await;
            assert!(reading.await.unwrap(), "events are missing or not in order");
            let (latencies, now) = (probe.end().await, server.memory_now_mib());
            for body in unread.into_iter().take(2) {
                let is_complete = read_events(body, KEYS).await;
                assert!(is_complete, "events are missing or not in order after a late read");
            }
            (now, latencies)
        })
    };
    let (without_watchers, _) = memory(0);
    let (with_watchers, latencies) = memory(20);
    let added = with_watchers.saturating_sub(without_watchers);
    // A few MiB for each watcher: queued events, flow-control windows and the current batch of events.
    assert!(added < 20 * 8, "{added} MiB for 20 watchers, {without_watchers} MiB without");
    figures::note(
        "slow-watchers",
        format!(
            "20 watchers that do not read {KEYS} events of {VALUE_BYTES} B: {added} MiB more than \
             {without_watchers}, two of them read all events later, {latencies}"
        ),
    );
}
