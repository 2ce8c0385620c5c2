//! Measures the cost of the JSON gateway and the gRPC proxy in Quorate and etcd, each in its own process on the same
//! cores.
//!
//! `cargo xtask bench gateway` takes two minutes. The CPU time is that of the measured process, as counted by the
//! kernel: the server for JSON, and the proxy for its clients.
//!
//! `QUORATE_BENCH_SECONDS` sets the length of a round.
#![allow(clippy::unwrap_used, reason = "a bench may end with a panic")]

use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    PutRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use quorate_process::{Options, Program, Run, Server, raise_open_files, subject};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tonic::transport::Endpoint;

/// The number of rounds with each server for each operation. The servers alternate. The table shows the round with the
/// median CPU time.
const ROUNDS: usize = 3;

/// The number of connections. Each sends one request at a time.
const CLIENTS: usize = 16;

/// The number of events per second for a watcher on a WebSocket, and the number of events that each transaction causes.
const EVENTS: u32 = 10_000;
const TXN_EVENTS: u32 = 100;

/// The number of open watches.
const WATCHES: usize = 10_000;

/// The number of watch streams between clients and the proxy, and the number of events for each watch.
const STREAMS: usize = 100;
const PROXY_EVENTS: usize = 20;

/// `/registry/pods/a` in base64.
const KEY: &str = "L3JlZ2lzdHJ5L3BvZHMvYQ==";

fn main() {
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let seconds = std::env::var("QUORATE_BENCH_SECONDS").ok();
    let round = Duration::from_secs(seconds.map_or(2, |text| text.parse().unwrap()));
    let files = raise_open_files();
    assert!(files > WATCHES as u64 + 1000, "{files} open files are too few");
    let programs = [subject(), Program::current_etcd().expect("run `cargo xtask peers`")];
    println!("{:<44} {:>12} {:>12}", "", programs[0].name, programs[1].name);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.unwrap().block_on(async {
        let servers = tokio::task::block_in_place(|| {
            programs.each_ref().map(|program| Server::start(program, Options::without_sync()))
        });
        compare_calls(&servers, round).await;
        compare_websockets(&servers, round).await;
        compare_idle_watches(&servers).await;
        for server in servers {
            drop(server);
        }
        compare_proxies(&programs).await;
    });
}

fn print_row(name: &str, values: [f64; 2]) {
    println!("{name:<44} {:>12.1} {:>12.1}", values[0], values[1]);
}

/// Measures puts and ranges as JSON.
async fn compare_calls(servers: &[Server; 2], round: Duration) {
    let value = "dnZ2".repeat(85) + "dg==";
    let put = format!(r#"{{"key":"{KEY}","value":"{value}"}}"#);
    let range = format!(r#"{{"key":"{KEY}"}}"#);
    for (name, path, body) in [("put", "/v3/kv/put", put), ("range", "/v3/kv/range", range)] {
        let mut rounds = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            for (server, rounds) in servers.iter().zip(&mut rounds) {
                rounds.push(send(server, path, &body, round).await);
            }
        }
        let median = rounds.map(|mut rounds| {
            rounds.sort_by(f64::total_cmp);
            rounds[ROUNDS / 2]
        });
        print_row(&format!("{name} as JSON, CPU us"), median);
    }
}

/// Returns the server's CPU time for each request, in microseconds.
async fn send(server: &Server, path: &str, body: &str, round: Duration) -> f64 {
    let stop = Arc::new(AtomicBool::new(false));
    let (cpu, mut tasks) = (server.cpu(), JoinSet::new());
    for _ in 0..CLIENTS {
        let mut http = Http::open(server.client_address()).await;
        let (request, stop) = (post(path, body), Arc::clone(&stop));
        tasks.spawn(async move {
            let mut done = 0_u32;
            while !stop.load(Ordering::Relaxed) {
                http.stream.write_all(request.as_bytes()).await.unwrap();
                http.read_response().await;
                done += 1;
            }
            done
        });
    }
    tokio::time::sleep(round).await;
    stop.store(true, Ordering::Relaxed);
    let done = tasks.join_all().await.into_iter().sum::<u32>();
    (server.cpu() - cpu).as_secs_f64() * 1e6 / f64::from(done)
}

fn post(path: &str, body: &str) -> String {
    let length = body.len();
    format!("POST {path} HTTP/1.1\r\nHost: bench\r\nContent-Length: {length}\r\n\r\n{body}")
}

/// An HTTP/1.1 connection.
struct Http {
    stream: TcpStream,
    read: Vec<u8>,
}

impl Http {
    async fn open(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Self { stream, read: Vec::new() }
    }

    async fn read_more(&mut self) {
        let read = self.stream.read_buf(&mut self.read).await.unwrap();
        assert!(read > 0, "the server closed the connection");
    }

    /// Reads until the received bytes contain `end`. Returns the number of bytes up to its end.
    async fn read_until(&mut self, end: &[u8]) -> usize {
        let mut from = 0;
        loop {
            let found = self.read[from..].windows(end.len()).position(|bytes| bytes == end);
            if let Some(found) = found {
                return from + found + end.len();
            }
            from = self.read.len().saturating_sub(end.len());
            self.read_more().await;
        }
    }

    /// Reads a complete response.
    async fn read_response(&mut self) {
        let head = self.read_until(b"\r\n\r\n").await;
        let text = String::from_utf8_lossy(&self.read[..head]).to_lowercase();
        assert!(text.starts_with("http/1.1 200"), "{text}");
        let length = text.lines().find_map(|line| line.strip_prefix("content-length: "));
        if let Some(length) = length {
            let end = head + length.trim().parse::<usize>().unwrap();
            while self.read.len() < end {
                self.read_more().await;
            }
            self.read.drain(..end);
        } else {
            self.read.drain(..head);
            let end = self.read_until(b"0\r\n\r\n").await;
            self.read.drain(..end);
        }
    }
}

/// Measures a watcher on a WebSocket while another client writes at a fixed rate.
async fn compare_websockets(servers: &[Server; 2], round: Duration) {
    // The CPU time for each event, and the duration divided by that of the writes.
    let mut results = [(0.0, 0.0); 2];
    for (server, result) in servers.iter().zip(&mut results) {
        let mut http = Http::open(server.client_address()).await;
        let upgrade = "GET /v3/watch HTTP/1.1\r\nHost: bench\r\nConnection: Upgrade\r\n\
            Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
            Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
        http.stream.write_all(upgrade.as_bytes()).await.unwrap();
        let head = http.read_until(b"\r\n\r\n").await;
        assert!(http.read.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&http.read));
        http.read.drain(..head);
        // The range `ws/` in base64. The frame is masked with zeros.
        let create = br#"{"create_request":{"key":"d3Mv","range_end":"d3Mw"}}"#;
        let mut frame = vec![0x81, 0x80 | u8::try_from(create.len()).unwrap(), 0, 0, 0, 0];
        frame.extend_from_slice(create);
        http.stream.write_all(&frame).await.unwrap();
        http.read_until(b"\"created\":true").await;
        http.read.clear();

        let mut kv = KvClient::new(server.channel());
        let (cpu, started) = (server.cpu(), Instant::now());
        let total = EVENTS * u32::try_from(round.as_secs()).unwrap();
        let writing = async {
            for txn in 0..total / TXN_EVENTS {
                let due = started + txn * (Duration::from_secs(1) * TXN_EVENTS / EVENTS);
                tokio::time::sleep_until(due.into()).await;
                let put = |number| PutRequest {
                    key: format!("ws/{:06}", txn * TXN_EVENTS + number).into(),
                    value: "v".into(),
                    ..PutRequest::default()
                };
                let put = |number| RequestOp { request: Some(Op::RequestPut(put(number))) };
                let success = (0..TXN_EVENTS).map(put).collect();
                kv.txn(TxnRequest { success, ..TxnRequest::default() }).await.unwrap();
            }
        };
        let reading = async {
            let mut events = 0;
            while events < total {
                http.read_more().await;
                let marks = http.read.windows(MARK.len()).filter(|bytes| bytes == &MARK);
                events += u32::try_from(marks.count()).unwrap();
                // The mark may be split between two reads.
                let kept = http.read.len().saturating_sub(MARK.len() - 1);
                http.read.drain(..kept);
            }
        };
        tokio::join!(writing, reading);
        let cpu = (server.cpu() - cpu).as_secs_f64() * 1e6 / f64::from(total);
        *result = (cpu, started.elapsed().as_secs_f64() / round.as_secs_f64());
    }
    print_row("10,000 events/s on a WebSocket, CPU us each", results.map(|(cpu, _)| cpu));
    print_row("the same, relative duration", results.map(|(_, took)| took));
}

/// A text that each event contains once.
const MARK: &[u8] = b"\"mod_revision\"";

/// Measures the memory of idle watches as JSON.
async fn compare_idle_watches(servers: &[Server; 2]) {
    let body = format!(r#"{{"create_request":{{"key":"{KEY}"}}}}"#);
    let request = post("/v3/watch", &body);
    let mut results = [0.0; 2];
    for (server, result) in servers.iter().zip(&mut results) {
        let before = server.memory_now_mib();
        let mut open = Vec::with_capacity(WATCHES);
        for _ in 0..WATCHES {
            let mut http = Http::open(server.client_address()).await;
            http.stream.write_all(request.as_bytes()).await.unwrap();
            http.read_until(b"\"created\":true").await;
            http.read = Vec::new();
            open.push(http);
        }
        *result = (server.memory_now_mib() - before) as f64 * 1024.0 / WATCHES as f64;
    }
    print_row("10,000 watches as JSON, KiB each", results);
}

/// Measures watchers of one key behind a proxy.
async fn compare_proxies(programs: &[Program; 2]) {
    let (mut cpu, mut watches) = ([0.0; 2], [0.0; 2]);
    for (index, program) in programs.iter().enumerate() {
        let server =
            tokio::task::block_in_place(|| Server::start(program, Options::without_sync()));
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let arguments = [
            "grpc-proxy".to_owned(),
            "start".to_owned(),
            format!("--endpoints={}", server.client_address()),
            format!("--listen-addr={free}"),
        ];
        let folder = tempfile::tempdir().unwrap();
        let proxy = Run::start(program, folder.path(), &arguments, &[]);
        while TcpStream::connect(free).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let mut streams = Vec::new();
        for _ in 0..STREAMS {
            let endpoint = Endpoint::from_shared(format!("http://{free}")).unwrap();
            let mut client = WatchClient::new(endpoint.connect().await.unwrap());
            let create = WatchCreateRequest { key: "one".into(), ..WatchCreateRequest::default() };
            let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let requests = futures_util::stream::iter(vec![create; WATCHES / STREAMS]);
            // The proxy closes a watch stream if the client closes its requests.
            let requests =
                futures_util::StreamExt::chain(requests, futures_util::stream::pending());
            let mut stream = client.watch(requests).await.unwrap().into_inner();
            let mut created = 0;
            while created < WATCHES / STREAMS {
                created += usize::from(stream.message().await.unwrap().unwrap().created);
            }
            streams.push(stream);
        }
        watches[index] = watcher_count(&server).await;
        let before = proxy.cpu();
        let mut readers = JoinSet::new();
        for mut stream in streams {
            readers.spawn(async move {
                let mut events = 0;
                while events < PROXY_EVENTS * WATCHES / STREAMS {
                    let WatchResponse { events: received, .. } =
                        stream.message().await.unwrap().unwrap();
                    events += received.len();
                }
                stream
            });
        }
        let mut kv = KvClient::new(server.channel());
        for _ in 0..PROXY_EVENTS {
            let put = PutRequest { key: "one".into(), value: "v".into(), ..PutRequest::default() };
            kv.put(put).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let _open = readers.join_all().await;
        cpu[index] = (proxy.cpu() - before).as_secs_f64() * 1e6 / (PROXY_EVENTS * WATCHES) as f64;
    }
    print_row("10,000 watchers behind a proxy: at the member", watches);
    print_row("CPU of the proxy for each event, us", cpu);
}

/// Returns the number of watchers that a member reports.
async fn watcher_count(server: &Server) -> f64 {
    let mut http = Http::open(server.client_address()).await;
    let request = "GET /metrics HTTP/1.1\r\nHost: bench\r\nConnection: close\r\n\r\n";
    http.stream.write_all(request.as_bytes()).await.unwrap();
    http.stream.read_to_end(&mut http.read).await.unwrap();
    let text = String::from_utf8_lossy(&http.read);
    let name = "etcd_debugging_mvcc_watcher_total ";
    let value = text.lines().find_map(|line| line.strip_prefix(name));
    value.unwrap().trim().parse().unwrap()
}
