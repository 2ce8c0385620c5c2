//! Refuses the prefix `/shop` if there are the tenants `/shop/` and `/shop-eu/`. Each command that selects keys by a prefix
//! passes it to this module, and `one_tenant/tests.rs` lists the exceptions.
//!
//! Invariant: the check needs no leader, sends no request that a member would deny, and has no error of its own. It guards
//! against a typing mistake of root. Permissions restrict the other users.

use crate::command::{Call, is_etcd_program};
use crate::exit::Exit;
use api::mvccpb::KeyValue;
use api::quoratepb::{RulesRequest, RulesResponse};
use client::Client;
use usage::reserved::TENANTS;
use usage::tenant::{self, Description};

/// Connects, and applies [`check`].
pub(crate) async fn connect(call: &mut Call, prefix: &[u8]) -> Result<Client, Exit> {
    let client = call.connect().await?;
    check(call.program, &client, prefix).await?;
    Ok(client)
}

/// Fails if a prefix lacks the last slash of one of the cluster's tenants, and so includes another one.
pub(crate) async fn check(program: &str, client: &Client, prefix: &[u8]) -> Result<(), Exit> {
    if is_etcd_program(program) || prefix.is_empty() || prefix.ends_with(b"/") {
        return Ok(());
    }
    check_among(&read_if_several(client).await.unwrap_or_default(), prefix)
}

/// Returns the prefix whose keys a range has, or the empty one for any other range.
pub(crate) fn prefix_of_range<'a>(key: &'a [u8], range_end: &[u8]) -> &'a [u8] {
    if client::prefix_end(key)[..] == *range_end { key } else { &[] }
}

/// Like [`check`], with the keys that describe the tenants.
pub(crate) fn check_among(descriptions: &[KeyValue], prefix: &[u8]) -> Result<(), Exit> {
    let tenants =
        Vec::from_iter(descriptions.iter().filter_map(|kv| Description::parse(&kv.value)));
    let prefixes = tenants.iter().map(|tenant| &tenant.prefix[..]);
    tenant::check_one_tenant(prefix, prefixes).map_err(|meant| {
        let meant = go::shell_word(meant);
        Exit::bad_args(format!("this prefix includes several tenants: write {meant}"))
    })
}

/// Returns the descriptions of the tenants, or none unless the user can see several.
async fn read_if_several(client: &Client) -> client::Result<Vec<KeyValue>> {
    // Each user may list the rules, and only root gets those of other tenants.
    let visible: RulesResponse = client.call("/quoratepb.Rules/List", &RulesRequest {}).await?;
    if visible.rules.iter().filter(|rule| rule.target.starts_with("tenant ")).count() < 2 {
        return Ok(Vec::new());
    }
    Ok(client.get(TENANTS).prefix().serializable().await?.kvs)
}

#[cfg(test)]
mod tests;
