//! Tests of all clients (Rust, command line, JSON, proxies) with random connection faults. The results are compared
//! with the history of the keys.
//!
//! A seed determines the requests, the faults ([`UnreliableProxy`]) and all internal limits, in the test and in the
//! processes that it starts. `QUORATE_SEED=7` repeats one seed, and `QUORATE_SEEDS=0..1000` runs a range.
//!
//! Tests that run at the same time share a server. Each has keys with its own prefix.

mod caches;
mod commands;
mod history;
mod json;
mod keys;
mod leases;
mod locks;
mod proxies;
mod watches;

use client::{Client, Config};
use history::Recorder;
use quorate_process::{Options, Rng, Server, TIMEOUT, UnreliableProxy, subject};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use tokio::time::timeout;

/// The time limit of a call. On a faulty connection, a call may receive no response until then.
const CALL_TIMEOUT: Duration = Duration::from_millis(400);

/// The environment of a test for one seed.
struct Environment {
    seed: u64,
    rng: RefCell<Rng>,
    server: Arc<Server>,
    /// The prefix of the test's keys.
    prefix: String,
    proxies: Rc<RefCell<Vec<UnreliableProxy>>>,
}

impl Environment {
    fn new(name: &str, seed: u64) -> Self {
        // Faults depend on the number of forwarded bytes, so long keys would leave few successful calls.
        let number = name.bytes().fold(0_u16, |hash, byte| hash.wrapping_mul(31) ^ u16::from(byte));
        let (rng, prefix) = (RefCell::new(Rng::new(seed)), format!("{number:04x}/"));
        Self { seed, rng, server: server(seed), prefix, proxies: Rc::default() }
    }

    /// Returns an environment with a longer prefix, for a check that runs concurrently with others.
    fn part(&self, name: &str) -> Self {
        let (rng, prefix) = (RefCell::new(self.rng()), format!("{}{name}/", self.prefix));
        let (server, proxies) = (Arc::clone(&self.server), Rc::clone(&self.proxies));
        Self { seed: self.seed, rng, server, prefix, proxies }
    }

    /// Returns a new random number generator, for one task.
    fn rng(&self) -> Rng {
        Rng::new(self.rng.borrow_mut().next_u64())
    }

    /// Returns endpoints of the server behind unreliable proxies. One of them never responds.
    async fn endpoints(&self) -> Vec<String> {
        self.endpoints_of(self.server.client_address()).await
    }

    /// Returns endpoints of `server` behind unreliable proxies. One of them never responds.
    async fn endpoints_of(&self, server: SocketAddr) -> Vec<String> {
        let seeds = [(); 2].map(|()| self.rng.borrow_mut().next_u64());
        let proxies = [
            UnreliableProxy::start(server, seeds[0]).await,
            UnreliableProxy::start(server, seeds[1]).await,
            UnreliableProxy::start_silent(server).await,
        ];
        let endpoints = proxies.iter().map(|proxy| proxy.address().to_string()).collect();
        self.proxies.borrow_mut().extend(proxies);
        endpoints
    }

    /// Creates a client of these endpoints with short time limits.
    fn client(endpoints: impl IntoIterator<Item = String>) -> Client {
        let config = Config::new(endpoints).timeout(CALL_TIMEOUT);
        let config = config.connect_timeout(Duration::from_millis(100));
        let config = config.keep_alive(Duration::from_millis(50), Duration::from_millis(100));
        config.connect().expect("the endpoints are valid")
    }

    /// Creates a client without faults.
    fn direct(&self) -> Client {
        Client::connect([self.server.client_address().to_string()]).expect("the endpoint is valid")
    }

    /// Records the history of the test's keys from now on.
    async fn record(&self) -> Recorder {
        Recorder::start(&self.server, &self.prefix).await
    }

    /// Removes all faults.
    fn repair(&self) {
        self.proxies.borrow().iter().for_each(UnreliableProxy::repair);
    }
}

/// Counts the calls of concurrent clients. On a busy machine, more calls exceed their time limit, so the clients send
/// more until enough have succeeded.
struct CallCounts {
    /// The number of calls that must succeed.
    succeeded_min: usize,
    succeeded: Cell<usize>,
    sent: Cell<usize>,
}

impl CallCounts {
    /// The maximum number of calls for each call that must succeed. Despite the faults, about 9 of 10 calls succeed, and
    /// about half of them on a very busy machine.
    const CALLS_PER_SUCCESS: usize = 4;

    fn new(succeeded_min: usize) -> Self {
        Self { succeeded_min, succeeded: Cell::new(0), sent: Cell::new(0) }
    }

    fn add(&self, has_succeeded: bool) {
        self.sent.set(self.sent.get() + 1);
        self.succeeded.set(self.succeeded.get() + usize::from(has_succeeded));
    }

    /// Returns true if the clients must send more calls.
    fn needs_more(&self) -> bool {
        let sent_max = self.succeeded_min * Self::CALLS_PER_SUCCESS;
        self.succeeded.get() < self.succeeded_min && self.sent.get() < sent_max
    }

    fn assert_enough(&self) {
        let (succeeded, sent) = (self.succeeded.get(), self.sent.get());
        assert!(succeeded >= self.succeeded_min, "only {succeeded} of {sent} calls succeed");
    }
}

/// Returns the server with the limits of a seed, which concurrent tests share.
fn server(seed: u64) -> Arc<Server> {
    static SERVERS: Mutex<BTreeMap<u64, Weak<Server>>> = Mutex::new(BTreeMap::new());
    let mut servers = SERVERS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(server) = servers.get(&seed).and_then(Weak::upgrade) {
        return server;
    }
    let options =
        Options::without_sync().with_drawn_workers(seed).env("QUORATE_LIMITS", &seed.to_string());
    // Permit frequent keepalive pings of clients.
    let options = options.flag("--grpc-keepalive-min-time=1ms");
    let server = Arc::new(Server::start(&subject(), options));
    servers.insert(seed, Arc::downgrade(&server));
    server
}

/// Runs a test for one seed, or for the seeds in the environment. `name` is the start of the test's path in this
/// module, and different for each test.
fn run(name: &str, test: impl AsyncFn(&Environment)) {
    for seed in testkit::seeds_from_environment().unwrap_or(1..2) {
        // Cargo prints the output of a test only if it fails.
        println!(
            "repeat with QUORATE_SEED={seed} cargo test -p quorate-process client_faults::{name}"
        );
        #[cfg(debug_assertions)]
        let _limits = limits::draw(seed);
        // Use a single thread, so that the limits of the seed apply to all tasks.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("the runtime starts").block_on(async {
            let environment = Environment::new(name, seed);
            timeout(TIMEOUT, test(&environment)).await.expect("the test ends");
            environment.server.assert_no_panic();
        });
    }
}
