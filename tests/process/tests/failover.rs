//! Measures the time without a write after each fault of a member, next to etcd. `cargo xtask long failover` runs it.
//! It also tests the upgrade from the earlier release in `QUORATE_EARLIER_BIN`.

use futures_util::future::try_join_all;
use quorate_process::{
    Cluster, ConsistencyLoad, MemberFault, Options, Program, Watchers, subject, wait_for_status,
};
use std::sync::Arc;
use std::time::Duration;
use testkit::{Rng, figures, scale};
use tokio::task::block_in_place;
use tokio::time::sleep;

const FAULT_TIME: Duration = Duration::from_secs(4);

/// Returns the stolen and the total time of all processors.
fn processor_times() -> (f64, f64) {
    let stat = std::fs::read_to_string("/proc/stat").expect("the system is Linux");
    let times = Vec::from_iter(stat.split_whitespace().skip(1).take(8).flat_map(str::parse::<f64>));
    (times[7], times.iter().sum())
}

/// Without a fault of the network, the member is killed.
async fn measure(program: Program, is_leader: bool, fault: Option<MemberFault>) -> String {
    let mut cluster =
        Cluster::start_with_proxies(&vec![program.clone(); 3], &Options::default()).await;
    let ((load, mut clients), mut gaps) = (ConsistencyLoad::start(&cluster.channels()), Vec::new());
    clients.spawn(Arc::clone(&load).probe(cluster.channels()));
    let rounds: usize = scale::size(2, 3, 20);
    for _ in 0..rounds {
        cluster.equal_hashes().await;
        load.wait_for_progress().await;
        let index = (cluster.leader().await + usize::from(!is_leader)) % 3;
        load.longest_write_gap();
        match fault {
            Some(_) => cluster.set_fault(index, fault),
            None => cluster.members[index].kill(),
        }
        sleep(FAULT_TIME).await;
        match fault {
            Some(_) => cluster.clear_faults(),
            None => block_in_place(|| cluster.members[index].restart()),
        }
        load.wait_for_progress().await;
        gaps.push(load.longest_write_gap().as_millis());
    }
    load.end(clients).await;
    gaps.sort_unstable();
    format!(
        "{} {} / {} / {}",
        program.name,
        gaps[rounds / 2],
        gaps[rounds * 9 / 10 - 1],
        gaps[rounds - 1]
    )
}

async fn compare(name: &str, is_leader: bool, fault: Option<MemberFault>) {
    let before = processor_times();
    let programs = [Some(subject()), Program::earlier_release(), Program::current_etcd()];
    let runs = programs
        .into_iter()
        .flatten()
        .map(|program| tokio::spawn(measure(program, is_leader, fault)));
    let gaps = try_join_all(runs).await.expect("no write is lost").join("; ");
    let after = processor_times();
    let steal = 100.0 * (after.0 - before.0) / (after.1 - before.1);
    figures::note(
        &format!("failover-{name}"),
        format!("ms, median / 90th percentile / worst: {gaps}; steal time {steal:.1} %"),
    );
}

macro_rules! faults {
    ($($name:ident: $is_leader:literal, $fault:expr;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            compare(stringify!($name), $is_leader, $fault).await;
        }
    )*};
}

faults! {
    all_packets_dropped: true, Some(MemberFault::Blocked);
    packets_from_leader_dropped: true, Some(MemberFault::OutboundBlocked);
    packets_to_leader_dropped: true, Some(MemberFault::InboundBlocked);
    leader_killed: true, None;
    follower_killed: false, None;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pause_below_the_timeout_causes_no_election() {
    let (cluster, mut rng) =
        (block_in_place(|| Cluster::start(&vec![subject(); 3], &Options::default())), Rng::new(1));
    let leader = &cluster.members[cluster.leader().await];
    let term = wait_for_status(leader).await.raft_term;
    for pause in 0..scale::size::<u32>(3, 10, 50) {
        leader.pause();
        sleep(Duration::from_millis(800)).await;
        leader.resume();
        sleep(Duration::from_millis(200 + rng.below(100))).await;
        assert_eq!(wait_for_status(leader).await.raft_term, term, "pause {pause}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_under_load_loses_no_write_and_no_event() {
    let Some(earlier) = Program::earlier_release() else { return };
    let options = Options::default().with_drawn_workers(testkit::first_seed());
    for size in [3, 5] {
        let mut cluster = Cluster::start(&vec![earlier.clone(); size], &options);
        let (load, mut clients) = ConsistencyLoad::start(&cluster.channels());
        clients.spawn(Arc::clone(&load).probe(cluster.channels()));
        let watchers = Watchers::start(&load, &cluster.channels());
        for index in 0..size {
            // Each version leads each mixture.
            cluster.transfer_leadership(index).await;
            load.wait_for_progress().await;
            let member = &mut cluster.members[index];
            block_in_place(|| member.stop());
            member.set_program(&subject());
            block_in_place(|| member.restart());
            cluster.transfer_leadership(index).await;
            let written = load.written();
            while load.written() < written + 1000 {
                load.wait_for_progress().await;
            }
        }
        let (written, gap) = (load.written(), load.longest_write_gap());
        load.end(clients).await;
        watchers.end().await;
        cluster.equal_hashes().await;
        figures::note(
            &format!("upgrade-{size}"),
            format!("{written} writes; longest pause {gap:.0?}"),
        );
    }
}
