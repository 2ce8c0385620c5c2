//! Simulated watchers. Each has a stream to a member, receives items at its own speed, and opens a new stream, to the
//! same or another member, when the old one ends.

use super::coverage::Point;
use super::plan::Plan;
use super::requests::random_keys;
use super::watches::{ItemChecker, ItemEffect};
use super::world::{Event, World};
use crate::rng::Rng;
use api::etcdserverpb::RangeRequest;
use mvcc::Read as _;
use parking_lot::{Mutex, MutexGuard};
use server::simulated::Stage;
use server::{RevisionReads, WatchHandle, WatchItem, WatchOptions, WatchOutbox};
use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

/// The first key of the watchers in a plan with `has_prefix_watchers`, and the key of their revision reads. All keys of
/// the clients sort after it.
const PREFIX: &str = "a/";
const REVISION_KEY: &str = "a";

pub(crate) struct Watcher {
    pub(crate) checker: ItemChecker,
    stream: Option<Stream>,
    /// The member of the last stream; 0 for none.
    last_member: u64,
    is_slow: bool,
    /// The size of the buffer for items.
    capacity: usize,
}

struct Stream {
    member: u64,
    incarnation: u64,
    handle: WatchHandle,
    items: Items,
    /// Set by the first progress request of a watcher of `PREFIX`.
    reads: OnceLock<RevisionReads>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Items(Arc<Mutex<VecDeque<WatchItem>>>);

impl Items {
    pub(crate) fn lock(&self) -> MutexGuard<'_, VecDeque<WatchItem>> {
        self.0.lock()
    }
}

/// A client's buffer for items, with the limited size of a real connection.
pub(crate) struct Outbox {
    pub(crate) items: Items,
    pub(crate) capacity: usize,
}

impl WatchOutbox for Outbox {
    fn has_room(&self) -> bool {
        self.items.lock().len() < self.capacity
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        if self.has_room() {
            self.items.lock().push_back(item);
            return Ok(());
        }
        Err(item)
    }
}

impl Watcher {
    pub(crate) fn random(plan: &Plan, rng: &mut Rng) -> Self {
        let (key, range_end) = random_keys(rng, plan.keys);
        let filter = rng.below(6);
        let mut options = WatchOptions {
            key,
            range_end,
            start_revision: rng.pick(&[0, 1, 1, 20]),
            no_put: filter == 0,
            no_delete: filter == 1,
            prev_kv: rng.coin(),
            progress_notify: rng.coin(),
            ..WatchOptions::default()
        };
        if plan.has_prefix_watchers {
            if options.range_end.is_empty() {
                options.range_end = [&options.key[..], b"\0"].concat().into();
            }
            (options.key, options.progress_notify) = (PREFIX.into(), true);
        }
        let (is_slow, capacity) = (rng.per_mille(250), rng.pick(&[1, 3, 128]));
        Self { checker: ItemChecker::new(options), stream: None, last_member: 0, is_slow, capacity }
    }
}

impl World {
    /// Receives items at a watcher, or opens a new stream for it.
    pub(crate) fn watcher_acts(&mut self, index: usize) {
        let is_slow = self.watchers[index].is_slow && self.has_faults();
        let delay = if is_slow { self.rng.between(50, 500) } else { self.rng.between(1, 40) };
        self.schedule(delay, Event::WatcherActs(index));
        let is_connected = self.watchers[index]
            .stream
            .as_ref()
            .is_some_and(|stream| self.is_current(stream.member, stream.incarnation));
        let disconnects = self.has_faults() && self.rng.per_mille(8);
        if !is_connected || disconnects {
            return self.open_watch_stream(index);
        }
        let choice = self.rng.below(100);
        let watcher = &mut self.watchers[index];
        let Some(stream) = &watcher.stream else { return };
        let items: Vec<WatchItem> = stream.items.lock().drain(..).collect();
        self.coverage.add(Point::FullWatcherBuffers, u64::from(items.len() >= watcher.capacity));
        let (n, incarnation) = (stream.member, stream.incarnation);
        match choice {
            _ if self.plan.has_prefix_watchers => self.wait_for_revision(index, choice, &items),
            0..=3 => stream.handle.commands().progress(),
            4..=7 => stream.handle.commands().tick(),
            _ => {}
        }
        for item in items {
            if self.trace.is_enabled() {
                self.trace.note(self.now, format_args!("watcher {index} at {n}: {item:?}"));
            }
            let checker = &mut self.watchers[index].checker;
            match checker.check(&item, &self.history.model, &mut self.coverage) {
                Ok(ItemEffect::Received) => {}
                Ok(ItemEffect::StreamEnded) => {
                    self.watchers[index].stream = None;
                    break;
                }
                Err(text) => {
                    let text = format!("watcher {index} at {n}: {text}");
                    return self.check("watchers receive each event once and in order", Err(text));
                }
            }
        }
        // The hub regularly sends items to watchers that have space again.
        if self.hosts.get_mut(&n).is_some_and(|host| host.woken.insert(Stage::CatchUp)) {
            let delay = self.rng.between(1, 20);
            self.schedule(delay, Event::Step(n, incarnation, Stage::CatchUp));
        }
    }

    /// Acts like the API server: requests progress, or reads the revision. `choice` is below 100, and `items` are the
    /// received items. Such a watcher has no periodic notifications.
    fn wait_for_revision(&mut self, index: usize, choice: u64, items: &[WatchItem]) {
        let is_unrequested =
            |item: &&WatchItem| matches!(item, WatchItem::Progress { watch_id: 0, .. });
        self.coverage
            .add(Point::UnrequestedProgress, items.iter().filter(is_unrequested).count() as u64);
        let Some(stream) = &self.watchers[index].stream else { return };
        let n = stream.member;
        let Some(member) = self.hosts.get_mut(&n).and_then(|host| host.process.as_mut()) else {
            return;
        };
        let commands = stream.handle.commands();
        match (choice, stream.reads.get()) {
            (_, None) => {
                commands.follow(&stream.reads);
                commands.progress();
            }
            (0..=9, _) => {
                commands.progress();
                commands.repeat_progress();
            }
            (10..=39, _) => member.repeat_progress(),
            (_, Some(reads)) => {
                // A real read can reach the hub before the changes up to its revision, or after later changes. A
                // simulated stage publishes and queues its changes in one step, so other revisions stand in for both.
                let revision = match choice % 3 {
                    0 => self.history.model.revision,
                    1 => member.view().revision() - 2,
                    _ => member.view().revision(),
                };
                let request = RangeRequest { key: REVISION_KEY.into(), limit: 1, ..<_>::default() };
                reads.completed(&request, revision);
            }
        }
        self.wake(n);
    }

    /// Opens a new stream for a watcher, which continues after the last received revision.
    fn open_watch_stream(&mut self, index: usize) {
        let running = self.running();
        self.watchers[index].stream = None;
        if running.is_empty() {
            return;
        }
        let n = self.rng.pick(&running);
        let incarnation = self.incarnation(n);
        let watcher = &mut self.watchers[index];
        let options = WatchOptions {
            start_revision: watcher.checker.watch.next(),
            ..watcher.checker.options.clone()
        };
        let (items, capacity) = (Items::default(), watcher.capacity);
        let last_member = watcher.last_member;
        let outbox = Box::new(Outbox { items: items.clone(), capacity });
        if last_member != 0 {
            self.coverage.hit(if last_member == n {
                Point::WatchesResumed
            } else {
                Point::WatchesResumedAtOthers
            });
        }
        self.trace.note(self.now, format_args!("watcher {index} connects to {n}: {options:?}"));
        let Some(member) = self.process(n) else { return };
        let handle = member.open_watch_stream(outbox);
        handle.commands().create(options);
        self.watchers[index].stream =
            Some(Stream { member: n, incarnation, handle, items, reads: OnceLock::new() });
        self.watchers[index].last_member = n;
        self.wake(n);
    }
}
