//! The program's text for `version` and `help`, and its use as the entry point of a container.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use quorate::Config;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

/// Runs a program. Returns its exit code, its standard output and its standard error.
fn run(program: &Path, args: &[&str]) -> (Option<i32>, String, String) {
    let output = Command::new(program).args(args).output().unwrap();
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    (output.status.code(), stdout, stderr)
}

#[test]
fn version_and_help_are_commands_too() {
    let quorate = |args: &[&str]| run(Path::new(PROGRAM), args);
    let version = quorate(&["--version"]);
    assert_eq!(version.0, Some(0), "{}", version.2);
    let first = format!("etcd Version: {}\n", api::version::VERSION);
    assert!(version.1.starts_with(&first), "{}", version.1);
    let second = format!("\nGit SHA: quorate {}", api::version::QUORATE_VERSION);
    assert!(version.1.contains(&second), "{}", version.1);
    assert_eq!(quorate(&["version"]), version);
    assert_eq!(quorate(&["help"]).1, quorate(&["--help"]).1);
    assert_eq!(quorate(&["help", "export"]).1, quorate(&["export", "--help"]).1);
}

#[test]
fn a_text_that_cannot_be_printed_is_an_error() {
    let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
    let status = Command::new(PROGRAM).arg("version").stdout(full).status().unwrap();
    assert_eq!(status.code(), Some(1));
}

#[test]
fn the_entry_point_of_a_container_runs_other_programs() {
    let folder = tempfile::tempdir().unwrap();
    let entry_point = folder.path().join("quorate-container");
    symlink(PROGRAM, &entry_point).unwrap();
    // The first argument is the script that names this program as its interpreter.
    let run = |args: &[&str]| run(&entry_point, &[&["script"], args].concat());
    assert_eq!(
        run(&["sh", "-c", "echo $1; exit 7", "", "a"]),
        (Some(7), "a\n".to_owned(), String::new())
    );
    let (code, _, error) = run(&["/no/such/program"]);
    assert_eq!(code, Some(127));
    assert!(error.starts_with("cannot start /no/such/program: No such file"), "{error}");
    let (code, _, error) = run(&["/"]);
    assert_eq!(code, Some(126));
    assert!(error.starts_with("cannot start /: Permission denied"), "{error}");
}

#[test]
fn the_manual_is_written_once() {
    let folder = tempfile::tempdir().unwrap();
    let files = || run(Path::new(PROGRAM), &["files", folder.path().to_str().unwrap()]);
    let (code, _, text) = files();
    assert_eq!(code, Some(0), "{text}");
    assert!(folder.path().join("share/man/man8/quorate.8").exists());
    // The configuration file may be in use.
    assert_eq!(files().0, Some(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_restored_into_a_directory_with_the_name_of_the_member() {
    let folder = tempfile::tempdir().unwrap();
    let member = Config::new(folder.path().join("old")).start().await.unwrap();
    let client = member.client();
    client.put("key", "value").await.unwrap();
    let (mut backup, mut database) = (client.snapshot().await.unwrap(), Vec::new());
    while let Some(part) = backup.next().await.unwrap() {
        database.extend(part.blob);
    }
    member.stop().await;
    std::fs::write(folder.path().join("backup.db"), database).unwrap();
    let flags = ["--name=new", "--initial-cluster=new=http://localhost:2380"];
    let mut restore = Command::new(PROGRAM);
    restore.current_dir(folder.path()).args(["restore", "backup.db"]).args(flags);
    let output = restore.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let member = Config::new(folder.path().join("new.etcd")).name("new").start().await.unwrap();
    assert_eq!(member.client().get("key").await.unwrap().kvs[0].value, "value");
    member.stop().await;
}
