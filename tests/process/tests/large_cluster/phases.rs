//! The daily work of a large store, one task after the other, while the updates continue.
//!
//! The last member of a cluster is a follower without clients, which is restarted and replaced. The list and the snapshot
//! go to the other follower.

use crate::load::{Load, fill};
use crate::meter::Meter;
use crate::objects::{Objects, PREFIX, PREFIX_END};
use crate::report::Phase;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::{CompactionRequest, HashKvRequest, RangeRequest, SnapshotRequest};
use futures_util::future::join_all;
use quorate_process::{Cluster, Options, Program, Server, status, wait_for_status};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;

const COMPACTION_PERIOD: Duration = Duration::from_secs(60);

/// The size of a page of `kubectl` and of controllers.
const PAGE: i64 = 500;

const POLL_PERIOD: Duration = Duration::from_millis(100);

/// The time after which a phase counts as unfinished.
const PHASE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The same for etcd, which would need hours for a large store. It only has to run for longer than Quorate.
const ETCD_PHASE_TIMEOUT: Duration = Duration::from_secs(150);

/// Members are idle if they use less than a tenth of a processor for this time.
const IDLE_PERIOD: Duration = Duration::from_secs(3);

/// Fills a new cluster, and measures all phases.
pub async fn run(program: &Program, members: usize, gigabytes: f64) -> Vec<Phase> {
    let options = Options::default().flag("--quota-backend-bytes=-1");
    let cluster = block_in_place(|| Cluster::start(&vec![program.clone(); members], &options));
    cluster.transfer_leadership(0).await;
    let meter = Meter::default();
    cluster.members.iter().for_each(|member| meter.add(member));
    let objects = Arc::new(Objects::for_store(gigabytes));
    fill(&cluster.members[0].channel(), &objects).await;
    // The kernel would otherwise write the stores during the first phase.
    block_in_place(rustix::fs::sync);
    let load = start_load(&cluster, &objects).await;
    let mut day = Day {
        load,
        cluster,
        objects,
        meter: meter.clone(),
        compacting: Arc::default(),
        phases: Vec::new(),
    };
    tokio::select! {
        () = day.work() => {}
        () = meter.run() => {
            assert!(!program.is_quorate(), "the disk is too full: choose a smaller store");
            println!("the disk is too full for etcd's remaining phases");
        }
    }
    day.phases
}

/// Returns the members that have clients.
fn serving(cluster: &Cluster) -> &[Server] {
    &cluster.members[..cluster.members.len().min(2)]
}

async fn start_load(cluster: &Cluster, objects: &Arc<Objects>) -> Load {
    let channels: Vec<Channel> = serving(cluster).iter().map(Server::channel).collect();
    Load::start(&channels, objects, revision(&channels[0]).await)
}

struct Day {
    // The load must end before the members.
    load: Load,
    cluster: Cluster,
    objects: Arc<Objects>,
    meter: Meter,
    /// Locked during a compaction.
    compacting: Arc<Mutex<()>>,
    phases: Vec<Phase>,
}

impl Day {
    async fn work(&mut self) {
        let (leader, count) = (self.cluster.members[0].channel(), self.objects.count);
        let follower = serving(&self.cluster).last().expect("there is a member").channel();
        self.measure("updates alone", async |_| sleep(COMPACTION_PERIOD).await).await;
        self.measure("compaction", async |_| compact(&leader, count).await).await;
        let (mut compactions, compacting) = (JoinSet::new(), Arc::clone(&self.compacting));
        // A compaction that never ends would hide the costs of all later phases.
        let can_compact = self.phases.iter().all(|phase| phase.is_finished);
        compactions.spawn(async move {
            if !can_compact {
                return pending().await;
            }
            loop {
                sleep(COMPACTION_PERIOD).await;
                let _turn = compacting.lock().await;
                compact(&leader, count).await;
            }
        });
        self.measure("list", async |_| assert_eq!(list(&follower).await, count)).await;
        self.measure("snapshot", async |_| discard_snapshot(&follower).await).await;
        // Hashes are equal only after the same compactions.
        let turn = Arc::clone(&self.compacting).lock_owned().await;
        self.measure("comparison", async |day| compare(&day.cluster).await).await;
        // A single member that restarts cannot compact.
        let turn = (self.cluster.members.len() == 1).then_some(turn);
        self.measure("restart", Self::restart).await;
        drop(turn);
        if self.cluster.members.len() > 1 {
            self.measure("replacement", Self::replace).await;
            if self.cluster.members[0].program().is_quorate() {
                self.measure("restart and backup", Self::back_up).await;
            }
        }
        assert!(compactions.try_join_next().is_none(), "the compactions succeed");
    }

    async fn measure(&mut self, name: &str, work: impl AsyncFnOnce(&mut Self)) {
        let term = wait_for_status(&self.cluster.members[0]).await.raft_term;
        self.load.collect().await;
        self.meter.read();
        let started = Instant::now();
        let is_quorate = self.cluster.members[0].program().is_quorate();
        let time_max = if is_quorate { PHASE_TIMEOUT } else { ETCD_PHASE_TIMEOUT };
        let is_finished = timeout(time_max, work(self)).await.is_ok();
        let (seconds, reading) = (started.elapsed().as_secs_f64(), self.meter.read());
        // A short phase also has some updates.
        sleep(POLL_PERIOD).await;
        if !is_finished {
            self.load.stop().await;
        }
        let (latencies, failed_updates) = self.load.collect().await;
        let phase = Phase {
            name: name.to_owned(),
            seconds,
            is_finished,
            cpu_seconds: reading.cpu.as_secs_f64(),
            anonymous_mib: reading.anonymous_mib,
            p99_millis: latencies.without_slowest_per_mille(10).as_secs_f64() * 1000.0,
            failed_updates,
            elections: wait_for_status(&self.cluster.members[0]).await.raft_term - term,
        };
        println!("{phase}");
        self.phases.push(phase);
        if !is_finished {
            self.recover().await;
        }
    }

    /// Waits until the members have completed the work of an unfinished phase, and starts the load again.
    async fn recover(&mut self) {
        let since = Instant::now();
        while since.elapsed() < PHASE_TIMEOUT {
            sleep(IDLE_PERIOD).await;
            if self.meter.read().cpu < IDLE_PERIOD / 10 {
                break;
            }
        }
        self.load = start_load(&self.cluster, &self.objects).await;
    }

    fn last_member(&mut self) -> &mut Server {
        self.cluster.members.last_mut().expect("there is a member")
    }

    async fn restart(&mut self) {
        let is_alone = self.cluster.members.len() == 1;
        if is_alone {
            self.load.stop().await;
        }
        block_in_place(|| self.last_member().stop());
        self.start_last_member().await;
        if is_alone {
            self.load = start_load(&self.cluster, &self.objects).await;
        }
    }

    async fn replace(&mut self) {
        self.cluster.prepare_replacement(self.cluster.members.len() - 1).await;
        self.start_last_member().await;
    }

    /// Starts the member, and waits until it serves a linearizable read.
    async fn start_last_member(&mut self) {
        let meter = self.meter.clone();
        let member = self.last_member();
        member.spawn();
        meter.add(member);
        while status(member).await.is_none() {
            if !member.runs() {
                // A new member of etcd exits if it asks one that has not applied its addition yet.
                assert!(!member.program().is_quorate(), "{}", member.log());
                member.release_exited_process();
                member.spawn();
                meter.add(member);
            }
            sleep(POLL_PERIOD).await;
        }
        revision(&member.channel()).await;
    }

    /// Restarts a member with a continuous backup, and waits for its first base.
    async fn back_up(&mut self) {
        let folder = self.last_member().folder().join("backup");
        self.last_member().add_flag(&format!("--backup-to={}", folder.display()));
        self.restart().await;
        let mut list = std::process::Command::new(&self.last_member().program().path);
        list.args(["backup", "list"]).arg(folder);
        let mut has_base = || {
            list.output()
                .is_ok_and(|list| String::from_utf8_lossy(&list.stdout).contains(" revisions "))
        };
        while !block_in_place(&mut has_base) {
            sleep(5 * POLL_PERIOD).await;
        }
    }
}

/// Repeats a call until it succeeds, because an overloaded member rejects some.
async fn repeat<T, F: Future<Output = Result<T, Status>>>(mut call: impl FnMut() -> F) -> T {
    loop {
        match call().await {
            Ok(response) => return response,
            Err(error) => println!("repeating a call: {}", error.message()),
        }
        sleep(POLL_PERIOD).await;
    }
}

/// Returns the revision of a linearizable read.
async fn revision(member: &Channel) -> i64 {
    let request = RangeRequest { key: PREFIX.into(), ..RangeRequest::default() };
    let response =
        repeat(async || KvClient::new(member.clone()).range(request.clone()).await).await;
    response.into_inner().header.expect("a response has a header").revision
}

/// Keeps as many old revisions as there are objects.
async fn compact(member: &Channel, objects: usize) {
    repeat(async || {
        let revision = revision(member).await - i64::try_from(objects).expect("the number fits");
        KvClient::new(member.clone()).compact(CompactionRequest { revision, physical: true }).await
    })
    .await;
}

/// Lists all objects at one revision, and returns their number.
async fn list(member: &Channel) -> usize {
    let kv = KvClient::new(member.clone()).max_decoding_message_size(usize::MAX);
    let (range_end, revision) = (PREFIX_END.into(), revision(member).await);
    let mut request = RangeRequest {
        key: PREFIX.into(),
        range_end,
        revision,
        limit: PAGE,
        ..RangeRequest::default()
    };
    let mut count = 0;
    loop {
        let page = repeat(async || kv.clone().range(request.clone()).await).await.into_inner();
        count += page.kvs.len();
        match page.kvs.last() {
            Some(last) if page.more => request.key = [&last.key[..], b"\0"].concat().into(),
            _ => return count,
        }
    }
}

async fn discard_snapshot(member: &Channel) {
    let parts = MaintenanceClient::new(member.clone()).snapshot(SnapshotRequest {}).await;
    let mut parts = parts.expect("the snapshot starts").into_inner();
    while parts.message().await.expect("the snapshot continues").is_some() {}
}

async fn compare(cluster: &Cluster) {
    let (members, hashed) = (cluster.channels(), revision(&cluster.members[0].channel()).await);
    let hashes = join_all(members.into_iter().map(async |member| {
        // After a linearizable read, the member has the revision.
        revision(&member).await;
        let hash = MaintenanceClient::new(member).hash_kv(HashKvRequest { revision: hashed }).await;
        hash.expect("the member hashes its store").into_inner().hash
    }));
    let hashes = hashes.await;
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
}
