//! Tells the protocols whether this member can serve requests that need a leader (`stages/driver/service.rs`).

use crate::Server;
use crate::sync::lock;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A member is not ready after this many election timeouts without progress. A disk that is only slow needs fewer.
const STALL_TIMEOUTS: u32 = 10;

impl Server {
    /// Returns true if this member has a leader, and is not cut off.
    #[must_use]
    pub fn can_serve(&self) -> bool {
        self.shared.raft.can_serve.load(Ordering::Acquire) && !self.is_log_deleted()
    }

    /// Waits until [`Server::can_serve`] is true.
    pub async fn serving(&self) {
        self.shared.raft.wait_until(|| self.can_serve()).await;
    }

    /// Waits until clients should use another member: for three election timeouts, this one has had no leader that hears
    /// it, has applied none of the committed entries, or has written nothing while its memory has nearly filled.
    pub async fn cut_off(&self) {
        self.shared.raft.wait_until(|| self.is_cut_off()).await;
    }

    /// Returns true if [`Server::cut_off`] would return at once.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.shared.raft.is_cut_off.load(Ordering::Acquire) || self.is_log_deleted()
    }

    /// Returns true if the log of this member is deleted. It is then also cut off.
    #[must_use]
    pub fn is_log_deleted(&self) -> bool {
        self.shared.raft.is_log_deleted()
    }

    /// Returns false if the peers have shown that no majority serves.
    #[must_use]
    pub fn may_others_serve(&self) -> bool {
        match self.shared.raft.is_log_deleted() {
            true => !self.may_have_last_copy(),
            false => !self.shared.raft.knows_no_majority.load(Ordering::Acquire),
        }
    }

    /// Returns true if the log is deleted, and no peer confirms a quorum.
    #[must_use]
    pub fn may_have_last_copy(&self) -> bool {
        self.shared.raft.may_have_last_copy.load(Ordering::Acquire)
    }

    /// Waits until this member applies no further entries, because its log is deleted.
    pub async fn log_deleted(&self) {
        self.shared.raft.wait_until(|| self.shared.raft.is_log_deleted()).await;
    }

    /// Waits until this member is cut off although the leader is known to serve.
    pub async fn fell_behind(&self) {
        self.shared.raft.wait_until(|| self.shared.raft.is_behind.load(Ordering::Acquire)).await;
    }

    /// Describes a long stall, or the known cause for which this member is cut off. A missing quorum is neither.
    #[must_use]
    pub fn stall_reason(&self) -> Option<String> {
        let stall = self.stalled_for().map(|time| {
            format!("the disk or the entries have made no progress for {} s", time.as_secs())
        });
        self.known_cause()
            .filter(|_| stall.is_some() || self.is_cut_off())
            .map(str::to_owned)
            .or(stall)
    }

    /// Returns the cause for which writes fail here, if the driver knows it.
    pub(crate) fn known_cause(&self) -> Option<&'static str> {
        let raft = &self.shared.raft;
        match [&raft.has_backlog, &raft.waits_for_progress].map(|flag| flag.load(Ordering::Acquire))
        {
            [true, false] => Some("its slow store has not written the changes"),
            [true, true] => Some(
                "a change of the leader has not helped and is not repeated, and its slow store has not written the changes",
            ),
            [false, true] => Some(
                "a change of the leader has not helped and is not repeated, and its entries were not committed",
            ),
            [false, false] => None,
        }
    }

    /// Returns the time for which the disk has hung or the entries have not advanced, if it is long.
    #[must_use]
    pub fn stalled_for(&self) -> Option<Duration> {
        let since = Duration::from_millis(self.shared.raft.waits_since.load(Ordering::Relaxed));
        let time = self.shared.now().saturating_sub(since);
        (!since.is_zero() && time > STALL_TIMEOUTS * self.config().election_timeout())
            .then_some(time)
    }

    /// Returns how long ago this member last gave way to another leader by itself, and why.
    #[must_use]
    pub fn gave_way(&self) -> Option<(Duration, String)> {
        let (time, reason) = lock(&self.shared.raft.gave_way).clone()?;
        Some((self.shared.now().saturating_sub(time), reason))
    }
}
