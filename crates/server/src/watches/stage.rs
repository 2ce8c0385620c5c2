//! The watch stage matches changes of keys against watchers. This module lets benchmarks run it without its thread.

use super::hub::{Command, Hub};
use super::{WatchOptions, WatchOutbox};
use mvcc::{Changes, View};

/// Sends changes to watchers on the caller's thread. In a server, the stage has its own thread and a queue.
pub struct WatchStage(Hub<Box<dyn WatchOutbox>>);

impl WatchStage {
    /// Creates a stage without watchers, for a store with this revision that was never compacted.
    #[must_use]
    pub fn new(revision: i64) -> Self {
        Self(Hub::new(revision, 0))
    }

    /// Opens a stream that sends its responses to `outbox`. `stream` is an id that the caller chooses.
    pub fn open(&mut self, stream: u64, outbox: Box<dyn WatchOutbox>) {
        self.0.open(stream, outbox);
    }

    /// Creates a watcher on a stream.
    pub fn create(&mut self, stream: u64, options: WatchOptions) {
        self.0.command(stream, Command::Create(options));
    }

    /// Sends the changes of a transaction to the watchers. `view` is the state after them.
    pub fn changed(&mut self, changes: &Changes, view: &View) {
        self.0.changed(changes, view);
    }

    /// Sends past events to the lagging watchers, until each has all events or a full outbox.
    pub fn catch_up(&mut self, view: &View) {
        while self.0.catch_up(view) {}
    }
}

impl std::fmt::Debug for WatchStage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WatchStage").finish_non_exhaustive()
    }
}
