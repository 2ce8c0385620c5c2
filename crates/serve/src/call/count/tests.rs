//! Tests which key prefix, bytes and keys the usage statistics count for a request.

use super::*;
use api::etcdserverpb::Compare;

/// Returns a put with a value of `len` bytes.
fn put(key: &'static str, len: usize) -> RequestOp {
    let (key, value) = (key.into(), vec![0; len].into());
    RequestOp { request: Some(Request::RequestPut(PutRequest { key, value, ..<_>::default() })) }
}

fn delete(key: &'static str) -> RequestOp {
    let delete = DeleteRangeRequest { key: key.into(), ..<_>::default() };
    RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
}

fn range(key: &'static str) -> RequestOp {
    let range = RangeRequest { key: key.into(), ..<_>::default() };
    RequestOp { request: Some(Request::RequestRange(range)) }
}

fn nested(success: Vec<RequestOp>) -> RequestOp {
    let txn = TxnRequest { success, ..<_>::default() };
    RequestOp { request: Some(Request::RequestTxn(txn)) }
}

/// The success branch is counted, or the failure branch if the success branch changes nothing. The expected values are
/// the common prefix of the changed keys up to its last slash, and the bytes of the keys and values in puts.
#[test]
fn only_one_branch_of_a_transaction_is_counted() {
    let check = |success: Vec<RequestOp>, failure: Vec<RequestOp>, prefix, put_bytes| {
        let txn = TxnRequest { success, failure, ..<_>::default() };
        assert_eq!(txn.changes(), Changes { prefix, put_bytes }, "{txn:?}");
    };
    check(vec![put("/a/1", 6)], vec![put("/b/1", 60)], Some(b"/a/"), Some(10));
    check(vec![put("/a/1", 6), put("/b/1", 6)], vec![], Some(b"/"), Some(20));
    check(vec![delete("/a/1")], vec![], Some(b"/a/"), None);
    check(vec![range("/a/1")], vec![nested(vec![put("/b/1", 6)])], Some(b"/b/"), Some(10));
    check(vec![nested(vec![range("/a/1")])], vec![], None, None);
}

/// The deletion leaves the prefix `a/` as it is, but it is still a change. So the success branch of the inner
/// transaction is counted, and the put of `b/z` in its failure branch is not.
#[test]
fn a_nested_deletion_within_the_prefix_counts_as_a_change() {
    for deletion in [delete("a/y"), nested(vec![delete("a/y")])] {
        let inner =
            TxnRequest { success: vec![deletion], failure: vec![put("b/z", 1)], ..<_>::default() };
        let inner = RequestOp { request: Some(Request::RequestTxn(inner)) };
        let txn = TxnRequest { success: vec![put("a/x", 1), inner], ..<_>::default() };
        assert_eq!(txn.changes(), Changes { prefix: Some(b"a/"), put_bytes: Some(4) });
    }
}

#[test]
fn a_read_only_transaction_counts_for_the_common_prefix_of_its_keys() {
    let compare = |key: &'static str| Compare { key: key.into(), ..<_>::default() };
    let txn = TxnRequest {
        compare: vec![compare("/a/b/1")],
        success: vec![range("/a/b/2")],
        failure: vec![range("/a/c/1")],
    };
    assert_eq!(read_prefix(&txn), b"/a/");
    assert_eq!(read_prefix(&TxnRequest::default()), b"");
}

#[test]
fn only_visited_keys_are_counted() {
    // The range contains 1000 keys, and the response contains `records` of them.
    let check = |range: RangeRequest, records, visited| {
        assert_eq!(visited_keys(&range, records, 1000), visited, "{range:?}");
    };
    let all = || RangeRequest { key: "a".into(), range_end: "b".into(), ..<_>::default() };
    check(all(), 1000, 1000);
    check(RangeRequest { limit: 10, ..all() }, 10, 10);
    // A filter must visit all keys, despite the limit.
    check(RangeRequest { limit: 10, min_mod_revision: 7, ..all() }, 10, 1000);
    check(RangeRequest { count_only: true, ..all() }, 0, 0);
}
