//! `k8s-nodes`: the steady load of a Kubernetes cluster with many nodes. It fails unless the server carries that load.
//!
//! Each node renews a small object every ten seconds, and there are four updates of large objects for 13 of those. Watchers
//! request previous values. Each compaction removes the history up to the time of the last one.

use crate::args::K8sNodes;
use crate::bench::Bench;
use crate::engine::{Call, Load, RequestContext, Step, StreamMessage};
use crate::keys::{Rng, prefix_end};
use crate::loads::watchers::{self, WatcherLayout, events_of, key_and_value};
use crate::meter::Meter;
use crate::recorder::Recorder;
use crate::scan;
use crate::wire::Method;
use anyhow::{Result, ensure};
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    CompactionRequest, Compare, PutRequest, RangeRequest, RequestOp, StatusResponse, TxnRequest,
    WatchCreateRequest,
};
use bytes::Bytes;
use prost::Message as _;
use std::time::{Duration, Instant};

const PREFIXES: [&str; 2] = ["/registry/leases/", "/registry/pods/"];

/// The indexes of the recorders.
const UPDATE: usize = 0;
const EVENT: usize = 1;
const MAINTENANCE: usize = 2;

pub(crate) fn run(mut bench: Bench, flags: &K8sNodes) -> Result<()> {
    ensure!(bench.common.seconds.is_some(), "this load needs --seconds");
    let mut rng = Rng::new(1);
    let value = rng.bytes(15_000);
    let mut updates = Updates {
        nodes: flags.nodes,
        is_creating: true,
        rng,
        value,
        started: Instant::now(),
        missing_events: 0,
    };
    bench.prepare(&mut updates, 200, flags.nodes + flags.nodes / 2)?;
    updates.is_creating = false;
    let watch = |kind: usize| WatchCreateRequest {
        key: PREFIXES[kind].into(),
        range_end: prefix_end(PREFIXES[kind].as_bytes()),
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let mut created = bench.recorder("watch-make");
    watchers::create(
        &mut bench,
        WatcherLayout { streams: PREFIXES.len(), per_stream: 1 },
        watch,
        &mut created,
    )?;
    let mut operator = Operator {
        period: flags.compact_seconds,
        meter: Meter::new(&bench.common.server_pid)?,
        samples: Vec::new(),
        last_compaction_at: None,
        compacting_slots: Vec::new(),
    };
    let rate = flags.nodes as f64 / 10.0 * 17.0 / 13.0;
    let mut groups = [bench.group(&mut updates, 0, rate), bench.group(&mut operator, 0, 1.0)];
    let mut recorders = ["updates", "events", "maintenance"].map(|name| bench.recorder(name));
    let outcome =
        bench.run_with_cost_per(&mut groups, bench.run_length(), &mut recorders, UPDATE)?;
    let figures = recorders.each_ref().map(|recorder| recorder.figures(outcome.seconds));
    for (recorder, figures) in recorders.iter().zip(&figures) {
        print!("\n{}:", figures.name);
        bench.show(recorder, outcome.seconds)?;
    }
    bench.show_cost(&outcome)?;
    bench.finish()?;
    check_sizes(&operator.samples, flags.compact_seconds)?;
    ensure!(figures.iter().all(|figures| figures.errors.is_empty()), "requests have failed");
    ensure!(updates.is_done(), "{} events are missing", updates.missing_events);
    ensure!(
        figures[EVENT].latency_us.max <= 1e6,
        "an event has arrived more than a second after its update was due"
    );
    Ok(())
}

fn check_sizes(samples: &[Sample], period: u64) -> Result<()> {
    let peak = |samples: &[Sample], size: fn(&Sample) -> u64| {
        samples.iter().map(size).max().unwrap_or_default()
    };
    let files = peak(samples, |sample| sample.files);
    let in_use = peak(samples, |sample| sample.in_use);
    let (earlier, later) = samples.split_at(samples.len() / 2);
    let [earlier, later] = [earlier, later].map(|half| peak(half, |sample| sample.memory));
    println!(
        "\nPeaks: files {files} MiB, in use {in_use} MiB; memory {earlier} MiB in the first half, {later} MiB in the second"
    );
    // Before that, the history still grows in the first half.
    if samples.len() as u64 / period >= 6 {
        ensure!(files <= in_use * 3 / 2, "the files are too large for the data in use");
        ensure!(later <= earlier * 5 / 4, "the memory grows");
    }
    Ok(())
}

struct Updates {
    nodes: u64,
    is_creating: bool,
    rng: Rng,
    value: Bytes,
    /// A value begins with the seconds from this time until its update was due.
    started: Instant,
    missing_events: i64,
}

impl Load for Updates {
    fn request(
        &mut self,
        RequestContext { number, due, .. }: RequestContext,
        message: &mut Vec<u8>,
    ) -> Call {
        let (is_large, object) = match self.is_creating {
            true => (number >= self.nodes, number % self.nodes),
            false if number * 4 % 17 < 4 => (true, self.rng.below(self.nodes / 2)),
            false => (false, self.rng.below(self.nodes)),
        };
        let key = Bytes::from(format!("{}object-{object:010}", PREFIXES[usize::from(is_large)]));
        let time = (due - self.started).as_secs_f64().to_le_bytes();
        let size = if is_large { self.value.len() } else { 400 };
        let value = [&time, &self.value[time.len()..size]].concat().into();
        // This costs the server as much as the comparison with a known revision, and never fails.
        let compare = Compare {
            result: CompareResult::Greater.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(-1)),
            ..Compare::default()
        };
        let branch = |request| vec![RequestOp { request: Some(request) }];
        let txn = TxnRequest {
            compare: vec![compare],
            success: branch(Request::RequestPut(PutRequest {
                key: key.clone(),
                value,
                ..<_>::default()
            })),
            failure: branch(Request::RequestRange(RangeRequest { key, ..<_>::default() })),
        };
        txn.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::Txn, UPDATE)
    }

    fn response(&mut self, _: usize, _: &[u8], _: &mut Vec<u8>) -> Step {
        self.missing_events += i64::from(!self.is_creating);
        Step::Done
    }

    fn stream_message(&mut self, received: StreamMessage<'_>, recorders: &mut [Recorder]) {
        for time in
            events_of(received.message).filter_map(|event| key_and_value(event).1.first_chunk())
        {
            let due = Duration::try_from_secs_f64(f64::from_le_bytes(*time)).unwrap_or_default();
            recorders[EVENT]
                .succeeded(self.started + due.min(received.at - self.started), received.at);
            self.missing_events -= 1;
        }
    }

    fn is_done(&self) -> bool {
        self.missing_events <= 0
    }
}

/// Sizes in MiB.
#[derive(Debug)]
struct Sample {
    files: u64,
    in_use: u64,
    memory: u64,
}

/// Takes a sample each second, and compacts after `period` of them.
struct Operator {
    period: u64,
    meter: Meter,
    samples: Vec<Sample>,
    /// The revision of the store at the end of the last period.
    last_compaction_at: Option<i64>,
    compacting_slots: Vec<usize>,
}

impl Load for Operator {
    fn request(&mut self, context: RequestContext, _: &mut Vec<u8>) -> Call {
        self.compacting_slots.retain(|slot| *slot != context.slot);
        Call::new(Method::Status, MAINTENANCE)
    }

    fn response(&mut self, slot: usize, response: &[u8], message: &mut Vec<u8>) -> Step {
        if self.compacting_slots.contains(&slot) {
            return Step::Done;
        }
        let Ok(status) = StatusResponse::decode(response) else {
            return Step::Failed("the status is invalid");
        };
        let Ok(usage) = self.meter.read() else {
            return Step::Failed("the server's memory is unknown");
        };
        let sample = Sample {
            files: status.db_size.unsigned_abs() >> 20,
            in_use: status.db_size_in_use.unsigned_abs() >> 20,
            memory: usage.server_anon >> 20,
        };
        let seconds = self.samples.len() as u64;
        let Sample { files, in_use, memory } = *self.samples.push_mut(sample);
        if !seconds.is_multiple_of(self.period) {
            return Step::Done;
        }
        eprintln!("{seconds} s: files {files} MiB, in use {in_use} MiB, memory {memory} MiB");
        let Some(revision) = self.last_compaction_at.replace(scan::revision(response)) else {
            return Step::Done;
        };
        self.compacting_slots.push(slot);
        CompactionRequest { revision, physical: false }
            .encode(message)
            .expect("writing to a vector succeeds");
        Step::Continue(Call::new(Method::Compact, MAINTENANCE))
    }
}
