//! Sends data that violates the protocol to both ports. The server must continue to serve other clients, with bounded
//! memory. On the peer port, invalid requests must have the same responses as in etcd.

use prost::Message as _;
use quorate_process::{LatencyProbe, Options, Program, Rng, Server, TIMEOUT, subject};
use raftpb::{Message, MessageType};
use std::net::SocketAddr;
use testkit::figures;
use testkit::http2::{Frame, GOAWAY, PING, PREFACE, RST_STREAM, call, frame};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The maximum memory of the server, in MiB.
const MEMORY_MAX_MIB: u64 = 256;

/// The data that a server has sent on a connection.
#[derive(Debug)]
struct Received {
    bytes: Vec<u8>,
    /// The server has closed the connection.
    is_closed: bool,
}

/// Sends data on a new connection, and reads until `is_complete` returns true or the server closes the connection.
async fn send(
    address: SocketAddr,
    bytes: &[u8],
    is_complete: impl Fn(&Received) -> bool,
) -> Received {
    let mut stream = TcpStream::connect(address).await.expect("the server accepts connections");
    let (mut reader, mut writer) = stream.split();
    let write = async {
        // The server may close the connection before it has read everything.
        let _ = writer.write_all(bytes).await;
        std::future::pending::<Received>().await
    };
    let read = async {
        let (mut received, mut part) =
            (Received { bytes: Vec::new(), is_closed: false }, [0; 4096]);
        while !received.is_closed && !is_complete(&received) {
            match reader.read(&mut part).await {
                Ok(0) | Err(_) => received.is_closed = true,
                Ok(count) => received.bytes.extend_from_slice(&part[..count]),
            }
        }
        received
    };
    let exchange = async {
        tokio::select! {
            received = read => received,
            received = write => received,
        }
    };
    timeout(TIMEOUT, exchange).await.expect("the server responds or closes the connection")
}

/// The payload of the PING at the end of each HTTP/2 connection.
const LAST_PING: &[u8; 8] = b"the last";

/// Returns a connection preface followed by these frames and a PING.
fn connection(frames: &[Vec<u8>]) -> Vec<u8> {
    let (settings, ping) = (frame(4, 0, 0, &[]), frame(6, 0, 0, LAST_PING));
    [PREFACE.to_vec(), settings, frames.concat(), ping].concat()
}

/// Returns the header block of a gRPC call, as HPACK literals without compression.
fn head() -> Vec<u8> {
    call("/etcdserverpb.KV/Range")
}

/// Returns invalid HTTP/2 connections with their names.
fn broken_http2() -> Vec<(&'static str, Vec<u8>)> {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const WINDOW: u8 = 8;
    const CONTINUATION: u8 = 9;
    let streams = |count: u32| (0..count).map(|number| 2 * number + 1);
    // The server permits only a limited number of resets per time.
    let resets = streams(20_000)
        .flat_map(|id| [frame(HEADERS, 4, id, &head()), frame(RESET, 0, id, &8u32.to_be_bytes())]);
    let mut rows: Vec<(&'static str, Vec<Vec<u8>>)> = vec![
        ("frame too large", vec![vec![0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1]]),
        ("settings of odd length", vec![frame(SETTINGS, 0, 0, &[1, 2, 3])]),
        ("settings on a stream", vec![frame(SETTINGS, 0, 1, &[])]),
        ("headers on stream 0", vec![frame(HEADERS, 4, 0, &head())]),
        ("headers on an even stream", vec![frame(HEADERS, 4, 2, &head())]),
        ("data on an idle stream", vec![frame(DATA, 1, 7, b"data")]),
        ("window of 0", vec![frame(WINDOW, 0, 0, &[0; 4])]),
        ("window too large", vec![frame(WINDOW, 0, 0, &[0x7f, 0xff, 0xff, 0xff]); 3]),
        ("continuation without headers", vec![frame(CONTINUATION, 4, 1, &head())]),
        ("hpack garbage", vec![frame(HEADERS, 4, 1, &[0xff; 300])]),
        ("a pseudo header twice", vec![frame(HEADERS, 4, 1, &[head(), head()].concat())]),
        ("padding beyond the frame", vec![frame(HEADERS, 0xc, 1, &[200, 1, 2])]),
        ("an unknown frame", vec![frame(77, 0, 1, b"?")]),
        ("reset of an idle stream", vec![frame(RESET, 0, 9, &[0; 4])]),
        ("flood of settings", vec![frame(SETTINGS, 0, 0, &[0, 3, 0, 0, 0, 9]); 20_000]),
        ("flood of pings", vec![frame(PING, 0, 0, b"pingping"); 20_000]),
        ("flood of resets", resets.collect()),
        ("calls without end", streams(5000).map(|id| frame(HEADERS, 4, id, &head())).collect()),
    ];
    let more = frame(
        CONTINUATION,
        0,
        1,
        &[&[0x00u8, 1, b'a', 0x7f, 0x81, 0x7f][..], &[b'b'; 16_000]].concat(),
    );
    let mut endless = vec![frame(HEADERS, 0, 1, &head())];
    endless.extend(std::iter::repeat_n(more, 2000));
    rows.push(("headers without end", endless));
    let empty = [vec![frame(HEADERS, 4, 1, &head())], vec![frame(DATA, 0, 1, &[]); 50_000]];
    rows.push(("empty data without end", empty.concat()));
    rows.into_iter().map(|(name, frames)| (name, connection(&frames))).collect()
}

/// Returns invalid HTTP/1 connections with their names.
fn broken_http1() -> Vec<(&'static str, Vec<u8>)> {
    let text = |text: &str| text.as_bytes().to_vec();
    let mut rng = Rng::new(1);
    let mut garbage = || {
        (0..1 << 16)
            .map(|_| u8::try_from(rng.below(256)).expect("the number fits into a byte"))
            .collect()
    };
    let long = "x".repeat(4 << 20);
    vec![
        ("garbage", garbage()),
        ("other garbage", garbage()),
        ("zeros", vec![0; 1 << 16]),
        ("a TLS handshake", vec![22, 3, 1, 0, 200, 1, 0, 0, 196, 3, 3]),
        ("no version", text("GET /version\r\n\r\n")),
        ("an unknown version", text("GET /version HTTP/9.9\r\n\r\n")),
        ("two hosts", text("GET /version HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n")),
        ("a header without colon", text("GET /version HTTP/1.1\r\nHost: a\r\nnothing\r\n\r\n")),
        ("a zero byte", text("GET /version HTTP/1.1\r\nHost: a\r\nX: \0\r\n\r\n")),
        ("a long path", format!("GET /{long} HTTP/1.1\r\nHost: a\r\n\r\n").into_bytes()),
        ("a long header", format!("GET / HTTP/1.1\r\nHost: a\r\nX: {long}\r\n\r\n").into_bytes()),
        ("many headers", {
            let lines = "X: y\r\n".repeat(100_000);
            format!("GET / HTTP/1.1\r\nHost: a\r\n{lines}\r\n").into_bytes()
        }),
        ("two lengths", {
            text(
                "POST /version HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\nxx",
            )
        }),
        ("a negative length", {
            text("POST /version HTTP/1.1\r\nHost: a\r\nContent-Length: -1\r\n\r\n")
        }),
        ("a broken chunk", {
            text("POST /raft HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nZZ\r\nx\r\n")
        }),
        ("an endless chunk", {
            text(
                "POST /raft HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nfffffffffffffffff\r\n",
            )
        }),
    ]
}

/// The names of the connections that are valid.
const ACCEPTED: [&str; 2] = ["an unknown frame", "calls without end"];

/// The reaction of a server to invalid data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reaction {
    /// The connection is closed, or the request has an error status or a reset.
    Rejected,
    /// The request has another status, or the PING at the end has its acknowledgement.
    Accepted,
}

/// Returns the reaction, or `None` if more data is needed.
fn reaction(received: &Received) -> Option<Reaction> {
    if received.is_closed {
        return Some(Reaction::Rejected);
    }
    if received.bytes.starts_with(b"HTTP/1.") {
        let is_error = matches!(received.bytes.get(9)?, b'4' | b'5');
        return Some(if is_error { Reaction::Rejected } else { Reaction::Accepted });
    }
    let mut rest = received.bytes[..].into();
    while let Some(frame) = Frame::take(&mut rest) {
        match frame.kind {
            RST_STREAM | GOAWAY => return Some(Reaction::Rejected),
            PING if frame.payload == LAST_PING[..] => return Some(Reaction::Accepted),
            _ => {}
        }
    }
    None
}

#[test]
fn invalid_data_closes_only_its_own_connection() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let program = subject();
    let mut server = Server::start(&program, Options::without_sync());
    runtime.block_on(async {
        let probe = LatencyProbe::start(&server);
        let (mut sent, (client, peer)) = (0, (server.client_address(), server.peer_address()));
        for (name, bytes) in broken_http1().into_iter().chain(broken_http2()) {
            for address in [client, peer] {
                let received = send(address, &bytes, |received| reaction(received).is_some()).await;
                assert!(server.runs(), "{name}: the server has exited: {}", server.log());
                // The peer port does not support HTTP/2.
                let is_accepted =
                    ACCEPTED.contains(&name) && (address == client || !bytes.starts_with(PREFACE));
                let expected = if is_accepted { Reaction::Accepted } else { Reaction::Rejected };
                if program.is_quorate() {
                    assert_eq!(reaction(&received), Some(expected), "{name} at {address}");
                }
                sent += 1;
            }
        }
        let (latencies, peak) = (probe.end().await, server.memory_peak_mib());
        assert!(peak < MEMORY_MAX_MIB, "{peak} MiB");
        let figure = format!("{sent} connections of garbage and broken frames, peak {peak} MiB");
        figures::note("frames", format!("{figure}; {latencies}"));
    });
}

/// A response on the peer port.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HttpResponse {
    status: u16,
    content_type: String,
    body: String,
}

/// The ids of a cluster and of its member, as reported on the peer port.
#[derive(Clone, Debug)]
struct ClusterIds {
    cluster: String,
    id: u64,
}

/// Sends a request. Returns `None` if the server closes the connection without a response.
async fn send_request(address: SocketAddr, head: &str, body: &[u8]) -> Option<HttpResponse> {
    let length = body.len();
    let head = format!("{head}Host: a\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
    let request = [head.as_bytes(), body].concat();
    let received =
        send(address, &request, |received| HttpResponse::parse(received).is_some()).await;
    HttpResponse::parse(&received)
}

impl HttpResponse {
    /// Parses a response. Returns `None` if it is not complete.
    fn parse(received: &Received) -> Option<Self> {
        let end = received.bytes.windows(4).position(|end| end == b"\r\n\r\n")?;
        let (head, body) =
            (String::from_utf8_lossy(&received.bytes[..end]), &received.bytes[end + 4..]);
        let status = head.split(' ').nth(1)?.parse().ok()?;
        let field = |name: &str| {
            let mut fields = head.lines().filter_map(|line| line.split_once(": "));
            let (_, value) = fields.find(|(field, _)| field.eq_ignore_ascii_case(name))?;
            Some(value.to_owned())
        };
        let body = match field("content-length").and_then(|length| length.parse::<usize>().ok()) {
            Some(length) => body.get(..length)?.to_vec(),
            None if field("transfer-encoding").is_some() => join_chunks(body, received.is_closed)?,
            None if received.is_closed || status == 204 => body.to_vec(),
            None => return None,
        };
        let body = String::from_utf8_lossy(&body).into_owned();
        Some(Self { status, content_type: field("content-type").unwrap_or_default(), body })
    }
}

/// Returns the content of a chunked body, or `None` if the body is not complete.
fn join_chunks(mut chunks: &[u8], is_closed: bool) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    // Go's server interrupts some responses instead of completing them.
    while !(chunks.is_empty() && is_closed) {
        let end = chunks.windows(2).position(|end| end == b"\r\n")?;
        let length = usize::from_str_radix(std::str::from_utf8(&chunks[..end]).ok()?, 16).ok()?;
        let rest = &chunks[end + 2..];
        body.extend_from_slice(rest.get(..length)?);
        chunks = rest.get(length + 2..)?;
        if length == 0 {
            break;
        }
    }
    Some(body)
}

async fn cluster_ids(address: SocketAddr) -> ClusterIds {
    let request = "GET /members HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".as_bytes();
    let received = send(address, request, |received| HttpResponse::parse(received).is_some()).await;
    let body = HttpResponse::parse(&received).expect("the server responds").body;
    let head = String::from_utf8_lossy(&received.bytes);
    let is_cluster_id = |line: &str| line.to_ascii_lowercase().starts_with("x-etcd-cluster-id:");
    let cluster = head.lines().find(|line| is_cluster_id(line)).expect("the response has the id");
    let members: serde_json::Value = serde_json::from_str(&body).expect("members are JSON");
    let id = members[0]["id"].as_u64().expect("the id is a number");
    ClusterIds {
        cluster: cluster.split_once(": ").expect("the header has a value").1.to_owned(),
        id,
    }
}

/// Returns the name, head and body of requests that members do not send.
fn invalid_peer_requests(cluster_ids: &ClusterIds) -> Vec<(String, String, Vec<u8>)> {
    let versions = "X-Server-Version: 3.7.4\r\nX-Min-Cluster-Version: 3.0.0\r\n";
    let (cluster, id) = (&cluster_ids.cluster, format!("{:x}", cluster_ids.id));
    let identity_headers =
        format!("{versions}X-Etcd-Cluster-ID: {cluster}\r\nX-Server-From: abc\r\n");
    let message = |kind: i32, to: u64| Message {
        r#type: Some(kind),
        to: Some(to),
        from: Some(0xabc),
        ..Message::default()
    };
    let framed = |message: &Message| {
        let bytes = message.encode_to_vec();
        [(bytes.len() as u64).to_be_bytes().to_vec(), bytes].concat()
    };
    let mut rows = Vec::new();
    let mut row = |name: &str, start: &str, headers: &str, body: Vec<u8>| {
        let head = format!("{start} HTTP/1.1\r\n{headers}");
        rows.push((format!("{start}: {name}"), head, body));
    };
    for path in ["/raft", "/raft/snapshot"] {
        let post = format!("POST {path}");
        row("no headers", &post, "", Vec::new());
        row("another method", &format!("GET {path}"), &identity_headers, Vec::new());
        row("another cluster", &post, &format!("{versions}X-Etcd-Cluster-ID: 77\r\n"), vec![]);
        row("old", &post, &identity_headers.replace("3.7.4", "2.3.0"), Vec::new());
        row("far ahead", &post, &identity_headers.replace("3.0.0", "4.0.0"), Vec::new());
        row("garbage", &post, &identity_headers, vec![0xff; 5000]);
    }
    row("for another member", "POST /raft", &identity_headers, message(8, 77).encode_to_vec());
    row(
        "local",
        "POST /raft",
        &identity_headers,
        message(MessageType::MsgHup as i32, cluster_ids.id).encode_to_vec(),
    );
    row(
        "incomplete",
        "POST /raft/snapshot",
        &identity_headers,
        framed(&message(7, cluster_ids.id))[..9].to_vec(),
    );
    row("no body", "POST /raft/snapshot", &identity_headers, Vec::new());
    row("invalid length", "POST /raft/snapshot", &identity_headers, vec![0x7f; 64]);
    row(
        "no snapshot",
        "POST /raft/snapshot",
        &identity_headers,
        framed(&message(8, cluster_ids.id)),
    );
    let to = format!("{identity_headers}X-Raft-To: {id}\r\n");
    for (path, headers) in [
        ("message/abc", &to),
        ("msgappv2/abc", &to),
        ("message/xyz", &to),
        ("message/", &to),
        ("nothing/abc", &to),
        ("message/abc", &identity_headers),
        ("message/abc/abc", &to),
    ] {
        row("unknown sender", &format!("GET /raft/stream/{path}"), headers, Vec::new());
    }
    row("another method", "POST /raft/stream/message/abc", &to, Vec::new());
    row("no headers", "GET /raft/stream/message/abc", "", Vec::new());
    row("another method", "POST /members", "", Vec::new());
    row("another method", "DELETE /version", "", Vec::new());
    row("unknown path", "GET /", "", Vec::new());
    row("unknown path", "GET /v3/kv/range", "", Vec::new());
    row("unknown path", "GET /raft/", "", Vec::new());
    for body in [
        "",
        "{",
        "[]",
        "null",
        "7",
        "{\"revision\":-5}",
        "{\"revision\":99999}",
        "{\"revision\":\"1\"}",
    ] {
        row(body, "GET /members/hashkv", "", body.as_bytes().to_vec());
    }
    row("another cluster", "GET /members/hashkv", "X-Etcd-Cluster-ID: 77\r\n", b"{}".to_vec());
    rows
}

#[test]
fn invalid_peer_requests_have_the_same_responses_as_in_etcd() {
    let Some(etcd) = Program::current_etcd() else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut tested = Server::start(&subject(), Options::without_sync());
    let mut reference = Server::start(&etcd, Options::without_sync());
    let (mut different, mut requests_sent) = (Vec::new(), 0);
    runtime.block_on(async {
        let ids =
            (cluster_ids(tested.peer_address()).await, cluster_ids(reference.peer_address()).await);
        let rows = invalid_peer_requests(&ids.0).into_iter().zip(invalid_peer_requests(&ids.1));
        for ((name, head, body), (_, etcd_head, etcd_body)) in rows {
            let response = send_request(tested.peer_address(), &head, &body).await;
            let etcd_response =
                send_request(reference.peer_address(), &etcd_head, &etcd_body).await;
            requests_sent += 1;
            assert!(
                tested.runs() && reference.runs(),
                "{name}: a server has exited: {}",
                tested.log()
            );
            if response != etcd_response {
                different
                    .push(format!("{name}\n  tested: {response:?}\n  etcd:   {etcd_response:?}"));
            }
        }
    });
    assert!(different.is_empty(), "{} differ:\n{}", different.len(), different.join("\n"));
    figures::note(
        "peer-requests",
        format!("{requests_sent} invalid requests to the peer port have the responses of etcd"),
    );
}

/// An invalid snapshot, and messages that are larger than those of members. There is no comparison, as etcd accepts
/// both.
#[test]
fn oversized_peer_requests_are_rejected() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut server = Server::start(&subject(), Options::without_sync());
    runtime.block_on(async {
        let address = server.peer_address();
        let cluster_ids = cluster_ids(address).await;
        let probe = LatencyProbe::start(&server);
        let headers = format!(
            "X-Server-Version: 3.7.4\r\nX-Min-Cluster-Version: 3.0.0\r\nX-Server-From: abc\r\n\
             X-Etcd-Cluster-ID: {}\r\n",
            cluster_ids.cluster
        );
        let metadata = raftpb::SnapshotMetadata {
            index: Some(1_000_000),
            term: Some(1000),
            ..Default::default()
        };
        let snapshot = Message {
            r#type: Some(MessageType::MsgSnap as i32),
            to: Some(cluster_ids.id),
            from: Some(0xabc),
            term: Some(1000),
            snapshot: Some(raftpb::Snapshot { data: None, metadata: Some(metadata) }),
            ..Message::default()
        };
        let envelope = snapshot.encode_to_vec();
        let mut body = (envelope.len() as u64).to_be_bytes().to_vec();
        body.extend(envelope);
        body.extend(vec![7; 100_000]);
        let head = format!("POST /raft/snapshot HTTP/1.1\r\n{headers}");
        let response = send_request(address, &head, &body).await.expect("the server responds");
        assert_eq!(response.status, 500, "{response:?}");
        // Eight concurrent requests of 100 MiB each: the server reads two and lets the others wait.
        let head = format!("POST /raft HTTP/1.1\r\n{headers}");
        let body = vec![0x0a; 100 << 20];
        let posts = (0..8).map(|_| send_request(address, &head, &body));
        for response in futures_util::future::join_all(posts).await {
            assert_eq!(response.expect("the server responds").status, 400);
        }
        assert!(server.runs(), "{}", server.log());
        let (latencies, peak) = (probe.end().await, server.memory_peak_mib());
        assert!(peak < MEMORY_MAX_MIB * 2, "{peak} MiB");
        let figure = format!("8 posts of 100 MiB to the peer port, peak {peak} MiB");
        figures::note("peer-posts", format!("{figure}; {latencies}"));
    });
}
