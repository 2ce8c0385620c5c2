//! Exports data directories to etcd: etcd runs on the output of `quorate export`, and Quorate can import the directory
//! again.

use crate::content::{Content, fill, past, put};
use process::{Cluster, Options, Program, Server, equal_hashes, fold, subject};
use std::path::Path;
use std::process::{Command, Output};

pub(crate) fn export(from: &Path, to: &Path, release: &str) -> Output {
    let mut command = Command::new(&subject().path);
    command.arg("export").args([from, to]).args(["--to-version", release]);
    command.output().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_is_exported_and_imported() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let mut member = past(&subject()).start().await;
    fill(&member.server).await;
    let before = Content::read(&member.server).await;
    member.migrate_to(&etcd).await;
    before.assert_equal(&member.server, "exported").await;
    let revision = put(&member.server, "k-of-etcd", "v", 0).await;
    assert_eq!(revision, before.revision + 1);
    let before = Content::read(&member.server).await;
    member.server.kill();
    member.migrate_to(&subject()).await;
    before.assert_equal(&member.server, "imported again").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_exported_to_etcd_while_the_others_continue() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let mut cluster =
        Cluster::start(&vec![subject(); 3], &Options::default().with_rare_elections());
    fill(&cluster.members[0]).await;
    cluster.equal_hashes().await;
    for index in 0..3 {
        cluster.members[index].kill();
        let other = (index + 1) % 3;
        cluster.wait_for_leader_among(&[other, (index + 2) % 3]).await;
        put(&cluster.members[other], &format!("k-without-{index}"), "v", 0).await;
        cluster.members[index].migrate_to(&etcd);
        equal_hashes(&cluster.channels()).await;
    }
    Content::read(&cluster.members[0])
        .await
        .assert_equal(&cluster.members[2], "after the export of all members")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_exports_fail_and_leave_no_files() {
    let mut member = Server::start(&subject(), Options::default());
    put(&member, "k", "v", 0).await;
    let (from, to) = (member.data_dir(), member.folder().join("new"));
    let expect_error = |from: &Path, to: &Path, release: &str, reason: &str| {
        let output = export(from, to, release);
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && fold(&stderr).contains(reason), "{stderr}");
    };
    expect_error(&from, &to, "3.7", "locked");
    assert!(!to.join("member").exists());
    member.terminate();
    member.wait_for_exit();
    expect_error(&from, &to, "3.3", "3.4");
    expect_error(&from.join("member"), &to, "3.7", "not a quorate data directory");
    expect_error(&from, member.folder(), "3.7", "is not empty");
    // The files of an interrupted export must not prevent the next one.
    std::fs::create_dir_all(to.join("member.partial/wal")).unwrap();
    assert!(export(&from, &to, "3.7").status.success());
    assert_eq!(std::fs::read_dir(&to).unwrap().count(), 1);
    expect_error(&to, &member.folder().join("again"), "3.7", "already in etcd's format");
    member.restart();
}
