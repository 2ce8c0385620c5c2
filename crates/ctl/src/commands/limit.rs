//! `limit`: sets, lists and removes the rules for prefixes, tenants and clients. The members enforce them.

use super::no_arguments;
use crate::command::{Call, is_etcd_program};
use crate::exit::Exit;
use crate::key_text::message_text;
use crate::one_tenant;
use crate::output::{Json, Printable, Rows, TextOutput, align};
use api::mvccpb::KeyValue;
use api::quoratepb::{HoldRequest, HoldResponse, LimitUse, RuleUse, RulesRequest, RulesResponse};
use client::{Client, Code, Error, EtcdError};
use usage::rule::{KEYS_START, Limit, REPORT_ONLY, Rule, Target};
use usage::{Forecast, tenant};

const HEAD: [&str; 4] = ["target", "name", "limits", "use"];

fn target(call: &Call) -> Result<Target, Exit> {
    match call.args.iter().map(|word| str::from_utf8(word)).collect::<Vec<_>>()[..] {
        [Ok(kind), Ok(name)] => Target::parse(kind, name).map_err(Exit::bad_args),
        _ => {
            Err(Exit::bad_args("name a target in two words, such as `prefix /app/` or `user ann`"))
        }
    }
}

/// Returns the limits in the flags, as words of a rule.
pub(super) fn words(call: &Call, names: &[&str]) -> Vec<String> {
    let given = names.iter().filter(|name| !call.text(name).is_empty());
    given.map(|name| format!("{name}={}", call.text(name).replace(' ', ""))).collect()
}

/// Returns the rules that the user may see, with their use. A member of etcd has none.
pub(super) async fn rules(client: &Client) -> client::Result<Option<RulesResponse>> {
    if_supported(client.call("/quoratepb.Rules/List", &RulesRequest {}).await)
}

/// Returns a forecast that starts from the present state.
pub(super) async fn forecast(client: &Client) -> client::Result<Forecast> {
    Ok(Forecast::new(rules(client).await?.unwrap_or_default()))
}

/// Prints the limits of a key whose put has failed for lack of space, or because of a rate.
pub(super) async fn explain(call: &mut Call, client: &Client, key: &[u8], error: &Error) {
    if is_etcd_program(call.program)
        || !matches!(error, Error::Refused(EtcdError::NoSpace | EtcdError::TooManyRequests))
    {
        return;
    }
    for rule in rules(client).await.ok().flatten().unwrap_or_default().rules {
        let has_key = rule
            .target
            .strip_prefix("prefix ")
            .is_some_and(|prefix| key.starts_with(prefix.as_bytes()));
        if (has_key || rule.applies_to_caller) && rule.limits.iter().any(|limit| limit.rejected > 0)
        {
            let [kind, name, limits, shares] = cells(&rule);
            call.io.print_error(&format!(
                "Note: the {kind} {name} has the limit {limits}, and uses {shares}"
            ));
        }
    }
}

pub(crate) async fn set(call: &mut Call) -> Result<(), Exit> {
    let target = target(call)?;
    let mut words = words(call, &Limit::NAMES);
    words.extend(call.switch(REPORT_ONLY).then(|| REPORT_ONLY.to_owned()));
    let (key, limits) = (target.key(), words.join(" "));
    Rule::parse(key.as_bytes(), limits.as_bytes()).map_err(Exit::bad_flag_value)?;
    let client = call.connect().await?;
    if let Target::Prefix(prefix) = &target {
        one_tenant::check(call.program, &client, prefix.as_bytes()).await?;
    }
    let previous = match client.put(&key[..], &limits[..]).prev_kv().await {
        Ok(response) => response.prev_kv.map(|kv| stored(&kv).value),
        Err(error @ Error::Refused(EtcdError::NoSpace)) => {
            let response = hold(call, &client, &key, &limits).await?.ok_or(error)?;
            call.io.print_error(
                "Note: the store is full, so the members keep the rule in memory until they can write it. It is lost if all of \
                 them stop before that",
            );
            Some(response.previous_value).filter(|value| !value.is_empty())
        }
        Err(error) => return Err(error.into()),
    };
    if let Some(previous) = previous {
        call.io.print_error(&format!("Note: this replaces {}", message_text(&previous)));
    }
    let has_port = str::from_utf8(&call.args[1])
        .is_ok_and(|name| name.parse::<std::net::SocketAddr>().is_ok());
    if has_port && matches!(target, Target::Address(_)) {
        call.io.print_error("Note: the rule applies to all ports of this address");
    }
    if let Some(reason) = reason_for_no_effect(&client, &target).await {
        call.io.print_error(&format!("Warning: {reason}"));
    }
    call.show(&RuleList(vec![RuleUse { key, value: limits, ..<_>::default() }]))
}

/// Returns `None` if the member cannot hold rules.
async fn hold(
    call: &mut Call,
    client: &Client,
    key: &str,
    value: &str,
) -> Result<Option<HoldResponse>, Exit> {
    let request = HoldRequest { key: key.to_owned(), value: value.to_owned() };
    let response: Option<HoldResponse> =
        if_supported(client.call("/quoratepb.Rules/Hold", &request).await)?;
    if let Some(response) =
        response.as_ref().filter(|response| !response.missing_members.is_empty())
    {
        let names = message_text(&response.missing_members.join(", "));
        call.io
            .print_error(&format!("Warning: these members have not confirmed the change: {names}"));
    }
    Ok(response)
}

fn if_supported<T>(result: client::Result<T>) -> client::Result<Option<T>> {
    match result {
        Err(Error::Other { code: Code::Unimplemented, .. }) => Ok(None),
        result => result.map(Some),
    }
}

async fn reason_for_no_effect(client: &Client, target: &Target) -> Option<&'static str> {
    if let Err(Error::Other { code: Code::Unimplemented, .. }) =
        client.admin().limit_effects().await
    {
        return Some(
            "this member ignores limits, as it does not run a current version of Quorate (or it is a proxy)",
        );
    }
    if matches!(target, Target::Prefix(prefix) if prefix.contains('*')) {
        return Some(
            "the * is no wildcard, so the rule only applies to keys that contain it: omit it, or set a rule for each prefix",
        );
    }
    if let Target::Tenant(name) = target {
        let exists = client.get(tenant::key(name)).count_only().await.ok()?.count > 0;
        return (!exists).then_some("there is no such tenant yet: `tenant list` shows all");
    }
    let Target::User(name) = target else { return None };
    let exists = client.auth_status().await.ok()?.enabled
        && client.user_list().await.ok()?.users.contains(name);
    (!exists).then_some("nobody can log in as this user; for the name in a certificate, use `limit set certificate`")
}

pub(crate) async fn list(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "limit list accepts no arguments")?;
    let client = call.connect().await?;
    let active = rules(&client).await?;
    // The keys also have the rules that this member ignores.
    let keys = match client.get(KEYS_START).prefix().await {
        Err(Error::Refused(EtcdError::PermissionDenied)) if active.is_some() => Vec::new(),
        result => result?.kvs,
    };
    let rules = keys.iter().map(stored).chain(active.unwrap_or_default().rules);
    let by_key = std::collections::BTreeMap::from_iter(rules.map(|rule| (rule.key.clone(), rule)));
    call.show(&RuleList(by_key.into_values().collect()))
}

pub(crate) async fn remove(call: &mut Call) -> Result<(), Exit> {
    let target = target(call)?;
    let key = target.key();
    let client = call.connect().await?;
    let held = hold(call, &client, &key, "")
        .await?
        .map(|response| response.previous_value)
        .filter(|value| !value.is_empty());
    let deleted =
        client.delete(&key[..]).prev_kv().await?.prev_kvs.first().map(|kv| stored(kv).value);

    // `limit list` shows the default limits of a tenant, which have no key.
    let is_tenant = matches!(target, Target::Tenant(_));
    let missing = match is_tenant {
        true => {
            "there is no such rule, and a tenant keeps its default limits: `limit set tenant` raises them"
        }
        false => "there is no such rule: `limit list` shows all",
    };
    let value = held.or(deleted).ok_or_else(|| Exit::error(missing))?;
    if is_tenant {
        call.io.print_error("Note: a tenant without a rule has the default limits");
    }
    call.show(&RuleList(vec![RuleUse { key, value, ..<_>::default() }]))
}

fn stored(kv: &KeyValue) -> RuleUse {
    let [key, value] =
        [&kv.key, &kv.value].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    RuleUse { key, value, ..<_>::default() }
}

pub(super) fn cells(rule: &RuleUse) -> [String; 4] {
    let target = rule.key.trim_start_matches(KEYS_START);
    let (kind, name) = target.split_once('/').unwrap_or((target, ""));
    let share = |limit: &LimitUse| {
        let counted = rule.counted(limit);
        let history = if counted > limit.used { " with its history" } else { "" };
        format!("{} {:.0} %{history}", limit.name, 100.0 * counted as f64 / limit.max as f64)
    };
    let shares = rule.limits.iter().filter(|limit| limit.max > 0).map(share);
    let notes = Vec::from_iter(shares.chain(rule.is_held.then(|| "only in memory".to_owned())));
    [kind, name, &rule.value, &notes.join(", ")].map(message_text)
}

struct RuleList(Vec<RuleUse>);

impl Printable for RuleList {
    fn simple(&self, out: &mut TextOutput) {
        let rows = self.rows().map(|table| table.rows).unwrap_or_default();
        align(&rows, 0).iter().for_each(|line| out.line(format_args!("{line}")));
    }

    fn json(&self, json: &mut Json) {
        json.list(&self.0, |json, rule| {
            json.object(|object| {
                for (name, cell) in HEAD.into_iter().zip(cells(rule)) {
                    object.field(name, &cell);
                }
            });
        });
    }

    fn rows(&self) -> Option<Rows> {
        Some(Rows { head: &HEAD, rows: self.0.iter().map(|rule| cells(rule).into()).collect() })
    }
}
