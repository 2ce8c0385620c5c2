//! Two benchmarks that measure the server's process, and send no load. `restart` measures the time from a server's
//! start to its first response. `idle` measures the resource usage of an idle server.

use crate::args::{Common, Idle, Restart};
use crate::engine::Outcome;
use crate::keys::key;
use crate::meter::Meter;
use crate::recorder::{Recorder, Style};
use crate::wire::{Method, Pool};
use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb::RangeRequest;
use prost::Message as _;
use rustix::event::{Timespec, poll};
use serde_json::json;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Runs `restart`. The server is killed at the end.
pub(crate) fn run_restart(common: &Common, flags: &Restart) -> Result<()> {
    let (program, arguments) =
        flags.server.split_first().context("the server's program is missing")?;
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let started_at = Instant::now();
    let mut server = KillOnDrop(command.spawn().with_context(|| format!("starting {program}"))?);
    // `filled` is the number of keys that an earlier `put --sequential-keys` has written. The request reads the last of
    // them, or `--key` if the number is 0.
    let key = match flags.filled {
        0 => common.credentials.key.clone().unwrap_or_else(|| "foo".into()).into(),
        filled => key("", FILLED_KEY_BYTES, filled - 1),
    };
    let request = RangeRequest { key, ..RangeRequest::default() }.encode_to_vec();
    let keys = loop {
        if let Some(keys) = first_response(common, &request, started_at + flags.timeout) {
            break keys;
        }
        if let Some(status) = server.0.try_wait()? {
            bail!("the server has exited: {status}");
        }
        ensure!(started_at.elapsed() < flags.timeout, "the server does not respond in time");
        sleep(RETRY_INTERVAL)?;
    };
    let responded_at = Instant::now();
    ensure!(keys == 1 || !(flags.expect_key || flags.filled > 0), "the key does not exist");
    let mut recorder = Recorder::new("restart", Style::default());
    recorder.succeeded(started_at, responded_at);
    let seconds = responded_at.duration_since(started_at).as_secs_f64();
    let mut meter = Meter::new(&[server.0.id()])?;
    let reading = meter.read()?;
    // The whole start counts as one operation.
    let cost = meter.cost(Meter::at_server_start(started_at), reading, 1)?;
    println!("First response:\t{:.1} ms after the start", seconds * 1e3);
    crate::bench::print_cost(&cost);
    let figures = json!({
        "load": "restart", "reports": [recorder.figures(seconds)], "seconds": seconds, "cost": cost,
    });
    write_json(common, &figures)
}

/// Runs `idle`.
pub(crate) fn run_idle(common: &Common, _: &Idle) -> Result<()> {
    ensure!(!common.server_pid.is_empty(), "--server-pid is missing");
    let length = common.seconds.context("--seconds is missing")?;
    let mut meter = Meter::new(&common.server_pid)?;
    sleep(common.warmup)?;
    let from = meter.read()?;
    sleep(length)?;
    let to = meter.read()?;
    let seconds = to.at.duration_since(from.at).as_secs_f64();
    let outcome = Outcome {
        seconds,
        cost: meter.cost(from, to, 1)?,
        succeeded_in_window: 0,
        connection_error: None,
    };
    crate::bench::print_cost(&outcome.cost);
    let figures = json!({"load": "idle", "seconds": seconds, "cost": outcome.cost});
    write_json(common, &figures)
}

/// The size in bytes of the keys that `--filled` refers to, which is the default key size of `put`.
const FILLED_KEY_BYTES: usize = 8;

/// The pause between two attempts to reach the server. `restart` polls, because it receives no notification when the
/// server is ready.
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// A server process that is killed when the value is dropped.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// Connects to the server and sends the request. Returns the number of keys in the response, or `None` after an error.
fn first_response(common: &Common, request: &[u8], deadline: Instant) -> Option<u64> {
    let left = deadline.saturating_duration_since(Instant::now());
    // Open one connection, which has the index 0.
    let mut pool = Pool::connect(&common.endpoints, &common.credentials, 1, left).ok()?;
    let response = pool.call_until(deadline, 0, Method::Range, request).ok()?;
    Some(crate::scan::number(&response, COUNT).unsigned_abs())
}

/// The protobuf field number of `count` in `RangeResponse`.
const COUNT: u64 = 4;

/// Blocks the thread for `time`. Uses `poll`, because the project's `clippy.toml` disallows `std::thread::sleep`.
fn sleep(time: Duration) -> Result<()> {
    let until = Instant::now() + time;
    loop {
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }
        let left = Timespec {
            tv_sec: left.as_secs().try_into().unwrap_or(i64::MAX),
            tv_nsec: left.subsec_nanos().into(),
        };
        match poll(&mut [], Some(&left)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error).context("waiting"),
        }
    }
}

/// Writes the results to the file that `--json` names, if that flag is set.
fn write_json(common: &Common, figures: &serde_json::Value) -> Result<()> {
    let Some(path) = &common.json else { return Ok(()) };
    let text = serde_json::to_string_pretty(figures)?;
    std::fs::write(path, text + "\n").with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::run_restart;
    use crate::args::{Cli, SubCommand};
    use clap::Parser as _;
    use std::io::Write as _;
    use std::net::TcpListener;
    use std::time::{Duration, Instant};

    #[test]
    fn a_restart_without_a_response_ends_at_the_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("--endpoints={}", listener.local_addr().unwrap());
        let server = std::thread::spawn(move || {
            let (mut socket, _) = listener.accept().unwrap();
            // An empty HTTP/2 SETTINGS frame completes the handshake. The request gets no response.
            socket.write_all(&[0, 0, 0, 4, 0, 0, 0, 0, 0]).unwrap();
            std::io::copy(&mut socket, &mut std::io::sink()).ok();
        });
        let arguments = ["", &endpoint, "restart", "--timeout=1s", "--", "sleep", "100"];
        let cli = Cli::parse_from(arguments);
        let SubCommand::Restart(flags) = cli.load else { unreachable!() };
        let started_at = Instant::now();
        let error = run_restart(&cli.common, &flags).unwrap_err();
        assert_eq!(error.to_string(), "the server does not respond in time");
        assert!(started_at.elapsed() < Duration::from_secs(60));
        server.join().unwrap();
    }
}
