//! A restore raises the revision, and the operator is warned if it does not have the intended effect.

use quorate_process::{Options, Server, fill, subject};
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Runs a command line in the server's folder, and returns its standard error.
pub(crate) fn run(server: &Server, line: &str) -> String {
    let (name, args) = line.split_once(' ').expect("the line has arguments");
    let mut command = Command::new(subject().path);
    command.arg0(name).args(args.split(' ')).current_dir(server.folder());
    let output = command.output().expect("the program starts");
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{line}: {errors}");
    errors
}

/// Returns a server whose folder has the file `backup`, or `None` if the subject is etcd.
async fn server_with_backup() -> Option<Server> {
    let server = quorate_process::require_quorate()
        .then(|| Server::start(&subject(), Options::without_sync()))?;
    fill(&server, 10, 10).await;
    run(&server, &format!("etcdctl --endpoints={} snapshot save backup", server.client_address()));
    Some(server)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_names_of_etcd_and_an_explicit_flag_keep_the_revision() {
    let Some(server) = server_with_backup().await else { return };
    for (dir, (command, raises)) in (0..).zip([
        ("quorate restore", true),
        ("quorateutl snapshot restore", true),
        ("quoratectl snapshot restore", true),
        ("etcdutl snapshot restore", false),
        ("etcdctl snapshot restore", false),
    ]) {
        let line = format!("{command} backup --data-dir={dir}");
        for (flags, revision) in [
            ("", if raises { 1_000_000_002 } else { 2 }),
            ("-kept --bump-revision=0", 2),
            ("-chosen --bump-revision=9 --mark-compacted", 11),
        ] {
            let errors = run(&server, &format!("{line}{flags}"));
            assert_eq!(errors.contains("miss changes"), revision == 2, "{line}{flags}: {errors}");
            let texts = [format!("revision {revision},"), format!("\"revision\": {revision}}}")];
            assert!(texts.iter().any(|text| errors.contains(text)), "{line}{flags}: {errors}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_revisions_that_an_initial_snapshot_lacks_are_compacted() {
    let Some(old) = server_with_backup().await else { return };
    let flag = format!("--initial-snapshot={}", old.folder().join("backup").display());
    let options = Options::without_sync().flag("--initial-cluster-state=auto").flag(&flag);
    let new = Server::start(&subject(), options);
    let mut get = Command::new(subject().path);
    get.arg0("etcdctl").arg(format!("--endpoints={}", new.client_address()));
    let output = get.args(["get", "key", "--rev=100"]).output().expect("the program starts");
    assert!(String::from_utf8_lossy(&output.stderr).contains("has been compacted"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_or_an_export_replaces_the_marker_of_a_refused_start() {
    let Some(mut server) = server_with_backup().await else { return };
    server.stop();
    for (dir, command) in [
        ("restored", "quorate restore backup --data-dir"),
        ("exported", "quorate export data"),
        ("salvaged", "quorateutl salvage data"),
    ] {
        let path = server.folder().join(dir);
        fs::create_dir(&path).expect("the folder is writable");
        fs::write(path.join("member.joining"), "c1\n").expect("the folder is writable");
        run(&server, &format!("{command} {dir}"));
        assert!(path.join("member").exists() && !path.join("member.joining").exists(), "{dir}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_restore_can_be_skipped() {
    let Some(server) = server_with_backup().await else { return };
    for (dir, command) in [("a", "quorate restore"), ("b", "etcdutl snapshot restore")] {
        let restore =
            |file| run(&server, &format!("{command} {file} --data-dir={dir} --skip-if-exists"));
        fs::create_dir_all(server.folder().join(dir).join("member.partial/snap")).unwrap();
        assert!(!restore("backup").contains("nothing was restored"));
        assert!(restore("deleted-backup").contains("nothing was restored"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_copied_into_the_data_directory_is_kept_and_the_log_has_the_command_to_restore_it()
{
    let Some(mut server) = server_with_backup().await else { return };
    run(&server, "quorate restore backup --data-dir=restored");
    fill(&server, 10, 20).await;
    let target = server.data_dir().join("member/snap/db");
    for (dir, source) in [("a", "backup"), ("b", "restored/member/snap/db")] {
        server.terminate();
        server.wait_for_exit();
        fs::copy(server.folder().join(source), &target).unwrap();
        server.restart();
        let log = server.log();
        assert!(target.exists() && !log.contains("db.imported"), "{source}: {log}");
        let line = log.lines().find(|line| line.contains("directory is not used")).expect(&log);
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        run(&server, &line["command"].as_str().unwrap().replace("NEW_DIRECTORY", dir));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_directory_that_is_copied_over_old_data_is_refused() {
    let Some(mut server) = server_with_backup().await else { return };
    run(&server, "quorate restore backup --data-dir=restored");
    fill(&server, 10, 20).await;
    server.terminate();
    server.wait_for_exit();
    let mut copy = Command::new("cp");
    copy.arg("-a").arg(server.folder().join("restored/.")).arg(server.data_dir());
    assert!(copy.status().unwrap().success());
    let mut start = Command::new(subject().path);
    start.arg("--data-dir").arg(server.data_dir());
    start
        .args(["--listen-peer-urls=http://127.0.0.1:0", "--listen-client-urls=http://127.0.0.1:0"]);
    let output = start.arg("--advertise-client-urls=http://127.0.0.1:1").output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(log.contains("copy the restored directory again"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_beside_an_old_log_is_refused_until_that_log_is_replaced() {
    let Some(mut server) = server_with_backup().await else { return };
    let (data, log) = (server.data_dir(), server.folder().join("log"));
    let copy_log = || {
        let copied = Command::new("cp").arg("-a").args([&data.join("member/wal"), &log]).status();
        assert!(copied.unwrap().success());
    };
    server.stop();
    copy_log();
    server.add_flag(&format!("--wal-dir={}", log.display()));
    let (name, url) = (server.name(), server.peer_url());
    let restore = format!(
        "etcdutl snapshot restore backup --data-dir={} --name={name} --initial-cluster={name}={url} \
         --initial-advertise-peer-urls={url}",
        data.display()
    );
    // After the first round, the old log is from a restore too.
    for round in 0..3 {
        server.delete_data();
        run(&server, &restore);
        // A service manager tries again.
        for _ in 0..2 {
            server.spawn();
            assert!(!server.becomes_ready(), "round {round}");
            assert!(server.log().contains("is from before that restore"), "{}", server.log());
            server.wait_for_exit();
        }
        // The operator tries the restored data by hand.
        let flag = server.take_flag("--wal-dir").unwrap();
        if round < 2 {
            server.restart();
            fill(&server, 3, 20).await;
            server.stop();
        }
        server.add_flag(&format!("--wal-dir={flag}"));
        server.spawn();
        assert!(!server.becomes_ready(), "round {round}");
        server.wait_for_exit();
        fs::remove_dir_all(&log).unwrap();
        copy_log();
        // The earlier log in the data directory prevents no start.
        for _ in 0..2 {
            server.restart();
            fill(&server, 10, 20).await;
            server.stop();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_has_never_run_needs_no_separate_log() {
    let Some(mut server) = server_with_backup().await else { return };
    run(&server, "etcdutl snapshot restore backup --data-dir=restored");
    for (log, source) in [("a", "backup"), ("b", "restored/member/snap/db")] {
        server.stop();
        server.delete_data();
        let snap = server.data_dir().join("member/snap");
        fs::create_dir_all(&snap).unwrap();
        fs::copy(server.folder().join(source), snap.join("db")).unwrap();
        server.add_flag(&format!("--wal-dir={log}"));
        server.restart();
    }
}
