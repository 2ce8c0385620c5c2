//! [`Forecast`]: finds out before the first write whether a limit or the quota would stop a large change halfway.

use crate::PrefixMap;
use crate::rule::{self, Limit};
use api::quoratepb::{RuleUse, RulesResponse};
use bytes::Bytes;
use bytesize::ByteSize;

/// The bytes that the store's files need for a record, beyond the record itself.
const FILE_BYTES_PER_RECORD: i64 = 64;

/// The effect of some changes on the limits of prefixes, and on the quota.
#[derive(Debug, Clone)]
pub struct Forecast {
    state: RulesResponse,
    /// The positions of the rules in `state`, and in `growths`.
    positions: PrefixMap<usize>,
    growths: Vec<Growth>,
    file_bytes: i64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Growth {
    keys: i64,
    bytes: i64,
    written_bytes: i64,
}

impl Forecast {
    /// Starts from the present use that a member has reported.
    #[must_use]
    pub fn new(state: RulesResponse) -> Self {
        let positions = state.rules.iter().enumerate().filter_map(|(position, rule)| {
            let prefix = rule.target.strip_prefix("prefix ").filter(|_| !rule.is_report_only)?;
            Some((Bytes::from(prefix.to_owned()), position))
        });
        let (positions, growths) =
            (positions.collect(), vec![Growth::default(); state.rules.len()]);
        Self { state, positions, growths, file_bytes: 0 }
    }

    /// Counts the change of a key from one size of its record to another. `None` means that the key does not exist.
    ///
    /// Deletions must be written first. A smaller value makes no room, because its put can be the last one.
    pub fn add(&mut self, key: &[u8], present: Option<i64>, new: Option<i64>) {
        let difference = new.unwrap_or(0) - present.unwrap_or(0);
        for position in self.positions.of_key(key) {
            let growth = &mut self.growths[*position];
            growth.keys += i64::from(new.is_some()) - i64::from(present.is_some());
            growth.bytes += if new.is_some() { difference.max(0) } else { difference };
            growth.written_bytes += new.unwrap_or(0);
        }
        self.file_bytes += new.map_or(0, |bytes| bytes + FILE_BYTES_PER_RECORD);
    }

    /// Returns the error of an undo for which [`Self::check`] has failed.
    #[must_use]
    pub fn refused_undo(obstacle: &str) -> String {
        format!(
            "nothing was restored, because {obstacle}. Do not compact, because that removes the old values"
        )
    }

    /// Checks the changes so far.
    ///
    /// # Errors
    /// The first limit that would reject one of them, with its remedy.
    pub fn check(&self) -> Result<(), String> {
        let RulesResponse { store_bytes, quota_bytes, rules, .. } = &self.state;
        let needed = store_bytes.saturating_add_signed(self.file_bytes);
        if self.file_bytes > 0 && (1..needed).contains(quota_bytes) {
            return Err(format!(
                "the store would need {}, above its quota of {}: raise --quota-backend-bytes",
                size(needed),
                size(*quota_bytes)
            ));
        }
        let counts_history = rule::counts_history(needed, *quota_bytes);
        let mut written =
            rules.iter().zip(&self.growths).filter(|(_, growth)| growth.written_bytes > 0);
        written.try_for_each(|(rule, growth)| growth.check(rule, counts_history))
    }
}

impl Growth {
    fn check(self, rule: &RuleUse, counts_history: bool) -> Result<(), String> {
        for limit in &rule.limits {
            let after = |growth: i64| {
                Some(limit.used.saturating_add_signed(growth))
                    .filter(|total| growth > 0 && *total > limit.max)
            };
            let is = |kind: Limit| limit.name == kind.name();
            let needed = if is(Limit::Keys) {
                after(self.keys).map(|keys| format!("{keys} keys"))
            } else if is(Limit::Bytes) && counts_history {
                let growth = self.written_bytes.saturating_add_unsigned(rule.history_bytes);
                after(growth).map(|bytes| {
                    format!("{} with its history, which counts in a nearly full store", size(bytes))
                })
            } else if is(Limit::Bytes) {
                after(self.bytes).map(size)
            } else {
                (limit.max == 0).then(|| "a write rate".to_owned())
            };
            if let Some(needed) = needed {
                return Err(format!(
                    "the {} has the limit {}, and would need {needed}: raise it with `quoratectl limit set`",
                    rule.target, rule.value
                ));
            }
        }
        Ok(())
    }
}

fn size(bytes: u64) -> String {
    ByteSize(bytes).display().si().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::quoratepb::LimitUse;

    #[test]
    fn a_forecast_names_the_first_obstacle() {
        let limit =
            |name: &str, used, max| LimitUse { name: name.to_owned(), used, max, ..<_>::default() };
        let rule = RuleUse {
            target: "prefix /a/".to_owned(),
            limits: vec![limit("bytes", 600, 1000), limit("keys", 9, 10)],
            history_bytes: 5000,
            ..RuleUse::default()
        };
        let (new, deleted) = (("/a/", None, Some(300)), ("/a/", Some(300), None));
        for (store_bytes, changes, expected) in [
            (0, vec![new], ""),
            (0, vec![new, new], "would need 1.2 kB"),
            (0, vec![deleted, new, new], ""),
            (0, vec![("/a/", Some(600), Some(1)), ("/a/", None, Some(500))], "would need 1.1 kB"),
            (0, vec![("/a/", None, Some(1)); 2], "would need 11 keys"),
            (0, vec![("/b/", None, Some(5000))], ""),
            (7900, vec![new], "with its history"),
            (9900, vec![("/b/", None, Some(300))], "above its quota"),
            (20_000, vec![deleted], ""),
        ] {
            let rules = vec![rule.clone()];
            let mut forecast = Forecast::new(RulesResponse {
                header: None,
                rules,
                store_bytes,
                quota_bytes: 10_000,
            });
            changes
                .iter()
                .for_each(|(key, present, new)| forecast.add(key.as_bytes(), *present, *new));
            let text = forecast.check().err().unwrap_or_default();
            assert!(
                text.contains(expected) && text.is_empty() == expected.is_empty(),
                "{changes:?}: {text}"
            );
        }
    }
}
