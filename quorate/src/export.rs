//! `quorate export`: creates a data directory with which etcd can start.

use crate::print_to_stderr;
use crate::progress::Printer;
use anyhow::Result;
use ctl::{Call, Command, Exit, Flag, path};
use server::offline::{Export, Exported, Version, clean_up_on_signals, export};
use std::path::Path;

pub static EXPORT: Command = Command::leaf(
    run,
    "export",
    "<data-dir> <new-dir>",
    "Creates a data directory for etcd from the data directory of a stopped server",
)
.examples(&["export /var/lib/quorate /var/lib/etcd # etcd can start with the new directory"])
.flags(&[
    Flag::text("wal-dir", "directory of the log, if it is not in the data directory"),
    Flag::text(
        "to-version",
        "release of etcd that will use the new directory; the default is the version of the cluster",
    )
    .choices(&["3.4", "3.5", "3.6", "3.7"]),
]);

fn run(call: &mut Call) -> Result<(), Exit> {
    let [data_dir, new_dir] = &call.args[..] else {
        return Err(Exit::bad_args(
            "export requires two arguments: the data directory of the stopped server, and the new directory",
        ));
    };
    let (wal_dir, to_version) = (call.optional_text("wal-dir")?, call.optional_text("to-version")?);
    let exported = export_and_report(&path(data_dir), &path(new_dir), wal_dir, to_version);
    exported.map_err(|error| Exit::from_error(&*error))
}

/// Exports the data directory, and prints the result.
fn export_and_report(
    data_dir: &Path,
    new_dir: &Path,
    wal_dir: Option<&str>,
    to_version: Option<&str>,
) -> Result<()> {
    let release = to_version.map(Version::parse_target).transpose()?;
    let options = Export { data_dir, wal_dir: wal_dir.map(Path::new), into: new_dir, release };
    clean_up_on_signals()?;
    let mut printer = Printer::default();
    let exported = export(&options, &mut |progress| printer.print(progress));
    let exported = exported.map_err(|error| anyhow::anyhow!(error.with_offline_remedy()))?;
    print_to_stderr(&summary(&exported, new_dir, wal_dir.is_some()));
    Ok(())
}

/// Returns the message about a finished export. `has_wal_dir` is true if the server had its log in a separate
/// directory. The export has its log inside `new_dir`, so etcd must start without `--wal-dir`.
fn summary(exported: &Exported, new_dir: &Path, has_wal_dir: bool) -> String {
    let Exported { release, lowered_from, revision, members, entries, .. } = exported;
    let new_dir = go::path_word(new_dir);
    let minor = release.minor;
    let except = if has_wal_dir { ", without --wal-dir" } else { "" };
    let mut text = format!(
        "etcd 3.{minor} can start with --data-dir {new_dir} and the quorate flags that it supports{except}. The \
         directory contains revision {revision} and {entries} later log entries\n"
    );
    if let Some(from) = lowered_from.filter(|_| *members > 1) {
        text += &format!(
            "The cluster had version {from}: export the directories of all {members} members to 3.{minor}, and \
             do not start a member with its old directory\n"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If the export has lowered the cluster version, the summary tells the user to export the other members too. A
    /// cluster with a single member needs no such advice.
    #[test]
    fn the_summary_of_a_downgrade_advises_exporting_all_members() {
        let version = |minor| Version { major: 3, minor, patch: 0 };
        let alone = Exported {
            release: version(4),
            lowered_from: Some(version(7)),
            revision: 9,
            index: 20,
            entries: 5,
            members: 1,
        };
        let first = "etcd 3.4 can start with --data-dir new and the quorate flags that it supports, without \
                     --wal-dir. The directory contains revision 9 and 5 later log entries\n";
        assert_eq!(summary(&alone, Path::new("new"), true), first);
        let text = summary(&Exported { members: 3, ..alone }, Path::new("new"), true);
        let second = "The cluster had version 3.7.0: export the directories of all 3 members to 3.4, and do not \
                      start a member with its old directory\n";
        assert_eq!(text, format!("{first}{second}"));
    }
}
