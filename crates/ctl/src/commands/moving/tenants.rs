//! The limits and the tenants of the keys that move.

use super::copier::Copier;
use super::{Failure, Result};
use crate::commands::put_batch::KEYS_MAX;
use crate::commands::tenant::Tenant;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{RequestOp, TxnRequest};
use api::mvccpb::KeyValue;
use client::{Client, Compare, Put};
use usage::rule::Target;

/// Returns the limits of the prefix, of its parts, and of the clients of its tenants.
async fn read_limits(copier: &Copier<'_>, is_required: bool) -> Result<Vec<KeyValue>> {
    let prefix = &copier.destination.keys.prefix;
    let start = [Target::Prefix(String::new()).key().as_bytes(), &prefix[..]].concat();
    let mut rules = match copier.source.get(start).prefix().await {
        Ok(found) => found.kvs,
        Err(error) if is_required => return Err(Failure::at_source(error)),
        // The user may only have the permission for the prefix.
        Err(_) => return Ok(Vec::new()),
    };

    let tenants = match Tenant::valid(copier.source).await {
        Err(error) if is_required => return Err(Failure::at_source(error)),
        found => found.unwrap_or_default(),
    };
    let others = Tenant::valid(copier.destination.client).await.map_err(Failure::at_destination)?;
    for tenant in tenants.iter().filter(|tenant| tenant.prefix.as_bytes().starts_with(prefix)) {
        // The rule would apply to an unrelated tenant with the same name.
        if others.iter().any(|other| other.name == tenant.name && other.prefix != tenant.prefix) {
            continue;
        }
        let found = copier.source.get(tenant.client_rule_key()).await;
        rules.extend(found.map_err(Failure::at_source)?.kvs);
    }
    Ok(rules)
}

/// Copies the result of [`read_limits`]. A limit that the destination already has stays.
pub(super) async fn copy_limits(copier: &mut Copier<'_>, is_required: bool) -> Result<()> {
    let rules = read_limits(copier, is_required).await?;
    let put_if_missing = |KeyValue { key, value, .. }: &KeyValue| {
        let (compare, success) = (
            vec![Compare::version(key.clone()).equal(0)],
            vec![Put::new(key.clone(), value.clone()).into()],
        );
        RequestOp {
            request: Some(Request::RequestTxn(TxnRequest {
                compare,
                success,
                failure: Vec::new(),
            })),
        }
    };
    let destination = &mut copier.destination;
    for batch in rules.chunks(KEYS_MAX / 2) {
        while !destination
            .write(batch.iter().map(put_if_missing).collect(), destination.marker.clone())
            .await?
            && !destination.marker.is_finished
        {}
    }
    Ok(())
}

/// Returns the commands that add the tenants of a prefix at the destination, with a heading.
pub(super) async fn next_steps(source: &Client, prefix: &[u8]) -> String {
    let tenants = Tenant::valid(source).await.unwrap_or_default();
    let commands = tenants.iter().filter(|tenant| tenant.prefix.as_bytes().starts_with(prefix)).map(|tenant| {
        let [name, prefix] = [&tenant.name, &tenant.prefix].map(|word| go::shell_word(word));
        format!("  quoratectl tenant add {name} --prefix {prefix} --existing-keys --out {name}-moved\n")
    });
    match String::from_iter(commands) {
        commands if commands.is_empty() => commands,
        commands => format!(
            "Limits have moved, but users have not. At the destination, run this, with its --cluster-key-file:\n{commands}"
        ),
    }
}
