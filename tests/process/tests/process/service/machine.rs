//! Other programs delete the files of a member, or stop reading its output.

use crate::bad_member::wait_for_readiness;
use crate::http::client::send_request;
use crate::rejoin::client;
use crate::restore::run;
use api::healthpb::health_check_response::ServingStatus;
use client::Config;
use quorate_process::{Cluster, Options, Server, TIMEOUT, subject, users, wait_for_status};
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

/// Deletes the log first, and repeats the deletion if the member creates a file at the same time.
pub(super) fn delete_files(member: &Server) {
    for folder in ["member/wal", "member"].map(|name| member.data_dir().join(name)) {
        assert!((0..10).any(|_| fs::remove_dir_all(&folder).is_ok()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_a_deleted_directory_has_all_acknowledged_writes() {
    let options = Options::without_sync().flag("--bcrypt-cost=4");
    let mut member = block_in_place(|| Server::start(&subject(), options));
    users::enable(&member).await;
    let address = member.client_address();
    let config = Config::new([format!("http://{address}")]).user("root", users::ROOT_PASSWORD);
    let root = config.timeout(Some(Duration::from_secs(5))).connect().unwrap();
    // The log and the store soon need their next files.
    let mut acknowledged = 0;
    while root.put("key", vec![7; 1_000_000]).await.is_ok() {
        acknowledged += 1;
        if acknowledged == 60 {
            delete_files(&member);
        }
        if acknowledged > 70 {
            sleep(Duration::from_millis(500)).await;
        }
        assert!(acknowledged < 90, "{}", member.log());
    }
    wait_for_readiness(&member, ServingStatus::NotServing).await;
    block_in_place(|| {
        assert_eq!(send_request(address, "GET", "/livez", &[]).body, "ok\n");
        assert!(send_request(address, "GET", "/readyz", &[]).body.contains("was deleted"));
        let user = format!("--user=root:{}", users::ROOT_PASSWORD);
        run(&member, &format!("etcdctl --endpoints={address} {user} snapshot save backup"));
        // The old process must leave the new files alone.
        run(&member, &format!("quorate restore backup --data-dir={}", member.data_dir().display()));
        member.stop();
        member.restart();
    });
    assert!(root.get("key").await.unwrap().kvs[0].version >= acknowledged);
    assert_eq!(root.status().await.unwrap().errors, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_its_log_neither_leads_nor_counts_for_a_quorum() {
    let mut cluster =
        block_in_place(|| Cluster::start(&vec![subject(); 3], &Options::without_sync()));
    let leader = cluster.leader().await;
    delete_files(&cluster.members[leader]);
    wait_for_readiness(&cluster.members[leader], ServingStatus::NotServing).await;
    let everywhere = client(&cluster.members);
    for _ in 0..6 {
        everywhere.put("key", "value").await.unwrap();
    }
    cluster.members[(leader + 1) % 3].kill();
    let put = timeout(Duration::from_secs(5), everywhere.put("key", "lost")).await;
    assert!(!matches!(put, Ok(Ok(_))));
    assert_eq!(wait_for_status(&cluster.members[leader]).await.leader, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_log_counts_as_down_and_outlives_its_removal() {
    let cluster = block_in_place(|| Cluster::start(&vec![subject(); 3], &Options::without_sync()));
    let first = cluster.leader().await;
    let [leader, healthy, deleted] = [0, 1, 2].map(|offset| &cluster.members[(first + offset) % 3]);
    let id = async |member| wait_for_status(member).await.header.unwrap().member_id;
    delete_files(deleted);
    wait_for_readiness(deleted, ServingStatus::NotServing).await;
    // A peer counts as healthy after five seconds without an interruption.
    sleep(Duration::from_secs(8)).await;

    let at_leader = client(std::slice::from_ref(leader));
    let refusal = at_leader.member_remove(id(healthy).await).await.unwrap_err();
    assert!(refusal.to_string().contains("unhealthy cluster"), "{refusal}");
    let members = block_in_place(|| send_request(deleted.peer_address(), "GET", "/members", &[]));
    assert_eq!(members.body.matches("peerURLs").count(), 3);
    let message = block_in_place(|| send_request(deleted.peer_address(), "POST", "/raft", &[]));
    assert!(message.body.contains("takes no part in raft"), "{}", message.body);

    at_leader.member_remove(id(deleted).await).await.unwrap();
    at_leader.put("key", "value").await.unwrap();
    // Any other member would exit within this time.
    sleep(Duration::from_secs(2)).await;
    let save = format!("etcdctl --endpoints={} snapshot save backup", deleted.client_address());
    block_in_place(|| run(deleted, &save));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_without_its_log_joins_again_after_a_restart() {
    let options = Options::without_sync().flag("--initial-cluster-state=auto");
    let mut cluster = block_in_place(|| Cluster::start(&vec![subject(); 3], &options));
    let first = client(&cluster.members[..1]);
    let old_id = first.put("key", "value").await.unwrap().header.unwrap().member_id;
    delete_files(&cluster.members[0]);
    wait_for_readiness(&cluster.members[0], ServingStatus::NotServing).await;
    block_in_place(|| cluster.members[0].stop());
    cluster.members[0].spawn();
    let deadline = Instant::now() + TIMEOUT;
    while !first
        .get("key")
        .await
        .is_ok_and(|got| got.header.unwrap().member_id != old_id && got.count == 1)
    {
        assert!(Instant::now() < deadline, "{}", cluster.members[0].log());
        sleep(Duration::from_millis(500)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_output_that_is_not_read_blocks_neither_the_member_nor_another_output() {
    let options = Options::without_sync().flag("--log-outputs=stderr,pipe");
    let mut member =
        Server::prepare(&subject(), options.flag("--warning-unary-request-duration=1ns"));
    let pipe = member.folder().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let _reader = fs::OpenOptions::new().read(true).write(true).open(pipe).unwrap();
    block_in_place(|| member.restart());
    let client = client(std::slice::from_ref(&member));
    for _ in 0..500 {
        client.put("key", "value").await.unwrap();
    }
    block_in_place(|| member.stop());
    assert!(member.log().contains("closed etcd server"), "{}", member.log());
}
