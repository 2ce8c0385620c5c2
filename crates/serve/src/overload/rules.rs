//! Enforces the limits that an operator has set (`usage::rule`). Without rules, a request costs two atomic loads.

use super::account::Sender;
use super::changes::{Change, PossibleChanges};
use super::effects::{Action, Effects};
use super::held_rules::HeldRules;
use super::rule_error;
use super::rule_set::{ActiveRule, RuleSet};
use super::rule_state::RuleState;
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
use usage::reserved;
use usage::rule::{self, KEYS_END, KEYS_START, Limit, Rule, Target};

limits::limit! {
    /// Maximum number of rules. Each member reads all of them again after a change of one.
    const RULES_MAX: i64 = 100_000, random_min 10_000;
}

/// The rules of a member.
pub(crate) struct Rules {
    pub held: Arc<HeldRules>,
    server: Server,
    effects: Arc<Effects>,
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

const RESERVED: KeyRange<'static> =
    KeyRange::Between(reserved::KEYS_START.as_bytes(), reserved::KEYS_END.as_bytes());

impl Rules {
    pub(crate) fn new(server: Server, effects: Arc<Effects>) -> Self {
        Self {
            held: Arc::new(HeldRules::new(server.clone())),
            server,
            effects,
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
        let mut delay = Duration::ZERO;
        for active in self.current().of_sender(sender) {
            let max = active.rule.max(Limit::Connections).unwrap_or(u64::MAX);
            if !active.state.lock().admits(sender.account, max) {
                self.exceeded(active, Limit::Connections, sender)?;
            }
            delay = delay.max(self.check_rate(active, Limit::RequestRate, 1, sender)?);
        }
        Ok(delay)
    }

    /// Checks a new watcher, which the sender's account already counts.
    pub(crate) fn check_watcher(&self, sender: Sender<'_>) -> Result<(), Status> {
        self.check_count(Limit::Watches, sender, |active, max| {
            let connections_max = active.rule.max(Limit::Connections).unwrap_or(u64::MAX);
            let mut state = active.state.lock();
            state.admits(sender.account, connections_max) && state.watchers() <= max
        })
    }

    /// Checks a new lease. The caller keeps the result until the grant has ended.
    pub(crate) fn check_lease(&self, sender: Sender<'_>, id: i64) -> Result<Arc<()>, Status> {
        let grant = Arc::new(());
        self.check_count(Limit::Leases, sender, |active, max| {
            active.state.lock().add_lease(&self.server, id, &grant, max)
        })?;
        Ok(grant)
    }

    /// Protects the reserved keys, and applies the limits of prefixes. Also returns the time for which the write must wait.
    #[inline]
    pub(crate) fn check_write(
        &self,
        request: &impl PossibleChanges,
        identity: &Identity,
        sender: Sender<'_>,
    ) -> Result<(Reservation, Duration), Status> {
        let may_exist = self.server.rules_version() != self.empty_version.load(Relaxed);
        let (rules, mut allowed) = (may_exist.then(|| self.current()), Ok(()));
        let mut limited: SmallVec<[(&Arc<ActiveRule>, &PutRequest); 2]> = SmallVec::new();
        request.visit(&mut |change| {
            let (key, range_end) = change.range();
            if allowed.is_ok() && (reserved::is_key(key) || !range_end.is_empty()) {
                allowed = self.check_reserved(change, identity);
            } else if let (Change::Put(put), Some(rules)) = (change, &rules) {
                limited.extend(rules.by_prefix.of_key(key).map(|active| (active, put)));
            }
        });
        allowed?;
        let (mut reservation, mut delay) = (Reservation::default(), Duration::ZERO);
        if limited.is_empty() {
            return Ok((reservation, delay));
        }
        // A user without permission must not use up the limits of a prefix.
        let auth = self.server.auth();
        limited
            .retain(|(_, put)| auth.check_write(identity.info(), &put.key, &Bytes::new()).is_ok());
        limited.sort_by_key(|(active, _)| Arc::as_ptr(active));
        for group in limited.chunk_by(|one, other| Arc::ptr_eq(one.0, other.0)) {
            let active = group[0].0;
            let puts = group.iter().map(|(_, put)| *put);
            let (growth, exceeded) = self.reserve(active, puts.clone());
            reservation.0.push((Arc::clone(&active.state), growth));
            exceeded.map_or(Ok(()), |limit| self.exceeded(active, limit, sender))?;
            // A put that keeps its value writes the whole record again.
            let bytes = match puts.clone().any(|put| put.ignore_value) {
                true => growth.all_bytes.cast_unsigned(),
                false => puts.map(|put| (put.key.len() + put.value.len()) as u64).sum(),
            };
            delay = delay.max(self.check_rate(active, Limit::WriteRate, bytes, sender)?);
        }
        Ok((reservation, delay))
    }

    fn check_reserved(&self, change: Change<'_>, identity: &Identity) -> Result<(), Status> {
        let (key, range_end) = change.range();
        let overlaps = KeyRange::new(key, range_end).overlaps(RESERVED);
        if reserved::is_key(key) || (overlaps && self.server.view().count(RESERVED) > 0) {
            self.server.auth().check_admin(identity.info())?;
        }
        match change {
            Change::Put(put) if rule::is_key(key) => Rule::parse(key, &put.value)
                .and_then(|_| self.check_room_for_rule(key))
                .map_err(|text| Status::new(Code::InvalidArgument, text)),
            _ => Ok(()),
        }
    }

    fn check_room_for_rule(&self, key: &[u8]) -> Result<(), String> {
        let (view, max) = (self.server.view(), RULES_MAX.get());
        let all = KeyRange::Between(KEYS_START.as_bytes(), KEYS_END.as_bytes());
        if view.count(all) >= max && view.meta(key).is_none() {
            return Err(format!("a cluster can have {max} limits: remove one first"));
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
        let applies =
            |active: &ActiveRule| caller.is_some_and(|(_, sender)| active.applies_to(sender));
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
            let state = active.state.lock();
            let limits = active.rule.limits().map(|(limit, max)| LimitUse {
                name: limit.name().to_owned(),
                used: state.used(limit, &self.server, stored),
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
        let all =
            || RangeQuery { key: KEYS_START.into(), range_end: KEYS_END.into(), ..<_>::default() };
        if loaded.0 != version
            && let Ok(found) = self.server.view().range(&all())
        {
            let stored = found.records.into_iter().map(apply::decode_record);
            let held = self
                .held
                .rules()
                .into_iter()
                .map(|(key, value)| (key.into(), (value.into(), true)));
            let texts = stored.map(|kv| (kv.key, (kv.value, false))).chain(held).collect();
            *loaded = (version, Arc::new(loaded.1.updated(texts)));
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
            rules.check_reserved(Change::Put(&put), &Identity::default())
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
