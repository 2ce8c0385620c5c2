//! Enforces the limits that an operator has set (`usage::rule`), and the default limits of tenants. Without rules and
//! tenants, a request costs a few atomic loads.

use super::account::Sender;
use super::active_rule::ActiveRule;
use super::effects::{Action, Effects};
use super::footprint::{Footprint, Touch};
use super::held_rules::HeldRules;
use super::rule_error;
use super::rule_set::RuleSet;
use super::rule_state::RuleState;
use super::tenants::{Capacity, Tenant};
use super::watch_memory::StreamMemory;
use api::etcdserverpb::PutRequest;
use api::quoratepb::{LimitUse, RuleUse, RulesResponse};
use bytes::Bytes;
use grpc::{Code, Status};
use mvcc::{KeyRange, RangeQuery, Read as _, Space};
use parking_lot::Mutex;
use server::{Identity, Server};
use smallvec::SmallVec;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use usage::reserved::{self, TENANTS, TENANTS_END};
use usage::rule::{self, KEYS_END, KEYS_START, Limit, Rule, Target};

limits::limit! {
    /// Maximum number of rules. Each member reads all of them again after a change of one.
    const RULES_MAX: i64 = 100_000, random_min 10_000;
}

/// The bytes of deletions, conditions and reads in one request that do not count in a write rate. So ordinary deletions
/// always work, and large requests without a put cannot fill the log.
const UNCOUNTED_BYTES: u64 = 4 << 10;

/// The rules of a member.
pub(crate) struct Rules {
    pub held: Arc<HeldRules>,
    server: Server,
    effects: Arc<Effects>,
    /// The limits of a tenant that its own rule does not replace.
    tenant_defaults: String,
    /// The last [`Server::rules_version`] without any rule.
    empty_version: AtomicU64,
    /// The last one without a rule for clients.
    version_without_clients: AtomicU64,
    loaded: Mutex<(u64, Arc<RuleSet>)>,
}

/// The space that a write in progress needs in prefixes with limits. It counts until this is dropped.
#[derive(Default)]
pub(crate) struct Reservation(SmallVec<[(Arc<Mutex<RuleState>>, Space); 1]>);

impl Drop for Reservation {
    fn drop(&mut self) {
        for (state, growth) in &self.0 {
            let space = &mut state.lock().space;
            space.pending = space.pending - *growth;
        }
    }
}

/// A grant that counts in the limits of leases until this is dropped.
pub(crate) struct GrantInProgress {
    _of_client: Arc<()>,
    _of_tenant: Option<Arc<()>>,
}

impl Rules {
    pub(crate) fn new(server: Server, effects: Arc<Effects>, capacity: Capacity) -> Self {
        Self {
            held: Arc::new(HeldRules::new(server.clone())),
            server,
            effects,
            tenant_defaults: capacity.default_rule(),
            empty_version: 0.into(),
            version_without_clients: 0.into(),
            loaded: <_>::default(),
        }
    }

    #[inline]
    pub(crate) fn may_limit_clients(&self) -> bool {
        self.server.rules_version() != self.version_without_clients.load(Relaxed)
    }

    /// Applies the limits for connections and requests. Returns the time for which the call must wait.
    pub(crate) fn check_call(&self, sender: Sender<'_>) -> Result<Duration, Status> {
        let (rules, mut delay) = (self.current(), Duration::ZERO);
        let of_tenant = self.tenant_of(&rules, sender).map(|tenant| &*tenant.rule);
        for active in rules.of_sender(sender).chain(of_tenant) {
            let max = active.rule.max(Limit::Connections).unwrap_or(u64::MAX);
            if !active.state.lock().admits(sender.account, max) {
                self.exceeded(active, Limit::Connections, sender)?;
            }
            delay = delay.max(self.check_rate(active, Limit::RequestRate, 1, sender)?);
        }
        Ok(delay)
    }

    /// Checks a new stream or watcher of a tenant, which `stream` already counts.
    pub(crate) fn check_watch_stream(
        &self,
        sender: Sender<'_>,
        stream: &StreamMemory,
    ) -> Result<(), Status> {
        let rules = self.current();
        let Some(Tenant { rule: active, .. }) = self.tenant_of(&rules, sender) else {
            return Ok(());
        };

        let watches = Arc::clone(&active.state.lock().tenant_watches);
        stream.count_for(&watches);
        match active.rule.max(Limit::Watches) {
            Some(max) if watches.used() > max => self.exceeded(active, Limit::Watches, sender),
            _ => Ok(()),
        }
    }

    /// Checks a new watcher, which the sender's account and `stream` already count.
    pub(crate) fn check_watcher(
        &self,
        sender: Sender<'_>,
        stream: &StreamMemory,
    ) -> Result<(), Status> {
        self.check_watch_stream(sender, stream)?;
        self.check_count(Limit::Watches, sender, |active, max| {
            let connections_max = active.rule.max(Limit::Connections).unwrap_or(u64::MAX);
            let mut state = active.state.lock();
            state.admits(sender.account, connections_max) && state.watchers() <= max
        })
    }

    /// Checks a new lease.
    pub(crate) fn check_lease(
        &self,
        sender: Sender<'_>,
        id: i64,
    ) -> Result<GrantInProgress, Status> {
        let rules = self.current();
        let mut of_tenant = None;
        if let Some(Tenant { id: owner, rule: active, .. }) = self.tenant_of(&rules, sender) {
            let grant = of_tenant.insert(Arc::clone(&active.state.lock().tenant_grants));
            // A grant is applied before it ends. So in this order, none is missed.
            let in_progress = Arc::strong_count(grant) as u64 - 1;
            let leases = in_progress + self.server.lease_count_of(*owner);
            if active.rule.max(Limit::Leases).is_some_and(|max| leases > max) {
                self.exceeded(active, Limit::Leases, sender)?;
            }
        }

        let grant = Arc::new(());
        self.check_count(Limit::Leases, sender, |active, max| {
            active.state.lock().add_lease(&self.server, id, &grant, max)
        })?;
        Ok(GrantInProgress { _of_client: grant, _of_tenant: of_tenant })
    }

    fn tenant_of<'a>(&self, rules: &'a RuleSet, sender: Sender<'_>) -> Option<&'a Tenant> {
        if rules.tenants.is_empty() {
            return None;
        }
        rules.tenants.of_user(&self.server.auth(), sender.user)
    }

    /// Returns the rules and the tenants, or `None` if there are none.
    #[inline]
    pub(crate) fn current_if_any(&self) -> Option<Arc<RuleSet>> {
        let may_exist = self.server.rules_version() != self.empty_version.load(Relaxed);
        may_exist.then(|| self.current())
    }

    /// Applies the limits of prefixes. Also returns the time for which the write must wait.
    #[inline]
    pub(crate) fn check_write(
        &self,
        request: &impl Footprint,
        identity: &Identity,
        sender: Sender<'_>,
    ) -> Result<(Reservation, Duration), Status> {
        let (mut reservation, mut delay) = (Reservation::default(), Duration::ZERO);
        let Some(rules) = self.current_if_any() else { return Ok((reservation, delay)) };
        let mut limited: SmallVec<[(&Arc<ActiveRule>, Touch<'_>); 2]> = SmallVec::new();
        request.visit(&mut |touch| {
            let (key, _) = touch.range();
            if !reserved::is_key(key) {
                limited.extend(rules.by_prefix.of_key(key).map(|active| (active, touch)));
            }
        });
        if limited.is_empty() {
            return Ok((reservation, delay));
        }

        // A user without permission must not use up the limits of a prefix.
        let auth = self.server.auth();
        limited.retain(|(_, touch)| touch.check_keys(&auth, identity.info()).is_ok());
        limited.sort_by_key(|(active, _)| Arc::as_ptr(active));

        for group in limited.chunk_by(|one, other| Arc::ptr_eq(one.0, other.0)) {
            let active = group[0].0;
            let touches = group.iter().map(|(_, touch)| *touch);
            let put_bytes = self.check_space(active, touches.clone(), &mut reservation, sender)?;

            let others = touches.filter(|touch| !matches!(touch, Touch::Put(_)));
            let other_bytes: u64 = others.map(Touch::entry_bytes).sum();
            let bytes = put_bytes + other_bytes.saturating_sub(UNCOUNTED_BYTES);
            if bytes > 0 {
                delay = delay.max(self.check_rate(active, Limit::WriteRate, bytes, sender)?);
            }
        }
        Ok((reservation, delay))
    }

    /// Reserves the space for the puts among `touches`, and returns the bytes that they write.
    fn check_space<'a>(
        &self,
        active: &ActiveRule,
        touches: impl Iterator<Item = Touch<'a>> + Clone,
        reservation: &mut Reservation,
        sender: Sender<'_>,
    ) -> Result<u64, Status> {
        let puts = touches.filter_map(|touch| match touch {
            Touch::Put(put) => Some(put),
            _ => None,
        });
        if puts.clone().next().is_none() {
            return Ok(0);
        }

        let (growth, exceeded) = self.reserve(active, puts.clone());
        reservation.0.push((Arc::clone(&active.state), growth));
        if let Some(limit) = exceeded {
            self.exceeded(active, limit, sender)?;
        }

        // A put that keeps its value writes the whole record again.
        if puts.clone().any(|put| put.ignore_value) {
            return Ok(growth.all_bytes.cast_unsigned());
        }
        Ok(puts.map(|put| Touch::Put(put).entry_bytes()).sum())
    }

    /// Checks the put of a rule's key.
    pub(crate) fn check_new_rule(&self, put: &PutRequest) -> Result<(), Status> {
        let invalid = |text: String| Status::new(Code::InvalidArgument, text);
        Rule::parse(&put.key, &put.value).map_err(invalid)?;

        let (view, max) = (self.server.view(), RULES_MAX.get());
        let all = KeyRange::Between(KEYS_START.as_bytes(), KEYS_END.as_bytes());
        if view.count(all) >= max && view.meta(&put.key).is_none() {
            return Err(invalid(format!("a cluster can have {max} limits: remove one first")));
        }
        Ok(())
    }

    /// Counts the growth by some puts as pending, unless the rule rejects them. Also returns the limit that they exceed.
    fn reserve<'a>(
        &self,
        active: &ActiveRule,
        puts: impl Iterator<Item = &'a PutRequest> + Clone,
    ) -> (Space, Option<Limit>) {
        let (keys, counts_history) =
            (active.keys().expect("the rule has a prefix"), self.counts_history());
        let space = &mut active.state.lock().space;
        let (growth, exceeded) =
            space.check(&self.server.view(), (&active.rule, keys), puts, counts_history);
        let is_accepted = exceeded.is_none() || active.rule.is_report_only;
        let growth = if is_accepted { growth } else { Space::default() };
        space.pending += growth;
        (growth, exceeded)
    }

    fn quota_bytes(&self) -> u64 {
        self.server.config().store.quota_bytes.unwrap_or(0)
    }

    fn counts_history(&self) -> bool {
        rule::counts_history(self.server.size_bytes(), self.quota_bytes())
            && rule::counts_history(self.server.status().in_use_bytes, self.quota_bytes())
    }

    fn check_count(
        &self,
        limit: Limit,
        sender: Sender<'_>,
        has_room: impl Fn(&ActiveRule, u64) -> bool,
    ) -> Result<(), Status> {
        let is_full =
            |active: &&ActiveRule| active.rule.max(limit).is_some_and(|max| !has_room(active, max));
        self.current()
            .of_sender(sender)
            .filter(is_full)
            .try_for_each(|active| self.exceeded(active, limit, sender))
    }

    fn check_rate(
        &self,
        active: &ActiveRule,
        limit: Limit,
        amount: u64,
        sender: Sender<'_>,
    ) -> Result<Duration, Status> {
        let Some(per_second) = active.rule.max(limit) else { return Ok(Duration::ZERO) };
        let delay = active.state.lock().delay(amount, per_second);
        match delay {
            Some(Duration::ZERO) => Ok(Duration::ZERO),
            Some(delay) if !active.rule.is_report_only => {
                self.effects.record_rule(limit.name(), &active.target(), sender, Action::Delayed);
                Ok(delay)
            }
            _ => self.exceeded(active, limit, sender).map(|()| Duration::ZERO),
        }
    }

    /// Compat: the errors are etcd's, because clients recognize them by their exact texts.
    fn exceeded(
        &self,
        active: &ActiveRule,
        limit: Limit,
        sender: Sender<'_>,
    ) -> Result<(), Status> {
        let target = active.target();
        if active.rule.is_report_only {
            self.effects.record_rule(limit.name(), &target, sender, Action::Reported);
            return Ok(());
        }
        self.effects.record_rule(limit.name(), &target, sender, Action::Rejected);
        active.state.lock().rejected[limit as usize] += 1;
        let error = match limit {
            Limit::Bytes | Limit::Keys => api::Error::NoSpace,
            _ => api::Error::TooManyRequests,
        };
        Err(rule_error::new(error.into(), &format!("{} of {target}", limit.name())))
    }

    /// Returns the rules that a caller may see, with their use. Without a caller, returns all.
    pub(crate) fn list(&self, caller: Option<(&Identity, Sender<'_>)>) -> RulesResponse {
        let (auth, rules) = (self.server.auth(), self.current());
        let own_tenant = caller.and_then(|(_, sender)| self.tenant_of(&rules, sender));
        let applies = |active: &ActiveRule| {
            own_tenant.is_some_and(|tenant| std::ptr::eq(&*tenant.rule, active))
                || caller.is_some_and(|(_, sender)| active.applies_to(sender))
        };
        let is_visible = |active: &&ActiveRule| match (caller, &active.rule.target) {
            (None, _) => true,
            (Some((identity, _)), Target::Prefix(prefix)) => {
                let (user, key, no_end) =
                    (identity.info(), Bytes::from(prefix.clone()), Bytes::new());
                let roles = auth
                    .user(user.username)
                    .into_iter()
                    .flat_map(|user| &user.roles)
                    .filter_map(|name| auth.role(name));
                roles
                    .flat_map(|role| &role.key_permission)
                    .any(|permission| permission.key.starts_with(&key))
                    || auth
                        .check_read(user, &key, &no_end)
                        .or_else(|_| auth.check_write(user, &key, &no_end))
                        .is_ok()
            }
            (Some((identity, _)), _) => {
                applies(active) || auth.check_admin(identity.info()).is_ok()
            }
        };
        let (view, counts_history) = (self.server.view(), self.counts_history());
        let row = |active: &ActiveRule| {
            let stored = active.keys().map(|keys| view.space(keys)).unwrap_or_default();
            let tenant = match &active.rule.target {
                Target::Tenant(name) => rules.tenants.named(name),
                _ => None,
            };
            let state = active.state.lock();
            let limits = active.rule.limits().map(|(limit, max)| LimitUse {
                name: limit.name().to_owned(),
                used: match (tenant, limit) {
                    (Some(tenant), Limit::Leases) => self.server.lease_count_of(tenant.id),
                    (Some(_), Limit::Watches) => state.tenant_watches.used(),
                    _ => state.used(limit, &self.server, stored),
                },
                max,
                rejected: state.rejected[limit as usize],
            });
            RuleUse {
                target: active.target(),
                key: active.rule.target.key(),
                value: String::from_utf8_lossy(&active.value).into_owned(),
                history_bytes: (stored.all_bytes - stored.bytes).cast_unsigned(),
                counts_history,
                limits: limits.collect(),
                is_report_only: active.rule.is_report_only,
                is_held: active.is_held,
                applies_to_caller: applies(active),
            }
        };
        RulesResponse {
            header: Some(self.server.headers().at(view.revision())),
            rules: rules.by_key.values().map(Arc::as_ref).filter(is_visible).map(row).collect(),
            store_bytes: self.server.status().in_use_bytes,
            quota_bytes: self.quota_bytes(),
        }
    }

    /// Returns the rules. After a failed read, the previous ones stay until the next call.
    fn current(&self) -> Arc<RuleSet> {
        let mut loaded = self.loaded.lock();
        let version = self.server.rules_version();
        let read = |start: &'static str, end: &'static str| {
            let query = RangeQuery { key: start.into(), range_end: end.into(), ..<_>::default() };
            let found = self.server.view().range(&query).ok()?;
            Some(found.records.into_iter().map(apply::decode_record))
        };
        if loaded.0 != version
            && let Some(stored) = read(KEYS_START, KEYS_END)
            && let Some(tenants) = read(TENANTS, TENANTS_END)
        {
            let held = self
                .held
                .rules()
                .into_iter()
                .map(|(key, value)| (key.into(), (value.into(), true)));
            let texts = stored.map(|kv| (kv.key, (kv.value, false))).chain(held).collect();
            let set = loaded.1.updated(texts, &Vec::from_iter(tenants), &self.tenant_defaults);
            *loaded = (version, Arc::new(set));
            if loaded.1.by_key.is_empty() {
                self.empty_version.store(version, Relaxed);
            }
            if !loaded.1.has_rules_for_clients() {
                self.version_without_clients.store(version, Relaxed);
            }
        }
        Arc::clone(&loaded.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::methods::Method;
    use crate::services::kv::put_async;
    use crate::testing::Member;

    #[tokio::test]
    async fn the_number_of_rules_has_a_limit() {
        let (_limit, member) = (RULES_MAX.set(1), Member::start().await);
        let rules = &member.resources().rules;
        let check = |key: &'static str| {
            let put = PutRequest { key: key.into(), value: "keys=1".into(), ..<_>::default() };
            rules.check_new_rule(&put)
        };
        assert_eq!(check("__quorate/limits/prefix/b"), Ok(()));
        let (key, caller) = ("__quorate/limits/prefix/a".into(), <_>::default());
        let put = PutRequest { key, value: "keys=1".into(), ..<_>::default() };
        put_async(member.call(&caller, Method::Put).await, put).await.unwrap();
        assert_eq!(check("__quorate/limits/prefix/a"), Ok(()));
        let refusal = check("__quorate/limits/prefix/b").unwrap_err();
        assert_eq!(refusal.message, "a cluster can have 1 limits: remove one first");
        member.server.stop().await;
    }
}
