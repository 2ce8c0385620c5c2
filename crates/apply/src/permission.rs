//! Checks whether the user in a log entry is permitted to make the entry's request. When an entry is applied,
//! `dispatch.rs` calls `Permissions::check_entry`, and then checks the quota.
//!
//! Compat: the result depends only on the entry, with its user and auth revision, and on the replicated state. Every
//! check is the same as in etcd 3.7 (`etcdserver/apply/auth.go`). If one member rejected a request that another one
//! applies, their data would differ. Stricter checks must be made before the request is proposed. The crate `server`
//! handles the differences of earlier releases in that way (`requests/propose/older_members.rs`).

use crate::quota;
use api::Error;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    AlarmType, DeleteRangeRequest, InternalRaftRequest, PutRequest, RequestOp, TxnRequest,
};
use auth::{Access, AuthInfo, AuthStore};
use bytes::Bytes;
use lease::Lessor;
use std::collections::BTreeSet;

/// Checks the requests of one user against the users, roles and leases.
#[derive(Clone, Copy)]
pub struct Permissions<'a> {
    auth: &'a AuthStore,
    /// `None` if leases are not checked.
    lessor: Option<&'a Lessor>,
    auth_info: AuthInfo<'a>,
}

/// Returns the user and the auth revision in the header of a request. Without a header, the user name is empty.
#[must_use]
pub fn auth_info_of(request: &InternalRaftRequest) -> AuthInfo<'_> {
    let header = request.header.as_ref();
    header.map_or_else(AuthInfo::default, |header| AuthInfo {
        username: &header.username,
        revision: header.auth_revision,
    })
}

/// Returns true if only a user with the role `root` may send the request.
#[must_use]
pub fn needs_admin(request: &InternalRaftRequest) -> bool {
    request.auth_enable.is_some()
        || request.auth_disable.is_some()
        || request.auth_user_add.is_some()
        || request.auth_user_delete.is_some()
        || request.auth_user_change_password.is_some()
        || request.auth_user_grant_role.is_some()
        || request.auth_user_revoke_role.is_some()
        || request.auth_user_list.is_some()
        || request.auth_role_add.is_some()
        || request.auth_role_delete.is_some()
        || request.auth_role_grant_permission.is_some()
        || request.auth_role_revoke_permission.is_some()
        || request.auth_role_list.is_some()
}

/// Returns true if the request is a login, or only reads users, roles or the state of authentication.
pub(crate) fn is_login_or_auth_read(request: &InternalRaftRequest) -> bool {
    request.auth_status.is_some()
        || request.authenticate.is_some()
        || request.auth_user_get.is_some()
        || request.auth_user_list.is_some()
        || request.auth_role_get.is_some()
        || request.auth_role_list.is_some()
}

impl<'a> Permissions<'a> {
    /// Returns the permissions of the user `auth_info`, including the checks of leases.
    #[must_use]
    pub fn new(auth: &'a AuthStore, lessor: &'a Lessor, auth_info: AuthInfo<'a>) -> Self {
        Self { auth, lessor: Some(lessor), auth_info }
    }

    /// Returns the permissions of the user `auth_info`, without any checks of leases. This is enough for requests that
    /// only read. For a request that uses or revokes a lease, the caller must check the lease's keys itself.
    #[must_use]
    pub fn without_lease_checks(auth: &'a AuthStore, auth_info: AuthInfo<'a>) -> Self {
        Self { auth, lessor: None, auth_info }
    }

    /// Checks the user and the alarms. Compat: the order of the checks is etcd's, because it determines the error.
    ///
    /// # Errors
    /// Those of [`Permissions::check`], `Corrupt` and `NoSpace`.
    #[inline]
    pub fn check_entry(
        &self,
        request: &InternalRaftRequest,
        is_active: impl Fn(AlarmType) -> bool,
    ) -> Result<(), Error> {
        if needs_admin(request) {
            self.auth.check_admin(self.auth_info)?;
        }
        if is_active(AlarmType::Corrupt) && quota::is_rejected_if_corrupt(request) {
            return Err(Error::Corrupt);
        }
        if is_active(AlarmType::Nospace) && quota::needs_space(request) {
            return Err(Error::NoSpace);
        }
        self.check(request)
    }

    /// Checks whether the user may send a request that needs no administrator. If [`needs_admin`] is true, the caller
    /// must check for the role `root` itself, because this function accepts such a request from any user.
    ///
    /// # Errors
    /// Those of [`AuthStore::check_read`], [`AuthStore::check_write`] and [`AuthStore::check_admin`].
    pub fn check(&self, request: &InternalRaftRequest) -> Result<(), Error> {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        if let Some(put) = &request.put {
            self.check_put(put, &mut BTreeSet::new())
        } else if let Some(txn) = &request.txn {
            self.check_txn(txn)
        } else if let Some(delete) = &request.delete_range {
            self.check_delete(delete)?;
            self.check_previous_values(delete)
        } else if let Some(range) = &request.range {
            self.check_read(&range.key, &range.range_end)
        } else if let Some(revoke) = &request.lease_revoke {
            self.check_lease(revoke.id)
        } else if let Some(get) = &request.auth_user_get {
            let is_own = get.name == self.auth_info.username;
            if is_own { Ok(()) } else { self.auth.check_admin(self.auth_info) }
        } else if let Some(get) = &request.auth_role_get {
            let has_role = self.auth.has_role(self.auth_info.username, &get.role);
            if has_role { Ok(()) } else { self.auth.check_admin(self.auth_info) }
        } else {
            Ok(())
        }
    }

    /// Checks a transaction, including both branches and all nested transactions.
    ///
    /// # Errors
    /// Those of [`AuthStore::check_read`] and [`AuthStore::check_write`].
    pub fn check_txn(&self, txn: &TxnRequest) -> Result<(), Error> {
        self.check_txn_with_leases(txn, &mut BTreeSet::new())
    }

    /// Checks a transaction. `checked_leases` collects the leases that have passed [`Permissions::check_lease`], so
    /// that each is checked only once: a transaction can have many puts with one lease.
    fn check_txn_with_leases(
        &self,
        txn: &TxnRequest,
        checked_leases: &mut BTreeSet<i64>,
    ) -> Result<(), Error> {
        txn.compare
            .iter()
            .try_for_each(|compare| self.check_read(&compare.key, &compare.range_end))?;
        txn.success.iter().try_for_each(|op| self.check_operation(op, checked_leases))?;
        txn.failure.iter().try_for_each(|op| self.check_operation(op, checked_leases))
    }

    fn check_operation(
        &self,
        op: &RequestOp,
        checked_leases: &mut BTreeSet<i64>,
    ) -> Result<(), Error> {
        match &op.request {
            Some(Request::RequestRange(range)) => self.check_read(&range.key, &range.range_end),
            Some(Request::RequestPut(put)) => self.check_put(put, checked_leases),
            Some(Request::RequestDeleteRange(delete)) => {
                // Compat: in a transaction, etcd checks the read permission first. For a deletion outside of a
                // transaction, it checks the write permission first.
                self.check_previous_values(delete)?;
                self.check_delete(delete)
            }
            Some(Request::RequestTxn(txn)) => self.check_txn_with_leases(txn, checked_leases),
            None => Ok(()),
        }
    }

    fn check_put(&self, put: &PutRequest, checked_leases: &mut BTreeSet<i64>) -> Result<(), Error> {
        self.check_write(&put.key, &Bytes::new())?;
        // A user who may not revoke a lease may not attach keys to it either.
        if put.lease != 0 && !checked_leases.contains(&put.lease) {
            self.check_lease(put.lease)?;
            checked_leases.insert(put.lease);
        }
        if put.prev_kv { self.check_read(&put.key, &Bytes::new()) } else { Ok(()) }
    }

    fn check_delete(&self, delete: &DeleteRangeRequest) -> Result<(), Error> {
        self.check_write(&delete.key, &delete.range_end)
    }

    /// Checks whether the user may read the previous values that a deletion returns.
    fn check_previous_values(&self, delete: &DeleteRangeRequest) -> Result<(), Error> {
        if delete.prev_kv { self.check_read(&delete.key, &delete.range_end) } else { Ok(()) }
    }

    /// Checks whether the user may write all keys of a lease. A lease that does not exist has no keys. Always passes if
    /// `self` was created by `without_lease_checks`.
    ///
    /// # Errors
    /// Those of [`AuthStore::check_write`].
    pub fn check_lease(&self, id: i64) -> Result<(), Error> {
        // An administrator may write all keys, so the keys need not be visited.
        if self.auth.check_admin(self.auth_info).is_ok() {
            return Ok(());
        }
        self.auth.check_set(self.auth_info, Access::Write, |start| self.lessor?.key_from(id, start))
    }

    fn check_read(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Error> {
        self.auth.check_read(self.auth_info, key, range_end)
    }

    fn check_write(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Error> {
        self.auth.check_write(self.auth_info, key, range_end)
    }
}

#[cfg(test)]
mod lease_owners;
#[cfg(test)]
mod missing_checks;
#[cfg(test)]
mod tests;
