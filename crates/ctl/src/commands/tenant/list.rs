//! `tenant list`.

use super::Tenant;
use crate::commands::{limit, no_arguments};
use crate::key_text::{key_text, message_text};
use crate::output::{Json, Printable, Rows, TextOutput, align};
use crate::{Call, Exit};
use api::mvccpb::KeyValue;
use std::collections::HashMap;
use usage::reserved::{FREEZES, Freeze};

const HEAD: [&str; 7] = ["name", "prefix", "state", "users", "limits", "use", "freezes"];

struct TenantList(Vec<Vec<String>>);

pub(crate) async fn list(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "tenant list accepts no arguments")?;
    let client = call.connect().await?;
    let (tenants, _) = Tenant::all(&client).await?;
    let rules = limit::rules(&client).await?.unwrap_or_default().rules;
    let rules: HashMap<_, _> = rules.iter().map(|rule| (&rule.key, rule)).collect();
    let freezes = client.get(FREEZES).prefix().await?.kvs;
    let freezes = Vec::from_iter(freezes.iter().filter_map(FrozenPrefix::parse));

    let row = |tenant: &Tenant| -> Vec<String> {
        let keys = [tenant.prefix_rule_key(), tenant.client_rule_key()];
        let cells = keys.iter().filter_map(|key| rules.get(key)).map(|rule| limit::cells(rule));
        let (limits, mut shares): (Vec<_>, Vec<_>) =
            cells.map(|[_, _, limits, shares]| (limits, shares)).unzip();
        shares.retain(|text| !text.is_empty());

        let own = Vec::from_iter(freezes.iter().filter(|freeze| tenant.overlaps(freeze.prefix)));
        let reasons = Vec::from_iter(own.iter().map(|freeze| freeze.describe()));
        let cells = [
            tenant.name.clone(),
            tenant.prefix.clone(),
            state(tenant, &own).to_owned(),
            tenant.users.join(","),
            limits.join(" "),
            shares.join(", "),
            reasons.join("; "),
        ];
        cells.iter().map(|cell| message_text(cell)).collect()
    };
    call.show(&TenantList(tenants.iter().map(row).collect()))?;

    // Scripts expect a tenant in each row.
    for freeze in &freezes {
        if !tenants.iter().any(|tenant| tenant.overlaps(freeze.prefix)) {
            let text = message_text(&freeze.describe());
            call.io.print_error(&format!("Note: outside of the tenants, {text}"));
        }
    }
    Ok(())
}

/// Returns the state of a tenant with these freezes.
fn state(tenant: &Tenant, freezes: &[&FrozenPrefix<'_>]) -> &'static str {
    let is_covered_by = |cause: Freeze| {
        let mut of_cause = freezes.iter().filter(|freeze| freeze.cause == cause);
        of_cause.any(|freeze| tenant.prefix.as_bytes().starts_with(freeze.prefix))
    };
    if is_covered_by(Freeze::Move) {
        "moved"
    } else if is_covered_by(Freeze::Tenant) {
        "frozen"
    } else if freezes.is_empty() {
        "active"
    } else {
        "partly-frozen"
    }
}

struct FrozenPrefix<'a> {
    cause: Freeze,
    prefix: &'a [u8],
    reason: &'a [u8],
}

impl<'a> FrozenPrefix<'a> {
    fn parse(kv: &'a KeyValue) -> Option<Self> {
        let (cause, prefix) = Freeze::parse(&kv.key)?;
        Some(Self { cause, prefix, reason: &kv.value })
    }

    fn describe(&self) -> String {
        format!("{} is frozen: {}", key_text(self.prefix), String::from_utf8_lossy(self.reason))
    }
}

impl Printable for TenantList {
    fn simple(&self, out: &mut TextOutput) {
        align(&self.0, 0).iter().for_each(|line| out.line(format_args!("{line}")));
    }

    fn json(&self, json: &mut Json) {
        json.list(&self.0, |json, row| {
            json.object(|object| {
                for (name, cell) in HEAD.into_iter().zip(row) {
                    object.field(name, cell);
                }
            });
        });
    }

    fn rows(&self) -> Option<Rows> {
        Some(Rows { head: &HEAD, rows: self.0.clone() })
    }
}
