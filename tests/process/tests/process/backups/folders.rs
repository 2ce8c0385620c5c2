//! A member that restarts without the disk of its backup.

use super::{Backup, wait_until_saved};
use crate::lost_disks::{assert_predicted, rename};
use crate::rejoin::{client, wait_for_log};
use quorate_process::{Server, subject};
use std::process::Command;

const CAUSE: &str = "lacks the backup that this cluster has written";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_folder_gets_no_backup_until_the_printed_command_accepts_it() {
    let mut backup = Backup::in_folder();
    backup.disk = backup.folder.path().join("the team's disk");
    backup.location = backup.disk.display().to_string();
    let mut members = [Server::start(&subject(), backup.options())];
    client(&members).put("k", "before").await.unwrap();
    wait_until_saved(&members).await;
    members[0].stop();

    rename(&backup.disk, &backup.folder.path().join("elsewhere"));
    assert_predicted(&members[0], CAUSE);
    members[0].restart();
    client(&members).put("k", "after").await.unwrap();
    wait_for_log(&members[0], CAUSE).await;

    let endpoint = format!("--endpoints={}", members[0].client_address());
    let report = backup.run("quoratectl", &[&endpoint, "doctor"]).unwrap_err();
    assert!(report.contains("The backup is missing from its folder"), "{report}");
    let error = backup.run("quoratectl", &[&endpoint, "rehearse"]).unwrap_err();
    assert!(error.contains(CAUSE), "{error}");
    assert!(!backup.disk.exists());

    let command = error.split('`').nth(1).unwrap();
    assert!(Command::new("sh").args(["-c", command]).status().unwrap().success());
    backup.run("quoratectl", &[&endpoint, "rehearse"]).unwrap();
    let report = backup.run("quoratectl", &[&endpoint, "doctor"]).unwrap_or_else(|report| report);
    assert!(!report.contains("The backup is missing from its folder"), "{report}");
}
