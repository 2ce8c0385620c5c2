//! Tests of candidates that stop waiting, and of observers that miss leaders.

use super::*;
use crate::EtcdError;
use crate::internal::steps::entry_key;
use crate::testing::{connect, millis};
use fake_server::{FakeServer, Outcome};
use std::future::{pending, ready};
use testkit::Rng;
use tokio::time::{sleep, timeout};

/// Waits for the next value of a leader that the observer reports.
async fn value(observer: &mut Observer<Client>) -> String {
    let next = timeout(millis(10_000), observer.next())
        .await
        .expect("the observer reports a leader in time");
    let (_, kv) = next.expect("the server responds");
    kv.value_str().expect("the value is UTF-8").to_owned()
}

#[tokio::test(start_paused = true)]
async fn an_observer_receives_the_values_of_successive_leaders_in_order() {
    let server = FakeServer::default();
    server.put("e/0", "an earlier leader");
    server.delete("e/0");
    let mut observer = connect(&server).observe("e");
    let (first, ()) = tokio::join!(value(&mut observer), async {
        sleep(millis(100)).await;
        // The observer receives both changes at the same time.
        server.put("e/1", "1");
        server.put("e/1", "2");
    });
    assert_eq!(first, "1");
    assert_eq!(value(&mut observer).await, "2");
    server.put("e/2", "another candidate");
    server.put("e/1", "3");
    assert_eq!(value(&mut observer).await, "3");
    server.delete("e/1");
    assert_eq!(value(&mut observer).await, "another candidate");
}

#[tokio::test(start_paused = true)]
async fn observers_see_the_latest_value_despite_failures() {
    for seed in 0..20 {
        let mut random = Rng::new(seed);
        let server = FakeServer::default();
        let mut observer = connect(&server).observe("e");
        let mut leader = None;
        for step in 0..30 {
            // The leader replaces its value, or resigns. The next candidate has another lease.
            match leader {
                Some(lease) if random.one_in(4) => {
                    server.delete(&format!("e/{lease}"));
                    leader = None;
                }
                lease => {
                    let lease = lease.unwrap_or(step);
                    server.put(&format!("e/{lease}"), &step.to_string());
                    leader = Some(lease);
                }
            }
            match random.below(6) {
                0 => server.disconnect(),
                1 => server.compact(server.put("other", "")),
                2 => server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied)),
                _ => {}
            }
            if leader.is_none() || random.one_in(2) {
                continue;
            }
            let latest = timeout(millis(60_000), async {
                while !observer.next().await.is_ok_and(|(_, kv)| kv.value == step.to_string()) {}
            });
            latest.await.unwrap_or_else(|_| panic!("seed {seed}, step {step}: no value"));
        }
    }
}

/// The candidate's key must be deleted. The client can keep its lease alive, so the key might never expire.
#[tokio::test(start_paused = true)]
async fn a_candidate_that_stops_waiting_leaves_no_key() {
    let server = FakeServer::default();
    let client = connect(&server);
    let prefix = queue::prefix(b"e");
    let mut leases = Vec::new();
    for _ in 0..2 {
        leases.push(client.grant(10).await.expect("the server responds").id);
    }
    let never = pending::<CancelReason>;
    let first = campaign(&client, &prefix, leases[0], "one".into(), never()).await;
    let first = first.expect("there is no other candidate").0;
    let late = ready(CancelReason::DeadlineExceeded);
    let second = campaign(&client, &prefix, leases[1], "two".into(), late).await;
    assert!(matches!(second, Err(Error::Canceled(CancelReason::DeadlineExceeded))), "{second:?}");
    let keys = client.get("e/").prefix().await.expect("the server responds").kvs;
    assert_eq!(keys.iter().map(|kv| &kv.key).collect::<Vec<_>>(), [&first.key]);
    // A second campaign of the leader only replaces its value.
    let again = campaign(&client, &prefix, leases[0], "three".into(), never()).await;
    assert_eq!(again.expect("the candidate is already the leader").0, first);
    let (_, kv) = leader(&client, &prefix).await.expect("there is a leader");
    assert_eq!((kv.value, kv.key), ("three".into(), entry_key(&prefix, leases[0])));
    resign(&client, &first).await.expect("the server responds");
    let rejected = proclaim(&client, &first, "four".into()).await;
    assert!(matches!(rejected, Err(Error::NotLeader)), "{rejected:?}");
    assert!(matches!(leader(&client, &prefix).await, Err(Error::NoLeader)));
}

#[tokio::test]
async fn a_candidate_whose_new_value_is_rejected_resigns() {
    let server = FakeServer::default();
    let client = connect(&server);
    let (prefix, never) = (queue::prefix(b"e"), pending::<CancelReason>);
    let lease = client.grant(10).await.expect("the server responds").id;
    campaign(&client, &prefix, lease, "one".into(), never())
        .await
        .expect("there is no other candidate");
    // The first transaction of the campaign succeeds and finds the existing key. The second one, which replaces the
    // value, fails. `queue_outcome` queues one outcome for each call, and a delay of zero lets a call run normally.
    server.queue_outcome("Txn", Outcome::Delay(std::time::Duration::ZERO));
    server.queue_outcome("Txn", Outcome::Fail(EtcdError::NoSpace));
    let error = campaign(&client, &prefix, lease, "two".into(), never()).await;
    let error = error.expect_err("the server cannot store the value");
    assert!(matches!(error, Error::Store(crate::Error::Refused(EtcdError::NoSpace))), "{error}");
    assert!(matches!(leader(&client, &prefix).await, Err(Error::NoLeader)));
}
