//! Methods of [`Server`] that return the state of the member, and those for alarms, compactions and defragmentations.

use crate::config::Config;
use crate::error::Error;
use crate::membership::join::was_active;
use crate::metrics::Metrics;
use crate::queues::inputs::{ApplyRequest, Defragmentation};
use crate::requests::catch_up::catch_up;
use crate::server::Server;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, CompactionRequest, CompactionResponse,
    InternalRaftRequest, ResponseHeader,
};
use apply::Reply;
use member::Cluster;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

limits::limit! {
    /// Time after which the client gets its response, while the defragmentation continues in the background. It is
    /// shorter than the 5 s for which etcdctl waits by default.
    const DEFRAGMENT_TIMEOUT: Duration = Duration::from_secs(3), random_min Duration::from_millis(1);
}

/// The status of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The leader's id; 0 if there is none.
    pub lead: u64,
    /// The current term.
    pub term: u64,
    /// Index of the last entry known to be committed.
    pub committed: u64,
    /// Index of the last entry applied.
    pub applied: u64,
    /// Size of the store in bytes: its files, and the changes that are only in memory so far.
    pub size_bytes: u64,
    /// Approximate number of bytes of the store that are in use.
    pub in_use_bytes: u64,
    /// Whether the member is a learner.
    pub is_learner: bool,
}

impl Server {
    /// Returns the member's id.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.shared.id
    }

    /// Returns the cluster's id.
    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.shared.cluster_id
    }

    /// Returns the configuration with which the member was started.
    #[must_use]
    pub fn config(&self) -> &Config {
        &self.shared.config
    }

    /// Returns the member's metrics.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    /// Returns the hash of all keys at a revision, or at the current one if `revision` is 0
    /// ([`mvcc::View::hash_by_revision`]). Returns `None` if the computation has panicked, or the runtime is stopping.
    pub async fn hash_by_revision(&self, revision: i64) -> Option<mvcc::Result<mvcc::KeyHash>> {
        let (view, shared) = (self.view(), Arc::clone(&self.shared));
        let hashing = tokio::task::spawn_blocking(move || {
            let started = Instant::now();
            let hash = view.hash_by_revision(revision);
            shared.metrics.hashes.record(started.elapsed());
            hash
        });
        hashing.await.ok()
    }

    /// Returns the number of this member's proposals that wait for a result, excluding membership changes.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.shared.waiters.pending()
    }

    /// Returns the ids of the other members to which this member connects, and whether each of them responds.
    #[must_use]
    pub fn peers(&self) -> Vec<(u64, bool)> {
        self.transport.peers()
    }

    /// Returns true if this member is the leader.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.shared.leads()
    }

    /// Returns the status of this member.
    #[must_use]
    pub fn status(&self) -> Status {
        let usage = self.shared.usage();
        let size_bytes = usage.file_bytes + usage.overlay_bytes;
        Status {
            lead: *self.shared.raft.lead.borrow(),
            term: self.shared.term(),
            committed: self.shared.committed(),
            applied: self.shared.applied_index(),
            size_bytes,
            in_use_bytes: usage.in_use_bytes().min(size_bytes),
            is_learner: self.is_learner(),
        }
    }

    /// Removes all compacted revisions from the store's files. Waits until this is complete, but at most for `DEFRAGMENT_TIMEOUT`.
    /// After that time, it returns `Ok`, and the work continues in the background.
    ///
    /// # Errors
    /// [`api::Error::TooManyRequests`] if a queue on the way to the store is full; `Stopped` if the member is stopping
    /// or has failed; [`Error::Other`] if the disk has no space for a new file.
    pub async fn defragment(&self) -> Result<(), Error> {
        self.defragment_within(Duration::ZERO).await
    }

    /// Like [`Server::defragment`], but waits for `timeout` if that is longer.
    pub async fn defragment_within(&self, timeout: Duration) -> Result<(), Error> {
        self.defragment_with_progress(timeout).await.map(drop)
    }

    /// Like [`Server::defragment_within`], but reports whether the work continues.
    pub async fn defragment_with_progress(
        &self,
        timeout: Duration,
    ) -> Result<api::DefragmentProgress, Error> {
        let (reply, done) = oneshot::channel();
        let before = self.shared.file_bytes();
        self.send_to_apply(ApplyRequest::Defragment(Defragmentation { removes_all: true, reply }))?;
        let started = Instant::now();
        let shared = Arc::downgrade(&self.shared);
        let logged = tokio::spawn(async move {
            let result = done.await.ok()?;
            let after = shared.upgrade()?.file_bytes();
            match &result {
                Ok(()) => {
                    tracing::info!(before, after, took = ?started.elapsed(), "finished defragmenting")
                }
                // Manual (disks): The disk has no space for a new file of the store, so compacted values remain.
                // Remedy: Compact or free space, and [defragment](running.md#remove-old-values-from-the-disk) again.
                Err(error) => tracing::warn!(error = go::error_text(error), "failed to defragment"),
            }
            Some(result)
        });
        match tokio::time::timeout(timeout.max(DEFRAGMENT_TIMEOUT.get()), logged).await {
            Ok(Ok(Some(Ok(())))) => Ok(api::DefragmentProgress { continues: false }),
            Ok(Ok(Some(Err(error)))) => Err(Error::Other(go::error_text(&error))),
            // The request was dropped: the store's queue is full, or its thread has exited.
            Ok(_) if self.is_stopping() || self.has_failed() => Err(api::Error::Stopped.into()),
            Ok(_) => Err(api::Error::TooManyRequests.into()),
            Err(_) => {
                let after = self.shared.file_bytes();
                tracing::info!(before, after, "defragmentation continues in the background");
                Ok(api::DefragmentProgress { continues: true })
            }
        }
    }

    /// Returns true if this member is a learner.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        self.shared.is_learner()
    }

    /// Returns the members of the cluster, as last applied here.
    #[must_use]
    pub fn cluster(&self) -> Arc<Cluster> {
        self.shared.cluster()
    }

    /// Returns a positive number that increases after the keys of limits, freezes or tenants have changed.
    #[must_use]
    #[inline]
    pub fn rules_version(&self) -> u64 {
        self.shared.rules_version()
    }

    /// Returns the members without digests whose keys were found equal to those of this one, each with the revision.
    #[must_use]
    pub fn equal_keys(&self) -> Vec<(u64, i64)> {
        self.shared
            .comparison
            .equal_keys
            .lock()
            .iter()
            .map(|(id, revision)| (*id, *revision))
            .collect()
    }

    /// Returns the number of present members whose data was found different, and has not been found equal since.
    #[must_use]
    pub fn differing_members(&self) -> usize {
        let (cluster, differences) = (self.cluster(), self.shared.comparison.differences());
        differences.iter().filter(|(id, _)| cluster.member(*id).is_some()).count()
    }

    /// Increases [`Server::rules_version`], after a change of rules that are not in the store.
    pub fn rules_changed(&self) {
        self.shared.rules_changed();
    }

    /// Returns the active alarms, as last applied here.
    #[must_use]
    pub fn alarms(&self) -> Arc<Vec<AlarmMember>> {
        self.shared.alarms()
    }

    /// Activates an alarm of a member.
    pub(crate) async fn activate_alarm(&self, kind: AlarmType, member: u64) -> Result<(), Error> {
        self.change_alarm(AlarmAction::Activate, kind, member).await
    }

    pub(crate) async fn change_alarm(
        &self,
        action: AlarmAction,
        kind: AlarmType,
        member: u64,
    ) -> Result<(), Error> {
        let alarm = AlarmRequest { action: action as i32, member_id: member, alarm: kind as i32 };
        let request = InternalRaftRequest { alarm: Some(alarm), ..InternalRaftRequest::default() };
        self.propose(request).await.map(drop)
    }

    /// Waits until the member has published its name and URLs through the log. Returns false if the member stops
    /// before. A restarted member can serve clients earlier: see `has_data`.
    pub async fn ready(&self) -> bool {
        let (mut published, mut stopping) =
            (self.shared.life.ready.subscribe(), self.shared.life.stopping.subscribe());
        tokio::select! {
            ready = published.wait_for(|published| *published) => ready.is_ok(),
            _ = stopping.wait_for(|stopping| *stopping) => false,
        }
    }

    /// Waits until the member has all writes that were acknowledged before its start, and then returns true. Returns false
    /// only if the member stops first.
    ///
    /// A new member of an existing cluster waits until it has received the data. A restarted member applies its log again,
    /// and catches up with its leader, so it waits for as long as the cluster has no quorum. Unlike [`Server::ready`], that
    /// needs no write.
    pub async fn has_data(&self) -> bool {
        let caught_up = async {
            self.own_log_applied().await;
            self.shared.due_raise.released().await;
            catch_up(&self.shared).await;
        };
        tokio::select! {
            biased;
            ready = self.ready() => ready,
            () = caught_up => true,
        }
    }

    /// Waits until a member that has served clients before has applied its own log again. This needs no other member, unless
    /// authentication must be enabled first. The data can lack any number of writes: see [`Server::has_data`].
    pub async fn own_log_applied(&self) {
        let (shared, mut applied) = (&self.shared, self.shared.applied.subscribe());
        let has_started = |cluster: &Cluster| {
            let own = cluster.member(shared.id);
            // The cluster version matters for a member without client URLs: the version rises only after all initial
            // members have started.
            own.is_some_and(|own| was_active(own, cluster.version()))
        };
        let served_before = |applied: &u64| {
            // While `unchecked` is true, the store may contain writes that the other members have rejected
            // (`corruption/unchecked.rs`).
            !shared.comparison.is_unchecked()
                && *applied >= shared.raft.committed.load(Ordering::Acquire)
                && has_started(&shared.cluster())
                && (shared.config.auth.root_password_file.is_none() || self.is_auth_enabled())
        };
        // The sender lives as long as this handle.
        drop(applied.wait_for(served_before).await);
    }

    /// Returns the revision from which the cluster has continued without a raise, although it had lost later ones.
    #[must_use]
    pub fn unraised_revision(&self) -> Option<i64> {
        let due_raise = &self.shared.due_raise;
        let kept = due_raise.loss().filter(|_| !due_raise.holds_clients())?.kept;
        self.view().gaps().list().iter().all(|gap| gap.raised_to <= kept).then_some(kept)
    }

    /// Returns the Unix time in milliseconds that gave no floor for the last raise that this process has applied, or 0.
    #[must_use]
    pub fn rejected_clock(&self) -> i64 {
        self.shared.due_raise.rejected_clock()
    }

    /// Waits until the member starts to stop, for any reason.
    pub async fn stopping(&self) {
        // The sender lives as long as this handle.
        let _ = self.shared.life.stopping.subscribe().wait_for(|stopping| *stopping).await;
    }

    /// Returns true if the member is stopping. Callers can use this to explain errors that the stop has caused.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        *self.shared.life.stopping.borrow()
    }

    /// Compacts the history before a revision. With `physical`, waits until the old revisions are removed.
    ///
    /// # Errors
    /// The errors of [`Server::propose`]; [`api::Error::Compacted`], [`api::Error::FutureRev`]. With `physical`,
    /// `Stopped` if the member stops or fails before the old revisions are removed.
    pub async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse, Error> {
        let mut compacted = self.shared.compacted.subscribe();
        let compaction = Some(request);
        let reply =
            self.propose(InternalRaftRequest { compaction, ..InternalRaftRequest::default() });
        let reply = reply.await;
        // Compat: also wait after the error `Compacted`, because the compaction of another request may still be
        // running.
        let is_compacting = match &reply {
            Ok(_) => true,
            Err(error) => matches!(error, Error::Api(api::Error::Compacted)),
        };
        if request.physical && is_compacting {
            tokio::select! {
                // The sender lives as long as this handle.
                _ = compacted.wait_for(|revision| *revision >= request.revision) => {}
                () = self.stopping() => return Err(api::Error::Stopped.into()),
                _ = self.failure() => return Err(api::Error::Stopped.into()),
            }
        }
        let Reply::Compaction(mut response) = reply? else {
            return Err(Error::Other("unexpected reply type for a compaction".to_owned()));
        };
        // Compat: the revision after the compaction, not the one at which the request was applied.
        let revision = mvcc::Read::revision(&self.view());
        response.header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::StoreConfig;
    use crate::error::Fatal;
    use crate::queues::inputs::{Replacing, StoreRequest};
    use crate::simulated::testing::put;
    use crate::stages::channels::STORE_REQUESTS_MAX;
    use crate::sync::{bounded, lock};
    use crate::test_clock::assert_takes;
    use tokio::sync::watch;

    /// Starts a member, and puts a key ten times: the last revision is 11.
    async fn start(config: Config) -> (tempfile::TempDir, Server) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..config };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        for _ in 0..10 {
            server.propose(put("key", "value")).await.expect("the request is valid");
        }
        (dir, server)
    }

    /// Blocks the store's thread: announces a new store, and never sends it. When the returned sender is dropped, the
    /// thread exits.
    fn block_store(server: &Server) -> impl Sized + use<> {
        let store = lock(&server.running).as_ref().expect("the member is running").store.clone();
        let ((closed, is_closed), (next, next_store)) = (bounded(1), bounded(1));
        let replacing = Replacing { closed, next: next_store };
        assert!(store.try_send(StoreRequest::Replace(replacing)).is_ok());
        is_closed.recv().expect("the thread runs");
        next
    }

    #[tokio::test]
    async fn a_physical_compaction_of_a_compacted_revision_fails_and_does_not_hang() {
        let (_dir, server) = start(Config::default()).await;
        let compact = |revision| {
            let compaction = CompactionRequest { revision, physical: true };
            tokio::time::timeout(Duration::from_secs(20), server.compact(compaction))
        };
        let compacted = compact(8).await.expect("a small compaction does not time out");
        compacted.expect("the revision exists");
        for revision in [5, 8] {
            assert_eq!(compact(revision).await, Ok(Err(api::Error::Compacted.into())));
        }
        server.stop().await;
    }

    #[tokio::test]
    async fn a_physical_compaction_fails_if_the_member_stops_or_fails_before_its_end() {
        for fails in [false, true] {
            let compaction_pause = Duration::from_secs(3600);
            let config = Config {
                store: StoreConfig { compaction_batch: 1, compaction_pause, ..<_>::default() },
                ..Config::default()
            };
            let (_dir, running) = start(config).await;
            let (failure_sender, failure) = watch::channel(None);
            let server = Server { failure, ..running.clone() };
            let compaction = CompactionRequest { revision: 11, physical: true };
            let stop_or_fail = async {
                while mvcc::Read::compact_revision(&server.view()) < 11 {
                    tokio::task::yield_now().await;
                }
                if fails {
                    failure_sender.send_replace(Some(Arc::new(Fatal::Ended { stage: "store" })));
                } else {
                    running.stop().await;
                }
            };
            let (compacted, ()) = tokio::join!(server.compact(compaction), stop_or_fail);
            assert_eq!(compacted, Err(api::Error::Stopped.into()));
            running.stop().await;
        }
    }

    #[tokio::test]
    async fn a_queued_defragmentation_fails_if_the_member_stops() {
        let _limit = DEFRAGMENT_TIMEOUT.set(Duration::from_secs(3600));
        let (_dir, server) = start(Config::default()).await;
        let blocker = block_store(&server);
        let unblock = async {
            server.stopping().await;
            drop(blocker);
        };
        let (defragmented, (), ()) = tokio::join!(server.defragment(), server.stop(), unblock);
        assert_eq!(defragmented, Err(api::Error::Stopped.into()));
    }

    #[tokio::test]
    async fn a_defragmentation_fails_if_the_store_queue_is_full_or_the_member_has_stopped() {
        let _limit = STORE_REQUESTS_MAX.set(2);
        let (_dir, server) = start(Config::default()).await;
        let blocker = block_store(&server);
        let store = lock(&server.running).as_ref().expect("the member is running").store.clone();
        while store.try_send(StoreRequest::Sync(oneshot::channel().0)).is_ok() {}
        assert_eq!(server.defragment().await, Err(api::Error::TooManyRequests.into()));
        drop((store, blocker));
        server.stop().await;
        assert_eq!(server.defragment().await, Err(api::Error::Stopped.into()));
    }

    #[tokio::test]
    async fn a_defragmentation_request_returns_at_its_timeout_if_the_store_is_blocked() {
        let limit = Duration::from_millis(70);
        let _limit = DEFRAGMENT_TIMEOUT.set(limit);
        let (_dir, server) = start(Config::default()).await;
        let blocker = block_store(&server);
        tokio::time::pause();
        assert_takes(limit, server.defragment()).await;
        tokio::time::resume();
        drop(blocker);
        server.stop().await;
    }
}
