//! Passes messages and reports from the transport to the event loop.

use ::raft::pb::Message;
use peer::{BoxFuture, ProcessError, SnapshotBody, SnapshotOutcome};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Mutex, PoisonError};
use tokio::sync::{Notify, mpsc};

/// The functions that the transport calls from its own tasks. They never block: messages are sent through a bounded
/// channel, and reports are collected for each member.
pub struct TransportHandler {
    inbox: mpsc::Sender<Message>,
    /// Reports for raft.
    pub reports: Mutex<Reports>,
    /// Notified when there are new reports.
    pub reported: Notify,
    /// Members that were removed.
    pub removed_ids: Mutex<BTreeSet<u64>>,
    /// Notified when another node reports that this one was removed.
    pub removed: Notify,
}

/// The reports since the event loop last read them. Each member has at most one of each kind.
#[derive(Default)]
pub struct Reports {
    /// Members for which a message was lost.
    pub unreachable: BTreeSet<u64>,
    /// The result of the last snapshot sent to each member.
    pub snapshots: BTreeMap<u64, SnapshotOutcome>,
}

impl TransportHandler {
    /// Creates a handler that sends received messages to `inbox`.
    pub fn new(inbox: mpsc::Sender<Message>) -> TransportHandler {
        TransportHandler {
            inbox,
            reports: Mutex::default(),
            reported: Notify::new(),
            removed_ids: Mutex::default(),
            removed: Notify::new(),
        }
    }
}

impl peer::Raft for TransportHandler {
    fn process(&self, message: Message) -> BoxFuture<'_, Result<(), ProcessError>> {
        Box::pin(async move {
            let stopping = |_| ProcessError { reason: "the node is shutting down".to_owned() };
            self.inbox.send(message).await.map_err(stopping)
        })
    }

    fn save_snapshot(&self, _: &Message, _: SnapshotBody) -> BoxFuture<'_, io::Result<()>> {
        let unsupported = io::Error::new(
            io::ErrorKind::Unsupported,
            "this store's snapshots come inside their messages",
        );
        Box::pin(std::future::ready(Err(unsupported)))
    }

    fn is_id_removed(&self, id: u64) -> bool {
        lock(&self.removed_ids).contains(&id)
    }

    fn report_unreachable(&self, id: u64) {
        lock(&self.reports).unreachable.insert(id);
        self.reported.notify_one();
    }

    fn report_snapshot(&self, id: u64, outcome: SnapshotOutcome) {
        lock(&self.reports).snapshots.insert(id, outcome);
        self.reported.notify_one();
    }

    fn removed(&self) {
        self.removed.notify_one();
    }
}

/// Locks a mutex even if another thread panicked while it had the lock. The data is consistent after each instruction.
pub fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
