//! Calls that grant, renew and revoke leases.

use crate::method::Method;
use crate::{Client, KeepAlive, Result, keep_alive};
use api::etcdserverpb as pb;
use tokio::time::Instant;

// A grant without an id may be retried, although that can create a second lease. The caller never learns the id of the
// first lease, which expires because no client renews it.
const GRANT: Method = Method::repeatable("/etcdserverpb.Lease/LeaseGrant");
// If a grant with an id were repeated, the second attempt could fail because the first one has
// created the lease.
const GRANT_WITH_ID: Method = Method::not_repeatable("/etcdserverpb.Lease/LeaseGrant");
const REVOKE: Method = Method::repeatable("/etcdserverpb.Lease/LeaseRevoke");
const TIME_TO_LIVE: Method = Method::repeatable("/etcdserverpb.Lease/LeaseTimeToLive");
const LEASES: Method = Method::repeatable("/etcdserverpb.Lease/LeaseLeases");

impl Client {
    /// Grants a lease with a time to live in seconds. The server can choose a longer time.
    ///
    /// # Errors
    /// `Error::Refused` if `ttl` is too large, and the errors that any call can return.
    pub async fn grant(&self, ttl: i64) -> Result<pb::LeaseGrantResponse> {
        self.grant_request(pb::LeaseGrantRequest { ttl, id: 0 }).await
    }

    /// Grants a lease with the id in `request`. If the id is 0, the server chooses one.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if a lease with this id exists.
    pub async fn grant_request(
        &self,
        request: pb::LeaseGrantRequest,
    ) -> Result<pb::LeaseGrantResponse> {
        let method = if request.id == 0 { GRANT } else { GRANT_WITH_ID };
        let sent_at = Instant::now();
        let response = self.caller().unary(method, &request).await?;
        // Record when the lease expires. `keep_alive` uses this time as the deadline for its first renewal.
        self.renewals().add_grant(&response, sent_at);
        Ok(response)
    }

    /// Revokes a lease, and deletes the keys that are attached to it.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if there is no such lease. This can also follow a successful
    /// revocation, if its response was lost and the client has repeated the call.
    pub async fn revoke(&self, id: i64) -> Result<pb::LeaseRevokeResponse> {
        self.caller().unary(REVOKE, &pb::LeaseRevokeRequest { id }).await
    }

    /// Returns the remaining time of a lease in seconds, and the attached keys if `keys` is true. For a lease that does
    /// not exist, the time is -1.
    ///
    /// # Errors
    /// Only the errors that any call can return, for example if no member is reachable.
    pub async fn time_to_live(&self, id: i64, keys: bool) -> Result<pb::LeaseTimeToLiveResponse> {
        self.caller().unary(TIME_TO_LIVE, &pb::LeaseTimeToLiveRequest { id, keys }).await
    }

    /// Returns all leases.
    ///
    /// # Errors
    /// Only the errors that any call can return, for example if no member is reachable.
    pub async fn leases(&self) -> Result<pb::LeaseLeasesResponse> {
        self.caller().unary(LEASES, &pb::LeaseLeasesRequest {}).await
    }

    /// Renews a lease until the returned value is dropped.
    pub fn keep_alive(&self, lease: i64) -> KeepAlive {
        self.renewals().start(lease)
    }

    /// Renews a lease once. [`keep_alive`](Client::keep_alive) renews it continuously.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if there is no such lease.
    pub async fn keep_alive_once(&self, id: i64) -> Result<pb::LeaseKeepAliveResponse> {
        // This renewal extends the lease, so the expiry that `grant_request` has recorded for `keep_alive` is outdated.
        self.renewals().remove_grant(id);
        self.caller().with_timeout(keep_alive::renew_once(self.caller(), id)).await
    }
}
