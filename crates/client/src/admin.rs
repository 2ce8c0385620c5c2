//! Calls for operators: the load of a member, the space used in its store, and the restore of earlier values.

use crate::method::Method;
use crate::{Client, Result};
use api::quoratepb as pb;

const ACTIVITY: Method = Method::repeatable("/quoratepb.Usage/Activity");
const LEASE_CLIENTS: Method = Method::repeatable("/quoratepb.Usage/LeaseClients");
const LIMIT_EFFECTS: Method = Method::repeatable("/quoratepb.Limits/Effects");
const STORAGE: Method = Method::repeatable("/quoratepb.Usage/Storage");
const TIMES: Method = Method::repeatable("/quoratepb.Past/Times");
const RESTORE: Method = Method::not_repeatable("/quoratepb.Past/Restore");
const UNDO: Method = Method::not_repeatable("/quoratepb.Explore/Undo");

/// The calls for operators, from [`Client::admin`]. Only Quorate has them: a member that runs etcd rejects them with the
/// code `Unimplemented`.
#[derive(Debug, Clone, Copy)]
pub struct Admin<'a>(&'a Client);

impl Client {
    /// Returns the calls for operators, which report load and space, and restore earlier values.
    #[must_use]
    pub fn admin(&self) -> Admin<'_> {
        Admin(self)
    }
}

impl Admin<'_> {
    /// Returns the clients whose requests one member has delayed or rejected within the last minute.
    ///
    /// # Errors
    /// As for [`Admin::activity`].
    pub async fn limit_effects(self) -> Result<pb::EffectsResponse> {
        self.0.caller().unary(LIMIT_EFFECTS, &pb::EffectsRequest {}).await
    }

    /// Returns the clients, prefixes or users that cause the load of one member. Use [`Client::at`] to select the
    /// member.
    ///
    /// The member measures for [`pb::ActivityRequest::period`] milliseconds before it responds, so the timeout of the
    /// client must be longer than that. With a period of 0, it reports the load since its start.
    ///
    /// # Errors
    /// Any `Error` of a call, for example a timeout.
    pub async fn activity(self, request: &pb::ActivityRequest) -> Result<pb::ActivityResponse> {
        self.0.caller().unary(ACTIVITY, request).await
    }

    /// Returns the open connections of the contacted member that have granted or renewed the requested leases. The
    /// member remembers only the last four leases of each connection.
    ///
    /// # Errors
    /// Any `Error` of a call, for example a timeout.
    pub async fn lease_clients(
        self,
        request: &pb::LeaseClientsRequest,
    ) -> Result<pb::LeaseClientsResponse> {
        self.0.caller().unary(LEASE_CLIENTS, request).await
    }

    /// Returns the prefixes that need the most space in the store.
    ///
    /// # Errors
    /// Any `Error` of a call, for example a timeout.
    pub async fn storage(self, request: &pb::StorageRequest) -> Result<pb::StorageResponse> {
        self.0.caller().unary(STORAGE, request).await
    }

    /// Returns the times of revisions, and the revision at a time.
    ///
    /// # Errors
    /// Any `Error` of a call, for example a timeout.
    pub async fn times(self, request: &pb::TimesRequest) -> Result<pb::TimesResponse> {
        self.0.caller().unary(TIMES, request).await
    }

    /// Restores the keys of a range as they were at a revision. The response names the keys that were left out.
    ///
    /// For a large range, the server needs several transactions, and the call can take longer than the client's
    /// default timeout. `Config::timeout` changes it.
    ///
    /// # Errors
    /// Returns an error with the code `Aborted` if another client has changed a key during the call. Can also
    /// return any error of a transaction.
    ///
    /// An undo is not atomic: keys that were restored before an error or a timeout stay restored. If there are any, an
    /// error message from the server contains the number of these keys.
    pub async fn undo(self, request: &pb::UndoRequest) -> Result<pb::UndoResponse> {
        self.0.caller().unary(UNDO, request).await
    }

    /// Like [`Admin::undo`], with the old values in the request, for example from a backup.
    ///
    /// # Errors
    /// Those of [`Admin::undo`].
    pub async fn restore(self, request: &pb::RestoreRequest) -> Result<pb::UndoResponse> {
        self.0.caller().unary(RESTORE, request).await
    }
}
