//! [`Member`]: one process of the demo.

use super::link::{Links, relay};
use anyhow::{Context as _, Result, bail, ensure};
use api::quoratepb::{FactsRequest, FactsResponse};
use client::Client;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::task::{JoinSet, block_in_place};

/// The name under which the demo starts this program.
const CHILD_NAME: &str = "quorate-demo-member";

const RESPONSE_TIME: Duration = Duration::from_secs(3);
const LOG_LINES: usize = 15;
const REPAIR_CHECKS: usize = 10;

/// Makes a member of the demo exit when its input closes. That also happens if the demo is killed.
pub fn exit_with_parent() {
    if std::env::args_os().next().is_some_and(|name| name == CHILD_NAME) {
        std::thread::spawn(|| {
            drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
            signal_hook::low_level::exit(0);
        });
    }
}

pub(super) struct Member {
    pub name: String,
    pub position: usize,
    pub client_url: String,
    pub client: Client,
    /// The address at which the others reach this member.
    pub relay_address: SocketAddr,
    pub command: Command,
    peer_address: SocketAddr,
    dir: PathBuf,
    /// Keeps the ports until the first start.
    reserved: Vec<TcpListener>,
    process: Option<Child>,
    relay: JoinSet<()>,
}

impl Member {
    pub(super) fn new(position: usize, program: &Path, folder: &Path) -> Result<Self> {
        let reserved = (0..3)
            .map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))
            .collect::<Result<Vec<_>, _>>()?;
        let name = format!("m{}", position + 1);
        let client_url = format!("http://{}", reserved[0].local_addr()?);
        let peer_address = reserved[1].local_addr()?;
        let relay_address = reserved[2].local_addr()?;
        let mut command = Command::new(program);
        if program == std::env::current_exe()? {
            command.arg0(CHILD_NAME);
        }
        // A variable such as ETCD_DATA_DIR could name the files of a real member.
        command
            .env_clear()
            .current_dir(folder)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        command.args([
            format!("--name={name}"),
            format!("--data-dir={name}"),
            format!("--listen-client-urls={client_url}"),
            format!("--advertise-client-urls={client_url}"),
            format!("--listen-peer-urls=http://{peer_address}"),
            format!("--initial-advertise-peer-urls=http://{relay_address}"),
        ]);
        let client = client::Config::new([&client_url])
            .requires_leader(false)
            .allow_old()
            .timeout(RESPONSE_TIME)
            .connect()?;
        let dir = folder.join(&name);
        Ok(Self {
            name,
            position,
            client_url,
            client,
            relay_address,
            command,
            peer_address,
            dir,
            reserved,
            process: None,
            relay: JoinSet::new(),
        })
    }

    /// The other members must find the ports closed, or they would wait for a response.
    pub(super) fn release_ports(&mut self) {
        self.reserved.clear();
    }

    pub(super) fn runs(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None)))
    }

    pub(super) async fn start(&mut self, links: &Links) -> Result<()> {
        if !self.runs() {
            self.relay.shutdown().await;
            let listener = tokio::net::TcpListener::bind(self.relay_address).await?;
            self.relay.spawn(relay(listener, self.peer_address, self.position, links.clone()));
            let log =
                File::options().create(true).append(true).open(self.dir.with_extension("log"))?;
            self.process = Some(self.command.stderr(log).spawn().context("starting a member")?);
        }
        Ok(())
    }

    pub(super) fn stop(&mut self, signal: Signal) -> Result<()> {
        if signal == Signal::SIGKILL {
            // The others must find the port closed, as without a relay.
            self.relay.abort_all();
        }
        if self.runs()
            && let Some(mut process) = self.process.take()
        {
            // `wait` would close it, which ends the member at once.
            let _input = process.stdin.take();
            kill(Pid::from_raw(process.id().cast_signed()), signal)?;
            block_in_place(|| process.wait())?;
        }
        self.relay.abort_all();
        Ok(())
    }

    pub(super) fn last_log_lines(&self) -> String {
        let log = fs::read_to_string(self.dir.with_extension("log")).unwrap_or_default();
        let lines = Vec::from_iter(log.lines());
        lines[lines.len().saturating_sub(LOG_LINES)..].join("\n")
    }

    /// Overwrites `value` in the store's files, and waits until the member has repaired it.
    pub(super) async fn damage(&mut self, value: &[u8]) -> Result<String> {
        ensure!(self.runs(), "{} does not run", self.name);
        let repairs = async || {
            let facts: FactsResponse =
                self.client.call("/quoratepb.Doctor/Facts", &FactsRequest::default()).await?;
            anyhow::Ok(facts.repairs)
        };
        let before = repairs().await?;
        let found = fs::read_dir(self.dir.join("member/store"))?.flatten().find_map(|entry| {
            let offset = fs::read(entry.path())
                .ok()?
                .windows(value.len())
                .rposition(|bytes| bytes == value)?;
            Some((entry, offset))
        });
        let (file, offset) = found.context("the store's files have no writes yet: try again")?;
        File::options()
            .write(true)
            .open(file.path())?
            .write_all_at(&vec![0; value.len()], offset as u64)?;
        let damage = format!(
            "{} bytes in {} of {} were overwritten",
            value.len(),
            file.file_name().display(),
            self.name
        );
        for _ in 0..REPAIR_CHECKS {
            // This reads all values. Otherwise, the member would find the damage with its daily check.
            drop(self.client.hash_kv(0).await);
            if repairs().await.is_ok_and(|count| count != before) {
                return Ok(format!(
                    "{damage}. The member has found and repaired them: see `log {}`.",
                    self.name
                ));
            }
        }
        bail!("{damage}. The member has not repaired them yet: see `log {}`", self.name)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        drop(self.stop(Signal::SIGKILL));
    }
}
