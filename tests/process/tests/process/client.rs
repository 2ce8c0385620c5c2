//! The Rust client with running members: transactions lose no update, a lock has a single holder, and a watch receives
//! every event once while members are killed.
//!
//! `QUORATE_CLIENT_KILLS` sets the number of kills (default: 3).
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use client::concurrency::{Error, Session};
use client::{Client, Compare, Kv as _, Namespace, Put, pb};
use quorate_process::{Cluster, Options, Server, TIMEOUT, subject};
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use testkit::figures;
use tokio::time::{sleep, timeout};

fn client(members: &[Server]) -> Client {
    let urls = members.iter().map(|member| format!("http://{}", member.client_address()));
    Client::connect(urls).unwrap()
}

fn number(bytes: Option<impl AsRef<[u8]>>) -> u64 {
    bytes.map_or(0, |bytes| String::from_utf8_lossy(bytes.as_ref()).parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_transactions_lose_no_update() {
    let member = Server::start(&subject(), Options::without_sync());
    let client = client(std::slice::from_ref(&member));
    let tasks = (0..8).map(|_| {
        let client = client.clone();
        tokio::spawn(async move {
            for _ in 0..10 {
                let increment = async |keys: &client::concurrency::Stm| {
                    let (a, b) = (number(keys.get("a").await?), number(keys.get("b").await?));
                    assert_eq!(a, 2 * b, "the keys were read at different revisions");
                    keys.put("a", (a + 2).to_string());
                    keys.put("b", (b + 1).to_string());
                    Ok(())
                };
                client.atomically(increment).await.unwrap();
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.unwrap();
    }
    assert_eq!(number(client.get("b").await.unwrap().kvs.first().map(|kv| &kv.value)), 80);
    // A namespace works like any other store.
    let view = Namespace::new(client.clone(), "view/");
    let mut watcher = view.watch("").prefix().await.unwrap();
    let done = view.txn().when(Compare::version("x").equal(0)).then(Put::new("x", "1")).await;
    assert!(done.unwrap().succeeded);
    let response = watcher.next().await.unwrap();
    assert_eq!(response.events[0].kv.as_ref().unwrap().key, "x");
    assert_eq!(client.get("view/x").await.unwrap().count, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_and_elections_have_one_holder() {
    let member = Server::start(&subject(), Options::without_sync());
    let client = client(std::slice::from_ref(&member));
    let (first, second) =
        (Session::new(&client, 60).await.unwrap(), Session::new(&client, 60).await.unwrap());
    let lock = first.lock("l").await.unwrap();
    assert!(second.try_lock("l").await.unwrap().is_none());
    // A canceled request leaves no key in the queue of the lock.
    assert!(timeout(Duration::from_millis(300), second.lock("l")).await.is_err());
    let (revision, guard) = (lock.revision(), lock.held_condition());
    let (unlocked, next) = tokio::join!(
        async {
            sleep(Duration::from_millis(100)).await;
            lock.unlock().await
        },
        second.lock("l")
    );
    unlocked.unwrap();
    let next = next.unwrap();
    assert!(next.revision() > revision);
    let fenced = |guard: pb::Compare| client.txn().when(guard).then(Put::new("guarded", "x"));
    assert!(!fenced(guard).await.unwrap().succeeded, "the old holder can still write");
    assert!(fenced(next.held_condition()).await.unwrap().succeeded);
    // A dropped lock is released in the background, also for the same session.
    drop(next);
    for _ in 0..20 {
        let second_lock = second.lock("l").await.unwrap();
        for _ in 0..3 {
            assert!(
                fenced(second_lock.held_condition()).await.unwrap().succeeded,
                "the holder has lost the lock"
            );
        }
    }
    // The same applies if the request is canceled at the moment when it obtains the lock.
    for micros in (0..3000).step_by(100) {
        drop(timeout(Duration::from_micros(micros), second.lock("l")).await);
        let second_lock = second.lock("l").await.unwrap();
        for _ in 0..3 {
            assert!(
                fenced(second_lock.held_condition()).await.unwrap().succeeded,
                "the holder has lost the lock"
            );
        }
    }
    timeout(TIMEOUT, first.lock("l")).await.unwrap().unwrap().unlock().await.unwrap();

    let mut observer = client.observe("e");
    let leadership = first.campaign("e", "one").await.unwrap();
    assert_eq!(observer.next().await.unwrap().1.value, "one");
    leadership.proclaim("two").await.unwrap();
    assert_eq!(observer.next().await.unwrap().1.value, "two");
    assert_eq!(client.leader("e").await.unwrap().value, "two");
    // The session ends, and with it the leadership.
    first.close().await.unwrap();
    assert!(matches!(leadership.proclaim("three").await, Err(Error::NotLeader)));
    assert!(matches!(client.leader("e").await, Err(Error::NoLeader)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_event_is_lost_or_repeated_while_members_are_killed() {
    let kills: usize = testkit::scale::size(3, 3, 300);
    let program = subject();
    let programs = [program.clone(), program.clone(), program];
    let mut cluster =
        Cluster::start(&programs, &Options::default().with_drawn_workers(testkit::first_seed()));
    let client = client(&cluster.members);
    let lease = client.grant(20).await.unwrap().id;
    let keep_alive = client.keep_alive(lease);
    let from = client.put("w/leased", "").lease(lease).await.unwrap();
    let from = from.header.unwrap().revision + 1;
    let mut watcher = client.watch("w/").prefix().revision(from).await.unwrap();

    let stop = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn({
        let (client, stop) = (client.clone(), Arc::clone(&stop));
        async move {
            let (mut acknowledged, mut last) = (HashSet::new(), 0_u64);
            while !stop.load(Ordering::Relaxed) {
                last += 1;
                match client.put("w/key", last.to_string()).await {
                    Ok(_) => drop(acknowledged.insert(last)),
                    Err(error) => assert!(error.is_uncertain(), "{error}"),
                }
            }
            // The value 0 marks the end.
            while client.put("w/key", "0").await.is_err() {}
            (acknowledged, last)
        }
    });
    for kill in 0..kills {
        sleep(Duration::from_millis(500)).await;
        let index = kill % cluster.members.len();
        cluster.members[index].kill();
        sleep(Duration::from_millis(500)).await;
        cluster.members[index].restart();
    }
    stop.store(true, Ordering::Relaxed);
    let (acknowledged, sent) = writing.await.unwrap();

    let (mut revision, mut received) = (from - 1, HashSet::new());
    'all: loop {
        let response = timeout(TIMEOUT, watcher.next())
            .await
            .expect("the watcher receives the last event")
            .unwrap();
        for kv in response.events.into_iter().filter_map(|event| event.kv) {
            // Only this client writes, so all revisions are its puts.
            assert_eq!(kv.mod_revision, revision + 1, "an event is missing or repeated");
            revision = kv.mod_revision;
            match number(Some(kv.value)) {
                0 => break 'all,
                value => assert!(received.insert(value), "{value} was written twice"),
            }
        }
    }
    assert!(acknowledged.len() > kills, "only {} puts succeed", acknowledged.len());
    let lost: Vec<&u64> = acknowledged.difference(&received).collect();
    assert_eq!(lost, [&0; 0], "acknowledged puts are lost");
    assert!(keep_alive.is_alive(), "{}", keep_alive.lost().await);
    assert_eq!(client.get("w/leased").await.unwrap().count, 1);
    figures::note(
        "client",
        format!(
            "{kills} members killed: {sent} puts, {} acknowledged, each event received once",
            acknowledged.len()
        ),
    );
}
