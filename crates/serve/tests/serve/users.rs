//! Calls of several users on the same connection.

use crate::transports::{
    as_user, member, serve_clients_with_certificate, serve_with_own_server, serve_with_tonic, users,
};
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    AuthRoleAddRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseTimeToLiveRequest,
    PutRequest, RangeRequest, WatchCreateRequest, WatchRequest,
};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http_body::Frame;
use http_body_util::StreamBody;
use server::config::AuthConfig;
use server::{AuthToken, Config, Jwt, JwtOptions, Server};
use std::convert::Infallible;
use std::future::poll_fn;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tower_service::Service as _;

/// A proxy can send the calls of all its clients over one connection.
#[tokio::test(flavor = "multi_thread")]
async fn each_call_of_a_connection_has_its_own_user() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let server = member(folder.path(), false).await;
    let channel = serve_with_own_server(&server).await;
    users(&channel).await;
    let mut kv = KvClient::new(channel.clone());
    let range = |key: &'static str| RangeRequest { key: key.into(), ..RangeRequest::default() };
    for (user, key, expected) in [
        ("reader", "a", None),
        ("root", "b", None),
        ("reader", "b", Some("etcdserver: permission denied")),
        ("root", "a", None),
        ("reader", "a", None),
    ] {
        let result = kv.range(as_user(&channel, user, range(key)).await).await;
        let error = result.as_ref().err().map(tonic::Status::message);
        assert_eq!(error, expected, "{user} reads {key}");
    }
    let rejected = kv.range(range("a")).await.expect_err("there is no user");
    assert_eq!(rejected.message(), "etcdserver: user name is empty");
    server.stop().await;
}

/// A JSON gateway forwards the calls of clients that have no certificate.
#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_of_a_gateway_does_not_identify_its_clients() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let data_dir = folder.path().join("data");
    let config = Config {
        data_dir,
        auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
        ..Config::default()
    };
    let server = Server::start(config).await.expect("the member starts");
    assert!(server.ready().await);
    let channel = serve_clients_with_certificate(&server, Some("root")).await;
    users(&channel).await;
    for (is_gateway, expected) in [(false, None), (true, Some("etcdserver: user name is empty"))] {
        let range = RangeRequest { key: "b".into(), ..RangeRequest::default() };
        let mut range = Request::new(range);
        let mut renewals = Request::new(stream::iter([LeaseKeepAliveRequest { id: 1 }]));
        if is_gateway {
            let field = || "*/*".parse().expect("a valid value");
            range.metadata_mut().insert("grpcgateway-accept", field());
            renewals.metadata_mut().insert("grpcgateway-accept", field());
        }
        let result = KvClient::new(channel.clone()).range(range).await;
        assert_eq!(result.as_ref().err().map(tonic::Status::message), expected);
        let renewed = match LeaseClient::new(channel.clone()).lease_keep_alive(renewals).await {
            Ok(responses) => responses.into_inner().message().await,
            Err(error) => Err(error),
        };
        assert_eq!(renewed.as_ref().err().map(tonic::Status::message), expected);
    }
    server.stop().await;
}

/// Sends the headers of a range with the additional header field `field`, enables authentication, and then sends the
/// request. Returns the error of the call.
async fn range_while_enabling_auth(mut channel: Channel, field: &str) -> Option<String> {
    let (report_headers, headers_sent) = oneshot::channel();
    let (report_enabled, enabled) = oneshot::channel();
    // The client polls the body after it has queued the headers, so they precede all later calls of the connection.
    let body = StreamBody::new(stream::once(async move {
        report_headers.send(()).expect("the test waits");
        enabled.await.expect("authentication is enabled");
        // A gRPC message with a range of the key `b`.
        Ok::<_, Infallible>(Frame::data(Bytes::from_static(b"\0\0\0\0\x03\x0a\x01b")))
    }));
    let request = http::Request::post("/etcdserverpb.KV/Range")
        .version(http::Version::HTTP_2)
        .header("content-type", "application/grpc")
        .header(field, "invalid")
        .body(tonic::body::Body::new(body))
        .expect("a valid request");
    poll_fn(|context| channel.poll_ready(context)).await.expect("an open connection");
    let response = channel.call(request);
    headers_sent.await.expect("the call starts");
    users(&channel).await;
    report_enabled.send(()).expect("the call waits");
    let response = response.await.expect("a response");
    tonic::Status::from_header_map(response.headers()).map(|status| status.message().to_owned())
}

/// The certificate of the connection belongs to root, so a call succeeds if its header fields are ignored.
#[tokio::test(flavor = "multi_thread")]
async fn the_header_fields_of_a_call_apply_if_authentication_is_enabled_before_its_request() {
    for (field, expected) in [
        ("token", Some("etcdserver: invalid auth token")),
        ("grpcgateway-user-agent", Some("etcdserver: user name is empty")),
        ("other", None),
    ] {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let data_dir = folder.path().join("data");
        let config = Config {
            data_dir,
            auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
            ..Config::default()
        };
        let server = Server::start(config).await.expect("the member starts");
        assert!(server.ready().await);
        let channel = serve_clients_with_certificate(&server, Some("root")).await;
        assert_eq!(range_while_enabling_auth(channel, field).await.as_deref(), expected, "{field}");
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_keys_of_a_lease_are_protected_and_not_its_time() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let server = member(folder.path(), false).await;
    let channel = serve_with_own_server(&server).await;
    let mut leases = LeaseClient::new(channel.clone());
    for (id, key) in [(1, "a"), (2, "b")] {
        leases.lease_grant(LeaseGrantRequest { ttl: 600, id }).await.expect("a new lease");
        let put = PutRequest { key: key.into(), lease: id, ..PutRequest::default() };
        KvClient::new(channel.clone()).put(put).await.expect("a valid request");
    }
    users(&channel).await;
    let denied = Err("etcdserver: permission denied".to_owned());
    for (user, id, keys, expected) in [
        ("reader", 1, true, Ok(1)),
        ("reader", 2, true, denied),
        ("reader", 2, false, Ok(0)),
        ("root", 2, true, Ok(1)),
    ] {
        let request = as_user(&channel, user, LeaseTimeToLiveRequest { id, keys }).await;
        let times = leases.lease_time_to_live(request).await;
        let found = times.map(|times| times.into_inner());
        let found = found.map(|times| (times.granted_ttl, times.keys.len()));
        let expected = expected.map(|keys| (600, keys));
        assert_eq!(found.map_err(|error| error.message().to_owned()), expected, "{user}: {id}");
    }
    server.stop().await;
}

/// Creates a watcher of a key, and returns the reason why it is rejected, or an empty text.
async fn rejection_of_watch(
    channel: &Channel,
    token: Option<&AsciiMetadataValue>,
    key: &'static str,
) -> String {
    let create = WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut request = Request::new(stream::iter([create]).chain(stream::pending()));
    if let Some(token) = token {
        request.metadata_mut().insert("token", token.clone());
    }
    let responses = WatchClient::new(channel.clone()).watch(request).await;
    let response = responses.expect("a stream").into_inner().message().await;
    let response = response.expect("no error").expect("a response");
    assert_eq!(response.canceled, !response.cancel_reason.is_empty(), "{response:?}");
    response.cancel_reason
}

/// Depending on the reason, clients log in again.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_watch_has_the_same_reasons_as_in_etcd() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let private_key = folder.path().join("secret");
    std::fs::write(&private_key, "secret").expect("the folder is writable");
    let jwt = Jwt::open(JwtOptions {
        sign_method: "HS256".to_owned(),
        public_key: None,
        private_key: Some(private_key),
        ttl: Duration::from_secs(600),
    });
    let config = Config {
        data_dir: folder.path().join("data"),
        auth: AuthConfig {
            bcrypt_cost: 4,
            token: AuthToken::Jwt(jwt.expect("a valid key")),
            ..<_>::default()
        },
        ..Config::default()
    };
    let server = Server::start(config).await.expect("the member starts");
    assert!(server.ready().await);
    let channels = [serve_with_own_server(&server).await, serve_with_tonic(&server).await];
    users(&channels[0]).await;
    let login = async || {
        let request = as_user(&channels[0], "reader", ()).await;
        request.metadata().get("token").expect("the user has a token").clone()
    };
    let older = login().await;
    for channel in &channels {
        assert_eq!(rejection_of_watch(channel, Some(&older), "a").await, "");
    }
    let add = as_user(&channels[0], "root", AuthRoleAddRequest { name: "other".into() }).await;
    AuthClient::new(channels[0].clone()).role_add(add).await.expect("a new role");
    let (newer, invalid) = (login().await, AsciiMetadataValue::from_static("invalid"));
    for (token, key, expected) in [
        (Some(&older), "a", "InvalidArgument desc = etcdserver: revision of auth store is old"),
        (Some(&invalid), "a", "Unauthenticated desc = etcdserver: invalid auth token"),
        (None, "a", "InvalidArgument desc = etcdserver: user name is empty"),
        (Some(&newer), "b", "PermissionDenied desc = etcdserver: permission denied"),
        (Some(&newer), "a", ""),
    ] {
        for channel in &channels {
            let reason = rejection_of_watch(channel, token, key).await;
            let code = reason.strip_prefix("rpc error: code = ").unwrap_or(&reason);
            assert_eq!(code, expected, "{key}");
        }
    }
    server.stop().await;
}
