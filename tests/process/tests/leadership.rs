//! Changes of the leader cause no errors, and healthy clusters have none. `cargo xtask long leadership` runs it.

use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::{PutRequest, RangeRequest};
use quorate_process::{Cluster, MemberFault, Options, subject, wait_for_status};
use std::time::Duration;
use testkit::{figures, scale};
use tokio::sync::watch;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;
use tonic::transport::Channel;

const CLIENTS_PER_MEMBER: usize = 4;

/// Clients that repeat nothing. Each writes a key of its own, and checks by its version that every put is applied once.
struct Clients {
    stop: watch::Sender<bool>,
    tasks: JoinSet<usize>,
}

impl Clients {
    fn start(members: Vec<Channel>, per_member: usize, pause: Duration) -> Self {
        let (stop, mut tasks) = (watch::Sender::new(false), JoinSet::new());
        for number in 0..per_member * members.len() {
            let (mut kv, stop) =
                (KvClient::new(members[number % members.len()].clone()), stop.subscribe());
            tasks.spawn(async move {
                let get = RangeRequest { key: number.to_string().into(), ..<_>::default() };
                let put = PutRequest {
                    key: get.key.clone(),
                    value: vec![0; 1000].into(),
                    ..<_>::default()
                };
                let (mut expected, mut calls) = (None, 0);
                loop {
                    let found = kv.range(get.clone()).await.expect("a read succeeds").into_inner();
                    let version = found.kvs.first().map_or(0, |kv| kv.version);
                    assert_eq!(expected.replace(version + 1).unwrap_or(version), version);
                    if *stop.borrow() {
                        return calls + 1;
                    }
                    kv.put(put.clone()).await.expect("a put succeeds");
                    calls += 2;
                    sleep(pause).await;
                }
            });
        }
        Self { stop, tasks }
    }

    /// Returns the number of calls.
    async fn end(self) -> usize {
        self.stop.send_replace(true);
        self.tasks.join_all().await.into_iter().sum()
    }
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Kill,
    Pause,
    Transfer,
}

async fn change_leaders(change: Change) {
    let options = Options::default().with_drawn_workers(testkit::first_seed());
    let mut cluster = block_in_place(|| Cluster::start(&vec![subject(); 3], &options));
    let mut calls = 0;
    let changes: usize = scale::size(3, 10, 100);
    for _ in 0..changes {
        cluster.equal_hashes().await;
        let leader = cluster.leader().await;
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        let channels = others.map(|other| cluster.members[other].channel());
        let clients = Clients::start(channels.into(), CLIENTS_PER_MEMBER, Duration::ZERO);
        sleep(Duration::from_millis(300)).await;
        match change {
            Change::Kill => cluster.members[leader].kill(),
            Change::Pause => cluster.members[leader].pause(),
            Change::Transfer => cluster.transfer_leadership(others[0]).await,
        }
        cluster.wait_for_leader_among(&others).await;
        match change {
            Change::Kill => block_in_place(|| cluster.members[leader].restart()),
            Change::Pause => cluster.members[leader].resume(),
            Change::Transfer => {}
        }
        sleep(Duration::from_millis(100)).await;
        calls += clients.end().await;
    }
    figures::note(
        &format!("leadership: {change:?}"),
        format!("{changes} changes, {calls} calls, none failed"),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_the_other_members_notice_no_change_of_the_leader() {
    let runs = [Change::Kill, Change::Pause, Change::Transfer].map(change_leaders);
    JoinSet::from_iter(runs).join_all().await;
}

#[derive(Debug, Clone, Copy)]
enum Condition {
    FullLoad,
    SlowLinks,
    OneMemberDown,
}

async fn observe(condition: Condition) {
    let options = Options::default()
        .with_drawn_workers(testkit::first_seed())
        .flag("--auto-compaction-retention=10s");
    let mut cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options).await;
    // `move-leader` would suspend automatic transfers.
    let leader = cluster.leader().await;
    let mut members = cluster.channels();
    match condition {
        Condition::FullLoad => {}
        Condition::SlowLinks => (0..3).for_each(|member| {
            cluster.set_fault(member, Some(MemberFault::Delayed(Duration::from_millis(50))));
        }),
        Condition::OneMemberDown => {
            cluster.members[(leader + 1) % 3].kill();
            members.remove((leader + 1) % 3);
        }
    }
    let term = wait_for_status(&cluster.members[leader]).await.raft_term;
    let clients = match condition {
        Condition::FullLoad => Clients::start(members, 25 * CLIENTS_PER_MEMBER, Duration::ZERO),
        _ => Clients::start(members, CLIENTS_PER_MEMBER, Duration::from_millis(50)),
    };
    sleep(Duration::from_secs(scale::size(10, 60, 600))).await;
    let calls = clients.end().await;
    assert_eq!(wait_for_status(&cluster.members[leader]).await.raft_term, term, "{condition:?}");
    figures::note(&format!("leadership: {condition:?}"), format!("{calls} calls in one term"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_stays_if_no_member_is_better() {
    let runs = [Condition::FullLoad, Condition::SlowLinks, Condition::OneMemberDown].map(observe);
    JoinSet::from_iter(runs).join_all().await;
}
