//! Linearizable reads, and serializable reads of this member's own data.

use crate::error::Error;
use crate::queues::driver::Input;
use crate::server::Server;
use crate::shared::Shared;
use crate::shared::waiters::{Outcome, RequestKind, Waiter};
use crate::sync::lock;
use apply::Reply;
use mvcc::View;
use std::sync::atomic::Ordering;

limits::limit! {
    /// Maximum number of election timeouts without a leader before streams that require a leader are closed, as in
    /// etcd. A lower limit would make their clients connect to another member during a normal election, which costs
    /// more than waiting.
    const LEADERLESS_TIMEOUTS_MAX: u32 = 3, random_min 1;
}

impl Server {
    /// Waits until this member has applied all entries that were committed when this function was called (section 6.4
    /// of Ongaro's thesis). Concurrent calls share one request to the leader.
    ///
    /// # Errors
    /// [`api::Error::Timeout`] without a leader or a quorum; `Stopped`.
    pub async fn linearizable(&self) -> Result<(), Error> {
        if self.has_local_reads() {
            return Ok(());
        }
        let id = self.shared.requests.ids.next();
        self.send_and_wait(id, RequestKind::Read, Input::Read(id)).await.map(drop)
    }

    /// Like [`Server::linearizable`], but does not wait. The waiter is called with the result, possibly before this
    /// function returns.
    pub fn submit_linearizable_read(&self, waiter: Waiter) {
        self.shared.submit_linearizable_read(waiter);
    }

    /// Returns true if linearizable reads currently need not wait, because every acknowledged write is already visible
    /// on this member. This requires that:
    /// - This member is the leader and the only member. A learner makes the result false,
    ///   because it may have served entries that this member has not applied yet.
    /// - This member has applied all entries that were committed in earlier terms, or while there were other members.
    #[must_use]
    pub fn has_local_reads(&self) -> bool {
        self.shared.has_local_reads()
    }

    /// Another name of [`Server::has_local_reads`].
    #[must_use]
    pub fn is_single_voter_leader(&self) -> bool {
        self.has_local_reads()
    }

    /// Returns the latest revision that this member has applied.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.shared.views.revision()
    }

    /// Returns true if this member knows a leader.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        *self.shared.raft.lead.borrow() != 0
    }

    /// Waits until this member knows a leader, but at most until three election timeouts after it lost the last one.
    /// So the caller waits for an election that is running, and not for a cluster without a quorum.
    pub async fn wait_for_election(&self) {
        let Some(lost_at) = *lock(&self.shared.raft.leader_lost_at) else { return };
        let leaderless_max = LEADERLESS_TIMEOUTS_MAX.get() * self.config().election_timeout();
        let remaining = leaderless_max.saturating_sub(lost_at.elapsed());
        let mut lead = self.shared.raft.lead.subscribe();
        // After a timeout, `has_leader` is false.
        let _ = tokio::time::timeout(remaining, lead.wait_for(|lead| *lead != 0)).await;
    }

    /// Waits until this member has known no leader for three election timeouts. Clients that need a leader should then
    /// connect to another member (etcd `v3rpc/interceptor.go: monitorLeader`).
    pub async fn leader_lost(&self) {
        self.shared.leader_lost().await;
    }

    /// Returns a view of the keys at the latest revision that this member has applied. The view can lag behind the
    /// cluster, unless [`Server::linearizable`] was called first.
    #[must_use]
    pub fn view(&self) -> View {
        self.shared.views.latest()
    }
}

impl Shared {
    /// See [`Server::submit_linearizable_read`].
    pub(crate) fn submit_linearizable_read(&self, waiter: Waiter) {
        if self.has_local_reads() {
            return waiter(Outcome::at_once(Ok(Reply::Done)));
        }
        let id = self.requests.ids.next();
        self.register(id, RequestKind::Read, Input::Read(id), waiter);
    }

    /// See [`Server::leader_lost`].
    async fn leader_lost(&self) {
        let leaderless_max = LEADERLESS_TIMEOUTS_MAX.get() * self.config.election_timeout();
        let mut lead = self.raft.lead.subscribe();
        loop {
            // The sender lives as long as the member.
            let _ = lead.wait_for(|lead| *lead == 0).await;
            let has_leader = lead.wait_for(|lead| *lead != 0);
            if tokio::time::timeout(leaderless_max, has_leader).await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn has_local_reads(&self) -> bool {
        // Compat: etcd's tests expect that reads wait while a failpoint delays raft.
        self.raft.has_local_reads.load(Ordering::Acquire) && !failpoint::is_raft_delayed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, RaftConfig};
    use crate::simulated::testing::SingleMember;
    use std::time::Duration;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn leader_loss_is_reported_after_consecutive_election_timeouts_without_a_leader() {
        let _limit = LEADERLESS_TIMEOUTS_MAX.set(2);
        let single = SingleMember::start(Config {
            raft: RaftConfig { election_ticks: 20, ..<_>::default() },
            ..Config::default()
        });
        let (shared, began) = (single.member.shared(), Instant::now());
        let leader_changes = async {
            // Each pair is a pause, and the id of the leader after the pause; 0 means no leader.
            for (seconds, lead) in [(5, 0), (3, 7), (10, 0)] {
                sleep(Duration::from_secs(seconds)).await;
                shared.raft.lead.send_replace(lead);
            }
        };
        tokio::join!(shared.leader_lost(), leader_changes);
        // An election timeout is 2 s, so the limit is 4 s. The first period without a leader takes only 3 s. The second
        // one starts after 18 s.
        assert_eq!(began.elapsed(), Duration::from_secs(18 + 4));
    }
}
