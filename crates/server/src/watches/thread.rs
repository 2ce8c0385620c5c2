//! The watch thread. It passes changes of keys and commands of clients from its queue to the `Hub`, which has all watch
//! streams and their watchers.
//!
//! Each stream has an outbox of limited size, from which its client receives responses. A watcher *lags* if it still
//! needs past events, which the thread reads from the store between inputs. Responses to requests, such as `Created`,
//! *wait* in the hub while the outbox is full.

use super::hub::{DiskWaits, Hub, REPETITION_INTERVAL};
use super::inbox::{self, IdleHub, Input, OpenStreams, WATCH_INPUTS_MAX};
use super::{ChangesSender, WatchOutbox, Watches};
use crate::background::thread;
use crate::damage::records::forbid_waits_on_this_thread;
use crate::metrics::{Metrics, WatchMetrics};
use crate::queues::wakeup::receive;
use crate::shared::Shared;
use crate::sync::{JoinHandle, Parker, Receiver, lock};
use crossbeam_channel::{RecvTimeoutError, TryRecvError};
use mvcc::{Read as _, Views};
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};
use std::time::{Duration, Instant};

/// Time until the thread tries again to send responses and past events that did not fit into a full outbox, unless that
/// outbox wakes it.
const BLOCKED_RETRY: Duration = Duration::from_millis(10);

/// The state of the watch thread: the hub, and the receiver of its queue. It is a *stage* (see `crate::stages`): a
/// struct without its own thread. `spawn` runs it on the watch thread, and simulations call its methods directly.
pub(crate) struct HubStage {
    pub(super) hub: Hub<Box<dyn WatchOutbox>>,
    /// Provides the latest published state of the store.
    pub(super) views: Views,
    pub(super) metrics: Arc<Metrics>,
    pub(super) inputs: Receiver<Input>,
    pub(super) parker: Parker,
    pub(super) streams: OpenStreams,
    pub(super) idle_hub: IdleHub,
    /// The time of the next attempt to send past events, while the outboxes of all lagging watchers are full.
    pub(super) retry_at: Option<Instant>,
}

/// Creates a `HubStage`, and the senders of its queue. `revision` is the store's current revision, and `compacted` is
/// the revision of its last compaction.
pub(crate) fn stage(
    shared: &Arc<Shared>,
    revision: i64,
    compacted: i64,
) -> (Watches, ChangesSender, HubStage) {
    let parker = Parker::new();
    let (watches, changes, inputs, streams) = inbox::channel(&parker);
    let stage = HubStage {
        hub: Hub::new(revision, compacted),
        views: shared.views.clone(),
        metrics: Arc::clone(&shared.metrics),
        inputs,
        parker,
        streams,
        idle_hub: Arc::clone(&changes.idle_hub),
        retry_at: None,
    };
    (watches, changes, stage)
}

impl HubStage {
    /// Returns true if there are inputs.
    #[cfg(any(test, feature = "stages"))]
    pub(crate) fn has_inputs(&self) -> bool {
        !self.inputs.is_empty()
    }

    /// Processes `first`, an input that the caller has already received, and then up to `WATCH_INPUTS_MAX` inputs from
    /// the queue, without waiting. Returns false if the thread must stop.
    pub(crate) fn process_inputs(&mut self, first: Option<Input>) -> bool {
        let Self { hub, inputs, streams, views, retry_at, .. } = self;
        for input in first.into_iter().chain(inputs.try_iter().take(WATCH_INPUTS_MAX.get())) {
            match input {
                Input::Changed { changes, compacted, view } => {
                    hub.batch_applied(&changes, compacted, &view);
                }
                Input::Replaced { revision, compacted } => {
                    hub.replaced(revision, compacted);
                    hub.send_read_progress();
                }
                Input::Open { id, outbox } => {
                    if !hub.has_streams() {
                        // While no stream was open, the apply stage sent no changes, so the hub must skip to the latest
                        // state. The fence ensures that no concurrent change is missed: see `OpenStreams`.
                        fence(Ordering::SeqCst);
                        let view = views.latest();
                        hub.start_at(view.revision(), view.compact_revision());
                    }
                    hub.open(id, outbox);
                }
                Input::Command { id, command } => hub.command(id, command),
                Input::PeriodicProgress { id } => hub.send_periodic_progress(id),
                Input::RevisionRead { watchers, revision } => {
                    watchers.into_iter().for_each(|watcher| hub.revision_read(watcher, revision));
                }
                Input::Close { id } => {
                    hub.close(id);
                    streams.remove();
                }
                Input::Room => *retry_at = None,
                // Dropping the hub ends every stream.
                Input::Stop => return false,
            }
        }
        true
    }

    /// Sends waiting responses, and events to one of the lagging watchers. Returns true if catching up is blocked:
    /// there are lagging watchers, and all their outboxes are full. In contrast, `Hub::catch_up` returns true if it has
    /// made progress.
    pub(crate) fn catch_up(&mut self) -> bool {
        self.hub.flush();
        let has_advanced = self.hub.has_lagging() && self.hub.catch_up(&self.views.latest());
        self.hub.has_lagging() && !has_advanced
    }

    /// Returns true if a watcher lags.
    pub(crate) fn has_lagging(&self) -> bool {
        self.hub.has_lagging()
    }

    /// Runs one repetition of progress notifications. Returns true if repetitions remain.
    pub(crate) fn repeat_progress(&mut self) -> bool {
        self.hub.repeat_progress();
        self.hub.has_repetitions()
    }

    /// Waits for the next input without a deadline, and lends the hub to the apply stage meanwhile.
    fn receive_while_idle(&mut self) -> Result<Input, RecvTimeoutError> {
        loop {
            match self.inputs.try_recv() {
                Ok(input) => return Ok(input),
                Err(TryRecvError::Disconnected) => return Err(RecvTimeoutError::Disconnected),
                Err(TryRecvError::Empty) => {}
            }
            // The apply stage reads only cached records.
            self.hub.disk_waits = DiskWaits::default();
            let hub = std::mem::replace(&mut self.hub, Hub::new(0, 0));
            *lock(&self.idle_hub) = Some(hub);
            self.parker.park();
            self.hub = lock(&self.idle_hub).take().expect("only this thread takes the hub");
        }
    }

    fn run(mut self) {
        let mut repeat_at = None;
        loop {
            let deadline = match self.retry_at {
                Some(retry_at) => Some(retry_at),
                None if self.has_lagging() => Some(Instant::now()),
                None if self.hub.has_waiting() => Some(Instant::now() + BLOCKED_RETRY),
                None => None,
            };
            let first = match deadline.into_iter().chain(repeat_at).min() {
                None => self.receive_while_idle(),
                deadline => receive(&self.inputs, &self.parker, deadline),
            };
            self.hub.disk_waits = DiskWaits::start();
            if matches!(first, Err(RecvTimeoutError::Disconnected))
                || !self.process_inputs(first.ok())
            {
                return;
            }
            if self.retry_at.is_none_or(|retry_at| retry_at <= Instant::now()) {
                self.hub.disk_waits = DiskWaits::start();
                self.retry_at = self.catch_up().then(|| Instant::now() + BLOCKED_RETRY);
            }
            if self.hub.has_repetitions() && repeat_at.is_none_or(|at| at <= Instant::now()) {
                repeat_at = self.repeat_progress().then(|| Instant::now() + REPETITION_INTERVAL);
            }
            update_metrics(self.hub.counts(), &self.metrics.watches);
        }
    }
}

/// Updates the metrics with the numbers of streams, watchers, and lagging watchers (the gauge `behind`).
fn update_metrics(counts: [usize; 3], metrics: &WatchMetrics) {
    let signed = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    let [streams, watchers, lagging] = counts.map(signed);
    metrics.streams.set(streams);
    metrics.watchers.set(watchers);
    metrics.behind.set(lagging);
}

/// Starts the watch thread.
pub(crate) fn spawn(stage: HubStage) -> JoinHandle<()> {
    thread("watch", move || {
        forbid_waits_on_this_thread();
        stage.run();
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::testing::SingleMember;
    use crate::watches::{WatchItem, WatchOptions};
    use crossbeam_channel::{Sender, bounded};
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    const TIMEOUT: Duration = Duration::from_secs(20);

    /// A client that starts to read when `is_reading` is set.
    struct LateClient {
        is_reading: Arc<AtomicBool>,
        /// The number of calls of `try_send` that failed because the client did not read yet.
        failed_sends: Arc<AtomicUsize>,
        responses: Sender<WatchItem>,
    }

    impl WatchOutbox for LateClient {
        fn has_room(&self) -> bool {
            self.is_reading.load(Ordering::SeqCst)
        }

        fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
            if self.has_room() {
                self.responses.send(item).expect("the receiver is open");
                return Ok(());
            }
            self.failed_sends.fetch_add(1, Ordering::SeqCst);
            Err(item)
        }
    }

    #[test]
    fn a_client_that_reads_late_receives_its_responses_without_another_input() {
        let mut single = SingleMember::start(crate::config::Config::default());
        single.put("key", "value");
        // The put has revision 2. With start revision 0, only the response `Created` waits for the client. With start
        // revision 2, one past event waits too. The thread must retry both by itself.
        for (start_revision, past_events) in [(0, None), (2, Some(1))] {
            let (watches, _changes, stage) = stage(single.member.shared(), 2, 0);
            let thread = spawn(stage);
            let (is_reading, failed_sends) =
                (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
            let (responses, received) = bounded(9);
            let client = LateClient {
                is_reading: Arc::clone(&is_reading),
                failed_sends: Arc::clone(&failed_sends),
                responses,
            };
            let stream = watches.open(Box::new(client));
            let options = WatchOptions { key: "key".into(), start_revision, ..<_>::default() };
            stream.commands().create(options);
            let deadline = Instant::now() + TIMEOUT;
            while failed_sends.load(Ordering::SeqCst) == 0 {
                assert!(
                    Instant::now() < deadline,
                    "the thread did not process the request in time"
                );
                std::thread::yield_now();
            }
            is_reading.store(true, Ordering::SeqCst);
            let created = received.recv_timeout(TIMEOUT);
            assert!(matches!(created, Ok(WatchItem::Created { .. })), "{created:?}");
            if let Some(count) = past_events {
                let item = received.recv_timeout(TIMEOUT).expect("there is a past event");
                assert_eq!(item.events(), count);
            }
            watches.stop();
            thread.join().expect("the watch thread does not panic");
        }
    }

    #[test]
    fn an_idle_thread_lets_the_apply_stage_send_a_few_events_itself() {
        let single = SingleMember::start(crate::config::Config::default());
        let (watches, changes, stage) = stage(single.member.shared(), 1, 0);
        let thread = spawn(stage);
        let (responses, received) = bounded(99);
        let (is_reading, failed_sends) = (Arc::new(AtomicBool::new(true)), Arc::default());
        let stream = watches.open(Box::new(LateClient { is_reading, failed_sends, responses }));
        stream.commands().create(WatchOptions { key: "key".into(), ..<_>::default() });
        received.recv_timeout(TIMEOUT).expect("the watcher is created");
        let wait_until_idle = || {
            // A wake-up for an input that is already processed makes the thread take the hub once more.
            while (0..1000).any(|_| lock(&changes.idle_hub).is_none()) {
                std::thread::yield_now();
            }
        };
        let send = |main: i64, bytes: usize| {
            let change = mvcc::Change {
                key: "key".into(),
                revision: backend::Revision { main, sub: 0 },
                tombstone: false,
                record: vec![0; bytes].into(),
                version: 1,
                lease: 0,
                previous: None,
            };
            let batch = vec![Arc::new(mvcc::Changes { revision: main, list: vec![change] })];
            changes.send(batch, 0, || single.member.view());
        };
        // Events keep their order, whichever thread sends them.
        let mut immediate = 0;
        for main in (2..200).step_by(3) {
            wait_until_idle();
            send(main, 1);
            immediate += received.len();
            send(main + 1, 1 << 20);
            send(main + 2, 1);
            for expected in main..main + 3 {
                let item = received.recv_timeout(TIMEOUT).expect("the event arrives");
                assert!(matches!(item, WatchItem::Events { revision, .. } if revision == expected));
            }
        }
        assert!(immediate > 55, "{immediate} of 66 events were sent at once");
        watches.stop();
        thread.join().expect("the watch thread does not panic");
    }

    #[test]
    fn a_stream_ends_when_its_handle_is_dropped() {
        let single = SingleMember::start(crate::config::Config::default());
        let (watches, _changes, mut stage) = stage(single.member.shared(), 1, 0);
        let (responses, received) = bounded(9);
        let (is_reading, failed_sends) = (Arc::new(AtomicBool::new(true)), Arc::default());
        let stream = watches.open(Box::new(LateClient { is_reading, failed_sends, responses }));
        stream.commands().create(WatchOptions { key: "key".into(), ..<_>::default() });
        assert!(stage.process_inputs(None));
        // The counts are those of streams, watchers and lagging watchers.
        assert_eq!((stage.hub.counts(), received.len()), ([1, 1, 0], 1));
        drop(stream);
        assert!(stage.process_inputs(None));
        assert_eq!(stage.hub.counts(), [0, 0, 0]);
    }

    #[test]
    fn one_call_of_process_inputs_drains_a_full_input_queue() {
        let _limit = WATCH_INPUTS_MAX.set(3);
        let single = SingleMember::start(crate::config::Config::default());
        let (watches, _changes, mut stage) = stage(single.member.shared(), 1, 0);
        let try_send_input = || watches.inputs.try_send(Input::PeriodicProgress { id: 1 }).is_ok();
        assert_eq!([(); 4].map(|()| try_send_input()), [true, true, true, false]);
        assert!(stage.process_inputs(None) && !stage.has_inputs());
        assert!(try_send_input());
    }
}
