//! Compares `quorateutl` with the real etcdutl on files of etcd: output, exit codes and errors must be equal.
//! `quorateutl` is the server's program under another name, as in an installation. The commands for files that etcdctl
//! has up to 3.5 are compared with those releases.

use process::{Options, Program, Server, subject};
use std::os::unix::fs::{MetadataExt as _, symlink};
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
    let (variables, words): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with("ETCDCTL_"));
    let mut command = Command::new(program);
    command.current_dir(folder).args(words);
    command.envs(variables.iter().filter_map(|variable| variable.split_once('=')));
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

const OLD_ETCDCTL_LINES: &str = "
snapshot status DB
snapshot status DB -w json
snapshot status DB -w fields
snapshot status DB --write-out table
snapshot status DB -w protobuf
snapshot status DB -w x
snapshot status DIR/member/snap/db
snapshot status
snapshot status nothing
--write-out=table snapshot status DB
--endpoints 127.0.0.1:1 --cacert nothing snapshot --user ann status DB --cert nothing --hex -w json
ETCDCTL_API=3 ETCDCTL_WRITE_OUT=json ETCDCTL_CACERT=nothing snapshot status DB --cacert other
snapshot restore
snapshot restore DB
snapshot restore DB --data-dir new
snapshot restore DB --data-dir new --wal-dir log
snapshot restore DB --data-dir new --name a --initial-cluster a=http://127.0.0.1:1,b=http://127.0.0.1:2 --initial-cluster-token t --initial-advertise-peer-urls http://127.0.0.1:1
snapshot restore DB --data-dir new --name a
snapshot restore DB --data-dir DIR
snapshot restore CHANGED --data-dir new
snapshot restore nothing --data-dir new
snapshot restore DIR/member/snap/db --data-dir new
snapshot restore DIR/member/snap/db --data-dir new --skip-hash-check
ETCDCTL_API=3 ETCDCTL_DATA_DIR=new --endpoints 127.0.0.1:1 --cacert nothing snapshot restore DB -w json
";

/// Returns the exit code and the output of a command line, and the directories that a successful restore has created.
fn run_and_clean(
    program: &Path,
    folder: &Path,
    line: &str,
) -> (Option<i32>, String, Vec<&'static str>) {
    let result = run(program, folder, line);
    let created = ["default.etcd/member/wal", "new/member/snap", "new/member/wal", "log"];
    let created =
        created.into_iter().filter(|dir| result.code == Some(0) && folder.join(dir).exists());
    let created = created.collect();
    for dir in ["default.etcd", "new", "log"].map(|dir| folder.join(dir)) {
        if dir.exists() {
            std::fs::remove_dir_all(dir).expect("the directory can be removed");
        }
    }
    (result.code, result.output, created)
}

#[test]
fn commands_for_files_equal_those_of_old_etcdctl() {
    for version in ["3.4.23", "3.5.1"] {
        let Some(etcd) = Program::etcd(version) else { continue };
        let reference = etcd.path.with_file_name("etcdctl");
        let (mut server, folder) = create_files(&etcd);
        let programs = ["etcdctl", "quoratectl"].map(|name| folder.join(name));
        for link in &programs {
            symlink(&subject().path, link).expect("the link can be created");
        }
        for line in OLD_ETCDCTL_LINES.lines().filter(|line| !line.is_empty()) {
            let expected = run_and_clean(&reference, &folder, line);
            for program in &programs {
                assert_eq!(run_and_clean(program, &folder, line), expected, "{version}: {line}");
            }
        }
        let [etcdctl, _] = &programs;
        assert_eq!(run(etcdctl, &folder, "snapshot status GARBAGE").code, Some(1));

        // `defrag` replaces the database, and needs no member.
        let inode =
            || folder.join("DIR/member/snap/db").metadata().expect("the database exists").ino();
        let before = inode();
        let result = run(etcdctl, &folder, "defrag --data-dir DIR --endpoints 127.0.0.1:1");
        assert!(result.code == Some(0) && inode() != before, "{version}: {result:?}");

        // A host that has not moved yet starts its etcd on the restored directory.
        let (name, url) = (server.name(), server.peer_url());
        let member = format!(
            "--name {name} --initial-cluster {name}={url} --initial-advertise-peer-urls {url}"
        );
        let result = run(etcdctl, &folder, &format!("snapshot restore DB --data-dir new {member}"));
        assert_eq!(result.code, Some(0), "{version}: {result:?}");
        server.set_data_dir(&folder.join("new"));
        server.restart();
        let line = format!("get key5 --endpoints {}", server.client_address());
        assert_eq!(run(&reference, &folder, &line).output, "key5\nvalue19\n", "{version}");
    }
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
    for line in [format!("defrag --data-dir {dir}"), "snapshot status backup".to_owned()] {
        assert_eq!(run(&ctl, &folder, &line).code, Some(0), "{line}");
    }
    let restored = run(&utl, &folder, "snapshot restore backup --data-dir new --bump-revision 0");
    assert_eq!(restored.code, Some(0), "{restored:?}");
    assert_eq!(run(&utl, &folder, "hashkv new"), hash);
    std::fs::write(folder.join("new/member/snap/db"), "x").expect("the file can be written");
    assert_eq!(run(&utl, &folder, "verify new").code, Some(1));
}
