//! A Quorate server is a learner in a cluster of etcd under random load. It receives a snapshot when it joins, is
//! killed, and lags until it needs another snapshot. In the end, every bucket must have the same bytes as in etcd.
//!
//! `QUORATE_LEARNER_SEED` sets the first seed of the random programs (default: 1).

use differential::Load;
use differential::generator::generate;
use process::{Cluster, Options, Program, Server, status, subject, wait_for_status};
use quorate_interop::store::Database;
use std::io::{Read, Write};
use std::net::TcpStream;
use testkit::{figures, scale};

/// The number of steps in a program.
const PROGRAM_STEPS: usize = 250;

/// The number of revisions between two comparisons of hashes.
const HASH_EVERY: i64 = 1000;

/// The number of etcd members, and the position of the learner.
const SIZE: usize = 3;

fn number(variable: &str, default: u64) -> u64 {
    let text = std::env::var(variable).ok();
    text.map_or(default, |text| text.parse().unwrap_or_else(|e| panic!("{variable}: {e}")))
}

/// Requests a member's hash from its peer port. Returns hash and compact revision.
fn hash_kv(peer: &str, revision: i64) -> Option<(i64, i64)> {
    let mut stream = TcpStream::connect(peer).ok()?;
    let body = format!("{{\"revision\":{revision}}}");
    let length = body.len();
    let request = format!(
        "GET /members/hashkv HTTP/1.1\r\nHost: {peer}\r\nConnection: close\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    let (head, body) = text.split_once("\r\n\r\n")?;
    if !head.starts_with("HTTP/1.1 200") {
        return None;
    }
    let response: serde_json::Value = serde_json::from_str(body).unwrap();
    let field = |name: &str| response[name].as_i64().unwrap_or_default();
    assert_eq!(field("hash_revision"), revision);
    Some((field("hash"), field("compact_revision")))
}

async fn leader_index(cluster: &Cluster) -> usize {
    cluster.wait_for_leader_among(&Vec::from_iter(0..SIZE)).await
}

struct Fixture {
    cluster: Cluster,
    load: Load,
    seed: u64,
    /// The revision of the last comparison of hashes, divided by [`HASH_EVERY`].
    last_compared: i64,
    /// The number of these comparisons.
    comparisons: u64,
}

impl Fixture {
    /// Runs another program.
    async fn run_program(&mut self) {
        let program = generate(self.seed, PROGRAM_STEPS);
        self.seed += 1;
        self.load.run(&program).await.unwrap();
    }

    /// Kills the leader, and restarts it as a follower.
    async fn change_leader(&mut self) {
        let old = leader_index(&self.cluster).await;
        self.cluster.members[old].kill();
        let new = self.cluster.wait_for_leader_among(&[(old + 1) % SIZE, (old + 2) % SIZE]).await;
        let (requests, rejected) = (self.load.requests, self.load.rejected);
        self.load = Load::connect(self.cluster.members[new].channel()).await.unwrap();
        (self.load.requests, self.load.rejected) = (requests, rejected);
        self.cluster.members[old].spawn();
    }

    async fn applied_index(&self) -> u64 {
        wait_for_status(self.leader().await).await.raft_applied_index
    }

    async fn leader(&self) -> &Server {
        &self.cluster.members[leader_index(&self.cluster).await]
    }

    /// Waits until the learner has applied all entries of the leader.
    async fn wait_until_caught_up(&self) {
        let expected = self.applied_index().await;
        let deadline = tokio::time::Instant::now() + testkit::TIMEOUT;
        loop {
            let now = status(&self.cluster.members[SIZE]).await;
            if now.as_ref().is_some_and(|now| now.raft_applied_index >= expected) {
                return;
            }
            let is_late = tokio::time::Instant::now() > deadline;
            assert!(
                !is_late,
                "the learner has not applied {expected}: {now:?}\n{}",
                self.cluster.members[SIZE].log()
            );
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    }

    /// Asserts that the learner has the same hash as the leader.
    async fn compare_hashes(&mut self) {
        self.wait_until_caught_up().await;
        let revision = self.load.revision();
        let real = self.leader().await.peer_address().to_string();
        let learner = self.cluster.members[SIZE].peer_address().to_string();
        let deadline = tokio::time::Instant::now() + testkit::TIMEOUT;
        loop {
            let hashes = (hash_kv(&real, revision), hash_kv(&learner, revision));
            if hashes.0.is_some() && hashes.0 == hashes.1 {
                break;
            }
            // A compaction may still be running on one of them.
            let is_late = tokio::time::Instant::now() > deadline;
            assert!(!is_late, "revision {revision}, seed {}: {hashes:?}", self.seed);
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        self.last_compared = revision / HASH_EVERY;
        self.comparisons += 1;
    }

    /// Runs programs until the log has this number of entries, and compares hashes in between.
    async fn run_until(&mut self, entries: u64) {
        while self.applied_index().await < entries {
            self.run_program().await;
            if self.load.revision() / HASH_EVERY > self.last_compared {
                self.compare_hashes().await;
            }
        }
    }

    /// Asserts that all buckets are equal. Returns the number of items.
    async fn compare_buckets(&self) -> usize {
        self.wait_until_caught_up().await;
        let reference = Database::fetch(self.leader().await.channel()).await.unwrap();
        let learner = Database::fetch(self.cluster.members[SIZE].channel()).await.unwrap();
        assert_eq!(reference.difference(&learner), None);
        learner.0.values().map(std::collections::BTreeMap::len).sum()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_has_the_data_of_etcd_members() {
    let Some(etcd) = Program::current_etcd() else { return };
    let entries: u64 = scale::size(2500, 5000, 100_000);
    let seed = number("QUORATE_LEARNER_SEED", 1);
    let options =
        Options::without_sync().flag("--snapshot-count=200").flag("--snapshot-catchup-entries=100");
    let cluster = Cluster::start_with_proxies(&vec![etcd; SIZE], &options).await;
    let load = Load::connect(cluster.members[cluster.leader().await].channel()).await.unwrap();
    let mut fixture = Fixture { cluster, load, seed, last_compared: 0, comparisons: 0 };
    // Fill the log until the members have compacted its start, so that the learner needs a snapshot.
    while fixture.applied_index().await < 600 {
        fixture.run_program().await;
    }
    let options = Options::without_sync()
        .with_drawn_workers(seed)
        .flag("--snapshot-count=300")
        .flag("--snapshot-catchup-entries=50");
    fixture.cluster.add_learner(&subject(), options).await;
    fixture.compare_hashes().await;

    fixture.run_until(entries / 2).await;
    fixture.cluster.members[SIZE].kill();
    fixture.cluster.members[SIZE].restart();
    fixture.run_until(entries / 4 * 3).await;

    // The learner restarts after the other members have compacted the entries that it lacks, so it needs another
    // snapshot. A member that has sent a snapshot keeps its log for half a minute, so another member must lead.
    fixture.cluster.members[SIZE].kill();
    fixture.change_leader().await;
    let before = fixture.applied_index().await;
    while fixture.applied_index().await < before + 600 {
        fixture.run_program().await;
    }
    fixture.cluster.members[SIZE].restart();
    fixture.wait_until_caught_up().await;
    let log = fixture.cluster.members[SIZE].log();
    assert!(
        log.contains("\"applied snapshot\""),
        "the learner received no second snapshot:\n{log}"
    );
    fixture.run_until(entries).await;
    fixture.compare_hashes().await;
    let items = fixture.compare_buckets().await;
    fixture.cluster.members.iter().for_each(Server::assert_no_panic);
    let (requests, rejected) = (fixture.load.requests, fixture.load.rejected);
    figures::note(
        "learner",
        format!(
            "{} entries of {SIZE} etcd members ({requests} requests, {rejected} rejected), \
                 {} hashes equal, {items} items in all buckets equal",
            fixture.applied_index().await,
            fixture.comparisons
        ),
    );
}
