//! Tests with one real member. The other member of its cluster is simulated by the test.

use member::Member;
use quorate_server::config::{BootstrapConfig, CorruptionConfig, RaftConfig};
use quorate_server::{Config, Error, Server};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

/// Starts a member that replies to all requests with the hash of a revision that no other member has reached. Returns
/// its peer URL.
fn start_mock_peer() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || respond(stream));
        }
    });
    url
}

fn respond(mut stream: TcpStream) -> std::io::Result<()> {
    let (mut request, mut part) = (Vec::new(), [0; 4096]);
    while !request.windows(4).any(|four| four == b"\r\n\r\n") {
        let count = stream.read(&mut part)?;
        if count == 0 {
            return Ok(());
        }
        request.extend_from_slice(&part[..count]);
    }
    let body = r#"{"header":{"revision":1000000},"hash":1,"hash_revision":1000000}"#;
    let length = body.len();
    let head = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
    stream.write_all((head + body).as_bytes())?;
    // Read the rest of the request, or the system would discard the response.
    std::io::copy(&mut stream, &mut std::io::sink()).map(drop)
}

fn config(dir: &Path) -> Config {
    let heartbeat_interval = Duration::from_millis(20);
    Config {
        data_dir: dir.to_owned(),
        raft: RaftConfig { heartbeat_interval, ..<_>::default() },
        ..Config::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_without_the_log_is_not_promoted_and_gets_an_alarm() {
    let dir = tempfile::tempdir().expect("a place for files");
    let corrupt_check_period = Some(Duration::from_millis(50));
    let server = Server::start(Config {
        corruption: CorruptionConfig {
            check_period: corrupt_check_period,
            ..config(dir.path()).corruption
        },
        ..config(dir.path())
    })
    .await;
    let server = server.expect("it starts");
    assert!(server.ready().await);
    let unknown = server.promote_member(77).await;
    assert_eq!(unknown, Err(Error::Api(api::Error::MemberNotFound)));
    let learner = Member { is_learner: true, ..Member::new("", vec![start_mock_peer()], "", None) };
    server.add_member(&learner).await.expect("there may be one");
    let early = server.promote_member(learner.id).await;
    assert_eq!(early, Err(Error::Api(api::Error::LearnerNotReady)));
    let status = server.raft_status_json().await.expect("it runs");
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    assert_eq!(status["progress"].as_object().map(serde_json::Map::len), Some(2), "{status}");
    let failures = [api::Error::LearnerNotReady, api::Error::MemberNotFound];
    let failures = failures.map(|error| (error.to_string(), 1));
    assert_eq!(server.metrics().promotion_failures(), failures);
    let deadline = Instant::now() + Duration::from_secs(20);
    while server.alarms().is_empty() {
        assert!(Instant::now() < deadline, "the leader compares the keys");
        tokio::task::yield_now().await;
    }
    assert_eq!(server.alarms()[0].member_id, learner.id);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_a_quorum_has_no_leader() {
    let dir = tempfile::tempdir().expect("a place for files");
    let members = format!("default=http://localhost:2380,other={}", start_mock_peer());
    let initial_cluster = member::InitialCluster::parse(&members).expect("two members");
    let server = Server::start(Config {
        bootstrap: BootstrapConfig { initial_cluster, ..config(dir.path()).bootstrap },
        ..config(dir.path())
    })
    .await;
    let server = server.expect("it starts");
    assert!(!server.has_leader() && !server.leads());
    let lost = tokio::time::timeout(Duration::from_secs(20), server.leader_lost()).await;
    lost.expect("the member reports the lost leader");
    server.stop().await;
}
