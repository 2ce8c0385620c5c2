//! A cluster with a console, and requests without the browser.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use process::{Cluster, Options, Program, Server, TIMEOUT, free_address, subject};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::sync::{Arc, OnceLock};

/// A port that browsers do not connect to, because of a protocol that once used it (<https://fetch.spec.whatwg.org/#port-blocking>).
const BLOCKED_PORT: u16 = 10_080;

/// Returns a URL for a console.
///
/// # Panics
/// If no port is free.
#[must_use]
pub fn free_url() -> String {
    let mut addresses = std::iter::repeat_with(free_address);
    let address = addresses.find(|address| address.port() != BLOCKED_PORT);
    format!("http://{}", address.expect("a port is free"))
}

/// A cluster whose first member serves a console.
#[derive(Debug)]
pub struct Console {
    /// The members.
    pub cluster: Cluster,
    /// The address of the console.
    pub url: String,
    pub(crate) client: JsonClient,
}

/// A client of the JSON API. Clones share the token.
#[derive(Debug, Clone)]
pub(crate) struct JsonClient {
    agent: ureq::Agent,
    token: Arc<OnceLock<String>>,
}

impl JsonClient {
    /// Sends a request to a client port, and returns the response or the error.
    pub(crate) fn call(
        &self,
        address: SocketAddr,
        path: &str,
        body: &Value,
    ) -> Result<Value, String> {
        let mut request = self.agent.post(format!("http://{address}/v3/{path}"));
        if let Some(token) = self.token.get() {
            request = request.header("Authorization", token);
        }
        let reply =
            request.send_json(body).and_then(|mut response| response.body_mut().read_json());
        let reply: Value = reply.map_err(|error| error.to_string())?;
        if reply.get("code").is_some() { Err(reply.to_string()) } else { Ok(reply) }
    }
}

impl Console {
    /// Starts a single member, which is faster than a cluster.
    ///
    /// # Panics
    /// If the member does not become ready.
    #[must_use]
    pub fn start() -> Console {
        let url = free_url();
        let options = options().flag(&format!("--listen-console-urls={url}"));
        Console::new(Cluster::start(&[subject()], &options), url)
    }

    /// Starts three members.
    ///
    /// # Panics
    /// If a member does not become ready.
    #[must_use]
    pub fn start_cluster() -> Console {
        Console::start_cluster_with(&[])
    }

    /// Starts three members with further flags.
    #[must_use]
    pub fn start_cluster_with(flags: &[&str]) -> Console {
        Console::start_cluster_beside(&subject(), flags)
    }

    /// Starts three members, of which the last one runs `program`.
    #[must_use]
    pub fn start_cluster_beside(program: &Program, flags: &[&str]) -> Console {
        let url = free_url();
        let mut members = Vec::from([0, 1, 2].map(prepare_member));
        members[2].set_program(program);
        members[0].add_flag(&format!("--listen-console-urls={url}"));
        let all = peer_urls(&members);
        for member in &mut members {
            member.add_flag(&format!("--initial-cluster={all}"));
            for flag in flags {
                member.add_flag(flag);
            }
            member.spawn();
        }
        members.iter().for_each(Server::wait_ready);
        Console::new(Cluster::with_members(members), url)
    }

    fn new(cluster: Cluster, url: String) -> Console {
        let config = ureq::Agent::config_builder().http_status_as_error(false);
        let agent = config.timeout_global(Some(TIMEOUT)).build().into();
        Console { cluster, url, client: JsonClient { agent, token: Arc::default() } }
    }

    /// Sends a request to the client port of a member, and returns its response.
    ///
    /// # Panics
    /// If the request fails.
    pub fn call(&self, member: usize, path: &str, body: &Value) -> Value {
        let reply = self.client.call(self.cluster.members[member].client_address(), path, body);
        reply.unwrap_or_else(|error| panic!("{path} {body}: {error}"))
    }

    /// Adds a user with the password `pw`, and a role of the same name.
    pub fn add_user(&self, user: &str) {
        self.call(0, "auth/user/add", &json!({"name": user, "password": "pw"}));
        self.call(0, "auth/role/add", &json!({"name": user}));
        self.call(0, "auth/user/grant", &json!({"user": user, "role": user}));
    }

    /// Adds the user `root`, and enables authentication. Later calls use its token, which this returns.
    ///
    /// # Panics
    /// If a request fails.
    pub fn enable_auth(&self) -> &str {
        self.add_user("root");
        self.call(0, "auth/enable", &json!({}));
        let reply = self.call(0, "auth/authenticate", &json!({"name": "root", "password": "pw"}));
        self.client.token.get_or_init(|| reply["token"].as_str().expect("a token").to_owned())
    }

    /// Starts a further member as a learner. Returns the address of its console.
    pub fn add_learner(&mut self) -> String {
        let mut learner = prepare_member(self.cluster.members.len());
        let url = free_url();
        learner.add_flag(&format!("--listen-console-urls={url}"));
        let request = json!({"peerURLs": [learner.peer_url()], "isLearner": true});
        let added = self.call(0, "cluster/member/add", &request);
        // The learner requests the list of members from any of them, so all must have applied the change.
        for member in 0..self.cluster.members.len() {
            let list = self.call(member, "cluster/member/list", &json!({"linearizable": true}));
            assert_eq!(list["members"], added["members"]);
        }
        learner.join(&peer_urls(&self.cluster.members));
        learner.restart();
        self.cluster.members.push(learner);
        url
    }

    /// Runs `quoratectl` at the first member, and returns what it has printed.
    ///
    /// # Panics
    /// If the program cannot be started.
    #[must_use]
    pub fn quoratectl(&self, args: &[&str]) -> String {
        let mut command = Command::new(subject().path);
        command.arg0("quoratectl").arg("--command-timeout=20s").arg("--dial-timeout=20s");
        command.arg(format!("--endpoints={}", self.cluster.members[0].client_address()));
        let output = command.args(args).stdin(Stdio::null()).output().expect("the program exists");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    /// Returns the member for other clients: not that of the console if there are several.
    fn other(&self) -> usize {
        usize::from(self.cluster.members.len() > 1)
    }

    /// Puts a key, and returns its revision.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> u64 {
        let reply =
            self.call(self.other(), "kv/put", &json!({"key": base64(key), "value": base64(value)}));
        revision(&reply)
    }

    /// Deletes a key, and returns the revision of the deletion.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> u64 {
        revision(&self.call(self.other(), "kv/deleterange", &json!({"key": base64(key)})))
    }

    /// Returns the value of a key; `None` if it does not exist.
    ///
    /// # Panics
    /// If the response is malformed.
    #[must_use]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<String> {
        let reply = self.call(self.other(), "kv/range", &json!({"key": base64(key)}));
        let kv = reply.get("kvs")?.get(0)?;
        let value = BASE64_STANDARD.decode(kv["value"].as_str().unwrap_or_default());
        Some(String::from_utf8_lossy(&value.expect("base64")).into_owned())
    }
}

fn revision(reply: &Value) -> u64 {
    reply["header"]["revision"].as_str().and_then(|text| text.parse().ok()).expect("a revision")
}

/// Returns a member of a cluster that has not started yet.
fn prepare_member(index: usize) -> Server {
    // With the check, a cluster accepts a new member only five seconds after its start.
    let options = options().with_rare_elections().flag("--strict-reconfig-check=false");
    Server::prepare(&subject(), Options { name: format!("m{index}"), ..options })
}

/// Returns members in the format of `--initial-cluster`.
fn peer_urls(members: &[Server]) -> String {
    let named = |member: &Server| format!("{}={}", member.name(), member.peer_url());
    members.iter().map(named).collect::<Vec<_>>().join(",")
}

fn options() -> Options {
    // The hash of a password takes seconds in a debug build.
    Options::without_sync().flag("--bcrypt-cost=4")
}

/// Encodes a key or value for a request.
pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Returns the end of the range of keys with a prefix that ends with a slash.
///
/// # Panics
/// If the prefix does not end with a slash.
#[must_use]
pub fn prefix_end(prefix: &str) -> String {
    format!("{}0", prefix.strip_suffix('/').expect("a folder"))
}
