//! `import`: sets keys from JSON, as `export` and `etcdctl -w json` write it.
//!
//! The command parses one top-level JSON value at a time, so a file with many values can be larger than the memory.

use super::key_note::KeyNote;
use super::no_arguments;
use super::put_batch::{KEYS_MAX, PutBatch};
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
        includes_locks: call.switch("include-locks"),
        existing_leases: HashMap::new(),
        locks: KeyNote::default(),
        missing_leases: KeyNote::default(),
    };
    let values = parse(std::mem::replace(&mut call.io.input, Box::new(std::io::empty())));
    let result = import.run(values).await;
    let Import { count, progress, batch, locks, missing_leases, .. } = import;
    // Remove the progress from the terminal before the result is printed.
    drop(progress);
    locks.print(&mut call.io, "left out, because they are locks (see --include-locks)");
    missing_leases.print(
        &mut call.io,
        "the leases of these keys do not exist, so they are permanent unless they have another lease (see --lease-ttl)",
    );
    batch
        .kept_leases
        .print(&mut call.io, "these keys keep their present leases, which are not in the input");
    result?;
    call.io.print(format!("{count} keys set\n"))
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
    /// Whether each lease in the input so far exists.
    existing_leases: HashMap<i64, bool>,
    /// The locks that were left out.
    locks: KeyNote,
    /// The keys whose lease does not exist.
    missing_leases: KeyNote,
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
            ttl => match self.client.grant_request(LeaseGrantRequest { id, ttl }).await {
                Ok(_) | Err(Error::Refused(EtcdError::LeaseExist)) => true,
                Err(error) => return Err(error),
            },
        };
        self.existing_leases.insert(id, exists);
        Ok(exists)
    }

    async fn add(&mut self, line: usize, entry: Entry) -> Result<(), Exit> {
        let Entry { key, value, mut lease } = entry;
        if lease != 0 {
            if !self.includes_locks && key.ends_with(&entry_key(b"/", lease)) {
                self.locks.add(&key);
                return Ok(());
            }
            match self.find_lease(lease).await {
                Ok(true) => {}
                Ok(false) => {
                    self.missing_leases.add(&key);
                    lease = 0;
                }
                Err(error) => {
                    self.send().await?;
                    return Err(
                        Exit::from(error).map_text(|reason| self.error_at_line(line, reason))
                    );
                }
            }
        }
        if !self.batch.can_add(&key, value.as_deref().unwrap_or_default()) {
            self.send().await?;
        }
        // The batch does not contain the key now, so the server has its latest value.
        if value.is_none() {
            self.check_has_no_value(line, &key).await?;
        }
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
    if !object.contains_key("mod_revision") {
        let lease = lease.as_str().and_then(|id| u64::from_str_radix(id, 16).ok());
        let (key, value) = (field_bytes(object, "key")?, Some(field_bytes(object, "value")?));
        return Ok(Entry { key, value, lease: lease.map_or(0, u64::cast_signed) });
    }
    // etcdctl encodes all bytes in base64, and omits an empty value. `get --keys-only` omits all values.
    let decoded = |name: &str| match object.get(name) {
        None => Ok(None),
        // A field that is not a string is replaced by the text "?", which `decode` rejects as invalid base64.
        Some(text) => decode(name, text.as_str().unwrap_or("?")).map(Some),
    };
    // etcdctl writes a lease as a number, and the JSON API as a decimal string.
    let lease = lease.as_i64().or_else(|| lease.as_str()?.parse().ok()).unwrap_or(0);
    Ok(Entry { key: decoded("key")?.unwrap_or_default(), value: decoded("value")?, lease })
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
mod tests {
    use super::*;
    use crate::testing::{TestServer, connect};
    use api::etcdserverpb::{PutRequest, TxnRequest};
    use fake_server::Outcome;
    use std::io::{BufReader, Write as _};
    use std::time::Duration;

    fn read(text: &str) -> Vec<Pair> {
        pairs(serde_json::from_str(text).expect(text))
    }

    fn ok_pair(key: &str, value: &str) -> Pair {
        Ok(Entry { key: key.into(), value: Some(value.into()), lease: 0 })
    }

    #[test]
    fn the_json_formats_of_export_and_etcdctl_are_parsed() {
        assert_eq!(read(r#"{"key":"a","value":"1"}"#), [ok_pair("a", "1")]);
        assert_eq!(read(r#"{"key64":"YQ==","value":""}"#), [ok_pair("a", "")]);
        let encoded =
            r#"{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"MQ=="}"#;
        assert_eq!(read(encoded), [ok_pair("a", "1")]);
        assert_eq!(read(&format!("[{encoded},{encoded}]")), [ok_pair("a", "1"), ok_pair("a", "1")]);
        assert_eq!(
            read(&format!(r#"{{"header":{{}},"kvs":[{encoded}],"count":1}}"#)),
            [ok_pair("a", "1")]
        );
        assert_eq!(read(r#"{"header":{}}"#), []);
        assert_eq!(
            read(r#"{"key":"YQ==","mod_revision":2}"#),
            [Ok(Entry { key: b"a".to_vec(), value: None, lease: 0 })]
        );
        for wrong in
            ["1", r#"{"key":"a"}"#, r#"{"key":"a","value":2}"#, r#"{"key":"a!","mod_revision":2}"#]
        {
            assert!(matches!(&read(wrong)[..], [Err(_)]), "{wrong}");
        }
    }

    #[test]
    fn leases_are_read_in_all_formats() {
        for (text, lease) in [
            (r#"{"key":"a","value":"","lease":"10"}"#, 16),
            (r#"{"key":"a","value":"","lease":"ffffffffffffffff"}"#, -1),
            (r#"{"key":"YQ==","mod_revision":2,"lease":10}"#, 10),
            (r#"{"key":"YQ==","mod_revision":"2","lease":"10"}"#, 10),
        ] {
            assert_eq!(read(text).remove(0).map(|entry| entry.lease), Ok(lease), "{text}");
        }
    }

    fn line(key: &str, value: &str) -> String {
        format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}\n")
    }

    /// Returns a JSON list with the objects in these lines. A list is parsed as one value, so the sizes of the batches
    /// do not depend on the timing of the parser's thread.
    fn list(lines: &str) -> String {
        format!("[{}]", lines.trim_end().replace('\n', ","))
    }

    #[test]
    fn keys_are_batched_into_transactions_within_the_server_limits() {
        let test_server = TestServer::start();
        let sizes = || {
            let sent: Vec<TxnRequest> = test_server.server.requests("Txn");
            sent.iter().map(|txn| txn.success.len()).collect::<Vec<_>>()
        };
        let many: String = (0..250).map(|nth| line(&nth.to_string(), "1")).collect();
        assert_eq!(test_server.succeed(&["import"], &list(&many)), "250 keys set\n");
        // A batch has at most `KEYS_MAX` keys.
        assert_eq!(sizes(), [100, 100, 50]);

        // Only two values of 200 KiB fit into the 512 KiB of a batch.
        let large = "x".repeat(200 << 10);
        let large: String = ["a", "b", "c", "d"].map(|key| line(key, &large)).concat();
        assert_eq!(test_server.succeed(&["import"], &list(&large)), "4 keys set\n");
        assert_eq!(sizes()[3..], [2, 2]);

        // A transaction must not set a key twice, so the second `a` starts a new batch.
        let repeated = line("a", "1") + &line("b", "1") + &line("a", "2") + &line("c", "1");
        assert_eq!(test_server.succeed(&["import"], &list(&repeated)), "4 keys set\n");
        assert_eq!(sizes()[5..], [2, 2]);
        assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n2\n");
    }

    #[test]
    fn a_key_is_set_without_waiting_for_the_next_line() {
        let test_server = TestServer::start();
        let (reader, mut writer) = std::io::pipe().expect("the pipe is created");
        let server = test_server.server.clone();
        let writing = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("the runtime starts").block_on(async {
                let mut watcher =
                    connect(&server).watch("").prefix().await.expect("the server responds");
                for key in ["a", "b"] {
                    writer.write_all(line(key, "1").as_bytes()).expect("the command reads");
                    let event = tokio::time::timeout(Duration::from_secs(20), watcher.next()).await;
                    event.expect("the key is set").expect("the watch continues");
                }
            });
        });
        let result = test_server.run_with_input(&["import"], Box::new(BufReader::new(reader)));
        writing.join().expect("each key is set before the next line");
        assert_eq!(result.output, "2 keys set\n", "{result:?}");
    }

    /// When the receiver is dropped, the parser must close the input, or the program that writes it would wait forever.
    /// The loop in this test ends only when the pipe is closed.
    #[tokio::test]
    async fn the_input_is_closed_when_the_receiver_is_dropped() {
        let (reader, mut writer) = std::io::pipe().expect("the pipe is created");
        // The command drops the receiver like this after an error.
        drop(parse(Box::new(BufReader::new(reader))));
        while writer.write_all(line("a", "1").as_bytes()).is_ok() {}
    }

    #[test]
    fn a_rejected_key_is_reported_with_its_line() {
        let test_server = TestServer::start();
        let server = &test_server.server;
        // The server rejects the transaction, so `import` sends separate puts. The first put succeeds (a delay of 0),
        // and the second one is rejected.
        server.queue_outcome("Txn", Outcome::Fail(client::EtcdError::TooManyOps));
        server.queue_outcome("Put", Outcome::Delay(Duration::ZERO));
        server.queue_outcome("Put", Outcome::Fail(client::EtcdError::NoSpace));
        let result = test_server.run(&["import"], &(line("a", "1") + &line("b", "1")));
        let error = "Error: line 2: etcdserver: mvcc: database space exceeded; 1 keys were set before this \
             error\n";
        assert_eq!((result.code, &*result.errors), (1, error));
    }

    #[test]
    fn keys_that_may_have_been_set_are_not_set_again() {
        let test_server = TestServer::start();
        // Without a response, the outcome of the transaction is unknown, so `import` must not fall back to puts.
        test_server.server.queue_outcome("Txn", Outcome::LoseResponse);
        let result = test_server.run(&["import"], &list(&(line("a", "1") + &line("b", "1"))));
        assert!(result.errors.starts_with("Error: line 1: "), "{result:?}");
        assert!(result.errors.ends_with("; 0 keys were set before this error\n"), "{result:?}");
        assert_eq!(test_server.server.requests::<PutRequest>("Put"), []);
    }

    #[test]
    fn the_output_of_keys_only_does_not_erase_values() {
        let test_server = TestServer::start();
        test_server.server.put("a", "1");
        let keys = test_server.succeed(&["get", "a", "--keys-only", "-w", "json"], "");
        let single = r#"{"key":"YQ==","mod_revision":2}"#;
        // The values of one response are no evidence for another response.
        let both = format!("[{},{keys}]", test_server.succeed(&["get", "a", "-w", "json"], ""));
        test_server.server.put("a", "");
        // `both` sets the value again, so the following inputs find it.
        for input in [&*both, &*keys, single, &*list(single)] {
            let result = test_server.run(&["import"], input);
            assert!(result.code == 3 && result.errors.contains("--keys-only"), "{result:?}");
            assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n1\n");
        }
        // If the current value cannot be read, the key is not set.
        test_server
            .server
            .queue_outcome("Range", Outcome::Fail(client::EtcdError::PermissionDenied));
        let result = test_server.run(&["import"], single);
        assert!(result.errors.starts_with("Error: line 1: cannot check"), "{result:?}");
        assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n1\n");
    }

    #[test]
    fn empty_values_are_imported() {
        let test_server = TestServer::start();
        let empty = r#"{"key":"YQ==","mod_revision":2}"#;
        // The key is first missing, and then empty, so no value is lost.
        for _ in 0..2 {
            assert_eq!(test_server.succeed(&["import"], empty), "1 keys set\n");
            assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n\n");
        }
        // These inputs cannot come from `--keys-only`.
        let other = r#"{"key":"Yg==","mod_revision":2,"value":"MQ=="}"#;
        for input in [format!(r#"{{"header":{{}},"kvs":[{empty},{other}]}}"#), line("a", "")] {
            test_server.server.put("a", "1");
            test_server.succeed(&["import"], &input);
            assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n\n");
        }
    }

    #[test]
    fn text_that_is_not_json_is_reported_with_its_line() {
        let test_server = TestServer::start();
        let error = test_server.run(&["import"], "{\"key\":\"a\",\"value\":\"1\"}\nx\n").errors;
        let expected = "Error: line 2: the text is not valid JSON: expected value; 1 keys were set \
                        before this error\n";
        assert_eq!(error, expected);
    }
}
