//! Starts with default flags on a directory that lacks data, or has that of an earlier time. `quorate check` predicts each
//! refusal.

use crate::http::client::send_request;
use crate::rejoin::{client, initial_cluster, start};
use quorate_process::{
    Options, Server, fill, free_address, require_quorate, subject, wait_for_status,
};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::slice;
use tokio::task::block_in_place;

/// Asserts that `quorate check` reports an obstacle with this text.
pub(crate) fn assert_predicted(member: &Server, text: &str) {
    let mut check = Command::new(subject().path);
    let output = check.arg("check").args(member.command().get_args()).output();
    let output = output.expect("the program starts");
    let report = String::from_utf8_lossy(&output.stdout);
    let is_named = |line: &str| line.starts_with("OBSTACLE") && line.contains(text);
    assert!(!output.status.success() && report.lines().any(is_named), "{report}");
}

fn assert_refused(member: &mut Server, text: &str) {
    member.spawn();
    block_in_place(|| {
        assert!(!member.becomes_ready(), "{}", member.log());
        member.wait_for_exit();
    });
    assert!(member.log().contains(text), "{text:?} is not in the log: {}", member.log());
}

fn stop(member: &mut Server) {
    member.terminate();
    block_in_place(|| member.wait_for_exit());
}

fn copy_content(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-rT").args([from, to]).status().expect("cp runs").success());
}

pub(crate) fn rename(from: &Path, to: &Path) {
    assert!(Command::new("mv").arg("-T").args([from, to]).status().expect("mv runs").success());
}

async fn count_keys(member: &Server) -> i64 {
    client(slice::from_ref(member)).get("").prefix().await.expect("the member serves").count
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_emptied_member_that_lists_only_itself_founds_no_cluster_beside_its_peers() {
    if !require_quorate() {
        return;
    }
    let mut members = crate::rejoin::prepare(3, 3);
    for member in &mut members {
        member.take_flag("--initial-cluster-state");
    }
    start(&mut members);
    fill(&members[0], 5, 10).await;
    members[0].kill();
    members[0].delete_data();
    // `kubeadm upgrade` writes such flags.
    members[0].take_flag("--initial-cluster");
    let refusal = "would create an empty cluster, but the cluster";
    assert_refused(&mut members[0], refusal);

    members[1..].iter_mut().for_each(stop);
    assert_predicted(&members[0], refusal);
    assert_refused(&mut members[0], refusal);

    start(&mut members[1..]);
    members[0].add_flag("--initial-cluster-state=auto");
    start(&mut members[..1]);
    crate::rejoin::wait_for_voters(&members).await;
    assert_eq!(count_keys(&members[0]).await, 5);
    assert!(!members[0].data_dir().join("member.joining").exists());

    // Without the old cluster, an empty directory is a first start.
    members.iter_mut().for_each(stop);
    members[0].delete_data();
    members[0].take_flag("--initial-cluster-state");
    start(&mut members[..1]);
    assert_eq!(count_keys(&members[0]).await, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_added_learner_founds_no_cluster() {
    if !require_quorate() {
        return;
    }
    let mut members = crate::rejoin::prepare(2, 1);
    start(&mut members[..1]);
    fill(&members[0], 5, 10).await;
    let added = client(&members[..1]).member_add([members[1].peer_url()], true).await;
    added.expect("the learner is added");

    let both = initial_cluster(&members);
    let learner = &mut members[1];
    learner.set_flags(&[&both]);
    assert_predicted(learner, "--initial-cluster-state=existing");
    assert_refused(learner, "it was added to a running one, as the learner");
    assert!(!learner.data_dir().exists());

    learner.add_flag("--initial-cluster-state=existing");
    block_in_place(|| learner.restart());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistyped_path_or_audit_rule_prevents_the_start() {
    if !require_quorate() {
        return;
    }
    let mut member = Server::prepare(&subject(), Options::without_sync());
    for (flag, cause) in [
        ("--wal-dir=log # fast disk", "starts no comment"),
        ("--log-outputs=${NAME}.log", "variable that was not expanded"),
        ("--audit-log-rules=skip user=a, b", "space after a comma"),
    ] {
        member.set_flags(&["--audit-log=audit.log", flag]);
        assert_predicted(&member, cause);
        assert_refused(&mut member, cause);
        assert_eq!(fs::read_dir(member.folder()).expect("the folder exists").count(), 0, "{flag}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_searches_for_its_cluster_does_not_keep_another_from_founding_it() {
    if !require_quorate() {
        return;
    }
    let mut members = crate::rejoin::prepare(2, 1);
    members[1].spawn();
    crate::rejoin::wait_for_log(&members[1], "no reply from m0").await;
    members[0].take_flag("--initial-cluster-state");
    let only_itself = initial_cluster(&members[..1]);
    members[0].add_flag(&only_itself);
    start(&mut members[..1]);
    crate::rejoin::wait_for_voters(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_auto_waits_for_a_caller_that_it_cannot_reach() {
    if !require_quorate() {
        return;
    }
    let mut member = crate::rejoin::prepare(1, 1).remove(0);
    // This extends the time for which the member listens.
    member.add_flag("--election-timeout=20000");
    member.spawn();
    crate::rejoin::wait_for_log(&member, "listening for members").await;
    let url = format!("http://{}", free_address());
    let headers = ["X-Etcd-Cluster-ID: c1", &format!("X-PeerURLs: {url}")];
    send_request(member.peer_address(), "GET", "/raft/stream/message/7", &headers);
    crate::rejoin::wait_for_log(&member, &format!("no reply from {url}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_member_does_not_start_while_the_disk_of_its_log_is_missing() {
    if !require_quorate() {
        return;
    }
    let disks = tempfile::tempdir().unwrap();
    let [log, unmounted] = ["log", "unmounted"].map(|name| disks.path().join(name));
    let options = Options::without_sync().flag(&format!("--wal-dir={}", log.display()));
    let mut member = Server::start(&subject(), options);
    fill(&member, 5, 10).await;
    stop(&mut member);
    // The flag of this start must not keep the one below from taking effect.
    member.add_flag("--force-new-cluster=true");
    member.restart();
    fill(&member, 35, 10).await;
    member.kill();
    member.take_flag("--force-new-cluster");

    rename(&log, &unmounted);
    fs::create_dir(&log).unwrap();
    assert_predicted(&member, "has no log");
    assert_refused(&mut member, "has no log");
    rename(&unmounted, &log);
    member.add_flag("--force-new-cluster=true");
    member.restart();
    assert_eq!(count_keys(&member).await, 35);

    stop(&mut member);
    member.take_flag("--force-new-cluster");
    fs::remove_dir_all(&log).unwrap();
    assert_refused(&mut member, "--force-new-cluster");
    member.add_flag("--force-new-cluster=true");
    member.restart();
    assert_eq!(count_keys(&member).await, 35);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_earlier_copy_over_a_defragmented_member_is_refused_but_a_later_one_is_not() {
    if !require_quorate() {
        return;
    }
    let mut member = Server::start(&subject(), Options::without_sync());
    let (data, [earlier, later]) =
        (member.data_dir(), ["earlier", "later"].map(|name| member.folder().join(name)));
    fill(&member, 20, 2000).await;
    fill(&member, 20, 10).await;
    stop(&mut member);
    copy_content(&data, &earlier);
    member.restart();
    fill(&member, 40, 10).await;
    let ctl = format!("etcdctl --endpoints={}", member.client_address());
    let revision = wait_for_status(&member).await.header.unwrap().revision;
    crate::restore::run(&member, &format!("{ctl} compaction --physical {revision}"));
    crate::restore::run(&member, &format!("{ctl} defrag"));
    stop(&mut member);
    copy_content(&data, &later);

    copy_content(&earlier, &data);
    let refusal = "member/store still has files with later keys";
    assert_predicted(&member, refusal);
    // A service manager tries again.
    for _ in 0..2 {
        assert_refused(&mut member, refusal);
    }
    member.add_flag("--force-new-cluster=true");
    member.restart();
    assert_eq!(count_keys(&member).await, 40);
    stop(&mut member);
    member.take_flag("--force-new-cluster");

    member.delete_data();
    copy_content(&earlier, &data);
    copy_content(&later, &data);
    member.restart();
    assert_eq!(count_keys(&member).await, 40);
}
