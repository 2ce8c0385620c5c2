//! Tests the cache after a lost connection and after the compaction of events that it has not received.
//!
//! A *load* copies all keys of the cache from the server (`copy_keys`). Each call of `queue_outcome` appends an
//! outcome to a queue of the fake server, and each outcome applies to one request.

use super::*;
use crate::pb::watch_request::RequestUnion;
use crate::pb::{RangeResponse, WatchRequest};
use crate::testing::{connect, millis, times};
use crate::{Client, Config};
use fake_server::{FakeServer, Outcome};
use testkit::Rng;
use tokio::time::{Instant, timeout};

/// Waits until a cache has all changes up to a revision. `Cache::wait_for` fails while the cache's updates are
/// interrupted, so the call is retried.
async fn wait_for(cache: &Cache, revision: i64) {
    let reached = async {
        while cache.wait_for(revision).await.is_err() {
            sleep(millis(1)).await;
        }
    };
    timeout(millis(10_000), reached).await.expect("the cache recovers");
}

async fn stored_keys(client: &Client, prefix: &str) -> Vec<KeyValue> {
    client.get(prefix).prefix().await.expect("the server responds").kvs
}

#[tokio::test(start_paused = true)]
async fn keys_are_loaded_again_after_a_compaction() {
    let server = FakeServer::default();
    for key in ["k/a", "k/b"] {
        server.put(key, "1");
    }
    let cache = Cache::new(connect(&server), "k/").await.expect("the server responds");
    server.stop();
    server.delete("k/a");
    let revision = server.put("k/c", "1");
    server.compact(revision);
    server.resume();
    wait_for(&cache, revision).await;
    let keys: Vec<Bytes> = cache.list("").into_iter().map(|kv| kv.key).collect();
    assert_eq!(keys, ["k/b", "k/c"]);
}

#[tokio::test(start_paused = true)]
async fn a_cache_equals_the_store_at_each_revision_for_which_a_caller_waits() {
    for seed in 0..12 {
        // Each seed also selects random values for the client's internal limits.
        let _limits = limits::draw(seed);
        let mut random = Rng::new(seed);
        let server = FakeServer::default();
        let client = connect(&server);
        for number in 0..random.below(6) {
            server.put(&format!("k/{number}"), "first");
        }
        let cache = Cache::new(client.clone(), "k/").await.expect("the server responds");
        for step in 0..25 {
            let key = format!("k/{}", random.below(6));
            let revision = match random.below(8) {
                0 | 1 => server.delete(&key),
                // The key is outside the prefix, so the cache learns of this revision only from a progress response.
                // The server ignores the next progress request, so the cache must repeat it. If this step does not wait
                // for the cache, that request belongs to a later step.
                2 => {
                    server.queue_outcome("Progress", Outcome::Ignore);
                    server.put("other", "")
                }
                3 => {
                    server.disconnect();
                    server.put(&key, &step.to_string())
                }
                4 => {
                    server.stop();
                    server.put(&key, "compacted");
                    let revision = server.put(&key, &step.to_string());
                    server.compact(revision);
                    server.resume();
                    revision
                }
                _ => server.put(&key, &step.to_string()),
            };
            if random.one_in(2) {
                wait_for(&cache, revision).await;
                assert_eq!(
                    cache.list(""),
                    stored_keys(&client, "k/").await,
                    "seed {seed}, step {step}"
                );
                assert_eq!(cache.list("k/3"), stored_keys(&client, "k/3").await);
                assert_eq!(cache.get("k/3"), stored_keys(&client, "k/3").await.pop());
            }
        }
    }
}

/// After its first member has stopped, the cache connects to a member that lags behind. The lower revision in the
/// progress responses of that member must not replace the revision of the cache.
#[tokio::test(start_paused = true)]
async fn the_revision_of_a_cache_does_not_decrease() {
    let (server, lagging) = (FakeServer::default(), FakeServer::default());
    let revision = server.put("k/a", "1");
    // The first connection goes to `server`, and all later ones to `lagging`.
    let members = std::sync::Mutex::new(vec![lagging, server.clone()]);
    let config = Config::in_process(move || {
        let mut members = members.lock().expect("the mutex is not poisoned");
        if members.len() > 1 { members.pop() } else { members.last().cloned() }
            .expect("there is always a member")
            .open()
    });
    let cache = Cache::new(config.connect().expect("valid settings"), "k/").await;
    let cache = cache.expect("the server responds");
    assert_eq!(cache.revision().expect("the cache is up to date"), revision);
    server.stop();
    // The member that lags behind responds to the progress requests of this call.
    timeout(millis(5000), cache.wait_for(revision + 1))
        .await
        .expect_err("the store never reaches the revision");
    assert_eq!(cache.revision().expect("the cache is up to date"), revision);
    assert_eq!(cache.list("").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_cache_cancels_its_watch_when_its_last_clone_is_dropped() {
    let server = FakeServer::default();
    let client = connect(&server);
    // This watch keeps the stream open.
    let _other = client.watch("other").await.expect("the server responds");
    let first = Cache::new(client, "k/").await.expect("the server responds");
    let second = first.clone();
    drop(first);
    let revision = server.put("k/a", "1");
    wait_for(&second, revision).await;
    assert_eq!(second.list("").len(), 1);
    let canceled = || {
        let requests = server.requests::<WatchRequest>("Watch").into_iter();
        let unions = requests.filter_map(|request| request.request_union);
        unions.filter(|union| matches!(union, RequestUnion::CancelRequest(_))).count()
    };
    assert_eq!(canceled(), 0);
    drop(second);
    sleep(millis(1)).await;
    assert_eq!(canceled(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_failed_load_is_repeated_after_a_pause() {
    let _limit = CACHE_RETRY_DELAY.set(millis(70));
    let server = FakeServer::default();
    let cache = Cache::new(connect(&server), "k/").await.expect("the server responds");
    // `FakeServer::times` returns the arrival time of each request, so this is the number of requests so far.
    let before = server.times("Range").len();
    server.stop();
    server.put("k/a", "1");
    let revision = server.put("k/a", "2");
    server.compact(revision);
    server.resume();
    for _ in 0..3 {
        server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
    }
    wait_for(&cache, revision).await;
    let first_attempt_at = server.times("Range")[before];
    // The milliseconds from the first attempt to each of the three failed attempts and to the successful one.
    assert_eq!(times(&server, "Range", first_attempt_at)[before..][..4], [0, 70, 140, 210]);
}

#[tokio::test(start_paused = true)]
async fn wait_for_sends_a_progress_request_after_each_interval() {
    let _limit = CACHE_PROGRESS_INTERVAL.set(millis(70));
    let server = FakeServer::default();
    let cache = Cache::new(connect(&server), "k/").await.expect("the server responds");
    // Wait until the watch is created, so that all later messages on its stream are progress requests.
    sleep(millis(10)).await;
    let (before, start) = (server.times("Watch").len(), Instant::now());
    let revision = cache.revision().expect("the cache is up to date") + 1;
    timeout(millis(230), cache.wait_for(revision))
        .await
        .expect_err("the store never reaches the revision");
    assert_eq!(times(&server, "Watch", start)[before..], [70, 140, 210]);
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_is_dropped_while_it_loads_the_keys_again_starts_no_watch() {
    let server = FakeServer::default();
    server.put("k/a", "1");
    let cache = Cache::new(connect(&server), "k/").await.expect("the server responds");
    server.stop();
    server.put("k/a", "2");
    server.compact(server.put("k/a", "3"));
    server.resume();
    server.queue_outcome("Range", Outcome::Delay(millis(2000)));
    // The watch fails because of the compaction. The second load starts after the retry delay and takes two seconds, so
    // this sleep ends during that load.
    sleep(CACHE_RETRY_DELAY.get() + millis(1000)).await;
    cache.revision().expect_err("the copy is not complete");
    drop(cache);
    let watches = || server.requests::<WatchRequest>("Watch").len();
    let before = watches();
    sleep(millis(10_000)).await;
    assert_eq!(watches(), before);
}

#[tokio::test(start_paused = true)]
async fn the_initial_load_restarts_after_a_compaction_and_fails_on_other_errors() {
    let server = FakeServer::default();
    server.put("k/a", "1");
    // A load first sends a range request for the current revision. That request must succeed, so that the error
    // affects the request for the first page.
    let succeed = || Outcome::Delay(Duration::ZERO);
    for outcome in [succeed(), Outcome::Fail(EtcdError::Compacted)] {
        server.queue_outcome("Range", outcome);
    }
    let cache = Cache::new(connect(&server), "k/").await.expect("the second copy succeeds");
    assert_eq!(cache.list("").len(), 1);
    for outcome in [succeed(), Outcome::Fail(EtcdError::PermissionDenied)] {
        server.queue_outcome("Range", outcome);
    }
    let error =
        Cache::new(connect(&server), "k/").await.expect_err("the user may not read the prefix");
    assert!(matches!(error, Error::Refused(EtcdError::PermissionDenied)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn keys_that_are_deleted_during_an_interrupted_load_are_not_in_the_cache() {
    let server = FakeServer::default();
    server.put("k/b", "1");
    // The first page has a key that does not exist any more when the load starts again.
    let kvs = vec![KeyValue { key: "k/a".into(), ..KeyValue::default() }];
    let page = RangeResponse { kvs, more: true, ..RangeResponse::default() };
    // The outcomes of the request for the current revision, of the first page, and of the second page.
    let succeed = Outcome::Delay(Duration::ZERO);
    for outcome in [succeed, Outcome::message(&page), Outcome::Fail(EtcdError::Compacted)] {
        server.queue_outcome("Range", outcome);
    }
    let cache = Cache::new(connect(&server), "k/").await.expect("the second copy succeeds");
    let keys: Vec<Bytes> = cache.list("").into_iter().map(|kv| kv.key).collect();
    assert_eq!(keys, ["k/b"]);
}

#[tokio::test(start_paused = true)]
async fn without_progress_a_read_confirms_only_an_equal_copy() {
    type Change = fn(&FakeServer) -> i64;
    let changes: [(Change, bool); 3] = [
        (|server| server.put("other", ""), true),
        (|server| server.put("k/a", "2"), false),
        (|server| server.delete("k/a"), false),
    ];
    for (change, is_equal) in changes {
        let server = FakeServer::default();
        server.put("k/a", "1");
        // The first stream ends after the start of the watch, and the second one is silent.
        let started = WatchResponse { created: true, ..WatchResponse::default() };
        server.queue_outcome("Watch", Outcome::message(&started));
        server.queue_outcome("Watch", Outcome::Ignore);
        let cache = Cache::new(connect(&server), "k/").await.unwrap();
        let reached = timeout(millis(60_000), cache.wait_for(change(&server))).await;
        assert_eq!(matches!(reached, Ok(Ok(()))), is_equal);
    }
}

#[tokio::test(start_paused = true)]
async fn late_events_do_not_change_a_confirmed_copy() {
    let server = FakeServer::default();
    let mod_revision = server.put("other", "");
    let cache = Cache::new(connect(&server), "k/").await.unwrap();
    let kv = Some(KeyValue { key: "k/a".into(), mod_revision, ..KeyValue::default() });
    let events = vec![crate::pb::Event { kv, ..<_>::default() }];
    cache.0.apply(WatchResponse { events, ..WatchResponse::default() });
    assert_eq!(cache.list(""), []);
}
