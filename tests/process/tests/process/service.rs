//! A member keeps its clients while no other one serves, and redirects them otherwise.

mod machine;
mod restart;

use crate::bad_member::{balancer, wait_for_readiness};
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest};
use api::healthpb::health_check_response::ServingStatus;
use client::Config;
use quorate_process::{Cluster, MemberFault, Options, Server, subject};
use std::time::Duration;
use tonic::Code;

/// Opens a watch as etcd's Go client does with one endpoint. Returns the number of redirects, or `None` if they continue.
async fn redirects_of_go_watch(member: &Server) -> Option<usize> {
    let endpoint = member.endpoint().user_agent("grpc-go/1").expect("the name is valid");
    let mut watches = WatchClient::new(endpoint.connect_lazy());
    for redirects in 0..50 {
        let create = WatchCreateRequest { key: "key".into(), ..<_>::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut request = tonic::Request::new(futures_util::stream::iter([create]));
        let version = "3.7".parse().expect("the value is valid");
        request.metadata_mut().insert("client-api-version", version);
        let opened = async { watches.watch(request).await?.into_inner().message().await };
        let Err(error) = opened.await else { return Some(redirects) };
        assert!(
            error.code() != Code::DeadlineExceeded && !error.message().contains("no leader"),
            "{error}"
        );
    }
    None
}

/// Returns the number of connections that a client opens, whose call waits at the first member.
async fn connections_of_a_waiting_client(cluster: &Cluster) -> u64 {
    wait_for_readiness(&cluster.members[0], ServingStatus::NotServing).await;
    let (url, relay) = balancer(cluster, 0).await;
    let client = Config::new([url]).timeout(Some(Duration::from_secs(6))).connect();
    client.expect("the URL is valid").put("key", "value").await.expect_err("it has no leader");
    relay.accepted_connections()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_and_watches_stay_if_the_majority_has_exited() {
    let mut cluster =
        Cluster::start_with_proxies(&vec![subject(); 3], &Options::without_sync()).await;
    cluster.members[1..].iter_mut().for_each(Server::kill);
    assert_eq!(connections_of_a_waiting_client(&cluster).await, 1);
    assert_eq!(redirects_of_go_watch(&cluster.members[0]).await, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_member_can_keep_connections_and_serves_a_watch_that_returns() {
    let options = Options::without_sync().flag("--close-when-cut-off=false");
    let mut cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options).await;
    cluster.set_fault(0, Some(MemberFault::Blocked));
    assert_eq!(connections_of_a_waiting_client(&cluster).await, 1);
    assert!(redirects_of_go_watch(&cluster.members[0]).await > Some(0));
}
