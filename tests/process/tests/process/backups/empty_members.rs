//! Members without data that have `--backup-to`, and no flag for a wait.

use super::{Backup, wait_until_saved};
use crate::http::client::send_request;
use crate::lost_disks::{assert_predicted, rename};
use crate::rejoin::{client, initial_cluster, prepare, start, wait_for_log};
use quorate_process::{Server, subject};
use std::{fs, slice};

const WAITS: &str = "this member waits for a restore";

fn status(member: &Server, path: &str) -> String {
    send_request(member.client_address(), "GET", path, &[]).status
}

/// Returns a member whose backup has the key `k`, and that has lost its data.
async fn emptied_member(backup: &Backup) -> Server {
    let mut member = Server::start(&subject(), backup.options());
    client(slice::from_ref(&member)).put("k", "saved").await.expect("the member serves");
    wait_until_saved(slice::from_ref(&member)).await;
    member.kill();
    member.delete_data();
    member
}

/// Returns three members with `--initial-cluster-state new`.
fn three_members(backup: &Backup) -> Vec<Server> {
    let mut members = prepare(3, 3);
    for member in &mut members {
        member.take_flag("--initial-cluster-state");
        member.add_flag(&format!("--backup-to={}", backup.location));
        member.add_flag("--backup-interval=50ms");
    }
    members
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_member_waits_beside_its_backup_and_stays_live() {
    let backup = Backup::in_folder();
    let mut member = emptied_member(&backup).await;
    for state in ["new", "auto"] {
        member.add_flag(&format!("--initial-cluster-state={state}"));
        assert_predicted(&member, "has a backup");
        member.spawn();
        wait_for_log(&member, WAITS).await;
        assert!(member.log().contains("--wait-for-restore=false"), "{}", member.log());
        assert!(status(&member, "/livez").contains(" 200 "), "{state}");
        assert!(status(&member, "/readyz").contains(" 503 "), "{state}");
        assert!(!member.data_dir().join("member").exists());
        let endpoint = format!("--endpoints={}", member.client_address());
        let report = backup.run("quoratectl", &[&endpoint, "doctor"]).unwrap_err();
        assert!(report.contains("Members without data wait for a restore"), "{report}");
        member.stop();
    }
    member.add_flag("--wait-for-restore=false");
    member.restart();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_listing_is_repeated() {
    for has_backup in [true, false] {
        let backup = Backup::in_folder();
        let mut member = emptied_member(&backup).await;
        let disk = backup.folder.path().join("disk");
        rename(&backup.disk, &disk);
        // A file in the place of the folder cannot be listed.
        fs::write(&backup.disk, "").unwrap();
        member.spawn();
        wait_for_log(&member, "waits for the listing of its backup").await;
        assert!(status(&member, "/livez").contains(" 200 "));
        if has_backup {
            let link = backup.folder.path().join("link");
            std::os::unix::fs::symlink(&disk, &link).unwrap();
            rename(&link, &backup.disk);
            wait_for_log(&member, WAITS).await;
        } else {
            fs::remove_file(&backup.disk).unwrap();
            member.wait_ready();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_founder_continues_beside_the_backup_of_its_own_cluster() {
    let backup = Backup::in_folder();
    let mut members = three_members(&backup);
    start(&mut members[..2]);
    client(&members[..2]).put("k", "saved").await.unwrap();
    wait_until_saved(&members[..2]).await;
    members[..2].iter_mut().for_each(Server::stop);
    members[2].spawn();
    wait_for_log(&members[2], WAITS).await;
    // This member has no leader without the late one.
    members[0].spawn();
    members[2].wait_ready();
    assert_eq!(client(&members[2..]).get("k").await.unwrap().kvs[0].value, "saved");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_members_keep_waiting_beside_a_restored_one() {
    let backup = Backup::in_folder();
    let old = [Server::start(&subject(), backup.options())];
    client(&old).put("k", "saved").await.unwrap();
    wait_until_saved(&old).await;
    let endpoint = old[0].client_address().to_string();
    backup.run("quoratectl", &["--endpoints", &endpoint, "snapshot", "save", "old.db"]).unwrap();
    drop(old);
    let mut members = three_members(&backup);
    // With these flags, the restored member has the id of the cluster that the others would found.
    let restore = format!(
        "restore old.db --name=m0 --data-dir={} {} --initial-advertise-peer-urls={}",
        members[0].data_dir().display(),
        initial_cluster(&members),
        members[0].peer_url()
    );
    backup.run("quorate", &Vec::from_iter(restore.split(' '))).unwrap();
    members[0].spawn();
    wait_for_log(&members[0], "serving peer traffic").await;
    for member in &mut members[1..] {
        member.spawn();
        wait_for_log(member, "runs a cluster that was restored").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_initial_snapshot_waits_only_if_the_backup_has_a_higher_revision() {
    let backup = Backup::in_folder();
    let mut member = Server::start(&subject(), backup.options());
    let endpoint = member.client_address().to_string();
    for file in ["old.db", "new.db"] {
        client(slice::from_ref(&member)).put("k", file).await.unwrap();
        backup.run("quoratectl", &["--endpoints", &endpoint, "snapshot", "save", file]).unwrap();
    }
    wait_until_saved(slice::from_ref(&member)).await;
    member.kill();
    member.delete_data();
    member.add_flag("--initial-cluster-state=auto");
    let flag = |file| format!("--initial-snapshot={}", backup.folder.path().join(file).display());
    member.add_flag(&flag("old.db"));
    member.spawn();
    wait_for_log(&member, "the backup has later changes").await;
    member.stop();
    member.add_flag(&flag("new.db"));
    member.restart();
    assert_eq!(client(slice::from_ref(&member)).get("k").await.unwrap().kvs[0].value, "new.db");
}
