//! Runs the threads of a member in many interleavings. The crate `schedules` (in `tests/schedules`) chooses them.
//!
//! The tests check in each interleaving that every request receives a response, every watcher receives its events, and
//! all threads exit after a stop. No entry may be acknowledged before it is durable.

use super::{FailureReporter, run_driver, start};
use crate::assemble::Parts;
use crate::background::thread;
use crate::config::{BootstrapConfig, Config, StoreConfig};
use crate::data_dir::install;
use crate::error::Fatal;
use crate::queues::inputs::{ApplyRequest, StoreRequest, WalSnapshot};
use crate::shared::Shared;
use crate::shared::waiters::Outcome;
use crate::simulated::testing::{NoPeers, SingleMember, parts, put};
use crate::stages::channels::TaskChannels;
use crate::stages::driver_loop::Stages;
use crate::stages::group_commit::GROUP_COMMIT_DELAY_MAX;
use crate::stages::peers::Peers;
use crate::stages::snapshot::SnapshotWriter;
use crate::sync::JoinHandle;
use crate::watches;
use crate::watches::{WatchHandle, WatchItem, WatchOptions, WatchOutbox, Watches};
use api::etcdserverpb::{CompactionRequest, InternalRaftRequest};
use api::mvccpb::KeyValue;
use member::InitialCluster;
use prost::Message as _;
use raftpb::{ConfState, Entry, Message, MessageType, Snapshot, SnapshotMetadata};
use schedules::block_on;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use vfs::{Fs as _, MemFs};

/// Number of interleavings of the threads that each test runs.
const INTERLEAVINGS: u64 = 400;

/// Calls `run` with many interleavings of its threads.
fn check(run: impl Fn() + Send + Sync + 'static) {
    // Disable the delay of group commit. It depends on the measured time of a sync, so an interleaving with a delay
    // could not be repeated.
    let _limit = GROUP_COMMIT_DELAY_MAX.set(Duration::ZERO);
    schedules::check(INTERLEAVINGS, run);
}

/// Returns a configuration in which a compaction takes several steps, with no pause between them.
fn config() -> Config {
    Config {
        data_dir: "/data".into(),
        store: StoreConfig {
            compaction_batch: 1,
            compaction_pause: Duration::ZERO,
            ..<_>::default()
        },
        ..Config::default()
    }
}

/// A member whose threads run.
struct RunningMember {
    shared: Arc<Shared>,
    watches: Watches,
    /// The channels through which tasks send requests to the log and the store.
    task_channels: TaskChannels,
    snapshot_writer: SnapshotWriter,
    failure: watch::Receiver<Option<Arc<Fatal>>>,
    threads: Vec<JoinHandle<()>>,
}

impl RunningMember {
    /// Starts the threads as [`crate::Server::start`] does, with one difference: the driver is also a thread, and not a
    /// task of a runtime.
    fn start(parts: Parts<impl Peers>) -> Self {
        let Parts {
            shared, watches, hub, driver_loop, driver_channels, stages, task_channels, ..
        } = parts;
        let (failure_tx, failure) = watch::channel(None);
        let reporter = FailureReporter::new(Arc::clone(&shared), failure_tx);
        let (log, apply) = (Arc::clone(&stages.log), Arc::clone(&stages.apply));
        let driver = run_driver(
            driver_loop,
            driver_channels,
            Stages { log, apply },
            shared.config.raft.heartbeat_interval,
        );
        let mut threads = vec![watches::spawn(hub), reporter.thread("raft", || block_on(driver))];
        let store = parts.store.expect("the store stage has not been taken");
        threads.extend(start(
            &reporter,
            stages,
            store,
            parts.receivers,
            task_channels.store.clone(),
        ));
        let snapshot_writer = parts.snapshot_writer;
        Self { shared, watches, task_channels, snapshot_writer, failure, threads }
    }

    /// Stops the member as [`crate::Server::stop`] does.
    fn stop(self) {
        self.shared.stop();
        self.watches.stop();
        drop(self.task_channels);
        // The threads catch panics and report them as failures.
        for thread in self.threads {
            thread.join().expect("a thread does not exit with a panic");
        }
        let failure = self.failure.borrow().clone();
        assert!(failure.is_none(), "{failure:?}");
    }
}

/// The revision after the puts of all clients. An empty store has revision 1, and two clients make two puts each.
const LAST_REVISION: i64 = 5;

/// Returns true if the log would contain `text` after a power failure at this moment. Which unsynced writes survive is
/// random, so this tries several outcomes of the failure.
fn is_durable(disk: &MemFs, text: &str) -> bool {
    let wal = Path::new("/data/member/wal");
    (0..5).all(|seed| {
        let crashed = disk.crash(seed);
        let files = crashed.read_dir(wal).expect("the directory was created");
        files.iter().any(|name| {
            let content = crashed.read(&wal.join(name)).expect("the disk works");
            String::from_utf8_lossy(&content).contains(text)
        })
    })
}

/// Puts a key, and waits for the response.
fn put_and_wait(shared: &Shared, disk: &MemFs, value: &str) {
    let (responded, response) = oneshot::channel();
    let (disk, text) = (disk.clone(), value.to_owned());
    let on_outcome = move |outcome: Outcome| {
        let is_durable = is_durable(&disk, &text);
        // This cannot fail, because the receiver waits for the response.
        let _ = responded.send((outcome.answer, is_durable));
    };
    shared.submit(put("key", value), Box::new(on_outcome));
    let (answer, is_durable) = block_on(response).expect("each request receives a response");
    answer.expect("the request is valid");
    assert!(is_durable, "{value} was acknowledged before the sync");
}

/// What a watch stream has received: the revision at the watcher's creation, if the watcher was created yet, and the
/// revisions of the events.
type Received = (Option<i64>, Vec<i64>);

/// A client with a watch stream, which records the responses.
struct WatchClient(watch::Sender<Received>);

impl WatchOutbox for WatchClient {
    fn has_room(&self) -> bool {
        true
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        self.0.send_modify(|(created, revisions)| match item {
            WatchItem::Created { revision, .. } => *created = Some(revision),
            WatchItem::Events { events, .. } => {
                // The `record` of an event is an encoded `KeyValue`.
                let decode = |event: &watches::WatchEvent| KeyValue::decode(&*event.record);
                let events = events.list().iter().map(decode);
                revisions
                    .extend(events.map(|event| event.expect("the record is a key").mod_revision));
            }
            other => panic!("unexpected response: {other:?}"),
        });
        Ok(())
    }
}

/// Watches the key that [`put_and_wait`] changes. With a `start_revision` of 0, only new events are received.
fn watch_key(watches: &Watches, start_revision: i64) -> (WatchHandle, watch::Receiver<Received>) {
    let (client, received) = watch::channel(Received::default());
    let handle = watches.open(Box::new(WatchClient(client)));
    handle.commands().create(WatchOptions { key: "key".into(), start_revision, ..<_>::default() });
    (handle, received)
}

fn wait_for(
    received: &mut watch::Receiver<Received>,
    is_complete: impl FnMut(&Received) -> bool,
) -> Received {
    block_on(received.wait_for(is_complete)).expect("the stream stays open").clone()
}

/// Opens watch streams one after the other while clients change the key. Each stream is closed after its first events.
/// The watch thread receives changes only while there is a stream, so each new stream races with the puts. A stream
/// must still miss no event after its creation.
fn watch_new_events(watches: &Watches) {
    let mut last = 0;
    while last < LAST_REVISION {
        let (_handle, mut received) = watch_key(watches, 0);
        let (created, revisions) = wait_for(&mut received, |(created, revisions)| {
            !revisions.is_empty() || *created == Some(LAST_REVISION)
        });
        last = created.expect("the Created response precedes the events");
        for revision in revisions {
            last += 1;
            assert_eq!(revision, last, "an event is missing");
        }
    }
}

/// Compacts the store, and waits for the last step, which runs on the thread of the apply stage.
fn compact(shared: &Shared, revision: i64) {
    let compaction = Some(CompactionRequest { revision, physical: false });
    let request = InternalRaftRequest { compaction, ..InternalRaftRequest::default() };
    shared.submit(request, Box::new(drop));
    let mut compacted = shared.compacted.subscribe();
    block_on(compacted.wait_for(|compacted| *compacted == revision)).expect("the member runs");
}

/// Makes a snapshot of the log, as `SnapshotTask` does.
fn make_snapshot(member: &mut RunningMember) {
    let (reply, state) = oneshot::channel();
    assert!(member.shared.queues.apply.try_send(ApplyRequest::Snapshot { reply }).is_ok());
    let state = block_on(state).expect("the apply stage responds");
    // `save` returns `None` until the store is synced up to the snapshot.
    let saved = loop {
        let (reply, synced) = oneshot::channel();
        assert!(member.task_channels.store.try_send(StoreRequest::Sync(reply)).is_ok());
        let synced = block_on(synced).expect("the store responds");
        if let Some(saved) = member.snapshot_writer.save(&state, synced).expect("the disk works") {
            break saved;
        }
    };
    let (done, recorded) = oneshot::channel();
    // `lock_to` is the index for `Wal::release_lock_to`. That call unlocks old segments so that they can be deleted. A
    // segment stays locked if it has an entry after this index.
    let request = WalSnapshot { record: saved.record.clone(), lock_to: saved.lock_to, done };
    assert!(member.task_channels.wal.try_send(request).is_ok());
    block_on(recorded).expect("the log responds");
    member.snapshot_writer.finish(saved);
}

#[test]
fn a_member_loses_no_request_and_no_event() {
    check(|| {
        let disk = MemFs::new();
        let mut member = RunningMember::start(parts(config(), &disk, NoPeers));
        let clients = [["one", "two"], ["three", "four"]].map(|values| {
            let (shared, disk) = (Arc::clone(&member.shared), disk.clone());
            thread("client", move || {
                values.iter().for_each(|value| put_and_wait(&shared, &disk, value));
            })
        });
        watch_new_events(&member.watches);
        // The first put has revision 2.
        let (_handle, mut received) = watch_key(&member.watches, 2);
        let is_complete = |(_, revisions): &Received| revisions.last() == Some(&LAST_REVISION);
        let (_, revisions) = wait_for(&mut received, is_complete);
        assert_eq!(revisions, [2, 3, 4, LAST_REVISION]);
        clients
            .into_iter()
            .for_each(|client| client.join().expect("the client thread does not panic"));
        compact(&member.shared, LAST_REVISION);
        make_snapshot(&mut member);
        member.stop();
        let restarted = parts(config(), &disk.crash(0), NoPeers);
        assert_eq!(
            restarted.shared.views.revision(),
            LAST_REVISION,
            "a stop writes all changes to the store"
        );
    });
}

/// Index of the last initial entry of a new cluster with two members. The log starts with one entry for each member.
const LAST_INITIAL_OF_TWO: u64 = 2;

/// The connection of a follower to its leader, which the test simulates. Asserts that acknowledged entries are durable.
#[derive(Clone)]
struct LeaderConnection {
    disk: MemFs,
    /// Index of the first entry that the leader sends.
    first: u64,
    /// Publishes the index in the follower's last acknowledgement.
    acknowledged: Arc<watch::Sender<u64>>,
}

/// Returns the value in the entry with this index.
fn value(index: u64) -> String {
    format!("value {index}")
}

impl Peers for LeaderConnection {
    fn send(&self, messages: Vec<Message>) {
        let is_ack = |message: &&Message| message.r#type() == MessageType::MsgAppResp;
        for ack in messages.iter().filter(is_ack) {
            assert!(!ack.reject(), "{ack:?}");
            for index in self.first..=ack.index() {
                assert!(
                    is_durable(&self.disk, &value(index)),
                    "entry {index} was acknowledged before the sync"
                );
            }
            self.acknowledged.send_replace(ack.index());
        }
    }

    fn send_snapshot(&self, _: Message) {}
    fn cancel_snapshots_before(&self, _: u64) {}
    fn add(&self, _: u64, _: &[String]) {}
    fn add_remote(&self, _: u64, _: &[String]) {}
    fn remove(&self, _: u64) {}
}

/// A member whose leader is the test. The leader's term is 2; the initial entries have term 1.
struct Follower {
    member: RunningMember,
    config: Config,
    disk: MemFs,
    acknowledged: watch::Receiver<u64>,
    leader: u64,
}

/// A cluster that needs both members for a majority.
const TWO_MEMBERS: &str = "default=http://localhost:2380,other=http://other:2380";

impl Follower {
    /// Starts a member of this cluster. The first entry that it will receive has the index `first`.
    fn start(initial_cluster: &str, first: u64) -> Self {
        let disk = MemFs::new();
        let initial_cluster = InitialCluster::parse(initial_cluster).expect("the URLs are valid");
        let config = Config {
            bootstrap: BootstrapConfig { initial_cluster, ..config().bootstrap },
            ..config()
        };
        let members =
            config.bootstrap.initial_cluster.members(&config.bootstrap.initial_cluster_token);
        let (acks, acknowledged) = watch::channel(0);
        let peers = LeaderConnection { disk: disk.clone(), first, acknowledged: Arc::new(acks) };
        let member = RunningMember::start(parts(config.clone(), &disk, peers));
        let (members, id) = (members.expect("the URLs differ"), member.shared.id);
        // In a cluster of three, this member must be the follower that delays its writes to the log. That follower is
        // the last voter in the order of the ids, starting with the leader and wrapping around (`late_sync.rs`). For
        // example, with leader 3 the order is 3, 1, 2, and member 2 delays its writes.
        //
        // So the leader must be the member with the next higher id, or with the lowest id if there is no higher one.
        // For that member, `id.wrapping_sub(other)` is largest.
        let others = members.iter().map(|other| other.id).filter(|other| *other != id);
        let leader = others.max_by_key(|other| id.wrapping_sub(*other));
        let leader = leader.expect("there are other members");
        Self { member, config, disk, acknowledged, leader }
    }

    /// Passes `message` to the member, as a message of the type `kind` from the leader.
    fn receive(&self, kind: MessageType, message: Message) {
        let (r#type, to) = (Some(kind.into()), Some(self.member.shared.id));
        let (from, term) = (Some(self.leader), Some(2));
        let received = self.member.shared.receive(Message { r#type, to, from, term, ..message });
        received.expect("the driver's queue has capacity");
    }

    /// Receives the entries up to `last`, one per message, and waits until all are applied. Each entry is a put.
    /// `previous` is the index and the term of the entry before them.
    fn receive_and_wait_applied(&self, previous: (u64, u64), last: u64) {
        let append = |(index, log_term): (u64, u64), entries, commit| {
            let (index, log_term, commit) = (Some(index), Some(log_term), Some(commit));
            let message = Message { index, log_term, entries, commit, ..Message::default() };
            self.receive(MessageType::MsgApp, message);
        };
        let first = previous.0 + 1;
        for index in first..=last {
            let before = if index == first { previous } else { (index - 1, 2) };
            let data = Some(apply::encode_request(&put("key", &value(index))));
            let entry = Entry { index: Some(index), term: Some(2), data, ..Entry::default() };
            append(before, vec![entry], index - 1);
        }
        append((last, 2), Vec::new(), last);
        block_on(self.member.shared.wait_applied(last));
    }

    /// Like [`Follower::receive_and_wait_applied`], but also waits until all entries are acknowledged.
    fn receive_and_wait_acknowledged(&mut self, previous: (u64, u64), last: u64) {
        self.receive_and_wait_applied(previous, last);
        block_on(self.acknowledged.wait_for(|index| *index == last)).expect("the member runs");
    }
}

#[test]
fn a_follower_acknowledges_only_durable_entries() {
    check(|| {
        let mut follower = Follower::start(TWO_MEMBERS, LAST_INITIAL_OF_TWO + 1);
        follower.receive_and_wait_acknowledged((LAST_INITIAL_OF_TWO, 1), LAST_INITIAL_OF_TWO + 4);
        follower.member.stop();
    });
}

/// The leader and the third member are a majority, so the follower under test delays its writes to the log. With three
/// members, the log has one more initial entry than with two.
#[test]
fn a_stop_writes_entries_that_were_applied_before_they_were_durable() {
    check(|| {
        let cluster = format!("{TWO_MEMBERS},third=http://third:2380");
        let follower = Follower::start(&cluster, LAST_INITIAL_OF_TWO + 2);
        follower.receive_and_wait_applied((LAST_INITIAL_OF_TWO + 1, 1), LAST_INITIAL_OF_TWO + 3);
        let Follower { member, config, disk, .. } = follower;
        member.stop();
        let restarted = parts(config, &disk.crash(0), NoPeers);
        assert_eq!(restarted.shared.views.revision(), 3, "both puts follow the initial revision 1");
    });
}

/// The threads of the log, the apply stage and the store must synchronize while a snapshot replaces the store. Checks
/// that no interleaving deadlocks, and that the follower then applies and acknowledges further entries.
#[test]
fn a_follower_installs_a_snapshot() {
    let mut single = SingleMember::start(config());
    (0..5).for_each(|_| single.put("key", "value"));
    let (mut image, mut database) =
        (single.member.with_machine(|machine| machine.image()), Vec::new());
    bolt::write_image(&mut image, bolt::PageBytes::default(), &mut database)
        .expect("the image is valid");
    let index = single.member.applied();
    check(move || {
        let mut follower = Follower::start(TWO_MEMBERS, index + 1);
        let shared = Arc::clone(&follower.member.shared);
        install::receive_database(&shared.metrics, &shared.dirs, &mut &*database, index)
            .expect("the database is valid");
        let voters = vec![shared.id, follower.leader];
        let conf_state = Some(ConfState { voters, ..ConfState::default() });
        let metadata = SnapshotMetadata { conf_state, index: Some(index), term: Some(2) };
        let snapshot = Some(Snapshot { data: Some("{}".into()), metadata: Some(metadata) });
        follower.receive(MessageType::MsgSnap, Message { snapshot, ..Message::default() });
        follower.receive_and_wait_acknowledged((index, 2), index + 2);
        assert_eq!(shared.views.revision(), 8, "five puts are in the snapshot, and two follow");
        drop(shared);
        follower.member.stop();
    });
}
