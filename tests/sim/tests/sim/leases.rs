//! A lease expires if no client renews it, and only then, even if the leader often restarts or changes.
//!
//! The members are whole servers on a simulated clock and disk. Only the last test has network and disk failures. In
//! the others, messages arrive immediately.

use api::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, PutRequest};
use lineage::{Channel, Greeting};
use server::config::{BootstrapConfig, RaftConfig};
use server::simulated::{Disk, Member, Stage};
use server::{Config, RequestResult, Waiter};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;
use vfs::MemFs;

/// A tick of raft, in milliseconds.
const TICK: u64 = 100;
/// The time between the exit and the start of a restarted member, in milliseconds.
const DOWNTIME: u64 = 300;
/// The maximum number of ticks for an election.
const ELECTION_TICKS_MAX: usize = 1000;
/// The maximum number of times that the members exchange messages without a tick.
const EXCHANGES_MAX: usize = 10_000;
/// The id of the lease.
const ID: i64 = 7;

/// The change of the leader that a test repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Restart,
    Transfer,
}

struct Node {
    config: Config,
    fs: MemFs,
    member: Option<Member>,
    /// The time at which the member starts again, in milliseconds.
    restart_at: u64,
    store_hangs: bool,
}

struct Cluster {
    nodes: Vec<Node>,
    clock: Arc<AtomicU64>,
}

fn waiter() -> (Waiter, Receiver<RequestResult>) {
    let (sender, receiver) = sync_channel(1);
    // The test may have dropped the receiver.
    (Box::new(move |outcome| drop(sender.send(outcome.answer))), receiver)
}

impl Cluster {
    fn start(size: usize) -> Self {
        let name = |number: usize| format!("m{number}");
        let url = |number: usize| vec![format!("http://m{number}:2380")];
        let urls: BTreeMap<_, _> = (0..size).map(|number| (name(number), url(number))).collect();
        let node = |number| Node {
            config: Config {
                name: name(number),
                data_dir: "/data".into(),
                advertise_peer_urls: url(number),
                bootstrap: BootstrapConfig {
                    initial_cluster: member::InitialCluster { urls: urls.clone() },
                    ..<_>::default()
                },
                raft: RaftConfig {
                    heartbeat_interval: Duration::from_millis(TICK),
                    ..<_>::default()
                },
                ..Config::default()
            },
            fs: MemFs::new(),
            member: None,
            restart_at: 0,
            store_hangs: false,
        };
        Self { nodes: (0..size).map(node).collect(), clock: Arc::new(AtomicU64::new(1000)) }
    }

    fn now(&self) -> u64 {
        self.clock.load(Ordering::Relaxed)
    }

    /// Advances the clock by one tick, and processes everything that results from it.
    fn tick(&mut self) {
        let now = self.clock.fetch_add(TICK, Ordering::Relaxed) + TICK;
        for node in &mut self.nodes {
            if node.member.is_none() && node.restart_at <= now {
                let disk = Disk {
                    fs: Arc::new(node.fs.clone()),
                    wal: wal::Options::default(),
                    store: backend::Options::default(),
                };
                let member =
                    Member::start(node.config.clone(), &disk, Arc::clone(&self.clock), None);
                node.member = Some(member.expect("the data directory is valid"));
            }
            if let Some(member) = &mut node.member {
                member.tick();
                if !node.store_hangs {
                    member.run(Stage::Store).expect("the disk has no faults");
                }
            }
        }
        self.settle();
    }

    /// Runs all stages and delivers all messages until there is nothing to do.
    fn settle(&mut self) {
        for _ in 0..EXCHANGES_MAX {
            let mut messages = Vec::new();
            for Node { member, store_hangs, .. } in &mut self.nodes {
                let Some(member) = member else { continue };
                let can_run = |stage: &Stage| !*store_hangs || *stage != Stage::Snapshot;
                while let Some(stage) =
                    Stage::WOKEN.into_iter().filter(can_run).find(|stage| member.has_work(*stage))
                {
                    member.run(stage).expect("the disk has no faults");
                }
                messages.extend(member.take_messages());
            }
            if messages.is_empty() {
                return;
            }
            for message in messages {
                let mut members = self.nodes.iter_mut().filter_map(|node| node.member.as_mut());
                if let Some(to) = members.find(|member| member.id() == message.to()) {
                    to.receive(message);
                }
            }
        }
        panic!("the members never stop sending messages");
    }

    fn leader(&self) -> Option<usize> {
        let is_leader =
            |node: &Node| node.member.as_ref().is_some_and(|process| process.raft().leads);
        self.nodes.iter().position(is_leader)
    }

    fn wait_for_leader(&mut self) -> usize {
        for _ in 0..ELECTION_TICKS_MAX {
            match self.leader() {
                Some(leader) => return leader,
                None => self.tick(),
            }
        }
        panic!("no member becomes the leader");
    }

    fn member(&mut self, node: usize) -> &mut Member {
        self.nodes[node].member.as_mut().expect("the member runs")
    }

    fn grant(&mut self, ttl: i64) {
        let lease_grant = Some(LeaseGrantRequest { id: ID, ttl });
        let request = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
        let leader = self.wait_for_leader();
        let (waiter, receiver) = waiter();
        self.member(leader).submit(request, waiter);
        self.settle();
        receiver.try_recv().expect("the grant is applied").expect("the lease is granted");
    }

    /// Renews the lease as a server does. Returns false if no leader can renew it.
    fn renew(&mut self) -> bool {
        let Some(leader) = self.leader() else { return false };
        let renewed = self.member(leader).renew(ID);
        self.settle();
        matches!(renewed.try_recv(), Ok(Some(_)))
    }

    fn lease_exists(&self) -> bool {
        let mut members = self.nodes.iter().filter_map(|node| node.member.as_ref());
        members.any(|member| member.with_machine(|machine| machine.lessor().contains(ID)))
    }

    /// Restarts the leader, or transfers its leadership.
    fn change_leader(&mut self, change: Change) {
        let Some(leader) = self.leader() else { return };
        if change == Change::Restart || self.nodes.len() == 1 {
            let (id, now) = (self.member(leader).id(), self.now());
            let node = &mut self.nodes[leader];
            (node.member, node.restart_at) = (None, now + DOWNTIME);
            // The other members notice the stopped process, because its port is closed.
            for member in self.nodes.iter_mut().filter_map(|node| node.member.as_mut()) {
                member.peer_exited(id);
            }
        } else {
            let next = (leader + 1) % self.nodes.len();
            let to = self.member(next).id();
            self.member(leader).transfer_lead(to);
            self.settle();
        }
    }
}

/// Returns how long the lease lives after its last renewal, in milliseconds, if the leader changes every `period`
/// milliseconds. A client first renews the lease for three times its TTL.
fn lifetime_without_client(size: usize, ttl: i64, period: u64, change: Change) -> u64 {
    let mut cluster = Cluster::start(size);
    cluster.grant(ttl);
    let millis = ttl.unsigned_abs() * 1000;
    let (started_at, mut renewed_at) = (cluster.now(), cluster.now());
    let case = format!("{size} members, {ttl} s, {change:?} every {period} ms");
    loop {
        cluster.tick();
        let now = cluster.now();
        if now % period < TICK {
            cluster.change_leader(change);
        }
        let has_client = now < started_at + 3 * millis;
        if has_client && now >= renewed_at + millis / 3 && cluster.renew() {
            renewed_at = now;
        }
        // While all members are down, the state of the lease is unknown.
        if cluster.nodes.iter().any(|node| node.member.is_some()) && !cluster.lease_exists() {
            assert!(
                now >= renewed_at + millis,
                "{case}: expired {} ms after a renewal",
                now - renewed_at
            );
            return now - renewed_at;
        }
        assert!(now < renewed_at + 5 * millis + 60_000, "{case}: the lease does not expire");
    }
}

#[test]
fn a_lease_expires_although_the_leader_often_restarts_or_changes() {
    for size in [1, 3] {
        for ttl in [2, 6, 20] {
            for period in [2500, 10_000] {
                for change in [Change::Restart, Change::Transfer] {
                    let lifetime = lifetime_without_client(size, ttl, period, change);
                    println!(
                        "{size} members, {ttl} s, {change:?} every {period} ms: {lifetime} ms"
                    );
                }
            }
        }
    }
}

/// A renewal that waited would delay the later ones of its stream, until their leases expire.
#[test]
fn a_late_renewal_does_not_wait_for_a_store_that_hangs() {
    let mut cluster = Cluster::start(1);
    cluster.grant(60);
    let granted_at = cluster.now();
    cluster.nodes[0].store_hangs = true;
    let put = PutRequest { key: "large".into(), value: vec![1; 1 << 20].into(), ..<_>::default() };
    let writes_wait = (0..200).any(|_| {
        let (waiter, result) = waiter();
        cluster
            .member(0)
            .submit(InternalRaftRequest { put: Some(put.clone()), ..<_>::default() }, waiter);
        cluster.tick();
        result.try_recv().is_err()
    });
    assert!(writes_wait, "there is no backlog");
    // After half of its time, the lease has a checkpoint, which the renewal must remove.
    while cluster.now() < granted_at + 45_000 {
        cluster.tick();
    }
    assert!(cluster.renew());
}

/// Forwards a renewal from a follower, and delivers no message of raft. Returns true if the leader renews the lease.
fn renews_without_heartbeats(size: usize, has_lost_data: bool) -> bool {
    let mut cluster = Cluster::start(size);
    cluster.grant(60);
    let leader = cluster.wait_for_leader();
    let leader_id = cluster.member(leader).id();
    let follower = cluster.member((leader + 1) % size);
    let request = follower.forward_renewal(leader_id, ID);
    let greeting = Greeting { has_forgotten: has_lost_data, ..follower.greeting(leader_id) };

    let leader = cluster.member(leader);
    assert_eq!(leader.accepts(greeting.from, greeting, Channel::Response), !has_lost_data);
    let result = leader.renew_forwarded(request);
    leader.settle().expect("the disk has no faults");
    let is_renewed = result.try_recv() == Ok(Some(60));
    if !is_renewed {
        cluster.settle();
        assert_eq!(result.try_recv(), Ok(Some(60)), "the heartbeats confirm the leader");
    }
    is_renewed
}

#[test]
fn a_forwarded_renewal_needs_no_heartbeats_if_its_sender_completes_a_quorum() {
    assert!(renews_without_heartbeats(3, false));
    assert!(!renews_without_heartbeats(3, true));
    assert!(!renews_without_heartbeats(5, false));
}

#[test]
fn a_replaced_leader_confirms_no_forwarded_renewal() {
    let seeds = testkit::seeds_up_to(100, 20_000);
    let summary = quorate_sim::servers::run_all_with_forwarded_renewals(seeds.clone());
    if let Some(failure) = summary.failure {
        panic!("{failure}");
    }
    testkit::figures::note(
        "leases",
        format!("seeds {seeds:?}: {} steps, 0 violations", summary.steps),
    );
}
