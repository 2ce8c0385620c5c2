//! A response in parts equals the one that is read at once.

use crate::call::budget::{DEFERRED_RESPONSE_BYTES, RANGE_PART_BYTES};
use crate::call::caller::Caller;
use crate::grpc::large_message::{Delivered, LargeMessage};
use crate::methods::Method;
use crate::services::kv;
use crate::testing::Member;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use api::schema::MESSAGES;
use bytes::Bytes;
use prost::Message as _;
use testkit::Rng;

fn random_txn(rng: &mut Rng, depth: u32) -> TxnRequest {
    let count = rng.between(1, 6);
    let mut op = |_| {
        let first = b'a' + rng.below(26);
        let key = Bytes::from(vec![first]);
        let request = match rng.below(9) {
            0..=2 => Request::RequestPut(PutRequest {
                key,
                value: vec![first; rng.below(200)].into(),
                prev_kv: rng.one_in(2),
                ..<_>::default()
            }),
            3 => Request::RequestDeleteRange(DeleteRangeRequest {
                key,
                range_end: vec![first + 2].into(),
                prev_kv: rng.one_in(2),
            }),
            4 if depth > 0 => Request::RequestTxn(random_txn(rng, depth - 1)),
            _ => Request::RequestRange(RangeRequest {
                key,
                range_end: "z".into(),
                limit: rng.below(5),
                sort_order: rng.below(3),
                sort_target: rng.below(4),
                keys_only: rng.one_in(4),
                count_only: rng.one_in(8),
                ..<_>::default()
            }),
        };
        RequestOp { request: Some(request) }
    };
    TxnRequest { success: (0..count).map(&mut op).collect(), ..TxnRequest::default() }
}

#[tokio::test]
async fn deferred_reads_see_the_state_of_their_place_even_after_a_compaction() {
    let _limits = (DEFERRED_RESPONSE_BYTES.set(1), RANGE_PART_BYTES.set(300));
    let (at_once, deferring) = (Member::start().await, Member::start().await);
    let callers = [false, true].map(|accepts_parts| Caller { accepts_parts, ..Caller::default() });
    let (mut rng, mut unsent) = (Rng::new(7), Vec::new());
    for _ in 0..300 {
        let txn = random_txn(&mut rng, 2);
        let expected =
            kv::txn_async(at_once.call(&callers[0], Method::Txn).await, txn.clone()).await;
        if let Ok(Delivered::Parts(response)) =
            kv::txn_async(deferring.call(&callers[1], Method::Txn).await, txn).await
        {
            unsent.push((expected.unwrap().into_whole().encode_to_vec(), *response));
        }
    }
    let revision = deferring.server.revision();
    deferring.server.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    deferring.server.defragment().await.unwrap();
    assert!(unsent.len() > 150, "{}", unsent.len());
    let schema = MESSAGES.iter().find(|message| message.name.ends_with(".TxnResponse")).unwrap();
    for (mut expected, response) in unsent {
        assert_eq!(response.encoded_len(), expected.len());
        let message = if rng.one_in(2) {
            transcode::to_json(schema, &std::mem::take(&mut expected), &mut expected).unwrap();
            LargeMessage::json(response, schema)
        } else {
            LargeMessage::protobuf(response)
        };
        assert_eq!(message.map(Result::unwrap).collect::<Vec<_>>().concat(), expected);
    }
    tokio::join!(at_once.server.stop(), deferring.server.stop());
}

#[tokio::test]
async fn a_key_that_the_transaction_has_deleted_has_no_previous_value() {
    let (_limit, member) = (DEFERRED_RESPONSE_BYTES.set(1), Member::start().await);
    member.put("a", 10).await;
    let delete = DeleteRangeRequest { key: "a".into(), prev_kv: true, ..<_>::default() };
    let op = RequestOp { request: Some(Request::RequestDeleteRange(delete)) };
    let txn = TxnRequest { success: vec![op; 2], ..TxnRequest::default() };
    let caller = Caller { accepts_parts: true, ..Caller::default() };
    let Ok(Delivered::Parts(response)) =
        kv::txn_async(member.call(&caller, Method::Txn).await, txn).await
    else {
        panic!("the reads are not deferred")
    };
    assert_eq!(response.lists.len(), 1, "only the first deletion has a previous value");
    drop(response);
    member.server.stop().await;
}
