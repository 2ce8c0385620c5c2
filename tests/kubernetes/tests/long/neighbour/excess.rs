//! The kinds of excess. Each has a tenant of its own, checks that it has happened, and lets the load make progress before
//! it releases its resources.

use super::load::Load;
use crate::tenants::Operator;
use client::{Client, Compare, Config, Error, Put, Tls};
use net::{Address, Dialer, TlsOptions};
use std::time::{Duration, Instant};
use testkit::http2::{DATA, END_HEADERS, Frame, HEADERS, call, frame, message, opening};
use tokio::io::AsyncWriteExt as _;
use tokio::task::JoinSet;

const KEY_FLAG: &str = "--cluster-key-file cluster/admin/cluster.pem";
const TIMEOUT: Duration = Duration::from_secs(60);

const TOO_MANY: &str = "too many requests";
const DENIED: &str = "permission denied";

pub(super) fn add_tenant(operator: &Operator, name: &str, flags: &str) {
    operator.run(&format!("quoratectl tenant add {name} {KEY_FLAG} {flags}"));
}

pub(super) struct Scene<'a> {
    pub operator: &'a Operator,
    pub load: &'a Load,
}

impl Scene<'_> {
    pub(super) async fn revoke_all_leases(&self) {
        let client = self.add("cleaner", "");
        let root = self.connect("cluster/admin", "root");
        let list = async |client: &Client| {
            let leases = client.leases().await.expect("a user may list leases").leases;
            Vec::from_iter(leases.iter().map(|lease| lease.id))
        };

        // The API server's leases have keys. A session has none while it holds no lock.
        self.connect("neighbour", "client").grant(3600).await.expect("a new lease");
        let foreign = list(&root).await;
        assert!(foreign.len() >= 2, "the events have a lease: {foreign:?}");
        let own = client.grant(3600).await.expect("a new lease").id;
        assert_eq!(list(&client).await, [own]);

        // The list of root stands for a perfect guess.
        let revoke = |id: i64| {
            let client = client.clone();
            async move { client.revoke(id).await.map(|_| id) }
        };
        let results = run_all(foreign.iter().copied().chain([own]).chain(1..=50).map(revoke)).await;
        results.print("revocations");
        assert_eq!(results.accepted, [own]);

        let remaining = list(&root).await;
        assert!(foreign.iter().all(|id| remaining.contains(id)), "{foreign:?}, {remaining:?}");
        self.load.wait_for_progress().await;
    }

    /// Writes one and a half times the quota to one key.
    pub(super) async fn fill_the_history(&self) {
        let client = self.add("busy", "--bytes 10MB");
        let first = client.put("/busy/status", "").await.expect("the tenant has space");
        let first = first.header.expect("each response has a header").revision;

        let mut results = Results::default();
        for _ in 0..240 {
            results.add(client.put("/busy/status", vec![b'x'; 400_000]).await.map(drop));
        }
        results.print("updates of 400 kB");
        let old = client.get("/busy/status").revision(first).await;
        let is_compacted = old.is_err_and(|error| error.to_string().contains("compacted"));
        println!("the history was compacted: {is_compacted}");
        assert!(is_compacted || results.count("database space exceeded") > 0);

        self.load.wait_for_progress().await;
        assert!(!self.operator.run("quoratectl alarm list").contains("NOSPACE"));
    }

    pub(super) async fn leak_leases(&self) {
        let client = self.add("jobs", "--leases 2000");
        let grant = |_: usize| {
            let client = client.clone();
            async move { client.grant(86_400).await }
        };
        let results = run_all((0..2500).map(grant)).await;
        results.print("grants");
        assert!((1000..=2000).contains(&results.accepted.len()) && results.count(TOO_MANY) > 0);
        self.load.wait_for_progress().await;
    }

    /// The tenant has the default limit. All its watchers are at one member.
    pub(super) async fn leak_watchers(&self) {
        let client = self.add("watchers", "");
        let mut results = Results::default();
        while results.errors.len() < 3 && results.accepted.len() < 20_000 {
            let key = format!("/watchers/{}", results.accepted.len());
            results.add(client.watch(key).await);
        }
        results.print("watchers");
        assert!(results.accepted.len() >= 1000 && results.count(TOO_MANY) > 0);
        self.load.wait_for_progress().await;
    }

    pub(super) async fn leak_connections(&self) {
        add_tenant(self.operator, "connections", "--connections 100");
        let clients = Vec::from_iter((0..150).map(|_| self.connect("connections", "client")));
        let read = |client: Client| async move { client.get("/connections/key").await };
        let results = run_all(clients.iter().cloned().map(read)).await;
        results.print("connections");
        assert!((1..=100).contains(&results.accepted.len()) && results.count(TOO_MANY) > 0);
        self.load.wait_for_progress().await;
    }

    pub(super) async fn compare_ranges(&self) {
        let client = self.add("conditions", "");
        for start in (0..20_000).step_by(125) {
            let mut txn = client.txn();
            for number in start..start + 125 {
                txn = txn.then(Put::new(format!("/conditions/{number}"), "value"));
            }
            txn.await.expect("the tenant has space");
        }

        let compare = |_: usize| {
            let condition = Compare::value("/conditions/").prefix().not_equal("broken");
            client.txn().when(condition).then(Put::new("/conditions/done", "")).into_future()
        };
        let results = run_all((0..40).map(compare)).await;
        results.print("conditions on 20,000 keys");
        assert!(results.accepted.iter().any(|response| response.succeeded));
        self.load.wait_for_progress().await;
    }

    pub(super) async fn write_without_permission(&self) {
        let client = self.add("misconfigured", "");
        let put = |_: usize| client.put("/neighbour/key", vec![b'x'; 500_000]).into_future();
        let results = run_all((0..60).map(put)).await;
        results.print("puts of 500 kB with a wrong prefix");
        assert!(results.accepted.is_empty() && results.count(DENIED) > 0);
        self.load.wait_for_progress().await;
    }

    /// At each member, the second messages of 80 streams announce almost its whole budget.
    pub(super) async fn leave_messages_unfinished(&self) {
        add_tenant(self.operator, "stalled", "");
        let file = |name: &str| Some(self.operator.folder.join("stalled").join(name));
        let dialer = Dialer::for_http2(&TlsOptions {
            cert_file: file("client.crt"),
            key_file: file("client.key"),
            trusted_ca_file: file("ca.crt"),
            ..TlsOptions::default()
        });
        let dialer = dialer.expect("the tenant's files are valid");

        let messages = [message(b""), message(&vec![0; 1_500_000])].concat();
        let mut frames = opening();
        for id in (1..80).step_by(2) {
            frames.extend(frame(HEADERS, END_HEADERS, id, &call("/etcdserverpb.Watch/Watch")));
            for part in messages.chunks(16_000).take(4) {
                frames.extend(frame(DATA, 0, id, part));
            }
        }

        let mut sockets = Vec::new();
        for endpoint in self.operator.endpoints.split(',').flat_map(|endpoint| [endpoint; 2]) {
            let address = Address::parse(endpoint).expect("a valid URL");
            let mut socket = dialer.connect(&address, TIMEOUT).await.expect("the member runs");
            socket.write_all(&frames).await.expect("the member reads");
            socket.flush().await.expect("the member reads");

            let mut rejected = 0;
            while rejected < 20 {
                let next = tokio::time::timeout(TIMEOUT, Frame::read(&mut socket)).await;
                let next = next.expect("the member rejects streams").expect("the socket is open");
                rejected += usize::from(next.ends());
            }
            sockets.push(socket);
        }
        println!(
            "unfinished messages: at least 20 of 40 rejected on each of {} connections",
            sockets.len()
        );
        self.load.wait_for_progress().await;
    }

    pub(super) async fn call_after_the_removal(&self) {
        let client = self.add("removed", "");
        client.put("/removed/key", "").await.expect("the tenant exists");
        self.operator.run("quoratectl tenant remove removed --yes");

        let send = |number: usize| {
            let client = client.clone();
            async move {
                match number % 3 {
                    0 => client.get("/removed/key").await.map(drop),
                    1 => client.put("/removed/key", "").await.map(drop),
                    _ => client.grant(3600).await.map(drop),
                }
            }
        };
        let start = Instant::now();
        let mut errors = 0;
        while start.elapsed() < Duration::from_secs(5) {
            let results = run_all((0..300).map(send)).await;
            assert!(results.accepted.is_empty() && results.count(DENIED) > 0);
            errors += results.errors.len();
        }
        println!("calls of a removed tenant: 0 accepted, {errors} failed");
        self.load.wait_for_progress().await;
    }

    pub(super) async fn add_rotate_and_remove_tenants(&self) {
        let names = ["blog", "wiki", "mail"];
        for name in names {
            add_tenant(self.operator, name, "");
            self.operator.run(&format!("quoratectl tenant rotate {name} {KEY_FLAG}"));
            self.operator.run(&format!("quoratectl tenant remove {name} --yes"));
        }
        println!("tenants: {} added, rotated and removed", names.len());
        self.load.wait_for_progress().await;
    }

    /// Adds a tenant, and returns its client.
    fn add(&self, name: &str, flags: &str) -> Client {
        add_tenant(self.operator, name, flags);
        self.connect(name, "client")
    }

    /// Returns a client of the first member, with the certificate `name` in `folder`.
    fn connect(&self, folder: &str, name: &str) -> Client {
        let folder = self.operator.folder.join(folder);
        let tls = Tls::default()
            .ca_file(folder.join("ca.crt"))
            .certificate(folder.join(format!("{name}.crt")), folder.join(format!("{name}.key")));
        let config = Config::new(self.operator.endpoints.split(',').take(1));
        config.tls(tls).timeout(TIMEOUT).connect().expect("the files are valid")
    }
}

/// The results of a tenant's calls.
struct Results<T> {
    accepted: Vec<T>,
    errors: Vec<String>,
}

impl<T> Default for Results<T> {
    fn default() -> Self {
        Self { accepted: Vec::new(), errors: Vec::new() }
    }
}

impl<T> Results<T> {
    fn add(&mut self, result: Result<T, Error>) {
        match result {
            Ok(response) => self.accepted.push(response),
            Err(error) => self.errors.push(error.to_string()),
        }
    }

    /// Returns the number of errors with this text.
    fn count(&self, text: &str) -> usize {
        self.errors.iter().filter(|error| error.contains(text)).count()
    }

    fn print(&self, calls: &str) {
        let last = self.errors.last().map(|error| format!(" ({error})")).unwrap_or_default();
        println!("{calls}: {} accepted, {} failed{last}", self.accepted.len(), self.errors.len());
    }
}

/// Makes all calls at the same time.
async fn run_all<T, F>(calls: impl Iterator<Item = F>) -> Results<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let mut results = Results::default();
    for result in calls.collect::<JoinSet<_>>().join_all().await {
        results.add(result);
    }
    results
}
