//! Tests the responses on one watch stream. The tests change a store directly, and run the watch stage on the
//! test's thread.

mod cold;
mod model;
mod parts;
mod progress;
mod watchers;

use super::backlog::WATCH_BACKLOG_BYTES;
use super::past::{WATCH_CATCH_UP_BYTES, WATCH_CATCH_UP_CHANGES};
use super::*;
use crate::simulated::testing::SingleMember;
use crate::sync::Parker;
use crate::watches::{ChangesSender, HubStage, WatchStage, inbox};
use backend::{Opened, Store};
use mvcc::{KeyRange, Mvcc};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use testkit::Logs;
use tracing::Level;

/// The responses that the client of the stream has received.
#[derive(Clone, Default)]
struct Client(Arc<Mutex<Vec<WatchItem>>>);

impl WatchOutbox for Client {
    fn has_room(&self) -> bool {
        true
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        self.0.lock().expect("the lock is not poisoned").push(item);
        Ok(())
    }
}

/// A client that reads only while the flag is set.
#[derive(Clone, Default)]
struct Pausing(Client, Arc<AtomicBool>);

impl WatchOutbox for Pausing {
    fn has_room(&self) -> bool {
        self.1.load(Ordering::Relaxed)
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        if self.has_room() { self.0.try_send(item) } else { Err(item) }
    }
}

/// The test fixture: a watch stage with one open stream, whose id is 1, and the store that the stage reads.
struct Watching {
    stage: HubStage,
    changes: ChangesSender,
    client: Client,
    store: Store,
    flusher: backend::Flusher,
    mvcc: Mvcc,
}

impl Watching {
    fn start() -> Self {
        let disk = Arc::new(vfs::MemFs::new());
        disk.disable_cache();
        let opened = backend::open(disk, "/store".as_ref(), backend::Options::default());
        let Opened { store, flusher, reader, restored, .. } = opened.expect("an empty disk");
        let started = mvcc::restore(restored, reader, store.buckets()).expect("an empty store");
        let (mvcc, views, client) = (started.mvcc, started.views, Client::default());
        let mut hub: Hub<Box<dyn WatchOutbox>> = Hub::new(mvcc.revision(), mvcc.compact_revision());
        hub.open(1, Box::new(client.clone()));
        let parker = Parker::new();
        let (_, changes, inputs, streams) = inbox::channel(&parker);
        // Count the stream as open, because `ChangesSender::send` drops all changes while no stream is open.
        streams.add();
        let stage = HubStage {
            hub,
            views,
            metrics: Arc::default(),
            inputs,
            parker,
            streams,
            idle_hub: Arc::clone(&changes.idle_hub),
            retry_at: None,
        };
        Self { stage, changes, client, store, flusher, mvcc }
    }

    fn create(&mut self, options: WatchOptions) {
        self.stage.hub.command(1, Command::Create(options));
        assert_eq!(self.responses(), ["created"]);
    }

    /// Runs a transaction, and does not send its changes to the watch stage. `puts` has keys and the sizes of their
    /// values in bytes.
    fn write(&mut self, puts: &[(&'static str, usize)]) -> Changes {
        let mut txn = self.mvcc.begin(&mut self.store);
        for (key, bytes) in puts {
            txn.put((*key).into(), &vec![b'v'; *bytes], 0);
        }
        let changes = txn.end().expect("a put changes something");
        self.publish();
        changes
    }

    /// Commits the finished transaction as the next raft entry, in term 1, and makes it visible to readers.
    fn publish(&mut self) {
        self.store.commit(self.store.consistent_index() + 1, 1);
        self.mvcc.publish();
    }

    fn put(&mut self, key: &'static str) {
        let changes = self.write(&[(key, 1)]);
        self.send(changes);
    }

    fn delete(&mut self, key: &str) {
        let mut txn = self.mvcc.begin(&mut self.store);
        txn.delete_range(key.as_bytes(), b"");
        let changes = txn.end().expect("the key exists");
        self.publish();
        self.send(changes);
    }

    /// Sends changes to the watch stage, with a compact revision of 0.
    fn send(&self, changes: Changes) {
        self.changes.send(vec![Arc::new(changes)], 0, || self.stage.views.latest());
    }

    /// Runs the stage until it has no work left.
    fn settle(&mut self) {
        // `process_inputs` does not wait for inputs. It returns false if the stage must stop.
        assert!(self.stage.process_inputs(None));
        while self.stage.has_lagging() {
            self.stage.catch_up();
        }
    }

    /// Returns the responses since the last call.
    fn items(&mut self) -> Vec<WatchItem> {
        self.settle();
        std::mem::take(&mut *self.client.0.lock().expect("the lock is not poisoned"))
    }

    /// Like `items`, but returns only the type of each response.
    fn responses(&mut self) -> Vec<&'static str> {
        let name = |item| match item {
            WatchItem::Created { .. } => "created",
            WatchItem::Refused { .. } => "refused",
            WatchItem::Events { .. } => "events",
            WatchItem::Canceled { .. } => "canceled",
            WatchItem::Progress { .. } => "progress",
        };
        self.items().into_iter().map(name).collect()
    }
}

fn watch(key: &'static str) -> WatchOptions {
    WatchOptions { key: key.into(), ..WatchOptions::default() }
}

#[test]
fn progress_is_sent_after_a_period_without_events() {
    let mut watching = Watching::start();
    watching.create(watch("without progress"));
    watching.create(WatchOptions { progress_notify: true, ..watch("watched") });
    let mut period = |keys: &[&'static str]| {
        keys.iter().copied().for_each(|key| watching.put(key));
        watching.settle();
        watching.stage.hub.send_periodic_progress(1);
        watching.responses()
    };
    assert_eq!(period(&[]), ["progress"]);
    assert_eq!(period(&["other"]), ["progress"]);
    for _ in 0..2 {
        assert_eq!(period(&["watched"]), ["events"]);
        assert_eq!(period(&[]), ["progress"], "an event delays the progress by one period");
        assert_eq!(period(&["other"]), ["progress"]);
    }
}

/// `ChangesSender::send_store_replaced` reports that a snapshot has replaced the store, but does not send the changes
/// in that snapshot. The stage must read them from the store.
#[test]
fn events_of_an_installed_snapshot_are_sent() {
    let mut watching = Watching::start();
    watching.create(watch("watched"));
    watching.write(&[("watched", 1)]);
    let revision = watching.write(&[("other", 1)]).revision;
    assert_eq!(watching.responses(), [""; 0]);
    watching.changes.send_store_replaced(revision, 0);
    assert_eq!(watching.responses(), ["events"]);
    watching.put("watched");
    assert_eq!(watching.responses(), ["events"]);
}

/// The stage starts at the store's latest revision, and then receives a delayed report of a snapshot with an earlier
/// revision. A progress notification must not contain that earlier revision: the client would resume its watch there
/// after a reconnect, and receive events twice.
#[test]
fn progress_does_not_return_to_the_revision_of_a_snapshot() {
    let mut watching = Watching::start();
    let snapshot = watching.write(&[("key", 1)]).revision;
    let latest = watching.write(&[("key", 1)]).revision;
    watching.stage.hub.start_at(latest, 0);
    watching.create(watch("key"));
    watching.changes.send_store_replaced(snapshot, 0);
    watching.settle();
    watching.stage.hub.command(1, Command::Progress);
    let items = watching.items();
    assert!(
        matches!(items[..], [WatchItem::Progress { revision, .. }] if revision == latest),
        "{items:?}"
    );
}

/// If the watch stayed open, the client would wait forever for events that the member cannot send.
#[test]
fn a_watch_ends_if_its_past_events_cannot_be_read() {
    let mut single = SingleMember::start_with_unreadable_store();
    let client = Client::default();
    let stream = single.member.open_watch_stream(Box::new(client.clone()));
    stream.commands().create(WatchOptions { start_revision: 1, ..watch("key") });
    let logs = Logs::record("quorate_server");
    single.settle();
    let items = client.0.lock().expect("the lock is not poisoned");
    assert!(
        matches!(items[..], [WatchItem::Created { .. }, WatchItem::Canceled { .. }]),
        "{items:?}"
    );
    let lines = logs.take(Level::ERROR);
    assert!(matches!(&lines[..], [line] if line.starts_with("canceled a watch")), "{lines:?}");
}

#[test]
fn a_watcher_that_a_compaction_has_canceled_keeps_its_id_until_its_client_cancels_it() {
    let mut watching = Watching::start();
    for _ in 0..3 {
        watching.put("key");
    }
    assert_eq!(watching.responses(), [""; 0]);
    watching.stage.hub.compacted(3);
    let create =
        || Command::Create(WatchOptions { watch_id: 7, start_revision: 2, ..watch("key") });
    let mut request = |command| {
        watching.stage.hub.command(1, command);
        watching.responses()
    };
    assert_eq!(request(create()), ["created", "canceled"]);
    assert_eq!(request(create()), ["refused"]);
    assert_eq!(request(Command::Cancel(7)), ["canceled"]);
    assert_eq!(request(create()), ["created", "canceled"]);
}

/// Returns the number of events in each response to a watcher of all keys that starts at the first change, revision 2.
/// `transactions` has the number of puts in each transaction. The values of the transactions have 0, 500, 20, 3000 and
/// 1 bytes, in this order.
fn event_counts(transactions: &[usize]) -> Vec<usize> {
    let mut watching = Watching::start();
    for (count, bytes) in transactions.iter().zip([0, 500, 20, 3000, 1]) {
        let puts = ["a", "b", "c", "d"].map(|key| (key, bytes));
        let changes = watching.write(&puts[..*count]);
        watching.changes.send(vec![Arc::new(changes)], 0, || watching.stage.views.latest());
    }
    watching.settle();
    let past = WatchOptions { start_revision: 2, range_end: "z".into(), ..watch("a") };
    watching.stage.hub.command(1, Command::Create(past));
    watching.items().iter().map(WatchItem::events).skip(1).collect()
}

#[test]
fn catch_up_responses_are_limited_by_the_number_of_changes() {
    let _limit = WATCH_CATCH_UP_CHANGES.set(4);
    assert_eq!(event_counts(&[3, 1, 2, 4, 1]), [4, 6, 1]);
    assert_eq!(event_counts(&[2, 3, 1, 1, 2]), [5, 4], "a transaction is never split");
}

#[test]
fn no_event_is_lost_if_both_limits_of_a_response_are_exceeded() {
    let _limits = (WATCH_CATCH_UP_CHANGES.set(3), WATCH_CATCH_UP_BYTES.set(1));
    assert_eq!(event_counts(&[1, 1, 1, 1, 1]), [1, 1, 1, 1, 1]);
}

#[test]
fn catch_up_responses_are_limited_by_their_size() {
    // Returns the bytes that these transactions count towards the limit, with the same values as in `event_counts`.
    let bytes = |transactions: &[usize]| {
        let mut watching = Watching::start();
        for (count, bytes) in transactions.iter().zip([0, 500, 20]) {
            watching.write(&["a", "b", "c", "d"].map(|key| (key, bytes))[..*count]);
        }
        let view = watching.stage.views.latest();
        let past = view
            .history(KeyRange::From(b""), 2, view.revision(), 99)
            .expect("the history is not compacted");
        let lengths = past.changes.iter().map(|change| {
            u64::from(change.location.len)
                + change.previous.map_or(0, |previous| u64::from(previous.len))
        });
        lengths.sum::<u64>()
    };
    // A response ends with the first transaction that exceeds the limit.
    let first_two_bytes = bytes(&[1, 3]);
    let _limit = WATCH_CATCH_UP_BYTES.set(first_two_bytes);
    assert_eq!(event_counts(&[1, 3, 2, 1]), [6, 1], "the third transaction exceeds the limit");
    let _limit = WATCH_CATCH_UP_BYTES.set(first_two_bytes - 1);
    assert_eq!(event_counts(&[1, 3, 2, 1]), [4, 3], "the second transaction exceeds the limit");
}

/// Tests `WatchStage`, the public wrapper of a hub without a queue. The fixture's own stage, a `HubStage`, only
/// provides the view of the store here.
#[test]
fn a_watch_stage_without_a_thread_sends_the_events_of_watched_keys() {
    let mut watching = Watching::start();
    let mut stage = WatchStage::new(watching.mvcc.revision());
    stage.open(7, Box::new(watching.client.clone()));
    stage.create(7, watch("key"));
    for key in ["key", "other"] {
        let changes = watching.write(&[(key, 1)]);
        stage.changed(&changes, &watching.stage.views.latest());
    }
    assert_eq!(watching.responses(), ["created", "events"]);
    assert_eq!(format!("{stage:?}"), "WatchStage { .. }");
}

#[test]
fn responses_wait_until_the_client_reads() {
    let mut hub = Hub::new(1, 0);
    let client = Pausing::default();
    hub.open(7, client.clone());
    hub.command(7, Command::Create(watch("key")));
    hub.command(7, Command::Cancel(0));
    let received = || client.0.0.lock().expect("the lock is not poisoned").len();
    hub.flush();
    assert_eq!((received(), hub.blocked.len()), (0, 1));
    client.1.store(true, Ordering::Relaxed);
    hub.flush();
    assert_eq!((received(), hub.blocked.len()), (2, 0));
}

/// The hub queues any number of responses to requests, and drops none. This matters because clients recreate thousands
/// of watchers at once after a lost connection. etcd drops none either: it delays further requests while its queue of
/// responses is full.
#[test]
fn a_client_that_reads_late_receives_the_responses_to_all_its_requests() {
    const WATCHERS: i64 = 5000;
    let mut hub = Hub::new(1, 0);
    let client = Pausing::default();
    hub.open(7, client.clone());
    for _ in 0..WATCHERS {
        hub.command(7, Command::Create(watch("key")));
    }
    hub.command(7, Command::Refuse("invalid"));
    hub.command(7, Command::Cancel(0));
    client.1.store(true, Ordering::Relaxed);
    hub.flush();
    let received = client.0.0.lock().expect("the lock is not poisoned");
    let ids = received.iter().map_while(|item| match item {
        WatchItem::Created { watch_id, .. } => Some(*watch_id),
        _ => None,
    });
    assert!(ids.eq(0..WATCHERS));
    let last = &received[received.len() - 2..];
    let is_complete =
        matches!(last, [WatchItem::Refused { .. }, WatchItem::Canceled { watch_id: 0, .. }]);
    assert!(is_complete && received.len() == 5002, "{last:?}");
}

#[test]
fn watches_far_beyond_the_revision_cause_ever_fewer_warnings() {
    let (mut watching, logs) = (Watching::start(), Logs::record("quorate_server"));
    let from = |start_revision| WatchOptions { start_revision, ..WatchOptions::default() };
    watching.create(from(1001));
    assert_eq!(logs.take(Level::WARN), [""; 0]);
    (0..100).for_each(|_| watching.create(from(1002)));
    let warnings = logs.take(Level::WARN);
    assert_eq!(warnings.len(), 7, "{warnings:?}");
    assert!(warnings[0].contains("--bump-revision"), "{warnings:?}");
    assert!(warnings[6].ends_with("start_revision=1002 revision=1 watches=64"), "{warnings:?}");
}
