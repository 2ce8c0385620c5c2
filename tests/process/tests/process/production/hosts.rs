//! Runs the commands that `prepare` prints. The disk of a host is a folder with its address as the name.

use super::{DOCTOR, QUORATE, Site};
use quorate_process::{TIMEOUT, WORKERS_VARIABLE, draw_workers};
use std::collections::BTreeMap;
use std::time::Instant;

const SSH: &str =
    r#"ssh() { mkdir -p $1; (cd $1; shift 2; "$@"); }; systemctl() { echo restarting; }"#;
pub const PREPARE: &str = "quorateutl prepare cluster";
pub const RECOVER: &str = "quorateutl recover cluster --private-key-file backup.key";
pub const REHEARSE: &str = "quoratectl rehearse --private-key-file backup.key";

pub struct Hosts {
    pub site: Site,
    /// The place in `Site::members` of each host's process, by the last part of its address.
    processes: BTreeMap<u8, usize>,
    /// Determines the numbers of workers.
    seed: u64,
}

pub fn list(hosts: &[u8]) -> String {
    hosts.iter().map(|host| format!(" m{host}=$NET.{host}")).collect()
}

impl Hosts {
    pub fn new(site: Site, seed: u64) -> Self {
        Self { site, processes: BTreeMap::new(), seed }
    }

    /// Starts a cluster with an encrypted backup.
    pub fn first_day(hosts: &[u8]) -> Self {
        let all = Self::start(testkit::first_seed(), &list(hosts), |_| true);
        all.wait_until_well(hosts.len());
        all
    }

    pub fn start(seed: u64, members: &str, exists: impl Fn(u8) -> bool) -> Self {
        let mut all = Self::new(Site::new(), seed);
        let printed = all.site.run(&format!(
            "quorate backup keygen backup.key >backup.pub
             {PREPARE} {members} --config-dir . --data-dir data --backup-to $PWD/mount/backup --backup-public-key-file backup.pub"
        ));
        all.install(&printed, exists);
        all
    }

    pub fn wait_until_well(&self, voters: usize) {
        self.site.wait_for(DOCTOR, &format!("is well. {voters} of {voters}"));
    }

    pub fn process_id(&self, host: u8) -> u32 {
        self.site.members[self.processes[&host]].id()
    }

    pub fn has_exited(&mut self, host: u8) -> bool {
        let process = &mut self.site.members[self.processes[&host]];
        process.try_wait().expect("the process is ours").is_some()
    }

    pub fn stop(&mut self, host: u8) {
        if let Some(place) = self.processes.remove(&host) {
            let process = &mut self.site.members[place];
            process.kill().and_then(|()| process.wait()).expect("the process is ours");
        }
    }

    pub fn stop_all_but(&mut self, kept: &[u8]) {
        let others =
            Vec::from_iter(self.processes.keys().copied().filter(|host| !kept.contains(host)));
        others.into_iter().for_each(|host| self.stop(host));
    }

    pub fn lose(&mut self, hosts: &[u8]) {
        hosts.iter().for_each(|host| self.stop(*host));
        self.site.run(&String::from_iter(hosts.iter().map(|host| format!("rm -r $NET.{host}\n"))));
    }

    pub fn restart(&mut self, host: u8) {
        self.stop(host);
        self.processes.insert(host, self.site.members.len());
        self.site.run(&format!(": >$NET.{host}/log"));
        let workers = draw_workers(self.seed, &host.to_string(), self.site.members.len() as u64);
        let mut shell = self.site.shell(&format!("cd $NET.{host}; exec {QUORATE} 2>log"));
        let process = shell.env(WORKERS_VARIABLE, workers.to_string()).spawn();
        self.site.members.push(process.expect("the shell starts"));
    }

    pub fn wait_for_log(&self, host: u8, text: &str) {
        self.site.wait_for(&format!("cat $NET.{host}/log"), text);
    }

    pub fn remove(&self, host: u8) {
        self.site.wait_for(&format!("quoratectl member remove $(quoratectl member list | grep ' m{host},' | cut -d , -f 1)"), "removed from");
    }

    /// Runs a script, and the commands that it prints.
    pub fn follow(&mut self, script: &str) {
        self.install(&self.site.run(script), |_| true);
    }

    /// Runs the printed lines, and repeats those that were refused.
    pub fn install(&mut self, printed: &str, is_selected: impl Fn(u8) -> bool) {
        let mut refused = self.try_install(printed, is_selected);
        let started = Instant::now();
        while !refused.is_empty() {
            assert!(started.elapsed() < TIMEOUT, "{refused}");
            refused = self.try_install(&refused, |_| true);
        }
    }

    /// Runs each printed line once. Returns those that were refused, with their output.
    pub fn try_install(&mut self, printed: &str, is_selected: impl Fn(u8) -> bool) -> String {
        let mut refused = String::new();
        for line in printed.lines() {
            let rest = line.split_once(&format!(" ssh {}.", self.site.network));
            let host = rest.and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
            let Some(host) = host.filter(|host| is_selected(*host)) else { continue };
            match self.site.attempt(&format!("set -o pipefail; {SSH}; {line}")) {
                Ok(output) if output.contains("restarting") => self.restart(host),
                Err(output) if !output.contains("needs no restart") => {
                    refused += &format!("{line}\n{output}")
                }
                _ => {}
            }
        }
        refused
    }

    /// Like [`Hosts::follow`], for a command that may be refused. Returns the refusals.
    pub fn try_follow(&mut self, script: &str) -> String {
        self.site
            .attempt(script)
            .map_or_else(|refusal| refusal, |printed| self.try_install(&printed, |_| true))
    }
}
