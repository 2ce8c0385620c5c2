//! Short runs of the tester. They must find no violation in Quorate, and known bugs in an old etcd.

use client::Client;
use process::{Options, Program, Server, subject};
use quorate_tester::{Settings, run};
use std::time::{Duration, Instant};
use tokio::time::timeout;

#[test]
fn a_cluster_has_no_violations_under_faults() {
    let mut folder = tempfile::tempdir().unwrap();
    let report = format!("--report={}", folder.path().display());
    let faults = ["kill", "cut", "pause", "replace"];
    let faults_flag = format!("--faults={}", faults.join(","));
    let settings = Settings::parse_flags(&["--seconds=12", &faults_flag, &report]).unwrap();
    let outcome = run(&Settings { succeeded_min: 501, ..settings }).unwrap();
    folder.disable_cleanup(outcome.violations > 0);
    assert_eq!(outcome.violations, 0, "see {}", outcome.page.display());
    assert!(outcome.succeeded > 500, "{}", outcome.succeeded);
    let page = std::fs::read_to_string(outcome.page).unwrap();
    assert!(page.contains("No guarantee was violated."));
    assert_faults(&page, &faults);
}

#[test]
fn a_busy_cluster_recovers_from_kills_and_a_bad_network() {
    for seed in testkit::seeds_up_to(1, 50) {
        println!("QUORATE_SEED={seed}");
        let mut folder = tempfile::tempdir().unwrap();
        let report = format!("--report={}", folder.path().display());
        let faults = "--faults=kill,cut,silence,kill-all,deafen,mute,kill,slow";
        // At this rate, compactions would overtake a disconnected watcher.
        let flags = ["--seconds=0", "--rate=4000", "--keep=1000000", faults, &report];
        let settings = Settings::parse_flags(&flags).unwrap();
        let outcome = run(&Settings { seed, is_strict: true, ..settings }).unwrap();
        folder.disable_cleanup(outcome.violations > 0);
        assert_eq!(outcome.violations, 0, "see {}", outcome.page.display());
    }
}

/// Asserts that the report lists these faults.
fn assert_faults(page: &str, faults: &[&str]) {
    for fault in faults {
        assert!(page.contains(&format!("<td>{fault}<td>")), "the report does not list {fault}");
    }
}

#[test]
fn disk_faults_clock_jumps_and_freezes_lose_nothing() {
    let mut folder = tempfile::tempdir().unwrap();
    let report = format!("--report={}", folder.path().display());
    let faults =
        ["full-disk", "read-only-disk", "failing-sync", "slow-sync", "clock", "pause", "freeze"];
    let faults_flag = format!("--faults={}", faults.join(","));
    let flags = ["--seconds=25", &*faults_flag, &*report];
    let settings = Settings::parse_flags(&flags).unwrap();
    let outcome = match run(&settings) {
        Err(error) if error.to_string().contains("members with fail points") => {
            return testkit::installed::report_missing("a build with fail points");
        }
        outcome => outcome.unwrap(),
    };
    folder.disable_cleanup(outcome.violations > 0);
    assert_eq!(outcome.violations, 0, "see {}", outcome.page.display());
    let page = std::fs::read_to_string(outcome.page).unwrap();
    assert_faults(&page, &faults);
}

#[test]
fn bugs_of_an_old_etcd_are_found() {
    if Program::etcd("3.5.1").is_none() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let report = format!("--report={}", folder.path().display());
    let flags = ["--program=etcd-3.5.1", "--faults=none", "--seconds=12", "--keep=20", &report];
    // Nearly always, the first run finds a bug.
    let mut outcomes = (1..=5).map(|seed| {
        let seed = format!("--seed={seed}");
        let flags = [&flags[..], &[&seed]].concat();
        let settings =
            Settings::parse_flags(&flags).expect("`cargo xtask peers` installs this version");
        run(&Settings { succeeded_min: 1000, ..settings }).unwrap()
    });
    let outcome = outcomes.find(|outcome| outcome.violations > 0);
    let outcome =
        outcome.expect("a run finds the progress notifications that arrive before the events");
    let page = std::fs::read_to_string(&outcome.page).unwrap();
    assert!(page.contains("Violated: ") && page.contains("<svg"));
    let history = std::fs::read_to_string(outcome.page.with_file_name("history.txt"));
    let history = history.unwrap();
    assert!(history.lines().count() > 100 && history.contains("KeyEvent {"));
}

/// In etcd, the same loop saves entries and confirms reads. Tests that let this loop sleep rely on waiting reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_wait_while_raft_sleeps() {
    let member =
        Server::start(&subject(), Options { with_failpoints: true, ..Options::without_sync() });
    if !member.require_failpoints() {
        return;
    }
    let client = Client::connect([format!("http://{}", member.client_address())]);
    let client = client.expect("the URL is valid");
    client.put("a", "1").await.expect("the member responds");
    for point in ["raftBeforeSave", "raftAfterSave"] {
        let put = loop {
            let start = Instant::now();
            member.set_failpoint(point, r#"sleep("2s")"#).expect("the member has the fail point");
            let writer = client.clone();
            let put = tokio::spawn(async move { writer.put("a", "2").await });
            while member.failpoint_hits(point).expect("the fail point is active") == 0 {
                tokio::task::yield_now().await;
            }
            let read = timeout(Duration::from_millis(500), client.get("a")).await;
            // On a busy machine, the sleep may end before the read.
            if start.elapsed() < Duration::from_secs(2) {
                assert!(read.is_err(), "{point}: a read did not wait");
                break put;
            }
        };
        client.get("a").serializable().await.expect("serializable reads do not need raft");
        member.clear_failpoint(point).expect("the fail point is active");
        put.await.expect("the task does not panic").expect("the member responds");
        let read = client.get("a").await.expect("the member responds");
        assert_eq!(read.kvs[0].value, "2");
    }
}
