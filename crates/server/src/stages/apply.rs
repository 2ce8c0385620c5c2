//! The apply stage: applies committed entries to the state machine, responds to the waiting clients, and sends the
//! changes to the watches.
//!
//! Invariants:
//! - a result is visible to readers before its client receives it, and before raft counts the entry as applied;
//! - the entries that the driver sends together are one batch: the store writes their changes atomically, as one frame,
//!   and readers see them at once. Raft receives the membership changes of a batch before it counts the batch as
//!   applied;
//! - each [`ApplyRequest`], such as a lease lookup or a backup, is processed between two batches.

mod change_log;
mod compaction;
mod stall;

use crate::data_dir::log::lease_terms;
use crate::data_dir::store::{self, OldStore};
use crate::data_dir::{install, vacancies};
use crate::describe;
use crate::error::{Error, Fatal};
use crate::membership::is_removal_of;
use crate::queues::driver::{Applied, Input};
use crate::queues::inputs::{ApplyRequest, Defragmentation, Results, SnapshotState};
use crate::queues::wakeup::WakingSender;
use crate::shared::Shared;
use crate::shared::lease_owners::LeaseOwners;
use crate::shared::waiters::RequestResult;
use crate::stages::snapshot;
use crate::stages::stage::Stage;
use crate::stages::store::StoreHandle;
use crate::sync::{Mutex, Parker, Receiver, lock};
use apply::{ApplyError, LeaseEvent, Op, Reply, StateMachine, StoreHandles};
use crossbeam_channel::TryRecvError;
use member::Cluster;
use mvcc::Changes;
use raftpb::{ConfChangeType, Entry, EntryType, Message, Snapshot};
use stall::{STALL_POLL_PERIOD, Stall};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use wal::snap::Snapshotter;

/// Receives the effects of applied entries and installed snapshots.
pub(crate) trait EventHandler {
    /// A batch has changed keys, and the changes are visible to readers. `compacted` is the compact revision.
    fn changed(&mut self, changes: Vec<Arc<Changes>>, compacted: i64);
    /// A batch has raised the compact revision, and has changed no keys.
    fn compacted(&mut self, compacted: i64);
    /// A snapshot has replaced the store, which now has this revision.
    fn replaced(&mut self, revision: i64, compacted: i64);
    /// A member was added or updated. After a snapshot, this is called for every member, even if it has not changed.
    fn member_added(&mut self, id: u64, peer_urls: &[String]);
    /// A member was removed.
    fn member_removed(&mut self, id: u64);
    /// Requests were rejected because the quota is exceeded. Their clients must receive the errors after the NOSPACE
    /// alarm is active.
    fn no_space(&mut self, rejected: Vec<(u64, RequestResult)>);
    /// The empty entry that starts a leader's term was applied.
    fn term_started(&mut self);
}

/// The apply stage with its channels. `O` handles the effects on other parts of the member.
pub(crate) struct ApplyStage<O> {
    pub machine: StateMachine,
    pub shared: Arc<Shared>,
    pub results: Results,
    pub event_handler: O,
    /// Finds the databases of snapshots that peers have sent.
    pub snapshotter: Snapshotter,
    pub store: Box<dyn StoreHandle>,
    /// Term of the last entry applied, or snapshot installed, since the start; 0 if there is none.
    pub term: u64,
    /// The index of that entry or snapshot.
    index: u64,
    /// Set if a leader's term started in the entries that are being applied.
    pub new_term: Option<lease::Terms>,
    /// The compact revision that was last sent to the watches; -1 if there is none.
    pub compacted: i64,
    /// Whether a compaction may have work left. Also true after a start or a snapshot, because the store can contain an
    /// interrupted compaction, which then continues.
    pub compacting: bool,
    /// Wakes the stage's thread when a compaction has started on the driver's thread.
    pub nudge: WakingSender<()>,
    /// Wakes the store's thread when there are new records.
    pub store_nudge: WakingSender<()>,
    /// The time when the last entry was applied, or when the stage started to apply the present messages.
    pub last_applied_at: Instant,
    /// The start of the present compaction, and the longest time that it blocked the stage.
    pub compaction: Option<(Instant, Duration)>,
    /// Requests to reclaim space that wait for the end of the compaction.
    pub waiting_defragmentations: Vec<Defragmentation>,
    /// Set while an entry waits for the repair of a record.
    stall: Option<Box<Stall>>,
}

/// Runs the stage until the driver exits. It applies the batches that the driver's thread does not apply itself, and
/// processes other requests and compactions.
pub(crate) fn run<O: EventHandler + Send>(
    stage: &Mutex<ApplyStage<O>>,
    applies: &Receiver<Message>,
    requests: &Receiver<ApplyRequest>,
    nudges: &Receiver<()>,
    parker: &Parker,
) -> Result<(), Fatal> {
    let mut pace = compaction::Pace::new(&lock(stage).shared);
    loop {
        // A compaction that has started on the driver's thread sends a notification. `compacting` is read below.
        let mut is_idle = nudges.try_recv().is_err();
        match applies.try_recv() {
            Ok(message) => {
                let messages = std::iter::once(message).chain(applies.try_iter()).collect();
                lock(stage).run(messages)?;
                is_idle = false;
            }
            Err(TryRecvError::Disconnected) => return Ok(()),
            Err(TryRecvError::Empty) => {}
        }
        // Keep the lock, so that the driver's thread cannot leave a batch incomplete before the request.
        let mut locked = lock(stage);
        if locked.is_stalled() {
            locked.run(Vec::new())?;
            drop(locked);
            parker.park_deadline(Instant::now() + STALL_POLL_PERIOD);
            continue;
        }
        if let Ok(request) = requests.try_recv() {
            locked.handle_request(request);
            is_idle = false;
        }
        let compacting = locked.compacting;
        drop(locked);
        if compacting && pace.next_step <= Instant::now() {
            // The interval includes the steps. Even if they take longer, waiting entries are applied before the next ones.
            let mut locked = lock(stage);
            for _ in 0..pace.take_turns(&locked.shared) {
                locked.continue_compaction()?;
            }
        } else if is_idle && compacting {
            parker.park_deadline(pace.next_step);
        } else if is_idle {
            parker.park();
        }
    }
}

impl<O: EventHandler + Send> Stage for ApplyStage<O> {
    fn run(&mut self, messages: Vec<Message>) -> Result<(), Fatal> {
        let has_compaction_started = self.apply(messages)?;
        // Run the first steps of a compaction at once, so that a small one is complete before its client sends the next
        // request.
        if has_compaction_started {
            self.continue_compaction()?;
            if self.compacting {
                // If the channel is full, the thread has already been notified.
                let _ = self.nudge.try_send(());
            }
        }
        Ok(())
    }
}

impl<O: EventHandler> ApplyStage<O> {
    /// Creates the stage. `results` sends the results to the driver. `nudge` wakes the stage's thread, and
    /// `store_nudge` the store's.
    pub(crate) fn new(
        machine: StateMachine,
        shared: Arc<Shared>,
        event_handler: O,
        snapshotter: Snapshotter,
        store: Box<dyn StoreHandle>,
        (results, nudge, store_nudge): (Results, WakingSender<()>, WakingSender<()>),
    ) -> Self {
        Self {
            machine,
            shared,
            results,
            event_handler,
            snapshotter,
            store,
            term: 0,
            index: 0,
            new_term: None,
            compacted: -1,
            compacting: true,
            nudge,
            store_nudge,
            last_applied_at: Instant::now(),
            compaction: None,
            waiting_defragmentations: Vec::new(),
            stall: None,
        }
    }

    /// Wakes the store's thread if it is idle.
    fn notify_store(&self) {
        // If the channel is full, the thread has already been notified, or is awake and writes at intervals.
        let _ = self.store_nudge.try_send(());
    }

    /// Applies all batches. Returns true if a compaction has started.
    fn apply(&mut self, mut messages: Vec<Message>) -> Result<bool, Fatal> {
        let before = self.machine.mvcc().compact_revision();
        self.last_applied_at = Instant::now();
        let mut resumed = None;
        if self.is_stalled() {
            resumed = self.resume(&mut messages)?;
        }
        let mut messages = messages.into_iter();
        while let Some(mut message) = messages.next() {
            if let Some(snapshot) = &message.snapshot {
                self.install(snapshot)?;
                let (index, responses) = (snapshot.index(), message.responses);
                self.results.send(Input::Applied(Applied {
                    index,
                    responses,
                    ..Applied::default()
                }));
                continue;
            }
            let (mut replies, mut done) = (Vec::new(), 0);
            let responses = std::mem::take(&mut message.responses);
            let mut applied = Applied { responses, ..Applied::default() };
            if let Some(stall) = resumed.take() {
                (applied, replies, done) = (stall.applied, stall.replies, stall.position + 1);
            }
            self.machine.reserve_for(&message.entries);
            let started = self.last_applied_at;
            for (position, entry) in message.entries.iter().enumerate().skip(done) {
                let previous_term = if self.term > 0 { self.term } else { self.machine.term() };
                // A leader's term starts with an empty entry. An empty entry in the middle of a
                // term is a membership change that raft has rejected.
                let is_empty = entry.r#type() == EntryType::EntryNormal && entry.data().is_empty();
                if is_empty && entry.term() != previous_term {
                    self.new_term = Some(lease_terms(previous_term, entry.term()));
                }
                (applied.index, self.term) = (entry.index(), entry.term());
                match entry.r#type() {
                    EntryType::EntryNormal => {
                        if self.apply_normal(entry, true, &mut replies)?.is_some() {
                            let messages = std::iter::once(message).chain(messages).collect();
                            self.begin_stall(Stall {
                                messages,
                                position,
                                applied,
                                replies,
                                tried_at: None,
                            });
                            return Ok(false);
                        }
                    }
                    EntryType::EntryConfChange => self.apply_change(entry, &mut applied)?,
                    EntryType::EntryConfChangeV2 => {
                        let index = entry.index();
                        let reason = "a kind of change that etcd never makes".to_owned();
                        return Err(Fatal::Entry { index, reason });
                    }
                }
            }
            let bytes = message.entries.iter().map(|entry| entry.data().len() as u64).sum();
            self.shared.snapshots.applied_bytes.fetch_add(bytes, Ordering::Relaxed);
            let first = message.entries.first().map_or(0, Entry::index);
            self.shared.metrics.stages.applied(first, started, self.last_applied_at);
            self.finish(&message.entries, applied, replies);
        }
        Ok(self.machine.mvcc().compact_revision() > before)
    }

    /// Applies an entry. If it needs a damaged record, changes nothing and returns the damage. Without `needs_response`,
    /// no records are read for the response.
    fn apply_normal(
        &mut self,
        entry: &Entry,
        needs_response: bool,
        replies: &mut Vec<(u64, Result<Reply, Error>)>,
    ) -> Result<Option<mvcc::Error>, Fatal> {
        let waiters = &self.shared.waiters;
        failpoint::hit("beforeApplyOneEntryNormal");
        let audit = self.shared.config.requests.audit_leases.then_some(&self.shared.lease_audit);
        if let Some(audit) = audit {
            audit.before_entry(entry.data(), self.machine.lessor());
        }
        let revision = self.machine.mvcc().revision();
        let mut deferred = self.shared.requests.deferred_reads.is_requested(entry).then(Vec::new);
        let has_waiter = |id| needs_response && waiters.has_waiter(id);
        let applied = match self.machine.apply_or_defer(entry, has_waiter, deferred.as_mut()) {
            Ok(applied) => applied,
            Err(ApplyError::Store(error))
                if error.is_damage() && self.machine.mvcc().revision() == revision =>
            {
                return Ok(Some(error));
            }
            Err(error) => return Err(fatal(error)),
        };
        if let Some(Ok(Reply::Raised { from, to })) = applied.as_ref().map(|done| &done.reply) {
            tracing::info!(from, to, "raised the revision");
        }
        if let Some(raise) = apply::raise_in(entry.data()) {
            self.shared.due_raise.note_clock(raise.rejected_clock);
            // New members need a snapshot in its place, and so does another program that continues with these files.
            snapshot::request_snapshot(&self.shared);
        }
        let op = applied.as_ref().map(|applied| applied.op);
        if matches!(op, None | Some(Op::ClusterVersionSet | Op::ClusterMemberAttrSet)) {
            self.shared.v2_keys.apply(entry);
        }
        if let Some(applied) = applied {
            if let Some(audit) = audit {
                audit.after_entry(entry.data(), &applied);
            }
            if let Some(ranges) = deferred {
                self.shared.requests.deferred_reads.supply(applied.id, ranges);
            }
            self.measure(entry, &applied);
            replies.push((applied.id, applied.reply.map_err(|error| self.reply_error(error))));
        }
        Ok(None)
    }

    /// Records the time to apply an entry, and logs it if it was long. This reads the clock only once for each entry:
    /// the time starts when the previous entry was applied.
    fn measure(&mut self, entry: &Entry, applied: &apply::AppliedRequest) {
        let now = Instant::now();
        let took = now - self.last_applied_at;
        self.last_applied_at = now;
        let metrics = &self.shared.metrics;
        // Compat: a request for a revision that is already compacted counts as successful.
        let good = matches!(applied.reply, Ok(_) | Err(api::Error::Compacted));
        metrics.applies.of(applied.op).record(good, took);
        let expected = self.shared.config.requests.warning_apply;
        if took > expected {
            metrics.slow_applies.inc();
            let error = applied.reply.as_ref().err().map(ToString::to_string);
            describe::log_slow_request(took, expected, "", error.as_deref(), || {
                let response = applied.reply.as_ref().map(describe::reply).unwrap_or_default();
                (describe::entry(entry.data()), response)
            });
        }
    }

    fn apply_change(&mut self, entry: &Entry, applied: &mut Applied) -> Result<(), Fatal> {
        failpoint::hit("beforeApplyOneConfChange");
        let before = self.shared.cluster();
        self.shared.v2_keys.apply(entry);
        let outcome = self.machine.apply_change(entry).map_err(fatal)?;
        let reply = match &outcome.rejected {
            None => Ok(Reply::Done),
            Some(rejected) => Err(Error::from(*rejected)),
        };
        // The reply to this member's own removal waits for another voter (`tasks/own_removal.rs`).
        let own = self.shared.id;
        if !outcome.change.as_ref().is_some_and(|change| is_removal_of(change, own)) {
            applied.replies.push((outcome.id, reply));
        }
        if let Some(change) = &outcome.change {
            let id = change.node_id();
            self.log_change(&before, change);
            if let Some(member) = self.machine.cluster().member(id).or(before.member(id)) {
                vacancies::record(&self.shared.dirs, change, &member.peer_urls);
            }
            if change.r#type() == ConfChangeType::ConfChangeRemoveNode {
                self.event_handler.member_removed(id);
            } else if let Some(member) = self.machine.cluster().member(id) {
                self.event_handler.member_added(id, &member.peer_urls);
            }
        }
        applied.changes.push(outcome.change);
        Ok(())
    }

    fn advance_to(&mut self, index: u64) {
        assert!(index >= self.index, "the applied index decreases from {} to {index}", self.index);
        self.index = index;
    }

    /// Publishes a batch, sends the results to the clients, and notifies raft.
    fn finish(
        &mut self,
        entries: &[Entry],
        applied: Applied,
        replies: Vec<(u64, Result<Reply, Error>)>,
    ) {
        let index = applied.index;
        self.advance_to(index);
        // Publish permissions before the keys to which they apply.
        self.publish_auth();
        failpoint::hit("beforeWritebackBuf");
        self.machine.commit(index, self.term);
        failpoint::hit("afterWritebackBuf");
        if let Some(feed) = &self.shared.backup {
            feed.applied(entries, &self.machine);
        }
        self.notify_store();
        let shared = &self.shared;
        let leases = &shared.metrics.leases;
        for event in self.machine.take_lease_events() {
            let (mut expiry, now) = (shared.expiry(), shared.now());
            match event {
                LeaseEvent::Granted(lease) => {
                    leases.granted.inc();
                    leases.ttls.observe(u64::try_from(lease.ttl).unwrap_or_default());
                    shared
                        .lease_owners
                        .write()
                        .set(lease.id, self.machine.lessor().owner(lease.id));
                    expiry.grant(lease, now);
                }
                LeaseEvent::Revoked { id } => {
                    leases.revoked.inc();
                    expiry.revoke(id);
                    shared.lease_owners.write().set(id, None);
                }
                LeaseEvent::Checkpointed { id, remaining } => {
                    expiry.checkpoint_applied(id, remaining, now);
                }
            }
        }
        if let Some(terms) = self.new_term.take() {
            shared.expiry().start_term(terms);
            // Timed-out requests of earlier terms are now either applied or lost.
            shared.lease_audit.forget_timed_out();
            self.event_handler.term_started();
        }
        shared.metrics.applied.set_totals(&self.machine.operations());
        let version_before = shared.cluster().version();
        self.shared.publish_cluster(&self.machine);
        snapshot::request_for_version(shared, version_before, self.machine.cluster().version());
        let changed = self.machine.take_changes();
        let mut keys = changed.iter().flat_map(|txn| &txn.list).map(|change| &change.key);
        if keys.any(|key| usage::reserved::is_enforced(key)) {
            shared.rules_changed();
        }
        let compacted = self.machine.mvcc().compact_revision();
        if let Some(last) = changed.last() {
            if *shared.life.ready.borrow() {
                shared.times.applied(last.revision);
            } else {
                shared.times.caught_up(last.revision);
            }
            self.event_handler.changed(changed, compacted);
        } else if compacted > self.compacted {
            self.event_handler.compacted(compacted);
        }
        self.compacted = compacted;
        shared.applied.send_if_modified(|applied| {
            let has_increased = index > *applied;
            *applied = index.max(*applied);
            has_increased
        });
        snapshot::notify_if_due(shared, index);
        if self.machine.take_no_space() {
            let is_rejected = |(_, result): &(u64, RequestResult)| {
                matches!(result, Err(Error::Api(api::Error::NoSpace)))
            };
            let (rejected, others) = replies.into_iter().partition(is_rejected);
            shared.waiters.complete(|| shared.now(), others);
            self.event_handler.no_space(rejected);
        } else {
            shared.waiters.complete(|| shared.now(), replies);
        }
        self.results.send(Input::Applied(applied));
    }

    /// Replaces the store by a snapshot from a peer, whose database has already been received.
    fn install(&mut self, snapshot: &Snapshot) -> Result<(), Fatal> {
        let (index, term) = (snapshot.index(), snapshot.term());
        self.advance_to(index);
        let dirs = &self.shared.dirs;
        self.shared.metrics.snapshot_applying.set(1);
        tracing::info!(snapshot_index = index, "applying snapshot");
        let new_store = install::import_snapshot(dirs, &self.snapshotter, snapshot)?;
        failpoint::hit("applyBeforeOpenSnapshot");
        let before = self.machine.cluster().clone();
        let (machine, shared) = (&mut self.machine, &self.shared);
        self.store.replace(&mut || {
            store::replace(dirs, Some(&new_store), OldStore::Delete)?;
            let replaced = machine.replace_and_publish_auth(store::open(dirs)?, |auth| {
                shared.users.publish(auth);
                // The snapshot does not show which users were deleted or have new passwords, so all must log in again.
                shared.users.tokens.revoke_all();
            });
            let StoreHandles { reader, flusher, compactor } = replaced?;
            shared.replace_reader(reader);
            Ok((flusher, compactor))
        })?;
        failpoint::hit("applyAfterOpenSnapshot");
        install::remove_databases(dirs, &self.snapshotter, index);
        self.shared.snapshots.installed.store(index, Ordering::Release);
        self.shared.snapshots.store_replaced.notify_one();
        self.term = term;
        *self.shared.lease_owners.write() = LeaseOwners::of(self.machine.lessor());
        self.shared.expiry().load(self.machine.lessor().list());
        self.shared.lease_audit.forget_creators();
        // Format: the snapshot can contain writes of an earlier version that did not check permissions. Its keys must then be
        // compared with those of the other members (`corruption/unchecked.rs`).
        self.shared.comparison.unchecked.send_replace(self.machine.may_lack_permission_checks());
        self.shared.comparison.suspected_from.send_replace(0);
        self.shared.publish_cluster(&self.machine);
        self.shared.rules_changed();
        self.update_peers(&before);
        let mvcc = self.machine.mvcc();
        self.compacted = mvcc.compact_revision();
        self.shared.compacted.send_replace(self.compacted);
        self.shared.times.caught_up(mvcc.revision());
        self.event_handler.replaced(mvcc.revision(), self.compacted);
        self.shared.applied.send_replace(self.machine.consistent_index());
        self.shared.metrics.snapshot_applying.set(0);
        tracing::info!(snapshot_index = index, "applied snapshot");
        // The compaction of the previous store has ended. The new store can have an unfinished one.
        (self.compaction, self.compacting) = (None, true);
        self.defragment_after_compaction();
        // Otherwise, the time for the snapshot would count towards the next entry, which would be logged as slow.
        self.last_applied_at = Instant::now();
        Ok(())
    }

    /// Updates the peers of the transport with the membership changes since `before`.
    fn update_peers(&mut self, before: &Cluster) {
        for member in self.machine.cluster().members() {
            self.event_handler.member_added(member.id, &member.peer_urls);
        }
        let cluster = self.machine.cluster();
        let earlier: Vec<u64> = before.members().map(|member| member.id).collect();
        let is_removed = |id: &u64| cluster.member(*id).is_none();
        for id in earlier.into_iter().chain(cluster.removed()).filter(is_removed) {
            self.event_handler.member_removed(id);
        }
    }

    /// Publishes users and roles, and updates the tokens.
    fn publish_auth(&mut self) {
        self.shared.users.publish(self.machine.auth());
        self.shared.users.update_tokens(self.machine.take_token_events(), || self.shared.now());
    }

    pub(crate) fn handle_request(&mut self, request: ApplyRequest) {
        // Replies are sent without a check for errors, because the receiver may have been dropped.
        match request {
            ApplyRequest::ReadLeases(read) => read(self.machine.lessor()),
            ApplyRequest::Leases { reply } => {
                let deadlines = self.shared.expiry().deadlines();
                let _ = reply.send(deadlines);
            }
            // The keys equal those of the other members. Record this, so that the next start does not compare them.
            ApplyRequest::Checked { reply } => {
                self.machine.mark_permissions_checked();
                self.machine.commit_local_changes();
                let _ = reply.send(());
            }
            ApplyRequest::RecentState { index, reply } => {
                let _ = reply.send(self.machine.recent_state(index));
            }
            ApplyRequest::Image { reply } => {
                let _ = reply.send((self.machine.image(), self.snapshot_state()));
            }
            ApplyRequest::BackupImage => {
                self.shared.backup.iter().for_each(|feed| feed.supply_image(&self.machine))
            }
            ApplyRequest::Snapshot { reply } => {
                let _ = reply.send(self.snapshot_state());
            }
            ApplyRequest::EndSegment { before } => self.end_segment_before(before),
            ApplyRequest::Defragment(request) => self.defragment(request),
        }
    }

    fn snapshot_state(&self) -> SnapshotState {
        let index = self.machine.consistent_index();
        let cluster = self.machine.cluster();
        let data = member::v2_store_json(cluster).into();
        // `self.term` does not work here: after a start, the store can contain later entries than those that were
        // applied again.
        let term = self.machine.term();
        let conf_state = cluster.conf_state();
        let applied_bytes = self.shared.snapshots.applied_bytes.load(Ordering::Relaxed);
        SnapshotState { index, term, data, conf_state, applied_bytes }
    }
}

fn fatal(error: ApplyError) -> Fatal {
    match error {
        ApplyError::Store(error) => Fatal::Mvcc(error),
        ApplyError::Entry { index, reason } => Fatal::Entry { index, reason },
    }
}

#[cfg(test)]
mod tests;
