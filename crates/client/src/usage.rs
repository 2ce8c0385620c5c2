//! The load of a member and the space in its store. Only members of Quorate have these calls. Others reject them with the
//! code `Unimplemented`.

use crate::method::Method;
use crate::{Client, Result};
use api::quoratepb as pb;

const ACTIVITY: Method = Method::repeatable("/quoratepb.Usage/Activity");
const LEASE_CLIENTS: Method = Method::repeatable("/quoratepb.Usage/LeaseClients");
const STORAGE: Method = Method::repeatable("/quoratepb.Usage/Storage");

impl Client {
    /// Returns the clients, prefixes or users that cause the load of the contacted member, which [`Client::at`] selects.
    ///
    /// The member responds after [`pb::ActivityRequest::period`]. The timeout of the client must be longer.
    ///
    /// # Errors
    /// The errors of every call.
    pub async fn activity(&self, request: &pb::ActivityRequest) -> Result<pb::ActivityResponse> {
        self.caller().unary(ACTIVITY, request).await
    }

    /// Returns the clients of the contacted member that have recently granted or renewed the requested leases.
    ///
    /// # Errors
    /// The errors of every call.
    pub async fn lease_clients(
        &self,
        request: &pb::LeaseClientsRequest,
    ) -> Result<pb::LeaseClientsResponse> {
        self.caller().unary(LEASE_CLIENTS, request).await
    }

    /// Returns the prefixes that need the most space in the store.
    ///
    /// # Errors
    /// The errors of every call.
    pub async fn storage(&self, request: &pb::StorageRequest) -> Result<pb::StorageResponse> {
        self.caller().unary(STORAGE, request).await
    }
}
