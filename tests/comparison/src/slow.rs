//! Simulates a slow disk: strace delays every system call that makes data durable.
//!
//! The server runs under strace, which stops it only at these calls (selected by a filter in the kernel), and delays
//! their return. The program and its data are the same as in other runs. The output of strace proves the delays. A run
//! is rejected if a sync was not delayed, if a file was opened with synchronous writes, or if the server has created an
//! io_uring, whose syncs strace does not see. So strace also records the calls that open files.

use anyhow::{Context as _, Result, bail, ensure};
use process::Server;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};

/// The delay of a sync in the rows with one slow disk.
pub const DELAY: Duration = Duration::from_millis(120);

/// The output of strace, in the folder of its server.
const TRACE_FILE: &str = "trace";

const SYNC_CALLS: [&str; 6] = ["fsync", "fdatasync", "sync_file_range", "msync", "syncfs", "sync"];

/// Calls that could make data durable in another way. The question mark permits machines without the call.
const CHECKED_CALLS: &str = "?open,openat,?openat2,?creat,pwritev2,io_uring_setup";

/// The first system calls of a new thread in the C library and in Go. The filter selects them only for speed: strace
/// stops a new thread at each of its calls, until the thread makes a call that the filter selects. Threads that never
/// sync would otherwise remain slow.
const THREAD_START: &str = "sigaltstack,set_robust_list,?rseq";

/// The time limit for strace to write the exit of the server.
const TRACE_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Lets a server start under strace. It stays a direct child process, with its own process id.
pub fn delay_syncs(server: &mut Server, delay: Duration) -> Result<()> {
    let strace = Command::new("strace").arg("-V").stdout(Stdio::null()).status();
    ensure!(
        strace.is_ok_and(|status| status.success()),
        "strace is required to simulate a slow disk: run scripts/prepare bench, or install it otherwise"
    );
    let syncs = SYNC_CALLS.join(",");
    server.run_under(&format!(
        "strace --daemonize --follow-forks --seccomp-bpf -q -e signal=kill -o {TRACE_FILE} \
         -e trace={syncs},{CHECKED_CALLS},{THREAD_START} -e inject={syncs}:delay_exit={}",
        delay.as_micros()
    ));
    Ok(())
}

/// The number of delayed syncs, by the name of the system call.
#[derive(Debug, Default, PartialEq, Eq)]
struct SyncCounts(BTreeMap<String, u64>);

impl SyncCounts {
    fn count(&self) -> u64 {
        self.0.values().sum()
    }
}

/// Kills a server that runs under strace, and checks that its syncs were delayed.
pub fn kill(server: &mut Server) -> Result<()> {
    let pid = server.pid().as_raw_pid();
    server.kill();
    let syncs = read(&server.folder().join(TRACE_FILE), pid)?;
    ensure!(syncs.count() > 0, "{} has no delayed sync", server.name());
    Ok(())
}

/// Reads the output of strace about a process that has exited.
fn read(trace: &Path, pid: i32) -> Result<SyncCounts> {
    let prefix = format!("{pid} ");
    let deadline = Instant::now() + TRACE_TIMEOUT;
    loop {
        let text = fs::read_to_string(trace).context("reading the output of strace")?;
        let is_exit =
            |line: &str| line.strip_prefix(&prefix).is_some_and(|line| line.contains("+++"));
        if text.lines().rev().any(is_exit) {
            return parse_syncs(&text);
        }
        ensure!(Instant::now() < deadline, "strace has not written the exit of the server in time");
        // strace does not notify its readers.
        pause_until(Instant::now() + POLL_INTERVAL);
    }
}

/// Blocks the thread. It is a receive that times out, because `clippy.toml` forbids `thread::sleep`.
pub fn pause_until(end: Instant) {
    let (_sender, receiver) = sync_channel::<()>(0);
    receiver.recv_timeout(end.saturating_duration_since(Instant::now())).ok();
}

fn parse_syncs(text: &str) -> Result<SyncCounts> {
    let mut syncs = SyncCounts::default();
    for line in text.lines() {
        let Some((_, call)) = line.split_once(' ') else { continue };
        let call = call.trim_start();
        // A call that overlaps with others has two lines, of which the second contains the result.
        let call = call.strip_prefix("<... ").unwrap_or(call);
        let end = call.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(0);
        let (name, rest) = call.split_at(end);
        let Some((_, result)) = rest.rsplit_once(" = ") else { continue };
        if SYNC_CALLS.contains(&name) && !result.starts_with('?') {
            ensure!(result.ends_with("(DELAYED)"), "a sync was not delayed: {line}");
            *syncs.0.entry(name.to_owned()).or_default() += 1;
        }
        if name == "io_uring_setup" && !result.starts_with('-') {
            bail!("strace cannot see the syncs of an io_uring: {line}");
        }
    }
    // If a call has two lines, either can contain the flags.
    let sync_flags = ["O_DSYNC", "O_SYNC", "RWF_DSYNC", "RWF_SYNC"];
    match text.lines().find(|line| sync_flags.iter().any(|flag| line.contains(flag))) {
        Some(line) => bail!("synchronous writes are not delayed: {line}"),
        None => Ok(syncs),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "\
        7  openat(AT_FDCWD, \"/x\", O_RDWR|O_CREAT|O_CLOEXEC, 0600) = 5\n\
        7  fdatasync(5)                     = 0 (DELAYED)\n\
        8  fsync(6 <unfinished ...>\n\
        9  fdatasync(5)                     = 0 (DELAYED)\n\
        8  <... fsync resumed>)             = 0 (DELAYED)\n\
        9  fdatasync(5 <unfinished ...>\n\
        9  <... fdatasync resumed>)         = ?\n\
        9  +++ killed by SIGKILL +++\n\
        7  +++ killed by SIGKILL +++\n";

    #[test]
    fn syncs_are_counted() {
        let syncs = parse_syncs(TRACE).unwrap();
        assert_eq!(syncs.0, [("fdatasync".to_owned(), 2), ("fsync".to_owned(), 1)].into());
        assert_eq!(syncs.count(), 3);
    }

    #[test]
    fn undelayed_syncs_are_errors() {
        for line in [
            "7  fdatasync(5) = 0",
            "7  openat(AT_FDCWD, \"/x\", O_WRONLY|O_DSYNC) = 5",
            "7  pwritev2(5, [{iov_base=\"\", iov_len=1}], 1, 0, RWF_DSYNC) = 1",
            "7  io_uring_setup(8, {flags=0}) = 9",
        ] {
            assert!(parse_syncs(&format!("{TRACE}{line}\n")).is_err(), "{line}");
        }
        let without = format!("{TRACE}7  io_uring_setup(8, 0x1) = -1 ENOSYS (not there)\n");
        assert_eq!(parse_syncs(&without).unwrap().count(), 3);
    }

    #[test]
    fn a_trace_is_read_after_the_exit_of_the_server() {
        let folder = tempfile::tempdir().unwrap();
        let trace = folder.path().join("trace");
        fs::write(&trace, TRACE).unwrap();
        assert_eq!(read(&trace, 7).unwrap().count(), 3);
    }
}
