//! Renewals of leases at the leader.
//!
//! Before a leader responds to a renewal, it confirms its leadership with a quorum, as for a linearizable read
//! (`requests/read.rs`). The renewal then remains valid under every later leader, because a new leader gives each lease its full
//! time again. etcd (3.5.14 and later) omits the confirmation if its raft loop has run recently, so an etcd leader that
//! was suspended can respond although another member already leads. The term that a follower sends with its batch can
//! complete the quorum without heartbeats (decision 0015).
//!
//! A checkpoint is a log entry that records the remaining time of a lease. A new leader gives such a lease only the
//! recorded time, so a renewal must remove the checkpoint first.

use super::expiry::checkpoints;
use crate::error::Error;
use crate::queues::driver::{FollowerTerm, Input};
use crate::requests::propose::{result_of, waiter};
use crate::shared::Shared;
use crate::shared::waiters::RequestKind;
use lease::{ExpiryError, Renewal};
use std::time::Duration;

/// Maximum time that a request waits until all committed entries are applied, as in etcd. Requests for the times of
/// a lease always wait for this, and renewals only if the lease is unknown.
const LEASE_APPLY_TIMEOUT: Duration = Duration::from_secs(1);

limits::limit! {
    /// Time after the expiry of a lease during which its renewals wait for its revocation. A revocation that takes
    /// longer has failed, for example because of a CORRUPT alarm. A renewal that continued to wait would delay the
    /// renewals of the client's other leases.
    const EXPIRED_LEASE_TIMEOUT: Duration = Duration::from_secs(7), random_min Duration::from_secs(5);
}

/// Time between two checks whether an expired lease has been revoked.
const EXPIRED_POLL: Duration = Duration::from_millis(50);

impl Shared {
    /// See [`crate::Server::try_lease_renew`].
    pub(crate) fn try_renew(&self, id: i64) -> Option<i64> {
        match self.has_local_reads().then(|| self.renew_timer(id))? {
            Ok(Renewal::Renewed(ttl)) => Some(ttl),
            _ => None,
        }
    }

    /// Renews a lease, and returns its time to live in seconds. Returns `None` if this member does not track lease
    /// expiry, because it is not the leader, or has only just been elected.
    pub(crate) async fn renew_as_leader(&self, id: i64) -> Result<Option<i64>, Error> {
        self.postpone_expiry(id);
        match self.confirm_leadership(None).await {
            Ok(()) => self.renew_confirmed(id).await,
            Err(error) if self.leads() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Renews leases for another member, and returns their times to live as in [`crate::RenewBatchResponse`]. Fails if
    /// this member cannot confirm that it is the leader.
    pub(crate) async fn renew_batch(
        &self,
        ids: &[u64],
        follower: Option<FollowerTerm>,
    ) -> Result<Vec<u32>, Error> {
        for id in ids {
            self.postpone_expiry(id.cast_signed());
        }
        self.confirm_leadership(follower).await?;
        let results: Vec<_> = ids.iter().map(|id| self.renew_timer(id.cast_signed())).collect();
        let id_with_checkpoint = |(id, result): (&u64, &Result<Renewal, ExpiryError>)| {
            (*result == Ok(Renewal::RemoveCheckpointFirst)).then_some(id.cast_signed())
        };
        let with_checkpoint: Vec<i64> =
            ids.iter().zip(&results).filter_map(id_with_checkpoint).collect();
        // A checkpoint is the remaining time of a lease, recorded in the log. It would shorten the renewed lease after
        // a change of leader. So `renew_timer` has not completed the renewal of these leases (`RemoveCheckpointFirst`), and
        // is called again after the checkpoints are removed. If the removal fails, these leases get a TTL of 0, and the
        // other member renews each of them individually.
        let checkpoints_removed =
            !with_checkpoint.is_empty() && self.remove_checkpoints(with_checkpoint).await.is_ok();
        let ttls = ids.iter().zip(results).map(|(id, result)| {
            let renew_again = checkpoints_removed && result == Ok(Renewal::RemoveCheckpointFirst);
            match if renew_again { self.renew_timer(id.cast_signed()) } else { result } {
                Ok(Renewal::Renewed(ttl)) => {
                    // A TTL that does not fit is sent as 0, so that the lease is renewed
                    // individually.
                    u32::try_from(ttl).unwrap_or_default()
                }
                _ => 0,
            }
        });
        Ok(ttls.collect())
    }

    /// Keeps a lease alive while its renewal waits for the confirmation, which is slow under overload.
    fn postpone_expiry(&self, id: i64) {
        let (mut expiry, now) = self.expiry_now();
        // The confirmed renewal reports errors.
        let _ = expiry.renew(id, now);
    }

    /// Like [`Shared::renew_as_leader`], after the leadership was confirmed.
    pub(super) async fn renew_confirmed(&self, id: i64) -> Result<Option<i64>, Error> {
        let mut waited = false;
        loop {
            match self.renew_timer(id) {
                Ok(Renewal::Renewed(ttl)) => return Ok(Some(ttl)),
                Ok(Renewal::RemoveCheckpointFirst) => {
                    failpoint::hit("beforeCheckpointInLeaseRenew");
                    self.remove_checkpoints([id]).await?;
                }
                // The grant may be committed and not applied yet.
                Err(ExpiryError::NotFound) if !waited => {
                    self.wait_committed_applied().await?;
                    waited = true;
                }
                Err(ExpiryError::NotFound) => return Err(api::Error::LeaseNotFound.into()),
                Err(ExpiryError::NotPrimary) => return Ok(None),
                Err(ExpiryError::Expired) if self.is_long_expired(id) => {
                    return Err(api::Error::LeaseNotFound.into());
                }
                // The lease is being revoked. It exists until the revocation is applied, so wait before reporting it as
                // not found.
                Err(ExpiryError::Expired) => self.sleep_until(self.now() + EXPIRED_POLL).await,
            }
        }
    }

    /// Returns true if the lease expired more than [`EXPIRED_LEASE_TIMEOUT`] ago.
    fn is_long_expired(&self, id: i64) -> bool {
        let earlier = self.now().saturating_sub(EXPIRED_LEASE_TIMEOUT.get());
        self.expiry().is_expired(id, earlier)
    }

    /// Removes checkpoints of leases through the log, so that no later leader assumes that only the recorded time
    /// remains.
    async fn remove_checkpoints(&self, ids: impl IntoIterator<Item = i64>) -> Result<(), Error> {
        // A checkpoint of 0 seconds removes the earlier one.
        let removals = ids.into_iter().map(|id| (id, 0));
        let (waiter, result) = waiter();
        let request = checkpoints(removals);
        // Like a revocation, this does not wait for a backlog. The later renewals of the client's stream wait for it, so
        // the revocations of their leases would overtake them.
        self.submit_as_leader(request.clone(), waiter);
        match result_of(result).await {
            Err(Error::Api(api::Error::NotLeader | api::Error::TimeoutDueToLeaderFail)) => {
                // An ordinary proposal waits for the next leader. A second removal does no harm.
                let (waiter, result) = self::waiter();
                self.submit(request, waiter);
                result_of(result).await.map(drop)
            }
            result => result.map(drop),
        }
    }

    /// Returns an error unless it is certain that this member was still the leader when this function was called, or
    /// when `follower` read its term. If it loses the leadership, returns at once, and not when the confirmation times out.
    async fn confirm_leadership(&self, follower: Option<FollowerTerm>) -> Result<(), Error> {
        if !self.leads() {
            return Err(not_primary());
        }
        let mut leader_id = self.raft.lead.subscribe();
        let (waiter, confirmation) = waiter();
        match follower {
            Some(follower) => {
                let id = self.requests.ids.next();
                self.register(
                    id,
                    RequestKind::Read,
                    Input::ReadForFollower { id, follower },
                    waiter,
                );
            }
            None => self.submit_linearizable_read(waiter),
        }
        tokio::select! {
            biased;
            confirmed = result_of(confirmation) => drop(confirmed.map_err(|_| not_primary())?),
            // A change of `leader_id` only wakes this task; the flag `leads()` decides. A new leader sets the flag
            // before it publishes its id, so `leader_id` can still contain the id of its predecessor. `wait_for` cannot
            // fail, because `self` owns the sender.
            _ = leader_id.wait_for(|_| !self.leads()) => return Err(not_primary()),
        }
        if self.leads() { Ok(()) } else { Err(not_primary()) }
    }

    /// Waits until this member has applied all entries that it knows to be committed.
    pub(super) async fn wait_committed_applied(&self) -> Result<(), Error> {
        let deadline = self.now() + LEASE_APPLY_TIMEOUT;
        tokio::select! {
            biased;
            () = self.wait_applied(self.committed()) => Ok(()),
            () = self.sleep_until(deadline) => Err(api::Error::TimeoutWaitAppliedIndex.into()),
        }
    }

    /// Restarts the time of a lease. Does not confirm the leadership.
    pub(super) fn renew_timer(&self, id: i64) -> Result<Renewal, ExpiryError> {
        let (mut expiry, now) = self.expiry_now();
        let renewal = expiry.renew(id, now)?;
        if matches!(renewal, Renewal::Renewed(_)) {
            self.metrics.leases.renewed.inc();
        }
        Ok(renewal)
    }
}

pub(super) fn not_primary() -> Error {
    Error::Other("not a primary lessor".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::peer_api::mock::MockMember;
    use crate::server::Server;
    use crate::simulated::testing::SingleMember;
    use crate::stages::channels::APPLY_REQUESTS_MAX;
    use api::etcdserverpb::{
        AlarmType, InternalRaftRequest, LeaseGrantRequest, LeaseKeepAliveResponse,
    };
    use futures_util::FutureExt as _;
    use lease::Lease;
    use prost::Message as _;
    use std::pin::pin;
    use std::sync::atomic::Ordering;

    /// Starts a member with the lease 7, whose time to live is 60 seconds.
    async fn start_with_lease() -> (tempfile::TempDir, Server) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        let lease_grant = Some(LeaseGrantRequest { id: 7, ttl: 60 });
        let request = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
        server.propose(request).await.expect("the lease is new");
        (dir, server)
    }

    #[tokio::test]
    async fn a_renewal_is_retried_until_the_leader_tracks_lease_expiry() {
        let (_dir, server) = start_with_lease().await;
        assert_eq!(server.lease_renew(7).await, Ok(60));
        let shared = &server.shared;
        // The member still leads, but does not track lease expiry, as just after its election.
        shared.expiry().demote();
        assert_eq!(server.lease_times(7, false).await, Err(api::Error::LeaderChanged.into()));
        assert_eq!(server.lease_times_for_peer(7, false).await, Err(not_primary()));
        assert_eq!(server.lease_renew_for_peer(7).await, Err(not_primary()));
        // `join!` polls the renewal first, so its first attempt fails before the leader starts to track expiry.
        let promote = async { shared.expiry().promote(Duration::ZERO, shared.now()) };
        let (renewed, ()) = tokio::join!(server.lease_renew(7), promote);
        assert_eq!(renewed, Ok(60));
        server.stop().await;
    }

    /// The member must forward the renewal as soon as it loses the leadership. If it waited until the confirmation
    /// timed out, the lease could expire.
    #[tokio::test]
    async fn a_member_that_loses_the_leadership_forwards_a_renewal_to_the_new_leader() {
        let leader = MockMember::start(|path, _| match path {
            "/leases" => {
                (200, LeaseKeepAliveResponse { header: None, id: 7, ttl: 60 }.encode_to_vec())
            }
            _ => (404, Vec::new()),
        });
        let (_dir, server) = leader.start_real_follower().await;
        let shared = &server.shared;
        // This member still assumes that it leads, but no other member confirms that.
        let new_leader = shared.raft.lead.send_replace(server.id());
        shared.raft.leads.store(true, Ordering::Release);
        let depose = async {
            tokio::task::yield_now().await;
            shared.raft.leads.store(false, Ordering::Release);
            shared.raft.lead.send_replace(new_leader);
        };
        let renewed = async { tokio::join!(server.lease_renew(7), depose).0 };
        let renewed = tokio::time::timeout(Duration::from_secs(20), renewed).await;
        assert_eq!(renewed, Ok(Ok(60)));
        server.stop().await;
    }

    /// A new leader sets the flag `leads` before it replaces its predecessor's id in `lead`. A confirmation must not
    /// take the old id for a loss of the leadership.
    #[tokio::test]
    async fn a_stale_leader_id_does_not_abort_the_confirmation_of_a_new_leader() {
        let (_dir, server) =
            MockMember::start(|_, _| (404, Vec::new())).start_real_follower().await;
        let shared = &server.shared;
        assert_ne!(*shared.raft.lead.borrow(), server.id());
        shared.raft.leads.store(true, Ordering::Release);
        let mut confirmed = pin!(server.shared.confirm_leadership(None));
        assert_eq!((&mut confirmed).now_or_never(), None, "the confirmation waits for a quorum");
        shared.raft.lead.send_replace(server.id());
        assert_eq!((&mut confirmed).now_or_never(), None, "the confirmation waits for a quorum");
        shared.raft.leads.store(false, Ordering::Release);
        shared.raft.lead.send_replace(raft::NONE);
        assert_eq!(confirmed.await, Err(not_primary()));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_lease_does_not_expire_while_its_renewal_waits_for_a_quorum() {
        let (_dir, server) =
            MockMember::start(|_, _| (404, Vec::new())).start_real_follower().await;
        let shared = &server.shared;
        shared.raft.leads.store(true, Ordering::Release);
        shared.expiry().promote(Duration::ZERO, Duration::ZERO);
        for id in [7, 8, 9] {
            shared.expiry().grant(Lease { id, ttl: 600, remaining_ttl: 0 }, Duration::ZERO);
        }
        assert_eq!(shared.renew_as_leader(7).now_or_never(), None);
        assert_eq!(shared.renew_batch(&[8], None).now_or_never(), None);
        let is_expired = |id| shared.expiry().is_expired(id, Duration::from_secs(600));
        assert_eq!([7, 8, 9].map(is_expired), [false, false, true]);
        server.stop().await;
    }

    /// A CORRUPT alarm prevents the revocation. A client renews all its leases on one stream, so its other leases would
    /// expire if this renewal continued to wait.
    #[tokio::test]
    async fn a_renewal_stops_waiting_for_a_lease_that_cannot_be_revoked() {
        let _limit = EXPIRED_LEASE_TIMEOUT.set(Duration::from_millis(1));
        let (_dir, server) = start_with_lease().await;
        server.activate_alarm(AlarmType::Corrupt, 1).await.expect("the member is the leader");
        // The lease expires at once.
        let expired = Lease { id: 7, ttl: 0, remaining_ttl: 0 };
        server.shared.expiry().grant(expired, Duration::ZERO);
        let renewed = tokio::time::timeout(Duration::from_secs(20), server.lease_renew(7)).await;
        assert_eq!(renewed, Ok(Err(api::Error::LeaseNotFound.into())));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_renewal_of_an_expired_lease_fails_after_the_revocation_timeout() {
        let _limit = EXPIRED_LEASE_TIMEOUT.set(Duration::from_millis(700));
        let (_dir, running) = start_with_lease().await;
        let single = SingleMember::start(Config::default());
        // `server` has the state and the simulated clock of `single`. `running` only provides the transport.
        let server = single.handle(&running);
        let now = server.shared.now();
        server.shared.expiry().promote(Duration::ZERO, now);
        server.shared.expiry().grant(Lease { id: 7, ttl: 0, remaining_ttl: 0 }, now);
        single.advance_clock(Duration::from_millis(699));
        assert_eq!(server.shared.renew_confirmed(7).now_or_never(), None);
        single.advance_clock(Duration::from_millis(1));
        let not_found = Err(api::Error::LeaseNotFound.into());
        assert_eq!(server.shared.renew_confirmed(7).now_or_never(), Some(not_found));
        running.stop().await;
    }

    #[tokio::test]
    async fn a_renewal_waits_until_an_expired_lease_is_revoked() {
        let (_dir, server) = start_with_lease().await;
        // This renewal returns only after the leader has started to track lease expiry.
        assert_eq!(server.lease_renew(7).await, Ok(60));
        let now = server.shared.now();
        server.shared.expiry().grant(Lease { id: 7, ttl: 0, remaining_ttl: 0 }, now);
        assert_eq!(server.lease_renew(7).await, Err(api::Error::LeaseNotFound.into()));
        assert_eq!(server.lease_times(7, false).await, Ok(None));
        server.stop().await;
    }

    #[tokio::test]
    async fn a_time_to_live_request_does_not_find_a_concurrently_revoked_lease() {
        let (_dir, server) = start_with_lease().await;
        // This renewal returns only after the leader has started to track lease expiry.
        assert_eq!(server.lease_renew(7).await, Ok(60));
        // Remove only the deadline of the lease. The apply stage still has the lease and its keys.
        server.shared.expiry().revoke(7);
        assert_eq!(server.lease_times(7, true).await, Ok(None));
        server.stop().await;
    }

    #[test]
    fn lease_requests_wait_for_committed_entries_until_the_apply_timeout() {
        let single = SingleMember::start(Config::default());
        let shared = single.member.shared();
        // This entry is never applied.
        shared.raft.committed.store(u64::MAX, Ordering::Release);
        let mut waited = pin!(shared.wait_committed_applied());
        assert_eq!((&mut waited).now_or_never(), None);
        single.advance_clock(LEASE_APPLY_TIMEOUT);
        assert_eq!(waited.now_or_never(), Some(Err(api::Error::TimeoutWaitAppliedIndex.into())));
    }

    #[tokio::test]
    async fn requests_that_exceed_the_queue_of_the_apply_stage_are_rejected() {
        let _limit = APPLY_REQUESTS_MAX.set(1);
        let (_dir, server) = start_with_lease().await;
        // The apply stage waits for this lock when it replies to the first request.
        let expiry = server.shared.expiry();
        // Send requests until one has an immediate result.
        let mut replies = std::iter::repeat_with(|| server.leases().now_or_never()).flatten();
        let rejected = replies.next();
        assert_eq!(rejected, Some(Err(api::Error::TooManyRequests.into())));
        drop(expiry);
        server.stop().await;
    }
}
