//! Measures what etcd's Go client notices of one bad machine, next to etcd. `cargo xtask long bad-machine` runs it.
//!
//! `tests/interop/go/steady` is the client. It also checks the history and the watch.

use futures_util::StreamExt as _;
use quorate_process::proxy::{Fault, Rule};
use quorate_process::{Cluster, MemberFault, Options, Program, Server, subject};
use serde_json::Value;
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use testkit::figures;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// The number of rows that run at the same time, each with a cluster of both servers.
const ROWS_AT_ONCE: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Trouble {
    Killed,
    Links(MemberFault),
    OneLinkCut,
    HangingDisk,
    Flapping,
}

const TROUBLES: [(&str, Trouble); 8] = [
    ("killed", Trouble::Killed),
    ("cut off", Trouble::Links(MemberFault::Blocked)),
    ("cut off in one direction", Trouble::Links(MemberFault::OutboundBlocked)),
    ("one link cut", Trouble::OneLinkCut),
    ("slow links", Trouble::Links(MemberFault::Delayed(Duration::from_millis(100)))),
    ("large packets dropped", Trouble::Links(MemberFault::LargePacketsDropped)),
    ("hanging disk", Trouble::HangingDisk),
    ("flapping link", Trouble::Flapping),
];

/// A process that ends with this value.
struct Helper(Child);

impl Drop for Helper {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

/// Keeps up a fault of the member `bad` until the future is dropped.
async fn inject(cluster: &mut Cluster, trouble: Trouble, bad: usize, leader: usize) {
    match trouble {
        Trouble::Killed => cluster.members[bad].kill(),
        Trouble::Links(fault) => cluster.set_fault(bad, Some(fault)),
        Trouble::OneLinkCut => {
            let other = if bad == leader { (leader + 1) % 3 } else { leader };
            for (from, to) in [(bad, other), (other, bad)] {
                let rule =
                    Rule { from: Some(cluster.id(from)), request: None, fault: Fault::BlackHole };
                cluster.proxy(to).set_rules(&[rule]);
            }
        }
        Trouble::HangingDisk => {
            let mut strace = Command::new("strace");
            strace.args([
                "-fqq",
                "-o/dev/null",
                "-etrace=fsync,fdatasync",
                "-einject=fsync,fdatasync:delay_enter=100s",
            ]);
            strace.arg(format!("-p{}", cluster.members[bad].pid()));
            let mut strace = Helper(strace.spawn().expect("strace is installed"));
            while strace.0.try_wait().is_ok_and(|status| status.is_none()) {
                sleep(Duration::from_secs(1)).await;
            }
            panic!("strace cannot delay the syncs");
        }
        Trouble::Flapping => {
            for fault in [Some(MemberFault::Blocked), None].into_iter().cycle() {
                cluster.set_fault(bad, fault);
                sleep(Duration::from_secs(5)).await;
            }
        }
    }
    std::future::pending().await
}

async fn measure(program: Program, trouble: Trouble, is_leader: bool) -> Value {
    let mut cluster = Cluster::start_with_proxies(&vec![program; 3], &Options::default()).await;
    let leader = cluster.leader().await;
    let bad = (leader + usize::from(!is_leader)) % 3;
    run_client(&mut cluster, bad, async |cluster| inject(cluster, trouble, bad, leader).await).await
}

/// Returns the client's result. `faults` runs during its load.
async fn run_client(
    cluster: &mut Cluster,
    bad: usize,
    faults: impl AsyncFnOnce(&mut Cluster),
) -> Value {
    let programs = std::env::var_os("BIN").expect("the long test builds the client");
    let mut client = Command::new(std::path::Path::new(&programs).join("steady"));
    client.args((0..3).map(|n| cluster.members[(bad + n) % 3].client_address().to_string()));
    let mut client = Helper(client.stdout(Stdio::piped()).spawn().expect("the client starts"));
    let (output, (sender, mut lines)) =
        (client.0.stdout.take().expect("it is piped"), mpsc::channel(3));
    std::thread::spawn(move || {
        BufReader::new(output)
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.blocking_send(line))
    });
    let mut next_line = async || {
        let line = timeout(Duration::from_secs(120), lines.recv()).await;
        line.expect("the cluster recovers").expect("the client runs")
    };
    assert_eq!(next_line().await, "ready");
    tokio::select! {
        () = faults(cluster) => {}
        line = next_line() => assert_eq!(line, "loaded"),
    }
    cluster.clear_faults();
    cluster
        .members
        .iter_mut()
        .filter_map(|member| member.runs().then_some(&*member))
        .for_each(Server::resume);
    serde_json::from_str(&next_line().await).expect("the result is JSON")
}

fn is_unnoticed(result: &Value) -> bool {
    result["FailedLate"] == 0 && result["FailedAtHealthy"] == 0 && result["KeptLock"] == true
}

fn describe(result: &Value) -> String {
    let [failed, late, healthy, p99] =
        ["Failed", "FailedLate", "FailedAtHealthy", "P99Millis"].map(|field| &result[field]);
    let lock = if result["KeptLock"] == true { "kept" } else { "lost" };
    format!(
        "{failed} failed ({late} after 10 s, {healthy} at healthy members), p99 {p99} ms, lock {lock}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn one_bad_machine_is_invisible_to_clients() {
    let rows = TROUBLES.into_iter().flat_map(|trouble| [(trouble, true), (trouble, false)]);
    let compare = async |((name, trouble), is_leader)| {
        let run = |program| tokio::spawn(measure(program, trouble, is_leader));
        let (ours, etcd) = tokio::join!(run(subject()), run(Program::newest_etcd()));
        let ours = ours.expect("the run ends");
        let etcd = etcd.map_or_else(|_| "no result".to_owned(), |result| describe(&result));
        let row = format!("{name}, {}", if is_leader { "leader" } else { "follower" });
        figures::note(&format!("bad-machine: {row}"), format!("{}; etcd: {etcd}", describe(&ours)));
        assert_eq!(ours["Violation"], "", "{row}");
        (trouble != Trouble::Flapping && !is_unnoticed(&ours)).then_some(row)
    };
    let noticed = futures_util::stream::iter(rows).map(compare).buffer_unordered(ROWS_AT_ONCE);
    let noticed: Vec<String> = noticed.filter_map(std::future::ready).collect().await;
    assert!(noticed.len() <= 2, "{noticed:?}");
}

/// `QUORATE_EARLIER_BIN` adds a cluster with an earlier release of Quorate.
#[tokio::test(flavor = "multi_thread")]
async fn mixed_clusters_stay_linearizable_through_lost_leaders() {
    let others = [Program::etcd("3.5.1"), Some(Program::newest_etcd()), Program::earlier_release()];
    let run = async |other: Program| {
        let (name, programs) = (other.name.clone(), [subject(), subject(), other]);
        let (mut cluster, mut lost) =
            (Cluster::start_with_proxies(&programs, &Options::default()).await, 0);
        while lost < testkit::scale::size(3, 3, 30) {
            let lose_leaders = async |cluster: &mut Cluster| {
                loop {
                    // The fast election would rarely choose etcd.
                    cluster.transfer_leadership(lost % 3).await;
                    cluster.members[lost % 3].pause();
                    cluster.wait_for_leader_among(&[(lost + 1) % 3, (lost + 2) % 3]).await;
                    cluster.members[lost % 3].resume();
                    lost += 1;
                    sleep(Duration::from_millis(500)).await;
                }
            };
            assert_eq!(run_client(&mut cluster, 0, lose_leaders).await["Violation"], "", "{name}");
        }
        cluster.equal_hashes().await;
        figures::note(&format!("lost-leaders: {name}"), format!("{lost}"));
    };
    futures_util::future::join_all(others.into_iter().flatten().map(run)).await;
}
