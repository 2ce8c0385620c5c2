//! Kills a server repeatedly under load, like `kill -9`. No acknowledged write may be lost, no linearizable read may be
//! stale, and a watcher that resumes after each restart must receive every event once.

use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest, WatchRequest};
use bytes::Bytes;
use quorate_process::{Options, Rng, Server, TIMEOUT, fill, subject};
use std::time::{Duration, Instant};
use testkit::{figures, scale};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

/// The number of concurrent writers.
const WRITERS: u64 = 8;

/// The size of the additional values.
const VALUE_BYTES: usize = 256;

/// The state of a writer: the last acknowledged number, and the last one sent.
#[derive(Clone, Copy, Debug, Default)]
struct Written {
    acknowledged: u64,
    sent: u64,
}

fn key(writer: u64) -> Bytes {
    Bytes::from(format!("writer/{writer}"))
}

async fn read(channel: Channel, key: Bytes) -> Result<u64, tonic::Status> {
    let request = RangeRequest { key, ..RangeRequest::default() };
    let response = KvClient::new(channel).range(request).await?.into_inner();
    let text = response.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
    Ok(text.map_or(0, |text| text.parse().expect("the value is a number")))
}

/// Writes consecutive numbers until the connection breaks, and reads each of them.
async fn write(channel: Channel, writer: u64, mut written: Written) -> Written {
    loop {
        written.sent += 1;
        let value = Bytes::from(written.sent.to_string());
        let put = PutRequest { key: key(writer), value, ..PutRequest::default() };
        if KvClient::new(channel.clone()).put(put).await.is_err() {
            return written;
        }
        written.acknowledged = written.sent;
        let Ok(found) = read(channel.clone(), key(writer)).await else { return written };
        assert_eq!(found, written.sent, "a linearizable read is stale");
    }
}

/// Watches from a revision until `events_max` events have arrived or the connection breaks. Returns revision, key and
/// value of each event.
async fn watch(
    channel: Channel,
    start_revision: i64,
    events_max: usize,
) -> Vec<(i64, Bytes, Bytes)> {
    let mut received = Vec::new();
    let (requests, mut receiver) = mpsc::channel(1);
    let create = WatchCreateRequest {
        key: Bytes::from_static(b"writer/"),
        range_end: Bytes::from_static(b"writer0"),
        start_revision,
        ..WatchCreateRequest::default()
    };
    let request_union = Some(RequestUnion::CreateRequest(create));
    requests.send(WatchRequest { request_union }).await.expect("the queue has space");
    let outgoing = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context));
    let Ok(stream) = WatchClient::new(channel).watch(outgoing).await else { return received };
    let mut stream = stream.into_inner();
    while received.len() < events_max
        && let Ok(Some(response)) = stream.message().await
    {
        for kv in response.events.into_iter().filter_map(|event| event.kv) {
            received.push((kv.mod_revision, kv.key, kv.value));
        }
    }
    received
}

/// Repeats a linearizable read until it succeeds.
async fn first_read(server: &Server) {
    let deadline = Instant::now() + TIMEOUT;
    while read(server.channel(), key(0)).await.is_err() {
        assert!(Instant::now() < deadline, "no read succeeds; the server's log:\n{}", server.log());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[test]
fn no_acknowledged_write_is_lost_after_kills() {
    let rounds: usize = scale::size(30, 30, 300);
    let keys: usize = scale::size(0, 0, 1_000_000);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let program = subject();
    // With syncs, because acknowledged writes must survive the kills.
    let seed = testkit::first_seed();
    let mut server = Server::start(&program, Options::default().with_drawn_workers(seed));
    let first_revision = runtime.block_on(async {
        fill(&server, keys, VALUE_BYTES).await;
        let range = RangeRequest { key: key(0), ..RangeRequest::default() };
        let found = KvClient::new(server.channel()).range(range).await.unwrap().into_inner();
        found.header.unwrap().revision + 1
    });
    let mut written = vec![Written::default(); usize::try_from(WRITERS).unwrap()];
    let mut events: Vec<(i64, Bytes, Bytes)> = Vec::new();
    let (mut rng, mut pauses) = (Rng::new(seed), Vec::new());
    for _ in 0..rounds {
        runtime.block_on(async {
            let next = events.last().map_or(first_revision, |(revision, ..)| revision + 1);
            let watcher = tokio::spawn(watch(server.channel(), next, usize::MAX));
            let writers: Vec<JoinHandle<Written>> = (0..WRITERS)
                .zip(&written)
                .map(|(writer, &written)| tokio::spawn(write(server.channel(), writer, written)))
                .collect();
            let uptime = Duration::from_millis(u64::try_from(rng.between(50, 300)).unwrap());
            tokio::time::sleep(uptime).await;
            let killed = Instant::now();
            server.kill();
            for (writer, task) in writers.into_iter().enumerate() {
                written[writer] = task.await.unwrap();
            }
            events.extend(watcher.await.unwrap());
            server.spawn();
            first_read(&server).await;
            pauses.push(killed.elapsed());
            for (writer, written) in (0..WRITERS).zip(&mut written) {
                let found = read(server.channel(), key(writer)).await.unwrap();
                let range = written.acknowledged..=written.sent;
                assert!(range.contains(&found), "{found} is not in {range:?}");
                // An unacknowledged write may have been applied, so continue with the stored number.
                *written = Written { acknowledged: found, sent: found };
            }
        });
    }
    let total: u64 = written.iter().map(|written| written.acknowledged).sum();
    runtime.block_on(async {
        let next = events.last().map_or(first_revision, |(revision, ..)| revision + 1);
        let missing = usize::try_from(total).unwrap().saturating_sub(events.len());
        let rest = tokio::time::timeout(TIMEOUT, watch(server.channel(), next, missing)).await;
        events.extend(rest.unwrap_or_else(|_| panic!("{missing} events do not arrive")));
    });
    assert!(
        events.windows(2).all(|pair| pair[0].0 < pair[1].0),
        "events are repeated or not in order"
    );
    for (writer, written) in (0..WRITERS).zip(&written) {
        let of_writer = events.iter().filter(|(_, event_key, _)| *event_key == key(writer));
        let received: Vec<u64> =
            of_writer.map(|(.., value)| String::from_utf8_lossy(value).parse().unwrap()).collect();
        let is_complete = received.iter().zip(1..).all(|(&number, expected)| number == expected);
        assert!(is_complete, "missing events of writer {writer}: {received:?}");
        assert_eq!(received.len() as u64, written.acknowledged, "events of writer {writer}");
    }
    pauses.sort();
    let (median, maximum) = (pauses[pauses.len() / 2].as_millis(), pauses[rounds - 1].as_millis());
    figures::note(
        "kills",
        format!(
            "{}, {rounds} rounds, {total} writes, {} events, median {median} ms, maximum \
             {maximum} ms to the first linearizable read with {keys} other keys",
            program.name,
            events.len()
        ),
    );
}
