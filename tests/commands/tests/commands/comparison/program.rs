//! One of the two programs with its server, and the results of its commands.

use super::cases::Case;
use super::normalize::normalize;
use process::{Server, TIMEOUT};
use rustix::process::{Pid, Signal, kill_process};
use socket2::{Domain, Socket, Type};
use std::io::{Read, Write as _};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Instant;
use tempfile::TempDir;

/// A bound port of this machine without a listener, so that connections to it are refused.
pub struct UnusedAddress {
    _socket: Socket,
    address: String,
}

impl UnusedAddress {
    pub fn new() -> UnusedAddress {
        let socket =
            Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket can be created");
        let any: SocketAddr = "127.0.0.1:0".parse().expect("the address is valid");
        socket.bind(&any.into()).expect("a port is free");
        let address = socket.local_addr().expect("the socket is bound");
        let address = address.as_socket().expect("the address is an IP address");
        UnusedAddress { _socket: socket, address: address.to_string() }
    }
}

/// A program, and the placeholders for its server.
#[derive(Clone)]
pub struct TestedProgram {
    path: PathBuf,
    /// Placeholders in the command lines, with their values for this program.
    placeholders: Vec<(&'static str, String)>,
    /// The ids that are equal for both programs, as text.
    stable_ids: Vec<String>,
    folder: Arc<TempDir>,
}

/// The result of a command.
#[derive(Debug, PartialEq, Eq)]
pub struct CommandResult {
    /// The exit code or the signal.
    pub status: String,
    pub output: String,
    pub errors: String,
}

impl TestedProgram {
    pub fn new(path: impl Into<PathBuf>, server: &Server, unused: &UnusedAddress) -> TestedProgram {
        let placeholders = vec![
            ("$SERVER", server.client_address().to_string()),
            ("$DEAD", unused.address.clone()),
            ("$LEASE", String::new()),
            ("$MEMBER", String::new()),
            ("$DASH", "\u{2014}".to_owned()),
        ];
        let folder = tempfile::tempdir().expect("a directory can be created");
        TestedProgram {
            path: path.into(),
            placeholders,
            stable_ids: Vec::new(),
            folder: Arc::new(folder),
        }
    }

    /// Sets the ids that must be equal for both programs. Other ids are not compared.
    pub fn set_stable_ids(&mut self, ids: &[u64]) {
        self.stable_ids = ids.iter().flat_map(|id| [id.to_string(), format!("{id:x}")]).collect();
    }

    fn replace_placeholders(&self, text: &str) -> String {
        let replace = |text: String, (name, value): &(&str, String)| text.replace(name, value);
        self.placeholders.iter().fold(text.to_owned(), replace)
    }

    /// Sets a placeholder to the id between two texts in the output.
    fn set_placeholder(&mut self, name: &str, output: &str, before: &str, after: &str) {
        let id = output.split_once(before).and_then(|(_, rest)| rest.split_once(after));
        if let (Some((id, _)), Some((_, value))) =
            (id, self.placeholders.iter_mut().find(|(placeholder, _)| *placeholder == name))
        {
            *value = id.trim().to_owned();
        }
    }

    /// Runs a case, and returns its normalized output.
    pub fn run(&mut self, case: &Case) -> CommandResult {
        let mut command = Command::new(&self.path);
        command.arg0("etcdctl").env_clear().current_dir(self.folder.path());
        command.env("PATH", "/usr/bin:/bin").env("HOME", "/nowhere");
        command.envs(process::coverage_variable());
        if !case.line.contains("--endpoints") {
            command.env("ETCDCTL_ENDPOINTS", self.replace_placeholders("$SERVER"));
        }
        command.envs(case.env.iter().map(|(name, value)| (name, self.replace_placeholders(value))));
        command.args(case.arguments.iter().map(|word| self.replace_placeholders(word)));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let output_parts = read_on_thread(child.stdout.take().expect("stdout is a pipe"));
        let error_parts = read_on_thread(child.stderr.take().expect("stderr is a pipe"));
        let mut input = child.stdin.take().expect("stdin is a pipe");
        // Writing fails if the command exits without reading its input.
        drop(input.write_all(self.replace_placeholders(&case.input).as_bytes()));
        // Closing the input ends `watch -i`, so it stays open for commands that are interrupted.
        let input = case.interrupted_after.map(|_| input);
        let deadline = Instant::now() + TIMEOUT;
        let mut output = Vec::new();
        if let Some(lines) = case.interrupted_after {
            let is_enough =
                |output: &[u8]| output.iter().filter(|byte| **byte == b'\n').count() >= lines;
            while !is_enough(&output) && read_more(&output_parts, &mut output, deadline, &case.line)
            {
            }
            // This fails if the command has already exited. Then the results differ.
            let _ = kill_process(Pid::from_child(&child), Signal::INT);
        }
        while read_more(&output_parts, &mut output, deadline, &case.line) {}
        let mut errors = Vec::new();
        while read_more(&error_parts, &mut errors, deadline, &case.line) {}
        drop(input);
        let status = child.wait().expect("the command exits").to_string();
        let output = String::from_utf8_lossy(&output).into_owned();
        self.set_placeholder("$LEASE", &output, "lease ", " granted");
        self.set_placeholder("$MEMBER", &output, "Member ", " added");
        let normalize = |text: &str| {
            let addresses =
                self.placeholders.iter().filter(|(name, _)| matches!(*name, "$SERVER" | "$DEAD"));
            let normalized = normalize(text, &self.stable_ids);
            addresses.fold(normalized, |text, (name, value)| text.replace(value, name))
        };
        CommandResult {
            status,
            output: normalize(&output),
            errors: normalize(&String::from_utf8_lossy(&errors)),
        }
    }
}

/// Reads a pipe on a separate thread.
fn read_on_thread(mut pipe: impl Read + Send + 'static) -> Receiver<Vec<u8>> {
    let (sender, receiver): (SyncSender<Vec<u8>>, _) = sync_channel(1000);
    std::thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(read @ 1..) = pipe.read(&mut buffer) {
            if sender.send(buffer[..read].to_vec()).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Waits for output. Returns false at its end.
fn read_more(
    from: &Receiver<Vec<u8>>,
    output: &mut Vec<u8>,
    deadline: Instant,
    line: &str,
) -> bool {
    match from.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        Ok(part) => {
            output.extend(part);
            true
        }
        Err(RecvTimeoutError::Disconnected) => false,
        Err(RecvTimeoutError::Timeout) => {
            panic!("$ {line}\ndoes not exit; its output:\n{}", String::from_utf8_lossy(output))
        }
    }
}

/// Returns the ids of a server's cluster and member.
pub fn ids(server: &Server) -> [u64; 2] {
    let address = format!("http://{}", server.client_address());
    let etcdctl = server.program().path.with_file_name("etcdctl");
    let list = Command::new(etcdctl)
        .args(["member", "list", "-w", "json", "--endpoints", &address])
        .output();
    let list =
        String::from_utf8(list.expect("etcdctl starts").stdout).expect("the output is UTF-8");
    ["\"cluster_id\":", "\"ID\":"].map(|name| {
        let (_, rest) =
            list.split_once(name).unwrap_or_else(|| panic!("{name} is missing in {list}"));
        let id: String = rest.chars().take_while(char::is_ascii_digit).collect();
        id.parse().expect("an id is a number")
    })
}
