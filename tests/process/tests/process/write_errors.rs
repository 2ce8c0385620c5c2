//! If a file cannot be written, the log has the system's error text.
//!
//! Writes fail because of a limit on the size of files, which needs no privileges, unlike a small file system.

use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::{DeleteRangeRequest, PutRequest};
use quorate_process::{Cluster, Options, Server, TIMEOUT, fill, subject};
use rustix::process::{Resource, Rlimit, getrlimit, prlimit};
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::{Duration, Instant};

const TOO_LARGE: &str = "file too large";

/// The limit would truncate the profile of a build that measures coverage.
const NO_PROFILE: (&str, &str) = ("LLVM_PROFILE_FILE", "/dev/null");

/// Returns `None` if the subject is etcd, which has other files and messages.
fn options() -> Option<Options> {
    quorate_process::require_quorate()
        .then(|| Options::without_sync().env(NO_PROFILE.0, NO_PROFILE.1))
}

/// Makes all writes after the first `bytes` of a file fail. `None` removes the limit.
fn limit_files(server: &Server, bytes: Option<u64>) {
    let maximum = getrlimit(Resource::Fsize).maximum;
    let limit = Rlimit { current: bytes.or(maximum), maximum };
    prlimit(Some(server.pid()), Resource::Fsize, limit).expect("the process is a child");
}

/// Waits for the first line with `message`, and asserts that it contains `cause` exactly once.
async fn assert_logged(server: &Server, message: &str, cause: &str) {
    let line = wait_for_line(server, message).await;
    assert_eq!(line.matches(cause).count(), 1, "{line}");
}

/// Returns the first line with `message`, in lower case.
async fn wait_for_line(server: &Server, message: &str) -> String {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let log = server.log().to_lowercase();
        if let Some(line) = log.lines().find(|line| line.contains(message)) {
            return line.to_owned();
        }
        assert!(Instant::now() < deadline, "no {message:?} in:\n{log}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_write_of_the_log_names_its_cause() {
    let Some(options) = options() else { return };
    let server = Server::start(&subject(), options);
    limit_files(&server, Some(1 << 16));
    let put = PutRequest { key: "k".into(), value: vec![1; 1 << 17].into(), ..Default::default() };
    KvClient::new(server.channel()).put(put).await.expect_err("the entry is not durable");
    assert_logged(&server, "log is unusable", TOO_LARGE).await;
    assert_logged(&server, "the member has failed", TOO_LARGE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_writes_of_a_received_snapshot_and_of_the_store_name_their_cause() {
    let Some(options) = options() else { return };
    let options = options.flag("--snapshot-count=5").flag("--snapshot-catchup-entries=1");
    let mut cluster = Cluster::start(&vec![subject(); 3], &options.with_rare_elections());
    let first_leader = cluster.leader().await;
    let [leader, follower] = [1, 2].map(|offset| (first_leader + offset) % 3);
    cluster.members[follower].kill();
    // If the first leader has sent a snapshot at the start, it keeps its log for the follower.
    cluster.transfer_leadership_among(&[first_leader, leader], leader).await;
    let [leader, follower] = cluster.members.get_disjoint_mut([leader, follower]).unwrap();
    // The snapshot exceeds the buffers of a connection, so the follower fails while the leader still sends.
    fill(leader, 5000, 4096).await;
    wait_for_line(leader, "saved snapshot to disk").await;
    leader.pause();
    follower.spawn();
    limit_files(follower, Some(1 << 20));
    leader.resume();
    assert_logged(follower, "failed to save a received snapshot", TOO_LARGE).await;
    assert_logged(leader, "failed to save kv snapshot", TOO_LARGE).await;

    limit_files(follower, None);
    follower.wait_ready();
    // A deletion is one small entry in the log, and a record for each key in the store.
    limit_files(follower, Some(160 << 10));
    let all = DeleteRangeRequest { key: "f".into(), range_end: "g".into(), ..<_>::default() };
    KvClient::new(leader.channel()).delete_range(all).await.unwrap();
    assert_logged(follower, "store is unusable", TOO_LARGE).await;
    assert_logged(follower, "the member has failed", TOO_LARGE).await;
}

#[test]
fn a_failed_write_of_a_backup_names_its_cause() {
    let Some(options) = options() else { return };
    let server = Server::start(&subject(), options);
    symlink(subject().path, server.folder().join("etcdctl")).unwrap();
    let script = "trap '' XFSZ; ulimit -f 1; exec ./etcdctl --endpoints=$0 snapshot save backup";
    let mut command = Command::new("sh");
    command.args(["-c", script, &server.client_address().to_string()]).envs([NO_PROFILE]);
    let output = command.current_dir(server.folder()).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.matches(TOO_LARGE).count() == 1, "{errors}");
    assert!(!server.folder().join("backup").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_write_of_the_audit_log_names_its_cause() {
    let Some(options) = options() else { return };
    let mut server = Server::prepare(&subject(), options.flag("--audit-log=audit.log"));
    symlink("/dev/full", server.folder().join("audit.log")).unwrap();
    server.restart();
    assert_logged(&server, "cannot write the audit log", "no space left on device").await;
}
