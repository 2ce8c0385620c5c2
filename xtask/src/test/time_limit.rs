//! Ends a test program that hangs, together with the servers that it has started.

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::process::{Command, ExitStatus};
use std::sync::mpsc;
use std::time::Duration;

/// The time for one test program. The longest needs half of it on two overloaded cores.
const LIMIT: Duration = Duration::from_secs(15 * 60);

/// Returns true if the tests run with the release build of the server and without a time limit, as for `long`.
pub fn is_long_test() -> bool {
    std::env::var_os("QUORATE_LONG_TEST").is_some()
}

/// Runs a test program for `cargo test`, whose runner this program is.
pub fn run_for_cargo(program: &str, args: &[String]) -> Result<()> {
    let status = run(Command::new(program).args(args))?;
    ensure!(status.success(), "{program}: {status}");
    Ok(())
}

/// Runs a test program. Returns an error with its name if it cannot start, or does not end in time.
pub fn run(command: &mut Command) -> Result<ExitStatus> {
    run_within(command, if is_long_test() { Duration::MAX } else { LIMIT })
}

fn run_within(command: &mut Command, limit: Duration) -> Result<ExitStatus> {
    let name = command.get_program().display().to_string();
    let mut child = command.spawn().with_context(|| format!("starting {name}"))?;
    let pid = Pid::from_child(&child);
    let (sender, exited) = mpsc::sync_channel(1);
    std::thread::spawn(move || sender.send(child.wait()));
    let status = exited.recv_timeout(limit).inspect_err(|_| kill_with_descendants(pid)).ok();
    let hangs = || {
        format!("{name} hangs, and was ended after {limit:?}; QUORATE_LONG_TEST=1 lifts this limit")
    };
    Ok(status.with_context(hangs)??)
}

/// A process group would be simpler to kill, but Ctrl-C would not reach it.
fn kill_with_descendants(pid: Pid) {
    // A stopped process starts no further children. Errors mean that it has exited.
    let _ = kill_process(pid, Signal::STOP);
    if let Ok(children) = Command::new("pgrep").arg(format!("-P{}", pid.as_raw_pid())).output() {
        let children = String::from_utf8_lossy(&children.stdout);
        children
            .lines()
            .filter_map(|line| Pid::from_raw(line.parse().ok()?))
            .for_each(kill_with_descendants);
    }
    let _ = kill_process(pid, Signal::KILL);
}

#[cfg(test)]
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
        assert!(run_within(&mut Command::new("true"), Duration::MAX).unwrap().success());
    }
}
