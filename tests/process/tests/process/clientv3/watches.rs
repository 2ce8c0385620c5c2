//! Watches of the Rust client: a watcher receives each event once and in order, also across disconnections, and leaves
//! nothing on the server when it is dropped.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use super::{connect, member, proxy_to, within_deadline};
use crate::http::client::get;
use client::pb::Event;
use client::pb::event::EventType;
use client::{Client, Error, EtcdError, Watcher};
use quorate_process::proxy::Fault;
use quorate_process::{Server, TIMEOUT};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The time without a response after which a test assumes that none arrives.
const QUIET_TIME: Duration = Duration::from_millis(200);

/// Returns the next `count` events.
async fn events(watcher: &mut Watcher, count: usize) -> Vec<Event> {
    let mut events = Vec::new();
    while events.len() < count {
        events.extend(within_deadline(watcher.next()).await.unwrap().events);
    }
    assert_eq!(events.len(), count, "{events:?}");
    events
}

async fn values(watcher: &mut Watcher, count: usize) -> Vec<String> {
    let events = events(watcher, count).await;
    let value = |event: Event| String::from_utf8_lossy(&event.kv.unwrap().value).into_owned();
    events.into_iter().map(value).collect()
}

async fn is_quiet(watcher: &mut Watcher) -> bool {
    timeout(QUIET_TIME, watcher.next()).await.is_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_receive_only_the_requested_events() {
    let (_member, client) = member(&[]);
    client.put("k", "v0").await.unwrap();
    let mut watchers = Vec::new();
    for number in 0..10 {
        let watch = client.watch("k");
        let watch = if number < 5 { watch.prev_kv() } else { watch };
        watchers.push((watch.await.unwrap(), number < 5));
    }
    let mut range = client.watch("a").until("c").await.unwrap();
    let mut prefix = client.watch("b").prefix().await.unwrap();
    for number in 1..=10 {
        client.put("k", format!("v{number}")).await.unwrap();
        for (watcher, has_previous) in &mut watchers {
            let event = events(watcher, 1).await.remove(0);
            assert_eq!(event.kv.unwrap().value, format!("v{number}"));
            let previous = has_previous.then(|| format!("v{}", number - 1).into());
            assert_eq!(event.prev_kv.map(|kv| kv.value), previous);
        }
    }
    for key in ["a", "b", "bar", "c"] {
        client.put(key, key).await.unwrap();
    }
    assert_eq!(values(&mut range, 3).await, ["a", "b", "bar"]);
    assert_eq!(values(&mut prefix, 2).await, ["b", "bar"]);

    let mut no_put = client.watch("/").prefix().no_put().await.unwrap();
    let mut no_delete = client.watch("/").prefix().no_delete().await.unwrap();
    let mut unfiltered = client.watch("/").prefix().await.unwrap();
    for value in ["foo", "bar"] {
        client.put("/deleted", value).await.unwrap();
    }
    client.delete("/deleted").await.unwrap();
    loop {
        let lease = client.grant(1).await.unwrap().id;
        match client.put("/expired", "foo").lease(lease).await {
            Ok(_) => break,
            // On a busy machine, the lease may expire before the key is attached to it.
            Err(error) => assert!(matches!(error, Error::Refused(EtcdError::LeaseNotFound))),
        }
    }
    let kinds = |events: Vec<Event>| -> Vec<(EventType, i64)> {
        events.iter().map(|event| (event.r#type(), event.kv.as_ref().unwrap().version)).collect()
    };
    let (put, delete) = (EventType::Put, EventType::Delete);
    let expected = [(put, 1), (put, 2), (delete, 0), (put, 1), (delete, 0)];
    assert_eq!(kinds(events(&mut unfiltered, 5).await), expected);
    assert_eq!(kinds(events(&mut no_put, 2).await), [(delete, 0); 2]);
    assert_eq!(kinds(events(&mut no_delete, 3).await), [(put, 1), (put, 2), (put, 1)]);
    assert!(is_quiet(&mut no_put).await && is_quiet(&mut no_delete).await);

    for number in 0..10 {
        client.put(format!("large{number}"), "a".repeat(1 << 20)).await.unwrap();
    }
    let watch = client.watch("large").prefix().revision(1);
    for mut watcher in [watch.clone().await.unwrap(), watch.fragment().await.unwrap()] {
        assert!(values(&mut watcher, 10).await.iter().all(|value| value.len() == 1 << 20));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_previous_values_of_a_large_deletion_are_not_in_memory_together() {
    const KEYS: usize = 200;
    let (member, client) = member(&["--memory-budget=64MiB"]);
    for number in 0..KEYS {
        client.put(format!("doomed/{number}"), "a".repeat(1 << 20)).await.unwrap();
    }
    let mut watcher = client.watch("doomed/").prefix().prev_kv().fragment().await.unwrap();
    let before = member.memory_peak_mib();
    client.delete("doomed/").prefix().await.unwrap();
    let deleted = within_deadline(watcher.next()).await.unwrap().events;
    let has_previous =
        |event: &&Event| event.prev_kv.as_ref().is_some_and(|kv| kv.value.len() == 1 << 20);
    assert_eq!(deleted.iter().filter(has_previous).count(), KEYS);
    let growth = member.memory_peak_mib() - before;
    assert!(growth < 64, "the memory has grown by {growth} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_continue_after_a_disconnection() {
    let (mut member, direct) = member(&["--watch-progress-notify-interval=100ms"]);
    let proxy = proxy_to(&member).await;
    let proxied = connect([proxy.url()], Duration::from_secs(15));
    // The connection is cut repeatedly while the watch is created.
    let mut watching = Box::pin(async { proxied.watch("a").await.unwrap() });
    for _ in 0..20 {
        proxy.set_fault(Fault::Cut);
        drop(timeout(Duration::from_millis(5), &mut watching).await);
        proxy.clear_faults();
    }
    let mut watcher = within_deadline(watching).await;
    for value in ["one", "two", "three"] {
        proxy.close_connections();
        direct.put("a", value).await.unwrap();
        assert_eq!(values(&mut watcher, 1).await, [value]);
    }
    // The watcher receives no response when the client recreates the watch.
    proxy.close_connections();
    assert!(is_quiet(&mut watcher).await);
    // A watcher from revision 1 also receives earlier events, and both receive those from a time without connection.
    let mut from_start = proxied.watch("a").revision(1).await.unwrap();
    proxy.set_fault(Fault::BlackHole);
    direct.put("a", "four").await.unwrap();
    proxy.close_connections();
    assert_eq!(values(&mut from_start, 4).await, ["one", "two", "three", "four"]);
    assert_eq!(values(&mut watcher, 1).await, ["four"]);

    // After a progress notification, no event is repeated, even after a restart of the member.
    let mut progress = direct.watch("a").progress().await.unwrap();
    direct.put("a", "five").await.unwrap();
    assert_eq!(values(&mut progress, 1).await, ["five"]);
    assert_eq!(within_deadline(progress.next()).await.unwrap().events, []);
    member.kill();
    member.restart();
    direct.put("a", "six").await.unwrap();
    assert_eq!(values(&mut progress, 1).await, ["six"]);
    assert_eq!(values(&mut watcher, 2).await, ["five", "six"]);

    // Some events from the time without connection are compacted. The watcher then returns an error instead of the
    // others.
    proxy.set_fault(Fault::Cut);
    let mut last_revision = 0;
    for _ in 0..5 {
        last_revision = direct.put("a", "seven").await.unwrap().header.unwrap().revision;
    }
    direct.compact(last_revision - 2).await.unwrap();
    proxy.clear_faults();
    for _ in 0..2 {
        let error = within_deadline(watcher.next()).await;
        assert!(matches!(error, Err(Error::Compacted(at)) if at == last_revision - 2), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_notifications_arrive_after_all_events() {
    let (_member, client) = member(&["--watch-progress-notify-interval=200ms"]);
    for number in 0..1001 {
        client.put("foo", number.to_string()).await.unwrap();
    }
    let revision = client.put("x", "1").await.unwrap().header.unwrap().revision;
    let mut watcher = client.watch("foo").revision(1).await.unwrap();
    watcher.request_progress();
    let mut received = 0;
    while received < 1001 {
        let response = within_deadline(watcher.next()).await.unwrap();
        assert!(
            !response.events.is_empty(),
            "a progress notification after {received} of 1001 events"
        );
        received += response.events.len();
    }
    // All watchers of the client receive a progress notification, even those without events.
    let mut other = client.watch("none").revision(revision).await.unwrap();
    let deadline = Instant::now() + TIMEOUT;
    for watcher in [&mut watcher, &mut other] {
        let response = loop {
            assert!(Instant::now() < deadline, "no progress notification arrives");
            // The server ignores the request while any watcher of the stream is unsynced.
            watcher.request_progress();
            if let Ok(response) = timeout(QUIET_TIME, watcher.next()).await {
                break response.unwrap();
            }
        };
        assert_eq!((response.events, response.header.unwrap().revision), (vec![], revision));
    }
    let mut idle = client.watch("none").progress().await.unwrap();
    for _ in 0..2 {
        assert_eq!(within_deadline(idle.next()).await.unwrap().events, []);
    }
}

/// Waits until a member has `count` watchers.
async fn wait_for_watchers(member: &Server, count: usize) {
    let deadline = Instant::now() + TIMEOUT;
    let line = format!("\netcd_debugging_mvcc_watcher_total {count}\n");
    while !get(member.client_address(), "/metrics").contains(&line) {
        assert!(Instant::now() < deadline, "the member does not have {count} watchers");
        sleep(QUIET_TIME).await;
    }
}

/// Starts `count` watches concurrently, and cancels 9 of 10 at different times. Returns the watchers of the others.
async fn start_and_cancel(client: &Client, count: u64) -> Vec<Watcher> {
    let start_watch = |number| {
        let client = client.clone();
        tokio::spawn(async move {
            let watch = async { client.watch("abc").revision(1).await.unwrap() };
            if number % 10 == 0 {
                return Some(within_deadline(watch).await);
            }
            drop(timeout(Duration::from_micros(number * 7 % 3000), watch).await);
            None
        })
    };
    let mut kept_watchers = Vec::new();
    for watching in (0..count).map(start_watch).collect::<Vec<_>>() {
        kept_watchers.extend(watching.await.unwrap());
    }
    kept_watchers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_watchers_are_removed_from_the_server() {
    let (mut member, client) = member(&[]);
    client.put("abc", "def").await.unwrap();
    let mut kept_watchers = start_and_cancel(&client, 1000).await;
    assert_eq!(kept_watchers.len(), 100);
    for watcher in &mut kept_watchers {
        assert_eq!(values(watcher, 1).await, ["def"]);
    }
    wait_for_watchers(&member, 100).await;
    kept_watchers.truncate(1);
    wait_for_watchers(&member, 1).await;
    // Start and cancel watches again, while connections are closed repeatedly.
    let proxy = proxy_to(&member).await;
    let proxied = connect([proxy.url()], TIMEOUT);
    let closing = async {
        for _ in 0..50 {
            proxy.close_connections();
            sleep(Duration::from_millis(5)).await;
        }
    };
    let (mut others, ()) = tokio::join!(start_and_cancel(&proxied, 1000), closing);
    for watcher in &mut others {
        assert_eq!(values(watcher, 1).await, ["def"]);
    }
    wait_for_watchers(&member, 101).await;
    drop((others, proxied));
    wait_for_watchers(&member, 1).await;
    member.kill();
    drop((kept_watchers, client));
}
