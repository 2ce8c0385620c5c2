//! Lease requests of clients: renewals, remaining times and lists.
//!
//! Only the leader tracks lease expiry (etcd's *primary lessor*). Other members forward renewals and `LeaseTimeToLive`
//! requests to it (`requests/forward.rs`).
//!
//! If the member loses the leadership before the confirmation, it forwards the request to the new leader. If the
//! leadership cannot be confirmed for another reason, the client receives the error `not a primary lessor`, and tries
//! another member.

use crate::error::Error;
use crate::leases::renewal::not_primary;
use crate::peer_messages::LeaseTimes;
use crate::queues::inputs::ApplyRequest;
use crate::server::Server;
use crate::shared::lease_audit::{ExpiredLease, Revocation};
use bytes::Bytes;
use crossbeam_channel::TrySendError;
use lease::{ExpiryError, Lessor, TimeToLive};
use std::collections::BTreeSet;
use std::num::NonZeroI64;
use tokio::sync::oneshot;

/// Copies keys into one buffer. Clones would each wait for the memory of their reference count, also when they are dropped.
fn copy_keys<'a>(keys: impl Iterator<Item = &'a Bytes>) -> Vec<Bytes> {
    let keys = Vec::from_iter(keys.map(|key| &key[..]));
    let mut buffer = Bytes::from(keys.concat());
    keys.iter().map(|key| buffer.split_to(key.len())).collect()
}

impl Server {
    /// Starts to record which keys the revocation of a lease deletes, for the audit log. This must be called before the
    /// revocation is proposed, and requires [`crate::config::RequestConfig::audit_leases`].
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
        self.shared.try_renew(id)
    }

    /// Renews a lease. Returns the time to live in seconds.
    ///
    /// # Errors
    /// [`api::Error::LeaseNotFound`], `NoLeader`, `Timeout`, `TimeoutWaitAppliedIndex`; the text `not a primary lessor`
    /// if this member cannot confirm that it still leads.
    pub async fn lease_renew(&self, id: i64) -> Result<i64, Error> {
        let deadline = self.request_deadline();
        loop {
            if let Some(ttl) = self.shared.renew_as_leader(id).await? {
                return Ok(ttl);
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
        self.shared.renew_as_leader(id).await?.ok_or_else(not_primary)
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

    /// Like `lease_times`, but never forwards the request.
    ///
    /// # Errors
    /// [`api::Error::TimeoutWaitAppliedIndex`]; an error text if this member does not track lease expiry,
    /// because it is not the leader, or has only just been elected.
    pub async fn lease_times_for_peer(
        &self,
        id: i64,
        keys: bool,
    ) -> Result<Option<LeaseTimes>, Error> {
        self.shared.wait_committed_applied().await?;
        let keys = match keys {
            true => self.read_leases(move |lessor| lessor.keys(id).map(copy_keys)).await?,
            false => self.has_lease(id).then(Vec::new),
        };
        let Some(keys) = keys else { return Ok(None) };
        let (expiry, now) = self.shared.expiry_now();
        let TimeToLive { granted, remaining } = match expiry.remaining(id, now) {
            Ok(time) => time,
            Err(ExpiryError::NotPrimary) => return Err(not_primary()),
            Err(ExpiryError::NotFound | ExpiryError::Expired) => return Ok(None),
        };
        Ok(Some(LeaseTimes { granted_ttl: granted, ttl: remaining, keys }))
    }

    /// Returns the keys that are attached to these leases on this member, each with its lease, and sorted by lease.
    ///
    /// # Errors
    /// [`api::Error::Stopped`], or `TooManyRequests` if the queue of the apply stage is full.
    pub async fn keys_of_leases(&self, ids: &[i64]) -> Result<Vec<(i64, Bytes)>, Error> {
        let ids = BTreeSet::from_iter(ids.iter().copied());
        self.read_leases(move |lessor| {
            let keys = |id| lessor.keys(id).into_iter().flatten().map(move |key| (id, key.clone()));
            ids.into_iter().flat_map(keys).collect()
        })
        .await
    }

    /// Returns the first key of a lease in each of these prefixes that has any.
    ///
    /// # Errors
    /// Those of [`Server::keys_of_leases`].
    pub async fn first_keys_of_lease(
        &self,
        id: i64,
        prefixes: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, Error> {
        self.read_leases(move |lessor| {
            let first_key =
                |prefix: &Bytes| lessor.key_from(id, prefix).filter(|key| key.starts_with(prefix));
            prefixes.iter().filter_map(first_key).cloned().collect()
        })
        .await
    }

    /// Runs `read` in the apply stage, which owns the leases.
    pub(crate) async fn read_leases<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Lessor) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (reply, result) = oneshot::channel();
        // An error means that the caller no longer waits.
        let read = move |lessor: &Lessor| drop(reply.send(read(lessor)));
        self.send_to_apply(ApplyRequest::ReadLeases(Box::new(read)))?;
        Ok(result.await.map_err(|_| api::Error::Stopped)?)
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

    /// Returns true if a lease exists in the state that this member has applied.
    #[must_use]
    pub fn has_lease(&self, id: i64) -> bool {
        self.shared.expiry().contains(id)
    }

    /// Returns the owner of a lease. It is known as long as [`Server::has_lease`] is true.
    #[must_use]
    pub fn lease_owner(&self, id: i64) -> lease::Owner {
        self.shared.lease_owners.read().get(id)
    }

    /// Returns the number of leases of an owner that this member has applied.
    #[must_use]
    pub fn lease_count_of(&self, owner: NonZeroI64) -> u64 {
        self.shared.lease_owners.read().count(owner)
    }

    /// Returns a number that increases whenever [`Server::has_lease`] may have become false for a lease.
    #[must_use]
    pub fn lease_removals(&self) -> u64 {
        self.shared.expiry().removals()
    }

    /// Returns a new, positive id for a lease for which the client specifies none.
    #[must_use]
    pub fn new_lease_id(&self) -> i64 {
        loop {
            let id = (self.shared.requests.ids.next() & (u64::MAX >> 1)).cast_signed();
            // In a request, 0 means that the client specifies no id. Another client can have chosen this one.
            if id != 0 && !self.has_lease(id) {
                return id;
            }
        }
    }

    pub(crate) fn send_to_apply(&self, request: ApplyRequest) -> Result<(), Error> {
        self.shared.queues.apply.try_send(request).map_err(|error| match error {
            TrySendError::Full(_) => api::Error::TooManyRequests.into(),
            TrySendError::Disconnected(_) => api::Error::Stopped.into(),
        })
    }
}
