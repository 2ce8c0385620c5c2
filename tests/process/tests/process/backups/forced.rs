//! A forced copy of a member that writes to its cluster's target.

use super::{Backup, wait_until_saved};
use crate::rejoin::client;
use quorate_process::{Server, subject};
use std::process::Command;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_command_takes_an_old_copy_for_its_cluster() {
    let backup = Backup::in_folder();
    let mut original = [Server::start(&subject(), backup.options())];
    client(&original).put("k", "old").await.unwrap();
    original[0].stop();
    let mut copy = [Server::prepare(&subject(), backup.options().flag("--force-new-cluster"))];
    let directories = [original[0].data_dir(), copy[0].data_dir()];
    assert!(Command::new("cp").arg("-rT").args(directories).status().unwrap().success());

    original[0].restart();
    client(&original).put("k", "real").await.unwrap();
    wait_until_saved(&original).await;
    original[0].stop();
    copy[0].restart();
    client(&copy).put("k", "test").await.unwrap();
    wait_until_saved(&copy).await;

    let export = ["export", "--from", &backup.location];
    for result in [
        backup.restore(&["--dry-run"]),
        backup.restore(&["--to-file=copy.db"]),
        backup.run("quoratectl", &export),
    ] {
        let error = result.unwrap_err();
        assert!(error.contains("select one with --timeline"), "{error}");
    }

    let rehearse = |member: &Server| {
        let endpoint = format!("--endpoints={}", member.client_address());
        let [report, warning] = backup.outputs("quoratectl", &[&endpoint, "rehearse"]).unwrap();
        assert!(report.contains("Its hash equals"), "{report}");
        assert!(warning.contains("needs --timeline"), "{warning}");
    };
    rehearse(&copy[0]);
    copy[0].stop();
    original[0].restart();
    rehearse(&original[0]);
}
