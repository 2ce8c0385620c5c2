//! Backups of a running member, and their restoration with the tool of either program.

use api::etcdserverpb::SnapshotRequest;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use process::{Program, Server};
use std::path::{Path, PathBuf};
use std::process::Command;
use tonic::Request;
use tonic::transport::Channel;

/// Saves a backup in the member's folder, as `etcdctl snapshot save` does. Returns its path.
///
/// # Panics
/// If the member does not send a backup.
pub async fn save(member: &Server, request: Request<SnapshotRequest>) -> PathBuf {
    let path = member.folder().join("backup.db");
    let bytes = fetch(member.channel(), request).await;
    std::fs::write(&path, bytes).expect("the folder is writable");
    path
}

async fn fetch(channel: Channel, request: Request<SnapshotRequest>) -> Vec<u8> {
    let mut client = MaintenanceClient::new(channel).max_decoding_message_size(usize::MAX);
    let responses = client.snapshot(request).await.expect("the member sends a backup");
    let (mut parts, mut bytes) = (responses.into_inner(), Vec::new());
    while let Some(part) = parts.message().await.expect("the member sends all parts") {
        bytes.extend_from_slice(&part.blob);
    }
    bytes
}

/// Returns the command that restores backups: `quorate restore` or `etcdutl snapshot restore`. Both keep the history,
/// unless further flags raise the revision.
#[must_use]
pub fn restore_command(program: &Program) -> Command {
    if program.is_quorate() {
        let mut tool = Command::new(&program.path);
        tool.args(["restore", "--bump-revision=0"]);
        return tool;
    }
    let mut tool = Command::new(program.path.with_file_name("etcdutl"));
    tool.args(["snapshot", "restore"]);
    tool
}

/// Restores a backup as a member of the cluster `members` (`name=url,...`) that has not started yet.
///
/// # Panics
/// If the tool fails.
pub fn restore(mut tool: Command, backup: &Path, to: &Server, members: &str, flags: &[&str]) {
    tool.arg(backup).arg("--data-dir").arg(to.data_dir()).args(["--name", to.name()]);
    tool.args(["--initial-advertise-peer-urls", &to.peer_url(), "--initial-cluster", members]);
    let output = tool.args(flags).output().expect("the tool starts");
    assert!(output.status.success(), "{tool:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Returns the flags that raise the revision by `amount`, if it is not 0.
#[must_use]
pub fn bump_flags(amount: i64) -> Vec<String> {
    match amount {
        0 => Vec::new(),
        amount => vec![format!("--bump-revision={amount}"), "--mark-compacted".to_owned()],
    }
}
