//! Tests of `make-mirror`, which first copies all keys in pages (`copy`), and then copies each change (`follow`).
//!
//! A new `FakeServer` is at revision 1, so its first change has revision 2. The last argument of `follow` is the first
//! revision to copy. `call` only parses a command line: it returns the context of the command, and its output.

use super::{Mirror, run};
use crate::commands::pages::PAGE_KEYS;
use crate::exit::Exit;
use crate::io::Io;
use crate::testing::{call, connect, millis};
use api::etcdserverpb::{
    AuthenticateRequest, PutRequest, RangeRequest, ResponseHeader, TxnRequest, WatchResponse,
};
use api::mvccpb::event::EventType;
use api::mvccpb::{Event, KeyValue};
use client::{Client, Delete, EtcdError, Put};
use fake_server::{FakeServer, Outcome};
use prost::Message as _;
use testkit::Rng;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// Returns a mirror that copies the keys below `k/` to `copy/` in `to`, with at most `ops_max` operations in each
/// transaction.
fn mirror(to: &FakeServer, ops_max: usize) -> Mirror {
    let (prefix, destination_prefix) = (b"k/".to_vec(), b"copy/".to_vec());
    Mirror {
        to: connect(to),
        prefix,
        destination_prefix,
        ops_max,
        changes: 0,
        has_noted_leases: false,
    }
}

/// Returns all keys with their values.
async fn keys(server: &FakeServer) -> Vec<(String, String)> {
    let found = connect(server).get("").prefix().await.expect("the server responds");
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("keys and values are UTF-8");
    found.kvs.iter().map(|kv| (text(&kv.key), text(&kv.value))).collect()
}

#[tokio::test(start_paused = true)]
async fn all_keys_with_the_prefix_are_copied_in_pages() {
    let _limit = PAGE_KEYS.set(2);
    // Each pair has the number of keys, and the expected number of range requests with two keys per page.
    for (count, requests) in [(0_u8, 1), (1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
        let (from, to) = (FakeServer::default(), FakeServer::default());
        from.put("outside", "1");
        for nth in 0..count {
            from.put(&format!("k/{nth}"), &nth.to_string());
        }
        let mut mirror = mirror(&to, 128);
        // `copy` returns the revision of the source. The put of `outside` has revision 2.
        assert_eq!(mirror.copy(&mut Io::none(), &connect(&from)).await, Ok(2 + i64::from(count)));
        let expected: Vec<_> =
            (0..count).map(|nth| (format!("copy/{nth}"), nth.to_string())).collect();
        assert_eq!(keys(&to).await, expected);
        assert_eq!(from.requests::<RangeRequest>("Range").len(), requests);
        // Each page with two keys is sent as a transaction, and a page with one key as a put.
        assert_eq!(to.requests::<TxnRequest>("Txn").len(), usize::from(count / 2));
        assert_eq!(mirror.changes, u64::from(count));
    }
}

#[tokio::test(start_paused = true)]
async fn changes_are_copied_by_revision_and_up_to_the_limit_of_a_transaction() {
    let (from, to) = (FakeServer::default(), FakeServer::default());
    let client = connect(&from);
    let mut txn = client.txn();
    for nth in 0..5 {
        txn = txn.then(Put::new(format!("k/{nth}"), "1"));
    }
    txn.await.expect("the server responds");
    let txn = client.txn().then(Delete::new("k/0")).then(Put::new("k/1", "2"));
    txn.await.expect("the server responds");
    // Close the connection of `client`, so that `follow` must reconnect before it can watch.
    from.disconnect();
    let (mut call, output) = call("make-mirror other:2379");
    let mut mirror = mirror(&to, 2);
    let following = mirror.follow(&mut call, &client, 2);
    timeout(millis(65_000), following).await.expect_err("the mirror runs until it is interrupted");
    let expected = [("copy/1", "2"), ("copy/2", "1"), ("copy/3", "1"), ("copy/4", "1")];
    let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(keys(&to).await, expected);
    let sent: Vec<TxnRequest> = to.requests("Txn");
    // With two operations per transaction, the five puts need three transactions, and the next revision needs a fourth.
    assert_eq!(sent.iter().map(|txn| txn.success.len()).collect::<Vec<_>>(), [2, 2, 1, 2]);
    assert_eq!(output.text(), "7\n7\n", "the 7 changes are reported after 30 and 60 s");
}

#[tokio::test(start_paused = true)]
async fn a_mirror_ends_with_an_error_if_the_next_changes_were_compacted() {
    let (from, to) = (FakeServer::default(), FakeServer::default());
    for value in ["1", "2", "3"] {
        from.put("k/a", value);
    }
    from.compact(4);
    let (mut call, _) = call("make-mirror other:2379");
    let followed = mirror(&to, 128).follow(&mut call, &connect(&from), 2).await;
    let error = followed.expect_err("revision 2 was compacted");
    assert!(error.text.contains("required revision has been compacted"), "{error:?}");
    assert_eq!(keys(&to).await, []);
}

#[tokio::test(start_paused = true)]
async fn reserved_keys_are_written_only_below_a_prefix_that_names_them() {
    const RULE: &str = "__quorate/limits/user/ann";
    for (prefix, destination_prefix, expected) in [
        ("", "", vec!["k/__quorate/tenants/a"]),
        ("k/", "", vec![]),
        ("__quorate/", "__quorate/", vec![RULE]),
    ] {
        let (from, to) = (FakeServer::default(), FakeServer::default());
        let mut mirror = Mirror {
            prefix: prefix.into(),
            destination_prefix: destination_prefix.into(),
            ..mirror(&to, 128)
        };
        from.put(RULE, "watches=1");
        from.put("k/__quorate/tenants/a", "1");

        let client = connect(&from);
        mirror.copy(&mut Io::none(), &client).await.expect("the servers respond");
        let (mut call, _) = call("make-mirror other:2379");
        let following = mirror.follow(&mut call, &client, 2);
        timeout(millis(1000), following)
            .await
            .expect_err("the mirror runs until it is interrupted");

        let copies = Vec::from_iter(keys(&to).await.into_iter().map(|(key, _)| key));
        assert_eq!(copies, expected, "{prefix}");
    }
}

/// Puts and deletes several keys in one transaction. Some of them are outside of the mirrored prefix.
async fn change_keys(client: &Client, rng: &mut Rng) {
    let mut txn = client.txn();
    let first = rng.below(5_u8);
    for nth in first..=first + rng.below(4_u8) {
        let key = format!("{}/{nth}", rng.pick(&["k", "k", "k", "outside"]));
        txn = match rng.one_in(3) {
            true => txn.then(Delete::new(key)),
            false => txn.then(Put::new(key, rng.next_u64().to_string())),
        };
    }
    txn.await.expect("the server responds");
}

#[tokio::test(start_paused = true)]
async fn a_mirror_equals_a_source_that_changes_during_the_copy() {
    for seed in 0..50 {
        let mut rng = Rng::new(seed);
        let _limit = PAGE_KEYS.set(1 + rng.below(4));
        let ops_max = rng.below(3_usize) + 1;
        let (from, to) = (FakeServer::default(), FakeServer::default());
        let client = connect(&from);
        for _ in 0..5 {
            change_keys(&client, &mut rng).await;
        }
        // Delay each page, so that keys change between two pages.
        for _ in 0..8 {
            from.queue_outcome("Range", Outcome::Delay(millis(10)));
        }
        let (mut call, _) = call("make-mirror other:2379");
        let mut mirror = mirror(&to, ops_max);
        let copying = timeout(millis(1000), async {
            let first = mirror.copy(&mut Io::none(), &client).await? + 1;
            mirror.follow(&mut call, &client, first).await
        });
        let changing = async {
            for _ in 0..10 {
                sleep(millis(rng.below(10))).await;
                change_keys(&client, &mut rng).await;
            }
        };
        let (copied, ()) = tokio::join!(copying, changing);
        copied.expect_err("the mirror runs until it is interrupted");
        let expected = keys(&from).await.into_iter().filter_map(|(key, value)| {
            let name = key.strip_prefix("k/")?;
            Some((format!("copy/{name}"), value))
        });
        assert_eq!(keys(&to).await, expected.collect::<Vec<_>>(), "seed {seed}");
        let sent: Vec<TxnRequest> = to.requests("Txn");
        assert!(sent.iter().all(|txn| txn.success.len() <= ops_max), "seed {seed}");
    }
}

/// One watch response can contain several revisions. Each needs its own transaction, because the destination would
/// reject a transaction that changes a key twice.
#[tokio::test(start_paused = true)]
async fn revisions_that_arrive_together_are_copied_separately() {
    let (from, to) = (FakeServer::default(), FakeServer::default());
    let event = |mod_revision, key: &'static str, value: Option<&'static str>| {
        let r#type = if value.is_some() { EventType::Put } else { EventType::Delete }.into();
        let value = value.unwrap_or_default().into();
        let kv = KeyValue { key: key.into(), value, mod_revision, ..KeyValue::default() };
        Event { r#type, kv: Some(kv), prev_kv: None }
    };
    let events = vec![
        event(2, "k/a", Some("1")),
        event(3, "k/a", Some("2")),
        event(3, "k/b", Some("1")),
        event(4, "k/a", None),
    ];
    let header = Some(ResponseHeader { revision: 4, ..ResponseHeader::default() });
    let created = WatchResponse { created: true, ..WatchResponse::default() };
    let changed = WatchResponse { header, events, ..WatchResponse::default() };
    let responses = [created, changed].map(|response| response.encode_to_vec());
    from.queue_outcome("Watch", Outcome::Respond(responses.into()));
    let (mut call, _) = call("make-mirror other:2379");
    let (client, mut mirror) = (connect(&from), mirror(&to, 128));
    let following = timeout(millis(1000), mirror.follow(&mut call, &client, 2));
    following.await.expect_err("the mirror runs until it is interrupted");
    let sent: Vec<TxnRequest> = to.requests("Txn");
    assert_eq!(sent.iter().map(|txn| txn.success.len()).collect::<Vec<_>>(), [1, 2, 1]);
    assert_eq!(keys(&to).await, [("copy/b".to_owned(), "1".to_owned())]);
}

/// Runs `make-mirror` until the destination rejects a change with `NoSpace`. The command does not stop otherwise, so
/// the caller must first set that outcome on `to`. `flags` is empty or starts with a space. `changing` runs
/// concurrently.
async fn run_until_rejected(
    [from, to]: [&FakeServer; 2],
    flags: &str,
    changing: impl Future<Output = ()>,
) {
    let (source, destination) = (from.listen().await, to.listen().await);
    let (mut call, _) = call(&format!("make-mirror {destination} --endpoints {source}{flags}"));
    let ended = timeout(millis(60_000), async { tokio::join!(run(&mut call), changing) });
    let (ended, ()) = ended.await.expect("a change is rejected");
    assert_eq!(ended, Err(Exit::error("etcdserver: mvcc: database space exceeded")));
}

#[tokio::test]
async fn with_rev_only_the_changes_from_that_revision_on_are_copied() {
    let (from, to) = (FakeServer::default(), FakeServer::default());
    for key in ["k/a", "k/b", "outside", "k/c", "k/d"] {
        from.put(key, "1");
    }
    // The first transaction succeeds, and the second one is rejected.
    to.queue_outcome("Txn", Outcome::Delay(millis(0)));
    to.queue_outcome("Txn", Outcome::Fail(EtcdError::NoSpace));
    // The copy starts with revision 3, which is the put of `k/b`.
    let flags = " --prefix k/ --no-dest-prefix --rev 3";
    run_until_rejected([&from, &to], flags, async {}).await;
    assert_eq!(keys(&to).await, [("b".to_owned(), "1".to_owned())]);
}

#[tokio::test]
async fn changes_are_copied_from_the_revision_after_the_copy() {
    let (from, to) = (FakeServer::default(), FakeServer::default());
    from.put("k", "1");
    // The initial copy sends its only key as a put. So the first transaction has the first change that `follow` copies.
    to.queue_outcome("Txn", Outcome::Fail(EtcdError::NoSpace));
    let changing = async {
        while to.requests::<PutRequest>("Put").is_empty() {
            yield_now().await;
        }
        from.put("k", "2");
    };
    run_until_rejected([&from, &to], "", changing).await;
    assert_eq!(keys(&to).await, [("k".to_owned(), "1".to_owned())]);
    let sent: Vec<TxnRequest> = to.requests("Txn");
    assert_eq!(sent, [client::Txn::new().then(Put::new("k", "2")).into_request()]);
}

#[tokio::test]
async fn each_cluster_has_its_own_user() {
    let (from, to) = (FakeServer::default(), FakeServer::default());
    from.put("k", "1");
    from.require_login("reader", "one");
    to.require_login("writer", "two");
    to.queue_outcome("Put", Outcome::Fail(EtcdError::NoSpace));
    let flags = " --user reader:one --dest-user writer --dest-password two";
    run_until_rejected([&from, &to], flags, async {}).await;
    for (server, user) in [(from, ("reader", "one")), (to, ("writer", "two"))] {
        let sent: Vec<AuthenticateRequest> = server.requests("Authenticate");
        assert_eq!((&*sent[0].name, &*sent[0].password), user);
    }
}
