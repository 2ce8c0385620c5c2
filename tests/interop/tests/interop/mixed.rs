//! Mixed clusters of etcd and Quorate under load. Each member becomes the leader and is killed while it leads, and a
//! stopped member receives a snapshot from a member of the other program. No etcd member may panic, no acknowledged
//! write may be lost, and all members must have the same data.
//!
//! The load consists of [`ConsistencyLoad`], a lease that is kept alive, and random programs of puts, transactions,
//! deletions, leases and compactions. The members' hashes are compared after each program.

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::request_op::Request as Op;
use bytes::Bytes;
use differential::generator::generate;
use differential::{Load, Request, Step};
use process::proxy::RequestKind;
use process::{
    Cluster, ConsistencyLoad, Options, Program, TIMEOUT, equal_hashes, equal_hashes_at, status,
    subject,
};
use quorate_interop::store::Database;
use std::sync::Arc;
use std::time::{Duration, Instant};
use testkit::figures;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

/// The number of members.
const SIZE: usize = 3;

/// The number of steps in a program. It is small, so that hashes are compared often.
const PROGRAM_STEPS: usize = 60;

/// The number of revisions between two comparisons of hashes, unless a revision was compacted.
const HASH_EVERY: i64 = 1000;

/// The time limit of a program.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of entries between two snapshots, and of entries that the log keeps after a snapshot.
const SNAPSHOT_COUNT: u64 = 400;
const ENTRIES_KEPT: u64 = 100;

/// The number of revisions after which a stopped member needs a snapshot.
const MISSED_REVISIONS: i64 = 1000;

/// The time to live of the lease that is kept alive, longer than any election.
const TTL: Duration = Duration::from_secs(20);

/// The time for which an etcd leader keeps its log after it has sent a snapshot.
const LOG_KEPT_AFTER_SNAPSHOT: Duration = Duration::from_secs(40);

/// The state of the test, which the load tasks need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemberState {
    /// The position of a stopped member.
    stopped: Option<usize>,
    is_finished: bool,
}

/// The results of the random programs.
#[derive(Debug, Default)]
struct LoadResults {
    requests: u64,
    rejected: u64,
    hashes: u64,
    /// The largest number of revisions between two comparisons of hashes.
    hash_gap_max: i64,
}

/// Returns false for steps that would disturb other clients: those that wait for a lock or stop writes. Limits
/// deletions to keys that other clients do not use.
fn is_allowed(step: &mut Step) -> bool {
    match step {
        Step::Unary(Request::Lock(_) | Request::Campaign(_)) => false,
        Step::Unary(Request::Alarm(alarm)) => alarm.action == 0,
        Step::Unary(Request::DeleteRange(deletion)) => {
            limit_deletion(deletion);
            true
        }
        Step::Unary(Request::Txn(txn)) => {
            limit_deletions(txn);
            true
        }
        _ => true,
    }
}

fn limit_deletions(txn: &mut pb::TxnRequest) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match &mut op.request {
            Some(Op::RequestDeleteRange(deletion)) => limit_deletion(deletion),
            Some(Op::RequestTxn(txn)) => limit_deletions(txn),
            _ => {}
        }
    }
}

/// Ends a deletion before the keys of [`ConsistencyLoad`].
fn limit_deletion(deletion: &mut pb::DeleteRangeRequest) {
    let end = &deletion.range_end[..];
    if end == b"\0" || end > ConsistencyLoad::FIRST {
        deletion.range_end = Bytes::from_static(ConsistencyLoad::FIRST);
    }
}

/// Sends programs to each member in turn, and compares the hashes after each program.
async fn run_programs(
    members: Vec<Channel>,
    mut state: watch::Receiver<MemberState>,
) -> LoadResults {
    let (mut results, mut last_revision) = (LoadResults::default(), 0);
    for seed in 1u64.. {
        if state.borrow().is_finished {
            break;
        }
        let mut program = generate(seed, PROGRAM_STEPS);
        program.retain_mut(is_allowed);
        let member = members[usize::try_from(seed).unwrap() % members.len()].clone();
        // If the member is stopped or has no leader, the rest of the program is skipped.
        if let Ok(mut load) = Load::connect(member).await {
            let _ = timeout(PROGRAM_TIMEOUT, load.run(&program)).await;
            results.requests += load.requests;
            results.rejected += load.rejected;
        }
        let compared = loop {
            let stopped = state.borrow_and_update().stopped;
            let running = members.iter().enumerate().filter(|(index, _)| Some(*index) != stopped);
            let running: Vec<Channel> = running.map(|(_, member)| member.clone()).collect();
            tokio::select! {
                compared = compare(&running, last_revision) => break compared,
                // A member has stopped or started.
                _ = state.changed() => {}
            }
        };
        for revision in compared {
            results.hashes += 1;
            results.hash_gap_max = results.hash_gap_max.max(revision - last_revision);
            last_revision = revision;
        }
    }
    results
}

/// Compares the members' hashes at the latest revision, and at every [`HASH_EVERY`]th one since `last_revision`: there
/// may be many after a member was stopped. Returns the compared revisions.
async fn compare(members: &[Channel], last_revision: i64) -> Vec<i64> {
    let present = equal_hashes(members).await;
    let mut equal = Vec::new();
    let mut past = last_revision + HASH_EVERY;
    while past < present {
        equal.extend(equal_hashes_at(members, past).await);
        past += HASH_EVERY;
    }
    equal.push(present);
    equal
}

/// The key that is attached to the lease.
const LEASED_KEY: Bytes = Bytes::from_static(b"writer~leased");

/// Grants a lease and attaches a key.
async fn grant(members: &[Channel]) -> i64 {
    let grant = pb::LeaseGrantRequest { ttl: TTL.as_secs().cast_signed(), id: 0 };
    let granted = LeaseClient::new(members[0].clone()).lease_grant(grant).await.unwrap();
    let lease = granted.into_inner().id;
    let put = pb::PutRequest { key: LEASED_KEY, lease, ..Default::default() };
    KvClient::new(members[1].clone()).put(put).await.unwrap();
    lease
}

/// Renews a lease at each member in turn, and finally revokes it. Returns the number of renewals.
async fn keep_alive(
    id: i64,
    members: Vec<Channel>,
    mut state: watch::Receiver<MemberState>,
) -> u64 {
    let (mut renewals, mut last_renewal) = (0, Instant::now());
    for member in members.iter().cycle() {
        if timeout(Duration::from_millis(100), state.wait_for(|state| state.is_finished))
            .await
            .is_ok()
        {
            break;
        }
        let sent_at = Instant::now();
        match timeout(TTL / 10, renew(member.clone(), id)).await {
            Ok(Ok(0)) => assert!(last_renewal.elapsed() > TTL, "a renewed lease has expired"),
            Ok(Ok(_)) => (renewals, last_renewal) = (renewals + 1, sent_at),
            // The member is stopped, or has no leader.
            Ok(Err(_)) | Err(_) => {}
        }
    }
    let count = async |member: &Channel| {
        let range = pb::RangeRequest { key: LEASED_KEY, ..Default::default() };
        KvClient::new(member.clone()).range(range).await.unwrap().into_inner().count
    };
    for member in &members {
        assert_eq!(count(member).await, 1, "the key of the existing lease");
    }
    let revoke = pb::LeaseRevokeRequest { id };
    LeaseClient::new(members[2].clone()).lease_revoke(revoke).await.unwrap();
    for member in &members {
        assert_eq!(count(member).await, 0, "the key of the revoked lease");
    }
    renewals
}

async fn renew(member: Channel, id: i64) -> Result<i64, tonic::Status> {
    let requests = futures_util::stream::iter([pb::LeaseKeepAliveRequest { id }]);
    let mut responses = LeaseClient::new(member).lease_keep_alive(requests).await?.into_inner();
    let response = responses.message().await?;
    Ok(response.expect("each renewal has a response").ttl)
}

/// A cluster and its load.
struct Fixture {
    cluster: Cluster,
    is_quorate: [bool; SIZE],
    load: Arc<ConsistencyLoad>,
    writers: JoinSet<()>,
    state: watch::Sender<MemberState>,
    /// The longest write interruption of each leadership transfer, in milliseconds.
    transfer_gaps: Vec<u128>,
    /// The longest write interruption of each killed leader, in milliseconds.
    kill_gaps: Vec<u128>,
}

impl Fixture {
    /// Makes each member the leader twice: once by a leadership transfer, and once until it is killed.
    async fn change_leaders(&mut self) {
        for index in 0..SIZE {
            self.load.longest_write_gap();
            self.cluster.transfer_leadership(index).await;
            self.load.wait_for_progress().await;
            self.transfer_gaps.push(self.load.longest_write_gap().as_millis());
        }
        for index in 0..SIZE {
            self.cluster.transfer_leadership(index).await;
            self.load.longest_write_gap();
            self.stop_member(index);
            self.load.wait_for_progress().await;
            self.kill_gaps.push(self.load.longest_write_gap().as_millis());
            self.restart_member(index);
        }
    }

    fn stop_member(&mut self, index: usize) {
        self.state.send_modify(|state| state.stopped = Some(index));
        self.cluster.members[index].kill();
    }

    fn restart_member(&mut self, index: usize) {
        self.cluster.members[index].spawn();
        tokio::task::block_in_place(|| self.cluster.members[index].wait_ready());
        self.state.send_modify(|state| state.stopped = None);
    }

    /// Stops the member `to` until it needs a snapshot, and restarts it while `from` leads. Repeats this until `from`
    /// has sent a snapshot.
    async fn send_snapshot(&mut self, from: usize, to: usize) {
        let id = self.cluster.id(from);
        let sent =
            |cluster: &Cluster| cluster.proxy(to).requests(Some(id), RequestKind::Snapshot, 204);
        let (before, deadline) = (sent(&self.cluster), Instant::now() + TIMEOUT);
        while sent(&self.cluster) == before {
            assert!(Instant::now() < deadline, "no snapshot: {}", self.cluster.members[from].log());
            self.cluster.transfer_leadership(from).await;
            self.stop_member(to);
            let target = self.revision(from).await + MISSED_REVISIONS;
            while self.revision(from).await < target {
                assert!(Instant::now() < deadline, "the load writes too little: {:?}", self.load);
                sleep(Duration::from_millis(20)).await;
            }
            self.restart_member(to);
        }
    }

    async fn revision(&self, index: usize) -> i64 {
        let response = status(&self.cluster.members[index]).await;
        response.and_then(|response| response.header).map_or(0, |header| header.revision)
    }

    /// Sends a snapshot from an etcd member to a Quorate member, and one in the other direction.
    async fn send_snapshots(&mut self) {
        let index = |is_quorate| self.is_quorate.iter().position(|quorate| *quorate == is_quorate);
        // If all members run the same program (`QUORATE_SUBJECT`), use the first two.
        let (etcd, quorate) = (index(false).unwrap_or(0), index(true).unwrap_or(1));
        self.send_snapshot(etcd, quorate).await;
        self.send_snapshot(quorate, etcd).await;
    }

    /// Returns the number of snapshots sent by Quorate members to etcd members, or in the other direction if
    /// `by_quorate` is false.
    fn snapshots_sent(&self, by_quorate: bool) -> u64 {
        let pairs = (0..SIZE).flat_map(|from| (0..SIZE).map(move |to| (from, to)));
        let between_programs = pairs.filter(|(from, to)| {
            self.is_quorate[*from] == by_quorate && self.is_quorate[*to] != by_quorate
        });
        let sent = between_programs.map(|(from, to)| {
            let from = Some(self.cluster.id(from));
            self.cluster.proxy(to).requests(from, RequestKind::Snapshot, 204)
        });
        sent.sum()
    }

    /// Asserts that all buckets of all members are equal. Returns the number of items.
    async fn compare_databases(&self) -> usize {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let mut databases = Vec::new();
            for member in &self.cluster.members {
                databases.push(Database::fetch(member.channel()).await.unwrap());
            }
            let difference = databases[1..].iter().find_map(|other| databases[0].difference(other));
            let Some(difference) = difference else {
                return databases[0].0.values().map(std::collections::BTreeMap::len).sum();
            };
            // The databases differ for a moment when a lease expires.
            assert!(Instant::now() < deadline, "databases differ: {difference}");
            sleep(Duration::from_millis(100)).await;
        }
    }
}

fn median_and_maximum(mut gaps: Vec<u128>) -> String {
    gaps.sort_unstable();
    format!("{} / {}", gaps[gaps.len() / 2], gaps[gaps.len() - 1])
}

/// Runs the test in a cluster with `etcd_members` etcd members.
async fn run_mixed(etcd_members: usize) {
    // At least one round runs.
    let time = Duration::from_secs(testkit::scale::size(0, 0, 600));
    // Some calls have no deadline. The members must still exist at the panic, so that they print their logs.
    let mut rounds = Box::pin(run_rounds(etcd_members, time));
    timeout(time + 10 * TIMEOUT, &mut rounds).await.expect("no call hangs");
}

async fn run_rounds(etcd_members: usize, time: Duration) {
    let Some(etcd) = Program::current_etcd() else {
        return;
    };
    let started = Instant::now();
    let is_quorate: [bool; SIZE] = std::array::from_fn(|index| index >= etcd_members);
    let programs = is_quorate.map(|quorate| if quorate { subject() } else { etcd.clone() });
    let options = Options::default()
        .with_drawn_workers(testkit::first_seed())
        .flag(&format!("--snapshot-count={SNAPSHOT_COUNT}"))
        .flag(&format!("--snapshot-catchup-entries={ENTRIES_KEPT}"));
    let cluster = Cluster::start_with_proxies(&programs, &options).await;
    let channels = cluster.channels();
    let (state, state_receiver) = watch::channel(MemberState { stopped: None, is_finished: false });
    let running = tokio::spawn(run_programs(channels.clone(), state_receiver.clone()));
    let lease = grant(&channels).await;
    let renewing = tokio::spawn(keep_alive(lease, channels.clone(), state_receiver));
    let (load, writers) = ConsistencyLoad::start(&channels);
    let (transfer_gaps, kill_gaps) = (Vec::new(), Vec::new());
    let mut fixture =
        Fixture { cluster, is_quorate, load, writers, state, transfer_gaps, kill_gaps };
    let mut sent = None;
    loop {
        if sent.is_none_or(|sent: Instant| sent.elapsed() > LOG_KEPT_AFTER_SNAPSHOT) {
            fixture.send_snapshots().await;
            sent = Some(Instant::now());
        }
        fixture.change_leaders().await;
        if started.elapsed() >= time {
            break;
        }
    }
    fixture.state.send_modify(|state| state.is_finished = true);
    let (results, renewals) = (running.await.unwrap(), renewing.await.unwrap());
    assert!(
        results.requests > 0 && results.hashes > 0 && renewals > 0,
        "{results:?}, {renewals} renewals"
    );
    fixture.load.end(std::mem::take(&mut fixture.writers)).await;
    let revision = fixture.cluster.equal_hashes().await;
    let items = fixture.compare_databases().await;
    fixture.cluster.members.iter().for_each(process::Server::assert_no_panic);
    let names: Vec<&str> = programs.iter().map(|program| &*program.name).collect();
    figures::note(
        &format!("mixed-{etcd_members}-of-{SIZE}-etcd"),
        format!(
            "{}: {revision} revisions in {} s, {} hashes equal, at most {} revisions apart; {} \
             requests of random programs, {} rejected; a lease renewed {renewals} times; {} \
             snapshots from etcd to Quorate, {} from Quorate to etcd; longest write interruption in \
             ms, median / maximum: {} leadership transfers {}, {} killed leaders {}; {items} items \
             in all buckets equal",
            names.join(", "),
            started.elapsed().as_secs(),
            results.hashes,
            results.hash_gap_max,
            results.requests,
            results.rejected,
            fixture.snapshots_sent(false),
            fixture.snapshots_sent(true),
            fixture.transfer_gaps.len(),
            median_and_maximum(std::mem::take(&mut fixture.transfer_gaps)),
            fixture.kill_gaps.len(),
            median_and_maximum(std::mem::take(&mut fixture.kill_gaps)),
        ),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_quorate_member_in_an_etcd_cluster() {
    run_mixed(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_etcd_member_in_a_quorate_cluster() {
    run_mixed(1).await;
}
