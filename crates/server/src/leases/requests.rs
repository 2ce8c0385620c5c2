//! Lease requests of clients: renewals, remaining times and lists.
//!
//! Only the leader tracks lease expiry (etcd's *primary lessor*). Other members forward renewals and `LeaseTimeToLive`
//! requests to it (`forward.rs`).
//!
//! Before a leader responds to a renewal, it confirms its leadership with a quorum, as for a linearizable read
//! (`read.rs`). The renewal then remains valid under every later leader, because a new leader gives each lease its full
//! time again. etcd (3.5.14 and later) omits the confirmation if its raft loop has run recently, so an etcd leader that
//! was suspended can respond although another member already leads.
//!
//! If the member loses the leadership before the confirmation, it forwards the request to the new leader. If the
//! leadership cannot be confirmed for another reason, the client receives the error `not a primary lessor`, and tries
//! another member.
//!
//! A checkpoint is a log entry that records the remaining time of a lease. A new leader gives such a lease only the
//! recorded time, so a renewal must remove the checkpoint first.

use crate::leases::audit::{ExpiredLease, Revocation};
use crate::planted::{self, Bug};
use crate::requests::propose::{result_of, waiter};
use crate::requests::waiters::{Outcome, Waiter};
use crate::shared::Shared;
use crate::stages::inputs::ApplyRequest;
use crate::{Error, Server, tasks};
use apply::Reply;
use bytes::Bytes;
use crossbeam_channel::TrySendError;
use lease::{ExpiryError, Renewal, TimeToLive};
use std::time::Duration;
use tokio::sync::oneshot;

limits::limit! {
    /// Maximum time that a request waits until all committed entries are applied, as in etcd. Requests for the times of
    /// a lease always wait for this, and renewals only if the lease is unknown.
    const LEASE_APPLY_TIMEOUT: Duration = Duration::from_secs(1), random_min Duration::from_millis(500);
    /// Time after the expiry of a lease during which its renewals wait for its revocation. A revocation that takes
    /// longer has failed, for example because of a CORRUPT alarm. A renewal that continued to wait would delay the
    /// renewals of the client's other leases.
    const EXPIRED_LEASE_TIMEOUT: Duration = Duration::from_secs(7), random_min Duration::from_secs(5);
}

/// Time between two checks whether an expired lease has been revoked.
const EXPIRED_POLL: Duration = Duration::from_millis(50);

/// The times and the keys of a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseTimes {
    /// The granted time to live, in seconds.
    pub granted_ttl: i64,
    /// The remaining time in seconds, rounded down.
    pub ttl: i64,
    /// The attached keys in ascending order, if requested.
    pub keys: Vec<Bytes>,
}

impl Server {
    /// Starts to record which keys the revocation of a lease deletes, for the audit log. This must be called before the
    /// revocation is proposed, and requires [`crate::Config::audit_leases`].
    #[must_use]
    pub fn record_revocation(&self, id: i64) -> Revocation {
        self.shared.lease_audit.record(id)
    }

    /// Calls `observer` for each lease that expires while this member is the leader. Only the first observer is
    /// registered; further calls of this method have no effect.
    pub fn observe_expired_leases(&self, observer: impl Fn(ExpiredLease) + Send + Sync + 'static) {
        self.shared.lease_audit.observe(observer);
    }

    /// Renews a lease if that is possible without waiting and without a request to another member. Returns the time to
    /// live in seconds. Returns `None` otherwise, and for every error. The caller must then use
    /// [`Server::lease_renew`].
    #[must_use]
    pub fn try_lease_renew(&self, id: i64) -> Option<i64> {
        if !self.is_single_voter_leader() {
            return None;
        }
        let now = self.shared.now();
        match self.shared.expiry().renew(id, now) {
            Ok(Renewal::Renewed(ttl)) => {
                self.shared.metrics.leases.renewed.inc();
                Some(ttl)
            }
            _ => None,
        }
    }

    /// Renews a lease. Returns the time to live in seconds.
    ///
    /// # Errors
    /// [`api::Error::LeaseNotFound`], `NoLeader`, `Timeout`, `TimeoutWaitAppliedIndex`; the text `not a primary lessor`
    /// if this member cannot confirm that it still leads.
    pub async fn lease_renew(&self, id: i64) -> Result<i64, Error> {
        let deadline = self.request_deadline();
        loop {
            if self.shared.leads() {
                match self.confirm_leadership().await {
                    Ok(()) => {
                        if let Some(ttl) = self.renew_here(id).await? {
                            return Ok(ttl);
                        }
                    }
                    Err(error) if self.shared.leads() => return Err(error),
                    // The new leader renews the lease.
                    Err(_) => {}
                }
            }
            // `None` means that this member is the leader by now, so the loop starts again.
            if let Some(ttl) = self.renew_at_leader(id, deadline).await? {
                return Ok(ttl);
            }
        }
    }

    /// Renews a lease for another member, which forwards the request because it assumes that this member leads.
    ///
    /// # Errors
    /// [`api::Error::LeaseNotFound`], `TimeoutWaitAppliedIndex`; an error text if this member does not lead.
    pub async fn lease_renew_for_peer(&self, id: i64) -> Result<i64, Error> {
        failpoint::hit("beforeServeHTTPLeaseRenew");
        self.confirm_leadership().await?;
        self.renew_here(id).await?.ok_or_else(not_primary)
    }

    /// Renews a lease on this member, and returns its time to live in seconds. Returns `None` if this member does not
    /// track lease expiry, because it is not the leader, or has only just been elected.
    async fn renew_here(&self, id: i64) -> Result<Option<i64>, Error> {
        let mut waited = false;
        loop {
            match self.shared.renew(id) {
                Ok(Renewal::Renewed(ttl)) => {
                    self.shared.metrics.leases.renewed.inc();
                    return Ok(Some(ttl));
                }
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
                Err(ExpiryError::Expired) => tokio::time::sleep(EXPIRED_POLL).await,
            }
        }
    }

    /// Returns true if the lease expired more than [`EXPIRED_LEASE_TIMEOUT`] ago.
    fn is_long_expired(&self, id: i64) -> bool {
        let earlier = self.shared.now().saturating_sub(EXPIRED_LEASE_TIMEOUT.get());
        self.shared.expiry().is_expired(id, earlier)
    }

    /// Removes checkpoints of leases through the log, so that no later leader assumes that only the recorded time
    /// remains.
    pub(crate) async fn remove_checkpoints(
        &self,
        ids: impl IntoIterator<Item = i64>,
    ) -> Result<(), Error> {
        // A checkpoint of 0 seconds removes the earlier one.
        let removals = ids.into_iter().map(|id| (id, 0));
        self.propose(tasks::checkpoints(removals)).await.map(drop)
    }

    /// Returns the times of a lease, with its keys if `keys` is true, or `None` if the lease does not exist.
    ///
    /// # Errors
    /// [`api::Error::TimeoutWaitAppliedIndex`], `LeaderChanged`, `NoLeader`, `Timeout`.
    pub async fn lease_times(&self, id: i64, keys: bool) -> Result<Option<LeaseTimes>, Error> {
        let deadline = self.request_deadline();
        loop {
            if self.shared.leads() {
                failpoint::hit("beforeLookupWhenLeaseTimeToLive");
                return match self.lease_times_for_peer(id, keys).await {
                    // Compat: clients repeat the request after this error.
                    Err(error) if error == not_primary() => Err(api::Error::LeaderChanged.into()),
                    result => result,
                };
            }
            // `None` means that this member is the leader by now, so the loop starts again.
            if let Some(times) = self.times_at_leader(id, keys, deadline).await? {
                return Ok(times);
            }
        }
    }

    /// Like `lease_times`, but never forwards the request. The peer API calls it for forwarded requests. Despite its
    /// name, `lease_times` also calls it for the leader's own clients.
    ///
    /// # Errors
    /// [`api::Error::TimeoutWaitAppliedIndex`]; an error text if this member does not track lease expiry,
    /// because it is not the leader, or has only just been elected.
    pub async fn lease_times_for_peer(
        &self,
        id: i64,
        keys: bool,
    ) -> Result<Option<LeaseTimes>, Error> {
        self.wait_committed_applied().await?;
        let (reply, lease_keys) = oneshot::channel();
        self.send_to_apply(ApplyRequest::Lease { id, keys, reply })?;
        // The reply is `None` for an unknown lease, and an empty list if the keys are not requested.
        let Some(keys) = lease_keys.await.map_err(|_| api::Error::Stopped)? else {
            return Ok(None);
        };
        let time = self.shared.expiry().remaining(id, self.shared.now());
        let TimeToLive { granted, remaining } = match time {
            Ok(time) => time,
            Err(ExpiryError::NotPrimary) => return Err(not_primary()),
            Err(ExpiryError::NotFound | ExpiryError::Expired) => return Ok(None),
        };
        Ok(Some(LeaseTimes { granted_ttl: granted, ttl: remaining, keys }))
    }

    /// Returns the ids of all leases, as this member has applied them: on the leader in the order in which they expire,
    /// on other members in ascending order.
    ///
    /// # Errors
    /// [`api::Error::Stopped`], or `TooManyRequests` if the queue of the apply stage is full.
    pub async fn leases(&self) -> Result<Vec<i64>, Error> {
        let (reply, deadlines) = oneshot::channel();
        self.send_to_apply(ApplyRequest::Leases { reply })?;
        let mut deadlines = deadlines.await.map_err(|_| api::Error::Stopped)?;
        // Sort here and not in the apply stage, which holds the lock of the deadlines while it reads them. Renewals
        // need the same lock. On a follower, all deadlines are `None`, so the ids determine the order.
        deadlines.sort_unstable();
        Ok(deadlines.into_iter().map(|(_, id)| id).collect())
    }

    /// Returns the number of leases that this member has applied.
    #[must_use]
    pub fn lease_count(&self) -> usize {
        self.shared.expiry().count()
    }

    /// Returns a new, positive id for a lease for which the client specifies none.
    #[must_use]
    pub fn new_lease_id(&self) -> i64 {
        let id = self.shared.ids.next() & (u64::MAX >> 1);
        // In a request, 0 means that the client specifies no id.
        i64::try_from(id).expect("the highest bit is clear").max(1)
    }

    /// Returns an error unless it is certain that this member was still the leader when this function was called. If it
    /// loses the leadership, returns at once, and not when the confirmation times out.
    ///
    /// This is the async form of `Shared::confirm_lead`, which takes a callback.
    pub(crate) async fn confirm_leadership(&self) -> Result<(), Error> {
        let mut leader_id = self.shared.lead.subscribe();
        let (waiter, confirmation) = waiter();
        self.shared.confirm_lead(waiter);
        tokio::select! {
            biased;
            confirmed = result_of(confirmation) => drop(confirmed.map_err(|_| not_primary())?),
            // A change of `leader_id` only wakes this task; the flag `leads()` decides. A new leader sets the flag
            // before it publishes its id, so `leader_id` can still contain the id of its predecessor. `wait_for` cannot
            // fail, because `self.shared` owns the sender.
            _ = leader_id.wait_for(|_| !self.shared.leads()) => return Err(not_primary()),
        }
        if self.shared.leads() { Ok(()) } else { Err(not_primary()) }
    }

    /// Waits until this member has applied all entries that it knows to be committed.
    async fn wait_committed_applied(&self) -> Result<(), Error> {
        let committed = self.shared.committed();
        let applied = self.shared.wait_applied(committed);
        let waited = tokio::time::timeout(LEASE_APPLY_TIMEOUT.get(), applied).await;
        waited.map_err(|_| api::Error::TimeoutWaitAppliedIndex.into())
    }

    pub(crate) fn send_to_apply(&self, request: ApplyRequest) -> Result<(), Error> {
        self.shared.apply.try_send(request).map_err(|error| match error {
            TrySendError::Full(_) => api::Error::TooManyRequests.into(),
            TrySendError::Disconnected(_) => api::Error::Stopped.into(),
        })
    }
}

impl Shared {
    /// Calls the waiter with `Ok` once it is certain that this member was still the leader when this function was
    /// called, or with an error.
    pub(crate) fn confirm_lead(&self, waiter: Waiter) {
        if !self.leads() {
            return waiter(Outcome::at_once(Err(not_primary())));
        }
        // Bugs that only the simulator enables, to prove that it finds them (`planted.rs`).
        let is_removed = || *self.leaving.borrow();
        if planted::is(Bug::RemovedLeaderRenews) && is_removed()
            || planted::is(Bug::RenewsWithoutConfirmation) && !is_removed()
        {
            return waiter(Outcome::at_once(Ok(Reply::Done)));
        }
        // Confirm the leadership in the same way as for a linearizable read.
        self.submit_linearizable_read(waiter);
    }

    /// Renews a lease if this member tracks lease expiry. Does not confirm the leadership.
    pub(crate) fn renew(&self, id: i64) -> Result<Renewal, ExpiryError> {
        let now = self.now();
        self.expiry().renew(id, now)
    }
}

fn not_primary() -> Error {
    Error::Other("not a primary lessor".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::peer_api::mock::MockMember;
    use crate::simulated::testing::SingleMember;
    use crate::stages::channels::APPLY_REQUESTS_MAX;
    use crate::test_clock::assert_takes;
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
        let new_leader = shared.lead.send_replace(server.id());
        shared.raft.leads.store(true, Ordering::Release);
        let depose = async {
            tokio::task::yield_now().await;
            shared.raft.leads.store(false, Ordering::Release);
            shared.lead.send_replace(new_leader);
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
        assert_ne!(*shared.lead.borrow(), server.id());
        shared.raft.leads.store(true, Ordering::Release);
        let mut confirmed = pin!(server.confirm_leadership());
        assert_eq!((&mut confirmed).now_or_never(), None, "the confirmation waits for a quorum");
        shared.lead.send_replace(server.id());
        assert_eq!((&mut confirmed).now_or_never(), None, "the confirmation waits for a quorum");
        shared.raft.leads.store(false, Ordering::Release);
        shared.lead.send_replace(raft::NONE);
        assert_eq!(confirmed.await, Err(not_primary()));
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
        assert_eq!(server.renew_here(7).now_or_never(), None);
        single.advance_clock(Duration::from_millis(1));
        let not_found = Err(api::Error::LeaseNotFound.into());
        assert_eq!(server.renew_here(7).now_or_never(), Some(not_found));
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

    #[tokio::test]
    async fn lease_requests_wait_for_committed_entries_until_the_apply_timeout() {
        let apply_timeout = Duration::from_millis(700);
        let _limit = LEASE_APPLY_TIMEOUT.set(apply_timeout);
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        let shared = &server.shared;
        tokio::time::pause();
        // This entry is never applied.
        shared.raft.committed.store(u64::MAX, Ordering::Release);
        assert_takes(apply_timeout, server.wait_committed_applied()).await;
        tokio::time::resume();
        server.stop().await;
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
