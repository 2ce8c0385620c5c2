//! Tests of `Ordered` with a fake server that responds with old revisions, as a member that lags would.

use super::*;
use crate::testing::connect;
use crate::{Compare, EtcdError, Put, Txn};
use fake_server::{FakeServer, Outcome};

/// A member executes a transaction without the leader if it has only serializable reads or only conditions.
#[test]
fn transactions_that_a_member_executes_alone_become_linearizable() {
    let read = || Get::new("a").serializable();
    let both = Txn::new().then(read()).or_else(read()).into_request();
    let expected = Txn::new().then(Get::new("a")).or_else(Get::new("a")).into_request();
    assert_eq!(linearizable(&both), Some(expected));
    // A transaction with only conditions gets a linearizable read of the compared key in both branches.
    let condition = || Compare::version("a").equal(0);
    let expected = Txn::new().when(condition()).then(Get::new("a")).or_else(Get::new("a"));
    let conditions = Txn::new().when(condition()).into_request();
    assert_eq!(linearizable(&conditions), Some(expected.into_request()));
    // An empty transaction reads nothing, and one with a put is already linearizable. Neither needs a copy.
    for txn in [Txn::new(), Txn::new().then(read()).or_else(Put::new("a", "1"))] {
        assert_eq!(linearizable(&txn.into_request()), None);
    }
}

/// Makes the server reply with the old `revision` to the next `responses` range requests, and to as many transactions.
fn lag(server: &FakeServer, revision: i64, responses: usize) {
    let header = Some(pb::ResponseHeader { revision, ..pb::ResponseHeader::default() });
    for _ in 0..responses {
        let range = pb::RangeResponse { header, ..pb::RangeResponse::default() };
        server.queue_outcome("Range", Outcome::message(&range));
        let txn = pb::TxnResponse { header, succeeded: true, ..pb::TxnResponse::default() };
        server.queue_outcome("Txn", Outcome::message(&txn));
    }
}

#[tokio::test]
async fn only_repeated_old_responses_make_a_read_linearizable() {
    let _limit = STALE_READS_MAX.set(2);
    // `expected` contains the flag `serializable` of each request that the client sends for one read.
    for (old_responses, expected) in
        [(0, &[true][..]), (1, &[true, true]), (2, &[true, true, false])]
    {
        let server = FakeServer::default();
        let store = Ordered::new(connect(&server));
        let revision = server.put("a", "1");
        store.get("a").await.expect("the server responds");
        // The flags of all expected range requests. The read above was linearizable.
        let mut expected_flags = vec![false];
        // The revision stays the same in all three rounds. A response with the highest known revision is not old.
        for _ in 0..3 {
            lag(&server, revision - 1, old_responses);
            let found = store.get("a").serializable().await.expect("the server responds");
            assert_eq!(found.kvs[0].value, "1");
            expected_flags.extend(expected);
            let condition = store.txn().when(Compare::value("a").equal("2"));
            let compared = condition.await.expect("the server responds");
            assert!(!compared.succeeded && compared.responses.is_empty());
        }
        let reads = server.requests::<pb::RangeRequest>("Range");
        let reads: Vec<bool> = reads.iter().map(|read| read.serializable).collect();
        assert_eq!(reads, expected_flags);
        let txns = server.requests::<pb::TxnRequest>("Txn");
        // Only the linearizable attempt has an added read. A member executes the other attempts locally, and there are
        // at most 2 of them per round.
        let local = txns.iter().filter(|txn| txn.success.is_empty()).count();
        assert_eq!((txns.len(), local), (3 * expected.len(), 3 * (old_responses + 1).min(2)));
    }
}

/// An error ends the retries of a stale read. The results of writes and watches reach the caller unchanged.
#[tokio::test]
async fn errors_and_results_reach_the_caller() {
    let _limit = STALE_READS_MAX.set(1);
    let server = FakeServer::default();
    let store = Ordered::new(connect(&server));
    let revision = server.put("a", "1");
    store.get("a").await.expect("the server responds");
    lag(&server, revision - 1, 1);
    for method in ["Range", "Txn"] {
        server.queue_outcome(method, Outcome::Fail(EtcdError::PermissionDenied));
    }
    store.get("a").serializable().await.expect_err("the second read is rejected");
    let condition = store.txn().when(Compare::value("a").equal("1"));
    condition.await.expect_err("the second transaction is rejected");
    for method in ["DeleteRange", "Txn"] {
        server.queue_outcome(method, Outcome::Fail(EtcdError::PermissionDenied));
    }
    store.delete("a").await.expect_err("the deletion is rejected");
    store.txn().then(Put::new("a", "2")).await.expect_err("the transaction is rejected");
    // After an old response, the transaction is repeated, and returns the requested key.
    lag(&server, revision - 1, 1);
    let read = store.txn().then(Get::new("a").serializable()).await.expect("the server responds");
    assert_eq!(read.get(0).map(|range| range.count), Some(1));
    let mut watcher = store.watch("a").revision(revision).await.expect("the server responds");
    assert_eq!(watcher.next().await.expect("the watch continues").events.len(), 1);
}

/// The kinds of requests whose response sets the lowest revision that a later read may return.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Put,
    Delete,
    Txn,
    Read,
    SerializableRead,
}

#[tokio::test]
async fn no_read_returns_older_data_than_any_response() {
    for kind in [Kind::Put, Kind::Delete, Kind::Txn, Kind::Read, Kind::SerializableRead] {
        let server = FakeServer::default();
        let store = Ordered::new(connect(&server));
        let before = server.put("a", "1");
        // This view uses another client, and shares the highest known revision with `store`.
        let other_view = store.of(connect(&server));
        let response = match kind {
            Kind::Put => store.put("a", "2").await.map(|response| response.header),
            Kind::Delete => store.delete("a").await.map(|response| response.header),
            Kind::Txn => store.txn().then(Put::new("a", "2")).await.map(|response| response.header),
            Kind::Read | Kind::SerializableRead => {
                server.put("a", "2");
                let read = store.get("a");
                let is_serializable = matches!(kind, Kind::SerializableRead);
                let read = if is_serializable { read.serializable() } else { read };
                read.await.map(|response| response.header)
            }
        };
        let latest = response.expect("the server responds");
        lag(&server, before, 1);
        let found = other_view.get("a").serializable().await.expect("the server responds");
        assert_eq!(found.header, latest, "{kind:?}");
    }
}
