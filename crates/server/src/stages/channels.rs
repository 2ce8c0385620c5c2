//! The channels between the stages of a member: the driver, which runs raft, and the stages that write the log, apply
//! entries, and write the store.
//!
//! A *nudge* is a notification without data. Its channel has a capacity of one, so repeated nudges are merged.

use crate::queues::driver::Input;
use crate::queues::inputs::{ApplyRequest, Inbox, Results, StoreRequest, WalSnapshot};
use crate::queues::wakeup::WakingSender;
use crate::stages::driver::APPLIES_MAX;
use crate::sync::{Parker, Receiver, Sender, bounded, unbounded};
use raftpb::Message;
use std::sync::Arc;
use tokio::sync::{Notify, mpsc, oneshot};

limits::limit! {
    /// Maximum number of requests that wait for the apply stage, such as lease lookups and backups. Committed entries
    /// have a separate queue. Further requests of clients are rejected. The member's own requests for snapshots are
    /// always accepted, but count: one for its log, and one for each follower. With a limit that is not above the
    /// number of members, even a single client would be rejected.
    pub(crate) const APPLY_REQUESTS_MAX: usize = 4096, random_min 8;
    /// Maximum number of requests that wait for the store's thread: to sync, defragment or replace the store. Further
    /// requests to defragment fail.
    pub(crate) const STORE_REQUESTS_MAX: usize = 64, random_min 2;
}

/// The senders that the stages and tasks of a member use.
pub(crate) struct Senders {
    /// Requests, messages and reports for the driver.
    pub inbox: Inbox,
    /// Requests to the apply stage, other than to apply entries.
    pub apply: WakingSender<ApplyRequest>,
    /// Results of the log and the apply stage for the driver.
    pub results: Results,
    /// Wakes the log's thread to prepare the next segment.
    pub log_nudge: WakingSender<()>,
    /// Wakes the thread of the apply stage to continue a compaction.
    pub apply_nudge: WakingSender<()>,
    /// Wakes the store's thread to write new records.
    pub store_nudge: WakingSender<()>,
    /// Notifies the task for lease expiry that a leader's term has started. The notification has no data.
    pub terms: mpsc::Sender<()>,
}

/// The driver's ends of the channels.
#[derive(Debug)]
pub(crate) struct DriverChannels {
    /// Requests, including those that followers forward.
    pub inputs: Receiver<Input>,
    /// Results of the log and the apply stage, raft's messages, and reports.
    pub results: Receiver<Input>,
    /// Notified after each input and result. A notification that arrives while the driver is busy is kept.
    pub wake: Arc<Notify>,
    /// Entries, hard states and received snapshots for the log to write.
    pub appends: WakingSender<Message>,
    /// Committed entries and received snapshots for the apply stage.
    pub applies: WakingSender<Message>,
    /// Closes when the member stops.
    pub stop: oneshot::Receiver<()>,
}

impl DriverChannels {
    /// Returns true if an input or a result is waiting.
    pub(crate) fn has_work(&self) -> bool {
        !(self.results.is_empty() && self.inputs.is_empty())
    }
}

/// The receivers of the log, the apply stage and the store.
pub(crate) struct StageReceivers {
    pub appends: Receiver<Message>,
    pub wal_snapshots: Receiver<WalSnapshot>,
    pub log_nudges: Receiver<()>,
    /// The log's thread sleeps with this parker while it has no work.
    pub log_parker: Parker,
    pub applies: Receiver<Message>,
    pub apply_requests: Receiver<ApplyRequest>,
    pub apply_nudges: Receiver<()>,
    pub apply_parker: Parker,
    pub store_requests: Receiver<StoreRequest>,
    pub store_nudges: Receiver<()>,
    pub store_parker: Parker,
}

/// The ends of the channels for the tasks of a member, such as
/// [`SnapshotTask`](crate::stages::snapshot::SnapshotTask).
pub(crate) struct TaskChannels {
    /// Requests to record a snapshot in the log.
    pub wal: WakingSender<WalSnapshot>,
    pub store: WakingSender<StoreRequest>,
    /// Notifications that a leader's term has started.
    pub terms: mpsc::Receiver<()>,
    /// Dropping this sender stops the driver, and then the stages that it feeds.
    pub stop: oneshot::Sender<()>,
}

/// Creates all channels of a member.
pub(crate) fn create() -> (Senders, DriverChannels, StageReceivers, TaskChannels) {
    let wake = Arc::<Notify>::default();
    let (appends, appends_rx) = appends_channel();
    let (applies, applies_rx) = bounded(APPLIES_MAX.get());
    let (results, results_rx) = Results::channel(Arc::clone(&wake));
    let (inbox, inputs) = Inbox::channel(results.clone());
    let (wal, wal_snapshots) = bounded(1);
    let (log_nudge, log_nudges) = bounded(1);
    let (apply_nudge, apply_nudges) = bounded(1);
    let (store_nudge, store_nudges) = bounded(1);
    let (terms, terms_rx) = mpsc::channel(1);
    let (stop, stopped) = oneshot::channel();
    let (log_parker, apply_parker, store_parker) = (Parker::new(), Parker::new(), Parker::new());
    let (apply, apply_requests) =
        WakingSender::for_requests(APPLY_REQUESTS_MAX.get(), &apply_parker);
    let (store, store_requests) =
        WakingSender::for_requests(STORE_REQUESTS_MAX.get(), &store_parker);
    let senders = Senders {
        inbox,
        apply,
        results,
        log_nudge: WakingSender::new(log_nudge, &log_parker),
        apply_nudge: WakingSender::new(apply_nudge, &apply_parker),
        store_nudge: WakingSender::new(store_nudge, &store_parker),
        terms,
    };
    let driver_channels = DriverChannels {
        inputs,
        results: results_rx,
        wake,
        appends: WakingSender::new(appends, &log_parker),
        applies: WakingSender::new(applies, &apply_parker),
        stop: stopped,
    };
    let task_channels =
        TaskChannels { wal: WakingSender::new(wal, &log_parker), store, terms: terms_rx, stop };
    let receivers = StageReceivers {
        appends: appends_rx,
        wal_snapshots,
        log_nudges,
        log_parker,
        applies: applies_rx,
        apply_requests,
        apply_nudges,
        apply_parker,
        store_requests,
        store_nudges,
        store_parker,
    };
    (senders, driver_channels, receivers, task_channels)
}

/// Creates the channel from the driver to the log. It is unbounded, because a bounded channel would allocate the memory
/// for its whole capacity at the start. The driver limits the number of appends in it (`APPENDS_MAX`).
#[allow(clippy::disallowed_methods, reason = "the driver limits the number of appends")]
fn appends_channel() -> (Sender<Message>, Receiver<Message>) {
    unbounded()
}
