//! A randomized test of the watch hub against a model, which is a plain list of all events. Each seed determines the
//! values of the `limit!` constants, and a sequence of writes, compactions and watch requests. Each watcher must
//! receive exactly the events of its keys, in order.

use super::*;
use mvcc::Progress;
use std::sync::Mutex;
use testkit::Rng;

/// The number of clients. Client `n` has one stream, with the id `10 + n`. The offset 10 is arbitrary: it only avoids
/// the id 1, which `Watching::start` already uses.
const CLIENTS: u64 = 3;
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// A client that reads now and then.
struct Client {
    /// The responses that the client has not read yet. The stream's [`Outbox`] shares the queue.
    items: Arc<Mutex<VecDeque<WatchItem>>>,
    /// The watchers that the client has requested and for which it has read no response yet, oldest first. `None` for a
    /// request that must be rejected.
    requested: VecDeque<Option<WatchOptions>>,
    watchers: BTreeMap<i64, ModelWatcher>,
}

/// A watcher as its client tracks it: which events it must receive, and how many it has received.
struct ModelWatcher {
    options: WatchOptions,
    /// The first revision that the watcher watches.
    from: i64,
    /// The number of its events that were received.
    received: usize,
    /// The client has received all events up to this revision.
    complete_to: i64,
    is_canceled: bool,
}

/// An event: its revision, its key, and the length of its value. Deletions have no value.
type Event = (i64, Bytes, Option<usize>);

/// The hub's end of a client's queue, with space for `items_max` responses.
struct Outbox {
    items: Arc<Mutex<VecDeque<WatchItem>>>,
    items_max: usize,
}

impl WatchOutbox for Outbox {
    fn has_room(&self) -> bool {
        self.items.lock().expect("the lock is not poisoned").len() < self.items_max
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        if !self.has_room() {
            return Err(item);
        }
        self.items.lock().expect("the lock is not poisoned").push_back(item);
        Ok(())
    }
}

/// The state of the test for one seed.
struct Run {
    random: Rng,
    /// The test fixture of `hub/tests.rs`, which contains the store and the watch stage.
    watching: Watching,
    clients: Vec<Client>,
    /// The model: all events so far, including compacted ones.
    history: Vec<Event>,
    /// Changes that were not sent to the watch stage yet.
    unsent: Vec<Arc<Changes>>,
    /// The revision of the last compaction; 0 if there was none.
    compacted: i64,
}

impl Run {
    fn new(seed: u64) -> Self {
        let (mut random, mut watching) = (Rng::new(seed), Watching::start());
        let clients = (0..CLIENTS).map(|id| {
            let items = Arc::<Mutex<VecDeque<WatchItem>>>::default();
            let items_max = 1 + random.below(4);
            let outbox = Outbox { items: Arc::clone(&items), items_max };
            watching.stage.hub.open(10 + id, Box::new(outbox));
            Client { items, requested: VecDeque::new(), watchers: BTreeMap::new() }
        });
        let clients = clients.collect();
        Self { random, watching, clients, history: Vec::new(), unsent: Vec::new(), compacted: 0 }
    }

    /// Performs one random action. The size of each range is the weight of its action.
    fn step(&mut self) {
        match self.random.below(60) {
            0..=19 => self.write(),
            20..=28 => self.send_changes(),
            29..=37 => self.create_watcher(),
            38..=40 => self.cancel_watcher(),
            41..=43 => self.compact(),
            44..=46 => self.replace_store(),
            47..=49 => {
                let id = 10 + self.random.below(CLIENTS);
                self.watching.stage.hub.command(id, Command::Progress);
                self.watching.stage.hub.send_periodic_progress(id);
            }
            50 if self.random.one_in(3) => {
                self.watching.stage.hub.close(10 + self.random.below(CLIENTS));
            }
            _ => {
                self.watching.stage.catch_up();
                let client = self.random.below(self.clients.len());
                let count = self.random.below(4);
                self.read(client, count);
            }
        }
    }

    /// Runs a transaction that puts or deletes a few keys, and adds its changes to the model and to `unsent`.
    fn write(&mut self) {
        let Self { random, watching, .. } = self;
        let mut txn = watching.mvcc.begin(&mut watching.store);
        for key in KEYS {
            match random.below(6) {
                0 | 1 => drop(txn.put(key.into(), &vec![b'v'; random.below(300)], 0)),
                2 => drop(txn.delete_range(key.as_bytes(), b"")),
                _ => {}
            }
        }
        let Some(changes) = txn.end() else { return };
        watching.store.commit(watching.store.consistent_index() + 1, 1);
        watching.mvcc.publish();
        let value_len = |change: &mvcc::Change| {
            (!change.tombstone).then(|| apply::decode_record(change.record.clone()).value.len())
        };
        let list = changes.list.iter();
        self.history
            .extend(list.map(|change| (changes.revision, change.key.clone(), value_len(change))));
        self.unsent.push(Arc::new(changes));
    }

    /// Sends the unsent changes to the watch stage, as the apply stage does after a batch, and lets the stage process
    /// them.
    fn send_changes(&mut self) {
        let view = self.watching.stage.views.latest();
        self.watching.changes.send(std::mem::take(&mut self.unsent), self.compacted, || view);
        assert!(self.watching.stage.process_inputs(None));
    }

    /// Simulates the installation of a snapshot. The store stays the same, but the watch stage never receives the
    /// unsent changes. It is only notified of the new revision, and must read the changes from the store.
    fn replace_store(&mut self) {
        self.unsent.clear();
        self.watching.changes.send_store_replaced(self.watching.mvcc.revision(), self.compacted);
        assert!(self.watching.stage.process_inputs(None));
    }

    fn create_watcher(&mut self) {
        let (random, revision) = (&mut self.random, self.watching.mvcc.revision());
        let key = random.pick(&KEYS);
        let range_end = random.pick(&["", "", "c", "e", "\0"]);
        let start =
            if random.one_in(3) { 0 } else { random.between(self.compacted - 1, revision + 3) };
        let (no_put, no_delete) = (random.one_in(8), random.one_in(8));
        let options = WatchOptions {
            key: key.into(),
            range_end: if range_end > key || range_end == "\0" {
                range_end.into()
            } else {
                Bytes::new()
            },
            start_revision: start.max(0),
            no_put,
            no_delete,
            prev_kv: random.one_in(2),
            progress_notify: random.one_in(2),
            ..WatchOptions::default()
        };
        let client = random.below(self.clients.len());
        let is_valid = !random.one_in(10);
        self.clients[client].requested.push_back(is_valid.then(|| options.clone()));
        let command = if is_valid { Command::Create(options) } else { Command::Refuse("invalid") };
        self.watching.stage.hub.command(10 + client as u64, command);
    }

    fn cancel_watcher(&mut self) {
        let client = self.random.below(self.clients.len());
        let watch_id = self.random.between(0, 4);
        self.watching.stage.hub.command(10 + client as u64, Command::Cancel(watch_id));
    }

    /// Compacts at a random revision, unless that revision has a deletion. It is not specified whether a watcher
    /// receives a deletion at exactly the compacted revision.
    fn compact(&mut self) {
        let present = self.watching.mvcc.revision();
        let revision = self.random.between(self.compacted.min(present), present);
        if revision <= self.compacted
            || self.history.iter().any(|(at, _, value)| *at == revision && value.is_none())
        {
            return;
        }
        let Watching { mvcc, store, .. } = &mut self.watching;
        mvcc.compact(store, revision).expect("the revision exists");
        mvcc.publish();
        while mvcc.is_compacting() {
            let step = mvcc.compaction_step(store, mvcc::Budget::default());
            assert!(step.expect("the disk works") != Progress::Idle);
            mvcc.publish();
        }
        store.commit(store.consistent_index() + 1, 1);
        self.compacted = revision;
    }

    /// Lets a client read and check up to `count` responses. Returns false if fewer were waiting.
    fn read(&mut self, client: usize, count: usize) -> bool {
        let client = &mut self.clients[client];
        for _ in 0..count {
            let Some(item) = client.items.lock().expect("the lock is not poisoned").pop_front()
            else {
                return false;
            };
            client.check(item, &self.history, self.compacted);
        }
        true
    }

    /// Lets all clients read all their responses, and checks that no response or event is missing.
    fn finish(&mut self) {
        self.send_changes();
        loop {
            self.watching.stage.catch_up();
            let has_read =
                (0..self.clients.len()).map(|client| self.read(client, 1)).collect::<Vec<_>>();
            if !has_read.contains(&true) && !self.watching.stage.has_lagging() {
                break;
            }
        }
        for client in &self.clients {
            // `step` closes some streams. The hub then drops the stream's `Outbox`, the only other owner of the queue.
            let has_ended = Arc::strong_count(&client.items) == 1;
            assert!(has_ended || client.requested.is_empty(), "a request has no response");
            for (id, watcher) in &client.watchers {
                let total = watcher.events(&self.history).len();
                assert!(
                    has_ended || watcher.is_canceled || watcher.received == total,
                    "watcher {id} has received {} of {total} events",
                    watcher.received
                );
            }
        }
    }
}

impl Client {
    /// Checks a response against the model, and updates the state of the client's watchers.
    fn check(&mut self, item: WatchItem, history: &[Event], compacted: i64) {
        match item {
            WatchItem::Created { watch_id, revision } => {
                let options =
                    self.requested.pop_front().flatten().expect("the client requested the watcher");
                let start = options.start_revision;
                let from = if start == 0 { revision + 1 } else { start };
                let complete_to = from - 1;
                let watcher =
                    ModelWatcher { options, from, received: 0, complete_to, is_canceled: false };
                self.watchers.insert(watch_id, watcher);
            }
            WatchItem::Events { watch_id, events: sent, .. } => {
                let watcher =
                    self.watchers.get_mut(&watch_id).expect("the watcher was created before");
                assert!(!watcher.is_canceled, "a canceled watcher received events");
                let expected = watcher.events(history);
                let events: Vec<Event> = sent.list().iter().map(to_model_event).collect();
                let end = watcher.received + events.len();
                assert_eq!(expected.get(watcher.received..end), Some(&events[..]));
                // The next expected event must have another revision than the last event of this response.
                let (next, last) = (expected.get(end).map(|next| next.0), events.last());
                assert_ne!(
                    next,
                    last.map(|last| last.0),
                    "a transaction was split across responses"
                );
                for (change, event) in expected[watcher.received..end].iter().zip(sent.list()) {
                    watcher.check_previous(change, event, history, compacted);
                }
                watcher.complete_to = last.map_or(watcher.complete_to, |last| last.0);
                watcher.received = end;
            }
            WatchItem::Canceled { watch_id, compact_revision, .. } => {
                let watcher =
                    self.watchers.get_mut(&watch_id).expect("the watcher was created before");
                // `compact_revision` is 0 if the client canceled. Otherwise, the next revision that the watcher needs
                // must have been compacted.
                let is_compacted = watcher.complete_to + 1 < compact_revision;
                assert!(
                    compact_revision == 0 || is_compacted,
                    "a watcher was canceled although its events are not compacted"
                );
                watcher.is_canceled = true;
            }
            WatchItem::Progress { watch_id, revision } => {
                // The watch id -1 addresses all watchers of the stream.
                let watchers = self.watchers.iter_mut();
                for (_, watcher) in watchers.filter(|(id, _)| [**id, -1].contains(&watch_id)) {
                    let next = watcher.events(history).get(watcher.received).map(|next| next.0);
                    assert!(
                        watcher.is_canceled || next.is_none_or(|next| next > revision),
                        "progress up to {revision} before the events of {next:?}"
                    );
                    let start = watcher.options.start_revision;
                    assert!(
                        watcher.is_canceled || revision >= start,
                        "progress at {revision} precedes the start revision {start}"
                    );
                    watcher.complete_to = watcher.complete_to.max(revision);
                }
            }
            WatchItem::Refused { reason, .. } => {
                assert_eq!((self.requested.pop_front(), reason), (Some(None), "invalid"));
            }
        }
    }
}

impl ModelWatcher {
    /// Returns all events that the watcher must receive, in order.
    fn events(&self, history: &[Event]) -> Vec<Event> {
        let WatchOptions { key, range_end, no_put, no_delete, .. } = &self.options;
        let is_watched = |changed: &Bytes| match &range_end[..] {
            b"" => changed == key,
            b"\0" => changed >= key,
            _ => changed >= key && changed < range_end,
        };
        let events = history.iter().filter(|(revision, key, value)| {
            let is_wanted = if value.is_none() { !no_delete } else { !no_put };
            *revision >= self.from && is_watched(key) && is_wanted
        });
        events.cloned().collect()
    }

    /// Checks the previous value in a received `event`. The first argument is the same event in the model. An expected
    /// value may only be missing if the event is at or before the revision `compacted`.
    fn check_previous(
        &self,
        (revision, key, _): &Event,
        event: &WatchEvent,
        history: &[Event],
        compacted: i64,
    ) {
        let is_earlier = |(at, changed, _): &&Event| *at < *revision && changed == key;
        let previous_change = history.iter().rev().find(is_earlier);
        let expected =
            previous_change.filter(|(_, _, value)| value.is_some() && self.options.prev_kv);
        let previous = event.previous.clone().map(apply::decode_record);
        let previous = previous.map(|kv| (kv.mod_revision, kv.key, Some(kv.value.len())));
        let may_be_missing = previous.is_none() && *revision <= compacted;
        assert!(may_be_missing || previous.as_ref() == expected, "{previous:?}, not {expected:?}");
    }
}

fn to_model_event(event: &WatchEvent) -> Event {
    let kv = apply::decode_record(event.record.clone());
    (kv.mod_revision, kv.key, (!event.tombstone).then_some(kv.value.len()))
}

fn run(seed: u64) {
    let _limits = limits::draw(seed);
    let mut run = Run::new(seed);
    for _ in 0..120 {
        run.step();
    }
    run.finish();
}

#[test]
fn watchers_receive_each_event_once_and_in_order() {
    (0..100).for_each(run);
}
