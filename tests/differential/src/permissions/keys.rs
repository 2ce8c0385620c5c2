//! Requests for keys and values. Their ranges overlap in all ways with the ranges that users may access.

use super::row::{Row, Undo, encoded};
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    CompactionRequest, CompactionResponse, Compare, DeleteRangeRequest, DeleteRangeResponse,
    LeaseGrantRequest, PutRequest, PutResponse, RangeRequest, RangeResponse, RangeStreamResponse,
    RequestOp, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};

/// Ranges that users of the matrix may access: two adjacent ranges, a range after a gap, a single key, and all keys
/// from a key on.
pub(crate) const GRANTED: [(&str, &str); 5] =
    [("b", "d"), ("d", "f"), ("h", "j"), ("m", ""), ("s", "\0")];

/// All keys, with their leases.
const KEYS: [(&str, i64); 18] = [
    ("a", 2),
    ("a/elected/7", 0),
    ("b", 0),
    ("b/elected/7", 0),
    ("b1", 1),
    ("c", 1),
    ("d", 2),
    ("e", 0),
    ("f", 0),
    ("g", 3),
    ("h", 0),
    ("i", 0),
    ("j", 0),
    ("m", 0),
    ("m0", 0),
    ("r", 0),
    ("s", 0),
    ("t", 0),
];

/// Leases: users may write all keys of the first, some of the second and none of the third, and the fourth has no keys.
pub(crate) const LEASES: [i64; 4] = [1, 2, 3, 4];

/// A lease that is never granted.
pub(crate) const NO_LEASE: i64 = 404;

/// Ranges that overlap with [`GRANTED`] in all ways.
const RANGES: [(&str, &str); 21] = [
    // A single key: inside, at an end, outside.
    ("b1", ""),
    ("b", ""),
    ("f", ""),
    ("a", ""),
    ("m", ""),
    // Equal, inside, across an end, across two adjacent ranges, across a gap.
    ("b", "d"),
    ("b1", "c"),
    ("a", "c"),
    ("e", "g"),
    ("b", "f"),
    ("e", "i"),
    // Prefixes: permitted, and permitted except for one key.
    ("b/", "b0"),
    ("m", "n"),
    // A range with one key.
    ("m", "m\0"),
    // All keys from a key on.
    ("s", "\0"),
    ("r", "\0"),
    ("\0", "\0"),
    ("m", "\0"),
    // Empty ranges: the end is not after the key.
    ("d", "d"),
    ("d", "b"),
    ("t", "a"),
];

/// Keys for puts, inside and outside of [`GRANTED`].
const PUTS: [&str; 6] = ["a", "b", "d", "m", "m0", "t"];

/// Maximum depth of nested transactions.
const DEPTH: usize = 3;

pub(super) fn rows() -> Vec<Row> {
    let ranges = || RANGES.iter().map(|(key, end)| range(key, end));
    let serializable = ranges().map(|range| RangeRequest { serializable: true, ..range });
    let deletes = [false, true].into_iter().flat_map(deletes);
    vec![
        Row::new::<_, RangeResponse>("/etcdserverpb.KV/Range", ranges().chain(serializable)),
        Row::new::<_, RangeStreamResponse>("/etcdserverpb.KV/RangeStream", ranges()),
        Row::new::<_, PutResponse>("/etcdserverpb.KV/Put", puts()).undone_by([restore_keys()]),
        Row::new::<_, DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", deletes)
            .undone_by([restore_keys()]),
        Row::new::<_, TxnResponse>("/etcdserverpb.KV/Txn", txns()).undone_by([restore_keys()]),
        Row::new::<_, CompactionResponse>(
            "/etcdserverpb.KV/Compact",
            [2, i64::MAX].map(|revision| CompactionRequest { revision, physical: false }),
        ),
        Row::stream(
            "/etcdserverpb.Watch/Watch",
            watches(),
            |_: &mut WatchResponse| {},
            |text| text.contains("canceled: true"),
        ),
    ]
}

/// Returns a request that puts all keys, to restore the expected state.
pub(super) fn restore_keys() -> Undo {
    let puts = KEYS.iter().map(|(key, lease)| PutRequest { lease: *lease, ..put(key) });
    let success = puts.map(|put| op(Op::RequestPut(put))).collect();
    ("/etcdserverpb.KV/Txn", encoded(&TxnRequest { success, ..TxnRequest::default() }))
}

/// Returns requests that grant all leases. Existing ones remain.
pub(super) fn restore_leases() -> impl Iterator<Item = Undo> {
    let grant = |id| encoded(&LeaseGrantRequest { id, ttl: super::leases::TTL });
    LEASES.into_iter().map(move |id| ("/etcdserverpb.Lease/LeaseGrant", grant(id)))
}

fn range(key: &'static str, end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: end.into(), ..RangeRequest::default() }
}

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: "v".into(), ..PutRequest::default() }
}

fn puts() -> impl Iterator<Item = PutRequest> {
    PUTS.into_iter().flat_map(|key| {
        let leased = LEASES.into_iter().chain([NO_LEASE]);
        let leased = leased.map(move |lease| PutRequest { lease, ..put(key) });
        let with_previous = PutRequest { prev_kv: true, ..put(key) };
        let without_value = PutRequest { ignore_value: true, value: "".into(), ..put(key) };
        [put(key), with_previous, without_value].into_iter().chain(leased)
    })
}

fn deletes(prev_kv: bool) -> impl Iterator<Item = DeleteRangeRequest> {
    let delete = move |(key, end): &(&'static str, &'static str)| DeleteRangeRequest {
        key: (*key).into(),
        range_end: (*end).into(),
        prev_kv,
    };
    RANGES.iter().map(delete)
}

fn op(request: Op) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// Returns transactions with each operation in each branch at each depth, and with each comparison.
fn txns() -> Vec<TxnRequest> {
    let ranges = RANGES.iter().map(|(key, end)| op(Op::RequestRange(range(key, end))));
    let puts = puts().map(|put| op(Op::RequestPut(put)));
    let deletes = [false, true].into_iter().flat_map(deletes);
    let deletes = deletes.map(|delete| op(Op::RequestDeleteRange(delete)));
    let operations = ranges
        .chain(puts)
        .chain(deletes)
        .map(|op| TxnRequest { success: vec![op], ..TxnRequest::default() });
    let comparisons = RANGES.iter().map(|(key, end)| TxnRequest {
        compare: vec![Compare {
            key: (*key).into(),
            range_end: (*end).into(),
            ..Compare::default()
        }],
        ..TxnRequest::default()
    });
    let mut all = Vec::new();
    for mut txn in operations.chain(comparisons) {
        // Permissions are also checked for the branch that is not executed.
        all.push(TxnRequest {
            success: txn.failure.clone(),
            failure: txn.success.clone(),
            compare: txn.compare.clone(),
        });
        all.push(txn.clone());
        for depth in 1..=DEPTH {
            let inner = vec![op(Op::RequestTxn(txn))];
            // Alternates between the two branches.
            let (success, failure) =
                if depth % 2 == 0 { (inner, Vec::new()) } else { (Vec::new(), inner) };
            txn = TxnRequest { success, failure, ..TxnRequest::default() };
            all.push(txn.clone());
        }
    }
    all
}

/// Requests a watcher, and then an invalid one, whose rejection marks the end of the responses.
fn watches() -> impl Iterator<Item = Vec<WatchRequest>> {
    let create = |create| WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let ranges = [("", "")].iter().chain(&RANGES);
    ranges.map(move |(key, end)| {
        let options = WatchCreateRequest {
            key: (*key).into(),
            range_end: (*end).into(),
            prev_kv: true,
            ..WatchCreateRequest::default()
        };
        let invalid = WatchCreateRequest { start_revision: -1, ..WatchCreateRequest::default() };
        // Older releases accept a negative revision, and then this request ends the call.
        let empty = WatchCreateRequest {
            key: "b".into(),
            range_end: "a".into(),
            ..WatchCreateRequest::default()
        };
        vec![create(options), create(invalid), create(empty)]
    })
}
