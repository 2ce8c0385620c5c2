//! A member that stops finishes the open requests first.
//!
//! Clients that wait for events receive the status `UNAVAILABLE`, and continue at another member. etcd closes
//! their connections instead, which its clients treat in the same way.
//!
//! Members that stop at the same time do not wait for each other. In etcd, the leader waits for seven seconds.

use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    PutRequest, RangeRequest, StatusRequest, WatchCreateRequest, WatchRequest,
};
use api::healthpb::HealthCheckRequest;
use api::healthpb::health_client::HealthClient;
use api::v3electionpb::election_client::ElectionClient;
use api::v3electionpb::{CampaignRequest, LeaderRequest};
use api::v3lockpb::LockRequest;
use api::v3lockpb::lock_client::LockClient;
use futures_util::StreamExt as _;
use futures_util::future::{BoxFuture, FutureExt as _, join_all};
use futures_util::stream;
use quorate_process::{Cluster, Options, Server, TIMEOUT, subject};
use std::cell::Cell;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};

/// The name of a waiting call, and a future that returns its final status.
type WaitingCall = (&'static str, BoxFuture<'static, Option<Status>>);

/// Waits until `count` clients hold or wait for a lock or a leadership. Each has a key that starts with `name` and a
/// slash.
async fn wait_for_clients(channel: &Channel, name: &str, count: i64) {
    let (key, range_end) = (format!("{name}/").into(), format!("{name}0").into());
    let range = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    let watching = async {
        let mut kv = KvClient::new(channel.clone());
        while kv.range(range.clone()).await.expect("the read succeeds").into_inner().count < count {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, watching).await.expect("all clients have a key");
}

/// Waits for the first message of a stream. Returns a future that reads the others, and returns the final status.
async fn status_at_end<T: Send + 'static>(
    mut stream: Streaming<T>,
) -> BoxFuture<'static, Option<Status>> {
    let first = timeout(TIMEOUT, stream.message()).await.expect("a message arrives");
    assert!(first.expect("the stream does not fail").is_some());
    async move {
        loop {
            match stream.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return None,
                Err(status) => return Some(status),
            }
        }
    }
    .boxed()
}

/// Starts a call of each kind that waits.
async fn start_waiting_calls(channel: &Channel) -> Vec<WaitingCall> {
    let mut locks = LockClient::new(channel.clone());
    let lock = LockRequest { name: "lock".into(), lease: 0 };
    locks.lock(lock.clone()).await.expect("the lock is free");
    let locking = tokio::spawn(async move { locks.lock(lock).await.err() });
    wait_for_clients(channel, "lock", 2).await;

    let mut elections = ElectionClient::new(channel.clone());
    let campaign = CampaignRequest { name: "e".into(), lease: 0, value: "v".into() };
    elections.campaign(campaign.clone()).await.expect("there is no leader");
    let observing = elections.observe(LeaderRequest { name: "e".into() }).await;
    let observing = status_at_end(observing.expect("the stream starts").into_inner()).await;
    let campaigning = tokio::spawn(async move { elections.campaign(campaign).await.err() });
    wait_for_clients(channel, "e", 2).await;

    let create = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = stream::iter([create]).chain(stream::pending());
    let watching = WatchClient::new(channel.clone()).watch(requests).await;
    let health = HealthClient::new(channel.clone()).watch(HealthCheckRequest::default()).await;
    vec![
        ("lock", async { locking.await.expect("the task does not panic") }.boxed()),
        ("campaign", async { campaigning.await.expect("the task does not panic") }.boxed()),
        ("observe", observing),
        ("watch", status_at_end(watching.expect("the stream starts").into_inner()).await),
        ("health", status_at_end(health.expect("the stream starts").into_inner()).await),
    ]
}

#[tokio::test]
async fn waiting_calls_end_with_unavailable() {
    let server = Server::start(&subject(), Options::without_sync());
    let calls = start_waiting_calls(&server.channel()).await;
    server.terminate();
    let statuses = calls
        .into_iter()
        .map(async |(name, status)| (name, timeout(TIMEOUT, status).await.expect("the call ends")));
    for (name, status) in join_all(statuses).await {
        let code = status.as_ref().map(Status::code);
        assert_eq!(code, Some(Code::Unavailable), "{name}: {status:?}");
    }
}

/// A leader that stops normally transfers its leadership first. If the others stop at the same time, it must not wait
/// for one of them. The same applies if one member is unresponsive.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_stop_together_do_not_wait_for_each_other() {
    /// The time limit of a stop. It is less than the request timeout of seven seconds, for which etcd's leader waits.
    const STOP_MAX: Duration = Duration::from_secs(6);
    let programs = [subject(), subject(), subject()];
    let mut cluster = Cluster::start(&programs, &Options::without_sync());
    for has_unresponsive_member in [false, true] {
        let leader = cluster.leader().await;
        let unresponsive = has_unresponsive_member.then_some((leader + 1) % programs.len());
        if let Some(index) = unresponsive {
            cluster.members[index].pause();
        }
        let others = || (0..programs.len()).filter(|index| Some(*index) != unresponsive);
        others().for_each(|index| cluster.members[index].terminate());
        for index in others() {
            let member = &mut cluster.members[index];
            assert!(
                member.exits_within(STOP_MAX),
                "the member waits for others:\n{}",
                member.log()
            );
            member.wait_for_exit();
            member.spawn();
        }
        if let Some(index) = unresponsive {
            cluster.members[index].resume();
        }
        others().for_each(|index| cluster.members[index].wait_ready());
    }
    cluster.leader().await;
}

fn requiring_leader<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().expect("a valid value"));
    request
}

/// Writers use all members. Those of the stopping member may only fail to send a request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planned_stop_fails_no_write() {
    let mut cluster = Cluster::start(&[subject(), subject(), subject()], &Options::without_sync());
    for distance_from_leader in [1, 0, 0] {
        let stopped = (cluster.leader().await + distance_from_leader) % 3;
        let (channels, written, has_exited) = (cluster.channels(), Cell::new(0), Cell::new(false));
        let write = async |index: usize| {
            let mut kv = KvClient::new(channels[index].clone());
            while !has_exited.get() {
                let put = PutRequest { key: "k".into(), ..PutRequest::default() };
                if let Err(status) = kv.put(requiring_leader(put)).await {
                    let is_from_member = status.message().starts_with("etcdserver");
                    return assert!(
                        index == stopped && !is_from_member,
                        "member {index}: {status:?}"
                    );
                }
                written.set(written.get() + 1);
            }
        };
        let member = &mut cluster.members[stopped];
        let stop = async {
            while written.get() < 100 {
                tokio::task::yield_now().await;
            }
            member.terminate();
            while member.runs() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            has_exited.set(true);
        };
        let writers = join_all((0..24).map(|writer| write(writer % 3)));
        timeout(TIMEOUT, async { tokio::join!(writers, stop) }).await.expect("the member exits");
        member.wait_for_exit();
        member.spawn();
        member.wait_ready();
    }
}

#[tokio::test]
async fn a_planned_stop_waits_for_an_open_json_request() {
    let server = Server::start(&subject(), Options::without_sync());
    let calls = start_waiting_calls(&server.channel()).await;
    let mut stream = TcpStream::connect(server.client_address()).await.expect("an open port");
    let head =
        "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 14\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("an open connection");
    stream.read_u8().await.expect("the member requests the body");
    server.terminate();
    join_all(calls.into_iter().map(|(_, status)| status)).await;
    stream.write_all(br#"{"key":"YQ=="}"#).await.expect("an open connection");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    assert!(response.contains("200 OK"), "{response}");
}

/// The error "no leader" ends a watch of Go's client for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_require_a_leader_wait_for_a_running_election() {
    let options =
        Options::without_sync().flag("--election-timeout=4000").flag("--heartbeat-interval=400");
    let mut cluster = Cluster::start(&[subject(), subject(), subject()], &options);
    let leader = cluster.leader().await;
    let (follower, voter) = ((leader + 1) % 3, (leader + 2) % 3);
    // The election cannot end while the other voter is paused.
    cluster.members[voter].pause();
    cluster.members[leader].kill();
    let channel = cluster.members[follower].channel();
    let mut maintenance = MaintenanceClient::new(channel.clone());
    let mut leader_id =
        async || maintenance.status(StatusRequest {}).await.expect("a status").into_inner().leader;
    while leader_id().await != 0 {}
    let create = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let put = PutRequest { key: "k".into(), ..PutRequest::default() };
    let (mut watches, mut kv) = (WatchClient::new(channel.clone()), KvClient::new(channel));
    let resume = async {
        // This call follows the other two on their connection.
        assert_eq!(leader_id().await, 0);
        cluster.members[voter].resume();
    };
    let watch = watches.watch(requiring_leader(stream::iter([create])));
    let (watch, put, ()) = tokio::join!(watch, kv.put(requiring_leader(put)), resume);
    put.expect("the put waits for the leader");
    let created = watch.expect("the watch waits for the leader").into_inner().message().await;
    assert!(created.expect("no error").is_some_and(|response| response.created));
}
