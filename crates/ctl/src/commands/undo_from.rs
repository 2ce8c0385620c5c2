//! `undo --from` and `--only-deleted`: compares an old state with the cluster, and sends the differences. The server
//! treats locks, leases and busy keys as in any other undo.

use super::any_member::at_any_member;
use super::key_note::KeyNote;
use super::pages::Pages;
use crate::Exit;
use crate::old_state::OldState;
use api::mvccpb::KeyValue;
use api::quoratepb::{FullUndoRequest, FullUndoResponse, RestoreRequest, RestoredKey};
use client::Client;
use prost::Message as _;
use std::collections::VecDeque;
use std::time::Duration;

const REQUEST_BYTES: usize = 128 << 10;

/// The number of keys that each list of the result names.
const LISTED_KEYS_MAX: usize = 1000;

/// Without a backup, the old state is the cluster's own at the requested revision.
pub(super) async fn undo_from(
    client: &Client,
    time_limit: Duration,
    backup: Option<OldState>,
    undo: &FullUndoRequest,
    only_deleted: bool,
    terminating: &mut KeyNote,
) -> Result<FullUndoResponse, Exit> {
    let FullUndoRequest { key, range_end, dry_run, busy_keys, include_locks, revision, .. } =
        undo.clone();
    let request = RestoreRequest {
        key,
        range_end,
        dry_run,
        busy_keys,
        include_locks,
        ..RestoreRequest::default()
    };
    let mut undo = Undo {
        client,
        time_limit,
        only_deleted,
        request,
        bytes: 0,
        total: FullUndoResponse::default(),
    };
    match (undo.run(backup, revision, terminating).await, undo.total.puts + undo.total.deletes) {
        (Err(error), count @ 1..) if !dry_run => Err(error.map_text(|text| {
            format!("repeat the command, which has restored at least {count} keys: {text}")
        })),
        (result, _) => result.map(|()| undo.total),
    }
}

struct Undo<'a> {
    client: &'a Client,
    time_limit: Duration,
    only_deleted: bool,
    request: RestoreRequest,
    bytes: usize,
    total: FullUndoResponse,
}

impl Undo<'_> {
    async fn run(
        &mut self,
        mut backup: Option<OldState>,
        revision: i64,
        terminating: &mut KeyNote,
    ) -> Result<(), Exit> {
        let (start, end) = (self.request.key.clone(), self.request.range_end.clone());
        let mut pages = Pages::of_range(self.client, start.clone(), end.clone(), 0);
        let mut old_pages = Pages::of_range(self.client, start, end, revision);
        let mut old = VecDeque::new();
        let mut present = VecDeque::new();
        loop {
            if old.is_empty() {
                old.extend(match &mut backup {
                    Some(backup) => backup.next_page()?,
                    None => old_pages.next().await?.unwrap_or_default(),
                });
            }
            if present.is_empty() {
                present.extend(pages.next().await?.into_iter().flatten());
                self.request.unchanged_since = pages.revision;
            }
            let Some(key) =
                old.front().into_iter().chain(present.front()).map(|kv| kv.key.clone()).min()
            else {
                return self.send().await;
            };
            let [old, present] =
                [&mut old, &mut present].map(|page| page.pop_front_if(|kv| kv.key == key));
            let is_kept = self.only_deleted && present.is_some();
            if !is_kept && old.as_ref().map(|kv| &kv.value) != present.as_ref().map(|kv| &kv.value)
            {
                terminating.add_if_terminating(old.as_ref());
                let old = old.or(Some(KeyValue { key, ..KeyValue::default() }));
                let change =
                    RestoredKey { old, present_revision: present.map_or(0, |kv| kv.mod_revision) };
                if self.bytes > 0 && self.bytes + change.encoded_len() > REQUEST_BYTES {
                    self.send().await?;
                }
                self.bytes += change.encoded_len();
                self.request.keys.push(change);
            }
        }
    }

    async fn send(&mut self) -> Result<(), Exit> {
        let send = async |client: &Client| client.restore(&self.request).await;
        let response = at_any_member(
            self.client,
            self.time_limit,
            "pipe `export` with --from or --rev into `import`",
            send,
        )
        .await?;
        (self.request.keys, self.bytes) = (Vec::new(), 0);

        let total = &mut self.total;
        (total.header, total.puts, total.deletes) =
            (response.header, total.puts + response.puts, total.deletes + response.deletes);
        total.changes.extend(response.changes);
        total.changes.truncate(LISTED_KEYS_MAX);
        for (all, skipped) in [
            (&mut total.busy, response.busy),
            (&mut total.locks, response.locks),
            (&mut total.expired, response.expired),
        ] {
            let Some(skipped) = skipped else { continue };
            let all = all.get_or_insert_default();
            all.count += skipped.count;
            all.keys.extend(skipped.keys);
            all.keys.truncate(LISTED_KEYS_MAX);
        }
        Ok(())
    }
}
