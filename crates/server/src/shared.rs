//! [`Shared`]: the state that all stages and tasks of a member share, and the senders of its queues. `assemble.rs`
//! creates it.

use crate::boot::bootstrap::Booted;
use crate::data_dir::Dirs;
use crate::leases::audit::LeaseAudit;
use crate::metrics::Metrics;
use crate::repair::records::RecordRepair;
use crate::requests::apply_lag::ApplyLag;
use crate::requests::change_observer;
use crate::requests::deferred_reads::DeferredReads;
use crate::requests::ids::IdGenerator;
use crate::requests::permitted_promotions::PermittedPromotions;
use crate::requests::rejected_requests::RejectedRequests;
use crate::requests::waiters::Waiters;
use crate::stages::inputs::{ApplyRequest, Inbox};
use crate::stages::wakeup::WakingSender;
use crate::sync::{Mutex, MutexGuard, lock};
use crate::times::Times;
use crate::users::state::Users;
use crate::{Config, Repairs};
use api::etcdserverpb::{AlarmMember, AlarmType};
use lease::Expiry;
use lineage::Guard;
use member::Cluster;
use parking_lot::RwLock;
use raft::{MemoryStorage, RawNode};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, watch};

/// The state that all stages and tasks of a member share.
pub(crate) struct Shared {
    pub id: u64,
    pub cluster_id: u64,
    pub config: Config,
    pub dirs: Dirs,
    /// Receives the damage that is found in the directories.
    pub repairs: Arc<Repairs>,
    pub metrics: Arc<Metrics>,
    /// Generates the ids of requests and leases.
    pub ids: IdGenerator,
    /// The callbacks of proposals and linearizable reads that wait for their result.
    pub waiters: Waiters,
    pub deferred_reads: Arc<DeferredReads>,
    /// See [`Server::rules_version`](crate::Server::rules_version).
    pub rules_version: AtomicU64,
    /// Decides whether the apply stage lags so much that new requests are rejected.
    pub apply_lag: ApplyLag,
    /// The input queue of the driver, which is the stage that runs raft.
    pub inbox: Inbox,
    /// The queue of the apply stage for requests other than entries.
    pub apply: WakingSender<ApplyRequest>,
    /// The source of read-only views of the keys. A new view shows the last applied state.
    pub views: mvcc::Views,
    /// Reads the files of the store. It is replaced when this member installs a snapshot from the leader.
    reader: RwLock<backend::Reader>,
    pub record_repair: Arc<RecordRepair>,
    pub raft: Arc<PublishedRaftState>,
    /// Index of the last entry that is applied and visible.
    pub applied: watch::Sender<u64>,
    /// Bytes of the entries applied since the start.
    pub applied_bytes: AtomicU64,
    pub last_snapshot: LastSnapshot,
    /// Index of the last snapshot that this member received from a leader and installed; 0 if there is none.
    pub installed: AtomicU64,
    /// The leader's id; 0 if there is none.
    pub lead: watch::Sender<u64>,
    /// The time at which this member last lost its leader.
    pub leader_lost_at: Mutex<Option<Instant>>,
    /// True while the store may contain writes that were applied without a permission check. The first version of
    /// Quorate applied such writes, while the other members rejected them. The member serves no clients until it has
    /// compared its keys with theirs (`corruption/unchecked.rs`).
    pub unchecked: watch::Sender<bool>,
    /// Requests a comparison with the other members, from this revision on (`corruption/states.rs`).
    pub suspected_from: watch::Sender<i64>,
    /// Whether the member has announced its name and URLs to the cluster in a log entry since it started
    /// (`Server::ready`).
    pub ready: watch::Sender<bool>,
    /// The revision of the last complete compaction; -1 while the member completes a compaction that its last stop or
    /// crash interrupted.
    pub compacted: watch::Sender<i64>,
    /// The remaining times of leases, which only the leader measures. Lock it for one lookup at a time, because
    /// renewals wait for the lock.
    expiry: Mutex<Expiry>,
    /// The keys and creators of revoked leases, for an audit log.
    pub lease_audit: Arc<LeaseAudit>,
    /// The audit log's callback for membership changes that no client has requested.
    pub change_observer: OnceLock<change_observer::Observer>,
    pub promotions: PermittedPromotions,
    /// The members, as last applied.
    cluster: RwLock<Arc<Cluster>>,
    /// Whether this member is a learner, as last applied.
    pub learner: AtomicBool,
    /// The active alarms, as last applied.
    alarms: RwLock<Arc<Vec<AlarmMember>>>,
    /// Requests that were rejected because the store is full. They get their response once the NOSPACE alarm is active.
    pub rejected_for_space: RejectedRequests,
    /// The size of the store when it last rejected a request.
    pub bytes_at_rejection: AtomicU64,
    pub users: Users,
    pub times: Times,
    pub backup: Option<Arc<backup::Feed>>,
    /// Decides with which peers the member exchanges raft messages.
    pub guard: Mutex<Guard>,
    /// Wakes the task of the guard.
    pub guard_has_work: Notify,
    /// Whether the member has made its last change to the data directory. Locked while the guard's record is written.
    pub is_directory_closed: Mutex<bool>,
    clock: Clock,
    /// Becomes true when the member learns that it was removed from the cluster.
    pub leaving: watch::Sender<bool>,
    /// The time at which a voter has confirmed that this member was removed (`tasks/own_removal.rs`).
    pub removal_confirmed_at: OnceLock<Duration>,
    /// The ids of the requests to remove this member, which wait for that confirmation.
    pub own_removals: Mutex<Vec<u64>>,
    /// Becomes true when the member stops.
    pub stopping: watch::Sender<bool>,
}

/// The last snapshot that this member has written.
#[derive(Debug, Default)]
pub(crate) struct LastSnapshot {
    pub index: AtomicU64,
    /// The value of `Shared::applied_bytes` at that index.
    pub applied_bytes: AtomicU64,
    /// Notifies the task for snapshots when the next snapshot is due.
    pub next_due: Notify,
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
    /// Whether this member is the leader. `Shared::lead` has the leader's id.
    pub leads: AtomicBool,
    /// Whether this member is the leader and the only member, and has applied all entries that were committed in
    /// earlier terms or while there were other members. A linearizable read then needs no read index.
    /// Unlike `RawNode::is_single_voter_leader`, this flag is false if the cluster has a learner.
    pub has_local_reads: AtomicBool,
}

impl PublishedRaftState {
    /// Returns the initial state: the commit index from the log, and defaults in all other fields.
    pub(crate) fn of(raw: &RawNode<MemoryStorage>) -> Self {
        let committed = AtomicU64::new(raw.basic_status().hard_state.commit());
        Self { committed, ..Self::default() }
    }
}

impl Shared {
    /// Creates the shared state from the content of the store.
    pub(crate) fn new(
        config: Config,
        booted: &Booted,
        (guard, repairs): (Guard, Arc<Repairs>),
        metrics: Arc<Metrics>,
        (clock, ids): (Clock, IdGenerator),
        (inbox, apply): (Inbox, WakingSender<ApplyRequest>),
    ) -> Self {
        let (id, machine) = (booted.id, &booted.restored.machine);
        let mvcc = machine.mvcc();
        // -1 means that no compaction is known to be complete. The apply stage continues a compaction that a stop or a
        // crash has interrupted, and publishes its revision when it is complete.
        let compacted = if mvcc.is_compacting() { -1 } else { mvcc.compact_revision() };
        metrics.stages.set_threshold(config.warning_request);
        let mut expiry = Expiry::new(lease::Options { checkpoints: config.lease_checkpoints });
        expiry.load(machine.lessor().list());
        let record_repair = Arc::new(RecordRepair::new(&repairs, config.repair));
        record_repair.has_peers.store(machine.cluster().members().len() > 1, Ordering::Relaxed);
        record_repair.attach(&booted.restored.reader);
        Self {
            id,
            repairs,
            record_repair,
            cluster_id: booted.cluster_id,
            ids,
            waiters: Waiters::new(Arc::clone(&metrics)),
            deferred_reads: Arc::default(),
            rules_version: AtomicU64::new(1),
            apply_lag: ApplyLag::default(),
            inbox,
            apply,
            views: booted.restored.views.clone(),
            reader: RwLock::new(booted.restored.reader.clone()),
            raft: Arc::new(PublishedRaftState::of(&booted.raw)),
            applied: watch::Sender::new(booted.applied),
            applied_bytes: AtomicU64::new(0),
            last_snapshot: LastSnapshot::default(),
            installed: AtomicU64::new(0),
            lead: watch::Sender::new(0),
            leader_lost_at: Mutex::new(None),
            unchecked: watch::Sender::new(machine.may_lack_permission_checks()),
            suspected_from: watch::Sender::new(0),
            ready: watch::Sender::new(false),
            compacted: watch::Sender::new(compacted),
            expiry: Mutex::new(expiry),
            lease_audit: Arc::default(),
            change_observer: OnceLock::new(),
            promotions: PermittedPromotions::default(),
            learner: AtomicBool::new(
                machine.cluster().member(id).is_some_and(|own| own.is_learner),
            ),
            cluster: RwLock::new(Arc::new(machine.cluster().clone())),
            alarms: RwLock::new(Arc::new(machine.alarms().list(AlarmType::None as i32))),
            rejected_for_space: RejectedRequests::default(),
            bytes_at_rejection: AtomicU64::default(),
            times: Times::default(),
            backup: config.backup.clone().map(|settings| {
                let clock = clock.clone();
                Arc::new(backup::Feed::new(id, settings, move || backup::Now {
                    monotonic: clock.now(),
                    unix_millis: clock.unix_millis(),
                }))
            }),
            users: Users::new(machine.auth(), config.auth_token_ttl),
            guard: Mutex::new(guard),
            guard_has_work: Notify::new(),
            is_directory_closed: Mutex::new(false),
            clock,
            removal_confirmed_at: OnceLock::new(),
            own_removals: Mutex::new(Vec::new()),
            leaving: watch::Sender::new(false),
            stopping: watch::Sender::new(false),
            dirs: booted.dirs.clone(),
            config,
            metrics,
        }
    }

    /// Stops accepting requests because the member was removed from the cluster. The member exits later
    /// ([`crate::tasks::own_removal`]).
    pub(crate) fn leave(&self) {
        self.waiters.reject_new();
        self.leaving.send_replace(true);
    }

    /// Stops a member that was removed from the cluster. Compat: the log texts are etcd's, because users search for
    /// them.
    pub(crate) fn stop_removed(&self) {
        let error = "the member has been permanently removed from the cluster";
        tracing::warn!(error, "server error");
        tracing::warn!("data-dir used by this member must be removed");
        self.leave();
        self.stop();
    }

    /// Notifies all tasks that the member stops, and fails all waiting requests.
    pub(crate) fn stop(&self) {
        self.stopping.send_replace(true);
        self.waiters.close(self.now());
        self.rejected_for_space.close();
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
        if *self.cluster() != *machine.cluster() {
            let mut published = self.cluster.write();
            let own = machine.cluster().member(self.id);
            self.record_repair
                .has_peers
                .store(machine.cluster().members().len() > 1, Ordering::Relaxed);
            self.learner.store(own.is_some_and(|own| own.is_learner), Ordering::Release);
            *published = Arc::new(machine.cluster().clone());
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

    /// Returns the sizes of the store and of its parts.
    pub(crate) fn usage(&self) -> backend::Usage {
        self.reader.read().usage()
    }

    pub(crate) fn expiry(&self) -> MutexGuard<'_, Expiry> {
        lock(&self.expiry)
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
