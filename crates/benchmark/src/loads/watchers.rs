//! Creates many watchers on a few streams, and reads fields of encoded watch responses. Each stream requests its next
//! watcher when the server has confirmed the previous one.

use crate::bench::Bench;
use crate::engine::FIRST_STREAM_TOKEN;
use crate::recorder::Recorder;
use crate::scan;
use crate::wire::{EventKind, Events, Method, StreamRef};
use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest};
use prost::Message as _;
use std::time::{Duration, Instant};

/// The distribution of watchers over streams.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WatcherLayout {
    pub(crate) streams: usize,
    pub(crate) per_stream: usize,
}

/// The longest time without any data from the server while watchers are created.
const CREATE_TIMEOUT: Duration = Duration::from_secs(60);

impl WatcherLayout {
    pub(crate) fn count(self) -> usize {
        self.streams * self.per_stream
    }
}

/// A stream while its watchers are created.
struct NewStream {
    stream: StreamRef,
    /// The time of the latest request for a watcher.
    requested_at: Instant,
    /// Number of watchers that the server has confirmed.
    created: usize,
    /// Number of watch events received so far.
    watch_events: u64,
}

/// Creates watchers, and waits until all of them exist. `request` returns the request for the watcher with a given
/// number, starting at 0. `recorder` receives the latency of each creation. Returns the number of watch events that
/// have arrived before the function returns. These events are discarded.
///
/// The streams stay open. The connection pool identifies each stream by a number, its token. The tokens of these
/// streams start at [`FIRST_STREAM_TOKEN`].
pub(crate) fn create(
    bench: &mut Bench,
    layout: WatcherLayout,
    mut request: impl FnMut(usize) -> WatchCreateRequest,
    recorder: &mut Recorder,
) -> Result<u64> {
    ensure!(layout.count() > 0, "the number of watchers must be above 0");
    let pool = &mut bench.pool;
    let mut streams: Vec<NewStream> = Vec::new();
    let mut number = 0;
    let mut next_request = move || {
        number += 1;
        encode_watch_request(request(number - 1))
    };
    for index in 0..layout.streams {
        let token = FIRST_STREAM_TOKEN + u32::try_from(index).context("too many streams")?;
        let opened = pool.open(index % pool.len(), token, Method::Watch, &next_request());
        let stream = opened
            .context("the server's limit of concurrent streams is reached: increase --conns")?;
        streams.push(NewStream {
            stream,
            requested_at: Instant::now(),
            created: 0,
            watch_events: 0,
        });
    }
    // A call event is a received message or the end of a gRPC call. One message can contain many watch events.
    let mut call_events = Events::default();
    while streams.iter().any(|stream| stream.created < layout.per_stream) {
        pool.flush();
        let ready = pool.wait(Some(CREATE_TIMEOUT))?;
        ensure!(ready > 0, "the server has not created the watchers in time");
        for nth in 0..ready {
            pool.receive(nth, &mut call_events);
            for event in call_events.list().iter().filter(|event| event.token >= FIRST_STREAM_TOKEN)
            {
                let state = &mut streams[(event.token - FIRST_STREAM_TOKEN) as usize];
                match &event.kind {
                    EventKind::Message(from, to) => {
                        let message = call_events.message(*from, *to);
                        state.watch_events += events_of(message).count() as u64;
                        if scan::number(message, CREATED) == 0 {
                            continue;
                        }
                        ensure!(
                            scan::number(message, CANCELED) == 0,
                            "the server has rejected a watcher: {}",
                            String::from_utf8_lossy(
                                scan::bytes(message, CANCEL_REASON).unwrap_or_default()
                            )
                        );
                        recorder.succeeded(state.requested_at, event.at);
                        state.created += 1;
                        if state.created < layout.per_stream {
                            state.requested_at = event.at;
                            pool.send(state.stream, &next_request());
                        }
                    }
                    // Only calls that discard their messages report a byte count. Watch streams keep their messages.
                    EventKind::Counted(_) => {}
                    EventKind::Ended(Ok(())) => bail!("the server ended a watch stream"),
                    EventKind::Ended(Err(error)) => bail!("a watch stream failed: {error}"),
                }
            }
        }
    }
    Ok(streams.iter().map(|stream| stream.watch_events).sum())
}

fn encode_watch_request(create: WatchCreateRequest) -> Vec<u8> {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }.encode_to_vec()
}

/// Returns the encoded events of a watch response.
pub(crate) fn events_of(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    scan::all_bytes(message, EVENTS)
}

/// Returns the id of the watcher that receives a watch response.
pub(crate) fn watch_id(message: &[u8]) -> i64 {
    scan::number(message, WATCH_ID)
}

/// Returns the key and the value of an event.
pub(crate) fn key_and_value(event: &[u8]) -> (&[u8], &[u8]) {
    let kv = scan::bytes(event, EVENT_KV).unwrap_or_default();
    (scan::bytes(kv, KV_KEY).unwrap_or_default(), scan::bytes(kv, KV_VALUE).unwrap_or_default())
}

/// Returns true if an event is a deletion.
pub(crate) fn is_delete(event: &[u8]) -> bool {
    // The event types are 0 for `PUT` and 1 for `DELETE`.
    scan::number(event, EVENT_TYPE) == 1
}

// Protobuf field numbers of `WatchResponse`, `Event` and `KeyValue`.
const WATCH_ID: u64 = 2;
const CREATED: u64 = 3;
const CANCELED: u64 = 4;
const CANCEL_REASON: u64 = 6;
const EVENTS: u64 = 11;
const EVENT_TYPE: u64 = 1;
const EVENT_KV: u64 = 2;
const KV_KEY: u64 = 1;
const KV_VALUE: u64 = 5;
