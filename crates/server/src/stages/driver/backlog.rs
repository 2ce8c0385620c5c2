//! Limits the memory of committed entries that the store has not written.
//!
//! A store can be slower than the log. An entry stays in memory until it is applied, and its records stay until they are
//! written. So a leader with a *backlog* appends no proposals, and a follower acknowledges nothing, which stops the leader
//! at its limit of entries in flight. Only committed entries count, because a member can write them without any other
//! member.
//!
//! A member is unfit to lead from half of the limit on. So a leader usually knows a faster successor when it reaches the
//! limit, and gives way before its clients notice (`leader_choice.rs`).

use std::time::Duration;

limits::limit! {
    /// Bytes of unapplied committed entries and of unwritten records above which a member has a backlog.
    pub(super) const BACKLOG_BYTES_MAX: u64 = 128 << 20, random_min 1;
}

/// A backlog ends and returns with each write of the store, so a member stays unfit to lead for this time.
const UNFIT_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// Whether the member had a backlog at the last tick.
    pub(super) exists: bool,
    /// The size of the records that are only in the store's memory. It is set from outside before each tick.
    pub unwritten_bytes: u64,
    /// A backlog before this time continues the one that was logged.
    logged_until: Duration,
}

impl Backlog {
    /// Measures the backlog at a tick. If it is near the limit, the member is unfit to lead for some more time.
    pub(super) fn tick(&mut self, unapplied_bytes: u64, now: Duration, unfit_until: &mut Duration) {
        let unwritten_bytes = self.unwritten_bytes;
        let bytes = unapplied_bytes + unwritten_bytes;
        if bytes > BACKLOG_BYTES_MAX.get() / 2 {
            *unfit_until = (now + UNFIT_TIME).max(*unfit_until);
        }
        self.exists = bytes > BACKLOG_BYTES_MAX.get();
        if !self.exists {
            return;
        }
        if self.logged_until <= now {
            tracing::warn!(
                unapplied_bytes,
                unwritten_bytes,
                "the store is slower than the writes: delaying new entries"
            );
        }
        self.logged_until = now + UNFIT_TIME;
    }
}
