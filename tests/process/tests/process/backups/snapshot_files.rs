//! `quorate restore --to-file`, and the procedures that restore its file.

use super::{Backup, wait_until_saved};
use crate::http::client::get;
use crate::rejoin::client;
use quorate_process::{Cluster, Options, Program, Server, subject};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Command;
use std::{fs, slice};
use tokio::task::block_in_place;

async fn save(members: &[Server], value: &'static str) {
    client(members).put("k", value).await.expect("a quorum runs");
    wait_until_saved(members).await;
}

/// Returns the messages of the command.
fn to_file(backup: &Backup, args: &[&str]) -> Result<String, String> {
    let command = ["restore", "--from", &backup.location, "--to-file"];
    backup.outputs("quorate", &[&command, args].concat()).map(|[_, messages]| messages)
}

fn identity(server: &Server) -> [String; 4] {
    let (name, url) = (server.name(), server.peer_url());
    [
        format!("--name={name}"),
        format!("--data-dir={}", server.data_dir().display()),
        format!("--initial-cluster={name}={url}"),
        format!("--initial-advertise-peer-urls={url}"),
    ]
}

/// Returns the value, after it has checked that watchers of the earlier cluster must list the keys again.
async fn restored_value(server: &Server) -> bytes::Bytes {
    let client = client(slice::from_ref(server));
    let mut found = client.get("k").await.expect("the member runs");
    assert!(found.header.expect("there is a header").revision > 1_000_000_000);
    let error = client.get("k").revision(1000).await.expect_err("the history is compacted");
    assert!(error.to_string().contains("compacted"), "{error}");
    found.kvs.remove(0).value
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_restored_cluster_continues_the_backup() {
    let backup = Backup::in_folder();
    let options = backup.options().flag(&backup.create_key("backup"));
    let mut old = Cluster::start_with_proxies(&[subject()], &options).await;
    save(&old.members, "in the base").await;
    old.add_learner(&subject(), options.clone()).await;
    save(&old.members[..1], "after a new member").await;
    drop(old);

    let mut restored = Server::prepare(&subject(), options);
    let identity = identity(&restored);
    for (tool, file, expected) in
        [("quorate", "first.db", "after a new member"), ("quorateutl", "second.db", "restored")]
    {
        let messages = to_file(&backup, &[file, "--private-key-file=backup.key"]).unwrap();
        assert!(messages.contains("unencrypted") && !messages.contains("error"), "{messages}");
        let mode = backup.folder.path().join(file).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);

        let mut args = vec!["snapshot", "restore", file];
        args.extend(identity.iter().map(String::as_str));
        let [_, messages] = backup.outputs(tool, &args[usize::from(tool == "quorate")..]).unwrap();
        // The second file is only 1 above its backup, which is too little for etcd.
        assert_eq!(messages.contains("--bump-revision"), file == "second.db", "{messages}");
        block_in_place(|| restored.restart());
        assert_eq!(restored_value(&restored).await, expected);
        save(slice::from_ref(&restored), "restored").await;
        restored.kill();
        restored.delete_data();
    }
    backup.restore(&["--dry-run", "--private-key-file=backup.key"]).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failure_leaves_no_file_and_changes_none() {
    let backup = Backup::in_folder();
    let options = backup.options().flag(&backup.create_key("backup"));
    save(&[block_in_place(|| Server::start(&subject(), options))], "v").await;
    let folder = backup.folder.path();
    fs::write(folder.join("precious.db"), "precious").unwrap();
    symlink("missing", folder.join("link.db")).unwrap();
    let entries_before = folder.read_dir().unwrap().count();
    let key = "--private-key-file=backup.key";
    for (args, error) in [
        (&["precious.db", key][..], "choose another name"),
        (&["link.db", key], "choose another name"),
        (&["missing/new.db", key], "choose another folder"),
        (&["new.db"], "private-key-file"),
        (&["new.db", key, "--to-revision=99"], "after the last one"),
        (&["new.db", key, "--data-dir=data"], "--data-dir does not apply"),
        (&["new.db", key, "--dry-run"], "--dry-run cannot be combined"),
    ] {
        let messages = to_file(&backup, args).unwrap_err();
        assert!(messages.contains(error), "{args:?}: {messages}");
        assert_eq!(folder.read_dir().unwrap().count(), entries_before, "{args:?}");
    }
    assert_eq!(fs::read(folder.join("precious.db")).unwrap(), b"precious");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_release_of_etcd_restores_the_file() {
    let backup = Backup::in_folder();
    save(&[block_in_place(|| Server::start(&subject(), backup.options()))], "v").await;
    to_file(&backup, &["backup.db"]).unwrap();
    for (version, tool) in
        [("3.4.23", "etcdctl"), ("3.5.1", "etcdutl"), ("3.6.17", "etcdutl"), ("3.7.5", "etcdutl")]
    {
        let Some(etcd) = Program::etcd(version) else { return };
        // etcd 3.6 starts on no snapshot of a cluster with the version 3.7.
        let can_start = etcd.release() != Some("3.6");
        for program in [subject()].into_iter().chain(can_start.then(|| etcd.clone())) {
            let mut server = Server::prepare(&program, Options::without_sync());
            let mut restore = Command::new(etcd.path.with_file_name(tool));
            restore.args(["snapshot", "restore", "backup.db"]).args(identity(&server));
            let ended = block_in_place(|| restore.current_dir(&backup.folder).output()).unwrap();
            assert!(ended.status.success(), "{version}: {ended:?}");
            block_in_place(|| server.restart());
            assert_eq!(restored_value(&server).await, "v", "{version}, {}", program.name);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_version_survives_the_restore() {
    let Some(etcd) = Program::etcd("3.5.1") else { return };
    let has_old_version = |server: &Server| {
        block_in_place(|| get(server.client_address(), "/version"))
            .contains(r#""etcdcluster":"3.5.0""#)
    };
    let mut server = block_in_place(|| Server::start(&etcd, Options::without_sync()));
    block_in_place(|| testkit::until("etcd has set its version", || has_old_version(&server)));
    block_in_place(|| server.stop());
    let backup = Backup::in_folder();
    server.set_program(&subject());
    backup.options().flags.iter().for_each(|flag| server.add_flag(flag));
    server.add_flag("--hold-cluster-version");
    block_in_place(|| server.restart());
    save(slice::from_ref(&server), "v").await;
    server.kill();
    server.delete_data();

    to_file(&backup, &["backup.db"]).unwrap();
    let identity = identity(&server);
    let mut args = vec!["restore", "backup.db"];
    args.extend(identity.iter().map(String::as_str));
    backup.run("quorate", &args).unwrap();
    block_in_place(|| server.restart());
    assert_eq!(restored_value(&server).await, "v");
    assert!(has_old_version(&server), "{}", server.log());
}
