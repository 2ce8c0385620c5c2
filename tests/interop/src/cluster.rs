//! A cluster of etcd for tests that block, with a client for each member. A member without a store can join it.

use crate::Proxy;
use crate::gateway::{Gateway, MemberStatus};
use crate::member::{client_url, gateway, options, program};
use crate::storeless_member::{Config, StorelessMember};
use process::{Options, Server, free_address};
use std::path::PathBuf;
use tempfile::TempDir;
use testkit::until;
use tokio::runtime::Runtime;

/// A cluster of etcd members, each behind a proxy for the traffic of its peers.
#[derive(Debug)]
pub struct Cluster {
    servers: process::Cluster,
    gateways: Vec<Gateway>,
    /// The members that are suspended, and would not respond.
    paused: Vec<bool>,
    options: Options,
    /// Runs the proxies.
    runtime: Runtime,
    temp: TempDir,
}

impl Cluster {
    /// Starts `size` members of an installed release, and waits until they serve clients.
    ///
    /// # Panics
    /// If a member does not start.
    #[must_use]
    pub fn start(version: &str, size: usize, flags: &[&str]) -> Self {
        let temp = tempfile::tempdir().expect("a temporary directory can be created");
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().expect("the runtime starts");
        let (programs, options) = (vec![program(version); size], options(flags));
        let servers = runtime.block_on(process::Cluster::start_with_proxies(&programs, &options));
        let gateways = servers.members.iter().map(gateway).collect();
        Self { servers, gateways, paused: vec![false; size], options, runtime, temp }
    }

    /// Returns the initial members.
    #[must_use]
    pub fn members(&self) -> &[Server] {
        &self.servers.members
    }

    /// Returns a member, to stop or start it.
    pub fn member(&mut self, i: usize) -> &mut Server {
        &mut self.servers.members[i]
    }

    /// Returns a further server with the program and the flags of the members. It has not started yet.
    #[must_use]
    pub fn similar_server(&self, name: &str) -> Server {
        Server::prepare(
            self.members()[0].program(),
            Options { name: name.to_owned(), ..self.options.clone() },
        )
    }

    /// Returns a member's URL for clients.
    #[must_use]
    pub fn client_url(&self, i: usize) -> String {
        client_url(&self.members()[i])
    }

    /// Returns a member's JSON gateway.
    #[must_use]
    pub fn gateway(&self, i: usize) -> &Gateway {
        &self.gateways[i]
    }

    /// Returns a member's status.
    ///
    /// # Panics
    /// If the member does not respond.
    #[must_use]
    pub fn status(&self, i: usize) -> MemberStatus {
        self.gateway(i).status().unwrap_or_else(|error| panic!("{error}"))
    }

    /// Returns a member's id.
    #[must_use]
    pub fn id(&self, i: usize) -> u64 {
        self.servers.id(i)
    }

    /// Returns the proxy in front of a member's peer port.
    #[must_use]
    pub fn proxy(&self, i: usize) -> &Proxy {
        self.servers.proxy(i)
    }

    /// Returns a path that is deleted together with the cluster.
    #[must_use]
    pub fn folder(&self, name: &str) -> PathBuf {
        self.temp.path().join(name)
    }

    /// Waits until one of the initial members leads, and returns its position.
    #[must_use]
    pub fn leader(&self) -> usize {
        let leads = |&i: &usize| {
            !self.paused[i]
                && self.gateway(i).status().is_ok_and(|status| status.leader == self.id(i))
        };
        until("an etcd member becomes the leader", || (0..self.members().len()).find(leads))
    }

    /// Suspends a member, like a machine that hangs: its connections stay open, but it does not respond.
    pub fn pause(&mut self, i: usize) {
        self.member(i).pause();
        self.paused[i] = true;
    }

    /// Resumes a suspended member.
    pub fn resume(&mut self, i: usize) {
        self.member(i).resume();
        self.paused[i] = false;
    }

    /// Asserts that no member has logged a panic since its last start.
    pub fn assert_no_panic(&self) {
        self.members().iter().for_each(Server::assert_no_panic);
    }

    /// Creates a proxy for a Quorate member that does not exist yet.
    #[must_use]
    pub fn new_proxy(&self) -> Proxy {
        // Nothing listens on this port. The proxy gets its real target when the member starts.
        Proxy::start_on(self.runtime.handle(), &free_address().to_string())
    }

    /// Returns the configuration of a Quorate member behind `proxy`.
    #[must_use]
    pub fn storeless_member_config(&self, proxy: &Proxy) -> Config {
        Config {
            data_dir: self.folder("ours"),
            advertise_url: proxy.url(),
            seeds: self.members().iter().map(Server::peer_url).collect(),
        }
    }

    /// Starts a Quorate member behind `proxy`. Its data directory may contain the data of an earlier start.
    ///
    /// # Panics
    /// If the member cannot be started within [`testkit::TIMEOUT`].
    #[must_use]
    pub fn start_storeless_member(&self, proxy: &Proxy) -> StorelessMember {
        let config = self.storeless_member_config(proxy);
        // The start fails while the members that provide the list of members are unreachable.
        let member = until("the Quorate member starts", || StorelessMember::start(&config));
        proxy.set_target(&member.address().to_string());
        member
    }
}
