//! A single run: starts a server with new data, prepares it, and runs the load generator.

use super::cluster::{Cluster, SlowMember, etcdctl, member_flags};
use super::production::{ENABLE_USERS, Tls};
use super::programs::{Program, Programs};
use super::results;
use super::rows::{Row, ServerSetup, WARMUP_SECONDS};
use super::server::Addresses;
use super::slow::{self, SyncCounts};
use super::steal_time::CpuTicks;
use crate::{root, shell};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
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
    let addresses = (0..row.members).map(|_| Addresses::free()).collect::<Result<_>>()?;
    let is_secure = matches!(row.server_setup, ServerSetup::Secure { .. });
    let tls = if is_secure { Tls::create(&folder)? } else { Tls::default() };
    let run = Run { row, program, programs, addresses, rate, tls };
    let first_ticks = CpuTicks::now()?;
    let result = match row.server_setup {
        ServerSetup::Running | ServerSetup::Secure { .. } => {
            run.run_on_cluster(&folder, &file, seconds, None)
        }
        ServerSetup::SlowDisk { leads } => run.run_on_cluster(&folder, &file, seconds, Some(leads)),
        ServerSetup::StartedByLoad { killed } => run.run_with_start(&folder, &file, killed),
    };
    let syncs =
        result.with_context(|| format!("{} {} on {}", row.group, row.name, program.name))?;
    let mut figures: Value = serde_json::from_str(&fs::read_to_string(&file)?)?;
    figures["stolen"] = json!(CpuTicks::now()?.steal_share_since(first_ticks));
    if let Some(syncs) = syncs {
        figures["slow_disk"] = json!({"delayed": syncs.count(), "calls": syncs.0});
        if row.members == 1 {
            check_delay(&figures)?;
        }
    }
    fs::remove_dir_all(&folder).context("removing a run's data")?;
    Ok(figures)
}

/// Returns the folder for the data of a run.
pub fn empty_folder() -> Result<PathBuf> {
    let folder = root().join("target/beside-run");
    if folder.exists() {
        fs::remove_dir_all(&folder).context("removing an earlier run's data")?;
    }
    fs::create_dir_all(&folder)?;
    Ok(folder)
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
    program: &'a Program,
    programs: &'a Programs,
    addresses: Vec<Addresses>,
    rate: Option<f64>,
    tls: Tls,
}

impl Run<'_> {
    /// Runs the load on running members. If `slow_leads` is set, the syncs of the first member are delayed and their
    /// counts are returned. The member is then the leader if `slow_leads` is true, and otherwise a follower.
    fn run_on_cluster(
        &self,
        folder: &Path,
        file: &Path,
        seconds: u32,
        slow_leads: Option<bool>,
    ) -> Result<Option<SyncCounts>> {
        let trace = folder.join("trace");
        let slow_member = slow_leads.map(|_| SlowMember { member: SLOW_MEMBER, trace: &trace });
        let mut cluster =
            Cluster::start(self.program, folder, &self.addresses, slow_member, &self.tls)?;
        if let Some(leads) = slow_leads.filter(|_| self.addresses.len() > 1) {
            cluster.set_leadership(&etcdctl(&self.programs.etcd), SLOW_MEMBER, leads)?;
        }
        self.prepare(&cluster)?;
        let mut additional = vec![format!("--json={}", file.display())];
        if !self.row.load.contains("--total") {
            additional.push(format!("--seconds={seconds}"));
            additional.push(format!("--warmup={WARMUP_SECONDS}"));
        }
        additional.extend(self.rate.map(|rate| format!("--rate={rate}")));
        self.load(&cluster, self.row.load, &additional)?;
        let pid = cluster.pid(SLOW_MEMBER);
        cluster.kill()?;
        slow_member.map(|slow| slow::read(slow.trace, pid)).transpose()
    }

    /// Lets the load generator start the server, on the data of an earlier server.
    fn run_with_start(
        &self,
        folder: &Path,
        file: &Path,
        killed: bool,
    ) -> Result<Option<SyncCounts>> {
        if !self.row.prepare.is_empty() {
            let mut cluster =
                Cluster::start(self.program, folder, &self.addresses, None, &self.tls)?;
            self.prepare(&cluster)?;
            if killed { cluster.kill()? } else { cluster.stop()? }
        }
        let mut command = Command::new(&self.programs.load_generator);
        command.args(self.row.load.split_whitespace());
        command.arg(format!("--json={}", file.display()));
        command.arg(format!("--endpoints={}", self.addresses[0].client));
        command.arg("--").arg(&self.program.path).args(member_flags(0, &self.addresses, folder));
        run_successfully(command)?;
        Ok(None)
    }

    fn prepare(&self, cluster: &Cluster) -> Result<()> {
        if self.row.server_setup == (ServerSetup::Secure { has_users: true }) {
            for command in ENABLE_USERS {
                let words =
                    command.split(' ').chain(self.tls.client_flags.iter().map(String::as_str));
                cluster.run_etcdctl(&etcdctl(&self.programs.etcd), &words.collect::<Vec<_>>())?;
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
        command.arg(format!("--endpoints={}", cluster.endpoints()));
        command.arg(format!("--server-pid={}", cluster.pids()));
        run_successfully(command)
    }
}

/// The member whose syncs can be delayed.
const SLOW_MEMBER: usize = 0;

pub fn run_successfully(mut command: Command) -> Result<()> {
    command.stdin(Stdio::null());
    let output = command.output().context("starting the load generator")?;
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
