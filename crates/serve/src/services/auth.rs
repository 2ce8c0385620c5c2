//! The gRPC service Auth: users, roles and logins.
//!
//! Requests go through the log, and are evaluated when they are applied, with the same result on
//! every member. The password check of a login is not replicated: only the member that receives
//! the login runs it. For a request that reads users or roles, the result is read from this
//! member's state after the request was applied.

use crate::call::gate::Call;
use crate::services::fill_revision;
use crate::status::status;
use api::etcdserverpb::{
    AuthDisableRequest, AuthDisableResponse, AuthEnableRequest, AuthEnableResponse,
    AuthRoleAddRequest, AuthRoleAddResponse, AuthRoleDeleteRequest, AuthRoleDeleteResponse,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest,
    AuthRoleGrantPermissionResponse, AuthRoleListRequest, AuthRoleListResponse,
    AuthRoleRevokePermissionRequest, AuthRoleRevokePermissionResponse, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthUserDeleteRequest, AuthUserDeleteResponse,
    AuthUserGetRequest, AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse,
    AuthUserListRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
    AuthUserRevokeRoleResponse, AuthenticateRequest, AuthenticateResponse, InternalRaftRequest,
    ResponseHeader,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use grpc::Status;

/// Proposes a request with the identity of its caller.
async fn propose(call: Call<'_>, request: InternalRaftRequest) -> Result<(), Status> {
    let identity = call.server().identify(&call.caller().credentials).await.map_err(status)?;
    let request = InternalRaftRequest { header: identity.header(), ..request };
    call.server().check_names(&request).map_err(status)?;
    call.server().propose(request).await.map(drop).map_err(status)
}

/// Returns the hash of a password in base64, and clears `password`, so that the log contains only
/// the hash. While the cluster's version is below 3.5 (`has_older_members`), `password` is kept,
/// because a member may run etcd 3.4, which ignores the hash.
async fn take_password_hash(call: Call<'_>, password: &mut String) -> Result<String, Status> {
    let for_older_members = call.server().has_older_members().then(|| password.clone());
    let hash = call.server().hash_password(std::mem::take(password)).await.map_err(status)?;
    *password = for_older_members.unwrap_or_default();
    Ok(STANDARD.encode(hash))
}

fn header(call: Call<'_>) -> Option<ResponseHeader> {
    let mut header = None;
    fill_revision(call.server(), &mut header);
    header
}

/// Defines functions that propose a request and return only a header.
macro_rules! header_only {
    ($($name:ident: $field:ident, $request:ident, $response:ident;)*) => {$(
        pub(crate) async fn $name(
            call: Call<'_>,
            request: $request,
        ) -> Result<$response, Status> {
            let request = InternalRaftRequest { $field: Some(request), ..Default::default() };
            propose(call, request).await?;
            Ok($response { header: header(call) })
        }
    )*};
}

header_only! {
    auth_enable: auth_enable, AuthEnableRequest, AuthEnableResponse;
    auth_disable: auth_disable, AuthDisableRequest, AuthDisableResponse;
    user_delete: auth_user_delete, AuthUserDeleteRequest, AuthUserDeleteResponse;
    user_grant_role: auth_user_grant_role, AuthUserGrantRoleRequest, AuthUserGrantRoleResponse;
    user_revoke_role: auth_user_revoke_role, AuthUserRevokeRoleRequest, AuthUserRevokeRoleResponse;
    role_add: auth_role_add, AuthRoleAddRequest, AuthRoleAddResponse;
    role_delete: auth_role_delete, AuthRoleDeleteRequest, AuthRoleDeleteResponse;
    role_grant_permission:
        auth_role_grant_permission, AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse;
    role_revoke_permission:
        auth_role_revoke_permission, AuthRoleRevokePermissionRequest,
        AuthRoleRevokePermissionResponse;
}

/// Returns whether authentication is enabled, and the auth revision. Compat: as in etcd, the
/// request goes through the log although it changes nothing. If a member may run etcd 3.4, the
/// request is not proposed.
pub(crate) async fn auth_status(
    call: Call<'_>,
    request: AuthStatusRequest,
) -> Result<AuthStatusResponse, Status> {
    if call.server().has_older_members() {
        // Members of etcd 3.4 would panic at such an entry, so use a linearizable read instead.
        call.server().identify(&call.caller().credentials).await.map_err(status)?;
        call.server().linearizable().await.map_err(status)?;
    } else {
        let auth_status = Some(request);
        propose(call, InternalRaftRequest { auth_status, ..Default::default() }).await?;
    }
    let auth = call.server().auth();
    let (enabled, auth_revision) = (auth.is_enabled(), auth.revision());
    Ok(AuthStatusResponse { header: header(call), enabled, auth_revision })
}

pub(crate) async fn authenticate(
    call: Call<'_>,
    AuthenticateRequest { name, password }: AuthenticateRequest,
) -> Result<AuthenticateResponse, Status> {
    let token = call.server().log_in(&name, password).await.map_err(status)?;
    Ok(AuthenticateResponse { header: header(call), token })
}

pub(crate) async fn user_add(
    call: Call<'_>,
    mut request: AuthUserAddRequest,
) -> Result<AuthUserAddResponse, Status> {
    if !request.options.is_some_and(|options| options.no_password) {
        request.hashed_password = take_password_hash(call, &mut request.password).await?;
    }
    propose(call, InternalRaftRequest { auth_user_add: Some(request), ..Default::default() })
        .await?;
    Ok(AuthUserAddResponse { header: header(call) })
}

pub(crate) async fn user_get(
    call: Call<'_>,
    request: AuthUserGetRequest,
) -> Result<AuthUserGetResponse, Status> {
    let auth_user_get = Some(request.clone());
    propose(call, InternalRaftRequest { auth_user_get, ..Default::default() }).await?;
    Ok(AuthUserGetResponse { header: header(call), ..call.server().auth().user_get(&request)? })
}

pub(crate) async fn user_list(
    call: Call<'_>,
    request: AuthUserListRequest,
) -> Result<AuthUserListResponse, Status> {
    propose(call, InternalRaftRequest { auth_user_list: Some(request), ..Default::default() })
        .await?;
    Ok(AuthUserListResponse { header: header(call), ..call.server().auth().user_list() })
}

pub(crate) async fn user_change_password(
    call: Call<'_>,
    mut request: AuthUserChangePasswordRequest,
) -> Result<AuthUserChangePasswordResponse, Status> {
    if !request.password.is_empty() {
        request.hashed_password = take_password_hash(call, &mut request.password).await?;
    }
    let auth_user_change_password = Some(request);
    propose(call, InternalRaftRequest { auth_user_change_password, ..Default::default() }).await?;
    Ok(AuthUserChangePasswordResponse { header: header(call) })
}

pub(crate) async fn role_get(
    call: Call<'_>,
    request: AuthRoleGetRequest,
) -> Result<AuthRoleGetResponse, Status> {
    let auth_role_get = Some(request.clone());
    propose(call, InternalRaftRequest { auth_role_get, ..Default::default() }).await?;
    Ok(AuthRoleGetResponse { header: header(call), ..call.server().auth().role_get(&request)? })
}

pub(crate) async fn role_list(
    call: Call<'_>,
    request: AuthRoleListRequest,
) -> Result<AuthRoleListResponse, Status> {
    propose(call, InternalRaftRequest { auth_role_list: Some(request), ..Default::default() })
        .await?;
    Ok(AuthRoleListResponse { header: header(call), ..call.server().auth().role_list() })
}
