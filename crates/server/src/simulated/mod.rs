//! A member on a single thread, for the simulator in `tests/sim` and for unit tests.
//!
//! The caller selects the next [`Stage`] to run, provides the time, and delivers the messages. The stages are connected
//! as in [`crate::Server`] (`assemble.rs`). This module is not part of the API, and changes with the stages.

use crate::assemble::Parts;
use crate::backup::{continuous, image};
use crate::data_dir::install;
use crate::error::{Error, Fatal};
use crate::leases::expiry::expire_leases;
use crate::queues::driver::Input;
use crate::queues::inputs::{ApplyRequest, Defragmentation, SnapshotState, WalSnapshot};
use crate::shared::Shared;
use crate::shared::waiters::Waiter;
use crate::stages::apply::ApplyStage;
use crate::stages::driver_loop::Turn;
use crate::stages::handlers::ApplyEventHandler;
use crate::stages::snapshot::{self, SavedSnapshot};
use crate::stages::stage::Stage as _;
use crate::stages::store::{OpenNext, StoreHandle, StoreStage};
use crate::sync::{Mutex, MutexGuard, lock};
use crate::users;
use crate::users::{Credentials, Identity};
use crate::watches::{WatchHandle, WatchOutbox};
use api::etcdserverpb::InternalRaftRequest;
use apply::{Image, StateMachine};
use backend::Step;
use mvcc::View;
use raftpb::{Entry, Message, MessageType, Snapshot};
use std::io;
use std::sync::Arc;
use task_set::TaskSet;
use tokio::sync::{mpsc, oneshot};

mod comparison;
mod history;
mod members;
mod records;
mod renewals;
mod repairs;
mod scrub;
mod starts;
mod task_set;
mod tasks;
#[cfg(test)]
pub(crate) mod testing;

pub use crate::boot::opening::Time;
pub use crate::corruption::{Digest, Verdict};
pub use crate::membership::callers::Caller;
pub use crate::membership::decisions::{KnownCluster, Reply as StartReply};
pub use crate::membership::join::{JoinedCluster, MemberList};
pub use crate::membership::neighbours::{ImageRefusal, ImageRequest, Neighbours, Refusal};
pub use crate::repair::records::Round as RecordsRound;
pub use crate::requests::admission::Admission;
use members::Mailbox;
pub use members::{Change, JoinResponse};
pub use renewals::RenewalRequest;
#[cfg(test)]
pub(crate) use starts::Isolated;
pub use starts::{Disk, Launch, Starting};
#[cfg(debug_assertions)]
pub use tasks::limit_backlog;

/// A unit of a member's work that the caller schedules. It is not the trait `Stage` of the module `stages`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Raft and the messages to peers.
    Driver,
    /// The log: one group of appends, the record of a local snapshot, or the preparation of the next segment.
    Log,
    /// The state machine: applies all available entries.
    Apply,
    /// Other requests to the apply stage, between two batches.
    ApplyRequests,
    /// A part of a compaction.
    Compaction,
    /// The watch streams: all available requests and changes.
    Watch,
    /// Lagging watchers: sends missed events to one of them.
    CatchUp,
    /// A step of a local snapshot, which allows the compaction of the log.
    Snapshot,
    /// The task that starts the timers of leases, revokes expired leases and proposes checkpoints.
    Leases,
    /// The renewals of leases that are in progress.
    Renewals,
    /// Writes the store's files and rewrites its segments; runs at intervals.
    Store,
    /// Requests that have timed out; runs at intervals.
    Waiters,
}

impl Stage {
    /// The event-driven stages, which run only if they have work. The remaining stages run at intervals.
    pub const WOKEN: [Stage; 10] = [
        Stage::Driver,
        Stage::Log,
        Stage::Apply,
        Stage::ApplyRequests,
        Stage::Compaction,
        Stage::Watch,
        Stage::CatchUp,
        Stage::Snapshot,
        Stage::Leases,
        Stage::Renewals,
    ];
}

/// The effects of a step that a simulation can count. They omit log and apply work that the driver runs inline.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StepEffects {
    /// Number of write requests that the log has processed.
    pub appends: usize,
    /// Whether a local snapshot was completed.
    pub snapshot_made: bool,
    /// Whether a snapshot from the leader was written to the log.
    pub snapshot_logged: bool,
    /// Whether a snapshot from the leader has replaced the store.
    pub snapshot_installed: bool,
    /// Whether the rewrite of a segment of the store was completed.
    pub rewrote_segment: bool,
}

/// The state of raft. `lead` is the leader's id, or 0 if there is none. `leads` is true if this member is the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "named as in raft")]
pub struct RaftState {
    pub term: u64,
    pub lead: u64,
    pub leads: bool,
    pub committed: u64,
    pub last_index: u64,
    pub applied: u64,
}

/// A member whose stages run on the caller's thread.
pub struct Member {
    parts: Parts<Mailbox>,
    store: StoreCell,
    snapshot_progress: SnapshotProgress,
    /// Messages with a snapshot for a peer that wait for the image of the store.
    pending_images: Vec<(Message, oneshot::Receiver<(Image, SnapshotState)>)>,
    /// Messages with a snapshot whose image is available, so that they can be sent.
    ready_images: Vec<(Message, Image)>,
    /// Whether the driver must run even if its queues are empty: after the start, after a tick, and after a step in
    /// which the driver did work of the log or apply stage inline, as it also does in a server.
    driver_must_run: bool,
    /// Whether a snapshot from the leader is in the log and not installed yet.
    installing: bool,
    /// The number of appends in the next step of the log, if [`Member::begin_sync`] has fixed it.
    syncing: Option<usize>,
    expiry: TaskSet,
    renewals: TaskSet,
    /// Index of the last entry that was applied before this start.
    start_index: u64,
}

impl std::fmt::Debug for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Member").field("id", &self.id()).finish_non_exhaustive()
    }
}

/// The step that a local snapshot waits for.
enum SnapshotProgress {
    /// No snapshot is in progress.
    Idle,
    /// Waits until the apply stage returns the state.
    Requested(oneshot::Receiver<SnapshotState>),
    /// Waits until the store is synced up to the index of the state.
    Syncing(SnapshotState),
    /// The snapshot file is written. Waits until the log has recorded it and unlocked its segments up to `lock_to`.
    Recording(SavedSnapshot, oneshot::Receiver<()>),
}

/// The stage that writes the store's files. It is closed and reopened when a received snapshot is installed.
#[derive(Clone)]
struct StoreCell(Arc<Mutex<Option<StoreStage>>>);

impl StoreHandle for StoreCell {
    fn replace(&mut self, next: &mut OpenNext<'_>) -> Result<(), Fatal> {
        let Some(old) = lock(&self.0).take() else { return Err(Fatal::Ended { stage: "store" }) };
        let closed_stage = old.close();
        let (flusher, compactor) = next()?;
        *lock(&self.0) = Some(closed_stage.open(flusher, compactor));
        Ok(())
    }

    fn defragment(&mut self, request: Defragmentation) {
        if let Some(stage) = &mut *lock(&self.0) {
            stage.defragment(request);
        }
    }
}

impl Member {
    fn from_parts(mut parts: Parts<Mailbox>) -> Self {
        let store = StoreCell(Arc::new(Mutex::new(parts.store.take())));
        let mut apply = lock(&parts.stages.apply);
        apply.store = Box::new(store.clone());
        let start_index = apply.machine.consistent_index();
        drop(apply);
        let terms = std::mem::replace(&mut parts.task_channels.terms, mpsc::channel(1).1);
        let mut expiry = TaskSet::default();
        expiry.spawn(expire_leases(Arc::clone(&parts.shared), terms));
        Self {
            parts,
            store,
            snapshot_progress: SnapshotProgress::Idle,
            pending_images: Vec::new(),
            ready_images: Vec::new(),
            driver_must_run: true,
            installing: false,
            syncing: None,
            expiry,
            renewals: TaskSet::default(),
            start_index,
        }
    }

    /// Returns the member's id.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.parts.shared.id
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.parts.shared
    }

    pub(crate) fn apply(&self) -> MutexGuard<'_, ApplyStage<ApplyEventHandler<Mailbox>>> {
        lock(&self.parts.stages.apply)
    }

    /// Returns true if a stage has work. Always true for the stages that run at intervals.
    #[must_use]
    pub fn has_work(&self, stage: Stage) -> bool {
        let (driver_channels, receivers) = (&self.parts.driver_channels, &self.parts.receivers);
        match stage {
            Stage::Driver => {
                self.driver_must_run
                    || !driver_channels.inputs.is_empty()
                    || !driver_channels.results.is_empty()
                    || self.parts.driver_loop.is_due()
            }
            Stage::Log => {
                !(receivers.appends.is_empty()
                    && receivers.wal_snapshots.is_empty()
                    && receivers.log_nudges.is_empty())
            }
            Stage::Apply => !receivers.applies.is_empty() || self.apply().can_resume(),
            Stage::ApplyRequests | Stage::Compaction if self.is_stalled() => false,
            Stage::ApplyRequests => !receivers.apply_requests.is_empty(),
            Stage::Compaction => self.apply().compacting,
            Stage::Watch => self.parts.hub.has_inputs(),
            Stage::CatchUp => self.parts.hub.has_lagging() && !self.view().reader().is_repairing(),
            Stage::Snapshot => match self.snapshot_progress {
                SnapshotProgress::Idle => snapshot::is_due(self.shared(), self.applied()),
                _ => true,
            },
            Stage::Leases => self.expiry.has_work(),
            Stage::Renewals => self.renewals.has_work(),
            Stage::Store | Stage::Waiters => true,
        }
    }

    /// Runs a step of a stage.
    ///
    /// # Errors
    /// Errors that end the member.
    pub fn run(&mut self, stage: Stage) -> Result<StepEffects, Fatal> {
        let mut effects = StepEffects::default();
        match stage {
            Stage::Driver => {
                let Parts { driver_loop, driver_channels: channels, stages, .. } = &mut self.parts;
                driver_loop.gather(channels);
                self.driver_must_run = driver_loop.run_turn(channels, stages)? == Turn::RanStage;
            }
            Stage::Log => self.run_log(&mut effects)?,
            Stage::Apply => {
                let messages: Vec<Message> = self.parts.receivers.applies.try_iter().collect();
                let installed =
                    || self.shared().snapshots.installed.load(std::sync::atomic::Ordering::Acquire);
                let before = installed();
                self.apply().run(messages)?;
                effects.snapshot_installed = installed() != before;
                self.installing &= !effects.snapshot_installed;
            }
            Stage::ApplyRequests if self.is_stalled() => {}
            Stage::ApplyRequests => self.handle_apply_requests(),
            Stage::Compaction => {
                while self.parts.receivers.apply_nudges.try_recv().is_ok() {} // They only wake a thread.
                self.apply().continue_compaction()?;
            }
            // The hub serves the watches. `None` means that no input was dequeued before.
            Stage::Watch => {
                self.parts.hub.process_inputs(None);
            }
            // The hub reads the latest view of the keys, which can include changes that are still in its queue.
            Stage::CatchUp => {
                self.parts.hub.catch_up();
            }
            Stage::Snapshot => effects.snapshot_made = self.make_snapshot()?,
            Stage::Leases => self.expiry.poll(),
            Stage::Renewals => self.renewals.poll(),
            Stage::Store => {
                if let Some(store) = &mut *lock(&self.store.0) {
                    store.write()?;
                    effects.rewrote_segment = matches!(store.rewrite()?, Step::Done { .. });
                }
            }
            Stage::Waiters => {
                self.shared().waiters.expire(self.shared().now());
            }
        }
        Ok(effects)
    }

    /// Runs the stages that [`Stage::WOKEN`] lists, until none of them has work left.
    ///
    /// # Errors
    /// Errors that end the member.
    pub fn settle(&mut self) -> Result<(), Fatal> {
        while let Some(stage) = Stage::WOKEN.into_iter().find(|stage| self.has_work(*stage)) {
            if stage == Stage::Snapshot {
                // This stage waits for the store.
                self.run(Stage::Store)?;
            }
            self.run(stage)?;
        }
        Ok(())
    }

    /// Leaves the appends that arrive from now on out of the next step of the log, as a sync that has begun does. Returns
    /// false if that step has no appends.
    pub fn begin_sync(&mut self) -> bool {
        *self.syncing.insert(self.parts.receivers.appends.len()) > 0
    }

    fn run_log(&mut self, effects: &mut StepEffects) -> Result<(), Fatal> {
        let (log, receivers) = (&self.parts.stages.log, &self.parts.receivers);
        let count = self.syncing.take().unwrap_or(usize::MAX);
        let messages: Vec<Message> = receivers.appends.try_iter().take(count).collect();
        effects.appends = messages.len();
        effects.snapshot_logged = messages.iter().any(|message| message.snapshot.is_some());
        self.installing |= effects.snapshot_logged;
        if !messages.is_empty() {
            lock(log).run(messages)?;
        } else if let Ok(snapshot) = receivers.wal_snapshots.try_recv() {
            lock(log).record(snapshot)?;
        } else if receivers.log_nudges.try_recv().is_ok() {
            lock(log).stage.idle()?;
        }
        Ok(())
    }

    fn handle_apply_requests(&mut self) {
        let requests: Vec<ApplyRequest> = self.parts.receivers.apply_requests.try_iter().collect();
        for request in requests {
            self.apply().handle_request(request);
        }
        for (mut message, mut reply) in std::mem::take(&mut self.pending_images) {
            match reply.try_recv() {
                Ok((image, state)) => {
                    image::replace_snapshot(&mut message, state);
                    self.ready_images.push((message, image));
                }
                Err(_) => self.pending_images.push((message, reply)),
            }
        }
    }

    /// Runs a step of a local snapshot. Returns true if the snapshot is complete.
    fn make_snapshot(&mut self) -> Result<bool, Fatal> {
        self.snapshot_progress =
            match std::mem::replace(&mut self.snapshot_progress, SnapshotProgress::Idle) {
                SnapshotProgress::Idle => {
                    let (reply, state) = oneshot::channel();
                    let sent = self.shared().queues.apply.send(ApplyRequest::Snapshot { reply });
                    sent.map_err(Fatal::ended("apply"))?;
                    SnapshotProgress::Requested(state)
                }
                SnapshotProgress::Requested(mut state) => match state.try_recv() {
                    Ok(state) => SnapshotProgress::Syncing(state),
                    Err(_) => SnapshotProgress::Requested(state),
                },
                SnapshotProgress::Syncing(state) => {
                    let synced = match &mut *lock(&self.store.0) {
                        Some(store) => store.sync()?,
                        None => return Err(Fatal::Ended { stage: "store" }),
                    };
                    match self.parts.snapshot_writer.save(&state, synced)? {
                        None => SnapshotProgress::Syncing(state),
                        Some(saved) => {
                            let (done, recorded) = oneshot::channel();
                            let (record, lock_to) = (saved.record.clone(), saved.lock_to);
                            let request = WalSnapshot { record, lock_to, done };
                            let sent = self.parts.task_channels.wal.try_send(request);
                            sent.map_err(Fatal::ended("wal"))?;
                            SnapshotProgress::Recording(saved, recorded)
                        }
                    }
                }
                SnapshotProgress::Recording(saved, mut recorded) => {
                    if recorded.try_recv().is_err() {
                        self.snapshot_progress = SnapshotProgress::Recording(saved, recorded);
                        return Ok(false);
                    }
                    self.parts.snapshot_writer.finish(saved);
                    self.parts.snapshot_writer.purge()?;
                    return Ok(true);
                }
            };
        Ok(false)
    }

    /// Advances raft's clock by one tick, and wakes the tasks that may wait for the member's clock.
    pub fn tick(&mut self) {
        self.parts.driver_loop.batch.push(Input::Tick);
        self.expiry.wake();
        self.renewals.wake();
        self.driver_must_run = true;
    }

    /// Receives the database of a snapshot. The caller must deliver the `MsgSnap` message afterwards.
    ///
    /// # Errors
    /// The database is incomplete or invalid.
    pub fn receive_database(&mut self, from: &mut dyn io::Read, index: u64) -> Result<(), Fatal> {
        install::receive_database(&self.shared().metrics, &self.shared().dirs, from, index)
    }

    fn send_to_driver(&self, input: Input) {
        // An input that does not fit into the queue is lost, as on a connection.
        let _ = self.shared().queues.driver.try_send(input);
    }

    /// Reports that a peer has responded to a probe.
    pub fn report_round_trip(&self, peer: u64, took: std::time::Duration) {
        self.send_to_driver(Input::RoundTrip { peer, took });
    }

    /// Returns the messages to other members, except for snapshots: [`Member::take_images`] returns those later.
    pub fn take_messages(&mut self) -> Vec<Message> {
        let (snapshots, messages): (Vec<_>, Vec<_>) = self
            .parts
            .peers
            .take()
            .into_iter()
            .partition(|message| message.r#type() == MessageType::MsgSnap);
        for message in snapshots {
            let (reply, image) = oneshot::channel();
            let sent = self.shared().queues.apply.send(ApplyRequest::Image { reply });
            assert!(sent.is_ok(), "the member owns the receiver");
            self.pending_images.push((message, image));
        }
        messages
    }

    /// Proposes a request for the log. Returns its id, or 0 if the apply stage lags or the request is too large.
    pub fn submit(&self, request: InternalRaftRequest, waiter: Waiter) -> u64 {
        self.shared().submit(request, waiter)
    }

    /// Proposes a request that only a leader may propose.
    pub fn submit_as_leader(&self, request: InternalRaftRequest, waiter: Waiter) -> u64 {
        self.shared().submit_as_leader(request, waiter)
    }

    /// Returns the user with these credentials, or `None` if this member must first apply more entries.
    ///
    /// # Errors
    /// As [`crate::Server::identify_now`].
    #[must_use]
    pub fn identify(&self, credentials: &Credentials) -> Option<Result<Identity, Error>> {
        users::identify_now(self.shared(), credentials)
    }

    /// Starts a linearizable read: calls the waiter once this member has all writes acknowledged before this call.
    pub fn confirm(&self, waiter: Waiter) {
        self.shared().submit_linearizable_read(waiter);
    }

    /// Returns the keys in their present state.
    #[must_use]
    pub fn view(&self) -> View {
        self.shared().views.latest()
    }

    /// Opens a watch stream without watchers.
    #[must_use]
    pub fn open_watch_stream(&self, outbox: Box<dyn WatchOutbox>) -> WatchHandle {
        self.parts.watches.open(outbox)
    }

    /// Returns a writer of the continuous backup, if the member has one. The caller runs its steps.
    pub fn backup_writer(
        &self,
        target: Arc<dyn backup::Target>,
        random: u64,
    ) -> Option<(Arc<backup::Feed>, backup::Writer)> {
        continuous::backup_writer(self.shared(), target, random)
    }

    /// Returns the state of raft.
    #[must_use]
    pub fn raft(&self) -> RaftState {
        let state = self.parts.driver_loop.driver.raft_state();
        RaftState {
            term: state.term,
            lead: state.lead,
            leads: state.leads,
            committed: state.committed,
            last_index: state.last_index,
            applied: self.parts.driver_loop.driver.applied(),
        }
    }

    /// Returns the committed entries after index `after`, as far as this member has them.
    #[must_use]
    pub fn committed_entries(&self, after: u64) -> Vec<Entry> {
        self.parts.driver_loop.driver.committed_entries(after)
    }

    /// Returns the index of the last entry that is applied and visible.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.shared().applied_index()
    }

    /// Calls `inspect` with the state machine, between two batches.
    pub fn with_machine<T>(&self, inspect: impl FnOnce(&StateMachine) -> T) -> T {
        inspect(&self.apply().machine)
    }

    /// Returns the index of the last entry that is durable in the log.
    #[must_use]
    pub fn log_durable(&self) -> u64 {
        lock(&self.parts.stages.log).stage.wal_mut().last_index()
    }

    /// Returns true if a snapshot from the leader is in the log and not installed yet.
    #[must_use]
    pub fn is_installing(&self) -> bool {
        self.installing
    }

    /// Returns the index up to which the store is durable.
    #[must_use]
    pub fn store_synced(&self) -> u64 {
        lock(&self.store.0).as_ref().map_or(0, |store| store.flusher.synced_index())
    }
}

/// Returns the index of the snapshot in a message, or 0 if the message has none.
#[must_use]
pub fn snapshot_index(message: &Message) -> u64 {
    message.snapshot.as_ref().map_or(0, Snapshot::index)
}
