//! Commands that run for a while: in scripts, on terminals, interrupted, and with a member that does not respond.

use super::{CommandLine, etcdctl, start, value};
use nix::pty::openpty;
use nix::sys::signal::{Signal, kill};
use nix::sys::termios::{LocalFlags, tcgetattr};
use nix::unistd::Pid;
use process::{Program, Run, Server, TIMEOUT};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};
use std::time::Instant;

/// Starts a command without waiting for its end.
fn run(server: &Server, arguments: &[&str]) -> Run {
    let path = env!("CARGO_BIN_EXE_quorate-commands").into();
    let program = Program { path, name: "quoratectl".to_owned() };
    let arguments: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
    let address = server.client_address().to_string();
    let path = std::env::var("PATH").unwrap_or_default();
    Run::start(
        &program,
        server.folder(),
        &arguments,
        &[("ETCDCTL_ENDPOINTS", &address), ("PATH", &path)],
    )
}

/// Commands that `lock` and `watch` start must not read standard input. Otherwise
/// `while read host; do etcdctl lock ... ; done <hosts` stops after the first host.
#[test]
fn commands_do_not_read_the_input_of_a_loop() {
    let server = start();
    let line = || CommandLine::new(&server, "etcdctl").input("the next host\n");
    let text = line().run(["lock", "k", "--", "sh", "-c", "cat; echo done"]).succeeds();
    assert_eq!(text, "done\n");
    etcdctl(&server, &["put", "k", "v"]).succeeds();
    // The command fails, which ends the watch.
    let watch = ["watch", "k", "--rev", "1", "--", "sh", "-c", "cat; exit 3"];
    let result = line().run(watch);
    assert!(!result.text.contains("next host"), "{}", result.text);
    result.fails("exit status 3");
}

#[test]
fn a_lost_lock_is_reported_without_a_response() {
    let server = start();
    // With this timeout, a request to release the lock would wait for an hour.
    let mut lock = run(&server, &["lock", "k", "--ttl", "5", "--command-timeout", "1h"]);
    lock.wait_for("k/").expect("the command holds the lock");
    let mut waiting = run(&server, &["lock", "k", "--ttl", "5", "--command-timeout", "1h"]);
    let queue = ["get", "k/", "--prefix", "--keys-only"];
    let deadline = Instant::now() + TIMEOUT;
    while etcdctl(&server, &queue).succeeds().matches("k/").count() < 2 {
        assert!(Instant::now() < deadline, "the second lock does not wait");
    }
    // An interrupted command leaves the queue.
    let mut interrupted = run(&server, &["lock", "k"]);
    while etcdctl(&server, &queue).succeeds().matches("k/").count() < 3 {
        assert!(Instant::now() < deadline, "the third lock does not wait");
    }
    interrupted.terminate();
    interrupted.wait_for("Error: context canceled").expect("the command fails");
    assert_eq!(interrupted.wait().code(), Some(1));
    assert_eq!(etcdctl(&server, &queue).succeeds().matches("k/").count(), 2);
    server.pause();
    for lock in [&mut lock, &mut waiting] {
        lock.wait_for("Error: session expired").expect("the command reports the lost lock");
        assert_eq!(lock.wait().code(), Some(1));
    }
    server.resume();
}

#[test]
fn an_interrupted_snapshot_leaves_no_file() {
    let server = start();
    let (file, part) = (server.folder().join("backup"), server.folder().join("backup.part"));
    server.pause();
    let mut save = run(&server, &["snapshot", "save", "backup", "--command-timeout", "1h"]);
    let deadline = Instant::now() + TIMEOUT;
    while !part.exists() {
        assert!(Instant::now() < deadline, "the command creates no file");
        std::thread::yield_now();
    }
    save.terminate();
    assert_eq!(save.wait().signal(), Some(15), "scripts see the signal");
    server.resume();
    assert!(!part.exists() && !file.exists());
}

#[test]
fn an_interrupted_check_deletes_its_keys_and_does_not_pass() {
    let server = start();
    for load in ["perf", "datascale"] {
        // With the default of 10,000 keys, `datascale` can end before the signal on a fast machine.
        let mut check = run(&server, &["check", load, "--load=m"]);
        let deadline = Instant::now() + TIMEOUT;
        while etcdctl(&server, &["get", "", "--prefix"]).succeeds().is_empty() {
            assert!(Instant::now() < deadline, "the check writes no keys");
        }
        check.terminate();
        assert_eq!(check.wait().signal(), Some(15), "{load}: {:?}", check.output);
        assert_eq!(etcdctl(&server, &["get", "", "--prefix", "--keys-only"]).succeeds(), "");
    }
}

/// Runs a command whose standard error is a terminal. Returns its standard output, and the text on the terminal.
fn run_on_terminal(server: &Server, arguments: &[&str]) -> (String, String) {
    let terminal = openpty(None, None).expect("a terminal can be opened");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-commands"));
    command
        .args(arguments)
        .current_dir(server.folder())
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    command.env("ETCDCTL_ENDPOINTS", server.client_address().to_string());
    command.env("TERM", "xterm");
    let child = command.stderr(terminal.slave).spawn().expect("the command starts");
    // `command` owns the child's end of the terminal. While that is open, reading the terminal does not end.
    drop(command);
    let output = child.wait_with_output().expect("the command exits").stdout;
    let (mut shown, mut master) = (Vec::new(), File::from(terminal.master));
    // Linux reports an error at the end of the text.
    drop(master.read_to_end(&mut shown));
    let [output, shown] =
        [output, shown].map(|text| String::from_utf8(text).expect("the text is UTF-8"));
    (output, shown)
}

/// Reads from a terminal until it shows this text.
fn read_until(terminal: &mut File, text: &str) {
    let mut shown = Vec::new();
    while !String::from_utf8_lossy(&shown).contains(text) {
        let mut part = [0; 100];
        let length = terminal.read(&mut part).expect("the command writes to the terminal");
        shown.extend_from_slice(&part[..length]);
    }
    assert!(!String::from_utf8_lossy(&shown).contains("secret"), "the password is shown");
}

#[test]
fn a_typed_password_is_not_shown() {
    let server = start();
    let terminal = openpty(None, None).expect("a terminal can be opened");
    let stream =
        || Stdio::from(terminal.slave.try_clone().expect("the terminal can be duplicated"));
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-commands"));
    command.args(["user", "add", "ann"]).stdin(stream()).stdout(stream()).stderr(Stdio::piped());
    command.env("ETCDCTL_ENDPOINTS", server.client_address().to_string());
    let child = command.spawn().expect("the command starts");
    drop(command);
    let mut master = File::from(terminal.master);
    let has_echo = || {
        let settings = tcgetattr(&terminal.slave).expect("the terminal has settings");
        settings.local_flags.contains(LocalFlags::ECHO)
    };
    let deadline = Instant::now() + TIMEOUT;
    for prompt in ["Password of ann: ", "Type password of ann again for confirmation: "] {
        read_until(&mut master, prompt);
        while has_echo() {
            assert!(Instant::now() < deadline, "the terminal shows typed characters");
        }
        master.write_all(b"secret\n").expect("the terminal accepts input");
    }
    read_until(&mut master, "User ann created");
    let output = child.wait_with_output().expect("the command exits");
    assert!(output.status.success() && has_echo(), "{output:?}");
    let login = ["--user", "ann:secret", "get", "a"];
    etcdctl(&server, &["user", "add", "root:root"]).succeeds();
    etcdctl(&server, &["auth", "enable"]).succeeds();
    etcdctl(&server, &login).fails("permission denied");
}

/// After a prompt, a signal first restores the terminal and then ends the process, unless the command handles it.
#[test]
fn a_signal_after_a_typed_password_releases_the_lock() {
    let server = start();
    etcdctl(&server, &["user", "add", "root:root"]).succeeds();
    etcdctl(&server, &["auth", "enable"]).succeeds();
    let terminal = openpty(None, None).expect("a terminal can be opened");
    let output = terminal.slave.try_clone().expect("the terminal can be duplicated");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-commands"));
    command.args(["--user", "root", "lock", "k"]).stdin(terminal.slave).stdout(output);
    command.env("ETCDCTL_ENDPOINTS", server.client_address().to_string());
    let mut child = command.spawn().expect("the command starts");
    let mut master = File::from(terminal.master);
    read_until(&mut master, "Password: ");
    master.write_all(b"root\n").expect("the terminal accepts input");
    read_until(&mut master, "k/");
    let id = i32::try_from(child.id()).expect("the kernel's ids are small");
    kill(Pid::from_raw(id), Signal::SIGTERM).expect("the command runs");
    child.wait().expect("it can be waited for");
    let queue = ["--user", "root:root", "get", "k/", "--prefix", "--keys-only"];
    assert_eq!(etcdctl(&server, &queue).succeeds(), "");
}

/// After the last list, the terminal belongs to the shell again.
#[test]
fn a_typed_transaction_ends_with_its_last_empty_line() {
    let server = start();
    let terminal = openpty(None, None).expect("there are terminals");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-commands"));
    command.arg("txn").stdin(terminal.slave).stdout(Stdio::piped());
    command.env("ETCDCTL_ENDPOINTS", server.client_address().to_string());
    File::from(terminal.master.try_clone().expect("there are file descriptors"))
        .write_all(b"\nput a 1\n\n\necho the next command\n")
        .expect("the terminal accepts input");
    let output = command.output().expect("it can be started");
    assert_eq!(String::from_utf8_lossy(&output.stdout), "SUCCESS\n\nOK\n");
}

#[test]
fn progress_is_shown_only_on_terminals() {
    let server = start();
    let (output, shown) = run_on_terminal(&server, &["snapshot", "save", "backup"]);
    assert!(output.starts_with("Snapshot saved at backup\n"), "{output}");
    assert!(shown.contains(" received") && shown.ends_with("\r\u{1b}[2K"), "{shown:?}");
    let text = etcdctl(&server, &["snapshot", "save", "backup"]).succeeds();
    assert!(!text.contains("received"), "{text}");
}

#[test]
fn a_check_shows_the_number_of_written_keys() {
    let server = start();
    let terminal = openpty(None, None).expect("there are terminals");
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-commands"));
    command.args(["check", "perf"]).stdin(Stdio::null()).stdout(Stdio::null());
    command.env("ETCDCTL_ENDPOINTS", server.client_address().to_string());
    let mut child = command.stderr(terminal.slave).spawn().expect("the command starts");
    let mut master = File::from(terminal.master);
    read_until(&mut master, " of 9000 keys written");
    let id = i32::try_from(child.id()).expect("the kernel's ids are small");
    kill(Pid::from_raw(id), Signal::SIGTERM).expect("the command runs");
    assert_eq!(child.wait().expect("it can be waited for").signal(), Some(15));
}

/// Ctrl-C in the editor of `edit` must not end the command.
#[test]
fn ctrl_c_in_the_editor_does_not_end_edit() {
    let server = start();
    etcdctl(&server, &["put", "k", "before"]).succeeds();
    let editor = server.folder().join("editor");
    std::fs::write(&editor, "trap '' INT; kill -INT $PPID; echo after >$1\n")
        .expect("the file can be written");
    let line = CommandLine::new(&server, "quoratectl");
    let line = line.env("EDITOR", format!("sh {}", editor.display()));
    assert_eq!(line.run(["edit", "k"]).succeeds(), "Saved\n");
    assert_eq!(value(&server, "k").as_deref(), Some("after"));
}
