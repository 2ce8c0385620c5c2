//! `--force-new-cluster`: the last member of a cluster that has lost its quorum continues alone.

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use quorate_process::{Cluster, Options, Server, TIMEOUT, subject};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::net::TcpSocket;
use tokio::time::{sleep, timeout};
use tonic::Status;

const KEYS: i64 = 12;

/// The time after which a write without a quorum counts as failed.
const NO_RESPONSE_TIME: Duration = Duration::from_millis(300);

/// The flags of a member that continues alone. All but the last are also valid without `--force-new-cluster`.
const FORCED: &[&str] = &["--unsafe-no-fsync", "--snapshot-count=5", "--force-new-cluster"];

async fn put(member: &Server, key: &str) -> Result<(), Status> {
    let put = pb::PutRequest { key: key.to_owned().into(), ..Default::default() };
    KvClient::new(member.channel()).put(put).await.map(drop)
}

async fn count_keys(member: &Server) -> i64 {
    let (key, range_end) = ("k".into(), "l".into());
    let all = pb::RangeRequest { key, range_end, count_only: true, ..Default::default() };
    KvClient::new(member.channel()).range(all).await.expect("the read succeeds").into_inner().count
}

async fn members(member: &Server) -> Vec<pb::Member> {
    let list = pb::MemberListRequest { linearizable: true };
    let listed = ClusterClient::new(member.channel()).member_list(list).await;
    listed.expect("the member responds").into_inner().members
}

/// Asserts that the member is the only one, and keeps its writes when it is killed and restarts with and without the
/// flag.
async fn assert_alone(member: &mut Server, keys: i64) {
    for (flags, added_keys) in [(FORCED, 1), (&FORCED[..2], 2)] {
        let all = members(member).await;
        assert!(all.len() == 1 && !all[0].is_learner, "{all:?}");
        put(member, &format!("k-alone-{added_keys}"))
            .await
            .expect("the put succeeds without other members");
        assert_eq!(count_keys(member).await, keys + added_keys);
        member.kill();
        member.set_flags(flags);
        member.restart();
    }
    assert_eq!(members(member).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_keeps_the_entries_of_its_log() {
    // Permit membership changes immediately, instead of after several seconds of connectivity.
    let options = Options::without_sync().with_rare_elections();
    let options = options.flag("--snapshot-count=5").flag("--strict-reconfig-check=false");
    let mut cluster = Cluster::start(&vec![subject(); 3], &options);
    let leader = cluster.leader().await;
    // This learner never starts, so its name is unknown. The socket reserves its address, and accepts no connections.
    let socket = TcpSocket::new_v4().expect("a socket can be created");
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port is free");
    let address = socket.local_addr().expect("a bound socket has an address");
    let peer_urls = vec![format!("http://{address}")];
    let learner = pb::MemberAddRequest { peer_urls, is_learner: true };
    let added = ClusterClient::new(cluster.members[leader].channel()).member_add(learner).await;
    added.expect("the learner is added");
    for key in 0..KEYS {
        put(&cluster.members[leader], &format!("k{key}")).await.expect("the put succeeds");
    }
    for index in (0..3).filter(|index| *index != leader) {
        cluster.members[index].kill();
    }
    let last = &mut cluster.members[leader];
    let result = timeout(NO_RESPONSE_TIME, put(last, "k-uncommitted")).await;
    assert!(!matches!(result, Ok(Ok(()))), "a put succeeds without a quorum");
    last.terminate();
    last.wait_for_exit();
    last.set_flags(FORCED);
    last.restart();
    let log = last.log();
    assert!(
        log.contains("continuing as the only member") && log.contains("removed-members"),
        "{log}"
    );
    // The member cannot know whether the others have acknowledged the last put. etcd drops it.
    assert_alone(last, KEYS + i64::from(subject().is_quorate())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn force_new_cluster_promotes_a_learner() {
    let options = Options::without_sync();
    let mut old = Server::start(&subject(), options.clone());
    for key in 0..KEYS {
        put(&old, &format!("k{key}")).await.expect("the put succeeds");
    }
    let existing_cluster = format!("{}={}", old.name(), old.peer_url());
    let mut new = Server::prepare(
        &subject(),
        Options { existing_cluster, name: "new".to_owned(), ..options },
    );
    let learner = pb::MemberAddRequest { peer_urls: vec![new.peer_url()], is_learner: true };
    ClusterClient::new(old.channel()).member_add(learner).await.expect("the learner is added");
    new.restart();
    let deadline = Instant::now() + TIMEOUT;
    let has_last_key = || async {
        let read = pb::RangeRequest {
            key: format!("k{}", KEYS - 1).into(),
            serializable: true,
            ..Default::default()
        };
        let found = KvClient::new(new.channel()).range(read).await;
        found.is_ok_and(|found| found.into_inner().count == 1)
    };
    while !has_last_key().await {
        assert!(Instant::now() < deadline, "the learner does not receive all keys: {}", new.log());
        sleep(Duration::from_millis(5)).await;
    }
    old.kill();
    new.terminate();
    new.wait_for_exit();
    new.set_flags(FORCED);
    new.restart();
    assert_alone(&mut new, KEYS).await;
}
