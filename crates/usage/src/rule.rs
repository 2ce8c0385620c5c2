//! The limits that an operator sets for a prefix or a client. Each rule is an ordinary key, so it reaches all members
//! and all backups:
//!
//! ```text
//! __quorate/limits/prefix//teams/a/   bytes=1GB keys=10000
//! __quorate/limits/user/ann           request-rate=100 report-only
//! ```

use bytesize::ByteSize;
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// The start of the range with all rules.
pub const KEYS_START: &str = "__quorate/limits/";
/// The exclusive end of that range.
pub const KEYS_END: &str = "__quorate/limits0";

/// The word for a rule that neither delays nor rejects.
pub const REPORT_ONLY: &str = "report-only";

/// Returns true if a store is so full that the limits of bytes count the history too. The quota 0 means none.
#[must_use]
pub fn counts_history(store_bytes: u64, quota_bytes: u64) -> bool {
    quota_bytes > 0 && store_bytes > quota_bytes / 100 * 80
}

/// Returns true if a key is reserved for a rule.
#[inline]
#[must_use]
pub fn is_key(key: &[u8]) -> bool {
    key.starts_with(KEYS_START.as_bytes())
}

/// Returns the words of `rule` and `changes`, sorted by name. Of two words for one limit, that in `changes` remains.
#[must_use]
pub fn amended(rule: &str, changes: &str) -> String {
    let words = rule.split_whitespace().chain(changes.split_whitespace());
    let by_name = BTreeMap::from_iter(words.map(|word| (word.split('=').next(), word)));
    Vec::from_iter(by_name.into_values()).join(" ")
}

/// The keys or the clients to which a rule applies.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs, reason = "named as in the command")]
pub enum Target {
    Prefix(String),
    Tenant(String),
    User(String),
    Certificate(String),
    Address(IpAddr),
    Subnet(IpNet),
}

impl Target {
    /// Parses the two words that name a target.
    ///
    /// # Errors
    /// The mistake and its remedy.
    pub fn parse(kind: &str, name: &str) -> Result<Self, String> {
        match kind {
            // An unset variable in a script must not limit everybody.
            _ if name.is_empty() => Err(format!("the {kind} is empty: name one")),
            "prefix" => Ok(Self::Prefix(name.to_owned())),
            "tenant" => Ok(Self::Tenant(name.to_owned())),
            "user" => Ok(Self::User(name.to_owned())),
            "certificate" => Ok(Self::Certificate(name.to_owned())),
            "address" => Self::parse_address(name).ok_or_else(|| {
                format!(
                    "invalid address {name:?}: use an IP address, or a subnet such as 10.0.0.0/24"
                )
            }),
            _ => Err(format!(
                "unknown target {kind:?}: choose prefix, tenant, user, certificate or address"
            )),
        }
    }

    /// Ignores a port, because the client gets another one with each connection.
    fn parse_address(text: &str) -> Option<Self> {
        if let Ok(subnet) = text.parse::<IpNet>() {
            return Some(Self::Subnet(subnet.trunc()));
        }
        let address =
            text.parse().or_else(|_| text.parse().map(|with_port: SocketAddr| with_port.ip()));
        address.ok().map(|address: IpAddr| Self::Address(address.to_canonical()))
    }

    /// Returns the two words that name the target.
    #[must_use]
    pub fn words(&self) -> [String; 2] {
        let (kind, name) = match self {
            Self::Prefix(prefix) => ("prefix", prefix.clone()),
            Self::Tenant(name) => ("tenant", name.clone()),
            Self::User(name) => ("user", name.clone()),
            Self::Certificate(name) => ("certificate", name.clone()),
            Self::Address(address) => ("address", address.to_string()),
            Self::Subnet(subnet) => ("address", subnet.to_string()),
        };
        [kind.to_owned(), name]
    }

    /// Returns the key of the target's rule.
    #[must_use]
    pub fn key(&self) -> String {
        KEYS_START.to_owned() + &self.words().join("/")
    }

    fn limits(&self) -> &'static [Limit] {
        match self {
            Self::Prefix(_) => &[Limit::Bytes, Limit::Keys, Limit::WriteRate],
            _ => &[Limit::RequestRate, Limit::Connections, Limit::Watches, Limit::Leases],
        }
    }
}

/// An amount that a rule can limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "named as in the command")]
pub enum Limit {
    Bytes,
    Keys,
    WriteRate,
    RequestRate,
    Connections,
    Watches,
    Leases,
}

impl Limit {
    /// The names of all variants, in their order.
    pub const NAMES: [&str; 7] =
        ["bytes", "keys", "write-rate", "request-rate", "connections", "watches", "leases"];

    /// Returns the name in rules and flags.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    fn parse_value(self, text: &str) -> Result<u64, String> {
        let (value, expected) = match self {
            Self::Bytes | Self::WriteRate => {
                (text.parse().ok().map(|ByteSize(bytes)| bytes), "a size such as 500MB")
            }
            _ => (text.parse().ok(), "a whole number from 0"),
        };
        value.ok_or_else(|| format!("invalid value {text:?} for {}: use {expected}", self.name()))
    }
}

/// The limits of one target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The keys or clients.
    pub target: Target,
    /// Whether requests above the limits are only counted.
    pub is_report_only: bool,
    values: [Option<u64>; Limit::NAMES.len()],
}

impl Rule {
    /// Parses a stored rule.
    ///
    /// # Errors
    /// The mistake and its remedy.
    pub fn parse(key: &[u8], value: &[u8]) -> Result<Self, String> {
        let words =
            str::from_utf8(key).ok().and_then(|key| key.strip_prefix(KEYS_START)?.split_once('/'));
        let (kind, name) = words.ok_or("the key names no target: use `quoratectl limit set`")?;
        let mut rule = Self {
            target: Target::parse(kind, name)?,
            is_report_only: false,
            values: <_>::default(),
        };
        let limits = rule.target.limits();
        let names = limits.iter().map(|limit| limit.name()).collect::<Vec<_>>().join(", ");
        for word in String::from_utf8_lossy(value).split_whitespace() {
            let (name, value) = word.split_once('=').unwrap_or((word, ""));
            match limits.iter().find(|limit| limit.name() == name) {
                Some(limit) => rule.values[*limit as usize] = Some(limit.parse_value(value)?),
                None if word == REPORT_ONLY => rule.is_report_only = true,
                None => {
                    return Err(format!(
                        "{name:?} is no limit for this {kind}: choose from {names}"
                    ));
                }
            }
        }
        if rule.values.iter().all(Option::is_none) {
            return Err(format!("the rule has no limit: choose from {names}"));
        }
        Ok(rule)
    }

    /// Returns the limits that the rule has, with their maxima.
    pub fn limits(&self) -> impl Iterator<Item = (Limit, u64)> {
        self.target.limits().iter().filter_map(|limit| Some((*limit, self.max(*limit)?)))
    }

    /// Returns the maximum, if the rule has one.
    #[must_use]
    pub fn max(&self, limit: Limit) -> Option<u64> {
        self.values[limit as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(target: &str, value: &str) -> Result<Rule, String> {
        Rule::parse(format!("{KEYS_START}{target}").as_bytes(), value.as_bytes())
    }

    #[test]
    fn a_rule_has_a_target_and_its_limits() {
        let rule = parse("prefix//a/b", "bytes=1.5kB\r\nkeys=0 report-only\n").unwrap();
        assert_eq!((&rule.target, rule.is_report_only), (&Target::Prefix("/a/b".into()), true));
        assert_eq!(
            [Limit::Bytes, Limit::Keys, Limit::WriteRate].map(|limit| rule.max(limit)),
            [Some(1500), Some(0), None]
        );
        for (text, name) in [
            ("::ffff:10.0.0.7", "10.0.0.7"),
            ("10.0.0.7:51234", "10.0.0.7"),
            ("[fd00::7]:51234", "fd00::7"),
            ("10.0.0.7/24", "10.0.0.0/24"),
        ] {
            assert_eq!(
                parse(&format!("address/{text}"), "leases=1").unwrap().target.words(),
                ["address", name]
            );
        }
    }

    #[test]
    fn a_mistake_names_its_remedy() {
        for (target, value, remedy) in [
            ("prefix/", "keys=1", "is empty"),
            ("prefix", "keys=1", "limit set"),
            ("team/a", "keys=1", "choose prefix"),
            ("address/10.0.0", "leases=1", "or a subnet"),
            ("user/ann", "bytes=1GB", "choose from request-rate"),
            ("user/ann", "report-only", "has no limit"),
            ("user/ann", "leases=-1", "whole number"),
            ("prefix/a", "bytes=1XB", "such as 500MB"),
        ] {
            let error = parse(target, value).unwrap_err();
            assert!(error.contains(remedy), "{error}");
        }
    }
}
