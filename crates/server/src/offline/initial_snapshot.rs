//! The file for `--initial-snapshot` and of `restore --to-file`: a snapshot without members, whose history is compacted at
//! the first revision of the new cluster.

use super::ProgressCallback;
use super::directory::write_database;
use super::one_prefix::OnePrefix;
use super::restore::{FIRST_TERM, KEY_BUCKET, hash_of};
use super::unfinished::Unfinished;
use crate::data_dir::install::open_database;
use crate::data_dir::remove_dir;
use crate::error::Fatal;
use apply::{FROM_CLOCK_MIN, RAISE_AMOUNT, restore_margin};
use backend::{Bucket, Revision, RevisionKey};
use bolt::Source as _;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vfs::{Fs as _, OpenMode, OsFs};

/// Writes the state of a backup, whose store is in `store_dir`, to the new file `path`. With a `prefix`, the file
/// has only those keys and their leases.
///
/// # Errors
/// Those of the disk.
pub fn write_initial_snapshot(
    replayed: backup::Replayed,
    store_dir: &Path,
    prefix: Option<&[u8]>,
    path: &Path,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<(), Fatal> {
    {
        let revision = replayed.next_revision(0);
        let mut store = replayed.store;
        store.machine.into_new_cluster(&member::Cluster::default(), revision, (1, FIRST_TERM));
        store.flusher.step(Duration::ZERO, u64::MAX)?;
        store.flusher.sync()?;
    }
    let opened = backend::open(Arc::new(OsFs), store_dir, backend::Options::default())?;
    let settings = apply::Settings {
        min_lease_ttl: 0,
        max_learners: 0,
        persist_checkpoints: true,
        quota_bytes: None,
    };
    let store = apply::StateMachine::restore(opened, settings).map_err(Fatal::lost(store_dir))?;
    let (mut image, bytes) = (store.machine.image(), store.reader.usage().in_use_bytes());
    match prefix {
        Some(prefix) => write_database(
            &OsFs,
            path,
            &mut OnePrefix::new(image, &store.machine, prefix),
            bytes,
            report_progress,
        )?,
        None => write_database(&OsFs, path, &mut image, bytes, report_progress)?,
    }
    let mut append_hash = || {
        let file = OsFs.open(path, OpenMode::Create)?;
        let end = file.len()?;
        file.write_at(hash_of(&*file, end, report_progress)?.as_ref(), end)?;
        file.sync_all()
    };
    append_hash().map_err(Fatal::disk(path))
}

/// Creates the snapshot file `path`, which only its owner can read. `replay` builds the store in the directory that it
/// receives. The file appears only when it is complete, and replaces no other one.
///
/// # Errors
/// Those of `replay` and of the disk.
pub fn create_snapshot_file(
    path: &Path,
    prefix: Option<&[u8]>,
    replay: impl FnOnce(&Path) -> Result<backup::Replayed, String>,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<(), Fatal> {
    // The replay can take long, so this check comes first.
    if path.symlink_metadata().is_ok() {
        return Err(cannot_create(path, rustix::io::Errno::EXIST.into()));
    }
    let partial = path.with_added_extension("partial");
    DirBuilder::new()
        .mode(0o700)
        .create(&partial)
        .map_err(|error| cannot_create(&partial, error))?;
    let _unfinished = Unfinished::new(vec![partial.clone()]);
    let (store, file) = (partial.join("store"), partial.join("db"));
    let written = replay(&store)
        .map_err(|reason| Fatal::Setting { field: "from", reason })
        .and_then(|replayed| {
            write_initial_snapshot(replayed, &store, prefix, &file, report_progress)
        })
        // A signal must not end the process between the steps of the installation.
        .and_then(|()| Unfinished::new(Vec::new()).finish(|| install_privately(&file, path)));
    let removed = remove_dir(&OsFs, &partial);
    written.and(removed)
}

/// Moves a file to an unused name.
fn install_privately(file: &Path, path: &Path) -> Result<(), Fatal> {
    fs::set_permissions(file, Permissions::from_mode(0o600))
        // This reserves the name. Unlike a hard link, it works on all file systems.
        .and_then(|()| File::create_new(path))
        .map_err(|error| cannot_create(path, error))?;
    OsFs.rename(file, path).map_err(Fatal::disk(path))
}

fn cannot_create(path: &Path, error: io::Error) -> Fatal {
    let remedy = match error.kind() {
        io::ErrorKind::AlreadyExists => "move it away, or choose another name",
        _ => "choose another folder",
    };
    let reason = format!("--to-file: {}: {remedy}", go::path_error_text("create", path, &error));
    Fatal::Setting { field: "to-file", reason }
}

/// Returns true if [`write_initial_snapshot`] has written the file, so that its revision is above all that clients have
/// seen. The snapshots of a cluster list its members.
#[must_use]
pub fn has_raised_revision(path: &Path) -> bool {
    let mut has_members = false;
    // Opening a named pipe would block until a writer opens it.
    let visited = path.is_file()
        && open_database(&OsFs, path).is_ok_and(|mut database| {
            let visited = database.visit(Bucket::Members.name().as_bytes(), &mut |_, _| {
                has_members = true;
                Ok(())
            });
            visited.is_ok()
        });
    visited && !has_members && compact_revision(path).is_ok_and(|revision| revision > RAISE_AMOUNT)
}

/// Returns the number that a restore adds to the revision, unless the operator chooses one. It depends only on the file,
/// so that all members agree.
#[must_use]
pub fn default_bump(path: &Path) -> u64 {
    if has_raised_revision(path) {
        return 0;
    }
    // The restore reports a file that cannot be read. Opening a named pipe would block until a writer opens it.
    let is_from_clock =
        path.is_file() && has_record_from(path, FROM_CLOCK_MIN + 1).unwrap_or(false);
    restore_margin(FROM_CLOCK_MIN + i64::from(is_from_clock)).cast_unsigned()
}

/// Returns true if a snapshot was made at or after this revision of its cluster.
pub(crate) fn covers_revision(path: &Path, revision: i64) -> Result<bool, Fatal> {
    let compacted = compact_revision(path)?;
    if has_raised_revision(path) {
        return Ok(revision.saturating_add(restore_margin(revision)) <= compacted);
    }
    // A store without changes has the revision 1, and no record of it.
    if revision <= compacted.max(1) {
        return Ok(true);
    }
    has_record_from(path, revision)
}

/// Returns true if a snapshot has a record with this revision or a later one.
fn has_record_from(path: &Path, revision: i64) -> Result<bool, Fatal> {
    let database = open_database(&OsFs, path)?;
    let first = RevisionKey::new(Revision { main: revision, sub: 0 }, false);
    let has_record = || -> bolt::Result<bool> {
        let Some(records) = database.bucket(KEY_BUCKET)? else { return Ok(false) };
        Ok(records.cursor_from(first.as_bytes())?.next_item()?.is_some())
    };
    has_record().map_err(Fatal::image(path))
}

/// Returns the revision of a snapshot's last compaction, or 0.
fn compact_revision(path: &Path) -> Result<i64, Fatal> {
    let mut revision = 0;
    let visited =
        open_database(&OsFs, path)?.visit(Bucket::Meta.name().as_bytes(), &mut |key, value| {
            if key == b"scheduledCompactRev" {
                revision = RevisionKey::parse(value).map_or(0, |(revision, _)| revision.main);
            }
            Ok(())
        });
    visited.map(|()| revision).map_err(Fatal::image(path))
}
