//! Streams with many simultaneous requests.

use crate::transports::{as_user, member, serve_with_own_server, serve_with_tonic, users};
use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::{AuthDisableRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest};
use futures_util::stream;
use server::config::{AuthConfig, RaftConfig};
use server::{Config, Server};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Request;

/// A client with many leases renews all of them at once. etcd reads the requests as fast as it
/// responds. The renewal of an authenticated user must wait, and all further ones wait for it.
#[tokio::test(flavor = "multi_thread")]
async fn many_renewals_are_answered_in_order() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let server = member(folder.path(), false).await;
    let channel = serve_with_own_server(&server).await;
    users(&channel).await;
    let mut leases = LeaseClient::new(channel.clone());
    let grant = as_user(&channel, "root", LeaseGrantRequest { ttl: 600, id: 1 }).await;
    leases.lease_grant(grant).await.expect("a new lease");
    let ids = || (0..3000).map(|at| 1 + at % 3);
    let renewals = stream::iter(ids().map(|id| LeaseKeepAliveRequest { id }));
    let renewals = as_user(&channel, "root", renewals).await;
    let mut responses = leases.lease_keep_alive(renewals).await.expect("a stream").into_inner();
    for id in ids() {
        let response = responses.message().await.expect("no error").expect("a response");
        assert_eq!((response.id, response.ttl), (id, if id == 1 { 600 } else { 0 }));
    }
    assert_eq!(responses.message().await.expect("no error"), None);
    server.stop().await;
}

/// A client may renew a lease only if it may write all keys of the lease.
#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_renewal_ends_the_stream() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let server = member(folder.path(), false).await;
    let channels = [serve_with_own_server(&server).await, serve_with_tonic(&server).await];
    users(&channels[0]).await;
    let grant = as_user(&channels[0], "root", LeaseGrantRequest { ttl: 600, id: 1 }).await;
    LeaseClient::new(channels[0].clone()).lease_grant(grant).await.expect("a new lease");
    let put = PutRequest { key: "b".into(), lease: 1, ..PutRequest::default() };
    let put = as_user(&channels[0], "root", put).await;
    KvClient::new(channels[0].clone()).put(put).await.expect("root may write all keys");
    for channel in &channels {
        let renewals = [2, 1, 2].map(|id| LeaseKeepAliveRequest { id });
        let renewals = as_user(channel, "reader", stream::iter(renewals)).await;
        let responses = LeaseClient::new(channel.clone()).lease_keep_alive(renewals).await;
        let mut responses = responses.expect("a stream").into_inner();
        let missing = responses.message().await.expect("no error").expect("a response");
        assert_eq!((missing.id, missing.ttl), (2, 0));
        let error = responses.message().await.expect_err("the key b is not permitted");
        assert_eq!(error.message(), "etcdserver: permission denied");
        assert!(!matches!(responses.message().await, Ok(Some(_))), "the stream has ended");
    }
    server.stop().await;
}

/// The first renewal waits, because another member could have issued its token. Later ones do not have to wait after
/// authentication was disabled, but clients expect the responses in order.
#[tokio::test(flavor = "multi_thread")]
async fn renewals_stay_in_order_when_authentication_is_disabled() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let config = Config {
        data_dir: folder.path().join("data"),
        auth: AuthConfig { bcrypt_cost: 4, ..<_>::default() },
        raft: RaftConfig {
            // The wait for an unknown token ends after one heartbeat.
            heartbeat_interval: Duration::from_secs(60),
            ..<_>::default()
        },
        ..Config::default()
    };
    let server = Server::start(config).await.expect("it starts");
    assert!(server.ready().await);
    let channel = serve_with_own_server(&server).await;
    users(&channel).await;
    let (sender, renewals) = mpsc::channel(2);
    let renewals = stream::unfold(renewals, |mut renewals| async {
        Some((LeaseKeepAliveRequest { id: renewals.recv().await? }, renewals))
    });
    let mut renewals = Request::new(renewals);
    let token = format!("unknown.{}", server.status().applied + 20).parse().expect("a valid token");
    renewals.metadata_mut().insert("token", token);
    let mut leases = LeaseClient::new(channel.clone());
    let call = tokio::spawn(async move { leases.lease_keep_alive(renewals).await });
    sender.send(1).await.expect("an open stream");
    let disable = as_user(&channel, "root", AuthDisableRequest::default()).await;
    AuthClient::new(channel.clone()).auth_disable(disable).await.expect("root may do this");
    sender.send(2).await.expect("an open stream");
    for _ in 0..30 {
        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        KvClient::new(channel.clone()).put(put).await.expect("a valid request");
    }
    let mut responses = call.await.expect("no panic").expect("a stream").into_inner();
    for id in [1, 2] {
        let response = responses.message().await.expect("no error").expect("a response");
        assert_eq!(response.id, id);
    }
    server.stop().await;
}
