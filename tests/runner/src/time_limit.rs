//! Runs a test, and measures its processor time. Ends a test that hangs, together with the servers that it has started.

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::fs;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

/// The time for one test.
const LIMIT: Duration = Duration::from_secs(15 * 60);

/// The unit of times in `/proc`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// Returns true if the tests run with the release build of the server and without a time limit, as for `long`.
pub fn is_long_test() -> bool {
    std::env::var_os("QUORATE_LONG_TEST").is_some()
}

/// Runs a test, and returns its processor time with that of its children, which is zero on systems without `/proc`.
/// Returns an error with the program's name if it cannot start, fails, or does not end in time.
pub fn run(command: &mut Command) -> Result<Duration> {
    run_within(command, if is_long_test() { Duration::MAX } else { LIMIT })
}

/// Like [`run`], with another limit.
pub fn run_within(command: &mut Command, limit: Duration) -> Result<Duration> {
    let name = command.get_program().display().to_string();
    let mut child = command.spawn().with_context(|| format!("starting {name}"))?;
    let pid = Pid::from_child(&child);
    let (sender, exited) = mpsc::sync_channel(1);
    std::thread::spawn(move || {
        // This wait leaves the process in `/proc`. The next one reports errors.
        let _ = waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
        sender.send((ProcessState::read(pid), child.wait()))
    });
    let exit = exited.recv_timeout(limit).inspect_err(|_| kill_with_descendants(pid)).ok();
    let (state, status) =
        exit.with_context(|| format!("{name} hangs, and was ended after {limit:?}"))?;
    let status = status?;
    ensure!(status.success(), "{name}: {status}");
    Ok(state.map(|state| state.processor_time).unwrap_or_default())
}

/// A process group would be simpler to kill, but Ctrl-C would not reach it.
fn kill_with_descendants(pid: Pid) {
    // A stopped process starts no further children. Errors mean that it has exited.
    let _ = kill_process(pid, Signal::STOP);
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
        .filter(|&other| ProcessState::read(other).is_some_and(|state| state.parent == pid))
        .for_each(kill_with_descendants);
    let _ = kill_process(pid, Signal::KILL);
}

/// Fields of proc_pid_stat(5).
struct ProcessState {
    parent: Pid,
    processor_time: Duration,
}

impl ProcessState {
    fn read(pid: Pid) -> Option<Self> {
        let text = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
        let after_name: Vec<&str> = text.rsplit_once(") ")?.1.split(' ').collect();
        let ticks = after_name.get(11..15)?.iter().map(|ticks| ticks.parse::<u32>().ok());
        let processor_time = CLOCK_TICK * ticks.sum::<Option<u32>>()?;
        Some(Self { parent: Pid::from_raw(after_name[1].parse().ok()?)?, processor_time })
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn a_hanging_program_is_named_and_ended_with_its_descendants() {
        let (reader, writer) = std::io::pipe().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "(sleep 60; echo survived) & wait"]).stdout(writer);
        let error = run_within(&mut command, Duration::from_millis(200)).unwrap_err().to_string();
        assert!(error.starts_with("sh hangs"), "{error}");
        drop(command);
        assert_eq!(std::io::read_to_string(reader).unwrap(), "");
        run_within(&mut Command::new("true"), Duration::MAX).unwrap();
    }
}
