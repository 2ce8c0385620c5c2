//! Tests of the options that requests contain.

use super::*;
use crate::Namespace;
use crate::testing::connect;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::watch_create_request::FilterType;
use fake_server::FakeServer;

#[test]
fn requests_contain_all_options() {
    let read = Get::new("a").until("b").limit(1).revision(2).serializable().keys_only();
    let read = read.count_only().modified_between(3, 4).created_between(5, 6);
    let expected = pb::RangeRequest {
        key: "a".into(),
        range_end: "b".into(),
        limit: 1,
        revision: 2,
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Key.into(),
        serializable: true,
        keys_only: true,
        count_only: true,
        min_mod_revision: 3,
        max_mod_revision: 4,
        min_create_revision: 5,
        max_create_revision: 6,
    };
    let sorted = read.sort(SortTarget::Key, SortOrder::Descend);
    assert_eq!(sorted.clone().into_request(), expected);
    // `sort` replaces `Ascend` with `None` for the target `Key`. For any other target, it must keep `Ascend`.
    let by_value = sorted.sort(SortTarget::Value, SortOrder::Ascend).into_request();
    assert_eq!(
        by_value.sort_order(),
        SortOrder::Ascend,
        "`sort` replaces `Ascend` with `None` only for the target `Key`"
    );
    let put = Put::new("a", "1").lease(7).prev_kv().ignore_value().ignore_lease();
    let expected = pb::PutRequest {
        key: "a".into(),
        value: "1".into(),
        lease: 7,
        prev_kv: true,
        ignore_value: true,
        ignore_lease: true,
    };
    assert_eq!(put.into_request(), expected);
    let all = Delete::new("").from_key().prev_kv().into_request();
    let expected =
        pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: true };
    assert_eq!(all, expected);
}

#[tokio::test]
async fn watches_contain_all_options() {
    let client = connect(&FakeServer::default());
    let watch = client.watch("a\u{7f}").prefix().revision(3).prev_kv().progress();
    let expected = pb::WatchCreateRequest {
        key: "a\u{7f}".into(),
        range_end: b"a\x80".to_vec().into(),
        start_revision: 3,
        progress_notify: true,
        filters: vec![FilterType::Noput.into(), FilterType::Nodelete.into()],
        prev_kv: true,
        watch_id: 0,
        fragment: true,
    };
    assert_eq!(watch.no_put().no_delete().fragment().into_request(), expected);
    // A `Namespace` has the same methods.
    let view = Namespace::new(client, "n/");
    assert_eq!(view.watch("a").from_key().into_request().range_end, "\0");
}

#[test]
fn compare_builders_set_the_target_and_the_operator() {
    let message = |target: CompareTarget, result: CompareResult, union| pb::Compare {
        result: result.into(),
        target: target.into(),
        key: "a".into(),
        range_end: "b".into(),
        target_union: Some(union),
    };
    let conditions = [
        (
            Compare::version("a").until("b").equal(1),
            message(CompareTarget::Version, CompareResult::Equal, TargetUnion::Version(1)),
        ),
        (
            Compare::create_revision("a").until("b").not_equal(2),
            message(CompareTarget::Create, CompareResult::NotEqual, TargetUnion::CreateRevision(2)),
        ),
        (
            Compare::mod_revision("a").until("b").greater(3),
            message(CompareTarget::Mod, CompareResult::Greater, TargetUnion::ModRevision(3)),
        ),
        (
            Compare::lease("a").until("b").less(4),
            message(CompareTarget::Lease, CompareResult::Less, TargetUnion::Lease(4)),
        ),
        (
            Compare::value("a").until("b").less("5"),
            message(CompareTarget::Value, CompareResult::Less, TargetUnion::Value("5".into())),
        ),
    ];
    for (condition, expected) in conditions {
        assert_eq!(condition, expected);
    }
    let results = [
        Compare::value("a").equal("5"),
        Compare::value("a").not_equal("5"),
        Compare::value("a").greater("5"),
    ];
    let expected = [CompareResult::Equal, CompareResult::NotEqual, CompareResult::Greater];
    assert_eq!(results.map(|condition| condition.result()), expected);
}

#[test]
fn the_default_transaction_is_empty() {
    assert_eq!(Txn::default().into_request(), Txn::new().into_request());
}

#[test]
fn strings_and_bytes_are_keys_whether_owned_or_borrowed() {
    let text = String::from("key");
    let vector = b"key".to_vec();
    let shared = bytes::Bytes::from("key");
    let borrowed = [
        Compare::version("key"),
        Compare::version(b"key"),
        Compare::version(&text),
        Compare::version(&vector),
        Compare::version(&shared),
    ];
    let owned = [
        Compare::version(*b"key"),
        Compare::version(text),
        Compare::version(vector),
        Compare::version(shared),
    ];
    for condition in borrowed.into_iter().chain(owned) {
        assert_eq!(condition.equal(1).key, "key");
    }
}
