//! Limits the memory of committed entries that wait for the apply stage.
//!
//! A store can be slower than the log, and entries stay in memory until they are applied. So a leader with a *backlog*
//! appends no proposals, and a follower acknowledges nothing, which stops the leader at its limit of entries in flight.
//! Only committed entries count, because a member can apply them without any other member.

use super::{Driver, Outbox};

limits::limit! {
    /// Bytes of committed entries that wait for the apply stage, above which a member has a backlog.
    pub(super) const UNAPPLIED_BYTES_MAX: u64 = 128 << 20, random_min 1;
}

impl Driver {
    /// Measures the backlog at a tick. Without one, sends the acknowledgement that was delayed.
    pub(super) fn check_backlog(&mut self, committed: u64, out: &mut Outbox) {
        self.has_backlog =
            self.raw.storage().entries_bytes(self.applied, committed) > UNAPPLIED_BYTES_MAX.get();
        if !self.has_backlog {
            out.to_peers.extend(self.ack_coalescing.flush());
        }
    }
}
