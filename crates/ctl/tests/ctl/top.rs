//! `top` on a terminal.

use api::quoratepb::{Activity, ActivityResponse};
use fake_server::{FakeServer, Outcome};
use nix::pty::{OpenptyResult, openpty};
use nix::sys::termios::tcgetattr;
use rustix::termios::{Winsize, tcsetwinsize};
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Makes the screen visible again as it was before.
const CLOSE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// A command whose standard output is a terminal.
struct Terminal {
    child: Child,
    pty: OpenptyResult,
    output: Receiver<String>,
    /// The output since the last key.
    text: String,
}

impl Terminal {
    /// Starts `top` for a member. With `has_keys`, its standard input is the terminal too.
    fn start(address: SocketAddr, has_keys: bool) -> Terminal {
        let pty = openpty(None, None).expect("there are terminals");
        set_rows(&pty, 20);
        let slave = || Stdio::from(pty.slave.try_clone().expect("it is open"));
        let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
        command.args(["top", "--interval", "10m"]).env("TERM", "xterm");
        command.env("ETCDCTL_ENDPOINTS", address.to_string()).stdout(slave());
        command.stdin(if has_keys { slave() } else { Stdio::null() });
        let child = command.spawn().expect("the command starts");
        let mut master = File::from(pty.master.try_clone().expect("it is open"));
        let (sender, output) = sync_channel(64);
        std::thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(len @ 1..) = master.read(&mut bytes) {
                if sender.send(String::from_utf8_lossy(&bytes[..len]).into_owned()).is_err() {
                    return;
                }
            }
        });
        Terminal { child, pty, output, text: String::new() }
    }

    fn wait_for(&mut self, text: &str) {
        while !self.text.contains(text) {
            match self.output.recv_timeout(TIMEOUT) {
                Ok(more) => self.text += &more,
                Err(error) => panic!("{error}: no {text:?} in {:?}", self.text),
            }
        }
    }

    fn press(&mut self, keys: &[u8]) {
        self.text.clear();
        let mut master = File::from(self.pty.master.try_clone().expect("it is open"));
        master.write_all(keys).expect("the terminal accepts keys");
    }

    fn send_signal(&self, signal: &str) {
        let kill = format!("kill -{signal} {}", self.child.id());
        let killed = Command::new("sh").args(["-c", &kill]).status();
        assert!(killed.expect("there is a shell").success());
    }

    /// Waits until the command has succeeded and has closed its view.
    fn wait_for_end(&mut self) {
        assert!(self.child.wait().expect("it can be waited for").success());
        self.wait_for(CLOSE);
    }
}

fn set_rows(pty: &OpenptyResult, rows: u16) {
    let size = Winsize { ws_row: rows, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(&pty.slave, size).expect("it is a terminal");
}

fn start_server() -> (Runtime, FakeServer, SocketAddr) {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let (runtime, server) = (runtime.expect("threads start"), FakeServer::default());
    let address = runtime.block_on(server.listen());
    (runtime, server, address)
}

/// Returns the load of the client `10.0.0.7:1`.
fn response() -> Outcome {
    let row = Activity { client: "10.0.0.7:1".to_owned(), load: 7.0, ..Activity::default() };
    let rows = vec![row];
    Outcome::message(&ActivityResponse { period: 1000, rows, ..ActivityResponse::default() })
}

#[test]
fn the_view_reacts_to_keys_and_restores_the_terminal() {
    let (_runtime, server, address) = start_server();
    for key in ["q", "INT", "TERM"] {
        for _ in 0..2 {
            server.queue_outcome("Activity", response());
        }
        let mut terminal = Terminal::start(address, true);
        terminal.wait_for("10.0.0.7:1");
        terminal.press(b"\x1b[C");
        terminal.wait_for("sorted by reads");
        terminal.press(b"p");
        terminal.wait_for("by prefix, sorted by reads");
        let settings = tcgetattr(&terminal.pty.slave).expect("it is a terminal");
        match key {
            "q" => terminal.press(b"q"),
            signal => terminal.send_signal(signal),
        }
        terminal.wait_for_end();
        let restored = tcgetattr(&terminal.pty.slave).expect("it is a terminal");
        assert_ne!(restored.local_flags, settings.local_flags, "{key}");
        let new = openpty(None, None).expect("there are terminals");
        let new = tcgetattr(&new.slave).expect("it is a terminal");
        assert_eq!(
            (restored.local_flags, restored.control_chars),
            (new.local_flags, new.control_chars)
        );
    }
}

/// The input of a command in a script can be a file.
#[test]
fn the_view_needs_no_keys_and_follows_the_size_of_the_terminal() {
    let (_runtime, server, address) = start_server();
    server.queue_outcome("Activity", response());
    let mut terminal = Terminal::start(address, false);
    terminal.wait_for("10.0.0.7:1");
    set_rows(&terminal.pty, 1);
    // The system sends this signal only to the processes that the terminal controls.
    terminal.send_signal("WINCH");
    // After the only line, the rest of the screen is deleted.
    terminal.wait_for("sorted by load\x1b[J");
    terminal.send_signal("INT");
    terminal.wait_for_end();
}

/// Scripts can use the command without `--once`.
#[test]
fn a_pipe_receives_one_table() {
    let (_runtime, server, address) = start_server();
    let response = ActivityResponse { period: 1000, ..Default::default() };
    server.queue_outcome("Activity", Outcome::message(&response));
    let mut command = Command::new(env!("CARGO_BIN_EXE_quoratectl"));
    let ran = command.arg("top").env("ETCDCTL_ENDPOINTS", address.to_string()).output();
    let ran = ran.expect("the command starts");
    assert!(ran.status.success());
    assert_eq!(String::from_utf8_lossy(&ran.stdout), "LOAD  CLIENT  PREFIX\n");
}
