//! `read-under-write` and `compact-under-load`: the latency of requests at a fixed rate, during a second load.

use crate::args::{CompactUnderLoad, Put, ReadUnderWrite};
use crate::bench::Bench;
use crate::engine::{Call, Group, Length, Load, RequestContext, RunLength, Step};
use crate::keys::{Rng, key};
use crate::loads::put::{Puts, check_revision};
use crate::loads::range::KVS;
use crate::scan;
use crate::wire::Method;
use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::{CompactionRequest, RangeRequest};
use bytes::Bytes;
use prost::Message as _;
use std::time::Duration;

/// Runs `read-under-write`: linearizable reads at fixed times, with concurrent writes at full speed.
pub(crate) fn run_reads(mut bench: Bench, flags: &ReadUnderWrite) -> Result<()> {
    ensure!(flags.rate > 0.0, "--rate must be above 0, because the reads are sent at fixed times");
    let mut fill = puts(KEYS, flags.val_size);
    fill.batch = BATCH;
    fill.sequential_keys = true;
    bench.prepare(&mut Puts::new(&fill), 1, KEYS / BATCH).context("putting the keys")?;
    let mut reads = Reads { rng: Rng::new(SEED) };
    let mut writes = Writes(Puts::new(&puts(KEYS, flags.val_size)));
    let mut recorders = [bench.recorder("read"), bench.recorder("put")];
    let total = bench.common.seconds.is_none().then_some(flags.total);
    let reader = Group {
        load: &mut reads,
        // A group with a rate ignores this field, and starts as many clients as it needs.
        clients: 0,
        rate: Some(flags.rate),
        total,
        starts_after_warmup: false,
    };
    let clients = bench.common.clients;
    let writer =
        Group { load: &mut writes, clients, rate: None, total: None, starts_after_warmup: false };
    let length = bench.common.seconds.map_or(Length::Group(MAIN_LOAD), Length::Time);
    let run_length = RunLength { warmup: bench.common.warmup, length };
    // The resource costs are reported per read.
    let outcome =
        bench.run_with_cost_per(&mut [reader, writer], run_length, &mut recorders, MAIN_LOAD)?;
    for (name, recorder) in ["Read summary:", "Put summary:"].iter().zip(&recorders) {
        println!("\n{name}");
        bench.show(recorder, outcome.seconds)?;
    }
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// Runs `compact-under-load`: puts at fixed times, measured during a compaction.
pub(crate) fn run_compaction(mut bench: Bench, flags: &CompactUnderLoad) -> Result<()> {
    ensure!(flags.rate > 0.0, "--rate must be above 0, because the puts are sent at fixed times");
    let read = RangeRequest { key: Bytes::from_static(b"foo"), ..RangeRequest::default() };
    let response = bench.pool.call(0, Method::Range, &read.encode_to_vec())?;
    let revision = scan::revision(&response);
    ensure!(revision > 1, "the store has no history to compact");
    let mut put = puts(flags.key_space_size, flags.val_size);
    put.key_size = flags.key_size;
    let mut load = Puts::new(&put);
    let mut compaction = Compaction { revision };
    let mut recorders = [bench.recorder("put"), bench.recorder("compaction")];
    let puts = Group {
        load: &mut load,
        // A group with a rate ignores this field, and starts as many clients as it needs.
        clients: 0,
        rate: Some(flags.rate),
        total: None,
        starts_after_warmup: false,
    };
    let compaction = Group {
        load: &mut compaction,
        clients: 1,
        rate: None,
        total: Some(1),
        starts_after_warmup: true,
    };
    let run_length =
        RunLength { warmup: bench.common.warmup, length: Length::Group(BACKGROUND_LOAD) };
    // The resource costs are reported per put.
    let outcome =
        bench.run_with_cost_per(&mut [puts, compaction], run_length, &mut recorders, MAIN_LOAD)?;
    println!("\nPut summary, while revisions up to {revision} are compacted:");
    bench.show(&recorders[MAIN_LOAD], outcome.seconds)?;
    println!("\nCompaction:\t{:.3} secs", outcome.seconds);
    bench.show(&recorders[BACKGROUND_LOAD], outcome.seconds)?;
    bench.json.insert("revision".into(), revision.into());
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// The index of the group and of the recorder for the requests at a fixed rate.
const MAIN_LOAD: usize = 0;
/// The index of the group and of the recorder for the concurrent writes or the compaction.
const BACKGROUND_LOAD: usize = 1;

/// The number of keys that `read-under-write` reads and writes.
const KEYS: u64 = 1000;
const KEY_BYTES: usize = 8;
/// The number of keys per transaction that creates them.
const BATCH: u64 = 100;

/// The seed for the choice of the keys to read.
const SEED: u64 = 9;

/// Returns the flags for an unlimited number of puts.
fn puts(key_space_size: u64, val_size: usize) -> Put {
    Put {
        key_size: KEY_BYTES,
        val_size,
        rate: 0.0,
        total: u64::MAX,
        key_space_size,
        random_values: false,
        sequential_keys: false,
        prefix: String::new(),
        compact_interval: Duration::ZERO,
        compact_index_delta: 0,
        check_hashkv: false,
        batch: 1,
    }
}

struct Reads {
    rng: Rng,
}

impl Load for Reads {
    fn request(&mut self, _: RequestContext, message: &mut Vec<u8>) -> Call {
        let key = key("", KEY_BYTES, self.rng.below(KEYS));
        RangeRequest { key, ..RangeRequest::default() }
            .encode(message)
            .expect("writing to a vector succeeds");
        Call::new(Method::Range, MAIN_LOAD)
    }

    fn response(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        let has_key = scan::all_bytes(response, KVS).count() == 1;
        if has_key { Step::Done } else { Step::Failed("a key is missing") }
    }
}

/// Puts that are recorded as the background load.
struct Writes(Puts);

impl Load for Writes {
    fn request(&mut self, context: RequestContext, message: &mut Vec<u8>) -> Call {
        Call { recorder: BACKGROUND_LOAD, ..self.0.request(context, message) }
    }

    fn response(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        check_revision(response)
    }
}

/// A single compaction. The server responds when it is complete on disk.
struct Compaction {
    revision: i64,
}

impl Load for Compaction {
    fn request(&mut self, _: RequestContext, message: &mut Vec<u8>) -> Call {
        let compaction = CompactionRequest { revision: self.revision, physical: true };
        compaction.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::Compact, BACKGROUND_LOAD)
    }
}
