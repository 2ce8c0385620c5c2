//! Calls that manage users, roles and permissions.

use crate::method::Method;
use crate::{Client, IntoBytes, Result};
use api::authpb::{Permission, UserAddOptions, permission};
use api::etcdserverpb as pb;

/// Defines methods of [`Client`]. Each sends the message `$request` to the gRPC method `$rpc` of etcd's `Auth` service,
/// and returns a response of type `$response`.
///
/// `$retry` selects the retry policy. A `repeatable` call is retried if a member is unavailable, even if that member
/// may have processed it. A `not_repeatable` call is retried only if it certainly had no effect.
macro_rules! calls {
    ($(
        $(#[$doc:meta])* $name:ident($($arg:ident: $type:ty),*) $retry:ident $rpc:literal
        $request:expr => $response:ident;
    )*) => {
        impl Client {
            $(
                $(#[$doc])*
                ///
                /// # Errors
                /// [`Error::Refused`](crate::Error::Refused) with etcd's reason if the server rejects the request, and
                /// other errors if the call fails or times out.
                pub async fn $name(&self $(, $arg: $type)*) -> Result<pb::$response> {
                    const METHOD: Method = Method::$retry(concat!("/etcdserverpb.Auth/", $rpc));
                    self.caller().unary(METHOD, &$request).await
                }
            )*
        }
    };
}

calls! {
    /// Enables authentication. The user `root` with the role `root` must exist.
    auth_enable() not_repeatable "AuthEnable" pb::AuthEnableRequest {} => AuthEnableResponse;
    /// Disables authentication. Every client then has all permissions.
    auth_disable() not_repeatable "AuthDisable" pb::AuthDisableRequest {} => AuthDisableResponse;
    /// Returns whether authentication is enabled.
    auth_status() repeatable "AuthStatus" pb::AuthStatusRequest {} => AuthStatusResponse;
    /// Requests a token for a user. A client with [`Config::user`](crate::Config::user) does this automatically.
    authenticate(name: &str, password: &str) repeatable "Authenticate"
        pb::AuthenticateRequest { name: name.to_owned(), password: password.to_owned() } => AuthenticateResponse;
    /// Adds a user.
    user_add(name: &str, password: &str) not_repeatable "UserAdd"
        pb::AuthUserAddRequest {
            name: name.to_owned(),
            password: password.to_owned(),
            options: Some(UserAddOptions { no_password: false }),
            ..Default::default()
        } => AuthUserAddResponse;
    /// Adds a user without a password, who can authenticate only with the common name of a client certificate.
    user_add_without_password(name: &str) not_repeatable "UserAdd"
        pb::AuthUserAddRequest {
            name: name.to_owned(),
            options: Some(UserAddOptions { no_password: true }),
            ..Default::default()
        } => AuthUserAddResponse;
    /// Returns the roles of a user.
    user_get(name: &str) repeatable "UserGet" pb::AuthUserGetRequest { name: name.to_owned() } => AuthUserGetResponse;
    /// Returns all users.
    user_list() repeatable "UserList" pb::AuthUserListRequest {} => AuthUserListResponse;
    /// Deletes a user.
    user_delete(name: &str) not_repeatable "UserDelete"
        pb::AuthUserDeleteRequest { name: name.to_owned() } => AuthUserDeleteResponse;
    /// Changes the password of a user.
    user_change_password(name: &str, password: &str) not_repeatable "UserChangePassword"
        pb::AuthUserChangePasswordRequest {
            name: name.to_owned(),
            password: password.to_owned(),
            ..Default::default()
        } => AuthUserChangePasswordResponse;
    /// Grants a role to a user.
    user_grant_role(user: &str, role: &str) not_repeatable "UserGrantRole"
        pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() } => AuthUserGrantRoleResponse;
    /// Revokes a role from a user.
    user_revoke_role(user: &str, role: &str) not_repeatable "UserRevokeRole"
        pb::AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() } => AuthUserRevokeRoleResponse;
    /// Adds a role without permissions.
    role_add(name: &str) not_repeatable "RoleAdd"
        pb::AuthRoleAddRequest { name: name.to_owned() } => AuthRoleAddResponse;
    /// Returns the permissions of a role.
    role_get(role: &str) repeatable "RoleGet" pb::AuthRoleGetRequest { role: role.to_owned() } => AuthRoleGetResponse;
    /// Returns all roles.
    role_list() repeatable "RoleList" pb::AuthRoleListRequest {} => AuthRoleListResponse;
    /// Deletes a role, and revokes it from all users.
    role_delete(role: &str) not_repeatable "RoleDelete"
        pb::AuthRoleDeleteRequest { role: role.to_owned() } => AuthRoleDeleteResponse;
    /// Grants a role the permission to read or write `key`, or the keys from `key` up to but excluding `range_end` if
    /// that is not empty.
    role_grant_permission(
        role: &str,
        kind: permission::Type,
        key: impl IntoBytes,
        range_end: impl IntoBytes
    ) not_repeatable "RoleGrantPermission"
        pb::AuthRoleGrantPermissionRequest {
            name: role.to_owned(),
            perm: Some(Permission {
                perm_type: kind.into(),
                key: key.into_bytes().into(),
                range_end: range_end.into_bytes().into(),
            }),
        } => AuthRoleGrantPermissionResponse;
    /// Revokes the permission for a key or a range from a role.
    role_revoke_permission(role: &str, key: impl IntoBytes, range_end: impl IntoBytes)
        not_repeatable "RoleRevokePermission"
        pb::AuthRoleRevokePermissionRequest {
            role: role.to_owned(),
            key: key.into_bytes().into(),
            range_end: range_end.into_bytes().into(),
        } => AuthRoleRevokePermissionResponse;
}
