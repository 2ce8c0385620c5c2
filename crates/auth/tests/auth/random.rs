//! Compares random changes of users and roles with a simple model, also after a restart.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use api::Error;
use api::authpb::{Permission, UserAddOptions};
use api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
};
use backend::Store;
use quorate_auth::{AuthInfo, AuthStore};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use testkit::Rng;

const USERS: [&str; 4] = ["root", "ann", "ben", "cem"];
const ROLES: [&str; 4] = ["root", "low", "middle", "top"];
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Returns the keys at which permissions can differ: each key, and one after it.
fn all_keys() -> impl Iterator<Item = String> {
    KEYS.iter().flat_map(|key| [(*key).to_owned(), format!("{key}x")])
}

fn is_inside(key: &str, begin: &str, end: &str) -> bool {
    match end {
        "" => key == begin,
        "\0" => key >= begin,
        end => begin <= key && key < end,
    }
}

#[derive(Default)]
struct Model {
    enabled: bool,
    /// Successful changes.
    changes: u64,
    users: BTreeMap<&'static str, BTreeSet<&'static str>>,
    /// The permissions of each role: range and type.
    roles: BTreeMap<&'static str, BTreeMap<(&'static str, &'static str), i32>>,
}

impl Model {
    /// Returns true if a user may read, or write, all keys of a range.
    fn permits(&self, user: &str, write: bool, begin: &str, end: &str) -> bool {
        let Some(roles) = self.users.get(user) else { return false };
        let granted: Vec<_> =
            roles.iter().filter_map(|role| self.roles.get(role)).flatten().collect();
        let permits = |key: &String| {
            granted.iter().any(|((from, to), kind)| {
                let has_type = **kind == 2 || (**kind == 1) == write;
                has_type && is_inside(key, from, to)
            })
        };
        roles.contains("root")
            || all_keys().filter(|key| is_inside(key, begin, end)).all(|key| permits(&key))
    }
}

/// The results of a change in the store and in the model.
type Results = (Result<(), Error>, Result<(), Error>);

struct Run {
    rng: Rng,
    /// The end of the permissions that start at each key. There is only one per key, because etcd stores several in an
    /// order that the model does not know.
    ends: Vec<&'static str>,
    model: Model,
    store: Store,
    auth: AuthStore,
}

impl Run {
    /// Makes a random change.
    fn change(&mut self) -> Results {
        match self.rng.below(13) {
            0..7 => self.change_user(),
            7..12 => self.change_role(),
            _ => self.enable_or_disable(),
        }
    }

    fn change_user(&mut self) -> Results {
        let (user, role) = (self.rng.pick(&USERS), self.rng.pick(&ROLES));
        let choice = self.rng.below(7);
        let Self { model, store, auth, .. } = self;
        let (name, role_name) = (user.to_owned(), role.to_owned());
        match choice {
            0 | 1 => {
                let options = Some(UserAddOptions { no_password: true });
                let request = AuthUserAddRequest { name, options, ..<_>::default() };
                let expected = match model.users.contains_key(user) {
                    true => Err(Error::UserAlreadyExist),
                    false => {
                        model.users.insert(user, BTreeSet::new());
                        Ok(())
                    }
                };
                (auth.user_add(store, &request), expected)
            }
            2 => {
                let expected = if model.enabled && user == "root" {
                    Err(Error::InvalidAuthMgmt)
                } else {
                    model.users.remove(user).map(drop).ok_or(Error::UserNotFound)
                };
                (auth.user_delete(store, &AuthUserDeleteRequest { name }), expected)
            }
            3 => {
                let request = AuthUserChangePasswordRequest { name, ..<_>::default() };
                let expected = model.users.get(user).map(drop).ok_or(Error::UserNotFound);
                (auth.user_change_password(store, &request), expected)
            }
            4 | 5 => {
                let has_role = role == "root" || model.roles.contains_key(role);
                let expected = match model.users.get_mut(user) {
                    None => Err(Error::UserNotFound),
                    Some(_) if !has_role => Err(Error::RoleNotFound),
                    Some(roles) => {
                        // Nothing changes if the user already has the role.
                        model.changes -= u64::from(!roles.insert(role));
                        Ok(())
                    }
                };
                let request = AuthUserGrantRoleRequest { user: name, role: role_name };
                (auth.user_grant_role(store, &request), expected)
            }
            _ => {
                let expected = match model.users.get_mut(user) {
                    _ if model.enabled && user == "root" && role == "root" => {
                        Err(Error::InvalidAuthMgmt)
                    }
                    None => Err(Error::UserNotFound),
                    Some(roles) => roles.remove(role).then_some(()).ok_or(Error::RoleNotGranted),
                };
                let request = AuthUserRevokeRoleRequest { name, role: role_name };
                (auth.user_revoke_role(store, &request), expected)
            }
        }
    }

    fn change_role(&mut self) -> Results {
        let (role, choice) = (self.rng.pick(&ROLES), self.rng.below(5));
        let begin = self.rng.below(KEYS.len());
        let (begin, end) = (KEYS[begin], self.ends[begin]);
        let kind = self.rng.pick(&[0, 1, 2]);
        let Self { model, store, auth, .. } = self;
        let role_name = role.to_owned();
        match choice {
            0 => {
                let expected = match model.roles.contains_key(role) {
                    true => Err(Error::RoleAlreadyExist),
                    false => {
                        model.roles.insert(role, BTreeMap::new());
                        Ok(())
                    }
                };
                (auth.role_add(store, &AuthRoleAddRequest { name: role_name }), expected)
            }
            1 => {
                let expected = if model.enabled && role == "root" {
                    Err(Error::InvalidAuthMgmt)
                } else {
                    model.roles.remove(role).map(drop).ok_or(Error::RoleNotFound)
                };
                if expected.is_ok() {
                    model.users.values_mut().for_each(|roles| roles.retain(|has| *has != role));
                }
                (auth.role_delete(store, &AuthRoleDeleteRequest { role: role_name }), expected)
            }
            2 | 3 => {
                let permissions = model.roles.get_mut(role).ok_or(Error::RoleNotFound);
                let expected = permissions.map(|all| {
                    all.insert((begin, end), kind);
                });
                let perm =
                    Some(Permission { perm_type: kind, key: begin.into(), range_end: end.into() });
                let request = AuthRoleGrantPermissionRequest { name: role_name, perm };
                (auth.role_grant_permission(store, &request), expected)
            }
            _ => {
                let expected = match model.roles.get_mut(role) {
                    None => Err(Error::RoleNotFound),
                    Some(all) => {
                        all.remove(&(begin, end)).map(drop).ok_or(Error::PermissionNotGranted)
                    }
                };
                let request = AuthRoleRevokePermissionRequest {
                    role: role_name,
                    key: begin.into(),
                    range_end: end.into(),
                };
                (auth.role_revoke_permission(store, &request), expected)
            }
        }
    }

    fn enable_or_disable(&mut self) -> Results {
        let Self { model, store, auth, .. } = self;
        if model.enabled {
            model.enabled = false;
            auth.disable(store);
            return (Ok(()), Ok(()));
        }
        let expected = match model.users.get("root") {
            None => Err(Error::RootUserNotExist),
            Some(roles) if !roles.contains("root") => Err(Error::RootRoleNotExist),
            Some(_) => Ok(()),
        };
        model.enabled = expected.is_ok();
        // Enabling authentication does not change the revision.
        model.changes -= u64::from(expected.is_ok());
        (auth.enable(store), expected)
    }

    /// Compares the permissions of all users with the model.
    fn check(&mut self, seed: u64) {
        let Self { model, auth, .. } = self;
        let revision = auth.revision();
        assert_eq!(revision, 1 + model.changes, "seed {seed}");
        assert_eq!(auth.users().collect::<Vec<_>>(), {
            let mut users: Vec<_> = model.users.keys().copied().collect();
            users.sort_unstable();
            users
        });
        assert!(auth.roles().eq(model.roles.keys().copied()), "seed {seed}");
        assert_eq!(auth.is_enabled(), model.enabled, "seed {seed}");
        for (username, write) in USERS.iter().flat_map(|user| [(*user, false), (*user, true)]) {
            let auth_info = AuthInfo { username, revision };
            for (at, begin) in KEYS.iter().enumerate() {
                for end in KEYS[at + 1..].iter().chain(&["", "\0"]) {
                    let check = if write { AuthStore::check_write } else { AuthStore::check_read };
                    let found = check(auth, auth_info, &(*begin).into(), &(*end).into());
                    let permitted = !model.enabled || model.permits(username, write, begin, end);
                    let expected = if permitted { Ok(()) } else { Err(Error::PermissionDenied) };
                    let request = (username, write, begin, end);
                    assert_eq!(found, expected, "seed {seed}: {request:?}, {:?}", model.roles);
                }
            }
        }
    }
}

#[test]
fn users_have_the_permissions_of_their_roles_after_any_changes() {
    for seed in 0..40 {
        let disk = Arc::new(vfs::MemFs::new());
        let opened = backend::open(disk, Path::new("/store"), backend::Options::default()).unwrap();
        let (model, auth) = (Model::default(), AuthStore::default());
        let mut rng = Rng::new(seed);
        let end = |begin| rng.pick(&[&KEYS[begin + 1..], &["", "", "\0"]].concat());
        let ends = (0..KEYS.len()).map(end).collect();
        let mut run = Run { rng, ends, model, store: opened.store, auth };
        for nth in 0..150 {
            run.model.changes += 1;
            let (found, expected) = run.change();
            run.model.changes -= u64::from(expected.is_err());
            assert_eq!(found, expected, "seed {seed}, change {nth}");
            if nth % 10 == 0 {
                run.check(seed);
            }
            if run.rng.one_in(20) {
                run.auth = AuthStore::load(run.store.buckets()).unwrap();
                run.check(seed);
            }
        }
    }
}
