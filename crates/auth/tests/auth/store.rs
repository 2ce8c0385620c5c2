//! Tests of users, roles and permissions, in memory and in etcd's stored format.

use api::Error;
use api::authpb::permission::Type;
use api::authpb::{Permission, User, UserAddOptions};
use api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
};
use backend::{Bucket, Options, Store, open};
use bytes::Bytes;
use prost::Message as _;
use quorate_auth::{AuthInfo, AuthStore, NAME_BYTES_MAX, check_name_length};
use std::path::Path;
use std::sync::Arc;
use vfs::MemFs;

/// A store, and the users and roles in it.
struct Cluster {
    store: Store,
    auth: AuthStore,
}

impl Cluster {
    fn new() -> Self {
        let opened = open(Arc::new(MemFs::new()), Path::new("/db"), Options::default())
            .expect("an empty store");
        let auth = AuthStore::load(opened.store.buckets()).expect("an empty store");
        Self { store: opened.store, auth }
    }

    fn add(&mut self, name: &str) -> Result<(), Error> {
        let options = Some(UserAddOptions { no_password: true });
        let request = AuthUserAddRequest { name: name.into(), options, ..Default::default() };
        self.auth.user_add(&mut self.store, &request)
    }

    fn add_role(&mut self, name: &str) -> Result<(), Error> {
        self.auth.role_add(&mut self.store, &AuthRoleAddRequest { name: name.into() })
    }

    fn grant(&mut self, user: &str, role: &str) -> Result<(), Error> {
        let request = AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
        self.auth.user_grant_role(&mut self.store, &request)
    }

    fn permit(&mut self, role: &str, kind: Type, key: &str, range_end: &str) -> Result<(), Error> {
        let perm = Some(permission(kind, key, range_end));
        let request = AuthRoleGrantPermissionRequest { name: role.into(), perm };
        self.auth.role_grant_permission(&mut self.store, &request)
    }

    /// Returns a cluster with authentication enabled, the user root, and the user ann with the role reader.
    fn with_ann() -> Self {
        let mut cluster = Self::new();
        for (user, role) in [("root", "root"), ("ann", "reader")] {
            cluster.add(user).expect("it is new");
            cluster.add_role(role).expect("it is new");
            cluster.grant(user, role).expect("it is new");
        }
        cluster.auth.enable(&mut cluster.store).expect("it is new");
        cluster
    }

    fn auth_info(&self, username: &'static str) -> AuthInfo<'static> {
        AuthInfo { username, revision: self.auth.revision() }
    }
}

fn permission(kind: Type, key: &str, range_end: &str) -> Permission {
    let (key, range_end) = (bytes(key), bytes(range_end));
    Permission { perm_type: kind as i32, key, range_end }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

#[test]
fn changes_increase_the_revision_and_rejections_do_not() {
    let mut cluster = Cluster::new();
    assert_eq!((cluster.auth.is_enabled(), cluster.auth.revision()), (false, 1));
    assert_eq!(cluster.auth.enable(&mut cluster.store), Err(Error::RootUserNotExist));
    assert_eq!(cluster.add(""), Err(Error::UserEmpty));
    assert_eq!(cluster.add("root"), Ok(()));
    assert_eq!(cluster.add("root"), Err(Error::UserAlreadyExist));
    assert_eq!(cluster.auth.enable(&mut cluster.store), Err(Error::RootRoleNotExist));
    assert_eq!(cluster.auth.revision(), 2);
    // Only the role root need not exist. Granting a role twice changes nothing.
    assert_eq!(cluster.grant("root", "root"), Ok(()));
    assert_eq!(cluster.grant("root", "root"), Ok(()));
    assert_eq!(cluster.grant("root", "other"), Err(Error::RoleNotFound));
    assert_eq!(cluster.auth.revision(), 3);
    // Enabling authentication does not change the revision, disabling it does.
    assert_eq!(cluster.auth.enable(&mut cluster.store), Ok(()));
    assert_eq!(cluster.auth.revision(), 3);
    cluster.auth.disable(&mut cluster.store);
    cluster.auth.disable(&mut cluster.store);
    assert_eq!(cluster.auth.revision(), 4);
}

#[test]
fn applied_names_can_be_as_long_as_a_key_of_the_store() {
    let mut cluster = Cluster::new();
    let longest = "n".repeat(65_535);
    assert_eq!(cluster.add(&longest), Ok(()));
    assert_eq!(cluster.add_role(&longest), Ok(()));
    assert_eq!(cluster.grant(&longest, &longest), Ok(()));
    let revision = cluster.auth.revision();
    let too_long = format!("{longest}n");
    assert_eq!(cluster.add(&too_long), Err(Error::RequestTooLarge));
    assert_eq!(cluster.add_role(&too_long), Err(Error::RequestTooLarge));
    // Other requests with such a name cannot store it.
    assert_eq!(cluster.grant(&too_long, "root"), Err(Error::UserNotFound));
    assert_eq!(cluster.grant(&longest, &too_long), Err(Error::RoleNotFound));
    assert_eq!(cluster.auth.revision(), revision);
}

#[test]
fn proposed_names_can_be_as_long_as_a_key_of_an_etcd_database() {
    let longest = "n".repeat(NAME_BYTES_MAX);
    assert_eq!(check_name_length(&longest), Ok(()));
    assert_eq!(check_name_length(&format!("{longest}n")), Err(Error::RequestTooLarge));
}

#[test]
fn root_cannot_be_removed_while_authentication_is_enabled() {
    let mut cluster = Cluster::with_ann();
    let Cluster { store, auth } = &mut cluster;
    let name = || "root".to_owned();
    let rejected = Err(Error::InvalidAuthMgmt);
    assert_eq!(auth.user_delete(store, &AuthUserDeleteRequest { name: name() }), rejected);
    assert_eq!(auth.role_delete(store, &AuthRoleDeleteRequest { role: name() }), rejected);
    let revoke = AuthUserRevokeRoleRequest { name: name(), role: name() };
    assert_eq!(auth.user_revoke_role(store, &revoke), rejected);
    auth.disable(store);
    assert_eq!(auth.user_revoke_role(store, &revoke), Ok(()));
    assert_eq!(auth.user_revoke_role(store, &revoke), Err(Error::RoleNotGranted));
}

#[test]
fn a_range_needs_permissions_for_all_keys() {
    let mut cluster = Cluster::with_ann();
    cluster.permit("reader", Type::Read, "a", "c").unwrap();
    cluster.permit("reader", Type::Readwrite, "c", "e").unwrap();
    let (auth_info, auth) = (cluster.auth_info("ann"), &cluster.auth);
    assert_eq!(auth.check_read(auth_info, &bytes("a"), &bytes("e")), Ok(()));
    assert_eq!(auth.check_read(auth_info, &bytes("a"), &bytes("f")), Err(Error::PermissionDenied));
    assert_eq!(auth.check_write(auth_info, &bytes("a"), &bytes("")), Err(Error::PermissionDenied));
    assert_eq!(auth.check_write(auth_info, &bytes("d"), &bytes("")), Ok(()));
    assert_eq!(auth.check_admin(auth_info), Err(Error::PermissionDenied));
    assert_eq!(auth.check_admin(cluster.auth_info("root")), Ok(()));
    assert_eq!(auth.check_admin(cluster.auth_info("bob")), Err(Error::UserNotFound));
    assert_eq!(auth.check_admin(AuthInfo::default()), Err(Error::UserEmpty));
    assert_eq!(auth.check_read(cluster.auth_info("root"), &bytes("z"), &bytes("\0")), Ok(()));
    assert_eq!(
        auth.check_read(cluster.auth_info("bob"), &bytes("a"), &bytes("")),
        Err(Error::PermissionDenied)
    );
    assert_eq!(
        auth.check_read(AuthInfo::default(), &bytes("a"), &bytes("")),
        Err(Error::UserEmpty)
    );
    cluster.add_role("new").unwrap();
    assert_eq!(
        cluster.auth.check_read(auth_info, &bytes("a"), &bytes("")),
        Err(Error::AuthOldRevision)
    );
}

#[test]
fn a_deleted_role_permits_nothing() {
    let mut cluster = Cluster::with_ann();
    cluster.permit("reader", Type::Read, "a", "\0").unwrap();
    let (key, one) = (bytes("b"), bytes(""));
    assert_eq!(cluster.auth.check_read(cluster.auth_info("ann"), &key, &one), Ok(()));
    let revoke = |range_end: &str| AuthRoleRevokePermissionRequest {
        role: "reader".into(),
        key: bytes("a"),
        range_end: bytes(range_end),
    };
    let Cluster { store, auth } = &mut cluster;
    assert_eq!(auth.role_revoke_permission(store, &revoke("")), Err(Error::PermissionNotGranted));
    assert_eq!(auth.role_revoke_permission(store, &revoke("\0")), Ok(()));
    let denied = Err(Error::PermissionDenied);
    assert_eq!(cluster.auth.check_read(cluster.auth_info("ann"), &key, &one), denied);
    cluster.permit("reader", Type::Read, "a", "\0").unwrap();
    let delete = AuthRoleDeleteRequest { role: "reader".into() };
    cluster.auth.role_delete(&mut cluster.store, &delete).unwrap();
    assert_eq!(cluster.auth.check_read(cluster.auth_info("ann"), &key, &one), denied);
    assert!(cluster.auth.user("ann").unwrap().roles.is_empty());
}

/// etcd adds a permission again if it is not the first one that starts at its key.
#[test]
fn a_revocation_removes_all_copies_of_a_permission() {
    let mut cluster = Cluster::with_ann();
    for range_end in ["b", "d", "d", "d"] {
        cluster.permit("reader", Type::Read, "a", range_end).unwrap();
    }
    assert_eq!(cluster.auth.role("reader").unwrap().key_permission.len(), 4);
    let Cluster { store, auth } = &mut cluster;
    let (role, key, range_end) = ("reader".into(), bytes("a"), bytes("d"));
    let revoke = AuthRoleRevokePermissionRequest { role, key, range_end };
    assert_eq!(auth.role_revoke_permission(store, &revoke), Ok(()));
    assert_eq!(auth.role_revoke_permission(store, &revoke), Err(Error::PermissionNotGranted));
    let left = [permission(Type::Read, "a", "b")];
    assert_eq!(auth.role("reader").unwrap().key_permission, left);
    let read = |key| cluster.auth.check_read(cluster.auth_info("ann"), &bytes(key), &bytes(""));
    assert_eq!((read("a"), read("c")), (Ok(()), Err(Error::PermissionDenied)));
}

/// A signed token contains the revision of the member that issued it. Another member may not have applied it yet.
#[test]
fn only_tokens_of_earlier_revisions_are_outdated() {
    let mut cluster = Cluster::with_ann();
    cluster.permit("reader", Type::Readwrite, "a", "").unwrap();
    let (auth, current) = (&cluster.auth, cluster.auth.revision());
    for (revision, expected) in [
        (current - 1, Err(Error::AuthOldRevision)),
        (current, Ok(())),
        (current + 1, Ok(())),
        (current + 9, Ok(())),
    ] {
        let auth_info = AuthInfo { username: "ann", revision };
        assert_eq!(auth.check_read(auth_info, &bytes("a"), &bytes("")), expected, "{revision}");
        assert_eq!(auth.check_write(auth_info, &bytes("a"), &bytes("")), expected, "{revision}");
    }
}

#[test]
fn the_role_root_exists_only_after_it_was_added() {
    let mut cluster = Cluster::new();
    let get = AuthRoleGetRequest { role: "root".into() };
    assert_eq!(cluster.auth.role_get(&get), Err(Error::RoleNotFound));
    cluster.add_role("root").unwrap();
    assert!(cluster.auth.role_get(&get).is_ok());
    let delete = AuthRoleDeleteRequest { role: "root".into() };
    cluster.auth.role_delete(&mut cluster.store, &delete).unwrap();
    assert_eq!(cluster.auth.role_get(&get), Err(Error::RoleNotFound));
}

#[test]
fn a_repeated_grant_changes_the_type() {
    let mut cluster = Cluster::with_ann();
    for (key, range_end) in [("", ""), ("b", "a"), ("b", "b")] {
        let granted = cluster.permit("reader", Type::Read, key, range_end);
        assert_eq!(granted, Err(Error::InvalidAuthMgmt), "{key} {range_end}");
    }
    assert_eq!(cluster.permit("none", Type::Read, "a", ""), Err(Error::RoleNotFound));
    cluster.permit("reader", Type::Read, "b", "").unwrap();
    cluster.permit("reader", Type::Read, "a", "").unwrap();
    cluster.permit("reader", Type::Write, "b", "").unwrap();
    let get = |role: &str| AuthRoleGetRequest { role: role.into() };
    let expected = [permission(Type::Read, "a", ""), permission(Type::Write, "b", "")];
    assert_eq!(cluster.auth.role_get(&get("reader")).unwrap().perm, expected);
    let all = cluster.auth.role_get(&get("root")).unwrap().perm;
    assert_eq!(all, [permission(Type::Readwrite, "", "\0")]);
}

#[test]
fn permissions_with_equal_keys_have_the_order_of_gos_sort() {
    let mut cluster = Cluster::with_ann();
    for (range_end, key) in ('f'..='y').zip(["c", "b", "a"].into_iter().cycle()) {
        cluster.permit("reader", Type::Read, key, &range_end.to_string()).unwrap();
    }
    let permissions = &cluster.auth.role("reader").unwrap().key_permission;
    let ends: String = permissions.iter().map(|one| char::from(one.range_end[0])).collect();
    // The result of `sort.Sort` in `go1.26.8` after each permission. A stable sort has another one.
    assert_eq!(ends, "hknqtwvpjmgsyiloruxf");
}

#[test]
fn stored_users_equal_etcds() {
    let mut cluster = Cluster::with_ann();
    cluster.permit("reader", Type::Write, "a", "").unwrap();
    let hashed_password = "JDJhJDA0JA==".to_owned();
    let add = AuthUserAddRequest { name: "bob".into(), hashed_password, ..Default::default() };
    cluster.auth.user_add(&mut cluster.store, &add).unwrap();
    let buckets = cluster.store.buckets();
    assert_eq!(buckets.get(Bucket::Auth, b"authEnabled").unwrap().as_ref(), [1]);
    let revision = cluster.auth.revision().to_be_bytes();
    assert_eq!(buckets.get(Bucket::Auth, b"authRevision").unwrap().as_ref(), revision);
    // The options are stored, although they are empty.
    let bob = buckets.get(Bucket::AuthUsers, b"bob").unwrap();
    assert_eq!(bob.as_ref(), b"\x0a\x03bob\x12\x07$2a$04$\x22\x00");
    let again = AuthStore::load(buckets).unwrap();
    assert_eq!(again.revision(), cluster.auth.revision());
    assert_eq!(again.users().collect::<Vec<_>>(), ["ann", "bob", "root"]);
    assert_eq!(again.check_write(cluster.auth_info("ann"), &bytes("a"), &bytes("")), Ok(()));
    let password = "changed".to_owned();
    let change =
        AuthUserChangePasswordRequest { name: "bob".into(), password, ..Default::default() };
    cluster.auth.user_change_password(&mut cluster.store, &change).unwrap();
    assert_eq!(cluster.auth.check_password("bob", "changed"), Ok(()));
    assert_eq!(cluster.auth.check_password("bob", "else"), Err(Error::AuthFailed));
    assert_eq!(cluster.auth.check_password("ann", ""), Err(Error::NoPasswordUser));
}

#[test]
fn the_error_contains_the_damaged_entry() {
    let mut cluster = Cluster::new();
    for (bucket, key, valid) in [
        (Bucket::AuthUsers, "ann", User::default().encode_to_vec()),
        (Bucket::AuthRoles, "reader", Vec::new()),
        (Bucket::Auth, "authRevision", vec![0; 8]),
    ] {
        cluster.store.set(bucket, key.as_bytes(), &[0x0a]);
        let error = AuthStore::load(cluster.store.buckets()).unwrap_err();
        assert_eq!((error.bucket, error.key.as_ref()), (bucket.name(), key.as_bytes()));
        cluster.store.set(bucket, key.as_bytes(), &valid);
    }
    assert!(AuthStore::load(cluster.store.buckets()).is_ok());
}

/// A user and a role whose names are not valid UTF-8, as etcd before 3.7 accepts them.
#[test]
fn names_that_are_not_text_are_stored_with_their_bytes() {
    let mut cluster = Cluster::with_ann();
    let (user, role) = ("J\u{10fff6}rg", "\u{10ffff}");
    cluster.add(user).expect("it is new");
    cluster.add_role(role).expect("it is new");
    cluster.permit(role, Type::Read, "k", "").expect("the role exists");
    cluster.grant(user, role).expect("both exist");
    let stored = |cluster: &Cluster, bucket| -> Vec<Bytes> {
        cluster.store.buckets().bucket(bucket).keys().cloned().collect()
    };
    assert_eq!(stored(&cluster, Bucket::AuthUsers), [&b"J\xf6rg"[..], b"ann", b"root"]);
    assert_eq!(stored(&cluster, Bucket::AuthRoles), [&b"reader"[..], b"root", b"\xff"]);
    let record = cluster.store.buckets().get(Bucket::AuthUsers, b"J\xf6rg").expect("the user");
    assert_eq!(record.as_ref(), b"\x0a\x04J\xf6rg\x1a\x01\xff\x22\x02\x08\x01");

    cluster.auth = AuthStore::load(cluster.store.buckets()).expect("valid users");
    let auth_info = cluster.auth_info(user);
    assert_eq!(cluster.auth.check_read(auth_info, &bytes("k"), &bytes("")), Ok(()));
    let Cluster { store, auth } = &mut cluster;
    auth.role_delete(store, &AuthRoleDeleteRequest { role: role.into() }).expect("it exists");
    auth.user_delete(store, &AuthUserDeleteRequest { name: user.into() }).expect("it exists");
    assert_eq!(stored(&cluster, Bucket::AuthUsers), [&b"ann"[..], b"root"]);
    assert_eq!(stored(&cluster, Bucket::AuthRoles), [&b"reader"[..], b"root"]);
}

#[test]
fn the_length_of_a_name_is_counted_in_stored_bytes() {
    // One character of two bytes in UTF-8, and one that represents a single byte.
    for (character, characters_max) in
        [("\u{e4}", NAME_BYTES_MAX / 2), ("\u{10ffe4}", NAME_BYTES_MAX)]
    {
        assert_eq!(check_name_length(&character.repeat(characters_max)), Ok(()));
        let too_long = check_name_length(&character.repeat(characters_max + 1));
        assert_eq!(too_long, Err(Error::RequestTooLarge), "{character:?}");
    }
    let mut cluster = Cluster::new();
    assert_eq!(cluster.add(&"\u{20ac}".repeat(21_845)), Ok(()), "65,535 bytes");
    let too_long = "\u{20ac}".repeat(21_846);
    assert_eq!(cluster.add(&too_long), Err(Error::RequestTooLarge));
    assert_eq!(cluster.add_role(&too_long), Err(Error::RequestTooLarge));
}

#[test]
fn root_remains_an_administrator_with_further_roles() {
    let mut cluster = Cluster::with_ann();
    for role in ["zoo", "admin", "same", "backup", "rook"] {
        cluster.add_role(role).expect("it is new");
        cluster.grant("root", role).expect("both exist");
        assert_eq!(cluster.auth.check_admin(cluster.auth_info("root")), Ok(()), "{role}");
    }
    let roles = &cluster.auth.user("root").expect("it exists").roles;
    assert_eq!(roles, &["admin", "backup", "rook", "root", "same", "zoo"]);
    // The role root can be revoked from other users.
    cluster.grant("ann", "root").expect("both exist");
    let revoke = AuthUserRevokeRoleRequest { name: "ann".into(), role: "root".into() };
    assert_eq!(cluster.auth.user_revoke_role(&mut cluster.store, &revoke), Ok(()));
    let denied = cluster.auth.check_admin(cluster.auth_info("ann"));
    assert_eq!(denied, Err(Error::PermissionDenied));
}

#[test]
fn only_users_with_a_password_can_log_in() {
    let mut cluster = Cluster::with_ann();
    let add =
        AuthUserAddRequest { name: "bob".into(), password: "pw".into(), ..Default::default() };
    cluster.auth.user_add(&mut cluster.store, &add).expect("it is new");
    let change = AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "pw".into(),
        ..Default::default()
    };
    let revision = cluster.auth.revision();
    // Compat: the change succeeds, but a user without a password remains without one.
    assert_eq!(cluster.auth.user_change_password(&mut cluster.store, &change), Ok(()));
    assert_eq!(cluster.auth.revision(), revision + 1);
    let login = |auth: &AuthStore, name| (auth.check_login(name), auth.check_password(name, "pw"));
    assert_eq!(login(&cluster.auth, "bob"), (Ok(()), Ok(())));
    let failed = Err(Error::AuthFailed);
    assert_eq!(login(&cluster.auth, "ann"), (failed, Err(Error::NoPasswordUser)));
    assert_eq!(login(&cluster.auth, "eve"), (failed, failed));
    cluster.auth.disable(&mut cluster.store);
    let disabled = Err(Error::AuthNotEnabled);
    assert_eq!(login(&cluster.auth, "bob"), (disabled, disabled));
}

/// Only entries of etcd before 3.5 contain a password instead of its hash.
#[test]
fn a_password_is_hashed_only_if_the_entry_has_no_hash() {
    let mut cluster = Cluster::new();
    for (name, password, hashed_password, stored) in
        [("bob", "pw", "aGFzaA==", "hash"), ("eve", "", "", "")]
    {
        let add = AuthUserAddRequest {
            name: name.into(),
            password: password.into(),
            hashed_password: hashed_password.into(),
            ..Default::default()
        };
        cluster.auth.user_add(&mut cluster.store, &add).expect("it is new");
        assert_eq!(cluster.auth.user(name).expect("it exists").password, stored);
    }
}

#[test]
fn an_invalid_password_hash_changes_nothing() {
    let mut cluster = Cluster::new();
    let hashed_password = || "no base64".to_owned();
    let add = AuthUserAddRequest {
        name: "bob".into(),
        hashed_password: hashed_password(),
        ..Default::default()
    };
    let Cluster { store, auth } = &mut cluster;
    assert_eq!(auth.user_add(store, &add), Err(Error::NoPasswordUser));
    assert_eq!((auth.user("bob"), auth.revision()), (None, 1));
    let valid = AuthUserAddRequest { hashed_password: "aGFzaA==".into(), ..add };
    auth.user_add(store, &valid).expect("it is new");
    let change = AuthUserChangePasswordRequest {
        name: "bob".into(),
        hashed_password: hashed_password(),
        ..Default::default()
    };
    assert_eq!(auth.user_change_password(store, &change), Err(Error::NoPasswordUser));
    assert_eq!(auth.user("bob").expect("it exists").password, "hash");
    assert_eq!(auth.revision(), 2);
}

#[test]
fn responses_contain_all_users_roles_and_permissions() {
    let mut cluster = Cluster::with_ann();
    for role in ["b", "a"] {
        cluster.add_role(role).expect("it is new");
        cluster.grant("ann", role).expect("both exist");
    }
    cluster.permit("a", Type::Read, "k", "").expect("the role exists");
    cluster.permit("a", Type::Write, "j", "l").expect("the role exists");
    let get = AuthUserGetRequest { name: "ann".into() };
    assert_eq!(cluster.auth.user_get(&get).expect("it exists").roles, ["a", "b", "reader"]);
    assert_eq!(cluster.auth.user_list().users, ["ann", "root"]);
    assert_eq!(cluster.auth.role_list().roles, ["a", "b", "reader", "root"]);
    let permissions = cluster.auth.role_get(&AuthRoleGetRequest { role: "a".into() });
    let expected = [permission(Type::Write, "j", "l"), permission(Type::Read, "k", "")];
    assert_eq!(permissions.expect("it exists").perm, expected);
    let missing = AuthUserGetRequest { name: "eve".into() };
    assert_eq!(cluster.auth.user_get(&missing), Err(Error::UserNotFound));
}

/// Members of etcd that have never changed users can store the revision 0.
#[test]
fn a_stored_revision_of_zero_counts_as_the_first_one() {
    let mut cluster = Cluster::new();
    cluster.store.set(Bucket::Auth, b"authRevision", &0u64.to_be_bytes());
    cluster.auth = AuthStore::load(cluster.store.buckets()).expect("a valid revision");
    assert_eq!(cluster.auth.revision(), 1);
    cluster.add("ann").expect("it is new");
    assert_eq!(AuthStore::load(cluster.store.buckets()).expect("a valid revision").revision(), 2);
}
