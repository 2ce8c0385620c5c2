//! A Quorate member that has joined two etcd members, with faults of single streams and links, which the tester does
//! not cause. [`ConsistencyLoad`] checks the reads and writes. In the end, the logs of all members must agree.

use process::proxy::{Fault, RequestKind, Rule};
use process::{Cluster, ConsistencyLoad, Options, Program, Server, subject, wait_for_status};
use quorate_interop::{read_log, versions};
use std::time::{Duration, Instant};
use testkit::Rng;
use tokio::time::sleep;

/// The position of the Quorate member.
const QUORATE: usize = 2;
const DEFAULT_SEED: u64 = 7;

/// An etcd member is killed, and the Quorate member restarted, after this number of faults. The numbers are coprime, so
/// that the two events occur in every order.
const KILL_EVERY: u64 = 7;
const RESTART_EVERY: u64 = 5;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_during_faults() {
    let seed = testkit::seeds_from_environment().map_or(DEFAULT_SEED, |seeds| seeds.start);
    for version in versions() {
        println!("etcd {version}: QUORATE_SEED={seed}");
        let mut options = Options::default().with_drawn_workers(seed).flag("--snapshot-count=500");
        if version != "3.5.1" {
            options = options.flag("--snapshot-catchup-entries=500");
        }
        let programs = vec![Program::etcd(version).unwrap(); 2];
        let mut cluster = Cluster::start_with_proxies(&programs, &options).await;
        cluster.add_learner(&subject(), options).await;
        cluster.promote(QUORATE).await;

        let (load, clients) = ConsistencyLoad::start(&cluster.channels());
        let faults = inject_faults(&mut cluster, Rng::new(seed)).await;
        assert!(load.written() > faults, "too few writes succeed during {faults} faults: {load:?}");
        load.wait_for_progress().await;
        cluster.equal_hashes().await;
        assert!(!wait_for_status(&cluster.members[QUORATE]).await.is_learner);

        // A write succeeds only if the writer's previous one has survived the restart.
        cluster.members.iter_mut().for_each(Server::stop);
        cluster.members.iter_mut().for_each(Server::spawn);
        cluster.members.iter().for_each(Server::wait_ready);
        load.wait_for_progress().await;
        load.end(clients).await;
        cluster.equal_hashes().await;
        cluster.members.iter_mut().for_each(Server::stop);
        let logs = [0, 1, QUORATE].map(|index| read_log(&cluster.members[index].data_dir()));
        for (one, other) in [(0, 1), (QUORATE, 0), (QUORATE, 1)] {
            assert!(logs[one].assert_agrees(&logs[other]) > 0, "the logs have no common entries");
        }
    }
}

/// Injects one fault after the other, with pauses between them. Returns their number.
async fn inject_faults(cluster: &mut Cluster, mut random: Rng) -> u64 {
    let end = Instant::now() + Duration::from_secs(testkit::scale::size(20, 20, 600));
    let ids = std::array::from_fn(|index| cluster.id(index));
    let mut faults = 0;
    while faults < KILL_EVERY || Instant::now() < end {
        faults += 1;
        for (index, rules) in random_fault(&mut random, ids).iter().enumerate() {
            cluster.proxy(index).set_rules(rules);
        }
        sleep(Duration::from_millis(200 + random.below(1800))).await;
        if faults % KILL_EVERY == 0 {
            let etcd = &mut cluster.members[random.below(QUORATE)];
            etcd.kill();
            etcd.spawn();
        }
        if faults % RESTART_EVERY == 0 {
            cluster.members[QUORATE].stop();
            cluster.members[QUORATE].spawn();
        }
        cluster.clear_faults();
        sleep(Duration::from_millis(200 + random.below(800))).await;
        cluster.members.iter().for_each(Server::assert_no_panic);
        assert!(cluster.members.iter_mut().all(Server::runs), "a member has exited");
    }
    faults
}

/// Returns the rules of a random fault for each member's proxy. The fault affects either all connections of a member,
/// or one kind of stream to it, or the connections from one other member to it.
fn random_fault(random: &mut Rng, ids: [u64; 3]) -> [Vec<Rule>; 3] {
    let victim = random.below(ids.len());
    let fault = match random.below(5) {
        0 => Fault::Delay(Duration::from_millis(5 + random.below(100))),
        1 => Fault::Cut,
        2 => Fault::BlackHole,
        3 => Fault::BlockInbound,
        _ => Fault::BlockOutbound,
    };
    let mut rules = [const { Vec::new() }; 3];
    let rule = |from, request| vec![Rule { from, request, fault }];
    let victim_rules = match random.below(5) {
        0 => rule(None, Some(RequestKind::AppendStream)),
        1 => rule(None, Some(RequestKind::MessageStream)),
        2 => rule(Some(ids[(victim + 1) % ids.len()]), None),
        _ => {
            // The victim's outgoing connections pass through the other members' proxies.
            let outgoing = rule(Some(ids[victim]), None);
            rules.fill(outgoing);
            rule(None, None)
        }
    };
    rules[victim] = victim_rules;
    rules
}
