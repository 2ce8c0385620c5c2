//! A member that runs, but cannot serve. `cargo xtask long bad-machine` has more faults, and etcd's Go client.

use crate::http::client::send_request;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::{LeaseKeepAliveRequest, PutRequest};
use api::healthpb::HealthCheckRequest;
use api::healthpb::health_check_response::ServingStatus;
use api::healthpb::health_client::HealthClient;
use client::Config;
use quorate_process::proxy::{Fault, RequestKind, Rule};
use quorate_process::relay::{Relay, Unchanged, forward};
use quorate_process::{Cluster, MemberFault, Options, Server, TIMEOUT, subject, users};
use std::time::{Duration, Instant};
use tokio::task::block_in_place;
use tonic::transport::Endpoint;

fn options() -> Options {
    Options::without_sync().with_drawn_workers(testkit::first_seed())
}

async fn health(member: &Server, service: &str) -> ServingStatus {
    let request = HealthCheckRequest { service: service.to_owned() };
    HealthClient::new(member.channel()).check(request).await.expect("it runs").into_inner().status()
}

pub(crate) async fn wait_for_readiness(member: &Server, status: ServingStatus) {
    let deadline = Instant::now() + TIMEOUT;
    while health(member, "readiness").await != status {
        assert!(Instant::now() < deadline, "{}", member.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(health(member, "").await, ServingStatus::Serving);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_cut_off_sends_on_only_clients_that_repeat() {
    let options = options().flag("--bcrypt-cost=4");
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
    if !members[0].require_failpoints() {
        return;
    }
    members[0].set_failpoint("diskSync", "sleep(6000)").unwrap();
    let client = crate::rejoin::client(&members);
    tokio::spawn(async move { client.put("key", "value").await });
    wait_for_readiness(&members[0], ServingStatus::NotServing).await;
    let page =
        |path| block_in_place(|| send_request(members[0].client_address(), "GET", path, &[]).body);
    assert!(page("/readyz").contains("[-]progress failed") && page("/livez").contains("ok"));
    members[0].clear_failpoint("diskSync").unwrap();
    wait_for_readiness(&members[0], ServingStatus::Serving).await;
}

async fn renew(url: String, lease: i64) {
    let client = Config::new([url]).connect().expect("the URL is valid");
    let renewal = tokio::time::timeout(TIMEOUT, client.keep_alive(lease).renewed()).await;
    assert!(matches!(renewal, Ok(Ok(_))), "{renewal:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_gets_no_entries_keeps_renewals_until_they_fail() {
    let cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options()).await;
    let leader = cluster.leader().await;
    let bad = (leader + 1) % 3;
    cluster.proxy(bad).set_fault(Fault::DropLargePackets);
    let delay_renewals = |delay| {
        cluster.proxy(leader).set_rules(&[
            Rule { from: None, request: Some(RequestKind::Other), fault: Fault::Delay(delay) },
            Rule { from: Some(cluster.id(bad)), request: None, fault: Fault::DropLargePackets },
        ]);
    };
    delay_renewals(Duration::from_millis(150));
    let client = crate::rejoin::client(&cluster.members[leader..=leader]);
    let lease = client.grant(60).await.unwrap().id;
    client.put("key", vec![0; 30_000]).await.unwrap();
    wait_for_readiness(&cluster.members[bad], ServingStatus::NotServing).await;

    let url = format!("http://{}", cluster.members[bad].client_address());
    let endpoint = Endpoint::new(url).unwrap().user_agent(api::REPEATS_CALLS).unwrap();
    let (requests, mut queue) = tokio::sync::mpsc::channel(1);
    let stream = futures_util::stream::poll_fn(move |context| queue.poll_recv(context));
    let send = || requests.try_send(LeaseKeepAliveRequest { id: lease }).unwrap();
    send();
    let mut leases = LeaseClient::new(endpoint.connect_lazy());
    let mut responses = leases.lease_keep_alive(stream).await.unwrap().into_inner();
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 60);
    // Longer than an election timeout.
    tokio::time::sleep(Duration::from_secs(2)).await;
    send();
    assert_eq!(responses.message().await.unwrap().unwrap().ttl, 60);

    delay_renewals(TIMEOUT);
    send();
    let error = responses.message().await.unwrap_err();
    assert_eq!(error.code(), tonic::Code::Unavailable);
    assert!(error.message().contains("cut off"), "{error}");
}

/// Returns a URL that passes connections to the members in turn, as long as the relay exists.
pub(crate) async fn balancer(cluster: &Cluster, first: usize) -> (String, Relay) {
    let members = Vec::from_iter(cluster.members.iter().map(Server::client_address));
    let mut members = members.into_iter().cycle().skip(first);
    let relay = Relay::start(move |client, _| {
        forward(client, members.next().expect("the cycle is endless"), [Unchanged; 2])
    })
    .await;
    (format!("http://{}", relay.address()), relay)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_leaves_through_a_balancer_and_outlasts_a_lost_quorum() {
    let mut cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options()).await;
    let bad = (cluster.leader().await + 1) % 3;
    cluster.set_fault(bad, Some(MemberFault::Blocked));
    wait_for_readiness(&cluster.members[bad], ServingStatus::NotServing).await;
    let good = format!("http://{}", cluster.members[(bad + 1) % 3].client_address());
    let lease = Config::new([good]).connect().unwrap().grant(60).await.unwrap().id;
    renew(balancer(&cluster, bad).await.0, lease).await;

    let (url, relay) = balancer(&cluster, bad).await;
    let client = Config::new([url]).timeout(Some(Duration::from_secs(90))).connect().unwrap();
    client.put("key", "value").await.unwrap();

    cluster.set_fault((bad + 1) % 3, Some(MemberFault::Blocked));
    for member in &cluster.members {
        wait_for_readiness(member, ServingStatus::NotServing).await;
    }
    // A hundred attempts take less time.
    let outage = async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        cluster.clear_faults();
        relay.accepted_connections()
    };
    let (put, connections) = tokio::join!(client.put("key", "value"), outage);
    put.unwrap();
    assert!(connections <= 15, "{connections}");
    assert_eq!(client.get("key").await.unwrap().kvs[0].version, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_stops_sends_on_the_calls_that_wait_for_it() {
    let mut cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options()).await;
    cluster.members[1..].iter_mut().for_each(Server::kill);
    wait_for_readiness(&cluster.members[0], ServingStatus::NotServing).await;
    let endpoint =
        Endpoint::new(format!("http://{}", cluster.members[0].client_address())).unwrap();
    let client = KvClient::new(endpoint.user_agent("grpc-go/1").unwrap().connect_lazy());
    // These count as attempts of one call, so the last ones wait longer than a stop takes.
    let attempts = Vec::from_iter((0..10).map(|_| {
        let (mut client, mut put) = (
            client.clone(),
            tonic::Request::new(PutRequest { key: "key".into(), ..<_>::default() }),
        );
        put.metadata_mut().insert("client-api-version", "3.7".parse().unwrap());
        tokio::spawn(async move { client.put(put).await.unwrap_err() })
    }));
    tokio::time::sleep(Duration::from_secs(2)).await;
    block_in_place(|| cluster.members[0].stop());
    for attempt in attempts {
        assert_eq!(attempt.await.unwrap().code(), tonic::Code::DeadlineExceeded);
    }
}
