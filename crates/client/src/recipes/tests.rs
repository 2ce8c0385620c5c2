//! Tests of queues and barriers, including competing clients and the compaction of events that a client waits for.

use super::*;
use crate::EtcdError;
use crate::pb::{RangeRequest, TxnRequest, TxnResponse};
use crate::testing::{connect, millis};
use fake_server::{FakeServer, Outcome};
use futures_util::future::join_all;
use std::cell::RefCell;
use std::collections::BTreeMap;
use testkit::Rng;
use tokio::time::{sleep, timeout};

#[tokio::test]
async fn priority_queues_return_the_oldest_item_with_the_lowest_priority_number() {
    for seed in 0..8 {
        let mut random = Rng::new(seed);
        let server = FakeServer::default();
        let queue = PriorityQueue::new(connect(&server), "q");
        server.put("q2/00000/0", "of another queue");
        let mut expected = BTreeMap::new();
        for number in 0..60_i32 {
            if random.one_in(3) {
                let popped = queue.try_pop().await.expect("the server responds");
                let first = expected.pop_first().map(|(_, value)| Bytes::from(value));
                assert_eq!(popped, first, "seed {seed}");
            } else {
                let priority = random.pick(&[0, 7, 10, u16::MAX]);
                queue.push(number.to_string(), priority).await.expect("the server responds");
                expected.insert((priority, number), number.to_string());
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn competing_clients_receive_each_item_once_in_order() {
    for seed in 0..8 {
        // Gives random values to all limits, such as `QUEUE_CANDIDATES`.
        let _limits = limits::draw(seed);
        let mut random = Rng::new(seed);
        let server = FakeServer::default();
        let client = connect(&server);
        let queue = Queue::new(client.clone(), "q");
        let popped = RefCell::new(Vec::new());
        let consumers = (0..3).map(|_| (queue.clone(), Rng::new(random.next_u64())));
        let consumers: Vec<_> = consumers.collect();
        let consumers = consumers.into_iter().map(async |(queue, mut random)| {
            let mut last = 0;
            loop {
                let item = queue.pop().await.expect("the server responds");
                if item.is_empty() {
                    return;
                }
                let number = std::str::from_utf8(&item).ok().and_then(|text| text.parse().ok());
                let number: i32 = number.expect("all items are numbers");
                assert!(number > last, "item {number} after {last}");
                last = number;
                popped.borrow_mut().push(number);
                sleep(millis(random.below(4))).await;
            }
        });
        let pushing = async {
            for number in 1..=30 {
                queue.push(number.to_string()).await.expect("the server responds");
                if random.one_in(3) {
                    sleep(millis(random.below(8))).await;
                }
                if random.one_in(8) {
                    // After this sleep, all consumers watch for the next item. Compact while they are disconnected, so
                    // that their watches cannot resume.
                    sleep(millis(1000)).await;
                    server.stop();
                    server.put("other", "");
                    server.compact(server.put("other", ""));
                    server.resume();
                    sleep(millis(1)).await;
                }
            }
            // An empty item stops one of the three consumers.
            for _ in 0..3 {
                queue.push("").await.expect("the server responds");
            }
        };
        let all = timeout(millis(600_000), async { tokio::join!(join_all(consumers), pushing) });
        all.await.unwrap_or_else(|_| panic!("seed {seed}: a client waits for ever"));
        popped.borrow_mut().sort_unstable();
        assert_eq!(*popped.borrow(), Vec::from_iter(1..=30), "seed {seed}");
    }
}

/// Runs `waiting`, and returns its result. While its client is disconnected, deletes the barrier's key `b` and
/// compacts, so that the client never receives the event of the deletion.
async fn with_compacted_release<T>(server: &FakeServer, waiting: impl Future<Output = T>) -> T {
    let (done, ()) = tokio::join!(timeout(millis(60_000), waiting), async {
        sleep(millis(10)).await;
        server.stop();
        server.delete("b");
        server.compact(server.put("other", ""));
        server.resume();
    });
    done.expect("the client notices the change")
}

#[tokio::test(start_paused = true)]
async fn waiting_clients_notice_a_change_whose_event_was_compacted() {
    let server = FakeServer::default();
    let barrier = Barrier::new(connect(&server), "b");
    assert!(barrier.hold().await.expect("the server responds"));
    assert!(!barrier.hold().await.expect("the server responds"), "the barrier is already held");
    with_compacted_release(&server, barrier.wait()).await.expect("the barrier is open");
    // Other errors end the wait.
    assert!(barrier.hold().await.expect("the server responds"));
    server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
    barrier.wait().await.expect_err("the client may not read the key");
}

/// A client reads up to `QUEUE_CANDIDATES` items at once. If other clients remove all of them first, it must read again
/// instead of reporting an empty queue.
#[tokio::test(start_paused = true)]
async fn a_client_reads_further_items_if_others_have_removed_the_first_ones() {
    let _limit = QUEUE_CANDIDATES.set(2);
    let server = FakeServer::default();
    let client = connect(&server);
    let queue = Queue::new(client.clone(), "q");
    for item in ["1", "2", "3"] {
        queue.push(item).await.expect("the server responds");
    }
    let found = client.get("q/").prefix().await.expect("the server responds").kvs;
    server.queue_outcome("Txn", Outcome::Delay(millis(20)));
    let (popped, ()) = tokio::join!(queue.try_pop(), async {
        sleep(millis(10)).await;
        for kv in &found[..2] {
            server.delete(kv.key_str().expect("the key is a text"));
        }
    });
    assert_eq!(popped.expect("the server responds").as_deref(), Some(&b"3"[..]));
    assert_eq!(queue.try_pop().await.expect("the server responds"), None);
    // Keep only the reads of candidates. The filter skips limits of 0 and 1; the test's own read has no limit (0).
    let read_limits = server.requests::<RangeRequest>("Range").into_iter().map(|read| read.limit);
    let read_limits: Vec<_> = read_limits.filter(|limit| *limit > 1).collect();
    assert_eq!(read_limits, [2, 2, 2], "two reads for the item, and one of the empty queue");
}

#[tokio::test(start_paused = true)]
async fn a_barrier_wait_succeeds_after_a_release_and_fails_if_its_watch_is_rejected() {
    let server = FakeServer::default();
    let barrier = Barrier::new(connect(&server), "b");
    assert!(barrier.hold().await.expect("the server responds"));
    let (waited, ()) = tokio::join!(timeout(millis(1000), barrier.wait()), async {
        sleep(millis(10)).await;
        server.put("b", "the barrier remains");
        sleep(millis(10)).await;
        server.delete("b");
    });
    waited.expect("the barrier is open").expect("the server responds");
    assert!(barrier.hold().await.expect("the server responds"));
    let (waited, ()) = tokio::join!(timeout(millis(1000), barrier.wait()), async {
        sleep(millis(10)).await;
        server.queue_outcome("Watch", Outcome::Fail(EtcdError::PermissionDenied));
        server.disconnect();
    });
    waited.expect("the watch has ended").expect_err("the client may not read the key any more");
}

#[tokio::test(start_paused = true)]
async fn a_release_ends_the_wait_even_if_the_barrier_is_closed_again_at_once() {
    let server = FakeServer::default();
    let barrier = Barrier::new(connect(&server), "b");
    assert!(barrier.hold().await.expect("the server responds"));
    let (waited, ()) = tokio::join!(timeout(millis(1000), barrier.wait()), async {
        sleep(millis(10)).await;
        server.delete("b");
        server.put("b", "");
    });
    waited.expect("the barrier was released").expect("the server responds");
}

/// Two clients can choose the same key for an item, because only the time distinguishes the keys of a queue. The client
/// whose transaction fails must retry with another key.
#[tokio::test]
async fn an_item_gets_another_key_if_its_first_one_exists() {
    let server = FakeServer::default();
    let queue = Queue::new(connect(&server), "q");
    // The default response has `succeeded: false`, as if the key existed.
    server.queue_outcome("Txn", Outcome::message(&TxnResponse::default()));
    queue.push("1").await.expect("the second name is free");
    let keys: Vec<Bytes> = server
        .requests::<TxnRequest>("Txn")
        .into_iter()
        .map(|txn| txn.compare[0].key.clone())
        .collect();
    assert!(keys.len() == 2 && keys[0] != keys[1], "{keys:?}");
    assert_eq!(queue.try_pop().await.expect("the server responds").as_deref(), Some(&b"1"[..]));
}
