//! Puts, ranges, deletes and transactions, with all options and many invalid values.

use super::{Generator, LEASES, NO_LEASE};
use crate::{CURRENT, Request, Step};
use api::etcdserverpb::compare::TargetUnion;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use bytes::Bytes;

/// etcd's limits for the size of a request and of a gRPC message, in bytes.
const REQUEST_MAX: usize = 1_572_864;
const MESSAGE_MAX: usize = REQUEST_MAX + 512 * 1024;

/// Maximum number of operations in a transaction.
const TXN_OPS_MAX: usize = 128;

impl Generator {
    pub(super) fn put(&mut self) {
        let request = self.put_request();
        self.push(Request::Put(request));
    }

    pub(super) fn range(&mut self) {
        let request = self.range_request();
        self.push(Request::Range(request));
    }

    pub(super) fn range_stream(&mut self) {
        let mut request = self.range_request();
        // Most range streams with these fields would be rejected.
        if !self.rng.one_in(10) {
            (request.sort_order, request.sort_target) = (0, 0);
            (request.min_mod_revision, request.max_mod_revision) = (0, 0);
            (request.min_create_revision, request.max_create_revision) = (0, 0);
        }
        // With a target and without an order, etcd omits and repeats keys.
        if request.sort_order == 0 {
            request.sort_target = 0;
        }
        self.program.push(Step::RangeStream(request));
    }

    pub(super) fn delete(&mut self) {
        let request = self.delete_request();
        self.push(Request::DeleteRange(request));
    }

    pub(super) fn txn(&mut self) {
        let mut request = self.txn_request(3);
        let is_txn = |op: &RequestOp| matches!(op.request, Some(Op::RequestTxn(_)));
        let has_nested_txn = request.success.iter().chain(&request.failure).any(is_txn);
        if has_deletion(&request, has_nested_txn) {
            separate_keys(&mut request);
        }
        self.push(Request::Txn(request));
    }

    /// Adds large requests: values around the size limits, many operations, or many keys.
    pub(super) fn large_request(&mut self) {
        match self.rng.below(8) {
            0..3 => {
                let excess = self.rng.pick(&[-300_000, -1000, -200, 200, 1000, 300_000]);
                self.put_large(REQUEST_MAX.saturating_add_signed(excess));
            }
            3 => self.put_large(MESSAGE_MAX + 1000),
            4 => self.put_large(100_000),
            5 => {
                let ops = self.rng.pick(&[TXN_OPS_MAX, TXN_OPS_MAX + 1]);
                let compare = vec![Compare { key: self.key(), ..Compare::default() }; ops];
                let request = TxnRequest { compare, ..TxnRequest::default() };
                self.push(Request::Txn(request));
            }
            _ => self.many_keys(),
        }
    }

    fn put_large(&mut self, value_bytes: usize) {
        let key = Bytes::from_static(b"~large");
        let value = Bytes::from(vec![b'x'; value_bytes]);
        self.push(Request::Put(PutRequest { key: key.clone(), value, ..PutRequest::default() }));
        self.push(Request::Range(RangeRequest { key: key.clone(), ..RangeRequest::default() }));
        self.push(Request::DeleteRange(DeleteRangeRequest { key, ..Default::default() }));
    }

    /// Writes many keys in few transactions, lists them as a stream, and deletes them with one request.
    fn many_keys(&mut self) {
        let count = self.rng.between(30, 300);
        let value_bytes = self.rng.pick(&[0, 10, 3000]);
        let range = (Bytes::from_static(b"~many/"), Bytes::from_static(b"~many0"));
        let keys: Vec<Bytes> = (0..count).map(|i| Bytes::from(format!("~many/{i:04}"))).collect();
        for keys in keys.chunks(TXN_OPS_MAX) {
            let value = Bytes::from(vec![b'm'; value_bytes]);
            let put = |key: &Bytes| {
                let (key, value) = (key.clone(), value.clone());
                let put = PutRequest { key, value, ..PutRequest::default() };
                RequestOp { request: Some(Op::RequestPut(put)) }
            };
            let success = keys.iter().map(put).collect();
            self.push(Request::Txn(TxnRequest { success, ..TxnRequest::default() }));
        }
        let (key, range_end) = range.clone();
        let limit = self.rng.pick(&[0, 0, 10, 11, 25]);
        let list = RangeRequest { key, range_end, limit, ..RangeRequest::default() };
        self.program.push(Step::RangeStream(list.clone()));
        self.push(Request::Range(list));
        let (key, range_end) = range;
        let prev_kv = self.rng.one_in(2);
        self.push(Request::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv }));
    }

    fn value(&mut self) -> Bytes {
        match self.rng.below(50) {
            0..4 => Bytes::new(),
            4..30 => Bytes::from(self.rng.between(0, 5).to_string()),
            30..48 => Bytes::from(format!("value {}", self.rng.next_u64())),
            48 => Bytes::from_static(b"\0\xff\x80"),
            _ => Bytes::from(vec![b'v'; self.rng.below(5000)]),
        }
    }

    fn put_request(&mut self) -> PutRequest {
        let ignore_value = self.rng.one_in(15);
        let ignore_lease = self.rng.one_in(15);
        let value = if ignore_value && !self.rng.one_in(6) { Bytes::new() } else { self.value() };
        let has_lease = if ignore_lease { self.rng.one_in(6) } else { self.rng.one_in(5) };
        let lease = if has_lease { self.random_lease() } else { 0 };
        let (key, prev_kv) = (self.key(), self.rng.one_in(3));
        PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
    }

    fn range_request(&mut self) -> RangeRequest {
        let key = self.key();
        let mut range_end = self.range_end(&key);
        let key = if self.rng.one_in(6) {
            range_end = Bytes::from_static(b"\0");
            Bytes::from_static(b"\0")
        } else {
            key
        };
        let is_sorted = self.rng.one_in(3);
        let mut revision_or_zero =
            |odds: usize| if self.rng.one_in(odds) { self.random_revision() } else { 0 };
        let revision_bounds = [
            revision_or_zero(15),
            revision_or_zero(15),
            revision_or_zero(15),
            revision_or_zero(15),
        ];
        let revision = revision_or_zero(3);
        let target_max = if self.rng.one_in(60) { 9 } else { 4 };
        RangeRequest {
            key,
            range_end,
            limit: if self.rng.one_in(3) { self.rng.between(-1, 6) } else { 0 },
            revision,
            sort_order: if is_sorted { self.enum_value(0, 2) } else { 0 },
            sort_target: if is_sorted { self.enum_value(0, target_max) } else { 0 },
            serializable: self.rng.one_in(3),
            keys_only: self.rng.one_in(6),
            count_only: self.rng.one_in(8),
            min_mod_revision: revision_bounds[0],
            max_mod_revision: revision_bounds[1],
            min_create_revision: revision_bounds[2],
            max_create_revision: revision_bounds[3],
        }
    }

    fn delete_request(&mut self) -> DeleteRangeRequest {
        let key = self.key();
        let range_end = self.range_end(&key);
        DeleteRangeRequest { key, range_end, prev_kv: self.rng.one_in(2) }
    }

    /// Returns a transaction with at most `depth` levels.
    fn txn_request(&mut self, depth: usize) -> TxnRequest {
        let compare = (0..self.rng.below(4)).map(|_| self.compare()).collect();
        // Servers handle a transaction without writes differently.
        let reads_only = self.rng.one_in(4);
        let mut branch = || {
            let count = self.rng.below(5);
            (0..count).map(|_| self.op(depth, reads_only)).collect()
        };
        TxnRequest { compare, success: branch(), failure: branch() }
    }

    fn op(&mut self, depth: usize, reads_only: bool) -> RequestOp {
        let request = match self.rng.below(20) {
            _ if reads_only => Some(Op::RequestRange(self.range_request())),
            0..6 => Some(Op::RequestRange(self.range_request())),
            6..13 => Some(Op::RequestPut(self.put_request())),
            13..16 => Some(Op::RequestDeleteRange(self.delete_request())),
            16..19 if depth > 1 => Some(Op::RequestTxn(self.txn_request(depth - 1))),
            19 if self.rng.one_in(6) => None,
            _ => Some(Op::RequestPut(self.put_request())),
        };
        RequestOp { request }
    }

    /// Returns a random value of an enumeration. Values above its last one are invalid.
    fn enum_value(&mut self, low: i64, high: i64) -> i32 {
        i32::try_from(self.rng.between(low, high)).expect("an enumeration has few values")
    }

    fn compare(&mut self) -> Compare {
        let mut target = self.enum_value(0, 4);
        let recent = CURRENT - self.rng.between(0, 40);
        let target_union = match target {
            _ if self.rng.one_in(12) => None,
            0 => Some(TargetUnion::Version(self.rng.between(0, 3))),
            1 => Some(TargetUnion::CreateRevision(self.rng.pick(&[0, recent]))),
            2 => Some(TargetUnion::ModRevision(self.rng.pick(&[0, recent]))),
            3 => Some(TargetUnion::Value(self.value())),
            _ => Some(TargetUnion::Lease(self.rng.pick(&[0, LEASES[0], LEASES[1], NO_LEASE]))),
        };
        // The union need not match the target.
        if self.rng.one_in(25) {
            target = self.enum_value(0, 4);
        }
        let result = self.enum_value(0, 3);
        let key = self.key();
        let range_end = if self.rng.one_in(4) { self.range_end(&key) } else { Bytes::new() };
        Compare { result, target, key, target_union, range_end }
    }
}

/// Returns true if a transaction deletes keys, at any depth. Without `nested`, only deletions of open ranges count.
fn has_deletion(txn: &TxnRequest, nested: bool) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match &op.request {
        Some(Op::RequestDeleteRange(delete)) => nested || &delete.range_end[..] == b"\0",
        Some(Op::RequestTxn(txn)) => has_deletion(txn, nested),
        _ => false,
    })
}

/// Separates the keys that a transaction puts from those that it deletes.
///
/// Compat: a transaction that puts and deletes the same key can break etcd 3.7.1 permanently, in two ways. First, for
/// `ignore_value`, etcd checks that the key exists before it runs the transaction, and panics if the transaction
/// deletes the key first. Second, a compaction at exactly the revision of the transaction keeps the deletion and
/// removes the put after it, and reading the key then is fatal. etcd rejects most of these transactions because of the
/// duplicate key, and they remain in the program. But its check for duplicates misses open ranges, and nested deletions
/// before puts.
fn separate_keys(txn: &mut TxnRequest) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Op::RequestPut(put)) => put.key = Bytes::from([&put.key[..], b"+"].concat()),
            Some(Op::RequestDeleteRange(delete)) => delete.range_end.clear(),
            Some(Op::RequestTxn(txn)) => separate_keys(txn),
            _ => {}
        }
    }
}
