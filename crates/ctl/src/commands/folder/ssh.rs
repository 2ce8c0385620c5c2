//! [`Session`]: one login at a host with the operator's `ssh` and `sudo`, in which the functions of `host.sh` run.
//!
//! All calls share the login, because firewalls limit new connections, and a login can need a password. Files travel on
//! its standard input, so no secret is in a command line.

use crate::key_text::message_text;
use go::shell_word;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, Write as _};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The limit for a login and for an ordinary call. It leaves time to type a password.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The limit for a call that reads or syncs a whole snapshot.
const LONG_TIMEOUT: Duration = Duration::from_secs(3600);

const UNIT_DIR: &str = "/etc/systemd/system";

/// Starts the last line of each response. The status follows.
const END: &str = "quorate-end ";

pub(super) struct Session {
    ssh: Child,
    input: ChildStdin,
    lines: mpsc::Receiver<String>,
    /// The standard error of ssh. With `ControlPersist`, a process in the background would keep a pipe open.
    errors: File,
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.ssh.kill();
        let _ = self.ssh.wait();
    }
}

impl Session {
    pub(super) async fn open(address: &str, config_dir: &str) -> Result<Self, String> {
        let mut session = Self::spawn(address, config_dir)
            .map_err(|error| format!("cannot run ssh: {}", go::io_error_text(&error)))?;
        // A login can print further lines, which this first call consumes.
        session.send(include_str!("host.sh"));
        session.call(&["true"]).await?;
        Ok(session)
    }

    fn spawn(address: &str, config_dir: &str) -> io::Result<Self> {
        let errors = tempfile::tempfile()?;
        let mut ssh = Command::new("ssh")
            .args([address, "sudo", "bash", "-s", "--", &go::script_word(config_dir), UNIT_DIR])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(errors.try_clone()?)
            .spawn()?;
        let input = ssh.stdin.take().expect("it is piped");
        let output = BufReader::new(ssh.stdout.take().expect("it is piped"));
        let (sender, lines) = mpsc::channel(64);
        std::thread::spawn(move || {
            let mut lines = output.split(b'\n').map_while(Result::ok);
            lines.try_for_each(|line| sender.blocking_send(String::from_utf8_lossy(&line).into()))
        });
        Ok(Self { ssh, input, lines, errors })
    }

    /// Runs a function with its arguments, and returns its output.
    pub(super) async fn call(&mut self, words: &[&str]) -> Result<String, String> {
        self.send_call("call", words);
        self.response(TIMEOUT).await
    }

    /// Returns the text of a file, which is empty if the file is missing.
    pub(super) async fn read(&mut self, name: &str) -> Result<String, String> {
        // The reason could be a line of the file, which can be secret.
        self.call(&["show", name]).await.map_err(|_| format!("cannot read {name}"))
    }

    /// Like [`Session::call`], for a function whose time grows with the size of a file.
    pub(super) async fn call_patiently(&mut self, words: &[&str]) -> Result<String, String> {
        self.send_call("call", words);
        self.response(LONG_TIMEOUT).await
    }

    /// Sends a file, which `install_received` then puts in its place.
    pub(super) async fn upload(
        &mut self,
        name: &str,
        size: u64,
        content: impl Read,
    ) -> Result<(), String> {
        self.send_call("call_with_input", &["receive", name, &size.to_string()]);
        match io::copy(&mut content.take(size), &mut self.input) {
            Ok(sent) if sent == size => {}
            // The response has the reason.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
            result => {
                // The host would take further calls for the rest of the file.
                let _ = self.ssh.kill();
                return Err(match result {
                    Ok(_) => format!("{name} has changed during its copy"),
                    Err(error) => format!("{name}: {}", go::io_error_text(&error)),
                });
            }
        }
        self.response(LONG_TIMEOUT).await.map(drop)
    }

    fn send_call(&mut self, caller: &str, words: &[&str]) {
        let words = Vec::from_iter(words.iter().map(|word| shell_word(word)));
        self.send(&format!("{caller} {}\n", words.join(" ")));
    }

    /// If ssh has ended, the next response reports that with its reason.
    fn send(&mut self, text: &str) {
        let _ = self.input.write_all(text.as_bytes());
    }

    async fn response(&mut self, limit: Duration) -> Result<String, String> {
        let mut lines = Vec::new();
        loop {
            let Ok(line) = timeout(limit, self.lines.recv()).await else {
                // A late response would be taken for that of the next call.
                let _ = self.ssh.kill();
                self.lines.close();
                return Err(format!("no response within {}", go::format_duration(limit)));
            };
            let Some(line) = line else {
                let mut errors = String::new();
                let _ = self.errors.rewind().and_then(|()| self.errors.read_to_string(&mut errors));
                return Err(last_line(&format!("{errors}\n{}", lines.join("\n"))));
            };
            match line.strip_prefix(END) {
                Some("0") => return Ok(lines.join("\n")),
                Some(_) => return Err(last_line(&lines.join("\n"))),
                None => lines.push(line),
            }
        }
    }
}

fn last_line(output: &str) -> String {
    message_text(output.trim_end().lines().last().unwrap_or("it has failed without a message"))
}
