//! A server as a child process. It keeps its directory and its ports when it restarts, so that clients can reconnect.

use crate::log::Log;
use crate::{Program, TIMEOUT, Usage, WORKERS_VARIABLE, draw_workers};
use rustix::process::{Pid, Signal, kill_process};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use testkit::ports::free_address;
use tonic::transport::{Channel, Endpoint};

/// The options of a server.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Flags in addition to those for directory and ports.
    pub flags: Vec<String>,
    /// The members of the existing cluster that the server joins, as `name=url,...`. If empty, it creates a cluster.
    pub existing_cluster: String,
    /// The name, or `m` if empty.
    pub name: String,
    /// The schemes of the client URLs, or `http` if empty.
    pub client_schemes: Vec<&'static str>,
    /// The scheme of the peer URL, or `http` if empty.
    pub peer_scheme: &'static str,
    /// Opens the HTTP port that controls the fail points, if the program was built with them.
    pub with_failpoints: bool,
    /// Additional environment variables, such as `QUORATE_LIMITS`, which changes internal limits.
    pub env: Vec<(String, String)>,
    /// The size of the data in a test with a large store. It extends the time limit of a start and of a stop.
    pub store_mib: usize,
    /// The seed from which each start draws its number of workers. Without it, there is one for each processor.
    pub workers_seed: Option<u64>,
}

impl Options {
    /// Returns options without syncs, for tests that do not simulate a power failure.
    ///
    /// Compat: etcd has the same flag, also in 3.5.1, so the options work with each program.
    #[must_use]
    pub fn without_sync() -> Self {
        Self::default().flag("--unsafe-no-fsync")
    }

    /// Sets a long election timeout, so that a busy machine does not cause an election. The shortest leases then live
    /// for five seconds.
    #[must_use]
    pub fn with_rare_elections(self) -> Self {
        self.flag("--heartbeat-interval=200").flag("--election-timeout=3000")
    }

    /// Draws the number of workers from `seed`. Tests with faults use this.
    #[must_use]
    pub fn with_drawn_workers(self, seed: u64) -> Self {
        Self { workers_seed: Some(seed), ..self }
    }

    /// Adds a flag.
    #[must_use]
    pub fn flag(mut self, flag: &str) -> Self {
        self.flags.push(flag.to_owned());
        self
    }

    /// Adds an environment variable.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Returns the time limit of a start or a stop. Either may write the whole store, so the limit allows for a disk
    /// that writes only 1 MiB a second.
    fn time_limit(&self) -> Duration {
        TIMEOUT + Duration::from_secs(self.store_mib as u64)
    }

    fn name(&self) -> &str {
        if self.name.is_empty() { "m" } else { &self.name }
    }

    fn peer_scheme(&self) -> &str {
        if self.peer_scheme.is_empty() { "http" } else { self.peer_scheme }
    }
}

/// A server, alone or in a cluster. When this value is dropped, the process is killed and the directory is deleted.
#[derive(Debug)]
pub struct Server {
    child: Option<Child>,
    /// The number of times that the process was started.
    starts: u64,
    log: Log,
    program: Program,
    wrapper: Vec<String>,
    options: Options,
    client: SocketAddr,
    peer: SocketAddr,
    /// The initial members of a new cluster with several members, or empty.
    initial_cluster: String,
    /// The advertised peer URL, if it differs from the listen URL.
    advertised: Option<String>,
    failpoints: Option<SocketAddr>,
    data_dir: PathBuf,
    folder: TempDir,
}

impl Server {
    /// Starts a server in a new directory, and waits until it is ready.
    ///
    /// # Panics
    /// If it does not become ready. The message contains its log.
    #[must_use]
    pub fn start(program: &Program, options: Options) -> Self {
        let mut server = Self::prepare(program, options);
        server.spawn();
        server.wait_ready();
        server
    }

    /// Starts another store with the same ids, which advertises the URLs of this one. Two members with default settings
    /// on different machines are such twins.
    #[must_use]
    pub fn start_twin(&self) -> Self {
        let advertised = format!("--advertise-client-urls=http://{}", self.client);
        let mut twin = Self::prepare(&self.program, self.options.clone().flag(&advertised));
        twin.set_advertised_peer_url(self.peer_url());
        twin.restart();
        twin
    }

    /// Sets the initial members (`name=url,...`) of the cluster that the server creates at its first start.
    pub(crate) fn set_initial_cluster(&mut self, members: &str) {
        self.initial_cluster = members.to_owned();
    }

    /// Sets the advertised peer URL, which is the listen URL by default.
    pub fn set_advertised_peer_url(&mut self, url: String) {
        self.advertised = Some(url);
    }

    /// Sets the address where the server listens for peers, for members whose address others already know.
    pub fn set_peer_address(&mut self, address: SocketAddr) {
        self.peer = address;
    }

    /// Sets a data directory outside of the server's own directory, which outlives the server.
    pub fn set_data_dir(&mut self, path: &Path) {
        path.clone_into(&mut self.data_dir);
    }

    /// Sets the scheme of the peer URL for the next start.
    pub fn set_peer_scheme(&mut self, scheme: &'static str) {
        self.options.peer_scheme = scheme;
    }

    /// Creates the directory and assigns the ports of a server without starting it.
    ///
    /// # Panics
    /// If the directory cannot be created.
    #[must_use]
    pub fn prepare(program: &Program, options: Options) -> Self {
        let [client, peer] = [(), ()].map(|()| free_address());
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        let log = Log::default();
        let program = program.clone();
        let (initial_cluster, advertised) = (String::new(), None);
        let failpoints = options.with_failpoints.then(free_address);
        let child = None;
        Self {
            child,
            starts: 0,
            log,
            program,
            wrapper: Vec::new(),
            options,
            client,
            peer,
            initial_cluster,
            advertised,
            failpoints,
            data_dir: folder.path().join("data"),
            folder,
        }
    }

    /// Changes the program for the next start. Directory and ports stay the same.
    pub fn set_program(&mut self, program: &Program) {
        self.program = program.clone();
    }

    /// Replaces the additional flags for the next start.
    pub fn set_flags(&mut self, flags: &[&str]) {
        self.options.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    }

    /// Starts the stopped server again on its directory, and waits until it is ready.
    ///
    /// # Panics
    /// If it is already running or does not become ready. The message contains its log.
    pub fn restart(&mut self) {
        self.spawn();
        self.wait_ready();
    }

    /// Starts the server without waiting.
    ///
    /// # Panics
    /// If it is already running or cannot be started.
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "the server already runs");
        self.starts += 1;
        let mut command = self.command();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|e| panic!("{command:?}: {e}"));
        let stderr = child.stderr.take().expect("stderr is piped");
        self.log = Log::read_from(&self.program, stderr);
        self.child = Some(child);
    }

    /// Returns the command that starts the server.
    #[must_use]
    pub fn command(&self) -> Command {
        let schemes = match &*self.options.client_schemes {
            [] => &["http"],
            schemes => schemes,
        };
        let urls = schemes.iter().map(|scheme| format!("{scheme}://{}", self.client));
        let client = urls.collect::<Vec<_>>().join(",");
        let (peer, advertised) = (self.listen_peer_url(), self.peer_url());
        let mut command = match self.wrapper.split_first() {
            Some((wrapper, args)) => {
                let mut command = Command::new(wrapper);
                command.args(args).arg(&self.program.path);
                command
            }
            None => Command::new(&self.program.path),
        };
        let mut members = format!("{}={advertised}", self.options.name());
        if !self.initial_cluster.is_empty() {
            members.clone_from(&self.initial_cluster);
        } else if !self.options.existing_cluster.is_empty() {
            members = format!("{},{members}", self.options.existing_cluster);
            command.arg("--initial-cluster-state=existing");
        }
        command.arg(format!("--name={}", self.options.name()));
        command.arg("--logger=zap").arg("--data-dir").arg(self.data_dir());
        command.arg(format!("--listen-client-urls={client}"));
        command.arg(format!("--advertise-client-urls={client}"));
        command.arg(format!("--listen-peer-urls={peer}"));
        command.arg(format!("--initial-advertise-peer-urls={advertised}"));
        command.arg(format!("--initial-cluster={members}")).args(&self.options.flags);
        command.envs(self.workers().map(|count| (WORKERS_VARIABLE, count.to_string())));
        command.envs(self.options.env.iter().map(|(name, value)| (name, value)));
        if let Some(failpoints) = self.failpoints {
            command.env("GOFAIL_HTTP", failpoints.to_string());
        }
        // Unix sockets are created in this directory: the address in `unix://127.0.0.1:2379` is a relative path.
        command.current_dir(self.folder.path());
        command
    }

    /// Returns the drawn number of workers of the last start.
    fn workers(&self) -> Option<usize> {
        Some(draw_workers(self.options.workers_seed?, self.name(), self.starts))
    }

    /// Puts the words of `wrapper` before the command of the next start.
    pub fn run_under(&mut self, wrapper: &str) {
        self.wrapper = wrapper.split(' ').map(str::to_owned).collect();
    }

    /// Waits until the server logs that it is ready.
    ///
    /// # Panics
    /// If it exits first or exceeds its time limit. The message contains its log.
    pub fn wait_ready(&self) {
        let is_ready = self.becomes_ready();
        assert!(is_ready, "{} does not become ready; its log:\n{}", self.program.name, self.log());
    }

    /// Like [`Server::wait_ready`], but returns false instead of a panic.
    #[must_use]
    pub fn becomes_ready(&self) -> bool {
        self.log.wait(self.options.time_limit(), |state| state.is_ready || state.has_ended)
            && self.log.state().is_ready
    }

    /// Waits until the process has exited and its log is read. Returns false if this takes longer than `timeout`.
    #[must_use]
    pub fn exits_within(&self, timeout: Duration) -> bool {
        self.log.wait(timeout, |state| state.has_ended)
    }

    /// Kills the process with SIGKILL.
    ///
    /// # Panics
    /// If the process has exited before, or has reported a panic.
    pub fn kill(&mut self) {
        assert!(
            self.runs(),
            "{} has exited before it was killed; its log:\n{}",
            self.program.name,
            self.log()
        );
        self.assert_no_panic();
        let mut child = self.child.take().expect("the server runs");
        child.kill().expect("a child process can be killed");
        child.wait().expect("the exit status of a child process can be read");
    }

    /// Sends SIGTERM, like a service manager.
    ///
    /// # Panics
    /// If it does not run.
    pub fn terminate(&self) {
        self.send(Signal::TERM);
    }

    /// Sends SIGTERM, and waits until the process exits.
    ///
    /// # Panics
    /// If it does not exit, or has reported a panic.
    pub fn stop(&mut self) {
        self.terminate();
        self.wait_for_exit();
        self.assert_no_panic();
    }

    /// Suspends the process, as if its machine hung: its connections stay open.
    ///
    /// # Panics
    /// If it does not run.
    pub fn pause(&self) {
        self.send(Signal::STOP);
    }

    /// Resumes a suspended process.
    ///
    /// # Panics
    /// If it does not run.
    pub fn resume(&self) {
        self.send(Signal::CONT);
    }

    /// Returns the id of the process.
    ///
    /// # Panics
    /// If it does not run.
    #[must_use]
    pub fn pid(&self) -> Pid {
        Pid::from_child(self.child.as_ref().expect("the server runs"))
    }

    fn send(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("a signal can be sent to a child process");
    }

    /// Waits until the process exits. After this, the server can be started again.
    ///
    /// # Panics
    /// If it does not exit within its time limit. The message contains its log.
    pub fn wait_for_exit(&mut self) {
        let has_exited = self.exits_within(self.options.time_limit());
        assert!(has_exited, "the server does not exit; its log:\n{}", self.log());
        let mut child = self.child.take().expect("the server was started");
        child.wait().expect("the exit status of a child process can be read");
    }

    /// Makes it possible to start the server again if its process has exited. Does nothing if the process runs.
    pub fn release_exited_process(&mut self) {
        if !self.runs() {
            self.child = None;
        }
    }

    /// Asserts that the server has not reported a panic since its start. A Go program survives panics of its HTTP
    /// handlers.
    ///
    /// # Panics
    /// If it has. The message contains its log.
    pub fn assert_no_panic(&self) {
        let panics = self.log.state().panics.clone();
        assert!(panics.is_empty(), "{panics:?}; {}'s log:\n{}", self.name(), self.log());
    }

    /// Deletes the data directory.
    ///
    /// # Panics
    /// If the server runs, or the directory cannot be deleted.
    pub fn delete_data(&self) {
        assert!(self.child.is_none(), "the server runs");
        std::fs::remove_dir_all(self.data_dir()).expect("the data directory can be deleted");
    }

    /// Deletes the store of a stopped member of Quorate, and overwrites its entries, so that only a quorum can
    /// repair it.
    ///
    /// # Panics
    /// If the files do not exist.
    pub fn damage_store_and_log(&self) {
        use std::os::unix::fs::FileExt as _;
        let member = self.data_dir().join("member");
        std::fs::remove_dir_all(member.join("store")).expect("the store exists");
        let log = member.join("wal/0000000000000000-0000000000000000.wal");
        let log = std::fs::OpenOptions::new().write(true).open(log).expect("the log exists");
        log.write_all_at(&vec![0xff; 1 << 20], 200).expect("the disk works");
    }

    /// Makes a server without data join the existing members `others` (`name=url,...`) at its next start.
    pub fn join(&mut self, others: &str) {
        self.initial_cluster.clear();
        others.clone_into(&mut self.options.existing_cluster);
    }

    /// Adds a flag for the next start.
    pub fn add_flag(&mut self, flag: &str) {
        self.options.flags.push(flag.to_owned());
    }

    /// Removes the flag `--name=value` for the next start. Returns its value, if it was set.
    pub fn take_flag(&mut self, name: &str) -> Option<String> {
        let value = |flag: &String| Some(flag.strip_prefix(name)?.strip_prefix('=')?.to_owned());
        let value_of_flag = self.options.flags.iter().find_map(value);
        self.options.flags.retain(|flag| value(flag).is_none());
        value_of_flag
    }

    /// Returns the address of the HTTP port that controls the fail points.
    pub(crate) fn failpoints(&self) -> Option<SocketAddr> {
        self.failpoints
    }

    /// Returns true if the process runs.
    pub fn runs(&mut self) -> bool {
        let exit_status =
            |child: &mut Child| child.try_wait().expect("the state of a child process can be read");
        self.child.as_mut().is_some_and(|child| exit_status(child).is_none())
    }

    /// Returns a connection without TLS, which is opened with the first request.
    ///
    /// # Panics
    /// If called outside of a runtime.
    #[must_use]
    pub fn channel(&self) -> Channel {
        self.endpoint().connect_lazy()
    }

    /// Returns the endpoint for connections without TLS.
    ///
    /// # Panics
    /// Never.
    #[must_use]
    pub fn endpoint(&self) -> Endpoint {
        let url = format!("http://{}", self.client);
        let endpoint = Endpoint::from_shared(url).expect("the URL is valid");
        // Large windows, so that unread data of a watch stream does not block other responses.
        let endpoint = endpoint.initial_connection_window_size(1 << 30);
        endpoint.tcp_nodelay(true).initial_stream_window_size(8 << 20)
    }

    /// Returns the address for clients.
    #[must_use]
    pub fn client_address(&self) -> SocketAddr {
        self.client
    }

    /// Returns the address for peers.
    #[must_use]
    pub fn peer_address(&self) -> SocketAddr {
        self.peer
    }

    /// Returns the advertised peer URL.
    #[must_use]
    pub fn peer_url(&self) -> String {
        self.advertised.clone().unwrap_or_else(|| self.listen_peer_url())
    }

    fn listen_peer_url(&self) -> String {
        format!("{}://{}", self.options.peer_scheme(), self.peer)
    }

    /// Returns the name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.options.name()
    }

    /// Returns the directory of this server, which contains its data directory.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.data_dir.clone()
    }

    /// Returns the program.
    #[must_use]
    pub fn program(&self) -> &Program {
        &self.program
    }

    /// Returns the peak resident memory in MiB.
    ///
    /// # Panics
    /// If the server does not run.
    #[must_use]
    pub fn memory_peak_mib(&self) -> u64 {
        self.usage().peak_mib
    }

    /// Returns the current resident memory in MiB.
    ///
    /// # Panics
    /// If the server does not run.
    #[must_use]
    pub fn memory_now_mib(&self) -> u64 {
        self.usage().resident_mib
    }

    /// Returns the CPU time in user and kernel mode, with a resolution of 10 ms.
    ///
    /// # Panics
    /// If the server does not run.
    #[must_use]
    pub fn cpu(&self) -> Duration {
        self.usage().cpu
    }

    fn usage(&self) -> Usage {
        Usage::of(self.pid()).expect("the server runs")
    }

    /// Returns the last lines of the log.
    #[must_use]
    pub fn log(&self) -> String {
        self.log.state().last_lines.iter().map(String::as_str).collect::<Vec<_>>().join("\n")
    }
}

/// The number of lines that a failed test prints from the log of each server.
const FAILURE_LOG_LINES: usize = 20;

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // Ignore errors: the process may have exited already.
            drop(child.kill());
            drop(child.wait());
            if std::thread::panicking() {
                // The failure of a test is often only explained by the log of a server, for example one that has exited.
                let log = self.log();
                let lines: Vec<&str> = log.lines().collect();
                let end = lines[lines.len().saturating_sub(FAILURE_LOG_LINES)..].join("\n");
                let workers = self.workers().map(|count| format!(", {count} workers"));
                let program = self.program.name.clone() + &workers.unwrap_or_default();
                eprintln!("the log of {} ({program}) ends with:\n{end}", self.name());
            }
        }
    }
}
