//! Opens ten thousand idle connections, and connections that send a request very slowly. The server must continue to
//! serve other clients, and must close connections that never complete a request.

use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt as _};
use quorate_process::{LatencyProbe, Options, Program, Server, raise_open_files, subject};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use testkit::figures;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{MissedTickBehavior, interval, timeout};

/// The number of idle connections, if the limit of open files permits it.
const CONNECTIONS: usize = 10_000;

/// The number of other files that this process and a server need.
const OTHER_FILES: u64 = 1000;

/// The number of connections that are opened concurrently.
const CONCURRENT_OPENS: usize = 100;

/// The maximum memory of a server with these connections, in MiB.
const MEMORY_MAX_MIB: u64 = 512;

/// The maximum memory that these connections add to Quorate's, in MiB. Each needs about 12 KiB. Larger futures in
/// `crates/serve/src/connection.rs` are the most likely cause of an increase.
const ADDED_MEMORY_MAX_MIB: u64 = 150;

/// The preface of an HTTP/2 connection, and an empty SETTINGS frame.
const OPENING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// The acknowledgement of the server's SETTINGS frame.
const SETTINGS_ACK: &[u8] = b"\0\0\0\x04\x01\0\0\0\0";

/// A PING frame, and the acknowledgement of the server.
const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0idlehere";
const PING_ACK: &[u8] = b"\0\0\x08\x06\x01\0\0\0\0idlehere";

/// The time limit for all operations. The server closes a connection after half a minute without a complete HTTP/1
/// head.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The minimum time after which a slow connection is closed. The shortest timeout of the server is ten seconds.
const OPEN_MIN: Duration = Duration::from_secs(5);

/// Opens a connection like that of a client between two requests.
async fn open_idle_connection(address: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("the server accepts the connection");
    stream.write_all(OPENING).await.expect("the connection is open");
    stream.write_all(SETTINGS_ACK).await.expect("the connection is open");
    let mut settings = [0; 9];
    stream.read_exact(&mut settings).await.expect("the server sends a frame");
    assert_eq!(settings[3], 4, "the first frame is no SETTINGS frame");
    stream
}

/// Sends a PING frame and waits for the acknowledgement. Other frames are ignored.
async fn ping(stream: &mut TcpStream) {
    stream.write_all(PING).await.expect("the connection is open");
    let (mut received, mut part) = (Vec::new(), [0; 1024]);
    while !received.windows(PING_ACK.len()).any(|window| window == PING_ACK) {
        let read =
            timeout(TIMEOUT, stream.read(&mut part)).await.expect("the server responds in time");
        let bytes = read.expect("the connection is open");
        assert!(bytes > 0, "the server closed an idle connection");
        received.extend_from_slice(&part[..bytes]);
    }
}

/// Opens idle connections, and checks some of them with a ping. Returns them and the server's peak memory in MiB.
async fn open_idle_connections(server: &Server, count: usize) -> (Vec<TcpStream>, u64) {
    let address = server.client_address();
    let opening = stream::iter(0..count)
        .map(|_| open_idle_connection(address))
        .buffer_unordered(CONCURRENT_OPENS);
    let mut connections: Vec<TcpStream> = opening.collect().await;
    for stream in connections.iter_mut().step_by(count / 100 + 1) {
        ping(stream).await;
    }
    (connections, server.memory_peak_mib())
}

#[test]
fn ten_thousand_idle_connections_need_little_memory() {
    let Some(etcd) = Program::current_etcd() else { return };
    let files = usize::try_from(raise_open_files() - OTHER_FILES).unwrap();
    let connections = CONNECTIONS.min(files);
    if connections < CONNECTIONS {
        testkit::installed::report_skipped("a higher limit of open files");
    }
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = Server::start(&subject(), Options::without_sync());
    runtime.block_on(async {
        let before = server.memory_peak_mib();
        let probe = LatencyProbe::start(&server);
        let started = Instant::now();
        let (open, peak) = open_idle_connections(&server, connections).await;
        let took = started.elapsed().as_secs_f64();
        let latencies = probe.end().await;
        assert!(peak < MEMORY_MAX_MIB, "{peak} MiB");
        if server.program().is_quorate() {
            assert!(peak < before + ADDED_MEMORY_MAX_MIB, "from {before} to {peak} MiB");
        }
        drop(open);
        let etcd = Server::start(&etcd, Options::without_sync());
        let (open, etcd_peak) = open_idle_connections(&etcd, connections).await;
        drop(open);
        figures::note(
            "idle",
            format!(
                "{connections} idle connections in {took:.1} s: peak {before} to {peak} MiB, \
                 {} {etcd_peak} MiB; {latencies}",
                etcd.program().name
            ),
        );
    });
}

/// The data that a slow client sends, one byte at a time.
#[derive(Clone, Copy, Debug)]
enum SlowRequest {
    /// Sends these bytes, and then nothing.
    Once(&'static [u8]),
    /// Sends these bytes, and then repeats the last one.
    Endless(&'static [u8]),
}

/// Sends data slowly until the server closes the connection. Returns the time until then.
async fn send_slowly(address: SocketAddr, request: SlowRequest) -> Duration {
    let started = Instant::now();
    let mut stream = TcpStream::connect(address).await.expect("the server accepts the connection");
    let mut pace = interval(Duration::from_millis(100));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut sent, mut received) = (0, [0; 1024]);
    loop {
        tokio::select! {
            _ = pace.tick() => {
                let byte = match request {
                    SlowRequest::Once(bytes) => bytes.get(sent),
                    SlowRequest::Endless(bytes) => bytes.get(sent).or(bytes.last()),
                };
                let Some(byte) = byte else { continue };
                sent += 1;
                if stream.write_all(&[*byte]).await.is_err() {
                    return started.elapsed();
                }
            }
            read = stream.read(&mut received) => {
                if read.is_err() || read.is_ok_and(|bytes| bytes == 0) {
                    return started.elapsed();
                }
            }
        }
        assert!(started.elapsed() < TIMEOUT, "the connection is never closed: {request:?}");
    }
}

#[test]
fn slow_requests_are_closed() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = Server::start(&subject(), Options::without_sync());
    let clients = [
        SlowRequest::Once(b""),
        SlowRequest::Once(b"PRI * HTT"),
        SlowRequest::Once(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"),
        SlowRequest::Endless(b"GET /version HTTP/1.1\r\nX-A: b"),
        SlowRequest::Endless(b"POST /etcdserverpb.KV/Range HTTP/1.1\r\nHost: a\r\nX-A: b"),
    ];
    let peers = [
        SlowRequest::Once(b""),
        SlowRequest::Endless(b"GET /raft/probing HTTP/1.1\r\nX-A: b"),
        SlowRequest::Endless(
            b"POST /raft HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\nX-Raft-To: 1",
        ),
    ];
    runtime.block_on(async {
        let probe = LatencyProbe::start(&server);
        let (client, peer) = (server.client_address(), server.peer_address());
        let all = clients.map(|request| (client, request)).into_iter();
        let all = all.chain(peers.map(|request| (peer, request)));
        // Send each request on ten connections.
        let all: Vec<_> = std::iter::repeat_n(all, 10).flatten().collect();
        let sending = all.iter().map(|(address, request)| send_slowly(*address, *request));
        let open_times = join_all(sending).await;
        assert!(open_times.iter().all(|time| *time > OPEN_MIN), "closed too early: {open_times:?}");
        let longest = open_times.iter().max().expect("there are connections").as_secs();
        let latencies = probe.end().await;
        let figure = format!("{} slow connections are closed within {longest} s", open_times.len());
        figures::note("slow-loris", format!("{figure}; {latencies}"));
    });
}
