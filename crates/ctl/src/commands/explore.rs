//! `ls`, `search` and `undo`. The server finds the keys, so that a command reads only what it prints.

use super::any_member::{at_any_member, responds};
use super::key_note::{KeyNote, LEASE_ENDED};
use super::pages::Pages;
use super::restored_objects::RestoredObjects;
use super::times::{requested_time, revision_at};
use super::undo_from::{check_same_cluster, undo_from};
use super::{one_argument, utf8_name};
use crate::backups::{Selection, reject_flags};
use crate::command::Call;
use crate::exit::Exit;
use crate::key_text::message_text;
use crate::old_state::Source;
use crate::one_tenant;
use crate::output::{EntryList, Format, UndoneChanges};
use api::quoratepb::undo_request::BusyKeys;
use api::quoratepb::{
    ListRequest, ListResponse, SearchRequest, SearchResponse, UndoRequest, UndoResponse,
};
use bytes::Bytes;
use client::{Client, Error, prefix_end};
use futures_util::{StreamExt as _, stream};
use std::time::Duration;
use tokio::time::timeout;

/// The number of restored values that `undo` reads at the same time.
const CONCURRENT_READS: usize = 16;

pub(crate) async fn ls(call: &mut Call) -> Result<(), Exit> {
    let prefix = match &call.args[..] {
        [] => Bytes::new(),
        [prefix] => Bytes::copy_from_slice(prefix),
        _ => return Err(Exit::bad_args("ls accepts at most one prefix")),
    };
    let request = ListRequest {
        prefix,
        limit: limit(call)?,
        revision: call.number("rev"),
        deleted: call.switch("deleted"),
        ..ListRequest::default()
    };
    let client = one_tenant::connect(call, &request.prefix).await?;
    let time_limit = call.duration("command-timeout");
    let alternative = "use `tree` instead";
    let found = at_any_member(&client, time_limit, alternative, async |client| {
        list(client, &request).await
    });
    let ListResponse { header, entries, more } = found.await?;
    show_entries(call, EntryList { header, entries, more })
}

pub(crate) async fn search(call: &mut Call) -> Result<(), Exit> {
    if call.args.is_empty() {
        return Err(Exit::bad_args("search requires a search term"));
    }
    let words: Vec<String> = call.args.iter().map(utf8_name).collect::<Result<_, _>>()?;
    let request = SearchRequest {
        prefix: Bytes::copy_from_slice(call.text("prefix").as_bytes()),
        text: words.join(" "),
        limit: limit(call)?,
        revision: call.number("rev"),
        deleted: call.switch("deleted"),
        match_case: call.switch("match-case"),
        ..SearchRequest::default()
    };
    let client = one_tenant::connect(call, &request.prefix).await?;
    let time_limit = call.duration("command-timeout");
    let alternative = "`get --prefix --keys-only` prints all keys";
    let found = at_any_member(&client, time_limit, alternative, async |client| {
        find(client, &request).await
    });
    let SearchResponse { header, entries, more, .. } = found.await?;
    show_entries(call, EntryList { header, entries, more })
}

pub(crate) async fn undo(call: &mut Call) -> Result<(), Exit> {
    let key = Bytes::copy_from_slice(one_argument(call, "undo requires one key")?);
    let revision = call.number("revision");
    let time = requested_time(call, call.is_set("revision"))?;
    let source = Source::of_flags(call, Selection::goal(call, "at", "revision")?)?;
    let is_from_file = matches!(source, Some(Source::File { .. }));
    if !is_from_file {
        let reason = "is only for a snapshot file; in a continuous backup, --timeline selects another cluster";
        reject_flags(call, &["other-cluster"], reason)?;
    }
    if time.is_none() && !call.is_set("revision") && !is_from_file {
        return Err(Exit::error(
            "required flag(s) \"revision\" not set: specify --revision or --at",
        ));
    }
    if call.is_set("revision") && revision <= 0 {
        return Err(Exit::bad_flag_value("--revision must be at least 1"));
    }
    let (key, range_end) = match call.switch("prefix") {
        true if key.is_empty() => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
        true => (key.clone(), prefix_end(&key)),
        false => (key, Bytes::new()),
    };
    let dry_run = call.switch("dry-run");
    let only_deleted = call.switch("only-deleted");
    let busy_keys = match (call.switch("include-busy"), call.switch("prefix")) {
        (true, _) => BusyKeys::Overwrite,
        (false, true) => BusyKeys::Skip,
        (false, false) => BusyKeys::Fail,
    };
    let (busy_keys, include_locks) = (busy_keys.into(), call.switch("include-locks"));
    let mut request = UndoRequest {
        key,
        range_end,
        revision,
        dry_run,
        busy_keys,
        include_locks,
        unchanged_since: 0,
    };
    let mut config = call.prepare_config()?;
    let diff = call.switch("diff");
    if !diff {
        reject_flags(call, &["show-secrets"], "requires --diff")?;
    } else if !dry_run || !call.is_format(Format::Simple) {
        return Err(Exit::bad_args("--diff requires --dry-run and `--write-out=simple`"));
    }
    if !call.is_set("command-timeout") {
        // An undo of many keys takes long and is not atomic: after a timeout, only some keys would be restored.
        config = config.timeout(None);
    }
    let (client, time_limit) = (call.connect_with(config).await?, call.duration("command-timeout"));
    // Without a timeout, the client would wait forever for a connection.
    if !responds(&client, time_limit).await {
        return Err(Exit::bad_connection("context deadline exceeded"));
    }
    let response = if let Some(source) = source {
        // Every user who may undo this key may read it.
        let header = client.get(&request.key[..]).count_only().await?.header;
        let cluster = header.map(|header| backup::RunningCluster {
            id: header.cluster_id,
            revision: header.revision,
        });
        let old = source.open(request.key.clone(), request.range_end.clone(), cluster).await?;
        call.io.print_error(&format!("Note: {}", old.description));
        if !call.switch("other-cluster") {
            check_same_cluster(&client, header.unwrap_or_default().member_id, &old).await?;
        }
        if old.is_file_without_keys() {
            return Err(Exit::error(
                "the snapshot has no such key, so nothing was changed: check the file, the key and --prefix",
            ));
        }
        request.revision = old.revision;
        undo_from(call, &client, Some(old), &request).await?
    } else {
        request.revision = revision_at(call, &client, time).await?.unwrap_or(revision);
        if only_deleted || diff {
            undo_from(call, &client, None, &request).await?
        } else {
            let send = async |client: &Client| client.admin().undo(&request).await;
            let response =
                at_any_member(&client, time_limit, "`revert` restores a single key", send).await?;
            let mut restored = RestoredObjects::default();
            if find_restored(&client, time_limit, &request, &response, &mut restored)
                .await
                .is_none()
            {
                call.io.print_error(
                    "Note: could not check whether the restored values are encrypted or terminating objects of Kubernetes",
                );
            }
            restored.print(&mut call.io);
            response
        }
    };
    let revision = request.revision;
    if only_deleted && response.puts == 0 && call.is_format(Format::Simple) {
        call.io.print(format!("There is no deleted key of revision {revision} to bring back\n"))?;
    } else {
        call.show(&UndoneChanges {
            response: response.clone(),
            revision,
            dry_run,
            lists_keys: !diff,
        })?;
    }
    // The undo has succeeded, so a failure of these reads is no error.
    if request.range_end.is_empty()
        && let Ok(Ok(Some(note))) =
            timeout(time_limit, single_key_note(&client, &request, &response)).await
    {
        call.io.print_error(note);
    }
    let is_incomplete = response.busy.is_some() && !dry_run;
    for (keys, text) in [
        (response.expired, "left out, because their leases have ended"),
        (response.locks, "left out, because they can be locks (see --include-locks)"),
        (response.busy, "left out, because another client has changed them at the same time"),
    ] {
        KeyNote::from(keys.unwrap_or_default()).print(&mut call.io, text);
    }
    if !response.obstacle.is_empty() {
        return Err(Exit::error(format!(
            "the undo would fail, because {}",
            message_text(&response.obstacle)
        )));
    }
    if is_incomplete {
        return Err(Exit::error(
            "the undo is complete except for the keys that another client has changed; --include-busy overwrites them",
        ));
    }
    Ok(())
}

/// Reads the restored values, which the member does not send. Returns `None` if a read fails.
async fn find_restored(
    client: &Client,
    time_limit: Duration,
    request: &UndoRequest,
    response: &UndoResponse,
    restored: &mut RestoredObjects,
) -> Option<()> {
    let read = async |key: &[u8], revision| {
        Some(timeout(time_limit, client.get(key).revision(revision)).await.ok()?.ok()?.kvs.pop())
    };
    let listed = response.changes.iter().filter(|change| !change.deleted);
    if i64::try_from(listed.clone().count()).ok()? >= response.puts {
        let mut values = stream::iter(listed)
            .map(|change| read(&change.key, request.revision))
            .buffered(CONCURRENT_READS);
        while let Some(old) = values.next().await {
            old?.inspect(|kv| restored.add(&kv.key, &kv.value));
        }
        return Some(());
    }
    // The response lists only the first changes. The undo concerns the keys with a newer revision.
    let start = request.key.clone();
    let mut pages = Pages::of_range(client, start, request.range_end.clone(), request.revision);
    while let Some(page) = timeout(time_limit, pages.next()).await.ok()?.ok()? {
        for old in page {
            if restored.would_add(&old.value)
                && read(&old.key, 0).await?.is_none_or(|kv| kv.mod_revision != old.mod_revision)
            {
                restored.add(&old.key, &old.value);
            }
        }
    }
    Some(())
}

/// Returns a note if the undo of a single key makes it permanent, or if the user has probably meant a prefix.
async fn single_key_note(
    client: &Client,
    request: &UndoRequest,
    response: &UndoResponse,
) -> Result<Option<&'static str>, Error> {
    let get = |revision| client.get(&request.key[..]).revision(revision);
    match (get(request.revision).await?.kvs.pop(), get(0).await?.kvs.pop()) {
        (None, None) if response.deletes == 0 => {
            let count = |revision| get(revision).prefix().count_only();
            let is_prefix = count(0).await?.count > 0 || count(request.revision).await?.count > 0;
            Ok(is_prefix.then_some(
                "Note: no key has this name; add --prefix to restore the keys that start with it",
            ))
        }
        (Some(old), present)
            if response.puts > 0
                && old.lease != 0
                && present.as_ref().is_none_or(|kv| kv.lease == 0) =>
        {
            Ok((client.time_to_live(old.lease, false).await?.ttl < 0).then_some(LEASE_ENDED))
        }
        _ => Ok(None),
    }
}

/// Returns the maximum number of entries to print.
fn limit(call: &Call) -> Result<i64, Exit> {
    match call.number("limit") {
        0 => Ok(i64::MAX),
        limit @ 1.. => Ok(limit),
        _ => Err(Exit::bad_flag_value("--limit must not be negative")),
    }
}

/// Prints the entries, and a note if there are more.
fn show_entries(call: &mut Call, list: EntryList) -> Result<(), Exit> {
    call.show(&list)?;
    if list.more {
        let count = list.entries.len();
        call.io.print_error(&format!("Note: there are more than {count} results; see --limit"));
    }
    Ok(())
}

/// Reads pages up to the limit of the request. All pages have the same revision.
async fn list(client: &Client, request: &ListRequest) -> Result<ListResponse, Error> {
    let (mut next, mut all) = (request.clone(), ListResponse::default());
    loop {
        let page = client.list(&next).await?;
        next.limit -= i64::try_from(page.entries.len()).unwrap_or(i64::MAX);
        all.entries.extend(page.entries);
        if next.revision <= 0 {
            next.revision = page.header.as_ref().map_or(0, |header| header.revision);
        }
        (all.header, all.more) = (all.header.or(page.header), page.more);
        match all.entries.last() {
            Some(last) if all.more && next.limit > 0 => next.after = last.key.clone(),
            _ => return Ok(all),
        }
    }
}

/// Collects all results of a search.
async fn find(client: &Client, request: &SearchRequest) -> Result<SearchResponse, Error> {
    let (mut search, mut all) = (client.search(request).await?, SearchResponse::default());
    while let Some(response) = search.next().await? {
        all.entries.extend(response.entries);
        all = SearchResponse { entries: all.entries, ..response };
    }
    Ok(all)
}

#[cfg(test)]
mod tests;
