//! Sends progress notifications.
//!
//! | cause | receivers | watch id |
//! |---|---|---|
//! | a request of the client | all watchers of the stream | -1 |
//! | the periodic timer | idle watchers with `progress_notify` | the watcher's |
//! | a revision read (`revision_reads.rs`) | the watchers of its prefix | the watcher's |
//! | a repetition after a request | the stream's watcher of a prefix | the watcher's |
//!
//! etcd has only the first two. Repetitions are for a client with several endpoints, whose revision reads reach other
//! members than its watch.
//!
//! Invariants:
//! - a notification has the hub's revision, which never decreases, and follows the watcher's events up to that revision;
//! - a notification is dropped if the outbox has no space, as in etcd;
//! - reads and repetitions send a revision to a watcher only once.

use super::{Hub, PrefixWatchers, Stream, WatchItem, WatchOutbox, Watcher, WatcherKey};
use std::time::Duration;

/// Time between two calls of [`Hub::repeat_progress`].
pub(in crate::watches) const REPETITION_INTERVAL: Duration = Duration::from_millis(5);

/// Number of repetitions after a request. They cover the 100 ms until the API server can send its next request.
pub(super) const REPETITIONS: u32 = 20;

impl<O: WatchOutbox> Hub<O> {
    /// Handles a client's request for progress. Compat: there is one notification for the stream, with watcher id -1,
    /// and only if all watchers are synced and have reached their start revision.
    pub(super) fn send_requested_progress(&mut self, id: u64) {
        failpoint::hit("beforeProgressIfSync");
        let revision = self.revision;
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let all_have_progress =
            stream.watchers.values().all(|watcher| watcher.has_progress(revision));
        if all_have_progress
            && !stream.watchers.is_empty()
            && stream.waiting.is_empty()
            && stream.outbox.try_send(WatchItem::Progress { watch_id: -1, revision }).is_ok()
        {
            stream.watchers.values_mut().for_each(|watcher| watcher.reported = revision);
        }
    }

    /// Sends progress notifications to the watchers that requested them with
    /// [`progress_notify`](super::WatchOptions::progress_notify), and have received no events since the last call.
    pub(crate) fn send_periodic_progress(&mut self, id: u64) {
        let revision = self.revision;
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let is_free = stream.is_free();
        for (watch_id, watcher) in &mut stream.watchers {
            if !watcher.options.progress_notify {
                continue;
            }
            let had_events = std::mem::take(&mut watcher.had_events);
            if !had_events && is_free {
                watcher.send_progress(*watch_id, revision, &mut stream.outbox);
            }
        }
    }

    /// Keeps the present and future watchers of a stream in `prefix_watchers`, where revision reads find them.
    pub(super) fn follow_reads(&mut self, id: u64, prefix_watchers: PrefixWatchers) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        for (watch_id, watcher) in &stream.watchers {
            prefix_watchers.add((id, *watch_id), &watcher.options);
        }
        stream.prefix_watchers = Some(prefix_watchers);
    }

    /// Handles a revision read. The store can be ahead of the hub, so the notification may have to wait for changes.
    pub(crate) fn revision_read(&mut self, watcher_key: WatcherKey, revision: i64) {
        self.revision_reads.insert((revision, watcher_key));
        self.send_read_progress();
    }

    /// Sends the notifications for the revision reads whose revisions the hub has reached.
    pub(crate) fn send_read_progress(&mut self) {
        while let Some(&(revision, (id, watch_id))) = self.revision_reads.first()
            && revision <= self.revision
        {
            self.revision_reads.pop_first();
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.send_new_progress(watch_id, self.revision);
            }
        }
    }

    /// Starts the repetitions for a stream, if it has exactly one watcher with `progress_notify`. The stream of a proxy
    /// has the watchers of many clients, and a request does not reveal which of them waits.
    pub(super) fn start_repetitions(&mut self, id: u64) {
        let Some(stream) = self.streams.get(&id) else { return };
        let mut notified =
            stream.watchers.iter().filter(|(_, watcher)| watcher.options.progress_notify);
        if let (Some((watch_id, watcher)), None) = (notified.next(), notified.next())
            && watcher.options.revision_key().is_some()
        {
            self.repetitions.insert((id, *watch_id), REPETITIONS);
        }
    }

    /// Returns true if a watcher has remaining repetitions.
    pub(crate) fn has_repetitions(&self) -> bool {
        !self.repetitions.is_empty()
    }

    /// Runs one repetition for each watcher that has remaining ones.
    pub(crate) fn repeat_progress(&mut self) {
        self.repetitions.retain(|(id, watch_id), remaining| {
            let Some(stream) = self.streams.get_mut(id) else { return false };
            stream.send_new_progress(*watch_id, self.revision);
            *remaining -= 1;
            *remaining > 0
        });
    }
}

impl<O: WatchOutbox> Stream<O> {
    /// Returns true if no response is partly sent or waits for space.
    fn is_free(&self) -> bool {
        self.waiting.is_empty() && self.unfinished.is_none()
    }

    /// Sends a notification to the watcher of a prefix, unless it has received this revision already.
    fn send_new_progress(&mut self, watch_id: i64, revision: i64) {
        let is_free = self.is_free();
        let Some(watcher) = self.watchers.get_mut(&watch_id) else { return };
        // The client may have canceled the original watcher, and used its id for another one. A client can also choose
        // the id -1, which it would then mistake for the progress of all watchers.
        let is_receiver = watcher.options.revision_key().is_some() && watch_id != -1;
        if is_receiver && is_free && revision > watcher.reported {
            watcher.send_progress(watch_id, revision, &mut self.outbox);
        }
    }
}

impl Watcher {
    /// Sends a notification, unless the watcher lags or starts later.
    fn send_progress(&mut self, watch_id: i64, revision: i64, outbox: &mut impl WatchOutbox) {
        if self.has_progress(revision)
            && outbox.try_send(WatchItem::Progress { watch_id, revision }).is_ok()
        {
            self.reported = revision;
        }
    }
}
