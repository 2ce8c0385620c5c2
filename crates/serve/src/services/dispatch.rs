//! Maps each method to the function that implements it.

use crate::call::request::Request;
use crate::grpc::handler::{Handler, Reply, Responses, decode, decode_on_stream, single};
use crate::methods::Method;
use crate::services::handlers::{self, unary};
use crate::services::{
    auth, cluster, explore, health, kv, lease, lock, maintenance, range_stream, usage,
};

/// Wraps a function with one request and a stream of responses.
macro_rules! server_stream {
    ($function:path) => {
        Handler::Stream(|call, requests| {
            Box::pin(async move {
                let message = single(call, requests).await;
                // Compat: etcd checks whether the member can serve the call before Go's gRPC library decodes the
                // request. The order determines which error the client receives.
                let call = call.enter(message.as_ref().map_or(Request::Stream, Request::Other)).await?;
                let request = decode_on_stream(message?)?;
                let call = call.authorize(&request).await?;
                let responses = $function(call, request).await?;
                Ok(Box::new(responses) as Box<dyn Responses>)
            })
        })
    };
}

/// MemberAdd. Compat: invalid URLs are reported before the caller's permissions are checked.
const MEMBER_ADD: Handler = Handler::Unary(|call, message| {
    Box::pin(async move {
        let request = decode(message.clone())?;
        let call = call.enter(Request::Other(&message)).await?;
        cluster::check_urls(&request)?;
        let call = call.authorize(&request).await?;
        cluster::member_add(call, request).await.map(Reply::new)
    })
});

/// Returns the function that implements a method.
pub(crate) fn handler(method: Method) -> Handler {
    match method {
        Method::Put => handlers::PUT,
        Method::Range => handlers::RANGE,
        Method::Txn => handlers::TXN,
        Method::DeleteRange => handlers::DELETE_RANGE,
        Method::Watch => handlers::WATCH,
        Method::LeaseKeepAlive => handlers::KEEP_ALIVE,
        Method::Compact => unary!(kv::compact),
        Method::RangeStream => server_stream!(range_stream::range_stream),
        Method::LeaseGrant => handlers::LEASE_GRANT,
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
        Method::ExploreList => unary!(explore::list, Reply::from),
        Method::ExploreSearch => server_stream!(explore::search),
        Method::ExploreHistory => unary!(explore::history, Reply::from),
        Method::ExploreUndo => unary!(explore::undo, Reply::from),
        Method::PastRestore => unary!(explore::restore, Reply::from),
        Method::DoctorFacts => unary!(super::doctor::facts),
        Method::ExaminationCollect => unary!(super::doctor::collect),
        Method::RulesList => unary!(super::rules::list),
        Method::RulesHold => unary!(super::rules::hold),
        Method::RulesConfirm => unary!(super::rules::confirm),
        Method::RevisionsRaise => unary!(super::revisions::raise),
        Method::DoctorSeries => unary!(super::doctor::series),
        Method::PastTimes => unary!(explore::times),
        Method::UsageActivity => unary!(usage::activity),
        Method::UsageLeaseClients => unary!(usage::lease_clients),
        Method::UsageLeases => unary!(usage::leases),
        Method::LimitsEffects => unary!(usage::effects),
        Method::UsageStorage => unary!(usage::storage),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_function_has_the_kind_of_its_method() {
        for method in Method::all() {
            let is_unary = matches!(handler(method), Handler::Unary(_));
            assert_eq!(is_unary, method.is_unary(), "{}", method.name());
        }
    }
}
