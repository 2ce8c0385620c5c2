//! `check perf` and `check datascale`. Both write the load that `--load` selects, and then delete its keys. `perf`
//! reports whether the cluster is fast enough, and `datascale` how much memory a member needs for the keys.
//!
//! A `Call` is one invocation of a command, not an RPC. `text` returns the value of a string flag, and `switch` the
//! value of a boolean flag.

mod load;

use super::ignore_arguments;
use crate::command::Call;
use crate::exit::{Exit, error_text};
use crate::one_tenant;
use crate::stop::Stop;
use client::Client;
use go::io_error_text;
use go::quote;
use load::{Load, Outcome, put_all};
use net::{Address, Dialer, TlsOptions};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const SECOND: Duration = Duration::from_secs(1);

/// Returns the entry of `levels` for the value of `--load`, in the order `s`, `m`, `l`, `xl`.
fn level_for_load<T: Copy>(call: &Call, levels: [T; 4]) -> Result<T, Exit> {
    let at = match call.text("load") {
        "s" | "small" => 0,
        "m" | "medium" => 1,
        "l" | "large" => 2,
        "xl" | "xLarge" => 3,
        wrong => return Err(Exit::bad_flag_value(format!("unknown load option {wrong}"))),
    };
    Ok(levels[at])
}

/// Rejects a prefix that has keys, because the cleanup deletes all keys with the prefix. `mark` is the quotation mark
/// around the suggested command in the error message, or empty for none.
async fn check_prefix_is_empty(client: &Client, prefix: &str, mark: &str) -> Result<(), Exit> {
    if client.get(prefix).prefix().limit(1).await?.kvs.is_empty() {
        return Ok(());
    }
    let quoted = quote(prefix);
    let command = go::shell_command("etcdctl del --prefix", prefix.as_bytes(), "");
    let text = format!("prefix {quoted} has keys. Delete with {mark}{command}{mark} first");
    Err(Exit::invalid_input(text))
}

/// Returns one client for each writer, as each needs its own connection.
fn clients(call: &mut Call, count: usize) -> Result<Vec<Client>, Exit> {
    let config = call.prepare_config()?;
    (0..count).map(|_| config.clone().connect().map_err(Exit::from)).collect()
}

/// Compacts up to `revision` and defragments, if the flags request it.
async fn compact_and_defragment(
    call: &mut Call,
    client: &Client,
    revision: i64,
) -> Result<(), Exit> {
    if call.switch("auto-compact") {
        call.io.print(format!("Compacting with revision {revision}\n"))?;
        let request = api::etcdserverpb::CompactionRequest { revision, physical: true };
        client.compact_request(request).await?;
        call.io.print(format!("Compacted with revision {revision}\n"))?;
    }
    if call.switch("auto-defrag") {
        for endpoint in call.endpoints()? {
            let quoted = quote(&endpoint);
            call.io.print(format!("Defragmenting {quoted}\n"))?;
            client.at(&endpoint)?.defragment().await?;
            call.io.print(format!("Defragmented {quoted}\n"))?;
        }
    }
    Ok(())
}

pub(crate) async fn perf(call: &mut Call) -> Result<(), Exit> {
    ignore_arguments(call);
    // Puts per second and concurrent writers, for each value of `--load`. The check writes for 60 seconds.
    let (rate, writers) =
        level_for_load(call, [(150, 50), (1000, 200), (8000, 500), (15_000, 1000)])?;
    check_rate(call, rate, u64::from(rate) * 60, writers).await
}

/// Writes `count` keys at `rate` puts per second, deletes them, and prints whether the cluster was fast enough.
async fn check_rate(call: &mut Call, rate: u32, count: u64, writers: usize) -> Result<(), Exit> {
    let prefix = call.text("prefix").to_owned();
    let clients = clients(call, writers)?;
    let client = clients[0].clone();
    one_tenant::check(call.program, &client, prefix.as_bytes()).await?;
    check_prefix_is_empty(&client, &prefix, "'").await?;
    let load = Load {
        prefix: prefix.clone(),
        key_len: 256,
        value_len: 1024,
        // The interval between two puts, counted across all writers.
        put_interval: Some(SECOND / rate),
        count,
    };
    let stop = Stop::new()?;
    let outcome = put_all(load, clients, &stop).await;
    match client.delete(&prefix[..]).prefix().await {
        Ok(deleted) => {
            compact_and_defragment(call, &client, deleted.header.unwrap_or_default().revision)
                .await?
        }
        Err(error) => {
            let why = error_text(&error);
            call.io.print(format!("FAIL: Cleanup failed during key deletion: ERROR({why})\n"))?;
        }
    }
    if let Some(signal) = stop.received() {
        // The cleanup is finished. `Stop::exit_by_signal` returns only if the signal does not terminate the process.
        return Err(Stop::exit_by_signal(signal));
    }
    let (lines, has_passed) = evaluate(&outcome, f64::from(rate));
    call.io.print(lines)?;
    if has_passed { Ok(()) } else { Err(Exit::silent(1)) }
}

/// Returns the report of a run, and whether the cluster has passed. It passes if no put has failed, the throughput is
/// above 90 % of `target_rate`, no put took more than 0.5 s, and the standard deviation of the latency is at most
/// 0.1 s.
fn evaluate(outcome: &Outcome, target_rate: f64) -> (String, bool) {
    let mut lines = errors(outcome);
    let mut has_passed = lines.is_empty();
    let mut line = |is_ok: bool, good: String, bad: String| {
        has_passed &= is_ok;
        lines += &if is_ok { good } else { bad };
        lines.push('\n');
    };
    let rate = outcome.rate();
    // Compat: etcdctl truncates the rate, and adds 1.
    let shown = rate.trunc() + 1.0;
    line(
        rate / target_rate > 0.9,
        format!("PASS: Throughput is {shown} writes/s"),
        format!("FAIL: Throughput too low: {shown} writes/s"),
    );
    let slowest = outcome.slowest();
    line(
        slowest <= 0.5,
        format!("PASS: Slowest request took {slowest:.6}s"),
        format!("Slowest request took too long: {slowest:.6}s"),
    );
    let deviation = outcome.deviation();
    line(
        deviation <= 0.1,
        format!("PASS: Stddev is {deviation:.6}s"),
        format!("Stddev too high: {deviation:.6}s"),
    );
    lines += if has_passed { "PASS\n" } else { "FAIL\n" };
    (lines, has_passed)
}

/// Returns a line for each kind of error, with its count.
fn errors(outcome: &Outcome) -> String {
    if outcome.errors.is_empty() {
        return String::new();
    }
    let lines = outcome.errors.iter();
    let lines = lines.map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}\n"));
    format!("FAIL: too many errors\n{}", lines.collect::<String>())
}

pub(crate) async fn datascale(call: &mut Call) -> Result<(), Exit> {
    ignore_arguments(call);
    // Keys and concurrent writers, for each value of `--load`.
    let levels = [(10_000, 50), (100_000, 200), (1_000_000, 500), (3_000_000, 1000)];
    let (count, writers) = level_for_load(call, levels)?;
    check_memory(call, count, writers).await
}

/// Writes `count` keys, deletes them, and prints how much the resident memory of the first endpoint grew during the
/// writes.
async fn check_memory(call: &mut Call, count: u64, writers: usize) -> Result<(), Exit> {
    let prefix = call.text("prefix").to_owned();
    let clients = clients(call, writers)?;
    let client = clients[0].clone();
    one_tenant::check(call.program, &client, prefix.as_bytes()).await?;
    check_prefix_is_empty(&client, &prefix, "").await?;
    let before = memory_usage(call, "before").await?;
    call.io.print(format!(
        "Start data scale check for work load [{count} key-value pairs, 1024 bytes per key-value, \
         {writers} concurrent clients].\n"
    ))?;
    let load =
        Load { prefix: prefix.clone(), key_len: 512, value_len: 512, put_interval: None, count };
    let stop = Stop::new()?;
    let outcome = put_all(load, clients, &stop).await;
    // If `memory_usage` fails, the keys must still be deleted. So its error is returned only after the cleanup.
    let after = memory_usage(call, "after").await;
    let deleted = client.delete(&prefix[..]).prefix().await?;
    compact_and_defragment(call, &client, deleted.header.unwrap_or_default().revision).await?;
    if let Some(signal) = stop.received() {
        return Err(Stop::exit_by_signal(signal));
    }
    let used = (after? - before) / f64::from(1 << 20);
    let failed = errors(&outcome);
    if !failed.is_empty() {
        call.io.print(failed)?;
        return Err(Exit::silent(1));
    }
    call.io.print(format!("PASS: Approximate system memory used : {used:.2} MB.\n"))
}

/// Returns the resident memory that the first endpoint reports, in bytes. `when` is the word "before" or "after", for
/// the error message.
async fn memory_usage(call: &mut Call, when: &str) -> Result<f64, Exit> {
    let bytes = match metrics(call).await {
        Ok(metrics) => resident_memory(&metrics),
        Err(why) => {
            call.io.print(format!("fetch error: {why}\n"))?;
            None
        }
    };
    let Some(bytes) = bytes else {
        let line = format!(
            "FAIL: Could not read process_resident_memory_bytes {when} the put operations.\n"
        );
        call.io.print(line)?;
        return Err(Exit::silent(1));
    };
    Ok(bytes)
}

fn resident_memory(metrics: &str) -> Option<f64> {
    let mut lines = metrics.lines();
    lines.find_map(|line| line.strip_prefix("process_resident_memory_bytes ")?.trim().parse().ok())
}

/// Requests `/metrics` from the first endpoint. Returns the whole HTTP response, including its status line and headers.
async fn metrics(call: &Call) -> Result<String, String> {
    let endpoints = call.endpoints().map_err(|exit| exit.text)?;
    let endpoint = endpoints.first().map(String::as_str).unwrap_or_default();
    // An endpoint without a scheme uses TLS if the client does.
    let is_secure = call.tls().map_err(|exit| exit.text)?.is_some();
    let address =
        Address::parse_endpoint(endpoint, is_secure).map_err(|error| error.to_string())?;
    let [cert_file, key_file, trusted_ca_file] = ["cert", "key", "cacert"]
        .map(|flag| call.text(flag))
        .map(|file| Some(file).filter(|file| !file.is_empty()).map(Into::into));
    let options = TlsOptions {
        cert_file,
        key_file,
        trusted_ca_file,
        insecure_skip_verify: call.switch("insecure-skip-tls-verify"),
        ..TlsOptions::default()
    };
    let dialer = if address.secure { Dialer::new(&options) } else { Ok(Dialer::plain()) };
    let dialer = dialer.map_err(|error| error.to_string())?;
    let mut response = Vec::new();
    let exchange = async {
        let mut stream = dialer.connect(&address, call.dial_timeout()).await?;
        let host = address.host_header();
        let request = format!("GET /metrics HTTP/1.0\r\nHost: {host}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_end(&mut response).await
    };
    let finished = tokio::time::timeout(call.duration("command-timeout"), exchange).await;
    let finished = finished.map_err(|_| "context deadline exceeded".to_owned())?;
    finished.map_err(|error| io_error_text(&error))?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

#[cfg(test)]
mod tests;
