//! Members, limits and freezes that reject requests.

use super::space::{COMPACTION_PRICE, compact_command};
use super::{Checks, join};
use crate::shell_word;
use api::quoratepb::rejection::Cause;
use api::quoratepb::{LimitUse, RuleUse};
use std::collections::BTreeMap;
use usage::reserved::Freeze;

pub(super) fn members(checks: &mut Checks<'_>) {
    for (member, _, facts) in checks.cluster.facts() {
        for rejection in &facts.rejections {
            let name = member.name();
            let finding = match rejection.cause() {
                // Manual (findings): m1 cannot write its audit log, and rejects all writes.
                // Remedy: Free or repair the disk of the [audit log](audit-log.md#if-the-file-cannot-be-written).
                Cause::AuditLog => checks
                    .problem("audit-log", format!("{name} rejects all writes, because it cannot write its audit log."))
                    .remedy("Free or repair the disk of its --audit-log. The member then continues by itself."),
                // Manual (findings): m1 accepts no new clients.
                // Remedy: Stop the client that opens too many connections, or raise the member's limit of open files.
                Cause::Connections => checks
                    .problem("connections", format!("{name} accepts no new clients."))
                    .remedy("Stop the client that opens too many connections, or raise the member's limit of open files."),
            };
            finding.evidence(&rejection.error);
        }
    }
}

pub(super) fn limits(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    let all = || checks.cluster.facts().map(|(_, _, facts)| facts);
    let mut rules = BTreeMap::<&str, Vec<&RuleUse>>::new();
    for rule in all().flat_map(|facts| &facts.rules).filter(|rule| !rule.is_report_only) {
        rules.entry(&rule.target).or_default().push(rule);
    }
    let rejected =
        Vec::from_iter(all().flat_map(|facts| &facts.effects).filter(|effect| effect.rejected > 0));
    for (target, copies) in rules {
        let limits = || copies.iter().flat_map(|rule| &rule.limits);
        let count: i64 = rejected
            .iter()
            .filter(|effect| effect.target == target)
            .map(|effect| effect.rejected)
            .sum();
        let is_reached =
            |rule: &&RuleUse| rule.limits.iter().any(|limit| rule.counted(limit) >= limit.max);
        if count == 0 && !copies.iter().any(is_reached) {
            continue;
        }
        let is_filled_by_history = |rule: &&&RuleUse| {
            let is_cause =
                |limit: &LimitUse| rule.counted(limit) > limit.used && limit.used < limit.max;
            rule.limits.iter().any(|limit| {
                is_cause(limit) && (limit.rejected > 0 || rule.counted(limit) >= limit.max)
            })
        };
        if let Some((rule, (_, found, _))) =
            copies.iter().find(is_filled_by_history).zip(cluster.facts().next())
        {
            // Manual (findings): A limit rejects requests. That is a problem if it stops the doctor itself, and otherwise
            // advice.
            // Remedy: [Raise or remove the limit](load.md#stop-a-client-or-limit-a-team).
            checks
                .advice("limit", format!("The history of the {target} fills its limit, because the store is nearly full."))
                .evidence(format!("{}; history: {:.1} MB; recently rejected: {count}", rule.value, rule.history_bytes as f64 / 1e6))
                .remedy(format!("Raise the quota, or drop the earlier values of all keys with a compaction. {COMPACTION_PRICE}"))
                .command(compact_command(found));
            continue;
        }
        let stops_us = copies.iter().any(|rule| rule.applies_to_caller)
            && limits().any(|limit| {
                limit.max == 0 && matches!(&*limit.name, "request-rate" | "connections")
            });
        let effect = if stops_us {
            "rejects all requests of clients like this one"
        } else {
            "rejects requests"
        };
        let (kind, name) = target.split_once(' ').unwrap_or_default();
        // Without its rule, a tenant still has the default limits. Only a rule can have the limit 0.
        let (remedy, command) = if kind == "tenant" && limits().all(|limit| limit.max > 0) {
            ("raise the limit", raise_command(name, &copies))
        } else {
            ("raise or remove the limit", format!("limit remove -- {kind} {}", shell_word(name)))
        };
        checks
            .add("limit", stops_us, format!("The limit for the {target} {effect}."))
            .evidence(format!("{}; recently rejected: {count}", copies[0].value))
            .remedy(format!("If that is not intended, {remedy}. Nothing then protects the others from this load:"))
            .command(command);
    }
    let mut overloaded = Vec::from_iter(
        rejected
            .iter()
            .filter(|effect| effect.target.is_empty())
            .map(|effect| format!("{} ({})", effect.client, effect.limit)),
    );
    overloaded.sort();
    overloaded.dedup();
    if !overloaded.is_empty() {
        // Manual (findings): Advice: members were overloaded, and have rejected requests.
        // Remedy: [Find the client](load.md).
        checks
            .advice("overload", "Members have rejected requests, because they were overloaded.")
            .evidence(join(overloaded.into_iter().take(10)))
            .remedy(format!(
                "Slow these clients down, or raise {}.",
                cluster.setting("memory-budget")
            ));
    }
}

/// Returns the command that doubles the limits that a tenant has reached, and keeps its others. `copies` has its rule at
/// each member.
fn raise_command(tenant: &str, copies: &[&RuleUse]) -> String {
    let all = || copies.iter().flat_map(|rule| &rule.limits);
    let flags = copies[0].limits.iter().map(|LimitUse { name, max, .. }| {
        let is_reached =
            all().any(|copy| copy.name == *name && (copy.rejected > 0 || copy.used >= copy.max));
        format!(" --{name} {}", if is_reached { max.saturating_mul(2) } else { *max })
    });
    format!("limit set{} -- tenant {}", String::from_iter(flags), shell_word(tenant))
}

pub(super) fn freezes(checks: &mut Checks<'_>) {
    let cluster = checks.cluster;
    let all = cluster.observed().flat_map(|(_, found)| &found.freezes);
    let by_key = BTreeMap::from_iter(all.map(|frozen| (frozen.cause.key(&frozen.prefix), frozen)));
    for (key, frozen) in by_key {
        let (remedy, command) = match (frozen.cause, &frozen.tenant) {
            (Freeze::Move, _) => (
                "Lift the freeze only when no client uses these keys here, because later writes do not reach the destination:",
                go::shell_command("move", &frozen.prefix, " --unfreeze"),
            ),
            (Freeze::Tenant, Some(name)) => (
                "When the tenant may write again, lift the freeze:",
                go::shell_command("tenant unfreeze", name.as_bytes(), ""),
            ),
            (Freeze::Tenant, None) => (
                "No tenant has exactly this prefix. When its clients may write again, delete the freeze:",
                go::shell_command("del", &key, ""),
            ),
        };
        // Manual (findings): Advice: a move or `tenant freeze` has frozen a prefix, so the members reject its writes.
        // Remedy: When the reason has ended, lift the freeze of the [move](moving.md#the-steps) or of the
        // [tenant](tenants.md#restore-a-tenant).
        checks
            .advice(
                "freeze",
                format!("The prefix {} is frozen, and rejects writes.", go::quote(&frozen.prefix)),
            )
            .evidence(&frozen.reason)
            .remedy(remedy)
            .command(command);
    }
}
