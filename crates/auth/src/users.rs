//! Applies requests about users, and those that enable or disable authentication.

use crate::names::{check_applied_name_length, name_to_bytes};
use crate::password::{decode_hashed, hash_from_entry, verify_password};
use crate::store::{AuthStore, ROOT};
use api::Error;
use api::authpb::{User, UserAddOptions};
use api::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserListResponse, AuthUserRevokeRoleRequest,
};
use backend::Store;
use bytes::Bytes;

impl AuthStore {
    /// Enables authentication, unless it is already enabled.
    ///
    /// # Errors
    /// `RootUserNotExist`, `RootRoleNotExist`.
    pub fn enable(&mut self, store: &mut Store) -> Result<(), Error> {
        if !self.enabled {
            if self.user(ROOT).is_none() {
                return Err(Error::RootUserNotExist);
            }
            if !self.has_role(ROOT, ROOT) {
                return Err(Error::RootRoleNotExist);
            }
            // Compat: as in etcd, this is the only change that does not increase the auth revision.
            self.set_enabled(store, true);
        }
        Ok(())
    }

    /// Checks whether a user can receive a token, when the entry of an `Authenticate` request is applied. The password
    /// is not checked here, because the member that proposed the entry has done that.
    ///
    /// # Errors
    /// `AuthNotEnabled`, `AuthFailed`.
    pub fn check_login(&self, name: &str) -> Result<(), Error> {
        if !self.enabled {
            return Err(Error::AuthNotEnabled);
        }
        let user = self.user(name).filter(|user| allows_password(user));
        user.map(drop).ok_or(Error::AuthFailed)
    }

    /// Checks a user's password. This takes tens of milliseconds, because bcrypt is slow by design.
    ///
    /// # Errors
    /// `AuthNotEnabled`, `AuthFailed`, `NoPasswordUser`.
    pub fn check_password(&self, name: &str, password: &str) -> Result<(), Error> {
        if !self.enabled {
            return Err(Error::AuthNotEnabled);
        }
        let user = self.user(name).ok_or(Error::AuthFailed)?;
        if !allows_password(user) {
            return Err(Error::NoPasswordUser);
        }
        let is_correct = verify_password(password, &user.password);
        if is_correct { Ok(()) } else { Err(Error::AuthFailed) }
    }

    /// Disables authentication.
    pub fn disable(&mut self, store: &mut Store) {
        if self.enabled {
            self.set_enabled(store, false);
            self.increase_revision(store);
        }
    }

    /// Adds a user.
    ///
    /// # Errors
    /// `UserEmpty`, `RequestTooLarge` for a name that the store cannot contain, `UserAlreadyExist`, and
    /// `NoPasswordUser` if the password cannot be hashed or its hash cannot be decoded.
    pub fn user_add(
        &mut self,
        store: &mut Store,
        request: &AuthUserAddRequest,
    ) -> Result<(), Error> {
        let name = &request.name;
        if name.is_empty() {
            return Err(Error::UserEmpty);
        }
        check_applied_name_length(name)?;
        if self.user(name).is_some() {
            return Err(Error::UserAlreadyExist);
        }
        let options = request.options.unwrap_or_default();
        let password = if options.no_password {
            Bytes::new()
        } else {
            self.password_hash(name, &request.password, &request.hashed_password)?
        };
        let user = User {
            name: name_to_bytes(name).into_owned().into(),
            password,
            roles: Vec::new(),
            options: Some(options),
        };
        self.store_user(store, name, user);
        self.increase_revision(store);
        Ok(())
    }

    /// Deletes a user.
    ///
    /// # Errors
    /// `InvalidAuthMgmt` for the user root while authentication is enabled, `UserNotFound`.
    pub fn user_delete(
        &mut self,
        store: &mut Store,
        request: &AuthUserDeleteRequest,
    ) -> Result<(), Error> {
        if self.enabled && request.name == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        self.user(&request.name).ok_or(Error::UserNotFound)?;
        self.delete_user(store, &request.name);
        self.increase_revision(store);
        Ok(())
    }

    /// Changes a user's password. A user with the option `no_password` remains without a password.
    ///
    /// # Errors
    /// `UserNotFound`, and `NoPasswordUser` if the password cannot be hashed or its hash cannot be decoded.
    pub fn user_change_password(
        &mut self,
        store: &mut Store,
        request: &AuthUserChangePasswordRequest,
    ) -> Result<(), Error> {
        let name = &request.name;
        let mut user = self.user(name).ok_or(Error::UserNotFound)?.clone();
        user.password = if allows_password(&user) {
            self.password_hash(name, &request.password, &request.hashed_password)?
        } else {
            Bytes::new()
        };
        self.store_user(store, name, user);
        self.increase_revision(store);
        Ok(())
    }

    /// Adds a role to a user. Nothing changes if the user already has it.
    ///
    /// # Errors
    /// `UserNotFound`, `RoleNotFound`.
    pub fn user_grant_role(
        &mut self,
        store: &mut Store,
        request: &AuthUserGrantRoleRequest,
    ) -> Result<(), Error> {
        let (name, role) = (&request.user, &request.role);
        let mut user = self.user(name).ok_or(Error::UserNotFound)?.clone();
        // Compat: as in etcd, the role root can be granted even if it was never added.
        if role != ROOT && self.role(role).is_none() {
            return Err(Error::RoleNotFound);
        }
        // Compat: etcd sorts the names by their stored bytes.
        let position =
            user.roles.binary_search_by(|granted| name_to_bytes(granted).cmp(&name_to_bytes(role)));
        if let Err(position) = position {
            user.roles.insert(position, role.clone());
            self.store_user(store, name, user);
            self.increase_revision(store);
        }
        Ok(())
    }

    /// Removes a role from a user.
    ///
    /// # Errors
    /// `InvalidAuthMgmt` for the role root of the user root while authentication is enabled, `UserNotFound`,
    /// `RoleNotGranted`.
    pub fn user_revoke_role(
        &mut self,
        store: &mut Store,
        request: &AuthUserRevokeRoleRequest,
    ) -> Result<(), Error> {
        if self.enabled && request.name == ROOT && request.role == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        let user = self.user(&request.name).ok_or(Error::UserNotFound)?;
        let user = without_role(user, &request.role).ok_or(Error::RoleNotGranted)?;
        self.store_user(store, &request.name, user);
        self.increase_revision(store);
        Ok(())
    }

    /// Returns the roles of a user.
    ///
    /// # Errors
    /// `UserNotFound`.
    pub fn user_get(&self, request: &AuthUserGetRequest) -> Result<AuthUserGetResponse, Error> {
        let user = self.user(&request.name).ok_or(Error::UserNotFound)?;
        Ok(AuthUserGetResponse { header: None, roles: user.roles.clone() })
    }

    /// Returns the names of all users.
    #[must_use]
    pub fn user_list(&self) -> AuthUserListResponse {
        AuthUserListResponse { header: None, users: self.users().map(str::to_owned).collect() }
    }

    /// Returns the password hash to store. Normally, the request contains the hash in base64 (`hashed`). If a member of
    /// etcd before 3.5 proposed the request, it contains the password (`plain`) instead, which is hashed here.
    fn password_hash(&self, name: &str, plain: &str, hashed: &str) -> Result<Bytes, Error> {
        if !plain.is_empty() && hashed.is_empty() {
            // The salt is derived from the name, the password and the auth revision, so that all members that run
            // Quorate store the same hash.
            let hash = hash_from_entry(name, plain, self.revision());
            return hash.map(Bytes::from).ok_or(Error::NoPasswordUser);
        }
        decode_hashed(hashed).map(Bytes::from).ok_or(Error::NoPasswordUser)
    }
}

/// Returns true unless the user has the option `no_password`. The user's hash can still be empty.
fn allows_password(user: &User) -> bool {
    !matches!(user.options, Some(UserAddOptions { no_password: true }))
}

/// Returns a copy of the user from which `role` is removed, or `None` if the user does not have that role.
pub(crate) fn without_role(user: &User, role: &str) -> Option<User> {
    let mut user = user.clone();
    let count = user.roles.len();
    user.roles.retain(|granted| granted != role);
    (user.roles.len() < count).then_some(user)
}
