//! The tenants of one moment, and their default limits.

use super::active_rule::ActiveRule;
use auth::{Access, AuthInfo, AuthStore};
use bytes::Bytes;
use std::collections::HashMap;
use std::num::NonZeroI64;
use std::sync::Arc;
use usage::tenant;

/// The highest default limits. A large API server has a connection for each kind of resource, and a lease for each
/// thousand events.
const CONNECTIONS_MAX: u64 = 10_000;
const WATCHES_MAX: u64 = 100_000;
const LEASES_MAX: u64 = 100_000;

/// The bytes of the quota for each lease of a tenant. Its leases then take less than a tenth of the quota.
const QUOTA_BYTES_PER_LEASE: u64 = 1000;

/// What a member can give to all its clients together.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacity {
    pub connections: u64,
    /// Watchers that each have their own stream.
    pub watches: u64,
    pub quota_bytes: Option<u64>,
}

impl Capacity {
    /// Returns the rule of a tenant for which the operator has set none. It leaves most of a small member to the others.
    pub(super) fn default_rule(self) -> String {
        let connections = CONNECTIONS_MAX.min(self.connections / 2);
        let watches = WATCHES_MAX.min(self.watches / 3);
        let leases = LEASES_MAX.min(self.quota_bytes.unwrap_or(u64::MAX) / QUOTA_BYTES_PER_LEASE);
        format!("connections={connections} watches={watches} leases={leases}")
    }
}

pub(crate) struct Tenant {
    /// The owner of its leases.
    pub id: NonZeroI64,
    pub name: String,
    pub prefix: String,
    pub(super) rule: Arc<ActiveRule>,
}

impl Tenant {
    /// Returns true if the user belongs to this tenant, or has `access` to all its keys, as root does.
    pub(crate) fn shares_leases_with(&self, auth: &AuthStore, user: &str, access: Access) -> bool {
        let roles = auth.user(user).map_or(&[][..], |user| &user.roles);
        if tenant::names_in_roles(roles).any(|name| name == self.name) {
            return true;
        }

        // Compat: an outdated token only fails in the checks of the lease's keys.
        let user = AuthInfo { username: user, revision: auth.revision() };
        let key = Bytes::copy_from_slice(self.prefix.as_bytes());
        let range_end = client::prefix_end(&key);
        match access {
            Access::Read => auth.check_read(user, &key, &range_end).is_ok(),
            Access::Write => auth.check_write(user, &key, &range_end).is_ok(),
        }
    }
}

#[derive(Default)]
pub(crate) struct Tenants {
    by_id: HashMap<NonZeroI64, Tenant>,
    ids_by_name: HashMap<String, NonZeroI64>,
}

impl Tenants {
    pub(super) fn insert(&mut self, tenant: Tenant) {
        self.ids_by_name.insert(tenant.name.clone(), tenant.id);
        self.by_id.insert(tenant.id, tenant);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Tenant> {
        self.by_id.values()
    }

    /// Returns `None` for a tenant that was removed.
    pub(crate) fn with_id(&self, id: NonZeroI64) -> Option<&Tenant> {
        self.by_id.get(&id)
    }

    pub(super) fn named(&self, name: &str) -> Option<&Tenant> {
        self.with_id(*self.ids_by_name.get(name)?)
    }

    /// Returns the first tenant to which a user belongs. The state machine gives the user's leases to the same one.
    pub(crate) fn of_user(&self, auth: &AuthStore, user: &str) -> Option<&Tenant> {
        tenant::names_in_roles(&auth.user(user)?.roles).find_map(|name| self.named(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_limits_follow_a_small_member() {
        let large = Capacity { connections: 1 << 20, watches: 1 << 20, quota_bytes: None };
        assert_eq!(large.default_rule(), "connections=10000 watches=100000 leases=100000");
        let small = Capacity { connections: 554, watches: 5040, quota_bytes: Some(4_000_000) };
        assert_eq!(small.default_rule(), "connections=277 watches=1680 leases=4000");
    }
}
