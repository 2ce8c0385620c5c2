//! Calls that report the load of a member and the space used in its store. Only members that run Quorate have these
//! calls. Members that run etcd reject them with the code `Unimplemented`.

use crate::method::Method;
use crate::{Client, Result};
use api::quoratepb as pb;

// These calls only read, so they are safe to retry (`repeatable`).
const ACTIVITY: Method = Method::repeatable("/quoratepb.Usage/Activity");
const LEASE_CLIENTS: Method = Method::repeatable("/quoratepb.Usage/LeaseClients");
const LIMIT_EFFECTS: Method = Method::repeatable("/quoratepb.Limits/Effects");
const STORAGE: Method = Method::repeatable("/quoratepb.Usage/Storage");

impl Client {
    /// Returns the clients whose requests one member has delayed or rejected within the last minute.
    ///
    /// # Errors
    /// As for [`Client::activity`].
    pub async fn limit_effects(&self) -> Result<pb::EffectsResponse> {
        self.caller().unary(LIMIT_EFFECTS, &pb::EffectsRequest {}).await
    }

    /// Returns the clients, prefixes or users that cause the load of one member. Use [`Client::at`] to select the
    /// member.
    ///
    /// The member measures for [`pb::ActivityRequest::period`] milliseconds before it responds, so the timeout of the
    /// client must be longer than that. With a period of 0, it reports the load since its start.
    ///
    /// # Errors
    /// Any `Error` of a call, for example a timeout.
    pub async fn activity(&self, request: &pb::ActivityRequest) -> Result<pb::ActivityResponse> {
        self.caller().unary(ACTIVITY, request).await
    }

    /// Returns the open connections of the contacted member that have granted or renewed the requested leases. The
    /// member remembers only the last four leases of each connection.
    ///
    /// # Errors
    /// Any `Error` of a call, for example a timeout.
    pub async fn lease_clients(
        &self,
        request: &pb::LeaseClientsRequest,
    ) -> Result<pb::LeaseClientsResponse> {
        self.caller().unary(LEASE_CLIENTS, request).await
    }

    /// Returns the prefixes that need the most space in the store.
    ///
    /// # Errors
    /// Any `Error` of a call, for example a timeout.
    pub async fn storage(&self, request: &pb::StorageRequest) -> Result<pb::StorageResponse> {
        self.caller().unary(STORAGE, request).await
    }
}
