//! `import`: sets keys from JSON, as `export` and `etcdctl -w json` write it.
//!
//! The command parses one top-level JSON value at a time, so an export can be larger than the memory. An input whose
//! format is a guess stays in memory until all of it is checked.

mod checked;
mod reconcile;

use super::key_note::KeyNote;
use super::no_arguments;
use super::put_batch::{KEYS_MAX, PutBatch};
use super::restored_objects::RestoredObjects;
use crate::command::Call;
use crate::exit::Exit;
use crate::one_tenant;
use crate::progress::Progress;
use api::etcdserverpb::LeaseGrantRequest;
use client::internal::steps::entry_key;
use client::{Client, Error, EtcdError, Put};
use std::collections::HashMap;
use std::io::BufRead;
use tokio::sync::mpsc;
use usage::{reserved, rule};
use values::import::{Entry, Pair, Parser, Values};

pub(crate) async fn import(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "import accepts no arguments: it reads standard input")?;
    let lease_ttl = call.number("lease-ttl");
    if lease_ttl < 0 {
        return Err(Exit::bad_flag_value("--lease-ttl must not be negative"));
    }
    let options = reconcile::Options::of_flags(call)?;
    let parser = match call.optional_text("format")? {
        None => Parser::default(),
        Some(name) => Parser::for_format(name)
            .ok_or_else(|| Exit::bad_flag_value("--format must be export, etcdctl or consul"))?,
    };
    let destination = options.as_ref().map_or("", |options| &options.destination[..]);
    let client = one_tenant::connect(call, destination.as_bytes()).await?;
    // Remove a byte-order mark, and convert UTF-16 to UTF-8.
    call.io.decode_input()?;
    let mut import = Import {
        client,
        batch: PutBatch::new(KEYS_MAX).keeping_leases(),
        batch_lines: Vec::new(),
        count: 0,
        progress: Progress::new(),
        lease_ttl,
        is_dry_run: call.switch("dry-run"),
        has_consul_keys: false,
        includes_locks: call.switch("include-locks"),
        existing_leases: HashMap::new(),
        locks: KeyNote::default(),
        missing_leases: KeyNote::default(),
        protected: KeyNote::default(),
        restored: RestoredObjects::default(),
    };
    let input = std::mem::replace(&mut call.io.input, Box::new(std::io::empty()));
    let result = match options {
        Some(options) => reconcile::run(&mut import, &mut call.io, options, input, parser).await,
        None => import
            .run(parse(input, parser))
            .await
            .map(|()| format!("{} keys set{}", import.count, import.left_out())),
    };
    let Import {
        progress, batch, locks, missing_leases, protected, has_consul_keys, restored, ..
    } = import;
    // Remove the progress from the terminal before the result is printed.
    drop(progress);
    if has_consul_keys {
        call.io.print_error("Note: the input is from `consul kv export`, so its values are base64, and its flags are left out");
    }
    restored.print(&mut call.io);
    protected.print(
        &mut call.io,
        "left out, because they belong to the cluster (--prefix __quorate/ imports such keys)",
    );
    locks.print(&mut call.io, "left out, because they are locks (see --include-locks)");
    missing_leases
        .print(&mut call.io, "left out, because their leases do not exist here (see --lease-ttl)");
    batch
        .kept_leases
        .print(&mut call.io, "these keys keep their present leases, which are not in the input");
    call.io.print(result? + "\n")
}

struct Import {
    client: Client,
    batch: PutBatch,
    /// The line number in the input of each key in the batch, for error messages.
    batch_lines: Vec<usize>,
    /// The number of keys that were certainly set. A request with an unknown outcome may have set more.
    count: u64,
    progress: Progress,
    /// The time to live in seconds with which missing leases are created, or 0 to create none.
    lease_ttl: i64,
    includes_locks: bool,
    is_dry_run: bool,
    has_consul_keys: bool,
    /// Whether each lease in the input so far exists.
    existing_leases: HashMap<i64, bool>,
    /// The locks that were left out.
    locks: KeyNote,
    /// The keys that were left out, because their lease does not exist.
    missing_leases: KeyNote,
    /// The reserved keys that were left out.
    protected: KeyNote,
    restored: RestoredObjects,
}

impl Import {
    async fn run(&mut self, mut values: mpsc::Receiver<(usize, Vec<Pair>)>) -> Result<(), Exit> {
        loop {
            let next = match values.try_recv() {
                Ok(next) => Some(next),
                // No further value is parsed yet, or the input has ended. Set the collected keys before waiting,
                // because the program that writes the input can be slow.
                Err(_) => {
                    self.send().await?;
                    values.recv().await
                }
            };
            let Some((line, pairs)) = next else { return Ok(()) };
            for pair in pairs {
                match pair {
                    Ok(entry) => self.add(line, entry).await?,
                    Err(reason) => return self.fail(line, &reason).await,
                }
            }
        }
    }

    /// Returns false for a reserved key that the prefix does not name, and notes it. `key` is the name at the destination.
    /// The limits of an export are an exception, unless the import renames them.
    fn accepts(&mut self, key: &[u8], prefix: &str, destination: &str) -> bool {
        let is_exported_limit = prefix == destination && rule::is_key(key);
        if is_exported_limit || !reserved::is_protected_from(key, destination.as_bytes()) {
            return true;
        }
        self.protected.add(key);
        false
    }

    /// Returns true if a lease exists, or was created because of `--lease-ttl`.
    async fn find_lease(&mut self, id: i64) -> client::Result<bool> {
        if let Some(exists) = self.existing_leases.get(&id) {
            return Ok(*exists);
        }
        let exists = match self.lease_ttl {
            0 => self.client.time_to_live(id, false).await?.ttl >= 0,
            _ if self.is_dry_run => true,
            ttl => match self.client.grant_request(LeaseGrantRequest { id, ttl }).await {
                Ok(_) | Err(Error::Refused(EtcdError::LeaseExist)) => true,
                Err(error) => return Err(error),
            },
        };
        self.existing_leases.insert(id, exists);
        Ok(exists)
    }

    /// Returns the lease for a key that has `lease` in the input, or `None` if the key is left out.
    async fn choose_lease(&mut self, key: &[u8], lease: i64) -> client::Result<Option<i64>> {
        if lease != 0 && !self.includes_locks && key.ends_with(&entry_key(b"/", lease)) {
            self.locks.add(key);
            return Ok(None);
        }
        if lease != 0 && !self.find_lease(lease).await? {
            self.missing_leases.add(key);
            return Ok(None);
        }
        Ok(Some(lease))
    }

    async fn add(&mut self, line: usize, entry: Entry) -> Result<(), Exit> {
        let Entry { key, value, lease, is_of_consul } = entry;
        self.has_consul_keys |= is_of_consul;
        if !self.accepts(&key, "", "") {
            return Ok(());
        }
        let lease = match self.choose_lease(&key, lease).await {
            Ok(Some(lease)) => lease,
            Ok(None) => return Ok(()),
            Err(error) => {
                self.send().await?;
                return Err(Exit::from(error).map_text(|reason| self.error_at_line(line, reason)));
            }
        };
        if !self.batch.can_add(&key, value.as_deref().unwrap_or_default()) {
            self.send().await?;
        }
        // The batch does not contain the key now, so the server has its latest value.
        if value.is_none() {
            self.check_has_no_value(line, &key).await?;
        }
        self.restored.add(&key, value.as_deref().unwrap_or_default());
        self.batch.add(Put::new(key, value.unwrap_or_default()).lease(lease));
        self.batch_lines.push(line);
        Ok(())
    }

    /// Returns an error unless the key is missing or empty at the server.
    async fn check_has_no_value(&mut self, line: usize, key: &[u8]) -> Result<(), Exit> {
        let name = String::from_utf8_lossy(key);
        match self.client.get(key).await {
            Ok(current) if current.kvs.iter().all(|kv| kv.value.is_empty()) => Ok(()),
            Ok(_) => {
                let reason = format!(
                    "the value of the key {name:?} would be erased, because the input has no values: create the \
                     input with `export` or without --keys-only, or delete the key first"
                );
                self.fail(line, &reason).await
            }
            Err(error) => {
                self.send().await?;
                Err(Exit::from(error).map_text(|reason| {
                    let reason =
                        format!("cannot check whether the key {name:?} has a value: {reason}");
                    self.error_at_line(line, &reason)
                }))
            }
        }
    }

    /// Sets the keys of the batch, if it has any.
    async fn send(&mut self) -> Result<(), Exit> {
        if self.batch_lines.is_empty() {
            return Ok(());
        }
        let lines = std::mem::take(&mut self.batch_lines);
        let (count, result) = self.batch.send(&self.client).await;
        self.count += count as u64;
        self.progress.show(|| format!("{} keys set", self.count));
        // The first `count` keys were set, so the error belongs to the next key.
        result.map_err(|error| {
            Exit::from(error).map_text(|reason| self.error_at_line(lines[count], reason))
        })
    }

    /// Sets the keys that were read so far, and then returns the error for an invalid line. Never returns `Ok`.
    async fn fail(&mut self, line: usize, reason: &str) -> Result<(), Exit> {
        self.send().await?;
        Err(Exit::invalid_input(self.error_at_line(line, reason)))
    }

    /// Returns the end of the summary, which is empty if no key was left out.
    fn left_out(&self) -> String {
        match self.locks.count() + self.missing_leases.count() {
            0 => String::new(),
            count => format!(", {count} with a lease left out"),
        }
    }

    fn error_at_line(&self, line: usize, reason: &str) -> String {
        format!("line {line}: {reason}; {} keys were set before this error", self.count)
    }
}

/// Parses the input on a separate thread. For each top-level JSON value, the returned channel receives the number of
/// the line on which the value ends, and its keys with their values. Until the format is certain, it receives only errors.
fn parse(input: Box<dyn BufRead + Send>, mut parser: Parser) -> mpsc::Receiver<(usize, Vec<Pair>)> {
    // `export` writes one JSON object for each key, so the channel has capacity for a full batch of its output. The
    // thread can then parse the next batch while a transaction is applied.
    let (sender, receiver) = mpsc::channel(KEYS_MAX);
    tokio::task::spawn_blocking(move || {
        let mut pending = Vec::new();
        for (number, value) in Values::new(input) {
            let mut pairs = match value {
                Ok(value) => parser.pairs(value, false),
                Err(reason) => vec![Err(reason)],
            };
            if !parser.is_certain()
                && let Some(position) = pairs.iter().position(Result::is_err)
            {
                return sender.blocking_send((number, vec![pairs.swap_remove(position)]));
            }
            pending.push((number, pairs));
            if parser.is_certain() {
                pending.drain(..).try_for_each(|parsed| sender.blocking_send(parsed))?;
            }
        }
        match parser.finish() {
            Ok(()) => pending.into_iter().try_for_each(|parsed| sender.blocking_send(parsed)),
            Err(reason) => sender.blocking_send((1, vec![Err(reason)])),
        }
    });
    receiver
}

#[cfg(test)]
mod tests;
