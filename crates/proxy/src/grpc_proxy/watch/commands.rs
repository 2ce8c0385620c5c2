//! The commands for the task of a group (`group.rs`). A *watcher* is a watch that a client has created at the proxy. A
//! *group* consists of the watchers of the same keys, which share one watch at a member.

use super::client_watch::{ClientWatch, ProgressRequest};
use parking_lot::{Mutex, MutexGuard};
use std::collections::VecDeque;
use std::sync::Arc;
use tokio::sync::Notify;

/// A command for a group.
#[derive(Debug)]
pub(super) enum Command {
    /// Adds a new watcher to the group.
    Join(ClientWatch),
    /// Moves a watcher back to the shared watch. The watcher was paused because its client's queue was full, or has
    /// used a separate watch at a member for events that are older than those that the group keeps.
    Return(ClientWatch),
    /// Removes the watcher with this `ClientWatch::number`.
    Leave(u64),
    /// Passes a client's progress request to the group.
    Progress(Arc<ProgressRequest>),
}

/// The queue of commands for a group. It has no size limit. Each watcher has at most one `Join` or `Return` in the
/// queue, and adds a `Leave` when it ends. Each progress request adds one `Progress`.
#[derive(Debug, Clone, Default)]
pub(super) struct Commands(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    queue: Mutex<Queue>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    commands: VecDeque<Command>,
    /// Whether the group has ended.
    is_closed: bool,
}

impl Commands {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.0.queue.lock()
    }

    /// Returns a number that identifies the group while it exists.
    pub(super) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Adds a command to the queue. Returns `None` on success. If the group has ended, returns the rejected command.
    pub(super) fn push(&self, command: Command) -> Option<Command> {
        let mut queue = self.queue();
        if queue.is_closed {
            return Some(command);
        }
        queue.commands.push_back(command);
        self.0.added.notify_one();
        None
    }

    /// Returns the next command. Cancel safe: if the future is dropped, no command is lost.
    pub(super) async fn next(&self) -> Command {
        loop {
            let command = self.queue().commands.pop_front();
            match command {
                Some(command) => return command,
                None => self.0.added.notified().await,
            }
        }
    }

    /// If the queue is empty, closes it and returns true. Otherwise, returns false, and the queue stays open.
    pub(super) fn try_close(&self) -> bool {
        let mut queue = self.queue();
        queue.is_closed = queue.commands.is_empty();
        queue.is_closed
    }

    /// Closes the queue, and returns the remaining commands.
    pub(super) fn close(&self) -> VecDeque<Command> {
        let mut queue = self.queue();
        queue.is_closed = true;
        std::mem::take(&mut queue.commands)
    }
}
