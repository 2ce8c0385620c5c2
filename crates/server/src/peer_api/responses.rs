//! Responses to HTTP requests of other members. Status codes and texts are etcd's, because members that run etcd read
//! them.

use super::bodies::JSON;
use super::{HashKvRequest, HashKvResponse, HistoryResponse, Path, Versions, leader, request_body};
use crate::Server;
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use mvcc::Read as _;
use peer::{
    BoxFuture, FallbackHandler, ResponseBody, http_error, http_response, method_not_allowed,
};
use prost::Message as _;

limits::limit! {
    /// Maximum size in bytes of another member's request for the hash of all keys. It contains one number.
    const HASH_REQUEST_BYTES_MAX: usize = 64 << 10, random_min 64;
}

/// The HTTP API for other members, in addition to the peer protocol, which carries raft messages.
/// [`Server::serve_peers`] includes it.
#[derive(Debug, Clone)]
pub struct PeerPaths(pub Server);

/// Handles the requests for which the peer protocol has no path. The result is `None` if the path is unknown here too.
impl FallbackHandler for PeerPaths {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
        match Path::parse(request.uri().path()) {
            Some(path) => Box::pin(async { Some(respond(&self.0, path, request).await) }),
            None => Box::pin(std::future::ready(None)),
        }
    }
}

/// A chain of two handlers for the requests that are not part of the peer protocol. [`PeerPaths`] serves the paths that
/// it knows. All other paths go to `O`, the handler that the embedding program adds to the peer port.
#[derive(Debug, Clone)]
pub(crate) struct WithFallback<O>(pub PeerPaths, pub O);

impl<O: FallbackHandler> FallbackHandler for WithFallback<O> {
    fn answer(&self, request: Request<Incoming>) -> BoxFuture<'_, Option<Response<ResponseBody>>> {
        match Path::parse(request.uri().path()) {
            Some(_) => self.0.answer(request),
            None => self.1.answer(request),
        }
    }
}

async fn respond(
    server: &Server,
    path: Path,
    request: Request<Incoming>,
) -> Response<ResponseBody> {
    match path {
        Path::Version => get_only(&request, || json(server.versions_json())),
        Path::Members => get_only(&request, || members(server)),
        Path::Identity => get_only(&request, || {
            http_response(
                StatusCode::OK,
                "application/protobuf",
                server.shared.cluster_identity().encode_to_vec(),
            )
        }),
        Path::HashKv => hash_kv(server, request).await,
        Path::DowngradeEnabled => downgrade_enabled(server, &request).await,
        Path::Renew => leader::renew(server, request).await,
        // A `LeaseTimeToLive` request that another member has forwarded.
        Path::LeaseTimes => leader::lease_times(server, request).await,
        Path::Promote(id) => leader::promote(server, &request.into_parts().0, &id).await,
        Path::Promoting(id) => {
            get_only(&request, || json(server.shared.promotions.is_forwarding(id).to_string()))
        }
        Path::MemberId => get_only(&request, || {
            http_response(StatusCode::OK, "text/plain", member::format_id(server.id()))
        }),
        Path::Reaches(_) if request.method() != Method::GET => method_not_allowed("GET"),
        Path::Reaches(id) => json(server.reaches_at_stored_url(id).await.to_string()),
        Path::RenewMany => leader::renew_many(server, request).await,
        Path::History(revisions) => hash_history(server, &request, &revisions).await,
        Path::Join if has_other_cluster_id(server, &request) => {
            http_error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch")
        }
        Path::Join => leader::admit(server, request).await,
        // With this path, a starting member finds out whether the other members have no data either, so that they can
        // create a cluster. Only a member without data serves it (`boot/auto_join/empty_member.rs`).
        Path::NewCluster => http_error(StatusCode::NOT_FOUND, "404 page not found"),
    }
}

impl Server {
    /// Returns the versions of this member, of its cluster and of its store, in the format of `/version`.
    #[must_use]
    pub fn versions_json(&self) -> String {
        let cluster = self.cluster();
        Versions::of_this_member(cluster.version(), cluster.storage_version()).to_json()
    }
}

fn get_only(
    request: &Request<Incoming>,
    respond: impl FnOnce() -> Response<ResponseBody>,
) -> Response<ResponseBody> {
    if request.method() == Method::GET { respond() } else { method_not_allowed("GET") }
}

fn members(server: &Server) -> Response<ResponseBody> {
    let cluster = server.cluster();
    if cluster.members().len() == 0 {
        // This member is still joining the cluster, like the requesting member. An error makes the requesting member
        // try the next member, whereas an empty list would make its start fail.
        return http_error(
            StatusCode::SERVICE_UNAVAILABLE,
            "this member is still joining the cluster and has no data yet",
        );
    }
    json(member::members_json(cluster.members()))
}

/// Returns whether the cluster is being downgraded. Members of etcd request this when they join the cluster.
async fn downgrade_enabled(server: &Server, request: &Request<Incoming>) -> Response<ResponseBody> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    if let Err(error) = server.linearizable().await {
        let text = format!("failed linearized read: {error}");
        return http_error(StatusCode::INTERNAL_SERVER_ERROR, &text);
    }
    let enabled = server.cluster().downgrade().target.is_some();
    http_response(StatusCode::OK, "text/plain", enabled.to_string())
}

/// Returns the hash of all keys at the requested revision. Compat: as in etcd, the request is a GET with a JSON body.
async fn hash_kv(server: &Server, request: Request<Incoming>) -> Response<ResponseBody> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    if has_other_cluster_id(server, &request) {
        return http_error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    let too_large = (StatusCode::BAD_REQUEST, request_body::UNREADABLE);
    let body = request_body::read(request.into_body(), HASH_REQUEST_BYTES_MAX.get(), too_large);
    let body = match body.await {
        Ok(body) => body,
        Err(failure) => return failure,
    };
    let Some(HashKvRequest { revision }) = HashKvRequest::read(&body) else {
        return http_error(StatusCode::BAD_REQUEST, "error unmarshalling request");
    };
    let current_revision = server.view().revision();
    let Some(hashed) = server.hash_by_revision(revision).await else {
        return http_error(StatusCode::INTERNAL_SERVER_ERROR, "failed to compute the hash");
    };
    match hashed {
        Ok(hash) => json(HashKvResponse { hash, revision: current_revision }.to_json()),
        Err(failure) => http_error(StatusCode::BAD_REQUEST, &go::error_text(&failure)),
    }
}

/// Returns the hash of the changes between two revisions, both included. `revisions` is the end of the path, such as
/// `2-9`. If there are many changes, the hash covers only the first ones, up to the revision `to` in the response. Only
/// members that run Quorate send this request, because etcd does not support it.
async fn hash_history(
    server: &Server,
    request: &Request<Incoming>,
    revisions: &str,
) -> Response<ResponseBody> {
    if request.method() != Method::GET {
        return method_not_allowed("GET");
    }
    if has_other_cluster_id(server, request) {
        return http_error(StatusCode::PRECONDITION_FAILED, "cluster ID mismatch");
    }
    let bounds = revisions.split_once('-').map(|(from, to)| (from.parse(), to.parse()));
    let Some((Ok(from), Ok(to))) = bounds else {
        return http_error(
            StatusCode::BAD_REQUEST,
            "the path must end with two revisions, like 2-9",
        );
    };
    match server.hash_history(from, to).await {
        Some(Ok(hash)) => json(HistoryResponse { hash: hash.hash, to: hash.to }.to_json()),
        Some(Err(failure)) => http_error(StatusCode::BAD_REQUEST, &go::error_text(&failure)),
        None => http_error(StatusCode::INTERNAL_SERVER_ERROR, "failed to compute the hash"),
    }
}

/// Returns true if the request names another cluster. A request with a missing or empty cluster id is accepted.
fn has_other_cluster_id(server: &Server, request: &Request<Incoming>) -> bool {
    let cluster_id = member::format_id(server.cluster_id());
    let requested = request.headers().get("x-etcd-cluster-id");
    requested.is_some_and(|id| !id.is_empty() && id.as_bytes() != cluster_id.as_bytes())
}

fn json(text: String) -> Response<ResponseBody> {
    http_response(StatusCode::OK, JSON, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::peer_api::leader::LEADER_REQUEST_BYTES_MAX;
    use crate::peer_api::mock::MockMember;
    use crate::peer_api::mock::{padded_json, padded_message};
    use crate::peer_api::request_body::PEER_BODY_TIMEOUT;
    use crate::simulated::testing::put;
    use crate::test_clock::assert_takes;
    use crate::{RENEWALS_PATH, RenewBatchRequest, RenewBatchResponse};
    use api::etcdserverpb::{
        InternalRaftRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
        LeaseTimeToLiveRequest,
    };
    use api::leasepb::{LeaseInternalRequest, LeaseInternalResponse};
    use net::{Dialer, Endpoint, Listener, Security, SocketOptions};
    use peer::{PeerRequest, PeerUrl};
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
        let mut stream = TcpStream::connect(address).await.expect("the member listens");
        let head = format!(
            "{request} HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\
             x-etcd-cluster-id: {cluster_id}\r\ncontent-length: {}\r\n\r\n",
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
            ("POST /quorate/history/2-9", "", b"", 405, bad_method),
            ("GET /quorate/history/2-9", "c1", b"", 412, "cluster ID mismatch"),
            (
                "GET /quorate/history/2",
                "",
                b"",
                400,
                "the path must end with two revisions, like 2-9",
            ),
            (
                "GET /quorate/history/2-9",
                "",
                b"",
                400,
                "mvcc: required revision is a future revision",
            ),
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
            (&promote_itself, "", b"", 412, crate::NOT_A_LEARNER),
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
            let reply = peer::request_once(&dialer, &url, cluster_id, &request, timeout).await;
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
        let renewals = RenewBatchRequest { ids: vec![8, 9, 7] }.encode_to_vec();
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
            let reply = peer::request_once(&dialer, &url, cluster_id, &request, timeout).await;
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
}
