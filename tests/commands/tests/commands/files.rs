//! Compares `quorateutl` with the real etcdutl on files of etcd: output, exit codes and errors must be equal.
//! `quorateutl` is the server's program under another name, as in an installation.

use process::{Options, Program, Server, subject};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The result of a command: its exit code, standard output, and the first error.
#[derive(Debug, PartialEq, Eq)]
struct CommandResult {
    code: Option<i32>,
    output: String,
    error: String,
}

/// Runs a command line. In it, `DB` is a snapshot file, and `DIR` is the data directory of a stopped etcd.
fn run(program: &Path, folder: &Path, line: &str) -> CommandResult {
    let words = line.split(' ').filter(|word| !word.is_empty());
    let mut command = Command::new(program);
    command.current_dir(folder).args(words);
    let result = command.output().expect("the program starts");
    let errors = String::from_utf8_lossy(&result.stderr).into_owned();
    let error = errors.lines().find(|line| line.starts_with("Error: ")).unwrap_or_default();
    CommandResult {
        code: result.status.code(),
        output: String::from_utf8_lossy(&result.stdout).into_owned(),
        error: error.to_owned(),
    }
}

/// Runs etcdctl with a server.
fn run_etcdctl(etcd: &Program, server: &Server, line: &str) {
    let mut command = Command::new(etcd.path.with_file_name("etcdctl"));
    command.args(line.split(' ')).env("ETCDCTL_ENDPOINTS", server.client_address().to_string());
    let result = command.output().expect("etcdctl starts");
    assert!(result.status.success(), "{line}: {}", String::from_utf8_lossy(&result.stderr));
}

/// Creates the files for the command lines: a snapshot and the data directory of a real etcd with a history, a lease,
/// users and a compaction. Returns the stopped server and the folder.
fn create_files(etcd: &Program) -> (Server, PathBuf) {
    let mut server = Server::start(etcd, Options::without_sync().flag("--snapshot-count=5"));
    for number in 0..20 {
        run_etcdctl(etcd, &server, &format!("put key{} value{number}", number % 7));
    }
    for line in [
        "del key1",
        "compaction 12",
        "del key2",
        "lease grant 1000",
        "user add ann:secret",
        "role add r",
    ] {
        run_etcdctl(etcd, &server, line);
    }
    let folder = server.folder().to_owned();
    let db = folder.join("DB");
    run_etcdctl(etcd, &server, &format!("snapshot save {}", db.display()));
    server.terminate();
    server.wait_for_exit();
    symlink(server.data_dir(), folder.join("DIR")).expect("the link can be created");
    std::fs::write(folder.join("GARBAGE"), vec![7; 9000]).expect("the file can be written");
    let mut changed = std::fs::read(&db).expect("the snapshot exists");
    changed[9000] ^= 1;
    std::fs::write(folder.join("CHANGED"), changed).expect("the file can be written");
    (server, folder)
}

const LINES: &str = "
snapshot status DB
snapshot status DB -w json
snapshot status DB -w fields
snapshot status DB -w table
snapshot status DB -w protobuf
snapshot status DB -w x
snapshot status
snapshot status nothing
snapshot restore
snapshot restore DB --bump-revision 3
snapshot restore DB --mark-compacted
snapshot restore nothing --data-dir new
hashkv DB
hashkv DB -w json
hashkv DB -w fields
hashkv DB -w table
hashkv DB --rev 15
hashkv DB --rev 12
hashkv DB --rev 3
hashkv DB --rev 3000
hashkv DB --rev x
hashkv
hashkv DB DB
hashkv nothing
hashkv DIR/member/snap/db
version
defrag
defrag --data-dir nothing
migrate
migrate --data-dir DIR
migrate --data-dir DIR --target-version 3
migrate --data-dir DIR --target-version 3.a
migrate --data-dir DIR --target-version 3.6.0
migrate --data-dir DIR --target-version 3.4
migrate --data-dir nothing --target-version 3.6
migrate --data-dir DIR --target-version 3.7
migrate --data-dir DIR --target-version 3.9
migrate --data-dir DIR --target-version 4.0
migrate --data-dir DIR --target-version 3.6
snapshot status DIR/member/snap/db -w json
migrate --data-dir DIR --target-version 3.6
migrate --data-dir DIR --target-version 3.7
hashkv DIR/member/snap/db
defrag --data-dir DIR
hashkv DIR/member/snap/db
nothing
snapshot --nothing
";

#[test]
fn output_equals_etcdutl() {
    let Some(etcd) = Program::current_etcd() else { return };
    let reference = etcd.path.with_file_name("etcdutl");
    let (_server, folder) = create_files(&etcd);
    let quorate = folder.join("etcdutl");
    symlink(&subject().path, &quorate).expect("the link can be created");
    let mut differences = Vec::new();
    for line in LINES.lines().filter(|line| !line.is_empty()) {
        // Both programs use the same files, first Quorate. Other files of etcd would have other ids and times.
        let (quorate, reference) = (run(&quorate, &folder, line), run(&reference, &folder, line));
        if quorate != reference {
            differences.push(format!("$ {line}\nquorate: {quorate:?}\netcdutl: {reference:?}"));
        }
    }
    assert!(differences.is_empty(), "{} differ:\n{}", differences.len(), differences.join("\n"));
}

/// Runs the commands on files of Quorate: a backup, the data directory of a running and of a stopped server, and a
/// restored directory.
#[test]
fn commands_read_files_of_quorate() {
    let quorate = subject();
    let mut server = Server::start(&quorate, Options::without_sync());
    let folder = server.folder().to_owned();
    let [utl, ctl] = ["quorateutl", "quoratectl"].map(|name| folder.join(name));
    for link in [&utl, &ctl] {
        symlink(&quorate.path, link).expect("the link can be created");
    }
    let address = server.client_address();
    for line in ["put a 1", "put b 2", "del a", "snapshot save backup"] {
        let result = run(&ctl, &folder, &format!("{line} --endpoints {address}"));
        assert_eq!((result.code, &*result.error), (Some(0), ""), "{line}");
    }
    let hash = run(&utl, &folder, "hashkv backup");
    let dir = server.data_dir().to_str().expect("the path is UTF-8").to_owned();
    let busy = run(&utl, &folder, &format!("hashkv {dir} --timeout 100ms"));
    assert_eq!(busy.code, Some(1), "a server uses the directory: {busy:?}");
    let busy = run(&utl, &folder, &format!("verify {dir} --timeout 100ms"));
    assert!(
        busy.code == Some(1) && busy.output.is_empty(),
        "a directory in use is not damaged: {busy:?}"
    );
    server.terminate();
    server.wait_for_exit();
    assert_eq!(run(&utl, &folder, &format!("hashkv {dir}")), hash, "hash of the directory");
    for (line, expected) in [
        (format!("snapshot status {dir} -w fields"), "\"Revision\" : 4\n\"Keys\" : 1\n"),
        (format!("dump-db scan-keys {dir} 4"), "tombstone:true"),
        (format!("dump-db iterate-bucket {dir} meta --decode"), "key=\"consistent_index\", value="),
        (format!("dump-db list-bucket {dir}"), "alarm\nauth\nauthRoles\n"),
        (format!("dump-logs {dir} --entry-type IRRPut"), "put:{key:\"b\" value:\"2\"}"),
        (format!("verify {dir}"), "log: intact"),
        ("verify backup".to_owned(), "database: intact: revision 4, 1 keys"),
    ] {
        let result = run(&utl, &folder, &line);
        assert!(result.code == Some(0) && result.output.contains(expected), "{line}: {result:?}");
    }
    let restored = run(&utl, &folder, "snapshot restore backup --data-dir new");
    assert_eq!(restored.code, Some(0), "{restored:?}");
    assert_eq!(run(&utl, &folder, "hashkv new"), hash);
    std::fs::write(folder.join("new/member/snap/db"), "x").expect("the file can be written");
    assert_eq!(run(&utl, &folder, "verify new").code, Some(1));
}
