//! Maps each method to the function that implements it.
//!
//! The functions require a [`Call`](crate::call::gate::Call), which only the checks in `call/gate.rs` can create. So no check can
//! be omitted.
//!
//! `admit` runs three checks, and `check_member` only the first two:
//! 1. If this member is a learner, the method must be one that learners serve.
//! 2. If the client requires a leader, there must be a leader.
//! 3. The user must have the permission to call the method.
//!
//! The argument of `admit` is `serializable`. It is true only for a serializable range, which a learner may serve.

use crate::grpc::handler::{Handler, Reply, decode, decode_on_stream};
use crate::methods::Method;
use crate::services::{
    auth, cluster, explore, health, kv, lease, lock, maintenance, range_stream, usage, watch,
};
use futures_util::StreamExt as _;

/// Wraps a function with one request and one response. The response does not count towards the memory budget.
macro_rules! unary {
    ($function:path) => {
        Handler::Unary(|incoming, message| {
            Box::pin(async move {
                let request = decode(message)?;
                // `false`, here and below: the request is not a serializable range.
                let call = incoming.admit(false).await?;
                Ok(Reply::new($function(call, request).await?))
            })
        })
    };
}

/// Like `unary!`, for a function whose response can be large. Such a response holds a share of the memory budget
/// (`budget.rs`) until it is sent.
macro_rules! budgeted {
    ($function:path) => {
        Handler::Unary(|incoming, message| {
            Box::pin(async move {
                let request = decode(message)?;
                let call = incoming.admit(false).await?;
                // The function returns a `BudgetedResponse`. `Reply::from` moves its share into the reply.
                Ok(Reply::from($function(call, request).await?))
            })
        })
    };
}

/// Wraps a function with one request and a stream of responses.
macro_rules! server_stream {
    ($function:path) => {
        Handler::ServerStream(|incoming, message| {
            Box::pin(async move {
                // Compat: etcd checks whether the member can serve the call before Go's gRPC library decodes the
                // request. The order determines which error the client receives.
                incoming.check_member()?;
                let request = decode_on_stream(message)?;
                let call = incoming.admit(false).await?;
                let responses = $function(call, request).await?;
                Ok(responses.map(|response| response.map(Reply::new)).boxed())
            })
        })
    };
}

/// Wraps a function with a bidirectional stream: a stream of requests and a stream of responses.
macro_rules! bidirectional_stream {
    ($function:path) => {
        Handler::BothStream(|incoming, messages| {
            Box::pin(async move {
                let call = incoming.admit(false).await?;
                let requests = messages.map(|message| decode_on_stream(message?)).boxed();
                Ok($function(call, requests).map(|response| response.map(Reply::new)).boxed())
            })
        })
    };
}

/// Range: a learner serves it if the request is serializable.
const RANGE: Handler = Handler::Unary(|incoming, message| {
    Box::pin(async move {
        let request: api::etcdserverpb::RangeRequest = decode(message)?;
        let call = incoming.admit(request.serializable).await?;
        Ok(Reply::from(kv::range_async(call, request).await?))
    })
});

/// MemberAdd. Compat: invalid URLs are reported before the caller's permissions are checked.
const MEMBER_ADD: Handler = Handler::Unary(|incoming, message| {
    Box::pin(async move {
        let request = decode(message)?;
        incoming.check_member()?;
        cluster::check_urls(&request)?;
        let call = incoming.admit(false).await?;
        Ok(Reply::new(cluster::member_add(call, request).await?))
    })
});

/// Returns the function that implements a method.
pub(crate) fn handler(method: Method) -> Handler {
    match method {
        Method::Put => unary!(kv::put_async),
        Method::Range => RANGE,
        Method::Txn => budgeted!(kv::txn_async),
        Method::DeleteRange => budgeted!(kv::delete_range_async),
        Method::Watch => bidirectional_stream!(watch::watch),
        Method::LeaseKeepAlive => bidirectional_stream!(lease::keep_alive),
        Method::Compact => unary!(kv::compact),
        Method::RangeStream => server_stream!(range_stream::range_stream),
        Method::LeaseGrant => unary!(lease::grant),
        Method::LeaseRevoke => unary!(lease::revoke),
        Method::LeaseTimeToLive => unary!(lease::time_to_live),
        Method::LeaseLeases => unary!(lease::leases),
        Method::Status => unary!(maintenance::status_of),
        Method::Alarm => unary!(maintenance::alarm),
        Method::Defragment => unary!(maintenance::defragment),
        Method::Hash => unary!(maintenance::hash),
        Method::HashKV => unary!(maintenance::hash_kv),
        Method::MoveLeader => unary!(maintenance::move_leader),
        Method::Downgrade => unary!(maintenance::downgrade),
        Method::Snapshot => server_stream!(maintenance::snapshot),
        Method::MemberList => unary!(cluster::member_list),
        Method::MemberAdd => MEMBER_ADD,
        Method::MemberRemove => unary!(cluster::member_remove),
        Method::MemberUpdate => unary!(cluster::member_update),
        Method::MemberPromote => unary!(cluster::member_promote),
        Method::Authenticate => unary!(auth::authenticate),
        Method::AuthEnable => unary!(auth::auth_enable),
        Method::AuthDisable => unary!(auth::auth_disable),
        Method::AuthStatus => unary!(auth::auth_status),
        Method::UserAdd => unary!(auth::user_add),
        Method::UserGet => unary!(auth::user_get),
        Method::UserList => unary!(auth::user_list),
        Method::UserDelete => unary!(auth::user_delete),
        Method::UserChangePassword => unary!(auth::user_change_password),
        Method::UserGrantRole => unary!(auth::user_grant_role),
        Method::UserRevokeRole => unary!(auth::user_revoke_role),
        Method::RoleAdd => unary!(auth::role_add),
        Method::RoleGet => unary!(auth::role_get),
        Method::RoleList => unary!(auth::role_list),
        Method::RoleDelete => unary!(auth::role_delete),
        Method::RoleGrantPermission => unary!(auth::role_grant_permission),
        Method::RoleRevokePermission => unary!(auth::role_revoke_permission),
        Method::HealthCheck => unary!(health::check),
        Method::HealthList => unary!(health::list),
        Method::HealthWatch => server_stream!(health::watch),
        Method::Lock => unary!(lock::lock),
        Method::Unlock => unary!(lock::unlock),
        Method::Campaign => unary!(lock::campaign),
        Method::Proclaim => unary!(lock::proclaim),
        Method::Leader => unary!(lock::leader),
        Method::Observe => server_stream!(lock::observe),
        Method::Resign => unary!(lock::resign),
        Method::ExploreList => budgeted!(explore::list),
        Method::ExploreSearch => server_stream!(explore::search),
        Method::ExploreHistory => budgeted!(explore::history),
        Method::ExploreUndo => budgeted!(explore::undo),
        Method::UsageActivity => unary!(usage::activity),
        Method::UsageLeaseClients => unary!(usage::lease_clients),
        Method::UsageStorage => unary!(usage::storage),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::methods::Kind;

    #[test]
    fn each_function_has_the_kind_of_its_method() {
        for method in Method::all() {
            let kind = match handler(method) {
                Handler::Unary(_) => Kind::Unary,
                Handler::ServerStream(_) => Kind::ServerStream,
                Handler::BothStream(_) => Kind::BothStream,
            };
            assert_eq!(kind, method.kind(), "{}", method.name());
        }
    }
}
