//! `quorate restore`: creates a data directory for a new cluster from a snapshot file. Flags, defaults and checks are
//! those of `etcdutl snapshot restore`.

use crate::print_to_stderr;
use crate::progress::Printer;
use anyhow::{Result, ensure};
use ctl::{Call, Command, Exit, path};
use server::offline::{Restore, RestoredMember, clean_up_on_signals, restore};
use std::path::PathBuf;

pub static RESTORE: Command = Command::leaf(
    run,
    "restore",
    "<snapshot>",
    "Creates the data directory of a new cluster's member from a snapshot",
)
.details(
    "For several members, run the command once for each member, with the same file and the same\n\
     --initial-cluster.",
)
.examples(&["restore backup.db --data-dir /var/lib/quorate # a cluster with one member"])
.flags(utl::RESTORE_FLAGS)
.takes_one_argument();

fn run(call: &mut Call) -> Result<(), Exit> {
    let (data_dir, wal_dir) = (call.optional_text("data-dir")?, call.optional_text("wal-dir")?);
    if let Some(warning) = utl::skipped_restore_warning(call) {
        print_to_stderr(&format!("{warning}\n"));
        return Ok(());
    }
    restore_and_report(call, data_dir, wal_dir).map_err(|error| Exit::from_error(&*error))
}

/// Restores the snapshot, and prints the result. Without `data_dir`, the directory is `<name>.etcd`. Without `wal_dir`,
/// the log is inside the data directory.
fn restore_and_report(call: &Call, data_dir: Option<&str>, wal_dir: Option<&str>) -> Result<()> {
    let bump_revision = u64::try_from(call.number("bump-revision"))?;
    ensure!(
        call.switch("mark-compacted") == (bump_revision > 0),
        "--bump-revision and --mark-compacted must be set together"
    );
    let (name, has_wal_dir) = (call.text("name").to_owned(), wal_dir.is_some());
    let data_dir = data_dir.map_or_else(|| format!("{name}.etcd").into(), PathBuf::from);
    let options = Restore {
        snapshot: &path(&call.args[0]),
        data_dir: data_dir.clone(),
        wal_dir: wal_dir.map(PathBuf::from),
        name,
        initial_cluster: call.text("initial-cluster"),
        initial_cluster_token: call.text("initial-cluster-token").to_owned(),
        initial_advertise_peer_urls: call.text("initial-advertise-peer-urls"),
        skip_hash_check: call.switch("skip-hash-check"),
        bump_revision,
    };
    // Remove the unfinished files if a signal terminates the restore.
    clean_up_on_signals()?;
    let mut printer = Printer::default();
    let RestoredMember { member_id, revision, members } =
        restore(&options, &mut |progress| printer.print(progress))?;
    let flags = if has_wal_dir { "--name and --wal-dir" } else { "--name" };
    print_to_stderr(&format!(
        "created {}: revision {revision}, member id {member_id}, cluster size {members}. Start quorate or etcd with \
         --data-dir {0} and the same {flags}\n",
        data_dir.display()
    ));
    if bump_revision == 0 {
        print_to_stderr(&format!("Warning: {}\n", utl::NO_BUMP_WARNING));
    }
    Ok(())
}
