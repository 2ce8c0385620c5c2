//! A single run: three members with new data behind relays, with delayed syncs.

use super::cells::{Cell, Load};
use super::relay::Relay;
use crate::cluster::{self, block_on, empty_folder};
use crate::programs::Programs;
use crate::run::run_successfully;
use crate::slow::{self, pause_until};
use anyhow::{Result, anyhow};
use process::{Cluster, Options, Program, free_address};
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
    block_on(cluster.transfer_leadership(LEADER))?;
    pause_until(Instant::now() + cell.commit_time() * SETTLING_COMMITS);

    let kills = cell.load == Load::KilledLeader;
    let member =
        cluster.members[if cell.at_leader && !kills { LEADER } else { FOLLOWER }].client_address();
    let file = folder.join("figures.json");
    let mut load = Command::new(&programs.load_generator);
    load.args(cell.command_line(seconds).split_whitespace());
    load.arg(format!("--json={}", file.display()));
    load.arg(format!("--endpoints={member},{}", second_address(member)));
    let mut kill_leader = || {
        drop(relays.remove(LEADER));
        cluster.members.remove(LEADER).kill();
    };
    if kills && cell.at_leader {
        kill_leader();
    }
    let load = std::thread::spawn(|| run_successfully(load));
    if kills && !cell.at_leader {
        pause_until(Instant::now() + Duration::from_secs(1));
        kill_leader();
    }
    load.join().map_err(|_| anyhow!("the load has panicked"))??;

    let is_elected = kills && block_on(cluster.leader())? == FOLLOWER - 1;
    cluster.members.iter_mut().try_for_each(slow::kill)?;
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
    let mut members = cluster::prepare(program, MEMBERS, &Options::default(), folder);
    let mut relays = Vec::new();
    for member in &mut members {
        let (advertised, client) = (free_address(), member.client_address());
        relays.push(Relay::start(advertised, member.peer_address(), cell.surroundings.round_trip)?);
        member.set_advertised_peer_url(format!("http://{advertised}"));
        member.add_flag(&format!(
            "--listen-client-urls=http://{client},http://{}",
            second_address(client)
        ));
        slow::delay_syncs(member, cell.surroundings.sync)?;
    }
    Ok((Cluster::start_prepared(members), relays))
}
