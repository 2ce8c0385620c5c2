//! Runs `quoratectl deploy`, and the members that it starts. The disk of a host is a folder with its address as the name.

use super::{DOCTOR, QUORATE, Site};
use quorate_process::{TIMEOUT, WORKERS_VARIABLE, draw_workers};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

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

#[derive(Debug)]
pub struct Deployed {
    pub has_succeeded: bool,
    pub output: String,
    /// The hosts whose members it has started or restarted, in this order.
    pub restarts: Vec<u8>,
}

#[track_caller]
pub fn assert_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?} in: {text}");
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
            "{PREPARE} {members} --config-dir . --data-dir data --backup-to $PWD/mount/backup --backup-key-file backup.key
             cp cluster/admin/backup.pub ."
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
        let mut shell = self.site.shell(&format!("cd $NET.{host}; exec $OLDPWD/{QUORATE} 2>log"));
        let process = shell.env(WORKERS_VARIABLE, workers.to_string()).spawn();
        self.site.members.push(process.expect("the shell starts"));
        self.site.run(&format!("echo {} >$NET.{host}/process", self.process_id(host)));
    }

    pub fn wait_for_log(&self, host: u8, text: &str) {
        self.site.wait_for(&format!("cat $NET.{host}/log"), text);
    }

    pub fn remove(&self, host: u8) {
        self.site.wait_for(&format!("quoratectl member remove $(quoratectl member list | grep ' m{host},' | cut -d , -f 1)"), "removed from");
    }

    /// Runs `quoratectl deploy`, and does the work of systemd meanwhile.
    #[expect(clippy::disallowed_methods, reason = "the requests are files")]
    pub fn deploy(&mut self, arguments: &str) -> Deployed {
        let script =
            format!("exec quoratectl deploy --start-timeout 90s {arguments} >deployed 2>&1");
        let mut deploy = self.site.shell(&script).spawn().expect("the shell starts");
        let mut restarts = Vec::new();
        let status = loop {
            if let Some(status) = deploy.try_wait().expect("the process is ours") {
                break status;
            }
            for host in 1..=u8::MAX {
                let request =
                    self.site.folder.path().join(format!("{}.{host}/request", self.site.network));
                if request.exists() {
                    self.restart(host);
                    restarts.push(host);
                    std::fs::remove_file(request).expect("the disk works");
                }
            }
            std::thread::sleep(Duration::from_millis(50));
        };
        Deployed {
            has_succeeded: status.success(),
            output: self.site.run("cat deployed"),
            restarts,
        }
    }

    /// Runs a script, and the deployment that it prints.
    pub fn follow(&mut self, script: &str) {
        self.install(&self.site.run(script), |_| true);
    }

    /// Runs the printed deployment for some hosts, and repeats it while it is refused.
    pub fn install(&mut self, printed: &str, is_selected: impl Fn(u8) -> bool) {
        let started = Instant::now();
        loop {
            let failure = self.try_install(printed, &is_selected);
            if failure.is_empty() {
                return;
            }
            let is_refusal = failure.contains("--force");
            assert!(is_refusal && started.elapsed() < TIMEOUT, "{failure}");
        }
    }

    /// Runs the printed deployment once. Returns its output if it fails.
    pub fn try_install(&mut self, printed: &str, is_selected: impl Fn(u8) -> bool) -> String {
        let arguments =
            printed.lines().rev().find_map(|line| line.strip_prefix("  quoratectl deploy "));
        let arguments = arguments.unwrap_or_else(|| panic!("no deployment in: {printed}"));
        let folder = arguments.split(' ').next().expect("there is a word");
        let members = self.site.run(&format!("grep ^members: {folder}/cluster.yml"));
        let names = members.split([' ', '"']).filter_map(|member| {
            let (name, address) = member.split_once('=')?;
            is_selected(address.rsplit('.').next()?.parse().ok()?).then_some(name)
        });
        let names = Vec::from_iter(names).join(" ");
        assert!(!names.is_empty(), "no host is selected in {members}");
        let deployed = self.deploy(&format!("--wait 2s {arguments} {names}"));
        if deployed.has_succeeded { String::new() } else { deployed.output }
    }

    /// Like [`Hosts::follow`], for commands that may fail. Returns the output of the one that has failed.
    pub fn try_follow(&mut self, script: &str) -> String {
        self.site
            .attempt(script)
            .map_or_else(|refusal| refusal, |printed| self.try_install(&printed, |_| true))
    }
}
