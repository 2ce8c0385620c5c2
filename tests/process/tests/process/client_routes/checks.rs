//! One check for each recipe and layer of the client.

use super::Route;
use client::concurrency::Session;
use client::naming::{Endpoint, Service, Update};
use client::recipes::{Barrier, DoubleBarrier, PriorityQueue, Queue};
use client::{Cache, Kubernetes, Kv, Leasing, Mirror, Ordered};
use futures_util::future::{LocalBoxFuture, join_all};
use quorate_process::proxy::Fault;
use std::cell::Cell;
use std::time::Duration;
use tokio::time::{sleep, timeout};

type Check = for<'a> fn(&'a Route) -> LocalBoxFuture<'a, ()>;

macro_rules! table {
    ($($name:ident),*) => { &[$((stringify!($name), |route| Box::pin($name(route)))),*] };
}

pub(super) const CONCURRENT: &[(&str, Check)] = table![
    concurrent_watches,
    progress_and_resumption,
    cache,
    mirror,
    naming,
    ordered,
    kubernetes,
    leasing,
    transactions,
    locks,
    elections,
    lost_session,
    queues,
    barriers
];

/// A compaction would disturb the other checks.
pub(super) const ALONE: &[(&str, Check)] = table![compaction];

/// A time in which a recipe that does not wait would usually have returned.
const MOMENT: Duration = Duration::from_millis(50);

async fn put(store: &impl Kv, key: &str, value: &str) -> i64 {
    store.put(key, value).await.unwrap().header.unwrap().revision
}

async fn value(store: &impl Kv, key: &str) -> String {
    let kv = store.get(key).await.unwrap().kvs.pop().unwrap_or_default();
    String::from_utf8(kv.value.into()).unwrap()
}

async fn session(route: &Route) -> Session {
    Session::new(&route.client, 600).await.unwrap()
}

/// Runs `wait`, which must not complete before `release` has started.
async fn released_by<T>(wait: impl Future<Output = T>, release: impl Future<Output = ()>) -> T {
    let mut wait = Box::pin(wait);
    assert!(timeout(MOMENT, &mut wait).await.is_err(), "the wait ends too early");
    tokio::join!(wait, release).0
}

async fn concurrent_watches(route: &Route) {
    let keys = Vec::from_iter((0..20).map(|number| number.to_string()));
    let mut watchers =
        join_all(keys.iter().map(async |key| route.keys.watch(&**key).await.unwrap())).await;
    for round in ["first", "resumed"] {
        for (key, watcher) in keys.iter().zip(&mut watchers) {
            put(&route.direct, key, round).await;
            let next = watcher.next().await;
            let kv = next.unwrap().events.remove(0).kv.unwrap();
            assert_eq!((&kv.key[..], &kv.value[..]), (key.as_bytes(), round.as_bytes()));
        }
        route.tunnel.close_connections();
    }
}

async fn progress_and_resumption(route: &Route) {
    let mut revisions = Vec::new();
    for _ in 0..5 {
        revisions.push(put(&route.direct, "key", "").await);
    }
    for _ in 0..3 {
        let mut watcher = route.keys.watch("key").revision(revisions[0]).await.unwrap();
        watcher.request_progress();
        let mut received = Vec::new();
        while received.len() < revisions.len() {
            let response = watcher.next().await.unwrap();
            if response.events.is_empty() {
                let reported = response.header.unwrap().revision;
                assert!(reported < revisions[received.len()], "the progress is too early");
                route.tunnel.close_connections();
            }
            received
                .extend(response.events.into_iter().map(|event| event.kv.unwrap().mod_revision));
        }
        assert_eq!(received, revisions);
    }
}

async fn cache(route: &Route) {
    put(&route.direct, "in/deleted", "").await;
    let cache = Cache::new(route.keys.clone(), "in/").await.unwrap();
    for round in ["first", "resumed"] {
        put(&route.direct, "in/changed", round).await;
        route.direct.delete("in/deleted").await.unwrap();
        cache.wait_for(put(&route.direct, "outside", "").await).await.unwrap();
        assert_eq!(cache.list(""), route.direct.get("in/").prefix().await.unwrap().kvs);
        route.tunnel.close_connections();
    }
}

/// The only event that a cache misses during an outage is a deletion at the revision of a compaction.
async fn compaction(route: &Route) {
    let first = put(&route.direct, "deleted", "").await;
    let cache = Cache::new(route.keys.clone(), "").await.unwrap();
    cache.wait_for(put(&route.direct, "kept", "").await).await.unwrap();
    route.tunnel.set_fault(Fault::Cut);
    let revision = route.direct.delete("deleted").await.unwrap().header.unwrap().revision;
    // etcd before 3.4.34 or 3.5.16 drops this event, and no client can notice that. There, the watch must fail.
    let revision = match &*route.store.status().await.unwrap().version {
        "3.4.23" | "3.5.1" => put(&route.direct, "kept", "").await,
        _ => revision,
    };
    let request = client::pb::CompactionRequest { revision, physical: true };
    route.store.compact_request(request).await.unwrap();
    let last = put(&route.direct, "last", "").await;
    route.tunnel.clear_faults();
    while cache.wait_for(last).await.is_err() {
        sleep(MOMENT).await;
    }
    assert_eq!(cache.list(""), route.direct.get("").prefix().await.unwrap().kvs);
    let next = async { route.keys.watch("deleted").revision(first).await?.next().await }.await;
    assert!(matches!(next, Err(client::Error::Compacted(_))), "{next:?}");
}

async fn mirror(route: &Route) {
    put(&route.direct, "a", "copied").await;
    let mut mirror = Mirror::new(route.keys.clone(), "").await.unwrap();
    let revision = put(&route.direct, "a", "changed").await;
    let page = mirror.next_page().await.unwrap().unwrap();
    assert!(page.len() == 1 && page[0].key == "a" && page[0].value == "copied", "{page:?}");
    assert_eq!(mirror.next_page().await.unwrap(), None);
    let mut changes = mirror.changes().await.unwrap().next().await.unwrap();
    assert_eq!(changes.events.remove(0).kv.unwrap().mod_revision, revision);
}

async fn naming(route: &Route) {
    let service = Service::new(route.keys.clone(), "printers");
    service.add("a", "a.test:1", 0).await.unwrap();
    let (all, revision) = service.list().await.unwrap();
    assert_eq!(all, [("a".to_owned(), Endpoint::new("a.test:1"))]);
    route.direct.delete("printers/a").await.unwrap();
    let updates = service.updates(revision).await.unwrap().next().await.unwrap();
    assert_eq!(updates, [Update::Removed { key: "a".to_owned() }]);
}

async fn ordered(route: &Route) {
    let store = Ordered::new(route.keys.clone());
    for text in ["1", "2"] {
        put(&route.direct, "a", text).await;
        put(&store, "later", "").await;
        // A proxy has cached the first value.
        assert_eq!(store.get("a").serializable().await.unwrap().kvs[0].value, text);
    }
}

async fn kubernetes(route: &Route) {
    let objects = Kubernetes::new(route.keys.clone());
    let created = objects.put("pods/a", "1", 0, 0).await.unwrap();
    let changed = put(&route.direct, "pods/a", "2").await;
    let stale = objects.delete("pods/a", created.revision).await.unwrap();
    assert!(!stale.succeeded && stale.present.unwrap().mod_revision == changed);
    put(&route.direct, "pods/b", "").await;
    let page = objects.list("pods/", "", 1, 0).await.unwrap();
    assert_eq!((page.kvs.len(), page.count), (1, 2));
    assert!(objects.delete("pods/a", changed).await.unwrap().succeeded);
}

async fn leasing(route: &Route) {
    let view = async || {
        let leasing = Leasing::new(&route.client, format!("{}owners/", route.prefix), 600).await;
        client::Namespace::new(leasing.unwrap(), &*route.prefix)
    };
    let (reader, writer) = (view().await, view().await);
    let keys = ["k/a", "k/b", "k/c"];
    assert_eq!(join_all(keys.map(|key| value(&reader, key))).await, ["", "", ""]);
    join_all(keys.map(|key| put(&writer, key, key))).await;
    assert_eq!(join_all(keys.map(|key| value(&reader, key))).await, keys);
    writer.delete("k/").prefix().await.unwrap();
    assert_eq!(value(&reader, "k/a").await, "");
}

async fn transactions(route: &Route) {
    let key = format!("{}count", route.prefix);
    let append = async || {
        let result = route.client.atomically(async |keys| {
            let before = keys.get(&key).await?.unwrap_or_default();
            keys.put(&key, [&before[..], b"x"].concat());
            Ok(())
        });
        result.await.unwrap();
    };
    tokio::join!(append(), append(), append());
    assert_eq!(value(&route.direct, "count").await, "xxx");
}

async fn locks(route: &Route) {
    let (name, is_held) = (format!("{}lock", route.prefix), Cell::new(false));
    let hold = async || {
        let lock = session(route).await.lock(&name).await.unwrap();
        assert!(!is_held.replace(true), "two sessions hold the lock");
        sleep(MOMENT).await;
        is_held.set(false);
        lock.unlock().await.unwrap();
    };
    tokio::join!(hold(), hold(), hold());
    let reading = session(route).await.read_lock(&name).await.unwrap();
    let writer = session(route).await;
    let writing = released_by(writer.write_lock(&name), async { reading.unlock().await.unwrap() });
    writing.await.unwrap().unlock().await.unwrap();
    assert_eq!(route.direct.get("lock").prefix().await.unwrap().count, 0);
}

async fn elections(route: &Route) {
    let name = format!("{}election", route.prefix);
    let first = session(route).await.campaign(&name, "first").await.unwrap();
    let mut observer = route.client.observe(&name);
    assert_eq!(observer.next().await.unwrap().1.value, "first");
    let candidate = session(route).await;
    let second =
        released_by(candidate.campaign(&name, "second"), async { first.resign().await.unwrap() });
    let second = second.await.unwrap();
    assert_eq!(observer.next().await.unwrap().1.value, "second");
    second.proclaim("third").await.unwrap();
    assert_eq!(observer.next().await.unwrap().1.value, "third");
}

async fn lost_session(route: &Route) {
    let session = Session::new(&route.client, 2).await.unwrap();
    session.clone().close().await.unwrap();
    session.lost().await;
    session.lock(format!("{}lock", route.prefix)).await.unwrap_err();
    assert_eq!(route.direct.get("lock").prefix().await.unwrap().count, 0);
}

async fn queues(route: &Route) {
    let queue = Queue::new(route.keys.clone(), "jobs");
    let push = async {
        queue.push("1").await.unwrap();
        queue.push("2").await.unwrap();
    };
    let mut items = released_by(join_all([queue.pop(), queue.pop()]), push).await;
    items.sort_by_key(|item| item.clone().unwrap());
    assert_eq!(items.into_iter().map(Result::unwrap).collect::<Vec<_>>(), ["1", "2"]);
    let queue = PriorityQueue::new(route.keys.clone(), "urgent");
    for (item, priority) in [("b", 2), ("c", 2), ("a", 1)] {
        queue.push(item, priority).await.unwrap();
    }
    for item in ["a", "b", "c"] {
        assert_eq!(queue.pop().await.unwrap(), item);
    }
    assert_eq!(queue.try_pop().await.unwrap(), None);
}

async fn barriers(route: &Route) {
    let barrier = Barrier::new(route.keys.clone(), "gate");
    assert!(barrier.hold().await.unwrap());
    released_by(barrier.wait(), async { barrier.release().await.unwrap() }).await.unwrap();
    let double =
        async || DoubleBarrier::new(&session(route).await, format!("{}double", route.prefix), 2);
    let (mut first, mut second) = (double().await, double().await);
    released_by(first.enter(), async { second.enter().await.unwrap() }).await.unwrap();
    released_by(first.leave(), async { second.leave().await.unwrap() }).await.unwrap();
    assert_eq!(route.direct.get("").prefix().await.unwrap().count, 0);
}
