//! `watch-latency`: the time between a put's response and its watch events. `watch-get`: the latency of reads while
//! watchers receive old events.

use crate::args::{WatchGet, WatchLatency};
use crate::bench::Bench;
use crate::engine::{Call, Group, Load, RequestContext, Step, StreamMessage};
use crate::keys::Rng;
use crate::loads::put::check_revision;
use crate::loads::watchers::{self, WatcherLayout, events_of, watch_id};
use crate::recorder::Recorder;
use crate::scan;
use crate::wire::Method;
use anyhow::Result;
use api::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest};
use bytes::Bytes;
use prost::Message as _;
use std::collections::HashMap;
use std::time::Instant;

/// Runs `watch-latency`.
pub(crate) fn run(mut bench: Bench, flags: &WatchLatency) -> Result<()> {
    let mut rng = Rng::new(SEED);
    let (key, value) = (rng.bytes(flags.key_size), rng.bytes(flags.val_size));
    let layout = WatcherLayout { streams: flags.streams, per_stream: flags.watchers_per_stream };
    let request = |_| WatchCreateRequest {
        key: key.clone(),
        prev_kv: flags.prevkv,
        ..WatchCreateRequest::default()
    };
    let mut created = bench.recorder("watch-make");
    watchers::create(&mut bench, layout, request, &mut created)?;
    let mut load = Latency {
        put: PutRequest { key: key.clone(), value, ..PutRequest::default() }.encode_to_vec(),
        watchers: layout.count() as u64,
        responses: 0,
        events: HashMap::new(),
        response_times: Vec::new(),
    };
    let mut recorders =
        [bench.recorder("watch-latency-put"), bench.recorder("watch-latency-watch")];
    // As in etcd's benchmark, `--clients` is ignored, and one client sends the puts. The n-th event of each watcher
    // then belongs to the n-th response, unless a put fails but is applied, or puts overlap. They can overlap with a
    // rate, because the engine then adds a client if a put is due before the previous one is complete.
    let mut group = bench.group(&mut load, flags.put_total, flags.put_rate);
    group.clients = 1;
    let run_length = bench.run_length();
    let outcome = bench.run(&mut [group], run_length, &mut recorders)?;
    let response_times = std::mem::take(&mut load.response_times);
    for (number, at) in load.events.values().flat_map(|times| times.iter().enumerate()) {
        // `succeeded` records latency 0 for an event that arrives before the response.
        if let Some(responded_at) = response_times.get(number) {
            recorders[WATCH].succeeded(*responded_at, *at);
        }
    }
    println!("\nPut summary:");
    bench.show(&recorders[PUT], outcome.seconds)?;
    println!("\nWatch events summary:");
    bench.show(&recorders[WATCH], outcome.seconds)?;
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// Runs `watch-get`.
pub(crate) fn run_get(mut bench: Bench, flags: &WatchGet) -> Result<()> {
    let mut first_revision = 0;
    for number in 0..flags.events {
        let (key, value) = (Bytes::from_static(b"watchkey"), number.to_string().into());
        let put = PutRequest { key, value, ..PutRequest::default() }.encode_to_vec();
        let response = bench.pool.call(0, Method::Put, &put)?;
        if number == 0 {
            first_revision = scan::revision(&response);
        }
    }
    let streams = flags.streams.min(flags.watchers);
    // All streams have the same number of watchers, so the total is rounded up.
    let layout = WatcherLayout { streams, per_stream: flags.watchers.div_ceil(streams.max(1)) };
    let request = |_| WatchCreateRequest {
        key: Bytes::from_static(b"watchkey"),
        start_revision: first_revision,
        ..WatchCreateRequest::default()
    };
    let mut created = bench.recorder("watch-make");
    let received_events = watchers::create(&mut bench, layout, request, &mut created)?;
    let expected_events = layout.count() as u64 * flags.events;
    let mut load = Gets { remaining_events: expected_events.saturating_sub(received_events) };
    let mut recorders = [bench.recorder("watch-get")];
    let group =
        Group { load: &mut load, clients: 1, rate: None, total: None, starts_after_warmup: false };
    let run_length = bench.run_length();
    let outcome = bench.run(&mut [group], run_length, &mut recorders)?;
    println!("Get during watch summary:");
    bench.show(&recorders[0], outcome.seconds)?;
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// Puts one key repeatedly, and stores the arrival times of the responses and of the events.
struct Latency {
    /// The encoded request, which is the same for all puts.
    put: Vec<u8>,
    watchers: u64,
    /// The number of responses to puts.
    responses: u64,
    /// The arrival times of the events, by stream and watcher.
    events: HashMap<(usize, i64), Vec<Instant>>,
    /// The time of the response to each put.
    response_times: Vec<Instant>,
}

/// The indexes of the recorders.
const PUT: usize = 0;
const WATCH: usize = 1;

/// The seed of the key and the value.
const SEED: u64 = 8;

impl Load for Latency {
    fn request(&mut self, _: RequestContext, message: &mut Vec<u8>) -> Call {
        message.extend_from_slice(&self.put);
        Call::new(Method::Put, PUT)
    }

    fn response(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        self.responses += 1;
        self.response_times.push(Instant::now());
        check_revision(response)
    }

    fn stream_message(&mut self, received: StreamMessage<'_>, _: &mut [Recorder]) {
        let times = self.events.entry((received.stream, watch_id(received.message))).or_default();
        times.extend(events_of(received.message).map(|_| received.at));
    }

    fn is_done(&self) -> bool {
        let has_all_watchers = self.events.len() as u64 == self.watchers || self.responses == 0;
        has_all_watchers && self.events.values().all(|times| times.len() as u64 >= self.responses)
    }
}

/// Serializable reads of a missing key, until every watcher has received all events.
struct Gets {
    remaining_events: u64,
}

impl Load for Gets {
    fn request(&mut self, _: RequestContext, message: &mut Vec<u8>) -> Call {
        let key = Bytes::from_static(b"abc");
        let range = RangeRequest { key, serializable: true, ..RangeRequest::default() };
        range.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::Range, 0)
    }

    fn stream_message(&mut self, received: StreamMessage<'_>, _: &mut [Recorder]) {
        self.remaining_events =
            self.remaining_events.saturating_sub(events_of(received.message).count() as u64);
    }

    fn is_done(&self) -> bool {
        self.remaining_events == 0
    }
}
