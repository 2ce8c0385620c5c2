//! Tests of the transactions of an undo.

use super::*;
use crate::call::caller::Caller;
use crate::testing::Member;

#[tokio::test]
async fn an_undo_does_not_overwrite_a_concurrent_change() {
    let (member, caller) = (Member::start().await, Caller::default());
    member.put("a", 1).await;
    member.put("b", 1).await;
    let call = member.call(&caller, Method::ExploreUndo).await;
    let reader = &Reader::new(call, false).await.expect("there is no authentication");
    // Pretend that earlier transactions have restored 8 keys.
    let response = UndoResponse { puts: 7, deletes: 1, ..UndoResponse::default() };
    let policy = Policy { busy_after: 3, busy_keys: BusyKeys::Fail, skips_locks: true };
    let mut undo =
        Undo { call, reader, dry_run: false, is_range: true, policy, response, changes_bytes: 0 };
    let delete = |key: &'static str, present_revision| Change {
        key: key.into(),
        present_revision,
        create_revision: 0,
        old: None,
    };
    // `a` has revision 2 and `b` has revision 3, so both transactions expect a wrong revision for `b`.
    for changes in [[delete("a", 2), delete("b", 2)], [delete("a", 2), delete("b", 0)]] {
        let status = undo.write(&mut changes.into()).await;
        let status = status.expect_err("another client has changed b");
        assert_eq!(status.code, Code::Aborted);
        let text = "8 keys were restored before an error: another client has changed \"b\" at the same time: \
                    repeat the request";
        assert_eq!(undo.with_restored_count(status).message, text);
        assert_eq!(member.server.revision(), 3);
    }
    let mut too_many = (0..1000).map(|_| delete("a", 2)).collect();
    assert_eq!(undo.write(&mut too_many).await, Err(api::Error::TooManyOps.into()));
    let mut changes = vec![delete("a", 2), delete("b", 3)];
    assert_eq!(undo.write(&mut changes).await, Ok(Some(4)));
    // Lease 9 does not exist, so the deleted lock is not restored, and no transaction is written.
    let old = KeyValue { key: "lock".into(), lease: 9, ..KeyValue::default() };
    let lock = Change { old: Some(old), ..delete("lock", 0) };
    assert_eq!(undo.write(&mut vec![lock]).await, Ok(None));
    member.server.stop().await;
}

#[test]
fn a_damaged_record_is_not_restored() {
    let key = RestoredKey { key: "a".into(), present_revision: 2, record: Some("?".into()) };
    let error = Status::new(Code::DataLoss, "the old record of \"a\" is damaged");
    assert_eq!(Change::new(key).err(), Some(error));
}

#[tokio::test]
async fn an_undo_reserves_memory() {
    let (member, caller) = (Member::start().await, Caller::default());
    member.put("a", 1).await;
    let budget = member.resources().budget();
    let (free, key) = (budget.free(), "a".into());
    let request = UndoRequest { key, revision: 1, dry_run: true, ..<_>::default() };
    let call = member.call(&caller, Method::ExploreUndo).await;
    let _response = undo(call, request).await.expect("the dry run succeeds");
    assert_eq!(free - budget.free(), 2 * UNDO_BYTES, "records and their encoding");
    member.server.stop().await;
}

#[tokio::test]
async fn reserved_keys_are_restored_only_by_a_range_that_names_them() {
    const RECORD: &str = "__quorate/moves/a/";
    let member = Member::start().await;
    let caller = Caller::default();
    member.put("a", 1).await;
    member.put(RECORD, 1).await;
    let call = member.call(&caller, Method::ExploreUndo).await;

    // The record has changed after `unchanged_since`, which is no conflict.
    let all = UndoRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        revision: 1,
        unchanged_since: 2,
        ..UndoRequest::default()
    };
    for dry_run in [true, false] {
        let undone = undo(call, UndoRequest { dry_run, ..all.clone() }).await;
        assert_eq!(undone.expect("the undo succeeds").response.deletes, 1);
    }

    let deletion = api::quoratepb::RestoredKey {
        old: Some(KeyValue { key: RECORD.into(), ..KeyValue::default() }),
        present_revision: 3,
    };
    let supplied = RestoreRequest {
        key: all.key,
        range_end: all.range_end,
        keys: vec![deletion],
        ..RestoreRequest::default()
    };
    assert_eq!(restore(call, supplied).await.expect("the range is valid").response.deletes, 0);

    let named = UndoRequest {
        key: reserved::KEYS_START.into(),
        range_end: reserved::KEYS_END.into(),
        revision: 1,
        ..UndoRequest::default()
    };
    assert_eq!(undo(call, named).await.expect("the undo succeeds").response.deletes, 1);
    member.server.stop().await;
}
