//! Applies requests about roles. Each successful change increases the auth revision.

use crate::names::{check_applied_name_length, name_to_bytes};
use crate::store::{AuthStore, ROOT};
use crate::users::without_role;
use api::Error;
use api::authpb::permission::Type;
use api::authpb::{Permission, Role};
use api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest, AuthRoleListResponse, AuthRoleRevokePermissionRequest,
};
use backend::Store;
use bytes::Bytes;

impl AuthStore {
    /// Adds a role without permissions.
    ///
    /// # Errors
    /// `RoleEmpty` for an empty name, `RequestTooLarge` for a name that is too long for the store, `RoleAlreadyExist`.
    pub fn role_add(
        &mut self,
        store: &mut Store,
        request: &AuthRoleAddRequest,
    ) -> Result<(), Error> {
        let name = &request.name;
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        // This is the length limit at apply time. `check_name_length` enforces a separate limit before the proposal.
        check_applied_name_length(name)?;
        if self.role(name).is_some() {
            return Err(Error::RoleAlreadyExist);
        }
        let role =
            Role { name: name_to_bytes(name).into_owned().into(), key_permission: Vec::new() };
        self.store_role(store, name, role);
        self.increase_revision(store);
        Ok(())
    }

    /// Deletes a role, and removes it from all users.
    ///
    /// # Errors
    /// `InvalidAuthMgmt` for the role root while authentication is enabled, `RoleNotFound`.
    pub fn role_delete(
        &mut self,
        store: &mut Store,
        request: &AuthRoleDeleteRequest,
    ) -> Result<(), Error> {
        let name = &request.role;
        if self.enabled && name == ROOT {
            return Err(Error::InvalidAuthMgmt);
        }
        self.role(name).ok_or(Error::RoleNotFound)?;
        self.delete_role(store, name);
        let names: Vec<String> = self.users().map(str::to_owned).collect();
        for user in names {
            if let Some(remaining) = self.user(&user).and_then(|user| without_role(user, name)) {
                self.store_user(store, &user, remaining);
            }
        }
        self.increase_revision(store);
        Ok(())
    }

    /// Adds a permission to a role, or changes its type if the role already has a permission for the same range.
    ///
    /// # Errors
    /// `PermissionNotGiven`, `InvalidAuthMgmt` for an empty key or a range that contains no key, `RoleNotFound`.
    pub fn role_grant_permission(
        &mut self,
        store: &mut Store,
        request: &AuthRoleGrantPermissionRequest,
    ) -> Result<(), Error> {
        self.grant_any_range(store, &request.name, check_permission(request)?)
    }

    /// Like [`Self::role_grant_permission`], but also accepts an empty range.
    pub fn grant_any_range(
        &mut self,
        store: &mut Store,
        name: &str,
        new: &Permission,
    ) -> Result<(), Error> {
        let mut role = self.role(name).ok_or(Error::RoleNotFound)?.clone();
        // Compat: if several permissions start at the same key, etcd compares the new one only with the first of them,
        // so it can add a duplicate. This code does the same. It also uses Go's sort algorithm, so that permissions
        // with equal keys have the same order as in etcd.
        let list = &mut role.key_permission;
        let position = list.partition_point(|existing| existing.key < new.key);
        match list.get_mut(position) {
            Some(existing) if existing.key == new.key && existing.range_end == new.range_end => {
                existing.perm_type = new.perm_type;
            }
            _ => {
                // Copy the keys. They are slices of a log entry or of a connection's receive buffer, and a clone would
                // keep that whole buffer in memory as long as the role has the permission.
                let [key, range_end] =
                    [&new.key, &new.range_end].map(|key| Bytes::copy_from_slice(key));
                list.push(Permission { perm_type: new.perm_type, key, range_end });
                go::sort(list, |a, b| a.key < b.key);
            }
        }
        self.store_role(store, name, role);
        self.increase_revision(store);
        Ok(())
    }

    /// Removes the permission for exactly this range from a role.
    ///
    /// # Errors
    /// `RoleNotFound`, `PermissionNotGranted`.
    pub fn role_revoke_permission(
        &mut self,
        store: &mut Store,
        request: &AuthRoleRevokePermissionRequest,
    ) -> Result<(), Error> {
        let mut role = self.role(&request.role).ok_or(Error::RoleNotFound)?.clone();
        let count = role.key_permission.len();
        let matches = |existing: &Permission| {
            existing.key == request.key && existing.range_end == request.range_end
        };
        role.key_permission.retain(|existing| !matches(existing));
        if role.key_permission.len() == count {
            return Err(Error::PermissionNotGranted);
        }
        self.store_role(store, &request.role, role);
        self.increase_revision(store);
        Ok(())
    }

    /// Returns the permissions of a role. For the role root, returns read and write access to all keys, regardless of
    /// its stored permissions.
    ///
    /// # Errors
    /// `RoleNotFound`.
    pub fn role_get(&self, request: &AuthRoleGetRequest) -> Result<AuthRoleGetResponse, Error> {
        let role = self.role(&request.role).ok_or(Error::RoleNotFound)?;
        let perm = if request.role == ROOT {
            let range_end = Bytes::from_static(&[0]);
            vec![Permission { perm_type: Type::Readwrite as i32, key: Bytes::new(), range_end }]
        } else {
            role.key_permission.clone()
        };
        Ok(AuthRoleGetResponse { header: None, perm })
    }

    /// Returns the names of all roles.
    #[must_use]
    pub fn role_list(&self) -> AuthRoleListResponse {
        AuthRoleListResponse { header: None, roles: self.roles().map(str::to_owned).collect() }
    }
}

/// Validates the permission in a grant request, and returns it. This does not check the rights of any user.
///
/// # Errors
/// `PermissionNotGiven`, `InvalidAuthMgmt` for an empty key or a range that contains no key, such as `[b, a)`.
pub fn check_permission(request: &AuthRoleGrantPermissionRequest) -> Result<&Permission, Error> {
    let permission = request.perm.as_ref().ok_or(Error::PermissionNotGiven)?;
    if is_valid_range(permission) { Ok(permission) } else { Err(Error::InvalidAuthMgmt) }
}

/// Returns true if a permission has a key, and selects at least that key. An empty `range_end` selects only the key,
/// and `\0` also selects all later keys.
fn is_valid_range(permission: &Permission) -> bool {
    let Permission { key, range_end, .. } = permission;
    !key.is_empty() && (range_end.is_empty() || range_end.as_ref() == [0] || key < range_end)
}
