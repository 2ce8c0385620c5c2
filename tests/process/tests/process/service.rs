//! A member keeps its clients while no other one serves, and redirects them otherwise.

mod machine;

use crate::bad_member::{balancer, wait_for_readiness};
use crate::rejoin::client;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{DeleteRangeRequest, RangeRequest, WatchCreateRequest, WatchRequest};
use api::healthpb::health_check_response::ServingStatus;
use client::{Config, Kv as _};
use quorate_process::{Cluster, MemberFault, Options, Server, TIMEOUT, subject};
use std::time::{Duration, Instant};
use tokio::task::block_in_place;
use tokio::time::timeout;
use tonic::Code;

/// Opens a watch as etcd's Go client does with one endpoint. Returns the number of redirects, or `None` if they continue.
async fn redirects_of_go_watch(member: &Server, needs_leader: bool) -> Option<usize> {
    let endpoint = member.endpoint().user_agent("grpc-go/1").expect("the name is valid");
    let mut watches = WatchClient::new(endpoint.connect_lazy());
    for redirects in 0..50 {
        let create = WatchCreateRequest { key: "key".into(), ..<_>::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut request = tonic::Request::new(futures_util::stream::iter([create]));
        for (name, value) in
            [("client-api-version", "3.7"), ("hasleader", &needs_leader.to_string())]
        {
            request.metadata_mut().insert(name, value.parse().expect("the value is valid"));
        }
        let opened = async { watches.watch(request).await?.into_inner().message().await };
        let Err(error) = opened.await else { return Some(redirects) };
        assert!(
            error.code() != Code::DeadlineExceeded && !error.message().contains("no leader"),
            "{error}"
        );
    }
    None
}

async fn repeat_until_ok<T>(call: impl AsyncFn() -> Result<T, tonic::Status>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match call().await {
            Ok(response) => return response,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
    }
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
    assert_eq!(redirects_of_go_watch(&cluster.members[0], false).await, Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_member_can_keep_connections_and_serves_a_watch_that_returns() {
    let options = Options::without_sync().flag("--close-when-cut-off=false");
    let mut cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options).await;
    cluster.set_fault(0, Some(MemberFault::Blocked));
    assert_eq!(connections_of_a_waiting_client(&cluster).await, 1);
    assert!(redirects_of_go_watch(&cluster.members[0], false).await > Some(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_not_caught_up_redirects_clients_and_marks_its_data() {
    let mut cluster =
        Cluster::start_with_proxies(&vec![subject(); 3], &Options::without_sync()).await;
    let alone = (cluster.leader().await + 1) % 3;
    let only = client(&cluster.members[alone..=alone]);
    only.put("key", "old").await.unwrap();
    block_in_place(|| cluster.members[alone].stop());
    cluster.set_fault(alone, Some(MemberFault::Blocked));
    let current = client(&cluster.members).put("key", "new").await.unwrap().header.unwrap();
    cluster.members[alone].spawn();
    quorate_process::wait_for_status(&cluster.members[alone]).await;

    let old = only.get("key").serializable().await.unwrap();
    assert_eq!(old.kvs[0].value, "old");
    assert!((1..current.raft_term).contains(&old.header.unwrap().raft_term));
    assert_eq!(only.member_list(false).await.unwrap().members.len(), 3);
    assert_eq!(redirects_of_go_watch(&cluster.members[alone], true).await, None);
    let everywhere = client(&cluster.members);
    let create = WatchCreateRequest {
        key: "key".into(),
        start_revision: current.revision,
        ..<_>::default()
    };
    for _ in 0..6 {
        let began = Instant::now();
        everywhere.member_list(true).await.unwrap();
        assert!(began.elapsed() < Duration::from_secs(6));
    }
    for _ in 0..6 {
        let mut watch = everywhere.watch_request(create.clone()).await.unwrap();
        assert_eq!(timeout(TIMEOUT, watch.next()).await.unwrap().unwrap().events.len(), 1);
        drop(watch);
        // The stream ends with its last watch.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let mut plain = WatchClient::new(cluster.members[alone].channel());
    let create = WatchCreateRequest { start_revision: 0, ..create };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut created = std::pin::pin!(async {
        plain.watch(futures_util::stream::iter([create])).await?.into_inner().message().await
    });
    // These calls wait for a leader, and end before the member counts as caught up.
    let kv = KvClient::new(cluster.members[alone].channel());
    let range = RangeRequest { key: "key".into(), ..<_>::default() };
    let delete = DeleteRangeRequest { key: "missing".into(), ..<_>::default() };
    let read =
        repeat_until_ok(async || Ok(kv.clone().range(range.clone()).await?.into_inner().header));
    let write = repeat_until_ok(async || {
        Ok(kv.clone().delete_range(delete.clone()).await?.into_inner().header)
    });
    let (read, write, ()) = tokio::join!(read, write, async {
        timeout(Duration::from_secs(1), &mut created).await.unwrap_err();
        cluster.clear_faults();
    });
    for header in [read, write] {
        assert!(header.unwrap().raft_term >= current.raft_term, "{read:?}, {write:?}");
    }

    let created = timeout(TIMEOUT, created).await.unwrap().unwrap().unwrap();
    assert_eq!(created.header.unwrap().revision, current.revision);
    wait_for_readiness(&cluster.members[alone], ServingStatus::Serving).await;
    let new = only.get("key").serializable().await.unwrap();
    assert_eq!(new.kvs[0].value, "new");
    assert!(new.header.unwrap().raft_term >= current.raft_term);
}
