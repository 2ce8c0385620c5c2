//! The queue of the watch thread, with a sender for the apply stage ([`ChangesSender`]) and one for the watch streams
//! of clients ([`Watches`]).
//!
//! While the thread sleeps without work, it lends its hub to the apply stage ([`IdleHub`]). That stage then sends a few small
//! events itself, before the responses to their writes. This is less work than waking the thread.

use super::hub::{Command, Hub};
use super::ranges::WatcherKey;
use super::revision_reads::PrefixWatchers;
use super::{WatchOptions, WatchOutbox};
use crate::damage::records::without_waits;
use crate::queues::wakeup::WakingSender;
use crate::sync::{AtomicUsize, Mutex, Parker, Receiver, bounded};
use api::etcdserverpb::RangeRequest;
use mvcc::{Changes, View};
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, OnceLock};
use std::task::Wake;

limits::limit! {
    /// Maximum number of requests and changes that wait for the watch thread. If the queue is full, a sender blocks its
    /// thread, but only for a short time: the watch thread never waits for a client.
    ///
    /// This is also the batch size of the watch thread. Between two batches of inputs, the thread sends past events to
    /// watchers that lag, so a steady flow of inputs cannot starve these watchers.
    pub(crate) const WATCH_INPUTS_MAX: usize = 4096, random_min 1;
}

/// Creates the queue. Returns its two senders, its receiver, and the shared counter of open streams. The senders wake
/// the watch thread through `parker`.
pub(super) fn channel(parker: &Parker) -> (Watches, ChangesSender, Receiver<Input>, OpenStreams) {
    let (sender, receiver) = bounded(WATCH_INPUTS_MAX.get());
    let inputs = WakingSender::new(sender, parker);
    let streams = OpenStreams::default();
    let watches = Watches { inputs: inputs.clone(), ids: Arc::default(), streams: streams.clone() };
    let idle_hub = Arc::new(Mutex::new(None));
    (watches, ChangesSender { inputs, streams: streams.clone(), idle_hub }, receiver, streams)
}

/// The hub, while its thread sleeps. The thread takes it back before it reads the queue. So if the hub is here and the queue
/// is empty, all earlier inputs are processed.
pub(super) type IdleHub = Arc<Mutex<Option<Hub<Box<dyn WatchOutbox>>>>>;

/// The number of open watch streams. While it is 0, the apply stage sends no changes to the watch thread, which would
/// otherwise wake up for each write. The first stream then starts from the published state, the latest [`View`].
///
/// The first stream misses no change, because each side writes before it reads:
/// - The apply stage publishes a change, and then reads this number.
/// - The stream increases this number, and then the watch thread reads the published state
///   (`HubStage::process_inputs`).
///
/// So either the apply stage sees the stream and sends the change, or the published state contains the change. Both
/// sides need a fence between their two steps.
#[derive(Clone, Default)]
pub(super) struct OpenStreams(Arc<AtomicUsize>);

impl OpenStreams {
    pub(super) fn add(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }

    /// Records the end of a stream, after its watchers were removed.
    pub(super) fn remove(&self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }

    /// Returns true if there are streams. The caller must publish its changes before this call.
    fn exist(&self) -> bool {
        fence(Ordering::SeqCst);
        self.0.load(Ordering::SeqCst) > 0
    }
}

/// An input of the watch thread. `id` identifies a stream.
pub(crate) enum Input {
    /// The changes of keys from a batch of applied raft entries. `compacted` is the compact revision. `view` is the
    /// state after the changes, from which the thread reads previous values. The thread cannot use the latest state
    /// instead: `changes` refers to previous values by their locations in the store's files. These locations are
    /// invalid once a snapshot has replaced the store.
    Changed {
        changes: Vec<Arc<Changes>>,
        compacted: i64,
        view: View,
    },
    /// A snapshot has replaced the store. `revision` and `compacted` are the new current and compact revisions.
    Replaced {
        revision: i64,
        compacted: i64,
    },
    Open {
        id: u64,
        outbox: Box<dyn WatchOutbox>,
    },
    Command {
        id: u64,
        command: Command,
    },
    /// It is time for the periodic progress notifications of a stream ([`WatchCommands::tick`]). A client can also
    /// request a notification, with [`Command::Progress`].
    PeriodicProgress {
        id: u64,
    },
    /// The client of these watchers has read `revision`, and is about to wait for their progress.
    RevisionRead {
        watchers: Vec<WatcherKey>,
        revision: i64,
    },
    Close {
        id: u64,
    },
    /// An outbox that was full has room again.
    Room,
    Stop,
}

/// A handle to the watch thread, with which the server opens watch streams and stops the thread.
#[derive(Clone)]
pub(crate) struct Watches {
    pub(super) inputs: WakingSender<Input>,
    /// The id of the next stream.
    ids: Arc<AtomicU64>,
    streams: OpenStreams,
}

impl Watches {
    /// See [`crate::Server::open_watch_stream`].
    pub(crate) fn open(&self, outbox: Box<dyn WatchOutbox>) -> WatchHandle {
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        let inputs = self.inputs.clone();
        self.streams.add();
        // If the thread has exited, the outbox is dropped, and the stream ends.
        let _ = inputs.send(Input::Open { id, outbox });
        WatchHandle { commands: WatchCommands { id, inputs } }
    }

    /// Stops the thread and ends every stream.
    pub(crate) fn stop(&self) {
        // The thread may have exited already.
        let _ = self.inputs.send(Input::Stop);
    }
}

impl Wake for Watches {
    fn wake(self: Arc<Self>) {
        // If the queue is full, the thread tries all outboxes again a little later.
        let _ = self.inputs.try_send(Input::Room);
    }
}

/// The sender with which the apply stage reports changes of keys.
pub(crate) struct ChangesSender {
    pub(super) inputs: WakingSender<Input>,
    streams: OpenStreams,
    pub(super) idle_hub: IdleHub,
}

impl ChangesSender {
    /// Reports the changes of a batch of entries, which are already published. `compacted` is the compact revision, and
    /// `view` returns the state after the changes. Does nothing while there are no watch streams.
    pub(crate) fn send(
        &self,
        changes: Vec<Arc<Changes>>,
        compacted: i64,
        view: impl FnOnce() -> View,
    ) {
        if !self.streams.exist() {
            return;
        }
        let view = view();
        if !self.send_events(&changes, compacted, &view) {
            // The thread may have exited, and then there are no watchers.
            let _ = self.inputs.send(Input::Changed { changes, compacted, view });
        }
    }

    /// Sends the events of a batch on this thread, if the hub is idle and that is quick. Otherwise, returns false.
    fn send_events(&self, batch: &[Arc<Changes>], compacted: i64, view: &View) -> bool {
        let Ok(mut idle_hub) = self.idle_hub.try_lock() else { return false };
        let Some(hub) = idle_hub.as_mut() else { return false };
        // Compat: etcd's tests delay events at this failpoint, and expect that writes continue.
        let is_delayed = failpoint::is_enabled("beforeSendWatchResponse");
        if !self.inputs.is_empty() || is_delayed || !hub.is_quick(batch, view) {
            return false;
        }
        without_waits(|| hub.batch_applied(batch, compacted, view));
        if hub.has_lagging() {
            // If the queue is full, the thread is awake anyway.
            let _ = self.inputs.try_send(Input::Room);
        }
        true
    }

    /// Reports that a snapshot has replaced the store.
    pub(crate) fn send_store_replaced(&self, revision: i64, compacted: i64) {
        // The thread may have exited, and then there are no watchers.
        let _ = self.inputs.send(Input::Replaced { revision, compacted });
    }
}

/// A watch stream that sends its responses to a [`WatchOutbox`]. Dropping the handle ends the stream with all its
/// watchers.
#[derive(Debug)]
pub struct WatchHandle {
    commands: WatchCommands,
}

/// Sends the requests of a watch stream, also from another task.
#[derive(Clone)]
pub struct WatchCommands {
    id: u64,
    inputs: WakingSender<Input>,
}

impl std::fmt::Debug for WatchCommands {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WatchCommands").field("id", &self.id).finish_non_exhaustive()
    }
}

impl WatchHandle {
    /// Returns a number that differs between streams, for example to spread their progress notifications over time. It
    /// repeats after about four billion streams.
    #[must_use]
    pub fn number(&self) -> u32 {
        u32::try_from(self.commands.id % u64::from(u32::MAX)).unwrap_or_default()
    }

    /// Returns the sender for the requests of this stream.
    #[must_use]
    pub fn commands(&self) -> &WatchCommands {
        &self.commands
    }
}

impl Drop for WatchHandle {
    fn drop(&mut self) {
        // The thread may have exited, and then the stream has ended.
        let _ = self.commands.inputs.send(Input::Close { id: self.commands.id });
    }
}

impl WatchCommands {
    /// Requests a watcher. The response is `Created` or `Refused`.
    pub fn create(&self, options: WatchOptions) {
        self.send_command(Command::Create(options));
    }

    /// Sends the response [`WatchItem::Refused`](super::WatchItem::Refused) to a request that the caller has rejected.
    /// It is sent through the thread, so that the responses have the order of the requests.
    pub fn refuse(&self, reason: &'static str) {
        self.send_command(Command::Refuse(reason));
    }

    /// Cancels a watcher. The response is `Canceled`, if the watcher exists.
    pub fn cancel(&self, watch_id: i64) {
        self.send_command(Command::Cancel(watch_id));
    }

    /// Requests a progress notification for all watchers of the stream. There is only a response if the stream has
    /// watchers, all of them have received all past events, none starts at a future revision, and the outbox has space.
    pub fn progress(&self) {
        self.send_command(Command::Progress);
    }

    /// Notifies the stream's watchers of prefixes after each of their revision reads. `reads` belongs to the stream's
    /// connection, and is initialized by the first stream. Call this once, when the client first requests progress.
    pub fn follow(&self, reads: &OnceLock<RevisionReads>) {
        let reads = reads.get_or_init(|| RevisionReads {
            watchers: PrefixWatchers::default(),
            inputs: self.inputs.clone(),
        });
        self.send_command(Command::FollowReads(reads.watchers.clone()));
    }

    /// Sends new revisions to the stream's watcher of a prefix during the next 100 ms, at most one every 5 ms. Has no
    /// effect if the stream has several watchers with `progress_notify`.
    pub fn repeat_progress(&self) {
        self.send_command(Command::RepeatProgress);
    }

    /// Sends progress notifications to the watchers with `progress_notify` that have received no events since the last
    /// call. Skips watchers that still need past events or start at a future revision.
    pub fn tick(&self) {
        // If the thread has exited, the outbox is dropped, and the stream ends.
        let _ = self.inputs.send(Input::PeriodicProgress { id: self.id });
    }

    fn send_command(&self, command: Command) {
        // If the thread has exited, the outbox is dropped, and the stream ends.
        let _ = self.inputs.send(Input::Command { id: self.id, command });
    }
}

/// Passes the revision reads of one connection to its watchers. See `WatchCommands::follow`.
pub struct RevisionReads {
    pub(super) watchers: PrefixWatchers,
    pub(super) inputs: WakingSender<Input>,
}

impl std::fmt::Debug for RevisionReads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RevisionReads").finish_non_exhaustive()
    }
}

impl RevisionReads {
    /// Handles a range request that has succeeded at `revision`. Never blocks, and wakes the watch thread only if the
    /// request is the revision read of a watcher.
    pub fn completed(&self, request: &RangeRequest, revision: i64) {
        if request.limit != 1 || request.serializable || !request.range_end.is_empty() {
            return;
        }
        let watchers = self.watchers.find(&request.key);
        if !watchers.is_empty() {
            // If the queue is full, the client requests the progress a little later.
            let _ = self.inputs.try_send(Input::RevisionRead { watchers, revision });
        }
    }
}
