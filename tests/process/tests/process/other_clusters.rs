//! A member that is a cluster of its own by mistake keeps serving, but its log and the doctor report that.

use quorate_process::{Cluster, Options, Server, TIMEOUT, subject};
use serde_json::Value;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Instant;
use tokio::task::block_in_place;

/// Returns whether the doctor has succeeded, and its output.
fn doctor(endpoints: &[&Server], flags: &[&str]) -> (bool, String) {
    let mut doctor = Command::new(subject().path);
    doctor.arg0("quoratectl").arg("doctor").args(flags);
    doctor.args(endpoints.iter().map(|member| format!("--endpoints={}", member.client_address())));
    let ended = block_in_place(|| doctor.output()).expect("the program starts");
    (ended.status.success(), String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into())
}

fn findings(endpoints: &[&Server]) -> Vec<Value> {
    let (_, output) = doctor(endpoints, &["-w", "json"]);
    assert!(output.contains("voting members run"), "{output}");
    let report: Value = serde_json::from_str(&output).expect(&output);
    report["findings"].as_array().expect("the report has findings").clone()
}

/// Returns the doctor's finding of a check.
fn finding(member: &Server, check: &str) -> Option<Value> {
    findings(&[member]).into_iter().find(|finding| finding["check"] == check)
}

/// Each run of the doctor takes a second.
fn wait_until(member: &Server, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "{}", member.log());
    }
}

fn restart_with(member: &mut Server, flags: &[&str]) {
    member.kill();
    member.set_flags(flags);
    block_in_place(|| member.restart());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_member_reports_its_former_peers_until_they_stop() {
    let mut cluster =
        block_in_place(|| Cluster::start(&vec![subject(); 3], &Options::without_sync()));
    let mut emptied = cluster.members.remove(2);
    assert_eq!(finding(&emptied, "other-cluster"), None);
    // After an upgrade, kubeadm lists only the member itself.
    let alone = format!("--initial-cluster={}={}", emptied.name(), emptied.peer_url());
    emptied.kill();
    emptied.delete_data();
    emptied.add_flag(&alone);
    // It founds a cluster only if its peers are silent at that moment.
    cluster.members.iter().for_each(Server::pause);
    block_in_place(|| emptied.restart());
    cluster.members.iter().for_each(Server::resume);

    let peer_url = cluster.members[0].peer_url();
    wait_until(&emptied, || {
        finding(&emptied, "other-cluster").is_some_and(|finding| {
            finding["severity"] == "problem" && finding.to_string().contains(&peer_url)
        })
    });

    // The emptied member has its old id, but the doctor does not take it for a member of the cluster.
    let [first, second] = &cluster.members[..] else { unreachable!() };
    for endpoints in [&[first][..], &[&emptied, first, second]] {
        let mut problems = findings(endpoints);
        problems.retain(|finding| {
            finding["severity"] == "problem"
                && !finding["check"].as_str().unwrap().ends_with("-disk")
        });
        let [problem] = &problems[..] else { panic!("{problems:?}") };
        assert!(problem.to_string().contains("m2 serves another cluster"), "{problem}");
        wait_until(first, || doctor(endpoints, &["--before-stop", "m2"]).0);
        assert!(!doctor(endpoints, &["--before-stop", "m1"]).0);
    }
    let unrelated = block_in_place(|| Server::start(&subject(), Options::without_sync()));
    assert!(doctor(&[first, &unrelated], &[]).1.contains("correct --endpoints"));

    drop(cluster);
    wait_until(&emptied, || finding(&emptied, "other-cluster").is_none());
    let lines = emptied.log().matches("request cluster ID mismatch").count();
    assert!((1..=4).contains(&lines), "{}", emptied.log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_has_always_been_alone_reports_an_ignored_list() {
    const WARNING: &str = "--initial-cluster lists members that this cluster does not have";
    let mut member = block_in_place(|| Server::start(&subject(), Options::without_sync()));
    let other = Server::prepare(&subject(), Options::default()).peer_url();
    let list = format!("--initial-cluster={}={},other={other}", member.name(), member.peer_url());
    assert_eq!(finding(&member, "initial-cluster"), None);
    assert!(!member.log().contains(WARNING));
    for (state, severity) in [("new", "problem"), ("auto", "advice")] {
        restart_with(&mut member, &[&list, &format!("--initial-cluster-state={state}")]);
        let finding = finding(&member, "initial-cluster").expect("the list is ignored");
        assert_eq!(finding["severity"], severity);
        assert!(finding.to_string().contains(&format!("other={other}")), "{finding}");
        assert!(member.log().contains(WARNING), "{}", member.log());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_list_of_a_member_that_has_had_peers_is_only_outdated() {
    let mut cluster =
        block_in_place(|| Cluster::start(&vec![subject(); 2], &Options::without_sync()));
    assert_eq!(finding(&cluster.members[0], "initial-cluster"), None);
    cluster.members.truncate(1);
    restart_with(&mut cluster.members[0], &["--force-new-cluster"]);
    assert_eq!(finding(&cluster.members[0], "initial-cluster"), None);
}
