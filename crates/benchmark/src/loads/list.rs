//! `list`: lists all keys with a prefix repeatedly.
//!
//! The first response must have the expected number of keys. If that response is large, later responses are only
//! checked for having about the same length, which costs less CPU time than parsing them. Otherwise, the field `count`
//! of each response is checked.

use crate::args::{Consistency, List, Put};
use crate::bench::Bench;
use crate::engine::{Call, CallKind, Load, RequestContext, Step};
use crate::keys::{min_key_size, prefix_end};
use crate::loads::put::Puts;
use crate::loads::range::KVS;
use crate::scan;
use crate::wire::Method;
use anyhow::{Context as _, Result, ensure};
use api::etcdserverpb::RangeRequest;
use prost::Message as _;
use std::time::Duration;

/// Runs the sub-command.
pub(crate) fn run(mut bench: Bench, flags: &List) -> Result<()> {
    if !flags.no_fill {
        fill(&mut bench, flags).context("putting the keys")?;
    }
    let range = RangeRequest {
        limit: flags.limit,
        serializable: flags.consistency == Consistency::S,
        ..prefix_range(&flags.prefix)
    };
    let request = range.encode_to_vec();
    // Send one request on connection 0, and wait for its response. It is not measured.
    let first_response = bench.pool.call(0, Method::Range, &request)?;
    // With a limit, the response can contain fewer keys than match the prefix.
    let (returned, matching) = (
        scan::all_bytes(&first_response, KVS).count() as u64,
        scan::number(&first_response, COUNT_FIELD),
    );
    let expected_returned =
        if flags.limit > 0 { flags.keys.min(flags.limit.unsigned_abs()) } else { flags.keys };
    ensure!(
        returned == expected_returned && matching.unsigned_abs() == flags.keys,
        "the list has {returned} of {matching} keys, expected {expected_returned} of {} keys",
        flags.keys
    );
    let is_large = first_response.len() > LARGE_RESPONSE_BYTES;
    let mut load =
        Lists { request, keys: flags.keys, bytes: first_response.len() as u64, is_large };
    let mut recorders = [bench.recorder("list")];
    let group = bench.group(&mut load, flags.total, flags.rate);
    let run_length = bench.run_length();
    let outcome = bench.run(&mut [group], run_length, &mut recorders)?;
    bench.show(&recorders[0], outcome.seconds)?;
    let mb_per_second = (recorders[0].count() * load.bytes) as f64 / outcome.seconds / 1e6;
    println!("\nList:\t{} bytes, {mb_per_second:.1} MB/s", load.bytes);
    bench.json.insert("list_bytes".into(), load.bytes.into());
    bench.json.insert("mb_per_second".into(), mb_per_second.into());
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// Returns a request for all keys with a prefix.
fn prefix_range(prefix: &str) -> RangeRequest {
    // The server rejects an empty key. `\0` is the first possible key.
    let key = if prefix.is_empty() { "\0" } else { prefix };
    RangeRequest {
        key: key.to_owned().into(),
        range_end: prefix_end(prefix.as_bytes()),
        ..RangeRequest::default()
    }
}

/// Keys per transaction. etcd accepts up to 128.
const BATCH: u64 = 100;

/// Puts the keys.
fn fill(bench: &mut Bench, flags: &List) -> Result<()> {
    let put = Put {
        key_size: min_key_size(flags.keys),
        val_size: flags.val_size,
        rate: 0.0,
        total: flags.keys,
        key_space_size: flags.keys,
        random_values: false,
        sequential_keys: true,
        prefix: flags.prefix.clone(),
        compact_interval: Duration::ZERO,
        compact_index_delta: 0,
        check_hashkv: false,
        batch: BATCH.min(flags.keys).max(1),
    };
    let requests = flags.keys.div_ceil(put.batch);
    let mut puts = Puts::new(&put);
    bench.prepare(&mut puts, FILL_CLIENTS, requests)
}

/// The number of clients that put the keys.
const FILL_CLIENTS: usize = 16;

/// If the first response is longer than this, later responses are not parsed. Only their length is checked.
const LARGE_RESPONSE_BYTES: usize = 64 << 10;

/// The tolerated difference between the lengths of two responses. Their headers can differ in length, because the
/// member id, the revision and the term are varints. A missing key is still noticed: it takes at least 11 bytes.
const HEADER_DIFFERENCE_BYTES: u64 = 5;

/// The protobuf field number of `RangeResponse::count`.
const COUNT_FIELD: u64 = 4;

/// The load that repeats one encoded range request.
struct Lists {
    request: Vec<u8>,
    /// The expected number of keys with the prefix.
    keys: u64,
    /// The length of the first response.
    bytes: u64,
    /// Whether the first response is longer than `LARGE_RESPONSE_BYTES`.
    is_large: bool,
}

impl Load for Lists {
    fn request(&mut self, _: RequestContext, message: &mut Vec<u8>) -> Call {
        message.extend_from_slice(&self.request);
        // With `CallKind::Call`, the engine passes the whole response to `response`. With `LengthOnly`, it passes only
        // the length to `response_length`.
        let kind = if self.is_large { CallKind::LengthOnly } else { CallKind::Call };
        Call { method: Method::Range, recorder: 0, kind }
    }

    fn response(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        let has_expected_count = scan::number(response, COUNT_FIELD).unsigned_abs() == self.keys;
        if has_expected_count {
            Step::Done
        } else {
            Step::Failed("a list does not have the expected count")
        }
    }

    fn response_length(&mut self, _: usize, bytes: u64) -> Step {
        let has_similar_length = bytes.abs_diff(self.bytes) <= HEADER_DIFFERENCE_BYTES;
        if has_similar_length {
            Step::Done
        } else {
            Step::Failed("the size of a list differs from the size of the first list")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::{RangeResponse, ResponseHeader};
    use api::mvccpb::KeyValue;

    /// Returns the length of a member's response with `keys` keys of the smallest size.
    fn response_bytes(member_id: u64, keys: usize) -> u64 {
        let kv = KeyValue {
            key: "k".into(),
            create_revision: 2,
            mod_revision: 2,
            version: 1,
            ..KeyValue::default()
        };
        let header = Some(ResponseHeader { member_id, ..ResponseHeader::default() });
        let response = RangeResponse { header, kvs: vec![kv; keys], ..RangeResponse::default() };
        response.encoded_len() as u64
    }

    #[test]
    fn the_list_size_check_tolerates_a_longer_member_id_but_not_a_missing_key() {
        // As varints, the member id `1 << 62` takes 9 bytes, and `1 << 63` takes 10.
        let bytes = response_bytes(1 << 62, 3);
        let mut lists = Lists { request: Vec::new(), keys: 3, bytes, is_large: true };

        let from_other_member = response_bytes(1 << 63, 3);
        assert_ne!(from_other_member, bytes);
        assert!(matches!(lists.response_length(0, from_other_member), Step::Done));

        let without_one_key = response_bytes(1 << 62, 2);
        assert!(matches!(lists.response_length(0, without_one_key), Step::Failed(_)));
    }

    #[test]
    fn an_empty_prefix_lists_all_keys() {
        for (prefix, key, end) in [("", "\0", "\0"), ("a", "a", "b")] {
            let range = prefix_range(prefix);
            assert_eq!((&range.key[..], &range.range_end[..]), (key.as_bytes(), end.as_bytes()));
        }
    }
}
