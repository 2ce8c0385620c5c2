//! A cluster with a single member, on the test's thread and with a disk in memory.
//!
//! The work of a member is divided into stages. This member has no threads, so a stage runs only when the test runs it.
//! The driver is the stage that runs raft. As in a server, it can also do work of the log and apply stages inline.

use super::starts::open_intact;
use super::{Disk, Member, Stage};
use crate::assemble::{Parts, assemble};
use crate::config::Config;
use crate::error::Fatal;
use crate::queues::inputs::StoreRequest;
use crate::queues::wakeup::WakingSender;
use crate::server::Server;
use crate::shared::waiters::RequestResult;
use crate::shared::{Clock, Process};
use crate::stages::peers::Peers;
use crate::stages::stage::Stage as _;
use crate::stages::store::StoreStage;
use crate::sync::lock;
use api::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, CompactionRequest,
    InternalRaftRequest, PutRequest,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftpb::{Entry, Message, Snapshot, SnapshotMetadata};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
use vfs::{Fs, MemFs};

/// A member without peers.
pub(crate) struct SingleMember {
    pub member: Member,
    /// The member's clock, in milliseconds. [`SingleMember::advance_clock`] advances it.
    millis: Arc<AtomicU64>,
}

impl SingleMember {
    /// Starts the member on a new disk, and runs its stages until it leads and has no work left.
    pub(crate) fn start(config: Config) -> Self {
        Self::start_on(Arc::new(MemFs::new()), Config { data_dir: "/data".into(), ..config })
    }

    pub(crate) fn start_on(fs: Arc<dyn Fs>, config: Config) -> Self {
        let wal = wal::Options { segment_bytes: 64 << 10, sync: true };
        let store = backend::Options::default();
        Self::start_with(&Disk { fs, wal, store }, config)
    }

    pub(crate) fn start_with(disk: &Disk, config: Config) -> Self {
        let millis = Arc::new(AtomicU64::new(1));
        let member = Member::start(config, disk, Arc::clone(&millis), None);
        let mut single = Self { member: member.expect("the disk works"), millis };
        single.settle();
        single
    }

    /// Starts a member, puts the key `key`, and then makes all reads of the store's files fail.
    pub(crate) fn start_with_unreadable_store() -> Self {
        let disk = MemFs::new();
        let config = Config { data_dir: "/data".into(), ..Config::default() };
        let mut single = Self::start_on(Arc::new(disk.clone()), config);
        single.put("key", "value");
        single.sync_store();
        let store = &single.member.shared().dirs.store;
        for name in disk.read_dir(store).expect("a directory") {
            disk.fail_reads(&store.join(name));
        }
        single
    }

    pub(crate) fn settle(&mut self) {
        self.member.settle().expect("the disk works");
    }

    pub(crate) fn run(&mut self, stage: Stage) -> super::StepEffects {
        self.member.run(stage).expect("the disk works")
    }

    /// Replaces the store with a database, as if another member had sent it. The driver does not know of this snapshot,
    /// so it must not run afterwards.
    pub(crate) fn install(&mut self, database: &[u8], metadata: SnapshotMetadata) {
        let message = self.receive(database, Snapshot { data: None, metadata: Some(metadata) });
        self.member.apply().run(vec![message]).expect("the disk works");
    }

    /// Applies entries that are not in the log.
    pub(crate) fn apply(&mut self, entries: Vec<Entry>) -> Result<(), Fatal> {
        self.member.apply().run(vec![Message { entries, ..Message::default() }])
    }

    /// Writes a snapshot to the log, as if another member had sent it, but does not install it in the store. This is
    /// the state of a member that crashes between these two steps.
    pub(crate) fn log_snapshot(&mut self, database: &[u8], snapshot: Snapshot) {
        let message = self.receive(database, snapshot);
        lock(&self.member.parts.stages.log).run(vec![message]).expect("the disk works");
    }

    /// Saves `database` as the received database of `snapshot`. Returns the message that passes the snapshot to the log
    /// or apply stage.
    fn receive(&mut self, database: &[u8], snapshot: Snapshot) -> Message {
        let (index, term) = (snapshot.index(), snapshot.term());
        self.member.receive_database(&mut &*database, index).expect("it is valid");
        let (term, commit, snapshot) = (Some(term), Some(index), Some(snapshot));
        Message { snapshot, term, vote: Some(0), commit, ..Message::default() }
    }

    /// Sends a request, and runs no stage.
    pub(crate) fn submit(&self, request: InternalRaftRequest) -> Receiver<RequestResult> {
        let (sender, result) = sync_channel(1);
        let waiter = move |outcome: crate::shared::waiters::Outcome| {
            sender.send(outcome.answer).expect("the test waits")
        };
        self.member.submit(request, Box::new(waiter));
        result
    }

    /// Sends a request, and runs all stages until it is applied.
    pub(crate) fn propose(&mut self, request: InternalRaftRequest) -> RequestResult {
        let result = self.submit(request);
        self.settle();
        result.try_recv().expect("it was applied")
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) {
        self.propose(put(key, value)).expect("the request is valid");
    }

    /// Compacts everything except the latest values.
    pub(crate) fn compact(&mut self) {
        self.propose(self.compaction()).expect("there is such a revision");
    }

    /// Starts the same compaction as [`SingleMember::compact`], but runs only the driver. The driver writes and
    /// applies the request inline. Any work that the compaction leaves for other stages is still pending afterwards.
    pub(crate) fn start_compaction(&mut self) {
        let result = self.submit(self.compaction());
        while self.member.has_work(Stage::Driver) {
            self.run(Stage::Driver);
        }
        result.try_recv().expect("it was applied").expect("there is such a revision");
    }

    fn compaction(&self) -> InternalRaftRequest {
        let revision = mvcc::Read::revision(&self.member.view());
        let compaction = Some(CompactionRequest { revision, physical: false });
        InternalRaftRequest { compaction, ..InternalRaftRequest::default() }
    }

    /// Returns true if the member can send messages to the member `id`. Discards the messages that wait to be sent.
    pub(crate) fn is_connected_to(&self, id: u64) -> bool {
        let peers = &self.member.parts.peers;
        peers.send(vec![Message { to: Some(id), ..Message::default() }]);
        !peers.take().is_empty()
    }

    /// Checks the leases, and returns the ids of those that remain.
    pub(crate) fn expire_leases(&mut self) -> Vec<i64> {
        self.run(Stage::Leases);
        self.settle();
        self.member.shared().expiry().ids_by_deadline()
    }

    /// Lets time pass as if the process ran.
    pub(crate) fn advance_clock(&self, time: Duration) {
        self.pause(time);
        let shared = self.member.shared();
        shared.expiry().expect_check(shared.now(), Duration::MAX);
    }

    /// Lets time pass as if the process were stopped.
    pub(crate) fn pause(&self, time: Duration) {
        let millis = u64::try_from(time.as_millis()).expect("a short time");
        self.millis.fetch_add(millis, Ordering::Relaxed);
    }

    /// Writes all applied entries to the store's files.
    pub(crate) fn sync_store(&mut self) {
        while self.member.store_synced() < self.member.applied() {
            self.advance_clock(Duration::from_millis(100));
            self.run(Stage::Store);
        }
    }

    /// Returns a `Server` with this member's state, for tests of functions that need one, such as background tasks.
    /// This member has no connections, threads or tasks, so the result takes those of `running`, any other member.
    pub(crate) fn handle(&self, running: &Server) -> Server {
        Server { shared: Arc::clone(self.member.shared()), ..running.clone() }
    }

    pub(crate) fn with_store<T>(&self, action: impl FnOnce(&mut StoreStage) -> T) -> T {
        action(lock(&self.member.store.0).as_mut().expect("the member has a store"))
    }

    pub(crate) fn store_requests(&self) -> &WakingSender<StoreRequest> {
        &self.member.parts.task_channels.store
    }
}

/// The connections of a member without peers.
#[derive(Clone)]
pub(crate) struct NoPeers;

impl Peers for NoPeers {
    fn send(&self, _: Vec<Message>) {}
    fn send_snapshot(&self, _: Message) {}
    fn cancel_snapshots_before(&self, _: u64) {}
    fn add(&self, _: u64, _: &[String]) {}
    fn add_remote(&self, _: u64, _: &[String]) {}
    fn remove(&self, _: u64) {}
}

/// Returns the stages and channels of a member with its disk in memory, for tests that run its threads.
pub(crate) fn parts<P: Peers>(config: Config, fs: &MemFs, peers: P) -> Parts<P> {
    let disk = Disk {
        fs: Arc::new(fs.clone()),
        wal: wal::Options { segment_bytes: 4096, sync: true },
        store: backend::Options::default(),
    };
    let metrics = Arc::default();
    let dirs = Member::dirs(&config, &disk, &metrics);
    let booted = open_intact(&config, dirs, None, 1).expect("the disk works");
    let clock = Clock::Simulated(Arc::new(AtomicU64::new(1)));
    // The 1 next to the clock is the member's start time in Unix milliseconds, from which request ids are derived.
    assemble(Process { config, metrics, clock, started_unix_millis: 1 }, booted, |_| peers)
}

/// Returns the hash of a password, as requests contain it.
pub(crate) fn hashed(password: &str) -> String {
    // 4 is the lowest cost of bcrypt.
    STANDARD.encode(auth::hash_password(password, 4).expect("it is short"))
}

/// Returns the requests that enable authentication. The password of root is `word`.
pub(crate) fn enable_auth() -> [InternalRaftRequest; 3] {
    let root = || auth::ROOT.to_owned();
    let hashed_password = hashed("word");
    let add = AuthUserAddRequest { name: root(), hashed_password, ..<_>::default() };
    let grant = AuthUserGrantRoleRequest { user: root(), role: root() };
    [
        InternalRaftRequest { auth_user_add: Some(add), ..<_>::default() },
        InternalRaftRequest { auth_user_grant_role: Some(grant), ..<_>::default() },
        InternalRaftRequest { auth_enable: Some(AuthEnableRequest {}), ..<_>::default() },
    ]
}

/// Returns the request to put a key.
pub(crate) fn put(key: &str, value: &str) -> InternalRaftRequest {
    let (key, value) = (key.to_owned().into(), value.to_owned().into());
    let put = Some(PutRequest { key, value, ..PutRequest::default() });
    InternalRaftRequest { put, ..InternalRaftRequest::default() }
}
