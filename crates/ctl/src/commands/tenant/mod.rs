//! `tenant`: manages a prefix together with its role, its user and its limits (`docs/tenants.md`).
//!
//! Invariant: the description of a tenant is written first and deleted last, so each command can be repeated.

mod credentials;
mod list;
mod record;
mod remove;
mod users;

pub(crate) use list::list;
pub(super) use record::Tenant;
pub(crate) use remove::remove;

use super::freeze::{self, Frozen};
use super::{limit, one_argument, utf8_name};
use crate::key_text::message_text;
use crate::{Call, Exit};
use api::authpb::permission::Type;
use api::quoratepb::StorageRequest;
use client::Client;
use credentials::{Issuer, new_user_name};
use usage::reserved;
use usage::rule::{Rule, Target, amended};
use users::Users;

/// The name of a user must fit into the 64 characters of a certificate's common name.
const NAME_BYTES_MAX: usize = 47;

const DEFAULT_LIMITS: &str = "bytes=1GB keys=1000000 write-rate=10MB";

fn name(call: &Call) -> Result<String, Exit> {
    let name = utf8_name(one_argument(call, "name one tenant")?)?;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if !name.starts_with(|first: char| first.is_ascii_alphanumeric())
        || !name.bytes().all(is_allowed)
        || name.len() > NAME_BYTES_MAX
    {
        return Err(Exit::bad_args(format!(
            "the name of a tenant starts with a letter or a digit, can also have . _ and -, and has at most {NAME_BYTES_MAX} characters"
        )));
    }
    Ok(name)
}

// A failed call would show the same, but would raise the alert for failed requests.
async fn has_role(client: &Client, role: &str) -> client::Result<bool> {
    Ok(client.role_list().await?.roles.iter().any(|other| other == role))
}

async fn has_user(client: &Client, user: &str) -> client::Result<bool> {
    Ok(client.user_list().await?.users.iter().any(|other| other == user))
}

/// Returns the limits in some flags as the words of a rule, after a check for a target of their kind.
fn limits_in_flags(call: &Call, names: &[&str], target: &Target) -> Result<String, Exit> {
    let words = limit::words(call, names).join(" ");
    if !words.is_empty() {
        Rule::parse(target.key().as_bytes(), words.as_bytes()).map_err(Exit::bad_flag_value)?;
    }
    Ok(words)
}

/// Applies `changes` to a stored rule, or to `initial` if there is none. Returns the new rule.
async fn amend_rule(
    client: &Client,
    key: &str,
    initial: &str,
    changes: &str,
) -> client::Result<String> {
    let stored = client.get(key).await?.kvs.pop();
    let stored = stored.map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
    let rule = amended(stored.as_deref().unwrap_or(initial), changes);
    client.put(key, &rule[..]).await?;
    Ok(rule)
}

pub(crate) async fn add(call: &mut Call) -> Result<(), Exit> {
    let name = name(call)?;
    let issuer = Issuer::of_flags(call, &name)?;
    let any_prefix = Target::Prefix("/".to_owned());
    let of_prefix = limits_in_flags(call, &["bytes", "keys", "write-rate"], &any_prefix)?;
    let target = Target::Tenant(name.clone());
    let of_clients = limits_in_flags(call, &["connections", "watches", "leases"], &target)?;

    let client = call.connect().await?;
    if !client.auth_status().await?.enabled {
        return Err(Exit::error(
            "each client can read all keys, because authentication is disabled: run `auth init` first",
        ));
    }
    let tenant = register(call, &client, &name, &issuer).await?;

    let mut limits =
        amend_rule(&client, &tenant.prefix_rule_key(), DEFAULT_LIMITS, &of_prefix).await?;
    if !of_clients.is_empty() {
        limits.push(' ');
        limits += &amend_rule(&client, &tenant.client_rule_key(), "", &of_clients).await?;
    }

    let (role, prefix) = (tenant.role(), &tenant.prefix[..]);
    if !has_role(&client, &role).await? {
        client.role_add(&role).await?;
    }
    client
        .role_grant_permission(
            &role,
            Type::Readwrite,
            prefix,
            client::prefix_end(prefix.as_bytes()),
        )
        .await?;
    let files = match issuer.issue(call, &client, &tenant).await? {
        true => format!("The files for its clients are in {}", issuer.folder.display()),
        false => "Its clients keep their files. If those are lost, run `tenant rotate`".to_owned(),
    };
    let (prefix, user) = (message_text(prefix), tenant.user());
    call.io.print(format!("The tenant {name} has the prefix {prefix}, the user {user}, and the limits {limits}.\n{files}.\n"))
}

/// Returns the tenant with this name, and creates its description if it has none.
async fn register(
    call: &Call,
    client: &Client,
    name: &str,
    issuer: &Issuer,
) -> Result<Tenant, Exit> {
    let requested = call.optional_text("prefix")?;
    let mut number = 1;
    let mut prefix = requested.map_or_else(|| format!("/{name}/"), str::to_owned);
    if !prefix.ends_with('/') || reserved::is_key(prefix.as_bytes()) {
        return Err(Exit::bad_flag_value(
            "--prefix must end with a slash, and lie outside of __quorate/",
        ));
    }
    loop {
        let (mut all, revision) = Tenant::all(client).await?;
        if let Some(known) = all.extract_if(.., |other| other.name == name).next() {
            if requested.is_some_and(|prefix| prefix != known.prefix) {
                return Err(Exit::error(format!(
                    "this tenant has the prefix {}: choose another name",
                    message_text(&known.prefix)
                )));
            }
            return issuer.check_folder(&known.users).map(|()| known);
        }
        if let Some(other) = all.iter().find(|other| other.overlaps(prefix.as_bytes())) {
            let (theirs, owner) = (message_text(&other.prefix), message_text(&other.name));
            return Err(Exit::error(format!(
                "the prefix overlaps with {theirs} of the tenant {owner}: choose another --prefix"
            )));
        }
        issuer.check_folder(&[])?;
        let tenant = Tenant {
            name: name.to_owned(),
            prefix: prefix.clone(),
            users: vec![new_user_name(name)],
            revision,
        };
        let count = client.get(&prefix[..]).prefix().count_only().await?.count;
        if count == 0 && !call.switch("existing-keys") && has_history(client, &prefix).await? {
            if requested.is_some() {
                return Err(Exit::error(
                    "the tenant could read the deleted keys in the history of this prefix: wait for a compaction, choose another \
                     --prefix, or add --existing-keys",
                ));
            }
            number += 1;
            prefix = format!("/{name}-{number}/");
            continue;
        }
        if count > 0 && !call.switch("existing-keys") {
            return Err(Exit::error(format!(
                "the prefix already has {count} keys: add --existing-keys if they belong to this tenant"
            )));
        }
        if has_role(client, &tenant.role()).await? {
            return Err(Exit::error(format!(
                "the role {} exists, and may have other users: delete it, or choose another name",
                tenant.role()
            )));
        }
        if tenant.create(client).await? {
            return Ok(tenant);
        }
    }
}

async fn has_history(client: &Client, prefix: &str) -> client::Result<bool> {
    let request = StorageRequest { prefix: prefix.to_owned().into(), limit: 1, depth: 1 };
    let total = client.admin().storage(&request).await?.total.unwrap_or_default();
    Ok(total.keys + total.old_revisions > 0)
}

pub(crate) async fn rotate(call: &mut Call) -> Result<(), Exit> {
    let name = name(call)?;
    if call.switch("keep-old") && call.switch("finish") {
        return Err(Exit::bad_args(
            "use --keep-old first, and --finish when all clients have the new files",
        ));
    }
    let (issuer, client) = (Issuer::of_flags(call, &name)?, call.connect().await?);
    let mut tenant = Tenant::named(&client, &name).await?;
    if !call.switch("finish") {
        issuer.check_folder(&tenant.users)?;
        if issuer.would_replace_certificate_by_password() {
            return Err(Exit::bad_args(
                "the tenant's clients use a certificate: add --cluster-key-file",
            ));
        }
        tenant.users.push(new_user_name(&name));
        tenant.update(&client).await?;
        issuer.issue(call, &client, &tenant).await?;
        call.io.print(format!(
            "The files of the new user {} are in {}.\n",
            tenant.user(),
            issuer.folder.display()
        ))?;
    }
    if call.switch("keep-old") {
        return call
            .io
            .print(format!("The old files work until `tenant rotate {name} --finish`.\n"));
    }
    let newest = client.user_get(tenant.user()).await;
    if !newest.is_ok_and(|user| user.roles.contains(&tenant.role())) {
        return Err(Exit::error(
            "the new user is not complete, so the old ones stay: repeat the rotation",
        ));
    }

    let old = Users::find(&client, &tenant).await?.except(tenant.user());
    // The list must not include the new user of a concurrent rotation.
    tenant.check_unchanged(&client).await?;
    old.end_access(&client).await?;
    call.io.print(old.describe("Deleted", "Revoked"))?;

    tenant.users = vec![tenant.user().to_owned()];
    tenant.update(&client).await?;
    call.io.print(format!("Only the user {} has access now.\n", tenant.user()))
}

pub(crate) async fn freeze(call: &mut Call) -> Result<(), Exit> {
    let (name, client) = (name(call)?, call.connect().await?);
    let frozen = Frozen { client: &client, key: Tenant::named(&client, &name).await?.freeze_key() };
    freeze::confirm(&client).await?;
    let uncertain = |text: &str| {
        format!(
            "{text}. Some members may reject its writes: repeat the command, or run `tenant unfreeze`"
        )
    };
    let (_, revision) =
        frozen.set(call.text("reason")).await.map_err(|exit| exit.map_text(uncertain))?;
    call.io.print(format!("The tenant {name} is frozen at revision {revision}. Only an undo of root can change its keys.\n"))
}

pub(crate) async fn unfreeze(call: &mut Call) -> Result<(), Exit> {
    let (name, client) = (name(call)?, call.connect().await?);
    let frozen = Frozen { client: &client, key: Tenant::named(&client, &name).await?.freeze_key() };
    let state = if frozen.lift().await? {
        "accepts writes again"
    } else {
        "had no freeze of `tenant freeze`"
    };
    call.io.print(format!("The tenant {name} {state}.\n"))
}
