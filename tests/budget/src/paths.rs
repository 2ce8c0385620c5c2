//! The operations that are counted, with their setup.
//!
//! Each function returns the number of operations that it ran in [`measured`]. The numbers are chosen so that a path
//! takes some millions of instructions, trees have several levels, and lists are not empty.

use crate::authentication::{Credential, call_range, member_put};
use crate::cluster::{three_members, three_members_tls};
use crate::measured;
use api::etcdserverpb::{
    InternalRaftRequest, PutRequest, PutResponse, RequestHeader, ResponseHeader,
};
use backend::{Location, Revision};
use bytes::Bytes;
use mvcc::index::{Index, Item, KeyRange};
use mvcc::{Mvcc, Read as _, RestoredMvcc, Views, restore};
use prost::Message as _;
use raft::{Config, MemoryStorage, RawNode};
use raftpb::{ConfState, Entry, HardState, Message, Snapshot, SnapshotMetadata};
use serve::config::AuditSettings;
use serve::config::log::Rotation;
use server::{WatchItem, WatchOptions, WatchOutbox, WatchStage};
use std::hint::black_box;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use testkit::Rng;
use usage::{Sender, Usage};
use vfs::OsFs;
use wal::Wal;

/// Runs a path and returns the number of counted operations.
type Run = fn(&Path) -> u64;

/// All paths, with their names in the budget file.
pub const PATHS: [(&str, Run); 21] = [
    ("raft-step", raft_step),
    ("wal-append", wal_append),
    ("index-put", index_put),
    ("index-range", index_range),
    ("index-old-pages", index_old_pages),
    ("mvcc-put", mvcc_put),
    ("watch-notify", watch_notify),
    ("watch-catch-up", watch_catch_up),
    ("watch-catch-up-many", watch_catch_up_many),
    ("usage", usage),
    ("audit-put", audit_put),
    ("three-members", three_members),
    ("three-members-tls", three_members_tls),
    ("put", |folder| member_put(folder, Credential::None)),
    ("put-simple", |folder| member_put(folder, Credential::Simple)),
    ("put-jwt", |folder| member_put(folder, Credential::Jwt)),
    ("put-certificate", |folder| member_put(folder, Credential::Certificate)),
    ("range", |folder| call_range(folder, Credential::None)),
    ("range-simple", |folder| call_range(folder, Credential::Simple)),
    ("range-jwt", |folder| call_range(folder, Credential::Jwt)),
    ("range-certificate", |folder| call_range(folder, Credential::Certificate)),
];

const VALUE: [u8; 256] = [b'v'; 256];

const KEYS: u64 = 20_000;

/// Three nodes commit a proposal of 256 bytes, including all messages and `Ready`s.
fn raft_step(_: &Path) -> u64 {
    const PROPOSALS: u64 = 1000;
    let mut nodes: Vec<_> = (1..=3).map(node).collect();
    nodes[0].campaign().expect("a follower can campaign");
    exchange(&mut nodes);
    let data = Bytes::from_static(&VALUE);
    let mut propose = || {
        nodes[0].propose_all([data.clone()]).expect("node 1 leads");
        exchange(&mut nodes);
    };
    propose();
    measured(&mut || (0..PROPOSALS).for_each(|_| propose()));
    PROPOSALS
}

fn node(id: u64) -> RawNode<MemoryStorage> {
    let conf_state = Some(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
    let metadata = SnapshotMetadata { conf_state, index: Some(1), term: Some(1) };
    let mut storage = MemoryStorage::new();
    let snapshot = Snapshot { data: None, metadata: Some(metadata) };
    storage.apply_snapshot(snapshot).expect("the storage is empty");
    let config = Config { id, applied: 1, ..Config::default() };
    RawNode::new(config, storage).expect("the configuration is valid")
}

/// Delivers messages and processes `Ready`s until all nodes are idle.
fn exchange(nodes: &mut [RawNode<MemoryStorage>]) {
    let mut in_flight: Vec<Message> = Vec::new();
    loop {
        for message in in_flight.drain(..) {
            let to = usize::try_from(message.to() - 1).expect("the id is that of a node");
            nodes[to].step(message).expect("the message is valid");
        }
        for node in &mut *nodes {
            while node.has_ready() {
                let ready = node.ready();
                node.storage_mut().append(&ready.entries);
                in_flight.extend(ready.messages);
                node.advance();
            }
        }
        if in_flight.is_empty() {
            return;
        }
    }
}

/// Writes entries of 256 bytes to the log, and syncs each. Instructions of the kernel are not counted.
fn wal_append(folder: &Path) -> u64 {
    const ENTRIES: u64 = 1000;
    let options = wal::Options::default();
    let log = Wal::create(Arc::new(OsFs), &folder.join("wal"), b"budget", options);
    let mut log = log.expect("the log is created");
    let mut append = |index: u64| {
        let entry = Entry {
            term: Some(1),
            index: Some(index),
            data: Some(Bytes::from_static(&VALUE)),
            ..Entry::default()
        };
        let state = HardState { term: Some(1), vote: Some(1), commit: Some(index - 1) };
        log.save(&state, &[entry]).expect("the entry is written");
    };
    append(1);
    measured(&mut || (2..2 + ENTRIES).for_each(&mut append));
    ENTRIES
}

/// Adds the first revision of each key to the index, in random order.
fn index_put(_: &Path) -> u64 {
    let order = shuffled();
    let mut index = Index::default();
    measured(&mut || {
        for (main, number) in (1..).zip(&order) {
            index.push(&key(*number), item(main));
        }
    });
    black_box(index);
    KEYS
}

/// Visits the keys of ranges with 1000 keys each.
fn index_range(_: &Path) -> u64 {
    const LENGTH: u64 = 1000;
    let mut index = Index::default();
    for (main, number) in (1..).zip(shuffled()) {
        index.push(&key(number), item(main));
    }
    let mut count = 0;
    measured(&mut || {
        for first in (0..KEYS - LENGTH).step_by(997) {
            let (from, end) = (key(first), key(first + LENGTH));
            let _ = index.visit(KeyRange::new(&from, &end), 0, |key, history| {
                black_box((key, history.newest().main()));
                count += 1;
                ControlFlow::Continue(())
            });
        }
    });
    count
}

/// Counts the rest of a list for each of its pages of 100 keys, at a revision after which a tenth of the keys have changed.
fn index_old_pages(_: &Path) -> u64 {
    let mut index = Index::default();
    for (main, number) in (1..).zip(shuffled().into_iter().chain((0..KEYS).step_by(10))) {
        index.push(&key(number), item(main));
    }
    measured(&mut || {
        for first in (0..KEYS).step_by(100) {
            let rest = index.count(KeyRange::From(&key(first)), KEYS.cast_signed());
            assert_eq!(rest.cast_unsigned(), KEYS - first, "all later keys are counted");
        }
    });
    KEYS
}

/// Puts 256 bytes to existing keys. Each batch of ten puts is committed and published together.
fn mvcc_put(folder: &Path) -> u64 {
    const PUTS: usize = 5000;
    let mut keys = Keys::open(folder);
    for number in 0..KEYS {
        keys.put(number);
        keys.commit();
    }
    let order = shuffled();
    measured(&mut || {
        for batch in order[..PUTS].chunks(10) {
            for number in batch {
                keys.put(*number);
            }
            keys.commit();
        }
    });
    PUTS as u64
}

/// Sends events to 1000 watchers of one key in ten streams.
fn watch_notify(folder: &Path) -> u64 {
    const STREAMS: u64 = 10;
    const WATCHERS: u64 = 100;
    const CHANGES: u64 = 100;
    let mut keys = Keys::open(folder);
    let mut stage = WatchStage::new(1);
    for stream in 0..STREAMS {
        stage.open(stream, Box::new(Sink));
        for _ in 0..WATCHERS {
            let options = WatchOptions { key: key(0).into(), ..WatchOptions::default() };
            stage.create(stream, options);
        }
    }
    let mut changes = Vec::new();
    for _ in 0..CHANGES {
        changes.extend(keys.put(0));
        keys.commit();
    }
    let view = keys.views.latest();
    measured(&mut || changes.iter().for_each(|change| stage.changed(change, &view)));
    STREAMS * WATCHERS * CHANGES
}

/// Sends the past events of a prefix, with their previous values, to a watcher that lags by one update of each key.
fn watch_catch_up(folder: &Path) -> u64 {
    catch_up(folder, 1)
}

/// The same for 70 watchers, which start at different revisions.
fn watch_catch_up_many(folder: &Path) -> u64 {
    catch_up(folder, 70)
}

fn catch_up(folder: &Path, watchers: u64) -> u64 {
    let mut keys = Keys::open(folder);
    for number in (0..KEYS).chain(shuffled()) {
        keys.put(number);
        keys.commit();
    }
    // A lagging watcher reads from the files, because a member keeps only its latest writes in memory.
    keys.flusher
        .step(std::time::Duration::from_secs(3600), keys.index)
        .expect("the store is written");
    assert!(!keys.flusher.has_unwritten(), "the store is written");
    let view = keys.views.latest();
    let options = WatchOptions {
        key: key(0).into(),
        range_end: key(KEYS).into(),
        start_revision: view.revision() + 1 - KEYS.cast_signed(),
        prev_kv: true,
        ..WatchOptions::default()
    };
    let (mut stage, events) = (WatchStage::new(view.revision()), Arc::<AtomicU64>::default());
    for number in 0..watchers {
        let start_revision = options.start_revision + number.cast_signed();
        stage.open(number, Box::new(EventCounter(Arc::clone(&events))));
        stage.create(number, WatchOptions { start_revision, ..options.clone() });
    }
    measured(&mut || stage.catch_up(&view));
    let expected = (0..watchers).map(|number| KEYS - number).sum();
    assert_eq!(events.load(Ordering::Relaxed), expected, "the watchers have received all events");
    expected
}

/// Counts reads by client, prefix and user. The prefix changes with each read, which is the most expensive case.
fn usage(_: &Path) -> u64 {
    const PREFIXES: u64 = 1000;
    const ROUNDS: u64 = 20;
    let usage = Usage::default();
    let client = usage.connect(None);
    let sender = Sender { client: Some(&client), user: "" };
    let key = |number| format!("/registry/pods/namespace-{number:04}/{number:030}").into_bytes();
    let keys: Vec<Vec<u8>> = (0..PREFIXES).map(key).collect();
    let read_all =
        || keys.iter().for_each(|key| usage.read(sender, usage::prefix::of_key(key), 1, 300));
    read_all();
    measured(&mut || (0..ROUNDS).for_each(|_| read_all()));
    ROUNDS * PREFIXES
}

/// Adds the lines of puts to the audit log. The thread that writes them to the file is not counted. The lines contain the
/// present time, but its digits do not change the count.
fn audit_put(folder: &Path) -> u64 {
    const PUTS: u64 = 1000;
    let rotation = Rotation::parse("{}").expect("the default is valid");
    let settings = AuditSettings {
        path: folder.join("audit.log"),
        rules: String::new(),
        rejects_on_error: false,
        rotation,
    };
    let add_line = serve::audited_put(settings).expect("the log is created");
    let header = RequestHeader { id: 1 << 60, username: "ann".to_owned(), auth_revision: 9 };
    let put =
        PutRequest { key: key(0).into(), value: VALUE.to_vec().into(), ..PutRequest::default() };
    let entry = InternalRaftRequest {
        header: Some(header),
        put: Some(put),
        ..InternalRaftRequest::default()
    };
    let entry = entry.encode_to_vec().into();
    let header = ResponseHeader { revision: 1_000_000, ..ResponseHeader::default() };
    let response = PutResponse { header: Some(header), ..PutResponse::default() };
    let mut add_lines = || (0..PUTS).for_each(|_| add_line(&entry, &response));
    add_lines();
    measured(&mut add_lines);
    PUTS
}

/// Accepts and discards all items.
struct Sink;

impl WatchOutbox for Sink {
    fn has_room(&self) -> bool {
        true
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        black_box(item);
        Ok(())
    }
}

/// Accepts all items, and counts their events.
struct EventCounter(Arc<AtomicU64>);

impl WatchOutbox for EventCounter {
    fn has_room(&self) -> bool {
        true
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        if let WatchItem::Events { events, .. } = item {
            self.0.fetch_add(events.list().len() as u64, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// A store with the history of its keys, in a directory. Its flusher is never measured, because a member runs it in
/// another thread.
struct Keys {
    store: backend::Store,
    mvcc: Mvcc,
    views: Views,
    index: u64,
    flusher: backend::Flusher,
}

impl Keys {
    fn open(folder: &Path) -> Self {
        let opened = backend::open(Arc::new(OsFs), folder, backend::Options::default());
        let opened = opened.expect("the store is created");
        let store = opened.store;
        let started = restore(opened.restored, opened.reader, store.buckets());
        let RestoredMvcc { mvcc, views, .. } = started.expect("the store can be read");
        Self { store, mvcc, views, index: 0, flusher: opened.flusher }
    }

    fn put(&mut self, number: u64) -> Option<mvcc::Changes> {
        let mut txn = self.mvcc.begin(&mut self.store);
        txn.put(key(number).into(), &VALUE, 0);
        txn.end()
    }

    fn commit(&mut self) {
        self.index += 1;
        self.store.commit(self.index, 1);
        self.mvcc.publish();
    }
}

fn key(number: u64) -> Vec<u8> {
    format!("/registry/pods/namespace/{number:039}").into_bytes()
}

fn item(main: i64) -> Item {
    Item::put(Revision { main, sub: 0 }, main, 1, Location::default())
}

/// Returns the numbers of all keys in a fixed random order (Fisher and Yates).
fn shuffled() -> Vec<u64> {
    let mut order: Vec<u64> = (0..KEYS).collect();
    let mut rng = Rng::new(7);
    for index in (1..order.len()).rev() {
        order.swap(index, rng.below(index + 1));
    }
    order
}
