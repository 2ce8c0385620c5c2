//! Tests of the proxy's watch streams. Clients that watch the same keys share one watch at a member, and a slow client
//! or a failed watch must not affect the other clients.
//!
//! As in etcd, a response with the watch id -1 concerns the whole stream, such as the response to a progress request.
//!
//! A *separate watch* is a watch at a member for a single client. The proxy starts one if the client
//! needs events that are older than the history of the shared watch.

mod many;
mod memory;
mod progress;
mod reused_ids;

use super::super::group::{PENDING_PROGRESS_MAX, SHARED_PROGRESS_INTERVAL};
use super::super::history::SHARED_WATCH_HISTORY;
use super::*;
use crate::grpc_proxy::proxy::Port;
use crate::grpc_proxy::testing::{account, budget, open, proxy};
use client::pb::event::EventType;
use client::pb::{RangeRequest, WatchCancelRequest, WatchProgressRequest, WatchResponse};
use client::{Client, Config, EtcdError, Put};
use fake_server::{FakeServer, Outcome};
use http::Request;
use prost::Message as _;
use std::collections::BTreeSet;
use std::time::Duration;
use testkit::Rng;
use tokio::time::{Instant, sleep, timeout};

/// The watch stream of a client, whose messages the test reads.
struct TestClient {
    stream: StreamWatches,
    /// The responses, each after gRPC's prefix of 5 bytes.
    frames: Receiver<Bytes>,
}

impl TestClient {
    /// Creates a client for which at most `queue_len` responses can wait.
    fn new(watches: &Arc<Watches>, queue_len: usize) -> TestClient {
        let (sender, frames) = channel(queue_len);
        let stream = StreamWatches::new(Arc::clone(watches), sender, &account());
        TestClient { stream, frames }
    }

    /// Watches the key `a` from a revision on; 0 means from now on.
    async fn watch(&mut self, watch_id: i64, start_revision: i64) {
        let key = "a".into();
        let request = WatchCreateRequest { key, watch_id, start_revision, ..<_>::default() };
        self.stream.handle(Some(RequestUnion::CreateRequest(request)));
        // The clock is paused, so this sleep ends only when all other tasks are idle. By then, the watch has started.
        sleep(Duration::from_millis(1)).await;
    }

    fn request_progress(&mut self) {
        self.stream.handle(Some(RequestUnion::ProgressRequest(WatchProgressRequest {})));
    }

    async fn next(&mut self) -> WatchResponse {
        let frame = timeout(Duration::from_secs(10), self.frames.recv()).await;
        let frame = frame.expect("a response arrives in time").expect("the stream is open");
        WatchResponse::decode(frame.slice(5..)).expect("the response decodes")
    }

    /// Returns the revisions of the events in all responses that have arrived.
    fn received(&mut self) -> Vec<i64> {
        let mut received = Vec::new();
        while let Ok(frame) = self.frames.try_recv() {
            let events =
                WatchResponse::decode(frame.slice(5..)).expect("the response decodes").events;
            received.extend(events.into_iter().filter_map(|event| Some(event.kv?.mod_revision)));
        }
        received
    }
}

fn connect(server: &FakeServer) -> Client {
    let server = server.clone();
    Config::in_process(move || server.open()).connect().expect("valid settings")
}

/// Returns the watch groups of a new proxy, which has no namespace.
fn watches(server: &FakeServer) -> Arc<Watches> {
    Arc::new(Watches::new(connect(server), "", Arc::default(), budget().history.clone()))
}

/// Makes the proxy's watches fail: while the proxy is disconnected, the member compacts revisions that the watches have
/// not received. Returns the compact revision.
fn fail_watches(server: &FakeServer) -> i64 {
    server.stop();
    server.put("b", "1");
    let revision = server.put("b", "2");
    server.compact(revision);
    server.resume();
    revision
}

#[tokio::test(start_paused = true)]
async fn a_slow_client_affects_no_other_client_and_is_notified_of_a_failure() {
    let server = FakeServer::default();
    let watches = watches(&server);
    let (mut fast, mut slow) = (TestClient::new(&watches, 100), TestClient::new(&watches, 1));
    fast.watch(1, 0).await;
    // The `created` response to this request fills the queue of the slow client, which does not read it yet.
    slow.watch(1, 0).await;
    assert!(fast.next().await.created);
    let revision = server.put("a", "1");
    assert_eq!(fast.next().await.events.len(), 1);
    fast.request_progress();
    let progress = fast.next().await;
    assert_eq!((progress.watch_id, progress.header.unwrap_or_default().revision), (-1, revision));
    let compacted = fail_watches(&server);
    assert_eq!(fast.next().await.compact_revision, compacted);
    assert!(slow.next().await.created);
    assert_eq!(slow.next().await.compact_revision, compacted);
}

#[tokio::test(start_paused = true)]
async fn the_id_of_a_canceled_watch_can_be_used_again() {
    let server = FakeServer::default();
    let mut client = TestClient::new(&watches(&server), 100);
    client.watch(7, 0).await;
    assert!(client.next().await.created);
    let revision = fail_watches(&server);
    assert!(client.next().await.canceled);
    // A client without watches is up to date, so the progress response has the latest revision.
    client.request_progress();
    assert_eq!(client.next().await.header.unwrap_or_default().revision, revision);
    client.watch(7, 0).await;
    let created = client.next().await;
    assert_eq!((created.watch_id, created.created, created.canceled), (7, true, false));
}

/// The proxy reads a key when it starts a watch. That key must be in the namespace, because the user may have
/// permissions only for the namespace.
#[tokio::test(start_paused = true)]
async fn the_access_check_of_a_watch_reads_a_key_in_the_namespace() {
    let server = FakeServer::default();
    let history = budget().history.clone();
    let watches = Arc::new(Watches::new(connect(&server), "ns/", Arc::default(), history));
    let mut client = TestClient::new(&watches, 100);
    client.watch(1, 0).await;
    assert!(client.next().await.created);
    let reads = server.requests::<RangeRequest>("Range");
    assert_eq!(reads.iter().map(|read| &*read.key).collect::<Vec<_>>(), [b"ns/a"]);
}

/// Since the start of the shared watch, the token may have expired, or its user may have lost the permission for a part
/// of the range. So the proxy reads the range at a member for each new watch.
#[tokio::test(start_paused = true)]
async fn permissions_are_checked_for_each_watch_that_joins_a_running_group() {
    let server = FakeServer::default();
    let mut client = TestClient::new(&watches(&server), 100);
    let create = |watch_id, start_revision| {
        let (key, range_end) = ("a".into(), "c".into());
        let request =
            WatchCreateRequest { key, range_end, watch_id, start_revision, ..<_>::default() };
        Some(RequestUnion::CreateRequest(request))
    };
    client.stream.handle(create(1, 0));
    assert!(client.next().await.created);
    let revision = server.put("a", "1");
    assert_eq!(client.next().await.events.len(), 1);
    // These watches start now, in the past, and in the future.
    for (watch_id, start_revision) in [(2, 0), (3, revision), (4, revision + 9)] {
        server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
        client.stream.handle(create(watch_id, start_revision));
        assert_eq!(client.next().await.cancel_reason, EtcdError::PermissionDenied.text());
        let read = server.requests::<RangeRequest>("Range").pop().expect("the proxy has read");
        // With a start revision, the read is serializable, so that the watch can start without a leader.
        assert_eq!((&*read.range_end, read.serializable), (&b"c"[..], start_revision > 0));
    }
    server.put("b", "1");
    assert_eq!(client.next().await.watch_id, 1);
}

/// The revision, the key, and whether the key was deleted.
type Change = (i64, &'static str, bool);

const KEYS: [&str; 2] = ["a", "b"];

/// The expected state of a watch.
#[derive(Debug)]
struct Expected {
    /// `None` selects all keys.
    key: Option<&'static str>,
    no_put: bool,
    no_delete: bool,
    /// The `start_revision` of the request; 0 for the changes after the creation of the watch.
    start: i64,
    /// The first revision that the client has not received, or `None` before the watch has started.
    next_revision: Option<i64>,
}

impl Expected {
    /// Returns the changes that the client must receive next, up to a revision.
    fn missing(&self, history: &[Change], last: i64) -> Vec<Change> {
        let Some(next) = self.next_revision else { return Vec::new() };
        let is_missing = |(revision, key, is_delete): &&Change| {
            (next..=last).contains(revision)
                && self.key.is_none_or(|watched| watched == *key)
                && !(if *is_delete { self.no_delete } else { self.no_put })
        };
        history.iter().filter(is_missing).copied().collect()
    }
}

/// A client that reads its responses slowly, and compares them with the history of the keys.
struct SlowClient {
    client: TestClient,
    /// The client's watches, by id.
    expected: HashMap<i64, Expected>,
    /// The watches that the client has canceled, and whose cancellation the proxy has not confirmed yet.
    canceled: BTreeSet<i64>,
    last_id: i64,
}

impl SlowClient {
    fn handle(&mut self, request: RequestUnion) {
        self.client.stream.handle(Some(request));
    }

    /// Sends a random request.
    fn request(&mut self, random: &mut Rng, revision: i64) {
        match random.below(6) {
            0 => self.handle(RequestUnion::ProgressRequest(WatchProgressRequest {})),
            1 => {
                let Some(watch_id) = self.expected.keys().min().copied() else { return };
                self.expected.remove(&watch_id);
                self.canceled.insert(watch_id);
                self.handle(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
            }
            _ if self.expected.len() < 4 => {
                let key = if random.one_in(2) { Some(random.pick(&KEYS)) } else { None };
                let start = if random.one_in(2) { random.between(2, revision + 1) } else { 0 };
                let (no_put, no_delete) = (random.one_in(5), random.one_in(5));
                let filters = [(no_put, FilterType::Noput), (no_delete, FilterType::Nodelete)];
                let filters = filters.into_iter().filter(|(is_set, _)| *is_set);
                self.last_id += 1;
                self.handle(RequestUnion::CreateRequest(WatchCreateRequest {
                    key: key.unwrap_or(KEYS[0]).into(),
                    range_end: if key.is_some() { Bytes::new() } else { "c".into() },
                    start_revision: start,
                    progress_notify: random.one_in(2),
                    filters: filters.map(|(_, filter)| filter.into()).collect(),
                    watch_id: self.last_id,
                    ..WatchCreateRequest::default()
                }));
                let watch = Expected { key, no_put, no_delete, start, next_revision: None };
                self.expected.insert(self.last_id, watch);
            }
            _ => {}
        }
    }

    /// Reads and checks a message. Returns false if there is none.
    fn read(&mut self, history: &[Change]) -> bool {
        let Ok(frame) = self.client.frames.try_recv() else { return false };
        let WatchResponse { watch_id, header, created, canceled, events, .. } =
            WatchResponse::decode(frame.slice(5..)).expect("the response decodes");
        let revision = header.unwrap_or_default().revision;
        if canceled {
            assert!(self.canceled.remove(&watch_id), "the client has not canceled {watch_id}");
        } else if watch_id == -1 || events.is_empty() && !created {
            // The response confirms that the client has received all changes up to this revision. It applies to the
            // watch with the id `watch_id`, or to all watches of the stream if `watch_id` is -1.
            for (_, watch) in self.expected.iter().filter(|(id, _)| [**id, -1].contains(&watch_id))
            {
                assert_eq!(watch.missing(history, revision), [], "at {revision}: {watch:?}");
            }
        } else if let Some(watch) = self.expected.get_mut(&watch_id) {
            if created {
                let start = if watch.start == 0 { revision + 1 } else { watch.start };
                assert_eq!(watch.next_revision.replace(start), None, "the watch starts twice");
                return true;
            }
            let changes = events.iter().map(|event| {
                let kv = event.kv.as_ref().expect("an event has a key");
                let key = KEYS.into_iter().find(|key| kv.key == *key).expect("a watched key");
                (kv.mod_revision, key, event.r#type() == EventType::Delete)
            });
            let changes: Vec<Change> = changes.collect();
            let last = changes.last().expect("there are events").0;
            assert_eq!(changes, watch.missing(history, last), "{watch:?}");
            watch.next_revision = Some(last + 1);
        }
        true
    }

    /// Returns true if the client has received everything that it has requested.
    fn is_complete(&self, history: &[Change]) -> bool {
        let is_complete = |watch: &Expected| {
            watch.next_revision.is_some() && watch.missing(history, i64::MAX).is_empty()
        };
        self.canceled.is_empty() && self.expected.values().all(is_complete)
    }
}

/// Changes one key, or both keys in one revision. `direct` is a client that bypasses the proxy.
async fn change(server: &FakeServer, direct: &Client, random: &mut Rng) -> Vec<Change> {
    let key = random.pick(&KEYS);
    if random.one_in(5) {
        // Gives `direct` time to notice if the test has closed its connection.
        sleep(Duration::from_millis(1)).await;
        let txn = KEYS.iter().fold(direct.txn(), |txn, key| txn.then(Put::new(*key, "")));
        let header = txn.await.expect("the server responds").header;
        let revision = header.unwrap_or_default().revision;
        return KEYS.map(|key| (revision, key, false)).into();
    }
    let exists = direct.get(key).await.expect("the server responds").count > 0;
    if exists && random.one_in(4) {
        return vec![(server.delete(key), key, true)];
    }
    vec![(server.put(key, ""), key, false)]
}

#[tokio::test(start_paused = true)]
async fn slow_clients_receive_each_event_once_and_no_early_progress_notification() {
    for seed in 0..12 {
        let mut random = Rng::new(seed);
        let _history_limit = SHARED_WATCH_HISTORY.set(random.pick(&[1, 2, 5, 256]));
        let _interval = SHARED_PROGRESS_INTERVAL.set(Duration::from_millis(10));
        let server = FakeServer::default();
        let (watches, direct) = (watches(&server), connect(&server));
        let mut clients: Vec<SlowClient> = (0..3)
            .map(|_| SlowClient {
                client: TestClient::new(&watches, random.pick(&[1, 2, 4, 100])),
                expected: HashMap::new(),
                canceled: BTreeSet::new(),
                last_id: 0,
            })
            .collect();
        let (mut history, mut revision) = (Vec::new(), 1);
        for _ in 0..60 {
            if random.one_in(2) {
                let changes = change(&server, &direct, &mut random).await;
                revision = changes[0].0;
                history.extend(changes);
            }
            match random.below(12) {
                0 => server.disconnect(),
                1 => server.queue_outcome("Progress", Outcome::Ignore),
                _ => {}
            }
            for client in &mut clients {
                if random.one_in(3) {
                    client.request(&mut random, revision);
                }
                for _ in 0..random.below(4) {
                    client.read(&history);
                }
            }
            if random.one_in(2) {
                sleep(Duration::from_millis(random.below(5))).await;
            }
        }
        let deadline = Instant::now() + Duration::from_secs(60);
        while !clients.iter().all(|client| client.is_complete(&history)) {
            for client in &mut clients {
                while client.read(&history) {}
                let state = (&client.canceled, &client.expected);
                assert!(Instant::now() < deadline, "seed {seed}: {state:?} at {revision}");
            }
            sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Returns the number of watches that the proxy has started at the member.
fn creations(server: &FakeServer) -> usize {
    let requests = server.requests::<WatchRequest>("Watch").into_iter();
    let is_creation = |request: &WatchRequest| {
        matches!(request.request_union, Some(RequestUnion::CreateRequest(_)))
    };
    requests.filter(is_creation).count()
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_progress_request_is_repeated_after_each_interval() {
    let _interval = SHARED_PROGRESS_INTERVAL.set(Duration::from_millis(70));
    let server = FakeServer::default();
    let mut client = TestClient::new(&watches(&server), 100);
    client.watch(1, 0).await;
    assert!(client.next().await.created);
    for _ in 0..3 {
        server.queue_outcome("Progress", Outcome::Ignore);
    }
    let (before, start) = (server.times("Watch").len(), Instant::now());
    client.request_progress();
    assert_eq!(client.next().await.watch_id, -1);
    let times = server.times("Watch").into_iter().map(|time| (time - start).as_millis());
    assert_eq!(times.skip(before).collect::<Vec<_>>(), [0, 70, 140, 210]);
}

#[tokio::test(start_paused = true)]
async fn only_a_start_revision_before_the_shared_history_needs_a_separate_watch() {
    let _history_limit = SHARED_WATCH_HISTORY.set(3);
    let server = FakeServer::default();
    let watches = watches(&server);
    let mut first = TestClient::new(&watches, 100);
    first.watch(1, 0).await;
    let mut revisions = Vec::new();
    for value in ["1", "2", "3", "4", "5", "6"] {
        revisions.push(server.put("a", value));
        // Wait, so that each event arrives in its own response. The history of the shared watch counts responses.
        sleep(Duration::from_millis(1)).await;
    }
    for start in revisions[0]..=revisions[5] + 1 {
        let (mut client, before) = (TestClient::new(&watches, 100), creations(&server));
        client.watch(1, start).await;
        sleep(Duration::from_secs(1)).await;
        // The history holds the last three of the six events.
        let is_separate = start < revisions[3];
        assert_eq!(creations(&server) - before, usize::from(is_separate), "from {start}");
        assert!(client.next().await.created);
        assert_eq!(client.received(), Vec::from_iter(start..=revisions[5]), "from {start}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_starts_before_the_shared_watch_catches_up() {
    let server = FakeServer::default();
    let revisions = ["1", "2", "3"].map(|value| server.put("a", value));
    let watches = watches(&server);
    let mut first = TestClient::new(&watches, 100);
    first.watch(1, 0).await;
    for start in revisions[0]..=revisions[2] + 1 {
        let mut client = TestClient::new(&watches, 100);
        client.watch(1, start).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(client.received(), Vec::from_iter(start..=revisions[2]), "from {start}");
        // A progress request gets no response while a separate watch reports earlier events to the client. So a
        // response shows that the client has caught up.
        client.request_progress();
        assert_eq!(client.next().await.watch_id, -1, "from {start}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_watch_of_a_stream_has_its_own_id() {
    let server = FakeServer::default();
    let mut client = TestClient::new(&watches(&server), 100);
    // If the client requests the id 0, the proxy assigns the next unused id, starting at 0.
    for (requested, assigned) in [(1, 1), (0, 0), (0, 2), (7, 7)] {
        client.watch(requested, 0).await;
        let response = client.next().await;
        assert_eq!((response.watch_id, response.canceled), (assigned, false));
    }
    client.watch(7, 0).await;
    let rejected = client.next().await;
    assert!(rejected.created && rejected.canceled && rejected.watch_id == -1, "{rejected:?}");
    assert!(rejected.cancel_reason.contains("duplicate watch ID"), "{rejected:?}");
    let cancel = |watch_id| RequestUnion::CancelRequest(WatchCancelRequest { watch_id });
    for id in [99, 7] {
        client.stream.handle(Some(cancel(id)));
    }
    let canceled = client.next().await;
    assert_eq!((canceled.watch_id, canceled.canceled), (7, true), "there is no watch 99");
    assert!(canceled.header.is_some(), "clients of etcd read the header of each response");
    // An empty key in the request stands for `\0`, the smallest possible key.
    let request = WatchCreateRequest { watch_id: 8, ..WatchCreateRequest::default() };
    client.stream.handle(Some(RequestUnion::CreateRequest(request)));
    assert!(client.next().await.created);
    server.put("\0", "");
    assert_eq!(client.next().await.watch_id, 8);
}

#[tokio::test(start_paused = true)]
async fn a_client_is_notified_if_its_watch_cannot_start() {
    let server = FakeServer::default();
    let denied = || Outcome::Fail(EtcdError::PermissionDenied);
    // Either the shared watch fails, or the read that checks the permissions of the client.
    for method in ["Watch", "Range"] {
        let mut client = TestClient::new(&watches(&server), 100);
        server.queue_outcome(method, denied());
        let request = WatchCreateRequest { key: "a".into(), watch_id: 1, ..<_>::default() };
        client.stream.handle(Some(RequestUnion::CreateRequest(request)));
        // The progress response can arrive before the response that rejects the watch.
        client.request_progress();
        let mut response = client.next().await;
        if !response.created {
            response = client.next().await;
        }
        assert!(response.created && response.canceled, "{method}: {response:?}");
        assert_eq!(response.cancel_reason, EtcdError::PermissionDenied.text());
    }
    // For the progress request of a client without a watch, the proxy reads the latest revision from the member. If
    // that read fails, the proxy does not respond.
    let mut client = TestClient::new(&watches(&server), 100);
    server.queue_outcome("Range", denied());
    client.request_progress();
    sleep(Duration::from_millis(1)).await;
    assert!(client.frames.try_recv().is_err());
    client.request_progress();
    assert_eq!(client.next().await.watch_id, -1);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_has_disconnected_does_not_affect_others() {
    let server = FakeServer::default();
    let watches = watches(&server);
    let (mut first, mut second) = (TestClient::new(&watches, 100), TestClient::new(&watches, 1));
    first.watch(1, 0).await;
    second.watch(1, 0).await;
    // The proxy has not noticed yet that the client has disconnected.
    second.frames.close();
    assert!(first.next().await.created);
    for value in ["1", "2"] {
        server.put("a", value);
        assert_eq!(first.next().await.events.len(), 1);
    }
    let compacted = fail_watches(&server);
    assert_eq!(first.next().await.compact_revision, compacted);
}

#[tokio::test(start_paused = true)]
async fn a_compacted_start_revision_cancels_only_its_own_watch() {
    let server = FakeServer::default();
    let revisions = ["1", "2", "3"].map(|value| server.put("a", value));
    server.compact(revisions[2]);
    let watches = watches(&server);
    // All clients join before the shared watch starts.
    let [mut compacted, mut valid, mut latest] = [revisions[0], revisions[2], 0].map(|start| {
        let mut client = TestClient::new(&watches, 100);
        let request =
            WatchCreateRequest { key: "a".into(), start_revision: start, ..<_>::default() };
        client.stream.handle(Some(RequestUnion::CreateRequest(request)));
        client
    });
    assert!(compacted.next().await.created);
    assert_eq!(compacted.next().await.compact_revision, revisions[2]);
    sleep(Duration::from_secs(1)).await;
    let revision = server.put("a", "4");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(valid.received(), [revisions[2], revision]);
    assert_eq!(latest.received(), [revision]);
}

#[tokio::test(start_paused = true)]
async fn a_future_start_revision_does_not_affect_other_clients() {
    let server = FakeServer::default();
    let watches = watches(&server);
    let (mut future, mut other) = (TestClient::new(&watches, 100), TestClient::new(&watches, 100));
    let key = "a".into();
    let request =
        WatchCreateRequest { key, start_revision: 1000, progress_notify: true, ..<_>::default() };
    future.stream.handle(Some(RequestUnion::CreateRequest(request)));
    assert!(future.next().await.created);
    other.watch(1, 0).await;
    assert!(other.next().await.created);
    let revision = server.put("a", "1");
    assert_eq!(other.next().await.events.len(), 1);
    other.request_progress();
    let progress = other.next().await;
    assert_eq!((progress.watch_id, progress.header.unwrap_or_default().revision), (-1, revision));
    assert_eq!(creations(&server), 2, "only a member can notice that a raise skips the start");
    assert!(future.frames.try_recv().is_err(), "no event or notification precedes the start");
}

#[tokio::test(start_paused = true)]
async fn a_group_keeps_a_limited_number_of_progress_requests_of_a_client() {
    let server = FakeServer::default();
    let mut client = TestClient::new(&watches(&server), 1000);
    client.watch(1, 0).await;
    assert!(client.next().await.created);
    for _ in 0..PENDING_PROGRESS_MAX + 10 {
        server.queue_outcome("Progress", Outcome::Ignore);
        client.request_progress();
    }
    // The proxy repeats its request until the member responds.
    sleep(SHARED_PROGRESS_INTERVAL.get() * 1000).await;
    assert_eq!(client.frames.len(), PENDING_PROGRESS_MAX);
}
