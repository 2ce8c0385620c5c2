//! `tenant list`.

use super::Tenant;
use crate::commands::{limit, no_arguments};
use crate::key_text::message_text;
use crate::output::{Json, Printable, Rows, TextOutput, align};
use crate::{Call, Exit};
use std::collections::HashMap;
use usage::PrefixMap;
use usage::reserved::{FREEZES, Freeze};

const HEAD: [&str; 6] = ["name", "prefix", "state", "users", "limits", "use"];

struct TenantList(Vec<Vec<String>>);

pub(crate) async fn list(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "tenant list accepts no arguments")?;
    let client = call.connect().await?;
    let (tenants, _) = Tenant::all(&client).await?;
    let rules = limit::rules(&client).await?.unwrap_or_default().rules;
    let rules: HashMap<_, _> = rules.iter().map(|rule| (&rule.key, rule)).collect();
    let freezes = client.get(FREEZES).prefix().keys_only().await?.kvs;
    let freezes = PrefixMap::from_iter(freezes.iter().filter_map(|kv| {
        let (cause, prefix) = Freeze::parse(&kv.key)?;
        Some((kv.key.slice_ref(prefix), cause))
    }));
    let row = |tenant: &Tenant| {
        let state = match freezes.of_key(tenant.prefix.as_bytes()).next() {
            Some(Freeze::Move) => "moved",
            Some(Freeze::Tenant) => "frozen",
            None => "active",
        };
        let [.., limits, shares] =
            rules.get(&tenant.rule_key()).map(|rule| limit::cells(rule)).unwrap_or_default();
        [&tenant.name, &tenant.prefix, state, &tenant.users.join(","), &limits, &shares]
            .map(message_text)
            .into()
    };
    call.show(&TenantList(tenants.iter().map(row).collect()))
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
