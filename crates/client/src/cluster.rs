//! Calls that list and change the members of the cluster.
//!
//! The changes are not idempotent (`not_repeatable`), so the client retries them only if they certainly had no effect.
//! After an error such as a timeout, a change may still have been applied: see `Error::is_uncertain`.
//!
//! `Client::caller` returns the part of the client that sends requests and retries them.

use crate::method::Method;
use crate::{Client, Result};
use api::etcdserverpb as pb;

const ADD: Method = Method::not_repeatable("/etcdserverpb.Cluster/MemberAdd");
const REMOVE: Method = Method::not_repeatable("/etcdserverpb.Cluster/MemberRemove");
const UPDATE: Method = Method::not_repeatable("/etcdserverpb.Cluster/MemberUpdate");
const LIST: Method = Method::repeatable("/etcdserverpb.Cluster/MemberList");
const PROMOTE: Method = Method::not_repeatable("/etcdserverpb.Cluster/MemberPromote");

impl Client {
    /// Returns the member list. The read is linearizable, so it needs a quorum.
    ///
    /// # Errors
    /// Only the errors that any call can return, such as [`Error::TimedOut`](crate::Error::TimedOut).
    pub async fn members(&self) -> Result<pb::MemberListResponse> {
        self.member_list(true).await
    }

    /// Returns the member list. If `linearizable` is false, it comes from the contacted member alone, and can be out of
    /// date.
    ///
    /// # Errors
    /// Only the errors that any call can return, such as [`Error::TimedOut`](crate::Error::TimedOut).
    pub async fn member_list(&self, linearizable: bool) -> Result<pb::MemberListResponse> {
        self.caller().unary(LIST, &pb::MemberListRequest { linearizable }).await
    }

    /// Adds a member, which must be started afterwards. A learner has no vote until it is promoted.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if the cluster cannot accept a new member now.
    pub async fn member_add<U: Into<String>>(
        &self,
        peer_urls: impl IntoIterator<Item = U>,
        is_learner: bool,
    ) -> Result<pb::MemberAddResponse> {
        let peer_urls = peer_urls.into_iter().map(Into::into).collect();
        self.caller().unary(ADD, &pb::MemberAddRequest { peer_urls, is_learner }).await
    }

    /// Removes a member. Its process exits.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if there is no such member, or the cluster could lose its quorum.
    pub async fn member_remove(&self, id: u64) -> Result<pb::MemberRemoveResponse> {
        self.caller().unary(REMOVE, &pb::MemberRemoveRequest { id }).await
    }

    /// Changes the URLs at which the other members connect to the member `id`.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if there is no such member.
    pub async fn member_update<U: Into<String>>(
        &self,
        id: u64,
        peer_urls: impl IntoIterator<Item = U>,
    ) -> Result<pb::MemberUpdateResponse> {
        let peer_urls = peer_urls.into_iter().map(Into::into).collect();
        self.caller().unary(UPDATE, &pb::MemberUpdateRequest { id, peer_urls }).await
    }

    /// Promotes a learner to a voter.
    ///
    /// # Errors
    /// [`Error::Refused`](crate::Error::Refused), if the member is not a learner, or its log is too far behind the
    /// leader's.
    pub async fn member_promote(&self, id: u64) -> Result<pb::MemberPromoteResponse> {
        self.caller().unary(PROMOTE, &pb::MemberPromoteRequest { id }).await
    }
}
