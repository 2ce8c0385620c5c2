//! Registrations in a discovery service, with invalid settings, failures and full clusters.

use super::*;
use crate::discovery::Discovery;
use client::EtcdError;
use fake_server::{FakeServer, Outcome};
use std::io::Read as _;
use testkit::Logs;
use tokio::io::copy_bidirectional;
use tokio::net::UnixListener;
use tokio::time::Instant;
use tracing::Level;

/// The key with the expected number of members, for the token `t`.
const SIZE: &str = "/_etcd/registry/t/_config/size";

/// Starts a discovery service, and returns the settings for it.
async fn start() -> (FakeServer, Service) {
    let server = FakeServer::default();
    let service = Service {
        endpoints: vec![server.listen().await.to_string()],
        token: "t".to_owned(),
        dial_timeout: Duration::from_secs(9),
        request_timeout: Duration::from_secs(9),
        // The interval and the timeout of pings.
        keepalive: (Duration::ZERO, Duration::from_secs(9)),
        tls_files: Default::default(),
        insecure_transport: true,
        insecure_skip_verify: false,
        user: Default::default(),
    };
    (server, service)
}

/// Registers the member `a`, and returns the cluster in the format of `--initial-cluster`.
async fn join(service: &Service) -> Result<String, String> {
    let urls = ["http://a:1".to_owned(), "http://a:2".to_owned()];
    service.join("a", &urls).await.map(|cluster| cluster.to_string())
}

#[tokio::test]
async fn invalid_settings_of_the_service_are_reported() {
    let (server, service) = start().await;
    assert_eq!(join(&service).await, Err("discovery: size key not found".to_owned()));
    for size in ["", "two", "0", "-1"] {
        server.put(SIZE, size);
        assert_eq!(join(&service).await, Err("discovery: size key is bad".to_owned()), "{size}");
    }
    // White space around the size is accepted. Another member has taken the only slot.
    server.put(SIZE, " 1\n");
    server.put("/_etcd/registry/t/members/1", "b");
    let full = Err("discovery: cluster is full".to_owned());
    assert_eq!(join(&service).await, full);
    // This member is one of two, and the other one has registered an invalid URL.
    server.put(SIZE, "2");
    let error = join(&service).await.expect_err("b has no URL");
    assert!(error.starts_with("discovery: invalid peer URL: "), "{error}");
}

#[tokio::test]
async fn a_member_waits_for_the_others_and_repeats_failed_requests() {
    let _delay = DISCOVERY_RETRY_DELAY.set(Duration::from_millis(1));
    let _delay_max = DISCOVERY_RETRY_DELAY_MAX.set(Duration::from_millis(2));
    let (server, mut service) = start().await;
    server.require_login("root", "secret");
    server.put(SIZE, "2");
    for _ in 0..3 {
        server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
    }
    let logs = Logs::record("quorate_config");
    let others = async {
        while server.requests::<client::pb::PutRequest>("Put").is_empty() {
            tokio::task::yield_now().await;
        }
        server.put("/_etcd/registry/t/members/1", "b=http://b:1");
    };
    // `user` is a pair of name and password. As in etcd, the name can have the form `name:password`.
    service.user.0 = "root:secret".to_owned();
    let (cluster, ()) = tokio::join!(join(&service), others);
    assert_eq!(cluster.as_deref(), Ok("a=http://a:1,a=http://a:2,b=http://b:1"));
    let warning = "a request to the discovery service failed; retrying error=\"etcdserver: permission denied\"";
    assert_eq!(logs.take(Level::WARN), [warning; 3]);
}

#[tokio::test]
async fn a_restarted_member_registers_only_once_and_a_late_one_is_rejected() {
    let (server, service) = start().await;
    server.put(SIZE, "2");
    let puts = || server.requests::<client::pb::PutRequest>("Put");
    let registering = async {
        while puts().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    // Cancel the first `join` after `a` has registered, and before `b` has. This simulates a member that is stopped.
    tokio::select! {
        joined = join(&service) => panic!("{joined:?}"),
        () = registering => {}
    }
    server.put("/_etcd/registry/t/members/1", "b=http://b:1");
    let urls = ["http://a:1".to_owned(), "http://a:2".to_owned()];
    let discovery = Discovery::Service(Box::new(service.clone()));
    let (cluster, token) = discovery.cluster("a", &urls).await.expect("both are registered");
    assert_eq!(cluster.to_string(), "a=http://a:1,a=http://a:2,b=http://b:1");
    assert_eq!(token.as_deref(), Some("t"));
    assert_eq!(puts().len(), 1);
    let late = service.join("c", &["http://c:1".to_owned()]).await;
    assert_eq!(late, Err("discovery: cluster is full".to_owned()));
    assert_eq!(puts().len(), 1);
}

#[tokio::test]
async fn plain_text_is_used_only_if_it_is_permitted() {
    // The first byte shows the protocol: `P` starts the HTTP/2 preface in plain text, and 22 starts a TLS handshake.
    for (insecure_transport, expected) in [(true, b'P'), (false, 22)] {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("the listener has an address").to_string();
        let (_server, service) = start().await;
        let service = Service { endpoints: vec![address], insecure_transport, ..service };
        let first_byte = tokio::task::spawn_blocking(move || {
            let (mut stream, _) = listener.accept().expect("the member connects");
            let mut first_byte = [0];
            stream.read_exact(&mut first_byte).expect("the member sends data");
            first_byte[0]
        });
        tokio::select! {
            joined = join(&service) => panic!("{joined:?}"),
            first_byte = first_byte => assert_eq!(first_byte.ok(), Some(expected)),
        }
    }
}

#[tokio::test]
async fn tls_settings_are_checked_before_the_first_request() {
    let (_server, service) = start().await;
    // The files are the client certificate, its key, and the CA certificates.
    let missing =
        |files: [&str; 3]| Service { tls_files: files.map(str::to_owned), ..service.clone() };
    for files in [["/no-cert", "/no-key", ""], ["", "", "/no-ca"]] {
        let error = join(&missing(files)).await.expect_err("there is no such file");
        assert!(error.starts_with("--discovery-endpoints: "), "{error}");
    }
    let service = Service { insecure_skip_verify: true, ..service };
    service.connect().expect("skipping verification needs no certificate file");
    assert!(!format!("{service:?}").contains("token"), "{service:?}");
}

#[tokio::test(start_paused = true)]
async fn the_retry_delay_doubles_up_to_its_maximum() {
    let _delay = DISCOVERY_RETRY_DELAY.set(Duration::from_millis(70));
    let _delay_max = DISCOVERY_RETRY_DELAY_MAX.set(Duration::from_millis(150));
    let (server, mut service) = start().await;
    server.put(SIZE, "1");
    for _ in 0..4 {
        server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
    }
    // The paused clock advances whenever all tasks wait. A Unix socket delivers data at once, so the clock does not
    // advance while a request is in transit.
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("socket");
    let listener = UnixListener::bind(&path).expect("the path is free");
    service.endpoints = vec![format!("unix://{}", path.display())];
    let discovery_server = server.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut to_server = discovery_server.open();
            tokio::spawn(async move { copy_bidirectional(&mut stream, &mut to_server).await });
        }
    });
    let begin = Instant::now();
    assert_eq!(join(&service).await.as_deref(), Ok("a=http://a:1,a=http://a:2"));
    let times = server.times("Range").into_iter().map(|time| (time - begin).as_millis());
    // The four pauses are 70 ms, 140 ms, 150 ms and 150 ms, because the maximum is 150 ms.
    assert_eq!(times.take(5).collect::<Vec<_>>(), [0, 70, 210, 360, 510]);
}
