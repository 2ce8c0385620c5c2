//! Tests all status codes and texts of the peer port, with raw HTTP requests.

use crate::common::{self, Member, append, message};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use prost::Message as _;
use raftpb::{Message, MessageType};
use testkit::eventually;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const GOOD: &str = "X-Server-From: 1\r\nX-Server-Version: 3.7.5\r\nX-Min-Cluster-Version: 3.0.0\r\n\
                    X-Etcd-Cluster-ID: 1000\r\nX-Raft-To: 2\r\n";

/// Returns member 2, which knows member 1 and removed member 3, and the listener of member 1, which never responds.
async fn member() -> (Member, TcpListener) {
    let two = Member::start(2).await;
    let one = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = one.local_addr().expect("bound").to_string();
    two.transport.add_peer(1, vec![common::url(&address)]);
    two.recorder.removed_ids.lock().unwrap().insert(3);
    (two, one)
}

async fn request(member: &Member, request: &str, headers: &str, body: &[u8]) -> String {
    let length = body.len();
    let head = format!(
        "{request} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n"
    );
    send(member, &[head.as_bytes(), body].concat()).await
}

async fn send(member: &Member, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(&member.address).await.expect("it listens");
    // A server that rejects the request early can close the connection before it has read everything.
    let _ = stream.write_all(bytes).await;
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response).await;
    String::from_utf8_lossy(&response).into_owned()
}

fn check(response: &str, status: u16, body: &str) {
    assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "want {status}: {response}");
    assert!(response.ends_with(&format!("\r\n\r\n{body}")), "want {body:?}: {response}");
    let lower = response.to_ascii_lowercase();
    assert!(lower.contains("x-etcd-cluster-id: 1000\r\n"), "{response}");
    assert!(lower.contains("x-server-version: 3.7.5\r\n"), "{response}");
}

#[tokio::test]
async fn streams_return_etcds_errors() {
    let (two, _one) = member().await;
    let stream = "GET /raft/stream/msgapp/1";
    let response = request(&two, "POST /raft/stream/msgapp/1", GOOD, b"").await;
    check(&response, 405, "Method Not Allowed\n");
    assert!(response.to_ascii_lowercase().contains("allow: get\r\n"), "{response}");
    let old = GOOD.replace("3.7.5", "2.3.0");
    check(&request(&two, stream, &old, b"").await, 412, "incompatible version\n");
    let silent = "X-Etcd-Cluster-ID: 1000\r\nX-Raft-To: 2\r\n";
    check(&request(&two, stream, silent, b"").await, 412, "incompatible version\n");
    let other = GOOD.replace("1000", "2000");
    check(&request(&two, stream, &other, b"").await, 412, "cluster ID mismatch\n");
    check(&request(&two, "GET /raft/stream/none/1", GOOD, b"").await, 404, "invalid path\n");
    check(&request(&two, "GET /raft/stream/1", GOOD, b"").await, 404, "invalid path\n");
    check(&request(&two, "GET /raft/stream/message/xyz", GOOD, b"").await, 404, "invalid from\n");
    check(&request(&two, "GET /raft/stream/message/3", GOOD, b"").await, 410, "removed member\n");
    let unknown = request(&two, "GET /raft/stream/message/9", GOOD, b"").await;
    check(&unknown, 404, "error sender not found\n");
    let wrong = GOOD.replace("X-Raft-To: 2", "X-Raft-To: 4");
    check(&request(&two, stream, &wrong, b"").await, 412, "to field mismatch\n");
    check(&request(&two, "GET /elsewhere", GOOD, b"").await, 404, "404 page not found\n");
    two.stop().await;
}

#[tokio::test]
async fn a_stream_starts_with_a_heartbeat() {
    let (two, _one) = member().await;
    let mut stream = TcpStream::connect(&two.address).await.expect("it listens");
    let request = format!("GET /raft/stream/msgapp/1 HTTP/1.1\r\nHost: h\r\n{GOOD}\r\n");
    stream.write_all(request.as_bytes()).await.expect("sent");
    let mut response = Vec::new();
    // The headers, and then a chunk with one byte: the heartbeat.
    while !response.ends_with(b"1\r\n\0\r\n") {
        assert!(stream.read_buf(&mut response).await.expect("an answer") > 0);
    }
    assert!(response.starts_with(b"HTTP/1.1 200 "));
    two.stop().await;
}

#[tokio::test]
async fn posts_return_etcds_errors() {
    let (two, _one) = member().await;
    let good = message(MessageType::MsgVote, 1, 2, 5).encode_to_vec();
    let response = request(&two, "GET /raft", GOOD, b"").await;
    check(&response, 405, "Method Not Allowed\n");
    assert!(response.to_ascii_lowercase().contains("allow: post\r\n"), "{response}");
    let other = GOOD.replace("1000", "2000");
    check(&request(&two, "POST /raft", &other, &good).await, 412, "cluster ID mismatch\n");
    let removed = GOOD.replace("From: 1", "From: 3");
    check(&request(&two, "POST /raft", &removed, &good).await, 403, "removed member\n");
    let forged = message(MessageType::MsgVote, 3, 2, 5).encode_to_vec();
    check(&request(&two, "POST /raft", GOOD, &forged).await, 403, "removed member\n");
    let garbage = request(&two, "POST /raft", GOOD, b"\xff\xff\xff").await;
    check(&garbage, 400, "error unmarshalling raft message\n");
    for bad in [
        message(MessageType::MsgVote, 1, 7, 5),
        message(MessageType::MsgAppResp, u64::MAX - 1, 2, 5),
        Message { r#type: Some(99), ..message(MessageType::MsgVote, 1, 2, 5) },
    ] {
        let response = request(&two, "POST /raft", GOOD, &bad.encode_to_vec()).await;
        check(&response, 500, "error processing raft message\n");
    }
    // Compat: messages that a member only sends to itself are ignored.
    for local in [
        message(MessageType::MsgHup, 1, 2, 5),
        message(MessageType::MsgStorageAppendResp, u64::MAX, 2, 5),
    ] {
        check(&request(&two, "POST /raft", GOOD, &local.encode_to_vec()).await, 204, "");
    }
    *two.recorder.is_failing.lock().unwrap() = true;
    let response = request(&two, "POST /raft", GOOD, &good).await;
    check(&response, 500, "error processing raft message\n");
    *two.recorder.is_failing.lock().unwrap() = false;
    assert!(two.messages().is_empty());
    check(&request(&two, "POST /raft", GOOD, &good).await, 204, "");
    // The header with the sender is optional.
    let anonymous = GOOD.replace("X-Server-From: 1\r\n", "");
    check(&request(&two, "POST /raft", &anonymous, &good).await, 204, "");
    assert_eq!(two.messages().len(), 2);
    two.stop().await;
}

/// The sender can be a new leader that a restarted member does not know yet.
#[tokio::test]
async fn an_unknown_sender_with_several_urls_receives_replies() {
    let (two, _one) = member().await;
    let (first, second) = (Member::start(9).await, Member::start(9).await);
    let urls = format!("X-PeerURLs: http://{},http://{}\r\n", first.address, second.address);
    let headers = GOOD.replace("From: 1", "From: 9") + &urls;
    let vote = message(MessageType::MsgVote, 9, 2, 5).encode_to_vec();
    check(&request(&two, "POST /raft", &headers, &vote).await, 204, "");
    let reply = message(MessageType::MsgVoteResp, 2, 9, 5);
    two.transport.send(vec![reply.clone()]);
    eventually("the first URL receives the reply", async || first.messages() == [reply.clone()])
        .await;
    for member in [two, first, second] {
        member.stop().await;
    }
}

#[tokio::test]
async fn snapshots_need_their_message_first() {
    let (two, _one) = member().await;
    let framed = |message: &Message| {
        let mut body = bytes::BytesMut::new();
        quorate_peer::internal::codec::message::encode(&mut body, message);
        body
    };
    let post = "POST /raft/snapshot";
    let wrong = framed(&append(1, 2, 0));
    check(&request(&two, post, GOOD, &wrong).await, 400, "wrong raft message type\n");
    let reason = "failed to decode raft message (EOF)\n";
    check(&request(&two, post, GOOD, b"").await, 400, reason);
    let short = &framed(&append(1, 2, 0))[..12];
    let reason = "failed to decode raft message (unexpected EOF)\n";
    check(&request(&two, post, GOOD, short).await, 400, reason);
    let long = u64::MAX.to_be_bytes();
    let reason = "failed to decode raft message (rafthttp: error limit exceeded)\n";
    check(&request(&two, post, GOOD, &long).await, 400, reason);
    let garbage = [&2u64.to_be_bytes()[..], b"\xff\xff"].concat();
    let reason = "failed to decode raft message (stream contains an invalid protobuf message: \
        failed to decode Protobuf message: invalid varint)\n";
    check(&request(&two, post, GOOD, &garbage).await, 400, reason);
    let forged = framed(&message(MessageType::MsgSnap, 3, 2, 0));
    check(&request(&two, post, GOOD, &forged).await, 403, "removed member\n");
    let misrouted = framed(&message(MessageType::MsgSnap, 1, 7, 0));
    check(&request(&two, post, GOOD, &misrouted).await, 500, "error processing raft message\n");
    assert!(two.recorder.saved.lock().unwrap().is_empty());
    let metadata = Some(raftpb::SnapshotMetadata { index: Some(4), ..Default::default() });
    let snapshot = Some(raftpb::Snapshot { data: None, metadata });
    let good = Message { snapshot, ..message(MessageType::MsgSnap, 1, 2, 0) };
    let mut body = framed(&good);
    body.extend_from_slice(&[1; 1000]);
    // The message would replace the state by a snapshot that does not exist.
    *two.recorder.is_disk_full.lock().unwrap() = true;
    let reason = "failed to save KV snapshot (the disk is full)\n";
    check(&request(&two, post, GOOD, &body).await, 500, reason);
    assert!(two.messages().is_empty());
    *two.recorder.is_disk_full.lock().unwrap() = false;
    check(&request(&two, post, GOOD, &body).await, 204, "");
    assert_eq!(*two.recorder.saved.lock().unwrap(), [(4, 1000)]);
    assert_eq!(two.messages(), [good]);
    two.stop().await;
}

#[tokio::test]
async fn incomplete_bodies_are_rejected() {
    let (two, _one) = member().await;
    let body = message(MessageType::MsgVote, 1, 2, 5).encode_to_vec();
    let head = format!("POST /raft HTTP/1.1\r\nHost: h\r\nContent-Length: 500\r\n{GOOD}\r\n");
    let mut stream = TcpStream::connect(&two.address).await.expect("it listens");
    stream.write_all(&[head.as_bytes(), &body].concat()).await.expect("sent");
    stream.shutdown().await.expect("half closed");
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest).await;
    assert!(two.messages().is_empty());
    two.stop().await;
}

#[tokio::test]
async fn probes_return_the_time() {
    let (two, _one) = member().await;
    let response = request(&two, "GET /raft/probing", "", b"").await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    let body = response.rsplit("\r\n\r\n").next().expect("a body");
    assert!(body.starts_with("{\"OK\":true,\"Now\":\"20") && body.ends_with("Z\"}\n"), "{body}");
    two.stop().await;
}

#[tokio::test]
async fn invalid_requests_do_not_stop_the_server() {
    let (two, _one) = member().await;
    for garbage in [
        &b"\0\0\0\0"[..],
        b"GET",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ] {
        let mut stream = TcpStream::connect(&two.address).await.expect("it listens");
        let _ = stream.write_all(garbage).await;
        let _ = stream.shutdown().await;
        let mut rest = Vec::new();
        let _ = stream.read_to_end(&mut rest).await;
    }
    let response = request(&two, "GET /raft/probing", "", b"").await;
    assert!(response.starts_with("HTTP/1.1 200 "), "{response}");
    two.stop().await;
}

/// A member of etcd opens a connection for each lease renewal that it forwards.
#[tokio::test]
async fn many_connections_are_served_at_once() {
    let files = Resource::RLIMIT_NOFILE;
    let (_, most) = getrlimit(files).expect("there is one");
    setrlimit(files, most, most).expect("up to the most");
    let (two, _one) = member().await;
    let mut kept = Vec::new();
    for count in 0..600 {
        let mut stream = TcpStream::connect(&two.address).await.expect("it listens");
        let asked = stream.write_all(b"GET /raft/probing HTTP/1.1\r\nHost: h\r\n\r\n").await;
        asked.expect("it is taken");
        let mut response = [0; 15];
        stream.read_exact(&mut response).await.unwrap_or_else(|why| panic!("{count}: {why}"));
        assert_eq!(&response, b"HTTP/1.1 200 OK");
        kept.push(stream);
    }
    two.stop().await;
}
