//! The command line in daily use: unusual input, scripts, terminals, and members that do not respond.

mod input;
mod running;

use process::{Options, Server, subject};
use std::ffi::{OsStr, OsString};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

/// The exit code and the whole output of a command.
struct CommandResult {
    code: Option<i32>,
    text: String,
}

impl CommandResult {
    /// Checks that the command succeeded, and returns its output.
    #[track_caller]
    fn succeeds(self) -> String {
        assert_eq!(self.code, Some(0), "{}", self.text);
        self.text
    }

    /// Checks that the command failed with this message.
    #[track_caller]
    fn fails(self, message: &str) {
        assert!(
            self.code != Some(0) && self.text.contains(message),
            "{:?}: {}",
            self.code,
            self.text
        );
    }
}

/// A command line for a server, with the name `etcdctl` or `quoratectl`.
struct CommandLine<'a> {
    server: &'a Server,
    name: &'a str,
    input: Vec<u8>,
    env: Vec<(&'a str, OsString)>,
}

impl<'a> CommandLine<'a> {
    fn new(server: &'a Server, name: &'a str) -> CommandLine<'a> {
        CommandLine { server, name, input: Vec::new(), env: Vec::new() }
    }

    fn input(mut self, input: impl Into<Vec<u8>>) -> CommandLine<'a> {
        self.input = input.into();
        self
    }

    fn env(mut self, name: &'a str, value: impl Into<OsString>) -> CommandLine<'a> {
        self.env.push((name, value.into()));
        self
    }

    fn run<A: AsRef<OsStr>>(self, arguments: impl IntoIterator<Item = A>) -> CommandResult {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-commands"));
        command.arg0(self.name).args(arguments).env_clear().current_dir(self.server.folder());
        command.env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.envs(process::coverage_variable());
        if !self.env.iter().any(|(name, _)| *name == "ETCDCTL_ENDPOINTS") {
            command.env("ETCDCTL_ENDPOINTS", self.server.client_address().to_string());
        }
        command.envs(self.env).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the command starts");
        // Writing fails if the command exits without reading its input.
        drop(child.stdin.take().expect("stdin is a pipe").write_all(&self.input));
        let output = child.wait_with_output().expect("the command exits");
        let text = [output.stdout, output.stderr].concat();
        CommandResult {
            code: output.status.code(),
            text: String::from_utf8_lossy(&text).into_owned(),
        }
    }
}

fn start() -> Server {
    Server::start(&subject(), Options::without_sync().flag("--bcrypt-cost=4"))
}

/// Runs a command that needs no input.
fn etcdctl(server: &Server, arguments: &[&str]) -> CommandResult {
    CommandLine::new(server, "etcdctl").run(arguments)
}

/// Returns the value of a key, if the key exists.
fn value(server: &Server, key: &str) -> Option<String> {
    let output = etcdctl(server, &["get", "--", key]).succeeds();
    output.strip_prefix(&format!("{key}\n"))?.strip_suffix('\n').map(str::to_owned)
}
