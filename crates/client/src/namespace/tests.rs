//! Tests of `Namespace`. The main test sends the same random requests to a namespace in a shared store, and to a
//! separate store without a prefix, and expects the same responses and events.

use super::*;
use crate::pb::event::EventType;
use crate::testing::{connect, millis};
use crate::{Client, Compare, Delete, Get, Put, Txn};
use fake_server::{FakeServer, Outcome};
use testkit::Rng;
use tokio::time::timeout;

const KEYS: [&[u8]; 5] = [b"\0", b"a", b"ab", b"b", b"\xff"];

/// Randomly extends a request for one key to a range (a prefix, all later keys, or up to another key), or leaves it.
macro_rules! random_range {
    ($request:expr, $random:expr) => {
        match $random.below(5) {
            0 => $request.prefix(),
            1 => $request.from_key(),
            2 => $request.until($random.pick(&KEYS)),
            _ => $request,
        }
    };
}

fn get(random: &mut Rng) -> Get {
    let get = random_range!(Get::new(random.pick(&KEYS)), random);
    let get = if random.one_in(4) { get.keys_only() } else { get };
    get.limit(random.between(0, 3))
}

fn put(random: &mut Rng) -> Put {
    let put = Put::new(random.pick(&KEYS), random.below(100_usize).to_string());
    if random.one_in(2) { put.prev_kv() } else { put }
}

fn delete(random: &mut Rng) -> Delete {
    let delete = random_range!(Delete::new(random.pick(&KEYS)), random);
    if random.one_in(2) { delete.prev_kv() } else { delete }
}

fn txn(random: &mut Rng, depth: usize) -> Txn {
    let mut txn = Txn::new();
    for _ in 0..random.below(2_usize) {
        let condition = Compare::version(random.pick(&KEYS)).equal(random.between(0, 2));
        let range = Compare::value(random.pick(&KEYS)).prefix().greater("5");
        txn = txn.when(if random.one_in(2) { condition } else { range });
    }
    for _ in 0..random.below(4_usize) {
        let request: pb::RequestOp = match random.below(5) {
            0 => put(random).into(),
            1 => delete(random).into(),
            2 if depth < 2 => self::txn(random, depth + 1).into(),
            _ => get(random).into(),
        };
        txn = if random.one_in(2) { txn.then(request) } else { txn.or_else(request) };
    }
    txn
}

/// Sends a random request to a store, and returns the response as text. The same seed selects the same request.
async fn send(store: &impl Kv, seed: u64) -> String {
    let random = &mut Rng::new(seed);
    match random.below(5) {
        0 => format!("{:?}", store.range(get(random).into_request()).await),
        1 => format!("{:?}", store.delete_range(delete(random).into_request()).await),
        2 => format!("{:?}", store.txn_request(txn(random, 0).into_request()).await),
        _ => format!("{:?}", store.put_request(put(random).into_request()).await),
    }
}

/// Advances the revision of a store by the same amount for both values of `delete`, so that the responses of two stores
/// can be compared. Puts each key, and then deletes all keys in one transaction if `delete` is true, or sets them to
/// "6" otherwise. "6" is greater than the value in the range comparison of `txn`, so a comparison that wrongly includes
/// these keys can have another result.
async fn fill(client: &Client, keys: &[Vec<u8>], delete: bool) {
    for key in keys {
        client.put(&**key, "5").await.expect("the server responds");
    }
    let txn = keys.iter().fold(client.txn(), |txn, key| match delete {
        true => txn.then(Delete::new(&**key)),
        false => txn.then(Put::new(&**key, "6")),
    });
    txn.await.expect("the server responds");
}

/// Returns all events up to the first response with an event for the key "last".
async fn events(mut watcher: Watcher) -> Vec<crate::pb::Event> {
    let mut all = Vec::new();
    loop {
        let response =
            timeout(millis(1000), watcher.next()).await.expect("an event arrives in time");
        all.extend(response.expect("the watch continues").events);
        if all.iter().any(|event| event.kv.as_ref().is_some_and(|kv| kv.key == "last")) {
            return all;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_namespace_behaves_like_a_store_of_its_own() {
    for seed in 0..20 {
        let mut random = Rng::new(seed);
        let prefix = random.pick(&[&b"n/"[..], b"n", b"n\xff", b"\xff\xff"]);
        let [shared, separate] = [(); 2].map(|()| connect(&FakeServer::default()));
        // These keys are outside of the namespace. The first and the last one test the boundaries of its key range.
        let others = [prefix.to_vec(), b"a".to_vec(), prefix_end(prefix).to_vec()];
        fill(&shared, &others, false).await;
        fill(&separate, &others, true).await;
        let view = Namespace::new(shared.clone(), prefix);
        let watches = (view.watch("").prefix().prev_kv(), separate.watch("").prefix().prev_kv());
        let watchers = (
            watches.0.await.expect("the watch starts"),
            watches.1.await.expect("the watch starts"),
        );
        for step in 0..30 {
            let request_seed = random.next_u64();
            let (found, expected) =
                (send(&view, request_seed).await, send(&separate, request_seed).await);
            assert_eq!(found, expected, "seed {seed}, step {step}");
        }
        for result in [view.put("last", "").await, separate.put("last", "").await] {
            result.expect("the server responds");
        }
        let (found, expected) = (events(watchers.0).await, events(watchers.1).await);
        assert_eq!(found, expected, "seed {seed}");
        assert!(expected.iter().any(|event| event.r#type() == EventType::Put));
        for key in others {
            let found = shared.get(key).await.expect("the server responds").kvs;
            assert_eq!(found[0].value, "6", "a request has changed a key outside of the namespace");
        }
    }
}

/// The namespace adds its prefix to each key. So a request with an empty key would otherwise access the key that is
/// equal to the prefix, which is outside of the namespace.
#[tokio::test]
async fn requests_without_a_key_are_rejected_anywhere_in_a_transaction() {
    let server = FakeServer::default();
    let view = Namespace::new(connect(&server), "n/");
    let operations: [pb::RequestOp; 4] = [
        Get::new("").into(),
        Put::new("", "1").into(),
        Delete::new("").into(),
        Txn::new().or_else(Get::new("")).into(),
    ];
    for operation in operations {
        let error = view.txn().then(operation).await.expect_err("a key is missing");
        assert!(matches!(error, Error::Refused(EtcdError::EmptyKey)), "{error}");
    }
    assert!(server.requests::<pb::TxnRequest>("Txn").is_empty());
}

/// Later versions of the protocol can have operations that this client does not know. They have no key that the client
/// could check, and must not be rejected like a request with an empty key.
#[tokio::test]
async fn unknown_operations_in_a_transaction_are_passed_on_unchanged() {
    let server = FakeServer::default();
    let view = Namespace::new(connect(&server), "n/");
    let responses = vec![pb::ResponseOp::default()];
    let response = pb::TxnResponse { responses, ..pb::TxnResponse::default() };
    server.queue_outcome("Txn", Outcome::message(&response));
    let unknown = view.txn().then(pb::RequestOp::default()).await;
    assert_eq!(unknown.expect("the server responds"), response);
}

#[tokio::test(start_paused = true)]
async fn nested_namespaces_strip_both_prefixes_from_events() {
    let server = FakeServer::default();
    let view = Namespace::new(Namespace::new(connect(&server), "outer/"), "n/");
    let mut watcher = view.watch("a").await.expect("the watch starts");
    server.put("outer/n/a", "1");
    let response = timeout(millis(1000), watcher.next()).await.expect("an event arrives in time");
    let event = response.expect("the watch continues").events.remove(0);
    assert_eq!(event.kv.expect("an event has a key").key, "a");
}
