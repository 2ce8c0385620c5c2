//! Tests that each command rejects unsuitable files with an error that contains the file, the cause and a remedy.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use backend::{KeyValue, Revision, RevisionKey};
use bolt::{ItemCallback, PageBytes, Source, write_image};
use std::fs;
use std::io::Write as _;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

/// A database of etcd with enough keys to fill several pages. All keys have this value.
struct Keys<'a>(&'a [u8]);

impl Source for Keys<'_> {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        Ok(vec![b"key".to_vec(), b"meta".to_vec()])
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        if bucket == b"meta" {
            return emit(b"term", &2_u64.to_be_bytes());
        }
        let value = KeyValue { key: b"k", value: self.0, ..KeyValue::default() }.encode();
        (2..2000).try_for_each(|main| {
            emit(RevisionKey::new(Revision { main, sub: 0 }, false).as_bytes(), &value)
        })
    }
}

fn image() -> Vec<u8> {
    image_with(b"value")
}

fn image_with(value: &[u8]) -> Vec<u8> {
    let mut image = Vec::new();
    write_image(&mut Keys(value), PageBytes::default(), &mut image).unwrap();
    image
}

/// Runs a command in `folder`. Returns its output and its error.
fn error_in(folder: &Path, line: &str) -> String {
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    let ended = program.current_dir(folder).args(line.split(' ')).output().unwrap();
    assert!(!ended.status.success(), "{line}");
    String::from_utf8(ended.stdout).unwrap() + &String::from_utf8(ended.stderr).unwrap()
}

/// Runs a command on `file` in `folder`. Returns its output and its error.
fn error_of(folder: &Path, command: &str, file: &str) -> String {
    error_in(folder, &format!("{command} {file}"))
}

#[test]
fn errors_name_the_file_and_a_remedy() {
    let folder = tempfile::tempdir().unwrap();
    let whole = image();
    let write = |name: &str, bytes: &[u8]| fs::write(folder.path().join(name), bytes).unwrap();
    write("empty", b"");
    write("packed", b"\x1f\x8b\x08\0\0\0\0\0\0\x03");
    write("half", &whole[..whole.len() / 2]);
    write("message", b"<?xml version=\"1.0\"?>\n<Error><Code>AccessDenied</Code></Error>\n");
    fs::create_dir(folder.path().join("directory")).unwrap();
    for (file, remedy) in [
        ("empty", "use another copy"),
        ("packed", "gunzip"),
        ("half", "se another copy"),
        ("message", "use another copy"),
        ("directory", "snapshot file"),
    ] {
        for command in ["snapshot status", "snapshot restore", "hashkv", "verify", "dump-db hash"] {
            let error = error_of(folder.path(), command, file);
            assert!(error.contains(file) && error.contains(remedy), "{command} {file}: {error}");
            assert!(!error.contains("restores it without this check"), "{command} {file}: {error}");
        }
    }
    assert!(!folder.path().join("default.etcd").exists(), "nothing is left");
}

#[test]
fn a_snapshot_that_ends_within_its_hash_is_damaged() {
    let folder = tempfile::tempdir().unwrap();
    for hash_bytes in [1, 31] {
        fs::write(folder.path().join("cut"), [image(), vec![7; hash_bytes]].concat()).unwrap();
        let error = error_of(folder.path(), "verify", "cut");
        assert!(error.contains("database: damaged: "), "{error}");
        assert!(error.contains("cut does not end with a whole hash"), "{error}");
    }
}

#[test]
fn the_checks_reject_a_snapshot_with_a_wrong_hash() {
    let folder = tempfile::tempdir().unwrap();
    let checks = ["snapshot status", "verify"];
    let succeeds = |command: &str| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
        program.current_dir(folder.path()).args(command.split(' ')).arg("file");
        program.output().unwrap().status.success()
    };
    for (hash_bytes, cause) in [(32, "expected sha256"), (31, "does not end with a whole hash")] {
        fs::write(folder.path().join("file"), [image(), vec![7; hash_bytes]].concat()).unwrap();
        for command in checks {
            let error = error_of(folder.path(), command, "file");
            assert!(error.contains(cause) && error.contains("another copy"), "{command}: {error}");
        }
        assert!(succeeds("hashkv") && succeeds("dump-db hash"), "they examine damaged files");
    }

    fs::write(folder.path().join("file"), image()).unwrap();
    assert!(checks.into_iter().all(succeeds), "a file needs no hash");
}

#[test]
fn help_prints_the_page_of_a_command() {
    for name in ["quorateutl", "etcdutl"] {
        let output = |words: [&str; 3]| {
            Command::new(env!("CARGO_BIN_EXE_quorateutl")).arg0(name).args(words).output().unwrap()
        };
        let page = output(["help", "snapshot", "restore"]);
        assert!(page.status.success(), "{page:?}");
        assert_eq!(page, output(["snapshot", "restore", "--help"]));
    }
}

#[test]
fn a_database_in_use_is_read_once_its_server_stops() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db");
    fs::write(&path, image()).unwrap();
    let server = fs::File::open(&path).unwrap();
    server.lock().unwrap();
    let error = error_of(folder.path(), "dump-db list-bucket --timeout 10ms", "db");
    assert!(error.contains("timeout: db: a server uses it"), "{error}");
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    let program = program.current_dir(folder.path()).args(["dump-db", "list-bucket", "db"]);
    let program = program.stdout(Stdio::piped()).spawn().unwrap();
    drop(server);
    let ended = program.wait_with_output().unwrap();
    assert!(ended.status.success());
    assert_eq!(ended.stdout, b"key\nmeta\n");
}

#[test]
fn without_a_time_limit_a_command_waits_until_the_server_stops() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("db");
    fs::write(&path, image()).unwrap();
    let server = fs::File::open(&path).unwrap();
    server.lock().unwrap();
    let start = |timeout| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
        program.current_dir(folder.path()).args(["dump-db", "list-bucket", "db", "--timeout"]);
        program.arg(timeout).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let mut waiting = start("0");
    let limited = start("100ms").wait_with_output().unwrap();
    assert!(!limited.status.success(), "{limited:?}");
    assert_eq!(waiting.try_wait().unwrap(), None, "the command that started first has ended");
    drop(server);
    assert_eq!(waiting.wait_with_output().unwrap().stdout, b"key\nmeta\n");
}

#[test]
fn only_commands_that_replace_a_database_wait_for_its_readers() {
    let folder = tempfile::tempdir().unwrap();
    let member = folder.path().join("data/member/snap");
    fs::create_dir_all(&member).unwrap();
    fs::write(member.join("db"), image()).unwrap();
    let reader = fs::File::open(member.join("db")).unwrap();
    reader.lock_shared().unwrap();
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    program.current_dir(folder.path()).args(["dump-db", "list-bucket", "data", "--timeout=10ms"]);
    assert_eq!(program.output().unwrap().stdout, b"key\nmeta\n");
    for command in ["defrag", "migrate --target-version 3.6"] {
        let error = error_in(folder.path(), &format!("{command} --data-dir data --timeout 10ms"));
        assert!(error.contains("timeout: data/member/snap/db: "), "{command}: {error}");
    }
}

/// A server that defragments its database replaces the file. A command that still used the old file would undo all later
/// changes.
#[test]
fn a_database_that_a_server_replaces_before_it_stops_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let member = folder.path().join("data/member/snap");
    fs::create_dir_all(&member).unwrap();
    let (path, new) = (member.join("db"), image_with(b"new"));
    for command in ["defrag", "migrate --target-version=3.6"] {
        fs::write(&path, image()).unwrap();
        let server = fs::File::open(&path).unwrap();
        server.lock().unwrap();
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
        program.current_dir(folder.path()).args(command.split(' '));
        program.args(["--data-dir=data", "--timeout=60s"]).stderr(Stdio::piped());
        let program = program.spawn().unwrap();
        wait_until_blocked(program.id());
        fs::remove_file(&path).unwrap();
        fs::write(&path, &new).unwrap();
        drop(server);
        let ended = program.wait_with_output().unwrap();
        let error = String::from_utf8(ended.stderr).unwrap();
        assert!(error.contains("another program has replaced it"), "{command}: {error}");
        assert!(fs::read(&path).unwrap() == new, "{command}: the database has old content");
    }
}

/// Waits until a process waits for the lock of a file.
fn wait_until_blocked(process: u32) {
    let deadline = Instant::now() + Duration::from_secs(20);
    // The line of a blocked process `4711` is `1: -> FLOCK  ADVISORY  WRITE 4711 fe:00:1234 0 EOF`.
    let is_blocked = |line: &str| {
        let columns: Vec<_> = line.split_whitespace().collect();
        columns.get(1) == Some(&"->") && columns.get(5) == Some(&&*process.to_string())
    };
    while !fs::read_to_string("/proc/locks").unwrap().lines().any(is_blocked) {
        assert!(Instant::now() < deadline, "the process does not wait for a lock");
        thread::yield_now();
    }
}

#[test]
fn defrag_releases_and_reports_the_unused_space() {
    let folder = tempfile::tempdir().unwrap();
    let member = folder.path().join("data/member/snap");
    fs::create_dir_all(&member).unwrap();
    let whole = image();
    fs::write(member.join("db"), [&whole[..], &[0; 10 * 4096]].concat()).unwrap();
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    let ended = program.current_dir(folder.path()).args(["defrag", "--data-dir=data"]).output();
    let log = String::from_utf8(ended.unwrap().stderr).unwrap();
    let size = whole.len();
    let fields =
        format!("\"current-db-size-bytes-diff\": -40960, \"current-db-size-bytes\": {size}}}\n");
    assert!(log.ends_with(&fields), "{log}");
    assert!(fs::read(member.join("db")).unwrap() == whole);
}

#[test]
fn a_defrag_does_not_write_through_a_link() {
    let folder = tempfile::tempdir().unwrap();
    let (member, other) = (folder.path().join("data/member/snap"), folder.path().join("other"));
    fs::create_dir_all(&member).unwrap();
    fs::write(member.join("db"), image()).unwrap();
    fs::write(&other, "unchanged").unwrap();
    std::os::unix::fs::symlink(&other, member.join("db.tmp.new")).unwrap();
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    let ended = program.current_dir(folder.path()).args(["defrag", "--data-dir=data"]).output();
    assert!(ended.unwrap().status.success());
    assert_eq!(fs::read_to_string(&other).unwrap(), "unchanged");
}

/// The copy can take gigabytes.
#[test]
fn an_interrupted_defrag_removes_its_incomplete_copy() {
    let folder = tempfile::tempdir().unwrap();
    let member = folder.path().join("data/member/snap");
    fs::create_dir_all(&member).unwrap();
    fs::write(member.join("db"), image_with(&[b'v'; 16 << 10])).unwrap();
    let copy = member.join("db.tmp.new");
    // The command can end before the signal arrives. Another attempt is then necessary.
    for _ in 0..100 {
        let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
        program.current_dir(folder.path()).args(["defrag", "--data-dir=data"]);
        let mut program = program.stderr(Stdio::null()).spawn().unwrap();
        // This shell is ready before the copy exists, and sends the signal once it has read a line.
        let kill = format!("read line && kill -INT {}", program.id());
        let mut shell = Command::new("sh");
        let mut shell = shell.args(["-c", &kill]).stdin(Stdio::piped()).spawn().unwrap();
        let mut input = shell.stdin.take().unwrap();
        while program.try_wait().unwrap().is_none() {
            if copy.exists() {
                input.write_all(b"\n").unwrap();
                break;
            }
            thread::yield_now();
        }
        drop(input);
        shell.wait().unwrap();
        let status = program.wait().unwrap();
        assert!(!copy.exists(), "{status}");
        if status.signal() == Some(2) {
            return;
        }
        assert!(status.success(), "{status}");
    }
    panic!("the command always ends before the signal");
}

/// Opening a pipe would wait for a writer.
#[test]
fn a_snapshot_cannot_be_a_pipe() {
    let folder = tempfile::tempdir().unwrap();
    let made = Command::new("mkfifo").arg(folder.path().join("pipe")).status().unwrap();
    assert!(made.success());
    for command in ["snapshot restore", "snapshot status", "verify"] {
        let (sender, ended) = mpsc::sync_channel(1);
        let folder = folder.path().to_owned();
        thread::spawn(move || sender.send(error_of(&folder, command, "pipe")));
        let error = ended.recv_timeout(Duration::from_secs(60));
        let error = error.unwrap_or_else(|_| panic!("{command} waits for a writer"));
        assert!(error.contains("save the data in a file first"), "{command}: {error}");
    }
}

#[test]
fn scan_keys_stops_when_its_output_is_closed() {
    let folder = tempfile::tempdir().unwrap();
    let mut damaged = image();
    // A later page than that of the first keys.
    damaged[10 * 4096..][..4096].fill(0);
    fs::write(folder.path().join("backup"), &damaged).unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    program.current_dir(folder.path()).args(["dump-db", "scan-keys", "backup", "0"]);
    let ended = program.stdout(writer).output().unwrap();
    assert_eq!((ended.status.code(), &*String::from_utf8_lossy(&ended.stderr)), (Some(1), ""));
}

#[test]
fn damaged_pages_are_reported_with_a_remedy() {
    let folder = tempfile::tempdir().unwrap();
    let whole = image();
    // Page 2 contains the first keys, and the last page the list of buckets.
    for page in [2, whole.len() / 4096 - 1] {
        let mut damaged = whole.clone();
        damaged[page * 4096..][..4096].fill(0);
        fs::write(folder.path().join("backup"), &damaged).unwrap();
        for line in [
            "snapshot status backup",
            "hashkv backup",
            "verify backup",
            "dump-db hash backup",
            "dump-db iterate-bucket backup key",
            "dump-db scan-keys backup 0",
        ] {
            let error = error_in(folder.path(), line);
            let expected = format!("invalid database: backup: corrupt database: page {page} at");
            assert!(error.contains(&expected), "{line}: {error}");
            let remedies = error.matches("se another copy of the snapshot").count();
            assert_eq!(remedies, 1, "{line}: {error}");
        }
        let member = folder.path().join("data/member/snap");
        fs::create_dir_all(&member).unwrap();
        fs::write(member.join("db"), &damaged).unwrap();
    }
    let error = error_in(folder.path(), "dump-db list-bucket backup");
    assert!(error.contains("se another copy of the snapshot"), "{error}");
    let error = error_in(folder.path(), "migrate --target-version 3.6 --data-dir data");
    assert!(error.contains("data/member/snap/db") && error.contains("restore a snapshot"));
}

#[test]
fn a_log_that_cannot_be_read_is_not_reported_as_damaged() {
    let folder = tempfile::tempdir().unwrap();
    let member = folder.path().join("data/member");
    fs::create_dir_all(member.join("snap")).unwrap();
    fs::write(member.join("snap/db"), image()).unwrap();
    // Reading a directory fails like reading a file on a broken disk.
    let segment = "wal/0000000000000000-0000000000000000.wal";
    fs::create_dir_all(member.join(segment)).unwrap();
    // An empty directory has no bytes on some file systems.
    fs::write(member.join(segment).join("x".repeat(100)), "").unwrap();
    let error = error_in(folder.path(), "verify data");
    assert!(error.contains("database: intact") && error.contains(segment), "{error}");
    assert!(!error.contains("damaged"), "{error}");
}

/// Root may read each directory, so a link to itself takes the place of one that the user may not read.
#[test]
fn an_inaccessible_data_directory_does_not_count_as_empty() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("data")).unwrap();
    std::os::unix::fs::symlink("member", folder.path().join("data/member")).unwrap();
    for command in ["snapshot status", "hashkv", "verify", "dump-db list-bucket"] {
        let error = error_of(folder.path(), command, "data");
        assert!(error.contains("open data/member/snap/db: "), "{command}: {error}");
        assert!(!error.contains("contains no data"), "{command}: {error}");
    }
}

#[test]
fn the_version_includes_that_of_etcdutl() {
    let mut program = Command::new(env!("CARGO_BIN_EXE_quorateutl"));
    let version = String::from_utf8(program.arg("version").output().unwrap().stdout).unwrap();
    assert!(version.starts_with("quorateutl version: "), "{version}");
    assert!(version.contains(", with all of etcdutl 3."), "{version}");
}

#[test]
fn errors_name_missing_files_of_a_data_directory() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("file"), "x").unwrap();
    fs::create_dir_all(folder.path().join("data/member/snap")).unwrap();
    let error = error_of(folder.path(), "dump-logs", "file");
    assert!(error.contains("specify a data directory"), "{error}");
    let error = error_of(folder.path(), "dump-logs", "data");
    assert!(error.contains("data/member/wal") && error.contains("--wal-dir"), "{error}");
    fs::write(folder.path().join("data/member/snap/db"), "").unwrap();
    for command in ["defrag --data-dir", "migrate --target-version 3.6 --data-dir", "verify"] {
        let error = error_of(folder.path(), command, "data");
        assert!(error.contains("data/member/snap/db is empty"), "{command}: {error}");
        assert!(error.contains("restore a snapshot"), "{command}: {error}");
    }
}
