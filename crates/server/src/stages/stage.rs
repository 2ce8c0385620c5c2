//! The common interface of the log stage, which writes entries to disk, and the apply stage, which applies committed
//! entries. Both receive their work from the driver, which runs raft.

use crate::Fatal;
use crate::sync::{Mutex, MutexGuard};
use raftpb::Message;
use std::sync::PoisonError;

/// A stage that normally runs on a thread of its own. If waking that thread would cost more than the work, the driver's
/// thread runs the stage instead.
pub(crate) trait Stage: Send {
    /// Processes all `messages`, and sends the results to the driver.
    fn run(&mut self, messages: Vec<Message>) -> Result<(), Fatal>;
}

/// Locks a stage or another part of a member.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Poisoning is ignored, because the panic of a stage stops the member anyway (`threads.rs`).
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
