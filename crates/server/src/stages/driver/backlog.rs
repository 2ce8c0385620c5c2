//! Limits the memory of committed entries that the store has not written.
//!
//! A store can be slower than the log. An entry stays in memory until it is applied, and its records stay until they are
//! written. So a leader with a *backlog* appends no proposals, and a follower acknowledges nothing, which stops the leader
//! at its limit of entries in flight. Only committed entries count, because a member can write them without any other
//! member. If the backlog lasts, the leadership moves to a member without one (`leader_choice.rs`).

use super::{Driver, Outbox};
use std::time::Duration;

limits::limit! {
    /// Bytes of unapplied committed entries and of unwritten records above which a member has a backlog.
    pub(super) const BACKLOG_BYTES_MAX: u64 = 128 << 20, random_min 1;
}

/// A backlog ends and returns with each write of the store, so a member stays unfit to lead for this time. A transfer
/// needs a longer advantage, so that a single burst causes none.
const UNFIT_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Whether the member had a backlog at the last tick.
    pub exists: bool,
    unwritten_bytes: u64,
}

impl Driver {
    /// Sets the size of the records that are only in the store's memory. The caller does this before each tick.
    pub(crate) fn set_unwritten_bytes(&mut self, bytes: u64) {
        self.backlog.unwritten_bytes = bytes;
    }

    /// Measures the backlog at a tick. Without one, sends the acknowledgement that was delayed.
    pub(super) fn check_backlog(&mut self, committed: u64, out: &mut Outbox) {
        let unapplied_bytes = self.raw.storage().entries_bytes(self.applied, committed);
        let unwritten_bytes = self.backlog.unwritten_bytes;
        self.backlog.exists = unapplied_bytes + unwritten_bytes > BACKLOG_BYTES_MAX.get();
        if !self.backlog.exists {
            return out.to_peers.extend(self.ack_coalescing.flush());
        }
        let unfit_until = &mut self.placement.unfit_until;
        if *unfit_until <= self.now {
            tracing::warn!(
                unapplied_bytes,
                unwritten_bytes,
                "the store is slower than the writes: delaying new entries"
            );
        }
        *unfit_until = (self.now + UNFIT_TIME).max(*unfit_until);
    }
}
