//! `tenant remove`.

use super::{Tenant, Users, has_role, name};
use crate::key_text::message_text;
use crate::progress::Progress;
use crate::{Call, Exit};
use api::quoratepb::{FactsRequest, FactsResponse};
use client::{Client, Delete};
use usage::reserved::Freeze;

/// The keys in one deletion. A larger one would delay the writes of the other tenants.
const DELETED_KEYS_MAX: i64 = 2000;

pub(crate) async fn remove(call: &mut Call) -> Result<(), Exit> {
    let (name, client) = (name(call)?, call.connect().await?);
    let tenant = Tenant::named(&client, &name).await?;
    check_no_move(&client, &tenant).await?;
    let count = client.get(&tenant.prefix[..]).prefix().count_only().await?.count;
    call.io.print_error(&message_text(&format!(
        "This deletes the {count} keys below {}, the tenant's limits, and the role {}.",
        tenant.prefix,
        tenant.role()
    )));
    if !call.switch("yes") {
        let users = Users::find(&client, &tenant).await?.describe("It deletes", "It revokes");
        call.io.print_error(&format!("{users}To continue, type the name of the tenant:"));
        if call.io.read_line().is_none_or(|line| line.trim_ascii() != name.as_bytes()) {
            return Err(Exit::error(
                "nothing was deleted, because the answer is not the name: a script can use --yes",
            ));
        }
    }
    // The answer can take long, and the tenant may have got another user.
    let tenant = Some(Tenant::named(&client, &name).await?)
        .filter(|present| present.prefix == tenant.prefix);
    let tenant = tenant.ok_or_else(|| {
        Exit::error("nothing was deleted, because the tenant has got another prefix")
    })?;
    // Without its users, the tenant cannot write again.
    let users = Users::find(&client, &tenant).await?;
    users.end_access(&client).await?;
    call.io.print(users.describe("Deleted", "Revoked"))?;
    if has_role(&client, &tenant.role()).await? {
        client.role_delete(&tenant.role()).await?;
    }
    client.delete(tenant.freeze_key()).await?;
    delete_keys(&client, &tenant.prefix).await?;
    let records = [tenant.prefix_rule_key(), tenant.client_rule_key(), tenant.key()];
    let last = records.iter().fold(client.txn(), |txn, key| txn.then(Delete::new(key))).await?;
    call.io
        .print(format!("Removed the tenant {name}.\n{}", remains(&client, last.revision()).await))
}

/// A move's freeze would reject the deletion after the users are gone.
async fn check_no_move(client: &Client, tenant: &Tenant) -> Result<(), Exit> {
    let folder = Freeze::Move.key(b"");
    let freezes = client.get(&folder[..]).prefix().keys_only().await?.kvs;
    let mut prefixes = freezes.iter().map(|kv| &kv.key[folder.len()..]);
    prefixes.find(|prefix| tenant.overlaps(prefix)).map_or(Ok(()), |prefix| {
        Err(Exit::error(format!(
            "a move has frozen its keys: when no client uses this cluster, run `{}` first",
            go::shell_command("quoratectl move", prefix, " --unfreeze")
        )))
    })
}

async fn delete_keys(client: &Client, prefix: &str) -> client::Result<()> {
    let mut progress = Progress::new();
    let (mut start, end) = (prefix.as_bytes().to_vec(), client::prefix_end(prefix.as_bytes()));
    loop {
        let page =
            client.get(&start[..]).until(end.clone()).keys_only().limit(DELETED_KEYS_MAX).await?;
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            return client.delete(prefix).prefix().await.map(drop);
        };
        progress.show(|| format!("{} keys remain", page.count));
        let next = [&last.key[..], &[0]].concat();
        client.delete(std::mem::replace(&mut start, next.clone())).until(next).await?;
    }
}

/// Describes where the old values remain, and until when.
async fn remains(client: &Client, revision: i64) -> String {
    let request = FactsRequest { only_backup: true, ..FactsRequest::default() };
    let facts: FactsResponse =
        client.call("/quoratepb.Doctor/Facts", &request).await.unwrap_or_default();
    let setting = |flag: &str| {
        facts
            .shared_settings
            .iter()
            .find_map(|setting| setting.strip_prefix(flag)?.strip_prefix('='))
    };
    let compaction = match setting("--auto-compaction-retention") {
        Some("none") | None => "Nothing compacts by time".to_owned(),
        Some(retention) => {
            format!("The members compact with --auto-compaction-retention={retention}")
        }
    };
    let backup = setting("--backup-retention").map(|retention| {
        format!("- in the continuous backup, for its retention of {retention}, and until it deletes the last base that has them\n")
    });
    format!(
        "Its leases remain until they expire. Its old values remain:\n\
         - in the history, until a compaction at revision {revision} or later. {compaction}\n\
         - in the members' files, until a `defrag` after that compaction, and until later writes have replaced the files of the log\n\
         {}- in earlier snapshot files, until you delete them. The restore of a backup also returns the tenant's users\n",
        backup.unwrap_or_default()
    )
}
