//! The commands for a group of watches.

use super::client_watch::{ClientWatch, ProgressRequest};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::Notify;

/// A command for a group.
#[derive(Debug)]
pub(super) enum Command {
    Join(ClientWatch),
    /// A watcher returns after its separate watch has reported all events that are older than the group's history.
    Return(ClientWatch),
    /// Removes the watcher with this `ClientWatch::number`.
    Leave(u64),
    Progress(Arc<ProgressRequest>),
}

/// The queue of commands for a group. It has no size limit. A watch of a client has at most one `Join` or `Return` in
/// it, and a `Leave` when it ends. Each progress request adds a `Progress` for each watch of the client.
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
        self.0.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a command. Returns it if the group has ended.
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

    /// Ends the queue if it is empty. Returns false otherwise.
    pub(super) fn try_close(&self) -> bool {
        let mut queue = self.queue();
        queue.is_closed = queue.commands.is_empty();
        queue.is_closed
    }

    /// Ends the queue, and returns the remaining commands.
    pub(super) fn close(&self) -> VecDeque<Command> {
        let mut queue = self.queue();
        queue.is_closed = true;
        std::mem::take(&mut queue.commands)
    }
}
