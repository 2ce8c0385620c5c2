//! A member that runs, but cannot serve. `cargo xtask long bad-machine` has more faults, and etcd's Go client.

use crate::http::client::send_request;
use api::etcdserverpb::PutRequest;
use api::etcdserverpb::kv_client::KvClient;
use api::healthpb::HealthCheckRequest;
use api::healthpb::health_check_response::ServingStatus;
use api::healthpb::health_client::HealthClient;
use client::Config;
use quorate_process::{Cluster, MemberFault, Options, Server, TIMEOUT, subject, users};
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

async fn health(member: &Server, service: &str) -> ServingStatus {
    let request = HealthCheckRequest { service: service.to_owned() };
    HealthClient::new(member.channel()).check(request).await.expect("it runs").into_inner().status()
}

async fn wait_for_readiness(member: &Server, status: ServingStatus) {
    let deadline = Instant::now() + TIMEOUT;
    while health(member, "readiness").await != status {
        assert!(Instant::now() < deadline, "{}", member.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(health(member, "").await, ServingStatus::Serving);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_cut_off_sends_on_only_clients_that_repeat() {
    let options = Options::without_sync().flag("--bcrypt-cost=4");
    let mut cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options).await;
    let bad = (cluster.leader().await + 1) % 3;
    let token = users::enable(&cluster.members[bad]).await;
    cluster.set_fault(bad, Some(MemberFault::Blocked));
    wait_for_readiness(&cluster.members[bad], ServingStatus::NotServing).await;

    let urls = cluster.members.iter().map(|member| format!("http://{}", member.client_address()));
    let client = Config::new(urls).user("root", users::ROOT_PASSWORD).connect().unwrap();
    for _ in 0..9 {
        client.put("key", "value").await.unwrap();
        // The member does not know the token of this client.
        client.get("key").serializable().await.unwrap();
    }

    let (began, put) = (Instant::now(), PutRequest { key: "key".into(), ..<_>::default() });
    let error = KvClient::new(cluster.members[bad].channel())
        .put(users::with_token(&token, put))
        .await
        .unwrap_err();
    assert!(began.elapsed() > Duration::from_secs(6), "{error}");
    cluster.clear_faults();
    wait_for_readiness(&cluster.members[bad], ServingStatus::Serving).await;
    assert_eq!(client.get("key").await.unwrap().kvs[0].version, 9);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_whose_disk_hangs_is_live_but_not_ready() {
    let options = Options { with_failpoints: true, ..Options::default() };
    let options = options.flag("--heartbeat-interval=20").flag("--election-timeout=200");
    let members = [block_in_place(|| Server::start(&subject(), options))];
    if !members[0].has_failpoints() {
        return testkit::installed::report_skipped("a build with fail points");
    }
    members[0].set_failpoint("diskSync", "1*sleep(6000)").unwrap();
    let client = crate::rejoin::client(&members);
    tokio::spawn(async move { client.put("key", "value").await });
    wait_for_readiness(&members[0], ServingStatus::NotServing).await;
    let page =
        |path| block_in_place(|| send_request(members[0].client_address(), "GET", path, &[]).body);
    assert!(page("/readyz").contains("[-]progress failed") && page("/livez").contains("ok"));
    wait_for_readiness(&members[0], ServingStatus::Serving).await;
}
