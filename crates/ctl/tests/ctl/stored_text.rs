//! Control sequences in stored text.

use api::etcdserverpb::AuthUserListResponse;
use fake_server::{FakeServer, Outcome};
use nix::pty::openpty;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use tokio::runtime::Builder;

/// Sets the title of the window.
const TITLE: &str = "\x1b]0;title\x07";
const ESCAPED: &str = r"\x1b]0;title\x07";

/// Returns both outputs of a command on a terminal.
fn on_terminal(mut command: Command) -> String {
    let pty = openpty(None, None).expect("there are terminals");
    command.stdout(pty.slave.try_clone().expect("it is open")).stderr(pty.slave);
    command.status().expect("the command starts");
    drop(command);
    let mut output = Vec::new();
    // The output of a closed terminal ends with an error.
    drop(File::from(pty.master).read_to_end(&mut output));
    String::from_utf8(output).expect("the output is UTF-8")
}

#[test]
fn only_quoratectl_on_a_terminal_escapes_control_sequences() {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let server = FakeServer::default();
    let address = runtime.block_on(server.listen());
    let command = |name: &str, words: &[&str]| {
        let users = AuthUserListResponse { users: vec![TITLE.to_owned()], ..Default::default() };
        server.queue_outcome("UserList", Outcome::message(&users));
        let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
        command.arg0(name).args(words).env("ETCDCTL_ENDPOINTS", address.to_string());
        command
    };
    let list = ["user", "list"];
    assert_eq!(on_terminal(command("quoratectl", &list)).trim_end(), ESCAPED);
    assert_eq!(on_terminal(command("etcdctl", &list)).trim_end(), TITLE);
    let piped = command("quoratectl", &list).output().unwrap();
    assert_eq!(piped.stdout.trim_ascii_end(), TITLE.as_bytes());
    let error = on_terminal(command("quoratectl", &["role", "grant-permission", "r", TITLE, "a"]));
    assert!(error.contains(ESCAPED) && !error.contains(TITLE), "{error:?}");
}
