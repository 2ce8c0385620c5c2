//! The store stage, which writes the store's files on its own thread. It writes the changes of applied entries once
//! these entries are durable in the log, and rewrites segments whose records are mostly unused.
//!
//! A *step* is one iteration of [`run`]: it writes the records that are due, handles at most one request, and runs a
//! part of a rewrite.
//!
//! A record is *writable* once its entry is applied and is durable in the log. The flusher writes records in batches: a
//! writable record is *due* when its batch is old or large enough. A *segment* is a file of the store.

use crate::error::{DiskTooFull, Fatal};
use crate::queues::inputs::{ApplyRequest, Defragmentation, Replacing, StoreRequest};
use crate::queues::wakeup::{WakingSender, receive_unless};
use crate::shared::Shared;
use crate::sync::{Parker, Receiver, bounded};
use backend::{Compactor, Flusher, Liveness as _, Step};
use crossbeam_channel::RecvTimeoutError;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::time::{Duration, Instant};

/// The shortest pause between two steps. A request ends a pause early.
const PERIOD: Duration = Duration::from_millis(5);

/// Time between two steps while records or a rewrite wait for a sync of the log or the store.
const RETRY_PERIOD: Duration = Duration::from_millis(250);

/// The longest time between two steps. The apply stage wakes the thread when it adds records, but nothing does so when
/// a backup ends and its space can be reclaimed.
const IDLE_PERIOD: Duration = Duration::from_secs(10);

/// The time after a rewrite within which its old files return their space. Another thread frees them, after their last reader.
const FREEING_TIME: Duration = Duration::from_secs(1);

limits::limit! {
    /// Bytes of old files that one step of a rewrite reads, every 5 ms, if nothing is urgent: about 50 MB/s. A higher limit
    /// would delay the syncs of the log, which use the same disk.
    const REWRITE_STEP_BYTES: u64 = 256 << 10, random_min 1;
}

/// The factor by which rewrites are faster while a damaged file waits for one, or no room is left.
const SPEEDUP_MAX: u64 = 32;
/// The same factor while an operator waits.
const DEFRAGMENTATION_SPEEDUP: u64 = 4;
/// The bytes that a rewrite reads in addition for each new byte. Files that are half unused need two to keep up.
const REWRITTEN_PER_WRITTEN: u64 = 2;

/// The store stage. It owns the flusher, which writes new records, and the compactor, which rewrites segments.
pub(crate) struct StoreStage {
    pub flusher: Flusher,
    pub compactor: Compactor,
    /// Determines which revisions a rewrite must keep.
    pub views: mvcc::Views,
    pub shared: Arc<Shared>,
    /// The highest index up to which the log on disk matches raft's log in memory. It decreases before a new leader's
    /// entries replace earlier ones.
    pub durable: Arc<AtomicU64>,
    /// Whether more segments may need a rewrite, so that the next step follows soon.
    pub is_rewriting: bool,
    /// Whether a rewrite waits for a sync, or for its next attempt after a failure.
    rewrite_waits: bool,
    /// Pending defragmentation requests, each with the applied index at its arrival. The store must be synced up to
    /// that index before the reply is sent.
    defragmenting: Vec<(u64, Defragmentation)>,
    /// The compact revision up to which those requests remove all values.
    sweeps_to: Option<i64>,
    /// The time until which the last rewrite may still free space.
    frees_until: Duration,
    /// The size of the store after the last step.
    file_bytes: u64,
    /// Whether the next rewrite must start with a sync, because a defragmentation was requested. A segment is only
    /// rewritten after a later segment is synced.
    sync_due: bool,
}

/// The stage while no store is open.
pub(crate) struct ClosedStoreStage {
    views: mvcc::Views,
    shared: Arc<Shared>,
    durable: Arc<AtomicU64>,
}

impl ClosedStoreStage {
    pub(crate) fn new(views: mvcc::Views, shared: Arc<Shared>, durable: Arc<AtomicU64>) -> Self {
        Self { views, shared, durable }
    }

    /// Opens the stage with a store.
    pub(crate) fn open(self, mut flusher: Flusher, compactor: Compactor) -> StoreStage {
        let Self { views, shared, durable } = self;
        flusher
            .set_sync_interval(shared.config.store.sync_period, shared.config.store.sync_records);
        StoreStage {
            sweeps_to: None,
            frees_until: Duration::ZERO,
            file_bytes: shared.file_bytes(),
            flusher,
            compactor,
            views,
            shared,
            durable,
            is_rewriting: false,
            rewrite_waits: false,
            defragmenting: Vec::new(),
            sync_due: false,
        }
    }
}

impl StoreStage {
    /// Closes the store. The store that replaces it has no unused space, so pending defragmentations are reported as
    /// complete.
    pub(crate) fn close(self) -> ClosedStoreStage {
        self.compactor.discard_files();
        for (_, Defragmentation { reply, .. }) in self.defragmenting {
            // The receiver may have been dropped.
            let _ = reply.send(Ok(()));
        }
        ClosedStoreStage { views: self.views, shared: self.shared, durable: self.durable }
    }

    /// Returns the time until the next step has work.
    fn pause(&self) -> Duration {
        if self.is_rewriting {
            return PERIOD;
        }
        if let Some(wake_at) = self.flusher.wake_at() {
            return wake_at.saturating_sub(self.shared.now()).max(PERIOD);
        }
        // Comparing the indexes is not sufficient: the apply stage adds records before it publishes their index as
        // `applied_index`, and the flusher does not write them until then.
        let is_complete = !self.flusher.has_unwritten()
            && self.flusher.synced_index() >= self.shared.applied_index();
        if is_complete && !self.rewrite_waits { IDLE_PERIOD } else { RETRY_PERIOD }
    }

    /// Writes the writable records if their batch is due.
    pub(crate) fn write(&mut self) -> Result<(), Fatal> {
        // Read `applied` first: if log entries are replaced, `durable` decreases before the new entries are applied.
        let applied = self.shared.applied_index();
        let durable = self.durable.load(Ordering::Acquire).min(applied);
        let has_records = self.flusher.wake_at().is_some();
        // Trigger the failpoints that etcd has around a commit of its database, under the same names.
        let hit = |name| {
            if has_records {
                failpoint::hit(name)
            }
        };
        ["commitBeforePreCommitHook", "commitAfterPreCommitHook", "beforeCommit"]
            .into_iter()
            .for_each(hit);
        self.flusher.step(self.shared.now(), durable)?;
        ["afterCommit", "beforeStartDBTxn", "afterStartDBTxn"].into_iter().for_each(hit);
        Ok(())
    }

    /// Writes and syncs all records that were writable at the last call of `write`, even if they are not due. Returns
    /// the index up to which the store is durable.
    pub(crate) fn sync(&mut self) -> Result<u64, Fatal> {
        self.flusher.sync()?;
        Ok(self.flusher.synced_index())
    }

    /// Starts a defragmentation: the following steps also rewrite segments with only a small share of unused records.
    pub(crate) fn defragment(&mut self, request: Defragmentation) {
        self.compactor.set_thorough(true);
        if request.removes_all {
            self.sweeps_to = Some(self.views.live_revisions().compacted_to());
        }
        self.defragmenting.push((self.shared.applied_index(), request));
        (self.is_rewriting, self.sync_due) = (true, true);
    }

    /// Returns the bytes for the next part of a rewrite. They follow the rate of writes, and grow in the last quarter of the quota.
    fn step_bytes(&self, is_repairing: bool) -> u64 {
        let size = self.shared.file_bytes();
        let quota = self.shared.config.store.quota_bytes.unwrap_or(u64::MAX);
        let speedup_min = match self.sweeps_to {
            _ if is_repairing => SPEEDUP_MAX,
            Some(_) => DEFRAGMENTATION_SPEEDUP,
            None => 1,
        };
        let speedup =
            (quota / 4 / quota.saturating_sub(size).max(1)).clamp(speedup_min, SPEEDUP_MAX);
        // New records wait during the step. Without a limit, each step on a saturated disk would be longer than the last.
        let written = size
            .saturating_sub(self.file_bytes)
            .min(REWRITE_STEP_BYTES.get().saturating_mul(SPEEDUP_MAX));
        REWRITE_STEP_BYTES
            .get()
            .saturating_mul(speedup)
            .saturating_add(written * REWRITTEN_PER_WRITTEN)
    }

    /// Runs a part of a rewrite, which reclaims the space of unused records.
    pub(crate) fn rewrite(&mut self) -> Result<Step, Fatal> {
        let synced = self.flusher.synced_index();
        let is_repairing = self.compactor.has_due_repair();
        self.sync_due |= is_repairing && !self.is_rewriting;
        if self.sync_due || self.defragmenting.iter().any(|(index, _)| *index > synced) {
            self.flusher.sync()?;
            self.sync_due = false;
        }
        // A sweep can end before the last segment is sealed.
        if let Some(revision) = self.sweeps_to {
            self.compactor.sweep_to(revision);
        }
        if self.is_rewriting {
            self.compactor.set_space_short(self.shared.is_space_short());
        }
        let live_revisions = self.views.live_revisions();
        let step = self.compactor.step(&live_revisions, self.step_bytes(is_repairing))?;
        self.file_bytes = self.shared.file_bytes();
        if matches!(step, Step::Done { .. }) {
            self.frees_until = self.shared.now() + FREEING_TIME;
            let before = self.compactor.required_index(&live_revisions);
            // This fails only if the member stops.
            drop(self.shared.queues.apply.send(ApplyRequest::EndSegment { before }));
        }
        self.is_rewriting = matches!(step, Step::Working | Step::Done { .. });
        self.rewrite_waits = step == Step::Waiting;
        if !self.defragmenting.is_empty() {
            self.reply_to_defragmentations(step);
        }
        Ok(step)
    }

    /// Replies to the defragmentations that are complete, or cannot continue. A sweep stays pending until the disk has space.
    fn reply_to_defragmentations(&mut self, step: Step) {
        let result = if self.compactor.lacks_space() {
            let is_final = self.shared.now() >= self.frees_until && !self.compactor.release_space();
            is_final.then_some(Err(DiskTooFull))
        } else {
            (step == Step::Idle).then_some(Ok(()))
        };
        if let Some(result) = result {
            let synced = self.flusher.synced_index();
            for (_, request) in self.defragmenting.extract_if(.., |(index, _)| *index <= synced) {
                // The receiver may have been dropped.
                let _ = request.reply.send(result);
            }
        }
        self.sweeps_to.take_if(|_| self.defragmenting.is_empty());
        self.compactor.set_thorough(!self.defragmenting.is_empty());
        self.is_rewriting |= !self.defragmenting.is_empty();
    }
}

/// The apply stage's access to the store stage, which runs on another thread, or in simulations on the same thread.
pub(crate) trait StoreHandle: Send {
    /// Closes the store, and continues with the store that `next` opens.
    fn replace(&mut self, next: &mut OpenNext<'_>) -> Result<(), Fatal>;

    /// See [`StoreStage::defragment`].
    fn defragment(&mut self, request: Defragmentation);
}

/// Opens the next store after the old one is closed.
pub(crate) type OpenNext<'a> = dyn FnMut() -> Result<(Flusher, Compactor), Fatal> + 'a;

impl StoreHandle for WakingSender<StoreRequest> {
    fn replace(&mut self, open: &mut OpenNext<'_>) -> Result<(), Fatal> {
        let (closed_tx, closed) = bounded(1);
        let (next, next_rx) = bounded(1);
        let replacing = Replacing { closed: closed_tx, next: next_rx };
        self.send(StoreRequest::Replace(replacing)).map_err(Fatal::ended("store"))?;
        closed.recv().map_err(Fatal::ended("store"))?;
        next.send(open()?).map_err(Fatal::ended("store"))
    }

    fn defragment(&mut self, request: Defragmentation) {
        // If the queue is full, the dropped sender reports that the request failed.
        let _ = self.try_send(StoreRequest::Defragment(request));
    }
}

/// Runs the stage until all senders of requests are dropped. Before it returns, it syncs all writable records.
///
/// The apply stage wakes the thread through the channel `nudges` when it adds records. A wakeup is only needed during a
/// pause longer than `RETRY_PERIOD`. During shorter pauses, the thread leaves the channel full on purpose: the apply
/// stage then cannot send, and does not wake the thread for each batch of entries.
pub(crate) fn run(
    mut stage: StoreStage,
    requests: &Receiver<StoreRequest>,
    nudges: &Receiver<()>,
    parker: &Parker,
) -> Result<(), Fatal> {
    loop {
        let pause = stage.pause();
        let has_new_records = || pause > RETRY_PERIOD && nudges.try_recv().is_ok();
        let deadline = Some(Instant::now() + pause);
        let request = receive_unless(has_new_records, requests, parker, deadline);
        // If the apply stage found the channel full, it sent no notification for its records. The fence ensures that
        // this step finds them.
        fence(Ordering::SeqCst);
        let is_last_step = stage.shared.raft.is_log_deleted();
        stage.write()?;
        if is_last_step {
            // An operator can put other data at the same path.
            return stage.sync().map(drop);
        }
        match request {
            Ok(StoreRequest::Sync(reply)) => {
                // The receiver may have been dropped.
                let _ = reply.send(stage.sync()?);
            }
            Ok(StoreRequest::Defragment(request)) => stage.defragment(request),
            Ok(StoreRequest::Replace(Replacing { closed, next })) => {
                let closed_stage = stage.close();
                // The receiver may have been dropped. Then there is no next store either.
                let _ = closed.send(());
                let Ok((flusher, compactor)) = next.recv() else { return Ok(()) };
                stage = closed_stage.open(flusher, compactor);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                return stage.sync().map(drop);
            }
        }
        // Run a single step, so that applied entries do not wait for the whole rewrite.
        stage.rewrite()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::queues::inputs::ApplyRequest;
    use crate::server::Server;
    use crate::simulated::Stage;
    use crate::simulated::testing::{SingleMember, put};
    use crate::stages::channels::STORE_REQUESTS_MAX;
    use crate::sync::lock;
    use mvcc::{KeyRange, Read as _};
    use tokio::sync::oneshot;
    use vfs::{Fs as _, MemFs};

    #[test]
    fn requests_that_exceed_the_stores_queue_fail() {
        let _limit = STORE_REQUESTS_MAX.set(3);
        let single = SingleMember::start(Config::default());
        let request = |()| {
            let (reply, _) = oneshot::channel();
            single.store_requests().try_send(StoreRequest::Sync(reply)).is_ok()
        };
        assert_eq!([(); 4].map(request), [true, true, true, false]);
    }

    /// Without a notification, an idle thread would write the records only after `IDLE_PERIOD`.
    #[tokio::test]
    async fn new_records_wake_the_thread() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        let store = lock(&server.running).as_ref().expect("the member is running").store.clone();
        for _ in 0..3 {
            // After this sync, the thread has nothing to write and becomes idle.
            let (reply, synced) = oneshot::channel();
            assert!(store.try_send(StoreRequest::Sync(reply)).is_ok());
            synced.await.expect("the disk works");
            server.propose(put("key", "value")).await.expect("the request is valid");
            let written = Instant::now();
            while server.shared.usage().overlay_bytes > 0 {
                assert!(
                    written.elapsed() < IDLE_PERIOD / 2,
                    "the store thread did not write the records in time"
                );
                tokio::task::yield_now().await;
            }
        }
        drop(store);
        server.stop().await;
    }

    #[test]
    fn records_whose_index_is_published_late_are_written_soon() {
        let mut single = SingleMember::start(Config::default());
        single.sync_store();
        let before = single.member.applied();
        single.put("key", "value");
        // Simulate the moment at which the apply stage has added the records, but not yet published their index.
        single.member.shared().applied.send_replace(before);
        for _ in 0..2 {
            single.with_store(StoreStage::write).expect("the disk works");
            single.advance_clock(Duration::from_millis(100));
        }
        assert!(single.member.shared().usage().overlay_bytes > 0, "the index is not published");
        assert!(single.with_store(|store| store.pause()) < IDLE_PERIOD);
        let shared = single.member.shared();
        assert_eq!(shared.size_bytes(), shared.file_bytes() + shared.usage().overlay_bytes);
    }

    /// Returns the number of steps in which a defragmentation rewrites the frames of six puts. The limit of a step is
    /// the size of `frames` frames plus `extra_bytes`. The store counts as grown by `written` bytes before each.
    fn rewrite_steps(frames: u64, extra_bytes: u64, written: u64) -> usize {
        let mut single = SingleMember::start(Config::default());
        for value in ["one", "two", "six", "ten", "old", "new"] {
            single.put("key", value);
        }
        let view = single.member.view();
        // The puts start at revision 2. The limit of 9 changes includes all six.
        let past = view
            .history(KeyRange::From(b""), 2, view.revision(), 9)
            .expect("the history is not compacted");
        // Each frame has one record, a head of 24 bytes and a trailer of 20 bytes.
        let frame = u64::from(past.changes[0].location.len) + 44;
        assert!(past.changes.iter().all(|change| u64::from(change.location.len) + 44 == frame));
        drop(view);
        single.compact();
        let _limit = REWRITE_STEP_BYTES.set(frames * frame + extra_bytes);
        let (reply, mut done) = oneshot::channel();
        let request = ApplyRequest::Defragment(Defragmentation { removes_all: false, reply });
        assert!(single.member.shared().queues.apply.try_send(request).is_ok());
        single.settle();
        let mut steps = 0;
        while done.try_recv().is_err() {
            single.advance_clock(Duration::from_millis(100));
            let step = single.with_store(|store| {
                store.write()?;
                store.sync()?;
                store.file_bytes = store.shared.file_bytes().saturating_sub(written);
                store.rewrite()
            });
            let step = step.expect("the disk works");
            steps += usize::from(matches!(step, Step::Working | Step::Done { .. }));
        }
        steps
    }

    #[test]
    fn a_rewrite_reads_a_limited_number_of_bytes_in_a_step() {
        assert_eq!([rewrite_steps(2, 0, 0), rewrite_steps(2, 1, 0)], [6, 5]);
        assert!(rewrite_steps(2, 0, 200) <= 3, "the limit follows the writes");
    }

    /// The compactor only rewrites segments before the last synced one, so a defragmentation must start with a sync
    /// even if no record is unwritten.
    #[test]
    fn a_defragmentation_without_recent_writes_includes_the_newest_file() {
        let mut single = SingleMember::start(Config::default());
        for _ in 0..5 {
            single.put("key", &"v".repeat(10_000));
        }
        single.compact();
        single.sync_store();
        single.with_store(StoreStage::sync).expect("the disk works");
        let file_bytes = |single: &SingleMember| single.member.shared().usage().file_bytes;
        let before = file_bytes(&single);
        let (reply, mut done) = oneshot::channel();
        let request = ApplyRequest::Defragment(Defragmentation { removes_all: false, reply });
        assert!(single.member.shared().queues.apply.try_send(request).is_ok());
        single.settle();
        while done.try_recv().is_err() {
            single.run(Stage::Store);
        }
        let after = file_bytes(&single);
        assert!(after < before / 2, "{before} bytes before the defragmentation, {after} after it");
    }

    #[test]
    fn a_defragmentation_during_another_one_erases_the_values_of_a_later_compaction() {
        let disk = MemFs::new();
        let config = Config { data_dir: "/data".into(), ..Config::default() };
        let mut single = SingleMember::start_on(Arc::new(disk.clone()), config);
        let defragment = |single: &mut SingleMember| {
            single.compact();
            let (reply, done) = oneshot::channel();
            let request = ApplyRequest::Defragment(Defragmentation { removes_all: true, reply });
            assert!(single.member.shared().queues.apply.try_send(request).is_ok());
            single.settle();
            done
        };
        // Next to this value, the secret is too small to cause a rewrite by its unused bytes.
        single.put("large", &"v".repeat(500_000));
        single.put("key", "old");
        single.put("key", "secret");
        let mut first = defragment(&mut single);
        let step = |store: &mut StoreStage| store.write().and_then(|_| store.rewrite());
        while !matches!(single.with_store(step).expect("the disk works"), Step::Done { .. }) {
            single.advance_clock(Duration::from_millis(100));
            assert!(first.try_recv().is_err(), "the file of the secret is rewritten first");
        }

        single.put("key", "new");
        let mut second = defragment(&mut single);
        while second.try_recv().is_err() {
            single.advance_clock(Duration::from_millis(100));
            single.run(Stage::Store);
            single.settle();
        }
        let store = &single.member.shared().dirs.store;
        for name in disk.read_dir(store).expect("the directory exists") {
            let content = disk.read(&store.join(&name)).expect("the file exists");
            assert!(!String::from_utf8_lossy(&content).contains("secret"), "{name}");
        }
    }

    #[test]
    fn a_defragmentation_fails_without_space_and_succeeds_with_it() {
        let disk = MemFs::new();
        let config = Config { data_dir: "/data".into(), ..Config::default() };
        let mut single = SingleMember::start_on(Arc::new(disk.clone()), config);
        single.put("large", &"v".repeat(500_000));
        single.put("key", "secret");
        single.put("key", "new");
        single.compact();
        // As on btrfs, a part of the space counts as free only after a sync of the file system.
        for (unreleased_bytes, expected) in
            [(0, Err(DiskTooFull)), (1000, Err(DiskTooFull)), (300_000, Ok(()))]
        {
            disk.set_free_bytes(Some(400_000));
            disk.set_unreleased_bytes(unreleased_bytes);
            let (reply, mut done) = oneshot::channel();
            let request = ApplyRequest::Defragment(Defragmentation { removes_all: true, reply });
            assert!(single.member.shared().queues.apply.try_send(request).is_ok());
            let result = (0..20).find_map(|_| {
                single.settle();
                single.run(Stage::Store);
                done.try_recv().ok()
            });
            assert_eq!(result, Some(expected));
        }
    }
}
