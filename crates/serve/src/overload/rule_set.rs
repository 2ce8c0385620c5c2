//! The rules and tenants of one moment, indexed so that a request costs the same with thousands of them.

use super::account::Sender;
use super::active_rule::ActiveRule;
use super::tenants::{Tenant, Tenants};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use usage::PrefixMap;
use usage::rule::{self, Rule, Target};
use usage::tenant::{self, Description};

#[derive(Default)]
pub(crate) struct RuleSet {
    pub tenants: Tenants,
    pub(super) by_key: BTreeMap<Bytes, Arc<ActiveRule>>,
    pub(super) by_prefix: PrefixMap<Arc<ActiveRule>>,
    by_user: HashMap<String, Arc<ActiveRule>>,
    by_certificate: HashMap<String, Arc<ActiveRule>>,
    of_addresses: Vec<Arc<ActiveRule>>,
}

impl RuleSet {
    /// Returns the next set. `texts` has the value for the key of each rule, and whether the rule is held.
    /// `tenants` are the keys with their descriptions, and `defaults` is the rule that their own rules amend.
    pub(super) fn updated(
        &self,
        mut texts: BTreeMap<Bytes, (Bytes, bool)>,
        tenants: &[KeyValue],
        defaults: &str,
    ) -> Self {
        let tenants = Vec::from_iter(tenants.iter().filter_map(|kv| {
            let name = tenant::name_in_key(&kv.key)?;
            let rule_key = Bytes::from(Target::Tenant(name.to_owned()).key());
            let id = tenant::id(name, kv.create_revision)?;
            Some((id, name, Description::parse(&kv.value)?, rule_key))
        }));
        for (.., rule_key) in &tenants {
            let (value, _) = texts.entry(rule_key.clone()).or_default();
            let amended = Bytes::from(rule::amended(defaults, &String::from_utf8_lossy(value)));
            // A tenant keeps its border even if its rule is invalid.
            let is_valid = Rule::parse(rule_key, &amended).is_ok();
            *value = if is_valid { amended } else { defaults.to_owned().into() };
        }

        let mut set = self.with_rules(texts);
        for (id, name, Description { prefix, .. }, rule_key) in tenants {
            if let Some(rule) = set.by_key.get(&rule_key).cloned() {
                set.tenants.insert(Tenant { id, name: name.to_owned(), prefix, rule });
            }
        }
        set
    }

    fn with_rules(&self, texts: BTreeMap<Bytes, (Bytes, bool)>) -> Self {
        let (mut set, mut prefixes) = (Self::default(), Vec::new());
        for (key, (value, is_held)) in texts {
            let active = match self.by_key.get(&key) {
                Some(old) if old.value == value && old.is_held == is_held => Arc::clone(old),
                old => match Rule::parse(&key, &value) {
                    Ok(rule) => Arc::new(ActiveRule::new(rule, &value, is_held, old)),
                    Err(error) => {
                        // Manual (disks): A key below `__quorate/limits/` is no rule of this release.
                        // Remedy: Replace it with `quoratectl limit set`, or delete it.
                        tracing::warn!(key = go::quote(&key), error, "ignored an invalid limit");
                        continue;
                    }
                },
            };
            let shared = Arc::clone(&active);
            match &active.rule.target {
                Target::Prefix(prefix) => prefixes.push((Bytes::from(prefix.clone()), shared)),
                Target::Tenant(_) => {}
                Target::User(name) => drop(set.by_user.insert(name.clone(), shared)),
                Target::Certificate(name) => drop(set.by_certificate.insert(name.clone(), shared)),
                Target::Address(_) | Target::Subnet(_) => set.of_addresses.push(shared),
            }
            set.by_key.insert(key, active);
        }
        Self { by_prefix: prefixes.into_iter().collect(), ..set }
    }

    pub(super) fn has_rules_for_clients(&self) -> bool {
        let has_names = !self.by_user.is_empty() || !self.by_certificate.is_empty();
        has_names || !self.of_addresses.is_empty() || !self.tenants.is_empty()
    }

    /// Returns the rules of a sender, except for that of its tenant.
    pub(super) fn of_sender(&self, sender: Sender<'_>) -> impl Iterator<Item = &ActiveRule> {
        let named =
            [self.by_certificate.get(&*sender.account.certificate), self.by_user.get(sender.user)];
        let of_address = self.of_addresses.iter().filter(move |active| active.applies_to(sender));
        of_address.chain(named.into_iter().flatten()).map(Arc::as_ref)
    }
}
