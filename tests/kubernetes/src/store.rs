//! The three members below the API server. They share the certificates of one node, and differ in their ports.

use crate::daemon::{Daemon, output, probe};
use crate::kubeadm::Kubeadm;
use crate::wait_until;
use process::{Program, free_address};
use serde_json::Value;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

/// A cluster of Quorate or etcd with kubeadm's flags. Its members have the numbers in [`Store::MEMBERS`].
pub struct Store {
    members: [Member; 3],
    flags: Vec<String>,
    kubeadm: Arc<Kubeadm>,
}

struct Member {
    program: Program,
    process: Option<Daemon>,
    data_dir: PathBuf,
    client_url: String,
    peer_url: String,
    metrics: SocketAddr,
}

impl Store {
    /// The numbers of the members.
    pub const MEMBERS: [usize; 3] = [0, 1, 2];

    pub(crate) fn new(kubeadm: Arc<Kubeadm>, program: &Program, flags: &[&str]) -> Self {
        let members = Self::MEMBERS.map(|number| Member {
            program: program.clone(),
            process: None,
            data_dir: kubeadm.path(&format!("m{number}")),
            client_url: format!("https://{}", free_address()),
            peer_url: format!("https://{}", free_address()),
            metrics: free_address(),
        });
        Self { members, flags: flags.iter().map(ToString::to_string).collect(), kubeadm }
    }

    /// Returns the client URLs of all members.
    #[must_use]
    pub fn endpoints(&self) -> [&str; 3] {
        self.members.each_ref().map(|member| &*member.client_url)
    }

    /// Returns the process ids of the running members.
    pub fn process_ids(&self) -> impl Iterator<Item = u32> {
        self.members.iter().flat_map(|member| &member.process).map(Daemon::id)
    }

    /// Returns the flags that the server and a restore have in common.
    fn identity_flags(&self, number: usize) -> Vec<String> {
        let cluster = Self::MEMBERS.map(|peer| format!("m{peer}={}", self.members[peer].peer_url));
        let member = &self.members[number];
        vec![
            format!("--name=m{number}"),
            format!("--data-dir={}", member.data_dir.display()),
            format!("--initial-cluster={}", cluster.join(",")),
            format!("--initial-advertise-peer-urls={}", member.peer_url),
        ]
    }

    /// Starts the stopped members, and waits until all members are ready.
    pub async fn start(&mut self) {
        Self::MEMBERS.into_iter().for_each(|number| self.spawn(number, None));
        let is_ready = |member: &mut Member| {
            assert_eq!(member.process.as_mut().and_then(Daemon::exit_status), None);
            probe(member.metrics, "/readyz", Duration::from_secs(5))
        };
        wait_until("the members are ready", async || self.members.iter_mut().all(is_ready)).await;
    }

    fn spawn(&mut self, number: usize, flag: Option<&str>) {
        let mut flags = [self.identity_flags(number), self.flags.clone()].concat();
        let member = &mut self.members[number];
        flags.extend([
            format!("--listen-peer-urls={}", member.peer_url),
            format!("--listen-client-urls={}", member.client_url),
            format!("--advertise-client-urls={}", member.client_url),
            format!("--listen-metrics-urls=http://{}", member.metrics),
        ]);
        flags.extend(flag.map(str::to_owned));
        member.process.get_or_insert_with(|| {
            self.kubeadm.start(&member.program.path, "etcd", &flags, &format!("m{number}"))
        });
    }

    /// Kills all members, and starts one with `--force-new-cluster`.
    pub fn continue_alone(&mut self, number: usize) {
        Self::MEMBERS.into_iter().for_each(|number| self.kill(number));
        self.spawn(number, Some("--force-new-cluster"));
    }

    /// Stops a member with SIGTERM.
    pub async fn stop(&mut self, number: usize) {
        self.members[number].process.take().expect("the member runs").terminate().await;
    }

    /// Stops a member with SIGKILL.
    pub fn kill(&mut self, number: usize) {
        self.members[number].process = None;
    }

    /// Returns a command for `etcdctl` or `etcdutl` of a member's program.
    fn tool(&self, number: usize, name: &str) -> Command {
        let program = &self.members[number].program;
        let path = if program.release().is_none() {
            program.path.clone()
        } else {
            program.path.with_file_name(name)
        };
        let mut command = Command::new(path);
        command.arg0(name).env_clear().envs(process::coverage_variable());
        command
    }

    /// Returns a command for `etcdctl` that connects to a member.
    #[must_use]
    pub fn etcdctl(&self, number: usize) -> Command {
        let mut command = self.tool(number, "etcdctl");
        command.args(["--dial-timeout=1m", "--command-timeout=1m"]);
        command.args(["--endpoints", &self.members[number].client_url]);
        command.arg("--cacert").arg(self.kubeadm.pki("etcd/ca.crt"));
        command.arg("--cert").arg(self.kubeadm.pki("etcd/healthcheck-client.crt"));
        command.arg("--key").arg(self.kubeadm.pki("etcd/healthcheck-client.key"));
        command
    }

    /// Runs `etcdctl`, and returns its output as JSON, or null if it fails.
    #[must_use]
    pub fn query(&self, number: usize, args: &[&str]) -> Value {
        let ended = self.etcdctl(number).args(args).arg("--write-out=json").output();
        serde_json::from_slice(&ended.expect("etcdctl starts").stdout).unwrap_or_default()
    }

    /// Returns the number of the leader. All members must run.
    pub async fn leader(&self) -> usize {
        let is_leader = |number: &usize| {
            let status = &self.query(*number, &["endpoint", "status"])[0]["Status"];
            status["leader"].is_number() && status["leader"] == status["header"]["member_id"]
        };
        let mut leader = None;
        wait_until("there is a leader", async || {
            leader = Self::MEMBERS.into_iter().find(is_leader);
            leader.is_some()
        })
        .await;
        leader.expect("the wait has ended")
    }

    /// Waits until all members have the same hash. A compaction between the requests makes them differ.
    pub async fn wait_for_equal_hashes(&self) {
        wait_until("the members have the same hash", async || {
            let revision = format!("--rev={}", self.query(0, &["get", "/"])["header"]["revision"]);
            let hashes = Self::MEMBERS.map(|number| {
                self.query(number, &["endpoint", "hashkv", &revision])[0]["HashKV"]["hash"].as_u64()
            });
            hashes[0].is_some() && hashes == [hashes[0]; 3]
        })
        .await;
    }

    /// Saves a backup, and returns its path.
    #[must_use]
    pub fn back_up(&self, name: &str) -> PathBuf {
        let backup = self.kubeadm.path(name);
        output(self.etcdctl(0).args(["snapshot", "save"]).arg(&backup));
        backup
    }

    /// Replaces the data of all members by a backup, with the flags that Kubernetes names for etcd.
    pub async fn restore(&mut self, backup: &Path) {
        self.restore_with(
            "etcdutl",
            &[
                "snapshot",
                "restore",
                &backup.to_string_lossy(),
                "--bump-revision=1000000000",
                "--mark-compacted",
            ],
        )
        .await;
    }

    /// Replaces the data of all members with this command.
    pub async fn restore_with(&mut self, tool: &str, args: &[&str]) {
        Self::MEMBERS.into_iter().for_each(|number| self.kill(number));
        for number in Self::MEMBERS {
            std::fs::remove_dir_all(&self.members[number].data_dir).expect("the member has data");
            output(self.tool(number, tool).args(args).args(self.identity_flags(number)));
        }
        self.start().await;
    }
}
