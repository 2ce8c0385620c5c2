//! Real nodes as child processes, and a real HTTP client.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;
use tempfile::TempDir;
use testkit::until;

/// Timeout of all operations. Elections take seconds on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Nodes that share a folder. Some of them may be stopped.
pub struct Cluster {
    folder: TempDir,
    urls: Vec<String>,
    nodes: Vec<Node>,
    agent: ureq::Agent,
}

struct Node {
    port: u16,
    process: Option<Child>,
}

impl Cluster {
    /// Starts nodes 1 to `count`.
    pub fn start(count: u64) -> Cluster {
        let agent = ureq::Agent::config_builder()
            .timeout_global(Some(Duration::from_secs(10)))
            .http_status_as_error(false)
            .build();
        let mut cluster = Cluster {
            folder: TempDir::new().expect("a folder"),
            urls: Vec::new(),
            nodes: Vec::new(),
            agent: agent.into(),
        };
        for _ in 0..count {
            cluster.reserve_ports();
        }
        for id in 1..=count {
            cluster.run(id, &[]);
        }
        cluster
    }

    /// Reserves the ports of the next node, without starting it. Returns its id and peer URL.
    pub fn reserve_ports(&mut self) -> (u64, String) {
        let url = format!("http://127.0.0.1:{}", free_port());
        self.urls.push(url.clone());
        self.nodes.push(Node { port: free_port(), process: None });
        (self.nodes.len() as u64, url)
    }

    /// Starts a node that is not running.
    pub fn run(&mut self, id: u64, flags: &[&str]) {
        let log = File::options().create(true).append(true).open(self.log_path(id)).expect("log");
        let node = &mut self.nodes[index_of(id)];
        assert!(node.process.is_none(), "node {id} runs already");
        let process = Command::new(env!("CARGO_BIN_EXE_raftexample"))
            .args(["--id", &id.to_string(), "--port", &node.port.to_string()])
            .args(["--cluster", &self.urls.join(",")])
            .args(flags)
            .current_dir(self.folder.path())
            .env("RUST_LOG", "debug,hyper=info")
            .env("NO_COLOR", "1")
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the program starts");
        node.process = Some(process);
    }

    /// Kills a node like `kill -9`.
    pub fn kill(&mut self, id: u64) {
        let mut process = self.nodes[index_of(id)].process.take().expect("a running node");
        process.kill().expect("it runs");
        process.wait().expect("it was killed");
    }

    /// Waits until a node exits by itself.
    pub fn wait_exit(&mut self, id: u64) -> ExitStatus {
        let mut process = self.nodes[index_of(id)].process.take().expect("a running node");
        let mut status = None;
        until("the node exits", || {
            status = process.try_wait().expect("it was started here");
            status.is_some()
        });
        status.expect("it has exited")
    }

    /// Returns the log of a node.
    pub fn log(&self, id: u64) -> String {
        let mut text = String::new();
        let mut file = File::open(self.log_path(id)).expect("a log");
        file.read_to_string(&mut text).expect("text");
        text
    }

    fn log_path(&self, id: u64) -> std::path::PathBuf {
        self.folder.path().join(format!("log-{id}"))
    }

    /// Returns the folder with the directories of the nodes.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn url(&self, id: u64, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.nodes[index_of(id)].port)
    }

    /// Sends a PUT, and returns the status, or 0 if there is no response.
    pub fn put(&self, id: u64, path: &str, body: &str) -> u16 {
        let sent = self.agent.put(self.url(id, path)).send(body);
        sent.map_or(0, |response| response.status().as_u16())
    }

    /// Repeats a PUT until the node accepts it.
    pub fn put_accepted(&self, id: u64, path: &str, body: &str) {
        until("a PUT is taken", || self.put(id, path, body) == 204);
    }

    /// Sends a POST, and returns the status.
    pub fn post(&self, id: u64, path: &str, body: &[u8]) -> u16 {
        let sent = self.agent.post(self.url(id, path)).send(body);
        sent.expect("an answer").status().as_u16()
    }

    /// Sends a DELETE, and returns the status.
    pub fn delete(&self, id: u64, path: &str) -> u16 {
        let sent = self.agent.delete(self.url(id, path)).call();
        sent.expect("an answer").status().as_u16()
    }

    /// Returns the value of a key on a node, if it has one.
    pub fn get(&self, id: u64, path: &str) -> Option<String> {
        let mut response = self.agent.get(self.url(id, path)).call().ok()?;
        match response.status().as_u16() {
            200 => Some(response.body_mut().read_to_string().expect("text")),
            404 => None,
            status => panic!("GET {path} answered {status}"),
        }
    }

    /// Waits until a node has a value.
    pub fn get_until(&self, id: u64, path: &str, value: &str) {
        until(&format!("node {id} shows {path} = {value}"), || {
            self.get(id, path).as_deref() == Some(value)
        });
    }

    /// Sends bytes without changes, and returns the response.
    pub fn raw(&self, id: u64, request: &str) -> String {
        use std::io::Write;
        let mut stream =
            std::net::TcpStream::connect(("127.0.0.1", self.nodes[index_of(id)].port)).expect("up");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream.write_all(request.as_bytes()).expect("sent");
        let mut answer = String::new();
        let _ = stream.read_to_string(&mut answer);
        answer
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Some(process) = &mut node.process {
                let _ = process.kill();
                let _ = process.wait();
            }
        }
        if std::thread::panicking() {
            for id in 1..=self.nodes.len() as u64 {
                let log = self.log(id);
                let tail = log.lines().rev().take(25).collect::<Vec<_>>();
                eprintln!("--- last lines of node {id}");
                tail.iter().rev().for_each(|line| eprintln!("{line}"));
            }
        }
    }
}

fn index_of(id: u64) -> usize {
    usize::try_from(id - 1).expect("a small id")
}

fn free_port() -> u16 {
    testkit::ports::free_address().port()
}
