//! By default, the server logs plain text to a terminal, and JSON to pipes and files.

use quorate_process::{Run, TIMEOUT, free_address, subject};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use std::fs::{File, OpenOptions};
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Instant;
use tempfile::TempDir;

const READY: &str = "ready to serve client requests";

/// A server whose standard input and output are a terminal with 80 columns. It is killed when this value is dropped.
struct Terminal {
    child: Child,
    output: Receiver<String>,
    /// The output so far.
    text: String,
}

impl Terminal {
    fn start(folder: &Path, args: &[String], env: &[(&str, &str)]) -> Self {
        Self::start_as("quorate", folder, args, env)
    }

    fn start_as(argv0: &str, folder: &Path, args: &[String], env: &[(&str, &str)]) -> Self {
        let controller = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY)
            .expect("a pseudo-terminal can be opened");
        grantpt(&controller)
            .and_then(|()| unlockpt(&controller))
            .expect("the pseudo-terminal can be unlocked");
        let name = ptsname(&controller, Vec::new()).expect("the pseudo-terminal has a name");
        let name = std::ffi::OsStr::from_bytes(name.to_bytes());
        let terminal = OpenOptions::new()
            .read(true)
            .write(true)
            .open(name)
            .expect("the other end can be opened");
        let size = Winsize { ws_row: 24, ws_col: 80, ws_xpixel: 0, ws_ypixel: 0 };
        tcsetwinsize(&terminal, size).expect("the size can be set");
        let stdio =
            || Stdio::from(terminal.try_clone().expect("the file handle can be duplicated"));
        let program = std::fs::canonicalize(subject().path).expect("the program exists");
        let mut command = Command::new(program);
        command.arg0(argv0);
        command.args(args).current_dir(folder).env_clear().envs(env.iter().copied());
        command.envs(quorate_process::coverage_variable());
        let child = command.stdin(stdio()).stdout(stdio()).stderr(stdio()).spawn();
        let child = child.expect("the server can be started");
        let (send, output) = sync_channel(64);
        std::thread::spawn(move || {
            let (mut controller, mut bytes) = (File::from(controller), [0; 4096]);
            // When the server exits, the other end is closed, and reading fails.
            while let Ok(len @ 1..) = controller.read(&mut bytes) {
                if send.send(String::from_utf8_lossy(&bytes[..len]).into_owned()).is_err() {
                    break;
                }
            }
        });
        Self { child, output, text: String::new() }
    }

    /// Waits until the output has a text, and returns all output.
    fn wait_for(&mut self, text: &str) -> &str {
        let deadline = Instant::now() + TIMEOUT;
        while !self.text.contains(text) {
            let remaining = deadline.saturating_duration_since(Instant::now());
            match self.output.recv_timeout(remaining) {
                Ok(text) => self.text += &text.replace('\r', ""),
                Err(error) => panic!("{error}: no {text:?} in:\n{}", self.text),
            }
        }
        &self.text
    }

    /// Stops the server, and returns all output.
    fn stop(mut self) -> String {
        let pid = i32::try_from(self.child.id())
            .ok()
            .and_then(Pid::from_raw)
            .expect("the process id is valid");
        kill_process(pid, Signal::INT).expect("a signal can be sent");
        self.child.wait().expect("the server exits");
        self.text.extend(self.output.iter().map(|text| text.replace('\r', "")));
        std::mem::take(&mut self.text)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The server may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The flags of a server on free ports, and its client URL.
fn flags(text: &[&str]) -> (Vec<String>, String) {
    let [client, peer] = [(), ()].map(|()| format!("http://{}", free_address()));
    let flags = [
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster=default={peer}"),
    ];
    (flags.into_iter().chain(text.iter().map(|flag| (*flag).to_owned())).collect(), client)
}

#[test]
fn a_terminal_shows_the_address_and_an_example_command() {
    let folder = TempDir::new().expect("a temporary directory can be created");
    let path = folder.path().canonicalize().expect("the directory exists");
    // On a busy machine, the log could also contain a warning about a slow entry.
    let (flags, client) = flags(&["--warning-apply-duration=10m"]);
    let mut terminal = Terminal::start(&path, &flags, &[]);
    let text = terminal.wait_for("/health\n");
    let expected = format!(
        "{READY} on {client}, data in ./default.etcd\nTry it in another terminal: curl {client}/health\n"
    );
    assert_eq!(text, expected);
    assert!(terminal.stop().ends_with("stopping\nstopped\n"));

    // If `etcdctl` is installed, the example uses it.
    std::fs::write(path.join("etcdctl"), "").expect("the file can be written");
    let bin = path.display().to_string();
    let mut terminal = Terminal::start(&path, &flags, &[("PATH", &bin)]);
    terminal.wait_for(&format!("terminal: etcdctl --endpoints {client} put greeting hello\n"));
}

#[test]
fn a_requested_log_format_is_also_used_on_a_terminal() {
    let is_json = |line: &str| serde_json::from_str::<serde_json::Value>(line).is_ok();
    for (flag, env) in [
        ("--log-format=json", [("ETCD_UNKNOWN", "x")]),
        ("--logger=zap", [("ETCD_UNKNOWN", "x")]),
        ("--pre-vote", [("ETCD_LOG_FORMAT", "json")]),
    ] {
        let folder = TempDir::new().expect("a temporary directory can be created");
        let (flags, _) = flags(&[flag]);
        let mut terminal = Terminal::start(folder.path(), &flags, &env);
        terminal.wait_for(READY);
        let text = terminal.stop();
        let other: Vec<&str> =
            text.lines().filter(|line| !is_json(line) && *line != "^C").collect();
        assert!(other.is_empty(), "{flag}: {other:?}");
    }
    let folder = TempDir::new().expect("a temporary directory can be created");
    let (flags, _) = flags(&["--log-level=info"]);
    let mut terminal = Terminal::start(folder.path(), &flags, &[]);
    let text = terminal.wait_for(READY);
    assert!(text.contains(" starting an etcd server (") && !text.contains("{\""), "{text}");
}

#[test]
fn under_the_name_etcd_a_terminal_receives_the_whole_log_as_json() {
    // The entry point of the image uses the second name.
    for argv0 in ["etcd", "/usr/local/bin/etcd"] {
        let folder = TempDir::new().expect("a temporary directory can be created");
        // The warning about this variable precedes the configuration of the log.
        let env = [("ETCD_UNKNOWN", "x")];
        let mut terminal = Terminal::start_as(argv0, folder.path(), &flags(&[]).0, &env);
        terminal.wait_for(READY);
        let text = terminal.stop();
        let is_json = |line| serde_json::from_str::<serde_json::Value>(line).is_ok();
        assert!(text.lines().all(is_json), "{text}");
        assert!(
            text.contains("ETCD_UNKNOWN") && text.contains("starting an etcd server"),
            "{text}"
        );
    }
}

#[test]
fn a_member_that_needs_all_others_names_the_missing_one() {
    let folder = TempDir::new().expect("a temporary directory can be created");
    let (mut flags, _) = flags(&["--initial-cluster-state=auto"]);
    let list = flags.iter_mut().find(|flag| flag.starts_with("--initial-cluster="));
    *list.expect("the flag is set") += &format!(",absent=http://{}", free_address());
    let mut terminal = Terminal::start(folder.path(), &flags, &[]);
    let text = terminal.wait_for("waits for the others: no reply from absent");
    assert!(!text.contains("majority"), "{text}");
}

#[test]
fn logs_in_pipes_and_files_are_json() {
    let folder = TempDir::new().expect("a temporary directory can be created");
    let (flags, _) = flags(&["--log-outputs=stderr,log"]);
    let mut run = Run::start(&subject(), folder.path(), &flags, &[]);
    let line = run.wait_for(READY).expect("the server starts");
    assert!(
        line.starts_with("{\"level\":\"info\"") && line.ends_with("client requests\"}"),
        "{line}"
    );
    let file = std::fs::read_to_string(folder.path().join("log")).expect("the log exists");
    assert!(file.lines().all(|line| line.starts_with("{\"level\":")), "{file}");
}

#[test]
fn settings_cannot_send_control_characters_to_the_terminal() {
    let folder = TempDir::new().expect("a temporary directory can be created");
    let name = "--name=\u{1b}]0;owned\u{7}\u{9b}2J\rm";
    for format in ["--log-level=info", "--log-format=console", "--log-format=json"] {
        let (mut flags, _) = flags(&[name, format]);
        flags.retain(|flag| !flag.starts_with("--initial-cluster="));
        let mut terminal = Terminal::start(folder.path(), &flags, &[]);
        terminal.wait_for(READY);
        let text = terminal.stop();
        assert!(text.contains("owned"), "{format}: {text:?}");
        let is_control = |c: char| c.is_control() && !matches!(c, '\n' | '\t');
        let control_lines: Vec<&str> =
            text.lines().filter(|line| line.contains(is_control)).collect();
        assert!(control_lines.is_empty(), "{format}: {control_lines:?}");
    }
}
