//! Compares the CPU time and memory of three clients: `quorate-client`, `etcd-client` and Go's clientv3. Each runs in
//! its own process, against the same server.
//! ```text
//! cargo run --release --manifest-path tests/beside-clients/Cargo.toml -- <server> [<client> ...]
//! ```
//! `<server>` is a program with etcd's flags. Each `<client>` is a program that prints its results like
//! [`Figures::print`], for example `go/` built with `go build`. The clients run in turn for several rounds, and the
//! medians are printed. The CPU time is that of the client process, as counted by the kernel.

mod ours;
mod theirs;

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

const ROUNDS: usize = 5;

/// The number of requests of each kind, and how many run concurrently.
const REQUESTS: usize = 60_000;
const AT_ONCE: usize = 32;

const VALUE_BYTES: usize = 256;
const WATCHES: usize = 5000;

/// The results of a client: CPU time for each request, and memory for each watcher.
#[derive(Clone, Copy, Debug, Default)]
struct Figures {
    put_micros: f64,
    range_micros: f64,
    watch_bytes: f64,
}

impl Figures {
    fn print(self) {
        println!("{} {} {}", self.put_micros, self.range_micros, self.watch_bytes);
    }

    fn parse(text: &str) -> Self {
        let mut numbers = text.split_whitespace().map(|number| number.parse().expect("a number"));
        let mut next = || numbers.next().expect("three numbers");
        Self { put_micros: next(), range_micros: next(), watch_bytes: next() }
    }
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["--ours", url] => run(ours::measure(url)).print(),
        ["--etcd-client", url] => run(theirs::measure(url)).print(),
        [server, others @ ..] => compare(server, others),
        [] => eprintln!("say which server to start: target/release/quorate, or an etcd"),
    }
}

fn run(measured: impl Future<Output = Figures>) -> Figures {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build();
    runtime.expect("the system can start threads").block_on(measured)
}

fn compare(server: &str, others: &[&str]) {
    let folder = tempfile::tempdir().expect("there is room for a folder");
    let server = Server::start(server, folder.path());
    let own = std::env::current_exe().expect("a program knows where it is");
    let own = own.to_str().expect("its path is text");
    let mut clients =
        vec![("quorate-client", vec![own, "--ours"]), ("etcd-client", vec![own, "--etcd-client"])];
    clients.extend(others.iter().map(|path| (*path, vec![*path])));
    let mut found = vec![Vec::new(); clients.len()];
    for _ in 0..ROUNDS {
        for ((_, command), found) in clients.iter().zip(&mut found) {
            let output = Command::new(command[0]).args(&command[1..]).arg(&server.url).output();
            let output = output.expect("the client can be started");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            found.push(Figures::parse(&String::from_utf8_lossy(&output.stdout)));
        }
    }
    println!("{:<28} {:>12} {:>12} {:>14}", "", "put, CPU us", "range, CPU us", "watch, bytes");
    for ((name, _), rounds) in clients.iter().zip(&found) {
        let median = |of: fn(&Figures) -> f64| {
            let mut values: Vec<f64> = rounds.iter().map(of).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        };
        println!(
            "{name:<28} {:>12.1} {:>12.1} {:>14.0}",
            median(|its| its.put_micros),
            median(|its| its.range_micros),
            median(|its| its.watch_bytes)
        );
    }
}

/// A server process, which is killed when this value is dropped.
struct Server {
    child: Child,
    url: String,
}

impl Server {
    fn start(program: &str, folder: &Path) -> Self {
        let [client, peer] = [(); 2].map(|()| {
            let free = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
            format!("http://{}", free.expect("a port is free"))
        });
        let child = Command::new(program)
            .arg("--data-dir")
            .arg(folder)
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("default={peer}"), "--unsafe-no-fsync"])
            .stderr(Stdio::piped())
            .stdout(Stdio::null())
            .spawn();
        let mut child = child.expect("the server can be started");
        let log = child.stderr.take().expect("stderr is a pipe");
        let mut lines = BufReader::new(log).lines().map_while(Result::ok);
        let ready = lines.any(|line| line.contains("ready to serve client requests"));
        assert!(ready, "the server ended");
        // Read the log until the end: the server would block on a full pipe.
        std::thread::spawn(move || lines.for_each(drop));
        Self { child, url: client }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the CPU time of this process in microseconds.
fn cpu_micros() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("Linux tells");
    let (_, fields) = stat.rsplit_once(") ").expect("a name in brackets");
    let ticks = fields.split(' ').skip(11).take(2).map(|field| field.parse::<f64>());
    // Linux reports this time in ticks of 10 ms on all common platforms.
    ticks.map(|ticks| ticks.expect("a number")).sum::<f64>() * 10_000.0
}

/// Returns the resident memory of this process in bytes.
fn memory() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux tells");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a line");
    let kib = line.trim().trim_end_matches(" kB").parse::<f64>();
    kib.expect("a number") * 1024.0
}

/// Runs [`REQUESTS`] requests, [`AT_ONCE`] of them concurrently, and returns the CPU time for each in microseconds.
async fn cost<F>(request: impl Fn(String) -> F + Clone + Send + 'static) -> f64
where
    F: Future<Output = ()> + Send,
{
    let before = cpu_micros();
    let tasks = (0..AT_ONCE).map(|task| {
        let request = request.clone();
        tokio::spawn(async move {
            for number in (task..REQUESTS).step_by(AT_ONCE) {
                request(format!("key{:05}", number % 10_000)).await;
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.expect("every request is answered");
    }
    (cpu_micros() - before) / REQUESTS as f64
}
