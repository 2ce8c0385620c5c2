//! Tests of `responses.rs`.

use super::*;
use crate::config::{Config, RaftConfig};
use crate::leases::batches::{ForwardedBatch, RenewBatchResponse};
use crate::peer_api::leader::LEADER_REQUEST_BYTES_MAX;
use crate::peer_api::mock::{MockMember, padded_json, padded_message};
use crate::peer_messages::RENEWALS_PATH;
use crate::peer_messages::request_body::PEER_BODY_TIMEOUT;
use crate::simulated::testing::put;
use crate::test_clock::assert_takes;
use api::etcdserverpb::{
    InternalRaftRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseTimeToLiveRequest,
};
use api::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
use api::membershippb::ClusterVersionSetRequest;
use net::{Dialer, Endpoint, Listener, Security, SocketOptions};
use peer::PeerUrl;
use peer::internal::PeerRequest;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

async fn start() -> (tempfile::TempDir, Server) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
    let server = Server::start(config).await.expect("the directory is new");
    assert!(server.ready().await);
    (dir, server)
}

/// Opens the peer port of a member. Returns its address.
async fn serve(server: &Server) -> String {
    let address = testkit::ports::free_address().to_string();
    let endpoint = Endpoint::Tcp(address.clone());
    let listener = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let (listener, paths) = (listener.expect("the port is free"), PeerPaths(server.clone()));
    tokio::spawn(server.clone().serve_peers(listener, paths));
    address
}

/// Sends a request such as `GET /version`. Returns the status and the body of the response.
async fn send(address: &str, request: &str, cluster_id: &str, body: &[u8]) -> (u16, String) {
    send_with_headers(address, request, &format!("x-etcd-cluster-id: {cluster_id}"), body).await
}

async fn send_with_headers(
    address: &str,
    request: &str,
    headers: &str,
    body: &[u8],
) -> (u16, String) {
    let mut stream = TcpStream::connect(address).await.expect("the member listens");
    let head = format!(
        "{request} HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\
         {headers}\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream
        .write_all(&[head.as_bytes(), body].concat())
        .await
        .expect("the member reads the request");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("the response is text");
    let (head, body) = response.split_once("\r\n\r\n").expect("a complete response");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("the status follows the version"), body.trim_end().to_owned())
}

#[tokio::test]
async fn invalid_requests_of_other_members_are_rejected_as_by_etcd() {
    let (_dir, server) = start().await;
    let address = serve(&server).await;
    let promote_itself = format!("POST /members/promote/{}", server.id());
    let (bad_method, bad_body) = ("Method Not Allowed", "error unmarshalling request");
    // Request, cluster id (`c1` is another cluster) and body; then the expected status and text.
    let cases: &[(&str, &str, &[u8], u16, &str)] = &[
        ("GET /other", "", b"", 404, "404 page not found"),
        ("POST /version", "", b"", 405, bad_method),
        ("POST /members", "", b"", 405, bad_method),
        ("POST /downgrade/enabled", "", b"", 405, bad_method),
        ("GET /downgrade/enabled", "", b"", 200, "false"),
        ("POST /members/hashkv", "", b"", 405, bad_method),
        ("GET /members/hashkv", "c1", b"", 412, "cluster ID mismatch"),
        ("GET /members/hashkv", "", b"", 400, bad_body),
        ("GET /members/hashkv", "", b"[]", 400, bad_body),
        (
            "GET /members/hashkv",
            "",
            br#"{"revision":9}"#,
            400,
            "mvcc: required revision is a future revision",
        ),
        ("GET /quorate/digest", "", b"", 405, bad_method),
        ("POST /quorate/digest", "c1", b"", 412, "cluster ID mismatch"),
        ("POST /quorate/digest", "", b"\xff", 400, "error unmarshalling request"),
        ("POST /quorate/digest", "", b"", 404, "this member runs another release"),
        ("GET /leases", "", b"", 405, bad_method),
        ("POST /leases", "", b"\xff", 400, bad_body),
        ("GET /quorate/leases", "", b"", 405, bad_method),
        ("GET /leases/internal", "", b"", 405, bad_method),
        ("POST /leases/internal", "", b"", 400, bad_body),
        ("GET /quorate/join", "", b"", 405, bad_method),
        ("POST /quorate/join", "c1", b"", 412, "cluster ID mismatch"),
        ("POST /quorate/join", "", b"{}", 400, "the body must be a member with peerURLs"),
        ("GET /members/promote/9", "", b"", 405, bad_method),
        ("POST /members/promote/x", "", b"", 404, "member x not found in cluster"),
        ("POST /members/promote/9", "", b"", 404, "membership: ID not found"),
        (&promote_itself, "", b"", 412, crate::requests::members::NOT_A_LEARNER),
    ];
    for (request, cluster_id, body, status, text) in cases {
        let response = send(&address, request, cluster_id, body).await;
        assert_eq!(response, (*status, (*text).to_owned()), "{request}");
    }
    // From now on, requests fail as on a member that stops.
    server.shared.waiters.close(server.shared.now());
    let stopped = send(&address, &promote_itself, "", b"").await;
    assert_eq!(stopped, (500, r#"{"message":"Internal Server Error"}"#.to_owned()));
    server.stop().await;
}

/// Released members read the status 404 as "compare only the keys", and any other error as "try again".
#[tokio::test]
async fn a_member_of_another_release_receives_no_digest_and_raises_no_suspicion() {
    let (_dir, server) = start().await;
    let address = serve(&server).await;
    let suspected = server.shared.comparison.suspected_from.subscribe();
    for release in ["0.1.0", "99.0.0"] {
        let request =
            DigestRequest { release: release.into(), is_suspected: true, ..<_>::default() };
        let response = send(&address, "POST /quorate/digest", "", &request.encode_to_vec()).await;
        assert_eq!(response, (404, "this member runs another release".to_owned()));
    }
    assert!(!suspected.has_changed().expect("the member runs"));
    server.stop().await;
}

#[tokio::test]
async fn lease_requests_are_rejected_unless_the_member_is_the_primary_lessor() {
    let (_dir, server) = start().await;
    let address = serve(&server).await;
    let lease_grant = Some(LeaseGrantRequest { id: 7, ttl: 60 });
    let request = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
    server.propose(request).await.expect("the lease is new");
    // A successful renewal shows that the leader has started the timers of leases.
    assert_eq!(server.lease_renew(7).await, Ok(60));
    let renewal = LeaseKeepAliveRequest { id: 7 }.encode_to_vec();
    let times = Some(LeaseTimeToLiveRequest { id: 7, keys: false });
    let times = LeaseInternalRequest { lease_time_to_live_request: times }.encode_to_vec();
    // The member remains the leader, but stops the timers of leases. In etcd's terms, it is no longer the primary
    // lessor.
    server.shared.expiry().demote();
    let not_primary = |status| (status, "not a primary lessor".to_owned());
    assert_eq!(send(&address, "POST /leases", "", &renewal).await, not_primary(400));
    assert_eq!(send(&address, "POST /leases/internal", "", &times).await, not_primary(500));
    server.stop().await;
    // A follower rejects renewals too.
    let leader = MockMember::start(|_, _| (404, Vec::new()));
    let (_dir, server) = leader.start_real_follower().await;
    let address = serve(&server).await;
    assert_eq!(send(&address, "POST /leases", "", &renewal).await, not_primary(400));
    assert_eq!(send(&address, "POST /quorate/leases", "", b"").await, not_primary(400));
    server.shared.waiters.close(server.shared.now());
    let (status, text) = send(&address, "GET /downgrade/enabled", "", b"").await;
    assert_eq!((status, &*text), (500, "failed linearized read: etcdserver: server stopped"));
    server.stop().await;
}

#[tokio::test]
async fn a_leader_replies_with_the_times_and_keys_of_the_requested_leases() {
    let (_dir, server) = start().await;
    let address = serve(&server).await;
    for (id, ttl) in [(7, 600), (8, 900)] {
        let lease_grant = Some(LeaseGrantRequest { id, ttl });
        let request = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
        server.propose(request).await.expect("the lease is new");
    }
    for key in ["b", "a"] {
        let mut request = put(key, "value");
        request.put.get_or_insert_default().lease = 7;
        server.propose(request).await.expect("the lease exists");
    }
    // A successful renewal shows that the leader has started the timers of leases.
    assert_eq!(server.lease_renew(7).await, Ok(600));
    let url = PeerUrl::parse(&format!("http://{address}")).expect("the URL is valid");
    let (dialer, cluster_id) = (Dialer::plain(), server.cluster_id());
    // Returns the body of a successful response. 1000 is the maximum size of the response in bytes.
    let request = async |path, body: Vec<u8>| {
        let request = PeerRequest::post_protobuf(path, body.into(), 1000);
        let timeout = Duration::from_secs(20);
        let reply =
            peer::internal::request_once(&dialer, &url, cluster_id, &request, timeout).await;
        let reply = reply.expect("the member replies");
        (reply.status == 200).then_some(reply.body)
    };
    for (id, ttl) in [(7, Some(600)), (8, Some(900)), (9, None)] {
        let renewal = LeaseKeepAliveRequest { id }.encode_to_vec();
        let renewed = request("/leases", renewal).await;
        let renewed = renewed
            .map(|body| LeaseKeepAliveResponse::decode(body).expect("the response is valid"));
        assert_eq!(renewed.map(|renewed| (renewed.id, renewed.ttl)), ttl.map(|ttl| (id, ttl)));
    }
    let renewals = ForwardedBatch { ids: vec![8, 9, 7], term: None }.encode_to_vec();
    let renewed = request(RENEWALS_PATH, renewals).await.expect("the member is the leader");
    let renewed = RenewBatchResponse::decode(renewed).expect("the response is valid");
    // Lease 9 does not exist, so its time to live is 0.
    assert_eq!(renewed.ttls, [900, 0, 600]);
    for (keys, expected) in [(true, &["a", "b"][..]), (false, &[])] {
        let times = Some(LeaseTimeToLiveRequest { id: 7, keys });
        let times = LeaseInternalRequest { lease_time_to_live_request: times }.encode_to_vec();
        let times = request("/leases/internal", times).await.expect("the lease exists");
        let times = LeaseInternalResponse::decode(times).expect("the response is valid");
        let times = times.lease_time_to_live_response.expect("the lease exists");
        assert_eq!((times.id, times.granted_ttl), (7, 600));
        // The remaining time is rounded down.
        assert!((500..600).contains(&times.ttl), "{times:?}");
        assert_eq!(times.keys, expected);
    }
    server.stop().await;
}

#[tokio::test]
async fn the_size_of_requests_of_other_members_is_limited() {
    let _limits = (HASH_REQUEST_BYTES_MAX.set(30), LEADER_REQUEST_BYTES_MAX.set(40));
    let (_dir, server) = start().await;
    let address = serve(&server).await;
    let url = PeerUrl::parse(&format!("http://{address}")).expect("the URL is valid");
    let (dialer, cluster_id) = (Dialer::plain(), server.cluster_id());
    let status = async |request: PeerRequest| {
        let timeout = Duration::from_secs(20);
        let reply =
            peer::internal::request_once(&dialer, &url, cluster_id, &request, timeout).await;
        reply.expect("the member replies").status
    };
    let hash = |bytes| {
        let body = padded_json(bytes, r#"{"revision":0}"#).into();
        PeerRequest { body, ..PeerRequest::get("/members/hashkv", 1000) }
    };
    assert_eq!([status(hash(30)).await, status(hash(31)).await], [200, 400]);
    let renewal = |bytes| {
        let body = padded_message(bytes, &LeaseKeepAliveRequest { id: 7 }).into();
        PeerRequest::post_protobuf("/leases", body, 1000)
    };
    // 404 shows that the request within the limit was read: there is no such lease.
    assert_eq!([status(renewal(40)).await, status(renewal(41)).await], [404, 413]);
    server.stop().await;
}

/// Sends a request with an incomplete body on a connection in memory, which works with a paused clock. Returns the
/// response after the member has closed the connection.
async fn send_incomplete(server: &Server, request: &str) -> String {
    let (mut client, connection) = tokio::io::duplex(1024);
    let request = format!("{request} HTTP/1.1\r\nhost: h\r\ncontent-length: 9\r\n\r\n1");
    client.write_all(request.as_bytes()).await.expect("the connection is open");
    let server = server.clone();
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let server = server.clone();
        let path = Path::parse(request.uri().path()).expect("the path exists");
        async move { std::io::Result::Ok(respond(&server, path, request).await) }
    });
    let serving = hyper::server::conn::http1::Builder::new()
        .serve_connection(hyper_util::rt::TokioIo::new(connection), service);
    let served = tokio::time::timeout(Duration::from_secs(3600), serving).await;
    served.expect("the member stops waiting").expect("the member sends a response");
    let mut response = String::new();
    client.read_to_string(&mut response).await.expect("the response is text");
    response
}

#[tokio::test]
async fn requests_with_an_incomplete_body_time_out() {
    let (_dir, server) = start().await;
    // The handlers read the body first, so the member need not run while the clock advances.
    server.stop().await;
    tokio::time::pause();
    for request in [
        "GET /members/hashkv",
        "POST /leases",
        "POST /leases/internal",
        "POST /quorate/leases",
        "POST /quorate/join",
    ] {
        let response = send_incomplete(&server, request).await;
        assert!(response.starts_with("HTTP/1.1 400 "), "{request}: {response}");
        assert!(response.contains("error reading body"), "{request}: {response}");
    }
    let timeout = Duration::from_secs(7);
    let _limit = PEER_BODY_TIMEOUT.set(timeout);
    assert_takes(timeout, send_incomplete(&server, "POST /leases")).await;
}

#[tokio::test]
async fn a_downgrade_is_reported_at_its_target_version_unless_a_member_is_expected() {
    let (_dir, server) = start().await;
    let address = serve(&server).await;
    let is_enabled = async || send(&address, "GET /downgrade/enabled", "", b"").await.1;
    let target = member::SERVER_VERSION.downgrade_target().expect("there is an earlier version");
    server.begin_downgrade(&target.to_string()).await.expect("the target is valid");
    let cluster_version_set = Some(ClusterVersionSetRequest { ver: target.to_string() });
    let request = InternalRaftRequest { cluster_version_set, ..InternalRaftRequest::default() };
    server.propose(request).await.expect("the version is valid");
    assert_eq!(is_enabled().await, "true");
    let peer_urls = vec![format!("http://{}", testkit::ports::free_address())];
    let learner = member::Member { id: 7, peer_urls, is_learner: true, ..<_>::default() };
    server.add_member(&learner).await.expect("the cluster is healthy");
    assert_eq!(is_enabled().await, "false");
    server.stop().await;
}

#[tokio::test]
async fn a_batch_with_the_term_of_a_voter_needs_no_response_to_a_heartbeat() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let config = Config {
        data_dir: dir.path().to_owned(),
        raft: RaftConfig {
            strict_reconfig_check: false, // The leader does not notice in this test that it has no quorum.
            heartbeat_interval: Duration::from_secs(10),
            ..<_>::default()
        },
        ..Config::default()
    };
    let server = Server::start(config).await.expect("the directory is new");
    assert!(server.ready().await);
    let (silent, _port) = MockMember::silent();
    let voter = member::Member::new("", vec![silent.url], "", None);
    server.add_member(&voter).await.expect("the URL is new");

    let address = serve(&server).await;
    let renew = async |cluster_id: u64, term| {
        let headers = format!("x-etcd-cluster-id: {cluster_id:x}\r\nx-server-from: {:x}", voter.id);
        let batch = ForwardedBatch { ids: vec![8], term }.encode_to_vec();
        send_with_headers(&address, "POST /quorate/leases", &headers, &batch).await.0
    };
    let term = Some(server.shared.term());
    let unconfirmed = async {
        tokio::select! {
            _ = renew(server.cluster_id(), None) => "a batch without a term",
            _ = renew(0xc1, term) => "a batch of another cluster",
        }
    };
    let confirmed = async {
        for _ in 0..20 {
            assert_eq!(renew(server.cluster_id(), term).await, 200);
        }
    };
    tokio::select! {
        biased;
        batch = unconfirmed => panic!("{batch} has a response"),
        confirmed = tokio::time::timeout(Duration::from_secs(20), confirmed) => confirmed.expect("the term counts"),
    }
    server.stop().await;
}
