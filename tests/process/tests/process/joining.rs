//! A member that joins a cluster and receives its data in a snapshot serves no requests until it has the data. Large
//! logs are not kept in memory.

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use futures_util::StreamExt as _;
use quorate_process::proxy::{Fault, Proxy, RequestKind, Rule};
use quorate_process::{Cluster, MemberFault, Options, Server, TIMEOUT, fill, subject};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The number of keys before the member joins. The log keeps fewer entries, so the member needs a snapshot.
const KEYS: usize = 40;

/// The time after which a test assumes that a member does not respond.
const NO_RESPONSE_TIME: Duration = Duration::from_millis(500);

/// A member of a cluster, a new member without data, and the proxy in front of the new one.
struct Joining {
    old: Server,
    new: Server,
    proxy: Proxy,
}

/// Adds a member that receives no data until the proxy's faults are removed.
async fn join(is_learner: bool) -> Joining {
    let options = Options::without_sync().flag("--snapshot-count=10");
    let options = options.flag("--snapshot-catchup-entries=5");
    let old = tokio::task::block_in_place(|| Server::start(&subject(), options.clone()));
    for key in 0..KEYS {
        put(&old, &format!("old/{key}")).await;
    }
    let existing_cluster = format!("{}={}", old.name(), old.peer_url());
    let mut new = Server::prepare(
        &subject(),
        Options { existing_cluster, name: "new".to_owned(), ..options },
    );
    let proxy = Proxy::start(&new.peer_address().to_string()).await;
    new.set_advertised_peer_url(proxy.url());
    let (request, fault) = (Some(RequestKind::Snapshot), Fault::CutAfter(1));
    proxy.set_rules(&[Rule { from: None, request, fault }]);
    let added = pb::MemberAddRequest { peer_urls: vec![new.peer_url()], is_learner };
    ClusterClient::new(old.channel()).member_add(added).await.expect("the member is added");
    new.spawn();
    let deadline = Instant::now() + TIMEOUT;
    while proxy.interrupted_requests() == 0 {
        assert!(Instant::now() < deadline, "no snapshot is sent: {}", old.log());
        sleep(Duration::from_millis(1)).await;
    }
    Joining { old, new, proxy }
}

async fn put(member: &Server, key: &str) {
    let put = pb::PutRequest { key: key.to_owned().into(), ..Default::default() };
    KvClient::new(member.channel()).put(put).await.expect("the put succeeds");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_member_does_not_respond_without_data() {
    let Joining { old, new, proxy } = join(false).await;
    let list = pb::MemberListRequest { linearizable: false };
    let mut members = ClusterClient::new(new.channel());
    let listed = timeout(NO_RESPONSE_TIME, members.member_list(list)).await;
    assert!(listed.is_err(), "a member without data lists members: {listed:?}");
    let read = pb::RangeRequest { key: "old/7".into(), serializable: true, ..Default::default() };
    let mut kv = KvClient::new(new.channel());
    let found = timeout(NO_RESPONSE_TIME, kv.range(read.clone())).await;
    assert!(found.is_err(), "a member without data responds to a read: {found:?}");

    // A watch waits for the data too. It receives only events after its start.
    let create =
        pb::WatchCreateRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = futures_util::stream::iter([create]).chain(futures_util::stream::pending());
    let mut watch = WatchClient::new(new.channel());
    let watching = tokio::spawn(async move { watch.watch(requests).await });
    proxy.clear_faults();
    let watch = watching.await.expect("the task does not panic").expect("the watch starts");
    let mut responses = watch.into_inner();
    let mut next_response =
        async || responses.next().await.expect("the stream is open").expect("the watch continues");
    assert!(next_response().await.created);
    put(&old, "new").await;
    let first = next_response().await.events.remove(0);
    assert_eq!(first.kv.expect("the event has a key").key, "new");
    let found = kv.range(read).await.expect("the read succeeds").into_inner();
    assert_eq!(found.count, 1);
    let listed = members.member_list(list).await.expect("the members are listed").into_inner();
    assert_eq!(listed.members.len(), 2);
}

/// The new member publishes its name through the leader. It is a learner, so the cluster commits the name without it.
/// When the snapshot arrives, it already contains the name. The member must notice this instead of waiting for the
/// entry with its name.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_ready_once_its_snapshot_contains_its_name() {
    let Joining { old, new, proxy } = join(true).await;
    let deadline = Instant::now() + TIMEOUT;
    let mut members = ClusterClient::new(old.channel());
    loop {
        let list = pb::MemberListRequest { linearizable: true };
        let listed = members.member_list(list).await.expect("the members are listed").into_inner();
        if listed.members.iter().any(|member| member.name == "new") {
            break;
        }
        assert!(
            Instant::now() < deadline,
            "the new member does not publish its name: {}",
            new.log()
        );
    }
    proxy.clear_faults();
    tokio::task::block_in_place(|| new.wait_ready());
    let log = new.log();
    assert!(
        !log.contains("failed to publish"),
        "the new member waited for the entry with its name: {log}"
    );
}

/// The size of all values, and of one.
const LARGE_MIB: usize = 160;
const VALUE_BYTES: usize = 8 << 10;

/// The maximum memory of a member after a restart. It is less than the size of the log, and includes the newest
/// entries, which the member keeps for followers (`REPLAYED_BYTES_MAX` in the wal crate).
const MEMORY_MAX_MIB: u64 = 130;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applied_entries_are_not_kept_in_memory_after_a_restart() {
    let options = Options { store_mib: LARGE_MIB, ..Options::without_sync() };
    let mut old = tokio::task::block_in_place(|| Server::start(&subject(), options.clone()));
    fill(&old, (LARGE_MIB << 20) / VALUE_BYTES, VALUE_BYTES).await;
    tokio::task::block_in_place(|| {
        old.terminate();
        old.wait_for_exit();
        old.restart();
    });
    let peak = old.memory_peak_mib();
    assert!(peak < MEMORY_MAX_MIB, "{peak} MiB");
    put(&old, "after").await;
    // The log no longer contains the first entries, so the new member needs the whole store.
    let existing_cluster = format!("{}={}", old.name(), old.peer_url());
    let mut new = Server::prepare(
        &subject(),
        Options { existing_cluster, name: "new".to_owned(), ..options },
    );
    let added = pb::MemberAddRequest { peer_urls: vec![new.peer_url()], is_learner: false };
    ClusterClient::new(old.channel()).member_add(added).await.expect("the member is added");
    tokio::task::block_in_place(|| new.restart());
    let mut hashes = Vec::new();
    for member in [&old, &new] {
        // A linearizable read, so the member has applied all puts.
        let read = pb::RangeRequest { key: "after".into(), ..Default::default() };
        let found = KvClient::new(member.channel()).range(read).await.expect("the read succeeds");
        assert_eq!(found.into_inner().count, 1);
        let hash = pb::HashKvRequest { revision: 0 };
        let hash = MaintenanceClient::new(member.channel()).hash_kv(hash).await;
        hashes.push(hash.expect("the hash is computed").into_inner().hash);
    }
    assert_eq!(hashes[0], hashes[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_member_catches_up_before_its_first_serializable_read() {
    let options = Options::without_sync().with_rare_elections();
    let mut cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.members[follower].stop();
    put(&cluster.members[leader], "missed").await;
    cluster.set_fault(follower, Some(MemberFault::Delayed(Duration::from_millis(200))));
    cluster.members[follower].spawn();
    let read = pb::RangeRequest { key: "missed".into(), serializable: true, ..Default::default() };
    let attempt =
        async || KvClient::new(cluster.members[follower].channel()).range(read.clone()).await;
    assert_eq!(testkit::eventually("the member responds", attempt).await.into_inner().count, 1);
}
