//! `txn-put` and `txn-mixed`: transactions without compares.

use crate::args::{Consistency, TxnMixed, TxnPut};
use crate::bench::Bench;
use crate::engine::{Call, Load, RequestContext, Step};
use crate::keys::{Rng, key, prefix_end};
use crate::loads::put::check_revision;
use crate::wire::Method;
use anyhow::{Result, bail, ensure};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{PutRequest, RangeRequest, RequestOp, TxnRequest};
use bytes::Bytes;
use prost::Message as _;

/// Runs `txn-put`.
pub(crate) fn run_put(mut bench: Bench, flags: &TxnPut) -> Result<()> {
    let (ops, space) = (flags.txn_ops, flags.key_space_size);
    ensure!(
        ops <= space,
        "expected --txn-ops no larger than --key-space-size, \
         got txn-ops({ops}) key-space-size({space})"
    );
    let mut load = Puts { flags: flags.clone(), value: Rng::new(VALUE_SEED).bytes(flags.val_size) };
    let mut recorders = [bench.recorder("txn-put")];
    let group = bench.group(&mut load, flags.total, flags.rate);
    let run_length = bench.run_length();
    let outcome = bench.run(&mut [group], run_length, &mut recorders)?;
    bench.show(&recorders[0], outcome.seconds)?;
    println!();
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// Runs `txn-mixed`.
pub(crate) fn run_mixed(mut bench: Bench, flags: &TxnMixed) -> Result<()> {
    println!("bench with {} range", flags.consistency.name());
    let value = Rng::new(VALUE_SEED).bytes(flags.val_size);
    let mut load = Mixed { flags: flags.clone(), value, rng: Rng::new(OPERATION_SEED) };
    let mut recorders = [bench.recorder("txn-mixed-read"), bench.recorder("txn-mixed-write")];
    let group = bench.group(&mut load, flags.total, flags.rate);
    let run_length = bench.run_length();
    let outcome = bench.run(&mut [group], run_length, &mut recorders)?;
    for (name, recorder) in ["Read", "Write"].iter().zip(&recorders) {
        print!("Total {name} Ops: {}\nDetails:", recorder.count());
        bench.show(recorder, outcome.seconds)?;
        println!();
    }
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// Runs the load of `txn-mixed`, and returns `[reads, writes]` per second. Returns an error if a request fails.
pub(crate) fn measure_mixed_rates(mut bench: Bench, flags: &TxnMixed) -> Result<[f64; 2]> {
    let value = Rng::new(VALUE_SEED).bytes(flags.val_size);
    let mut load = Mixed { flags: flags.clone(), value, rng: Rng::new(OPERATION_SEED) };
    let mut recorders = [bench.recorder("read"), bench.recorder("write")];
    let group = bench.group(&mut load, flags.total, flags.rate);
    let run_length = bench.run_length();
    let outcome = bench.run(&mut [group], run_length, &mut recorders)?;
    // `figures` returns the statistics of a recorder for a run of the given duration.
    let rates = recorders.each_ref().map(|recorder| recorder.figures(outcome.seconds).per_second);
    // Only the errors are used, so the duration of one second is arbitrary.
    let mut errors = recorders.iter().flat_map(|recorder| recorder.figures(1.0).errors.into_keys());
    if let Some(error) = errors.next() {
        bail!("a request failed: {error}");
    }
    bench.finish()?;
    Ok(rates)
}

/// Fills the store for `rw-heatmaps`: runs the transactions of `txn-put` without measuring them.
pub(crate) fn fill(mut bench: Bench, flags: &TxnPut) -> Result<()> {
    let value = Rng::new(VALUE_SEED).bytes(flags.val_size);
    bench.prepare(&mut Puts { flags: flags.clone(), value }, FILL_CLIENTS, flags.total)?;
    bench.finish()
}

/// The number of concurrent requests while a store is filled.
const FILL_CLIENTS: usize = 100;

/// The load of `txn-put`: each transaction puts the next `--txn-ops` keys.
struct Puts {
    flags: TxnPut,
    value: Bytes,
}

/// The load of `txn-mixed`: each transaction has either one range request or one put, chosen at random.
struct Mixed {
    flags: TxnMixed,
    value: Bytes,
    rng: Rng,
}

/// The seed for the bytes of the value.
const VALUE_SEED: u64 = 4;
/// The seed for the choice between reads and writes.
const OPERATION_SEED: u64 = 5;

/// The indexes of the recorders of `txn-mixed`.
const READ: usize = 0;
const WRITE: usize = 1;

impl Load for Puts {
    fn request(&mut self, context: RequestContext, message: &mut Vec<u8>) -> Call {
        let ops = self.flags.txn_ops;
        let success = (0..ops).map(|op| {
            let number = (context.number * ops + op) % self.flags.key_space_size;
            let key = key("", self.flags.key_size, number);
            put_op(key, self.value.clone())
        });
        let txn = TxnRequest { success: success.collect(), ..TxnRequest::default() };
        txn.encode(message).expect("writing to a vector succeeds");
        // 0: `txn-put` has only one recorder.
        Call::new(Method::Txn, 0)
    }

    fn response(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        check_revision(response)
    }
}

impl Load for Mixed {
    fn request(&mut self, context: RequestContext, message: &mut Vec<u8>) -> Call {
        let ratio = self.flags.rw_ratio;
        // `ratio` is the number of reads per write.
        let is_read = self.rng.fraction() < ratio / (1.0 + ratio);
        let op = if is_read {
            // The range starts at the first possible key. Without `--end-key`, its end is `prefix_end(b"")`, which is
            // `\0` and means that the range has no end.
            let end = self.flags.end_key.as_bytes();
            let range = RangeRequest {
                key: Bytes::from_static(&[0]),
                range_end: if end.is_empty() { prefix_end(b"") } else { end.to_vec().into() },
                limit: self.flags.limit,
                serializable: self.flags.consistency == Consistency::S,
                ..RangeRequest::default()
            };
            RequestOp { request: Some(Request::RequestRange(range)) }
        } else {
            let number = context.number % self.flags.key_space_size;
            put_op(key("", self.flags.key_size, number), self.value.clone())
        };
        let txn = TxnRequest { success: vec![op], ..TxnRequest::default() };
        txn.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::Txn, if is_read { READ } else { WRITE })
    }

    fn response(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        check_revision(response)
    }
}

fn put_op(key: Bytes, value: Bytes) -> RequestOp {
    let put = PutRequest { key, value, ..PutRequest::default() };
    RequestOp { request: Some(Request::RequestPut(put)) }
}
