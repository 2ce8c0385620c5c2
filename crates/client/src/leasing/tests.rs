//! Tests of [`Leasing`] views, which cache the keys that they own. `mod.rs` explains the protocol. A view that reads
//! `a` owns it through the owner key `owners/a`, which is attached to the view's lease of 60 seconds. The view
//! renews the lease every 20 seconds. It reads the key and creates the owner key in one transaction, so the server
//! receives this read as `Txn`. Before another client changes the key, it sends a *release request*: it writes `REVOKE`
//! to the owner key, and waits until the owner has deleted the owner key.
//!
//! `queue_outcome` queues outcomes for the next calls of a method, and `Outcome::Delay(Duration::ZERO)` lets a call
//! pass normally. The client's time limit is 15 seconds, so a call that is delayed by 20 seconds fails, and the server
//! executes it later.

use super::owned_keys::RELEASED_KEY_PAUSE;
use super::*;
use crate::EtcdError;
use crate::call::RETRY_JITTER_PERCENT;
use crate::testing::{config, connect, millis};
use fake_server::{FakeServer, Outcome};
use std::future::IntoFuture as _;
use testkit::Rng;
use tokio::time::{Instant, timeout};

const KEYS: [&str; 4] = ["a", "b", "ba", "c"];

#[tokio::test(start_paused = true)]
async fn a_key_is_released_although_the_server_is_overloaded() {
    let _limits = (RETRY_JITTER_PERCENT.set(0), RELEASE_RETRY_DELAY.set(millis(70)));
    let server = FakeServer::default();
    let (owner, other) = (view(&server).await, view(&server).await);
    owner.get("a").await.expect("the server responds");
    // The first two transactions pass: the other client's attempt to change the key, and its release request. The third
    // one, in which the owner deletes its owner key, fails and is retried after `RELEASE_RETRY_DELAY`.
    let passes = [Outcome::Delay(Duration::ZERO), Outcome::Delay(Duration::ZERO)];
    for outcome in passes.into_iter().chain([Outcome::Fail(EtcdError::TooManyRequests)]) {
        server.queue_outcome("Txn", outcome);
    }
    let start = Instant::now();
    let put = timeout(millis(10_000), async { other.put("a", "2").await }).await;
    put.expect("the owner has released the key").expect("the server responds");
    assert_eq!(start.elapsed(), millis(70));
    let found = owner.get("a").await.expect("the server responds");
    assert_eq!(found.kvs[0].value, "2");
}

/// Returns a view, with a client of its own.
async fn view(server: &FakeServer) -> Leasing {
    let view = Leasing::new(&connect(server), "owners/", 60).await;
    view.expect("the server responds")
}

/// Returns a random read of a key or a range. It refers to no revision above `revision`.
fn random_read(random: &mut Rng, revision: i64) -> Get {
    let mut get = Get::new(random.pick(&KEYS));
    let mut between = || (random.between(0, revision), random.between(0, revision));
    let (created, modified) = (between(), between());
    get = match random.below(12) {
        0 => get.prefix(),
        1 => get.keys_only(),
        2 => get.count_only(),
        3 => get.created_between(created.0, created.1),
        4 => get.modified_between(modified.0, modified.1),
        5 => get.revision(random.between(1, revision)),
        6 => get.limit(1),
        _ => get,
    };
    if random.one_in(4) { get.serializable() } else { get }
}

/// Changes a random key through a view, and checks the response against the key's previous state. `direct` is a client
/// without a view, and some puts attach the key to `lease`.
async fn change_random_key(view: &Leasing, direct: &Client, random: &mut Rng, lease: i64) {
    let key = random.pick(&KEYS);
    let before = direct.get(key).await.expect("the server responds").kvs.pop();
    match random.below(6) {
        0 => {
            let deleted = view.delete(key).prev_kv().await.expect("the server responds");
            assert_eq!(deleted.prev_kvs, Vec::from_iter(before));
        }
        1 => drop(view.delete("b").prefix().await.expect("the server responds")),
        2 => {
            let txn = view.txn().when(Compare::version(key).greater(1)).then(Delete::new(key));
            let txn = txn.or_else(Put::new(key, "of a transaction")).await;
            let succeeded = txn.expect("the server responds").succeeded;
            assert_eq!(succeeded, before.is_some_and(|kv| kv.version > 1));
        }
        kind => {
            let value = random.below(1000_usize).to_string();
            let put = match kind {
                3 if before.is_some() => view.put(key, "").ignore_value(),
                4 if before.is_some() => view.put(key, value).ignore_lease(),
                _ => view.put(key, value).lease(if random.one_in(4) { lease } else { 0 }),
            };
            let put = put.prev_kv().await.expect("the server responds");
            assert_eq!(put.prev_kv, before);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn all_reads_of_a_view_equal_those_of_the_store() {
    for seed in 0..12 {
        let mut random = Rng::new(seed);
        let server = FakeServer::default();
        let direct = connect(&server);
        let lease = direct.grant(600).await.expect("the server responds").id;
        let views = [view(&server).await, view(&server).await];
        for step in 0..60 {
            let view = &views[random.below(2_usize)];
            match random.below(12) {
                0..4 => change_random_key(view, &direct, &mut random, lease).await,
                // After this pause, a client can own a released key again.
                4 => sleep(2 * RELEASED_KEY_PAUSE.get()).await,
                5 if view.state().keep_alive.is_alive() => {
                    let lease = view.state().keep_alive.lease();
                    server.expire(lease);
                    // The client learns of this from its next renewal.
                    sleep(millis(21_000)).await;
                }
                _ => {
                    let header = direct.get("a").await.expect("the server responds").header;
                    let get = random_read(
                        &mut random,
                        header.expect("the response has a header").revision,
                    );
                    let request = get.into_request();
                    let found = view.range(request.clone()).await.expect("the server responds");
                    let expected = direct.range(request).await.expect("the server responds");
                    let parts = |range: pb::RangeResponse| (range.kvs, range.count, range.more);
                    assert_eq!(parts(found), parts(expected), "seed {seed}, step {step}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_disconnected_client_stops_serving_cached_values_when_its_lease_expires() {
    let server = FakeServer::default();
    server.put("a", "1");
    let client = config(&server).timeout(millis(100)).connect().expect("valid settings");
    let view = Leasing::new(&client, "owners/", 60).await.expect("the server responds");
    view.get("a").await.expect("the server responds");
    server.pause();
    sleep(millis(39_000)).await;
    assert_eq!(view.get("a").await.expect("the value is cached").kvs[0].value, "1");
    sleep(millis(22_000)).await;
    view.get("a").await.expect_err("another client can have changed the key");
    server.resume();
    server.put("a", "2");
    let found = timeout(millis(60_000), async {
        loop {
            if let Ok(found) = view.get("a").await {
                return found;
            }
        }
    });
    assert_eq!(found.await.expect("the client connects again").kvs[0].value, "2");
}

/// Without the pause, two clients would take a key from each other all the time.
#[tokio::test(start_paused = true)]
async fn a_released_key_is_owned_again_after_a_pause() {
    let server = FakeServer::default();
    let (owner, other) = (view(&server).await, view(&server).await);
    owner.get("a").await.expect("the server responds");
    other.put("a", "1").await.expect("the owner releases the key");
    let owners =
        async || connect(&server).get("owners/").prefix().await.expect("the server responds").count;
    owner.get("a").await.expect("the server responds");
    assert_eq!(owners().await, 0);
    sleep(RELEASED_KEY_PAUSE.get() + millis(1)).await;
    owner.get("a").await.expect("the server responds");
    assert_eq!(owners().await, 1);
    let txn_count = server.requests::<pb::TxnRequest>("Txn").len();
    for _ in 0..3 {
        assert_eq!(owner.get("a").await.expect("the value is cached").kvs[0].value, "1");
    }
    assert_eq!(server.requests::<pb::TxnRequest>("Txn").len(), txn_count);
}

/// Returns the number of owner keys.
async fn owners(server: &FakeServer) -> i64 {
    connect(server).get("owners/").prefix().await.expect("the server responds").count
}

#[tokio::test(start_paused = true)]
async fn concurrent_reads_after_a_lost_lease_share_one_new_lease() {
    let server = FakeServer::default();
    Leasing::new(&connect(&server), "", 60).await.expect_err("owner keys need a prefix");
    let view = view(&server).await;
    server.expire(view.state().keep_alive.lease());
    // The client learns of this from its next renewal.
    sleep(millis(21_000)).await;
    let (one, two) = tokio::join!(view.range(get("a")), view.range(get("b")));
    assert!(one.is_ok() && two.is_ok(), "{one:?}, {two:?}");
    // One grant for the lost lease, and one for the lease that both reads share.
    assert_eq!(server.requests::<pb::LeaseGrantRequest>("LeaseGrant").len(), 2);
    assert_eq!(owners(&server).await, 2);
}

fn get(key: &str) -> pb::RangeRequest {
    Get::new(key).into_request()
}

/// An owner that does not watch its owner key misses release requests. No other client could then change the key
/// until the owner's lease ends.
#[tokio::test(start_paused = true)]
async fn an_owner_key_that_could_not_be_watched_is_released_or_watched_later() {
    for method in ["Range", "Watch"] {
        for can_release in [true, false] {
            let server = FakeServer::default();
            let (owner, other) = (view(&server).await, view(&server).await);
            let denied = Outcome::Fail(EtcdError::PermissionDenied);
            // The owner reads its owner key with `Range`, and then watches it. If either call fails, it deletes the
            // owner key with the second transaction. If the deletion fails too, the owner key remains. The owner then
            // finds it during `put(&owner, "1")` below, and starts to watch it.
            server.queue_outcome(method, denied.clone());
            server.queue_outcome("Txn", Outcome::Delay(Duration::ZERO));
            if !can_release {
                server.queue_outcome("Txn", denied);
            }
            owner.get("a").await.expect("the server responds");
            sleep(millis(1000)).await;
            assert_eq!(owners(&server).await, i64::from(!can_release), "{method}");
            let put = async |view: &Leasing, value: &str| {
                let put = timeout(millis(1000), async { view.put("a", value).await }).await;
                put.expect("the owner releases the key").expect("the server responds");
            };
            put(&owner, "1").await;
            put(&other, "2").await;
            assert_eq!(owner.get("a").await.expect("the server responds").kvs[0].value, "2");
        }
    }
}

/// Without its watch, the owner misses release requests. If it kept the owner key, no other client could change the
/// key until the owner's lease ends.
#[tokio::test(start_paused = true)]
async fn an_owner_key_is_released_if_its_watch_fails() {
    let server = FakeServer::default();
    let view = view(&server).await;
    view.get("a").await.expect("the server responds");
    sleep(millis(10)).await;
    assert_eq!(owners(&server).await, 1);
    server.queue_outcome("Watch", Outcome::Fail(EtcdError::PermissionDenied));
    server.disconnect();
    sleep(millis(10_000)).await;
    assert_eq!(owners(&server).await, 0);
}

/// Only the value `REVOKE` in the owner key makes the owner release the key.
#[tokio::test(start_paused = true)]
async fn only_the_value_revoke_releases_an_owner_key() {
    let server = FakeServer::default();
    let (view, direct) = (view(&server).await, connect(&server));
    view.get("a").await.expect("the server responds");
    let mut watcher = view.watch("owners/a").await.expect("the server responds");
    sleep(millis(10)).await;
    for (value, is_released) in [("another value", false), ("REVOKE", true)] {
        let put = direct.put("owners/a", value).ignore_lease();
        put.await.expect("the owner key exists");
        sleep(millis(10)).await;
        assert_eq!(owners(&server).await, i64::from(!is_released), "{value}");
        assert_eq!(watcher.next().await.expect("the watch continues").events.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_waits_for_the_owner_survives_a_compaction_but_not_a_failed_watch() {
    let server = FakeServer::default();
    let client = connect(&server);
    let view = Leasing::new(&client, "owners/", 60).await.expect("the server responds");
    // This watcher shares its stream with the view's watches, so they also receive its progress notifications.
    let other_watcher = client.watch("b").await.expect("the watch starts");
    for is_compacted in [true, false] {
        // The owner is a program that ignores release requests.
        server.put("owners/a", "");
        let (put, ()) =
            tokio::join!(timeout(millis(10_000), view.put("a", "1").into_future()), async {
                sleep(millis(10)).await;
                // A progress notification has no events, and must not end the put's wait for the owner.
                other_watcher.request_progress();
                sleep(millis(10)).await;
                if is_compacted {
                    // Unlike `pause`, `stop` closes the connections. So the watch misses the deletion, and resumes at a
                    // compacted revision.
                    server.stop();
                    server.delete("owners/a");
                    server.compact(server.put("other", ""));
                    server.resume();
                } else {
                    server.queue_outcome("Watch", Outcome::Fail(EtcdError::PermissionDenied));
                    server.disconnect();
                }
            });
        assert_eq!(put.expect("the wait ends").is_ok(), is_compacted);
    }
}

/// Only a faulty server sends such a response, but the client must not panic.
#[tokio::test(start_paused = true)]
async fn a_response_that_does_not_match_its_request_is_an_error() {
    let server = FakeServer::default();
    let view = view(&server).await;
    let set_wrong_response = async || {
        // Background requests of the previous call must not receive this response.
        sleep(millis(10)).await;
        let empty = TxnResponse { succeeded: true, ..TxnResponse::default() };
        server.queue_outcome("Txn", Outcome::message(&empty));
    };
    let mut errors = Vec::new();
    set_wrong_response().await;
    errors.push(view.get("a").await.err());
    set_wrong_response().await;
    errors.push(view.put("b", "1").await.err());
    set_wrong_response().await;
    errors.push(view.delete("b").await.err());
    set_wrong_response().await;
    errors.push(view.txn().then(Put::new("b", "1")).await.err());
    let is_invalid = |error: &Option<Error>| matches!(error, Some(Error::InvalidResponse { .. }));
    assert!(errors.iter().all(is_invalid), "{errors:?}");
    // A read with further options fails too if the key cannot be acquired.
    server.queue_outcome("Txn", Outcome::Fail(EtcdError::PermissionDenied));
    let error = view.get("c").keys_only().await.expect_err("the user may not read the key");
    assert!(matches!(error, Error::Refused(EtcdError::PermissionDenied)), "{error}");
}

/// The client loses its first lease, and owns `a` again with a second one. The task that still watches the first owner
/// key must not release the key.
#[tokio::test(start_paused = true)]
async fn the_expiry_of_an_old_lease_does_not_release_keys_of_the_new_lease() {
    let server = FakeServer::default();
    let view = view(&server).await;
    view.get("a").await.expect("the server responds");
    let first = view.state().keep_alive.lease();
    server.pause();
    sleep(millis(61_000)).await;
    server.resume();
    view.get("b").await.expect("the client connects again");
    assert_ne!(view.state().keep_alive.lease(), first);
    server.expire(first);
    view.get("a").await.expect("the server responds");
    sleep(millis(1000)).await;
    let txn_count = || server.requests::<pb::TxnRequest>("Txn").len();
    let before = txn_count();
    view.get("a").await.expect("the value is cached");
    assert_eq!(txn_count(), before);
}

/// If the change continued after its caller has dropped the future, it could overwrite a newer value.
#[tokio::test(start_paused = true)]
async fn a_write_that_waits_for_an_owner_is_canceled_when_its_future_is_dropped() {
    let server = FakeServer::default();
    let view = view(&server).await;
    // The owner is a program that ignores release requests.
    server.put("owners/a", "");
    let put = timeout(millis(1000), view.put("a", "old").into_future()).await;
    put.expect_err("the key has an owner");
    server.put("a", "new");
    server.delete("owners/a");
    sleep(millis(1000)).await;
    assert_eq!(view.get("a").await.expect("the server responds").kvs[0].value, "new");
}

/// The server applies the change after the client's time limit, or after the caller has stopped waiting.
#[tokio::test(start_paused = true)]
async fn a_change_that_is_applied_late_leaves_no_old_value_in_the_cache() {
    for (is_range, caller_timeout) in [(false, 60_000), (true, 60_000), (false, 1000), (true, 1000)]
        .map(|(is_range, limit)| (is_range, millis(limit)))
    {
        let server = FakeServer::default();
        let view = view(&server).await;
        server.put("a", "1");
        view.get("a").await.expect("the server responds");
        server.queue_outcome("Txn", Outcome::Delay(millis(20_000)));
        let change = timeout(caller_timeout, async {
            match is_range {
                false => view.put("a", "2").await.map(drop),
                true => view.delete("a").prefix().await.map(drop),
            }
        });
        if let Ok(result) = change.await {
            let error = result.expect_err("the response is late");
            assert!(error.is_uncertain(), "{error}");
        }
        let values = async || {
            let kvs = view.get("a").await.expect("the server responds").kvs;
            kvs.into_iter().map(|kv| kv.value).collect::<Vec<_>>()
        };
        assert_eq!(values().await, ["1"]);
        sleep(millis(20_000)).await;
        let expected = connect(&server).get("a").await.expect("the server responds").kvs;
        let expected: Vec<_> = expected.into_iter().map(|kv| kv.value).collect();
        assert_eq!(values().await, expected);
    }
}

/// The read times out, but the server executes it later. If the client ignored that owner key, no other client could
/// change the key until the client's lease ends.
#[tokio::test(start_paused = true)]
async fn an_owner_key_that_the_server_creates_after_an_error_is_released() {
    for is_lookup_failing in [false, true] {
        let server = FakeServer::default();
        let (owner, other) = (view(&server).await, view(&server).await);
        server.queue_outcome("Txn", Outcome::Delay(millis(20_000)));
        if is_lookup_failing {
            // After the timeout, the client looks up the owner key with `Range`. Its first attempt fails.
            let outcome = Outcome::FailWith(Code::Unknown, "a proxy restarts");
            server.queue_outcome("Range", outcome);
        }
        owner.get("a").await.expect_err("the response is late");
        sleep(millis(20_000)).await;
        assert_eq!(owners(&server).await, 1);
        let put = timeout(millis(1000), async { other.put("a", "1").await }).await;
        put.expect("the owner releases the key").expect("the server responds");
    }
}

/// Two reads time out, and the server executes each of them later. It creates the second owner key after the client has
/// released the first one.
#[tokio::test(start_paused = true)]
async fn each_owner_key_that_the_server_creates_after_an_error_is_released() {
    let server = FakeServer::default();
    let (owner, other) = (view(&server).await, view(&server).await);
    for delay in [20_000, 40_000] {
        server.queue_outcome("Txn", Outcome::Delay(millis(delay)));
    }
    let reads = tokio::join!(owner.get("a").into_future(), owner.get("a").into_future());
    assert!(reads.0.is_err() && reads.1.is_err(), "{reads:?}");
    for value in ["1", "2"] {
        sleep(millis(20_000)).await;
        assert_eq!(owners(&server).await, 1);
        let put = timeout(millis(1000), async { other.put("a", value).await }).await;
        put.expect("the owner releases the key").expect("the server responds");
    }
}

/// If the late deletion removed the new owner key, another client could change the key while this client still returns
/// the cached value.
#[tokio::test(start_paused = true)]
async fn a_late_deletion_keeps_an_owner_key_that_was_created_since() {
    let server = FakeServer::default();
    let view = view(&server).await;
    view.get("a").await.expect("the server responds");
    sleep(millis(10)).await;
    // The owner's first deletion of the owner key times out, and is applied after 20 seconds. Its retry succeeds before
    // that.
    server.queue_outcome("Txn", Outcome::Delay(millis(20_000)));
    let request = connect(&server).put("owners/a", "REVOKE").ignore_lease().await;
    request.expect("the owner key exists");
    sleep(millis(17_000)).await;
    assert_eq!(owners(&server).await, 0);
    view.get("a").await.expect("the server responds");
    sleep(millis(10_000)).await;
    assert_eq!(owners(&server).await, 1);
}

/// Another client can change the key before the owner learns that its owner key is deleted.
#[tokio::test(start_paused = true)]
async fn a_read_during_a_release_is_not_cached() {
    let server = FakeServer::default();
    let (owner, other) = (view(&server).await, view(&server).await);
    // The owner cannot watch its owner key, and deletes it. The next watch is confirmed late.
    server.queue_outcome("Watch", Outcome::Fail(EtcdError::PermissionDenied));
    server.queue_outcome("Watch", Outcome::Delay(millis(1000)));
    // The first read passes. The deletion takes 50 ms, so the second read, at 20 ms, still finds the owner key.
    server.queue_outcome("Txn", Outcome::Delay(Duration::ZERO));
    server.queue_outcome("Txn", Outcome::Delay(millis(50)));
    owner.get("a").await.expect("the server responds");
    sleep(millis(20)).await;
    owner.get("a").await.expect("the server responds");
    sleep(millis(50)).await;
    assert_eq!(owners(&server).await, 0);
    other.put("a", "1").await.expect("the key has no owner");
    assert_eq!(owner.get("a").await.expect("the server responds").kvs[0].value, "1");
}

#[tokio::test(start_paused = true)]
async fn a_key_is_owned_although_the_response_was_lost() {
    let server = FakeServer::default();
    let view = view(&server).await;
    server.queue_outcome("Txn", Outcome::LoseResponse);
    view.get("a").await.expect_err("the client does not know whether it owns the key");
    view.get("a").await.expect("the client connects again");
    let txn_count = || server.requests::<pb::TxnRequest>("Txn").len();
    let before = txn_count();
    view.get("a").await.expect("the value is cached");
    assert_eq!(txn_count(), before);
}

/// A key is uncertain if a read of it has failed, but the server may still execute that read and create the owner key.
/// One task watches each key in `uncertain_keys`. If the task gives up, it must remove the key, so that the next such
/// read starts another task.
#[tokio::test(start_paused = true)]
async fn an_uncertain_key_is_forgotten_after_a_permanent_error() {
    let server = FakeServer::default();
    let view = view(&server).await;
    let (key, keep_alive) = (Bytes::from_static(b"a"), view.state().keep_alive.clone());
    view.state().uncertain_keys.insert(key.clone());
    server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
    let watch = boxed(view.clone().watch_uncertain_key(key, keep_alive));
    timeout(millis(1000), watch).await.expect("the request is not repeated");
    assert!(view.state().uncertain_keys.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_watch_of_an_uncertain_key_ends_with_the_lease() {
    let server = FakeServer::default();
    let view = view(&server).await;
    let (key, keep_alive) = (Bytes::from_static(b"a"), view.state().keep_alive.clone());
    let mut watch = Box::pin(view.clone().watch_uncertain_key(key, Arc::clone(&keep_alive)));
    timeout(millis(1000), &mut watch)
        .await
        .expect_err("the watch continues while the lease exists");
    server.expire(keep_alive.lease());
    timeout(millis(61_000), watch).await.expect("the watch ends when the lease is lost");
    assert!(!keep_alive.is_alive());
}

/// `Leasing::revoke` sends release requests for the owner keys of other clients. An owner key with the lease that the
/// caller passes belongs to the view itself, so `revoke` keeps it, and records that the view owns the key. It must not
/// record this if the view has replaced that lease since the caller read the owner keys. `owner_revision` is 0 for a
/// key that is not owned.
#[tokio::test(start_paused = true)]
async fn an_owner_key_of_a_replaced_lease_is_not_recorded() {
    let server = FakeServer::default();
    let view = view(&server).await;
    let (key, current) = (Bytes::from_static(b"a"), view.state().keep_alive.lease());
    let replaced = current + 1;
    for (lease, expected_revision) in [(replaced, 0), (current, 5)] {
        let owner_key =
            KeyValue { key: "owners/a".into(), lease, create_revision: 5, ..KeyValue::default() };
        view.revoke(vec![owner_key], lease).await.expect("no request is needed");
        assert_eq!(view.state().owned_keys.owner_revision(&key), expected_revision);
    }
}
