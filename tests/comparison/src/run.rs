//! A single run: starts a server with new data, prepares it, and runs the load generator.

use crate::cluster::{self, block_on, empty_folder, list_flag};
use crate::consistent_lists;
use crate::failover;
use crate::production::{ENABLE_USERS, Tls};
use crate::programs::Programs;
use crate::results;
use crate::rows::{Row, ServerSetup, WARMUP_SECONDS};
use crate::slow;
use crate::steal_time::CpuTicks;
use anyhow::{Context as _, Result, ensure};
use process::{Cluster, Program, Server};
use runner::shell;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

/// Runs a row on one server, and returns the output of the load generator.
pub fn once(
    row: &Row,
    program: &Program,
    programs: &Programs,
    seconds: u32,
    rate: Option<f64>,
) -> Result<Value> {
    let folder = empty_folder()?;
    let file = folder.join("figures.json");
    let is_secure = matches!(row.server_setup, ServerSetup::Secure { .. });
    let tls = if is_secure { Tls::create(&folder)? } else { Tls::default() };
    let members = cluster::prepare(program, row.members, &tls.member_options, &folder);
    let run = Run { row, programs, rate, tls };
    let first_ticks = CpuTicks::now()?;
    let result = match row.server_setup {
        ServerSetup::Running | ServerSetup::Secure { .. } | ServerSetup::SlowDisk => {
            run.run_on_cluster(members, &file, seconds)
        }
        ServerSetup::StartedByLoad { killed } => run.run_with_start(members, &file, killed),
        ServerSetup::LostLeader(fault) => block_on(failover::measure(members, fault)),
        ServerSetup::ControlPlane => consistent_lists::measure(program, seconds),
    };
    let mut figures =
        result.with_context(|| format!("{} {} on {}", row.group, row.name, program.name))?;
    figures["stolen"] = json!(CpuTicks::now()?.steal_share_since(first_ticks));
    fs::remove_dir_all(&folder).context("removing a run's data")?;
    Ok(figures)
}

/// Checks that the delay had an effect: no put can complete before a sync.
fn check_delay(figures: &Value) -> Result<()> {
    let lowest = results::figure(figures, "/reports/1/latency_us/min")?;
    let delay = slow::DELAY.as_micros() as f64;
    ensure!(
        lowest >= delay,
        "a put took {lowest} us, although every sync is delayed by {delay} us"
    );
    Ok(())
}

struct Run<'a> {
    row: &'a Row,
    programs: &'a Programs,
    rate: Option<f64>,
    tls: Tls,
}

impl Run<'_> {
    /// Runs the load on running members.
    fn run_on_cluster(&self, mut members: Vec<Server>, file: &Path, seconds: u32) -> Result<Value> {
        let is_slow = self.row.server_setup == ServerSetup::SlowDisk;
        if is_slow {
            slow::delay_syncs(&mut members[SLOW_MEMBER], slow::DELAY)?;
        }
        let mut cluster = Cluster::start_prepared(members);
        if is_slow && self.row.members > 1 {
            block_on(cluster.transfer_leadership(SLOW_MEMBER + 1))?;
        }
        self.prepare(&cluster)?;
        let mut additional = vec![format!("--json={}", file.display())];
        if !self.row.load.contains("--total") {
            additional.push(format!("--seconds={seconds}"));
            additional.push(format!("--warmup={WARMUP_SECONDS}"));
        }
        additional.extend(self.rate.map(|rate| format!("--rate={rate}")));
        self.load(&cluster, self.row.load, &additional)?;
        ensure!(cluster.members.iter_mut().all(Server::runs), "a member has exited");
        let figures = serde_json::from_slice(&fs::read(file)?)?;
        if is_slow {
            slow::kill(&mut cluster.members[SLOW_MEMBER])?;
            if self.row.members == 1 {
                check_delay(&figures)?;
            }
        }
        Ok(figures)
    }

    /// Lets the load generator start the server, on the data of an earlier server.
    fn run_with_start(&self, mut members: Vec<Server>, file: &Path, killed: bool) -> Result<Value> {
        if self.row.prepare.is_empty() {
            // As in tests. With a fixed port, a new member first listens for former peers.
            members[0].set_peer_address(([127, 0, 0, 1], 0).into());
        } else {
            let cluster = Cluster::start_prepared(members);
            self.prepare(&cluster)?;
            members = cluster.members;
            members.iter_mut().for_each(if killed { Server::kill } else { Server::stop });
        }
        let server = members[0].command();
        let mut command = Command::new(&self.programs.load_generator);
        command.args(self.row.load.split_whitespace());
        command.arg(format!("--json={}", file.display()));
        command.arg(format!("--endpoints={}", members[0].client_address()));
        command.arg("--").arg(server.get_program()).args(server.get_args());
        run_successfully(command)?;
        Ok(serde_json::from_slice(&fs::read(file)?)?)
    }

    fn prepare(&self, cluster: &Cluster) -> Result<()> {
        if self.row.server_setup == (ServerSetup::Secure { has_users: true }) {
            for command in ENABLE_USERS {
                let mut etcdctl = Command::new(self.programs.etcd.path.with_file_name("etcdctl"));
                etcdctl.args(command.split(' ')).args(&self.tls.client_flags);
                etcdctl.arg(list_flag("endpoints", cluster, Server::client_address));
                run_successfully(etcdctl)?;
            }
        }
        for load in self.row.prepare {
            self.load(cluster, load, &[]).with_context(|| format!("preparing with {load}"))?;
        }
        Ok(())
    }

    /// Runs the load generator on a cluster, whose processes it measures.
    fn load(&self, cluster: &Cluster, load: &str, additional: &[String]) -> Result<()> {
        let mut command = Command::new(&self.programs.load_generator);
        command.args(load.split_whitespace()).args(additional).args(&self.tls.client_flags);
        command.arg(list_flag("endpoints", cluster, Server::client_address));
        command.arg(list_flag("server-pid", cluster, Server::pid));
        run_successfully(command)
    }
}

/// The member whose syncs can be delayed.
const SLOW_MEMBER: usize = 0;

pub fn run_successfully(mut command: Command) -> Result<()> {
    command.stdin(Stdio::null());
    let output = command.output().with_context(|| shell::show(&command))?;
    let (text, errors) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{}: {errors}{text}", shell::show(&command));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_put_faster_than_the_delay_is_an_error() {
        let figures = |least: u64| json!({"reports": [{}, {"latency_us": {"min": least}}]});
        assert!(check_delay(&figures(120_000)).is_ok());
        assert!(check_delay(&figures(119_999)).is_err());
    }
}
