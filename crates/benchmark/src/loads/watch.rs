//! `watch` and `watch-fanout`: measure the time from a put to its events at many watchers.
//!
//! The latency counts from the time when the put was due, that is, scheduled to be sent (see `engine.rs`). Each value
//! starts with that time, so the receiver of an event can compute the latency from the event alone.

use crate::args::{Watch, WatchFanout};
use crate::bench::Bench;
use crate::engine::{Call, Load, RequestContext, Step, StreamMessage};
use crate::keys::{Rng, key, prefix_end};
use crate::loads::put::check_revision;
use crate::loads::watchers::{self, WatcherLayout, events_of, key_and_value};
use crate::recorder::{Recorder, nanos};
use crate::wire::{Failure, Method};
use anyhow::{Result, ensure};
use api::Code;
use api::etcdserverpb::{PutRequest, WatchCreateRequest};
use bytes::Bytes;
use prost::Message as _;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Runs `watch`: creates watchers for a few keys, and puts these keys.
pub(crate) fn run(mut bench: Bench, flags: &Watch) -> Result<()> {
    ensure!(flags.watched_key_total > 0, "--watched-key-total must be above 0");
    let mut rng = Rng::new(SEED);
    let space = flags.key_space_size;
    let keys: Vec<Bytes> = (0..flags.watched_key_total)
        .map(|index| if flags.sequential_keys { index % space } else { rng.below(space) })
        .map(|number| key("", flags.key_size, number))
        .collect();
    let layout = WatcherLayout { streams: flags.streams, per_stream: flags.watch_per_stream };
    let mut watchers_by_key: HashMap<Bytes, u64> = HashMap::new();
    for number in 0..layout.count() {
        *watchers_by_key.entry(keys[number % keys.len()].clone()).or_default() += 1;
    }
    let mut creation_recorder = bench.recorder("watch-make");
    let started_at = Instant::now();
    let request = |number: usize| WatchCreateRequest {
        key: keys[number % keys.len()].clone(),
        ..WatchCreateRequest::default()
    };
    watchers::create(&mut bench, layout, request, &mut creation_recorder)?;
    println!("Watch creation summary:");
    bench.show(&creation_recorder, started_at.elapsed().as_secs_f64())?;

    let targets =
        keys.iter().map(|key| (key.clone(), watchers_by_key.get(key).copied().unwrap_or(0)));
    let mut load = Fanout::new(targets.collect(), TIME_BYTES);
    // `put` records the responses to the puts, and `watch-put` records the watch events that the puts cause.
    let mut recorders = [bench.recorder("put"), bench.recorder("watch-put")];
    // A group is a set of clients that run the same load.
    let group = bench.group(&mut load, flags.put_total, flags.put_rate);
    let run_length = bench.run_length();
    // The resource costs are reported per event.
    let outcome = bench.run_with_cost_per(&mut [group], run_length, &mut recorders, EVENTS)?;
    load.record_missing_events(&mut recorders[EVENTS]);
    println!("Watch events received summary:");
    bench.show(&recorders[EVENTS], outcome.seconds)?;
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// Runs `watch-fanout`, in which all watchers watch the same keys.
pub(crate) fn run_fanout(mut bench: Bench, flags: &WatchFanout) -> Result<()> {
    let streams = flags.streams.min(flags.watchers);
    ensure!(
        streams > 0 && flags.watchers.is_multiple_of(streams),
        "--watchers must be a multiple of --streams"
    );
    let layout = WatcherLayout { streams, per_stream: flags.watchers / streams };
    let prefix = Bytes::from_static(b"/fanout/");
    let key_count = if flags.prefix { FANOUT_KEYS } else { 1 };
    let key = |number: u64| Bytes::from(format!("/fanout/{number:06}"));
    let request = |_| WatchCreateRequest {
        key: if flags.prefix { prefix.clone() } else { key(0) },
        range_end: if flags.prefix { prefix_end(&prefix) } else { Bytes::new() },
        ..WatchCreateRequest::default()
    };
    let mut creation_recorder = bench.recorder("watch-make");
    watchers::create(&mut bench, layout, request, &mut creation_recorder)?;
    let targets = (0..key_count).map(|number| (key(number), flags.watchers as u64));
    let mut load = Fanout::new(targets.collect(), flags.val_size.max(TIME_BYTES));
    let mut recorders = [bench.recorder("put"), bench.recorder("watch-event")];
    let group = bench.group(&mut load, flags.total, flags.rate);
    let run_length = bench.run_length();
    // The resource costs are reported per event.
    let outcome = bench.run_with_cost_per(&mut [group], run_length, &mut recorders, EVENTS)?;
    load.record_missing_events(&mut recorders[EVENTS]);
    for (name, recorder) in ["Put summary:", "Watch events summary:"].iter().zip(&recorders) {
        println!("\n{name}");
        bench.show(recorder, outcome.seconds)?;
    }
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// Puts the keys of `targets` in turn, and records the latency of each watch event.
struct Fanout {
    /// The keys, each with its number of watchers.
    targets: Vec<(Bytes, u64)>,
    value: Vec<u8>,
    /// The times in the values are relative to this time.
    base: Instant,
    /// For each slot (a client with one request at a time), the index in `targets` of the key that it is putting.
    target_by_slot: Vec<usize>,
    /// The number of events that must arrive. Each response to a put adds the number of watchers of its key.
    expected_events: u64,
    received_events: u64,
}

/// The index of the recorder for events. The recorder for puts has index 0.
const EVENTS: usize = 1;

/// The size of the time at the start of a value: a big-endian number of nanoseconds since `Fanout::base`.
const TIME_BYTES: usize = 8;

/// The number of keys that `watch-fanout --prefix` puts.
const FANOUT_KEYS: u64 = 1000;

/// The seed for the choice of watched keys.
const SEED: u64 = 7;

impl Fanout {
    fn new(targets: Vec<(Bytes, u64)>, value_bytes: usize) -> Self {
        let value = vec![b'v'; value_bytes];
        let target_by_slot = Vec::new();
        Self {
            targets,
            value,
            base: Instant::now(),
            target_by_slot,
            expected_events: 0,
            received_events: 0,
        }
    }

    /// Records missing events as failures. Only the totals are compared, so a duplicate event hides a missing one.
    fn record_missing_events(&self, recorder: &mut Recorder) {
        let error = Failure::new(Code::DeadlineExceeded, "an event has not arrived");
        recorder.record_errors(&error, self.expected_events.saturating_sub(self.received_events));
    }
}

impl Load for Fanout {
    fn request(&mut self, context: RequestContext, message: &mut Vec<u8>) -> Call {
        let target = usize::try_from(context.number).unwrap_or_default() % self.targets.len();
        if self.target_by_slot.len() <= context.slot {
            self.target_by_slot.resize(context.slot + 1, 0);
        }
        self.target_by_slot[context.slot] = target;
        let due_nanos = nanos(context.due.saturating_duration_since(self.base));
        self.value[..TIME_BYTES].copy_from_slice(&due_nanos.to_be_bytes());
        let key = self.targets[target].0.clone();
        let put = PutRequest { key, value: self.value.clone().into(), ..PutRequest::default() };
        put.encode(message).expect("writing to a vector succeeds");
        // 0 is the index of the recorder for puts.
        Call::new(Method::Put, 0)
    }

    fn response(&mut self, slot: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        self.expected_events += self.targets[self.target_by_slot[slot]].1;
        check_revision(response)
    }

    fn stream_message(&mut self, received: StreamMessage<'_>, recorders: &mut [Recorder]) {
        for event in events_of(received.message) {
            self.received_events += 1;
            let (_, value) = key_and_value(event);
            let time_bytes = value.get(..TIME_BYTES).and_then(|bytes| bytes.try_into().ok());
            let since_base = Duration::from_nanos(time_bytes.map_or(0, u64::from_be_bytes));
            let due = self.base + since_base;
            // Only puts that were due during the measurement are recorded.
            if received.window.contains(due) {
                recorders[EVENTS].succeeded(due, received.at);
            }
        }
    }

    fn is_done(&self) -> bool {
        self.received_events >= self.expected_events
    }
}
