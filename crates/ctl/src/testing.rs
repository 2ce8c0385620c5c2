//! Runs command lines against a fake server, within the test's process.

use crate::parse::{find_command, parse_arguments};
use crate::table::ROOT;
use crate::{Call, CommandLine, Io, QUORATECTL};
use client::{Client, Config};
use fake_server::FakeServer;
use std::io::{BufRead, Cursor, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

pub(crate) const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// An output whose content the test can read. Clones share the content.
#[derive(Clone, Default)]
pub(crate) struct Output(Arc<Mutex<Vec<u8>>>);

impl Output {
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().expect("the lock is not poisoned")).into_owned()
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().expect("the lock is not poisoned").write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The result of a command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CommandResult {
    /// The exit code.
    pub(crate) code: u8,
    /// The text on standard output.
    pub(crate) output: String,
    /// The text on standard error.
    pub(crate) errors: String,
}

/// A fake server on the loopback interface.
pub(crate) struct TestServer {
    pub(crate) server: FakeServer,
    pub(crate) address: SocketAddr,
    /// Environment variables for the commands, in addition to `ETCDCTL_ENDPOINTS`.
    pub(crate) env: Vec<(String, String)>,
    _runtime: Runtime,
}

impl TestServer {
    pub(crate) fn start() -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.expect("the runtime starts");
        let server = FakeServer::default();
        let address = runtime.block_on(server.listen());
        Self { server, address, env: Vec::new(), _runtime: runtime }
    }

    /// Runs a command line with `input` as its standard input. The command runs on the thread of the test, so it sees
    /// the values that the test has set for `limit!` constants.
    pub(crate) fn run(&self, words: &[&str], input: &str) -> CommandResult {
        self.run_with_input(words, Box::new(Cursor::new(input.to_owned())))
    }

    pub(crate) fn run_with_input(
        &self,
        words: &[&str],
        input: Box<dyn BufRead + Send>,
    ) -> CommandResult {
        self.run_with_io(words, input, Output::default())
    }

    /// Like `run`, but writes to `output`, so that a clone of it shows the output while the command runs.
    pub(crate) fn run_with_io(
        &self,
        words: &[&str],
        input: Box<dyn BufRead + Send>,
        output: Output,
    ) -> CommandResult {
        let errors = Output::default();
        let io = Io { input, output: Box::new(output.clone()), errors: Box::new(errors.clone()) };
        let endpoints = ("ETCDCTL_ENDPOINTS".to_owned(), self.address.to_string());
        let command_line = CommandLine {
            program: "quoratectl".to_owned(),
            words: words.iter().map(|word| word.as_bytes().to_vec()).collect(),
            env: self.env.iter().cloned().chain([endpoints]).collect(),
        };
        let code = QUORATECTL.run(command_line, io);
        CommandResult { code, output: output.text(), errors: errors.text() }
    }

    /// Runs a command line that must succeed and write nothing to standard error. Returns its standard output.
    pub(crate) fn succeed(&self, words: &[&str], input: &str) -> String {
        let result = self.run(words, input);
        assert_eq!((result.code, &*result.errors), (0, ""), "{words:?}: {}", result.output);
        result.output
    }
}

/// Creates the `Call` for a command line, without running the command. Also returns the output to which it writes.
pub(crate) fn call(line: &str) -> (Call, Output) {
    let words: Vec<Vec<u8>> = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
    let (path, words) = find_command("quoratectl", &ROOT, &words).expect("the command exists");
    let parsed = parse_arguments("quoratectl", path, &words)
        .expect("valid arguments")
        .expect("the line has no --help");
    let output = Output::default();
    let io = Io { output: Box::new(output.clone()), ..Io::none() };
    (Call::new("quoratectl", parsed, Vec::new(), io), output)
}

/// Returns a client that reaches the server without sockets. So the test can pause the clock of its
/// runtime.
pub(crate) fn connect(server: &FakeServer) -> Client {
    let server = server.clone();
    Config::in_process(move || server.open()).connect().expect("valid settings")
}
