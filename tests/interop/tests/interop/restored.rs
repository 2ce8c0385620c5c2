//! Restores backups of Quorate and etcd members with `etcdutl` and with Quorate, and starts both programs on the new
//! directories.

use crate::content::{past, put};
use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use futures_util::StreamExt as _;
use history::Event;
use history::backup::{restore, restore_command, save};
use process::{Cluster, Options, Program, Server, subject};
use std::process::Command;
use tonic::Request;

/// The number of revisions that the restore skips (`--bump-revision`).
const BUMP: i64 = 1000;

/// Returns true if a watch of the key from this revision is canceled because the revision is compacted, so that the
/// client must list the keys again.
async fn must_list_again(member: &Server, key: &'static str, start_revision: i64) -> bool {
    let create = pb::WatchCreateRequest { key: key.into(), start_revision, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = futures_util::stream::iter([create]).chain(futures_util::stream::pending());
    let responses = WatchClient::new(member.channel()).watch(requests).await;
    let mut responses = responses.unwrap().into_inner();
    assert!(responses.next().await.unwrap().unwrap().created);
    responses.next().await.unwrap().unwrap().compact_revision > 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_are_restored_by_both_tools() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let quorate = subject();
    for (source, tool, server, bump) in [
        (&quorate, &etcd, &quorate, 0),
        (&etcd, &etcd, &quorate, BUMP),
        (&quorate, &quorate, &etcd, BUMP),
        (&etcd, &quorate, &quorate, BUMP),
        (&etcd, &quorate, &etcd, 0),
    ] {
        println!(
            "backup of {}, restored by {}, started with {}, +{bump}",
            source.name, tool.name, server.name
        );
        let mut member = past(source).start().await;
        member.put("k", "v").await;
        let saved = member.expected.model.revision;
        member.restore_as(tool, server, bump).await;
        member.verify().await;
        assert!(member.expected.model.revision >= saved + bump);
        assert_eq!(must_list_again(&member.server, "k", saved).await, bump > 0);
        // After a restart, the member continues with its own store.
        member.perform(Event::Kill).await;
        member.verify().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_etcdutl_has_restored_takes_its_new_url_unless_etcd_has_run() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let old = Server::start(&subject(), Options::without_sync());
    put(&old, "k", "v", 0).await;
    let backup = save(&old, Request::new(pb::SnapshotRequest {})).await;

    for has_etcd_run in [false, true] {
        let mut member = Server::prepare(&etcd, Options::without_sync());
        let restored_url = member.peer_url();
        let members = format!("{}={restored_url}", member.name());
        restore(restore_command(&etcd), &backup, &member, &members, &[]);
        if has_etcd_run {
            member.restart();
            member.stop();
        }

        member.set_program(&subject());
        member.set_peer_address(process::free_address());
        member.restart();
        let list = pb::MemberListRequest { linearizable: true };
        let listed = ClusterClient::new(member.channel()).member_list(list).await.unwrap();
        let expected = if has_etcd_run { restored_url } else { member.peer_url() };
        assert_eq!(listed.into_inner().members[0].peer_urls, [expected]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_backup_starts_a_mixed_cluster() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let old = past(&subject()).start().await;
    let backup = old.save_backup().await;
    let options = Options::without_sync().with_rare_elections();
    let cluster = Cluster::start_on(&[subject(), subject(), etcd], &options, |new, all| {
        restore(restore_command(&subject()), &backup, new, all, &[]);
    });
    cluster.leader().await;
    for channel in cluster.channels() {
        old.expected.verify_keys(&channel, "").await;
        old.expected.verify_leases(&channel, "").await;
        old.expected.verify_users(&channel, "").await;
    }
    put(&cluster.members[0], "k", "v", 0).await;
    cluster.equal_hashes().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_tools_restore_the_same_database() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let old = past(&etcd).start().await;
    let backup = old.save_backup().await;
    let utl = old.server.folder().join("quorateutl");
    std::os::unix::fs::symlink(&subject().path, &utl).unwrap();
    let hash = |name: &str, mut tool: Command, flags: &[&str]| {
        let to = old.server.folder().join(name);
        let members = "default=http://localhost:2380,b=http://localhost:1";
        tool.arg(&backup).args(["--initial-cluster", members]).arg("--data-dir").arg(&to);
        assert!(tool.args(flags).output().unwrap().status.success(), "{tool:?}");
        let hash = Command::new(&utl).args(["dump-db", "hash"]).arg(&to).output().unwrap();
        let text = String::from_utf8(hash.stdout).unwrap();
        text.lines().find(|line| line.starts_with("Hash: ")).unwrap().to_owned()
    };
    assert_eq!(hash("a", restore_command(&etcd), &[]), hash("b", restore_command(&subject()), &[]));
    let mut by_default = Command::new(&utl);
    by_default.args(["snapshot", "restore"]);
    let raise = ["--bump-revision=1000000000", "--mark-compacted"];
    assert_eq!(hash("c", restore_command(&etcd), &raise), hash("d", by_default, &[]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_backups_are_rejected() {
    let old = Server::start(&subject(), Options::without_sync());
    put(&old, "k", "v", 0).await;
    let backup = save(&old, Request::new(pb::SnapshotRequest {})).await;
    let to = old.folder().join("restored");
    let expect_error = |flags: &[&str]| {
        let output = restore_command(&subject())
            .arg(&backup)
            .arg("--data-dir")
            .arg(&to)
            .args(flags)
            .output();
        let output = output.unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && !to.join("member").exists(), "{stderr}");
        stderr
    };
    let bytes = std::fs::read(&backup).unwrap();
    let stderr = expect_error(&["--bump-revision=5"]);
    assert!(stderr.contains("--mark-compacted"), "{stderr}");
    let stderr = expect_error(&["--name=x"]);
    assert!(stderr.contains("couldn't find local name"), "{stderr}");
    let mut flipped = bytes.clone();
    flipped[5000] ^= 1;
    std::fs::write(&backup, flipped).unwrap();
    let stderr = expect_error(&[]);
    assert!(stderr.contains("expected sha256"), "{stderr}");
    std::fs::write(&backup, &bytes[..bytes.len() - 32]).unwrap();
    let stderr = expect_error(&[]);
    assert!(stderr.contains("--skip-hash-check"), "{stderr}");
    let status = restore_command(&subject())
        .arg(&backup)
        .arg("--data-dir")
        .arg(&to)
        .arg("--skip-hash-check")
        .status();
    assert!(status.unwrap().success());
    let stderr = String::from_utf8_lossy(
        &restore_command(&subject())
            .arg(&backup)
            .arg("--data-dir")
            .arg(&to)
            .output()
            .unwrap()
            .stderr,
    )
    .into_owned();
    assert!(stderr.contains("is not empty"), "{stderr}");
}
