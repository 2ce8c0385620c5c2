//! `undo --from`, `--only-deleted` and `--diff`: compares an old state with the cluster, and sends the differences in the
//! order of any other undo. The server also treats locks, leases and busy keys in the same way.

use super::any_member::at_any_member;
use super::pages::Pages;
use super::restored_objects::RestoredObjects;
use super::spool::{Position, Spool};
use crate::old_state::OldState;
use crate::values::{self, Decoder};
use crate::{Call, Exit, Io};
use api::mvccpb::KeyValue;
use api::quoratepb::{RestoreRequest, RestoredKey, UndoRequest, UndoResponse};
use bytes::Bytes;
use client::Client;
use prost::Message;
use std::collections::VecDeque;
use std::time::Duration;
use usage::{Forecast, reserved};

const REQUEST_BYTES: usize = 128 << 10;

/// The number of keys that each list of the result names.
const LISTED_KEYS_MAX: usize = 1000;

/// The number of keys in a request for `--diff`, whose response must list all changes.
const DIFF_KEYS_MAX: usize = 16;

/// Fails if a snapshot lists members, and the cluster has none of them. `responder` is the id of one present member.
pub(super) async fn check_same_cluster(
    client: &Client,
    responder: u64,
    old: &OldState,
) -> Result<(), Exit> {
    let listed = old.members()?;
    // A gRPC proxy passes on the id of the responder, but lists only proxies as members.
    if listed.is_empty() || listed.contains(&responder) {
        return Ok(());
    }
    if client.member_list(false).await?.members.iter().any(|member| listed.contains(&member.id)) {
        return Ok(());
    }
    Err(Exit::error(
        "the snapshot lists none of this cluster's members, so nothing was changed: check the file and the endpoints. \
         If you mean to use another cluster's keys, or all members were replaced or restored since, add --other-cluster",
    ))
}

/// Without a backup, the old state is the cluster's own at the requested revision.
pub(super) async fn undo_from(
    call: &mut Call,
    client: &Client,
    backup: Option<OldState>,
    undo: &UndoRequest,
) -> Result<UndoResponse, Exit> {
    let UndoRequest { key, range_end, dry_run, busy_keys, include_locks, revision, .. } =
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
        time_limit: call.duration("command-timeout"),
        only_deleted: call.switch("only-deleted"),
        decoder: call.switch("diff").then(|| Decoder::new(call.switch("show-secrets"))),
        io: &mut call.io,
        request,
        present_values: Vec::new(),
        restored: RestoredObjects::default(),
        bytes: 0,
        total: UndoResponse::default(),
    };
    let result = undo.run(backup, revision).await;
    if result.is_ok() || undo.total.puts > 0 {
        undo.restored.print(undo.io);
    }
    match (result, undo.total.puts + undo.total.deletes) {
        (Err(error), count @ 1..) if !dry_run => Err(error.map_text(|text| {
            format!("repeat the command, which has restored at least {count} keys: {text}")
        })),
        (result, _) => result.map(|()| undo.total),
    }
}

/// The keys to change. They can be larger than the memory.
struct Differences {
    /// The revision that has created each restored key, and the position of its [`Difference`].
    order: Vec<(i64, Position)>,
    file: Spool,
}

#[derive(Message)]
struct Difference {
    #[prost(message, required, tag = "1")]
    change: RestoredKey,
    /// Only with `--diff`.
    #[prost(bytes = "bytes", optional, tag = "2")]
    present_value: Option<Bytes>,
}

struct Undo<'a> {
    client: &'a Client,
    time_limit: Duration,
    only_deleted: bool,
    /// Only with `--diff`.
    decoder: Option<Decoder>,
    io: &'a mut Io,
    request: RestoreRequest,
    /// With `--diff`, the present value of each key in `request`.
    present_values: Vec<Option<Bytes>>,
    restored: RestoredObjects,
    bytes: usize,
    total: UndoResponse,
}

impl Undo<'_> {
    async fn run(&mut self, backup: Option<OldState>, revision: i64) -> Result<(), Exit> {
        let mut forecast = super::limit::forecast(self.client).await?;
        let mut differences = self.compare(backup, revision, &mut forecast).await?;
        match forecast.check() {
            Err(text) if !self.request.dry_run => {
                return Err(Exit::error(Forecast::refused_undo(&text)));
            }
            result => self.total.obstacle = result.err().unwrap_or_default(),
        }
        // A deletion has no revision of creation, so it comes first.
        differences.order.sort_by_key(|(created, _)| *created);
        let mut previous = 0;
        for (created, position) in std::mem::take(&mut differences.order) {
            let Difference { change, present_value } =
                Difference::decode(&differences.file.read(position)?[..])
                    .map_err(|error| Exit::from_error(&error))?;
            let is_first_put = std::mem::replace(&mut previous, created) == 0 && created > 0;
            let is_full = is_first_put || self.bytes + change.encoded_len() > REQUEST_BYTES;
            if (is_full && self.bytes > 0) || self.present_values.len() == DIFF_KEYS_MAX {
                self.send().await?;
            }
            self.bytes += change.encoded_len();
            self.request.keys.push(change);
            if self.decoder.is_some() {
                self.present_values.push(present_value);
            }
        }
        self.send().await
    }

    async fn compare(
        &mut self,
        mut backup: Option<OldState>,
        revision: i64,
        forecast: &mut Forecast,
    ) -> Result<Differences, Exit> {
        let (start, end) = (self.request.key.clone(), self.request.range_end.clone());
        let mut pages = Pages::of_range(self.client, start.clone(), end.clone(), 0);
        let mut old_pages = Pages::of_range(self.client, start, end, revision);
        let (mut old, mut present) = (VecDeque::new(), VecDeque::new());
        let mut differences = Differences { order: Vec::new(), file: Spool::default() };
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
                return Ok(differences);
            };
            let [old, present] =
                [&mut old, &mut present].map(|page| page.pop_front_if(|kv| kv.key == key));
            // The member would leave out a protected key too, but the forecast must not count it.
            let is_kept = (self.only_deleted && present.is_some())
                || reserved::is_protected_from(&key, &self.request.key);
            if is_kept || old.as_ref().map(|kv| &kv.value) == present.as_ref().map(|kv| &kv.value) {
                continue;
            }
            let bytes = |kv: &KeyValue| (kv.encoded_len() as u64).cast_signed();
            forecast.add(&key, present.as_ref().map(bytes), old.as_ref().map(bytes));
            old.as_ref().inspect(|kv| self.restored.add(&kv.key, &kv.value));
            let old = old.unwrap_or(KeyValue { key, ..KeyValue::default() });
            let (created, present_revision) =
                (old.create_revision, present.as_ref().map_or(0, |kv| kv.mod_revision));
            let difference = Difference {
                change: RestoredKey { old: Some(old), present_revision },
                present_value: present.filter(|_| self.decoder.is_some()).map(|kv| kv.value),
            };
            differences.order.push((created, differences.file.add(&difference.encode_to_vec())?));
        }
    }

    /// Prints the changes of the request, except those that the server leaves out.
    fn print_differences(&mut self, response: &UndoResponse) -> Result<(), Exit> {
        let Some(decoder) = &mut self.decoder else { return Ok(()) };
        let old_keys = self.request.keys.iter().filter_map(|change| change.old.as_ref());
        for (old, present) in old_keys.zip(self.present_values.drain(..)) {
            if let Some(change) = response.changes.iter().find(|change| change.key == old.key) {
                let restored = (!change.deleted).then_some(&old.value[..]);
                self.io.print(values::change(decoder, &old.key, present.as_deref(), restored))?;
            }
        }
        Ok(())
    }

    async fn send(&mut self) -> Result<(), Exit> {
        let send = async |client: &Client| client.admin().restore(&self.request).await;
        let response = at_any_member(
            self.client,
            self.time_limit,
            "pipe `export` with --from or --rev into `import`",
            send,
        )
        .await?;
        self.print_differences(&response)?;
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
