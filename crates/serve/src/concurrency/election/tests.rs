//! Tests the service Election with a [`FakeStore`], which keeps its keys in memory.
//!
//! `FakeStore::new` takes the ids of the existing leases, and the store starts at revision 1. The election is named
//! `e`, so the key of a candidate is `e/<lease id in hex>`.
//!
//! The store counts each time that a watch blocks because it has no new event. `wait_for_idle_watches(n)` returns when
//! this count reaches `n`. The tests use it to wait until a candidate or an observer is blocked.

use super::super::fake_store::{FIRST_LEASE, FakeStore, revision, status_of};
use super::*;
use api::etcdserverpb::WatchResponse;
use futures_util::StreamExt as _;
use grpc::Code;
use std::future::pending;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

fn request(lease: i64, value: &'static str) -> CampaignRequest {
    CampaignRequest { name: "e".into(), lease, value: value.into() }
}

async fn elect(store: &FakeStore, lease: i64, value: &'static str) -> LeaderKey {
    campaign(store, request(lease, value), pending()).await.unwrap().leader.unwrap()
}

type Campaign = JoinHandle<Result<CampaignResponse>>;

/// Starts a campaign in a task. Returns the task, and a sender that simulates a disconnect of the client. Dropping the
/// sender does not cancel the campaign.
fn start(store: &FakeStore, lease: i64) -> (Campaign, oneshot::Sender<CancelReason>) {
    let (sender, receiver) = oneshot::channel();
    let store = store.clone();
    let canceled = async {
        match receiver.await {
            Ok(canceled) => canceled,
            Err(_) => pending().await,
        }
    };
    (
        tokio::spawn(
            async move { campaign(&store, request(lease, "v"), Box::pin(canceled)).await },
        ),
        sender,
    )
}

async fn current_leader(store: &FakeStore) -> Result<(String, String)> {
    let response = leader(store, LeaderRequest { name: "e".into() }).await?;
    Ok(key_and_value(response))
}

fn key_and_value(response: LeaderResponse) -> (String, String) {
    let kv = response.kv.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&kv.key), text(&kv.value))
}

fn pair(key: &str, value: &str) -> (String, String) {
    (key.to_owned(), value.to_owned())
}

#[tokio::test]
async fn a_leader_proclaims_and_resigns() {
    let store = FakeStore::new(&[0xa]);
    assert_eq!(
        status_of(current_leader(&store).await.unwrap_err()),
        (Code::Unknown, "election: no leader".into())
    );
    let key = elect(&store, 0xa, "one").await;
    let expected = LeaderKey { name: "e".into(), key: "e/a".into(), rev: 2, lease: 0xa };
    assert_eq!(key, expected);
    assert_eq!(current_leader(&store).await.unwrap(), pair("e/a", "one"));
    // A second campaign of the leader returns immediately, and writes its value only if the value differs.
    assert_eq!(elect(&store, 0xa, "two").await, expected);
    assert_eq!(current_leader(&store).await.unwrap(), pair("e/a", "two"));
    assert_eq!(elect(&store, 0xa, "two").await, expected);
    assert_eq!(store.revision(), 3);
    let proclamation = ProclaimRequest { leader: Some(key.clone()), value: "three".into() };
    assert_eq!(revision(proclaim(&store, proclamation.clone()).await.unwrap().header), 4);
    assert_eq!(current_leader(&store).await.unwrap(), pair("e/a", "three"));
    let resigned = resign(&store, ResignRequest { leader: Some(key.clone()) }).await.unwrap();
    assert_eq!((revision(resigned.header), store.keys()), (5, vec![]));
    let error = proclaim(&store, proclamation).await.unwrap_err();
    assert_eq!(status_of(error), (Code::Unknown, "election: not leader".into()));
    // A second resignation also succeeds.
    resign(&store, ResignRequest { leader: Some(key) }).await.unwrap();
}

/// `Proclaim` and `Resign` grant a lease if their field `leader` names none. A request without that field is rejected,
/// and grants no lease.
#[tokio::test]
async fn proclaim_and_resign_require_the_leader_field() {
    let store = FakeStore::new(&[]);
    let expected = (Code::Unknown, "\"leader\" field must be provided".to_owned());
    let proclaimed = proclaim(&store, ProclaimRequest::default()).await;
    assert_eq!(status_of(proclaimed.unwrap_err()), expected);
    let resigned = resign(&store, ResignRequest::default()).await;
    assert_eq!(status_of(resigned.unwrap_err()), expected);
    assert!(store.granted().is_empty());
    // This request grants a lease, although it then fails. So the campaign, which names no lease either, gets the
    // second lease id.
    let leader = Some(LeaderKey { key: "e/a".into(), rev: 2, ..LeaderKey::default() });
    proclaim(&store, ProclaimRequest { leader, value: "v".into() }).await.unwrap_err();
    assert_eq!(store.granted().len(), 1);
    assert_eq!(elect(&store, 0, "v").await.lease, FIRST_LEASE + 1);
}

#[tokio::test]
async fn candidates_are_elected_in_order() {
    let store = FakeStore::new(&[1, 2, 3]);
    let first = elect(&store, 1, "v").await;
    let (second, _cancel_second) = start(&store, 2);
    store.wait_for_idle_watches(1).await;
    let (third, cancel_third) = start(&store, 3);
    store.wait_for_idle_watches(2).await;
    assert_eq!(current_leader(&store).await.unwrap().0, "e/1");
    // A candidate resigns when its client is gone.
    cancel_third.send(CancelReason::Canceled).unwrap();
    assert_eq!(
        status_of(third.await.unwrap().unwrap_err()),
        (Code::Cancelled, "context canceled".into())
    );
    assert_eq!(store.keys(), ["e/1", "e/2"]);
    resign(&store, ResignRequest { leader: Some(first) }).await.unwrap();
    let response = second.await.unwrap().unwrap();
    // The header has the revision at which the candidate's key was created, not the one at which it became the leader.
    assert_eq!(revision(response.header), 3);
    assert_eq!(response.leader.unwrap().key, "e/2");
}

#[tokio::test]
async fn a_campaign_fails_but_keeps_its_key_if_its_watch_ends() {
    let store = FakeStore::new(&[1, 2]);
    elect(&store, 1, "v").await;
    let (second, _cancel_second) = start(&store, 2);
    store.wait_for_idle_watches(1).await;
    store.end_watches(WatchResponse::default());
    let error = status_of(second.await.unwrap().unwrap_err());
    assert_eq!(error, (Code::Unknown, "lost watcher waiting for delete".into()));
    assert_eq!(store.keys(), ["e/1", "e/2"]);
}

#[tokio::test]
async fn an_observer_receives_leaders_and_values() {
    let store = FakeStore::new(&[1, 2]);
    let mut leaders = Box::pin(observe(store.clone(), LeaderRequest { name: "e".into() }));
    // The channel carries the revision of each response, with the leader's key and value.
    let (sender, mut received) = tokio::sync::mpsc::channel(1);
    let observing = tokio::spawn(async move {
        while let Some(response) = leaders.next().await {
            let revision = revision(response.header);
            sender.send((revision, key_and_value(response))).await.unwrap();
        }
    });
    store.wait_for_idle_watches(1).await;
    store.put("f/1", "another election", 1);
    store.wait_for_idle_watches(2).await;
    elect(&store, 1, "one").await;
    assert_eq!(received.recv().await.unwrap(), (3, pair("e/1", "one")));
    store.wait_for_idle_watches(3).await;
    store.put("e/2", "waits", 2);
    store.wait_for_idle_watches(4).await;
    store.put("e/1", "two", 1);
    assert_eq!(received.recv().await.unwrap(), (5, pair("e/1", "two")));
    store.revoke(1);
    assert_eq!(received.recv().await.unwrap(), (6, pair("e/2", "waits")));
    // The stream ends without an error when the store fails.
    store.fail_all(api::Error::Stopped.into());
    store.end_watches(WatchResponse::default());
    assert_eq!(received.recv().await, None);
    observing.await.unwrap();
}

#[tokio::test]
async fn a_candidate_whose_lease_has_ended_does_not_win() {
    let store = FakeStore::new(&[1, 2]);
    elect(&store, 1, "v").await;
    let (second, _cancel_second) = start(&store, 2);
    store.wait_for_idle_watches(1).await;
    store.revoke(2);
    store.revoke(1);
    assert!(matches!(second.await.unwrap(), Err(client::concurrency::Error::SessionExpired)));
}
