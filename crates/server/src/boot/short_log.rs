//! Refusals of an only member whose log lacks entries of its store. Such a member continues from its store (`recover.rs`),
//! unless something shows that the log is not simply lost:
//! - the log belongs in `--wal-dir`, whose disk may not be mounted, or the last start had that flag and this one lacks it.
//!   That log has the last acknowledged writes;
//! - an earlier copy of the directory was copied over it. The operator expects the keys of that copy.
//!
//! With `--force-new-cluster`, the member continues in both cases.

use crate::config::Config;
use crate::data_dir::log::only_member;
use crate::data_dir::{Dirs, Layout, replace_file};
use crate::error::Fatal;
use crate::membership::intent::Intent;
use crate::offline;
use member::Cluster;
use std::path::absolute;
use std::sync::Arc;
use vfs::OverlayFs;

/// Rejects a separate log that is missing, or ends before the entry `store_end` of an only member's data.
pub(super) fn check_separate_log(
    config: &Config,
    intent: Intent,
    dirs: &Dirs,
    store_end: u64,
) -> Result<(), Fatal> {
    let last_place = noted_place(dirs)?;
    let may_be_elsewhere = has_separate_log(config) || last_place.is_some();
    if intent.is_forced() || !may_be_elsewhere || !has_run(dirs, store_end)? {
        return Ok(());
    }
    let state = if dirs.has_log()? { "an outdated log" } else { "no log" };
    let last_start =
        last_place.map(|dir| format!("; the last start had --wal-dir={}", go::shell_word(&dir)));
    let reason = format!(
        "--wal-dir: {} has {state}, so this member would lack its last acknowledged writes. Mount the disk of the log, or \
         correct --wal-dir{}. If the log is lost for good, start the member once with --force-new-cluster: it then continues \
         with the data in {}",
        dirs.wal.display(),
        last_start.unwrap_or_default(),
        dirs.member.display()
    );
    Err(Fatal::Refused { field: "wal-dir", reason })
}

/// Rejects a directory over which an earlier copy was copied. Call this before the store is opened, which removes the
/// copy's segments if a defragmentation has replaced them.
pub(super) fn check_not_overwritten(dirs: &Dirs) -> Result<(), Fatal> {
    // The start reports and repairs the faults of the disk.
    let has_earlier_files = backend::has_earlier_end(&*dirs.store_fs, &dirs.store).unwrap_or(false);
    // If the later copy was written over the earlier one, the log is the later one too.
    if !has_earlier_files || store_end_after_log(dirs).is_none() {
        return Ok(());
    }
    let reason = format!(
        "an earlier copy was copied over the data of this member, and {} still has files with later keys. To serve the \
         keys of the copy, move {} away, and copy it again. To keep the later keys, start the member once with \
         --force-new-cluster",
        dirs.store.display(),
        dirs.member.display()
    );
    Err(Fatal::Refused { field: "data-dir", reason })
}

/// Returns the refusal with which a directory with a store would start, and changes nothing.
pub(super) fn predict(config: &Config, intent: Intent, dirs: &Dirs) -> Result<(), Fatal> {
    if !intent.is_forced() {
        check_not_overwritten(dirs)?;
    }
    if (has_separate_log(config) || noted_place(dirs)?.is_some())
        && let Some(store_end) = store_end_after_log(dirs)
    {
        check_separate_log(config, intent, dirs, store_end)?;
    }
    Ok(())
}

/// Records the place of a separate log, before the member acknowledges a write. Its store can be empty for a while.
pub(super) fn note_place(config: &Config, dirs: &Dirs) -> Result<(), Fatal> {
    let place = has_separate_log(config).then(|| dirs.wal.display().to_string());
    let path = dirs.log_note();
    match place {
        _ if place == noted_place(dirs)? => Ok(()),
        Some(place) => replace_file(&*dirs.history_fs, &path, place.as_bytes()),
        None => dirs.history_fs.remove(&path).map_err(Fatal::disk(&path)),
    }
}

fn noted_place(dirs: &Dirs) -> Result<Option<String>, Fatal> {
    let path = dirs.log_note();
    // The content is only for messages.
    let read = || dirs.history_fs.read(&path).unwrap_or_default();
    Ok(dirs.exists(&path)?.then(|| String::from_utf8_lossy(&read()).into_owned()))
}

fn has_separate_log(config: &Config) -> bool {
    let default = Layout::new(&config.data_dir, None).wal;
    config.wal_dir.as_ref().is_some_and(|dir| absolute(dir).ok() != absolute(default).ok())
}

/// Returns false for restored data, which has no writes of its own in any log.
fn has_run(dirs: &Dirs, store_end: u64) -> Result<bool, Fatal> {
    // A restore for one member ends at the entry 1. Only a snapshot file has a hash, and etcd's own database has none.
    let is_restored = store_end <= 1 || offline::has_hash(&dirs.database()).unwrap_or(false);
    Ok(!is_restored || dirs.exists(&dirs.history)?)
}

/// Returns the last entry in the store of an only member, if its log is missing, or is intact and ends earlier. Returns
/// `None` also for files that are damaged or in use. Changes nothing.
fn store_end_after_log(dirs: &Dirs) -> Option<u64> {
    let view = Arc::new(OverlayFs::new(Arc::clone(&dirs.store_fs)));
    let store = backend::open(view, &dirs.store, dirs.store_options).ok()?.store;
    only_member(&Cluster::load(store.buckets()).ok()?)?;
    let store_end = store.consistent_index();
    if !dirs.has_log().ok()? {
        return Some(store_end);
    }
    let log = wal::internal::Remains::read(&*dirs.fs, &dirs.wal, Some(store_end)).ok()?;
    (log.gap.is_none() && log.last_index() < store_end).then_some(store_end)
}
