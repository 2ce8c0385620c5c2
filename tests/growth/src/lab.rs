//! [`Lab`]: the processes and files of one scene, with one server at one size.

use crate::row::Cost;
use anyhow::{Context as _, Result, bail, ensure};
use client::{Client, Config};
use nix::sys::resource::{UsageWho, getrusage};
use nix::time::ClockId;
use process::free_address;
use rustix::process::{Pid, Signal, kill_process};
use std::cell::RefCell;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Lines};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

const START_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Ours,
    Etcd,
}

#[derive(Clone)]
pub struct Programs {
    pub ours: PathBuf,
    /// A folder.
    pub etcd: PathBuf,
}

/// A process that is killed when it is dropped.
struct Child(std::process::Child);

impl Child {
    fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // It may have ended already.
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

pub struct Lab {
    pub side: Side,
    pub size: usize,
    /// The client address of the member.
    pub address: SocketAddr,
    pub peer_address: SocketAddr,
    /// The member's flags beyond [`member_flags`].
    flags: RefCell<String>,
    /// The user of the clients and commands; empty without authentication.
    user: RefCell<&'static str>,
    client: RefCell<Client>,
    member: RefCell<Option<Child>>,
    /// Further members, proxies, and commands that keep running.
    others: RefCell<Vec<Child>>,
    pub costs: RefCell<Vec<Cost>>,
    programs: Programs,
    folder: TempDir,
}

/// The password of all users.
pub const PASSWORD: &str = "secret";

/// Returns the flags of a member without syncs, whose data directory has its name.
pub fn member_flags(name: &str, client: SocketAddr, peer: SocketAddr) -> String {
    format!(
        "{} --listen-client-urls=http://{client} --advertise-client-urls=http://{client} \
         --listen-peer-urls=http://{peer} --unsafe-no-fsync --log-level=error --bcrypt-cost=4",
        identity_flags(name, peer)
    )
}

/// Returns the flags that a restore needs too.
pub fn identity_flags(name: &str, peer: SocketAddr) -> String {
    format!(
        "--name={name} --data-dir={name} --initial-advertise-peer-urls=http://{peer} \
         --initial-cluster={name}=http://{peer}"
    )
}

pub fn connect(address: SocketAddr, user: &str) -> Result<Client> {
    let config = Config::new([format!("http://{address}")]).timeout(None).limits(64 << 20, 2 << 30);
    Ok(if user.is_empty() { config } else { config.user(user, PASSWORD) }.connect()?)
}

impl Lab {
    pub fn new(programs: &Programs, side: Side, size: usize) -> Result<Self> {
        let (folder, address) = (tempfile::tempdir()?, free_address());
        for name in ["quorate", "quoratectl", "quorateutl"] {
            std::os::unix::fs::symlink(&programs.ours, folder.path().join(name))?;
        }
        Ok(Self {
            side,
            size,
            address,
            peer_address: free_address(),
            flags: RefCell::default(),
            user: RefCell::default(),
            client: connect(address, "")?.into(),
            member: RefCell::default(),
            others: RefCell::default(),
            costs: RefCell::default(),
            programs: programs.clone(),
            folder,
        })
    }

    pub fn into_costs(self) -> Vec<Cost> {
        self.costs.into_inner()
    }

    pub fn is_ours(&self) -> bool {
        self.side == Side::Ours
    }

    pub fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    /// Makes the lab's client and its commands log in.
    pub fn log_in(&self, user: &'static str) -> Result<()> {
        self.user.replace(user);
        self.client.replace(connect(self.address, user)?);
        Ok(())
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Result<()> {
        Ok(std::fs::write(self.folder().join(name), content)?)
    }

    /// Returns a command. The first word of `line` is `server`, `ctl` or `utl` for the programs of the lab's side, or the name
    /// of a program of etcd. As in a shell, `<file` and `>file` redirect the streams.
    fn command(&self, line: &str) -> Result<Command> {
        let mut words = line.split_whitespace();
        let first = words.next().context("the command is empty")?;
        let suffix = first.trim_start_matches("server");
        let program = match self.side {
            _ if first.starts_with("etcd") => self.programs.etcd.join(first),
            Side::Ours => self.folder().join(format!("quorate{suffix}")),
            Side::Etcd => self.programs.etcd.join(format!("etcd{suffix}")),
        };
        let mut command = Command::new(program);
        command.current_dir(self.folder());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        if first == "ctl" {
            command.arg(format!("--endpoints={}", self.address));
            command.args(["--command-timeout=170s", "--dial-timeout=30s"]);
            let user = Some(*self.user.borrow()).filter(|user| !user.is_empty());
            command.args(user.map(|user| format!("--user={user}:{PASSWORD}")));
        }
        for word in words {
            match word.split_at(1) {
                ("<", name) => command.stdin(File::open(self.folder().join(name))?),
                (">", name) => command.stdout(File::create(self.folder().join(name))?),
                _ => command.arg(word),
            };
        }
        Ok(command)
    }

    /// Runs a [command](Self::command) to its end.
    pub fn run(&self, line: &str) -> Result<()> {
        let output = self.command(line)?.output()?;
        // These report their findings with the status 1.
        let has_findings = ["ctl doctor", "ctl diff"].iter().any(|start| line.starts_with(start));
        let is_done = output.status.success() || (has_findings && output.status.code() == Some(1));
        ensure!(is_done, "{line}: {:.300}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Starts a command that counts towards all rows until [`Self::end_others`].
    pub fn spawn(&self, line: &str) -> Result<()> {
        let child = self.command(line)?.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        self.others.borrow_mut().push(Child(child));
        Ok(())
    }

    /// Like [`Self::spawn`], and returns the lines of the command's output.
    pub fn follow(&self, line: &str) -> Result<Lines<BufReader<ChildStdout>>> {
        let mut child = Child(self.command(line)?.stderr(Stdio::null()).spawn()?);
        let output = child.0.stdout.take().context("the output is redirected")?;
        self.others.borrow_mut().push(child);
        Ok(BufReader::new(output).lines())
    }

    pub fn end_others(&self) {
        self.others.borrow_mut().clear();
    }

    /// Starts the member for the first time.
    pub async fn open(&self, flags: &str) -> Result<Client> {
        self.flags.replace(flags.to_owned());
        self.start("server").await?;
        Ok(self.client())
    }

    /// Starts the stopped member with a program, and waits until it serves.
    pub async fn start(&self, program: &str) -> Result<()> {
        let flags = member_flags("data", self.address, self.peer_address);
        let mut command = self.command(&format!("{program} {flags} {}", self.flags.borrow()))?;
        self.member
            .replace(Some(Child(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?)));
        wait_until_healthy(self.address).await
    }

    pub fn stop(&self) -> Result<()> {
        if let Some(mut member) = self.member.take() {
            kill_process(member.pid(), Signal::TERM)?;
            member.0.wait()?;
        }
        Ok(())
    }

    /// Replaces the other processes by a server, for which `line` returns the command. Returns its address.
    pub async fn serve(&self, line: impl FnOnce(SocketAddr) -> String) -> Result<SocketAddr> {
        self.end_others();
        let address = free_address();
        self.spawn(&line(address))?;
        wait_until_healthy(address).await?;
        Ok(address)
    }

    pub async fn proxy(&self, flags: &str) -> Result<SocketAddr> {
        let member = self.address;
        self.serve(|address| {
            format!(
                "server grpc-proxy start --endpoints={member} --listen-addr={address} --data-dir=proxy \
                 --advertise-client-url={address} --max-recv-bytes=2000000000 {flags}"
            )
        })
        .await
    }

    /// Starts the empty member of another cluster.
    pub async fn second_cluster(&self, name: &str) -> Result<SocketAddr> {
        self.serve(|address| format!("server {}", member_flags(name, address, free_address())))
            .await
    }

    pub fn member_pid(&self) -> Option<Pid> {
        self.member.borrow().as_ref().map(Child::pid)
    }

    pub fn has_others(&self) -> bool {
        !self.others.borrow().is_empty()
    }

    /// Returns the processor time of all child processes so far, whether they run or have ended.
    pub fn processor_time(&self) -> Duration {
        let usage = getrusage(UsageWho::RUSAGE_CHILDREN).expect("the argument is valid");
        let ended = [usage.user_time(), usage.system_time()].map(|time| {
            Duration::from_micros((time.tv_sec() * 1_000_000 + time.tv_usec()).unsigned_abs())
        });
        let others = Vec::from_iter(self.others.borrow().iter().map(Child::pid));
        // Linux derives the clock of a process from its id. The times in `/proc` have steps of 10 ms.
        let clock = |pid: Pid| ClockId::from_raw(!pid.as_raw_pid() << 3 | 2).now().ok();
        let running = others.into_iter().chain(self.member_pid()).filter_map(clock);
        running.map(Duration::from).chain(ended).sum()
    }
}

async fn wait_until_healthy(address: SocketAddr) -> Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    while let Err(error) = ureq::get(format!("http://{address}/health")).call() {
        if Instant::now() > deadline {
            bail!("the server does not start: {error}");
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}
