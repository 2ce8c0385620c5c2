//! Clients put keys into a cluster during faults. The cluster has two etcd members, and a Quorate member that has a log
//! but does not store keys ([`StorelessMember`]). A random schedule delays, closes and blocks connections between
//! members, kills etcd members and restarts the Quorate member. In the end, every acknowledged key must exist, no etcd
//! member may have panicked, both must restart with their data, and the logs of all members must agree.
//!
//! `QUORATE_SEED` sets the seed of the schedule.
#![allow(clippy::disallowed_methods, reason = "faults and the pauses between them last for a time")]

use quorate_interop::{
    Cluster, Fault, Gateway, Proxy, RequestKind, Rule, StorelessMember, read_log, versions,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};
use testkit::Rng;
use testkit::until;

const WRITERS: u64 = 4;
const DEFAULT_SEED: u64 = 7;

/// The time limit of a put.
const PUT_TIMEOUT: Duration = Duration::from_secs(2);

/// An etcd member is killed, and the Quorate member restarted, after this number of faults. The numbers are coprime, so
/// that the two events occur in every order.
const KILL_EVERY: u64 = 7;
const RESTART_EVERY: u64 = 5;

/// The results of the writers.
#[derive(Default)]
struct Written {
    acknowledged: Mutex<BTreeSet<u64>>,
    /// The number of failed puts, which may have been applied nevertheless.
    unknown: AtomicU64,
    stop: AtomicBool,
}

/// The injected faults.
#[derive(Default)]
struct FaultCounts {
    faults: BTreeMap<&'static str, u64>,
    kills: u64,
    restarts: u64,
}

#[test]
fn no_acknowledged_write_is_lost_during_faults() {
    for version in versions() {
        run(version);
    }
}

fn run(version: &'static str) {
    let seconds = testkit::scale::size(20, 20, 600);
    let seed = setting("QUORATE_SEED", DEFAULT_SEED);
    println!("{version}: {seconds} s, QUORATE_SEED={seed}");
    let flags: &[&str] = match version {
        "3.5.1" => &["--snapshot-count=500"],
        _ => &["--snapshot-count=500", "--snapshot-catchup-entries=500"],
    };
    let mut cluster = Cluster::start(version, 2, flags);
    let proxy = cluster.new_proxy();
    let id = until("the learner is added", || {
        cluster.gateway(cluster.leader()).add_learner(&proxy.url()).ok()
    });
    let mut member = Some(cluster.start_storeless_member(&proxy));
    until("the learner is promoted", || cluster.gateway(cluster.leader()).promote(id).ok());

    let written = Written::default();
    let clients = [0, 1].map(|i| Gateway::new(&cluster.client_url(i), PUT_TIMEOUT));
    let counts = std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let (written, clients) = (&written, &clients);
            scope.spawn(move || write(writer, clients, written));
        }
        let end = Instant::now() + Duration::from_secs(seconds);
        let counts = inject_faults(&mut cluster, &proxy, id, &mut member, seed, end);
        written.stop.store(true, Ordering::Relaxed);
        counts
    });
    let member = member.expect("the Quorate member runs after the schedule");
    let (compared, snapshots) = check(&mut cluster, &proxy, member, id, &written);

    let acknowledged = written.acknowledged.lock().unwrap().len();
    let faults: u64 = counts.faults.values().sum();
    assert!(
        acknowledged as u64 > faults,
        "only {acknowledged} puts succeed during {faults} faults"
    );
    testkit::figures::note(
        &format!("interop-load-{version}"),
        format!(
            "{seconds} s, seed {seed}: {acknowledged} puts acknowledged, 0 lost, {} unknown; \
             faults {:?}; {} kills, {} restarts of the Quorate member, {snapshots} snapshots sent to it; \
             {compared} entries of its log equal to the leader's",
            written.unknown.load(Ordering::Relaxed),
            counts.faults,
            counts.kills,
            counts.restarts,
        ),
    );
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().expect("the setting is a number"))
}

fn key(n: u64) -> Vec<u8> {
    format!("load/{n:08}").into_bytes()
}

fn value(n: u64) -> Vec<u8> {
    format!("value {n}").into_bytes()
}

/// Puts one key after the other, each once. After a failure, the writer continues at the other member.
fn write(writer: u64, clients: &[Gateway], written: &Written) {
    let mut client_index = usize::try_from(writer).unwrap() % clients.len();
    let mut n = writer;
    while !written.stop.load(Ordering::Relaxed) {
        if clients[client_index].put(&key(n), &value(n)).is_ok() {
            written.acknowledged.lock().unwrap().insert(n);
        } else {
            // The put is not repeated, because it may have been applied.
            written.unknown.fetch_add(1, Ordering::Relaxed);
            client_index = (client_index + 1) % clients.len();
            sleep(Duration::from_millis(20));
        }
        n += WRITERS;
    }
}

/// Injects one fault after the other until `end`, with pauses between them.
fn inject_faults(
    cluster: &mut Cluster,
    proxy: &Proxy,
    id: u64,
    member: &mut Option<StorelessMember>,
    seed: u64,
    end: Instant,
) -> FaultCounts {
    let mut random = Rng::new(seed);
    let mut counts = FaultCounts::default();
    for step in 1_u64.. {
        let remaining = end.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            break;
        }
        let victim = random.below(3);
        let (name, rules) = random_fault(&mut random, [cluster.id(0), cluster.id(1), id], victim);
        *counts.faults.entry(name).or_default() += 1;
        let proxies = [cluster.proxy(0), cluster.proxy(1), proxy];
        proxies.into_iter().zip(&rules).for_each(|(proxy, rules)| proxy.set_rules(rules));
        sleep(remaining.min(Duration::from_millis(200 + random.below(1800))));
        if step % KILL_EVERY == 0 {
            let i = random.below(2);
            cluster.member(i).kill();
            cluster.member(i).spawn();
            counts.kills += 1;
        }
        if step % RESTART_EVERY == 0 {
            member.take().expect("the Quorate member runs").stop().unwrap();
            *member = Some(cluster.start_storeless_member(proxy));
            counts.restarts += 1;
        }
        [cluster.proxy(0), cluster.proxy(1), proxy].into_iter().for_each(Proxy::clear_faults);
        sleep(Duration::from_millis(200 + random.below(800)));
        cluster.assert_no_panic();
        assert!(
            member.as_ref().is_some_and(StorelessMember::runs),
            "the Quorate member has failed"
        );
    }
    counts
}

/// Waits until the cluster has recovered from the faults. Checks that all acknowledged keys exist, also after a restart
/// of the etcd members, and that all logs agree. Returns the number of compared log entries, and of snapshots that the
/// Quorate member received.
fn check(
    cluster: &mut Cluster,
    proxy: &Proxy,
    member: StorelessMember,
    id: u64,
    written: &Written,
) -> (u64, u64) {
    (0..2).for_each(|i| cluster.member(i).wait_ready());
    until("the cluster accepts writes again", || {
        cluster.gateway(cluster.leader()).put(b"last", b"one").ok()
    });
    let leader = cluster.leader();
    let index = cluster.status(leader).raft_index;
    until("all members have caught up", || {
        assert!(member.runs(), "the Quorate member has failed");
        let other = cluster.status(1 - leader);
        (member.status().applied >= index && other.applied >= index).then_some(())
    });
    assert!(member.status().voters.contains(&id));
    member.stop().unwrap();
    cluster.assert_no_panic();
    for restarted in [false, true] {
        if restarted {
            (0..2).for_each(|i| cluster.member(i).stop());
            (0..2).for_each(|i| cluster.member(i).spawn());
            (0..2).for_each(|i| cluster.member(i).wait_ready());
        }
        for i in 0..2 {
            let stored = cluster.gateway(i).range(b"load/", b"load0").unwrap();
            for n in written.acknowledged.lock().unwrap().iter() {
                let found = stored.get(&key(*n));
                assert_eq!(found, Some(&value(*n)), "the acknowledged put {n} at member {i}");
            }
        }
    }
    (0..2).for_each(|i| cluster.member(i).stop());
    let logs = [0, 1].map(|i| read_log(&cluster.members()[i].data_dir()));
    let quorate_log = read_log(&cluster.folder("ours"));
    logs[0].assert_agrees(&logs[1]);
    let compared = quorate_log.assert_agrees(&logs[0]).min(quorate_log.assert_agrees(&logs[1]));
    assert!(compared > 0, "the logs have no common entries");
    let sent =
        (0..2).map(|i| proxy.requests(Some(cluster.id(i)), RequestKind::Snapshot, 204)).sum();
    (compared, sent)
}

/// Returns a random fault, and the rules that inject it at each member's proxy. The fault affects either all
/// connections of the member `victim`, or one kind of stream to it, or the connections from one other member to it.
fn random_fault(random: &mut Rng, ids: [u64; 3], victim: usize) -> (&'static str, [Vec<Rule>; 3]) {
    let (name, fault) = match random.below(5) {
        0 => ("delay", Fault::Delay(Duration::from_millis(5 + random.below(100)))),
        1 => ("cut", Fault::Cut),
        2 => ("black-hole", Fault::BlackHole),
        3 => ("block-inbound", Fault::BlockInbound),
        _ => ("block-outbound", Fault::BlockOutbound),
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
    (name, rules)
}
