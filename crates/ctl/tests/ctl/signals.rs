//! Commands that run until a signal arrives.

use client::Client;
use fake_server::{FakeServer, Outcome};
use nix::pty::{OpenptyResult, openpty};
use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};
use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

fn start_server() -> (Runtime, FakeServer, SocketAddr) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let (runtime, server) = (runtime.expect("threads start"), FakeServer::default());
    let address = runtime.block_on(server.listen());
    (runtime, server, address)
}

/// Runs a command until it has printed a line that starts with `k/`, calls `during`, and sends the signal. The command
/// must succeed.
fn interrupt(address: SocketAddr, words: &[&str], signal: &str, during: impl FnOnce()) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
    command.args(words).env("ETCDCTL_ENDPOINTS", address.to_string()).stdout(Stdio::piped());
    let mut child = command.spawn().expect("the command starts");
    let mut output = BufReader::new(child.stdout.take().expect("it is a pipe"));
    let mut line = String::new();
    output.read_line(&mut line).expect("the output is text");
    assert!(line.starts_with("k/"), "{words:?}: {line:?}");
    during();
    send_signal(&child, signal);
    let status = child.wait().expect("it can be waited for");
    assert!(status.success(), "{words:?}: {status}");
}

fn send_signal(child: &Child, signal: &str) {
    let kill = format!("kill -{signal} {}", child.id());
    let killed = Command::new("sh").args(["-c", &kill]).status().expect("there is a shell");
    assert!(killed.success());
}

/// Returns true if the terminal shows what the user types.
fn shows_input(terminal: &OpenptyResult) -> bool {
    let settings = tcgetattr(&terminal.slave).expect("it is a terminal");
    settings.local_flags.contains(LocalFlags::ECHO)
}

fn wait_until_input_is(shown: bool, terminal: &OpenptyResult) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while shows_input(terminal) != shown {
        assert!(Instant::now() < deadline, "the terminal does not change");
        std::thread::yield_now();
    }
}

/// A command that prompts for passwords on its own terminal.
struct Prompting {
    terminal: OpenptyResult,
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Prompting {
    fn start(command: &mut Command) -> Prompting {
        let terminal = openpty(None, None).expect("there are terminals");
        assert!(shows_input(&terminal));
        command.stdin(terminal.slave.try_clone().expect("it is open")).stdout(Stdio::piped());
        let mut child = command.spawn().expect("the command starts");
        let output = BufReader::new(child.stdout.take().expect("it is a pipe"));
        let mut prompting = Prompting { terminal, child, output };
        prompting.wait_for_prompt();
        prompting
    }

    fn wait_for_prompt(&mut self) {
        self.output.read_until(b':', &mut Vec::new()).expect("the output is open");
        wait_until_input_is(false, &self.terminal);
    }

    fn enter_password(&self) {
        let keyboard = self.terminal.master.try_clone().expect("it is open");
        File::from(keyboard).write_all(b"password\n").expect("the terminal accepts input");
    }

    fn end_with(&mut self, signal: &str, number: i32) {
        send_signal(&self.child, signal);
        let status = self.child.wait().expect("it can be waited for");
        assert_eq!(status.signal(), Some(number), "{status}");
    }
}

/// Otherwise, the shell would not show what the user types next.
#[test]
fn an_interrupted_password_prompt_restores_the_terminal() {
    for (signal, number) in [("INT", 2), ("TERM", 15)] {
        for is_confirmation in [false, true] {
            let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
            let mut prompting = Prompting::start(command.args(["user", "add", "ann"]));
            if is_confirmation {
                prompting.enter_password();
                prompting.wait_for_prompt();
            }
            prompting.end_with(signal, number);
            assert!(shows_input(&prompting.terminal), "{signal}, {is_confirmation}");
        }
    }
}

/// A pager that shows the output also receives Ctrl-C, and continues with its own settings.
#[test]
fn a_signal_after_the_password_prompt_does_not_change_the_terminal() {
    let (_runtime, server, address) = start_server();
    server.queue_outcome("Authenticate", Outcome::Ignore);
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
    command.args(["get", "k", "--user", "root", "--command-timeout", "60s"]);
    let mut prompting = Prompting::start(command.env("ETCDCTL_ENDPOINTS", address.to_string()));
    prompting.enter_password();
    let terminal = &prompting.terminal;
    wait_until_input_is(true, terminal);
    let mut settings = tcgetattr(&terminal.slave).expect("it is a terminal");
    settings.local_flags.remove(LocalFlags::ECHO);
    tcsetattr(&terminal.slave, SetArg::TCSANOW, &settings).expect("it is a terminal");
    prompting.end_with("INT", 2);
    assert!(!shows_input(&prompting.terminal));
}

#[test]
fn an_interrupted_command_deletes_its_key() {
    let (runtime, _server, address) = start_server();
    let count = || {
        let client = Client::connect([address.to_string()]).expect("a valid address");
        let found = runtime.block_on(async { client.get("").prefix().await });
        found.expect("the server responds").kvs.len()
    };
    for (words, signal) in [(&["lock", "k"][..], "INT"), (&["elect", "k", "me"], "TERM")] {
        interrupt(address, words, signal, || assert_eq!(count(), 1, "{words:?}"));
        assert_eq!(count(), 0, "{words:?}");
    }
}

#[test]
fn an_interrupted_check_deletes_its_keys() {
    let (runtime, server, address) = start_server();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
    command.args(["check", "perf"]).env("ETCDCTL_ENDPOINTS", address.to_string());
    let mut child = command.stdout(Stdio::null()).spawn().expect("the command starts");
    let deadline = Instant::now() + Duration::from_secs(60);
    while server.times("Put").is_empty() {
        assert!(Instant::now() < deadline, "the command writes no keys");
        std::thread::yield_now();
    }
    send_signal(&child, "INT");
    let status = child.wait().expect("it can be waited for");
    assert_eq!(status.signal(), Some(2), "{status}");
    let client = Client::connect([address.to_string()]).expect("a valid address");
    let found = runtime.block_on(async { client.get("").prefix().await });
    assert_eq!(found.expect("the server responds").kvs, []);
}

#[test]
fn an_interrupted_observer_of_an_election_succeeds() {
    let (_runtime, server, address) = start_server();
    server.put("k/1", "the leader");
    interrupt(address, &["elect", "-l", "k"], "INT", || {});
}

#[test]
fn the_output_of_an_interrupted_export_is_invalid() {
    for (signal, number, pages) in [("INT", 2, 0), ("TERM", 15, 1), ("KILL", 9, 1)] {
        let (_runtime, server, address) = start_server();
        for key in 0..20 {
            server.put(&key.to_string(), "");
        }
        (0..pages).for_each(|_| server.queue_outcome("Range", Outcome::Delay(Duration::ZERO)));
        server.queue_outcome("Range", Outcome::Ignore);
        let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
        command
            .args(["export", "--command-timeout=60s"])
            .env("ETCDCTL_ENDPOINTS", address.to_string());
        let child = command.stdout(Stdio::piped()).spawn().expect("the command starts");
        testkit::until("the command waits for keys", || server.times("Range").len() > pages);
        send_signal(&child, signal);
        let output = child.wait_with_output().expect("it can be waited for");
        assert_eq!(output.status.signal(), Some(number));
        let text = String::from_utf8(output.stdout).expect("the output is text");
        let last = text.lines().last().expect("the output is not empty");
        assert!(serde_json::from_str::<serde_json::Value>(last).is_err(), "{signal}: {text}");
        assert_eq!(last.contains("incomplete"), signal != "KILL", "{signal}: {text}");
    }
}
