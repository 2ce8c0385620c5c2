//! The common interface of the log stage, which writes entries to disk, and the apply stage, which applies committed
//! entries. Both receive their work from the driver, which runs raft.

use crate::error::Fatal;
use raftpb::Message;

/// A stage that normally runs on a thread of its own. If waking that thread would cost more than the work, the driver's
/// thread runs the stage instead.
pub(crate) trait Stage: Send {
    /// Processes all `messages`, and sends the results to the driver.
    fn run(&mut self, messages: Vec<Message>) -> Result<(), Fatal>;
}
