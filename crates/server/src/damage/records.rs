//! [`RecordRepair`]: receives the findings of the store, and lets readers wait for a round.

use crate::config::RepairMode;
use crate::damage::finding::{Finding, Part};
use crate::damage::repairs::Repairs;
use backend::{DamageListener, Reader};
use parking_lot::{Condvar, Mutex};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;
use tokio::task::block_in_place;

/// The longest time that a reader waits for a record.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
thread_local! {
    static MAY_WAIT: Cell<bool> = const { Cell::new(true) };
}

/// Lets reads of damaged records fail at once on the thread of a stage, which the repair and all clients need. This is a
/// property of the thread and not of a reader, because a stage's thread can also serve a client's read.
pub(crate) fn forbid_waits_on_this_thread() {
    MAY_WAIT.set(false);
}

/// Like [`forbid_waits_on_this_thread`], only during `work`.
pub(crate) fn without_waits<T>(work: impl FnOnce() -> T) -> T {
    let before = MAY_WAIT.replace(false);
    let result = work();
    MAY_WAIT.set(before);
    result
}

/// The state of the repair of records.
#[derive(Debug)]
pub(crate) struct RecordRepair {
    pub(crate) repairs: Arc<Repairs>,
    pub(crate) is_enabled: bool,
    pub(crate) progress: Mutex<Progress>,
    /// The origins of the patches since the last complete repair.
    pub(crate) sources: Mutex<BTreeSet<&'static str>>,
    /// Whether a task runs the rounds. Otherwise, no reader waits.
    pub(crate) has_task: AtomicBool,
    /// Whether watchers wait for a round. Without a peer, it searches the whole log, and they would be silent meanwhile.
    pub has_peers: AtomicBool,
    pub(crate) has_finding: Notify,
    /// Wakes the readers that wait. They hold the mutex while they check for their record.
    readers: (Mutex<()>, Condvar),
}

/// Counters that change whenever a failed read may have another result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub findings: u64,
    /// The number of findings for which a round has ended.
    pub(crate) handled: u64,
    pub(crate) rounds: u64,
    /// Whether the missing records are not expected to return.
    pub has_given_up: bool,
}

impl Progress {
    pub(crate) fn is_repairing(self) -> bool {
        self.handled < self.findings
    }
}

impl RecordRepair {
    pub(crate) fn new(repairs: &Arc<Repairs>, mode: RepairMode) -> Self {
        let is_enabled = mode != RepairMode::Off;
        Self {
            repairs: Arc::clone(repairs),
            is_enabled,
            progress: Mutex::new(Progress { has_given_up: !is_enabled, ..Progress::default() }),
            sources: Mutex::default(),
            has_task: AtomicBool::new(false),
            has_peers: AtomicBool::new(false),
            has_finding: Notify::new(),
            readers: <_>::default(),
        }
    }

    /// Makes a store report its damage here.
    pub(crate) fn attach(self: &Arc<Self>, reader: &Reader) {
        reader.listen(Arc::clone(self) as _);
    }

    pub(crate) fn progress(&self) -> Progress {
        *self.progress.lock()
    }

    pub(crate) fn wake_readers(&self) {
        let _checks = self.readers.0.lock();
        self.readers.1.notify_all();
    }

    /// Returns true if a round has work.
    pub(crate) fn is_due(&self) -> bool {
        self.progress().is_repairing() || self.repairs.has(Part::Records)
    }
}

impl DamageListener for RecordRepair {
    fn found(&self, error: &backend::Error) {
        self.repairs.report(Finding::in_store(Part::Records, error));
        if self.is_enabled {
            let mut progress = self.progress.lock();
            (progress.findings, progress.has_given_up) = (progress.findings + 1, false);
        }
        self.has_finding.notify_one();
    }

    fn is_repairing(&self) -> bool {
        self.has_peers.load(Ordering::Relaxed) && self.progress().is_repairing()
    }

    fn wait(&self, is_patched: &dyn Fn() -> bool) {
        // This includes the thread of raft.
        let is_only_thread = Handle::try_current()
            .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread);
        let is_pending = || self.progress().is_repairing() && !is_patched();
        if MAY_WAIT.get()
            && !is_only_thread
            && self.has_task.load(Ordering::Relaxed)
            && is_pending()
        {
            let (checks, changed) = &self.readers;
            block_in_place(|| {
                changed.wait_while_for(&mut checks.lock(), |()| is_pending(), READ_TIMEOUT)
            });
        }
    }
}
