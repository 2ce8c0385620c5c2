//! [`Shared`]: the state that all stages and tasks of a member share, and the senders of its queues. `assemble.rs`
//! creates it.

pub(crate) mod apply_lag;
pub(crate) mod change_observer;
mod comparison;
pub(crate) mod deferred_reads;
pub(crate) mod due_raise;
mod history;
pub(crate) mod ids;
pub(crate) mod lease_audit;
pub(crate) mod lease_owners;
pub(crate) mod log_file;
pub(crate) mod permitted_promotions;
pub(crate) mod rejected_requests;
mod removal;
pub(crate) mod service;
pub(crate) mod waiters;

use crate::booted::Booted;
use crate::config::Config;
use crate::credentials::state::Users;
use crate::damage::records::RecordRepair;
use crate::damage::repairs::Repairs;
use crate::data_dir::Dirs;
use crate::log_storage::LogStorage;
use crate::metrics::Metrics;
use crate::queues::driver::RaftState;
use crate::queues::inputs::{ApplyRequest, Inbox};
use crate::queues::wakeup::WakingSender;
use crate::sync::{Mutex, MutexGuard, lock};
use crate::times::Times;
use crate::v2_keys::{JoinGate, V2Keys};
use api::etcdserverpb::{AlarmMember, AlarmType};
use apply_lag::ApplyLag;
use comparison::Comparison;
use deferred_reads::DeferredReads;
use due_raise::DueRaise;
use history::History;
use ids::IdGenerator;
use lease::Expiry;
use lease_audit::LeaseAudit;
use lease_owners::LeaseOwners;
use lineage::Guard;
use log_file::LogFile;
use member::Cluster;
use parking_lot::RwLock;
use permitted_promotions::PermittedPromotions;
use raft::RawNode;
use rejected_requests::RejectedRequests;
use removal::Removal;
use service::PublishedService;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};
use waiters::Waiters;

/// The state that all stages and tasks of a member share. A new subsystem gets one field, and keeps its functions in its
/// own module. `cargo xtask tidy` limits the public fields, and the files with methods.
pub(crate) struct Shared {
    pub id: u64,
    pub cluster_id: u64,
    pub config: Config,
    pub dirs: Dirs,
    pub metrics: Arc<Metrics>,
    pub life: Life,
    pub queues: Queues,
    pub requests: Requests,
    /// The callbacks of proposals and linearizable reads that wait for their result.
    pub waiters: Waiters,
    pub raft: Arc<PublishedRaftState>,
    /// Index of the last entry that is applied and visible.
    pub applied: watch::Sender<u64>,
    /// The source of read-only views of the keys. A new view shows the last applied state.
    pub views: mvcc::Views,
    /// The revision of the last complete compaction; -1 while the member completes a compaction that its last stop or
    /// crash interrupted.
    pub compacted: watch::Sender<i64>,
    pub snapshots: Snapshots,
    /// Requests that were rejected because the store is full. They get their response once the NOSPACE alarm is active.
    pub rejected_for_space: RejectedRequests,
    /// Receives the damage that is found in the directories.
    pub repairs: Arc<Repairs>,
    pub record_repair: Arc<RecordRepair>,
    pub comparison: Comparison,
    pub history: History,
    pub due_raise: DueRaise,
    pub changes: Changes,
    pub removal: Removal,
    /// The keys and creators of revoked leases, for an audit log.
    pub lease_audit: Arc<LeaseAudit>,
    pub lease_owners: RwLock<LeaseOwners>,
    pub users: Users,
    pub times: Times,
    pub v2_keys: V2Keys,
    pub join_gate: JoinGate,
    pub backup: Option<Arc<backup::Feed>>,
    /// Reads the files of the store. It is replaced when this member installs a snapshot from the leader.
    reader: RwLock<backend::Reader>,
    /// The remaining times of leases, which only the leader measures. Lock it for one lookup at a time, because
    /// renewals wait for the lock.
    expiry: Mutex<Expiry>,
    /// The members, as last applied.
    cluster: RwLock<Arc<Cluster>>,
    /// Whether this member is a learner, as last applied.
    learner: AtomicBool,
    /// The active alarms, as last applied.
    alarms: RwLock<Arc<Vec<AlarmMember>>>,
    rules_version: AtomicU64,
    clock: Clock,
}

/// The events that start and end the service of a member.
#[derive(Default)]
pub(crate) struct Life {
    /// Whether the member has announced its name and URLs to the cluster in a log entry since it started
    /// (`Server::ready`).
    pub ready: watch::Sender<bool>,
    /// Becomes true when the member stops.
    pub stopping: watch::Sender<bool>,
    /// The service also ends if this file is deleted.
    pub log_file: Arc<LogFile>,
}

/// The input queues of the stages.
pub(crate) struct Queues {
    pub driver: Inbox,
    /// For requests other than entries.
    pub apply: WakingSender<ApplyRequest>,
}

/// The parts of a member that come from its process, and not from its disk.
pub(crate) struct Process {
    pub config: Config,
    pub metrics: Arc<Metrics>,
    pub clock: Clock,
    /// The ids of requests are derived from it.
    pub started_unix_millis: u64,
}

/// The state that a request needs on its way into the log.
pub(crate) struct Requests {
    /// Generates the ids of requests and leases.
    pub ids: IdGenerator,
    pub deferred_reads: Arc<DeferredReads>,
    /// Decides whether the apply stage lags so much that new requests are rejected.
    pub apply_lag: ApplyLag,
}

/// The state of membership changes that no client has requested.
#[derive(Default)]
pub(crate) struct Changes {
    /// The audit log's callback.
    pub observer: OnceLock<change_observer::Observer>,
    pub promotions: PermittedPromotions,
}

/// The snapshots that this member has written and received.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    /// Index of the last snapshot that this member has written.
    pub last_index: AtomicU64,
    /// Index of the last snapshot that this member received from a leader and installed; 0 if there is none.
    pub installed: AtomicU64,
    /// Bytes of the entries applied since the start.
    pub applied_bytes: AtomicU64,
    /// Their number at `last_index`.
    pub applied_bytes_at_last: AtomicU64,
    /// Notifies the task for snapshots when the next snapshot is due.
    pub next_due: Notify,
    /// Notifies that task of an old store, which may remain to be removed.
    pub store_replaced: Notify,
    /// Each transfer to this member holds a clone.
    pub receiving: Arc<()>,
}

/// The source of a member's time.
#[derive(Debug, Clone)]
pub(crate) enum Clock {
    /// The machine's clock, as the time since the start of the member.
    Since(Instant),
    /// Milliseconds that a simulation sets.
    #[cfg(any(test, feature = "stages"))]
    Simulated(Arc<AtomicU64>),
}

impl Clock {
    fn now(&self) -> Duration {
        match self {
            Clock::Since(started) => started.elapsed(),
            #[cfg(any(test, feature = "stages"))]
            Clock::Simulated(millis) => Duration::from_millis(millis.load(Ordering::Relaxed)),
        }
    }

    fn unix_millis(&self) -> i64 {
        match self {
            Clock::Since(_) => crate::times::unix_millis(),
            #[cfg(any(test, feature = "stages"))]
            Clock::Simulated(millis) => millis.load(Ordering::Relaxed).cast_signed(),
        }
    }
}

/// The state of raft that the driver shares with the member's other stages and tasks.
#[derive(Debug, Default)]
pub(crate) struct PublishedRaftState {
    pub term: AtomicU64,
    pub committed: AtomicU64,
    pub last_index: AtomicU64,
    /// The leader's id; 0 if there is none.
    pub lead: watch::Sender<u64>,
    /// The time at which this member last lost its leader.
    pub leader_lost_at: Mutex<Option<Instant>>,
    /// Whether this member is the leader.
    pub leads: AtomicBool,
    /// Whether this member is the leader and the only member, and has applied all entries that were committed in
    /// earlier terms or while there were other members. A linearizable read then needs no read index.
    /// Unlike `RawNode::is_single_voter_leader`, this flag is false if the cluster has a learner.
    pub has_local_reads: AtomicBool,
    pub service: PublishedService,
    /// The causes for which writes can fail here, for messages: see [`RaftState`].
    pub has_backlog: AtomicBool,
    pub waits_for_progress: AtomicBool,
    /// [`RaftState::waits_since`] in milliseconds, or 0.
    pub waits_since: AtomicU64,
    /// The voter to which this member would transfer its leadership, or 0.
    pub successor: AtomicU64,
    /// When and why this member last gave way to another leader by itself.
    pub gave_way: Mutex<Option<(Duration, String)>>,
}

impl PublishedRaftState {
    pub(crate) fn is_log_deleted(&self) -> bool {
        self.service.get().is_log_deleted()
    }

    /// Returns the initial state: the commit index from the log, and defaults in all other fields.
    pub(crate) fn of(raw: &RawNode<LogStorage>) -> Self {
        let committed = AtomicU64::new(raw.basic_status().hard_state.commit());
        Self { committed, ..Self::default() }
    }

    pub(crate) fn set_service(&self, state: RaftState) {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX).max(1);
        self.waits_since.store(state.waits_since.map_or(0, millis), Ordering::Relaxed);
        self.has_backlog.store(state.has_backlog, Ordering::Release);
        self.waits_for_progress.store(state.waits_for_progress, Ordering::Release);
        self.service.update(state);
    }
}

impl Shared {
    /// Creates the shared state from the content of the store.
    pub(crate) fn new(
        process: Process,
        booted: &Booted,
        guard: Guard,
        repairs: Arc<Repairs>,
        queues: Queues,
    ) -> Self {
        let Process { config, metrics, clock, started_unix_millis } = process;
        let ids = IdGenerator::new(booted.id, started_unix_millis);
        let (id, machine) = (booted.id, &booted.restored.machine);
        let mvcc = machine.mvcc();
        // -1 means that no compaction is known to be complete. The apply stage continues a compaction that a stop or a
        // crash has interrupted, and publishes its revision when it is complete.
        let compacted = if mvcc.is_compacting() { -1 } else { mvcc.compact_revision() };
        metrics.stages.set_threshold(config.requests.warning_request);
        let mut expiry =
            Expiry::new(lease::Options { checkpoints: config.requests.lease_checkpoints });
        expiry.load(machine.lessor().list());
        let record_repair = Arc::new(RecordRepair::new(&repairs, config.repair));
        record_repair.has_peers.store(machine.cluster().members().len() > 1, Ordering::Relaxed);
        record_repair.attach(&booted.restored.reader);
        let restored_revision =
            if config.bootstrap.has_revision_floor { guard.record().restored_revision } else { 0 };
        Self {
            id,
            due_raise: DueRaise::new(restored_revision),
            repairs,
            record_repair,
            cluster_id: booted.cluster_id,
            waiters: Waiters::new(Arc::clone(&metrics)),
            rules_version: AtomicU64::new(1),
            views: booted.restored.views.clone(),
            reader: RwLock::new(booted.restored.reader.clone()),
            raft: Arc::new(PublishedRaftState::of(&booted.raw)),
            applied: watch::Sender::new(booted.applied),
            snapshots: Snapshots::default(),
            queues,
            requests: Requests {
                ids,
                deferred_reads: Arc::default(),
                apply_lag: ApplyLag::default(),
            },
            comparison: Comparison::new(machine.may_lack_permission_checks()),
            compacted: watch::Sender::new(compacted),
            expiry: Mutex::new(expiry),
            lease_audit: Arc::default(),
            lease_owners: LeaseOwners::of(machine.lessor()).into(),
            changes: Changes::default(),
            learner: AtomicBool::new(
                machine.cluster().member(id).is_some_and(|own| own.is_learner),
            ),
            cluster: RwLock::new(Arc::clone(machine.shared_cluster())),
            alarms: RwLock::new(Arc::new(machine.alarms().list(AlarmType::None as i32))),
            rejected_for_space: RejectedRequests::default(),
            times: Times::default(),
            v2_keys: V2Keys::load(&booted.dirs),
            join_gate: JoinGate::default(),
            backup: config.backup.clone().map(|settings| {
                let clock = clock.clone();
                Arc::new(backup::Feed::new(id, settings, move || backup::Now {
                    monotonic: clock.now(),
                    unix_millis: clock.unix_millis(),
                }))
            }),
            users: Users::new(machine.auth(), config.auth.token_ttl),
            history: History::new(guard),
            clock,
            removal: Removal::default(),
            life: Life::default(),
            dirs: booted.dirs.clone(),
            config,
            metrics,
        }
    }

    /// Stops accepting requests because the member was removed from the cluster. The member exits later
    /// ([`crate::tasks::own_removal`]).
    pub(crate) fn leave(&self) {
        self.waiters.reject_new();
        self.removal.leave();
    }

    /// Returns true if this member confirms to the member `id` that it was removed. A learner does not, because it can
    /// know of the commit before any remaining voter.
    pub(crate) fn confirms_removal_of(&self, id: u64) -> bool {
        self.cluster().is_removed(id) && !self.is_learner()
    }

    /// Handles a voter's confirmation that this member was removed. This member may never receive the commit itself.
    pub(crate) fn own_removal_confirmed(&self) {
        self.leave();
        let requests = self.removal.take_requests();
        self.waiters
            .complete(|| self.now(), requests.into_iter().map(|id| (id, Ok(apply::Reply::Done))));
        self.removal.confirm(self.now());
    }

    /// Stops a member that was removed from the cluster. Compat: the log texts are etcd's, because users search for
    /// them.
    pub(crate) fn stop_removed(&self) {
        let error = "the member has been permanently removed from the cluster";
        // Manual (start): The member was removed with `etcdctl member remove`.
        // Remedy: Delete its data directory.
        tracing::warn!(error, "server error");
        // Manual: like "server error".
        tracing::warn!("data-dir used by this member must be removed");
        self.leave();
        self.stop();
    }

    /// Notifies all tasks that the member stops, and fails all waiting requests.
    pub(crate) fn stop(&self) {
        self.life.stopping.send_replace(true);
        self.waiters.close(self.now());
        self.rejected_for_space.close();
    }

    pub(crate) fn auth(&self) -> Arc<auth::AuthStore> {
        self.users.store()
    }

    pub(crate) fn applied_index(&self) -> u64 {
        *self.applied.borrow()
    }

    pub(crate) fn term(&self) -> u64 {
        self.raft.term.load(Ordering::Relaxed)
    }

    /// Returns the commit index, which is never lower than the applied index.
    pub(crate) fn committed(&self) -> u64 {
        // The apply stage can be ahead of `raft.committed`, because the driver's thread publishes that index later.
        self.raft.committed.load(Ordering::Acquire).max(self.applied_index())
    }

    pub(crate) fn leads(&self) -> bool {
        self.raft.leads.load(Ordering::Acquire)
    }

    pub(crate) fn is_learner(&self) -> bool {
        self.learner.load(Ordering::Acquire)
    }

    pub(crate) fn set_learner(&self, is_learner: bool) {
        self.learner.store(is_learner, Ordering::Release);
    }

    /// See [`Server::rules_version`](crate::Server::rules_version).
    pub(crate) fn rules_version(&self) -> u64 {
        self.rules_version.load(Ordering::Acquire)
    }

    pub(crate) fn rules_changed(&self) {
        self.rules_version.fetch_add(1, Ordering::Release);
    }

    pub(crate) fn cluster(&self) -> Arc<Cluster> {
        Arc::clone(&self.cluster.read())
    }

    pub(crate) fn alarms(&self) -> Arc<Vec<AlarmMember>> {
        Arc::clone(&self.alarms.read())
    }

    /// Publishes members and alarms, if they have changed.
    pub(crate) fn publish_cluster(&self, machine: &apply::StateMachine) {
        let alarms = machine.alarms().list(AlarmType::None as i32);
        if **self.alarms() != *alarms {
            self.metrics.add_alarms(&alarms);
            let mut published = self.alarms.write();
            *published = Arc::<Vec<AlarmMember>>::new(alarms);
        }
        if !Arc::ptr_eq(&self.cluster(), machine.shared_cluster()) {
            let mut published = self.cluster.write();
            let own = machine.cluster().member(self.id);
            self.record_repair
                .has_peers
                .store(machine.cluster().members().len() > 1, Ordering::Relaxed);
            self.set_learner(own.is_some_and(|own| own.is_learner));
            *published = Arc::clone(machine.shared_cluster());
        }
    }

    pub(crate) fn reader(&self) -> backend::Reader {
        self.reader.read().clone()
    }

    pub(crate) fn replace_reader(&self, reader: backend::Reader) {
        self.record_repair.attach(&reader);
        *self.reader.write() = reader;
    }

    /// Returns the size of the store's files in bytes.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.reader.read().file_bytes()
    }

    /// See [`backend::Reader::size_bytes`].
    pub(crate) fn size_bytes(&self) -> u64 {
        self.reader.read().size_bytes()
    }

    /// See [`backend::Reader::has_space`].
    pub(crate) fn has_space(&self, bytes: u64, quota: u64) -> bool {
        self.reader.read().has_space(bytes, quota)
    }

    /// See [`backend::Reader::is_making_room`].
    pub(crate) fn is_making_room(&self) -> bool {
        self.config.store.quota_bytes.is_some_and(|quota| self.reader.read().is_making_room(quota))
    }

    /// Returns true if the store cannot grow by a tenth, because of its quota or its disk. Work that delays the freeing of
    /// space then waits, or is omitted. Blocks.
    pub(crate) fn is_space_short(&self) -> bool {
        let size = self.file_bytes();
        let below_quota = self.config.store.quota_bytes.map(|quota| quota.saturating_sub(size));
        let on_disk = self.dirs.store_fs.free_bytes(&self.dirs.store);
        [below_quota, on_disk].into_iter().flatten().any(|free| free < size / 10)
    }

    /// Returns the sizes of the store and of its parts.
    pub(crate) fn usage(&self) -> backend::Usage {
        self.reader.read().usage()
    }

    pub(crate) fn expiry(&self) -> MutexGuard<'_, Expiry> {
        lock(&self.expiry)
    }

    /// Returns the number of leases, or `None` if their times are locked.
    pub(crate) fn try_lease_count(&self) -> Option<usize> {
        self.expiry.try_lock().ok().map(|expiry| expiry.count())
    }

    /// Locks the times of the leases, and returns them with the present time. Pauses of the process are skipped.
    pub(crate) fn expiry_now(&self) -> (MutexGuard<'_, Expiry>, Duration) {
        let (mut expiry, now) = (self.expiry(), self.now());
        if let Some(pause) = expiry.skip_pause(now).filter(|_| expiry.count() > 0) {
            let pause = go::format_duration(pause);
            tracing::info!(
                pause,
                "the process was paused; this time does not count against leases"
            );
        }
        (expiry, now)
    }

    /// Waits until the member's clock shows `time`. A simulation must poll again after it advances the clock.
    pub(crate) async fn sleep_until(&self, time: Duration) {
        match &self.clock {
            Clock::Since(_) => tokio::time::sleep(time.saturating_sub(self.now())).await,
            #[cfg(any(test, feature = "stages"))]
            Clock::Simulated(_) => {
                use std::task::Poll::{Pending, Ready};
                std::future::poll_fn(|_| if self.now() < time { Pending } else { Ready(()) }).await;
            }
        }
    }

    /// Returns the time on the member's clock.
    pub(crate) fn now(&self) -> Duration {
        self.clock.now()
    }

    #[cfg(test)]
    pub(crate) fn advance_clock(&self, millis: u64) {
        let Clock::Simulated(clock) = &self.clock else { panic!("the clock is not simulated") };
        clock.fetch_add(millis, Ordering::Relaxed);
    }

    #[cfg(test)]
    pub(crate) fn set_cluster(&self, cluster: Cluster) {
        *self.cluster.write() = Arc::new(cluster);
    }

    /// Waits until the entry with this index is applied and visible. The wait continues after the member has stopped,
    /// so the caller needs a timeout.
    pub(crate) async fn wait_applied(&self, index: u64) {
        // This cannot fail, because the sender lives as long as the member.
        let _ = self.applied.subscribe().wait_for(|applied| *applied >= index).await;
    }
}
