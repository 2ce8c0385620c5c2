//! A follower is stopped until the leader's log no longer contains the entries that it needs. It must then receive a
//! snapshot, although the transfer is interrupted twice, and the cluster must continue to serve clients.

use api::etcdserverpb::PutRequest;
use api::etcdserverpb::kv_client::KvClient;
use quorate_process::proxy::{Fault, RequestKind, Rule};
use quorate_process::{
    Cluster, Latencies, Options, Server, TIMEOUT, fill_at_random, subject, wait_for_status,
};
use std::time::Duration;
use testkit::{figures, scale};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};
use tonic::transport::Channel;

/// The size of a value.
const VALUE_BYTES: usize = 4 << 10;

/// The number of clients, and the interval at which each of them puts a small value.
const CLIENTS: usize = 4;
const PERIOD: Duration = Duration::from_millis(10);

/// The number of entries between two snapshots, and of entries that the log keeps after a snapshot.
const SNAPSHOT_COUNT: u64 = 200;
const ENTRIES_KEPT: u64 = 100;

/// The number of interrupted transfers.
const INTERRUPTIONS: u64 = 2;

/// The maximum number of complete transfers. There would be more if the leader removed log entries that the follower
/// needs after the snapshot, because it would then have to send another snapshot.
const TRANSFERS_MAX: u64 = 2;

/// The time for which etcd keeps its log after it has sent a snapshot, which may happen while the store is filled
/// (`server.go: releaseDelayAfterSnapshot`).
const ETCD_LOG_DELAY: Duration = Duration::from_secs(31);

/// The duration of the measurement before the follower is stopped.
const MEASUREMENT_TIME: Duration = Duration::from_secs(3);

fn store_mib() -> usize {
    scale::size(64, 64, 2048)
}

/// The time limit for each step, which depends on the size of the store. Puts to etcd can take minutes.
fn catch_up_timeout() -> Duration {
    TIMEOUT + Duration::from_secs(store_mib() as u64 / 4)
}

/// Sends puts at fixed times. Returns the latency of each, measured from the time at which it was due, so that a delay
/// also counts for the puts that it makes late. Failed puts are repeated.
async fn put(member: Channel, client: usize, stop: watch::Receiver<bool>) -> Vec<Duration> {
    let (mut latencies, mut period) = (Vec::new(), interval(PERIOD));
    let mut kv = KvClient::new(member);
    while !*stop.borrow() {
        let due = period.tick().await;
        let request = PutRequest { key: format!("client/{client}").into(), ..Default::default() };
        while let Err(error) = kv.put(request.clone()).await {
            assert!(due.elapsed() < catch_up_timeout(), "{error}");
            sleep(Duration::from_millis(1)).await;
        }
        latencies.push(due.elapsed());
    }
    latencies
}

/// Clients that put small values at some of the members.
struct Load {
    stop: watch::Sender<bool>,
    clients: JoinSet<Vec<Duration>>,
}

impl Load {
    fn start(members: &[&Server]) -> Self {
        let (stop, stopped) = watch::channel(false);
        let mut clients = JoinSet::new();
        for client in 0..CLIENTS {
            let member = members[client % members.len()].channel();
            clients.spawn(put(member, client, stopped.clone()));
        }
        Self { stop, clients }
    }

    async fn end(self) -> Latencies {
        self.stop.send_replace(true);
        self.clients.join_all().await.into_iter().flatten().collect()
    }
}

async fn applied_index(member: &Server) -> u64 {
    wait_for_status(member).await.raft_applied_index
}

/// Formats the latencies in milliseconds.
fn p99_and_maximum(puts: &Latencies) -> String {
    let [p99, maximum] =
        [10, 0].map(|slow| puts.without_slowest_per_mille(slow).as_secs_f64() * 1000.0);
    format!("{p99:.1} / {maximum:.1}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_follower_receives_the_store_after_interrupted_transfers() {
    let (mib, catch_up_timeout) = (store_mib(), catch_up_timeout());
    let program = subject();
    let programs = [program.clone(), program.clone(), program.clone()];
    let options = Options::default()
        .with_drawn_workers(testkit::first_seed())
        .flag(&format!("--snapshot-count={SNAPSHOT_COUNT}"))
        .flag(&format!("--snapshot-catchup-entries={ENTRIES_KEPT}"))
        .flag(&format!("--quota-backend-bytes={}", 8_u64 << 30));
    let mut cluster = Cluster::start_with_proxies(&programs, &options).await;
    let leader = cluster.leader().await;
    fill_at_random(&cluster.members[leader], (mib << 20) / VALUE_BYTES, VALUE_BYTES).await;
    let (lagging, other) = ((leader + 1) % 3, (leader + 2) % 3);

    let remaining = [leader, other].map(|index| &cluster.members[index]);
    let load = Load::start(&remaining);
    sleep(MEASUREMENT_TIME).await;
    let latencies_before = load.end().await;

    let load = Load::start(&remaining);
    cluster.members[lagging].kill();
    let target_index =
        applied_index(&cluster.members[leader]).await + 2 * (SNAPSHOT_COUNT + ENTRIES_KEPT);
    let stopped_at = Instant::now();
    let delay = if program.name == "quorate" { Duration::ZERO } else { ETCD_LOG_DELAY };
    while stopped_at.elapsed() < delay
        || applied_index(&cluster.members[leader]).await < target_index
    {
        assert!(stopped_at.elapsed() < catch_up_timeout, "the load does not write enough entries");
        sleep(PERIOD).await;
    }
    load.end().await;

    let response = wait_for_status(&cluster.members[leader]).await;
    let middle = response.db_size_in_use.cast_unsigned() / 2;
    let (request, fault) = (Some(RequestKind::Snapshot), Fault::CutAfter(middle));
    cluster.proxy(lagging).set_rules(&[Rule { from: None, request, fault }]);
    let load = Load::start(&[leader, other].map(|index| &cluster.members[index]));
    let started = Instant::now();
    cluster.members[lagging].spawn();
    while cluster.proxy(lagging).interrupted_requests() < INTERRUPTIONS {
        assert!(
            started.elapsed() < catch_up_timeout,
            "no transfer: {}",
            cluster.members[leader].log()
        );
        sleep(Duration::from_millis(1)).await;
    }
    cluster.proxy(lagging).clear_faults();
    let target_index = applied_index(&cluster.members[leader]).await;
    while applied_index(&cluster.members[lagging]).await < target_index {
        assert!(
            started.elapsed() < catch_up_timeout,
            "the follower does not catch up: {}",
            cluster.members[lagging].log()
        );
        sleep(PERIOD).await;
    }
    let took = started.elapsed();
    let latencies_during = load.end().await;
    let sent = [leader, other].map(|index| {
        cluster.proxy(lagging).requests(Some(cluster.id(index)), RequestKind::Snapshot, 204)
    });
    let total = sent.iter().sum::<u64>();
    assert!(total > 0, "the follower needed no snapshot");
    // etcd may need another transfer.
    assert!(program.name != "quorate" || total <= TRANSFERS_MAX, "{total} complete transfers");
    let was_streamed = cluster.members[lagging].log().contains("store.received");
    assert!(program.name != "quorate" || was_streamed, "the leader has sent a database of etcd");
    let revision = cluster.equal_hashes().await;
    let peaks = [leader, lagging].map(|index| cluster.members[index].memory_peak_mib());
    figures::note(
        "catch-up",
        format!(
            "{}, a store of {mib} MiB: caught up {:.1} s after its start with {INTERRUPTIONS} transfers interrupted \
             and {total} complete; latency of puts, p99 / maximum in ms: {} before, {} during it; peak memory: \
             leader {} MiB, follower {} MiB; hashes equal at {revision}",
            program.name,
            took.as_secs_f64(),
            p99_and_maximum(&latencies_before),
            p99_and_maximum(&latencies_during),
            peaks[0],
            peaks[1],
        ),
    );
}
