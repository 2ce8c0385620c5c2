//! Restores keys as they were at a revision.
//!
//! The changes are written in transactions of limited size, like those of a client: with the same checks, limits and
//! permissions. Each transaction compares the revisions of its keys, so it overwrites a concurrent change of another
//! client only on request. The undo as a whole is not atomic: after an error, the earlier transactions remain.

use super::{KEYS_PAGE_BYTES, KEYS_PAGE_ENTRIES, Reader, signed};
use crate::call::caller::Caller;
use crate::call::gate::Call;
use crate::call::resources::BudgetedResponse;
use crate::grpc::large_message::Delivered;
use crate::methods::Method;
use crate::services::{kv, lease};
use crate::status::read_status;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use api::mvccpb::KeyValue;
use api::quoratepb::undo_request::BusyKeys;
use api::quoratepb::{KeyEntry, RestoreRequest, SkippedKeys, UndoRequest, UndoResponse};
use auth::Access;
use bytes::Bytes;
use client::internal::steps::entry_key;
use grpc::{Code, Status};
use mvcc::{KeyFilter, KeyRange, Read as _, Restoration, RestoredKey, View};
use prost::Message as _;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use usage::{Forecast, reserved};

/// Estimated bytes of memory that an undo needs for the file positions of all old values, and for the values that
/// are being written. The estimate assumes a million changed keys, but an undo may have more. An undo reserves
/// memory as for a response of this size (`budget.rs`), which also limits how many undos run at the same time.
const UNDO_BYTES: u64 = 16 << 20;

/// Bytes of the maximum request size that are left for the header of a transaction. The changes may use the rest.
const TXN_HEADER_BYTES: usize = 4 << 10;

/// Estimated bytes of an entry of the response, in addition to its key.
const ENTRY_BYTES: u64 = 128;

/// Maximum number of attempts to write a transaction in which a lease has just expired, or a key to overwrite has just
/// been created or deleted.
const ATTEMPTS_MAX: usize = 8;

/// The time for which a transaction is repeated while a write rate or overload rejects it, and the pause in between.
const REJECTION_WAIT: Duration = Duration::from_secs(60);
const REJECTION_PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of keys that the response names for each reason to leave keys out.
const SKIPPED_KEYS_MAX: usize = 100;

pub(crate) async fn undo(
    call: Call<'_>,
    request: UndoRequest,
) -> Result<BudgetedResponse<UndoResponse>, Status> {
    if request.key.is_empty() {
        return Err(api::Error::EmptyKey.into());
    }
    if request.revision <= 0 {
        let text = "revision: specify the revision whose values to restore, above 0";
        return Err(Status::new(Code::InvalidArgument, text));
    }
    start(call, request, None).await
}

/// Like [`undo`], with the old values in the request.
pub(crate) async fn restore(
    call: Call<'_>,
    request: RestoreRequest,
) -> Result<BudgetedResponse<UndoResponse>, Status> {
    let RestoreRequest { key, range_end, dry_run, unchanged_since, busy_keys, include_locks, keys } =
        request;
    if key.is_empty() {
        return Err(api::Error::EmptyKey.into());
    }
    let mut changes = Vec::from_iter(keys.into_iter().map(
        |api::quoratepb::RestoredKey { old, present_revision }| {
            let old = old.unwrap_or_default();
            Change {
                key: old.key.clone(),
                present_revision,
                create_revision: 0,
                old: (old.version != 0).then_some(old),
            }
        },
    ));
    // The permissions are checked for the range.
    let is_in_range = |change: &Change| match KeyRange::new(&key, &range_end) {
        KeyRange::One(key) => change.key == key,
        KeyRange::From(start) => change.key >= start,
        KeyRange::Between(start, end) => (start..end).contains(&&change.key[..]),
    };
    if !changes.iter().all(is_in_range) {
        return Err(Status::new(
            Code::InvalidArgument,
            "keys: all keys must be in the range of the request",
        ));
    }
    let is_selected = key_filter(&key, &range_end);
    changes.retain(|change| is_selected(&change.key));

    let request = UndoRequest {
        key,
        range_end,
        revision: 0,
        dry_run,
        unchanged_since,
        busy_keys,
        include_locks,
    };
    start(call, request, Some(changes)).await
}

/// Selects the reserved keys only if the range has no others. Users and roles do not go back with an undo, so the
/// descriptions of tenants, their limits and the freezes must not either.
fn key_filter(key: &[u8], range_end: &[u8]) -> KeyFilter {
    if reserved::contains(key, range_end) {
        return |_| true;
    }
    |key| !reserved::is_key(key)
}

async fn start(
    call: Call<'_>,
    request: UndoRequest,
    supplied: Option<Vec<Change>>,
) -> Result<BudgetedResponse<UndoResponse>, Status> {
    let reader = Reader::linearizable(call).await?;
    let (server, user) = (call.server(), reader.identity.info());
    server.auth().check_read(user, &request.key, &request.range_end)?;
    if !request.dry_run {
        server.auth().check_write(user, &request.key, &request.range_end)?;
    }
    let share = reader.resources.reserve_if_large(UNDO_BYTES, &reader.connection).await?;
    let (response, dry_run) = (UndoResponse::default(), request.dry_run);
    // The client did not send these transactions, so slow ones are not logged.
    let mut resources = call.resources().for_inner_requests();
    resources.is_undo = true;
    let caller = Caller { accepts_parts: false, ..call.caller().clone() };
    let call = Call::admit(&resources, &caller, Method::Txn).await?;
    let is_range = !request.range_end.is_empty();
    let view = server.view();
    let policy = Policy {
        busy_after: match request.unchanged_since {
            ..=0 => view.revision(),
            revision => revision.min(view.revision()),
        },
        busy_keys: request.busy_keys(),
        skips_locks: is_range && !request.include_locks,
    };
    let reader = &reader;
    let mut undo = Undo { call, reader, dry_run, is_range, policy, response, changes_bytes: 0 };
    undo.response.header = Some(server.headers().at(view.revision()));
    let result = match supplied {
        Some(changes) => undo.run_with(changes).await,
        None => undo.run(view, request).await,
    };
    if dry_run && result.is_ok() {
        // Only a dry run needs this check: the permissions for each written transaction are checked when it is applied.
        server.check_auth_unchanged(&undo.reader.identity)?;
    }
    match result {
        Ok(()) => Ok(BudgetedResponse { response: undo.response, share }),
        Err(status) => Err(undo.with_restored_count(status)),
    }
}

/// An undo in progress.
struct Undo<'a> {
    /// The inner `Txn` call with which the changes are written, on behalf of the client.
    call: Call<'a>,
    reader: &'a Reader,
    dry_run: bool,
    /// Whether the request has a range of keys, and not a single key.
    is_range: bool,
    policy: Policy,
    /// The changes that were made so far or, in a dry run, that would be made.
    response: UndoResponse,
    /// Estimated bytes of the entries for all changes so far, including those that did not fit into
    /// [`UndoResponse::changes`].
    changes_bytes: u64,
}

impl Undo<'_> {
    async fn run(&mut self, view: View, request: UndoRequest) -> Result<(), Status> {
        let config = self.call.server().config();
        let keys_max = config.requests.max_txn_ops.max(1);
        let bytes_max = config.requests.max_request_bytes.saturating_sub(TXN_HEADER_BYTES) as u64;
        let Policy { busy_keys, busy_after, .. } = self.policy;
        // `in_turn` runs the closure on a blocking thread, and limits how many large reads run at the same time.
        let restoration = self.reader.in_turn(move || {
            let UndoRequest { key, range_end, revision, unchanged_since, .. } = request;
            let is_selected = key_filter(&key, &range_end);
            let changed = (busy_keys == BusyKeys::Fail)
                .then(|| view.changed_after(KeyRange::new(&key, &range_end), busy_after, is_selected));
            if let Some(key) = changed.flatten() {
                let key = go::quote(&key);
                return Err(conflict(format!(
                    "unchanged_since: {key} has changed after revision {unchanged_since}: check the changes again with \
                     a dry run"
                )));
            }
            // A `Restoration` produces the necessary changes in parts, one part for each transaction.
            view.restoration(&key, &range_end, revision, is_selected).map_err(|error| read_status(&error))
        });
        let restoration = restoration.await??;
        let mut restoration = self.check_space(restoration).await?;
        if !self.dry_run && self.call.server().is_auth_enabled() {
            restoration = self.check_leases(restoration).await?;
        }
        let reader = self.reader;
        let read_part = |mut restoration: Restoration| {
            reader.in_turn(move || {
                let part = restoration.next_part(keys_max, bytes_max);
                (restoration, part)
            })
        };
        let mut next = read_part(restoration).await;
        loop {
            let (restoration, keys) = next?;
            let Some(keys) = keys.map_err(|error| read_status(&error))? else { return Ok(()) };
            let changes = keys.into_iter().map(Change::new).collect::<Result<_, _>>()?;
            // The parts come from an earlier view, so the next one can be read while this one is written.
            let processed;
            (processed, next) = tokio::join!(self.process(changes), read_part(restoration));
            processed?;
        }
    }

    /// Fails if a limit or the quota would stop the undo halfway. A dry run reports that in its response.
    async fn check_space(&mut self, restoration: Restoration) -> Result<Restoration, Status> {
        let rules = Arc::clone(&self.reader.resources.rules);
        let checked = self.reader.in_turn(move || {
            let mut forecast = Forecast::new(rules.list(None));
            restoration.visit_sizes(|key, present, old| forecast.add(key, present, old));
            (restoration, forecast.check())
        });
        match checked.await? {
            (_, Err(text)) if !self.dry_run => {
                Err(Status::new(Code::Aborted, Forecast::refused_undo(&text)))
            }
            (restoration, result) => {
                self.response.obstacle = result.err().unwrap_or_default();
                Ok(restoration)
            }
        }
    }

    async fn run_with(&mut self, changes: Vec<Change>) -> Result<(), Status> {
        let (mut changes, keys_max) =
            (changes.into_iter(), self.call.server().config().requests.max_txn_ops.max(1));
        while changes.len() > 0 {
            self.process(changes.by_ref().take(keys_max).collect()).await?;
        }
        Ok(())
    }

    /// Writes or previews the changes of one transaction.
    async fn process(&mut self, mut changes: Vec<Change>) -> Result<(), Status> {
        if self.dry_run {
            self.remove_skipped(&mut changes, self.policy).await?;
            self.resolve_leases(&mut changes);
        } else if let Some(revision) = self.write(&mut changes).await? {
            self.response.header.get_or_insert_default().revision = revision;
        }
        changes.iter().for_each(|change| self.record(change));
        Ok(())
    }

    /// Checks the permissions for the leases to which deleted keys will be attached again. A put with a lease requires
    /// write permission for all keys of that lease. Without this check in advance, the undo could be denied after a
    /// part of it was written.
    async fn check_leases(&self, restoration: Restoration) -> Result<Restoration, Status> {
        let server = self.call.server();
        if server.auth().check_admin(self.reader.identity.info()).is_ok() {
            return Ok(restoration);
        }
        let leases = self.reader.in_turn(move || {
            let leases = restoration.leases_of_deleted_keys();
            (restoration, leases)
        });
        let (restoration, leases) = leases.await?;
        let leases = leases.map_err(|error| read_status(&error))?;
        lease::check_keys(server, self.call.caller(), leases, Access::Write).await?;
        Ok(restoration)
    }

    /// Writes changes in a single transaction, and removes those from `changes` that are left out. Returns the revision
    /// of the transaction, or `None` if no changes remain.
    async fn write(&mut self, changes: &mut Vec<Change>) -> Result<Option<i64>, Status> {
        let (mut policy, mut conflicts, mut attempts) = (self.policy, 0, 1);
        let started = Instant::now();
        loop {
            self.remove_skipped(changes, policy).await?;
            let leases = self.resolve_leases(changes);
            if changes.is_empty() {
                return Ok(None);
            }
            let txn = TxnRequest {
                compare: changes.iter().map(|change| change.compare(policy.busy_keys)).collect(),
                success: changes.iter().map(|change| change.op(&leases)).collect(),
                failure: Vec::new(),
            };
            match kv::txn_async(self.call, txn).await.map(Delivered::into_whole) {
                Ok(response) if response.succeeded => {
                    return Ok(response.header.map(|header| header.revision));
                }
                // The next attempt finds the busy key. With `Skip`, each attempt has fewer keys, so the loop ends.
                Ok(_) => {
                    conflicts += 1;
                    if conflicts == ATTEMPTS_MAX && policy.busy_keys == BusyKeys::Overwrite {
                        policy.busy_keys = BusyKeys::Skip;
                    }
                }
                // A lease has expired since it was looked up.
                Err(status)
                    if status == api::Error::LeaseNotFound.into() && attempts < ATTEMPTS_MAX =>
                {
                    attempts += 1;
                }
                Err(status)
                    if status.message == api::Error::TooManyRequests.text()
                        && started.elapsed() < REJECTION_WAIT =>
                {
                    tokio::time::sleep(REJECTION_PAUSE).await;
                }
                // This transaction has a single key, because `next_part` limits the size of parts with several keys.
                // The client's put of the value was not too large, but this request also contains a comparison.
                Err(status) if status == api::Error::RequestTooLarge.into() => {
                    let key = go::quote(changes.first().map_or(&b""[..], |change| &change.key));
                    let text = format!(
                        "the request to restore {key} is too large: increase --max-request-bytes"
                    );
                    return Err(Status::new(status.code, text));
                }
                Err(status) => return Err(status),
            }
        }
    }

    /// Looks up the previous leases of the deleted keys in `changes`, and returns the leases that still exist.
    ///
    /// Also removes the deleted keys whose lease no longer exists from `changes`. Such a key belonged to a process that has
    /// ended, and would stay forever without a lease. Only a request for a single key restores it, unless it is a lock.
    fn resolve_leases(&mut self, changes: &mut Vec<Change>) -> HashSet<i64> {
        let needed = changes.iter().filter_map(Change::old_lease);
        let leases: HashSet<i64> = needed.filter(|id| self.call.server().has_lease(*id)).collect();
        let is_left_out = |change: &mut Change| {
            change.old_lease().is_some_and(|lease| !leases.contains(&lease))
                && (self.is_range || change.old.as_ref().is_some_and(is_queue_entry))
        };
        for change in changes.extract_if(.., is_left_out) {
            record_skipped(&mut self.response.expired, change.key);
        }
        leases
    }

    /// Removes locks and busy keys from `changes`, and names them in the response. Fails at a busy key if `policy`
    /// requires that.
    async fn remove_skipped(
        &mut self,
        changes: &mut Vec<Change>,
        policy: Policy,
    ) -> Result<(), Status> {
        let (server, all) = (self.call.server().clone(), std::mem::take(changes));
        let classified = self.reader.in_turn(move || {
            let view = server.view();
            let classify = |mut change| Ok((policy.classify(&view, &mut change)?, change));
            all.into_iter().map(classify).collect::<Result<Vec<_>, mvcc::Error>>()
        });
        for (class, change) in classified.await?.map_err(|error| read_status(&error))? {
            match class {
                KeyClass::Lock => record_skipped(&mut self.response.locks, change.key),
                KeyClass::Busy if policy.busy_keys != BusyKeys::Fail => {
                    record_skipped(&mut self.response.busy, change.key);
                }
                KeyClass::Busy if !self.dry_run => {
                    let key = go::quote(&change.key);
                    return Err(conflict(format!(
                        "another client has changed {key} at the same time: repeat the request"
                    )));
                }
                KeyClass::Busy | KeyClass::Restorable => changes.push(change),
            }
        }
        Ok(())
    }

    /// Counts a change in the response, and lists it there unless the list has reached its limit of entries or bytes.
    fn record(&mut self, change: &Change) {
        match &change.old {
            Some(_) => self.response.puts += 1,
            None => self.response.deletes += 1,
        }
        let bytes = self.changes_bytes + change.key.len() as u64 + ENTRY_BYTES;
        let is_first = self.response.changes.is_empty();
        if self.response.changes.len() < KEYS_PAGE_ENTRIES
            && (bytes <= KEYS_PAGE_BYTES.get() || is_first)
        {
            self.response.changes.push(change.entry());
        }
        self.changes_bytes = bytes;
    }

    /// Adds the number of keys that were already restored to an error's message, unless that number is 0. The number
    /// omits the keys of the failed transaction, which may still be applied if the error is a timeout.
    fn with_restored_count(&self, status: Status) -> Status {
        let UndoResponse { puts, deletes, .. } = self.response;
        if self.dry_run || puts + deletes == 0 {
            return status;
        }
        let text =
            format!("{} keys were restored before an error: {}", puts + deletes, status.message);
        Status::new(status.code, text)
    }
}

/// Counts a key that is left out, and names it unless the list has reached its limit of keys or bytes.
fn record_skipped(skipped: &mut Option<SkippedKeys>, key: Bytes) {
    let SkippedKeys { keys, count } = skipped.get_or_insert_default();
    *count += 1;
    let bytes: usize = keys.iter().map(Bytes::len).sum();
    if keys.len() < SKIPPED_KEYS_MAX && (bytes as u64) < KEYS_PAGE_BYTES.get() {
        keys.push(key);
    }
}

/// The settings that determine which keys an undo leaves out.
#[derive(Clone, Copy)]
struct Policy {
    /// Keys that have changed after this revision are busy.
    busy_after: i64,
    busy_keys: BusyKeys,
    skips_locks: bool,
}

/// Whether a key can be restored, or why not.
enum KeyClass {
    Restorable,
    Busy,
    Lock,
}

impl Policy {
    /// Classifies a key by its state in `view`, and updates the revisions that the transaction compares.
    fn classify(self, view: &View, change: &mut Change) -> Result<KeyClass, mvcc::Error> {
        let present = view.meta(&change.key);
        if self.skips_locks {
            if change.old.as_ref().is_some_and(is_queue_entry) {
                return Ok(KeyClass::Lock);
            }
            // Libraries name their locks differently, but all acquire one by creating a key with a lease.
            let old_creation = change.old.as_ref().map(|old| old.create_revision);
            if let Some(new) = present.filter(|meta| Some(meta.create_revision) != old_creation) {
                let records = match view.gather(&[new.location]) {
                    // A compaction only removes a record that a later change has replaced.
                    Err(mvcc::Error::Compacted) => return Ok(KeyClass::Busy),
                    records => records?,
                };
                if records.into_iter().flat_map(KeyValue::decode).any(|kv| kv.lease != 0) {
                    return Ok(KeyClass::Lock);
                }
            }
        }
        let revision = present.map_or(0, |meta| meta.mod_revision);
        let has_changed = revision != change.present_revision;
        let is_busy = match self.busy_keys {
            BusyKeys::Fail => has_changed,
            BusyKeys::Skip => {
                has_changed
                    || view
                        .changed_after(KeyRange::new(&change.key, b""), self.busy_after, |_| true)
                        .is_some()
            }
            BusyKeys::Overwrite => false,
        };
        change.present_revision = revision;
        change.create_revision = present.map_or(0, |meta| meta.create_revision);
        Ok(if is_busy { KeyClass::Busy } else { KeyClass::Restorable })
    }
}

/// Returns true for the key of a lock or an election in etcd's form.
fn is_queue_entry(record: &KeyValue) -> bool {
    record.lease != 0 && record.key.ends_with(&entry_key(b"/", record.lease))
}

/// The change of a single key.
struct Change {
    key: Bytes,
    /// The revision of the last put of the key, or 0 if it does not exist.
    present_revision: i64,
    /// The revision that created the key, or 0 if it does not exist. [`Policy::classify`] sets it.
    create_revision: i64,
    /// The value to restore, or `None` to delete the key.
    old: Option<KeyValue>,
}

impl Change {
    fn new(RestoredKey { key, present_revision, record }: RestoredKey) -> Result<Self, Status> {
        let old = record.map(KeyValue::decode).transpose().map_err(|_| {
            Status::new(Code::DataLoss, format!("the old record of {} is damaged", go::quote(&key)))
        })?;
        Ok(Self { key, present_revision, create_revision: 0, old })
    }

    /// Returns the previous lease of a deleted key, if it had one. Returns `None` for a key that exists, because such a
    /// key keeps its present lease.
    fn old_lease(&self) -> Option<i64> {
        let old = self.old.as_ref().filter(|_| self.present_revision == 0)?;
        Some(old.lease).filter(|lease| *lease != 0)
    }

    /// Returns the condition that no other client has changed the key. A key to overwrite may have a new value, but
    /// must not have been created or deleted, because that affects its lease.
    fn compare(&self, busy_keys: BusyKeys) -> Compare {
        let (target, revision) = match busy_keys {
            BusyKeys::Overwrite => {
                (CompareTarget::Create, TargetUnion::CreateRevision(self.create_revision))
            }
            BusyKeys::Fail | BusyKeys::Skip => {
                (CompareTarget::Mod, TargetUnion::ModRevision(self.present_revision))
            }
        };
        Compare {
            result: CompareResult::Equal.into(),
            target: target.into(),
            key: self.key.clone(),
            target_union: Some(revision),
            ..Compare::default()
        }
    }

    fn op(&self, existing_leases: &HashSet<i64>) -> RequestOp {
        let key = self.key.clone();
        let request = match &self.old {
            Some(old) => Op::RequestPut(PutRequest {
                key,
                value: old.value.clone(),
                lease: self.old_lease().filter(|id| existing_leases.contains(id)).unwrap_or(0),
                ignore_lease: self.present_revision != 0,
                ..PutRequest::default()
            }),
            None => Op::RequestDeleteRange(DeleteRangeRequest { key, ..<_>::default() }),
        };
        RequestOp { request: Some(request) }
    }

    fn entry(&self) -> KeyEntry {
        let old = self.old.clone().unwrap_or_default();
        KeyEntry {
            key: self.key.clone(),
            create_revision: old.create_revision,
            mod_revision: old.mod_revision,
            version: old.version,
            bytes: signed(old.value.len() as u64),
            deleted: self.old.is_none(),
            ..KeyEntry::default()
        }
    }
}

/// Returns the error for a key that another client has changed.
fn conflict(text: String) -> Status {
    Status::new(Code::Aborted, text)
}

#[cfg(test)]
mod tests;
