//! [`Leasing`] views: a client reads the keys that it owns from memory, until another client changes them. Disconnected
//! clients must not return old values.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use super::{connect, member, proxy_to, retry, url, within_deadline};
use client::pb::range_request::{SortOrder, SortTarget};
use client::pb::response_op::Response;
use client::pb::{ResponseOp, TxnResponse};
use client::{Client, Compare, Delete, Get, Kv, Leasing, Put, Txn};
use quorate_process::proxy::Fault;
use quorate_process::{Rng, TIMEOUT};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time limit of the calls of a client that loses its connection. Before that, they must succeed, also on a busy
/// machine.
const SHORT_TIMEOUT: Duration = Duration::from_secs(5);

async fn text(store: &impl Kv, key: &str) -> Option<String> {
    let found = within_deadline(store.get(key).into_future()).await.unwrap().kvs;
    found.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn owned_keys_are_read_without_a_member() {
    let (mut member, client) = member(&[]);
    let with_short_timeout = connect([url(&member)], SHORT_TIMEOUT);
    let one = Leasing::new(&with_short_timeout, "0/", 60).await.unwrap();
    let two = Leasing::new(&client, "0/", 60).await.unwrap();
    let lease = client.grant(60).await.unwrap().id;
    client.put("leased", "v").lease(lease).await.unwrap();
    assert_eq!(text(&one, "leased").await.as_deref(), Some("v"));
    let old = client.put("k", "abc").await.unwrap().header.unwrap().revision;
    one.get("k").keys_only().await.unwrap();
    let put = one.put("k", "def").prev_kv().await.unwrap();
    assert_eq!(put.prev_kv.unwrap().value, "abc");
    assert_eq!(one.get("k").revision(old).await.unwrap().kvs[0].value, "abc");
    for key in ["j", "m"] {
        client.put(key, "123").await.unwrap();
        assert_eq!(text(&one, key).await.as_deref(), Some("123"));
    }
    // Ranges are read from the store. Other keys stay owned.
    for key in ["l/a", "l/b", "l/a/a"] {
        client.put(key, "v").await.unwrap();
    }
    assert_eq!(text(&one, "l/a").await.as_deref(), Some("v"));
    assert_eq!(one.get("l/a").prefix().await.unwrap().count, 2);
    let in_txn = one.txn().then(Get::new("l/").prefix()).await.unwrap();
    assert_eq!(in_txn.responses.len(), 1);
    let all_new = Compare::version("l/").prefix().equal(1);
    assert!(one.txn().when(all_new.clone()).await.unwrap().succeeded);
    client.put("l/b", "w").await.unwrap();
    assert!(!one.txn().when(all_new).await.unwrap().succeeded);
    assert_eq!(within_deadline(two.delete("l/").prefix().into_future()).await.unwrap().deleted, 3);
    assert_eq!(text(&one, "l/a").await, None);

    member.kill();
    for key in ["j", "m"] {
        assert_eq!(text(&one, key).await.as_deref(), Some("123"));
    }
    let cached = one.get("k").await.unwrap().kvs.remove(0);
    assert_eq!((cached.mod_revision, cached.version), (put.header.unwrap().revision, 2));
    let request = one.get("k");
    let with_options = [
        request.clone().keys_only(),
        request.clone().limit(1),
        request.clone().created_between(1, 0).modified_between(1, 0),
        request.clone().sort(SortTarget::Key, SortOrder::Ascend),
        request.serializable(),
    ];
    for request in with_options {
        assert_eq!(request.await.unwrap().kvs.len(), 1);
    }
    // All other requests fail without the member, within their time limit.
    let (leased, put, deleted, other) = tokio::join!(
        one.get("leased").into_future(),
        one.put("k", "v").into_future(),
        one.delete("k").into_future(),
        one.put("other", "v").into_future(),
    );
    assert!(leased.is_err(), "a key with a lease is read from memory");
    assert!(put.is_err() && deleted.is_err() && other.is_err());
    member.restart();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ownership_expires_with_the_lease() {
    let (member, direct) = member(&[]);
    let proxy = proxy_to(&member).await;
    let proxied = connect([proxy.url()], SHORT_TIMEOUT);
    let one = Leasing::new(&proxied, "0/", 5).await.unwrap();
    let two = Leasing::new(&direct, "0/", 60).await.unwrap();
    direct.put("abc", "old").await.unwrap();
    assert_eq!(text(&one, "abc").await.as_deref(), Some("old"));
    proxy.set_fault(Fault::Cut);
    let waiting_put = two.txn().then(Put::new("abc", "new"));
    assert!(timeout(Duration::from_millis(200), waiting_put.into_future()).await.is_err());
    // The put waits until the lease of the disconnected owner has expired.
    within_deadline(two.put("abc", "new").into_future()).await.unwrap();
    let (found, put, deleted, txn) = tokio::join!(
        one.get("abc").into_future(),
        one.put("abc", "v").into_future(),
        one.delete("abc").into_future(),
        one.txn().then(Get::new("abc")).into_future(),
    );
    assert!(found.is_err(), "the disconnected view still returns a value");
    assert!(put.is_err() && deleted.is_err() && txn.is_err());
    proxy.clear_faults();
    let response = retry(async || one.get("abc").await).await;
    assert_ne!(response.kvs.first().map(|kv| &*kv.value), Some(&b"old"[..]));
}

const KEYS: [&str; 4] = ["k/0", "k/1", "k/2", "k/3"];

/// Two keys that are always written together.
const TWINS: [&str; 2] = ["t/0", "t/1"];

/// Returns a transaction that sets all keys to one value.
fn all(value: &str) -> Txn {
    KEYS.iter().chain(&TWINS).fold(Txn::new(), |txn, key| txn.then(Put::new(*key, value)))
}

/// Returns the modification revisions of the keys in a response.
fn revisions(response: &TxnResponse) -> Vec<Option<i64>> {
    let revision = |op: &ResponseOp| match &op.response {
        Some(Response::ResponseRange(found)) => found.kvs.first().map(|kv| kv.mod_revision),
        other => panic!("the response is no range: {other:?}"),
    };
    response.responses.iter().map(revision).collect()
}

/// Sends a random request. It may return an error only if the connection breaks.
async fn step(store: &Leasing, rng: &mut Rng) -> client::Result<()> {
    let (key, value) = (rng.pick(&KEYS), rng.below(1000_u64).to_string());
    let absent = Compare::version("none").equal(rng.between(0, 1));
    match rng.below(8) {
        0 => store.put(key, value).await.map(drop),
        1 => store.delete(key).await.map(drop),
        2 => store.delete("k/").prefix().await.map(drop),
        3 => store.txn().then(Delete::new("k/").prefix()).await.map(drop),
        4 => store.txn().when(absent).then(all(&value)).or_else(all("else")).await.map(drop),
        5 => store.txn().then(Get::new(key)).then(Put::new(key, value)).await.map(drop),
        6 => store.get(key).await.map(drop),
        _ => {
            let read = TWINS.iter().fold(store.txn(), |txn, key| txn.then(Get::new(*key)));
            let revisions = revisions(&read.await?);
            assert_eq!(revisions[0], revisions[1]);
            Ok(())
        }
    }
}

/// Asserts that a view returns the same values as the server.
async fn assert_agrees(store: &Leasing, client: &Client) {
    // The first read may go to the server, the second one is served from memory.
    for _ in 0..2 {
        for key in KEYS {
            let response = within_deadline(store.get(key).into_future()).await.unwrap().kvs;
            assert_eq!(response, client.get(key).await.unwrap().kvs);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn views_agree_with_the_store_despite_disconnections() {
    let (member, direct) = member(&[]);
    let proxy = proxy_to(&member).await;
    let proxied = connect([proxy.url()], TIMEOUT);
    let mut views = Vec::new();
    for client in [&direct, &direct, &direct, &proxied] {
        views.push(Leasing::new(client, "0/", 60).await.unwrap());
    }
    let tasks = (0_u64..).zip(&views).map(|(seed, store)| {
        let (store, is_proxied) = (store.clone(), seed == 3);
        tokio::spawn(async move {
            let mut rng = Rng::new(seed);
            for _ in 0..40 {
                if let Err(error) = within_deadline(step(&store, &mut rng)).await {
                    assert!(is_proxied && error.is_uncertain(), "{error}");
                }
            }
        })
    });
    let tasks: Vec<_> = tasks.collect();
    let mut connected_time = Duration::from_millis(20);
    while !tasks.iter().all(|task| task.is_finished()) {
        proxy.close_connections();
        let now = direct.get("k/0").await.unwrap().header.unwrap().revision;
        // After this, a disconnected client cannot receive the events that it has missed.
        drop(direct.compact(now).await);
        sleep(connected_time).await;
        // On a busy machine, the requests of the disconnected view need more time.
        connected_time += Duration::from_millis(2);
    }
    for task in tasks {
        task.await.unwrap();
    }
    for store in &views {
        assert_agrees(store, &direct).await;
    }
    // A client may send many requests concurrently.
    let before = direct.put("k/0", "").await.unwrap().header.unwrap().revision;
    let puts = (0..16).map(|_| tokio::spawn(views[0].put("k/0", "abc").into_future()));
    let mut last_revision = before;
    for put in puts.collect::<Vec<_>>() {
        last_revision = last_revision
            .max(within_deadline(put).await.unwrap().unwrap().header.unwrap().revision);
    }
    assert_eq!(views[0].get("k/0").await.unwrap().kvs[0].mod_revision, last_revision);
    assert_agrees(&views[0], &direct).await;
}
