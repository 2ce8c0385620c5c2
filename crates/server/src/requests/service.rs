//! Tells the protocols whether this member can serve requests that need a leader (`stages/driver/service.rs`).

use crate::server::Server;
use crate::shared::service::Service;
use crate::sync::lock;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A member is not ready after this many election timeouts without progress. A disk that is only slow needs fewer.
const STALL_TIMEOUTS: u32 = 10;

impl Server {
    /// Returns the state of this member's service.
    #[must_use]
    pub fn service(&self) -> Service {
        self.shared.raft.service.get()
    }

    /// Waits until [`Server::service`] fulfils a condition.
    pub async fn service_is(&self, condition: impl Fn(Service) -> bool) {
        self.shared.raft.service.wait_for(condition).await;
    }

    /// Describes a long stall, or the known cause for which this member is cut off. A missing quorum is neither.
    #[must_use]
    pub fn stall_reason(&self) -> Option<String> {
        let stall = self.stalled_for().map(|time| {
            format!("the disk or the entries have made no progress for {} s", time.as_secs())
        });
        self.known_cause()
            .filter(|_| stall.is_some() || self.service().is_cut_off())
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
