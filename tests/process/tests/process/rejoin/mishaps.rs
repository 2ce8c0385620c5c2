//! Old copies of disks, clones, recreated clusters and forgotten flags, with real processes and while a client writes.

use super::*;
use quorate_process::wait_for_status;
use std::path::Path;
use std::process::Command;

async fn cluster() -> Vec<Server> {
    let mut members = prepare(3, 3);
    start(&mut members);
    wait_for_voters(&members).await;
    members
}

pub(super) fn stop(member: &mut Server) {
    member.terminate();
    block_in_place(|| member.wait_for_exit());
}

/// Starts a member that must exit with this text in its log.
pub(super) fn assert_refused(member: &mut Server, text: &str) {
    member.spawn();
    block_in_place(|| member.wait_for_exit());
    assert!(member.log().contains(text), "{text:?} is not in the log: {}", member.log());
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

/// Restarts a member, and copies its data directory while it is stopped.
pub(super) fn save_copy(member: &mut Server) {
    stop(member);
    copy(&member.data_dir(), &member.folder().join("copy"));
    block_in_place(|| member.restart());
}

pub(super) fn roll_back(member: &mut Server) {
    stop(member);
    member.delete_data();
    copy(&member.folder().join("copy"), &member.data_dir());
}

pub(super) async fn id(member: &Server) -> u64 {
    wait_for_status(member).await.header.expect("a response has a header").member_id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_on_an_old_copy_joins_with_a_new_id() {
    let mut members = cluster().await;
    let (writer, old_id) = (Writer::start(client(&members)), id(&members[2]).await);
    save_copy(&mut members[2]);
    roll_back(&mut members[2]);
    assert_refused(&mut members[2], "Its data is set aside");
    start(&mut members[2..]);
    wait_for_voters(&members).await;
    assert_ne!(id(&members[2]).await, old_id);
    assert!(writer.check(&members).await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolled_back_majority_waits_for_all_voters_and_keeps_all_writes() {
    let mut members = cluster().await;
    members[1..].iter_mut().for_each(save_copy);
    client(&members[..1]).put("late", "value").await.unwrap();
    members[1..].iter_mut().for_each(roll_back);
    members[1].spawn();
    wait_for_log(&members[1], r#""waiting-for":"m2 ("#).await;
    start(&mut members[2..]);
    block_in_place(|| members[1].wait_ready());
    assert_eq!(client(&members[1..]).get("late").await.unwrap().kvs.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clone_and_a_member_on_another_directory_are_refused() {
    let mut members = cluster().await;
    let writer = Writer::start(client(&members[2..]));
    save_copy(&mut members[2]);
    for (name, text) in [("m2", "already runs"), ("m1", "has the data of the member")] {
        let mut clone = Server::prepare(
            &subject(),
            Options { name: name.to_owned(), ..Options::without_sync() },
        );
        copy(&members[2].folder().join("copy"), &clone.data_dir());
        assert_refused(&mut clone, text);
    }
    assert!(writer.check(&members).await > 0 && members[2].runs());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_of_an_earlier_cluster_is_refused_and_kept() {
    let mut members = cluster().await;
    save_copy(&mut members[2]);
    members.iter_mut().for_each(lose_data);
    start(&mut members);
    let writer = Writer::start(client(&members[..2]));
    roll_back(&mut members[2]);
    assert_refused(&mut members[2], "has a different history than the cluster");
    assert!(members[2].data_dir().join("member").exists());
    assert!(writer.check(&members[..2]).await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grown_cluster_survives_the_flags_of_its_first_member() {
    let mut members = prepare(3, 1);
    start(&mut members[..1]);
    stop(&mut members[0]);
    members[0].add_flag("--force-new-cluster=true");
    start(&mut members);
    wait_for_voters(&members).await;
    let writer = Writer::start(client(&members));
    stop(&mut members[0]);
    start(&mut members[..1]);
    wait_for_log(&members[0], "ignored --force-new-cluster").await;
    // Its flags list only itself.
    lose_data(&mut members[0]);
    start(&mut members[..1]);
    wait_for_voters(&members).await;
    let mut forced = members.pop().unwrap();
    stop(&mut forced);
    forced.add_flag("--force-new-cluster=true");
    assert_refused(&mut forced, "so the cluster has a quorum");
    assert!(writer.check(&members).await > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_admission_founds_no_empty_cluster() {
    let mut members = cluster().await;
    // As after `kubeadm upgrade`, the flags describe another cluster, with only this member.
    let only_itself = initial_cluster(&members[..1]);
    members[0].add_flag(&only_itself);
    let old_id = wait_for_status(&members[0]).await.header.unwrap().member_id;
    stop(&mut members[2]);
    lose_data(&mut members[0]);
    members[0].spawn();
    wait_for_log(&members[0], "the cluster has no leader").await;
    members[0].kill();

    // This is the first half of an admission. Afterwards, no member connects to the first one.
    start(&mut members[2..]);
    let operator = client(&members[1..]);
    testkit::eventually("the old entry is removed", async || {
        drop(operator.member_remove(old_id).await);
        operator.members().await.is_ok_and(|list| list.members.len() == 2)
    })
    .await;
    members[1..].iter_mut().for_each(stop);
    members[0].spawn();
    wait_for_log(&members[0], "to which this member belongs").await;
    start(&mut members[1..]);
    wait_for_voters(&members).await;
    assert!(!members[0].data_dir().join("member.joining").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replaced_member_that_never_received_an_entry_learns_of_its_removal() {
    let mut members = prepare(3, 2);
    start(&mut members[..2]);
    let (operator, all) = (client(&members[..1]), initial_cluster(&members));
    let first =
        operator.member_add([members[2].peer_url()], true).await.unwrap().member.unwrap().id;
    // Without a leader, the new member gets its id, but no entry.
    members[..2].iter_mut().for_each(stop);
    members[0].spawn();
    tool(&members[0]).status().await.unwrap();
    members[2].add_flag(&all);
    members[2].add_flag("--initial-cluster-state=existing");
    members[2].spawn();
    wait_for_log(&members[2], "became follower").await;
    members[2].kill();
    start(&mut members[1..2]);
    operator.member_remove(first).await.unwrap();
    operator.member_add([members[2].peer_url()], true).await.unwrap();

    members[2].add_flag("--initial-cluster-state=auto");
    assert_refused(&mut members[2], "set the data of the removed member aside");
    start(&mut members[2..]);
    wait_for_voters(&members).await;
}
