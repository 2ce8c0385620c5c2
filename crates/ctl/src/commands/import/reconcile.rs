//! An import that compares its input with the cluster, and sends the differences.
//!
//! Invariants:
//! - Nothing is written before the whole input is checked, and nothing is deleted before all keys are set.
//! - A key changes only if it still has the revision at which it was compared.

use super::checked::{Checked, Item, invalid};
use super::{Import, Parser};
use crate::backups::reject_flags;
use crate::commands::key_note::KeyNote;
use crate::commands::pages::Pages;
use crate::commands::put_batch::{BYTES_MAX, KEYS_MAX};
use crate::key_text::key_text;
use crate::values::{self, Decoder};
use crate::{Call, Exit, Io};
use api::etcdserverpb::response_op::Response;
use api::mvccpb::KeyValue;
use client::{Compare, Delete, Error, EtcdError, Get, Put};
use std::io::BufRead;
use usage::reserved;

/// The usual size of a record in the store, beyond its key and its value.
const RECORD_BYTES: i64 = 20;

pub(super) struct Options {
    prefix: String,
    pub destination: String,
    skips_equal: bool,
    prunes: bool,
    allows_empty: bool,
    /// Only for a dry run.
    preview: Option<Decoder>,
}

impl Options {
    /// Returns `None` for an import that only sets the keys as they arrive.
    pub(super) fn of_flags(call: &Call) -> Result<Option<Self>, Exit> {
        let prunes = call.switch("prune");
        let has_prefix = call.is_set("prefix") || call.is_set("dest-prefix");
        let destination =
            call.optional_text("dest-prefix")?.unwrap_or(call.text("prefix")).to_owned();
        if !prunes {
            reject_flags(call, &["allow-empty"], "requires --prune")?;
        } else if destination.is_empty() {
            return Err(Exit::bad_args(
                "--prune requires a --prefix or a --dest-prefix that is not empty",
            ));
        }
        let prefix = call.text("prefix");
        if !prefix.is_empty() && prefix.ends_with('/') != destination.ends_with('/') {
            return Err(Exit::bad_args(
                "only one of --prefix and --dest-prefix ends with a slash: add the other one",
            ));
        }
        let options = Self {
            prefix: call.text("prefix").to_owned(),
            destination,
            skips_equal: prunes || call.switch("skip-equal"),
            prunes,
            allows_empty: call.switch("allow-empty"),
            preview: call.switch("dry-run").then(|| Decoder::new(call.switch("show-secrets"))),
        };
        Ok((has_prefix || options.skips_equal || options.preview.is_some()).then_some(options))
    }
}

struct Change {
    key: Vec<u8>,
    present: Option<KeyValue>,
    /// The lease and the value, or `None` for a deletion.
    new: Option<(i64, Vec<u8>)>,
}

struct Reconciler<'a> {
    import: &'a mut Import,
    io: &'a mut Io,
    options: Options,
    deleted: u64,
    equal: u64,
    busy: KeyNote,
    /// The keys of a dry run that would be written with the value that they have.
    rewritten: KeyNote,
    /// The permanent keys that get a lease.
    expiring: KeyNote,
    /// The revision before the first write of an import that prunes.
    start: Option<i64>,
}

/// Returns the summary.
pub(super) async fn run(
    import: &mut Import,
    io: &mut Io,
    options: Options,
    input: Box<dyn BufRead + Send>,
    parser: Parser,
) -> Result<String, Exit> {
    let mut input = Checked::read(input, parser, options.prefix.as_bytes(), &mut import.progress)?;
    if let Some(line) = input.bound_object.filter(|_| options.destination != options.prefix) {
        let reason = "Kubernetes has encrypted this object for the name of its key, and cannot decrypt it under another \
                      prefix. Keep the prefix, or copy the objects through the API servers";
        return Err(invalid(line, reason));
    }
    import.has_consul_keys = input.has_consul_keys;
    input.items.retain(|item| {
        let key = [options.destination.as_bytes(), &item.key].concat();
        import.accepts(&key, &options.prefix, &options.destination)
    });

    let mut work = Reconciler {
        import,
        io,
        options,
        deleted: 0,
        equal: 0,
        busy: KeyNote::default(),
        rewritten: KeyNote::default(),
        expiring: KeyNote::default(),
        start: None,
    };
    work.check(&input).await?;
    let result = match work.forecast(&input).await? {
        Ok(()) => work.reconcile(&input).await,
        Err(text) if work.options.preview.is_some() => work
            .reconcile(&input)
            .await
            .and(Err(Exit::error(format!("the import would fail, because {text}")))),
        Err(text) => return Err(Exit::error(format!("nothing was changed, because {text}"))),
    };
    let left_out = work.import.left_out();
    let Reconciler {
        import: Import { count, progress, .. },
        io,
        options,
        deleted,
        equal,
        busy,
        rewritten,
        expiring,
        start,
    } = work;
    progress.clear();
    rewritten
        .print(io, "these keys have equal values, and would be written again (see --skip-equal)");
    expiring.print(io, "these permanent keys get the lease in the input, and end with it");
    if let Some(revision) = start.filter(|_| deleted > 0 && options.preview.is_none()) {
        io.print_error(&format!(
            "Note: the keys before the import are at revision {revision}, for `diff` and `undo`"
        ));
    }
    busy.print(io, "left out, because another client has changed them at the same time");
    let summary = match options.preview {
        Some(_) => {
            format!("Would set {count} and delete {deleted} keys, {equal} unchanged{left_out}")
        }
        None => format!("{count} keys set, {deleted} deleted, {equal} unchanged{left_out}"),
    };
    match result {
        Err(error) => Err(error.map_text(|text| format!("{text}; before this error: {summary}"))),
        Ok(()) if busy.is_empty() => Ok(summary),
        Ok(()) => Err(Exit::error(format!(
            "{summary}, but some keys were left out: look at them, and repeat the command"
        ))),
    }
}

/// Splits the input into parts that fit into a request.
fn batches(input: &Checked) -> impl Iterator<Item = &[Item]> {
    let mut bytes = 0;
    let groups = input.items.chunk_by(move |item, next| {
        bytes += 2 * item.key.len() + item.value_bytes as usize;
        let fits = bytes + next.value_bytes as usize <= BYTES_MAX;
        if !fits {
            // The next item starts a new request.
            bytes = 0;
        }
        fits
    });
    groups.flat_map(|group| group.chunks(KEYS_MAX))
}

impl Reconciler<'_> {
    fn key(&self, item: &Item) -> Vec<u8> {
        [self.options.destination.as_bytes(), &item.key].concat()
    }

    /// Finds what the cluster would reject halfway.
    async fn check(&self, input: &Checked) -> Result<(), Exit> {
        match input.items.first() {
            None if self.options.prunes && !self.options.allows_empty => {
                return Err(Exit::invalid_input(
                    "the input has no keys, so nothing was deleted: add --allow-empty if you mean that",
                ));
            }
            Some(first) if self.key(first).is_empty() => {
                return Err(invalid(first.line, "the key is empty"));
            }
            _ => {}
        }
        let bytes = |item: &&Item| item.key.len() + item.value_bytes as usize;
        let largest = input.items.iter().max_by_key(bytes).filter(|item| bytes(item) > BYTES_MAX);
        let Some(item) = largest else { return Ok(()) };
        // Only the members know their limit. No key has this revision, so the put has no effect.
        let present = Some(KeyValue { mod_revision: i64::MAX, ..KeyValue::default() });
        match self
            .commit(&[Change {
                key: self.key(item),
                present,
                new: Some(input.lease_and_value(item)?),
            }])
            .await
        {
            Err(Error::Refused(EtcdError::PermissionDenied)) if self.options.preview.is_some() => {
                Ok(())
            }
            result => result.map(drop).map_err(|error| invalid(item.line, &error.to_string())),
        }
    }

    /// Returns the limit or the quota that would stop the import halfway.
    async fn forecast(&self, input: &Checked) -> Result<Result<(), String>, Exit> {
        let record_bytes = |key: &[u8], value_bytes: usize| {
            ((key.len() + value_bytes) as u64).cast_signed() + RECORD_BYTES
        };
        let mut exact = crate::commands::limit::forecast(&self.import.client).await?;
        // The present keys need not be read if the input would fit beside them.
        let mut highest = exact.clone();
        for item in &input.items {
            let key = self.key(item);
            highest.add(&key, None, Some(record_bytes(&key, item.value_bytes as usize)));
        }
        if highest.check().is_ok() {
            return Ok(Ok(()));
        }
        for items in batches(input) {
            for (item, present) in items.iter().zip(self.read(items).await?) {
                let (key, (_, value)) = (self.key(item), input.lease_and_value(item)?);
                let present = present.map(|kv| kv.value);
                if !self.options.skips_equal || present.as_deref() != Some(&value) {
                    exact.add(
                        &key,
                        present.map(|old| record_bytes(&key, old.len())),
                        Some(record_bytes(&key, value.len())),
                    );
                }
            }
        }
        Ok(exact.check())
    }

    /// Sets the keys of the input in requests of limited size, and then deletes the others if the import prunes.
    async fn reconcile(&mut self, input: &Checked) -> Result<(), Exit> {
        let client = self.import.client.clone();
        let destination = self.options.destination.clone();
        if self.options.prunes {
            self.start = client
                .get(&destination)
                .prefix()
                .count_only()
                .await?
                .header
                .map(|header| header.revision);
        }
        for items in batches(input) {
            self.set(input, items).await?;
        }
        let Some(start) = self.start else { return Ok(()) };
        let mut pages = Pages::new(&client, destination.as_bytes(), 0);
        while let Some(page) = pages.next().await? {
            let others = page
                .into_iter()
                .filter(|kv| !reserved::is_protected_from(&kv.key, destination.as_bytes()))
                .filter(|kv| kv.lease == 0 && !input.contains(&kv.key[destination.len()..]));
            let (newer, old): (Vec<_>, Vec<_>) = others.partition(|kv| kv.mod_revision > start);
            newer.iter().for_each(|kv| self.busy.add(&kv.key));
            self.apply(
                old.into_iter()
                    .map(|kv| Change { key: kv.key.to_vec(), present: Some(kv), new: None })
                    .collect(),
            )
            .await?;
            // Each deletion has its own condition, and an old revision could be compacted.
            pages.revision = 0;
        }
        Ok(())
    }

    /// Writes those items that differ from the cluster.
    async fn set(&mut self, input: &Checked, items: &[Item]) -> Result<(), Exit> {
        let mut changes = Vec::new();
        for (item, present) in items.iter().zip(self.read(items).await?) {
            let key = self.key(item);
            let (lease, value) = input.lease_and_value(item)?;
            if self.options.skips_equal && present.as_ref().is_some_and(|kv| kv.value == value) {
                self.equal += 1;
            } else if let Some(lease) = self.import.choose_lease(&key, lease).await? {
                self.import.restored.add(&key, &value);
                if present.as_ref().is_some_and(|kv| ![0, lease].contains(&kv.lease)) {
                    self.import.batch.kept_leases.add(&key);
                }
                if lease != 0 && present.as_ref().is_some_and(|kv| kv.lease == 0) {
                    self.expiring.add(&key);
                }
                changes.push(Change { key, present, new: Some((lease, value)) });
            }
        }
        self.apply(changes).await
    }

    /// Returns the present state of each item's key.
    async fn read(&self, items: &[Item]) -> client::Result<Vec<Option<KeyValue>>> {
        let client = &self.import.client;
        let mut found = Vec::new();
        match items.iter().fold(client.txn(), |txn, item| txn.then(Get::new(self.key(item)))).await
        {
            Err(Error::Refused(EtcdError::TooManyOps)) => {
                for item in items {
                    found.push(client.get(self.key(item)).await?.kvs.pop());
                }
            }
            response => found.extend(response?.responses.into_iter().map(|operation| {
                match operation.response {
                    Some(Response::ResponseRange(mut range)) => range.kvs.pop(),
                    _ => None,
                }
            })),
        }
        Ok(found)
    }

    async fn apply(&mut self, changes: Vec<Change>) -> Result<(), Exit> {
        let mut batches = Vec::from_iter(changes.chunks(KEYS_MAX).rev());
        while let Some(batch) = batches.pop() {
            let result =
                if self.options.preview.is_some() { Ok(true) } else { self.commit(batch).await };
            match (result, batch) {
                (Ok(true), _) => batch.iter().try_for_each(|change| self.record(change))?,
                (Ok(false), [change]) => self.busy.add(&change.key),
                (Err(error), _) if error.is_uncertain() || batch.len() == 1 => {
                    return Err(Exit::from(error)
                        .map_text(|text| format!("{}: {text}", key_text(&batch[0].key))));
                }
                // One of the keys has changed, or the batch exceeds a limit of the members.
                _ => batches.extend(batch.chunks(batch.len().div_ceil(2)).rev()),
            }
        }
        let count = self.import.count;
        self.import.progress.show(|| {
            format!("{count} keys set, {} deleted, {} unchanged", self.deleted, self.equal)
        });
        Ok(())
    }

    /// Counts a change, and prints it in a dry run.
    fn record(&mut self, Change { key, present, new }: &Change) -> Result<(), Exit> {
        self.import.count += u64::from(new.is_some());
        self.deleted += u64::from(new.is_none());
        let old = present.as_ref().map(|kv| &kv.value[..]);
        let new = new.as_ref().map(|(_, value)| &value[..]);
        let Some(decoder) = &mut self.options.preview else { return Ok(()) };
        if old == new {
            self.rewritten.add(key);
            return Ok(());
        }
        self.import.progress.clear();
        self.io.print(values::change(decoder, key, old, new))
    }

    /// Returns false if a key has changed.
    async fn commit(&self, changes: &[Change]) -> client::Result<bool> {
        let mut txn = self.import.client.txn();
        for Change { key, present, new } in changes {
            txn = txn.when(
                Compare::mod_revision(key).equal(present.as_ref().map_or(0, |kv| kv.mod_revision)),
            );
            txn = match new {
                Some((_, value)) if present.as_ref().is_some_and(|kv| kv.lease != 0) => {
                    txn.then(Put::new(key, value).ignore_lease())
                }
                Some((lease, value)) => txn.then(Put::new(key, value).lease(*lease)),
                None => txn.then(Delete::new(key)),
            };
        }
        Ok(txn.await?.succeeded)
    }
}
