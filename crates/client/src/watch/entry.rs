//! The state of one watch in the task that reads the stream (`hub.rs`).

use super::progress::ProgressFilter;
use super::queue::ResponseQueue;
use api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use api::mvccpb::Event;

/// A watch in the background task.
#[derive(Debug)]
pub(super) struct Entry {
    /// The request that continues the watch after the events in the queue.
    pub request: WatchCreateRequest,
    pub queue: ResponseQueue,
    /// The id at the server. It is set when the watch is requested, before the server confirms it. `None` if the watch
    /// was not requested on the current stream, or was canceled since.
    pub server_id: Option<i64>,
    /// The state between two fragments, a pair of:
    /// - The events of the last revision received so far. The next fragment can contain more events of that revision.
    /// - The encoded size, in bytes, of the fragments that do not count toward the queue's size limit yet.
    pub fragments: Option<(WatchResponse, usize)>,
    /// Whether the watch was canceled at the server because its queue is full. `Command::Resume` requests it again.
    pub paused: bool,
    /// Whether the reader has all changes before the start of `request`, and so relies on getting all later ones.
    pub is_continued: bool,
    /// Whether the server's watch starts one revision early. Compat: an old etcd then reports the compaction that would
    /// otherwise hide a deletion at the start revision.
    pub starts_early: bool,
    /// Rejects progress responses that can be older than this watch. Their revision does not cover its events, so
    /// accepting one could skip events (`progress.rs`).
    pub progress_filter: ProgressFilter,
}

impl Entry {
    /// Returns true if an old etcd could drop an event of the watch that `created` confirms.
    pub(super) fn may_miss_deletion(&self, created: &WatchResponse) -> bool {
        let past = 2..=created.header.unwrap_or_default().revision;
        self.is_continued && !self.starts_early && past.contains(&self.request.start_revision)
    }

    /// Records that the queue contains all events up to this revision. The watch continues after it.
    pub(super) fn advance(&mut self, revision: i64) {
        self.request.start_revision = self.request.start_revision.max(revision + 1);
        self.is_continued = true;
    }
}

/// Removes the events of the last revision from `fragment`, and returns them in a new response. Clears the field
/// `fragment` in both responses.
pub(super) fn take_last_revision(fragment: &mut WatchResponse) -> WatchResponse {
    let revision = |event: &Event| event.kv.as_ref().map(|kv| kv.mod_revision);
    let last = fragment.events.last().and_then(revision);
    let mut complete = std::mem::take(&mut fragment.events);
    let events = complete.split_off(complete.partition_point(|event| revision(event) < last));
    fragment.fragment = false;
    let rest = WatchResponse { events, ..fragment.clone() };
    fragment.events = complete;
    rest
}
