//! `limit`: sets, lists and removes the rules for prefixes and clients. The members enforce them.

use super::no_arguments;
use crate::command::Call;
use crate::exit::Exit;
use crate::key_text::message_text;
use crate::output::{Json, Printable, Rows, TextOutput, align};
use api::mvccpb::KeyValue;
use client::{Client, Code, Error};
use usage::rule::{KEYS_START, Limit, REPORT_ONLY, Rule, Target};

const HEAD: [&str; 3] = ["target", "name", "limits"];

fn target(call: &Call) -> Result<Target, Exit> {
    match call.args.iter().map(|word| str::from_utf8(word)).collect::<Vec<_>>()[..] {
        [Ok(kind), Ok(name)] => Target::parse(kind, name).map_err(Exit::bad_args),
        _ => {
            Err(Exit::bad_args("name a target in two words, such as `prefix /app/` or `user ann`"))
        }
    }
}

pub(crate) async fn set(call: &mut Call) -> Result<(), Exit> {
    let target = target(call)?;
    let given = Limit::NAMES.into_iter().filter(|name| !call.text(name).is_empty());
    let mut words: Vec<_> =
        given.map(|name| format!("{name}={}", call.text(name).replace(' ', ""))).collect();
    words.extend(call.switch(REPORT_ONLY).then(|| REPORT_ONLY.to_owned()));
    let (key, limits) = (target.key(), words.join(" "));
    Rule::parse(key.as_bytes(), limits.as_bytes()).map_err(Exit::bad_flag_value)?;
    let client = call.connect().await?;
    if let Some(previous) = client.put(&key[..], &limits[..]).prev_kv().await?.prev_kv {
        let [.., previous] = cells(&previous);
        call.io.print_error(&format!("Note: this replaces {previous}"));
    }
    if let Some(reason) = reason_for_no_effect(&client, &target).await {
        call.io.print_error(&format!("Warning: {reason}"));
    }
    call.show(&RuleList(vec![KeyValue { key: key.into(), value: limits.into(), ..<_>::default() }]))
}

async fn reason_for_no_effect(client: &Client, target: &Target) -> Option<&'static str> {
    if let Err(Error::Other { code: Code::Unimplemented, .. }) = client.limit_effects().await {
        return Some("this member ignores limits, as it does not run a current version of Quorate");
    }
    let Target::User(name) = target else { return None };
    let exists = client.auth_status().await.ok()?.enabled
        && client.user_list().await.ok()?.users.contains(name);
    (!exists).then_some("nobody can log in as this user; for the name in a certificate, use `limit set certificate`")
}

pub(crate) async fn list(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "limit list accepts no arguments")?;
    let rules = call.connect().await?.get(KEYS_START).prefix().await?.kvs;
    call.show(&RuleList(rules))
}

pub(crate) async fn remove(call: &mut Call) -> Result<(), Exit> {
    let key = target(call)?.key();
    let removed = call.connect().await?.delete(&key[..]).prev_kv().await?.prev_kvs;
    if removed.is_empty() {
        return Err(Exit::error("there is no such rule: `limit list` shows all"));
    }
    call.show(&RuleList(removed))
}

fn cells(rule: &KeyValue) -> [String; 3] {
    let key = String::from_utf8_lossy(&rule.key);
    let target = key.trim_start_matches(KEYS_START);
    let (kind, name) = target.split_once('/').unwrap_or((target, ""));
    [kind, name, &String::from_utf8_lossy(&rule.value)].map(message_text)
}

struct RuleList(Vec<KeyValue>);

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
