//! A queue of commands for a background task that runs only while it has work.
//!
//! The queue has no size limit of its own. It stays short because each watch or lease has at most a few commands in it.

use net::{Boxed, boxed};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use tokio::sync::Notify;

/// The queue. Clones share it.
#[derive(Debug)]
pub(crate) struct CommandQueue<C>(Arc<Inner<C>>);

#[derive(Debug)]
struct Inner<C> {
    state: Mutex<State<C>>,
    added: Notify,
}

#[derive(Debug)]
struct State<C> {
    commands: Vec<C>,
    /// Whether a task processes the commands.
    has_task: bool,
}

impl<C> Clone for CommandQueue<C> {
    fn clone(&self) -> CommandQueue<C> {
        CommandQueue(Arc::clone(&self.0))
    }
}

impl<C> Default for CommandQueue<C> {
    fn default() -> CommandQueue<C> {
        let state = Mutex::new(State { commands: Vec::new(), has_task: false });
        CommandQueue(Arc::new(Inner { state, added: Notify::new() }))
    }
}

impl<C> CommandQueue<C> {
    fn state(&self) -> MutexGuard<'_, State<C>> {
        self.0.state.lock()
    }

    /// Adds a command, and wakes the task.
    pub(crate) fn push(&self, command: C) {
        self.state().commands.push(command);
        self.0.added.notify_one();
    }

    /// Removes and returns all commands.
    pub(crate) fn drain(&self) -> Vec<C> {
        std::mem::take(&mut self.state().commands)
    }

    /// Waits for a `push`. Returns at once if there was one since this function last returned, even if `drain` has
    /// already removed that command.
    pub(crate) async fn added(&self) {
        self.0.added.notified().await;
    }

    /// Records that a task processes the queue. Returns true if no task was running; the caller must then `spawn` one.
    /// Call `push` first, because a running task can stop whenever the queue is empty.
    pub(crate) fn try_start(&self) -> bool {
        !std::mem::replace(&mut self.state().has_task, true)
    }

    /// If the queue is empty, records that the task stops, and returns true. Otherwise, returns false, and the task
    /// must continue. The check and the update happen under one lock, so no command is left without a task.
    pub(crate) fn try_stop(&self) -> bool {
        let mut state = self.state();
        state.has_task = !state.commands.is_empty();
        !state.has_task
    }

    /// Spawns the task, which must return only after `try_stop` has returned true. If its runtime drops the task
    /// earlier, the remaining commands are dropped too, and `try_start` succeeds again.
    pub(crate) fn spawn(&self, task: Boxed<'static, ()>)
    where
        C: Send + 'static,
    {
        // The guard is created outside of the task, because a runtime can drop a task before its first poll.
        let mut guard = TaskGuard(Some(self.clone()));
        tokio::spawn(boxed(async move {
            task.await;
            guard.disarm();
        }));
    }
}

/// A guard that resets the queue if its task is dropped before it has returned.
struct TaskGuard<C>(Option<CommandQueue<C>>);

impl<C> TaskGuard<C> {
    /// Leaves the queue unchanged, because another task can already be running after `try_stop`.
    fn disarm(&mut self) {
        self.0 = None;
    }
}

impl<C> Drop for TaskGuard<C> {
    fn drop(&mut self) {
        let Some(queue) = &self.0 else { return };
        let mut state = queue.state();
        state.has_task = false;
        let commands = std::mem::take(&mut state.commands);
        // Dropping a command notifies its sender, which can take other locks.
        drop(state);
        drop(commands);
    }
}

#[cfg(test)]
mod tests {
    use super::CommandQueue;

    #[test]
    fn only_one_task_starts_and_it_stops_only_if_the_queue_is_empty() {
        let commands = CommandQueue::default();
        commands.push(1);
        assert!(commands.try_start());
        commands.push(2);
        assert!(!commands.try_start(), "a task runs already");
        assert!(!commands.try_stop(), "the queue is not empty");
        assert_eq!(commands.drain(), [1, 2]);
        assert!(commands.try_stop());
        assert!(commands.try_start(), "the task has stopped");
    }
}
