//! A server process with its own ports.

use super::programs::{Kind, Program};
use super::slow::{self, SlowDisk};
use anyhow::{Context as _, Result, bail, ensure};
use std::io::{BufRead as _, BufReader, Read};
use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

/// A running server. It is killed when the value is dropped.
#[derive(Debug)]
pub struct Server {
    child: Child,
    client: SocketAddr,
}

/// A server that was started, but may not accept clients yet, for example because it waits for other members.
#[derive(Debug)]
pub struct Starting {
    server: Server,
    name: String,
    /// Receives `None` when the server is ready, or its log if it exits earlier.
    ready: Receiver<Option<String>>,
}

/// The client address and the peer address of a server.
#[derive(Clone, Copy, Debug)]
pub struct Addresses {
    pub client: SocketAddr,
    pub peer: SocketAddr,
}

/// The time limit for a start.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The texts in log messages of servers that accept clients.
const READY_TEXTS: [&str; 2] = ["ready to serve client requests", "listening on "];

impl Server {
    /// Starts a member.
    pub fn start(
        program: &Program,
        client: SocketAddr,
        flags: &[String],
        slow_disk: Option<SlowDisk<'_>>,
    ) -> Result<Starting> {
        let mut command = match slow_disk {
            Some(disk) => slow::under_strace(&program.path, disk)?,
            None => Command::new(&program.path),
        };
        match program.kind {
            Kind::Etcd => command.args(flags),
            Kind::Empty => command.arg("empty-server").arg(format!("--listen={client}")),
        };
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().with_context(|| program.path.display().to_string())?;
        let (ready_tx, ready) = sync_channel(1);
        let (stdout, stderr) = (child.stdout.take(), child.stderr.take());
        let server = Self { child, client };
        forward_readiness(stdout.context("stdout is not a pipe")?, ready_tx.clone());
        forward_readiness(stderr.context("stderr is not a pipe")?, ready_tx);
        Ok(Starting { server, name: program.name.clone(), ready })
    }

    /// Returns the client address.
    pub fn address(&self) -> SocketAddr {
        self.client
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Stops the server with SIGTERM, and waits for its exit.
    pub fn stop(&mut self) -> Result<()> {
        let exit_status = self.child.try_wait().context("reading a server's exit status")?;
        ensure!(exit_status.is_none(), "a server has exited by itself: {exit_status:?}");
        let kill = format!("kill -TERM {}", self.pid());
        let status = Command::new("sh").args(["-c", &kill]).status().context("running kill")?;
        ensure!(status.success(), "sending SIGTERM to a server failed");
        self.child.wait().context("waiting for the exit of a server")?;
        Ok(())
    }

    /// Kills the server. Returns an error if it had already exited.
    pub fn kill(&mut self) -> Result<()> {
        let exit_status = self.child.try_wait().context("reading a server's exit status")?;
        ensure!(exit_status.is_none(), "a server has exited by itself: {exit_status:?}");
        self.child.kill().context("killing a server")?;
        self.child.wait().context("waiting for the exit of a killed server")?;
        Ok(())
    }
}

impl Starting {
    /// Waits until the server accepts clients.
    pub fn ready(self) -> Result<Server> {
        match self.ready.recv_timeout(START_TIMEOUT) {
            Ok(None) => Ok(self.server),
            Ok(Some(log)) => bail!("{} has exited; its log:\n{log}", self.name),
            Err(_) => bail!("{} does not accept clients in time", self.name),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have exited already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Reads an output of the server until its end, as the server would block on a full pipe. Sends `None` once the server
/// is ready, or the whole log if it exits earlier.
fn forward_readiness(log: impl Read + Send + 'static, ready: SyncSender<Option<String>>) {
    std::thread::spawn(move || {
        let (mut text, mut is_ready) = (String::new(), false);
        for line in BufReader::new(log).lines().map_while(Result::ok) {
            if is_ready {
                continue;
            }
            is_ready = READY_TEXTS.iter().any(|text| line.contains(text));
            text += &line;
            text.push('\n');
            if is_ready {
                // The other output may have reported it already.
                ready.try_send(None).ok();
            }
        }
        if !is_ready && !text.is_empty() {
            ready.try_send(Some(text)).ok();
        }
    });
}

impl Addresses {
    /// Returns two addresses without a listener.
    pub fn free() -> Result<Self> {
        Ok(Self { client: unused_address()?, peer: unused_address()? })
    }
}

/// Ports below those that the system assigns to outgoing connections. Otherwise, a connection between members could
/// occupy the port of a member that starts later.
const PORTS: Range<u16> = 10_000..32_768;

pub fn unused_address() -> Result<SocketAddr> {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    for _ in PORTS {
        let offset = NEXT.fetch_add(1, Ordering::Relaxed) % PORTS.len();
        let port =
            PORTS.start + u16::try_from(offset).expect("the offset is below the number of ports");
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        if TcpListener::bind(address).is_ok() {
            return Ok(address);
        }
    }
    bail!("all ports from {} are in use", PORTS.start)
}
