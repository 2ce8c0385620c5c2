//! Runs other programs: the command for each event of `watch`, the command that `lock` protects, and the editor of
//! `edit`.

use crate::command::Word;
use crate::exit::Exit;
use go::io_error_text;
use go::quote;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus, Stdio};

/// The error for a program that could not be started, or did not exit with the code 0.
#[derive(Debug)]
pub(crate) struct SubprocessError {
    /// The program's exit code; 255 if a signal killed it, and 1 if it could not be started.
    pub(crate) code: u8,
    /// The error message, as Go's `os/exec` words it.
    pub(crate) text: String,
}

/// Runs a program with additional environment variables, and waits until it exits. `words` are the program and its
/// arguments.
///
/// `input` is the program's standard input. `watch` and `lock` pass an empty one: if a shell script runs these commands
/// in a loop such as `while read`, the program would otherwise consume the input of the loop.
pub(crate) async fn run(
    words: &[Word],
    env: Vec<(&'static str, OsString)>,
    input: Stdio,
) -> Result<(), SubprocessError> {
    run_until(words, env, input, std::future::pending()).await
}

/// Like [`run`], but sends SIGTERM to the program when `terminate` completes. It still waits until the program exits.
pub(crate) async fn run_until(
    words: &[Word],
    env: Vec<(&'static str, OsString)>,
    input: Stdio,
    terminate: impl Future<Output = ()>,
) -> Result<(), SubprocessError> {
    let mut words = words.iter().map(|word| OsStr::from_bytes(word));
    let name = words.next().unwrap_or_default();
    let failed = |error| SubprocessError { code: 1, text: start_error(name, &error) };
    let mut child =
        Command::new(name).args(words).envs(env).stdin(input).spawn().map_err(failed)?;
    let pid = Pid::from_child(&child);
    // With `NOWAIT`, the process keeps its id until `wait`, so the signal cannot reach another process.
    let mut exited = tokio::task::spawn_blocking(move || {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        rustix::io::retry_on_intr(|| waitid(WaitId::Pid(pid), options)).is_ok()
    });
    tokio::select! {
        _ = &mut exited => {}
        () = terminate => {
            // This fails if the program has changed its user. The caller can then only wait.
            let _ = kill_process(pid, Signal::TERM);
            drop(exited.await);
        }
    }
    match child.wait().map_err(failed)? {
        status if status.success() => Ok(()),
        status => Err(SubprocessError {
            // Compat: Go reports -1 for a signal, which is 255 as an exit code.
            code: status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(255),
            text: exit_status_text(status),
        }),
    }
}

fn start_error(name: &OsStr, error: &std::io::Error) -> String {
    let is_path = name.as_bytes().contains(&b'/');
    if error.kind() == std::io::ErrorKind::NotFound && !is_path {
        return format!("exec: {}: executable file not found in $PATH", quote(name.as_bytes()));
    }
    format!("fork/exec {}: {}", name.to_string_lossy(), io_error_text(error))
}

fn exit_status_text(status: ExitStatus) -> String {
    let Some(signal) = status.signal() else {
        return format!("exit status {}", status.code().unwrap_or_default());
    };
    let name = usize::try_from(signal - 1).ok().and_then(|at| SIGNAL_NAMES.get(at));
    let name = name.map_or_else(|| format!("signal {signal}"), |name| (*name).to_owned());
    format!("signal: {name}{}", if status.core_dumped() { " (core dumped)" } else { "" })
}

/// The names of Linux's signals 1 to 15 in Go's `syscall` package.
const SIGNAL_NAMES: [&str; 15] = [
    "hangup",
    "interrupt",
    "quit",
    "illegal instruction",
    "trace/breakpoint trap",
    "aborted",
    "bus error",
    "floating point exception",
    "killed",
    "user defined signal 1",
    "segmentation fault",
    "user defined signal 2",
    "broken pipe",
    "alarm clock",
    "terminated",
];

impl From<SubprocessError> for Exit {
    fn from(failed: SubprocessError) -> Exit {
        Exit::error(failed.text).with_code(failed.code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_can_be_terminated() {
        let words = [b"sleep".to_vec(), b"20".to_vec()];
        let error = run_until(&words, Vec::new(), Stdio::null(), async {}).await.unwrap_err();
        assert_eq!(error.text, "signal: terminated");
    }

    #[test]
    fn signals_are_named_as_in_go() {
        // The wait status of a killed process is the number of the signal, plus 128 for a core dump.
        for (wait_status, name) in [
            (1, "hangup"),
            (9, "killed"),
            (128 + 11, "segmentation fault (core dumped)"),
            (15, "terminated"),
            (64, "signal 64"),
        ] {
            let status = ExitStatus::from_raw(wait_status);
            assert_eq!(exit_status_text(status), format!("signal: {name}"));
        }
    }
}
