//! `import`: sets keys from JSON, as `export` and `etcdctl -w json` write it.
//!
//! The command parses one top-level JSON value at a time, so a file with many values can be larger than the memory.

mod checked;
mod reconcile;

use super::key_note::KeyNote;
use super::no_arguments;
use super::put_batch::{KEYS_MAX, PutBatch};
use super::restored_objects::RestoredObjects;
use crate::command::Call;
use crate::exit::Exit;
use crate::progress::Progress;
use api::etcdserverpb::LeaseGrantRequest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::concurrency::steps::entry_key;
use client::{Client, Error, EtcdError, Put};
use serde_json::{Deserializer, Map, Value};
use std::cell::Cell;
use std::collections::HashMap;
use std::io::{BufRead, Read};
use tokio::sync::mpsc;

pub(crate) async fn import(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "import accepts no arguments: it reads standard input")?;
    let lease_ttl = call.number("lease-ttl");
    if lease_ttl < 0 {
        return Err(Exit::bad_flag_value("--lease-ttl must not be negative"));
    }
    let options = reconcile::Options::of_flags(call)?;
    let client = call.connect().await?;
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
        restored: RestoredObjects::default(),
    };
    let input = std::mem::replace(&mut call.io.input, Box::new(std::io::empty()));
    let result = match options {
        Some(options) => reconcile::run(&mut import, &mut call.io, options, input).await,
        None => import.run(parse(input)).await.map(|()| format!("{} keys set", import.count)),
    };
    let Import { progress, batch, locks, missing_leases, has_consul_keys, restored, .. } = import;
    // Remove the progress from the terminal before the result is printed.
    drop(progress);
    if has_consul_keys {
        call.io.print_error("Note: the input is from `consul kv export`, so its values are base64, and its flags are left out");
    }
    restored.print(&mut call.io);
    locks.print(&mut call.io, "left out, because they are locks (see --include-locks)");
    missing_leases.print(
        &mut call.io,
        "the leases of these keys do not exist, so they are permanent unless they have another lease (see --lease-ttl)",
    );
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
    /// The keys whose lease does not exist.
    missing_leases: KeyNote,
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
            return Ok(Some(0));
        }
        Ok(Some(lease))
    }

    async fn add(&mut self, line: usize, entry: Entry) -> Result<(), Exit> {
        let Entry { key, value, lease, is_of_consul } = entry;
        self.has_consul_keys |= is_of_consul;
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

    fn error_at_line(&self, line: usize, reason: &str) -> String {
        format!("line {line}: {reason}; {} keys were set before this error", self.count)
    }
}

/// A key of the input.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    key: Vec<u8>,
    /// `None` if the value is either empty or was omitted by `get --keys-only`. The key is then set to the empty value,
    /// unless that would erase another value.
    value: Option<Vec<u8>>,
    /// 0 if the key had no lease.
    lease: i64,
    is_of_consul: bool,
}

/// A key and its value, or the reason why they cannot be read.
type Pair = Result<Entry, String>;

/// Parses the input on a separate thread. For each top-level JSON value, the returned channel receives the number of
/// the line on which the value ends, and its keys with their values.
fn parse(input: Box<dyn BufRead + Send>) -> mpsc::Receiver<(usize, Vec<Pair>)> {
    // `export` writes one JSON object for each key, so the channel has capacity for a full batch of its output. The
    // thread can then parse the next batch while a transaction is applied.
    let (sender, receiver) = mpsc::channel(KEYS_MAX);
    tokio::task::spawn_blocking(move || {
        let line = Cell::new(1);
        let input = LineCounter { input, line: &line };
        for value in Deserializer::from_reader(input).into_iter::<Value>() {
            let parsed = match value {
                Ok(value) => (line.get(), pairs(value)),
                Err(error) => (error.line(), vec![Err(without_position(&error))]),
            };
            if sender.blocking_send(parsed).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Returns the keys and values of an object, of a list of objects, or of the whole response to `get -w json`.
fn pairs(value: Value) -> Vec<Pair> {
    match value {
        Value::Array(items) => {
            // `--keys-only` omits all values. So if one key of a list has a value, the omitted values are empty.
            let omitted = items.iter().any(|item| item.get("value").is_some()).then(Vec::new);
            let complete = |pair: Pair| {
                pair.map(|entry| Entry { value: entry.value.or_else(|| omitted.clone()), ..entry })
            };
            items.into_iter().flat_map(pairs).map(complete).collect()
        }
        // If no key matches, the response has no field `kvs`.
        Value::Object(mut response) if response.contains_key("header") => {
            response.remove("kvs").map(pairs).unwrap_or_default()
        }
        Value::Object(object) => vec![pair(&object)],
        _ => vec![Err(
            "expected an object with the fields key and value, as in the output of `export`"
                .to_owned(),
        )],
    }
}

/// Returns the key and the value of an object. Objects of etcdctl have the field `mod_revision`, and those of `export`
/// do not.
fn pair(object: &Map<String, Value>) -> Pair {
    let lease = object.get("lease").unwrap_or(&Value::Null);
    if object.get("flags").is_some_and(Value::is_u64)
        && let Some(value) = object.get("value")
    {
        let value = decode(
            "value",
            value.as_str().unwrap_or(if value.is_null() { "" } else { "?" }),
        )
        .map_err(|reason| {
            format!("{reason}; remove the field flags unless the input is from `consul kv export`")
        })?;
        return Ok(Entry {
            key: field_bytes(object, "key")?,
            value: Some(value),
            lease: 0,
            is_of_consul: true,
        });
    }
    if !object.contains_key("mod_revision") {
        let lease = lease.as_str().and_then(|id| u64::from_str_radix(id, 16).ok());
        let (key, value) = (field_bytes(object, "key")?, Some(field_bytes(object, "value")?));
        return Ok(Entry {
            key,
            value,
            lease: lease.map_or(0, u64::cast_signed),
            is_of_consul: false,
        });
    }
    // etcdctl encodes all bytes in base64, and omits an empty value. `get --keys-only` omits all values.
    let decoded = |name: &str| match object.get(name) {
        None => Ok(None),
        // A field that is not a string is replaced by the text "?", which `decode` rejects as invalid base64.
        Some(text) => decode(name, text.as_str().unwrap_or("?")).map(Some),
    };
    // etcdctl writes a lease as a number, and the JSON API as a decimal string.
    let lease = lease.as_i64().or_else(|| lease.as_str()?.parse().ok()).unwrap_or(0);
    Ok(Entry {
        key: decoded("key")?.unwrap_or_default(),
        value: decoded("value")?,
        lease,
        is_of_consul: false,
    })
}

/// Returns the bytes of a field in the format of `export`: either text in the field `name`, such as `key`, or base64 in
/// the field with the suffix `64`, such as `key64`.
fn field_bytes(object: &Map<String, Value>, name: &str) -> Result<Vec<u8>, String> {
    let encoded_name = format!("{name}64");
    let (text, encoded) = (object.get(name), object.get(&encoded_name));
    match (text.and_then(Value::as_str), encoded.and_then(Value::as_str)) {
        (Some(text), None) => Ok(text.as_bytes().to_vec()),
        (None, Some(encoded)) => decode(&encoded_name, encoded),
        _ => Err(format!("the object needs one string field, {name} or {encoded_name}")),
    }
}

fn decode(name: &str, text: &str) -> Result<Vec<u8>, String> {
    STANDARD.decode(text).map_err(|why| format!("the field {name} is not valid base64: {why}"))
}

/// Returns the message for a syntax error without its line and column, because the caller adds the line.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let text = text.rsplit_once(" at line ").map_or(&*text, |(text, _)| text);
    match text {
        "invalid unicode code point" => {
            "the text is not valid UTF-8: save the file as UTF-8".to_owned()
        }
        text => format!("the text is not valid JSON: {text}"),
    }
}

/// Counts the lines that were read.
struct LineCounter<'a> {
    input: Box<dyn BufRead + Send>,
    line: &'a Cell<usize>,
}

impl Read for LineCounter<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let read = self.input.read(buffer)?;
        let ends = buffer[..read].iter().filter(|byte| **byte == b'\n').count();
        self.line.set(self.line.get() + ends);
        Ok(read)
    }
}

#[cfg(test)]
mod tests;
