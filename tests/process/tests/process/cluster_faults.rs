//! A cluster of three members that are killed, disconnected or slowed down under load. No acknowledged write may be
//! lost, every read must be linearizable, watchers must receive every event once, and all members must have the same
//! keys in the end. After the faults, no request may fail.
//!
//! [`ConsistencyLoad`] checks the reads and writes of the clients.

use quorate_process::{Cluster, ConsistencyLoad, MemberFault, Options, Rng, Watchers, subject};
use std::time::{Duration, Instant};
use testkit::{figures, scale};
use tokio::time::sleep;

/// The write interruptions caused by one kind of fault, in milliseconds.
#[derive(Debug, Default)]
struct WriteGaps(Vec<u128>);

impl WriteGaps {
    fn add(&mut self, write_gap: Duration) {
        self.0.push(write_gap.as_millis());
    }
}

impl std::fmt::Display for WriteGaps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        match sorted.last() {
            Some(maximum) => write!(f, "{} / {maximum}", sorted[sorted.len() / 2]),
            None => write!(f, "none"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_and_no_read_is_stale() {
    let kills: u64 = scale::size(4, 4, 200);
    let kills_all: u64 = scale::size(2, 2, 50);
    let seconds = scale::size(10, 10, 1200);
    let program = subject();
    let programs = [program.clone(), program.clone(), program.clone()];
    // With syncs, because acknowledged writes must survive the kills.
    let mut cluster = Cluster::start_with_proxies(&programs, &Options::default()).await;
    let channels = cluster.channels();
    let (load, clients) = ConsistencyLoad::start(&channels);
    let watchers = Watchers::start(&load, &channels);
    let seed = std::env::var("QUORATE_FAULT_SEED").map_or(1, |text| text.parse().unwrap());
    let mut rng = Rng::new(seed);
    load.wait_for_progress().await;

    let [mut follower_kills, mut leader_kills, mut kills_of_all] = <[WriteGaps; 3]>::default();
    for _ in 0..kills {
        let (index, leader) = (rng.below(cluster.members.len()), cluster.leader().await);
        load.longest_write_gap();
        cluster.members[index].kill();
        sleep(Duration::from_millis(rng.below(300))).await;
        cluster.members[index].spawn();
        load.wait_for_progress().await;
        let write_gaps = if index == leader { &mut leader_kills } else { &mut follower_kills };
        write_gaps.add(load.longest_write_gap());
    }
    for _ in 0..kills_all {
        load.longest_write_gap();
        cluster.members.iter_mut().for_each(quorate_process::Server::kill);
        cluster.members.iter_mut().for_each(quorate_process::Server::spawn);
        load.wait_for_progress().await;
        kills_of_all.add(load.longest_write_gap());
    }

    let faults = [
        MemberFault::Disconnected,
        MemberFault::Blocked,
        MemberFault::InboundBlocked,
        MemberFault::OutboundBlocked,
        MemberFault::Delayed(Duration::from_millis(20)),
    ];
    // For each fault, the write interruptions if a follower and if the leader is affected.
    let mut fault_gaps = faults.map(|fault| (fault, WriteGaps::default(), WriteGaps::default()));
    let started = Instant::now();
    let mut round = 0;
    while started.elapsed() < Duration::from_secs(seconds) {
        let leader = cluster.leader().await;
        // Every second fault affects the leader.
        let index = if round % 2 == 0 { leader } else { rng.below(cluster.members.len()) };
        let fault_index = round / 2 % faults.len();
        round += 1;
        load.longest_write_gap();
        cluster.set_fault(index, Some(faults[fault_index]));
        sleep(Duration::from_millis(500 + rng.below(2500))).await;
        cluster.clear_faults();
        load.wait_for_progress().await;
        let (_, of_follower, of_leader) = &mut fault_gaps[fault_index];
        let write_gaps = if index == leader { of_leader } else { of_follower };
        write_gaps.add(load.longest_write_gap());
    }

    load.end(clients).await;
    watchers.end().await;
    let revision = cluster.equal_hashes().await;
    cluster.assert_no_request_fails().await;
    let faults: Vec<String> = fault_gaps
        .iter()
        .map(|(fault, follower, leader)| format!("{fault:?} {follower}, leader {leader}"))
        .collect();
    figures::note(
        "cluster-faults",
        format!(
            "{}, {} writes, {} reads, revision {revision} with equal hashes; longest time without \
             an acknowledged write in ms, median / maximum: {kills} kills of one member {follower_kills}, \
             of the leader {leader_kills}, {kills_all} of all {kills_of_all}; {seconds} s of faults: {}",
            program.name,
            load.written(),
            load.reads(),
            faults.join("; "),
        ),
    );
}
