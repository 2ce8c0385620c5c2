//! A machine on which an installer runs a member, with the settings of a file in `fixtures/settings`.

use quorate_process::{Program, Run, free_address};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;
use testkit::certificates::Authority;
use testkit::until;

const READY: &str = "ready to serve client requests";

pub struct Node {
    pub name: String,
    pub client_url: String,
    pub peer_url: String,
    pub metrics_url: String,
    /// Flags and variables, as `name=value`.
    settings: Vec<String>,
    process: Option<Run>,
    folder: TempDir,
}

impl Node {
    /// Creates nodes with certificates of one authority, and without programs.
    pub fn create<const N: usize>(settings: &str) -> [Self; N] {
        let authority = Authority::new("ca");
        let scheme = if settings.contains("https://") { "https" } else { "http" };
        std::array::from_fn(|index| {
            let (folder, name) = (
                TempDir::new().expect("a temporary directory can be created"),
                format!("etcd{index}"),
            );
            fs::write(folder.path().join("ca.crt"), authority.pem())
                .expect("the file can be written");
            let _paths = authority.sign(&name, &["127.0.0.1"]).write(folder.path(), "server");
            let keys = ["{client}", "{peer}", "{http}", "{metrics}"];
            let addresses = BTreeMap::from(keys.map(|key| (key, free_address().to_string())));
            let mut text = settings.replace("{certs}", ".");
            for (key, address) in &addresses {
                text = text.replace(key, address);
            }
            let lines = text.lines().filter(|line| !line.starts_with('#'));
            let mut node = Self {
                name: name.clone(),
                client_url: format!("{scheme}://{}", addresses["{client}"]),
                peer_url: format!("{scheme}://{}", addresses["{peer}"]),
                metrics_url: format!("http://{}", addresses["{metrics}"]),
                settings: lines.map(str::to_owned).collect(),
                process: None,
                folder,
            };
            node.set(if text.contains("ETCD_NAME=") { "ETCD_NAME" } else { "--name" }, &name);
            node
        })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Installs `server` as `etcd`, and the `etcdctl` and `etcdutl` of `tools`.
    pub fn install(&self, server: &Program, tools: &Program) {
        for (name, program) in [("etcd", server), ("etcdctl", tools), ("etcdutl", tools)] {
            let path = fs::canonicalize(&program.path).expect("the program exists");
            let path = if program.is_quorate() { path } else { path.with_file_name(name) };
            if self.path(name).exists() {
                fs::remove_file(self.path(name)).expect("the link can be removed");
            }
            symlink(path, self.path(name)).expect("the link can be created");
        }
    }

    /// Sets a flag or a variable for the next start.
    pub fn set(&mut self, name: &str, value: &str) {
        self.unset(name);
        self.settings.push(format!("{name}={value}"));
    }

    pub fn unset(&mut self, name: &str) {
        self.settings.retain(|line| line.split('=').next() != Some(name));
    }

    /// Starts the member without waiting.
    pub fn spawn(&mut self) {
        let (flags, variables): (Vec<_>, Vec<_>) =
            self.settings.iter().cloned().partition(|line| line.starts_with("--"));
        let variables: Vec<_> = variables.iter().filter_map(|line| line.split_once('=')).collect();
        let program = self.path("etcd");
        self.process = Some(Run::start_by_name(&program, self.folder.path(), &flags, &variables));
    }

    pub fn wait_ready(&mut self) {
        let process = self.process.as_mut().expect("the member was started");
        assert!(process.wait_for(READY).is_some(), "{}", process.output.join("\n"));
    }

    pub fn start(&mut self) {
        self.spawn();
        self.wait_ready();
    }

    /// Waits until the member exits. Returns true if it reports success.
    pub fn wait_for_exit(&mut self) -> bool {
        self.process.take().expect("the member was started").wait().success()
    }

    pub fn stop(&mut self) {
        self.process.as_ref().expect("the member was started").terminate();
        self.wait_for_exit();
    }

    /// Kills the member, and deletes its data.
    pub fn wipe(&mut self) {
        self.process = None;
        fs::remove_dir_all(self.path("data")).expect("the data can be deleted");
    }

    /// Runs a shell command, in which `etcdctl` connects to this member. Returns the standard output, or the standard
    /// error after a failure.
    pub fn try_run(&self, line: &str) -> Result<String, String> {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("PATH=$PWD:$PATH; {line}")]).current_dir(self.folder.path());
        shell.env("ETCDCTL_ENDPOINTS", &self.client_url).env("ETCDCTL_API", "3");
        shell.env("ETCDCTL_DIAL_TIMEOUT", "30s").env("ETCDCTL_COMMAND_TIMEOUT", "30s");
        if self.client_url.starts_with("https") {
            shell.env("ETCDCTL_CACERT", "ca.crt");
            shell.env("ETCDCTL_CERT", "server.crt").env("ETCDCTL_KEY", "server.key");
        }
        let output = shell.output().expect("the shell starts");
        let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    pub fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|error| panic!("{}: {line}: {error}", self.name))
    }

    /// Repeats a command until it succeeds, as the installers do with health checks and changes of members.
    pub fn retry(&self, line: &str) -> String {
        until(&format!("`{line}` succeeds on {}", self.name), || self.try_run(line))
    }

    pub fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.retry(&format!("etcdctl -w json {arguments}")))
            .expect("the output is JSON")
    }

    pub fn status(&self) -> Value {
        self.json("endpoint status")[0]["Status"].take()
    }

    pub fn members(&self) -> Vec<Value> {
        serde_json::from_value(self.json("member list")["members"].take())
            .expect("the members are a list")
    }

    /// Returns the id that this member's list has for the peer URL of `node`, in the form that commands accept.
    pub fn id_of(&self, node: &Self) -> String {
        let members = self.members();
        let member = members.iter().find(|member| member["peerURLs"][0] == node.peer_url);
        format!(
            "{:x}",
            member.expect("the node is a member")["ID"].as_u64().expect("the id is a number")
        )
    }

    pub fn is_leader(&self) -> bool {
        let status = self.status();
        status["leader"] == status["header"]["member_id"]
    }

    /// Waits until a request for the URL succeeds.
    pub fn probe(&self, url: &str) {
        let tls = "--cacert ca.crt --cert server.crt --key server.key";
        self.retry(&format!("curl -fsS --noproxy '*' --max-time 30 {tls} {url}"));
    }
}

/// Returns the value of `--initial-cluster`.
pub fn initial_cluster(nodes: &[Node]) -> String {
    let members = nodes.iter().map(|node| format!("{}={}", node.name, node.peer_url));
    members.collect::<Vec<_>>().join(",")
}
