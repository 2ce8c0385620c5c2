//! Processes that run in the background, and commands that run to their end.

use crate::{POLL_INTERVAL, TIMEOUT};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// A process that appends its output to a file. It is killed when it is dropped.
pub(crate) struct Daemon(Child);

impl Daemon {
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    pub fn start(command: &mut Command, log: &Path) -> Self {
        let open = || File::options().create(true).append(true).open(log).expect("the log opens");
        command.stdin(Stdio::null()).stdout(open()).stderr(open());
        Self(command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}")))
    }

    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.0.try_wait().expect("the process is a child")
    }

    /// Sends SIGTERM, and waits for the exit.
    pub async fn terminate(mut self) {
        if self.exit_status().is_none() {
            kill_process(Pid::from_child(&self.0), Signal::TERM).expect("the process is a child");
        }
        let exit = async {
            while self.exit_status().is_none() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(TIMEOUT, exit).await.expect("the process exits after SIGTERM");
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub fn output(command: &mut Command) -> String {
    let ended = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let errors = String::from_utf8_lossy(&ended.stderr);
    assert!(ended.status.success(), "{command:?}: {}\n{errors}", ended.status);
    String::from_utf8_lossy(&ended.stdout).into_owned()
}

/// Runs a command that must fail, and returns its error.
pub fn error_of(mut command: Command) -> String {
    let ended = command.output().expect("the program starts");
    assert!(!ended.status.success(), "{command:?} has succeeded");
    String::from_utf8_lossy(&ended.stderr).into_owned()
}

/// Returns true if an HTTP request succeeds. A member that has not started accepts connections, and does not respond.
pub(crate) fn probe(address: SocketAddr, path: &str, timeout: Duration) -> bool {
    let mut response = String::new();
    let received = TcpStream::connect(address).and_then(|mut stream| {
        stream.set_read_timeout(Some(timeout))?;
        let request = format!("GET {path} HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response)
    });
    received.is_ok() && response.starts_with("HTTP/1.1 200 ")
}
