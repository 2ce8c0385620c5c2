//! The gate's rules for keys and leases: freezes, reserved keys, moved history, and the border of each tenant. They
//! see a request only through its [`Footprint`], so they hold for every method and protocol.
//!
//! Invariants:
//! - The state machine has none of these rules, so each one is decided before the proposal.
//! - A member catches up before it refuses a request, and before it proposes the use of a lease that could be a tenant's.
//! - A write is checked while it is open in the write window. So it either sees a new freeze, or delays the confirmation
//!   of that freeze.

use crate::call::caller::Caller;
use crate::call::resources::Resources;
use crate::overload::footprint::{Footprint, LeaseUse, Touch};
use crate::overload::freezes::Frozen;
use crate::overload::rule_error;
use crate::overload::rule_set::RuleSet;
use crate::overload::tenants::{Tenant, Tenants};
use crate::overload::write_window::OpenWrite;
use crate::status::status;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest};
use auth::Access;
use bytes::Bytes;
use grpc::{Code, Status};
use mvcc::{KeyRange, Read as _};
use server::{Identity, Server};
use std::sync::Arc;
use usage::reserved::{self, Freeze};
use usage::{PrefixMap, rule, tenant};

limits::limit! {
    /// The highest cost of the conditions and reads in one write of a tenant, in puts of a small value. All other writes
    /// wait while it is applied.
    const TENANT_SCAN_COST_MAX: u64 = 100_000, random_min 50_000;
}

const RESERVED: KeyRange<'static> =
    KeyRange::Between(reserved::KEYS_START.as_bytes(), reserved::KEYS_END.as_bytes());

const TENANTS: KeyRange<'static> =
    KeyRange::Between(reserved::TENANTS.as_bytes(), reserved::TENANTS_END.as_bytes());

/// The rules for the requests of one user, in the state that this member has applied.
pub(crate) struct Border<'a> {
    resources: &'a Resources,
    identity: &'a Identity,
    rules: Option<Arc<RuleSet>>,
    freezes: Option<Arc<PrefixMap<Frozen>>>,
}

impl Resources {
    #[inline]
    pub(crate) fn border<'a>(&'a self, identity: &'a Identity) -> Result<Border<'a>, Status> {
        let rules = self.rules.current_if_any();
        let freezes = self.freezes.current_if_any(&self.server)?;
        Ok(Border { resources: self, identity, rules, freezes })
    }

    /// Applies the rules to a request, and catches up first if that is necessary. Returns the user that has passed.
    pub(crate) async fn pass_border(
        &self,
        request: &(impl Footprint + ?Sized),
        caller: &Caller,
    ) -> Result<Identity, Status> {
        let identity = self.server.identify(&caller.credentials).await.map_err(status)?;
        if self.border(&identity)?.accepts_at_once(request) {
            return Ok(identity);
        }

        let identity = self.catch_up(caller).await?;
        self.border(&identity)?.check(request)?;
        Ok(identity)
    }

    /// Waits until this member has all acknowledged changes, and returns the user at that time.
    async fn catch_up(&self, caller: &Caller) -> Result<Identity, Status> {
        self.server.linearizable().await.map_err(status)?;
        self.server.identify(&caller.credentials).await.map_err(status)
    }

    /// Waits for the turn of a grant or a revocation, and applies the freezes to the keys that it would delete. The caller
    /// keeps the result until the request has ended.
    pub(crate) async fn open_lease_write(
        &self,
        request: &(impl Footprint + prost::Message),
        caller: &Caller,
    ) -> Result<OpenWrite, Status> {
        let (cost, bytes) = request.cost_and_bytes(&self.server);
        let open = self.writes.open(&caller.connection.account, cost, bytes);
        let mut open = open.ok_or(api::Error::TooManyRequests)?;
        let timeout = self.server.config().request_timeout();
        tokio::time::timeout(timeout, open.ticket.granted())
            .await
            .map_err(|_| api::Error::Timeout)?;

        let mut revoked = None;
        request.visit(&mut |touch| {
            if let Touch::Lease(id, LeaseUse::Revoke) = touch {
                revoked = Some(id);
            }
        });
        if let Some(id) = revoked
            && self.freezes.current_if_any(&self.server)?.is_some()
        {
            // A lagging member would miss the keys that were attached just before the freeze.
            let identity = self.catch_up(caller).await?;
            self.border(&identity)?.check_keys_of_lease(id).await?;
        }
        Ok(open)
    }
}

impl Border<'_> {
    /// Returns true if the request may continue, although this member may lag. Otherwise, [`Resources::pass_border`]
    /// decides.
    #[inline]
    pub(crate) fn accepts_at_once(&self, request: &(impl Footprint + ?Sized)) -> bool {
        !self.needs_current_leases(request) && self.check(request).is_ok()
    }

    /// A lease can have been granted, or revoked and granted again with the same id, without this member knowing it.
    /// Likewise, the user of a grant can have been removed.
    #[inline]
    fn needs_current_leases(&self, request: &(impl Footprint + ?Sized)) -> bool {
        let is_uncertain = |touch: Touch<'_>| match touch {
            Touch::Leases => true,
            Touch::Lease(id, usage) => usage.is_proposed() || !self.server().has_lease(id),
            _ => false,
        };
        self.tenants().is_some()
            && request.any(is_uncertain)
            && !self.server().has_local_reads()
            && !self.is_admin()
    }

    /// Applies all rules, in the state of this member.
    #[inline]
    fn check(&self, request: &(impl Footprint + ?Sized)) -> Result<(), Status> {
        request.try_visit(|touch| match touch {
            Touch::Put(put) => self.check_put(put),
            Touch::Delete(delete) => self.check_delete(delete),
            Touch::Range(range) => self.check_history(range.revision, touch.keys()),
            Touch::Rewrite { key, range_end } => self.check_one_tenant(key, range_end),
            Touch::Leases => self.check_user_exists(),
            Touch::Lease(id, usage) => self.check_lease(id, usage),
            Touch::Condition(_) | Touch::Follow(_) => Ok(()),
        })?;
        self.check_scans(request)
    }

    /// Removes the leases of other tenants from a list.
    pub(crate) fn keep_visible_leases(&self, ids: &mut Vec<i64>) {
        if let Some(tenants) = self.tenants().filter(|_| !self.is_admin()) {
            ids.retain(|id| self.check_owner(tenants, *id, Access::Read).is_ok());
        }
    }

    /// Returns the leases that have no known tenant.
    pub(crate) fn without_tenant(&self, ids: &[i64]) -> Vec<i64> {
        let has_tenant = |id: i64| self.tenants().is_some_and(|all| self.owner(all, id).is_some());
        ids.iter().copied().filter(|id| !has_tenant(*id)).collect()
    }

    #[inline]
    fn check_put(&self, put: &PutRequest) -> Result<(), Status> {
        if !reserved::is_key(&put.key) {
            return self.check_freezes(Touch::Put(put));
        }

        self.server().auth().check_admin(self.identity.info())?;
        if rule::is_key(&put.key) {
            self.resources.rules.check_new_rule(put)?;
        }
        Ok(())
    }

    fn check_delete(&self, delete: &DeleteRangeRequest) -> Result<(), Status> {
        let keys = Touch::Delete(delete).keys();
        let has_reserved_keys =
            || keys.overlaps(RESERVED) && self.server().view().count(RESERVED) > 0;
        if reserved::is_key(&delete.key) || has_reserved_keys() {
            self.server().auth().check_admin(self.identity.info())?;
        }
        if reserved::contains(&delete.key, &delete.range_end) {
            return Ok(());
        }

        self.check_freezes(Touch::Delete(delete))?;
        if self.tenants().is_some() && keys.overlaps(TENANTS) {
            let text = "the range includes the descriptions of tenants, without which their users would have no limits: \
                        delete a narrower range, or run `quoratectl tenant remove` first";
            return Err(rule_error::new(Status::new(Code::FailedPrecondition, text), "tenants"));
        }
        Ok(())
    }

    /// Rejects a change of frozen keys, also for root. An expiry passes no gate, so it still deletes keys.
    #[inline]
    fn check_freezes(&self, change: Touch<'_>) -> Result<(), Status> {
        let Some(freezes) = &self.freezes else { return Ok(()) };
        let (key, range_end) = change.range();
        let passes = |frozen: &Frozen| {
            self.resources.is_undo && frozen.cause == Freeze::Tenant && self.is_admin()
        };
        let Some(frozen) = freezes.overlapping(key, range_end).find(|frozen| !passes(frozen))
        else {
            return Ok(());
        };

        // The reason is not for other tenants.
        change.check_keys(&self.server().auth(), self.identity.info())?;
        let error = Status::new(Code::FailedPrecondition, frozen.message.clone());
        Err(rule_error::new(error, "freeze"))
    }

    async fn check_keys_of_lease(&self, id: i64) -> Result<(), Status> {
        let Some(freezes) = &self.freezes else { return Ok(()) };
        let prefixes = Vec::from_iter(freezes.overlapping(b"", &[0]).map(|it| it.prefix.clone()));
        for key in self.server().first_keys_of_lease(id, prefixes).await.map_err(status)? {
            self.check_delete(&DeleteRangeRequest { key, ..DeleteRangeRequest::default() })?;
        }
        Ok(())
    }

    /// Members of etcd know no gaps, so the state machine cannot reject a read of a discarded history.
    fn check_history(&self, revision: i64, keys: KeyRange<'_>) -> Result<(), Status> {
        if revision > 0 && self.server().view().gaps().hide(revision, Some(keys)) {
            return Err(api::Error::Compacted.into());
        }
        Ok(())
    }

    /// Rejects the prefix `/shop` if it includes the tenants `/shop/` and `/shop-eu/`.
    fn check_one_tenant(&self, key: &Bytes, range_end: &Bytes) -> Result<(), Status> {
        let Some(tenants) = self.tenants() else { return Ok(()) };
        let (auth, user) = (self.server().auth(), self.identity.info());
        // The names of tenants are not for a user who may not read the range.
        if *range_end != client::prefix_end(key) || auth.check_read(user, key, range_end).is_err() {
            return Ok(());
        }

        let prefixes = tenants.iter().map(|tenant| &tenant.prefix[..]);
        tenant::check_one_tenant(key, prefixes).map_err(|meant| {
            let text =
                format!("this prefix includes several tenants: write {}", go::shell_word(meant));
            Status::new(Code::InvalidArgument, text)
        })
    }

    /// A certificate names its user even after the user's deletion, and etcd checks the name only for keys.
    fn check_user_exists(&self) -> Result<(), Status> {
        if self.identity.is_anonymous() || !self.server().is_auth_enabled() {
            return Ok(());
        }
        match self.server().auth().user(self.identity.info().username) {
            Some(_) => Ok(()),
            None => Err(api::Error::PermissionDenied.into()),
        }
    }

    fn check_lease(&self, id: i64, usage: LeaseUse) -> Result<(), Status> {
        // The put of an unknown user is denied for its key.
        if usage != LeaseUse::Attach {
            self.check_user_exists()?;
        }

        // A request without a user fails with its own error.
        let Some(tenants) = self.tenants().filter(|_| !self.identity.is_anonymous()) else {
            return Ok(());
        };
        // Ids are predictable, so a tenant could get this lease before the request is applied.
        if usage.is_proposed() && !self.server().has_lease(id) && !self.is_admin() {
            return Err(api::Error::LeaseNotFound.into());
        }
        self.check_owner(tenants, id, usage.access())
    }

    /// A lease without a known tenant follows etcd's rules, which are checked later.
    fn check_owner(&self, tenants: &Tenants, id: i64, access: Access) -> Result<(), Status> {
        let Some(tenant) = self.owner(tenants, id) else { return Ok(()) };
        let user = self.identity.info().username;
        if tenant.shares_leases_with(&self.server().auth(), user, access) {
            return Ok(());
        }
        Err(api::Error::PermissionDenied.into())
    }

    fn owner<'t>(&self, tenants: &'t Tenants, id: i64) -> Option<&'t Tenant> {
        tenants.with_id(self.server().lease_owner(id)?)
    }

    /// Limits the time that one write of a tenant takes in the apply stage.
    #[inline]
    fn check_scans(&self, request: &(impl Footprint + ?Sized)) -> Result<(), Status> {
        let Some(tenants) = self.tenants() else { return Ok(()) };
        if request.scan_cost(self.server()) <= TENANT_SCAN_COST_MAX.get() {
            return Ok(());
        }
        let (auth, user) = (self.server().auth(), self.identity.info());
        if tenants.of_user(&auth, user.username).is_none() {
            return Ok(());
        }

        // The error must not reveal the size of a neighbour.
        request.try_visit(|touch| match touch {
            Touch::Condition(_) | Touch::Range(_) => touch.check_keys(&auth, user),
            _ => Ok(()),
        })?;
        let text = "the conditions and ranges of this transaction examine more than a tenant may in one write: use \
                    narrower ranges, or read them in a transaction without writes";
        Err(rule_error::new(Status::new(Code::ResourceExhausted, text), "examined keys"))
    }

    /// Returns `None` if there is no tenant.
    #[inline]
    fn tenants(&self) -> Option<&Tenants> {
        self.rules.as_ref().map(|rules| &rules.tenants).filter(|tenants| !tenants.is_empty())
    }

    /// Also true while authentication is disabled.
    fn is_admin(&self) -> bool {
        self.server().auth().check_admin(self.identity.info()).is_ok()
    }

    fn server(&self) -> &Server {
        &self.resources.server
    }
}

#[cfg(test)]
mod tests;
