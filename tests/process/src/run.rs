//! A program with an arbitrary command line, whose output and exit status are checked. [`crate::Server`] is for servers
//! with standard flags.

use crate::Usage;
use crate::{Program, TIMEOUT, coverage_variable, fold};
use std::io::{BufRead as _, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// The maximum number of unread lines. With more, the program blocks until the test reads them.
const LINES_MAX: usize = 10_000;

/// A running program, which is killed when this value is dropped.
#[derive(Debug)]
pub struct Run {
    child: Child,
    lines: Receiver<String>,
    /// The lines read so far, from stdout and stderr.
    pub output: Vec<String>,
}

impl Run {
    /// Starts a program in a directory, with only these arguments and variables.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start(program: &Program, folder: &Path, args: &[String], env: &[(&str, &str)]) -> Self {
        let path = std::fs::canonicalize(&program.path).expect("the program exists");
        Self::start_by_name(&path, folder, args, env)
    }

    /// Like [`Run::start`], with an absolute path that may be a symbolic link. The link's name is kept, because some
    /// programs choose their command line by it.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start_by_name(
        path: &Path,
        folder: &Path,
        args: &[String],
        env: &[(&str, &str)],
    ) -> Self {
        let mut command = Command::new(path);
        command.args(args).current_dir(folder).env_clear().envs(env.iter().copied());
        command.envs(coverage_variable());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let (sender, lines) = sync_channel(LINES_MAX);
        read(child.stdout.take().expect("stdout is piped"), sender.clone());
        read(child.stderr.take().expect("stderr is piped"), sender);
        Self { child, lines, output: Vec::new() }
    }

    /// Waits for a line that contains `text`. Returns `None` if the output ends without one.
    ///
    /// # Panics
    /// If neither happens within [`TIMEOUT`].
    pub fn wait_for(&mut self, text: &str) -> Option<String> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(remaining) {
                Ok(line) => {
                    self.output.push(line.clone());
                    if line.contains(text) {
                        return Some(line);
                    }
                }
                Err(std::sync::mpsc::RecvTimeoutError::Disconnected) => return None,
                Err(std::sync::mpsc::RecvTimeoutError::Timeout) => {
                    panic!("no {text:?} in:\n{}", self.output.join("\n"))
                }
            }
        }
    }

    /// Waits until the program exits.
    ///
    /// # Panics
    /// If it does not exit within [`TIMEOUT`].
    pub fn wait(&mut self) -> ExitStatus {
        // No line contains this text, so this reads all output.
        while self.wait_for("\0").is_some() {}
        self.child.wait().expect("the exit status of a child process can be read")
    }

    /// Sends SIGTERM.
    ///
    /// # Panics
    /// If the program has exited.
    pub fn terminate(&self) {
        let id = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(id, rustix::process::Signal::TERM).expect("the program runs");
    }

    /// Returns the process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }
}

impl Run {
    /// Returns the CPU time, like [`crate::Server::cpu`].
    ///
    /// # Panics
    /// If the program has exited.
    #[must_use]
    pub fn cpu(&self) -> Duration {
        Usage::of(rustix::process::Pid::from_child(&self.child)).expect("the program runs").cpu
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        // Ignore errors: the process may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn read(output: impl Read + Send + 'static, sender: SyncSender<String>) {
    std::thread::spawn(move || {
        for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
            // Continue after the test has dropped the receiver, because the program would block on a full pipe.
            let _ = sender.send(fold(&String::from_utf8_lossy(&line)).into_owned());
        }
    });
}
