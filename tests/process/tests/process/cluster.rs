//! Three members: each of them serves requests for the whole cluster, members are removed, and a member without its
//! data cannot return.

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use quorate_process::proxy::RequestKind;
use quorate_process::{
    Cluster, MemberFault, Options, Server, TIMEOUT, status, subject, wait_for_status,
};
use std::time::{Duration, Instant};
use testkit::figures;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Request, Streaming};

fn options() -> Options {
    Options::without_sync().with_rare_elections()
}

fn three_members() -> Cluster {
    Cluster::start(&[subject(), subject(), subject()], &options())
}

async fn keep_alive(channel: Channel, id: i64) -> Result<i64, tonic::Status> {
    let requests = stream::iter([pb::LeaseKeepAliveRequest { id }]);
    let mut responses = LeaseClient::new(channel).lease_keep_alive(requests).await?.into_inner();
    let response = responses.next().await.expect("each renewal has a response")?;
    assert_eq!(response.id, id);
    assert!(response.header.is_some_and(|header| header.member_id != 0));
    Ok(response.ttl)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_serves_lease_requests() {
    let cluster = three_members();
    cluster.leader().await;
    for channel in cluster.channels() {
        let mut leases = LeaseClient::new(channel.clone());
        let granted = leases.lease_grant(pb::LeaseGrantRequest { ttl: 500, id: 0 }).await;
        let id = granted.expect("the lease is granted").into_inner().id;
        let put = pb::PutRequest { key: "leased".into(), lease: id, ..Default::default() };
        KvClient::new(channel).put(put).await.expect("the put succeeds");
        // All members must respond, whether or not they are the leader.
        for channel in cluster.channels() {
            let started = Instant::now();
            assert_eq!(keep_alive(channel.clone(), id).await.expect("the lease is renewed"), 500);
            let mut leases = LeaseClient::new(channel.clone());
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            let times =
                leases.lease_time_to_live(request).await.expect("the lease exists").into_inner();
            let elapsed = i64::try_from(started.elapsed().as_secs()).expect("the time is short");
            assert!((498 - elapsed..=500).contains(&times.ttl), "{times:?}");
            assert_eq!((times.id, times.granted_ttl), (id, 500));
            assert_eq!(times.keys, ["leased"]);
            // A lease that does not exist.
            assert_eq!(keep_alive(channel, id ^ 1).await.expect("the request succeeds"), 0);
            let request = pb::LeaseTimeToLiveRequest { id: id ^ 1, keys: false };
            let times = leases
                .lease_time_to_live(request)
                .await
                .expect("the request succeeds")
                .into_inner();
            assert_eq!(times.ttl, -1);
        }
        leases.lease_revoke(pb::LeaseRevokeRequest { id }).await.expect("the lease is revoked");
        for channel in cluster.channels() {
            let mut leases = LeaseClient::new(channel);
            let request = pb::LeaseTimeToLiveRequest { id, keys: false };
            let times = leases
                .lease_time_to_live(request)
                .await
                .expect("the request succeeds")
                .into_inner();
            assert_eq!(times.ttl, -1);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_forwards_many_renewals_in_one_request() {
    const CLIENTS: i64 = 100;
    const ROUNDS: u64 = 20;
    let program = subject();
    let programs = [program.clone(), program.clone(), program.clone()];
    let cluster = Cluster::start_with_proxies(&programs, &options()).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let requests = || {
        let from = Some(cluster.id(follower));
        cluster.proxy(leader).requests(from, RequestKind::Other, 200)
    };
    let (channel, before) = (cluster.members[follower].channel(), requests());
    let mut clients = JoinSet::new();
    for id in 1..=CLIENTS {
        let channel = channel.clone();
        clients.spawn(async move {
            let grant = pb::LeaseGrantRequest { ttl: 500 + id, id };
            LeaseClient::new(channel.clone())
                .lease_grant(grant)
                .await
                .expect("the lease is granted");
            for _ in 0..ROUNDS {
                let ttl = keep_alive(channel.clone(), id).await.expect("the lease is renewed");
                assert_eq!(ttl, 500 + id, "each lease has its own time to live");
            }
        });
    }
    clients.join_all().await;
    let (renewals, requests) = (ROUNDS * CLIENTS.cast_unsigned(), requests() - before);
    figures::note(
        "renewals",
        format!(
            "{}: {renewals} by clients of a follower, {requests} requests to the leader",
            program.name
        ),
    );
    // A follower of etcd sends a separate request for each renewal.
    assert!(program.name != "quorate" || requests < renewals / 2, "{requests} requests");
}

/// With a round trip for each renewal, or for each missing lease, the stream would need minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_of_one_stream_share_round_trips_and_keep_their_order() {
    let mut cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options()).await;
    let leader = cluster.leader().await;
    for id in 1..=9 {
        let mut leases = LeaseClient::new(cluster.members[leader].channel());
        leases.lease_grant(pb::LeaseGrantRequest { ttl: 500 + id, id }).await.unwrap();
    }
    cluster.set_fault(leader, Some(MemberFault::Delayed(Duration::from_millis(50))));
    // The lease 10 does not exist.
    let id_at = |number: i64| if number % 2 == 1 { 10 } else { 1 + number % 9 };
    let ids: Vec<i64> = (0..20_000).map(id_at).collect();
    let expected = Vec::from_iter(ids.iter().map(|id| (*id, if *id == 10 { 0 } else { 500 + id })));
    for member in [leader, (leader + 1) % 3] {
        let requests = stream::iter(ids.clone()).map(|id| pb::LeaseKeepAliveRequest { id });
        let mut leases = LeaseClient::new(cluster.members[member].channel());
        let responses = leases.lease_keep_alive(requests).await.unwrap().into_inner();
        let responses =
            responses.map(|response| response.map(|lease| (lease.id, lease.ttl)).unwrap());
        assert_eq!(timeout(TIMEOUT, responses.collect::<Vec<_>>()).await.unwrap(), expected);
    }
}

/// Opens a stream for lease renewals and one for a watch, and waits for the first response of each. If
/// `requires_leader` is true, the streams have the header `hasleader`.
async fn streams(
    channel: &Channel,
    requires_leader: bool,
) -> (Streaming<pb::LeaseKeepAliveResponse>, Streaming<pb::WatchResponse>) {
    fn request<T: Send + 'static>(
        message: T,
        requires_leader: bool,
    ) -> Request<BoxStream<'static, T>> {
        let messages = stream::iter([message]).chain(stream::pending());
        let mut request = Request::new(messages.boxed());
        if requires_leader {
            let value = "true".parse().expect("the header value is valid");
            request.metadata_mut().insert("hasleader", value);
        }
        request
    }
    let renewal = request(pb::LeaseKeepAliveRequest { id: 77 }, requires_leader);
    let renewed = LeaseClient::new(channel.clone()).lease_keep_alive(renewal).await;
    let mut renewed = renewed.expect("the stream starts").into_inner();
    renewed.message().await.expect("the renewal has a response");
    let create = pb::WatchCreateRequest { key: "watched".into(), ..Default::default() };
    let create = pb::watch_request::RequestUnion::CreateRequest(create);
    let create = request(pb::WatchRequest { request_union: Some(create) }, requires_leader);
    let events = WatchClient::new(channel.clone()).watch(create).await;
    let mut events = events.expect("the stream starts").into_inner();
    let created = events.message().await.expect("the watch request has a response");
    assert!(created.is_some_and(|response| response.created));
    (renewed, events)
}

/// The watches of Kubernetes have this header, so that they switch to another member if theirs is disconnected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_with_hasleader_end_without_a_leader() {
    let mut cluster = three_members();
    let leader = cluster.leader().await;
    let channel = cluster.members[(leader + 1) % 3].channel();
    let (mut renewed, mut events) = streams(&channel, true).await;
    let (_renewed, mut events_without_header) = streams(&channel, false).await;
    cluster.members[leader].kill();
    cluster.members[(leader + 2) % 3].kill();
    let no_leader = (Code::Unavailable, "etcdserver: no leader");
    let error =
        timeout(TIMEOUT, events.message()).await.expect("the watch ends").expect_err("no leader");
    assert_eq!((error.code(), error.message()), no_leader);
    let error = timeout(TIMEOUT, renewed.message()).await;
    let error = error.expect("the renewals end").expect_err("no leader");
    assert_eq!((error.code(), error.message()), no_leader);
    let message = events_without_header.message().now_or_never();
    assert!(message.is_none(), "a stream without the header ends");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learners_are_promoted_through_any_member() {
    let mut cluster = three_members();
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let deadline = Instant::now() + TIMEOUT;
    for member in &cluster.members {
        while status(member).await.is_none_or(|status| status.storage_version != "3.7.0") {
            assert!(Instant::now() < deadline, "no storage version: {}", member.log());
        }
    }
    let named = |member: &Server| format!("{}={}", member.name(), member.peer_url());
    let existing_cluster = cluster.members.iter().map(named).collect::<Vec<_>>().join(",");
    let options = Options { existing_cluster, name: "learner".to_owned(), ..options() };
    let mut learner = Server::prepare(&subject(), options);
    let mut members = ClusterClient::new(cluster.members[follower].channel());
    let request = pb::MemberAddRequest { peer_urls: vec![learner.peer_url()], is_learner: true };
    // Members reject this until they have been connected for a while.
    let added = loop {
        match members.member_add(request.clone()).await {
            Ok(added) => break added.into_inner(),
            Err(error) => {
                assert!(Instant::now() < deadline, "{error}");
                assert_eq!(error.message(), "etcdserver: unhealthy cluster");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    };
    let id = added.member.expect("the response contains the new member").id;
    let promote = pb::MemberPromoteRequest { id };
    let early = loop {
        let error = members.member_promote(promote).await.expect_err("the learner has no data");
        // The leader may not have applied the addition yet.
        if error.code() != Code::NotFound {
            break error;
        }
        assert!(Instant::now() < deadline, "{error}");
    };
    let text = "etcdserver: can only promote a learner member which is in sync with leader";
    assert_eq!((early.code(), early.message()), (Code::FailedPrecondition, text));
    let unknown = pb::MemberPromoteRequest { id: 77 };
    let unknown = members.member_promote(unknown).await.expect_err("the id is unknown");
    assert_eq!(
        (unknown.code(), unknown.message()),
        (Code::NotFound, "etcdserver: member not found")
    );
    learner.spawn();
    let promoted = loop {
        match members.member_promote(promote).await {
            Ok(promoted) => break promoted.into_inner().members,
            Err(early) => assert!(Instant::now() < deadline, "{early}; {}", learner.log()),
        }
    };
    assert_eq!(promoted.len(), 4);
    assert!(promoted.iter().all(|member| !member.is_learner), "{promoted:?}");
    // With so few entries, a member that lacks two of them counts as out of sync.
    let error = loop {
        let error = members.member_promote(promote).await.expect_err("the member is a voter");
        if error.message() != text {
            break error;
        }
        assert!(Instant::now() < deadline, "{error}");
    };
    let text = "etcdserver: can only promote a learner member";
    assert_eq!((error.code(), error.message()), (Code::FailedPrecondition, text));
    learner.wait_ready();
    cluster.members.push(learner);
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_leader_transfers_leadership() {
    const ROUNDS: usize = 5;
    let mut cluster = three_members();
    // The duration of the slowest write in each round.
    let mut slowest_writes = Vec::new();
    for _ in 0..ROUNDS {
        let leader = cluster.leader().await;
        let before = wait_for_status(&cluster.members[leader]).await;
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        // Measures the slowest write during the leadership transfer.
        let channel = cluster.members[others[0]].channel();
        let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
        let writing = tokio::spawn(async move {
            let mut kv = KvClient::new(channel);
            let mut longest = Duration::ZERO;
            while stopped.try_recv().is_err() {
                let started = Instant::now();
                let put = pb::PutRequest { key: "k".into(), ..Default::default() };
                kv.put(put).await.expect("the put succeeds");
                longest = longest.max(started.elapsed());
            }
            longest
        });
        cluster.members[leader].terminate();
        cluster.members[leader].wait_for_exit();
        let next = cluster.wait_for_leader_among(&others).await;
        let after = wait_for_status(&cluster.members[next]).await;
        assert_eq!(after.raft_term, before.raft_term + 1, "there was more than one election");
        stop.send(()).expect("the writer runs");
        slowest_writes.push(writing.await.expect("all writes succeed"));
        cluster.members[leader].restart();
    }
    slowest_writes.sort();
    let [fastest, median, maximum] = [0, ROUNDS / 2, ROUNDS - 1].map(|nth| slowest_writes[nth]);
    figures::note(
        "leadership transfer",
        format!(
            "{ROUNDS} leaders stopped during writes, one election each; the slowest write of a round \
             took {median:.0?} (median), {maximum:.0?} (maximum)"
        ),
    );
    // On a busy machine, most rounds may be slow.
    assert!(fastest < Duration::from_millis(500), "the slowest writes took {slowest_writes:?}");
    assert!(maximum < Duration::from_secs(3), "a write waited for an election: {slowest_writes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_transferred_on_request() {
    let cluster = three_members();
    for target in [1, 2, 0, 1] {
        let leader = cluster.leader().await;
        let ids: Vec<u64> = cluster_ids(&cluster).await;
        let mut requests = MaintenanceClient::new(cluster.members[leader].channel());
        let target_id = ids[target];
        requests
            .move_leader(pb::MoveLeaderRequest { target_id })
            .await
            .expect("the leadership is transferred");
        assert_eq!(cluster.leader().await, target);
        let mut follower = MaintenanceClient::new(cluster.members[(target + 1) % 3].channel());
        let error = follower.move_leader(pb::MoveLeaderRequest { target_id }).await;
        assert_eq!(
            error.expect_err("the member does not lead").message(),
            "etcdserver: not leader"
        );
        let unknown = pb::MoveLeaderRequest { target_id: 77 };
        let mut requests = MaintenanceClient::new(cluster.members[target].channel());
        let error = requests.move_leader(unknown).await.expect_err("the id is unknown");
        assert_eq!(error.message(), "etcdserver: bad leader transferee");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_leader_sends_its_response_and_exits() {
    let mut cluster = Cluster::start(&[subject(), subject()], &options());
    let leader = cluster.leader().await;
    let request = pb::MemberRemoveRequest { id: cluster_ids(&cluster).await[leader] };
    let mut members = ClusterClient::new(cluster.members[leader].channel());
    let deadline = Instant::now() + TIMEOUT;
    let remaining = loop {
        match members.member_remove(request).await {
            Ok(removed) => break removed.into_inner().members,
            // Members reject this until they have been connected for a while.
            Err(error) => {
                assert!(Instant::now() < deadline, "{error}");
                assert_eq!(error.message(), "etcdserver: unhealthy cluster");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    };
    assert_eq!(remaining.len(), 1);
    let successor = wait_for_status(&cluster.members[1 - leader]).await;
    assert_eq!(successor.leader, remaining[0].id, "the leadership is transferred first");
    let mut kv = KvClient::new(cluster.members[1 - leader].channel());
    let put = pb::PutRequest { key: "k".into(), ..Default::default() };
    while let Err(early) = kv.put(put.clone()).await {
        assert!(Instant::now() < deadline, "{early}");
    }
    // The removed member exits, and exits again if it is restarted.
    let removed = &mut cluster.members[leader];
    removed.wait_for_exit();
    assert!(removed.log().contains("permanently removed"), "{}", removed.log());
    removed.spawn();
    removed.wait_for_exit();
}

async fn cluster_ids(cluster: &Cluster) -> Vec<u64> {
    let mut ids = Vec::new();
    for member in &cluster.members {
        let status = wait_for_status(member).await;
        ids.push(status.header.expect("the response has a header").member_id);
    }
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_data_cannot_return_with_its_old_id() {
    let mut cluster = three_members();
    let removed_member = (cluster.leader().await + 1) % 3;
    let (id, helper) = (cluster_ids(&cluster).await[removed_member], (removed_member + 1) % 3);
    let named = |member: &Server| format!("{}={}", member.name(), member.peer_url());
    let others =
        [helper, (removed_member + 2) % 3].map(|index| named(&cluster.members[index])).join(",");
    // The linearizable reads wait until the other members know that this one has started once.
    for other in [helper, (removed_member + 2) % 3] {
        let read = pb::RangeRequest { key: "k".into(), ..Default::default() };
        let read = KvClient::new(cluster.members[other].channel()).range(read).await;
        read.expect("the cluster has a leader");
    }
    cluster.members[removed_member].kill();
    cluster.members[removed_member].delete_data();

    // The member starts with the flags of the initial cluster again.
    cluster.members[removed_member].spawn();
    cluster.members[removed_member].wait_for_exit();
    let new_cluster_log = cluster.members[removed_member].log();
    let text = format!("member {id:x} has already been bootstrapped");
    assert!(new_cluster_log.contains(&text), "{new_cluster_log}");
    // The member starts with the flags for an existing cluster.
    cluster.members[removed_member].join(&others);
    cluster.members[removed_member].spawn();
    cluster.members[removed_member].wait_for_exit();
    let existing_cluster_log = cluster.members[removed_member].log();
    if subject().name == "quorate" {
        for log in [new_cluster_log, existing_cluster_log] {
            for text in
                ["already been bootstrapped", "could cause a loss of data", "etcdctl member remove"]
            {
                assert!(log.contains(text), "{log}");
            }
        }
        assert!(
            !cluster.members[removed_member].data_dir().join("member").exists(),
            "the rejected member has written data"
        );
    } else {
        // Compat: etcd accepts this member, which panics when the leader relies on its lost entries.
        let text = "Was the raft log corrupted, truncated, or lost?";
        assert!(existing_cluster_log.contains(text), "{existing_cluster_log}");
        cluster.members[removed_member].delete_data();
    }

    // Follow the instructions in the log.
    let mut members = ClusterClient::new(cluster.members[helper].channel());
    let deadline = Instant::now() + TIMEOUT;
    // Members reject this until they have been connected for a while.
    while let Err(early) = members.member_remove(pb::MemberRemoveRequest { id }).await {
        assert!(Instant::now() < deadline, "{early}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let peer_urls = vec![cluster.members[removed_member].peer_url()];
    while let Err(early) = members
        .member_add(pb::MemberAddRequest { peer_urls: peer_urls.clone(), is_learner: false })
        .await
    {
        assert!(Instant::now() < deadline, "{early}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    cluster.members[removed_member].restart();
    assert_ne!(cluster_ids(&cluster).await[removed_member], id);
    cluster.equal_hashes().await;
}

/// A follower can respond to a change before the leader has applied it. Frequent snapshots make that more likely.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_accepts_one_membership_change_right_after_another() {
    let cluster =
        Cluster::start(&[subject(), subject(), subject()], &options().flag("--snapshot-count=5"));
    let follower = (cluster.leader().await + 1) % 3;
    let mut members = ClusterClient::new(cluster.members[follower].channel());
    for number in 0..200 {
        // The id of a removed member cannot return, and depends on the URL.
        let peer_urls = vec![format!("http://127.0.1.{number}:1")];
        let added = members.member_add(pb::MemberAddRequest { peer_urls, is_learner: true }).await;
        let id = added.expect("the learner is added").into_inner().member.unwrap().id;
        members.member_remove(pb::MemberRemoveRequest { id }).await.expect("it is removed");
    }
}
