//! Restores, undos, and mistakes.

use super::{Backup, wait_until_saved};
use crate::rejoin::client;
use quorate_process::{Cluster, Options, Program, Server, TIMEOUT, subject, users};
use std::time::Instant;
use tokio::task::block_in_place;

async fn value(members: &[Server], key: &str) -> Option<String> {
    let kv = client(members).get(key).await.expect("a quorum runs").kvs.pop()?;
    Some(String::from_utf8_lossy(&kv.value).into_owned())
}

/// Writes a value, and returns it with the name of its point.
async fn save(backup: &Backup, members: &[Server], value: &'static str) -> (&'static str, String) {
    client(members).put("k", value).await.expect("a quorum runs");
    wait_until_saved(members).await;
    let list = backup.verify();
    let newest =
        list.lines().rev().find_map(|line| line.strip_prefix("timeline ")?.split(',').next());
    (
        value,
        backup
            .restore(&["--dry-run", "--timeline", newest.expect("there is a timeline")])
            .expect("it can be restored"),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clusters_that_share_a_target_keep_all_points() {
    let (backup, programs) = (Backup::in_folder(), vec![subject(); 3]);
    let mut old = block_in_place(|| Cluster::start(&programs, &backup.options()));
    let mut points = vec![
        save(&backup, &old.members, "first").await,
        save(&backup, &old.members, "second").await,
    ];

    let restored = block_in_place(|| {
        Cluster::start_on(&programs, &backup.options(), |member, all| {
            assert!(backup.restore_member(member, all, &[]).unwrap_err().contains("--dry-run"));
            backup.restore_member(member, all, &["--point", &points[0].1]).unwrap();
            assert!(
                backup
                    .restore_member(member, all, &["--point", &points[1].1])
                    .unwrap_err()
                    .contains("not empty")
            );
        })
    });
    assert_eq!(value(&restored.members, "k").await.unwrap(), "first");
    assert!(restored.equal_hashes().await > 1_000_000_000);
    assert!(
        client(&restored.members)
            .get("k")
            .revision(3)
            .await
            .unwrap_err()
            .to_string()
            .contains("compacted")
    );
    points.push(save(&backup, &restored.members, "restored").await);

    old.members[0].kill();
    old.wait_for_leader_among(&[1, 2]).await;
    points.push(save(&backup, &old.members[1..], "lost with the quorum").await);
    old.members.truncate(1);
    old.members[0].add_flag("--force-new-cluster");
    block_in_place(|| old.members[0].restart());
    points.push(save(&backup, &old.members, "forced").await);

    let options = backup.options().flag("--wait-for-restore=false");
    let empty = [block_in_place(|| Server::start(&subject(), options))];
    points.push(save(&backup, &empty, "by mistake").await);
    assert!(backup.restore(&["--dry-run"]).unwrap_err().contains("--timeline"));
    for (expected, point) in points {
        assert_eq!(
            value(&backup.start_restored(&["--point", &point]).unwrap(), "k").await.unwrap(),
            expected
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_of_etcd_writes_a_backup_on_which_etcd_starts() {
    let Some(etcd) = Program::current_etcd() else { return };
    let backup = Backup::in_folder();
    // etcd ignores the variable.
    let options = Options::without_sync().env("ETCD_BACKUP_TO", &backup.location);
    let mut cluster =
        block_in_place(|| Cluster::start(&[etcd.clone(), subject(), subject()], &options));
    cluster.transfer_leadership(0).await;
    save(&backup, &cluster.members[1..], "first").await;
    let writer = if super::metric(&cluster.members[1], "is_writer") > 0.0 { 1 } else { 2 };
    cluster.members.remove(writer);
    save(&backup, &cluster.members[1..], "second").await;

    let mut server = Server::prepare(&etcd, Options::without_sync());
    backup.restore(&["--data-dir=restored"]).unwrap();
    backup.run("quorate", &["export", "restored", server.data_dir().to_str().unwrap()]).unwrap();
    block_in_place(|| server.restart());
    let found = client(std::slice::from_ref(&server)).get("k").await.unwrap();
    assert!(found.kvs[0].value == "second" && found.header.unwrap().revision > 1_000_000_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_restores_a_compacted_prefix_and_respects_locks_and_permissions() {
    let backup = Backup::in_folder();
    let members = [block_in_place(|| Server::start(&subject(), backup.options()))];
    let client = client(&members);
    quorate_process::fill(&members[0], 700, 1000).await;
    let revision = client.put("other", "old").await.unwrap().header.unwrap().revision;
    wait_until_saved(&members).await;

    client.delete("fill/000001").until("fill/000005").await.unwrap();
    client.grant_request(api::etcdserverpb::LeaseGrantRequest { id: 7, ttl: 1000 }).await.unwrap();
    for (key, lease) in [("other", 0), ("fill/new", 0), ("fill/00000000", 0), ("fill/lock", 7)] {
        let revision = client.put(key, "new").lease(lease).await.unwrap().header.unwrap().revision;
        client.compact(revision).await.unwrap();
    }
    let (endpoint, revision) = (members[0].client_address().to_string(), revision.to_string());
    let undo = |args: &[&str]| {
        backup.run(
            "quoratectl",
            &[
                &[
                    "undo",
                    "--endpoints",
                    &endpoint,
                    "--from",
                    &backup.location,
                    "--revision",
                    &revision,
                ],
                args,
            ]
            .concat(),
        )
    };
    assert!(undo(&["--prefix", "fill/", "--dry-run"]).unwrap().contains("fill/00000499"));
    assert!(undo(&["--prefix", "fill/"]).unwrap().contains("401 keys put, 1 deleted"));
    assert_eq!(client.get("fill/").prefix().await.unwrap().count, 701);
    assert_eq!(value(&members, "fill/lock").await, value(&members, "other").await);
    assert!(undo(&["other"]).unwrap().contains("1 keys put, 0 deleted"));

    let old = Some(api::mvccpb::KeyValue { key: "other".into(), ..<_>::default() });
    let keys = vec![api::quoratepb::RestoredKey { old, present_revision: 0 }];
    let outside =
        api::quoratepb::RestoreRequest { key: "/a".into(), keys, dry_run: true, ..<_>::default() };
    assert!(
        client.admin().restore(&outside).await.unwrap_err().to_string().contains("in the range")
    );
    let token = users::enable(&members[0]).await;
    users::add_user(&members[0], &token, "guest", "guest").await;
    assert!(undo(&["other", "--user=guest:guest"]).unwrap_err().contains("permission denied"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_takes_the_history_of_its_cluster_and_not_that_of_a_copy() {
    let backup = Backup::in_folder();
    let original = [block_in_place(|| Server::start(&subject(), backup.options()))];
    save(&backup, &original, "first").await;
    let mut copy = Server::prepare(&subject(), backup.options());
    backup.restore_member(&copy, &format!("{}={}", copy.name(), copy.peer_url()), &[]).unwrap();
    block_in_place(|| copy.restart());
    let copy = [copy];
    save(&backup, &copy, "rehearsal").await;
    let now = || chrono::Utc::now().format("%F %T%.3f +00:00").to_string();
    let early = now();
    save(&backup, &original, "second").await;
    let late = now();
    save(&backup, &copy, "later rehearsal").await;

    let listed = backup.restore(&["--dry-run"]).unwrap_err();
    assert!(
        listed.contains("--timeline") && listed.matches("with 1 keys, written by").count() == 2,
        "{listed}"
    );
    let endpoint = format!("--endpoints={}", original[0].client_address());
    let rehearsal = ["rehearse", &endpoint, "--from", &backup.location];
    backup.run("quoratectl", &rehearsal).unwrap();
    let undo = |time| {
        backup
            .run("quoratectl", &["undo", "k", &endpoint, "--from", &backup.location, "--at", time])
    };
    assert!(undo(&late).unwrap_err().contains("The newest point is revision 3"));
    undo(&early).unwrap();
    assert_eq!(value(&original, "k").await.unwrap(), "first");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_backup_is_restored() {
    let backup = Backup::in_folder();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../released/backup-1.tar.xz");
    quorate_process::unpack_archive(archive.as_ref(), backup.folder.as_ref());
    assert_eq!(backup.verify().matches("timeline ").count(), 2);
    for (revision, flag) in [
        ("3", "--dry-run=false"),
        ("20", "--dry-run=false"),
        ("45", "--dry-run=false"),
        ("55", "--private-key-file=test.key"),
    ] {
        let members = backup.start_restored(&["--to-revision", revision, flag]).unwrap();
        assert_eq!(value(&members, "revision").await.unwrap(), revision);
        assert_eq!(client(&members).user_list().await.unwrap().users, ["reader"]);
        assert_eq!(client(&members).leases().await.unwrap().leases.len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_states_expire_and_the_newest_needs_the_private_key() {
    let backup = Backup::in_folder();
    let options = backup.options().flag("--backup-retention=5s").flag(&backup.create_key("backup"));
    let cluster = block_in_place(|| Cluster::start(&[subject()], &options));
    let (key, deadline) = ("--private-key-file=backup.key", Instant::now() + TIMEOUT);
    let put = async |value: &'static str| {
        client(&cluster.members).put("k", value).await.unwrap();
        wait_until_saved(&cluster.members).await;
    };
    // Bases outlive the retention, so some of these revisions can remain.
    let has_all = || {
        ["3", "4", "5"]
            .iter()
            .all(|revision| backup.restore(&[key, "--dry-run", "--to-revision", revision]).is_ok())
    };
    put("first").await;
    for _ in 0..4 {
        client(&cluster.members).put("k", "old").await.unwrap();
    }
    put("new").await;
    while has_all() {
        assert!(Instant::now() < deadline, "{}", backup.verify());
        put("new").await;
    }
    block_in_place(|| drop(cluster));
    assert!(backup.restore(&["--dry-run"]).unwrap_err().contains("--private-key-file"));
    assert_eq!(value(&backup.start_restored(&[key]).unwrap(), "k").await.unwrap(), "new");
}
