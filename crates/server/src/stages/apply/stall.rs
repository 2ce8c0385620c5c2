//! Suspends a batch at an entry that needs a damaged record, and continues it after the repair.
//!
//! For the other stages, this is a batch that takes long: nothing of it is visible, and requests and compactions wait.
//! No thread blocks, because the driver's thread also applies entries, and serves the peers that repair their records.

use super::{ApplyStage, EventHandler};
use crate::damage::records::Progress;
use crate::error::{Error, Fatal};
use crate::queues::driver::Applied;
use crate::shared::waiters::RequestResult;
use raftpb::Message;
use std::time::Duration;

/// Time between two checks whether the repair has made progress.
pub(super) const STALL_POLL_PERIOD: Duration = Duration::from_millis(5);

/// A suspended batch.
pub(super) struct Stall {
    /// The batch, and those that follow it.
    pub messages: Vec<Message>,
    /// The position of the waiting entry in the batch.
    pub position: usize,
    /// The results of the earlier entries.
    pub applied: Applied,
    pub replies: Vec<(u64, RequestResult)>,
    /// The state of the repair before the last retry.
    pub tried_at: Option<Progress>,
}

impl<O: EventHandler> ApplyStage<O> {
    pub(crate) fn is_stalled(&self) -> bool {
        self.stall.is_some()
    }

    /// Returns true if an entry waits, and the repair has made progress since its last attempt.
    pub(crate) fn can_resume(&self) -> bool {
        let progress = || Some(self.shared.record_repair.progress());
        self.stall.as_ref().is_some_and(|stall| stall.tried_at != progress())
    }

    #[cold]
    pub(super) fn begin_stall(&mut self, stall: Stall) {
        self.stall = Some(Box::new(stall));
        // An earlier entry may have started a compaction.
        self.compacting = true;
        // If the channel is full, the thread has already been notified.
        let _ = self.nudge.try_send(());
    }

    /// Queues `messages`, and retries the waiting entry. If that succeeds, returns the batch, and moves all queued
    /// messages to `messages`.
    #[cold]
    pub(super) fn resume(
        &mut self,
        messages: &mut Vec<Message>,
    ) -> Result<Option<Box<Stall>>, Fatal> {
        let can_resume = self.can_resume();
        let Some(mut stall) = self.stall.take() else { return Ok(None) };
        stall.messages.append(messages);
        let retried = if can_resume { self.retry(&mut stall) } else { Ok(false) };
        if !matches!(retried, Ok(true)) {
            // Also after an error, so that nothing commits the incomplete batch.
            self.stall = Some(stall);
            return retried.map(|_| None);
        }
        messages.append(&mut stall.messages);
        Ok(Some(stall))
    }

    /// Returns true if the waiting entry was applied.
    fn retry(&mut self, stall: &mut Stall) -> Result<bool, Fatal> {
        let progress = *stall.tried_at.insert(self.shared.record_repair.progress());
        let (entry, replies) = (&stall.messages[0].entries[stall.position], &mut stall.replies);
        let Some(damage) = self.apply_normal(entry, true, replies)? else { return Ok(true) };
        if progress.is_repairing() || progress != self.shared.record_repair.progress() {
            return Ok(false);
        }
        // The repair has failed. Later entries need not wait if only the response needs the record.
        if self.apply_normal(entry, false, replies)?.is_none() {
            if let Some((_, reply @ Ok(_))) = replies.last_mut() {
                *reply = Err(incomplete_response(&damage));
            }
            return Ok(true);
        }
        if progress.has_given_up { Err(damage.into()) } else { Ok(false) }
    }

    /// Converts the error in the reply to the last entry.
    pub(super) fn reply_error(&mut self, error: api::Error) -> Error {
        self.machine.take_response_damage().as_ref().map_or(error.into(), incomplete_response)
    }
}

fn incomplete_response(damage: &mvcc::Error) -> Error {
    let damage = go::error_text(damage);
    Error::Other(format!(
        "the request was applied, but its response needs a damaged record: {damage}"
    ))
}
