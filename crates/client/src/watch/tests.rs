//! Tests of several watchers, whose events are compared with the history of the keys.

use super::hub::{WATCH_RETRY_DELAY, WATCH_RETRY_DELAY_MAX};
use super::queue::UNREAD_EVENTS_BYTES;
use crate::call::RETRY_JITTER_PERCENT;
use crate::pb::event::EventType;
use crate::pb::{Event, KeyValue, WatchResponse};
use crate::testing::{connect, millis, times};
use crate::{Client, Error, EtcdError};
use fake_server::{FakeServer, Outcome};
use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use std::cell::RefCell;
use testkit::Rng;
use tokio::time::{Instant, sleep, timeout};

const KEYS: [&str; 3] = ["k/a", "k/b", "k/c"];

/// The number of random changes before each key is set to `LAST`. The first change has the revision 2.
const CHANGES: i64 = 50;

/// The value of the last change of each key.
const LAST: &str = "last";

/// The revision, the key, and the value, which is `None` for a deletion.
type Change = (i64, String, Option<String>);

fn change_of(event: &Event) -> Change {
    let kv: &KeyValue = event.kv.as_ref().expect("an event has a key");
    let value = kv.value_str().expect("keys and values are UTF-8").to_owned();
    let is_put = event.r#type() == EventType::Put;
    (
        kv.mod_revision,
        kv.key_str().expect("keys and values are UTF-8").to_owned(),
        is_put.then_some(value),
    )
}

/// The keys and the first revision that a watcher requests.
#[derive(Debug, Clone)]
struct Selection {
    /// `None` selects all keys.
    key: Option<&'static str>,
    start: i64,
}

impl Selection {
    fn includes(&self, (revision, key, _): &Change) -> bool {
        *revision >= self.start && self.key.is_none_or(|selected| selected == key)
    }
}

/// Starts a watcher, reads its events until all its keys have the value `LAST`, and compares them with the history.
async fn follow(
    client: &Client,
    selection: Selection,
    history: &RefCell<Vec<Change>>,
    mut random: Rng,
) {
    let watch = match selection.key {
        Some(key) => client.watch(key),
        None => client.watch("k/").prefix(),
    };
    sleep(millis(random.below(300))).await;
    let mut watcher = watch.revision(selection.start).await.expect("the watch starts");
    let is_slow = random.one_in(2);
    let mut received: Vec<Change> = Vec::new();
    // `KEYS[2]` is the last key that is set to `LAST`, so a watcher of all keys waits for it.
    let is_last = |change: &Change| {
        change.2.as_deref() == Some(LAST) && (selection.key.is_some() || change.1 == KEYS[2])
    };
    while !received.last().is_some_and(is_last) {
        let next = timeout(millis(60_000), watcher.next()).await;
        let WatchResponse { events, header, .. } =
            next.expect("there are further events").expect("the watch continues");
        received.extend(events.iter().map(change_of));
        if events.is_empty() {
            // A response without events is a progress notification. It promises that the watcher has received all
            // events up to the revision in its header.
            let revision = header.expect("the response has a header").revision;
            let history = history.borrow();
            let all = history.iter().filter(|change| selection.includes(change));
            let count = all.take_while(|change| change.0 <= revision).count();
            assert!(
                received.len() >= count,
                "{selection:?}: the notification is too early: {received:?}"
            );
        }
        if is_slow {
            sleep(millis(random.below(30))).await;
        }
        if random.one_in(4) {
            watcher.request_progress();
        }
    }
    let history = history.borrow();
    let expected: Vec<_> = history.iter().filter(|change| selection.includes(change)).collect();
    assert_eq!(received.iter().collect::<Vec<_>>(), expected, "{selection:?}");
}

/// Makes random changes and records them in `history`, and interrupts the connection at random. Finally sets each key
/// to `LAST`.
async fn make_changes(server: &FakeServer, history: &RefCell<Vec<Change>>, mut random: Rng) {
    for step in 0..CHANGES {
        let (key, value) = (random.pick(&KEYS), format!("{step}"));
        let last_change = history.borrow().iter().rfind(|change| change.1 == key).cloned();
        if random.one_in(4) && last_change.is_some_and(|change| change.2.is_some()) {
            history.borrow_mut().push((server.delete(key), key.to_owned(), None));
        } else {
            history.borrow_mut().push((server.put(key, &value), key.to_owned(), Some(value)));
        }
        match random.below(12) {
            0 => server.disconnect(),
            1 => server.stop(),
            2 => server.queue_outcome("Watch", Outcome::Fail(EtcdError::NoLeader)),
            _ => server.resume(),
        }
        sleep(millis(random.below(15))).await;
    }
    server.resume();
    for key in KEYS {
        history.borrow_mut().push((server.put(key, LAST), key.to_owned(), Some(LAST.to_owned())));
    }
}

#[tokio::test(start_paused = true)]
async fn watchers_receive_each_event_once_although_they_are_slow_and_connections_fail() {
    for seed in 0..12 {
        let mut random = Rng::new(seed);
        let _limit = UNREAD_EVENTS_BYTES.set(random.pick(&[1, 100, 500, 1 << 20]));
        let server = FakeServer::default();
        let (client, history) = (connect(&server), RefCell::default());
        let watchers = (0..6).map(|_| {
            let key = if random.one_in(2) { Some(random.pick(&KEYS)) } else { None };
            // Some of these revisions do not exist yet when the watch starts.
            let selection = Selection { key, start: random.between(2, CHANGES) };
            (selection, Rng::new(random.next_u64()))
        });
        let watchers: Vec<_> = watchers.collect();
        let watchers = watchers
            .into_iter()
            .map(|(selection, random)| follow(&client, selection, &history, random));
        tokio::join!(join_all(watchers), make_changes(&server, &history, random));
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_without_a_start_revision_reports_the_changes_after_its_start() {
    let server = FakeServer::default();
    let client = connect(&server);
    server.put("a", "before");
    let mut watcher = client.watch("a").await.expect("the watch starts");
    // The connection is lost before the first event.
    server.stop();
    server.put("a", "1");
    server.resume();
    let events = watcher.next().await.expect("the watch continues").events;
    assert_eq!((events.len(), change_of(&events[0]).2), (1, Some("1".to_owned())));
}

#[tokio::test(start_paused = true)]
async fn watches_are_retried_with_exponential_backoff() {
    let _jitter = RETRY_JITTER_PERCENT.set(0);
    let (_delay, _max) = (WATCH_RETRY_DELAY.set(millis(10)), WATCH_RETRY_DELAY_MAX.set(millis(35)));
    let server = FakeServer::default();
    let fail_four_attempts = || {
        // The outcomes are queued, and each applies to one attempt.
        for _ in 0..4 {
            server.queue_outcome("Watch", Outcome::Fail(EtcdError::NoLeader));
        }
        Instant::now()
    };
    let start = fail_four_attempts();
    let mut watcher = connect(&server).watch("a").await.expect("the fifth attempt succeeds");
    // The times of the attempts in milliseconds. The pause doubles from 10 ms up to the maximum of 35 ms.
    assert_eq!(times(&server, "Watch", start), [0, 10, 30, 65, 100]);
    // After a successful attempt, the pauses start with the shortest one again.
    let start = fail_four_attempts();
    server.disconnect();
    server.put("a", "1");
    watcher.next().await.expect("the watch continues");
    let attempts = server.times("Watch").split_off(5);
    let attempts = attempts.into_iter().map(|time| (time - start).as_millis());
    assert_eq!(attempts.collect::<Vec<_>>(), [10, 30, 65, 100, 135]);
}

/// Uses the watcher as a `Stream`. The other tests call the inherent method `Watcher::next`, which returns a `Result`
/// instead of an `Option`.
#[tokio::test(start_paused = true)]
async fn a_stream_of_responses_ends_after_the_first_error() {
    let server = FakeServer::default();
    let first = server.put("a", "1");
    let last = server.put("a", "2");
    let mut watcher = connect(&server).watch("a").revision(first).await.expect("the watch starts");
    let responses: Vec<_> =
        watcher.by_ref().take(2).try_collect().await.expect("the watch continues");
    assert_eq!(responses.len(), 2);
    server.stop();
    server.put("a", "3");
    let compacted = server.put("a", "4");
    server.compact(compacted);
    server.resume();
    let rest: Vec<_> = timeout(millis(1000), watcher.collect()).await.expect("the stream ends");
    let is_compacted =
        |error: &Error| matches!(error, Error::Compacted(at) if *at == compacted && *at > last);
    assert!(matches!(&rest[..], [Err(error)] if is_compacted(error)), "{rest:?}");
}

/// The unread event exceeds the limit of 1 byte, so the client cancels the watch of `a` at the server. Only the watch
/// of `b` is requested again after the disconnection, and its error ends all watchers of the stream. The watcher of `a`
/// must still return its event first, and then the error on every call.
#[tokio::test(start_paused = true)]
async fn a_slow_watcher_receives_its_events_before_the_error_that_ends_it() {
    let _limit = UNREAD_EVENTS_BYTES.set(1);
    let server = FakeServer::default();
    let client = connect(&server);
    let mut watcher = client.watch("a").await.expect("the watch starts");
    let _other = client.watch("b").await.expect("the watch starts");
    server.put("a", "1");
    sleep(millis(10)).await;
    server.queue_outcome("Watch", Outcome::Fail(EtcdError::PermissionDenied));
    server.disconnect();
    sleep(millis(100)).await;
    let event = watcher.next().await.expect("the event was received").events.remove(0);
    assert_eq!(change_of(&event).2.as_deref(), Some("1"));
    for _ in 0..2 {
        let ended = timeout(millis(1000), watcher.next()).await.expect("the watch has ended");
        let error = ended.expect_err("the user may not read the key any more");
        assert!(matches!(error, Error::Refused(EtcdError::PermissionDenied)), "{error}");
    }
    let _watcher = client.watch("a").await.expect("the client can start another watch");
}

#[tokio::test(start_paused = true)]
async fn only_a_reliable_progress_response_moves_a_watch() {
    let status = |version: &str| {
        Outcome::message(&crate::pb::StatusResponse { version: version.into(), ..<_>::default() })
    };
    for (outcome, is_reliable) in [
        (status("3.5.12"), false),
        (status("3.5.13"), true),
        (Outcome::Ignore, false),
        (Outcome::Fail(EtcdError::Timeout), false),
        (Outcome::Fail(EtcdError::PermissionDenied), true),
        (status("3.4.23"), false),
    ] {
        let server = FakeServer::default();
        let last_event = server.put("a", "");
        let mut watcher = connect(&server).watch("a").revision(1).await.unwrap();
        assert_eq!(watcher.next().await.unwrap().events.len(), 1);
        let present = server.put("other", "");
        let reached = if is_reliable { present } else { last_event };
        server.queue_outcome("Status", outcome);
        watcher.request_progress();
        assert_eq!(watcher.next().await.unwrap().header.unwrap().revision, reached);
        server.disconnect();
        sleep(millis(5000)).await;
        let resumed = server.requests::<crate::pb::WatchRequest>("Watch").pop().unwrap();
        assert!(format!("{resumed:?}").contains(&format!("start_revision: {},", reached + 1)));
    }
}
