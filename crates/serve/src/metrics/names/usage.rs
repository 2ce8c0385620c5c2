//! Metrics of the load that clients cause. etcd does not have them. The page needs no login, so only that of a metrics
//! port may name keys or users.

use super::float;
use crate::methods::Method;
use crate::metrics::text::Page;
use crate::overload::effects::Effects;
use api::quoratepb::{LimitUse, RuleUse};
use usage::Usage;

pub(in crate::metrics) fn limited_requests(page: &mut Page, effects: &Effects) {
    let help = "Requests that a rule, a fair share or the memory budget has affected.";
    page.family("quorate_limited_requests_total", "counter", help, |family| {
        effects
            .totals()
            .for_each(|(action, count)| family.sample(&[("action", action)], float(count)));
    });
    let help = "Failed calls that a limit or a freeze of the operator has rejected.";
    page.family("quorate_rule_rejected_calls_total", "counter", help, |family| {
        for method in Method::all() {
            // `rate` misses the first value of a series, so the usual ones start at 0.
            let count = effects.rejected_calls(method);
            if count > 0 || method.is_key_request() || method == Method::LeaseGrant {
                let (service, name) = method.name().split_once('/').unwrap_or_default();
                family.sample(&[("grpc_method", name), ("grpc_service", service)], float(count));
            }
        }
    });
}

pub(in crate::metrics) fn limits(page: &mut Page, rules: &[RuleUse]) {
    let mut write = |name, kind, help, value: fn(&RuleUse, &LimitUse) -> u64| {
        page.family(name, kind, help, |family| {
            for rule in rules {
                for limit in &rule.limits {
                    family.sample(
                        &[("limit", &limit.name), ("rule", &rule.target)],
                        float(value(rule, limit)),
                    );
                }
            }
        });
    };
    write(
        "quorate_limit_used",
        "gauge",
        "The amount that counts towards a limit.",
        RuleUse::counted,
    );
    write("quorate_limit_max", "gauge", "The maximum of a limit.", |_, limit| limit.max);
    write(
        "quorate_limit_rejected_total",
        "counter",
        "Requests that a limit has rejected.",
        |_, limit| limit.rejected,
    );
}

pub(in crate::metrics) fn written_bytes(page: &mut Page, usage: &Usage) {
    let help = "Bytes of keys and values that clients of this member have written.";
    page.counter("quorate_usage_written_bytes_total", help, usage.written_bytes());
}
