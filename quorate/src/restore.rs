//! `quorate restore`: creates a data directory for a new cluster from a snapshot file or a continuous backup, or a snapshot
//! file from a continuous backup. For a file, the flags and checks are those of `etcdutl snapshot restore`, but
//! the revision is raised by default.

mod continuous;

use crate::print_to_stderr;
use crate::progress::Printer;
use ctl::backups::{self, Selection, reject_flags};
use ctl::{Call, Command, Exit, Flag, path};
use server::offline::{
    Restore, RestoredMember, clean_up_on_signals, default_bump, has_raised_revision, restore,
};
use std::path::PathBuf;

pub static RESTORE: Command = Command::leaf(
    run,
    "restore",
    "<snapshot> | --from <backup>",
    "Creates the data directory of a new cluster's member from a backup",
)
.details(
    "The cluster continues at a higher revision, without the history, so that watchers read all keys again.\n\
     --bump-revision 0 keeps both.\n\n\
     For several members, run the command once for each member, with the same file or --point, and the same\n\
     --initial-cluster. For a cluster from `quorateutl prepare`, use `quorateutl recover` instead.",
)
.examples(&["restore backup.db --data-dir /var/lib/quorate # a cluster with one member",
"restore --from s3://backups/prod --to-time 14:05 --dry-run # prints the value for --point",
"restore --from s3://backups/prod --to-file backup.db # an ordinary snapshot file"])
.flags(&FLAGS);

const CONTINUOUS_FLAGS: &[Flag] = &[
    backups::FROM,
    Flag::text("to-time", "time to restore, such as 14:05; the default is the newest state"),
    Flag::number("to-revision", "revision to restore"),
    backups::TIMELINE,
    backups::PRIVATE_KEY_FILE,
    Flag::switch("dry-run", "builds the state in TMPDIR, and prints the name of its point"),
    Flag::text("point", "state that a dry run has named"),
    Flag::text("to-file", "writes the state to this new snapshot file instead of a data directory"),
    Flag::text("prefix", "with --to-file: writes only these keys and their leases, and no users"),
];

static FLAGS: [Flag; utl::RESTORE_FLAGS.len() + CONTINUOUS_FLAGS.len()] =
    Flag::concat(utl::RESTORE_FLAGS, CONTINUOUS_FLAGS);

fn run(call: &mut Call) -> Result<(), Exit> {
    let arguments = usize::from(!call.is_set("from"));
    if call.args.len() != arguments {
        return Err(Exit::error(format!(
            "accepts {arguments} arg(s), received {}: specify either a snapshot file or --from",
            call.args.len()
        )));
    }
    if call.is_set("to-file") {
        return continuous::write_file(call);
    }
    reject_flags(call, &["prefix"], "requires --from and --to-file")?;
    let (data_dir, wal_dir) = (call.optional_text("data-dir")?, call.optional_text("wal-dir")?);
    if let Some(warning) = utl::skipped_restore_warning(call) {
        print_to_stderr(&format!("{warning}\n"));
        return Ok(());
    }
    let (name, has_wal_dir) = (call.text("name").to_owned(), wal_dir.is_some());
    let data_dir = data_dir.map_or_else(|| format!("{name}.etcd").into(), PathBuf::from);
    let snapshot = call.args.first().map(|word| path(word)).unwrap_or_default();
    let bump_revision = utl::chosen_bump(call).unwrap_or_else(|| default_bump(&snapshot));
    let options = Restore {
        snapshot: &snapshot,
        data_dir: data_dir.clone(),
        wal_dir: wal_dir.map(PathBuf::from),
        name,
        initial_cluster: call.text("initial-cluster"),
        initial_cluster_token: call.text("initial-cluster-token").to_owned(),
        initial_advertise_peer_urls: call.text("initial-advertise-peer-urls"),
        skip_hash_check: call.switch("skip-hash-check"),
        bump_revision,
        keeps_revision: utl::keeps_revision(call),
    };
    let RestoredMember { member_id, revision, members } =
        match Selection::from_flags(call, "to-time", "to-revision")? {
            Some(selection) if call.switch("dry-run") => {
                return continuous::dry_run(call, selection);
            }
            Some(selection) => continuous::restore(call, selection, options)?,
            None => restore_snapshot(call, &options)?,
        };
    let flags = if has_wal_dir { "--name and --wal-dir" } else { "--name" };
    print_to_stderr(&format!(
        "created {}: revision {revision}, member id {member_id}, cluster size {members}. Start quorate or etcd with \
         --data-dir {} and the same {flags}\n",
        data_dir.display(),
        go::path_word(&data_dir)
    ));
    let is_unchanged =
        bump_revision == 0 && !call.is_set("from") && !has_raised_revision(&snapshot);
    if let Some(warning) = utl::revision_warning(call, revision, is_unchanged) {
        print_to_stderr(&format!("Warning: {warning}\n"));
    }
    Ok(())
}

fn restore_snapshot(call: &Call, options: &Restore<'_>) -> Result<RestoredMember, Exit> {
    reject_flags(call, &["to-time", "to-revision", "dry-run", "point"], "requires --from")?;
    if utl::chosen_bump(call).is_some_and(|bump| (bump > 0) != call.switch("mark-compacted")) {
        return Err(Exit::error("--bump-revision and --mark-compacted must be set together"));
    }
    clean_up_on_signals().map_err(|error| Exit::from_error(&error))?;
    let mut printer = Printer::default();
    restore(options, &mut |progress| printer.print(progress))
        .map_err(|error| Exit::from_error(&error))
}
