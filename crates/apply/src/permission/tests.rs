//! Tests of requests that change users and roles, and of the permission checks for the requests that users send.

use crate::StateMachine;
use crate::testing::machine;
use api::Error;
use api::authpb::{Permission, UserAddOptions, permission::Type};
use api::etcdserverpb::*;
use backend::Bucket;
use prost::Message as _;

/// Applies a request as `user`, with the current auth revision in its header. An empty name means no user.
pub(super) fn apply(
    machine: &mut StateMachine,
    user: &str,
    request: InternalRaftRequest,
) -> Result<(), Error> {
    let auth_revision = if user.is_empty() { 0 } else { machine.auth().revision() };
    let header = RequestHeader { id: 7, username: user.to_owned(), auth_revision };
    machine.apply_request(&InternalRaftRequest { header: Some(header), ..request }).reply.map(drop)
}

macro_rules! request {
    ($field:ident: $request:expr) => {
        InternalRaftRequest { $field: Some($request), ..InternalRaftRequest::default() }
    };
}
pub(super) use request;

pub(super) fn add_user(name: &str) -> InternalRaftRequest {
    // The base64 encoding of "hash".
    let hashed_password = "aGFzaA==".to_owned();
    let name = name.to_owned();
    request!(auth_user_add: AuthUserAddRequest { name, hashed_password, ..Default::default() })
}

pub(super) fn grant_role(user: &str, role: &str) -> InternalRaftRequest {
    let (user, role) = (user.to_owned(), role.to_owned());
    request!(auth_user_grant_role: AuthUserGrantRoleRequest { user, role })
}

/// Returns the request that grants `role` a permission for the keys in `[key, end)`, or only for `key` if `end` is
/// empty.
pub(super) fn permit(
    role: &str,
    kind: Type,
    key: &'static str,
    end: &'static str,
) -> InternalRaftRequest {
    let perm_type = kind.into();
    let perm = Some(Permission { perm_type, key: key.into(), range_end: end.into() });
    let name = role.to_owned();
    request!(auth_role_grant_permission: AuthRoleGrantPermissionRequest { name, perm })
}

/// Returns a put. `lease` is 0 for no lease.
pub(super) fn put(key: &'static str, lease: i64) -> InternalRaftRequest {
    request!(put: PutRequest { key: key.into(), lease, ..Default::default() })
}

/// Returns a state machine with authentication enabled, the user `root`, and the user `guest` with the role `guests`.
/// `requests` are applied just before authentication is enabled.
pub(super) fn with_guest(requests: impl IntoIterator<Item = InternalRaftRequest>) -> StateMachine {
    let mut machine = machine();
    let role = AuthRoleAddRequest { name: "guests".to_owned() };
    let users = [
        add_user("root"),
        grant_role("root", "root"),
        add_user("guest"),
        request!(auth_role_add: role),
        grant_role("guest", "guests"),
    ];
    let enable = request!(auth_enable: AuthEnableRequest {});
    for request in users.into_iter().chain(requests).chain([enable]) {
        apply(&mut machine, "", request).unwrap();
    }
    assert!(machine.auth().is_enabled());
    machine
}

/// Returns the request that permits the guest to write, but not to read, the keys in `[g, h)`.
fn permit_writing_g() -> [InternalRaftRequest; 1] {
    [permit("guests", Type::Write, "g", "h")]
}

#[test]
fn users_and_roles_are_stored_in_etcds_format() {
    let machine = with_guest(permit_writing_g());
    let stored = |bucket, key: &str| machine.store.buckets().get(bucket, key.as_bytes()).unwrap();
    // Name, password hash, role, and empty options.
    assert_eq!(
        stored(Bucket::AuthUsers, "guest"),
        b"\n\x05guest\x12\x04hash\x1a\x06guests\"\0".as_slice()
    );
    // Name, and one permission: type 1 (write), key, and range end.
    assert_eq!(
        stored(Bucket::AuthRoles, "guests"),
        b"\n\x06guests\x12\x08\x08\x01\x12\x01g\x1a\x01h".as_slice()
    );
    assert_eq!(stored(Bucket::Auth, "authEnabled"), [1].as_slice());
    // The auth revision starts at 1, and the setup has six changes of users and roles. Enabling authentication does not
    // change the revision.
    assert_eq!(stored(Bucket::Auth, "authRevision"), 7u64.to_be_bytes().as_slice());
}

#[test]
fn rejected_requests_change_nothing() {
    let mut machine = with_guest(permit_writing_g());
    apply(&mut machine, "root", put("a", 0)).unwrap();
    apply(&mut machine, "guest", put("g/1", 0)).unwrap();
    let revision = machine.mvcc().revision();
    for (user, request, error) in [
        ("", put("g/1", 0), Error::UserEmpty),
        ("nobody", put("g/1", 0), Error::PermissionDenied),
        ("guest", put("a", 0), Error::PermissionDenied),
        ("guest", add_user("other"), Error::PermissionDenied),
        ("", request!(auth_disable: AuthDisableRequest {}), Error::UserEmpty),
    ] {
        assert_eq!(apply(&mut machine, user, request), Err(error), "{user}");
    }
    // Both branches of a transaction are checked, and its compares need read permission.
    let write = |key: &'static str| RequestOp {
        request: Some(request_op::Request::RequestPut(PutRequest {
            key: key.into(),
            ..PutRequest::default()
        })),
    };
    let txn =
        TxnRequest { success: vec![write("g/1")], failure: vec![write("a")], compare: vec![] };
    let rejected = apply(&mut machine, "guest", request!(txn: txn.clone()));
    assert_eq!(rejected, Err(Error::PermissionDenied));
    let compare = vec![Compare { key: "g/1".into(), ..Compare::default() }];
    let with_compare = TxnRequest { compare, failure: vec![], ..txn };
    let rejected = apply(&mut machine, "guest", request!(txn: with_compare));
    assert_eq!(rejected, Err(Error::PermissionDenied));
    assert_eq!(machine.mvcc().revision(), revision);

    // The current auth revision is 7, so even root's request with revision 6 is rejected.
    let header = Some(RequestHeader { id: 7, username: "root".to_owned(), auth_revision: 6 });
    let outdated = machine.apply_request(&InternalRaftRequest { header, ..put("a", 0) });
    assert_eq!(outdated.reply, Err(Error::AuthOldRevision));
}

#[test]
fn using_or_revoking_a_lease_needs_write_permission_for_all_its_keys() {
    let mut machine = with_guest(permit_writing_g());
    // Granting a lease needs no permission.
    apply(&mut machine, "", request!(lease_grant: LeaseGrantRequest { ttl: 60, id: 5 })).unwrap();
    apply(&mut machine, "guest", put("g/1", 5)).unwrap();
    apply(&mut machine, "root", put("a", 5)).unwrap();
    let denied = Err(Error::PermissionDenied);
    assert_eq!(apply(&mut machine, "guest", put("g/2", 5)), denied);
    let revoke = request!(lease_revoke: LeaseRevokeRequest { id: 5 });
    assert_eq!(apply(&mut machine, "guest", revoke.clone()), denied);
    apply(&mut machine, "root", revoke).unwrap();
}

#[test]
fn each_lease_of_a_transaction_is_checked() {
    let mut machine = with_guest(permit_writing_g());
    // The guest may write all keys of the lease 5, but not those of the lease 6.
    for (id, key) in [(5, "g1"), (6, "x")] {
        let grant_lease = request!(lease_grant: LeaseGrantRequest { ttl: 60, id });
        apply(&mut machine, "root", grant_lease).unwrap();
        apply(&mut machine, "root", put(key, id)).unwrap();
    }
    let txn = |leases: &[i64]| {
        let puts = leases.iter().map(|&lease| {
            let put = PutRequest { key: "g2".into(), lease, ..Default::default() };
            RequestOp { request: Some(request_op::Request::RequestPut(put)) }
        });
        // The failure branch is checked but not executed, so the keys of the leases do not change.
        request!(txn: TxnRequest { failure: puts.collect(), ..Default::default() })
    };
    // 0 means no lease. The check must not stop at such a put, or at a lease that it has already checked.
    assert_eq!(apply(&mut machine, "guest", txn(&[5, 0, 5])), Ok(()));
    assert_eq!(apply(&mut machine, "guest", txn(&[5, 0, 5, 6])), Err(Error::PermissionDenied));
}

#[test]
fn disabled_authentication_permits_everything() {
    let mut machine = with_guest(permit_writing_g());
    apply(&mut machine, "root", request!(auth_disable: AuthDisableRequest {})).unwrap();
    // Unlike enabling, disabling increases the auth revision, which was 7.
    assert_eq!((machine.auth().is_enabled(), machine.auth().revision()), (false, 8));
    apply(&mut machine, "", put("a", 0)).unwrap();
}

#[test]
fn a_deleted_role_is_removed_from_its_users() {
    let mut machine = with_guest(permit_writing_g());
    let delete = AuthRoleDeleteRequest { role: "guests".to_owned() };
    apply(&mut machine, "root", request!(auth_role_delete: delete)).unwrap();
    assert_eq!(apply(&mut machine, "guest", put("g/1", 0)), Err(Error::PermissionDenied));
    let users = machine.store.buckets().bucket(Bucket::AuthUsers);
    let guest = api::authpb::User::decode(users[&b"guest"[..]].clone()).unwrap();
    assert_eq!(guest.roles, [""; 0]);
}

#[test]
fn invalid_changes_of_users_are_rejected() {
    let mut machine = machine();
    let mut rejected = |request| apply(&mut machine, "", request).unwrap_err();
    let enable = request!(auth_enable: AuthEnableRequest {});
    assert_eq!(rejected(enable.clone()), Error::RootUserNotExist);
    assert_eq!(rejected(add_user("")), Error::UserEmpty);
    assert_eq!(rejected(grant_role("root", "root")), Error::UserNotFound);
    assert_eq!(rejected(permit("none", Type::Read, "a", "")), Error::RoleNotFound);
    // A range that ends before its first key is rejected before the role is looked up.
    assert_eq!(rejected(permit("none", Type::Read, "b", "a")), Error::InvalidAuthMgmt);
    let options = Some(UserAddOptions { no_password: true });
    let root = AuthUserAddRequest { name: "root".to_owned(), options, ..Default::default() };
    apply(&mut machine, "", request!(auth_user_add: root)).unwrap();
    let mut rejected = |request| apply(&mut machine, "", request).unwrap_err();
    assert_eq!(rejected(add_user("root")), Error::UserAlreadyExist);
    assert_eq!(rejected(enable), Error::RootRoleNotExist);
    assert_eq!(rejected(grant_role("root", "none")), Error::RoleNotFound);
    // The auth revision starts at 1, and only the addition of root has succeeded.
    assert_eq!(machine.auth().revision(), 2);
}

#[test]
fn an_empty_operation_in_a_transaction_needs_no_permission() {
    let mut machine = with_guest(permit_writing_g());
    let empty = TxnRequest { success: vec![RequestOp { request: None }], ..Default::default() };
    assert_eq!(apply(&mut machine, "guest", request!(txn: empty)), Ok(()));
}

#[test]
fn auth_management_requests_of_a_non_root_user_are_denied() {
    let mut machine = with_guest(permit_writing_g());
    let requests = [
        request!(auth_enable: Default::default()),
        request!(auth_disable: Default::default()),
        request!(auth_user_add: Default::default()),
        request!(auth_user_delete: Default::default()),
        request!(auth_user_change_password: Default::default()),
        request!(auth_user_grant_role: Default::default()),
        request!(auth_user_revoke_role: Default::default()),
        request!(auth_user_list: Default::default()),
        request!(auth_role_add: Default::default()),
        request!(auth_role_delete: Default::default()),
        request!(auth_role_grant_permission: Default::default()),
        request!(auth_role_revoke_permission: Default::default()),
        request!(auth_role_list: Default::default()),
    ];
    for request in requests {
        let result = apply(&mut machine, "guest", request.clone());
        assert_eq!(result, Err(Error::PermissionDenied), "{request:?}");
    }
}
