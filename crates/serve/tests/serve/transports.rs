//! Compares the responses to calls over the built-in HTTP/2 server with those over tonic's server.
//! They must be equal.

use api::authpb::Permission;
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    AuthenticateRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseTimeToLiveRequest, MemberListRequest, PutRequest, RangeRequest, RequestOp,
    SnapshotRequest, TxnRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest,
    WatchRequest, request_op,
};
use api::v3lockpb::lock_client::LockClient;
use api::v3lockpb::{LockRequest, UnlockRequest};
use futures_util::stream::{self, StreamExt as _};
use net::ClientCertificate;
use quorate_serve::config::Http2Limits;
use quorate_serve::metrics::RequestMetrics;
use quorate_serve::{Api, Client, GrpcService};
use server::config::AuthConfig;
use server::{Config, Server};
use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tonic::Request;
use tonic::service::Routes;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Endpoint};

pub const LIMITS: Http2Limits = Http2Limits {
    max_concurrent_streams: u32::MAX,
    keepalive_min_time: Duration::from_secs(5),
    keepalive_interval: Duration::from_secs(7200),
    keepalive_timeout: Duration::from_secs(20),
};

/// All responses, in order.
#[derive(Default)]
struct ResponseLog(Vec<String>);

impl ResponseLog {
    fn add<T: Debug>(&mut self, answer: Result<tonic::Response<T>, tonic::Status>) {
        self.0.push(match answer {
            Ok(response) => format!("{:?}", response.into_inner()),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        });
    }
}

fn put(key: &'static str, value: Vec<u8>, lease: i64) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), lease, ..PutRequest::default() }
}

fn all() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() }
}

/// Makes calls of every kind.
async fn calls(channel: Channel) -> Vec<String> {
    let mut responses = ResponseLog::default();
    keys(&channel, &mut responses).await;
    streams(&channel, &mut responses).await;
    other_calls(&channel, &mut responses).await;
    responses.0
}

async fn keys(channel: &Channel, responses: &mut ResponseLog) {
    let mut kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    responses.add(kv.put(put("a", b"1".to_vec(), 0)).await);
    responses.add(kv.put(PutRequest::default()).await);
    responses.add(kv.put(put("big", vec![7; 300_000], 0)).await);
    responses.add(kv.range(all()).await);
    responses.add(kv.range(RangeRequest { serializable: true, count_only: true, ..all() }).await);
    responses.add(kv.range(RangeRequest { revision: 99, ..all() }).await);
    let range = RequestOp { request: Some(request_op::Request::RequestRange(all())) };
    let written =
        RequestOp { request: Some(request_op::Request::RequestPut(put("b", b"2".to_vec(), 0))) };
    responses
        .add(kv.txn(TxnRequest { success: vec![range.clone()], ..TxnRequest::default() }).await);
    responses
        .add(kv.txn(TxnRequest { success: vec![written, range], ..TxnRequest::default() }).await);
    let delete = DeleteRangeRequest { key: "big".into(), prev_kv: true, ..Default::default() };
    responses.add(kv.delete_range(delete).await);
    let mut chunks = kv.range_stream(all()).await.expect("it begins").into_inner();
    while let Some(chunk) = chunks.message().await.transpose() {
        responses.add(chunk.map(tonic::Response::new));
    }
}

async fn streams(channel: &Channel, responses: &mut ResponseLog) {
    let mut leases = LeaseClient::new(channel.clone());
    responses.add(leases.lease_grant(LeaseGrantRequest { ttl: 600, id: 7 }).await);
    let ids = [7, 8].map(|id| LeaseKeepAliveRequest { id });
    let mut renewed = leases.lease_keep_alive(stream::iter(ids)).await.expect("one").into_inner();
    while let Some(answer) = renewed.message().await.transpose() {
        responses.add(answer.map(tonic::Response::new));
    }
    let times = leases.lease_time_to_live(LeaseTimeToLiveRequest { id: 7, keys: true }).await;
    responses.add(times.map(|times| times.map(|times| (times.id, times.granted_ttl, times.keys))));

    let (sender, requests) = mpsc::channel(8);
    let send = async |union| {
        sender.send(WatchRequest { request_union: Some(union) }).await.expect("it listens");
    };
    let requests =
        stream::unfold(requests, |mut requests| async { Some((requests.recv().await?, requests)) });
    let create = |key: &'static str| {
        let range_end = "\0".into();
        RequestUnion::CreateRequest(WatchCreateRequest {
            key: key.into(),
            range_end,
            start_revision: 2,
            prev_kv: true,
            ..WatchCreateRequest::default()
        })
    };
    send(create("a")).await;
    let mut watches = WatchClient::new(channel.clone());
    let mut events = watches.watch(requests).await.expect("one").into_inner();
    let mut count = 0;
    // Expects the creation and four changes, which can arrive in any number of responses.
    while count < 4 {
        let response = events.message().await.expect("no error").expect("it goes on");
        count += response.events.len();
        responses.0.extend(response.events.iter().map(|event| format!("{event:?}")));
    }
    for union in [
        RequestUnion::ProgressRequest(WatchProgressRequest {}),
        RequestUnion::CancelRequest(WatchCancelRequest { watch_id: 0 }),
    ] {
        send(union).await;
        responses.add(events.message().await.map(tonic::Response::new));
    }
}

async fn other_calls(channel: &Channel, responses: &mut ResponseLog) {
    let mut locks = LockClient::new(channel.clone());
    let locked = locks.lock(LockRequest { name: "door".into(), lease: 7 }).await.expect("free");
    let key = locked.get_ref().key.clone();
    responses.add(Ok(locked));
    responses.add(locks.unlock(UnlockRequest { key }).await);
    let mut members = ClusterClient::new(channel.clone());
    responses.add(members.member_list(MemberListRequest::default()).await);
    let mut maintenance = MaintenanceClient::new(channel.clone());
    let mut parts = maintenance.snapshot(SnapshotRequest {}).await.expect("it begins").into_inner();
    let mut bytes = 0;
    while let Some(part) = parts.message().await.expect("no error") {
        bytes += part.blob.len();
    }
    responses.0.push(format!("whole pages and a hash: {}", bytes % 4096));
    let mut auth = AuthClient::new(channel.clone());
    responses.add(auth.auth_enable(AuthEnableRequest::default()).await);
    responses.add(auth.role_add(AuthRoleAddRequest { name: "root".into() }).await);
    let user = AuthUserAddRequest { name: String::new(), ..AuthUserAddRequest::default() };
    responses.add(auth.user_add(user).await);
}

pub async fn member(folder: &Path, recheck_watches: bool) -> Server {
    let data_dir = folder.join("data");
    let config = Config {
        data_dir,
        auth: AuthConfig { recheck_watches, bcrypt_cost: 4, ..<_>::default() },
        ..Config::default()
    };
    let server = Server::start(config).await.expect("it starts");
    assert!(server.ready().await);
    server
}

async fn listen() -> (TcpListener, Channel) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("it listens");
    let endpoint = Endpoint::new(format!("http://{address}")).expect("an address");
    (listener, endpoint.connect_lazy())
}

/// Serves the client API with the built-in HTTP/2 server.
pub async fn serve_with_own_server(server: &Server) -> Channel {
    serve_clients_with_certificate(server, None).await
}

/// Serves the client API with the built-in HTTP/2 server, as if clients had a certificate with this common name.
pub async fn serve_clients_with_certificate(
    server: &Server,
    common_name: Option<&'static str>,
) -> Channel {
    let (listener, channel) = listen().await;
    let api = Api::grpc(server, Arc::new(RequestMetrics::new(false)), LIMITS);
    tokio::spawn(async move {
        let (_stop, stopping) = watch::channel(false);
        while let Ok((stream, _)) = listener.accept().await {
            let (api, stopping) = (api.clone(), stopping.clone());
            let certificate =
                common_name.map(|name| ClientCertificate { common_name: name.into() });
            let client = Client { certificate, ..Client::default() };
            tokio::spawn(async move { api.serve(stream, client, stopping).await });
        }
    });
    channel
}

/// Serves the client API with tonic's server.
pub async fn serve_with_tonic(server: &Server) -> Channel {
    let (listener, channel) = listen().await;
    let service = GrpcService::new(server, Arc::new(RequestMetrics::new(false)));
    let routes = axum::Router::new().fallback_service(service);
    let serving = tonic::transport::Server::builder().add_routes(Routes::from(routes));
    tokio::spawn(serving.serve_with_incoming(TcpIncoming::from(listener)));
    channel
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_are_equal_over_tonics_server() {
    let folders = [(); 2].map(|()| tempfile::tempdir().expect("a place for files"));
    let first = member(folders[0].path(), false).await;
    let own_responses = calls(serve_with_own_server(&first).await).await;
    first.stop().await;
    let second = member(folders[1].path(), false).await;
    let tonic_responses = calls(serve_with_tonic(&second).await).await;
    second.stop().await;
    assert!(own_responses.len() > 20, "{own_responses:#?}");
    assert_eq!(own_responses, tonic_responses);
}

/// Creates the user `root`, and one that may only read the keys "a" and "c".
pub async fn users(channel: &Channel) {
    let mut auth = AuthClient::new(channel.clone());
    for name in ["root", "reader"] {
        auth.role_add(AuthRoleAddRequest { name: name.into() }).await.expect("a new role");
        let user = AuthUserAddRequest {
            name: name.into(),
            password: name.into(),
            ..AuthUserAddRequest::default()
        };
        auth.user_add(user).await.expect("a new user");
        let grant = AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
        auth.user_grant_role(grant).await.expect("both are there");
    }
    for key in ["a", "c"] {
        let perm = Some(Permission { perm_type: 0, key: key.into(), range_end: "".into() });
        let grant = AuthRoleGrantPermissionRequest { name: "reader".into(), perm };
        auth.role_grant_permission(grant).await.expect("the role is there");
    }
    auth.auth_enable(AuthEnableRequest::default()).await.expect("there is root");
}

pub async fn as_user<T>(channel: &Channel, name: &str, message: T) -> Request<T> {
    let login = AuthenticateRequest { name: name.into(), password: name.into() };
    let token = AuthClient::new(channel.clone()).authenticate(login).await.expect("it is right");
    let token = token.into_inner().token.parse().expect("it is text");
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token);
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_ends_when_its_permission_is_revoked() {
    for recheck in [true, false] {
        let folder = tempfile::tempdir().expect("a place for files");
        let server = member(folder.path(), recheck).await;
        let channels = [serve_with_own_server(&server).await, serve_with_tonic(&server).await];
        users(&channels[0]).await;
        let mut watches = Vec::new();
        for channel in &channels {
            let requests = stream::iter(["a", "c"]).map(|key| {
                let create = WatchCreateRequest { key: key.into(), ..Default::default() };
                WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
            });
            let request = as_user(channel, "reader", requests.chain(stream::pending())).await;
            let responses = WatchClient::new(channel.clone()).watch(request).await;
            let mut responses = responses.expect("it begins").into_inner();
            for _ in 0..2 {
                let created = responses.message().await.expect("no error").expect("an answer");
                assert!(created.created && !created.canceled, "{created:?}");
            }
            watches.push(responses);
        }
        // The user may still read the key of the first watcher.
        let (role, key, range_end) = ("reader".into(), "c".into(), "".into());
        let revoke = AuthRoleRevokePermissionRequest { role, key, range_end };
        let revoke = as_user(&channels[0], "root", revoke).await;
        let revoked = AuthClient::new(channels[0].clone()).role_revoke_permission(revoke).await;
        revoked.expect("the role has the permission");
        for responses in &mut watches {
            if recheck {
                let error = responses.message().await.expect_err("it is forbidden now");
                assert_eq!(error.message(), "etcdserver: permission denied");
            }
        }
        let put = as_user(&channels[0], "root", put("a", b"1".to_vec(), 0)).await;
        KvClient::new(channels[0].clone()).put(put).await.expect("root may");
        for responses in watches.iter_mut().filter(|_| !recheck) {
            let event = responses.message().await.expect("it goes on").expect("an event");
            assert_eq!(event.events.len(), 1);
        }
        server.stop().await;
    }
}
