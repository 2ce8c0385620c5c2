//! Tests of transactions: compares, nested transactions, operations that are not executed, and the estimated size of
//! the response.

use super::*;
use crate::testing::{SETTINGS, machine, open};
use crate::{Reply, RestoredMachine, StateMachine};
use api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, InternalRaftRequest, LeaseGrantRequest, PutRequest,
    RangeRequest,
};
use std::sync::Arc;
use vfs::MemFs;

fn read_key(key: &'static str) -> RequestOp {
    let request = RangeRequest { key: key.into(), ..RangeRequest::default() };
    RequestOp { request: Some(Request::RequestRange(request)) }
}

/// The estimate of a response's size needs a lookup for each key. To avoid these lookups, it ignores reads of single
/// keys in a small transaction: one without nested transactions, and with at most `UNCOUNTED_READS_MAX` operations in
/// each branch. A put with `prev_kv` is also a read of a single key.
#[test]
fn the_response_size_estimate_ignores_a_few_single_key_reads() {
    let _limit = UNCOUNTED_READS_MAX.set(2);
    let restored = StateMachine::restore(open(&Arc::new(MemFs::new())), SETTINGS);
    let RestoredMachine { mut machine, views, .. } = restored.expect("an empty store is valid");
    let put =
        PutRequest { key: "a".into(), value: vec![b'v'; 500].into(), ..PutRequest::default() };
    let request = InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() };
    machine.apply_request(&request);
    let bytes = |keys: &[&'static str]| {
        let success = keys.iter().map(|key| read_key(key)).collect();
        response_bytes(&views.latest(), &TxnRequest { success, ..TxnRequest::default() })
    };
    assert_eq!(bytes(&["a", "b"]), 0);
    // Only `a` exists, so the estimate is its value of 500 bytes and some overhead.
    let counted = bytes(&["a", "b", "c"]);
    assert!((500..700).contains(&counted), "{counted}");
}

#[test]
fn operations_without_a_request_have_an_empty_response() {
    let restored = StateMachine::restore(open(&Arc::new(MemFs::new())), SETTINGS);
    let RestoredMachine { mut machine, views, .. } = restored.expect("an empty store is valid");
    let empty = RequestOp { request: None };
    let txn = TxnRequest { success: vec![empty.clone(), read_key("a")], ..TxnRequest::default() };
    let request = InternalRaftRequest { txn: Some(txn.clone()), ..InternalRaftRequest::default() };
    let Ok(Reply::Txn(applied)) = machine.apply_request(&request).reply else { panic!() };
    assert_eq!(applied.responses[0], ResponseOp { response: None });
    assert!(applied.responses[1].response.is_some());
    let read_view = |txn| read(&views.latest(), txn, &mut Operations::default());
    assert_eq!(read_view(&txn).expect("the read from the view succeeds"), applied);
    // A view cannot be changed, so operations that write are not executed. They are not checked either: lease 9 does
    // not exist, but causes no error. The server calls `read` only if `is_read_only` returns true.
    let put = PutRequest { key: "a".into(), lease: 9, ..PutRequest::default() };
    let put = RequestOp { request: Some(Request::RequestPut(put)) };
    let txn = TxnRequest { success: vec![put, read_key("a")], ..TxnRequest::default() };
    assert_eq!(read_view(&txn).expect("the read from the view succeeds"), applied);
}

fn put_key(key: &'static str, value: &'static str) -> RequestOp {
    let request = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
    RequestOp { request: Some(Request::RequestPut(request)) }
}

/// Applies and commits a transaction. `has_waiting_client` is true on the member that must respond to the client.
fn apply_txn(machine: &mut StateMachine, txn: TxnRequest, has_waiting_client: bool) -> TxnResponse {
    let request = InternalRaftRequest { txn: Some(txn), ..InternalRaftRequest::default() };
    let entry = machine.next_entry(prost::Message::encode_to_vec(&request));
    let applied = machine.apply(&entry, |_| has_waiting_client).expect("the entry is valid");
    machine.commit(entry.index(), entry.term());
    let Some(Ok(Reply::Txn(response))) = applied.map(|applied| applied.reply) else { panic!() };
    response
}

fn compare(key: &'static str, range_end: &'static str, target: TargetUnion) -> Compare {
    let kind = match target {
        TargetUnion::Version(_) => CompareTarget::Version,
        TargetUnion::CreateRevision(_) => CompareTarget::Create,
        TargetUnion::ModRevision(_) => CompareTarget::Mod,
        TargetUnion::Value(_) => CompareTarget::Value,
        TargetUnion::Lease(_) => CompareTarget::Lease,
    };
    Compare {
        result: CompareResult::Equal.into(),
        target: kind.into(),
        key: key.into(),
        range_end: range_end.into(),
        target_union: Some(target),
    }
}

#[test]
fn a_compare_of_a_range_must_hold_for_each_key() {
    let mut machine = machine();
    // Revision 2 creates `a`, `b` and `c`, and revision 3 changes `c`. Each compare starts at `a`. The end "c" excludes
    // the changed key, and the ends "d" and "\0" include it.
    let first = vec![put_key("a", "1"), put_key("b", "1"), put_key("c", "1")];
    for success in [first, vec![put_key("c", "2")]] {
        apply_txn(&mut machine, TxnRequest { success, ..TxnRequest::default() }, true);
    }
    let value = |value: &'static str| TargetUnion::Value(value.into());
    for (range_end, target, expected) in [
        ("c", value("1"), true),
        ("d", value("1"), false),
        ("\0", value("1"), false),
        ("c", TargetUnion::Version(1), true),
        ("d", TargetUnion::Version(1), false),
        ("d", TargetUnion::CreateRevision(2), true),
        ("c", TargetUnion::ModRevision(2), true),
        ("d", TargetUnion::ModRevision(2), false),
        ("d", TargetUnion::Lease(0), true),
    ] {
        let compare = compare("a", range_end, target);
        let txn = TxnRequest { compare: vec![compare.clone()], ..TxnRequest::default() };
        assert_eq!(apply_txn(&mut machine, txn, true).succeeded, expected, "{compare:?}");
    }
}

#[test]
fn a_lease_compare_holds_only_for_the_lease_of_the_key() {
    let mut machine = machine();
    let lease_grant = Some(LeaseGrantRequest { id: 5, ttl: 60 });
    machine.apply_request(&InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() });
    let put = Some(PutRequest { key: "a".into(), lease: 5, ..PutRequest::default() });
    machine.apply_request(&InternalRaftRequest { put, ..InternalRaftRequest::default() });
    for (lease, expected) in [(5, true), (0, false), (6, false)] {
        let compare = vec![compare("a", "", TargetUnion::Lease(lease))];
        let txn = TxnRequest { compare, ..TxnRequest::default() };
        assert_eq!(apply_txn(&mut machine, txn, true).succeeded, expected, "{lease}");
    }
}

/// A request of a few kilobytes can return the previous values of thousands of keys, so the estimate must include them.
#[test]
fn previous_values_and_nested_reads_count_for_the_size_of_the_response() {
    let _limit = UNCOUNTED_READS_MAX.set(2);
    let restored = StateMachine::restore(open(&Arc::new(MemFs::new())), SETTINGS);
    let RestoredMachine { mut machine, views, .. } = restored.expect("an empty store is valid");
    let put = |key: &'static str, prev_kv| {
        let value = vec![b'v'; 500].into();
        let put = PutRequest { key: key.into(), value, prev_kv, ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    };
    let txn = |success| TxnRequest { success, ..TxnRequest::default() };
    apply_txn(&mut machine, txn(vec![put("a", false), put("b", false)]), true);
    // Returns how many values of 500 bytes the estimate includes.
    let values = |ops| response_bytes(&views.latest(), &txn(ops)) / 500;
    let nested = |ops| RequestOp { request: Some(Request::RequestTxn(txn(ops))) };
    assert_eq!(
        values(vec![put("a", true), put("b", true)]),
        0,
        "two operations are too few to be counted"
    );
    // `c` does not exist, so it has no previous value.
    assert_eq!(values(vec![put("a", true), put("b", true), put("c", true)]), 2);
    assert_eq!(values(vec![put("a", false), put("b", true), put("c", true)]), 1);
    // With a nested transaction, reads of single keys count even if each branch has few operations.
    let pair = || nested(vec![put("a", true), read_key("b")]);
    assert_eq!(values(vec![pair(), nested(vec![pair()])]), 4);
}

/// Each nested transaction selects its own branch, on the state before the whole transaction.
#[test]
fn nested_transactions_execute_their_own_branches() {
    // No key exists before the transaction. So a compare with version 0 holds, and one with version 1 does not.
    let txn = |key, holds: bool, success, failure| {
        let compare = vec![compare(key, "", TargetUnion::Version(i64::from(!holds)))];
        TxnRequest { compare, success, failure }
    };
    let nested = |txn| RequestOp { request: Some(Request::RequestTxn(txn)) };
    let inner = txn("x", false, vec![put_key("wrong 1", "")], vec![put_key("right 3", "")]);
    let first = txn("x", false, vec![put_key("wrong 2", "")], vec![put_key("right 1", "")]);
    let second = txn(
        "right 1",
        true,
        vec![put_key("right 2", ""), nested(inner)],
        vec![put_key("wrong 3", "")],
    );
    let last = txn("right 2", true, vec![put_key("right 4", "")], vec![]);
    let selected = vec![nested(first), nested(second), nested(last)];
    // This transaction is in the outer branch that is not selected, so neither of its own branches may run.
    let other = txn("x", true, vec![put_key("wrong 4", "")], vec![put_key("wrong 5", "")]);
    let other = vec![nested(other)];
    for holds in [true, false] {
        let mut machine = machine();
        let (selected, other) = (selected.clone(), other.clone());
        let (success, failure) = if holds { (selected, other) } else { (other, selected) };
        let response = apply_txn(&mut machine, txn("x", holds, success, failure), true);
        let succeeded = response.responses.iter().map(|response| match &response.response {
            Some(Response::ResponseTxn(response)) => response.succeeded,
            _ => panic!(),
        });
        assert_eq!(succeeded.collect::<Vec<_>>(), [false, true, true]);
        let changes = machine.take_changes();
        let changes = changes.iter().flat_map(|changes| &changes.list);
        let keys: Vec<_> = changes.map(|change| &change.key[..]).collect();
        assert_eq!(keys, [b"right 1", b"right 2", b"right 3", b"right 4"]);
    }
}

#[test]
fn members_without_a_waiting_client_make_the_same_changes() {
    let (mut proposer, mut other) = (machine(), machine());
    let keep_value =
        PutRequest { key: "a".into(), ignore_value: true, prev_kv: true, ..PutRequest::default() };
    let delete = DeleteRangeRequest { key: "c".into(), range_end: "d".into(), prev_kv: true };
    let success = vec![put_key("a", "1"), read_key("a"), put_key("b", "2"), put_key("c", "3")];
    let first = TxnRequest { success, ..TxnRequest::default() };
    let success = vec![
        RequestOp { request: Some(Request::RequestPut(keep_value)) },
        RequestOp { request: Some(Request::RequestDeleteRange(delete)) },
    ];
    let second = TxnRequest { success, ..TxnRequest::default() };
    let response = apply_txn(&mut proposer, first.clone(), true);
    let Some(Response::ResponseRange(range)) = &response.responses[1].response else { panic!() };
    assert_eq!(range.kvs[0].value, "1");
    assert_eq!(apply_txn(&mut other, first, false).responses[1].response, None);
    // The previous values can need much memory, so only the member with the waiting client reads them.
    for (machine, has_client) in [(&mut proposer, true), (&mut other, false)] {
        let response = apply_txn(machine, second.clone(), has_client);
        let [put, deletion] = &response.responses[..] else { panic!("{response:?}") };
        let Some(Response::ResponsePut(put)) = &put.response else { panic!("{put:?}") };
        assert_eq!(put.prev_kv.is_some(), has_client);
        let Some(Response::ResponseDeleteRange(deletion)) = &deletion.response else { panic!() };
        assert_eq!((deletion.deleted, deletion.prev_kvs.len()), (1, usize::from(has_client)));
    }
    let hashes =
        [&proposer, &other].map(|machine| machine.image().hash().expect("the store is readable"));
    assert_eq!(hashes[0], hashes[1]);
}

#[test]
fn a_read_only_transaction_fails_at_compacted_and_future_revisions() {
    let restored = StateMachine::restore(open(&Arc::new(MemFs::new())), SETTINGS);
    let RestoredMachine { mut machine, views, .. } = restored.expect("an empty store is valid");
    // The values "1", "2" and "3" get the revisions 2, 3 and 4.
    for value in ["1", "2", "3"] {
        let success = vec![put_key("a", value)];
        apply_txn(&mut machine, TxnRequest { success, ..TxnRequest::default() }, true);
    }
    let compaction = Some(CompactionRequest { revision: 3, physical: false });
    machine.apply_request(&InternalRaftRequest { compaction, ..InternalRaftRequest::default() });
    let read_at = |revision| {
        let range = RangeRequest { key: "a".into(), revision, ..RangeRequest::default() };
        let failure = vec![RequestOp { request: Some(Request::RequestRange(range)) }];
        // The key has version 3, so the compare fails and the range is executed.
        let compare = vec![compare("a", "", TargetUnion::Version(9))];
        let txn = TxnRequest { compare, failure, ..TxnRequest::default() };
        assert!(is_read_only(&txn));
        read(&views.latest(), &txn, &mut Operations::default()).map(|response| {
            let Some(Response::ResponseRange(range)) = &response.responses[0].response else {
                panic!()
            };
            range.kvs[0].value.clone()
        })
    };
    assert!(matches!(read_at(2), Err(mvcc::Error::Compacted)));
    assert_eq!(
        [3, 4, 0].map(|revision| read_at(revision).expect("the revision is readable")),
        ["2", "3", "3"]
    );
    assert!(matches!(read_at(5), Err(mvcc::Error::FutureRev)));
    let write_in_failure = TxnRequest { failure: vec![put_key("a", "")], ..TxnRequest::default() };
    assert!(!is_read_only(&write_in_failure));
}
