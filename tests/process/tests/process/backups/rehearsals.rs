//! `quoratectl rehearse`.

use super::{Backup, wait_until_saved};
use crate::rejoin::client;
use client::Config;
use quorate_process::{Cluster, Server, subject, users};
use std::sync::Arc;
use tokio::task::block_in_place;

fn rehearse(backup: &Backup, members: &[Server], args: &[&str]) -> Result<String, String> {
    let addresses =
        Vec::from_iter(members.iter().map(|member| member.client_address().to_string()));
    let endpoints = format!("--endpoints={}", addresses.join(","));
    backup
        .run("quoratectl", &[&["rehearse", &endpoints, "--from", &backup.location], args].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rehearsal_passes_on_busy_members_with_compactions_and_users() {
    let backup = Backup::in_folder();
    let options = backup.options().flag(&backup.create_key("right"));
    backup.create_key("wrong");
    let cluster = block_in_place(|| Cluster::start(&vec![subject(); 3], &options));
    users::enable(&cluster.members[0]).await;
    let urls = cluster.members.iter().map(|member| format!("http://{}", member.client_address()));
    let root = Config::new(urls).user("root", users::ROOT_PASSWORD).connect().unwrap();
    let running = Arc::new(());
    let alive = Arc::downgrade(&running);
    let load = tokio::spawn(async move {
        for n in (0_i64..).take_while(|_| alive.strong_count() > 0) {
            let put = root.put(format!("k{}", n % 50), n.to_string()).await.unwrap();
            root.delete(format!("k{}", n % 70)).await.unwrap();
            if n % 20 == 0 {
                root.compact(put.header.unwrap().revision).await.unwrap();
            }
        }
    });
    wait_until_any_is_saved(&backup).await;
    let user = format!("--user=root:{}", users::ROOT_PASSWORD);
    let with_key = |key| rehearse(&backup, &cluster.members, &[&user, "--private-key-file", key]);
    for _ in 0..5 {
        assert!(with_key("right.key").unwrap().contains("s. Its hash equals the cluster's"));
    }
    assert!(with_key("wrong.key").unwrap_err().contains("is encrypted for another key"));
    drop(running);
    load.await.unwrap();
    with_key("right.key").unwrap();
}

async fn wait_until_any_is_saved(backup: &Backup) {
    let list = || backup.run("quorate", &["backup", "list", &backup.location]);
    let deadline = std::time::Instant::now() + quorate_process::TIMEOUT;
    while !list().is_ok_and(|list| list.contains("restorable")) {
        assert!(std::time::Instant::now() < deadline, "{:?}", list());
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rehearsal_names_another_cluster_and_a_missing_object() {
    let (backup, other_backup) = (Backup::in_folder(), Backup::in_folder());
    // With this interval, the members replace no object during the test.
    let start = |backup: &Backup| {
        [block_in_place(|| {
            Server::start(&subject(), backup.options().flag("--backup-interval=1s"))
        })]
    };
    let (members, others) = (start(&backup), start(&other_backup));
    for value in ["a", "b", "c"] {
        wait_until_saved(&members).await;
        client(&members).put("k", value).await.unwrap();
    }
    rehearse(&backup, &members, &[]).unwrap();
    assert!(rehearse(&backup, &others, &[]).unwrap_err().contains("of another cluster"));

    // In its own folder, the member would upload its newest object again.
    let (original, backup) = (&backup.location, Backup::in_folder());
    assert!(
        std::process::Command::new("cp")
            .args(["-aT", original, &backup.location])
            .status()
            .unwrap()
            .success()
    );
    let objects = backup.objects();
    for (from_end, cause) in
        [(2, "a part of the requested state is missing"), (1, "newest objects are missing")]
    {
        let object = &objects[objects.len() - from_end];
        let content = std::fs::read(object).unwrap();
        std::fs::remove_file(object).unwrap();
        let error = rehearse(&backup, &members, &["--wait=1s"]).unwrap_err();
        assert!(error.contains(cause), "{error}");
        std::fs::write(object, content).unwrap();
    }
}
