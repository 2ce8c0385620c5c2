//! A single run: three members with new data behind relays, with delayed syncs.

use super::cells::{Cell, Load};
use super::relay::Relay;
use crate::comparison::cluster::{Cluster, etcdctl};
use crate::comparison::programs::{Program, Programs, flags, initial_cluster};
use crate::comparison::run::{empty_folder, run_successfully};
use crate::comparison::server::{Addresses, Server, Starting, unused_address};
use crate::comparison::slow::{self, SlowDisk, pause_until};
use anyhow::{Result, anyhow, ensure};
use serde_json::Value;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const MEMBERS: usize = 3;
const LEADER: usize = 0;
const FOLLOWER: usize = 1;

/// The field of the output that is true if the member of the clients has succeeded a killed leader.
pub const IS_ELECTED: &str = "is_elected";

/// The time for the members to complete the work of their start and of the leadership transfer, in commits.
const SETTLING_COMMITS: u32 = 4;

/// Runs a cell on one server, and returns the output of the load generator.
pub fn once(cell: &Cell, program: &Program, programs: &Programs, seconds: u32) -> Result<Value> {
    let folder = empty_folder()?;
    let (mut cluster, mut relays) = start(cell, program, &folder)?;
    cluster.set_leadership(&etcdctl(&programs.etcd), LEADER, true)?;
    pause_until(Instant::now() + cell.commit_time() * SETTLING_COMMITS);

    let kills = cell.load == Load::KilledLeader;
    let member = cluster.0[if cell.at_leader && !kills { LEADER } else { FOLLOWER }].address();
    let file = folder.join("figures.json");
    let mut load = Command::new(&programs.load_generator);
    load.args(cell.command_line(seconds).split_whitespace());
    load.arg(format!("--json={}", file.display()));
    load.arg(format!("--endpoints={member},{}", second_address(member)));
    let pids: Vec<u32> = cluster.0.iter().map(Server::pid).collect();
    let mut kill_leader = || {
        drop(relays.remove(LEADER));
        cluster.0.remove(LEADER).kill()
    };
    if kills && cell.at_leader {
        kill_leader()?;
    }
    let load = std::thread::spawn(|| run_successfully(load));
    if kills && !cell.at_leader {
        pause_until(Instant::now() + Duration::from_secs(1));
        kill_leader()?;
    }
    load.join().map_err(|_| anyhow!("the load has panicked"))??;

    let (ids, leader) = cluster.ids_and_leader(&etcdctl(&programs.etcd))?;
    let is_elected = kills && ids[FOLLOWER - 1] == leader;
    cluster.kill()?;
    for (member, pid) in pids.into_iter().enumerate() {
        let syncs = slow::read(&folder.join(format!("trace-{member}")), pid)?;
        ensure!(syncs.count() > 0, "member {member} has no delayed sync");
    }
    let mut figures: Value = serde_json::from_str(&fs::read_to_string(&file)?)?;
    figures[IS_ELECTED] = is_elected.into();
    fs::remove_dir_all(&folder)?;
    Ok(figures)
}

/// Returns the address of a member for clients that should have another address than those at `first`.
fn second_address(first: SocketAddr) -> String {
    format!("[::1]:{}", first.port())
}

fn start(cell: &Cell, program: &Program, folder: &Path) -> Result<(Cluster, Vec<Relay>)> {
    let advertised: Vec<Addresses> =
        (0..MEMBERS).map(|_| Addresses::free()).collect::<Result<_>>()?;
    let name = |member: usize| format!("m{member}");
    let peers = initial_cluster((0..MEMBERS).map(|member| (name(member), advertised[member].peer)));
    let (mut starting, mut relays) = (Vec::new(), Vec::new());
    for (member, Addresses { client, peer }) in advertised.iter().copied().enumerate() {
        let behind_relay = unused_address()?;
        relays.push(Relay::start(peer, behind_relay, cell.surroundings.round_trip)?);
        let data = folder.join(format!("data-{member}"));
        let mut flags = flags(&name(member), &client.to_string(), &peer.to_string(), &peers, &data);
        flags.retain(|flag| !flag.starts_with("--listen-"));
        flags.push(format!(
            "--listen-client-urls=http://{client},http://{}",
            second_address(client)
        ));
        flags.push(format!("--listen-peer-urls=http://{behind_relay}"));
        let disk = SlowDisk {
            delay: cell.surroundings.sync,
            trace: &folder.join(format!("trace-{member}")),
        };
        starting.push(Server::start(program, client, &flags, Some(disk))?);
    }
    Ok((Cluster(starting.into_iter().map(Starting::ready).collect::<Result<_>>()?), relays))
}
