//! The first start after a restore, which must use the log that this restore has written.
//!
//! A restore with the same flags has the same ids, and numbers its entries from the start again. So the log of the earlier
//! cluster would seem to continue the restored data, and its writes would be applied to it.

use super::etcd_directory;
use crate::config::Config;
use crate::data_dir::{Dirs, Layout, store};
use crate::error::Fatal;
use raftpb::wal::Snapshot;
use std::path::Path;

/// Rejects an earlier log beside restored data on which no member has run yet.
pub(super) fn check_own_log(config: &Config, dirs: &Dirs) -> Result<(), Fatal> {
    check_second_log(config, dirs)?;
    // Each start writes this file.
    if dirs.exists(&dirs.history)? {
        return Ok(());
    }
    let Ok(newest) = dirs.snapshotter().load() else { return Ok(()) };
    let restore =
        Snapshot { index: Some(newest.index()), term: Some(newest.term()), conf_state: None };
    let default_log = Layout::new(&config.data_dir, None).wal;
    if !wal::internal::is_from_restore(&restore)
        || !is_other_log(dirs, &default_log, &restore)
        || restored_index(dirs, &default_log)? != Some(restore.index())
    {
        return Ok(());
    }
    let (member, log) = (dirs.member.display(), dirs.wal.display());
    let reason = format!(
        "{member} was restored from a backup, but the log in {log} is from before that restore, and its writes would \
         change the restored keys. Move both directories away, and restore again with the --data-dir and --wal-dir of \
         this server"
    );
    Err(Fatal::Refused { field: "wal-dir", reason })
}

/// Rejects a `--wal-dir` that does not continue the log with which a restored member has run without that flag.
fn check_second_log(config: &Config, dirs: &Dirs) -> Result<(), Fatal> {
    let default_log = Layout::new(&config.data_dir, None).wal;
    if default_log == dirs.wal {
        return Ok(());
    }

    // The raise of the revision adds a snapshot. If the default log lacks the newest one, the member has left that log.
    let Ok(newest) = dirs.snapshotter().load() else { return Ok(()) };
    let is_newest = |record: &Snapshot| record.index() == newest.index();
    let records = wal::valid_snapshot_entries(&*dirs.fs, &default_log).unwrap_or_default();
    let restore = records.iter().find(|record| wal::internal::is_from_restore(record));
    let Some(start) = restore.filter(|_| records.iter().any(is_newest)) else { return Ok(()) };

    let Ok(own) = wal::internal::read_all(&*dirs.fs, &default_log, start) else { return Ok(()) };
    let committed =
        Vec::from_iter(own.entries.iter().filter(|entry| entry.index() <= own.hard_state.commit()));
    let lacks_start = || {
        wal::valid_snapshot_entries(&*dirs.fs, &dirs.wal)
            .is_ok_and(|records| records.iter().all(|record| record.index() != start.index()))
    };
    let differs = || {
        wal::internal::read_all(&*dirs.fs, &dirs.wal, start).is_ok_and(|other| {
            committed.iter().zip(&other.entries).any(|(own, other)| own.data() != other.data())
        })
    };
    if committed.is_empty() || !(lacks_start() || differs()) {
        return Ok(());
    }
    let (own, other) = (default_log.display(), dirs.wal.display());
    let reason = format!(
        "this member has run with the log in {own}, and the log in {other} has other writes. Start without --wal-dir, or \
         replace the files in {other} with those in {own}"
    );
    Err(Fatal::Refused { field: "wal-dir", reason })
}

fn is_other_log(dirs: &Dirs, default_log: &Path, restore: &Snapshot) -> bool {
    let is_restore = |record: &Snapshot| {
        wal::internal::is_from_restore(record) && record.index() == restore.index()
    };
    let is_unused = |log: &Path| {
        wal::internal::read_all(&*dirs.fs, log, restore)
            .is_ok_and(|contents| contents.entries.is_empty())
    };
    let lacks_restore = wal::valid_snapshot_entries(&*dirs.fs, &dirs.wal)
        .is_ok_and(|records| !records.iter().any(is_restore));
    // The log of an earlier restore has the same record. The unused log of this restore then shows the difference.
    lacks_restore || (default_log != dirs.wal && is_unused(default_log) && !is_unused(&dirs.wal))
}

/// Returns the last entry in the store, or else in the database. etcd and early releases run without the file `history`.
fn restored_index(dirs: &Dirs, default_log: &Path) -> Result<Option<u64>, Fatal> {
    if dirs.has_store() {
        let store = store::open(dirs)?.store;
        // A new cluster can also make a snapshot in term 1, and crash before its log has the record. It has no keys then.
        let has_second_log = default_log != dirs.wal && wal::exists(&*dirs.fs, default_log)?;
        return Ok(
            (has_second_log || store.last_revision().main > 1).then(|| store.consistent_index())
        );
    }
    Ok(etcd_directory::database_with_data(dirs)?.map(|database| database.index))
}
