//! [`ActiveRule`]: a rule with the amounts that its target has used.

use super::account::Sender;
use super::rule_state::RuleState;
use bytes::Bytes;
use mvcc::KeyRange;
use parking_lot::Mutex;
use std::sync::Arc;
use usage::rule::{Rule, Target};

pub(super) struct ActiveRule {
    pub rule: Rule,
    /// The text of its limits.
    pub value: Bytes,
    pub is_held: bool,
    /// The end of the range of its prefix.
    range_end: Bytes,
    /// A new version of a rule continues with the state of the previous one.
    pub state: Arc<Mutex<RuleState>>,
}

impl ActiveRule {
    pub(super) fn new(rule: Rule, value: &[u8], is_held: bool, old: Option<&Arc<Self>>) -> Self {
        if let Some(old) = old.filter(|old| old.rule != rule) {
            old.state.lock().restart(&rule);
        }
        let range_end = match &rule.target {
            Target::Prefix(prefix) => client::prefix_end(prefix.as_bytes()),
            _ => Bytes::new(),
        };
        let state = old.map(|old| Arc::clone(&old.state)).unwrap_or_default();
        Self { rule, value: Bytes::copy_from_slice(value), is_held, range_end, state }
    }

    /// Returns the keys of a rule for a prefix.
    pub(super) fn keys(&self) -> Option<KeyRange<'_>> {
        let Target::Prefix(prefix) = &self.rule.target else { return None };
        Some(KeyRange::new(prefix.as_bytes(), &self.range_end))
    }

    pub(super) fn applies_to(&self, sender: Sender<'_>) -> bool {
        match &self.rule.target {
            Target::Prefix(_) | Target::Tenant(_) => false,
            Target::User(name) => name == sender.user,
            Target::Certificate(name) => **name == *sender.account.certificate,
            Target::Address(address) => sender.account.address == Some(*address),
            Target::Subnet(subnet) => {
                sender.account.address.is_some_and(|address| subnet.contains(&address))
            }
        }
    }

    pub(super) fn target(&self) -> String {
        self.rule.target.words().join(" ")
    }
}
