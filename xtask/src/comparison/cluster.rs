//! The members of a cluster, each a process on this machine. Most clusters have one member.

use super::production::Tls;
use super::programs::{Program, flags, initial_cluster};
use super::server::{Addresses, Server, Starting};
use super::slow::{DELAY, SlowDisk};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A cluster of running members.
#[derive(Debug)]
pub struct Cluster(pub Vec<Server>);

/// A member whose syncs are delayed.
#[derive(Clone, Copy, Debug)]
pub struct SlowMember<'a> {
    pub member: usize,
    /// The file to which strace writes the syncs.
    pub trace: &'a Path,
}

impl Cluster {
    /// Starts a member for each address, and waits until all are ready.
    pub fn start(
        program: &Program,
        folder: &Path,
        addresses: &[Addresses],
        slow: Option<SlowMember<'_>>,
        tls: &Tls,
    ) -> Result<Self> {
        let start = |(member, own_addresses): (usize, &Addresses)| {
            let slow = slow.filter(|slow| slow.member == member);
            Server::start(
                program,
                own_addresses.client,
                &tls.secure(member_flags(member, addresses, folder)),
                slow.map(|slow| SlowDisk { delay: DELAY, trace: slow.trace }),
            )
        };
        let started: Vec<Starting> =
            addresses.iter().enumerate().map(start).collect::<Result<_>>()?;
        Ok(Self(started.into_iter().map(Starting::ready).collect::<Result<_>>()?))
    }

    /// Returns the client addresses of the members, separated by commas.
    pub fn endpoints(&self) -> String {
        join(self.0.iter().map(Server::address))
    }

    /// Returns the process ids of the members, separated by commas.
    pub fn pids(&self) -> String {
        join(self.0.iter().map(Server::pid))
    }

    pub fn pid(&self, member: usize) -> u32 {
        self.0[member].pid()
    }

    /// Stops all members with SIGTERM, and waits for their exit.
    pub fn stop(&mut self) -> Result<()> {
        self.0.iter_mut().try_for_each(Server::stop)
    }

    /// Kills all members. Returns an error if a member had already exited.
    pub fn kill(&mut self) -> Result<()> {
        self.0.iter_mut().try_for_each(Server::kill)
    }

    /// Makes a member the leader, or another member if `leads` is false.
    pub fn set_leadership(&self, etcdctl: &Path, member: usize, leads: bool) -> Result<()> {
        let (ids, leader) = self.ids_and_leader(etcdctl)?;
        if (ids[member] == leader) != leads {
            let new_leader = ids[if leads { member } else { (member + 1) % ids.len() }];
            self.run_etcdctl(etcdctl, &["move-leader", &format!("{new_leader:x}")])?;
        }
        Ok(())
    }

    /// Returns the id of each member, and that of the leader.
    pub fn ids_and_leader(&self, etcdctl: &Path) -> Result<(Vec<u64>, u64)> {
        let status = self.run_etcdctl(etcdctl, &["endpoint", "status", "-w", "json"])?;
        let status: Value = serde_json::from_slice(&status)?;
        let number = |member: usize, field: &str| {
            let number =
                status.pointer(&format!("/{member}/Status/{field}")).and_then(Value::as_u64);
            number.with_context(|| format!("the status has no {field}"))
        };
        let ids = (0..self.0.len()).map(|member| number(member, "header/member_id"));
        Ok((ids.collect::<Result<_>>()?, number(0, "leader")?))
    }

    pub fn run_etcdctl(&self, etcdctl: &Path, arguments: &[&str]) -> Result<Vec<u8>> {
        let mut command = Command::new(etcdctl);
        command.arg(format!("--endpoints={}", self.endpoints())).args(arguments);
        let output = command.stdin(Stdio::null()).output();
        let output = output.with_context(|| format!("running {}", etcdctl.display()))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "etcdctl {}: {errors}", arguments.join(" "));
        Ok(output.stdout)
    }
}

/// Returns the path of etcdctl, which is in the directory of a real etcd.
pub fn etcdctl(etcd: &Program) -> PathBuf {
    etcd.path.with_file_name("etcdctl")
}

/// Returns the flags of a member, whose data directory is in `folder`.
pub fn member_flags(member: usize, addresses: &[Addresses], folder: &Path) -> Vec<String> {
    let name = |member: usize| format!("m{member}");
    let peers =
        addresses.iter().enumerate().map(|(member, addresses)| (name(member), addresses.peer));
    let Addresses { client, peer } = addresses[member];
    let (client, peer) = (client.to_string(), peer.to_string());
    let data = folder.join(format!("data-{member}"));
    flags(&name(member), &client, &peer, &initial_cluster(peers), &data)
}

fn join(items: impl Iterator<Item = impl ToString>) -> String {
    items.map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}
