//! Enforces the limits that an operator has set (`usage::rule`). Without rules, a request costs two atomic loads.

use super::account::Sender;
use super::changes::{Change, PossibleChanges};
use super::effects::{Action, Effects};
use super::held_rules::HeldRules;
use super::rule_state::{RuleState, Size};
use api::etcdserverpb::PutRequest;
use api::quoratepb::{LimitUse, RuleUse};
use bytes::Bytes;
use grpc::{Code, Status};
use mvcc::{KeyRange, RangeQuery, Read as _};
use parking_lot::Mutex;
use server::{Identity, Server};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::runtime::Handle;
use usage::reserved;
use usage::rule::{self, KEYS_END, KEYS_START, Limit, Rule, Target};

/// The rules of a member.
pub(crate) struct Rules {
    pub held: Arc<HeldRules>,
    server: Server,
    runtime: Handle,
    effects: Arc<Effects>,
    /// The last [`Server::rules_version`] without any rule.
    empty_version: AtomicU64,
    loaded: Mutex<(u64, Arc<[ActiveRule]>)>,
}

struct ActiveRule {
    rule: Rule,
    /// The text of its limits.
    value: String,
    is_held: bool,
    state: Arc<Mutex<RuleState>>,
}

const RESERVED: KeyRange<'static> =
    KeyRange::Between(reserved::KEYS_START.as_bytes(), reserved::KEYS_END.as_bytes());

impl Rules {
    pub(crate) fn new(server: Server, effects: Arc<Effects>) -> Self {
        Self {
            held: Arc::new(HeldRules::new(server.clone())),
            server,
            runtime: Handle::current(),
            effects,
            empty_version: 0.into(),
            loaded: <_>::default(),
        }
    }

    #[inline]
    pub(crate) fn may_exist(&self) -> bool {
        self.server.rules_version() != self.empty_version.load(Relaxed)
    }

    /// Applies the limits for connections and requests. Returns the time for which the call must wait.
    pub(crate) fn check_call(&self, sender: Sender<'_>) -> Result<Duration, Status> {
        let mut delay = Duration::ZERO;
        for active in self.current().iter().filter(|active| active.applies_to(sender)) {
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

    /// Protects the reserved keys, and applies the limits of prefixes. Returns the time for which the write must wait.
    #[inline]
    pub(crate) fn check_write(
        &self,
        request: &impl PossibleChanges,
        identity: &Identity,
        sender: Sender<'_>,
    ) -> Result<Duration, Status> {
        let mut matters = self.may_exist();
        request.visit(&mut |change| {
            matters |= match change {
                Change::Put(put) => reserved::is_key(&put.key),
                Change::Delete(delete) => {
                    KeyRange::new(&delete.key, &delete.range_end).overlaps(RESERVED)
                }
            }
        });
        if !matters {
            return Ok(Duration::ZERO);
        }
        let mut changes = Vec::new();
        request.visit(&mut |change| changes.push(change));
        self.check_changes(&changes, identity, sender)
    }

    fn check_changes(
        &self,
        changes: &[Change<'_>],
        identity: &Identity,
        sender: Sender<'_>,
    ) -> Result<Duration, Status> {
        let (rules, auth, mut puts) = (self.current(), self.server.auth(), Vec::new());
        for change in changes {
            match *change {
                Change::Put(put) if reserved::is_key(&put.key) => {
                    auth.check_admin(identity.info())?;
                    if rule::is_key(&put.key) {
                        Rule::parse(&put.key, &put.value)
                            .map_err(|text| Status::new(Code::InvalidArgument, text))?;
                    }
                }
                // A user without permission must not use up the limits of a prefix.
                Change::Put(put) => puts.extend(
                    auth.check_write(identity.info(), &put.key, &Bytes::new())
                        .is_ok()
                        .then_some(put),
                ),
                Change::Delete(delete) => {
                    let overlaps = KeyRange::new(&delete.key, &delete.range_end).overlaps(RESERVED);
                    if reserved::is_key(&delete.key)
                        || (overlaps && self.server.view().count(RESERVED) > 0)
                    {
                        auth.check_admin(identity.info())?;
                    }
                }
            }
        }
        let sizes: Vec<_> = rules
            .iter()
            .filter_map(|active| Some((active, self.added_size(active, &puts)?)))
            .collect();
        let mut delay = Duration::ZERO;
        for &(active, added) in &sizes {
            let total = active.state.lock().stored.plus(added);
            let exceeds = |limit, amount| active.rule.max(limit).is_some_and(|max| amount > max);
            if exceeds(Limit::Bytes, total.bytes) {
                self.exceeded(active, Limit::Bytes, sender)?;
            }
            if added.keys > 0 && exceeds(Limit::Keys, total.keys) {
                self.exceeded(active, Limit::Keys, sender)?;
            }
            delay = delay.max(self.check_rate(active, Limit::WriteRate, added.bytes, sender)?);
        }
        sizes.into_iter().for_each(|(active, added)| active.state.lock().add_write(added));
        Ok(delay)
    }

    /// Returns what the puts add to the prefix of a rule, if any of them is in that prefix.
    fn added_size(&self, active: &ActiveRule, puts: &[&PutRequest]) -> Option<Size> {
        let Target::Prefix(prefix) = &active.rule.target else { return None };
        let size = |put: &&PutRequest| {
            let previous = self.server.view().meta(&put.key);
            let kept =
                previous.filter(|_| put.ignore_value).map_or(0, |meta| meta.location.value_len());
            Size {
                bytes: kept.max(put.key.len() + put.value.len()) as u64,
                keys: previous.is_none().into(),
            }
        };
        puts.iter()
            .filter(|put| put.key.starts_with(prefix.as_bytes()))
            .map(size)
            .reduce(Size::plus)
    }

    fn check_count(
        &self,
        limit: Limit,
        sender: Sender<'_>,
        has_room: impl Fn(&ActiveRule, u64) -> bool,
    ) -> Result<(), Status> {
        let is_full = |active: &&ActiveRule| {
            active.applies_to(sender)
                && active.rule.max(limit).is_some_and(|max| !has_room(active, max))
        };
        self.current()
            .iter()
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
        let (action, result) = match limit {
            _ if active.rule.is_report_only => (Action::Reported, Ok(())),
            Limit::Bytes | Limit::Keys => (Action::Rejected, Err(api::Error::NoSpace.into())),
            _ => (Action::Rejected, Err(api::Error::TooManyRequests.into())),
        };
        self.effects.record_rule(limit.name(), &active.target(), sender, action);
        result
    }

    /// Returns the rules that a caller may see, with their use. Without a caller, returns all.
    pub(crate) fn list(&self, caller: Option<(&Identity, Sender<'_>)>) -> Vec<RuleUse> {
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
        let row = |active: &ActiveRule| {
            let state = active.state.lock();
            let limits = active.rule.limits().map(|(limit, max)| LimitUse {
                name: limit.name().to_owned(),
                used: state.used(limit, &self.server),
                max,
            });
            RuleUse {
                target: active.rule.target.words().join(" "),
                key: active.rule.target.key(),
                value: active.value.clone(),
                limits: limits.collect(),
                is_report_only: active.rule.is_report_only,
                is_held: active.is_held,
                applies_to_caller: applies(active),
            }
        };
        rules.iter().filter(is_visible).map(row).collect()
    }

    /// Returns the rules. After a failed read, the previous ones stay until the next call.
    fn current(&self) -> Arc<[ActiveRule]> {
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
            let texts: BTreeMap<Bytes, (Bytes, bool)> =
                stored.map(|kv| (kv.key, (kv.value, false))).chain(held).collect();
            let rules = texts.into_iter().filter_map(|(key, (value, is_held))| {
                let warn = |error: &String| {
                    tracing::warn!(key = go::quote(&key), error, "ignored an invalid limit")
                };
                let rule = Rule::parse(&key, &value).inspect_err(warn).ok()?;
                let (state, value) =
                    (self.state_of(&rule, &loaded.1), String::from_utf8_lossy(&value).into_owned());
                Some(ActiveRule { rule, value, is_held, state })
            });
            *loaded = (version, rules.collect());
            if loaded.1.is_empty() {
                self.empty_version.store(version, Relaxed);
            }
        }
        Arc::clone(&loaded.1)
    }

    fn state_of(&self, rule: &Rule, previous: &[ActiveRule]) -> Arc<Mutex<RuleState>> {
        match (previous.iter().find(|old| old.rule.target == rule.target), &rule.target) {
            (Some(old), _) => {
                if old.rule != *rule {
                    old.state.lock().restart(rule.max(Limit::Connections));
                }
                Arc::clone(&old.state)
            }
            (None, Target::Prefix(prefix)) => {
                let (state, measuring) =
                    RuleState::of_prefix(self.server.clone(), prefix.as_str().into());
                self.runtime.spawn(measuring);
                state
            }
            (None, _) => Arc::default(),
        }
    }
}

impl ActiveRule {
    fn applies_to(&self, sender: Sender<'_>) -> bool {
        match &self.rule.target {
            Target::Prefix(_) => false,
            Target::User(name) => name == sender.user,
            Target::Certificate(name) => **name == *sender.account.certificate,
            Target::Address(address) => sender.account.address == Some(*address),
            Target::Subnet(subnet) => {
                sender.account.address.is_some_and(|address| subnet.contains(&address))
            }
        }
    }

    fn target(&self) -> String {
        self.rule.target.words().join(" ")
    }
}
