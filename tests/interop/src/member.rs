//! An etcd member as a child process.
//!
//! The member can be stopped, frozen, killed and restarted on the same data directory. A thread reads its log until it
//! exits, and keeps the last lines for failure messages and all lines that report a panic.

use crate::gateway::{Gateway, MemberStatus};
use crate::wait::{TIMEOUT, pause};
use process::is_panic_line;
use std::collections::VecDeque;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The releases that tests use if `cargo xtask peers` has installed them.
pub const VERSIONS: [&str; 2] = ["3.5.1", api::version::VERSION];

/// The number of log lines that are kept.
const LINES_KEPT: usize = 400;

/// The time limit for a request to a member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the directory with the programs of the first release in [`VERSIONS`].
///
/// # Panics
/// If this release is not installed: run `cargo xtask peers`.
#[must_use]
pub fn etcd_home() -> PathBuf {
    let home = etcd_home_of(VERSIONS[0]);
    home.unwrap_or_else(|| panic!("no etcd {}: run cargo xtask peers", VERSIONS[0]))
}

/// Returns the directory with the programs of a release, if they are installed.
#[must_use]
pub fn etcd_home_of(version: &str) -> Option<PathBuf> {
    testkit::installed::peer(&format!("etcd-{version}"))
}

/// Returns the installed releases of [`VERSIONS`]. The first must be installed.
///
/// # Panics
/// If the first release is not installed.
#[must_use]
pub fn versions() -> Vec<&'static str> {
    let _ = etcd_home();
    VERSIONS.into_iter().filter(|version| etcd_home_of(version).is_some()).collect()
}

/// The start options of a member.
#[derive(Clone, Debug)]
pub struct StartOptions {
    /// The directory of the programs.
    pub home: PathBuf,
    /// The member's name.
    pub name: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The URL for clients.
    pub client_url: String,
    /// The URL on which the member listens for peers.
    pub listen_peer_url: String,
    /// The URL that the member advertises to its peers.
    pub advertise_peer_url: String,
    /// All initial members, as `name=url,...`.
    pub initial_cluster: String,
    /// Additional flags.
    pub flags: Vec<String>,
}

/// A running member, which is killed when this value is dropped.
#[derive(Debug)]
pub struct Member {
    child: Child,
    client_url: String,
    gateway: Gateway,
    state: Arc<Mutex<LogState>>,
}

/// The part of a member's log that is kept.
#[derive(Debug, Default)]
struct LogState {
    last_lines: VecDeque<String>,
    panics: Vec<String>,
    is_ready: bool,
    has_ended: bool,
}

impl Member {
    /// Starts a cluster with a single member on `data_dir`, and waits until it serves clients.
    ///
    /// # Panics
    /// If it does not serve clients. The message contains its log.
    #[must_use]
    pub fn start(data_dir: &Path, flags: &[&str]) -> Self {
        Self::start_release(&etcd_home(), data_dir, flags)
    }

    /// Like [`Member::start`], with the programs of another release.
    ///
    /// # Panics
    /// If it does not serve clients. The message contains its log.
    #[must_use]
    pub fn start_release(home: &Path, data_dir: &Path, flags: &[&str]) -> Self {
        let peer_url = free_url();
        let member = Self::spawn(&StartOptions {
            home: home.to_owned(),
            name: "m".to_owned(),
            data_dir: data_dir.to_owned(),
            client_url: free_url(),
            listen_peer_url: peer_url.clone(),
            advertise_peer_url: peer_url.clone(),
            initial_cluster: format!("m={peer_url}"),
            flags: flags.iter().map(|&flag| flag.to_owned()).collect(),
        });
        member.wait_ready();
        member
    }

    /// Starts a member without waiting for it: the initial members of a cluster serve clients only when a majority of
    /// them runs.
    ///
    /// # Panics
    /// If the program cannot be started.
    #[must_use]
    pub fn spawn(options: &StartOptions) -> Self {
        let mut etcd = Command::new(options.home.join("etcd"));
        etcd.arg("--name").arg(&options.name).arg("--data-dir").arg(&options.data_dir);
        etcd.args(["--listen-client-urls", &options.client_url]);
        etcd.args(["--advertise-client-urls", &options.client_url]);
        etcd.args(["--listen-peer-urls", &options.listen_peer_url]);
        etcd.args(["--initial-advertise-peer-urls", &options.advertise_peer_url]);
        etcd.args(["--initial-cluster", &options.initial_cluster, "--logger=zap"]);
        etcd.args(&options.flags).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = etcd.spawn().expect("the program can be started");
        let log = child.stderr.take().expect("stderr is piped");
        let state = Arc::new(Mutex::new(LogState::default()));
        let writer = state.clone();
        // Read the log until the process exits, because it would block on a full pipe.
        std::thread::spawn(move || read_log(log, &writer));
        let client_url = options.client_url.clone();
        Self { child, gateway: Gateway::new(&client_url, REQUEST_TIMEOUT), client_url, state }
    }

    /// Waits until the member serves clients.
    ///
    /// # Panics
    /// If it exits first or takes too long. The message contains its log.
    pub fn wait_ready(&self) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            {
                let state = lock(&self.state);
                if state.is_ready {
                    return;
                }
                let is_late = Instant::now() > deadline;
                let problem = if state.has_ended { "has exited" } else { "does not become ready" };
                let log =
                    state.last_lines.iter().map(String::as_str).collect::<Vec<_>>().join("\n");
                assert!(!state.has_ended && !is_late, "etcd {problem}:\n{log}");
            }
            pause(Duration::from_millis(10));
        }
    }

    /// Asserts that the member has not logged a panic.
    ///
    /// # Panics
    /// If the member has logged a panic. The message contains the panic and the last lines of the log.
    pub fn assert_no_panic(&self) {
        let state = lock(&self.state);
        let log = state.last_lines.iter().map(String::as_str).collect::<Vec<_>>().join("\n");
        assert!(state.panics.is_empty(), "etcd panicked: {:?}\nits log:\n{log}", state.panics);
    }

    /// Returns the last lines of the log.
    #[must_use]
    pub fn log(&self) -> String {
        lock(&self.state).last_lines.iter().map(String::as_str).collect::<Vec<_>>().join("\n")
    }

    /// Returns the URL for clients.
    #[must_use]
    pub fn client_url(&self) -> &str {
        &self.client_url
    }

    /// Returns the JSON gateway.
    #[must_use]
    pub fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    /// Puts a key through the JSON gateway.
    ///
    /// # Panics
    /// If the request fails.
    pub fn put(&self, key: &[u8], value: &[u8]) {
        self.gateway.put(key, value).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Returns the index of the last committed entry.
    ///
    /// # Panics
    /// If the member does not respond.
    #[must_use]
    pub fn raft_index(&self) -> u64 {
        self.status().raft_index
    }

    /// Returns the member's status.
    ///
    /// # Panics
    /// If the member does not respond.
    #[must_use]
    pub fn status(&self) -> MemberStatus {
        self.gateway.status().unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns the number of keys.
    ///
    /// # Panics
    /// If the member does not respond.
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.gateway.key_count().unwrap_or_else(|error| panic!("{error}"))
    }

    /// Kills the process.
    ///
    /// # Panics
    /// If it cannot be killed, or has panicked before.
    pub fn kill(mut self) {
        self.child.kill().expect("a child process can be killed");
        self.child.wait().expect("the exit status of a child process can be read");
        self.check_log();
    }

    /// Stops the member with SIGTERM, and waits until it has exited.
    ///
    /// # Panics
    /// If the signal cannot be sent, or the member has panicked.
    pub fn stop(mut self) {
        self.signal("-TERM");
        self.child.wait().expect("the exit status of a child process can be read");
        self.check_log();
    }

    /// Suspends the process, like a machine that hangs: its connections stay open, but it does not respond.
    ///
    /// # Panics
    /// If the signal cannot be sent.
    pub(crate) fn freeze(&self) {
        self.signal("-STOP");
    }

    /// Resumes the process.
    ///
    /// # Panics
    /// If the signal cannot be sent.
    pub(crate) fn thaw(&self) {
        self.signal("-CONT");
    }

    fn signal(&self, signal: &str) {
        let pid = self.child.id().to_string();
        let sent =
            Command::new("kill").args([signal, &pid]).status().expect("the program `kill` exists");
        assert!(sent.success(), "the signal {signal} cannot be sent");
    }

    /// Waits until the log is read completely, and checks it for panics.
    fn check_log(&self) {
        let deadline = Instant::now() + TIMEOUT;
        while !lock(&self.state).has_ended {
            assert!(Instant::now() < deadline, "the log of the exited process does not end");
            pause(Duration::from_millis(1));
        }
        self.assert_no_panic();
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // Ignore errors: the process may have exited already.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// Reads a log until it ends.
fn read_log(log: ChildStderr, state: &Mutex<LogState>) {
    for line in BufReader::new(log).split(b'\n').map_while(Result::ok) {
        let line = String::from_utf8_lossy(&line).into_owned();
        let mut state = lock(state);
        state.is_ready |=
            line.contains("serving client traffic") || line.contains("serving insecure");
        if is_panic_line(&line) {
            state.panics.push(line.clone());
        }
        if state.last_lines.len() == LINES_KEPT {
            state.last_lines.pop_front();
        }
        state.last_lines.push_back(line);
    }
    lock(state).has_ended = true;
}

fn lock(state: &Mutex<LogState>) -> MutexGuard<'_, LogState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns an unused URL.
pub(crate) fn free_url() -> String {
    format!("http://{}", testkit::ports::free_address())
}
