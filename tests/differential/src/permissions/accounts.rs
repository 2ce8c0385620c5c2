//! Requests for users and roles, with the requests that undo them.

use super::row::{Row, encoded};
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb::*;

/// The name of a user and of a role that requests can change.
pub(super) const SPARE: &str = "spare";

pub(super) fn rows() -> Vec<Row> {
    let mut rows = switches();
    rows.extend(users());
    rows.extend(roles());
    rows
}

/// Requests that enable, disable or use authentication. `TestServer::set_authentication` restores the state after
/// them.
fn switches() -> Vec<Row> {
    let logins = [("both", "secret"), ("both", "wrong"), ("both", ""), ("unknown", "secret")];
    let logins = logins.into_iter().chain([("", ""), ("locked", "secret")]);
    let logins = logins.map(|(name, password)| AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    });
    vec![
        Row::new::<_, AuthEnableResponse>("/etcdserverpb.Auth/AuthEnable", [AuthEnableRequest {}]),
        Row::new::<_, AuthDisableResponse>(
            "/etcdserverpb.Auth/AuthDisable",
            [AuthDisableRequest {}],
        ),
        Row::new::<_, AuthStatusResponse>("/etcdserverpb.Auth/AuthStatus", [AuthStatusRequest {}]),
        Row::masked(
            "/etcdserverpb.Auth/Authenticate",
            logins,
            // The letters are random, and the number after them is the index of a log entry.
            |login: &mut AuthenticateResponse| {
                let letters = login.token.split('.').next().unwrap_or_default().len();
                login.token = format!("{letters} letters");
            },
        ),
    ]
}

fn users() -> Vec<Row> {
    let add = |name: &str, password: &str, no_password| AuthUserAddRequest {
        name: name.to_owned(),
        password: password.to_owned(),
        options: Some(UserAddOptions { no_password }),
        ..AuthUserAddRequest::default()
    };
    let change = |name: &str, password: &str| AuthUserChangePasswordRequest {
        name: name.to_owned(),
        password: password.to_owned(),
        ..AuthUserChangePasswordRequest::default()
    };
    let delete = |name: &str| AuthUserDeleteRequest { name: name.to_owned() };
    let grant = |user: &str, role: &str| AuthUserGrantRoleRequest {
        user: user.to_owned(),
        role: role.to_owned(),
    };
    let revoke = |name: &str, role: &str| AuthUserRevokeRoleRequest {
        name: name.to_owned(),
        role: role.to_owned(),
    };
    let long = "x".repeat(73);
    let adds = [
        add("new", "secret", false),
        add("new", "", true),
        add(SPARE, "secret", false),
        add("", "secret", false),
        add("new", &long, false),
    ];
    // While authentication is disabled, root can be changed like any other user.
    let grant_back = [
        ("/etcdserverpb.Auth/UserGrantRole", encoded(&grant(SPARE, SPARE))),
        ("/etcdserverpb.Auth/UserGrantRole", encoded(&grant("root", "root"))),
    ];
    let add_back = [SPARE, "root"]
        .map(|name| ("/etcdserverpb.Auth/UserAdd", encoded(&add(name, "secret", false))));
    vec![
        Row::new::<_, AuthUserAddResponse>("/etcdserverpb.Auth/UserAdd", adds)
            .undone_by([("/etcdserverpb.Auth/UserDelete", encoded(&delete("new")))]),
        Row::new::<_, AuthUserGetResponse>(
            "/etcdserverpb.Auth/UserGet",
            ["both", "reader", "root", "unknown", ""]
                .map(|name| AuthUserGetRequest { name: name.to_owned() }),
        ),
        Row::new::<_, AuthUserListResponse>(
            "/etcdserverpb.Auth/UserList",
            [AuthUserListRequest {}],
        ),
        Row::new::<_, AuthUserDeleteResponse>(
            "/etcdserverpb.Auth/UserDelete",
            [SPARE, "root", "unknown"].map(delete),
        )
        .undone_by(add_back.into_iter().chain(grant_back.clone())),
        Row::new::<_, AuthUserChangePasswordResponse>(
            "/etcdserverpb.Auth/UserChangePassword",
            [
                change(SPARE, "other"),
                change(SPARE, ""),
                change("unknown", "other"),
                change("locked", "other"),
                change(SPARE, &long),
            ],
        ),
        Row::new::<_, AuthUserGrantRoleResponse>(
            "/etcdserverpb.Auth/UserGrantRole",
            [grant(SPARE, "reader"), grant("unknown", "reader"), grant(SPARE, "unknown")],
        )
        .undone_by([("/etcdserverpb.Auth/UserRevokeRole", encoded(&revoke(SPARE, "reader")))]),
        Row::new::<_, AuthUserRevokeRoleResponse>(
            "/etcdserverpb.Auth/UserRevokeRole",
            [revoke(SPARE, SPARE), revoke(SPARE, "unknown"), revoke("root", "root")],
        )
        .undone_by(grant_back),
    ]
}

fn roles() -> Vec<Row> {
    let add = |name: &str| AuthRoleAddRequest { name: name.to_owned() };
    let delete = |role: &str| AuthRoleDeleteRequest { role: role.to_owned() };
    let permission = |key: &'static str, range_end: &'static str| Permission {
        perm_type: 2,
        key: key.into(),
        range_end: range_end.into(),
    };
    let grant = |name: &str, perm| AuthRoleGrantPermissionRequest { name: name.to_owned(), perm };
    let revoke = |role: &str, key: &'static str| AuthRoleRevokePermissionRequest {
        role: role.to_owned(),
        key: key.into(),
        range_end: "".into(),
    };
    let grant_kept = encoded(&grant(SPARE, Some(permission("kept", ""))));
    let grants = [
        grant(SPARE, Some(permission("new", ""))),
        grant(SPARE, Some(permission("b", "a"))),
        grant(SPARE, Some(permission("", ""))),
        grant(SPARE, None),
        grant("unknown", Some(permission("new", ""))),
    ];
    vec![
        Row::new::<_, AuthRoleAddResponse>(
            "/etcdserverpb.Auth/RoleAdd",
            ["new", SPARE, ""].map(add),
        )
        .undone_by([("/etcdserverpb.Auth/RoleDelete", encoded(&delete("new")))]),
        Row::new::<_, AuthRoleGetResponse>(
            "/etcdserverpb.Auth/RoleGet",
            ["both", "reader", "root", "unknown", ""]
                .map(|role| AuthRoleGetRequest { role: role.to_owned() }),
        ),
        Row::new::<_, AuthRoleListResponse>(
            "/etcdserverpb.Auth/RoleList",
            [AuthRoleListRequest {}],
        ),
        Row::new::<_, AuthRoleDeleteResponse>(
            "/etcdserverpb.Auth/RoleDelete",
            [SPARE, "root", "unknown"].map(delete),
        )
        .undone_by([
            ("/etcdserverpb.Auth/RoleAdd", encoded(&add(SPARE))),
            ("/etcdserverpb.Auth/RoleGrantPermission", grant_kept.clone()),
            (
                "/etcdserverpb.Auth/UserGrantRole",
                encoded(&AuthUserGrantRoleRequest {
                    user: SPARE.to_owned(),
                    role: SPARE.to_owned(),
                }),
            ),
        ]),
        Row::new::<_, AuthRoleGrantPermissionResponse>(
            "/etcdserverpb.Auth/RoleGrantPermission",
            grants,
        )
        .undone_by([("/etcdserverpb.Auth/RoleRevokePermission", encoded(&revoke(SPARE, "new")))]),
        Row::new::<_, AuthRoleRevokePermissionResponse>(
            "/etcdserverpb.Auth/RoleRevokePermission",
            [revoke(SPARE, "kept"), revoke(SPARE, "new"), revoke("unknown", "kept")],
        )
        .undone_by([("/etcdserverpb.Auth/RoleGrantPermission", grant_kept)]),
    ]
}
