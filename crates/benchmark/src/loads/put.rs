//! `put`: puts single keys, or fills a store with large transactions.

use crate::args::Put;
use crate::bench::Bench;
use crate::engine::{Call, Group, Length, Load, RequestContext, RunLength, Step};
use crate::keys::{Rng, key};
use crate::scan;
use crate::wire::Method;
use anyhow::Result;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    CompactionRequest, HashKvRequest, PutRequest, RangeRequest, RequestOp, StatusRequest,
    TxnRequest,
};
use bytes::Bytes;
use prost::Message as _;
use std::collections::HashSet;
use std::time::Instant;

/// Runs the sub-command.
pub(crate) fn run(mut bench: Bench, flags: &Put) -> Result<()> {
    let mut puts = Puts::new(flags);
    let requests = flags.total.div_ceil(flags.batch);
    let mut compactions =
        Compactions { delta: flags.compact_index_delta, compacting: HashSet::new() };
    // Each request selects its recorder by an index into this array: 0 for `Puts`, and 1 for `Compactions`.
    let mut recorders = [bench.recorder("put"), bench.recorder("compact")];
    let mut groups = vec![bench.group(&mut puts, requests, flags.rate)];
    let has_compactions = !flags.compact_interval.is_zero();
    if has_compactions {
        groups.push(Group {
            load: &mut compactions,
            // A group with a rate adds clients as it needs them.
            clients: 0,
            rate: Some(1.0 / flags.compact_interval.as_secs_f64()),
            total: None,
            starts_after_warmup: false,
        });
    }
    let run_length = bench.run_length();
    // `length` is the condition that ends the run. With `Length::Totals`, each group must complete its `total` number
    // of operations. The compactions have no total, so wait only for group 0, which sends the puts.
    let length = match run_length.length {
        Length::Totals => Length::Group(0),
        other => other,
    };
    let outcome = bench.run(&mut groups, RunLength { length, ..run_length }, &mut recorders)?;
    for recorder in &recorders[..if has_compactions { 2 } else { 1 }] {
        bench.show(recorder, outcome.seconds)?;
    }
    println!();
    bench.show_cost(&outcome)?;
    if flags.check_hashkv {
        print_hash_kv(&mut bench)?;
    }
    bench.finish()
}

/// The puts that the flags specify.
pub(crate) struct Puts {
    flags: Put,
    rng: Rng,
    value: Bytes,
    /// The number of puts so far.
    count: u64,
}

/// The seeds of the keys and the values.
const KEY_SEED: u64 = 1;
const VALUE_SEED: u64 = 2;

impl Puts {
    pub(crate) fn new(flags: &Put) -> Self {
        let value = Rng::new(VALUE_SEED).bytes(flags.val_size);
        Self { flags: flags.clone(), rng: Rng::new(KEY_SEED), value, count: 0 }
    }

    fn next_put(&mut self) -> PutRequest {
        let space = self.flags.key_space_size;
        let number =
            if self.flags.sequential_keys { self.count % space } else { self.rng.below(space) };
        self.count += 1;
        if self.flags.random_values {
            self.value = self.rng.bytes(self.flags.val_size);
        }
        let key = key(&self.flags.prefix, self.flags.key_size, number);
        PutRequest { key, value: self.value.clone(), ..PutRequest::default() }
    }
}

impl Load for Puts {
    fn request(&mut self, context: RequestContext, message: &mut Vec<u8>) -> Call {
        if self.flags.batch == 1 {
            self.next_put().encode(message).expect("writing to a vector succeeds");
            return Call::new(Method::Put, 0);
        }
        // Each transaction has `batch` puts, except that the last one has the remainder of `total`. A run with a warmup
        // or a duration sends more transactions than `total` needs. These repeat the same sequence of sizes.
        let txns_in_sequence = self.flags.total.div_ceil(self.flags.batch).max(1);
        let earlier_puts = context.number % txns_in_sequence * self.flags.batch;
        let remaining_puts = self.flags.total.saturating_sub(earlier_puts);
        let success = (0..self.flags.batch.min(remaining_puts.max(1)))
            .map(|_| RequestOp { request: Some(Request::RequestPut(self.next_put())) })
            .collect();
        let txn = TxnRequest { success, ..TxnRequest::default() };
        txn.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::Txn, 0)
    }

    fn response(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        check_revision(response)
    }
}

/// Checks that the response to a put or a transaction has a revision in its header.
pub(crate) fn check_revision(response: &[u8]) -> Step {
    if scan::revision(response) > 0 {
        Step::Done
    } else {
        Step::Failed("the response to a put or transaction has no revision")
    }
}

/// Periodic compactions as in etcd's benchmark. Each operation has two requests: a read of any key, whose response has
/// the latest revision, and a compaction at that revision minus `delta`. The compaction is skipped if the result is
/// not positive.
struct Compactions {
    delta: i64,
    /// The clients (slots) that have completed their read, and wait for the response to their compaction.
    compacting: HashSet<usize>,
}

impl Load for Compactions {
    fn request(&mut self, _: RequestContext, message: &mut Vec<u8>) -> Call {
        let range = RangeRequest { key: Bytes::from_static(b"foo"), ..RangeRequest::default() };
        range.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::Range, 1)
    }

    fn response(&mut self, slot: usize, response: &[u8], message: &mut Vec<u8>) -> Step {
        let revision = scan::revision(response) - self.delta;
        if self.compacting.remove(&slot) || revision <= 0 {
            return Step::Done;
        }
        self.compacting.insert(slot);
        let compaction = CompactionRequest { revision, physical: false };
        compaction.encode(message).expect("writing to a vector succeeds");
        Step::Continue(Call::new(Method::Compact, 1))
    }

    fn failed(&mut self, slot: usize) {
        self.compacting.remove(&slot);
    }
}

/// Prints the hash of the first endpoint's keys at the latest revision, as in etcd's benchmark.
fn print_hash_kv(bench: &mut Bench) -> Result<()> {
    let started_at = Instant::now();
    let request = HashKvRequest { revision: 0 }.encode_to_vec();
    // Connection 0 belongs to the first endpoint.
    let response = bench.pool.call(0, Method::HashKv, &request)?;
    let status = bench.pool.call(0, Method::Status, &StatusRequest {}.encode_to_vec())?;
    // Field 2 of `HashKVResponse` is the hash.
    let hash = scan::number(&response, 2);
    println!("HashKV Summary:");
    println!("\tHashKV: {hash}");
    println!("\tEndpoint: {}", bench.common.endpoints[0]);
    println!("\tTime taken to get hashkv: {:?}", started_at.elapsed());
    println!("\tDB size: {}", format_size(scan::number(&status, STATUS_DB_SIZE)));
    bench.json.insert("hashkv".into(), hash.into());
    Ok(())
}

/// The field number of `dbSize` in `StatusResponse`.
const STATUS_DB_SIZE: u64 = 3;

/// Formats a size as the Go package `humanize` does: in powers of 1000, with one decimal place below 10.
fn format_size(bytes: i64) -> String {
    let (mut size, mut units) = (bytes as f64, ["B", "kB", "MB", "GB", "TB"].iter());
    let mut unit = units.next().copied().unwrap_or_default();
    if size < 10.0 {
        return format!("{bytes} B");
    }
    for larger_unit in units {
        if size < 1000.0 {
            break;
        }
        (size, unit) = (size / 1000.0, larger_unit);
    }
    let size = (size * 10.0 + 0.5).floor() / 10.0;
    if size < 10.0 { format!("{size:.1} {unit}") } else { format!("{size:.0} {unit}") }
}

#[cfg(test)]
mod tests {
    use super::{Load as _, Puts, RequestContext, TxnRequest, format_size};
    use crate::args::{Cli, SubCommand};
    use clap::Parser as _;
    use prost::Message as _;
    use std::time::Instant;

    #[test]
    fn batch_sizes_repeat_after_the_total_is_reached() {
        let flags = Cli::parse_from(["", "put", "--total=150", "--batch=100"]);
        let SubCommand::Put(flags) = flags.load else { unreachable!() };
        let mut puts = Puts::new(&flags);
        let sizes = [0, 1, 2, 3].map(|number| {
            let (slot, due, mut message) = (0, Instant::now(), Vec::new());
            puts.request(RequestContext { slot, number, due }, &mut message);
            TxnRequest::decode(&*message).unwrap().success.len()
        });
        assert_eq!(sizes, [100, 50, 100, 50]);
    }

    #[test]
    fn sizes_are_formatted_like_in_go() {
        assert_eq!([9, 82, 20_480, 1_234_567].map(format_size), ["9 B", "82 B", "20 kB", "1.2 MB"]);
    }
}
